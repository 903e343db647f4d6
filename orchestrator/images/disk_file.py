"""Describes, reads and writes one VHD or VHDX file of any type. Written files are sparse, and no parent is opened.

Sources: Microsoft, Virtual Hard Disk Image Format Specification 1.0, and [MS-VHDX], whose sections are numbered here.
"""

import os
from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path, PureWindowsPath
from struct import pack, pack_into
from typing import BinaryIO, Final
from uuid import UUID

from model.cluster.vocabulary import BLOCK_BYTES
from model.errors import Exit, Failure
from model.storage import vhd

from . import vhd_file, vhdx_file
from .formats import DIFFERENCING
from .vhdx_file import KIB, MIB
from .vhdx_log import is_intact, with_checksum

_DEFAULT_VHD_BLOCK_BYTES: Final = 2 * MIB
_VHD_RELATIVE_PATH: Final = b"W2ru"
_VHD_ABSOLUTE_PATH: Final = b"W2ku"
_VHDX_LINKAGE_KEYS: Final = ("parent_linkage", "parent_linkage2")
_VHDX_LOCATOR_TYPE: Final = UUID("b04aefb7-d19e-4a81-b789-25b8e9445913").bytes_le
_VHDX_HEADERS_AT: Final = (64 * KIB, 128 * KIB)
_VHDX_HEADER_BYTES: Final = 4 * KIB


@dataclass(frozen=True, slots=True)
class ParentLocator:
    """Where a differencing disk looks for its parent. One of the two Windows paths may be empty.

    The parent has one of `ids` as its DataWriteGuid if it is a VHDX (2.6.2.6.3), or as its unique id if it is a VHD.
    """

    ids: tuple[UUID, ...]
    relative_path: str
    absolute_path: str


@dataclass(frozen=True, slots=True, kw_only=True)
class DiskFile:
    """All that a file says about its disk, apart from the data. Sizes are in bytes."""

    is_vhdx: bool
    is_fixed: bool
    size: int
    block_size: int
    logical_sector: int
    physical_sector: int
    id: UUID
    data_write_id: UUID
    """The DataWriteGuid, which changes with the data. A VHD has none, and reads as if it were its `id`."""
    parent: ParentLocator | None


@contextmanager
def opened(file: Path) -> Iterator[tuple[DiskFile, Iterator[tuple[int, bytes]]]]:
    """Yield a file's description and its own extents. Raises Failure."""
    found = vhd_file.format_of(file)
    if found.name not in ("VHD", "VHDX"):
        raise Failure(Exit.REFUSED, f"{file} is neither a VHD nor a VHDX")
    if found.kind == DIFFERENCING and not found.parent:
        raise Failure(Exit.REFUSED, f"{file} is a differencing disk that names no parent")
    if found.name == "VHDX":
        with vhd_file.opened_vhdx(file) as vhdx:
            yield _describe_vhdx(vhdx), vhdx.extents()
    else:
        with vhd_file.opened_vhd(file) as image:
            yield _describe_vhd(image, found.parent), image.extents()


def _describe_vhdx(image: vhdx_file.OpenVhdx) -> DiskFile:
    locator = image.locator
    parent = ParentLocator(
        ids=tuple(UUID(locator[key]) for key in _VHDX_LINKAGE_KEYS if key in locator),
        relative_path=locator.get("relative_path", ""),
        absolute_path=locator.get("absolute_win32_path") or locator.get("volume_path", ""),
    )
    return DiskFile(
        is_vhdx=True,
        is_fixed=image.is_fixed,
        size=image.size,
        block_size=image.block_bytes,
        logical_sector=image.logical_sector,
        physical_sector=image.physical_sector,
        id=UUID(bytes_le=image.unique_id),
        data_write_id=UUID(bytes_le=image.data_write_id),
        parent=parent if image.has_parent else None,
    )


def _describe_vhd(image: vhd_file.OpenVhd, parent_name: str) -> DiskFile:
    parent = None
    if image.footer.kind == vhd.DIFFERENCING:
        parent = ParentLocator(
            ids=(UUID(bytes_le=image.parent_id),),
            relative_path=image.parent_path(_VHD_RELATIVE_PATH),
            absolute_path=image.parent_path(_VHD_ABSOLUTE_PATH) or parent_name,
        )
    unique_id = UUID(bytes_le=image.footer.unique_id)
    return DiskFile(
        is_vhdx=False,
        is_fixed=image.footer.kind == vhd.FIXED,
        size=image.footer.size,
        block_size=image.block_bytes or _DEFAULT_VHD_BLOCK_BYTES,
        logical_sector=BLOCK_BYTES,
        physical_sector=BLOCK_BYTES,
        id=unique_id,
        data_write_id=unique_id,
        parent=parent,
    )


def write(file: Path, disk: DiskFile, extents: Iterable[tuple[int, bytes]] = (), *, whole_blocks: bool = False) -> None:
    """Write a disk. Only extents of zeros may overlap others, and they overwrite nothing. Raises Failure.

    With `whole_blocks`, the rest of each block that has an extent reads as zeros, and not as the parent's data.
    Otherwise, the extents of a differencing disk must be whole sectors.
    """
    try:
        with file.open("wb") as stream:
            writer = _VhdxWriter(stream, disk) if disk.is_vhdx else _VhdWriter(stream, disk)
            for offset, data in extents:
                writer.add(offset, data, whole_blocks=whole_blocks)
            writer.finish()
    except OSError as error:
        raise Failure(Exit.FAILED, f"the disk cannot be written: {error.strerror}") from None


def extend(file: Path, length: int) -> None:
    """Make the file of a dynamic disk at least `length` bytes long, with the same data. Raises Failure or OSError."""
    with opened(file) as (disk, _), file.open("r+b") as stream:
        ending = bytes(BLOCK_BYTES) if disk.is_vhdx else stream.read(BLOCK_BYTES)  # a VHD ends with its footer
        if not disk.is_fixed and stream.seek(0, os.SEEK_END) < length:
            stream.seek(length - BLOCK_BYTES)
            stream.write(ending)


def set_data_write_id(file: Path, data_write_id: UUID) -> None:
    """Change the DataWriteGuid of a VHDX in place. One of its headers is valid at all times. Raises OSError."""
    with file.open("r+b", buffering=0) as stream:
        for at in _VHDX_HEADERS_AT:
            header = os.pread(stream.fileno(), _VHDX_HEADER_BYTES, at)
            if is_intact(header, b"head"):
                os.pwrite(stream.fileno(), with_checksum(header[:32] + data_write_id.bytes_le + header[48:]), at)


def _round_up(number: int, unit: int) -> int:
    return -(-number // unit) * unit


class _BlockWriter(ABC):
    """Puts data into the blocks of an empty file."""

    def __init__(self, stream: BinaryIO, disk: DiskFile) -> None:
        self._stream = stream
        self._disk = disk
        self._block_count = -(-disk.size // disk.block_size)
        self._sectors_per_block = disk.block_size // disk.logical_sector
        self._all_sectors = (1 << self._sectors_per_block) - 1
        self._end = 0
        self._offsets: dict[int, int] = {}
        """Where the data of each allocated block is in the file."""
        self._inherited = defaultdict[int, int](int)
        """For each allocated block, bit n is set if sector n is still the parent's."""

    def add(self, offset: int, data: bytes, *, whole_blocks: bool) -> None:
        disk = self._disk
        if offset + len(data) > disk.size:
            raise Failure(Exit.FAILED, f"the disk holds data beyond its size of {disk.size} bytes")
        while data:
            block, within = divmod(offset, disk.block_size)
            piece = data[: disk.block_size - within]
            if block not in self._offsets:
                self._offsets[block] = self._allocate(block)
                if disk.parent is not None and not whole_blocks:
                    self._inherited[block] = self._all_sectors
            self._put(self._offsets[block] + within, piece)
            sectors = (1 << len(piece) // disk.logical_sector) - 1
            self._inherited[block] &= ~(sectors << within // disk.logical_sector)
            offset += len(piece)
            data = data[len(piece) :]

    @abstractmethod
    def finish(self) -> None:
        """Write the tables and headers."""

    @abstractmethod
    def _allocate(self, block: int) -> int:
        """Return the file offset for a new block's data."""

    def _reserve(self, count: int) -> int:
        """Add `count` bytes to the file, and return their offset."""
        self._end += count
        return self._end - count

    def _own_sectors(self, block: int) -> int:
        return self._all_sectors & ~self._inherited[block]

    def _put(self, at: int, data: bytes | bytearray) -> None:
        if data != bytes(len(data)):
            self._stream.seek(at)
            self._stream.write(data)


class _VhdWriter(_BlockWriter):
    def __init__(self, stream: BinaryIO, disk: DiskFile) -> None:
        super().__init__(stream, disk)
        self._bitmap_bytes = vhd_file.bitmap_bytes(disk.block_size)
        self._table_bytes = _round_up(4 * self._block_count, BLOCK_BYTES)
        self._table_at = BLOCK_BYTES + vhd.HEADER_BYTES
        self._reserve(self._table_at + self._table_bytes)
        self._parent_fields = b"" if disk.parent is None else self._write_parent(disk.parent)

    def _write_parent(self, parent: ParentLocator) -> bytes:
        """Write the parent's paths, and return the fields of the header that describe the parent."""
        name = PureWindowsPath(parent.absolute_path or parent.relative_path).name
        fields = pack(">16s8x512s", parent.ids[0].bytes_le, name.encode("utf-16-be"))
        for code, path in ((_VHD_ABSOLUTE_PATH, parent.absolute_path), (_VHD_RELATIVE_PATH, parent.relative_path)):
            if text := path.encode("utf-16-le"):
                space = _round_up(len(text), BLOCK_BYTES)
                at = self._reserve(space)
                self._put(at, text)
                fields += vhd_file.LOCATOR_ENTRY.pack(code, space, len(text), at)
        return fields

    def _allocate(self, block: int) -> int:
        if self._disk.is_fixed:
            return block * self._disk.block_size
        self._reserve(self._bitmap_bytes)
        return self._reserve(self._disk.block_size)

    def finish(self) -> None:
        disk = self._disk
        if disk.is_fixed:
            self._put(disk.size, vhd.make_footer(disk.size // BLOCK_BYTES, disk.id.bytes_le))
            return
        table = bytearray(b"\xff" * self._table_bytes)
        for block, at in self._offsets.items():
            bitmap_at = at - self._bitmap_bytes
            pack_into(">I", table, 4 * block, bitmap_at // BLOCK_BYTES)
            first_sector_first = f"{self._own_sectors(block):0{8 * self._bitmap_bytes}b}"[::-1]
            self._put(bitmap_at, int(first_sector_first, 2).to_bytes(self._bitmap_bytes))
        kind = vhd.DYNAMIC if disk.parent is None else vhd.DIFFERENCING
        footer = vhd.make_footer(disk.size // BLOCK_BYTES, disk.id.bytes_le, kind=kind)
        header = vhd.DynamicHeader(self._table_at, self._block_count, disk.block_size)
        self._put(0, footer + vhd.make_header(header, self._parent_fields) + table)
        self._put(self._end, footer)


class _VhdxWriter(_BlockWriter):
    def __init__(self, stream: BinaryIO, disk: DiskFile) -> None:
        super().__init__(stream, disk)
        self._chunk_ratio = vhdx_file.SECTORS_PER_CHUNK // self._sectors_per_block
        chunks = self._block_count // self._chunk_ratio + 1
        self._bat_bytes = _round_up(8 * chunks * (self._chunk_ratio + 1), MIB)
        self._reserve(MIB)  # the headers
        self._log_at = self._reserve(MIB)
        self._metadata_at = self._reserve(MIB)
        self._bat_at = self._reserve(self._bat_bytes)
        if disk.is_fixed:
            self._offsets = {block: self._allocate(block) for block in range(self._block_count)}

    def _allocate(self, block: int) -> int:
        return self._reserve(self._disk.block_size)

    def finish(self) -> None:
        self._write_bat()
        self._write_metadata()
        self._write_headers()
        self._stream.truncate(self._end)

    def _write_bat(self) -> None:
        """Write the block allocation table, and the sector bitmaps of partly written blocks (2.4, 2.5)."""
        ratio = self._chunk_ratio
        bitmap_bytes = self._sectors_per_block // 8
        bitmaps = defaultdict[int, int](lambda: self._reserve(MIB))
        for block, at in self._offsets.items():
            chunk, position = divmod(block, ratio)
            state = vhdx_file.FULLY_PRESENT
            if self._inherited.get(block):
                state = vhdx_file.PARTIALLY_PRESENT
                bitmap = self._own_sectors(block).to_bytes(bitmap_bytes, "little")
                self._put(bitmaps[chunk] + position * bitmap_bytes, bitmap)
            self._put_entry(chunk, position, at | state)
        for chunk, at in bitmaps.items():
            self._put_entry(chunk, ratio, at | vhdx_file.FULLY_PRESENT)

    def _put_entry(self, chunk: int, position: int, entry: int) -> None:
        index = chunk * (self._chunk_ratio + 1) + position
        self._put(self._bat_at + 8 * index, pack("<Q", entry))

    def _write_metadata(self) -> None:
        """Write the metadata region, in which every item is required (2.6)."""
        disk = self._disk
        of_file = 4
        of_disk = 6
        type_flags = int(disk.is_fixed) if disk.parent is None else 2
        items = [
            (vhdx_file.FILE_PARAMETERS, of_file, pack("<II", disk.block_size, type_flags)),
            (vhdx_file.DISK_SIZE, of_disk, pack("<Q", disk.size)),
            (vhdx_file.DISK_ID, of_disk, disk.id.bytes_le),
            (vhdx_file.LOGICAL_SECTOR, of_disk, pack("<I", disk.logical_sector)),
            (vhdx_file.PHYSICAL_SECTOR, of_disk, pack("<I", disk.physical_sector)),
        ]
        if disk.parent is not None:
            items.append((vhdx_file.PARENT_LOCATOR, of_file, _vhdx_locator(disk.parent)))
        table = pack("<8s2xH20x", b"metadata", len(items))
        values = b""
        for guid, flags, value in items:
            table += pack("<16sIII4x", guid, vhdx_file.TABLE_BYTES + len(values), len(value), flags)
            values += value
        self._put(self._metadata_at, table)
        self._put(self._metadata_at + vhdx_file.TABLE_BYTES, values)

    def _write_headers(self) -> None:
        """Write the signature, both headers and both region tables (2.2). The same disk always gets the same bytes."""
        self._put(0, b"vhdxfile" + "hvcluster".encode("utf-16-le"))
        write_id = self._disk.data_write_id.bytes_le
        for sequence, at in enumerate(_VHDX_HEADERS_AT, 1):
            header = pack("<4s4xQ16s16s16xHHIQ", b"head", sequence, write_id, write_id, 0, 1, MIB, self._log_at)
            self._put(at, with_checksum(header.ljust(_VHDX_HEADER_BYTES, b"\0")))
        regions = pack("<4s4xI4x", b"regi", 2)
        regions += pack("<16sQII", vhdx_file.BAT_REGION, self._bat_at, self._bat_bytes, 1)
        regions += pack("<16sQII", vhdx_file.METADATA_REGION, self._metadata_at, MIB, 1)
        self._put(192 * KIB, 2 * with_checksum(regions.ljust(vhdx_file.TABLE_BYTES, b"\0")))


def _vhdx_locator(parent: ParentLocator) -> bytes:
    pairs = {key: f"{{{guid}}}" for key, guid in zip(_VHDX_LINKAGE_KEYS, parent.ids, strict=False)}
    if parent.relative_path:
        pairs["relative_path"] = parent.relative_path
    if parent.absolute_path:
        pairs["absolute_win32_path"] = parent.absolute_path
    table = pack("<16s2xH", _VHDX_LOCATOR_TYPE, len(pairs))
    texts_at = len(table) + 12 * len(pairs)
    texts = b""
    for pair in pairs.items():
        key, value = (text.encode("utf-16-le") for text in pair)
        at = texts_at + len(texts)
        table += pack("<IIHH", at, at + len(key), len(key), len(value))
        texts += key + value
    return table + texts
