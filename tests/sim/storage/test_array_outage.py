"""Loss of the whole array or of one LUN: which counts as a group failure, and what the status shows.

See also `tests/scenarios/storage/array-killed-three-times.toml`.
"""

from model.cluster.vocabulary import GroupState
from model.history.facts import FactKind
from model.scenario.faults import KillProcess, StartProcess
from model.status.view import ProblemView
from node.core.status import view_of
from sim.checkers.lab import CheckedWorld
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from tests.sim.lab import leader, mask_lun, owners, running, since, wait


def problem(world: CheckedWorld, name: str) -> ProblemView | None:
    """Return the problem that the leader currently reports for a group."""
    machine = leader(world)
    return next(group.problem for group in view_of(machine.core, machine.clock()).groups if group.name == name)


def test_vms_wait_for_array_and_status_shows_why() -> None:
    """The outage uses up no restarts or failovers, and the problem clears when the array returns."""
    world = running(Plan(nodes=3, vms=3), 1, 2, 3)
    injector, began = FaultInjector(world), world.now
    injector.inject(KillProcess("san"))
    wait(world, 90)
    assert problem(world, "D1") == ProblemView("no possible owner can reach the array", 0)
    injector.inject(StartProcess("san"))
    wait(world, 20)
    assert owners(world) == {"D1": 1, "D2": 2, "D3": 3}
    assert problem(world, "D1") is None
    assert since(world, began, FactKind.GROUP_FAILED) == []
    groups = leader(world).core.replica.database.groups.values()
    assert {(group.restarts, group.failovers) for group in groups} == {(0, 0)}


def test_array_outage_counts_no_failures_across_leader_change() -> None:
    world = running(Plan(nodes=5, vms=5), 1, 2, 3, 4, 5)
    injector = FaultInjector(world)
    injector.inject(KillProcess("san"))
    wait(world, 90)
    first = leader(world).node
    injector.inject(KillProcess(f"HyperV-{first}"))
    wait(world, 60)
    injector.inject(StartProcess("san"))
    wait(world, 30)
    assert leader(world).node != first
    assert {name: owner for name, owner in owners(world).items() if name != f"D{first}"} == {
        f"D{node}": node for node in range(1, 6) if node != first
    }
    groups = leader(world).core.replica.database.groups.values()
    assert sum(group.restarts + group.failovers for group in groups) == 0


def test_single_lun_failure_counts_and_status_shows_retry_time() -> None:
    """The LUN is masked from every node, so its VM restarts, fails over, and then waits for an hour."""
    hour = (("retry_period_on_failure_ms", 3_600_000),)
    world = running(Plan(nodes=3, vms=3, properties=hour), 1, 2, 3)
    mask_lun(world, 2, 1, 2, 3)
    wait(world, 120)
    group = leader(world).core.replica.database.groups["D1"]
    assert group.state is GroupState.FAILED
    found = problem(world, "D1")
    assert found is not None
    assert "failed over 2 times" in found.reason
    assert 3400 < (found.retry_us or 0) / 1_000_000 < 3600
