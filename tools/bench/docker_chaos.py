"""Run `hvc chaos --compose` on the containers of compose.yaml for 30 minutes.

The first half injects single faults, none of which may cause over 15 s of downtime. The second half injects up to three
at once, also into the array, and the lab must be healthy 15 s after their repair.
"""

import asyncio
import json
import os
import sys
from pathlib import Path
from typing import Final

import click

from orchestrator.driver.compose import docker, remove
from orchestrator.launch.launcher import SECURE_VARIABLE
from tests.docker import engine
from tools.bench.harness import ROOT, BenchRun, Unavailable, entry, option, progress, random_seed

UP_S: Final = 900.0
"""Includes building the image."""
HALVES: Final = {"single": ("--max-downtime=15",), "overlapping": ("--risky", "--overlap=3")}


@entry()
@option("--minutes", 30.0, "How long to inject faults.")
@random_seed()
@option("--secure", False, "Run the project with mutual TLS.")
@click.option(
    "--logs", type=click.Path(file_okay=False, path_type=Path), help="Save logs, reports and schedules there."
)
async def command(run: BenchRun, minutes: float, seed: int, secure: bool, logs: Path | None) -> None:
    if reason := engine.missing():
        raise Unavailable(f"needs a Docker engine with Compose v2, but {reason}")
    project = f"hvc-chaos-{seed}"
    file = ("-f", str(ROOT / "compose.yaml"))
    folder = logs or run.folder
    folder.mkdir(parents=True, exist_ok=True)
    build = "--no-build" if os.environ.get("HVC_IMAGE") else "--build"
    # Docker chooses the published ports, because two projects cannot share them.
    variables = {"HVC_VM_PORT": "0", "HVC_ADDED_VM_PORTS": "", "HVC_CONSOLE_PORT": "0"}
    variables["HVC_LOG_FORMAT"] = "json"  # the saved logs need every fact
    if secure:
        variables[SECURE_VARIABLE] = "1"
    await remove(project, *file)  # leftovers of a killed run
    try:
        progress(f"starting project {project}")
        await docker("compose", "-p", project, *file, "up", "-d", build, limit_s=UP_S, variables=variables)
        for half, options in HALVES.items():
            common = (f"--project={project}", f"--minutes={minutes / 2}", f"--seed={seed}", "--max-recovery=15")
            await _chaos(run, half, *common, *options, f"--html={folder / half}.html", f"--save={folder / half}.toml")
        (folder / "containers.log").write_text(await docker("compose", "-p", project, *file, "logs", "--timestamps"))
    finally:
        await asyncio.shield(remove(project, *file))


async def _chaos(run: BenchRun, half: str, *options: str) -> None:
    command = (sys.executable, "-m", "hvcluster", "chaos", "--compose", "--json", *options)
    process = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
    try:
        output, _ = await process.communicate()
    finally:
        if process.returncode is None:
            process.kill()  # the project is about to be removed, so it needs no repair
    run.check(process.returncode == 0, f"{half}: hvc chaos exited with status {process.returncode}")
    if not output:
        return
    result = json.loads(output)
    for row in result["downtime"]:
        run.record(f"{half}: {row.pop('kind')}", **row)
    for check in result["checks"]:
        progress(f"{half}: {check['outcome']}: {check['name']}: {check['text']}")
    if result["busy"]:
        progress(result["busy"])
