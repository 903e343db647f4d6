"""Reads what the lab file of a running lab says: as it was last applied, and as it is now."""

import os
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from model.changes.edits import edits_between
from model.changes.version import ImageFile, LabVersion, read_after
from model.errors import Failure
from model.lab import lab_file
from model.lab.lab import Lab
from model.values import replace

from . import applied, compose_projects, ownership, project_record
from .compose import Compose
from .driver import Driver
from .in_container import InContainer
from .local import Local

_SET_BY_OPTIONS: Final = ("network", "buses", "iscsi", "cluster.time_scale", "witness.account", "witness.directory")
"""The tables and keys in which the options of `hvc up`, such as --compose, can make a lab differ from its file."""


@dataclass(frozen=True, slots=True)
class DescribedLab:
    """The lab file of a running lab.

    Attributes:
        applied: The lab that the last `hvc up` has read.
        is_edited: The file now describes something else.
        unread: Why the present file was not read, as a clause, or "".
        is_invalid: The file is there, but it describes no lab.
    """

    applied: Lab
    is_edited: bool = False
    unread: str = ""
    is_invalid: bool = False


def described_lab(driver: Driver) -> DescribedLab | None:
    """Return what a lab's file says, or None if the lab's record cannot be read. A swarm keeps no such record."""
    try:
        match driver:
            case Local():
                return described_in(driver.directory.path)
            case InContainer():
                return described_in(driver.folder)
            case Compose() if project_record.DEFINITION.exists():  # in the project's `console` container
                return described_in(project_record.DEFINITION.parent)
            case Compose():
                with tempfile.TemporaryDirectory(prefix="hvc-record-") as folder:
                    compose_projects.copy_out(driver.project, project_record.DEFINITION.parent, Path(folder))
                    return described_in(Path(folder, project_record.DEFINITION.parent.name))
            case _:
                return None
    except Failure:
        return None


def described_in(folder: Path) -> DescribedLab:
    """Return what the record in a folder says, and whether its file has changed. Raises Failure."""
    record = applied.load(folder)
    earlier = record.version.lab
    owner = ownership.load(folder, "restore the file")
    if owner is None or not os.path.exists(owner.path):
        return DescribedLab(earlier, unread="this run cannot find the lab file")
    try:
        present = lab_file.load(Path(owner.path))
    except OSError, lab_file.LabInvalid:
        return DescribedLab(earlier, unread=f"{owner} is invalid or unreadable (see `hvc check`)", is_invalid=True)
    if present.name != earlier.name:
        return DescribedLab(earlier, unread=f"{owner} now describes another lab, {present.name}")
    return DescribedLab(earlier, is_edited=_is_edited(record, LabVersion.of(present, owner.path)))


def _is_edited(record: applied.AppliedLab, present: LabVersion) -> bool:
    """Return True if `hvc up` would find an edit in the text of the file. It reads the file with the lab's numbers."""
    try:
        present = read_after(present, record.version.lab, record.host_ids, record.processes.used_ids)
    except lab_file.LabInvalid:
        return True
    edits = edits_between(_without_contents(record.version), present)
    return any(not edit.pattern.startswith(_SET_BY_OPTIONS) for edit in edits)


def _without_contents(version: LabVersion) -> LabVersion:
    """Return a version that knows only the paths of its images, since their contents are no part of the design."""
    images = {}
    for vm, files in version.images.items():
        images[vm] = {key: ImageFile(file.path) for key, file in files.items()}
    return replace(version, images=images)
