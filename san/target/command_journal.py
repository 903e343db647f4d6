"""The array's command journal: who sent which command, which key was registered for them, and how it ended.

Rows are appended and read back, never changed. They are handed to the kernel before the answers they describe leave, so
killing the array loses none that an initiator could know of. They are not flushed to the device: a machine that loses
power may lose its newest rows, and pages of the file in any order. After a new boot the journal ends at its first
damaged row; without one, a damaged row is an error.

    <directory>/journal.0  the file being written: records of length, checksum, row
    <directory>/journal.1  the file before it; older ones are dropped
    <directory>/boot       which boot of the machine the newest rows are from

A row begins with a mark and the numbers that differ from one write to the next, each in a fixed place. The rest is a
`SanJournalRow`, which is the same for most writes and is serialized once for all of them. The mark tells the checksum:
0, a CRC-32 of the row; 1, the CRC-32 of the rest plus all numbers, which is cheaper and also finds a page that was
lost. A row that begins with any other byte is a whole `SanJournalRow`, the older format.
"""

from __future__ import annotations

import asyncio
import mmap
import os
import struct
import time
import zlib
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from hvcluster.v1 import san_pb2
from runtime.process import durable_files
from runtime.rpc import scsi_codec
from san.core.interface import JournalEntry

from .backing_store import MediaError

STEP: Final = 1024 * 1024
"""By how much the file grows. The room is allocated, for a disk that is full must be an error and not a SIGBUS."""
_LENGTH: Final = 4


class MappedFile:
    """A file that grows at its end, written through memory that the kernel shares, without a system call.

    What `append` has taken outlives the process, as after a write; a power cut may lose it. While the file is open it
    is longer than its content, and zeros follow the last append. Each append begins with a length of 4 bytes that is
    not zero. The length is written last: whoever finds it after a kill finds the rest as well.
    """

    __slots__ = ("_file", "_map", "_room", "size")

    def __init__(self, path: Path, size: int) -> None:
        """Open or create, and drop what is behind `size`. Raises OSError."""
        self._file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        os.ftruncate(self._file, size)
        self._map: mmap.mmap | None = None
        self._room = 0
        self.size = size

    def extend(self, size: int) -> mmap.mmap:
        """Make room for `size` bytes at the end, where the caller writes. Raises OSError, and nothing has changed."""
        end = self.size + size
        if end + _LENGTH > self._room:
            self._grow(end + _LENGTH)
        self.size = end
        assert self._map is not None, "there is room"
        return self._map

    def append(self, data: bytes) -> None:
        """Add to the end. Raises OSError, and nothing was added."""
        at, end = self.size, self.size + len(data)
        shared = self.extend(len(data))
        shared[at + _LENGTH : end] = data[_LENGTH:]
        shared[at : at + _LENGTH] = data[:_LENGTH]

    def _grow(self, least: int) -> None:
        room = -(-least // STEP) * STEP
        os.posix_fallocate(self._file, 0, room)
        if self._map is not None:
            self._map.close()
        self._map = mmap.mmap(self._file, room)
        self._room = room

    def close(self) -> None:
        """Cut off the zeros behind the content, and close."""
        if self._map is not None:
            self._map.close()
        os.ftruncate(self._file, self.size)
        os.close(self._file)


MAX_FILE_BYTES: Final = 64 * 1024 * 1024  # two such files hold about a million commands, a long day of a lab
_MARK_EVERY: Final = 1_024  # records between two remembered offsets: a reader skips at most this many
_HEADER: Final = struct.Struct("<II")
_ROW: Final = struct.Struct("<BQQQQQ")  # mark, sequence, wall and monotonic microseconds, LBA, blocks
_SUMMED: Final = 1
_SUM: Final = 0xFFFF_FFFF


class Kind:
    """All that rows of one kind have in common, and how one is written in place."""

    __slots__ = ("common", "length", "pack_into", "size", "sum")

    def __init__(self, common: bytes) -> None:
        row = _ROW.size + len(common)
        self.common = common
        self.size = _HEADER.size + row
        self.length = row.to_bytes(4, "little")
        self.pack_into = struct.Struct(f"<IBQQQQQ{len(common)}s").pack_into
        self.sum = zlib.crc32(common)


@dataclass(slots=True)
class _File:
    """One journal file: the sequence number of its first record, its length, and offsets to start reading at."""

    path: Path
    first: int
    records: int = 0
    size: int = 0
    marks: list[int] = field(default_factory=list)

    def note(self, length: int) -> None:
        if self.records % _MARK_EVERY == 0:
            self.marks.append(self.size)
        self.records += 1
        self.size += length


class Journal:
    """The opened journal. Not for use by several processes."""

    def __init__(self, directory: Path) -> None:
        """Open or begin. A record cut short by a kill is dropped; raises MediaError for any other damage."""
        self._directory = directory
        boot, now = directory / "boot", durable_files.boot_id()
        crashed = boot.exists() and boot.read_text(encoding="utf-8", errors="replace") != now
        self._older = _scan(directory / "journal.1", 1, crashed)
        self._current = _scan(directory / "journal.0", self._older.first + self._older.records, crashed)
        self._file = MappedFile(self._current.path, self._current.size)
        durable_files.write_text(boot, now)
        self.pending: list[JournalEntry] = []
        """Entries for the next `flush`."""
        self._waiting: list[asyncio.Future[None]] = []

    @property
    def next_sequence(self) -> int:
        """The number the next entry will get; the first of all is 1."""
        return self._current.first + self._current.records

    def add(self, entry: JournalEntry) -> None:
        """Take an entry for the next `flush`."""
        self.pending.append(entry)

    @staticmethod
    def kind(entry: JournalEntry) -> Kind:
        """The `Kind` of entries that differ in nothing but their instant and extent."""
        return Kind(_common(entry).SerializeToString())

    def flush(self) -> None:
        """Write what was added and wake those who follow."""
        if not self.pending:
            return
        file, wall_ahead_us = self._current, time.time_ns() // 1_000 - time.monotonic_ns() // 1_000
        records = b""
        for entry in self.pending:
            row = _ROW.pack(
                0, file.first + file.records, entry.at + wall_ahead_us, entry.at, entry.lba, entry.blocks
            ) + _common(entry).SerializeToString()  # fmt: skip
            records += _HEADER.pack(len(row), zlib.crc32(row)) + row
            file.note(_HEADER.size + len(row))
        self.pending.clear()
        self._file.append(records)
        self._written()

    def write(self, kind: Kind, lba: int, blocks: int) -> None:
        """Write an entry of this instant at once, after those that were added. Made for tens of thousands a second."""
        if self.pending:
            self.flush()
        file, at, wall_us = self._current, time.monotonic_ns() // 1_000, time.time_ns() // 1_000
        begin, sequence = file.size, file.first + file.records
        shared = self._file.extend(kind.size)
        total = kind.sum + sequence + wall_us + at + lba + blocks & _SUM
        kind.pack_into(shared, begin + 4, total, _SUMMED, sequence, wall_us, at, lba, blocks, kind.common)
        shared[begin : begin + 4] = kind.length
        file.note(kind.size)
        if self._waiting or file.size >= MAX_FILE_BYTES:
            self._written()

    def _written(self) -> None:
        if self._current.size >= MAX_FILE_BYTES:
            self._rotate()
        for waiter in self._waiting:
            if not waiter.done():
                waiter.set_result(None)
        self._waiting.clear()

    async def appended(self) -> None:
        """Wait for the next flush that writes something."""
        waiter = asyncio.get_running_loop().create_future()
        self._waiting.append(waiter)
        try:
            await waiter
        finally:
            if waiter in self._waiting:  # the reader left while the array was idle
                self._waiting.remove(waiter)

    def read(self, sequence: int, limit: int) -> list[san_pb2.SanJournalRow]:
        """At most `limit` rows from a sequence number on; from the oldest kept row if that one is gone."""
        rows: list[san_pb2.SanJournalRow] = []
        for file in (self._older, self._current):
            if len(rows) < limit and sequence < file.first + file.records:
                rows += _read(file, max(sequence, file.first), limit - len(rows))
        return rows

    def close(self) -> None:
        """Write what is left."""
        self.flush()
        self._file.close()

    def _rotate(self) -> None:
        self._file.close()
        older = self._directory / "journal.1"
        os.replace(self._current.path, older)
        first = self.next_sequence
        self._older, self._older.path = self._current, older
        self._current = _File(self._directory / "journal.0", first)
        self._file = MappedFile(self._current.path, 0)


def _common(entry: JournalEntry) -> san_pb2.SanJournalRow:
    return san_pb2.SanJournalRow(
        nexus=scsi_codec.nexus_to_wire(entry.nexus),
        lun=entry.lun,
        command=entry.command,
        status=scsi_codec.status_to_wire(entry.status),
        sense=None if entry.sense is None else scsi_codec.sense_to_wire(entry.sense),
        key=entry.key,
        claimed_key=entry.claimed_key,
        service_key=entry.service_key,
        type=entry.type or 0,
    )


def _checksum(body: bytes) -> int:
    if body[0] != _SUMMED:
        return zlib.crc32(body)
    numbers: tuple[int, ...] = _ROW.unpack_from(body)[1:]
    return zlib.crc32(body[_ROW.size :]) + sum(numbers) & _SUM


def _row(body: bytes) -> san_pb2.SanJournalRow:
    if body[0] > _SUMMED:
        return san_pb2.SanJournalRow.FromString(body)
    row = san_pb2.SanJournalRow.FromString(body[_ROW.size :])
    _, row.sequence, row.wall_us, row.monotonic_us, row.lba, row.blocks = _ROW.unpack_from(body)
    return row


def _scan(path: Path, first: int, crashed: bool) -> _File:
    """Find the whole records of a file; after a crash of the machine, up to the first damaged one.

    Raises MediaError where something other than its end is damaged.
    """
    found = _File(path, first)
    try:
        data = path.read_bytes()
    except FileNotFoundError:
        return found
    for at, length in _records(data):
        body = data[at + _HEADER.size : at + length]
        if _checksum(body) != _HEADER.unpack_from(data, at)[1]:
            if crashed:
                break
            raise MediaError(path, f"the record at byte {at} does not match its checksum", "Remove the file to go on.")
        if found.records == 0:
            found.first = _row(body).sequence
        found.note(length)
    return found


def _records(data: bytes) -> Iterator[tuple[int, int]]:
    """Offset and whole length of each complete record."""
    at = 0
    while at + _HEADER.size <= len(data):
        size = _HEADER.unpack_from(data, at)[0]
        length = _HEADER.size + size
        if size == 0 or at + length > len(data):
            return
        yield at, length
        at += length


def _read(file: _File, sequence: int, limit: int) -> list[san_pb2.SanJournalRow]:
    mark = (sequence - file.first) // _MARK_EVERY
    last = min(mark + 1 + limit // _MARK_EVERY + 1, len(file.marks))
    end = file.marks[last] if last < len(file.marks) else file.size
    with file.path.open("rb") as opened:
        opened.seek(file.marks[mark])
        data = opened.read(end - file.marks[mark])
    rows = []
    for skipped, (at, length) in enumerate(_records(data)):
        if file.first + mark * _MARK_EVERY + skipped >= sequence:
            rows.append(_row(data[at + _HEADER.size : at + length]))
            if len(rows) == limit:
                break
    return rows
