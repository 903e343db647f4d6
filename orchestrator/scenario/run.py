"""Runs a scenario file on real processes or containers, in real time.

A scenario gets its own lab, which is removed afterward, or uses a running lab. `model.scenario` evaluates the
expectations. At the end, the lab is repaired, and the invariants and acknowledged writes are verified.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from model.cluster.vocabulary import US_PER_S
from model.errors import Exit, Failure
from model.formats.counts import count
from model.lab.lab import LAB_TIME_SCALE, Lab
from model.lab.scenario_file import Scenario
from model.scenario.actions import Action, Submit
from model.scenario.faults import (
    LAB_WIDE_FAULTS,
    CorruptApp,
    CorruptOs,
    FillDisk,
    InfectVm,
    KillOrchestrator,
    PartitionNodes,
    RepairAll,
)
from model.scenario.guest_cluster import merge_observations, shared_with, targets_guests
from model.scenario.injection import no_effect_notes, with_other_side
from model.scenario.replies import ExpectedReplies
from model.scenario.scenario import Expectation, Observation, ScenarioStep, unmet
from model.status import health, redundancy
from model.storage.scsi import Transport
from model.values import replace
from orchestrator.clients.probe import INTERVAL_S, Probe
from orchestrator.disks import images
from orchestrator.driver.driver import Address, Driver
from orchestrator.driver.state import LabDir
from orchestrator.launch import compose_project, launcher
from orchestrator.launch.launcher import StartOptions
from orchestrator.observe.observer import Observer
from orchestrator.observe.readiness import boot_allowance_s, console_tails
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.guest_lab import GuestLab, guest_labs
from orchestrator.operate.guest_power import power_cuts_since
from orchestrator.waiting import ActiveWait, waiting_for

from . import detached
from .cluster import ClusterUnderTest
from .injector import Orchestrator
from .lab import fault_kinds, lab_for, require_no_own_lab, require_real
from .vm_clients import VmClients

HEALTHY_S: Final = 60.0
POLL_S: Final = 0.1
"""Polling interval: one heartbeat at the lab's time scale."""
ON_DISK: Final = (CorruptOs, CorruptApp, InfectVm, FillDisk)
"""Faults that a restart does not repair."""
GUESTS_HEALTHY_S: Final = 120.0
"""How long to wait for a healthy guest cluster, whose nodes start only after their VMs have booted."""

Progress = Callable[[str], None]


@dataclass(frozen=True, slots=True)
class RunningLab:
    """The running lab of a scenario. `guests` is the driver of its guest cluster, if any."""

    driver: Driver
    orchestrator: Orchestrator | None = None
    guests: Driver | None = None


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
    """The result of a scenario. `broken` is empty if all expectations were met and all invariants held."""

    name: str
    broken: str
    seconds: float
    no_effect: tuple[str, ...] = ()
    """A note for each step whose fault changed nothing."""
    unverified: tuple[str, ...] = ()
    """The real VMs without a readiness probe, about whose guests the result says nothing."""
    power_cuts: tuple[str, ...] = ()
    """A warning for each guest of a real VM that lost its power."""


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
    LAB_TIME_SCALE, or CONTAINER_TIME_SCALE in containers. Raises Failure if the lab cannot be started or a fault cannot
    be injected.
    """
    require_real(scenario)
    config = lab_for(scenario, transports, time_scale or (LAB_TIME_SCALE if image is None else CONTAINER_TIME_SCALE))
    loop = asyncio.get_running_loop()
    began = loop.time()
    async with contextlib.AsyncExitStack() as stack:
        lab = await stack.enter_async_context(_start_lab(scenario, config, home, progress, image))
        hosts = await stack.enter_async_context(Observer(lab.driver))
        await images.install(hosts, config, progress)
        levels = [ClusterUnderTest(lab.driver, hosts, progress, lab.orchestrator)]
        if lab.guests is not None:
            levels.append(ClusterUnderTest(lab.guests, await stack.enter_async_context(Observer(lab.guests)), progress))
        result = await _run_in(scenario, levels, progress)
    return replace(result, seconds=loop.time() - began)


async def run_in_running_lab(
    scenario: Scenario, driver: Driver, progress: Progress = launcher.silent
) -> ScenarioResult:
    """Run a scenario in a lab that stays, at that lab's timing. Raises Failure as `run` does.

    Its faults are undone even if it fails or is cancelled. Its operations, such as adding a VM, are not.
    """
    require_real(scenario)
    require_no_own_lab(scenario)
    async with attached(driver, progress) as levels:
        await until_healthy(levels)  # so that the repair undoes no fault that the user injected earlier
        try:
            return await _run_in(scenario, levels, progress)
        finally:
            for level in levels:
                await level.injector.undo_faults(start=level is levels[0])  # guest nodes start with their VMs


@contextlib.asynccontextmanager
async def attached(driver: Driver, progress: Progress = launcher.silent) -> AsyncIterator[list[ClusterUnderTest]]:
    """Yield the host cluster and the guest clusters of a running lab. Raises Failure USAGE for a guest's driver."""
    if driver.hosts is not None:
        remedy = f"choose the lab {driver.hosts.definition.name}, which includes it"
        raise Failure(Exit.USAGE, f"{driver.definition.name} is a guest cluster", remedy)
    async with contextlib.AsyncExitStack() as stack:
        levels = []
        for cluster in (driver, *guest_labs(driver)):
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


async def _run_in(scenario: Scenario, levels: Sequence[ClusterUnderTest], progress: Progress) -> ScenarioResult:
    loop = asyncio.get_running_loop()
    began = loop.time()
    hosts = levels[0].observer
    real_vms = hosts.driver.definition.real_vms
    unverified = tuple(sorted(real_vms.difference((await hosts.driver.addresses()).probes)))
    runner = ScenarioRunner(scenario, levels, progress)
    before = await hosts.poll() if real_vms else None
    try:
        broken = await _play(scenario, levels, runner)
        power_cuts = [] if before is None else await power_cuts_since(hosts, before)
    finally:
        await runner.end()
    return ScenarioResult(
        scenario.name,
        broken,
        loop.time() - began,
        no_effect=tuple(runner.no_effect),
        unverified=unverified,
        power_cuts=tuple(power_cuts),
    )


async def _play(scenario: Scenario, levels: Sequence[ClusterUnderTest], runner: ScenarioRunner) -> str:
    """Run the steps and the final checks. Return the first failure, or ""."""
    switched_on = asyncio.get_running_loop().time()
    if not scenario.timed:
        for snapshot in await until_healthy(levels):
            if warning := redundancy.warning_line(snapshot):
                runner.progress(warning)
    hosts = levels[0]
    for vm in sorted(hosts.driver.definition.real_vms):
        runner.progress(f"{vm}: its data is not verified, because it runs a real operating system")
    every_s = max(INTERVAL_S, scenario.requests_every_s * hosts.driver.definition.properties.time_scale)
    async with Probe(await _served(levels), every_s) as probe:
        hosts.injector.clients.probe = probe
        hosts.injector.stale_clients.enabled = any(
            step.expect is not None and step.expect.refused for step in scenario.steps
        )
        broken = await runner.run_steps(switched_on)
        await probe.pause()
        broken = (
            broken
            or await runner.check_recovery()
            or await _verify(hosts.injector.clients, runner.progress)
            or await _check_invariants(levels)
        )
        if broken:
            await runner.explain()
        return broken


async def stretched(timeout_s: float, level: ClusterUnderTest) -> float:
    """Return a timeout that was chosen for LAB_TIME_SCALE, made longer for slower timers and for booting guests."""
    factor = max(1.0, level.driver.definition.properties.time_scale / LAB_TIME_SCALE)
    return timeout_s * factor + await boot_allowance_s(level.driver)


async def _served(levels: Sequence[ClusterUnderTest]) -> dict[str, Address]:
    """Return the client addresses of all VMs and roles, except real VMs and VMs that are guest nodes."""
    nodes = {node.name for level in levels for node in level.driver.definition.nodes}
    without_journal = nodes | levels[0].driver.definition.real_vms
    found = [(await level.driver.addresses()).vms for level in levels]
    return {name: address for vms in found for name, address in vms.items() if name not in without_journal}


@contextlib.asynccontextmanager
async def _start_lab(
    scenario: Scenario, lab: Lab, home: Path, progress: Progress, image: str | None
) -> AsyncIterator[RunningLab]:
    """Start the scenario's lab, from a separate process if the scenario kills the orchestrator."""
    name = f"scenario-{scenario.name[:40]}-{secrets.token_hex(6)}"  # unique, and too long for a cluster name
    if image is not None:
        async with compose_project.up(lab, name, image, progress) as driver:
            yield RunningLab(
                driver, compose_project.OrchestratorContainer(driver), guests=next(iter(guest_labs(driver)), None)
            )
    elif KillOrchestrator in fault_kinds(scenario):
        async with detached.started(lab, LabDir(home / name)) as (driver_alone, orchestrator):
            yield RunningLab(driver_alone, orchestrator)
    else:
        directory = LabDir(home / name)
        async with launcher.tied(lab, directory, StartOptions(tied=True)) as tied:
            if scenario.guests is None:
                yield RunningLab(tied)
            else:
                yield RunningLab(tied, guests=GuestLab(directory.guest(scenario.guests.name)))


async def _verify(clients: VmClients, progress: Progress) -> str:
    for verdict in await clients.verify():
        if verdict.problems:
            return f"{verdict.vm}: {'; '.join(verdict.problems[:3])}"
        progress(f"{verdict.vm}: verified {count(verdict.acknowledged, 'acknowledged write')}")
    return ""


async def _check_invariants(levels: Sequence[ClusterUnderTest]) -> str:
    found = [problem for level in levels for problem in await level.violations()]
    return "; ".join(found[:3])


class ScenarioRunner:
    """Runs a scenario's steps in a running lab. `levels` holds the host cluster, then the guest cluster if any."""

    def __init__(
        self, scenario: Scenario, levels: Sequence[ClusterUnderTest], progress: Progress = launcher.silent
    ) -> None:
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
                return f"after everything was repaired: {error.text}"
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

    async def _inject(self, fault: Action) -> None:
        """Inject a fault into the host cluster, the guest cluster or both, depending on its target."""
        hosts, guests = self._levels[0], self._scenario.guests
        if guests is None:
            await hosts.injector.inject(fault)
            return
        level = self._levels[targets_guests(fault, guests)]
        if isinstance(fault, Submit):
            await level.injector.inject(fault)
            return
        if isinstance(fault, PartitionNodes):
            self._partitioned = level
        if isinstance(fault, ON_DISK) and fault.target in [node.name for node in guests.nodes]:
            self._damaged.add(fault.target)
        await level.injector.inject(fault)
        if isinstance(fault, RepairAll):
            await self._levels[1].injector.repair_all(start=False)  # guest nodes start with their VMs
        elif fault.kind in LAB_WIDE_FAULTS and (shared := shared_with(fault, guests)) is not None:
            await self._levels[1].injector.inject(shared)

    def _fault_state(self) -> object:
        return [level.injector.fault_state() for level in self._levels]

    async def step(self, step: ScenarioStep, number: int = 1) -> str:
        """Perform one step. Return why its expectation was not met, or "". Raises Failure if fault injection fails."""
        if step.remember:
            self._remembered = await self._observe()
        if step.action is not None:
            before = self._fault_state()
            await self._inject(step.action)
            self.no_effect += no_effect_notes(number, step.action, before, self._fault_state())
            guests = self._scenario.guests
            level = self._levels[guests is not None and targets_guests(step.action, guests)]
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
