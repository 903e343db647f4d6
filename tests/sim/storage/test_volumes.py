"""Cluster Shared Volumes in a whole cluster: concurrent writers, fencing, and the effect on other VMs.

Cases that a scenario file can express are in `tests/scenarios/`.
"""

import pytest

from model import operations as op
from model.cluster.vocabulary import NodeId, VolumeState
from model.history.facts import FactKind
from model.links.table import LinkKind
from model.values import replace
from node.core.interface import events as ev
from node.core.interface.requests import Request
from sim.checkers.lab import CheckedWorld
from sim.faults.labs import Plan
from tests.sim.lab import leader, owners, send_request, start_lab, wait
from tests.sim.storage.volumes import ONE, THREE, TWO, lab, nodes_registered, since, states, volume

TICKET = 9


@pytest.mark.conforms("csv", "csv-state")
def test_all_nodes_write_to_one_volume_concurrently() -> None:
    """Every node is registered and uses direct I/O."""
    world = lab(1, 2, 3)
    assert owners(world) == {"D1": ONE, "D2": TWO, "D3": THREE}
    assert nodes_registered(world) == {"1", "2", "3"}
    assert set(states(world).values()) == {VolumeState.DIRECT}
    assert world.array.images[volume(world)].holder is not None
    before = world.clients.acknowledged_count
    wait(world, 10)
    assert world.clients.acknowledged_count > before + 3 * 150


@pytest.mark.conforms("csv-coordinator")
def test_coordinator_failover_does_not_affect_vms() -> None:
    """With direct I/O, no VM has to wait for the new coordinator."""
    world = lab(2, 3)
    assert leader(world).core.replica.get().volumes["Volume1"].coordinator == ONE
    began = world.now
    world.machines[ONE].kill()
    wait(world, 40)
    assert leader(world).core.replica.get().volumes["Volume1"].coordinator == TWO
    assert owners(world) == {"D1": TWO, "D2": THREE}
    assert not since(world, began, FactKind.GROUP_ASSIGNED)
    assert [fact.get("owner") for fact in since(world, began, FactKind.VOLUME_ASSIGNED)] == [TWO]


@pytest.mark.conforms("csv")
@pytest.mark.parametrize("kind", ["live", "shutdown"])
def test_moving_vm_does_not_affect_volume_or_other_vms(kind: op.MoveType) -> None:
    """The disk is not part of the VM's group, so the old owner's other VM keeps writing."""
    world = lab(1, 1, 2)
    began = world.now
    leader(world).deliver(ev.Requested(TICKET, Request(op.Move("D1", "HyperV-3", type=kind))))
    wait(world, 20)
    assert owners(world) == {"D1": THREE, "D2": ONE, "D3": TWO}
    assert not since(world, began, FactKind.DISK_PREEMPTED)
    assert not since(world, began, FactKind.RESOURCE_FAILED)
    assert [fact.node for fact in since(world, began, FactKind.VOLUME_JOINED)] == [ONE], (
        "the old owner should change its key"
    )
    assert world.checker.counts.get("refused writes", 0) == 0


@pytest.mark.conforms("csv")
def test_only_dead_node_is_preempted_from_volume() -> None:
    world = lab(1, 2, 3)
    began = world.now
    world.machines[ONE].kill()
    wait(world, 40)
    assert owners(world)["D1"] in (TWO, THREE)
    assert nodes_registered(world) == {"2", "3"}
    assert [(fact.get("victim"), fact.get("group")) for fact in since(world, began, FactKind.DISK_PREEMPTED)] == [
        (ONE, "D1")
    ]
    assert world.array.images[volume(world)].holder is not None
    world.machines[ONE].start()
    wait(world, 60)
    assert nodes_registered(world) == {"1", "2", "3"}


@pytest.mark.simulates(40_000)
def test_vms_fail_over_from_node_without_direct_or_redirected_path() -> None:
    world = lab(1, 1, 2)
    world.link_table.cut(ONE, LinkKind.ARRAY, ["A"])
    world.link_table.cut(ONE, LinkKind.PEERS, (TWO, THREE))
    wait(world, 120)
    assert ONE not in owners(world).values()
    assert states(world)[1] is VolumeState.PAUSED
    assert nodes_registered(world) == {"2", "3"}, "node 1 could not change its key in time, so it should be preempted"
    world.link_table.heal()
    wait(world, 60)
    assert states(world)[1] is VolumeState.DIRECT
    assert nodes_registered(world) == {"1", "2", "3"}


def test_second_path_is_used_once_key_is_registered_on_both() -> None:
    """A path is added only alongside one that never lost the key (decision 0016). The VMs keep running."""
    world = lab(1, 2, 3, paths=2)
    link = world.machines[ONE].links[world.definition.paths[1]]
    link.cut_out = link.cut_in = True
    wait(world, 60)
    assert owners(world) == {"D1": ONE, "D2": TWO, "D3": THREE}
    link.cut_out = link.cut_in = False
    wait(world, 20)
    assert owners(world) == {"D1": ONE, "D2": TWO, "D3": THREE}
    assert len(world.machines[ONE].vms["D1"].core._channel._paths[world.definition.volumes[0].lun]) == 2


@pytest.mark.simulates(70_000)
@pytest.mark.conforms("csv-coordinator")
def test_operator_moves_volume_coordinator() -> None:
    """Move-ClusterSharedVolume does not affect VMs, and the new coordinator stays until it fails."""
    definition = Plan(nodes=3, vms=3, volumes=2, on_volumes=3).definition()
    groups = tuple(replace(g, owner=NodeId(n)) for n, g in enumerate(definition.groups, 1))
    world = CheckedWorld(replace(definition, groups=groups), 1, append_every_us=50_000)
    start_lab(world)
    for name in ("Volume1", "Volume2"):
        assert send_request(world, op.MoveCsv(name, "HyperV-3")).ok
    assert "already" in send_request(world, op.MoveCsv("Volume1", "HyperV-3")).text
    wait(world, 60)
    assert {v.coordinator for v in leader(world).core.replica.get().volumes.values()} == {THREE}
    assert owners(world) == {"D1": ONE, "D2": TWO, "D3": THREE}
    assert since(world, 60_000_000, FactKind.VM_STOPPED) == []
    world.machines[THREE].kill()
    wait(world, 60)
    volumes = leader(world).core.replica.get().volumes
    assert {v.coordinator for v in volumes.values()} == {ONE, TWO}
    refused = send_request(world, op.MoveCsv("Volume1", "HyperV-3"))
    assert (refused.ok, refused.code) == (False, "no-candidate")
    assert send_request(world, op.MoveCsv("Volume9", "HyperV-1")).code == "unknown-volume"
    assert send_request(world, op.MoveCsv("Volume1", "HyperV-9")).code == "unknown-node"
    here = volumes["Volume1"].coordinator
    assert send_request(world, op.MoveCsv("Volume1")).ok
    assert leader(world).core.replica.get().volumes["Volume1"].coordinator not in (here, THREE)
