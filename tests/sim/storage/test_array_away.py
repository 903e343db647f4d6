"""The loss of the whole array, and of one LUN on an array that works: what counts as a failure, and what status says.

The story of three outages is `examples/scenarios/array-killed-three-times.toml`.
"""

from __future__ import annotations

from model.cluster.vocabulary import GroupState
from model.history.facts import FactKind
from model.scenario.faults import Fault, FaultKind
from node.core.interface.view import ProblemView
from node.core.status import view_of
from sim.checkers.lab import Lab
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from tests.sim.lab import hide, leader, owners, running, since, wait


def problem(world: Lab, name: str) -> ProblemView | None:
    """What the leader says is wrong with a group now."""
    machine = leader(world)
    return next(group.problem for group in view_of(machine.core, machine.clock()).groups if group.name == name)


def test_while_the_array_is_away_its_vms_wait_for_it_and_say_so() -> None:
    """`hvc status` says what is wrong, and that a VM is tried again as soon as that changes; later it says nothing."""
    world = running(Plan(nodes=3, vms=3), 1, 2, 3)
    injector, began = FaultInjector(world), world.now
    injector.inject(Fault(FaultKind.SAN_KILL))
    wait(world, 90)
    assert problem(world, "D1") == ProblemView("no possible owner can reach the array", 0)
    injector.inject(Fault(FaultKind.SAN_START))
    wait(world, 20)
    assert owners(world) == {"D1": 1, "D2": 2, "D3": 3}
    assert problem(world, "D1") is None
    assert since(world, began, FactKind.GROUP_FAILED) == []
    groups = leader(world).core.replica.database.groups.values()
    assert {(group.restarts, group.failovers) for group in groups} == {(0, 0)}


def test_the_array_returns_under_another_leader() -> None:
    """The leader dies while the array is away: for the next one the failures do not count either."""
    world = running(Plan(nodes=5, vms=5), 1, 2, 3, 4, 5)
    injector = FaultInjector(world)
    injector.inject(Fault(FaultKind.SAN_KILL))
    wait(world, 90)
    first = leader(world).node
    injector.inject(Fault(FaultKind.KILL, f"HyperV-{first}"))
    wait(world, 60)
    injector.inject(Fault(FaultKind.SAN_START))
    wait(world, 30)
    assert leader(world).node != first
    assert {name: owner for name, owner in owners(world).items() if name != f"D{first}"} == {
        f"D{node}": node for node in range(1, 6) if node != first
    }
    groups = leader(world).core.replica.database.groups.values()
    assert sum(group.restarts + group.failovers for group in groups) == 0


def test_a_disk_that_fails_on_a_well_array_counts_and_says_when_it_is_tried_again() -> None:
    """A LUN that is masked from every node fails one VM alone: a restart, failovers, and then an hour's wait."""
    hour = (("retry_period_on_failure_ms", 3_600_000),)
    world = running(Plan(nodes=3, vms=3, properties=hour), 1, 2, 3)
    hide(world, 2, 1, 2, 3)
    wait(world, 120)
    group = leader(world).core.replica.database.groups["D1"]
    assert group.state is GroupState.FAILED
    found = problem(world, "D1")
    assert found is not None
    assert "failed over 2 times" in found.reason
    assert 3400 < (found.retry_us or 0) / 1_000_000 < 3600
