"""Encodes the core's typed results as parameter data and sense data, in the layouts of SPC-4 and SBC-3."""

import hashlib
import struct
from typing import Final

from model.cluster.vocabulary import BLOCK_BYTES
from model.storage.scsi import (
    MAX_COMPARE_BLOCKS,
    Capabilities,
    Capacity,
    FullStatus,
    Keys,
    Mapping,
    Nexus,
    Reservation,
    Result,
    Sense,
    SenseKey,
    Status,
    Unit,
)
from san.core import sense
from san.core.command_checks import MAX_UNMAP_EXTENTS, MAX_WRITE_SAME_BLOCKS

from . import extended_copy
from .operations import ALL, OPERATIONS, ScsiOperation, port_parts, transport_id

VENDOR: Final = b"HVCLUSTR"
PRODUCT: Final = b"VIRTUAL DISK    "
REVISION: Final = b"0001"
GRANULARITY: Final = 8  # in blocks; file systems free space in units of 4 KiB
_NOT_PRESENT: Final = 0x7F  # peripheral qualifier 3: no logical unit at this address
_VERSIONS: Final = (0x0080, 0x0960, 0x0460, 0x04C0)  # SAM-4, iSCSI, SPC-4, SBC-3


def fixed_sense(what: Sense, field: int = 0) -> bytes:
    """Encode fixed format sense data (SPC-4 4.5.3). `field` is the offset of the invalid CDB byte, if known."""
    return struct.pack(">BxB4xB4xBBxBH", 0x70, what.key, 10, what.asc, what.ascq, 0xC0 if field else 0, field)


def descriptor_sense(what: Sense) -> bytes:
    """Encode descriptor format sense data (SPC-4 4.5.2) with no descriptors."""
    return struct.pack(">BBBB4x", 0x72, what.key, what.asc, what.ascq)


def request_sense(cdb: bytes, result: Result) -> bytes:
    """Return the pending sense data for REQUEST SENSE, or NO SENSE if there is none."""
    unit = result.payload
    pending = unit.sense if isinstance(unit, Unit) else None
    if pending is None and result.sense is not None:
        pending = result.sense
    if pending is None:
        return descriptor_sense(_NO_SENSE) if cdb[1] & 1 else fixed_sense(_NO_SENSE)
    return descriptor_sense(pending) if cdb[1] & 1 else fixed_sense(pending)


_NO_SENSE: Final = Sense(SenseKey.NO_SENSE, 0, 0)


class UnitIdentity:
    """The identifiers of a logical unit: serial number, NAA identifier and target port."""

    def __init__(self, target: str, unit_id: str, group: int) -> None:
        """Derive the identifiers. `target` names the iSCSI target that exposes the unit."""
        digest = hashlib.sha256(unit_id.encode()).hexdigest()
        self.target = target
        self.group = group
        self.serial = digest[:16].upper().encode()
        self.naa = bytes.fromhex("3" + digest[:15])  # NAA 3, locally assigned: uniqueness relies on the hash


def inquiry(cdb: bytes, unit: Unit, present: bool, identity: UnitIdentity) -> bytes | None:
    """Return standard INQUIRY data or a VPD page, or None if the page is not supported."""
    if not cdb[1] & 1:
        return None if cdb[2] else _standard(unit, present)
    page = _PAGES.get(cdb[2])
    if page is None or (cdb[2] == 0xB2 and not unit.thin):
        return None
    body = page(unit, identity)
    return struct.pack(">BBH", 0 if present else _NOT_PRESENT, cdb[2], len(body)) + body


def _standard(unit: Unit, present: bool) -> bytes:
    data = bytearray(96)
    data[0] = 0 if present else _NOT_PRESENT
    data[1] = 0x80 if unit.removable else 0
    data[2:5] = bytes((0x06, 0x12, 91))
    data[5] = 0x08  # 3PC
    data[6] = 0x10  # MULTIP
    data[7] = 0x02  # CMDQUE
    data[8:36] = VENDOR + PRODUCT + REVISION
    struct.pack_into(">4H", data, 58, *_VERSIONS)
    return bytes(data)


def _supported_pages(unit: Unit, _identity: UnitIdentity) -> bytes:
    return bytes(page for page in sorted(_PAGES) if unit.thin or page != 0xB2)


def _serial(_unit: Unit, identity: UnitIdentity) -> bytes:
    return identity.serial


def _identification(_unit: Unit, identity: UnitIdentity) -> bytes:
    vendor = VENDOR + identity.serial
    name = f"{identity.target},t,0x{identity.group:04x}".encode() + b"\0"
    name = name.ljust(-(-len(name) // 4) * 4, b"\0")
    group = struct.pack(">2xH", identity.group)
    return b"".join(
        (
            struct.pack(">BBxB", 0x02, 0x01, len(vendor)) + vendor,
            struct.pack(">BBxB", 0x01, 0x03, len(identity.naa)) + identity.naa,
            struct.pack(">BBxB", 0x51, 0x94, 4) + group,  # relative target port identifier
            struct.pack(">BBxB", 0x51, 0x95, 4) + group,  # target port group
            struct.pack(">BBxB", 0x53, 0x98, len(name)) + name,
        )
    )


def _extended(_unit: Unit, _identity: UnitIdentity) -> bytes:
    data = bytearray(60)
    data[2] = 0x07  # SIMPSUP, ORDSUP, HEADSUP
    return bytes(data)


def _copying(_unit: Unit, _identity: UnitIdentity) -> bytes:
    return extended_copy.page()


def _limits(unit: Unit, _identity: UnitIdentity) -> bytes:
    return struct.pack(
        ">BBHIIIIIIIQIIIII",
        0,
        MAX_COMPARE_BLOCKS,
        GRANULARITY,
        MAX_TRANSFER,
        MAX_TRANSFER,
        0,
        0xFFFF_FFFF if unit.thin else 0,
        MAX_UNMAP_EXTENTS if unit.thin else 0,
        GRANULARITY if unit.thin else 0,
        0x8000_0000 if unit.thin else 0,
        MAX_WRITE_SAME_BLOCKS,
        MAX_TRANSFER,
        0,
        0,
        0,
        0,
    )


MAX_TRANSFER: Final = 32_768
"""The maximum transfer length in blocks (16 MiB)."""


def _characteristics(_unit: Unit, _identity: UnitIdentity) -> bytes:
    return struct.pack(">H58x", 1)  # non-rotating medium


def _provisioning(_unit: Unit, _identity: UnitIdentity) -> bytes:
    return struct.pack(">BBBB", 0, 0xE4, 0x02, 0)  # LBPU, LBPWS, LBPWS10 and LBPRZ; thin provisioned


_PAGES: Final = {
    0x00: _supported_pages,
    0x80: _serial,
    0x83: _identification,
    0x86: _extended,
    0x8F: _copying,
    0xB0: _limits,
    0xB1: _characteristics,
    0xB2: _provisioning,
}


def report_luns(unit: Unit) -> bytes:
    """Encode the LUNs visible to an initiator, using peripheral device addressing."""
    return struct.pack(">I4x", 8 * len(unit.luns)) + b"".join(struct.pack(">BB6x", 0, lun) for lun in unit.luns)


def capacity10(payload: Capacity) -> bytes:
    return struct.pack(">II", min(payload.blocks - 1, 0xFFFF_FFFF), BLOCK_BYTES)


def capacity16(payload: Capacity, thin: bool) -> bytes:
    """Encode READ CAPACITY (16) data with one logical block per physical block. `thin` sets LBPME and LBPRZ."""
    return struct.pack(">QIBBH16x", payload.blocks - 1, BLOCK_BYTES, 0, 0, 0xC000 if thin else 0)


def lba_status(cdb: bytes, payload: Mapping) -> bytes:
    """Encode GET LBA STATUS data with one descriptor, which starts at the requested LBA."""
    (lba,) = struct.unpack_from(">Q", cdb, 2)
    return struct.pack(">I4xQIB3x", 20, lba, min(payload.blocks, 0xFFFF_FFFF), 0 if payload.mapped else 1)


def reserve_in(payload: Keys | Reservation | Capabilities | FullStatus) -> bytes:
    """Encode PERSISTENT RESERVE IN parameter data (SPC-4 6.15)."""
    match payload:
        case Keys():
            return struct.pack(f">II{len(payload.keys)}Q", payload.pr_generation, 8 * len(payload.keys), *payload.keys)
        case Reservation():
            if payload.type is None:
                return struct.pack(">II", payload.pr_generation, 0)
            return struct.pack(">IIQ4xxB2x", payload.pr_generation, 16, payload.key or 0, payload.type)
        case Capabilities():
            flags = 0x01 if payload.ptpl_capable else 0
            mask = sum(_TYPE_BITS[kind] for kind in payload.types)
            return struct.pack(">HBBH2x", 8, flags, 0x80 | (1 if payload.ptpl_active else 0), mask)
        case FullStatus():
            rows = b"".join(_registration(row.nexus, row.key, row.type, row.holder) for row in payload.registrations)
            return struct.pack(">II", payload.pr_generation, len(rows)) + rows


_TYPE_BITS: Final = {1: 0x0200, 3: 0x0800, 5: 0x2000, 6: 0x4000, 7: 0x8000, 8: 0x0001}


def _registration(nexus: Nexus, key: int, type: int | None, holder: bool) -> bytes:
    parts = port_parts(nexus.port)
    name = transport_id(nexus)
    group = 0 if parts is None else parts[1]
    return struct.pack(">Q4xBB4xHI", key, 1 if holder else 0, type or 0, group, len(name)) + name


_CACHING: Final = bytes((0x08, 0x12, 0x00)) + bytes(17)
_WRITE_CACHE: Final = bytes((0x08, 0x12, 0x04)) + bytes(17)
"""The Caching mode page with WCE set (SBC-3 6.4.5), which tells initiators that they must flush."""
_CONTROL: Final = bytes((0x0A, 0x0A, 0x00)) + bytes(9)
_EXCEPTIONS: Final = bytes((0x1C, 0x0A)) + bytes(10)
_MODE_PAGES: Final = {0x08: _CACHING, 0x0A: _CONTROL, 0x1C: _EXCEPTIONS}
_VOLATILE: Final = {**_MODE_PAGES, 0x08: _WRITE_CACHE}


def mode_sense(cdb: bytes, unit: Unit, *, volatile: bool) -> bytes | Result:
    """Encode the Caching, Control and Informational Exceptions mode pages. No field is changeable.

    `volatile` means that writes are acknowledged from a cache that is lost on power failure.
    """
    known = _VOLATILE if volatile else _MODE_PAGES
    page, subpage, control = cdb[2] & 0x3F, cdb[3], cdb[2] >> 6
    if control == 3:
        return SAVING_NOT_SUPPORTED
    if subpage not in (0, 0xFF) or (page != 0x3F and page not in known):
        return sense.INVALID_FIELD
    chosen = [known[code] for code in (sorted(known) if page == 0x3F else [page])]
    if control == 1:  # the mask of changeable values is all zeros
        chosen = [mode_page[:2] + bytes(len(mode_page) - 2) for mode_page in chosen]
    pages = b"".join(chosen)
    long = cdb[0] == 0x5A
    blocks = b"" if cdb[1] & 0x08 else struct.pack(">II", min(unit.blocks, 0xFFFF_FFFF), BLOCK_BYTES)
    specific = 0x10  # DPOFUA
    if long:
        return struct.pack(">HBBBxH", 6 + len(blocks) + len(pages), 0, specific, 0, len(blocks)) + blocks + pages
    return struct.pack(">BBBB", 3 + len(blocks) + len(pages), 0, specific, len(blocks)) + blocks + pages


SAVING_NOT_SUPPORTED: Final = Result(Status.CHECK_CONDITION, Sense(SenseKey.ILLEGAL_REQUEST, 0x39, 0x00))


def mode_select(cdb: bytes, data: bytes, *, volatile: bool) -> Result | None:
    """Return None if MODE SELECT only restates the current values, otherwise an error."""
    header = 8 if cdb[0] == 0x55 else 4
    length = struct.unpack_from(">H", cdb, 7)[0] if cdb[0] == 0x55 else cdb[4]
    if length == 0:
        return None
    if len(data) < header or len(data) < length:
        return sense.PARAMETER_LIST_LENGTH
    skip = struct.unpack_from(">H", data, 6)[0] if header == 8 else data[3]
    pages = data[header + skip : length]
    while pages:
        known = (_VOLATILE if volatile else _MODE_PAGES).get(pages[0] & 0x3F)
        if known is None or pages[: len(known)] != bytes((pages[0] & 0x3F,)) + known[1:]:
            return sense.INVALID_PARAMETER
        pages = pages[len(known) :]
    return None


def operation_codes(cdb: bytes) -> bytes | Result:
    """Encode REPORT SUPPORTED OPERATION CODES data (SPC-4 6.37) from the operations table."""
    timeouts, options = bool(cdb[2] & 0x80), cdb[2] & 7
    opcode, (action,) = cdb[3], struct.unpack_from(">H", cdb, 4)
    if options == 0:
        rows = b"".join(_row(operation, timeouts) for operation in ALL)
        return struct.pack(">I", len(rows)) + rows
    found = OPERATIONS.get(opcode)
    if options == 1:
        if isinstance(found, dict):
            return sense.INVALID_FIELD
    elif options == 2:
        if found is not None and not isinstance(found, dict):
            return sense.INVALID_FIELD
        found = None if found is None else found.get(action)
    elif options == 3:
        found = found.get(action) if isinstance(found, dict) else found if action == 0 else None
    else:
        return sense.INVALID_FIELD
    if found is None:
        return struct.pack(">BBH", 0, 1, 0)
    assert isinstance(found, ScsiOperation), "the service action was resolved above"
    tail = _NO_TIMEOUTS if timeouts else b""
    return struct.pack(">BBH", 0, (0x80 if timeouts else 0) | 3, len(found.usage)) + found.usage + tail


_NO_TIMEOUTS: Final = struct.pack(">H10x", 10)


def _row(operation: ScsiOperation, timeouts: bool) -> bytes:
    flags = (1 if operation.action is not None else 0) | (2 if timeouts else 0)
    row = struct.pack(">BxHxBH", operation.opcode, operation.action or 0, flags, len(operation.usage))
    return row + _NO_TIMEOUTS if timeouts else row


def defects(cdb: bytes) -> bytes:
    """Encode an empty READ DEFECT DATA list in the requested format."""
    if cdb[0] == 0x37:
        return struct.pack(">BBH", 0, cdb[2] & 0x1F, 0)
    return struct.pack(">BB2xI", 0, cdb[1] & 0x1F, 0)
