"""Host shutdown: what happens to the host's VMs, and that the shutdown always completes."""

import pytest

from model import operations as op
from model.cluster.properties import defaults
from model.cluster.vocabulary import NodeId
from model.history.facts import FactKind
from model.links.table import LinkKind
from model.values import replace
from node.core.interface import events as ev
from node.core.interface.requests import Request
from node.core.parts import Parts
from sim.checkers.lab import CheckedWorld
from sim.faults.labs import Plan
from tests.sim.groups.operations import TICKET
from tests.sim.lab import boots, leader, owners, since, start_lab, wait
from tests.sim.regressions import fails_with

ONE, TWO, THREE = NodeId(1), NodeId(2), NodeId(3)


def lab(nodes: int = 3, *, drain: bool = True, possible: tuple[NodeId, ...] = ()) -> CheckedWorld:
    """Start a healthy lab with one VM on node 1."""
    definition = Plan(nodes=nodes, vms=1).definition()
    groups = tuple(replace(group, owner=ONE, possible=possible) for group in definition.groups)
    properties = replace(definition.properties, drain_on_shutdown=drain)
    world = CheckedWorld(replace(definition, groups=groups, properties=properties), 1, append_every_us=50_000)
    start_lab(world)
    return world


def shut_down(world: CheckedWorld, node: NodeId) -> None:
    world.machines[node].deliver(ev.Requested(TICKET, Request(op.Shutdown(str(node)))))


def move_types(world: CheckedWorld, began: int) -> list[str]:
    return [str(fact.get("type")) for fact in since(world, began) if fact.kind is FactKind.GROUP_MOVING]


@pytest.mark.conforms("drain-on-shutdown")
@pytest.mark.parametrize(("profile", "move_type"), [("ws2012", "quick"), ("ws2012r2", "live")])
def test_shutdown_drains_host_by_live_migration_since_2012_r2(profile: str, move_type: str) -> None:
    """DrainOnShutdown is 1 since 2012 R2. Earlier versions save, move and restore the VMs."""
    world = lab(drain=defaults(profile).drain_on_shutdown)
    before, began = boots(world, "D1"), world.now
    shut_down(world, ONE)
    wait(world, 60)
    assert world.machines[ONE].exited
    assert owners(world)["D1"] in (TWO, THREE)
    assert move_types(world, began) == [move_type]
    assert boots(world, "D1") == before
    world.machines[ONE].start()
    wait(world, 60)
    assert world.checker.problems() == []


def test_last_host_saves_its_vm_on_shutdown_and_restores_it() -> None:
    """Unlike stopping the cluster service (status 5925), a host shutdown is never refused."""
    world = lab(1)
    before = boots(world, "D1")
    shut_down(world, ONE)
    wait(world, 30)
    assert world.machines[ONE].exited
    world.machines[ONE].start()
    wait(world, 180)
    assert owners(world) == {"D1": ONE}
    assert boots(world, "D1") == before


def test_shutdown_saves_vm_without_other_possible_owner() -> None:
    """An incomplete drain does not block the shutdown."""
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


def test_shutdown_does_not_save_vm_that_may_have_been_handed_over() -> None:
    """Once the target has the paused VM's memory, the source must not write to the VM's disk."""
    definition = Plan(nodes=2, vms=1, witness=False).definition()
    properties = replace(definition.properties, dynamic_quorum=False, dynamic_witness=False)
    groups = tuple(replace(group, owner=ONE) for group in definition.groups)
    world = CheckedWorld(replace(definition, groups=groups, properties=properties), 1, append_every_us=50_000)
    start_lab(world)
    leader(world).deliver(ev.Requested(TICKET, Request(op.Move("D1", "HyperV-2"))))
    source, began = world.machines[ONE], world.now
    while "D1" not in source.core.migrations.moves or not source.core.migrations.moves["D1"].handed():
        world.run_for(100)
        assert world.now < began + 10_000_000
    shut_down(world, ONE)  # with static votes the other node would lose quorum, so this only stops the VMs
    wait(world, 0.001)
    assert [fact.get("cause") for fact in since(world, began) if fact.kind is FactKind.VM_STOPPED] == ["terminated"]
    world.machines[ONE].start()
    wait(world, 120)
    assert list(owners(world)) == ["D1"]
    assert world.checker.problems() == []


def test_host_without_quorum_still_shuts_down() -> None:
    """Its VMs get their OfflineAction within ShutdownTimeoutInMinutes, and its process exits."""
    world = lab()
    for bus in world.network.buses:
        world.link_table.cut(ONE, LinkKind.BUS, [bus])
    world.link_table.cut(ONE, LinkKind.PEERS, (TWO, THREE))
    wait(world, 2)
    shut_down(world, ONE)
    wait(world, 120)
    assert world.machines[ONE].exited
    assert owners(world)["D1"] in (TWO, THREE)
    world.link_table.heal()
    world.machines[ONE].start()
    wait(world, 60)
    assert world.checker.problems() == []


def test_voters_that_all_shut_down_elect_a_leader() -> None:
    """If each deferred to the other, they would lose quorum despite having a majority."""
    world = lab()
    leader(world).kill()
    wait(world, 1)
    began, left = world.now, [machine for machine in world.machines.values() if machine.alive]
    for machine in left:
        shut_down(world, machine.node)
    wait(world, 120)
    assert since(world, began, FactKind.LEADER_ELECTED)
    assert not since(world, began, FactKind.QUORUM_LOST)
    assert all(machine.exited for machine in left)


@fails_with(Parts, "may_campaign", "self.leaving.successors()", "(self.leaving.host or self.leaving.successors())")
def test_voters_that_all_shut_down_still_campaign() -> None:
    """Each deferred to the other, and both lost quorum."""
    test_voters_that_all_shut_down_elect_a_leader()
