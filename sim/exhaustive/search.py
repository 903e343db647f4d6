"""Breadth-first search with the real cores: from one world, everything that may happen next, and after that.

`steps` says what may happen in one step, `fingerprint` which worlds are the same, and
the judge whether a world is well.

A world with a procedure under way cannot be copied, because generators cannot. So a state is remembered as a copy of an
older world and the choices made since. What never changes (definition, timing, log entries, snapshots) is shared by all
copies of one search.
"""

from __future__ import annotations

import gc
import io
import pickle
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from heapq import heappop
from typing import Any, Final, TypeAlias

from model.cluster.definition import ClusterDefinition, GroupDefinition, NodeDefinition
from model.cluster.properties import Properties, Timing, defaults, with_values
from model.cluster.vocabulary import US_PER_S, Instant, LunId, NodeId, PathName
from model.history.facts import FactKind
from node.core.interface.messages import Entry
from node.core.interface.saved_state import Snapshot
from sim.checkers.lab import Lab
from sim.world.interface import Broken

from .fingerprint import Digests, digests, fingerprint
from .steps import Choice, Faults, Fixed, apply, changes, in_words, left, options, perform, quiet, tidy

_SHARED: Final = frozenset({ClusterDefinition, Properties, Timing, Entry, Snapshot})


class Copies:
    """The copies of one search."""

    def __init__(self) -> None:
        self._kept: dict[int, object] = {}

    def of(self, world: Lab) -> bytes:
        """A copy, as bytes."""
        buffer = io.BytesIO()
        _Writer(buffer, self._kept).dump(world)
        return buffer.getvalue()

    def made(self, copy: bytes) -> Lab:
        """The world that a copy was made of, as a new one."""
        world: Lab = _Reader(io.BytesIO(copy), self._kept).load()
        return world


class _Writer(pickle.Pickler):
    def __init__(self, buffer: io.BytesIO, kept: dict[int, object]) -> None:
        super().__init__(buffer, pickle.HIGHEST_PROTOCOL)
        self._kept = kept

    def persistent_id(self, thing: Any) -> int | None:
        if type(thing) not in _SHARED:
            return None
        self._kept[id(thing)] = thing  # kept alive, so that no other thing gets its id
        return id(thing)


class _Reader(pickle.Unpickler):
    def __init__(self, buffer: io.BytesIO, kept: dict[int, object]) -> None:
        super().__init__(buffer)
        self._kept = kept

    def persistent_load(self, pid: int) -> object:
        return self._kept[pid]


FAR = 8
"""After how many choices a state is worth a copy of its own; making one costs as much as some forty events."""
LIVE = 600
"""How many waiting states keep their world as it is; the others make it again from an older copy."""

RARELY = 50_000
"""New objects before garbage is looked for: each look goes through all worlds that are kept, and finds little."""

Path: TypeAlias = tuple[Choice, ...]


@dataclass(frozen=True, slots=True)
class Limits:
    """Where the search ends: virtual time, states, and choices in a row. 0: no limit."""

    until: int
    states: int = 0
    depth: int = 0


@dataclass(slots=True)
class Report:
    """What a search came to."""

    name: str
    states: int = 0
    transitions: int = 0
    depth: int = 0
    ends: int = 0
    """States at the end of the time: nothing more is due within it."""
    served: int = 0
    """Ends in which a newer owner serves the VM."""
    refused: int = 0
    """Ends in which a late write met RESERVATION CONFLICT."""
    cut_off: str = ""
    """At which limit; empty: complete."""
    broken: str = ""
    story: list[str] = field(default_factory=list)

    @property
    def ok(self) -> bool:
        return not self.broken


@dataclass(slots=True)
class _State:
    """A state that waits to be opened: an older world, the choices since, and what may still go wrong."""

    copy: bytes
    path: Path
    faults: Faults
    number: int
    depth: int
    parts: Digests
    world: Lab | None = None
    """The world itself, while there is room to keep it."""


class Search:
    """One search over one start."""

    def __init__(self, name: str, world: Lab, faults: Faults, limits: Limits) -> None:
        self._copies = Copies()
        world.random = Fixed()
        world.facts.clear()
        self._start = self._copies.of(world)
        self._faults = faults
        self._limits = limits
        self._generation = max((generation for generation, _ in world.clients.serving.values()), default=0)
        self._seen: dict[bytes, int] = {}
        self._came: list[tuple[int, Choice | None]] = []
        self._live = 0
        self.report = Report(name)

    def run(self, progress: Callable[[Report], None] = lambda _: None) -> Report:
        """Search to the end, to a limit, or to the first broken invariant."""
        usual = gc.get_threshold()
        gc.set_threshold(RARELY, *usual[1:])
        try:
            return self._run(progress)
        finally:
            gc.set_threshold(*usual)

    def _run(self, progress: Callable[[Report], None]) -> Report:
        report = self.report
        world = self._copies.made(self._start)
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
                for child in self._open(state):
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

    def _new(self, world: Lab, parts: Digests, faults: Faults, parent: int, choice: Choice | None) -> int | None:
        """The number of a state that was not seen before."""
        digest = fingerprint(world, parts) + bytes((faults.crashes, faults.losses, faults.starts, faults.thaws))
        if digest in self._seen:
            return None
        number = self._seen[digest] = len(self._came)
        self._came.append((parent, choice))
        self.report.states += 1
        return number

    def _open(self, state: _State) -> Iterator[_State]:
        """Everything that may happen next; yields the states that are new."""
        world: Lab | None = self._world(state)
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
            except (AssertionError, Broken) as error:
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
        self, parent: _State, choice: Choice, world: Lab, faults: Faults, number: int, parts: Digests
    ) -> _State:
        copy, path = parent.copy, (*parent.path, choice)
        if len(path) >= FAR and quiet(world):
            copy, path = self._copies.of(world), ()
        state = _State(copy, path, faults, number, parent.depth + 1, parts)
        if self._live < LIVE:
            self._live += 1
            state.world = world
        return state

    def _world(self, state: _State) -> Lab:
        if state.world is not None:
            world, state.world = state.world, None
            self._live -= 1
            return world
        world = self._copies.made(state.copy)
        for choice in state.path:
            perform(world, choice)
        return world

    def _ended(self, world: Lab) -> None:
        report = self.report
        report.ends += 1
        report.served += any(generation > self._generation for generation, _ in world.clients.serving.values())
        report.refused += bool(world.judge.refused)

    def _broke(self, state: _State, choice: Choice, error: AssertionError) -> None:
        self.report.broken = str(error) or repr(error)
        path: list[Choice] = [choice]
        number = state.number
        while number > 0:
            number, earlier = self._came[number]
            assert earlier is not None, "only the start has no choice before it"
            path.append(earlier)
        self.report.story = self._told(path[::-1])

    def _told(self, path: list[Choice]) -> list[str]:
        """The choices in words, with the facts that followed from each."""
        world = self._copies.made(self._start)
        tidy(world)
        lines = []
        for choice in path:
            world.facts.clear()
            lines.append(f"{world.now / 1e6:10.6f}  {in_words(world, choice)}")
            broken = ""
            try:
                perform(world, choice)
            except (AssertionError, Broken) as error:
                broken = f"            BROKEN: {error}"
            lines += [f"                node {fact.node}: {fact.line()}" for fact in world.facts]
            lines += [broken] if broken else []
        return lines


# ----------------------------------------------------------------------------------------------------------------------
# Prepares exhaustive searches: a healthy lab whose VM's owner has just died or frozen, a moment before it is missed.
#
# Up to that start it is an ordinary simulation with a fixed seed. `BOUNDS` lists the searches and what may go wrong in
# each.

HEALTHY_S = 40
SEEDS = 50
LUN_BLOCKS = 80  # a VHD with a few records; the less there is to copy and to compare, the better
WITNESS_BLOCKS = 96


@dataclass(frozen=True, slots=True)
class Bound:
    """One search: a lab, what happens to the owner of its VM, what else may, and for how long after it is missed.

    `frozen`: the owner is frozen with a write in hand instead of killed; `cut`: the others cannot hear it either.
    `votes`: the search starts when its vote is about to be taken away instead.
    """

    name: str
    why: str
    nodes: int
    witness: bool
    seconds: float
    faults: Faults
    frozen: bool = False
    cut: bool = False
    votes: bool = False


BOUNDS = (
    Bound("witness-restart", "2 nodes, disk witness, 1 VM; its owner, which leads, is dead and may come back",
          2, True, 3.2, Faults(starts=1)),
    Bound("witness-crash", "2 nodes, disk witness, 1 VM; its owner is dead, the other may crash between two effects",
          2, True, 3.2, Faults(crashes=1)),
    Bound("witness-frozen", "2 nodes, disk witness, 1 VM; its owner is frozen with a write in hand, and wakes cut off",
          2, True, 3.2, Faults(thaws=1), True, True),
    Bound("nodes-loss", "3 nodes, 1 VM; its owner, which leads, is dead; one message may be lost",
          3, False, 0.3, Faults(losses=1)),
    Bound("nodes-crash", "3 nodes, 1 VM; its owner is dead, another may crash between any two effects",
          3, False, 0.3, Faults(crashes=1)),
    Bound("nodes-frozen", "3 nodes, 1 VM; its owner is frozen with a write in hand, and wakes cut off",
          3, False, 0.3, Faults(thaws=1), True, True),
    Bound("nodes-woken", "3 nodes, 1 VM; its owner is frozen with a write in hand, and wakes among the others",
          3, False, 0.3, Faults(thaws=1), True),
    Bound("votes-nodes", "3 nodes, 1 VM; a dead node loses its vote, and another may crash between any two effects",
          3, False, 0.3, Faults(crashes=1), votes=True),
    Bound("votes-witness", "3 nodes, disk witness, 1 VM; a dead node loses its vote; one of the others may crash",
          3, True, 0.3, Faults(crashes=1), votes=True),
)  # fmt: skip


def _definition(bound: Bound) -> ClusterDefinition:
    nodes = tuple(NodeDefinition(NodeId(n), f"HyperV-{n}") for n in range(1, bound.nodes + 1))
    groups = (GroupDefinition("D1", LunId(2), boot_delay_ms=0),)
    witness = LunId(1) if bound.witness else None
    properties = with_values(defaults("ws2012r2"), {"snapshot_entries": 4, "disk_arb_interval_ms": 1000})
    return ClusterDefinition("sim", "sim", nodes, groups, witness, (PathName("A"),), properties)


def start(bound: Bound) -> tuple[Lab, int]:
    """The world just before the first survivor asks for pre-votes, and when the search ends. The same every time."""
    seed = next(seed for seed in range(SEEDS) if _led_by_owner(_healthy(bound, seed)))
    world = _broken(bound, seed)
    quiet = events = world.events
    while not _under_way(bound, world):
        if _no_procedure(world):
            quiet = events
        _step(world)
        events = world.events
    until = world.now + int(bound.seconds * US_PER_S)
    world = _broken(bound, seed)
    _steps(world, lambda: world.events >= quiet)
    media: dict[LunId, Any] = {lun: bytearray(medium) for lun, medium in world.array.media.items()}
    world.array.media = media  # mapped memory cannot be copied
    return world, until


def _healthy(bound: Bound, seed: int) -> Lab:
    world = Lab(_definition(bound), seed, buses=("A",), append_every_us=4 * US_PER_S)
    world.lun_blocks, world.witness_blocks = LUN_BLOCKS, WITNESS_BLOCKS
    world.start()
    world.run_until(HEALTHY_S * US_PER_S)
    return world


def _led_by_owner(world: Lab) -> bool:
    owner = world.clients.serving["D1"][1]
    return world.machines[owner].core.state.leads and not world.judge.problems()


def _broken(bound: Bound, seed: int) -> Lab:
    """The lab just after its owner died, or froze as a client's record reached it."""
    world = _healthy(bound, seed)
    owner = world.machines[world.clients.serving["D1"][1]]
    if bound.frozen:
        owner.freeze()
        asked = world.clients.asked
        _steps(world, lambda: world.clients.asked > asked)
        if bound.cut:
            others = tuple(node for node in world.machines if node != owner.node)
            world.network.partition((owner.node,), others)
    else:
        owner.kill()
    world.facts.clear()
    return world


def _under_way(bound: Bound, world: Lab) -> bool:
    """Whether what is to be searched has begun: a change of votes, or the search for a new leader."""
    if bound.votes:
        return any(machine.alive and len(machine.core.state.log.quorums) > 1 for machine in world.machines.values())
    return any(fact.kind is FactKind.PRE_VOTE_STARTED for fact in world.facts)


def _no_procedure(world: Lab) -> bool:
    return not any(machine.alive and machine.core.procedures._running for machine in world.machines.values())


def _steps(world: Lab, enough: Callable[[], bool]) -> None:
    while not enough():
        _step(world)


def _step(world: Lab) -> None:
    """One event, as `World.run_until` does it."""
    when, _, run, arguments = heappop(world._heap)
    world.now = Instant(when)
    world.events += 1
    run(*arguments)
