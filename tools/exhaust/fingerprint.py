"""Fingerprints a world, so that the search can recognize states it has already visited.

Two worlds share a fingerprint only if no later event can distinguish them. The fingerprint covers the cores and their
procedures, guests, stores, links, the array, the checkers' state and the virtual time. It omits facts, counters and
completed tickets. It also ignores the order of dicts and sets, on which no core may depend.
"""

import functools
import hashlib
import marshal
import types
from collections import Counter, deque
from collections.abc import Callable, Container, Iterable
from enum import Enum
from typing import Any, Final, TypeAlias

from model.cluster.definition import ClusterDefinition, Role
from model.cluster.properties import Properties, Timing
from model.cluster.settings import ClusterSettings
from model.cluster.votes import Configuration
from model.values import is_record
from node.core.database.database import DatabaseImage
from node.core.database.records import DiskUse, Group, KnownDisk
from node.core.interface.messages import Entry, Heartbeat
from node.core.interface.outbox import Outbox
from node.core.interface.saved_state import RaftSnapshot
from sim.checkers.cluster import ClusterChecker
from sim.checkers.lab import CheckedWorld
from sim.world.array import ArrayPath, SimArray
from sim.world.machine import Machine
from sim.world.network import SimulatedNetwork
from sim.world.vm import Clients, SimulatedVm

from .pending import is_timer, link_of

Plain: TypeAlias = Any
"""Nested tuples of numbers, strings, bytes and None, which `marshal` serializes deterministically."""

_ATOMS: Final = frozenset({int, str, bytes, bool, float, type(None)})
UNCHANGING: Final = frozenset(
    {Entry, RaftSnapshot, DatabaseImage, Group, Role, DiskUse, KnownDisk, ClusterSettings, Configuration, Heartbeat}
)
"""Large immutable types shared by many worlds. Their digests are cached."""

_NAMED: Final[dict[type, Callable[[Any], Plain]]] = {
    CheckedWorld: lambda _: "world",
    SimulatedNetwork: lambda _: "network",
    SimArray: lambda _: "array",
    Clients: lambda _: "clients",
    ClusterChecker: lambda _: "checker",
    Outbox: lambda _: "outbox",
    ClusterDefinition: lambda _: "definition",
    Properties: lambda _: "properties",
    Timing: lambda _: "timing",
    Machine: lambda machine: ("machine", machine.node),
    ArrayPath: lambda link: ("path", link.node, link.path),
    SimulatedVm: lambda sim: ("vm", sim.group, sim.fencing_token),
}
"""Types encoded by name when referenced, because their contents are encoded separately or never change."""

_PAST: Final = frozenset({"counts", "refused", "replies", "request_count", "acknowledged_count"})
_TABLES: Final = frozenset({"_performs", "_handlers"})
_TIMES: Final = frozenset({"_arrival", "_return"})
_DERIVED: Final = frozenset(
    {"group_index", "definitions", "layout", "_current", "_bonds_for", "_last_read", "_sorted", "_digested"}
)
_IGNORED: Final = _PAST | _TABLES | _TIMES | _DERIVED
"""Omitted attributes: statistics, constant tables, arrival times (which the search chooses) and caches."""

_OPENED: Final = frozenset({"saved", "vms", "links", "core"})
"""Machine attributes that are encoded separately."""


Digests: TypeAlias = dict[object, bytes]
"""One digest per node and one for the array. They are cached because they are slow to compute and rarely change."""


def fingerprint(world: CheckedWorld, parts: Digests) -> bytes:
    """Return a 16-byte digest of the world. `parts` is the result of calling `digests` on the same world."""
    rest = (
        world.now,
        _contents(world.network),
        _contents(world.clients),
        _contents(world.checker),
        pending(world),
    )
    return _digest(_serialize(rest) + b"".join(parts.values()))


def digests(world: CheckedWorld, before: Digests, touched: Container[object]) -> Digests:
    """Recompute the digests named in `touched` (node ids or "array"), and copy the rest from `before`."""
    parts: Digests = {}
    for node, machine in world.machines.items():
        known = None if node in touched else before.get(node)
        parts[node] = known or _digest(_serialize(_machine(machine)))
    known = None if "array" in touched else before.get("array")
    parts["array"] = known or _digest(_serialize(_contents(world.array)))
    return parts


def _digest(data: bytes) -> bytes:
    return hashlib.blake2b(data, digest_size=16).digest()


def _serialize(value: Plain) -> bytes:
    """Serialize with marshal version 2, which has no back-references, so equal values give equal bytes."""
    return marshal.dumps(value, 2)


def pending(world: CheckedWorld) -> Plain:
    """Encode the scheduled calls: timers with their times, and deliveries with their position on their link."""
    places: Counter[object] = Counter()
    calls = []
    for entry in sorted(world._heap, key=lambda entry: entry.order):
        link = link_of(entry)
        places[link] += 1
        memo: dict[int, int] = {}
        run, arguments = plain(entry.run, memo), tuple(plain(argument, memo) for argument in entry.arguments)
        calls.append((entry.at if is_timer(entry) else 0, places[link], run, arguments))
    return _unordered(calls)


def _machine(machine: Machine) -> Plain:
    """Encode a machine's store and, if it is alive, its memory."""
    memo: dict[int, int] = {}
    disk = plain(machine.saved, memo)
    if not machine.alive:
        return machine.node, disk, machine.run_id, machine.died_at
    guests = tuple(
        (sim.fencing_token, plain(sim.timers, memo), _contents(sim.core)) for _, sim in sorted(machine.vms.items())
    )
    links = tuple(_contents(link) for _, link in sorted(machine.links.items()))
    rest = {name: value for name, value in vars(machine).items() if name not in _OPENED | _IGNORED}
    return machine.node, disk, _contents(machine.core), guests, links, plain(rest, memo)


def _contents(part: object) -> Plain:
    """Encode the contents of an object that is otherwise referenced by name."""
    return _fields(part, {id(part): 0})


def plain(value: Any, memo: dict[int, int]) -> Plain:
    """Encode any value as nested tuples. `memo` numbers the objects already visited, to handle cycles."""
    kind: type = type(value)
    if kind in _ATOMS:
        return value
    return _encoder_for(kind)(value, memo)


@functools.cache
def _encoder_for(kind: type) -> Callable[[Any, dict[int, int]], Plain]:
    if kind in UNCHANGING:
        return lambda value, _: _unchanging(value)
    if kind in _NAMED:
        named = _NAMED[kind]
        return lambda value, _: named(value)
    if issubclass(kind, Enum):
        return lambda value, _: (kind.__name__, value.name)
    if kind in _SIMPLE:
        return _SIMPLE[kind]
    # Records compare by value, so their identity is irrelevant.
    return _fields if is_record(kind) else _part


def _part(value: Any, memo: dict[int, int]) -> Plain:
    """Encode an object on first visit, and a back-reference afterward."""
    known = memo.get(id(value))
    if known is not None:
        return "again", known
    memo[id(value)] = len(memo)
    return _fields(value, memo)


@functools.lru_cache(maxsize=100_000)
def _unchanging(value: Any) -> Plain:
    return _digest(_serialize(_fields(value, {})))


def _all(items: Iterable[Any], memo: dict[int, int]) -> list[Plain]:
    """Encode each item. Atoms are copied directly, to save a function call."""
    return [item if type(item) in _ATOMS else plain(item, memo) for item in items]


def _fields(value: Any, memo: dict[int, int]) -> Plain:
    kind: type = type(value)
    fields = _all([getattr(value, name, None) for name in _slots(kind)], memo)
    inside = getattr(value, "__dict__", None)
    if inside:
        fields += _all([inside[name] for name in sorted(inside) if name not in _IGNORED], memo)
    return kind.__name__, tuple(fields)


@functools.cache
def _slots(kind: type) -> tuple[str, ...]:
    names = {name for base in kind.__mro__ for name in getattr(base, "__slots__", ())}
    return tuple(sorted(name for name in names if name not in _IGNORED and not name.startswith("__")))


def _unordered(items: list[Plain]) -> Plain:
    return tuple(items if len(items) < 2 else sorted(items, key=_serialize))


def _generator(steps: Any, memo: dict[int, int]) -> Plain:
    """Encode a procedure's position, its local variables and the procedure it is waiting on."""
    frame = steps.gi_frame
    if frame is None:
        return steps.__qualname__, None
    inner = steps.gi_yieldfrom
    variables = dict(frame.f_locals)  # from Python 3.13, this is a proxy without attributes
    return steps.__qualname__, frame.f_lasti, plain(variables, memo), plain(inner, memo)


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
    range: lambda value, memo: (value.start, value.stop),
    bytearray: lambda value, memo: bytes(value),
    functools.partial: lambda value, memo: (plain(value.func, memo), plain(value.args, memo)),
    type: lambda value, memo: value.__qualname__,
    types.GeneratorType: _generator,
    types.FunctionType: _function,
    types.MethodType: lambda value, memo: (value.__func__.__qualname__, _owner_name(value.__self__)),
}


def _owner_name(owner: object) -> Plain:
    """Name the object that a bound method belongs to. Its contents are encoded elsewhere."""
    named = _NAMED.get(type(owner))
    return named(owner) if named is not None else type(owner).__name__
