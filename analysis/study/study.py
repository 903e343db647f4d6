"""Runs a study: measures recovery times in the simulator, then feeds them to the Monte Carlo engine."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from .measure import Incident, Samples, incidents, measure
from .monte_carlo import REPLICATIONS, Estimate, replicate
from .study_file import Study, Topology
from .worker_pool import parallel_map
from .years import ClusterModel

SEEDS: Final = 12
"""The default number of simulator runs per measured incident."""


@dataclass(frozen=True, slots=True)
class TopologyResult:
    """A topology's measured recovery times and its estimated availability."""

    topology: Topology
    samples: Samples
    estimate: Estimate


@dataclass(frozen=True, slots=True)
class _MeasureJob:
    topology: Topology
    incident: Incident
    seeds: range

    def run(self) -> tuple[float, ...]:
        return tuple(time for seed in self.seeds for time in measure(self.topology, self.incident, seed))

    def __str__(self) -> str:
        return f"{self.topology.name}: {self.incident}, seeds {self.seeds[0]} to {self.seeds[-1]}"


def run(
    study: Study,
    seeds: int,
    workers: int,
    progress: Callable[[str, int, int], None],
    lost: Callable[[Sequence[object]], None],
) -> list[TopologyResult]:
    """Return one result per topology. Raises ModelMismatch or WorkersLost.

    `seeds` is the number of simulator runs per incident. `progress` is called with a stage name, the number of finished
    jobs and the total number of jobs. `lost` is called with the jobs to retry after a worker dies.
    """
    topologies, first = study.topologies, study.seed * 1000
    jobs = [_MeasureJob(t, incident, range(first, first + seeds)) for t in topologies for incident in incidents(t)]
    times = parallel_map(
        _MeasureJob.run, jobs, workers, lambda done: progress("incidents measured", done, len(jobs)), lost
    )
    measured: dict[str, dict[Incident, tuple[float, ...]]] = {}
    for job, samples in zip(jobs, times, strict=True):
        measured.setdefault(job.topology.name, {})[job.incident] = samples

    models = {t.name: partial(ClusterModel, study, t, measured[t.name]) for t in topologies}
    total = len(models) * REPLICATIONS
    estimates = replicate(
        models, study.seed, study.years, workers, lambda done: progress("replications run", done, total), lost
    )
    return [TopologyResult(t, measured[t.name], estimate) for t, estimate in zip(topologies, estimates, strict=True)]
