"""The guest's disk: sends one command at a time until it is surely done or hopeless, and serves clients' reads.

UNKNOWN is never GOOD: the same command is sent again, so a channel is for commands that may run twice. RESERVATION
CONFLICT ends everything at once, and so do sense keys that no retry changes. All other failures are retried, on any
path that is up, until the guest's disk timeout has passed since the first of them.

A VM that has lost its disk may be frozen (Paused-Critical) instead of turned off, and goes on when the disk answers
(`Freeze`). Meanwhile its disk is asked again and again, and its clients wait as they do for any slow disk.
"""

from __future__ import annotations

from collections import deque
from enum import Enum
from typing import Final

from model.cluster.vocabulary import BLOCK_BYTES, US_PER_MS, Instant, LunId, PathName
from model.storage.journal import CHUNK_BLOCKS, Record, decode, lba_of
from model.storage.scsi import Capacity, Command, Payload, Read, ReadCapacity, Result, Sense, SenseKey, Status, Write
from node.core.interface.effects import CancelTimer, SetTimer, SubmitScsi

from .interface import Fetch, Fetched, Frozen, GuestEffect, Refuse, Thawed

FIRST_BACKOFF_US: Final = 5 * US_PER_MS
MAX_BACKOFF_US: Final = 250 * US_PER_MS  # a restarted array must not wait longer for its guests than people notice
MAX_AT_ONCE: Final = 4
"""Retries without a pause after a unit attention: each path reports a few of them, each only once."""

HOPELESS: Final = frozenset({SenseKey.ILLEGAL_REQUEST, SenseKey.DATA_PROTECT, SenseKey.MISCOMPARE})
"""Sense keys that no retry changes: the LUN is gone, masked away, too small or write protected."""


class Outcome(Enum):
    """How far a command has come."""

    DONE = "GOOD was answered and its data has the expected form"
    WAITING = "an answer, a pause or a path is awaited"
    FENCED = "a persistent reservation forbids it: another node owns the disk"
    LOST = "the disk cannot be used, or not within the guest's disk timeout"


class Channel:
    """One command in flight with its retries. Timers: `retry.NAME` (pause) and `disk.NAME` (the disk timeout)."""

    def __init__(
        self, name: str, lun: LunId, timeout_us: int, first_token: int, token_step: int, first_block: int = 0
    ) -> None:
        """`first_block`: where the guest's disk begins on the LUN; commands count from there."""
        self._first_block = first_block
        self.retry_timer: Final = f"retry.{name}"
        self.disk_timer: Final = f"disk.{name}"
        self._lun = lun
        self._timeout_us = timeout_us
        self._next_token = first_token
        self._token_step = token_step
        self._command: Command | None = None
        self._token = -1  # of the command in flight, -1 while none is
        self._turn = 0  # which of the paths that are up is used
        self._failures = 0  # of the present command
        self._pausing = False
        self._why = ""
        self._extra_us = 0

    @property
    def busy(self) -> bool:
        """Whether a command is under way."""
        return self._command is not None

    @property
    def why(self) -> str:
        """The latest failure as a sentence."""
        return self._why

    @property
    def stalled(self) -> bool:
        """Whether the present command has failed and is being repeated."""
        return self._command is not None and self._failures > 0

    def extend(self, now: Instant, more_us: int, out: list[GuestEffect]) -> None:
        """Give the present command more time than the disk timeout, from now on."""
        self._extra_us = more_us
        out.append(SetTimer(self.disk_timer, Instant(now + more_us)))

    def begin(self, now: Instant, command: Command, paths: tuple[PathName, ...], out: list[GuestEffect]) -> None:
        """Send a command. The channel must not be busy."""
        assert self._command is None
        self._command = command
        self._failures = 0
        self._extra_us = 0
        self._submit(now, paths, out)

    def awaits(self, token: int) -> bool:
        """Whether an answer with this token is the one awaited."""
        return token == self._token and self._command is not None

    def answered(self, now: Instant, result: Result, paths: tuple[PathName, ...], out: list[GuestEffect]) -> Outcome:
        """Take in the awaited answer; after DONE the channel is free."""
        self._token = -1
        if result.status is Status.GOOD and self._fits(result.payload):
            if self._failures:
                out.append(CancelTimer(self.disk_timer))
            self._command = None
            return Outcome.DONE
        match result.status:
            case Status.RESERVATION_CONFLICT:
                self._why = "the array answered RESERVATION CONFLICT: another node has the disk"
                return Outcome.FENCED
            case Status.CHECK_CONDITION:
                return self._sensed(now, result.sense, paths, out)
            case Status.UNKNOWN:
                self._turn += 1
                self._fail(now, "the array did not answer", out)
                self._again(now, self._failures == 1, paths, out)
            case Status.BUSY:
                self._fail(now, "the array is busy", out)
                self._again(now, False, paths, out)
            case Status.GOOD:
                self._fail(now, "the array sent data of another form than asked for", out)
                self._again(now, False, paths, out)
        return Outcome.WAITING

    def timer(self, now: Instant, name: str, paths: tuple[PathName, ...], out: list[GuestEffect]) -> Outcome:
        """Take in one of the two timers."""
        if self._command is None:
            return Outcome.WAITING
        if name == self.disk_timer and self._failures:
            waited_us = self._timeout_us + self._extra_us
            self._why = f"the disk did not come back within {waited_us // US_PER_MS} ms: {self._why}"
            return Outcome.LOST
        if name == self.retry_timer and self._pausing:
            self._submit(now, paths, out)
        return Outcome.WAITING

    def path_up(self, now: Instant, paths: tuple[PathName, ...], out: list[GuestEffect]) -> None:
        """A path came up: whatever waits for one, or pauses, goes on at once."""
        if self._command is None or self._token >= 0:
            return
        if self._pausing:
            out.append(CancelTimer(self.retry_timer))
        self._submit(now, paths, out)

    def _submit(self, now: Instant, paths: tuple[PathName, ...], out: list[GuestEffect]) -> None:
        assert self._command is not None
        self._pausing = False
        if not paths:
            self._fail(now, "no path to the array is up", out)
            return
        self._token = self._next_token
        self._next_token += self._token_step
        out.append(SubmitScsi(self._token, paths[self._turn % len(paths)], self._lun, self._placed(self._command)))

    def _placed(self, command: Command) -> Command:
        """The command with its blocks counted from the beginning of the LUN."""
        match command:
            case Read(lba, blocks):
                return Read(self._first_block + lba, blocks)
            case Write(lba, data, fua):
                return Write(self._first_block + lba, data, fua)
            case _:
                return command

    def _sensed(
        self, now: Instant, sense: Sense | None, paths: tuple[PathName, ...], out: list[GuestEffect]
    ) -> Outcome:
        self._fail(now, f"the array answered CHECK CONDITION, {sense or 'no sense data'}", out)
        if sense is not None and sense.key in HOPELESS:
            return Outcome.LOST
        attention = sense is not None and sense.key is SenseKey.UNIT_ATTENTION
        self._again(now, attention and self._failures <= MAX_AT_ONCE, paths, out)
        return Outcome.WAITING

    def _fail(self, now: Instant, why: str, out: list[GuestEffect]) -> None:
        self._why = why
        self._failures += 1
        if self._failures == 1:
            out.append(SetTimer(self.disk_timer, Instant(now + self._timeout_us)))

    def _again(self, now: Instant, at_once: bool, paths: tuple[PathName, ...], out: list[GuestEffect]) -> None:
        if at_once or not paths:  # without a path: PathChanged goes on, no timer does
            self._submit(now, paths, out)
            return
        pause = min(FIRST_BACKOFF_US << min(self._failures - 1, 16), MAX_BACKOFF_US)
        self._pausing = True
        out.append(SetTimer(self.retry_timer, Instant(now + pause)))

    def _fits(self, payload: Payload) -> bool:
        match self._command:
            case Read(_, blocks):
                return isinstance(payload, bytes) and len(payload) == blocks * BLOCK_BYTES
            case ReadCapacity():
                return isinstance(payload, Capacity)
            case _:
                return True


class Freeze:
    """Whether a guest is frozen. `allowed_us`: for how long it may be; 0: never."""

    __slots__ = ("_allowed_us", "_waiting")

    def __init__(self, allowed_us: int) -> None:
        self._allowed_us = allowed_us
        self._waiting: list[Channel] = []

    @property
    def frozen(self) -> bool:
        """Whether a channel waits beyond the disk timeout."""
        return bool(self._waiting)

    def holds(self, now: Instant, channel: Channel, out: list[GuestEffect]) -> bool:
        """The time of a channel is over. True: the guest is frozen, and the channel gets more time; False: the disk is
        lost.
        """
        if not self._allowed_us or channel in self._waiting:
            return False
        if not self._waiting:
            out.append(Frozen(channel.why))
        self._waiting.append(channel)
        channel.extend(now, self._allowed_us, out)
        return True

    def answered(self, channel: Channel, out: list[GuestEffect]) -> None:
        """The disk has carried out a command of a channel."""
        if channel in self._waiting:
            self._waiting.remove(channel)
            if not self._waiting:
                out.append(Thawed())


# ----------------------------------------------------------------------------------------------------------------------
# Serves clients' reads of the journal: from the LUN each time, one after another, beside the writes.
#
# What is shown is what was read; a block that is not the record asked for is reported, never left out.

MAX_FETCH: Final = CHUNK_BLOCKS
"""Records of one Fetch: one read of 64 KiB."""

MAX_FETCHES: Final = 256
"""Fetches that may wait: as many as one VM's service takes connections."""


class FetchQueue:
    """The fetches of one guest. `last` is always the number of the last record that is surely on the LUN."""

    def __init__(self, vm: bytes, channel: Channel) -> None:
        self._vm = vm
        self._channel = channel
        self._current: tuple[int, int, int] | None = None  # ticket, first, count of the read under way
        self._waiting: deque[tuple[int, int, int]] = deque()  # ticket, first, limit

    def take(self, now: Instant, event: Fetch, last: int, paths: tuple[PathName, ...], out: list[GuestEffect]) -> None:
        """Queue a fetch, or refuse it."""
        if event.first < 1 or event.limit < 1:
            out.append(Refuse(event.ticket, "size", "records are numbered from 1, and at least one must be asked for"))
            return
        if len(self._waiting) >= MAX_FETCHES:
            out.append(Refuse(event.ticket, "busy", f"{MAX_FETCHES} reads are already waiting for the disk"))
            return
        self._waiting.append((event.ticket, event.first, min(event.limit, MAX_FETCH)))
        if not self._channel.busy:
            self._next(now, last, paths, out)

    def done(
        self, now: Instant, payload: Payload, last: int, paths: tuple[PathName, ...], out: list[GuestEffect]
    ) -> None:
        """The read under way has its data."""
        assert isinstance(payload, bytes)
        assert self._current is not None
        out.append(self._judged(*self._current, payload))
        self._current = None
        self._next(now, last, paths, out)

    def drain(self) -> tuple[int, ...]:
        """Forget everything; the tickets that still wait for an answer, in order."""
        rest = ([self._current] if self._current else []) + list(self._waiting)
        self._current = None
        self._waiting.clear()
        return tuple(ticket for ticket, _, _ in rest)

    def _next(self, now: Instant, last: int, paths: tuple[PathName, ...], out: list[GuestEffect]) -> None:
        while self._waiting:
            ticket, first, limit = self._waiting.popleft()
            count = min(limit, last - first + 1)
            if count > 0:
                self._current = ticket, first, count
                self._channel.begin(now, Read(lba_of(first), count), paths, out)
                return
            out.append(Fetched(ticket, ()))

    def _judged(self, ticket: int, first: int, count: int, data: bytes) -> Fetched | Refuse:
        records: list[Record] = []
        for at in range(count):
            record = decode(data[at * BLOCK_BYTES : (at + 1) * BLOCK_BYTES])
            if record is None or record.sequence != first + at or record.vm != self._vm:
                reason = f"block {lba_of(first + at)} does not hold record {first + at}: the disk is damaged"
                return Refuse(ticket, "damaged", reason)
            records.append(record)
        return Fetched(ticket, tuple(records))
