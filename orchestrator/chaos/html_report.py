"""Renders a chaos run as a self-contained HTML page, with a chart of each client's latency and gaps over time."""

import math
import statistics
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

from model.formats.html_page import report_templates
from model.formats.junit import JunitOutcome
from model.formats.wording import format_seconds
from runs.chaos.attacks import KINDS
from runs.verdict.gaps import ClientStats
from runs.verdict.judge import RunVerdict
from runs.verdict.records import HistoryRecord, RequestEnded, RequestOutcome
from runs.verdict.report import context_lines
from runs.verdict.timeline import RunTimeline

LEFT: Final = 52
RIGHT: Final = 1090
TOP: Final = 8
BOTTOM: Final = 108
"""The edges of the plot, in SVG units."""
LATENCIES_S: Final = (0.001, 0.01, 0.1, 1.0, 10.0)
"""The marks of the logarithmic latency axis."""
MAX_TICKS: Final = 12
OPEN_CHARTS: Final = 6
"""How many charts are shown before the rest are folded away."""
_TICKS_S: Final = (1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 1800)
_TONES: Final = {
    JunitOutcome.PASSED: "good",
    JunitOutcome.FAILED: "bad",
    JunitOutcome.INCONCLUSIVE: "wait",
    JunitOutcome.SKIPPED: "plain",
}
_COLOURS: Final = (
    "#e8590c", "#1c9be0", "#9c36b5", "#74b816", "#f2b705", "#0ca678", "#a1785c",
    "#c2255c", "#862e2e", "#5f3dc4", "#f06595", "#4263eb", "#22b8cf", "#8a8f00",
    "#f76707", "#1971c2", "#ae3ec9", "#fab005",
)  # fmt: skip
_OTHER_COLOUR: Final = "#868e96"


@dataclass(slots=True)
class LatencyChart:
    """One client's chart. `replies` and `failures` have an SVG path for each occupied pixel."""

    stats: ClientStats
    replies: set[str] = field(default_factory=set)
    failures: set[str] = field(default_factory=set)
    latencies_ms: Counter[int] = field(default_factory=Counter)

    @property
    def median_s(self) -> float:
        return statistics.median(self.latencies_ms.elements()) / 1000

    @property
    def downtime_s(self) -> float:
        return sum(gap.seconds for gap in self.stats.all_gaps)


@dataclass(slots=True)
class WriteRow:
    """The application's writes through one endpoint. Each set has the x of the occupied pixels."""

    endpoint: str
    kept: set[int] = field(default_factory=set)
    lost: set[int] = field(default_factory=set)
    unknown: set[int] = field(default_factory=set)


def render(verdict: RunVerdict, history: Iterable[HistoryRecord]) -> str:
    """Return the page: the verdict, the charts with the worst first, the downtime per kind of fault, and the faults."""
    timeline = verdict.timeline
    charts = _charts(timeline, history)
    tick_s = next((tick for tick in _TICKS_S if timeline.seconds / tick <= MAX_TICKS), 3600)
    colours = dict(zip((row.kind for row in timeline.downtime_by_kind()), _COLOURS, strict=False))
    environment = report_templates(__file__)
    environment.filters["seconds"] = format_seconds
    environment.filters["time"] = timeline.time_of_day
    environment.filters["x"] = lambda at_s: _x(timeline, at_s)
    environment.filters["y"] = _y
    environment.filters["colour"] = lambda kind: colours.get(kind, _OTHER_COLOUR)
    return environment.get_template("chaos.html").render(
        verdict=verdict,
        context=context_lines(verdict, consoles=False),
        timeline=timeline,
        charts=sorted(charts, key=lambda chart: -chart.downtime_s),
        open_charts=OPEN_CHARTS,
        write_rows=_write_rows(timeline),
        kinds=timeline.downtime_by_kind(),
        descriptions=KINDS,
        ticks=range(0, int(timeline.seconds) + 1, tick_s),
        latencies=LATENCIES_S,
        plot={"left": LEFT, "right": RIGHT, "top": TOP, "bottom": BOTTOM},
        tones=_TONES,
    )


def _x(timeline: RunTimeline, at_s: float) -> int:
    return _between(LEFT, RIGHT, (at_s - timeline.begin_s) / timeline.seconds)


def _y(latency_s: float) -> int:
    lowest = LATENCIES_S[0]
    return _between(BOTTOM, TOP, math.log(max(latency_s, lowest) / lowest, LATENCIES_S[-1] / lowest))


def _between(start: int, end: int, fraction: float) -> int:
    return round(start + (end - start) * min(1.0, max(0.0, fraction)))


def _charts(timeline: RunTimeline, history: Iterable[HistoryRecord]) -> list[LatencyChart]:
    charts = {vm: LatencyChart(stats) for vm, stats in timeline.clients.items() if stats.kind.sends_requests}
    for record in history:
        if not isinstance(record, RequestEnded) or record.client not in charts:
            continue
        chart = charts[record.client]
        latency_s = record.at_s - record.sent_s
        dot = f"M{_x(timeline, record.sent_s)} {_y(latency_s)}h0"
        if record.outcome is RequestOutcome.ACKNOWLEDGED:
            chart.replies.add(dot)
            chart.latencies_ms[round(1000 * latency_s)] += 1
        elif record.outcome is not RequestOutcome.ABANDONED:
            chart.failures.add(dot)
    return list(charts.values())


def _write_rows(timeline: RunTimeline) -> list[WriteRow]:
    application = timeline.application
    if application is None:
        return []
    rows = {endpoint: WriteRow(endpoint) for endpoint in application.began.endpoints}
    lost = application.lost
    for write in application.writes.values():
        row = rows[write.endpoint]
        marks = row.unknown if write.error else row.lost if write.value in lost else row.kept
        marks.add(_x(timeline, write.at_s))
    return list(rows.values())
