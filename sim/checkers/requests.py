"""Replays each committed entry on a database of its own, and checks that database and the requests in the log.

- A request is decided at most once, and its record is in the same entry as its commands.
- A refused request has no commands. Each command of an accepted one changes the database, so the check in a handler is
  never weaker than the precondition of its command.
- No result is sent before its record is committed.
- All replies to a request agree with each other and with its record, unless two force epochs could decide it.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from model.cluster.force_epochs import epoch_of
from model.cluster.vocabulary import NodeId
from model.operations import Operation
from model.operations.definition import UNKNOWN_OUTCOME
from model.reply_codes import ReplyNote
from node.core.database.database import Database
from node.core.interface.commands import Command, EvictMember, SetDesired, SetResourceDesired, parts
from node.core.interface.effects import Reply
from node.core.interface.messages import Entry, Forwarded
from node.core.interface.requests import STARTED, Outcome, RecordRequest, Request
from node.core.interface.saved_state import SavedState
from node.core.requests.requests import BUSY, EXPIRED, NO_LEADER, not_recorded

from .catalogs import CatalogChecker, DiskVersion, versions_in
from .committed_log import CommittedLog
from .database import problems
from .exemptions import ExcusingWorld, Exemption
from .one_cluster import OneClusterChecker

if TYPE_CHECKING:
    from sim.world.interface import NodeProcess


_NOT_RESULTS: Final = frozenset({*UNKNOWN_OUTCOME, STARTED.code, NO_LEADER.code, BUSY.code, EXPIRED.code})
_WANTED_STATES: Final = (SetDesired, SetResourceDesired, EvictMember)
"""These commands may have no effect in a lasting operation, which then waits for what an earlier one has begun."""


@dataclass(slots=True)
class _Replay:
    """The database of one force epoch, and the latest record of every request in its log."""

    database: Database
    records: dict[str, RecordRequest] = field(default_factory=dict)
    clusters: OneClusterChecker = field(init=False)
    versions: dict[DiskVersion, str] = field(init=False)

    def __post_init__(self) -> None:
        self.clusters = OneClusterChecker(self.database)
        self.versions = versions_in(self.database)


class RequestChecker:
    """Follows the committed log of each force epoch, and the replies to the requests that were announced by `sent`."""

    def __init__(
        self, world: ExcusingWorld, counts: dict[str, int], log: CommittedLog, catalogs: CatalogChecker
    ) -> None:
        self._catalogs = catalogs
        self._world = world
        self._violation = world.violation
        self._excuses = world.excuses
        self._counts = counts
        self._replays = {log: _Replay(Database.created(world.definition, images_written=True))}
        self._accepted = set(problems(self._replays[log].database, layout=True))
        """The problems that the lab had from the start, such as two rules whose names differ only in case."""
        self._tickets: dict[tuple[NodeId, int], Request] = {}
        self._requests: dict[str, Operation] = {}
        self._results: dict[str, Outcome] = {}
        self._of_one_epoch: set[str] = set()
        """The requests that were first sent while all nodes were in the force epoch that is still the newest."""

    def forced(self, log: CommittedLog, saved: SavedState) -> None:
        """Start a force epoch from the forced node's snapshot."""
        assert saved.snapshot is not None, "a node without a database cannot force quorum"
        database = Database.decode(saved.snapshot.database)
        self._replays[log] = _Replay(database, dict(database.requests.records))
        self._of_one_epoch.clear()

    def sent(self, node: NodeId, ticket: int, request: Request) -> None:
        """Note a request. One that the receiving node executes by itself has no record."""
        if request.id and not request.operation.SPEC.receiver:
            self._tickets[node, ticket] = request
            epochs = {epoch_of(machine.saved.term) for machine in self._world.machines.values()}
            if request.id not in self._requests and len(epochs) == 1:
                self._of_one_epoch.add(request.id)
            self._requests[request.id] = request.operation

    def answered(self, leader: NodeProcess, message: Forwarded) -> None:
        """Check that a leader sends a result only once it has applied the request's record."""
        is_result = message.request in self._requests and message.outcome.code not in _NOT_RESULTS
        decided = leader.core.replica.database.requests
        if not is_result or message.request in decided.records:
            return
        committed = (replay.records.get(message.request) for replay in self._replays.values())
        was_discarded = any(record is not None and record.index <= decided.discarded for record in committed)
        # The record of a long operation may make room for later ones just as it ends.
        if not self._excuses(Exemption.RECORD_DISCARDED, when=was_discarded):
            raise self._violation(f"a result was sent without a record: {message.request}, {message.outcome.text!r}")

    def replied(self, node: NodeId, reply: Reply) -> None:
        """Check a reply."""
        request = self._tickets.pop((node, reply.ticket), None)
        if request is not None and reply.code not in _NOT_RESULTS:
            result = Outcome(reply.ok, reply.code, reply.text, reply.remedy, reply.notes, reply.subject)
            self._has_result(request.id, result)
            if reply.ok and ReplyNote.NOT_RECORDED not in reply.notes:
                self._catalogs.acknowledged(request.id)

    def _has_result(self, request: str, result: Outcome) -> None:
        first = self._results.setdefault(request, result)
        is_same = result in (first, not_recorded(first)) or first == not_recorded(result)  # that warning comes and goes
        spans_epochs = len(self._replays) > 1 and request not in self._of_one_epoch
        if not is_same and not self._excuses(Exemption.RESULT_ACROSS_EPOCHS, when=spans_epochs):
            raise self._violation(f"a request has two results: {request} got {first.text!r} and {result.text!r}")

    def committed(self, log: CommittedLog, entry: Entry) -> Database:
        """Check the next entry of a log, and return the checked database after it."""
        replay, commands = self._replays[log], parts(entry.command)
        database = replay.database
        layout, rules = database.layout, database.rules
        orders = database.virtual.open_orders()
        uses = dict(database.virtual.uses)
        idle = [command for command in commands if not database.apply(command)]
        for problem in replay.clusters.problems(commands, database):
            raise self._violation(f"{problem}, after entry {entry.index}")
        if isinstance(record := commands[-1], RecordRequest):
            self._recorded(replay, entry.index, record, commands[:-1], idle)
        if database.layout is not layout or database.virtual.uses != uses:
            before = replay.versions
            replay.versions = versions_in(database)
            self._catalogs.committed(entry, before, replay.versions, database)
        has_changed = database.layout is not layout or database.rules is not rules
        for problem in problems(database, layout=has_changed or database.virtual.open_orders() != orders):
            if not self._excuses(Exemption.INCONSISTENT_LAB, when=problem in self._accepted):
                raise self._violation(f"the database is inconsistent: {problem}, after entry {entry.index}")
        return database

    def _recorded(
        self, replay: _Replay, index: int, record: RecordRequest, commands: Sequence[Command], idle: Sequence[Command]
    ) -> None:
        before, result = replay.records.get(record.id), record.result
        replay.records[record.id] = record
        if before is None:
            self._counts["requests"] = self._counts.get("requests", 0) + 1
            if record.index != index:
                raise self._violation(f"a request is recorded apart from its commands: {record} in entry {index}")
        elif commands or before.index != record.index:
            raise self._violation(f"a request was decided twice: {record.id}, in entries {before.index} and {index}")
        elif isinstance(before.result, Outcome):
            return  # the database keeps the first outcome
        if isinstance(result, Outcome):
            self._has_result(record.id, result)
            operation = self._requests.get(record.id)
            if operation is not None and (problem := replay.clusters.false_result(operation, result)):
                raise self._violation(problem)
            if commands and not result.ok:
                raise self._violation(f"a refused request has commands: {commands} with {result.text!r}")
        for command in idle:
            waits = not isinstance(result, Outcome) and isinstance(command, _WANTED_STATES)
            if not self._excuses(Exemption.ALREADY_WANTED, when=waits):
                raise self._violation(f"an accepted request has a command without effect: {command} with {result}")
