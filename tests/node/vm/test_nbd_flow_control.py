"""The NBD server's framing and bounds, with a raw client and no array."""

import asyncio
import contextlib
import random
import struct
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from node.core.disk.interface import MAX_TRANSFERS, ReadDisk, Transferred, WriteDisk
from node.vm.disk_requests import DiskRequests
from node.vm.nbd import MAX_REQUEST_BYTES, NbdServer

READ, WRITE, DISCONNECT = 0, 1, 2
GO = bytes(4) + b"IHAVEOPT" + struct.pack(">II6x", 7, 6)
HANDSHAKE_BYTES = 18 + 32 + 34 + 20  # the greeting, the export, its limits and the acknowledgement
REPLY = struct.Struct(">4xIQ")  # error, cookie
DATA = random.Random(1).randbytes(MAX_REQUEST_BYTES)


def request(kind: int, cookie: int, length: int = MAX_REQUEST_BYTES) -> bytes:
    return struct.pack(">I2xHQQI", 0x2560_9513, kind, cookie, 0, length)


async def settle() -> None:
    """Let both ends do all that they can. A Unix socket delivers at once, so this needs turns rather than time."""
    for _ in range(1_000):
        await asyncio.sleep(0)


class RawExport:
    """A server whose requests the test answers."""

    def __init__(self, socket: Path, cleanup: contextlib.ExitStack) -> None:
        self._socket = socket
        self._cleanup = cleanup
        self.server = cleanup.enter_context(contextlib.closing(NbdServer(socket, 1, MAX_REQUEST_BYTES)))
        self.requests: asyncio.Queue[ReadDisk | WriteDisk] = asyncio.Queue()
        self._disks = DiskRequests(self.requests.put_nowait)

    def attach(self) -> None:
        self.server.attach(self._disks)

    async def connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        reader, writer = await asyncio.open_unix_connection(self._socket)
        self._cleanup.callback(writer.close)
        writer.write(GO)
        await reader.readexactly(HANDSHAKE_BYTES)
        return reader, writer

    async def answer(self, count: int) -> None:
        for _ in range(count):
            taken = await self.requests.get()
            assert isinstance(taken, ReadDisk) or taken.data == DATA
            self._disks.complete(Transferred(taken.ticket, DATA if isinstance(taken, ReadDisk) else b""))


@pytest.fixture
async def export() -> AsyncIterator[RawExport]:
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as cleanup:  # a socket's path must be short
        yield RawExport(Path(folder, "disk"), cleanup)
    await settle()


async def test_writes_stay_with_the_client_until_the_disk_takes_them(export: RawExport) -> None:
    reader, writer = await export.connect()
    count = MAX_TRANSFERS + 8
    for cookie in range(count):
        writer.write(request(WRITE, cookie) + DATA)
    writer.write(request(DISCONNECT, 0, 0))
    await settle()
    assert writer.transport.get_write_buffer_size() > (count - 4) * len(DATA)
    export.attach()
    await settle()
    assert export.requests.qsize() == MAX_TRANSFERS
    assert writer.transport.get_write_buffer_size() > 4 * len(DATA)
    await export.answer(count)
    assert list(REPLY.iter_unpack(await reader.read())) == [(0, cookie) for cookie in range(count)]


async def test_reads_wait_while_the_client_leaves_replies_unread(export: RawExport) -> None:
    export.attach()
    reader, writer = await export.connect()
    count = 3 * MAX_TRANSFERS
    writer.writelines(request(READ, cookie) for cookie in range(count))
    answering = asyncio.create_task(export.answer(count))
    await settle()
    assert not answering.done()
    for cookie in range(count):
        assert REPLY.unpack(await reader.readexactly(REPLY.size)) == (0, cookie)
        assert await reader.readexactly(len(DATA)) == DATA
    await answering


async def test_next_client_waits_for_the_writes_of_the_last(export: RawExport) -> None:
    export.attach()
    _, writer = await export.connect()
    writer.write(request(WRITE, 1) + DATA)
    writer.close()
    connecting = asyncio.create_task(export.connect())
    await settle()
    assert not connecting.done()
    await export.answer(1)
    await connecting


async def test_oversized_write_ends_the_connection_before_its_data(export: RawExport) -> None:
    reader, writer = await export.connect()
    writer.write(request(WRITE, 1, 2 * MAX_REQUEST_BYTES))
    assert await reader.read() == b""
