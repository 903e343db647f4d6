"""A written VHD or VHDX reads back the same, also in 7-Zip. libvhdi misreads chains, and qemu-img opens none."""

from pathlib import Path
from uuid import UUID

import pytest

from model.errors import Failure
from model.values import replace
from orchestrator.images import disk_file
from orchestrator.images.disk_file import DiskFile, ParentLocator
from tests.orchestrator.images.disk_files import extracted_by_7z
from tests.orchestrator.images.vhdx_files import MIB, crashed_vhdx

FORMATS = pytest.mark.parametrize(("suffix", "sector"), [(".vhd", 512), (".vhdx", 512), (".vhdx", 4096)])
SIZE = 7 * MIB


def layer(number: int, suffix: str, sector: int) -> DiskFile:
    """Describe a disk whose parent, unless it is the first, has the previous number as its name."""
    name = f"{number - 1}{suffix}"
    return DiskFile(
        is_vhdx=suffix == ".vhdx",
        is_fixed=False,
        size=SIZE,
        block_size=2 * MIB,
        logical_sector=sector,
        physical_sector=sector,
        id=UUID(int=number + 100 if suffix == ".vhdx" else number),
        data_write_id=UUID(int=number),
        parent=ParentLocator((UUID(int=number - 1),), rf".\{name}", rf"C:\Gone\{name}") if number > 1 else None,
    )


def read(file: Path) -> tuple[DiskFile, list[tuple[int, bytes]]]:
    with disk_file.opened(file) as (disk, extents):
        return disk, list(extents)


@FORMATS
def test_child_keeps_its_description_and_exactly_its_own_sectors(tmp_path: Path, suffix: str, sector: int) -> None:
    file = tmp_path / f"child{suffix}"
    disk = replace(layer(2, suffix, sector), size=40 << 30)
    extents = [(sector, b"A" * sector), (9 * sector, bytes(sector)), (disk.size - sector, b"B" * sector)]
    disk_file.write(file, disk, extents)
    disk_file.extend(file, 20 * MIB)
    assert read(file) == (disk, extents)
    assert file.stat().st_size == 20 * MIB


def test_data_beyond_the_disk_is_refused(tmp_path: Path) -> None:
    with pytest.raises(Failure, match="beyond"):
        disk_file.write(tmp_path / "disk.vhd", layer(1, ".vhd", 512), [(SIZE, bytes(512))])


def test_new_data_write_id_keeps_the_log(tmp_path: Path) -> None:
    file = tmp_path / "disk.vhdx"
    file.write_bytes(crashed_vhdx())
    disk, extents = read(file)
    disk_file.set_data_write_id(file, UUID(int=7))
    assert read(file) == (replace(disk, data_write_id=UUID(int=7)), extents)


@pytest.mark.system
@pytest.mark.needs("7z")
@pytest.mark.parametrize("is_fixed", [False, True])
@FORMATS
def test_7z_reads_each_disk_of_a_chain(tmp_path: Path, suffix: str, sector: int, is_fixed: bool) -> None:
    writes: list[list[tuple[int, bytes]]] = [
        [(0, b"A" * 5 * MIB)],
        [(sector, bytes(sector)), (2 * MIB - sector, b"B" * 3 * sector)],
        [],
        [(4 * MIB, bytes(2 * MIB)), (SIZE - sector, b"C" * sector)],
    ]
    expected = bytearray(SIZE)
    for number, extents in enumerate(writes, 1):
        file = tmp_path / f"{number}{suffix}"
        disk_file.write(file, replace(layer(number, suffix, sector), is_fixed=is_fixed and number == 1), extents)
        for offset, data in extents:
            expected[offset : offset + len(data)] = data
        assert extracted_by_7z(file) == expected, number
