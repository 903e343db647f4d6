"""`hvc sim run`: run scenario files in virtual time."""

from __future__ import annotations

import json
import time
from collections.abc import Iterable, Iterator
from pathlib import Path

import click

from frontends.cli import windows
from frontends.cli.lab.lab_files import other_lab_option, print_not_emulated, read_lab, read_scenario, scenario_files
from frontends.cli.terminal.examples import FileOrExample
from frontends.cli.terminal.reports import junit_option, junit_report
from model.cluster.vocabulary import US_PER_S
from model.formats.junit import JunitCase, JunitOutcome, scenario_case
from model.lab.scenario_file import Scenario
from sim.explore.trace import digest, trace
from sim.scenario.run import run

NO_VERDICT = "the simulator checks neither the limits nor the commands in [verdict]; `hvc run` does"


@click.command("run")
@click.argument("paths", metavar="FILES...", nargs=-1, required=True, type=FileOrExample("scenarios", "labs"))
@other_lab_option
@click.option(
    "--seed",
    "first_seed",
    type=click.IntRange(0, 2**63 - 1),
    default=1,
    metavar="N",
    help="Random seed for network delays and clock drift. Default: 1.",
)
@click.option(
    "--seeds",
    "count",
    type=click.IntRange(1, 10**9),
    default=1,
    metavar="COUNT",
    help="Run each scenario with this many consecutive seeds.",
)
@click.option("--facts", is_flag=True, help="Print every recorded fact with its virtual time.")
@click.option("--json", "as_json", is_flag=True, help="Print one line of JSON per file and seed.")
@junit_option
@click.option("--console", is_flag=True, help="Step through the result in the browser.")
def command(
    paths: tuple[Path, ...],
    lab_file: Path | None,
    first_seed: int,
    count: int,
    facts: bool,
    as_json: bool,
    junit: Path | None,
    console: bool,
) -> int:
    """Run scenarios in virtual time.

    Each argument is a scenario file, a folder of them, or the name of an example (see `hvc new examples`). A file that
    sets its own `seed` runs once, with that seed. `hvc run` runs the same files on real processes.

    If you pass a lab file, it runs with a default scenario in which one host fails and then returns.

    Exit status: 1 if a scenario fails, 3 if a file is missing, 6 if a file is invalid.

    \b
    hvc sim run node-killed
    hvc sim run --facts node-killed      show every decision and its reason
    hvc sim run --seeds 20 scenarios/
    hvc sim run lab.toml                 fail one host of a lab
    """
    if console:
        windows.refuse("--console", "use --facts instead")
    files = scenario_files(paths)
    if console and (len(files) != 1 or count != 1 or as_json):
        raise click.UsageError("--console takes one file and one seed, and cannot be combined with --json")
    lab = read_lab(lab_file) if lab_file else None  # the simulator runs none of its commands
    scenarios = [read_scenario(file, lab) for file in files]
    if console and scenarios[0].guests is not None:
        raise click.UsageError("--console does not support guest clusters; use --facts instead")
    failed = False
    with junit_report(junit, "hvc sim run") as cases:
        for scenario in scenarios:
            seeds = (scenario.seed,) if scenario.seed is not None else range(first_seed, first_seed + count)
            for case in _run_seeds(scenario, seeds, facts=facts, as_json=as_json, console=console):
                failed = failed or case.outcome is JunitOutcome.FAILED
                if junit is not None:
                    cases.append(case)
    return int(failed)


def _run_seeds(
    scenario: Scenario, seeds: Iterable[int], *, facts: bool, as_json: bool, console: bool
) -> Iterator[JunitCase]:
    """Run a scenario with each seed. Yield and print each result."""
    guests = [vm.name for vm in scenario.lab.real_vms]
    unchecked = [] if scenario.criteria is None else [NO_VERDICT]
    for seed in seeds:
        began_s = time.monotonic()
        outcome = run(scenario, seed)
        notes = (outcome.warning, *outcome.no_effect, *(f"{vm}: not verified" for vm in guests), *unchecked)
        yield scenario_case(f"{scenario.name} (seed {seed})", outcome.problem, time.monotonic() - began_s, notes)
        if facts:
            for fact in outcome.facts:
                print(f"{fact.at / US_PER_S:10.3f}  node {fact.node}  {fact.line()}")
        if as_json:
            values = {
                "scenario": scenario.name,
                "seed": seed,
                "ok": not outcome.problem,
                "problem": outcome.problem,
                "no_effect": outcome.no_effect,
                "virtual_s": outcome.virtual_s,
                "trace": digest(trace(outcome.facts, outcome.problem)),
                "not_verified": guests,
                "notes": unchecked,
            }
            print(json.dumps(values), flush=True)
            continue
        verdict = f"FAILED: {outcome.problem}" if outcome.problem else "as expected"
        print(f"{scenario.name}: {verdict} ({outcome.virtual_s:.1f} virtual seconds, seed {seed})")
        if outcome.warning:
            click.echo(f"  {outcome.warning}", err=True)
        for note in (*outcome.no_effect, *unchecked):
            print(f"  note: {note}")
        if console:
            from frontends.cli.lab.console import show_history

            show_history(scenario.definition, outcome.facts, outcome.performed)
    if not as_json:
        print(f"  {scenario.why}")
        if guests:
            print(f"  {', '.join(guests)}: not verified; the simulator does not run the guest, but `hvc run` does")
    print_not_emulated(scenario.lab)
