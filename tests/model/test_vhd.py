"""Creation and validation of VHD footers."""

import subprocess
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from model.cluster.vocabulary import BLOCK_BYTES
from model.storage import vhd


def _footer(lun_blocks: int = 20_481) -> bytes:
    return vhd.make_footer(lun_blocks - 1, vhd.disk_id("D1"))


def test_footer_layout_matches_specification() -> None:
    footer = _footer()
    assert len(footer) == 512
    assert footer[0:8] == b"conectix"
    assert footer[8:12] == bytes([0, 0, 0, 2])
    assert footer[12:16] == bytes([0, 1, 0, 0])
    assert footer[16:24] == b"\xff" * 8
    assert footer[28:32] == b"win "
    assert footer[36:40] == b"Wi2k"
    assert footer[40:48] == footer[48:56] == (20_480 * 512).to_bytes(8, "big")
    assert footer[60:64] == bytes([0, 0, 0, 2])
    assert footer[68:84] == vhd.disk_id("D1")
    assert footer[84:] == bytes(428)


@pytest.mark.parametrize(
    ("mebibytes", "expected"),
    [
        (10, (301, 4, 17)),
        (127, (1019, 15, 17)),
        (1024, (2080, 16, 63)),
        (64 * 1024, (32_896, 16, 255)),
        (2040 * 1024, (65_535, 16, 255)),
    ],
)
def test_geometry_matches_specification(mebibytes: int, expected: tuple[int, int, int]) -> None:
    """The expected values were computed by hand from the specification's appendix."""
    assert vhd.geometry(mebibytes * 2048) == expected


@given(at=st.integers(0, 511), bit=st.integers(0, 7))
def test_flipped_bit_invalidates_footer(at: int, bit: int) -> None:
    footer = bytearray(_footer())
    footer[at] ^= 1 << bit
    assert vhd.footer_problem(bytes(footer), 20_481) is not None


@given(blocks=st.integers(2, 1 << 24), vm=st.text(max_size=40))
def test_footer_is_valid_only_for_its_lun_size(blocks: int, vm: str) -> None:
    lba = blocks - 1
    footer = vhd.make_footer(lba, vhd.disk_id(vm))
    assert lba == blocks - 1
    assert vhd.footer_problem(footer, blocks) is None
    problem = vhd.footer_problem(footer, blocks + 1)
    assert problem is not None
    assert "bytes" in problem


def test_blank_footer_is_called_missing() -> None:
    problem = vhd.footer_problem(bytes(BLOCK_BYTES), 100)
    assert problem is not None
    assert "footer is missing" in problem


@pytest.mark.system
@pytest.mark.needs("qemu-img")
def test_qemu_reads_exact_disk_size(tmp_path: Path) -> None:
    """QEMU must not round the size to the geometry."""
    image = tmp_path / "D1.vhd"
    with image.open("wb") as file:
        file.truncate(20_480 * 512)
        file.seek(20_480 * 512)
        file.write(_footer())
    done = subprocess.run(
        ["qemu-img", "info", "-f", "vpc", image], capture_output=True, text=True, check=True, timeout=30
    )
    assert f"({20_480 * 512} bytes)" in done.stdout
