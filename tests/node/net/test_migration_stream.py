"""A memory stream that fails gives a reason that an operator can act on."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import grpc
import grpc.aio
import pytest

from hvcluster.v1 import consensus_pb2, consensus_pb2_grpc
from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import FencingToken, NodeId
from model.links.bandwidth import MigrationBandwidth
from model.links.impairment import Impairment
from model.links.table import LinkKind
from node.core.interface.effects import SendMemory
from node.core.interface.routes import NO_MIGRATION_NETWORK
from node.net import migration_stream
from node.net.codec import KnownNodes
from node.net.link_faults import LinkFaults
from tests.node.net.link_faults import routes_to, set_fault

ONE, TWO = NodeId(1), NodeId(2)


class Target:
    """Reads one chunk, and then stalls or ends the call. On a slow link, it reads them all."""

    def __init__(self, fault: str) -> None:
        self._fault = fault

    async def Copy(
        self, chunks: AsyncIterator[consensus_pb2.MemoryChunk], context: Any
    ) -> consensus_pb2.MemoryCopied | None:
        if self._fault == "slow":
            return consensus_pb2.MemoryCopied(bytes=sum([len(chunk.data) async for chunk in chunks]))
        await anext(chunks)
        if self._fault == "abort":
            await context.abort(grpc.StatusCode.UNAVAILABLE, "going down")
        await asyncio.Event().wait()
        return None

    Migrate = Copy


async def copy_with(fault: str, size: int = 64 << 20) -> tuple[bool, str]:
    server = grpc.aio.server()
    target: Any = Target(fault)
    consensus_pb2_grpc.add_MemoryServicer_to_server(target, server)
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    cuts = LinkFaults(NodeId(1))
    if fault == "cut":
        set_fault(cuts, LinkKind.PEERS, str(TWO), "out")
    if fault in ("slow", "route lost"):
        set_fault(cuts, LinkKind.BUS, "A", "out", Impairment(bytes_per_s=1000))
    routes = routes_to(TWO, port)
    if fault == "route lost":
        asyncio.get_running_loop().call_later(0.1, routes.clear)
    bandwidth = MigrationBandwidth(ClusterDefinition("c", "c", ()))
    streams = migration_stream.MemoryStreams(routes, KnownNodes("c", ONE, frozenset({ONE, TWO})), cuts, bandwidth)
    result = asyncio.Future[tuple[bool, str]]()
    streams.send(SendMemory(1, TWO, "D1", size, FencingToken(1), 1), lambda ok, why: result.set_result((ok, why)))
    try:
        return await result
    finally:
        await streams.close()
        await server.stop(None)


def test_stalled_stream_says_for_how_long(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(migration_stream, "STALL_S", 0.2)
    ok, reason = asyncio.run(copy_with("stall"))
    assert not ok
    assert reason.startswith("the transfer made no progress for 0.2 s")


def test_stream_on_a_slow_link_outlasts_the_limit_on_stalls(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(migration_stream, "STALL_S", 2.0)
    assert asyncio.run(copy_with("slow", size=2100)) == (True, "2100 of 2100 bytes arrived")


def test_stream_ends_with_its_route() -> None:
    assert asyncio.run(copy_with("route lost")) == (False, NO_MIGRATION_NETWORK)


def test_cut_link_is_not_reported_as_a_cancellation() -> None:
    assert asyncio.run(copy_with("cut")) == (False, "the link is cut")


def test_stream_that_the_target_ends_is_not_an_internal_error() -> None:
    """gRPC keeps the target's status only if it arrives between two writes."""
    ok, reason = asyncio.run(copy_with("abort"))
    assert not ok
    assert reason.startswith(("the connection was lost", "the target is unreachable (going down)"))
