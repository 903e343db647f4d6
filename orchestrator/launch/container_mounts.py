"""The files and folders that a lab file names, and where containers find them."""

import stat
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from model.errors import Exit, Failure
from model.formats.toml_reader import parse_toml
from model.lab.lab import Lab
from model.values import replace

USER: Final = 10001
"""The user and group of the containers."""
_IMAGE_KEYS: Final = ("image", "iso_image")


@dataclass(frozen=True, slots=True, kw_only=True)
class BindMount:
    """A path of the user's machine, mounted at `target`. Unless it is `for_hosts`, it is read only at the start.

    `written` is the path as the lab file writes it.
    """

    source: Path
    written: str
    target: str
    writable: bool
    for_hosts: bool


def mounts_of(lab_file: Path) -> list[BindMount]:
    """Return the mounts that a valid lab file needs. Raises OSError."""
    _, document = parse_toml(lab_file.read_bytes())
    return [
        BindMount(
            source=(lab_file.parent / Path(table[key]).expanduser()).resolve(),
            written=table[key],
            target=target,
            writable=key == "directory",
            for_hosts=key not in _IMAGE_KEYS,
        )
        for table, key, target in _paths(document)
    ]


def relocate(document: dict[str, Any]) -> None:
    """Change the paths in a parsed lab file to their mount points, and remove the portal, which stays closed."""
    document.pop("iscsi", None)
    for table, key, target in _paths(document):
        table[key] = target


def as_in_containers(lab: Lab) -> Lab:
    """Return a lab as `relocate` changes it, except that its images stay where this machine has them."""
    return replace(
        lab,
        portal=None,
        witness_account=lab.witness_account and Path("/mnt/witness-account"),
        witness_directory=lab.witness_directory and Path("/mnt/witness-directory"),
    )


def _paths(document: dict[str, Any]) -> Iterator[tuple[dict[str, Any], str, str]]:
    """Yield the table, key and mount point of each path. The document has not been validated."""
    for key in ("account", "directory"):
        if _has_text(document.get("witness"), key):
            yield document["witness"], key, f"/mnt/witness-{key}"
    vms = document.get("vm")
    for vm in vms if isinstance(vms, list) else ():
        for key in _IMAGE_KEYS:
            if _has_text(vm, key):
                yield vm, key, f"/mnt/{key}s/{vm.get('name')}/{Path(vm[key]).name}"


def _has_text(table: object, key: str) -> bool:
    return isinstance(table, dict) and isinstance(table.get(key), str) and table[key] != ""


def require_access(path: Path, *, writable: bool = False) -> None:
    """Raise Failure unless the mode of `path` lets the containers' user read it, or write in it."""
    try:
        status = path.stat()
    except OSError as error:
        raise Failure(Exit.NOT_FOUND, f"cannot read {path}: {error.strerror}", "correct the lab file") from None
    needed = stat.S_IRWXO if writable else stat.S_IROTH
    if status.st_uid == USER:
        needed <<= 6
    elif status.st_gid == USER:
        needed <<= 3
    if status.st_mode & needed != needed:
        rights = "rwx" if writable else "r"
        text = f"the containers run as user {USER}, who cannot {'write in' if writable else 'read'} {path}"
        raise Failure(Exit.REFUSED, text, f"use `chmod o+{rights}` on it, or `chgrp {USER}` and `chmod g+{rights}`")
