"""Finds out which Unix user is at the other end of a local connection, for sockets that have no file permissions."""

import contextlib
import os
import socket
import struct
from typing import Final

from . import system

_ESTABLISHED: Final = "01"
_IPV4_TABLES: Final = (("/proc/net/tcp", b""), ("/proc/net/tcp6", bytes(10) + b"\xff\xff"))
"""The kernel's tables of sockets, each with the prefix that it gives an IPv4 address."""
_UCRED: Final = struct.Struct("iII")


def is_trusted(connection: socket.socket) -> bool:
    """Return True if the peer belongs to this process's user or to root. See `user_of`."""
    return user_of(connection) in (os.geteuid(), 0)


def user_of(connection: socket.socket) -> int | None:
    """Return the user id of the peer of a Unix socket or of an IPv4 loopback connection, or None if it is unknown.

    For TCP this reads a table of all sockets, so call it in a thread. A peer that has closed its socket is unknown,
    because the kernel may list that socket as root's. Outside Linux, every peer is unknown.
    """
    if not system.is_linux():
        return None
    with contextlib.suppress(OSError):
        if connection.family == socket.AF_UNIX:
            return int(_UCRED.unpack(connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _UCRED.size))[1])
        ends = connection.getpeername(), connection.getsockname()
        for table, prefix in _IPV4_TABLES:
            wanted = [*(_as_listed(prefix + socket.inet_aton(host), port) for host, port in ends), _ESTABLISHED]
            with open(table, encoding="ascii") as rows:
                for fields in map(str.split, rows):
                    if fields[1:4] == wanted:
                        return int(fields[7])
    return None


def _as_listed(address: bytes, port: int) -> str:
    return "".join(f"{word:08X}" for (word,) in struct.iter_unpack("=I", address)) + f":{port:04X}"
