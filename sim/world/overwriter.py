"""A stand-in for a real operating system: it reads and overwrites a few sectors of each disk, several at a time.

Like a file system, it never has two requests outstanding for the same sector. No two sectors that it writes are alike.
"""

import random
from collections.abc import Sequence
from typing import Final, NamedTuple

from model.cluster.vocabulary import BLOCK_BYTES
from model.storage.layers import BITS_PER_BLOCK
from node.core.disk.interface import MEMORY, ReadDisk, WriteDisk

STAMP: Final = b"write "
AREA_SECTORS: Final = 12
MAX_SECTORS: Final = 3
MAX_BURST: Final = 3
READS: Final = 0.3
"""Fraction of requests that are reads."""
MEMORY_SECTORS: Final = 3


class _OpenTransfer(NamedTuple):
    request: ReadDisk | WriteDisk
    sectors: range
    sent_at: int


def memory_of(fencing_token: int) -> bytes:
    """Return the saved state of the instance with this fencing token."""
    pages = (f"page {page} of fencing token {fencing_token}" for page in range(MEMORY_SECTORS))
    return b"".join(page.encode().ljust(BLOCK_BYTES) for page in pages)


class Overwriter:
    """The requests of one instance of a VM."""

    def __init__(self, group: str, fencing_token: int, chance: random.Random) -> None:
        self._group = group
        self._fencing_token = fencing_token
        self._chance = chance
        self.sent = 0
        self._outstanding: dict[int, _OpenTransfer] = {}

    @property
    def is_idle(self) -> bool:
        """Whether every request has been answered."""
        return not self._outstanding

    def burst(self, now: int, drives: Sequence[tuple[int, int]]) -> list[ReadDisk | WriteDisk]:
        """Return new requests for random sectors of `drives`, which has each disk's id and size in sectors."""
        requests = []
        for _ in range(self._chance.randint(1, MAX_BURST)):
            disk, size = self._chance.choice(drives)
            sectors = self._choose_sectors(size)
            if self._is_busy(disk, sectors):
                continue
            data = None if self._chance.random() < READS else b"".join(map(self._stamp, sectors))
            requests.append(self._request(now, disk, sectors, data))
        return requests

    def _choose_sectors(self, size: int) -> range:
        """Choose sectors at the start of a disk, at its end, or where two blocks of a bitmap meet."""
        areas = [0]
        if size > BITS_PER_BLOCK + AREA_SECTORS:  # a small disk leaves the rest to a journal that it may get later
            areas += [BITS_PER_BLOCK - AREA_SECTORS // 2, size - AREA_SECTORS]
        first = self._chance.choice(areas) + self._chance.randrange(AREA_SECTORS)
        return range(first, min(size, first + self._chance.randint(1, MAX_SECTORS)))

    def _is_busy(self, disk: int, sectors: range) -> bool:
        others = (transfer.sectors for transfer in self._outstanding.values() if transfer.request.disk == disk)
        return any(other.start < sectors.stop and sectors.start < other.stop for other in others)

    def _stamp(self, sector: int) -> bytes:
        text = f"{self.sent} of {self._group} with fencing token {self._fencing_token} to sector {sector}"
        return (STAMP + text.encode()).ljust(BLOCK_BYTES)

    def save(self, now: int) -> ReadDisk | WriteDisk:
        """Return the request that writes the saved state."""
        return self._request(now, MEMORY, range(MEMORY_SECTORS), memory_of(self._fencing_token))

    def load(self, now: int, length: int) -> ReadDisk | WriteDisk:
        """Return the request that reads a saved state of `length` bytes."""
        return self._request(now, MEMORY, range(length // BLOCK_BYTES), None)

    def _request(self, now: int, disk: int, sectors: range, data: bytes | None) -> ReadDisk | WriteDisk:
        request: ReadDisk | WriteDisk = ReadDisk(self.sent, disk, sectors.start, len(sectors))
        if data is not None:
            request = WriteDisk(self.sent, disk, sectors.start, data)
        self._outstanding[self.sent] = _OpenTransfer(request, sectors, now)
        self.sent += 1
        return request

    def finish(self, ticket: int) -> ReadDisk | WriteDisk:
        """Return the request that has been answered."""
        return self._outstanding.pop(ticket).request

    def waited_us(self, now: int) -> int:
        """Return the age of the oldest outstanding request, or 0."""
        return max((now - transfer.sent_at for transfer in self._outstanding.values()), default=0)
