"""VHD files: interoperability with QEMU, and detection of damage."""

import json
import struct
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from model.cluster.vocabulary import BLOCK_BYTES
from model.errors import Exit, Failure
from model.storage import vhd
from orchestrator.images import vhd_file
from tests.orchestrator.images.disk_files import MIB, changed, contents, dynamic, qemu_img, scattered

ODD = (1_954, 20_481, 204_801, 2_097_153, 66_059_281)
"""Disk sizes, in blocks, that no CHS geometry can express."""


def size_in_qemu(file: Path) -> int:
    return int(json.loads(qemu_img("info", "-f", "vpc", "--output=json", file))["virtual-size"])


@pytest.mark.system
@pytest.mark.needs("qemu-img")
@pytest.mark.parametrize("blocks", ODD)
def test_qemu_reports_exact_size_of_created_vhd(tmp_path: Path, blocks: int) -> None:
    """QEMU trusts our creator application, so it does not truncate the disk to its geometry."""
    file = tmp_path / "new.vhd"
    vhd_file.create(file, blocks * BLOCK_BYTES)
    cylinders, heads, per_track = vhd.geometry(blocks)
    assert cylinders * heads * per_track < blocks
    assert size_in_qemu(file) == blocks * BLOCK_BYTES
    assert vhd_file.problems(file) == []


@pytest.mark.system
@pytest.mark.needs("qemu-img")
def test_qemu_converts_fixed_vhd_including_last_block(tmp_path: Path) -> None:
    file, raw, back = tmp_path / "D1.vhd", tmp_path / "D1.raw", tmp_path / "back.raw"
    data = scattered(raw, 20_481 * BLOCK_BYTES)
    vhd_file.create(file, len(data))
    with file.open("r+b") as opened:
        opened.write(data)
    qemu_img("convert", "-f", "vpc", "-O", "raw", file, back)
    assert back.read_bytes() == data == contents(file)
    assert "identical" in qemu_img("compare", "-s", "-f", "vpc", "-F", "raw", file, raw)


@pytest.mark.system
@pytest.mark.needs("qemu-img")
@pytest.mark.parametrize("options", ["subformat=dynamic", "subformat=dynamic,force_size=on", "subformat=fixed"])
def test_vhd_written_by_qemu_reads_same_as_in_qemu(tmp_path: Path, options: str) -> None:
    raw, file, back = tmp_path / "disk.raw", tmp_path / "disk.vhd", tmp_path / "back.raw"
    data = scattered(raw, 33 * MIB)
    qemu_img("convert", "-f", "raw", "-O", "vpc", "-o", options, raw, file)
    qemu_img("convert", "-f", "vpc", "-O", "raw", file, back)
    found = contents(file)
    assert found[: len(data)] == data
    assert found == back.read_bytes()
    assert vhd_file.problems(file) == []


@pytest.mark.system
@pytest.mark.needs("qemu-img")
@pytest.mark.parametrize("creator", [b"win ", b"vpc ", b"qemu", b"qem2", b"tap\0", b"what"])
def test_qemu_size_is_predicted_for_each_creator(tmp_path: Path, creator: bytes) -> None:
    """For creators that it does not trust, QEMU uses the geometry and loses the end of the disk."""
    file = tmp_path / "disk.vhd"
    vhd_file.create(file, 20_481 * BLOCK_BYTES)
    changed(file, -BLOCK_BYTES, 28, creator)
    found = vhd_file.row(file)
    assert found["size"] == 20_481 * BLOCK_BYTES
    assert found["qemu_size"] == size_in_qemu(file)


def test_a_sector_that_was_never_written_reads_as_zeros(tmp_path: Path) -> None:
    """The sector bitmap decides, whatever data the file holds for that sector."""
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


def test_each_kind_of_damage_is_reported(tmp_path: Path) -> None:
    file = tmp_path / "disk.vhd"

    def assert_reported(text: str) -> None:
        assert text in " ".join(vhd_file.problems(file))
        with pytest.raises(Failure) as refused, vhd_file.opened(file):
            pass
        assert (refused.value.status, bool(refused.value.remedy)) == (Exit.REFUSED, True)

    table = dynamic(file)
    whole = file.read_bytes()
    for number, sector, text in (
        (1, table[0], "block 1 overlaps block 0"),
        (1, 1, "block 1 overlaps the table"),
        (1, 1 << 30, "block 1 extends beyond the end of the file"),
    ):
        file.write_bytes(whole[: 1536 + 4 * number] + struct.pack(">I", sector) + whole[1540 + 4 * number :])
        assert_reported(text)
    file.write_bytes(whole[:-2])
    assert_reported("the backup footer is intact")
    file.write_bytes(whole[:600] + b"x" + whole[601:])
    assert_reported("header of the dynamic disk is damaged")
    file.write_bytes(b"x" + whole[1:])
    assert_reported("the backup footer differs")
    file.write_bytes(whole)
    changed(file, 512, 32, struct.pack(">I", 3), mark=36, length=1024)
    assert_reported("invalid block size of 3 bytes")
    changed(file, 512, 32, struct.pack(">I", 128 << 10), mark=36, length=1024)
    assert_reported("too small for the disk's 64 blocks")
    file.write_bytes(whole)
    for at in (0, -BLOCK_BYTES):
        changed(file, at, 60, struct.pack(">I", vhd.DIFFERENCING))
    assert vhd_file.problems(file) == []
    file.write_bytes(whole[-BLOCK_BYTES * 9 :])
    changed(file, -BLOCK_BYTES, 60, struct.pack(">I", vhd.FIXED))
    assert_reported("but the file has 4096")
    file.write_bytes(b"no disk")
    assert_reported("does not end with a valid footer")


@settings(max_examples=150, deadline=None)
@given(st.data())
def test_damaged_header_or_table_is_refused_or_fully_readable(
    tmp_path_factory: pytest.TempPathFactory, data: st.DataObject
) -> None:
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


def test_create_refuses_existing_file_and_invalid_size(tmp_path: Path) -> None:
    file = tmp_path / "disk.vhd"
    vhd_file.create(file, MIB)
    with pytest.raises(Failure, match="already exists"):
        vhd_file.create(file, 2 * MIB)
    with pytest.raises(Failure, match="not a valid VHD size"):
        vhd_file.create(tmp_path / "other.vhd", MIB + 1)
    assert [path.name for path in tmp_path.iterdir()] == ["disk.vhd"]
    assert file.stat().st_size == MIB + BLOCK_BYTES
