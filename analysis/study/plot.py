"""Plots study results. matplotlib is an optional dependency and is imported only when a plot is requested."""

from __future__ import annotations

import importlib
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from .monte_carlo import Interval
from .report import BIN_NAMES, CAUSE_NAMES
from .study import TopologyResult
from .study_file import Study
from .years import CAUSES

SUFFIXES: Final = (".svg", ".png")
COLOURS: Final = ("#0072b2", "#d55e00", "#777777", "#cc79a7", "#009e73", "#e69f00")
"""One colour per cause, from a palette that is safe for colour-blind readers."""

REMEDY: Final = "install the extra: pip install 'hvcluster[study]'"


class PlottingUnavailable(Exception):
    """matplotlib is not installed. The message explains how to install it."""


def load_pyplot() -> Any:
    """Import and return pyplot with a headless backend. Raises PlottingUnavailable."""
    try:
        matplotlib = importlib.import_module("matplotlib")
        matplotlib.use("Agg")
        return importlib.import_module("matplotlib.pyplot")
    except ImportError as error:
        raise PlottingUnavailable(f"plots need matplotlib ({error}); {REMEDY}") from None


@contextmanager
def saved_figure(file: Path, size: tuple[float, float]) -> Iterator[Any]:
    """Yield a figure of `size` inches and save it on exit. Raises PlottingUnavailable or OSError."""
    plot = load_pyplot()
    # Keep text as text and omit dates and random ids, so that equal results give identical files.
    with plot.rc_context({"svg.fonttype": "none", "svg.hashsalt": "study", "font.size": 9}):
        figure = plot.figure(figsize=size, layout="constrained")
        try:
            yield figure
            figure.savefig(file, metadata={"Date": None} if file.suffix == ".svg" else None, dpi=130)
        finally:
            plot.close(figure)


def draw(study: Study, results: Sequence[TopologyResult], file: Path) -> None:
    """Save the plot in the format given by the suffix of `file`. Raises PlottingUnavailable or OSError."""
    rows = len(results)
    with saved_figure(file, (11, 2.2 + 0.75 * rows)) as figure:
        grid = figure.add_gridspec(rows, 2, width_ratios=(3, 2))
        _downtime(figure.add_subplot(grid[:, 0]), results)
        first = None
        for at, result in enumerate(results):
            first = _histogram(figure, grid[at, 1], result, first, last=at == rows - 1)
        figure.suptitle(f"{study.why}\n{study.years:g} simulated years each, seed {study.seed}", fontsize=10)


def _downtime(axes: Any, results: Sequence[TopologyResult]) -> None:
    parts = {CAUSE_NAMES[cause]: [result.estimate.minutes_by_cause[cause] for result in results] for cause in CAUSES}
    stacked_bars(
        axes,
        [result.topology.name for result in results],
        parts,
        [result.estimate.minutes_per_year for result in results],
    )
    axes.set_xlabel("VM downtime, minutes per year (error bar: 95 % interval)")


def stacked_bars(
    axes: Any, names: Sequence[str], parts: Mapping[str, Sequence[float]], minutes: Sequence[Interval]
) -> None:
    """Draw one bar per name, stacked by cause, with an error bar for the total. Shows up to len(COLOURS) causes."""
    ends = [0.0] * len(names)
    for (part, widths), colour in zip(parts.items(), COLOURS, strict=False):
        axes.barh(names, widths, left=ends, color=colour, label=part, height=0.6)
        ends = [end + width for end, width in zip(ends, widths, strict=True)]
    errors = [[max(0.0, m.mean - m.low) for m in minutes], [m.high - m.mean for m in minutes]]
    axes.errorbar([m.mean for m in minutes], names, xerr=errors, fmt="none", ecolor="black", capsize=3, linewidth=1)
    for m, name in zip(minutes, names, strict=True):
        axes.annotate(f"{m.mean:.0f}", (m.high, name), textcoords="offset points", xytext=(4, -3))
    axes.invert_yaxis()
    axes.margins(x=0.08)
    axes.legend(loc="lower right", title="cause")


def _histogram(figure: Any, place: Any, result: TopologyResult, first: Any, *, last: bool) -> Any:
    """Draw incidents per year by duration, sharing axes with `first`. Return the axes for the next plot to share."""
    axes = figure.add_subplot(place, sharex=first, sharey=first)
    heights = [sum(result.estimate.histogram[cause][at] for cause in CAUSES) for at in range(len(BIN_NAMES))]
    axes.bar(BIN_NAMES, heights, color="#444444", width=0.7)
    axes.set_yscale("log")
    axes.text(0.99, 0.78, result.topology.name, transform=axes.transAxes, fontsize=8, ha="right")
    axes.tick_params(axis="y", labelsize=7)
    axes.tick_params(axis="x", labelrotation=35, labelsize=8, labelbottom=last)
    if last:
        axes.set_xlabel("incidents per VM and year, by duration")
    return first or axes
