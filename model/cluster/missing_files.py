"""The drives whose files were deleted or moved away.

A drive holds a path. While a disk is attached, that path follows from the disk. Once the file is gone, the VM stores
the path, and cannot start until a disk is there again.
"""

from typing import Final

from .definition import FIRST_DRIVE, Role
from .identity import is_on_cluster_storage

REMEDY: Final = "put a disk at that path, or change or remove the drive"


def needs_stored_disk(vm: Role, drive: str, path: str) -> bool:
    """Return True if the array must store a drive's file. Any other is a host's file, which no guest opens."""
    return vm.vm.is_real or drive == FIRST_DRIVE or is_on_cluster_storage(path)


def missing_files(vm: Role) -> dict[str, str]:
    """Return the path of each hard drive that lacks its disk, by the id of the drive."""
    missing = {}
    for key, path in vm.vm.stored:
        drive, _, name = key.partition(".")
        if name == "Path" and path and drive.startswith("HardDrive") and needs_stored_disk(vm, drive, str(path)):
            missing[drive] = str(path)
    return missing


def file_problem(vm: Role) -> str:
    """Return Hyper-V's error for the first missing file of a VM, or "" if it has all its files."""
    for path in missing_files(vm).values():
        return f"attachment '{path}' could not be found: the system cannot find the file specified (0x80070002)"
    return ""
