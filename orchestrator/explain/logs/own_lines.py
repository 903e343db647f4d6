"""What the lines of an emulated cluster's log mean: its nodes record facts, and here they become the same events.

The sentence of such an event is the recorded reason itself.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final

from model.history.facts import FactKind

from .events import Event, Fields, Kind
from .read_log import Line


@dataclass(frozen=True, slots=True)
class Meaning:
    """The event that a fact is. `fields`: which particular each field is; `reason`: how the reason must begin."""

    fact: FactKind
    kind: Kind
    fields: dict[str, str]
    reason: str = ""


def _means(fact: FactKind, kind: Kind, reason: str = "", **fields: str) -> Meaning:
    return Meaning(fact, kind, fields, reason)


MEANINGS: Final = (
    _means(FactKind.SERVICE_STARTED, Kind.SERVICE_STARTED),
    _means(FactKind.SERVICE_STOPPED, Kind.SERVICE_STOPPING),
    _means(FactKind.QUORUM_HELD, Kind.QUORUM_BACK),
    _means(FactKind.QUORUM_LOST, Kind.QUORUM_LOST),
    _means(FactKind.QUORUM_YIELDED, Kind.REMOVED),
    _means(FactKind.NODE_REMOVED, Kind.SERVICE_STOPPING, "it was evicted"),
    _means(FactKind.NODE_REMOVED, Kind.REMOVED),
    _means(FactKind.ROUTE_DOWN, Kind.ROUTE_DOWN, node="peer", route="route"),
    _means(FactKind.ROUTE_UP, Kind.ROUTE_UP, node="peer", route="route"),
    _means(FactKind.NODE_UNREACHABLE, Kind.NODE_UNREACHABLE, node="peer"),
    _means(FactKind.CONNECTION_LOST, Kind.CONNECTION_LOST, node="peer"),
    _means(FactKind.NODE_UP, Kind.JOINED, node="peer"),
    _means(FactKind.NODE_DOWN, Kind.GRACEFUL, "it was ", node="peer"),
    _means(FactKind.NODE_LOSS_SEEN, Kind.GRACEFUL, "it was ", node="peer"),
    _means(FactKind.NODE_DOWN, Kind.VIEW, downers="peer"),
    _means(FactKind.NODE_LOSS_SEEN, Kind.VIEW, downers="peer"),
    _means(FactKind.NODE_ISOLATED, Kind.VIEW, downers="peer"),
    _means(FactKind.NODE_QUARANTINED, Kind.QUARANTINED, node="peer"),
    _means(FactKind.NODE_PAUSED, Kind.PAUSED, "an operator drains", node="peer"),
    _means(FactKind.PATH_DOWN, Kind.PATH_LOST, "the array", path="path"),
    _means(FactKind.WITNESS_CHECK_FAILED, Kind.SHARE_FAILED),
    _means(FactKind.CLOUD_WITNESS_UNREACHABLE, Kind.SHARE_FAILED),
    _means(FactKind.RESOURCE_DEADLOCK, Kind.DEADLOCK, resource="resource"),
    _means(FactKind.MONITOR_RESTARTED, Kind.MONITOR_ENDED),
    _means(FactKind.RESOURCE_FAILED, Kind.FENCED, "the array answered RESERVATION CONFLICT", group="group"),
    _means(FactKind.RESOURCE_FAILED, Kind.RESOURCE_FAILED, group="group", resource="resource"),
    _means(FactKind.VM_HARMED, Kind.RESOURCE_FAILED, group="group"),
    _means(FactKind.NETWORK_CRITICAL, Kind.RESOURCE_FAILED, group="group"),
    _means(FactKind.GROUP_ASSIGNED, Kind.GROUP_MOVED, "all routes", group="group", to="owner"),
    _means(FactKind.GROUP_NOT_ONLINE, Kind.GROUP_DOWN, group="group"),
    _means(FactKind.GROUP_NOT_STARTED, Kind.GROUP_DOWN, group="group"),
    _means(FactKind.GROUP_CONFLICT, Kind.GROUP_DOWN, group="group"),
    _means(FactKind.GROUP_FAILED, Kind.GROUP_DOWN, group="group"),
    _means(FactKind.VM_ONLINE, Kind.ONLINE, resource="group"),
    _means(FactKind.GROUP_MOVING, Kind.MOVE_ASKED, "an operator", group="group"),
)
"""The first that fits is meant. Facts that are none of these say nothing of a cause."""
_PARTICULARS: Final = re.compile(r" \((\w+=.*)\)$")
_PAIR: Final = re.compile(r"(\w+)=(.*?)(?= \w+=|$)")
SAID_BETTER: Final = frozenset({Kind.JOINED, Kind.ONLINE})
"""Kinds whose own sentence names more than the recorded reason does."""
CLOSED_ON_PURPOSE: Final = "direct"
"""The route that nodes use only where the buses carry nothing."""


def understood(line: Line) -> Event | None:
    """The event that a line of an emulated cluster's log is; None for one that says nothing of a cause."""
    for meaning in MEANINGS:
        begin = f"{meaning.fact.meaning}: {meaning.reason}"
        at = line.text.find(begin)
        if at < 0:
            continue
        tail = _PARTICULARS.search(line.text)
        particulars = dict(_PAIR.findall(tail[1])) if tail else {}
        if particulars.get("route") == CLOSED_ON_PURPOSE:
            return None
        about = Fields({field: particulars.get(name, "") for field, name in meaning.fields.items()})
        about["reason"] = line.text[at + len(meaning.fact.meaning) + 2 : tail.start() if tail else None]
        said = "" if meaning.kind in SAID_BETTER else line.text[at : tail.start() if tail else None]
        return Event(meaning.kind, line, about, (meaning.fact.event_id,) if meaning.fact.event_id else (), said)
    return None
