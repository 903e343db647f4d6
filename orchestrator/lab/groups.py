"""Reads the groups of a lab file: policies of VMs, roles with their resources, affinity rules and sets.

Hands the tables to `model.formats.toml_groups` and `model.formats.toml_groups`, and reports what is wrong with
them at its line.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from typing import Final

from model.cluster.definition import GroupDefinition
from model.cluster.policy import AffinityRule, GroupSet, Policy, placement_problems
from model.cluster.resources import ResourceDefinition
from model.cluster.vocabulary import MAX_LUNS, LunId, NodeId
from model.formats import toml_groups

from .lab import VM_NAME, LabVm
from .toml_reader import Section


def policy(section: Section) -> Policy:
    """The policy in the table of a VM."""
    found, wrong = toml_groups.read_policy(section.picked(toml_groups.POLICY_KEYS))
    _complain(section, wrong)
    return found


def rules_and_sets(top: Section, vms: list[str]) -> tuple[tuple[AffinityRule, ...], tuple[GroupSet, ...]]:
    """The tables [[affinity]] and [[set]], and whether they fit together."""
    rules: list[AffinityRule] = []
    sets: list[GroupSet] = []
    for section in top.sections("affinity"):
        rule, wrong = toml_groups.read_rule(section.picked(toml_groups.RULE_KEYS), vms)
        _complain(section, wrong)
        section.finish()
        rules.append(rule)
    for section in top.sections("set"):
        each, wrong = toml_groups.read_set(section.picked(toml_groups.SET_KEYS), vms)
        _complain(section, wrong)
        section.finish()
        sets.append(each)
    for key, sentence in placement_problems(rules, sets):
        text, _, remedy = sentence.partition("; ")
        top.complain(key, text, remedy)
    return tuple(rules), tuple(sets)


GROUP_KEYS: Final = tuple(
    key
    for key in toml_groups.POLICY_KEYS
    if not key.startswith("restart_") and key not in ("check_heartbeat", "protected_network")
)
"""The policy keys of a role; those about restarts belong to its resources."""

Owners = Callable[[Section, str], tuple[NodeId, ...]]
Owner = Callable[[Section], "NodeId | None"]


def groups(
    top: Section,
    luns: Collection[LunId],
    volumes: Collection[LunId],
    vms: Sequence[LabVm],
    witness: LunId | None,
    owners: Owners,
    owner: Owner,
) -> tuple[GroupDefinition, ...]:
    """All roles; `luns` are those that exist, `volumes` those that are shared."""
    taken = {vm.lun: f"{top.machine} {vm.name!r}" for vm in vms} | dict.fromkeys(volumes, "a shared volume")
    if witness is not None:
        taken[witness] = "the witness"
    found: list[GroupDefinition] = []
    names = {vm.name.lower() for vm in vms}
    everywhere: dict[str, str] = {}
    for section in top.sections("group"):
        name = section.text("name", required=True) or ""
        if name and not VM_NAME.fullmatch(name):
            section.complain("name", f"{name!r} is no group name", "use letters, digits, '.', '_' and '-', 64 at most")
        if name.lower() in names:
            section.complain("name", f"there is a group or VM {name!r} already", "give each a name of its own")
        names.add(name.lower())
        lun = _disk(top, section, name, luns, taken)
        policy, wrong = toml_groups.read_policy(section.picked(GROUP_KEYS))
        _complain(section, wrong)
        preferred, possible, first = owners(section, "preferred"), owners(section, "possible"), owner(section)
        if possible and not {*preferred, *([first] if first is not None else [])} <= set(possible):
            section.complain("possible", "a preferred or first owner is not a possible one", "add it to possible")
        resources = _resources(top, section, lun)
        for each in resources:
            other = everywhere.setdefault(each.name, name)
            if other != name:
                text = f"group {other!r} has a resource {each.name!r} as well"
                section.complain("resource", text, "give every resource of the lab a name of its own")
        section.finish()
        found.append(
            GroupDefinition(
                name,
                lun,
                preferred,
                possible,
                first,
                policy=replace(policy, restart_threshold=0),
                memory_mb=0,
                resiliency_period_ms=0,
                resources=resources,
            )
        )
    return tuple(found)


def _disk(top: Section, section: Section, group: str, luns: Collection[LunId], taken: dict[LunId, str]) -> LunId:
    number = section.integer("lun", 0, MAX_LUNS - 1, required=True)
    if number is None:
        return LunId(-1)
    lun = LunId(number)
    if lun not in luns:
        text = f"group {group!r} is on LUN {lun}, which does not exist"
        section.complain("lun", text, f"add {top.header('lun')} with id = {lun}")
    if lun in taken:
        remedy = "give every group a LUN of its own: the reservation is per LUN"
        section.complain("lun", f"LUN {lun} is in use by {taken[lun]}", remedy)
    taken.setdefault(lun, f"group {group!r}")
    return lun


def _resources(top: Section, section: Section, lun: LunId) -> tuple[ResourceDefinition, ...]:
    found: list[ResourceDefinition] = []
    tables = section.sections("resource")
    for table in tables:
        resource, wrong = toml_groups.read_resource(table.picked(toml_groups.RESOURCE_KEYS))
        _complain(table, wrong)
        table.finish()
        found.append(resource)
    if not found:
        remedy = f"add {section.header('resource')}, or make it a {top.header('vm')}"
        section.complain(None, "the group has no resource", remedy)
    for at, key, sentence in toml_groups.together(lun, found):
        _complain(tables[at], [(key, sentence)])
    return tuple(found)


def _complain(section: Section, wrong: list[tuple[str, str]]) -> None:
    for key, sentence in wrong:
        text, _, remedy = sentence.partition("; ")
        section.complain(key if section.has(key) else None, text, remedy)
