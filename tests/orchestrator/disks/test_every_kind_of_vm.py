"""Every feature of the virtual disk layer, for each kind of VM, on real processes."""

from collections.abc import Callable, Iterator

import pytest

from model.errors import Exit
from model.history.fact_codes import FactCode
from orchestrator.images import vhd_file
from tests.orchestrator.disks.guests import DiskLab, GuestNodeLab, JournalVmLab, RealVmLab
from tests.orchestrator.images.disk_files import MIB, contents
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.needs("qemu-system-x86_64")]

KINDS: dict[str, type[DiskLab]] = {"journal": JournalVmLab, "qemu": RealVmLab, "guest_node": GuestNodeLab}
DATA = "C:\\ClusterStorage\\Volume2\\data.vhdx"
PATTERN = b"first".ljust(4 * MIB - 4, b"\0") + b"last"


@pytest.fixture(scope="module", params=KINDS)
def lab(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[DiskLab]:
    """Each feature leaves X running on Volume1, with one disk and no checkpoint."""
    started = KINDS[request.param](tmp_path_factory.mktemp("disks"))
    try:
        started.up()
        yield started
    finally:
        started.run("down", "--purge")


def attach_data_disk(lab: DiskLab) -> None:
    (lab.hvc.folder / "pattern.raw").write_bytes(PATTERN)
    lab.ok("add", "vhd", DATA, "--size", "4MiB", "--dynamic")
    lab.ok("vhd", "import", DATA, "pattern.raw")
    lab.ok("add", "device", "X", "HardDrive", "--set", "ControllerType=SCSI", "--set", f"Path={DATA}")


def remove_data_disk(lab: DiskLab) -> None:
    lab.ok("remove", "device", "X", "HardDrive1")
    lab.ok("remove", "vhd", "data.vhdx")


def free_space(lab: DiskLab, volume: str) -> int:
    return int(lab.rows("volume", volume)[0]["free_space"])


def second_disk(lab: DiskLab) -> None:
    free = free_space(lab, "Volume2")
    attach_data_disk(lab)
    assert [(row["drive"], row["lun"]) for row in lab.rows("vhd", "X")] == [("HardDrive0", 2), ("HardDrive1", 3)]
    assert free - MIB < free_space(lab, "Volume2") < free
    assert lab.run("remove", "volume", "Volume2").returncode == Exit.REFUSED
    assert lab.run("remove", "vhd", DATA).returncode == Exit.REFUSED
    lab.ok("vhd", "grow", DATA, "8MiB")
    lab.write()
    lab.ok("remove", "device", "X", "HardDrive1")
    assert lab.contents(DATA) == PATTERN + bytes(4 * MIB)
    lab.ok("remove", "vhd", DATA)
    assert free_space(lab, "Volume2") == free


def checkpoint_tree(lab: DiskLab) -> None:
    free = free_space(lab, "Volume1")
    first = lab.write()
    lab.ok("add", "checkpoint", "X", "--name", "root")
    second = lab.write()
    lab.ok("add", "checkpoint", "X", "--name", "unnamed")
    lab.ok("checkpoint", "rename", "X", "left", "--name", "unnamed")
    root = lab.contents(checkpoint="root")
    left = lab.contents(checkpoint="left")
    assert (first(root), second(root), second(left)) == (True, False, True)
    assert free_space(lab, "Volume1") < free

    lab.ok("checkpoint", "restore", "X", "--name", "root", "--no-start")
    assert lab.contents() == root
    lab.ok("online", "X")
    lab.write()
    lab.ok("add", "checkpoint", "X", "--name", "right")
    parents = {row["name"]: row["parent"] for row in lab.rows("checkpoint", "X")}
    assert parents == {"root": None, "left": "root", "right": "root"}
    lab.ok("remove", "checkpoint", "X", "--name", "root")
    lab.ok("checkpoint", "restore", "X", "--name", "left", "--no-start")
    assert lab.contents() == left
    lab.ok("online", "X")

    last = lab.write()
    boots = lab.starts(FactCode.BOOTED)
    lab.ok("remove", "checkpoint", "X", "--all")
    assert (lab.rows("vhd", "X")[0]["layers"], free_space(lab, "Volume1")) == (1, free)
    assert last(lab.contents())
    assert lab.starts(FactCode.BOOTED) == boots > 0


def storage_migration(lab: DiskLab) -> None:
    attach_data_disk(lab)
    lab.ok("add", "checkpoint", "X", "--name", "before")
    before = lab.contents(checkpoint="before")
    boots = lab.starts(FactCode.BOOTED)
    for volume, lun in (("Volume2", 3), ("Volume1", 2)):
        written = lab.write()
        lab.ok("vm", "move-storage", "X", volume)
        assert [row["lun"] for row in lab.rows("vhd", "X")] == [lun, lun]
        assert written(lab.contents())
    assert lab.contents(checkpoint="before") == before
    assert lab.contents("data.vhdx") == PATTERN
    assert lab.starts(FactCode.BOOTED) == boots > 0
    lab.ok("remove", "checkpoint", "X", "--all")
    remove_data_disk(lab)


def saved_state(lab: DiskLab) -> None:
    written = lab.write()
    restores = lab.starts(FactCode.RESTORED)
    saved = lab.run("power", "X", "save")
    assert (saved.returncode, "turned off" in saved.stdout + saved.stderr) == (Exit.OK, False)
    assert lab.rows("vm", "X")[0]["vm_state"] == "SAVED"
    assert written(lab.contents())
    lab.ok("power", "X", "start")
    assert lab.starts(FactCode.RESTORED) == restores + 1


def quick_migration(lab: DiskLab) -> None:
    written = lab.write()
    owner = lab.rows("vm", "X")[0]["owner"]
    restores = lab.starts(FactCode.RESTORED)
    lab.ok("move", "X", "--type", "quick")
    assert lab.rows("vm", "X")[0]["owner"] != owner
    assert lab.starts(FactCode.RESTORED) == restores + 1
    assert written(lab.contents())


def export_while_running(lab: DiskLab) -> None:
    attach_data_disk(lab)
    written = lab.write()
    boots = lab.starts(FactCode.BOOTED)
    for extension in ("vhd", "vhdx", "qcow2"):
        file = lab.hvc.folder / f"X.{extension}"
        lab.ok("vhd", "export", "X", file.name)
        assert vhd_file.format_of(file).name == extension.upper()
        assert written(contents(file))
        assert contents(file.with_stem("X-HardDrive1")) == PATTERN
    assert lab.starts(FactCode.BOOTED) == boots > 0
    assert lab.rows("checkpoint", "X") == []
    lab.ok("vm", "restore", "X", "X.vhdx")
    assert lab.starts(FactCode.BOOTED) == boots + 1
    remove_data_disk(lab)


def full_volume(lab: DiskLab) -> None:
    lab.ok("add", "checkpoint", "X")
    written = lab.write()
    lab.ok("volume", "fill", "Volume1")
    until(lambda: lab.rows("vm", "X")[0]["vm_state"] == "PAUSED_CRITICAL")
    lab.ok("remove", "checkpoint", "X")
    assert lab.rows("vhd", "X")[0]["layers"] == 2, "a merge needs free space"
    lab.ok("volume", "clean", "Volume1")
    until(lambda: lab.rows("vm", "X")[0]["vm_state"] == "RUNNING")
    until(lambda: lab.rows("vhd", "X")[0]["layers"] == 1)
    assert written(lab.contents())


def recovery_from_export(lab: DiskLab) -> None:
    if isinstance(lab, GuestNodeLab):  # only the lab file adds, removes or names such a VM
        assert "guest cluster" in lab.run("vm", "rename", "X", "Z").stderr
        return
    attach_data_disk(lab)
    lab.ok("add", "checkpoint", "X", "--name", "lost")
    written = lab.write()
    assert "checkpoints (lost)" in lab.ok("vm", "export", "X", "backup")
    lab.ok("remove", "vm", "X", "--force")
    lab.ok("vm", "import", "backup/X", "--volume", "Volume1", "--name", "Recovered")
    assert written(lab.contents("Recovered"))
    assert lab.contents("data.vhdx") == PATTERN
    lab.ok("vm", "cluster", "Recovered")
    lab.ok("power", "Recovered", "start")
    lab.ok("power", "Recovered", "save")
    restores = lab.starts(FactCode.RESTORED)
    lab.ok("vm", "rename", "Recovered", "X")
    lab.ok("power", "X", "start")
    assert lab.starts(FactCode.RESTORED) == restores + 1
    remove_data_disk(lab)


@pytest.mark.parametrize(
    "feature",
    [
        second_disk,
        checkpoint_tree,
        storage_migration,
        saved_state,
        quick_migration,
        export_while_running,
        full_volume,
        recovery_from_export,
    ],
)
def test_feature_works_and_the_guest_continues(lab: DiskLab, feature: Callable[[DiskLab], None]) -> None:
    feature(lab)
    written = lab.write()
    assert written(lab.contents())
