"""A Cluster Shared Volume as a cluster resource: pauses, the restart policy, and the operator's requests."""

import pytest

from model import operations as op
from model.cluster.vocabulary import US_PER_S, NodeId, ResourceState, VolumeState
from model.history.facts import FactKind
from model.links.table import LinkKind
from model.scenario.actions import Submit
from model.scenario.faults import CutLinks, HealLinks
from model.status import health
from node.core.database.database import Volume
from node.core.interface.effects import Reply
from sim.checkers.lab import CheckedWorld
from sim.checkers.lab_state import lab_state
from sim.checkers.volume_access import VolumeAccessChecker
from sim.faults.labs import Plan
from sim.faults.run_seed import run_history
from sim.faults.schedule import ScheduledAction
from sim.world.vm import SimulatedVm
from tests.sim.lab import leader, owners, requested, send_request, wait
from tests.sim.storage.volumes import ALL_DIRECT, ONE, THREE, TWO, cut, reconnect, relay_of, since, states

ALL_VMS = {"D1", "D2", "D3"}
NAME = "Volume1"


def lab(profile: str = "ws2022", **properties: int) -> CheckedWorld:
    """Start three nodes, each with one VM on the volume."""
    plan = Plan(nodes=3, vms=3, volumes=1, on_volumes=3, profile=profile, properties=tuple(properties.items()))
    world = CheckedWorld(plan.definition(), 1, append_every_us=500_000)
    world.start()
    VolumeAccessChecker(world)
    wait(world, 40)
    return world


def request(world: CheckedWorld, operation: op.Operation) -> Reply:
    return send_request(world, operation, seconds=1)


def record(world: CheckedWorld) -> Volume:
    return leader(world).core.replica.database.volumes[NAME]


def writers(world: CheckedWorld) -> set[str]:
    """Return the VMs whose journals grow in the next five seconds."""
    before: dict[SimulatedVm, int] = {}
    for machine in world.machines.values():
        before |= {vm: vm.core.sequence for vm in machine.vms.values()}
    wait(world, 5)
    return {vm.group for vm, sequence in before.items() if vm.core.sequence > sequence}


def nodes_with(world: CheckedWorld, kind: FactKind) -> set[NodeId]:
    return {fact.node for fact in since(world, 0, kind)}


def volume_problems(world: CheckedWorld) -> list[health.HealthProblem]:
    return [problem for problem in health.problems(lab_state(world, {})) if problem.subject == NAME]


def fail(world: CheckedWorld) -> None:
    assert request(world, op.FailVolume(NAME)).ok
    wait(world, 3)


@pytest.mark.parametrize("coordinator", ["HyperV-1", "HyperV-3"])
def test_vm_on_isolated_host_is_paused_critical_and_resumes(coordinator: str) -> None:
    schedule = [
        ScheduledAction(30 * US_PER_S, Submit(op.MoveCsv(NAME, coordinator))),
        ScheduledAction(40 * US_PER_S, CutLinks("HyperV-3", ("bus",))),
        ScheduledAction(40 * US_PER_S, CutLinks("HyperV-3", ("peers",))),
        ScheduledAction(190 * US_PER_S, HealLinks()),
    ]
    plan = Plan(nodes=3, vms=3, volumes=1, on_volumes=3, profile="ws2022", minutes=3.5)
    verdict = run_history(plan, 1, schedule, keep_facts=True)
    assert verdict.ok, verdict.broken
    kinds = (FactKind.VOLUME_LOST, FactKind.VM_PAUSED_CRITICAL, FactKind.VM_RESUMED, FactKind.VM_STOPPED)
    seen = [(fact.node, fact.kind) for fact in verdict.facts if fact.kind in kinds]
    assert seen == [(THREE, kind) for kind in kinds[:3]]


@pytest.mark.parametrize("others_paused", [False, True])
def test_volume_pauses_until_lost_coordinator_is_replaced(others_paused: bool) -> None:
    world = lab()
    lost = leader(world)
    assert request(world, op.MoveCsv(NAME, lost.name)).ok
    survivors = {ONE, TWO, THREE} - {lost.node}
    for node in sorted(survivors) if others_paused else ():
        assert request(world, op.Pause(f"HyperV-{node}")).ok
    assert not nodes_with(world, FactKind.VOLUME_PAUSED)
    lost.kill()
    wait(world, 14)
    assert nodes_with(world, FactKind.VOLUME_PAUSED) == nodes_with(world, FactKind.VOLUME_DIRECT) == survivors
    assert not nodes_with(world, FactKind.VM_PAUSED_CRITICAL)
    assert writers(world) == {f"D{node}" for node in survivors}


@pytest.mark.parametrize("profile", ["ws2012r2", "ws2022"])
def test_pause_times_out_and_volume_restarts_when_array_returns(profile: str) -> None:
    world = lab(profile)
    cut(world, ONE, TWO, THREE)
    wait(world, 170)
    assert set(states(world).values()) == {VolumeState.PAUSED}
    assert [problem.needs_operator for problem in volume_problems(world)] == [False]
    wait(world, 90)
    assert nodes_with(world, FactKind.VOLUME_LOST) == {ONE, TWO, THREE}
    assert len(since(world, 0, FactKind.VOLUME_FAILED)) == 1
    assert request(world, op.OnlineVolume(NAME)).code == "no-candidate"
    reconnect(world)
    wait(world, 40)
    assert writers(world) == ALL_VMS
    assert record(world).restarts == 1
    assert bool(nodes_with(world, FactKind.VM_STOPPED)) == (profile == "ws2012r2")


@pytest.mark.parametrize("by_operator", [True, False])
def test_volume_restarts_then_fails_over_then_stays_failed(by_operator: bool) -> None:
    world = lab(failover_threshold=1, retry_period_on_failure_ms=60_000)
    first = record(world).coordinator
    fail(world)
    assert record(world).coordinator == first
    fail(world)
    assert record(world).coordinator != first
    assert writers(world) == ALL_VMS
    fail(world)
    wait(world, 30)
    assert record(world).state is ResourceState.FAILED
    assert not writers(world)
    (problem,) = volume_problems(world)
    assert problem.needs_operator
    assert "hvc volume online Volume1" in problem.text
    if by_operator:
        assert request(world, op.OnlineVolume(NAME)).ok
        fail(world)  # the earlier failures are forgotten
    else:
        wait(world, 30)
    assert writers(world) == ALL_VMS


@pytest.mark.parametrize("profile", ["ws2012r2", "ws2022"])
def test_vms_that_lost_their_volume_wait_for_it_without_a_counted_failure(profile: str) -> None:
    world = lab(profile, **({"storage_resiliency_period_ms": 20_000} if profile == "ws2022" else {}))
    before = owners(world)
    assert request(world, op.OfflineVolume(NAME)).code == "in-use"
    assert request(world, op.OfflineVolume(NAME, force=True)).ok
    wait(world, 10)
    assert bool(nodes_with(world, FactKind.VM_STOPPED)) == (profile == "ws2012r2")
    wait(world, 20)
    assert nodes_with(world, FactKind.VM_STOPPED) == {ONE, TWO, THREE}
    for operation in (op.Online("D1"), op.AddVm("New", NAME)):
        reply = request(world, operation)
        assert not reply.ok
        assert "hvc volume online Volume1" in reply.text
    assert request(world, op.OnlineVolume(NAME)).ok
    wait(world, 30)
    assert writers(world) == ALL_VMS
    assert owners(world) == before
    assert not any(group.restarts for group in leader(world).core.replica.database.groups.values())


def test_offline_volume_is_no_problem_while_no_vm_needs_it() -> None:
    world = lab()
    for vm in sorted(ALL_VMS):
        assert send_request(world, op.Offline(vm)).ok
    assert request(world, op.OfflineVolume(NAME)).ok
    wait(world, 2)
    assert not volume_problems(world)
    assert not nodes_with(world, FactKind.VOLUME_LOST)
    assert not request(world, op.Online("D1")).ok
    assert volume_problems(world)


def test_redirected_access_sends_io_through_the_coordinator() -> None:
    world = lab()
    assert request(world, op.MoveCsv(NAME, "HyperV-3")).ok
    assert request(world, op.RedirectVolume(NAME)).ok
    wait(world, 5)
    assert set(states(world).values()) == {VolumeState.FILE_SYSTEM_REDIRECTED}
    assert relay_of(world, ONE) == relay_of(world, TWO) == THREE
    assert writers(world) == ALL_VMS
    world.machines[THREE].freeze()
    wait(world, 1)
    assert not writers(world)
    world.machines[THREE].thaw()
    assert request(world, op.RedirectVolume(NAME, redirected=False)).ok
    wait(world, 20)
    assert states(world) == ALL_DIRECT
    world.machines[THREE].freeze()
    assert writers(world) == {"D1", "D2"}


def test_pause_ends_if_the_leader_keeps_a_coordinator_that_one_node_cannot_hear() -> None:
    world = lab()
    coordinator, other = sorted({ONE, TWO, THREE} - {leader(world).node})
    assert request(world, op.MoveCsv(NAME, f"HyperV-{coordinator}")).ok
    world.link_table.cut(coordinator, LinkKind.BUS, ["A"])
    world.link_table.cut(other, LinkKind.BUS, ["B"])
    world.link_table.cut(coordinator, LinkKind.PEERS, (other,))
    wait(world, 16)
    assert nodes_with(world, FactKind.VOLUME_PAUSED) == {other}
    assert record(world).coordinator == coordinator
    assert writers(world) == ALL_VMS


@pytest.mark.parametrize(
    "operation",
    [
        op.Move("D1"),
        op.Move("D1", type="quick"),
        op.Pause("HyperV-1", drain=True),
        op.Pause("HyperV-1", drain=True, to="HyperV-2"),
    ],
)
def test_move_or_drain_fails_without_harm_while_the_volume_is_offline(operation: op.Operation) -> None:
    world = lab()
    assert request(world, op.OfflineVolume(NAME, force=True)).ok
    reply = send_request(world, operation, seconds=20)
    assert not reply.ok
    drain_reasons = [fact.reason for fact in since(world, 0, FactKind.DRAIN_FAILED)]
    assert "hvc volume online Volume1" in (drain_reasons[0] if isinstance(operation, op.Pause) else reply.text)
    assert request(world, op.OnlineVolume(NAME)).ok
    assert writers(world) == ALL_VMS
    assert not nodes_with(world, FactKind.VM_STOPPED)


def test_live_migration_leaves_the_vm_on_its_source_if_the_volume_goes_offline() -> None:
    world = lab()
    leader(world).deliver(requested(op.Move("D1"), ticket=8))
    assert request(world, op.OfflineVolume(NAME, force=True)).ok
    wait(world, 20)
    assert leader(world).replies[8].code == "stayed"
    assert "Volume1 is offline" in leader(world).replies[8].text
    assert not nodes_with(world, FactKind.VM_STOPPED)
