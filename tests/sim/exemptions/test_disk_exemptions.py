"""Which late writes, lost writes and wrong reads pass, and which do not."""

from typing import Any

import pytest

from model import operations as op
from model.cluster.force_epochs import first_fencing_token
from model.cluster.vocabulary import BLOCK_BYTES, SPARE, FencingToken, NodeId, PathName, ReservationKey
from model.history.fact_codes import FactCode
from model.storage.disk_format import Claim
from model.storage.location import OrderState
from model.storage.orders import DiskOrder, OrderKind, OrderPart
from model.storage.scsi import Nexus, Status
from model.values import replace
from node.core.database.database import Database
from node.core.disk.interface import ReadDisk, WriteDisk
from node.core.interface.commands import AssignGroup, SetDesired
from san.core.interface import JournalEntry
from sim.checkers import storage_failovers
from sim.checkers.disk_state import CheckedDisk
from sim.checkers.exemptions import Exemption
from sim.checkers.lab import CheckedWorld
from sim.checkers.reservations import ReservationChecker
from sim.checkers.volumes import VolumeChecker
from sim.faults.labs import Plan
from sim.world.interface import MediumChange
from tests.sim.exemptions.sides import excused, leaders_database, reported, started
from tests.sim.lab import group_of, leader, perform
from tests.sim.storage.disk_operator import Operator

LAB = Plan(nodes=2, vms=1).definition()
DISK = LAB.groups[0].disk
NODE = NodeId(1)
SECTOR = 500
DATA = b"x" * BLOCK_BYTES


@pytest.fixture
def world() -> CheckedWorld:
    return started(LAB)


def use_of_disk(world: CheckedWorld) -> CheckedDisk:
    vm = world.machines[group_of(world, "D1").owner].vms["D1"]
    return world.checker.sectors.uses[vm][DISK.id]


def command(world: CheckedWorld, name: str, token: int, victim: int | None = None) -> JournalEntry:
    """Return a successful command to the LUN of D1. `victim` is the key that it preempts."""
    key = ReservationKey(FencingToken(token), NODE).encode()
    nexus = Nexus("initiator", PathName("A"))
    return JournalEntry(world.now, nexus, DISK.lun, name, Status.GOOD, None, key, service_key=victim)


# Reservations and claims


def test_older_epoch_may_take_a_lun_that_lost_its_reservation_but_not_write_to_a_disk(world: CheckedWorld) -> None:
    use = use_of_disk(world)
    checker = ReservationChecker(world, DISK.lun)
    checker._fence = first_fencing_token(1) + 1
    reserve = command(world, "PERSISTENT RESERVE OUT RESERVE", use.token)
    write = command(world, "WRITE", use.token)
    with reported(world, "took LUN"):
        checker.executed(reserve)

    checker._forgot = checker._fence
    with excused(world, Exemption.OLDER_EPOCH_ON_LUN):
        checker.executed(reserve)
    with excused(world, Exemption.OLDER_EPOCH_ON_LUN):
        checker.wrote(write, use=None)
    with reported(world, "was accepted"):
        checker.wrote(write, use)

    checker.wrote(command(world, "WRITE", checker._fence), use=None)
    with reported(world, "was accepted"):
        checker.wrote(write, use=None)


def test_spare_key_may_preempt_a_foreign_key_but_not_that_of_a_node(world: CheckedWorld) -> None:
    preempt = "PERSISTENT RESERVE OUT PREEMPT"
    owner = ReservationKey(FencingToken(use_of_disk(world).token), NODE)
    with excused(world, Exemption.SPARE_KEY):
        world.checker.journal(command(world, preempt, SPARE, victim=0x1234))
    with reported(world, "with fencing token 0"):
        world.checker.journal(command(world, preempt, SPARE, victim=owner.encode()))


def test_previous_user_of_an_extent_may_write_only_until_the_next_one_has_written() -> None:
    old = Claim(disk=1, fencing_token=FencingToken(3), node=NodeId(1))
    new = Claim(disk=2, fencing_token=FencingToken(9), node=NodeId(2))
    world = CheckedWorld(Plan(nodes=2, vms=1, volumes=1).definition(), seed=1)
    world.start()
    lun = world.definition.volumes[0].lun
    checker = VolumeChecker(world, lun)
    for claim in (old, new):
        before = world.array.media[lun].write(1, claim.encode())
        checker.claimed(MediumChange(lun, range(1, 2), before, sender=None))
    write = MediumChange(lun, range(100, 101), {}, sender=None)

    with excused(world, Exemption.LATE_WRITE_TO_EXTENT):
        checker.prepared(write, {old.disk})
    checker.prepared(write, {new.disk})
    with reported(world, "not claimed for it"):
        checker.prepared(write, {old.disk})


# What a guest sees


def test_acknowledged_write_may_be_missing_only_from_a_deleted_disk(world: CheckedWorld) -> None:
    use = use_of_disk(world)
    write = WriteDisk(1, DISK.id, SECTOR, DATA)
    world.checker.write_requested(use.vm, write)
    use.disk.fence += 1  # to be fenced is no excuse
    with reported(world, "lacks it"):
        world.checker.transferred(use.vm, write, b"")
    with reported(world, "is not on the LUN"):
        world.checker.acknowledged(use.vm, SECTOR, b"record")

    use.disk.removed = True
    with excused(world, Exemption.WRITE_TO_DELETED_DISK):
        world.checker.transferred(use.vm, write, b"")
    with excused(world, Exemption.WRITE_TO_DELETED_DISK):
        world.checker.acknowledged(use.vm, SECTOR, b"record")


def test_guest_may_get_an_error_only_from_the_disk_that_is_being_detached(world: CheckedWorld) -> None:
    vm = use_of_disk(world).vm
    read = ReadDisk(1, DISK.id, SECTOR, 1)

    def detach(disk: int) -> None:
        database = leaders_database(world)
        order = DiskOrder(OrderKind.DETACH, (OrderPart(disk),))
        database.virtual.uses["D1"] = replace(database.virtual.of("D1"), orders=(order,))
        world.checker.sectors.checkpoints.ordered(vm, database)

    detach(DISK.id + 1)
    with reported(world, "I/O error"):
        world.checker.transferred(vm, read, None)
    detach(DISK.id)
    with excused(world, Exemption.DETACHED_DISK):
        world.checker.transferred(vm, read, None)


def test_only_a_fenced_guest_may_read_wrong_data(world: CheckedWorld) -> None:
    use = use_of_disk(world)
    read = ReadDisk(1, DISK.id, SECTOR, 1)
    with reported(world, "read the wrong data"):
        world.checker.transferred(use.vm, read, DATA)
    use.disk.fence += 1
    with excused(world, Exemption.FENCED_READ):
        world.checker.transferred(use.vm, read, DATA)


def test_only_a_fenced_guest_may_start_from_a_damaged_saved_state(world: CheckedWorld) -> None:
    use = use_of_disk(world)
    with reported(world, "saved state that is damaged"):
        world.checker.vm_online(use.vm, DATA)
    use.disk.fence += 1
    with excused(world, Exemption.FENCED_START):
        world.checker.vm_online(use.vm, DATA)


def test_saved_state_may_be_overwritten_only_once_its_vm_is_removed() -> None:
    lab = Operator(volumes=1, real=True)
    world = lab.world
    lab.perform(op.PowerVm("D1", "save"))
    lun = world.definition.volumes[0].lun
    memory = leaders_database(world).virtual.memory("D1")
    assert memory is not None
    stranger = Claim(disk=99, fencing_token=FencingToken(99), node=leader(world).node)
    before = world.array.media[lun].write(memory.first, stranger.encode())
    claim = MediumChange(lun, range(memory.first, memory.first + 1), before, sender=None)
    with reported(world, "a stranger took blocks"):
        world.checker.sectors.changed(claim)
    lab.perform(op.RemoveVm("D1", keep_disks=True))
    with excused(world, Exemption.DISCARDED_SAVED_STATE):
        world.checker.sectors.changed(claim)


# Orders


def check_order(world: CheckedWorld, **changes: Any) -> None:
    """Check the database as if the latest order of D1 had these changes."""
    database = Database(leaders_database(world).image())
    use = database.virtual.of("D1")
    database.virtual.uses["D1"] = replace(use, orders=(replace(use.orders[-1], **changes),))
    world.checker.sectors.checkpoints.entry_committed(database, SetDesired("D1", online=True))


def test_done_order_may_be_called_failed_only_if_its_outcome_cannot_be_known(world: CheckedWorld) -> None:
    perform(world, op.TakeCheckpoint("D1", "first"))
    with reported(world, "is called failed"):
        check_order(world, state=OrderState.FAILED)
    with excused(world, Exemption.ORDER_OUTCOME_UNKNOWN):
        check_order(world, state=OrderState.FAILED, outcome_unknown=True)
    leaders_database(world).epoch = 1
    with excused(world, Exemption.ORDER_OF_EARLIER_EPOCH):
        check_order(world, state=OrderState.FAILED)


def test_completed_order_may_leave_out_only_a_deleted_disk(world: CheckedWorld) -> None:
    perform(world, op.TakeCheckpoint("D1", "first"))
    disk = use_of_disk(world).disk
    disk.orders.clear()
    with reported(world, "is called completed"):
        check_order(world)
    disk.removed = True
    with excused(world, Exemption.ORDER_ON_DELETED_DISK):
        check_order(world)


# Failovers


def test_group_may_move_to_a_host_without_storage_only_within_the_detection_time(world: CheckedWorld) -> None:
    group = group_of(world, "D1")
    owner = world.machines[group.owner]
    (target,) = (machine for machine in world.machines.values() if machine is not owner)
    move = AssignGroup("D1", group.fencing_token, target.node, "cause", (target.node,), "rule", 0, 0)
    move = replace(move, code=FactCode.STORAGE_LOST)
    target.array_answered_at = 0
    owner.array_lost_at = world.now
    owner.array_answered_at = world.now - owner.timing.detection
    with reported(world, "fails over for lack of storage"):
        storage_failovers._check(world, leader(world), move)
    owner.array_answered_at += 1
    with excused(world, Exemption.RECENT_STORAGE_LOSS):
        storage_failovers._check(world, leader(world), move)

    owner.array_answered_at = 0
    owner.redirected_answer_at = world.now
    owner.array_lost_at = world.now - owner.timing.detection
    with reported(world, "fails over for lack of storage"):
        storage_failovers._check(world, leader(world), move)
    owner.array_lost_at += 1
    with excused(world, Exemption.RECENT_STORAGE_LOSS):
        storage_failovers._check(world, leader(world), move)
