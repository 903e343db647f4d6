"""`hvc test cluster`: validates a running lab, and writes a report.

`orchestrator.validation` decides what is tested and what counts as good.
"""

from __future__ import annotations

import asyncio
import json
import os
import time
from pathlib import Path
from typing import TYPE_CHECKING

import click

from frontends.cli.terminal.options import LabSelector, lab_options
from orchestrator.errors import Exit, find
from orchestrator.safe_output import echo, styled

if TYPE_CHECKING:
    from orchestrator.validation.report import Finding, Report

_COLOURS = {"Success": "green", "Warning": "yellow", "Failed": "red", "Not applicable": "bright_black"}


@click.group()
def test() -> None:
    """Test a running lab."""


@test.command("cluster")
@click.option("--include", multiple=True, metavar="TEST", help="Only this category or test.")
@click.option("--ignore", multiple=True, metavar="TEST", help="All but this category or test.")
@click.option("--report", type=click.Path(path_type=Path), metavar="FILE", help="Where the page goes.")
@click.option("--list", "only_list", is_flag=True, help="List the tests and run none.")
@click.option("--json", "as_json", is_flag=True, help="For scripts; keys are added, never renamed.")
@lab_options
def cluster(
    include: tuple[str, ...],
    ignore: tuple[str, ...],
    report: Path | None,
    only_list: bool,
    as_json: bool,
    selector: LabSelector,
) -> int:
    """Validate a running lab: inventory, configuration, networks, storage, system.

    Storage is tested on LUNs that are made for it and removed again, with sessions of their own; disks in use are
    left alone. A page of HTML is written into the lab's folder unless --report says where. Exit status 1: a test
    failed; warnings do not count.

    \b
    hvc test cluster
    hvc test cluster --include Storage --json
    """
    from orchestrator.validation import run
    from orchestrator.validation.report import as_json as document

    known = run.names()
    chosen = run.select([find("test", name, known) for name in include], [find("test", name, known) for name in ignore])
    if only_list:
        for each in chosen:
            click.echo(f"{each.category.value:<22} {each.name}")
        return Exit.OK
    driver = selector.driver()
    found = asyncio.run(run.validate(driver, chosen, _quiet if as_json else _tell))
    path = report or _default(selector)
    if path is not None:
        _write(found, path)
    if as_json:
        click.echo(json.dumps(document(found), indent=2))
    else:
        _end(found)
    return Exit.OK if found.passed else Exit.FAILED


def _default(selector: LabSelector) -> Path | None:
    """Where the report goes: into the lab's folder, under a name like the product's. None for a compose project."""
    if selector.compose or os.environ.get("HVC_INSIDE"):
        return None
    stamp = time.strftime("%Y.%m.%d At %H.%M.%S", time.gmtime())
    return selector.directory().path / "reports" / f"Validation Report {stamp}.html"


def _write(found: Report, path: Path) -> None:
    from orchestrator.validation.html_report import render

    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(render(found), encoding="utf-8")
    click.echo(f"report: {path}", err=True)


def _quiet(_: Finding) -> None:
    """Print nothing while the tests run."""


def _tell(finding: Finding) -> None:
    from orchestrator.validation.report import problems

    outcome = finding.outcome.value
    echo(styled(f"{outcome:<14}", fg=_COLOURS[outcome]), f"  {finding.category.value:<22} {finding.name}")
    for _, line in problems([finding]):
        click.echo(f"{'':16}{line.outcome.value.lower()}: {line.text}")


def _end(found: Report) -> None:
    from orchestrator.validation.report import CheckStatus

    counts = ", ".join(f"{found.count(outcome)} {outcome.value.lower()}" for outcome in CheckStatus)
    words = styled("passed", fg="green") if found.passed else styled("failed", fg="red", bold=True)
    echo("The cluster has ", words, f" validation: {counts}.")
