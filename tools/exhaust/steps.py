"""The transitions of an exhaustive search: what can happen next in a world, and how to apply it.

Time stands still until no delivery is pending, and then the earliest timer fires. All else is an explicit choice:
which message, command or result arrives next, and which fault occurs. Nothing is random.
"""

import random
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from model.cluster.vocabulary import NO_NODE, Instant, NodeId
from model.values import replace
from node.core.interface import effects as ef
from sim.checkers.lab import CheckedWorld
from sim.world.simulation import Due

from .pending import describe, idle, is_timer, link_of, touched

INVISIBLE = (ef.SetTimer, ef.CancelTimer, ef.RecordFact)
"""Effects that other processes cannot observe. A crash after such an effect is equivalent to a crash before it."""


class Fixed(random.Random):
    """A `Random` that always returns the middle of the range."""

    def random(self) -> float:
        return 0.5

    def __reduce__(self) -> tuple[type[Fixed], tuple[()]]:
        return Fixed, ()

    def randrange(self, start: int, stop: int | None = None, step: int = 1) -> int:
        return start // 2 if stop is None else (start + stop) // 2


@dataclass(frozen=True, slots=True)
class FaultBudget:
    """The number of faults of each kind that may still occur."""

    crashes: int = 0
    """A node dies, between events or between two effects of an event."""
    losses: int = 0
    """A peer message or heartbeat is lost."""
    starts: int = 0
    """A dead node starts while no delivery is pending."""
    thaws: int = 0
    """A frozen node thaws."""


@dataclass(frozen=True, slots=True)
class Transition:
    """One transition: `run` or `lose` the pending call `entry`, or `crash`, `start` or `thaw` a node.

    If a `run` transition names a `node`, that node crashes after executing the number of effects given by `effects`.
    """

    what: str
    entry: int = 0
    node: NodeId = NO_NODE
    effects: int = 0


def options(world: CheckedWorld, faults: FaultBudget, until: int) -> Iterator[Transition]:
    """Yield the possible transitions. There are none once the time limit is reached."""
    for node, machine in world.machines.items():
        if faults.thaws and machine.frozen:
            yield Transition("thaw", node=node)
    fronts: set[Any] = set()
    timers: list[Due] = []
    for entry in world._heap:
        if is_timer(entry):
            timers.append(entry)
            continue
        link = link_of(entry)
        if link is not None and link in fronts:
            continue
        fronts.add(link)
        yield Transition("run", entry.order)
        if faults.losses and entry.run.__name__ in ("_received", "_heartbeat_arrives"):
            yield Transition("lose", entry.order)
    if not fronts:
        earliest = min((entry.at for entry in timers), default=until + 1)
        if earliest > until:
            return
        yield from (Transition("run", entry.order) for entry in timers if entry.at == earliest)
        if faults.starts:
            yield from (Transition("start", node=node) for node, m in world.machines.items() if not m.alive)
    if faults.crashes:
        yield from (Transition("crash", node=node) for node, m in world.machines.items() if m.alive)


def apply(world: CheckedWorld, choice: Transition) -> list[tuple[NodeId, int]]:
    """Apply a transition. Return the (node, effect count) pairs at which a crash could have interrupted it."""
    done: dict[NodeId, list[bool]] = {}
    if choice.what == "run" and not choice.node:
        for machine in world.machines.values():
            _watch(machine, done.setdefault(machine.node, []))
    world.facts.clear()
    perform(world, choice)
    for machine in world.machines.values():
        vars(machine).pop("_effect", None)
    # A crash after the last effect is a crash between events, which is covered separately.
    return [(node, at) for node, visible in done.items() for at, seen in enumerate(visible[:-1], 1) if seen]


def perform(world: CheckedWorld, choice: Transition) -> None:
    """Apply a transition without looking for crash points."""
    _perform(world, choice)
    tidy(world)


def _perform(world: CheckedWorld, choice: Transition) -> None:
    if choice.what in ("run", "lose"):
        entry = _entry(world, choice)
        world._heap.remove(entry)
        if choice.what == "lose":
            return
        if is_timer(entry):
            world.now = Instant(max(entry.at, world.now))
        if choice.node:
            world.machines[choice.node].crash_in = choice.effects + 1
        entry.run(*entry.arguments)
        if choice.node:
            world.machines[choice.node].crash_in = None
        return
    machine = world.machines[choice.node]
    if choice.what == "crash":
        machine.kill()
    elif choice.what == "start":
        machine.start()
    else:
        machine.thaw()


def changes(world: CheckedWorld, choice: Transition) -> frozenset[object]:
    """Return what a transition may change (see `touched`). Call it before applying the transition."""
    if choice.what == "run":
        return touched(world, _entry(world, choice))
    return frozenset() if choice.what == "lose" else frozenset({choice.node})


def _entry(world: CheckedWorld, choice: Transition) -> Due:
    return next(entry for entry in world._heap if entry.order == choice.entry)


def _watch(machine: Any, done: list[bool]) -> None:
    """Record, for each effect of a node, whether other processes can observe it."""
    perform = machine._effect

    def effect(core: Any, what: ef.Effect) -> None:
        done.append(not isinstance(what, INVISIBLE))
        perform(core, what)

    machine._effect = effect


def tidy(world: CheckedWorld) -> None:
    """Drop the calls that can no longer have any effect, and sort the rest in scheduling order."""
    for machine in world.machines.values():
        if not machine.alive:  # its memory is lost
            machine.core.procedures._running.clear()
            machine.core.procedures._tokens.clear()
    world._heap = sorted((entry for entry in world._heap if not idle(world, entry)), key=lambda entry: entry.order)


def quiet(world: CheckedWorld) -> bool:
    """Return True if no procedure is running, so that the world can be copied."""
    return not any(m.core.procedures._running or m.core.procedures._tokens for m in world.machines.values())


def left(faults: FaultBudget, choice: Transition) -> FaultBudget:
    """Return the fault budget that remains after a transition."""
    match choice.what:
        case "crash":
            return replace(faults, crashes=faults.crashes - 1)
        case "lose":
            return replace(faults, losses=faults.losses - 1)
        case "start":
            return replace(faults, starts=faults.starts - 1)
        case "thaw":
            return replace(faults, thaws=faults.thaws - 1)
        case _:
            return replace(faults, crashes=faults.crashes - 1) if choice.node else faults


def describe_choice(world: CheckedWorld, choice: Transition) -> str:
    """Describe a transition. Call it before applying the transition."""
    match choice.what:
        case "crash":
            return f"node {choice.node} dies"
        case "start":
            return f"node {choice.node} is started"
        case "thaw":
            return f"node {choice.node} thaws"
        case "lose":
            return f"lost: {describe(_entry(world, choice))}"
        case _:
            text = describe(_entry(world, choice))
            return f"{text}; node {choice.node} dies after {choice.effects} effects" if choice.node else text
