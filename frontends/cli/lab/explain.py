"""`hvc explain`: analyse the logs of a real Windows cluster."""

import json
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from operator import attrgetter
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from frontends.cli import windows
from frontends.cli.terminal.extras import require_extra
from frontends.cli.terminal.reports import MarkupPath
from model.errors import Exit, Failure
from orchestrator import safe_output
from runtime.process.python_child import safe_multiprocessing

if TYPE_CHECKING:
    from datetime import datetime

    from analysis.explain.analyse import LogReport
    from analysis.explain.logs.case import Case
    from analysis.explain.logs.dates import DateOrder
    from analysis.explain.logs.period import Period
    from analysis.explain.logs.records import Log

STDIN: Final = Path("-")
DATE_ORDERS: Final = {"dmy": "day/month/year", "mdy": "month/day/year"}
PROGRESS_BAR_BYTES: Final = 10 << 20
"""A progress bar is shown if the logs total at least this many bytes."""


@contextmanager
def _progress(size: int) -> Iterator[Callable[[int], object]]:
    """Yield a callback that advances a progress bar by a number of bytes.

    The bar is shown only for large logs, and only on a terminal.
    """
    if size < PROGRESS_BAR_BYTES or not sys.stderr.isatty():
        yield lambda _: None
        return
    with click.progressbar(length=size, label="reading", file=safe_output.unfiltered(sys.stderr)) as bar:
        yield bar.update


def _read(files: Sequence[Path], order: DateOrder | None, period: Period) -> Iterable[Case]:
    """Parse the logs. Report each file that is unreadable, damaged or a duplicate, and continue with the others.

    Raises Failure if no file is readable, or none has a line in the period.
    """
    from analysis.explain.clusters import find_peers
    from analysis.explain.logs import case, inputs

    sources: list[inputs.Source] = []
    failures: list[Failure] = []
    for file in files:
        try:
            is_stdin = file == STDIN
            sources += [inputs.from_stream("standard input", sys.stdin.buffer)] if is_stdin else inputs.sources_in(file)
        except Failure as failure:
            failures.append(failure)
    period = inputs.in_common_zone(period, sources)
    with _progress(sum(source.size for source in sources)) as done, safe_multiprocessing():
        results = inputs.read_all(sources, partial(case.read_source, order=order, period=period), done)
    failures += [result for result in results if isinstance(result, Failure)]
    if usage := next((failure for failure in failures if failure.status is Exit.USAGE), None):
        raise usage  # it concerns the command line, not one file
    read: list[tuple[inputs.Source, Case]] = []
    notes = []
    for source, result in zip(sources, results, strict=True):
        for source_log in () if isinstance(result, Failure) else result:
            log = source_log.log
            if log.extent and not log.first and not log.lines:
                failures.append(_outside_period(source.label, log, log.extent))
                continue
            if any(_is_duplicate(source_log, other) for _, other in read):
                notes.append(f"{source.label} duplicates another log; skipped")
            else:
                read.append((source, source_log))
            notes += [f"{source.label} was read only in part: {damage}" for damage in log.damage]
            if log.assumed_date_order:
                (other,) = DATE_ORDERS.keys() - {log.assumed_date_order}
                notes.append(
                    f"the dates in {source.label} are ambiguous and were read as "
                    f"{DATE_ORDERS[log.assumed_date_order]}; if that is wrong, add --date-order {other}"
                )
    cases = [source_log for _, source_log in read]
    fatal = None if cases else failures.pop()
    for note in dict.fromkeys([*(f"{failure.text}; skipped" for failure in failures), *notes]):
        click.echo(f"hvc: {note}", err=True)
    if fatal is not None:
        raise fatal
    if period.needs_zone and len({case.log.zone for case in cases if not case.log.has_unknown_clock}) > 1:
        raise Failure(Exit.USAGE, "the logs use different time zones", "add an offset to each time, as in 02:00+01:00")
    find_peers(read)
    return cases


def _is_duplicate(one: Case, other: Case) -> bool:
    outline = attrgetter("here", "log.first", "log.last", "log.total")
    content = attrgetter("time", "event_id", "text", "data")
    return outline(one) == outline(other) and [*map(content, one.log.lines)] == [*map(content, other.log.lines)]


def _outside_period(label: str, log: Log, extent: tuple[datetime, datetime]) -> Failure:
    first, last = (f"{time:%Y-%m-%d %H:%M}" for time in extent)
    problem = f"{label} has no lines in the chosen period; it covers {first} to {last} {log.clock}"
    return Failure(Exit.NOT_FOUND, problem, "change --since or --until")


def _choose(reports: Sequence[LogReport], number: int) -> LogReport:
    """Make the report that has an incident explain it, and return that report. Raises Failure if there is none."""
    for report in reports:
        for incident in report.incidents:
            if incident.number == number:
                report.chosen = incident
                return report
    count = sum(len(report.incidents) for report in reports)
    text = f"there is no incident {number}: these logs have {count or 'none'} in the chosen period"
    raise Failure(Exit.USAGE, text, "run the same command with --all instead of --incident to list them")


def _write(file: Path, text: str) -> None:
    try:
        file.write_text(text, encoding="utf-8", newline="\n")
    except OSError as error:
        remedy = "name a file in a folder that exists, is writable and has free space"
        raise Failure(Exit.USAGE, f"cannot write {file}: {error.strerror or error}", remedy) from None


def _write_scenario(file: Path, reports: Sequence[LogReport]) -> None:
    from analysis.explain import replay

    _write(file, replay.scenario(reports[0].history))
    click.echo(f"wrote {file}; run it with: hvc sim run {file}", err=True)


def _write_html(file: Path, reports: Sequence[LogReport]) -> None:
    """Write the page. Without the plot extra, it has the timeline only as a table."""
    from analysis.explain import html_report

    try:
        require_extra("plot")
        remedy = ""
    except Failure as failure:
        remedy = f" without charts, which need the plot extra; {failure.remedy}"
    _write(file, html_report.render(reports, charts=not remedy))
    click.echo(f"wrote {file}{remedy}", err=True)


@click.command()
@click.argument("logs", nargs=-1, required=True, type=click.Path(path_type=Path, allow_dash=True))
@click.option(
    "--since",
    metavar="TIME",
    help="Ignore incidents before this time, such as '2025-03-18 02:00'. Without an offset such as +01:00, it is local "
    "time if a log was written with -UseLocalTime, and otherwise UTC.",
)
@click.option("--until", metavar="TIME", help="Ignore incidents after this time. A date alone includes that day.")
@click.option(
    "--incident",
    type=click.IntRange(min=1),
    metavar="N",
    help="Explain the incident with this number in the list, instead of the latest serious one.",
)
@click.option("--all", "full", is_flag=True, help="List every incident, step and warning, even beyond one screen.")
@click.option(
    "--date-order",
    type=click.Choice(list(DATE_ORDERS)),
    help="Whether the day or the month comes first in exported events. By default, it is inferred from each file.",
)
@click.option("--evidence", is_flag=True, help="Show the log lines that support each cause.")
@click.option("--unknown", is_flag=True, help="List all warnings and errors that were not understood.")
@click.option(
    "--html",
    type=MarkupPath(),
    help="Write a self-contained HTML report. Its charts need the plot extra.",
)
@click.option(
    "--scenario",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Write a scenario file that reproduces the incident.",
)
@click.option("--console", is_flag=True, help="Step through the incident in the browser.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
def explain(
    logs: tuple[Path, ...],
    since: str | None,
    until: str | None,
    incident: int | None,
    full: bool,
    date_order: DateOrder | None,
    evidence: bool,
    unknown: bool,
    html: Path | None,
    scenario: Path | None,
    console: bool,
    as_json: bool,
) -> None:
    """List the incidents in Windows cluster logs, and explain the latest serious one.

    LOGS are files from Get-ClusterLog; events as .evtx, XML, CSV, JSON or text, from Event Viewer or PowerShell; or
    folders or zip archives of them. Use - to paste lines on standard input. No data leaves this machine.

    Include every node's log if you can. Logs that cover the same period are combined, and only a node's own log shows
    whether that node crashed or was cut off.

    \b
    Get-ClusterLog -Destination . -TimeSpan 60      in PowerShell, on a node
    hvc explain HV-11_cluster.log HV-12_cluster.log
    hvc explain --incident 3 --evidence .

    Exit status: 1 if no cause was found for the incident, and 2 if an output file cannot be written.

    To try this command on a lab, export the lab's logs with `hvc get log --destination .`
    """
    from analysis.explain import document, report
    from analysis.explain.analyse import analyse
    from analysis.explain.logs.inputs import files_in
    from analysis.explain.logs.period import Period

    if console:
        windows.refuse("--console", "use --html instead")
    files = [file for log in logs for file in ([log] if log == STDIN else files_in(log))]
    for output in (html, scenario):
        if output is not None and output.resolve() in [file.resolve() for file in files]:
            raise Failure(
                Exit.USAGE, f"{output} is one of the logs and would be overwritten", "choose another file name"
            )
    found = analyse(_read(files, date_order, Period.parse(since, until)))
    if incident is not None:
        found = [_choose(found, incident)]
    if as_json:
        click.echo(json.dumps([document.as_document(incident) for incident in found], indent=2))
    else:
        texts = (report.text_lines(incident, evidence=evidence, unknown=unknown, full=full) for incident in found)
        click.echo("\n\n".join(map("\n".join, texts)))
    if html is not None:
        _write_html(html, found)
    if scenario is not None:
        _write_scenario(scenario, found)
    if console:
        from .console import show_incident

        show_incident(found[0].history)
    elif not any(incident.is_explained for incident in found):
        click.get_current_context().exit(Exit.FAILED)
