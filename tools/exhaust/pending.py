"""Classifies the scheduled calls of a world as timers, ordered deliveries, or calls that can have no effect.

TIMERS and DELIVERIES list every call by name. An unlisted name is an error, so a new event cannot be misclassified.
"""

from collections.abc import Callable, Hashable
from typing import Any, Final

from sim.checkers.lab import CheckedWorld
from sim.world.array import ArrayPath
from sim.world.machine import Machine
from sim.world.simulation import Due
from sim.world.vm import SimulatedVm

TIMERS: Final = frozenset({"_due", "_watch", "connect", "_append", "_release_held"})
DELIVERIES: Final = frozenset(
    {"_heartbeat_arrives", "_will_arrives", "_received", "_probe_arrives", "_probed", "_arrives", "_results_arrive",
     "scsi_completed",
     "logout", "deliver"}
)  # fmt: skip


_LINK_EVENTS: Final = {
    "_arrives": "the array receives ",
    "_results_arrive": "results arrive from the array",
    "_watch": "a command times out",
    "connect": "login to the array",
}


def is_timer(entry: Due) -> bool:
    """Return True for a timer, and False for a delivery. Unlike a timer, a delivery may happen immediately."""
    name = entry.run.__name__
    assert name in TIMERS or name in DELIVERIES, f"add {entry.run.__qualname__} to TIMERS or DELIVERIES"
    return name in TIMERS


def link_of(entry: Due) -> Hashable:
    """Identify the ordered link of a delivery: one direction of a path or peer link, or one sender on a bus."""
    run, arguments = entry.run, entry.arguments
    name, owner = run.__name__, _owner(run)
    if isinstance(owner, ArrayPath):
        aborts = name == "_arrives" and arguments[1] is None  # a logout may overtake the session's commands
        return name, owner.node, owner.path, aborts
    if name in ("_heartbeat_arrives", "_will_arrives"):
        return "bus", arguments[0], arguments[1]
    if name == "_received":
        return "peer", arguments[0], arguments[2].sender, arguments[1]
    return entry.order


def _owner(run: Callable[..., None]) -> object:
    return getattr(run, "__self__", None)


def idle(world: CheckedWorld, entry: Due) -> bool:
    """Return True if the call can no longer have any effect."""
    run, arguments = entry.run, entry.arguments
    name, owner = run.__name__, _owner(run)
    if name == "_due" and isinstance(owner, Machine):
        run_id, timer, at = arguments
        return bool(run_id != owner.run_id or owner._pending.get(timer) != at)
    if name == "_due" and isinstance(owner, SimulatedVm):
        timer, at = arguments
        return owner._over or owner.timers.get(timer) != at
    if isinstance(owner, ArrayPath):
        if name in ("connect", "_watch"):
            return owner._dead or (name == "connect" and owner.session is not None)
        if name == "_results_arrive":
            return owner._dead or arguments[0] != owner.session
    if name == "_received":
        return not world.machines[arguments[1]].alive
    return False


def touched(world: CheckedWorld, entry: Due) -> frozenset[object]:
    """Return the parts that the call may change: node ids and "array". All other state is rehashed at every step."""
    run, arguments = entry.run, entry.arguments
    name, owner = run.__name__, _owner(run)
    if isinstance(owner, Machine):
        return frozenset({owner.node})
    if isinstance(owner, SimulatedVm):
        return frozenset({owner._machine.node})
    if isinstance(owner, ArrayPath):
        return frozenset({owner.node} if name == "_results_arrive" else {owner.node, "array"})
    if name == "_received":
        return frozenset({arguments[1]})
    return frozenset({*world.machines, "array"})


def describe(entry: Due) -> str:
    """Describe a scheduled call in one line."""
    run, arguments = entry.run, entry.arguments
    name, owner = run.__name__, _owner(run)
    if isinstance(owner, ArrayPath):
        what = _LINK_EVENTS.get(name, name)
        if name == "_arrives":
            batch = arguments[1]
            what += ", ".join(_command(command) for _, _, command, _ in batch) if batch else "the end of the session"
        return f"node {owner.node}, path {owner.path}: {what}"
    if isinstance(owner, Machine):
        return f"node {owner.node}: " + (f"timer {arguments[1]}" if name == "_due" else name)
    if isinstance(owner, SimulatedVm):
        what = f"timer {arguments[0]}" if name == "_due" else name
        return f"VM {owner.group}, fencing token {owner.fencing_token}: {what}"
    if name == "_received":
        _, receiver, event = arguments
        return f"node {receiver} receives {type(event.message).__name__} from node {event.sender}"
    if name == "_heartbeat_arrives":
        return f"all nodes receive a heartbeat from node {arguments[1]}"
    if name == "_append":
        return "a client appends a record"
    return f"{name.strip('_')} {arguments}"


def _command(command: Any) -> str:
    action = getattr(command, "action", None)
    name = type(command).__name__
    return f"{name} {action.name}" if action is not None else name
