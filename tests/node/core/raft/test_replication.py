"""Log replication between a real leader and follower. Section numbers refer to the Raft paper."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from model.cluster.vocabulary import Instant, NodeId, StoreId
from node.core.interface.commands import Configure, Noop
from node.core.interface.messages import AppendEntries, AppendReply, Entry
from tests.node.core.raft.raft_nodes import NOW, TIMING, RaftNode, exchange, voters

FIGURE_7 = {
    "a": [1, 1, 1, 4, 4, 5, 5, 6, 6],
    "b": [1, 1, 1, 4],
    "c": [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 6],
    "d": [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 7, 7],
    "e": [1, 1, 1, 4, 4, 4, 4],
    "f": [1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 3],
}


@pytest.mark.parametrize("name", sorted(FIGURE_7))
def test_every_follower_in_figure_7_converges(name: str) -> None:
    """Missing entries are added and extra entries removed (5.3)."""
    leader = RaftNode(1, [1, 1, 1, 4, 4, 5, 5, 6, 6, 6], voters(1, 2), 7).lead()
    follower = RaftNode(2, FIGURE_7[name], voters(1, 2), 7)
    leader.replication.propose((Noop(),))
    exchange(leader, follower)
    assert follower.terms() == leader.terms() == [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 8]
    assert leader.state.commit == leader.state.log.last_index


@settings(max_examples=150, deadline=None)
@given(st.lists(st.integers(1, 4), max_size=14), st.lists(st.integers(1, 4), max_size=14), st.integers(0, 14))
@pytest.mark.conforms("database")
def test_any_follower_log_converges_to_leader_log(ours: list[int], theirs: list[int], common: int) -> None:
    """Log matching (5.3)."""
    mine = sorted(ours)
    other = [*mine[:common], *(t for t in sorted(theirs) if not mine[:common] or t >= mine[:common][-1])]
    split = next((n for n, (a, b) in enumerate(zip(mine, other, strict=False)) if a != b), None)
    if split is not None:
        other = [*other[:split], *(t + 4 if t in mine[split:] else t for t in other[split:])]
        other = [*other[:split], *sorted(other[split:])]
    leader, follower = RaftNode(1, mine, voters(1, 2), 9).lead(), RaftNode(2, other, voters(1, 2), 9)
    leader.replication.propose((Noop(),))
    exchange(leader, follower)
    assert follower.terms() == leader.terms()
    assert leader.state.commit == leader.state.log.last_index


def test_wiped_leader_does_not_count_its_own_replica() -> None:
    """A wiped node can be nominated and lead, but it lost its vote with its store."""
    votes = voters(1, 2, 3)
    leader = RaftNode(1, [], votes, 1).lead()
    leader.state.store = StoreId(4711)
    index = leader.replication.propose((Noop(),))
    exchange(leader, RaftNode(2, [], votes, 1))
    assert leader.state.commit < index
    assert not leader.replication.quorum_replied_within(NOW, TIMING.delay)
    exchange(leader, RaftNode(3, [], votes, 1))
    assert leader.state.commit == index
    assert leader.replication.quorum_replied_within(NOW, TIMING.delay)


def test_older_term_entry_commits_only_with_current_term_entry() -> None:
    """Figure 8 and section 5.4.2."""
    leader = RaftNode(1, [2], voters(1, 2, 3), 3).lead()
    follower = RaftNode(2, [], voters(1, 2, 3), 3)
    exchange(leader, follower)
    assert follower.terms() == [2]
    assert leader.state.commit == 1
    leader.replication.propose((Noop(),))
    exchange(leader, follower)
    assert leader.state.commit == 3


@settings(max_examples=200, deadline=None)
@given(
    st.lists(st.integers(1, 8), max_size=5),
    st.lists(st.booleans(), min_size=5, max_size=5),
    st.one_of(st.none(), st.integers(1, 8)),
)
def test_commit_index_matches_naive_replica_count(
    matches: list[int], right_disk: list[bool], witness: int | None
) -> None:
    nodes = range(2, 2 + len(matches))
    configuration = voters(1, *nodes, witness=witness is not None)
    leader = RaftNode(1, [], configuration, 1).lead()
    leader.replication.propose(tuple(Noop() for _ in range(7)))
    for node, match, right in zip(nodes, matches, right_disk, strict=False):
        store = StoreId(node if right else 99)
        leader.replication.follower(NodeId(node), store)
        reply = AppendReply(leader.state.term, True, match, 0)
        leader.replication.replied(NOW, NodeId(node), store, reply)
    leader.replication.witness_match = witness or 0
    leader.replication.advance()

    def copies(index: int) -> int:
        held = [match for match, right in zip(matches, right_disk, strict=False) if right]
        return 1 + sum(match >= index for match in held) + (witness is not None and witness >= index)

    expected = max((i for i in range(2, 9) if copies(i) > (1 + len(matches) + (witness is not None)) // 2), default=1)
    assert leader.state.commit == expected


def test_configuration_takes_effect_when_appended() -> None:
    """Section 6."""
    leader = RaftNode(1, [], voters(1, 2), 1).lead()
    leader.replication.propose((Configure(voters(1), "node 2 left"),))
    assert leader.replication.advance()
    assert leader.state.commit == 2
    leader.replication.propose((Configure(voters(1, 2), "node 2 is up"),))
    assert not leader.replication.advance()


def test_follower_commits_only_verified_entries() -> None:
    follower = RaftNode(2, [1, 1, 1], voters(1, 2, 3), 2)
    follower.replication.append(NOW, NodeId(1), AppendEntries(2, 2, 1, 4, (), 1))
    assert follower.state.commit == 2
    assert not follower.replication.commit_to(4)
    follower.replication.append(NOW, NodeId(1), AppendEntries(2, 4, 1, 4, (), 2))
    assert follower.state.commit == 4


def test_new_term_resets_verified_index() -> None:
    """The new leader may overwrite entries that matched the old leader's log."""
    follower = RaftNode(2, [1, 1, 1], voters(1, 2, 3), 2)
    follower.replication.append(NOW, NodeId(1), AppendEntries(2, 4, 1, 1, (), 1))
    follower.state.see_term(3, "an election")
    assert not follower.replication.commit_to(4)


def test_append_from_older_term_is_rejected_with_current_term() -> None:
    """Section 5.1."""
    follower = RaftNode(2, [1], voters(1, 2, 3), 5)
    follower.replication.append(NOW, NodeId(1), AppendEntries(4, 1, 1, 2, (Entry(2, 4, Noop()),), 1))
    (reply,) = follower.take_messages()
    assert isinstance(reply, AppendReply)
    assert (reply.success, reply.term) == (False, 5)
    assert follower.terms() == [1]


@settings(max_examples=100, deadline=None)
@given(st.lists(st.integers(0, 20), min_size=1, max_size=12))
def test_duplicate_and_reordered_appends_are_harmless(order: list[int]) -> None:
    leader = RaftNode(1, [], voters(1, 2), 1).lead()
    leader.replication.propose(tuple(Noop() for _ in range(8)))
    log, term = leader.state.log, leader.state.term
    messages = [
        AppendEntries(term, first, log.term_at(first) or 0, min(first, 5), log.entries_from(first + 1, count), 0)
        for first in range(1, 9)
        for count in (0, 2, 8)
    ]
    follower = RaftNode(2, [], voters(1, 2), 1)
    longest = 1
    for at in order:
        message = messages[at]
        if message.prev_index <= longest:
            longest = max(longest, message.prev_index + len(message.entries))
        follower.replication.append(NOW, NodeId(1), message)
        assert follower.state.log.last_index == longest
        assert follower.state.commit <= longest
    assert follower.terms() == leader.terms()[: longest - 1]


def test_follower_behind_compacted_log_gets_snapshot() -> None:
    """Section 7."""
    leader = RaftNode(1, [], voters(1, 2), 1).lead()
    leader.replication.propose(tuple(Noop() for _ in range(9)))
    leader.state.commit = leader.state.log.last_index
    leader.replication.compact(lambda: b"too early", 3)
    assert leader.state.log.snapshot_index == 1, "unsaved entries must not be compacted"
    leader.out.take()
    leader.replication.compact(lambda: b'{"of":10}', 3)
    leader.replication.propose((Noop(),))
    follower = RaftNode(2, [], voters(1, 2), 1)
    exchange(leader, follower)
    assert follower.installed == [b'{"of":10}']
    assert follower.state.log.last_index == leader.state.log.last_index == 11
    assert follower.state.log.snapshot_index == 10
    assert leader.state.commit == 11


def test_match_index_does_not_carry_over_to_new_store() -> None:
    leader = RaftNode(1, [], voters(1, 2), 1).lead()
    leader.replication.propose((Noop(),))
    exchange(leader, RaftNode(2, [], voters(1, 2), 1))
    assert leader.replication.match(NodeId(2), StoreId(2)) == 2
    assert leader.replication.match(NodeId(2), StoreId(99)) == 0
    late = AppendReply(leader.state.term, True, 2, 0)
    assert not leader.replication.replied(NOW, NodeId(2), StoreId(99), late)
    assert leader.replication.match(NodeId(2), StoreId(99)) == 0


def test_unanswered_request_is_resent_after_two_heartbeats() -> None:
    leader = RaftNode(1, [], voters(1, 2), 1).lead()
    leader.replication.propose((Noop(),))
    for at, count in ((0, 1), (TIMING.delay, 0), (2 * TIMING.delay, 1)):
        leader.replication.send(Instant(NOW + at), NodeId(2), StoreId(2))
        assert len(leader.take_messages()) == count


def test_reply_from_previous_store_triggers_no_request() -> None:
    """Two stores would keep resetting one Progress, and each reply would trigger two more requests."""
    leader = RaftNode(1, [], voters(1, 2), 1).lead()
    leader.replication.propose((Noop(),))
    leader.replication.send(NOW, NodeId(2), StoreId(99))
    assert len(leader.take_messages()) == 1
    late = AppendReply(leader.state.term, True, 2, 0)
    leader.replication.replied(NOW, NodeId(2), StoreId(2), late)
    leader.replication.follow_up(NOW, NodeId(2), StoreId(2))
    assert leader.take_messages() == []
    leader.replication.send(NOW, NodeId(2), StoreId(99))
    assert leader.take_messages() == [], "the request to the new store is still in flight"


def nominated(side: RaftNode, by: RaftNode) -> None:
    """Deliver a nomination from `by` to `side`."""
    log = side.state.log
    message = by.replication.nomination(log.last_index, log.last_term)
    side.replication.adopt_nomination(by.state.me, message)


@pytest.mark.parametrize("theirs", sorted(FIGURE_7))
@pytest.mark.parametrize("ours", sorted(FIGURE_7))
def test_nominee_ends_up_with_newer_log(ours: str, theirs: str) -> None:
    """ "Newer" is defined in 5.4.1. Adopting a log also resets the verified index."""
    one, other = RaftNode(1, FIGURE_7[ours], voters(1, 2), 7), RaftNode(2, FIGURE_7[theirs], voters(1, 2), 7)
    one.state.verified = 4
    nominated(one, other)
    newest = max(FIGURE_7[ours], FIGURE_7[theirs], key=lambda terms: (terms[-1], len(terms)))
    assert one.terms() == newest
    assert one.state.verified == (4 if newest == FIGURE_7[ours] else 0)


def test_nominee_behind_compacted_log_gets_snapshot() -> None:
    old, new = RaftNode(1, [1], voters(1, 2), 1), RaftNode(2, [1] * 9 + [2], voters(1, 2), 2)
    new.state.commit = 8
    new.replication.compact(lambda: b'{"of":8}', 2)
    nominated(old, new)
    assert old.installed == [b'{"of":8}']
    assert (old.state.log.last_term, old.state.log.last_index, old.state.commit) == (2, 11, 8)


def test_nomination_never_changes_committed_entries() -> None:
    one, other = RaftNode(1, [1, 1, 1], voters(1, 2), 1), RaftNode(2, [1, 2, 2, 2], voters(1, 2), 2)
    one.state.commit = 2
    nominated(one, other)
    assert one.terms() == [1, 2, 2, 2]
    one.state.commit = 5
    faulty = RaftNode(2, [1, 3, 3, 3, 3], voters(1, 2), 3)
    nominated(one, faulty)
    assert one.terms() == [1, 2, 2, 2]
