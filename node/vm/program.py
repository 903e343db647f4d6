"""Runs a VM's program: one process, with its descendants, that runs alongside the VM's journal.

The program starts once the VM's boot record is on disk, and is killed when the VM stops. If it exits by itself, the VM
has crashed. The program stays in the node's Unix session, so faults that hit the host also hit the program. A marker in
the environment identifies all its descendants.

The program's environment contains:

- HVC_VM and HVC_FENCING_TOKEN: the VM's name and fencing token.
- HVC_DISK: the URL of the VM's service, with its journal (`http`) and its disks' sectors (`program_disks`).
- HVC_READY_FD: the descriptor for its ready line (`runtime/process/ready.py`). Clients use the first port listed.

A guest node survives a live migration because it runs under a `worker` process, which the host controls through
`MigratableProgram`. The source host releases the frozen program. The destination host adopts that program, or starts a
new one if it no longer exists.
"""

import asyncio
import contextlib
import hashlib
import json
import os
import signal
import socket
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from model.cluster.vocabulary import FencingToken
from model.formats import canonical_json
from model.values import Value
from runtime.process import guest_signals, local_peer, parent, process_table, python_child, ready
from runtime.process.child import Child

READY_TIMEOUT_S: Final = 60.0
"""Startup timeout. A guest node needs a second, and far longer on a busy machine."""
KILL_TIMEOUT_S: Final = 5.0
"""Time to wait after SIGKILL. A process normally exits in milliseconds, unless it is in an uninterruptible call."""
SHUTDOWN_TIMEOUT_S: Final = 30.0
"""Time to wait after SIGTERM, long enough for a guest node to leave its cluster."""
MARKER_VARIABLE: Final = "HVC_LIFE"
OFFER: Final = b"\n"
"""A worker sends this to the next host once the program has been released. That host then identifies itself."""
DRIVERS: Final = ("node", "process")


class BadProgram(Exception):
    """A program file is unreadable or invalid."""


class ProgramFile(Value):
    """How to run a VM's program; the same on every host. `log` receives its output ("" discards it).

    `driver` determines the meaning of `arguments`:

    - "node": a guest node, with the arguments of `hvc --module node`.
    - "process": any command line.
    """

    driver: str
    arguments: tuple[str, ...]
    log: str
    adoptable: bool = True
    """False if the hosts are containers, which cannot take over each other's processes."""

    def command(self, ready_fd: int) -> list[str]:
        """Return the command line. The process that it starts exits when the current process does."""
        own = [*parent.arguments(), "--ready-fd", str(ready_fd)]
        if self.driver == "node":
            return list(python_child.command("node", *self.arguments, *own))
        return parent.tied(self.arguments)


def load(path: Path) -> ProgramFile:
    """Read a program file. Raises BadProgram."""
    try:
        file = canonical_json.load(ProgramFile, path.read_bytes())
    except OSError as error:
        raise BadProgram(f"cannot read {path}: {error.strerror}") from None
    except canonical_json.Malformed as error:
        raise BadProgram(f"{path} is not a valid program file: {error}") from None
    if file.driver not in DRIVERS:
        raise BadProgram(f"{path}: unknown driver {file.driver!r}; choose from {', '.join(DRIVERS)}")
    if file.driver == "process" and not file.arguments:
        raise BadProgram(f"{path}: the process driver requires a command")
    return file


class Program:
    """The program of one VM instance.

    The `started` callback receives the program's port, and `ended` receives its exit reason. `end` disables both.
    """

    def __init__(
        self,
        file: ProgramFile,
        vm: str,
        fencing_token: FencingToken,
        started: Callable[[int], None],
        ended: Callable[[str], None],
    ) -> None:
        self._file = file
        self._vm = vm
        self._fencing_token = fencing_token
        self._started = started
        self._ended = ended
        self._process: subprocess.Popen[bytes] | None = None
        self._stopped = False
        self._mark = f"{vm}:{fencing_token}:{os.getpid()}:{time.monotonic_ns()}"

    @property
    def running(self) -> bool:
        """True if the program has been started and this host has not stopped it."""
        return self._process is not None and not self._stopped

    async def run(self, disk: str, previous: int = 0) -> None:
        """Start the program, and report when it is ready and when it exits.

        `disk` becomes HVC_DISK. `previous` is the fencing token of the instance that the VM
        resumes from; this class ignores it and always starts a new process.
        """
        if self._stopped:
            return
        with ready.Announcement() as announcement:
            try:
                process = self._start(disk, announcement.fd)
            except OSError as error:
                self._report_exit(f"its program could not be started: {error.strerror}")
                return
            watched = Child(process)
            try:
                message = await announcement.wait(
                    watched, "its program", READY_TIMEOUT_S, Path(self._file.log or os.devnull)
                )
            except ready.NotReady as error:
                self._report_exit(str(error).replace("\n", "; "))
                return
        if not self._stopped:
            self._started(next(iter(message.ports.values()), 0))
        self._report_exit(f"its program exited with status {await watched.wait()}")

    def freeze(self) -> None:
        """Suspend the program along with its VM."""
        self._signal(signal.SIGSTOP)

    def thaw(self) -> None:
        """Resume the program."""
        self._signal(signal.SIGCONT)

    async def shut_down(self) -> bool:
        """Send SIGTERM and wait for the program to exit. Return False if it ignores that for SHUTDOWN_TIMEOUT_S."""
        process = self._process
        if process is None or self._stopped:
            return True
        self._stopped = True  # from now on, an exit is not a crash
        with contextlib.suppress(ProcessLookupError):
            process.send_signal(signal.SIGTERM)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(SHUTDOWN_TIMEOUT_S):
                await Child(process).wait()
        return process.returncode is not None

    def end(self) -> None:
        """Kill the program and all its descendants before returning, without calling `ended`."""
        self._stopped = True
        process, self._process = self._process, None
        if process is None:
            return
        self._kill_all()
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(KILL_TIMEOUT_S)

    def release(self) -> None:
        """Kill the program of a migrated VM. The destination starts a new one."""
        self.end()

    def _kill_all(self) -> None:
        deadline = time.monotonic() + KILL_TIMEOUT_S
        while signal_all(self._mark, signal.SIGKILL) and time.monotonic() < deadline:
            time.sleep(0.001)  # give the kernel time to end them

    def _environment(self) -> dict[str, str]:
        return {"HVC_VM": self._vm, "HVC_FENCING_TOKEN": str(self._fencing_token)}

    def _start(self, disk: str, ready_fd: int) -> subprocess.Popen[bytes]:
        env = {**self._environment(), "HVC_DISK": disk, "HVC_READY_FD": str(ready_fd), MARKER_VARIABLE: self._mark}
        with open(self._file.log or os.devnull, "ab", buffering=0) as log:
            self._process = subprocess.Popen(
                self._file.command(ready_fd),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                process_group=0,
                pass_fds=(ready_fd,),
                env={**os.environ, **env},
            )
        return self._process

    def _signal(self, number: signal.Signals) -> None:
        signal_all(self._mark, number)

    def _report_exit(self, reason: str) -> None:
        if not self._stopped:
            self._ended(reason)


def signal_all(mark: str, number: signal.Signals) -> int:
    """Signal all processes that have the marker, and return how many there were."""
    found = find_marked(mark)
    process_table.send_all(found, number)
    return len(found)


def find_marked(mark: str) -> list[int]:
    """Return the PIDs of live processes that have the marker in their environment."""
    return process_table.with_variable(MARKER_VARIABLE, mark)


RELEASE_TIMEOUT_S: Final = 5.0
"""Time to wait for the source host to release a program. Releasing takes milliseconds, unless that host is frozen."""


class MigratableProgram(Program):
    """A program that runs under a worker process, so that it can be adopted from a VM instance on another host."""

    _writer: asyncio.StreamWriter | None = None
    _exited: asyncio.Event | None = None

    @property
    def running(self) -> bool:
        return self._writer is not None and not self._stopped

    async def run(self, disk: str, previous: int = 0) -> None:
        """Adopt the program of the instance with fencing token `previous`, or start a new one. See `Program.run`."""
        self._exited = asyncio.Event()
        reason = ""
        if previous:
            reason = await self._own(await self._connect_previous(previous), disk)
        if not reason and not self._stopped:
            reason = await self._own(self._start_worker(), disk) or "its worker process exited"
        self._exited.set()
        self._report_exit(reason)

    def freeze(self) -> None:
        super().freeze()  # at once, because the VM's memory counts as unchanged from now on
        self._send({"do": "pause"})

    def thaw(self) -> None:
        self._send({"do": "resume"})

    async def shut_down(self) -> bool:
        if not self.running or self._exited is None:
            return True
        self._stopped = True
        self._send({"do": "leave"})
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(SHUTDOWN_TIMEOUT_S):
                await self._exited.wait()
        return self._exited.is_set()

    def release(self) -> None:
        """Release the program, so that the destination host can adopt it."""
        if not self._file.adoptable:  # a frozen copy would keep its peers' connections open until the worker gives up
            self.end()
            return
        self._stopped = True
        self._send({"do": "free"})
        if self._writer is not None:
            self._writer.close()

    def end(self) -> None:
        self._stopped = True
        if self._writer is not None:
            self._writer.close()
        self._kill_all()

    async def _own(self, sock: socket.socket | None, disk: str) -> str:
        """Control the worker on this socket until its program exits. Return the exit reason, or "" if there is none."""
        if sock is None:
            return ""
        reader, self._writer = await asyncio.open_unix_connection(sock=sock)
        name = self._socket_name(self._fencing_token)
        self._send({"host": os.getpid(), "disk": disk.removeprefix("http://"), "name": name})
        with contextlib.suppress(OSError):
            while message := json.loads(await reader.readline() or b"{}"):
                if "ended" in message:
                    return f"its program {message['ended']}"
                self._mark = message["mark"]
                if not self._stopped:
                    self._started(message["port"])
        return ""

    async def _connect_previous(self, previous: int) -> socket.socket | None:
        """Connect to an earlier instance's worker. Return None if it is gone or is not released in time."""
        sock = socket.socket(socket.AF_UNIX)
        sock.setblocking(False)
        offered = b""
        with contextlib.suppress(OSError):
            sock.connect(f"\0{self._socket_name(previous)}")
            async with asyncio.timeout(RELEASE_TIMEOUT_S):
                offered = await asyncio.get_running_loop().sock_recv(sock, len(OFFER))
        if offered and not self._stopped and local_peer.is_trusted(sock):
            return sock
        sock.close()
        return None

    def _start_worker(self) -> socket.socket:
        ours, theirs = socket.socketpair()
        env = {**self._environment(), MARKER_VARIABLE: self._mark}
        command = python_child.command(guest_signals.WORKER_MODULE, str(theirs.fileno()))
        with theirs, open(self._file.log or os.devnull, "ab", buffering=0) as log:
            subprocess.Popen(
                [*command, canonical_json.dump(self._file).decode(), json.dumps(env)],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,  # the worker may outlive this host
                pass_fds=(theirs.fileno(),),
            )
        return ours

    def _socket_name(self, fencing_token: int) -> str:
        """Return the worker's socket name, which every host with the same program file can derive."""
        digest = hashlib.sha256(canonical_json.dump(self._file)).hexdigest()[:24]
        return f"hvcluster-{digest}-{self._vm}-{fencing_token}"

    def _send(self, message: dict[str, Any]) -> None:
        if self._writer is not None and not self._writer.is_closing():
            self._writer.write(json.dumps(message).encode() + b"\n")
