"""Sets aside the messages that recur, so that they neither join incidents nor cast doubt on a cause.

A series is all occurrences of one message in one log. Two kinds of series are set aside:

- A warning or error is *background* if it also occurs when nothing is wrong. It takes part in an incident only if its
  rate rose before the incident, or if it names the failed object at the moment of the failure.
- A failure is *chronic* while it repeats several times a day, as when the cluster retries a failed role. Its first
  occasion is an incident, and the rest are counted as repeats of that incident.
"""

from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import cached_property
from itertools import pairwise
from statistics import median_low
from typing import Final

from model.values import replace

from . import problems
from .cause import objects_of
from .effects import MEMBERSHIP, Effect, effects, impact_of
from .logs.case import Case
from .logs.events import Kind, LogEvent
from .logs.records import EVENT_CHANNELS, Line
from .windows import CAUSE_WINDOW, CONSEQUENCE_WINDOW, DAY, HOUR, SIMULTANEOUS, by_time, near, runs

MIN_QUIET_OCCASIONS: Final = 3
"""A message is background once it has occurred on this many occasions with no incident near."""
MIN_CHRONIC_OCCASIONS: Final = 12
MAX_CHRONIC_INTERVAL: Final = timedelta(hours=8)
"""A failure that repeats less often than this is a separate incident each time."""
RATE_WINDOWS: Final = {"5 minutes": timedelta(minutes=5), "hour": HOUR}
"""The periods before an incident in which the rate of a background message is compared with its normal peak."""
_WARNING_KINDS: Final = (Kind.SIGNATURE, Kind.SYMPTOM, Kind.CSV_PAUSED, Kind.HEARTBEATS_MISSED, Kind.ROUTE_DOWN)
_STATE_KINDS: Final = (Kind.START_TIMED_OUT,)
"""Failures that are never set aside, besides changes of membership: the rules track the service's state by them."""


@dataclass(frozen=True)
class Series:
    """The occurrences of one message in one log. `event` is the first of them, or None if it is not understood."""

    case: Case
    lines: Sequence[Line]
    event: LogEvent | None

    @cached_property
    def times(self) -> list[datetime]:
        """The time of each line."""
        return [line.at for line in self.lines]

    @cached_property
    def occasions(self) -> list[datetime]:
        """The first time of each period of ten minutes in which the message occurred."""
        times, found, index = self.times, list[datetime](), 0
        while index < len(times):
            found.append(times[index])
            index = bisect_left(times, times[index] + CONSEQUENCE_WINDOW, index)
        return found

    def between(self, start: datetime, end: datetime) -> Sequence[Line]:
        """Return the lines from `start` to `end`, both included."""
        return self.lines[bisect_left(self.times, start) : bisect_right(self.times, end)]

    @cached_property
    def peaks(self) -> dict[timedelta, int]:
        """For each of the `RATE_WINDOWS`, the most messages in such a window on a typical day."""
        peaks = {}
        for window in RATE_WINDOWS.values():
            counts, by_day = Counter[int](), Counter[int]()
            for line, at in zip(self.lines, self.times, strict=True):
                counts[(at - self.times[0]) // window] += line.repeats
            for slot, count in counts.items():
                day = slot * window // DAY
                by_day[day] = max(by_day[day], count)
            peaks[window] = median_low((by_day if len(by_day) >= MIN_QUIET_OCCASIONS else counts).values())
        return peaks


@dataclass(frozen=True, slots=True)
class RateChange:
    """A background message that became more frequent before the effect at `at`. `text` says how."""

    at: datetime
    series: Series
    text: str
    lines: Sequence[Line]


@dataclass(frozen=True, slots=True)
class Separation:
    """The logs without their recurring messages, and those messages.

    `chronic` maps the id() of the first line of each chronic failure to the times of all its occasions.
    """

    cases: tuple[Case, ...]
    background: tuple[Series, ...]
    chronic: dict[int, Sequence[datetime]]
    rate_changes: tuple[RateChange, ...]


def separate(cases: Sequence[Case]) -> Separation:
    """Separate the recurring messages from the logs of one cluster."""
    failures, warnings = list[Series](), list[Series]()
    for series in (series for case in cases for series in _series(case)):
        impact = series.event and impact_of(series.event)
        if series.event is None or (impact is None and series.event.kind in _WARNING_KINDS):
            warnings.append(series)
        elif impact and impact not in MEMBERSHIP and series.event.kind not in _STATE_KINDS:
            failures.append(series)
    spells = [spell for series in failures for spell in _chronic_spells(series)]
    aside = {id(line) for spell in spells for line in spell.between(spell.occasions[1], spell.times[-1])}
    listed = aside | {id(line) for series in warnings for line in series.lines}
    found = sorted((effect for case in cases for effect in effects(_without(case, listed))), key=by_time)
    background = [series for series in warnings if _is_background(series, found)]
    aside.update(id(line) for series in background for line in series.lines)
    episodes = list(runs(found, CAUSE_WINDOW))
    changes = [change for series in background for run in episodes if (change := _rate_change(series, run))]
    aside.difference_update(id(line) for change in changes for line in change.lines)
    aside.difference_update(map(id, _involved(spells, background, found)))
    return Separation(
        tuple(_without(case, aside) for case in cases),
        tuple(background),
        {id(spell.lines[0]): spell.occasions for spell in spells},
        tuple(sorted(changes, key=by_time)),
    )


def _series(case: Case) -> Iterator[Series]:
    """Yield the series that are long enough to recur."""
    known, unknown = defaultdict[object, list[LogEvent]](list), defaultdict[object, list[Line]](list)
    for event in case.events:
        what = event.statement.name if event.statement else event.ids or event.description
        known[event.kind, what, *event.about.values()].append(event)
    for line in case.unknown:
        unknown[problems.shape(line)].append(line)
    for events in known.values():
        if len(events) >= MIN_QUIET_OCCASIONS:
            yield Series(case, [event.line for event in events], events[0])
    yield from (Series(case, lines, None) for lines in unknown.values() if len(lines) >= MIN_QUIET_OCCASIONS)


def _without(case: Case, lines: set[int]) -> Case:
    events = tuple(event for event in case.events if id(event.line) not in lines)
    return replace(case, events=events, unknown=tuple(line for line in case.unknown if id(line) not in lines))


def _chronic_spells(series: Series) -> Iterator[Series]:
    """Yield the parts of a series in which the failure repeats without a long pause."""
    if len(series.lines) < MIN_CHRONIC_OCCASIONS or len(series.occasions) < MIN_CHRONIC_OCCASIONS:
        return
    interval = median_low(later - earlier for earlier, later in pairwise(series.occasions))
    if interval <= MAX_CHRONIC_INTERVAL:
        spells = (replace(series, lines=lines) for lines in runs(series.lines, max(2 * HOUR, 12 * interval)))
        yield from (spell for spell in spells if len(spell.occasions) >= MIN_CHRONIC_OCCASIONS)


def _is_background(series: Series, found: Sequence[Effect]) -> bool:
    quiet = 0
    for at in series.occasions:
        index = bisect_left(found, at - CONSEQUENCE_WINDOW, key=by_time)
        quiet += index == len(found) or found[index].at > at + CONSEQUENCE_WINDOW
        if quiet == MIN_QUIET_OCCASIONS:
            return True
    return False


def _rate_change(series: Series, episode: Sequence[Effect]) -> RateChange | None:
    """Return how a series became more frequent before some simultaneous effects, or None if it did not."""
    start, first = episode[0].at, series.times[0]
    recent = series.between(start - HOUR, start + SIMULTANEOUS)
    if not recent:
        return None
    lines = series.between(start - CONSEQUENCE_WINDOW, episode[-1].at + CAUSE_WINDOW) or recent[-1:]
    interval = (series.times[-1] - first) / len(series.occasions)
    if start - first < DAY and first - _logged_since(series) > 4 * max(start - first, interval):
        minutes = max(0, (start - first) // timedelta(minutes=1))
        return RateChange(start, series, f"first logged {minutes} min before the incident", lines)
    if len(recent) == 1 and not recent[0].copies:
        return None
    for name, window in RATE_WINDOWS.items():
        count = sum(line.repeats for line in series.between(start - window, start + SIMULTANEOUS))
        if count > 3 and count > 2 * series.peaks[window] + 1:
            text = f"{count} times in the {name} before the incident, normally up to {series.peaks[window]}"
            return RateChange(start, series, text, lines)
    return None


def _logged_since(series: Series) -> datetime:
    """Return the time from which the log would have the message. Event sections can reach further back than the log."""
    log = series.case.log
    is_event = series.lines[0].channel in EVENT_CHANNELS
    return max(filter(None, (log.lines[0].at, None if is_event else log.first)))


def _involved(spells: Sequence[Series], background: Sequence[Series], found: Iterable[Effect]) -> Iterator[Line]:
    """Yield the recurring lines that belong to an effect."""
    by_object = defaultdict[str, list[Effect]](list)
    for effect in found:
        for name in objects_of(effect.event):
            by_object[name].append(effect)
    onsets = sorted((spell.lines[0] for spell in spells), key=by_time)
    for group, lead in ((spells, CONSEQUENCE_WINDOW), (background, SIMULTANEOUS)):
        for series in group:
            for name in objects_of(series.event) if series.event else ():
                for run in runs(by_object[name], SIMULTANEOUS):
                    yield from series.between(run[0].at - lead, run[-1].at + SIMULTANEOUS)
    for series in background:  # a message that accompanies a chronic failure recurs with it
        if near(series.lines[0], onsets):
            yield from series.between(series.times[0], series.times[0] + CAUSE_WINDOW)
