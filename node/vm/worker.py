"""`hvc --module node.vm.worker`: the worker process of a VM whose program can migrate between hosts.

The program belongs to one host at a time. It is frozen while that host is stopped, and killed with its descendants when
that host dies. It outlives a host only if the host releases it and another host adopts it within ADOPTION_TIMEOUT_S. An
adopted program keeps its memory, its port and its disk URL. Requests to that URL then go to the new host.

The host and the worker exchange JSON lines:

- The host sends {"host": PID, "disk": "HOST:PORT", "name": ...}, and later {"do": "leave"} to stop the program or
  {"do": "free"} to release it. {"do": "pause"} and {"do": "resume"} follow the state of the VM.
- The worker sends {"port": N, "mark": ...} when the program is ready, and {"ended": ...} when the program exits.
- Every host except the first must wait for OFFER before sending. A host that times out waiting for it sends nothing.

The program runs only while its host runs, its VM is not paused, and no fault has frozen it (`guest_signals`).

An abstract socket has no permissions, so the worker and the next host each check the other's user.
"""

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
from typing import Any, Final, Literal, TypeAlias

from model.formats import canonical_json
from runtime.process import guest_signals, local_peer, process_table, ready
from runtime.process.child import Child

from .program import MARKER_VARIABLE, OFFER, READY_TIMEOUT_S, ProgramFile, signal_all

ADOPTION_TIMEOUT_S: Final = 30.0
"""How long to wait for adoption. A destination host either adopts the program within milliseconds or never does."""
POLL_INTERVAL_S: Final = 0.02
"""How often to poll the host. Polling is needed because a process is not notified when another is stopped.

Writes that the VM makes in the meantime are late, and are fenced like any other late write.
"""

_Hold: TypeAlias = Literal["host", "vm", "fault"]


class Worker:
    """A program, the proxy for its disk, and its current host."""

    def __init__(self, file: ProgramFile, env: dict[str, str]) -> None:
        """Create the worker. `env` is added to the program's environment."""
        self._file = file
        self._env = env
        self._host = 0
        self._disk = ("", 0)
        self._owner: asyncio.StreamWriter | None = None
        self._host_lock = asyncio.Lock()
        self._owned = asyncio.Event()
        self._next: asyncio.Server | None = None
        self._free: asyncio.TimerHandle | None = None
        self._port: int | None = None
        self._program: subprocess.Popen[bytes] | None = None
        self._connections: set[asyncio.StreamWriter] = set()
        self._holds: set[_Hold] = set()  # the reasons why the program is frozen

    async def run(self, first: socket.socket) -> None:
        """Run the program until it exits. `first` is the connection to the first host."""
        loop = asyncio.get_running_loop()
        loop.add_signal_handler(guest_signals.FREEZE, self._hold, "fault")
        loop.add_signal_handler(guest_signals.THAW, self._release, "fault")
        async with asyncio.TaskGroup() as tasks:
            host = tasks.create_task(self._serve_host(*await asyncio.open_unix_connection(sock=first)), name="host")
            watch = tasks.create_task(self._watch(), name="host watcher")
            async with await asyncio.start_server(self._relay, "127.0.0.1", 0) as disk:
                await self._owned.wait()
                ended = await self._run(f"http://127.0.0.1:{disk.sockets[0].getsockname()[1]}")
                self._send({"ended": ended})
                if self._owner is not None:
                    with contextlib.suppress(OSError):
                        await self._owner.drain()
                host.cancel()
                watch.cancel()
                self._end()

    async def _run(self, disk: str) -> str:
        with ready.Announcement() as announcement:
            try:
                watched = Child(self._start(disk, announcement.fd))
            except OSError as error:
                return f"could not be started: {error.strerror}"
            try:
                message = await announcement.wait(
                    watched, "the program", READY_TIMEOUT_S, Path(self._file.log or os.devnull)
                )
            except ready.NotReady as error:
                return "; ".join((error.why, *error.log_tail))
        self._port = next(iter(message.ports.values()), 0)
        self._report_ready()
        return f"exited with status {await watched.wait()}"

    def _start(self, disk: str, ready_fd: int) -> subprocess.Popen[bytes]:
        self._program = subprocess.Popen(
            self._file.command(ready_fd),
            stdin=subprocess.DEVNULL,
            process_group=0,
            pass_fds=(ready_fd,),
            env={**os.environ, **self._env, "HVC_DISK": disk, "HVC_READY_FD": str(ready_fd)},
        )
        return self._program

    async def _serve_host(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve one host until that host releases the program. Meanwhile, the next host waits on the lock."""
        if not local_peer.is_trusted(writer.get_extra_info("socket")):
            writer.close()
            return
        async with self._host_lock:
            if self._owned.is_set():
                writer.write(OFFER)
            hello = await _read_message(reader)
            if not hello:  # the host stopped waiting for OFFER
                writer.close()
                return
            if self._free is not None:
                self._free.cancel()
            host, _, port = str(hello["disk"]).rpartition(":")
            self._disk, self._host, self._owner = (host, int(port)), int(hello["host"]), writer
            await self._listen(str(hello["name"]))
            self._owned.set()
            self._release("vm")
            self._report_ready()
            while (message := await _read_message(reader)).get("do") in ("leave", "pause", "resume"):
                self._obey(message["do"])
            if message.get("do") != "free":
                self._end()
            self._owner, self._host = None, 0
            writer.close()
            for connection in tuple(self._connections):
                connection.close()  # further disk requests go to the next host
            self._free = asyncio.get_running_loop().call_later(ADOPTION_TIMEOUT_S, self._end)

    def _obey(self, order: str) -> None:
        if order == "pause":
            self._hold("vm")
        elif order == "resume":
            self._release("vm")
        elif self._program is not None:
            self._program.send_signal(signal.SIGTERM)

    def _hold(self, reason: _Hold) -> None:
        self._holds.add(reason)
        self._signal(signal.SIGSTOP)

    def _release(self, reason: _Hold) -> None:
        self._holds.discard(reason)
        if not self._holds:
            self._signal(signal.SIGCONT)

    async def _listen(self, name: str) -> None:
        """Listen for the next host on an abstract socket, which leaves no file behind."""
        if self._next is not None:
            self._next.close()
        self._next = await asyncio.start_unix_server(self._serve_host, f"\0{name}")

    async def _relay(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Proxy one connection from the program to its disk."""
        try:
            disk_reader, disk_writer = await asyncio.open_connection(*self._disk)
        except OSError:
            writer.close()
            return
        self._connections |= {writer, disk_writer}
        await asyncio.gather(_pump(reader, disk_writer), _pump(disk_reader, writer))
        self._connections -= {writer, disk_writer}

    async def _watch(self) -> None:
        """Freeze the program while its host is stopped."""
        while True:
            await asyncio.sleep(POLL_INTERVAL_S)
            is_stopped = _is_stopped(self._host)
            if is_stopped and "host" not in self._holds:
                self._hold("host")
            elif not is_stopped and "host" in self._holds:
                self._release("host")

    def _report_ready(self) -> None:
        if self._port is not None:
            self._send({"port": self._port, "mark": self._env[MARKER_VARIABLE]})

    def _send(self, message: dict[str, Any]) -> None:
        if self._owner is not None:
            self._owner.write(json.dumps(message).encode() + b"\n")

    def _signal(self, number: signal.Signals) -> None:
        signal_all(self._env[MARKER_VARIABLE], number)

    def _end(self) -> None:
        self._signal(signal.SIGKILL)
        os._exit(0)


async def _read_message(reader: asyncio.StreamReader) -> dict[str, Any]:
    """Return the host's next message, or {} if it has disconnected."""
    try:
        message: dict[str, Any] = json.loads(await reader.readline() or b"{}")
    except OSError:
        return {}
    return message


async def _pump(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.suppress(OSError):
        while data := await reader.read(1 << 16):
            writer.write(data)
            await writer.drain()
    writer.close()


def _is_stopped(pid: int) -> bool:
    process = process_table.find(pid)
    return process is not None and process.stopped


def main(arguments: Sequence[str]) -> None:
    """Run a worker. The arguments are the first host's socket descriptor, the program file and the environment."""
    descriptor, file, env = arguments
    worker = Worker(canonical_json.load(ProgramFile, file.encode()), json.loads(env))
    asyncio.run(worker.run(socket.socket(fileno=int(descriptor))))


if __name__ == "__main__":
    main(sys.argv[1:])
