"""Streams VM memory to peers in bounded chunks, on the best network for live migration.

For a real VM, the bytes are QEMU's migration stream. For any other VM they are filler, and only their complete arrival
matters. Each stream serves one SendMemory effect and ends with a response, a stall, the loss of its route or a
cancellation by the core. A slow link only makes it slow.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Iterator
from typing import Any, Final, TypeAlias

import grpc
import grpc.aio

from hvcluster.v1 import consensus_pb2, consensus_pb2_grpc
from model.cluster.vocabulary import US_PER_S, FencingToken, NodeId
from model.formats import canonical_json
from model.links.bandwidth import MigrationBandwidth
from model.links.impairment import HEADER_BYTES, Traffic
from model.links.table import Hop, LinkKind, call_hops, way_back
from model.vms.real_machine import RealMachine
from node.core.interface.effects import SendMemory
from node.core.interface.routes import NO_MIGRATION_NETWORK
from node.vm.qemu.drives import SLOTS, PluggedDrive, QemuError
from node.vm.qemu.migration import Arrivals, Departure
from runtime.rpc import channels, guard
from runtime.security.access import node_server_name

from .codec import KnownNodes, Rejected, check_origin
from .link_faults import Direction, LinkFaults
from .routes import PeerRoutes

CHUNK_BYTES: Final = 512 * 1024
"""The chunk size: small enough not to delay heartbeats, but large enough that per-message overhead is negligible."""
STALL_S: Final = 5.0
"""A peer that accepts no chunk for this long is considered unreachable."""
CHECK_EVERY_S: Final = 0.25
"""How often a chunk that waits on a slow link checks whether the link was repaired or lost."""
QEMU_STALL_S: Final = 30.0
"""A real VM's migration fails if it makes no progress for this long. The target's QEMU must also start in this time."""
SERVICE: Final = consensus_pb2.DESCRIPTOR.services_by_name["Memory"].full_name

_PAGES: Final = bytes(CHUNK_BYTES)
_STALL_CAUSES: Final = "check that the target responds, and the network's packet loss and MTU"

_Call: TypeAlias = "grpc.aio.StreamUnaryCall[Any, Any] | grpc.aio.StreamStreamCall[Any, Any]"
_Context: TypeAlias = "grpc.aio.ServicerContext[consensus_pb2.MemoryChunk, consensus_pb2.MemoryCopied]"


class _RouteLost(Exception):
    """The route that the stream uses is down or cut. The argument says which."""


class _Route:
    """The route of one stream. `stall` is its timeout, which moves with every chunk that crosses."""

    def __init__(
        self, routes: PeerRoutes, cuts: LinkFaults, bandwidth: MigrationBandwidth, to: NodeId, *, stall_s: float
    ) -> None:
        self._bandwidth = bandwidth
        self._routes = routes
        self._cuts = cuts
        self._to = to
        self.network = routes.for_migration(to)
        self._hops = call_hops(cuts.node, to, self.network)
        self.stall_s = stall_s
        self.stall = asyncio.timeout(stall_s)

    async def write(self, call: _Call, chunk: consensus_pb2.MemoryChunk) -> None:
        await self._cross(self._hops, len(chunk.data), Traffic.BULK)
        await call.write(chunk)

    async def round_trip(self) -> None:
        """Wait for an impaired link's latency, which a transfer pays once and not for each chunk."""
        await self._cross((*self._hops, *way_back(self._hops)), HEADER_BYTES, Traffic.STREAM)

    async def _cross(self, hops: tuple[Hop, ...], size: int, traffic: Traffic) -> None:
        self._progress()
        rules = self._cuts.shaper.rules
        delay_us = self._cuts.shaper.stream_delay(hops, size, traffic) if rules else 0
        if delay_us is None:
            await asyncio.Event().wait()  # until the timeout
        loop = asyncio.get_running_loop()
        queued_us = self._bandwidth.reserve(self.network, size, round(loop.time() * US_PER_S))
        arrival = loop.time() + max(delay_us or 0, queued_us) / US_PER_S
        while loop.time() < arrival and rules == self._cuts.shaper.rules:
            await asyncio.sleep(min(CHECK_EVERY_S, arrival - loop.time()))
            self._progress()

    def _progress(self) -> None:
        if not self._routes.is_up(self._to, self.network):
            raise _RouteLost(NO_MIGRATION_NETWORK)
        if self._cuts.cuts_any((*self._hops, *way_back(self._hops))):
            raise _RouteLost("the link is cut")
        self.stall.reschedule(asyncio.get_running_loop().time() + self.stall_s)


def _describe_error(error: grpc.aio.AioRpcError) -> str:
    """Return why a stream failed, in words for an operator."""
    if error.code() is grpc.StatusCode.INTERNAL:  # gRPC replaces the status of a call that ends during a write
        return f"the connection was lost, or the target closed it ({_STALL_CAUSES})"
    if error.code() is grpc.StatusCode.UNAVAILABLE:
        return f"the target is unreachable ({error.details()})"
    return error.details() or error.code().name


class MemoryStreams:
    """The outgoing memory streams of this node."""

    def __init__(
        self, routes: PeerRoutes, membership: KnownNodes, cuts: LinkFaults, bandwidth: MigrationBandwidth
    ) -> None:
        self._routes = routes
        self._bandwidth = bandwidth
        self._membership = membership
        self._cuts = cuts
        self._tasks: dict[int, asyncio.Task[None]] = {}

    def send(
        self, effect: SendMemory, callback: Callable[[bool, str], None], departure: Departure | None = None
    ) -> None:
        """Start a stream, from `departure` if the VM is real. `callback` is called exactly once, asynchronously."""
        task = asyncio.create_task(self._send(effect, callback, departure), name=f"memory of {effect.group}")
        self._tasks[effect.token] = task

        def on_done(_: asyncio.Task[None]) -> None:
            if self._tasks.get(effect.token) is task:
                del self._tasks[effect.token]

        task.add_done_callback(on_done)

    def cancel(self, token: int) -> None:
        task = self._tasks.get(token)
        if task is not None:
            task.cancel()

    async def close(self) -> None:
        """Cancel all streams and wait for them to end."""
        tasks = tuple(self._tasks.values())
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _send(
        self, effect: SendMemory, callback: Callable[[bool, str], None], departure: Departure | None
    ) -> None:
        try:
            callback(*await self._stream(effect, departure))
        except asyncio.CancelledError:
            callback(False, "the transfer was cancelled")
            raise

    async def _stream(self, effect: SendMemory, departure: Departure | None) -> tuple[bool, str]:
        stall_s = STALL_S if departure is None else QEMU_STALL_S
        route = _Route(self._routes, self._cuts, self._bandwidth, effect.to, stall_s=stall_s)
        if not route.network:
            return False, NO_MIGRATION_NETWORK
        address = self._routes.address(effect.to, route.network)
        channel = channels.channel(*address, node_server_name(self._membership.cluster_id, effect.to))
        try:
            stub = consensus_pb2_grpc.MemoryStub(channel)
            if departure is not None:
                return True, f"{await self._migrate(stub.Migrate(), route, effect, departure)} bytes arrived"
            # gRPC's own deadline would be reported as an internal error if it passed during a write.
            async with route.stall:
                copied = await self._copy(stub.Copy(), route, effect)
        except grpc.aio.AioRpcError as error:
            return False, _describe_error(error)
        except _RouteLost as error:
            return False, str(error)
        except TimeoutError:
            return False, f"the transfer made no progress for {route.stall_s:g} s ({_STALL_CAUSES})"
        except (QemuError, OSError) as error:
            return False, str(error)
        finally:
            await channel.close()
        return copied == effect.size, f"{copied} of {effect.size} bytes arrived"

    async def _copy(
        self, call: grpc.aio.StreamUnaryCall[Any, consensus_pb2.MemoryCopied], route: _Route, effect: SendMemory
    ) -> int:
        """Send one round of filler, and return the number of bytes that arrived.

        The chunks are written here, because gRPC turns any error of a request iterator into a cancellation.
        """
        with contextlib.suppress(asyncio.InvalidStateError):  # the call has ended, and its result says why
            for chunk in self._chunks(effect):
                await route.write(call, chunk)
            await route.round_trip()
            await call.done_writing()
        return (await call).bytes

    async def _migrate(
        self, call: grpc.aio.StreamStreamCall[Any, Any], route: _Route, effect: SendMemory, departure: Departure
    ) -> int:
        """Send a real VM, and return the number of bytes once the target has loaded it."""
        first = self._first_chunk(effect)
        first.fencing_token = effect.fencing_token
        first.move = effect.move
        first.machine = canonical_json.dump(departure.machine)
        first.boot_failed = departure.boot_failed
        async with route.stall, contextlib.aclosing(departure.stream()) as stream:
            for drive in await departure.drives():
                first.drives.add(slot=drive.slot, disk=drive.disk, sectors=drive.sectors)
            with contextlib.suppress(asyncio.InvalidStateError):  # the call has ended, and the next read says why
                await call.write(first)
                await call.read()  # the target's QEMU is ready
                async for data in stream:
                    await route.write(call, consensus_pb2.MemoryChunk(data=data))
                await route.round_trip()
                await call.done_writing()
            loaded = await call.read()
        if not isinstance(loaded, consensus_pb2.MemoryCopied):
            raise QemuError("the target ended the transfer before it had loaded the VM")
        return loaded.bytes

    def _first_chunk(self, effect: SendMemory) -> consensus_pb2.MemoryChunk:
        return consensus_pb2.MemoryChunk(
            cluster_id=self._membership.cluster_id,
            sender=self._membership.node,
            receiver=effect.to,
            group=effect.group,
        )

    def _chunks(self, effect: SendMemory) -> Iterator[consensus_pb2.MemoryChunk]:
        left, chunk = effect.size, self._first_chunk(effect)
        while left > 0:
            size = min(left, CHUNK_BYTES)
            chunk.data = _PAGES if size == CHUNK_BYTES else _PAGES[:size]
            yield chunk
            left -= size
            chunk = consensus_pb2.MemoryChunk()


class MemoryServer(consensus_pb2_grpc.MemoryServicer):
    """Receives the memory of VMs migrating to this node."""

    def __init__(self, membership: KnownNodes, cuts: LinkFaults, arrivals: Arrivals) -> None:
        self._arrivals = arrivals
        self._membership = membership
        self._cuts = cuts

    async def Copy(
        self, request_iterator: AsyncIterator[consensus_pb2.MemoryChunk], context: _Context
    ) -> consensus_pb2.MemoryCopied:
        """Receive one copy round of a VM's memory."""
        received = 0
        async for chunk in self._checked(request_iterator, context):
            received += len(chunk.data)
        return consensus_pb2.MemoryCopied(bytes=received)

    async def Migrate(
        self, request_iterator: AsyncIterator[consensus_pb2.MemoryChunk], context: _Context
    ) -> AsyncIterator[consensus_pb2.MemoryCopied]:
        """Receive a real VM into a paused QEMU."""
        chunks, copied = self._checked(request_iterator, context), consensus_pb2.MemoryCopied()

        async def data() -> AsyncIterator[bytes]:
            async for chunk in chunks:
                copied.bytes += len(chunk.data)
                yield chunk.data

        first = await anext(chunks, consensus_pb2.MemoryChunk())
        try:
            machine = canonical_json.load(RealMachine, first.machine)
        except canonical_json.Malformed as error:
            await context.abort(grpc.StatusCode.INVALID_ARGUMENT, f"invalid machine: {error}")
        for _, problem, _ in machine.setup.problems():
            await context.abort(grpc.StatusCode.INVALID_ARGUMENT, f"invalid machine: {problem}")
        drives = [PluggedDrive(drive.slot, drive.disk, drive.sectors) for drive in first.drives]
        if len({drive.slot for drive in drives}.intersection(SLOTS)) != len(drives):
            await context.abort(grpc.StatusCode.INVALID_ARGUMENT, "each drive needs a slot of its own")
        try:
            arrival = self._arrivals.admit(first.group, FencingToken(first.fencing_token), first.move, machine, drives)
            arrival.qemu.boot.failed = first.boot_failed
            await arrival.ready()
            yield copied
            await arrival.load(data())
        except (QemuError, OSError) as error:
            await context.abort(grpc.StatusCode.ABORTED, str(error))
        yield copied

    async def _checked(
        self, chunks: AsyncIterator[consensus_pb2.MemoryChunk], context: _Context
    ) -> AsyncIterator[consensus_pb2.MemoryChunk]:
        """Yield the chunks. Abort the call if it is not from a peer to this node, or if the link is cut."""
        sender = ""
        async for chunk in chunks:
            if not sender:
                if guard.calling_node(self._membership.cluster_id) not in (None, chunk.sender):
                    await guard.refuse(context, f"a memory stream in the name of node {chunk.sender}")
                problem = self._problem(chunk)
                if problem:
                    await context.abort(grpc.StatusCode.PERMISSION_DENIED, problem)
                sender = str(chunk.sender)
            if self._cuts.loses(LinkKind.PEERS, sender, Direction.IN):
                await context.abort(grpc.StatusCode.UNAVAILABLE, "the link is cut")
            yield chunk

    def _problem(self, chunk: consensus_pb2.MemoryChunk) -> str:
        try:
            check_origin(chunk.cluster_id, chunk.sender, self._membership)
        except Rejected as error:
            return str(error)
        if chunk.receiver != self._membership.node or chunk.sender == self._membership.node:
            return f"addressed to node {chunk.receiver}"
        return ""


def add_to_server(server: grpc.aio.Server, membership: KnownNodes, cuts: LinkFaults, arrivals: Arrivals) -> None:
    """Register the Memory service."""
    consensus_pb2_grpc.add_MemoryServicer_to_server(MemoryServer(membership, cuts, arrivals), server)
