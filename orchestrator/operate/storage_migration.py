"""Move-VMStorage: move a VM's disk to another LUN or volume, or cancel the move (decision 0036).

The VM's owner does the work, so the migration continues if this command is interrupted.
"""

from __future__ import annotations

import shlex
from typing import Annotated, Final

from hvcluster.v1 import node_pb2
from model.cluster.vocabulary import BLOCK_BYTES, NodeId
from model.errors import Exit, Failure
from model.lab.lab import format_size
from model.storage.location import INTERRUPTED, StorageMoveState
from model.storage.space import DISK_FULL
from orchestrator.observe.observer import Observer
from orchestrator.observe.snapshot import Snapshot

from . import luns
from .done import Done, Progress, Vm, no_progress
from .layout import Storage, current, lun_of, send
from .vm import is_off
from .vm_disk import find_vm

MAX_WAIT_S: Final = 86_400.0
PERCENT_STEP: Final = 10


async def move_storage(
    observer: Observer,
    vm: Vm,
    to: Storage,
    wait_s: Annotated[
        float | None, "Real seconds to wait. 0 returns once the move has started. Default: until it ends."
    ] = None,
    progress: Progress = no_progress,
) -> Done:
    """Move the disk of a VM that runs or is off: copy it, mirror the VM's new writes, and switch.

    The VM keeps its old disk if the target fails. A disk that moves to a larger LUN grows to fill it.

    Raises:
        NOT_FOUND: The lab has no such VM or volume.
        REFUSED: The target is too small or in use, the VM is busy, the move failed or was cancelled, or the cluster has
            no quorum or is a guest cluster.
        TIMEOUT: The move is still running after `wait_s`.
        USAGE: The LUN number is invalid.
    """
    snapshot = await current(observer)
    group, lun, sizes = find_vm(observer, vm), lun_of(snapshot, to), luns.sizes(snapshot)
    name, blocks = group.name, sizes.get(group.lun, 0) if group.extent is None else group.extent.disk_blocks
    if lun is not None and sizes.get(lun, blocks) < blocks:
        need, has = format_size(blocks * BLOCK_BYTES), format_size(sizes[lun] * BLOCK_BYTES)
        text = f"the disk of {name} has {need}, but LUN {lun} has only {has}: {DISK_FULL}"
        raise Failure(Exit.REFUSED, text, "choose a larger disk or volume, or `new`", code="no-space")
    before = snapshot.storage_move(name).token
    async with luns.provided(observer, snapshot, lun, blocks) as lun:
        request = node_pb2.MoveStorageRequest(group=name, lun=lun, blocks=blocks)
        text = await send(observer, node_pb2.OperatorRequest(move_storage=request))
    if wait_s == 0:
        return Done(text, "see its progress", f"hvc get vm {shlex.quote(name)} -o wide")
    shown = ("", 0)

    def ended(now: Snapshot) -> bool:
        nonlocal shown
        move, row = now.storage_move(name), now.group(name)
        if move.stage and shown != (step := (move.stage, move.percent // PERCENT_STEP)):
            shown = step
            progress(f"{name}: {move.stage}, {move.percent} %")
        if row is None or move.token <= before:
            return now.quorum and row is None
        unattended = move.stage == INTERRUPTED or (not row.desired_online and NodeId(row.owner) not in now.replies)
        return not StorageMoveState(move.state).active or row.state == "FAILED" or unattended

    return _outcome(await observer.until(ended, f"the storage migration of {name}", wait_s or MAX_WAIT_S), name)


def _outcome(snapshot: Snapshot, vm: str) -> Done:
    move, row = snapshot.storage_move(vm), snapshot.group(vm)
    if row is None:
        raise Failure(Exit.REFUSED, f"{vm} was removed during its storage migration")
    where = next((each.name for each in snapshot.definition.volumes if each.lun == row.lun), f"LUN {row.lun}")
    state = StorageMoveState(move.state)
    if state is StorageMoveState.COMPLETED:
        return Done(f"the disk of {vm} is on {where}")
    if state.active and is_off(row) and NodeId(row.owner) not in snapshot.replies:
        owner = snapshot.node_name(row.owner)
        text = f"the storage migration of {vm} was interrupted because its owner, {owner}, is not responding"
        raise Failure(
            Exit.REFUSED, text, f"it ends when {owner} returns; to end it now, run `hvc move {shlex.quote(vm)}`"
        )
    if state.active:
        text = f"the storage migration of {vm} was interrupted; it ends when {vm} next starts"
        end = f"end it now with `hvc storage cancel {shlex.quote(vm)}`"
        raise Failure(Exit.REFUSED, text, end if is_off(row) else f"see `hvc why {shlex.quote(vm)}`")
    text = f"the storage migration did not complete: {move.reason}; the disk of {vm} stays on {where}"
    raise Failure(Exit.REFUSED, text, code="cancelled" if state is StorageMoveState.CANCELLED else "io-error")


async def cancel(observer: Observer, vm: Vm) -> Done:
    """Cancel a VM's storage migration. The VM keeps its current disk.

    Raises:
        NOT_FOUND: The lab has no such VM.
        REFUSED: The disk is not being moved, or the cluster has no quorum or is a guest cluster.
    """
    await current(observer)
    request = node_pb2.CancelMoveRequest(group=find_vm(observer, vm).name)
    return Done(await send(observer, node_pb2.OperatorRequest(cancel_move_storage=request)))
