"""Look up the checkpoints of VMs, and follow the operations on them."""

import shlex

from model import operations as op
from model.errors import Exit, Failure, find
from model.status.view import CheckpointView
from orchestrator.observe.observer import REQUEST_S, Observer
from orchestrator.operate.done import OperationResult, continuing
from orchestrator.operate.following import follow
from orchestrator.operate.nested.disk_replacement import require_quorum_without
from orchestrator.operate.requests import OutgoingRequest
from orchestrator.operate.steps import Caller, run
from orchestrator.operate.vms.vm import state

from .vm_disk import find_vm


async def lookup(observer: Observer, vm: str, name: str = "") -> CheckpointView:
    """Return a VM's checkpoint, by default the latest. Raises Failure NOT_FOUND."""
    vm = find_vm(observer, vm).name
    await observer.until(lambda now: now.is_settled, "the leader's list of checkpoints", REQUEST_S)
    row = await state(observer, vm)
    known = {checkpoint.name: checkpoint for checkpoint in row.checkpoints}
    if not known:
        raise Failure(
            Exit.NOT_FOUND, f"{vm} has no checkpoint", f"take one with `hvc add checkpoint {shlex.quote(vm)}`"
        )
    return known[find("checkpoint", name, known)] if name else row.checkpoints[-1]


async def require_no_checkpoints(observer: Observer, vm: str) -> None:
    """Raise Failure if a VM has checkpoints, which replacing its disk would destroy."""
    if (await state(observer, vm)).checkpoints:
        remedy = f"export those that you need, then run `hvc remove checkpoint {shlex.quote(vm)} --all`"
        raise Failure(Exit.REFUSED, f"replacing the disk of {vm} would destroy its checkpoints", remedy)


@run.register
async def _change_checkpoints(
    operation: op.TakeCheckpoint | op.RestoreCheckpoint | op.RemoveCheckpoint, caller: Caller
) -> OperationResult:
    if isinstance(operation, op.RestoreCheckpoint):
        await caller.observer.poll()
        await require_quorum_without(caller.observer, find_vm(caller.observer, operation.vm).name)
    request = OutgoingRequest(caller.observer, operation)
    text = await follow(request, operation.vm, caller)
    if text is None:
        return continuing(f"{operation.NAME} has started")
    return OperationResult(text, notes=request.notes)
