"""`hvc log --follow` prints each fact once, however often it has to reconnect."""

import asyncio
import itertools
from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import cast
from unittest.mock import AsyncMock

import pytest

from model.cluster.vocabulary import NodeId
from model.history.recorded import RecordedFact
from orchestrator.driver.driver import Address, Addresses, Driver, LabMember
from orchestrator.driver.state import ProcessRole, ProcessState
from orchestrator.observe import observer
from orchestrator.observe.events import feed
from runtime.process.link_store import wall_clock_us

NODE = NodeId(1)
STREAMS = {
    "before the node has an address": None,
    "first connection": [(1, 100), (2, 110)],
    "after a partition, with the clock set back": [(1, 100), (2, 110), (3, 105)],
    "after a wipe": [(1, 200), (2, 210)],
}
"""The sequence number and the wall clock of each fact that a connection gets."""


class Reconnecting(observer.Observer):
    """Gets STREAMS in turn. After the last one, the lab is stopped."""

    def __init__(self) -> None:
        self._streams = [stream for stream in STREAMS.values() if stream]
        addresses = itertools.chain([Addresses()] * 3, itertools.repeat(Addresses({NODE: Address("node", 1)})))
        driver = SimpleNamespace(
            definition=SimpleNamespace(nodes=[SimpleNamespace(id=NODE, name="HyperV-1")]),
            hosts=None,
            addresses=AsyncMock(side_effect=addresses),
            members=self._members,
        )
        super().__init__(cast("Driver", driver))

    async def _members(self) -> list[LabMember]:
        state = ProcessState.RUNNING if self._streams else ProcessState.DEAD
        return [LabMember("HyperV-1", ProcessRole.NODE, state, NODE)]

    async def facts(
        self, node: NodeId, address: Address, follow: bool = False, start: int = 0, *, earlier: bool = False
    ) -> AsyncIterator[RecordedFact]:
        for sequence, wall_us in self._streams.pop(0) if self._streams else ():
            yield RecordedFact(node, sequence, wall_us, 0, "NODE_UP", "", "")


async def test_each_fact_is_followed_once_until_the_lab_stops(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(feed, "RETRY_S", 0.0)
    facts: list[RecordedFact] = []
    await feed.FactFeed(Reconnecting(), facts.append).follow()
    assert [fact.wall_us for fact in facts[:-1]] == [100, 110, 105, 200, 210]
    assert facts[-1].line == "HyperV-1 is dead"


async def test_feed_is_incomplete_until_a_late_engine_lists_the_death(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(feed, "RETRY_S", 0.0)
    lab, facts = Reconnecting(), list[RecordedFact]()
    engine_has_noticed, is_asked_too_early = asyncio.Event(), asyncio.Event()

    async def members() -> list[LabMember]:
        if len(facts) == 5 and not engine_has_noticed.is_set():
            is_asked_too_early.set()
        state = ProcessState.DEAD if engine_has_noticed.is_set() else ProcessState.RUNNING
        return [LabMember("HyperV-1", ProcessRole.NODE, state, NODE)]

    monkeypatch.setattr(lab.driver, "members", members)
    followed = feed.FactFeed(lab, facts.append)
    async with asyncio.timeout(60), asyncio.TaskGroup() as group:
        group.create_task(followed.follow())
        await is_asked_too_early.wait()
        held_us = followed.complete_until_us()
        await asyncio.sleep(0.01)
        assert followed.complete_until_us() == held_us
        engine_has_noticed.set()
    after_us = wall_clock_us()
    assert facts[-1].line == "HyperV-1 is dead"
    assert followed.complete_until_us() >= after_us
