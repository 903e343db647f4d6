"""The console's event list: the Windows events and a few other facts, with the reports of several nodes merged."""

from __future__ import annotations

import heapq
import itertools
from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Final
from weakref import WeakKeyDictionary

from frontends.api.live.monitor import LiveLab
from frontends.api.live.playback import FactHistory
from frontends.console.state.items import title
from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import NodeId
from model.formats.counts import count
from model.history.brief import with_node_names
from model.history.event_ids import Level, level_of
from model.history.facts import FactKind
from model.history.recorded import PROCESS, RecordedFact

MAX_EVENTS: Final = 5_000
SAME_EVENT_US: Final = 5_000_000
"""Different nodes that report the same change within this time report one event."""
_IDENTITY: Final = ("peer", "group", "resource", "volume", "lun", "route", "path", "network", "fencing_token", "owner")
"""The attributes that distinguish events of the same kind."""
_HEADLINES: Final = {
    "CLUSTER_CREATED": "A cluster was created",
    "CLUSTER_DESTROYED": "The cluster was destroyed",
    "NODE_DOWN": "{peer} was removed from membership",
    "NODE_UP": "{peer} joined the cluster",
    "NODE_ISOLATED": "{peer} is isolated",
    "NODE_UNREACHABLE": "{peer} is unreachable",
    "VMS_UNMONITORED": "The VMs of {peer} are unmonitored",
    "GROUP_ASSIGNED": "{group} was assigned to {owner}",
    "VM_ONLINE": "{group} is online on {node}",
    "DISK_PREEMPTED": "{node} preempted an old reservation key",
    "LEADER_ELECTED": "{node} is the leader",
    "VOTES_CHANGED": "Votes are now held by {voters}",
    "GROUP_REMOVED": "{group} was removed",
    "VM_RESUMED": "{group} resumed",
    "CHECKPOINT_TAKEN": "A checkpoint of {group} was taken",
    "CHECKPOINT_RESTORED": "{group} is being restored from a checkpoint",
    "CHECKPOINT_FAILED": "A checkpoint operation on {group} failed",
    "STORAGE_MOVING": "The disk of {group} is moving",
    "STORAGE_MOVED": "The disk of {group} has moved",
    "STORAGE_MOVE_FAILED": "The disk of {group} did not move",
}
"""Facts of these kinds are listed even if Windows Server logs no event for them. So are warnings."""


@dataclass(slots=True)
class ClusterEvent:
    """One change, with the fact of each node that reported it, oldest first."""

    reports: list[RecordedFact]
    level: str
    headline: str
    reason: str
    definition: ClusterDefinition

    @property
    def fact(self) -> RecordedFact:
        """The first report."""
        return self.reports[0]

    @property
    def text(self) -> str:
        """The headline, followed by the reason if there is one."""
        return self.headline + (self.reason and f": {self.reason}")

    @property
    def source(self) -> str:
        """The node that reported the event, or the number of such nodes."""
        if len(self.reports) > 1:
            return f"{len(self.reports)} nodes"
        return self.definition.node_name(self.fact.node) if self.fact.node else "console"

    @property
    def name(self) -> str:
        """A name that identifies the event in a URL."""
        return f"{self.fact.wall_us}-{self.fact.node}-{self.fact.sequence or self.fact.about.get('process')}"


class EventList:
    """The latest MAX_EVENTS events of a cluster, oldest first. `total` also counts those that were dropped."""

    def __init__(self, definition: ClusterDefinition) -> None:
        self.events: deque[ClusterEvent] = deque()
        self.total = 0
        self.facts_read = 0
        self._definition = definition
        self._recent: dict[tuple[str | None, ...], ClusterEvent] = {}

    def extend(self, facts: Iterable[RecordedFact]) -> None:
        """Add facts in the order in which they arrived."""
        for fact in facts:
            if fact.kind == "CONNECTION_LOST":
                continue  # NODE_UNREACHABLE follows, with the same reason
            level = level_of(fact.kind, fact.event_id)
            if not (fact.event_id or fact.kind in _HEADLINES or fact.kind == PROCESS or level is Level.WARNING):
                continue
            while self._recent and fact.wall_us - next(iter(self._recent.values())).fact.wall_us > SAME_EVENT_US:
                del self._recent[next(iter(self._recent))]
            key = (str(fact.event_id or fact.kind), *(fact.about.get(name) for name in _IDENTITY))
            event = self._recent.pop(key, None)
            repeated = event is not None and fact.wall_us - event.fact.wall_us <= SAME_EVENT_US
            if event is not None and repeated and all(report.node != fact.node for report in event.reports):
                event.reports.append(fact)
                if fact.kind in _HEADLINES:  # the leader's report may arrive after that of a follower
                    event.headline = self._event(fact, level).headline
            else:
                event = self._event(fact, level)
                self._insert(event)
            self._recent[key] = event

    def _insert(self, event: ClusterEvent) -> None:
        """Add an event in time order. The facts of different nodes may arrive slightly out of order."""
        if len(self.events) == MAX_EVENTS:
            self.events.popleft()
        newer = itertools.takewhile(lambda other: other.fact.wall_us > event.fact.wall_us, reversed(self.events))
        self.events.insert(len(self.events) - sum(1 for _ in newer), event)
        self.total += 1

    def _event(self, fact: RecordedFact, level: Level) -> ClusterEvent:
        about, name = fact.about, self._definition.node_name
        if fact.kind == PROCESS:
            process = name(NodeId(fact.number("node"))) if fact.number("node") else title("process", about["process"])
            label = "Information" if about["state"] == "running" else "Fault"
            return ClusterEvent([fact], label, f"{process} is {about['state']}", "", self._definition)
        peer, owner = (name(NodeId(fact.number(key))) if fact.number(key) else "" for key in ("peer", "owner"))
        if fact.kind in _HEADLINES:
            values = {"peer": peer, "owner": owner or "no node", "group": about.get("group"), "node": name(fact.node)}
            headline = _HEADLINES[fact.kind].format(**values, voters=_voters(fact))
        else:
            kind = FactKind.__members__.get(fact.kind)
            subject = about.get("resource") or about.get("group") or about.get("volume") or peer
            meaning = kind.meaning if kind else fact.kind
            headline = meaning[0].upper() + meaning[1:] + (f" ({subject})" if subject else "")
        reason = with_node_names(fact.reason, self._definition)
        return ClusterEvent([fact], level.name.capitalize(), headline, reason, self._definition)


def _voters(fact: RecordedFact) -> str:
    """Return who votes after a VOTES_CHANGED fact, such as "2 nodes and the witness"."""
    nodes = sum(map(str.isdigit, fact.about.get("nodes", "").split(",")))
    return count(nodes, "node") + (" and the witness" if fact.number("witness") else "")


_LISTS: Final[WeakKeyDictionary[FactHistory, EventList]] = WeakKeyDictionary()


def events_of(fact_log: FactHistory, *, guest: bool = False) -> EventList:
    """Return the current events of a log. All pages share one list, and each fact is read once.

    A `guest` cluster's list omits the processes that its hosts report too, such as the array.
    """
    if fact_log not in _LISTS:
        _LISTS[fact_log] = EventList(fact_log.definition)
    found = _LISTS[fact_log]
    facts = fact_log.since(found.facts_read)
    found.extend(fact for fact in facts if not guest or fact.kind != PROCESS or fact.number("node"))
    found.facts_read = fact_log.total
    return found


def _lists(lab: LiveLab) -> list[EventList]:
    return [events_of(cluster.fact_log, guest=cluster is not lab) for cluster in (lab, *lab.guests.values())]


def newest_events(lab: LiveLab) -> Iterator[ClusterEvent]:
    """Yield the events of a lab and of its guest clusters, newest first."""
    lists = (reversed(event_list.events) for event_list in _lists(lab))
    return heapq.merge(*lists, key=lambda event: event.fact.wall_us, reverse=True)


def event_count(lab: LiveLab) -> int:
    """Return the number of events of a lab and of its guest clusters, including those that were dropped."""
    return sum(event_list.total for event_list in _lists(lab))
