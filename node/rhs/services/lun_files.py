"""The two files of a SQLite database on a LUN that has no file system.

The database and its write-ahead log have fixed extents, and a header block records their sizes. Writes are durable
once `sync` returns; until then they may reach the LUN in any order.
"""

import struct
from collections.abc import Iterator
from itertools import pairwise
from typing import Final, Protocol

from model.cluster.resources import SERVICE_MAGIC
from model.cluster.vocabulary import BLOCK_BYTES

_SIZES: Final = struct.Struct(">8sQQ")
FIRST_BLOCK: Final = 64
"""The first data block, as on a VM's disk. Block 0 is the header, and the blocks in between are unused."""
LOG_SIZE_STEP: Final = 1 << 18
"""The log's recorded size is rounded up to a multiple of this many bytes. SQLite finds the real end by checksum."""
READ_AHEAD_BLOCKS: Final = 1024
"""The size of one read from the array. SQLite reads a page at a time, and each read costs a round trip."""
MAX_CACHED_READS: Final = 16
"""How many of those reads are kept. The oldest is dropped first."""


class BlockDevice(Protocol):
    """A block device, such as `lun.LunDevice`."""

    @property
    def blocks(self) -> int:
        """The capacity."""

    def read(self, lba: int, blocks: int) -> bytes: ...

    def write(self, lba: int, data: bytes | bytearray) -> None: ...


class ForeignData(OSError):
    """The LUN contains data that is not a role's database."""


class _ReadAhead:
    """A cache for the log. After a crash SQLite reads that page by page, which would be one round trip each."""

    def __init__(self, disk: BlockDevice) -> None:
        self.blocks = disk.blocks
        self._disk = disk
        self._chunks: dict[int, bytearray] = {}  # by their first block, the oldest first

    def read(self, lba: int, blocks: int) -> bytes:
        return b"".join(self._chunk(first)[in_chunk] for first, in_chunk, _ in _overlaps(lba, blocks))

    def write(self, lba: int, data: bytes | bytearray) -> None:
        self._disk.write(lba, data)
        for first, in_chunk, in_data in _overlaps(lba, len(data) // BLOCK_BYTES):
            if first in self._chunks:
                self._chunks[first][in_chunk] = data[in_data]

    def matches_disk(self, lba: int, blocks: int) -> bool:
        """Return True if the disk has the same content as the cached ones among these blocks."""
        for first, in_chunk, _ in _overlaps(lba, blocks):
            cached = self._chunks.get(first, b"")[in_chunk]
            if cached and cached != self._disk.read(max(lba, first), len(cached) // BLOCK_BYTES):
                return False
        return True

    def _chunk(self, first: int) -> bytearray:
        if first not in self._chunks:
            if len(self._chunks) == MAX_CACHED_READS:
                del self._chunks[next(iter(self._chunks))]
            self._chunks[first] = bytearray(self._disk.read(first, min(READ_AHEAD_BLOCKS, self.blocks - first)))
        return self._chunks[first]


def _overlaps(lba: int, blocks: int) -> Iterator[tuple[int, slice, slice]]:
    """Yield the first block of each chunk that these blocks overlap, and the shared bytes as a slice of each."""
    for first in range(lba - lba % READ_AHEAD_BLOCKS, lba + blocks, READ_AHEAD_BLOCKS):
        low = max(lba, first)
        high = min(lba + blocks, first + READ_AHEAD_BLOCKS)
        in_chunk = slice((low - first) * BLOCK_BYTES, (high - first) * BLOCK_BYTES)
        in_blocks = slice((low - lba) * BLOCK_BYTES, (high - lba) * BLOCK_BYTES)
        yield first, in_chunk, in_blocks


class LunFiles:
    """The database file, and its log in the last quarter of the LUN."""

    def __init__(self, disk: BlockDevice) -> None:
        head = disk.read(0, 1)
        magic, *sizes = _SIZES.unpack_from(head)
        if magic != SERVICE_MAGIC:
            if any(head) or any(disk.read(FIRST_BLOCK, 1)):
                raise ForeignData("the LUN contains other data; a new role requires a blank LUN")
            sizes = [0, 0]
            disk.write(0, _head(0, 0))  # claim the LUN before writing anything else
        self._disk = disk
        self._log_cache = _ReadAhead(disk)
        self._recorded = tuple(sizes)
        quarter = (disk.blocks - FIRST_BLOCK) // 4
        self.database = ExtentFile(self, disk, FIRST_BLOCK, 3 * quarter, sizes[0], 1)
        self._log_start = FIRST_BLOCK + 3 * quarter
        self.log = ExtentFile(self, self._log_cache, self._log_start, quarter, sizes[1], LOG_SIZE_STEP)

    def matches_disk(self) -> bool:
        """Return True if the LUN still has the header, and the parts of the log that are kept in memory."""
        has_header = self._disk.read(0, 1) == _head(*self._recorded)
        return has_header and self._log_cache.matches_disk(self._log_start, -(-self.log.size // BLOCK_BYTES))

    def record_sizes(self) -> None:
        """Write the file sizes to the header if they changed."""
        sizes = self.database.recorded_size, self.log.recorded_size
        if sizes != self._recorded:
            self._disk.write(0, _head(*sizes))
            self._recorded = sizes


def _head(database: int, log: int) -> bytes:
    return _SIZES.pack(SERVICE_MAGIC, database, log).ljust(BLOCK_BYTES, b"\0")


class ExtentFile:
    """A file in a fixed extent. Changes are buffered in memory until `sync`."""

    def __init__(self, files: LunFiles, disk: BlockDevice, first: int, blocks: int, size: int, step: int) -> None:
        self._files = files
        self._disk = disk
        self._first = first
        self.capacity = blocks * BLOCK_BYTES
        self._step = step
        self._changed: dict[int, bytearray] = {}
        self.size = size

    @property
    def recorded_size(self) -> int:
        """The size to record in the header."""
        return min(self.capacity, -(-self.size // self._step) * self._step)

    def read(self, at: int, size: int) -> bytes:
        """Read `size` bytes from an offset, or fewer at the end of the file."""
        end = min(self.size, at + size)
        if end <= at:
            return b""
        first, last = at // BLOCK_BYTES, -(-end // BLOCK_BYTES)
        if all(block in self._changed for block in range(first, last)):
            data = b"".join(self._changed[block] for block in range(first, last))
        else:
            whole = bytearray(self._disk.read(self._first + first, last - first))
            for block in range(first, last):
                if block in self._changed:
                    start = (block - first) * BLOCK_BYTES
                    whole[start : start + BLOCK_BYTES] = self._changed[block]
            data = bytes(whole)
        return data[at - first * BLOCK_BYTES : end - first * BLOCK_BYTES]

    def write(self, at: int, data: bytes) -> bool:
        """Buffer a write. Return False if it does not fit in the extent."""
        end = at + len(data)
        if end > self.capacity:
            return False
        for block in range(at // BLOCK_BYTES, -(-end // BLOCK_BYTES)):
            start = block * BLOCK_BYTES
            low, high = max(at, start), min(end, start + BLOCK_BYTES)
            buffer = self._changed.get(block)
            if buffer is None:
                is_partial = high - low < BLOCK_BYTES and start < self.size
                buffer = bytearray(self._disk.read(self._first + block, 1) if is_partial else BLOCK_BYTES)
                self._changed[block] = buffer
            buffer[low - start : high - start] = data[low - at : high - at]
        self.size = max(self.size, end)
        return True

    def truncate(self, size: int) -> None:
        self.size = min(self.size, size)
        for block in [block for block in self._changed if block * BLOCK_BYTES >= size]:
            del self._changed[block]

    def sync(self) -> None:
        """Write the buffered blocks, merging adjacent ones, and then record the file size."""
        blocks = sorted(self._changed)
        breaks = [0, *(n for n, (a, b) in enumerate(pairwise(blocks), 1) if b != a + 1), len(blocks)]
        for start, end in pairwise(breaks):
            if end > start:
                data = b"".join(self._changed[block] for block in blocks[start:end])
                self._disk.write(self._first + blocks[start], data)
        self._changed.clear()
        self._files.record_sizes()
