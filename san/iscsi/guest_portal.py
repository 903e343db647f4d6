"""The GuestPortal gRPC service, through which the virtual switch passes the iSCSI connections of guests."""

import asyncio
import contextlib
import socket
from collections.abc import AsyncGenerator, AsyncIterator, Mapping, Sequence
from typing import Final

import grpc
import grpc.aio

from hvcluster.v1 import network_pb2, network_pb2_grpc
from model.cluster.vocabulary import LunId
from model.vms.guest_network import ISCSI_PORT, PORTALS, guest_initiator

from .interface import LoginStatus, Opened
from .portal import IscsiTarget, Portals, TcpConnection

SERVICE: Final = network_pb2.DESCRIPTOR.services_by_name["GuestPortal"].full_name
CHUNK_BYTES: Final = 1 << 18


class GuestConnection(TcpConnection):
    """A connection from a known VM. The name that its initiator gives is ignored, so it cannot pose as another."""

    def __init__(self, portals: Portals, vm: str, luns: frozenset[LunId], paths: Sequence[str], path: str) -> None:
        super().__init__(portals, paths.index(path) + 1)
        self.peer = f"VM {vm}"
        self._initiator = guest_initiator(vm)
        self._iscsi_target = IscsiTarget(portals.name, luns)  # also hides LUNs that are presented to everyone
        self._paths = paths

    def knows(self, target: str) -> bool:
        return target == self._iscsi_target.name

    def secrets(self, initiator: str, isid: bytes) -> None:
        """Require no CHAP: the switch has authenticated itself, and vouches for the VM."""

    def addresses(self) -> list[tuple[str, list[tuple[str, int]]]]:
        portals = [(f"{PORTALS[path]}:{ISCSI_PORT}", group) for group, path in enumerate(self._paths, 1)]
        return [(self._iscsi_target.name, portals)]

    def open(self, initiator: str, isid: bytes, group: int, target: str) -> Opened | LoginStatus:
        return self._portals.opened(self, self._initiator, isid, group, self._iscsi_target)


class GuestPortal(network_pb2_grpc.GuestPortalServicer):
    """Serves the VMs in `luns`, with one portal for each of the array's first `paths` paths."""

    def __init__(self, portals: Portals, luns: Mapping[str, frozenset[LunId]], paths: int) -> None:
        self._portals = portals
        self._luns = luns
        self._paths = tuple(PORTALS)[:paths]

    async def Connect(
        self,
        request_iterator: AsyncIterator[network_pb2.PortalData],
        context: grpc.aio.ServicerContext[network_pb2.PortalData, network_pb2.PortalData],
    ) -> AsyncIterator[network_pb2.PortalData]:
        """Serve one connection."""
        requests = aiter(request_iterator)
        first = await anext(requests, network_pb2.PortalData())
        if first.vm not in self._luns or first.path not in self._paths:
            await context.abort(grpc.StatusCode.NOT_FOUND, "the VM has no LUNs, or the array has no such path")
        connection = GuestConnection(self._portals, first.vm, self._luns[first.vm], self._paths, first.path)
        async with contextlib.aclosing(carry(connection, requests)) as replies:
            async for reply in replies:
                yield reply


async def carry(
    connection: TcpConnection, requests: AsyncIterator[network_pb2.PortalData]
) -> AsyncGenerator[network_pb2.PortalData]:
    """Pass a stream to a connection, and yield its replies. A socket pair gives it the flow control of any other."""
    ours, theirs = socket.socketpair()
    reader, writer = await asyncio.open_unix_connection(sock=ours)
    to_target = asyncio.create_task(_copy(requests, writer), name=f"iSCSI of {connection.peer}")
    try:
        await asyncio.get_running_loop().connect_accepted_socket(lambda: connection, theirs)
        with contextlib.suppress(ConnectionError):
            while data := await reader.read(CHUNK_BYTES):
                yield network_pb2.PortalData(data=data)
    finally:
        to_target.cancel()
        writer.transport.abort()


async def _copy(requests: AsyncIterator[network_pb2.PortalData], writer: asyncio.StreamWriter) -> None:
    with contextlib.closing(writer), contextlib.suppress(ConnectionError):
        async for request in requests:
            if writer.is_closing():
                break
            writer.write(request.data)
            await writer.drain()
