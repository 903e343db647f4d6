"""Replacing the witness while the cluster runs."""

import pytest

from model import operations as op
from model.cluster.definition import FileWitnessKind, WitnessResource
from model.cluster.vocabulary import BLOCK_BYTES, LunId, NodeId
from model.history.facts import FactKind
from model.scenario.actions import Submit
from model.scenario.faults import Fault, FreezeProcess, KillProcess, StartProcess, ThawProcess
from sim.checkers.lab import CheckedWorld
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from tests.sim.lab import database, leader, owners, send_request, since, votes, wait

FIRST = {
    "none": Plan(nodes=2, vms=1, witness=False),
    "disk": Plan(nodes=2, vms=1),
    "file-share": Plan(nodes=2, vms=1, file_witness=FileWitnessKind.FILE_SHARE),
    "static disk": Plan(nodes=2, vms=1, profile="ws2008r2"),
    "static file-share": Plan(nodes=2, vms=1, profile="ws2008r2", file_witness=FileWitnessKind.FILE_SHARE),
}


def started(first: str) -> CheckedWorld:
    """Start a healthy lab of two nodes."""
    world = CheckedWorld(FIRST[first].definition(), 1)
    world.start()
    wait(world, 40)
    return world


def inject(world: CheckedWorld, fault: Fault, seconds: int = 20) -> None:
    """Inject a fault and let the cluster handle it."""
    FaultInjector(world).inject(fault)
    wait(world, seconds)


def set_witness(world: CheckedWorld, target: str, seconds: int = 20) -> op.SetQuorum:
    """Request a witness such as "disk:40" or "cloud:a", let the cluster handle it, and return the operation."""
    kind, _, name = target.partition(":")
    operation = op.SetQuorum.from_values({"witness": kind, "disk" if kind.startswith("disk") else "name": name})
    FaultInjector(world).inject(Submit(operation))
    wait(world, seconds)
    return operation


def replace_witness(world: CheckedWorld, target: str) -> None:
    """Replace the witness, and check that no VM and no node notices."""
    began, before = world.now, owners(world)
    wanted = set_witness(world, target).resource(world.initial, world.initial)
    assert world.definition.witness == leader(world).core.witness_resource == wanted
    assert owners(world) == before
    assert not since(world, began, FactKind.GROUP_ASSIGNED)
    assert not since(world, began, FactKind.QUORUM_LOST)


@pytest.mark.conforms("quorum-online")
@pytest.mark.parametrize("first", ["none", "disk", "file-share"])
@pytest.mark.parametrize("target", ["disk:9", "file-share:b", "cloud:b"])
def test_new_witness_keeps_quorum_when_leader_fails(first: str, target: str) -> None:
    """Any kind of witness replaces any other, also a dead one, and then decides an election."""
    world = started(first)
    if first == "file-share":
        inject(world, KillProcess("witness"), seconds=0)
    replace_witness(world, target)
    assert votes(world) == ({1, 2}, True)
    failed = leader(world)
    inject(world, KillProcess(failed.name), 40)
    assert leader(world) is not failed
    assert world.checker.problems() == []


@pytest.mark.parametrize("first", [name for name in FIRST if name != "none"])
def test_node_that_missed_the_change_cannot_form_cluster_with_old_witness(first: str) -> None:
    """The node and the old witness are a majority of the voter set in the node's log."""
    world = started(first)
    inject(world, KillProcess("HyperV-2"), 40)
    replace_witness(world, "disk:9")
    inject(world, KillProcess("HyperV-1"))
    began = world.now
    inject(world, StartProcess("HyperV-2"), 60)
    assert world.machines[NodeId(2)].core.witness_resource == world.initial.witness
    assert not since(world, began, FactKind.LEADER_ELECTED)
    inject(world, StartProcess("HyperV-1"), 60)
    assert votes(world) == ({1, 2}, True)
    assert world.checker.problems() == []


def test_disk_only_quorum_moves_to_another_disk_and_back() -> None:
    """The nodes vote while no disk does. The former witness's old contents do no harm."""
    world = started("disk")
    for target in ("disk-only:9", "disk-only:1", "disk-only:9"):
        replace_witness(world, target)
        assert votes(world) == (set(), True)


@pytest.mark.parametrize(
    ("resource", "message"),
    [
        (WitnessResource(LunId(2)), "is the disk of D1"),
        (WitnessResource(LunId(8)), "5027"),
        (WitnessResource(LunId(9)), "holds other data"),
        (WitnessResource(None, FileWitnessKind.CLOUD, "dead"), "did not respond"),
        (WitnessResource(None, FileWitnessKind.CLOUD, "?"), "invalid witness"),
    ],
)
def test_unusable_witness_is_refused_and_old_one_keeps_its_vote(resource: WitnessResource, message: str) -> None:
    """LUN 8 does not exist, and LUN 9 holds something else."""
    world = started("disk")
    world.array.create_lun(LunId(9), 64)
    world.array.media[LunId(9)].write(0, b"x" * BLOCK_BYTES)
    world.share.dead.add("cloud-dead")
    before = database(world)
    reply = send_request(world, op.SetQuorum.of(resource))
    assert not reply.ok
    assert message in reply.text
    assert database(world) == before
    assert votes(world) == ({1, 2}, True)


def test_evicted_leader_keeps_its_vote_until_a_successor_can_switch_to_disk_only() -> None:
    """Without a vote it could not lead after a restart, and the other node does not know the new witness."""
    world = started("disk")
    first = leader(world)
    (other,) = (machine for machine in world.machines.values() if machine is not first)
    inject(world, FreezeProcess(other.name), seconds=0)
    assert send_request(world, op.RemoveNode(first.name, force=True), seconds=1).ok
    FaultInjector(world).inject(Submit(op.SetQuorum("disk-only", "40"), first.name))
    wait(world, 40)
    assert first.core.witness_resource == WitnessResource(LunId(40))
    inject(world, KillProcess(first.name))
    inject(world, StartProcess(first.name), seconds=0)
    inject(world, ThawProcess(other.name), seconds=120)
    assert leader(world) is other
    assert votes(world) == (set(), True)
    assert owners(world) == {"D1": other.node}


def test_leader_is_not_evicted_while_no_other_node_knows_the_only_vote() -> None:
    """The other node has stopped responding, but still counts as up."""
    world = started("disk")
    set_witness(world, "disk-only:40")
    first = leader(world)
    (other,) = (machine for machine in world.machines.values() if machine is not first)
    inject(world, FreezeProcess(other.name), seconds=4)
    set_witness(world, "disk-only:41", seconds=2)
    assert first.core.witness_resource == WitnessResource(LunId(41))
    reply = send_request(world, op.RemoveNode(first.name, force=True))
    assert (reply.ok, reply.code) == (False, "quorum")
