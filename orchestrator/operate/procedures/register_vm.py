"""Creates a VM from its configuration file and from disks that exist, as the last step of every import."""

import contextlib
from itertools import count
from typing import Final

import msgspec

from model import operations as op
from model.cluster.definition import FIRST_DRIVE, ClusterDefinition
from model.cluster.identity import find_vhd
from model.errors import Failure
from model.vms import vm_settings
from model.vms.configuration import VmConfiguration
from orchestrator.observe.observer import Observer
from orchestrator.operate.operations import perform
from orchestrator.trust import HostAccess

_BOOT_ORDER: Final = "Firmware.BootOrder"
_MAX_STEM: Final = 57
"""A VM's name has up to 64 characters, and a suffix such as " (8000)" takes seven."""


def free_name(cluster: ClusterDefinition, name: str) -> str:
    """Return `name` or, if a VM or role has it, a name such as "Web (2)"."""
    taken = {group.name.lower() for group in cluster.groups}
    if name.lower() not in taken:
        return name
    numbered = (f"{name[:_MAX_STEM]} ({number})" for number in count(2))
    return next(candidate for candidate in numbered if candidate.lower() not in taken)


def access_of_vm(vm: VmConfiguration) -> list[HostAccess]:
    """Return what a configuration needs trust for. Only a real VM runs its disks, or reads a DVD."""
    if not vm.image:
        return []
    source = f"VM {vm.name!r}"
    found = [HostAccess(source, "starts QEMU with a disk made from", vm.image)]
    for device, settings in vm.devices.items():
        if device not in vm.disks and settings.get("Path"):
            found.append(HostAccess(source, "reads the lab's disk", str(settings["Path"])))
    return found


def operations_for(cluster: ClusterDefinition, vm: VmConfiguration, node: str | None) -> list[op.Operation]:
    """Return the operations that create a VM that is off and has no role. An empty `vm.id` gives it a new id.

    Raises Failure USAGE if the configuration is invalid.
    """
    settings = vm_settings.parsed(vm.settings)
    boot_order = settings.pop(_BOOT_ORDER, None)
    drives = vm.disks
    boot_drive = FIRST_DRIVE if FIRST_DRIVE in drives else next(iter(drives), "")
    new_ids = {}
    if boot_drive and find_vhd(cluster, drives[boot_drive]) is not None:
        new_ids[boot_drive] = FIRST_DRIVE
    create = op.AddVm(
        vm.name,
        storage=drives[boot_drive] if new_ids else "",
        node=node,
        start=False,
        dynamic_disk=True,
        image=vm.image,
        ports=tuple(map(str, vm.ports)),
        clustered=False,
        disk=bool(new_ids),
        settings={key: list(value) if isinstance(value, tuple) else value for key, value in settings.items()},
        setup=msgspec.to_builtins(vm.setup) or {},
        vm_id=vm.id,
    )
    steps: list[op.Operation] = [create]
    if settings.get("Generation", 1) == 1:  # the DVD drive of a new VM may be where an imported drive belongs
        steps.append(op.RemoveDevice(vm.name, vm_settings.DVD))
    if vm_settings.FIRST_ADAPTER in vm.devices:
        new_ids[vm_settings.FIRST_ADAPTER] = vm_settings.FIRST_ADAPTER
    else:
        steps.append(op.RemoveDevice(vm.name, vm_settings.FIRST_ADAPTER))
    for device, new_id in new_ids.items():
        if changes := {f"{new_id}.{key}": value for key, value in vm.devices[device].items()}:
            steps.append(op.SetVm(vm.name, changes))
    for device in sorted(vm.devices.keys() - new_ids.keys(), key=lambda device: (len(device), device)):
        kind = vm_settings.kind_of(device)
        used = {FIRST_DRIVE, *new_ids.values()}
        new_ids[device] = next(f"{kind}{number}" for number in count() if f"{kind}{number}" not in used)
        steps.append(op.AddDevice.from_values({"vm": vm.name, "kind": kind, "settings": vm.devices[device]}))
    if settings.get("Generation") == 2:
        order = boot_order if isinstance(boot_order, tuple) else vm.devices
        steps.append(op.SetVm(vm.name, {_BOOT_ORDER: [new_ids[device] for device in order if device in new_ids]}))
    return steps


async def register(observer: Observer, vm: VmConfiguration, node: str | None) -> None:
    """Perform `operations_for`. Raises Failure, after removing the incomplete VM and keeping its disks."""
    create, *changes = operations_for((await observer.poll_all()).definition, vm, node)
    await perform(observer, create)
    try:
        for change in changes:
            await perform(observer, change)
    except BaseException:
        with contextlib.suppress(Failure):
            await perform(observer, op.RemoveVm(vm.name, keep_disks=True))
        raise
    await observer.poll_all()
