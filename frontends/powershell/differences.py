"""Reads `clients/powershell/differences.toml`: the known differences from Windows Server that a session reports."""

from __future__ import annotations

import tomllib
from typing import Final

from . import reference

FILE: Final = reference.FILE.with_name("differences.toml")


def by_subject() -> dict[str, dict[str, str]]:
    """Map each subject, such as "Checkpoints", to the ids and texts of its differences."""
    return tomllib.loads(FILE.read_text())


def texts() -> dict[str, str]:
    """Map the id of each difference to its text."""
    found: dict[str, str] = {}
    for entries in by_subject().values():
        found |= entries
    return found
