"""Which images a lab accepts, and the disks that it gives them."""

from pathlib import Path

import pytest

from model.cluster.guest_setup import GuestSetup
from model.cluster.vocabulary import BLOCK_BYTES
from model.errors import Exit, Failure
from model.lab import lab_file
from model.lab.lab import Lab
from orchestrator.images.bootable import plan_boot
from orchestrator.images.disk_sizes import with_image_disks
from tests.orchestrator.images.disk_files import MIB, bootable_vhd, qemu_img


def lab_with(folder: Path, disk: str = 'volume = "Volume1"', volume_size: str = "256 MiB") -> Lab:
    file = folder / "lab.toml"
    file.write_text(f"""
        cluster = {{ name = "REAL" }}
        node = [{{ name = "HV-1" }}]
        lun = [{{ id = 1, size = "256 MiB" }}, {{ id = 2, size = "32 MiB" }}]
        volume = [{{ name = "Volume1", lun = 1, size = "{volume_size}" }}]
        vm = [{{ name = "DB", image = "db.vhd", {disk} }}, {{ name = "D1", volume = "Volume1", size = "1 MiB" }}]
        """)
    return lab_file.load(file)


@pytest.mark.parametrize(("size", "seen_mib"), [("", 100), (', size = "100 MiB"', 100), (', size = "120 MiB"', 120)])
def test_guest_sees_the_given_size_or_that_of_its_image(tmp_path: Path, size: str, seen_mib: int) -> None:
    bootable_vhd(tmp_path / "db.vhd", 100 * MIB)
    real, other = (vm.role.disk.extent for vm in with_image_disks(lab_with(tmp_path, f'volume = "Volume1"{size}')).vms)
    assert real is not None
    assert other is not None
    assert (real.disk_blocks - 1) * BLOCK_BYTES == seen_mib * MIB
    assert (other.first, other.disk_blocks * BLOCK_BYTES) == (real.end, MIB)


def test_dynamic_disk_may_be_larger_than_its_volume_and_data_disks_follow_it(tmp_path: Path) -> None:
    bootable_vhd(tmp_path / "db.vhd", 127 << 30)
    keys = 'volume = "Volume1", dynamic_disk = true, disk = [{ volume = "Volume1", size = "2 MiB" }]'
    system, data = with_image_disks(lab_with(tmp_path, keys)).vms[0].role.disks
    assert system.extent is not None
    assert ((system.blocks - 1) * BLOCK_BYTES, data.anchor) == (127 << 30, system.extent.end)


def test_new_lab_needs_its_image(tmp_path: Path) -> None:
    with pytest.raises(Failure) as refused:
        with_image_disks(lab_with(tmp_path))
    assert refused.value.status is Exit.NOT_FOUND


@pytest.mark.parametrize(
    ("disk", "volume_size", "image_mib", "message"),
    [
        ('volume = "Volume1", size = "50 MiB"', "256 MiB", 100, "has 100 MiB, but"),
        ('volume = "Volume1"', "256 MiB", 256, r"Volume1 is too small(?s:.*)258 MiB"),
        ('volume = "Volume1"', "100 MiB", 100, r"Volume1 is too small(?s:.*)102 MiB"),
        ("lun = 2", "256 MiB", 32, r"LUN 2 is too small(?s:.*)33 MiB"),
    ],
)
def test_image_that_does_not_fit_is_refused_with_the_size_it_needs(
    tmp_path: Path, disk: str, volume_size: str, image_mib: int, message: str
) -> None:
    bootable_vhd(tmp_path / "db.vhd", image_mib * MIB)
    with pytest.raises(Failure, match=message):
        with_image_disks(lab_with(tmp_path, disk, volume_size))


@pytest.mark.parametrize("sector", [b"data", bytes(510) + b"\x55\xaa"], ids=["data disk", "UEFI"])
def test_image_without_boot_code_is_refused(tmp_path: Path, sector: bytes) -> None:
    with pytest.raises(Failure, match="no boot sector"):
        plan_boot(bootable_vhd(tmp_path / "db.vhd", MIB, sector), GuestSetup())


@pytest.mark.system
@pytest.mark.needs("qemu-img")
@pytest.mark.parametrize("kind", ["raw", "qcow2", "vhdx"])
def test_other_formats_are_measured(tmp_path: Path, kind: str) -> None:
    source, file = bootable_vhd(tmp_path / "db.vhd", 8 * MIB), tmp_path / "a, b"
    qemu_img("convert", "-f", "vpc", "-O", kind, str(source), str(file))
    assert plan_boot(file, GuestSetup()).size == 8 * MIB


@pytest.mark.system
@pytest.mark.needs("qemu-img")
def test_backing_file_is_refused(tmp_path: Path) -> None:
    base, file = bootable_vhd(tmp_path / "base.vhd", MIB), tmp_path / "db.qcow2"
    qemu_img("create", "-f", "qcow2", "-F", "vpc", "-b", str(base), str(file))
    with pytest.raises(Failure, match=r"backing file .*base\.vhd"):
        plan_boot(file, GuestSetup())
