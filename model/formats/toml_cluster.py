"""The keys of a lab file for cluster properties and VMs."""

import math
import re
from dataclasses import fields
from typing import Final

from model.cluster.properties import (
    DEFAULT_PROFILE,
    LIMITS,
    PROFILES,
    VALUE_NAMES,
    WINDOWS_NAMES,
    Properties,
    problems,
    with_values,
)
from model.cluster.vm import VM_FIELDS, Setting

from .toml_groups import POLICY_KEYS
from .toml_reader import Key, Schema, Table

MAX_PATHS: Final = 4  # array ports; every node needs one stream per port
MAX_PROCESSORS: Final = 2048  # logical processors per host in Windows Server 2025
MAX_MEMORY_MB: Final = 48 << 20  # 48 TB

PROFILE_KEY: Final = Key(
    str, DEFAULT_PROFILE, "The Windows Server version whose behaviour and defaults are emulated.", choices=PROFILES
)
PROPERTY_KEYS: Final[Schema] = {
    field.name: Key(type(field.default), field.default, field.metadata["description"], LIMITS.get(field.name))
    for field in fields(Properties)
    if field.name != "profile"
}
_UNITS: Final = {1: "milliseconds", 1000: "seconds", 60_000: "minutes", 3_600_000: "hours"}


def _windows_key(windows_name: str, name: str, factor: int) -> Key:
    """Return the key for a property's Windows name. Its value has the unit that Windows Server uses."""
    low, high = LIMITS.get(name, (0, 1))
    unit = f", in {_UNITS[factor]}" if name.endswith("_ms") else ""
    limits = (math.ceil(low / factor), high // factor)
    kind, synonyms = PROPERTY_KEYS[name].type, VALUE_NAMES.get(windows_name, ())
    return Key(kind, None, f"Sets `{name}`{unit}.", limits, aliases=(windows_name,), synonyms=synonyms)


WINDOWS_PROPERTY_KEYS: Final[Schema] = {name: _windows_key(name, *ours) for name, ours in WINDOWS_NAMES.items()}
"""The properties under their Windows names, which may be written in any case."""


def _vm_key(setting: Setting) -> Key:
    """Return the lab file's key for a field of `Vm`."""
    kind = type(setting.default)
    expression, rule = setting.pattern
    return Key(
        kind,
        setting.default,
        setting.effect or f"{setting.description} It is only stored.",
        limits=setting.limits if kind is int else None,
        step=setting.step,
        choices=tuple(setting.choices) if setting.choices else None,
        pattern=(re.compile(expression), rule) if kind is str else None,
        aliases=setting.aliases,
        megabytes=setting.is_size,
    )


VM_KEYS: Final[Schema] = {**{name: _vm_key(setting) for name, setting in VM_FIELDS.items()}, **POLICY_KEYS}


def read_properties(table: Table, base: Properties) -> Properties:
    """Return `base` with the table's values applied, and report invalid combinations of properties."""
    values: dict[str, int | float | bool | str] = {}
    written: dict[str, str] = {}
    for key in table.keys:
        if key not in table:
            continue
        name, factor = WINDOWS_NAMES.get(key, (key, 1))
        if written.setdefault(name, key) != key:
            table.error(key, f"{key} is another name for {written[name]}, which is also set", "keep only one of them")
        if (value := table.get(key, default=None)) is not None:
            values[name] = value if factor == 1 else value * factor
    properties = with_values(base, values)
    for name, message in problems(properties):
        table.error(written.get(name, name), message)
    return properties
