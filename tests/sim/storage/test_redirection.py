"""Block redirected I/O: a node without a path to a shared volume writes through a node that has one.

A redirected node is fenced like any other.
"""

import pytest

from model import operations as op
from model.cluster.vocabulary import NodeId, VolumeState
from model.history.facts import FactKind
from model.links.table import LinkKind
from tests.sim.lab import leader, owners, send_request, wait
from tests.sim.storage.volumes import ALL_DIRECT, cut, lab, nodes_registered, reconnect, relay_of, since, states, volume

ONE, TWO, THREE = NodeId(1), NodeId(2), NodeId(3)


@pytest.mark.conforms("csv-redirection", "csv-state")
@pytest.mark.parametrize("paths", [1, 2])
def test_node_without_path_redirects_io_through_another_node(paths: int) -> None:
    """Event 5121 is logged, and I/O is direct again once the path returns. No VM moves or stops."""
    world = lab(1, 1, 2, paths=paths)
    began = world.now
    cut(world, ONE)
    wait(world, 30)
    assert states(world) == {**ALL_DIRECT, 1: VolumeState.BLOCK_REDIRECTED}
    assert [fact.node for fact in since(world, began, FactKind.VOLUME_PAUSED)] == [ONE]
    assert [fact.node for fact in since(world, began, FactKind.VOLUME_REDIRECTED)] == [ONE]
    before = world.clients.acknowledged_count
    wait(world, 10)
    assert world.clients.acknowledged_count > before + 3 * 100
    reconnect(world)
    wait(world, 20)
    assert states(world) == ALL_DIRECT
    assert [fact.node for fact in since(world, began, FactKind.VOLUME_DIRECT)] == [ONE]
    assert owners(world) == {"D1": ONE, "D2": ONE, "D3": TWO}
    assert not since(world, began, FactKind.GROUP_ASSIGNED)
    assert not any(link.redirected for link in world.machines[ONE].links.values())


@pytest.mark.conforms("csv-redirection")
@pytest.mark.parametrize("how", ["killed", "frozen", "cut off from the array", "cut off from the node"])
def test_redirection_switches_to_another_node_when_relay_fails(how: str) -> None:
    """The VM waits for the new relay, and no acknowledged write is lost."""
    world = lab(1, every_us=200_000)
    began = world.now
    cut(world, ONE)
    wait(world, 30)
    first = relay_of(world, ONE)
    match how:
        case "killed":
            world.machines[first].kill()
        case "frozen":
            world.machines[first].freeze()
        case "cut off from the array":
            cut(world, first)
        case _:
            world.link_table.cut(ONE, LinkKind.PEERS, (first,))
    wait(world, 40)
    assert relay_of(world, ONE) not in (ONE, first)
    assert states(world)[1] is VolumeState.BLOCK_REDIRECTED
    assert owners(world) == {"D1": ONE}
    assert not since(world, began, FactKind.GROUP_ASSIGNED)
    if how == "frozen":
        world.machines[first].thaw()
    wait(world, 20)
    before = world.clients.acknowledged_count
    wait(world, 10)
    assert world.clients.acknowledged_count > before + 30
    assert world.checker.problems() == []


@pytest.mark.conforms("csv-redirection")
def test_redirected_node_is_fenced() -> None:
    """It stalls and is declared down. Its key, registered through another node, is removed, so late writes fail."""
    world = lab(1, 2)
    cut(world, ONE)
    wait(world, 30)
    assert relay_of(world, ONE) == TWO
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
def test_redirected_node_gives_up_vms_and_receives_none() -> None:
    """It gets no VM while other nodes have direct paths."""
    world = lab(1, 1)
    cut(world, ONE)
    wait(world, 30)
    assert send_request(world, op.Move("D1", "HyperV-3")).ok
    assert owners(world) == {"D1": THREE, "D2": ONE}
    reply = send_request(world, op.Move("D1", "HyperV-1"))
    assert not reply.ok
    world.machines[THREE].kill()
    wait(world, 40)
    assert owners(world) == {"D1": TWO, "D2": ONE}
    assert world.checker.problems() == []


@pytest.mark.conforms("csv-redirection")
def test_key_change_unregisters_unused_redirected_path() -> None:
    world = lab(1, 1)
    cut(world, ONE)
    wait(world, 30)
    reconnect(world)
    wait(world, 20)
    began = world.now
    assert send_request(world, op.Move("D1", "HyperV-3")).ok
    ports = {nexus.port for nexus, _ in world.array.images[volume(world)].registrations}
    assert ports == set(world.definition.paths)
    assert not since(world, began, FactKind.DISK_PREEMPTED)


@pytest.mark.conforms("csv-redirection", "csv-state")
def test_volume_pauses_when_no_node_reaches_array() -> None:
    """VMs wait and event 5120 is logged. Nothing is lost when the array returns."""
    world = lab(1, 2, 3)
    began = world.now
    cut(world, ONE, TWO, THREE)
    wait(world, 12)
    assert set(states(world).values()) == {VolumeState.PAUSED}
    assert {fact.node for fact in since(world, began, FactKind.VOLUME_PAUSED)} == {ONE, TWO, THREE}
    reconnect(world)
    wait(world, 60)
    assert states(world) == ALL_DIRECT
    assert set(owners(world)) == {"D1", "D2", "D3"}
    assert world.checker.problems() == []


@pytest.mark.conforms("csv-redirection")
def test_node_that_starts_without_path_is_redirected() -> None:
    """It waits briefly for its own path and then uses another node."""
    world = lab(1, 2)
    world.machines[THREE].kill()
    wait(world, 30)
    cut(world, THREE)
    world.machines[THREE].start()
    wait(world, 40)
    assert world.machines[THREE].core.replica.member
    assert states(world)[3] is VolumeState.BLOCK_REDIRECTED
    assert leader(world).core.node_status.redirected_of(THREE)
