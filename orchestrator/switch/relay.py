"""Knows who serves each VM, and relays bytes between it and its clients: both ways, with bounded buffers.

Keeps a half-close, counts connections, and never looks into the bytes. Written with asyncio protocols, because
streams would copy every byte once more.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import struct
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from enum import Enum
from typing import Final, cast

# ----------------------------------------------------------------------------------------------------------------------
# Remembers who serves each VM, as far as the switch has heard.
#
# Plain decisions, no I/O. Generations only rise: what an older owner says is never believed again.


@dataclass(frozen=True, slots=True)
class Owner:
    """Where one generation of a VM is served."""

    generation: int
    node: int
    host: str
    port: int


class Heard(Enum):
    """What an announcement changed."""

    NEW = "a newer generation: connections to the older one are dropped"
    SAME = "known already"
    OLD = "from an older owner: ignored"
    UNKNOWN_VM = "not a VM of this switch: ignored"
    BAD_ADDRESS = "no host:port: ignored"


class Routes:
    """The newest announced owner of each VM."""

    def __init__(self, vms: Iterable[str]) -> None:
        self._owners: dict[str, Owner | None] = dict.fromkeys(sorted(vms))

    @property
    def vms(self) -> tuple[str, ...]:
        """The VMs this switch has a port for."""
        return tuple(self._owners)

    def owner(self, vm: str) -> Owner | None:
        """Where to forward now, None while nobody was announced."""
        return self._owners[vm]

    def hear(self, vm: str, generation: int, node: int, address: str) -> Heard:
        """One announcement, from a bus or from a node that was asked."""
        if vm not in self._owners:
            return Heard.UNKNOWN_VM
        place = split_address(address)
        if place is None:
            return Heard.BAD_ADDRESS
        known = self._owners[vm]
        owner = Owner(generation, node, *place)
        if known is not None and generation < known.generation:
            return Heard.OLD
        if owner == known:
            return Heard.SAME
        self._owners[vm] = owner
        return Heard.NEW


def split_address(address: str) -> tuple[str, int] | None:
    """`host:port` or `[v6]:port` taken apart; None for anything else."""
    host, colon, port = address.rpartition(":")
    if not colon or not host or not port.isascii() or not port.isdigit() or not 0 < int(port) < 65536:
        return None
    return host.removeprefix("[").removesuffix("]"), int(port)


# ----------------------------------------------------------------------------------------------------------------------
# The connections.

BUFFER_BYTES: Final = 256 * 1024
"""What one direction may hold for a slow reader; beyond it the faster side is told to wait by TCP itself."""
CONNECT_S: Final = 1.0
"""An owner on the cluster's own network answers at once or not at all."""
MAX_CONNECTIONS: Final = 4096
"""Per VM: a client that leaks connections must not take the descriptors of the other VMs."""

_LINGER_RESET = struct.pack("ii", 1, 0)


def reset(transport: asyncio.BaseTransport) -> None:
    """Close with RST: the other side learns at once that this connection is over, not merely finished."""
    sock = transport.get_extra_info("socket")
    if sock is not None:
        with contextlib.suppress(OSError):
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _LINGER_RESET)
    cast("asyncio.Transport", transport).abort()


class _Half(asyncio.Protocol):
    """One side of a relayed connection; writes what it reads to the other side."""

    def __init__(self) -> None:
        self.transport: asyncio.Transport | None = None
        self.peer: _Half | None = None
        self.lost: Callable[[], None] | None = None
        self._early = bytearray()
        self._early_end = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)
        self.transport.set_write_buffer_limits(high=BUFFER_BYTES)
        sock = transport.get_extra_info("socket")
        if sock is not None:
            with contextlib.suppress(OSError):
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def data_received(self, data: bytes) -> None:
        if self.peer is not None and self.peer.transport is not None:
            self.peer.transport.write(data)
            return
        self._early += data  # a loop may read although told to wait before the other side is there
        if len(self._early) >= BUFFER_BYTES and self.transport is not None:
            self.transport.pause_reading()

    def eof_received(self) -> bool:
        """Half-close: pass it on and stay open for the other direction."""
        if self.peer is None:
            self._early_end = True
            return True
        if self.peer.transport is None or self.peer.transport.is_closing():
            return False
        with contextlib.suppress(OSError):
            self.peer.transport.write_eof()
        return True

    def join(self, peer: _Half) -> None:
        """The other side is there: hand over what came early, and begin to relay."""
        assert self.transport is not None
        assert peer.transport is not None
        self.peer, peer.peer = peer, self
        for half, other in ((self, peer.transport), (peer, self.transport)):  # a server may speak first, as gRPC's does
            if half._early:
                other.write(bytes(half._early))
                half._early.clear()
            if half._early_end:
                with contextlib.suppress(OSError):
                    other.write_eof()
        for transport in (self.transport, peer.transport):
            with contextlib.suppress(RuntimeError):
                transport.resume_reading()

    def pause_writing(self) -> None:
        """This side is slow: stop reading from the other."""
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
        if self.lost is not None:
            self.lost()


class Port:
    """The listener of one VM, and the connections that go through it.

    `owner` answers where to forward now; `failed` is told when an owner cannot be reached, which is how the switch
    learns early that it should ask around.
    """

    def __init__(self, owner: Callable[[], Owner | None], failed: Callable[[], None]) -> None:
        self._owner = owner
        self._failed = failed
        self._open: dict[_Half, Owner] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._server: asyncio.Server | None = None

    @property
    def connections(self) -> int:
        """How many clients are connected through this port."""
        return len(self._open)

    async def listen(self, host: str, port: int) -> int:
        """Start listening; returns the port really used. Raises OSError."""
        loop = asyncio.get_running_loop()
        self._server = await loop.create_server(lambda: _Client(self), host, port, backlog=512)
        address = self._server.sockets[0].getsockname()
        return int(address[1])

    def accept(self, client: _Half) -> None:
        """A client connected: forward it, or refuse it quickly."""
        owner = self._owner()
        assert client.transport is not None
        if owner is None or len(self._open) >= MAX_CONNECTIONS:
            reset(client.transport)
            self._failed()
            return
        self._open[client] = owner
        client.lost = lambda: self._forget(client)
        task = asyncio.get_running_loop().create_task(self._connect(client, owner), name="connect to the owner")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _connect(self, client: _Half, owner: Owner) -> None:
        loop = asyncio.get_running_loop()
        far = _Half()
        assert client.transport is not None
        try:
            async with asyncio.timeout(CONNECT_S):
                await loop.create_connection(lambda: far, owner.host, owner.port)
        except OSError:  # a TimeoutError is one
            reset(client.transport)
            self._failed()
            return
        assert far.transport is not None
        if client not in self._open or client.transport.is_closing():
            reset(far.transport)
            return
        client.join(far)

    def _forget(self, client: _Half) -> None:
        self._open.pop(client, None)

    def drop_older(self, generation: int) -> int:
        """Reset every connection to an owner of an older generation; returns how many."""
        old = [client for client, owner in self._open.items() if owner.generation < generation]
        for client in old:
            self._open.pop(client, None)
            if client.peer is not None and client.peer.transport is not None:
                reset(client.peer.transport)
            if client.transport is not None:
                reset(client.transport)
        return len(old)

    async def close(self) -> None:
        """Stop listening and reset what is open."""
        if self._server is not None:
            self._server.close()
        self.drop_older(1 << 62)
        for task in tuple(self._tasks):
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)


class _Client(_Half):
    """The client's side of a relayed connection."""

    def __init__(self, port: Port) -> None:
        super().__init__()
        self._port = port

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self._port.accept(self)
