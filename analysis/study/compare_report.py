"""Formats the topology comparison as Markdown tables, JSON and a plot."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from .compare import DISK_FAULTS, Cell, FaultCase, ServiceTopology
from .compare_years import HOST_FAULTS, SHORT_S, Cells, noticed_incidents
from .monte_carlo import Estimate, nines
from .plot import saved_figure, stacked_bars
from .report import INTERVALS, format_nines, format_number, table
from .study_file import RatesFile

NO_OUTAGE, RECOVERS, NEEDS_REPAIR, LOST = "#f4f4f4", "#9ecae1", "#f2b488", "#d55e00"
ORIGINS: Final = {
    "host": HOST_FAULTS,
    "VM or application": frozenset({FaultCase.VM_CRASHED, FaultCase.GUEST_HANGS, FaultCase.APP_CRASHED}),
    "array": frozenset({FaultCase.ARRAY_KILLED}),
    "VM disk": DISK_FAULTS - {FaultCase.VIRUS},
    "virus": frozenset({FaultCase.VIRUS}),
}
"""Faults grouped by legend entry."""


def draw(cells: Cells, estimates: Mapping[ServiceTopology, Estimate], file: Path) -> None:
    """Save the plot, including yearly downtime if there are estimates. Raises PlottingUnavailable or OSError."""
    with saved_figure(file, (13 if estimates else 8, 4.8)) as figure:
        grid = figure.add_gridspec(1, 2 if estimates else 1, width_ratios=(3, 2) if estimates else None)
        _draw_grid(figure.add_subplot(grid[0, 0]), cells)
        if estimates:
            axes = figure.add_subplot(grid[0, 1])
            parts = {
                name: [
                    sum(estimate.minutes_by_cause[fault.value] for fault in faults) for estimate in estimates.values()
                ]
                for name, faults in ORIGINS.items()
            }
            names = [_two_line_label(topology) for topology in estimates]
            stacked_bars(axes, names, parts, [estimate.minutes_per_year for estimate in estimates.values()])
            axes.legend(loc="center right", title="cause")  # next to the short bars
            axes.set_xlabel("service downtime, minutes per year (error bar: 95 % interval)")


def _two_line_label(topology: ServiceTopology) -> str:
    return topology.value.replace(" on ", "\non ")


def _colour_and_label(cell: Cell) -> tuple[str, str]:
    if cell.downtime_s is None:
        return (LOST, "until repaired,\nloses data") if cell.lost else (NEEDS_REPAIR, "until repaired")
    return (RECOVERS, f"{cell.downtime_s:.0f} s") if cell.downtime_s >= SHORT_S else (NO_OUTAGE, "no outage")


def _draw_grid(axes: Any, cells: Cells) -> None:
    for row, fault in enumerate(FaultCase):
        for column, topology in enumerate(ServiceTopology):
            colour, label = _colour_and_label(cells[fault, topology])
            axes.barh(row, 1, left=column - 0.5, height=1, color=colour, edgecolor="white", linewidth=1.5)
            axes.text(column, row, label, ha="center", va="center", fontsize=7)
    axes.set_xticks(
        range(len(ServiceTopology)), [_two_line_label(topology) for topology in ServiceTopology], fontsize=7.5
    )
    axes.set_yticks(range(len(FaultCase)), [fault.value for fault in FaultCase])
    axes.set_xlim(-0.5, len(ServiceTopology) - 0.5)
    axes.set_ylim(len(FaultCase) - 0.5, -0.5)
    axes.xaxis.tick_top()
    axes.tick_params(length=0)
    axes.set_frame_on(False)
    axes.set_xlabel("downtime seen by a client")


TABLE_MARKS: Final = ("<!-- comparison: written by hvc study compare --into -->", "<!-- end of comparison -->")
YEARS_MARKS: Final = ("<!-- years: written by hvc study compare --rates --into -->", "<!-- end of years -->")


def format_cell(cell: Cell) -> str:
    """Return the text of a table cell."""
    downtime = (
        "until repaired"
        if cell.downtime_s is None
        else f"{cell.downtime_s:.0f} s"
        if cell.downtime_s >= SHORT_S
        else "no outage"
    )
    return f"{downtime}, loses writes since the checkpoint" if cell.lost else downtime


def cells_text(cells: Cells) -> str:
    """Return the fault-by-topology table in Markdown."""
    lines = [
        f"| | {' | '.join(topology.value for topology in ServiceTopology)} |",
        "|---|" + "---|" * len(ServiceTopology),
    ]
    for fault in FaultCase:
        row = " | ".join(format_cell(cells[fault, topology]) for topology in ServiceTopology)
        lines.append(f"| {fault.value} | {row} |")
    return "\n".join(lines) + "\n"


def years_text(rates_file: RatesFile, estimates: Mapping[ServiceTopology, Estimate]) -> str:
    """Return Markdown tables of availability and of downtime by cause."""
    rows = []
    for topology, estimate in estimates.items():
        u, minutes = estimate.unavailability, estimate.minutes_per_year
        rows.append(
            [
                topology.value,
                f"{100 * (1 - u.mean):.3f} %",
                format_nines(u),
                f"{minutes.mean:.0f} ({minutes.low:.0f} to {minutes.high:.0f})",
                f"{noticed_incidents(estimate):.1f}",
            ]
        )
    head = ["", "availability", "nines (95 %)", "downtime, min per year (95 %)", "incidents per year"]
    by_case = [
        [fault.value, *(format_number(estimate.minutes_by_cause[fault.value]) for estimate in estimates.values())]
        for fault in FaultCase
    ]
    parts = [
        f"{rates_file.years:g} simulated years per topology, seed {rates_file.seed}. {INTERVALS}",
        table(head, rows, markdown=True),
        "Downtime in minutes per year, by cause:",
        table(["", *(topology.value for topology in estimates)], by_case, markdown=True),
    ]
    return "\n\n".join(parts) + "\n"


def cells_json(cells: Cells) -> list[dict[str, object]]:
    """Return one row per cell. `away_s` is None if the service needs a manual repair."""
    return [
        {"fault": fault.value, "topology": topology.name.lower(), "away_s": cell.downtime_s, "lost": cell.lost}
        for (fault, topology), cell in cells.items()
    ]


def years_json(estimates: Mapping[ServiceTopology, Estimate]) -> list[dict[str, object]]:
    """Return one row per topology."""
    return [
        {
            "topology": topology.name.lower(),
            "availability": 1 - estimate.unavailability.mean,
            "nines": nines(estimate.unavailability.mean),
            "downtime_min_a_year": estimate.minutes_per_year.mean,
            "downtime_min_a_year_95": [estimate.minutes_per_year.low, estimate.minutes_per_year.high],
            "incidents_a_year": noticed_incidents(estimate),
            "downtime_min_a_year_by_fault": dict(estimate.minutes_by_cause),
        }
        for topology, estimate in estimates.items()
    ]
