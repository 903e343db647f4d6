"""Redirected I/O as its carrier sees it: paths of other nodes to the array, passed on over a path of this node.

Only nodes of this cluster are let through, only under their own name, and only over a path that is up. What they may do
is decided by the array. When one side of a stream ends, the other one does.

Over gRPC the messages are passed on unread. Where this node's own path is iSCSI, each stream of another node becomes
one iSCSI session, under that node's name and the port of this carrier (`carry`). What was outstanding when it ends is
unknown to whoever asked.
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
    """Carry one stream over iSCSI; yields its answers, first to its login. `loses`: what goes that way is lost."""
    if loses(Lost.OUT):
        await asyncio.Event().wait()  # the login never arrives: only the other node ends this
    answers: Answers = asyncio.Queue()
    up = asyncio.Event()
    path = IscsiPath(
        PathName(login.port), replace(line, initiator=login.initiator), lambda _path, _up: up.set(), Patience()
    )
    session = asyncio.create_task(path.session(), name=f"carries {login.initiator}")
    session.add_done_callback(lambda _: answers.put_nowait(None))
    tasks: list[asyncio.Task[object]] = [session, asyncio.create_task(up.wait(), name="carried login")]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        reason = "" if path.up else "the array does not let the other node in"
        yield san_pb2.PathResponse(login=san_pb2.PathLoginAnswer(accepted=path.up, reason=reason))
        if path.up:
            tasks.append(asyncio.create_task(_pump(requests, path, answers, session, loses), name="carried commands"))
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
    """Hand on what the other node sends, until it leaves."""
    async for request in requests:
        if loses(Lost.OUT):
            continue
        for wire in request.commands:
            command = scsi_codec.command_from_wire(wire)
            answer = _answer(wire.tag, answers)
            if isinstance(command, Result):
                answer(command)
            elif isinstance(command, GetLbaStatus | Unmap):  # no node sends these, and not every path carries them
                answer(scsi_codec.INVALID_OPCODE)
            else:
                path.submit(LunId(wire.lun), command, answer)
    session.cancel()


def _answer(tag: int, answers: Answers) -> Callable[[Result], None]:
    def answer(result: Result) -> None:
        if result.status is not Status.UNKNOWN:  # UNKNOWN is told by not answering
            answers.put_nowait(san_pb2.PathResponse(results=[scsi_codec.result_to_wire(tag, result)]))

    return answer


SERVICE: Final = san_pb2.DESCRIPTOR.services_by_name["San"].full_name
LOGIN_TIMEOUT_S: Final = 1.0

Context = grpc.aio.ServicerContext[Any, Any]


class Ways(Protocol):
    """This node's own paths: `initiator.Initiator`."""

    def way(self) -> Way | None: ...


class Relay(san_pb2_grpc.SanServicer):
    """Carries the paths of nodes that have none of their own."""

    def __init__(self, definition: ClusterDefinition, me: NodeId, ways: Ways, cuts: Cuts) -> None:
        self._port = path_through(me)
        self._nodes = {initiator_name(node.name): str(node.id) for node in definition.nodes if node.id != me}
        self._ways = ways
        self._cuts = cuts

    async def Path(
        self, request_iterator: AsyncIterator[san_pb2.PathRequest], context: Context
    ) -> AsyncIterator[san_pb2.PathResponse]:
        """One stream of another node, from its login on."""
        first = await anext(request_iterator, None)
        if first is None:
            return
        sender = self._nodes.get(first.login.initiator)
        if sender is None or first.login.port != self._port:
            reason = f"this node carries {self._port} for the other nodes of its cluster, and nothing else"
            yield san_pb2.PathResponse(login=san_pb2.PathLoginAnswer(accepted=False, reason=reason))
            return
        way = self._ways.way()
        if way is None:
            reason = "this node has no path to the array itself"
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
                raise  # the node that is carried for has left
            await context.abort(grpc.StatusCode.UNAVAILABLE, "this node's own way to the array is gone")
        except (TimeoutError, grpc.aio.AioRpcError, asyncio.InvalidStateError):
            await context.abort(grpc.StatusCode.UNAVAILABLE, "the array does not answer this node either")
        finally:
            if pump is not None:
                pump.cancel()
                await asyncio.wait((pump,))
            call.cancel()
            await channel.close()

    def _losses(self, sender: str, way: Way) -> Callable[[Lost], bool]:
        """What is lost between the other node and the array, seen from that node."""
        ours = {Lost.OUT: Direction.IN, Lost.IN: Direction.OUT}
        return lambda lost: way.loses(lost) or self._cuts.loses(Wire.PEER, sender, ours[lost])

    async def _requests(
        self, requests: AsyncIterator[san_pb2.PathRequest], call: Stream, sender: str, way: Way
    ) -> None:
        """Pass on what the node sends until either side ends."""
        try:
            async for request in requests:
                if not way.up():
                    break
                await self._pass(call, request, sender, way)
        except (grpc.aio.AioRpcError, asyncio.InvalidStateError):
            pass  # the array has ended it, which the reader of its answers sees as well
        finally:
            call.cancel()

    async def _pass(self, call: Stream, request: san_pb2.PathRequest, sender: str, way: Way) -> None:
        if not way.loses(Lost.OUT) and not self._cuts.loses(Wire.PEER, sender, Direction.IN):
            await call.write(request)


def add_to_server(server: grpc.aio.Server, relay: Relay) -> None:
    """Serve San for the other nodes."""
    san_pb2_grpc.add_SanServicer_to_server(relay, server)
