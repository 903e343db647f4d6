"""Inject and repair faults: kill, freeze, stop and start processes, cut and heal links, and break VMs.

`inject` is the handler for running labs of the faults in `model.scenario.faults`, whose docstrings list the errors.
Every function resolves all names before it changes anything, and raises Failure with a remedy if it cannot proceed.
"""

import contextlib
import shlex
from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from typing import TYPE_CHECKING, Annotated, Final, TypeAlias

from model import operations as op
from model.cluster.vocabulary import GroupState, NodeId, NodeStatus, ServiceState
from model.errors import Exit, Failure
from model.scenario.faults import (
    BreakVm,
    CutLinks,
    Fault,
    FreezeProcess,
    GuestFault,
    HealLinks,
    HideLun,
    KillProcess,
    LinkFault,
    MonitorFault,
    PresentLun,
    ProcessFault,
    StartOption,
    StartProcess,
    ThawProcess,
    WipeNode,
)
from model.status.view import RunPhase
from orchestrator.driver.driver import Driver, LabMember, StartMode, member
from orchestrator.driver.state import ProcessRole, ProcessState
from orchestrator.operate.done import Node, OperationResult, nothing_changed

from . import fault_domains
from . import links as link_faults
from .lun_masks import mask_lun

if TYPE_CHECKING:
    from orchestrator.observe.observer import Observer
    from orchestrator.observe.snapshot import Snapshot

Mode: TypeAlias = Annotated[StartOption, "How the node starts if it is dead; see `start`."]

_START_NOTES: Final = {
    StartMode.FORCE_QUORUM: " with forced quorum: its copy of the database is now authoritative",
    StartMode.IGNORE_PERSISTENT_STATE: ": if it forms the cluster, groups stay offline until you run `hvc online`",
    StartMode.PREVENT_QUORUM: " with --prevent-quorum: it can only join an existing cluster",
}

STOP_S: Final = 60.0
"""How long a graceful stop may take. This is enough to drain the node and boot each of its VMs elsewhere."""


async def inject(
    fault: Fault,
    driver: Driver,
    observer: Observer | None = None,
    *,
    owner: str = "",
    advise: bool = True,
    time_scale: float = 1.0,
    boot_wait_s: float | None = None,
) -> OperationResult:
    """Inject a fault into a running lab, and return the result. Raises Failure as the fault's docstring describes.

    Without an `observer`, one is opened only if the fault needs it, so that `hvc kill` acts at once.

    `owner` is the node that runs the VM of a `BreakVm`, if that is known. With `advise`, a start first polls the lab,
    so that it can tell the operator about a quarantine. `time_scale` multiplies the times of an impairment.
    `boot_wait_s` limits the wait for the VMs after a power cut.
    """
    fault.check()
    if isinstance(fault, GuestFault):
        from . import vm_faults  # imports gRPC, which would slow down `hvc --help`

        async with _observing(driver, observer) as opened:
            return await vm_faults.inject(opened, fault, boot_wait_s)
    if isinstance(fault, LinkFault):
        return await link_faults.inject(driver, fault, time_scale)
    match fault:
        case KillProcess():
            return await kill(driver, fault.target)
        case StartProcess():
            if not advise:
                return await start(driver, fault.target, StartMode.named(fault.mode))
            async with _observing(driver, observer) as opened:
                return await start_and_report(opened, fault.target, StartMode.named(fault.mode))
        case FreezeProcess():
            return await freeze(driver, fault.target)
        case ThawProcess():
            return await thaw(driver, fault.target)
        case WipeNode():
            return await wipe(driver, fault.target)
        case BreakVm() if owner:
            reason = await break_on(driver, owner, fault.target, fault.fault)
            return nothing_changed(reason) if reason else OperationResult(f"{fault.target} on {owner}: {fault.fault}")
        case BreakVm():
            async with _observing(driver, observer) as opened:
                return await break_vm(opened, fault.target, fault.fault)
        case HideLun() | PresentLun():
            async with _observing(driver, observer) as opened:
                return await mask_lun(opened, fault.lun, masked=isinstance(fault, HideLun))
        case MonitorFault():
            reason = await break_on(driver, fault.target, "", fault.NAME)
            return nothing_changed(reason) if reason else OperationResult(f"{fault.target}: {fault.NAME}")
        case _:
            raise AssertionError(f"running labs have no handler for {fault.NAME}")


async def changes_state(driver: Driver, fault: ProcessFault) -> bool:
    """Return True if the process of a fault exists, and is in a state in which the fault has an effect."""
    states = [found.state.value for found in await driver.members() if found.name == fault.target]
    return any(state in fault.STATES_BEFORE for state in states)


def _observing(driver: Driver, observer: Observer | None) -> AbstractAsyncContextManager[Observer]:
    from orchestrator.observe.observer import Observer  # imports gRPC, which would slow down `hvc --help`

    return Observer(driver) if observer is None else nullcontext(observer)


async def kill(driver: Driver, name: str) -> OperationResult:
    """Kill a process, site or rack with SIGKILL to simulate a power failure."""

    if fault_domains.has_several_processes(driver, name):
        return await fault_domains.kill(driver, name)
    found = await member(driver, name)
    if found.state is ProcessState.DEAD and not found.is_inferred:
        raise Failure(Exit.REFUSED, f"{found.name} is already dead", f"start it with `hvc start {found.name}`")
    await driver.kill(found.name)
    text = f"{found.name} killed" + (f" (pid {found.pid})" if found.pid else "")
    if driver.hosts is not None and found.role is ProcessRole.NODE:
        return OperationResult(text, f"its VM has crashed, and lab {driver.hosts.definition.name} will restart that VM")
    return OperationResult(text, "start it again", f"hvc start {found.name}")


async def start(driver: Driver, name: str, mode: StartMode = StartMode.NORMAL) -> OperationResult:
    """Start a dead process, site or rack, and wait until it accepts requests."""
    if fault_domains.has_several_processes(driver, name):
        if mode is not StartMode.NORMAL:
            raise Failure(Exit.USAGE, f"{name} is not a node", f"use {mode.value[0]} with one of its nodes")
        started = await fault_domains.start(driver, name)
        await link_faults.catch_up(driver)
        return started
    found = await member(driver, name)
    if mode is not StartMode.NORMAL and found.role is not ProcessRole.NODE:
        raise Failure(Exit.USAGE, f"{found.name} is not a node", f"start it without {mode.value[0]}")
    if found.state is not ProcessState.DEAD:
        remedy = f"resume it with `hvc thaw {found.name}`" if found.state is ProcessState.FROZEN else "see `hvc status`"
        raise Failure(Exit.REFUSED, f"{found.name} is already {found.known_state}", remedy)
    await driver.start(found.name, mode)
    if found.node:
        await link_faults.catch_up(driver)
    return OperationResult(f"{found.name} started{_START_NOTES.get(mode, '')}")


async def start_and_report(observer: Observer, name: str, mode: StartMode = StartMode.NORMAL) -> OperationResult:
    """Do what `start` does. For a node in quarantine, also say how to let it join."""
    if fault_domains.has_several_processes(observer.driver, name):
        return await start(observer.driver, name, mode)
    found = await member(observer.driver, name)
    best = (await observer.poll()).best if found.role is ProcessRole.NODE else None
    if best is None or not any(row.id == found.node and row.status is NodeStatus.QUARANTINED for row in best.nodes):
        return await start(observer.driver, name, mode)
    command = f"hvc start {found.name} --clear-quarantine"
    if found.state is ProcessState.RUNNING:
        raise Failure(Exit.REFUSED, f"{found.name} is running but in quarantine", f"let it rejoin with `{command}`")
    started = await start(observer.driver, name, mode)
    text = f"{started.text}, but it cannot join until its quarantine ends"
    return OperationResult(text, "let it join now", command, started.warnings)


async def clear_quarantine(observer: Observer, name: Node, mode: Mode = "normal") -> OperationResult:
    """Clear a node's quarantine so that it can rejoin. Start the node if it is dead.

    Raises:
        NOT_FOUND: The lab has no such node.
        REFUSED: The cluster has no quorum.
    """
    from orchestrator.operate.requests import send  # imports gRPC, which would slow down `hvc --help`

    found = await member(observer.driver, name, ProcessRole.NODE)
    if found.state is ProcessState.DEAD:
        await observer.driver.start(found.name, StartMode.named(mode))
    text = await send(observer, op.ClearQuarantine(found.name))
    if found.state is not ProcessState.DEAD:
        return OperationResult(text)
    return OperationResult(f"{found.name} started; {text}")


async def freeze(driver: Driver, name: str) -> OperationResult:
    """Freeze a process with SIGSTOP to simulate a stalled machine."""
    found = await member(driver, name)
    if found.state is not ProcessState.RUNNING:
        raise Failure(Exit.REFUSED, f"{found.name} is {found.known_state}", "only a running process can be frozen")
    await driver.freeze(found.name)
    return OperationResult(f"{found.name} frozen", "resume it", f"hvc thaw {found.name}")


async def thaw(driver: Driver, name: str) -> OperationResult:
    """Resume a frozen process with SIGCONT."""
    found = await member(driver, name)
    if found.state is not ProcessState.FROZEN:
        raise Failure(Exit.REFUSED, f"{found.name} is {found.known_state}", "only a frozen process can be thawed")
    await driver.thaw(found.name)
    if found.node:
        await link_faults.catch_up(driver)
    if driver.hosts is not None and (await member(driver, name)).state is ProcessState.FROZEN:
        return OperationResult(f"{found.name} stays frozen for as long as its VM is paused or its host is frozen")
    return OperationResult(f"{found.name} thawed")


async def wipe(driver: Driver, name: Node) -> OperationResult:
    """Erase the saved state of a dead node. The node rejoins as a new node when it is started."""
    found = await member(driver, name, ProcessRole.NODE)
    if not await driver.wipe(found.name):
        return nothing_changed(f"{found.name} has no stored state")
    return OperationResult(f"erased the stored state of {found.name}", "start it", f"hvc start {found.name}")


async def stop(observer: Observer, name: Node) -> OperationResult:
    """Perform `op.Stop`."""
    if observer.driver.definition.bare:  # there is no cluster to leave, and none that could refuse
        return await shutdown(observer, name)
    found = await leave(observer, name)
    best = (await observer.poll()).best
    if best is None or not best.quorum:
        return OperationResult(f"{found.name} stopped; the cluster has no quorum")
    left = [group.name for group in best.groups if group.owner == found.node]
    detail = (
        f"these groups are offline because no other node could take them: {', '.join(left)}"
        if left
        else "its VMs have moved"
    )
    return OperationResult(f"{found.name} stopped; {detail}")


async def shutdown(observer: Observer, name: Node) -> OperationResult:
    """Perform `op.Shutdown`."""
    return OperationResult(f"{(await leave(observer, name, shutdown=True)).name} is shut down")


async def restart(observer: Observer, name: Node) -> OperationResult:
    """Shut down a host as `shutdown` does, then start it again. The node may not have rejoined yet.

    Raises:
        NOT_FOUND: The lab has no such node.
        REFUSED: The node is dead or frozen.
        TIMEOUT: The node has not stopped after 60 seconds.
    """
    found = await leave(observer, name, shutdown=True)
    if (await member(observer.driver, found.name)).state is ProcessState.DEAD:  # a guest node restarts with its VM
        await observer.driver.start(found.name)
    return OperationResult(f"{found.name} restarted")


async def end_service(observer: Observer, node: LabMember) -> None:
    """Stop a node's cluster service whether or not the cluster can spare it. Its host stays on."""
    from orchestrator.operate.requests import send  # imports gRPC, which would slow down `hvc --help`

    with contextlib.suppress(Failure):  # a service that does not stop by itself is ended below
        await send(observer, op.Shutdown(node.name, service_only=True), node.node)
    await observer.driver.end(node.name, node.pid or 0)


async def leave(observer: Observer, name: str, via: NodeId | None = None, *, shutdown: bool = False) -> LabMember:
    """Stop a node's cluster service gracefully, then end its process. Raises Failure.

    `via` is the node that receives the request (default: the node itself). `shutdown` applies the host shutdown policy.
    If there is no quorum and the node runs no VM, it stops without the cluster's agreement.
    """
    from orchestrator.operate.requests import send  # imports gRPC, which would slow down `hvc --help`

    found = await member(observer.driver, name, ProcessRole.NODE)
    if found.state is not ProcessState.RUNNING:
        raise Failure(Exit.REFUSED, f"{found.name} is {found.known_state}", "only a running node can be stopped")
    before = await observer.poll()
    reply = before.replies.get(found.node)
    if not before.quorum and reply is not None and not any(vm.phase is RunPhase.RUNNING for vm in reply.runs):
        if shutdown:
            await observer.driver.end(found.name, found.pid or 0)
        else:
            await end_service(observer, found)
        return found
    await send(observer, (op.Shutdown if shutdown else op.Stop)(found.name), via or found.node)

    def has_stopped(snapshot: Snapshot) -> bool:
        now = next(process for process in snapshot.members if process.node == found.node)
        reply = snapshot.replies.get(found.node)
        ended = now.state is ProcessState.DEAD or now.pid != found.pid  # a guest node restarts together with its VM
        return ended or (reply is not None and reply.service is ServiceState.STOPPED)

    try:
        stopped = await observer.until(has_stopped, f"{found.name} to stop", STOP_S)
    except Failure as error:
        raise Failure(error.status, error.text, f"force it: `hvc kill {found.name}`") from None
    if found in stopped.members:
        await observer.driver.end(found.name, found.pid)
    return found


async def cut(driver: Driver, name: str, links: Sequence[str] = ()) -> OperationResult:
    """Cut links of a node, or cut off a site or rack."""
    return await inject(CutLinks(name, tuple(links)), driver)


async def heal(driver: Driver, name: str = "", links: Sequence[str] = ()) -> OperationResult:
    """Heal the given links of a node, site or rack. The defaults are all nodes and all links."""
    return await inject(HealLinks(name, tuple(links)), driver)


async def break_vm(observer: Observer, vm: str, fault: str = "crash") -> OperationResult:
    """Inject a fault into a VM. The VM's policy determines how the cluster reacts."""
    snapshot = await observer.poll()
    names = [group.name for group in observer.driver.definition.groups if not group.resources]
    group = snapshot.group(observer.driver.known_layout.find("VM", vm, names))
    if group is None:
        raise Failure(Exit.UNREACHABLE, "no node is responding", "see `hvc status`")
    if group.state in (GroupState.OFFLINE, GroupState.FAILED):
        state = "has failed" if group.state is GroupState.FAILED else "is offline"
        raise Failure(
            Exit.REFUSED, f"{group.name} {state}", f"bring it online first: `hvc online {shlex.quote(group.name)}`"
        )
    if group.name in observer.driver.definition.real_vms and fault not in ("crash", "hang"):
        text = f"{group.name} runs a real operating system, which the fault {fault!r} cannot reach"
        raise Failure(Exit.REFUSED, text, "use crash or hang, or cause the fault inside the guest")
    owner = snapshot.node_name(group.owner)
    if reason := await break_on(observer.driver, owner, group.name, fault):
        return nothing_changed(f"{group.name} is on {owner}, but {reason}")
    return OperationResult(f"{group.name} on {owner}: {fault}")


async def break_on(driver: Driver, name: str, vm: str, how: str) -> str:
    """Inject a fault into a VM on node `name`, or into the service shared by its VMs if `vm` is "".

    Return why the fault changed nothing, or "". Raises Failure.
    """
    from orchestrator.driver import chaos  # imports gRPC, which would slow down `hvc --help`

    found = await member(driver, name, ProcessRole.NODE)
    address = (await driver.addresses()).nodes.get(found.node)
    if address is None:
        raise Failure(Exit.UNREACHABLE, f"{found.name} is unreachable", f"start it: `hvc start {found.name}`")
    return await chaos.break_vm(address, found.name, vm, how)
