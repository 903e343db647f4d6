"""Copy file capabilities, which `fakeroot` hides from `mke2fs`, into a new ext4 file system."""

import os
import tarfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

from model.errors import Exit, Failure

from .programs import run

ATTRIBUTE: Final = "security.capability"


def copy(root: Path, disk: Path, offset: int, warn: Callable[[str], None]) -> None:
    """Copy the capabilities in the folder or tar file `root` to the files at byte `offset` of `disk`.

    Raises Failure if one cannot be written.
    """
    try:
        found = dict(_in_folder(root) if root.is_dir() else _in_tar(root))
    except tarfile.ReadError:
        warn(f"any file capabilities in {root} are lost; to keep them, decompress it first")
        return
    system = f"{disk.name}?offset={offset}"
    for name, value in found.items():
        goal = f"keep the capabilities of {name}"
        quoted = name.replace('"', '""')
        store = f'ea_set -f /dev/stdin "/{quoted}" {ATTRIBUTE}'
        run(goal, "debugfs", "-w", "-R", store, system, folder=disk.parent, given=value)
        listed = run(goal, "debugfs", "-R", f'ea_list "/{quoted}"', system, folder=disk.parent)
        if ATTRIBUTE.encode() not in listed:  # debugfs exits with 0 even if its command fails
            raise Failure(Exit.FAILED, f"cannot {goal}", "remove them with `setcap -r`")


def _in_folder(root: Path) -> Iterator[tuple[str, bytes]]:
    for folder, _, names in os.walk(root):
        for name in names:
            file = Path(folder, name)
            if ATTRIBUTE in os.listxattr(file, follow_symlinks=False):
                yield str(file.relative_to(root)), os.getxattr(file, ATTRIBUTE, follow_symlinks=False)


def _in_tar(root: Path) -> Iterator[tuple[str, bytes]]:
    with tarfile.open(root) as archive:
        for member in archive:
            if value := member.pax_headers.get(f"SCHILY.xattr.{ATTRIBUTE}"):
                yield member.name, value.encode(errors="surrogateescape")
