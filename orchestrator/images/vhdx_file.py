"""Reads fixed, dynamic and differencing VHDX files. The numbers of sections are those of [MS-VHDX].

The log is replayed in memory, so a file is never changed. No parent is opened: the caller decides whether to trust its
path. Every size and offset is checked against the file's length.
"""

import errno
import os
import re
import struct
from collections.abc import Iterator
from itertools import pairwise
from typing import BinaryIO, Final
from uuid import UUID

from .vhdx_log import LoggedWrite, active_sequence, is_intact

KIB: Final = 1 << 10
MIB: Final = 1 << 20
MAX_DISK_BYTES: Final = 64 << 40
MAX_LOG_BYTES: Final = 16 * MIB
"""The largest log that is replayed. Hyper-V and QEMU write 1 MiB."""
MAX_ENTRIES: Final = 2047
TABLE_BYTES: Final = 64 * KIB
SECTORS_PER_CHUNK: Final = 1 << 23

BAT_REGION: Final = UUID("2dc27766-f623-4200-9d64-115e9bfd4a08").bytes_le
METADATA_REGION: Final = UUID("8b7ca206-4790-4b9a-b8fe-575f050f886e").bytes_le
FILE_PARAMETERS: Final = UUID("caa16737-fa36-4d43-b3b6-33f0aa44e76b").bytes_le
DISK_SIZE: Final = UUID("2fa54224-cd1b-4876-b211-5dbed83bf4b8").bytes_le
DISK_ID: Final = UUID("beca12ab-b2e6-4523-93ef-c309e000c746").bytes_le
LOGICAL_SECTOR: Final = UUID("8141bf1d-a96f-4709-ba47-f233a8faab5f").bytes_le
PHYSICAL_SECTOR: Final = UUID("cda348c7-445d-4471-9cc9-e9885251c556").bytes_le
PARENT_LOCATOR: Final = UUID("a8d35f2d-b30b-454d-abf7-d3d84834ab0c").bytes_le
_ITEMS: Final = (FILE_PARAMETERS, DISK_SIZE, DISK_ID, LOGICAL_SECTOR, PHYSICAL_SECTOR, PARENT_LOCATOR)

NOT_PRESENT: Final = 0
FULLY_PRESENT: Final = 6
PARTIALLY_PRESENT: Final = 7
"""The states of a block (2.5.1.1). The others, such as ZERO and UNMAPPED, read as zeros and hide the parent's data."""
_STATE_MASK: Final = 7
_HEADER: Final = struct.Struct("<8xQ16x16s16sHHIQ")


class _ReplayedFile:
    """The contents of a VHDX once its log is replayed. Raises as `OpenVhdx` does."""

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self._writes: list[LoggedWrite] = []
        self._stored_bytes = file.seek(0, os.SEEK_END)
        self.length = self._stored_bytes
        copies = (self.read(at, 4 * KIB) for at in (64 * KIB, 128 * KIB))
        headers = [_HEADER.unpack_from(copy) for copy in copies if is_intact(copy, b"head")]
        if not headers:
            raise ValueError("both headers are damaged")
        _, data_write_id, log_id, log_version, version, log_bytes, log_at = max(headers)  # by sequence number
        if version != 1:
            raise ValueError(f"it has the unknown version {version}")
        self.data_write_id: bytes = data_write_id
        self.log = range(log_at, log_at + log_bytes)
        if any(log_id):
            if log_version or log_bytes % MIB or log_bytes > MAX_LOG_BYTES:
                raise ValueError(f"its log of version {log_version} and {log_bytes} bytes cannot be replayed")
            self._replay(self.read(log_at, log_bytes), log_id)

    def _replay(self, log: bytes, log_id: bytes) -> None:
        entries = active_sequence(log, log_id)
        if not entries:
            return
        if self._stored_bytes < entries[-1].flushed_bytes:
            raise ValueError("the file is shorter than its log says")
        self.length = max(self.length, entries[-1].last_bytes)
        for entry in entries:
            self._writes += entry.writes

    def read(self, at: int, count: int) -> bytes:
        if at + count > self.length:
            raise ValueError(f"the file ends before byte {at + count}")
        data = bytearray(count)
        if (stored := min(count, self._stored_bytes - at)) > 0:
            self._file.seek(at)
            data[:stored] = self._file.read(stored)
        if len(data) != count:
            raise ValueError("the file was truncated while it was being read")
        for write in self._writes_within(at, count):
            start = max(at, write.offset)
            stop = min(at + count, write.offset + write.length)
            logged = write.data[start - write.offset : stop - write.offset]
            data[start - at : stop - at] = logged or bytes(stop - start)
        return bytes(data)

    def is_hole(self, at: int, count: int) -> bool:
        """Return True if a range is known to be zeros, so that an empty fixed disk need not be read."""
        if self._writes_within(at, count):
            return False
        try:
            return at >= self._stored_bytes or self._file.seek(at, os.SEEK_DATA) >= at + count
        except OSError as error:
            return error.errno == errno.ENXIO and self._file.seek(0, os.SEEK_END) >= self._stored_bytes

    def _writes_within(self, at: int, count: int) -> list[LoggedWrite]:
        return [write for write in self._writes if write.offset < at + count and at < write.offset + write.length]


class OpenVhdx:
    """An open VHDX. Sizes are in bytes. Everything raises ValueError if the file is damaged, or OSError.

    Attributes:
        data_write_id: The DataWriteGuid of the current header, which a child of this disk records.
        locator: For a differencing disk, the keys and values that name its parent (2.6.2.6.3).
    """

    def __init__(self, file: BinaryIO) -> None:
        self._file = _ReplayedFile(file)
        self.data_write_id = self._file.data_write_id
        try:
            regions = self._regions()
            self._describe(self._metadata(regions[METADATA_REGION]))
            bat = regions[BAT_REGION]
        except KeyError, struct.error:
            raise ValueError("its metadata is incomplete") from None
        self._chunk_ratio = SECTORS_PER_CHUNK * self.logical_sector // self.block_bytes
        self._blocks: dict[int, tuple[int, int]] = {}
        """The state and the file offset of each block that has data, or that hides the parent's."""
        self._bitmaps: dict[int, int] = {}
        """The file offset of each chunk's sector bitmap."""
        self._read_bat(bat)
        self._check_layout([range(MIB), self._file.log, *regions.values()])

    def extents(self, start: int = 0, stop: int = MAX_DISK_BYTES) -> Iterator[tuple[int, bytes]]:
        """Yield (offset on the disk, up to 1 MiB of data) between two offsets, in order.

        The rest is the parent's data, or zeros if there is no parent.
        """
        for block, (state, at) in self._blocks.items():
            base = block * self.block_bytes
            if base >= stop or base + self.block_bytes <= start:
                continue
            if not self.has_parent and self._file.is_hole(at, self.block_bytes):
                continue
            for run in self._own_ranges(block, state):
                end = min(base + run.stop, stop, self.size)
                for offset in range(max(base + run.start, start), end, MIB):
                    zeros = bytes(min(MIB, end - offset))
                    data = self._file.read(at + offset - base, len(zeros)) if state >= FULLY_PRESENT else zeros
                    if self.has_parent or data != zeros:
                        yield offset, data

    def _own_ranges(self, block: int, state: int) -> list[range]:
        """Return the bytes within a block that do not come from the parent (2.4)."""
        if state != PARTIALLY_PRESENT:
            return [range(self.block_bytes)]
        chunk, position = divmod(block, self._chunk_ratio)
        sector = self.logical_sector
        bitmap_bytes = self.block_bytes // sector // 8
        bitmap = self._file.read(self._bitmaps[chunk] + position * bitmap_bytes, bitmap_bytes)
        bits = f"{int.from_bytes(bitmap, 'little'):b}"[::-1]
        return [range(run.start() * sector, run.end() * sector) for run in re.finditer("1+", bits)]

    def _regions(self) -> dict[bytes, range]:
        """Return where each region is in the file (2.2.3)."""
        copies = (self._file.read(at, TABLE_BYTES) for at in (192 * KIB, 256 * KIB))
        table = next((copy for copy in copies if is_intact(copy, b"regi")), None)
        if table is None:
            raise ValueError("both region tables are damaged")
        (count,) = struct.unpack_from("<I", table, 8)
        regions = {}
        for guid, at, length, flags in struct.iter_unpack("<16sQII", table[16 : 16 + 32 * count]):
            is_required = flags & 1
            if is_required and guid not in (BAT_REGION, METADATA_REGION):
                raise ValueError(f"it requires the unknown region {UUID(bytes_le=guid)}")
            regions[guid] = range(at, at + length)
        return regions

    def _metadata(self, region: range) -> dict[bytes, bytes]:
        """Return the value of each known item (2.6.1)."""
        table = self._file.read(region.start, TABLE_BYTES)
        signature, count = struct.unpack_from("<8s2xH", table)
        if signature != b"metadata" or count > MAX_ENTRIES:
            raise ValueError("its metadata table is damaged")
        items = {}
        for guid, at, length, flags in struct.iter_unpack("<16sIII4x", table[32 : 32 + 32 * count]):
            is_users = flags & 1
            is_required = flags & 4
            if guid in _ITEMS and not is_users:
                if guid in items or length > MIB or at + length > len(region):
                    raise ValueError("its metadata table is damaged")
                items[guid] = self._file.read(region.start + at, length)
            elif is_required:
                raise ValueError(f"it requires the unknown metadata item {UUID(bytes_le=guid)}")
        return items

    def _describe(self, items: dict[bytes, bytes]) -> None:
        block_bytes, flags = struct.unpack("<II", items[FILE_PARAMETERS])
        self.block_bytes: int = block_bytes
        self.has_parent = bool(flags & 2)
        self.is_fixed = bool(flags & 1) and not self.has_parent
        self.size: int = struct.unpack("<Q", items[DISK_SIZE])[0]
        self.unique_id: bytes = struct.unpack("16s", items[DISK_ID])[0]
        self.logical_sector: int = struct.unpack("<I", items[LOGICAL_SECTOR])[0]
        self.physical_sector: int = struct.unpack("<I", items[PHYSICAL_SECTOR])[0]
        self.locator = _parse_locator(items[PARENT_LOCATOR]) if self.has_parent else {}
        if block_bytes.bit_count() != 1 or not MIB <= block_bytes <= 256 * MIB:
            raise ValueError(f"invalid block size of {block_bytes} bytes")
        if not {self.logical_sector, self.physical_sector} <= {512, 4096}:
            raise ValueError("invalid sector size")
        if not 0 < self.size <= MAX_DISK_BYTES or self.size % self.logical_sector:
            raise ValueError(f"invalid disk size of {self.size} bytes")

    def _read_bat(self, region: range) -> None:
        """Read the block allocation table, in which each chunk's blocks are followed by its sector bitmap (2.5)."""
        blocks = -(-self.size // self.block_bytes)
        ratio = self._chunk_ratio
        for chunk, first in enumerate(range(0, blocks, ratio)):
            count = min(ratio, blocks - first)
            at = region.start + 8 * chunk * (ratio + 1)
            length = 8 * (ratio + 1 if self.has_parent else count)
            if at + length > region.stop:
                raise ValueError(f"the block table is too small for the disk's {blocks} blocks")
            data = self._file.read(at, length)
            if data == bytes(length):
                continue
            entries = struct.unpack(f"<{length // 8}Q", data)
            if self.has_parent and entries[ratio] & _STATE_MASK == FULLY_PRESENT:
                self._bitmaps[chunk] = entries[ratio] & -MIB
            for block, entry in enumerate(entries[:count], first):
                state = entry & _STATE_MASK
                if state == PARTIALLY_PRESENT and chunk not in self._bitmaps:
                    raise ValueError(f"block {block} has no sector bitmap")
                if state >= FULLY_PRESENT or (self.has_parent and state != NOT_PRESENT):
                    self._blocks[block] = (state, entry & -MIB)

    def _check_layout(self, structures: list[range]) -> None:
        used = [structure for structure in structures if structure]
        used += [range(at, at + MIB) for at in self._bitmaps.values()]
        for block, (state, at) in self._blocks.items():
            if state >= FULLY_PRESENT:
                used.append(range(at, at + min(self.block_bytes, self.size - block * self.block_bytes)))
                if used[-1].stop > self._file.length:
                    raise ValueError(f"block {block} extends beyond the end of the file")
        for before, after in pairwise(sorted(used, key=lambda part: part.start)):
            if after.start < before.stop:
                raise ValueError(f"two of its parts overlap at byte {after.start}")


def _parse_locator(item: bytes) -> dict[str, str]:
    (count,) = struct.unpack_from("<18xH", item)
    entries = item[20 : 20 + 12 * min(count, MAX_ENTRIES)]
    pairs = {}
    for key_at, value_at, key_bytes, value_bytes in struct.iter_unpack("<IIHH", entries):
        key = item[key_at : key_at + key_bytes].decode("utf-16-le", "replace")
        pairs[key] = item[value_at : value_at + value_bytes].decode("utf-16-le", "replace")
    return pairs
