"""Our own series, `hvcluster_...`: what no exporter tells of a real cluster."""

from __future__ import annotations

import bisect
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric

from frontends.api.feed.clocks import Clocks
from model.cluster.definition import ClusterDefinition
from model.history.facts import FactKind
from orchestrator.driver.state import Life
from orchestrator.lab.lab import BUS_NAMES
from orchestrator.observe.inventory import NETWORK_PREFIX
from orchestrator.observe.json_views import members
from orchestrator.observe.records import RecordedFact
from orchestrator.observe.snapshot import Snapshot

# ----------------------------------------------------------------------------------------------------------------------
# Counts what the nodes of one lab have recorded, from the first fact that is known on.
#
# A console that is started later reads the records of the nodes first, so that its counters go on about where they
# were.

PHASES: Final = ("detection", "decision", "reservation", "start", "client")
"""The parts of a failover, as the console shows them."""
BOUNDS_S: Final = (0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 25.0, 60.0, 240.0)
"""From one commit of the database to the four minutes for which an isolated node is waited for."""
SETTLED_US: Final = 45_000_000
"""So long after its decision, no part of a failover is waited for any more: clients are asked for 30 s."""


@dataclass(slots=True)
class Histogram:
    """How long something took. `counts`: for each bound, and for what is above them all, how many were within it."""

    counts: list[int] = field(default_factory=lambda: [0] * (len(BOUNDS_S) + 1))
    sum_s: float = 0.0

    def add(self, seconds: float) -> None:
        """One more."""
        self.counts[bisect.bisect_left(BOUNDS_S, seconds)] += 1
        self.sum_s += seconds

    def buckets(self) -> list[tuple[str, int]]:
        """Bounds with how many lay below each, as Prometheus wants them."""
        total, found = 0, []
        for bound, count in zip((*map(str, BOUNDS_S), "+Inf"), self.counts, strict=True):
            total += count
            found.append((bound, total))
        return found


class Tally:
    """The counts of one lab. A failover is a change of owner that nobody asked for."""

    def __init__(self, definition: ClusterDefinition) -> None:
        self.failovers: Counter[str] = Counter()
        self.disk_failures: Counter[tuple[str, int]] = Counter()
        """By group and the product's event id."""
        self.missed: Counter[tuple[int, str]] = Counter()
        """Heartbeats of a node that were missed in a row on a network until its route was given up."""
        self.elections = 0
        self.phases: Mapping[str, Histogram] = {phase: Histogram() for phase in PHASES}
        self._threshold = definition.properties.same_subnet_threshold
        self._gone: set[tuple[int, int]] = set()
        """Nodes and their peers whose connection broke: their routes went down without a heartbeat missed."""
        self._read = 0
        self._clocks = Clocks()
        self._owners: dict[str, int] = {}
        self._moving: dict[str, int] = {}
        """Groups that are being moved, and the generation that ends with it."""
        self._ended: dict[str, int] = {}
        """Groups that were taken offline or gave up their place, and the generation that ended so."""
        self._open: dict[str, int] = {}
        """Groups whose newest failover is not in the histograms yet, and when it was decided."""

    def read(self, facts: Sequence[RecordedFact], now_us: int, dropped: int = 0) -> None:
        """Count the facts that are new since the last call. `dropped`: how many older facts precede `facts`."""
        self._hear(facts[max(0, self._read - dropped) :])
        self._read = dropped + len(facts)
        for group, decided_us in tuple(self._open.items()):
            clock = self._clocks.of(group)
            if now_us - decided_us > SETTLED_US or (clock is not None and PHASES[-1] in clock["parts"]):
                self._close(group)

    def _hear(self, facts: Iterable[RecordedFact]) -> None:
        for fact in facts:
            group = fact.about.get("group", "")
            match fact.kind:
                case "GROUP_ASSIGNED":
                    self._assigned(fact, group)
                case "GROUP_MOVING":
                    self._moving[group] = fact.number("generation")
                case "MIGRATION_ENDED":
                    self._moving.pop(group, None)
                case "NODE_DOWN":
                    self._lost(fact.number("peer"))
                case "GROUP_PREEMPTED":
                    self._ended[group] = fact.number("generation")
                case "GROUP_REPORTED" if fact.about.get("state") == "OFFLINE":
                    self._ended[group] = fact.number("generation")
                case "DISK_LOST" | "DISK_MISSING":
                    self.disk_failures[group, fact.event_id] += 1
                case "CONNECTION_LOST":
                    self._gone.add((fact.node, fact.number("peer")))
                case "ROUTE_UP":
                    self._gone.discard((fact.node, fact.number("peer")))
                case "ROUTE_DOWN" if (fact.node, fact.number("peer")) not in self._gone:
                    self.missed[fact.number("peer"), fact.about.get("route", "")] += self._threshold
                case "LEADER_ELECTED":
                    self.elections += 1
                case _:
                    pass
            self._clocks.hear(fact)

    def _assigned(self, fact: RecordedFact, group: str) -> None:
        self._close(group)
        owner, before = fact.number("owner"), self._owners.get(group, 0)
        self._owners[group] = owner
        last = fact.number("generation") - 1
        if before not in (0, owner) and last not in (self._moving.get(group), self._ended.get(group)):
            self.failovers[group] += 1
            self._open[group] = fact.wall_us

    def _lost(self, node: int) -> None:
        """A node is gone: what it was still moving away fails over now."""
        for group in [group for group in self._moving if self._owners.get(group) == node]:
            del self._moving[group]

    def _close(self, group: str) -> None:
        """Take the parts of a group's newest failover into the histograms: nothing more is expected of it."""
        if self._open.pop(group, None) is not None:
            clock = self._clocks.of(group)
            for part, took_ms in clock["parts"].items() if clock is not None else ():
                if part in self.phases:
                    self.phases[part].add(took_ms / 1000)


# ----------------------------------------------------------------------------------------------------------------------
# The series.

PREFIX: Final = "hvcluster"
DISK_EVENTS: Final = (FactKind.DISK_MISSING.event_id, FactKind.DISK_LOST.event_id)


def up(lab: bool) -> GaugeMetricFamily:
    """Whether there is a lab to tell of; all other series are there only then."""
    return GaugeMetricFamily(f"{PREFIX}_up", "1 while the console follows a lab.", value=int(lab))


def of_look(snapshot: Snapshot) -> Iterator[Metric]:
    """What one look at the lab shows."""
    cluster = snapshot.definition.name
    best = snapshot.best
    yield _one("healthy", "1 while `hvc status --check` finds no problem.", cluster, int(not snapshot.unhealthy()))
    yield _one("quorum_held", "1 while a node knows of a leader that holds quorum.", cluster, int(snapshot.quorum))
    if best is not None:
        yield _one("votes", "Votes that count now.", cluster, best.quorum_row.votes)
        yield _one("votes_needed", "Votes that quorum needs.", cluster, best.quorum_row.needed)
        yield _one("term", "The term of the newest leader.", cluster, best.term)
    scale = snapshot.definition.properties.time_scale
    yield _one("time_scale", "What the product's durations are multiplied with in this lab.", cluster, scale)
    yield from _nodes(snapshot)
    yield from _groups(snapshot)
    running = _gauge("process_running", "1 for a process that runs, 0 for one that is frozen or dead.", "role")
    for member in snapshot.members:
        running.add_metric((member.name, member.role.name.lower()), int(member.life is Life.RUNNING))
    yield running


def _nodes(snapshot: Snapshot) -> Iterator[Metric]:
    leads = _gauge("node_leads", "1 for the node that leads the cluster.")
    lag = _gauge("node_log_lag_entries", "Committed entries of the cluster database that a node does not have yet.")
    routes = _gauge("route_up", "1 while a node hears a peer on a network.", "peer", "network")
    best = snapshot.best
    for node in members(snapshot):
        leads.add_metric((node.name,), int(snapshot.quorum and best is not None and best.leader == node.id))
        answer = snapshot.replies.get(node.id)
        if answer is not None and best is not None:
            lag.add_metric((node.name,), max(0, best.commit - answer.commit))
        for bus, peer, heard in snapshot.routes(node.id):
            routes.add_metric((node.name, snapshot.node_name(peer), f"{NETWORK_PREFIX}{bus}"), int(heard))
    yield from (leads, lag, routes)


def _groups(snapshot: Snapshot) -> Iterator[Metric]:
    wanted = _gauge("group_wanted_online", "1 for a group that should be online.")
    generation = _gauge("group_generation", "How many owners a group has had, one after the other.")
    for row in snapshot.best.groups if snapshot.best is not None else ():
        wanted.add_metric((row.name,), int(row.desired_online))
        generation.add_metric((row.name,), row.generation)
    yield from (wanted, generation)


def of_records(tally: Tally, definition: ClusterDefinition) -> Iterator[Metric]:
    """What the nodes have recorded. Each series is there from the start, for `increase` needs its 0."""
    elections = _counter("elections", "Leaders that were elected.")
    elections.add_metric((definition.name,), tally.elections)
    failovers = _counter("failovers", "Changes of a group's owner that nobody asked for.")
    disks = _counter(
        "disk_failures", "Disks of a group that were missing (1034) or no longer reserved (1038).", "event"
    )
    for group in definition.groups:
        failovers.add_metric((group.name,), tally.failovers[group.name])
        for event in DISK_EVENTS:
            disks.add_metric((group.name, str(event)), tally.disk_failures[group.name, event])
    words = "Heartbeats of a node that were missed in a row until its route was given up."
    missed = _counter("heartbeats_missed", words, "network")
    for node in definition.nodes:
        for bus in BUS_NAMES:
            missed.add_metric((node.name, f"{NETWORK_PREFIX}{bus}"), tally.missed[node.id, bus])
    yield from (elections, failovers, disks, missed)
    phases = HistogramMetricFamily(
        f"{PREFIX}_failover_phase_seconds", "How long each part of a failover took.", labels=("phase",)
    )
    for phase, histogram in tally.phases.items():
        phases.add_metric((phase,), histogram.buckets(), histogram.sum_s)
    yield phases


def of_array(conflicts: Mapping[int, int], uses: Mapping[int, str]) -> Iterator[Metric]:
    """What the array has refused since it was started. `uses`: what each LUN is for."""
    refused = CounterMetricFamily(
        f"{PREFIX}_reservation_conflicts", "Commands that met RESERVATION CONFLICT.", labels=("lun", "use")
    )
    for lun, count in sorted(conflicts.items()):
        refused.add_metric((str(lun), uses.get(lun, "free")), count)
    yield refused


def _gauge(name: str, words: str, *labels: str) -> GaugeMetricFamily:
    return GaugeMetricFamily(f"{PREFIX}_{name}", words, labels=("name", *labels))


def _counter(name: str, words: str, *labels: str) -> CounterMetricFamily:
    return CounterMetricFamily(f"{PREFIX}_{name}", words, labels=("name", *labels))


def _one(name: str, words: str, cluster: str, value: float) -> GaugeMetricFamily:
    family = _gauge(name, words)
    family.add_metric((cluster,), value)
    return family
