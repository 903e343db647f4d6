"""Election rules in one node core. Section numbers refer to the Raft paper or to Ongaro's dissertation."""

import pytest

from model.cluster.vocabulary import NO_NODE, StoreId
from model.history.facts import FactKind
from model.values import replace
from node.core.interface.commands import Noop
from node.core.interface.effects import Save, Send
from node.core.interface.messages import (
    AppendEntries,
    AppendReply,
    Entry,
    PreVote,
    PreVoteReply,
    RequestVote,
    TimeoutNow,
    VoteReply,
)
from node.core.raft.state import RaftRole
from tests.node.core.harness import NodeHarness, cluster


def test_new_node_waits_for_election_timeout() -> None:
    """Raft 5.2."""
    harness = NodeHarness(cluster())
    assert harness.core.state.role is RaftRole.FOLLOWER
    assert harness.timers["election"] >= harness.timing.detection
    assert harness.sent(PreVote) == []


def test_voter_grants_one_vote_per_term() -> None:
    """Raft 5.2."""
    harness = NodeHarness(cluster())
    harness.wait_out_sticky_time()
    assert harness.vote(2, 2).granted
    assert not harness.vote(3, 2).granted
    assert harness.vote(2, 2).granted, "a duplicate request gets the same reply"
    assert harness.vote(3, 3).granted, "a new term allows a new vote"


def test_vote_is_saved_before_reply() -> None:
    """Raft figure 2."""
    harness = NodeHarness(cluster())
    harness.wait_out_sticky_time()
    assert harness.vote(2, 2).granted
    first = harness.effects[0]
    assert isinstance(first, Save)
    assert first.vote == (2, 2)
    assert any(isinstance(effect, Send) for effect in harness.effects[1:])
    assert (harness.saved.term, harness.saved.voted_for) == (2, 2)


def test_vote_survives_restart() -> None:
    """Raft figure 2."""
    harness = NodeHarness(cluster())
    harness.wait_out_sticky_time()
    assert harness.vote(2, 2).granted
    harness.restart()
    harness.wait_out_sticky_time()
    assert not harness.vote(3, 2).granted
    assert harness.vote(2, 2).granted


def test_candidate_with_outdated_log_is_rejected() -> None:
    """Raft 5.4.1."""
    harness = NodeHarness(cluster())
    harness.wait_out_sticky_time()
    harness.receive(2, AppendEntries(3, 1, 1, 1, (Entry(2, 3, Noop()), Entry(3, 3, Noop())), 1))
    harness.wait_out_sticky_time()
    harness.wait_out_sticky_time()
    assert not harness.vote(3, 9, (2, 9)).granted, "longer, but its last term is older"
    assert not harness.vote(3, 9, (3, 2)).granted, "shorter"
    assert harness.vote(3, 9, (3, 3)).granted, "as new as ours"


def test_follower_with_active_leader_rejects_candidate_and_keeps_term() -> None:
    """Dissertation 4.2.3."""
    harness = NodeHarness(cluster())
    harness.wait_out_sticky_time()
    harness.receive_heartbeat(2, leader=2)
    reply = harness.vote(3, 5)
    assert not reply.granted
    assert harness.core.state.term == 1
    harness.wait(harness.timing.sticky)
    assert harness.vote(3, 5).granted


def test_newer_term_does_not_end_obligation_to_leader() -> None:
    """The leader's lease depends on this node rejecting candidates for the whole sticky time (6.4.1)."""
    harness = NodeHarness(cluster())
    harness.wait_out_sticky_time()
    harness.receive_heartbeat(2, leader=2)
    harness.receive_heartbeat(3, term=2)
    assert (harness.core.state.term, harness.core.state.leader) == (2, NO_NODE)
    assert not harness.vote(3, 3).granted
    harness.fire("election")
    assert harness.sent(PreVote) == [], "it must not campaign either"
    harness.wait(harness.timing.sticky)
    assert harness.vote(3, 3).granted


def test_obligation_ends_when_leader_steps_down() -> None:
    harness = NodeHarness(cluster())
    harness.wait_out_sticky_time()
    harness.receive_heartbeat(2, leader=2)
    harness.receive_heartbeat(3, term=2)
    harness.receive_heartbeat(2, term=2)
    assert harness.vote(3, 3).granted


def test_delayed_candidate_heartbeat_is_not_taken_as_resignation() -> None:
    """A bus can be slower than direct calls, so a candidate's heartbeat can arrive after its first AppendEntries."""
    harness = NodeHarness(cluster())
    harness.wait_out_sticky_time()
    harness.receive_heartbeat(2)
    harness.receive(2, AppendEntries(2, 1, 1, 0, (), 1))
    harness.receive_heartbeat(2, term=2)
    assert not harness.vote(3, 3).granted
    harness.receive_heartbeat(2, leader=2, term=2)
    harness.receive_heartbeat(2, term=2)
    assert harness.vote(3, 3).granted, "this time the leader has resigned"


def test_leadership_transfer_overrides_sticky_leader() -> None:
    """Dissertation 3.10 and 4.2.3."""
    harness = NodeHarness(cluster())
    harness.wait_out_sticky_time()
    harness.receive_heartbeat(2, leader=2)
    assert harness.vote(3, 2, transfer=True).granted


def test_restarted_voter_rejects_candidates_for_sticky_time() -> None:
    """It may have forgotten a leader whose lease depends on it (6.4.1)."""
    harness = NodeHarness(cluster())
    harness.wait(harness.timing.sticky - 1)
    assert not harness.vote(2, 2).granted
    harness.wait(1)
    assert harness.vote(2, 2).granted


def test_pre_vote_changes_neither_term_nor_vote() -> None:
    """Dissertation 9.6."""
    harness = NodeHarness(cluster())
    harness.wait_out_sticky_time()
    assert harness.pre_vote(2, 7).granted
    assert harness.pre_vote(3, 7).granted
    assert not any(isinstance(effect, Save) for effect in harness.effects)
    assert (harness.core.state.term, harness.core.state.voted_for) == (1, 0)


def test_pre_vote_is_rejected_for_old_term_old_log_or_active_leader() -> None:
    """Dissertation 9.6."""
    harness = NodeHarness(cluster())
    harness.wait_out_sticky_time()
    assert not harness.pre_vote(2, 1).granted
    assert not harness.pre_vote(2, 2, (1, 0)).granted
    harness.receive_heartbeat(3, leader=3)
    assert not harness.pre_vote(2, 2).granted


def test_term_is_not_incremented_without_pre_vote_majority() -> None:
    """This keeps a partitioned node from disrupting the cluster (9.6)."""
    harness = NodeHarness(cluster(5))
    harness.wait_out_sticky_time()
    harness.receive_heartbeat(2, 3, 4, 5)
    harness.fire("election")
    assert len(harness.sent(PreVote)) == 4
    harness.receive(2, PreVoteReply(2, True, 1, ""))
    for _ in range(3):
        harness.fire("election")
        assert (harness.core.state.role, harness.core.state.term) == (RaftRole.PRE_CANDIDATE, 1)


def test_candidate_votes_for_itself_and_requests_all_votes() -> None:
    """Raft 5.2."""
    harness = NodeHarness(cluster(5))
    term = harness.campaign(2, 3)
    assert (harness.saved.term, harness.saved.voted_for) == (term, 1)
    assert {message.term for message in harness.sent(RequestVote)} == {term}
    assert len(harness.sent(RequestVote)) == 4


def test_candidate_backs_off_and_resends_requests() -> None:
    """If a round trip outlasted every campaign, no candidate could win (5.6)."""
    harness = NodeHarness(cluster())
    term = harness.campaign(2)
    harness.fire("election")
    assert len(harness.sent(PreVote)) == 2, "the first campaign times out and a new pre-vote starts"
    harness.receive(2, PreVoteReply(term + 1, True, term, ""))
    assert harness.core.state.term == term + 1
    harness.fire("election")
    assert harness.core.state.role is RaftRole.CANDIDATE
    assert len(harness.sent(RequestVote)) == 2
    harness.receive(2, VoteReply(term + 1, True, term + 1, ""))
    assert harness.core.state.leads


def test_duplicate_vote_counts_once() -> None:
    harness = NodeHarness(cluster(5))
    term = harness.campaign(2, 3)
    for _ in range(3):
        harness.receive(2, VoteReply(term, True, term, ""))
    assert harness.core.state.role is RaftRole.CANDIDATE
    harness.receive(3, VoteReply(term, True, term, ""))
    assert harness.core.state.leads


def test_vote_from_older_term_is_ignored() -> None:
    harness = NodeHarness(cluster(3))
    term = harness.campaign(2)
    harness.receive(2, VoteReply(term - 1, True, term, ""))
    assert harness.core.state.role is RaftRole.CANDIDATE


def test_vote_from_wiped_store_is_ignored() -> None:
    """The node may have voted for another candidate with its old store."""
    harness = NodeHarness(cluster(3))
    term = harness.campaign(2)
    harness.receive(2, VoteReply(term, True, term, ""), StoreId(4711))
    assert harness.core.state.role is RaftRole.CANDIDATE
    harness.receive(3, VoteReply(term, True, term, ""))
    assert harness.core.state.leads


def test_wiped_node_does_not_campaign() -> None:
    definition = cluster(3)
    saved = replace(NodeHarness(definition).saved, store=StoreId(4711), snapshot=None, entries=(), term=0)
    harness = NodeHarness(definition, 1, saved)
    harness.wait_out_sticky_time()
    harness.receive_heartbeat(2, 3)
    for _ in range(5):
        harness.fire("election")
        assert harness.sent(PreVote) == []


def test_rejection_with_newer_term_ends_campaign() -> None:
    """Raft 5.1."""
    harness = NodeHarness(cluster(5))
    term = harness.campaign(2, 3)
    harness.receive(4, VoteReply(term, False, term + 5, "a newer term has begun"))
    assert (harness.core.state.role, harness.core.state.term) == (RaftRole.FOLLOWER, term + 5)
    assert harness.saved.term == term + 5


def test_candidate_follows_leader_of_same_term() -> None:
    """Raft 5.2."""
    harness = NodeHarness(cluster(5))
    term = harness.campaign(2, 3)
    harness.receive(4, AppendEntries(term, 1, 1, 1, (), 1))
    assert (harness.core.state.role, harness.core.state.leader) == (RaftRole.FOLLOWER, 4)


def test_leader_steps_down_on_newer_term() -> None:
    """Raft 5.1."""
    harness = NodeHarness(cluster(3))
    term = harness.lead(2)
    harness.receive(3, AppendEntries(term + 1, 1, 1, 1, (), 1))
    assert harness.core.state.role is RaftRole.FOLLOWER
    assert harness.facts(FactKind.LEADER_RESIGNED)


def test_leader_with_lease_rejects_candidates() -> None:
    """Dissertation 6.4.1."""
    harness = NodeHarness(cluster(3))
    term = harness.lead(2)
    harness.echo(2, term=term, leader=1)
    assert harness.core.quorum.has_lease(harness.now)
    assert not harness.vote(3, term + 1, (9, 99)).granted
    assert harness.core.state.leads


def test_new_leader_appends_noop() -> None:
    """Older entries commit only through an entry of the leader's own term (Raft 5.4.2 and 8)."""
    harness = NodeHarness(cluster(3))
    term = harness.lead(2)
    first = next(entry for entry in harness.saved.entries if entry.term == term)
    assert isinstance(first.command, Noop)


def test_timeout_now_is_accepted_only_from_current_leader() -> None:
    """Dissertation 3.10."""
    harness = NodeHarness(cluster(3))
    harness.wait_out_sticky_time()
    harness.receive_heartbeat(2, leader=2)
    harness.receive(3, TimeoutNow(1))
    harness.receive(2, TimeoutNow(0))
    assert harness.sent(RequestVote) == []
    harness.receive(2, TimeoutNow(1))
    assert harness.core.state.role is RaftRole.CANDIDATE
    assert all(message.transfer for message in harness.sent(RequestVote))


def test_election_timer_is_always_set_without_leader() -> None:
    harness = NodeHarness(cluster(3))
    harness.wait_out_sticky_time()
    harness.receive_heartbeat(2, 3)
    for _ in range(50):
        assert "election" in harness.timers
        harness.fire("election")
        term = harness.core.state.term
        if harness.core.state.role is RaftRole.PRE_CANDIDATE:
            harness.receive(2, PreVoteReply(term + 1, True, term, ""))
        elif harness.core.state.role is RaftRole.CANDIDATE:
            harness.receive(2, VoteReply(term, False, term, "no"))
    assert "election" in harness.timers


def test_deposed_leader_sets_election_timer() -> None:
    for message in (AppendReply(9, False, 1, 1), RequestVote(9, 99, 9, True), RequestVote(9, 1, 1, True)):
        harness = NodeHarness(cluster(3))
        harness.lead(2)
        harness.timers.clear()
        harness.receive(3, message)
        assert harness.core.state.role is RaftRole.FOLLOWER
        assert "election" in harness.timers, message


def test_old_leader_campaigns_immediately_if_successor_log_is_outdated() -> None:
    """The leader appended an entry after TimeoutNow, so the successor cannot win (5.4.1)."""
    harness = NodeHarness(cluster(3))
    term = harness.lead(2)
    assert not harness.vote(2, term + 1, (1, 1), transfer=True).granted
    assert harness.timers["election"] - harness.now < harness.timing.delay
    harness.fire("election")
    assert harness.core.state.role is RaftRole.PRE_CANDIDATE


def test_pre_candidate_defers_to_lower_id_once_per_term() -> None:
    """This avoids a split vote when a round trip takes longer than the stagger (5.2)."""
    harness = NodeHarness(cluster(), node=2)
    harness.wait_out_sticky_time()
    harness.receive_heartbeat(1, 3)
    harness.fire("election")
    term = harness.core.state.term + 1
    assert harness.sent(PreVote)
    assert harness.pre_vote(1, term).granted
    assert harness.timers["election"] - harness.now >= harness.timing.delay
    harness.receive(3, PreVoteReply(term, True, term - 1, ""))
    assert not harness.sent(RequestVote)
    harness.fire("election")
    assert harness.pre_vote(1, term).granted
    assert harness.core.state.role is RaftRole.PRE_CANDIDATE, (
        "it defers only once, as the other's RequestVote may be lost"
    )


def test_candidate_rejected_by_majority_retries_immediately() -> None:
    """Waiting for the campaign to time out could cost the cluster its quorum."""
    harness = NodeHarness(cluster())
    term = harness.campaign(2)
    harness.receive(2, VoteReply(term, False, term, "this node is a candidate itself"))
    assert harness.timers["election"] - harness.now >= harness.timing.delay, "node 3 may still vote for it"
    harness.receive(3, VoteReply(term, False, term, "this node voted for HyperV-2"))
    assert harness.timers["election"] == harness.now


def test_successor_that_needs_witness_sets_transfer_flag_in_pre_vote() -> None:
    """The other voters still hear from the leader and would otherwise reject it (4.2.3)."""
    harness = NodeHarness(cluster(4, witness=True))
    harness.wait_out_sticky_time()
    harness.receive_heartbeat(2, leader=2)
    harness.receive(2, TimeoutNow(1))
    (request,) = harness.sent(PreVote)
    assert request.transfer


def test_arbitrating_node_rejects_pre_vote_but_grants_vote(monkeypatch: pytest.MonkeyPatch) -> None:
    """A candidate that needs the witness has already won it, so our own arbitration is moot."""
    harness = NodeHarness(cluster(4, witness=True))
    harness.wait_out_sticky_time()
    monkeypatch.setattr(type(harness.core.election.witness), "arbitrating", property(lambda _: True))
    assert not harness.pre_vote(2, 2).granted, "the sender would compete for the witness"
    assert harness.vote(2, 2).granted
