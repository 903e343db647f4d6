"""A drain that nobody waits for, or that outlasts its request: what is said of it is what the cluster shows."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from types import SimpleNamespace
from typing import cast

import pytest

from hvcluster.v1 import node_pb2
from model.cluster.vocabulary import NodeId
from orchestrator.errors import Exit, Failure
from orchestrator.observe.observer import Observer
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.requests import drain

ONE = NodeId(1)
LATE_S = 0.2
"""How long this cluster takes for an answer: several looks."""


class Cluster:
    """Shows one state of node 1 after the other, and keeps to the last; answers a request late, or not at all."""

    def __init__(self, shown: Iterable[tuple[str, int]], answer: Failure | str | None) -> None:
        self._shown = list(shown)
        self._answer = answer
        self.driver = SimpleNamespace(definition=SimpleNamespace(node_name=lambda node: f"HyperV-{node}"))

    async def snapshot(self) -> Snapshot:
        status, drains = self._shown.pop(0) if len(self._shown) > 1 else self._shown[0]
        row = node_pb2.NodeRow(id=1, drain=status, drains=drains)
        left = node_pb2.GroupRow(name="D1", owner=1, state="ONLINE")
        reply = node_pb2.StatusReply(node=1, leader=1, quorum=True, nodes=[row], groups=[left])
        return Snapshot(self.driver.definition, (), {ONE: reply})

    async def request_with_retry(self, _: node_pb2.OperatorRequest) -> node_pb2.OperatorReply:
        await asyncio.sleep(LATE_S if self._answer is not None else 60)
        if isinstance(self._answer, Failure):
            raise self._answer
        return node_pb2.OperatorReply(ok=True, text=self._answer or "")

    async def until(self, wanted: Callable[[Snapshot], bool], _: str, __: float) -> Snapshot:
        while not wanted(snapshot := await self.snapshot()):
            pass
        return snapshot


async def drained(shown: Iterable[tuple[str, int]], answer: Failure | str | None, wait_s: float | None = None) -> bool:
    """What `drain` makes of such a cluster."""
    return await drain(cast("Observer", Cluster(shown, answer)), ONE, wait_s=wait_s)


async def test_a_refusal_is_heard_while_an_earlier_drain_goes_on() -> None:
    """What is under way is not what was asked for: the answer counts, however late."""
    refusal = Failure(Exit.REFUSED, "node 2 is paused")
    with pytest.raises(Failure, match="node 2 is paused"):
        await drained([("IN_PROGRESS", 1)], refusal, 0)


async def test_nobody_waits_for_a_drain_that_has_begun() -> None:
    """Suspend-ClusterNode -Drain: back as soon as the cluster shows it, and long before the request is answered."""
    assert not await drained([("NOT_INITIATED", 0), ("NOT_INITIATED", 0), ("IN_PROGRESS", 1)], None, 0)


async def test_a_drain_that_outlasts_its_request_is_waited_for() -> None:
    """`hvc drain`: however long it takes, it is over when the node is drained, or when it has failed."""
    under_way = [("NOT_INITIATED", 0), *[("IN_PROGRESS", 1)] * 9]
    assert await drained([*under_way, ("COMPLETED", 1)], None)
    with pytest.raises(Failure, match="no other node could take D1; HyperV-1 stays paused"):
        await drained([*under_way, ("FAILED", 1)], None)
    with pytest.raises(Failure, match="HyperV-1 was resumed before the drain completed"):
        await drained([*under_way, ("NOT_INITIATED", 1)], None)


async def test_a_node_without_vms_is_drained_at_once() -> None:
    """The answer is there before anybody could have seen the drain."""
    assert await drained([("COMPLETED", 1)], "node 1 is paused and drained", 0)
