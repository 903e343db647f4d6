"""A fast alternative to frozen dataclasses for events, effects, messages and commands.

Creating these objects dominates simulation time, and a frozen dataclass is two to three times slower to create. So
`value` classes are immutable only to the type checker. Classes that are serialised as JSON or copied with `replace` use
`dataclass` directly.
"""

from __future__ import annotations

from dataclasses import dataclass
from operator import attrgetter
from typing import Any, TypeVar, cast, dataclass_transform

T = TypeVar("T")


@dataclass_transform(frozen_default=True)
def value(kind: type[T]) -> type[T]:
    """Make a class a slotted, hashable dataclass that the type checker treats as frozen."""
    made: Any = dataclass(slots=True, eq=False, repr=False)(kind)
    names: tuple[str, ...] = made.__match_args__
    key = attrgetter(*names) if names else lambda _: ()

    # `dataclass` would compile these three methods for each class, which costs a tenth of a node's start-up time.
    def equal(self: T, other: object) -> object:
        return key(self) == key(other) if other.__class__ is self.__class__ else NotImplemented

    def represent(self: T) -> str:
        return f"{type(self).__qualname__}({', '.join(f'{name}={getattr(self, name)!r}' for name in names)})"

    made.__eq__, made.__repr__, made.__hash__ = equal, represent, lambda self: hash(key(self))
    return cast("type[T]", made)
