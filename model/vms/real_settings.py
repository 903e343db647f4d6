"""Refuses the settings that would not reach a real VM's guest. For other VMs, such settings are only stored."""

import json
import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec

from model.cluster.definition import MAX_GUEST_PORTS, MAX_REAL_DISKS, Role, VirtualDisk
from model.cluster.guest_setup import SATA, GuestSetup
from model.cluster.vm import Vm
from model.errors import Exit, Failure, not_emulated
from model.values import replace

from . import vm_settings
from .vm_settings import DVD, FIRST_ADAPTER, HARD_DRIVE

MAX_REAL_PROCESSORS: Final = 255
MAX_SATA_DISKS: Final = 6
ISO_REMEDY: Final = (
    "use iso_image in the lab file or `hvc add vm --iso`; "
    "or copy the ISO into a virtual disk with `hvc vhd import` and give that disk's path"
)
_PORT: Final = re.compile(r"[1-9][0-9]{0,4}")
_APPLIED: Final = {
    "": ("Generation",),
    "IntegrationService": ("TimeSynchronization",),
    "Firmware": ("BootOrder",),
    "Bios": ("StartupOrder",),
    "NetworkAdapter": ("IsLegacy", "MacAddress"),
}
"""The settings that have an effect only for a real VM, by part."""
_CONTROLLER: Final = ("ControllerType", "ControllerNumber", "ControllerLocation")
_RECORDS: Final = {
    "": ("Notes", "Version", "Path", "SnapshotFileLocation", "SmartPagingFilePath", "ScsiControllerCount"),
    "IntegrationService": ("KeyValuePairExchange", "VSS"),  # they can only be turned off
    "HardDrive": _CONTROLLER,
    "DvdDrive": _CONTROLLER,
    "NetworkAdapter": ("Name",),
}
"""The settings that ask nothing of the guest's machine, by part."""


def parsed_setup(values: Mapping[str, Any]) -> GuestSetup:
    """Return the setup with these JSON values. Raises Failure (USAGE)."""
    try:
        setup = msgspec.convert(values, GuestSetup)
    except msgspec.ValidationError as error:
        raise Failure(Exit.USAGE, f"invalid setup of the guest: {error}") from None
    for _, text, remedy in setup.problems():
        raise Failure(Exit.USAGE, text, remedy)
    return setup


def check_ports(ports: Sequence[str]) -> None:
    """Raise Failure (USAGE) unless these are valid TCP ports for a guest."""
    valid = {port for port in ports if _PORT.fullmatch(port) and int(port) <= 65535}
    if len(valid) != len(ports) or len(valid) > MAX_GUEST_PORTS:
        raise Failure(Exit.USAGE, f"ports must be at most {MAX_GUEST_PORTS} different numbers from 1 to 65535")


def treatment(key: str) -> str:
    """Return whether a value other than the default is "applied", "stored" or "refused"."""
    part, _, name = key.rpartition(".")
    kind = vm_settings.kind_of(part)
    if vm_settings.setting_of(key).effect or name in _APPLIED.get(kind, ()):
        return "applied"
    return "stored" if name in _RECORDS.get(kind, ()) else "refused"


def check(role: Role) -> None:
    """Raise Failure (not emulated) if QEMU runs the VM, but cannot give its guest a setting or device.

    The ports and the setup may have come with a disk on a foreign LUN. Invalid ones raise Failure (USAGE).
    """
    vm = role.vm
    check_ports([str(port) for port in vm.ports])
    if vm.setup is None:
        return
    for _, text, remedy in vm.setup.problems():
        raise Failure(Exit.USAGE, text, remedy)
    plain = replace(role, vm=Vm(image=vm.image, setup=vm.setup))
    for key in vm_settings.given_keys(role):
        default = vm_settings.value(plain, key)
        if treatment(key) == "refused" and vm_settings.value(role, key) != default:
            raise not_emulated(f"{key} for the real VM {role.name}", f"leave it at {json.dumps(default)}")
    for device in vm_settings.devices(role):
        if device not in (DVD, FIRST_ADAPTER) and not device.startswith(HARD_DRIVE):
            raise not_emulated(f"{device} for the real VM {role.name}", f"use {vm_settings.kind_of(device)}0")
    if vm.iso or vm_settings.stored_path(role, DVD):
        raise not_emulated(f"a host's ISO file for the real VM {role.name}", ISO_REMEDY)
    if vm.processors > MAX_REAL_PROCESSORS:
        raise not_emulated(f"a real VM with more than {MAX_REAL_PROCESSORS} processors", f"give {role.name} fewer")
    limit = MAX_SATA_DISKS if vm.setup.disk_bus == SATA else MAX_REAL_DISKS
    if sum(disk.drive.startswith(HARD_DRIVE) for disk in role.data_disks) >= limit:
        raise not_emulated(f"a real VM with more than {limit} {vm.setup.disk_bus} disks", f"give {role.name} fewer")


def require_hot_plug(role: Role, disk: VirtualDisk) -> None:
    """Raise Failure (not emulated) if a running guest would not notice that a disk is added, removed or grown."""
    if role.vm.setup is not None and (disk.drive == DVD or role.vm.setup.disk_bus == SATA):
        what = "the DVD" if disk.drive == DVD else "a SATA disk"
        raise not_emulated(f"changing {what} of a running real VM", "turn it off first (Stop-VM)")
