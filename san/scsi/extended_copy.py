"""EXTENDED COPY (LID1, SPC-4 6.4): copies blocks between logical units without sending them to the initiator.

A copy runs as reads and writes of the requesting nexus, so LUN masks and reservations apply as usual. The status of a
finished copy is kept until RECEIVE COPY STATUS reads it.
"""

import struct
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from model.cluster.vocabulary import BLOCK_BYTES, LunId
from model.storage.scsi import DeviceCommand, Read, Result, Sense, SenseKey, Status, Write
from san.core import sense

MAX_UNITS: Final = 4
MAX_SEGMENTS: Final = 8
MAX_SEGMENT_BLOCKS: Final = 8_192
"""4 MiB per segment, so one command copies up to 32 MiB and delays other commands by tens of milliseconds."""
OPCODE, RESULTS = 0x83, 0x84
ACTIONS: Final = {OPCODE: (0x00,), RESULTS: (0x00, 0x03)}
"""The opcodes and service actions listed in the Third-party Copy VPD page."""
_HEAD: Final = struct.Struct(">BBH4xII")
_UNIT, _UNIT_BYTES = 0xE4, 32
_BLOCKS, _BLOCKS_BYTES = 0x02, 28
_SEGMENT: Final = struct.Struct(">BxHHH2xHQQ")
MAX_LIST: Final = MAX_UNITS * _UNIT_BYTES + MAX_SEGMENTS * _BLOCKS_BYTES


def _refused(asc: int, ascq: int, key: SenseKey = SenseKey.ILLEGAL_REQUEST) -> Result:
    return Result(Status.CHECK_CONDITION, Sense(key, asc, ascq))


TOO_MANY_UNITS: Final = _refused(0x26, 0x06)
UNKNOWN_UNIT_TYPE: Final = _refused(0x26, 0x07)
TOO_MANY_SEGMENTS: Final = _refused(0x26, 0x08)
UNKNOWN_SEGMENT_TYPE: Final = _refused(0x26, 0x09)
INLINE_DATA: Final = _refused(0x26, 0x0B)
ABORTED: Final = _refused(0x00, 0x00, SenseKey.COPY_ABORTED)
NO_SUCH_INDEX: Final = _refused(0x08, 0x04, SenseKey.COPY_ABORTED)
NOT_REACHABLE: Final = _refused(0x0D, 0x02, SenseKey.COPY_ABORTED)
_NEW_SESSION: Final = (sense.POWER_ON_OCCURRED, sense.NEXUS_LOSS_OCCURRED)


class _Segment(NamedTuple):
    source: LunId
    target: LunId
    blocks: int
    read_at: int
    write_at: int


class Copier:
    """The copy manager for one I_T nexus."""

    def __init__(self, perform: Callable[[LunId, DeviceCommand], Result]) -> None:
        self._perform = perform
        self._done: dict[int, tuple[int, int]] = {}

    def copy(self, data: bytes, units: Mapping[bytes, LunId]) -> Result | None:
        """Run the copy described by `data`. Return None on success. `units` maps NAA identifiers to visible LUNs."""
        if not data:
            return None
        if len(data) < _HEAD.size:
            return sense.PARAMETER_LIST_LENGTH
        list_id, usage, units_size, segments_size, inline = _HEAD.unpack_from(data)
        if len(data) < _HEAD.size + units_size + segments_size or units_size + segments_size > MAX_LIST:
            return sense.PARAMETER_LIST_LENGTH
        if inline:
            return INLINE_DATA
        middle = _HEAD.size + units_size
        named = _units(data[_HEAD.size : middle], units)
        if isinstance(named, Result):
            return named
        segments = _segments(data[middle : middle + segments_size], named)
        if isinstance(segments, Result):
            return segments
        for segment in segments:
            failed = self._copy_segment(segment)
            if failed is not None:
                return failed
        if usage & 0x18 == 0:
            self._done[list_id] = (len(segments), sum(segment.blocks for segment in segments))
        return None

    def _copy_segment(self, segment: _Segment) -> Result | None:
        if not segment.blocks:
            return None
        read = self._execute(segment.source, Read(segment.read_at, segment.blocks))
        if read.status is not Status.GOOD:
            return _copy_failure(read)
        assert isinstance(read.payload, bytes), "a successful READ returns bytes"
        wrote = self._execute(segment.target, Write(segment.write_at, read.payload))
        return None if wrote.status is Status.GOOD else _copy_failure(wrote)

    def _execute(self, lun: LunId, command: DeviceCommand) -> Result:
        """Execute a command. Retry once after a unit attention, which a new session gets when it first uses a unit."""
        result = self._perform(lun, command)
        return self._perform(lun, command) if result.sense in _NEW_SESSION else result

    def status(self, list_id: int) -> bytes | Result:
        """Return the COPY STATUS data of a finished copy, and discard that status."""
        done = self._done.pop(list_id, None)
        if done is None:
            return sense.INVALID_FIELD
        segments, blocks = done
        return struct.pack(">IBHBI", 8, 0x01, segments, 0, blocks * BLOCK_BYTES)


def _copy_failure(result: Result) -> Result:
    """Return COPY ABORTED for a failed read or write. A unit attention is passed on, since a retry may succeed."""
    return result if result.sense is not None and result.sense.key is SenseKey.UNIT_ATTENTION else ABORTED


def _units(data: bytes, known: Mapping[bytes, LunId]) -> list[LunId | None] | Result:
    """Resolve the identification descriptors to LUNs, with None for each unreachable unit."""
    if len(data) > MAX_UNITS * _UNIT_BYTES:
        return TOO_MANY_UNITS
    found: list[LunId | None] = []
    for at in range(0, len(data), _UNIT_BYTES):
        one = data[at : at + _UNIT_BYTES]
        if one[0] != _UNIT:
            return UNKNOWN_UNIT_TYPE
        if len(one) < _UNIT_BYTES:
            return sense.PARAMETER_LIST_LENGTH
        if int.from_bytes(one[29:32], "big") != BLOCK_BYTES:
            return sense.INVALID_PARAMETER
        is_naa = one[1] & 0x1F == 0 and one[5] & 0x3F == 0x03  # a block device, identified by its logical unit NAA
        found.append(known.get(one[8 : 8 + one[7]]) if is_naa else None)
    return found


def _segments(data: bytes, units: list[LunId | None]) -> list[_Segment] | Result:
    if len(data) > MAX_SEGMENTS * _BLOCKS_BYTES:
        return TOO_MANY_SEGMENTS
    found = []
    for at in range(0, len(data), _BLOCKS_BYTES):
        if data[at] != _BLOCKS:
            return UNKNOWN_SEGMENT_TYPE
        if len(data) < at + _BLOCKS_BYTES:
            return sense.PARAMETER_LIST_LENGTH
        _, size, source, target, blocks, read_at, write_at = _SEGMENT.unpack_from(data, at)
        if size != _BLOCKS_BYTES - 4 or blocks > MAX_SEGMENT_BLOCKS:
            return sense.INVALID_PARAMETER
        if max(source, target) >= len(units):
            return NO_SUCH_INDEX
        one, other = units[source], units[target]
        if one is None or other is None:
            return NOT_REACHABLE
        found.append(_Segment(one, other, blocks, read_at, write_at))
    return found


def parameters() -> bytes:
    """Return the data for RECEIVE COPY OPERATING PARAMETERS."""
    return struct.pack(
        ">I4xHHIIIII2xHBBBB3x3B", 42, MAX_UNITS, MAX_SEGMENTS, MAX_LIST, MAX_SEGMENT_BLOCKS * BLOCK_BYTES, 0, 0, 0,
        1, 1, 9, 0, 0, 2, _BLOCKS, _UNIT,
    )  # fmt: skip


def page() -> bytes:
    """Return the Third-party Copy VPD page (SPC-4 7.8.17)."""
    rows = b"".join(bytes((opcode, len(actions), *actions)) for opcode, actions in ACTIONS.items())
    body = bytes((len(rows),)) + rows
    body += bytes(-len(body) % 4)
    return struct.pack(">HH", 0x0001, len(body)) + body
