"""Disk Only quorum: the disk witness has the only vote. The cluster has quorum exactly while a node holds the disk."""

import pytest

from model import operations as op
from model.cluster.definition import FileWitnessKind
from model.cluster.vocabulary import NodeId
from model.history.facts import FactKind
from model.scenario.faults import CutLinks, HealLinks, KillProcess, PartitionNodes, StartProcess
from model.scenario.targets import HOLDER
from node.core.interface import events as ev
from node.core.interface.requests import Request
from sim.checkers.lab import CheckedWorld
from sim.faults.impairments import slow_array
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from tests.sim.lab import database, leader, owners, send_request, since, votes, wait
from tests.sim.votes.quorum_labs import lab

ONLY = op.SetQuorum("disk-only")
DISK_VOTE_ONLY: tuple[set[int], bool] = (set(), True)


def disk_only(nodes: int, *, static: bool = False) -> CheckedWorld:
    """Start a healthy lab and switch it to Disk Only."""
    world = lab(nodes, witness=True, static=static)
    reply = send_request(world, ONLY)
    assert (reply.ok, reply.text) == (True, "only the disk has a vote")
    wait(world, 5)
    assert votes(world) == DISK_VOTE_ONLY
    return world


@pytest.mark.conforms("disk-only")
@pytest.mark.parametrize("static", [False, True], ids=["dynamic", "static"])
def test_last_node_keeps_running_with_the_disk(static: bool) -> None:
    """Three of four nodes die together, including the disk's holder. The last one wins the disk and runs all VMs."""
    world = disk_only(4, static=static)
    last = next(node for node in world.machines if node != leader(world).node)
    for node, machine in world.machines.items():
        if node != last:
            machine.kill()
    wait(world, 60)
    assert leader(world).node == last
    assert set(owners(world).values()) == {int(last)}
    assert votes(world) == DISK_VOTE_ONLY
    for node, machine in world.machines.items():
        if node != last:
            machine.start()
    wait(world, 60)
    assert all(machine.core.replica.member for machine in world.machines.values())
    assert votes(world) == DISK_VOTE_ONLY
    assert world.checker.problems() == []


@pytest.mark.conforms("disk-only")
def test_losing_the_disk_loses_quorum() -> None:
    """All nodes are up and connected, but no VM runs until the array returns."""
    world = disk_only(3)
    injector, began = FaultInjector(world), world.now
    injector.inject(KillProcess("san"))
    wait(world, 60)
    assert {fact.node for fact in since(world, began, FactKind.QUORUM_LOST)} == {1, 2, 3}
    assert not any(machine.vms for machine in world.machines.values())
    injector.inject(StartProcess("san"))
    wait(world, 90)
    assert set(owners(world)) == {"D1", "D2", "D3"}
    assert votes(world) == DISK_VOTE_ONLY
    assert world.checker.problems() == []


@pytest.mark.conforms("disk-only")
def test_partition_side_with_the_disk_survives_even_as_minority() -> None:
    world = disk_only(5)
    injector, holder = FaultInjector(world), leader(world).node
    injector.inject(PartitionNodes(side=(f"HyperV-{holder}",)))
    wait(world, 60)
    assert leader(world).node == holder
    assert set(owners(world).values()) == {int(holder)}
    injector.inject(HealLinks())
    wait(world, 60)
    assert len({machine.core.state.leader for machine in world.machines.values()}) == 1
    assert world.checker.problems() == []


@pytest.mark.conforms("disk-only")
def test_leader_without_disk_access_is_replaced() -> None:
    world = disk_only(3)
    injector, first = FaultInjector(world), leader(world).node
    injector.inject(CutLinks(HOLDER, ("array",)))
    wait(world, 90)
    assert leader(world).node != first
    assert first not in {NodeId(owner) for owner in owners(world).values()}
    injector.inject(HealLinks())
    wait(world, 60)
    assert world.checker.problems() == []


@pytest.mark.conforms("disk-only")
def test_graceful_stop_of_leader_hands_over_the_disk() -> None:
    world = disk_only(3)
    first, began = leader(world).node, world.now
    assert send_request(world, op.Stop(str(first)), node=first).ok
    wait(world, 20)
    assert leader(world).node != first
    assert set(owners(world)) == {"D1", "D2", "D3"}
    assert since(world, began, FactKind.QUORUM_LOST) == []
    assert world.checker.problems() == []


@pytest.mark.conforms("disk-only")
@pytest.mark.parametrize("static", [False, True], ids=["dynamic", "static"])
def test_leaving_disk_only_restores_node_votes(static: bool) -> None:
    """With static quorum, nodes that are down also get their votes back."""
    world = disk_only(4, static=static)
    world.machines[NodeId(4)].kill()
    wait(world, 60)
    assert send_request(world, op.SetQuorum("configured")).ok
    wait(world, 5)
    assert votes(world) == (({1, 2, 3, 4}, True) if static else ({1, 2, 3}, False))
    assert send_request(world, ONLY).ok
    wait(world, 5)
    assert votes(world) == DISK_VOTE_ONLY
    assert send_request(world, op.SetQuorum("none")).ok
    wait(world, 5)
    assert votes(world) == (({1, 2, 3, 4}, False) if static else ({1, 2, 3}, False))
    assert world.checker.problems() == []


@pytest.mark.conforms("disk-only")
def test_forced_quorum_returns_to_disk_only_when_disk_is_back() -> None:
    world = disk_only(3)
    injector = FaultInjector(world)
    for node in world.machines:
        injector.inject(CutLinks(f"HyperV-{node}", ("array",)))
    wait(world, 60)
    for machine in world.machines.values():
        machine.kill()
    injector.inject(StartProcess("HyperV-1", "force-quorum"))
    wait(world, 30)
    assert votes(world) == ({1}, False)
    injector.inject(HealLinks())
    injector.inject(StartProcess("HyperV-2"))
    injector.inject(StartProcess("HyperV-3"))
    wait(world, 120)
    assert votes(world) == DISK_VOTE_ONLY
    assert set(owners(world)) == {"D1", "D2", "D3"}
    assert world.checker.problems() == []


@pytest.mark.conforms("disk-only")
@pytest.mark.parametrize("kind", [None, *FileWitnessKind])
def test_disk_only_requires_disk_witness(kind: FileWitnessKind | None) -> None:
    """A file share or cloud witness stores no copy of the database."""
    world = CheckedWorld(Plan(nodes=2, vms=1, witness=kind is not None, file_witness=kind).definition(), 1)
    world.start()
    wait(world, 60)
    before = database(world)
    reply = send_request(world, ONLY)
    assert (reply.ok, reply.code) == (False, "refused")
    assert "witness" in reply.text
    assert database(world) == before


@pytest.mark.conforms("disk-only")
def test_disk_only_is_refused_when_disk_is_unreachable() -> None:
    world = lab(3, witness=True)
    injector, before = FaultInjector(world), votes(world)
    for node in world.machines:
        injector.inject(CutLinks(f"HyperV-{node}", ("array",)))
    wait(world, 20)
    reply = send_request(world, ONLY)
    assert (reply.ok, reply.code) == (False, "refused")
    assert "check that it is up and reachable" in reply.text
    assert votes(world) == before


@pytest.mark.conforms("disk-only")
@pytest.mark.parametrize("slow_ms", [0.0, 10.0, 20.0])
@pytest.mark.parametrize("static", [False, True], ids=["dynamic", "static"])
@pytest.mark.parametrize("nodes", [3, 4, 5])
def test_votes_settle_with_slow_array(nodes: int, static: bool, slow_ms: float) -> None:
    """A change reaches the disk later than the nodes. Votes must wait for it instead of flapping."""
    world = lab(nodes, witness=True, static=static)
    began = world.now
    FaultInjector(world).inject(slow_array(delay_ms=slow_ms))
    assert send_request(world, ONLY).ok
    wait(world, 10)
    assert votes(world) == DISK_VOTE_ONLY
    assert len(since(world, began, FactKind.VOTES_CHANGED)) <= nodes + 1


@pytest.mark.conforms("disk-only")
def test_brief_array_outage_moves_no_vm() -> None:
    """A witness write gets no response, so the leader reacquires the disk. Its last proof keeps quorum until then."""
    world = disk_only(3)
    injector, first, began = FaultInjector(world), leader(world), world.now
    first.deliver(ev.Requested(9, Request(op.SetNode("HyperV-1", 0))))
    injector.inject(KillProcess("san"))
    wait(world, 0.2)
    injector.inject(StartProcess("san"))
    wait(world, 60)
    assert since(world, began, FactKind.QUORUM_LOST) == []
    assert since(world, began, FactKind.GROUP_ASSIGNED) == []
    assert leader(world) is first


@pytest.mark.conforms("disk-only")
def test_leader_hands_over_to_node_that_reaches_the_disk() -> None:
    """The first choice of successor has no path to the array."""
    world = disk_only(3)
    first, began = leader(world).node, world.now
    others = sorted(node for node in world.machines if node != first)
    FaultInjector(world).inject(CutLinks(f"HyperV-{others[0]}", ("array",)))
    wait(world, 30)
    assert send_request(world, op.Stop(str(first)), node=first).ok
    wait(world, 20)
    assert leader(world).node == others[1]
    assert since(world, began, FactKind.QUORUM_LOST) == []


@pytest.mark.conforms("disk-only")
def test_node_weight_is_ignored_in_disk_only() -> None:
    """A node with weight 0 can take over from a leader that stops."""
    world = disk_only(2)
    first, began = leader(world).node, world.now
    other = next(node for node in world.machines if node != first)
    assert send_request(world, op.SetNode(str(other), 0)).ok
    assert send_request(world, op.Stop(str(first)), node=first).ok
    wait(world, 20)
    assert leader(world).node == other
    assert since(world, began, FactKind.QUORUM_LOST) == []
    reply = send_request(world, op.SetQuorum("none"))
    assert (reply.ok, reply.code) == (False, "quorum"), "no running node may have a vote, so the change must be refused"
    assert votes(world) == DISK_VOTE_ONLY


@pytest.mark.conforms("disk-only")
def test_evicted_node_does_not_lead_with_the_disk() -> None:
    """The node was down when it was evicted, and learns of the eviction from the disk."""
    world = disk_only(3)
    gone = next(node for node in world.machines if node != leader(world).node)
    world.machines[gone].kill()
    wait(world, 40)
    assert send_request(world, op.RemoveNode(str(gone))).ok
    for machine in world.machines.values():
        machine.kill()
    began = world.now
    world.machines[gone].start()
    wait(world, 90)
    assert since(world, began, FactKind.LEADER_ELECTED) == []
    for machine in world.machines.values():
        machine.start()
    wait(world, 60)
    assert leader(world).node != gone
    assert set(owners(world)) == {"D1", "D2", "D3"}
