"""The keys that lab and scenario files share for cluster properties and VMs."""

from __future__ import annotations

from dataclasses import fields
from typing import Final

from model.cluster.definition import NETWORK_NAME, GroupDefinition
from model.cluster.properties import DEFAULT_PROFILE, LIMITS, PROFILES, Properties, problems, with_values
from model.cluster.vocabulary import LunId

from .toml_groups import POLICY_KEYS
from .toml_reader import Key, Schema, Table

MAX_PATHS: Final = 4  # array ports; every node needs one stream per port
MAX_PROCESSORS: Final = 2048  # logical processors per host in Windows Server 2025
MAX_MEMORY_MB: Final = 48 << 20  # 48 TB

PROFILE_KEY: Final = Key(
    str, DEFAULT_PROFILE, "The Windows Server version whose behaviour and defaults are emulated.", choices=PROFILES
)
PROPERTY_KEYS: Final[Schema] = {
    each.name: Key(type(each.default), each.default, each.metadata["description"], LIMITS.get(each.name))
    for each in fields(Properties)
    if each.name != "profile"
}
_VM: Final = GroupDefinition("", LunId(0))
VM_SETTING_KEYS: Final[Schema] = {
    "boot_delay_ms": Key(int, _VM.boot_delay_ms, "How long the guest takes to boot.", (0, 3_600_000)),
    "memory_mb": Key(
        int,
        _VM.memory_mb,
        "The VM's memory size. It affects placement and how long the VM takes to save and restore.",
        (1, MAX_MEMORY_MB),
    ),
    "active_mb": Key(
        int,
        _VM.active_mb,
        "The amount of memory in use. Live migration does not copy unused pages.",
        (1, MAX_MEMORY_MB),
    ),
    "dirty_mb_per_s": Key(
        int,
        _VM.dirty_mb_per_s,
        "The amount of memory that the guest modifies per second. Live migration must copy this memory again.",
        (0, MAX_MEMORY_MB),
    ),
    "processor_load": Key(
        int,
        _VM.processor_load,
        "The VM's load as a percentage of one logical processor, used for balancing.",
        (0, 100 * MAX_PROCESSORS),
    ),
    "network": Key(
        str,
        _VM.network,
        "The network that the VM is connected to. Every node has a link to every VM network.",
        pattern=(NETWORK_NAME, "up to 32 letters, digits, spaces, '.', '_' or '-'"),
    ),
}
"""Keys that have the same names as fields of `GroupDefinition`."""
VM_KEYS: Final[Schema] = {**VM_SETTING_KEYS, **POLICY_KEYS}


def read_properties(table: Table, base: Properties) -> Properties:
    """Return `base` with the table's values applied, and report invalid combinations of properties."""
    values = {name: table.get(name, default=getattr(base, name)) for name in table.keys if name in table}
    properties = with_values(base, values)
    for name, message in problems(properties):
        table.error(name, message)
    return properties
