"""Reference cases: Windows cluster scenarios with a published outcome that no file in `tests/scenarios/` covers.

Published figures appear as literals instead of being read from properties. docs/reference/conformance.md lists the
cases.
"""

from collections import Counter

import pytest

from model import operations as op
from model.cluster.definition import Role, initiator_name
from model.cluster.vocabulary import BLOCK_BYTES, US_PER_S, GroupState, LunId, NodeId, ServiceState
from model.history.facts import FactKind
from model.scenario.faults import CutLinks, HealLinks, KillProcess, PartitionNodes, StartProcess
from model.status.view import RunPhase
from model.values import replace
from node.core.interface import events as ev
from node.core.interface.requests import Request
from san.core import interface as array_io
from sim.checkers.lab import CheckedWorld
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from tests.sim.lab import leader, mask_lun, owners, running, send_request, since, wait

TICKET = 7
BOTH = pytest.mark.parametrize("profile", ["ws2008r2", "ws2016"])
"""The two versions with published outcomes, for cases in which they behave the same."""


def nodes_logging_1135(world: CheckedWorld, instant: int) -> list[int]:
    """Return the nodes that logged event 1135 for node 1 after `instant`, once per event."""
    events = [fact for fact in world.facts if fact.kind.event_id == 1135 and fact.at > instant]
    assert {fact.get("peer") for fact in events} <= {1}
    return sorted(int(fact.node) for fact in events)


def stop(world: CheckedWorld, node: int) -> str:
    """Stop a node gracefully. Return the reason for a refusal, or "" on success."""
    machine = world.machines[NodeId(node)]
    machine.replies.pop(TICKET, None)
    machine.deliver(ev.Requested(TICKET, Request(op.Stop(machine.name))))
    wait(world, 60)
    reply = machine.replies[TICKET]
    assert machine.exited == reply.ok
    return "" if reply.ok else reply.text


@pytest.mark.parametrize(
    ("profile", "detection_s"),
    [
        pytest.param("ws2008r2", 5, marks=pytest.mark.conforms("case-1")),
        pytest.param("ws2016", 10, marks=pytest.mark.conforms("case-2")),
    ],
)
def test_dead_hosts_vms_are_spread_evenly_after_detection_and_regroup(profile: str, detection_s: int) -> None:
    """Reference cases 1 and 2: missed heartbeats, a 4.3 s regroup, event 1135 on both survivors, two VMs on each."""
    no_resiliency = (("resiliency_default_period_ms", 0),) if profile == "ws2016" else ()
    plan = Plan(
        nodes=3, vms=4, witness=False, profile=profile, properties=(("regroup_delay_ms", 4_300), *no_resiliency)
    )
    world = running(plan, 1, 1, 1, 1)
    died = world.now
    world.machines[NodeId(1)].kill()
    wait(world, detection_s + 4.3 - 1)
    assert since(world, died, FactKind.NODE_DOWN) == []
    wait(world, 3)
    assert nodes_logging_1135(world, died) == [2, 3]
    wait(world, 5)
    assert Counter(owners(world).values()) == {2: 2, 3: 2}


@pytest.mark.conforms("case-1", "isolated")
def test_dead_host_is_isolated_and_its_vms_fail_over_after_four_minutes() -> None:
    """Reference case 1 on 2016: events 1673 and 1681 after 10 s; 240 s later 1135, 1682 and the failover."""
    world = running(Plan(nodes=3, vms=4, witness=False, profile="ws2016"), 1, 1, 1, 1)
    died = world.now
    world.machines[NodeId(1)].kill()
    wait(world, 9)
    assert since(world, died, FactKind.NODE_ISOLATED) == []
    wait(world, 4)
    (isolated,) = since(world, died, FactKind.NODE_ISOLATED)
    (unmonitored,) = since(world, died, FactKind.VMS_UNMONITORED)
    assert (isolated.kind.event_id, isolated.get("peer")) == (1673, 1)
    assert (unmonitored.kind.event_id, unmonitored.get("groups")) == (1681, "D1,D2,D3,D4")
    assert [v.node for v in leader(world).core.state.log.configuration.voters] in ([2], [3]), (
        "the isolated node should have lost its vote"
    )
    world.run_until(isolated.at + 239 * US_PER_S)
    assert since(world, died, FactKind.NODE_DOWN) == since(world, died, FactKind.GROUP_ASSIGNED) == []
    assert Counter(owners(world).values()) == {1: 4}
    wait(world, 6)
    assert nodes_logging_1135(world, died) == [2, 3]
    assert [fact.kind.event_id for fact in since(world, died, FactKind.VMS_MONITORED)] == [1682]
    wait(world, 5)
    assert Counter(owners(world).values()) == {2: 2, 3: 2}


@pytest.mark.parametrize(
    "change",
    [op.Offline("D1"), op.Online("D1"), op.Pause("HyperV-1", drain=True)],
)
def test_requests_that_need_the_owner_of_an_unmonitored_vm_are_refused(change: op.Operation) -> None:
    """The owner cannot act on them, so the leader replies immediately and the VM still fails over."""
    world = running(Plan(nodes=3, vms=1, profile="ws2016"), 1)
    world.machines[NodeId(1)].kill()
    wait(world, 20)
    reply = send_request(world, change, seconds=1)
    assert not reply.ok
    assert reply.text.startswith("D1 is unmonitored: its owner, HyperV-1, is isolated")
    wait(world, 260)
    assert owners(world)["D1"] != 1


@pytest.mark.parametrize("victim", [1, 3])
@pytest.mark.conforms("unmonitored", "isolated")
def test_vms_keep_running_if_isolated_node_returns_in_time(victim: int) -> None:
    """The node reconnects after two minutes and is a member again (event 1680)."""
    world = running(Plan(nodes=3, vms=3, profile="ws2016"), 1, 2, 3)
    began = world.now
    injector = FaultInjector(world)
    injector.inject(PartitionNodes(side=(f"HyperV-{victim}",)))
    wait(world, 120)
    alone = world.machines[NodeId(victim)]
    assert list(alone.vms) == [f"D{victim}"]
    assert alone.core.view(alone.clock()).service is ServiceState.ISOLATED
    injector.inject(HealLinks())
    wait(world, 30)
    assert [fact.kind.event_id for fact in since(world, began, FactKind.NODE_RETURNED)] == [1680]
    assert [fact.get("groups") for fact in since(world, began, FactKind.VMS_MONITORED)] == [f"D{victim}"]
    for kind in (FactKind.VM_STOPPED, FactKind.SERVICE_STARTED, FactKind.NODE_DOWN, FactKind.GROUP_ASSIGNED):
        assert since(world, began, kind) == []
    assert world.checker.problems() == []
    assert len(leader(world).core.state.log.configuration.voters) == 3, "the node should have its vote back"


@pytest.mark.conforms("unmonitored")
def test_isolated_node_turns_off_vms_after_resiliency_period() -> None:
    """No other node may own the VM, so it is never fenced. The node's own timer stops it."""
    definition = Plan(nodes=3, vms=3, profile="ws2016").definition()
    bound = replace(definition.groups[2], possible=(NodeId(3),))
    world = CheckedWorld(replace(definition, groups=(*definition.groups[:2], bound)), 1)
    world.start()
    wait(world, 60)
    injector = FaultInjector(world)
    injector.inject(PartitionNodes(side=("HyperV-3",)))
    alone = world.machines[NodeId(3)]
    wait(world, 12 + 239)
    assert list(alone.vms) == ["D3"]
    wait(world, 20)
    assert not alone.vms
    assert alone.alive
    injector.inject(HealLinks())
    wait(world, 60)
    assert world.checker.problems() == []


@pytest.mark.conforms("unmonitored")
def test_isolated_node_starts_no_vm() -> None:
    """Running VMs continue. A VM that was waiting for its disk when quorum was lost keeps waiting."""
    world = running(Plan(nodes=3, vms=2, profile="ws2016"), 3, 3)
    alone, injector = world.machines[NodeId(3)], FaultInjector(world)
    assert send_request(world, op.Offline("D1")).ok
    injector.inject(CutLinks("HyperV-3", ("array",), "out"))
    leader(world).deliver(ev.Requested(TICKET, Request(op.Online("D1"))))
    wait(world, 0.5)
    assert [fact.get("group") for fact in since(world, 0, FactKind.DISK_ARBITRATING)][-1] == "D1"
    injector.inject(PartitionNodes(side=("HyperV-3",)))
    wait(world, 20)
    injector.inject(HealLinks(links=("array",)))
    wait(world, 60)
    assert alone.core.view(alone.clock()).service is ServiceState.ISOLATED
    assert list(alone.vms) == ["D2"]
    injector.inject(HealLinks())
    wait(world, 60)
    assert world.checker.problems() == []


@pytest.mark.conforms("isolated")
def test_vm_resiliency_period_overrides_cluster_default() -> None:
    """The VM with ResiliencyPeriod 0 fails over immediately, while the other VM waits for the host."""
    definition = Plan(nodes=3, vms=2, witness=False, profile="ws2016").definition()
    first, second = (replace(group, owner=NodeId(1)) for group in definition.groups)
    world = CheckedWorld(replace(definition, groups=(replace(first, resiliency_period_ms=0), second)), 1)
    world.start()
    wait(world, 60)
    world.machines[NodeId(1)].kill()
    wait(world, 20)
    assert owners(world)["D1"] in (2, 3)
    assert owners(world)["D2"] == 1
    wait(world, 250)
    assert owners(world)["D2"] in (2, 3)


@pytest.mark.conforms("isolated")
def test_service_restart_ends_isolation_immediately() -> None:
    """The VMs died with the previous incarnation, so event 1682 is logged and they boot again."""
    world = running(Plan(nodes=3, vms=3, profile="ws2016"), 1, 2, 3)
    victim = world.machines[NodeId(3)]
    victim.kill()
    wait(world, 30)
    assert owners(world)["D3"] == 3
    victim.start()
    wait(world, 20)
    assert world.checker.problems() == []
    assert [fact.kind.event_id for fact in since(world, 0, FactKind.VMS_MONITORED)] == [1682]
    assert leader(world).core.replica.database.groups["D3"].fencing_token == 2


@pytest.mark.conforms("unmonitored")
def test_vms_keep_running_if_quorum_returns_within_resiliency_period() -> None:
    """Every node is cut off from the others, and the VMs run unmonitored."""
    world = running(Plan(nodes=3, vms=3, witness=False, profile="ws2016"), 1, 2, 3)
    began = world.now
    injector = FaultInjector(world)
    for node in (1, 2):
        injector.inject(PartitionNodes(side=(f"HyperV-{node}",)))
    wait(world, 100)
    assert {fact.node for fact in since(world, began, FactKind.QUORUM_LOST)} == {1, 2, 3}
    injector.inject(HealLinks())
    wait(world, 60)
    assert since(world, began, FactKind.VM_STOPPED) == []
    assert world.checker.problems() == []


@pytest.mark.parametrize("profile", ["ws2008r2", "ws2012r2"])
@pytest.mark.conforms("case-7", "dynamic-witness")
def test_dead_witness_costs_quorum_only_with_static_votes(profile: str) -> None:
    """Reference case 7: two of four static votes remain. With dynamic quorum the tie is broken instead."""
    world = running(Plan(nodes=3, vms=3, profile=profile), 1, 2, 3)
    mask_lun(world, 1, 1, 2, 3)
    wait(world, 60)
    assert world.checker.problems() == [], "losing only the witness should have no effect"
    world.machines[NodeId(3)].kill()
    wait(world, 60)
    if profile == "ws2008r2":
        assert {fact.node for fact in world.facts if fact.kind.event_id == 1177} == {1, 2}
        assert not any(machine.vms for machine in world.machines.values())
        return
    assert Counter(owners(world).keys()) == {"D1": 1, "D2": 1, "D3": 1}
    votes = leader(world).core.state.log.configuration
    assert (len(votes.voters), votes.witness) == (1, False)


@pytest.mark.conforms("case-8")
def test_static_quorum_refuses_third_graceful_stop_of_five_nodes() -> None:
    """Reference case 8: only two of five votes would remain, so the stop fails with status 5925."""
    world = running(Plan(nodes=5, vms=5, witness=False, profile="ws2008r2"), 1, 2, 3, 4, 5)
    assert [stop(world, node) for node in (1, 2)] == ["", ""]
    assert since(world, 0, FactKind.NODE_LOSS_SEEN) == [], "a graceful stop should not count as a node loss"
    before = owners(world)
    assert "5925" in stop(world, 3)
    assert owners(world) == before
    assert set(before) == {"D1", "D2", "D3", "D4", "D5"}


@pytest.mark.conforms("case-8", "dynamic-quorum")
def test_dynamic_quorum_allows_stopping_four_of_five_nodes() -> None:
    """Reference case 8: each stopped node gives up its vote. Stopping the last one fails with status 5925."""
    world = running(Plan(nodes=5, vms=5, witness=False, profile="ws2016"), 1, 2, 3, 4, 5)
    assert [stop(world, node) for node in (1, 2, 3, 4)] == ["", "", "", ""]
    assert owners(world) == {f"D{n}": 5 for n in range(1, 6)}
    assert "5925" in stop(world, 5)


@pytest.mark.simulates(70_000)
@BOTH
@pytest.mark.conforms("case-13", "failover-budget")
def test_group_that_fails_on_every_node_is_retried_after_an_hour(profile: str) -> None:
    """Reference case 13: one restart, N - 1 failovers, event 1254 and state Failed, then a retry after an hour."""
    plan = Plan(nodes=3, vms=2, profile=profile, properties=(("retry_period_on_failure_ms", 3_600_000),))
    world = running(plan, 1, 2)
    began = world.now
    medium = world.array.media[LunId(2)]
    footer = medium.blocks - 2
    whole = medium.read(footer)
    medium.write(footer, b"?" * BLOCK_BYTES)  # makes the disk unbootable
    mask_lun(world, 2, 1)
    wait(world, 60)
    given_up = since(world, began, FactKind.GROUP_FAILED)
    assert [(fact.kind.event_id, fact.get("group")) for fact in given_up] == [(1254, "D1")]
    assigned = [fact for fact in since(world, began, FactKind.GROUP_ASSIGNED) if fact.get("group") == "D1"]
    assert [fact.get("owner") for fact in assigned] == [1, 2, 3], "expected a local restart, then N - 1 failovers"
    assert leader(world).core.replica.database.groups["D1"].state is GroupState.FAILED
    medium.write(footer, whole)
    world.array.feed(array_io.Unmask(0, LunId(2), initiator_name("HyperV-1")))
    world.run_until(given_up[0].at + 3_590 * US_PER_S)
    assert owners(world) == {"D2": 2}, "no retry should happen within the hour"
    wait(world, 20)
    assert set(owners(world)) == {"D1", "D2"}


@pytest.mark.conforms("case-16")
def test_node_rejoins_after_three_failures_in_an_hour_without_quarantine() -> None:
    """Reference case 16, on a version without quarantine."""
    world = running(Plan(nodes=3, vms=3, profile="ws2008r2"))
    victim = world.machines[NodeId(3)]
    for _ in range(3):
        victim.kill()
        wait(world, 60)
        assert not leader(world).core.replica.database.members[victim.node].up
        victim.start()
        wait(world, 60)
        assert leader(world).core.replica.database.members[victim.node].up
    assert world.checker.problems() == []


@pytest.mark.simulates(150_000)
@pytest.mark.conforms("case-16", "quarantine")
def test_node_is_quarantined_for_two_hours_after_three_failures_in_an_hour() -> None:
    """Reference case 16 on 2016: event 1672, then events 1675 and 1676 when its join is refused."""
    world = running(Plan(nodes=3, vms=3, profile="ws2016"), 1, 2, 3)
    victim = world.machines[NodeId(3)]
    for _ in range(3):
        assert since(world, 0, FactKind.NODE_QUARANTINED) == []
        victim.kill()
        wait(world, 60)
        victim.start()
        wait(world, 60)
    (quarantined,) = since(world, 0, FactKind.NODE_QUARANTINED)
    (refused,) = since(world, 0, FactKind.JOIN_REFUSED)
    assert (quarantined.kind.event_id, quarantined.get("losses"), refused.kind.event_id) == (1672, 3, 1675)
    assert [(fact.node, fact.kind.event_id) for fact in since(world, 0, FactKind.QUARANTINED_HERE)] == [(3, 1676)]
    assert 3 not in owners(world).values()
    assert 3 not in [voter.node for voter in leader(world).core.state.log.configuration.voters]
    world.run_until(quarantined.at + 7_190 * US_PER_S)
    assert not leader(world).core.replica.database.members[victim.node].up
    wait(world, 60)
    assert world.checker.problems() == []


@pytest.mark.simulates(80_000)
@pytest.mark.conforms("quarantine")
def test_node_loss_count_survives_leader_change_and_expires_after_an_hour() -> None:
    """A third loss after the hour does not quarantine the node."""
    world = running(Plan(nodes=3, vms=3, profile="ws2016"), 1, 2, 3)
    victim = world.machines[NodeId(3)]
    for _ in range(2):
        victim.kill()
        wait(world, 30)
        victim.start()
        wait(world, 60)
    first = leader(world)
    assert first is not victim
    first.kill()
    wait(world, 30)
    losses = {m.id: m.losses for m in leader(world).core.replica.database.members.values() if m.losses}
    assert losses == {first.node: 1, victim.node: 2}
    first.start()
    wait(world, 3_700)
    assert {m.losses for m in leader(world).core.replica.database.members.values()} == {0}
    victim.kill()
    wait(world, 30)
    assert leader(world).core.replica.database.members[victim.node].losses == 1
    assert since(world, 0, FactKind.NODE_QUARANTINED) == []


@BOTH
@pytest.mark.conforms("case-19")
def test_vm_waits_two_minutes_for_its_last_owner_after_cluster_restart(profile: str) -> None:
    """Reference case 19, ClusterGroupWaitDelay: a VM whose node stays down moves after 120 s."""
    world = running(Plan(nodes=3, vms=3, profile=profile), 1, 2, 3)
    for machine in world.machines.values():
        machine.kill()
    for node in (1, 2):
        world.machines[NodeId(node)].start()
    began = world.now
    wait(world, 110)
    assert owners(world) == {"D1": 1, "D2": 2}
    elected = max(fact.at for fact in since(world, began, FactKind.LEADER_ELECTED))
    world.run_until(elected + 119 * US_PER_S)
    assert owners(world) == {"D1": 1, "D2": 2}
    wait(world, 15)
    assert set(owners(world)) == {"D1", "D2", "D3"}


@pytest.mark.conforms("node-weight")
def test_node_with_weight_zero_is_a_member_without_vote() -> None:
    """It receives the database and runs VMs. Its failure and return change no votes."""
    definition = Plan(nodes=5, vms=5, witness=False).definition()  # an odd count, so no tie-breaker removes a vote
    nodes = tuple(replace(node, weight=0 if node.id >= 4 else 1) for node in definition.nodes)
    group: Role = replace(definition.groups[0], owner=NodeId(4))
    world = CheckedWorld(replace(definition, nodes=nodes, groups=(group, *definition.groups[1:])), 1)
    world.start()
    wait(world, 60)
    assert world.checker.problems() == []
    assert owners(world)["D1"] == 4
    non_voter = world.machines[NodeId(4)]
    assert non_voter.core.replica.database.encode() == leader(world).core.replica.database.encode()
    for _ in range(2):
        assert [voter.node for voter in leader(world).core.state.log.configuration.voters] == [1, 2, 3]
        if non_voter.alive:
            non_voter.kill()
        else:
            non_voter.start()
        wait(world, 60)
    assert world.checker.problems() == []
    assert world.checker.counts.get("VOTES_CHANGED", 0) == 0


@pytest.mark.conforms("preferred-owners", "possible-owners")
def test_group_follows_preferred_owners_and_respects_possible_owners() -> None:
    """Preferred owners are tried in order, regardless of load. With no possible owner up, the group waits."""
    no_resiliency = (("resiliency_default_period_ms", 0),)
    definition = Plan(nodes=4, vms=4, profile="ws2016", properties=no_resiliency).definition()
    d1, *others = definition.groups
    d1 = replace(d1, preferred=(NodeId(3), NodeId(2)), possible=(NodeId(2), NodeId(3), NodeId(4)))
    others = [replace(group, owner=NodeId(2)) for group in others]
    world = CheckedWorld(replace(definition, groups=(d1, *others)), 1)
    world.start()
    wait(world, 60)
    assert owners(world)["D1"] == 3
    for victim, successor in (
        (3, 2),
        (2, 4),
    ):  # node 4 is not preferred; node 1 is idle but not a possible owner
        world.machines[NodeId(victim)].kill()
        wait(world, 40)
        assert owners(world)["D1"] == successor
    world.machines[NodeId(4)].kill()
    wait(world, 200)
    assert set(owners(world)) == {"D2", "D3", "D4"}
    world.machines[NodeId(3)].start()
    wait(world, 40)
    assert owners(world)["D1"] == 3


@pytest.mark.parametrize("profile", ["ws2012r2", "ws2016"])
@pytest.mark.conforms("storage-resiliency")
def test_storage_outage_pauses_vms_since_2016(profile: str) -> None:
    """VMs survive a five-minute outage in Paused-Critical. Earlier versions turn them off after a minute."""
    world = running(Plan(nodes=2, vms=2, profile=profile), 1, 2)
    began = world.now
    injector = FaultInjector(world)
    injector.inject(KillProcess("san"))
    wait(world, 300)
    frozen = {str(fact.get("group")) for fact in since(world, began, FactKind.VM_PAUSED_CRITICAL)}
    stopped = {str(fact.get("group")) for fact in since(world, began, FactKind.VM_STOPPED)}
    assert (frozen, stopped) == ((set(), {"D1", "D2"}) if profile == "ws2012r2" else ({"D1", "D2"}, set()))
    if profile == "ws2016":
        assert set(owners(world)) == {"D1", "D2"}, "a paused VM should still be Online"
        phases = {run.phase for machine in world.machines.values() for run in machine.core.view(machine.clock()).runs}
        assert phases == {RunPhase.PAUSED}
    injector.inject(StartProcess("san"))
    wait(world, 130)
    assert world.checker.problems() == []
    resumed = {str(fact.get("group")) for fact in since(world, began, FactKind.VM_RESUMED)}
    assert resumed == frozen
