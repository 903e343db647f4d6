"""The hardware that QEMU gives a real VM."""

import hashlib
from collections.abc import Sequence
from typing import Final

from model.cluster.definition import Role, VirtualDisk, VolumeDefinition
from model.cluster.guest_setup import E1000, GuestSetup
from model.cluster.vocabulary import BLOCK_BYTES, LunId
from model.errors import Exit, Failure
from model.values import Value, replace

from . import vm_settings
from .vm_settings import DISK, DVD, FIRST_ADAPTER

FIRMWARE_DISK_BLOCKS: Final = (1 << 20) // BLOCK_BYTES + 1
"""The size of the hidden disk for UEFI variables, with its footer."""


class RealMachine(Value):
    """The hardware of a VM that runs a real operating system. It stays the same until the VM is off.

    Attributes:
        ports: The guest's TCP ports for clients.
        mac: The adapter's MAC address as 12 hexadecimal digits.
        firmware_disk: The id of the disk with the UEFI variables, or None for a machine with a BIOS.
        dvd_disk: The id of the disk in the DVD drive, or None.
        boot_order: The ids of the disks that the firmware tries.
        instance_id: The name by which cloud-init recognizes that it has configured this VM before.
    """

    memory_mb: int
    processors: int
    ports: tuple[int, ...]
    setup: GuestSetup = GuestSetup()
    mac: str = "00155D000000"
    firmware_disk: int | None = None
    dvd_disk: int | None = None
    boot_order: tuple[int, ...] = ()
    instance_id: str = ""


def mac_address(role: Role, adapter: str) -> str:
    """Return an adapter's static MAC address, or else one from Hyper-V's range that the VM keeps for life."""
    digest = hashlib.sha256(f"{role.key}/{adapter}".encode()).hexdigest()
    return str(vm_settings.value(role, f"{adapter}.MacAddress") or f"00155D{digest[:6]}").upper()


def machine_of(role: Role) -> RealMachine:
    """Return the hardware that a real VM's settings describe."""
    vm = role.vm
    setup = vm.setup or GuestSetup()
    if vm_settings.value(role, f"{FIRST_ADAPTER}.IsLegacy"):
        setup = replace(setup, adapter_model=E1000)
    disks = {disk.drive: disk.id for disk in role.disks}
    firmware = firmware_disk(role)
    return RealMachine(
        memory_mb=vm.memory_mb,
        processors=vm.processors,
        ports=vm.ports,
        mac=mac_address(role, FIRST_ADAPTER),
        setup=setup,
        firmware_disk=None if firmware is None else firmware.id,
        dvd_disk=disks.get(DVD),
        boot_order=tuple(disks[device] for device in _boot_devices(role) if device in disks),
        instance_id=f"{role.name}-{role.disk.id}",
    )


def _boot_devices(role: Role) -> Sequence[str]:
    if vm_settings.value(role, "Generation") == 2:
        return tuple(vm_settings.value(role, "Firmware.BootOrder")) or vm_settings.devices(role)
    order = vm_settings.value(role, "Bios.StartupOrder")
    return (DVD, DISK) if order.index("CD") < order.index("IDE") else (DISK, DVD)


def firmware_disk(role: Role) -> VirtualDisk | None:
    """Return the hidden disk with a VM's UEFI variables, or None."""
    return next((disk for disk in role.data_disks if not disk.drive), None)


def new_firmware_disk(role: Role, volumes: Sequence[VolumeDefinition]) -> VirtualDisk:
    """Return a disk for a VM's UEFI variables, without its extent. Raises Failure if there is no volume."""
    return VirtualDisk(_volume_for("UEFI variables", role, volumes), file=f"{role.name}\\{role.name}.nvram", drive="")


def new_dvd_disk(role: Role, volumes: Sequence[VolumeDefinition]) -> VirtualDisk:
    """Return a disk for the copy of a VM's ISO, without its extent. Raises Failure if there is no volume."""
    return VirtualDisk(_volume_for("ISO", role, volumes), file=f"{role.name}\\{role.name}-dvd.vhd", drive=DVD)


def _volume_for(contents: str, role: Role, volumes: Sequence[VolumeDefinition]) -> LunId:
    if role.disk.extent is not None:
        return role.disk.lun
    if not volumes:
        text = f"{role.name} needs a shared volume for its {contents}"
        raise Failure(Exit.REFUSED, text, "add a [[volume]] to the lab file, or use `hvc add volume`")
    return volumes[0].lun
