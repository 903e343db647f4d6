"""A stand-in for a real operating system: it reads and overwrites the few blocks of its image, several at a time.

Like a file system, it never has two requests outstanding for the same block. Each write has a new `Stamp`.
"""

from __future__ import annotations

import random
import struct
from typing import Final, NamedTuple

from model.cluster.vocabulary import BLOCK_BYTES, US_PER_MS, FencingToken, NodeId
from model.storage.image_range import disk_blocks_for
from node.core.guest.interface import ReadImage, WriteImage

IMAGE_BLOCKS: Final = 8
DISK_BLOCKS: Final = disk_blocks_for(IMAGE_BLOCKS * BLOCK_BYTES)
BURST_EVERY_US: Final = 500 * US_PER_MS
MAX_BURST: Final = 3
READS: Final = 0.3
"""Fraction of requests that are reads."""

_STAMP: Final = struct.Struct(">IQH498x")


class Stamp(NamedTuple):
    """The contents of a block. A later write has a greater stamp, and a block that was never written has the least."""

    fencing_token: FencingToken
    ticket: int
    node: NodeId

    def __str__(self) -> str:
        return f"write {self.ticket} of fencing token {self.fencing_token}"


def stamps_in(data: bytes) -> list[Stamp]:
    """Return the stamp of each block."""
    return [Stamp(*fields) for fields in _STAMP.iter_unpack(data)]


class Overwriter:
    """The requests of one instance of a VM."""

    def __init__(self, fencing_token: FencingToken, node: NodeId, chance: random.Random) -> None:
        self._fencing_token = fencing_token
        self._node = node
        self._chance = chance
        self._ticket = 0
        self._outstanding: dict[int, tuple[ReadImage | WriteImage, range, int]] = {}  # with its blocks and start time

    def burst(self, now: int) -> list[ReadImage | WriteImage]:
        """Return new requests for random blocks, leaving out those that overlap an outstanding request."""
        requests = []
        for _ in range(self._chance.randint(1, MAX_BURST)):
            lba = self._chance.randrange(IMAGE_BLOCKS)
            blocks = range(lba, min(IMAGE_BLOCKS, lba + self._chance.randint(1, 2)))
            if any(block in busy for _, busy, _ in self._outstanding.values() for block in blocks):
                continue
            self._ticket += 1
            request: ReadImage | WriteImage = ReadImage(self._ticket, lba, len(blocks))
            if self._chance.random() >= READS:
                block = _STAMP.pack(self._fencing_token, self._ticket, self._node)
                request = WriteImage(self._ticket, lba, block * len(blocks))
            self._outstanding[self._ticket] = request, blocks, now
            requests.append(request)
        return requests

    def finish(self, ticket: int) -> ReadImage | WriteImage:
        """Return the request that has been answered."""
        return self._outstanding.pop(ticket)[0]

    def waited_us(self, now: int) -> int:
        """Return the age of the oldest outstanding request, or 0."""
        return max((now - since for _, _, since in self._outstanding.values()), default=0)
