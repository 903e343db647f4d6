"""Decides whether a stopped VM's volumes have the space for its start (decision 0035).

Sources: Microsoft's support article "Can't power on Hyper-V VM and merge operations fail"; and Hyper-V's messages 3050
and 3326, which name the memory contents file and give its size.
"""

from collections.abc import Iterable

from model.cluster.definition import Role
from model.cluster.vocabulary import BLOCK_BYTES, LunId
from model.formats.wording import describe_size
from model.storage.space import DISK_FULL, Space, remedy

from . import vm_settings


def shortage(
    vm: Role, volumes: Iterable[tuple[str, LunId, Space]], profile: str, *, is_saved: bool
) -> tuple[str, str] | None:
    """Return why one of a VM's `volumes` has no room for its start, and the remedy; or None.

    Each volume is given by its name, its LUN and its space.
    """
    for name, lun, space in volumes:
        if space.full:
            return f"{name} is full: {DISK_FULL}", remedy(name, space)
        if lun == vm.disk.lun and not is_saved and (problem := state_file_shortage(vm, name, space, profile)):
            return f"{problem}: {DISK_FULL}", remedy(name, space)
    return None


def state_file_shortage(vm: Role, volume: str, space: Space, profile: str) -> str:
    """Return why the volume of a VM's first disk has no room for its runtime state file, or ""."""
    needed = state_file_blocks(vm, profile)
    # Labs give VMs real memory sizes for placement, but often only a token volume, on which no such VM could ever run.
    is_to_scale = needed < space.size
    if needed <= space.free or not is_to_scale:
        return ""
    free, size = describe_size(space.free * BLOCK_BYTES), describe_size(needed * BLOCK_BYTES)
    return f"{volume} has {free} free, but the VM's runtime state file needs {size}"


def state_file_blocks(vm: Role, profile: str) -> int:
    """Return the space that Hyper-V reserves for the memory of a running VM."""
    reserves = profile == "ws2008r2" or vm_settings.value(vm, "AutomaticStopAction") == "Save"
    return (vm.vm.memory_mb << 20) // BLOCK_BYTES if reserves else 0
