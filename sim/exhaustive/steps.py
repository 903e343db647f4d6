"""One step of an exhaustive search: what may happen next in a world, and how it is made to happen.

Time stands still while anything is under way; then the earliest timer fires. Everything else is a choice: which
message, command or answer arrives next, and what breaks. Nothing is random.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Hashable, Iterator
from dataclasses import dataclass, replace
from typing import Any, Final

from model.cluster.vocabulary import NO_NODE, Instant, NodeId
from node.core.interface import effects as ef
from sim.checkers.lab import Lab
from sim.world.array import Link
from sim.world.machine import Machine

# ----------------------------------------------------------------------------------------------------------------------
# Sorts what is pending in a world: timers, deliveries on wires that keep order, and what can have no effect any more.
#
# Two tables name everything that the simulator schedules. A name that is in neither is an error, so that a new kind of
# event cannot pass for something that it is not.
from sim.world.simulation import Due
from sim.world.vm import SimGuest

TIMERS: Final = frozenset({"_due", "_watch", "connect", "_append", "_let_go"})
DELIVERIES: Final = frozenset(
    {"_heard", "_will_heard", "_received", "_probe_arrives", "_probed", "_arrives", "_answers_arrive", "scsi_answered",
     "logout", "deliver"}
)  # fmt: skip


_LINK_WORDS: Final = {
    "_arrives": "the array gets ",
    "_answers_arrive": "answers of the array arrive",
    "_watch": "a command has had no answer for too long",
    "connect": "it logs in to the array",
}


def is_timer(entry: Due) -> bool:
    """Whether it waits for its time; all else may arrive at once."""
    name = entry.run.__name__
    assert name in TIMERS or name in DELIVERIES, f"is {entry.run.__qualname__} a timer, or does it arrive?"
    return name in TIMERS


def wire_of(entry: Due) -> Hashable:
    """The wire of a delivery, which keeps order: one way of a path, a bus for one sender, one way between two nodes."""
    run, arguments = entry.run, entry.arguments
    name, owner = run.__name__, _owner(run)
    if isinstance(owner, Link):
        aborts = name == "_arrives" and arguments[1] is None  # the end of a session may overtake what it has sent
        return name, owner.node, owner.path, aborts
    if name in ("_heard", "_will_heard"):
        return "bus", arguments[0], arguments[1]
    if name == "_received":
        return "peer", arguments[0], arguments[1]
    return entry.order


def _owner(run: Callable[..., None]) -> object:
    return getattr(run, "__self__", None)


def idle(world: Lab, entry: Due) -> bool:
    """Whether it can have no effect any more, whatever happens before it."""
    run, arguments = entry.run, entry.arguments
    name, owner = run.__name__, _owner(run)
    if name == "_due" and isinstance(owner, Machine):
        life, timer, at = arguments
        return bool(life != owner.life or owner._pending.get(timer) != at)
    if name == "_due" and isinstance(owner, SimGuest):
        timer, at = arguments
        return owner._over or owner.timers.get(timer) != at
    if isinstance(owner, Link):
        if name in ("connect", "_watch"):
            return owner._dead or (name == "connect" and owner.session is not None)
        if name == "_answers_arrive":
            return owner._dead or arguments[0] != owner.session
    if name == "_received":
        return not world.machines[arguments[1]].alive
    return False


def touched(world: Lab, entry: Due) -> frozenset[object]:
    """Whose state it may change: node ids, "array". Everything else is looked at anew after every step."""
    run, arguments = entry.run, entry.arguments
    name, owner = run.__name__, _owner(run)
    if isinstance(owner, Machine):
        return frozenset({owner.node})
    if isinstance(owner, SimGuest):
        return frozenset({owner._machine.node})
    if isinstance(owner, Link):
        return frozenset({owner.node} if name == "_answers_arrive" else {owner.node, "array"})
    if name == "_received":
        return frozenset({arguments[1]})
    return frozenset({*world.machines, "array"})


def describe(entry: Due) -> str:
    """One line for people."""
    run, arguments = entry.run, entry.arguments
    name, owner = run.__name__, _owner(run)
    if isinstance(owner, Link):
        what = _LINK_WORDS.get(name, name)
        if name == "_arrives":
            batch = arguments[1]
            what += ", ".join(_command(command) for _, _, command in batch) if batch else "the end of the session"
        return f"node {owner.node}, path {owner.path}: {what}"
    if isinstance(owner, Machine):
        return f"node {owner.node}: " + (f"timer {arguments[1]}" if name == "_due" else name)
    if isinstance(owner, SimGuest):
        what = f"timer {arguments[0]}" if name == "_due" else name
        return f"VM {owner.group}, generation {owner.generation}: {what}"
    if name == "_received":
        return f"node {arguments[1]} gets {type(arguments[2].message).__name__} of node {arguments[0]}"
    if name == "_heard":
        return f"all hear a heartbeat of node {arguments[1]}"
    if name == "_append":
        return "a client appends a record"
    return f"{name.strip('_')} {arguments}"


def _command(command: Any) -> str:
    action = getattr(command, "action", None)
    name = type(command).__name__
    return f"{name} {action.name}" if action is not None else name


# ----------------------------------------------------------------------------------------------------------------------
# The steps.

INVISIBLE = (ef.SetTimer, ef.CancelTimer, ef.Record)
"""A crash after one of these is the same as a crash before it."""


class Fixed(random.Random):
    """A generator without chance: what is random in the simulator is a choice here, or always the same."""

    def random(self) -> float:
        return 0.5

    def __reduce__(self) -> tuple[type[Fixed], tuple[()]]:
        return Fixed, ()

    def randrange(self, start: int, stop: int | None = None, step: int = 1) -> int:
        return start // 2 if stop is None else (start + stop) // 2


@dataclass(frozen=True, slots=True)
class Faults:
    """What may still go wrong on the way to a state."""

    crashes: int = 0
    """A living node dies, between two events or between two effects of one."""
    losses: int = 0
    """A message between nodes, or a heartbeat, does not arrive."""
    starts: int = 0
    """A dead node is started, at any moment when nothing is under way."""
    thaws: int = 0
    """A frozen node wakes up, at any moment."""


@dataclass(frozen=True, slots=True)
class Choice:
    """One step: `run` or `lose` the pending entry of that number, or `crash`, `start`, `thaw` a node.

    A `run` with a node: it dies when `effects` of what the entry made it do are done.
    """

    what: str
    entry: int = 0
    node: NodeId = NO_NODE
    effects: int = 0


def options(world: Lab, faults: Faults, until: int) -> Iterator[Choice]:
    """What may happen next; nothing when the time is over."""
    for node, machine in world.machines.items():
        if faults.thaws and machine.frozen:
            yield Choice("thaw", node=node)
    fronts: set[Any] = set()
    timers: list[Due] = []
    for entry in world._heap:
        if is_timer(entry):
            timers.append(entry)
            continue
        wire = wire_of(entry)
        if wire is not None and wire in fronts:
            continue
        fronts.add(wire)
        yield Choice("run", entry.order)
        if faults.losses and entry.run.__name__ in ("_received", "_heard"):
            yield Choice("lose", entry.order)
    if not fronts:
        earliest = min((entry.at for entry in timers), default=until + 1)
        if earliest > until:
            return
        yield from (Choice("run", entry.order) for entry in timers if entry.at == earliest)
        if faults.starts:
            yield from (Choice("start", node=node) for node, m in world.machines.items() if not m.alive)
    if faults.crashes:
        yield from (Choice("crash", node=node) for node, m in world.machines.items() if m.alive)


def apply(world: Lab, choice: Choice) -> list[tuple[NodeId, int]]:
    """Make one step. Returns after how many effects which node might have crashed in the middle of it."""
    done: dict[NodeId, list[bool]] = {}
    if choice.what == "run" and not choice.node:
        for machine in world.machines.values():
            _watch(machine, done.setdefault(machine.node, []))
    world.facts.clear()
    perform(world, choice)
    for machine in world.machines.values():
        vars(machine).pop("_effect", None)
    # After the last effect of an event it is a crash between two events.
    return [(node, at) for node, visible in done.items() for at, seen in enumerate(visible[:-1], 1) if seen]


def perform(world: Lab, choice: Choice) -> None:
    """Make one step, and nothing else."""
    _perform(world, choice)
    tidy(world)


def _perform(world: Lab, choice: Choice) -> None:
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


def changes(world: Lab, choice: Choice) -> frozenset[object]:
    """What a step may change, see `touched`. Asked before the step is made."""
    if choice.what == "run":
        return touched(world, _entry(world, choice))
    return frozenset() if choice.what == "lose" else frozenset({choice.node})


def _entry(world: Lab, choice: Choice) -> Due:
    return next(entry for entry in world._heap if entry.order == choice.entry)


def _watch(machine: Any, done: list[bool]) -> None:
    """Note each effect of a node, and whether a crash after it would be seen by somebody."""
    perform = machine._effect

    def effect(core: Any, what: ef.Effect) -> None:
        done.append(not isinstance(what, INVISIBLE))
        perform(core, what)

    machine._effect = effect


def tidy(world: Lab) -> None:
    """Drop what can have no effect any more, and put the rest in the order in which it came to be."""
    for machine in world.machines.values():
        if not machine.alive:  # its memory is gone
            machine.core.procedures._running.clear()
            machine.core.procedures._tokens.clear()
    world._heap = sorted((entry for entry in world._heap if not idle(world, entry)), key=_order)


def _order(entry: Due) -> int:
    return entry.order


def quiet(world: Lab) -> bool:
    """No procedure is under way: the world can be copied."""
    return not any(m.core.procedures._running or m.core.procedures._tokens for m in world.machines.values())


def left(faults: Faults, choice: Choice) -> Faults:
    """What may still go wrong after a step."""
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


def in_words(world: Lab, choice: Choice) -> str:
    """A step, told before it is made."""
    match choice.what:
        case "crash":
            return f"node {choice.node} dies"
        case "start":
            return f"node {choice.node} is started"
        case "thaw":
            return f"node {choice.node} wakes up"
        case "lose":
            return f"lost: {describe(_entry(world, choice))}"
        case _:
            words = describe(_entry(world, choice))
            return f"{words}; node {choice.node} dies after {choice.effects} effects" if choice.node else words
