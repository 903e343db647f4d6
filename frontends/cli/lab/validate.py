"""`hvc cluster test`: run the checks in `orchestrator.validation` and write a report."""

import asyncio
import json
import time
from pathlib import Path
from typing import TYPE_CHECKING

import click

from frontends.cli.terminal.groups import SuggestingGroup
from frontends.cli.terminal.operations import add_commands
from frontends.cli.terminal.options import LabSelector, lab_options
from frontends.cli.terminal.reports import MarkupPath, write_report
from model.errors import Exit, find
from orchestrator.safe_output import echo, styled

if TYPE_CHECKING:
    from orchestrator.validation.report import ValidationResult, ValidationRun

_COLOURS = {"Success": "green", "Warning": "yellow", "Failed": "red", "Not applicable": "bright_black"}


@click.group(cls=SuggestingGroup)
def cluster() -> None:
    """Validate a cluster or bare hosts, like Test-Cluster."""


@cluster.command()
@click.option("--include", multiple=True, metavar="TEST", help="Run only this category or test (repeatable).")
@click.option("--ignore", multiple=True, metavar="TEST", help="Skip this category or test (repeatable).")
@click.option("--report", type=MarkupPath(), metavar="FILE", help="Path of the HTML report.")
@click.option("--list", "only_list", is_flag=True, help="List the tests without running them.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@lab_options
def test(
    include: tuple[str, ...],
    ignore: tuple[str, ...],
    report: Path | None,
    only_list: bool,
    as_json: bool,
    selector: LabSelector,
) -> int:
    """Validate the inventory, configuration, VMs, networks, storage and system.

    Storage tests use temporary LUNs and their own sessions, so disks in use are not touched. By default, the HTML
    report is written to the lab's directory. Exits with status 1 if a test fails; warnings do not count.

    \b
    hvc cluster test
    hvc cluster test --include Storage --json
    """
    from orchestrator.validation import run
    from orchestrator.validation.report import as_json as document

    known = run.names()
    chosen = run.select([find("test", name, known) for name in include], [find("test", name, known) for name in ignore])
    if only_list:
        for chosen_test in chosen:
            click.echo(f"{chosen_test.category.value:<22} {chosen_test.name}")
        return Exit.OK
    driver = selector.driver()
    found = asyncio.run(run.validate(driver, chosen, _quiet if as_json else _print_finding))
    path = report or _default_report_path(selector)
    if path is not None:
        _write(found, path)
    if as_json:
        click.echo(json.dumps(document(found), indent=2))
    else:
        _print_summary(found, "The hosts have" if driver.definition.bare else "The cluster has")
    return Exit.OK if found.passed else Exit.FAILED


def _default_report_path(selector: LabSelector) -> Path | None:
    """Return a report path in the lab's directory, with a Windows-style file name, or None for a Compose lab."""
    if not selector.is_local:
        return None
    stamp = time.strftime("%Y.%m.%d At %H.%M.%S", time.gmtime())
    return selector.directory().path / "reports" / f"Validation Report {stamp}.html"


def _write(found: ValidationRun, path: Path) -> None:
    from orchestrator.validation.html_report import render

    write_report(path, render(found))
    click.echo(f"report: {path}", err=True)


def _quiet(_: ValidationResult) -> None:
    """Print nothing while the tests run."""


def _print_finding(finding: ValidationResult) -> None:
    from orchestrator.validation.report import problems

    outcome = finding.outcome.value
    echo(styled(f"{outcome:<14}", fg=_COLOURS[outcome]), f"  {finding.category.value:<22} {finding.name}")
    for _, line in problems([finding]):
        click.echo(f"{'':16}{line.outcome.value.lower()}: {line.text}")


def _print_summary(found: ValidationRun, subject: str) -> None:
    from orchestrator.validation.report import CheckStatus

    counts = ", ".join(f"{found.count(outcome)} {outcome.value.lower()}" for outcome in CheckStatus)
    verdict = styled("passed", fg="green") if found.passed else styled("failed", fg="red", bold=True)
    echo(f"{subject} ", verdict, f" validation: {counts}.")


add_commands(cluster)
