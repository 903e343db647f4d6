"""`hvc sim explore`: run a campaign of random fault schedules, and report its coverage and failures."""

import json
import sys
import textwrap
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from frontends.cli.lab.lab_files import print_not_emulated, read_lab
from frontends.cli.terminal import status_line
from frontends.cli.terminal.examples import FileOrExample
from frontends.cli.terminal.options import Duration, FiniteRange
from model.cluster.properties import DEFAULT_PROFILE, PROFILES
from model.values import replace
from sim.checkers.exemptions import Exemption
from sim.explore.campaign import (
    Campaign,
    CampaignFile,
    CampaignReport,
    Pool,
    SeedResult,
    Workers,
    explore,
    journal_problem,
)
from sim.explore.coverage import order_table, table
from sim.faults.labs import Plan

from . import workers_option
from .findings import print_nested_seed, print_seed, shrink, shrink_nested

MAX_SHRUNK = 3
"""The maximum number of failing seeds to shrink per campaign. Failing seeds usually share one cause."""
_DEFAULT = Plan()


@click.command("explore", context_settings={"show_default": True})
@click.argument("file", required=False, type=FileOrExample("labs"))
@click.option("--first", type=click.IntRange(0, 2**62), default=1, metavar="N", help="First seed.")
@click.option("--seeds", type=click.IntRange(1, 10**9), default=100, metavar="COUNT", help="Number of seeds.")
@click.option("--random-lab", is_flag=True, help="Generate a different lab from each seed.")
@click.option("--disks", is_flag=True, help="Generate a small lab from each seed, and work on its virtual disks.")
@click.option("--creation", is_flag=True, help="Generate a small lab from each seed, and create and remove clusters.")
@click.option("--nested", is_flag=True, help="Generate a host cluster with a guest cluster from each seed.")
@click.option("--nodes", type=click.IntRange(1, 64), default=_DEFAULT.nodes, metavar="N", help="Number of nodes.")
@click.option("--vms", type=click.IntRange(0, 200), default=_DEFAULT.vms, metavar="N", help="Number of VMs.")
@click.option("--volumes", type=click.IntRange(0, 16), default=0, metavar="N", help="Put the VMs on N shared volumes.")
@click.option(
    "--paths", type=click.IntRange(0, 4), default=_DEFAULT.paths, metavar="N", help="Number of storage paths per node."
)
@click.option("--no-witness", is_flag=True, help="Use Node Majority instead of Node and Disk Majority.")
@click.option("--no-aptpl", is_flag=True, help="Make the array lose its reservations on power loss.")
@click.option(
    "--minutes", type=FiniteRange(0.1, 1440), default=_DEFAULT.minutes, metavar="M", help="Virtual minutes per seed."
)
@click.option(
    "--fault-every",
    type=Duration(0.1, 86400),
    default=_DEFAULT.fault_every_s,
    help="Mean time between faults.",
)
@click.option("--profile", type=click.Choice(list(PROFILES)), default=DEFAULT_PROFILE, help="Windows Server version.")
@click.option("--static-quorum", is_flag=True, help="Turn off dynamic quorum and dynamic witness.")
@click.option(
    "--connection-loss-detection",
    is_flag=True,
    help="Detect dead nodes by lost connections.",
)
@workers_option
@click.option("--dask", metavar="ADDRESS", help="Run the seeds on this Dask cluster.")
@click.option(
    "--journal", type=click.Path(path_type=Path), metavar="FILE", help="Record progress in FILE, and resume from it."
)
@click.option(
    "--findings",
    type=click.Path(path_type=Path, file_okay=False),
    default=".",
    help="Directory for the minimized failing scenarios.",
)
@click.option("--no-shrink", is_flag=True, help="Only report which seeds failed.")
@click.option("--facts", is_flag=True, help="Print every recorded fact. Requires --seeds 1.")
@click.option("--json", "as_json", is_flag=True, help="Print one line of JSON per seed, then a summary.")
def command(
    file: Path | None,
    first: int,
    seeds: int,
    random_lab: bool,
    nested: bool,
    workers: int,
    dask: str | None,
    journal: Path | None,
    findings: Path,
    no_shrink: bool,
    facts: bool,
    as_json: bool,
    **lab: Any,
) -> int:
    """Inject random faults to search for invariant violations.

    A failing run is shrunk to a minimal scenario and saved with its trace; view the result with `hvc sim replay FILE
    --timeline`. Exits with status 1 if an invariant is violated. FILE is a lab file, or the name of an example.

    \b
    hvc sim explore --seeds 1000
    hvc sim explore --seeds 20000 --random-lab --journal big.jsonl
    hvc sim explore --seeds 1000 --disks --minutes 2
    hvc sim explore lab.toml
    hvc sim explore --nodes 4 --no-witness --profile ws2008r2
    hvc sim explore --first 7 --seeds 1 --facts
    """
    if lab["disks"] and (nested or random_lab):
        raise click.UsageError("--disks generates its own labs; remove --nested and --random-lab")
    if lab["creation"] and (nested or random_lab or lab["disks"]):
        raise click.UsageError("--creation generates its own labs; remove --nested, --random-lab and --disks")
    random_lab = random_lab or lab["disks"] or lab["creation"]
    if lab["paths"] == 0 and lab["vms"] > 0 and not random_lab:
        raise click.UsageError("VMs cannot run without an array path; add --vms 0")
    if facts and seeds != 1:
        raise click.UsageError("--facts works with only one seed; add --seeds 1")
    if journal and (reason := journal_problem(journal)):
        raise click.UsageError(f"--journal {journal} {reason}")
    assignment = Campaign(
        _with_lab_file(_plan(lab), file, ["random_lab", "nested", *lab]), random_lab, first, seeds, nested
    )
    if facts:
        return (print_nested_seed if nested else print_seed)(assignment, as_json)
    screen = _Screen(assignment, as_json)
    try:
        pool = _dask_cluster(dask) if dask else Pool(min(workers, seeds))
        report = explore(assignment, pool, CampaignFile(journal) if journal else None, screen.update)
    except ValueError as error:
        raise click.UsageError(str(error)) from None
    except KeyboardInterrupt:
        return _interrupted(f"after {screen.count} seeds", journal)
    screen.finish(report)
    try:
        for failed in [] if no_shrink else [run for run in report.broken if run.events][:MAX_SHRUNK]:
            (shrink_nested if nested else shrink)(assignment, failed, findings, as_json)
    except KeyboardInterrupt:
        return _interrupted("while shrinking a failure", journal)
    return int(bool(report.broken))


def _plan(lab: dict[str, Any]) -> Plan:
    """Build a plan from the options that describe the lab."""
    static = lab["static_quorum"] and lab["profile"] != "ws2008r2"
    return replace(
        _DEFAULT,
        disk_work=lab["disks"],
        creation=lab["creation"],
        nodes=lab["nodes"],
        vms=lab["vms"],
        volumes=lab["volumes"],
        on_volumes=lab["vms"] if lab["volumes"] else 0,
        witness=not lab["no_witness"] and lab["paths"] > 0,
        paths=lab["paths"],
        aptpl=not lab["no_aptpl"],
        minutes=lab["minutes"],
        fault_every_s=lab["fault_every"],
        profile=lab["profile"],
        connection_loss_detection=lab["connection_loss_detection"],
        properties=(("dynamic_quorum", False), ("dynamic_witness", False)) if static else (),
    )


def _with_lab_file(plan: Plan, file: Path | None, options: list[str]) -> Plan:
    """Return the plan for a lab file, if there is one. Only the timing options can be combined with one."""
    if file is None:
        return plan
    context = click.get_current_context()
    for name in options:
        if name not in ("minutes", "fault_every") and context.get_parameter_source(name) is not ParameterSource.DEFAULT:
            raise click.UsageError(f"--{name.replace('_', '-')} cannot be combined with a lab file; remove one of them")
    lab = read_lab(file)  # the simulator runs none of its commands
    if lab.nested:
        raise click.UsageError(f"{file} has a guest cluster; remove it, or use --nested for generated guest clusters")
    print_not_emulated(lab)
    return plan.with_lab(lab)


def _interrupted(when: str, journal: Path | None) -> int:
    resume = f"run the same command with --journal {journal} to resume"
    not_saved = "progress was not saved; use --journal FILE to make a campaign resumable"
    print(f"\ninterrupted {when}; {resume if journal else not_saved}", file=sys.stderr)
    return 130


def _dask_cluster(address: str) -> Workers:
    try:
        from sim.explore.dask_workers import DaskCluster
    except ImportError:
        raise click.UsageError("--dask needs the `distributed` package: pip install distributed") from None
    return DaskCluster(address)


class _Screen:
    """Prints a campaign's progress and summary."""

    def __init__(self, assignment: Campaign, as_json: bool) -> None:
        self._assignment = assignment
        self._json = as_json
        self._began = time.monotonic()
        self._bar = sys.stderr.isatty() and not as_json
        self.count = 0

    def update(self, report: CampaignReport, warning: str) -> None:
        """Report a finished seed or, if `warning` is set, that a worker process died."""
        self.count = len(report.done)
        if warning:
            self._clear()
            print(warning, file=sys.stderr)
            return
        done = report.newest
        assert done is not None, "a seed has finished"
        if self._json:
            print(json.dumps(_seed_json(done)), flush=True)
        elif done.broken:
            self._clear()
            print(done.broken, flush=True)
        if self._bar:
            rate = report.virtual_s / max(time.monotonic() - self._began, 1e-9)
            share = self.count / self._assignment.count
            bar = "#" * int(share * 30)
            so_far = f"{self.count}/{self._assignment.count} seeds, {len(report.broken)} broken, {rate:.0f} virtual s/s"
            status_line.show(f"[{bar:30}] {so_far}")

    def _clear(self) -> None:
        if self._bar:
            status_line.show("")

    def finish(self, report: CampaignReport) -> None:
        """Print the summary."""
        wall = time.monotonic() - self._began
        values: dict[str, Any] = {
            "seeds": len(report.done),
            "first": self._assignment.first,
            "broken": [done.seed for done in report.broken],
            "virtual_s": round(report.virtual_s),
            "cpu_s": round(report.cpu_s, 1),
            "wall_s": round(wall, 1),
            "deaths": report.deaths,
            "coverage": report.coverage.as_json(),
            "pairs_never_met": report.coverage.pairs_never_met(),
            "exemptions": _exemptions_json(report.coverage.exemptions),
        }
        if self._json:
            print(json.dumps(values))
            return
        self._clear()
        rate = report.virtual_s / report.cpu_s if report.cpu_s else 0.0
        print(f"{len(report.done)} seeds from {self._assignment.first}: {len(report.broken)} broke an invariant")
        print(f"{report.virtual_s:.0f} virtual seconds, {rate:.0f} per CPU second, {wall:.1f} s elapsed")
        for line in table(report.coverage):
            print(line)
        if self._assignment.plan.disk_work:
            print("\n".join(order_table(report.coverage)))
        for line in _exemption_table(report.coverage.exemptions):
            print(line)


def _exemptions_json(counts: Counter[str]) -> dict[str, dict[str, int | str]]:
    return {exemption.label: {"count": counts[exemption.label], "reason": exemption.value} for exemption in Exemption}


def _exemption_table(counts: Counter[str]) -> Iterator[str]:
    """Yield a line for each exemption that applied, most frequent first, and then the names of the others."""
    applied = [exemption for exemption in Exemption if counts[exemption.label]]
    applied.sort(key=lambda exemption: -counts[exemption.label])
    if applied:
        yield f"{'exemptions':28}{'applied':>8}   what the checkers let pass"
    for exemption in applied:
        yield f"{exemption.label:28}{counts[exemption.label]:8}   {exemption.value}"
    never = ", ".join(exemption.label for exemption in Exemption if exemption not in applied)
    text = f"exemptions that never applied: {never or 'none'}"
    yield from textwrap.wrap(text, width=120, subsequent_indent="  ", break_on_hyphens=False)


def _seed_json(done: SeedResult) -> dict[str, Any]:
    return {
        "seed": done.seed,
        "ok": not done.broken,
        "broken": done.broken,
        "virtual_s": done.virtual_s,
        "cpu_s": round(done.cpu_s, 3),
        "events": done.events,
        "healed_s": done.healed_s,
        "faults": done.coverage.get("faults", {}),
        "facts": done.coverage.get("facts", {}),
    }
