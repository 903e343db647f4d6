"""Votes while the witness is slow, and nodes that die in the middle of a change of votes."""

from __future__ import annotations

import pytest

from model.cluster.definition import FileWitnessKind
from model.cluster.vocabulary import US_PER_MS, US_PER_S
from model.history.facts import FactKind
from model.scenario.faults import Fault, FaultKind
from node.core.interface import events as ev
from node.core.interface.operator_requests import SetNodeWeight
from sim.checkers.lab import Lab
from sim.faults.injector import FaultInjector
from sim.faults.run_seed import Plan
from sim.world.machine import Machine

MOMENT = 6
"""So many events after a change of votes began, the next one has been concluded."""


def _changes(world: Lab) -> int:
    return sum(fact.kind is FactKind.VOTES_CHANGED for fact in world.facts)


def _leader(world: Lab) -> Machine | None:
    leaders = [m for m in world.machines.values() if m.alive and m.core.state.leads and m.core.quorum.held]
    return max(leaders, key=lambda m: m.core.state.term, default=None)


@pytest.mark.parametrize("slow_ms", [300, 1500, 4000])
def test_a_slow_array_takes_no_votes(slow_ms: int) -> None:
    """Votes: a slow answer is no answer yet, not a failure; an idle cluster of two nodes keeps the votes it has."""
    world = Lab(Plan(nodes=2, vms=1).definition(), seed=1)
    world.start()
    world.run_for(60 * US_PER_S)
    before = _changes(world)
    world.array.slow_us = slow_ms * US_PER_MS
    world.run_for(120 * US_PER_S)
    world.array.slow_us = 0
    world.run_for(60 * US_PER_S)
    assert _changes(world) == before
    assert _leader(world) is not None


def test_a_witness_that_stays_away_loses_its_vote_once() -> None:
    """Votes: what cannot be used for as long as a silent node is waited for has no vote, until it can be used again."""
    world = Lab(Plan(nodes=2, vms=1).definition(), seed=1)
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


def _arbitrating_slowly() -> Lab:
    """Three nodes with four votes, the leader cut off from the others, and one of these arbitrates on a slow array."""
    world = Lab(Plan(nodes=3, vms=1, profile="ws2008r2").definition(), seed=1)
    world.start()
    world.run_for(60 * US_PER_S)
    leader = _leader(world)
    assert leader is not None
    world.array.slow_us = 3400 * US_PER_MS
    FaultInjector(world).inject(Fault(FaultKind.PARTITION, side=(leader.name,)))
    world.run_for(30 * US_PER_S)
    assert _leader(world) is None
    assert _arbitrates(world)
    return world


def _arbitrates(world: Lab) -> bool:
    return any(m.core.witness is not None and m.core.witness.arbitrating for m in world.machines.values())


def test_a_vote_on_a_slow_witness_is_a_vote() -> None:
    """Elections: a candidate waits for what it has written to the witness, however long the array takes."""
    world = _arbitrating_slowly()
    world.run_for(30 * US_PER_S)
    assert _leader(world) is not None


def test_voters_that_have_met_again_do_not_wait_for_the_witness() -> None:
    """Elections: arbitration on a slow array takes most of a minute; three nodes of four votes need none of it."""
    world = _arbitrating_slowly()
    FaultInjector(world).inject(Fault(FaultKind.HEAL))
    world.run_for(3 * US_PER_S)
    assert _arbitrates(world)
    assert _leader(world) is not None
    world.array.slow_us = 0
    world.run_for(60 * US_PER_S)
    assert not world.checker.problems()


def test_a_node_that_votes_for_nobody_holds_up_no_election() -> None:
    """Elections: a node started with prevented quorum waits for a cluster; the other one forms it with the witness."""
    world = Lab(Plan(nodes=2, vms=1).definition(), seed=1)
    world.start()
    world.run_for(60 * US_PER_S)
    injector = FaultInjector(world)
    for name in ("HyperV-2", "HyperV-1"):
        injector.inject(Fault(FaultKind.KILL, name))
    injector.inject(Fault(FaultKind.START_PREVENTED, "HyperV-2"))
    world.run_for(US_PER_S)
    injector.inject(Fault(FaultKind.START, "HyperV-1"))
    world.run_for(60 * US_PER_S)
    assert _leader(world) is not None
    assert not world.checker.problems()


def test_a_wiped_node_counts_as_no_voter_within_reach() -> None:
    """Votes: its vote went with its disk, so what two nodes of five votes decide needs the file share's at once."""
    plan = Plan(nodes=4, vms=1, profile="ws2008r2", file_witness=FileWitnessKind.FILE_SHARE)
    world = Lab(plan.definition(), seed=1)
    world.start()
    world.run_for(60 * US_PER_S)
    leader = _leader(world)
    assert leader is not None
    dead, wiped = [machine.name for machine in world.machines.values() if machine is not leader][:2]
    injector = FaultInjector(world)
    for name in (dead, wiped):
        injector.inject(Fault(FaultKind.KILL, name))
    world.run_for(60 * US_PER_S)
    injector.inject(Fault(FaultKind.WIPE, wiped))
    injector.inject(Fault(FaultKind.START, wiped))
    world.run_for(4 * US_PER_S)
    assert {member.id for member in leader.core.replica.database.members.values() if not member.up} == {
        machine.node for machine in world.machines.values() if machine.name == dead
    }


def _in_a_change_of_votes(events: int) -> tuple[Lab, Machine, Machine]:
    """Three nodes and a witness, one node dead, the witness's vote being taken; then so many events more."""
    world = Lab(Plan(nodes=3, vms=1).definition(), seed=1)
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
        world.run_for(50)  # microseconds: a message takes four times that at least
    until = world.events + events
    while world.events < until:
        world.run_for(10)
    return world, other, dead


@pytest.mark.parametrize("events", range(0, 18, 2))
def test_a_voter_that_dies_in_a_change_of_votes_strands_nobody(events: int) -> None:
    """Votes: the leader, the witness and a node that returns go on if they have a majority of the votes last committed.

    They have none for the moment in which two nodes vote without a witness: before one of them goes without its vote.
    """
    world, other, dead = _in_a_change_of_votes(events)
    survivors = {machine.node for machine in world.machines.values()} - {other.node}
    other.kill()
    enough = world.checker.votes_of(survivors, witness=True)
    world.array.restart()
    dead.start()
    world.run_for(90 * US_PER_S)
    assert (_leader(world) is not None) is (enough is not None), enough
    assert enough is not None or 0 < events < MOMENT


def test_a_change_whose_new_voter_dies_is_turned_back() -> None:
    """Votes: a node that dies while it is being given its vote does not take the last one's quorum with it."""
    world = Lab(Plan(nodes=2, vms=1, witness=False).definition(), seed=1)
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
    # An operator wants the vote to be the other node's, which so gets one before this one loses its own.
    leader.deliver(ev.Requested(1, SetNodeWeight(leader.node, 0)))
    while len(log.quorums) == 1:
        world.run_for(50)
    assert log.configuration.votes == 2
    other.kill()
    world.run_for(60 * US_PER_S)
    assert log.quorums == (alone,)
    assert leader.core.state.leads
    assert leader.core.quorum.held
