"""Writes a study's answer as tables, in plain text or Markdown, as one JSON document, and as a picture.

Adds words and columns only; every figure comes from the answer.
"""

from __future__ import annotations

import importlib
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from statistics import fmean
from typing import Any, Final

from .study import REPLICATIONS, Answer, Interval, nines
from .study_file import Study, StudyError
from .years import BINS_S, CAUSES

BIN_NAMES = ("< 1 s", "< 10 s", "< 1 min", "< 5 min", "< 15 min", "< 1 h", "< 4 h", "< 24 h", "longer")
CAUSE_NAMES = {cause: cause.replace("_", " ") for cause in CAUSES}
assert len(BIN_NAMES) == len(BINS_S) + 1
BEGIN, END = "<!-- begin study -->", "<!-- end study -->"

METHOD = (
    f"Intervals: 95 %, Student's t over {REPLICATIONS} independent replications. Figures are those of one VM. An "
    "incident is one time that it did not serve, and belongs to whatever began it; `quorum` is a host's failure after "
    "which another host could have run the VM, but had not the votes."
)


def duration(seconds: float | None) -> str:
    """A duration with two or three figures and the unit that fits."""
    if seconds is None:
        return "-"
    for unit, size in (("d", 86400.0), ("h", 3600.0), ("min", 60.0)):
        if seconds >= 2 * size:
            return f"{seconds / size:.1f} {unit}"
    return f"{seconds:.1f} s"


def nines_in_words(unavailability: Interval) -> str:
    """The nines with their interval."""
    values = (nines(each) for each in (unavailability.mean, unavailability.high, unavailability.low))
    return "{} ({} to {})".format(*("-" if value is None else f"{value:.2f}" for value in values))


def unusable(error: StudyError) -> str:
    """What is wrong with a file, a line for each thing."""
    count = len(error.problems)
    lines = [f"hvc: {error.file} has {count} problem{'s' * (count > 1)}; nothing was run"]
    return "\n".join([*lines, *(f"  {error.file}:{problem}" for problem in error.problems)])


def table(head: Sequence[str], rows: Sequence[Sequence[str]], markdown: bool) -> str:
    """Columns under their heads; the first to the left, the others to the right."""
    if markdown:
        rule = ["---", *["--:"] * (len(head) - 1)]
        return "\n".join("| " + " | ".join(row) + " |" for row in (head, rule, *rows))
    widths = [max(len(row[at]) for row in (head, *rows)) for at in range(len(head))]
    lines = [
        "  ".join(cell.rjust(widths[at]) if at else cell.ljust(widths[at]) for at, cell in enumerate(row))
        for row in (head, ["-" * width for width in widths], *rows)
    ]
    return "\n".join(line.rstrip() for line in lines)


def _main_rows(answers: Sequence[Answer]) -> list[list[str]]:
    rows = []
    for answer in answers:
        u, minutes = answer.unavailability, answer.minutes_a_year
        rows.append(
            [
                answer.topology.name,
                f"{100 * (1 - u.mean):.4f} %",
                nines_in_words(u),
                f"{minutes.mean:.1f} ({minutes.low:.1f} to {minutes.high:.1f})",
                f"{answer.incidents_a_year.mean:.2f}",
                duration(answer.mean_incident_s),
                duration(answer.longest_s) if answer.longest_s else "-",
            ]
        )
    return rows


def figure(value: float) -> str:
    """A number in a table, where nothing at all looks different from very little."""
    if not value:
        return "-"
    return f"{value:.2f}" if value >= 0.005 else f"{value:.4f}" if value >= 0.00005 else "< 0.0001"


def _histogram_rows(answers: Sequence[Answer]) -> list[list[str]]:
    bins = range(len(BIN_NAMES))
    return [
        [answer.topology.name, *(figure(sum(answer.histogram[cause][at] for cause in CAUSES)) for at in bins)]
        for answer in answers
    ]


def _measured_rows(answers: Sequence[Answer]) -> list[list[str]]:
    return [
        [
            f"{answer.topology.name}: {situation}",
            str(len(times)),
            f"{min(times):.1f}",
            f"{fmean(times):.1f}",
            f"{max(times):.1f}",
        ]
        for answer in answers
        for situation, times in answer.samples.items()
    ]


def text(study: Study, answers: Sequence[Answer], *, markdown: bool = False, measured: bool = True) -> str:
    """Everything there is to say, a table for each question."""
    years = f"{study.years:g} virtual years for each topology, seed {study.seed}"
    causes = [
        [answer.topology.name, *(figure(answer.minutes_by_cause[cause]) for cause in CAUSES)] for answer in answers
    ]
    head = ["topology", "availability", "nines (95 %)", "downtime, min a year (95 %)", "incidents a year", "each"]
    parts = [
        f"{study.name}: {study.why}" if not markdown else "",
        f"{years}. {METHOD}",
        table([*head, "longest"], _main_rows(answers), markdown),
        "Downtime in minutes a year, by cause:",
        table(["topology", *CAUSE_NAMES.values()], causes, markdown),
        "Incidents a year, by duration:",
        table(["topology", *BIN_NAMES], _histogram_rows(answers), markdown),
    ]
    if measured:
        parts.append("Measured with the real cores in the simulator, in seconds:")
        parts.append(table(["situation", "samples", "least", "mean", "most"], _measured_rows(answers), markdown))
    substituted = sum(answer.substituted for answer in answers)
    if substituted:
        parts.append(f"{substituted} waiting times came from the nearest situation that was measured.")
    return "\n\n".join(part for part in parts if part) + "\n"


def into(document: str, tables: str, marks: tuple[str, str] = (BEGIN, END)) -> str:
    """A document with everything between its two marks replaced. Raises ValueError when it has not both, in order."""
    begin, end = marks
    before, found, rest = document.partition(begin)
    _, found_end, after = rest.partition(end)
    if not (found and found_end):
        raise ValueError(f"the lines {begin} and {end} are not both in it")
    return f"{before}{begin}\n\n{tables}\n{end}{after}"


def as_json(study: Study, answers: Sequence[Answer]) -> dict[str, object]:
    """The same for programs; durations in seconds, rates per year and VM."""
    return {
        "study": study.name,
        "years": study.years,
        "seed": study.seed,
        "replications": REPLICATIONS,
        "bins_s": list(BINS_S),
        "topologies": [_topology(answer) for answer in answers],
    }


def _topology(answer: Answer) -> dict[str, object]:
    u, minutes, incidents = answer.unavailability, answer.minutes_a_year, answer.incidents_a_year
    return {
        "name": answer.topology.name,
        "hosts": answer.topology.hosts,
        "witness": answer.topology.witness,
        "dynamic_quorum": answer.topology.properties.dynamic_quorum,
        "availability": 1 - u.mean,
        "availability_95": [1 - u.high, 1 - u.low],
        "nines": nines(u.mean),
        "nines_95": [nines(u.high), nines(u.low)],
        "downtime_min_a_year": minutes.mean,
        "downtime_min_a_year_95": [minutes.low, minutes.high],
        "incidents_a_year": incidents.mean,
        "incidents_a_year_95": [incidents.low, incidents.high],
        "mean_incident_s": answer.mean_incident_s,
        "longest_s": answer.longest_s,
        "downtime_min_a_year_by_cause": dict(answer.minutes_by_cause),
        "incidents_a_year_by_cause_and_bin": {cause: list(bins) for cause, bins in answer.histogram.items()},
        "substituted": answer.substituted,
        "measured_s": {str(situation): list(times) for situation, times in answer.samples.items()},
    }


# ----------------------------------------------------------------------------------------------------------------------
# Draws a study's answer: downtime by cause, and how long incidents last, for each topology.
#
# The drawing library is an extra of the package. It is loaded by name only when a picture is asked for, so that nothing
# else needs it.

SUFFIXES: Final = (".svg", ".png")
COLOURS: Final = ("#0072b2", "#d55e00", "#777777", "#cc79a7", "#009e73", "#e69f00")
"""One for each cause; they stay apart for colour-blind readers."""

REMEDY: Final = "install the extra: pip install 'hvcluster[study]', or in this tree: make setup-dev"


class NoPlots(Exception):
    """The library that draws is not there; the text says the remedy."""


def library() -> Any:
    """The drawing library without a screen. Raises NoPlots."""
    try:
        matplotlib = importlib.import_module("matplotlib")
        matplotlib.use("Agg")
        return importlib.import_module("matplotlib.pyplot")
    except ImportError as error:
        raise NoPlots(f"plots need matplotlib ({error}); {REMEDY}") from None


@contextmanager
def picture(file: Path, size: tuple[float, float]) -> Iterator[Any]:
    """A figure of so many inches, written once it is drawn. Raises NoPlots and OSError."""
    plot = library()
    # Text stays text, and no date or random name goes in: one answer, one file.
    with plot.rc_context({"svg.fonttype": "none", "svg.hashsalt": "study", "font.size": 9}):
        figure = plot.figure(figsize=size, layout="constrained")
        try:
            yield figure
            figure.savefig(file, metadata={"Date": None} if file.suffix == ".svg" else None, dpi=130)
        finally:
            plot.close(figure)


def draw(study: Study, answers: Sequence[Answer], file: Path) -> None:
    """Write the picture; the suffix of `file` says in which format. Raises NoPlots and OSError."""
    rows = len(answers)
    with picture(file, (11, 2.2 + 0.75 * rows)) as figure:
        grid = figure.add_gridspec(rows, 2, width_ratios=(3, 2))
        _downtime(figure.add_subplot(grid[:, 0]), answers)
        first = None
        for at, answer in enumerate(answers):
            first = _histogram(figure, grid[at, 1], answer, first, last=at == rows - 1)
        figure.suptitle(f"{study.why}\n{study.years:g} virtual years each, seed {study.seed}", fontsize=10)


def _downtime(axes: Any, answers: Sequence[Answer]) -> None:
    """Downtime a year by cause."""
    parts = {CAUSE_NAMES[cause]: [answer.minutes_by_cause[cause] for answer in answers] for cause in CAUSES}
    stacked(axes, [answer.topology.name for answer in answers], parts, [answer.minutes_a_year for answer in answers])
    axes.set_xlabel("downtime of a VM, minutes a year (bar: 95 % interval)")


def stacked(axes: Any, names: Sequence[str], parts: Mapping[str, Sequence[float]], minutes: Sequence[Interval]) -> None:
    """A bar for each name, of what began the downtime, with the interval of the whole. At most as many as COLOURS."""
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
    axes.legend(loc="lower right", title="begun by")


def _histogram(figure: Any, place: Any, answer: Answer, first: Any, *, last: bool) -> Any:
    """Incidents a year by duration; all topologies share the axes of the first."""
    axes = figure.add_subplot(place, sharex=first, sharey=first)
    heights = [sum(answer.histogram[cause][at] for cause in CAUSES) for at in range(len(BIN_NAMES))]
    axes.bar(BIN_NAMES, heights, color="#444444", width=0.7)
    axes.set_yscale("log")
    axes.text(0.99, 0.78, answer.topology.name, transform=axes.transAxes, fontsize=8, ha="right")
    axes.tick_params(axis="y", labelsize=7)
    axes.tick_params(axis="x", labelrotation=35, labelsize=8, labelbottom=last)
    if last:
        axes.set_xlabel("incidents a year and VM, by downtime per incident")
    return first or axes
