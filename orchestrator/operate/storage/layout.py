"""The steps around the operations that add and remove VMs, disks and shared volumes (decision 0036)."""

import asyncio
import shlex
from typing import Final, NamedTuple

from model import operations as op
from model.cluster.vocabulary import BLOCK_BYTES, LunId
from model.errors import Exit, Failure
from model.formats.wording import format_size, listed
from model.operations.preparation import PreparedOperation
from model.status.lun_survey import LunKind
from model.status.unregistered import unregistered_vms
from model.vms.registration import find_unregistered
from orchestrator.observe.observer import POLL_S, REQUEST_S, Observer
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.done import OperationResult, continuing
from orchestrator.operate.following import follow
from orchestrator.operate.nested.drivers import nested_driver_of
from orchestrator.operate.requests import OutgoingRequest, send
from orchestrator.operate.steps import Caller, run
from orchestrator.operate.vms.new_real_vm import prepare_machine, require_free_host_name

from . import local_luns, luns
from .preparation import LabPreparation, require_host_cluster

ADDRESS_TIMEOUT_S: Final = 5.0
"""How long to wait for the switch to open a new VM's port. It polls the nodes every two seconds."""


class StartedOperation(NamedTuple):
    """A started operation, with its result if it has one already."""

    request: OutgoingRequest
    text: str | None
    prepared: PreparedOperation


async def start_on_lun(observer: Observer, operation: op.LunOperation, wait_s: float | None = None) -> StartedOperation:
    """Provide the LUN for an operation, and start it. Raises Failure."""
    snapshot = await observer.poll_all()
    taken: list[LunId] = []
    while True:  # until the array has no local LUN left
        prepared = await LabPreparation(observer, snapshot, taken=taken).run(operation)
        request = OutgoingRequest(observer, prepared.operation)
        try:
            async with luns.undone_if_refused(observer, prepared):
                return StartedOperation(request, await request.started(wait_s), prepared)
        except Failure as error:
            if prepared.lun is None or not prepared.is_local or not local_luns.is_taken(error, prepared.lun):
                raise
            taken.append(prepared.lun)


@run.register
async def _add_vm(operation: op.AddVm, caller: Caller) -> OperationResult:
    started = await start_on_lun(caller.observer, operation)
    try:
        text = started.text or await started.request.result()
    finally:
        await caller.observer.poll_all()  # so that the driver knows the new layout
    return await _added(caller.observer, operation.name, text, started=operation.start)


@run.register
async def _add_group(operation: op.AddGroup, caller: Caller) -> OperationResult:
    observer = caller.observer
    started = await start_on_lun(observer, operation)
    try:
        text = started.text or await started.request.result()
    finally:
        await observer.poll_all()
    serves = any(role.name == operation.name and role.service for role in observer.driver.definition.groups)
    if operation.start and serves:
        text += await _address(observer, operation.name)
    if started.prepared.found.kind is LunKind.ROLE:
        text += f"; the {'first ' if operation.extra_storage else ''}disk has the data of an earlier role"
    for lun, found in started.prepared.extra_luns:
        if found.kind is LunKind.ROLE:
            text += f"; LUN {lun} keeps the data of an earlier role, which a service finds only on a first disk"
    if operation.start:
        return OperationResult(text)
    return OperationResult(text, "start it", f"hvc online {shlex.quote(operation.name)}")


@run.register
async def _register_vm(operation: op.RegisterVm, caller: Caller) -> OperationResult:
    observer = caller.observer
    snapshot = await observer.until(lambda now: now.is_settled, "the leader's list of VMs", REQUEST_S)
    role = find_unregistered(snapshot.definition, operation.vm).configuration
    name = operation.name or role.name
    if role.vm.is_real and operation.trust:
        require_host_cluster(observer, "a VM with an image")
        await prepare_machine(observer, name, role.vm.memory_mb)
        await require_free_host_name(observer, name)
    try:
        text = await send(observer, operation)
    finally:
        await observer.poll_all()
    return await _added(observer, name, text, started=operation.start)


async def _added(observer: Observer, vm: str, text: str, *, started: bool) -> OperationResult:
    if not started:
        return OperationResult(text, "start it", f"hvc online {shlex.quote(vm)}")
    if vm in observer.driver.definition.real_vms:
        return OperationResult(text, "see its console", f"hvc connect {shlex.quote(vm)}")
    return OperationResult(f"{text}{await _address(observer, vm)}")


async def _address(observer: Observer, vm: str) -> str:
    for _ in range(int(ADDRESS_TIMEOUT_S / POLL_S)):
        if (address := (await observer.driver.addresses()).as_published().of(vm)) is not None:
            return f" at http://{address}/"
        await asyncio.sleep(POLL_S)
    return ", but the switch has not opened a port for it"


@run.register
async def _add_disk(operation: op.AddDisk | op.AddVolume, caller: Caller) -> OperationResult:
    started = await start_on_lun(caller.observer, operation)
    lun = started.prepared.lun
    found = started.prepared.found
    assert lun is not None, "the operation names its LUN"
    size = format_size(started.prepared.blocks * BLOCK_BYTES)
    text = f"{started.text or await started.request.result()} ({size})"
    if found.disks or found.kind in (LunKind.ROLE, LunKind.OTHER):
        text += f"; it {found.describe()}"
    snapshot = await caller.observer.poll_all()
    if found.kind is LunKind.VOLUME and isinstance(operation, op.AddDisk):
        return OperationResult(text, "use it as a volume again", f"hvc add volume {lun}")
    if found.disks:
        snapshot = await caller.observer.until(lambda now: _is_read(now, lun), f"the mount of LUN {lun}", REQUEST_S)
    if problem := dict(snapshot.definition.catalog_problems).get(lun):
        remedy = f"it stays in the cluster until you run `hvc remove disk {lun}`"
        raise Failure(Exit.REFUSED, problem, remedy, code="failed")
    vms = [vm for vm in unregistered_vms(snapshot.definition) if lun in vm.configuration.luns]
    if not vms:
        return OperationResult(text)
    text += f"; {listed([vm.name for vm in vms])} {'awaits' if len(vms) == 1 else 'await'} registration"
    return OperationResult(text, f"register {vms[0].name}", vms[0].command)


def _is_read(snapshot: Snapshot, lun: LunId) -> bool:
    """Return True if the cluster has found disks on a LUN, or a problem."""
    cluster = snapshot.definition
    return lun in dict(cluster.catalog_problems) or any(disk.lun == lun for _, disk in cluster.virtual_disks())


@run.register
async def _add_vhd(operation: op.AddVhd, caller: Caller) -> OperationResult:
    started = await start_on_lun(caller.observer, operation)
    text = started.text or await started.request.result()
    await caller.observer.poll_all()
    return OperationResult(text)


@run.register
async def _change_vhd(operation: op.GrowVhd | op.MoveVhd, caller: Caller) -> OperationResult:
    observer = caller.observer
    vm, _ = op.vhd_named((await observer.poll_all()).definition, operation.path)
    started = await start_on_lun(observer, operation, caller.wait_s)
    text = started.text or await follow(started.request, "" if vm is None else vm.name, caller)
    await local_luns.withdraw(observer)
    if text is None:
        return continuing(f"{operation.NAME} has started; see `hvc get vhd`")
    return OperationResult(text)


def _require_no_guest_node(observer: Observer, vm: str) -> None:
    if nested_driver_of(observer.driver, vm) is not None:
        raise Failure(Exit.REFUSED, f"{vm} is a node of a guest cluster", "create a lab without it")


@run.register
async def _rename_vm(operation: op.RenameVm, caller: Caller) -> OperationResult:
    observer = caller.observer
    _require_no_guest_node(observer, operation.vm)
    text = await send(observer, operation)
    if operation.new_name not in (await observer.poll_all()).definition.real_vms:
        return OperationResult(text)
    warning = f"what the lab file gives {operation.vm} by name, such as a readiness probe, does not follow it"
    return OperationResult(text, warnings=(warning,))


@run.register
async def _remove(
    operation: op.RemoveVm | op.RemoveGroup | op.RemoveVhd | op.RemoveDisk | op.RemoveVolume, caller: Caller
) -> OperationResult:
    observer = caller.observer
    if isinstance(operation, op.RemoveVm):
        _require_no_guest_node(observer, operation.name)
    text = await send(observer, operation)
    await local_luns.withdraw(observer)
    return OperationResult(text)
