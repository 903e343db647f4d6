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
        needed = _state_file_blocks(vm, space, profile) if lun == vm.disk.lun and not is_saved else 0
        if space.free < needed:
            free, size = describe_size(space.free * BLOCK_BYTES), describe_size(needed * BLOCK_BYTES)
            problem = f"{name} has {free} free, but the VM's runtime state file needs {size}"
            return f"{problem}: {DISK_FULL}", remedy(name, space)
    return None


def _state_file_blocks(vm: Role, space: Space, profile: str) -> int:
    """Return the free space that a start needs for the VM's memory."""
    reserves = profile == "ws2008r2" or vm_settings.value(vm, "AutomaticStopAction") == "Save"
    blocks = (vm.vm.memory_mb << 20) // BLOCK_BYTES
    # Labs give VMs real memory sizes for placement, but often only a token volume, on which no such VM could ever run.
    is_to_scale = blocks < space.size
    return blocks if reserves and is_to_scale else 0
