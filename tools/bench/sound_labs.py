"""Run `hvc chaos` with default options and fresh seeds on the sound example labs. Every run must pass."""

from __future__ import annotations

import asyncio
import json
import os
from pathlib import Path
from typing import Final

import click

from runtime.process import python_child
from tests.docker import engine
from tools.bench.harness import BenchRun, Unavailable, entry, option, progress, random_seed

LABS: Final = ("two-nodes", "guest-cluster", "two-sites")


@entry()
@option("--runs", 15, "Runs, which take turns among the labs.")
@option("--parallel", 1, "Labs that run at the same time.")
@option("--minutes", 2.0, "The length of each run.")
@option("--compose", False, "Run the labs in containers.")
@random_seed()
@click.option("--logs", type=click.Path(file_okay=False, path_type=Path), help="Keep histories and schedules there.")
async def command(
    run: BenchRun, runs: int, parallel: int, minutes: float, compose: bool, seed: int, logs: Path | None
) -> None:
    if compose and (reason := engine.missing()):
        raise Unavailable(f"needs a Docker engine with Compose v2, but {reason}")
    slots = asyncio.Semaphore(parallel)
    starting = asyncio.Lock()  # two projects that start at once would find the same free ports

    async def attack(number: int) -> None:
        lab = LABS[number % len(LABS)]
        name = f"{lab}-{seed + number}"
        folder = ((logs or run.folder) / name).absolute()
        folder.mkdir(parents=True)
        where = ("--compose", f"--project=hvc-{name}") if compose else ()
        async with slots:
            try:
                async with starting:
                    await _hvc(folder, "up", lab, *where)
                output = await _hvc(
                    folder, "chaos", "--json", f"--seed={seed + number}", f"--minutes={minutes}", *where
                )
            finally:
                await asyncio.shield(_hvc(folder, "down", "--purge", *where))
        _record(run, name, output)

    await asyncio.gather(*map(attack, range(runs)))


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


def _record(run: BenchRun, name: str, output: bytes) -> None:
    if not output:
        run.check(False, f"{name}: there is no verdict; see hvc.log under --logs")
        return
    verdict = json.loads(output)
    progress(f"{name}: {verdict['headline']}")
    writes = sum(client["acknowledged"] for client in verdict["clients"].values())
    run.record(name, outcome=verdict["outcome"], faults=len(verdict["faults"]), writes=writes)
    for check in verdict["checks"]:
        run.check(check["outcome"] == "passed", f"{name}: {check['outcome']}: {check['name']}: {check['text']}")
