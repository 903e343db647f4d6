"""Forced and prevented quorum in one node core: force epochs, yielding, and discarding a diverged log."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from model.cluster.force_epochs import (
    FENCING_TOKEN_BITS,
    MAX_ROUND,
    TERM_BITS,
    epoch_of,
    first_fencing_token,
    first_term,
    forced_node,
    format_epoch,
    format_tag,
    format_term,
    next_epoch,
    round_of,
)
from model.cluster.properties import PROFILES, defaults
from model.cluster.vocabulary import MAX_NODES, NO_NODE, FencingToken, GroupState, Incarnation, Instant, NodeId, StoreId
from model.history.facts import Fact, FactKind
from model.values import replace
from node.core.database.bootstrap import founded, wiped
from node.core.database.database import Database
from node.core.interface.commands import AssignGroup, EndForced, ForceQuorum, NodeUp, Noop
from node.core.interface.effects import RestartService, Save
from node.core.interface.messages import AppendEntries, AppendReply, Entry, Heard, InstallSnapshot, PreVote, VoteReply
from node.core.interface.saved_state import RaftSnapshot, SavedState
from node.core.quorum.force_quorum import Start, refusal
from tests.node.core.harness import NodeHarness, cluster
from tests.node.core.raft.raft_nodes import RaftNode, exchange, voters

NODES = st.integers(1, MAX_NODES).map(NodeId)
EPOCH = next_epoch(0, NodeId(3))
"""The epoch in which node 3 was forced."""
TERM = first_term(EPOCH)


# Force epochs


@given(st.lists(NODES, min_size=1, max_size=20), NODES)
def test_new_epoch_exceeds_earlier_terms_and_fencing_tokens(history: list[NodeId], last: NodeId) -> None:
    epoch = 0
    for node in history:
        epoch = next_epoch(epoch, node)
    newest = next_epoch(epoch, last)
    assert first_term(newest) > first_term(epoch) + 2**TERM_BITS - 2
    assert first_fencing_token(newest) > first_fencing_token(epoch) + 2**FENCING_TOKEN_BITS - 1
    assert (forced_node(newest), round_of(newest)) == (last, len(history) + 1)
    assert epoch_of(first_term(newest)) == newest


@given(st.integers(0, MAX_ROUND - 1), NODES, NODES, NODES)
def test_independently_forced_nodes_get_distinct_ordered_epochs(round_: int, by: int, one: int, two: int) -> None:
    known = round_ << 6 | by - 1
    first, second = next_epoch(known, NodeId(one)), next_epoch(known, NodeId(two))
    assert (first == second) == (one == two)
    assert (first < second) == (one < two)


def test_fencing_tokens_of_last_epoch_fit_in_32_bits() -> None:
    """A reservation key has 32 bits for the token."""
    last = next_epoch(MAX_ROUND - 1 << 6, NodeId(MAX_NODES))
    assert round_of(last) == MAX_ROUND
    assert first_fencing_token(last) + 2**FENCING_TOKEN_BITS - 1 == 2**32 - 1


def test_tag_is_formatted_as_epoch_term_index() -> None:
    assert format_tag(7, 276) == "0:7:276"
    assert format_tag(TERM + 1, 9) == "1.3:2:9"
    assert (format_term(7), format_term(TERM), format_epoch(EPOCH)) == ("7", "1 of epoch 1.3", "1.3")
    line = Fact(FactKind.LEADER_ELECTED, Instant(0), NodeId(3), "forced", (("term", TERM),)).line()
    assert line.endswith("(term=1.3:1)")


# Forced start


def test_forced_node_saves_epoch_then_leads_and_commits_alone() -> None:
    harness = NodeHarness(cluster(5), 2, start=Start.FORCED)
    state = harness.core.state
    assert state.leads
    assert isinstance(harness.effects[0], Save)
    epoch = next_epoch(0, NodeId(2))
    assert (harness.saved.term, harness.saved.voted_for) == (first_term(epoch), 2)
    assert isinstance(harness.saved.entries[1].command, ForceQuorum)
    assert [voter.node for voter in state.log.configuration.voters] == [2]
    assert state.commit == state.log.last_index
    assert harness.facts(FactKind.QUORUM_FORCED) == ["an operator started HyperV-2 with forced quorum"]
    view = harness.core.view(harness.now)
    assert view.forced
    assert [row.id for row in view.nodes if row.needs_prevent_quorum] == [1, 3, 4, 5]
    assert all(group.fencing_token > first_fencing_token(epoch) or group.owner != 2 for group in view.groups)


def test_forced_node_commits_its_uncommitted_entries() -> None:
    definition = cluster()
    tail = (Entry(2, 4, Noop()), Entry(3, 4, Noop()))
    saved = replace(founded(definition, NodeId(3)), term=4, entries=tail)
    harness = NodeHarness(definition, 3, saved, start=Start.FORCED)
    assert harness.core.state.commit > 3
    assert harness.saved.entries[:2] == tail


def test_forced_node_restarts_normally_in_same_epoch() -> None:
    """As the only voter, it then wins a regular election."""
    lasting = [Start.NORMAL, Start.NORMAL, Start.PREVENTED, Start.IGNORING]
    assert [how.after(joined=False) for how in Start] == lasting
    assert [how.after(joined=True) for how in Start] == [Start.NORMAL] * 4
    harness = NodeHarness(cluster(), 3, start=Start.FORCED)
    harness.restart()
    assert not harness.core.state.leads
    harness.wait_out_sticky_time()
    harness.fire("election")
    assert harness.core.state.leads
    assert harness.core.state.term == TERM + 1


def test_forcing_is_refused_without_database_or_after_last_epoch() -> None:
    empty = wiped(StoreId(9), Incarnation(5))
    why = refusal(NodeId(1), empty)
    assert why is not None
    assert "its store is empty" in why
    assert "without --force-quorum" in why
    harness = NodeHarness(cluster(), 1, empty, start=Start.FORCED)
    assert not harness.core.state.leads
    assert harness.core.state.term == 0
    last = replace(founded(cluster(), NodeId(1)), term=first_term(next_epoch(MAX_ROUND - 1 << 6, NodeId(1))))
    assert refusal(NodeId(1), founded(cluster(), NodeId(1))) is None
    assert f"forced {MAX_ROUND} times" in (refusal(NodeId(1), last) or "")


def test_force_quorum_marks_nodes_down_and_raises_fencing_tokens() -> None:
    definition = cluster(2, vms=1)
    database = Database.created(definition)
    group = database.groups["D1"]
    assert database.apply(ForceQuorum(EPOCH, "forced"))
    raised = database.groups["D1"]
    assert raised.fencing_token == first_fencing_token(EPOCH) > group.fencing_token
    assert (raised.state, raised.waiting) == (GroupState.OFFLINE, True)
    assert not any(member.up for member in database.members.values())
    assert not database.apply(AssignGroup("D1", FencingToken(0), NodeId(1), "", (), "", 0, 0)), "stale token"
    again = Database.decode(database.encode())
    assert (again.epoch, again.forced) == (EPOCH, True)
    assert again.apply(EndForced("enough"))
    assert not again.apply(EndForced("enough"))
    assert (again.epoch, again.forced) == (EPOCH, False)


# Yielding to a forced partition


def member(profile: str, start: Start = Start.NORMAL) -> NodeHarness:
    """Return the leader of three nodes, already a member, with the given Windows Server profile."""
    definition = replace(cluster(), properties=defaults(profile))
    harness = NodeHarness(definition, 1, start=start)
    term = harness.lead(2, 3)
    last = harness.core.state.log.last_index
    for node in (2, 3):
        harness.receive(node, AppendReply(term, True, last, 1))
    for node in (2, 3):
        harness.receive(node, AppendReply(term, True, harness.core.state.log.last_index, 2))
    assert harness.core.replica.member
    return harness


@pytest.mark.parametrize("profile", PROFILES)
@pytest.mark.conforms("force-quorum", "case-15")
def test_majority_yields_to_forced_partition_since_2012_r2(profile: str) -> None:
    """The service logs event 5396, saves the epoch and restarts. Earlier versions keep running."""
    harness = member(profile)
    steps_down = profile not in ("ws2008r2", "ws2012")
    harness.receive_heartbeat(3, leader=3, term=TERM)
    assert FactKind.QUORUM_YIELDED.event_id == 5396
    assert bool(harness.facts(FactKind.QUORUM_YIELDED)) is steps_down
    assert harness.core.state.leads is not steps_down
    if steps_down:
        assert isinstance(harness.effects[0], Save)
        assert isinstance(harness.effects[-1], RestartService)
        assert epoch_of(harness.saved.term) == EPOCH


def test_yielding_node_restarts_without_replying() -> None:
    harness = member("ws2012r2")
    harness.receive(3, AppendEntries(TERM, 1, 1, 1, (), 7))
    assert harness.sent(AppendReply) == []
    assert isinstance(harness.effects[-1], RestartService)


def test_forced_leader_does_not_admit_old_incarnation_on_reply_from_new_one() -> None:
    harness = NodeHarness(cluster(), 1, start=Start.FORCED)
    epoch = epoch_of(harness.core.state.term)

    def is_admitted(incarnation: int, term: int) -> bool:
        heard = (Heard(harness.node, harness.core.incarnation, harness.core.beats.sequence),)
        harness.receive_heartbeat(2, leader=1, term=term, hears=heard, incarnation=Incarnation(incarnation))
        harness.receive(2, AppendReply(harness.core.state.term, True, harness.core.state.log.last_index, 1))
        member = harness.core.replica.database.members[NodeId(2)]
        return member.up and member.incarnation == incarnation

    assert not is_admitted(incarnation=3, term=1)
    assert is_admitted(incarnation=4, term=first_term(epoch))


def test_node_without_quorum_joins_forced_partition_before_2012_r2() -> None:
    harness = NodeHarness(replace(cluster(), properties=defaults("ws2008r2")))
    harness.receive_heartbeat(3, leader=3, term=TERM)
    assert isinstance(harness.effects[-1], RestartService)
    assert epoch_of(harness.saved.term) == EPOCH
    assert harness.facts(FactKind.QUORUM_YIELDED) == [], "it had no quorum to yield"


def test_node_does_not_campaign_in_epoch_without_its_entries() -> None:
    """Nodes that yielded must not elect each other using their old configuration."""
    harness = NodeHarness(cluster(), 1)
    harness.receive_heartbeat(3, leader=3, term=TERM)
    harness.restart()
    harness.wait_out_sticky_time()
    harness.receive_heartbeat(2, term=TERM)
    harness.fire("election")
    assert harness.sent(PreVote) == []
    assert not harness.core.state.may_campaign


# Discarding a diverged log


def stale(entries: list[int], snapshot: tuple[int, int], term: int) -> RaftNode:
    """Return a follower in `term` with a snapshot at (index, term), followed by entries of the given terms."""
    side = RaftNode(1, [], voters(1, 2, 3), term)
    log = tuple(Entry(snapshot[0] + n, t, Noop()) for n, t in enumerate(entries, 1))
    saved = SavedState(
        StoreId(1), Incarnation(2), term, NO_NODE, RaftSnapshot(*snapshot, voters(1, 2, 3), b'{"of":"theirs"}'), log
    )
    side.state.log = type(side.state.log)(saved, side.out)
    side.state.commit = snapshot[0]
    return side


def forced(terms: list[int]) -> RaftNode:
    """Return node 3 as forced leader, with entries of `terms` from index 2 on and one entry in its epoch."""
    leader = RaftNode(3, terms, voters(3), 1)
    leader.state.force(TERM)
    leader.replication.start()
    leader.replication.propose((Noop(),))
    leader.replication.advance()
    return leader


@pytest.mark.parametrize(
    ("entries", "snapshot", "whole"),
    [
        ([1, 1], (1, 1), False),  # a prefix of the leader's log
        ([2, 2, 2, 2], (1, 1), False),  # diverges after a common snapshot
        ([], (3, 1), False),  # a snapshot that matches the leader's log
        ([], (3, 2), True),  # a diverged snapshot within the leader's log
        ([2, 2], (40, 2), True),  # a snapshot far beyond the leader's log
        ([3, 3, 3], (2, 2), True),  # a diverged snapshot, with entries beyond the leader's log
    ],
)
def test_follower_from_older_epoch_adopts_forced_database(
    entries: list[int], snapshot: tuple[int, int], whole: bool
) -> None:
    """The follower keeps the part of its log that provably matches. The rest is replaced, even if longer."""
    leader, follower = forced([1, 1, 1]), stale(entries, snapshot, TERM)
    exchange(leader, follower)
    assert bool(follower.installed) is whole
    assert follower.state.log.last_index == leader.state.log.last_index == 5
    assert follower.state.log.last_term == TERM
    assert follower.state.log.term_at(4) == 1
    assert follower.state.commit <= 5


def test_late_messages_do_not_discard_entries_of_current_epoch() -> None:
    leader, follower = forced([1]), stale([], (3, 1), TERM)
    exchange(leader, follower)
    last = follower.state.log.last_index
    follower.replication.append(leader.out.now, NodeId(3), AppendEntries(TERM, 1, 1, 1, (), 99))
    old = InstallSnapshot(TERM, 1, 1, voters(3), b"{}", 99)
    follower.replication.install(leader.out.now, NodeId(3), old)
    assert follower.state.log.last_index == last
    assert follower.state.log.last_term == TERM


# Prevented quorum


def test_prevented_node_neither_campaigns_nor_votes_before_joining() -> None:
    harness = NodeHarness(cluster(), start=Start.PREVENTED)
    harness.wait_out_sticky_time()
    harness.receive_heartbeat(2, 3)
    harness.fire("election")
    assert harness.sent(PreVote) == []
    reply = harness.pre_vote(2, 2)
    assert not reply.granted
    assert "--prevent-quorum" in reply.reason
    assert not harness.vote(2, 2).granted
    assert harness.sent(VoteReply, 2) != []
    assert harness.core.next_start is Start.PREVENTED


def test_prevented_node_votes_and_restarts_normally_after_joining() -> None:
    harness = NodeHarness(cluster(), start=Start.PREVENTED)
    definition = harness.definition
    database = Database.created(definition)
    database.apply(NodeUp(NodeId(1), harness.core.incarnation, harness.store(1)))
    snapshot = InstallSnapshot(2, 5, 2, database.first_configuration(), database.encode(), 1)
    harness.receive(2, snapshot)
    assert harness.core.replica.member
    assert harness.core.next_start is Start.NORMAL
    harness.wait(2 * harness.timing.detection)
    assert harness.vote(3, 3, (2, 5)).granted
