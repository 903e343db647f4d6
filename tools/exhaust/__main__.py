"""Check every order of events in a tiny lab, starting when a VM's owner is lost."""

import json
import sys
import time
from collections.abc import Callable
from dataclasses import fields
from typing import Any

import click

from frontends.cli.terminal import status_line
from frontends.cli.terminal.options import FiniteRange
from model.formats.suggestions import suggest
from model.values import replace

from .bounds import BOUNDS, Bound, start
from .search import Limits, Search, SearchReport
from .steps import FaultBudget


def _fault_options[F: Callable[..., Any]](function: F) -> F:
    """Add an option for each kind of fault, to override a configuration's fault limit."""
    for fault in reversed(fields(FaultBudget)):
        text = f"Override the configuration's limit on {fault.name} (see above)."
        function = click.option(f"--{fault.name}", type=click.IntRange(0, 9), metavar="N", help=text)(function)
    return function


@click.command()
@click.argument("names", nargs=-1, metavar="[CONFIGURATION]...")
@click.option("--list", "only_list", is_flag=True, help="List the search configurations and exit.")
@click.option(
    "--states",
    type=click.IntRange(min=0),
    default=20_000,
    show_default=True,
    metavar="N",
    help="Stop after N states; 0 for no limit.",
)
@click.option("--depth", type=click.IntRange(min=0), default=0, metavar="N", help="Stop at a depth of N events.")
@click.option(
    "--seconds",
    type=FiniteRange(0, 60, min_open=True),
    metavar="S",
    help="How many virtual seconds to explore after the VM's owner fails.",
)
@_fault_options
@click.option("--json", "as_json", is_flag=True, help="Print one line of JSON per configuration, then a summary.")
def main(
    names: tuple[str, ...],
    only_list: bool,
    states: int,
    depth: int,
    seconds: float | None,
    as_json: bool,
    **budgets: int | None,
) -> None:
    """Check every possible order of events in a tiny lab.

    Each search configuration defines a tiny lab and limits the number of node crashes, message losses, node starts and
    node thaws. By default, all configurations are searched.

    The search is breadth-first. A state consists of the memory and disks of all nodes, the messages in
    flight, the array and the time. Any message in flight may arrive next; time advances only when no messages are in
    flight. Exits with status 1 if an invariant is violated.

    \b
    python -m tools.exhaust --list
    python -m tools.exhaust nodes-crash witness-frozen
    python -m tools.exhaust nodes-loss --losses 2 --states 0     may take hours
    """
    known = {bound.name: bound for bound in BOUNDS}
    for name in names:
        if name not in known:
            raise click.UsageError(f"unknown configuration {name!r}; {suggest(name, known) or '--list shows them all'}")
    overrides = {name: count for name, count in budgets.items() if count is not None}
    bounds = [
        replace(bound, faults=replace(bound.faults, **overrides), seconds=seconds or bound.seconds)
        for bound in [known[name] for name in names] or BOUNDS
    ]
    if only_list:
        for bound in bounds:
            print(f"{bound.name:17} {bound.why}; {bound.seconds:g} virtual seconds")
        return
    if not as_json:
        print(f"{'configuration':17}{'states':>9}{'transitions':>13}{'depth':>7}{'ends':>7}{'s':>8}  result")
    reports = [_search(bound, states, depth, as_json=as_json) for bound in bounds]
    broken = [report.name for report in reports if not report.ok]
    complete = sum(not report.cut_off and report.ok for report in reports)
    total = {"bounds": len(reports), "complete": complete, "broken": broken, "states": sum(r.states for r in reports)}
    print(json.dumps(total))
    sys.exit(1 if broken else 0)


def _search(bound: Bound, states: int, depth: int, *, as_json: bool) -> SearchReport:
    began = time.perf_counter()
    world, until = start(bound)
    search = Search(bound.name, world, bound.faults, Limits(until, states, depth))
    report = search.run(_progress if sys.stderr.isatty() else lambda _: None)
    took = time.perf_counter() - began
    if as_json:
        print(json.dumps(_report_json(report, took)), flush=True)
        return report
    r = report
    print(f"{r.name:17}{r.states:9}{r.transitions:13}{r.depth:7}{r.ends:7}{took:8.1f}  {_format_result(r)}", flush=True)
    for line in r.counterexample:
        print(f"  {line}")
    return report


def _progress(report: SearchReport) -> None:
    text = f"{report.name}: depth {report.depth}, {report.states} states, {report.transitions} transitions"
    status_line.show(text)


def _format_result(report: SearchReport) -> str:
    if report.broken:
        return f"FAILED: {report.broken}"
    verdict = (
        f"no violation found, but the search stopped at {report.cut_off}" if report.cut_off else "passed, complete"
    )
    return f"{verdict}; end states with a new owner: {report.served}, with a fenced write: {report.refused}"


def _report_json(report: SearchReport, took_s: float) -> dict[str, Any]:
    return {
        "bound": report.name,
        "states": report.states,
        "transitions": report.transitions,
        "depth": report.depth,
        "ends": report.ends,
        "served": report.served,
        "refused": report.refused,
        "complete": not report.cut_off and report.ok,
        "cut_off": report.cut_off,
        "broken": report.broken,
        "story": report.counterexample,
        "wall_s": round(took_s, 2),
    }


if __name__ == "__main__":
    main()
