"""Checkpoints, merges, moves, attachments and saved state on one instance, and what each request costs."""

import pytest

from model.cluster.vocabulary import BLOCK_BYTES, OWN_LUN_ANCHOR, LunId
from model.storage.disk_format import SLOTS
from model.storage.layers import BITS_PER_BLOCK, LayerTree
from model.storage.scsi import UNKNOWN, OrWrite, Read, Unmap, Write
from model.storage.vhd import footer_problem
from node.core.disk.interface import MEMORY, DrivesChanged, ReadDisk, Transferred, WriteDisk
from node.core.interface.disk_tasks import (
    AllowSwitch,
    CancelTask,
    ChangeDrives,
    DiskTarget,
    FencedDisk,
    MeasureDisks,
    MergeLayers,
    MoveDisks,
    NewLeaves,
    PauseTask,
)
from node.core.vm.interface import MemorySaved, SaveState, Stopped, VmOnline
from tests.node.core.vm.vm_bench import DISK, LUN, Bench, Lun

OTHER = LunId(3)
OLD = b"o" * BLOCK_BYTES
NEW = b"n" * BLOCK_BYTES
LEAVES = ((DISK, None),)
MOVE = MoveDisks(20, (DiskTarget(DISK, OTHER),))
SECOND = FencedDisk(LayerTree.new(8, OTHER, OWN_LUN_ANCHOR, 0, shared=False))


def running(blocks: int = 100) -> Bench:
    """Start a real VM whose sector 0 is OLD. The LUN OTHER is unused, and twice as large."""
    bench = Bench(Lun(blocks + 1), real=True, other_luns={OTHER: Lun(2 * blocks + 1)}).power_on()
    bench.feed(WriteDisk(0, DISK, 0, OLD))
    return bench


def successor(bench: Bench, *known: LayerTree) -> Bench:
    disks = tuple(map(FencedDisk, known))
    return Bench(bench.lun, bench.fencing_token + 100, real=True, disks=disks, other_luns=bench.other_luns)


def read(bench: Bench, lba: int = 0, blocks: int = 1, disk: int = DISK) -> bytes | None:
    bench.feed(ReadDisk(1, disk, lba, blocks))
    reply = bench.seen.pop()
    assert isinstance(reply, Transferred)
    return reply.data


def commands_for(bench: Bench, request: ReadDisk | WriteDisk) -> list[type]:
    bench.sent.clear()
    bench.feed(request)
    return [type(sent.command) for sent in bench.sent]


def test_only_the_first_access_under_a_checkpoint_costs_a_second_command() -> None:
    bench = running()
    write = WriteDisk(1, DISK, 5, NEW)
    assert commands_for(bench, write) == [Write]
    bench.feed(NewLeaves(10, LEAVES))
    assert [commands_for(bench, write) for _ in range(2)] == [[Write, OrWrite], [Write]]
    assert [commands_for(bench, ReadDisk(1, DISK, 0, 1)) for _ in range(2)] == [[Read, Read], [Read]]


def test_two_disks_with_checkpoints_open_in_two_round_trips() -> None:
    first = running()
    first.feed(ChangeDrives(9, (SECOND,)))
    first.feed(NewLeaves(10, ((DISK, None), (8, None))))
    bench = successor(first, *first.guest.trees)
    bench.answer = lambda _: None
    bench.power_on()
    for _ in range(2):
        for _ in tuple(bench.open):
            bench.reply()
    assert bench.online


def test_write_across_two_bitmap_pages_survives_a_restart_and_a_merge() -> None:
    first = running(BITS_PER_BLOCK + 10)
    first.feed(WriteDisk(1, DISK, BITS_PER_BLOCK - 2, 4 * OLD))
    first.feed(NewLeaves(10, LEAVES))
    first.feed(WriteDisk(1, DISK, BITS_PER_BLOCK - 1, 2 * NEW))
    bench = successor(first).power_on()
    assert read(bench, BITS_PER_BLOCK - 2, 4) == OLD + 2 * NEW + OLD
    bench.feed(MergeLayers(200, keeps=()))
    assert len(bench.lun.tree.layers) == 1
    assert read(bench, BITS_PER_BLOCK - 2, 4) == OLD + 2 * NEW + OLD


def test_torn_slot_leaves_the_previous_tree() -> None:
    bench = running()
    before = bench.lun.tree
    bench.feed(NewLeaves(10, LEAVES))
    bench.lun.data[(OWN_LUN_ANCHOR + SLOTS[1]) * BLOCK_BYTES + 70] ^= 1
    assert successor(bench).power_on().guest.trees == (before,)


def test_restore_is_not_repeated_by_the_next_instance() -> None:
    first = running()
    first.feed(NewLeaves(10, LEAVES))
    first.feed(WriteDisk(1, DISK, 0, NEW))
    restore = NewLeaves(11, LEAVES, restores=10)
    second = Bench(first.lun, 12, real=True, restore=restore).power_on()
    assert read(second) == OLD
    second.feed(WriteDisk(1, DISK, 0, NEW))
    assert read(Bench(first.lun, 13, real=True, restore=restore).power_on()) == NEW


def test_merged_layer_is_not_reported_as_free_while_it_is_being_erased() -> None:
    bench = running()
    bench.feed(NewLeaves(10, LEAVES))
    bench.feed(WriteDisk(1, DISK, 0, NEW))
    bench.answer = lambda sent: None if isinstance(sent.command, Unmap) else bench.execute(sent)
    bench.feed(MergeLayers(11, keeps=()))
    bench.feed(MeasureDisks())
    assert (len(bench.lun.tree.layers), len(bench.findings[-1].disks[0].tree.layers)) == (1, 2)


def test_move_keeps_a_late_write_and_grows_the_disk_to_its_new_lun() -> None:
    bench = running()
    bench.feed(MOVE)
    bench.feed(WriteDisk(1, DISK, 1, NEW))
    bench.feed(PauseTask(True))
    bench.feed(AllowSwitch())
    assert bench.lun.tree.lun == LUN
    bench.feed(PauseTask(False))
    assert DrivesChanged(((DISK, 200),)) in bench.seen
    assert read(bench, 0, 2) == OLD + NEW
    assert footer_problem(bytes(bench.luns[OTHER].data[-2 * BLOCK_BYTES : -BLOCK_BYTES]), 201) is None
    assert OLD not in bench.lun.data


def test_silent_target_fails_the_move_but_not_the_vm() -> None:
    bench = running()
    bench.feed(MOVE)
    bench.feed(WriteDisk(1, DISK, 0, NEW))
    bench.answer = lambda sent: UNKNOWN if sent.lun == OTHER else bench.execute(sent)
    bench.feed(AllowSwitch())
    assert "LUN 3" in bench.findings[-1].problem
    assert read(bench) == NEW


def test_abandoned_copy_forwards_an_older_database_to_the_source() -> None:
    first = running()
    first.feed(MOVE)
    first.feed(CancelTask("cancelled"))
    bench = successor(first, LayerTree.new(DISK, OTHER, OWN_LUN_ANCHOR, 0, shared=False)).power_on()
    assert not bench.online
    assert (bench.findings[-1].relocated, bench.findings[-1].disks[0].tree.lun) == (True, LUN)


@pytest.mark.parametrize("erases", [False, True])
def test_new_disk_in_the_place_of_another_is_erased_or_refused(erases: bool) -> None:
    lun = running().lun
    disk = FencedDisk(LayerTree.new(9, LUN, OWN_LUN_ANCHOR, 0, shared=False), erases=erases)
    bench = Bench(lun, 10, real=True, disks=(disk,)).power_on()
    assert (bench.online, OLD in lun.data) == (erases, not erases)


def test_detachment_waits_for_outstanding_writes_and_rejects_later_requests() -> None:
    bench = running()
    bench.feed(ChangeDrives(9, (SECOND,)))
    bench.answer = lambda _: None
    bench.feed(WriteDisk(1, 8, 0, NEW))
    bench.feed(ChangeDrives(10, detach=(8,)))
    assert (read(bench, disk=8), bench.findings[-1].finished) == (None, 9)
    bench.reply()
    assert bench.findings[-1].finished == 10


def test_saved_state_moves_with_its_disk_and_is_restored_once() -> None:
    first = running()
    first.feed(SaveState("asked", 1))
    first.feed(WriteDisk(1, MEMORY, 0, NEW))
    first.feed(MemorySaved(300))
    assert first.stopped == Stopped("saved", "asked")
    idle = Bench(first.lun, 2, boots=False, other_luns=first.other_luns).power_on()
    idle.feed(MOVE)
    idle.feed(AllowSwitch())
    bench = successor(idle, *idle.guest.trees).power_on()
    assert bench.seen == [VmOnline(bench.guest.fencing_token, restored=True, saved_bytes=300)]
    assert read(bench, disk=MEMORY) == NEW
    last = successor(bench, *idle.guest.trees).power_on()
    assert last.seen == [VmOnline(last.guest.fencing_token)]
