"""VHD files: those made here are read by QEMU with their exact size, and those QEMU makes are read here."""

from __future__ import annotations

import json
import os
import random
import shutil
import struct
import subprocess
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from model.cluster.vocabulary import BLOCK_BYTES
from model.storage import vhd
from orchestrator.disks import vhd_file
from orchestrator.errors import Exit, Failure

MIB = 1 << 20
ODD = (1_954, 20_481, 204_801, 2_097_153, 66_059_281)
"""Blocks of disks whose size no geometry expresses."""


def qemu_img(*command: str | Path) -> str:
    tool = shutil.which("qemu-img")
    if tool is None:
        pytest.skip("qemu-img is not installed (package qemu-utils)")
    return subprocess.run([tool, *command], capture_output=True, text=True, check=True, timeout=60).stdout


def size_in_qemu(file: Path) -> int:
    return int(json.loads(qemu_img("info", "-f", "vpc", "--output=json", file))["virtual-size"])


def contents(file: Path) -> bytes:
    """All of a disk, in pieces that do not fit its blocks."""
    with vhd_file.opened(file) as image:
        return b"".join(image.read(at, min(4_099, image.blocks - at)) for at in range(0, image.blocks, 4_099))


def scattered(file: Path, size: int) -> bytes:
    """A raw disk with something here and there, the last block among it."""
    dice = random.Random(size)
    data = bytearray(size)
    for at in (0, size - 512, *(dice.randrange(size // 512) * 512 for _ in range(20))):
        data[at : at + 512] = dice.randbytes(512)
    file.write_bytes(data)
    return bytes(data)


@pytest.mark.parametrize("blocks", ODD)
def test_qemu_has_the_exact_size_of_what_is_made_here(tmp_path: Path, blocks: int) -> None:
    """The creator application is one that QEMU trusts: a disk is not cut to its geometry."""
    file = tmp_path / "new.vhd"
    vhd_file.create(file, blocks * BLOCK_BYTES)
    cylinders, heads, per_track = vhd.geometry(blocks)
    assert cylinders * heads * per_track < blocks
    assert size_in_qemu(file) == blocks * BLOCK_BYTES
    assert vhd_file.problems(file) == []


def test_qemu_converts_a_fixed_disk_to_the_last_block(tmp_path: Path) -> None:
    """Another tool finds in a file what was put there, none of it missing."""
    file, raw, back = tmp_path / "D1.vhd", tmp_path / "D1.raw", tmp_path / "back.raw"
    data = scattered(raw, 20_481 * BLOCK_BYTES)
    vhd_file.create(file, len(data))
    with file.open("r+b") as opened:
        opened.write(data)
    qemu_img("convert", "-f", "vpc", "-O", "raw", file, back)
    assert back.read_bytes() == data == contents(file)
    assert "identical" in qemu_img("compare", "-s", "-f", "vpc", "-F", "raw", file, raw)


@pytest.mark.parametrize("options", ["subformat=dynamic", "subformat=dynamic,force_size=on", "subformat=fixed"])
def test_what_qemu_made_is_read_as_qemu_reads_it(tmp_path: Path, options: str) -> None:
    """Dynamic and fixed disks of another creator, with blocks that are there and blocks that are not."""
    raw, file, back = tmp_path / "disk.raw", tmp_path / "disk.vhd", tmp_path / "back.raw"
    data = scattered(raw, 33 * MIB)
    qemu_img("convert", "-f", "raw", "-O", "vpc", "-o", options, raw, file)
    qemu_img("convert", "-f", "vpc", "-O", "raw", file, back)
    found = contents(file)
    assert found[: len(data)] == data
    assert found == back.read_bytes()
    assert vhd_file.problems(file) == []


@pytest.mark.parametrize("creator", [b"win ", b"vpc ", b"qemu", b"qem2", b"tap\0", b"what"])
def test_the_size_that_qemu_makes_of_a_disk_is_told(tmp_path: Path, creator: bytes) -> None:
    """Of creators it does not trust, QEMU takes the geometry, and the end of the disk is missing."""
    file = tmp_path / "disk.vhd"
    vhd_file.create(file, 20_481 * BLOCK_BYTES)
    changed(file, -BLOCK_BYTES, 28, creator)
    found = vhd_file.row(file)
    assert found["Size"] == 20_481 * BLOCK_BYTES
    assert found["QemuSize"] == size_in_qemu(file)


def changed(file: Path, at: int, field: int, value: bytes, mark: int = 64, length: int = BLOCK_BYTES) -> None:
    """Change a field of a footer or header and set its checksum right."""
    with file.open("r+b") as opened:
        start = opened.seek(at, os.SEEK_END if at < 0 else os.SEEK_SET)
        block = bytearray(opened.read(length))
        block[field : field + len(value)] = value
        block[mark : mark + 4] = bytes(4)
        block[mark : mark + 4] = struct.pack(">I", ~sum(block) & 0xFFFF_FFFF)
        opened.seek(start)
        opened.write(block)


def dynamic(file: Path, size: int = 8 * MIB, block: int = 512 << 10) -> list[int]:
    """A dynamic disk whose every second block is there, full of its number; returns the first sectors of its blocks."""
    count = size // block
    footer = bytearray(vhd.make_footer(size // BLOCK_BYTES, bytes(16)))
    footer[16:24], footer[60:64], footer[64:68] = struct.pack(">Q", 512), struct.pack(">I", vhd.DYNAMIC), bytes(4)
    footer[64:68] = struct.pack(">I", ~sum(footer) & 0xFFFF_FFFF)
    header = bytearray(
        struct.pack(">8sQQIIII", b"cxsparse", 2**64 - 1, 1536, 0x10000, count, block, 0).ljust(1024, b"\0")
    )
    header[36:40] = struct.pack(">I", ~sum(header) & 0xFFFF_FFFF)
    each = 1 + block // BLOCK_BYTES
    table = [4 + number // 2 * each if number % 2 == 0 else 0xFFFF_FFFF for number in range(count)]
    blocks = b"".join(b"\xff" * 128 + bytes(384) + bytes((number + 1,)) * block for number in range(0, count, 2))
    file.write_bytes(footer + header + struct.pack(f">{count}I", *table).ljust(512, b"\xff") + blocks + footer)
    return table


def test_a_sector_that_was_never_written_reads_as_zeros(tmp_path: Path) -> None:
    """Specification, sector bitmap: what lies in the file under a bit that is not set is no data."""
    file = tmp_path / "disk.vhd"
    table = dynamic(file)
    assert vhd_file.problems(file) == []
    before = contents(file)
    assert before[: 1 * MIB] == b"\1" * (512 << 10) + bytes(512 << 10)
    with file.open("r+b") as opened:
        opened.seek(table[2] * BLOCK_BYTES + 1)
        opened.write(bytes([0b1101_1111]))
    wanted = bytearray(before)
    wanted[MIB + 10 * BLOCK_BYTES : MIB + 11 * BLOCK_BYTES] = bytes(BLOCK_BYTES)
    assert contents(file) == wanted


def test_each_damage_is_told_by_name(tmp_path: Path) -> None:
    """Refused with a reason: a table that points nowhere, a file that was cut short, a disk without its parent."""
    file = tmp_path / "disk.vhd"

    def told(text: str) -> None:
        assert text in " ".join(vhd_file.problems(file))
        with pytest.raises(Failure) as refused, vhd_file.opened(file):
            pass
        assert (refused.value.status, bool(refused.value.remedy)) == (Exit.REFUSED, True)

    table = dynamic(file)
    whole = file.read_bytes()
    for number, sector, text in (
        (1, table[0], "block 1 lies over block 0"),
        (1, 1, "block 1 lies over the table"),
        (1, 1 << 30, "block 1 lies behind the end of the file"),
    ):
        file.write_bytes(whole[: 1536 + 4 * number] + struct.pack(">I", sector) + whole[1540 + 4 * number :])
        told(text)
    file.write_bytes(whole[:-2])
    told("the copy at its beginning is whole")
    file.write_bytes(whole[:600] + b"x" + whole[601:])
    told("header of the dynamic disk is damaged")
    file.write_bytes(b"x" + whole[1:])
    told("the copy of its footer at its beginning differs")
    file.write_bytes(whole)
    changed(file, 512, 32, struct.pack(">I", 3), mark=36, length=1024)
    told("its blocks have 3 bytes")
    changed(file, 512, 32, struct.pack(">I", 128 << 10), mark=36, length=1024)
    told("no room for the 64 blocks")
    file.write_bytes(whole)
    for at in (0, -BLOCK_BYTES):
        changed(file, at, 60, struct.pack(">I", vhd.DIFFERENCING))
    assert vhd_file.problems(file) == []
    file.write_bytes(whole[-BLOCK_BYTES * 9 :])
    changed(file, -BLOCK_BYTES, 60, struct.pack(">I", vhd.FIXED))
    told("and there are 4096")
    file.write_bytes(b"no disk")
    told("does not end with a whole footer")


@settings(max_examples=150, deadline=None)
@given(st.data())
def test_no_damage_makes_the_reader_fall_over(tmp_path_factory: pytest.TempPathFactory, data: st.DataObject) -> None:
    """Bad input: whatever is in header and table, a file is refused or read to its end."""
    file = tmp_path_factory.mktemp("vhd") / "disk.vhd"
    dynamic(file, size=2 * MIB)
    changed(file, 512, data.draw(st.integers(8, 35)), data.draw(st.binary(max_size=8)), mark=36, length=1024)
    with file.open("r+b") as opened:
        opened.seek(1536 + data.draw(st.integers(0, 16)))
        opened.write(data.draw(st.binary(max_size=8)))
    if vhd_file.problems(file):
        with pytest.raises(Failure):
            contents(file)
    else:
        assert len(contents(file)) == 2 * MIB


def test_a_file_that_is_there_is_not_written_over(tmp_path: Path) -> None:
    """Making a disk never costs one."""
    file = tmp_path / "disk.vhd"
    vhd_file.create(file, MIB)
    with pytest.raises(Failure, match="is there already"):
        vhd_file.create(file, 2 * MIB)
    with pytest.raises(Failure, match="no size of a VHD"):
        vhd_file.create(tmp_path / "other.vhd", MIB + 1)
    assert [path.name for path in tmp_path.iterdir()] == ["disk.vhd"]
    assert file.stat().st_size == MIB + BLOCK_BYTES
