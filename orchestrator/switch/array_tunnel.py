"""Carries one guest's iSCSI connections from its hub to the array, which learns from the switch whose they are."""

import asyncio
import contextlib
import secrets
import shlex
import socket
import sys
from collections.abc import AsyncIterator, Callable, Sequence
from typing import Final

import grpc.aio

from hvcluster.v1 import network_pb2, network_pb2_grpc
from model.vms.guest_network import ISCSI_PORT, PORTALS
from runtime.process import qemu
from runtime.security.credentials import matches

from . import hand_over

MAX_CONNECTIONS: Final = 32
"""The limit for one guest. Beyond it the oldest is closed, since a guest that restarts leaves its connections open."""
CHUNK_BYTES: Final = 1 << 18


class ArrayTunnel:
    """Receives the connections of one hub process. Start QEMU with `rules` and `environment`, and call `close`."""

    def __init__(self, vm: str, paths: Sequence[str], channel_to_array: Callable[[], grpc.aio.Channel]) -> None:
        """Open the socket. Raises OSError."""
        self._vm = vm
        self._channel_to_array = channel_to_array
        self._tasks: list[asyncio.Task[None]] = []
        # An abstract socket leaves no file behind, but any local user can write to it.
        self._secret = secrets.token_hex(16)
        name = f"hvcluster-hub-{secrets.token_hex(8)}"
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._socket.bind(f"\0{name}")
        asyncio.get_running_loop().add_reader(self._socket, self._accept)
        self.environment = {hand_over.SECRET_VARIABLE: self._secret}
        # The `tcp:` form of guestfwd would join all of the guest's connections into one.
        command = qemu.option(shlex.join([sys.executable, "-I", "-S", hand_over.__file__, name]))
        self.rules = [f"guestfwd=tcp:{PORTALS[path]}:{ISCSI_PORT}-cmd:{command} {path}" for path in paths]

    def close(self) -> None:
        """End all connections."""
        asyncio.get_running_loop().remove_reader(self._socket)
        self._socket.close()
        for task in self._tasks:
            task.cancel()

    def _accept(self) -> None:
        message, descriptors, _, _ = socket.recv_fds(self._socket, 64, 1)
        secret, _, path = message.partition(b" ")
        for descriptor in descriptors:
            if not matches(secret, self._secret):
                socket.close(descriptor)
                continue
            self._tasks = [task for task in self._tasks if not task.done()]
            if len(self._tasks) >= MAX_CONNECTIONS:
                self._tasks.pop(0).cancel()
            relay = self._relay(socket.socket(fileno=descriptor), path.decode())
            self._tasks.append(asyncio.create_task(relay, name=f"iSCSI of {self._vm}"))

    async def _relay(self, guest: socket.socket, path: str) -> None:
        # If the array fails, the guest sees a closed connection, and its initiator logs in again.
        with contextlib.suppress(OSError, grpc.aio.AioRpcError):
            async with contextlib.AsyncExitStack() as cleanup:
                reader, writer = await asyncio.open_connection(sock=guest)
                cleanup.callback(writer.close)
                channel = self._channel_to_array()
                cleanup.push_async_callback(channel.close)
                call = network_pb2_grpc.GuestPortalStub(channel).Connect(self._requests(reader, path))
                cleanup.callback(call.cancel)
                async for reply in call:
                    if writer.is_closing():
                        break
                    writer.write(reply.data)
                    await writer.drain()

    async def _requests(self, reader: asyncio.StreamReader, path: str) -> AsyncIterator[network_pb2.PortalData]:
        yield network_pb2.PortalData(vm=self._vm, path=path)
        with contextlib.suppress(OSError):
            while data := await reader.read(CHUNK_BYTES):
                yield network_pb2.PortalData(data=data)
