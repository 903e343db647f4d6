"""Reads `clients/powershell/differences.toml`: the known differences from Windows Server that a session reports."""

import tomllib
from collections.abc import Iterator
from typing import Final

from . import reference, table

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


def windows_names() -> Iterator[tuple[str, str]]:
    """Yield the kind and the name of what Windows Server has, so that a session can tell a gap from a typo."""
    real = reference.read()
    for module_name in sorted({*real.commands, *(cmdlet.module for cmdlet in real.cmdlets.values())}):
        if module_name != "Microsoft.PowerShell.Core":  # it is part of the engine, and has no folder
            yield "module", module_name
    yield from (("command", name) for name in (*" ".join(real.commands.values()).split(), *real.cmdlets))
    for module in table.read_modules(FILE.parent):
        for name in (*module.section("types"), *module.enums()):
            yield "type", name if "." in name else f"{module.table['namespace']}.{name}"
    for kind, listed in tomllib.loads(FILE.with_name("windows_names.toml").read_text()).items():
        if isinstance(listed, str):
            yield from ((kind, name) for name in listed.split())
        else:
            for owner, members in listed.items():
                yield from ((kind, f"{owner}.{member}") for member in members.split())
