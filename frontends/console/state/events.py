"""The events of a monitored lab and its guest clusters."""

import heapq
from collections.abc import Iterator

from frontends.api.live.monitor import LiveLab
from model.history.events import ClusterEvent, EventList


def _lists(lab: LiveLab) -> list[EventList]:
    return [cluster.event_list() for cluster in (lab, *lab.nested.values())]


def newest_events(lab: LiveLab) -> Iterator[ClusterEvent]:
    """Yield the events of a lab and of its guest clusters, newest first."""
    lists = (reversed(event_list.events) for event_list in _lists(lab))
    return heapq.merge(*lists, key=lambda event: event.fact.wall_us, reverse=True)


def event_count(lab: LiveLab) -> int:
    """Return the number of events of a lab and of its guest clusters, including those that were dropped."""
    return sum(event_list.total for event_list in _lists(lab))
