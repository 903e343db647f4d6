"""Formats reports as one HTML page without scripts or other files, so that it can be mailed."""

from collections.abc import Iterable, Sequence
from datetime import datetime
from typing import Any, Final, TypeAlias

from model.formats.html_page import report_templates

from . import lane_chart, wording
from .analyse import LogReport
from .document import as_document
from .lane_chart import Lane, Mark
from .logs.records import UNTIMED
from .report import MAX_EVIDENCE

MAX_ROWS: Final = 300
"""The most rows in one table. The page says how many were left out."""
MAX_BACKGROUND_LANES: Final = 4
_Data: TypeAlias = dict[str, Any]


def render(reports: Iterable[LogReport], *, charts: bool = True) -> str:
    """Return a page with each report's incidents, and the causes and timeline of its chosen incident.

    The charts need matplotlib. Without `charts`, the page has only the tables.
    """
    templates = report_templates(__file__)
    templates.filters.update(time=_time, rate=_rate)
    templates.globals.update(
        period=_period, MAX_ROWS=MAX_ROWS, MAX_EVIDENCE=MAX_EVIDENCE, EFFECT=lane_chart.EFFECT, PLAIN=lane_chart.PLAIN
    )
    sections = [_ClusterSection(report, f"log{number}", charts) for number, report in enumerate(reports, 1)]
    return templates.get_template("incidents.html").render(sections=sections)


class _ClusterSection:
    """What the templates show for one cluster. `prefix` keeps its anchors apart from those of other clusters."""

    def __init__(self, report: LogReport, prefix: str, charts: bool) -> None:
        self.document = as_document(report)
        self.first_label = wording.first_label(report)
        self._prefix = prefix
        self._charts = charts
        self._incidents: list[_Data] = self.document["incidents"]
        by_number = {incident["number"]: incident for incident in self._incidents}
        self.chosen = by_number.get(self.document["chosen"])

    def row_anchor(self, incident: _Data) -> str:
        """Return the id of an incident's row. Incidents that repeat share a row."""
        number = incident["repeats"]["first_number"] if incident["repeats"] else incident["number"]
        return f"{self._prefix}-incident{number}"

    def step_anchor(self, number: int) -> str:
        return f"{self._prefix}-step{number}"

    def incident_rows(self) -> list[_Data]:
        """Return the incidents, newest first. The chosen or else the latest incident stands for its repeats."""
        rows = {self.row_anchor(incident): incident for incident in self._incidents}
        if self.chosen:
            rows[self.row_anchor(self.chosen)] = self.chosen
        return sorted(rows.values(), key=lambda incident: -incident["number"])

    def distinct_causes(self) -> list[_Data]:
        causes = list(self.document["causes"])
        if self.chosen:
            causes += self.chosen["also_seen"]
        by_text: dict[str, _Data] = {}
        for cause in causes:
            by_text.setdefault(cause["text"], cause)
        return list(by_text.values())

    def steps_need_dates(self) -> bool:
        """Return False if the incident's heading gives the date of every step."""
        days = {(step["at"] or "")[:10] for step in self.document["steps"]}
        return len(days) > 1 or self.chosen is None

    def overview_chart(self) -> str:
        marks = [self._mark(incident) for incident in self._incidents if incident["start"]]
        lanes = []
        for name, is_serious in (("Serious incidents", True), ("Minor incidents", False)):
            in_lane = [mark for mark in marks if mark.is_effect is is_serious]
            if in_lane:
                lanes.append(Lane(name, in_lane))
        for entry in self.document["background"][:MAX_BACKGROUND_LANES]:
            if entry["first"]:
                extent = (_clock(entry["first"]), _clock(entry["last"]))
                lanes.append(Lane("Background", (), extent, f"{_rate(entry)}: {entry['text']}"))
        times = [self.document["start"], self.document["end"]]
        times += [incident["start"] for incident in self._incidents]
        return self._chart("Incidents over the whole period", lanes, times)

    def _mark(self, incident: _Data) -> Mark:
        text = f"{_time(incident['start'])} {incident['title']}"
        link = f"#{self.row_anchor(incident)}"
        return Mark(_clock(incident["start"]), incident["number"], text, link, incident["is_serious"])

    def timeline_chart(self) -> str:
        steps = self.document["steps"]
        marks: dict[str, list[Mark]] = {log["node"]: [] for log in self.document["logs"] if log["node"]}
        for number, step in enumerate(steps, 1):
            if step["at"]:
                text = f"{_time(step['at'])} {step['text']}"
                mark = Mark(_clock(step["at"]), number, text, f"#{self.step_anchor(number)}", step["is_effect"])
                marks.setdefault(step["node"], []).append(mark)
        lanes = [Lane(node, marks[node]) for node in sorted(marks)]
        return self._chart("The steps in each node's log", lanes, [step["at"] for step in steps])

    def _chart(self, title: str, lanes: Sequence[Lane], times: Iterable[str | None]) -> str:
        """Return an SVG element, or "" if there is nothing to draw."""
        clocks = [_clock(time) for time in times if time]
        if not (self._charts and lanes and clocks):
            return ""
        shaded = None
        if self.chosen and self.chosen["start"] and self.chosen["end"]:
            shaded = (_clock(self.chosen["start"]), _clock(self.chosen["end"]))
        return lane_chart.draw(title, lanes, (min(clocks), max(clocks)), shaded)


def _rate(entry: _Data) -> str:
    return ", ".join(filter(None, (f"{entry['count']:,} times", entry["pattern"])))


def _clock(time: str) -> datetime:
    """Return the clock reading of a time in the document. All its times are in one zone."""
    return datetime.fromisoformat(time).replace(tzinfo=None)


def _time(time: str | None, *, date: bool = True, precision: str = "seconds") -> str:
    """Format a time of the document. Leave out what the log does not have."""
    if time is None:
        return "no time"
    day, clock = _clock(time).isoformat(" ", precision).split()
    return f"{day} {clock}" if date and _clock(time).year != UNTIMED.year else clock


def _period(start: str, end: str) -> str:
    if _time(start) == _time(end):
        return _time(start)
    return f"{_time(start)} to {_time(end, date=start[:10] != end[:10])}"
