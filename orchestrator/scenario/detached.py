"""An orchestrator in a process of its own: it starts a lab that stands alone, and then only stays, until it is killed.

For stories in which whatever started the lab dies. The lab is not tied to this process; the process that started this
one ends the lab. If that one dies without a word, standard input ends, and this process ends the lab in its place.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import sys
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Final

from model.cluster.definition import ClusterDefinition
from model.formats import canonical_json
from model.storage.scsi import Transport
from orchestrator.driver.local import Local
from orchestrator.driver.state import LabDir
from orchestrator.errors import Exit, Failure
from orchestrator.launch import launcher
from orchestrator.launch.launcher import StartOptions
from runtime.process import python_child

from .lab import lab_of

STARTED_S: Final = 60.0
UP: Final = b"up\n"
WRITE_CACHE: Final = "write-cache"


class Detached:
    """The process that started a lab."""

    def __init__(self, process: asyncio.subprocess.Process) -> None:
        self._process = process

    @property
    def pid(self) -> int:
        """Its process id."""
        return self._process.pid

    async def kill(self) -> None:
        """SIGKILL, once. Raises Failure if it is dead already."""
        if self._process.returncode is not None:
            raise Failure(Exit.REFUSED, "the orchestrator is dead already", "kill it once in a scenario")
        await self.end()

    async def end(self) -> None:
        """SIGKILL, if it still lives."""
        if self._process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                self._process.send_signal(signal.SIGKILL)
        await self._process.wait()


@contextlib.asynccontextmanager
async def started(
    definition: ClusterDefinition, directory: LabDir, write_cache: bool = False, transports: Sequence[Transport] = ()
) -> AsyncIterator[tuple[Local, Detached]]:
    """A lab started by another process, for as long as the block: however it ends, lab and process are gone then."""
    options = (*((WRITE_CACHE,) if write_cache else ()), *(each.value for each in transports))
    process = await asyncio.create_subprocess_exec(
        *python_child.command(__name__, str(directory.path), *options),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        start_new_session=True,  # Ctrl-C is for us alone
    )
    other = Detached(process)
    up = False
    try:
        await _until_up(process, definition)
        up = True
        yield Local(directory), other
    finally:
        refused = not up and (process.returncode or 0) > 0  # then nothing stays started, and what runs is not ours
        if not refused:
            await asyncio.shield(_clean_up(other, directory))


async def _clean_up(other: Detached, directory: LabDir) -> None:
    await other.end()  # first, so that nothing is started any more
    await launcher.down(directory, purge=True)


async def _until_up(process: asyncio.subprocess.Process, definition: ClusterDefinition) -> None:
    assert process.stdin is not None, "it is a pipe"
    assert process.stdout is not None, "it is a pipe"
    assert process.stderr is not None, "it is a pipe"
    process.stdin.write(canonical_json.dump(definition) + b"\n")  # and stays open: its end would end the lab
    try:
        async with asyncio.timeout(STARTED_S):
            said = await process.stdout.readline()
    except TimeoutError:
        raise Failure(Exit.TIMEOUT, f"the lab was not started within {STARTED_S:g} s") from None
    if said != UP:
        text = (await process.stderr.read()).decode(errors="replace").strip()
        status = await process.wait()
        known = status in list(Exit) and status not in (Exit.OK, Exit.USAGE)
        raise Failure(Exit(status) if known else Exit.FAILED, text or f"the orchestrator ended with status {status}")


async def _stay(directory: LabDir, options: Sequence[str]) -> int:
    write_cache, transports = WRITE_CACHE in options, [Transport(each) for each in options if each != WRITE_CACHE]
    loop = asyncio.get_running_loop()
    line = await loop.run_in_executor(None, sys.stdin.buffer.readline)
    try:
        lab = lab_of(canonical_json.load(ClusterDefinition, line), write_cache, transports)
        await launcher.up(lab, directory, StartOptions(tied=False))
    except Failure as error:
        print(error, file=sys.stderr)
        return error.status
    try:
        os.write(sys.stdout.fileno(), UP)
        await loop.run_in_executor(None, sys.stdin.buffer.read)
    except BrokenPipeError:
        pass  # whoever started us died while the lab was starting
    await launcher.down(directory, purge=True)
    return Exit.OK


if __name__ == "__main__":
    sys.exit(asyncio.run(_stay(LabDir(Path(sys.argv[1])), sys.argv[2:])))
