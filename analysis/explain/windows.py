"""Time windows, and searches in events that are sorted by time. No search reads more than its window."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime, timedelta
from operator import attrgetter
from typing import Final, Protocol

SIMULTANEOUS: Final = timedelta(seconds=5)
"""Events this close together count as simultaneous, because components log with a delay and in any order."""
CAUSE_WINDOW: Final = timedelta(minutes=2)
"""How far before an effect to look for its cause."""
CONSEQUENCE_WINDOW: Final = timedelta(minutes=10)
"""How long after a cause an event can still be its consequence. Timeouts, deadlocks and restarts take minutes."""
RECOVERY_WINDOW: Final = timedelta(minutes=30)
"""How long after a failure an event can still be its outcome."""
HOUR: Final = timedelta(hours=1)
DAY: Final = timedelta(days=1)


class Timed(Protocol):
    """Anything with a time: a line, an event, an effect or a cause."""

    @property
    def at(self) -> datetime:
        """The time by which it is sorted."""


by_time: Final = attrgetter("at")


def between[Item: Timed](items: Sequence[Item], start: datetime, end: datetime) -> Sequence[Item]:
    """Return the items from `start` to `end`, both included."""
    return items[bisect_left(items, start, key=by_time) : bisect_right(items, end, key=by_time)]


def near[Item: Timed](item: Timed, others: Sequence[Item], span: timedelta = CAUSE_WINDOW) -> Sequence[Item]:
    """Return the items of `others` that are within `span` of `item`."""
    return between(others, item.at - span, item.at + span)


def just_before[Item: Timed](item: Timed, others: Sequence[Item], span: timedelta = CAUSE_WINDOW) -> Sequence[Item]:
    """Return the items of `others` in the `span` up to and including the time of `item`."""
    return between(others, item.at - span, item.at)


def just_after[Item: Timed](item: Timed, others: Sequence[Item], span: timedelta = CAUSE_WINDOW) -> Sequence[Item]:
    """Return the items of `others` in the `span` from the time of `item`."""
    return between(others, item.at, item.at + span)


def around[Item: Timed](run: Sequence[Timed], others: Sequence[Item]) -> Sequence[Item]:
    """Return the items of `others` during `run`, or within `CONSEQUENCE_WINDOW` of it."""
    return between(others, run[0].at - CONSEQUENCE_WINDOW, run[-1].at + CONSEQUENCE_WINDOW)


def runs[Item: Timed](items: Iterable[Item], gap: timedelta = CONSEQUENCE_WINDOW) -> Iterator[tuple[Item, ...]]:
    """Split items wherever two are more than `gap` apart."""
    run: list[Item] = []
    for item in items:
        if run and item.at - run[-1].at > gap:
            yield tuple(run)
            run = []
        run.append(item)
    if run:
        yield tuple(run)
