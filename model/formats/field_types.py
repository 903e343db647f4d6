"""Describes the fields of a dataclass as protobuf declares them."""

from __future__ import annotations

import typing
from typing import Any, NamedTuple


class FieldType(NamedTuple):
    """The type of a field's values. `label` is "", "optional", "repeated", or "map" for named numbers."""

    label: str
    kind: Any


def field_types(kind: type) -> dict[str, FieldType]:
    """Return the fields of a dataclass, in order."""
    found = {}
    for name, hint in typing.get_type_hints(kind).items():
        label, arguments = "", typing.get_args(hint)
        if arguments:
            label = "repeated" if typing.get_origin(hint) is tuple else "optional"
        each = arguments[0] if arguments else hint
        found[name] = FieldType(
            "map" if typing.get_origin(each) is tuple else label, getattr(each, "__supertype__", each)
        )
    return found
