"""The Raft state shared by election and replication: term, vote, role, leader and commit index.

Every change of term or vote goes through the outbox, so it is saved before any message that depends on it is sent.
"""

from enum import Enum

from model.cluster.force_epochs import epoch_of, format_term
from model.cluster.properties import Timing
from model.cluster.vocabulary import NO_NODE, Instant, NodeId, StoreId
from model.history.facts import FactKind
from node.core.interface.outbox import Outbox
from node.core.interface.saved_state import SavedState

from .log import RaftLog

TIMER = "election"
"""The election timer. When it fires, a node without a leader may campaign."""


class RaftRole(Enum):
    """A node's Raft role."""

    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre-candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"


class RaftState:
    """Persistent state (term, vote, log) and volatile state (role, leader, commit) of one node."""

    def __init__(self, me: NodeId, saved: SavedState, timing: Timing, out: Outbox) -> None:
        self.me = me
        self.store: StoreId = saved.store
        self.term = saved.term
        self.voted_for = saved.voted_for
        self.log = RaftLog(saved, out)
        self.role = RaftRole.FOLLOWER
        self.leader = NO_NODE
        self.leader_contact_at = Instant(0)
        self.followed: tuple[NodeId, int] = (NO_NODE, 0)
        """The leader whose lease depends on our rejecting other candidates, and its term. Kept across term changes."""
        self.nominated = False
        """Whether a voter that cannot acquire the witness has asked this node to campaign."""
        self.commit = self.log.snapshot_index
        self.verified = 0  # our log is known to match the current leader's up to this index
        self.superseded = ""
        """Why this incarnation must end because a partition has a higher force epoch; empty otherwise."""
        self._timing = timing
        self._out = out

    @property
    def leads(self) -> bool:
        return self.role is RaftRole.LEADER

    @property
    def votes(self) -> bool:
        """Whether this node's store is a voter."""
        return self.may_count(self.me, self.store)

    def may_count(self, node: NodeId, store: StoreId) -> bool:
        """Return True if the node, with this store, is a voter in any configuration in effect."""
        return any(configuration.has(node, store) for configuration in self.log.quorums)

    @property
    def may_campaign(self) -> bool:
        """Whether Raft allows this node to campaign.

        Voters and nominated nodes may campaign, and so may any node if the witness has the only vote. A node whose
        removal is not known to be committed may also campaign, because it may have the only up-to-date log (Ongaro's
        dissertation 4.2.2); its own vote counts only in a configuration that includes it.

        No node may campaign in a force epoch from which it has no entry, as it does not know that epoch's voters.
        """
        if epoch_of(self.log.last_term) != epoch_of(self.term):
            return False
        newest = self.log.configuration
        if newest.witness and not newest.voters:
            return True  # Disk Only: any node that wins the witness may lead
        return self.votes or self.nominated or self.log.configuration_at(self.commit).has(self.me, self.store)

    def see_term(self, term: int, reason: str) -> None:
        """Become a follower in `term` if it is newer than ours."""
        if term <= self.term:
            return
        if epoch_of(term) > epoch_of(self.term) and self.log.snapshot is not None:
            self.superseded = reason
        if self.role is not RaftRole.FOLLOWER:
            self.resign(f"term {format_term(term)} is newer than {format_term(self.term)}: {reason}")
        self.term = term
        self.voted_for = NO_NODE
        self.leader = NO_NODE
        self.verified = 0
        self._out.save_vote(term, NO_NODE)

    def vote_for(self, node: NodeId) -> None:
        """Vote for `node` in the current term."""
        assert self.voted_for in (NO_NODE, node), "already voted for another node in this term"
        if self.voted_for != node:
            self.voted_for = node
            self._out.save_vote(self.term, node)

    def become_candidate(self) -> None:
        """Start the next term as a candidate and vote for ourselves."""
        self.term += 1
        self.voted_for = self.me
        self.leader = NO_NODE
        self.verified = 0
        self.role = RaftRole.CANDIDATE
        self._out.save_vote(self.term, self.me)

    def force(self, term: int) -> None:
        """Become leader of the first term of a new force epoch, without an election."""
        assert epoch_of(term) > epoch_of(self.term), "a forced term must be in a higher epoch"
        self.term = term
        self.voted_for = self.leader = self.me
        self.verified = 0
        self.role = RaftRole.LEADER
        self._out.save_vote(term, self.me)

    def become_leader(self) -> None:
        assert self.role is RaftRole.CANDIDATE, "only a candidate can become leader"
        self.role = RaftRole.LEADER
        self.leader = self.me

    def follow(self, leader: NodeId, now: Instant) -> None:
        """Record a message from the leader of the current term."""
        assert self.role is not RaftRole.LEADER or leader == self.me, "two leaders in one term"
        if self.role is not RaftRole.FOLLOWER:
            self.resign(f"{self._out.name(leader)} is the leader of term {format_term(self.term)}")
        self.leader = leader
        self.leader_contact_at = now
        self.followed = (leader, self.term)

    def resign(self, reason: str) -> None:
        """Step down to follower."""
        if self.role is RaftRole.LEADER:
            self._out.fact(FactKind.LEADER_RESIGNED, reason, term=self.term)
            self.leader = NO_NODE
            self._out.timer(TIMER, self._out.now + self._timing.detection)  # wait for a new leader first
        self.role = RaftRole.FOLLOWER
