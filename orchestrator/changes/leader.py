"""A rehearsal on the leader of a running cluster."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Sequence

import grpc.aio

from hvcluster.v1 import node_pb2
from model.errors import Exit, Failure
from model.formats import packed_layout
from model.operations import Operation
from model.status.configuration import ClusterConfiguration
from orchestrator.observe.observer import REQUEST_S, Observer
from orchestrator.operate.requests import failure_of, require_leader
from runtime.rpc import operation_codec


class RemoteRehearsal:
    """A `planning.LeaderCopy` that is one gRPC call. Its methods raise Failure if the leader is lost."""

    def __init__(self, call: grpc.aio.StreamStreamCall[node_pb2.RehearsalRequest, node_pb2.RehearsalReply]) -> None:
        self._call = call

    async def configuration(self) -> ClusterConfiguration:
        reply = await self._ask(())
        if not reply.result.ok:
            raise failure_of(reply.result)
        return packed_layout.unpack_as(ClusterConfiguration, reply.configuration)

    async def perform(self, operations: Sequence[Operation]) -> Failure | None:
        try:
            for operation in operations:
                operation.check()
        except Failure as error:
            return error
        reply = await self._ask(operations)
        return None if reply.result.ok else failure_of(reply.result)

    async def _ask(self, operations: Sequence[Operation]) -> node_pb2.RehearsalReply:
        request = node_pb2.RehearsalRequest(operations=map(operation_codec.to_proto, operations))
        with contextlib.suppress(grpc.aio.AioRpcError, asyncio.InvalidStateError, TimeoutError):
            async with asyncio.timeout(REQUEST_S):
                await self._call.write(request)
                reply = await self._call.read()
            if isinstance(reply, node_pb2.RehearsalReply):
                return reply
        raise Failure(Exit.UNREACHABLE, "the leader stopped responding", "see `hvc status`, and try again")


@contextlib.asynccontextmanager
async def rehearsal(observer: Observer) -> AsyncIterator[RemoteRehearsal]:
    """Begin a rehearsal. Raises Failure if the cluster has no leader."""
    await require_leader(observer)
    best = (await observer.poll_leader()).best
    address = None if best is None else (await observer.driver.addresses()).nodes.get(best.leader)
    if address is None:
        raise Failure(Exit.UNREACHABLE, "no node with quorum is responding", "see `hvc status`")
    call = observer.node_stub(address).Rehearse()
    try:
        yield RemoteRehearsal(call)
    finally:
        call.cancel()
