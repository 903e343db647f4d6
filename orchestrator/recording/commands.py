"""Runs the user's `--workload` and `--verify` commands, and reports how they end."""

import asyncio
import contextlib
import os
import re
import signal
import subprocess
import tempfile
import time
import uuid
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from pathlib import Path
from typing import Final

from model.values import replace
from runs.verdict.records import CommandEnded, CommandEnding

STOP_S: Final = 10.0
"""How long a workload may take to exit after SIGTERM."""
POLL_S: Final = 0.05
MAX_LINE_BYTES: Final = 4096
_TIED_SHELL: Final = """
exec 3<&0 </dev/null
( (trap '' TERM; read -r _ <&3; kill -s KILL 0) >/dev/null 2>&1 & )
exec /bin/sh -c "$1" 3<&-
"""
"""Runs $1, and kills the process group when standard input ends. A parent-death signal would reach only the shell."""
_STOP_FILE: Final = "HVC_STOP_FILE"
"""The variable with the path of a file that exists once the run has asked the command to stop."""
_WAIT_FOR_RESULT: Final = f"""trap '[ $? != 143 ] && [ -e "${_STOP_FILE}" ] || exit 143; trap - TERM' TERM; """
"""Precedes a command, so that its shell does not die of SIGTERM before a program that handles the signal has exited.

If the signal has ended that program (status 143), the shell ends too. If not, it runs the rest of the command line
until the next SIGTERM. So the status is that of the whole command line, or it says that SIGTERM has ended it. A SIGTERM
that the run has not sent, as from `check || kill $$`, always ends the shell.
"""


def address_variables(endpoints: Iterable[tuple[str, str]], note: Callable[[str], None]) -> dict[str, str]:
    """Return an environment variable for each endpoint, such as HVC_ADDRESS_WEB_1 for "Web-1", unless two share it."""
    addresses: dict[str, list[str]] = {}
    for name, address in endpoints:
        addresses.setdefault("HVC_ADDRESS_" + re.sub("[^A-Z0-9]", "_", name.upper()), []).append(address)
    variables = {}
    for variable, sharing in addresses.items():
        if len(sharing) == 1:
            variables[variable] = sharing[0]
        else:
            note(f"{variable} was not set, because {len(sharing)} VMs or roles have that name; use `hvc status --json`")
    return variables


class UserCommand:
    """A shell command in its own process group. Its output goes to `progress`."""

    def __init__(
        self, option: str, process: asyncio.subprocess.Process, stop_file: Path, progress: Callable[[str], None]
    ) -> None:
        self._stop_file = stop_file
        self._option = option
        self._process = process
        self._progress = progress
        self._last_line = ""
        self._output_ended_s: float | None = None
        self._reader = asyncio.create_task(self._read(), name=f"output of {option}")

    @property
    def has_exited(self) -> bool:
        return self._process.returncode is not None

    async def _read(self) -> None:
        assert self._process.stdout is not None, "opened with PIPE"
        pending = b""
        while received := await self._process.stdout.read(MAX_LINE_BYTES):
            *lines, pending = (pending[:MAX_LINE_BYTES] + received).split(b"\n")
            for line in lines:
                self._show(line)
        self._show(pending)
        self._output_ended_s = time.monotonic()

    def _show(self, line: bytes) -> None:
        if text := line.decode(errors="replace").strip():
            self._last_line = text
            self._progress(f"{self._option}: {text}")

    def _signal(self, number: signal.Signals) -> None:
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(self._process.pid, number)

    async def stop(self) -> CommandEnded:
        """Send SIGTERM, and return how the command has ended."""
        was_running = not self.has_exited
        self._stop_file.touch()
        self._signal(signal.SIGTERM)
        if not await self.until_exit(STOP_S):  # a loop has started its program again
            self._signal(signal.SIGTERM)
        await asyncio.wait([self._reader], timeout=STOP_S)  # the shell may exit before its children have finished
        ended = await self.wait(STOP_S)
        if not was_running:
            return replace(ended, at_s=self._output_ended_s or ended.at_s)
        if ended.ending is CommandEnding.TIMED_OUT:
            return ended
        was_terminated = ended.status in (-signal.SIGTERM, 128 + signal.SIGTERM)
        return replace(ended, ending=CommandEnding.TERMINATED if was_terminated else CommandEnding.STOPPED)

    async def until_exit(self, limit_s: float) -> bool:
        """Wait for the command to exit. Return False if it is still running after `limit_s` seconds."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(limit_s):
                while not self.has_exited:  # noqa: ASYNC110 - `wait` would also wait for children that keep the pipe open
                    await asyncio.sleep(POLL_S)
        return self.has_exited

    async def wait(self, limit_s: float) -> CommandEnded:
        """Wait for the command to exit, or kill it after `limit_s` seconds."""
        has_exited = await self.until_exit(limit_s)
        await self.kill()
        if not has_exited:
            return CommandEnded(self._option, CommandEnding.TIMED_OUT)
        return CommandEnded(self._option, CommandEnding.EXITED, self._process.returncode or 0, self._last_line)

    async def kill(self) -> None:
        """End the command and its children, and read the rest of the output."""
        self._signal(signal.SIGKILL)
        await asyncio.wait([self._reader], timeout=STOP_S)
        self._reader.cancel()


@contextlib.asynccontextmanager
async def started(
    option: str, command: str, variables: Mapping[str, str], progress: Callable[[str], None]
) -> AsyncIterator[UserCommand]:
    """Run `command` in a shell, with `variables` added to its environment, until the block ends at the latest."""
    stop_file = Path(tempfile.gettempdir(), f"hvc-stop-{uuid.uuid4().hex}")
    read_end, write_end = os.pipe()  # the kernel closes the write end even if this process gets SIGKILL
    with os.fdopen(read_end, "rb") as lifeline, os.fdopen(write_end, "wb"):
        process = await asyncio.create_subprocess_exec(
            *("/bin/sh", "-c", _TIED_SHELL, "sh"),
            _WAIT_FOR_RESULT + command,
            env={**os.environ, **variables, _STOP_FILE: str(stop_file)},
            stdin=lifeline,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            start_new_session=True,  # Ctrl-C must not reach it, and its children must end with it
        )
        running = UserCommand(option, process, stop_file, progress)
        try:
            yield running
        finally:
            stop_file.unlink(missing_ok=True)
            if not running.has_exited:
                await running.kill()
