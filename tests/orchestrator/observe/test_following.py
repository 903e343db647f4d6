"""`hvc log --follow` prints each fact once, however often it has to reconnect."""

from __future__ import annotations

from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import cast
from unittest.mock import AsyncMock

import pytest

from model.cluster.vocabulary import NodeId
from model.errors import Failure
from model.history.recorded import RecordedFact
from orchestrator.driver.driver import Address, Addresses, Driver, LabMember
from orchestrator.driver.state import ProcessRole, ProcessState
from orchestrator.observe import observer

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
        addresses = [Addresses({NODE: Address("node", 1)} if stream else {}) for stream in STREAMS.values()]
        states = [*[ProcessState.RUNNING] * (len(STREAMS) - 1), ProcessState.DEAD]
        driver = SimpleNamespace(
            definition=SimpleNamespace(name="LAB"),
            initial_definition=SimpleNamespace(name="LAB"),
            addresses=AsyncMock(side_effect=addresses),
            members=AsyncMock(side_effect=[[LabMember("HyperV-1", ProcessRole.NODE, state, NODE)] for state in states]),
        )
        super().__init__(cast("Driver", driver))

    async def facts(
        self, node: NodeId, address: Address, follow: bool = False, start: int = 0
    ) -> AsyncIterator[RecordedFact]:
        for sequence, wall_us in self._streams.pop(0):
            yield RecordedFact(node, sequence, wall_us, 0, "NODE_UP", "", "")


async def test_each_fact_is_followed_once_until_the_lab_stops(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(observer, "RECONNECT_S", 0.0)
    facts = Reconnecting().follow(NODE)
    assert [(await anext(facts)).wall_us for _ in range(5)] == [100, 110, 105, 200, 210]
    with pytest.raises(Failure, match="was stopped"):
        await anext(facts)
