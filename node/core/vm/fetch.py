"""Serve clients' reads of the journal, one at a time and concurrently with writes.

Every read goes to the LUN. A block that does not contain the expected record is reported, never skipped.
"""

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Final

from model.cluster.vocabulary import BLOCK_BYTES
from model.storage.journal import CHUNK_BLOCKS, Record, Tail, decode, lba_of
from node.core.disk.disk_set import DiskSet

from .interface import Fetch, Fetched, Refuse, VmEffect

MAX_FETCH: Final = CHUNK_BLOCKS
"""The maximum number of records that one Fetch returns: a single 64 KiB read."""

MAX_FETCHES: Final = 256
"""The maximum number of queued fetches, equal to the connection limit of a VM's service."""


class FetchQueue:
    """A guest's queued fetches."""

    def __init__(self, disks: DiskSet, emit: Callable[[VmEffect], None]) -> None:
        self._disks = disks
        self._emit = emit
        self._current: Fetch | None = None
        self.waiting: deque[Fetch] = deque()

    def take(self, fetch: Fetch) -> None:
        """Queue a fetch, or refuse it if it is invalid or the queue is full."""
        if fetch.first < 1 or fetch.limit < 1:
            self._emit(Refuse(fetch.ticket, "size", "the first record number and the limit must be at least 1"))
        elif len(self.waiting) >= MAX_FETCHES:
            self._emit(Refuse(fetch.ticket, "busy", f"{MAX_FETCHES} reads are already waiting for the disk"))
        else:
            self.waiting.append(fetch)

    def advance(self, tail: Tail) -> None:
        """Start the next read unless one is outstanding. `tail` is the durable end of the journal."""
        while self.waiting and self._current is None:
            fetch = self.waiting.popleft()
            count = min(fetch.limit, MAX_FETCH, tail.sequence - fetch.first + 1)
            if count > 0:
                self._current = fetch
                self._disks.first.read(lba_of(fetch.first), count, partial(self._reply, fetch, tail.vm))
            else:
                self._emit(Fetched(fetch.ticket, ()))

    def drain(self) -> list[int]:
        """Empty the queue and return the unanswered tickets in order."""
        tickets = [fetch.ticket for fetch in (self._current, *self.waiting) if fetch is not None]
        self._current = None
        self.waiting.clear()
        return tickets

    def _reply(self, fetch: Fetch, vm: bytes, data: bytes) -> None:
        self._current = None
        records: list[Record] = []
        for sequence, at in enumerate(range(0, len(data), BLOCK_BYTES), fetch.first):
            record = decode(data[at : at + BLOCK_BYTES])
            if record is None or record.sequence != sequence or record.vm != vm:
                reason = f"block {lba_of(sequence)} does not contain record {sequence}: the disk is damaged"
                self._emit(Refuse(fetch.ticket, "damaged", reason))
                return
            records.append(record)
        self._emit(Fetched(fetch.ticket, tuple(records)))
