"""What the operations on virtual disks do and refuse, in a simulated cluster with two volumes."""

import pytest

from model import operations as op
from model.cluster.identity import vhd_path
from model.scenario.faults import KillProcess, SlowTurnOff
from model.vms import vm_settings
from node.core.owner.groups import Phase
from tests.sim.lab import owners, wait
from tests.sim.storage.data_vhd import ATTACH, DATA
from tests.sim.storage.disk_operator import Operator
from tests.sim.storage.layouts import database_of

SYSTEM = r"C:\ClusterStorage\Volume1\D1\D1.vhd"


@pytest.fixture
def lab() -> Operator:
    """D1 runs, and has been given a data disk on the other volume."""
    lab = Operator(2)
    lab.perform(op.AddVhd(DATA, "1 MiB"), ATTACH)
    return lab


def drives(lab: Operator) -> dict[str, str]:
    """Return the drive of each disk, by its path."""
    cluster = lab.world.definition
    return {vhd_path(cluster, disk, vm.name if vm else ""): disk.drive for vm, disk in cluster.virtual_disks()}


def test_attached_disk_keeps_its_volume_its_path_and_its_vm(lab: Operator) -> None:
    assert drives(lab) == {SYSTEM: "HardDrive0", DATA: "HardDrive1"}
    missing = {"Path": r"C:\ClusterStorage\Volume2\none.vhdx", "ControllerType": "SCSI"}
    refusals = [
        (op.RemoveVolume("Volume2"), "in-use"),
        (op.OfflineVolume("Volume2"), "in-use"),
        (op.RemoveVhd(DATA), "in-use"),
        (op.AddVm("Other", DATA), "in-use"),
        (op.AddVhd(DATA.upper()), "exists"),
        (op.MoveVhd(DATA, SYSTEM), "exists"),
        (op.AddDevice("D1", "HardDrive", missing), "unknown-disk"),
        (op.GrowVhd(DATA, "127 GiB"), "no-space"),
        (op.GrowVhd(SYSTEM, "2 MiB"), "refused"),
        (op.MoveStorage("D1", "LUN 9"), "refused"),
    ]
    assert [(operation, lab.send(operation, 0.2).code) for operation, _ in refusals] == refusals


def test_vm_does_not_start_without_the_volume_of_its_data_disk(lab: Operator) -> None:
    lab.perform(op.Offline("D1"), op.OfflineVolume("Volume2"))
    reply = lab.send(op.Online("D1"))
    assert not reply.ok
    assert "Volume2" in reply.text


def test_disk_is_grown_and_moved_while_attached_and_while_detached(lab: Operator) -> None:
    moved = r"C:\ClusterStorage\Volume1\old\data.vhdx"
    lab.perform(op.GrowVhd("data.vhdx", "2 MiB"), op.RemoveDevice("D1", "HardDrive1"))
    assert vm_settings.devices(lab.world.definition.groups[0], "HardDrive") == ("HardDrive0",)
    lab.perform(op.GrowVhd(DATA, "3 MiB"), op.MoveVhd(DATA, moved))
    assert drives(lab) == {SYSTEM: "HardDrive0", moved: ""}
    assert database_of(lab).virtual.tree(lab.world.definition.detached_disks[0]).blocks == 3 * 2048
    lab.perform(op.RemoveVhd(moved), op.RemoveVolume("Volume2"))
    assert drives(lab) == {SYSTEM: "HardDrive0"}


def test_kept_disks_are_merged_and_serve_a_new_vm_that_fails_over(lab: Operator) -> None:
    ids = [disk.id for disk in lab.world.definition.groups[0].disks]
    lab.perform(op.TakeCheckpoint("D1"), op.RemoveVm("D1", force=True, keep_disks=True))
    assert drives(lab) == {SYSTEM: "", DATA: ""}
    assert lab.send(op.AddVm("D1", "Volume1")).code == "exists"
    assert database_of(lab).storage.space("Volume1").checkpoints == 0
    lab.perform(op.AddVm("D1", SYSTEM, node="HyperV-3"), ATTACH)
    lab.do(KillProcess("HyperV-3"), seconds=20)
    assert owners(lab.world)["D1"] != 3
    assert [disk.id for disk in lab.world.definition.groups[0].disks] == ids


def test_first_disk_is_detached_and_attached_again_while_the_vm_is_off(lab: Operator) -> None:
    assert not lab.send(op.RemoveDevice("D1", "HardDrive0")).ok
    lab.perform(op.PowerVm("D1", "shut-down"), op.RemoveDevice("D1", "HardDrive0"))
    assert drives(lab)[SYSTEM] == ""
    lab.perform(op.AddDevice("D1", "HardDrive", {"Path": SYSTEM}), op.Online("D1"))
    assert drives(lab) == {SYSTEM: "HardDrive0", DATA: "HardDrive1"}


def test_restore_brings_back_the_settings_and_names_the_disk_that_it_leaves() -> None:
    lab = Operator(2)
    lab.perform(op.TakeCheckpoint("D1", "a"), op.AddVhd(DATA, "1 MiB"), ATTACH, op.SetVm("D1", {"Notes": "new"}))
    lab.perform(op.TakeCheckpoint("D1", "b"), op.RenameCheckpoint("D1", "first", "a"))
    assert lab.send(op.RemoveDevice("D1", "HardDrive1")).code == "in-use"
    reply = lab.send(op.RestoreCheckpoint("D1", "first", start=False))
    assert reply.ok
    assert "HardDrive1" in reply.text
    assert (owners(lab.world), lab.world.definition.groups[0].vm.notes) == ({}, "")
    lab.perform(op.RestoreCheckpoint("D1", "b"))
    assert lab.world.definition.groups[0].vm.notes == "new"
    lab.perform(op.RemoveCheckpoint("D1", "first", subtree=True), op.RemoveDevice("D1", "HardDrive1"))
    assert lab.checkpoints() == {}


def test_dynamic_disk_may_be_larger_than_its_volume_and_is_not_attached_while_held() -> None:
    lab = Operator(2)
    assert lab.send(op.AddVhd(DATA, "127 GiB")).code == "no-space"
    lab.perform(op.AddVhd(DATA, "127 GiB", dynamic=True), op.HoldDisk(DATA, "copy", "export"))
    assert lab.send(ATTACH).code == "busy"
    lab.perform(op.ReleaseDisk(DATA), ATTACH)
    assert database_of(lab).storage.space("Volume2").used < 2048


def test_storage_migration_takes_every_disk_to_the_folder_of_the_vm(lab: Operator) -> None:
    lab.perform(op.TakeCheckpoint("D1"), op.AddVolume("new"), op.MoveStorage("D1", "Volume3"))
    wait(lab.world, 5)
    assert list(drives(lab)) == [rf"C:\ClusterStorage\Volume3\D1\{name}" for name in ("D1.vhd", "data.vhdx")]
    lab.perform(op.RestoreCheckpoint("D1"), op.RemoveVolume("Volume1"), op.RemoveVolume("Volume2"))


def test_vm_that_boots_from_the_kept_disk_of_a_real_vm_is_real() -> None:
    lab = Operator(1, real=True)
    lab.perform(op.RemoveVm("D1", force=True, keep_disks=True), op.AddVm("Heir", SYSTEM))
    assert lab.world.definition.real_vms == {"Heir"}


def test_new_vm_says_whether_its_path_had_a_disk(lab: Operator) -> None:
    lab.perform(op.RemoveDevice("D1", "HardDrive1"))
    assert "the existing disk" in lab.send(op.AddVm("Heir", DATA, start=False)).text
    assert "a new disk" in lab.send(op.AddVm("Typo", DATA.replace("data", "date"), "1 MiB", start=False)).text


@pytest.mark.parametrize("volumes", [0, 1])
def test_disk_of_a_removed_vm_is_not_fenced_for_its_erasure_until_the_vm_has_stopped(volumes: int) -> None:
    """The array cannot fence the VM from its own node, so a late write would follow the erasure."""
    lab = Operator(volumes)
    machine = lab.faults.machine("HyperV-1")
    runs = machine.core.groups.runs
    lab.do(SlowTurnOff("HyperV-1", delay_s=4))
    lab.submit(op.RemoveVm("D1", force=True))
    lab.run_until(lambda: len(runs) == 2)
    while "D1" in runs:
        assert {run.phase for run in runs.values()} == {Phase.STOPPING, Phase.WAITING}
        lab.world.run_for(1000)
    wait(lab.world, 30)
    assert not runs
    assert not list(database_of(lab).virtual.users())
