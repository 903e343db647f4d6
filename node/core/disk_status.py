"""Builds the parts of a node's `View` that describe virtual disks."""

from collections import Counter
from typing import TYPE_CHECKING

from model.cluster.definition import VirtualDisk
from model.status.view import CheckpointView, DiskJobView, StorageMoveView, VhdView
from model.storage.location import INTERRUPTED
from model.storage.orders import OrderKind
from model.storage.space import layer_space
from model.values import replace

from .database.database import Group
from .database.virtual_disks import VirtualDisks, stand_in_name

if TYPE_CHECKING:
    from .parts import Parts


def vhd_view(virtual: VirtualDisks, disk: VirtualDisk) -> VhdView:
    """Return the space that a disk takes."""
    layers = layer_space(disk, virtual.found(disk))
    order = virtual.open_order(stand_in_name(disk))
    merging = order is not None and order.kind is OrderKind.MERGE
    return VhdView(
        disk.id,
        sum(layers),
        layers[0],
        len(layers),
        opened=virtual.found(disk) is not None,
        lun=disk.lun,
        merging=merging,
    )


def checkpoint_views(virtual: VirtualDisks, group: Group) -> tuple[CheckpointView, ...]:
    """Return a VM's checkpoints, each with the space of what was written after it."""
    checkpoints = virtual.checkpoints(group.name).checkpoints
    if not checkpoints:
        return ()
    blocks = Counter[int]()
    for disk in group.definition.disks:
        tree = virtual.tree(disk)
        for layer, space in zip(tree.layers, layer_space(disk, virtual.found(disk)), strict=True):
            if not layer.is_base:
                blocks[tree.layer(layer.parent).checkpoint] += space
    return tuple(
        CheckpointView(
            id=taken.id,
            name=taken.name,
            parent=taken.parent,
            created_s=taken.created_s,
            blocks=blocks[taken.id],
            holder=taken.holder,
            disks=taken.disks,
            settings_differ=taken.vm != group.definition.vm,
        )
        for taken in checkpoints
    )


def disk_job_view(core: Parts, group: Group) -> DiskJobView | None:
    """Return the open order of a VM, or the saving of its state, with the progress that this node knows."""
    order = core.replica.database.virtual.open_order(group.name)
    progress = core.groups.disk_orders.progress(group.name)
    if progress is not None:
        return DiskJobView("save" if order is None else order.kind.value, *progress)
    if order is None:
        return None
    is_attended = group.name in core.groups.runs or group.name in core.groups.disk_orders.reports
    is_interrupted = group.is_off and group.owner == core.me and not is_attended
    return DiskJobView(order.kind.value, INTERRUPTED if is_interrupted else "")


def storage_move_view(virtual: VirtualDisks, name: str, job: DiskJobView | None) -> StorageMoveView | None:
    """Return a VM's latest storage migration."""
    order = virtual.latest(name, OrderKind.MOVE)
    if order is None:
        return None
    view = StorageMoveView(order.id, order.targets[0].lun, order.state, order.reason)
    return replace(view, stage=job.stage, percent=job.percent) if job is not None and order.state.active else view
