"""`hvc chaos`: attack a running lab, and give a verdict."""

import asyncio
import json
import secrets
import shlex
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from frontends.cli.terminal.groups import CheckingCommand
from frontends.cli.terminal.options import TIME, FiniteRange, LabSelector, json_option, lab_options, progress
from frontends.cli.terminal.output import table
from frontends.cli.terminal.reports import MarkupPath, ReportPath, junit_option, junit_report, write_report
from model.errors import Exit
from model.formats.wording import format_seconds, listed
from model.scenario.criteria import WATCH_DOWNTIME_S, Criteria
from model.scenario.faults import GuestFault
from model.values import replace
from orchestrator.safe_output import echo, styled
from runtime.process import loop

if TYPE_CHECKING:
    from orchestrator.chaos.run import ChaosOptions, ChaosResult
    from orchestrator.driver.driver import Driver
    from runs.verdict.judge import RunVerdict

    from .chaos_files import RunFiles

MINUTES: Final = FiniteRange(min=0, max=120, min_open=True)
_COLOURS: Final = {"passed": "green", "failed": "red", "inconclusive": "yellow", "not checked": "bright_black"}


def _split(_context: click.Context, _parameter: click.Parameter, values: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(name.strip() for name in ",".join(values).split(",") if name.strip())


@click.command(cls=CheckingCommand)
@click.option(
    "--minutes",
    type=MINUTES,
    help=(
        "How long to start random faults. Default: 2; with --client, after a covering set of faults; with --watch, "
        "when the workload exits."
    ),
)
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
@click.option("--list", "only_list", is_flag=True, help="List all of this lab's kinds and targets, and inject nothing.")
@click.option("--risky", is_flag=True, help="Also take away the array or a majority of the votes.")
@click.option(
    "--overlap", type=click.IntRange(1, 8), default=1, metavar="N", help="With --risky: up to N faults at once."
)
@click.option(
    "--client",
    default="",
    metavar="FILE|CMD",
    help="Test the application in the guests with this Python file, or with a command that speaks JSON Lines.",
)
@click.option(
    "--hold",
    "hold_s",
    type=TIME,
    help="How long a fault lasts. Default: 45s for guests; for hosts, a few detection times.",
)
@click.option("--watch", is_flag=True, help="Inject and repair nothing; judge while another program causes faults.")
@click.option(
    "--workload",
    default="",
    metavar="CMD",
    help="A shell command to run meanwhile. With --watch, its exit ends the run.",
)
@click.option(
    "--verify",
    default="",
    metavar="CMD",
    help="A shell command that must exit with status 0. It runs at the end, and wherever a role's program starts.",
)
@click.option(
    "--max-downtime",
    "max_downtime_s",
    type=TIME,
    help=f"Fail if any gap is longer. With --watch, the default for a gap of unknown cause is {WATCH_DOWNTIME_S:g}s. "
    "A recent fault counts as the cause of a gap of the --client or of a floating address.",
)
@click.option(
    "--max-recovery",
    "max_recovery_s",
    type=TIME,
    help="Fail if the lab is not healthy this long after a repair, or if a role's program fails for this long. "
    "Default: 60s; more for slower timers and guests.",
)
@click.option(
    "--interval-ms",
    type=FiniteRange(10, 5000),
    help="Time between a client's requests. Default: 100; more if the lab has over five VMs.",
)
@junit_option
@click.option("--html", type=MarkupPath(), help="Write a page with each VM's latency and gaps.")
@click.option("--save", type=ReportPath(), help="Where to save the schedule. Default: chaos-SEED.toml.")
@click.option("--history", type=ReportPath(), help="Where to record the run. Default: beside the schedule, as .jsonl.")
@json_option
@lab_options
def chaos(
    minutes: float | None,
    kinds: tuple[str, ...],
    targets: tuple[str, ...],
    risky: bool,
    overlap: int,
    hold_s: float | None,
    seed: int | None,
    only_list: bool,
    interval_ms: float | None,
    junit: Path | None,
    html: Path | None,
    save: Path | None,
    history: Path | None,
    as_json: bool,
    selector: LabSelector,
    **demands: Any,
) -> int:
    """Inject faults into a running lab, and say whether its design survives them.

    While a client writes to every VM, this injects each failure that `hvc assess` does not expect the lab to survive,
    and kills the host that is hardest to replace, under the lab's own policies. Then it relaxes the failover threshold
    and quarantine, and injects one random fault or maintenance operation at a time. It repairs each one, also after
    Ctrl-C. The schedule is saved as a scenario for `hvc run`.

    The run passes if the design has no weakness besides the `accepted_failures` in its lab file, no acknowledged write
    is lost, no disk had two writers, VMs fail over in the time that their policies allow, drains and moves succeed,
    and every outage has a cause. With --kind, --target or --client, the design is not covered.

    With --client, the faults aim at the cluster that your guests form instead: power cuts, partitions, pauses and kills
    of the application. The client defines `add(address, value)` and `read(address)`, and optionally `PORT`,
    `setup(address)` and `is_leader(address)`. The run ends at the first lost write.

    --workload and --verify find each VM in $HVC_ADDRESS_<VM>, or in $HVC_ADDRESS_<VM>_<PORT> if it has an image.
    A floating address is in $HVC_ADDRESS_<NAME>_<PORT>.
    `hvc` commands in them act on the same lab.

    Exit status: 0 if the run passed; 1 if it failed; 9 if it is inconclusive; 130 if Ctrl-C cut a good run short.

    \b
    hvc chaos --minutes 5 --seed 7 --junit chaos.xml --html chaos.html
    hvc chaos --compose --kind kill,freeze --max-downtime 10
    hvc chaos --client client.py --html chaos.html
    hvc chaos --workload ./write.sh --verify ./check.sh
    hvc chaos --compose --watch --workload ./kill-containers.sh
    """
    from orchestrator.chaos.run import MAX_SECONDS, ChaosOptions

    from .chaos_files import reserved_files

    criteria = Criteria(containers=selector.uses_compose, **demands)
    if criteria.watch and (kinds or targets or risky or hold_s or seed is not None):
        raise click.UsageError("--watch injects nothing, so it takes no --kind, --target, --risky, --hold or --seed")
    if overlap > 1 and not risky:
        raise click.UsageError("several faults at once can take away quorum, so --overlap needs --risky")
    if only_list:
        asyncio.run(_list_attacks(selector.driver(), as_json=as_json))
        return Exit.OK
    seed = secrets.randbelow(1_000_000) if seed is None else seed
    default_s = MAX_SECONDS if criteria.watch and criteria.workload else None
    seconds = default_s if minutes is None else 60 * minutes
    interval_s = None if interval_ms is None else interval_ms / 1000
    options = ChaosOptions(seconds, seed, criteria, kinds, targets, risky, overlap, hold_s, interval_s)
    with reserved_files(f"chaos-{'watch' if criteria.watch else seed}.toml", save, history) as files:
        return _run_and_report(selector, options, files, junit=junit, html=html, as_json=as_json)


def _run_and_report(
    selector: LabSelector,
    options: ChaosOptions,
    files: RunFiles,
    *,
    junit: Path | None,
    html: Path | None,
    as_json: bool,
) -> int:
    from orchestrator.chaos.html_report import render
    from runs.verdict.history import read_history
    from runs.verdict.judge import EXIT_STATUSES
    from runs.verdict.report import junit_cases, verdict_document

    options = replace(options, history=files.history, lab_variables=selector.variables())
    with junit_report(junit, "hvc chaos") as cases:
        result = asyncio.run(_run(selector.driver(), options))
        verdict = result.verdict
        cases += junit_cases(verdict)
    # The files come first, because the terminal may be gone.
    schedule = _save_schedule(files, result)
    if html is not None:
        write_report(html, render(verdict, read_history(files.history)))
    if as_json:
        paths = {"schedule": str(schedule), "history": str(files.history)}
        seed = None if options.criteria.watch else options.seed
        click.echo(json.dumps({**verdict_document(verdict), "seed": seed, **paths}, indent=2))
    else:
        _print_verdict(verdict)
    if html is not None:
        progress(f"report: {html}")
    trust = " --trust" if options.criteria.commands else ""
    running = f"--running{selector.options()}"
    progress(f"history: {files.history}")
    needs_images = options.criteria.client or any(isinstance(step.action, GuestFault) for step in result.steps)
    if not result.steps:
        progress("no fault was recorded, so there is nothing to replay")
    elif needs_images:
        progress(f"replay: hvc run{trust} {running} {shlex.quote(str(schedule))}")
    else:
        progress(f"replay: hvc run{trust} {shlex.quote(str(schedule))}   (add {running} for this lab)")
    if verdict.interrupted and not verdict.problems:
        raise KeyboardInterrupt
    return EXIT_STATUSES[verdict.outcome]


async def _run(driver: Driver, options: ChaosOptions) -> ChaosResult:
    from frontends.running_lab import design_of
    from orchestrator.chaos.run import ChaosRun

    async def stop_on_signal() -> None:
        await run.began.wait()  # until then, Ctrl-C simply ends the command
        await loop.install(hangup=True).event.wait()
        run.stop.set()
        progress("finishing with the repairs and the verdict; a second Ctrl-C exits at once and leaves any faults")

    lab = driver.definition.name
    criteria = options.criteria
    if criteria.watch and criteria.workload:
        progress(f"watching {lab} until the workload exits")
    else:
        what = f"watching {lab}" if criteria.watch else f"attacking {lab} with seed {options.seed}"
        progress(what if options.seconds is None else f"{what} for {format_seconds(options.seconds)}")
    run = ChaosRun(driver, options, progress, design_of)
    stopper = asyncio.create_task(stop_on_signal(), name="stop on a signal")
    try:
        return await run.run()
    finally:
        stopper.cancel()


async def _list_attacks(driver: Driver, *, as_json: bool) -> None:
    from orchestrator.chaos.run import all_attacks
    from orchestrator.scenario.run import attached, until_healthy
    from runs.chaos.attacks import KINDS

    async with attached(driver) as clusters:
        attacks = await all_attacks(clusters, await until_healthy(clusters))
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


def _save_schedule(files: RunFiles, result: ChaosResult) -> Path:
    """Write the run as a scenario, warn if scenarios cannot express it, and return the file."""
    from frontends.running_lab import scenario_of
    from model.lab.scenario_file import parse
    from model.lab.write_scenario import format_scenario
    from model.scenario.scenario import ScenarioError

    text = format_scenario(scenario_of(files.schedule.stem, result))
    path = files.save_schedule(text + "\n")
    try:
        parse(str(path), text)
    except ScenarioError as error:
        if result.steps:
            progress(f"warning: the schedule needs an edit before it can be replayed: {path}:{error.problems[0]}")
    return path


def _print_verdict(verdict: RunVerdict) -> None:
    from runs.verdict.report import context_lines, note_lines

    rows: list[dict[str, Any]] = []
    for row in verdict.timeline.downtime_by_kind():
        times = {"Median gap": format_seconds(row.median_s), "Longest gap": format_seconds(row.longest_s)}
        rows.append({"Kind": row.kind, "Faults": row.faults, **times})
    if rows:
        click.echo(f"\n{table(rows, list(rows[0]))}\n")
    if context := context_lines(verdict):
        click.echo("\n".join([*context, ""]))
    for check in verdict.checks:
        outcome = check.outcome.value
        echo(styled(f"{outcome:<14}", fg=_COLOURS[outcome]), f"{check.name}: {check.text}")
        if check.remedy:
            click.echo(f"{'':<14}-> {check.remedy}")
    for line in note_lines(verdict):
        click.echo(line)
    echo(styled(verdict.headline, fg=_COLOURS[verdict.outcome.value], bold=True))
