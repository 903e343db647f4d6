"""The Monte Carlo engine behind `hvc study` and `hvc study compare`.

A model subclasses `Simulation` and defines what happens when a part fails. The engine provides the event queue and
the outage accounting, runs independent replications on worker processes, and computes confidence intervals.

Each part has its own seeded random generator. Two topologies simulated with the same seed therefore see the same
failures of the parts they share, and the results do not depend on the number of workers.
"""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from bisect import bisect_right
from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import dataclass
from heapq import heappop, heappush
from random import Random
from statistics import fmean, stdev
from typing import Any, Final, Generic, TypeVar

from .study_file import Rate
from .worker_pool import parallel_map

K = TypeVar("K")

YEAR_S: Final = 8766 * 3600.0
REPLICATIONS: Final = 40
STUDENT_39: Final = 2.0227
"""Student's t for a two-sided 95 % interval with REPLICATIONS - 1 degrees of freedom."""
BINS_S: Final = (1.0, 10.0, 60.0, 300.0, 900.0, 3600.0, 4 * 3600.0, 24 * 3600.0)
"""Exclusive upper bounds of the outage histogram's bins, in seconds. One more bin holds longer outages."""


@dataclass(frozen=True, slots=True)
class Part(Generic[K]):
    """Something that can fail. `index` is the number of the host or VM that it belongs to, or 0 if it is shared."""

    kind: K
    index: int
    rate: Rate
    random: Random


@dataclass(slots=True)
class Tally:
    """The outages of one replication by cause, summed over its VMs. `vm_s` is the total time observed."""

    vm_s: float
    down_s: dict[str, float]
    incidents: dict[str, list[int]]
    longest_s: float = 0.0
    substituted: int = 0
    """The number of recovery times drawn from a similar incident because the actual incident was not measured."""


class Simulation(ABC, Generic[K]):
    """One replication of a discrete-event model that starts with every part working. Times are in seconds."""

    def __init__(self, causes: Sequence[str], vms: int, years: float) -> None:
        self._horizon = years * YEAR_S
        self._now = 0.0
        self._events: list[tuple[float, int, Callable[..., None], tuple[Any, ...]]] = []
        self._scheduled = 0
        self._outages: dict[Hashable, tuple[float, str]] = {}
        """The start time and cause of each outage in progress."""
        histogram = {cause: [0] * (len(BINS_S) + 1) for cause in causes}
        self.tally = Tally(self._horizon * vms, dict.fromkeys(causes, 0.0), histogram)

    def run(self) -> Tally:
        """Process events until the simulated period ends. Return the outages, including those still in progress."""
        events = self._events
        while events and events[0][0] < self._horizon:
            self._now, _, action, arguments = heappop(events)
            action(*arguments)
        self._now = self._horizon
        for subject in list(self._outages):
            self._end_outage(subject)
        return self.tally

    @abstractmethod
    def _fails(self, part: Part[K]) -> None:
        """Apply the part's failure and schedule its repair."""

    def _after(self, seconds: float, action: Callable[..., None], *arguments: Any) -> None:
        self._scheduled += 1
        heappush(self._events, (self._now + seconds, self._scheduled, action, arguments))

    def _schedule_failure(self, part: Part[K]) -> None:
        self._after(part.rate.failure.draw(part.random), self._fails, part)

    def _begin_outage(self, subject: Hashable, cause: str) -> None:
        """Mark a VM or service as down. An outage already in progress keeps its original cause."""
        self._outages.setdefault(subject, (self._now, cause))

    def _end_outage(self, subject: Hashable) -> None:
        if subject in self._outages:
            since, cause = self._outages.pop(subject)
            seconds, tally = self._now - since, self.tally
            tally.down_s[cause] += seconds
            tally.incidents[cause][bisect_right(BINS_S, seconds)] += 1
            tally.longest_s = max(tally.longest_s, seconds)


@dataclass(frozen=True, slots=True)
class Interval:
    """A mean over the replications, with its 95 % confidence interval."""

    mean: float
    low: float
    high: float

    @staticmethod
    def of(values: Sequence[float]) -> Interval:
        """Return the Student's t interval of `values` (one per replication). Its lower limit is never negative."""
        mean = fmean(values)
        half = STUDENT_39 * stdev(values) / math.sqrt(len(values))
        return Interval(mean, max(0.0, mean - half), mean + half)


@dataclass(frozen=True, slots=True)
class Estimate:
    """The combined result of a model's replications, per VM."""

    unavailability: Interval
    incidents_per_year: Interval
    minutes_by_cause: Mapping[str, float]
    """Minutes of downtime per year, by the failure that started the outage."""
    histogram: Mapping[str, tuple[float, ...]]
    """Incidents per year by cause, then by duration (see BINS_S)."""
    longest_s: float
    substituted: int

    @staticmethod
    def of(tallies: Sequence[Tally]) -> Estimate:
        """Combine one tally per replication."""
        years = sum(tally.vm_s for tally in tallies) / YEAR_S
        causes, bins = tallies[0].down_s, range(len(BINS_S) + 1)
        return Estimate(
            Interval.of([sum(tally.down_s.values()) / tally.vm_s for tally in tallies]),
            Interval.of([sum(map(sum, tally.incidents.values())) * YEAR_S / tally.vm_s for tally in tallies]),
            {cause: sum(tally.down_s[cause] for tally in tallies) / 60 / years for cause in causes},
            {cause: tuple(sum(t.incidents[cause][at] for t in tallies) / years for at in bins) for cause in causes},
            max(tally.longest_s for tally in tallies),
            sum(tally.substituted for tally in tallies),
        )

    @property
    def minutes_per_year(self) -> Interval:
        """Minutes of downtime per year."""
        share, minutes = self.unavailability, YEAR_S / 60
        return Interval(share.mean * minutes, share.low * minutes, share.high * minutes)

    @property
    def mean_incident_s(self) -> float | None:
        """The mean length of an outage in seconds, or None if there was no outage."""
        incidents = self.incidents_per_year.mean
        return self.unavailability.mean * YEAR_S / incidents if incidents else None


def nines(unavailability: float) -> float | None:
    """Return the number of nines (3.0 for 99.9 % availability), or None if no downtime was observed."""
    return -math.log10(unavailability) if unavailability > 0 else None


Model = Callable[[str, float], Simulation[Any]]
"""Builds one replication from a seed and a number of years. Must be picklable."""


@dataclass(frozen=True, slots=True)
class _Replication:
    name: str
    model: Model
    seed: str
    years: float

    def run(self) -> Tally:
        return self.model(self.seed, self.years).run()

    def __str__(self) -> str:
        return f"{self.name}: replication {self.seed}"


def replicate(
    models: Mapping[str, Model],
    seed: int,
    years: float,
    workers: int,
    progress: Callable[[int], None] = lambda _: None,
    lost: Callable[[Sequence[object]], None] = lambda _: None,
) -> list[Estimate]:
    """Simulate each named model for `years` in total and return the estimates in the same order.

    `progress` and `lost` are passed to `parallel_map`. Raises WorkersLost.
    """
    replications = [
        _Replication(name, model, f"{seed}/{number}", years / REPLICATIONS)
        for name, model in models.items()
        for number in range(REPLICATIONS)
    ]
    tallies = parallel_map(_Replication.run, replications, workers, progress, lost)
    return [Estimate.of(tallies[at : at + REPLICATIONS]) for at in range(0, len(tallies), REPLICATIONS)]
