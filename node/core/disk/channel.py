"""Sends a VM's commands to the array, and retries each until it succeeds or fails permanently.

RESERVATION CONFLICT and permanent sense keys fail immediately. Other failures are retried on any available path until
the guest's disk timeout, counted from the first failure, expires.

A write with an UNKNOWN result may still be on its way, and could overwrite newer data. It is sent again only after
RESET NEXUS has ended the session that carried the first copy (decision 0046). A completed write is therefore final.

A running VM that has lost a disk may be frozen (Paused-Critical) instead of powered off. The command is then retried
until the disk responds, and clients wait as they would for a slow disk.
"""

from collections.abc import Callable
from typing import Any, Final

from model.cluster.vocabulary import BLOCK_BYTES, US_PER_MS, Instant, LunId, PathName
from model.storage.scsi import (
    Capacity,
    Command,
    GetLbaStatus,
    Mapping,
    OrWrite,
    Payload,
    Read,
    ReadCapacity,
    ResetNexus,
    Result,
    SenseKey,
    Status,
    Unmap,
    Write,
)
from node.core.interface.effects import CancelTimer, SetTimer, SubmitScsi

from .interface import Emit, Frozen, Thawed

FIRST_BACKOFF_US: Final = 5 * US_PER_MS
MAX_BACKOFF_US: Final = 250 * US_PER_MS  # short enough that guests resume promptly after the array restarts
MAX_IMMEDIATE_RETRIES: Final = 4
"""The maximum number of immediate retries after unit attentions. A path reports only a few of them, once each."""

PERMANENT_ERRORS: Final = frozenset({SenseKey.ILLEGAL_REQUEST, SenseKey.DATA_PROTECT, SenseKey.MISCOMPARE})
"""Sense keys that a retry cannot fix: the LUN is deleted, masked, too small or write-protected."""

TIMER_PREFIX: Final = "disk."
FENCED: Final = "the array returned RESERVATION CONFLICT: another node holds the disk"


class ChannelCommand:
    """One command and its retries. The class attributes are the initial values, which most commands never change."""

    failed: Callable[[str], None] | None = None
    """If set, a permanent failure calls this with the reason. Otherwise it stops the VM."""
    patient = True
    """If False, the command fails as soon as it gets no response. It may then still be executed."""
    began_at = Instant(0)
    path = PathName("")  # of the latest attempt
    token = 0  # of the outstanding attempt, or 0
    number = 0  # names the timers, from the first failure on
    failures = 0
    why = ""
    backing_off = False
    frozen = False
    doubtful_path: PathName | None = None  # a copy of this write may still be delayed on that path
    doubtful_since = 0  # only a reset with a higher token is sure to stop that copy

    def __init__(self, lun: LunId, command: Command, done: Callable[[Any], None]) -> None:
        """`done` receives the payload, whose type and length have been checked."""
        self.lun = lun
        self.command = command
        self.done = done

    @property
    def retry_timer(self) -> str:
        """The name of the timer that ends a backoff."""
        return f"{TIMER_PREFIX}retry.{self.number}"

    @property
    def timeout_timer(self) -> str:
        """The name of the timer for the guest's disk timeout."""
        return f"{TIMER_PREFIX}timeout.{self.number}"


class Channel:
    """The outstanding commands of one VM instance, and the paths that it may use."""

    def __init__(self, emit: Emit, timeout_us: int, lost: Callable[[str, str], None]) -> None:
        """`lost` is called with a cause ("fenced" or "disk") and a reason if the VM must stop."""
        self._emit = emit
        self.timeout_us = timeout_us
        self._lost = lost
        self.now = Instant(0)
        """The time of the event that is being handled."""
        self.freeze_us = 0
        """How long the VM stays Paused-Critical after a disk timeout. If it is 0, the VM stops instead."""
        self.closed = False
        self._paths: dict[LunId, list[PathName]] = {}  # the best path comes first
        self._silent_at: dict[PathName, int] = {}  # the token of the latest attempt that got no response
        self._last_token = 0
        self._sent: dict[int, ChannelCommand] = {}  # by token
        self._stalled: dict[int, ChannelCommand] = {}  # the commands that have failed, by number
        self._reset_by: dict[PathName, int] = {}  # the token of the latest successful reset

    @property
    def frozen(self) -> bool:
        """Whether a command is waiting beyond the disk timeout."""
        return any(pending.frozen for pending in self._stalled.values())

    def oldest_command(self) -> Instant | None:
        """Return when the oldest of the outstanding commands that the VM waits for began, or None."""
        commands = (*self._sent.values(), *self._stalled.values())
        return min((pending.began_at for pending in commands if pending.patient), default=None)

    def send(self, pending: ChannelCommand) -> None:
        """Send a command."""
        pending.began_at = self.now
        self._submit(pending)

    def close(self) -> None:
        """Forget all commands, and send no more."""
        self.closed = True
        self._sent.clear()
        self._stalled.clear()

    def allow(self, lun: LunId, path: PathName) -> None:
        """Add a path, and retry the commands that were backing off or waiting for one."""
        self._paths[lun] = sorted({*self._paths.get(lun, ()), path}, key=self._rank)
        for pending in self._unsent(lun):
            if pending.backing_off:
                self._emit(CancelTimer(pending.retry_timer))
            self._submit(pending)

    def forbid(self, path: PathName, lun: LunId | None = None) -> None:
        """Stop using a path to one LUN, or to all."""
        for reached, paths in self._paths.items():
            if path in paths and lun in (None, reached):
                paths.remove(path)

    def complete(self, token: int, result: Result) -> None:
        """Handle the result of an attempt."""
        pending = self._sent.pop(token, None)
        if pending is None:
            return
        pending.token = 0
        if pending.doubtful_path is not None:
            if result.status is Status.GOOD:
                self._reset_by[pending.doubtful_path] = max(token, self._reset_by.get(pending.doubtful_path, 0))
            else:
                self._attempt_failed(pending, result)
            self._after_reset(pending.lun)
        elif result.status is Status.GOOD and _fits(pending.command, result.payload):
            if pending.failures:
                self._forget(pending)
            pending.done(result.payload)
        else:
            self._attempt_failed(pending, result)

    def timer(self, name: str) -> None:
        """Handle a timer whose name starts with TIMER_PREFIX."""
        for pending in tuple(self._stalled.values()):
            if name == pending.retry_timer and pending.backing_off:
                self._submit(pending)
            elif name == pending.timeout_timer:
                self._timed_out(pending)

    def _rank(self, path: PathName) -> tuple[int, PathName]:
        return self._silent_at.get(path, 0), path

    def _unsent(self, lun: LunId) -> list[ChannelCommand]:
        return [pending for pending in self._stalled.values() if pending.lun == lun and not pending.token]

    def _submit(self, pending: ChannelCommand) -> None:
        if self.closed:
            return
        pending.backing_off = False
        paths = self._paths.get(pending.lun)
        if not paths:  # `allow` triggers the retry
            self._note_failure(pending, "no path to the array is up")
            if not pending.patient:
                self._give_up(pending, "disk", pending.why)
            return
        doubtful = pending.doubtful_path
        if doubtful is None or self._reset_by.get(doubtful, 0) > pending.doubtful_since:
            pending.doubtful_path = None
            self._attempt(pending, paths[0], pending.command)
        elif not any((other.lun, other.doubtful_path) == (pending.lun, doubtful) for other in self._sent.values()):
            # A path that is back resets itself, which spares its new session.
            self._attempt(pending, doubtful if doubtful in paths else paths[0], ResetNexus(doubtful))

    def _attempt(self, pending: ChannelCommand, path: PathName, command: Command) -> None:
        self._last_token += 1
        pending.token = self._last_token
        pending.path = path
        self._sent[pending.token] = pending
        self._emit(SubmitScsi(pending.token, path, pending.lun, command))

    def _after_reset(self, lun: LunId) -> None:
        """Continue the writes that have waited for a reset, since only one is outstanding for each path."""
        for pending in self._unsent(lun):
            if pending.doubtful_path is not None and not pending.backing_off:
                self._submit(pending)

    def _attempt_failed(self, pending: ChannelCommand, result: Result) -> None:
        match result.status:
            case Status.RESERVATION_CONFLICT:
                self._give_up(pending, "fenced", FENCED)
            case Status.CHECK_CONDITION:
                key = None if result.sense is None else result.sense.key
                self._note_failure(pending, f"the array returned CHECK CONDITION, {result.sense or 'no sense data'}")
                if key in PERMANENT_ERRORS:
                    self._give_up(pending, "disk", pending.why)
                elif key is SenseKey.UNIT_ATTENTION and pending.failures <= MAX_IMMEDIATE_RETRIES:
                    self._submit(pending)
                else:
                    self._back_off(pending)
            case Status.UNKNOWN:
                self._unanswered(pending)
            case Status.BUSY:
                self._note_failure(pending, "the array is busy")
                self._back_off(pending)
            case Status.GOOD:
                self._note_failure(pending, "the array returned malformed data")
                self._back_off(pending)

    def _unanswered(self, pending: ChannelCommand) -> None:
        self._silent_at[pending.path] = self._last_token
        self._paths[pending.lun].sort(key=self._rank)
        if needs_reset(pending.command) and pending.doubtful_path is None:
            pending.doubtful_path = pending.path
            pending.doubtful_since = self._last_token
        self._note_failure(pending, "the array did not respond")
        if not pending.patient:
            self._give_up(pending, "disk", pending.why)
        elif pending.failures == 1:
            self._submit(pending)
        else:
            self._back_off(pending)

    def _note_failure(self, pending: ChannelCommand, why: str) -> None:
        pending.why = why
        pending.failures += 1
        if pending.failures == 1:
            self._last_token += 1
            pending.number = self._last_token
            self._stalled[pending.number] = pending
            self._emit(SetTimer(pending.timeout_timer, Instant(self.now + self.timeout_us)))

    def _back_off(self, pending: ChannelCommand) -> None:
        if not self._paths[pending.lun]:
            self._submit(pending)
            return
        pause_us = min(FIRST_BACKOFF_US << min(pending.failures - 1, 16), MAX_BACKOFF_US)
        pending.backing_off = True
        self._emit(SetTimer(pending.retry_timer, Instant(self.now + pause_us)))

    def _timed_out(self, pending: ChannelCommand) -> None:
        if self.freeze_us and pending.failed is None and not pending.frozen:
            if not self.frozen:
                self._emit(Frozen(pending.why))
            pending.frozen = True
            self._emit(SetTimer(pending.timeout_timer, Instant(self.now + self.freeze_us)))
            return
        waited_us = self.timeout_us + (self.freeze_us if pending.frozen else 0)
        self._give_up(pending, "disk", f"the disk did not recover within {waited_us // US_PER_MS} ms: {pending.why}")

    def _give_up(self, pending: ChannelCommand, cause: str, reason: str) -> None:
        if pending.failed is None:
            self._lost(cause, reason)
            return
        self._sent.pop(pending.token, None)
        if pending.failures:
            self._forget(pending)
        pending.failed(reason)

    def _forget(self, pending: ChannelCommand) -> None:
        del self._stalled[pending.number]
        self._emit(CancelTimer(pending.timeout_timer))
        if pending.frozen and not self.frozen:
            self._emit(Thawed())


def needs_reset(command: Command) -> bool:
    """Return True if a delayed copy of a command could destroy newer data."""
    return isinstance(command, Write | OrWrite | Unmap)


def _fits(command: Command, payload: Payload) -> bool:
    if isinstance(command, Read):
        return isinstance(payload, bytes) and len(payload) == command.blocks * BLOCK_BYTES
    if isinstance(command, GetLbaStatus):
        return isinstance(payload, Mapping) and payload.blocks > 0
    return not isinstance(command, ReadCapacity) or isinstance(payload, Capacity)
