"""Requests that reach the leader together, twice, or again after a change of leader."""

import pytest

from model import operations as op
from model.cluster.vocabulary import LunId, NodeId
from model.history.facts import FactKind
from model.scenario.faults import BreakVm, DegradeLinks
from node.core.database.database import Database
from node.core.database.requests import MAX_RECORDS
from node.core.interface import events as ev
from node.core.interface.effects import Reply
from node.core.interface.requests import Request
from sim.checkers.lab import CheckedWorld
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from sim.world.machine import Machine
from tests.sim.lab import leader, owners, running, send_request, since, together, wait
from tests.sim.slow_links import degrade

NODES = ("HyperV-1", "HyperV-2", "HyperV-3")


@pytest.fixture
def world() -> CheckedWorld:
    return running(Plan(nodes=3, vms=4, volumes=1, on_volumes=1), 1, 2, 3, 1)


def stored(world: CheckedWorld) -> Database:
    return leader(world).core.replica.database


def follower(world: CheckedWorld) -> Machine:
    return next(machine for machine in world.machines.values() if machine.alive and machine is not leader(world))


def codes(replies: list[Reply]) -> list[str]:
    return [reply.code for reply in replies]


def test_last_vote_is_kept_when_all_are_removed_together(world: CheckedWorld) -> None:
    replies = together(world, *(op.SetNode(name, 0) for name in NODES))
    assert codes(replies) == ["ok", "ok", "quorum"]
    assert "has the last vote" in replies[-1].text
    assert [member.weight for member in stored(world).members.values()] == [0, 0, 1]


def test_last_vote_is_kept_when_its_node_is_evicted_meanwhile(world: CheckedWorld) -> None:
    replies = together(world, op.SetNode(NODES[0], 0), op.SetNode(NODES[1], 0), op.RemoveNode(NODES[2], force=True))
    assert codes(replies) == ["ok", "ok", "quorum"]


@pytest.mark.parametrize(
    "then",
    [
        op.SetAffinityRule("pair", "same-node", add=("D1", "D2")), op.SetGroupSet("first", ("D2",)), op.Move("D2"),
        op.Offline("D2"), op.SetGroup("D2", {"priority": "high"}), op.SetVm("D2", {"DvdDrive0.Path": ""}),
        op.MoveStorage("D2", "Volume1"), op.CancelMove("D2"), op.TakeCheckpoint("D2"), op.RemoveVm("D2", force=True),
    ],
    ids=lambda operation: operation.NAME,
)  # fmt: skip
def test_vm_that_is_being_removed_is_unknown(world: CheckedWorld, then: op.Operation) -> None:
    assert codes(together(world, op.RemoveVm("D2", force=True), then)) == ["ok", "unknown-group"]
    assert (stored(world).rules, stored(world).sets) == ((), ())


def test_contradicting_rules_are_not_both_accepted(world: CheckedWorld) -> None:
    pair = ("D1", "D2")
    rules = op.SetAffinityRule("near", "same-node", add=pair), op.SetAffinityRule("far", "different-node", add=pair)
    assert codes(together(world, *rules)) == ["ok", "refused"]


def test_parallel_edits_of_one_object_all_take_effect(world: CheckedWorld) -> None:
    vms = ("D1", "D2", "D3", "D4")
    replies = together(
        world,
        op.SetAffinityRule("R", "different-node", soft=True),
        *(op.SetAffinityRule("r", add=(vm.lower(),)) for vm in vms),
        *(op.SetGroupSet("S", (vm,)) for vm in vms),
        op.SetGroup("D1", {"priority": "high"}),
        op.SetGroup("D1", {"restart_threshold": 3}),
        op.SetGroup("D1", {"preferred": ["hyperv-2"]}),
    )
    assert set(codes(replies)) == {"ok"}
    database, vm = stored(world), stored(world).groups["D1"].definition
    assert (database.rules[0].groups, database.rules[0].soft, database.sets[0].groups) == (vms, True, vms)
    assert (vm.policy.priority.name, vm.policy.restart_threshold, vm.preferred) == ("HIGH", 3, (2,))


def test_rule_or_set_is_created_once_and_not_again_by_a_late_change(world: CheckedWorld) -> None:
    rules = (op.SetAffinityRule(name, "same-node", new=True) for name in "Rr")
    sets = (op.SetGroupSet(name, new=True) for name in "Ss")
    assert codes(together(world, *rules, *sets)) == ["ok", "exists", "ok", "exists"]
    replies = together(
        world, op.SetGroupSet("s", ("D1",), new=False), op.RemoveGroupSet("S"), op.SetGroupSet("S", ("D2",), new=False),
        op.RemoveAffinityRule("R"), op.SetAffinityRule("R", "different-node", new=False),
    )  # fmt: skip
    assert codes(replies) == ["ok", "ok", "unknown-set", "ok", "unknown-rule"]
    assert (stored(world).rules, stored(world).sets) == ((), ())


def test_vm_that_is_created_but_cannot_start_is_not_reported_as_refused(world: CheckedWorld) -> None:
    """The lab deletes the new LUN of a refused request."""
    assert codes(together(world, *map(op.Pause, NODES))) == ["ok"] * 3
    reply = send_request(world, op.AddVm("New", "Volume1", "1 MiB", node=NODES[0]), seconds=10)
    assert (reply.code, "cannot be brought online" in reply.text) == ("failed", True)
    assert "New" in stored(world).groups


def test_leader_chooses_different_names_and_places(world: CheckedWorld) -> None:
    for lun in (20, 21):
        world.array.create_lun(LunId(lun), op.blocks_of("1 GiB"))
    volumes = (op.AddVolume(f"LUN {lun}") for lun in (20, 21))
    vms = (op.AddVm(name, "Volume1", "1 MiB", start=False) for name in ("A", "B", "a", "Cluster Group"))
    assert codes(together(world, *volumes, *vms, seconds=0.1)) == ["ok", "ok", "ok", "ok", "exists", "exists"]
    assert list(stored(world).volumes) == ["Volume1", "Volume2", "Volume3"]
    first, second = (stored(world).groups[name].definition.disk.extent for name in "AB")
    assert first is not None
    assert second is not None
    assert not first.overlaps(second)


def test_request_that_undoes_a_pending_one_is_not_taken_for_done(world: CheckedWorld) -> None:
    replies = together(world, op.Pause(NODES[0]), op.Resume(NODES[0]), op.SetNode(NODES[1], 0), op.SetNode(NODES[1], 1))
    assert not any("already" in reply.text or not reply.ok for reply in replies)
    assert [(member.paused, member.weight) for member in stored(world).members.values()] == [(False, 1)] * 3


def test_properties_change_together_or_not_at_all(world: CheckedWorld) -> None:
    reply = send_request(world, op.SetCluster({"QuarantineThreshold": 5, "AutoBalancerMode": 9}), seconds=1)
    assert (reply.code, stored(world).changes) == ("refused", ())


def test_duplicated_request_takes_one_checkpoint(world: CheckedWorld) -> None:
    degrade(world, DegradeLinks(links=("peers",), duplicate="90%"))
    vms = ("D1", "D2", "D3")
    assert set(codes(together(world, *map(op.TakeCheckpoint, vms), via=follower(world), seconds=60))) == {"ok"}
    assert [len(stored(world).virtual.checkpoints(vm).checkpoints) for vm in vms] == [1, 1, 1]


@pytest.mark.parametrize("delay_us", range(0, 12_000, 1_000))
def test_retry_after_the_leader_died_takes_effect_once(world: CheckedWorld, delay_us: int) -> None:
    """The leader dies before it has the request, before its entry is committed, or before its reply arrives."""
    request, via = Request(op.TakeCheckpoint("D1"), "once"), follower(world)
    via.deliver(ev.Requested(1, request))
    world.run_for(delay_us)
    leader(world).kill()
    wait(world, 60)
    (reply,) = together(world, request)
    assert reply.text.startswith("D1 has checkpoint 'Checkpoint 1'")
    assert len(stored(world).virtual.checkpoints("D1").checkpoints) == 1


def test_next_leader_gives_the_result_of_a_lasting_operation(world: CheckedWorld) -> None:
    began, old = world.now, leader(world)
    source, target = (machine for machine in world.machines.values() if machine is not old)
    vm = next(name for name, owner in owners(world).items() if owner == source.node)
    move = op.Move(vm, target.name, "quick")
    assert codes(together(world, Request(move, "move", early=True), seconds=0.1)) == ["started"]
    old.kill()
    wait(world, 90)
    first, again = (together(world, Request(move, "move"))[0] for _ in range(2))
    assert (first.code, first.text) == ("ok", again.text)
    assert owners(world)[vm] == NodeId(target.node)
    assert [fact.get("group") for fact in since(world, began, FactKind.GROUP_MOVING)] == [vm]


def test_late_copy_of_a_refused_request_stays_refused(world: CheckedWorld) -> None:
    early = Request(op.SetAffinityRule("R", add=("D1",)), "early")
    assert codes(together(world, early, op.SetAffinityRule("R", "same-node"))) == ["unknown-rule", "ok"]
    assert codes(together(world, early)) == ["unknown-rule"]
    assert stored(world).rules[0].groups == ()


def test_request_whose_record_may_be_discarded_is_not_executed(world: CheckedWorld) -> None:
    old = Request(op.TakeCheckpoint("D1"), "old", since=leader(world).core.state.commit)
    assert codes(together(world, old)) == ["ok"]
    assert set(codes(together(world, *[op.ClearQuarantine(NODES[0])] * MAX_RECORDS))) == {"ok"}
    assert codes(together(world, old, op.TakeCheckpoint("D2"))) == ["expired", "ok"]
    assert len(stored(world).virtual.checkpoints("D1").checkpoints) == 1
    assert len(stored(world).requests.records) == MAX_RECORDS


def test_waiting_operation_ends_with_the_reason(world: CheckedWorld) -> None:
    replies = together(
        world, op.Move("D2", type="quick"), op.RemoveVm("D2", force=True), op.AddVm("D2", "Volume1", "1 MiB"),
        op.Pause(NODES[0], drain=True), op.Resume(NODES[0]), op.Offline("D3"), op.Online("D3"), seconds=60,
    )  # fmt: skip
    assert [reply.text for reply in replies if not reply.ok] == [
        "D2 was removed", "HyperV-1 was resumed before the drain completed", "D3 was brought online in the meantime",
    ]  # fmt: skip


def test_offline_request_ends_if_the_group_fails_meanwhile(world: CheckedWorld) -> None:
    machine = leader(world)
    machine.deliver(ev.Requested(0, Request(op.Offline("D2"))))
    FaultInjector(world).inject(BreakVm("D2"))
    wait(world, 10)
    assert not machine.replies[0].ok
    assert "D2 failed while it was stopping" in machine.replies[0].text
    assert codes(together(world, op.Offline("D2"))) == ["ok"]
