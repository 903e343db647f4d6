"""Finds and checks the configuration of an unregistered VM. It comes from a LUN, so it is untrusted."""

import ntpath
import re
from typing import Final

from model.cluster import identity
from model.cluster.definition import FIRST_DRIVE, ClusterDefinition, Role
from model.cluster.missing_files import missing_files
from model.cluster.vm import VM_FIELDS
from model.errors import Exit, Failure
from model.formats.wording import name_list
from model.status.unregistered import UnregisteredVm, unregistered_vms
from model.storage.catalog import is_valid_file
from model.storage.signatures import is_translated
from model.values import replace

from . import vm_settings

OTHER_NAME_REMEDY: Final = "choose another with --name; or rename the other VM with `hvc vm rename`"
_PRINTABLE: Final = re.compile(r"[^\x00-\x1f\x7f-\x9f]{0,1024}")


def find_unregistered(cluster: ClusterDefinition, name: str) -> UnregisteredVm:
    """Return the unregistered VM with this name, or whose first disk has this path. Raises Failure."""
    vms = unregistered_vms(cluster)
    wanted = ntpath.normpath(name).lower()
    matches = [vm for vm in vms if wanted in (vm.name.lower(), vm.path.lower())]
    if len(matches) == 1:
        return matches[0]
    if matches:
        remedy = f"give the path of the first disk: {' or '.join(vm.path for vm in matches)}"
        raise Failure(Exit.USAGE, f"{len(matches)} unregistered VMs are named {name}", remedy)
    if any(group.name.lower() == wanted for group in cluster.groups):
        raise Failure(Exit.REFUSED, f"{name} is registered already", "see `hvc status`", code="exists")
    remedy = "add its LUN with `hvc add volume` or `hvc add disk`"
    if vms:
        remedy += f", or choose from {name_list(sorted({vm.name for vm in vms}))}"
    raise Failure(Exit.NOT_FOUND, f"there is no unregistered VM {name!r}", remedy, code="unknown-group")


def checked(cluster: ClusterDefinition, found: UnregisteredVm) -> Role:
    """Return the VM with well-formed settings, and with each detached disk at its present place.

    Whether the settings fit together and suit the cluster is left to `vm_rules`. Raises Failure REFUSED.
    """
    listed = found.configuration
    if part := _invalid_part(listed):
        text = f"the configuration of {listed.name} has an invalid value for {part[:80]!r}"
        raise Failure(Exit.REFUSED, text, f"create a new VM from {found.path} with `hvc add vm --storage`")
    detached = {disk.id: disk for disk in cluster.detached_disks}
    disks = [replace(detached.get(disk.id, disk), drive=disk.drive) for disk in listed.disks]
    vm = Role(listed.name, disks[0], vm=listed.vm, first_key=listed.key, vm_id=listed.vm_id).with_disks(disks)
    stale = [key for key in vm_settings.FOLDERS if _is_stale_folder(cluster, vm, vm_settings.value(vm, key))]
    return vm_settings.without_values(vm, stale)


def missing_disks(cluster: ClusterDefinition, vm: Role) -> dict[str, str]:
    """Return the file of each drive of a `checked` VM whose disk is not among the detached ones."""
    detached = {disk.id for disk in cluster.detached_disks}
    return missing_files(vm) | {disk.drive: disk.file for disk in vm.disks if disk.id not in detached}


def _is_stale_folder(cluster: ClusterDefinition, vm: Role, folder: str) -> bool:
    """Return True if a folder's volume is gone, or is another one than in the VM's old lab."""
    if not identity.is_on_cluster_storage(folder):
        return False
    volume = identity.volume_at(cluster.volumes, folder)
    lun = identity.lun_at(cluster, folder) if volume is None else volume.lun
    return lun is None or (is_translated(vm.disk.id) and lun not in vm.luns)


def _invalid_part(role: Role) -> str:
    vm = role.vm
    if key := vm_settings.invalid_stored_key(vm):
        return key
    for field, setting in VM_FIELDS.items():
        if not vm_settings.is_valid(setting, getattr(vm, field)):
            return setting.windows_name or field
    if not _PRINTABLE.fullmatch(role.first_key) or (role.vm_id and not identity.GUID.fullmatch(role.vm_id)):
        return "id"
    needs_image = bool(vm.ports) or vm.setup is not None
    if not _PRINTABLE.fullmatch(vm.image) or (needs_image and not vm.is_real):
        return "image"
    return "" if _has_valid_disks(role) else "disks"


def _has_valid_disks(role: Role) -> bool:
    """Return True if each disk is listed once, in a drive of its own that the VM has."""
    free = set(vm_settings.devices(role, vm_settings.HARD_DRIVE))
    if role.disk.drive and role.disk.drive not in free & {FIRST_DRIVE}:
        return False
    free.discard(FIRST_DRIVE)
    if role.vm.setup is not None:  # the UEFI variables have no drive
        free.update(("", *vm_settings.devices(role, vm_settings.DVD)))
    for disk in role.data_disks:
        if disk.drive not in free or not is_valid_file(disk.file):
            return False
        free.remove(disk.drive)
    has_other_path = any(vm_settings.stored_path(role, disk.drive) for disk in role.disks)
    return not has_other_path and len({disk.id for disk in role.disks}) == len(role.disks)
