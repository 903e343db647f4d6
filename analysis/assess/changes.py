"""A change to a cluster: its description, its cmdlets, the edits of the lab file, and the lab that results."""

import json
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from enum import StrEnum
from functools import cached_property
from typing import Any

from model.cluster.definition import Role
from model.formats.toml_writer import format_entry
from model.formats.wording import listed
from model.lab.lab import Lab, LabNode
from model.values import replace

from .result import CaseOutcome, CaseResult, FailureCase, FailureKind, VmFate, VmResult


class Effort(StrEnum):
    """What a change takes, in the order in which changes are advised."""

    REPAIR = "repair"
    SETTING = "settings only"
    UPGRADE = "hardware upgrade"
    PURCHASE = "new hardware"

    @property
    def rank(self) -> int:
        """The position in this list, for sorting."""
        return [*Effort].index(self)

    @property
    def is_free(self) -> bool:
        """True if the change adds no hardware to the design."""
        return self in (Effort.REPAIR, Effort.SETTING)


@dataclass(frozen=True, slots=True)
class LabEdit:
    """An edit of a lab file, such as `LabEdit("[[node]]", {"weight": 1}, ("HV1",))`.

    `names` selects entries of an array of tables; without it, a new entry is added. A value of None removes its key,
    and empty `values` remove the entry.
    """

    table: str
    values: Mapping[str, Any]
    names: tuple[str, ...] = ()

    def __str__(self) -> str:
        if not self.values:
            return f"remove {self.table} {listed(self.names)}"
        sets = [format_entry(key, new) for key, new in self.values.items() if new is not None]
        removed = [f"remove {key}" for key, new in self.values.items() if new is None]
        if self.names:
            place = f"{self.table} {listed(self.names)}"
        elif self.table.startswith("[["):
            place = f"add {self.table}"
        else:
            place = self.table
        return f"{place}: {', '.join(sets + removed)}"


@dataclass(frozen=True, slots=True)
class Change:
    """One change, and the `lab` that results from it.

    Attributes:
        cmdlets: The commands that make the same change on a real cluster.
        trade_off: A disadvantage that an assessment does not show, or "".
        without_reserve: For hardware that includes a reserve, the lab without that reserve.
    """

    title: str
    why: str
    effort: Effort
    cmdlets: tuple[str, ...]
    edits: tuple[LabEdit, ...]
    lab: Lab
    trade_off: str = ""
    without_reserve: Lab | None = None


@dataclass(frozen=True)
class Problem:
    """The cases that share one cause, and the VMs that it affects."""

    lab: Lab
    cases: tuple[CaseResult, ...]
    vms: Mapping[str, VmResult]

    @property
    def hosts(self) -> list[LabNode]:
        """The members of the cluster."""
        return [node for node in self.lab.nodes if not node.outside]

    @property
    def groups(self) -> list[Role]:
        """The affected VMs and roles."""
        return [group for group in self.lab.groups if group.name in self.vms]

    def involves(self, *kinds: FailureKind) -> bool:
        """Return True if a case includes a failure of one of these kinds."""
        for result in self.cases:
            for part in result.case.parts:
                if part.kind in kinds:
                    return True
        return False

    @cached_property
    def survivors(self) -> list[tuple[LabNode, ...]]:
        """Each distinct set of hosts that can take VMs in an outcome: those that did not fail and were not vacated."""
        found: dict[tuple[str, ...], tuple[LabNode, ...]] = {}
        usable = [node for node in self.hosts if not (node.failed or node.paused)]
        for result in self.cases:
            failed = _hosts_named_in(result.case, usable)
            for outcome in result.outcomes:
                if not outcome.quorum:
                    continue
                lost = failed | _vacated_hosts(outcome)
                remaining = {node.name: node for node in usable if node.name not in lost}
                if remaining:
                    found[tuple(remaining)] = tuple(remaining.values())
        return list(found.values())


def _hosts_named_in(case: FailureCase, hosts: Collection[LabNode]) -> set[str]:
    """Return the hosts that a case fails or drains, by their own name or that of their site."""
    names = set()
    for part in case.parts:
        if part.kind in (FailureKind.HOST, FailureKind.DRAIN):
            names.add(part.target)
        elif part.kind is FailureKind.SITE:
            names.update(node.name for node in hosts if node.site == part.target)
    return names


def _vacated_hosts(outcome: CaseOutcome) -> set[str]:
    """Return the hosts that VMs had to leave, and that received none."""
    sources = set()
    targets = set()
    for vm in outcome.vms:
        if vm.fate is not VmFate.STALLED:
            sources.add(vm.source)
            if vm.reason is None:
                targets.add(vm.host)
    return sources - targets


def with_nodes(lab: Lab, nodes: Collection[LabNode], change: Callable[[LabNode], LabNode]) -> Lab:
    """Return the lab with `change` applied to each of `nodes`."""
    return replace(lab, nodes=tuple(change(node) if node in nodes else node for node in lab.nodes))


def with_groups(lab: Lab, values: Mapping[str, Mapping[str, Any]]) -> Lab:
    """Return the lab with new `values` for the `Role` fields of the named VMs and roles."""
    vms = []
    for vm in lab.vms:
        changes = values.get(vm.name, {})
        owner_assumed = vm.owner_assumed and "owner" not in changes
        vms.append(replace(vm, role=replace(vm.role, **changes), owner_assumed=owner_assumed))
    roles = tuple(replace(role, **values.get(role.name, {})) for role in lab.roles)
    return replace(lab, vms=tuple(vms), roles=roles)


def with_vms(lab: Lab, values: Mapping[str, Mapping[str, Any]]) -> Lab:
    """Return the lab with new `values` for the `Vm` fields of the named VMs."""
    named = (role for role in lab.groups if role.name in values)
    return with_groups(lab, {role.name: {"vm": replace(role.vm, **values[role.name])} for role in named})


def table_edits(entries: Mapping[str, Mapping[str, Any]], table: Callable[[str], str]) -> tuple[LabEdit, ...]:
    """Return one edit for all entries of a table that get the same values."""
    names: dict[tuple[str, str], list[str]] = {}
    for name, values in entries.items():
        names.setdefault((table(name), json.dumps(values)), []).append(name)
    return tuple(LabEdit(header, entries[same[0]], tuple(same)) for (header, _), same in names.items())


def group_edits(lab: Lab, entries: Mapping[str, Mapping[str, Any]]) -> tuple[LabEdit, ...]:
    """Return the edits that give VMs and roles new values."""
    tables = {role.name: "[[group]]" for role in lab.roles}
    for nested in lab.nested:
        for node in nested.nodes:
            tables[node.name] = "[[guest_cluster.node]]"
    return table_edits(entries, lambda name: tables.get(name, "[[vm]]"))
