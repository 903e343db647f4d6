"""The serving side of redirected I/O: forwards peers' SCSI traffic over one of this node's paths.

A peer must belong to this cluster and use its own initiator name, and is accepted only while a local path is up. The
array enforces reservations. When either side of a stream ends, the other is closed.

Over gRPC, messages are forwarded unparsed. If the local path is iSCSI, each peer stream becomes an iSCSI session with
the peer's name and this node's relay port (`relay_over_iscsi`). Commands that are outstanding when the session ends get
no response.
"""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from typing import Any, Final, Protocol

import grpc
import grpc.aio

from hvcluster.v1 import san_pb2, san_pb2_grpc
from model.cluster.definition import ClusterDefinition, initiator_name
from model.cluster.vocabulary import LunId, NodeId, PathName
from model.links.table import LinkKind
from model.storage.scsi import Result, Status, Transport
from model.values import replace
from node.core.owner.redirected_io import path_through
from node.net.link_faults import Direction, LinkFaults
from runtime.iscsi import chap
from runtime.rpc import channels, guard, scsi_codec
from runtime.security import storage
from runtime.security.access import AccessRole

from .grpc_path import Stream
from .initiator import Uplink
from .iscsi_path import IscsiPath
from .path import LOGIN_TIMEOUT_S, PING_DATA, PathDirection, PathLogin, Timeouts

Responses = asyncio.Queue[san_pb2.PathResponse | None]

RELAY_TIMEOUTS: Final = Timeouts(command_s=6_000.0, link_down_s=6_000.0)
"""The longest timeouts that a lab can have. The peer times its own commands, and ends the stream."""


async def relay_over_iscsi(
    login: san_pb2.PathLogin,
    requests: AsyncIterator[san_pb2.PathRequest],
    config: PathLogin,
    loses: Callable[[PathDirection], bool],
) -> AsyncGenerator[san_pb2.PathResponse]:
    """Relay one stream over iSCSI, yielding the login response and then the command results.

    `loses` returns True if a cut drops messages in the given direction.
    """
    if login.relay_grant:
        config = replace(config, credentials=chap.ChapCredentials(storage.RELAY_USER, login.relay_grant))
    responses: Responses = asyncio.Queue()
    up = asyncio.Event()
    path = IscsiPath(
        PathName(login.port), replace(config, initiator=login.initiator), lambda _path, _up: up.set(), RELAY_TIMEOUTS
    )
    session = asyncio.create_task(path.session(LOGIN_TIMEOUT_S), name=f"relay for {login.initiator}")
    session.add_done_callback(lambda _: responses.put_nowait(None))
    tasks: list[asyncio.Task[object]] = [session, asyncio.create_task(up.wait(), name="relayed login")]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        reason = "" if path.up else "the array refused the redirected login"
        yield san_pb2.PathResponse(login=san_pb2.PathLoginAnswer(accepted=path.up, reason=reason), ping=PING_DATA)
        if path.up:
            tasks.append(asyncio.create_task(_pump(requests, path, responses, session, loses), name="relayed commands"))
            while (response := await responses.get()) is not None:
                yield response
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)


async def _pump(
    requests: AsyncIterator[san_pb2.PathRequest],
    path: IscsiPath,
    responses: Responses,
    session: asyncio.Task[bool],
    loses: Callable[[PathDirection], bool],
) -> None:
    """Submit the peer's commands until it disconnects."""
    async for request in requests:
        if loses(PathDirection.OUT):
            continue
        if request.ping:
            path.ping(lambda: responses.put_nowait(san_pb2.PathResponse(ping=PING_DATA)))
        for encoded in request.commands:
            command = scsi_codec.command_from_wire(encoded)
            respond = _responder(encoded.tag, responses)
            if isinstance(command, Result):
                respond(command)
            else:
                path.submit(LunId(encoded.lun), command, respond)
    session.cancel()


def _responder(tag: int, responses: Responses) -> Callable[[Result], None]:
    def respond(result: Result) -> None:
        if result.status is not Status.UNKNOWN:  # UNKNOWN is conveyed by sending no response
            responses.put_nowait(san_pb2.PathResponse(results=[scsi_codec.result_to_wire(tag, result)]))

    return respond


SERVICE: Final = san_pb2.DESCRIPTOR.services_by_name["San"].full_name

Context = grpc.aio.ServicerContext[Any, Any]


class UplinkSource(Protocol):
    """The part of `initiator.Initiator` that provides this node's own paths."""

    def uplink(self) -> Uplink | None: ...


class _RelayRoute:
    """Applies the cuts between a peer and the array to one relayed stream."""

    def __init__(self, sender: str, uplink: Uplink, cuts: LinkFaults) -> None:
        self.uplink = uplink
        self._sender = sender
        self._cuts = cuts
        self._has_gap = False

    def drops(self, direction: PathDirection) -> bool:
        """Return True if a cut drops the message at hand. `direction` is from the peer's point of view."""
        ours = Direction.IN if direction is PathDirection.OUT else Direction.OUT
        dropped = self.uplink.loses(direction) or self._cuts.loses(LinkKind.PEERS, self._sender, ours)
        self._has_gap = self._has_gap or dropped
        return dropped

    def passes(self, response: san_pb2.PathResponse) -> bool:
        """Return True if a response reaches the peer. As in a real stream, no ping overtakes a lost message."""
        return not self.drops(PathDirection.IN) and not (response.ping and self._has_gap)


class Relay(san_pb2_grpc.SanServicer):
    """Relays I/O for peers that have no direct path to the array."""

    def __init__(
        self, definition: Callable[[], ClusterDefinition], local: NodeId, uplinks: UplinkSource, cuts: LinkFaults
    ) -> None:
        self._port = path_through(local)
        self._definition = definition
        self._local = local
        self._uplinks = uplinks
        self._cuts = cuts

    async def Path(
        self, request_iterator: AsyncIterator[san_pb2.PathRequest], context: Context
    ) -> AsyncIterator[san_pb2.PathResponse]:
        """Relay one peer's stream, starting with its login."""
        first = await anext(request_iterator, None)
        if first is None:
            return
        if (caller := guard.caller()) is not None and caller.initiator != first.login.initiator:
            await guard.refuse(context, f"a login in the name of {first.login.initiator[:80]}")
        peers = (node for node in self._definition().nodes if node.id != self._local)
        sender = next((str(node.id) for node in peers if initiator_name(node.name) == first.login.initiator), None)
        if sender is None or first.login.port != self._port:
            reason = f"this node relays only port {self._port}, and only for other nodes of its cluster"
            yield san_pb2.PathResponse(login=san_pb2.PathLoginAnswer(accepted=False, reason=reason))
            return
        uplink = self._uplinks.uplink()
        if uplink is None:
            reason = "this node has no direct path to the array"
            yield san_pb2.PathResponse(login=san_pb2.PathLoginAnswer(accepted=False, reason=reason))
            return
        route = _RelayRoute(sender, uplink, self._cuts)
        if route.drops(PathDirection.OUT) or route.drops(PathDirection.IN):
            return  # the login or its response is lost
        if uplink.config.transport is Transport.ISCSI:
            relayed = relay_over_iscsi(first.login, request_iterator, uplink.config, route.drops)
            async with contextlib.aclosing(relayed) as responses:
                async for result in responses:
                    if not uplink.up():
                        return
                    if route.passes(result):
                        yield result
            return
        channel = channels.channel(
            *uplink.config.address, AccessRole.ARRAY.value, connect_ms=int(LOGIN_TIMEOUT_S * 1000)
        )
        call: Stream = san_pb2_grpc.SanStub(channel).Path()
        pump: asyncio.Task[None] | None = None
        try:
            async with asyncio.timeout(LOGIN_TIMEOUT_S):
                await call.write(first)
            pump = asyncio.create_task(self._forward_requests(request_iterator, call, route), name=f"relay of {sender}")
            while isinstance(response := await call.read(), san_pb2.PathResponse):
                if not uplink.up():
                    return
                if route.passes(response):
                    yield response
        except asyncio.CancelledError:
            task = asyncio.current_task()
            if task is None or task.cancelling():
                raise  # the peer disconnected
            await context.abort(grpc.StatusCode.UNAVAILABLE, "this node lost its path to the array")
        except TimeoutError, grpc.aio.AioRpcError, asyncio.InvalidStateError:
            await context.abort(grpc.StatusCode.UNAVAILABLE, "the array is not responding to this node either")
        finally:
            if pump is not None:
                pump.cancel()
                await asyncio.wait((pump,))
            call.cancel()
            await channel.close()

    async def _forward_requests(
        self, requests: AsyncIterator[san_pb2.PathRequest], call: Stream, route: _RelayRoute
    ) -> None:
        """Forward the peer's requests until either side closes."""
        try:
            async for request in requests:
                if not route.uplink.up():
                    break
                if not route.drops(PathDirection.OUT):
                    await call.write(request)
        except grpc.aio.AioRpcError, asyncio.InvalidStateError:
            pass  # the array closed the stream; the response reader also sees that
        finally:
            call.cancel()


def add_to_server(server: grpc.aio.Server, relay: Relay) -> None:
    """Register the San service for peers."""
    san_pb2_grpc.add_SanServicer_to_server(relay, server)
