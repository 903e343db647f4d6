"""At ResiliencyLevel 1, the cluster waits only for a host that is still alive."""

import pytest

from model.history.facts import FactKind
from model.links.table import LinkKind
from model.scenario.faults import CutLinks
from sim.checkers.lab import CheckedWorld
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from sim.world.machine import Machine
from tests.sim.lab import leader, running, since, wait


def lab_and_busy_follower(nodes: int) -> tuple[CheckedWorld, Machine]:
    world = running(Plan(nodes=nodes, vms=nodes, profile="ws2016", properties=(("resiliency_level", 1),)))
    followers = [machine for machine in world.machines.values() if machine is not leader(world)]
    return world, next(machine for machine in followers if machine.core.groups.runs)


@pytest.mark.parametrize("nodes", [3, 10])
@pytest.mark.parametrize("leads", [False, True])
def test_dead_host_is_not_isolated(nodes: int, leads: bool) -> None:
    world, follower = lab_and_busy_follower(nodes)
    (leader(world) if leads else follower).kill()
    wait(world, 30)
    assert since(world, 0, FactKind.NODE_DOWN)
    assert not since(world, 0, FactKind.NODE_ISOLATED)


@pytest.mark.parametrize("nodes", [3, 10])
def test_host_that_only_the_leader_misses_is_isolated(nodes: int) -> None:
    world, follower = lab_and_busy_follower(nodes)
    FaultInjector(world).inject(CutLinks.of(leader(world).name, LinkKind.ROUTE, follower.name))
    wait(world, 30)
    assert since(world, 0, FactKind.NODE_ISOLATED)
