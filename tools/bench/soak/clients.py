"""The clients of the soak test: wrk, curl, and sockets that half-close, reset or stay silent."""

import asyncio
import contextlib
import re
import subprocess
from dataclasses import dataclass
from typing import Final

from runtime.process.connections import reset

TIMEOUT_S: Final = 20
WRK_CONNECTIONS: Final = 8
_GET: Final = b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n"
_POST: Final = b"POST /append HTTP/1.1\r\nHost: localhost\r\nContent-Length: 4\r\n\r\nsoak"


@dataclass(slots=True)
class Counts:
    """What clients observed. `connections` counts only those on which a request succeeded."""

    connections: int = 0
    requests: int = 0
    errors: int = 0

    def add(self, other: Counts) -> None:
        """Add the other's numbers to these."""
        self.connections += other.connections
        self.requests += other.requests
        self.errors += other.errors


async def run(*command: str) -> subprocess.CompletedProcess[str]:
    """Run a program to its end and capture its output."""
    return await asyncio.to_thread(
        subprocess.run, command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False, timeout=180
    )


async def wrk(port: int, seconds: int, *, keep_alive: bool) -> Counts:
    """Send GET requests as fast as possible; without keep-alive, each on a new connection."""
    options = ["-t1", f"-c{WRK_CONNECTIONS}", f"-d{seconds}s", f"--timeout={TIMEOUT_S}s"]
    options += [] if keep_alive else ["-H", "Connection: close"]
    output = (await run("wrk", *options, f"http://127.0.0.1:{port}/?check=no")).stdout
    total = re.search(r"(\d+) requests in", output)
    if total is None:
        return Counts(errors=1)
    failed = sum(map(int, re.findall(r"Non-2xx or 3xx responses: (\d+)", output)))
    broken = sum(map(int, re.findall(r"(?:connect|read|write|timeout) (\d+)", output)))
    served = int(total[1]) - failed
    return Counts(min(served, WRK_CONNECTIONS) if keep_alive else served, served, failed + broken)


async def curl(url: str, *options: str) -> Counts:
    """Send one request."""
    done = await run("curl", "--silent", "--fail", f"-m{TIMEOUT_S}", *options, url)
    return Counts(errors=1) if done.returncode else Counts(1, 1)


async def half_close(port: int) -> Counts:
    """Append a record, close the sending side as `nc -N` does, and expect the reply."""
    with contextlib.suppress(OSError):
        async with asyncio.timeout(TIMEOUT_S):
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            with contextlib.closing(writer):
                writer.write(_POST)
                writer.write_eof()
                if (await reader.read()).startswith(b"HTTP/1.1 200"):
                    return Counts(1, 1)
    return Counts(errors=1)


async def abandon(port: int) -> None:
    """Leave before, during and after a request without reading the reply, each with a FIN and with a RST."""
    for data in (b"", _GET[:9], _POST[:-2], _GET):
        for leave in (reset, lambda transport: transport.close()):
            with contextlib.suppress(OSError):
                _, writer = await asyncio.open_connection("127.0.0.1", port)
                writer.write(data)
                leave(writer.transport)


async def idle(port: int, count: int, stack: contextlib.ExitStack) -> None:
    """Open connections that stay silent until the stack is closed, like clients whose machine has vanished."""
    for _ in range(count):
        with contextlib.suppress(OSError):
            _, writer = await asyncio.open_connection("127.0.0.1", port)
            stack.callback(writer.close)
