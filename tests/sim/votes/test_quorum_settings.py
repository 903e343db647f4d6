"""Changing NodeWeight and the use of the witness while the cluster runs. A refused change has no effect."""

from typing import Any

import pytest

from model import operations as op
from model.cluster.definition import FileWitnessKind
from model.cluster.vocabulary import US_PER_S, NodeId
from model.history.facts import FactKind
from model.scenario.faults import CutLinks, HealLinks
from node.core.interface import events as ev
from node.core.interface.requests import Request
from sim.checkers.lab import CheckedWorld
from sim.checkers.liveness import MajorityChecker
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from tests.sim.lab import database, leader, owners, send_request, since, votes, wait
from tests.sim.votes.quorum_labs import STATIC, lab

ONE, TWO, THREE = NodeId(1), NodeId(2), NodeId(3)


@pytest.mark.conforms("node-weight")
def test_node_weight_removes_and_restores_vote() -> None:
    """With NodeWeight 0 the node stays a member and keeps its VMs. The witness keeps the vote count odd."""
    world = lab(3, witness=True)
    began, before = world.now, owners(world)
    assert votes(world) == ({1, 2, 3}, False)
    reply = send_request(world, op.SetNode("HyperV-3", 0))
    assert (reply.ok, reply.text) == (True, "NodeWeight of HyperV-3 is 0")
    assert votes(world) == ({1, 2}, True)
    assert owners(world) == before
    (fact,) = since(world, began, FactKind.QUORUM_CHANGED)
    assert (fact.get("peer"), fact.get("weight")) == (3, 0)
    assert send_request(world, op.SetNode("HyperV-3", 1)).ok
    assert votes(world) == ({1, 2, 3}, False)


@pytest.mark.conforms("node-weight")
def test_leader_with_weight_zero_hands_over_and_keeps_its_vms() -> None:
    """A leader never removes its own vote; its successor does."""
    world = lab(3, witness=False)
    first, before = leader(world).node, owners(world)
    assert send_request(world, op.SetNode(str(first), 0)).ok
    assert leader(world).node != first
    assert first not in votes(world)[0]
    assert owners(world) == before


def test_checker_tolerates_leaderless_moment_of_handover() -> None:
    """The checker runs before every fault, which may be after the resignation and before the next election."""
    world = lab(3, witness=False)
    MajorityChecker(world)
    wait(world, 60)
    first = leader(world)
    first.deliver(ev.Requested(9, Request(op.SetNode(first.name, 0))))
    led = set[bool]()
    while first.core.state.leads or not any(machine.core.state.leads for machine in world.machines.values()):
        world.run_until(world._heap[0].at)
        led.add(any(machine.core.state.leads for machine in world.machines.values()))
        world.disturbances.disturbed()
    assert led == {False, True}


@pytest.mark.conforms("node-weight")
def test_static_votes_change_only_on_request() -> None:
    """The change applies immediately, even to a node that is down."""
    world = lab(5, witness=False, static=True)
    world.machines[NodeId(5)].kill()
    wait(world, 60)
    assert votes(world) == ({1, 2, 3, 4, 5}, False)
    assert send_request(world, op.SetNode("HyperV-5", 0)).ok
    assert votes(world) == ({1, 2, 3, 4}, False)
    world.machines[NodeId(5)].start()
    wait(world, 60)
    assert votes(world) == ({1, 2, 3, 4}, False)
    assert send_request(world, op.SetNode("HyperV-5", 1)).ok
    assert votes(world) == ({1, 2, 3, 4, 5}, False)


@pytest.mark.parametrize("weight", [-1, 2, 7])
@pytest.mark.conforms("node-weight")
def test_weight_other_than_zero_or_one_is_refused(weight: Any) -> None:
    world = lab(3, witness=True)
    before = database(world), votes(world)
    for node in (ONE, TWO, THREE):
        reply = send_request(world, op.SetNode("HyperV-2", weight), node=node, seconds=5)
        assert (reply.ok, reply.code) == (False, "invalid")
        assert "one of 0, 1" in reply.text
    assert (database(world), votes(world)) == before
    assert send_request(world, op.SetNode("HyperV-9", 0), seconds=5).code == "unknown-node"


@pytest.mark.conforms("node-weight")
def test_weight_change_that_would_lose_quorum_is_refused() -> None:
    """With static quorum and two of three nodes up, it would leave one of two votes."""
    world = lab(3, witness=False, static=True)
    world.machines[THREE].kill()
    wait(world, 60)
    before = database(world), votes(world)
    reply = send_request(world, op.SetNode("HyperV-2", 0), seconds=5)
    assert (reply.ok, reply.code) == (False, "quorum")
    assert "quorum would be lost" in reply.text
    assert (database(world), votes(world)) == before
    assert send_request(world, op.SetNode("HyperV-3", 0)).ok, "removing the dead node's vote should be allowed"
    assert votes(world) == ({1, 2}, False)


@pytest.mark.conforms("node-weight")
def test_last_vote_cannot_be_removed() -> None:
    world = lab(3, witness=False)
    for node in (ONE, TWO):
        assert send_request(world, op.SetNode(str(node), 0)).ok
    before = database(world), votes(world)
    assert before[1] == ({3}, False)
    reply = send_request(world, op.SetNode("HyperV-3", 0), seconds=5)
    assert (reply.ok, reply.code) == (False, "quorum")
    assert (database(world), votes(world)) == before


@pytest.mark.conforms("quorum-online", "disk-majority")
@pytest.mark.parametrize("static", [False, True])
def test_witness_can_be_disabled_and_enabled_again(static: bool) -> None:
    """Set-ClusterQuorum -NodeMajority, and back."""
    world = lab(4, witness=True, static=static)
    before = owners(world)
    assert votes(world) == ({1, 2, 3, 4}, True)
    reply = send_request(world, op.SetQuorum("none"))
    assert (reply.ok, reply.text) == (True, "only the nodes have votes")
    nodes, witness = votes(world)
    assert (len(nodes), witness) == (4 if static else 3, False)
    assert send_request(world, op.SetQuorum("configured")).ok
    assert votes(world) == ({1, 2, 3, 4}, True)
    assert owners(world) == before


@pytest.mark.conforms("quorum-online", "disk-majority")
def test_disabling_witness_is_refused_while_quorum_needs_it() -> None:
    """With static quorum and one of two nodes dead, the witness provides the second vote."""
    world = lab(2, witness=True, static=True)
    world.machines[TWO if leader(world).node == ONE else ONE].kill()
    wait(world, 90)
    before = database(world), votes(world)
    reply = send_request(world, op.SetQuorum("none"), seconds=5)
    assert (reply.ok, reply.code) == (False, "quorum")
    assert (database(world), votes(world)) == before


@pytest.mark.conforms("quorum-online", "node-majority")
def test_enabling_witness_is_refused_when_lab_has_none() -> None:
    world = lab(3, witness=False)
    before = database(world)
    reply = send_request(world, op.SetQuorum("configured"), seconds=5)
    assert (reply.ok, reply.code) == (False, "refused")
    assert database(world) == before


@pytest.mark.conforms("node-weight")
@pytest.mark.parametrize("kind", [None, FileWitnessKind.FILE_SHARE, FileWitnessKind.CLOUD])
def test_leader_with_weight_zero_hands_witness_to_successor(kind: FileWitnessKind | None) -> None:
    """Two nodes and a witness, with static votes.

    The only voting node temporarily cannot reach the witness, so the other node leads. It hands over after the repair.
    """
    world = CheckedWorld(Plan(nodes=2, vms=2, file_witness=kind, properties=STATIC).definition(), 1)
    world.start()
    wait(world, 60)
    first = leader(world).node
    successor = TWO if first == ONE else ONE
    assert send_request(world, op.SetNode(str(first), 0)).ok
    assert votes(world) == ({int(successor)}, True)
    injector, cut = FaultInjector(world), world.now
    injector.inject(CutLinks(f"HyperV-{successor}", ("array" if kind is None else "witness",)))
    while world.now < cut + 300 * US_PER_S:
        leads = injector.leader()
        if leads is not None and leads.node == first:
            break
        world.run_for(US_PER_S // 10)
    assert leader(world).node == first
    injector.inject(HealLinks())
    began = world.now
    wait(world, 60)
    assert leader(world).node == successor
    assert since(world, began, FactKind.QUORUM_LOST) == []
    assert len(owners(world)) == len(world.definition.groups)
    assert world.checker.problems() == []
