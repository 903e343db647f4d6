"""Plays a scenario file on real processes or containers: the story that the simulator plays too, in real time.

Every scenario gets a lab of its own, gone when the story is over. `injector` makes the faults.
`model.scenario.scenario` judges what was expected, and never acts.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from model.cluster import health
from model.cluster.definition import initiator_name
from model.cluster.vocabulary import US_PER_S
from model.history.invariants import (
    RecordedFact,
    one_leader_per_term,
    one_owner_per_generation,
    one_writer,
    one_writer_per_extent,
)
from model.scenario.faults import LAB_WIDE_FAULTS, OTHER_SIDE, Fault, FaultKind
from model.scenario.guest_cluster import merge_observations, targets_guests
from model.scenario.scenario import Expectation, GroupObservation, Observation, Scenario, ScenarioStep, unmet
from model.storage.scsi import Transport
from orchestrator.clients.probe import INTERVAL_S, Probe, unserved
from orchestrator.driver.driver import Address, Driver
from orchestrator.driver.state import LabDir
from orchestrator.errors import Exit, Failure
from orchestrator.launch import compose_project, launcher
from orchestrator.launch.launcher import StartOptions
from orchestrator.observe.array_status import conflicts, executed, is_write
from orchestrator.observe.observer import Observer
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.guest_lab import GuestLab

from . import detached
from .injector import FaultInjector, Orchestrator, poll_all
from .lab import cuts_power, lab_for, require_real, words

# ----------------------------------------------------------------------------------------------------------------------
# One cluster of a scenario's lab on real processes: faults go in, observations come out.
#
# `model.scenario.scenario` judges what an observation means. Invariants are judged by the array's journal and by the
# facts that nodes recorded.

LAST_FACTS: Final = 100
"""Decisions that are told when a story went wrong: a failover has about twenty, a cluster that forms fifty."""


class ClusterUnderTest:
    """One cluster, who looks at it, and what injects faults into it."""

    def __init__(
        self, driver: Driver, observer: Observer, tell: Callable[[str], None], orchestrator: Orchestrator | None = None
    ) -> None:
        self.driver = driver
        self.observer = observer
        self.injector = FaultInjector(driver, observer, tell, orchestrator)

    async def see(self, expect: Expectation | None = None) -> Observation:
        """One look. VMs are sent a client's record, and the array's journal is read, only where `expect` needs it."""
        asked = () if expect is None else (*expect.served, *expect.unserved)
        health_needed = expect is not None and expect.healthy
        snapshot = await (self.observer.snapshot() if health_needed else poll_all(self.observer))
        best = snapshot.best
        rows = best.groups if best is not None else ()
        running: dict[str, list[str]] = {}
        for number in sorted(snapshot.replies):
            for name in sorted(snapshot.running(number)):
                running.setdefault(name, []).append(snapshot.node_name(number))
        return Observation(
            groups={g.name: GroupObservation(g.state, snapshot.node_name(g.owner), g.generation) for g in rows},
            nodes={n.name: n.state for n in best.nodes} if best is not None and best.quorum else {},
            running={vm: tuple(names) for vm, names in running.items()},
            refused=await self._refused(snapshot) if expect is not None and expect.refused else frozenset(),
            unserved=await unserved((await self.driver.addresses()).vms, asked) if asked else frozenset(),
            problems=tuple(snapshot.unhealthy()) if health_needed else None,
        )

    async def _refused(self, snapshot: Snapshot) -> frozenset[str]:
        if snapshot.luns is None:
            return frozenset()
        names = {initiator_name(node.name): node.name for node in self.driver.definition.nodes}
        rows = conflicts(row for row in await self.observer.journal() if is_write(row))
        return frozenset(names[row.nexus.initiator] for row in rows if row.nexus.initiator in names)

    async def judge(self) -> Iterator[str]:
        """What broke an invariant, by the array's own journal and the facts that nodes recorded."""
        definition = self.driver.definition
        groups = {group.lun: group.name for group in definition.groups if group.extent is None}
        extents = {group.name: (group.lun, group.extent) for group in definition.groups if group.extent is not None}
        volumes = {volume.lun: volume.name for volume in definition.volumes}
        rows = executed(await self.observer.journal())
        facts = [
            RecordedFact(told.line.kind, told.node, told.line.reason, dict(told.line.about))
            for told in await self.observer.all_facts()
        ]
        return iter(
            [
                *one_writer(rows, groups),
                *one_writer_per_extent(rows, extents, volumes),
                *one_leader_per_term(facts),
                *one_owner_per_generation(facts),
            ]
        )

    async def last_facts(self) -> list[tuple[int, str]]:
        """Its last decisions: when, in microseconds of the machine's monotonic clock, and what.

        What a node says again and again is told once, where it said so last.
        """
        last: dict[str, int] = {}
        for told in await self.observer.all_facts():
            line = f"{self.driver.definition.node_name(told.node)}  {told.line.line}"
            last.pop(line, None)
            last[line] = told.line.monotonic_us
        return [(at_us, line) for line, at_us in last.items()][-LAST_FACTS:]


# ----------------------------------------------------------------------------------------------------------------------
# One story from its start to its verdict.

HEALTHY_S: Final = 60.0
LOOK_S: Final = 0.1
"""Between two looks at a lab: one of its heartbeats."""
ON_DISK: Final = (FaultKind.CORRUPT_OS, FaultKind.CORRUPT_APP, FaultKind.INFECT, FaultKind.FILL_DISK)
"""What no restart mends."""
GUESTS_HEALTHY_S: Final = 120.0
"""A guest node starts when its VM has booted."""

Progress = Callable[[str], None]


@dataclass(frozen=True, slots=True)
class Stage:
    """Where a story is played. `guests`: the driver of its guest cluster, if it has one."""

    driver: Driver
    orchestrator: Orchestrator | None = None
    guests: Driver | None = None


SLACK_S: Final = 12.0
"""What a real lab may take longer than a virtual one.

Processes start Python, and engines take half a second for a kill; on a machine that has other things to do, each takes
many times as long. Whether the cluster itself is in time is judged in virtual time, where no machine is in the way.
"""


STALL_S: Final = 0.5
"""Half of what it takes in a lab until a silent node is taken for dead."""
_TICK_S: Final = 0.05


@dataclass(frozen=True, slots=True)
class ScenarioResult:
    """How a scenario ended. `broken` is empty when every expectation was met and every invariant held."""

    name: str
    broken: str
    seconds: float
    stalled_s: float = 0.0
    """How long the machine stood still, where that alone may have broken the story: nodes that cannot run take each
    other for dead. Nothing excuses a broken invariant, or a lab that does not recover: it is 0 there."""


async def run(
    scenario: Scenario,
    home: Path,
    progress: Progress = launcher.silent,
    image: str | None = None,
    transports: Sequence[Transport] = (),
) -> ScenarioResult:
    """Run one scenario in a lab of its own: containers of `image`, or processes where there is none.

    `transports`: what carries the paths of its nodes, in turn; none: Fibre Channel.

    Raises Failure only where the lab itself could not be had.
    """
    require_real(scenario)
    loop = asyncio.get_running_loop()
    began = loop.time()
    async with contextlib.AsyncExitStack() as stack:
        stalls = await stack.enter_async_context(_stalls())
        stage = await stack.enter_async_context(_stage(scenario, home, progress, image, transports))
        hosts = await stack.enter_async_context(Observer(stage.driver))
        levels = [ClusterUnderTest(stage.driver, hosts, progress, stage.orchestrator)]
        if stage.guests is not None:
            levels.append(
                ClusterUnderTest(stage.guests, await stack.enter_async_context(Observer(stage.guests)), progress)
            )
        runner = ScenarioRunner(scenario, levels, progress)
        try:
            broken, stalled_s = await _play(scenario, levels, runner, stalls)
        finally:
            await runner.end()
    return ScenarioResult(scenario.name, broken, loop.time() - began, stalled_s)


@contextlib.asynccontextmanager
async def _stalls() -> AsyncIterator[list[float]]:
    """The longest stall of this process so far, in seconds: how much later than it wanted it woke up."""
    longest = [0.0]

    async def watch() -> None:
        loop = asyncio.get_running_loop()
        while True:
            due = loop.time() + _TICK_S
            await asyncio.sleep(_TICK_S)
            longest[0] = max(longest[0], loop.time() - due)

    task = asyncio.create_task(watch(), name="stalls")
    try:
        yield longest
    finally:
        task.cancel()


async def _play(
    scenario: Scenario, levels: Sequence[ClusterUnderTest], runner: ScenarioRunner, stalls: Sequence[float]
) -> tuple[str, float]:
    """Tell the story, and check what it leaves behind; returns `broken` and `stalled_s` of its outcome."""
    switched_on = asyncio.get_running_loop().time()
    if not scenario.timed:
        for level in levels:
            await level.observer.until_healthy(HEALTHY_S if len(levels) == 1 else GUESTS_HEALTHY_S)
    hosts = levels[0]
    every_s = max(INTERVAL_S, scenario.requests_every_s * hosts.driver.definition.properties.time_scale)
    async with Probe(await _served(levels), every_s) as probe:
        hosts.injector.checkpoints.clients = probe
        hosts.injector.stale_clients.wanted = any(
            step.expect is not None and step.expect.refused for step in scenario.steps
        )
        unmet = await runner.run_steps(switched_on)
        await probe.pause()
        stalled_s = stalls[0] if unmet and stalls[0] >= STALL_S else 0.0
        broken = unmet
        if not unmet or stalled_s:
            broken = await runner.lights_on() or await _verify(probe) or await _judge(levels)
            broken, stalled_s = (broken, 0.0) if broken else (unmet, stalled_s)
        if broken:
            await runner.explain()
        return broken, stalled_s


async def _served(levels: Sequence[ClusterUnderTest]) -> dict[str, Address]:
    """Where clients go: to every VM and role, but to no VM that is a node itself."""
    nodes = {node.name for level in levels for node in level.driver.definition.nodes}
    found = [(await level.driver.addresses()).vms for level in levels]
    return {name: address for vms in found for name, address in vms.items() if name not in nodes}


@contextlib.asynccontextmanager
async def _stage(
    scenario: Scenario, home: Path, progress: Progress, image: str | None, transports: Sequence[Transport]
) -> AsyncIterator[Stage]:
    """The lab of a scenario. One whose orchestrator is to be killed is started by another process."""
    definition, power = scenario.definition, cuts_power(scenario)
    lab = lab_for(scenario, transports)
    name = f"scenario-{scenario.name[:40]}-{secrets.token_hex(6)}"  # unique, and too long for a cluster name
    if image is not None and scenario.guests is not None:
        text = f"{scenario.name}: a guest cluster runs on processes, not in containers"
        raise Failure(Exit.USAGE, text, "run it without --compose")
    if image is not None:
        async with compose_project.up(lab, name, image, progress) as driver:
            yield Stage(driver, compose_project.Onlooker(driver))
    elif FaultKind.ORCHESTRATOR_KILL in words(scenario):
        async with detached.started(definition, LabDir(home / name), power, transports) as (driver_alone, orchestrator):
            yield Stage(driver_alone, orchestrator)
    else:
        directory = LabDir(home / name)
        async with launcher.tied(lab, directory, StartOptions(tied=True)) as tied:
            if scenario.guests is None:
                yield Stage(tied)
            else:
                yield Stage(tied, guests=GuestLab(directory.guest(scenario.guests.name)))


async def _verify(probe: Probe) -> str:
    for name in probe.seen:
        verdict = await probe.verify(name)
        if verdict.problems:
            return f"{name}: {'; '.join(verdict.problems[:3])}"
    return ""


async def _judge(levels: Sequence[ClusterUnderTest]) -> str:
    found = [problem for level in levels for problem in await level.judge()]
    return "; ".join(found[:3])


class ScenarioRunner:
    """Tells one story in one lab: performs its steps, and looks. `levels`: the hosts, and the guests if there are."""

    def __init__(
        self, scenario: Scenario, levels: Sequence[ClusterUnderTest], progress: Progress = launcher.silent
    ) -> None:
        self._scenario = scenario
        self._levels = levels
        self._progress = progress
        self._partitioned = levels[0]
        self._remembered = Observation()
        self._spoiled: set[str] = set()
        self._scale = levels[0].driver.definition.properties.time_scale

    async def end(self) -> None:
        """End what the story has begun and not finished."""
        for level in self._levels:
            await level.injector.end()

    async def run_steps(self, switched_on: float) -> str:
        """Why the story did not go as expected; empty if it did. `switched_on`: the loop's time when the lab was."""
        if not self._scenario.timed:
            self._remembered = await self._see()
        for number, step in enumerate(self._scenario.steps, 1):
            if step.at_us is not None:
                await _until(switched_on + step.at_us / US_PER_S * self._scale)
            if broken := await self.step(step):
                return f"step {number}: {broken}"
        return ""

    async def lights_on(self) -> str:
        """Liveness: where the story left something broken, all is well again once it is mended."""
        if not [missing for level in self._levels for missing in self._missing(await level.observer.snapshot())]:
            return ""
        self._progress("the story is over: mend everything, and read what the disks say")
        await self._inject(Fault(FaultKind.REPAIR))
        for level in self._levels:
            try:
                await level.observer.until(lambda now: not self._missing(now), "a healthy lab", HEALTHY_S, clients=True)
            except Failure as error:
                return f"after everything was mended: {error.text}"
        return ""

    def _missing(self, snapshot: Snapshot) -> list[str]:
        """Return the lab's problems, except those that `mend` cannot repair.

        These are guest nodes whose disks the scenario has damaged, and a file witness that waits for its next retry.
        """
        found = health.problems(snapshot.lab_state())
        if snapshot.definition.file_witness is not None:
            found = [problem for problem in found if problem != health.NO_WITNESS_VOTE]
        return [problem.text for problem in found if problem.subject not in self._spoiled]

    async def explain(self) -> None:
        """The last decisions, for whoever wants to know why a story went another way."""
        facts = sorted([fact for level in self._levels for fact in await level.last_facts()])
        for at_us, line in facts:
            self._progress(f"{(at_us - facts[-1][0]) / US_PER_S:+8.3f} s  {line}")

    async def _inject(self, fault: Fault) -> None:
        """Make a fault in the cluster that it is meant for, or in both."""
        hosts, guests = self._levels[0], self._scenario.guests
        if guests is None:
            await hosts.injector.inject(fault)
            return
        level = self._levels[targets_guests(fault, guests)]
        if fault.kind is FaultKind.PARTITION:
            self._partitioned = level
        if fault.kind in ON_DISK and fault.target in [node.name for node in guests.nodes]:
            self._spoiled.add(fault.target)
        await level.injector.inject(fault)
        if fault.kind is FaultKind.REPAIR:
            await self._levels[1].injector.repair_all(start=False)  # a guest node is started by its VM
        elif fault.kind in LAB_WIDE_FAULTS and not fault.target:
            await self._levels[1].injector.inject(fault)

    async def step(self, step: ScenarioStep) -> str:
        """Perform one step. Return why its expectation was not met, or "". Raises Failure if its fault fails."""
        if step.remember:
            self._remembered = await self._see()
        if step.fault is not None:
            await self._inject(step.fault)
        if step.wait_s:
            await asyncio.sleep(step.wait_s * self._scale)
        return "" if step.expect is None else await self._expect(step.expect, self._remembered)

    async def _expect(self, expect: Expectation, remembered: Observation) -> str:
        loop = asyncio.get_running_loop()
        if OTHER_SIDE in expect.off:
            named = tuple(name for name in expect.off if name != OTHER_SIDE)
            expect = replace(expect, off=named + self._partitioned.injector.other_side)
        if "all" in expect.online:  # also while no node can be asked which groups there are
            expect = replace(expect, online=tuple(group.name for group in self._scenario.definition.groups))
        end = loop.time() + expect.within_s * self._scale + (0.0 if expect.hold else SLACK_S)
        while True:
            missing = unmet(expect, await self._see(expect), remembered)
            if bool(missing) == expect.hold:
                return missing if expect.hold else ""
            if loop.time() >= end:
                return missing
            await asyncio.sleep(LOOK_S)

    async def _see(self, expect: Expectation | None = None) -> Observation:
        """One look at all clusters of the lab."""
        seen = [await level.see(expect) for level in self._levels]
        return seen[0] if len(seen) == 1 else merge_observations(*seen)


async def _until(instant: float) -> None:
    """Sleep until an instant of the loop's clock."""
    await asyncio.sleep(max(0.0, instant - asyncio.get_running_loop().time()))
