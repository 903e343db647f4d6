"""Checks that the volumes of a new lab have the space for the first start of its VMs (decision 0035)."""

from collections import defaultdict
from collections.abc import Iterator
from typing import Final

from model.cluster.definition import Role
from model.cluster.policy import Priority
from model.cluster.vocabulary import LunId
from model.errors import Exit, Failure
from model.storage.space import Space, initial_space
from model.vms.start_space import state_file_blocks, state_file_shortage

from .lab import Lab

REMEDY: Final = "raise the size of the volume, or lower the VM's `memory`"


def shortage(lab: Lab) -> str:
    """Return why one of the VMs of a new lab cannot start on its volume, or ""."""
    for volume, space, vms in _starts(lab):
        for vm in vms:
            if problem := state_file_shortage(vm, volume, space, lab.properties.profile):
                return f"{vm.name} cannot start: {problem}"
    return ""


def require_space(lab: Lab) -> None:
    """Raise Failure (REFUSED) if one of the VMs of a new lab cannot start on its volume."""
    if problem := shortage(lab):
        raise Failure(Exit.REFUSED, problem, REMEDY, code="no-space")


def crowded_volumes(lab: Lab) -> list[str]:
    """Return the volumes that could not hold the runtime state files of all their VMs at once."""
    crowded = []
    for volume, space, vms in _starts(lab):
        if sum(state_file_blocks(vm, lab.properties.profile) for vm in vms) > space.free:
            crowded.append(volume)
    return crowded


def _starts(lab: Lab) -> Iterator[tuple[str, Space, list[Role]]]:
    """Yield the name of each volume, its space before any write, and the VMs that start with their files on it."""
    users: defaultdict[LunId, list[Role]] = defaultdict(list)
    for group in lab.groups:
        for lun in {disk.lun for disk in group.disks}:
            users[lun].append(group)
    starting = {vm.name for vm in lab.vms if vm.role.policy.priority is not Priority.NO_AUTO_START}
    for volume in lab.volumes:
        groups = users[volume.lun]
        vms = [group for group in groups if group.name in starting and group.disk.lun == volume.lun]
        yield volume.name, initial_space(volume, groups), vms
