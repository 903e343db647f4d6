"""Renders the lab file reference as Markdown, from the schema that validates lab files."""

import json
from collections.abc import Iterator, Mapping
from itertools import groupby

from model.cluster.properties import PROFILES, defaults
from model.cluster.resources import SCRIPT
from model.formats.toml_cluster import PROPERTY_KEYS
from model.formats.toml_reader import Key, Schema
from model.formats.toml_resources import RESOURCE_TYPES
from model.lab.schema import LAB_KEYS

INTRODUCTION = """\
# Lab file reference

A lab file is a TOML file that describes a cluster. `hvc new lab` writes a commented example. `hvc check` validates a
file without starting anything, and reports every problem with its line number.

Editors with TOML support complete and check the keys if the file starts with `#:schema ./lab.schema.json`.
`hvc new lab` writes that line and the [JSON Schema](lab.schema.json); `hvc new schema` writes only the schema.
"""


def render() -> str:
    """Return the whole page."""
    return "\n".join([INTRODUCTION, *_tables("", LAB_KEYS, []), *_resource_types()]) + "\n"


def _tables(prefix: str, schema: Schema, rendered: list[tuple[Schema, str]]) -> Iterator[str]:
    for name, table in schema.items():
        if table.keys is None:
            continue
        header = f"`[[{prefix}{name}]]`" if table.many else f"`[{prefix}{name}]`"
        yield from (f"## {header}", "", table.description, "")
        if same := next((other for keys, other in rendered if keys is table.keys), None):
            yield from (f"Has the same keys as {same}.", "")
            continue
        rendered.append((table.keys, header))
        yield from ("| Key | Type | Default | Description |", "|---|---|---|---|")
        for key_name, key in table.keys.items():
            if key.keys is None:
                yield f"| `{key_name}` | {_type(key)} | {_default(key_name, key)} | {_description(key_name, key)} |"
        yield ""
        yield from _tables(f"{prefix}{name}.", table.keys, rendered)


def _description(name: str, key: Key) -> str:
    names = ", ".join(f"`{alias}`" for alias in key.aliases if alias != name)
    values = ", ".join(f"`{json.dumps(other)}`" for other, _ in key.synonyms)
    return key.description + f" Also named {names}." * bool(names) + f" Also accepts {values}." * bool(values)


def _type(key: Key) -> str:
    if key.choices is None:
        return key.describe(many=key.many)
    return ", ".join(f'`"{choice}"`' for choice in key.choices) + (", or a list of these" if key.many else "")


def _default(name: str, key: Key) -> str:
    if key.required or key.default_text:
        return key.default_text or "required"
    if key is PROPERTY_KEYS.get(name):
        changes = [
            (value, next(run)) for value, run in groupby(PROFILES, lambda profile: getattr(defaults(profile), name))
        ]
        return "; ".join(_value(key, value) + f" from {since}" * (since != PROFILES[0]) for value, since in changes)
    return "none" if key.default in (None, "", (), {}) else _value(key, key.default)


def _value(key: Key, value: object) -> str:
    if isinstance(key.choices, Mapping):
        member = value[0] if isinstance(value, tuple) else value
        value = next(choice for choice, meaning in key.choices.items() if meaning == member)
    return f"`{json.dumps(value)}`"


def _resource_types() -> Iterator[str]:
    yield from ("## Resource types", "", "| Type | Required properties | Optional properties |", "|---|---|---|")
    for kind, properties in RESOURCE_TYPES.items():
        required, optional = (", ".join(f"`{name}`" for name in names) or "none" for names in properties)
        yield f"| `{kind}` | {required} | {'any; passed to the script' if kind == SCRIPT else optional} |"
