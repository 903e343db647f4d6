"""A cluster's main events, as the console, `hvc log` and the containers' logs show them.

The reports of several nodes about one change are one event, and so are the failures of an attempt that a node repeats.
"""

import itertools
from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from model.cluster.definition import ClusterDefinition

from .brief import headline_of, is_main_event, is_observed_fault, with_node_names
from .event_ids import level_of
from .outages import GroupStateChange
from .recorded import CONNECTION, PROCESS, RecordedFact
from .service_changes import HOST_CHANGED, NOT_SERVED, CheckResults, ServiceChanges

MAX_EVENTS: Final = 5_000
SAME_EVENT_US: Final = 5_000_000
"""Different nodes that report the same change of a peer within this time report one event."""
SAME_MOMENT_US: Final = 250_000
"""The same for what each node says about itself, such as that its path to the array is down."""
SAME_RETRY_US: Final = 120_000_000
"""An attempt that fails again within this time is counted. With Windows Server's timing, retries are seconds apart."""
_IDENTITY: Final = (
    "peer", "group", "resource", "volume", "lun", "route", "path", "network", "fencing_token", "owner", "term",
)  # fmt: skip
"""The attributes that distinguish events of the same kind."""
_RETRIED: Final = frozenset((
    "WITNESS_REFUSED", "WITNESS_NEWER", "WITNESS_CHECK_FAILED", "WITNESS_NOT_ONLINE", "WITNESS_NOT_WON",
    "WITNESS_MISSING", "CLOUD_WITNESS_UNREACHABLE", "CLOUD_WITNESS_BARRED", "JOIN_REFUSED", "PATH_SLOW",
))  # fmt: skip
"""Failed attempts. A change of state is never counted, because its order among the others matters."""
PUBLISHED_PORTS: Final = "Docker may interrupt the published ports while it changes this, which no check here sees"
"""The caveat for a change of a switch's networks. The lab's clients reach the switch directly."""
_OWN_CLIENTS: Final = "its clients may see an outage that other clients do not"
_CONNECTION_CAVEATS: Final = {"switch": PUBLISHED_PORTS, "console": _OWN_CLIENTS, "orchestrator": _OWN_CLIENTS}
_ENDS_RETRIES: Final = frozenset(("WITNESS_HELD", "NODE_UP"))
_FAULTS: Final = frozenset((
    "NODE_DOWN", "NODE_ISOLATED", "NETWORK_DOWN", "NETWORK_PARTITIONED", "INTERFACE_FAILED", "PATH_DOWN", "LINK_DOWN",
    "WITNESS_OFFLINE",
))  # fmt: skip
"""After these facts, a reader wants to know whether the VMs are still served."""


@dataclass(slots=True, eq=False)
class ClusterEvent:
    """One change, with the fact of each node that reported it, oldest first. It has happened `times` times."""

    reports: list[RecordedFact]
    level: str
    headline: str
    reason: str
    definition: ClusterDefinition
    times: int = 1
    is_from_client: bool = False

    @property
    def fact(self) -> RecordedFact:
        """The first report."""
        return self.reports[0]

    def place(self, selected: ClusterDefinition) -> str:
        """Return the words that precede an event of another cluster than the selected one, such as "in APP: "."""
        return "" if self.definition.id == selected.id else f"in {self.definition.name}: "

    @property
    def counted_headline(self) -> str:
        return self.headline if self.times == 1 else f"{self.headline} ({self.times} times since then)"

    @property
    def text(self) -> str:
        """The headline, followed by the reason if there is one."""
        return self.counted_headline + (self.reason and f": {self.reason}")

    @property
    def source(self) -> str:
        """The node that reported the event, the number of such nodes, "client", or "lab" for a process's state."""
        if self.is_from_client:
            return "client"
        if len(self.reports) > 1:
            return f"{len(self.reports)} nodes"
        return self.definition.node_name(self.fact.node) if self.fact.node else "lab"

    @property
    def name(self) -> str:
        """A name that identifies the event in a URL."""
        fact = self.fact
        subject = fact.sequence or "-".join((fact.kind, *fact.about.values()))
        return f"{fact.wall_us}-{fact.node}-{subject}"


class EventList:
    """The latest `limit` events of a cluster, oldest first. `total` also counts those that were dropped."""

    def __init__(self, definition: ClusterDefinition, limit: int = MAX_EVENTS) -> None:
        self.definition = definition
        self.events: deque[ClusterEvent] = deque()
        self.total = 0
        self._limit = limit
        self._services = ServiceChanges()
        self._failed_resources: set[str] = set()
        self._recent: dict[tuple[str | None, ...], ClusterEvent] = {}
        self._retries: dict[tuple[object, ...], tuple[ClusterEvent, int]] = {}  # with the time of the latest

    def add(
        self, fact: RecordedFact, changes: Iterable[GroupStateChange] = (), *, listed: bool = True
    ) -> list[ClusterEvent]:
        """Add a fact, and the `changes` that `Outages` has found in it. Return the events that a log prints now.

        These are the new ones, those with a further report, and one that has happened for the 10th or 100th time.
        Unless the fact is `listed`, only its effects become events.
        """
        if fact.kind in _ENDS_RETRIES:
            self._retries.clear()
        if fact.kind in _FAULTS or is_observed_fault(fact):
            self._services.note_fault(fact.wall_us)
        effects = []
        for change in changes:
            effects += self._services.apply(change, fact, self.definition)
        if fact.kind == "VM_ONLINE" and any(effect.kind == HOST_CHANGED for effect in effects):
            listed = False  # "failed over" or "moved" says it
        found = []
        if fact.kind in _RETRIED:
            found += self._count(fact)
        elif listed and is_main_event(fact) and not self._is_routine_step(fact):
            event = self._merge(fact)
            if len(event.reports) == 1 or "peer" not in fact.about:  # otherwise the report only confirms the first
                found.append(event)
        return [*found, *map(self._service_event, effects)]

    def _is_routine_step(self, fact: RecordedFact) -> bool:
        """Return True if a resource changes state without failing or recovering, as all do with their group."""
        if fact.kind not in ("RESOURCE_CHANGED", "CORE_RESOURCE_CHANGED", "CORE_RESOURCE_FAILED"):
            return False
        resource, state = fact.about["resource"], fact.about.get("state")
        if state == "FAILED" or fact.kind == "CORE_RESOURCE_FAILED":
            self._failed_resources.add(resource)
            return fact.kind == "RESOURCE_CHANGED"  # RESOURCE_FAILED follows
        if state == "ONLINE" and resource in self._failed_resources:
            self._failed_resources.remove(resource)
            return False
        return True

    def add_checks(self, results: CheckResults) -> list[ClusterEvent]:
        """Add what a client has found, and return the new events."""
        return [self._service_event(fact, from_client=True) for fact in self._services.apply_checks(results)]

    def _service_event(self, fact: RecordedFact, *, from_client: bool = False) -> ClusterEvent:
        level = "Warning" if fact.kind == NOT_SERVED else "Information"
        event = ClusterEvent([fact], level, fact.line, fact.reason, self.definition, is_from_client=from_client)
        return self._insert(event)

    def _count(self, fact: RecordedFact) -> list[ClusterEvent]:
        key = (fact.node, fact.kind, fact.reason, fact.about.get("peer"), fact.about.get("path"))
        event, latest_us = self._retries.pop(key, (None, 0))
        if event is None or fact.wall_us - latest_us > SAME_RETRY_US:
            event = self._insert(self._event(fact))
        else:
            event.times += 1
        if len(self._retries) >= self._limit:
            del self._retries[next(iter(self._retries))]
        self._retries[key] = event, fact.wall_us
        is_power_of_ten = str(event.times).rstrip("0") == "1"
        return [event] if is_power_of_ten else []

    def _merge(self, fact: RecordedFact) -> ClusterEvent:
        while self._recent and fact.wall_us - next(iter(self._recent.values())).fact.wall_us > SAME_EVENT_US:
            del self._recent[next(iter(self._recent))]
        key = (headline_of(fact, self.definition), *(fact.about.get(name) for name in _IDENTITY))
        event = self._recent.pop(key, None)
        window_us = SAME_EVENT_US if "peer" in fact.about else SAME_MOMENT_US
        is_recent = event is not None and fact.wall_us - event.fact.wall_us <= window_us
        if event is not None and is_recent and all(report.node != fact.node for report in event.reports):
            event.reports.append(fact)
        else:
            event = self._insert(self._event(fact))
        self._recent[key] = event
        return event

    def _insert(self, event: ClusterEvent) -> ClusterEvent:
        """Add an event in time order. The facts of different nodes may arrive slightly out of order."""
        if len(self.events) == self._limit:
            self.events.popleft()
        newer = itertools.takewhile(lambda other: other.fact.wall_us > event.fact.wall_us, reversed(self.events))
        self.events.insert(len(self.events) - sum(1 for _ in newer), event)
        self.total += 1
        return event

    def _event(self, fact: RecordedFact) -> ClusterEvent:
        headline = headline_of(fact, self.definition)
        if fact.kind in (PROCESS, CONNECTION):
            level = "Fault" if is_observed_fault(fact) else "Information"
            caveat = _CONNECTION_CAVEATS.get(fact.about["process"], "") if fact.kind == CONNECTION else ""
            return ClusterEvent([fact], level, headline, caveat, self.definition)
        level = level_of(fact.kind, fact.event_id).name.capitalize()
        return ClusterEvent([fact], level, headline, with_node_names(fact.reason, self.definition), self.definition)
