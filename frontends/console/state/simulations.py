"""The assessment and the What if predictions of the displayed cluster.

All visitors share them, so they survive a visit to the timeline. At most MAX_PREDICTIONS + 2 simulator processes run.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from analysis.assess import engine
from analysis.assess.advice import Advice, advise
from analysis.assess.headroom import Headroom, headroom_of
from analysis.assess.result import Assessment, CaseResult, FailureCase
from analysis.assess.simulation import transcript_of
from analysis.assess.start_state import StartState
from analysis.assess.what_if import Question
from frontends.console.state.items import STOPPED
from frontends.console.state.recordings import Recording, SimulatorRun
from frontends.console.state.starting_point import starting_point
from frontends.console.state.viewable import Viewable
from frontends.console.state.worker import Report, in_process
from model.errors import Failure, unexpected
from model.lab.lab import Lab

MAX_PREDICTIONS: Final = 6
"""The number of predictions that are kept. A new one replaces the oldest."""
ESTIMATE_AFTER: Final = 4
"""The number of finished simulations from which the remaining time is estimated."""


@dataclass(frozen=True, slots=True)
class SimulationProgress:
    """What a simulation is doing, and the finished part of it, or None if that is unknown."""

    text: str
    fraction: float | None = None


@dataclass(frozen=True, slots=True)
class Interim:
    """The results of an assessment that has not finished."""

    assessment: Assessment


@dataclass(eq=False, slots=True)
class SimulationJob:
    """An assessment or a prediction. Its attributes are filled in as it runs, and `progress` is None once it ends."""

    title: str
    progress: SimulationProgress | None = field(
        default_factory=lambda: SimulationProgress("Starting the cluster in the simulator")
    )
    origin: tuple[Lab, StartState] | None = None
    assessment: Assessment | None = None
    interim: Assessment | None = None
    verdict: CaseResult | None = None
    """For a prediction: the result for every leader and placement. Its `assessment` has only what this lab does."""
    headroom: Headroom | None = None
    advice: Advice | None = None
    error: str = ""
    task: asyncio.Task[None] | None = None
    conditions: object = None
    """The result of `conditions_of` at the start, or None if the simulation did not start from the current state."""

    def is_outdated(self, cluster: Viewable | None) -> bool:
        """Return True if a node, link or other process has failed or recovered since the simulation started."""
        return cluster is not None and self.conditions not in (None, conditions_of(cluster))

    def run(self, work: Callable[[], Awaitable[None]]) -> None:
        """Run `work` in the background, and keep its error."""

        async def guarded() -> None:
            try:
                await work()
            except Failure as failure:
                self.error = str(failure)
            except Exception as error:
                self.error = unexpected(error)
                raise
            finally:
                self.progress = None

        self.task = asyncio.create_task(guarded(), name="simulation")

    def cancel(self) -> None:
        """Stop the simulation, and keep the results so far."""
        if self.task is not None and self.task.cancel():
            self.progress, self.error = None, "stopped before the end"

    def receive(self, value: SimulationProgress | Interim | CaseResult | Headroom | Assessment) -> None:
        """Take a report from the simulator process."""
        if isinstance(value, SimulationProgress):
            self.progress = value
        elif isinstance(value, Interim):
            self.interim = value.assessment
        elif isinstance(value, CaseResult):
            self.verdict = value
        elif isinstance(value, Headroom):
            self.headroom = value
        else:
            self.assessment, self.interim = value, None


def conditions_of(cluster: Viewable) -> object:
    """Return a value that changes whenever a node, link or other process fails or recovers."""
    scene = cluster.scene
    nodes = [(node["state"], node["process"] in STOPPED, *node["cut"]) for node in scene["nodes"].values()]
    return nodes, {name for name, state in scene["processes"].items() if state in STOPPED}


class Simulations:
    """The simulations of one cluster at a time."""

    def __init__(self) -> None:
        self.assessment: SimulationJob | None = None
        self.predictions: list[SimulationJob] = []
        self._cluster: Viewable | None = None
        self._replaying = asyncio.Lock()

    def use(self, cluster: Viewable) -> None:
        """Drop all simulations if they belong to another cluster."""
        if cluster is not self._cluster:
            for simulation in filter(None, (self.assessment, *self.predictions)):
                simulation.cancel()
            self._cluster, self.assessment, self.predictions = cluster, None, []

    def assess(self, cluster: Viewable, depth: int = 1) -> SimulationJob:
        """Start an assessment, as `hvc assess` does. It replaces the previous one."""
        self.use(cluster)
        if self.assessment is not None:
            self.assessment.cancel()
        new = self.assessment = SimulationJob("Assessment", conditions=conditions_of(cluster))

        async def work() -> None:
            new.origin = await starting_point(cluster)
            new.advice = await in_process(partial(_assess, *new.origin, depth), new.receive)

        new.run(work)
        return new

    def predict(
        self, cluster: Viewable, title: str, case: FailureCase, *, at: int = 0, witness: str = "", profile: str = ""
    ) -> SimulationJob:
        """Start a prediction from the state after `at` facts (see `starting_point`), with an optional change."""
        self.use(cluster)
        for oldest in self.predictions[MAX_PREDICTIONS - 1 :]:
            self.remove(oldest)
        new = SimulationJob(title, conditions=None if at else conditions_of(cluster))
        self.predictions.insert(0, new)

        async def work() -> None:
            question = Question(*await starting_point(cluster, at), case)
            question = question.with_witness(witness) if witness else question
            question = question.with_profile(profile) if profile else question
            new.origin = question.emulated, question.start
            new.assessment = await in_process(partial(_predict, question), new.receive)

        new.run(work)
        return new

    def remove(self, prediction: SimulationJob) -> None:
        """Stop and drop a prediction."""
        prediction.cancel()
        self.predictions = [other for other in self.predictions if other is not prediction]

    async def replay(self, simulation: SimulationJob, result: CaseResult) -> Recording:
        """Return a recording of the worst outcome of one of a simulation's results. Raises Failure."""
        assert simulation.origin is not None
        async with self._replaying:
            return await in_process(partial(_record, *simulation.origin, result))


def _assess(lab: Lab, start: StartState, depth: int, report: Report) -> Advice | None:
    began_s = 0.0

    def progress(doing: str, done: int, total: int) -> None:
        nonlocal began_s
        if not done:
            began_s = time.monotonic()
            report(
                SimulationProgress(f"{doing}: 0 of {total:,} failures", 0)
                if total
                else SimulationProgress(f"{doing}: booting")
            )
            return
        minutes = round((time.monotonic() - began_s) / done * (total - done) / 60)
        left = f", about {minutes} min left" if minutes and done >= ESTIMATE_AFTER else ""
        report(SimulationProgress(f"{doing}: {done:,} of {total:,} failures{left}", done / total))

    simulating = partial(progress, "Assessing")
    report(
        engine.assess(
            lab,
            depth=depth,
            start=start,
            progress=simulating,
            interim=lambda part: report(Interim(part)),
            with_scope=True,
        )
    )
    if start.degraded:
        return None
    report(SimulationProgress("Measuring the headroom"))
    report(headroom_of(lab))
    simulate = partial(engine.assess, depth=depth, progress=partial(progress, "Verifying advice"))
    return advise(lab, simulate(lab, None), simulate)


def _predict(question: Question, report: Report) -> Assessment:
    report(engine.Assessor(question.lab, question.start).result(question.case))
    report(SimulationProgress("Simulating what this lab does"))
    return question.predict()


def _record(lab: Lab, start: StartState, result: CaseResult, _: Report) -> Recording:
    run = transcript_of(lab, result.case, result.worst.condition, start)
    return SimulatorRun(run.definition, run.facts, run.faults, run.began_us)
