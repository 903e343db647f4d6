"""Names the pattern in the times at which something happened, such as "every night at 02:00".

Times that are close together count as one occasion. The median time of day is tried first, then the median interval.
Invariant: a pattern is called regular only if `MAJORITY` of the occasions or intervals fit it.

Example: 23:55, 00:05 and 00:00 on three nights in a row are "every night at about 00:00".
"""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta, tzinfo
from itertools import pairwise
from statistics import median_low, mode
from typing import Final

from .windows import CONSEQUENCE_WINDOW, DAY, HOUR

MIN_OCCASIONS: Final = 3
"""Fewer occasions show no pattern."""
MAJORITY: Final = 0.75
"""The share of the occasions that must fit a pattern."""
JITTER: Final = 0.1
"""The share of a period by which an interval may differ from it."""
DAILY_JITTER_MINUTES: Final = 20
NIGHT_HOURS: Final = frozenset({22, 23, 0, 1, 2, 3, 4, 5})
_MINUTES_PER_DAY: Final = 24 * 60
_UNITS: Final = {"day": DAY, "hour": HOUR, "minute": timedelta(minutes=1), "second": timedelta(seconds=1)}


@dataclass(frozen=True, slots=True)
class Schedule:
    """A pattern in words. It is regular if it has a period or a fixed time of day, and otherwise gives the rate."""

    text: str
    is_regular: bool


def schedule_of(times: Sequence[datetime], zone: tzinfo) -> Schedule:
    """Return the pattern of ascending times. Times of day are in `zone`. The text is empty if there are too few."""
    if text := _time_of_day([time.astimezone(zone) for time in _starts(times, 2 * HOUR)]):
        return Schedule(text, is_regular=True)
    for burst in (CONSEQUENCE_WINDOW, timedelta(seconds=30), timedelta(seconds=0.5)):
        starts = _starts(times, burst)
        if len(starts) < MIN_OCCASIONS:
            continue
        if text := _period(starts):
            return Schedule(text, is_regular=True)
    span = times[-1] - times[0]
    if len(times) < MIN_OCCASIONS or span < HOUR:
        return Schedule("", is_regular=False)
    return Schedule(f"irregularly, on average {_every(span / (len(times) - 1))}", is_regular=False)


def _starts(times: Sequence[datetime], gap: timedelta) -> list[datetime]:
    """Return the first time of each burst."""
    starts = [times[0]]
    for earlier, later in pairwise(times):
        if later - earlier > gap:
            starts.append(later)
    return starts


def _time_of_day(starts: Sequence[datetime]) -> str:
    if len(starts) < MIN_OCCASIONS:
        return ""
    usual_hour = mode(start.hour for start in starts)
    # Count from the opposite side of the clock, so that 23:55 and 00:05 are ten minutes apart.
    origin = usual_hour * 60 - _MINUTES_PER_DAY // 2
    minutes = [(start.hour * 60 + start.minute - origin) % _MINUTES_PER_DAY for start in starts]
    middle = median_low(minutes)
    fitting = [start for start, at in zip(starts, minutes, strict=True) if abs(at - middle) <= DAILY_JITTER_MINUTES]
    if len(fitting) < max(MIN_OCCASIONS, MAJORITY * len(starts)):
        return ""
    hour, minute = divmod((middle + origin) % _MINUTES_PER_DAY, 60)
    clock = f"{hour:02}:{minute:02}"
    if minutes.count(middle) < MAJORITY * len(starts):
        clock = f"about {clock}"
    noun = "night" if hour in NIGHT_HOURS else "day"
    return f"{_which_days(fitting, noun)} at {clock}"


def _which_days(starts: Sequence[datetime], noun: str) -> str:
    """Return a phrase such as "every Monday" or "on 4 of 9 nights"."""
    days = round((starts[-1] - starts[0]) / DAY) + 1
    weekdays = {start.weekday() for start in starts}
    if len(weekdays) == 1 and len(starts) >= MAJORITY * (days // 7 + 1):
        return f"every {starts[0]:%A}"
    if weekdays == {0, 1, 2, 3, 4} and days > 7 and len(starts) >= MAJORITY * days * 5 / 7:
        return "every weekday"
    if len(starts) >= (1 - JITTER) * days:
        return f"every {noun}"
    return f"on {len(starts)} of {days} {noun}s"


def _period(starts: Sequence[datetime]) -> str:
    gaps = [later - earlier for earlier, later in pairwise(starts)]
    period = median_low(gaps)
    low = period * (1 - JITTER)
    high = period * (1 + JITTER)
    fitting = sum(low <= gap <= high for gap in gaps)
    if fitting < MAJORITY * len(gaps):
        return ""
    return _every(period)


def _every(period: timedelta) -> str:
    """Describe a period in the largest unit that needs little rounding."""
    for name, unit in _UNITS.items():
        count = round(period / unit)
        if count and abs(period / unit - count) <= JITTER * count:
            return f"every {name}" if count == 1 else f"every {count} {name}s"
    return f"every {period.total_seconds():.1f} seconds"
