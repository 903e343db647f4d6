"""Reads the lab file that a running lab was last given, wherever the lab keeps it."""

from __future__ import annotations

import tempfile
from pathlib import Path

from model.errors import Failure
from model.lab.lab import Lab

from . import applied, compose_projects, project_record
from .compose import Compose
from .driver import Driver
from .in_container import InContainer
from .local import Local
from .state import APPLIED


def applied_lab(driver: Driver) -> Lab | None:
    """Return the lab of that file, or None if its record cannot be read. A swarm keeps no such record."""
    try:
        match driver:
            case Local():
                return applied.load(driver.directory.path).version.lab
            case InContainer():
                return applied.load(driver.folder).version.lab
            case Compose():
                with tempfile.TemporaryDirectory(prefix="hvc-record-") as folder:
                    compose_projects.copy_out(
                        driver.project, project_record.DEFINITION.with_name(APPLIED), Path(folder)
                    )
                    return applied.load(Path(folder)).version.lab
            case _:
                return None
    except Failure:
        return None
