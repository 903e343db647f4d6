"""Quorum counts voters by store and the witness only while it is usable; with a witness, three votes remain."""

import pytest

from model import operations as op
from model.cluster.definition import FileWitnessKind
from model.cluster.vocabulary import NodeId
from model.history.facts import FactKind
from model.scenario.faults import HoldPath, KillProcess, StartProcess, WipeNode
from node.core.interface import events as ev
from node.core.interface.requests import Request
from node.core.leader.planner import Planner
from node.core.leave import Leaving
from node.core.membership.node_status import NodeStatusTracker
from sim.checkers.lab import CheckedWorld
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from sim.world.machine import Machine
from tests.sim.lab import leader, running, send_request, since, votes, wait
from tests.sim.regressions import fails_with
from tests.sim.votes.voters import STATIC, followers

SHARE = FileWitnessKind.FILE_SHARE


def restart_wiped(world: CheckedWorld, machine: Machine) -> None:
    """Restart a node with an empty store."""
    for kind in (KillProcess, WipeNode, StartProcess):
        FaultInjector(world).inject(kind(machine.name))


@pytest.mark.parametrize("witness", [None, SHARE])
@pytest.mark.parametrize("stop_leader", [False, True])
def test_stopped_node_keeps_the_third_vote(witness: FileWitnessKind | None, stop_leader: bool) -> None:
    """One of two nodes stops gracefully; both nodes and the witness still have a vote."""
    world = running(Plan(nodes=2, vms=2, file_witness=witness))
    stopped = leader(world) if stop_leader else followers(world)[0]
    assert send_request(world, op.Stop(stopped.name), node=stopped.node, seconds=30).ok
    assert stopped.exited
    assert votes(world) == ({1, 2}, True)


def test_two_of_three_nodes_that_stop_together_leave_three_votes() -> None:
    """The witness has no vote at first. It gets one before the second node's vote could be removed."""
    world = running(Plan(nodes=3, vms=0))
    stopped = followers(world)
    for machine in stopped:
        machine.deliver(ev.Requested(9, Request(op.Stop(machine.name))))
    wait(world, 30)
    assert [machine.replies[9].ok for machine in stopped] == [True, True]
    nodes, witness = votes(world)
    assert (len(nodes), witness) == (2, True)


def test_isolated_node_keeps_the_third_vote() -> None:
    """With compute resiliency a failed node is first isolated. That must not remove the vote either."""
    world = running(Plan(nodes=2, vms=2, profile="ws2016"), 1, 2)
    failed = followers(world)[0]
    failed.kill()
    wait(world, 60)
    assert leader(world).core.replica.database.members[failed.node].isolated
    assert votes(world) == ({1, 2}, True)


@pytest.mark.parametrize("dead_for_s", [0, 5, 60])
def test_stop_with_dynamic_quorum_succeeds_without_the_witness(dead_for_s: int) -> None:
    """Once the witness has failed, its vote and the stopped node's are removed; the last node keeps quorum."""
    world = running(Plan(nodes=2, vms=0, file_witness=SHARE))
    began, stopped = world.now, followers(world)[0]
    FaultInjector(world).inject(KillProcess("witness"))
    wait(world, dead_for_s)
    reply = send_request(world, op.Stop(stopped.name), node=stopped.node, seconds=130)
    assert reply.ok
    assert since(world, began, FactKind.QUORUM_LOST) == []
    assert votes(world) == ({leader(world).node}, False)


@pytest.mark.parametrize("stop_leader", [False, True])
def test_stop_with_static_quorum_is_refused_when_the_witness_is_dead(stop_leader: bool) -> None:
    """The refusal is immediate, and names status 5925 and the remedy."""
    world = running(Plan(nodes=2, vms=2, file_witness=SHARE, properties=STATIC))
    FaultInjector(world).inject(KillProcess("witness"))
    wait(world, 60)
    began, node = world.now, (leader(world) if stop_leader else followers(world)[0]).node
    reply = send_request(world, op.Stop(str(node)), node=node, seconds=1)
    assert (reply.ok, reply.code) == (False, "quorum")
    assert "restore the witness first (status 5925)" in reply.text
    assert since(world, began, FactKind.NODE_LEAVING) == []


@pytest.mark.parametrize("kind", ["stop", "weight", "evict"])
def test_request_is_refused_when_quorum_would_rest_on_a_wiped_voter(kind: str) -> None:
    """The wiped node is reachable, but cannot cast the vote of its lost store."""
    world = running(Plan(nodes=3, vms=0, witness=False, properties=STATIC))
    wiped, other = followers(world)
    restart_wiped(world, wiped)
    peer = leader(world).core.beats.peers[wiped.node]
    while peer.store != wiped.saved.store:
        wait(world, 0.001)
    node = NodeId(other.node)
    requests: dict[str, op.Operation] = {
        "stop": op.Stop(str(node)),
        "weight": op.SetNode(str(node), 0),
        "evict": op.RemoveNode(str(node)),
    }
    reply = send_request(world, requests[kind], node=node, seconds=1)
    assert (reply.ok, reply.code) == (False, "quorum")


@fails_with(NodeStatusTracker, "is_present", " and alive[1] == voter.store", "")
def test_wiped_voter_is_not_present() -> None:
    """Voters were compared by node, so a request was accepted that cost quorum."""
    test_request_is_refused_when_quorum_would_rest_on_a_wiped_voter("weight")


@fails_with(Planner, "_is_kept", " and self.", " and self._resiliency.votes(member) and self.")
def test_isolation_does_not_remove_the_third_vote() -> None:
    """With compute resiliency, the last node was left with the only vote."""
    test_isolated_node_keeps_the_third_vote()


@fails_with(Leaving, "refusal", "self._planner.witness_is_available(self._out.now)", "True")
def test_stop_does_not_count_a_dead_witness() -> None:
    """The stop was accepted, and timed out after the VMs had moved."""
    test_stop_with_static_quorum_is_refused_when_the_witness_is_dead(stop_leader=False)


@fails_with(Planner, "_quorum_without", "answered and ", "")
def test_stop_does_not_count_a_witness_that_has_just_died() -> None:
    """The leader notices that failure only at its next check, when the stopped node is already gone."""
    test_stop_with_dynamic_quorum_succeeds_without_the_witness(dead_for_s=0)


@pytest.mark.parametrize("stall_s", [7, 8, 9])
def test_witness_is_usable_as_soon_as_a_long_stall_ends(stall_s: int) -> None:
    """A check that has waited through the stall renews no lease. Two such stalls used to cost the witness its vote."""
    world = running(Plan(4, 0))
    head = leader(world)
    FaultInjector(world).inject(HoldPath(head.name, delay_s=stall_s))
    wait(world, stall_s + 0.1)
    assert head.core.witness is not None
    assert head.core.witness.lease_until() - head.clock() > 2 * head.timing.delay
