"""A host whose operating system shuts down: what becomes of its VMs, and that the host ends in any case."""

from __future__ import annotations

from dataclasses import replace

import pytest

from model.cluster.properties import defaults
from model.cluster.vocabulary import NodeId
from model.history.facts import FactKind
from node.core.interface import events as ev
from sim.checkers.lab import Lab
from sim.faults.labs import Plan
from tests.sim.groups.test_live_migration import TICKET
from tests.sim.lab import boots, leader, owners, since, wait

ONE, TWO, THREE = NodeId(1), NodeId(2), NodeId(3)


def lab(nodes: int = 3, *, drain: bool = True, possible: tuple[NodeId, ...] = ()) -> Lab:
    """A healthy lab whose one VM is on the first node."""
    definition = Plan(nodes=nodes, vms=1).definition()
    groups = tuple(replace(group, owner=ONE, possible=possible) for group in definition.groups)
    properties = replace(definition.properties, drain_on_shutdown=drain)
    world = Lab(replace(definition, groups=groups, properties=properties), 1, append_every_us=50_000)
    world.start()
    wait(world, 60)
    return world


def shut_down(world: Lab, node: NodeId) -> None:
    world.machines[node].deliver(ev.Requested(TICKET, ev.StopNode(node, shutdown=True)))


def ways(world: Lab, begun: int) -> list[str]:
    return [str(fact.get("type")) for fact in since(world, begun) if fact.kind is FactKind.GROUP_MOVING]


@pytest.mark.conforms("drain-on-shutdown")
@pytest.mark.parametrize(("profile", "way"), [("ws2012", "quick"), ("ws2012r2", "live")])
def test_a_host_that_shuts_down_is_drained_from_2012_r2_on(profile: str, way: str) -> None:
    """7.1 DrainOnShutdown = 1 from 2012 R2 on: live migration; before, VMs were saved, moved and restored."""
    world = lab(drain=defaults(profile).drain_on_shutdown)
    before, begun = boots(world, "D1"), world.now
    shut_down(world, ONE)
    wait(world, 60)
    assert world.machines[ONE].exited
    assert owners(world)["D1"] in (TWO, THREE)
    assert ways(world, begun) == [way]
    assert boots(world, "D1") == before
    world.machines[ONE].start()
    wait(world, 60)
    assert world.checker.problems() == []


def test_the_last_host_shuts_down_and_its_vm_goes_on_when_it_is_back() -> None:
    """A shutdown is not refused (5925 is for the cluster service): what nobody takes over is saved where it is."""
    world = lab(1)
    before = boots(world, "D1")
    shut_down(world, ONE)
    wait(world, 30)
    assert world.machines[ONE].exited
    world.machines[ONE].start()
    wait(world, 180)
    assert owners(world) == {"D1": ONE}
    assert boots(world, "D1") == before


def test_a_vm_that_nobody_else_may_run_is_saved() -> None:
    """A drain that cannot empty the host does not keep it from its shutdown."""
    world = lab(possible=(ONE,))
    before = boots(world, "D1")
    shut_down(world, ONE)
    wait(world, 120)
    assert world.machines[ONE].exited
    world.machines[ONE].start()
    wait(world, 120)
    assert owners(world) == {"D1": ONE}
    assert boots(world, "D1") == before
    assert world.checker.problems() == []


def test_a_host_that_shuts_down_saves_no_vm_that_it_may_have_handed_over() -> None:
    """Once the target holds the memory of a paused VM, the source must not write to its disk, whoever gets the VM."""
    definition = Plan(nodes=2, vms=1, witness=False).definition()
    properties = replace(definition.properties, dynamic_quorum=False, dynamic_witness=False)
    groups = tuple(replace(group, owner=ONE) for group in definition.groups)
    world = Lab(replace(definition, groups=groups, properties=properties), 1, append_every_us=50_000)
    world.start()
    wait(world, 60)
    leader(world).deliver(ev.Requested(TICKET, ev.MoveGroup("D1", TWO)))
    source, begun = world.machines[ONE], world.now
    while "D1" not in source.core.migrations.moves or not source.core.migrations.moves["D1"].handed():
        world.run_for(100)
        assert world.now < begun + 10_000_000
    shut_down(world, ONE)  # static votes: the others could not go on, so it only takes its VMs offline
    wait(world, 0.001)
    assert [fact.get("cause") for fact in since(world, begun) if fact.kind is FactKind.VM_STOPPED] == ["terminated"]
    world.machines[ONE].start()
    wait(world, 120)
    assert list(owners(world)) == ["D1"]
    assert world.checker.problems() == []


def test_a_host_without_quorum_shuts_down_all_the_same() -> None:
    """It has nobody to ask: its VMs get their OfflineAction within ShutdownTimeoutInMinutes, and its process ends."""
    world = lab()
    for bus in world.network.buses:
        world.network.cut_bus(ONE, bus, "both")
    world.network.cut_peers(ONE, (TWO, THREE), "both")
    wait(world, 2)
    shut_down(world, ONE)
    wait(world, 120)
    assert world.machines[ONE].exited
    assert owners(world)["D1"] in (TWO, THREE)
    world.network.heal()
    world.machines[ONE].start()
    wait(world, 60)
    assert world.checker.problems() == []


def test_hosts_that_shut_down_elect_a_leader_where_no_other_voter_stays() -> None:
    """Neither leaves it to the other: without a leader they would lose quorum, though they have a majority."""
    world = lab()
    leader(world).kill()
    wait(world, 1)
    begun, left = world.now, [machine for machine in world.machines.values() if machine.alive]
    for machine in left:
        shut_down(world, machine.node)
    wait(world, 120)
    assert since(world, begun, FactKind.LEADER_ELECTED)
    assert not since(world, begun, FactKind.QUORUM_LOST)
    assert all(machine.exited for machine in left)
