"""Inject the faults of several VMs at once into a running lab."""

import asyncio
import contextlib
from collections.abc import Sequence
from typing import Final

from model import operations as op
from model.errors import Exit, Failure
from model.formats.wording import listed
from model.scenario.faults import CutGuestPower, GuestFault, KillApplications, PauseGuests, ResumeGuests, SplitGuests
from model.scenario.guest_aims import aimed_vms, default_members, require_controllable, running_members
from model.status.view import GroupView
from model.values import replace
from orchestrator.driver import chaos
from orchestrator.observe.observer import Observer
from orchestrator.operate.done import OperationResult, no_progress, nothing_changed
from orchestrator.operate.steps import Caller, run
from orchestrator.operate.vms import groups as _groups  # noqa: F401  it registers the step of PowerVm
from orchestrator.operate.vms.guest_commands import run_in_guest
from orchestrator.waiting import together

from . import links

_KILL_FILE: Final = "/sys/fs/cgroup/application/cgroup.kill"
"""An image from `hvc vhd build` runs its application in this control group."""


async def floating_holder(observer: Observer) -> str:
    """Return the VM that holds all floating addresses, or ""."""
    holders = set((await observer.driver.addresses()).floating.values())
    return (holders.pop() or "") if len(holders) == 1 else ""


async def with_vm_names(observer: Observer, fault: GuestFault) -> GuestFault:
    """Return a fault with the names of its VMs in place of words such as "all". Raises Failure."""
    snapshot = await observer.poll_all()
    cluster = snapshot.definition
    # A split lasts, so it also applies to a guest that starts later.
    members = default_members(cluster) if isinstance(fault, SplitGuests) else running_members(snapshot)
    return replace(fault, vms=aimed_vms(cluster, fault.vms, members, await floating_holder(observer)))


async def inject(observer: Observer, fault: GuestFault, boot_wait_s: float | None = None) -> OperationResult:
    """Inject a fault, and return the result. Raises Failure as the fault's docstring describes.

    After a power cut, wait `boot_wait_s` for the VMs; by default, until they have started.
    """
    fault = await with_vm_names(observer, fault)
    snapshot = await observer.poll_all()
    groups = [group for group in snapshot.groups if group.name in fault.vms]
    if not snapshot.quorum and fault.NEEDS_QUORUM:
        raise Failure(Exit.REFUSED, "the cluster has no quorum", "see `hvc status`")
    match fault:
        case PauseGuests():
            require_controllable(snapshot, fault.vms, resets=False)
            running = [group.name for group in groups if not group.paused]
            await together(_power(observer, vm, "pause") for vm in running)
            if not running:
                return nothing_changed(f"already paused: {listed(fault.vms)}")
            return OperationResult(f"paused {listed(running)}", "end it", "hvc guests resume all")
        case ResumeGuests():
            paused = [group.name for group in groups if group.paused]
            await together(_power(observer, vm, "start") for vm in paused)
            return OperationResult(f"resumed {listed(paused)}") if paused else nothing_changed("no such VM is paused")
        case SplitGuests():
            return await _split(observer, fault)
        case CutGuestPower():
            require_controllable(snapshot, fault.vms, resets=True)
            # A reset takes a turn through the cluster's database, so the guests are first halted directly.
            try:
                await together(_tell_host(observer, group, "halt") for group in groups)
            finally:  # no guest may stay halted
                await asyncio.shield(together(_power(observer, vm, "reset", boot_wait_s) for vm in fault.vms))
            return OperationResult(f"cut the power of {listed(fault.vms)}, which started again")
        case KillApplications():
            if lacking := await without_application(observer, fault.vms):
                remedy = "use an image from `hvc vhd build` without --system, or kill a process with `hvc exec`"
                raise Failure(Exit.REFUSED, f"no application that can be killed runs in {listed(lacking)}", remedy)
            await together(_kill_application(observer, group) for group in groups)
            return OperationResult(f"killed the application in {listed(fault.vms)}")
        case _:
            raise AssertionError(f"running labs have no handler for {fault.NAME}")


async def without_application(observer: Observer, vms: Sequence[str]) -> list[str]:
    """Return the VMs in which `KillApplications` would not work now."""

    async def has_application(vm: str) -> bool:
        try:
            return (await run_in_guest(observer, vm, ("/dev/busybox", "test", "-e", _KILL_FILE))).status == 0
        except Failure:
            return False

    found = await asyncio.gather(*map(has_application, vms))
    return [vm for vm, has_one in zip(vms, found, strict=True) if not has_one]


async def _power(observer: Observer, vm: str, action: op.PowerAction, wait_s: float | None = None) -> None:
    await run(op.PowerVm(vm, action), Caller(observer, wait_s, no_progress))


async def _split(observer: Observer, fault: SplitGuests) -> OperationResult:
    real_vms = observer.driver.definition.real_vms
    if built_in := [vm for vm in fault.vms if vm not in real_vms]:
        text = f"only VMs with an image talk to each other, which leaves out {listed(built_in)}"
        raise Failure(Exit.REFUSED, text, "use `hvc cut` for hosts and guest nodes")
    if len(real_vms) < 2:
        raise Failure(Exit.REFUSED, f"{fault.vms[0]} is the only VM with an image", "add another one")
    if not (await links.inject(observer.driver, fault)).changed:
        return nothing_changed("these guests are already separated")
    others = sorted(real_vms.difference(fault.vms))
    text = f"separated {listed(fault.vms)} from {listed(others) if others else 'each other'}"
    return OperationResult(text, "repair it", "hvc heal all guests")


async def _tell_host(observer: Observer, group: GroupView, how: str) -> None:
    address = (await observer.driver.addresses()).nodes.get(group.owner)
    if address is None:
        raise Failure(Exit.UNREACHABLE, f"the host of {group.name} is unreachable", "see `hvc status`")
    await chaos.break_vm(address, observer.driver.definition.node_name(group.owner), group.name, how)


async def _kill_application(observer: Observer, group: GroupView) -> None:
    vm = group.name
    result = await run_in_guest(observer, vm, ("/dev/busybox", "sh", "-c", f"echo 1 > {_KILL_FILE}"))
    if result.status:
        raise Failure(Exit.FAILED, f"the application in {vm} was not killed", f"see `hvc connect {vm} --log`")
    with contextlib.suppress(Failure):  # the kill has succeeded, and only a watch needs this record
        await _tell_host(observer, group, KillApplications.NAME)
