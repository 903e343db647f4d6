"""The VmNetwork gRPC service, which connects the network adapters of real VMs to the virtual switch."""

import asyncio
from collections.abc import AsyncIterator, Callable, Container, Sequence
from typing import Final, TypeAlias

import grpc
import grpc.aio

from hvcluster.v1 import network_pb2, network_pb2_grpc
from model.cluster.vocabulary import FencingToken
from runtime.process.ethernet import EthernetSocket

from .link_faults import VmLinks

SERVICE: Final = network_pb2.DESCRIPTOR.services_by_name["VmNetwork"].full_name
MAX_ARRIVED: Final = 1024
"""The most delayed frames that wait for the switch. Further ones are lost."""
NETWORK_CHECK_S: Final = 0.5
"""How soon the switch learns that a silent guest has been connected to another network."""

FindAdapter: TypeAlias = Callable[[str, FencingToken], EthernetSocket | None]


class VmNetwork(network_pb2_grpc.VmNetworkServicer):
    """Relays the frames of this node's VMs. Frames to and from the VMs in `unplugged` are dropped."""

    def __init__(self, find_adapter: FindAdapter, unplugged: Container[str], links: VmLinks) -> None:
        self._find_adapter = find_adapter
        self._unplugged = unplugged
        self._links = links

    async def Connect(
        self,
        request_iterator: AsyncIterator[network_pb2.Frames],
        context: grpc.aio.ServicerContext[network_pb2.Frames, network_pb2.Frames],
    ) -> AsyncIterator[network_pb2.Frames]:
        """Exchange frames with one instance of a VM."""
        requests = aiter(request_iterator)
        first = await anext(requests, network_pb2.Frames())
        adapter = self._find_adapter(first.vm, FencingToken(first.fencing_token))
        if adapter is None:
            await context.abort(grpc.StatusCode.NOT_FOUND, "the VM does not run here with this fencing token")
        to_guest = asyncio.create_task(self._deliver(first.vm, requests, adapter), name=f"frames to {first.vm}")
        arrived: asyncio.Queue[Sequence[bytes] | None] = asyncio.Queue()
        from_guest = asyncio.create_task(self._collect(first.vm, adapter, arrived), name=f"frames from {first.vm}")
        watch = asyncio.create_task(self._report_network(first.vm, arrived), name=f"network of {first.vm}")
        try:
            while (frames := await arrived.get()) is not None:
                arrived.task_done()
                yield network_pb2.Frames(frames=frames, network=self._links.network_of(first.vm))
            await from_guest
        finally:
            to_guest.cancel()
            from_guest.cancel()
            watch.cancel()

    async def _report_network(self, vm: str, arrived: asyncio.Queue[Sequence[bytes] | None]) -> None:
        """Cause a message without frames now, and whenever the VM's network has changed."""
        reported = None
        while True:
            if (network := self._links.network_of(vm)) != reported:
                reported = network
                arrived.put_nowait(())
            await asyncio.sleep(NETWORK_CHECK_S)

    async def _collect(self, vm: str, adapter: EthernetSocket, arrived: asyncio.Queue[Sequence[bytes] | None]) -> None:
        """Queue the guest's frames as they leave the link, and then None."""

        def arrive(frames: Sequence[bytes]) -> None:
            if arrived.qsize() < MAX_ARRIVED:
                arrived.put_nowait(frames)

        try:
            async for frames in adapter.receive():
                if vm not in self._unplugged:
                    self._links.send_frames(vm, frames, arrive, outward=True)
                    await arrived.join()  # read no faster than the switch does
        finally:
            arrived.put_nowait(None)

    async def _deliver(self, vm: str, requests: AsyncIterator[network_pb2.Frames], adapter: EthernetSocket) -> None:
        async for request in requests:
            if vm not in self._unplugged and not self._links.are_separated(request.source_vm, vm):
                self._links.send_frames(
                    vm, request.frames, adapter.send, outward=False, source_node=request.source_node
                )


def add_to_server(
    server: grpc.aio.Server, find_adapter: FindAdapter, unplugged: Container[str], links: VmLinks
) -> None:
    """Register the VmNetwork service."""
    network_pb2_grpc.add_VmNetworkServicer_to_server(VmNetwork(find_adapter, unplugged, links), server)
