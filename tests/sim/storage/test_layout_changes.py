"""Added and removed VMs and disks, and storage migration, in the simulator. The checkers verify every write."""

import pytest

from model import operations as op
from model.cluster.definition import Extent
from model.cluster.vocabulary import BLOCK_BYTES, FIRST_EXTENT, TRAILER_BLOCKS, US_PER_MS, GroupState, LunId
from model.history.facts import FactKind
from model.scenario.faults import FreezeProcess, HideLun, KillProcess, RepairAll, StartProcess, ThawProcess
from model.scenario.targets import LEADER, OWNER_OF
from model.storage.layers import HEADER_BLOCKS
from model.storage.location import OrderState
from model.storage.space import volume_space
from model.values import replace
from node.core.database.database import Database
from tests.conftest import amount
from tests.sim.lab import wait
from tests.sim.slow_links import delay_array
from tests.sim.storage.disk_operator import Operator
from tests.sim.storage.layouts import BLOCKS, SPARE, assert_serves, database_of, latest_move, whole_disks


@pytest.mark.search
@pytest.mark.parametrize("victim", [OWNER_OF + "D1", LEADER, "array"])
@pytest.mark.conforms("storage-migration")
def test_kill_at_any_step_leaves_one_disk_with_every_write(victim: str) -> None:
    """Depending on the step, the VM ends up on the source or on the target, and both outcomes occur."""
    outcomes = set()
    for delay_us in range(0, 60_000, amount(11_000, 500)):
        lab = Operator()
        lab.submit(op.MoveStorage("D1", str(SPARE)))
        lab.world.run_for(delay_us)
        lab.faults.inject(KillProcess("san", lose_cache=True) if victim == "array" else KillProcess(victim))
        wait(lab.world, 1)
        lab.do(RepairAll(), seconds=15)
        assert_serves(lab)
        outcomes.add(lun := database_of(lab).groups["D1"].definition.disk.lun)
        assert whole_disks(lab, (LunId(2), SPARE)) == [lun]
    assert outcomes == {2, SPARE}


def test_next_owner_follows_the_forwarding_block() -> None:
    """The owner dies between the switch and its report, so only the source disk knows that the VM has moved."""
    lab = Operator()
    lab.submit(op.MoveStorage("D1", str(SPARE)))
    lab.run_until(lambda: lab.disk().anchor[0] == SPARE)
    lab.do(KillProcess("HyperV-1"), seconds=20)
    (fact,) = (fact for fact in lab.world.facts if fact.kind is FactKind.STORAGE_MOVED)
    assert "previous instance" in fact.reason
    assert whole_disks(lab, (LunId(2), SPARE)) == [SPARE]
    assert_serves(lab)


def test_forced_quorum_on_an_old_database_finds_the_moved_disk() -> None:
    """HyperV-3 has never heard of the migration, and no acknowledged write is lost."""
    lab = Operator()
    lab.do(KillProcess("HyperV-3"), seconds=15)
    lab.submit(op.MoveStorage("D1", str(SPARE)), seconds=2)
    assert lab.count(FactKind.STORAGE_MOVED) == 1
    lab.do(KillProcess("all"))
    lab.do(StartProcess("HyperV-3", "force-quorum"), seconds=60)
    lab.do(StartProcess("all"), seconds=20)
    assert database_of(lab).groups["D1"].definition.disk.lun == SPARE
    assert_serves(lab)


@pytest.mark.parametrize("outcome", [OrderState.CANCELLED, OrderState.FAILED])
def test_vm_keeps_running_on_the_source(outcome: OrderState) -> None:
    """The migration is cancelled, or its target disappears. The same instance of the VM continues."""
    lab = Operator()
    delay_array(lab.world, 20 * US_PER_MS)
    lab.submit(op.MoveStorage("D1", str(SPARE)), seconds=0.2)
    assert lab.send(op.Move("D1", str(lab.world.definition.nodes[1].id)), 0.02).code == "busy"
    if outcome is OrderState.CANCELLED:
        assert "stays on LUN 2" in lab.send(op.CancelMoveStorage("D1")).text
    else:
        lab.do(HideLun(lun=SPARE), seconds=3)
    database = database_of(lab)
    assert (latest_move(lab).state, database.disks.available) == (outcome, (SPARE,))
    assert (database.groups["D1"].fencing_token, database.groups["D1"].definition.disk.lun) == (1, 2)
    assert_serves(lab)


def test_moved_vm_can_be_live_migrated_and_move_back() -> None:
    """The VM's next fencing token skips the token of the storage migration, and the VM still resumes."""
    lab = Operator()
    for lun in (SPARE, LunId(2)):
        lab.submit(op.MoveStorage("D1", str(lun)), seconds=1)
        lab.submit(op.Move("D1"), seconds=3)
    group = database_of(lab).groups["D1"]
    assert (group.fencing_token, group.definition.disk.lun) == (5, 2)
    assert lab.world.machines[group.owner].vms["D1"].core.boots == 1
    assert_serves(lab)


def test_moving_off_a_full_volume_frees_it_and_resumes_the_vm() -> None:
    """A volume without room is refused as a target."""
    lab = Operator(volumes=1)
    volume = lab.world.definition.volumes[0]
    lab.submit(op.FillVolume(volume.name), seconds=2)
    assert lab.count(FactKind.VM_OUT_OF_SPACE) == 1
    assert lab.send(op.AddVm("Web", f"LUN {volume.lun}", op.size_of(BLOCKS))).code == "no-space"
    lab.submit(op.MoveStorage("D1", str(SPARE)), seconds=2)
    assert database_of(lab).storage.space(volume.name).free == HEADER_BLOCKS + BLOCKS
    assert not lab.world.array.media[volume.lun].used(range(1 + HEADER_BLOCKS, BLOCKS))
    assert_serves(lab)
    lab.submit(op.FillVolume(volume.name), seconds=2)
    assert lab.send(op.MoveStorage("D1", f"LUN {volume.lun}", blocks=BLOCKS)).code == "no-space"


def test_owner_grows_the_lun_for_dynamic_disks_that_exceed_their_volume() -> None:
    """The volume is added at run time. Two disks arrive at once, and one of them then moves to the other volume."""
    lab, large = Operator(volumes=1), (40 << 30) // BLOCK_BYTES
    lab.submit(op.AddVolume(str(SPARE), "4 GiB", "Spare"), seconds=1)
    lab.faults.requests.send(
        lab.faults.machine("HyperV-1"), op.AddVm("Web", f"LUN {SPARE}", op.size_of(large), dynamic_disk=True)
    )
    assert lab.send(op.AddVm("Shop", f"LUN {SPARE}", op.size_of(large), dynamic_disk=True), 10).ok
    assert lab.send(op.AddVm("Fixed", f"LUN {SPARE}", op.size_of(large))).code == "no-space"
    assert lab.world.array.images[SPARE].blocks == FIRST_EXTENT + 2 * (HEADER_BLOCKS + large) + TRAILER_BLOCKS
    home = database_of(lab).groups["D1"].definition.disk.lun
    lab.submit(op.MoveStorage("Web", str(home)), seconds=2)
    lab.do(KillProcess("san", lose_cache=True))
    lab.do(RepairAll(), seconds=15)
    groups = database_of(lab).groups
    assert {name: (group.definition.disk.lun, group.state) for name, group in groups.items()} == {
        "D1": (home, GroupState.ONLINE),
        "Web": (home, GroupState.ONLINE),
        "Shop": (SPARE, GroupState.ONLINE),
    }
    assert_serves(lab)


@pytest.mark.parametrize("checkpoint", [False, True], ids=["dynamic disk", "fixed disk with a checkpoint"])
def test_disk_that_grew_on_its_own_lun_is_refused_by_a_volume_that_it_would_fill(checkpoint: bool) -> None:
    """The volume has room for the disk as it was when it left, and for 64 KiB more."""
    lab = Operator() if checkpoint else Operator(volumes=1, volume_kib=512)
    if checkpoint:
        assert lab.send(op.TakeCheckpoint("D1")).ok
    else:
        lab.submit(op.MoveStorage("D1", str(SPARE)), seconds=2)
    small = add_volume_with_room(lab, 128)
    wait(lab.world, 20)
    assert lab.send(op.MoveStorage("D1", f"LUN {small}", blocks=BLOCKS)).code == "no-space"
    assert_serves(lab)


@pytest.mark.parametrize("off", [False, True])
def test_migration_fails_if_records_that_were_not_reported_would_fill_the_volume(off: bool) -> None:
    """The leader accepts the migration, because the VM has written for 3 s since its last health check."""
    lab = Operator(volumes=1, volume_kib=512)
    reported = dict(database_of(lab).virtual.known)
    lab.run_until(lambda: database_of(lab).virtual.known != reported)
    small = add_volume_with_room(lab, 16)
    wait(lab.world, 2)
    if off:
        lab.submit(op.Offline("D1"), seconds=20)
    assert lab.send(op.MoveStorage("D1", f"LUN {small}", blocks=BLOCKS), 1).ok
    move = latest_move(lab)
    assert (move.state, "0x80070070" in move.reason) == (OrderState.FAILED, True)
    assert lab.count(FactKind.VM_OUT_OF_SPACE) == 0


def test_checkpoint_of_a_moving_disk_is_refused_so_that_it_still_fits() -> None:
    lab = Operator()
    small = add_volume_with_room(lab, 16)
    delay_array(lab.world, 50 * US_PER_MS)
    lab.submit(op.MoveStorage("D1", str(small)), seconds=0.05)
    assert lab.send(op.TakeCheckpoint("D1"), 10).code == "busy"
    delay_array(lab.world, 0)
    wait(lab.world, 5)
    assert database_of(lab).groups["D1"].definition.disk.lun == small


def add_volume_with_room(lab: Operator, spare_blocks: int) -> LunId:
    """Add a volume that has `spare_blocks` free after taking the disk of D1, as far as the leader knows that disk."""
    lun, database = LunId(10), database_of(lab)
    disk = database.groups["D1"].definition.disk
    moved = replace(disk, extent=disk.extent or Extent(1, BLOCKS))
    needed = volume_space(0, [(moved, database.virtual.found(disk))]).used
    filler = HEADER_BLOCKS + BLOCKS  # a volume has at least 1 MiB, so a fixed disk takes the rest
    lab.world.array.create_lun(lun, needed + spare_blocks + filler)
    assert lab.send(op.AddVolume(f"LUN {lun}", op.size_of(needed + spare_blocks + filler), name="Small"), 0.5).ok
    assert lab.send(op.AddVm("Filler", f"LUN {lun}", op.size_of(BLOCKS), start=False), 0.5).ok
    return lun


@pytest.mark.parametrize("volumes", [0, 1])
def test_frozen_host_of_a_removed_vm_cannot_write_to_its_successor(volumes: int) -> None:
    """The new VM has the same name and the same blocks, and starts with an empty journal."""
    lab = Operator(volumes=volumes)
    old = lab.world.definition.groups[0]
    lab.do(FreezeProcess("HyperV-1"), seconds=15)
    assert lab.send(op.RemoveVm("D1")).code == "refused"
    assert lab.send(op.RemoveVm("D1", force=True)).ok
    assert lab.send(op.AddVm("D1", f"LUN {old.disk.lun}", op.size_of(BLOCKS)), 5).ok
    new = lab.world.definition.groups[0]
    assert (new.disk.lun, new.disk.extent) == (old.disk.lun, old.disk.extent)
    lab.do(ThawProcess("HyperV-1"), seconds=10)
    assert lab.world.checker.refused_at_us
    assert lab.world.machines[database_of(lab).groups["D1"].owner].vms["D1"].core.boots == 1
    assert_serves(lab)


def test_names_and_luns_in_use_are_refused() -> None:
    """A LUN that held a VM cannot become a volume, because the VM's keys could outrank the nodes' keys."""
    lab = Operator()
    own, spare = "LUN 2", f"LUN {SPARE}"
    refusals = [
        (op.AddVm("d1", spare), "exists"),
        (op.AddVm("HyperV-1", spare), "exists"),
        (op.AddVm("Cluster Group", spare), "exists"),
        (op.AddVm("a/b", spare), "refused"),
        (op.AddVm("Web", own), "in-use"),
        (op.AddDisk(own), "in-use"),
        (op.RemoveDisk(own), "in-use"),
        (op.RemoveDisk(spare), "unknown-disk"),
        (op.MoveStorage("D1", own), "refused"),
        (op.CancelMoveStorage("D1"), "refused"),
    ]
    assert [(request, lab.send(request, 0.1).code) for request, _ in refusals] == refusals
    assert lab.send(op.RemoveVm("D1", force=True), 0.1).ok
    assert "stays reserved" in lab.send(op.AddVolume(own, op.size_of(BLOCKS), name="Volume1"), 0.1).text
    assert lab.send(op.RemoveDisk(own), 0.1).ok
    assert Database.decode(database_of(lab).encode()).image() == database_of(lab).image()
