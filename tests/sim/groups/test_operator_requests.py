"""Operator requests and group policies in a whole cluster, across leader changes, node restarts and long waits.

Cases that a scenario file can express are in `tests/scenarios/`.
"""

import pytest

from model import operations as op
from model.cluster.policy import AffinityRule, GroupSet, Policy, Priority, RuleKind
from model.cluster.settings import CORE_GROUP
from model.cluster.vocabulary import NO_NODE, DrainStatus, GroupState, MoveKind, NodeId
from model.history.facts import FactKind
from model.values import replace
from node.core.interface import events as ev
from node.core.interface.requests import Request
from sim.checkers.lab import CheckedWorld
from sim.faults.labs import Plan
from tests.sim.groups.operations import lab
from tests.sim.lab import leader, owners, send_request, set_group, since, wait

ONE, TWO, THREE = NodeId(1), NodeId(2), NodeId(3)


@pytest.mark.conforms("drain")
def test_resume_with_immediate_failback_returns_drained_groups() -> None:
    """A group that was moved manually after the drain stays where it is."""
    world = lab(1, 1, 2)
    reply = send_request(world, op.Pause("HyperV-1", drain=True))
    assert (reply.ok, reply.text) == (True, "HyperV-1 is drained and paused")
    assert leader(world).core.replica.database.members[ONE].drain is DrainStatus.COMPLETED
    assert owners(world)["D1"] != ONE != owners(world)["D2"]
    target = THREE if owners(world)["D2"] == TWO else TWO
    assert send_request(world, op.Move("D2", str(target))).ok
    assert send_request(world, op.Resume("HyperV-1", "immediate")).ok
    wait(world, 30)
    assert owners(world) == {"D1": ONE, "D2": target, "D3": TWO}
    assert leader(world).core.replica.database.members[ONE].drain is DrainStatus.NOT_INITIATED


@pytest.mark.conforms("drain")
@pytest.mark.parametrize(("failback", "back"), [("none", set[str]()), ("policy", {"D1"})])
def test_resume_returns_only_groups_that_failback_mode_allows(failback: op.FailbackType, back: set[str]) -> None:
    """-Failback NoFailback returns no group. -Failback Policy returns those with `auto_failback`."""
    world = lab(1, 1, D1=Policy(auto_failback=True))
    assert send_request(world, op.Pause("HyperV-1", drain=True)).ok
    assert send_request(world, op.Resume("HyperV-1", failback)).ok
    wait(world, 30)
    assert {name for name, owner in owners(world).items() if owner == ONE} == back


@pytest.mark.conforms("drain")
@pytest.mark.parametrize("seconds", [1.0, 11.0, 20.0])
def test_resume_returns_group_that_is_still_moving(seconds: float) -> None:
    """This includes a VM that is being saved or is starting on the other node."""
    world = lab(1, D1=Policy(default_move_type=MoveKind.QUICK))
    world.machines[ONE].deliver(ev.Requested(1, Request(op.Pause("HyperV-1", drain=True))))
    wait(world, seconds)
    assert send_request(world, op.Resume("HyperV-1", "immediate")).ok
    wait(world, 30)
    assert owners(world) == {"D1": ONE}
    assert send_request(world, op.Move("D1", "HyperV-2")).ok
    wait(world, 30)
    assert owners(world) == {"D1": TWO}


def test_resume_does_not_move_offline_group_that_never_left() -> None:
    """The request checker rejects a move to the node that already owns the group."""
    world = lab(1, nodes=2, D1=Policy(default_move_type=MoveKind.QUICK))
    world.machines[ONE].deliver(ev.Requested(1, Request(op.Pause("HyperV-1", drain=True))))
    wait(world, 0.2)
    assert send_request(world, op.Pause("HyperV-2")).ok
    assert send_request(world, op.Offline("D1")).ok
    group = leader(world).core.replica.database.groups["D1"]
    assert (group.is_off, group.owner, group.home) == (True, ONE, ONE)
    assert send_request(world, op.Resume("HyperV-1", "immediate")).ok
    assert leader(world).core.replica.database.groups["D1"].owner == ONE


@pytest.mark.conforms("drain")
def test_drain_prefers_target_node_and_places_other_groups_elsewhere() -> None:
    """A group that a rule keeps off -TargetNode goes to another node. All groups fail back on resume."""
    apart = AffinityRule("apart", RuleKind.DIFFERENT_NODE, ("D2", "D4"))
    world = lab(1, 1, 1, 3, nodes=4, rules=(apart,))
    assert send_request(world, op.Pause("HyperV-1", drain=True, to="HyperV-3")).ok
    drained = owners(world)
    assert (drained["D1"], drained["D3"], drained["D4"]) == (THREE, THREE, THREE)
    assert drained["D2"] in (TWO, 4)
    assert send_request(world, op.Resume("HyperV-1", "immediate")).ok
    assert owners(world) == {"D1": ONE, "D2": ONE, "D3": ONE, "D4": THREE}


@pytest.mark.conforms("drain")
def test_drain_to_paused_node_or_to_itself_is_refused() -> None:
    world = lab(1, 2)
    assert send_request(world, op.Pause("HyperV-2")).ok
    for target, code in ((TWO, "no-candidate"), (ONE, "refused")):
        assert send_request(world, op.Pause("HyperV-1", drain=True, to=str(target))).code == code
    assert not leader(world).core.replica.database.members[ONE].paused
    assert owners(world) == {"D1": ONE, "D2": TWO}


def test_ignore_locked_moves_locked_vm() -> None:
    world = lab(1, D1=Policy(locked_from_moving=True))
    assert send_request(world, op.Move("D1", "HyperV-2")).code == "locked"
    assert send_request(world, op.Move("D1", "HyperV-2", ignore_locked=True)).ok
    assert owners(world) == {"D1": TWO}


@pytest.mark.conforms("drain")
def test_drain_of_last_node_is_refused_unless_forced() -> None:
    """-ForceDrain takes the groups offline."""
    world = lab(1, 1, nodes=2)
    definition = world.definition
    assert len(definition.groups) == 2
    world.machines[TWO].kill()
    wait(world, 60)
    refused = send_request(world, op.Pause("HyperV-1", drain=True))
    assert (refused.ok, refused.code) == (False, "no-candidate")
    assert not leader(world).core.replica.database.members[ONE].paused
    forced = send_request(world, op.Pause("HyperV-1", drain=True, force=True))
    assert forced.ok, forced.text
    assert owners(world) == {}
    groups = leader(world).core.replica.database.groups.values()
    assert {(group.state, group.desired) for group in groups} == {(GroupState.OFFLINE, False)}


@pytest.mark.conforms("drain")
def test_drain_fails_when_rule_forbids_every_other_node() -> None:
    """The group stays on its node, and event 1677 is logged."""
    apart = AffinityRule("apart", RuleKind.DIFFERENT_NODE, ("D1", "D2"))
    world = lab(1, 2, 2, nodes=2, rules=(apart,))
    began = world.now
    reply = send_request(world, op.Pause("HyperV-1", drain=True))
    assert (reply.ok, reply.code) == (False, "drain-failed")
    assert "D1" in reply.text
    assert owners(world) == {"D1": ONE, "D2": TWO, "D3": TWO}
    (failed,) = since(world, began, FactKind.DRAIN_FAILED)
    assert failed.kind.event_id == 1677
    again = send_request(world, op.Pause("HyperV-1", drain=True))
    assert again.code == "drain-failed", "the second drain should run and fail on its own"


@pytest.mark.simulates(50_000)
@pytest.mark.conforms("failback")
def test_failback_waits_for_its_window() -> None:
    """The preferred node returns at about 00:10, and the window opens at 01:00."""
    policy = Policy(auto_failback=True, failback_window_start=1, failback_window_end=2)
    world = lab(1, nodes=2, preferred=(1, 2), D1=policy)
    world.machines[ONE].kill()
    wait(world, 10 * 60)
    world.machines[ONE].start()
    wait(world, 45 * 60)
    assert owners(world) == {"D1": TWO}
    wait(world, 6 * 60)
    assert owners(world) == {"D1": ONE}


@pytest.mark.conforms("failback")
def test_failback_does_not_undo_manual_move() -> None:
    """Only the return of a preferred node triggers failback. A leader change does not."""
    world = lab(1, nodes=3, preferred=(1, 2), D1=Policy(auto_failback=True))
    assert send_request(world, op.Move("D1", "HyperV-2")).ok
    leads = leader(world)
    assert leads.node == THREE, "the leader must not be a preferred owner in this test"
    leads.kill()
    wait(world, 60)
    assert owners(world) == {"D1": TWO}
    leads.start()
    wait(world, 60)
    world.machines[ONE].kill()
    wait(world, 60)
    world.machines[ONE].start()
    wait(world, 60)
    assert owners(world) == {"D1": ONE}, "the return of the preferred node should trigger failback"


@pytest.mark.conforms("priorities")
def test_vms_start_in_priority_order() -> None:
    settings = {"D1": Policy(priority=Priority.LOW), "D2": Policy(), "D3": Policy(priority=Priority.HIGH)}
    plan = Plan(nodes=2, vms=3, properties=(("concurrent_starts", 1),)).definition()
    groups = tuple(replace(g, owner=ONE, policy=settings[g.name]) for g in plan.groups)
    world = CheckedWorld(replace(plan, groups=groups), 1)
    world.start()
    wait(world, 60)
    died = world.now
    world.machines[ONE].kill()
    wait(world, 60)
    started = [fact.get("group") for fact in since(world, died, FactKind.VM_ONLINE)]
    assert started == ["D3", "D2", "D1"]


@pytest.mark.conforms("priorities")
def test_no_auto_start_vm_starts_only_on_request() -> None:
    """With priority 0, the VM starts neither when the cluster forms nor after its node fails."""
    world = lab(1, 2, D1=Policy(priority=Priority.NO_AUTO_START))
    assert owners(world) == {"D2": TWO}
    assert send_request(world, op.Online("D1")).ok
    assert owners(world)["D1"] == ONE
    world.machines[ONE].kill()
    wait(world, 60)
    assert owners(world) == {"D2": TWO}
    assert world.checker.problems() == [], "an offline no-auto-start VM is not a problem"


@pytest.mark.conforms("groupsets")
def test_dependent_set_starts_after_dependency_timeout() -> None:
    """GroupDependencyTimeout is 600 s."""
    first = GroupSet("first", ("D1",))
    world = lab(1, 2, sets=(first, GroupSet("second", ("D2",), ("first",))), D1=Policy(priority=Priority.NO_AUTO_START))
    wait(world, 500)
    assert owners(world) == {}
    wait(world, 150)
    assert owners(world) == {"D2": TWO}


@pytest.mark.conforms("affinity-rules")
def test_move_is_refused_for_rule_lock_or_unknown_group() -> None:
    apart = AffinityRule("apart", RuleKind.DIFFERENT_NODE, ("D1", "D2"))
    world = lab(1, 2, 3, rules=(apart,), D3=Policy(locked_from_moving=True))
    before = owners(world)
    replies = [send_request(world, op.Move(vm, str(node))) for vm, node in (("D1", TWO), ("D3", ONE), ("D9", ONE))]
    assert [(reply.ok, reply.code) for reply in replies] == [
        (False, "refused"), (False, "locked"), (False, "unknown-group"),
    ]  # fmt: skip
    assert "'apart'" in replies[0].text
    assert owners(world) == before


def test_request_for_current_state_succeeds_immediately() -> None:
    world = lab(1, 2)
    for request in (
        op.Online("D1"), op.Resume("HyperV-2"), op.Pause("HyperV-3"),
        op.Pause("HyperV-3"),
    ):  # fmt: skip
        assert send_request(world, request, seconds=2).ok


@pytest.mark.parametrize(("reset_counts", "state"), [(False, GroupState.FAILED), (True, GroupState.ONLINE)])
def test_running_group_keeps_its_failure_counts_unless_they_are_reset(reset_counts: bool, state: GroupState) -> None:
    world = lab(1, 2, D1=Policy(restart_threshold=0))
    for _ in range(3):
        assert send_request(world, op.Online("D1", reset_counts=reset_counts), seconds=2).ok
        for machine in world.machines.values():
            machine.break_vm("D1", "crash")
        wait(world, 20)
    assert leader(world).core.replica.database.groups["D1"].state is state


def test_reset_of_failure_counts_is_refused_for_all_but_a_running_group() -> None:
    world = lab(1, 2)
    assert send_request(world, op.Offline("D1")).ok
    for name, reason in (("D1", "does not start it"), (CORE_GROUP, "only the counts of a VM or role")):
        reply = send_request(world, op.Online(name, reset_counts=True), seconds=2)
        assert (reply.ok, reply.code) == (False, "refused")
        assert reason in reply.text
    assert leader(world).core.replica.database.groups["D1"].state is GroupState.OFFLINE


@pytest.mark.conforms("failover-budget")
def test_starting_failed_group_retries_immediately() -> None:
    """Start-ClusterGroup does not wait for RetryPeriodOnFailure. Stop-ClusterGroup takes a failed group offline."""
    world = lab(1, 2, D1=Policy(restart_threshold=0))
    for _ in range(3):
        for machine in world.machines.values():
            machine.break_vm("D1", "crash")
        wait(world, 20)
    assert leader(world).core.replica.database.groups["D1"].state is GroupState.FAILED
    assert send_request(world, op.Offline("D1"), seconds=1).text == "D1 is offline"
    assert send_request(world, op.Online("D1"), seconds=20).ok
    assert "D1" in owners(world)
    assert owners(world)["D1"] != NO_NODE


def test_policy_change_applies_immediately_and_invalid_change_is_refused() -> None:
    """Covers Set-ClusterOwnerNode and the common group properties."""
    world = lab(1, 2)
    policy = Policy(restart_threshold=0)
    assert send_request(world, set_group("D1", policy, (TWO, ONE), ()), seconds=5).ok
    definition = leader(world).core.replica.database.groups["D1"].definition
    assert (definition.policy, definition.preferred, owners(world)["D1"]) == (policy, (TWO, ONE), ONE)
    for preferred, possible, code in (
        ((NodeId(9),), (), "unknown-node"), ((ONE,), (TWO,), "refused"), ((), (TWO, THREE), "refused"),
    ):  # fmt: skip
        assert send_request(world, set_group("D1", policy, preferred, possible), seconds=5).code == code
    assert send_request(world, set_group("D9", policy, (), ()), seconds=5).code == "unknown-group"
    assert leader(world).core.replica.database.groups["D1"].definition == definition
    for machine in world.machines.values():
        machine.break_vm("D1", "crash")
    wait(world, 30)
    assert owners(world)["D1"] == THREE, "D1 should fail over to the next node in its list without a local restart"


@pytest.mark.conforms("preemption")
def test_preemption_frees_memory_on_node_required_by_rule() -> None:
    """Another node has free memory, but the rule requires the full one, so a lower-priority VM leaves it."""
    together = AffinityRule("pair", RuleKind.SAME_NODE, ("D1", "D3"))
    settings = {"D1": Policy(), "D2": Policy(priority=Priority.LOW), "D3": Policy(priority=Priority.NO_AUTO_START)}
    plan = Plan(nodes=2, vms=3).definition()
    nodes = tuple(replace(node, memory_mb=2048) for node in plan.nodes)
    groups = tuple(replace(g, owner=ONE, policy=settings[g.name]) for g in plan.groups)
    world = CheckedWorld(replace(plan, nodes=nodes, groups=groups, rules=(together,)), 1)
    world.start()
    wait(world, 60)
    assert owners(world) == {"D1": ONE, "D2": ONE}
    assert send_request(world, set_group("D3", Policy(), (), ()), seconds=5).ok
    assert send_request(world, op.Online("D3")).ok
    assert owners(world) == {"D1": ONE, "D2": TWO, "D3": ONE}
    assert [f.get("group") for f in world.facts if f.kind is FactKind.GROUP_PREEMPTED] == ["D2"]


@pytest.mark.conforms("preemption")
def test_preempted_vm_does_not_reclaim_freed_memory() -> None:
    """Two small VMs are preempted for a larger one. The first must not restart while the second is still stopping.

    Otherwise it would be preempted again, in an endless loop.
    """
    plan = Plan(nodes=2, vms=3, witness=True).definition()
    nodes = tuple(replace(node, memory_mb=2048) for node in plan.nodes)
    settings = {"D1": (Priority.LOW, TWO, 1024), "D2": (Priority.LOW, TWO, 1024), "D3": (Priority.MEDIUM, ONE, 2048)}
    groups = tuple(
        replace(g, owner=owner, policy=Policy(priority=priority), vm=replace(g.vm, memory_mb=memory_mb))
        for g, (priority, owner, memory_mb) in ((g, settings[g.name]) for g in plan.groups)
    )
    world = CheckedWorld(replace(plan, nodes=nodes, groups=groups), 1)
    world.start()
    wait(world, 60)
    world.machines[TWO].off_us = 10_000_000
    began = world.now
    world.machines[ONE].kill()
    wait(world, 60)
    assert owners(world) == {"D3": TWO}
    assert [f.get("group") for f in since(world, began, FactKind.GROUP_PREEMPTED)] == ["D1", "D2"]
    assert [f.get("group") for f in since(world, began, FactKind.GROUP_ASSIGNED)] == ["D3"]
