"""What a real VM's guest can do and sees: its image, its console, restarts, shutdowns and a stalled disk."""

import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from model.errors import Exit
from model.history.fact_codes import FactCode
from tests.boot_image import RESTART_KEY, SHUT_DOWN_KEY, boot_image
from tests.support.guest_lab import GuestLab, expect
from tests.support.hvc import Hvc
from tests.support.waiting import until

pytestmark = [
    pytest.mark.system,
    pytest.mark.needs("qemu-system-x86_64", "qemu-img"),
]

LAB = """
cluster = { name = "GUEST", timing = "lab" }
properties = { storage_resiliency_period_ms = 3600000 }
node = [{ name = "HV-1" }, { name = "HV-2" }]
lun = [{ id = 1, size = "16 MiB" }, { id = 2, size = "1 GiB" }]
witness = { lun = 1 }
volume = [{ name = "Volume1", lun = 2 }]
vm = [{ name = "Guest", volume = "Volume1", image = "disk.vhdx", memory = "32 MiB" }]
"""


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[GuestLab]:
    made = GuestLab(Hvc(tmp_path), "GUEST", LAB)
    folder = made.hvc.folder
    (folder / "disk.raw").write_bytes(boot_image())
    convert = ["qemu-img", "convert", "-f", "raw", "-O", "vhdx", "-o", "block_size=1M", "disk.raw", "disk.vhdx"]
    subprocess.run(convert, cwd=folder, check=True)
    try:
        done = made.hvc("up", "--trust", "GUEST.toml")
        assert done.returncode == Exit.OK, done.stderr
        until(made.boots)
        yield made
    finally:
        made.run("down", "--purge", "--turn-off")


def test_vhdx_image_boots_and_status_shows_no_journal_address(lab: GuestLab) -> None:
    assert lab.console().startswith("boot 1\n")
    assert lab.healthy()["address"] is None


def test_live_move_keeps_the_guest_and_the_attached_console(lab: GuestLab) -> None:
    boots, target = lab.boots(), lab.other_node()
    with lab.attached() as keyboard:
        os.write(keyboard, b"one\x03")
        expect(keyboard, b"one\x03")
        assert "boots again" not in lab.ok("move", "Guest", "--to", target, "--type", "live")
        os.write(keyboard, b"two")
        expect(keyboard, b"two")
    assert (lab.healthy()["owner"], lab.boots()) == (target, boots)


def test_restart_or_shutdown_from_inside_is_not_a_failure(lab: GuestLab) -> None:
    boots, before = lab.boots(), lab.healthy()
    with lab.attached() as keyboard:
        for restarts in (1, 2):
            os.write(keyboard, RESTART_KEY)
            expect(keyboard, f"boot {boots + restarts}\r\n".encode())
        assert lab.healthy()["fencing_token"] == before["fencing_token"]
        os.write(keyboard, SHUT_DOWN_KEY)
        after = lab.until(lambda vm: vm["state"] != "ONLINE")
    assert (after["state"], after["desired_online"], after["owner"]) == ("OFFLINE", False, before["owner"])
    lab.ok("online", "Guest")
    until(lambda: lab.boots() == boots + 3)


def test_monitoring_a_service_is_refused_with_the_reason(lab: GuestLab) -> None:
    done = lab.run("set", "group", "Guest", "monitored_services=spooler")
    assert done.returncode == Exit.REFUSED, done.stderr
    assert "real operating system" in done.stderr


def test_drain_by_quick_migration_keeps_the_guest(lab: GuestLab) -> None:
    boots = lab.boots()
    source = str(lab.healthy()["owner"])
    lab.ok("set", "cluster", "move_type_threshold=3001")
    assert "was stopped for the move" not in lab.ok("drain", source)
    lab.ok("resume", source)
    with lab.attached() as keyboard:
        os.write(keyboard, b"three")
        expect(keyboard, b"three")
    assert lab.boots() == boots
    assert f"code={FactCode.RESTORED}" in lab.ok("get", "log")


def test_second_disk_is_in_the_guest(lab: GuestLab) -> None:
    code = bytes.fromhex("31C0 8ED8 BAF803 B040 EE A07504 0430 EE F4 EBFD")  # print @ and the BIOS's number of disks
    (lab.hvc.folder / "disks.raw").write_bytes((code.ljust(510, b"\0") + b"\x55\xaa").ljust(4 << 20, b"\0"))
    path = "C:/ClusterStorage/Volume1/data.vhdx"
    lab.ok("add", "vm", "Two", "--image", "disks.raw", "--memory", "32MiB")
    until(lambda: "@1" in lab.console("Two"))
    lab.ok("power", "Two", "turn-off")
    lab.ok("add", "vhd", path, "--size", "64MiB", "--dynamic")
    lab.ok("add", "device", "Two", "HardDrive", "--set", f"Path={path}")
    lab.ok("power", "Two", "start")
    until(lambda: "@2" in lab.console("Two"))
    lab.ok("power", "Two", "turn-off")
    lab.ok("remove", "vm", "Two")


def test_guest_is_paused_while_the_array_is_down_and_then_continues(lab: GuestLab) -> None:
    def is_paused() -> bool:
        return bool(json.loads(lab.ok("get", "vm", "Writer", "--json"))[0]["vm_state"] == "PAUSED_CRITICAL")

    (lab.hvc.folder / "writer.raw").write_bytes(boot_image("count"))
    lab.ok("add", "vm", "Writer", "--image", "writer.raw", "--memory", "32MiB")
    until(lambda: "count" in lab.console("Writer"))
    lab.ok("kill", "san")
    until(is_paused)
    stalled = lab.console("Writer").count("\n")
    lab.ok("start", "san")
    until(lambda: lab.console("Writer").count("\n") > stalled + 2)
    lines = lab.console("Writer").split("\n")[:-1]
    assert lines == ["boot 1", *(f"count {number}" for number in range(2, len(lines) + 1))]
