"""Leader election: Raft with pre-vote, extended with a witness.

Theory of operation:

1. A follower that has lost its leader waits for its turn (reachable voters are staggered by node id), then sends
   PreVote to all reachable nodes.
2. If the granted pre-votes are a quorum, it increments its term and sends RequestVote.
3. If the pre-votes are a quorum only together with the witness, and every reachable voter has granted its pre-vote or
   abstained, the node first arbitrates for the witness. It then campaigns and writes the witness's vote on its behalf.
4. If the witness is unreachable from this node or has a newer tag, the node sends its log to the nodes that replied and
   nominates them instead.

Leases depend on one rule: a voter that has heard from a leader within `Timing.sticky` rejects every other candidate,
unless the leader itself is transferring leadership. A restarted voter has forgotten its leader, so it rejects all
candidates for the same period. `quorum/guarantee.py` explains how that period changes.

Sources: Raft 5.2 and 5.4.1; Ongaro's dissertation 4.2.3 (disruptive servers), 6.4.1 (leases) and 9.6 (pre-vote).
"""

from collections.abc import Callable
from typing import Protocol

from model.cluster.force_epochs import epoch_of, format_term
from model.cluster.properties import Timing, timeout_factor
from model.cluster.vocabulary import NO_NODE, Incarnation, Instant, NodeId, StoreId
from model.cluster.votes import Voter, has_quorum, needs_witness
from model.history.facts import FactKind
from node.core.interface.messages import Nominate, PreVote, PreVoteReply, RequestVote, TimeoutNow, VoteReply
from node.core.interface.outbox import Outbox

from .replication import Replication
from .state import TIMER, RaftRole, RaftState

ELECTION_DELAYS = 4
"""An upper bound on the duration of an election after the witness is won, in heartbeat intervals."""
CANDIDACY_DELAYS = 2
"""The number of heartbeat intervals after which a candidate resends RequestVote or starts a new pre-vote."""
MAX_SILENT_PEERS = 4
"""Pre-votes back off only if more are unanswered. So few overload nobody, and waiting would slow a lossy election."""
PRE_VOTE_DELAYS = 3
"""In a large cluster, a pre-candidate that sends no PreVote for this many heartbeat intervals has given up."""


class WitnessVote(Protocol):
    """The part of the witness that an election uses."""

    @property
    def arbitrating(self) -> bool:
        """Whether this node is arbitrating for the witness as a candidate."""
        ...

    def arbitrate(self, now: Instant) -> None:
        """Try to acquire the witness, then call `Election.on_arbitration_done`."""
        ...

    def cast(self, now: Instant, term: int) -> None:
        """Write the vote for `term` to the witness that this node holds, then call `Election.on_witness_vote`."""

    @property
    def writing(self) -> bool:
        """Whether a write to the witness is in progress."""
        ...

    @property
    def challenge(self) -> int:
        """How long a challenger must wait for the owner to defend the witness, in microseconds."""
        ...

    def release(self, now: Instant) -> None:
        """Release the witness if this node holds it."""
        ...


class ElectionContext(Protocol):
    """What an election needs to know about this node and its peers. Implemented by `Parts`."""

    def reachable(self, node: NodeId) -> bool: ...
    def is_present(self, voter: Voter) -> bool: ...
    def incarnation_of(self, node: NodeId) -> Incarnation | None: ...
    def peer_ids(self) -> tuple[NodeId, ...]: ...
    def has_lease(self, now: Instant) -> bool: ...
    def may_campaign(self) -> bool: ...
    def may_vote(self) -> bool: ...


class Election:
    """One node's side of elections, as a candidate and as a voter."""

    def __init__(
        self,
        state: RaftState,
        replication: Replication,
        timing: Timing,
        context: ElectionContext,
        out: Outbox,
        won: Callable[[Instant], None],
    ) -> None:
        self.state = state
        self._replication = replication
        self._timing = timing
        self._context = context
        self._out = out
        self._won = won
        self.witness: WitnessVote | None = None
        self.granted: set[Voter] = set()
        """The voters that granted this candidacy their pre-vote or vote."""
        self._witness_granted = False  # the witness has stored its vote for us in this term
        self._replied: set[NodeId] = set()
        self._peer_log_ends: dict[NodeId, tuple[int, int]] = {}  # (last index, last term) from each pre-vote reply
        self.parallel_pre_vote = False
        """Whether enough voters returned during arbitration for a pre-vote to run in parallel with it."""
        self._nominating = False  # we cannot win the witness, so we nominate every node that replies to our pre-vote
        self._refused: dict[NodeId, str] = {}
        self._transfer_term = 0  # the term in which the leader sent us TimeoutNow
        self._deferred_term = 0  # the last term in which we deferred to a voter with a lower id
        self._pre_voted_for: tuple[NodeId, Incarnation | None, Instant] = (NO_NODE, None, Instant(0))
        """The candidate that has our pre-vote, its incarnation, and when we first pre-voted after losing the leader."""
        self._lower_id_active_until = Instant(0)  # until then, an up-to-date voter with a lower id is campaigning
        self._delaying_since: Instant | None = None
        self._started_at = Instant(0)
        self._no_votes_until = Instant(0)
        self._campaign_timeout_us = 0  # the time limit of our last campaign; 0 once a leader has been elected
        self._pre_vote_started_at = Instant(0)
        self._pre_vote_pause = 0
        self._campaign_started_at = Instant(0)
        self._rejected_stale_log_at = Instant(0)  # when we last rejected a candidate for its outdated log

    def start(self, now: Instant) -> None:
        """Start the election timer, and reject all candidates until any lease from before the restart expires."""
        self._started_at = now
        self._no_votes_until = Instant(now + self._timing.sticky)
        self._out.timer(TIMER, now + self._timing.shortest_detection + self._stagger())

    def follow_timing(self, now: Instant) -> None:
        """Shorten the waits that began under an earlier timing."""
        self._no_votes_until = Instant(min(self._no_votes_until, self._started_at + self._timing.sticky))
        if self.state.role is RaftRole.FOLLOWER and self.state.leader != NO_NODE:
            self._out.timer(TIMER, now)  # its handler computes the timeout again

    def _voters(self) -> list[NodeId]:
        """Return the ids of the voting nodes, sorted."""
        return sorted({voter.node for configuration in self.state.log.quorums for voter in configuration.voters})

    def _stagger(self) -> int:
        """Return this node's campaign delay in microseconds. Reachable voters campaign in id order."""
        state = self.state
        voters = self._voters()
        ahead = sum(
            1
            for node in voters or self._context.peer_ids()
            if node < state.me and node != state.leader and self._context.reachable(node)
        )
        return ahead * self._timing.stagger

    def peer_lost(self, now: Instant, node: NodeId) -> None:
        """Handle a peer that became unreachable or restarted."""
        backed, incarnation, since = self._pre_voted_for
        if backed not in (NO_NODE, node) and since > self.state.leader_contact_at:
            self._pre_voted_for = backed, incarnation, now  # the candidate may only now learn that it needs the witness
        self.leader_lost(now, node)

    def leader_lost(self, now: Instant, node: NodeId) -> None:
        """Record that `node` no longer leads. If we followed it, campaign without waiting for the election timeout."""
        state = self.state
        if state.followed[0] == node:
            state.followed = (NO_NODE, 0)
        if state.leader == node and state.role is RaftRole.FOLLOWER:
            stagger = self._stagger()
            state.leader = NO_NODE
            self._out.timer(TIMER, now + stagger)

    def _lease_holder(self, now: Instant, candidate: NodeId) -> NodeId:
        """Return the leader whose lease may depend on our rejecting `candidate`, or NO_NODE.

        The obligation lasts for `Timing.sticky` after the leader's last message, even if a newer term has begun: that
        term's candidate may have won its pre-vote while we were cut off from the leader.
        """
        leader = self.state.followed[0]
        if leader in (NO_NODE, candidate, self.state.me) or not self._context.reachable(leader):
            return NO_NODE
        return leader if now - self.state.leader_contact_at < self._timing.sticky else NO_NODE

    @property
    def log_is_needed(self) -> bool:
        """Whether we have rejected a candidate for its outdated log since we last heard from a leader."""
        return self._rejected_stale_log_at > self.state.leader_contact_at

    def timer(self, now: Instant) -> None:
        """Handle the election timeout."""
        state = self.state
        if state.leads:
            return
        if self._waits_for_witness():
            self._out.timer(TIMER, now + self._timing.delay)  # arbitration calls back when it ends
            return
        self.parallel_pre_vote = self.witness is not None and self.witness.arbitrating
        if state.role is RaftRole.CANDIDATE and self.witness is not None and self.witness.writing:
            self._out.timer(TIMER, now + self._timing.delay)  # the witness's vote may still arrive
            return
        if state.role is RaftRole.FOLLOWER and state.leader != NO_NODE:
            due = state.leader_contact_at + self._timing.detection + self._timing.regroup
            if now < due:
                self._out.timer(TIMER, due + self._stagger())
                return
            state.leader = NO_NODE
        if (
            state.role is RaftRole.CANDIDATE
            and now < self._campaign_started_at + self._campaign_timeout_us
            and not self._has_lost()
        ):
            self._request_votes()  # a request or reply was lost or is slow
            self._out.timer(TIMER, now + CANDIDACY_DELAYS * self._timing.delay)
            return
        if state.role is RaftRole.FOLLOWER and self._lease_holder(now, state.me) != NO_NODE:
            self._out.timer(TIMER, now + self._timing.stagger + self._stagger())
            return
        state.nominated = False
        if not state.may_campaign or not self._context.may_campaign():
            self._withdraw(now, self._timing.delay)  # check again soon: the other candidates may fail too
            return
        if self._should_delay_pre_vote(now):
            self._out.timer(TIMER, now + self._timing.delay + self._stagger())
            return
        self._start_pre_vote(now)

    def _should_delay_pre_vote(self, now: Instant) -> bool:
        """In a large cluster, wait while no quorum is reachable or a voter with a lower id is campaigning.

        This prevents a flood of pre-votes, none of which would be answered in time. We wait at most two
        detection periods for the other voter, because its PreVote may get through while its RequestVote does not.
        """
        if timeout_factor(len(self._context.peer_ids())) == 1 or self.state.role is RaftRole.CANDIDATE:
            return False
        if not self.needs_no_witness() and not self._needs_witness():
            self._delaying_since = None
            return True
        elapsed_us = now - self._pre_vote_started_at
        unanswered = self.state.role is RaftRole.PRE_CANDIDATE and not self._peer_log_ends
        if unanswered and PRE_VOTE_DELAYS * self._timing.delay <= elapsed_us < self._timing.detection * 2:
            return True  # replies may be unable to reach us, so stop making the others wait
        since = self._delaying_since
        if since is None or since < self.state.leader_contact_at:
            since = self._delaying_since = now
            if not self.state.leader_contact_at and self._stagger():
                return True  # the first timer was set before any peers were known
        return now < self._lower_id_active_until and now - since < 2 * self._timing.detection

    def _withdraw(self, now: Instant, pause: int) -> None:
        """Leave the election to other nodes, for example because the witness's log shows that we may not lead."""
        self.state.role = RaftRole.FOLLOWER
        if self.witness is not None:
            self.witness.release(now)
        self._out.timer(TIMER, now + pause)

    def _waits_for_witness(self) -> bool:
        """Return True if arbitration is in progress and the reachable voters need the witness for a quorum.

        Arbitration on a slow array can take a long time. If enough voters return meanwhile, the election proceeds
        without the witness.
        """
        return self.witness is not None and self.witness.arbitrating and not self.needs_no_witness()

    def needs_no_witness(self) -> bool:
        """Return True if this node and the reachable voters are a quorum without the witness."""
        return has_quorum(self.state.log.quorums, self._context.is_present, witness=False)

    def _reset_votes(self) -> None:
        """Start a new count, with only this node's own vote."""
        state = self.state
        self.granted = {Voter(state.me, state.store)} if state.votes else set()
        self._witness_granted = False

    def _has_granted(self, voter: Voter) -> bool:
        return voter in self.granted

    def _start_pre_vote(self, now: Instant, reason: str = "no leader is reachable") -> None:
        state = self.state
        first = state.role is not RaftRole.PRE_CANDIDATE
        state.role = RaftRole.PRE_CANDIDATE
        pause = self._next_pre_vote_pause(first=first)
        self._reset_votes()
        self._replied = {state.me}
        self._peer_log_ends = {}
        self._nominating = False
        self._refused = {}
        log = state.log
        if first:
            self._pre_vote_started_at = now
            self._out.fact(FactKind.PRE_VOTE_STARTED, reason, term=state.term + 1, last_index=log.last_index)
        self._out.timer(TIMER, now + pause + self._stagger())
        transfer = self._transfer_term == state.term
        for node in self._context.peer_ids():
            if self._context.reachable(node):
                self._out.send(node, PreVote(state.term + 1, log.last_index, log.last_term, transfer))
        self._count_pre_votes(now)

    def _next_pre_vote_pause(self, *, first: bool) -> int:
        """Return the time until the next pre-vote. It doubles while most reachable peers are too slow to reply."""
        peers = self._context.peer_ids()
        shortest = 2 * self._timing.stagger * timeout_factor(len(peers))
        reachable = [node for node in peers if self._context.reachable(node)]
        silent = [node for node in reachable if node not in self._replied]
        doubled = min(2 * self._pre_vote_pause, CANDIDACY_DELAYS * self._timing.delay)
        is_slow = not first and len(silent) > max(MAX_SILENT_PEERS, len(reachable) // 2)
        self._pre_vote_pause = max(shortest, doubled) if is_slow else shortest
        return self._pre_vote_pause

    def on_timeout_now(self, now: Instant, sender: NodeId, message: TimeoutNow) -> None:
        """Handle a leadership transfer by campaigning immediately."""
        state = self.state
        if message.term != state.term or state.leader != sender or not state.may_campaign:
            return
        if not self._context.may_vote():
            return
        self._transfer_term = state.term
        state.followed = (NO_NODE, 0)  # the leader has given up its lease
        if self._needs_witness():
            state.leader = NO_NODE  # arbitrate for the witness first, as in any election
            self._start_pre_vote(now)
        else:
            self._campaign(now)

    def on_nominate(self, now: Instant, sender: NodeId, message: Nominate) -> None:
        """Adopt the sender's log and campaign in the sender's place, because the sender cannot win the witness.

        This node need not be a voter: the votes of the sender and the witness may be a quorum.
        """
        state = self.state
        state.see_term(message.entries.term, f"{self._out.name(sender)} nominated this node")
        has_log = state.log.snapshot is not None
        if state.superseded or (has_log and epoch_of(state.log.last_term) != epoch_of(state.term)):
            return  # our log is from the partition in which quorum was not forced
        arbitrates = self.witness is not None and self.witness.arbitrating
        if (
            arbitrates
            or state.role in (RaftRole.CANDIDATE, RaftRole.LEADER)
            or self._refusal(now, sender, False) is not None
        ):
            return
        state.leader = NO_NODE
        self._replication.adopt_nomination(sender, message)
        state.role, state.nominated = RaftRole.FOLLOWER, True
        if state.may_campaign and self._context.may_campaign():
            self._start_pre_vote(now, f"{self._out.name(sender)} cannot win the witness and nominated this node")

    def _nominate(self, node: NodeId) -> None:
        """Ask `node` to campaign instead of this node, which cannot win the witness."""
        self._out.send(node, self._replication.nomination(*self._peer_log_ends[node]))

    def _needs_witness(self) -> bool:
        """Return True if the reachable voters are a quorum with the witness but not without it."""
        return needs_witness(self.state.log.quorums, self._context.is_present)

    def backs_a_challenger(self, now: Instant) -> bool:
        """Return True if the candidate we pre-voted for may be arbitrating for the witness and would then have quorum.

        Local VMs must keep running meanwhile. The quorum deadline is extended to cover only one arbitration.
        """
        node, incarnation, since = self._pre_voted_for
        if node == NO_NODE or self.state.leads or self.state.leader_contact_at > since or self.witness is None:
            return False
        if (
            incarnation is None
            or self._context.incarnation_of(node) != incarnation
            or now >= since + self.witness.challenge + ELECTION_DELAYS * self._timing.delay
        ):
            return False
        return has_quorum(self.state.log.quorums, self._context.is_present, witness=True)

    # Voting

    def _refusal(self, now: Instant, sender: NodeId, transfer: bool, *, campaigning: bool = False) -> str | None:
        """Return why this node cannot vote for `sender` now, or None.

        A sender that is already `campaigning` holds the witness if it needs it, so our own arbitration is irrelevant.
        """
        state = self.state
        if self._waits_for_witness() and not campaigning:
            return "this node is arbitrating for the witness"
        if not self._context.may_vote():
            return "this node was started with --prevent-quorum and has not joined yet"
        if transfer:
            return None
        if state.leads and self._context.has_lease(now):
            return "this node is the leader and its lease is valid"
        if now < self._no_votes_until:
            return "this node restarted too recently to vote"
        leader = self._lease_holder(now, sender)
        if leader != NO_NODE:
            age_ms = (now - state.leader_contact_at) // 1000
            return f"{self._out.name(leader)} is the leader and was active {age_ms} ms ago"
        return None

    def on_pre_vote(self, now: Instant, sender: NodeId, message: PreVote) -> None:
        state, log = self.state, self.state.log
        if (
            sender < state.me
            and message.term > state.term
            and log.candidate_is_up_to_date(message.last_term, message.last_index)
        ):
            self._lower_id_active_until = Instant(now + PRE_VOTE_DELAYS * self._timing.delay)
        abstains = not self._context.may_vote() or (now < self._no_votes_until and not message.transfer)
        reason = self._refusal(now, sender, message.transfer)
        if reason is None and message.term <= state.term:
            reason = f"term {format_term(state.term)} has already begun"
        if reason is None and not state.log.candidate_is_up_to_date(message.last_term, message.last_index):
            reason = "this node's log is newer"
            self._rejected_stale_log_at = now
        if reason is None:
            since = self._pre_voted_for[2] if self._pre_voted_for[2] > state.leader_contact_at else now
            self._pre_voted_for = (sender, self._context.incarnation_of(sender), since)
            self._defer_to(now, sender, message.term)
        granted = reason is None
        reply = PreVoteReply(message.term, granted, state.term, reason or "", abstains, log.last_index, log.last_term)
        self._out.send(sender, reply)

    def _defer_to(self, now: Instant, sender: NodeId, term: int) -> None:
        """After granting a pre-vote to a voter with a lower id, let it campaign first to avoid a split vote.

        Split votes occur when a round trip takes longer than the stagger. We defer only once per term, so that a node
        whose PreVote gets through but whose RequestVote does not cannot block the others.
        """
        state = self.state
        waits = self.witness is not None and self.witness.arbitrating
        campaigning = state.role in (RaftRole.CANDIDATE, RaftRole.LEADER)
        if sender < state.me and self._deferred_term < term and not waits and not campaigning:
            self._deferred_term = term
            state.role = RaftRole.FOLLOWER
            self._out.timer(TIMER, now + self._timing.delay + self._stagger())

    def on_request_vote(self, now: Instant, sender: NodeId, message: RequestVote) -> None:
        state = self.state
        reason, newer = self._refusal(now, sender, message.transfer, campaigning=True), False
        if reason is None and message.term < state.term:
            reason = f"term {format_term(state.term)} has already begun"
        if reason is None:
            state.see_term(message.term, f"{self._out.name(sender)} is a candidate")
            if state.voted_for not in (NO_NODE, sender):
                reason = f"this node voted for {self._out.name(state.voted_for)} in term {format_term(state.term)}"
            elif state.role is not RaftRole.FOLLOWER:
                reason = "this node is a candidate itself"
            elif not state.log.candidate_is_up_to_date(message.last_term, message.last_index):
                reason, newer = "this node's log is newer", True
                self._rejected_stale_log_at = now
        if reason is None and state.voted_for == NO_NODE:
            state.vote_for(sender)
            # If the candidate dies now, the next one must win before the other nodes lose quorum.
            self._out.timer(TIMER, now + self._timing.detection // 2 + self._stagger())
        # the sender cannot win; the old leader may have appended more entries after TimeoutNow
        elif newer and state.leader == NO_NODE:
            self._out.timer(TIMER, now + self._stagger())
        self._out.send(sender, VoteReply(message.term, reason is None, state.term, reason or ""))

    # Counting votes

    def on_pre_vote_reply(self, now: Instant, sender: NodeId, store: StoreId, reply: PreVoteReply) -> None:
        state = self.state
        if reply.term != state.term + 1:
            return
        self._peer_log_ends[sender] = (reply.last_index, reply.last_term)
        if state.role is not RaftRole.PRE_CANDIDATE:
            if self._nominating:
                self._nominate(sender)
            return
        if reply.own_term > state.term:
            state.see_term(reply.own_term, f"reported by {self._out.name(sender)}")
            self._out.timer(TIMER, now + self._timing.stagger)
            return
        if reply.abstains:  # treat the voter as dead: if its vote is needed, arbitrate for the witness
            self._replied.add(sender)
            self._count_pre_votes(now)
            return
        if not reply.granted:
            self._refused[sender] = reply.reason
            if self.witness is not None:
                self.witness.release(now)  # our campaign failed, and the rejecting node may need the witness
            return
        self._replied.add(sender)
        if state.may_count(sender, store):
            self.granted.add(Voter(sender, store))
        self._count_pre_votes(now)

    def _count_pre_votes(self, now: Instant) -> None:
        state = self.state
        quorums = state.log.quorums
        if state.role is not RaftRole.PRE_CANDIDATE:
            return
        if has_quorum(quorums, self._has_granted, witness=False):
            self._campaign(now)
            return
        if self.witness is None or not needs_witness(quorums, self._has_granted):
            return
        within_reach = {node for node in self._voters() if self._context.reachable(node)}
        if within_reach <= self._replied and not self.witness.arbitrating:
            self.witness.arbitrate(now)

    def on_arbitration_done(self, now: Instant, held: bool, *, another_may: bool = False) -> None:
        """Continue the election after arbitration. If `held`, any newer log on the witness has been adopted.

        `another_may` means that another node might win the witness although this one cannot.
        """
        state = self.state
        parallel, self.parallel_pre_vote = self.parallel_pre_vote, False
        fit = bool(self._voters()) or self._context.may_campaign()
        if state.leads:
            return
        if held and state.role is RaftRole.CANDIDATE and self.witness is not None:
            self.witness.cast(now, state.term)  # already a candidate, because enough voters have returned
        elif held and state.leader == NO_NODE and fit and self._lease_holder(now, state.me) == NO_NODE:
            self._campaign(now)
        elif held or not parallel:
            if held and self.witness is not None:
                self.witness.release(now)
            if another_may and state.role is RaftRole.PRE_CANDIDATE and not state.nominated:
                self._nominating = True
                for node in self._peer_log_ends:
                    self._nominate(node)
            state.role = RaftRole.FOLLOWER
            self._out.timer(TIMER, now + self._timing.detection)

    def _campaign(self, now: Instant) -> None:
        """Become a candidate in the next term."""
        state = self.state
        if not state.may_campaign:
            self._withdraw(now, self._timing.detection)
            return
        transfer = self._transfer_term == state.term
        state.become_candidate()
        log = state.log
        reason = "the previous leader handed over leadership" if transfer else "it won the pre-vote"
        self._out.fact(FactKind.ELECTION_STARTED, reason, term=state.term, last_index=log.last_index)
        self._reset_votes()
        self._refused = {}
        self._back_off(now)
        self._out.timer(TIMER, now + CANDIDACY_DELAYS * self._timing.delay + self._stagger())
        self._request_votes()
        if any(configuration.witness for configuration in log.quorums) and self.witness is not None:
            self.witness.cast(now, state.term)
        self._count_votes(now)

    def _request_votes(self) -> None:
        """Send RequestVote to every voter that has not replied in this term."""
        state, log = self.state, self.state.log
        granted = {voter.node for voter in self.granted}
        for node in self._voters():
            if node != state.me and node not in granted and node not in self._refused:
                transfer = self._transfer_term == state.term - 1
                self._out.send(node, RequestVote(state.term, log.last_index, log.last_term, transfer))

    def _back_off(self, now: Instant) -> None:
        """Set this campaign's time limit by doubling the previous campaign's limit or the pre-vote's duration.

        The limit is capped at the detection time and resets once there is a leader. Without this backoff, no candidate
        could win on a network whose round trip exceeds the limit (Raft 5.6).
        """
        if self.state.leader_contact_at > self._campaign_started_at:
            self._campaign_timeout_us = 0
        longest = max(
            CANDIDACY_DELAYS * self._timing.delay, 2 * self._campaign_timeout_us, 2 * (now - self._pre_vote_started_at)
        )
        self._campaign_timeout_us = min(longest, self._timing.detection)
        self._campaign_started_at = now

    def on_vote_reply(self, now: Instant, sender: NodeId, store: StoreId, reply: VoteReply) -> None:
        state = self.state
        if reply.own_term > state.term:
            state.see_term(reply.own_term, f"reported by {self._out.name(sender)}")
            return
        if state.role is not RaftRole.CANDIDATE or reply.term != state.term:
            return
        if not reply.granted:
            self._refused[sender] = reply.reason
            if self._has_lost():
                self._out.timer(TIMER, now + self._stagger())
            return
        if state.may_count(sender, store):
            self.granted.add(Voter(sender, store))
            self._count_votes(now)

    def _has_lost(self) -> bool:
        """Return True if too many voters rejected us. A candidate that holds the witness waits until its time limit."""
        if self.witness is not None and (self.witness.writing or self._witness_granted):
            return False
        return not has_quorum(
            self.state.log.quorums,
            lambda voter: voter.node not in self._refused and self._context.is_present(voter),
            witness=False,
        )

    def use_witness(self, witness: WitnessVote | None) -> None:
        """Switch to another witness. A vote or an arbitration of the previous one no longer counts."""
        self.witness = witness
        self._witness_granted = self.parallel_pre_vote = False

    def on_witness_vote(self, now: Instant, term: int) -> None:
        """Count the witness's vote, now that it is stored for `term`."""
        if self.state.role is RaftRole.CANDIDATE and term == self.state.term:
            self._witness_granted = True
            self._count_votes(now)

    def _count_votes(self, now: Instant) -> None:
        state = self.state
        for configuration in state.log.quorums:
            if configuration.is_quorum(self._has_granted, witness=self._witness_granted):
                break
        else:
            return
        votes = configuration.count(self._has_granted, witness=self._witness_granted)
        names = [self._out.name(voter.node) for voter in sorted(self.granted)]
        voters = ", ".join(["the witness", *names] if self._witness_granted else names)
        state.become_leader()
        self._campaign_timeout_us = 0
        reason = f"{votes} of {configuration.votes} votes ({configuration.quorum} needed): {voters}"
        self._out.fact(FactKind.LEADER_ELECTED, reason, term=state.term)
        self._won(now)
