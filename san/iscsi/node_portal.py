"""The NodePortal gRPC service, through which a node without an iSCSI path passes the sessions of its roles' services.

Such a session logs in like any other, with the node's CHAP secret.
"""

import contextlib
from collections.abc import AsyncIterator
from typing import Final

import grpc.aio

from hvcluster.v1 import network_pb2, network_pb2_grpc

from .guest_portal import carry
from .portal import Portals, TcpConnection

SERVICE: Final = network_pb2.DESCRIPTOR.services_by_name["NodePortal"].full_name


class NodePortal(network_pb2_grpc.NodePortalServicer):
    """Serves connections as the array's first portal would."""

    def __init__(self, portals: Portals) -> None:
        self._portals = portals

    async def Connect(
        self,
        request_iterator: AsyncIterator[network_pb2.PortalData],
        context: grpc.aio.ServicerContext[network_pb2.PortalData, network_pb2.PortalData],
    ) -> AsyncIterator[network_pb2.PortalData]:
        """Serve one connection."""
        connection = TcpConnection(self._portals, 1)
        connection.peer = context.peer()
        async with contextlib.aclosing(carry(connection, request_iterator)) as replies:
            async for reply in replies:
                yield reply
