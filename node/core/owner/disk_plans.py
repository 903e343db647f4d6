"""Translate what the database says about a group's disks into places to fence and tasks for the disk layer."""

from model.cluster.definition import VirtualDisk
from model.cluster.vocabulary import FencingToken
from model.storage.location import Location
from model.storage.orders import DiskOrder, OrderKind, OrderPart
from node.core.database.virtual_disks import VirtualDisks
from node.core.interface.disk_tasks import (
    ChangeDrives,
    DiskTarget,
    DiskTask,
    EraseDisks,
    FencedDisk,
    MergeLayers,
    MoveDisks,
    NewLeaves,
)

from .group_run import Run
from .run_fencing import PlaceToFence


def plan_start(virtual: VirtualDisks, run: Run) -> list[PlaceToFence]:
    """Note in `run` with which disks it starts, and return what must be fenced before that."""
    role = run.assigned.definition
    token = run.fencing_token
    run.disks = tuple(_fenced_disk(virtual, disk) for disk in role.disks)
    places = [_anchor_of(virtual, disk, token) for disk in role.disks]
    run.memory = virtual.memory(run.group)
    if run.memory is not None:
        places.append(PlaceToFence(role.disk.id, Location(role.disk.lun, run.memory), token))
    order = virtual.open_order(run.group)
    if run.boots and order is not None and order.kind is OrderKind.RESTORE:
        run.restore = _new_leaves(order)
        places += _new_places(virtual, run, order)
    return places


def plan_task(virtual: VirtualDisks, run: Run, order: DiskOrder) -> tuple[DiskTask, list[PlaceToFence]]:
    """Return the task for any order but an inspection, and what must be fenced before it starts."""
    named = [part.disk for part in order.parts]
    match order.kind:
        case OrderKind.MERGE:
            return MergeLayers(order.id, virtual.pins(run.group)), []
        case OrderKind.MOVE:
            return MoveDisks(order.id, tuple(map(_target_of, order.parts))), _new_places(virtual, run, order)
        case OrderKind.ERASE:
            return EraseDisks(order.id), []
        case OrderKind.DETACH:
            return ChangeDrives(order.id, detach=tuple(named)), []
        case OrderKind.ATTACH:
            missing = set(named) - {found.tree.disk for found in run.found}
            disks = [disk for disk in virtual.user(run.group).definition.disks if disk.id in missing]
            attach = tuple(_fenced_disk(virtual, disk) for disk in disks)
            return ChangeDrives(order.id, attach), [_anchor_of(virtual, disk, order.id) for disk in disks]
        case _:
            return _new_leaves(order), _new_places(virtual, run, order)


def _fenced_disk(virtual: VirtualDisks, disk: VirtualDisk) -> FencedDisk:
    tree = virtual.tree(disk)
    return FencedDisk(tree, erases=not tree.generation and not disk.may_have_image, dynamic=disk.dynamic)


def _anchor_of(virtual: VirtualDisks, disk: VirtualDisk, token: FencingToken) -> PlaceToFence:
    return PlaceToFence(disk.id, Location.of(disk), token, is_new=virtual.found(disk) is None, is_anchor=True)


def _new_leaves(order: DiskOrder) -> NewLeaves:
    leaves = tuple((part.disk, part.layers[0].first if part.layers else None) for part in order.parts)
    return NewLeaves(order.id, leaves, restores=order.checkpoint if order.kind is OrderKind.RESTORE else 0)


def _target_of(part: OrderPart) -> DiskTarget:
    assert part.target is not None, "every part of a move has a target"
    if part.target.extent is None:
        return DiskTarget(part.disk, part.target.lun)
    firsts = tuple(extent.first for extent in (part.target.extent, *part.layers))
    return DiskTarget(part.disk, part.target.lun, firsts, part.target.extent.disk_blocks - 1, part.memory)


def _new_places(virtual: VirtualDisks, run: Run, order: DiskOrder) -> list[PlaceToFence]:
    """Return the places that the leader has allocated for an order. A later instance outranks an earlier one there."""
    token = max(order.id, run.fencing_token)
    luns = {disk.id: disk.lun for disk in virtual.user(run.group).definition.disks}
    places = []
    for part in order.parts:
        lun = luns[part.disk]
        if part.target is not None:
            lun = part.target.lun
            places.append(PlaceToFence(part.disk, part.target, token))
        extents = filter(None, (*part.layers, part.memory))
        places += [PlaceToFence(part.disk, Location(lun, extent), token) for extent in extents]
    return places
