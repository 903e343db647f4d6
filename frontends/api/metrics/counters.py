"""Counts failovers, elections and failures in a lab's facts.

When the console restarts, it first reads the facts that the nodes have stored, so its counters resume at roughly their
previous values.
"""

from __future__ import annotations

import bisect
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from frontends.api.live.failover_timer import FailoverTimer
from model.cluster.definition import ClusterDefinition
from model.history.recorded import RecordedFact
from orchestrator.observe.causes import previous_token

PHASES: Final = ("detection", "decision", "reservation", "start", "client")
"""The phases of a failover, as in the console."""
BOUNDS_S: Final = (0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 25.0, 60.0, 240.0)
"""Bucket limits, ranging from the time of one database commit to the four minutes that a node may stay isolated."""
SETTLED_US: Final = 45_000_000
"""A failover is considered complete this long after the cluster decides on it. The client probe gives up after 30 s."""


@dataclass(slots=True)
class Histogram:
    """A histogram of durations. `counts` has one entry per bucket limit, plus one for larger values."""

    counts: list[int] = field(default_factory=lambda: [0] * (len(BOUNDS_S) + 1))
    sum_s: float = 0.0

    def add(self, seconds: float) -> None:
        """Record a duration."""
        self.counts[bisect.bisect_left(BOUNDS_S, seconds)] += 1
        self.sum_s += seconds

    def buckets(self) -> list[tuple[str, int]]:
        """Return each upper bound with its cumulative count."""
        total, found = 0, []
        for bound, count in zip((*map(str, BOUNDS_S), "+Inf"), self.counts, strict=True):
            total += count
            found.append((bound, total))
        return found


class FactCounters:
    """The counters of one lab. A failover is an unplanned change of owner."""

    def __init__(self, definition: ClusterDefinition) -> None:
        self.failovers: Counter[str] = Counter()
        self.disk_failures: Counter[tuple[str, int]] = Counter()
        """Failure counts, keyed by group and Windows event ID."""
        self.missed: Counter[tuple[int, str]] = Counter()
        """The number of consecutive missed heartbeats that caused a route to go down, keyed by node and network."""
        self.elections = 0
        self.phases: Mapping[str, Histogram] = {phase: Histogram() for phase in PHASES}
        timing = definition.timing()
        self._thresholds: dict[tuple[int, int], int] = {
            (node.id, peer.id): timing.detection_at[node.distance(peer)] // timing.delay
            for node in definition.nodes
            for peer in definition.nodes
        }
        self._disconnected: set[tuple[int, int]] = set()
        """The (node, peer) pairs whose connection broke. Their routes go down without missed heartbeats."""
        self._read = 0
        self._failover_timer = FailoverTimer()
        self._owners: dict[str, int] = {}
        self._moving: dict[str, int] = {}
        """Groups in a planned move, with the fencing token they had before the move."""
        self._ended: dict[str, int] = {}
        """Groups that were taken offline or preempted, with the fencing token at that time."""
        self._open: dict[str, int] = {}
        """Groups whose latest failover is not in the histograms yet, with the time of its decision."""

    def read(self, facts: Sequence[RecordedFact], now_us: int, dropped: int = 0) -> None:
        """Count the facts that are new since the last call. `dropped` is the number of older facts no longer kept."""
        self._count(facts[max(0, self._read - dropped) :])
        self._read = dropped + len(facts)
        for group, decided_us in tuple(self._open.items()):
            timing = self._failover_timer.latest(group)
            if now_us - decided_us > SETTLED_US or (timing is not None and PHASES[-1] in timing["parts"]):
                self._close(group)

    def _count(self, facts: Iterable[RecordedFact]) -> None:
        for fact in facts:
            group = fact.about.get("group", "")
            match fact.kind:
                case "GROUP_ASSIGNED":
                    self._assigned(fact, group)
                case "GROUP_MOVING":
                    self._moving[group] = fact.number("fencing_token")
                case "MIGRATION_ENDED":
                    self._moving.pop(group, None)
                case "NODE_DOWN":
                    self._node_down(fact.number("peer"))
                case "GROUP_PREEMPTED":
                    self._ended[group] = fact.number("fencing_token")
                case "GROUP_REPORTED" if fact.about.get("state") == "OFFLINE":
                    self._ended[group] = fact.number("fencing_token")
                case "DISK_LOST" | "DISK_MISSING":
                    self.disk_failures[group, fact.event_id] += 1
                case "CONNECTION_LOST":
                    self._disconnected.add((fact.node, fact.number("peer")))
                case "ROUTE_UP":
                    self._disconnected.discard((fact.node, fact.number("peer")))
                case "ROUTE_DOWN" if (fact.node, fact.number("peer")) not in self._disconnected:
                    missed = self._thresholds.get((fact.node, fact.number("peer")), 0)
                    self.missed[fact.number("peer"), fact.about.get("route", "")] += missed
                case "LEADER_ELECTED":
                    self.elections += 1
                case _:
                    pass
            self._failover_timer.apply(fact)

    def _assigned(self, fact: RecordedFact, group: str) -> None:
        self._close(group)
        owner, before = fact.number("owner"), self._owners.get(group, 0)
        self._owners[group] = owner
        last = previous_token(fact)
        if before not in (0, owner) and last not in (self._moving.get(group), self._ended.get(group)):
            self.failovers[group] += 1
            self._open[group] = fact.wall_us

    def _node_down(self, node: int) -> None:
        """Cancel the planned moves away from a failed node: those groups now fail over."""
        for group in [group for group in self._moving if self._owners.get(group) == node]:
            del self._moving[group]

    def _close(self, group: str) -> None:
        """Add the phases of a group's latest failover to the histograms."""
        if self._open.pop(group, None) is not None:
            timing = self._failover_timer.latest(group)
            for part, took_ms in timing["parts"].items() if timing is not None else ():
                if part in self.phases:
                    self.phases[part].add(took_ms / 1000)
