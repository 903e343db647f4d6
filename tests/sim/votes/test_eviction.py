"""Evicting and adding nodes while the cluster runs. A refused request changes nothing."""

from typing import Literal

import pytest

from model import operations as op
from model.cluster.definition import FileWitnessKind
from model.cluster.vocabulary import NodeId
from model.history.facts import FactKind
from model.scenario.faults import HealLinks, PartitionNodes
from model.status.cluster_view import ClusterView
from model.values import replace
from node.core.interface import events as ev
from node.core.interface.requests import Request
from node.core.quorum.force_quorum import refusal
from node.core.status import view_of
from sim.checkers.lab import CheckedWorld
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from tests.sim.lab import database, leader, owners, send_request, since, votes, wait
from tests.sim.votes.quorum_labs import STATIC, lab

ONE, TWO, THREE = NodeId(1), NodeId(2), NodeId(3)


def test_evicted_node_loses_vote_and_vms() -> None:
    """After Remove-ClusterNode, the node rejoins only when it is added again."""
    world = lab(3, witness=True)
    gone = next(node for node in (ONE, TWO, THREE) if node != leader(world).node)
    began = world.now
    assert send_request(world, op.RemoveNode(str(gone), force=True)).ok
    wait(world, 60)
    nodes, witness = votes(world)
    assert (nodes, witness) == ({1, 2, 3} - {int(gone)}, True)
    assert gone not in owners(world).values()
    assert len(owners(world)) == 3
    (fact,) = since(world, began, FactKind.NODE_EVICTED)
    assert fact.get("peer") == gone
    assert "not in the cluster" in send_request(world, op.Move("D1", str(gone)), seconds=5).text
    assert world.checker.problems() == []
    for machine in (world.machines[gone], leader(world)):
        machine.kill()
        machine.start()
    wait(world, 60)
    assert gone not in votes(world)[0]
    assert gone not in owners(world).values()
    assert since(world, began, FactKind.QUORUM_LOST) == []
    assert send_request(world, op.AddNode(str(gone))).ok
    wait(world, 60)
    assert votes(world) == ({1, 2, 3}, False)
    assert world.checker.problems() == []


@pytest.mark.parametrize("static", [False, True])
def test_evicted_leader_hands_over_without_quorum_loss(static: bool) -> None:
    world = lab(3, witness=True, static=static)
    first, began = leader(world).node, world.now
    assert send_request(world, op.RemoveNode(str(first), force=True)).ok
    wait(world, 60)
    assert leader(world).node != first
    assert first not in votes(world)[0]
    assert first not in owners(world).values()
    assert since(world, began, FactKind.QUORUM_LOST) == []
    assert world.checker.problems() == []


def test_evicting_node_with_vms_requires_drain_or_force() -> None:
    world = lab(3, witness=True)
    before = database(world)
    reply = send_request(world, op.RemoveNode("HyperV-2"), seconds=5)
    assert (reply.ok, reply.code) == (False, "refused")
    assert "drain it first" in reply.text
    assert database(world) == before
    assert send_request(world, op.Pause("HyperV-2", drain=True)).ok
    wait(world, 60)
    assert send_request(world, op.RemoveNode("HyperV-2")).ok
    assert TWO not in votes(world)[0]


def test_eviction_that_would_lose_quorum_is_refused() -> None:
    """With static votes and one of three nodes dead, only the dead node can be evicted."""
    world = lab(3, witness=False, static=True)
    world.machines[THREE].kill()
    wait(world, 60)
    before = database(world), votes(world)
    reply = send_request(world, op.RemoveNode("HyperV-2", force=True), seconds=5)
    assert (reply.ok, reply.code) == (False, "quorum")
    assert (database(world), votes(world)) == before
    assert send_request(world, op.RemoveNode("HyperV-3")).ok
    assert votes(world) == ({1, 2}, False)


def test_last_node_and_unknown_node_cannot_be_evicted() -> None:
    world = lab(2, witness=True)
    world.machines[TWO].kill()
    wait(world, 60)
    before = database(world)
    assert send_request(world, op.RemoveNode("HyperV-1", force=True), seconds=5).code == "quorum"
    assert send_request(world, op.RemoveNode("HyperV-9"), seconds=5).code == "unknown-node"
    assert send_request(world, op.AddNode("HyperV-9"), seconds=5).code == "unknown-node"
    assert database(world) == before


@pytest.mark.parametrize("only", [False, True], ids=["votes", "disk only"])
def test_concurrent_evictions_leave_one_node(only: bool) -> None:
    """Both are requested before either is committed. The second would remove the last node."""
    world = lab(2, witness=True)
    if only:
        assert send_request(world, op.SetQuorum("disk-only")).ok
    first = leader(world)
    for ticket, node in ((8, TWO), (9, ONE)):
        first.deliver(ev.Requested(ticket, Request(op.RemoveNode(str(node), force=True))))
    wait(world, 60)
    members = leader(world).core.replica.database.members.values()
    assert [member.id for member in members if not member.outside] == [ONE]
    assert leader(world).node == ONE
    assert set(owners(world).values()) == {ONE}
    assert world.checker.problems() == []


def test_node_evicted_while_down_does_not_rejoin() -> None:
    """It learns of the eviction from the other nodes, however old its own log is."""
    world = lab(3, witness=False)
    world.machines[THREE].kill()
    wait(world, 60)
    assert send_request(world, op.RemoveNode("HyperV-3")).ok
    wait(world, 10)
    world.machines[THREE].start()
    wait(world, 60)
    assert world.machines[THREE].core.replica.evicted
    assert not world.machines[THREE].core.replica.member
    assert votes(world)[0] <= {1, 2}
    assert THREE not in owners(world).values()


def test_cluster_grows_from_one_node() -> None:
    """A machine marked `outside` runs but has no vote until it is added."""
    definition = Plan(nodes=3, vms=3, witness=True).definition()
    nodes = tuple(replace(node, outside=node.id != ONE) for node in definition.nodes)
    world = CheckedWorld(replace(definition, nodes=nodes), 1)
    world.start()
    wait(world, 60)
    assert votes(world) == ({1}, False)
    assert set(owners(world).values()) == {ONE}
    for node, expected in ((TWO, ({1, 2}, True)), (THREE, ({1, 2, 3}, False))):
        assert send_request(world, op.AddNode(str(node)), node=node).ok, "the new node should accept the request"
        wait(world, 20)
        assert votes(world) == expected
    assert world.checker.problems() == []


def test_forcing_quorum_on_evicted_node_is_refused() -> None:
    """Its own database says that it is not a member. The refusal names the remedy."""
    world = lab(3, witness=True)
    assert send_request(world, op.RemoveNode("HyperV-3", force=True)).ok
    wait(world, 10)
    assert "then add this node" in (refusal(THREE, world.machines[THREE].saved) or "")
    assert refusal(ONE, world.machines[ONE].saved) is None


def test_evicted_node_with_newest_log_helps_elect_successor() -> None:
    """It still has its vote, and no other node can be elected, so it leads and then hands over."""
    world = lab(3, witness=False)
    first = leader(world).node
    gone, other = (node for node in (ONE, TWO, THREE) if node != first)
    injector = FaultInjector(world)
    injector.inject(PartitionNodes(side=(f"HyperV-{other}",)))
    world.machines[first].deliver(ev.Requested(9, Request(op.RemoveNode(str(gone), force=True))))
    state = world.machines[gone].core.state
    before = state.log.last_index
    while state.log.last_index == before:
        world.run_for(100)
    assert state.log.configuration.voters == world.machines[other].core.state.log.configuration.voters
    world.machines[first].kill()
    injector.inject(HealLinks())
    wait(world, 90)
    assert leader(world).node == other
    assert votes(world)[0] == {int(other)}
    assert world.checker.problems() == []


@pytest.mark.parametrize("kind", [None, *FileWitnessKind])
def test_evicted_leader_keeps_witness_until_it_has_a_successor(kind: FileWitnessKind | None) -> None:
    """The other node dies during the eviction, so quorum needs the witness's vote."""
    plan = Plan(nodes=2, vms=1, witness=True, file_witness=kind, properties=STATIC)
    world = CheckedWorld(plan.definition(), 1)
    world.start()
    wait(world, 60)
    first, began = leader(world), world.now
    other = next(machine for machine in world.machines.values() if machine is not first)
    first.deliver(ev.Requested(9, Request(op.RemoveNode(first.name, force=True))))
    other.kill()
    wait(world, 120)
    assert not since(world, began, FactKind.QUORUM_LOST)
    assert leader(world) is first
    other.start()
    wait(world, 60)
    assert leader(world) is other
    assert not since(world, began, FactKind.QUORUM_LOST)


@pytest.mark.parametrize(
    ("nodes", "witness", "static", "weight", "has_vote"),
    [
        (3, False, False, 1, True),
        (3, True, False, 1, True),
        (3, True, False, 0, False),
        (4, False, False, 1, False),  # the new node breaks the tie
        (4, False, True, 1, True),
        (2, True, False, 1, True),
    ],
)
def test_cluster_survives_its_leader_as_soon_as_an_added_node_has_joined(
    nodes: int, witness: bool, static: bool, weight: Literal[0, 1], has_vote: bool
) -> None:
    world = lab(nodes, witness=witness, static=static)
    added = max(node for node in world.machines if node != leader(world).node)
    assert send_request(world, op.RemoveNode(str(added), force=True), seconds=10).ok
    assert send_request(world, op.SetNode(str(added), weight=weight), seconds=1).ok

    def has_joined() -> bool:
        views = {node: view_of(machine.core, machine.clock()) for node, machine in world.machines.items()}
        return ClusterView(world.definition, views).has_joined(added)

    assert not has_joined()
    FaultInjector(world).requests.send(leader(world), op.AddNode(str(added)))
    deadline = world.now + 10_000_000
    while not has_joined():
        assert world.now < deadline
        world.run_for(1_000)
    assert (added in votes(world)[0]) is has_vote
    leader(world).kill()
    wait(world, 40)
    assert view_of(leader(world).core, leader(world).clock()).quorum
