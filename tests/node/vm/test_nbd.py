"""A real VM's image over NBD, with QEMU's tools as clients and a real array behind two paths."""

import asyncio
import contextlib
import random
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path
from signal import SIGKILL

import pytest

from model.cluster.vocabulary import (
    BLOCK_BYTES,
    OWN_LUN_ANCHOR,
    OWN_LUN_OVERHEAD,
    US_PER_S,
    FencingToken,
    NodeId,
    PathName,
)
from model.storage.layers import HEADER_BLOCKS
from model.storage.scsi import Read, Transport
from model.values import replace
from model.vms.real_machine import RealMachine
from node.array.initiator import Initiator
from node.core.disk.interface import PathAllowed
from node.core.vm.interface import Boot, PowerOff
from node.core.vm.vm_core import VmCore
from node.vm.host import VmHost
from node.vm.interface import VmEnvironment
from node.vm.nbd import NbdServer
from node.vm.virtual_machine import VirtualMachine
from runtime.process import ports
from tests.node.vm.served_vm import start_of
from tests.san.san_process import DEADLINE_S, LUN, TARGET, SanProcess, array, host, set_command_timeout

pytestmark = [pytest.mark.system, pytest.mark.needs("qemu-io")]

A, B = PathName("A"), PathName("B")
SIZE = 8 << 20
TOKEN = FencingToken(1)
OLD = b"\x11" * BLOCK_BYTES
HTTP2_PING = bytes.fromhex("000008 06 00 00000000") + bytes(8)


class Delay:
    """A TCP proxy that holds back everything from the first `OLD` block on, as a congested switch would.

    `suffix` follows the delayed data, and must make the array respond even if it ignores that data.
    """

    def __init__(self, port: int, suffix: bytes) -> None:
        self._port = port
        self._suffix = suffix
        self.armed = False
        self.holds, self.release, self.delivered = asyncio.Event(), asyncio.Event(), asyncio.Event()

    async def forward(self, client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        with contextlib.closing(to_client), contextlib.suppress(ConnectionError):
            if self.holds.is_set():
                return  # no new login gets through
            server, to_server = await asyncio.open_connection(ports.LOOPBACK, self._port)
            with contextlib.closing(to_server):
                responses = asyncio.create_task(self._respond(server, to_client), name="responses")
                while data := await client.read(1 << 20):
                    if self.armed and OLD in data:
                        self.holds.set()
                        await self.release.wait()
                        to_server.write(data + self._suffix)
                        await responses
                        self.delivered.set()
                        return
                    to_server.write(data)
                responses.cancel()

    async def _respond(self, server: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        """Forward responses. After the release, return as soon as the array responds or closes the connection."""
        with contextlib.suppress(ConnectionError):
            while (data := await server.read(1 << 20)) and not self.release.is_set():
                if not self.holds.is_set():
                    to_client.write(data)


class Node(VmHost):
    """A host with one real VM, whose image is on an NBD socket and whose path A goes through a `Delay`."""

    def __init__(self, san: SanProcess, delay: Delay, port: int, socket: Path) -> None:
        self.san, self.delay, self.socket = san, delay, socket
        self.online = asyncio.Event()
        kinds = dict.fromkeys((A, B), Transport.ISCSI if san.iscsi_port else Transport.FC)
        paths = {A: (ports.LOOPBACK, port), B: (ports.LOOPBACK, san.iscsi_port or san.port)}
        self.initiator = Initiator("a", paths, TARGET, self._on_path, transports=kinds, command_timeout_s=DEADLINE_S)
        placement, timeout_us = VmEnvironment(NodeId(1), "HyperV-1"), int(DEADLINE_S * US_PER_S)
        super().__init__(
            placement,
            self.initiator.submit,
            on_started=lambda *_: self.online.set(),
            on_stopped=lambda *_: None,
            on_frozen=lambda *_: None,
            on_paused=lambda *_: None,
            on_damage=lambda *_: None,
            on_disks=lambda *_: None,
            disk_timeout_us=timeout_us,
        )
        start = replace(start_of("D1", TOKEN, LUN, paths=()), real=RealMachine(32, 1, ()))
        self.guest = VmCore(start, NodeId(1), disk_timeout_us=timeout_us)
        self.vm = self._machines["D1", TOKEN] = VirtualMachine(self, "D1", self.guest, placement)

    def _on_path(self, path: PathName, up: bool) -> None:
        self.vm.feed(PathAllowed(LUN, path, up))
        if self.initiator.is_up(A) and self.initiator.is_up(B):
            self.vm.feed(Boot())

    async def run(self, *command: str) -> tuple[int | None, str]:
        """Run one of QEMU's tools with the image as its last argument. Return its exit status and output."""
        process = await asyncio.create_subprocess_exec(
            *command,
            f"nbd+unix:///?socket={self.socket}",
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
        )
        async with asyncio.timeout(3 * DEADLINE_S):
            output, _ = await process.communicate()
        return process.returncode, output.decode()

    async def io(self, *commands: str) -> None:
        """Run qemu-io commands, all of which must succeed."""
        status, output = await self.run("qemu-io", "-f", "raw", *(f"--cmd={command}" for command in commands))
        assert (status, "fail" in output) == (0, False), output


@pytest.fixture(params=["fc", "iscsi"])
async def node(tmp_path: Path, request: pytest.FixtureRequest) -> AsyncIterator[Node]:
    async with array(
        tmp_path, iscsi=request.param == "iscsi", blocks=OWN_LUN_OVERHEAD + SIZE // BLOCK_BYTES + 1
    ) as san:
        delay = Delay(san.iscsi_port, b"") if san.iscsi_port else Delay(san.port, HTTP2_PING)
        proxy = await asyncio.start_server(delay.forward, ports.LOOPBACK, 0, limit=1 << 20)
        with tempfile.TemporaryDirectory() as folder, contextlib.closing(proxy):  # a socket's path must be short
            node = Node(san, delay, proxy.sockets[0].getsockname()[1], Path(folder, "disk"))
            paths = asyncio.create_task(node.initiator.run(), name="initiator")
            try:
                await asyncio.wait_for(node.online.wait(), DEADLINE_S)
                with contextlib.closing(NbdServer(node.socket, LUN, SIZE)) as server:
                    server.attach(node.vm.disks)
                    yield node
            finally:
                await node.close()
                paths.cancel()
                await asyncio.wait((paths,))


async def test_image_that_qemu_img_copies_in_parallel_reads_back_from_its_range(node: Node, tmp_path: Path) -> None:
    data, image = random.Random(1).randbytes(SIZE), tmp_path / "image.raw"
    image.write_bytes(data)
    assert await node.run("qemu-img", "convert", "-n", "-W", "-m", "16", "-f", "raw", "-O", "raw", str(image)) == (
        0,
        "",
    )
    compared = await node.run("qemu-img", "compare", "-f", "raw", "-F", "raw", str(image))
    assert compared == (0, "Images are identical.\n")
    async with host("b", node.san) as other:
        assert (await other.execute(Read(OWN_LUN_ANCHOR + HEADER_BLOCKS, 8))).payload == data[: 8 * BLOCK_BYTES]


async def test_unaligned_and_long_requests_work_and_the_end_of_the_image_holds(node: Node) -> None:
    await node.io("write -P 1 0 3M", "write -f -P 2 100 7", "flush", "read -P 2 100 7", "read -P 1 107 2M")
    assert (await node.run("qemu-io", "-f", "raw", f"--cmd=write {SIZE} 512"))[0] == 1


async def test_delayed_copy_of_a_write_cannot_destroy_newer_data(node: Node) -> None:
    node.delay.armed = True
    writing = asyncio.create_task(node.io("write -P 0x11 0 512", "write -P 0x22 0 512"), name="writes")
    await asyncio.wait_for(node.delay.holds.wait(), DEADLINE_S)
    set_command_timeout(node.initiator, A, 0.0)
    await writing
    node.delay.release.set()
    await asyncio.wait_for(node.delay.delivered.wait(), DEADLINE_S)
    await node.io("read -P 0x22 0 512")


async def test_client_sees_no_error_when_the_array_restarts(node: Node) -> None:
    await node.io("write -P 1 0 4k")
    await node.san.end(SIGKILL)
    working = asyncio.create_task(node.io("write -P 2 4k 4k", "read -P 1 0 4k", "read -P 2 4k 4k"), name="client")
    await node.san.start()
    await working


async def test_write_is_not_acknowledged_when_the_vm_is_turned_off(node: Node) -> None:
    node.delay.armed = True
    writing = asyncio.create_task(node.run("qemu-io", "-f", "raw", "--cmd=write -P 0x11 0 512"), name="write")
    await asyncio.wait_for(node.delay.holds.wait(), DEADLINE_S)
    node.vm.feed(PowerOff("turned off"))
    assert (await writing)[0] == 1
    node.delay.release.set()


async def test_client_can_connect_before_the_vm_exists(node: Node) -> None:
    """The destination of a live migration starts QEMU first."""
    node.socket = node.socket.with_name("early")
    with contextlib.closing(NbdServer(node.socket, LUN, SIZE)):
        await node.io("length")
