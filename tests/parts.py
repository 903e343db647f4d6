"""Assigns each system test to one part. Each part has a target, and `make test-system` runs them all."""

from typing import Final

import pytest

from tests import programs

LAB: Final = "lab"
NAMES: Final = (LAB, "containers", "qemu", "powershell", "browser")
BY_FOLDER: Final = {
    "tests/docker/": "containers",
    "tests/clients/powershell/": "powershell",
    "tests/frontends/winrm/": "powershell",
    "tests/frontends/console/": "browser",
}
BY_PROGRAM: Final = {
    "docker": "containers",
    "qemu-system-x86_64": "qemu",
    "qemu-img": "qemu",
    "qemu-io": "qemu",
    "pwsh": "powershell",
    "wine": "powershell",
    "chromium": "browser",
}


def part_of(item: pytest.Item) -> str:
    """Return the part of a test's folder, or else that of the first program that it needs, or else LAB."""
    for folder, part in BY_FOLDER.items():
        if item.nodeid.startswith(folder):
            return part
    needed = programs.needed_by(item)
    for program, part in BY_PROGRAM.items():
        if program in needed:
            return part
    return LAB
