"""Detect the format of a disk image from its headers.

Sources: Microsoft, Virtual Hard Disk Image Format Specification 1.0 and [MS-VHDX]; VMware, Virtual Disk Format 5.0;
QEMU, docs/interop/qcow2.txt.
"""

import re
import shlex
import struct
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO, Final

from model.cluster.vocabulary import BLOCK_BYTES
from model.errors import Exit, Failure
from model.storage import vhd
from model.values import replace

from .vhdx_file import OpenVhdx

TO_FIXED: Final = ("-O", "vpc", "-o", "subformat=fixed,force_size=on")
"""The `qemu-img convert` options that produce a fixed VHD of exactly the source disk's size."""
TO_RAW: Final = ("-O", "raw")
OUTPUT_OPTIONS: Final = {
    ".vhdx": ("-O", "vhdx", "-o", "block_size=1M"),
    ".vhd": TO_FIXED,
    ".qcow2": ("-O", "qcow2"),
    ".raw": TO_RAW,
    ".img": TO_RAW,
}
"""The options of `qemu-img convert` for each file name extension."""
NAMED_FORMATS: Final = {
    ".vhd": "VHD",
    ".avhd": "VHD",
    ".vhdx": "VHDX",
    ".avhdx": "VHDX",
    ".qcow2": "QCOW2",
    ".vdi": "VDI",
}
"""The extensions that a raw disk never has. The extent of a flat VMDK is one, and ends with .vmdk."""
FIXED, DYNAMIC, DIFFERENCING = "Fixed", "Dynamic", "Differencing"


@dataclass(frozen=True, slots=True)
class Format:
    """The format of a disk image.

    `name`: the vendor's name for the format. `driver`: its name for `qemu-img -f`, or "" if QEMU cannot read it.
    `size`: the virtual size in bytes, or None if unknown. `parent`: the parent file of a differencing disk.
    """

    name: str
    driver: str
    kind: str = DYNAMIC
    size: int | None = None
    parent: str = ""

    def remedy(self, file: Path) -> str:
        """Return a remedy that gives the complete command for converting `file` to a fixed VHD."""
        whole = shlex.quote(str(file.with_name(f"{file.stem}-whole.vhd")))
        name = shlex.quote(str(file))
        if self.name in ("VHD", "VHDX") and self.kind == DIFFERENCING:  # qemu-img would ignore the parent
            return f"merge it with its parent on a Hyper-V host: Convert-VHD {name} {whole} -VHDType Fixed"
        if self.name == "VDI" and self.kind == DIFFERENCING:
            return f"merge it with its parent: VBoxManage clonemedium {name} {whole} --format VHD --variant Fixed"
        return f"convert it to a VHD: qemu-img convert -f {self.driver} {' '.join(TO_FIXED)} {name} {whole}"


def output_options(file: Path) -> tuple[str, ...]:
    """Return the `qemu-img convert` options for the format that a file's name says. Raises Failure USAGE."""
    options = OUTPUT_OPTIONS.get(file.suffix.lower())
    if options is None:
        text = f"{file} does not name a format that can be written"
        raise Failure(Exit.USAGE, text, f"end it with one of {', '.join(OUTPUT_OPTIONS)}")
    return options


def detect(file: BinaryIO, suffix: str = "") -> Format:
    """Detect the format of an open file, whose name ends with `suffix`. Without a known signature, it is a raw disk.

    A raw disk and a fixed VHD begin with their guest's data, which may look like any format. So their names decide.
    """
    length = file.seek(0, 2)
    raw = Format("raw", "raw", FIXED, length)
    if suffix.lower() == ".raw":
        return raw
    as_vhd = _vhd(file, length)
    if as_vhd is not None and NAMED_FORMATS.get(suffix.lower()) == "VHD":
        return as_vhd
    head = _at(file, 0, BLOCK_BYTES)
    for mark, at, read in _SIGNATURES:
        if head[at : at + len(mark)] == mark:
            try:
                return read(file, head)
            except struct.error, ValueError:  # truncated or damaged: only the format's name is known
                return read(file, b"")
    return as_vhd or raw


def _at(file: BinaryIO, at: int, count: int) -> bytes:
    """Read up to `count` bytes at an offset that may be invalid, for example beyond the end of the file."""
    if at >= 1 << 62:
        return b""
    file.seek(at)
    return file.read(count)


def _vhd(file: BinaryIO, length: int) -> Format | None:
    """Parse the VHD footer in the last block. Virtual PC wrote a 511-byte footer before 2004."""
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


def _vhdx(file: BinaryIO, head: bytes) -> Format:
    if not head:
        return Format("VHDX", "vhdx")
    disk = OpenVhdx(file)
    kind = DIFFERENCING if disk.has_parent else FIXED if disk.is_fixed else DYNAMIC
    paths = (disk.locator.get(key) for key in ("relative_path", "absolute_win32_path", "volume_path"))
    return Format("VHDX", "vhdx", kind, disk.size, next(filter(None, paths), ""))


def _vmdk(file: BinaryIO, head: bytes) -> Format:
    """Parse a sparse VMDK with an embedded descriptor."""
    if not head:
        return Format("VMDK", "vmdk")
    sectors, at, count = struct.unpack("<12xQ8xQQ", head[:44])
    return replace(_described(_at(file, at * BLOCK_BYTES, min(count, 64) * BLOCK_BYTES)), size=sectors * BLOCK_BYTES)


def _vmdk_text(file: BinaryIO, head: bytes) -> Format:
    """Parse a standalone VMDK descriptor, whose data is in the extent files that it lists."""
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


_SIGNATURES: Final[tuple[tuple[bytes, int, Callable[[BinaryIO, bytes], Format]], ...]] = (
    (b"vhdxfile", 0, _vhdx),
    (b"KDMV", 0, _vmdk),
    (b"# Disk DescriptorFile", 0, _vmdk_text),
    (b"\x7f\x10\xda\xbe", 64, _vdi),
    (b"QFI\xfb\0\0\0\2", 0, _qcow2),
    (b"QFI\xfb\0\0\0\3", 0, _qcow2),
)
"""The signature of each format, its offset, and the format's parser."""
