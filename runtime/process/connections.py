"""Prevents a server's clients from exhausting its file descriptors or locking out other clients.

A server that is full closes its least recently used idle connection to make room for a new one, as nginx does. It
refuses the new connection only if all existing connections are busy.
"""

import asyncio
import contextlib
import resource
import socket
import struct
from collections import OrderedDict
from collections.abc import Hashable
from typing import Final, Protocol, cast

MAX_OPEN_FILES: Final = 65_536
_TCP_KEEPALIVE: Final = {"TCP_KEEPIDLE": 60, "TCP_KEEPINTVL": 10, "TCP_KEEPCNT": 3}
_LINGER_RESET: Final = struct.pack("ii", 1, 0)


def raise_open_file_limit() -> int:
    """Raise the soft limit on open files to the hard limit (at most MAX_OPEN_FILES) and return the resulting limit."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = MAX_OPEN_FILES if hard == resource.RLIM_INFINITY else min(hard, MAX_OPEN_FILES)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
        except ValueError, OSError:  # some kernels allow less than the hard limit that they report
            return soft
    return wanted


def fail_if_peer_is_gone(transport: asyncio.BaseTransport) -> None:
    """Make a connection fail within about two seconds if the peer's kernel no longer answers. Only Linux can."""
    if not hasattr(socket, "TCP_USER_TIMEOUT"):
        return
    connection = transport.get_extra_info("socket")
    with contextlib.suppress(OSError):  # it has just been closed
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in {"TCP_KEEPIDLE": 1, "TCP_KEEPINTVL": 1, "TCP_USER_TIMEOUT": 500}.items():
            connection.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


def enable_keepalive(server: asyncio.Server) -> None:
    """Make the kernel drop a connection about 90 s after its client disappears without closing it.

    Accepted sockets inherit the options. The kernel of a frozen client still replies, so its connection stays open.
    """
    for listener in server.sockets:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in _TCP_KEEPALIVE.items():
            if hasattr(socket, name):
                listener.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


def reset(transport: asyncio.BaseTransport) -> None:
    """Close the connection with a TCP RST, so that the peer cannot mistake a truncated reply for a complete one."""
    sock = transport.get_extra_info("socket")
    if sock is not None:
        with contextlib.suppress(OSError):
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _LINGER_RESET)
    cast("asyncio.Transport", transport).abort()


class Evictable(Protocol):
    """A connection that a `ConnectionLimit` counts."""

    @property
    def busy(self) -> bool:
        """True while the connection must not be closed to make room."""

    def evict(self) -> None:
        """Close the connection immediately."""


class ConnectionLimit:
    """Limits the open connections of one or more listeners to `total` overall and `per_listener` for each listener.

    When `total` is reached, a connection is evicted from the listener with the most connections, so a flood on one
    listener does not affect the others. A listener is identified by any hashable value.
    """

    def __init__(self, total: int, per_listener: int | None = None) -> None:
        self._total = total
        self._per_listener = total if per_listener is None else per_listener
        self._open: dict[Hashable, OrderedDict[Evictable, None]] = {}
        self._count = 0

    def admit(self, connection: Evictable, listener: Hashable = None) -> bool:
        """Count a new connection, evicting another if needed. Return False if the caller must close the new one."""
        if len(self._open.get(listener, ())) >= self._per_listener:
            if not self._evict_from(listener):
                return False
        elif self._count >= self._total:
            largest_first = sorted(self._open, key=lambda crowded: -len(self._open[crowded]))
            if not any(self._evict_from(crowded) for crowded in largest_first):
                return False
        self._open.setdefault(listener, OrderedDict())[connection] = None
        self._count += 1
        return True

    def touch(self, connection: Evictable, listener: Hashable = None) -> None:
        """Mark a connection as the most recently used."""
        if connection in self._open.get(listener, ()):
            self._open[listener].move_to_end(connection)

    def release(self, connection: Evictable, listener: Hashable = None) -> None:
        """Stop counting a connection. Do nothing if it was already refused, evicted or released."""
        if connection in self._open.get(listener, ()):
            del self._open[listener][connection]
            self._count -= 1
            if not self._open[listener]:
                del self._open[listener]

    def _evict_from(self, listener: Hashable) -> bool:
        victim = next((connection for connection in self._open[listener] if not connection.busy), None)
        if victim is None:
            return False
        self.release(victim, listener)
        victim.evict()
        return True
