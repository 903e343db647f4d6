"""Serves a real VM's image to QEMU as a Network Block Device on a Unix socket.

The server only translates: it passes each request to the VM's guest core, which bounds it and sends it to the array.
It speaks the fixed newstyle handshake with NBD_OPT_GO, and simple replies. Source: the NBD project's `doc/proto.md`.

A write is durable when it is acknowledged. FUA therefore adds nothing, and a flush has nothing left to wait for.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import struct
from collections.abc import Callable
from pathlib import Path
from typing import Final

from model.cluster.vocabulary import BLOCK_BYTES
from model.storage.scsi import MAX_TRANSFER_BLOCKS
from node.core.guest.image_io import MAX_TRANSFERS
from node.core.guest.interface import ReadImage, Transferred, WriteImage

MAX_REQUEST_BYTES: Final = MAX_TRANSFER_BLOCKS * BLOCK_BYTES
MAX_OPTION_BYTES: Final = 8192  # an export name has at most 4096
PREFERRED_BYTES: Final = 4096

_OPTION_MAGIC: Final = b"IHAVEOPT"
_GREETING: Final = b"NBDMAGIC" + _OPTION_MAGIC + struct.pack(">H", 1)  # NBD_FLAG_FIXED_NEWSTYLE
_OPTION: Final = struct.Struct(">8sII")  # magic, option, length
_OPTION_REPLY: Final = struct.Struct(">QIII")  # magic, option, type, length
_OPTION_REPLY_MAGIC: Final = 0x3_E889_0455_65A9
_OPT_EXPORT_NAME, _OPT_ABORT, _OPT_INFO, _OPT_GO = 1, 2, 6, 7
_REP_ACK, _REP_INFO, _REP_ERR_UNSUP = 1, 3, 0x8000_0001
_INFO_EXPORT, _INFO_BLOCK_SIZE = 0, 3
_TRANSMISSION_FLAGS: Final = 0x01 | 0x04 | 0x08  # HAS_FLAGS, SEND_FLUSH, SEND_FUA

_REQUEST: Final = struct.Struct(">I2xH8sQI")  # magic, (flags), type, cookie, offset, length
_REQUEST_MAGIC: Final = 0x2560_9513
_REPLY: Final = struct.Struct(">II8s")  # magic, error, cookie
_REPLY_MAGIC: Final = 0x6744_6698
_CMD_READ, _CMD_WRITE, _CMD_DISC, _CMD_FLUSH = 0, 1, 2, 3
_EINVAL: Final = 22

Submit = Callable[[ReadImage | WriteImage], None]


class NbdServer:
    """One export of `size_bytes` bytes under any name, for one client at a time."""

    def __init__(self, path: Path, size_bytes: int) -> None:
        """Listen on `path`, which only the VM's QEMU should be able to reach. Requests wait until `attach`.

        Raises:
            OSError: The socket cannot be created.
        """
        self.size_bytes = size_bytes
        self._loop = asyncio.get_running_loop()
        self._submit: asyncio.Future[Submit] = self._loop.create_future()
        self._outstanding: dict[int, tuple[asyncio.StreamWriter, bytes]] = {}  # each ticket's client and cookie
        self._completed = asyncio.Event()
        self._ticket = 0
        with contextlib.ExitStack() as cleanup:
            listener = cleanup.enter_context(socket.socket(socket.AF_UNIX))
            listener.setblocking(False)
            listener.bind(str(path))
            listener.listen()
            cleanup.pop_all()
        self._task = self._loop.create_task(self._serve(listener), name=f"NBD server {path}")
        self._task.add_done_callback(lambda _: listener.close())

    @property
    def busy(self) -> bool:
        """Whether a request is waiting for the array."""
        return bool(self._outstanding)

    def attach(self, submit: Submit) -> None:
        """Pass requests to `submit` from now on. Each must be answered with `complete`."""
        self._submit.set_result(submit)

    def complete(self, reply: Transferred) -> None:
        """Send the reply to a request."""
        if self._task.cancelling():
            return
        writer, cookie = self._outstanding.pop(reply.ticket)
        _reply(writer, cookie, reply.data)
        self._completed.set()

    def close(self) -> None:
        """Stop listening and disconnect the client. Outstanding requests get no reply."""
        self._task.cancel()

    async def _serve(self, listener: socket.socket) -> None:
        while True:
            client, _ = await self._loop.sock_accept(listener)
            reader, writer = await asyncio.open_unix_connection(sock=client, limit=MAX_REQUEST_BYTES)
            try:
                with contextlib.suppress(ConnectionError, asyncio.IncompleteReadError):
                    if await self._negotiate(reader, writer):
                        await self._transmit(reader, writer)
                await self._until_outstanding(0)  # or this client's writes could overwrite those of the next
            finally:
                writer.close()

    async def _negotiate(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> bool:
        """Run the handshake. Return True if the client then sends requests."""
        writer.write(_GREETING)
        await reader.readexactly(4)  # the client's flags
        export = struct.pack(">HQH", _INFO_EXPORT, self.size_bytes, _TRANSMISSION_FLAGS)
        limits = struct.pack(">HIII", _INFO_BLOCK_SIZE, BLOCK_BYTES, PREFERRED_BYTES, MAX_REQUEST_BYTES)
        while True:
            magic, option, length = _OPTION.unpack(await reader.readexactly(_OPTION.size))
            if magic != _OPTION_MAGIC or length > MAX_OPTION_BYTES or option == _OPT_EXPORT_NAME:
                return False  # a client that only knows NBD_OPT_EXPORT_NAME cannot receive the limits
            await reader.readexactly(length)
            replies = [(_REP_ACK if option == _OPT_ABORT else _REP_ERR_UNSUP, b"")]
            if option in (_OPT_INFO, _OPT_GO):
                replies = [(_REP_INFO, export), (_REP_INFO, limits), (_REP_ACK, b"")]
            for kind, data in replies:
                writer.write(_OPTION_REPLY.pack(_OPTION_REPLY_MAGIC, option, kind, len(data)) + data)
            await writer.drain()
            if option in (_OPT_GO, _OPT_ABORT):
                return bool(option == _OPT_GO)

    async def _transmit(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Start the client's requests until it disconnects or breaks the protocol."""
        while True:
            magic, kind, cookie, offset, length = _REQUEST.unpack(await reader.readexactly(_REQUEST.size))
            if magic != _REQUEST_MAGIC or kind == _CMD_DISC or (kind == _CMD_WRITE and length > MAX_REQUEST_BYTES):
                return
            data = await reader.readexactly(length) if kind == _CMD_WRITE else b""
            if kind == _CMD_FLUSH:
                _reply(writer, cookie, b"")
            elif kind not in (_CMD_READ, _CMD_WRITE) or offset % BLOCK_BYTES or length % BLOCK_BYTES:
                _reply(writer, cookie, None)
            else:
                submit = await asyncio.shield(self._submit)
                await self._until_outstanding(MAX_TRANSFERS - 1)
                self._ticket += 1
                self._outstanding[self._ticket] = writer, cookie
                lba, blocks = offset // BLOCK_BYTES, length // BLOCK_BYTES
                submit(WriteImage(self._ticket, lba, data) if data else ReadImage(self._ticket, lba, blocks))
            await writer.drain()

    async def _until_outstanding(self, limit: int) -> None:
        """Wait until at most `limit` requests are outstanding."""
        while len(self._outstanding) > limit:
            self._completed.clear()
            await self._completed.wait()


def _reply(writer: asyncio.StreamWriter, cookie: bytes, data: bytes | None) -> None:
    """Send a simple reply with `data`, or with EINVAL if `data` is None."""
    if not writer.is_closing():
        writer.write(_REPLY.pack(_REPLY_MAGIC, _EINVAL if data is None else 0, cookie) + (data or b""))
