"""When a missing leader, a lost quorum or an unusual vote passes, and when it does not."""

import pytest

from model import operations as op
from model.cluster.vocabulary import Instant
from model.history.facts import Fact, FactKind
from model.values import replace
from node.core.interface.commands import NodeUp
from node.core.interface.effects import Send
from node.core.interface.messages import Entry, Heartbeat, TimeoutNow
from sim.checkers.committed_log import CommittedLog
from sim.checkers.exemptions import Exemption
from sim.checkers.lab import CheckedWorld
from sim.checkers.liveness import MajorityChecker
from sim.checkers.survivors import MAX_NODES, SurvivorChecker
from sim.faults.labs import Plan
from sim.world.machine import Machine
from tests.sim.exemptions.sides import excused, reported, started
from tests.sim.lab import leader, perform, wait
from tests.sim.votes.voters import followers

THREE_NODES = Plan(nodes=3, vms=0, witness=False).definition()
TWO_NODES_AND_WITNESS = Plan(nodes=2, vms=0).definition()
CALM_S = 60
"""Longer than any recovery."""


def calm(world: CheckedWorld) -> MajorityChecker:
    """Return a checker that has seen no disturbance for a long time."""
    checker = MajorityChecker(world)
    wait(world, CALM_S)
    return checker


def loss_of_quorum(world: CheckedWorld, machine: Machine) -> Fact:
    return Fact(FactKind.QUORUM_LOST, world.now, machine.node, "it has no evidence")


def test_majority_may_lack_a_leader_only_just_after_a_transfer() -> None:
    world = started(THREE_NODES)
    checker = calm(world)
    first, successor = leader(world), followers(world)[0]
    term = first.core.state.term
    world.checker.message_sent(first, Send(successor.node, TimeoutNow(term)))
    first.core.state.resign("it hands over")
    successor.core.state.see_term(term + 1, "it takes over")
    with excused(world, Exemption.LEADERSHIP_TRANSFER):
        checker._poll()
    world.now = Instant(world.now + 2 * successor.timing.delay)
    with reported(world, "there is no leader"):
        checker._poll()


@pytest.mark.parametrize("survivor_is_evicted", [True, False])
def test_disk_only_cluster_may_lack_a_leader_only_if_its_survivor_is_evicted(survivor_is_evicted: bool) -> None:
    world = started(TWO_NODES_AND_WITNESS)
    member, (evicted,) = leader(world), followers(world)
    perform(world, op.SetQuorum("disk-only"), op.RemoveNode(evicted.name))
    wait(world, 5)
    if survivor_is_evicted:
        member.kill()
        with excused(world, Exemption.ONLY_EVICTED_CAN_LEAD):
            calm(world)
    else:
        evicted.kill()
        checker = calm(world)
        member.core.state.resign("for no reason")
        with reported(world, "there is no leader"):
            checker._poll()


def test_survivor_may_lose_quorum_only_if_the_timing_changed_with_the_fault() -> None:
    world = started(THREE_NODES)
    checker = calm(world)
    victim, survivor = followers(world)
    victim.kill()
    checker._poll()
    earlier_timing = replace(survivor.timing, delay=survivor.timing.delay // 2)
    survivor.past_timings = [(0, earlier_timing)]
    with reported(world, "lost quorum, although"):
        checker._quorum_lost(loss_of_quorum(world, survivor))
    survivor.past_timings = [(world.now, earlier_timing)]
    with excused(world, Exemption.FAULT_DURING_TIMING_CHANGE):
        checker._quorum_lost(loss_of_quorum(world, survivor))


def test_survivor_may_lose_quorum_only_while_the_other_node_can_defend_the_witness() -> None:
    world = started(TWO_NODES_AND_WITNESS)
    checker = calm(world)
    holder, (survivor,) = leader(world), followers(world)
    holder.crash_in = 1_000  # it still runs, but does not count as healthy
    checker._poll()
    with excused(world, Exemption.WITNESS_DEFENDED):
        checker._quorum_lost(loss_of_quorum(world, survivor))
    holder.kill()
    checker._poll()
    with reported(world, "lost quorum, although"):
        checker._quorum_lost(loss_of_quorum(world, survivor))


def test_follower_may_lose_quorum_in_a_calm_lab_only_if_the_other_voters_were_away() -> None:
    world = started(THREE_NODES)
    wait(world, CALM_S)
    follower, other = followers(world)
    other.started_at = world.now
    with reported(world, "nothing has been wrong"):
        world.record(loss_of_quorum(world, follower))
    leader(world).started_at = world.now
    with excused(world, Exemption.OUTDATED_VOTER_SET):
        world.record(loss_of_quorum(world, follower))


def test_follower_with_a_leader_may_grant_a_pre_vote_only_for_the_term_of_a_transfer() -> None:
    world = started(THREE_NODES)
    voter, candidate = followers(world)
    term = voter.core.state.term + 1
    checker = world.checker._raft.pre_votes
    checker.requested(candidate, term, transfer=True)
    with excused(world, Exemption.PRE_VOTE_FOR_TRANSFER):
        checker.granted(voter, candidate.node, term)
    with reported(world, "can reach its leader"):
        checker.granted(voter, candidate.node, term + 1)


def test_leader_may_claim_quorum_on_old_evidence_only_if_it_has_just_lost_the_witness(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world = started(TWO_NODES_AND_WITNESS)
    beats: list[Heartbeat] = []
    with monkeypatch.context() as patch:
        patch.setattr(world.checker, "published", lambda _, beat: beats.append(beat))
        wait(world, 2)
    claim = [beat for beat in beats if beat.quorum][-1]
    machine = leader(world)
    monkeypatch.setattr(type(machine.core.quorum), "evidence", Instant(0))
    with reported(world, "claims quorum"):
        world.checker.published(machine, claim)
    monkeypatch.setattr(machine.core, "witness", None)
    with excused(world, Exemption.WITNESS_JUST_LOST):
        world.checker.published(machine, claim)
    world.checker._raft._witness_held_at[machine.node] -= 2 * machine.timing.sticky
    with reported(world, "claims quorum"):
        world.checker.published(machine, claim)


def test_commit_may_count_a_store_without_the_entry_only_if_that_store_was_wiped() -> None:
    world = started(THREE_NODES)
    core = leader(world).core
    for machine in followers(world):
        machine.saved = replace(machine.saved, entries=())
    with reported(world, "no quorum"):
        world.checker._raft._committed_by(core, core.state.log.quorums, core.state.commit - 1)
    wiped = followers(world)[0]
    wiped.kill()
    wiped.wipe()
    with excused(world, Exemption.COMMIT_ON_LOST_STORE):
        world.checker._raft._committed_by(core, core.state.log.quorums, core.state.commit - 1)


def test_election_is_checked_unless_its_winner_has_seen_a_later_term() -> None:
    world = started(THREE_NODES)
    winner = followers(world)[0]
    term = winner.core.state.term + 1
    election = Fact(FactKind.LEADER_ELECTED, world.now, winner.node, "it has no votes", (("term", term),))
    winner.core.state.see_term(term, "it campaigns")
    with reported(world, "without a quorum of votes"):
        world.record(election)
    winner.core.state.see_term(term + 1, "another node campaigns")
    with excused(world, Exemption.LATE_ELECTION):
        world.record(election)


def test_incarnation_may_be_admitted_again_only_by_an_entry_of_another_force_epoch() -> None:
    world = started(THREE_NODES)
    raft, core = world.checker._raft, leader(world).core
    command = NodeUp(core.me, core.incarnation, core.state.store)
    entry = Entry(core.state.commit + 1, core.state.term, command)
    with excused(world, Exemption.INHERITED_ADMISSION):
        raft._joined(command, entry, CommittedLog(core.state.log.configuration))
    own_log = raft._histories.of(entry.term)
    own_log.incarnations.clear()  # as if the first admission had been in another epoch's log
    with reported(world, "admitted again"):
        raft._joined(command, entry, own_log)


def test_survivors_are_checked_up_to_the_size_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    largest = started(Plan(nodes=MAX_NODES, vms=0).definition())
    too_large = started(Plan(nodes=MAX_NODES + 1, vms=0).definition())
    monkeypatch.setattr(SurvivorChecker, "_ways", lambda *_: [])  # no election can be won
    with reported(largest, "could not form a cluster"):
        perform(largest, op.SetNode("HyperV-2", weight=0))
    with excused(too_large, Exemption.TOO_MANY_SURVIVOR_SETS):
        perform(too_large, op.SetNode("HyperV-2", weight=0))
