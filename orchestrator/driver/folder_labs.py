"""Which labs a command without `--lab` may act on, given its working folder."""

import contextlib
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from . import ownership
from .ownership import OwningFile, is_same_folder
from .state import DEMO_PREFIX, SCENARIO_PREFIX, LabDir, Unreadable

_DEFAULT_FILE: Final = "lab.toml"
_MAX_COMPOSE_BYTES: Final = 1 << 20


def owner_of(directory: LabDir) -> OwningFile | None:
    """Return a lab's file as far as it is known. One lab's damaged record must not keep commands from the others."""
    with contextlib.suppress(Unreadable):
        if (owner := ownership.load(directory.path, "")) is not None:
            return owner
    with contextlib.suppress(Unreadable):
        runtime = directory.load()  # earlier versions have the full path at least while the lab runs
        if runtime is not None and runtime.lab_file:
            return OwningFile(runtime.lab_file)
    return ownership.of_earlier_version(directory)


def is_of_folder(owner: OwningFile, folder: Path) -> bool:
    """Return True if a lab's file is in `folder`, or the lab's last `hvc up` ran there."""
    return (
        is_same_folder(owner.started_in, folder)
        or is_same_folder(Path(owner.path).parent, folder)
        or owner.is_file(folder / _DEFAULT_FILE)
    )


def lab_folder(folder: Path) -> Path | None:
    """Return `folder` if it has a lab file, or else the nearest folder above it with a lab.toml, as Compose does."""
    try:
        folder = folder.absolute()
    except FileNotFoundError:  # the working folder was deleted
        return None
    if os.path.isfile(folder / _DEFAULT_FILE) or any(map(_is_lab_file, folder.glob("*.toml"))):
        return folder
    return next((above for above in folder.parents if os.path.isfile(above / _DEFAULT_FILE)), None)


def _is_lab_file(file: Path) -> bool:
    # Most commands find their lab without these slow imports.
    from model.formats.toml_reader import TomlSyntaxError, parse_toml
    from model.lab.lab_file import MAX_FILE_BYTES, is_lab

    try:
        return file.is_file() and file.stat().st_size <= MAX_FILE_BYTES and is_lab(parse_toml(file.read_bytes())[1])
    except OSError, TomlSyntaxError:
        return False


def compose_files(folder: Path) -> list[Path]:
    """Return the compose files of labs in a folder. This needs neither Docker nor a YAML parser, which are slow."""
    return sorted(filter(_names_lab_file, folder.glob("*compose*.y*ml")))


def _names_lab_file(file: Path) -> bool:
    try:
        return file.is_file() and file.stat().st_size <= _MAX_COMPOSE_BYTES and b"\nx-lab-file:" in file.read_bytes()
    except OSError:
        return False


def project_folder() -> Path | None:
    """Return the nearest folder with a lab's compose file, from the working one up, unless another lab is nearer."""
    try:
        folder = Path.cwd()
    except FileNotFoundError:  # the working folder was deleted
        return None
    if compose_files(folder):
        return folder
    for above in folder.parents:
        if _names_lab_file(above / "compose.yaml"):
            nearest = lab_folder(folder)
            if nearest is None or above not in nearest.parents:
                return above
            own_file = f'x-lab-file: "./{nearest.relative_to(above) / _DEFAULT_FILE}"'
            return above if own_file.encode() in (above / "compose.yaml").read_bytes() else None
    return None


def selectable(known: Sequence[LabDir], folder: Path, of_project: Path | None = None) -> list[LabDir]:
    """Return the labs of `folder`. If none of them runs, add those whose file is unknown, but no temporary one.

    `of_project` is the `project_folder`. Where there is neither that nor a lab file, a command may act on any lab.
    """
    owners = {lab: owner for lab in known if (owner := owner_of(lab)) is not None}
    own = [lab for lab, owner in owners.items() if is_of_folder(owner, folder)]
    if any(lab.is_started for lab in own):
        return own
    nearest = (of_project or lab_folder(folder)) if known else None
    if nearest is None:
        return list(known)
    own = [lab for lab, owner in owners.items() if lab in own or is_of_folder(owner, nearest)]
    if any(lab.is_started for lab in own):
        return own
    without_file = [lab for lab in known if lab not in owners and not _is_temporary(lab)]
    return own + [lab for lab in without_file if lab.is_started or not own]


def _is_temporary(directory: LabDir) -> bool:
    """Return True if a lab without a file is that of `hvc run` or `hvc demo`. Those share the user's directory."""
    return directory.name.startswith((SCENARIO_PREFIX, DEMO_PREFIX))
