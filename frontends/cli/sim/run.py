"""`hvc sim run`: run scenario files in virtual time."""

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
from model.formats.junit import JunitCase, JunitOutcome
from model.lab.scenario_file import Scenario
from runs.verdict.judge import exit_status
from runs.verdict.report import check_documents, detail_lines
from sim.explore.trace import digest, trace
from sim.scenario.run import require_simulated, run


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
@click.option("--facts", is_flag=True, help="Print the facts up to the last step, with their virtual times.")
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
    sets its own `seed` runs once, with that seed. `hvc run` runs the same files on real processes, and judges them
    by the same checks. The simulator also checks its invariants after every event.

    If you pass a lab file, it runs with a default scenario in which one host fails and then returns.

    Exit status: 1 if a scenario fails; 2 if it has a fault that only a running lab has; 3 if a file is missing; 6 if a
    file is invalid; 9 if nothing failed, but the evidence is not enough to pass.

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
    require_simulated(*scenarios)
    if console and scenarios[0].nested is not None:
        raise click.UsageError("--console does not support guest clusters; use --facts instead")
    outcomes: set[JunitOutcome] = set()
    with junit_report(junit, "hvc sim run") as cases:
        for scenario in scenarios:
            seeds = (scenario.seed,) if scenario.seed is not None else range(first_seed, first_seed + count)
            for case in _run_seeds(scenario, seeds, facts=facts, as_json=as_json, console=console):
                outcomes.add(case.outcome)
                if junit is not None:
                    cases.append(case)
    return exit_status(outcomes)


def _run_seeds(
    scenario: Scenario, seeds: Iterable[int], *, facts: bool, as_json: bool, console: bool
) -> Iterator[JunitCase]:
    """Run a scenario with each seed. Yield and print each result."""
    guests = [vm.name for vm in scenario.lab.real_vms]
    for seed in seeds:
        began_s = time.monotonic()
        outcome = run(scenario, seed, with_verdict=True)
        verdict = outcome.verdict
        assert verdict is not None, "it was asked for"
        problem = outcome.problem or next((check.text for check in verdict.problems), "")
        details = detail_lines(verdict, outcome.no_effect)
        notes = tuple(filter(None, (outcome.warning, *details, *(f"{vm}: not verified" for vm in guests))))
        yield JunitCase(f"{scenario.name} (seed {seed})", verdict.outcome, problem, time.monotonic() - began_s, notes)
        if facts:
            for fact in outcome.facts:
                print(f"{fact.at / US_PER_S:10.3f}  node {fact.node}  {fact.line()}")
        if as_json:
            values = {
                "scenario": scenario.name,
                "seed": seed,
                "outcome": verdict.outcome.value,
                "ok": not problem,
                "problem": problem,
                "checks": check_documents(verdict),
                "no_effect": outcome.no_effect,
                "virtual_s": outcome.virtual_s,
                "trace": digest(trace(outcome.facts, outcome.problem)),
                "not_verified": guests,
                "notes": verdict.timeline.notes,
            }
            print(json.dumps(values), flush=True)
            continue
        result = f"{verdict.outcome.name}: {problem}" if problem else "passed"
        print(f"{scenario.name}: {result} ({outcome.virtual_s:.1f} virtual seconds, seed {seed})")
        if outcome.warning:
            click.echo(f"  {outcome.warning}", err=True)
        for line in details:
            print(f"  {line}")
        if console:
            from frontends.cli.lab.console import show_history

            show_history(scenario.definition, outcome.facts, outcome.performed)
    if not as_json:
        print(f"  {scenario.why}")
        if guests:
            print(f"  {', '.join(guests)}: not verified; the simulator does not run the guest, but `hvc run` does")
    print_not_emulated(scenario.lab)
