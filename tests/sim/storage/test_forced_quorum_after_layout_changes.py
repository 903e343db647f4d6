"""Quorum is forced on a node whose database is older than some changes to VMs and disks.

The LUNs decide what exists. The checkers verify each sector, and that the LUNs alone give every disk and checkpoint.
"""

import pytest

from model import operations as op
from model.cluster.vocabulary import BLOCK_BYTES, OWN_LUN_ANCHOR, LunId
from model.links.table import LinkKind
from model.scenario.faults import BreakVm, CutLinks, HealLinks, KillProcess, PartitionNodes, RepairAll, StartProcess
from model.storage.catalog_format import LABEL_LBA
from model.storage.disk_format import newest_slot
from model.storage.layers import HEADER_BLOCKS
from node.core.catalog.lun_io import LunIo
from node.core.database.database import Group
from node.core.database.mounts import Mounts
from node.core.interface.procedure import Steps, Wait
from node.core.owner.mounting import Mounter, read_label
from sim.checkers.disks import DiskChecker
from sim.faults.recoveries import loss_of_all_hosts
from tests.sim.lab import wait
from tests.sim.regressions import fails_with
from tests.sim.storage.disk_operator import Operator
from tests.sim.storage.layouts import BLOCKS, SPARE, assert_serves, database_of, whole_disks

OWN, VOLUME = LunId(2), LunId(10)


def leave_behind(lab: Operator) -> Operator:
    """Kill HyperV-3, so that its database misses all later changes."""
    lab.do(KillProcess("HyperV-3"), seconds=15)
    return lab


def force_old_database(lab: Operator) -> None:
    lab.do(KillProcess("all"))
    lab.do(StartProcess("HyperV-3", "force-quorum"), seconds=60)
    lab.do(StartProcess("all"), seconds=20)


def group(lab: Operator, name: str = "D1") -> Group:
    return database_of(lab).groups[name]


def unregistered(lab: Operator) -> list[str]:
    return [vm.name for vm in database_of(lab).virtual.unregistered]


def checkpoints(lab: Operator, vm: str) -> list[str]:
    return [checkpoint.name for checkpoint in database_of(lab).virtual.checkpoints(vm).checkpoints]


def contents(lab: Operator, lun: LunId) -> dict[int, bytes]:
    return lab.world.array.media[lun].used(range(OWN_LUN_ANCHOR + 1, BLOCKS))  # all after the claim


def move_until_source_forwards(lab: Operator) -> None:
    disk = group(lab).definition.disk
    source = lab.world.array.media[disk.lun]

    def forwards() -> bool:
        tree, _ = newest_slot(source.read(disk.anchor, HEADER_BLOCKS))
        return tree is not None and tree.lun != disk.lun

    lab.submit(op.MoveStorage("D1", "Volume2"))
    lab.run_until(forwards)


def test_vm_does_not_start_on_an_abandoned_copy() -> None:
    """The disk had moved away. Its return was interrupted just before the switch, and the VM kept writing."""
    lab = leave_behind(Operator())
    lab.submit(op.MoveStorage("D1", str(SPARE)), seconds=2)
    lab.submit(op.MoveStorage("D1", str(OWN)))
    lab.run_until(lambda: len(contents(lab, OWN)) > 2 * HEADER_BLOCKS)
    lab.do(BreakVm("D1"), seconds=15)
    assert whole_disks(lab, (OWN, SPARE)) == [SPARE]
    force_old_database(lab)
    assert group(lab).definition.disk.lun == SPARE
    assert_serves(lab)


@pytest.mark.parametrize("off", [False, True])
def test_vm_starts_on_a_disk_that_has_returned(off: bool) -> None:
    lab = leave_behind(Operator())
    if off:
        lab.submit(op.Offline("D1"), seconds=12)
    for lun in (SPARE, OWN):
        lab.submit(op.MoveStorage("D1", str(lun)), seconds=2)
    assert whole_disks(lab, (OWN, SPARE)) == [OWN]
    force_old_database(lab)
    assert group(lab).definition.disk.lun == OWN
    assert_serves(lab)


@fails_with(Mounts, "quorum_forced", "tuple(self._catalogs.states)", "()")
def test_missed_vm_keeps_its_disk_and_its_checkpoint() -> None:
    lab = leave_behind(Operator(volumes=1))
    lab.perform(op.AddVm("Shop", "Volume1", "8 MiB"), op.TakeCheckpoint("Shop", "opening"))
    records = lab.world.checker.records("Shop")
    force_old_database(lab)
    lab.perform(op.AddVm("Web", "Volume1", "1 MiB"), op.TakeCheckpoint("D1"))
    assert unregistered(lab) == ["Shop"]
    lab.perform(op.AddVm("Again", "C:/ClusterStorage/Volume1/Shop/Shop.vhd"))
    assert (unregistered(lab), checkpoints(lab, "Again")) == ([], ["opening"])
    assert lab.world.checker.records("Again") > records > 0
    lab.perform(op.RestoreCheckpoint("Again", "opening"))


@pytest.mark.parametrize("volumes", [0, 1])
def test_known_vm_has_the_checkpoints_and_settings_of_its_lun(volumes: int) -> None:
    lab = Operator(volumes=volumes)
    lab.perform(op.TakeCheckpoint("D1", "removed"))
    leave_behind(lab).perform(
        op.TakeCheckpoint("D1"), op.RemoveCheckpoint("D1", "removed"), op.PowerVm("D1", "turn-off")
    )
    lab.perform(op.RenameCheckpoint("D1", "patched"), op.SetVm("D1", {"Memory.Startup": "2 GiB"}))
    force_old_database(lab)
    assert (checkpoints(lab, "D1"), group(lab).definition.vm.memory_mb) == (["patched"], 2048)
    lab.perform(op.RestoreCheckpoint("D1", "patched"))
    assert_serves(lab)


def test_lun_of_a_missed_vm_is_not_free() -> None:
    lab = leave_behind(Operator())
    lab.perform(op.AddVm("Shop", str(SPARE), "1 MiB"))
    force_old_database(lab)
    assert unregistered(lab) == ["Shop"]
    assert lab.send(op.AddVm("Web", f"LUN {SPARE}", "1 MiB")).code == "in-use"
    lab.perform(op.RemoveDisk(str(SPARE)))
    assert unregistered(lab) == []
    lab.perform(op.AddDisk(str(SPARE)))
    assert unregistered(lab) == ["Shop"]


def test_renamed_vm_does_not_start_under_its_old_name() -> None:
    lab = leave_behind(Operator(volumes=1))
    lab.perform(op.PowerVm("D1", "turn-off"), op.RenameVm("D1", "Retired"))
    force_old_database(lab)
    assert (list(database_of(lab).groups), unregistered(lab)) == ([], ["Retired"])


def test_vm_follows_its_disk_to_a_missed_volume_although_its_old_place_is_reused() -> None:
    lab = leave_behind(Operator(volumes=1))
    lab.perform(op.AddVolume(str(VOLUME), "4 GiB", "Late"), op.MoveStorage("D1", "Late"))
    lab.perform(op.AddVm("Web", "Volume1", "1 MiB"))
    force_old_database(lab)
    assert (group(lab).definition.disk.lun, database_of(lab).volumes["Late"].lun) == (VOLUME, VOLUME)
    assert unregistered(lab) == ["Web"]
    assert_serves(lab)


@pytest.mark.parametrize("volumes", [0, 1])
def test_removed_vm_stays_removed(volumes: int) -> None:
    lab = leave_behind(Operator(volumes=volumes))
    lab.perform(op.RemoveVm("D1", force=True))
    force_old_database(lab)
    assert not list(database_of(lab).virtual.users())


@fails_with(Mounter, "_confirm_moves", "after_moves(disks)", "disks")
def test_move_that_has_committed_only_at_its_source_is_completed() -> None:
    lab = leave_behind(Operator())
    lab.submit(op.MoveStorage("D1", str(SPARE)))
    lab.run_until(lambda: not whole_disks(lab, (OWN,)))
    lab.do(KillProcess("all"), seconds=1)
    assert whole_disks(lab, (OWN, SPARE)) == []
    force_old_database(lab)
    assert whole_disks(lab, (OWN, SPARE)) == [SPARE]
    assert_serves(lab)


def test_side_that_still_has_quorum_changes_nothing_on_a_volume_of_the_forced_side() -> None:
    lab = leave_behind(Operator(volumes=1))
    lab.do(PartitionNodes(side=("HyperV-3",)))
    lab.do(StartProcess("HyperV-3", "force-quorum"), seconds=130)
    assert lab.send(op.AddVm("Shop", "Volume1", "8 MiB"), 5, node="HyperV-3").ok
    assert "a newer owner" in lab.send(op.AddVm("Web", "Volume1", "1 MiB"), 30).text
    assert not lab.send(op.AddVhd("Volume1", "1 MiB")).ok


@pytest.mark.parametrize("started", [True, False])
def test_two_forced_databases_keep_each_others_disks(started: bool) -> None:
    """HyperV-1 has missed Shop, and HyperV-3 then misses what HyperV-1 has done."""
    lab = Operator(volumes=1)
    lab.do(KillProcess("HyperV-1"), seconds=15)
    lab.perform(op.AddVm("Shop", "Volume1", "8 MiB", start=started))
    lab.do(KillProcess("all"))
    lab.do(StartProcess("HyperV-1", "force-quorum"), seconds=20)
    lab.perform(op.AddVhd("Volume1", "1 MiB"), op.TakeCheckpoint("D1", "forced"))
    force_old_database(lab)
    lab.perform(op.Online("Shop"))
    assert [disk.file for disk in database_of(lab).virtual.detached] == ["Disk1.vhd"]
    assert checkpoints(lab, "D1") == ["forced"]
    assert_serves(lab)


def test_disk_that_moved_to_the_path_of_a_deleted_disk_replaces_it() -> None:
    lab = Operator(volumes=2)
    first, second = (f"C:\\ClusterStorage\\{volume}\\data.vhdx" for volume in ("Volume1", "Volume2"))
    lab.perform(op.AddVhd(first, "8 MiB"), op.AddVhd(second, "1 MiB"))
    leave_behind(lab).perform(op.RemoveVhd(second), op.MoveVhd(first, "Volume2"))
    moved = database_of(lab).virtual.detached
    force_old_database(lab)
    assert database_of(lab).virtual.detached == moved


def test_nothing_is_allocated_until_a_node_has_read_the_catalogs() -> None:
    lab = Operator(volumes=1)
    lab.do(KillProcess("all"))
    lab.do(CutLinks("HyperV-1", ("array",)))
    lab.do(StartProcess("HyperV-1", "force-quorum"), seconds=2)
    assert "not mounted" in lab.send(op.AddVhd("Volume1", "1 MiB"), 45, node="HyperV-1").text
    lab.do(RepairAll(), seconds=20)
    lab.perform(op.AddVhd("Volume1", "1 MiB"))
    assert_serves(lab)


@pytest.mark.parametrize("late", ["Volume1", "Volume2"])
@pytest.mark.parametrize("renamed", [False, True])
def test_missed_checkpoint_is_kept_although_one_of_its_luns_is_mounted_later(late: str, renamed: bool) -> None:
    lab = Operator(volumes=2)
    data = "C:/ClusterStorage/Volume2/data.vhdx"
    lab.perform(op.AddVhd(data, "1 MiB"), op.AddDevice("D1", "HardDrive", {"Path": data, "ControllerType": "SCSI"}))
    lun = database_of(lab).volumes[late].lun
    leave_behind(lab).perform(op.TakeCheckpoint("D1", "missed"), op.PowerVm("D1", "turn-off"))
    name = "New" if renamed else "D1"
    lab.perform(op.RenameVm("D1", name))
    lab.world.array.mask(lun)
    force_old_database(lab)
    lab.world.array.mask(lun, masked=False)
    wait(lab.world, 30)
    if renamed:
        lab.perform(op.RegisterVm(name))
    (checkpoint,) = database_of(lab).virtual.checkpoints(name).checkpoints
    assert len(checkpoint.disks) == 2
    lab.perform(op.RestoreCheckpoint(name, "missed"))


def new_cluster_after_unconfirmed_move(lab: Operator, late: str) -> tuple[LunId, LunId]:
    """Lose all hosts in a move, and form a cluster without storage. Return the other volume's LUN, then `late`'s."""
    luns = {name: volume.lun for name, volume in database_of(lab).volumes.items()}
    late_lun = luns.pop(late)
    (early_lun,) = luns.values()
    move_until_source_forwards(lab)
    for fault in loss_of_all_hosts(lab.world.definition):
        lab.faults.inject(fault)
    wait(lab.world, 2)
    assert lab.send(op.NewCluster("Again", no_storage=True), 15, node="HyperV-1").ok
    return early_lun, late_lun


@pytest.mark.parametrize("late", ["Volume1", "Volume2"])
@pytest.mark.parametrize("trouble", ["unreadable", "unchecked"])
def test_new_cluster_mounts_neither_end_of_an_unconfirmed_move_without_the_other(late: str, trouble: str) -> None:
    lab = Operator(volumes=2)
    early_lun, late_lun = new_cluster_after_unconfirmed_move(lab, late)
    lab.world.array.mask(late_lun)
    if trouble == "unchecked":
        lab.submit(op.AddVolume(str(late_lun)), seconds=1)
    lab.submit(op.AddVolume(str(early_lun)), seconds=10)
    lab.world.array.mask(late_lun, masked=False)
    wait(lab.world, 30)
    lab.perform(op.RegisterVm("D1", start=True))
    assert_serves(lab)


@pytest.mark.parametrize("removes", [False, True])
def test_volume_that_is_read_again_during_a_move_keeps_the_disk_at_the_other_end(removes: bool) -> None:
    lab = Operator(volumes=2)
    source, target = (volume.lun for volume in database_of(lab).volumes.values())
    medium = lab.world.array.media[source]
    lab.perform(op.PowerVm("D1", "turn-off"))
    move_until_source_forwards(lab)
    lab.do(KillProcess("all"))
    lab.world.array.mask(target)
    intact = medium.write(LABEL_LBA, b"x" * BLOCK_BYTES)[LABEL_LBA]
    lab.do(StartProcess("all"), seconds=20)
    assert database_of(lab).catalogs.problem(source)
    assert database_of(lab).virtual.open_order("D1")
    medium.write(LABEL_LBA, intact)
    lab.world.array.mask(target, masked=False)
    if removes:
        assert lab.send(op.RemoveVolume("Volume1")).code == "busy"
    lab.perform(op.AddVolume(str(source)))
    wait(lab.world, 20)
    assert group(lab).definition.disk.lun == target
    lab.perform(op.Online("D1"))
    assert_serves(lab)


@pytest.mark.parametrize("late", ["Volume1", "Volume2"])
def test_mount_waits_for_the_other_end_of_a_move_that_is_added_while_its_label_is_read(
    late: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    lab = Operator(volumes=2)
    early_lun, late_lun = new_cluster_after_unconfirmed_move(lab, late)
    read: set[LunId] = set()

    def read_slowly(io: LunIo) -> Steps[bytes]:
        read.add(io.lun)
        while io.lun == late_lun and late_lun not in database_of(lab).catalogs.states:
            yield Wait(100)
        return (yield from read_label(io))

    monkeypatch.setattr("node.core.owner.mounting.read_label", read_slowly)
    lab.submit(op.AddVolume(str(early_lun)))
    lab.run_until(lambda: late_lun in read)
    lab.submit(op.AddVolume(str(late_lun)), seconds=30)
    lab.perform(op.RegisterVm("D1", start=True))
    assert_serves(lab)


def test_own_lun_is_not_reused_while_the_other_end_of_its_unconfirmed_move_is_unreadable() -> None:
    lab = leave_behind(Operator())
    lab.submit(op.MoveStorage("D1", str(SPARE)))
    lab.run_until(lambda: not whole_disks(lab, (OWN,)))
    lab.do(KillProcess("all"), seconds=1)
    lab.world.array.mask(SPARE)
    force_old_database(lab)
    assert not lab.send(op.AddVm("Web", f"LUN {OWN}", "1 MiB"), 10).ok
    lab.world.array.mask(SPARE, masked=False)
    wait(lab.world, 30)
    assert group(lab).definition.disk.lun == SPARE
    assert_serves(lab)


def test_old_configuration_of_a_vm_on_an_unreadable_lun_does_not_take_the_disk_of_another_vm() -> None:
    lab = Operator(volumes=2)
    data = "C:/ClusterStorage/Volume2/data.vhdx"
    drive = {"Path": data, "ControllerType": "SCSI"}
    lab.perform(op.AddVm("Web", "Volume2", "1 MiB"), op.AddVhd(data, "1 MiB"), op.AddDevice("D1", "HardDrive", drive))
    lun = group(lab).definition.disk.lun
    leave_behind(lab).perform(op.RemoveDevice("D1", "HardDrive1"), op.AddDevice("Web", "HardDrive", drive))
    lab.world.array.mask(lun)
    force_old_database(lab)
    lab.world.array.mask(lun, masked=False)
    wait(lab.world, 30)
    assert [len(group(lab, name).definition.disks) for name in ("D1", "Web")] == [1, 2]
    assert_serves(lab)


@fails_with(DiskChecker, "_online_on_own_lun", "self._volumes.pop(lun, None)", "pass")
def test_vm_takes_the_lun_of_a_discarded_volume_that_never_reached_the_array() -> None:
    lab = leave_behind(Operator())
    hosts = ("HyperV-1", "HyperV-2")
    for host in hosts:
        lab.do(CutLinks.of(host, LinkKind.ARRAY))
    lab.submit(op.AddVolume(str(SPARE), name="Lost"), seconds=1)
    assert [volume.name for volume in lab.world.definition.volumes] == ["Lost"]
    lab.do(KillProcess("all"))
    for host in hosts:
        lab.do(HealLinks(host))
    force_old_database(lab)
    lab.submit(op.MoveStorage("D1", str(SPARE)), seconds=5)
    assert group(lab).definition.disk.lun == SPARE
    assert_serves(lab)
