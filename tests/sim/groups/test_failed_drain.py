"""A live migration that fails leaves the VM where it is, and fails the drain or stop that began it."""

import pytest

from model import operations as op
from model.cluster.policy import Policy, RestartAction
from model.cluster.vocabulary import DrainStatus, MoveKind, NodeId
from model.history.facts import Fact, FactKind
from model.scenario.actions import Submit
from model.scenario.faults import BreakVm, CutLinks, DegradeLinks, Fault, KillProcess
from model.values import replace
from sim.checkers.lab import CheckedWorld
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from tests.sim.groups.operations import submit
from tests.sim.lab import boots, leader, owners, send_request, since, start_lab, wait

ONE, TWO, THREE = NodeId(1), NodeId(2), NodeId(3)
DRAIN = op.Pause("HyperV-3", drain=True)


def lab(*policies: Policy, active_mb: int = 64) -> CheckedWorld:
    """Start three nodes, with a VM for each policy on the third."""
    definition = Plan(nodes=3, vms=len(policies), profile="ws2022").definition()
    groups = tuple(
        replace(group, owner=THREE, policy=policy, vm=replace(group.vm, active_mb=active_mb))
        for group, policy in zip(definition.groups, policies, strict=True)
    )
    world = CheckedWorld(replace(definition, groups=groups), 1, append_every_us=1_000_000)
    start_lab(world)
    return world


def allow_live_migration(world: CheckedWorld, *, allowed: bool) -> None:
    for network in world.definition.settings.networks:
        assert send_request(world, op.SetNetwork(network.name, live_migration=allowed), seconds=1).ok


def move_types(world: CheckedWorld, began: int) -> list[str]:
    return [str(fact.get("type")) for fact in since(world, began, FactKind.GROUP_MOVING)]


def test_drain_fails_with_the_events_of_windows_and_the_vm_keeps_running() -> None:
    world = lab(Policy())
    allow_live_migration(world, allowed=False)
    before, began = boots(world, "D1"), world.now
    reply = send_request(world, DRAIN, seconds=30)
    assert reply.code == "drain-failed"
    assert "no network allows live migration" in reply.text
    assert (owners(world), boots(world, "D1"), move_types(world, began)) == ({"D1": THREE}, before, ["live"])
    events = [(fact.kind.event_id, fact.node) for fact in since(world, began)]
    assert [event for event in events if event[0] in (21502, 1155, 1137)] == [(21502, 3), (1155, 3), (1137, 3)]
    assert [event_id for event_id, _ in events].count(1677) == 1


def test_next_drain_tries_again() -> None:
    world = lab(Policy())
    allow_live_migration(world, allowed=False)
    assert not send_request(world, DRAIN, seconds=2).ok
    allow_live_migration(world, allowed=True)
    assert send_request(world, DRAIN, seconds=5).ok


def test_only_the_vm_that_is_set_to_quick_migration_leaves_and_fails_back() -> None:
    world = lab(Policy(), Policy(default_move_type=MoveKind.QUICK))
    allow_live_migration(world, allowed=False)
    assert send_request(world, DRAIN, seconds=30).text.startswith("D1 could not move")
    assert owners(world)["D2"] != THREE
    submit(world, op.Resume("HyperV-3", "immediate"))
    wait(world, 30)
    assert owners(world) == {"D1": THREE, "D2": THREE}


def test_forced_drain_turns_the_vm_off_and_boots_it_elsewhere() -> None:
    world = lab(Policy())
    allow_live_migration(world, allowed=False)
    before, began = boots(world, "D1"), world.now
    assert send_request(world, replace(DRAIN, force=True), seconds=10).ok
    assert move_types(world, began) == ["live", "turn_off"]
    assert owners(world)["D1"] != THREE
    assert boots(world, "D1") != before
    assert world.checker.problems() == []


@pytest.mark.parametrize("to", [None, "HyperV-2"])
def test_cancelled_migration_fails_the_drain(to: str | None) -> None:
    world = lab(Policy(), active_mb=1024)
    began = world.now
    submit(world, replace(DRAIN, to=to))
    wait(world, 1)
    assert send_request(world, DRAIN, seconds=0.1).code == "draining"
    assert send_request(world, op.CancelMove("D1"), seconds=20).ok
    assert leader(world).core.replica.database.members[THREE].drain is DrainStatus.FAILED
    assert (owners(world), move_types(world, began)) == ({"D1": THREE}, ["live"])


def test_queued_migration_gets_another_target_if_its_own_is_paused() -> None:
    world = lab(Policy(), Policy(), active_mb=512)
    submit(world, DRAIN)
    wait(world, 0.5)
    queued = max(leader(world).core.replica.database.groups.values(), key=lambda group: group.moves)
    assert send_request(world, op.Pause(f"HyperV-{queued.moving_to}"), seconds=20).ok
    assert leader(world).core.replica.database.members[THREE].drain is DrainStatus.COMPLETED
    assert queued.moving_to not in owners(world).values()


def test_stop_is_refused_and_can_be_repeated() -> None:
    world = lab(Policy())
    allow_live_migration(world, allowed=False)
    reply = send_request(world, op.Stop("HyperV-3"), node=THREE, seconds=25)
    assert (reply.code, owners(world)) == ("refused", {"D1": THREE})
    assert "no network allows live migration" in reply.text
    allow_live_migration(world, allowed=True)
    assert send_request(world, op.Stop("HyperV-3"), node=THREE, seconds=10).ok


def test_shutdown_stops_the_vm_which_then_starts_elsewhere() -> None:
    world = lab(Policy())
    allow_live_migration(world, allowed=False)
    began = world.now
    reply = send_request(world, op.Shutdown("HyperV-3"), node=THREE, seconds=70)
    assert reply.ok
    assert set(move_types(world, began)) == {"live"}
    assert [fact.reason for fact in since(world, began, FactKind.VM_STOPPED)] == ["its host is shutting down"]
    assert owners(world)["D1"] != THREE
    assert world.checker.problems() == []


def drain_status(world: CheckedWorld) -> DrainStatus:
    return leader(world).core.replica.database.members[THREE].drain


@pytest.mark.parametrize("kind", [MoveKind.LIVE, MoveKind.QUICK, MoveKind.SHUTDOWN])
def test_drain_completes_only_once_its_vm_is_online_on_the_target(kind: MoveKind) -> None:
    world = lab(Policy(default_move_type=kind))
    began = world.now
    assert send_request(world, DRAIN, seconds=30).ok
    kinds = [fact.kind for fact in since(world, began) if fact.kind in (FactKind.VM_ONLINE, FactKind.DRAIN_COMPLETED)]
    assert kinds == [FactKind.VM_ONLINE, FactKind.DRAIN_COMPLETED]


def test_drain_fails_if_the_target_loses_its_storage_while_the_vm_arrives() -> None:
    world = lab(Policy())
    faults = FaultInjector(world)
    faults.inject(DegradeLinks("HyperV-1", links=("array",), delay="35s", duration="70s"))
    reply = send_request(world, op.Pause("HyperV-3", drain=True, to="HyperV-1"), seconds=100)
    assert (reply.code, "D1 did not come online on HyperV-1" in reply.text) == ("arrival-failed", True), reply.text
    assert (drain_status(world), owners(world)) == (DrainStatus.FAILED, {"D1": TWO})
    assert send_request(world, DRAIN, seconds=5).ok


def quick_drain_with(fault: Fault, *, once_assigned: bool) -> list[Fact]:
    """Drain to HyperV-2, inject a fault, and return when the VM came online and how the drain ended."""
    world = lab(Policy(default_move_type=MoveKind.QUICK))
    assert leader(world).node != TWO
    began = world.now
    FaultInjector(world).inject(Submit(op.Pause("HyperV-3", drain=True, to="HyperV-2")))
    wait(world, 0.1)
    for _ in range(600 * once_assigned):
        if leader(world).core.replica.database.groups["D1"].owner == TWO:
            break
        wait(world, 0.1)
    FaultInjector(world).inject(fault)
    wait(world, 700)
    kinds = (FactKind.VM_ONLINE, FactKind.DRAIN_COMPLETED, FactKind.DRAIN_FAILED)
    return [fact for fact in since(world, began) if fact.kind in kinds]


def test_drain_waits_for_a_vm_that_was_diverted_from_a_dead_target() -> None:
    online, end = quick_drain_with(KillProcess("HyperV-2"), once_assigned=False)
    assert (online.kind, online.node, end.kind) == (FactKind.VM_ONLINE, ONE, FactKind.DRAIN_COMPLETED)


@pytest.mark.parametrize(
    ("fault", "once_assigned"), [(KillProcess("HyperV-2"), True), (CutLinks("HyperV-2", links=("peers",)), False)]
)
def test_drain_fails_if_the_target_dies_or_never_learns_of_the_vm(fault: Fault, once_assigned: bool) -> None:
    facts = quick_drain_with(fault, once_assigned=once_assigned)
    [end] = [fact for fact in facts if fact.kind is not FactKind.VM_ONLINE]
    assert (end.kind, "D1 did not come online on HyperV-2" in end.reason) == (FactKind.DRAIN_FAILED, True)


@pytest.mark.parametrize("priority", ["medium", "no-auto-start"])
@pytest.mark.parametrize("kind", [MoveKind.LIVE, MoveKind.QUICK])
def test_drain_fails_if_its_host_dies_before_the_vm_has_left(kind: MoveKind, priority: str) -> None:
    world = lab(Policy(default_move_type=kind), active_mb=512)
    assert send_request(world, op.SetGroup("D1", {"priority": priority}), seconds=1).ok
    assert drain_end_after(world, KillProcess("HyperV-3")).kind is FactKind.DRAIN_FAILED


@pytest.mark.parametrize("action", [RestartAction.DONT_RESTART, RestartAction.RESTART_NOTIFY])
def test_drain_fails_if_the_vm_crashes_during_its_migration(action: RestartAction) -> None:
    world = lab(Policy(restart_action=action), active_mb=512)
    end = drain_end_after(world, BreakVm("D1", "crash"))
    assert (end.kind, end.reason.startswith("D1 went down")) == (FactKind.DRAIN_FAILED, True), end.reason
    assert send_request(world, DRAIN, seconds=30).ok


def drain_end_after(world: CheckedWorld, fault: Fault) -> Fact:
    """Begin a drain, inject a fault at once, and return the fact with which the drain ends."""
    began = world.now
    FaultInjector(world).inject(Submit(DRAIN))
    wait(world, 0.1)
    FaultInjector(world).inject(fault)
    wait(world, 400)
    [end] = [fact for fact in since(world, began) if fact.kind in (FactKind.DRAIN_COMPLETED, FactKind.DRAIN_FAILED)]
    return end
