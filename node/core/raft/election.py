"""Elections: pre-vote, votes, and the witness when nodes alone are not enough.

Decides who may lead. A voter that heard a leader within the sticky time refuses everybody else, which is what leases
rest on. A restarted voter refuses everybody for that time too, because it has forgotten whom it heard. Sources: Raft
5.2 and 5.4.1, Ongaro's dissertation 4.2.3 (disruptive servers), 6.4.1 (leases) and 9.6 (pre-vote).
"""

from __future__ import annotations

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
from .state import TIMER, RaftState, Role

ELECTION_DELAYS = 4
"""Once the witness is won, an election takes less."""
CANDIDACY_DELAYS = 2
"""So many heartbeats after it stood, a candidate asks again, or asks whether it could win the next term."""
ASKS_DELAYS = 3
"""A voter among many that has not asked again for so many heartbeats has given up."""


class WitnessVote(Protocol):
    """What an election asks of the witness."""

    @property
    def arbitrating(self) -> bool:
        """Arbitration is under way on behalf of a candidate."""
        ...

    def arbitrate(self, now: Instant) -> None:
        """Try to hold the witness; ends in Election.witness_answered."""
        ...

    def cast(self, now: Instant, term: int) -> None:
        """Write our vote of `term` to the witness we hold; ends in Election.witness_voted."""

    @property
    def writing(self) -> bool:
        """Something is on its way to the witness, such as our vote."""
        ...

    @property
    def challenge(self) -> int:
        """How long it takes at most to win it, in microseconds."""
        ...

    def release(self, now: Instant) -> None:
        """Let others have the witness, if we hold it."""
        ...


class Surroundings(Protocol):
    """What an election must know of this node's surroundings."""

    def reachable(self, node: NodeId) -> bool: ...
    def is_present(self, voter: Voter) -> bool: ...
    def life(self, node: NodeId) -> Incarnation | None: ...
    def known(self) -> tuple[NodeId, ...]: ...
    def lease_stands(self, now: Instant) -> bool: ...
    def may_stand(self) -> bool: ...
    def may_vote(self) -> bool: ...


class Election:
    """Standing and voting of one node."""

    __slots__ = (
        "_answered",
        "_around",
        "_asked_at",
        "_backed",
        "_before_us",
        "_ends",
        "_holds_back_since",
        "_newer_than",
        "_nominates",
        "_out",
        "_patience",
        "_quiet_until",
        "_refused",
        "_replication",
        "_stood_at",
        "_takes_over",
        "_timing",
        "_witness_granted",
        "_won",
        "_yielded",
        "asks_beside",
        "granted",
        "state",
        "witness",
    )

    def __init__(
        self,
        state: RaftState,
        replication: Replication,
        timing: Timing,
        around: Surroundings,
        out: Outbox,
        won: Callable[[Instant], None],
    ) -> None:
        self.state = state
        self._replication = replication
        self._timing = timing
        self._around = around
        self._out = out
        self._won = won
        self.witness: WitnessVote | None = None
        self.granted: set[Voter] = set()
        """The voters that granted this candidacy their pre-vote or vote."""
        self._witness_granted = False  # our vote of this term is written on the witness
        self._answered: set[NodeId] = set()
        self._ends: dict[NodeId, tuple[int, int]] = {}  # of whoever answered our pre-vote
        self.asks_beside = False
        """Enough voters came back during arbitration: this node asks them, and does not wait for its end."""
        self._nominates = False  # the witness does not answer us: whoever answers our pre-vote is to stand
        self._refused: dict[NodeId, str] = {}
        self._takes_over = 0  # the term in which the leader asked us to follow it: nobody need wait for its silence
        self._yielded = 0  # the last term in which we let a voter before us stand first
        self._backed: tuple[NodeId, Incarnation | None, Instant] = (NO_NODE, None, Instant(0))
        """Who has our word for the next term, in which life, and since when somebody has it."""
        self._before_us = Instant(0)  # until when a voter with a lower id and a log as new as ours is taken to ask
        self._holds_back_since: Instant | None = None
        self._quiet_until = Instant(0)
        self._patience = 0  # how long our last candidacy lasted at most, in microseconds; 0: somebody has led since
        self._asked_at = Instant(0)  # when we began to ask whether we could win
        self._stood_at = Instant(0)
        self._newer_than = Instant(0)  # when we last refused a candidate for its older log

    def start(self, now: Instant) -> None:
        """The service starts: listen first, and vote for nobody until any promise we may have forgotten has run out."""
        self._quiet_until = Instant(now + self._timing.sticky)
        self._out.timer(TIMER, now + self._timing.detection + self._stagger())

    def _voters(self) -> list[NodeId]:
        """The nodes that vote, in order of their ids."""
        return sorted({voter.node for configuration in self.state.log.quorums for voter in configuration.voters})

    def _stagger(self) -> int:
        """Voters that can be reached stand one after the other, in order of their ids."""
        state = self.state
        voters = self._voters()
        ahead = sum(
            1
            for node in voters or self._around.known()
            if node < state.me and node != state.leader and self._around.reachable(node)
        )
        return ahead * self._timing.stagger

    def peer_lost(self, now: Instant, node: NodeId) -> None:
        """A peer is out of reach, or has begun a new life."""
        backed, life, since = self._backed
        if backed not in (NO_NODE, node) and since > self.state.leader_heard:
            self._backed = backed, life, now  # it may have learned only now that it needs the witness
        self.leader_lost(now, node)

    def leader_lost(self, now: Instant, node: NodeId) -> None:
        """A node is known to lead no more, if it ever did. If we followed it: stand in turn, without waiting for the
        timer.
        """
        state = self.state
        if state.followed[0] == node:
            state.followed = (NO_NODE, 0)
        if state.leader == node and state.role is Role.FOLLOWER:
            stagger = self._stagger()
            state.leader = NO_NODE
            self._out.timer(TIMER, now + stagger)

    def _counts_on_us(self, now: Instant, stands: NodeId) -> NodeId:
        """The leader whose lease may rest on our refusing to elect `stands`, such as ourselves; NO_NODE: there is none.

        It does for the sticky time after it was heard, also when a newer term has begun meanwhile: whoever stands in
        that may have won its pre-vote while we did not hear the leader.
        """
        leader = self.state.followed[0]
        if leader in (NO_NODE, stands, self.state.me) or not self._around.reachable(leader):
            return NO_NODE
        return leader if now - self.state.leader_heard < self._timing.sticky else NO_NODE

    @property
    def log_is_needed(self) -> bool:
        """Whether, since a leader was heard, somebody could not win because our log is newer."""
        return self._newer_than > self.state.leader_heard

    def timer(self, now: Instant) -> None:
        """The election timer fired."""
        state = self.state
        if state.leads:
            return
        if self._waits_for_witness():
            self._out.timer(TIMER, now + self._timing.delay)  # arbitration ends by itself and calls us
            return
        self.asks_beside = self.witness is not None and self.witness.arbitrating
        if state.role is Role.CANDIDATE and self.witness is not None and self.witness.writing:
            self._out.timer(TIMER, now + self._timing.delay)  # a vote that a slow witness is still writing may count
            return
        if state.role is Role.FOLLOWER and state.leader != NO_NODE:
            due = state.leader_heard + self._timing.detection + self._timing.regroup
            if now < due:
                self._out.timer(TIMER, due + self._stagger())
                return
            state.leader = NO_NODE
        if state.role is Role.CANDIDATE and now < self._stood_at + self._patience and not self._has_lost():
            self._ask_for_votes()  # a question or an answer was lost, or is slow
            self._out.timer(TIMER, now + CANDIDACY_DELAYS * self._timing.delay)
            return
        if state.role is Role.FOLLOWER and self._counts_on_us(now, state.me) != NO_NODE:
            self._out.timer(TIMER, now + self._timing.stagger + self._stagger())
            return
        state.nominated = False
        if not state.may_stand or not self._around.may_stand():
            self._stand_aside(now, self._timing.delay)  # whoever could stand instead may be lost as well
            return
        if self._holds_back(now):
            self._out.timer(TIMER, now + self._timing.delay + self._stagger())
            return
        self._ask(now)

    def _holds_back(self, now: Instant) -> bool:
        """Among many nodes: whether asking is of no use yet, or it is the turn of another voter.

        Were all to ask all, none would be answered in time. The other voter has two detection times, for its questions
        may arrive and its requests for votes not.
        """
        if timeout_factor(len(self._around.known())) == 1 or self.state.role is Role.CANDIDATE:
            return False
        if not self.needs_no_witness() and not self._needs_witness():
            self._holds_back_since = None
            return True
        asks_us = now - self._asked_at
        unanswered = self.state.role is Role.PRE_CANDIDATE and not self._ends
        if unanswered and ASKS_DELAYS * self._timing.delay <= asks_us < self._timing.detection * 2:
            return True  # perhaps no answer can reach it, and the others hold back for it in vain
        since = self._holds_back_since
        if since is None or since < self.state.leader_heard:
            since = self._holds_back_since = now
            if not self.state.leader_heard and self._stagger():
                return True  # its first timer was set before it knew who else is there
        return now < self._before_us and now - since < 2 * self._timing.detection

    def _stand_aside(self, now: Instant, pause: int) -> None:
        """This node may not lead, as it may have learned from the database on the witness: it leaves that to others."""
        self.state.role = Role.FOLLOWER
        if self.witness is not None:
            self.witness.release(now)
        self._out.timer(TIMER, now + pause)

    def _waits_for_witness(self) -> bool:
        """Whether arbitration is under way, and the voters within reach cannot elect anybody without it.

        On a slow array it takes long, and voters that were cut off may come back meanwhile: then nobody waits for it.
        """
        return self.witness is not None and self.witness.arbitrating and not self.needs_no_witness()

    def needs_no_witness(self) -> bool:
        """Whether the voters within reach, this node among them, can elect somebody by themselves."""
        return has_quorum(self.state.log.quorums, self._around.is_present, witness=False)

    def _reset_votes(self) -> None:
        """Start a new count, with only this node's own vote."""
        state = self.state
        self.granted = {Voter(state.me, state.store)} if state.votes else set()
        self._witness_granted = False

    def _has_granted(self, voter: Voter) -> bool:
        return voter in self.granted

    def _ask(self, now: Instant, reason: str = "no leader is heard") -> None:
        """Begin a round of pre-votes."""
        state = self.state
        first = state.role is not Role.PRE_CANDIDATE
        state.role = Role.PRE_CANDIDATE
        self._reset_votes()
        self._answered = {state.me}
        self._ends = {}
        self._nominates = False
        self._refused = {}
        log = state.log
        if first:
            self._asked_at = now
            self._out.fact(FactKind.PRE_VOTE_STARTED, reason, term=state.term + 1, last_index=log.last_index)
        pause = 2 * self._timing.stagger * timeout_factor(len(self._around.known()))
        self._out.timer(TIMER, now + pause + self._stagger())
        asked = self._takes_over == state.term
        for node in self._around.known():
            if self._around.reachable(node):
                self._out.send(node, PreVote(state.term + 1, log.last_index, log.last_term, asked))
        self._count_pre_votes(now)

    def transfer(self, now: Instant, sender: NodeId, message: TimeoutNow) -> None:
        """The leader hands over to us: stand at once."""
        state = self.state
        if message.term != state.term or state.leader != sender or not state.may_stand:
            return
        if not self._around.may_vote():
            return
        self._takes_over = state.term
        state.followed = (NO_NODE, 0)  # its lease is void
        if self._needs_witness():
            state.leader = NO_NODE  # the witness has to be won first, as before any election
            self._ask(now)
        else:
            self._stand(now)

    def nominated(self, now: Instant, sender: NodeId, message: Nominate) -> None:
        """A voter that cannot win with the witness asks us to stand, and gives us its log: the witness does not answer
        it, or knows of a newer database.

        Our own vote may count or not: with the sender's vote and the witness's we may have quorum.
        """
        state = self.state
        state.see_term(message.entries.term, f"node {sender} asks this node to stand")
        has_log = state.log.snapshot is not None
        if state.superseded or (has_log and epoch_of(state.log.last_term) != epoch_of(state.term)):
            return  # this log belongs to another side than the one whose quorum was forced
        arbitrates = self.witness is None or self.witness.arbitrating
        if arbitrates or state.role in (Role.CANDIDATE, Role.LEADER) or self._refusal(now, sender, False) is not None:
            return
        state.leader = NO_NODE
        self._replication.take_from(sender, message)
        state.role, state.nominated = Role.FOLLOWER, True
        if state.may_stand and self._around.may_stand():
            self._ask(now, f"node {sender} cannot win the witness and asks this node to stand")

    def _nominate(self, node: NodeId) -> None:
        """The witness does not answer this node: another one is to stand."""
        self._out.send(node, self._replication.nomination(*self._ends[node]))

    def _needs_witness(self) -> bool:
        """Whether all voters within reach are a quorum together with the witness's vote, and only with it."""
        return needs_witness(self.state.log.quorums, self._around.is_present)

    def backs_a_challenger(self, now: Instant) -> bool:
        """Whether a node that has our word may be winning the witness, and would have quorum with it.

        What this node runs has to outlast that. It waits once for as long as the witness takes, whoever tries.
        """
        node, life, since = self._backed
        if node == NO_NODE or self.state.leads or self.state.leader_heard > since or self.witness is None:
            return False
        if (
            life is None
            or self._around.life(node) != life
            or now >= since + self.witness.challenge + ELECTION_DELAYS * self._timing.delay
        ):
            return False
        return has_quorum(self.state.log.quorums, self._around.is_present, witness=True)

    # answering

    def _refusal(self, now: Instant, sender: NodeId, transfer: bool, *, stands: bool = False) -> str | None:
        """Why nobody but the leader may have our vote now, or None.

        Who stands already has won the witness where it needs it: then our own arbitration for it is in vain.
        """
        state = self.state
        if self._waits_for_witness() and not stands:
            return "this node arbitrates for the witness"
        if not self._around.may_vote():
            return "this node was started with prevented quorum, and has not joined"
        if transfer:
            return None
        if state.leads and self._around.lease_stands(now):
            return "this node leads and its lease stands"
        if now < self._quiet_until:
            return "this node restarted too recently to vote"
        leader = self._counts_on_us(now, sender)
        if leader != NO_NODE:
            return f"node {leader} leads and was heard {(now - state.leader_heard) // 1000} ms ago"
        return None

    def pre_vote(self, now: Instant, sender: NodeId, message: PreVote) -> None:
        """Somebody asks whether it could win."""
        state, log = self.state, self.state.log
        if sender < state.me and message.term > state.term and log.is_behind(message.last_term, message.last_index):
            self._before_us = Instant(now + ASKS_DELAYS * self._timing.delay)
        abstains = not self._around.may_vote() or (now < self._quiet_until and not message.transfer)
        reason = self._refusal(now, sender, message.transfer)
        if reason is None and message.term <= state.term:
            reason = f"term {format_term(state.term)} has begun"
        if reason is None and not state.log.is_behind(message.last_term, message.last_index):
            reason = "this node's log is newer"
            self._newer_than = now
        if reason is None:
            since = self._backed[2] if self._backed[2] > state.leader_heard else now
            self._backed = (sender, self._around.life(sender), since)
            self._let_stand(now, sender, message.term)
        granted = reason is None
        reply = PreVoteReply(message.term, granted, state.term, reason or "", abstains, log.last_index, log.last_term)
        self._out.send(sender, reply)

    def _let_stand(self, now: Instant, sender: NodeId, term: int) -> None:
        """A voter with a lower id asks, and gets our pre-vote: let it stand first, for two that stand at once would
        both lose.

        That happens where an answer takes longer than the gap between candidacies. We wait once a term only: a node
        whose questions arrive, and whose requests for votes do not, must not keep others from standing.
        """
        state = self.state
        waits = self.witness is not None and self.witness.arbitrating
        stands = state.role in (Role.CANDIDATE, Role.LEADER)
        if sender < state.me and self._yielded < term and not waits and not stands:
            self._yielded = term
            state.role = Role.FOLLOWER
            self._out.timer(TIMER, now + self._timing.delay + self._stagger())

    def request_vote(self, now: Instant, sender: NodeId, message: RequestVote) -> None:
        """Somebody stands for election."""
        state = self.state
        reason, newer = self._refusal(now, sender, message.transfer, stands=True), False
        if reason is None and message.term < state.term:
            reason = f"term {format_term(state.term)} has begun"
        if reason is None:
            state.see_term(message.term, f"node {sender} stands for election")
            if state.voted_for not in (NO_NODE, sender):
                reason = f"this node voted for node {state.voted_for} in term {format_term(state.term)}"
            elif state.role is not Role.FOLLOWER:
                reason = "this node stands itself"
            elif not state.log.is_behind(message.last_term, message.last_index):
                reason, newer = "this node's log is newer", True
                self._newer_than = now
        if reason is None and state.voted_for == NO_NODE:
            state.vote_for(sender)
            # Should the candidate die now, the next one must have won before the leases of all others run out.
            self._out.timer(TIMER, now + self._timing.detection // 2 + self._stagger())
        elif newer and state.leader == NO_NODE:  # it cannot win; a leader that hands over may have taken in more since
            self._out.timer(TIMER, now + self._stagger())
        self._out.send(sender, VoteReply(message.term, reason is None, state.term, reason or ""))

    # counting

    def pre_vote_replied(self, now: Instant, sender: NodeId, store: StoreId, reply: PreVoteReply) -> None:
        """An answer to our pre-vote."""
        state = self.state
        if reply.term != state.term + 1:
            return
        self._ends[sender] = (reply.last_index, reply.last_term)
        if state.role is not Role.PRE_CANDIDATE:
            if self._nominates:
                self._nominate(sender)
            return
        if reply.own_term > state.term:
            state.see_term(reply.own_term, f"node {sender} is in it")
            self._out.timer(TIMER, now + self._timing.stagger)
            return
        if reply.abstains:  # it counts like a dead node: if its vote is needed, the witness has to be won
            self._answered.add(sender)
            self._count_pre_votes(now)
            return
        if not reply.granted:
            self._refused[sender] = reply.reason
            if self.witness is not None:
                self.witness.release(now)  # won for a candidacy that failed; whoever refuses may be waiting for it
            return
        self._answered.add(sender)
        if state.may_count(sender, store):
            self.granted.add(Voter(sender, store))
        self._count_pre_votes(now)

    def _count_pre_votes(self, now: Instant) -> None:
        state = self.state
        quorums = state.log.quorums
        if state.role is not Role.PRE_CANDIDATE:
            return
        if has_quorum(quorums, self._has_granted, witness=False):
            self._stand(now)
            return
        if self.witness is None or not needs_witness(quorums, self._has_granted):
            return
        within_reach = {node for node in self._voters() if self._around.reachable(node)}
        if within_reach <= self._answered and not self.witness.arbitrating:
            self.witness.arbitrate(now)

    def witness_answered(self, now: Instant, held: bool, *, another_may: bool = False) -> None:
        """Arbitration ended. Held: the witness's newer database, if it had one, is already ours.

        `another_may`: what keeps us from winning it need not keep others.
        """
        state = self.state
        beside, self.asks_beside = self.asks_beside, False
        fit = bool(self._voters()) or self._around.may_stand()
        if state.leads:
            return
        if held and state.role is Role.CANDIDATE and self.witness is not None:
            self.witness.cast(now, state.term)  # it stands already, by the votes of those who came back
        elif held and state.leader == NO_NODE and fit and self._counts_on_us(now, state.me) == NO_NODE:
            self._stand(now)
        elif held or not beside:
            if held and self.witness is not None:
                self.witness.release(now)
            if another_may and state.role is Role.PRE_CANDIDATE and not state.nominated:
                self._nominates = True
                for node in self._ends:
                    self._nominate(node)
            state.role = Role.FOLLOWER
            self._out.timer(TIMER, now + self._timing.detection)

    def _stand(self, now: Instant) -> None:
        """Stand for election in the next term."""
        state = self.state
        if not state.may_stand:
            self._stand_aside(now, self._timing.detection)
            return
        asked = self._takes_over == state.term
        state.stand()
        log = state.log
        reason = "the leader handed over" if asked else "the pre-vote was won"
        self._out.fact(FactKind.ELECTION_STARTED, reason, term=state.term, last_index=log.last_index)
        self._reset_votes()
        self._refused = {}
        self._be_patient(now)
        self._out.timer(TIMER, now + CANDIDACY_DELAYS * self._timing.delay + self._stagger())
        self._ask_for_votes()
        if any(configuration.witness for configuration in log.quorums) and self.witness is not None:
            self.witness.cast(now, state.term)
        self._count_votes(now)

    def _ask_for_votes(self) -> None:
        """Ask every voter that has not answered this candidacy."""
        state, log = self.state, self.state.log
        granted = {voter.node for voter in self.granted}
        for node in self._voters():
            if node != state.me and node not in granted and node not in self._refused:
                asked = self._takes_over == state.term - 1
                self._out.send(node, RequestVote(state.term, log.last_index, log.last_term, asked))

    def _be_patient(self, now: Instant) -> None:
        """Give each candidacy twice the time of the one before, or of the pre-vote that it won, up to the detection
        time, until somebody leads.

        On a network or a machine where an answer takes longer than the candidacy lasts, nobody would ever win (Raft
        5.6: the time of a candidacy has to be well above that of an exchange).
        """
        if self.state.leader_heard > self._stood_at:
            self._patience = 0
        longest = max(CANDIDACY_DELAYS * self._timing.delay, 2 * self._patience, 2 * (now - self._asked_at))
        self._patience = min(longest, self._timing.detection)
        self._stood_at = now

    def vote_replied(self, now: Instant, sender: NodeId, store: StoreId, reply: VoteReply) -> None:
        """An answer to our RequestVote."""
        state = self.state
        if reply.own_term > state.term:
            state.see_term(reply.own_term, f"node {sender} is in it")
            return
        if state.role is not Role.CANDIDATE or reply.term != state.term:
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
        """Whether too many voters have refused this candidate. One that has won the witness keeps it for its time."""
        if self.witness is not None and (self.witness.writing or self._witness_granted):
            return False
        return not has_quorum(
            self.state.log.quorums,
            lambda voter: voter.node not in self._refused and self._around.is_present(voter),
            witness=False,
        )

    def witness_voted(self, now: Instant, term: int) -> None:
        """The witness has our vote of `term` written on it."""
        if self.state.role is Role.CANDIDATE and term == self.state.term:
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
        names = [f"node {voter.node}" for voter in sorted(self.granted)]
        voters = ", ".join(["the witness", *names] if self._witness_granted else names)
        state.lead()
        self._patience = 0
        reason = f"{votes} of {configuration.votes} votes ({configuration.quorum} needed): {voters}"
        self._out.fact(FactKind.LEADER_ELECTED, reason, term=state.term)
        self._won(now)
