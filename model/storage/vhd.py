"""The VHD format. The base layer of a VM's disk is a fixed VHD (see `layers`).

Source: Microsoft, Virtual Hard Disk Image Format Specification 1.0.
"""

import hashlib
import struct
from typing import Final

from model.cluster.vocabulary import BLOCK_BYTES, MAX_LUN_BYTES
from model.values import Value

COOKIE: Final = b"conectix"
UNFINISHED: Final = b"hvcluster: a VHD is being imported here"
"""The start of the last block during an import. If that block were blank, a node would create a new disk."""
FEATURES: Final = 0x0000_0002  # the reserved bit that is always set
VERSION: Final = 0x0001_0000
NO_HEADER: Final = 0xFFFF_FFFF_FFFF_FFFF  # data offset of a fixed disk
CREATOR: Final = b"win "  # Hyper-V; for this creator, QEMU uses the size field rather than the geometry
CREATOR_VERSION: Final = 0x0006_0003  # Windows Server 2012 R2
CREATOR_HOST: Final = b"Wi2k"
FIXED: Final = 2
DYNAMIC: Final = 3
DIFFERENCING: Final = 4
SIZED: Final = frozenset({b"win ", b"qem2", b"d2v ", b"tap\0", b"CTXS"})
"""Creators for which QEMU uses the size field. For others it computes the size from the geometry."""

MAX_VHD_BYTES: Final = 2040 << 30
"""The size limit of a VHD file. A larger disk, a VHDX in Hyper-V, has the same footer here but cannot be exported."""
MAX_CHS_SECTORS: Final = 65535 * 16 * 255

_FOOTER: Final = struct.Struct(">8sIIQI4sI4sQQHBBII16sB427x")
_CHECKSUM_AT: Final = slice(64, 68)

HEADER_BYTES: Final = 1024
_HEADER: Final = struct.Struct(">8sQQIIII")  # cookie, data offset, table offset, version, entries, block size, checksum
_HEADER_COOKIE: Final = b"cxsparse"
_HEADER_CHECKSUM_AT: Final = slice(36, 40)


class Footer(Value):
    """A decoded footer. `size` is in bytes, and `created_s` counts from 2000-01-01 00:00 UTC.

    `header_at` is the file offset of the header of a dynamic or differencing disk.
    """

    kind: int
    size: int
    header_at: int
    created_s: int
    creator: bytes
    geometry: tuple[int, int, int]
    unique_id: bytes

    @property
    def qemu_size(self) -> int:
        """The disk's size in bytes as QEMU computes it."""
        cylinders, heads, per_track = self.geometry
        sectors = cylinders * heads * per_track
        return self.size if self.creator in SIZED or sectors >= 65535 * 16 * 255 else sectors * BLOCK_BYTES


class DynamicHeader(Value):
    """The offset and length of a dynamic disk's block allocation table, and the size of each block."""

    table_at: int
    entries: int
    block_bytes: int


def geometry(sectors: int) -> tuple[int, int, int]:
    """Return cylinders, heads and sectors per track for a number of 512-byte sectors (specification, appendix)."""
    sectors = min(sectors, MAX_CHS_SECTORS)
    if sectors >= 65535 * 16 * 63:
        per_track, heads = 255, 16
        tracks = sectors // per_track
    else:
        per_track = 17
        tracks = sectors // per_track
        heads = max(4, (tracks + 1023) // 1024)
        if tracks >= heads * 1024 or heads > 16:
            per_track, heads = 31, 16
            tracks = sectors // per_track
        if tracks >= heads * 1024:
            per_track, heads = 63, 16
            tracks = sectors // per_track
    return tracks // heads, heads, per_track


def checksum(footer: bytes, at: slice = _CHECKSUM_AT) -> int:
    """Return the 32-bit ones' complement of the sum of all bytes outside the checksum field `at`."""
    return ~(sum(footer) - sum(footer[at])) & 0xFFFF_FFFF


def make_footer(data_blocks: int, unique_id: bytes, created_s: int = 0, *, kind: int = FIXED) -> bytes:
    """Return the 512-byte footer of a disk. Unless the disk is fixed, its header is in its second block.

    `data_blocks` excludes the footer, `unique_id` is 16 bytes, and `created_s` counts from 2000-01-01 00:00 UTC.
    """
    size = data_blocks * BLOCK_BYTES
    assert len(unique_id) == 16
    assert 0 < size <= MAX_LUN_BYTES
    header_at = NO_HEADER if kind == FIXED else BLOCK_BYTES
    footer = _FOOTER.pack(
        COOKIE, FEATURES, VERSION, header_at, created_s, CREATOR, CREATOR_VERSION, CREATOR_HOST,
        size, size, *geometry(data_blocks), kind, 0, unique_id, 0,
    )  # fmt: skip
    return footer[:64] + struct.pack(">I", checksum(footer)) + footer[68:]


def make_header(header: DynamicHeader, parent_fields: bytes) -> bytes:
    """Return the header of a dynamic disk, or of a differencing disk with the fields that follow the checksum."""
    start = _HEADER.pack(_HEADER_COOKIE, NO_HEADER, header.table_at, VERSION, header.entries, header.block_bytes, 0)
    whole = (start + parent_fields).ljust(HEADER_BYTES, b"\0")
    return whole[:36] + struct.pack(">I", checksum(whole, _HEADER_CHECKSUM_AT)) + whole[40:]


def footer_problem(footer: bytes, lun_blocks: int) -> str | None:
    """Return why `footer` is not valid as the last block of a LUN of `lun_blocks` blocks, or None."""
    if len(footer) != BLOCK_BYTES:
        return f"a VHD footer has {BLOCK_BYTES} bytes, this has {len(footer)}"
    if footer.startswith(UNFINISHED):
        return "an import or restore of this disk did not finish; import or restore it again"
    if not any(footer):
        return "the last block of the disk is blank: its VHD footer is missing"
    cookie, _, version, offset, *_, size, _, _, _, kind, stated, _, _ = _FOOTER.unpack(footer)
    if cookie != COOKIE:
        return "the last block of the disk is not a VHD footer: the cookie 'conectix' is missing"
    if stated != checksum(footer):
        return f"the VHD footer is damaged: its checksum is {stated:08x}, expected {checksum(footer):08x}"
    if version >> 16 != VERSION >> 16:
        return f"the VHD has format version {version >> 16}; only version 1 is supported"
    if kind != FIXED or offset != NO_HEADER:
        return f"the VHD is not a fixed disk (type {kind}); only fixed disks can run from a LUN"
    expected = (lun_blocks - 1) * BLOCK_BYTES
    if size != expected:
        return f"the VHD footer specifies {size} bytes, but {expected} bytes precede it"
    return None


def read_footer(block: bytes) -> Footer | None:
    """Decode the footer of any type of VHD, or return None if the block is not a valid version 1 footer."""
    if len(block) != BLOCK_BYTES or not block.startswith(COOKIE):
        return None
    _, _, version, at, made, creator, _, _, _, size, cylinders, heads, per_track, kind, stated, unique, _ = (
        _FOOTER.unpack(block)
    )
    if stated != checksum(block) or version >> 16 != VERSION >> 16:
        return None
    return Footer(kind, size, at, made, creator, (cylinders, heads, per_track), unique)


def read_header(header: bytes) -> DynamicHeader | None:
    """Decode the header of a dynamic disk, or return None if it is invalid."""
    if len(header) != HEADER_BYTES or not header.startswith(_HEADER_COOKIE):
        return None
    _, _, table_at, _, entries, block_bytes, stated = _HEADER.unpack_from(header)
    if stated != checksum(header, _HEADER_CHECKSUM_AT):
        return None
    return DynamicHeader(table_at, entries, block_bytes)


def disk_id(name: str) -> bytes:
    """Return the 16-byte unique id of a VHD, derived from a name."""
    return hashlib.blake2b(name.encode(), digest_size=16, person=b"hvcluster-vhd").digest()
