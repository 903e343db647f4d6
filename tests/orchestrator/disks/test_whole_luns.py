"""Moving LUNs between labs, reading their files and erasing them, on real processes."""

import json
import random
import re
import shlex
import subprocess
from pathlib import Path

import pytest

from frontends.api.live.monitor import LiveLab
from frontends.api.windows.host.disk_steps import DiskSteps, prepare
from frontends.api.windows.view import WindowsView
from frontends.cli.terminal.options import LabSelector
from model.cluster.vocabulary import NodeId
from model.errors import Exit, Failure
from model.storage import vhd
from orchestrator.observe.observer import Observer
from tests.support.hvc import Hvc
from tests.support.lab import Lab, running

pytestmark = pytest.mark.system

MIB = 1 << 20
LAB = """
cluster = { name = "LUNS", timing = "lab" }
node = [{ name = "HyperV-1" }]
lun = [{ id = 1, size = "1 GiB" }, { id = 2, size = "4 MiB" }]
volume = [{ name = "Volume1", lun = 1 }]
vm = [{ name = "Web", volume = "Volume1", size = "4 MiB" }, { name = "D1", lun = 2 }]
"""


def refusal(lab: Lab, *arguments: str) -> str:
    done = lab.run(*arguments)
    assert done.returncode == Exit.REFUSED, f"{arguments}: {done.stderr}{done.stdout}"
    return done.stderr


def exported(lab: Lab, disk: str) -> bytes:
    lab.ok("vhd", "export", disk, "disk.raw", "--force")
    return (lab.hvc.folder / "disk.raw").read_bytes()


def lun_file(lab: Lab, lun: int) -> Path:
    return next(Path(row["file"]) for row in json.loads(lab.ok("get", "lun", "-o", "json")) if row["lun"] == lun)


@pytest.fixture(scope="module")
def copies(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with both LUNs of a lab that is gone, and its disks. Web has written since its checkpoint."""
    folder = tmp_path_factory.mktemp("copies")
    with running(Lab(Hvc(folder), "LUNS", LAB)) as lab:
        lab.probe(0.2)
        lab.hvc.probe("Web", "LUNS", 0.2)
        lab.ok("offline", "Web")
        lab.ok("vhd", "export", "Web", "Monday.raw")
        lab.ok("add", "checkpoint", "Web", "--name", "Monday")
        lab.ok("online", "Web")
        lab.hvc.probe("Web", "LUNS", 0.2)
        for vm, lun in (("Web", "Volume1"), ("D1", "2")):
            assert f"hvc offline {vm}" in refusal(lab, "lun", "export", lun, f"{vm}.lun")
            lab.ok("offline", vm)
            lab.ok("lun", "export", lun, f"{vm}.lun")
            lab.ok("vhd", "export", vm, f"{vm}.raw")
    assert (folder / "Monday.raw").read_bytes() != (folder / "Web.raw").read_bytes()
    return folder


def test_exported_luns_are_sparse_and_give_their_disks_without_a_lab(copies: Path, tmp_path: Path) -> None:
    hvc = Hvc(tmp_path)
    assert (copies / "Web.lun").stat().st_blocks * 512 < 4 * MIB
    for vm, expected, options in (("D1", "D1", ()), ("Web", "Web", ()), ("Web", "Monday", ("--checkpoint", "monday"))):
        file = str(copies / f"{vm}.lun")
        assert hvc("lun", "check", file).returncode == Exit.OK
        assert hvc("lun", "extract", file, vm, f"{expected}.raw", *options).returncode == Exit.OK
        assert (tmp_path / f"{expected}.raw").read_bytes() == (copies / f"{expected}.raw").read_bytes()


@pytest.mark.needs("qemu-img")
@pytest.mark.parametrize("file", ["D1.lun", "Web.lun"])
def test_qemu_does_not_take_a_lun_for_a_vhd(copies: Path, tmp_path: Path, file: str) -> None:
    command = ["qemu-img", "convert", "-f", "vpc", "-O", "raw", str(copies / file), str(tmp_path / "wrong.raw")]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode != 0
    assert "invalid VPC image" in done.stderr


def test_luns_move_to_a_lab_with_the_same_file_under_other_numbers(copies: Path, tmp_path: Path) -> None:
    with running(Lab(Hvc(tmp_path), "LUNS", LAB)) as lab:
        assert "exists" in refusal(lab, "lun", "import", str(copies / "Web.lun"), "--lun", "1")
        for vm, noun, lun in (("Web", "volume", 7), ("D1", "disk", 8)):
            assert f"hvc add {noun} {lun}" in lab.ok("lun", "import", str(copies / f"{vm}.lun"), "--lun", str(lun))
            assert f"does not use LUN {lun}," in lab.ok("status")
            assert f"{vm} awaits registration" in lab.ok("add", noun, str(lun))
            (row,) = [row for row in json.loads(lab.ok("get", "vhd", "-o", "json")) if row["lun"] == lun]
            assert row["unregistered_vm"] == vm
            path = row["path"]
            assert exported(lab, path) == (copies / f"{vm}.raw").read_bytes()
            lab.ok("add", "vm", f"Moved{vm}", "--storage", path)
        lab.ok("probe", "Web", "D1", "MovedWeb", "MovedD1", "--seconds", "0.2")
        lab.ok("checkpoint", "restore", "MovedWeb", "--name", "Monday", "--no-start")
        assert exported(lab, "MovedWeb") == (copies / "Monday.raw").read_bytes()
        for vm, noun, lun in (("Web", "volume", 9), ("D1", "disk", 10)):
            lab.ok("lun", "import", str(copies / f"{vm}.lun"), "--lun", str(lun))
            assert "second copy" in refusal(lab, "add", noun, str(lun))
            lab.ok("remove", "disk", str(lun))
            lab.ok("lun", "format", str(lun), "--force")
        lab.healthy()


def test_export_does_not_replace_the_file_of_a_live_lun(tmp_path: Path) -> None:
    with running(Lab(Hvc(tmp_path), "LUNS", LAB)) as lab:
        lab.ok("offline", "Web")
        live = str(lun_file(lab, 2))
        assert "a lab's array" in refusal(lab, "lun", "export", "Volume1", live, "--force")
        lab.probe(0.2)


def test_restore_refuses_files_that_belong_to_other_drives(tmp_path: Path) -> None:
    paths = {name: f"C:/ClusterStorage/Volume1/{name}.vhdx" for name in "ab"}
    with running(Lab(Hvc(tmp_path), "LUNS", LAB)) as lab:

        def attach(name: str) -> None:
            lab.ok("add", "device", "Web", "HardDrive", "--set", "ControllerType=SCSI", "--set", f"Path={paths[name]}")

        for name, path in paths.items():
            (tmp_path / "data.raw").write_bytes(b"vhdxfile".ljust(MIB, name.encode()))
            lab.ok("add", "vhd", path, "--size", "2MiB")
            lab.ok("vhd", "import", path, "data.raw")
            attach(name)
        assert "mistaken" in refusal(lab, "vhd", "export", paths["a"], "a.img")
        lab.ok("vhd", "export", "Web", "backup.vhd")
        assert "2 other disks" in lab.ok("vm", "restore", "Web", "backup.vhd")
        assert "cannot boot" in refusal(lab, "vm", "restore", "D1", "backup-HardDrive1.vhd")
        for drive in ("HardDrive1", "HardDrive2"):
            lab.ok("remove", "device", "Web", drive)
        for name in "ba":
            attach(name)
        assert "would overwrite" in refusal(lab, "vm", "restore", "Web", "backup.vhd")
        assert exported(lab, paths["a"]).startswith(b"vhdxfileaaa")


def test_lun_of_a_removed_vm_is_not_said_to_hold_data(tmp_path: Path) -> None:
    with running(Lab(Hvc(tmp_path), "LUNS", LAB)) as lab:
        lab.probe(0.2)
        lab.ok("remove", "vm", "D1", "--force")
        assert "does not use" not in lab.ok("status")
        lab.ok("offline", "Web")
        lab.ok("remove", "volume", "Volume1")
        assert "does not use LUN 1," in lab.ok("status")


def test_lun_with_data_is_refused_until_it_is_formatted(copies: Path, tmp_path: Path) -> None:
    (tmp_path / "other.lun").write_bytes(bytes(8 * MIB - 1) + b"x")
    with running(Lab(Hvc(tmp_path), "LUNS", LAB)) as lab:
        for lun, file in (("3", copies / "Web.lun"), ("4", copies / "D1.lun"), ("5", tmp_path / "other.lun")):
            lab.ok("lun", "import", str(file))
            for command in ("add vm New --storage", "vm move-storage D1", "set quorum --disk-witness", "lun format"):
                assert f"hvc lun format {lun}" in refusal(lab, *command.split(), lun)
        assert "hvc add disk 4" in refusal(lab, "add", "volume", "4")
        assert "no catalog" in refusal(lab, "add", "volume", "5")
        assert "no catalog" in lab.ok("add", "disk", "5")
        lab.ok("lun", "format", "5", "--force")
        lab.ok("add", "vm", "New", "--storage", "5")
        for lun in ("1", "2", "5"):
            assert "in use" in refusal(lab, "lun", "format", lun, "--force")
        lab.ok("offline", "Web")
        lab.ok("remove", "volume", "Volume1")
        assert "Web.vhd" in lab.ok("lun", "format", "1", "--force")
        assert "Web" not in lab.ok("add", "volume", "1")
        lab.ok("add", "vm", "Web", "--storage", "1")


async def test_script_erases_a_lun_with_data_only_by_clearing_or_formatting_it(copies: Path, tmp_path: Path) -> None:
    with running(Lab(Hvc(tmp_path), "LUNS", LAB)) as lab:
        async with Observer(LabSelector("LUNS", lab.folder.parent, False, "").driver()) as observer:

            async def do(lun: int, steps: DiskSteps) -> None:
                await prepare(WindowsView(LiveLab(observer), await observer.poll_all(), NodeId(1)), lun, steps)

            for lun, erasing in ((3, DiskSteps(clear="with-data")), (4, DiskSteps(file_system="NTFS"))):
                lab.ok("lun", "import", str(copies / "Web.lun"))
                await do(lun, DiskSteps(online=True))
                for steps in (DiskSteps(initialize="GPT"), DiskSteps(partition=True), DiskSteps(clear="empty")):
                    with pytest.raises(Failure, match=r"GPT|partition"):
                        await do(lun, steps)
                assert "Web.vhd" in refusal(lab, "lun", "format", str(lun))
                await do(lun, erasing)
                assert "blank" in lab.ok("lun", "format", str(lun))


def test_new_cluster_takes_no_lun_with_data_as_its_witness(copies: Path, tmp_path: Path) -> None:
    text = LAB.replace('{ name = "HyperV-1" }', '{ name = "HyperV-1" }, { name = "HyperV-2" }')
    with running(Lab(Hvc(tmp_path), "LUNS", text)) as lab:
        lab.ok("lun", "import", str(copies / "Web.lun"))
        lab.ok("add", "disk", "4", "--size", "2GiB")
        lab.ok("remove", "vm", "Web", "--force")
        lab.ok("remove", "vm", "D1", "--force")
        lab.ok("remove", "cluster")
        assert "the witness is Cluster Disk 4" in lab.ok("add", "cluster", "Second")
        assert "Web awaits registration" in lab.ok("add", "volume", "3")


def test_deleted_disk_returns_its_space_to_the_machine(tmp_path: Path) -> None:
    data = random.Random(1).randbytes(8 * MIB)
    (tmp_path / "data.vhd").write_bytes(data + vhd.make_footer(len(data) // 512, bytes(16)))
    with running(Lab(Hvc(tmp_path), "LUNS", LAB)) as lab:
        file = lun_file(lab, 1)
        lab.ok("add", "vhd", "C:/ClusterStorage/Volume1/data.vhdx", "--size", "8MiB")
        lab.ok("vhd", "import", "data.vhdx", "data.vhd")
        before = file.stat().st_blocks * 512
        lab.ok("remove", "vhd", "data.vhdx")
        assert before - file.stat().st_blocks * 512 > 7 * MIB


def test_each_remedy_for_unused_data_works_and_an_emptied_lun_has_none(copies: Path, tmp_path: Path) -> None:
    with running(Lab(Hvc(tmp_path), "LUNS", LAB)) as lab:
        lab.ok("vm", "move-storage", "D1", "Volume1")
        lab.ok("add", "group", "Files", "--type", "file-server", "--storage", "3", "--size", "16MiB")
        lab.ok("offline", "Files")
        lab.ok("lun", "export", "3", "role.lun")
        for lun, file in enumerate((copies / "Web.lun", copies / "D1.lun", "role.lun"), 7):
            lab.ok("lun", "import", str(file), "--lun", str(lun))
        notes = re.findall(r"does not use LUN (\d+).*`hvc (.*)`", lab.hvc("up", "LUNS.toml").stdout)
        assert [lun for lun, _ in notes] == re.findall(r"does not use LUN (\d+)", lab.ok("status")) == ["7", "8", "9"]
        for _, remedy in notes:
            lab.ok(*shlex.split(remedy.replace("TYPE", "file-server")))
        assert "does not use" not in lab.ok("status")


def test_vm_accepts_its_own_backup_under_any_name_and_its_namesake_does_not(copies: Path, tmp_path: Path) -> None:
    with running(Lab(Hvc(tmp_path), "LUNS", LAB)) as lab:
        lab.ok("vhd", "export", "D1", "Shop.vhd")
        lab.ok("offline", "D1")
        lab.ok("vm", "rename", "D1", "Shop")
        lab.ok("add", "vm", "D1", "--size", "4MiB")
        lab.ok("vhd", "export", "D1", "D1.vhd")
        lab.ok("lun", "import", str(copies / "D1.lun"), "--lun", "7")
        lab.ok("add", "disk", "7")
        lab.ok("vm", "register", "D1", "--name", "Moved", "--start")
        backups = {"Shop": "Shop.vhd", "D1": "D1.vhd", "Moved": str(copies / "D1.raw")}
        for vm, file in backups.items():
            lab.ok("vm", "restore", vm, file)
            lab.hvc.probe(vm, "LUNS", 0.2)
            for other in backups.keys() - {vm}:
                assert f"it is the disk of {vm}" in refusal(lab, "vm", "restore", other, file)
        _, *anyway = re.findall(r"`hvc (.*?)`", refusal(lab, "vm", "restore", "D1", "Shop.vhd"))
        for command in anyway:
            lab.ok(*shlex.split(command))
        lab.ok("vm", "restore", "D1", "Shop.vhd")
