"""Votes while the witness is slow, and node failures in the middle of a vote change."""

import pytest

from model import operations as op
from model.cluster.definition import FileWitnessKind
from model.cluster.vocabulary import US_PER_MS, US_PER_S
from model.history.facts import FactKind
from model.scenario.faults import HealLinks, KillProcess, PartitionNodes, StartProcess, WipeNode
from node.core.interface import events as ev
from node.core.interface.requests import Request
from sim.checkers.lab import CheckedWorld
from sim.faults.injector import FaultInjector
from sim.faults.run_seed import Plan
from sim.world.machine import Machine
from tests.sim.slow_links import delay_array

WINDOW_EVENTS = 6
"""Number of events from the start of a vote change until the following change has concluded."""


def _changes(world: CheckedWorld) -> int:
    return sum(fact.kind is FactKind.VOTES_CHANGED for fact in world.facts)


def _leader(world: CheckedWorld) -> Machine | None:
    leaders = [m for m in world.machines.values() if m.alive and m.core.state.leads and m.core.quorum.held]
    return max(leaders, key=lambda m: m.core.state.term, default=None)


@pytest.mark.parametrize("slow_ms", [300, 1500, 4000])
def test_slow_array_changes_no_votes(slow_ms: int) -> None:
    """A slow reply is not a failure."""
    world = CheckedWorld(Plan(nodes=2, vms=1).definition(), seed=1)
    world.start()
    world.run_for(60 * US_PER_S)
    before = _changes(world)
    delay_array(world, slow_ms * US_PER_MS)
    world.run_for(120 * US_PER_S)
    delay_array(world, 0)
    world.run_for(60 * US_PER_S)
    assert _changes(world) == before
    assert _leader(world) is not None


def test_unusable_witness_loses_its_vote_until_it_returns() -> None:
    """It gets the same timeout as a silent node."""
    world = CheckedWorld(Plan(nodes=2, vms=1).definition(), seed=1)
    world.start()
    world.run_for(60 * US_PER_S)
    leader = _leader(world)
    assert leader is not None
    assert leader.core.state.log.configuration.witness
    world.array.kill()
    world.run_for(40 * US_PER_S)
    assert not leader.core.state.log.configuration.witness
    world.array.restart()
    world.run_for(60 * US_PER_S)
    assert leader.core.state.log.configuration.witness
    assert leader.core.state.log.configuration.votes == 3


def _arbitrating_slowly() -> CheckedWorld:
    """Return a three-node, four-vote lab whose leader is cut off while a follower arbitrates on a slow array."""
    world = CheckedWorld(Plan(nodes=3, vms=1, profile="ws2008r2").definition(), seed=1)
    world.start()
    world.run_for(60 * US_PER_S)
    leader = _leader(world)
    assert leader is not None
    delay_array(world, 3400 * US_PER_MS)
    FaultInjector(world).inject(PartitionNodes(side=(leader.name,)))
    world.run_for(30 * US_PER_S)
    assert _leader(world) is None
    assert _arbitrates(world)
    return world


def _arbitrates(world: CheckedWorld) -> bool:
    return any(m.core.witness is not None and m.core.witness.arbitrating for m in world.machines.values())


def test_candidate_waits_for_its_vote_on_slow_witness() -> None:
    world = _arbitrating_slowly()
    world.run_for(35 * US_PER_S)
    assert _leader(world) is not None


def test_reconnected_voters_do_not_wait_for_arbitration() -> None:
    """Arbitration on a slow array takes most of a minute, but three of four votes are a quorum without it."""
    world = _arbitrating_slowly()
    FaultInjector(world).inject(HealLinks())
    world.run_for(3 * US_PER_S)
    assert _arbitrates(world)
    assert _leader(world) is not None
    delay_array(world, 0)
    world.run_for(60 * US_PER_S)
    assert not world.checker.problems()


def test_node_with_prevented_quorum_does_not_block_election() -> None:
    """The other node forms the cluster with the witness."""
    world = CheckedWorld(Plan(nodes=2, vms=1).definition(), seed=1)
    world.start()
    world.run_for(60 * US_PER_S)
    injector = FaultInjector(world)
    for name in ("HyperV-2", "HyperV-1"):
        injector.inject(KillProcess(name))
    injector.inject(StartProcess("HyperV-2", "prevent-quorum"))
    world.run_for(US_PER_S)
    injector.inject(StartProcess("HyperV-1"))
    world.run_for(60 * US_PER_S)
    assert _leader(world) is not None
    assert not world.checker.problems()


def test_wiped_node_does_not_count_as_reachable_voter() -> None:
    """Its vote was lost with its store, so two nodes with five configured votes need the file share immediately."""
    plan = Plan(nodes=4, vms=1, profile="ws2008r2", file_witness=FileWitnessKind.FILE_SHARE)
    world = CheckedWorld(plan.definition(), seed=1)
    world.start()
    world.run_for(60 * US_PER_S)
    leader = _leader(world)
    assert leader is not None
    dead, wiped = [machine.name for machine in world.machines.values() if machine is not leader][:2]
    injector = FaultInjector(world)
    for name in (dead, wiped):
        injector.inject(KillProcess(name))
    world.run_for(60 * US_PER_S)
    injector.inject(WipeNode(wiped))
    injector.inject(StartProcess(wiped))
    world.run_for(4 * US_PER_S)
    assert {member.id for member in leader.core.replica.database.members.values() if not member.up} == {
        machine.node for machine in world.machines.values() if machine.name == dead
    }


def _in_a_change_of_votes(events: int) -> tuple[CheckedWorld, Machine, Machine]:
    """Kill one of three nodes, then the array. Run `events` events past the start of the resulting vote change."""
    world = CheckedWorld(Plan(nodes=3, vms=1).definition(), seed=1)
    world.start()
    world.run_for(60 * US_PER_S)
    leader = _leader(world)
    assert leader is not None
    dead, other = (m for m in world.machines.values() if m is not leader)
    dead.kill()
    world.run_for(60 * US_PER_S)
    assert {v.node for v in leader.core.state.log.configuration.voters} == {leader.node, other.node}
    world.array.kill()
    while len(leader.core.state.log.quorums) == 1:
        world.run_for(50)  # microseconds; a message takes at least 200
    until = world.events + events
    while world.events < until:
        world.run_for(10)
    return world, other, dead


@pytest.mark.parametrize("events", range(0, 18, 2))
def test_cluster_recovers_when_voter_dies_during_vote_change(events: int) -> None:
    """The leader, the witness and a returning node recover if they have a majority of the last committed votes.

    They lack one only briefly: while two nodes vote without the witness, before one of the two gives up its vote.
    """
    world, other, dead = _in_a_change_of_votes(events)
    survivors = {machine.node for machine in world.machines.values()} - {other.node}
    other.kill()
    world.run_for(5_000)  # an acknowledgement that is already on its way can still commit the change
    enough = world.checker.votes_of(survivors, witness=True)
    world.array.restart()
    dead.start()
    world.run_for(90 * US_PER_S)
    assert (_leader(world) is not None) is (enough is not None), enough
    assert enough is not None or 0 < events < WINDOW_EVENTS


def test_vote_change_is_reverted_when_new_voter_dies() -> None:
    """The only other voter must keep quorum."""
    world = CheckedWorld(Plan(nodes=2, vms=1, witness=False).definition(), seed=1)
    world.start()
    world.run_for(60 * US_PER_S)
    leader = _leader(world)
    assert leader is not None
    other = next(machine for machine in world.machines.values() if machine is not leader)
    other.kill()
    world.run_for(60 * US_PER_S)
    other.start()
    log = leader.core.state.log
    alone = log.configuration
    assert [voter.node for voter in alone.voters] == [leader.node]
    world.run_for(30 * US_PER_S)
    # Move the vote to the other node, which gets its vote before the leader's is removed.
    leader.deliver(ev.Requested(1, Request(op.SetNode(leader.name, 0))))
    while len(log.quorums) == 1:
        world.run_for(50)
    assert log.configuration.votes == 2
    other.kill()
    world.run_for(60 * US_PER_S)
    assert log.quorums == (alone,)
    assert leader.core.state.leads
    assert leader.core.quorum.held
