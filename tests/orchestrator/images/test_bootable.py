"""Which firmware boots an image, and why none does."""

from pathlib import Path
from uuid import UUID

import pytest

from model.cluster.guest_setup import GuestSetup
from model.errors import Failure
from orchestrator.images.bootable import APPLICATION_LABEL, SYSTEM_LABEL, iso_blocks, plan_boot
from tests.orchestrator.images.disk_files import MIB, bootable_vhd, qemu_img
from tests.uefi_image import GIVE_UP, master_boot_record, write_gpt_disk, write_iso

NTFS = 7
PLAIN = GuestSetup()


@pytest.mark.parametrize(("code", "active"), [(GIVE_UP, True), (b"GRUB", False)])
def test_active_partition_or_grub_means_generation_1(tmp_path: Path, code: bytes, active: bool) -> None:
    file = bootable_vhd(tmp_path / "a.vhd", MIB, master_boot_record(code, NTFS, active=active) + b"loader")
    assert plan_boot(file, PLAIN).generation == 1
    with pytest.raises(Failure, match="no EFI system partition; use generation 1"):
        plan_boot(file, PLAIN, 2)


def test_data_disk_with_boot_code_needs_a_bootable_iso_or_an_explicit_generation(tmp_path: Path) -> None:
    file = bootable_vhd(tmp_path / "a.vhd", MIB, master_boot_record(GIVE_UP, NTFS) + b"data")
    for iso in (None, write_iso(tmp_path / "data.iso", bootable=False)):
        with pytest.raises(Failure, match="no active partition"):
            plan_boot(file, PLAIN, iso=iso)
    assert plan_boot(file, PLAIN, iso=write_iso(tmp_path / "setup.iso")).generation == 1
    assert plan_boot(file, PLAIN, 1).generation == 1


def test_disk_is_not_taken_for_an_iso(tmp_path: Path) -> None:
    with pytest.raises(Failure, match="not a complete ISO"):
        iso_blocks(bootable_vhd(tmp_path / "a.vhd", MIB))


@pytest.mark.parametrize(
    ("label", "setup", "problem"),
    [
        (b"", GuestSetup(environment=("A=b",)), "would not read its environment"),
        (APPLICATION_LABEL, GuestSetup(user_data="#!/bin/sh"), "no cloud-init"),
        (APPLICATION_LABEL, GuestSetup(disk_bus="sata"), "no driver for sata"),
        (SYSTEM_LABEL, GuestSetup(adapter_model="e1000"), "no driver for e1000"),
    ],
)
def test_setup_that_the_guest_would_miss_is_refused(
    tmp_path: Path, label: bytes, setup: GuestSetup, problem: str
) -> None:
    with pytest.raises(Failure, match=problem):
        plan_boot(bootable_vhd(tmp_path / "a.vhd", MIB, master_boot_record(GIVE_UP) + label), setup)


@pytest.mark.needs("mdir", "qemu-img")
@pytest.mark.system
@pytest.mark.parametrize(
    ("kind", "files", "loader"),
    [
        ("vhdx", ["EFI/Boot/bootx64.efi", "EFI/debian/grubx64.efi"], ""),
        ("vpc", ["EFI/debian/grubx64.efi", "EFI/debian/shimx64.efi"], r"\EFI\debian\shimx64.efi"),
        ("qcow2", ["EFI/systemd/systemd-bootx64.efi"], r"\EFI\systemd\systemd-bootx64.efi"),
    ],
)
def test_loader_in_an_efi_system_partition_means_generation_2(
    tmp_path: Path, kind: str, files: list[str], loader: str
) -> None:
    raw = write_gpt_disk(tmp_path / "a.raw", dict.fromkeys(files, b"MZ"))
    qemu_img("convert", "-f", "raw", "-O", kind, str(raw), str(tmp_path / "a"))
    plan = plan_boot(tmp_path / "a", PLAIN)
    assert (plan.generation, plan.setup.uefi_loader) == (2, loader)
    with pytest.raises(Failure, match="use generation 2"):
        plan_boot(tmp_path / "a", PLAIN, 1)


@pytest.mark.needs("mdir", "qemu-img")
@pytest.mark.system
def test_gpt_disk_without_a_loader_is_refused_despite_its_boot_code(tmp_path: Path) -> None:
    with pytest.raises(Failure, match="no x64 loader"):
        plan_boot(write_gpt_disk(tmp_path / "arm.raw", {"EFI/BOOT/BOOTAA64.EFI": b"MZ"}), PLAIN)
    with pytest.raises(Failure, match="no EFI system partition"):
        plan_boot(write_gpt_disk(tmp_path / "data.raw", {}, UUID("ebd0a0a2-b9e5-4433-87c0-68b6b72699c7")), PLAIN)
