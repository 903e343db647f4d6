"""Move-VMStorage: start to move a VM's disks, and follow its progress (decision 0036).

The VM's owner does the work, so the migration continues if this command is interrupted.
"""

import shlex
from typing import Final

from model import operations as op
from model.cluster.vocabulary import GroupState, LunId
from model.errors import Exit, Failure
from model.storage.location import INTERRUPTED, OrderState
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.done import OperationResult, continuing
from orchestrator.operate.following import PERCENT_STEP
from orchestrator.operate.steps import Caller, run
from orchestrator.operate.vms.vm import is_off

from . import local_luns
from .layout import start_on_lun
from .vm_disk import find_vm

MAX_WAIT_S: Final = 86_400.0


@run.register
async def _move_storage(operation: op.MoveStorage, caller: Caller) -> OperationResult:
    observer, wait_s, snapshot = caller.observer, caller.wait_s, await caller.observer.poll_all()
    name = find_vm(observer, operation.vm).name
    before = 0 if (earlier := snapshot.storage_move(name)) is None else earlier.token
    started = await start_on_lun(observer, operation, wait_s)
    text = started.text or await started.request.result()
    target = started.prepared.lun
    assert target is not None, "a storage migration names its target"
    if wait_s == 0:
        return continuing(text, "see its progress", f"hvc get vm {shlex.quote(name)} -o wide")
    shown = ("", 0)

    def ended(now: Snapshot) -> bool:
        nonlocal shown
        move, row = now.storage_move(name), now.group(name)
        if move is not None and move.stage and shown != (step := (move.stage, move.percent // PERCENT_STEP)):
            shown = step
            caller.progress(f"{name}: {move.stage}, {move.percent} %")
        if row is None or move is None or move.token <= before:
            return now.quorum and row is None
        if move.lun != target:  # another operator's: a later one, unless a lagging follower reports it
            return now.has_leader
        unattended = move.stage == INTERRUPTED or (not row.desired_online and row.owner not in now.replies)
        return not move.state.active or row.state is GroupState.FAILED or unattended

    goal = f"the storage migration of {name}"
    snapshot = await observer.until(ended, goal, wait_s or MAX_WAIT_S, needs_quorum=True)
    await local_luns.withdraw(observer)
    return _outcome(snapshot, name, target)


def _outcome(snapshot: Snapshot, vm: str, target: LunId) -> OperationResult:
    """Return the result of the storage migration to `target`. The cluster keeps only a VM's latest one."""
    move, row = snapshot.storage_move(vm), snapshot.group(vm)
    if row is None or move is None:
        raise Failure(Exit.REFUSED, f"{vm} was removed during its storage migration")
    luns = sorted(row.luns)
    volumes = {volume.lun: volume.name for volume in snapshot.definition.volumes}
    where = " and ".join(volumes.get(lun, f"LUN {lun}") for lun in luns)
    place = f"the disks of {vm} are on {where}" if len(row.disks) > 1 else f"the disk of {vm} is on {where}"
    state = move.state
    if set(luns) == {target} or (move.lun == target and state is OrderState.COMPLETED):
        return OperationResult(place)
    if move.lun != target:
        text = f"another operator has started a later storage migration of {vm}; {place}"
        raise Failure(Exit.TIMEOUT, text, "see `hvc log` for both results", code="timeout")
    if state.active and is_off(row) and row.owner not in snapshot.replies:
        owner = snapshot.node_name(row.owner)
        text = f"the storage migration of {vm} was interrupted because its owner, {owner}, is not responding"
        remedy = f"it ends when {owner} returns; to end it now, run `hvc move {shlex.quote(vm)}`"
        raise Failure(Exit.REFUSED, text, remedy, code="interrupted")
    if state.active:
        text = f"the storage migration of {vm} was interrupted; it ends when {vm} next starts"
        end = f"end it now with `hvc vhd cancel-move {shlex.quote(vm)}`"
        raise Failure(
            Exit.REFUSED, text, end if is_off(row) else f"see `hvc why {shlex.quote(vm)}`", code="interrupted"
        )
    text = f"the storage migration did not complete: {move.reason}; {place}"
    raise Failure(Exit.REFUSED, text, code="cancelled" if state is OrderState.CANCELLED else "io-error")
