"""Makes a fingerprint of a world: two worlds have the same one only if nothing that happens later can tell them apart.

Changes nothing. Everything counts that may still matter: cores with their procedures, guests, disks, wires, the array,
what the judge remembers, the virtual time. What only tells of the past does not: facts, counters, tickets already
answered. Neither does the order of dicts and sets, for no core's behaviour depends on it (point 6 of the effects
contract in ARCHITECTURE.md).
"""

from __future__ import annotations

import dataclasses
import functools
import hashlib
import marshal
import types
from collections import Counter, deque
from collections.abc import Callable, Container, Iterable
from enum import Enum
from typing import Any, Final, TypeAlias

from model.cluster.definition import ClusterDefinition
from model.cluster.properties import Properties, Timing
from node.core.interface.messages import Entry
from node.core.interface.outbox import Outbox
from node.core.interface.saved_state import Snapshot
from sim.checkers.judge import Judge
from sim.checkers.lab import Lab
from sim.world.array import Link, SimArray
from sim.world.machine import Machine
from sim.world.network import Network
from sim.world.vm import Clients, SimGuest

from .steps import is_timer, wire_of

Plain: TypeAlias = Any
"""Nested tuples of numbers, text, bytes and None: what `marshal` writes the same way every time."""

_ATOMS: Final = frozenset({int, str, bytes, bool, float, type(None)})
_UNCHANGING: Final = frozenset({Entry, Snapshot})
"""Big values that many worlds have in common: written down once."""

_NAMED: Final[dict[type, Callable[[Any], Plain]]] = {
    Lab: lambda _: "world",
    Network: lambda _: "network",
    SimArray: lambda _: "array",
    Clients: lambda _: "clients",
    Judge: lambda _: "judge",
    Outbox: lambda _: "outbox",
    ClusterDefinition: lambda _: "definition",
    Properties: lambda _: "properties",
    Timing: lambda _: "timing",
    Machine: lambda machine: ("machine", machine.node),
    Link: lambda link: ("path", link.node, link.path),
    SimGuest: lambda sim: ("vm", sim.group, sim.generation),
}
"""What is only named where something refers to it: its contents are written down apart, or never change."""

_PAST: Final = frozenset({"counts", "refused", "replies", "asked", "acknowledged_count"})
_TABLES: Final = frozenset({"_performs", "_handlers"})
_TIMES: Final = frozenset({"_arrival", "_return"})
_DERIVED: Final = frozenset({"group_index", "definitions", "_bonds_for", "_last_read", "_sorted"})
_IGNORED: Final = _PAST | _TABLES | _TIMES | _DERIVED
"""Attributes that nothing reads in order to decide, tables that never change, times that are choices here, and what
follows from the rest."""

_OPENED: Final = frozenset({"saved", "guests", "links", "core"})
"""Attributes of a machine that are written down apart from the rest."""


Digests: TypeAlias = dict[object, bytes]
"""One digest for each node and one for the array: they take long to write down and seldom change."""


def fingerprint(world: Lab, parts: Digests) -> bytes:
    """Sixteen bytes for everything that may still matter. `parts`: what `digests` says of this world."""
    rest = (
        world.now,
        _walked(world.network),
        _walked(world.clients),
        _walked(world.judge),
        pending(world),
    )
    return _digest(_written(rest) + b"".join(parts.values()))


def digests(world: Lab, before: Digests, touched: Container[object]) -> Digests:
    """The digests of a world. Those in `touched` (node ids, "array") are made anew, the others taken from `before`."""
    parts: Digests = {}
    for node, machine in world.machines.items():
        known = None if node in touched else before.get(node)
        parts[node] = known or _digest(_written(_machine(machine)))
    known = None if "array" in touched else before.get("array")
    parts["array"] = known or _digest(_written(_walked(world.array)))
    return parts


def _digest(data: bytes) -> bytes:
    return hashlib.blake2b(data, digest_size=16).digest()


def _written(value: Plain) -> bytes:
    """Version 2 of the format knows no references: equal values are equal bytes."""
    return marshal.dumps(value, 2)


def pending(world: Lab) -> Plain:
    """What is set or on its way: timers with their times, deliveries with their places on their wires."""
    places: Counter[object] = Counter()
    calls = []
    for entry in sorted(world._heap, key=lambda entry: entry.order):
        wire = wire_of(entry)
        places[wire] += 1
        memo: dict[int, int] = {}
        run, arguments = plain(entry.run, memo), tuple(plain(argument, memo) for argument in entry.arguments)
        calls.append((entry.at if is_timer(entry) else 0, places[wire], run, arguments))
    return _unordered(calls)


def _machine(machine: Machine) -> Plain:
    """A dead machine is its disk; a living one is its memory too."""
    memo: dict[int, int] = {}
    disk = plain(machine.saved, memo)
    if not machine.alive:
        return machine.node, disk, machine.life, machine.died_at
    guests = tuple(
        (sim.generation, plain(sim.timers, memo), _walked(sim.guest)) for _, sim in sorted(machine.guests.items())
    )
    links = tuple(_walked(link) for _, link in sorted(machine.links.items()))
    rest = {name: value for name, value in vars(machine).items() if name not in _OPENED | _IGNORED}
    return machine.node, disk, _walked(machine.core), guests, links, plain(rest, memo)


def _walked(part: object) -> Plain:
    """The contents of something that is only named elsewhere."""
    return _opened(part, {id(part): 0})


def plain(value: Any, memo: dict[int, int]) -> Plain:
    """Any value as nested tuples. `memo`: the parts of a core that were met, by id, for they refer to each other."""
    kind = type(value)
    if kind in _ATOMS:
        return value
    written = _WRITTEN.get(kind)
    if written is None:
        written = _WRITTEN[kind] = _how(kind)
    return written(value, memo)


_WRITTEN: Final[dict[type, Callable[[Any, dict[int, int]], Plain]]] = {}
"""How values of each type that was met are written down."""


def _how(kind: type) -> Callable[[Any, dict[int, int]], Plain]:
    """How values of a type are written down."""
    if kind in _UNCHANGING:
        return lambda value, _: _unchanging(value)
    if kind in _NAMED:
        named = _NAMED[kind]
        return lambda value, _: named(value)
    if issubclass(kind, Enum):
        return lambda value, _: (kind.__name__, value.name)
    if kind in _SIMPLE:
        return _SIMPLE[kind]
    # Of equal dataclasses it is of no importance whether they are one object.
    return _opened if dataclasses.is_dataclass(kind) else _part


def _part(value: Any, memo: dict[int, int]) -> Plain:
    """A part of a core: written down where it is met first."""
    known = memo.get(id(value))
    if known is not None:
        return "again", known
    memo[id(value)] = len(memo)
    return _opened(value, memo)


@functools.lru_cache(maxsize=100_000)
def _unchanging(value: Any) -> Plain:
    return _opened(value, {})


def _all(items: Iterable[Any], memo: dict[int, int]) -> list[Plain]:
    """Each of them as `plain` has it; most are atoms, and cost no call."""
    return [item if type(item) in _ATOMS else plain(item, memo) for item in items]


def _opened(value: Any, memo: dict[int, int]) -> Plain:
    kind = type(value)
    slots = _SLOTS.get(kind)
    if slots is None:
        slots = _SLOTS[kind] = _slots(kind)
    fields = _all([getattr(value, name, None) for name in slots], memo)
    inside = getattr(value, "__dict__", None)
    if inside:
        fields += _all([inside[name] for name in sorted(inside) if name not in _IGNORED], memo)
    return kind.__name__, tuple(fields)


_SLOTS: Final[dict[type, tuple[str, ...]]] = {}


def _slots(kind: type) -> tuple[str, ...]:
    names = {name for base in kind.__mro__ for name in getattr(base, "__slots__", ())}
    return tuple(sorted(name for name in names if name not in _IGNORED and not name.startswith("__")))


def _unordered(items: list[Plain]) -> Plain:
    return tuple(items if len(items) < 2 else sorted(items, key=_written))


def _generator(steps: Any, memo: dict[int, int]) -> Plain:
    """A procedure: where it stands, what its variables are, and the same for the one it waits for."""
    frame = steps.gi_frame
    if frame is None:
        return steps.__qualname__, None
    inner = steps.gi_yieldfrom
    return steps.__qualname__, frame.f_lasti, plain(frame.f_locals, memo), plain(inner, memo)


def _function(function: Any, memo: dict[int, int]) -> Plain:
    cells = function.__closure__ or ()
    return function.__qualname__, tuple(plain(cell.cell_contents, memo) for cell in cells)


_SIMPLE: Final[dict[type, Callable[[Any, dict[int, int]], Plain]]] = {
    tuple: lambda value, memo: tuple(_all(value, memo)),
    list: lambda value, memo: tuple(_all(value, memo)),
    deque: lambda value, memo: tuple(_all(value, memo)),
    dict: lambda value, memo: _unordered([tuple(_all(pair, memo)) for pair in value.items()]),
    set: lambda value, memo: _unordered(_all(value, memo)),
    frozenset: lambda value, memo: _unordered(_all(value, memo)),
    bytearray: lambda value, memo: bytes(value),
    functools.partial: lambda value, memo: (plain(value.func, memo), plain(value.args, memo)),
    type: lambda value, memo: value.__qualname__,
    types.GeneratorType: _generator,
    types.FunctionType: _function,
    types.MethodType: lambda value, memo: (value.__func__.__qualname__, _whose(value.__self__)),
}


def _whose(owner: object) -> Plain:
    """The name of the object that a bound method belongs to; its contents are written down elsewhere."""
    named = _NAMED.get(type(owner))
    return named(owner) if named is not None else type(owner).__name__
