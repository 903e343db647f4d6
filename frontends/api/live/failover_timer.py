"""Measures the phases of a failover: detection, decision, reservation, start, and the first reply to a client.

A phase whose end was not recorded is omitted, not estimated.
"""

from __future__ import annotations

import itertools
from dataclasses import dataclass, field
from typing import Final

from typing_extensions import TypedDict

from model.history.recorded import RecordedFact

MAX_FAULT_AGE_US: Final = 600_000_000
"""A fault older than this is not considered the cause of a failover."""


class FailoverTiming(TypedDict):
    """The timing of one failover. `parts` maps each phase to its duration in milliseconds, in chronological order."""

    group: str
    fencing_token: int
    owner: int
    began_us: int
    parts: dict[str, float]


@dataclass(slots=True)
class _Failover:
    previous: int
    owner: int
    fencing_token: int
    instants: dict[str, int]
    """The end time of each phase. The `fault` entry is the start time of the first phase."""


@dataclass(slots=True)
class FailoverTimer:
    """Tracks the latest failover of each group."""

    _faults: dict[int, int] = field(default_factory=dict)
    _detected: dict[int, int] = field(default_factory=dict)
    _groups: dict[str, _Failover] = field(default_factory=dict)

    def apply(self, fact: RecordedFact) -> None:
        """Process a fact. A PROCESS fact may arrive after the facts that record how the nodes reacted to it."""
        match fact.kind:
            case "PROCESS" if fact.about.get("state") != "running":
                self._failed(fact.number("node"), fact.wall_us)
            case "NODE_UNREACHABLE" | "CONNECTION_LOST":
                self._detected.setdefault(fact.number("peer"), fact.wall_us)
            case "SERVICE_STARTED":
                self._faults.pop(fact.node, None)
                self._detected.pop(fact.node, None)
            case "GROUP_ASSIGNED":
                self._assigned(fact)
            case "DISK_ONLINE":
                self._end_phase(fact, "reservation")
            case "VM_ONLINE":
                self._end_phase(fact, "start")
            case "CLIENT":
                self._end_phase(fact, "client")
            case _:
                pass

    def _failed(self, node: int, at: int) -> None:
        self._faults[node] = at
        for failover in self._groups.values():
            if failover.previous == node and 0 <= failover.instants["decision"] - at < MAX_FAULT_AGE_US:
                failover.instants.setdefault("fault", at)

    def _assigned(self, fact: RecordedFact) -> None:
        name, at = fact.about.get("group", ""), fact.wall_us
        before = self._groups.get(name)
        previous = 0 if before is None else before.owner
        known = {"fault": self._faults.get(previous), "detection": self._detected.get(previous)}
        instants = {part: when for part, when in known.items() if when is not None and at - when < MAX_FAULT_AGE_US}
        owner, fencing_token = fact.number("owner"), fact.number("fencing_token")
        self._groups[name] = _Failover(previous, owner, fencing_token, {**instants, "decision": at})

    def _end_phase(self, fact: RecordedFact, part: str) -> None:
        failover = self._groups.get(fact.about.get("group", ""))
        if failover is not None and failover.fencing_token == fact.number("fencing_token"):
            failover.instants.setdefault(part, fact.wall_us)

    def latest(self, group: str) -> FailoverTiming | None:
        """Return the timing of a group's latest failover, or None if none was recorded."""
        failover = self._groups.get(group)
        if failover is None:
            return None
        instants = dict(failover.instants)
        if instants.get("fault", 0) > instants.get("detection", instants["decision"]):
            del instants["fault"]  # the monitor noticed the fault later than the cluster did
        ordered = sorted(instants.items(), key=lambda part: part[1])
        parts = {name: round((at - before) / 1000, 1) for (_, before), (name, at) in itertools.pairwise(ordered)}
        return {
            "group": group,
            "fencing_token": failover.fencing_token,
            "owner": failover.owner,
            "began_us": ordered[0][1],
            "parts": parts,
        }
