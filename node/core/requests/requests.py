"""Carries a request from the node that receives it to the leader, and its result back. It takes effect exactly once.

The leader decides a request against the database with all uncommitted entries applied. It then appends one entry with
the commands and a record of the request, also for a refusal. A request whose id has a record is never decided again: it
gets the recorded result. No result is sent before its record is committed, so every later leader gives the same one.

Each ticket gets exactly one Reply. After `TIMED_OUT` or `INTERRUPTED` the outcome is unknown, and the caller may send
the request again with the same id.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from model import operations as op
from model.cluster.creation import CONTACT_REMEDY, HOSTS_DISAGREE
from model.cluster.definition import ClusterDefinition, WitnessResource
from model.cluster.move_types import longest_quick_move_us
from model.cluster.vocabulary import NO_NODE, Instant, NodeId
from model.errors import Failure
from model.history.facts import FactKind
from model.reply_codes import ReplyNote
from model.values import replace
from node.core.database.context import NodeContext
from node.core.database.database import Database
from node.core.interface.commands import Batch, Command
from node.core.interface.effects import Reply
from node.core.interface.messages import Forward, Forwarded
from node.core.interface.outbox import Outbox
from node.core.interface.requests import STARTED, Outcome, RecordRequest, Request
from node.core.placement.placement import Candidates
from node.core.raft.state import RaftState

from . import (  # noqa: F401  handlers
    checkpoints,
    cluster,
    disks,
    fault_domains,
    groups,
    hardware,
    holds,
    hosts,
    lifetime,
    moves,
    nodes,
    placement,
    registration,
    roles,
    settings,
    vhds,
    vms,
    volumes,
)
from .catalogs import (
    CATALOG_BUSY,
    NOT_RECORDED,
    changes_storage,
    is_mounting,
    is_recording,
    unrecorded,
)
from .decision import Cluster, Decision, ProbeWitness, failed, result_of
from .dispatch import decision_on, outcome_of
from .rehearsal import Rehearsal
from .votes import Votes

TIMER: Final = "requests"
MAX_PENDING: Final = 1000
CATALOG_WAIT_DELAYS: Final = 40
"""The heartbeat intervals for which a decision or a reply waits for the catalogs."""
MAX_RESULT_TEXT: Final = 1024
MAY_LEAVE: Final = Outcome(True, "leave", "")
NO_LEADER: Final = failed(
    "the cluster has no leader: it has no quorum, or an election is in progress; see `hvc status`", "no-leader"
)
TOO_FEW_HOSTS: Final = failed(f"{HOSTS_DISAGREE}; {CONTACT_REMEDY}", NO_LEADER.code, notes=(ReplyNote.TOO_FEW_HOSTS,))
INTERRUPTED: Final = failed("the leader changed before the request finished; it may have taken effect", "interrupted")
TIMED_OUT: Final = failed("the request timed out; it may still take effect", "timeout")
EXPIRED: Final = failed("the request is too old for the cluster to know whether it took effect", "expired")
BUSY: Final = failed(f"{MAX_PENDING} requests are already pending; try again later", "overloaded")


@dataclass(frozen=True, slots=True)
class Leadership:
    """What requests need from the other parts of the node.

    Attributes:
        blocked: The groups for which the leader's plan has no node, each with the reason.
        refusal_to_stop: Returns why a node must not stop now, or None.
        leave: Starts a graceful stop that the leader has approved, for a ticket.
    """

    propose: Callable[[Sequence[Command]], None]
    candidates: Callable[[Database], Candidates]
    blocked: Mapping[str, str]
    refusal_to_stop: Callable[[NodeId], str | None]
    leave: Callable[[Instant, int], None]


@dataclass(frozen=True, slots=True)
class _Sent:
    """A request that this node has passed to the leader, which may be this node."""

    id: str
    early: bool
    leader: NodeId
    until: Instant


@dataclass(slots=True)
class _Pending:
    """A request whose result the leader still has to send to `requesters`, or only its start to those in `early`.

    `record` is None until the request is decided. It is committed once the commit index reaches `index`.
    `revisions` are those of the catalogs from the decision to the outcome. The wait for them ends at `wait_until`.
    """

    request: Request
    asker: NodeId
    until: Instant
    requesters: set[NodeId] = field(default_factory=set)
    early: set[NodeId] = field(default_factory=set)
    record: RecordRequest | None = None
    index: int = 0
    changes_storage: bool = True  # assumed of a request that an earlier leader has decided
    first_revision: int = 1
    revisions: range | None = None
    wait_until: int = 0
    is_postponed: bool = False


class Requests:
    """The requests sent to this node and, on the leader, those forwarded by other nodes."""

    def __init__(
        self,
        context: NodeContext,
        *,
        initial: ClusterDefinition,
        state: RaftState,
        votes: Votes,
        node: Leadership,
    ) -> None:
        self._initial = initial
        self._prefix = f"{state.me}-{context.incarnation}"
        self._state = state
        self._database = context.database
        self._votes = votes
        self._node = node
        self._timing = context.timing
        self._out = context.out
        self._received = 0
        self._checked = 0
        self.sent: dict[int, _Sent] = {}
        """By ticket."""
        self.pending: dict[str, _Pending] = {}
        """By request id."""

    # On the receiving node

    def identified(self, request: Request) -> Request:
        """Return a newly received request with its id and its commit index."""
        self._received += 1
        return replace(
            request, id=request.id or f"{self._prefix}-{self._received}", since=request.since or self._state.commit
        )

    def requested(self, now: Instant, ticket: int, request: Request) -> None:
        """Pass an `identified` request to the leader."""
        leader = self._state.leader
        if leader == NO_NODE:
            self.reply(ticket, NO_LEADER if self._database().record.exists else TOO_FEW_HOSTS)
            return
        self.sent[ticket] = _Sent(request.id, request.early, leader, self._deadline(now, request))
        self._set_timer()
        if leader == self._state.me:
            self.forward(now, leader, Forward(request))
        else:
            self._out.send(leader, Forward(request))

    def _deadline(self, now: Instant, request: Request) -> Instant:
        affected = self._database().groups.values() if request.operation.SPEC.lasts else ()
        saving_us = longest_quick_move_us((group.definition for group in affected), self._timing.scale)
        return Instant(now + self._timing.request_timeout + saving_us)

    def forwarded(self, now: Instant, message: Forwarded) -> None:
        """Handle the leader's reply."""
        for ticket, sent in list(self.sent.items()):
            if sent.id == message.request and (sent.early or message.outcome != STARTED):
                del self.sent[ticket]
                if message.outcome == MAY_LEAVE:
                    self._node.leave(now, ticket)
                else:
                    self.reply(ticket, message.outcome)

    def reply(self, ticket: int, outcome: Outcome) -> None:
        """Reply to the caller."""
        self._out.add(
            Reply(ticket, outcome.ok, outcome.code, outcome.text, outcome.remedy, outcome.notes, outcome.subject)
        )

    def leader_changed(self) -> None:
        """End the requests that were passed to a previous leader, which may never reply."""
        self._end_sent(lambda sent: sent.leader != self._state.leader, INTERRUPTED)

    def timer(self, now: Instant) -> None:
        """End the requests that have timed out."""
        self._end_sent(lambda sent: sent.until <= now, TIMED_OUT)
        self.pending = {name: pending for name, pending in self.pending.items() if pending.until > now}
        self._set_timer()

    def _end_sent(self, is_over: Callable[[_Sent], bool], outcome: Outcome) -> None:
        for ticket in [ticket for ticket, sent in self.sent.items() if is_over(sent)]:
            del self.sent[ticket]
            self.reply(ticket, outcome)

    def _set_timer(self) -> None:
        deadlines = [
            *(request.until for request in self.sent.values()),
            *(request.until for request in self.pending.values()),
        ]
        if deadlines:
            self._out.timer(TIMER, min(deadlines))

    # On the leader

    def forward(self, now: Instant, sender: NodeId, message: Forward) -> None:
        """Decide a request, unless it has been decided before, and send its result once that is committed."""
        request, is_new = message.request, message.request.id not in self.pending
        if not self._state.leads:
            self._answer(sender, request.id, INTERRUPTED)
        elif isinstance(request.operation, op.Stop):  # an approval changes nothing, so it needs no record
            refusal = self._node.refusal_to_stop(sender)
            outcome = MAY_LEAVE if refusal is None else failed(refusal, "quorum", notes=(ReplyNote.NODE_NEEDED,))
            self._answer(sender, request.id, outcome)
        elif is_new and len(self.pending) >= MAX_PENDING:
            self._answer(sender, request.id, BUSY)
        else:
            pending = self.pending.setdefault(request.id, _Pending(request, sender, now))
            pending.until = self._deadline(now, request)
            (pending.early if request.early else pending.requesters).add(sender)
            self._set_timer()
            if is_new:
                pending.wait_until = now + CATALOG_WAIT_DELAYS * self._timing.delay
                self._decide(request, now, {})
            self._check(now, pending)

    def rehearse(self, now: Instant) -> Rehearsal | None:
        """Return a rehearsal that starts from the state in which a request would be decided, or None on a follower."""
        if not self._state.leads:
            return None
        view = self._view(now, self._expected(), Request(op.SetDescription("")), {})  # handlers read only its time
        return Rehearsal(replace(view, out=Outbox(self._state.me, {})))  # its facts are dropped

    def _expected(self) -> Database:
        """Return the database with all uncommitted entries applied."""
        log = self._state.log
        first = self._state.commit + 1  # a leader applies all committed entries before it handles the next event
        return self._database().after([log.entry(index).command for index in range(first, log.last_index + 1)])

    def _decide(self, request: Request, now: Instant, probed: Mapping[WitnessResource, str]) -> None:
        log = self._state.log
        expected = self._expected()
        pending = self.pending[request.id]
        pending.record, pending.index = expected.requests.records.get(request.id), log.last_index
        pending.is_postponed = False
        if pending.record is not None:
            return
        pending.first_revision = expected.catalogs.revision + 1
        if request.since < expected.requests.discarded:
            self._finish(pending, EXPIRED)
            return
        decision = decision_on(request.operation, self._view(now, expected, request, probed))
        if isinstance(decision, ProbeWitness):
            self._votes.probe(now, request.id, decision.witness, partial(self._probed, request, decision.witness))
        elif now < pending.wait_until and _may_succeed_soon(decision, expected):
            pending.is_postponed = True
        else:
            pending.changes_storage = changes_storage(decision.commands)
            self._propose(pending, log.last_index + 1, decision)

    def _propose(self, pending: _Pending, decided_at: int, decision: Decision) -> None:
        result = decision.result
        if isinstance(result, Outcome):
            result = replace(result, text=result.text[:MAX_RESULT_TEXT], remedy=result.remedy[:MAX_RESULT_TEXT])
        pending.record = RecordRequest(pending.request.id, decided_at, result)
        self._node.propose((Batch((*decision.commands, pending.record)),))
        pending.index = self._state.log.last_index

    def _probed(self, request: Request, witness: WitnessResource, now: Instant, problem: str) -> None:
        if self._state.leads and request.id in self.pending:
            self._decide(request, now, {witness: problem})

    def _view(
        self, now: Instant, database: Database, request: Request, probed: Mapping[WitnessResource, str]
    ) -> Cluster:
        is_planned = self._state.commit == self._state.log.last_index and database is self._database()
        blocked = self._node.blocked if is_planned else {}
        return Cluster(
            now=now,
            leader=self._state.me,
            database=database,
            initial=self._initial,
            candidates_in=self._node.candidates,
            blocked=blocked,
            votes=self._votes,
            out=self._out,
            request=request,
            probed=probed,
        )

    def check_pending(self, now: Instant) -> None:
        """Send the results that are committed, and propose those of the operations that have ended."""
        has_news = self._checked != self._state.commit
        self._checked = self._state.commit
        for pending in list(self.pending.values()):
            awaits_catalog = pending.is_postponed or pending.revisions is not None
            is_due = has_news or (awaits_catalog and now >= pending.wait_until)
            if is_due and pending.is_postponed:
                self._decide(pending.request, now, {})
            elif is_due or self._node.blocked:
                self._check(now, pending)

    def _check(self, now: Instant, pending: _Pending) -> None:
        database, request, record = self._database(), pending.request, pending.record
        if record is None or self._state.commit < pending.index:
            return
        if isinstance(record.result, Outcome):
            outcome = self._once_recorded(now, pending, record.result)
            if outcome is None:
                return
            if record.result.ok or record.index < pending.index:  # a success, or the failure of a lasting operation
                self._out.fact(FactKind.REQUEST_DONE, record.result.text, asker=pending.asker)
            self._finish(pending, outcome)
            return
        try:
            result = result_of(record.result, self._view(now, database, request, {}))
        except Failure as error:
            result = outcome_of(error)
        if result is not None:
            self._propose(pending, record.index, Decision(result))
            return
        for requester in sorted(pending.early):
            self._answer(requester, request.id, STARTED)
        pending.early.clear()

    def _once_recorded(self, now: Instant, pending: _Pending, outcome: Outcome) -> Outcome | None:
        """Return the reply for a committed outcome, or None while the LUNs are recording what the request changed."""
        database = self._database()
        if not outcome.ok or not pending.changes_storage:
            return outcome
        if pending.revisions is None:
            pending.revisions = range(pending.first_revision, database.catalogs.revision + 1)
            pending.wait_until = now + CATALOG_WAIT_DELAYS * self._timing.delay
        if now < pending.wait_until and is_recording(database, pending.revisions):
            return None
        if unrecorded(database, pending.revisions):
            return not_recorded(outcome)
        return outcome

    def _finish(self, pending: _Pending, outcome: Outcome) -> None:
        del self.pending[pending.request.id]
        for requester in sorted(pending.requesters | pending.early):
            self._answer(requester, pending.request.id, outcome)

    def _answer(self, requester: NodeId, request: str, outcome: Outcome) -> None:
        if requester == self._state.me:
            self.forwarded(self._out.now, Forwarded(request, outcome))
        else:
            self._out.send(requester, Forwarded(request, outcome))

    def resigned(self) -> None:
        """End all pending requests after losing leadership. The next leader has the records of those that count."""
        for pending in list(self.pending.values()):
            self._finish(pending, INTERRUPTED)


def _may_succeed_soon(decision: Decision, database: Database) -> bool:
    """Return True for a refusal that may rest on catalogs which are about to be read or written."""
    result = decision.result
    return isinstance(result, Outcome) and not result.ok and (result.code == CATALOG_BUSY or is_mounting(database))


def not_recorded(outcome: Outcome) -> Outcome:
    """Return a success with the warning that the LUNs have not recorded it."""
    return replace(outcome, text=outcome.text + NOT_RECORDED, notes=(*outcome.notes, ReplyNote.NOT_RECORDED))
