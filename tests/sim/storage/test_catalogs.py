"""The catalogs in ordinary use: deletions, volumes that leave and return, damage, and LUNs that are not blank."""

import pytest

from model import operations as op
from model.cluster.identity import vhd_path
from model.cluster.vocabulary import BLOCK_BYTES, FIRST_EXTENT
from model.scenario.faults import CutLinks, HideLun, KillProcess, RepairAll, StartProcess
from model.storage.catalog_format import LABEL_LBA, read_lun
from model.storage.disk_format import SLOTS
from model.storage.layers import LayerTree
from node.core.database.database import Database
from node.core.database.disk_changes import DiskChanges
from node.core.database.virtual_disks import VirtualDisks, stand_in_name
from node.core.interface.messages import StorageReport
from node.core.interface.requests import Request
from node.core.owner.groups import Groups
from node.core.owner.volumes import Volumes
from node.core.requests.catalogs import NOT_RECORDED
from tests.sim.lab import together, wait
from tests.sim.regressions import fails_with
from tests.sim.storage.data_vhd import ATTACH, DATA
from tests.sim.storage.disk_operator import Operator
from tests.sim.storage.layouts import SPARE, assert_serves, database_of

JUNK = b"x" * BLOCK_BYTES


@pytest.mark.parametrize("volumes", [0, 1])
def test_removed_vm_is_erased_and_unlisted_when_the_reply_arrives(volumes: int) -> None:
    lab = Operator(volumes=volumes)
    lab.perform(op.TakeCheckpoint("D1"))
    stored = lab.disk().stored
    assert stored is not None
    data = [range(layer.data, stored.tree.extent(layer).stop) for layer in stored.tree.layers]
    assert all(map(stored.medium.used, data))
    lab.submit(op.RemoveVm("D1", force=True))
    lab.run_until(lambda: lab.faults.last_reply() is not None)
    contents = read_lun(stored.medium.read)
    assert contents is not None
    assert not contents.disks
    assert not any(map(stored.medium.used, data))


@fails_with(DiskChanges, "_delete", " or part.layers", "")
def test_vm_that_is_removed_during_a_checkpoint_keeps_the_new_extent_until_it_is_erased() -> None:
    lab = Operator(volumes=1)
    lab.submit(op.TakeCheckpoint("D1"))
    lab.run_until(lambda: (stored := lab.disk().stored) is not None and len(stored.tree.layers) == 2)
    stored = lab.disk().stored
    assert stored is not None
    lab.do(KillProcess("HyperV-1"))
    lab.do(HideLun(stored.tree.lun))
    lab.submit(op.RemoveVm("D1", force=True), seconds=15, retry=True)
    places = [place.extent for _, place in database_of(lab).disks.occupied(stored.tree.lun)]
    assert stored.tree.leaf in {extent.first for extent in places if extent is not None}
    lab.do(RepairAll(), seconds=120)
    assert not list(database_of(lab).virtual.users())


def test_volume_leaves_and_returns_with_its_vm() -> None:
    lab = Operator(volumes=1)
    lun = database_of(lab).volumes["Volume1"].lun
    assert lab.send(op.RemoveVolume("Volume1")).code == "in-use"
    lab.perform(op.TakeCheckpoint("D1", "kept"), op.Offline("D1"), op.RemoveVolume("Volume1"))
    assert not list(database_of(lab).virtual.users())
    lab.perform(op.AddVolume(str(lun)))
    assert [vm.name for vm in database_of(lab).virtual.unregistered] == ["D1"]
    lab.perform(op.AddVm("D1", "C:/ClusterStorage/Volume1/D1/D1.vhd"), op.RestoreCheckpoint("D1", "kept"))
    assert_serves(lab)


@fails_with(Volumes, "_follow_layout", "self._removed[lun].fresh.clear()", "pass")
def test_volume_that_returns_is_reserved_again_if_the_array_has_forgotten_its_keys() -> None:
    lab = Operator(volumes=1, aptpl=False)
    lun = database_of(lab).volumes["Volume1"].lun
    lab.perform(op.Offline("D1"), op.RemoveVolume("Volume1"))
    lab.do(KillProcess("san", lose_cache=True), seconds=1)
    lab.do(RepairAll(), seconds=10)
    lab.perform(op.AddVolume(str(lun)), op.RegisterVm("D1", start=True))
    assert_serves(lab)


def test_disk_of_a_found_vm_does_not_start_qemu_without_consent() -> None:
    lab = Operator(volumes=1, real=True)
    lun = database_of(lab).volumes["Volume1"].lun
    lab.perform(op.PowerVm("D1", "turn-off"), op.RemoveVolume("Volume1"), op.AddVolume(str(lun)))
    reply = lab.send(op.AddVm("Other", "C:/ClusterStorage/Volume1/D1/D1.vhd"))
    assert not reply.ok
    assert "--trust" in reply.text


@pytest.mark.parametrize(
    "operation",
    [op.AddVolume(str(SPARE)), op.AddVm("Web", str(SPARE)), op.AddVhd(str(SPARE)), op.MoveStorage("D1", str(SPARE))],
    ids=lambda operation: operation.NAME,
)
def test_lun_with_unknown_data_is_not_written(operation: op.Operation) -> None:
    lab = Operator()
    lab.world.array.create_lun(SPARE, 2 * FIRST_EXTENT)
    medium = lab.world.array.media[SPARE]
    medium.write(FIRST_EXTENT, JUNK)
    lab.send(operation, 20)
    assert medium.used(range(medium.blocks)) == {FIRST_EXTENT: JUNK}
    assert any("holds data, but no catalog" in fact.reason for fact in lab.world.facts)


@pytest.mark.parametrize("part", ["label", "catalog"])
def test_damaged_catalog_keeps_its_volume_unmounted_until_it_is_repaired(part: str) -> None:
    lab = Operator(volumes=1)
    medium = lab.world.array.media[database_of(lab).volumes["Volume1"].lun]
    lab.do(KillProcess("all"), seconds=1)
    contents = read_lun(medium.read)
    assert contents is not None
    lba = LABEL_LBA if part == "label" else contents.label.blocks.start
    intact = medium.write(lba, JUNK)[lba]
    lab.do(StartProcess("HyperV-1", "force-quorum"), seconds=20)
    assert database_of(lab).layout.catalog_problems
    assert not database_of(lab).groups["D1"].runs
    assert not lab.send(op.AddVhd("Volume1", "1 MiB"), node="HyperV-1").ok
    medium.write(lba, intact)
    lab.do(RepairAll(), seconds=30)
    assert_serves(lab)


def test_reply_says_when_a_lun_cannot_record_a_change() -> None:
    lab = Operator()
    lab.perform(op.TakeCheckpoint("D1"), op.Offline("D1"), op.RemoveRole("D1"))
    lab.do(KillProcess("HyperV-1"), seconds=15)
    assert lab.send(op.RenameCheckpoint("D1", "renamed")).text.endswith(NOT_RECORDED)
    lab.do(RepairAll(), seconds=20)
    assert not database_of(lab).catalogs.lagging("D1")


@fails_with(Database, "_force", "self.requests.expire(unfinished=True)", "pass")
def test_retry_does_not_report_a_disk_that_forced_quorum_has_undone() -> None:
    lab = Operator(volumes=1)
    for node in ("HyperV-1", "HyperV-2", "HyperV-3"):
        lab.do(CutLinks(node, ("array",)))
    lab.submit(op.AddVhd("Volume1", "1 MiB"), seconds=0.5, retry=True)
    assert lab.world.definition.detached_disks
    lab.do(KillProcess("all"), seconds=1)
    lab.do(StartProcess("HyperV-1", "force-quorum"))
    lab.do(RepairAll(), seconds=30)
    assert not lab.world.definition.detached_disks
    reply = lab.faults.last_reply()
    assert reply is not None
    assert reply.code == "expired"


def test_retry_does_not_report_a_disk_that_a_second_mount_has_undone() -> None:
    lab = Operator(volumes=1)
    lun = database_of(lab).volumes["Volume1"].lun
    lab.perform(op.Offline("D1"))
    medium = lab.world.array.media[lun]
    intact = medium.write(LABEL_LBA, JUNK)[LABEL_LBA]
    request = Request(op.AddVhd("Volume1", "1 MiB"), "repeated")
    (first,) = together(lab.world, request)
    assert first.text.endswith(NOT_RECORDED)
    medium.write(LABEL_LBA, intact)
    lab.perform(op.AddVolume(str(lun)))
    assert not lab.world.definition.detached_disks
    (second,) = together(lab.world, request)
    assert second.code == "expired"


@fails_with(LayerTree, "_with_leaf", "saved=saved", "saved=self.saved")
def test_new_layer_replaces_a_discarded_saved_state_in_its_extent() -> None:
    lab = Operator(volumes=1, real=True)
    lun = database_of(lab).volumes["Volume1"].lun
    lab.perform(op.PowerVm("D1", "save"), op.RemoveVolume("Volume1"), op.AddVolume(str(lun)))
    lab.perform(op.RegisterVm("D1", trust=True), op.TakeCheckpoint("D1"))
    stored = lab.disk().stored
    assert stored is not None
    assert stored.tree.saved is None


@fails_with(Groups, "_is_listed", "state.shared and", "False and")
def test_new_vm_writes_nothing_until_its_volume_lists_it() -> None:
    lab = Operator(volumes=1)
    lab.perform(op.MoveCsv("Volume1", "HyperV-3"))
    lab.do(CutLinks("HyperV-3", ("array",)))
    lab.submit(op.AddVm("Web", "Volume1", "1 MiB", node="HyperV-2"))
    wait(lab.world, 5)
    lab.do(RepairAll(), seconds=30)
    assert lab.world.checker.records("Web")


@pytest.mark.parametrize("awaits_registration", [False, True])
def test_checkpoint_whose_removal_only_one_of_its_luns_has_recorded_stays_removed(awaits_registration: bool) -> None:
    lab = Operator(volumes=1)
    if awaits_registration:  # HyperV-3 knows the VM only under another name
        lab.perform(op.Offline("D1"), op.RenameVm("D1", "Old"))
        lab.do(KillProcess("HyperV-3"), seconds=15)
        lab.perform(op.RenameVm("Old", "D1"), op.Online("D1"))
    lab.perform(op.AddVhd(str(SPARE), "4 MiB"))
    (disk,) = lab.world.definition.detached_disks
    drive = {"ControllerType": "SCSI", "Path": vhd_path(lab.world.definition, disk)}
    lab.perform(op.AddDevice("D1", "HardDrive", drive), op.TakeCheckpoint("D1"))
    lab.world.array.mask(SPARE)
    lab.submit(op.RemoveCheckpoint("D1"))
    lab.run_until(lambda: [state.lun for state in database_of(lab).catalogs.lagging("D1")] == [SPARE])
    lab.do(KillProcess("all"), seconds=1)
    lab.world.array.mask(SPARE, masked=False)
    lab.do(StartProcess("HyperV-3" if awaits_registration else "HyperV-1", "force-quorum"), seconds=20)
    if awaits_registration:
        lab.perform(op.RegisterVm("D1", start=True))
    assert not database_of(lab).virtual.checkpoints("D1").checkpoints
    lab.do(RepairAll(), seconds=20)
    assert_serves(lab)


def test_disk_whose_newest_slot_is_lost_is_damaged_rather_than_older() -> None:
    lab = Operator(volumes=1)
    lab.perform(op.TakeCheckpoint("D1"), op.PowerVm("D1", "turn-off"))
    stored = lab.disk().stored
    assert stored is not None
    stored.medium.write(stored.tree.base.first + SLOTS[1], bytes(BLOCK_BYTES))
    contents = read_lun(stored.medium.read)
    assert contents is not None
    assert [disk.is_damaged for disk in contents.disks] == [True]
    assert "is damaged" in lab.send(op.Online("D1"), 20).text


def test_volume_returns_under_its_name() -> None:
    lab = Operator()
    lab.perform(op.AddVolume(str(SPARE), name="Archive"), op.RemoveDisk("Archive"), op.AddVolume(str(SPARE)))
    assert list(database_of(lab).volumes) == ["Archive"]


def test_no_disk_is_placed_on_an_added_volume_before_its_catalog_is_read() -> None:
    lab = Operator()
    old, new = (f"C:/ClusterStorage/Volume1/{name}.vhdx" for name in ("old", "new"))
    lab.perform(op.AddVolume(str(SPARE)), op.AddVhd(old, "1 MiB"), op.RemoveDisk("Volume1"))
    lab.submit(op.AddVolume(str(SPARE)))
    lab.run_until(lambda: bool(database_of(lab).volumes))
    lab.perform(op.AddVhd(new, "1 MiB"))
    assert [disk.file for disk in database_of(lab).virtual.detached] == ["old.vhdx", "new.vhdx"]


@fails_with(DiskChanges, "redefine", ".without_disk(disk.id)", "")
def test_disk_whose_attachment_fails_takes_its_checkpoints_back() -> None:
    lab = Operator(volumes=1)
    lab.perform(op.AddVolume(str(SPARE)), op.AddVm("Old", "Volume2", "1 MiB", start=False))
    lab.perform(op.TakeCheckpoint("Old", "theirs"), op.RemoveVolume("Volume2"), op.AddVolume(str(SPARE)))
    (disk,) = lab.world.definition.detached_disks
    tree = database_of(lab).virtual.tree(disk)
    lab.world.array.media[SPARE].write(tree.footer(tree.base), JUNK)
    drive = {"ControllerType": "SCSI", "Path": vhd_path(lab.world.definition, disk)}
    assert lab.send(op.AddDevice("D1", "HardDrive", drive)).code == "failed"
    assert lab.send(op.RestoreCheckpoint("D1", "theirs"), 10).code == "unknown-checkpoint"
    assert database_of(lab).virtual.pins(stand_in_name(disk)) == tree.pins


@fails_with(VirtualDisks, "_is_outdated", "known.seen > report.seen", "False")
def test_report_from_before_a_disk_was_detached_does_not_bring_back_its_old_place() -> None:
    lab = Operator(volumes=2)
    lab.perform(op.AddVhd(DATA, "3 MiB", dynamic=False), ATTACH)
    owner = lab.faults.machine("HyperV-1").core.groups
    late = StorageReport(owner.runs["D1"].report)
    lab.perform(op.RemoveDevice("D1", "HardDrive1"), op.GrowVhd(DATA, "4 MiB"), ATTACH)
    owner.fresh.append(late)
    wait(lab.world, 3)
    (disk,) = database_of(lab).groups["D1"].definition.data_disks
    assert database_of(lab).virtual.tree(disk).anchor == (disk.lun, disk.anchor)
