"""The program of a VM: what runs in it besides its journal, one process and whatever that starts.

A program lives while its VM lives. It is started once the VM's boot record is on the disk; if it ends by itself, the VM
has crashed; once the VM is off, nothing of it runs any more. It stays in the session of its node, so that what happens
to the host happens to it, and carries a mark in its environment, by which everything it has started is found.

A program is told HVC_VM, HVC_GENERATION, HVC_DISK (the address of the VM's own journal service), HVC_LUN (its LUN as an
`iscsi://` address, "" on a shared volume) and HVC_READY_FD, where it writes one line of `runtime/process/ready.py` once
it serves: the first port in it is where clients of the VM are sent.

A guest node goes along in a live migration. `Movable` is the host's side of its worker process (`worker`). A host that
lets go leaves the program standing still. The host that resumes the VM takes the program over from there, and starts it
anew where nobody has it any more.
"""

from __future__ import annotations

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
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from model.cluster.vocabulary import Generation
from model.formats import canonical_json
from runtime.process import parent, python_child, ready

READY_S: Final = 60.0
"""A guest node needs a second on an idle core; a real operating system under software emulation takes far longer."""
END_S: Final = 5.0
"""The kernel ends a killed process within milliseconds; a process in an uninterruptible call may take longer."""
LEAVE_S: Final = 30.0
"""How long a program that is asked to end may take, as a node may that leaves its cluster."""
LIFE: Final = "HVC_LIFE"
OFFER: Final = b"\n"
"""What a worker process says to the next host when the one before has let go: only then is it told whose it is."""
DRIVERS: Final = ("node", "process", "qemu")


class BadProgram(Exception):
    """What is wrong with a program's file."""


@dataclass(frozen=True, slots=True)
class ProgramFile:
    """How the program of a VM is run, the same on every host. `log`: for what it writes on its own, "" for nowhere.

    `driver`: "node", a guest node, whose `arguments` are those of `hvc --module node`; "process": any command;
    "qemu": a guest of QEMU's, whose `arguments` are those of `hvc --module node.rhs.services.qemu_program`.
    """

    driver: str
    arguments: tuple[str, ...]
    log: str

    def command(self, ready_fd: int) -> list[str]:
        """The command line, tied to this process."""
        own = [*parent.arguments(), "--ready-fd", str(ready_fd)]
        if self.driver == "node":
            return list(python_child.command("node", *self.arguments, *own))
        if self.driver == "qemu":
            return list(python_child.command("node.rhs.services.qemu_program", *self.arguments, *own))
        return parent.tied(self.arguments)


def load(path: Path) -> ProgramFile:
    """Read a program's file. Raises BadProgram."""
    try:
        file = canonical_json.load(ProgramFile, path.read_bytes())
    except OSError as error:
        raise BadProgram(f"{path} cannot be read: {error.strerror}") from None
    except canonical_json.Malformed as error:
        raise BadProgram(f"{path} describes no program: {error}") from None
    if file.driver not in DRIVERS:
        raise BadProgram(f"{path}: there is no driver {file.driver!r}, but {', '.join(DRIVERS)}")
    if file.driver == "process" and not file.arguments:
        raise BadProgram(f"{path}: a process needs a command")
    return file


class Program:
    """The program of one life of a VM. `started` hears its port, `ended` why it is gone; neither after `end`."""

    def __init__(
        self,
        file: ProgramFile,
        vm: str,
        generation: Generation,
        started: Callable[[int], None],
        ended: Callable[[str], None],
    ) -> None:
        self._file = file
        self._vm = vm
        self._generation = generation
        self._started = started
        self._ended = ended
        self._process: subprocess.Popen[bytes] | None = None
        self._over = False
        self._mark = f"{vm}:{generation}:{os.getpid()}:{time.monotonic_ns()}"

    @property
    def runs(self) -> bool:
        """Whether it was started and has not been ended here."""
        return self._process is not None and not self._over

    async def run(self, disk: str, lun: str, before: int = 0) -> None:
        """Start it, tell when it serves, and tell when it has ended. `disk`, `lun`: HVC_DISK and HVC_LUN.

        `before`: the generation from whose memory the VM goes on; this one starts anew all the same.
        """
        if self._over:
            return
        with ready.Announcement() as announcement:
            try:
                process = self._start(disk, lun, announcement.fd)
            except OSError as error:
                self._tell(f"its program cannot be run: {error.strerror}")
                return
            watched = Watched(process)
            try:
                said = await announcement.wait(watched, "its program", READY_S, Path(self._file.log or os.devnull))
            except ready.NotReady as error:
                self._tell(str(error).replace("\n", "; "))
                return
        if not self._over:
            self._started(next(iter(said.ports.values()), 0))
        self._tell(f"its program has ended with status {await watched.wait()}")

    def freeze(self) -> None:
        """It stands still, as its VM does."""
        self._signal(signal.SIGSTOP)

    def thaw(self) -> None:
        """It goes on."""
        self._signal(signal.SIGCONT)

    async def leave(self) -> None:
        """Ask it to end, and wait until it has, within LEAVE_S."""
        process = self._process
        if process is None or self._over:
            return
        self._over = True  # its end is no crash now
        with contextlib.suppress(ProcessLookupError):
            process.send_signal(signal.SIGTERM)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(LEAVE_S):
                await Watched(process).wait()

    def end(self) -> None:
        """End it without a word. Nothing that it has started runs when this returns."""
        self._over = True
        process, self._process = self._process, None
        if process is None:
            return
        self._end_all()
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(END_S)

    def let_go(self) -> None:
        """The VM goes on elsewhere, where its program is started anew."""
        self.end()

    def _end_all(self) -> None:
        last = time.monotonic() + END_S
        while signal_all(self._mark, signal.SIGKILL) and time.monotonic() < last:
            time.sleep(0.001)  # the kernel needs a moment to end them

    def _told(self, lun: str) -> dict[str, str]:
        return {"HVC_VM": self._vm, "HVC_GENERATION": str(self._generation), "HVC_LUN": lun}

    def _start(self, disk: str, lun: str, ready_fd: int) -> subprocess.Popen[bytes]:
        told = {**self._told(lun), "HVC_DISK": disk, "HVC_READY_FD": str(ready_fd), LIFE: self._mark}
        with open(self._file.log or os.devnull, "ab", buffering=0) as log:
            self._process = subprocess.Popen(
                self._file.command(ready_fd),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                process_group=0,
                pass_fds=(ready_fd,),
                env={**os.environ, **told},
            )
        return self._process

    def _signal(self, number: signal.Signals) -> None:
        signal_all(self._mark, number)

    def _tell(self, why: str) -> None:
        if not self._over:
            self._ended(why)


def signal_all(mark: str, number: signal.Signals) -> int:
    """Signal all processes that carry a mark; returns how many there were."""
    found = marked(mark)
    for pid in found:
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.kill(pid, number)
    return len(found)


def marked(mark: str) -> list[int]:
    """The processes that carry a mark in their environment; the dead have none."""
    wanted = f"{LIFE}={mark}".encode()
    found = []
    for entry in os.listdir("/proc") if os.path.isdir("/proc") else ():
        if entry.isdigit():
            with contextlib.suppress(OSError):
                if wanted in Path(f"/proc/{entry}/environ").read_bytes().split(b"\0"):
                    found.append(int(entry))
    return found


class Watched:
    """A child as `ready` wants to see it, watched without a thread."""

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        self._process = process

    @property
    def pid(self) -> int:
        """The process id."""
        return self._process.pid

    async def wait(self) -> int:
        """The exit status, negative for a signal."""
        if self._process.poll() is None:
            loop = asyncio.get_running_loop()
            ended = asyncio.Event()
            fd = os.pidfd_open(self.pid)
            loop.add_reader(fd, ended.set)
            try:
                await ended.wait()
            finally:
                loop.remove_reader(fd)
                os.close(fd)
        return self._process.wait()


TAKE_S: Final = 5.0
"""A host lets go within milliseconds, or not before it is thawed."""


class Movable(Program):
    """The program of one life of a VM, which may have begun in an earlier one elsewhere."""

    _writer: asyncio.StreamWriter | None = None
    _gone: asyncio.Event | None = None

    @property
    def runs(self) -> bool:
        """Whether it was started and has not been ended here."""
        return self._writer is not None and not self._over

    async def run(self, disk: str, lun: str, before: int = 0) -> None:
        """Take it over from the VM's generation `before`, or start it; tell when it serves and when it has ended."""
        self._gone = asyncio.Event()
        why = ""
        if before:
            why = await self._belong(await self._found(before), disk)
        if not why and not self._over:
            why = await self._belong(self._started_anew(lun), disk) or "its worker process has ended"
        self._gone.set()
        self._tell(why)

    async def leave(self) -> None:
        """Ask it to end, and wait until it has, within LEAVE_S."""
        if not self.runs or self._gone is None:
            return
        self._over = True
        self._say({"do": "leave"})
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(LEAVE_S):
                await self._gone.wait()

    def let_go(self) -> None:
        """The VM goes on elsewhere, and its program with it."""
        self._over = True
        self._say({"do": "free"})
        if self._writer is not None:
            self._writer.close()

    def end(self) -> None:
        """End it without a word. Nothing that it has started runs when this returns."""
        self._over = True
        if self._writer is not None:
            self._writer.close()
        self._end_all()

    async def _belong(self, line: socket.socket | None, disk: str) -> str:
        """Own the program behind a socket, until it ends; why it did, "" where there is none."""
        if line is None:
            return ""
        reader, self._writer = await asyncio.open_unix_connection(sock=line)
        name = self._name(self._generation)
        self._say({"host": os.getpid(), "disk": disk.removeprefix("http://"), "name": name})
        with contextlib.suppress(OSError):
            while said := json.loads(await reader.readline() or b"{}"):
                if "ended" in said:
                    return f"its program {said['ended']}"
                self._mark = said["mark"]
                if not self._over:
                    self._started(said["port"])
        return ""

    async def _found(self, before: int) -> socket.socket | None:
        """The worker of that generation, once its host has let go of it; None if nobody has it, or keeps it."""
        line = socket.socket(socket.AF_UNIX)
        line.setblocking(False)
        offered = b""
        with contextlib.suppress(OSError):
            line.connect(f"\0{self._name(before)}")
            async with asyncio.timeout(TAKE_S):
                offered = await asyncio.get_running_loop().sock_recv(line, len(OFFER))
        if offered and not self._over:
            return line
        line.close()
        return None

    def _started_anew(self, lun: str) -> socket.socket:
        ours, theirs = socket.socketpair()
        told = {**self._told(lun), LIFE: self._mark}
        command = python_child.command("node.guest.worker", str(theirs.fileno()))
        with theirs, open(self._file.log or os.devnull, "ab", buffering=0) as log:
            subprocess.Popen(
                [*command, canonical_json.dump(self._file).decode(), json.dumps(told)],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,  # it may outlive this host
                pass_fds=(theirs.fileno(),),
            )
        return ours

    def _name(self, generation: int) -> str:
        """Where the worker of that generation is found by whoever has the same program's file."""
        digest = hashlib.sha256(canonical_json.dump(self._file)).hexdigest()[:24]
        return f"hvcluster-{digest}-{self._vm}-{generation}"

    def _say(self, what: dict[str, Any]) -> None:
        if self._writer is not None:
            self._writer.write(json.dumps(what).encode() + b"\n")
