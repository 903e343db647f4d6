"""`hvc explain`: what happened to a real cluster, from the logs that `Get-ClusterLog` has written."""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from orchestrator import safe_output
from orchestrator.errors import Exit, Failure

if TYPE_CHECKING:
    from analysis.explain.logs.case import Case

EXPORTED: Final = (".csv", ".xml")
KINDS: Final = (".log", *EXPORTED)
WORTH_A_BAR: Final = 10 << 20
"""Bytes of logs that take more than a moment."""


@contextmanager
def _progress(files: Sequence[Path]) -> Iterator[Callable[[int], object]]:
    """A bar on a terminal; nothing elsewhere, and for logs that are read at once."""
    size = sum(file.stat().st_size for file in files if file.is_file())
    if size < WORTH_A_BAR or not sys.stderr.isatty():
        yield lambda _: None
        return
    with click.progressbar(length=size, label="reading", file=safe_output.unfiltered(sys.stderr)) as bar:
        yield bar.update


def _logs_in(folder: Path) -> list[Path]:
    """The logs of a folder; where it has none, those of the folders in it, one a node."""
    for pattern in ("*", "*/*"):
        found = sorted(file for file in folder.glob(pattern) if file.suffix.lower() in KINDS)
        if found:
            return found
    return []


def _read(files: Sequence[Path], asked: Sequence[Path], *, unknown: bool) -> Iterable[Case]:
    """What each log says, those once that say the same.

    Raises Failure: a log that was `asked` for cannot be read, or none of a folder can.
    """
    from analysis.explain.logs import case, exported_events

    cases: list[Case] = []
    failures: list[Failure] = []
    with _progress(files) as seen:
        for file in files:
            try:
                if file.suffix.lower() in EXPORTED:
                    cases.append(exported_events.read(file))
                else:
                    cases.append(case.read(file, unknown=unknown, seen=seen))
            except Failure as failure:
                if file in asked:
                    raise
                failures.append(failure)
    if not cases:
        raise failures[0]
    for unread in failures:
        click.echo(f"hvc: {unread.text}; it is left out", err=True)
    once = {(each.here, each.log.first, each.log.last, each.log.total): each for each in cases}
    for each in cases:
        if each not in once.values():
            click.echo(f"hvc: {each.log.name} says the same as another log, and is left out", err=True)
    return once.values()


@click.command()
@click.argument("logs", nargs=-1, required=True, type=click.Path(path_type=Path))
@click.option("--evidence", is_flag=True, help="Under each cause, the lines that prove it.")
@click.option("--unknown", is_flag=True, help="Also the warnings and errors that nothing is known of.")
@click.option("--html", type=click.Path(path_type=Path, dir_okay=False), help="Write one page of HTML, to send on.")
@click.option("--scenario", type=click.Path(path_type=Path, dir_okay=False), help="Write a scenario that plays it.")
@click.option("--console", is_flag=True, help="Open it in the browser: step by step, and what if.")
@click.option("--json", "as_json", is_flag=True, help="For scripts; keys are added, never renamed.")
def explain(
    logs: tuple[Path, ...],
    evidence: bool,
    unknown: bool,
    html: Path | None,
    scenario: Path | None,
    console: bool,
    as_json: bool,
) -> None:
    """Tell what happened to a Windows cluster, and why, from its own logs: files, or folders of them.

    Events that Event Viewer has saved as CSV or XML are read as well.

    Logs of several nodes over the same time are read as one incident: a dead node and one that was cut off look the
    same to the others, and only its own log can tell. Nothing leaves this machine.

    \b
    Get-ClusterLog -Destination . -TimeSpan 60      on a node, in PowerShell
    hvc explain HV-11_cluster.log HV-12_cluster.log
    hvc explain --evidence .

    The logs of a lab here are explained as well: hvc get log --destination .
    """
    from analysis.explain import html_report, replay, report
    from analysis.explain.correlation import incidents

    files = [file for each in logs for file in (_logs_in(each) if each.is_dir() else [each])]
    if not files:
        kinds = " or ".join(f"*{kind}" for kind in KINDS)
        raise Failure(
            Exit.NOT_FOUND, f"{logs[0]} has no file {kinds}", "make one on each node: Get-ClusterLog -Destination ."
        )
    for output in (html, scenario):
        if output is not None and output.resolve() in [file.resolve() for file in files]:
            raise Failure(Exit.USAGE, f"{output} is one of the logs and would be overwritten", "name another file")
    found = incidents(_read(files, logs, unknown=unknown))
    main = next((each for each in found if each.causes), found[0])
    if html is not None:
        html.write_text(html_report.render(found), encoding="utf-8")
        click.echo(f"{html} is written", err=True)
    unplayed: Failure | None = None
    if scenario is not None:
        try:
            scenario.write_text(replay.scenario(main), encoding="utf-8")
            click.echo(f"{scenario} is written; play it: hvc sim run {scenario}", err=True)
        except Failure as failure:
            unplayed = failure  # what happened is told all the same
    if as_json:
        click.echo(json.dumps([report.as_document(each) for each in found], indent=2))
    for incident in () if as_json else found:
        for line in report.text_lines(incident, evidence=evidence):
            click.echo(line)
        for line in report.unknown_lines(incident) if unknown else ():
            click.echo(line)
    if unplayed is not None:
        raise unplayed
    if console:
        from .console import show_incident

        show_incident(main)
