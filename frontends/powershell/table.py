"""Reads the tables that describe a PowerShell module, and completes them from the reference.

`clients/powershell/README.md` documents their format.
"""

import re
import tomllib
from dataclasses import dataclass
from enum import Enum
from graphlib import TopologicalSorter
from pathlib import Path
from typing import Any

from model.values import replace

from . import reference


class Support(Enum):
    """What a cmdlet does with a parameter."""

    EMULATED = "emulated"
    IMPLIED = "implied"
    """The result is that of Windows Server, although the cmdlet does not read the parameter."""
    IGNORED = "ignored"
    """The cmdlet runs, and the session records a gap."""
    REFUSED = "refused"


@dataclass(frozen=True, slots=True)
class Parameter:
    """A parameter of a cmdlet. If it is not emulated, `help` is the reason, which may be empty.

    `type` is the C# type that the cmdlet's entry gives it, or "".
    """

    real: reference.ParameterSignature
    support: Support
    help: str = ""
    type: str = ""


@dataclass(frozen=True, slots=True)
class Module:
    """The merged tables of one folder."""

    folder: Path
    table: dict[str, Any]

    @property
    def name(self) -> str:
        """The name that scripts import."""
        return self.folder.name

    def section(self, name: str) -> dict[str, Any]:
        """Return a section such as `types`, which may be empty."""
        return dict(self.table.get(name, {}))

    def signature(self, cmdlet: str) -> reference.CmdletSignature:
        """Return a cmdlet's signature: that of the reference, or for a command of our own, that of its entry."""
        if found := reference.read().cmdlets.get(cmdlet):
            return found
        entry = self.section("cmdlets").get(cmdlet)
        if entry is None:
            specs = {"Arguments": "object[] remaining", "InputObject": "PSObject pipeline"}
        else:
            specs = {name: spec.partition(" | ")[0] for name, spec in self._specs(entry).items()}
            for name, _, kind in (word.partition(":") for word in " ".join(entry.get("not_emulated", {})).split()):
                specs[name] = kind or "object"
        parameters = {name: reference.ParameterSignature.parse(name, spec) for name, spec in specs.items()}
        return reference.CmdletSignature(self.name, "", (entry or {}).get("confirm", ""), parameters)

    def parameters(self, cmdlet: str) -> dict[str, Parameter]:
        """Return all parameters of a cmdlet. Raises ValueError if its entry has one that the real cmdlet lacks."""
        entry = self.table.get("cmdlets", {}).get(cmdlet, {})
        real = {name.lower(): parameter for name, parameter in self.signature(cmdlet).parameters.items()}
        if invented := [name for name in entry.get("parameters", {}) if name.lower() not in real]:
            raise ValueError(f"{cmdlet} has no parameter {', '.join(invented)} in {reference.FILE.name}")
        found = {key: Parameter(parameter, Support.REFUSED) for key, parameter in real.items()}
        for name, spec in self._specs(entry).items():
            if (key := name.lower()) in real:
                head, _, text = spec.partition("| ")
                kind, *flags = head.split() or [""]
                word, _, reason = text.removesuffix(".").partition(": ")
                support = {"Ignored": Support.IGNORED, "Implied": Support.IMPLIED}.get(word)
                lenient = ("may-be-empty",) if "may-be-empty" in flags else ()
                signature = replace(real[key], name=name, flags=tuple(dict.fromkeys(real[key].flags + lenient)))
                if "not-emulated" in flags:
                    found[key] = Parameter(signature, Support.REFUSED, text, kind)
                else:
                    found[key] = Parameter(signature, support or Support.EMULATED, reason if support else text, kind)
        for names, reason in entry.get("not_emulated", {}).items():
            for key in {word.partition(":")[0] for word in names.lower().split()} & real.keys():
                found[key] = Parameter(real[key], Support.REFUSED, reason)
        return {parameter.real.name: parameter for parameter in found.values()}

    def machine_parameters(self, cmdlet: str) -> list[str]:
        """Return the parameters that name the machine or cluster on which an emulated cmdlet runs."""
        names = self.table["cmdlets"][cmdlet].get("machines", "Cluster ComputerName CimSession").split()
        return [name for name in names if name in self.parameters(cmdlet)]

    def _specs(self, entry: dict[str, Any]) -> dict[str, str]:
        specs = {name: f"| Sets {key.replace(':', ' to ')}." for name, key in settings(entry) if name}
        specs |= entry.get("parameters", {})
        for shared in entry.get("include", "").split():
            specs |= {name: spec for name, spec in self.table["parameters"][shared].items() if name not in specs}
        return specs

    def reasons(self) -> dict[str, str]:
        """Map the commands that the table lists as not emulated to the reason."""
        return {name: reason for reason, names in self.section("not_emulated").items() for name in names.split()}

    def not_emulated(self) -> dict[str, str]:
        """Map each command that only fails to the reason, which may be empty."""
        real = {name: "" for name, signature in reference.read().cmdlets.items() if signature.module == self.name}
        return {name: reason for name, reason in (real | self.reasons()).items() if name not in self.table["emulated"]}

    def enums(self) -> dict[str, str]:
        """Map the module's enums, and the real ones that it does not define, to their members."""
        own = self.section("enums")
        defined = {name.rpartition(".")[2] for name in own}
        return own | {
            name: number for name, number in reference.read().enums.get(self.name, {}).items() if name not in defined
        }

    def properties(self, kind: str) -> list[str]:
        """Return the names of a type's emulated properties: those of its bases, its entry and its C# code."""
        entry = self.section("types").get(kind)
        if entry is None:
            return []
        code = "".join(file.read_text() for file in sorted(self.folder.glob("*.cs")))
        parts = "".join(re.findall(rf"partial class {kind}\b(.*?)(?=\bclass |\Z)", code, re.DOTALL))
        in_code = re.findall(r"public [^(=\n]+ (\w+)\s*(?:\{|=>)", parts)
        in_table = re.findall(r"(?:^|\s)(\w+)", f"{entry.get('properties', '')} {entry.get('fixed', '')}")
        return [*self.properties(entry.get("base", "")), *in_table, *in_code]

    def missing_properties(self, kind: str) -> list[str]:
        """Return the names of a type's real properties that are not emulated, other than those of its base."""
        entry = self.table["types"][kind]
        real = reference.read().properties.get(self.name, {}).get(kind, "")
        inherited = self.missing_properties(entry["base"]) if entry.get("base") in self.table["types"] else []
        defined = {name.lower() for name in (*self.properties(kind), *inherited)}
        names = dict.fromkeys(f"{real} {entry.get('not_emulated', '')}".split())
        return [name for name in names if name.lower() not in defined]


def settings(entry: dict[str, Any]) -> list[tuple[str, str]]:
    """Return each parameter in a cmdlet's `settings` with the key that it sets."""
    pairs = (pair.split("=") for pair in entry.get("settings", "").partition(":")[2].split())
    return [(pair[0], pair[-1]) for pair in pairs]


def read_modules(root: Path) -> list[Module]:
    """Return the modules in `root`, each after the modules that it uses. The shared base comes first."""
    modules: dict[str, Module] = {}
    for file in sorted(root.glob("*/*.toml")):
        table = modules.setdefault(file.parent.name, Module(file.parent, {})).table
        for key, value in tomllib.loads(file.read_text()).items():
            table[key] = table.get(key, {}) | value if isinstance(value, dict) else value
    entries = [spelling for module in modules.values() for spelling in module.section("cmdlets").items()]
    emulated = {spelling for name, entry in entries for spelling in (name, *entry.get("aliases", "").split())}
    for module in modules.values():
        module.table["emulated"] = emulated | set(module.table.get("functions", "").split())
    uses = {name: ["HvCluster", *module.table.get("uses", [])] for name, module in modules.items()}
    return [modules[name] for name in TopologicalSorter(uses | {"HvCluster": []}).static_order()]
