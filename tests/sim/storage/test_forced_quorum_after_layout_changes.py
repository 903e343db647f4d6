"""Quorum is forced on a node whose database is older than some changes to VMs and disks.

No VM may start on a stale disk or on another VM's disk, and no VM's only disk may be erased.
"""

from __future__ import annotations

import pytest

from model import operations as op
from model.cluster.vocabulary import BLOCK_BYTES, GroupState, LunId, ReservationKey
from model.scenario.faults import (
    CrashVm,
    CutArray,
    KillAll,
    KillProcess,
    PartitionNodes,
    RepairAll,
    StartAll,
    StartForced,
)
from model.storage.layers import HEADER_BLOCKS
from node.core.database.database import Group
from node.core.database.disk_changes import DiskChanges
from node.core.disk.opening import NOT_ERASED
from sim.world.interface import InvariantViolation
from tests.mutants.in_volumes import volume_forgets_who_allocated
from tests.mutants.patching import applied
from tests.sim.regressions import fails_with
from tests.sim.storage.disk_operator import Operator
from tests.sim.storage.layouts import BLOCKS, SPARE, assert_serves, database_of, whole_disks

OWN, VOLUME = LunId(2), LunId(10)


def leave_behind(lab: Operator) -> Operator:
    """Kill HyperV-3, so that its database misses all later changes."""
    lab.do(KillProcess("HyperV-3"), seconds=15)
    return lab


def force_old_database(lab: Operator) -> None:
    lab.do(KillAll())
    lab.do(StartForced("HyperV-3"), seconds=60)
    lab.do(StartAll(), seconds=20)


def group(lab: Operator, name: str = "D1") -> Group:
    return database_of(lab).groups[name]


def contents(lab: Operator, lun: LunId) -> dict[int, bytes]:
    return lab.world.array.media[lun].used(range(1, BLOCKS))  # all but the claim


def test_vm_does_not_start_on_an_abandoned_copy() -> None:
    """The disk had moved away. Its return was interrupted just before the switch, and the VM kept writing."""
    lab = leave_behind(Operator())
    lab.submit(op.MoveStorage("D1", str(SPARE)), seconds=2)
    lab.submit(op.MoveStorage("D1", str(OWN)))
    lab.run_until(lambda: len(contents(lab, OWN)) > 2 * HEADER_BLOCKS)
    lab.do(CrashVm("D1"), seconds=15)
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


def test_new_disks_are_refused_until_every_vm_has_found_its_disk() -> None:
    """D1 is off, its owner stays down, and its disk has moved to a LUN that is free in the old database."""
    lab = Operator()
    lab.submit(op.Offline("D1"), seconds=12)
    leave_behind(lab).submit(op.MoveStorage("D1", str(SPARE)), seconds=2)
    lab.do(KillAll())
    lab.do(StartForced("HyperV-3"), seconds=60)
    for request in (op.AddVm("Web", f"LUN {SPARE}", op.size_of(BLOCKS)), op.AddVhd(f"LUN {SPARE}")):
        assert "`hvc online D1`" in lab.send(request, 0.1, node="HyperV-3").text
    lab.do(StartAll(), seconds=20)
    lab.submit(op.Online("D1"), seconds=15)
    assert group(lab).definition.disk.lun == SPARE
    assert_serves(lab)
    assert lab.send(op.AddVm("Web", f"LUN {OWN}", op.size_of(BLOCKS))).ok


def test_vm_follows_its_disk_once_the_lost_volume_is_added_again() -> None:
    """The reason for the VM's failure names the command."""
    lab = leave_behind(Operator())
    lab.submit(op.AddVolume(str(VOLUME), "4 GiB", "Late"), seconds=2)
    lab.submit(op.MoveStorage("D1", str(VOLUME)), seconds=2)
    force_old_database(lab)
    assert f"hvc add volume {VOLUME}" in group(lab).reason
    assert lab.send(op.AddVolume(f"LUN {VOLUME}", op.size_of(lab.world.array.media[VOLUME].blocks), name="Late")).ok
    lab.submit(op.Online("D1"), seconds=15)
    assert group(lab).definition.disk.lun == VOLUME
    assert_serves(lab)


def test_removed_vm_returns_with_all_its_records() -> None:
    """A removal does not erase the disk."""
    lab = leave_behind(Operator())
    assert lab.send(op.RemoveVm("D1", force=True)).ok
    before = contents(lab, OWN)
    force_old_database(lab)
    assert group(lab).state is GroupState.ONLINE
    assert before.items() < contents(lab, OWN).items()


def test_removed_vm_that_never_started_does_not_erase_its_successor() -> None:
    """The old database still has Web on the LUN to which D1 has moved."""
    lab = Operator()
    lab.submit(op.AddDisk(str(SPARE), "1 MiB"), seconds=1)
    assert lab.send(op.AddVm("Web", f"LUN {SPARE}", op.size_of(BLOCKS), start=False)).ok
    assert leave_behind(lab).send(op.RemoveVm("Web")).ok
    lab.submit(op.MoveStorage("D1", str(SPARE)), seconds=2)
    force_old_database(lab)
    before = contents(lab, SPARE)
    lab.submit(op.Online("Web"), seconds=5)
    assert (group(lab, "Web").reason, contents(lab, SPARE)) == (NOT_ERASED, before)
    assert "start or remove Web" in group(lab).reason
    assert lab.send(op.RemoveVm("Web", force=True)).ok
    lab.submit(op.Online("D1"), seconds=15)
    assert (group(lab).state, group(lab).definition.disk.lun) == (GroupState.ONLINE, SPARE)


@pytest.mark.parametrize("started", [True, False])
def test_vm_does_not_start_on_the_disk_of_its_successor(started: bool) -> None:
    """D1 was removed, and the disk of Web has moved to its LUN."""
    lab = leave_behind(Operator())
    lab.submit(op.AddDisk(str(SPARE), "1 MiB"), seconds=1)
    assert lab.send(op.RemoveVm("D1", force=True)).ok
    assert lab.send(op.AddVm("Web", f"LUN {SPARE}", op.size_of(BLOCKS), start=started), 5).ok
    lab.submit(op.MoveStorage("Web", str(OWN)), seconds=2)
    lab.do(KillAll(), seconds=1)
    before = contents(lab, OWN)
    force_old_database(lab)
    assert (group(lab).state, contents(lab, OWN)) == (GroupState.FAILED, before)
    assert "holds another disk" in group(lab).reason


def test_vm_whose_extent_was_reused_blames_no_outside_host() -> None:
    """D1 moved off the volume, and Web took its place there."""
    lab = leave_behind(Operator(volumes=1))
    volume, extent = group(lab).definition.disk.lun, group(lab).definition.disk.extent
    assert extent is not None
    lab.submit(op.MoveStorage("D1", str(SPARE)), seconds=2)
    assert lab.send(op.AddVm("Web", f"LUN {volume}", op.size_of(extent.disk_blocks), start=True), 5).ok
    force_old_database(lab)
    assert group(lab).state is GroupState.FAILED
    assert "another VM's disk" in group(lab).reason


def test_removed_vm_does_not_write_to_a_layer_that_another_disk_has_taken() -> None:
    """The anchor of Web is intact, but the extent of its leaf now holds the leaf of D1."""
    lab = Operator(volumes=1)
    lab.perform(op.AddVm("Web", "Volume1", op.size_of(BLOCKS)), op.TakeCheckpoint("Web"))
    leave_behind(lab).perform(op.RemoveVm("Web", force=True), op.TakeCheckpoint("D1"))
    force_old_database(lab)
    assert group(lab, "Web").state is GroupState.FAILED
    assert "another disk" in group(lab, "Web").reason
    lab.perform(op.RemoveVm("Web", force=True), op.TakeCheckpoint("D1"))
    assert_serves(lab)


def test_side_that_still_has_quorum_creates_no_disk_inside_one_of_the_forced_side() -> None:
    """Both databases give out the addresses after the disk of D1."""
    lab = leave_behind(Operator(volumes=1))
    lab.do(PartitionNodes(side=("HyperV-3",)))
    lab.do(StartForced("HyperV-3"), seconds=130)
    assert lab.send(op.AddVm("Shop", "Volume1", "8 MiB"), 5, node="HyperV-3").ok
    assert lab.send(op.AddVhd("Volume1", "1 MiB")).ok
    assert "a newer owner" in lab.send(op.AddVm("Web", "Volume1", "1 MiB"), 30).text


def forced_without_shop(*, started: bool) -> Operator:
    """Force quorum on HyperV-1, which has missed the creation of Shop, and give D1 a leaf inside Shop's extent."""
    lab = Operator(volumes=1)
    lab.do(KillProcess("HyperV-1"), seconds=15)
    lab.perform(op.AddVm("Shop", "Volume1", "8 MiB", start=started))
    lab.do(KillAll())
    lab.do(StartForced("HyperV-1"), seconds=20)
    for request in (op.AddVhd("Volume1", "1 MiB"), op.TakeCheckpoint("D1")):
        assert lab.send(request, 5, node="HyperV-1").ok
    return lab


@pytest.mark.parametrize("started", [True, False])
def test_disk_that_an_earlier_forced_database_counted_as_free_is_not_opened(started: bool) -> None:
    lab = forced_without_shop(started=started)
    force_old_database(lab)
    lab.submit(op.Online("Shop"), seconds=5)
    assert group(lab, "Shop").state is GroupState.FAILED
    assert "may hold another VM's disk" in group(lab, "Shop").reason
    lab.perform(op.RemoveVm("Shop", force=True), op.AddVm("Shop", "Volume1", "8 MiB"), op.TakeCheckpoint("D1"))
    assert_serves(lab)


def test_disks_overlap_without_the_volume_header() -> None:
    with applied(volume_forgets_who_allocated):
        lab = forced_without_shop(started=True)
        with pytest.raises(InvariantViolation, match="Shop runs on blocks"):
            force_old_database(lab)


def test_unopened_disk_is_not_formatted_over_a_leaf_even_without_the_volume_header() -> None:
    with applied(volume_forgets_who_allocated):
        lab = forced_without_shop(started=False)
        force_old_database(lab)
        lab.submit(op.Online("Shop"), seconds=5)
    assert group(lab, "Shop").reason == NOT_ERASED


def test_forcing_the_wrong_node_loses_no_disk_until_it_creates_one() -> None:
    lab = Operator(volumes=1)
    lab.do(KillProcess("HyperV-1"), seconds=15)
    lab.perform(op.AddVm("Shop", "Volume1", "8 MiB"))
    lab.do(KillAll())
    lab.do(StartForced("HyperV-1"), seconds=20)
    force_old_database(lab)
    assert group(lab, "Shop").state is GroupState.ONLINE


def test_quorum_is_forced_again_without_damage_on_a_node_that_has_joined() -> None:
    lab = forced_without_shop(started=True)
    lab.do(StartAll(), seconds=20)
    force_old_database(lab)
    assert list(database_of(lab).groups) == ["D1"]
    # The detached disk was never opened, so it does not erase what Shop left in its place.
    assert "hvc remove vhd" in lab.send(op.TakeCheckpoint("D1")).text
    lab.perform(op.RemoveVhd("Disk1.vhd"), op.TakeCheckpoint("D1"))
    assert_serves(lab)


def test_disk_that_moved_to_the_path_of_a_deleted_disk_gets_a_name_of_its_own() -> None:
    lab = Operator(volumes=2)
    first, second = (f"C:\\ClusterStorage\\{volume}\\data.vhdx" for volume in ("Volume1", "Volume2"))
    lab.perform(op.AddVhd(first, "8 MiB"), op.AddVhd(second, "1 MiB"), op.AddVhd("Volume2", "1 MiB"))
    leave_behind(lab).perform(op.RemoveVhd(second), op.MoveVhd(first, "Volume2"))
    force_old_database(lab)
    disks = database_of(lab).virtual.detached
    assert len({disk.lun for disk in disks}) == 1
    assert len({disk.file for disk in disks}) == 3


@fails_with(DiskChanges, "redefine", "(gained or lost)", "gained")
def test_waiting_inspection_does_not_take_back_a_detached_disk() -> None:
    """D1's inspection also needs a volume, so it starts after that of the detached disk, which has its own LUN."""
    lab = Operator(volumes=1)
    path = "C:/ClusterStorage/Volume1/data.vhdx"
    lab.perform(op.AddVhd(path, "1 MiB"), op.AddDevice("D1", "HardDrive", {"ControllerType": "SCSI", "Path": path}))
    lab.perform(op.MoveVhd(path, str(SPARE)), op.PowerVm("D1", "turn-off"))
    lab.do(KillAll())
    lab.do(CutArray("HyperV-1"))
    lab.do(StartForced("HyperV-1"), seconds=2)
    assert lab.send(op.RemoveDevice("D1", "HardDrive1"), 1, node="HyperV-1").ok
    lab.do(RepairAll(), seconds=20)
    virtual = database_of(lab).virtual
    assert not virtual.unverified
    (stand_in,) = virtual.stand_ins.values()
    keys = {key for _, key in lab.world.array.core.image_of(SPARE).registrations}
    assert keys == {ReservationKey(stand_in.fencing_token, stand_in.owner).encode()}
    lab.perform(op.Online("D1"))
    assert_serves(lab)


@pytest.mark.parametrize("leftover", [b"\0", b"x"])
@pytest.mark.parametrize("place", ["Volume1", f"LUN {SPARE}"])
def test_unopened_disk_is_formatted_only_if_all_its_sectors_are_blank(place: str, leftover: bytes) -> None:
    """A freed saved state, or an interrupted erasure, leaves data behind a blank anchor."""
    lab = Operator(volumes=1)
    lab.submit(op.AddDisk(str(SPARE), "1 MiB"), seconds=1)
    lab.perform(op.AddVm("Web", place, op.size_of(BLOCKS), start=False))
    tree = database_of(lab).virtual.tree(group(lab, "Web").definition.disk)
    medium = lab.world.array.media[tree.lun]
    lba = tree.base.data + 100
    medium.write(lba, leftover * BLOCK_BYTES)
    force_old_database(lab)
    lab.submit(op.Online("Web"), seconds=5)
    if any(leftover):
        assert group(lab, "Web").reason == NOT_ERASED
        assert medium.block(lba) == leftover * BLOCK_BYTES
    else:
        assert group(lab, "Web").state is GroupState.ONLINE
