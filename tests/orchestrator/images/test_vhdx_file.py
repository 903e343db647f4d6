"""A VHDX gives the data that Hyper-V would read, or an error."""

import contextlib
import random
from pathlib import Path

import pytest

from model.errors import Failure
from orchestrator.images import vhd_file
from tests.orchestrator.images.disk_files import contents, qemu_img
from tests.orchestrator.images.vhdx_files import (
    BAT_AT,
    DATA_AT,
    METADATA_AT,
    MIB,
    PARTIAL,
    PRESENT,
    ZERO,
    crashed_vhdx,
    log_entry,
    vhdx,
)

WRAPPED = log_entry(1, [1], tail=MIB - 4096)
LOGS = {
    "one entry": (log_entry(1, [0, 1]), b"AB"),
    "later entry wins": (log_entry(1, [0, 1]) + log_entry(2, [1]), b"\0B"),
    "torn last entry": (log_entry(1, [0, 1]) + log_entry(2, [1])[:4096], b"AB"),
    "older sequence follows": (log_entry(7, [1]) + log_entry(3, [0, 1], tail=8192), b"\0B"),
    "zeros": (log_entry(1, []), b"\0\0"),
    "entry wraps around": (WRAPPED[4096:].ljust(MIB - 4096, b"\0") + WRAPPED[:4096], b"\0B"),
    "no entry yet": (bytes(4096), b"A\0"),
}


@pytest.fixture
def file(tmp_path: Path) -> Path:
    return tmp_path / "disk.vhdx"


def extents(file: Path) -> list[tuple[int, bytes]]:
    with vhd_file.opened_vhdx(file) as disk:
        return list(disk.extents())


@pytest.mark.parametrize("case", LOGS)
def test_log_is_replayed_without_changing_the_file(file: Path, case: str) -> None:
    log, first_bytes = LOGS[case]
    file.write_bytes(crashed_vhdx(log))
    assert contents(file)[: 2 * MIB : MIB] == first_bytes
    assert file.read_bytes() == crashed_vhdx(log)


@pytest.mark.system
@pytest.mark.needs("qemu-img")
@pytest.mark.parametrize("case", [case for case in LOGS if case != "older sequence follows"])
def test_replayed_log_gives_the_disk_that_qemu_repairs(file: Path, case: str) -> None:
    """For the case that is left out, see findings/qemu-replays-a-stale-vhdx-log-entry.sh."""
    file.write_bytes(crashed_vhdx(LOGS[case][0]))
    raw = file.with_suffix(".raw")
    raw.write_bytes(contents(file))
    qemu_img("check", "-r", "all", file)
    assert "identical" in qemu_img("compare", "-F", "raw", file, raw)


@pytest.mark.system
@pytest.mark.needs("qemu-img")
def test_blocks_beyond_the_first_chunk_are_found(file: Path) -> None:
    raw = file.with_suffix(".raw")
    with raw.open("wb") as opened:
        opened.seek(9 << 30)
        opened.write(b"x" * 512)
    qemu_img("convert", "-f", "raw", "-O", "vhdx", "-o", "block_size=1M", raw, file)
    assert extents(file) == [(9 << 30, b"x" * 512)]


def test_differencing_disk_has_its_zero_blocks_and_the_sectors_of_its_bitmap(file: Path) -> None:
    file.write_bytes(vhdx({1: b"C", 3: ZERO}, parent="parent.vhdx", bitmap=bytes(256) + b"\x06"))
    assert extents(file) == [(MIB + 512, b"C" * 1024), (3 * MIB, bytes(MIB))]


def test_damaged_file_is_refused_with_the_reason(file: Path) -> None:
    damaged = {
        "no valid sequence": crashed_vhdx(log_entry(1, [0, 1])[:4096]),
        "shorter than its log": crashed_vhdx()[:-1],
        "beyond the end": vhdx({0: b"A"})[:-1],
        "overlap": vhdx({0: b"A", 1: DATA_AT | PRESENT}),
        "no sector bitmap": vhdx({0: DATA_AT | PARTIAL}),
        "both headers": vhdx({}).replace(b"head", b"dead"),
    }
    for reason, data in damaged.items():
        file.write_bytes(data)
        with pytest.raises(Failure, match=reason):
            contents(file)


@pytest.mark.search
def test_fuzzed_metadata_raises_only_failure(file: Path) -> None:
    chance = random.Random(1)
    original = vhdx({0: b"A", 1: ZERO}, parent="parent.vhdx", bitmap=b"\x0f")
    file.write_bytes(original)
    with file.open("r+b", buffering=0) as opened:
        for _ in range(300):
            at = opened.seek(chance.choice((METADATA_AT, METADATA_AT + 65536, BAT_AT)) + chance.randrange(200))
            opened.write(chance.randbytes(2))
            with contextlib.suppress(Failure):
                extents(file)
            opened.seek(at)
            opened.write(original[at : at + 2])
