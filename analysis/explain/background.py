"""Summarises the background: one entry for each kind of message, whatever node or object it names."""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime

from . import problems
from .analyse import LogReport
from .recurrence import Series
from .schedule import Schedule, schedule_of
from .timeline import sentence


@dataclass(frozen=True, slots=True)
class Background:
    """A message that also occurs when nothing is wrong. `advice` is empty if the message is not understood."""

    text: str
    advice: str
    count: int
    first: datetime
    last: datetime
    schedule: Schedule
    nodes: tuple[str, ...]
    is_understood: bool


def summarise(report: LogReport) -> list[Background]:
    """Return the background of a report, most frequent first."""
    alike = defaultdict[object, list[Series]](list)
    for series in report.separation.background:
        if event := series.event:
            alike[event.kind, event.ids or event.description, event.about["status"]].append(series)
        else:
            alike[problems.shape(series.lines[0])].append(series)
    summaries = [_summary(report, same) for same in alike.values()]
    return sorted(summaries, key=lambda summary: -summary.count)


def _summary(report: LogReport, same: Sequence[Series]) -> Background:
    largest = max(same, key=lambda series: len(series.lines))
    event = largest.event
    text = describe(largest)
    advice = ""
    if event:
        if others := set(map(describe, same)) - {text}:
            text += f", and {len(others)} more like it"
        if event.statement:
            advice = event.statement.advice.format_map(event.about | {"here": largest.case.here})
    times: list[datetime] = []
    count = 0
    for series in same:
        times += series.times
        count += sum(line.repeats for line in series.lines)
    times.sort()
    nodes = tuple(dict.fromkeys(series.case.here for series in same))
    # The interleaved times of several nodes would hide the period that each of them has.
    pattern_times = largest.times if len(nodes) > 1 else times
    return Background(
        text=text,
        advice=advice,
        count=count,
        first=times[0],
        last=times[-1],
        schedule=schedule_of(pattern_times, report.zone),
        nodes=nodes,
        is_understood=event is not None,
    )


def describe(series: Series) -> str:
    """Describe the message of a series, or quote it if it is not understood."""
    if series.event is None:
        return problems.quote(series.lines[0])
    status = series.event.about["status"]
    text = sentence(series.case, series.event)
    return text if status in text else f"{text} ({status})"
