"""Shows the comparison as tables, as JSON and as a picture: each fault on each topology, and downtime over years.

Adds words, columns and colours only. Every figure comes from the cells that were played, and from the years. `report`
loads the drawing library.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from .compare import ON_DISK, Cell, Topology, Trouble
from .compare_years import OF_HOSTS, SHORT_S, Cells, Outlook
from .report import figure, nines_in_words, picture, stacked, table
from .study import REPLICATIONS, nines
from .study_file import Question

GOES_ON, BACK, MENDED, LOST = "#f4f4f4", "#9ecae1", "#f2b488", "#d55e00"
ORIGINS: Final = {
    "a host": OF_HOSTS,
    "the memory of a VM": frozenset({Trouble.VM_CRASHED, Trouble.GUEST_HANGS, Trouble.APP_CRASHED}),
    "the array": frozenset({Trouble.ARRAY_KILLED}),
    "the disk of a VM": ON_DISK - {Trouble.VIRUS},
    "a virus": frozenset({Trouble.VIRUS}),
}
"""Where the faults are, as the legend says it."""


def draw(cells: Cells, outlooks: Sequence[Outlook], file: Path) -> None:
    """Write the picture; without years it has one half. Raises NoPlots and OSError."""
    with picture(file, (13 if outlooks else 8, 4.8)) as figure:
        grid = figure.add_gridspec(1, 2 if outlooks else 1, width_ratios=(3, 2) if outlooks else None)
        _cells(figure.add_subplot(grid[0, 0]), cells)
        if outlooks:
            axes = figure.add_subplot(grid[0, 1])
            parts = {
                name: [sum(outlook.minutes_by_trouble[trouble] for trouble in troubles) for outlook in outlooks]
                for name, troubles in ORIGINS.items()
            }
            names = [_short(outlook.topology) for outlook in outlooks]
            stacked(axes, names, parts, [outlook.minutes_a_year for outlook in outlooks])
            axes.legend(loc="center right", title="begun by")  # beside the short bars
            axes.set_xlabel("downtime of the service, minutes a year (bar: 95 % interval)")


def _short(topology: Topology) -> str:
    """The name of a topology on two lines."""
    return topology.value.replace(" on ", "\non ")


def _look(cell: Cell) -> tuple[str, str]:
    """Colour and words of a cell."""
    if cell.away_s is None:
        return (LOST, "until mended,\nloses data") if cell.lost else (MENDED, "until mended")
    return (BACK, f"{cell.away_s:.0f} s") if cell.away_s >= SHORT_S else (GOES_ON, "goes on")


def _cells(axes: Any, cells: Cells) -> None:
    """A field for each fault and topology."""
    for row, trouble in enumerate(Trouble):
        for column, topology in enumerate(Topology):
            colour, words = _look(cells[trouble, topology])
            axes.barh(row, 1, left=column - 0.5, height=1, color=colour, edgecolor="white", linewidth=1.5)
            axes.text(column, row, words, ha="center", va="center", fontsize=7)
    axes.set_xticks(range(len(Topology)), [_short(topology) for topology in Topology], fontsize=7.5)
    axes.set_yticks(range(len(Trouble)), [trouble.value for trouble in Trouble])
    axes.set_xlim(-0.5, len(Topology) - 0.5)
    axes.set_ylim(len(Trouble) - 0.5, -0.5)
    axes.xaxis.tick_top()
    axes.tick_params(length=0)
    axes.set_frame_on(False)
    axes.set_xlabel("how long a client is not served")


TABLE_MARKS: Final = ("<!-- comparison: written by hvc study compare --into -->", "<!-- end of comparison -->")
YEARS_MARKS: Final = ("<!-- years: written by hvc study compare --rates --into -->", "<!-- end of years -->")


def said(cell: Cell) -> str:
    """A cell in words."""
    away = "until mended" if cell.away_s is None else f"{cell.away_s:.0f} s" if cell.away_s >= SHORT_S else "goes on"
    return f"{away}, loses what came after the checkpoint" if cell.lost else away


def cells_text(cells: Cells) -> str:
    """Every fault against every topology."""
    lines = [f"| | {' | '.join(topology.value for topology in Topology)} |", "|---|" + "---|" * len(Topology)]
    for trouble in Trouble:
        row = " | ".join(said(cells[trouble, topology]) for topology in Topology)
        lines.append(f"| {trouble.value} | {row} |")
    return "\n".join(lines) + "\n"


def years_text(question: Question, outlooks: Sequence[Outlook]) -> str:
    """Availability of each topology, and what began the downtime."""
    rows = []
    for outlook in outlooks:
        u, minutes = outlook.unavailability, outlook.minutes_a_year
        rows.append(
            [
                outlook.topology.value,
                f"{100 * (1 - u.mean):.3f} %",
                nines_in_words(u),
                f"{minutes.mean:.0f} ({minutes.low:.0f} to {minutes.high:.0f})",
                f"{outlook.incidents_a_year:.1f}",
            ]
        )
    head = ["", "availability", "nines (95 %)", "downtime, min a year (95 %)", "incidents a year"]
    by_trouble = [
        [trouble.value, *(figure(outlook.minutes_by_trouble[trouble]) for outlook in outlooks)] for trouble in Trouble
    ]
    parts = [
        f"{question.years:g} virtual years for each, seed {question.seed}; intervals: 95 %, Student's t over "
        f"{REPLICATIONS} independent replications.",
        table(head, rows, markdown=True),
        "Downtime in minutes a year, by what began it:",
        table(["", *(outlook.topology.value for outlook in outlooks)], by_trouble, markdown=True),
    ]
    return "\n\n".join(parts) + "\n"


def cells_json(cells: Cells) -> list[dict[str, object]]:
    """A row for each cell; `away_s` is null until mended."""
    return [
        {"fault": trouble.value, "topology": topology.name.lower(), "away_s": cell.away_s, "lost": cell.lost}
        for (trouble, topology), cell in cells.items()
    ]


def years_json(outlooks: Sequence[Outlook]) -> list[dict[str, object]]:
    """A row for each topology."""
    return [
        {
            "topology": outlook.topology.name.lower(),
            "availability": 1 - outlook.unavailability.mean,
            "nines": nines(outlook.unavailability.mean),
            "downtime_min_a_year": outlook.minutes_a_year.mean,
            "downtime_min_a_year_95": [outlook.minutes_a_year.low, outlook.minutes_a_year.high],
            "incidents_a_year": outlook.incidents_a_year,
            "downtime_min_a_year_by_fault": {
                trouble.value: minutes for trouble, minutes in outlook.minutes_by_trouble.items()
            },
        }
        for outlook in outlooks
    ]
