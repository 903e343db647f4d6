"""Runs a scenario file on real processes or containers, in real time.

A scenario gets its own lab, which is removed afterward, or uses a running lab. `model.scenario` evaluates the
expectations. At the end, the lab is repaired, and `runs.verdict` judges the recorded history.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from model.cluster.vocabulary import US_PER_S
from model.errors import Exit, Failure
from model.lab.lab import LAB_TIME_SCALE, Lab
from model.lab.scenario_file import Scenario
from model.scenario.actions import Action, Submit, describe_action
from model.scenario.faults import (
    BreakVm,
    Fault,
    FaultImpact,
    PartitionNodes,
    RepairAll,
)
from model.scenario.injection import no_effect_notes, with_other_side
from model.scenario.nested import merge_observations, shared_with, targets_nested
from model.scenario.replies import ExpectedReplies
from model.scenario.scenario import Expectation, Observation, ScenarioStep, unmet
from model.status import health, redundancy
from model.storage.scsi import Transport
from model.values import replace
from orchestrator.clients.probe import INTERVAL_S
from orchestrator.disks import images
from orchestrator.driver.driver import Driver
from orchestrator.driver.state import LabDir
from orchestrator.launch import compose_project, launcher
from orchestrator.launch.launcher import StartOptions
from orchestrator.observe.observer import Observer
from orchestrator.observe.readiness import boot_allowance_s, console_tails
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.faults.attack_claim import AttackClaim, claimed
from orchestrator.operate.nested.drivers import LocalNestedDriver, nested_drivers
from orchestrator.operate.vms.guest_power import power_cuts_since
from orchestrator.recording.group_clients import ClientChoice
from orchestrator.recording.judged_run import JudgedRun, judged_run
from orchestrator.recording.recorder import RecorderOptions, RunRecorder
from orchestrator.waiting import ActiveWait, waiting_for
from runs.verdict.judge import RunVerdict
from runs.verdict.records import RecoveryEnded, StepsEnded

from . import detached
from .cluster import ClusterUnderTest
from .injector import Orchestrator
from .lab import KILLS_ORCHESTRATOR, fault_categories, lab_for, require_no_own_lab, require_real
from .replay import criteria_for
from .undo_log import UndoLog

HEALTHY_S: Final = 60.0
POLL_S: Final = 0.1
"""Polling interval: one heartbeat at the lab's time scale."""
MAX_WORKLOAD_S: Final = 2 * 3600.0
GUESTS_HEALTHY_S: Final = 120.0
"""How long to wait for a healthy guest cluster, whose nodes start only after their VMs have booted."""

Progress = Callable[[str], None]


@dataclass(frozen=True, slots=True)
class RunningLab:
    """The running lab of a scenario. `guests` is the driver of its guest cluster, if any."""

    driver: Driver
    orchestrator: Orchestrator | None = None
    guests: Driver | None = None
    variables: Mapping[str, str] = field(default_factory=dict)
    """The environment variables with which `hvc` selects this lab."""


SLACK_S: Final = 12.0
"""Extra time allowed for each expectation on real processes.

Starting Python or killing a container takes time, and much more on a busy machine. The cluster's own timing is verified
in the simulator.
"""


CONTAINER_TIME_SCALE: Final = 0.3
"""The default time scale in containers, where a node may then get no CPU time for 2.6 s and still keep its lease.

Docker's cgroupfs driver gives all containers together the CPU weight of one process of a local lab.
"""


@dataclass(frozen=True, slots=True)
class ScenarioResult:
    """The result of a scenario."""

    name: str
    verdict: RunVerdict
    seconds: float
    no_effect: tuple[str, ...] = ()
    """A note for each step whose fault changed nothing."""
    power_cuts: tuple[str, ...] = ()
    """A warning for each guest of a real VM that lost its power."""

    @property
    def broken(self) -> str:
        """The first reason why the scenario has not passed, or ""."""
        return next((check.text for check in self.verdict.problems), "")


async def run(
    scenario: Scenario,
    home: Path,
    progress: Progress = launcher.silent,
    image: str | None = None,
    transports: Sequence[Transport] = (),
    time_scale: float | None = None,
) -> ScenarioResult:
    """Run a scenario in a new lab: in containers of `image` if one is given, otherwise as local processes.

    `transports` are assigned to the nodes round-robin; by default they keep those of the lab. `time_scale` defaults to
    that of a recorded run, and otherwise to LAB_TIME_SCALE, or CONTAINER_TIME_SCALE in containers. Raises Failure if
    the lab cannot be started or a fault cannot be injected.
    """
    require_real(scenario)
    if time_scale is None and scenario.criteria is not None:
        time_scale = scenario.criteria.time_scale
    config = lab_for(scenario, transports, time_scale or (LAB_TIME_SCALE if image is None else CONTAINER_TIME_SCALE))
    loop = asyncio.get_running_loop()
    began = loop.time()
    async with contextlib.AsyncExitStack() as stack:
        name = f"scenario-{scenario.name[:40]}-{secrets.token_hex(6)}"  # unique, and too long for a cluster name
        if image is None and scenario.criteria is not None and scenario.criteria.commands:
            # A command that names the recorded lab must find this one, and not the original.
            home = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="hvcluster-replay-")))
            name = config.name
        lab = await stack.enter_async_context(_start_lab(scenario, config, home, name, progress, image))
        hosts = await stack.enter_async_context(Observer(lab.driver))
        await images.install(hosts, config, progress)
        levels = [ClusterUnderTest(lab.driver, hosts, progress, lab.orchestrator)]
        if lab.guests is not None:
            levels.append(ClusterUnderTest(lab.guests, await stack.enter_async_context(Observer(lab.guests)), progress))
        result = await _run_in(scenario, levels, progress, lab.variables, own_lab=True)
    return replace(result, seconds=loop.time() - began)


async def run_in_running_lab(
    scenario: Scenario, driver: Driver, progress: Progress = launcher.silent, variables: Mapping[str, str] | None = None
) -> ScenarioResult:
    """Run a scenario in a lab that stays, at that lab's timing. Raises Failure as `run` does.

    Its faults are undone even if it fails or is cancelled. Its operations, such as adding a VM, are not. `variables`
    select the lab in the scenario's commands.
    """
    require_real(scenario)
    require_no_own_lab(scenario)
    async with attached(driver, progress) as levels, attacking(levels, "hvc run --running", progress) as claim:
        await until_healthy(levels)  # so that the repair undoes no fault that the user injected earlier
        try:
            return await _run_in(scenario, levels, progress, variables or {}, own_lab=False)
        finally:
            for level in levels:
                await level.injector.undo_faults(start=level is levels[0])  # guest nodes start with their VMs
            if scenario.criteria is None:  # in a recorded run, drains and thresholds are part of the attack
                await claim.forget(lambda change: change.is_setting)


@contextlib.asynccontextmanager
async def attacking(levels: Sequence[ClusterUnderTest], command: str, progress: Progress) -> AsyncIterator[AttackClaim]:
    """Claim a running lab as `claimed` does, and make its injectors record their changes. Raises Failure."""
    async with claimed(levels[0].driver, command, progress) as claim:
        for level in levels:
            level.injector.undo_log = UndoLog(claim, level.observer)
        yield claim


@contextlib.asynccontextmanager
async def attached(driver: Driver, progress: Progress = launcher.silent) -> AsyncIterator[list[ClusterUnderTest]]:
    """Yield the host cluster and the guest clusters of a running lab. Raises Failure USAGE for a guest's driver."""
    if driver.hosts is not None:
        remedy = f"choose the lab {driver.hosts.definition.name}, which includes it"
        raise Failure(Exit.USAGE, f"{driver.definition.name} is a guest cluster", remedy)
    async with contextlib.AsyncExitStack() as stack:
        levels = []
        for cluster in (driver, *nested_drivers(driver)):
            level = ClusterUnderTest(cluster, await stack.enter_async_context(Observer(cluster)), progress)
            stack.push_async_callback(level.injector.end)
            levels.append(level)
        yield levels


async def healthy_limit_s(levels: Sequence[ClusterUnderTest]) -> float:
    """Return how many real seconds a lab may take to become healthy."""
    limit_s = HEALTHY_S if len(levels) == 1 else GUESTS_HEALTHY_S
    return max([await stretched(limit_s, level) for level in levels])


async def until_healthy(levels: Sequence[ClusterUnderTest]) -> list[Snapshot]:
    """Wait until each cluster is healthy, and return their snapshots. Raises Failure as `Observer.until` does."""
    limit_s = await healthy_limit_s(levels)
    return [await level.observer.until_healthy(limit_s) for level in levels]


async def _run_in(
    scenario: Scenario,
    levels: Sequence[ClusterUnderTest],
    progress: Progress,
    variables: Mapping[str, str],
    *,
    own_lab: bool,
) -> ScenarioResult:
    loop = asyncio.get_running_loop()
    began = loop.time()
    hosts = levels[0].observer
    before = await hosts.poll() if hosts.driver.definition.real_vms else None
    if not scenario.timed:
        for snapshot in await until_healthy(levels):
            if warning := redundancy.warning_line(snapshot):
                progress(warning)
    recorder = _recorder(scenario, levels, progress, own_lab=own_lab)
    healthy_s = await healthy_limit_s(levels)
    async with judged_run(
        recorder, healthy_s, watch_faults=True, variables=variables, wait_for_service=not scenario.timed
    ) as judged:
        levels[0].injector.application = judged.application
        runner = ScenarioRunner(scenario, levels, progress, judged)
        try:
            verdict = await _play(scenario, runner, judged, began)
            power_cuts = [] if before is None else await power_cuts_since(hosts, before)
        finally:
            await runner.end()
    return ScenarioResult(scenario.name, verdict, loop.time() - began, tuple(runner.no_effect), tuple(power_cuts))


def _recorder(
    scenario: Scenario, levels: Sequence[ClusterUnderTest], progress: Progress, *, own_lab: bool
) -> RunRecorder:
    """Return the recorder for a scenario, and tell the injectors about it."""
    definition = levels[0].driver.definition
    criteria = criteria_for(scenario, definition, in_recorded_lab=not own_lab)
    options = RecorderOptions(
        scenario.name,
        criteria,
        interval_s=max(INTERVAL_S, scenario.requests_every_s * definition.properties.time_scale),
        own_lab=own_lab,
        clients=ClientChoice(guest_nodes=criteria is not None),
    )
    recorder = RunRecorder(
        [level.observer for level in levels], options, None if scenario.criteria is None else progress
    )
    for level in levels:
        level.injector.requests.recorder = recorder
    if criteria is not None or any(step.expect is not None and step.expect.refused for step in scenario.steps):
        levels[0].injector.stale_clients.vms = recorder.vms_with_room
    return recorder


async def _play(scenario: Scenario, runner: ScenarioRunner, judged: JudgedRun, switched_on: float) -> RunVerdict:
    recorder = judged.recorder
    recorded_scale = None if scenario.criteria is None else scenario.criteria.time_scale
    if recorded_scale not in (None, judged.criteria.time_scale):
        recorder.note(f"the limits were recorded at a time scale of {recorded_scale:g}, and converted in proportion")
    if judged.criteria.watch and judged.workload is not None:
        recorder.note("the workload causes the faults, so the steps were not run; remove `workload` to run those")
        await judged.workload.until_exit(MAX_WORKLOAD_S)
        return await judged.conclude()
    problem = await runner.run_steps(switched_on)
    recorder.history.add(StepsEnded(len(scenario.steps), problem))
    if not problem:
        if recorder.timeline.began.criteria is not None:
            await recorder.until_failed_over()  # the repair would hide a failover that does not happen
        repaired_s = time.monotonic()
        problem = await runner.check_recovery()
        await judged.watcher.poll()
        recorder.history.add(RecoveryEnded(repaired_s, (problem,) if problem else ()))
    verdict = await judged.conclude(has_waited=bool(problem))
    for check in verdict.checks:
        runner.progress(f"{check.outcome.value}: {check.name}: {check.text}")
    if verdict.problems:
        await runner.explain()
    return verdict


async def stretched(timeout_s: float, level: ClusterUnderTest) -> float:
    """Return a timeout that was chosen for LAB_TIME_SCALE, made longer for slower timers and for booting guests."""
    factor = max(1.0, level.driver.definition.properties.time_scale / LAB_TIME_SCALE)
    return timeout_s * factor + await boot_allowance_s(level.driver)


@contextlib.asynccontextmanager
async def _start_lab(
    scenario: Scenario, lab: Lab, home: Path, name: str, progress: Progress, image: str | None
) -> AsyncIterator[RunningLab]:
    """Start the scenario's lab, from a separate process if the scenario kills the orchestrator."""
    variables = {"HVC_COMPOSE": "0", "HVC_STATE": str(home.absolute()), "HVC_LAB": name}
    if image is not None:
        async with compose_project.up(lab, name, image, progress) as driver:
            yield RunningLab(
                driver,
                compose_project.OrchestratorContainer(driver),
                guests=next(iter(nested_drivers(driver)), None),
                variables={"HVC_COMPOSE": "1", "HVC_PROJECT": driver.project},
            )
    elif KILLS_ORCHESTRATOR in fault_categories(scenario):
        async with detached.started(lab, LabDir(home / name)) as (driver_alone, orchestrator):
            yield RunningLab(driver_alone, orchestrator, variables=variables)
    else:
        directory = LabDir(home / name)
        async with launcher.tied(lab, directory, StartOptions(tied=True)) as tied:
            if scenario.guests is None:
                yield RunningLab(tied, variables=variables)
            else:
                yield RunningLab(
                    tied, guests=LocalNestedDriver(directory.guest(scenario.guests.name)), variables=variables
                )


class ScenarioRunner:
    """Runs a scenario's steps in a running lab. `levels` holds the host cluster, then the guest cluster if any."""

    def __init__(
        self,
        scenario: Scenario,
        levels: Sequence[ClusterUnderTest],
        progress: Progress = launcher.silent,
        judged: JudgedRun | None = None,
    ) -> None:
        self._judged = judged
        self._scenario = scenario
        self._levels = levels
        self.progress = progress
        self._partitioned = levels[0]
        self._remembered = Observation()
        self._replies = ExpectedReplies()
        self.no_effect: list[str] = []
        self._damaged: set[str] = set()
        self._scale = levels[0].driver.definition.properties.time_scale

    async def end(self) -> None:
        """Cancel unfinished requests and release the injectors' resources."""
        for level in self._levels:
            await level.injector.end()

    async def run_steps(self, switched_on: float) -> str:
        """Run all steps and return the first failure, or "". `switched_on` is the loop time when the lab started."""
        if not self._scenario.timed:
            self._remembered = await self._observe()
        for number, step in enumerate(self._scenario.steps, 1):
            if step.at_us is not None:
                await _until(switched_on + step.at_us / US_PER_S * self._scale)
            broken = await self.step(step, number)
            if broken or self._replies.problem():
                return self._replies.problem() or f"step {number}: {broken}"
        while True:  # every request has a deadline
            if (unexpected := self._replies.problem()) or not self._replies.unanswered():
                return unexpected
            await asyncio.sleep(POLL_S)

    async def check_recovery(self) -> str:
        """Repair an unhealthy lab and wait for it to recover. Return an error message, or "" on success."""
        if not [missing for level in self._levels for missing in self._missing(await level.observer.snapshot())]:
            return ""
        self.progress("scenario finished; repairing the lab to verify its disks")
        await self._inject(RepairAll())
        for level in self._levels:
            limit_s = await stretched(HEALTHY_S, level)
            try:
                await level.observer.until(lambda now: not self._missing(now), "a healthy lab", limit_s, clients=True)
            except Failure as error:
                return error.text
        return ""

    def _missing(self, snapshot: Snapshot) -> list[str]:
        """Return the lab's problems, except those that a repair cannot fix.

        These are guest nodes whose disks the scenario damaged, and a file witness that is waiting for its next retry.
        """
        found = health.problems(snapshot.lab_state())
        if snapshot.definition.file_witness is not None:
            found = [problem for problem in found if problem != health.NO_WITNESS_VOTE]
        return [problem.text for problem in found if problem.subject not in self._damaged]

    async def explain(self) -> None:
        """Print the latest facts, to help explain a failure."""
        facts = sorted([fact for level in self._levels for fact in await level.last_facts()])
        for at_us, line in facts:
            self.progress(f"{(at_us - facts[-1][0]) / US_PER_S:+8.3f} s  {line}")

    async def _inject_and_record(self, action: Action) -> None:
        """Inject an action, and record it unless the watcher can see it."""
        if self._judged is None:
            await self._inject(action)
            return
        recorder = self._judged.recorder
        if recorder.pending_failovers() and recorder.timeline.began.criteria is not None:
            await recorder.poll()  # the new owners must be known before a lost host returns
        if isinstance(action, Fault) and (action.IS_WATCHED or action.IS_REPAIR):
            await self._inject(action)
            await self._judged.watcher.poll()
            return
        fault = recorder.begin_fault(action.category, describe_action(action), FaultImpact.FAILOVER)
        await self._inject(action)
        recorder.end_fault(fault)

    async def _inject(self, fault: Action) -> None:
        """Inject a fault into the host cluster, the guest cluster or both, depending on its target."""
        hosts, guests = self._levels[0], self._scenario.guests
        if guests is None:
            await hosts.injector.inject(fault)
            return
        level = self._levels[targets_nested(fault, guests)]
        if isinstance(fault, Submit):
            await level.injector.inject(fault)
            return
        if isinstance(fault, PartitionNodes):
            self._partitioned = level
        if isinstance(fault, BreakVm) and fault.damages_disk and fault.target in [node.name for node in guests.nodes]:
            self._damaged.add(fault.target)
        await level.injector.inject(fault)
        if isinstance(fault, RepairAll):
            await self._levels[1].injector.repair_all(start=False)  # guest nodes start with their VMs
        elif (shared := shared_with(fault, guests)) is not None:
            await self._levels[1].injector.inject(shared)

    def _fault_state(self) -> object:
        return [level.injector.fault_state() for level in self._levels]

    async def step(self, step: ScenarioStep, number: int = 1) -> str:
        """Perform one step. Return why its expectation was not met, or "". Raises Failure if fault injection fails."""
        if step.remember:
            self._remembered = await self._observe()
        if step.action is not None:
            before = self._fault_state()
            await self._inject_and_record(step.action)
            self.no_effect += no_effect_notes(number, step.action, before, self._fault_state())
            guests = self._scenario.guests
            level = self._levels[guests is not None and targets_nested(step.action, guests)]
            self._replies.add(number, step, level.injector.last_reply)
        if step.wait_s:
            await asyncio.sleep(step.wait_s * self._scale)
        if step.expect is None:
            return ""
        with waiting_for(f"the expectation of step {number}") as wait:
            missing = await self._expect(step.expect, self._remembered, wait)
        hosts = self._levels[0]
        if missing and hosts.driver.definition.real_vms:
            missing += console_tails(hosts.driver, (await hosts.observer.snapshot()).client_errors)
        return missing

    async def _expect(self, expect: Expectation, remembered: Observation, wait: ActiveWait) -> str:
        loop = asyncio.get_running_loop()
        expect = with_other_side(expect, self._partitioned.injector.other_side)
        if "all" in expect.online:  # needed when no node can list the groups
            expect = replace(expect, online=tuple(group.name for group in self._levels[0].driver.definition.groups))
        end = loop.time() + expect.within_s * self._scale + (0.0 if expect.hold else SLACK_S)
        if not expect.hold and (expect.served or expect.healthy):
            end += await boot_allowance_s(self._levels[0].driver)
        while True:
            unanswered = self._replies.unanswered()
            missing = unmet(expect, replace(await self._observe(expect), unanswered=unanswered), remembered)
            wait.reason = missing
            if bool(missing) == expect.hold:
                return missing if expect.hold else ""
            if loop.time() >= end or self._replies.problem():
                return missing
            await asyncio.sleep(POLL_S)

    async def _observe(self, expect: Expectation | None = None) -> Observation:
        """Observe all clusters of the lab."""
        seen = [await level.observe(expect) for level in self._levels]
        return seen[0] if len(seen) == 1 else merge_observations(*seen)


async def _until(instant: float) -> None:
    """Sleep until `instant` on the event loop's clock."""
    await asyncio.sleep(max(0.0, instant - asyncio.get_running_loop().time()))
