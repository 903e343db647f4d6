"""Attacks or watches a running lab, and returns the verdict with what a replay needs."""

import asyncio
import contextlib
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from model import operations as op
from model.cluster.policy import Priority
from model.cluster.resources import ResourceDefinition
from model.cluster.vocabulary import NodeState
from model.errors import Exit, Failure
from model.formats.wording import listed
from model.operations.cluster import require_cluster
from model.scenario.actions import Submit
from model.scenario.criteria import Criteria
from model.scenario.link_changes import fault_of
from model.scenario.scenario import ScenarioStep
from model.status import health
from model.values import replace
from orchestrator.driver.driver import Driver
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.faults.vm_faults import floating_holder, without_application
from orchestrator.recording.application import ApplicationClient
from orchestrator.recording.judged_run import JudgedRun, judged_run
from orchestrator.recording.process_faults import process_faults
from orchestrator.recording.recorder import RunRecorder
from orchestrator.scenario.cluster import ClusterUnderTest
from orchestrator.scenario.run import attached, attacking, healthy_limit_s, require_no_lasting_problem, until_healthy
from orchestrator.waiting import waiting_for
from runs.chaos.attacks import Attack, possible_attacks
from runs.chaos.design import AssessedDesign
from runs.chaos.guest_attacks import guest_attacks
from runs.chaos.plan import USUAL_SECONDS, ChaosPlan, play
from runs.recording.recorder import RecorderOptions
from runs.recording.schedule import FaultSchedule
from runs.recording.visible_faults import link_fault
from runs.verdict.application import FAILS_OVER
from runs.verdict.availability import ACCOUNTED
from runs.verdict.design import MAINTENANCE, SURVIVES
from runs.verdict.judge import RunVerdict
from runs.verdict.writes import NO_LOSS

MAX_SECONDS: Final = 2 * 3600.0
"""Bounds the history's file, which grows by up to 100 MB an hour."""
POLL_S: Final = 0.05


@dataclass(frozen=True, slots=True)
class ChaosOptions(ChaosPlan):
    """The options of `hvc chaos`, whose help describes them. Times are real seconds."""

    interval_s: float | None = None
    history: Path | None = None
    lab_variables: Mapping[str, str] = field(default_factory=dict)
    """The environment variables with which `hvc` selects this lab in the user's commands."""
    must_be_stopped: bool = False
    """The caller of a watch sets `stop` after its last fault, so a watch that ends sooner cannot pass."""


@dataclass(frozen=True, slots=True)
class ChaosResult:
    """The verdict, and the parts of a scenario that replays the run. `start` has a snapshot of each cluster."""

    verdict: RunVerdict
    start: Sequence[Snapshot]
    steps: tuple[ScenarioStep, ...]
    criteria: Criteria


class ChaosRun:
    """One run. `assess` returns the design, given a snapshot of each cluster. It may take long, and runs in a thread.

    Attributes:
        stop: Set it to end the faults early. The run still repairs them and gives its verdict.
        began: It is set once the clients are running.
    """

    def __init__(
        self,
        driver: Driver,
        options: ChaosOptions,
        progress: Callable[[str], None],
        assess: Callable[[Driver, Sequence[Snapshot]], AssessedDesign],
    ) -> None:
        self._assess = assess
        self.stop = asyncio.Event()
        self.began = asyncio.Event()
        self._driver = driver
        self._options = options
        self._progress = progress

    async def run(self) -> ChaosResult:
        """Return the result. Raises Failure if the options select no attack, or the lab is not fit for a run."""
        async with attached(self._driver) as clusters:
            if self._options.criteria.watch:
                return await self._watch(clusters)
            async with attacking(clusters, "hvc chaos", self._progress):
                return await self._attack(clusters)

    def _recorder(self, clusters: Sequence[ClusterUnderTest], criteria: Criteria) -> RunRecorder:
        options = self._options
        recorder_options = RecorderOptions(
            "watched" if criteria.watch else f"seed {options.seed}",
            criteria,
            history=options.history,
            interval_s=options.interval_s,
            planned_s=0.0 if criteria.watch else options.seconds or USUAL_SECONDS,
        )
        return RunRecorder([cluster.observer for cluster in clusters], recorder_options, self._progress)

    async def _attack(self, clusters: Sequence[ClusterUnderTest]) -> ChaosResult:
        options = self._options
        start = await until_healthy(clusters)
        require_cluster(start[0].definition)
        require_no_lasting_problem(start)
        if options.criteria.client and not start[0].definition.real_vms:
            remedy = "give a VM an `image`, or use --workload and --verify"
            raise Failure(
                Exit.USAGE, "--client tests the application in VMs with an image, but the lab has none", remedy
            )
        if options.covers_design:
            with waiting_for("the lab to be assessed"):
                options = replace(options, design=await asyncio.to_thread(self._assess, self._driver, start))
        recorder = self._recorder(clusters, options.judged_criteria())
        schedule = FaultSchedule([snapshot.definition for snapshot in start], recorder.clock)
        healthy_s = await healthy_limit_s(clusters)
        if not options.criteria.client:  # a wrong option must fail before the run begins
            options.select(await all_attacks(clusters, start), risky=options.risky)
        async with judged_run(recorder, healthy_s, watch_faults=False, variables=options.lab_variables) as run:
            _require_working_clients(recorder)
            clusters[0].injector.application = run.application
            clusters[0].injector.stale_clients.vms = recorder.vms_with_room
            possible = await all_attacks(clusters, start, run.application)
            options.select(possible, risky=options.risky)
            await run.verifier.before_faults(self.stop)
            self.began.set()
            _schedule_groups(start, schedule)
            _schedule_link_faults(start, recorder, schedule)
            has_recovered = await play(
                options,
                possible,
                clusters,
                recorder,
                schedule,
                self.stop,
                recovery_s=run.recovery_s,
                application=run.application,
                verify=run.verifier.after_restarts,
            )
            end = await _healthy_end(clusters, recorder) if options.covers_design and has_recovered else []
            verdict = await run.conclude(interrupted=self.stop.is_set(), has_waited=not has_recovered)
            if end and not verdict.problems:  # only now, because an assessment would delay the clients
                await self._assess_again(start, end, recorder)
                verdict = await recorder.verdict()
        return _result(run, verdict, start, schedule)

    async def _design_change(self, start: Sequence[Snapshot], end: Sequence[Snapshot]) -> str:
        """Return why the run no longer covers the lab, as after another operator's change, or "". Raises Failure."""
        with waiting_for("the lab to be assessed again"):
            design = await asyncio.to_thread(self._assess, self._driver, end)
        if design.weaknesses:
            return f"it is no longer known to survive {listed([failure.name for failure in design.weaknesses])}"
        tried = _programs(start)
        if added := [repr(program.name) for program in _programs(end) if not any(map(program.runs_like, tried))]:
            return f"the run has not shown that {listed(added)} can survive a crash"
        return design.unknown

    async def _assess_again(self, start: Sequence[Snapshot], end: Sequence[Snapshot], recorder: RunRecorder) -> None:
        with _final_assessment(recorder):
            if change := await self._design_change(start, end):
                assert recorder.timeline.design is not None, "a default run begins with an assessment"
                unknown = f"the lab or the placement of its VMs has changed during the run: {change}"
                recorder.history.add(replace(recorder.timeline.design, unknown=unknown, at_s=recorder.clock.now_s()))

    async def _watch(self, clusters: Sequence[ClusterUnderTest]) -> ChaosResult:
        options = self._options
        healthy_s = await healthy_limit_s(clusters)
        start = [await cluster.observer.until(_is_settled, "a healthy lab", healthy_s) for cluster in clusters]
        require_cluster(start[0].definition)
        if start[0].luns is None:
            raise Failure(Exit.UNREACHABLE, "the array is not responding", "start it with `hvc start san`")
        recorder = self._recorder(clusters, options.criteria)
        async with judged_run(recorder, healthy_s, watch_faults=True, variables=options.lab_variables) as run:
            _schedule_groups(start, run.watcher.schedule)
            self.began.set()
            seconds = options.seconds or USUAL_SECONDS
            until_s = time.monotonic() + seconds
            while not self.stop.is_set() and time.monotonic() < until_s:
                if run.workload is not None and run.workload.has_exited:
                    break
                await asyncio.sleep(POLL_S)
            if options.must_be_stopped and not self.stop.is_set():
                recorder.error(f"the watch was not stopped within {seconds:g} s, so it needs a longer timeout")
            verdict = await run.conclude()
        schedule = run.watcher.schedule
        schedule.expect(run.recovery_s, served=tuple(stats.vm for stats in verdict.timeline.expected_clients()))
        return _result(run, verdict, start, schedule)


async def all_attacks(
    clusters: Sequence[ClusterUnderTest], start: Sequence[Snapshot], application: ApplicationClient | None = None
) -> list[Attack]:
    """Return every attack on a healthy lab: those on its hosts, and those on the guests that have an image."""
    observer = clusters[0].observer
    running = (group.name for group in start[0].groups if group.desired_online and not group.paused)
    guests = [vm for vm in running if vm in start[0].definition.real_vms]
    if application is None:
        members: Sequence[str] = guests
        knows_leader = bool(members) and bool(await floating_holder(observer))
    else:
        members = application.members
        knows_leader = bool(await application.leader())
    others = [vm for vm in guests if vm not in members]
    can_kill = not await without_application(observer, members)
    return [
        *possible_attacks(start),
        *guest_attacks(start[0].definition, members, others, knows_leader=knows_leader, can_kill=can_kill),
    ]


async def _healthy_end(clusters: Sequence[ClusterUnderTest], recorder: RunRecorder) -> list[Snapshot]:
    """Return a snapshot of each cluster after the last fault, or none if the run has an error."""
    end: list[Snapshot] = []
    if not (recorder.timeline.errors or recorder.timeline.failing_programs):
        with _final_assessment(recorder):
            end = await until_healthy(clusters)
    return end


@contextlib.contextmanager
def _final_assessment(recorder: RunRecorder) -> Iterator[None]:
    """Record a Failure of the block as an error of the run, which still gives its verdict."""
    try:
        yield
    except Failure as error:
        recorder.error(f"the lab could not be assessed at the end: {error.text}")


def _require_working_clients(recorder: RunRecorder) -> None:
    """Raise Failure if a group of the healthy lab refuses its client, which could then measure no outage."""
    for stats in recorder.timeline.expected_clients():
        if stats.error and not stats.successes:
            text = f"{stats.vm} does not serve the run's client ({stats.error}), so no fault was injected"
            raise Failure(Exit.INCONCLUSIVE, text, "see `hvc status`, or take it offline")


def _programs(clusters: Sequence[Snapshot]) -> list[ResourceDefinition]:
    programs = []
    for cluster in clusters:
        for role in cluster.definition.groups:
            programs += [resource for resource in role.resources if resource.runs_program]
    return programs


def _is_settled(snapshot: Snapshot) -> bool:
    """Return True if a lab is healthy, or has a leader and will stay degraded until someone repairs it."""
    problems = health.problems(snapshot.lab_state())
    has_faults = bool(snapshot.link_faults) or any(process_faults(snapshot.definition, snapshot.members))
    is_paused = any(node.state is NodeState.PAUSED for node in snapshot.nodes)
    needs_operator = any(problem.needs_operator for problem in problems)
    return snapshot.has_leader and (not problems or has_faults or is_paused or needs_operator)


def _schedule_groups(start: Sequence[Snapshot], schedule: FaultSchedule) -> None:
    """Begin the schedule with which groups are online, because a lab file cannot hold that."""
    for snapshot in start:
        for group in snapshot.groups:
            if not group.desired_online:
                schedule.action(Submit(op.Offline(group.name, "group"), retry=True))
            elif group.policy.priority is Priority.NO_AUTO_START:
                schedule.action(Submit(op.Online(group.name, "group"), retry=True))


def _schedule_link_faults(start: Sequence[Snapshot], recorder: RunRecorder, schedule: FaultSchedule) -> None:
    for snapshot in start:
        for rule in snapshot.link_faults:
            fault = link_fault(snapshot.definition, rule)
            recorder.note(f"the run began with the link fault {fault.text}")
            schedule.action(fault_of(snapshot.definition, rule))


def _result(run: JudgedRun, verdict: RunVerdict, start: Sequence[Snapshot], schedule: FaultSchedule) -> ChaosResult:
    definition = start[0].definition
    omits = list(dict.fromkeys(schedule.omitted))
    if with_checkpoints := [group.name for group in start[0].groups if group.checkpoints]:
        omits.append(f"the earlier checkpoints of {listed(with_checkpoints)}")
    if run.criteria.watch and not run.criteria.workload:  # a workload is run again, in place of the steps
        omits.append("any operation, wipe or start option, which a watch does not record")
    unmet = [check.name for check in verdict.problems]
    if ACCOUNTED in unmet:
        omits.append("the unknown cause of an outage")
    elif NO_LOSS in unmet:
        omits.append("what the recorded lab's disks held, and what other programs did to them")
    if FAILS_OVER in unmet:
        omits.append("the check that another member takes over")
    if SURVIVES in unmet:
        omits.append("the comparison with `hvc assess`")
    if MAINTENANCE in unmet:
        omits.append("the check that drains and moves succeed")
    # A scenario knows of no accepted weakness, and would fail for the design's flaws.
    has_accepted = verdict.timeline.design is not None and bool(verdict.timeline.design.accepted)
    criteria = replace(
        run.criteria,
        require_failover=run.criteria.require_failover and not has_accepted,
        time_scale=definition.properties.time_scale,
        images=tuple(sorted(definition.real_vms)),
        omits=tuple(omits),
        reproduces=unmet[0] if unmet else "",
    )
    return ChaosResult(verdict, start, tuple(schedule.steps), criteria)
