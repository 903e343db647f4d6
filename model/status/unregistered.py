"""The VMs that a LUN's catalog has, but the cluster does not. They leave a lab healthy, so every verdict names them."""

import shlex
from collections import Counter

from model.cluster.definition import ClusterDefinition, Role
from model.cluster.identity import ADMIN_SHARE_PATH, vhd_path
from model.formats.wording import name_list
from model.values import Value


class UnregisteredVm(Value):
    """A VM that awaits registration.

    Attributes:
        configuration: What the catalog says. Its settings are unchecked, and its disks may have moved since.
        path: Where its first disk is now.
        command: The command line that registers it.
    """

    configuration: Role
    path: str
    command: str

    @property
    def name(self) -> str:
        """The VM's name, which others may have too."""
        return self.configuration.name


def unregistered_vms(cluster: ClusterDefinition) -> list[UnregisteredVm]:
    """Return the VMs that await registration, sorted by name."""
    disks = {disk.id: disk for disk in cluster.detached_disks}
    uses_of_name = Counter(vm.name.lower() for vm in cluster.unregistered_vms)
    taken = {group.name.lower() for group in cluster.groups}
    found = []
    for vm in cluster.unregistered_vms:
        path = vhd_path(cluster, disks[vm.disk.id])
        words = ["hvc", "vm", "register", vm.name if uses_of_name[vm.name.lower()] == 1 else path]
        if vm.name.lower() in taken:
            words += ["--name", "NEW-NAME"]
        if cluster.bare or ADMIN_SHARE_PATH.fullmatch(path):
            words.append("--no-role")
        found.append(UnregisteredVm(vm, path, shlex.join(words)))
    return sorted(found, key=lambda vm: (vm.name, vm.path))


def registration_note(cluster: ClusterDefinition, separator: str = "") -> str:
    """Return `separator` and the remark that belongs next to a verdict, or "" if no VM awaits registration."""
    vms = unregistered_vms(cluster)
    if not vms:
        return ""
    if len(vms) == 1:
        return f"{separator}{vms[0].name} awaits registration (`{vms[0].command}`)"
    return f"{separator}{name_list([vm.name for vm in vms])} await registration (`hvc vm register NAME`)"
