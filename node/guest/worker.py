"""`hvc --module node.guest.worker`: the worker process of a VM whose program may change hosts.

The program belongs to one host at a time. It stands still while that host does, and ends with all it has started when
that host dies. It outlives a host in one case: the host has let go of it, and another one takes it within FREE_S. Then
it keeps its memory and its port, and still finds its disk at the same address, which now leads to the next host.

Host and worker exchange lines of JSON. A host says who it is, {"host": PID, "disk": "HOST:PORT", "name": ...}, and
later {"do": "leave"} (the program is asked to end) or {"do": "free"}. It hears {"port": N, "mark": ...} once the
program serves, and {"ended": ...}. Every host but the first hears OFFER before all that, and says nothing if it no
longer waits.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from model.formats import canonical_json
from runtime.process import ready

from .program import LIFE, OFFER, READY_S, ProgramFile, Watched, signal_all

FREE_S: Final = 30.0
"""A host that is given a VM takes it within milliseconds, or never."""
LOOK_S: Final = 0.02
"""Between two looks at the host: nothing tells a process that another one was stopped. What a VM does until then is
late, and fenced as such."""


class Worker:
    """A program, its disk, and the host it belongs to now."""

    def __init__(self, file: ProgramFile, told: dict[str, str]) -> None:
        """`told`: what the program finds in its environment."""
        self._file = file
        self._told = told
        self._host = 0
        self._disk = ("", 0)
        self._owner: asyncio.StreamWriter | None = None
        self._turn = asyncio.Lock()
        self._owned = asyncio.Event()
        self._next: asyncio.Server | None = None
        self._free: asyncio.TimerHandle | None = None
        self._port: int | None = None
        self._program: subprocess.Popen[bytes] | None = None
        self._lines: set[asyncio.StreamWriter] = set()

    async def run(self, first: socket.socket) -> None:
        """Run the program until it has ended."""
        async with asyncio.TaskGroup() as tasks:
            host = tasks.create_task(self._belong(*await asyncio.open_unix_connection(sock=first)), name="host")
            watch = tasks.create_task(self._watch(), name="how the host is")
            async with await asyncio.start_server(self._relay, "127.0.0.1", 0) as disk:
                await self._owned.wait()
                ended = await self._run(f"http://127.0.0.1:{disk.sockets[0].getsockname()[1]}")
                self._say({"ended": ended})
                if self._owner is not None:
                    with contextlib.suppress(OSError):
                        await self._owner.drain()
                host.cancel()
                watch.cancel()
                self._end()

    async def _run(self, disk: str) -> str:
        with ready.Announcement() as announcement:
            try:
                watched = Watched(self._start(disk, announcement.fd))
            except OSError as error:
                return f"cannot be run: {error.strerror}"
            try:
                said = await announcement.wait(watched, "the program", READY_S, Path(self._file.log or os.devnull))
            except ready.NotReady as error:
                return "; ".join((error.why, *error.log_tail))
        self._port = next(iter(said.ports.values()), 0)
        self._greet()
        return f"has ended with status {await watched.wait()}"

    def _start(self, disk: str, ready_fd: int) -> subprocess.Popen[bytes]:
        self._program = subprocess.Popen(
            self._file.command(ready_fd),
            stdin=subprocess.DEVNULL,
            process_group=0,
            pass_fds=(ready_fd,),
            env={**os.environ, **self._told, "HVC_DISK": disk, "HVC_READY_FD": str(ready_fd)},
        )
        return self._program

    async def _belong(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Belong to one host until it lets go; the next one waits for that."""
        async with self._turn:
            if self._owned.is_set():
                writer.write(OFFER)
            hello = await _line(reader)
            if not hello:  # it did not wait for its turn
                writer.close()
                return
            if self._free is not None:
                self._free.cancel()
            host, _, port = str(hello["disk"]).rpartition(":")
            self._disk, self._host, self._owner = (host, int(port)), int(hello["host"]), writer
            await self._listen(str(hello["name"]))
            self._owned.set()
            self._signal(signal.SIGCONT)
            self._greet()
            while (said := await _line(reader)).get("do") == "leave":
                if self._program is not None:
                    self._program.send_signal(signal.SIGTERM)
            if said.get("do") != "free":
                self._end()
            self._owner, self._host = None, 0
            writer.close()
            for line in tuple(self._lines):
                line.close()  # what is asked from now on goes to the next host
            self._free = asyncio.get_running_loop().call_later(FREE_S, self._end)

    async def _listen(self, name: str) -> None:
        """Where the next host finds this VM: an abstract socket, which leaves nothing behind."""
        if self._next is not None:
            self._next.close()
        self._next = await asyncio.start_unix_server(self._belong, f"\0{name}")

    async def _relay(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """One line from the program to its disk."""
        try:
            answers, far = await asyncio.open_connection(*self._disk)
        except OSError:
            writer.close()
            return
        self._lines |= {writer, far}
        await asyncio.gather(_pump(reader, far), _pump(answers, writer))
        self._lines -= {writer, far}

    async def _watch(self) -> None:
        """Stand still with the host."""
        still = False
        while True:
            await asyncio.sleep(LOOK_S)
            if _is_stopped(self._host) != still:
                still = not still
                self._signal(signal.SIGSTOP if still else signal.SIGCONT)

    def _greet(self) -> None:
        if self._port is not None:
            self._say({"port": self._port, "mark": self._told[LIFE]})

    def _say(self, what: dict[str, Any]) -> None:
        if self._owner is not None:
            self._owner.write(json.dumps(what).encode() + b"\n")

    def _signal(self, number: signal.Signals) -> None:
        signal_all(self._told[LIFE], number)

    def _end(self) -> None:
        self._signal(signal.SIGKILL)
        os._exit(0)


async def _line(reader: asyncio.StreamReader) -> dict[str, Any]:
    """What a host says next; nothing once it is gone."""
    try:
        said: dict[str, Any] = json.loads(await reader.readline() or b"{}")
    except OSError:
        return {}
    return said


async def _pump(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.suppress(OSError):
        while data := await reader.read(1 << 16):
            writer.write(data)
            await writer.drain()
    writer.close()


def _is_stopped(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] in "Tt"
    except OSError:
        return False


def main(arguments: Sequence[str]) -> None:
    """The socket of the first host, the program as in its file, and what it is told: `program` starts it."""
    descriptor, file, told = arguments
    worker = Worker(canonical_json.load(ProgramFile, file.encode()), json.loads(told))
    asyncio.run(worker.run(socket.socket(fileno=int(descriptor))))


if __name__ == "__main__":
    main(sys.argv[1:])
