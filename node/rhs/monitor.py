"""The node's side of the resource monitor (RHS): starts the process, sends it calls, and kills it.

There is one monitor at a time. It has its own process group, so killing it also kills everything its resources started.
Its death is reported once, after it has exited. The next call starts a new monitor.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import subprocess
from collections.abc import Callable
from typing import Final, TypeAlias

from model.cluster.resources import ON_DISK, EntryPoint
from model.cluster.vocabulary import Generation, LunId
from model.formats.canonical_json import Malformed
from node.array.disk_export import DiskRelay
from node.core.interface.effects import CallResource
from node.guest.interface import Placement
from runtime.process import python_child
from runtime.process.logs import Logger

from .protocol import MAX_LINE, SERVES, Call, answer_in, line

Answered = Callable[[int, bool, str], None]
Died = Callable[[str], None]

WAYS_TO_BREAK: Final = {"crash-monitor": signal.SIGKILL, "hang-monitor": signal.SIGSTOP}
_END_S: Final = 5.0
"""Time to wait after SIGKILL. It normally takes milliseconds, but longer in an uninterruptible system call."""


class Monitor:
    """The resource monitor of one node."""

    def __init__(self, answered: Answered, died: Died, log: Logger) -> None:
        self._answered = answered
        self._died = died
        self._log = log
        self._process: subprocess.Popen[bytes] | None = None
        self._reader: asyncio.Task[None] | None = None

    @property
    def pid(self) -> int:
        """The monitor's process id, or 0 if it is not running."""
        return self._process.pid if self._process is not None else 0

    def call(self, effect: CallResource, more: tuple[tuple[str, str], ...] = ()) -> None:
        """Send a call to the monitor, starting it if necessary. A failure to start is reported through `died`.

        `extra` are properties added by the node. The resource's own properties take precedence.
        """
        try:
            process = self._process or self._start()
        except OSError as error:
            asyncio.get_running_loop().call_soon(self._died, f"it could not be started: {error}")
            return
        resource = effect.resource
        properties = (*more, *resource.properties)
        call = Call(effect.token, effect.entry, effect.group, resource.name, resource.type, properties)
        assert process.stdin is not None, "opened with PIPE"
        with contextlib.suppress(OSError):  # the monitor is dead; the reader task reports that
            process.stdin.write(line(call))
            process.stdin.flush()

    def restart(self, reason: str) -> None:
        """Kill the monitor and its resources. The death is reported through `died`."""
        self._log.warning("killing the resource monitor", reason=reason, pid=self.pid)
        if self._process is not None:
            _kill(self._process)

    def break_(self, how: str) -> bool:
        """Crash or hang the monitor. Return False if it is not running."""
        if self._process is None:
            return False
        self._process.send_signal(WAYS_TO_BREAK[how])
        return True

    def end(self) -> None:
        """Kill the monitor and its resources before returning, without calling `died`."""
        process, self._process = self._process, None
        reader, self._reader = self._reader, None
        if reader is not None:
            reader.cancel()
        if process is not None:
            _kill(process)
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(_END_S)

    def _start(self) -> subprocess.Popen[bytes]:
        process = subprocess.Popen(
            python_child.command("node.rhs"),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            process_group=0,
        )
        self._process = process
        self._reader = asyncio.get_running_loop().create_task(self._read(process), name="resource monitor")
        self._log.info("resource monitor started", pid=process.pid)
        return process

    async def _read(self, process: subprocess.Popen[bytes]) -> None:
        """Read replies until the monitor exits, then report its death."""
        assert process.stdout is not None, "opened with PIPE"
        loop = asyncio.get_running_loop()
        stream = asyncio.StreamReader(limit=MAX_LINE)
        transport, _ = await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(stream), process.stdout)
        try:
            while data := await stream.readline():
                answer = answer_in(data)
                self._answered(answer.token, answer.ok, answer.reason)
            reason = "its process exited"
        except (Malformed, ValueError) as error:
            reason = f"it sent a malformed reply: {error}"
        finally:
            transport.close()
        _kill(process)
        status = await asyncio.to_thread(process.wait)
        self._log.warning("resource monitor exited", pid=process.pid, status=status)
        if self._process is process:
            self._process = self._reader = None
            self._died(reason)


def _kill(process: subprocess.Popen[bytes]) -> None:
    """Send SIGKILL to the whole process group."""
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.killpg(process.pid, signal.SIGKILL)


Serves: TypeAlias = Callable[[str, Generation, str], None]


class Roles:
    """The resource-based roles of this node."""

    def __init__(
        self, placement: Placement, disks: DiskRelay, answered: Answered, died: Died, serves: Serves,
        log: Logger,
    ) -> None:  # fmt: skip
        """Create the roles. `on_serving(group, generation, address)` is called when a service comes online."""
        self._placement = placement
        self._disks = disks
        self._tell = answered
        self._serves = serves
        self._asked: dict[int, tuple[str, Generation]] = {}
        self.monitor = Monitor(self._answered, died, log)
        self.serving: dict[str, tuple[Generation, str]] = {}
        """By group: the fencing token and address with which its service last came online."""

    def call(self, effect: CallResource, lun_of: Callable[[str], LunId]) -> None:
        """Send a call to the monitor, adding the disk's URL for a resource that stores data."""
        more: tuple[tuple[str, str], ...] = ()
        if effect.entry is EntryPoint.ONLINE and effect.resource.type in ON_DISK:
            try:
                disk = self._disks.lend(effect.group, effect.generation, lun_of(effect.group))
            except OSError as error:
                reason = f"its disk could not be exported: {error.strerror}"
                asyncio.get_running_loop().call_soon(self._tell, effect.token, False, reason)
                return
            more = (
                ("address", self._placement.bind_host), ("disk", disk), ("generation", str(effect.generation)),
            )  # fmt: skip
            self._asked[effect.token] = effect.group, effect.generation
        self.monitor.call(effect, more)

    def end(self) -> None:
        """Kill the monitor and end all disk exports."""
        self.monitor.end()
        self._disks.end()
        self._asked.clear()
        self.serving.clear()

    def _answered(self, token: int, ok: bool, reason: str) -> None:
        group, generation = self._asked.pop(token, ("", Generation(0)))
        if group and ok and reason.startswith(SERVES):
            host, _, port = reason.removeprefix(SERVES).rpartition(":")
            if host == self._placement.bind_host:
                host = self._placement.advertise_host or host
            self.serving[group] = generation, f"{host}:{port}"
            self._serves(group, generation, f"{host}:{port}")
        self._tell(token, ok, reason)
