"""The node's side of the resource monitor (RHS): starts the process, sends it calls, and kills it.

There is one monitor at a time. Killing it also kills everything that its resources have started.
The monitor's exit is reported exactly once. The next call starts a new monitor.
"""

import asyncio
import contextlib
import os
import signal
import subprocess
import uuid
from collections.abc import Callable
from typing import Final

from model.formats.canonical_json import Malformed
from node.core.interface.effects import CallResource
from runtime.process import process_table, python_child
from runtime.process.logs import Logger

from .protocol import MAX_LINE, Call, CallReply, decode_reply, encode

OnReply = Callable[[int, bool, str], None]
Died = Callable[[str], None]

FAULTS: Final = {"crash-monitor": signal.SIGKILL, "hang-monitor": signal.SIGSTOP}
_KILL_TIMEOUT_S: Final = 5.0
"""Time to wait after SIGKILL. A process normally exits in milliseconds, unless it is in an uninterruptible call."""


class Monitor:
    """The resource monitor of one node."""

    def __init__(self, on_reply: Callable[[CallReply], None], died: Died, log: Logger) -> None:
        self._on_reply = on_reply
        self._died = died
        self._log = log
        self._process: subprocess.Popen[bytes] | None = None
        self._hung: subprocess.Popen[bytes] | None = None
        self._reader: asyncio.Task[None] | None = None
        self._mark = uuid.uuid4().hex

    @property
    def pid(self) -> int:
        """The monitor's process id, or 0 if it is not running."""
        return self._process.pid if self._process is not None else 0

    def call(self, effect: CallResource, extra: tuple[tuple[str, str], ...] = ()) -> None:
        """Send a call to the monitor, starting it if necessary. A failure to start is reported through `died`.

        `extra` are properties added by the node. The resource's own properties take precedence.
        """
        try:
            process = self._process or self._start()
        except OSError as error:
            asyncio.get_running_loop().call_soon(self._died, f"it could not be started: {error}")
            return
        resource = effect.resource
        properties = (*extra, *resource.properties)
        call = Call(effect.token, effect.entry, effect.group, resource.name, resource.type, properties)
        assert process.stdin is not None, "opened with PIPE"
        with contextlib.suppress(OSError):  # the monitor is dead; the reader task reports that
            process.stdin.write(encode(call))
            process.stdin.flush()

    def restart(self, reason: str) -> None:
        """Kill the monitor and its resources. The death is reported through `died`."""
        self._log.warning("killing the resource monitor", reason=reason, pid=self.pid)
        if self._process is not None:
            self._kill(self._process)

    @property
    def hangs(self) -> bool:
        """Whether the current process was made to hang."""
        return self._hung is not None and self._hung is self._process

    def inject_fault(self, fault: str) -> bool:
        """Crash or hang the monitor. Return False if it is not running."""
        if self._process is None:
            return False
        self._process.send_signal(FAULTS[fault])
        self._hung = self._process if fault == "hang-monitor" else None
        return True

    def end(self) -> None:
        """Kill the monitor and its resources before returning, without calling `died`."""
        process, self._process = self._process, None
        reader, self._reader = self._reader, None
        if reader is not None:
            reader.cancel()
        if process is not None:
            self._kill(process)
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(_KILL_TIMEOUT_S)

    def _start(self) -> subprocess.Popen[bytes]:
        process = subprocess.Popen(
            python_child.command("node.rhs"),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            process_group=0,
            env={**os.environ, process_table.MONITOR_VARIABLE: self._mark},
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
                self._on_reply(decode_reply(data))
            reason = "its process exited"
        except (Malformed, ValueError) as error:
            reason = f"it sent a malformed reply: {error}"
        finally:
            transport.close()
        self._kill(process)
        status = await asyncio.to_thread(process.wait)
        self._log.warning("resource monitor exited", pid=process.pid, status=status)
        if self._process is process:
            self._process = self._reader = None
            self._died(reason)

    def _kill(self, process: subprocess.Popen[bytes]) -> None:
        """Send SIGKILL to the whole process group, and to the processes that have left it."""
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(process.pid, signal.SIGKILL)
        process_table.send_all(process_table.with_variable(process_table.MONITOR_VARIABLE, self._mark), signal.SIGKILL)
