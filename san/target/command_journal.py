"""The array's command journal: the sender, registered key and status of each command.

The journal is append-only. Rows reach the kernel before the matching responses are sent, so killing the array loses no
row for a command that an initiator saw complete. Rows are not flushed to the device, so a machine crash can lose any
of the newest rows, leaving gaps. After a reboot, the journal is therefore truncated at the first damaged row.
If there was no reboot, a damaged row is an error.

    <directory>/journal.0  the current file: records of length, checksum, row
    <directory>/journal.1  the previous file; older ones are dropped
    <directory>/boot       the boot id of the machine when the newest rows were written

A row starts with a format byte and fixed-width fields that vary between writes. The rest is a `SanJournalRow`, which is
identical for most writes and serialized only once. The format byte selects the checksum: 0 is a CRC-32 of the row; 1 is
the CRC-32 of the `SanJournalRow` plus the sum of the fixed fields, which is cheaper and still detects a lost page.
"""

import asyncio
import os
import struct
import time
import zlib
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from hvcluster.v1 import san_pb2
from runtime.process import durable_files, system
from runtime.rpc import scsi_codec
from san.core.interface import JournalEntry

from .backing_store import MediaError
from .mapped_file import MappedFile

MAX_FILE_BYTES: Final = 64 * 1024 * 1024  # two such files hold about a million commands, roughly a day of lab use
_MARK_EVERY: Final = 1_024  # records between two indexed offsets
_HEADER: Final = struct.Struct("<II")
_ROW: Final = struct.Struct("<BQQQQQ")  # format, sequence, wall and monotonic microseconds, LBA, blocks
_SUMMED: Final = 1
_SUM: Final = 0xFFFF_FFFF


class RowTemplate:
    """The serialized fields that similar rows share, and a function that writes such a row directly into the file."""

    def __init__(self, common: bytes) -> None:
        row = _ROW.size + len(common)
        self.common = common
        self.size = _HEADER.size + row
        self.length = row.to_bytes(4, "little")
        self.pack_into = struct.Struct(f"<IBQQQQQ{len(common)}s").pack_into
        self.sum = zlib.crc32(common)


@dataclass(slots=True)
class _File:
    """One journal file: its first sequence number, its size, and a sparse index of record offsets."""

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


class CommandJournal:
    """The open journal. Only one process may use it."""

    def __init__(self, directory: Path) -> None:
        """Open or create the journal. A truncated last record is dropped; any other damage raises MediaError."""
        self._directory = directory
        boot, now = directory / "boot", system.boot_id()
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
        """The sequence number of the next entry. Numbers start at 1."""
        return self._current.first + self._current.records

    def add(self, entry: JournalEntry) -> None:
        """Queue an entry for the next `flush`."""
        self.pending.append(entry)

    @staticmethod
    def template(entry: JournalEntry) -> RowTemplate:
        """Return a template for entries that differ from `entry` only in time and extent."""
        return RowTemplate(_common(entry).SerializeToString())

    def flush(self) -> None:
        """Write the queued entries and wake readers that follow the journal."""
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

    def write(self, template: RowTemplate, lba: int, blocks: int) -> None:
        """Write one entry with the current time, after any queued entries. This is the hot path for writes."""
        if self.pending:
            self.flush()
        file, at, wall_us = self._current, time.monotonic_ns() // 1_000, time.time_ns() // 1_000
        begin, sequence = file.size, file.first + file.records
        shared = self._file.extend(template.size)
        total = template.sum + sequence + wall_us + at + lba + blocks & _SUM
        template.pack_into(shared, begin + 4, total, _SUMMED, sequence, wall_us, at, lba, blocks, template.common)
        shared[begin : begin + 4] = template.length
        file.note(template.size)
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
        """Wait until more rows are written."""
        waiter = asyncio.get_running_loop().create_future()
        self._waiting.append(waiter)
        try:
            await waiter
        finally:
            if waiter in self._waiting:  # the reader was cancelled while the array was idle
                self._waiting.remove(waiter)

    def read(self, sequence: int, limit: int) -> list[san_pb2.SanJournalRow]:
        """Return up to `limit` rows, starting at row `sequence`, or at the oldest row if that one was rotated out."""
        rows: list[san_pb2.SanJournalRow] = []
        for file in (self._older, self._current):
            if len(rows) < limit and sequence < file.first + file.records:
                rows += _read(file, max(sequence, file.first), limit - len(rows))
        return rows

    def close(self) -> None:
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
    row = san_pb2.SanJournalRow.FromString(body[_ROW.size :])
    _, row.sequence, row.wall_us, row.monotonic_us, row.lba, row.blocks = _ROW.unpack_from(body)
    return row


def _scan(path: Path, first: int, crashed: bool) -> _File:
    """Index the complete records of a file. After a machine crash, stop at the first damaged one.

    Raises MediaError for a damaged record if the machine did not crash.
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
            raise MediaError(
                path, f"the record at byte {at} does not match its checksum", "Remove the file to continue."
            )
        if found.records == 0:
            found.first = _row(body).sequence
        found.note(length)
    return found


def _records(data: bytes) -> Iterator[tuple[int, int]]:
    """Yield the offset and total length of each complete record."""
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
