"""Reads the log of a VHDX, which has the updates that a crashed host had not yet applied ([MS-VHDX] 2.3).

The log is a ring of entries. Each names the oldest entry that was still needed when it was written, its tail. The
entries to replay are those from the newest entry's tail up to that entry.
"""

import struct
from typing import Final, NamedTuple

import google_crc32c

SECTOR_BYTES: Final = 4096
_ENTRY: Final = struct.Struct("<8xIIQI20xQQ")
_DESCRIPTOR: Final = struct.Struct("<4s4s8sQQ")
_DATA_SECTOR: Final = struct.Struct("<4sI4084sI")


class LoggedWrite(NamedTuple):
    """An update of `length` bytes of the file. Without `data`, it writes zeros."""

    offset: int
    length: int
    data: bytes = b""


class LogRecord(NamedTuple):
    """A valid entry. The file had at least `flushed_bytes` then, and all its structures fit in `last_bytes`."""

    length: int
    tail: int
    sequence: int
    flushed_bytes: int
    last_bytes: int
    writes: list[LoggedWrite]


def with_checksum(structure: bytes) -> bytes:
    """Return a structure with its own CRC-32C after its signature."""
    checksum = google_crc32c.value(structure[:4] + bytes(4) + structure[8:])
    return structure[:4] + struct.pack("<I", checksum) + structure[8:]


def is_intact(structure: bytes, signature: bytes) -> bool:
    """Return True if a structure begins with `signature` and its own CRC-32C."""
    return structure.startswith(signature) and structure == with_checksum(structure)


def active_sequence(log: bytes, log_id: bytes) -> list[LogRecord]:
    """Return the entries to replay, oldest first (2.3.3). Raises ValueError if the log has only damaged ones."""
    starts = [at for at in range(0, len(log), SECTOR_BYTES) if _begins_entry(log, at, log_id)]
    if not starts:  # a host names the log in the header before it writes the first entry
        return []
    unrolled = log + log[: starts[0]]
    entries = {}
    for start, stop in zip(starts, [*starts[1:], len(unrolled)], strict=True):
        if (entry := _parse_entry(unrolled[start:stop])) is not None:
            entries[start] = entry
    for head in sorted(entries.values(), key=lambda entry: entry.sequence, reverse=True):
        if sequence := _sequence_up_to(head, entries, len(log)):
            return sequence
    raise ValueError("its log has no valid sequence of entries")


def _begins_entry(log: bytes, at: int, log_id: bytes) -> bool:
    return log.startswith(b"loge", at) and log.startswith(log_id, at + 32)


def _sequence_up_to(head: LogRecord, entries: dict[int, LogRecord], log_bytes: int) -> list[LogRecord]:
    """Return the entries from the tail of `head` to `head`, or [] if one is missing."""
    sequence: list[LogRecord] = []
    at = head.tail
    while (entry := entries.get(at)) is not None:
        if sequence and entry.sequence != sequence[-1].sequence + 1:
            break
        sequence.append(entry)
        if entry is head:
            return sequence
        at = (at + entry.length) % log_bytes
    return []


def _parse_entry(data: bytes) -> LogRecord | None:
    """Return the entry at the start of `data`, or None if it is torn or invalid (2.3.1)."""
    length, tail, sequence, descriptors, flushed_bytes, last_bytes = _ENTRY.unpack_from(data)
    descriptors_end = _ENTRY.size + descriptors * _DESCRIPTOR.size
    if length % SECTOR_BYTES or not descriptors_end <= length <= len(data) or not is_intact(data[:length], b"loge"):
        return None
    sector_at = descriptors_end + -descriptors_end % SECTOR_BYTES
    writes = []
    for kind, trailing, leading, offset, number in _DESCRIPTOR.iter_unpack(data[_ENTRY.size : descriptors_end]):
        if number != sequence:
            return None
        if kind == b"zero":  # it has its length in place of the leading bytes
            writes.append(LoggedWrite(offset, int.from_bytes(leading, "little")))
            continue
        if kind != b"desc" or sector_at == length:
            return None
        signature, high, middle, low = _DATA_SECTOR.unpack_from(data, sector_at)
        if signature != b"data" or high << 32 | low != sequence:
            return None
        writes.append(LoggedWrite(offset, SECTOR_BYTES, leading + middle + trailing))
        sector_at += SECTOR_BYTES
    return LogRecord(length, tail, sequence, flushed_bytes, last_bytes, writes)
