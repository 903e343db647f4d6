"""The API of one local lab as a program. The first `hvc pwsh` starts it for all later sessions."""

import argparse
import asyncio
import os
from pathlib import Path
from typing import Final

from orchestrator.driver import front_ends
from orchestrator.driver.local import Local
from orchestrator.driver.state import LabDir
from orchestrator.operate.nested.drivers import LocalNestedDriver
from runtime.process import logs, loop, ports, ready
from runtime.process.process_table import start_time

from . import service
from .live.monitor import LabMonitor
from .tokens import ServerAccess

POLL_S: Final = 1.0


def _is_up(lab: LabDir) -> bool:
    """Return False once the lab is down, or the command that it is tied to has exited."""
    runtime = (lab.hosts or lab).load()
    return runtime is not None and (not runtime.tied_to or start_time(runtime.tied_to) == runtime.tied_started)


async def _serve(lab: LabDir, ready_fd: int | None) -> None:
    driver, access = Local(lab) if lab.hosts is None else LocalNestedDriver(lab), ServerAccess()

    def announce(url: str) -> None:
        front_ends.register(lab, "api", os.getpid(), url=url, token=access.owner)
        ready.announce(ready_fd)

    async with asyncio.TaskGroup() as tasks:
        application = service.application(LabMonitor(lambda: driver), access)
        server = tasks.create_task(service.serve(application, ports.LOOPBACK, 0, announce), name="API")
        while _is_up(lab):  # noqa: ASYNC110 - another process changes the record
            await asyncio.sleep(POLL_S)
        server.cancel()


async def _run() -> None:
    parser = argparse.ArgumentParser(prog="hvc --module frontends.api", description="Serve a lab's API until it stops.")
    parser.add_argument("--lab", type=Path, required=True, metavar="DIRECTORY", help="the directory of a running lab")
    ready.add_arguments(parser)
    options = parser.parse_args()
    logs.configure("api", level="warning")
    await loop.until_stopped(loop.install(), _serve(LabDir(options.lab), options.ready_fd), "api")


if __name__ == "__main__":
    asyncio.run(_run())
