"""The switch's end of the VmNetwork stream, which carries one guest's frames to and from its owner node."""

import asyncio
import contextlib
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from itertools import groupby
from operator import itemgetter
from typing import Final

import grpc
import grpc.aio

from hvcluster.v1 import network_pb2, network_pb2_grpc
from runtime.process.ethernet import MAX_FRAMES

from . import packets
from .routes import Backend
from .segments import FROM_SWITCH, FrameSource

RETRY_S: Final = 0.5
REPLAYED_FRAMES: Final = 64
"""How many recent frames are sent again after a live migration, because the paused source did not read them.

The guest's TCP discards duplicates. Without them, the hub would retransmit only after a second or more.
"""


class GuestCable:
    """Connects one instance of a VM at a time. Frames are lost if its owner does not read them."""

    def __init__(
        self,
        vm: str,
        channel_to: Callable[[int], Awaitable[grpc.aio.Channel]],
        received: Callable[[str, int, str, Sequence[bytes]], None],
    ) -> None:
        """`channel_to` opens a channel to a node. `received` gets the VM, its node, its network and its frames."""
        self._vm = vm
        self._channel_to = channel_to
        self._received = received
        self._recent: deque[tuple[FrameSource, bytes]] = deque(maxlen=REPLAYED_FRAMES)
        self._waiting: deque[tuple[FrameSource, bytes]] = deque(maxlen=MAX_FRAMES)
        self._wake = asyncio.Event()

    def send(self, frame: bytes, source: FrameSource) -> None:
        """Queue a frame for the guest."""
        if source == FROM_SWITCH or packets.is_tcp(frame):  # a peer's old heartbeat or ARP packet would mislead
            self._recent.append((source, frame))
        self._waiting.append((source, frame))
        self._wake.set()

    def forget(self) -> None:
        """Drop the frames for a guest that no longer runs."""
        self._recent.clear()

    async def connect(self, owner: Backend) -> None:
        """Exchange frames until the owner says that it does not run this instance. Cancel it to disconnect."""
        while True:
            try:
                await self._exchange(owner)
            except grpc.aio.AioRpcError as error:
                if error.code() is grpc.StatusCode.NOT_FOUND:
                    return
            except OSError:
                pass  # the owner has no address while it is down or disconnected
            await asyncio.sleep(RETRY_S)

    async def _exchange(self, owner: Backend) -> None:
        # Each call has its own queue, so that a call that is still ending takes no frames from its successor.
        self._waiting = deque(self._recent, maxlen=MAX_FRAMES)
        self._wake.set()
        self._wake = asyncio.Event()
        async with contextlib.AsyncExitStack() as cleanup:
            channel = await self._channel_to(owner.node)
            cleanup.push_async_callback(channel.close)
            call = network_pb2_grpc.VmNetworkStub(channel).Connect(self._requests(owner, self._waiting, self._wake))
            cleanup.callback(call.cancel)
            async for reply in call:
                self._received(self._vm, owner.node, reply.network, reply.frames)

    async def _requests(
        self, owner: Backend, waiting: deque[tuple[FrameSource, bytes]], wake: asyncio.Event
    ) -> AsyncIterator[network_pb2.Frames]:
        yield network_pb2.Frames(vm=self._vm, fencing_token=owner.fencing_token)
        while waiting is self._waiting:
            batch = list(waiting)
            waiting.clear()
            wake.clear()
            for source, entries in groupby(batch, itemgetter(0)):
                frames = [frame for _, frame in entries]
                yield network_pb2.Frames(source_node=source.node, source_vm=source.vm, frames=frames)
            await wake.wait()
