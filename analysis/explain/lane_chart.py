"""Draws lanes on a time axis, as SVG without scripts. It needs matplotlib, an optional dependency."""

import importlib
import io
import re
import warnings
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from html import escape
from typing import Any, Final, TypeAlias

WIDTH_INCHES: Final = 9.6
LANE_INCHES: Final = 0.42
MAX_NAME: Final = 24
MAX_BAR_LABEL: Final = 110
CHARACTER_WIDTH: Final = 0.009
"""The share of the time axis that one character of a label needs."""
EFFECT, PLAIN, GREY = "#d55e00", "#2b8ac6", "#8a8a8a"
"""Colours that are distinct for colour-blind readers, on both a light and a dark page."""
_Span: TypeAlias = tuple[datetime, datetime]
_SETTINGS: Final = {"svg.fonttype": "none", "svg.hashsalt": "hvcluster", "font.size": 9, "text.parse_math": False}
_NO_METADATA: Final = dict.fromkeys(("Creator", "Date", "Format", "Type"))


@dataclass(frozen=True, slots=True)
class Mark:
    """A numbered instant. `text` is its tooltip, and `link` the fragment to which a click leads."""

    at: datetime
    number: int
    text: str
    link: str
    is_effect: bool


@dataclass(frozen=True, slots=True)
class Lane:
    """A row of the chart, with marks in time order or with a bar. All times are clock readings, without a zone."""

    name: str
    marks: Sequence[Mark] = ()
    bar: _Span | None = None
    bar_label: str = ""


def draw(title: str, lanes: Sequence[Lane], period: _Span, shaded: _Span | None) -> str:
    """Return an <svg> element that shows `period`, with the part `shaded` highlighted. Screen readers read `title`."""
    margin = max((period[1] - period[0]) * 0.04, timedelta(seconds=1))
    start, end = period[0] - margin, period[1] + margin
    tooltips: list[str] = []
    output = io.StringIO()
    with importlib.import_module("matplotlib").rc_context(_SETTINGS), warnings.catch_warnings():
        warnings.filterwarnings("ignore", "Glyph|Matplotlib currently does not support")  # the browser has the fonts
        size = (WIDTH_INCHES, LANE_INCHES * (len(lanes) + 1))
        figure = importlib.import_module("matplotlib.figure").Figure(figsize=size, layout="constrained")
        axes = figure.add_subplot(xlim=(start, end), ylim=(len(lanes) - 0.5, -0.8))
        _draw_axes(axes, lanes)
        if shaded:
            axes.axvspan(*shaded, color=EFFECT, alpha=0.15, linewidth=6)
        for row, lane in enumerate(lanes):
            if lane.bar:
                axes.plot(lane.bar, (row, row), color=GREY, linewidth=5, alpha=0.6)
                _label(axes, _shortened(lane.bar_label, MAX_BAR_LABEL), period[0], row)
            for marks in _neighbours(lane.marks, (end - start) * CHARACTER_WIDTH):
                _draw_marks(axes, marks, row, f"tooltip{len(tooltips)}")
                tooltips.append(_tooltip(marks))
        figure.savefig(output, format="svg", transparent=True, metadata=_NO_METADATA)
    head, _, content = output.getvalue().partition("<svg")[2].partition(">")
    content = re.sub(r'<g id="tooltip(\d+)">', lambda found: f"<g><title>{tooltips[int(found[1])]}</title>", content)
    content = re.sub(r'<g id="\w+">', "<g>", content)  # each chart of a page would have the same ids
    (view,) = re.findall(r'viewBox="[^"]*"', head)
    return f'<svg {view} role="group" aria-label="{escape(title)}">{content}'


def _draw_axes(axes: Any, lanes: Sequence[Lane]) -> None:
    dates = importlib.import_module("matplotlib.dates")
    locator = dates.AutoDateLocator(minticks=4, maxticks=10)
    formats = ["%Y", "%b %Y", "%d %b", "%H:%M", "%H:%M", "%H:%M:%S"]
    first_of_unit = ["%Y", "%b %Y", "%d %b", "%d %b", "%H:%M", "%H:%M:%S"]
    axes.xaxis.set_major_locator(locator)
    axes.xaxis.set_major_formatter(dates.ConciseDateFormatter(locator, None, formats, None, first_of_unit, False))
    axes.set_yticks(range(len(lanes)), [_shortened(lane.name, MAX_NAME) for lane in lanes])
    axes.tick_params(length=0, pad=8)
    axes.grid(color=GREY, alpha=0.3)
    axes.set_axisbelow(True)
    axes.spines[:].set_visible(False)


def _neighbours(marks: Sequence[Mark], character: timedelta) -> Iterator[list[Mark]]:
    """Group the marks whose labels would overlap, if each `character` is that wide."""
    group: list[Mark] = []
    for mark in marks:
        if group and mark.at - group[0].at > character * (len(_numbers(group)) + 1):
            yield group
            group = []
        group.append(mark)
    if group:
        yield group


def _numbers(marks: Sequence[Mark]) -> str:
    return ", ".join(str(mark.number) for mark in marks) if len(marks) <= 3 else f"{marks[0].number}…{marks[-1].number}"


def _shortened(text: str, length: int) -> str:
    return text if len(text) <= length else f"{text[: length - 1]}…"


def _draw_marks(axes: Any, marks: Sequence[Mark], row: int, gid: str) -> None:
    _label(axes, _numbers(marks), marks[0].at, row, gid=gid, url=marks[0].link)
    for is_effect, marker, colour in ((False, "o", PLAIN), (True, "D", EFFECT)):
        if times := [mark.at for mark in marks if mark.is_effect is is_effect]:
            axes.plot(times, [row] * len(times), marker, color=colour, markersize=6, gid=gid)


def _label(axes: Any, text: str, at: datetime, row: int, **more: str) -> None:
    axes.annotate(text, (at, row), (-3, 7), textcoords="offset points", fontsize=8, **more)


def _tooltip(marks: Sequence[Mark], limit: int = 8) -> str:
    lines = [f"{mark.number}. {mark.text}" for mark in marks[:limit]]
    more = [f"and {len(marks) - limit} more"] if len(marks) > limit else []
    return escape("\n".join((*lines, *more)))
