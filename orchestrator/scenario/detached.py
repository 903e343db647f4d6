"""Starts a lab from a separate orchestrator process, for scenarios that kill the orchestrator.

The lab is not tied to that process; the scenario runner shuts it down. If the runner dies first, the orchestrator
process sees end of file on standard input and shuts the lab down instead.
"""

import asyncio
import contextlib
import os
import pickle
import signal
import sys
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Final

from model.errors import Exit, Failure
from model.lab.lab import Lab
from orchestrator.driver.local import Local
from orchestrator.driver.state import LabDir
from orchestrator.launch import launcher
from orchestrator.launch.launcher import StartOptions
from runtime.process import python_child

STARTED_S: Final = 60.0
UP: Final = b"up\n"


class Detached:
    """The separate process that started a lab."""

    def __init__(self, process: asyncio.subprocess.Process) -> None:
        self._process = process

    @property
    def pid(self) -> int:
        return self._process.pid

    async def kill(self) -> None:
        """Send SIGKILL. Raises Failure if the process is already dead."""
        if self._process.returncode is not None:
            raise Failure(Exit.REFUSED, "the orchestrator is already dead", "kill it only once per scenario")
        await self.end()

    async def end(self) -> None:
        """Send SIGKILL if the process is alive, and wait for it to exit."""
        if self._process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                self._process.send_signal(signal.SIGKILL)
        await self._process.wait()


@contextlib.asynccontextmanager
async def started(lab: Lab, directory: LabDir) -> AsyncIterator[tuple[Local, Detached]]:
    """Start a lab from a separate process. The lab and the process are removed on exit, even after an error."""
    process = await asyncio.create_subprocess_exec(
        *python_child.command(__name__, str(directory.path)),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        start_new_session=True,  # keep Ctrl-C from reaching the new process
    )
    other = Detached(process)
    up = False
    try:
        await _until_up(process, lab)
        up = True
        yield Local(directory), other
    finally:
        refused = not up and (process.returncode or 0) > 0  # if the start was refused, a lab running here is not ours
        if not refused:
            await asyncio.shield(_clean_up(other, directory))


async def _clean_up(other: Detached, directory: LabDir) -> None:
    await other.end()  # stop the orchestrator first, so that it starts no more processes
    await launcher.down(directory, purge=True)


async def _until_up(process: asyncio.subprocess.Process, lab: Lab) -> None:
    assert process.stdin is not None
    assert process.stdout is not None
    assert process.stderr is not None
    process.stdin.write(pickle.dumps(lab))  # keep stdin open: closing it ends the lab
    try:
        async with asyncio.timeout(STARTED_S):
            line = await process.stdout.readline()
    except TimeoutError:
        raise Failure(Exit.TIMEOUT, f"the lab did not start within {STARTED_S:g} s") from None
    if line != UP:
        text = (await process.stderr.read()).decode(errors="replace").strip()
        status = await process.wait()
        known = status in list(Exit) and status not in (Exit.OK, Exit.USAGE)
        raise Failure(Exit(status) if known else Exit.FAILED, text or f"the orchestrator ended with status {status}")


async def _main(directory: LabDir) -> int:
    loop = asyncio.get_running_loop()
    lab = await loop.run_in_executor(None, pickle.load, sys.stdin.buffer)  # written by our parent process
    try:
        await launcher.up(lab, directory, StartOptions(tied=False))
    except Failure as error:
        print(error, file=sys.stderr)
        return error.status
    try:
        os.write(sys.stdout.fileno(), UP)
        await loop.run_in_executor(None, sys.stdin.buffer.read)
    except BrokenPipeError:
        pass  # the runner died while the lab was starting
    await launcher.down(directory, purge=True)
    return Exit.OK


if __name__ == "__main__":
    sys.exit(asyncio.run(_main(LabDir(Path(sys.argv[1])))))
