"""Starts a lab, runs `hvc chaos` on it, and removes it."""

import asyncio
import json
import os
from pathlib import Path
from typing import Any

from runtime.process import python_child
from tests.docker import engine
from tools.bench.harness import Unavailable


class ChaosRuns:
    """Plays up to `parallel` runs at a time, on processes or with `compose` in containers. Raises Unavailable."""

    def __init__(self, parallel: int, *, compose: bool) -> None:
        if compose and (reason := engine.missing()):
            raise Unavailable(f"needs a Docker engine with Compose v2, but {reason}")
        self._compose = compose
        self._slots = asyncio.Semaphore(parallel)
        self._starting = asyncio.Lock()  # two projects that start at once would find the same free ports

    async def verdict(self, folder: Path, lab: str, *options: str) -> dict[str, Any] | None:
        """Return the JSON verdict on a lab file or an example, or None if there is none. The files go to `folder`."""
        where = ("--compose", f"--project=hvc-{folder.name}") if self._compose else ()
        async with self._slots:
            try:
                async with self._starting:
                    await _hvc(folder, "up", lab, *where)
                output = await _hvc(folder, "chaos", "--json", *options, *where)
            finally:
                await asyncio.shield(_hvc(folder, "down", "--purge", *where))
        return dict(json.loads(output)) if output else None


async def _hvc(folder: Path, *arguments: str) -> bytes:
    """Run `hvc` with its state in a folder, and return its output. Its progress goes to hvc.log there."""
    environment = {**os.environ, "XDG_STATE_HOME": str(folder)}
    with (folder / "hvc.log").open("a") as log:
        process = await asyncio.create_subprocess_exec(
            *python_child.hvc(*arguments), cwd=folder, env=environment, stdout=asyncio.subprocess.PIPE, stderr=log
        )
    try:
        return (await process.communicate())[0]
    finally:
        if process.returncode is None:
            process.kill()
