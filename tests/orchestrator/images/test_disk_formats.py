"""Other disk formats are detected, and either converted or refused with a command that converts them."""

import io
import os
import random
import struct
import subprocess
from pathlib import Path

import pytest
from click.testing import CliRunner

from frontends.cli.cluster.vhd import check
from model.cluster.vocabulary import BLOCK_BYTES
from model.errors import Failure
from model.storage import vhd
from orchestrator.images import vhd_file
from orchestrator.images.formats import DIFFERENCING, DYNAMIC, FIXED, detect
from tests.orchestrator.images.disk_files import MIB, changed, contents, dynamic, qemu_img, scattered
from tests.orchestrator.images.vhdx_files import METADATA_AT, SIZE, vhdx

FORMATS = {
    "vhdx": ("VHDX", DYNAMIC),
    "vmdk": ("VMDK", DYNAMIC),
    "vdi": ("VDI", DYNAMIC),
    "qcow2": ("QCOW2", DYNAMIC),
    "raw": ("raw", FIXED),
}


@pytest.mark.system
@pytest.mark.needs("qemu-img")
@pytest.mark.parametrize("driver", FORMATS)
def test_other_format_is_detected_and_read(tmp_path: Path, driver: str) -> None:
    """The conversion command in the remedy works too."""
    raw, file = tmp_path / "disk.img", tmp_path / f"a disk.{driver}"
    data = scattered(raw, SIZE)
    qemu_img("convert", "-f", "raw", "-O", driver, raw, file)
    found = vhd_file.format_of(file)
    assert ((found.name, found.kind), found.size, found.parent) == (FORMATS[driver], SIZE, "")
    assert contents(file) == data
    assert vhd_file.row(file)["vhd_format"] == found.name
    command = found.remedy(file).partition(": ")[2]
    subprocess.run(["/bin/sh", "-c", command], check=True, timeout=60)
    assert contents(tmp_path / "a disk-whole.vhd") == data


@pytest.mark.system
@pytest.mark.needs("qemu-img")
@pytest.mark.parametrize("driver", ["qcow2", "vmdk"])
def test_differencing_disk_is_read_with_its_parent(tmp_path: Path, driver: str) -> None:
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


@pytest.mark.system
@pytest.mark.needs("qemu-img")
def test_flat_vmdk_is_read_through_its_descriptor(tmp_path: Path) -> None:
    raw, file = tmp_path / "disk.img", tmp_path / "disk.vmdk"
    data = scattered(raw, SIZE)
    qemu_img("convert", "-f", "raw", "-O", "vmdk", "-o", "subformat=monolithicFlat", raw, file)
    found = vhd_file.format_of(file)
    assert (found.name, found.kind, found.size) == ("VMDK", FIXED, SIZE)
    assert contents(file) == data


@pytest.mark.system
@pytest.mark.needs("qemu-img")
@pytest.mark.parametrize("lost", [1024, 100_000])
@pytest.mark.parametrize("driver", ["qcow2", "vmdk", "vdi"])
def test_truncated_image_is_refused(tmp_path: Path, driver: str, lost: int) -> None:
    raw, file = tmp_path / "disk.img", tmp_path / f"disk.{driver}"
    scattered(raw, 8 * MIB)
    qemu_img("convert", "-f", "raw", "-O", driver, raw, file)
    os.truncate(file, file.stat().st_size - lost)
    with pytest.raises(Failure, match="truncated"):
        contents(file)


@pytest.mark.system
@pytest.mark.needs("qemu-img")
def test_split_vmdk_with_one_truncated_extent_is_refused(tmp_path: Path) -> None:
    first, second, file = tmp_path / "one.bin", tmp_path / "two.bin", tmp_path / "disk.vmdk"
    data = scattered(first, 2 * MIB) + scattered(second, MIB)
    file.write_text(
        '# Disk DescriptorFile\nversion=1\nCID=fffffffe\nparentCID=ffffffff\ncreateType="twoGbMaxExtentFlat"\n'
        'RW 4096 FLAT "one.bin" 0\nRW 2048 FLAT "two.bin" 0\n'
    )
    assert contents(file) == data
    os.truncate(second, MIB // 2)
    with pytest.raises(Failure, match=r"two\.bin is truncated"):
        contents(file)


@pytest.mark.system
@pytest.mark.needs("qemu-img")
@pytest.mark.parametrize(
    ("driver", "options"),
    [
        ("qcow2", ("-c",)),
        ("vmdk", ("-o", "subformat=streamOptimized")),
        ("vmdk", ("-o", "subformat=twoGbMaxExtentSparse")),
    ],
)
def test_compressed_or_split_image_is_not_taken_for_a_truncated_one(
    tmp_path: Path, driver: str, options: tuple[str, ...]
) -> None:
    raw, file = tmp_path / "disk.img", tmp_path / f"disk.{driver}"
    data = scattered(raw, SIZE)
    qemu_img("convert", "-f", "raw", "-O", driver, *options, raw, file)
    assert contents(file) == data


@pytest.mark.parametrize("name", ["disk.vhd", "DISK.VHDX", "disk.qcow2"])
def test_file_without_the_signature_of_its_extension_is_not_a_raw_disk(tmp_path: Path, name: str) -> None:
    file = tmp_path / name
    vhd_file.create(file, MIB)
    os.truncate(file, MIB // 2)
    with pytest.raises(Failure, match="truncated or damaged"):
        contents(file)


@pytest.mark.parametrize("signature", [b"vhdxfile", b"KDMV", b"QFI\xfb\0\0\0\3"])
def test_guest_data_does_not_decide_the_format_of_a_fixed_vhd_or_a_raw_disk(tmp_path: Path, signature: bytes) -> None:
    data = signature.ljust(MIB, b"\0")
    (tmp_path / "disk.vhd").write_bytes(data + vhd.make_footer(MIB // BLOCK_BYTES, bytes(16)))
    (tmp_path / "disk.raw").write_bytes(data)
    assert contents(tmp_path / "disk.vhd") == data
    assert vhd_file.format_of(tmp_path / "disk.raw").name == "raw"


def test_a_differencing_vhd_names_its_parent_and_how_to_merge(tmp_path: Path) -> None:
    """The parent's name is at offset 64 of the dynamic disk header, in big-endian UTF-16."""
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
    assert vhd_file.row(file)["parent_path"] == "parent.vhd"
    assert vhd_file.row(file)["problems"] == []
    checked = CliRunner().invoke(check, [str(file)])
    assert checked.exit_code == 0
    assert "an intact differencing VHD; its parent parent.vhd was not checked" in checked.output


def test_differencing_vhd_has_only_the_sectors_of_its_bitmaps(tmp_path: Path) -> None:
    file = tmp_path / "child.vhd"
    table = dynamic(file, size=MIB)
    for at in (0, -BLOCK_BYTES):
        changed(file, at, 60, struct.pack(">I", vhd.DIFFERENCING))
    with file.open("r+b") as opened:
        opened.seek(table[0] * BLOCK_BYTES)
        opened.write(b"\x60".ljust(BLOCK_BYTES, b"\0"))
    with vhd_file.opened_vhd(file) as image:
        assert list(image.extents()) == [(512, b"\1" * 1024)]


def test_differencing_vhdx_is_refused_with_convert_vhd_remedy(tmp_path: Path) -> None:
    """qemu-img cannot read it."""
    file = tmp_path / "child.avhdx"
    file.write_bytes(vhdx({}, parent="..\\disks\\parent.vhdx"))
    found = vhd_file.format_of(file)
    assert (found.name, found.kind, found.size, found.parent) == ("VHDX", DIFFERENCING, SIZE, "..\\disks\\parent.vhdx")
    with pytest.raises(Failure, match="without its parent") as refused:
        contents(file)
    assert "Convert-VHD" in refused.value.remedy


@pytest.mark.system
@pytest.mark.needs("qemu-img")
def test_nested_vhd_footer_is_excluded_from_disk(tmp_path: Path) -> None:
    """By default QEMU treats a fixed VHD as raw, so the converted disk ends with the old footer."""
    first, second, raw = tmp_path / "first.vhd", tmp_path / "second.vhd", tmp_path / "disk.img"
    data = scattered(raw, SIZE)
    vhd_file.create(first, SIZE)
    with first.open("r+b") as opened:
        opened.write(data)
    for options in ((), ("-o", "subformat=fixed,force_size=on"), ("-o", "subformat=fixed")):
        qemu_img("convert", "-O", "vpc", *options, first, second)
        assert contents(second) == data
        assert vhd_file.row(second)["problems"] == [vhd_file.COPIED]
        second.unlink()


def test_511_byte_footer_is_accepted(tmp_path: Path) -> None:
    """Before 2004, Virtual PC omitted the last byte, which is always 0."""
    file = tmp_path / "old.vhd"
    vhd_file.create(file, MIB)
    os.truncate(file, MIB + BLOCK_BYTES - 1)
    assert vhd_file.format_of(file).name == "VHD"
    assert vhd_file.problems(file) == []
    assert contents(file) == bytes(MIB)


@pytest.mark.system
@pytest.mark.needs("vhdiinfo", "7z")
def test_vhdiinfo_and_7z_read_created_vhd(tmp_path: Path) -> None:
    file = tmp_path / "new.vhd"
    vhd_file.create(file, 64 * MIB)
    commands = (["vhdiinfo", str(file)], ["7z", "l", str(file)])
    info, listed = (subprocess.run(command, capture_output=True, text=True, check=True).stdout for command in commands)
    assert "Fixed" in info
    assert "67108864 bytes" in info
    assert "Method = Fixed" in listed


def test_text_file_is_refused(tmp_path: Path) -> None:
    file = tmp_path / "notes.txt"
    file.write_text("buy milk")
    with pytest.raises(Failure, match="is not a virtual disk"):
        contents(file)


@pytest.mark.search
def test_format_is_detected_despite_damaged_headers() -> None:
    rng = random.Random(1)
    heads = (b"vhdxfile", b"KDMV", b"# Disk DescriptorFile", bytes(64) + b"\x7f\x10\xda\xbe", b"QFI\xfb\0\0\0\3")
    whole = vhdx({}, parent="p.vhdx")
    for head in heads:
        name = detect(io.BytesIO(head)).name
        assert name != "raw"
        for _ in range(50):
            assert detect(io.BytesIO(head + rng.randbytes(rng.randrange(2_000)))).name == name
    for _ in range(100):
        at = rng.choice((192 << 10, METADATA_AT, METADATA_AT + 65536)) + rng.randrange(120)
        damaged = whole[:at] + rng.randbytes(4) + whole[at + 4 :]
        assert detect(io.BytesIO(damaged)).name == "VHDX"
