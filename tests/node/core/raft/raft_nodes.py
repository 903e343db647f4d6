"""Raft nodes that exchange their messages in memory."""

from collections.abc import Sequence

from model.cluster.properties import Timing, defaults
from model.cluster.vocabulary import NO_NODE, Incarnation, Instant, NodeId, StoreId
from model.cluster.votes import Configuration, Voter
from node.core.interface.commands import Noop
from node.core.interface.effects import Send
from node.core.interface.messages import AppendEntries, AppendReply, Entry, InstallSnapshot
from node.core.interface.outbox import Outbox
from node.core.interface.saved_state import RaftSnapshot, SavedState
from node.core.raft.replication import Replication
from node.core.raft.state import RaftState

TIMING = Timing.of(defaults("ws2012r2"))
NOW = Instant(10**9)


def voters(*nodes: int, witness: bool = False) -> Configuration:
    """Return a configuration of these nodes, each with its original store."""
    return Configuration(tuple(Voter(NodeId(n), StoreId(n)) for n in nodes), witness)


class RaftNode:
    """One node's Raft state, replication and outbox."""

    def __init__(self, node: int, terms: Sequence[int], configuration: Configuration, term: int) -> None:
        entries = tuple(Entry(2 + n, t, Noop()) for n, t in enumerate(terms))
        snapshot = RaftSnapshot(1, 1, configuration, b"{}")
        saved = SavedState(StoreId(node), Incarnation(1), term, NO_NODE, snapshot, entries)
        self.out = Outbox(NodeId(node))
        self.out.now = NOW
        self.state = RaftState(NodeId(node), saved, TIMING, self.out)
        self.installed: list[bytes] = []
        self.replication = Replication(self.state, TIMING, self.out, self._install)

    def _install(self, database: bytes) -> bool:
        self.installed.append(database)
        return True

    def lead(self) -> RaftNode:
        self.state.become_candidate()
        self.state.become_leader()
        self.replication.start()
        return self

    def take_messages(self) -> list[AppendEntries | InstallSnapshot | AppendReply]:
        """Remove and return the pending messages."""
        sends = [effect.message for effect in self.out.take() if isinstance(effect, Send)]
        return [m for m in sends if isinstance(m, AppendEntries | InstallSnapshot | AppendReply)]

    def terms(self) -> list[int]:
        """Return the terms of the entries after the snapshot."""
        return [entry.term for entry in self.state.log.entries_from(self.state.log.snapshot_index + 1, 10_000)]


def exchange(leader: RaftNode, follower: RaftNode, rounds: int = 60) -> None:
    """Exchange messages until the leader has nothing more to send."""
    me, them = leader.state.me, follower.state.me
    leader.replication.send(NOW, them, follower.state.store)
    for _ in range(rounds):
        requests = leader.take_messages()
        if not requests:
            return
        for message in requests:
            if isinstance(message, AppendEntries):
                follower.replication.append(NOW, me, message)
            elif isinstance(message, InstallSnapshot):
                follower.replication.install(NOW, me, message)
        for reply in follower.take_messages():
            assert isinstance(reply, AppendReply)
            leader.replication.replied(NOW, them, follower.state.store, reply)
        leader.replication.advance()
        leader.replication.follow_up(NOW, them, follower.state.store)
    raise AssertionError("the exchange did not end")
