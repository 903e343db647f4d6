"""Reads VHD files, fixed and dynamic ones, and makes fixed ones. `qemu-img` converts disks of other formats.

A file is read block by block. What it says of itself is believed only where the file has room for it. Source:
Microsoft, Virtual Hard Disk Image Format Specification 1.0.
"""

from __future__ import annotations

import contextlib
import errno
import os
import re
import shlex
import shutil
import struct
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import BinaryIO, Final
from uuid import UUID

from model.cluster.vocabulary import BLOCK_BYTES
from model.storage import vhd
from orchestrator.errors import Exit, Failure
from orchestrator.observe.inventory import Row

from .linked_files import require_inside_folder

# ----------------------------------------------------------------------------------------------------------------------
# Tells what kind of virtual disk a file is, from its first and last bytes, and what makes a fixed VHD of it.
#
# Reads headers only: VHDs themselves are read below, all other formats by `qemu-img`. Sources: Microsoft, Virtual
# Hard Disk Image Format Specification 1.0 and [MS-VHDX]; VMware, Virtual Disk Format 5.0; QEMU, docs/interop/qcow2.txt.

TO_FIXED: Final = ("-O", "vpc", "-o", "subformat=fixed,force_size=on")
"""What has `qemu-img convert` write a fixed VHD of the very size of the disk."""
FIXED, DYNAMIC, DIFFERENCING = "Fixed", "Dynamic", "Differencing"


@dataclass(frozen=True, slots=True)
class Format:
    """What a file is. `name`: as its makers call it; `driver`: as `qemu-img -f` does, "" where it cannot read it.

    `size`: of the disk in bytes; None where it does not say. `parent`: the file with the rest of a differencing disk.
    """

    name: str
    driver: str
    kind: str = DYNAMIC
    size: int | None = None
    parent: str = ""

    def remedy(self, file: Path) -> str:
        """The whole command that makes a fixed VHD of it."""
        whole = shlex.quote(str(file.with_name(f"{file.stem}-whole.vhd")))
        name = shlex.quote(str(file))
        if self.name in ("VHD", "VHDX") and self.kind == DIFFERENCING:  # qemu-img would read it without its parent
            return f"merge it with its parent, where Hyper-V is: Convert-VHD {name} {whole} -VHDType Fixed"
        if self.name == "VDI" and self.kind == DIFFERENCING:
            return f"merge it with its parent: VBoxManage clonemedium {name} {whole} --format VHD --variant Fixed"
        return f"make one of it: qemu-img convert -f {self.driver} {' '.join(TO_FIXED)} {name} {whole}"


def recognised(file: BinaryIO) -> Format:
    """What an open file is; whatever has no mark of its own is a raw disk."""
    length = file.seek(0, 2)
    head = _at(file, 0, BLOCK_BYTES)
    for mark, at, read in _MARKS:
        if head[at : at + len(mark)] == mark:
            try:
                return read(file, head)
            except (struct.error, ValueError):  # cut short, or damaged: the name is known, and no more
                return read(file, b"")
    return _vhd(file, length) or Format("raw", "raw", FIXED, length)


def _at(file: BinaryIO, at: int, count: int) -> bytes:
    """Bytes from a place that a file names itself: there may be none."""
    if at >= 1 << 62:
        return b""
    file.seek(at)
    return file.read(count)


def _vhd(file: BinaryIO, length: int) -> Format | None:
    """The footer is the last block; Virtual PC of before 2004 wrote 511 bytes."""
    shorter = length % BLOCK_BYTES == BLOCK_BYTES - 1
    footer = vhd.read_footer(_at(file, max(0, length - BLOCK_BYTES + shorter), BLOCK_BYTES) + b"\0" * shorter)
    footer = footer or vhd.read_footer(_at(file, 0, BLOCK_BYTES))
    if footer is None:
        return None
    kinds = {vhd.FIXED: FIXED, vhd.DYNAMIC: DYNAMIC, vhd.DIFFERENCING: DIFFERENCING}
    found = Format("VHD", "vpc", kinds.get(footer.kind, f"type {footer.kind}"), footer.size)
    if footer.kind != vhd.DIFFERENCING:
        return found
    name = _at(file, footer.header_at + 64, 512) if footer.header_at < length else b""
    return replace(found, parent=name.decode("utf-16-be", "replace").partition("\0")[0])


_METADATA: Final = UUID("8b7ca206-4790-4b9a-b8fe-575f050f886e").bytes_le
_PARAMETERS: Final = UUID("caa16737-fa36-4d43-b3b6-33f0aa44e76b").bytes_le
_SIZE: Final = UUID("2fa54224-cd1b-4876-b211-5dbed83bf4b8").bytes_le
_PARENT: Final = UUID("a8d35f2d-b30b-454d-abf7-d3d84834ab0c").bytes_le
_REGIONS_AT: Final = 192 << 10
_MOST_ENTRIES: Final = 2_047


def _vhdx(file: BinaryIO, head: bytes) -> Format:
    if not head:
        return Format("VHDX", "vhdx")
    regions = {guid: at for guid, at, _ in _table(file, _REGIONS_AT, "<8xI4x", "<16sQI4x")}
    start = regions.get(_METADATA, 0)
    items = {guid: start + at for guid, at, _ in _table(file, start, "<10xH20x", "<16sII8x")}
    (flags,) = struct.unpack("<4xI", _at(file, items[_PARAMETERS], 8)) if _PARAMETERS in items else (0,)
    (size,) = struct.unpack("<Q", _at(file, items[_SIZE], 8)) if _SIZE in items else (None,)
    kind = DIFFERENCING if flags & 2 else FIXED if flags & 1 else DYNAMIC
    return Format("VHDX", "vhdx", kind, size, _vhdx_parent(file, items.get(_PARENT)))


def _table(file: BinaryIO, at: int, head: str, entry: str) -> Iterator[tuple[bytes, int, int]]:
    """Entries of a table whose head has their number."""
    (count,) = struct.unpack(head, _at(file, at, struct.calcsize(head)))
    each = struct.calcsize(entry)
    for number in range(min(count, _MOST_ENTRIES)):
        yield struct.unpack(entry, _at(file, at + struct.calcsize(head) + number * each, each))


def _vhdx_parent(file: BinaryIO, at: int | None) -> str:
    """The path that a VHDX knows its parent by: the one beside it, rather than one with a drive."""
    if at is None:
        return ""
    (count,) = struct.unpack("<18xH", _at(file, at, 20))
    found = {}
    for number in range(min(count, _MOST_ENTRIES)):
        key, value, key_bytes, value_bytes = struct.unpack("<IIHH", _at(file, at + 20 + number * 12, 12))
        name = _at(file, at + key, key_bytes).decode("utf-16-le", "replace")
        found[name] = _at(file, at + value, value_bytes).decode("utf-16-le", "replace")
    return next((found[key] for key in ("relative_path", "absolute_win32_path", "volume_path") if key in found), "")


def _vmdk(file: BinaryIO, head: bytes) -> Format:
    """Sparse, with its descriptor within."""
    if not head:
        return Format("VMDK", "vmdk")
    sectors, at, count = struct.unpack("<12xQ8xQQ", head[:44])
    return replace(_described(_at(file, at * BLOCK_BYTES, min(count, 64) * BLOCK_BYTES)), size=sectors * BLOCK_BYTES)


def _vmdk_text(file: BinaryIO, head: bytes) -> Format:
    """A descriptor alone: the disk lies in the files that it names."""
    return _described(_at(file, 0, 64 * BLOCK_BYTES) if head else b"")


def _described(descriptor: bytes) -> Format:
    text = descriptor.decode("utf-8", "replace")
    parent = re.search(r'^parentFileNameHint="([^"\n]*)"', text, re.MULTILINE)
    extents = re.findall(r"^(?:RW|RDONLY) (\d{1,15}) ", text, re.MULTILINE)
    size = sum(map(int, extents)) * BLOCK_BYTES if extents else None
    if parent is not None:
        return Format("VMDK", "vmdk", DIFFERENCING, size, parent[1])
    return Format("VMDK", "vmdk", FIXED if re.search(r"createType=\"\w*Flat\"", text) else DYNAMIC, size)


def _vdi(file: BinaryIO, head: bytes) -> Format:
    if not head:
        return Format("VDI", "vdi")
    (kind,), (size,) = struct.unpack("<I", head[76:80]), struct.unpack("<Q", head[368:376])
    return Format("VDI", "vdi", {2: FIXED, 4: DIFFERENCING}.get(kind, DYNAMIC), size)


def _qcow2(file: BinaryIO, head: bytes) -> Format:
    if not head:
        return Format("QCOW2", "qcow2")
    at, count, size = struct.unpack(">8xQI4xQ", head[:32])
    if not at:
        return Format("QCOW2", "qcow2", DYNAMIC, size)
    return Format("QCOW2", "qcow2", DIFFERENCING, size, _at(file, at, min(count, 1_023)).decode("utf-8", "replace"))


_MARKS: Final[tuple[tuple[bytes, int, Callable[[BinaryIO, bytes], Format]], ...]] = (
    (b"vhdxfile", 0, _vhdx),
    (b"KDMV", 0, _vmdk),
    (b"# Disk DescriptorFile", 0, _vmdk_text),
    (b"\x7f\x10\xda\xbe", 64, _vdi),
    (b"QFI\xfb\0\0\0\2", 0, _qcow2),
    (b"QFI\xfb\0\0\0\3", 0, _qcow2),
)
"""What a file of each format begins with, and where."""


# ----------------------------------------------------------------------------------------------------------------------
# VHD files.

KINDS: Final = {vhd.FIXED: "Fixed", vhd.DYNAMIC: "Dynamic", vhd.DIFFERENCING: "Differencing"}
EPOCH: Final = datetime(2000, 1, 1, tzinfo=UTC)
LEAST_BLOCK_BYTES: Final = 64 << 10
MOST_BLOCK_BYTES: Final = 256 << 20
"""The format's writers make blocks of 512 KiB and 2 MiB; what is far from that is damage."""
UNUSED: Final = 0xFFFF_FFFF
MOST_PROBLEMS: Final = 20
"""How many problems of a block table are told; a damaged one has thousands."""
COPY_BYTES: Final = 4 << 20
"""How near to the end of a disk the footer of another VHD is looked for: QEMU rounds a size up by 2 MiB at most."""
COPIED: Final = "it ends with the footer of another VHD, which was converted as if it were raw; qemu-img wants -f vpc"


@dataclass(frozen=True, slots=True)
class Image:
    """A whole VHD that is open. `table` has the first sector of every block of a dynamic disk."""

    descriptor: int
    file_bytes: int
    footer: vhd.Footer
    block_bytes: int = 0
    table: tuple[int, ...] = ()
    copied: vhd.Footer | None = None
    """The footer of the VHD that this one was made from, where that lies at its end: it is no part of the disk."""

    @property
    def blocks(self) -> int:
        """How many blocks of 512 bytes the disk has, without a footer."""
        return (self.copied or self.footer).size // BLOCK_BYTES

    def read(self, first: int, count: int) -> bytes:
        """Blocks of the disk. Raises OSError."""
        if self.footer.kind == vhd.FIXED:
            return self._pread(first * BLOCK_BYTES, count * BLOCK_BYTES)
        pieces = []
        each = self.block_bytes // BLOCK_BYTES
        while count:
            block, at = divmod(first, each)
            some = min(count, each - at)
            pieces.append(self._piece(self.table[block], at, some))
            first, count = first + some, count - some
        return b"".join(pieces)

    def allocated(self, end: int) -> Iterator[tuple[int, int]]:
        """Yield the ranges below block `end` that may hold data, as (first, stop); all other blocks read as zeros.

        Raises OSError.
        """
        if self.footer.kind != vhd.FIXED:
            each = self.block_bytes // BLOCK_BYTES
            for first, sector in zip(range(0, end, each), self.table, strict=False):
                if sector != UNUSED:
                    yield first, min(end, first + each)
            return
        stop = 0
        while stop < end:
            try:
                data = os.lseek(self.descriptor, stop * BLOCK_BYTES, os.SEEK_DATA)
                first, stop = data // BLOCK_BYTES, -(-os.lseek(self.descriptor, data, os.SEEK_HOLE) // BLOCK_BYTES)
            except OSError as error:
                if error.errno == errno.ENXIO:  # the footer is data, so the file was truncated
                    raise OSError(0, "it was truncated while it was read") from None
                first, stop = stop, end  # the file system cannot find holes
            if first < end:
                yield first, min(end, stop)

    def _piece(self, sector: int, at: int, count: int) -> bytes:
        """Part of one block. A sector whose bit is not set was never written: it reads as zeros."""
        if sector == UNUSED:
            return bytes(count * BLOCK_BYTES)
        start, bitmap = sector * BLOCK_BYTES, _bitmap_bytes(self.block_bytes)
        data = self._pread(start + bitmap + at * BLOCK_BYTES, count * BLOCK_BYTES)
        bits = self._pread(start + at // 8, (at + count - 1) // 8 - at // 8 + 1)
        if bits.count(0xFF) == len(bits):
            return data
        kept = bytearray(data)
        for each in range(count):
            place = at % 8 + each
            if not bits[place // 8] & (0x80 >> place % 8):
                kept[each * BLOCK_BYTES : (each + 1) * BLOCK_BYTES] = bytes(BLOCK_BYTES)
        return bytes(kept)

    def _pread(self, at: int, count: int) -> bytes:
        data = os.pread(self.descriptor, count, at)
        if len(data) != count:
            raise OSError(0, f"it ends at byte {at + len(data)}, while it was read")
        return data


@contextlib.contextmanager
def opened(file: Path) -> Iterator[Image]:
    """A virtual disk to read from, whatever its format, if `qemu-img` is there to convert it.

    Raises Failure: no such file, none that is whole, a differencing disk of which the rest is needed.
    """
    found = format_of(file)
    if found.name != "VHD":
        with tempfile.TemporaryDirectory(prefix="hvcluster-") as folder:
            whole = Path(folder) / "disk.vhd"
            _convert(file, found, whole)
            with opened(whole) as image:
                yield image
        return
    with _descriptor(file) as descriptor:
        read, problems = _look(descriptor)
        if read is None or problems:
            raise Failure(Exit.REFUSED, f"{file} is no VHD to read from: {problems[0]}", _DAMAGED)
        if found.kind == DIFFERENCING:
            text = f"{file} is a differencing disk and cannot be read without its parent {found.parent}"
            raise Failure(Exit.REFUSED, text.strip(), found.remedy(file))
        yield read


def format_of(file: Path) -> Format:
    """What a file is. Raises Failure for one that cannot be read."""
    with _descriptor(file) as descriptor, open(descriptor, "rb", closefd=False) as opened:
        return recognised(opened)


def _convert(file: Path, found: Format, whole: Path) -> None:
    """Have `qemu-img` write a disk of another format as a fixed VHD. Raises Failure."""
    if found.name == "raw" and (not found.size or found.size % BLOCK_BYTES):
        text = f"{file} is no virtual disk: it has no mark of one, and its {found.size} bytes are no whole blocks"
        raise Failure(Exit.REFUSED, text, "VHD, VHDX, VMDK, VDI, QCOW2 and raw disks are known")
    tool = shutil.which("qemu-img")
    if tool is None or (found.kind == DIFFERENCING and found.name in ("VHDX", "VDI")):
        parent = f", the difference to {found.parent or 'another file'}" if found.kind == DIFFERENCING else ""
        raise Failure(Exit.REFUSED, f"{file} is a disk of format {found.name}{parent}", found.remedy(file))
    require_inside_folder(tool, file, found.driver)
    command = [tool, "convert", "-f", found.driver, *TO_FIXED, str(file.absolute()), str(whole)]
    done = subprocess.run(command, capture_output=True, text=True, errors="replace", check=False)
    if done.returncode:
        said = (done.stderr.strip().splitlines() or ["it says nothing"])[-1]
        raise Failure(Exit.REFUSED, f"qemu-img cannot convert {file}: {said}", f"`qemu-img check -f {found.driver}`")


def problems(file: Path, *, minor: bool = False) -> list[str]:
    """What is wrong with a VHD file; empty: it is whole. `minor`: also what an import can do without.

    Raises Failure for a file that cannot be read.
    """
    with _descriptor(file) as descriptor:
        image, wrong = _look(descriptor)
    return [*wrong, COPIED] if minor and image is not None and image.copied is not None else wrong


def create(file: Path, size: int) -> None:
    """Make a new fixed VHD of `size` bytes that reads as zeros. Raises Failure."""
    if size % BLOCK_BYTES or not 0 < size <= vhd.MAX_VHD_BYTES:
        remedy = f"name whole blocks of {BLOCK_BYTES} bytes, {vhd.MAX_VHD_BYTES >> 30} GiB at most"
        raise Failure(Exit.USAGE, f"{size} bytes are no size of a VHD", remedy)
    made = int((datetime.now(UTC) - EPOCH).total_seconds())
    with new(file) as descriptor:
        os.truncate(descriptor, size)
        os.pwrite(descriptor, vhd.make_footer(size // BLOCK_BYTES, os.urandom(16), made), size)
        os.fsync(descriptor)


@contextlib.contextmanager
def new(file: Path) -> Iterator[int]:
    """The descriptor of a new file, which is gone again if its making fails. Raises Failure: it is there already."""
    try:
        descriptor = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    except FileExistsError:
        raise Failure(Exit.REFUSED, f"{file} is there already", "name another file") from None
    except OSError as error:
        raise Failure(Exit.REFUSED, f"{file} cannot be written: {error.strerror}") from None
    try:
        yield descriptor
    except BaseException:
        file.unlink(missing_ok=True)
        raise
    finally:
        os.close(descriptor)


def row(file: Path) -> Row:
    """What Get-VHD tells of a file, with its creator, and its size as QEMU has it. Raises Failure."""
    known = format_of(file)
    if known.name != "VHD":
        return {
            "Path": str(file),
            "VhdFormat": known.name,
            "VhdType": known.kind,
            "FileSize": file.stat().st_size,
            "Size": known.size,
            "ParentPath": known.parent,
            "ToUseIt": known.remedy(file),
        }
    with _descriptor(file) as descriptor:
        found, wrong = _look(descriptor)
        if found is None:  # only the copy of its footer is whole
            raise Failure(Exit.REFUSED, f"{file} is no whole VHD: {wrong[0]}", _DAMAGED)
        footer = found.footer
        return {
            "Path": str(file),
            "VhdFormat": "VHD",
            "VhdType": KINDS[footer.kind],
            "FileSize": found.file_bytes,
            "Size": footer.size,
            "BlockSize": found.block_bytes,
            "DiskIdentifier": str(UUID(bytes=footer.unique_id)).upper(),
            "Creator": footer.creator.decode("ascii", "replace").strip(" \0"),
            "Created": (EPOCH + timedelta(seconds=footer.created_s)).isoformat(),
            "QemuSize": footer.qemu_size,
            "ParentPath": known.parent,
            "Problems": [*problems(file, minor=True)],
        }


@contextlib.contextmanager
def _descriptor(file: Path) -> Iterator[int]:
    try:
        descriptor = os.open(file, os.O_RDONLY | os.O_CLOEXEC)
    except FileNotFoundError:
        raise Failure(Exit.NOT_FOUND, f"there is no file {file}") from None
    except OSError as error:
        raise Failure(Exit.REFUSED, f"{file} cannot be read: {error.strerror}") from None
    try:
        yield descriptor
    except OSError as error:
        raise Failure(Exit.REFUSED, f"{file} cannot be read: {error.strerror}") from None
    finally:
        os.close(descriptor)


def _look(descriptor: int) -> tuple[Image | None, list[str]]:
    """The VHD in a file, None where there is none; and what is wrong with it."""
    length = os.lseek(descriptor, 0, os.SEEK_END)
    last = max(0, -(-length // BLOCK_BYTES) - 1) * BLOCK_BYTES
    footer = vhd.read_footer(_last_block(descriptor, last))
    if footer is None:
        copy = vhd.read_footer(os.pread(descriptor, BLOCK_BYTES, 0))
        if copy is None:
            return None, ["it does not end with a whole footer"]
        return None, ["its footer is damaged or was cut off, though the copy at its beginning is whole"]
    if footer.kind not in KINDS:
        return None, [f"its type is {footer.kind}"]
    image = Image(descriptor, length, footer)
    if not 0 < footer.size <= vhd.MAX_VHD_BYTES or footer.size % BLOCK_BYTES:
        return image, [f"it says that its disk has {footer.size} bytes"]
    if footer.kind == vhd.FIXED:
        if footer.size != last:
            return image, [f"it says that its disk has {footer.size} bytes, and there are {last}"]
        return replace(image, copied=_copied(image)), []
    found, wrong = _look_dynamic(image, last)
    return (found if wrong else replace(found, copied=_copied(found))), wrong


def _last_block(descriptor: int, at: int) -> bytes:
    """The footer, whose last byte the oldest writers left out; it is always 0."""
    data = os.pread(descriptor, BLOCK_BYTES, at)
    return data + b"\0" if len(data) == BLOCK_BYTES - 1 else data


def _copied(image: Image) -> vhd.Footer | None:
    """The footer of a fixed VHD near the end of the disk: that was taken for a raw disk, and copied with its footer."""
    first = max(0, image.blocks - COPY_BYTES // BLOCK_BYTES)
    data = image.read(first, image.blocks - first)
    at = data.rfind(vhd.COOKIE)
    while at >= 0:
        footer = vhd.read_footer(data[at : at + BLOCK_BYTES]) if at % BLOCK_BYTES == 0 else None
        if footer is not None and footer.kind == vhd.FIXED and footer.size == first * BLOCK_BYTES + at:
            return footer
        at = data.rfind(vhd.COOKIE, 0, at)
    return None


def _look_dynamic(image: Image, last: int) -> tuple[Image, list[str]]:
    footer = image.footer
    wrong = []
    if os.pread(image.descriptor, BLOCK_BYTES, 0) != _last_block(image.descriptor, last):
        wrong.append("the copy of its footer at its beginning differs")
    header = None
    if footer.header_at < last:
        header = vhd.read_header(os.pread(image.descriptor, vhd.HEADER_BYTES, footer.header_at))
    if header is None:
        return image, [*wrong, "the header of the dynamic disk is damaged"]
    each = header.block_bytes
    if each & (each - 1) or not LEAST_BLOCK_BYTES <= each <= MOST_BLOCK_BYTES:
        return image, [*wrong, f"it says that its blocks have {each} bytes"]
    entries = -(-footer.size // each)
    if entries > header.entries or header.table_at + 4 * entries > last:
        return image, [*wrong, f"its table has no room for the {entries} blocks of its disk"]
    table = struct.unpack(f">{entries}I", os.pread(image.descriptor, 4 * entries, header.table_at))
    found = Image(image.descriptor, image.file_bytes, footer, each, table)
    wrong += _table_problems(table, _bitmap_bytes(each) + each, header.table_at + 4 * entries, last)
    return found, wrong


def _table_problems(table: tuple[int, ...], room: int, first: int, last: int) -> list[str]:
    """Blocks that lie where they cannot. `room`: bytes of one in the file; `first`, `last`: where they may lie."""
    wrong = []
    end, before = first, -1
    for sector, block in sorted((sector, block) for block, sector in enumerate(table) if sector != UNUSED):
        at = sector * BLOCK_BYTES
        if at < end:
            wrong.append(f"block {block} lies over " + ("the table" if before < 0 else f"block {before}"))
        elif at + room > last:
            wrong.append(f"block {block} lies behind the end of the file")
        end, before = at + room, block
        if len(wrong) == MOST_PROBLEMS:
            break
    return wrong


def _bitmap_bytes(block_bytes: int) -> int:
    """One bit for each sector, in whole sectors."""
    return -(-block_bytes // (BLOCK_BYTES * 8) // BLOCK_BYTES) * BLOCK_BYTES


_DAMAGED: Final = "copy it anew from where it came; `hvc vhd check` tells all that is wrong"
