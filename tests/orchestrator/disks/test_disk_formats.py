"""Virtual disks of other makers: named, converted, or refused with the one command that makes them usable."""

from __future__ import annotations

import io
import os
import random
import shutil
import struct
import subprocess
from pathlib import Path
from uuid import UUID

import pytest
from click.testing import CliRunner

from frontends.cli.cluster.vhd import check
from model.cluster.vocabulary import BLOCK_BYTES
from model.storage import vhd
from orchestrator.disks import vhd_file
from orchestrator.disks.vhd_file import DIFFERENCING, DYNAMIC, FIXED
from orchestrator.errors import Failure
from tests.orchestrator.disks.test_vhd_file import MIB, changed, contents, dynamic, qemu_img, scattered

SIZE = 5 * MIB
FORMATS = {
    "vhdx": ("VHDX", DYNAMIC),
    "vmdk": ("VMDK", DYNAMIC),
    "vdi": ("VDI", DYNAMIC),
    "qcow2": ("QCOW2", DYNAMIC),
    "raw": ("raw", FIXED),
}


def tool(name: str, package: str) -> str:
    """A program of the machine."""
    found = shutil.which(name)
    if found is None:
        pytest.skip(f"{name} is not installed (package {package})")
    return found


@pytest.mark.parametrize("driver", FORMATS)
def test_a_disk_of_another_format_is_named_and_read(tmp_path: Path, driver: str) -> None:
    """What QEMU wrote is known by its first bytes, and read through qemu-img, block for block."""
    raw, file = tmp_path / "disk.img", tmp_path / f"a disk.{driver}"
    data = scattered(raw, SIZE)
    qemu_img("convert", "-f", "raw", "-O", driver, raw, file)
    found = vhd_file.format_of(file)
    assert ((found.name, found.kind), found.size, found.parent) == (FORMATS[driver], SIZE, "")
    assert contents(file) == data
    assert vhd_file.row(file)["VhdFormat"] == found.name
    command = found.remedy(file).partition(": ")[2]
    subprocess.run(["/bin/sh", "-c", command], check=True, timeout=60)
    assert contents(tmp_path / "a disk-whole.vhd") == data


@pytest.mark.parametrize("driver", ["qcow2", "vmdk"])
def test_a_difference_is_read_with_the_parent_it_names(tmp_path: Path, driver: str) -> None:
    """The disk is what both say together."""
    raw, parent, child = tmp_path / "disk.img", tmp_path / f"parent.{driver}", tmp_path / f"child.{driver}"
    data = scattered(raw, SIZE)
    qemu_img("convert", "-f", "raw", "-O", driver, raw, parent)
    qemu_img("create", "-f", driver, "-b", parent.name, "-F", driver, child)
    found = vhd_file.format_of(child)
    assert (found.kind, found.parent) == (DIFFERENCING, parent.name)
    assert contents(child) == data
    parent.unlink()
    with pytest.raises(Failure, match="qemu-img cannot convert"):
        contents(child)


def test_a_flat_vmdk_is_two_files(tmp_path: Path) -> None:
    """The descriptor names the disk's size and where it lies."""
    raw, file = tmp_path / "disk.img", tmp_path / "disk.vmdk"
    data = scattered(raw, SIZE)
    qemu_img("convert", "-f", "raw", "-O", "vmdk", "-o", "subformat=monolithicFlat", raw, file)
    found = vhd_file.format_of(file)
    assert (found.name, found.kind, found.size) == ("VMDK", FIXED, SIZE)
    assert contents(file) == data


def test_a_differencing_vhd_names_its_parent_and_how_to_merge(tmp_path: Path) -> None:
    """Specification, dynamic disk header: the parent's name in UTF-16, big-endian, 64 bytes in."""
    file = tmp_path / "child.vhd"
    dynamic(file)
    for at in (0, -BLOCK_BYTES):
        changed(file, at, 60, struct.pack(">I", vhd.DIFFERENCING))
    changed(file, BLOCK_BYTES, 64, "parent.vhd".encode("utf-16-be"), mark=36, length=1024)
    found = vhd_file.format_of(file)
    assert (found.kind, found.parent) == (DIFFERENCING, "parent.vhd")
    with pytest.raises(Failure) as refused:
        contents(file)
    assert f"Convert-VHD {file} {tmp_path / 'child-whole.vhd'} -VHDType Fixed" in refused.value.remedy
    assert vhd_file.row(file)["ParentPath"] == "parent.vhd"
    assert vhd_file.row(file)["Problems"] == []
    checked = CliRunner().invoke(check, [str(file)])
    assert checked.exit_code == 0
    assert "an intact differencing VHD; its parent parent.vhd was not checked" in checked.output


def vhdx(parent: str) -> bytes:
    """The metadata of a VHDX that is a difference to `parent`, as [MS-VHDX] 2.2.3 and 2.6 lay it out."""
    guids = ("caa16737-fa36-4d43-b3b6-33f0aa44e76b", "2fa54224-cd1b-4876-b211-5dbed83bf4b8",
             "a8d35f2d-b30b-454d-abf7-d3d84834ab0c")  # fmt: skip
    key, value = "relative_path".encode("utf-16-le"), parent.encode("utf-16-le")
    locator = bytes(18) + struct.pack("<HIIHH", 1, 32, 32 + len(key), len(key), len(value)) + key + value
    items = (struct.pack("<II", MIB, 2), struct.pack("<Q", SIZE), locator)
    table, data = b"", b""
    for guid, item in zip(guids, items, strict=True):
        table += UUID(guid).bytes_le + struct.pack("<III4x", 65536 + len(data), len(item), 0)
        data += item
    metadata = (struct.pack("<8s2xH20x", b"metadata", len(items)) + table).ljust(65536, b"\0") + data
    region = UUID("8b7ca206-4790-4b9a-b8fe-575f050f886e").bytes_le + struct.pack("<QII", MIB, MIB, 1)
    regions = struct.pack("<4sIII", b"regi", 0, 1, 0) + region
    return (b"vhdxfile".ljust(192 << 10, b"\0") + regions).ljust(MIB, b"\0") + metadata


def test_a_differencing_vhdx_is_merged_where_hyper_v_is(tmp_path: Path) -> None:
    """qemu-img cannot read it: the command is one of Hyper-V's."""
    file = tmp_path / "child.avhdx"
    file.write_bytes(vhdx("..\\disks\\parent.vhdx"))
    found = vhd_file.format_of(file)
    assert (found.name, found.kind, found.size, found.parent) == ("VHDX", DIFFERENCING, SIZE, "..\\disks\\parent.vhdx")
    with pytest.raises(Failure, match="the difference to") as refused:
        contents(file)
    assert "Convert-VHD" in refused.value.remedy


def test_the_footer_of_another_vhd_is_no_part_of_the_disk(tmp_path: Path) -> None:
    """QEMU takes a fixed VHD for a raw disk unless told otherwise, and what it makes of it ends with the old footer."""
    first, second, raw = tmp_path / "first.vhd", tmp_path / "second.vhd", tmp_path / "disk.img"
    data = scattered(raw, SIZE)
    vhd_file.create(first, SIZE)
    with first.open("r+b") as opened:
        opened.write(data)
    for options in ((), ("-o", "subformat=fixed,force_size=on"), ("-o", "subformat=fixed")):
        qemu_img("convert", "-O", "vpc", *options, first, second)
        assert contents(second) == data
        assert vhd_file.row(second)["Problems"] == [vhd_file.COPIED]
        second.unlink()


def test_a_footer_of_511_bytes_is_one(tmp_path: Path) -> None:
    """Virtual PC of before 2004 left out the last byte, which is always 0."""
    file = tmp_path / "old.vhd"
    vhd_file.create(file, MIB)
    os.truncate(file, MIB + BLOCK_BYTES - 1)
    assert vhd_file.format_of(file).name == "VHD"
    assert vhd_file.problems(file) == []
    assert contents(file) == bytes(MIB)


def test_other_tools_open_what_is_made_here(tmp_path: Path) -> None:
    """vhdiinfo and 7z know it for a fixed VHD of its size."""
    file = tmp_path / "new.vhd"
    vhd_file.create(file, 64 * MIB)
    asked = ([tool("vhdiinfo", "libvhdi-utils"), str(file)], [tool("7z", "p7zip-full"), "l", str(file)])
    info, listed = (subprocess.run(each, capture_output=True, text=True, check=True).stdout for each in asked)
    assert "Fixed" in info
    assert "67108864 bytes" in info
    assert "Method = Fixed" in listed


def test_a_file_that_is_no_disk_is_refused(tmp_path: Path) -> None:
    """Bad input: notes are no raw disk."""
    file = tmp_path / "notes.txt"
    file.write_text("buy milk")
    with pytest.raises(Failure, match="is no virtual disk"):
        contents(file)


def test_no_damage_makes_the_reader_of_headers_fall_over() -> None:
    """Bad input: whatever follows the first bytes of a format, it is still named, and nothing else happens."""
    dice = random.Random(1)
    heads = (b"vhdxfile", b"KDMV", b"# Disk DescriptorFile", bytes(64) + b"\x7f\x10\xda\xbe", b"QFI\xfb\0\0\0\3")
    whole = vhdx("p.vhdx")
    for head in heads:
        name = vhd_file.recognised(io.BytesIO(head)).name
        assert name != "raw"
        for _ in range(50):
            assert vhd_file.recognised(io.BytesIO(head + dice.randbytes(dice.randrange(2_000)))).name == name
    for _ in range(100):
        at = dice.choice((192 << 10, MIB, MIB + 65536)) + dice.randrange(120)
        damaged = whole[:at] + dice.randbytes(4) + whole[at + 4 :]
        assert vhd_file.recognised(io.BytesIO(damaged)).name == "VHDX"
