"""Creates, changes and reads disk image files."""

import os
import random
import struct
import subprocess
from pathlib import Path

from model.cluster.vocabulary import BLOCK_BYTES
from model.storage import vhd
from orchestrator.images import vhd_file
from tests.boot_image import boot_sector

MIB = 1 << 20


def qemu_img(*command: str | Path) -> str:
    return subprocess.run(["qemu-img", *command], capture_output=True, text=True, check=True, timeout=60).stdout


def contents(file: Path) -> bytes:
    """Read a whole disk, in chunks that are not aligned with its blocks."""
    with vhd_file.opened(file) as image:
        return b"".join(image.read(at, min(4_099, image.blocks - at)) for at in range(0, image.blocks, 4_099))


def scattered(file: Path, size: int) -> bytes:
    """Write a raw disk with random data in a few blocks, including the last, and return its contents."""
    rng = random.Random(size)
    data = bytearray(size)
    for at in (0, size - 512, *(rng.randrange(size // 512) * 512 for _ in range(20))):
        data[at : at + 512] = rng.randbytes(512)
    file.write_bytes(data)
    return bytes(data)


def changed(file: Path, at: int, field: int, value: bytes, mark: int = 64, length: int = BLOCK_BYTES) -> None:
    """Change a field of a footer or header, and update its checksum."""
    with file.open("r+b") as opened:
        start = opened.seek(at, os.SEEK_END if at < 0 else os.SEEK_SET)
        block = bytearray(opened.read(length))
        block[field : field + len(value)] = value
        block[mark : mark + 4] = bytes(4)
        block[mark : mark + 4] = struct.pack(">I", ~sum(block) & 0xFFFF_FFFF)
        opened.seek(start)
        opened.write(block)


def dynamic(file: Path, size: int = 8 * MIB, block: int = 512 << 10) -> list[int]:
    """Write a dynamic disk in which every other block is allocated, and return its block table."""
    count = size // block
    footer = bytearray(vhd.make_footer(size // BLOCK_BYTES, bytes(16)))
    footer[16:24], footer[60:64], footer[64:68] = struct.pack(">Q", 512), struct.pack(">I", vhd.DYNAMIC), bytes(4)
    footer[64:68] = struct.pack(">I", ~sum(footer) & 0xFFFF_FFFF)
    header = bytearray(
        struct.pack(">8sQQIIII", b"cxsparse", 2**64 - 1, 1536, 0x10000, count, block, 0).ljust(1024, b"\0")
    )
    header[36:40] = struct.pack(">I", ~sum(header) & 0xFFFF_FFFF)
    stride = 1 + block // BLOCK_BYTES
    table = [4 + number // 2 * stride if number % 2 == 0 else 0xFFFF_FFFF for number in range(count)]
    blocks = b"".join(b"\xff" * 128 + bytes(384) + bytes((number + 1,)) * block for number in range(0, count, 2))
    file.write_bytes(footer + header + struct.pack(f">{count}I", *table).ljust(512, b"\xff") + blocks + footer)
    return table


def bootable_vhd(file: Path, size: int, sector: bytes | None = None) -> Path:
    vhd_file.create(file, size)
    with file.open("r+b") as opened:
        opened.write(boot_sector("idle") if sector is None else sector)
    return file


def extracted_by_7z(file: Path) -> bytes:
    """Return the disk in a VHD or VHDX with the data of its parents, whose identities 7-Zip checks."""
    command = ["7z", "x", "-so", f"-t{file.suffix[1:]}", str(file)]
    return subprocess.run(command, capture_output=True, check=True).stdout
