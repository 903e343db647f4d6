"""Renders the reference of the scenario steps that submit operations, from the operations' definitions."""

from __future__ import annotations

import json
from collections.abc import Iterator

from model.operations import OPERATIONS, Operation
from model.operations.definition import Field
from model.scenario.actions import name_of

INTRODUCTION = """\
# Operations in scenarios

Every operation is a step of a [scenario file](scenarios.md#operations). `do` names the operation, and its fields are
further keys of the step. A field that names a node also accepts a role, such as `"leader"`.
"""
_TYPES = {str: "text", int: "integer", bool: "boolean", tuple: "list", dict: "table"}


def render() -> str:
    """Return the whole page."""
    return "\n".join([INTRODUCTION, *(line for name in sorted(OPERATIONS) for line in _section(OPERATIONS[name]))])


def _section(kind: type[Operation]) -> Iterator[str]:
    summary = " ".join(kind.description().partition("\n\n")[0].split())
    yield from (
        f"## `{name_of(kind)}`",
        "",
        summary,
        "",
        "| Key | Value | Default | Description |",
        "|---|---|---|---|",
    )
    yield from (_row(field) for field in kind.fields() if not field.measured)
    yield ""


def _row(field: Field) -> str:
    value = ", ".join(f"`{json.dumps(each)}`" for each in field.choices) or _TYPES[field.type]
    default = "required" if field.required else "" if field.default is None else f"`{json.dumps(field.default)}`"
    return f"| `{field.name}` | {value} | {default} | {field.description} |"
