"""The firmware and devices of real VMs, as their guests see them."""

import os
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from model.errors import Exit
from orchestrator.images.application import Application
from orchestrator.images.build import MIB, build
from tests.boot_image import boot_image
from tests.orchestrator.images.disk_files import qemu_img
from tests.orchestrator.images.root_trees import write_root
from tests.programs import IMAGE_BUILDER
from tests.support.guest_lab import GuestLab, expect
from tests.support.hvc import Hvc
from tests.support.waiting import until
from tests.uefi_image import GIVE_UP, counting_loader, master_boot_record, write_gpt_disk, write_iso

pytestmark = [
    pytest.mark.system,
    pytest.mark.needs("qemu-system-x86_64", "qemu-img"),
]

LAB = """
cluster = { name = "BOOT", timing = "lab" }
node = [{ name = "HV-1" }, { name = "HV-2" }]
lun = [{ id = 1, size = "16 MiB" }, { id = 2, size = "2 GiB" }, { id = 3, size = "2 GiB" }]
witness = { lun = 1 }
volume = [{ name = "Volume1", lun = 2 }, { name = "Volume2", lun = 3 }]
[[vm]]
name = "Guest"
volume = "Volume1"
owner = "HV-1"
memory = "128 MiB"
offline_action = "turn-off"
"""
FIND_DEVICES = bytes.fromhex(
    "BAF803 B040 EE"  # print @
    "B802B1 B92229 BA8680 31F6 CD1A B030 1400 BAF803 EE"  # print 0 if the PCI BIOS finds an AHCI controller, else 1
    "B802B1 B90E10 BA8680 31F6 CD1A B030 1400 BAF803 EE"  # the same for an e1000
    "F4 EBFD"
)


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[GuestLab]:
    lab = GuestLab(Hvc(tmp_path), "BOOT")
    yield lab
    lab.run("down", "--purge")


def start(lab: GuestLab, *keys: str) -> None:
    lab.write_file(LAB + "\n".join(keys))
    done = lab.hvc("up", "--trust", "BOOT.toml")
    assert done.returncode == Exit.OK, done.stderr


def expect_counts(lab: GuestLab, counts: str) -> None:
    """Wait until the UEFI guest has printed as many numbers as `counts` has, and compare them."""
    until(lambda: len(re.findall(r"@\d", lab.console())) >= len(counts))
    assert "".join(re.findall(r"@(\d)", lab.console())) == counts


@pytest.mark.needs("ovmf", "mdir")
def test_generation_2_disk_boots_and_its_variables_follow_the_vm(lab: GuestLab, tmp_path: Path) -> None:
    raw = write_gpt_disk(tmp_path / "disk.raw", {"EFI/BOOT/BOOTX64.EFI": counting_loader()})
    qemu_img("convert", "-f", "raw", "-O", "vhdx", str(raw), str(tmp_path / "disk.vhdx"))
    start(lab, 'image = "disk.vhdx"')
    expect_counts(lab, "1")
    lab.ok("add", "checkpoint", "Guest", "--name", "one")
    lab.ok("move", "Guest", "--to", "HV-2", "--type", "quick")
    lab.ok("move", "Guest", "--to", "HV-1", "--type", "live")
    with lab.attached() as keyboard:
        os.write(keyboard, b"+")
        expect(keyboard, b"@2")
    lab.ok("kill", "HV-1")
    lab.until(lambda vm: (vm["owner"], vm["state"]) == ("HV-2", "ONLINE"))
    lab.ok("start", "HV-1")
    expect_counts(lab, "123")
    lab.ok("checkpoint", "restore", "Guest", "--name", "one")
    expect_counts(lab, "1232")


@pytest.mark.needs("ovmf", "mdir")
def test_loader_of_a_distribution_boots_from_sata_also_after_a_restart(lab: GuestLab, tmp_path: Path) -> None:
    write_gpt_disk(tmp_path / "disk.raw", {"EFI/debian/grubx64.efi": counting_loader()})
    write_iso(tmp_path / "tools.iso", bootable=False)
    keys = ('image = "disk.raw"', 'disk_bus = "sata"', 'iso_image = "tools.iso"', 'disk = [{ volume = "Volume2" }]')
    start(lab, *keys)
    expect_counts(lab, "1")
    lab.ok("set", "vm", "Guest", "Notes=valid")
    assert "copy-Firmware.vhd" in lab.ok("vhd", "export", "Guest", "copy.vhd")
    lab.ok("down")
    (tmp_path / "disk.raw").unlink()
    (tmp_path / "tools.iso").unlink()
    start(lab, *keys)
    until(lambda: "@2" in lab.console())


@pytest.mark.needs("ovmf", "mdir")
def test_firmware_that_finds_nothing_to_boot_makes_the_lab_unhealthy(lab: GuestLab, tmp_path: Path) -> None:
    (tmp_path / "good.raw").write_bytes(boot_image())
    (tmp_path / "bios.raw").write_bytes(master_boot_record(GIVE_UP).ljust(MIB, b"\0"))
    write_gpt_disk(tmp_path / "uefi.raw", {"EFI/BOOT/BOOTX64.EFI": b"damaged"})
    start(lab, 'image = "good.raw"')
    lab.ok("add", "vm", "Uefi", "--image", "uefi.raw", "--memory", "128MiB")
    lab.ok("add", "vm", "Bios", "--image", "bios.raw", "--memory", "32MiB")
    until(lambda: "BIOS found no bootable device" in lab.run("status").stdout)
    until(lambda: "UEFI firmware found no loader" in lab.run("status").stdout)
    for kind in ("live", "quick"):
        lab.ok("move", "Bios", "--type", kind)
    until(lambda: "BIOS found no bootable device" in lab.run("status").stdout)


def test_guest_has_its_dvd_boot_order_sata_and_e1000(lab: GuestLab, tmp_path: Path) -> None:
    (tmp_path / "disk.raw").write_bytes(master_boot_record(FIND_DEVICES).ljust(MIB, b"\0"))
    write_iso(tmp_path / "setup.iso")
    start(lab, 'image = "disk.raw"', 'disk_bus = "sata"', 'adapter_model = "e1000"', 'iso_image = "setup.iso"')
    until(lambda: "@D" in lab.console())
    lab.ok("move", "Guest", "--to", "HV-2", "--type", "live")
    lab.ok("power", "Guest", "turn-off")
    lab.ok("set", "vm", "Guest", "Bios.StartupOrder=IDE,CD,LegacyNetworkAdapter,Floppy")
    lab.ok("power", "Guest", "start")
    until(lambda: "@00" in lab.console())
    lab.ok("add", "vm", "Added", "--image", "disk.raw", "--memory", "32MiB", "--iso", "setup.iso")
    until(lambda: "@D" in lab.console("Added"))
    lab.ok("power", "Added", "turn-off")
    lab.ok("set", "vm", "Added", "DvdDrive0.Path=")
    lab.ok("power", "Added", "start")
    until(lambda: "@11" in lab.console("Added"))


@pytest.mark.needs(*IMAGE_BUILDER)
def test_guest_reads_its_environment_and_user_data_after_a_live_migration(lab: GuestLab, tmp_path: Path) -> None:
    script = b"""
        echo "label: $(dd if=/dev/sr0 bs=1 skip=32808 count=6 status=none), name: $(cat /etc/hostname)"
        modprobe isofs
        echo "waiting as $ROLE"
        read -r _
        mount -t iso9660 -o ro /dev/sr0 /srv
        cat /srv/meta-data /srv/user-data
        echo finished
        read -r _
    """
    write_root(tmp_path / "root.tar", script)
    system = Application(("/usr/bin/sleep",), is_system=True)
    build(str(tmp_path / "root.tar"), tmp_path / "os.raw", system, 256 * MIB, print)
    start(lab, 'image = "os.raw"', 'environment = { ROLE = "primary" }', 'user_data = "#cloud-config"')
    until(lambda: "waiting as primary" in lab.console())
    assert "label: cidata, name: guest" in lab.console()
    with lab.attached() as keyboard:
        lab.ok("move", "Guest", "--to", "HV-2", "--type", "live")
        os.write(keyboard, b"\n")
        expect(keyboard, b"finished")
    assert '"local-hostname": "guest"}#cloud-config' in lab.console()


def next_round_trips_ms(lab: GuestLab) -> list[int]:
    """Return the times of three or more pings that the guest sends from now on."""
    pattern = re.compile(r"time=(\d+)\.")
    earlier = len(pattern.findall(lab.console())) + 2  # one may be on the network, and one on its way to the console
    until(lambda: len(pattern.findall(lab.console())) >= earlier + 3)
    return [int(time_ms) for time_ms in pattern.findall(lab.console())[earlier:]]


@pytest.mark.needs(*IMAGE_BUILDER)
@pytest.mark.nightly
def test_guest_feels_the_delay_between_its_host_and_that_of_its_peer(lab: GuestLab, tmp_path: Path) -> None:
    write_root(tmp_path / "root.tar", b"\nwhile :; do ping -c 1 10.0.2.16; usleep 500000; done")
    build(str(tmp_path / "root.tar"), tmp_path / "os.raw", Application(("sleep",)), 64 * MIB, print)
    peer = ("[[vm]]", 'name = "Peer"', 'volume = "Volume1"', 'owner = "HV-2"', 'memory = "128 MiB"')
    start(lab, 'image = "os.raw"', *peer, 'image = "os.raw"')
    until(lambda: "time=" in lab.console())
    lab.ok("degrade", "HV-1", "peers", "--delay", "200ms")
    assert min(next_round_trips_ms(lab)) >= 395  # timers and the guest's clock are not exact
    lab.ok("heal", "HV-1")
    until(lambda: min(next_round_trips_ms(lab)) < 200)
