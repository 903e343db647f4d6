"""Formats an assessment for a terminal. The length of the text does not grow with the size of the cluster."""

import textwrap
from collections.abc import Iterable, Iterator
from typing import Final

from rich.cells import cell_len, set_cell_size

from model.formats.counts import count

from . import availability_text
from .availability import Availability
from .headline import headline, scope_note
from .result import Assessment, Verdict, VmFate
from .rows import MEANINGS, CaseRow, Rows, already_down, problems_of, rows_of, times_of

MAX_NAMES: Final = 6
_COLUMNS: Final = "{:<21} {:>10} {:>10} {:>14}"
_HEADINGS: Final = ("Verdict", "VMs down", "Restarted", "Downtime")


def format_table(assessment: Assessment, width: int = 100) -> str:
    """Return the headline, the rows and the unconfirmed assumptions, in `width` columns (80 or more)."""
    rows = rows_of(assessment)
    size = f"{count(assessment.hosts, 'host')} and {count(assessment.vms, 'VM')}"
    label_width = width - len(_COLUMNS.format(*_HEADINGS)) - 1
    lines = _wrapped([f"{assessment.cluster} ({assessment.profile}, {size})", headline(assessment)], width)
    lines += _wrapped([scope_note(assessment), already_down(assessment)], width)
    lines += ["", f"{'Failure':<{label_width}} {_COLUMNS.format(*_HEADINGS)}", "-" * width]
    first_unavoidable = next((row for row in rows.shown if row.unavoidable), None)
    for row in rows.shown:
        lines += ["", "No cluster survives these:"] * (row is first_unavoidable)
        first, *more = _wrapped([row.label], label_width, rest="  ")
        lines += [f"{set_cell_size(first, max(label_width, cell_len(first)))} {_COLUMNS.format(*_cells(row))}", *more]
        lines += _wrapped(_details(row, rows), width, " " * 4, " " * 6)
    verdicts = {row.result.verdict for row in rows.shown}
    legend = [f"{verdict.capitalize()}: {MEANINGS[verdict]}" for verdict in Verdict if verdict in verdicts]
    lines += ["", *_wrapped([rows.omitted, *legend], width, rest="  ")]
    if rows.footnotes:
        notes = (f"[{number}] {text}" for text, number in rows.footnotes.items())
        lines += ["", "Unconfirmed assumptions (*)", *_wrapped(notes, width, rest=" " * 4)]
    return "\n".join(line.rstrip() for line in lines)


def format_availability(availability: Availability, width: int = 100) -> str:
    """Return the expected downtime per year, with its rates and what it leaves out."""
    lines = [availability_text.TITLE, *_wrapped([availability_text.summary(availability)], width), ""]
    if rows := availability_text.rows(availability):
        cells = [availability_text.HEADINGS, *rows]
        widths = [max(map(len, column)) for column in zip(*cells, strict=True)]
        lines += ["  ".join(map(str.ljust, row, widths, strict=True)).rstrip() for row in cells] + [""]
    return "\n".join(lines + _wrapped(availability_text.caveats(availability), width, "- ", "  "))


def format_assumptions(assessment: Assessment, width: int = 100) -> str:
    """Return the general assumptions as a list with a heading."""
    return "\n".join(["Assumptions", *_wrapped(assessment.assumptions, width, "- ", "  ")])


def _cells(row: CaseRow) -> tuple[str, str, str, str]:
    verdict = row.result.verdict.value + "*" * bool(row.assumptions)
    if row.missing:
        return verdict, "?", "?", "?"
    return verdict, row.span(VmFate.DOWN), row.span(VmFate.RESTARTED), row.downtime()


def _details(row: CaseRow, rows: Rows) -> Iterator[str]:
    yield from problems_of(row, MAX_NAMES)
    if row.result.survives:
        yield from times_of(row)
    if row.assumptions:
        numbers = sorted(rows.footnotes[text] for text in row.assumptions)
        yield "* Assumes " + ", ".join(f"[{number}]" for number in numbers)


def _wrapped(texts: Iterable[str], width: int, first: str = "", rest: str = "") -> list[str]:
    """Wrap each text. One with double-width characters gets fewer characters per line."""
    lines: list[str] = []
    for text in filter(None, texts):
        characters = width * len(text) // max(len(text), cell_len(text))
        lines += textwrap.wrap(text, characters, initial_indent=first, subsequent_indent=rest, break_on_hyphens=False)
    return lines
