"""A VM's configuration file, from which the VM can be imported in any lab (decision 0067).

It has the name and the place of Hyper-V's .vmcx file, whose format is not published, but it is JSON.
"""

from typing import Any, Final, Literal

import msgspec

from model.cluster import identity
from model.cluster.definition import ClusterDefinition, Role
from model.cluster.guest_setup import GuestSetup
from model.errors import Exit, Failure
from model.formats import upgrades
from model.formats.canonical_json import Malformed
from model.values import Value, replace

from . import vm_settings
from .real_machine import firmware_disk
from .vm_rules import DYNAMIC_ONLY

CONFIGURATION_FOLDER: Final = "Virtual Machines"
DISK_FOLDER: Final = "Virtual Hard Disks"
MAX_BYTES: Final = 1 << 20
_ALWAYS_WRITTEN: Final = ("Path", "SwitchName", "ControllerType", "ControllerNumber", "ControllerLocation")


class VmConfiguration(Value):
    """The contents of a configuration file. A cluster role is not part of it.

    Attributes:
        id: The VM's GUID.
        settings: The values of `vm_settings` by key, except for folders and devices.
        devices: The settings of each device, by its id. In an export, a hard drive's path is only a file name.
        dynamic: The hard drives whose disks are dynamically expanding.
        image, ports, setup: Those of a real VM.
        checkpoints: The names of the VM's checkpoints, which its files do not contain.
        omitted: What else the VM had that its files do not contain.
    """

    format: Literal["hvcluster-vm-1"]
    name: str
    id: str
    settings: dict[str, Any]
    devices: dict[str, dict[str, Any]]
    dynamic: tuple[str, ...] = ()
    image: str = ""
    ports: tuple[int, ...] = ()
    setup: GuestSetup | None = None
    checkpoints: tuple[str, ...] = ()
    omitted: tuple[str, ...] = ()

    @property
    def disks(self) -> dict[str, str]:
        """The path of each hard drive that has a disk."""
        drives = [device for device in self.devices if device.startswith(vm_settings.HARD_DRIVE)]
        return {drive: str(path) for drive in drives if (path := self.devices[drive].get("Path"))}

    def with_disks(self, paths: dict[str, str]) -> VmConfiguration:
        """Return the configuration with other paths for these drives."""
        changed = {drive: {**self.devices[drive], "Path": path} for drive, path in paths.items()}
        return replace(self, devices=self.devices | changed)

    def encode(self) -> bytes:
        """Return the file's contents."""
        return msgspec.json.format(msgspec.json.encode(self)) + b"\n"


def decode(data: bytes, source: str) -> VmConfiguration:
    """Parse a configuration file, which the error calls `source`. Raises Failure USAGE."""
    try:
        vm = upgrades.load(VmConfiguration, data)
    except Malformed as error:
        text = f"{source} is not a VM configuration of hvcluster: {error}"
        remedy = (
            "for a VM from Hyper-V, create a new VM from its disk; for one from a newer hvcluster, use that version"
        )
        raise Failure(Exit.USAGE, text, remedy) from None
    # The keys of settings ignore case and can name a device, so these would attach a disk that no import has checked.
    misplaced = [key for key in vm.settings if key.lower().endswith(".path")]
    for settings in vm.devices.values():
        misplaced += [key for key in settings if key.lower() == "path" and key != "Path"]
    if misplaced:
        remedy = "write a drive's path as `Path` in its entry of `devices`"
        raise Failure(Exit.USAGE, f"{source} has the key {misplaced[0]!r}", remedy)
    return vm


def file_name(cluster: ClusterDefinition, vm: Role) -> str:
    """Return the name of a VM's configuration file."""
    extension = "xml" if cluster.properties.profile == "ws2012r2" else "vmcx"
    return f"{identity.vm_guid(cluster, vm).upper()}.{extension}"


def configuration_of(
    cluster: ClusterDefinition, vm: Role, checkpoints: tuple[str, ...], *, saved: bool, with_secrets: bool
) -> VmConfiguration:
    """Return a VM's configuration. The secrets are the environment and the user data of a real VM."""
    parts = vm_settings.values(cluster, vm)
    skipped = vm_settings.FOLDERS + (() if parts["Memory"]["DynamicMemoryEnabled"] else DYNAMIC_ONLY)
    settings = {"AutomaticStartAction": parts[""]["AutomaticStartAction"]}
    devices = {}
    for device in vm_settings.devices(vm):
        devices[device] = {name: value for name, value in parts[device].items() if name in _ALWAYS_WRITTEN}
    for key in vm_settings.given_keys(vm):
        part, _, name = key.rpartition(".")
        if part in devices:
            devices[part][name] = parts[part][name]
        elif part in parts and key not in skipped:
            settings[key] = parts[part][name]
    if vm.vm.adapter_connected and not vm.vm.network:  # an empty name would disconnect it from the default network
        devices.get(vm_settings.FIRST_ADAPTER, {}).pop("SwitchName", None)
    omitted = ["its saved state"] if saved else []
    setup = vm.vm.setup
    if setup is not None and (setup.environment or setup.user_data) and not with_secrets:
        setup = replace(setup, environment=(), user_data="")
        omitted.append("its environment and user data")
    if firmware_disk(vm) is not None:
        omitted.append("its UEFI variables")
    if any(disk.drive == vm_settings.DVD for disk in vm.disks):
        devices[vm_settings.DVD]["Path"] = ""
        omitted.append("its DVD")
    if not vm.disk.drive and vm_settings.devices(vm, vm_settings.HARD_DRIVE):
        omitted.append("the records of its guest, which booted from none of its disks")
    return VmConfiguration(
        format="hvcluster-vm-1",
        name=vm.name,
        id=identity.vm_guid(cluster, vm),
        settings=settings,
        devices=devices,
        dynamic=tuple(disk.drive for disk in vm.disks if disk.dynamic and disk.drive),
        image=vm.vm.image,
        ports=vm.vm.ports,
        setup=setup,
        checkpoints=checkpoints,
        omitted=tuple(omitted),
    )
