"""The source of a live migration: copy the memory while the VM runs, pause it, and hand it over.

Until the source reports that the VM can be handed over, it may resume the VM at any time. After that, it resumes the VM
only when the database shows that this particular move has ended. A timeout, a lost peer or a new leader proves nothing,
because the assignment to the target may already be committed.

Source of the phases: "MigrationState" in the Failover Cluster API reference. Microsoft does not publish the protocol,
so the handover and its limits are our own.
"""

from dataclasses import dataclass
from enum import Enum

from model.cluster.move_types import why_no_live_migration
from model.cluster.properties import Timing
from model.cluster.vocabulary import FencingToken, Incarnation, Instant, NodeId
from model.formats.counts import count
from model.formats.wording import describe_size
from model.history.facts import FactKind
from node.core.database.context import NodeContext
from node.core.database.database import Database, Group
from node.core.interface.backoff import Backoff
from node.core.interface.effects import CancelMemory, ContinueVm, PauseVm, RedirectVm, SendMemory
from node.core.interface.events import MemorySent, VmPaused
from node.core.interface.messages import (
    LastOfVm,
    MemoryImage,
    MoveReport,
    OfferVm,
    Report,
    VmServed,
    VmTaken,
    WhereIsVm,
)

from .handover import admitted
from .precopy import Precopy, bytes_to_send

TIMER = "migration"
TIMEOUT_DELAYS = 10  # timeout for the target's reply and for the outstanding write, in heartbeat intervals
MAX_WAIT_DELAYS = 2  # between repeats; short, because the VM may be paused or its clients waiting
REDIRECT_DELAYS = 30  # how long requests are held for redirection to the new owner


class MigrationStage(Enum):
    """The stage of a live migration. The value is shown to users."""

    OFFERING = "asking the target to accept the VM"
    COPYING = "copying memory while the VM runs"
    HUNG = "making no progress, because of an injected fault"
    PAUSING = "waiting for the VM's outstanding write"
    FINISHING = "copying the remaining memory while the VM is paused"
    GIVING = "waiting for the target to confirm that it has all the memory"
    HANDED = "waiting for the leader to assign the VM to the target"


class Outgoing:
    """One outgoing live migration."""

    def __init__(self, now: Instant, group: Group, backoff: Backoff, timing: Timing) -> None:
        self.group = group.name
        self.fencing_token = group.fencing_token
        self.move = group.moves
        self.target = group.moving_to
        definition = group.definition
        self.memory_mb = (
            definition.vm.memory_mb if definition.vm.is_real else min(definition.vm.active_mb, definition.vm.memory_mb)
        )
        self.precopy = Precopy(self.memory_mb, definition.vm.dirty_mb_per_s, timing)
        self.is_real = group.definition.vm.is_real  # QEMU copies all the memory in what counts as a single round
        self.step = MigrationStage.OFFERING
        self.since = now
        self.backoff = backoff  # of the message that the current stage repeats
        self.token = 0
        self.image: MemoryImage | None = None
        self.holder = Incarnation(0)

    def paused(self) -> bool:
        """Return True if the VM has been asked to pause."""
        return self.step not in (MigrationStage.OFFERING, MigrationStage.COPYING, MigrationStage.HUNG)

    def handed(self) -> bool:
        """Return True if the handover has been reported to the leader."""
        return self.step is MigrationStage.HANDED


@dataclass(frozen=True, slots=True)
class _Departed:
    """A migrated VM whose new address is awaited. `fencing_token` is that of the instance on the target."""

    fencing_token: FencingToken
    target: NodeId
    until: Instant
    backoff: Backoff


class Migrations:
    """This node's outgoing live migrations, and the redirection of clients after a VM has moved."""

    def __init__(self, context: NodeContext) -> None:
        self._me = context.me
        self._database = context.database
        self._settings = context.settings
        self._timing = context.timing
        self._out = context.out
        self._tokens = 0
        self._admitted_in: tuple[Database, int] | None = None
        self._admitted_names: frozenset[str] = frozenset()
        self._left: dict[str, _Departed] = {}
        self.moves: dict[str, Outgoing] = {}
        self.fresh: list[Report] = []
        """This node's reports that have not been sent yet."""
        self.reports: dict[str, MoveReport] = {}
        """The reports that the database does not reflect yet."""

    # Changes in the database

    def is_leaving(self, name: str) -> bool:
        """Return True if this node has begun to migrate a VM."""
        return name in self.moves

    def leave(self, now: Instant, group: Group) -> None:
        """Start the live migration that the database shows for a running VM, once the concurrency limit allows it."""
        move = self.moves.get(group.name)
        if move is not None and (move.fencing_token, move.move) != (group.fencing_token, group.moves):
            self._abort(move, "another move has started")
            move = None
        report = self.reports.get(group.name)
        if move is not None or (report is not None and report.move == group.moves):
            return
        if group.name not in self._admitted():
            return
        move = self.moves[group.name] = Outgoing(now, group, self._backoff(now), self._timing)
        reason = f"to {self._out.name(move.target)}, with {move.memory_mb} MiB of memory in use"
        self._fact(FactKind.MIGRATION_STARTED, reason, move, target=move.target)
        if problem := why_no_live_migration(self._settings.now, self._database().settings):
            self._fail(move, problem)
            return
        self._offer(move)
        self._arm(now)

    def _admitted(self) -> frozenset[str]:
        """Return the migrations that may proceed. A drain asks once for each VM, so the result is cached."""
        database = self._database()
        if self._admitted_in != (database, database.version):
            self._admitted_in = database, database.version
            self._admitted_names = admitted(database.groups, self._settings.now)
        return self._admitted_names

    def stay(self, name: str) -> None:
        """Abort a VM's migration, if any, because the database no longer shows it."""
        self.reports.pop(name, None)
        move = self.moves.pop(name, None)
        if move is not None:
            self._abort(move, "the move was abandoned")

    def gone(self, name: str) -> Outgoing | None:
        """Remove and return the migration, if any, of a VM that is stopping."""
        self.reports.pop(name, None)
        move = self.moves.pop(name, None)
        if move is not None and move.token:
            self._out.add(CancelMemory(move.token))
        return move

    def handed_over(self, now: Instant, move: Outgoing) -> None:
        """Start asking the target for the VM's new address, so that waiting clients can be redirected."""
        until = Instant(now + REDIRECT_DELAYS * self._timing.delay)
        self._left[move.group] = _Departed(FencingToken(move.fencing_token + 1), move.target, until, self._backoff(now))
        self._arm(now)

    # Migration steps

    def taken(self, now: Instant, sender: NodeId, incarnation: Incarnation, message: VmTaken) -> None:
        """Handle the target's reply to an offer or to the final memory transfer."""
        move = self.moves.get(message.group)
        if (
            move is None
            or sender != move.target
            or (message.fencing_token, message.move) != (move.fencing_token, move.move)
        ):
            return
        if not message.ok:
            if move.step is not MigrationStage.HANDED:
                self._fail(move, f"{self._out.name(sender)} rejected the VM: {message.reason}")
        elif move.step is MigrationStage.OFFERING and not message.holds:
            self._begin_round(now, move)
        elif move.step is MigrationStage.GIVING and message.holds:
            self._enter(now, move, MigrationStage.HANDED)
            move.holder = incarnation
            self._fact(
                FactKind.MIGRATION_HANDED, f"{self._out.name(sender)} has received all the memory", move, target=sender
            )
            self._report(move, True, f"{self._out.name(sender)} has received all the memory")

    def memory_sent(self, now: Instant, event: MemorySent) -> None:
        """Handle the end of a copy round."""
        move = next((move for move in self.moves.values() if move.token == event.token), None)
        if move is None or move.step not in (MigrationStage.COPYING, MigrationStage.FINISHING):
            return
        move.token = 0
        if not event.ok:
            self._fail(move, f"copying memory to {self._out.name(move.target)} failed: {event.reason}")
        elif move.step is MigrationStage.FINISHING:
            self._enter(now, move, MigrationStage.GIVING)
            self._send_final(move)
        else:
            self._round_ended(now, move)

    def _round_ended(self, now: Instant, move: Outgoing) -> None:
        """Copy what the VM has changed during the round, or pause the VM if that takes little time."""
        if move.is_real or move.precopy.end_round(now - move.since):
            self._enter(now, move, MigrationStage.PAUSING)
            self._out.add(PauseVm(move.group, move.fencing_token, move.move))
            return
        self._begin_round(now, move)

    def _begin_round(self, now: Instant, move: Outgoing) -> None:
        if self._hangs():
            self._enter(now, move, MigrationStage.HUNG)
            return
        self._enter(now, move, MigrationStage.COPYING)
        self._copy(move)

    def _hangs(self) -> bool:
        return self._database().members[self._me].migrations_hang

    def vm_paused(self, now: Instant, event: VmPaused) -> None:
        """Copy the remaining memory now that the VM has stopped writing."""
        move = self.moves.get(event.group)
        if (
            move is None
            or move.step is not MigrationStage.PAUSING
            or (event.fencing_token, event.move) != (move.fencing_token, move.move)
        ):
            return
        move.image = event.image
        if move.is_real:
            self._fact(FactKind.MIGRATION_PAUSED, "QEMU has copied the memory and the state of the devices", move)
            self._enter(now, move, MigrationStage.GIVING)
            self._send_final(move)
            return
        self._enter(now, move, MigrationStage.FINISHING)
        precopy = move.precopy
        reason = f"{describe_size(precopy.size)} remain to be copied after {count(precopy.rounds, 'round')}"
        if precopy.throttled:
            reason += f"; assumed: the VM was slowed down to change {describe_size(precopy.dirty_per_s)} per second"
        self._fact(FactKind.MIGRATION_PAUSED, reason, move)
        self._copy(move)

    def served(self, sender: NodeId, message: VmServed) -> None:
        """Redirect waiting clients to the address that the new owner reports."""
        left = self._left.get(message.group)
        if left is not None and left.target == sender and message.fencing_token >= left.fencing_token:
            del self._left[message.group]
            self._out.add(RedirectVm(message.group, FencingToken(left.fencing_token - 1), message.address))

    def timer(self, now: Instant) -> None:
        """Resend unanswered messages, and fail timed-out migrations that have not been handed over."""
        for move in tuple(self.moves.values()):
            late = now - move.since >= TIMEOUT_DELAYS * self._timing.delay
            match move.step:
                case MigrationStage.OFFERING | MigrationStage.GIVING if late:
                    self._fail(move, f"{self._out.name(move.target)} did not respond")
                case MigrationStage.PAUSING if late:
                    self._fail(move, "the VM's outstanding write did not finish in time")
                case MigrationStage.HUNG if not self._hangs():
                    self._begin_round(now, move)
                case MigrationStage.HUNG if now - move.since >= self._timing.pending:
                    self._fail(move, "the migration made no progress within PendingTimeout (0x800705B4)")
                case MigrationStage.OFFERING if move.backoff.try_repeat(now):
                    self._offer(move)
                case MigrationStage.GIVING if move.backoff.try_repeat(now):
                    self._send_final(move)
                case _:
                    pass
        for name, left in tuple(self._left.items()):
            if now >= left.until:
                del self._left[name]
            elif left.backoff.try_repeat(now):
                self._out.send(left.target, WhereIsVm(name, left.fencing_token))
        self._arm(now)

    def _arm(self, now: Instant) -> None:
        if self.moves or self._left:
            self._out.timer(TIMER, now + self._timing.delay)

    def _enter(self, now: Instant, move: Outgoing, step: MigrationStage) -> None:
        move.step = step
        move.since = now
        move.backoff = self._backoff(now)

    def _backoff(self, now: Instant) -> Backoff:
        # The timer fires once per heartbeat interval, which is the wait before the first repeat.
        return Backoff(now, min_wait_us=0, max_wait_us=MAX_WAIT_DELAYS * self._timing.delay)

    def _offer(self, move: Outgoing) -> None:
        self._out.send(move.target, OfferVm(move.group, move.fencing_token, move.move, move.memory_mb))

    def _send_final(self, move: Outgoing) -> None:
        assert move.image is not None, "set when the VM paused"
        self._out.send(move.target, LastOfVm(move.group, move.fencing_token, move.move, move.image))

    def _copy(self, move: Outgoing) -> None:
        self._tokens += 1
        move.token = self._tokens
        size = bytes_to_send(move.precopy.size, self._settings.now)
        self._out.add(SendMemory(move.token, move.target, move.group, size, move.fencing_token, move.move))

    def _fail(self, move: Outgoing, reason: str) -> None:
        """Abort a migration before the handover: resume the VM and report the failure to the leader."""
        assert move.step is not MigrationStage.HANDED, "only the database ends a move after the handover"
        del self.moves[move.group]
        self._abort(move, reason)
        self._report(move, False, reason)

    def _abort(self, move: Outgoing, reason: str) -> None:
        if move.token:
            self._out.add(CancelMemory(move.token))
        if move.paused():
            self._fact(FactKind.MIGRATION_RESUMED, reason, move)
            self._out.add(ContinueVm(move.group, move.fencing_token))
        elif move.is_real and move.step is MigrationStage.COPYING:  # QEMU pauses the guest by itself
            self._out.add(ContinueVm(move.group, move.fencing_token))

    def _report(self, move: Outgoing, handed: bool, reason: str) -> None:
        report = MoveReport(move.group, move.fencing_token, move.move, handed, move.target, move.holder, reason)
        self.reports[move.group] = report
        self.fresh.append(report)

    def _fact(self, kind: FactKind, reason: str, move: Outgoing, **about: int) -> None:
        self._out.fact(kind, reason, group=move.group, fencing_token=move.fencing_token, **about)
