"""A guest network without a lab, and QEMU attached to it."""

import asyncio
import contextlib
from collections.abc import AsyncIterator

import grpc.aio
import pytest

from model.cluster.vocabulary import FencingToken, NodeId
from model.vms.guest_network import FloatingAddress
from node.net import vm_network
from node.net.link_faults import LinkFaults, VmLinks
from orchestrator.switch.guests import RealVmNetwork
from orchestrator.switch.routes import Backend
from runtime.process import logs, qemu
from runtime.process.config import GuestNetworkConfig
from runtime.process.ethernet import EthernetSocket
from sim.faults.labs import Plan


class NetworkBench:
    """A switch, and one VmNetwork service with the faults of node 1. Each VM instance has its own fencing token."""

    def __init__(self, guests: GuestNetworkConfig, tasks: asyncio.TaskGroup) -> None:
        self.adapters: dict[int, EthernetSocket] = {}
        self.unplugged: set[str] = set()
        self.faults = LinkFaults(NodeId(1))
        self.server = grpc.aio.server()
        self._tasks = tasks
        self._address = f"127.0.0.1:{self.server.add_insecure_port('127.0.0.1:0')}"
        vm_network.add_to_server(self.server, self._find, self.unplugged, VmLinks(self.faults, Plan(1, 1).definition))
        self.network = RealVmNetwork(guests, {}, self._channel_to, self._moved, logs.get())

    def announce(self, vm: str, token: int, *, node: int = 1, resumed: bool = False) -> EthernetSocket:
        """Make an instance the VM's owner, with port 7 published, and return its adapter."""
        if token not in self.adapters:
            self.adapters[token] = EthernetSocket()
        self.network.follow(vm, Backend(token, node, "", 0), (7,), self._tasks, resumed=resumed)
        return self.adapters[token]

    async def _channel_to(self, _node: int) -> grpc.aio.Channel:
        return grpc.aio.insecure_channel(self._address)

    def _find(self, _vm: str, token: FencingToken) -> EthernetSocket | None:
        return self.adapters.get(token)

    def _moved(self, floating: FloatingAddress, vm: str) -> None:
        pytest.fail(f"{vm} took {floating.address}, but the bench has no floating address")


@contextlib.asynccontextmanager
async def network_bench(guests: GuestNetworkConfig) -> AsyncIterator[NetworkBench]:
    async with asyncio.timeout(120), asyncio.TaskGroup() as tasks:
        bench = NetworkBench(guests, tasks)
        await bench.server.start()
        try:
            yield bench
        finally:
            bench.network.close()
            await bench.server.stop(None)
            for adapter in bench.adapters.values():
                adapter.close()


@contextlib.asynccontextmanager
async def qemu_on(adapter: EthernetSocket, *arguments: str) -> AsyncIterator[None]:
    """Run a QEMU whose network backend `net` is the adapter, and wait until its monitor greets."""
    command = (qemu.PROGRAM, "-nodefaults", "-display", "none", "-qmp", "stdio", *adapter.netdev("net"), *arguments)
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(*command, stdin=pipe, stdout=pipe, pass_fds=[adapter.fd])
    try:
        assert process.stdout is not None
        assert await process.stdout.readline()
        yield
    finally:
        process.kill()
        await process.wait()
