"""Makes the small dataclasses that are used as values: compared by their fields, and never changed.

Events, effects, messages and commands are such values, so most of the time of a simulated hour goes into making them. A
frozen dataclass calls a function for each field that it sets, which makes it two to three times as slow to make. So
`value` does not freeze its classes: only the type checker sees to it that nothing changes a value. Classes that are
written as JSON, or copied with another field, are declared with `dataclass` itself.
"""

from __future__ import annotations

from dataclasses import dataclass
from operator import attrgetter
from typing import Any, TypeVar, cast, dataclass_transform

T = TypeVar("T")


@dataclass_transform(frozen_default=True)
def value(kind: type[T]) -> type[T]:
    """Class decorator: a slotted dataclass that can be a key of a dict. For the type checker it is frozen."""
    made: Any = dataclass(slots=True, eq=False, repr=False)(kind)
    names: tuple[str, ...] = made.__match_args__
    key = attrgetter(*names) if names else lambda _: ()

    # `dataclass` would compile these three for each class, which is a tenth of the start of a node.
    def equal(self: T, other: object) -> object:
        return key(self) == key(other) if other.__class__ is self.__class__ else NotImplemented

    def shown(self: T) -> str:
        return f"{type(self).__qualname__}({', '.join(f'{name}={getattr(self, name)!r}' for name in names)})"

    made.__eq__, made.__repr__, made.__hash__ = equal, shown, lambda self: hash(key(self))
    return cast("type[T]", made)
