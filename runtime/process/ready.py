"""The readiness protocol between a child process and its parent.

Once it is serving, the child writes one JSON line, `{"ready": true, "ports": {"grpc": 4711}}`, to an inherited pipe
(`--ready-fd`) or a file (`--ready-file`). The parent waits with a timeout. If the child exits or times out, the error
includes its last log lines. Other programs, such as Mosquitto, count as ready once they accept a connection.
"""

import argparse
import asyncio
import contextlib
import json
import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

from . import durable_files, log_rotation

LINE_LIMIT_BYTES = 64 * 1024
"""The maximum length of a readiness line. A valid line lists only a few ports."""
LOG_TAIL_LINES = 12
_LOG_TAIL_BYTES = 16 * 1024
_CONNECT_RETRY_S = 0.01
"""The delay between connection attempts in `wait_listening`."""


class ChildProcess(Protocol):
    """A child process, such as `asyncio.subprocess.Process`."""

    @property
    def pid(self) -> int: ...

    async def wait(self) -> int: ...


@dataclass(frozen=True, slots=True)
class Ready:
    """A child's announcement: its named ports and optional details."""

    pid: int
    ports: Mapping[str, int] = field(default_factory=dict)
    details: Mapping[str, str] = field(default_factory=dict)


class NotReady(Exception):
    """A child did not become ready. `exit_status` is None if it is still running, or negative if a signal killed it."""

    def __init__(self, name: str, why: str, exit_status: int | None, log_tail: Sequence[str]) -> None:
        self.name = name
        self.why = why
        self.exit_status = exit_status
        self.log_tail = tuple(log_tail)
        lines = [f"{name} {why}", *(f"  {line}" for line in self.log_tail)]
        super().__init__("\n".join(lines))


# --- the child's side


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add `--ready-fd FD` and `--ready-file PATH`; pass their values to `announce`."""
    parser.add_argument("--ready-fd", type=int, metavar="FD", help="write a JSON line to this descriptor when ready")
    parser.add_argument("--ready-file", type=Path, metavar="PATH", help="write a JSON line to this file when ready")


def announce(
    fd: int | None,
    file: Path | None = None,
    ports: Mapping[str, int] | None = None,
    details: Mapping[str, str] | None = None,
) -> None:
    """Write the readiness line and close `fd`. It is not an error if the parent has closed its end."""
    document = {"ready": True, "pid": os.getpid(), "ports": dict(ports or {}), "details": dict(details or {})}
    line = json.dumps(document).encode() + b"\n"
    if file is not None:
        durable_files.write(file, line)
    if fd is None:
        return
    try:
        os.write(fd, line)
    except BrokenPipeError:
        pass
    finally:
        os.close(fd)


# --- the parent's side


class Announcement:
    """The parent's end of the readiness pipe. Always close it.

    Start the child with `pass_fds=(a.fd,)` and `a.arguments()`, call `started()` so that only the child holds the
    write end, and then `await a.wait(...)`.
    """

    def __init__(self) -> None:
        self._reading, self.fd = os.pipe()
        os.set_blocking(self._reading, False)

    def __enter__(self) -> Announcement:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def arguments(self) -> list[str]:
        """Return the arguments to add to the child's command line."""
        return ["--ready-fd", str(self.fd)]

    def started(self) -> None:
        """Close the parent's copy of the write end once the child has started."""
        if self.fd >= 0:
            os.close(self.fd)
            self.fd = -1

    def close(self) -> None:
        """Close both ends. Idempotent."""
        self.started()
        if self._reading >= 0:
            os.close(self._reading)
            self._reading = -1

    async def wait(self, process: ChildProcess, name: str, deadline_s: float, log: Path | None = None) -> Ready:
        """Wait for the child's announcement. Raises `NotReady`; the caller must kill a child that is still running."""
        self.started()
        try:
            async with asyncio.timeout(deadline_s):
                line = await self._line()
        except TimeoutError:
            raise NotReady(name, f"did not become ready within {deadline_s:g} s", None, tail(log)) from None
        if line:
            return _parse(line, process.pid, name, log)
        try:
            async with asyncio.timeout(deadline_s):
                status = await process.wait()
        except TimeoutError:
            raise NotReady(name, "closed its ready pipe without reporting readiness", None, tail(log)) from None
        raise NotReady(name, died(status), status, tail(log))

    async def _line(self) -> bytes:
        """Read up to the first newline. Return b"" if the pipe closes first."""
        loop = asyncio.get_running_loop()
        buffer = b""
        while b"\n" not in buffer and len(buffer) < LINE_LIMIT_BYTES:
            readable: asyncio.Future[None] = loop.create_future()
            loop.add_reader(self._reading, _wake, readable)
            try:
                await readable
            finally:
                loop.remove_reader(self._reading)
            try:
                chunk = os.read(self._reading, 4096)
            except BlockingIOError:
                continue
            if not chunk:
                return b""
            buffer += chunk
        return buffer.partition(b"\n")[0]


def _wake(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)


def _parse(line: bytes, pid: int, name: str, log: Path | None) -> Ready:
    try:
        document = json.loads(line)
        if document["ready"] is not True:
            raise ValueError
        ports = {str(key): int(value) for key, value in document.get("ports", {}).items()}
        details = {str(key): str(value) for key, value in document.get("details", {}).items()}
        return Ready(int(document.get("pid", pid)), ports, details)
    except ValueError, KeyError, TypeError, AttributeError:
        text = line[:200].decode(errors="replace")
        raise NotReady(name, f"sent an invalid readiness line: {text}", None, tail(log)) from None


async def wait_listening(
    process: ChildProcess, name: str, address: str, port: int, deadline_s: float, log: Path | None = None
) -> Ready:
    """Wait until `address:port` accepts connections, for programs that cannot announce readiness.

    Raises `NotReady` on timeout or if the process exits first, for example because its port is in use.
    """
    death = asyncio.create_task(process.wait(), name=f"exit of {name}")
    try:
        async with asyncio.timeout(deadline_s):
            while not death.done():
                if await _accepts(address, port) and not death.done():
                    return Ready(process.pid, {"tcp": port})
                await asyncio.wait((death,), timeout=_CONNECT_RETRY_S)
    except TimeoutError:
        why = f"did not listen on {address}:{port} within {deadline_s:g} s"
        raise NotReady(name, why, None, tail(log)) from None
    finally:
        if not death.done():
            death.cancel()
    raise NotReady(name, died(death.result()), death.result(), tail(log))


async def _accepts(address: str, port: int) -> bool:
    try:
        _, writer = await asyncio.open_connection(address, port)
    except OSError:
        return False
    writer.close()
    return True


def died(status: int) -> str:
    """Describe an early exit. A negative status is a signal, as in `subprocess`."""
    if status < 0:
        return f"was killed by signal {-status} before it was ready"
    return f"exited with status {status} before it was ready"


def tail(log: Path | None, lines: int = LOG_TAIL_LINES) -> list[str]:
    """Return the last lines of a log, even if it was just rotated, or an empty list if there is no log."""
    if log is None:
        return []
    end = b""
    for path in (log, log_rotation.previous(log)):
        with contextlib.suppress(OSError), path.open("rb") as file:
            size, wanted = file.seek(0, os.SEEK_END), _LOG_TAIL_BYTES - len(end)
            file.seek(max(0, size - wanted))
            end = file.read(wanted) + end
    return end.decode(errors="replace").splitlines()[-lines:]
