"""Breadth-first search over the states of a world that runs the real cores.

`steps` lists the possible transitions, `fingerprint` identifies duplicate states, and the checkers verify each state.
A world with a running procedure cannot be copied, because generators cannot be pickled. A state is therefore stored as
a copy of an earlier world plus the choices made since. Immutable objects are shared by all copies.
"""

import gc
import io
import pickle
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from types import GeneratorType
from typing import Any, Final, TypeAlias

from model.cluster.definition import ClusterDefinition
from model.cluster.properties import Properties, Timing
from model.values import replace
from sim.checkers.lab import CheckedWorld
from sim.world.interface import InvariantViolation

from .fingerprint import UNCHANGING, Digests, digests, fingerprint
from .steps import FaultBudget, Fixed, Transition, apply, changes, describe_choice, left, options, perform, quiet, tidy

_SHARED: Final = UNCHANGING | {ClusterDefinition, Properties, Timing}


class UnfinishedSteps(Exception):
    """The world cannot be copied, because it refers to a generator, such as that of a VM which is opening its disks."""


class Copies:
    """Pickles and restores worlds, sharing their immutable objects."""

    def __init__(self) -> None:
        self._kept: dict[int, object] = {}

    def of(self, world: CheckedWorld) -> bytes:
        """Serialize a world. Raises UnfinishedSteps."""
        buffer = io.BytesIO()
        _Writer(buffer, self._kept).dump(world)
        return buffer.getvalue()

    def load(self, copy: bytes) -> CheckedWorld:
        """Create a new world from a serialized one."""
        world: CheckedWorld = _Reader(io.BytesIO(copy), self._kept).load()
        return world


class _Writer(pickle.Pickler):
    def __init__(self, buffer: io.BytesIO, kept: dict[int, object]) -> None:
        super().__init__(buffer, pickle.HIGHEST_PROTOCOL)
        self._kept = kept

    def persistent_id(self, thing: Any) -> int | None:
        if type(thing) is GeneratorType:
            raise UnfinishedSteps
        if type(thing) not in _SHARED:
            return None
        self._kept[id(thing)] = thing  # keep it alive so that its id is not reused
        return id(thing)


class _Reader(pickle.Unpickler):
    def __init__(self, buffer: io.BytesIO, kept: dict[int, object]) -> None:
        super().__init__(buffer)
        self._kept = kept

    def persistent_load(self, pid: int) -> object:
        return self._kept[pid]


COPY_EVERY = 8
"""The number of choices after which a state gets its own copy of the world. A copy costs as much as about 40 events."""
LIVE = 600
"""Number of queued states that keep their world in memory. The others are rebuilt from a copy."""

GC_THRESHOLD = 50_000
"""The garbage collector threshold. It is high because each collection scans all retained worlds and frees little."""

Path: TypeAlias = tuple[Transition, ...]


@dataclass(frozen=True, slots=True)
class Limits:
    """Search limits: virtual time (microseconds), number of states and depth. For states and depth, 0 is unlimited."""

    until: int
    states: int = 0
    depth: int = 0


@dataclass(slots=True)
class SearchReport:
    """The result of a search."""

    name: str
    states: int = 0
    transitions: int = 0
    depth: int = 0
    ends: int = 0
    """The number of final states, in which nothing more is due before the time limit."""
    served: int = 0
    """The number of final states in which a new owner serves the VM."""
    refused: int = 0
    """The number of final states in which a late write got RESERVATION CONFLICT."""
    cut_off: str = ""
    """The limit that stopped the search, or "" if it completed."""
    broken: str = ""
    counterexample: list[str] = field(default_factory=list)

    @property
    def ok(self) -> bool:
        return not self.broken


@dataclass(slots=True)
class _State:
    """A state waiting to be expanded: an earlier world, the choices made since, and the remaining fault budget."""

    copy: bytes
    path: Path
    faults: FaultBudget
    number: int
    depth: int
    parts: Digests
    world: CheckedWorld | None = None
    """The world itself, if it is kept in memory."""


class Search:
    """A search from one initial state."""

    def __init__(self, name: str, world: CheckedWorld, faults: FaultBudget, limits: Limits) -> None:
        self._copies = Copies()
        world.random = Fixed()
        world.facts.clear()
        self._start = self._copies.of(world)
        self._faults = faults
        self._limits = limits
        self._fencing_token = max((fencing_token for fencing_token, _ in world.clients.serving.values()), default=0)
        self._seen: dict[bytes, int] = {}
        self._parents: list[tuple[int, Transition | None]] = []
        self._live = 0
        self.report = SearchReport(name)

    def run(self, progress: Callable[[SearchReport], None] = lambda _: None) -> SearchReport:
        """Search until done, until a limit is reached, or until an invariant is violated."""
        usual = gc.get_threshold()
        gc.set_threshold(GC_THRESHOLD, *usual[1:])
        try:
            return self._run(progress)
        finally:
            gc.set_threshold(*usual)

    def _run(self, progress: Callable[[SearchReport], None]) -> SearchReport:
        report = self.report
        world = self._copies.load(self._start)
        tidy(world)
        parts = digests(world, {}, ())
        self._new(world, parts, self._faults, -1, None)
        layer = [_State(self._start, (), self._faults, 0, 0, parts)]
        while layer and not report.cut_off:
            if self._limits.depth and report.depth >= self._limits.depth:
                report.cut_off = f"depth {report.depth}"
                break
            following: list[_State] = []
            for state in layer:
                for child in self._expand(state):
                    following.append(child)
                    report.depth = child.depth
                if report.broken:
                    return report
                if self._limits.states and report.states >= self._limits.states:
                    report.cut_off = f"{report.states} states"
                    break
            progress(report)
            layer = following
        return report

    def _new(
        self, world: CheckedWorld, parts: Digests, faults: FaultBudget, parent: int, choice: Transition | None
    ) -> int | None:
        """Register a state and return its number, or None if it was already visited."""
        digest = fingerprint(world, parts) + bytes((faults.crashes, faults.losses, faults.starts, faults.thaws))
        if digest in self._seen:
            return None
        number = self._seen[digest] = len(self._parents)
        self._parents.append((parent, choice))
        self.report.states += 1
        return number

    def _expand(self, state: _State) -> Iterator[_State]:
        """Try every transition from `state` and yield the new states."""
        world: CheckedWorld | None = self._world(state)
        assert world is not None
        todo = list(options(world, state.faults, self._limits.until))
        if not todo:
            self._ended(world)
        while todo and not self.report.broken:
            choice = todo.pop()
            if world is None:
                world = self._world(state)
            self.report.transitions += 1
            changed = changes(world, choice)
            try:
                crashes = apply(world, choice)
            except (AssertionError, InvariantViolation) as error:
                self._broke(state, choice, error)
                return
            faults = left(state.faults, choice)
            if state.faults.crashes and choice.what == "run" and not choice.node:
                todo += (replace(choice, node=node, effects=done) for node, done in crashes)
            parts = digests(world, state.parts, changed)
            number = self._new(world, parts, faults, state.number, choice)
            if number is not None:
                yield self._waiting(state, choice, world, faults, number, parts)
            world = None

    def _waiting(
        self, parent: _State, choice: Transition, world: CheckedWorld, faults: FaultBudget, number: int, parts: Digests
    ) -> _State:
        copy, path = parent.copy, (*parent.path, choice)
        if len(path) >= COPY_EVERY and quiet(world):
            with suppress(UnfinishedSteps):  # the state is then rebuilt from the earlier copy
                copy = self._copies.of(world)
                path = ()
        state = _State(copy, path, faults, number, parent.depth + 1, parts)
        if self._live < LIVE:
            self._live += 1
            state.world = world
        return state

    def _world(self, state: _State) -> CheckedWorld:
        if state.world is not None:
            world, state.world = state.world, None
            self._live -= 1
            return world
        world = self._copies.load(state.copy)
        for choice in state.path:
            perform(world, choice)
        return world

    def _ended(self, world: CheckedWorld) -> None:
        report = self.report
        report.ends += 1
        report.served += any(fencing_token > self._fencing_token for fencing_token, _ in world.clients.serving.values())
        report.refused += bool(world.checker.refused_at_us)

    def _broke(self, state: _State, choice: Transition, error: AssertionError) -> None:
        self.report.broken = str(error) or repr(error)
        path: list[Transition] = [choice]
        number = state.number
        while number > 0:
            number, earlier = self._parents[number]
            assert earlier is not None, "only the initial state has no parent"
            path.append(earlier)
        self.report.counterexample = self._describe_path(path[::-1])

    def _describe_path(self, path: list[Transition]) -> list[str]:
        """Describe each choice and the facts that resulted from it."""
        world = self._copies.load(self._start)
        tidy(world)
        lines = []
        for choice in path:
            world.facts.clear()
            lines.append(f"{world.now / 1e6:10.6f}  {describe_choice(world, choice)}")
            broken = ""
            try:
                perform(world, choice)
            except (AssertionError, InvariantViolation) as error:
                broken = f"            BROKEN: {error}"
            lines += [f"                node {fact.node}: {fact.line()}" for fact in world.facts]
            lines += [broken] if broken else []
        return lines
