"""The base classes of events, effects, messages, commands and stored records.

They are msgspec structs: creating these objects dominates simulation time, and encoding them dominates a snapshot.
The functions of `dataclasses` do not accept a struct, although mypy thinks so. Those below accept both.
"""

import dataclasses
from typing import TYPE_CHECKING, Any, dataclass_transform

import msgspec

__all__ = ["Tagged", "Value", "field_names", "is_record", "replace"]


@dataclass_transform(frozen_default=True, field_specifiers=(msgspec.field,))
class Value(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An immutable, hashable record that compares by class and fields."""


class Tagged(Value, tag=True, tag_field="is"):
    """A value whose JSON names its class, so that it can be decoded as a member of a union."""


def is_record(kind: object) -> bool:
    """Return True for a subclass of `Value` and for a dataclass, but not for their instances."""
    return isinstance(kind, type) and (issubclass(kind, Value) or dataclasses.is_dataclass(kind))


def field_names(kind: type[Any]) -> tuple[str, ...]:
    """Return the fields of a `Value` class or a dataclass, in the order of their definition."""
    if issubclass(kind, Value):
        return kind.__struct_fields__
    return tuple(field.name for field in dataclasses.fields(kind))


if TYPE_CHECKING:
    # mypy checks the names and types of the changed fields only for this function.
    from dataclasses import replace  # noqa: TID251
else:
    from copy import replace
