"""`hvc chaos`: attack a running lab, and give a verdict."""

from __future__ import annotations

import asyncio
import json
import secrets
import shlex
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from frontends.cli.terminal.options import SECONDS, FiniteRange, LabSelector, json_option, lab_options, progress
from frontends.cli.terminal.output import table
from frontends.cli.terminal.reports import ReportPath, junit_option, junit_report, write_report
from model.errors import Exit
from model.formats.wording import format_seconds, listed
from model.values import replace
from orchestrator.safe_output import echo, styled
from runtime.process import loop

if TYPE_CHECKING:
    from model.lab.lab import Lab
    from orchestrator.chaos.result import ChaosResult
    from orchestrator.chaos.run import ChaosOptions
    from orchestrator.driver.driver import Driver

MINUTES: Final = FiniteRange(min=0, max=120, min_open=True)
"""Every request is kept in memory, and the array's journal must hold the whole run."""
_COLOURS: Final = {"passed": "green", "failed": "red", "unknown": "yellow", "not checked": "bright_black"}


def _split(_context: click.Context, _parameter: click.Parameter, values: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(name.strip() for name in ",".join(values).split(",") if name.strip())


@click.command()
@click.option("--minutes", type=MINUTES, default=2.0, show_default=True, help="Start no new fault after this time.")
@click.option("--seed", type=click.IntRange(min=0), metavar="N", help="Determines the faults. Default: a random one.")
@click.option("--kind", "kinds", multiple=True, callback=_split, metavar="KIND,...", help="Inject only these kinds.")
@click.option(
    "--target",
    "targets",
    multiple=True,
    callback=_split,
    metavar="NAME,...",
    help="Attack only these parts of the lab.",
)
@click.option("--list", "only_list", is_flag=True, help="List this lab's kinds and targets, and inject nothing.")
@click.option("--risky", is_flag=True, help="Also take away the array or a majority of the votes.")
@click.option(
    "--overlap", type=click.IntRange(1, 8), default=1, metavar="N", help="With --risky: up to N faults at once."
)
@click.option("--watch", is_flag=True, help="Inject and repair nothing; judge while another program causes faults.")
@click.option(
    "--workload", metavar="CMD", help="A shell command to run meanwhile. With --watch, its exit ends the run."
)
@click.option("--verify", metavar="CMD", help="A shell command to run at the end. It must exit with status 0.")
@click.option("--max-downtime", "max_downtime_s", type=SECONDS, metavar="SECONDS", help="Fail if any gap is longer.")
@click.option(
    "--max-recovery",
    "max_recovery_s",
    type=SECONDS,
    metavar="SECONDS",
    help="Fail if the lab is not healthy this long after a repair. Default: 60; more for slower timers and guests.",
)
@click.option(
    "--interval-ms",
    type=FiniteRange(10, 5000),
    help="Time between a client's requests. Default: 100; more if the lab has over five VMs.",
)
@junit_option
@click.option("--html", type=ReportPath(), help="Write a page with each VM's latency and gaps.")
@click.option("--save", type=ReportPath(), help="Where to save the schedule. Default: chaos-SEED.toml.")
@json_option
@lab_options
def chaos(
    minutes: float,
    seed: int | None,
    only_list: bool,
    interval_ms: float | None,
    junit: Path | None,
    html: Path | None,
    save: Path | None,
    as_json: bool,
    selector: LabSelector,
    **choices: Any,
) -> int:
    """Inject random faults into a running lab, and give a verdict.

    While a client writes to every VM, this injects one fault or maintenance operation at a time and repairs it, also
    after Ctrl-C. It then checks that no acknowledged write is lost, that no disk had two writers, and that every VM is
    served again. The schedule is saved as a scenario for `hvc run` and `hvc sim run`. The failover threshold and
    quarantine are suspended meanwhile.

    --workload and --verify find each VM in $HVC_ADDRESS_<VM>, or in $HVC_ADDRESS_<VM>_<PORT> if it has an image.
    A floating address is in $HVC_ADDRESS_<NAME>_<PORT>.
    `hvc` commands in them act on the same lab.

    Exit status: 1 if a check fails or its result is unknown; otherwise 130 if Ctrl-C ended the faults early.

    \b
    hvc chaos --minutes 5 --seed 7 --junit chaos.xml --html chaos.html
    hvc chaos --compose --kind kill,freeze --max-downtime 10
    hvc chaos --workload ./write.sh --verify ./check.sh
    hvc chaos --compose --watch --workload ./kill-containers.sh
    """
    from orchestrator.chaos.run import ChaosOptions

    interval_s = None if interval_ms is None else interval_ms / 1000
    chosen_seed = secrets.randbelow(1_000_000) if seed is None else seed
    options = ChaosOptions(minutes * 60, chosen_seed, interval_s=interval_s, **choices)
    if options.watch and (options.kinds or options.targets or options.risky or seed is not None):
        raise click.UsageError("--watch injects nothing, so it takes no --kind, --target, --risky or --seed")
    if options.overlap > 1 and not options.risky:
        raise click.UsageError("several faults at once can take away quorum, so --overlap needs --risky")
    if only_list:
        asyncio.run(_list_attacks(selector.driver(), as_json=as_json))
        return Exit.OK
    schedule = save or ReportPath().convert(f"chaos-{'watch' if options.watch else chosen_seed}.toml", None, None)
    with junit_report(junit, "hvc chaos") as cases:
        options = replace(options, lab_variables=selector.variables())
        lab, result = asyncio.run(_run(selector.driver(), options))
        _save_schedule(schedule, lab, result)
        notes = (result.headline, result.busy_warning, *result.notes)
        cases += [replace(check, notes=notes) for check in result.checks]
    if as_json:
        click.echo(json.dumps(_document(result, schedule), indent=2))
    else:
        _print_verdict(result)
    if html is not None:
        from orchestrator.chaos.html_report import render

        write_report(html, render(result))
        progress(f"report: {html}")
    running = "--running --compose" if selector.compose else "--running"
    progress(f"replay: hvc run {shlex.quote(str(schedule))}   (add {running} for this lab, or use `hvc sim run`)")
    if result.passed and result.interrupted and not options.watch:
        raise KeyboardInterrupt
    return Exit.OK if result.passed else Exit.FAILED


async def _run(driver: Driver, options: ChaosOptions) -> tuple[Lab, ChaosResult]:
    from frontends.running_lab import lab_for_scenarios
    from model.cluster.properties import with_values
    from orchestrator.chaos.run import ChaosRun
    from orchestrator.chaos.thresholds import SUSPENDED
    from orchestrator.scenario.run import attached, until_healthy

    async def announce(stop: asyncio.Event) -> None:
        await stop.wait()
        progress("finishing with the repairs and the verdict; a second Ctrl-C exits at once and leaves any faults")

    async with attached(driver) as clusters:
        start = await until_healthy(clusters)
        lab = lab_for_scenarios(start)
        stop = loop.install().event
        run = ChaosRun(clusters, start, options, stop, progress)
        what = f"watching {lab.name}" if options.watch else f"attacking {lab.name} with seed {options.seed}"
        until = ", or until the workload exits" if options.watch and options.workload else ""
        progress(f"{what} for {format_seconds(options.seconds)}{until}")
        announcer = asyncio.create_task(announce(stop), name="announce the stop")
        try:
            result = await run.run()
        finally:
            announcer.cancel()
    if real_vms := sorted(start[0].definition.real_vms):
        result.notes.append(f"the saved schedule lacks the image of {listed(real_vms)}; use `hvc run --running`")
    if not options.watch:  # no step can suspend the thresholds of a guest cluster
        guests = (replace(guest, properties=with_values(guest.properties, SUSPENDED)) for guest in lab.guests)
        lab = replace(lab, guests=tuple(guests))
    return lab, result


async def _list_attacks(driver: Driver, *, as_json: bool) -> None:
    from orchestrator.chaos.attacks import KINDS, possible_attacks
    from orchestrator.scenario.run import attached, until_healthy

    async with attached(driver) as clusters:
        attacks = possible_attacks(await until_healthy(clusters))
    rows: list[dict[str, Any]] = []
    for kind, description in KINDS.items():
        risks = {attack.target: attack.risk for attack in attacks if attack.kind == kind}
        safe = [target for target in risks if not risks[target]]
        risky = [target for target in risks if risks[target]]
        if risks:
            rows.append({"kind": kind, "description": description, "targets": safe, "risky_targets": risky})
    if as_json:
        click.echo(json.dumps(rows, indent=2))
        return
    for row in rows:
        targets = [*row["targets"], *(f"{target} (with --risky)" for target in row["risky_targets"])]
        click.echo(f"{row['kind']:<13} {row['description']}: {listed(targets, limit=8)}")


def _save_schedule(path: Path, lab: Lab, result: ChaosResult) -> None:
    """Write the run as a scenario, and add a note to the result if scenarios cannot express it."""
    from model.lab.scenario_file import Scenario, parse
    from model.lab.write_scenario import format_scenario
    from model.scenario.scenario import ScenarioError

    why = f"Recorded by `hvc chaos`, whose verdict was: {result.headline}"
    text = format_scenario(Scenario(path.stem, why, lab, tuple(result.steps)))
    write_report(path, text)
    try:
        parse(str(path), text)
    except ScenarioError as error:
        result.notes.append(f"the saved schedule needs an edit before it can be replayed: {path}:{error.problems[0]}")


def _print_verdict(result: ChaosResult) -> None:
    rows: list[dict[str, Any]] = []
    for row in result.downtime_by_kind():
        times = {"Median gap": format_seconds(row.median_s), "Longest gap": format_seconds(row.longest_s)}
        rows.append({"Kind": row.kind, "Faults": row.faults, **times})
    if rows:
        click.echo(f"\n{table(rows, list(rows[0]))}\n")
    for check in result.checks:
        outcome = check.outcome.value
        echo(styled(f"{outcome:<12}", fg=_COLOURS[outcome]), f"{check.name}: {check.text}")
    for note in result.notes:
        click.echo(f"note: {note}")
    if result.busy_warning:
        click.echo(f"warning: {result.busy_warning}")
    echo(styled(result.headline, fg="green" if result.passed else "red", bold=True))


def _document(result: ChaosResult, schedule: Path) -> dict[str, Any]:
    faults = []
    for fault in result.faults:
        times = {"at_s": round(fault.begin_s - result.begin_s, 3), "downtime_s": round(result.downtime_s(fault), 3)}
        faults.append({"kind": fault.kind, "text": fault.text, **times, "remark": fault.remark})
    clients = {}
    for vm, stats in result.clients.items():
        gaps_s = [round(gap.seconds, 3) for gap in stats.all_gaps]
        clients[vm] = {"replies": stats.successes, "failures": stats.failures, "gaps_s": gaps_s}
    return {
        "lab": result.lab,
        "seed": result.seed,
        "ok": result.passed,
        "interrupted": result.interrupted,
        "seconds": round(result.seconds, 1),
        "checks": [{"name": check.name, "outcome": check.outcome.value, "text": check.text} for check in result.checks],
        "busy": result.busy_warning,
        "notes": result.notes,
        "downtime": [asdict(row) for row in result.downtime_by_kind()],
        "faults": faults,
        "clients": clients,
        "schedule": str(schedule),
    }
