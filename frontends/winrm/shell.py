"""What both kinds of remote shell share: their processes, their buffered output, and the limits on both."""

import asyncio
import contextlib
import os
import signal
from abc import ABC, abstractmethod
from asyncio.subprocess import PIPE, Process
from collections import deque
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from runtime.process import parent

from .wsman import FaultCode, WsmanFault, WsmanRequest

MAX_COMMANDS: Final = 16
"""The number of commands in one shell that are running or have unread output."""
MAX_BUFFERED_BYTES: Final = 16 << 20
"""A shell with this much unread output stops reading from its processes."""
MAX_LINE_BYTES: Final = 1 << 20


@dataclass(frozen=True, slots=True)
class Launch:
    """How a shell starts its processes. `argv` starts PowerShell, and `wrapper` runs any other program as the node."""

    argv: Sequence[str]
    wrapper: Sequence[str]
    environment: Mapping[str, str]
    directory: Path


@dataclass(slots=True)
class CommandOutput:
    """The unread (stream, data) chunks of one command. `exit_code` is set after the last chunk."""

    chunks: deque[tuple[str, bytes]] = field(default_factory=deque)
    size: int = 0
    exit_code: int | None = None


class Shell(ABC):
    """A remote shell. Command ids are upper-case GUIDs; "" stands for the shell itself. Methods raise WsmanFault."""

    def __init__(self, launch: Launch) -> None:
        self._launch = launch
        self._outputs: dict[str, CommandOutput] = {}
        self._processes: dict[Process, asyncio.Task[None]] = {}
        self._changed = asyncio.Event()
        self._closed_because = ""

    @abstractmethod
    async def open(self, request: WsmanRequest) -> None:
        """Handle Create."""

    @abstractmethod
    async def command(self, request: WsmanRequest) -> str:
        """Handle Command, and return the new command's id."""

    @abstractmethod
    async def send(self, command_id: str, stream: str, data: bytes, *, end: bool) -> None:
        """Pass input to a command. `end` marks the end of the stream."""

    @abstractmethod
    async def interrupt(self, command_id: str, code: str) -> None:
        """Interrupt or terminate a command. `code` is the last part of the signal's URI, in lower case."""

    async def receive(self, command_id: str, max_bytes: int) -> tuple[list[tuple[str, bytes]], int | None]:
        """Wait for output. Return up to `max_bytes` (at least one chunk), and the exit code after the last chunk."""
        output = self._output(command_id)
        await self._until(lambda: bool(output.chunks) or output.exit_code is not None)
        taken: list[tuple[str, bytes]] = []
        while output.chunks and (not taken or len(output.chunks[0][1]) <= max_bytes):
            taken.append(output.chunks.popleft())
            output.size -= len(taken[-1][1])
            max_bytes -= len(taken[-1][1]) + 128  # each chunk has its own XML element
        self._notify()
        if output.chunks or output.exit_code is None:
            return taken, None
        self._outputs.pop(command_id, None)
        return taken, output.exit_code

    def send_signal(self, number: signal.Signals) -> None:
        """Send a signal to the shell's processes and their descendants."""
        for process in self._processes:
            signal_group(process, number)

    def abort(self, reason: str) -> None:
        """Kill the shell's processes. Current and later requests fail with `reason`."""
        self._closed_because = self._closed_because or reason
        self.send_signal(signal.SIGKILL)
        self._outputs.clear()
        self._notify()

    def _output(self, command_id: str) -> CommandOutput:
        self._require_open()
        if command_id not in self._outputs:
            raise WsmanFault(FaultCode.INVALID_SELECTORS, f"The shell has no command with the id {command_id!r}.")
        return self._outputs[command_id]

    def _add_command(self, command_id: str) -> CommandOutput:
        self._require_open()
        if command_id in self._outputs:
            raise WsmanFault(FaultCode.INVALID_REQUEST, f"The shell already has a command with the id {command_id}.")
        if len(self._outputs.keys() - {""}) >= MAX_COMMANDS:
            raise WsmanFault(FaultCode.TOO_MANY_COMMANDS, f"A shell can run {MAX_COMMANDS} commands at a time.")
        return self._outputs.setdefault(command_id, CommandOutput())

    def _drop_command(self, command_id: str) -> None:
        """Discard a command's current and future output, and end a Receive that is waiting for it."""
        if (output := self._outputs.pop(command_id, None)) is not None:
            output.chunks.clear()
            self._finish(output, 1)

    async def _append(self, command_id: str, stream: str, data: bytes) -> None:
        """Buffer output, waiting while the buffer is full. The output of an unknown command is discarded."""
        while (
            command_id in self._outputs and sum(output.size for output in self._outputs.values()) >= MAX_BUFFERED_BYTES
        ):
            await self._changed.wait()
        if (output := self._outputs.get(command_id)) is not None:
            output.chunks.append((stream, data))
            output.size += len(data)
            self._notify()

    def _finish(self, output: CommandOutput, exit_code: int) -> None:
        output.exit_code = exit_code
        self._notify()

    def _notify(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()

    async def _until(self, condition: Callable[[], bool]) -> None:
        while not condition():
            self._require_open()
            await self._changed.wait()

    def _require_open(self) -> None:
        if self._closed_because:
            raise WsmanFault(FaultCode.ABORTED, self._closed_because)

    async def _start(
        self,
        argv: Sequence[str],
        read: Callable[[Process], Awaitable[None]],
        variables: Mapping[str, str] | None = None,
        descriptors: Sequence[int] = (),
    ) -> Process:
        """Start a process, and run `read` on it. When `read` ends, the process and its descendants are killed."""
        try:
            process = await asyncio.create_subprocess_exec(
                *parent.tied(argv),
                stdin=PIPE,
                stdout=PIPE,
                stderr=PIPE,
                env={**self._launch.environment, **(variables or {})},
                pass_fds=descriptors,
                cwd=self._launch.directory,
                start_new_session=True,
                limit=MAX_LINE_BYTES,
            )
        except (OSError, ValueError) as error:
            raise WsmanFault(FaultCode.ABORTED, f"The shell's process cannot start: {error}") from None

        async def supervise() -> None:
            try:
                await read(process)
            finally:
                signal_group(process, signal.SIGKILL)
                del self._processes[process]

        self._processes[process] = asyncio.create_task(supervise(), name=f"shell process {process.pid}")
        if self._closed_because:  # the shell was closed while the process was starting
            self.send_signal(signal.SIGKILL)
        return process


def signal_group(process: Process, number: signal.Signals) -> None:
    """Send a signal to the process group that `process` leads, if the group still exists."""
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.killpg(process.pid, number)


async def write(process: Process, data: bytes) -> None:
    """Write to a process's standard input. The data is discarded if the process no longer reads it."""
    assert process.stdin is not None, "standard input is a pipe"
    with contextlib.suppress(ConnectionError):
        await process.stdin.drain()  # waiting first means that a request which times out has written nothing
        if not process.stdin.is_closing():
            process.stdin.write(data)
