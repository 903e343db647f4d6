"""Counts failovers, elections and failures in a lab's facts.

When the console restarts, it first reads the facts that the nodes have stored, so its counters resume at roughly their
previous values.
"""

import bisect
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from frontends.api.live.playback import FactHistory
from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import US_PER_S
from model.history.bars import TimelineRow
from model.history.recorded import CLIENT, RecordedFact

PHASES: Final = ("detection", "decision", "reservation", "start", "client")
"""The phases of a failover, as in the console."""
BOUNDS_S: Final = (0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 25.0, 60.0, 240.0)
"""Bucket limits, ranging from the time of one database commit to the four minutes that a node may stay isolated."""
SETTLED_US: Final = 45_000_000
"""A failover is considered complete this long after the group is online. The client probe gives up after 30 s."""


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
        self.follow(definition)
        self._disconnected: set[tuple[int, int]] = set()
        """The (node, peer) pairs whose connection broke. Their routes go down without missed heartbeats."""
        self._read = 0
        self._open: dict[str, int] = {}
        """Groups whose latest failover is not in the histograms yet, with the time of its decision."""

    def follow(self, definition: ClusterDefinition) -> None:
        """Count later facts with the heartbeat thresholds of this definition."""
        timing = definition.timing()
        self._thresholds: dict[tuple[int, int], int] = {
            (node.id, peer.id): timing.detection_at[node.distance(peer)] // timing.delay
            for node in definition.nodes
            for peer in definition.nodes
        }

    def read(self, fact_log: FactHistory, now_us: int) -> None:
        """Count the facts that are new since the last call."""
        rows = fact_log.outages.rows
        for fact, changes in fact_log.changes_since(self._read):
            group = fact.about.get("group", "")
            if fact.kind == CLIENT:
                self._close(rows.get(group), fact.wall_us, served=True)
            elif fact.kind == "GROUP_ASSIGNED" and any(change.state.failover for change in changes):
                self._close(rows[group], fact.wall_us)
                self.failovers[group] += 1
                self._open[group] = fact.wall_us
            self._count(fact, group)
        self._read = fact_log.total
        for group in tuple(self._open):
            self._close(rows.get(group), now_us - SETTLED_US)

    def _count(self, fact: RecordedFact, group: str) -> None:
        pair = fact.node, fact.number("peer")
        match fact.kind:
            case "DISK_LOST" | "DISK_MISSING":
                self.disk_failures[group, fact.event_id] += 1
            case "GROUP_REMOVED":  # a later VM with this name starts from zero
                del self.failovers[group]
                self._open.pop(group, None)
                self.disk_failures = Counter({key: n for key, n in self.disk_failures.items() if key[0] != group})
            case "CONNECTION_LOST":
                self._disconnected.add(pair)
            case "ROUTE_UP":
                self._disconnected.discard(pair)
            case "ROUTE_DOWN" if pair not in self._disconnected:
                self.missed[fact.number("peer"), fact.about.get("route", "")] += self._thresholds.get(pair, 0)
            case "LEADER_ELECTED":
                self.elections += 1
            case _:
                pass

    def _close(self, row: TimelineRow | None, at_us: int, *, served: bool = False) -> None:
        """Add a group's open failover to the histograms if it had ended by `at_us`, when a client was `served`."""
        outage = row.outage_at(self._open[row.name]) if row is not None and row.name in self._open else None
        if row is None or outage is None or outage.end_us is None or outage.end_us > at_us:
            return
        del self._open[row.name]
        for part, took_us in (outage.failover_parts() | ({"client": at_us - outage.end_us} if served else {})).items():
            self.phases[part].add(took_us / US_PER_S)
