"""An iSCSI portal on loopback that leads to the array over a Fibre Channel or SAS path, which here is gRPC.

The services of roles reach their disks with iSCSI (see `disk_export`). Through this tunnel they can do so on any node,
and with the encryption of a secure lab. Only programs of the lab's owner or of root may connect.
"""

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator
from typing import Final

import grpc.aio

from hvcluster.v1 import network_pb2, network_pb2_grpc
from runtime.process import local_peer
from runtime.process.ports import LOOPBACK
from runtime.rpc import channels
from runtime.security.access import AccessRole

CHUNK_BYTES: Final = 1 << 18


class PortalTunnel:
    """Listens at `address` until `close` is called, and carries each connection in a stream of its own."""

    def __init__(self, array: tuple[str, int]) -> None:
        """Open the socket. Raises OSError."""
        self._array = array
        self._socket = socket.create_server((LOOPBACK, 0))
        self.address: tuple[str, int] = (LOOPBACK, self._socket.getsockname()[1])
        self._relays: set[asyncio.Task[object]] = set()
        self._listening = asyncio.get_running_loop().create_task(self._listen(), name="portal tunnel")

    def close(self) -> None:
        """Stop listening, and end all connections."""
        for task in (self._listening, *self._relays):
            task.cancel()

    async def _listen(self) -> None:
        with self._socket:
            server = await asyncio.start_server(self._serve, sock=self._socket)
            with contextlib.closing(server):
                await asyncio.get_running_loop().create_future()  # until cancelled

    def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.create_task(self._relay(reader, writer), name="iSCSI over gRPC")
        self._relays.add(task)
        task.add_done_callback(self._relays.discard)

    async def _relay(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        # If the array fails, the initiator sees a closed connection, and logs in again.
        with contextlib.suppress(OSError, grpc.aio.AioRpcError):
            async with contextlib.AsyncExitStack() as cleanup:
                cleanup.callback(writer.close)
                if not await asyncio.to_thread(local_peer.is_trusted, writer.get_extra_info("socket")):
                    return
                channel = channels.channel(*self._array, AccessRole.ARRAY.value)
                cleanup.push_async_callback(channel.close)
                call = network_pb2_grpc.NodePortalStub(channel).Connect(_requests(reader))
                cleanup.callback(call.cancel)
                async for reply in call:
                    if writer.is_closing():
                        break
                    writer.write(reply.data)
                    await writer.drain()


async def _requests(reader: asyncio.StreamReader) -> AsyncIterator[network_pb2.PortalData]:
    with contextlib.suppress(OSError):
        while data := await reader.read(CHUNK_BYTES):
            yield network_pb2.PortalData(data=data)
