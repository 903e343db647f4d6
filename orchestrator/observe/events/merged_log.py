"""The log of a lab and its guest clusters, merged by time: every fact, or the main events."""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from typing import Final

from model.cluster.definition import ClusterDefinition
from model.errors import Exit, Failure, first_failure
from model.history.events import ClusterEvent
from model.history.recorded import RecordedFact, in_time_order
from model.history.settled_events import SettledEvents
from orchestrator.observe.observer import Observer
from runtime.process.link_store import wall_clock_us

from . import records
from .feed import RETRY_S, FactFeed

BATCH_S: Final = 0.3
"""How often a followed log is printed. The facts of one batch are in time order."""
POLL_S: Final = 1.0
_REDEFINING: Final = frozenset((
    "VM_CREATED", "ROLE_CREATED", "GROUP_REMOVED", "GROUP_CHANGED", "NODE_UP", "QUORUM_CHANGED", "STORAGE_MOVED",
))  # fmt: skip
"""After these facts, the cluster may have other hosts, groups or disks, or another witness."""


class MergedLog:
    """The log of the hosts, which come first in `clusters`, and of their guest clusters.

    Take what `read` or `follow` has found with `new_events` if `events` is set, and otherwise with `new_facts`.
    """

    def __init__(self, clusters: Sequence[Observer], *, events: bool) -> None:
        self._clusters = clusters
        self._facts: list[tuple[RecordedFact, ClusterDefinition]] = []
        self._events: dict[Observer, SettledEvents] = {}
        for cluster in clusters if events else ():
            self._events[cluster] = SettledEvents(cluster.driver.definition, is_nested=cluster is not clusters[0])
        self._redefined = {cluster: asyncio.Event() for cluster in clusters}
        self._is_following = False
        self._feeds: list[FactFeed] = []

    def new_facts(self) -> list[tuple[RecordedFact, ClusterDefinition]]:
        """Return the nodes' facts since the last call, each with its cluster."""
        facts, self._facts = self._facts, []
        return sorted(facts, key=lambda pair: in_time_order(pair[0]))

    def new_events(self) -> list[ClusterEvent]:
        """Return the events to print since the last call."""
        now_us = None
        if self._is_following:  # one time for all clusters, because a host's death is also the cause in its guests
            now_us = min((feed.complete_until_us() for feed in self._feeds), default=wall_clock_us())
        found = []
        for cluster, events in self._events.items():
            found += events.settle(now_us, cluster.driver.definition)
        return sorted(found, key=lambda event: event.fact.wall_us)

    def _add(self, cluster: Observer, facts: Iterable[RecordedFact]) -> None:
        if self._events:
            self._events[cluster].add(facts)
        else:
            self._facts += [(fact, cluster.driver.definition) for fact in facts if fact.node]

    async def read(self) -> list[str]:
        """Find the facts so far, and return the names of the nodes whose logs cannot be read. Raises Failure."""
        unread: list[str] = []
        for cluster in self._clusters:
            found = await self._read(cluster)
            unread += map(cluster.driver.definition.node_name, found.unread)
        return unread

    async def _read(self, cluster: Observer) -> records.Records:
        found = await records.read(cluster)
        if self._events:
            self._events[cluster].incomplete_until_us = found.incomplete_until_us
        self._add(cluster, found.facts)
        return found

    async def follow(self, show: Callable[[], None], note: Callable[[Failure], None]) -> None:
        """Find all facts, and call `show` regularly. Raises Failure, in an exception group, once the lab is stopped.

        While the lab is unreachable, the log pauses, and `note` gets the reason once.
        """
        self._is_following = True
        try:
            async with asyncio.TaskGroup() as group:
                for cluster in self._clusters:
                    group.create_task(self._follow_cluster(cluster, await self._feed_of(cluster), note))
                while True:
                    show()
                    await asyncio.sleep(BATCH_S)
        finally:
            self._is_following = False
            show()

    async def _feed_of(self, cluster: Observer) -> FactFeed:
        """Find a cluster's facts so far, and return the feed of the later ones."""

        def deliver(fact: RecordedFact) -> None:
            self._add(cluster, [fact])
            if fact.kind in _REDEFINING:
                self._redefined[cluster].set()

        feed = FactFeed(cluster, deliver)
        feed.skip(await self._read(cluster))
        self._feeds.append(feed)
        return feed

    async def _follow_cluster(self, cluster: Observer, feed: FactFeed, note: Callable[[Failure], None]) -> None:
        is_hosts = cluster is self._clusters[0]
        noted_at = None
        while True:
            try:
                await self._follow_feed(cluster, feed)
            except* Failure as failures:
                failure = first_failure(failures)
                if is_hosts and failure.status not in (Exit.UNREACHABLE, Exit.TIMEOUT):
                    raise
                if is_hosts and feed.members is not noted_at:  # the lab has been reachable since the last note
                    noted_at = feed.members
                    note(failure)
            else:
                if is_hosts:
                    cluster.require_running(list(feed.members.values()), "more of the log")
            await asyncio.sleep(RETRY_S)

    async def _follow_feed(self, cluster: Observer, feed: FactFeed) -> None:
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(self._follow_definition(cluster, feed))]
            if self._events:
                tasks.append(group.create_task(feed.check_clients(self._events[cluster].add)))
            await feed.follow()
            for task in tasks:
                task.cancel()

    async def _follow_definition(self, cluster: Observer, feed: FactFeed) -> None:
        redefined = self._redefined[cluster]
        while True:
            redefined.clear()
            polled_us = wall_clock_us()
            snapshot = await cluster.poll()  # which updates the definition
            cluster.require_running(snapshot.members, "more of the log")
            if feed.add_missing_groups(snapshot, polled_us):
                await redefined.wait()
            await asyncio.sleep(POLL_S)
