"""Reads `clients/powershell/reference.toml`: the signatures, enums and property lists of Windows Server's modules."""

import functools
import tomllib
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path
from typing import Final

FILE: Final = Path(__file__).resolve().parents[2] / "clients" / "powershell" / "reference.toml"
ALL_SETS: Final = "*"
_BINDING: Final = ("mandatory", "pipeline", "by-name", "remaining", "@")


@dataclass(frozen=True, slots=True)
class ParameterSignature:
    """A parameter's signature. `sets` maps each of its parameter sets to flags such as `mandatory` and `@0`."""

    name: str
    type: str
    flags: tuple[str, ...]
    sets: dict[str, tuple[str, ...]]

    @classmethod
    def parse(cls, name: str, entry: str) -> ParameterSignature:
        """Read `TYPE FLAGS; SET, SET: FLAGS; ...`. Without sets, the parameter is in all of them."""
        head, *groups = entry.split("; ")
        kind, *flags = head.split()
        sets: dict[str, tuple[str, ...]] = {}
        for group in groups:
            names, _, binding = group.partition(":")
            sets |= dict.fromkeys(names.split(", "), tuple(binding.split()))
        shared = tuple(flag for flag in flags if flag.startswith(_BINDING))
        return cls(name, kind, tuple(flag for flag in flags if flag not in shared), sets or {ALL_SETS: shared})

    def __str__(self) -> str:
        if list(self.sets) == [ALL_SETS]:
            return " ".join((self.type, *self.sets[ALL_SETS], *self.flags))
        groups = defaultdict(list)
        for name, binding in self.sets.items():
            groups[" ".join(binding)].append(name)
        sets = [f"{', '.join(names)}: {binding}".removesuffix(": ") for binding, names in groups.items()]
        return "; ".join((" ".join((self.type, *self.flags)), *sets))

    def values(self, flag: str) -> list[str]:
        """Return the list in a flag such as `alias=A,B`, which may be empty."""
        return next(
            (written.partition("=")[2].split(",") for written in self.flags if written.startswith(f"{flag}=")), []
        )


@dataclass(frozen=True, slots=True)
class CmdletSignature:
    """A cmdlet's signature. `confirm` is its impact, or "" if it has no -WhatIf and -Confirm."""

    module: str
    default_set: str
    confirm: str
    parameters: dict[str, ParameterSignature]

    @property
    def sets(self) -> list[str]:
        """The names of the parameter sets. A cmdlet with a single set may have none."""
        names = [self.default_set, *(name for parameter in self.parameters.values() for name in parameter.sets)]
        return [name for name in dict.fromkeys(names) if name not in ("", ALL_SETS)]


@dataclass(frozen=True, slots=True)
class Reference:
    """`enums` and `properties` are by module and type. `commands` has the names of all other cmdlets, by module."""

    cmdlets: dict[str, CmdletSignature]
    enums: dict[str, dict[str, str]]
    properties: dict[str, dict[str, str]]
    commands: dict[str, str]


@functools.cache
def read() -> Reference:
    """Return the table."""
    table = tomllib.loads(FILE.read_text())
    cmdlets = {
        name: CmdletSignature(
            entry["module"],
            entry.get("default_set", ""),
            entry.get("confirm", ""),
            {
                parameter_name: ParameterSignature.parse(parameter_name, text)
                for parameter_name, text in entry.get("parameters", {}).items()
            },
        )
        for name, entry in table["cmdlets"].items()
    }
    return Reference(cmdlets, table["enums"], table["properties"], table["commands"])
