"""Give each real VM of a lab the generation and disks that its images need. Parsing a lab file opens no image."""

from pathlib import Path

from model.cluster.definition import ClusterDefinition, Extent, Role, VirtualDisk
from model.cluster.guest_setup import GuestSetup
from model.cluster.vocabulary import BLOCK_BYTES, FIRST_EXTENT, OWN_LUN_OVERHEAD, LunId
from model.errors import Exit, Failure
from model.formats.wording import describe_size
from model.lab.lab import Lab, LabVm
from model.storage.layers import HEADER_BLOCKS
from model.storage.space import initial_space
from model.values import Value, replace
from model.vms import real_settings, vm_settings
from model.vms.real_machine import FIRMWARE_DISK_BLOCKS, machine_of, new_dvd_disk, new_firmware_disk
from model.vms.vm_settings import DVD
from runtime.process import qemu

from .bootable import iso_blocks, plan_boot


class NewGuest(Value):
    """What a new real VM needs for its image. `blocks` is the size of its first disk, with the footer."""

    generation: int
    setup: GuestSetup
    blocks: int


def new_guest(lab: Lab, vm: LabVm) -> NewGuest:
    """Read the image of a real VM. Raises Failure if it is unusable or does not fit."""
    assert vm.image is not None, "only a real VM has a guest"
    role = vm.role
    real_settings.check(replace(role, vm=replace(role.vm, setup=vm.setup)))
    plan = plan_boot(vm.image, vm.setup, vm.generation, vm.iso_image)
    blocks = disk_blocks(vm.image, plan.size, role.disk.blocks * BLOCK_BYTES if vm.size_given else None)
    if role.disk.extent is None:
        _require_lun(lab, role.disk.lun, OWN_LUN_OVERHEAD + blocks, f"the image of {vm.name}")
    return NewGuest(plan.generation, plan.setup, blocks)


def _existing_guest(vm: LabVm, existing: Role) -> NewGuest:
    generation = vm.generation or vm_settings.value(existing, "Generation")
    setup = replace(vm.setup, uefi_loader=machine_of(existing).setup.uefi_loader)
    return NewGuest(generation, setup, vm.role.disk.blocks + 1 if vm.size_given else existing.disk.blocks)


def with_image_disks(lab: Lab, created: ClusterDefinition | None = None) -> Lab:
    """Return a new lab with the final extents of its VMs. Raises Failure if an image is unusable or does not fit.

    The VMs of a cluster that was `created` already keep what their images gave them, which may be gone by now.
    """
    if not lab.real_vms:
        return lab
    existing = {} if created is None else {role.name: role for role in created.groups if role.vm.is_real}
    vms: list[LabVm] = []
    ends: dict[LunId, int] = {}
    for vm in lab.vms:
        sized = vm if vm.image is None else _for_image(lab, vm, existing.get(vm.name))
        disks = [_placed(disk, ends) for disk in sized.role.disks]
        vms.append(replace(sized, role=sized.role.with_disks(disks)))
    for volume in lab.volumes:
        used = initial_space(volume, (vm.role for vm in vms)).used
        if used > volume.blocks:
            text = f"volume {volume.name} is too small for the images of its VMs"
            remedy = f"give it and its LUN at least {_whole_mib(used + 1)}, or set dynamic_disk = true"
            raise Failure(Exit.LAB_INVALID, text, remedy)
    return replace(lab, vms=tuple(vms))


def _for_image(lab: Lab, vm: LabVm, existing: Role | None) -> LabVm:
    """Return a real VM with its generation, and with all its disks in their final sizes. Raises Failure."""
    role = vm.role
    guest = new_guest(lab, vm) if existing is None else _existing_guest(vm, existing)
    if role.disk.extent is not None:
        role = replace(role, disk=_sized(role.disk, guest.blocks))
    if vm.iso_image is not None:
        copies = {} if existing is None else {disk.drive: disk.blocks for disk in existing.disks}
        dvd = _sized(new_dvd_disk(role, lab.volumes), copies.get(DVD) or iso_blocks(vm.iso_image) + 1)
        role = role.with_disks((*role.disks, dvd))
    return replace(vm, setup=guest.setup, role=role if guest.generation == 1 else _as_generation_2(lab, role))


def _as_generation_2(lab: Lab, role: Role) -> Role:
    """Return the VM with its drives on one SCSI controller, and a disk for its UEFI variables. Raises Failure."""
    qemu.uefi_files()
    settings: dict[str, int | str] = {"Generation": 2}
    for location, disk in enumerate(role.disks):
        settings[f"{disk.drive}.ControllerType"] = "SCSI"
        settings[f"{disk.drive}.ControllerNumber"] = 0
        settings[f"{disk.drive}.ControllerLocation"] = location
    if all(disk.drive != DVD for disk in role.disks):
        role = vm_settings.without_device(role, DVD)
    firmware = _sized(new_firmware_disk(role, lab.volumes), FIRMWARE_DISK_BLOCKS)
    return vm_settings.with_values(role, settings).with_disks((*role.disks, firmware))


def _sized(disk: VirtualDisk, blocks: int) -> VirtualDisk:
    return replace(disk, extent=Extent(FIRST_EXTENT, HEADER_BLOCKS + blocks))


def _placed(disk: VirtualDisk, ends: dict[LunId, int]) -> VirtualDisk:
    """Give a disk on a volume the extent after the last one, and note its end in `ends`."""
    if disk.extent is None:
        return disk
    extent = Extent(ends.get(disk.lun, FIRST_EXTENT), disk.extent.blocks)
    ends[disk.lun] = extent.end
    return replace(disk, extent=extent)


def disk_blocks(image: Path, needed: int, size: int | None) -> int:
    """Return the blocks of a disk of `size` bytes, or else of the `needed` bytes of its image. Raises Failure."""
    if size is not None and size < needed:
        text = f"the disk in {image} has {describe_size(needed)}, but the VM's size is {describe_size(size)}"
        raise Failure(Exit.REFUSED, text, "leave out the size, or increase it")
    return -(-(size or needed) // BLOCK_BYTES) + 1


def _require_lun(lab: Lab, lun: LunId, blocks: int, contents: str) -> None:
    if any(defined.id == lun and defined.blocks < blocks for defined in lab.luns):
        remedy = f"set its size to at least {_whole_mib(blocks)}; a LUN takes only the space that is written"
        raise Failure(Exit.LAB_INVALID, f"LUN {lun} is too small for {contents}", remedy)


def _whole_mib(blocks: int) -> str:
    return f"{-(-blocks * BLOCK_BYTES >> 20)} MiB"
