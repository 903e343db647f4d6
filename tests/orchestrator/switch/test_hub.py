"""The hub of a real VM, between real clients and QEMU guests behind the nodes' VmNetwork service."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from model.cluster.definition import DEFAULT_LINK
from model.links.impairment import Impairment
from model.links.table import LinkKind
from orchestrator.switch.hub import HubPort
from runtime.process.config import GuestNetworkConfig
from runtime.process.connections import ConnectionLimit
from tests.echo_guest import ECHO_IMAGE
from tests.node.net.link_faults import set_fault
from tests.orchestrator.switch.network_bench import NetworkBench, network_bench, qemu_on

pytestmark = [pytest.mark.system, pytest.mark.needs("qemu-system-x86_64")]

GUEST_PORT = 7


@dataclass
class Network:
    """A switch, and its port for the VM's guest."""

    bench: NetworkBench
    port: int

    async def echo(self, data: bytes) -> bytes:
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port)
        with contextlib.closing(writer):
            writer.write(data)
            return await reader.readexactly(len(data))


@contextlib.asynccontextmanager
async def network(folder: Path) -> AsyncIterator[Network]:
    """Yield a network in which the instance with fencing token 1 runs the echo guest."""
    (folder / "disk").write_bytes(ECHO_IMAGE)
    devices = ("-device", "virtio-net-pci,netdev=net,romfile=", "-drive", f"file={folder}/disk,format=raw,if=virtio")
    async with network_bench(GuestNetworkConfig()) as bench, qemu_on(bench.announce("VM", 1), "-m", "32", *devices):
        port = HubPort(lambda: bench.network.backend("VM", GUEST_PORT), lambda: None, ConnectionLimit(64))
        try:
            yield Network(bench, await port.listen("127.0.0.1", 0))
        finally:
            await port.close()


async def test_a_burst_of_clients_reaches_the_guest(tmp_path: Path) -> None:
    async with network(tmp_path) as lab:
        assert await lab.echo(b"x" * 5000) == b"x" * 5000
        messages = [f"client {number}".encode() for number in range(20)]
        assert await asyncio.gather(*map(lab.echo, messages)) == messages


async def test_a_connection_continues_with_the_next_owner_and_the_previous_one_gets_nothing(tmp_path: Path) -> None:
    async with network(tmp_path) as lab:
        reader, writer = await asyncio.open_connection("127.0.0.1", lab.port)
        writer.write(b"one")
        assert await reader.readexactly(3) == b"one"

        lab.bench.adapters[3] = lab.bench.adapters[1]
        lab.bench.announce("VM", 2, resumed=True)
        writer.write(b"two")
        reply = asyncio.ensure_future(reader.readexactly(3))
        assert not (await asyncio.wait([reply], timeout=0.5))[0]

        lab.bench.announce("VM", 3, resumed=True)
        assert await reply == b"two"
        writer.close()


async def test_an_unplugged_guest_replies_only_once_it_is_connected_again(tmp_path: Path) -> None:
    async with network(tmp_path) as lab:
        reader, writer = await asyncio.open_connection("127.0.0.1", lab.port)
        writer.write(b"one")
        assert await reader.readexactly(3) == b"one"
        lab.bench.unplugged.add("VM")
        writer.write(b"two")
        reply = asyncio.ensure_future(reader.readexactly(3))
        assert not (await asyncio.wait([reply], timeout=0.5))[0]
        lab.bench.unplugged.clear()
        assert await reply == b"two"
        writer.close()


async def test_frames_are_delayed_in_both_directions(tmp_path: Path) -> None:
    async with network(tmp_path) as lab:
        assert await lab.echo(b"booted") == b"booted"
        set_fault(lab.bench.faults, LinkKind.NETWORK, DEFAULT_LINK, "both", Impairment(delay_us=200_000))
        began = time.monotonic()
        assert await lab.echo(b"late") == b"late"
        assert time.monotonic() - began > 0.75  # the handshake and the echo each need a round trip
