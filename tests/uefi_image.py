"""A GPT disk for UEFI whose loader counts in a firmware variable, and an ISO that a BIOS boots.

The loader increments the variable when it starts and after each key, and then prints `@N` on the serial port.
"""

import struct
import subprocess
import zlib
from io import BytesIO
from pathlib import Path, PurePosixPath
from typing import Final
from uuid import UUID

from pycdlib.pycdlib import PyCdlib

from tests.boot_image import BLOCK, SIGNATURE, Code

EFI_SYSTEM: Final = UUID("c12a7328-f81f-11d2-ba4b-00a0c93ec93b")
GIVE_UP: Final = bytes.fromhex("CD18 F4 EBFD")
"""Boot code that returns to the BIOS, as that of Windows does without an active partition."""
_BLOCKS: Final = 32768
_PARTITION: Final = range(2048, 30720)


def counting_loader() -> bytes:
    """Return the loader as a PE file."""
    code = Code(0)
    code.add("4883EC48 488B5A58 488B7230 488B7A60")  # rbx = runtime services; rsi = keyboard; rdi = boot services
    code.add("48C74424304E000000 48C744243801000000")  # the name N and the size 1; together also the vendor's GUID
    code.add("C644244030")  # the value '0'
    name_vendor_and_value = "488D4C2430 4889CA 488D442440 4889442420"
    code.label("count")
    code.add(f"{name_vendor_and_value} 4531C0 4C8D4C2438 FF5348")  # GetVariable
    code.add("FE442440")  # increment the value
    code.add(f"{name_vendor_and_value} 41B807000000 41B901000000 FF5358")  # SetVariable, non-volatile
    code.add("66BAF803 B040 EE 8A442440 EE")  # print @ and the value
    code.add("B901000000 488D5610 4C8D442428 FF5760")  # WaitForEvent
    code.add("4889F1 488D542428 FF5608")  # ReadKeyStroke
    code.jump(0xE9, "count", 4)
    head = struct.pack("<2s58xI4sHH12xHH", b"MZ", 64, b"PE", 0x8664, 1, 240, 0x22)
    head += struct.pack("<H2xI8xIIQII16xII4xH38xI128x", 0x20B, 512, 4096, 4096, 0, 4096, 512, 8192, 512, 10, 16)
    head += struct.pack("<8sIIII12xI", b".text", 512, 4096, 512, 512, 0x60000020)
    return head.ljust(BLOCK, b"\0") + code.assembled().ljust(BLOCK, b"\0")


def master_boot_record(code: bytes, kind: int = 0, *, active: bool = False) -> bytes:
    """Return a boot sector. Unless `kind` is 0, it has a partition that starts at block 1."""
    entry = struct.pack("<B3xB3xII", 0x80 * active, kind, 1, _BLOCKS - 1) if kind else b""
    return code.ljust(446, b"\0") + entry.ljust(64, b"\0") + SIGNATURE


def write_gpt_disk(file: Path, files: dict[str, bytes], kind: UUID = EFI_SYSTEM) -> Path:
    """Write a raw disk with one FAT partition that has `files`. This needs mtools."""
    entries = struct.pack("<16s16sQQ", kind.bytes_le, b"p" * 16, _PARTITION[0], _PARTITION[-1]).ljust(32 * BLOCK, b"\0")
    with file.open("wb") as disk:
        disk.write(master_boot_record(GIVE_UP, 0xEE))
        for own, other, table in (1, _BLOCKS - 1, 2), (_BLOCKS - 1, 1, _BLOCKS - 33):
            header = bytearray(struct.pack("<8sII8xQQQQ", b"EFI PART", 1 << 16, 92, own, other, 34, _BLOCKS - 34))
            header += struct.pack("<16sQIII", b"d" * 16, table, 128, 128, zlib.crc32(entries))
            struct.pack_into("<I", header, 16, zlib.crc32(header))
            disk.seek(own * BLOCK)
            disk.write(header.ljust(BLOCK, b"\0"))
            disk.seek(table * BLOCK)
            disk.write(entries)
    partition = ("-i", f"{file}@@{_PARTITION.start * BLOCK}")
    subprocess.run(["mformat", *partition, "-T", str(len(_PARTITION)), "-h", "64", "-s", "32", "::"], check=True)
    for folder in sorted({"EFI", *(str(PurePosixPath(path).parent) for path in files)}):
        subprocess.run(["mmd", *partition, f"::{folder}"], check=True)
    for path, data in files.items():
        subprocess.run(["mcopy", *partition, "-", f"::{path}"], input=data, check=True)
    return file


def write_iso(file: Path, *, bootable: bool = True) -> Path:
    """Write an ISO whose only file is boot code that prints `@D`."""
    code = bytes.fromhex("BAF803 B040 EE B044 EE F4 EBFD")
    iso = PyCdlib()
    iso.new()
    iso.add_fp(BytesIO(code), len(code), "/BOOT.;1")
    if bootable:
        iso.add_eltorito("/BOOT.;1")
    iso.write(str(file))
    iso.close()
    return file
