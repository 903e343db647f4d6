"""Parses a scenario file and reports all its problems, each with a line number and a remedy.

This module reads the [lab] table; `read_steps` reads the steps.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from model.cluster.definition import (
    ClusterDefinition,
    FileWitnessKind,
    GroupDefinition,
    NodeDefinition,
    make_volumes,
    on_volume,
    resource_group,
)
from model.cluster.properties import defaults, supports_sites
from model.cluster.vocabulary import MAX_NODES, LunId, NodeId, PathName
from model.formats.toml_cluster import (
    MAX_MEMORY_MB,
    MAX_PATHS,
    MAX_PROCESSORS,
    PROFILE_KEY,
    PROPERTY_KEYS,
    VM_KEYS,
    VM_SETTING_KEYS,
    read_properties,
)
from model.formats.toml_groups import NOT_BLANK, PLACEMENT_KEYS, read_rules_and_sets, table_policy
from model.formats.toml_reader import Key, Report, Schema, Table, TomlSyntaxError, parse_toml
from model.formats.toml_resources import RESOURCE_KEYS, read_resources

from .guest_cluster import BOOT_MS, as_guest, guest_cluster, guest_names
from .read_steps import STEP_KEYS, LabNames, read_steps
from .scenario import Scenario, ScenarioError

MAX_VMS: Final = 64
MAX_VOLUMES: Final = 16
MAX_GUESTS: Final = 8
MAX_ROLES: Final = 16
_NAME: Final = (
    re.compile(r"[A-Za-z][A-Za-z0-9._-]{0,63}"),
    "a letter followed by up to 63 letters, digits, '.', '_' or '-'",
)
_NODE_IDS: Final = Key(int, (), many=True, unique=True)
_VM_KEYS: Final[Schema] = {
    **VM_KEYS,
    **{name: replace(VM_KEYS[name], limits=(0, MAX_MEMORY_MB)) for name in ("memory_mb", "active_mb")},
    "preferred": _NODE_IDS,
    "possible": _NODE_IDS,
}
_GROUP_KEYS: Final[Schema] = {
    "name": Key(str, "", pattern=_NAME, required=True),
    "owner": Key(int),
    "resource": Key(dict, many=True, keys=RESOURCE_KEYS),
}
_LAB_KEYS: Final[Schema] = {
    "nodes": Key(int, 3, limits=(1, MAX_NODES)),
    "vms": Key(int, 2, limits=(0, MAX_VMS)),
    "paths": Key(int, 1, limits=(0, MAX_PATHS)),
    "volumes": Key(int, 0, limits=(0, MAX_VOLUMES)),
    "on_volumes": Key(int, MAX_VMS, limits=(0, MAX_VMS)),
    "guests": Key(int, 0, limits=(0, MAX_GUESTS)),
    "guest_roles": Key(str, (), pattern=_NAME, many=True, unique=True),
    "node_memory_mb": Key(int, 0, limits=(0, MAX_MEMORY_MB)),
    "node_processors": Key(int, 0, limits=(0, MAX_PROCESSORS)),
    "owners": Key(int, (), many=True),
    "outside": _NODE_IDS,
    **dict.fromkeys(("sites", "racks", "chassis"), Key(str, (), many=True)),
    "preferred_site": Key(str, ""),
    "witness": Key(object, True),
    "aptpl": Key(bool, True),
    "profile": PROFILE_KEY,
    "properties": Key(dict, keys=PROPERTY_KEYS),
    "vm": Key(dict),
    "group": Key(dict, many=True, keys=_GROUP_KEYS),
    **PLACEMENT_KEYS,
}
_FILE_KEYS: Final[Schema] = {
    "why": Key(str, "", pattern=(NOT_BLANK[0], "a sentence that says what the scenario shows"), required=True),
    "seed": Key(int, limits=(0, 2**63 - 1)),
    "requests_every_s": Key(float, 1.0, limits=(0.01, 3600)),
    "lab": Key(dict, keys=_LAB_KEYS),
    "step": Key(dict, many=True, keys=STEP_KEYS),
}


def parse(file: str, data: str | bytes) -> Scenario:
    """Parse `data`, the contents of `file`. The scenario is named after the file. Raises ScenarioError."""
    try:
        text, document = parse_toml(data)
    except TomlSyntaxError as error:
        raise ScenarioError(file, [str(error)]) from None
    name = file.replace("\\", "/").rpartition("/")[2].removesuffix(".toml")
    top = Table(Report(file, text, name_tables=True), (), document, _FILE_KEYS)
    lab = top.table("lab")
    guest_nodes = guest_names(lab.get("guests"))
    definition = _read_definition(name, lab, guest_nodes)
    names = LabNames.of(definition)
    guests = guest_cluster(definition, guest_nodes, _read_guest_roles(lab, (*names.nodes, *names.vms)))
    steps = read_steps(top, names, None if guests is None else LabNames.of(guests))
    why, seed, interval_s = top.get("why").strip(), top.get("seed"), top.get("requests_every_s")
    if top.report.problems:
        raise ScenarioError(file, top.report.messages())
    return Scenario(name, why, definition, steps, seed, interval_s, guests)


def _read_definition(name: str, lab: Table, guests: tuple[str, ...]) -> ClusterDefinition:
    properties = read_properties(lab.table("properties"), defaults(lab.get("profile")))
    nodes = _read_nodes(lab, properties.profile)
    vm_names = (*(f"D{number}" for number in range(1, lab.get("vms") + 1)), *guests)
    # LUN 1 is the witness. VMs, volumes and roles follow in that order.
    volumes = make_volumes(lab.get("volumes"), LunId(2 + len(vm_names)))
    shared = min(lab.get("vms"), lab.get("on_volumes"))
    vms = _read_vms(lab, vm_names, guests, len(nodes))
    roles = _read_roles(lab, vm_names, len(nodes), 2 + len(vm_names) + len(volumes))
    rules, sets = read_rules_and_sets(lab, vm_names)
    preferred_site = lab.get("preferred_site")
    if preferred_site and preferred_site not in [node.site for node in nodes]:
        lab.error("preferred_site", f"no node is in site {preferred_site!r}", "use a name from sites")
    witness = lab.get("witness")
    file_witness = next((kind for kind in FileWitnessKind if kind.value == witness), None)
    if file_witness is None and not isinstance(witness, bool):
        lab.invalid("witness", witness, 'use true (a disk), false, "file-share" or "cloud"')
    return ClusterDefinition(
        name=name[:15],
        id=name,
        nodes=nodes,
        groups=(*(on_volume(vm, index, volumes if index < shared else ()) for index, vm in enumerate(vms)), *roles),
        witness_lun=LunId(1) if witness and file_witness is None else None,
        paths=tuple(PathName(chr(ord("A") + number)) for number in range(lab.get("paths"))),
        properties=properties,
        rules=rules,
        sets=sets,
        preferred_site=preferred_site,
        file_witness=file_witness,
        volumes=volumes,
        aptpl=lab.get("aptpl"),
    )


def _read_nodes(lab: Table, profile: str) -> tuple[NodeDefinition, ...]:
    count = lab.get("nodes")
    outside = lab.get("outside", limits=(1, count))
    if len(outside) == count:
        lab.error("outside", "every node is outside the cluster", "remove a node from outside")
    domains: list[Sequence[str]] = []
    for key in ("sites", "racks", "chassis"):
        names = lab.get(key)
        if names and len(names) != count:
            lab.error(key, f"{key} has {len(names)} names for {count} nodes", "list one name per node")
            names = ()
        elif names and not supports_sites(profile):
            lab.error(key, f"{profile} does not support fault domains", "use profile ws2016 or later")
        domains.append(names or [""] * count)
    memory_mb, processors = lab.get("node_memory_mb"), lab.get("node_processors")
    return tuple(
        NodeDefinition(NodeId(n), f"HyperV-{n}", 1, site, memory_mb, processors, rack, chassis, n in outside)
        for n, (site, rack, chassis) in enumerate(zip(*domains, strict=True), 1)
    )


def _read_vms(lab: Table, names: Sequence[str], guests: Sequence[str], nodes: int) -> list[GroupDefinition]:
    owners = lab.get("owners", limits=(1, nodes))
    if len(owners) > len(names):
        lab.error("owners", f"owners has {len(owners)} entries for {len(names)} VMs", "list at most one node id per VM")
    tables = lab.table("vm", dict.fromkeys(names, Key(dict, keys=_VM_KEYS)))
    vms: list[GroupDefinition] = []
    for index, name in enumerate(names):
        table = tables.table(name)
        preferred, possible = (table.get(key, limits=(1, nodes)) for key in ("preferred", "possible"))
        if possible and not set(preferred) <= set(possible):
            table.error("preferred", "a preferred owner is not a possible owner", "add it to possible")
        settings = {key: table.get(key) for key in VM_SETTING_KEYS}
        if name in guests:
            settings["boot_delay_ms"] = table.get("boot_delay_ms", default=BOOT_MS)
        owner = owners[index] if index < len(owners) else None
        vm = GroupDefinition(name, LunId(index + 2), preferred, possible, owner, policy=table_policy(table), **settings)
        vms.append(as_guest(vm) if name in guests else vm)
    return vms


def _read_roles(lab: Table, vms: Sequence[str], nodes: int, first_lun: int) -> list[GroupDefinition]:
    tables = lab.tables("group")
    if len(tables) > MAX_ROLES:
        lab.error("group", f"the lab has {len(tables)} roles", f"use at most {MAX_ROLES}")
    roles: list[GroupDefinition] = []
    for lun, table in enumerate(tables[:MAX_ROLES], first_lun):
        name = table.get("name")
        if name in (*vms, *(role.name for role in roles)):
            table.error("name", f"the name {name!r} is already in use", "choose a unique name")
        resources = read_resources(table, LunId(lun))
        for each in resources:
            if any(each.name == other.name for role in roles for other in role.resources):
                table.error("resource", f"duplicate resource name {each.name!r}", "use a unique name")
        roles.append(resource_group(name, LunId(lun), resources, table.get("owner", limits=(1, nodes))))
    return roles


def _read_guest_roles(lab: Table, taken: Sequence[str]) -> tuple[str, ...]:
    roles: tuple[str, ...] = lab.get("guest_roles")
    if len(roles) > MAX_ROLES:
        lab.error("guest_roles", f"guest_roles has {len(roles)} names", f"use at most {MAX_ROLES}")
    if roles and not lab.values.get("guests"):
        lab.error("guest_roles", "guest_roles requires guest nodes", "add guests = 2")
    for name in roles:
        if name in taken:
            lab.error("guest_roles", f"the name {name!r} is already in use", "choose a unique name")
    return roles
