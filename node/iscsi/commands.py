"""Encodes a node's SCSI commands as CDBs (SPC-4, SBC-3) and decodes the array's responses into typed results.

A malformed response never raises an exception. It becomes UNKNOWN, because the command may have been executed.
"""

import struct
from collections.abc import Callable
from typing import Final

from model.cluster.vocabulary import BLOCK_BYTES, PathName
from model.storage.scsi import (
    GOOD,
    UNKNOWN,
    Capabilities,
    Capacity,
    Command,
    CompareAndWrite,
    FullStatus,
    GetLbaStatus,
    Keys,
    Mapping,
    Nexus,
    OrWrite,
    Payload,
    PersistentReserveIn,
    PersistentReserveOut,
    Read,
    ReadCapacity,
    Registration,
    Reservation,
    ReservationType,
    ReserveIn,
    ReserveOut,
    ResetNexus,
    Result,
    Sense,
    SenseKey,
    SetCapacity,
    Status,
    SynchronizeCache,
    TestUnitReady,
    Unmap,
    Write,
)
from model.values import Value

_CHECK_CONDITION: Final = 0x02
_WITHOUT_DATA: Final = {
    0x08: Result(Status.BUSY),
    0x18: Result(Status.RESERVATION_CONFLICT),
    0x28: Result(Status.BUSY),  # TASK SET FULL
}
_TYPES: Final = {int(kind): kind for kind in ReservationType}
_TYPE_BITS: Final = {1: 0x0200, 3: 0x0800, 5: 0x2000, 6: 0x4000, 7: 0x8000, 8: 0x0001}
_SENSE_KEYS: Final = {int(key): key for key in SenseKey}
_HEAD: Final = struct.Struct(">II")
_FULL_STATUS_ROW: Final = struct.Struct(">Q4xBB4xHI")


def decode_result(command: Command, status: int, sense: bytes, data: bytes) -> Result:
    """Decode the status, sense data and Data-In of a completed command."""
    if status == 0:
        return _good(command, data)
    if status == _CHECK_CONDITION:
        what = sense_of(sense)
        return UNKNOWN if what is None else Result(Status.CHECK_CONDITION, what)
    return _WITHOUT_DATA.get(status, UNKNOWN)


def sense_of(data: bytes) -> Sense | None:
    """Decode fixed or descriptor format sense data (SPC-4 4.5). Return None if it is missing or invalid."""
    if len(data) >= 14 and data[0] & 0x7F in (0x70, 0x71):
        key, asc, ascq = data[2] & 0x0F, data[12], data[13]
    elif len(data) >= 4 and data[0] & 0x7F in (0x72, 0x73):
        key, asc, ascq = data[1] & 0x0F, data[2], data[3]
    else:
        return None
    return Sense(_SENSE_KEYS[key], asc, ascq) if key in _SENSE_KEYS else None


def _good(command: Command, data: bytes) -> Result:
    payload: Payload
    match command:
        case Read():
            payload = data if len(data) == command.blocks * BLOCK_BYTES else None
        case ReadCapacity():
            payload = _capacity(data)
        case GetLbaStatus():
            payload = _mapping(data)
        case PersistentReserveIn():
            payload = _reserve_in(command.action, data)
        case _:
            return GOOD
    return UNKNOWN if payload is None else Result(Status.GOOD, None, payload)


def _capacity(data: bytes) -> Capacity | None:
    if len(data) < 12:
        return None
    last, size = struct.unpack_from(">QI", data)
    return Capacity(last + 1) if size == BLOCK_BYTES else None


def _mapping(data: bytes) -> Mapping | None:
    """Decode the first descriptor of GET LBA STATUS data (SBC-3 5.6). Only status 1 means deallocated."""
    if len(data) < 24:
        return None
    blocks, status = struct.unpack_from(">IB", data, 16)
    return Mapping(blocks, status & 0x0F != 1) if blocks else None


def _reserve_in(action: ReserveIn, data: bytes) -> Payload:
    """Decode PERSISTENT RESERVE IN parameter data (SPC-4 6.15). Return None if it is truncated or invalid."""
    if len(data) < 8:
        return None
    if action is ReserveIn.REPORT_CAPABILITIES:
        return _capabilities(data)
    generation, size = _HEAD.unpack_from(data)
    return _LISTS[action](generation, data[8 : 8 + size]) if len(data) >= 8 + size else None


def _capabilities(data: bytes) -> Capabilities:
    (mask,) = struct.unpack_from(">H", data, 4)
    types = tuple(type for number, type in _TYPES.items() if mask & _TYPE_BITS[number])
    return Capabilities(bool(data[2] & 0x01), bool(data[3] & 0x01), types)


def _keys(generation: int, data: bytes) -> Keys | None:
    return None if len(data) % 8 else Keys(generation, struct.unpack(f">{len(data) // 8}Q", data))


def _reservation(generation: int, data: bytes) -> Reservation | None:
    if not data:
        return Reservation(generation, None, None)
    if len(data) < 16:
        return None
    key, scope_and_type = struct.unpack_from(">Q5xB", data)
    type = _TYPES.get(scope_and_type & 0x0F)
    return None if type is None else Reservation(generation, key, type)


def _full_status(generation: int, data: bytes) -> FullStatus | None:
    rows: list[Registration] = []
    while data:
        if len(data) < _FULL_STATUS_ROW.size:
            return None
        key, flags, scope_and_type, group, size = _FULL_STATUS_ROW.unpack_from(data)
        nexus = nexus_of(data[24 : 24 + size], group)
        type = _TYPES.get(scope_and_type & 0x0F) if flags & 0x01 else None
        if nexus is None or len(data) < 24 + size or bool(flags & 0x01) != (type is not None):
            return None
        rows.append(Registration(nexus, key, type is not None, type))
        data = data[24 + size :]
    return FullStatus(generation, tuple(rows))


def nexus_of(identifier: bytes, group: int) -> Nexus | None:
    """Decode a TransportID into a nexus, with the port named as in the array's journal: ISID and portal group."""
    if len(identifier) < 4 or identifier[0] & 0x0F != 0x05:
        return None
    try:
        text = identifier[4:].split(b"\0", 1)[0].decode("utf-8")
    except UnicodeDecodeError:
        return None
    name, separator, isid = text.partition(",i,0x")
    return Nexus(name, PathName(f"{isid.lower().rjust(12, '0')},{group}" if separator else ""))


_LISTS: Final[dict[ReserveIn, Callable[[int, bytes], Payload]]] = {
    ReserveIn.READ_KEYS: _keys,
    ReserveIn.READ_RESERVATION: _reservation,
    ReserveIn.READ_FULL_STATUS: _full_status,
}


ALLOCATION: Final = 65_532
"""The allocation length for PERSISTENT RESERVE IN, whose field is two bytes wide."""
_FUA: Final = 0x08
_LONG_LBA: Final = 0x01
_PAGE_FORMAT: Final = 0x10
_APTPL: Final = 0x01
_UNREGISTER: Final = 0x02
_BLOCKS: Final = struct.Struct(">BBQIxx")
_COMPARE: Final = struct.Struct(">BBQ3xBxx")
_CAPACITY: Final = struct.Struct(">BB8xIxx")
_RESERVE_IN: Final = struct.Struct(">BB5xH7x")
_RESERVE_OUT: Final = struct.Struct(">BBB2xI7x")
_TRANSPORT_ID_ISCSI: Final = 0x45  # iSCSI, in the format that includes the ISID


class EncodedCommand(Value):
    """An encoded command: its 16-byte CDB, its Data-Out, and the maximum Data-In length in bytes."""

    cdb: bytes
    data: bytes = b""
    returns: int = 0


_TEST_UNIT_READY: Final = EncodedCommand(bytes(16))
_READ_CAPACITY: Final = EncodedCommand(_CAPACITY.pack(0x9E, 0x10, 32), returns=32)
_SYNCHRONIZE_CACHE: Final = EncodedCommand(_BLOCKS.pack(0x91, 0, 0, 0))


def encode_command(command: Command) -> EncodedCommand:
    """Encode a command. Data must be whole blocks, and both halves of COMPARE AND WRITE must have the same length."""
    match command:
        case Write() | OrWrite():
            blocks, rest = divmod(len(command.data), BLOCK_BYTES)
            assert not rest, "write data must be whole blocks"
            opcode = 0x8A if isinstance(command, Write) else 0x8B
            return EncodedCommand(_BLOCKS.pack(opcode, _FUA if command.fua else 0, command.lba, blocks), command.data)
        case Read():
            return EncodedCommand(
                _BLOCKS.pack(0x88, 0, command.lba, command.blocks), returns=command.blocks * BLOCK_BYTES
            )
        case TestUnitReady():
            return _TEST_UNIT_READY
        case ReadCapacity():
            return _READ_CAPACITY
        case SetCapacity():  # MODE SELECT (10) with one long LBA block descriptor and no page
            data = struct.pack(">4xBxHQ4xI", _LONG_LBA, 16, command.blocks, BLOCK_BYTES)
            return EncodedCommand(struct.pack(">BB5xH7x", 0x55, _PAGE_FORMAT, len(data)), data)
        case SynchronizeCache():
            return _SYNCHRONIZE_CACHE
        case GetLbaStatus():
            return EncodedCommand(_BLOCKS.pack(0x9E, 0x12, command.lba, 24), returns=24)
        case Unmap():
            extents = b"".join(struct.pack(">QI4x", *extent) for extent in command.extents)
            data = struct.pack(">HH4x", len(extents) + 6, len(extents)) + extents
            return EncodedCommand(struct.pack(">B6xH7x", 0x42, len(data)), data)
        case ResetNexus():
            data = command.path.encode("ascii")
            return EncodedCommand(struct.pack(">B6xH7x", 0xD0, len(data)), data)
        case CompareAndWrite():
            blocks, rest = divmod(len(command.data), BLOCK_BYTES)
            assert not rest, "write data must be whole blocks"
            assert len(command.expected) == len(command.data), "compare and write data must have the same length"
            return EncodedCommand(_COMPARE.pack(0x89, _FUA, command.lba, blocks), command.expected + command.data)
        case PersistentReserveIn():
            return EncodedCommand(_RESERVE_IN.pack(0x5E, command.action, ALLOCATION), returns=ALLOCATION)
        case PersistentReserveOut():
            data = _parameters(command)
            return EncodedCommand(_RESERVE_OUT.pack(0x5F, command.action, command.type, len(data)), data)


def _parameters(command: PersistentReserveOut) -> bytes:
    """Encode the parameter list of PERSISTENT RESERVE OUT (SPC-4 6.16.3) or of REGISTER AND MOVE (6.16.4)."""
    keys = struct.pack(">QQ", command.key, command.service_key)
    if command.action is not ReserveOut.REGISTER_AND_MOVE:
        return keys + struct.pack(">4xB3x", _APTPL if command.aptpl else 0)
    assert command.move_to is not None, "REGISTER AND MOVE needs a destination"
    identifier, group = _transport_id(command.move_to)
    flags = (_APTPL if command.aptpl else 0) | (_UNREGISTER if command.unregister else 0)
    return keys + struct.pack(">xBHI", flags, group, len(identifier)) + identifier


def _transport_id(nexus: Nexus) -> tuple[bytes, int]:
    """Return the TransportID of an iSCSI initiator port (SPC-4 7.6.4.6) and its target portal group."""
    isid, _, group = nexus.port.partition(",")
    name = f"{nexus.initiator},i,0x{isid}\0".encode()
    name = name.ljust(max(20, -(-len(name) // 4) * 4), b"\0")
    return struct.pack(">BxH", _TRANSPORT_ID_ISCSI, len(name)) + name, int(group)
