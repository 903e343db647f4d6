"""Disk Only: the disk witness has the only vote, however many nodes are up.

As long as one node has the disk there is quorum, and no longer.
"""

from __future__ import annotations

import pytest

from model.cluster.definition import FileWitnessKind
from model.cluster.vocabulary import NodeId
from model.history.facts import FactKind
from model.scenario.faults import HOLDER, Fault, FaultKind
from node.core.interface import events as ev
from sim.checkers.lab import Lab
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from tests.sim.lab import asked, database, leader, owners, since, votes, wait
from tests.sim.votes.test_votes_by_operators import lab

ONLY = ev.SetQuorum(True, only=True)
ALONE: tuple[set[int], bool] = (set(), True)


def disk_only(nodes: int, *, static: bool = False) -> Lab:
    """A healthy lab whose disk has the only vote."""
    world = lab(nodes, witness=True, static=static)
    reply = asked(world, ONLY)
    assert (reply.ok, reply.text) == (True, "only the disk has a vote")
    wait(world, 5)
    assert votes(world) == ALONE
    return world


@pytest.mark.conforms("disk-only")
@pytest.mark.parametrize("static", [False, True], ids=["dynamic", "static"])
def test_the_last_node_with_the_disk_goes_on(static: bool) -> None:
    """Three of four die in one moment, the one that has the disk among them; the last wins the disk and runs all."""
    world = disk_only(4, static=static)
    last = next(node for node in world.machines if node != leader(world).node)
    for node, machine in world.machines.items():
        if node != last:
            machine.kill()
    wait(world, 60)
    assert leader(world).node == last
    assert set(owners(world).values()) == {int(last)}
    assert votes(world) == ALONE
    for node, machine in world.machines.items():
        if node != last:
            machine.start()
    wait(world, 60)
    assert all(machine.core.replica.member for machine in world.machines.values())
    assert votes(world) == ALONE
    assert world.checker.problems() == []


@pytest.mark.conforms("disk-only")
def test_without_the_disk_there_is_no_quorum() -> None:
    """All nodes are up and hear each other; the array is gone, and nobody runs anything until it is back."""
    world = disk_only(3)
    injector, began = FaultInjector(world), world.now
    injector.inject(Fault(FaultKind.SAN_KILL))
    wait(world, 60)
    assert {fact.node for fact in since(world, began, FactKind.QUORUM_LOST)} == {1, 2, 3}
    assert not any(machine.guests for machine in world.machines.values())
    injector.inject(Fault(FaultKind.SAN_START))
    wait(world, 90)
    assert set(owners(world)) == {"D1", "D2", "D3"}
    assert votes(world) == ALONE
    assert world.checker.problems() == []


@pytest.mark.conforms("disk-only")
def test_the_side_with_the_disk_goes_on_however_small_it_is() -> None:
    """The line breaks between the node that holds the disk and all others, and the others stop."""
    world = disk_only(5)
    injector, holder = FaultInjector(world), leader(world).node
    injector.inject(Fault(FaultKind.PARTITION, side=(f"HyperV-{holder}",)))
    wait(world, 60)
    assert leader(world).node == holder
    assert set(owners(world).values()) == {int(holder)}
    injector.inject(Fault(FaultKind.HEAL))
    wait(world, 60)
    assert len({machine.core.state.leader for machine in world.machines.values()}) == 1
    assert world.checker.problems() == []


@pytest.mark.conforms("disk-only")
def test_a_leader_that_cannot_reach_the_disk_gives_way_to_one_that_can() -> None:
    """The leader is up and heard, but cannot use the only vote: another node takes the disk, and leads."""
    world = disk_only(3)
    injector, first = FaultInjector(world), leader(world).node
    injector.inject(Fault(FaultKind.CUT_ARRAY, HOLDER))
    wait(world, 90)
    assert leader(world).node != first
    assert first not in {NodeId(owner) for owner in owners(world).values()}
    injector.inject(Fault(FaultKind.HEAL))
    wait(world, 60)
    assert world.checker.problems() == []


@pytest.mark.conforms("disk-only")
def test_a_polite_stop_hands_the_disk_over() -> None:
    """The leader leaves: its VMs move first, and an heir has the disk at once."""
    world = disk_only(3)
    first, began = leader(world).node, world.now
    assert asked(world, ev.StopNode(first), node=first).ok
    wait(world, 20)
    assert leader(world).node != first
    assert set(owners(world)) == {"D1", "D2", "D3"}
    assert since(world, began, FactKind.QUORUM_LOST) == []
    assert world.checker.problems() == []


@pytest.mark.conforms("disk-only")
@pytest.mark.parametrize("static", [False, True], ids=["dynamic", "static"])
def test_the_nodes_get_their_votes_back(static: bool) -> None:
    """From Disk Only to votes of nodes and disk, and of nodes alone. Static votes are given to absent nodes too."""
    world = disk_only(4, static=static)
    world.machines[NodeId(4)].kill()
    wait(world, 60)
    assert asked(world, ev.SetQuorum(True)).ok
    wait(world, 5)
    assert votes(world) == (({1, 2, 3, 4}, True) if static else ({1, 2, 3}, False))
    assert asked(world, ONLY).ok
    wait(world, 5)
    assert votes(world) == ALONE
    assert asked(world, ev.SetQuorum(False)).ok
    wait(world, 5)
    assert votes(world) == (({1, 2, 3, 4}, False) if static else ({1, 2, 3}, False))
    assert world.checker.problems() == []


@pytest.mark.conforms("disk-only")
def test_quorum_is_forced_without_the_disk_and_goes_back_to_it() -> None:
    """The disk is out of reach, and one node is forced; when the disk is back it has the only vote again."""
    world = disk_only(3)
    injector = FaultInjector(world)
    for node in world.machines:
        injector.inject(Fault(FaultKind.CUT_ARRAY, f"HyperV-{node}"))
    wait(world, 60)
    for machine in world.machines.values():
        machine.kill()
    injector.inject(Fault(FaultKind.START_FORCED, "HyperV-1"))
    wait(world, 30)
    assert votes(world) == ({1}, False)
    injector.inject(Fault(FaultKind.HEAL))
    injector.inject(Fault(FaultKind.START, "HyperV-2"))
    injector.inject(Fault(FaultKind.START, "HyperV-3"))
    wait(world, 120)
    assert votes(world) == ALONE
    assert set(owners(world)) == {"D1", "D2", "D3"}
    assert world.checker.problems() == []


@pytest.mark.conforms("disk-only")
@pytest.mark.parametrize("kind", [None, *FileWitnessKind])
def test_only_a_disk_can_have_the_only_vote(kind: FileWitnessKind | None) -> None:
    """A file and a blob keep no copy of the database, and a cluster without witness has nothing that could vote."""
    world = Lab(Plan(nodes=2, vms=1, witness=kind is not None, file_witness=kind).definition(), 1)
    world.start()
    wait(world, 60)
    before = database(world)
    reply = asked(world, ONLY)
    assert (reply.ok, reply.code) == (False, "refused")
    assert "witness" in reply.text
    assert database(world) == before


@pytest.mark.conforms("disk-only")
def test_a_disk_that_cannot_be_used_does_not_get_the_only_vote() -> None:
    """The leader does not reach the disk, so nothing changes."""
    world = lab(3, witness=True)
    injector, before = FaultInjector(world), votes(world)
    for node in world.machines:
        injector.inject(Fault(FaultKind.CUT_ARRAY, f"HyperV-{node}"))
    wait(world, 20)
    reply = asked(world, ONLY)
    assert (reply.ok, reply.code) == (False, "refused")
    assert "check that it is up and reachable" in reply.text
    assert votes(world) == before


@pytest.mark.conforms("disk-only")
@pytest.mark.parametrize("slow_ms", [0.0, 10.0, 20.0])
@pytest.mark.parametrize("static", [False, True], ids=["dynamic", "static"])
@pytest.mark.parametrize("nodes", [3, 4, 5])
def test_votes_come_to_rest_however_slow_the_array_is(nodes: int, static: bool, slow_ms: float) -> None:
    """A change reaches the disk later than the nodes; votes wait for it, and do not change to and fro."""
    world = lab(nodes, witness=True, static=static)
    began = world.now
    FaultInjector(world).inject(Fault(FaultKind.SAN_SLOW, amount=slow_ms))
    assert asked(world, ONLY).ok
    wait(world, 10)
    assert votes(world) == ALONE
    assert len(since(world, began, FactKind.VOTES_CHANGED)) <= nodes + 1


@pytest.mark.conforms("disk-only")
def test_an_array_that_is_gone_for_a_moment_costs_no_vm() -> None:
    """A write to the disk gets no answer, so the disk is taken anew; until then the last proof counts for quorum."""
    world = disk_only(3)
    injector, first, began = FaultInjector(world), leader(world), world.now
    first.deliver(ev.Requested(9, ev.SetNodeWeight(NodeId(1), 0)))
    injector.inject(Fault(FaultKind.SAN_KILL))
    wait(world, 0.2)
    injector.inject(Fault(FaultKind.SAN_START))
    wait(world, 60)
    assert since(world, began, FactKind.QUORUM_LOST) == []
    assert since(world, began, FactKind.GROUP_ASSIGNED) == []
    assert leader(world) is first


@pytest.mark.conforms("disk-only")
def test_the_disk_is_given_to_a_node_that_can_reach_it() -> None:
    """The node that would be next has no path to the array: a leader that leaves hands over to another one."""
    world = disk_only(3)
    first, began = leader(world).node, world.now
    others = sorted(node for node in world.machines if node != first)
    FaultInjector(world).inject(Fault(FaultKind.CUT_ARRAY, f"HyperV-{others[0]}"))
    wait(world, 30)
    assert asked(world, ev.StopNode(first), node=first).ok
    wait(world, 20)
    assert leader(world).node == others[1]
    assert since(world, began, FactKind.QUORUM_LOST) == []


@pytest.mark.conforms("disk-only")
def test_node_weight_means_nothing_while_the_disk_has_the_only_vote() -> None:
    """A node of weight 0 leads as well as any other, and takes over from one that leaves."""
    world = disk_only(2)
    first, began = leader(world).node, world.now
    other = next(node for node in world.machines if node != first)
    assert asked(world, ev.SetNodeWeight(other, 0)).ok
    assert asked(world, ev.StopNode(first), node=first).ok
    wait(world, 20)
    assert leader(world).node == other
    assert since(world, began, FactKind.QUORUM_LOST) == []
    reply = asked(world, ev.SetQuorum(False))
    assert (reply.ok, reply.code) == (False, "quorum"), "nobody who is up may have a vote"
    assert votes(world) == ALONE


@pytest.mark.conforms("disk-only")
def test_an_evicted_node_does_not_win_the_disk() -> None:
    """The node was away when it was evicted. It reads that on the disk, and does not lead."""
    world = disk_only(3)
    gone = next(node for node in world.machines if node != leader(world).node)
    world.machines[gone].kill()
    wait(world, 40)
    assert asked(world, ev.EvictNode(gone)).ok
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
