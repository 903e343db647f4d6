"""Finds free loopback ports, and the process that holds a busy one.

Nothing here opens a connection. A holder that belongs to another user is reported as unknown, unless this process is
root.
"""

import contextlib
import errno
import ipaddress
import os
import random
import re
import socket
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

import psutil

LOOPBACK = "127.0.0.1"
_FIRST_PORT = 10_000
"""The lowest port to allocate. Lower ports are often used by local services such as databases and web servers."""
_EPHEMERAL_FROM = 32_768
"""The start of Linux's default ephemeral port range. Other systems start higher."""
_MIN_PORTS = 1_000
RANGE_VARIABLE = "HVC_PORT_RANGE"
"""Restricts free ports to FIRST-LAST. Labs that start at the same time cannot collide if their ranges differ."""


class PortBusy(OSError):
    """The port is already in use. `holder` is the listening process, if it could be identified."""

    def __init__(self, address: str, port: int, holder: Holder | None) -> None:
        by = f"held by {holder}" if holder is not None else "held by an unknown process"
        super().__init__(f"{address}:{port} is busy: {by}")
        self.address = address
        self.port = port
        self.holder = holder


@dataclass(frozen=True, slots=True)
class Holder:
    """The process that listens on a port."""

    pid: int
    program: str

    def __str__(self) -> str:
        return f"pid {self.pid} ({self.program})"


@contextlib.contextmanager
def held(count: int, address: str = LOOPBACK) -> Iterator[list[int]]:
    """Yield `count` distinct free TCP ports, which stay bound (not listening) until the block ends.

    The ports are outside the ephemeral range. Otherwise, while a server is down, its port could be given to an outgoing
    connection, and a client that keeps reconnecting could end up connected to itself. Raises OSError (EADDRINUSE) if
    there are not enough free ports.
    """
    with contextlib.ExitStack() as stack:
        ports: list[int] = []
        candidates = _candidates()
        while len(ports) < count:
            port = next(candidates, None)
            if port is None:
                raise OSError(errno.EADDRINUSE, f"cannot find {count} free ports on {address}")
            probe = stack.enter_context(socket.socket(_family(address), socket.SOCK_STREAM))
            try:
                probe.bind((address, port))
            except OSError as error:
                if error.errno not in (errno.EADDRINUSE, errno.EACCES):
                    raise
                probe.close()
            else:
                ports.append(port)
        yield ports


def usable_range() -> range:
    """Return the ports in HVC_PORT_RANGE, or by default those below the ephemeral range.

    Raises OSError (EINVAL) if the variable is malformed.
    """
    if text := os.environ.get(RANGE_VARIABLE):
        found = re.fullmatch(r"([0-9]{1,5})-([0-9]{1,5})", text)
        if found is None or not 0 < int(found[1]) <= int(found[2]) < 65536:
            raise OSError(errno.EINVAL, f"{RANGE_VARIABLE} must be a range of ports such as 20000-20999, not {text!r}")
        return range(int(found[1]), int(found[2]) + 1)
    first, end = _FIRST_PORT, _EPHEMERAL_FROM
    with contextlib.suppress(OSError, ValueError, IndexError):
        end = int(Path("/proc/sys/net/ipv4/ip_local_port_range").read_text(encoding="ascii").split()[0])
    if end - first < _MIN_PORTS:  # nearly all ports are ephemeral here, so use those too
        end = 65536
    return range(first, end)


def _candidates() -> Iterator[int]:
    """Yield the usable ports, starting at a random one so that concurrent labs rarely collide."""
    usable = usable_range()
    start = random.SystemRandom().randrange(len(usable))
    yield from usable[start:]
    yield from usable[:start]


def free(count: int, address: str = LOOPBACK) -> list[int]:
    """Return `count` distinct TCP ports that are free now. They are not reserved, so use them soon."""
    with held(count, address) as ports:
        return ports


def is_free(port: int, address: str = LOOPBACK) -> bool:
    """Return True if a server could bind `address:port` now. A port in TIME_WAIT counts as free.

    Raises OSError for other failures, such as a non-local address or a privileged port.
    """
    with socket.socket(_family(address), socket.SOCK_STREAM) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        return _bind_if_free(probe, address, port)


def _bind_if_free(probe: socket.socket, address: str, port: int) -> bool:
    try:
        probe.bind((address, port))
    except OSError as error:
        if is_busy(error):
            return False
        raise
    return True


def reserve(wanted: Iterable[int], address: str = LOOPBACK) -> contextlib.ExitStack | None:
    """Reserve free TCP ports until the result is closed, or return None if one of them is in use or reserved.

    The reservation is a UDP socket with the same number. Only other callers respect it, so a server can still bind the
    port. It holds for all users of the machine, and ends with the process. Raises OSError like `is_free`.
    """
    with contextlib.ExitStack() as sockets:
        for port in sorted(wanted):  # of two callers that want the same ports, one gets all of them
            marker = sockets.enter_context(socket.socket(_family(address), socket.SOCK_DGRAM))
            if not _bind_if_free(marker, address, port) or not is_free(port, address):
                return None
        return sockets.pop_all()


def is_busy(error: OSError) -> bool:
    """Return True if a bind failed because the port is in use."""
    return error.errno == errno.EADDRINUSE


def busy(address: str, port: int) -> PortBusy:
    """Return the error to raise for a port that is in use."""
    return PortBusy(address, port, holder(port, address))


def holder(port: int, address: str | None = None) -> Holder | None:
    """Return the process that listens on a TCP port, or None if there is none or it cannot be identified.

    If `address` is given, consider only listeners on that address or on a wildcard address.
    """
    for pid in psutil.pids():
        with contextlib.suppress(psutil.Error, OSError):  # it has exited, or belongs to another user
            process = psutil.Process(pid)
            listening = (
                connection.laddr
                for connection in process.net_connections("tcp")
                if connection.status == psutil.CONN_LISTEN
            )
            if any(local.port == port and _conflicts(local.ip, address) for local in listening):
                return Holder(pid, _program(process.cmdline() or [process.name()]))
    return None


def _conflicts(host: str, address: str | None) -> bool:
    listening = ipaddress.ip_address(host)
    if address is None or listening.is_unspecified:
        return True
    try:
        wanted = ipaddress.ip_address(address)
    except ValueError:
        return True
    return wanted.is_unspecified or wanted in (listening, getattr(listening, "ipv4_mapped", None))


def _program(words: list[str]) -> str:
    """Return a command line, truncated to 80 characters."""
    line = " ".join(word for word in [os.path.basename(words[0]), *words[1:]] if word and word != "-P")
    return line if len(line) <= 80 else line[:77] + "..."


def _family(address: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in address else socket.AF_INET
