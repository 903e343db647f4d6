"""Operators' requests: any node takes them, the leader decides, and they are answered when they are carried out.

Each ticket gets exactly one Reply. The leader turns a request into commands and watches the database until it shows the
result; nobody waits longer than the deadline.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import get_args

from model.cluster.properties import Properties
from model.cluster.vocabulary import NO_NODE, Instant, NodeId
from model.formats.canonical_json import Malformed, dump_tagged, load_tagged
from model.history.facts import FactKind
from model.values import value
from node.core.database.database import Database
from node.core.interface.commands import Command
from node.core.interface.effects import Reply
from node.core.interface.events import (
    AddNode,
    CancelMigration,
    ClearDiskReservation,
    ClearQuarantine,
    EvictNode,
    FailResource,
    MoveGroup,
    MoveVolume,
    RemoveAffinityRule,
    Request,
    SetAffinityRule,
    SetClusterProperty,
    SetGroup,
    SetGroupOnline,
    SetNodePaused,
    SetNodeWeight,
    SetQuorum,
    SetResourceOnline,
    StopNode,
)
from node.core.interface.messages import Forward, Forwarded
from node.core.interface.outbox import Outbox
from node.core.placement.placement import Candidates
from node.core.raft.state import RaftState

from . import groups
from .cluster import QuorumRequests, set_property
from .decision import Decision, Outcome, Watch, refused
from .groups import cancel, move, move_volume, remove_rule, set_group, set_online, set_rule
from .nodes import add, clear_quarantine, evict, pause

REQUESTS: tuple[type[Request], ...] = get_args(Request)
TIMER = "requests"
CHANGED = Outcome(False, "no-leader", "the leader changed before it was done; look at `hvc status` and ask again")
MAX_WATCHED = 1000  # more open requests than groups an operator can look at; the next is told to come back


@value
class _Watched:
    asker: NodeId
    ticket: int
    watch: Watch
    until: Instant


class Requests:
    """Requests of this node's operators, and as leader, those of all nodes."""

    __slots__ = (
        "_database",
        "_made",
        "_me",
        "_out",
        "_patience_us",
        "_quorum",
        "_state",
        "_watched",
        "blocked",
        "candidates",
        "handed_on",
        "leave",
        "may_leave",
    )

    def __init__(
        self,
        me: NodeId,
        state: RaftState,
        database: Callable[[], Database],
        patience_us: int,
        out: Outbox,
        quorum: QuorumRequests,
        made: Properties,
    ) -> None:
        self._made = made
        self._me = me
        self._state = state
        self._database = database
        self._patience_us = patience_us
        self._out = out
        self._quorum = quorum
        self.handed_on: dict[int, tuple[Instant, NodeId]] = {}
        """What a leader has yet to answer, by ticket: until when this node waits, and for which leader."""
        self._watched: list[_Watched] = []
        self.candidates: Callable[[Database], Candidates] = lambda _: Candidates.plain({})
        self.blocked: Mapping[str, str] = {}
        """The groups for which the leader's plan has no node, each with the reason."""
        self.may_leave: Callable[[NodeId], str | None] = lambda _: None
        self.leave: Callable[[Instant, int], None] = lambda _now, _ticket: None

    def requested(self, now: Instant, ticket: int, request: Request) -> Sequence[Command]:
        """An operator at this node asks. Returns commands to propose, when we lead."""
        if isinstance(request, StopNode) and request.node != self._me:
            self._out.add(Reply(ticket, False, "refused", f"ask node {request.node} itself to stop"))
            return ()
        if self._state.leads:
            return self._decide(now, self._me, ticket, request)
        if self._state.leader == NO_NODE:
            text = "no node leads the cluster now: it has no quorum, or an election is under way; see `hvc status`"
            self._out.add(Reply(ticket, False, "no-leader", text))
            return ()
        self.handed_on[ticket] = Instant(now + self._patience_us), self._state.leader
        self._out.send(self._state.leader, Forward(ticket, dump_tagged(request)))
        self._out.timer(TIMER, now + self._patience_us)
        return ()

    def forward(self, now: Instant, sender: NodeId, message: Forward) -> Sequence[Command]:
        """Another node hands on what its operator asks."""
        try:
            request = load_tagged(REQUESTS, message.command)
        except Malformed as error:
            self._answer(sender, message.ticket, Outcome(False, "refused", f"not a request: {error}"))
            return ()
        if not self._state.leads:
            self._answer(
                sender, message.ticket, Outcome(False, "no-leader", "this node does not lead any more; ask again")
            )
            return ()
        return self._decide(now, sender, message.ticket, request)

    def forwarded(self, now: Instant, message: Forwarded) -> None:
        """The leader's answer to what we handed on."""
        if self.handed_on.pop(message.ticket, None) is None:
            return
        if message.ok and message.code == "leave":
            self.leave(now, message.ticket)
        else:
            self._out.add(Reply(message.ticket, message.ok, message.code, message.text))

    def _answer(self, asker: NodeId, ticket: int, outcome: Outcome) -> None:
        if asker != self._me:
            self._out.send(asker, Forwarded(ticket, outcome.ok, outcome.code, outcome.text))
        elif outcome.ok and outcome.code == "leave":
            self.leave(self._out.now, ticket)
        else:
            self._out.add(Reply(ticket, outcome.ok, outcome.code, outcome.text))

    def _decide(self, now: Instant, asker: NodeId, ticket: int, request: Request) -> Sequence[Command]:
        if len(self._watched) >= MAX_WATCHED:
            self._answer(asker, ticket, Outcome(False, "busy", f"{MAX_WATCHED} requests are open; try again later"))
            return ()
        decision: Decision
        match request:
            case MoveGroup():
                decision = self._move(request)
            case MoveVolume():
                decision = move_volume(self._database(), request, self._nodes())
            case SetGroup():
                decision = set_group(self._expected(), request)
            case CancelMigration():
                decision = cancel(self._database(), self._nodes(), request)
            case SetGroupOnline():
                decision = set_online(self._database(), request)
            case SetResourceOnline(resource, online=True) if self._quorum.is_file_witness(resource):
                decision = self._quorum.start_witness(now, resource)
            case SetResourceOnline() | FailResource():
                decision = groups.decide(self._database(), request)
            case SetNodePaused():
                decision = pause(self._database(), self._nodes, request, self._made)
            case ClearDiskReservation():
                decision = refused("refused", "it is for the node itself to do that was asked first")
            case ClearQuarantine():
                decision = clear_quarantine(self._database(), request)
            case SetNodeWeight():
                decision = self._quorum.weigh(now, request)
            case EvictNode():
                decision = evict(now, self._me, self._database(), request, self._quorum)
            case AddNode():
                decision = add(self._database(), request)
            case SetQuorum():
                decision = self._quorum.configure(now, request)
            case SetClusterProperty():
                decision = set_property(self._database(), self._made, request)
            case SetAffinityRule():
                decision = set_rule(self._database(), request)
            case RemoveAffinityRule():
                decision = remove_rule(self._database(), request)
            case StopNode():
                refusal = self.may_leave(request.node)
                decision = Decision(
                    Outcome(True, "leave", "") if refusal is None else Outcome(False, "quorum", refusal)
                )
        return self._execute(now, asker, ticket, decision)

    def _execute(self, now: Instant, asker: NodeId, ticket: int, decision: Decision) -> Sequence[Command]:
        """Reply now or start watching the database. Return the commands to propose."""
        if decision.outcome is not None:
            self._answer(asker, ticket, decision.outcome)
        elif decision.watch is not None:
            already = decision.watch(self._database())
            if already is not None:  # it is as it should be: nothing will change, and so nobody would look again
                self._answer(asker, ticket, Outcome(already.ok, already.code, f"{already.text} already"))
                return ()
            watch = partial(self._unless_blocked, decision.needs_node, decision.watch)
            self._watched.append(_Watched(asker, ticket, watch, Instant(now + self._patience_us)))
            self._out.timer(TIMER, now + self._patience_us)
        return decision.commands

    def _unless_blocked(self, name: str, watch: Watch, database: Database) -> Outcome | None:
        outcome = watch(database)
        if outcome is not None or name not in self.blocked or database.groups[name].runs:
            return outcome
        text = f"{name} cannot be brought online: {self.blocked[name]}; it starts as soon as a node can take it"
        return Outcome(False, "no-candidate", text)

    def _move(self, request: MoveGroup) -> Decision:
        decision = move(self._database(), self._nodes(), request)
        if decision.outcome is not None and decision.outcome.code == groups.NO_MEMORY:
            self._out.fact(FactKind.VM_MOVE_FAILED, decision.outcome.text, group=request.group)
        return decision

    def _nodes(self, *after: Command) -> Candidates:
        return self.candidates(self._expected(*after))

    def _expected(self, *after: Command) -> Database:
        """Return the database as it will be once the whole log, and then `after`, is applied.

        Requests that arrive together must not be granted the same memory, so each one sees those before it.
        """
        log = self._state.log
        first = self._state.commit + 1  # a leader applies what is committed before it handles the next event
        pending = [*(log.entry(index).command for index in range(first, log.last_index + 1)), *after]
        if not pending:
            return self._database()
        database = Database(self._database().image())
        for command in pending:
            database.apply(command)
        return database

    def look(self) -> None:
        """Reply to the requests whose result the database or the latest plan now shows."""
        if not self._watched:
            return
        database = self._database()
        still: list[_Watched] = []
        for watched in self._watched:
            outcome = watched.watch(database)
            if outcome is None:
                still.append(watched)
            else:
                self._out.fact(FactKind.REQUEST_DONE, outcome.text, asker=watched.asker)
                self._answer(watched.asker, watched.ticket, outcome)
        self._watched = still

    def resigned(self) -> None:
        """We no longer lead: what we watched may still happen, under another leader."""
        for watched in self._watched:
            self._answer(watched.asker, watched.ticket, CHANGED)
        self._watched = []

    def leader_changed(self) -> None:
        """Another node leads than the one we handed questions to, or none does: it may have died with them."""
        for ticket in [ticket for ticket, (_, leader) in self.handed_on.items() if leader != self._state.leader]:
            del self.handed_on[ticket]
            self._out.add(Reply(ticket, CHANGED.ok, CHANGED.code, CHANGED.text))

    def timer(self, now: Instant) -> None:
        """Deadlines."""
        late = Outcome(False, "timeout", "it was not done in time; it may still be carried out")
        for ticket in [ticket for ticket, (until, _) in self.handed_on.items() if until <= now]:
            del self.handed_on[ticket]
            self._out.add(Reply(ticket, late.ok, late.code, late.text))
        for watched in [w for w in self._watched if w.until <= now]:
            self._watched.remove(watched)
            self._answer(watched.asker, watched.ticket, late)
        pending = [*(until for until, _ in self.handed_on.values()), *(w.until for w in self._watched)]
        if pending:
            self._out.timer(TIMER, min(pending))
