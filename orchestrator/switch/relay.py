"""Relay TCP connections between clients and a VM's owner, with bounded buffers in both directions.

The relay preserves half-closes, limits the number of connections, and never inspects the data. It uses asyncio
protocols because streams would make an extra copy of every byte.
"""

import asyncio
import contextlib
import socket
import time
from collections.abc import Callable
from typing import Final, cast

from runtime.process import client_network
from runtime.process.connections import (
    ConnectionLimit,
    enable_keepalive,
    fail_if_peer_is_gone,
    raise_open_file_limit,
    reset,
)

from .routes import Backend

BUFFER_BYTES: Final = 256 * 1024
"""The buffer size per direction. If a slow reader lets the buffer fill up, TCP flow control pauses the sender."""
CONNECT_S: Final = 1.0
"""Connection timeout. An owner on the local network accepts immediately or not at all."""
MAX_CONNECTIONS: Final = 4096
"""The maximum number of connections per VM."""
SPARE_FILES: Final = 128
"""File descriptors reserved for the buses, the log and the event loop."""
LINGER_S: Final = 5.0
"""How long to wait for a silent client after the owner has closed its side (like nginx's lingering_timeout)."""
REPLY_S: Final = 120.0
"""How long to wait for a silent owner after the client has closed its side. A VM waits up to 60 s for its disk."""


def connection_limit(ports: int, nodes: int) -> ConnectionLimit:
    """Return the limit that all ports of a switch share. A relayed connection takes two file descriptors."""
    free = raise_open_file_limit() - SPARE_FILES - ports - nodes
    return ConnectionLimit(max(8, free // 2), MAX_CONNECTIONS)


class _Half(asyncio.Protocol):
    """One side of a relayed connection; writes what it reads to the other side."""

    def __init__(self, link: _Link) -> None:
        self._link = link
        self.transport: asyncio.Transport | None = None
        self.peer: _Half | None = None
        self.ended = False
        """True once this side has sent its FIN."""
        self._early = bytearray()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)
        self.transport.set_write_buffer_limits(high=BUFFER_BYTES)
        sock = transport.get_extra_info("socket")
        if sock is not None:
            with contextlib.suppress(OSError):
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def data_received(self, data: bytes) -> None:
        self._link.touch()
        if self.peer is not None and self.peer.transport is not None:
            self.peer.transport.write(data)
            return
        self._early += data  # data can arrive before the other side is connected
        if len(self._early) >= BUFFER_BYTES and self.transport is not None:
            self.transport.pause_reading()

    def eof_received(self) -> bool:
        """Forward a half-close and stay open for the other direction."""
        self.ended = True
        if self.peer is not None and self.peer.transport is not None and not self.peer.transport.is_closing():
            with contextlib.suppress(OSError):
                self.peer.transport.write_eof()
        self._link.check_ends()
        return True

    def join(self, peer: _Half) -> None:
        """Start relaying to `peer`, beginning with any data that arrived before `peer` was connected."""
        assert self.transport is not None
        assert peer.transport is not None
        self.peer, peer.peer = peer, self
        for half, other in ((self, peer.transport), (peer, self.transport)):  # a server may send first, as gRPC does
            if half._early:
                other.write(bytes(half._early))
                half._early.clear()
            if half.ended:
                with contextlib.suppress(OSError):
                    other.write_eof()
        for transport in (self.transport, peer.transport):
            with contextlib.suppress(RuntimeError):
                transport.resume_reading()

    def pause_writing(self) -> None:
        """Stop reading from the other side until this side has caught up."""
        if self.peer is not None and self.peer.transport is not None:
            with contextlib.suppress(RuntimeError):
                self.peer.transport.pause_reading()

    def resume_writing(self) -> None:
        if self.peer is not None and self.peer.transport is not None:
            with contextlib.suppress(RuntimeError):
                self.peer.transport.resume_reading()

    def connection_lost(self, error: Exception | None) -> None:
        peer = self.peer
        if peer is not None and peer.transport is not None and not peer.transport.is_closing():
            if error is None:
                peer.transport.close()
            else:
                reset(peer.transport)
        self.transport = None
        self._link.check_lost()


class _Link:
    """A relayed connection. It counts towards the limit until both of its sockets are closed."""

    busy = False  # unknown to the switch, which does not parse the data

    def __init__(self, port: Port) -> None:
        self._port = port
        self.client = _Client(self, port)
        self.far = _Half(self)
        self._active_at = 0.0
        self._timer: asyncio.TimerHandle | None = None

    def touch(self) -> None:
        """Record that data has arrived from either side."""
        self._active_at = time.monotonic()
        self._port.limit.touch(self, self._port)

    def check_ends(self) -> None:
        """Close both sockets if both sides have sent a FIN. If only one has, start a timer for the other's FIN."""
        if self.client.peer is None:
            return  # not connected to the owner yet
        if self.client.ended and self.far.ended:
            self._close()
        elif (self.client.ended or self.far.ended) and self._timer is None:
            self._active_at = time.monotonic()
            self._check_timeout()

    def check_lost(self) -> None:
        """Stop counting the connection towards the limit if both sockets are closed."""
        if not self._transports():
            if self._timer is not None:
                self._timer.cancel()
            self._port.release(self)

    def evict(self) -> None:
        """Reset both sockets."""
        for transport in self._transports():
            reset(transport)

    def _close(self) -> None:
        for transport in self._transports():
            transport.close()  # buffered data is sent first

    def _check_timeout(self) -> None:
        left_s = self._active_at + (LINGER_S if self.far.ended else REPLY_S) - time.monotonic()
        if left_s > 0:
            self._timer = asyncio.get_running_loop().call_later(left_s, self._check_timeout)
        elif self.far.ended:
            self._close()
        else:
            self.evict()

    def _transports(self) -> list[asyncio.Transport]:
        return [half.transport for half in (self.client, self.far) if half.transport is not None]


class Port:
    """The listening port of one VM, and the connections relayed through it.

    `owner` returns the current forwarding target. `failed` is called when a client cannot be forwarded, so that the
    switch can poll the nodes early. `limit` is shared by all ports of the switch.
    """

    def __init__(self, owner: Callable[[], Backend | None], failed: Callable[[], None], limit: ConnectionLimit) -> None:
        self.limit = limit
        self._owner = owner
        self._failed = failed
        self._open: dict[_Link, Backend] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._server: asyncio.Server | None = None

    @property
    def connections(self) -> int:
        """The number of clients connected through this port."""
        return len(self._open)

    async def listen(self, host: str, port: int) -> int:
        """Start listening and return the actual port number. Raises OSError."""
        loop = asyncio.get_running_loop()
        self._server = await loop.create_server(lambda: _Link(self).client, host, port, backlog=512)
        enable_keepalive(self._server)
        address = self._server.sockets[0].getsockname()
        return int(address[1])

    def stop_listening(self) -> None:
        """Free the port number. Open connections continue."""
        if self._server is not None:
            self._server.close()

    def accept(self, link: _Link) -> None:
        """Forward a new client to the owner, or reset the connection immediately if that is not possible."""
        owner = self._owner()
        if owner is None or not self.limit.admit(link, self):
            link.evict()
            self._failed()
            return
        self._open[link] = owner
        task = asyncio.get_running_loop().create_task(self._connect(link, owner), name="connect to the owner")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def open_far_side(self, protocol: asyncio.Protocol, owner: Backend) -> None:
        """Connect `protocol` to the owner. Raises OSError."""
        async with asyncio.timeout(CONNECT_S):
            host = await client_network.address_of(owner.host)
            await asyncio.get_running_loop().create_connection(lambda: protocol, host, owner.port)

    async def _connect(self, link: _Link, owner: Backend) -> None:
        try:
            await self.open_far_side(link.far, owner)
        except OSError:  # includes TimeoutError
            link.evict()
            self._failed()
            return
        if any(half.transport is None or half.transport.is_closing() for half in (link.client, link.far)):
            link.evict()
            return
        link.client.join(link.far)
        link.check_ends()

    def release(self, link: _Link) -> None:
        """Stop counting a connection towards the limit."""
        self._open.pop(link, None)
        self.limit.release(link, self)

    def drop_older(self, fencing_token: int) -> int:
        """Reset all connections to owners with a lower fencing token, and return how many were reset."""
        old = [link for link, owner in self._open.items() if owner.fencing_token < fencing_token]
        for link in old:
            self.release(link)
            link.evict()
        return len(old)

    def drop_unanswered(self) -> None:
        """Reset the present connections as soon as their hosts turn out to be unreachable."""
        for link in self._open:
            if link.far.transport is not None and not link.far.transport.is_closing():
                fail_if_peer_is_gone(link.far.transport)

    def drop_all(self) -> None:
        """Reset all connections."""
        self.drop_older(1 << 62)

    async def close(self) -> None:
        """Stop listening and reset all open connections."""
        self.stop_listening()
        self.drop_all()
        for task in tuple(self._tasks):
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)


class _Client(_Half):
    """The client's side of a relayed connection."""

    def __init__(self, link: _Link, port: Port) -> None:
        super().__init__(link)
        self._port = port

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self._port.accept(self._link)
