"""Run `hvc chaos` with default options and fresh seeds on the sound example labs. Every run must pass."""

import asyncio
from pathlib import Path
from typing import Any, Final

import click

from tools.bench.chaos_runs import ChaosRuns
from tools.bench.harness import BenchRun, entry, option, progress, random_seed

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
    chaos = ChaosRuns(parallel, compose=compose)

    async def attack(number: int) -> None:
        lab = LABS[number % len(LABS)]
        name = f"{lab}-{seed + number}"
        folder = ((logs or run.folder) / name).absolute()
        folder.mkdir(parents=True)
        _record(run, name, await chaos.verdict(folder, lab, f"--seed={seed + number}", f"--minutes={minutes}"))

    await asyncio.gather(*map(attack, range(runs)))


def _record(run: BenchRun, name: str, verdict: dict[str, Any] | None) -> None:
    if verdict is None:
        run.check(False, f"{name}: there is no verdict; see hvc.log under --logs")
        return
    progress(f"{name}: {verdict['headline']}")
    writes = sum(client["acknowledged"] for client in verdict["clients"].values())
    run.record(name, outcome=verdict["outcome"], faults=len(verdict["faults"]), writes=writes)
    for check in verdict["checks"]:
        run.check(check["outcome"] == "passed", f"{name}: {check['outcome']}: {check['name']}: {check['text']}")
