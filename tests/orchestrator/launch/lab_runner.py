"""A tied lab in a process of its own, for the test that kills it: prints the pids it started, then waits for ever."""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path

from orchestrator.demos import lab_files
from orchestrator.driver.state import LabDir
from orchestrator.launch import launcher
from orchestrator.launch.launcher import StartOptions


async def main(home: Path) -> None:
    async with launcher.tied(
        lab_files.read(lab_files.HOST_CLUSTER), LabDir(home / "TIED"), StartOptions(tied=True)
    ) as driver:
        print(" ".join(str(member.pid) for member in await driver.members()), flush=True)
        await asyncio.Event().wait()


asyncio.run(main(Path(sys.argv[1])))
