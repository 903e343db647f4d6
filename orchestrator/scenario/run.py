"""Runs a scenario file on real processes or containers, in real time.

A scenario gets its own lab, which is removed afterward, or uses a running lab. `runs.scenario` plays the
steps. At the end, the lab is repaired, and `runs.verdict` judges the recorded history.
"""

import asyncio
import contextlib
import secrets
import tempfile
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from model.errors import Exit, Failure
from model.lab.lab import LAB_TIME_SCALE, Lab
from model.lab.scenario_file import Scenario
from model.scenario.faults import Fault
from model.scenario.restorable import require_restorable
from model.status import health, redundancy
from model.storage.scsi import Transport
from model.values import replace
from orchestrator.clients.probe import INTERVAL_S
from orchestrator.disks import images
from orchestrator.driver.compose import Compose
from orchestrator.driver.driver import Driver
from orchestrator.driver.state import SCENARIO_PREFIX, LabDir
from orchestrator.launch import compose_project, launcher
from orchestrator.launch.launcher import StartOptions
from orchestrator.observe.observer import Observer
from orchestrator.observe.readiness import console_tails
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.faults.attack_claim import AttackClaim, claimed
from orchestrator.operate.nested.drivers import LocalNestedDriver, nested_drivers
from orchestrator.operate.vms.guest_power import power_cuts_since
from orchestrator.recording.judged_run import JudgedRun, judged_run
from orchestrator.recording.recorder import RunRecorder
from runs.recording.groups import ClientChoice, guest_node_names
from runs.recording.recorder import RecorderOptions
from runs.scenario.ending import end_steps
from runs.scenario.lab import SLACK_S, RealSteps
from runs.scenario.moves import may_move
from runs.scenario.replay import criteria_for
from runs.scenario.runner import ScenarioRunner, StepNotPlayed
from runs.verdict.conduct import EXPECTED
from runs.verdict.judge import RunVerdict
from runs.verdict.records import HOSTS

from . import detached
from .cluster import ClusterUnderTest
from .injector import Orchestrator, readmissions_in
from .lab import KILLS_ORCHESTRATOR, fault_categories, lab_for, require_no_own_lab, require_real
from .running_lab import HEALTHY_S, RunningScenarioLab, stretched
from .undo_log import UndoLog

MAX_WORKLOAD_S: Final = 2 * 3600.0
NESTED_HEALTHY_S: Final = 120.0
"""How long to wait for a healthy guest cluster, whose nodes start only after their VMs have booted."""

Progress = Callable[[str], None]


@dataclass(frozen=True, slots=True)
class RunningLab:
    """The running lab of a scenario. `nested` is the driver of its guest cluster, if any."""

    driver: Driver
    orchestrator: Orchestrator | None = None
    nested: Driver | None = None
    variables: Mapping[str, str] = field(default_factory=dict)
    """The environment variables with which `hvc` selects this lab."""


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
    steps: RealSteps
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
    require_real(scenario, in_containers=image is not None)
    if time_scale is None and scenario.criteria is not None:
        time_scale = scenario.criteria.time_scale
    config = lab_for(scenario, transports, time_scale or (LAB_TIME_SCALE if image is None else CONTAINER_TIME_SCALE))
    if time_scale is None and image is not None and scenario.criteria is not None:
        # The limits are meant for the usual timing, not for the slower one of containers.
        scenario = replace(scenario, criteria=replace(scenario.criteria, time_scale=LAB_TIME_SCALE))
    loop = asyncio.get_running_loop()
    began = loop.time()
    async with contextlib.AsyncExitStack() as stack:
        # Unique, and too long for a cluster name.
        name = f"{SCENARIO_PREFIX}{scenario.name[:40]}-{secrets.token_hex(6)}"
        if image is None and scenario.criteria is not None and scenario.criteria.commands:
            # A command that names the recorded lab must find this one, and not the original.
            home = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="hvcluster-replay-")))
            stack.push_async_callback(_stop_labs, home)
            name = config.name
        lab = await stack.enter_async_context(_start_lab(scenario, config, home, name, progress, image))
        hosts = await stack.enter_async_context(Observer(lab.driver))
        await images.install(hosts, config, progress)
        levels = [ClusterUnderTest(lab.driver, hosts, progress, lab.orchestrator)]
        if lab.nested is not None:
            levels.append(ClusterUnderTest(lab.nested, await stack.enter_async_context(Observer(lab.nested)), progress))
        result = await _run_in(scenario, levels, progress, lab.variables, own_lab=True)
    return replace(result, seconds=loop.time() - began)


async def _stop_labs(home: Path) -> None:
    """Stop the labs that a replay's commands have started. Those are not tied to this process."""
    for folder in await asyncio.to_thread(lambda: list(home.iterdir())):
        if (directory := LabDir(folder)).is_lab:
            await launcher.down(directory)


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
        snapshots = await until_healthy(levels)
        if scenario.criteria is not None:
            require_no_lasting_problem(snapshots)
        roles = {group.name for group in snapshots[0].definition.groups if group.resources}
        vms = {group.name: bool(group.checkpoints) for group in snapshots[0].groups if group.name not in roles}
        require_restorable(
            scenario.name, scenario.steps, vms, guest_node_names([found.definition for found in snapshots])
        )
        # The repair must undo no fault that the user injected earlier, and nothing that a healthy lab may have.
        for level, snapshot in zip(levels, snapshots, strict=True):
            level.injector.owed.spared = readmissions_in(snapshot.best)
            level.injector.earlier_links = level.driver.link_store.read().rules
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
    limit_s = HEALTHY_S if len(levels) == 1 else NESTED_HEALTHY_S
    return max([await stretched(limit_s, level) for level in levels])


async def until_healthy(levels: Sequence[ClusterUnderTest]) -> list[Snapshot]:
    """Wait until each cluster is healthy, and return their snapshots. Raises Failure as `Observer.until` does."""
    limit_s = await healthy_limit_s(levels)
    return [await level.observer.until_healthy(limit_s) for level in levels]


def require_no_lasting_problem(snapshots: Sequence[Snapshot]) -> None:
    """Raise Failure (REFUSED) if a lab has a problem that no wait ends, so that no run could call it recovered.

    A guest that an operator has paused is no such problem, because a run leaves it alone.
    """
    for snapshot in snapshots:
        lasting = health.reported_problems(snapshot.lab_state(), with_paused_guests=False)
        if problems := [problem.text for problem in lasting]:
            text = f"{snapshot.definition.name} is not healthy, so no fault was injected: {health.summarize(problems)}"
            raise Failure(Exit.REFUSED, text)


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
        recorder, healthy_s, watch_faults=True, variables=variables, wait_for_service=not scenario.timed, has_steps=True
    ) as judged:
        levels[0].injector.application = judged.application
        lab = RunningScenarioLab(levels, judged)
        first_leader = _leader_of(recorder.clusters[HOSTS].snapshot)
        runner = ScenarioRunner(scenario, lab)
        try:
            verdict = await _play(scenario, runner, judged, began, own_lab=own_lab)
            for check in verdict.checks:
                if check.name != EXPECTED:  # the caller may yet correct this one for the lab's timing
                    progress(f"{check.outcome.value}: {check.name}: {check.text}")
            if verdict.problems:
                await lab.explain(progress)
            power_cuts = [] if before is None else await power_cuts_since(hosts, before)
        finally:
            await lab.end()
    steps = RealSteps(
        lab.time_scale, SLACK_S, tuple(runner.late_steps), runner.failed_step, lab.performed, first_leader
    )
    seconds = loop.time() - began
    return ScenarioResult(scenario.name, verdict, seconds, steps, tuple(runner.no_effect), tuple(power_cuts))


def _leader_of(snapshot: Snapshot) -> str:
    return snapshot.node_name(snapshot.best.leader) if snapshot.best is not None and snapshot.has_leader else ""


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


async def _play(
    scenario: Scenario, runner: ScenarioRunner, judged: JudgedRun, switched_on: float, *, own_lab: bool
) -> RunVerdict:
    recorder = judged.recorder
    if scenario.note:
        recorder.note(scenario.note)
    recorded_scale = None if scenario.criteria is None else scenario.criteria.time_scale
    if recorded_scale not in (None, judged.criteria.time_scale):
        recorder.note(f"the limits apply at a time scale of {recorded_scale:g}, and were converted in proportion")
    if judged.criteria.watch and judged.workload is not None:
        recorder.note("the workload causes the faults, so the steps were not run; remove `workload` to run those")
        await judged.workload.until_exit(MAX_WORKLOAD_S)
        return await judged.conclude()
    hosts = recorder.clusters[HOSTS].observer
    steps = len(scenario.steps)

    async def check_programs(groups: Sequence[str]) -> None:
        if await recorder.check_programs(judged.recovery_s, roles=() if "all" in groups else groups):
            await judged.verifier.after_restarts()

    try:
        problem = await runner.run_steps(switched_on, check_programs)
    except StepNotPlayed as error:
        recorder.error(error.text)
        problem = ""
        steps = error.number - 1
    if problem and hosts.driver.definition.real_vms:
        problem += console_tails(hosts.driver, (await hosts.snapshot()).client_errors)
    has_moves = any(may_move(step.action) for step in scenario.steps if step.action is not None)
    if problem and has_moves and scenario.nested is not None and isinstance(hosts.driver, Compose):
        recorder.note("in containers, a live migration restarts a guest node, which interrupts its roles")
    if problem and not own_lab and any(isinstance(step.action, Fault) for step in scenario.steps):
        recorder.note(
            "the faults are undone after the verdict, but operations such as `fill_volume` are not. A VM that has "
            "failed too often needs `hvc online`, and one with a damaged disk needs a restore; see `hvc status`"
        )
    problem = await end_steps(runner, recorder, steps, problem, watch=judged.watcher.poll)
    return await judged.conclude(has_waited=bool(problem))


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
                nested=next(iter(nested_drivers(driver)), None),
                variables={"HVC_COMPOSE": "1", "HVC_PROJECT": driver.project},
            )
    elif KILLS_ORCHESTRATOR in fault_categories(scenario):
        async with detached.started(lab, LabDir(home / name)) as (driver_alone, orchestrator):
            yield RunningLab(driver_alone, orchestrator, variables=variables)
    else:
        directory = LabDir(home / name)
        async with launcher.tied(lab, directory, StartOptions(tied=True)) as tied:
            if scenario.nested is None:
                yield RunningLab(tied, variables=variables)
            else:
                yield RunningLab(
                    tied, nested=LocalNestedDriver(directory.nested_dir(scenario.nested.name)), variables=variables
                )
