"""The node's side of its resource monitor (RHS): starts it, speaks with it, ends it, and knows the roles in it.

There is one monitor at a time, in a process group of its own, so that ending it ends everything its resources have
started. Its death is told once, after the process is gone; the next call starts another.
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
"""The kernel ends a killed process within milliseconds; a process in an uninterruptible call may take longer."""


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
        """Of the process; 0 while there is none."""
        return self._process.pid if self._process is not None else 0

    def call(self, effect: CallResource, more: tuple[tuple[str, str], ...] = ()) -> None:
        """Pass a call on. A monitor that cannot be started, or has just died, is reported as dead.

        `more`: properties that the node adds; those of the resource itself take precedence.
        """
        try:
            process = self._process or self._start()
        except OSError as error:
            asyncio.get_running_loop().call_soon(self._died, f"it cannot be started: {error}")
            return
        resource = effect.resource
        properties = (*more, *resource.properties)
        call = Call(effect.token, effect.entry, effect.group, resource.name, resource.type, properties)
        assert process.stdin is not None, "a pipe was asked for"
        with contextlib.suppress(OSError):  # it is dead: its reader tells
            process.stdin.write(line(call))
            process.stdin.flush()

    def restart(self, reason: str) -> None:
        """End it with all it hosts; its death is reported as always."""
        self._log.warning("the resource monitor is ended", reason=reason, pid=self.pid)
        if self._process is not None:
            _kill(self._process)

    def break_(self, how: str) -> bool:
        """Kill it, or let it hang; False while there is none."""
        if self._process is None:
            return False
        self._process.send_signal(WAYS_TO_BREAK[how])
        return True

    def end(self) -> None:
        """End it without a word: the node's life is over. Nothing of it runs when this returns."""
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
        self._log.info("the resource monitor is started", pid=process.pid)
        return process

    async def _read(self, process: subprocess.Popen[bytes]) -> None:
        """Answers until it ends; then its death is told."""
        assert process.stdout is not None, "a pipe was asked for"
        loop = asyncio.get_running_loop()
        stream = asyncio.StreamReader(limit=MAX_LINE)
        transport, _ = await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(stream), process.stdout)
        try:
            while data := await stream.readline():
                answer = answer_in(data)
                self._answered(answer.token, answer.ok, answer.reason)
            reason = "its process has ended"
        except (Malformed, ValueError) as error:
            reason = f"it does not speak as it should: {error}"
        finally:
            transport.close()
        _kill(process)
        status = await asyncio.to_thread(process.wait)
        self._log.warning("the resource monitor has ended", pid=process.pid, status=status)
        if self._process is process:
            self._process = self._reader = None
            self._died(reason)


def _kill(process: subprocess.Popen[bytes]) -> None:
    """SIGKILL for it and for all in its group."""
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.killpg(process.pid, signal.SIGKILL)


# ----------------------------------------------------------------------------------------------------------------------
# The roles of resources on this node: calls to the resource monitor, the disks lent to it, and where services are.
#
# Joins the monitor and the disk relay, and decides nothing. A service's address is told with the generation under which
# it came online.

Serves: TypeAlias = Callable[[str, Generation, str], None]


class Roles:
    """All roles of this node that consist of resources."""

    def __init__(
        self, placement: Placement, disks: DiskRelay, answered: Answered, died: Died, serves: Serves,
        log: Logger,
    ) -> None:  # fmt: skip
        """`serves` hears a group, its generation and HOST:PORT when a service has come online."""
        self._placement = placement
        self._disks = disks
        self._tell = answered
        self._serves = serves
        self._asked: dict[int, tuple[str, Generation]] = {}
        self.monitor = Monitor(self._answered, died, log)
        self.serving: dict[str, tuple[Generation, str]] = {}
        """Where the service of a group was last brought online, and under which generation."""

    def call(self, effect: CallResource, lun_of: Callable[[str], LunId]) -> None:
        """Pass a call on. A resource that keeps its data on the disk is told where the disk is."""
        more: tuple[tuple[str, str], ...] = ()
        if effect.entry is EntryPoint.ONLINE and effect.resource.type in ON_DISK:
            try:
                disk = self._disks.lend(effect.group, effect.generation, lun_of(effect.group))
            except OSError as error:
                reason = f"its disk cannot be lent to it: {error.strerror}"
                asyncio.get_running_loop().call_soon(self._tell, effect.token, False, reason)
                return
            more = (
                ("address", self._placement.bind_host), ("disk", disk), ("generation", str(effect.generation)),
            )  # fmt: skip
            self._asked[effect.token] = effect.group, effect.generation
        self.monitor.call(effect, more)

    def end(self) -> None:
        """End the monitor, and lend nothing any more."""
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
