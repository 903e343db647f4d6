"""The image of a real VM on its way to the array and back, on real processes."""

import json
import subprocess
from pathlib import Path

import pytest

from model.errors import Exit
from model.lab import lab_file
from orchestrator.disks import images, imports
from orchestrator.driver.state import LabDir
from orchestrator.images import plain_qemu
from orchestrator.launch import launcher
from orchestrator.launch.real_vms import machine_memory
from orchestrator.observe.observer import Observer
from tests.orchestrator.images.disk_files import MIB, qemu_img
from tests.support.hvc import Hvc
from tests.support.lab import Lab
from tests.support.timing import REAL_VM_DETECTION_S, TIMEOUT_S, patient
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.needs("qemu-system-x86_64", "qemu-img")]

LAB = """
cluster = { name = "IMAGES", timing = "lab" }
node = [{ name = "HV-1" }, { name = "HV-2" }]
lun = [{ id = 1, size = "16 MiB" }, { id = 2, size = "1 GiB" }]
witness = { lun = 1 }
volume = [{ name = "Volume1", lun = 2 }]
vm = [{ name = "DB", volume = "Volume1", image = "disk.vhdx", memory = "32 MiB", offline_action = "turn-off" }]
"""
PRINT_B = bytes.fromhex("BAF803 B042 EE")  # mov dx, 0x3F8; mov al, 'B'; out dx, al
EXIT_OR_HALT = bytes.fromhex("E6F4 F4 EBFD")  # out 0xF4, al, which ends a QEMU with isa-debug-exit; hlt; jmp back
DISK_BYTES = 128 * MIB


def write_disk(folder: Path) -> bytes:
    """Write the lab file and its disk, which has data only in its first and last block. Return the disk's bytes."""
    data = ((PRINT_B + EXIT_OR_HALT).ljust(510, b"\0") + b"\x55\xaa").ljust(DISK_BYTES - 3, b"\0") + b"end"
    (folder / "disk.raw").write_bytes(data)
    qemu_img("convert", "-f", "raw", "-O", "vhdx", "-o", "block_size=1M", folder / "disk.raw", folder / "disk.vhdx")
    (folder / "IMAGES.toml").write_text(patient(LAB, REAL_VM_DETECTION_S))
    return data


def test_images_are_written_once_and_exported_as_the_guest_sees_them(tmp_path: Path) -> None:
    lab = Lab(Hvc(tmp_path), "IMAGES")
    data = write_disk(tmp_path)
    try:
        first = lab.hvc("up", "--trust", "IMAGES.toml")
        assert "1 VM online" in first.stdout, first.stderr
        assert sum(path.stat().st_blocks * 512 for path in lab.folder.glob("data/array/lun-2.blocks*")) < 8 * MIB

        too_small = lab.run("add", "vm", "Web", "--image", "disk.raw", "--storage", "new", "--size", "64MiB")
        assert too_small.returncode == Exit.REFUSED
        too_large = lab.run("add", "vm", "Web", "--image", "disk.raw", "--memory", f"{(machine_memory() >> 30) + 1}GiB")
        assert (too_large.returncode, "real memory" in too_large.stderr) == (Exit.REFUSED, True)
        lab.ok("add", "vm", "Web", "--image", "disk.raw", "--storage", "new", "--memory", "32MiB", "--no-start")
        lab.ok("vhd", "export", "Web", "Web.vhd")
        assert "->80;" in lab.ok("add", "vm", "App", "--image", "Web.vhd", "--memory", "32MiB", "--port", "80")
        lab.ok("remove", "vm", "App", "--force")

        lab.ok("down")
        (tmp_path / "disk.vhdx").unlink()
        again = lab.hvc("up", "--trust", "IMAGES.toml")
        assert "1 VM online, 1 offline" in again.stdout, again.stderr
        lab.ok("offline", "DB")
        lab.ok("vhd", "export", "DB", "DB.vhd")
    finally:
        lab.run("down", "--purge")
    for name in ("DB.vhd", "Web.vhd"):
        assert (tmp_path / name).read_bytes()[:-512] == data, name
    command = [*plain_qemu.command(tmp_path / "DB.vhd", "vpc", 32, "tcg"), "-device", "isa-debug-exit,iobase=0xf4"]
    assert subprocess.run(command, input=b"", capture_output=True, timeout=TIMEOUT_S, check=False).stdout == b"B"


def test_dynamic_vhdx_of_127_gib_takes_only_the_space_of_its_data(tmp_path: Path) -> None:
    """That is Hyper-V's default disk. The volume has 1 GiB."""
    lab = Lab(Hvc(tmp_path), "IMAGES")
    (tmp_path / "IMAGES.toml").write_text(patient(LAB.partition("vm = ")[0], REAL_VM_DETECTION_S))
    (tmp_path / "boot").write_bytes(EXIT_OR_HALT.ljust(510, b"\0") + b"\x55\xaa")
    qemu_img("create", "-f", "vhdx", "-o", "block_size=32M", tmp_path / "disk.vhdx", "127G")
    writes = ["-c", "write -s boot 0 512", "-c", "write -P 66 100G 16M"]
    subprocess.run(["qemu-io", *writes, "disk.vhdx"], cwd=tmp_path, check=True, timeout=TIMEOUT_S)

    def used_mib() -> int:
        volume = json.loads(lab.ok("get", "volume", "--json"))[0]
        return int(volume["size"] - volume["free_space"]) // MIB

    add = ("add", "vm", "OS", "--image", "disk.vhdx", "--memory", "32MiB", "--no-start")
    try:
        lab.up()
        assert lab.run(*add).returncode == Exit.REFUSED
        lab.ok(*add, "--dynamic-disk")
        until(used_mib)
        assert used_mib() == 16
        assert json.loads(lab.ok("vhd", "export", "OS", "copy.vhdx", "--json"))[0]["size"] == 127 << 30
    finally:
        lab.run("down", "--purge")
    check = ["qemu-io", "-f", "vhdx", "-c", "read -P 66 100G 16M", "copy.vhdx"]
    subprocess.run(check, cwd=tmp_path, check=True, timeout=TIMEOUT_S)
    assert (tmp_path / "copy.vhdx").stat().st_size < 64 * MIB


async def test_interrupted_import_is_repeated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write_disk(tmp_path)
    lab = lab_file.load(tmp_path / "IMAGES.toml")

    def interrupt(percent: int) -> None:
        if percent:
            raise RuntimeError("interrupted")

    async with launcher.tied(lab, LabDir(tmp_path / "lab")) as driver, Observer(driver) as observer:
        with monkeypatch.context() as patch:
            patch.setattr(imports, "no_percent", interrupt)
            with pytest.raises(RuntimeError, match="interrupted"):
                await images.install(observer, lab)
        row = (await observer.poll()).group("DB")
        assert row is not None
        assert not row.desired_online
        await images.install(observer, lab)
        await observer.until_online_after("DB", row.fencing_token, TIMEOUT_S)
