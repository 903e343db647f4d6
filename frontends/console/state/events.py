"""The events of a monitored lab and its guest clusters."""

from __future__ import annotations

import heapq
from collections.abc import Iterator
from typing import Final
from weakref import WeakKeyDictionary

from frontends.api.live.monitor import LiveLab
from frontends.api.live.playback import FactHistory
from model.history.events import ClusterEvent, EventList
from model.history.recorded import PROCESS

_LISTS: Final[WeakKeyDictionary[FactHistory, tuple[EventList, int]]] = WeakKeyDictionary()
"""The events of each log, and the number of facts that were read for them."""


def events_of(fact_log: FactHistory, *, guest: bool = False) -> EventList:
    """Return the current events of a log. All pages share one list, and each fact is read once.

    A `guest` cluster's list omits the processes that its hosts report too, such as the array.
    """
    events, facts_read = _LISTS.get(fact_log) or (EventList(fact_log.definition), 0)
    for fact, changes in fact_log.changes_since(facts_read):
        if not guest or fact.kind != PROCESS or fact.number("node"):
            events.add(fact, changes)
    _LISTS[fact_log] = events, fact_log.total
    return events


def _lists(lab: LiveLab) -> list[EventList]:
    return [events_of(cluster.fact_log, guest=cluster is not lab) for cluster in (lab, *lab.guests.values())]


def newest_events(lab: LiveLab) -> Iterator[ClusterEvent]:
    """Yield the events of a lab and of its guest clusters, newest first."""
    lists = (reversed(event_list.events) for event_list in _lists(lab))
    return heapq.merge(*lists, key=lambda event: event.fact.wall_us, reverse=True)


def event_count(lab: LiveLab) -> int:
    """Return the number of events of a lab and of its guest clusters, including those that were dropped."""
    return sum(event_list.total for event_list in _lists(lab))
