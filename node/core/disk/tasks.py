"""Execute the leader's orders on the open disks of an instance: checkpoints, restores, merges and moves.

An extent is erased before a slot names it. It is erased again, and reported as free, only after a slot has dropped it.
A slot names the order that wrote it, so a restore that an earlier instance has committed is not repeated.
"""

from collections.abc import Callable
from contextlib import suppress
from itertools import pairwise
from typing import assert_never

from model.cluster.vocabulary import OWN_LUN_ANCHOR, TRAILER_BLOCKS, FencingToken
from model.storage import vhd
from model.storage.disk_format import SLOTS, fresh_slots
from model.storage.layers import (
    HEADER_BLOCKS,
    MAX_LAYERS,
    Layer,
    LayerTree,
    SavedMemory,
    extent_blocks,
    sectors_on_own_lun,
)
from model.storage.scsi import Write
from model.storage.space import DISK_FULL
from model.values import replace
from node.core.interface.disk_tasks import (
    AllowSwitch,
    CancelTask,
    ChangeDrives,
    DiskInstruction,
    DiskTarget,
    DiskTask,
    EraseDisks,
    MeasureDisks,
    MergeLayers,
    MoveDisks,
    NewLeaves,
    PauseTask,
)

from .copying import CopyJob, TaskControl
from .disk_set import DiskSet
from .extents import erase, grow_lun, lun_blocks
from .interface import Emit
from .open_disk import OpenDisk
from .opening import read_footer
from .steps import DiskError, DiskSteps, LunCommand, StepRunner

OUTDATED = "the disk has changed since the order was planned; try again"


class DiskTasks:
    """Runs one task at a time."""

    def __init__(self, runner: StepRunner, emit: Emit, disks: DiskSet, drives_changed: Callable[[], None]) -> None:
        self._runner = runner
        self._emit = emit
        self._disks = disks
        self._drives_changed = drives_changed
        self._control = TaskControl(emit)
        self.busy = False

    def instruct(self, instruction: DiskInstruction) -> None:
        """Handle an instruction from the cluster service, which starts a task only after the previous one has ended."""
        match instruction:
            case MeasureDisks():
                self._runner.start(self._disks.poll())
            case AllowSwitch():
                self._control.may_switch = True
            case PauseTask(paused):
                self._control.paused = paused
            case CancelTask(reason):
                self._control.cancelled = reason
            case _:
                assert not self.busy, "one task at a time"
                self.busy = True
                self._control = TaskControl(self._emit)
                self._runner.start(self._run(instruction))

    def _run(self, task: DiskTask) -> DiskSteps[None]:
        problem = ""
        try:
            match task:
                case NewLeaves():
                    yield from self.add_leaves(task)
                case MergeLayers():
                    yield from self._merge(task)
                case MoveDisks():
                    yield from self._move_all(task)
                case ChangeDrives():
                    yield from self._change_drives(task)
                case EraseDisks():
                    yield from self._erase_all()
                case _:
                    assert_never(task)
        except DiskError as error:
            problem = str(error)
        for disk in self._disks.by_id.values():
            disk.release()
        yield from self._disks.measure()
        self.busy = False
        self._disks.report(finished=task.order, problem=problem)

    def _disk(self, disk: int) -> OpenDisk:
        if disk not in self._disks.by_id:
            raise DiskError(OUTDATED)
        return self._disks.by_id[disk]

    def _commit(self, order: int, changes: dict[OpenDisk, LayerTree]) -> DiskSteps[None]:
        """Give disks new trees at one point in their guest's time, and then erase what they no longer use."""
        before = {disk: disk.tree for disk in changes}
        drives = self._disks.drives
        self._disks.changing = True
        yield from self._runner.together([disk.hold() for disk in changes])
        yield from self._runner.together([disk.commit(replace(tree, order=order)) for disk, tree in changes.items()])
        for disk in changes:
            disk.release()
        if self._disks.drives != drives:
            self._drives_changed()
        for disk, old in before.items():
            yield from _erase_freed(old, disk.tree)
        self._disks.changing = False

    def add_leaves(self, task: NewLeaves) -> DiskSteps[None]:
        """Take or restore a checkpoint on every disk that has not done so. Raises DiskError before any commits."""
        changes = {}
        for disk_id, first in task.leaves:
            disk = self._disk(disk_id)
            if disk.tree.order < task.order:
                changes[disk] = _with_new_leaf(disk.tree, task, first)
        for tree in changes.values():
            extent = tree.extent(tree.layer(tree.leaf))
            if not tree.shared:
                yield from grow_lun(tree.lun, extent.stop)
            yield from erase(tree.lun, extent[HEADER_BLOCKS:])
        yield from self._control.proceed()
        yield from self._commit(task.order, changes)

    def _merge(self, task: MergeLayers) -> DiskSteps[None]:
        disks = self._disks.by_id.values()
        kept = {disk: disk.tree.keeping(task.keeps) for disk in disks}
        self._control.jobs = max(1, sum(map(_count_merges, kept.values())))
        yield from self._commit(task.order, {disk: tree for disk, tree in kept.items() if tree != disk.tree})
        for disk in disks:
            while (child := disk.tree.next_merge()) is not None:
                job = CopyJob(self._runner, self._control, disk, disk.tree, {child: disk.tree.layer(child.parent)})
                yield from job.converge()
                yield from job.finish()
                yield from self._commit(task.order, {disk: disk.tree.merged(child)})
                self._control.finished_jobs += 1

    def _move_all(self, task: MoveDisks) -> DiskSteps[None]:
        self._control.jobs = max(1, len(task.targets))
        for target in task.targets:
            self._disks.report_changes()
            yield from self._move(task.order, self._disk(target.disk), target)
            self._control.finished_jobs += 1

    def _move(self, order: int, disk: OpenDisk, target: DiskTarget) -> DiskSteps[None]:
        control = self._control
        control.show("preparing", 0)
        source = disk.tree
        is_first = disk is self._disks.first
        saved = self._disks.saved_state() if is_first else None
        moved = yield from _plan_move(source, target)
        if saved is not None:
            moved = _with_saved_state(moved, saved, None if target.memory is None else target.memory.first)
        yield from _prepare_target(source, moved)
        job = CopyJob(self._runner, control, disk, moved, dict(zip(source.layers, moved.layers, strict=True)))
        yield from job.converge()
        if saved is not None and moved.saved is not None:
            yield from job.copy(Layer(saved.first), Layer(moved.saved.first), [range(len(saved.blocks))])
        yield from self._disks.measure()
        control.may_switch = False
        self._disks.report(awaits_switch=True)
        yield lambda: control.may_switch or bool(control.cancelled)
        yield from job.finish()
        control.show("switching")
        yield from self._commit(order, {disk: moved})
        if is_first:
            self._disks.memory = target.memory

    def _erase_all(self) -> DiskSteps[None]:
        """The headers stay, so that a later instance can continue, and an earlier owner still finds a newer claim."""
        for disk in self._disks.by_id.values():
            tree = disk.tree
            if tree.shared:
                extents = [tree.extent(layer) for layer in tree.layers]
            else:
                extents = [range(tree.base.first, (yield from lun_blocks(tree.lun)))]
            if (memory := self._disks.memory) is not None:
                extents.append(range(memory.first, memory.end))
            for extent in extents:
                yield from erase(tree.lun, extent[HEADER_BLOCKS:])

    def _change_drives(self, task: ChangeDrives) -> DiskSteps[None]:
        yield from self._disks.open(task.attach, FencingToken(task.order), for_guest=True)
        self._disks.changing = True
        for disk_id in task.detach:
            if (disk := self._disks.by_id.pop(disk_id, None)) is not None:
                yield from disk.hold()
        self._disks.changing = False
        self._drives_changed()


def _with_new_leaf(tree: LayerTree, task: NewLeaves, first: int | None) -> LayerTree:
    blocks = extent_blocks(tree.blocks, base=False)
    if (first is None) == tree.shared:
        raise DiskError(OUTDATED)
    if first is None:
        first = tree.first_gap(blocks)
    _check_unused(tree, [range(first, first + blocks)])
    if not task.restores:
        if len(tree.layers) >= MAX_LAYERS:
            raise DiskError(f"the disk has {MAX_LAYERS} layers; remove a checkpoint first")
        return tree.with_checkpoint(task.order, first)
    parent = tree.pinned(task.restores)
    if parent is None:
        raise DiskError("the checkpoint is no longer on the disk")
    return tree.restored_to(parent, first)


def _check_unused(tree: LayerTree, new: list[range]) -> None:
    """Raise DiskError if new extents overlap a disk's layers. The leader may have known only an older tree."""
    extents = sorted([*map(tree.extent, tree.layers), *new], key=lambda extent: extent.start)
    if any(lower.stop > upper.start for lower, upper in pairwise(extents)):
        raise DiskError(OUTDATED)


def _count_merges(tree: LayerTree) -> int:
    layers = len(tree.layers)
    while (child := tree.next_merge()) is not None:
        tree = tree.merged(child)
    return layers - len(tree.layers)


def _plan_move(source: LayerTree, target: DiskTarget) -> DiskSteps[LayerTree]:
    """Return the tree after a move. A disk without checkpoints grows to fill a LUN of its own."""
    blocks = target.blocks
    firsts = list(target.firsts)
    if not firsts:
        capacity = yield from lun_blocks(target.lun, optional=True)
        if capacity <= source.blocks:
            needed = source.blocks + 1
            raise DiskError(f"LUN {target.lun} has {capacity} blocks, but the disk has {needed}: {DISK_FULL}")
        blocks = source.blocks
        if len(source.layers) == 1:
            blocks = max(blocks, sectors_on_own_lun(capacity))
        firsts = [OWN_LUN_ANCHOR]
        for layer in source.layers[:-1]:
            firsts.append(firsts[-1] + extent_blocks(blocks, base=layer.is_base))
    if len(firsts) != len(source.layers) or blocks < source.blocks:
        raise DiskError(OUTDATED)
    moved = source.moved_to(target.lun, tuple(firsts), blocks, shared=bool(target.firsts))
    if moved.lun == source.lun:
        _check_unused(source, moved.occupied())
    return moved


def _with_saved_state(moved: LayerTree, saved: SavedMemory, first: int | None) -> LayerTree:
    if not moved.shared:
        first = moved.occupied()[-1].stop
    if first is None:  # a detached disk gets no extent for it, because its next VM boots
        return moved
    return replace(moved, saved=SavedMemory(first, saved.length))


def _prepare_target(source: LayerTree, moved: LayerTree) -> DiskSteps[None]:
    """Erase the new extents. The new anchor forwards to the source, so an abandoned copy is never used."""
    footer = vhd.read_footer((yield from read_footer(source)))
    assert footer is not None, "it was checked"
    if not moved.shared:
        yield from grow_lun(moved.lun, moved.occupied()[-1].stop + TRAILER_BLOCKS, optional=True)
    yield LunCommand(moved.lun, Write(moved.base.first + SLOTS[0], fresh_slots(source)), optional=True)
    for layer in moved.layers:
        yield from erase(moved.lun, moved.extent(layer)[HEADER_BLOCKS:], optional=True)
    block = vhd.make_footer(moved.blocks, footer.unique_id, footer.created_s)
    yield LunCommand(moved.lun, Write(moved.footer(moved.base), block), optional=True)


def _erase_freed(old: LayerTree, new: LayerTree) -> DiskSteps[None]:
    """Give the space of dropped layers back to the array. Headers stay, since an old anchor forwards to the new one."""
    moved = old.anchor != new.anchor
    kept = set() if moved else {layer.first for layer in new.layers}
    with suppress(DiskError):  # the next user of a move's source erases it
        for layer in old.layers:
            if layer.first not in kept:
                yield from erase(old.lun, old.extent(layer)[HEADER_BLOCKS:], optional=moved)
