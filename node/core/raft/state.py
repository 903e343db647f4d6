"""The part of Raft that election and replication share: term, vote, role, leader, commit index.

Every change of term or vote goes through the outbox, so it is saved before anything that rests on it leaves the node. A
node becomes a candidate or a leader only by the methods here.
"""

from __future__ import annotations

from enum import Enum

from model.cluster.force_epochs import epoch_of, format_term
from model.cluster.vocabulary import NO_NODE, Instant, NodeId, StoreId
from model.history.facts import FactKind
from node.core.interface.outbox import Outbox
from node.core.interface.saved_state import SavedState

from .log import Log

TIMER = "election"
"""When it runs out, a node that hears no leader may stand. It is set anew when a leader stops leading."""


class Role(Enum):
    """What a node is in its term."""

    FOLLOWER = "follows a leader, or waits for one"
    PRE_CANDIDATE = "asks whether it could win"
    CANDIDATE = "stands for election"
    LEADER = "leads"


class RaftState:
    """Persistent state (term, vote, log) and volatile state (role, leader, commit) of one node."""

    __slots__ = (
        "_out",
        "_patience",
        "commit",
        "followed",
        "leader",
        "leader_heard",
        "log",
        "me",
        "nominated",
        "role",
        "store",
        "superseded",
        "term",
        "verified",
        "voted_for",
    )

    def __init__(self, me: NodeId, saved: SavedState, patience: int, out: Outbox) -> None:
        self.me = me
        self.store: StoreId = saved.store
        self.term = saved.term
        self.voted_for = saved.voted_for
        self.log = Log(saved, out)
        self.role = Role.FOLLOWER
        self.leader = NO_NODE
        self.leader_heard = Instant(0)
        self.followed: tuple[NodeId, int] = (NO_NODE, 0)
        """The leader that counts on us to refuse others, and its term. A newer term does not end that."""
        self.nominated = False
        """A voter that cannot win the witness has asked this node to stand."""
        self.commit = self.log.snapshot_index
        self.verified = 0  # our log is known to match the leader's of this term up to here
        self.superseded = ""
        """Why this life of the service is over: a side with a higher force epoch exists."""
        self._patience = patience  # how long a node that led listens for another leader, in microseconds
        self._out = out

    @property
    def leads(self) -> bool:
        return self.role is Role.LEADER

    @property
    def votes(self) -> bool:
        """Whether this saved state is a voter."""
        return self.may_count(self.me, self.store)

    def may_count(self, node: NodeId, store: StoreId) -> bool:
        """Whether the vote of a node with this saved state counts, in one of the configurations at least."""
        return any(configuration.has(node, store) for configuration in self.log.quorums)

    @property
    def may_stand(self) -> bool:
        """Whether this node may stand for election. A voter may; so may a node whose vote is taken away by a change
        that is not known to be committed, one that a voter nominates, and any node where the witness has the only vote.

        The node that loses its vote may be the only one with the newest log, and is needed until the change is
        committed (Ongaro's dissertation, 4.2.2). Its own vote counts only in a configuration that has it.

        Nobody stands in a force epoch of which its log has no entry: the votes it knows of are not those of the epoch.
        """
        if epoch_of(self.log.last_term) != epoch_of(self.term):
            return False
        newest = self.log.configuration
        if newest.witness and not newest.voters:
            return True  # whoever has the witness
        return self.votes or self.nominated or self.log.configuration_at(self.commit).has(self.me, self.store)

    def see_term(self, term: int, reason: str) -> None:
        """A newer term exists: follow it. Nothing happens for our own or an older term."""
        if term <= self.term:
            return
        if epoch_of(term) > epoch_of(self.term) and self.log.snapshot is not None:
            self.superseded = reason
        if self.role is not Role.FOLLOWER:
            self.resign(f"term {format_term(term)} is newer than {format_term(self.term)}: {reason}")
        self.term = term
        self.voted_for = NO_NODE
        self.leader = NO_NODE
        self.verified = 0
        self._out.save_vote(term, NO_NODE)

    def vote_for(self, node: NodeId) -> None:
        """Give our vote in this term; never twice to different nodes."""
        assert self.voted_for in (NO_NODE, node), "one vote in a term"
        if self.voted_for != node:
            self.voted_for = node
            self._out.save_vote(self.term, node)

    def stand(self) -> None:
        """Become candidate of the next term, with our own vote."""
        self.term += 1
        self.voted_for = self.me
        self.leader = NO_NODE
        self.verified = 0
        self.role = Role.CANDIDATE
        self._out.save_vote(self.term, self.me)

    def force(self, term: int) -> None:
        """Lead the first term of a new force epoch, by an administrator's word instead of votes."""
        assert epoch_of(term) > epoch_of(self.term), "a forced node outranks whatever it has heard of"
        self.term = term
        self.voted_for = self.leader = self.me
        self.verified = 0
        self.role = Role.LEADER
        self._out.save_vote(term, self.me)

    def lead(self) -> None:
        """The votes are there."""
        assert self.role is Role.CANDIDATE, "only a candidate can win"
        self.role = Role.LEADER
        self.leader = self.me

    def follow(self, leader: NodeId, now: Instant) -> None:
        """A leader of our term was heard."""
        assert self.role is not Role.LEADER or leader == self.me, "two leaders in one term"
        if self.role is not Role.FOLLOWER:
            self.resign(f"node {leader} leads term {format_term(self.term)}")
        self.leader = leader
        self.leader_heard = now
        self.followed = (leader, self.term)

    def resign(self, reason: str) -> None:
        """Stop leading or standing."""
        if self.role is Role.LEADER:
            self._out.fact(FactKind.LEADER_RESIGNED, reason, term=self.term)
            self.leader = NO_NODE
            self._out.timer(TIMER, self._out.now + self._patience)
        self.role = Role.FOLLOWER
