"""The leader's lease, and the deadline after which a node has lost quorum.

Theory of operation:

A node's *evidence* is the latest time at which it is known to have been part of a quorum. For the leader, that is when
it sent the latest heartbeat that a quorum of voters has echoed (acknowledged). For the witness's vote, the time of its
last successful defence is used. A follower gets evidence from leader heartbeats that have the `quorum` flag set.

Two deadlines follow:

- The *lease* is strict. With each echo, a voter guarantees to reject other candidates for its own `Timing.sticky`, so
  no other leader can exist for that time, minus an allowance for clock drift.
- The *quorum deadline* is generous. When it passes, the node stops its VMs or becomes isolated. It allows for failure
  detection and one election, and is extended during witness arbitration or a slow election. Disk safety does not depend
  on this deadline, because reservations fence the disks.
"""

from model.cluster.force_epochs import format_term
from model.cluster.properties import lease_us
from model.cluster.vocabulary import Instant, NodeId
from model.cluster.votes import Configuration, Quorums, Voter, has_quorum, needs_witness
from model.history.facts import FactKind
from node.core.database.context import NodeContext
from node.core.membership.heartbeats import NEVER, Heartbeats
from node.core.membership.node_status import NodeStatusTracker
from node.core.raft.election import ELECTION_DELAYS, Election
from node.core.raft.state import RaftState

from .witness import HoldState, Witness

TIMER = "quorum"
GRACE_DELAYS = 3  # heartbeat intervals allowed for an election after detection, so that no VM has to stop
SLOW_ELECTION = 4
"""The number of detection periods allowed for repeated campaigns on a slow network."""


class QuorumLease:
    """Tracks whether this node is part of a quorum."""

    def __init__(
        self, context: NodeContext, *, state: RaftState, beats: Heartbeats, nodes: NodeStatusTracker, election: Election
    ) -> None:
        self._nodes = nodes
        self._state = state
        self._election = election
        self._beats = beats
        self._timing = context.timing
        self._out = context.out
        self.witness: Witness | None = None
        self._evidence = NEVER
        self._counted: Quorums = ()  # the configurations under which we collected the evidence as leader
        self._elected_at = NEVER
        self._held = False
        self._handed_over = 0  # the term in which we transferred leadership, which voids our lease

    @property
    def held(self) -> bool:
        """Whether this incarnation has ever had quorum. Use `has_expired` to test whether it has since lost quorum."""
        return self._held

    @property
    def _evidence_lifetime_us(self) -> int:
        """The minimum lifetime of evidence."""
        timing = self._timing
        return timing.detection + timing.regroup + GRACE_DELAYS * timing.delay

    def elected(self, now: Instant) -> None:
        """Count the election that this node just won as evidence."""
        self._elected_at = now

    def hand_over(self) -> None:
        """Give up the lease before transferring leadership."""
        self._handed_over = self._state.term

    @property
    def handed_over(self) -> bool:
        """Whether this leader has started a leadership transfer, and so has no lease for the rest of the term."""
        return self._state.leads and self._handed_over == self._state.term

    def _echoed_at(self, voter: Voter) -> int:
        """Return when we sent the last heartbeat that this voter echoed in our term, or NEVER."""
        state = self._state
        if voter.node == state.me:
            return self._out.now if voter.store == state.store else NEVER
        peer = self._beats.peers.get(voter.node)
        if peer is None or peer.beat is None or peer.store != voter.store:
            return NEVER
        if peer.beat.term != state.term or peer.beat.leader != state.me:
            return NEVER
        return self._beats.sent_at(peer.echo) or NEVER

    def has_lease(self, now: Instant) -> bool:
        """Return True if this node is the leader and, allowing for clock drift, no other can have been elected."""
        if self.handed_over or not self._state.leads:
            return False
        witness = self.witness is not None and self.witness.hold is HoldState.HELD and now < self.witness.lease_until()
        return has_quorum(self._state.log.quorums, lambda voter: self._is_bound(voter, now), witness=witness)

    def _is_bound(self, voter: Voter, now: Instant) -> bool:
        """Return True if a voter's guarantee lasts beyond `now`. Its timing may differ from ours."""
        peer = self._beats.peers.get(voter.node)
        guarantee_us = self._timing.sticky if peer is None else peer.guarantee_us
        return now < self._echoed_at(voter) + lease_us(guarantee_us)

    def is_confirmed_since(self, since: Instant) -> bool:
        """Return True if a leader with quorum has received a heartbeat that this node sent after `since`.

        On the leader, return True if a quorum has followed it after `since`.
        """
        state = self._state
        if state.leads:
            return self.evidence > since
        peer = self._beats.peers.get(state.leader)
        if peer is None or peer.beat is None or not peer.beat.quorum or peer.beat.term != state.term:
            return False
        return (self._beats.sent_at(peer.echo) or NEVER) > since

    def is_current(self, since: Instant) -> bool:
        """Return True if this node has every entry that was committed before `since` (a lease read, Ongaro 6.4.1).

        A follower needs a leader heartbeat that has the `quorum` flag set and echoes a heartbeat that the follower sent
        after `since`.
        """
        state = self._state
        if state.log.term_at(state.commit) != state.term:
            return False
        if state.leads:
            return self.has_lease(self._out.now)
        if not self.is_confirmed_since(since):
            return False
        beat = self._beats.peers[state.leader].beat
        return beat is not None and state.commit >= beat.commit

    def _leader_evidence(self) -> Instant:
        newest = self._elected_at
        for configuration in self._state.log.quorums:
            newest = max(newest, self._evidence_by(configuration))
        return newest

    def _evidence_by(self, configuration: Configuration) -> Instant:
        """Return the latest time at which a quorum of `configuration` is known to have followed us."""
        witness = self.witness
        defended_at = witness.defended_at if witness is not None and witness.hold is HoldState.HELD else NEVER
        return Instant(configuration.quorum_value(self._echoed_at, witness=defended_at, default=NEVER))

    def would_keep_quorum(self, now: Instant, configuration: Configuration) -> bool:
        """Return True if this leader would still have recent evidence under `configuration`.

        A configuration takes effect when it is appended. If its voters have not echoed any heartbeat yet, the leader
        would lose quorum at that moment.
        """
        return now - self._evidence_by(configuration) < self._timing.sticky

    def confirm_quorum(self, now: Instant) -> bool:
        """Save the leader's evidence, and return True if it is recent enough to set `Heartbeat.quorum`."""
        self._save_evidence()
        return now - self._evidence < self._timing.sticky

    def _save_evidence(self) -> None:
        """Save the leader's evidence, which stays valid after it steps down or has to win the witness again.

        A change of configuration invalidates the saved evidence.
        """
        if self._state.leads:
            self._evidence = self.evidence
            self._counted = self._state.log.quorums

    def on_leader_heartbeat(self, now: Instant, leader: NodeId) -> None:
        """Take evidence from a leader heartbeat that has the `quorum` flag set.

        The evidence is dated by the last of our heartbeats that the leader had echoed, because a node that was
        frozen receives a backlog of old heartbeats. A leader that has not heard from us yet is trusted.
        """
        echo = self._beats.peers[leader].echo
        echoed_at = self._beats.sent_at(echo) if echo else now
        if echoed_at is not None:
            evidence = min(now, echoed_at + self._timing.detection // 2)
            self._evidence = Instant(max(self._evidence, evidence))

    def on_assignment(self, now: Instant) -> None:
        """Count a committed assignment to this node as evidence.

        This starts the quorum deadline even if the node is cut off before it receives a leader heartbeat.
        """
        if not self._held:
            self._evidence = max(self._evidence, now)
            self.update(now)

    @property
    def evidence(self) -> Instant:
        """The latest time at which this node is known to have been part of a quorum."""
        if not self._state.leads:
            return self._evidence
        now = self._leader_evidence()
        return max(self._evidence, now) if self._counted == self._state.log.quorums else now

    def deadline(self) -> Instant:
        """Return the time at which quorum is lost unless new evidence arrives."""
        timing, longer = self._timing, 0
        if self.witness is not None and (self._won_the_witness or self._arbitration_in_progress):
            longer = self.witness.challenge + ELECTION_DELAYS * timing.delay
        if not self._state.leads and self._can_elect(self._out.now):
            longer = max(longer, SLOW_ELECTION * timing.detection)
        return Instant(self.evidence + self._evidence_lifetime_us + longer)

    def _can_elect(self, now: Instant) -> bool:
        """Return True if a quorum of nodes, without the witness, has recently echoed our heartbeats.

        Received heartbeats alone prove nothing, because they may be the backlog of a frozen node.
        """
        recent = now - self._timing.detection
        return has_quorum(self._state.log.quorums, lambda voter: self._echoed_since(recent, voter), witness=False)

    def _echoed_since(self, since: int, voter: Voter) -> bool:
        """Return True if the voter has echoed a heartbeat that we sent after `since`."""
        if not self._nodes.is_present(voter):
            return False
        if voter.node == self._state.me:
            return True
        return (self._beats.sent_at(self._beats.peers[voter.node].echo) or NEVER) > since

    @property
    def _arbitration_in_progress(self) -> bool:
        """Whether this node, its leader, or the candidate it pre-voted for may be arbitrating for the witness."""
        arbitrates = self.witness is not None and self.witness.hold is HoldState.ARBITRATING
        return arbitrates or self._leader_needs_witness or self._election.backs_a_challenger(self._out.now)

    @property
    def _leader_needs_witness(self) -> bool:
        """Whether we follow a reachable leader that needs the witness for quorum."""
        state = self._state
        if state.leads or not self._beats.reachable(state.leader):
            return False
        return needs_witness(state.log.quorums, self._nodes.is_present)

    @property
    def _won_the_witness(self) -> bool:
        """Whether we hold the witness but have not been elected yet."""
        return self.witness is not None and self.witness.hold is HoldState.HELD and not self._state.leads

    def update(self, now: Instant) -> None:
        """Save the current evidence. When quorum is first gained, record a fact and start the timer."""
        self._save_evidence()
        if not self._held and now < (due := self.deadline()):
            self._held = True
            self.record_held()
            self._out.timer(TIMER, due)

    def record_held(self) -> None:
        """Record that this node has gained quorum, or regained it after being isolated."""
        leader, term = self._state.leader, self._state.term
        reason = f"{self._out.name(leader)} is the leader of term {format_term(term)}"
        self._out.fact(FactKind.QUORUM_HELD, reason, leader=leader, term=term)

    def has_expired(self, now: Instant) -> bool:
        """Return True if this node had quorum and its deadline has passed. Call `update` first."""
        return self._held and now >= self._evidence + self._evidence_lifetime_us and now >= self.deadline()

    def reset_timer(self, now: Instant) -> None:
        """Set the timer for the quorum deadline."""
        if self._held:
            self._out.timer(TIMER, max(self.deadline(), now + self._timing.delay // 4))
