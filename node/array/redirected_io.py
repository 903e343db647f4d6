"""The serving side of redirected I/O: forwards peers' SCSI traffic over one of this node's paths.

Only nodes of this cluster are accepted, under their own initiator name, and only while a local path is up. The array
enforces reservations. When either side of a stream ends, the other is closed.

Over gRPC, messages are forwarded unparsed. If the local path is iSCSI, each peer stream becomes an iSCSI session with
the peer's name and this node's relay port (`relay_over_iscsi`). Commands outstanding when it ends get no response.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from dataclasses import replace
from typing import Any, Final, Protocol

import grpc
import grpc.aio

from hvcluster.v1 import san_pb2, san_pb2_grpc
from model.cluster.definition import ClusterDefinition, initiator_name
from model.cluster.vocabulary import LunId, NodeId, PathName
from model.storage.scsi import GetLbaStatus, Result, Status, Transport, Unmap
from node.core.owner.redirected_io import path_through
from node.net.wire_faults import Cuts, Direction, Wire
from runtime.rpc import channels, scsi_codec

from .grpc_path import Stream
from .initiator import Way
from .iscsi_path import IscsiPath
from .path import Direction as Lost
from .path import Line, Patience

Answers = asyncio.Queue[san_pb2.PathResponse | None]


async def carry(
    login: san_pb2.PathLogin,
    requests: AsyncIterator[san_pb2.PathRequest],
    line: Line,
    loses: Callable[[Lost], bool],
) -> AsyncGenerator[san_pb2.PathResponse, None]:
    """Relay one stream over iSCSI, yielding the login response and then the command results.

    `loses` returns True if a cut drops messages in the given direction.
    """
    if loses(Lost.OUT):
        await asyncio.Event().wait()  # the login is lost: wait until the peer gives up
    answers: Answers = asyncio.Queue()
    up = asyncio.Event()
    path = IscsiPath(
        PathName(login.port), replace(line, initiator=login.initiator), lambda _path, _up: up.set(), Patience()
    )
    session = asyncio.create_task(path.session(), name=f"relay for {login.initiator}")
    session.add_done_callback(lambda _: answers.put_nowait(None))
    tasks: list[asyncio.Task[object]] = [session, asyncio.create_task(up.wait(), name="relayed login")]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        reason = "" if path.up else "the array refused the redirected login"
        yield san_pb2.PathResponse(login=san_pb2.PathLoginAnswer(accepted=path.up, reason=reason))
        if path.up:
            tasks.append(asyncio.create_task(_pump(requests, path, answers, session, loses), name="relayed commands"))
            while (response := await answers.get()) is not None:
                yield response
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)


async def _pump(
    requests: AsyncIterator[san_pb2.PathRequest],
    path: IscsiPath,
    answers: Answers,
    session: asyncio.Task[bool],
    loses: Callable[[Lost], bool],
) -> None:
    """Submit the peer's commands until it disconnects."""
    async for request in requests:
        if loses(Lost.OUT):
            continue
        for wire in request.commands:
            command = scsi_codec.command_from_wire(wire)
            answer = _answer(wire.tag, answers)
            if isinstance(command, Result):
                answer(command)
            # nodes never send these, and not all transports support them
            elif isinstance(command, GetLbaStatus | Unmap):
                answer(scsi_codec.INVALID_OPCODE)
            else:
                path.submit(LunId(wire.lun), command, answer)
    session.cancel()


def _answer(tag: int, answers: Answers) -> Callable[[Result], None]:
    def answer(result: Result) -> None:
        if result.status is not Status.UNKNOWN:  # UNKNOWN is conveyed by sending no response
            answers.put_nowait(san_pb2.PathResponse(results=[scsi_codec.result_to_wire(tag, result)]))

    return answer


SERVICE: Final = san_pb2.DESCRIPTOR.services_by_name["San"].full_name
LOGIN_TIMEOUT_S: Final = 1.0

Context = grpc.aio.ServicerContext[Any, Any]


class Ways(Protocol):
    """The part of `initiator.Initiator` that provides this node's own paths."""

    def way(self) -> Way | None: ...


class Relay(san_pb2_grpc.SanServicer):
    """Relays I/O for peers that have no direct path to the array."""

    def __init__(self, definition: ClusterDefinition, me: NodeId, ways: Ways, cuts: Cuts) -> None:
        self._port = path_through(me)
        self._nodes = {initiator_name(node.name): str(node.id) for node in definition.nodes if node.id != me}
        self._ways = ways
        self._cuts = cuts

    async def Path(
        self, request_iterator: AsyncIterator[san_pb2.PathRequest], context: Context
    ) -> AsyncIterator[san_pb2.PathResponse]:
        """Relay one peer's stream, starting with its login."""
        first = await anext(request_iterator, None)
        if first is None:
            return
        sender = self._nodes.get(first.login.initiator)
        if sender is None or first.login.port != self._port:
            reason = f"this node relays only port {self._port}, and only for other nodes of its cluster"
            yield san_pb2.PathResponse(login=san_pb2.PathLoginAnswer(accepted=False, reason=reason))
            return
        way = self._ways.way()
        if way is None:
            reason = "this node has no direct path to the array"
            yield san_pb2.PathResponse(login=san_pb2.PathLoginAnswer(accepted=False, reason=reason))
            return
        if way.line.transport is Transport.ISCSI:
            loses = self._losses(sender, way)
            async with contextlib.aclosing(carry(first.login, request_iterator, way.line, loses)) as answers:
                async for answer in answers:
                    if not way.up():
                        return
                    if not loses(Lost.IN):
                        yield answer
            return
        channel = channels.channel(*way.line.address)
        call: Stream = san_pb2_grpc.SanStub(channel).Path()
        pump: asyncio.Task[None] | None = None
        try:
            async with asyncio.timeout(LOGIN_TIMEOUT_S):
                await self._pass(call, first, sender, way)
            pump = asyncio.create_task(self._requests(request_iterator, call, sender, way), name=f"relay of {sender}")
            while isinstance(response := await call.read(), san_pb2.PathResponse):
                if not way.up():
                    return
                if not way.loses(Lost.IN) and not self._cuts.loses(Wire.PEER, sender, Direction.OUT):
                    yield response
        except asyncio.CancelledError:
            task = asyncio.current_task()
            if task is None or task.cancelling():
                raise  # the peer disconnected
            await context.abort(grpc.StatusCode.UNAVAILABLE, "this node lost its path to the array")
        except (TimeoutError, grpc.aio.AioRpcError, asyncio.InvalidStateError):
            await context.abort(grpc.StatusCode.UNAVAILABLE, "the array is not responding to this node either")
        finally:
            if pump is not None:
                pump.cancel()
                await asyncio.wait((pump,))
            call.cancel()
            await channel.close()

    def _losses(self, sender: str, way: Way) -> Callable[[Lost], bool]:
        """Return a check for cuts between the peer and the array, with directions as the peer sees them."""
        ours = {Lost.OUT: Direction.IN, Lost.IN: Direction.OUT}
        return lambda lost: way.loses(lost) or self._cuts.loses(Wire.PEER, sender, ours[lost])

    async def _requests(
        self, requests: AsyncIterator[san_pb2.PathRequest], call: Stream, sender: str, way: Way
    ) -> None:
        """Forward the peer's requests until either side closes."""
        try:
            async for request in requests:
                if not way.up():
                    break
                await self._pass(call, request, sender, way)
        except (grpc.aio.AioRpcError, asyncio.InvalidStateError):
            pass  # the array closed the stream; the response reader also sees that
        finally:
            call.cancel()

    async def _pass(self, call: Stream, request: san_pb2.PathRequest, sender: str, way: Way) -> None:
        if not way.loses(Lost.OUT) and not self._cuts.loses(Wire.PEER, sender, Direction.IN):
            await call.write(request)


def add_to_server(server: grpc.aio.Server, relay: Relay) -> None:
    """Register the San service for peers."""
    san_pb2_grpc.add_SanServicer_to_server(relay, server)
