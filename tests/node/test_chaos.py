"""A node's Chaos service on a real gRPC server."""

from pathlib import Path

import grpc.aio
import pytest

from hvcluster.v1 import chaos_pb2, chaos_pb2_grpc
from model.cluster.vocabulary import NodeId
from model.links.table import LinkKind, LinkRule, LinkTable
from node import chaos
from node.net.link_faults import LinkFaults
from orchestrator.driver.chaos import sync_links
from orchestrator.driver.driver import Address
from runtime.process import ports
from runtime.process.link_store import LinkStore
from runtime.rpc import channels, servers

DEADLINE_S = 20.0


async def served(cuts: LinkFaults, store: LinkStore) -> servers.Served:

    def register(server: grpc.aio.Server) -> None:
        chaos_pb2_grpc.add_ChaosServicer_to_server(
            chaos.ChaosService(cuts, store, lambda vm, _: vm == "D1", lambda _vm, _how: ""), server
        )

    return await servers.serve(register, [chaos.SERVICE], ports.LOOPBACK, 0)


async def test_node_stores_and_applies_only_a_newer_table(tmp_path: Path) -> None:
    cuts = LinkFaults(NodeId(1))
    table = LinkTable(5, (LinkRule(NodeId(1), LinkKind.BUS, ("A",)), LinkRule(NodeId(2), LinkKind.BUS, ("B",))))
    server = await served(cuts, LinkStore(tmp_path))
    address = Address(ports.LOOPBACK, server.port)
    try:
        assert await sync_links(address, "one", table) == table
        assert await sync_links(address, "one", LinkTable(4)) == table
        assert await sync_links(address, "one", LinkTable(6), based_on=4) == table
    finally:
        await server.stop(0)
    assert cuts.cut_ends(LinkKind.BUS) == ("A",)
    assert LinkStore(tmp_path).read() == table


@pytest.mark.parametrize("rule", ['["2"], "impairment": {"loss": 2}', '["2"], "impairment": {"delay_us": -1}', '["x"]'])
async def test_invalid_table_is_rejected_and_changes_nothing(rule: str) -> None:
    cuts = LinkFaults(NodeId(1))
    table = '{"version": 1, "rules": [{"node": 1, "kind": "peers", "ends": ' + rule + "}]}"
    server = await served(cuts, LinkStore())
    try:
        async with channels.channel(ports.LOOPBACK, server.port) as channel:
            stub: chaos_pb2_grpc.ChaosAsyncStub = chaos_pb2_grpc.ChaosStub(channel)
            with pytest.raises(grpc.aio.AioRpcError) as refused:
                await stub.SyncLinks(chaos_pb2.SyncLinksRequest(table=table.encode()), timeout=DEADLINE_S)
            assert refused.value.code() is grpc.StatusCode.INVALID_ARGUMENT
    finally:
        await server.stop(0)
    assert cuts.table == LinkTable()
