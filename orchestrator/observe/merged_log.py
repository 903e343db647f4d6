"""The log of a lab and its guest clusters, merged by time, and its main events."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, NamedTuple

from model.cluster.vocabulary import NodeId
from model.errors import Failure
from model.history.events import ClusterEvent, EventList
from model.history.outages import Outages
from model.history.recorded import RecordedFact, in_time_order

from . import records
from .observer import RECONNECT_S, Observer

SETTLE_S: Final = 0.3
"""How long `follow` buffers facts, so that those of different nodes are in time order."""


class LoggedFact(NamedTuple):
    """A fact, and the observer of the cluster that has recorded it."""

    fact: RecordedFact
    cluster: Observer


async def read(clusters: Sequence[Observer]) -> tuple[list[LoggedFact], list[str]]:
    """Return the facts so far, and the names of the nodes whose logs cannot be read. Raises Failure."""
    facts = []
    unread: list[str] = []
    for cluster in clusters:
        found = await records.read(cluster)
        facts += [LoggedFact(fact, cluster) for fact in found.facts]
        unread += map(cluster.driver.definition.node_name, found.unread)
    return _by_time(facts), unread


async def follow(clusters: Sequence[Observer], show: Callable[[list[LoggedFact]], Awaitable[None]]) -> None:
    """Pass all facts to `show`, in batches. Raises Failure, in an exception group, once the hosts are stopped."""
    pending: list[LoggedFact] = []
    arrived = asyncio.Event()

    async def listen(cluster: Observer, node: NodeId) -> None:
        shown_us = latest_us = 0
        while True:
            try:
                async for fact in cluster.follow(node):
                    if fact.wall_us > shown_us:
                        latest_us = fact.wall_us
                        pending.append(LoggedFact(fact, cluster))
                        arrived.set()
            except Failure:
                if cluster.driver.hosts is None or len(clusters) == 1:
                    raise
            shown_us = latest_us  # a guest cluster returns with its VMs
            await asyncio.sleep(RECONNECT_S)

    async with asyncio.TaskGroup() as group:
        for cluster in clusters:
            for node in cluster.driver.definition.nodes:
                group.create_task(listen(cluster, node.id), name=f"facts of {node.name}")
        while True:
            await arrived.wait()
            arrived.clear()
            await asyncio.sleep(SETTLE_S)
            batch = _by_time(pending)
            pending.clear()
            await show(batch)


def _by_time(facts: list[LoggedFact]) -> list[LoggedFact]:
    return sorted(facts, key=lambda logged: in_time_order(logged.fact))


class MainEvents:
    """Turns the batches of a merged log into events."""

    def __init__(self, clusters: Sequence[Observer]) -> None:
        self._lists = {cluster: EventList(cluster.driver.definition) for cluster in clusters}
        self._outages = {cluster: Outages(cluster.driver.definition) for cluster in clusters}

    async def of(self, batch: list[LoggedFact]) -> list[ClusterEvent]:
        """Return the events to print for the next batch."""
        for cluster in {logged.cluster for logged in batch if self._assigns_unknown_group(logged)}:
            with contextlib.suppress(Failure):
                await cluster.poll()  # which updates the definition
            self._lists[cluster].definition = cluster.driver.definition
            self._outages[cluster].add_groups(cluster.driver.definition)
        events = []
        for fact, cluster in batch:
            events += self._lists[cluster].add(fact, self._outages[cluster].apply(fact))
        return list(dict.fromkeys(events))

    def _assigns_unknown_group(self, logged: LoggedFact) -> bool:
        fact = logged.fact
        return fact.kind == "GROUP_ASSIGNED" and fact.about["group"] not in self._outages[logged.cluster].rows
