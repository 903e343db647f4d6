"""Block redirected I/O: a node without a path to a shared volume writes through a node that has one.

A redirected node is fenced like any other.
"""

from __future__ import annotations

import pytest

from model.cluster.vocabulary import NodeId, VolumeState
from model.history.facts import FactKind
from node.core.interface import events as ev
from sim.checkers.lab import Lab
from tests.sim.lab import asked, leader, owners, wait
from tests.sim.storage.test_volumes import lab, nodes_registered, since, states, volume

ONE, TWO, THREE = NodeId(1), NodeId(2), NodeId(3)
ALL_DIRECT = {1: VolumeState.DIRECT, 2: VolumeState.DIRECT, 3: VolumeState.DIRECT}


def cut(world: Lab, *nodes: NodeId) -> None:
    """Pull every cable of these nodes to the array."""
    for node in nodes:
        for path in world.definition.paths:
            link = world.machines[node].links[path]
            link.cut_out = link.cut_in = True


def mend(world: Lab) -> None:
    """Plug all cables to the array in again."""
    for machine in world.machines.values():
        for link in machine.links.values():
            link.cut_out = link.cut_in = False


def carrier_of(world: Lab, node: NodeId) -> NodeId:
    """Who carries what a node sends."""
    (path,) = [path for path, link in world.machines[node].links.items() if link.redirected]
    return NodeId(int(path.removeprefix("via-")))


@pytest.mark.conforms("csv-redirection", "csv-state")
@pytest.mark.parametrize("paths", [1, 2])
def test_a_node_without_a_path_writes_through_another_one(paths: int) -> None:
    """5.4: block redirected I/O (event 5121), and direct again when the cable is back; no VM moves, none stops."""
    world = lab(1, 1, 2, paths=paths)
    begun = world.now
    cut(world, ONE)
    wait(world, 30)
    assert states(world) == {**ALL_DIRECT, 1: VolumeState.BLOCK_REDIRECTED}
    assert [fact.node for fact in since(world, begun, FactKind.VOLUME_PAUSED)] == [ONE]
    assert [fact.node for fact in since(world, begun, FactKind.VOLUME_REDIRECTED)] == [ONE]
    before = world.clients.acknowledged_count
    wait(world, 10)
    assert world.clients.acknowledged_count > before + 3 * 100
    mend(world)
    wait(world, 20)
    assert states(world) == ALL_DIRECT
    assert [fact.node for fact in since(world, begun, FactKind.VOLUME_DIRECT)] == [ONE]
    assert owners(world) == {"D1": ONE, "D2": ONE, "D3": TWO}
    assert not since(world, begun, FactKind.GROUP_ASSIGNED)
    assert not any(link.redirected for link in world.machines[ONE].links.values())


@pytest.mark.conforms("csv-redirection")
@pytest.mark.parametrize("how", ["killed", "frozen", "cut off from the array", "cut off from the node"])
def test_another_node_carries_on_when_the_carrier_cannot(how: str) -> None:
    """The VM waits until the next one carries; nothing that was acknowledged is lost."""
    world = lab(1, every_us=200_000)
    begun = world.now
    cut(world, ONE)
    wait(world, 30)
    first = carrier_of(world, ONE)
    match how:
        case "killed":
            world.machines[first].kill()
        case "frozen":
            world.machines[first].freeze()
        case "cut off from the array":
            cut(world, first)
        case _:
            world.network.cut_peers(ONE, (first,), "both")
    wait(world, 40)
    assert carrier_of(world, ONE) not in (ONE, first)
    assert states(world)[1] is VolumeState.BLOCK_REDIRECTED
    assert owners(world) == {"D1": ONE}
    assert not since(world, begun, FactKind.GROUP_ASSIGNED)
    if how == "frozen":
        world.machines[first].thaw()
    wait(world, 20)
    before = world.clients.acknowledged_count
    wait(world, 10)
    assert world.clients.acknowledged_count > before + 30
    assert world.checker.problems() == []


@pytest.mark.conforms("csv-redirection")
def test_a_redirected_node_is_fenced_like_any_other() -> None:
    """It stalls and is taken for dead: its key, registered through another node, is removed, and late writes fail."""
    world = lab(1, 2)
    cut(world, ONE)
    wait(world, 30)
    assert carrier_of(world, ONE) == TWO
    world.machines[ONE].freeze()
    wait(world, 30)
    assert owners(world)["D1"] != ONE
    assert nodes_registered(world) == {"2", "3"}
    world.machines[ONE].thaw()
    wait(world, 60)
    assert owners(world)["D1"] != ONE
    assert states(world)[1] is VolumeState.BLOCK_REDIRECTED
    assert world.checker.problems() == []


@pytest.mark.conforms("csv-redirection")
def test_vms_leave_a_redirected_node_and_stay_away() -> None:
    """VMs can be moved off the node, and it is given none while others have a path of their own."""
    world = lab(1, 1)
    cut(world, ONE)
    wait(world, 30)
    assert asked(world, ev.MoveGroup("D1", THREE)).ok
    assert owners(world) == {"D1": THREE, "D2": ONE}
    reply = asked(world, ev.MoveGroup("D1", ONE))
    assert not reply.ok
    world.machines[THREE].kill()
    wait(world, 40)
    assert owners(world) == {"D1": TWO, "D2": ONE}
    assert world.checker.problems() == []


@pytest.mark.conforms("csv-redirection")
def test_ways_that_are_not_used_any_more_are_unregistered() -> None:
    """The next change of the node's key removes what is left on the redirected path; nobody has to wait for it."""
    world = lab(1, 1)
    cut(world, ONE)
    wait(world, 30)
    mend(world)
    wait(world, 20)
    begun = world.now
    assert asked(world, ev.MoveGroup("D1", THREE)).ok
    ports = {nexus.port for nexus, _ in world.array.images[volume(world)].registrations}
    assert ports == set(world.definition.paths)
    assert not since(world, begun, FactKind.DISK_PREEMPTED)


@pytest.mark.conforms("csv-redirection", "csv-state")
def test_without_anybody_who_could_carry_the_volume_is_paused() -> None:
    """The array is cut from all: VMs wait, event 5120; when it comes back nothing is lost."""
    world = lab(1, 2, 3)
    begun = world.now
    cut(world, ONE, TWO, THREE)
    wait(world, 12)
    assert set(states(world).values()) == {VolumeState.PAUSED}
    assert {fact.node for fact in since(world, begun, FactKind.VOLUME_PAUSED)} == {ONE, TWO, THREE}
    mend(world)
    wait(world, 60)
    assert states(world) == ALL_DIRECT
    assert set(owners(world)) == {"D1", "D2", "D3"}
    assert world.checker.problems() == []


@pytest.mark.conforms("csv-redirection")
def test_a_node_that_starts_without_a_cable_is_redirected_too() -> None:
    """It waits a moment for its own path, and then asks another node."""
    world = lab(1, 2)
    world.machines[THREE].kill()
    wait(world, 30)
    cut(world, THREE)
    world.machines[THREE].start()
    wait(world, 40)
    assert world.machines[THREE].core.replica.member
    assert states(world)[3] is VolumeState.BLOCK_REDIRECTED
    assert leader(world).core.node_status.redirected_of(THREE)
