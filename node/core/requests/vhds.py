"""Decides the operations that create, grow, move and remove virtual disks. Growing is a move to a larger extent."""

import ntpath
from itertools import count
from typing import Final

from model import operations as op
from model.cluster.definition import VirtualDisk
from model.cluster.identity import ADMIN_SHARE_PATH, disk_path, vhd_path
from model.cluster.vocabulary import BLOCK_BYTES, LunId
from model.errors import Exit, Failure
from model.formats.wording import describe_size
from model.reply_codes import ReplyNote
from model.storage.layers import extent_blocks, memory_extent_blocks
from model.storage.location import Location, OrderState
from model.storage.orders import DiskOrder, OrderKind, OrderPart
from model.values import replace
from model.vms import real_settings, vm_settings
from node.core.database.database import Group
from node.core.database.virtual_disks import stand_in_name
from node.core.interface.disk_commands import BeginOrder, CancelOrder, DropVhd, PutVhd, RenameVhd
from node.core.interface.requests import Outcome, StorageMoveStops

from .decision import Cluster, Decision, decide, done, failed, refused, result_of, succeeded, unchanged
from .drives import offer_file, release_file
from .orders import (
    Allocation,
    checkpoint_remedy,
    describe,
    disk_of,
    file_named,
    lun_named,
    ordered,
    owner_problem,
    require_no_order,
    require_not_held,
    require_ready,
    unregistered_user,
    user_named,
    user_of,
)

MAX_STORAGE_MIGRATIONS: Final = 2
"""The limit per host: the default of MaximumStorageMigrations."""
MAX_DETACHED_DISKS: Final = 8000


def _local_lun(cluster: Cluster, operation: op.AddVhd | op.GrowVhd | op.MoveVhd) -> LunId:
    """Return the LUN that the lab has provided for a disk with a UNC path. Raises Failure if there is none."""
    if operation.local_lun is None or cluster.definition.volume_on(operation.local_lun) is not None:
        text = "a disk on a host's drive or a share needs a LUN of its own, which the cluster cannot create"
        raise Failure(Exit.REFUSED, text, "send the operation through `hvc` or the API")
    return LunId(operation.local_lun)


@decide.register
def _add(operation: op.AddVhd, cluster: Cluster) -> Decision:
    virtual = cluster.database.virtual
    if len(virtual.stand_ins) >= MAX_DETACHED_DISKS:
        return refused("refused", f"the cluster has {MAX_DETACHED_DISKS} detached disks; remove or attach one first")
    lun = _local_lun(cluster, operation) if op.wants_local_lun(operation) else lun_named(cluster, operation.path)
    file = file_named(operation.path)
    if not file and ntpath.isabs(operation.path):
        raise Failure(Exit.USAGE, f"{operation.path} is not the path of a virtual disk", "end it with .vhd or .vhdx")
    if not file and operation.file_name:
        file = file_named(f"{disk_path(cluster.definition, lun)}\\{operation.file_name}")
        if not file:
            raise Failure(
                Exit.USAGE, f"{operation.file_name} is not a virtual disk's name", "end it with .vhd or .vhdx"
            )
    taken = {disk.file.lower() for _, disk in (*cluster.definition.virtual_disks(), *virtual.disks_on(lun))}
    file = file or next(f"Disk{number}.vhd" for number in count(1) if f"disk{number}.vhd" not in taken)
    new = VirtualDisk(lun, dynamic=operation.dynamic, file=file, drive="")
    blocks = op.vhd_blocks(operation.size)
    if new.is_external:  # its LUN may be left from a larger disk
        new = replace(new, measured_blocks=blocks)
    command = PutVhd(Allocation(cluster).place(new, blocks, ""))
    created = cluster.assuming(command)
    path = vhd_path(created.definition, new)
    return done(f"{path} is created on {describe(cluster.database, lun)}", command, *offer_file(created, path))


@decide.register
def _remove(operation: op.RemoveVhd, cluster: Cluster) -> Decision:
    user, disk = user_of(cluster, operation.path)
    path = vhd_path(cluster.definition, disk, user.name)
    released = release_file(cluster, user, disk)
    require_not_held(cluster, user.name)
    notice = f"; {disk.drive} of {user.name} keeps that path, and needs a disk there" if released else ""
    use = cluster.database.virtual.of(stand_in_name(disk))
    if use.checkpoints.ids:
        notice += ", with its checkpoints"
    if use.unregistered is not None:
        notice += f"; the unregistered VM {use.unregistered.name} is gone too"
    elif (owner := unregistered_user(cluster, disk)) is not None:
        notice += f"; the unregistered VM {owner.name} now lacks this disk"
    return done(f"{path} is deleted{notice}", *released, DropVhd(stand_in_name(disk)))


def _move_part(
    cluster: Cluster, allocation: Allocation, user: Group, disk: VirtualDisk, *, lun: LunId, file: str, blocks: int
) -> OrderPart:
    """Allocate the new place of a disk's layers, and of the saved state that goes with a first disk."""
    placed = allocation.place(replace(disk, serial=disk.id, lun=lun, file=file), blocks, user.name)
    part = OrderPart(disk.id, Location.of(placed), blocks, file=file)
    if placed.extent is None:
        return part
    differencing = cluster.database.virtual.tree(disk).layers[1:]
    part = replace(
        part, layers=tuple(allocation.extent(lun, extent_blocks(blocks - 1, base=False)) for _ in differencing)
    )
    role = user.definition
    if role.vm.is_real and disk == role.disk:
        part = replace(part, memory=allocation.extent(lun, memory_extent_blocks(role.vm.memory_mb)))
    return part


@decide.register
def _grow(operation: op.GrowVhd, cluster: Cluster) -> Decision:
    user, disk = user_of(cluster, operation.path)
    path = vhd_path(cluster.definition, disk, user.name)
    blocks = op.vhd_blocks(operation.size)
    text = f"{path} has {describe_size((blocks - 1) * BLOCK_BYTES)}"
    if disk.extent is None and not disk.is_external:
        remedy = "move it to a larger LUN or a volume with `hvc vhd move`"
        return refused("refused", f"{path} fills LUN {disk.lun}", remedy, notes=(ReplyNote.DISK_FILLS_LUN,))
    require_not_held(cluster, user.name)
    require_ready(cluster, user)
    if blocks == disk.blocks:
        return unchanged(text)
    if blocks < disk.blocks:
        size = describe_size((disk.blocks - 1) * BLOCK_BYTES)
        return refused("refused", f"{path} has {size}, and shrinking is not emulated; give a larger size")
    if len(cluster.database.virtual.tree(disk).layers) > 1:
        return refused("refused", f"{path} has checkpoints; {checkpoint_remedy(cluster, user)}")
    if user.power.saved or (user.runs and vm_settings.value(user.definition, f"{disk.drive}.ControllerType") == "IDE"):
        return refused("refused", f"a disk cannot grow on IDE or in a saved VM; turn {user.name} off first (Stop-VM)")
    if user.runs:
        real_settings.require_hot_plug(user.definition, disk)
    lun = _local_lun(cluster, operation) if disk.is_external else disk.lun
    part = _move_part(cluster, Allocation(cluster), user, disk, lun=lun, file=disk.file, blocks=blocks)
    return ordered(cluster, user, DiskOrder(OrderKind.MOVE, (part,)), text)


def _require_movable(cluster: Cluster, user: Group) -> None:
    virtual = cluster.database.virtual
    require_not_held(cluster, user.name)
    if cluster.initial.properties.profile == "ws2008r2":
        raise Failure(Exit.REFUSED, "storage migration requires Windows Server 2012 or later")
    require_ready(cluster, user)
    moving = (virtual.user(name) for name, order in virtual.open_orders().items() if order.kind is OrderKind.MOVE)
    if sum(other.owner == user.owner and (other.runs or other.is_off) for other in moving) >= MAX_STORAGE_MIGRATIONS:
        text = f"{cluster.name_of(user.owner)} already runs {MAX_STORAGE_MIGRATIONS} storage migrations"
        raise Failure(
            Exit.REFUSED, f"{text} (MaximumStorageMigrations)", "try again when one has finished", code="busy"
        )


def _blocks(cluster: Cluster, user: Group, disk: VirtualDisk, operation: op.MoveStorage | op.MoveVhd) -> int:
    """Return the size of a disk's VHD. Only the lab knows it for a disk that fills a LUN and was never opened."""
    what = disk_of(cluster.database, user.name)
    if operation.source_lun not in (None, *(other.lun for other in user.definition.disks)):
        text = f"{what} has just moved to {describe(cluster.database, disk.lun)}"
        raise Failure(Exit.REFUSED, text, "try again", code="busy")
    if sectors := cluster.database.virtual.tree(disk).blocks:
        return sectors + 1
    if operation.source_lun not in (None, disk.lun) or operation.blocks < 2:
        raise Failure(Exit.REFUSED, f"the size of {what} on LUN {disk.lun} is unknown", "move it with `hvc vhd move`")
    return operation.blocks


@decide.register
def _move_vhd(operation: op.MoveVhd, cluster: Cluster) -> Decision:
    released = release_file(cluster, *user_of(cluster, operation.path)) if operation.file_only else ()
    decision = _move_disk(operation, cluster.assuming(*released))
    return replace(decision, commands=(*released, *decision.commands)) if decision.commands else decision


def _move_disk(operation: op.MoveVhd, cluster: Cluster) -> Decision:
    user, disk = user_of(cluster, operation.path)
    if disk.drive and user.definition.clustered and ADMIN_SHARE_PATH.fullmatch(operation.to):
        return refused("refused", f"{user.name} is clustered, but not all nodes share {operation.to}; use a volume")
    if not op.wants_local_lun(operation):
        lun = lun_named(cluster, operation.to)
    elif disk.is_external:
        lun = disk.lun
    else:
        lun = _local_lun(cluster, operation)
    file = file_named(operation.to) or disk.file
    if op.is_external_path(file) and cluster.definition.volume_on(lun) is not None:
        file = ntpath.basename(file)  # a volume holds only its own files
    path = vhd_path(cluster.definition, disk, user.name)
    renamed = replace(disk, serial=disk.id, file=file)
    text = f"{path} is now {renamed.file_of(user.name)} on {describe(cluster.database, lun)}"
    if lun != disk.lun:
        _require_movable(cluster, user)
        blocks = _blocks(cluster, user, disk, operation)
        part = _move_part(cluster, Allocation(cluster), user, disk, lun=lun, file=file, blocks=blocks)
        return ordered(cluster, user, DiskOrder(OrderKind.MOVE, (part,)), text)
    if renamed.file_of(user.name) == disk.file_of(user.name):
        return unchanged(f"{path} is there")
    require_not_held(cluster, user.name)
    require_no_order(cluster, user.name)
    Allocation(cluster).require_free_path(renamed, user.name)
    command = RenameVhd(user.name, disk.id, file)
    return done(text, command, *offer_file(cluster.assuming(command), vhd_path(cluster.definition, renamed, user.name)))


@decide.register
def _move_storage(operation: op.MoveStorage, cluster: Cluster) -> Decision:
    database = cluster.database
    lun = lun_named(cluster, operation.to)
    vm = database.groups[operation.vm]
    _require_movable(cluster, vm)
    subject = f"the disks of {vm.name} are" if vm.definition.data_disks else f"the disk of {vm.name} is"
    disks = [disk for disk in vm.definition.disks if disk.lun != lun]
    if not disks:
        return refused("refused", f"{subject} already on {describe(database, lun)}")
    if vm.definition.data_disks and database.disks.volume_on(lun) is None:
        text = f"a LUN holds one disk, but {vm.name} has several"
        return refused("refused", text, "use a volume, or `hvc vhd move`", notes=(ReplyNote.DISK_FILLS_LUN,))
    allocation = Allocation(cluster)
    parts = []
    for disk in disks:
        file = disk.file and f"{vm.name}\\{ntpath.basename(disk.file)}"
        blocks = _blocks(cluster, vm, disk, operation)
        parts.append(_move_part(cluster, allocation, vm, disk, lun=lun, file=file, blocks=blocks))
    command = BeginOrder(vm.name, vm.fencing_token, DiskOrder(OrderKind.MOVE, tuple(parts)))
    return done(f"{subject} moving to {describe(database, lun)}", command)


@decide.register
def _cancel(operation: op.CancelMoveStorage, cluster: Cluster) -> Decision:
    user = user_named(cluster, operation.vm)
    name = user.name
    order = cluster.database.virtual.open_order(name)
    if order is None or order.kind is not OrderKind.MOVE:
        return refused("refused", f"{disk_of(cluster.database, name)} is not being moved")
    if not user.runs and not user.is_off:
        return refused("refused", f"the storage migration of {name} was interrupted; it ends when {name} next starts")
    if user.is_off and (problem := owner_problem(cluster, user)):
        return refused("refused", problem)
    return Decision(StorageMoveStops(cluster.ref(user), order.id), (CancelOrder(name, order.id),))


@result_of.register
def _cancel_result(wait: StorageMoveStops, cluster: Cluster) -> Outcome | None:
    user = cluster.group(wait.group)
    database = cluster.database
    order = database.virtual.latest(user.name, OrderKind.MOVE)
    if order is not None and order.id != wait.token:
        return failed("another storage migration has begun since, so it is unknown how this one ended")
    if order is not None and order.state.active:
        return None
    if order is not None and order.outcome_unknown:
        return failed(f"the storage migration has ended: {order.reason}")
    where = " and ".join(dict.fromkeys(describe(database, disk.lun) for disk in user.definition.disks))
    what = disk_of(database, user.name)
    if order is not None and order.state is OrderState.COMPLETED:
        return failed(f"it was too late to cancel: {what} has moved to {describe(database, order.targets[0].lun)}")
    stays = f"the disks of {user.name} are" if user.definition.data_disks else f"{what} stays"
    return succeeded(f"the storage migration is cancelled; {stays} on {where}")
