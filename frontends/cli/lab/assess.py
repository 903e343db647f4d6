"""`hvc assess`: assess the failures of a lab file or of the running lab."""

import asyncio
import json
import shutil
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from frontends.cli import windows
from frontends.cli.terminal.examples import FileOrExample
from frontends.cli.terminal.generated_files import may_have_edits, with_checksum
from frontends.cli.terminal.groups import CheckingCommand
from frontends.cli.terminal.new_file import write_private
from frontends.cli.terminal.options import LabSelector, json_option, lab_options, progress
from frontends.cli.terminal.reports import MarkupPath, write_report
from frontends.cli.terminal.status_line import show
from model.errors import Exit, Failure
from model.formats.counts import count
from model.formats.wording import listed
from model.values import replace

from .lab_files import read_lab

if TYPE_CHECKING:
    from analysis.assess.advice import Advice
    from analysis.assess.rates import Rates
    from analysis.assess.result import Assessment, CaseResult, FailureCase, FailureKind
    from analysis.assess.simulation import Progress
    from analysis.assess.start_state import StartState
    from model.lab.lab import Lab

LOG_PROGRESS_EVERY_S: Final = 15
"""The interval between progress lines if standard error is not a terminal."""
MAX_UNMET_NAMED: Final = 10


@click.command(cls=CheckingCommand)
@click.argument("file", required=False, type=FileOrExample("labs"))
@click.option("--depth", type=click.IntRange(1, 2), default=1, help="1: single failures; 2: also pairs of failures.")
@click.option("--only", multiple=True, metavar="KIND[:NAME]", help="Assess only these failures (repeatable).")
@click.option(
    "--require",
    multiple=True,
    metavar="KINDS",
    help="Exit with status 1 unless the cluster survives these, such as hosts,sites; with 9 if it has none of a kind.",
)
@click.option(
    "--scenarios",
    type=click.Path(path_type=Path, file_okay=False),
    metavar="FOLDER",
    help="Simulate each case in full, and write it as a scenario for `hvc run` and `hvc sim run`.",
)
@click.option(
    "--html",
    type=MarkupPath(),
    metavar="FILE",
    help="Also write the report as an HTML file.",
)
@click.option(
    "--rates",
    "rates_file",
    type=click.Path(path_type=Path, exists=True, dir_okay=False),
    metavar="FILE",
    help="Your own failure and repair rates, for the expected downtime per year.",
)
@click.option("--no-advice", is_flag=True, help="Leave out the advice and the headroom. --only implies this.")
@json_option
@lab_options
def assess(
    file: Path | None,
    depth: int,
    only: tuple[str, ...],
    require: tuple[str, ...],
    scenarios: Path | None,
    html: Path | None,
    rates_file: Path | None,
    no_advice: bool,
    as_json: bool,
    selector: LabSelector,
) -> int:
    """Find the failures that a cluster does not survive.

    Assesses each failure of the cluster that FILE describes. Without FILE, starts from the current state of the
    running lab, which is not disturbed. The kinds of failure are host, site, rack, link, witness, array, volume,
    growth (of dynamically expanding disks and checkpoints), network, path and drain.

    A cluster survives a failure if it keeps quorum and every VM runs again, whichever node leads and in whatever order
    the VMs are placed. Otherwise the verdict is "depends on placement", "fails" or "not assessed". --require accepts
    only "survives", and the failures in `accepted_failures` of the lab file's [cluster]. It leaves out the loss of a VM
    network on every host. The report says whether "survives" still holds after the VMs have moved.

    The headroom says how much can be added while one or two failed hosts are still survived. The advice lists changes
    that help, free ones first. Both assess changed clusters, so they take several times as long as the assessment.

    \b
    hvc assess lab.toml --html report.html
    hvc assess lab.toml --require hosts,sites
    hvc assess lab.toml --depth 2 --only hosts --only drains
    hvc assess lab.toml --only site:Paris --scenarios cases

    \b
    A --rates file gives the mean hours to failure and to repair, for any kind of failure:
      [rates]
      host = { mttf_h = 26280, mttr_h = 24 }
      site = { mttf_h = inf }
    """
    from analysis.assess import acceptance, advice_text, engine, headroom_text, requirements, table
    from analysis.assess.availability import availability_of
    from analysis.assess.availability_text import as_document
    from analysis.assess.cases import cases_of
    from analysis.assess.headroom import headroom_of
    from analysis.assess.real_cluster import failed_parts
    from analysis.assess.trial import NoQuorum

    rates = _read_rates(rates_file, only)
    required = [requirements.kind_named(name) for name in ",".join(require).split(",")] if require else []
    lab, start = (read_lab(file), None) if file is not None else _running_lab(selector)  # nothing is run
    if lab.bare:
        remedy = "start the lab, create its cluster with `hvc add cluster NAME`, and run `hvc assess` without a file"
        raise Failure(Exit.REFUSED, f"{file} has bare hosts, and no cluster to assess", remedy)
    cases: Sequence[FailureCase] = cases_of(lab, depth)
    if only:
        cases = requirements.select(cases, only, required, failed_parts(lab))
    if not cases:
        raise Failure(Exit.NOT_FOUND, f"{lab.name} has no failure of that kind", "remove --only to assess all failures")
    with _progress() as report:
        try:
            assessment = engine.assess(lab, cases, start=start, progress=report, with_scope=True)
        except NoQuorum as error:
            raise Failure(Exit.FAILED, f"{lab.name}: {error}", "check the witness and the nodes' weights") from None
    for warning in acceptance.unknown_names(lab if file is not None else _with_guest_clusters(lab, selector)):
        progress(f"hvc: warning: {warning}")
    if scenarios is not None:
        _write_scenarios(scenarios, lab, assessment, start)
    width = min(100, max(80, shutil.get_terminal_size((100, 24)).columns))
    if not as_json:
        click.echo(f"{table.format_table(assessment, width)}\n")
    advice = None if no_advice or only else _advise(lab, assessment, start, depth)
    headroom = None if advice is None else headroom_of(lab)
    yearly = None if rates is None else availability_of(assessment, rates)
    if as_json:
        document = assessment.as_json() | (advice.as_json() | headroom.as_json() if advice and headroom else {})
        document["accepted_failures"] = acceptance.accepted_names(lab, assessment)
        click.echo(json.dumps(document | ({"yearly_downtime": as_document(yearly)} if yearly else {}), indent=2))
    else:
        parts = (
            headroom_text.format_headroom(headroom, width) if headroom else "",
            advice_text.format_advice(advice, width) if advice else "",
            table.format_availability(yearly, width) if yearly else "",
            table.format_assumptions(assessment, width),
            "\n".join(acceptance.closing_lines(lab, assessment, has_faults=start is not None and start.degraded)),
        )
        click.echo("\n\n".join(filter(None, parts)))
    if html is not None:
        from analysis.assess.html_report import format_html

        page = format_html(assessment, advice, headroom, rates, accepted=acceptance.accepted_names(lab, assessment))
        write_report(html, page)
        progress(f"wrote {html}")
    return _check(lab, assessment, required)


def _read_rates(file: Path | None, only: tuple[str, ...]) -> Rates | None:
    """Return the rates, or None with --only, because a yearly figure for some of the failures would mislead."""
    from analysis.assess.rates import DEFAULT_RATES, parse_rates

    if file is None:
        return None if only else DEFAULT_RATES
    if only:
        raise Failure(Exit.USAGE, "the downtime per year needs every failure", "remove --only or --rates")
    return parse_rates(str(file), file.read_bytes())


def _advise(lab: Lab, assessment: Assessment, start: StartState | None, depth: int) -> Advice | None:
    """Return the advice, or None for a running lab that has faults. Advice is about the design, not about a state."""
    from analysis.assess import engine
    from analysis.assess.advice import advise

    if start is not None and start.degraded:
        progress("hvc: no advice, because parts of the lab do not work; repair them, or assess the lab file")
        return None
    with _progress("verifying advice: ") as report:
        simulate = partial(engine.assess, depth=depth, progress=report)
        return advise(lab, assessment if start is None else simulate(lab, None), simulate)


def _running_lab(selector: LabSelector) -> tuple[Lab, StartState]:
    windows.refuse("`hvc assess` of a running lab", "name a lab file: `hvc assess FILE`")
    from frontends.running_lab import read_running_lab
    from orchestrator.observe.observer import Observer

    try:
        driver = selector.driver()
    except Failure as error:
        if error.status is not Exit.NOT_FOUND or selector.lab is not None:
            raise
        raise Failure(error.status, error.text, "name a lab file: `hvc assess FILE`") from None

    async def read() -> tuple[Lab, StartState]:
        async with Observer(driver) as observer:
            return await read_running_lab(observer)

    return asyncio.run(read())


def _with_guest_clusters(lab: Lab, selector: LabSelector) -> Lab:
    """Return a running lab with its guest clusters, whose failures its `accepted_failures` may name too."""
    from model.lab.lab_document import lab_of
    from orchestrator.operate.nested.drivers import nested_drivers

    return replace(lab, nested=tuple(lab_of(guests.definition) for guests in nested_drivers(selector.driver())))


@contextmanager
def _progress(prefix: str = "") -> Iterator[Progress]:
    """Yield a function that shows progress: on one line of a terminal, and otherwise only during a long run."""
    terminal, logged = sys.stderr.isatty(), time.monotonic()

    def report(done: int, total: int) -> None:
        nonlocal logged
        text = prefix + (f"{done:,} of {total:,} failures assessed" if total else "placing the VMs")
        if terminal:
            show(text)
        elif time.monotonic() - logged >= LOG_PROGRESS_EVERY_S:
            logged = time.monotonic()
            progress(text)

    try:
        yield report
    finally:
        if terminal:
            show("")


def _write_scenarios(folder: Path, lab: Lab, assessment: Assessment, start: StartState | None) -> None:
    from analysis.assess.replay import scenario_of
    from analysis.assess.simulation import simulate
    from model.lab.write_scenario import format_scenario

    folder.mkdir(parents=True, exist_ok=True)
    taken: set[str] = set()
    texts: dict[Path, str] = {}
    with _progress("simulating for scenarios: ") as report:
        simulated = simulate(lab, [result.case for result in assessment.results], start=start, progress=report)
    for number, result in enumerate(simulated.results, 1):
        scenario = scenario_of(lab, result, start)
        name = f"{scenario.name}-{number}" if scenario.name.lower() in taken else scenario.name
        taken.add(name.lower())
        texts[folder / f"{name}.toml"] = format_scenario(scenario)
    if edited := [str(file) for file in texts if may_have_edits(file, "assess")]:
        raise Failure(Exit.REFUSED, f"{listed(edited)} may have your edits", "use another folder for --scenarios")
    for file, text in texts.items():
        write_private(file, with_checksum(text + "\n", "assess"))
    progress(f"wrote {count(len(taken), 'scenario')} to {folder}")


def _check(lab: Lab, assessment: Assessment, required: list[FailureKind]) -> int:
    """Report on `--require`, and return the exit status."""
    from analysis.assess.acceptance import is_accepted
    from analysis.assess.requirements import required_cases, unmet

    assessed = {result.case.first.kind for result in required_cases(assessment, required)}
    absent = [kind for kind in dict.fromkeys(required) if kind not in assessed]
    for kind in absent:
        progress(f"hvc: --require {kind}: no such failure counts in {assessment.cluster}; add one, or leave it out")
    problems = [_problem(result) for result in unmet(assessment, required) if not is_accepted(lab, result.case)]
    if required and assessment.already_down:
        problems.insert(0, f"cannot start {count(len(assessment.already_down), 'VM')} even without a failure")
    for problem in problems[:MAX_UNMET_NAMED]:
        progress(f"hvc: {assessment.cluster} {problem}")
    if len(problems) > MAX_UNMET_NAMED:
        progress(f"hvc: and {len(problems) - MAX_UNMET_NAMED} more")
    if problems:
        return Exit.FAILED
    return Exit.INCONCLUSIVE if absent else Exit.OK


def _problem(result: CaseResult) -> str:
    from analysis.assess.result import Verdict

    if result.verdict is Verdict.NOT_ASSESSED:
        return f"was not assessed for {result.case}. {' '.join(result.not_assessed)}"
    if result.verdict is Verdict.DEPENDS:
        return f"may not survive {result.case}: it depends on placement"
    return f"does not survive {result.case}"
