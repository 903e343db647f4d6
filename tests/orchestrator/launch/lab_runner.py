"""Helper for test_ties.py: start a tied lab, print its pids, and wait until killed."""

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
