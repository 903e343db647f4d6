"""`hvc study compare`, also `hvc sim compare`: which cluster helps against what, played out in the simulator.

Reads arguments and files, prints and writes. `analysis.study.compare` plays the faults,
`analysis.study.compare_years` lets the
years pass.
"""

from __future__ import annotations

import argparse
import json
import os
import sys
from dataclasses import replace
from pathlib import Path
from typing import Final

from analysis.study.compare import Cell, FaultCase, ServiceTopology, measure_cell
from analysis.study.compare_report import TABLE_MARKS, YEARS_MARKS, cells_json, cells_text, draw, years_json, years_text
from analysis.study.compare_years import RATE_NAMES, SHORT_S, estimate_availability
from analysis.study.plot import SUFFIXES, PlottingUnavailable, load_pyplot
from analysis.study.report import format_problems, replace_section
from analysis.study.study_file import MAX_YEARS, RatesFile, StudyError, read_rates
from analysis.study.worker_pool import WorkersLost, parallel_map
from model.formats.diagnostics import TomlSyntaxError, parse_toml

UNTIL_REPAIRED: Final = "until repaired"

DESCRIPTION = """\
Every fault against a single VM, a host cluster, guest clusters, and both: how long a client is not served, and whether
data is lost. With --rates also what that comes to over virtual years, in nines and in minutes a year.
"""

EPILOG: Final = """\
examples:
  hvc study compare                                      the table, in some minutes
  hvc study compare --rates examples/studies/faults.toml  ... and availability over years, at these rates of faults
  hvc study compare --plot out.svg                       ... and a picture (.svg or .png)
  hvc study compare --expect examples/studies/compare.toml        ... and whether each cell is as that file says
  hvc demo both                                          the same on real processes, one story at a time

A file of rates has for each fault the mean hours until it happens, and the mean time until it is mended:
  why = "Which cluster is worth its price?"
  years = 20000
  [rates.host_killed]
  mttf_h = 17532
  mttr_h = 4

A file of expectations has a table for each fault, and in it for each topology the seconds within which the service is
back, or "until repaired":
  ["host killed"]
  none = "until repaired"
  hosts = 20

Exit status 0: played, and as expected; 1: some cell is not, or workers died for good; 2: usage, or a file that cannot
be used. `hvc sim compare` is the same.
"""


def cell_of(part: tuple[FaultCase, ServiceTopology]) -> Cell:
    """One cell, in whatever process this is."""
    trouble, topology = part
    return measure_cell(topology, trouble)


def expectations(path: Path) -> dict[tuple[FaultCase, ServiceTopology], float | None]:
    """What a file says: seconds, or None for a service that waits until somebody mends it. Raises ValueError."""
    try:
        _, document = parse_toml(path.read_bytes())
    except (OSError, TomlSyntaxError) as error:
        raise ValueError(f"{path}: {error}") from None
    found: dict[tuple[FaultCase, ServiceTopology], float | None] = {}
    for trouble in FaultCase:
        row = document.get(trouble.value)
        for topology in ServiceTopology:
            value = row.get(topology.name.lower()) if isinstance(row, dict) else None
            if value != UNTIL_REPAIRED and (not isinstance(value, int | float) or isinstance(value, bool)):
                raise ValueError(
                    f'{path}: ["{trouble.value}"] {topology.name.lower()} is {value!r}; write the seconds within which '
                    f'the service is back, or "{UNTIL_REPAIRED}"'
                )
            found[trouble, topology] = None if value == UNTIL_REPAIRED else float(value)
    return found


def unmet(cell: Cell, within_s: float | None) -> str:
    """Why a cell is not as expected; empty when it is. Back in less than half of the time is not as expected either."""
    if within_s is None:
        return "" if cell.downtime_s is None else f"it was back after {cell.downtime_s:g} s by itself"
    if cell.downtime_s is None:
        return "the service stayed down until it was repaired"
    if cell.downtime_s > within_s:
        return f"it was away for {cell.downtime_s:g} s"
    return (
        "" if cell.downtime_s >= within_s / 2 or within_s <= SHORT_S else f"it was away for {cell.downtime_s:g} s only"
    )


def _parser() -> argparse.ArgumentParser:
    made = argparse.ArgumentParser(
        prog="hvc study compare",
        description=DESCRIPTION,
        epilog=EPILOG,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    made.add_argument("--rates", type=Path, metavar="FILE", help="let virtual years pass, with these rates of faults")
    made.add_argument("--years", type=float, metavar="N", help="virtual years instead of the file's")
    made.add_argument("--expect", type=Path, metavar="FILE", help="compare each cell with this file")
    made.add_argument("--plot", type=Path, metavar="FILE", help="a picture, .svg or .png")
    made.add_argument("--into", type=Path, metavar="FILE", help="write the tables between the marks of this document")
    made.add_argument("--workers", type=int, default=os.cpu_count() or 1, metavar="N", help="processes [all cores]")
    made.add_argument("--json", action="store_true", help="one document for programs")
    return made


def _question(asked: argparse.Namespace) -> RatesFile | None:
    """The rates, if years are to pass. Raises OSError, ValueError, StudyError."""
    if asked.rates is None:
        if asked.years is not None:
            raise ValueError("--years needs --rates FILE: how often things fail; examples/studies/faults.toml is one")
        return None
    question = read_rates(str(asked.rates), asked.rates.read_bytes(), RATE_NAMES)
    if asked.years is None:
        return question
    if not 1 <= asked.years <= MAX_YEARS:
        raise ValueError(f"--years is {asked.years:g}; choose 1 to {MAX_YEARS:g}")
    return replace(question, years=asked.years)


def _check(asked: argparse.Namespace) -> None:
    """Whether everything can be written that is wanted. Raises OSError, ValueError, NoPlots."""
    if not 1 <= asked.workers <= 256:
        raise ValueError(f"--workers is {asked.workers}; from 1 to 256")
    if asked.plot is not None:
        if asked.plot.suffix not in SUFFIXES:
            raise ValueError(f"--plot {asked.plot}: choose a name that ends in {' or '.join(SUFFIXES)}")
        load_pyplot()
    if asked.into is not None:
        document = asked.into.read_text(encoding="utf-8")
        for marks in (TABLE_MARKS, YEARS_MARKS)[: 1 if asked.rates is None else 2]:
            replace_section(document, "", marks)


def main(arguments: list[str] | None = None) -> int:
    """Play every cell, and let the years pass; returns the exit status."""
    parser = _parser()
    asked = parser.parse_args(arguments)
    try:
        _check(asked)
        question = _question(asked)
        expected = expectations(asked.expect) if asked.expect else {}
    except StudyError as error:
        print(format_problems(error), file=sys.stderr)
        return 2
    except OSError as error:
        parser.error(f"{error.filename}: {error.strerror}")
    except (ValueError, PlottingUnavailable) as error:
        parser.error(str(error))
    parts = [(trouble, topology) for trouble in FaultCase for topology in ServiceTopology]
    try:
        cells = dict(
            zip(parts, parallel_map(cell_of, parts, asked.workers, lambda _: None, lambda _: None), strict=True)
        )
        outlooks = estimate_availability(question, cells, asked.workers) if question is not None else {}
    except WorkersLost as error:
        print(f"hvc: {error}", file=sys.stderr)
        return 1
    wrong = [
        f"{trouble.value}, {topology.value}: {why}"
        for (trouble, topology), within_s in expected.items()
        if (why := unmet(cells[trouble, topology], within_s))
    ]
    tables = {TABLE_MARKS: cells_text(cells)}
    if question is not None:
        tables[YEARS_MARKS] = years_text(question, outlooks)
    if asked.json:
        print(json.dumps({"cells": cells_json(cells), "years": years_json(outlooks), "unexpected": wrong}))
    else:
        print("\n".join(tables.values()), end="")
    if asked.plot is not None:
        draw(cells, outlooks, asked.plot)
    if asked.into is not None:
        document = asked.into.read_text(encoding="utf-8")
        for marks, text in tables.items():
            document = replace_section(document, text, marks)
        asked.into.write_text(document, encoding="utf-8")
    for line in wrong:
        print(f"not as expected: {line}", file=sys.stderr)
    return int(bool(wrong))
