"""Reads and writes the resources of a role in lab and scenario files."""

from __future__ import annotations

import re
from typing import Any, Final

from model.cluster.resources import (
    IP_ADDRESS,
    SERVICES,
    ResourceDefinition,
    ResourcePolicy,
    disk_name,
    resource_problems,
)
from model.cluster.vocabulary import LunId

from .toml_groups import RESTART_KEYS, to_toml
from .toml_reader import Key, Schema, Table

MAX_RESOURCES: Final = 100  # per group; every report and database entry includes the state of each resource
MAX_VALUE: Final = 4096
SCRIPT: Final = "Generic Script"
"""The only resource type that accepts arbitrary properties; they are passed to its script."""
RESOURCE_TYPES: Final[dict[str, tuple[tuple[str, ...], tuple[str, ...]]]] = {
    IP_ADDRESS: (("address", "port"), ("network",)),
    "Network Name": ((), ("name",)),
    "Generic Application": (("command_line",), ("current_directory",)),
    "Generic Service": (("command_line",), ("current_directory",)),
    SCRIPT: (("script_file",), ()),
    **dict.fromkeys(SERVICES, ((), ("address", "port"))),
}
"""The required and the optional properties of each resource type."""

_DAY_MS: Final = 86_400_000
_DEFAULT: Final = ResourcePolicy()
_NAME: Final = (re.compile(r"[^\[\]()]{1,64}"), "1 to 64 characters without brackets or parentheses")
_POLICY_KEYS: Final[Schema] = {
    **RESTART_KEYS,
    "retry_period_on_failure_ms": Key(
        int,
        _DEFAULT.retry_period_on_failure_ms,
        "How long to wait before trying to bring a Failed resource online again; 0 disables retries.",
        (0, _DAY_MS),
    ),
    "pending_timeout_ms": Key(
        int,
        _DEFAULT.pending_timeout_ms,
        "The time limit for the resource to come online or go offline.",
        (1_000, _DAY_MS),
    ),
    "deadlock_timeout_ms": Key(
        int,
        _DEFAULT.deadlock_timeout_ms,
        "The time limit for any other call to the resource. If it is exceeded, the resource monitor is restarted.",
        (1_000, _DAY_MS),
    ),
    "looks_alive_poll_interval_ms": Key(
        int,
        _DEFAULT.looks_alive_poll_interval_ms,
        "How often the quick health check (LooksAlive) runs. If the check fails, IsAlive runs immediately.",
        (100, _DAY_MS),
    ),
    "is_alive_poll_interval_ms": Key(
        int, _DEFAULT.is_alive_poll_interval_ms, "How often the thorough health check (IsAlive) runs.", (100, _DAY_MS)
    ),
}
RESOURCE_KEYS: Final[Schema] = {
    "name": Key(str, "", "The resource name, which must be unique in the lab.", pattern=_NAME, required=True),
    "type": Key(str, "", "The resource type.", choices=tuple(RESOURCE_TYPES), required=True),
    "depends": Key(
        str,
        "",
        "The resources in the same group that this one depends on, as an expression such as `[A] AND ([B] OR [C])`.",
    ),
    "properties": Key(dict, {}, "The private properties of the resource type, as strings or integers."),
    **_POLICY_KEYS,
}


def read_resources(group: Table, lun: LunId) -> tuple[ResourceDefinition, ...]:
    """Read a group's resource tables and check them against each other. `lun` is the group's disk."""
    tables = group.require_tables("resource", "the group has no resources")
    resources = tuple(map(_read_resource, tables))
    names = {disk_name(lun)}
    for table, resource in zip(tables, resources, strict=True):
        if resource.name in names:
            table.error("name", f"duplicate resource name {resource.name!r}", "use a unique name")
        names.add(resource.name)
    if len(tables) > MAX_RESOURCES:
        tables[MAX_RESOURCES].error(None, f"the group has {len(tables)} resources", f"use at most {MAX_RESOURCES}")
    for index, key, message in resource_problems(lun, resources):
        tables[index].error(key, message)
    return resources


def _read_resource(table: Table) -> ResourceDefinition:
    name, kind = table.get("name"), table.get("type")
    if not name.isprintable():
        table.invalid("name", name, "use printable characters only")
    policy = ResourcePolicy(**{key: table.get(key) for key in _POLICY_KEYS})
    if 0 < policy.retry_period_on_failure_ms < policy.restart_period_ms:
        text = "retry_period_on_failure_ms is shorter than restart_period_ms"
        table.error("retry_period_on_failure_ms", text, "increase it, or use 0 for never")
    return ResourceDefinition(name, kind, _read_properties(table, kind), table.get("depends"), policy)


def _read_properties(table: Table, kind: str) -> tuple[tuple[str, str], ...]:
    values = table.get("properties")
    required, optional = RESOURCE_TYPES.get(kind, ((), ()))
    if missing := [key for key in required if key not in values]:
        table.error("properties", f"{kind} requires {', '.join(missing)}", "add it to properties")
    for key, value in values.items():
        if kind not in ("", SCRIPT) and key not in (*required, *optional):
            valid = ", ".join((*required, *optional))
            table.error("properties", f"{kind} has no property {key!r}", f"valid properties: {valid}")
        elif kind != SCRIPT and key == "port" and not str(value).isdigit():
            table.error("properties", f"property {key} is not an integer", "use an integer")
        elif not isinstance(value, str | int) or len(str(value)) > MAX_VALUE:
            remedy = f"use an integer, or a string of at most {MAX_VALUE} characters"
            table.error("properties", f"invalid value for property {key}", remedy)
    return tuple((key, str(value)) for key, value in sorted(values.items()))


def resource_values(resource: ResourceDefinition) -> dict[str, Any]:
    """Return the keys and values of a resource's table, omitting default values and private properties."""
    values: dict[str, Any] = {"name": resource.name, "type": resource.type}
    if resource.depends:
        values["depends"] = resource.depends
    for key in _POLICY_KEYS:
        if getattr(resource.policy, key) != getattr(_DEFAULT, key):
            values[key] = to_toml(getattr(resource.policy, key))
    return values
