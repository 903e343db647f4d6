"""Read VHD files, and create fixed ones. A VHDX is read by `vhdx_file`, and other formats by `qemu-img`.

Files are read block by block, and every size and offset in their metadata is checked against the file's length. Source:
Microsoft, Virtual Hard Disk Image Format Specification 1.0.
"""

import contextlib
import errno
import os
import re
import shutil
import struct
import subprocess
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, Final
from uuid import UUID

from model.cluster.vocabulary import BLOCK_BYTES
from model.errors import Exit, Failure, not_emulated
from model.storage import vhd
from model.values import replace

from .formats import DIFFERENCING, NAMED_FORMATS, TO_FIXED, Format, detect
from .qemu_images import require_usable
from .vhdx_file import OpenVhdx

KINDS: Final = {vhd.FIXED: "Fixed", vhd.DYNAMIC: "Dynamic", vhd.DIFFERENCING: "Differencing"}
EPOCH: Final = datetime(2000, 1, 1, tzinfo=UTC)
MIN_BLOCK_BYTES: Final = 64 << 10
MAX_BLOCK_BYTES: Final = 256 << 20
"""The largest block size accepted. Known tools use 512 KiB or 2 MiB, so a much larger size indicates damage."""
UNUSED: Final = 0xFFFF_FFFF
EXTENT_BLOCKS: Final = (1 << 20) // BLOCK_BYTES
LOCATOR_ENTRY: Final = struct.Struct(">4sII4xQ")
"""A parent locator's platform code, the space and the length of its path, and that path's offset in the file."""
MAX_PATH_BYTES: Final = 64 << 10
MAX_PROBLEMS: Final = 20
"""The maximum number of problems reported for a block table. A damaged table can have thousands."""
COPY_BYTES: Final = 4 << 20
"""How far from the end of a disk to search for a nested VHD footer. QEMU rounds sizes up by at most 2 MiB."""
COPIED: Final = "the disk ends with the footer of another VHD that was converted as raw data; pass -f vpc to qemu-img"


@dataclass(frozen=True, slots=True)
class OpenVhd:
    """An open VHD. For a dynamic disk, `table` holds the first sector of each block."""

    descriptor: int
    file_bytes: int
    footer: vhd.Footer
    block_bytes: int = 0
    table: tuple[int, ...] = ()
    copied: vhd.Footer | None = None
    """The footer of the source VHD, if a raw conversion left it at the end of this disk. It is not disk data."""

    @property
    def blocks(self) -> int:
        """The size of the disk in 512-byte blocks, excluding the footer."""
        return (self.copied or self.footer).size // BLOCK_BYTES

    def read(self, first: int, count: int) -> bytes:
        """Read `count` 512-byte blocks, starting at block `first`. Raises OSError."""
        if self.footer.kind == vhd.FIXED:
            return self._pread(first * BLOCK_BYTES, count * BLOCK_BYTES)
        pieces = []
        sectors_per_block = self.block_bytes // BLOCK_BYTES
        while count:
            block, at = divmod(first, sectors_per_block)
            some = min(count, sectors_per_block - at)
            pieces.append(self._piece(self.table[block], at, some))
            first, count = first + some, count - some
        return b"".join(pieces)

    def allocated(self, end: int) -> Iterator[tuple[int, int]]:
        """Yield the ranges below block `end` that may hold data, as (first, stop); all other blocks read as zeros.

        Raises OSError.
        """
        if self.footer.kind != vhd.FIXED:
            sectors_per_block = self.block_bytes // BLOCK_BYTES
            for first, sector in zip(range(0, end, sectors_per_block), self.table, strict=False):
                if sector != UNUSED:
                    yield first, min(end, first + sectors_per_block)
            return
        stop = 0
        while stop < end:
            try:
                data = os.lseek(self.descriptor, stop * BLOCK_BYTES, os.SEEK_DATA)
                first, stop = data // BLOCK_BYTES, -(-os.lseek(self.descriptor, data, os.SEEK_HOLE) // BLOCK_BYTES)
            except OSError as error:
                # a complete file has data at its end (the footer), so this one was truncated
                if error.errno == errno.ENXIO:
                    raise OSError(0, "the file was truncated while it was being read") from None
                first, stop = stop, end  # the file system cannot find holes
            if first < end:
                yield first, min(end, stop)

    def extents(self) -> Iterator[tuple[int, bytes]]:
        """Yield (offset in bytes, up to 1 MiB of data), in order. Raises OSError.

        The rest is the parent's data, or zeros if there is no parent.
        """
        has_parent = self.footer.kind == vhd.DIFFERENCING
        end = self.footer.size // BLOCK_BYTES
        for first, stop in self._written(end) if has_parent else self.allocated(end):
            for block in range(first, stop, EXTENT_BLOCKS):
                data = self.read(block, min(EXTENT_BLOCKS, stop - block))
                if has_parent or data != bytes(len(data)):
                    yield block * BLOCK_BYTES, data

    def _written(self, end: int) -> Iterator[tuple[int, int]]:
        """Yield the parts of the `allocated` ranges whose bits are set in the bitmaps."""
        sectors_per_block = self.block_bytes // BLOCK_BYTES
        for first, stop in self.allocated(end):
            bitmap = self._pread(self.table[first // sectors_per_block] * BLOCK_BYTES, sectors_per_block // 8)
            bits = f"{int.from_bytes(bitmap):0{sectors_per_block}b}"
            for run in re.finditer("1+", bits[: stop - first]):
                yield first + run.start(), first + run.end()

    @property
    def parent_id(self) -> bytes:
        """The unique id of a differencing disk's parent, or zeros. Raises OSError."""
        return self._pread(self.footer.header_at + 40, 16) if self.footer.kind == vhd.DIFFERENCING else bytes(16)

    def parent_path(self, platform_code: bytes) -> str:
        """Return the Windows path in one of a differencing disk's parent locators, or "". Raises OSError."""
        entries = self._pread(self.footer.header_at + 576, 8 * LOCATOR_ENTRY.size)
        for code, _, length, at in LOCATOR_ENTRY.iter_unpack(entries):
            if code == platform_code and length <= MAX_PATH_BYTES and at + length <= self.file_bytes:
                return self._pread(at, length).decode("utf-16-le", "replace").partition("\0")[0]
        return ""

    def _piece(self, sector: int, at: int, count: int) -> bytes:
        """Read sectors within one dynamic block. A sector whose bitmap bit is clear reads as zeros."""
        if sector == UNUSED:
            return bytes(count * BLOCK_BYTES)
        start, bitmap = sector * BLOCK_BYTES, bitmap_bytes(self.block_bytes)
        data = self._pread(start + bitmap + at * BLOCK_BYTES, count * BLOCK_BYTES)
        bits = self._pread(start + at // 8, (at + count - 1) // 8 - at // 8 + 1)
        if bits.count(0xFF) == len(bits):
            return data
        kept = bytearray(data)
        for position in range(count):
            place = at % 8 + position
            if not bits[place // 8] & (0x80 >> place % 8):
                kept[position * BLOCK_BYTES : (position + 1) * BLOCK_BYTES] = bytes(BLOCK_BYTES)
        return bytes(kept)

    def _pread(self, at: int, count: int) -> bytes:
        data = os.pread(self.descriptor, count, at)
        if len(data) != count:
            raise OSError(0, f"unexpected end of file at byte {at + len(data)}")
        return data


@contextlib.contextmanager
def opened(file: Path) -> Iterator[OpenVhd]:
    """Open a disk image for reading. Formats other than VHD are converted to a temporary file.

    Raises Failure if the file is missing or damaged, cannot be converted, or needs a parent that cannot be read.
    """
    found = format_of(file)
    if found.kind == DIFFERENCING and found.name in ("VHD", "VHDX"):
        text = f"{file} is a differencing disk and cannot be read without its parent {found.parent}"
        raise Failure(Exit.REFUSED, text.strip(), found.remedy(file))
    if found.name == "VHD":
        with opened_vhd(file) as image:
            yield image
        return
    with tempfile.TemporaryDirectory(prefix="hvcluster-") as folder:
        whole = Path(folder) / "disk.vhd"
        if found.name == "VHDX":
            _convert_vhdx(file, whole)
        else:
            _convert(file, found, whole)
        with opened_vhd(whole) as image:
            yield image


@contextlib.contextmanager
def opened_vhd(file: Path) -> Iterator[OpenVhd]:
    """Open a VHD of any type, without its parent. Raises Failure if the file is missing or damaged."""
    with _descriptor(file) as descriptor:
        image, problems = _parse(descriptor)
        if image is None or problems:
            raise Failure(Exit.REFUSED, f"{file} is not a valid VHD: {problems[0]}", _DAMAGED)
        yield image


@contextlib.contextmanager
def opened_vhdx(file: Path) -> Iterator[OpenVhdx]:
    """Open a VHDX of any type, without its parent. Raises Failure if the file is missing or damaged."""
    with _descriptor(file) as descriptor, open(descriptor, "rb", buffering=0, closefd=False) as stream:
        try:
            yield OpenVhdx(stream)
        except ValueError as error:
            remedy = "copy the file again from its source"
            raise Failure(Exit.REFUSED, f"{file} is not a valid VHDX: {error}", remedy) from None


def _convert_vhdx(file: Path, whole: Path) -> None:
    """Write the disk in a VHDX to the sparse, fixed VHD `whole`. Raises Failure."""
    with opened_vhdx(file) as source, whole.open("wb") as target:
        if source.size > vhd.MAX_VHD_BYTES:
            text = f"the disk in {file} is larger than {vhd.MAX_VHD_BYTES >> 30} GiB"
            raise Failure(Exit.REFUSED, text, "shrink it on a Hyper-V host with Resize-VHD")
        if source.logical_sector != BLOCK_BYTES:
            raise sector_size_refusal(file)
        for offset, data in source.extents():
            target.seek(offset)
            target.write(data)
        target.seek(source.size)
        target.write(vhd.make_footer(source.size // BLOCK_BYTES, source.unique_id))


def sector_size_refusal(file: Path) -> Failure:
    """Return the error for a disk whose partitions a guest would look for in the wrong places."""
    return not_emulated(f"the logical sector size of {file}", f"use a disk with sectors of {BLOCK_BYTES} bytes")


def as_fixed_vhd(descriptor: int, blocks: int, unique_id: bytes) -> OpenVhd:
    """Write a footer after the `blocks` of an open raw disk, and return the result. Raises OSError."""
    block = vhd.make_footer(blocks, unique_id)
    os.pwrite(descriptor, block, blocks * BLOCK_BYTES)
    footer = vhd.read_footer(block)
    assert footer is not None, "a new footer is valid"
    return OpenVhd(descriptor, (blocks + 1) * BLOCK_BYTES, footer)


def format_of(file: Path) -> Format:
    """Detect the format of a disk image. Raises Failure if it cannot be read, or has lost its signature."""
    with _descriptor(file) as descriptor, open(descriptor, "rb", closefd=False) as opened:
        found = detect(opened, file.suffix)
    named = NAMED_FORMATS.get(file.suffix.lower())
    if named is not None and found.name == "raw":  # an interrupted copy of a fixed VHD lacks only its end
        text = f"{file} is not a valid {named}: it has no signature, so it is truncated or damaged"
        raise Failure(Exit.REFUSED, text, "copy it again from its source; if it is a raw disk, end its name with .raw")
    return found


def converter(file: Path, found: Format) -> str:
    """Return the path of `qemu-img`. Raises Failure unless that program can and may read `file`."""
    if found.name == "raw" and (not found.size or found.size % BLOCK_BYTES):
        text = (
            f"{file} is not a virtual disk: it has no known signature, and its size ({found.size} bytes) is not "
            f"a positive multiple of {BLOCK_BYTES}"
        )
        raise Failure(Exit.REFUSED, text, "use a VHD, VHDX, VMDK, VDI, QCOW2 or raw disk")
    tool = shutil.which("qemu-img")
    if tool is None or (found.kind == DIFFERENCING and found.name == "VDI"):
        parent = f" and depends on its parent {found.parent or 'disk'}" if found.kind == DIFFERENCING else ""
        raise Failure(Exit.REFUSED, f"{file} is in {found.name} format{parent}", found.remedy(file))
    require_usable(tool, file, found.driver)
    return tool


def _convert(file: Path, found: Format, whole: Path) -> None:
    """Convert a disk of another format to the fixed VHD `whole` with `qemu-img`. Raises Failure."""
    command = [converter(file, found), "convert", "-f", found.driver, *TO_FIXED, str(file.absolute()), str(whole)]
    done = subprocess.run(command, capture_output=True, text=True, errors="replace", check=False)
    if done.returncode:
        reason = (done.stderr.strip().splitlines() or ["no error message"])[-1]
        raise Failure(Exit.REFUSED, f"qemu-img cannot convert {file}: {reason}", f"`qemu-img check -f {found.driver}`")


def problems(file: Path, *, minor: bool = False) -> list[str]:
    """Return the problems found in a VHD file, or [] if it is intact.

    If `minor` is set, also return problems that do not prevent an import. Raises Failure if the file cannot be read.
    """
    with _descriptor(file) as descriptor:
        image, errors = _parse(descriptor)
    return [*errors, COPIED] if minor and image is not None and image.copied is not None else errors


def create(file: Path, size: int) -> None:
    """Create a blank fixed VHD with a virtual size of `size` bytes. Raises Failure."""
    if size % BLOCK_BYTES or not 0 < size <= vhd.MAX_VHD_BYTES:
        remedy = f"use a multiple of {BLOCK_BYTES} bytes, up to {vhd.MAX_VHD_BYTES >> 30} GiB"
        raise Failure(Exit.USAGE, f"{size} bytes is not a valid VHD size", remedy)
    created_s = int((datetime.now(UTC) - EPOCH).total_seconds())
    with new(file, private=False) as descriptor:
        os.truncate(descriptor, size)
        os.pwrite(descriptor, vhd.make_footer(size // BLOCK_BYTES, os.urandom(16), created_s), size)
        os.fsync(descriptor)


@contextlib.contextmanager
def new(file: Path, *, private: bool = True) -> Iterator[int]:
    """Create a file and yield its descriptor, removing the file on error. Raises Failure if it already exists.

    Unless the file is `private`, the umask decides who may read it. A lab's containers read images as another user.
    """
    try:
        descriptor = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600 if private else 0o666)
    except FileExistsError:
        raise Failure(Exit.REFUSED, f"{file} already exists", "choose another name") from None
    except OSError as error:
        raise Failure(Exit.REFUSED, f"{file} cannot be written: {error.strerror}") from None
    try:
        yield descriptor
    except BaseException:
        file.unlink(missing_ok=True)
        raise
    finally:
        os.close(descriptor)


def row(file: Path) -> dict[str, Any]:
    """Return the Get-VHD properties of a file, plus its creator and the size that QEMU reports. Raises Failure."""
    known = format_of(file)
    if known.name != "VHD":
        return {
            "path": str(file),
            "vhd_format": known.name,
            "vhd_type": known.kind,
            "file_size": file.stat().st_size,
            "size": known.size,
            "parent_path": known.parent,
            "to_use_it": known.remedy(file),
        }
    with _descriptor(file) as descriptor:
        found, errors = _parse(descriptor)
        if found is None:  # only the backup footer is intact
            raise Failure(Exit.REFUSED, f"{file} is not a valid VHD: {errors[0]}", _DAMAGED)
        footer = found.footer
        return {
            "path": str(file),
            "vhd_format": "VHD",
            "vhd_type": KINDS[footer.kind],
            "file_size": found.file_bytes,
            "size": footer.size,
            "block_size": found.block_bytes,
            "disk_identifier": str(UUID(bytes=footer.unique_id)).upper(),
            "creator": footer.creator.decode("ascii", "replace").strip(" \0"),
            "created": (EPOCH + timedelta(seconds=footer.created_s)).isoformat(),
            "qemu_size": footer.qemu_size,
            "parent_path": known.parent,
            "problems": [*problems(file, minor=True)],
        }


@contextlib.contextmanager
def _descriptor(file: Path) -> Iterator[int]:
    try:
        descriptor = os.open(file, os.O_RDONLY | os.O_CLOEXEC)
    except FileNotFoundError:
        raise Failure(Exit.NOT_FOUND, f"{file} does not exist") from None
    except OSError as error:
        raise Failure(Exit.REFUSED, f"{file} cannot be read: {error.strerror}") from None
    try:
        yield descriptor
    except OSError as error:
        raise Failure(Exit.REFUSED, f"{file} cannot be read: {error.strerror}") from None
    finally:
        os.close(descriptor)


def _parse(descriptor: int) -> tuple[OpenVhd | None, list[str]]:
    """Return the VHD in an open file (None if it has no valid footer) and its problems."""
    length = os.lseek(descriptor, 0, os.SEEK_END)
    last = max(0, -(-length // BLOCK_BYTES) - 1) * BLOCK_BYTES
    footer = vhd.read_footer(_last_block(descriptor, last))
    if footer is None:
        copy = vhd.read_footer(os.pread(descriptor, BLOCK_BYTES, 0))
        if copy is None:
            return None, ["the file does not end with a valid footer"]
        return None, ["the footer is damaged or truncated, but the backup footer is intact"]
    if footer.kind not in KINDS:
        return None, [f"unknown disk type {footer.kind}"]
    image = OpenVhd(descriptor, length, footer)
    if not 0 < footer.size <= vhd.MAX_VHD_BYTES or footer.size % BLOCK_BYTES:
        return image, [f"invalid disk size of {footer.size} bytes"]
    if footer.kind == vhd.FIXED:
        if footer.size != last:
            return image, [f"the footer specifies {footer.size} bytes of data, but the file has {last}"]
        return replace(image, copied=_copied(image)), []
    found, errors = _parse_dynamic(image, last)
    return (found if errors else replace(found, copied=_copied(found))), errors


def _last_block(descriptor: int, at: int) -> bytes:
    """Read the footer, padding the 511-byte form written by the oldest tools. The last byte is always 0."""
    data = os.pread(descriptor, BLOCK_BYTES, at)
    return data + b"\0" if len(data) == BLOCK_BYTES - 1 else data


def _copied(image: OpenVhd) -> vhd.Footer | None:
    """Find the footer of a fixed VHD near the end of the disk, left there when that VHD was converted as raw data."""
    first = max(0, image.blocks - COPY_BYTES // BLOCK_BYTES)
    data = image.read(first, image.blocks - first)
    at = data.rfind(vhd.COOKIE)
    while at >= 0:
        footer = vhd.read_footer(data[at : at + BLOCK_BYTES]) if at % BLOCK_BYTES == 0 else None
        if footer is not None and footer.kind == vhd.FIXED and footer.size == first * BLOCK_BYTES + at:
            return footer
        at = data.rfind(vhd.COOKIE, 0, at)
    return None


def _parse_dynamic(image: OpenVhd, last: int) -> tuple[OpenVhd, list[str]]:
    footer = image.footer
    errors = []
    if os.pread(image.descriptor, BLOCK_BYTES, 0) != _last_block(image.descriptor, last):
        errors.append("the backup footer differs from the footer")
    header = None
    if footer.header_at < last:
        header = vhd.read_header(os.pread(image.descriptor, vhd.HEADER_BYTES, footer.header_at))
    if header is None:
        return image, [*errors, "the header of the dynamic disk is damaged"]
    block_bytes = header.block_bytes
    if block_bytes & (block_bytes - 1) or not MIN_BLOCK_BYTES <= block_bytes <= MAX_BLOCK_BYTES:
        return image, [*errors, f"invalid block size of {block_bytes} bytes"]
    entries = -(-footer.size // block_bytes)
    if entries > header.entries or header.table_at + 4 * entries > last:
        return image, [*errors, f"the block table is too small for the disk's {entries} blocks"]
    table = struct.unpack(f">{entries}I", os.pread(image.descriptor, 4 * entries, header.table_at))
    found = OpenVhd(image.descriptor, image.file_bytes, footer, block_bytes, table)
    errors += _table_problems(table, bitmap_bytes(block_bytes) + block_bytes, header.table_at + 4 * entries, last)
    return found, errors


def _table_problems(table: tuple[int, ...], stride: int, first: int, last: int) -> list[str]:
    """Report blocks that overlap or are out of bounds.

    `stride`: the bytes that one block occupies in the file. `first`, `last`: the byte range available for blocks.
    """
    errors = []
    end, before = first, -1
    for sector, block in sorted((sector, block) for block, sector in enumerate(table) if sector != UNUSED):
        at = sector * BLOCK_BYTES
        if at < end:
            errors.append(f"block {block} overlaps " + ("the table" if before < 0 else f"block {before}"))
        elif at + stride > last:
            errors.append(f"block {block} extends beyond the end of the file")
        end, before = at + stride, block
        if len(errors) == MAX_PROBLEMS:
            break
    return errors


def bitmap_bytes(block_bytes: int) -> int:
    """Return the size of a block's bitmap: one bit per sector, padded to a whole sector."""
    return -(-block_bytes // (BLOCK_BYTES * 8) // BLOCK_BYTES) * BLOCK_BYTES


_DAMAGED: Final = "copy the file again from its source; `hvc vhd check` lists all problems"
