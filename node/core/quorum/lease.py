"""Says whether this node stands on a side with quorum: the leader's lease, and when a node must stop its VMs.

Looks at evidence and its age; nothing is voted here. A leader's evidence is its followers' echoes of its own
heartbeats, and its hold on the witness. A follower's is a leader that says its evidence stands.
"""

from __future__ import annotations

from model.cluster.force_epochs import format_term
from model.cluster.properties import Timing
from model.cluster.vocabulary import Instant, NodeId
from model.cluster.votes import Configuration, Quorums, Voter, has_quorum, needs_witness
from model.history.facts import FactKind
from node.core.interface.outbox import Outbox
from node.core.membership.heartbeats import NEVER, Heartbeats
from node.core.membership.node_status import NodeStatus
from node.core.raft.election import ELECTION_DELAYS, Election
from node.core.raft.state import RaftState

from .witness import HoldState, Witness

TIMER = "quorum"
GRACE_DELAYS = 3  # an election after detection takes less; losing VMs to an election that succeeds would be worse
SLOW_ELECTION = 4
"""Where answers are slow, candidacies follow each other for so many detection times until one is long enough."""


class Quorum:
    """One node's evidence of quorum."""

    __slots__ = (
        "_beats",
        "_counted",
        "_elected_at",
        "_election",
        "_evidence",
        "_handed_over",
        "_held",
        "_lasts",
        "_nodes",
        "_out",
        "_state",
        "_timing",
        "witness",
    )

    def __init__(
        self, state: RaftState, beats: Heartbeats, nodes: NodeStatus, election: Election, timing: Timing, out: Outbox
    ) -> None:
        self._nodes = nodes
        self._state = state
        self._election = election
        self._beats = beats
        self._timing = timing
        self._lasts = timing.detection + timing.regroup + GRACE_DELAYS * timing.delay  # evidence does so long at least
        self._out = out
        self.witness: Witness | None = None
        self._evidence = NEVER
        self._counted: Quorums = ()  # the votes by which the evidence was found while we led
        self._elected_at = NEVER
        self._held = False
        self._handed_over = 0  # the term in which we asked another node to lead: our lease of it is void

    @property
    def held(self) -> bool:
        """Evidence stands, as far as was known when it was last looked at."""
        return self._held

    def elected(self, now: Instant) -> None:
        """A quorum has just voted for us."""
        self._elected_at = now

    def hand_over(self) -> None:
        """We are about to ask another node to lead."""
        self._handed_over = self._state.term

    @property
    def handed_over(self) -> bool:
        """As leader: we asked another node to lead, and have no lease any more while this term lasts."""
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

    def lease_stands(self, now: Instant) -> bool:
        """As leader: no other leader can have been elected yet. Strict; shortened by the clocks' drift."""
        if self.handed_over or not self._state.leads:
            return False
        witness = self.witness is not None and self.witness.hold is HoldState.HELD and now < self.witness.lease_until()
        since = now - self._timing.lease
        return has_quorum(self._state.log.quorums, lambda voter: self._echoed_at(voter) > since, witness=witness)

    def is_current(self, since: Instant) -> bool:
        """Return True if this node has every entry that was committed before `since` (a lease read, Ongaro 6.4.1).

        A follower needs a heartbeat that its leader sent, with quorum, after hearing one that we sent after `since`.
        """
        state = self._state
        if state.log.term_at(state.commit) != state.term:
            return False
        if state.leads:
            return self.lease_stands(self._out.now)
        peer = self._beats.peers.get(state.leader)
        if peer is None or peer.beat is None or not peer.beat.quorum or peer.beat.term != state.term:
            return False
        return state.commit >= peer.beat.commit and (self._beats.sent_at(peer.echo) or NEVER) > since

    def _leader_evidence(self) -> Instant:
        newest = self._elected_at
        for configuration in self._state.log.quorums:
            newest = max(newest, self._evidence_by(configuration))
        return newest

    def _evidence_by(self, configuration: Configuration) -> Instant:
        """Up to when a quorum of some votes is known to have followed us."""
        witness = self.witness
        defended_at = witness.defended_at if witness is not None and witness.hold is HoldState.HELD else NEVER
        return Instant(configuration.quorum_value(self._echoed_at, witness=defended_at, default=NEVER))

    def would_stand(self, now: Instant, configuration: Configuration) -> bool:
        """As leader: whether our evidence would stand by these votes as well.

        A change of votes counts from the moment it is appended: with new ones that have echoed nothing yet, the oldest
        evidence would be all there is, and quorum lost in that moment.
        """
        return now - self._evidence_by(configuration) < self._timing.sticky

    def leader_says(self, now: Instant) -> bool:
        """As leader: whether our heartbeat may tell followers that quorum stands."""
        self._remember()
        return now - self._evidence < self._timing.sticky

    def _remember(self) -> None:
        """Keep the evidence of a leader: it is still good when the node leads no more, or has to win the witness again.

        It says nothing once other votes count.
        """
        if self._state.leads:
            self._evidence = self.evidence
            self._counted = self._state.log.quorums

    def heard_leader(self, now: Instant, leader: NodeId) -> None:
        """As follower: the leader of our term says that its evidence stands.

        What it says is hardly newer than the newest heartbeat of ours that it had heard by then: a node that was frozen
        finds many that waited for it. A leader that has heard nothing of us yet is believed.
        """
        echo = self._beats.peers[leader].echo
        answered = self._beats.sent_at(echo) if echo else now
        if answered is not None:
            said = min(now, answered + self._timing.detection // 2)
            self._evidence = Instant(max(self._evidence, said))

    def acts(self, now: Instant) -> None:
        """This node runs something because the database says so: a quorum has committed that.

        That counts as hearing a leader, for evidence has to run out also where none was heard before the node was cut
        off.
        """
        if not self._held:
            self._evidence = max(self._evidence, now)
            self.lost(now)

    @property
    def evidence(self) -> Instant:
        """How new the evidence is."""
        if not self._state.leads:
            return self._evidence
        now = self._leader_evidence()
        return max(self._evidence, now) if self._counted == self._state.log.quorums else now

    def due(self) -> Instant:
        """When evidence runs out if nothing more is heard."""
        timing, longer = self._timing, 0
        if self.witness is not None and (self._won_the_witness or self._somebody_arbitrates):
            longer = self.witness.challenge + ELECTION_DELAYS * timing.delay
        if not self._state.leads and self._can_elect(self._out.now):
            longer = max(longer, SLOW_ELECTION * timing.detection)
        return Instant(self.evidence + self._lasts + longer)

    def _can_elect(self, now: Instant) -> bool:
        """Whether enough voters to elect somebody without the witness hear us, and we hear them.

        What they echo tells: heartbeats that waited for a frozen node are no sign that somebody is there now.
        """
        recent = now - self._timing.detection
        return has_quorum(self._state.log.quorums, lambda voter: self._hears_us(recent, voter), witness=False)

    def _hears_us(self, since: int, voter: Voter) -> bool:
        """Whether a voter has echoed what we sent after that instant."""
        if not self._nodes.is_present(voter):
            return False
        if voter.node == self._state.me:
            return True
        return (self._beats.sent_at(self._beats.peers[voter.node].echo) or NEVER) > since

    @property
    def _somebody_arbitrates(self) -> bool:
        """Whether this node, as a candidate or as the leader, its leader, or one that has its word may be winning the
        witness.
        """
        arbitrates = self.witness is not None and self.witness.hold is HoldState.ARBITRATING
        return arbitrates or self._leader_needs_witness or self._election.backs_a_challenger(self._out.now)

    @property
    def _leader_needs_witness(self) -> bool:
        """As follower: whether a leader that is heard has quorum with the witness, and only with it."""
        state = self._state
        if state.leads or not self._beats.reachable(state.leader):
            return False
        return needs_witness(state.log.quorums, self._nodes.is_present)

    @property
    def _won_the_witness(self) -> bool:
        """The witness is ours, and the election that it was won for is still to come."""
        return self.witness is not None and self.witness.hold is HoldState.HELD and not self._state.leads

    def lost(self, now: Instant) -> bool:
        """Look at the evidence; True at the moment when held quorum has run out."""
        self._remember()
        if self._held and now < self._evidence + self._lasts:
            return False
        due = self.due()
        if now < due:
            if not self._held:
                self._held = True
                leader: NodeId = self._state.leader
                reason = f"node {leader} leads term {format_term(self._state.term)}"
                self._out.fact(FactKind.QUORUM_HELD, reason, leader=leader, term=self._state.term)
                self._out.timer(TIMER, due)
            return False
        return self._held

    def again(self, now: Instant) -> None:
        """The timer fired and quorum still stands: look again when it may have run out."""
        if self._held:
            self._out.timer(TIMER, max(self.due(), now + self._timing.delay // 4))
