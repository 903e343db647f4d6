"""The injected cuts and link quality of this node. Adapters check them before sending or delivering.

A cut is like a cable pulled at the switch: connections stay open, but traffic is dropped.
"""

from __future__ import annotations

import difflib
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from enum import Enum, Flag
from typing import Final, TypeAlias


class Wire(Enum):
    """The types of link. Individual links have the names given on the node's command line."""

    BUS = "bus"
    PEER = "peer"
    ARRAY = "path"
    WITNESS = "witness"
    NETWORK = "network"


class Direction(Flag):
    """The direction in which a cut drops traffic, from this node's point of view."""

    OUT = 1
    IN = 2
    BOTH = 3


class UnknownWire(ValueError):
    """No link has the given name. The message suggests similar names."""


Observer: TypeAlias = Callable[[Wire, str, Direction], None]
"""Called with the link type, its name and the directions now cut (`Direction(0)` if healed)."""

WHOLE = Direction(0)

MAX_SHARE: Final = 0.9
"""Limit on the loss and duplication rates. Use a cut for anything higher."""
MAX_DELAY_US: Final = 60_000_000
"""Limit on delays. Use a cut for anything slower."""


@dataclass(frozen=True, slots=True)
class Quality:
    """The quality of links that are not cut. Rates are 0 to MAX_RATE, delays 0 to MAX_DELAY_US.

    `loss` applies to received heartbeats and sent direct messages, `duplication` to sent direct messages.
    `message_delay_us` is the mean of a uniform random delay. `array_delay_us` applies to each SCSI command, and
    `witness_delay_us` to each request to a file share or cloud witness.
    """

    loss: float = 0.0
    doubling: float = 0.0
    message_delay_us: int = 0
    array_delay_us: int = 0
    witness_delay_us: int = 0

    def problem(self) -> str:
        """Return an error message if a value is out of range, otherwise an empty string."""
        for name, share in (("loss", self.loss), ("doubling", self.doubling)):
            if not 0.0 <= share <= MAX_SHARE:
                return f"{name} must be between 0 and {MAX_SHARE}, not {share}"
        for name in ("message_delay_us", "array_delay_us", "witness_delay_us"):
            delay_us = getattr(self, name)
            if not 0 <= delay_us <= MAX_DELAY_US:
                return f"{name} must be between 0 and {MAX_DELAY_US}, not {delay_us}"
        return ""


PERFECT: Final = Quality()


class Cuts:
    """The link faults of one node. Cutting is idempotent, and cuts in opposite directions add up."""

    def __init__(self, names: Mapping[Wire, tuple[str, ...]]) -> None:
        self._names = dict(names)
        self._cut: dict[tuple[Wire, str], Direction] = {}
        self._observers: list[Observer] = []
        self._degraded: list[Callable[[Quality], None]] = []
        self.quality = PERFECT

    def observe(self, observer: Observer) -> None:
        """Call `observer` whenever a cut changes."""
        self._observers.append(observer)

    def observe_quality(self, observer: Callable[[Quality], None]) -> None:
        """Call `observer` whenever the link quality is set."""
        self._degraded.append(observer)

    def degrade(self, quality: Quality) -> None:
        """Replace the link quality."""
        self.quality = quality if quality != PERFECT else PERFECT
        for observer in self._degraded:
            observer(quality)

    def loses(self, wire: Wire, name: str, direction: Direction) -> bool:
        """Return True if the link drops traffic in `direction` (OUT or IN)."""
        return bool(self._cut) and bool(self._cut.get((wire, name), WHOLE) & direction)

    def of(self, wire: Wire, name: str) -> Direction:
        """Return the directions in which a link is cut."""
        return self._cut.get((wire, name), WHOLE)

    def cut(self, wire: Wire, name: str, direction: Direction) -> None:
        """Cut one link, or all links of a type if `name` is empty. Raises UnknownLink."""
        for each in self._chosen(wire, name):
            self._set(wire, each, self._cut.get((wire, each), WHOLE) | direction)

    def heal(self, wire: Wire | None, name: str) -> None:
        """Heal one link, all links of a type (empty `name`), or all links (no type). Raises UnknownLink."""
        for kind in Wire if wire is None else (wire,):
            for each in self._chosen(kind, name if wire is not None else ""):
                self._set(kind, each, WHOLE)

    def now(self) -> tuple[tuple[Wire, str, Direction], ...]:
        """Return the current cuts, sorted."""
        return tuple(
            (wire, name, direction)
            for (wire, name), direction in sorted(self._cut.items(), key=lambda item: (item[0][0].value, item[0][1]))
        )

    def _chosen(self, wire: Wire, name: str) -> tuple[str, ...]:
        names = self._names.get(wire, ())
        if not name:
            return names
        if name in names:
            return (name,)
        near = difflib.get_close_matches(name, names, 3, 0.4) or names[:8]
        raise UnknownWire(f"this node has no {wire.value} named {name[:64]!r}; available: {', '.join(near) or 'none'}")

    def _set(self, wire: Wire, name: str, direction: Direction) -> None:
        if self._cut.get((wire, name), WHOLE) == direction:
            return
        if direction:
            self._cut[wire, name] = direction
        else:
            del self._cut[wire, name]
        for observer in self._observers:
            observer(wire, name, direction)
