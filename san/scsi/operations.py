"""Decodes every supported CDB (SPC-4, SBC-3) into a typed command for `san/core`.

One table drives dispatch, the check of reserved bits and REPORT SUPPORTED OPERATION CODES. Invalid input never raises
an exception; the error is returned as a `Result` with sense data.
"""

import struct
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, TypeAlias

from model.cluster.vocabulary import BLOCK_BYTES, PathName
from model.storage.isid import is_encodable, isid_of, parse_port
from model.storage.scsi import (
    MAX_INITIATOR_NAME,
    CompareAndWrite,
    Describe,
    DeviceCommand,
    GetLbaStatus,
    Nexus,
    OrWrite,
    PersistentReserveIn,
    PersistentReserveOut,
    Prefetch,
    PreventRemoval,
    Read,
    ReadCapacity,
    ReleaseUnit,
    ReservationType,
    ReserveIn,
    ReserveOut,
    ReserveUnit,
    ResetNexus,
    Result,
    SetCapacity,
    StartStop,
    SynchronizeCache,
    TestUnitReady,
    Topic,
    Unmap,
    Verify,
    Write,
    WriteSame,
)
from san.core import sense
from san.core.command_checks import MAX_WRITE_SAME_BLOCKS

_HEAD: Final = struct.Struct(">QQ4xB3x")
_APTPL: Final = 0x01
_ISCSI: Final = 0x05
_WITH_ISID: Final = 0x40


def port_of(isid: bytes, group: int) -> PathName:
    """Return the port name for an ISID and target portal group. This name and the initiator name identify a nexus."""
    return PathName(f"{isid.hex()},{group}")


def port_parts(port: PathName) -> tuple[str, int] | None:
    """Return an iSCSI port's hexadecimal ISID and target portal group, or None for another transport's port."""
    isid, comma, group = port.partition(",")
    if not comma or len(isid) != 12 or not group.isdecimal():
        return None
    return isid, int(group)


def transport_id(nexus: Nexus) -> bytes:
    """Encode the TransportID of the nexus's initiator port. The name is padded to a multiple of 4 bytes, at least 20.

    A node's port on another transport is given the ISID that it would have over iSCSI.
    """
    parts = port_parts(nexus.port)
    if parts is None and is_encodable(port := parse_port(nexus.port)[0]):
        parts = isid_of(port, parse_port(nexus.port)[1]).hex(), 0
    text = nexus.initiator if parts is None else f"{nexus.initiator},i,0x{parts[0]}"
    name = text.encode() + b"\0"
    name = name.ljust(max(20, -(-len(name) // 4) * 4), b"\0")
    return struct.pack(">BxH", _ISCSI | (0 if parts is None else _WITH_ISID), len(name)) + name


def nexus_of(data: bytes, group: int) -> tuple[Nexus, int] | None:
    """Decode a TransportID. Return its nexus in portal group `group` and its length in bytes, or None if invalid."""
    if len(data) < 4:
        return None
    kind, size = struct.unpack_from(">BxH", data)
    name = data[4 : 4 + size].split(b"\0", 1)[0]
    if kind != _ISCSI | _WITH_ISID or len(data) < 4 + size:
        return None
    try:
        initiator, separator, isid = name.decode("ascii").partition(",i,0x")
        port = bytes.fromhex(isid.rjust(12, "0"))
    except ValueError:
        return None
    if not separator or not 0 < len(initiator) <= MAX_INITIATOR_NAME or len(port) != 6:
        return None
    return Nexus(initiator, port_of(port, group)), 4 + size


def reserve_out(cdb: bytes, data: bytes | memoryview) -> PersistentReserveOut | Result:
    """Decode PERSISTENT RESERVE OUT. Type and scope are validated only for service actions that use them."""
    action = ReserveOut(cdb[1] & 0x1F)
    length = struct.unpack_from(">I", cdb, 5)[0]
    if len(data) < 24 or length < 24 or length > len(data):
        return sense.PARAMETER_LIST_LENGTH
    key, service_key, flags = _HEAD.unpack_from(data)
    if action is ReserveOut.REGISTER_AND_MOVE:
        return _move(cdb, bytes(data), key, service_key)
    type = ReservationType.WRITE_EXCLUSIVE
    if action in _TYPED:
        try:
            type = ReservationType(cdb[2] & 0x0F)
        except ValueError:
            return sense.INVALID_FIELD
        if cdb[2] & 0xF0:  # only LU_SCOPE is supported
            return sense.INVALID_FIELD
    if flags & 0x08 or flags & 0x04:  # SPEC_I_PT and ALL_TG_PT are not supported (see REPORT CAPABILITIES)
        return sense.INVALID_PARAMETER
    if length != 24:
        return sense.PARAMETER_LIST_LENGTH
    return PersistentReserveOut(action, key, service_key, type, aptpl=bool(flags & _APTPL))


_TYPED: Final = (ReserveOut.RESERVE, ReserveOut.RELEASE, ReserveOut.PREEMPT, ReserveOut.PREEMPT_AND_ABORT)


def _move(cdb: bytes, data: bytes, key: int, service_key: int) -> PersistentReserveOut | Result:
    flags, group, size = struct.unpack_from(">xBHI", data, 16)
    found = nexus_of(data[24 : 24 + size], group)
    if found is None or size < 24 or size % 4 or found[1] != size:
        return sense.INVALID_PARAMETER
    return PersistentReserveOut(
        ReserveOut.REGISTER_AND_MOVE, key, service_key,
        move_to=found[0], unregister=bool(flags & 2), aptpl=bool(flags & _APTPL),
    )  # fmt: skip


_BLOCKS16: Final = struct.Struct(">7xH")
_BLOCKS32_12: Final = struct.Struct(">6xI")
_BLOCKS32_16: Final = struct.Struct(">10xI")


def _of_blocks(unpack: struct.Struct) -> Callable[[bytes], int]:
    def sends(cdb: bytes) -> int:
        (blocks,) = unpack.unpack_from(cdb)
        return int(blocks) * BLOCK_BYTES

    return sends


def _of_verify(unpack: struct.Struct) -> Callable[[bytes], int]:
    """Return the length function for VERIFY, where BYTCHK selects no data, all blocks or one block."""
    all_blocks = _of_blocks(unpack)

    def sends(cdb: bytes) -> int:
        how = cdb[1] >> 1 & 3
        return 0 if how == 0 else BLOCK_BYTES if how == 3 else all_blocks(cdb)

    return sends


DATA_OUT_LENGTH: Final[dict[int, Callable[[bytes], int]]] = {
    0x0A: lambda cdb: (cdb[4] or 256) * BLOCK_BYTES,
    0x15: lambda cdb: cdb[4],
    0x2A: _of_blocks(_BLOCKS16),
    0x2E: _of_blocks(_BLOCKS16),
    0x2F: _of_verify(_BLOCKS16),
    0x41: lambda _cdb: BLOCK_BYTES,
    0x42: lambda cdb: int.from_bytes(cdb[7:9], "big"),
    0x55: lambda cdb: int.from_bytes(cdb[7:9], "big"),
    0x5F: lambda cdb: int.from_bytes(cdb[5:9], "big"),
    0x83: lambda cdb: int.from_bytes(cdb[10:14], "big"),
    0x89: lambda cdb: 2 * cdb[13] * BLOCK_BYTES,
    0x8A: _of_blocks(_BLOCKS32_16),
    0x8B: _of_blocks(_BLOCKS32_16),
    0x8E: _of_blocks(_BLOCKS32_16),
    0x8F: _of_verify(_BLOCKS32_16),
    0x93: lambda cdb: 0 if cdb[1] & 1 else BLOCK_BYTES,
    0x9C: lambda cdb: int.from_bytes(cdb[12:14], "big") * BLOCK_BYTES,
    0xAA: _of_blocks(_BLOCKS32_12),
    0xAE: _of_blocks(_BLOCKS32_12),
    0xAF: _of_verify(_BLOCKS32_12),
    0xD0: lambda cdb: int.from_bytes(cdb[7:9], "big"),
}
"""Maps an opcode to a function that returns the CDB's Data-Out length in bytes. Opcodes without data are omitted."""

PLAIN_WRITES: Final = frozenset({0x0A, 0x2A, 0x2E, 0x8A, 0x8E, 0x9C, 0xAA, 0xAE})
"""Opcodes that ignore any data beyond the transfer length in the CDB."""


Data: TypeAlias = bytes | memoryview
Decoded: TypeAlias = DeviceCommand | Result
Decode: TypeAlias = Callable[[bytes, Data], Decoded]

_FUA: Final = 0x08
_U32: Final = struct.Struct(">I")
_LONG_DESCRIPTOR: Final = struct.Struct(">4xBxHQ4xI")  # with the mode parameter header
_U64: Final = struct.Struct(">Q")
_LBA32_16: Final = struct.Struct(">2xIxH")
_LBA32_32: Final = struct.Struct(">2xII")
_LBA64_32: Final = struct.Struct(">2xQI")


@dataclass(frozen=True, slots=True)
class ScsiOperation:
    """One supported operation.

    `usage` is the CDB usage map of REPORT SUPPORTED OPERATION CODES: a 1 for each bit that an initiator may set.
    `allocation` is the offset and size of the ALLOCATION LENGTH field, if the CDB has one.
    """

    opcode: int
    action: int | None
    name: str
    usage: bytes
    decode: Decode
    allocation: tuple[int, int] | None = None

    @property
    def forbidden(self) -> int:
        """The mask of CDB bits that must be zero."""
        size = len(self.usage)
        return int.from_bytes(self.usage, "big") ^ ((1 << 8 * size) - 1)


def _blocks(data: Data, blocks: int) -> bool:
    return len(data) == blocks * BLOCK_BYTES


# Medium access commands


def _lba21(cdb: bytes) -> tuple[int, int]:
    return (cdb[1] & 0x1F) << 16 | cdb[2] << 8 | cdb[3], cdb[4] or 256


def _read6(cdb: bytes, _data: Data) -> Decoded:
    return Read(*_lba21(cdb))


def _read10(cdb: bytes, _data: Data) -> Decoded:
    lba, blocks = _LBA32_16.unpack_from(cdb)
    return Read(lba, blocks)


def _read12(cdb: bytes, _data: Data) -> Decoded:
    lba, blocks = _LBA32_32.unpack_from(cdb)
    return Read(lba, blocks)


def _read16(cdb: bytes, _data: Data) -> Decoded:
    lba, blocks = _LBA64_32.unpack_from(cdb)
    return Read(lba, blocks)


def _write(lba: int, blocks: int, data: Data, fua: bool) -> Decoded:
    """Build a write. If `data` is too short, only its whole blocks are written; the transport reports the residual."""
    sent = len(data) // BLOCK_BYTES
    return Write(lba, bytes(data[: min(sent, blocks) * BLOCK_BYTES]), fua)


def _extent(unpack: struct.Struct, cdb: bytes) -> tuple[int, int]:
    lba, blocks = unpack.unpack_from(cdb)
    return lba, blocks


def _write6(cdb: bytes, data: Data) -> Decoded:
    lba, blocks = _lba21(cdb)
    return _write(lba, blocks, data, False)


def _write10(cdb: bytes, data: Data) -> Decoded:
    lba, blocks = _extent(_LBA32_16, cdb)
    return _write(lba, blocks, data, bool(cdb[1] & _FUA))


def _write12(cdb: bytes, data: Data) -> Decoded:
    lba, blocks = _extent(_LBA32_32, cdb)
    return _write(lba, blocks, data, bool(cdb[1] & _FUA))


def _write16(cdb: bytes, data: Data) -> Decoded:
    lba, blocks = _extent(_LBA64_32, cdb)
    return _write(lba, blocks, data, bool(cdb[1] & _FUA))


def _write_atomic(cdb: bytes, data: Data) -> Decoded:
    (lba,) = _U64.unpack_from(cdb, 2)
    boundary, blocks = struct.unpack_from(">HH", cdb, 10)
    return sense.INVALID_FIELD if boundary else _write(lba, blocks, data, bool(cdb[1] & _FUA))


def _write_verify(unpack: struct.Struct) -> Decode:
    """Return a decoder for WRITE AND VERIFY, which runs as a FUA write because there is no second copy to compare."""

    def decode(cdb: bytes, data: Data) -> Decoded:
        lba, blocks = _extent(unpack, cdb)
        return sense.INVALID_FIELD if cdb[1] & 0x06 == 0x04 else _write(lba, blocks, data, True)

    return decode


def _verify(unpack: struct.Struct) -> Decode:
    def decode(cdb: bytes, data: Data) -> Decoded:
        lba, blocks = unpack.unpack_from(cdb)
        match cdb[1] >> 1 & 3:
            case 0:
                return Verify(lba, blocks)
            case 1 if _blocks(data, blocks):
                return Verify(lba, blocks, bytes(data))
            # the length is limited because the repeated block is expanded in memory
            case 3 if _blocks(data, 1) and blocks <= MAX_WRITE_SAME_BLOCKS:
                return Verify(lba, blocks, bytes(data) * blocks)
        return sense.INVALID_FIELD

    return decode


def _compare_and_write(cdb: bytes, data: Data) -> Decoded:
    (lba,) = _U64.unpack_from(cdb, 2)
    half = cdb[13] * BLOCK_BYTES
    if len(data) != 2 * half:
        return sense.INVALID_FIELD
    return CompareAndWrite(lba, bytes(data[:half]), bytes(data[half:]))


def _or_write(cdb: bytes, data: Data) -> Decoded:
    lba, blocks = _LBA64_32.unpack_from(cdb)
    return OrWrite(lba, bytes(data), bool(cdb[1] & _FUA)) if _blocks(data, blocks) else sense.INVALID_FIELD


def _write_same(lba: int, blocks: int, data: Data, flags: int) -> Decoded:
    unmap, nothing_sent = bool(flags & 0x08), bool(flags & 0x01)
    if flags & 0x10:  # ANCHOR is not supported
        return sense.INVALID_FIELD
    if nothing_sent:
        return WriteSame(lba, blocks, bytes(BLOCK_BYTES), unmap)
    return WriteSame(lba, blocks, bytes(data), unmap) if _blocks(data, 1) else sense.INVALID_FIELD


def _write_same10(cdb: bytes, data: Data) -> Decoded:
    lba, blocks = _extent(_LBA32_16, cdb)
    return _write_same(lba, blocks, data, cdb[1] & ~1)


def _write_same16(cdb: bytes, data: Data) -> Decoded:
    lba, blocks = _extent(_LBA64_32, cdb)
    return _write_same(lba, blocks, data, cdb[1])


def _unmap(cdb: bytes, data: Data) -> Decoded:
    """Decode the UNMAP parameter list (SBC-3 5.28). An empty list is valid; a truncated one is an error."""
    length = struct.unpack_from(">H", cdb, 7)[0]
    if length == 0:
        return Unmap(())
    if length < 8 or len(data) < 8:
        return sense.PARAMETER_LIST_LENGTH
    size = struct.unpack_from(">2xH", data)[0]
    descriptors = data[8 : 8 + size - size % 16]
    if len(descriptors) < size - size % 16:
        return sense.PARAMETER_LIST_LENGTH
    return Unmap(tuple(struct.iter_unpack(">QI4x", descriptors)))


# Logical unit commands


def _fixed(command: Decoded) -> Decode:
    return lambda _cdb, _data: command


def _start_stop(cdb: bytes, _data: Data) -> Decoded:
    if cdb[4] >> 4:  # POWER CONDITION has no effect on a virtual disk
        return TestUnitReady()
    return StartStop(bool(cdb[4] & 1), bool(cdb[4] & 2))


def _prevent(cdb: bytes, _data: Data) -> Decoded:
    return PreventRemoval(bool(cdb[4] & 1)) if cdb[4] <= 1 else sense.INVALID_FIELD


def _lba_status(cdb: bytes, _data: Data) -> Decoded:
    return GetLbaStatus(_U64.unpack_from(cdb, 2)[0])


def _mode_select(cdb: bytes, data: bytes | memoryview) -> DeviceCommand:
    """Decode MODE SELECT (10). A long LBA block descriptor without mode pages sets the capacity (SBC-3 6.4.2.3)."""
    if len(data) == _LONG_DESCRIPTOR.size:
        long_lba, length, blocks, block_bytes = _LONG_DESCRIPTOR.unpack(data)
        if (long_lba, length, block_bytes) == (1, 16, BLOCK_BYTES) and blocks:
            return SetCapacity(blocks)
    return Describe(Topic.MODE_SELECT)


def _reset_nexus(_cdb: bytes, data: Data) -> Decoded:
    """Decode RESET NEXUS, whose parameter list is the name of a path in ASCII."""
    name = bytes(data)
    return ResetNexus(PathName(name.decode())) if name.isascii() else sense.INVALID_PARAMETER


def _prefetch(unpack: struct.Struct) -> Decode:
    return lambda cdb, _data: Prefetch(*unpack.unpack_from(cdb))


def _capacity10(cdb: bytes, _data: Data) -> Decoded:
    return sense.INVALID_FIELD if not cdb[8] & 1 and _U32.unpack_from(cdb, 2)[0] else ReadCapacity()


def _bits(text: str) -> bytes:
    return bytes.fromhex(text)


_TABLE: Final = (
    ScsiOperation(0x00, None, "TEST UNIT READY", _bits("00 00 00 00 00 00"), _fixed(TestUnitReady())),
    ScsiOperation(
        0x03, None, "REQUEST SENSE", _bits("03 01 00 00 ff 00"), _fixed(Describe(Topic.REQUEST_SENSE)), (4, 1)
    ),
    ScsiOperation(0x08, None, "READ (6)", _bits("08 1f ff ff ff 00"), _read6),
    ScsiOperation(0x0A, None, "WRITE (6)", _bits("0a 1f ff ff ff 00"), _write6),
    ScsiOperation(0x12, None, "INQUIRY", _bits("12 01 ff ff ff 00"), _fixed(Describe(Topic.INQUIRY)), (3, 2)),
    ScsiOperation(0x15, None, "MODE SELECT (6)", _bits("15 11 00 00 ff 00"), _fixed(Describe(Topic.MODE_SELECT))),
    ScsiOperation(0x16, None, "RESERVE (6)", _bits("16 00 00 00 00 00"), _fixed(ReserveUnit())),
    ScsiOperation(0x17, None, "RELEASE (6)", _bits("17 00 00 00 00 00"), _fixed(ReleaseUnit())),
    ScsiOperation(0x1A, None, "MODE SENSE (6)", _bits("1a 08 ff ff ff 00"), _fixed(Describe(Topic.MODE_SENSE)), (4, 1)),
    ScsiOperation(0x1B, None, "START STOP UNIT", _bits("1b 01 00 0f f7 00"), _start_stop),
    ScsiOperation(0x1E, None, "PREVENT ALLOW MEDIUM REMOVAL", _bits("1e 00 00 00 03 00"), _prevent),
    ScsiOperation(0x25, None, "READ CAPACITY (10)", _bits("25 00 ff ff ff ff 00 00 01 00"), _capacity10),
    ScsiOperation(0x28, None, "READ (10)", _bits("28 18 ff ff ff ff 1f ff ff 00"), _read10),
    ScsiOperation(0x2A, None, "WRITE (10)", _bits("2a 18 ff ff ff ff 1f ff ff 00"), _write10),
    ScsiOperation(
        0x2E, None, "WRITE AND VERIFY (10)", _bits("2e 16 ff ff ff ff 1f ff ff 00"), _write_verify(_LBA32_16)
    ),
    ScsiOperation(0x2F, None, "VERIFY (10)", _bits("2f 16 ff ff ff ff 1f ff ff 00"), _verify(_LBA32_16)),
    ScsiOperation(0x34, None, "PRE-FETCH (10)", _bits("34 02 ff ff ff ff 1f ff ff 00"), _prefetch(_LBA32_16)),
    ScsiOperation(
        0x35, None, "SYNCHRONIZE CACHE (10)", _bits("35 06 ff ff ff ff 1f ff ff 00"), _fixed(SynchronizeCache())
    ),
    ScsiOperation(
        0x37,
        None,
        "READ DEFECT DATA (10)",
        _bits("37 00 1f 00 00 00 00 ff ff 00"),
        _fixed(Describe(Topic.DEFECTS)),
        (7, 2),
    ),
    ScsiOperation(0x41, None, "WRITE SAME (10)", _bits("41 18 ff ff ff ff 1f ff ff 00"), _write_same10),
    ScsiOperation(0x42, None, "UNMAP", _bits("42 00 00 00 00 00 1f ff ff 00"), _unmap),
    ScsiOperation(0x55, None, "MODE SELECT (10)", _bits("55 11 00 00 00 00 00 ff ff 00"), _mode_select),
    ScsiOperation(
        0x5A,
        None,
        "MODE SENSE (10)",
        _bits("5a 18 ff ff 00 00 00 ff ff 00"),
        _fixed(Describe(Topic.MODE_SENSE)),
        (7, 2),
    ),
    *(
        ScsiOperation(
            0x5E,
            action,
            f"PERSISTENT RESERVE IN {action.name.replace('_', ' ')}",
            _bits(f"5e {action:02x} 00 00 00 00 00 ff ff 00"),
            _fixed(PersistentReserveIn(action)),
            (7, 2),
        )
        for action in ReserveIn
    ),
    *(
        ScsiOperation(
            0x5F,
            action,
            f"PERSISTENT RESERVE OUT {name}",
            _bits(f"5f {action:02x} ff 00 00 ff ff ff ff 00"),
            reserve_out,
        )
        for action, name in enumerate(
            (
                "REGISTER",
                "RESERVE",
                "RELEASE",
                "CLEAR",
                "PREEMPT",
                "PREEMPT AND ABORT",
                "REGISTER AND IGNORE EXISTING KEY",
                "REGISTER AND MOVE",
            )
        )
    ),
    ScsiOperation(
        0x83, 0, "EXTENDED COPY", _bits("83 00" + " 00" * 8 + " ff ff ff ff 00 00"), _fixed(Describe(Topic.COPY))
    ),
    *(
        ScsiOperation(
            0x84,
            action,
            f"RECEIVE COPY {name}",
            _bits(f"84 {action:02x} ff{' 00' * 7} ff ff ff ff 00 00"),
            _fixed(Describe(Topic.COPY_RESULTS)),
            (10, 4),
        )
        for action, name in ((0, "STATUS"), (3, "OPERATING PARAMETERS"))
    ),
    ScsiOperation(0x88, None, "READ (16)", _bits("88 18" + " ff" * 12 + " 1f 00"), _read16),
    ScsiOperation(
        0x89, None, "COMPARE AND WRITE", _bits("89 18" + " ff" * 8 + " 00 00 00 ff 1f 00"), _compare_and_write
    ),
    ScsiOperation(0x8A, None, "WRITE (16)", _bits("8a 18" + " ff" * 12 + " 1f 00"), _write16),
    ScsiOperation(0x8B, None, "ORWRITE", _bits("8b 18" + " ff" * 12 + " 1f 00"), _or_write),
    ScsiOperation(
        0x8E, None, "WRITE AND VERIFY (16)", _bits("8e 16" + " ff" * 12 + " 1f 00"), _write_verify(_LBA64_32)
    ),
    ScsiOperation(0x8F, None, "VERIFY (16)", _bits("8f 16" + " ff" * 12 + " 1f 00"), _verify(_LBA64_32)),
    ScsiOperation(0x90, None, "PRE-FETCH (16)", _bits("90 02" + " ff" * 12 + " 1f 00"), _prefetch(_LBA64_32)),
    ScsiOperation(
        0x91, None, "SYNCHRONIZE CACHE (16)", _bits("91 06" + " ff" * 12 + " 1f 00"), _fixed(SynchronizeCache())
    ),
    ScsiOperation(0x93, None, "WRITE SAME (16)", _bits("93 19" + " ff" * 12 + " 1f 00"), _write_same16),
    ScsiOperation(0x9C, None, "WRITE ATOMIC (16)", _bits("9c 18" + " ff" * 12 + " 1f 00"), _write_atomic),
    ScsiOperation(
        0x9E,
        0x10,
        "READ CAPACITY (16)",
        _bits("9e 10" + " 00" * 8 + " ff ff ff ff 00 00"),
        _fixed(ReadCapacity()),
        (10, 4),
    ),
    ScsiOperation(0x9E, 0x12, "GET LBA STATUS", _bits("9e 12" + " ff" * 12 + " 00 00"), _lba_status, (10, 4)),
    ScsiOperation(
        0xA0,
        None,
        "REPORT LUNS",
        _bits("a0 00 ff 00 00 00 ff ff ff ff 00 00"),
        _fixed(Describe(Topic.REPORT_LUNS)),
        (6, 4),
    ),
    ScsiOperation(
        0xA3,
        0x0C,
        "REPORT SUPPORTED OPERATION CODES",
        _bits("a3 0c 87 ff ff ff ff ff ff ff 00 00"),
        _fixed(Describe(Topic.OPERATION_CODES)),
        (6, 4),
    ),
    ScsiOperation(0xA8, None, "READ (12)", _bits("a8 18 ff ff ff ff ff ff ff ff 1f 00"), _read12),
    ScsiOperation(0xAA, None, "WRITE (12)", _bits("aa 18 ff ff ff ff ff ff ff ff 1f 00"), _write12),
    ScsiOperation(
        0xAE, None, "WRITE AND VERIFY (12)", _bits("ae 16 ff ff ff ff ff ff ff ff 1f 00"), _write_verify(_LBA32_32)
    ),
    ScsiOperation(0xAF, None, "VERIFY (12)", _bits("af 16 ff ff ff ff ff ff ff ff 1f 00"), _verify(_LBA32_32)),
    ScsiOperation(
        0xB7,
        None,
        "READ DEFECT DATA (12)",
        _bits("b7 1f 00 00 00 00 ff ff ff ff 00 00"),
        _fixed(Describe(Topic.DEFECTS)),
        (6, 4),
    ),
    ScsiOperation(0xD0, None, "RESET NEXUS", _bits("d0 00 00 00 00 00 00 ff ff 00"), _reset_nexus),
)

OPERATIONS: Final[dict[int, ScsiOperation | dict[int, ScsiOperation]]] = {}
"""Operations by opcode, and then by service action if the opcode has any."""
for _each in _TABLE:
    if _each.action is None:
        OPERATIONS[_each.opcode] = _each
    else:
        _family = OPERATIONS.setdefault(_each.opcode, {})
        assert isinstance(_family, dict), "an opcode cannot appear both with and without service actions"
        _family[_each.action] = _each

ALL: Final = _TABLE


def find(cdb: bytes) -> ScsiOperation | Result:
    """Return the operation for a 16-byte CDB, or an error if it is unsupported or sets a reserved bit."""
    found = OPERATIONS.get(cdb[0])
    if found is None:
        return sense.INVALID_OPCODE
    if isinstance(found, dict):
        found = found.get(cdb[1] & 0x1F)
        if found is None:
            return sense.INVALID_FIELD
    size = len(found.usage)
    if int.from_bytes(cdb[1:size], "big") & _FORBIDDEN[found]:
        return sense.INVALID_FIELD
    return found


_FORBIDDEN: Final = {
    operation: operation.forbidden & ((1 << 8 * (len(operation.usage) - 1)) - 1) for operation in _TABLE
}
