"""Cluster Shared Volumes in a whole cluster: who writes, who is fenced, and what the other VMs on a volume notice.

What a scenario file can describe is in `examples/scenarios/`.
"""

from __future__ import annotations

from dataclasses import replace

import pytest

from model.cluster.vocabulary import NO_NODE, LunId, MoveKind, NodeId, VolumeState
from model.history.facts import Fact, FactKind
from node.core.interface import events as ev
from node.core.status import view_of
from sim.checkers.lab import Lab
from sim.faults.labs import Plan
from tests.sim.lab import asked, leader, owners, wait

ONE, TWO, THREE = NodeId(1), NodeId(2), NodeId(3)
TICKET = 9


def lab(*first: int, paths: int = 1, every_us: int = 50_000) -> Lab:
    """Three nodes and one volume with all VMs, whose clients write twenty times a second, or that often."""
    definition = Plan(nodes=3, vms=len(first), volumes=1, on_volumes=len(first), paths=paths).definition()
    groups = tuple(replace(g, owner=NodeId(n)) for g, n in zip(definition.groups, first, strict=True))
    world = Lab(replace(definition, groups=groups), 1, append_every_us=every_us)
    world.start()
    wait(world, 60)
    return world


def volume(world: Lab) -> LunId:
    return world.definition.volumes[0].lun


def nodes_registered(world: Lab) -> set[str]:
    return {nexus.initiator[-1] for nexus, _ in world.array.images[volume(world)].registrations}


def since(world: Lab, begun: int, kind: FactKind) -> list[Fact]:
    return [fact for fact in world.facts if fact.at > begun and fact.kind is kind]


def states(world: Lab) -> dict[int, VolumeState]:
    return {
        int(node): view_of(machine.core, machine.clock()).volumes[0].state for node, machine in world.machines.items()
    }


@pytest.mark.conforms("csv", "csv-state")
def test_all_nodes_write_to_one_volume_at_once() -> None:
    """5.4 CSV: all nodes are registrants and do direct I/O; each says how it reaches the volume."""
    world = lab(1, 2, 3)
    assert owners(world) == {"D1": ONE, "D2": TWO, "D3": THREE}
    assert nodes_registered(world) == {"1", "2", "3"}
    assert set(states(world).values()) == {VolumeState.DIRECT}
    assert world.array.images[volume(world)].holder is not None
    before = world.clients.acknowledged_count
    wait(world, 10)
    assert world.clients.acknowledged_count > before + 3 * 150


@pytest.mark.conforms("csv-coordinator")
def test_the_coordinator_fails_over_and_no_vm_notices() -> None:
    """5.4: another node coordinates the volume when its coordinator dies; with direct I/O nobody has to wait for it."""
    world = lab(2, 3)
    assert leader(world).core.replica.get().volumes["Volume1"].coordinator == ONE
    begun = world.now
    world.machines[ONE].kill()
    wait(world, 40)
    assert leader(world).core.replica.get().volumes["Volume1"].coordinator == TWO
    assert owners(world) == {"D1": TWO, "D2": THREE}
    assert not since(world, begun, FactKind.GROUP_ASSIGNED)
    assert [fact.get("owner") for fact in since(world, begun, FactKind.VOLUME_ASSIGNED)] == [TWO]


@pytest.mark.conforms("csv")
@pytest.mark.parametrize("kind", [MoveKind.LIVE, MoveKind.SHUTDOWN])
def test_a_vm_moves_without_its_volume_and_without_the_others(kind: MoveKind) -> None:
    """5.4: VMs do not contain the disk, so moving one moves no LUN; its old owner's other VM writes on."""
    world = lab(1, 1, 2)
    begun = world.now
    leader(world).deliver(ev.Requested(TICKET, ev.MoveGroup("D1", THREE, kind)))
    wait(world, 20)
    assert owners(world) == {"D1": THREE, "D2": ONE, "D3": TWO}
    assert not since(world, begun, FactKind.DISK_PREEMPTED)
    assert not since(world, begun, FactKind.RESOURCE_FAILED)
    assert [fact.node for fact in since(world, begun, FactKind.VOLUME_JOINED)] == [ONE], "who lost it has another key"
    assert world.checker.counts.get("refused writes", 0) == 0


@pytest.mark.conforms("csv")
def test_a_dead_node_is_removed_from_the_volume_and_nobody_else_is() -> None:
    """4.3: PR preempt of the dead node's key; the nodes that live stay registrants."""
    world = lab(1, 2, 3)
    begun = world.now
    world.machines[ONE].kill()
    wait(world, 40)
    assert owners(world)["D1"] in (TWO, THREE)
    assert nodes_registered(world) == {"2", "3"}
    assert [(fact.get("victim"), fact.get("group")) for fact in since(world, begun, FactKind.DISK_PREEMPTED)] == [
        (ONE, "D1")
    ]
    assert world.array.images[volume(world)].holder is not None
    world.machines[ONE].start()
    wait(world, 60)
    assert nodes_registered(world) == {"1", "2", "3"}


def test_a_node_that_reaches_neither_array_nor_carrier_loses_its_vms() -> None:
    """No other node can carry its I/O: the volume is unavailable to it, and its VMs fail over."""
    world = lab(1, 1, 2)
    link = world.machines[ONE].links[world.definition.paths[0]]
    link.cut_out = link.cut_in = True
    world.network.cut_peers(ONE, (TWO, THREE), "both")
    wait(world, 120)
    assert ONE not in owners(world).values()
    assert states(world)[1] is VolumeState.UNAVAILABLE
    assert nodes_registered(world) == {"2", "3"}, "it could not change its key in time"
    link.cut_out = link.cut_in = False
    world.network.heal()
    wait(world, 60)
    assert states(world)[1] is VolumeState.DIRECT
    assert nodes_registered(world) == {"1", "2", "3"}


def test_a_second_path_is_used_once_the_key_stands_on_both() -> None:
    """Decision 0016: a path is added beside one that never lost the key, and the VMs go on."""
    world = lab(1, 2, 3, paths=2)
    link = world.machines[ONE].links[world.definition.paths[1]]
    link.cut_out = link.cut_in = True
    wait(world, 60)
    assert owners(world) == {"D1": ONE, "D2": TWO, "D3": THREE}
    link.cut_out = link.cut_in = False
    wait(world, 20)
    assert owners(world) == {"D1": ONE, "D2": TWO, "D3": THREE}
    assert len(world.machines[ONE].guests["D1"].guest._paths) == 2


@pytest.mark.conforms("csv-coordinator")
def test_an_operator_lets_another_node_coordinate_a_volume() -> None:
    """Move-ClusterSharedVolume: the VMs notice nothing, and where it was put it stays until that node fails."""
    definition = Plan(nodes=3, vms=3, volumes=2, on_volumes=3).definition()
    groups = tuple(replace(g, owner=NodeId(n)) for n, g in enumerate(definition.groups, 1))
    world = Lab(replace(definition, groups=groups), 1, append_every_us=50_000)
    world.start()
    wait(world, 60)
    for name in ("Volume1", "Volume2"):
        assert asked(world, ev.MoveVolume(name, THREE)).ok
    assert "already" in asked(world, ev.MoveVolume("Volume1", THREE)).text
    wait(world, 60)
    assert {v.coordinator for v in leader(world).core.replica.get().volumes.values()} == {THREE}
    assert owners(world) == {"D1": ONE, "D2": TWO, "D3": THREE}
    assert since(world, 60_000_000, FactKind.VM_STOPPED) == []
    world.machines[THREE].kill()
    wait(world, 60)
    volumes = leader(world).core.replica.get().volumes
    assert {v.coordinator for v in volumes.values()} == {ONE, TWO}
    refused = asked(world, ev.MoveVolume("Volume1", THREE))
    assert (refused.ok, refused.code) == (False, "no-candidate")
    assert asked(world, ev.MoveVolume("Volume9", ONE)).code == "unknown-volume"
    assert asked(world, ev.MoveVolume("Volume1", NodeId(9))).code == "unknown-node"
    here = volumes["Volume1"].coordinator
    assert asked(world, ev.MoveVolume("Volume1", NO_NODE)).ok
    assert leader(world).core.replica.get().volumes["Volume1"].coordinator not in (here, THREE)
