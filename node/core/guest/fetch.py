"""Serve clients' reads of the journal, one at a time and concurrently with writes.

Every read goes to the LUN. A block that does not contain the expected record is reported, never skipped.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from model.cluster.vocabulary import BLOCK_BYTES, Instant, PathName
from model.storage.journal import CHUNK_BLOCKS, Record, decode, lba_of
from model.storage.scsi import Payload, Read

from .disk import Channel
from .interface import Fetch, Fetched, GuestEffect, Refuse

MAX_FETCH: Final = CHUNK_BLOCKS
"""The maximum number of records that one Fetch returns: a single 64 KiB read."""

MAX_FETCHES: Final = 256
"""The maximum number of queued fetches, equal to the connection limit of a VM's service."""


class FetchQueue:
    """A guest's queued fetches. In each method, `last` is the sequence number of the last durable record."""

    def __init__(self, vm: bytes, channel: Channel) -> None:
        self._vm = vm
        self._channel = channel
        self._current: tuple[int, int, int] | None = None  # ticket, first, count of the outstanding read
        self._waiting: deque[tuple[int, int, int]] = deque()  # ticket, first, limit

    def take(self, now: Instant, event: Fetch, last: int, paths: tuple[PathName, ...], out: list[GuestEffect]) -> None:
        """Queue a fetch, or refuse it if it is invalid or the queue is full."""
        if event.first < 1 or event.limit < 1:
            out.append(Refuse(event.ticket, "size", "the first record number and the limit must be at least 1"))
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
        """Reply to the current fetch with the data that was read, and start the next one."""
        assert isinstance(payload, bytes)
        assert self._current is not None
        out.append(self._verify(*self._current, payload))
        self._current = None
        self._next(now, last, paths, out)

    def drain(self) -> tuple[int, ...]:
        """Empty the queue and return the unanswered tickets in order."""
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

    def _verify(self, ticket: int, first: int, count: int, data: bytes) -> Fetched | Refuse:
        records: list[Record] = []
        for at in range(count):
            record = decode(data[at * BLOCK_BYTES : (at + 1) * BLOCK_BYTES])
            if record is None or record.sequence != first + at or record.vm != self._vm:
                reason = f"block {lba_of(first + at)} does not contain record {first + at}: the disk is damaged"
                return Refuse(ticket, "damaged", reason)
            records.append(record)
        return Fetched(ticket, tuple(records))
