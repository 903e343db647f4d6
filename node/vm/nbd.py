"""Serves one of a real VM's disks to QEMU as a Network Block Device on a Unix socket.

The server only translates: it passes each request to the VM's guest core, which bounds it and sends it to the array.
It speaks the fixed newstyle handshake with NBD_OPT_GO, and simple replies. Source: the NBD project's `doc/proto.md`.

A write is durable when it is acknowledged. The export therefore offers neither FUA nor FLUSH, which saves a round trip.
Requests are started from the receive callback, without a task in between (decision 0061).
"""

import asyncio
import contextlib
import socket
import struct
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final, cast

from model.cluster.vocabulary import BLOCK_BYTES
from model.storage.scsi import MAX_TRANSFER_BLOCKS
from node.core.disk.interface import MAX_TRANSFERS
from runtime.iscsi.receive_buffer import ReceiveBuffer
from runtime.process.socket_buffers import send_parts

from .disk_requests import DiskRequests

MAX_REQUEST_BYTES: Final = MAX_TRANSFER_BLOCKS * BLOCK_BYTES
MAX_OPTION_BYTES: Final = 8192  # an export name has at most 4096
PREFERRED_BYTES: Final = 4096

_OPTION_MAGIC: Final = b"IHAVEOPT"
_GREETING: Final = b"NBDMAGIC" + _OPTION_MAGIC + struct.pack(">H", 1)  # NBD_FLAG_FIXED_NEWSTYLE
_CLIENT_FLAGS_BYTES: Final = 4
_OPTION: Final = struct.Struct(">8sII")  # magic, option, length
_OPTION_REPLY: Final = struct.Struct(">QIII")  # magic, option, type, length
_OPTION_REPLY_MAGIC: Final = 0x3_E889_0455_65A9
_OPT_EXPORT_NAME, _OPT_ABORT, _OPT_INFO, _OPT_GO = 1, 2, 6, 7
_REP_ACK, _REP_INFO, _REP_ERR_UNSUP = 1, 3, 0x8000_0001
_INFO_EXPORT, _INFO_BLOCK_SIZE = 0, 3
_TRANSMISSION_FLAGS: Final = 0x01  # HAS_FLAGS

_REQUEST: Final = struct.Struct(">I2xH8sQI")  # magic, (flags), type, cookie, offset, length
_REQUEST_MAGIC: Final = 0x2560_9513
_REPLY: Final = struct.Struct(">II8s")  # magic, error, cookie
_REPLY_MAGIC: Final = 0x6744_6698
_CMD_READ, _CMD_WRITE, _CMD_DISC = 0, 1, 2
_EINVAL: Final = 22


class NbdServer:
    """The export of the disk with the id `disk`, under any name, for one client at a time."""

    def __init__(self, path: Path, disk: int, size_bytes: int) -> None:
        """Listen on `path`, which only the VM's QEMU should be able to reach. Requests wait until `attach`.

        Raises:
            OSError: The socket cannot be created.
        """
        self.disk = disk
        self.size_bytes = size_bytes
        self._loop = asyncio.get_running_loop()
        self.requests: DiskRequests | None = None
        self._client: _NbdConnection | None = None
        with contextlib.ExitStack() as cleanup:
            listener = cleanup.enter_context(socket.socket(socket.AF_UNIX))
            listener.setblocking(False)
            listener.bind(str(path))
            listener.listen()
            cleanup.pop_all()
        self._task = self._loop.create_task(self._serve(listener), name=f"NBD server {path}")
        self._task.add_done_callback(lambda _: listener.close())

    def attach(self, requests: DiskRequests) -> None:
        """Pass requests on from now on."""
        self.requests = requests
        if self._client is not None:
            self._loop.call_soon(self._client.resume)

    def close(self) -> None:
        """Stop listening and disconnect the client. Outstanding requests get no reply."""
        self._task.cancel()
        if self._client is not None:
            self._client.disconnect()
            self._client = None

    async def _serve(self, listener: socket.socket) -> None:
        while True:
            accepted, _ = await self._loop.sock_accept(listener)
            accepted.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, MAX_REQUEST_BYTES)
            _, client = await self._loop.connect_accepted_socket(self._new_client, accepted)
            await client.finished.wait()  # or this client's writes could overwrite those of the next

    def _new_client(self) -> _NbdConnection:
        self._client = _NbdConnection(self)
        return self._client


class _NbdConnection(asyncio.BufferedProtocol):
    """One client. Nothing more is read from it while its next request must wait, or while it leaves replies unread.

    Attributes:
        finished: Set once the client is gone and none of its requests is outstanding.
    """

    def __init__(self, export: NbdServer) -> None:
        self.finished = asyncio.Event()
        self._export = export
        self._loop = asyncio.get_running_loop()
        self._transport: asyncio.Transport | None = None
        self._descriptor = -1
        self._buffer = ReceiveBuffer()
        self._parse: Callable[[memoryview], int] = self._parse_flags
        """Handles the first message of the data and returns its length, or 0 if it is incomplete or must wait."""
        self._out: list[bytes | memoryview] = []
        self._outstanding = 0
        self._paused = False
        self._client_is_slow = False

    def _complete(self, cookie: bytes, data: bytes | None) -> None:
        self._outstanding -= 1
        if self._transport is None:
            self._check_finished()
            return
        self._reply(cookie, data)
        if self._paused:
            self._loop.call_soon(self.resume)

    def disconnect(self) -> None:
        self._flush()
        if self._transport is not None:
            self._transport.abort()
            self._transport = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._transport.set_write_buffer_limits(high=2 * MAX_REQUEST_BYTES)
        self._descriptor = transport.get_extra_info("socket").fileno()
        self._transport.write(_GREETING)

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._check_finished()

    def pause_writing(self) -> None:
        self._client_is_slow = True

    def resume_writing(self) -> None:
        self._client_is_slow = False
        self._loop.call_soon(self.resume)

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._buffer.space()

    def buffer_updated(self, nbytes: int) -> None:
        buffer = self._buffer
        buffer.filled(nbytes)
        data = buffer.data()
        while data and self._transport is not None:
            if self._client_is_slow:
                self._pause()
                return
            length = self._parse(data)
            if not length:
                return
            buffer.consume(length)
            data = data[length:]

    def _check_finished(self) -> None:
        if not self._outstanding:
            self.finished.set()

    def _pause(self) -> None:
        if self._transport is not None:
            self._paused = True
            self._transport.pause_reading()

    def resume(self) -> None:
        if self._paused and self._transport is not None and not self._transport.is_closing():
            self._paused = False
            self._transport.resume_reading()
            self.buffer_updated(0)

    def _parse_flags(self, data: memoryview) -> int:
        if len(data) < _CLIENT_FLAGS_BYTES:
            return 0
        self._parse = self._parse_option
        return _CLIENT_FLAGS_BYTES

    def _parse_option(self, data: memoryview) -> int:
        if len(data) < _OPTION.size:
            return 0
        magic, option, length = _OPTION.unpack_from(data)
        if magic != _OPTION_MAGIC or length > MAX_OPTION_BYTES or option == _OPT_EXPORT_NAME:
            self.disconnect()  # a client that only knows NBD_OPT_EXPORT_NAME cannot receive the limits
            return 0
        end: int = _OPTION.size + length
        if len(data) < end:
            return 0
        replies = [(_REP_ACK if option == _OPT_ABORT else _REP_ERR_UNSUP, b"")]
        if option in (_OPT_INFO, _OPT_GO):
            export = struct.pack(">HQH", _INFO_EXPORT, self._export.size_bytes, _TRANSMISSION_FLAGS)
            limits = struct.pack(">HIII", _INFO_BLOCK_SIZE, BLOCK_BYTES, PREFERRED_BYTES, MAX_REQUEST_BYTES)
            replies = [(_REP_INFO, export), (_REP_INFO, limits), (_REP_ACK, b"")]
        for kind, body in replies:
            self._out.append(_OPTION_REPLY.pack(_OPTION_REPLY_MAGIC, option, kind, len(body)) + body)
        self._flush()
        if option == _OPT_GO:
            self._parse = self._parse_request
        elif option == _OPT_ABORT:
            self.disconnect()
        return end

    def _parse_request(self, data: memoryview) -> int:
        if len(data) < _REQUEST.size:
            return 0
        magic, kind, cookie, offset, length = _REQUEST.unpack_from(data)
        end: int = _REQUEST.size + (length if kind == _CMD_WRITE else 0)
        if magic != _REQUEST_MAGIC or kind == _CMD_DISC or end > _REQUEST.size + MAX_REQUEST_BYTES:
            if self._outstanding:
                self._pause()  # the earlier requests still get their replies
            else:
                self.disconnect()
            return 0
        if len(data) < end:
            return 0
        if kind not in (_CMD_READ, _CMD_WRITE) or offset % BLOCK_BYTES or length % BLOCK_BYTES:
            self._reply(cookie, None)
            return end
        requests = self._export.requests
        if requests is None or self._outstanding >= MAX_TRANSFERS:
            self._pause()
            return 0
        self._outstanding += 1
        done = partial(self._complete, cookie)
        lba = offset // BLOCK_BYTES
        if kind == _CMD_WRITE:  # the data is copied, because the write may have to be repeated
            requests.start_write(self._export.disk, lba, data[_REQUEST.size : end].tobytes(), done)
        else:
            requests.start_read(self._export.disk, lba, length // BLOCK_BYTES, done)
        return end

    def _reply(self, cookie: bytes, data: bytes | None) -> None:
        """Send a simple reply with `data`, or with EINVAL if `data` is None. The replies of one turn go together."""
        is_first = not self._out
        self._out.append(_REPLY.pack(_REPLY_MAGIC, _EINVAL if data is None else 0, cookie))
        if data:
            self._out.append(data)
        if not self._outstanding:
            self._flush()
        elif is_first:
            self._loop.call_soon(self._flush)

    def _flush(self) -> None:
        out = self._out
        self._out = []
        if out and self._transport is not None:
            send_parts(self._transport, self._descriptor, out)
