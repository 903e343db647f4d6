"""Runs `hvc chaos` on a healthy lab: starts the clients, attacks or watches, and collects the verdict."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

import psutil

from model.cluster.vocabulary import US_PER_S
from model.errors import Failure
from model.formats.junit import JunitCase, JunitOutcome
from model.formats.wording import listed
from model.links.names import describe_links
from model.operations.cluster import require_cluster
from model.status.health import summarize
from orchestrator.clients.probe import REQUEST_S, Gap
from orchestrator.observe.snapshot import Snapshot
from orchestrator.scenario.cluster import ClusterUnderTest
from orchestrator.scenario.run import healthy_limit_s, stretched
from orchestrator.waiting import waiting_for

from . import commands, thresholds
from .attacker import POLL_S, Attacker
from .attacks import draw_rounds, possible_attacks, select
from .clients import LabClients
from .recording import ChaosRecorder
from .result import ONE_WRITER, SERVED, ChaosResult, check_downtime, check_writes
from .watcher import FaultWatcher

BUSY_S: Final = 0.2
"""A stall this long means that the machine is too busy for 100 ms heartbeats."""
TICK_S: Final = 0.05
FAILOVER_S: Final = 20.0
"""How long a fault waits for the failover at lab timing, after any period for which the cluster itself waits."""


@dataclass(frozen=True, slots=True)
class ChaosOptions:
    """The options of `hvc chaos`, whose help describes them. Times are real seconds."""

    seconds: float
    seed: int
    kinds: tuple[str, ...] = ()
    targets: tuple[str, ...] = ()
    risky: bool = False
    overlap: int = 1
    watch: bool = False
    workload: str | None = None
    verify: str | None = None
    max_downtime_s: float | None = None
    max_recovery_s: float | None = None
    interval_s: float | None = None
    lab_variables: Mapping[str, str] = field(default_factory=dict)
    """The environment variables with which `hvc` selects this lab in the user's commands."""


class ChaosRun:
    """One run. `clusters` has the host cluster first, and `start` a snapshot of each that shows it healthy.

    Setting `stop` ends the faults early. The run still repairs them and gives its verdict.
    """

    def __init__(
        self,
        clusters: Sequence[ClusterUnderTest],
        start: Sequence[Snapshot],
        options: ChaosOptions,
        stop: asyncio.Event,
        progress: Callable[[str], None],
    ) -> None:
        """Raises Failure if the options select no attack."""
        definition = start[0].definition
        require_cluster(definition)
        self._clusters = clusters
        self._start = start
        self._options = options
        self._stop = stop
        self._possible = possible_attacks(start)
        self._attacks = select(self._possible, kinds=options.kinds, targets=options.targets, risky=options.risky)
        self._result = ChaosResult(definition.name, None if options.watch else options.seed)
        self._recorder = ChaosRecorder(self._result, definition.properties.time_scale, progress)

    async def run(self) -> ChaosResult:
        """Return the record and the verdict. Raises Failure if the lab can no longer be inspected."""
        options = self._options
        result = self._result
        say = self._recorder.say
        addresses = [await cluster.driver.addresses() for cluster in self._clusters]
        clients = LabClients(list(zip(self._start, addresses, strict=True)), options.interval_s)
        variables = {**options.lab_variables, **commands.address_variables(clients.endpoints)}
        recovery_s = options.max_recovery_s or await healthy_limit_s(self._clusters)
        result.clients = clients.stats
        result.notes += clients.notes
        for snapshot in self._start:
            if snapshot.link_faults:
                links = describe_links(snapshot.definition, snapshot.link_faults)
                result.notes.append(f"the run began with link faults, which the saved schedule lacks: {links}")
        result.begin_s = time.monotonic()
        async with clients, contextlib.AsyncExitStack() as stack:
            load = asyncio.create_task(self._measure_load(), name="measure the load")
            stack.callback(load.cancel)
            await self._check_served(clients, recovery_s)
            say(f"clients are running: {listed(list(clients.stats) or ['none'])}")
            workload = None
            if options.workload:
                workload = await stack.enter_async_context(
                    commands.started("workload", options.workload, variables, say)
                )
            checks = []
            if options.watch:
                await self._watch(workload, recovery_s)
            else:
                checks = await self._attack(clients, recovery_s)
            result.interrupted = self._stop.is_set()
            has_waited = any(check.outcome is JunitOutcome.FAILED for check in checks)
            served = await self._check_served(clients, REQUEST_S if has_waited else recovery_s)
            await clients.pause()
            result.end_s = time.monotonic()
            load.cancel()
            if workload is not None:
                if workload.has_exited and not options.watch:
                    result.notes.append("the workload exited before the run ended, so it may have missed faults")
                checks.append(await workload.stop())
            say("reading back the acknowledged writes and the array's journal")
            result.checks = [check_writes(await clients.verify()), await self._check_writers(), served]
            result.checks += [check_downtime(result, options.max_downtime_s), *checks]
        if options.verify:
            async with commands.started("verify", options.verify, variables, say) as verify:
                with waiting_for("the --verify command"):
                    result.checks.append(await verify.result(commands.VERIFY_S))
        return result

    async def _attack(self, clients: LabClients, recovery_s: float) -> list[JunitCase]:
        options = self._options
        definition = self._start[0].definition
        resiliency_s = definition.timing().of_ms(definition.properties.resiliency_default_period_ms) / US_PER_S
        failover_s = resiliency_s + await stretched(FAILOVER_S, self._clusters[0])
        failover_s = max(failover_s, options.max_downtime_s or 0.0)  # a repair must not hide an exceeded limit
        attacker = Attacker(
            self._clusters,
            self._attacks,
            clients,
            self._recorder,
            self._stop,
            recovery_s=recovery_s,
            failover_s=failover_s,
        )
        rounds = draw_rounds(self._attacks, options.seed, options.overlap)
        observers = [cluster.observer for cluster in self._clusters]
        async with thresholds.suspended(list(zip(observers, self._start, strict=True)), self._recorder):
            checks = await attacker.run(rounds, self._result.begin_s + options.seconds)
        if untried := {attack.kind for attack in self._attacks} - {fault.kind for fault in self._result.faults}:
            self._result.notes.append(f"the run ended before it tried: {', '.join(sorted(untried))}")
        matching = select(self._possible, kinds=options.kinds, targets=options.targets, risky=True)
        if left_out := [str(attack) for attack in matching if attack not in self._attacks]:
            self._result.notes.append(f"left out as beyond this design (see --risky): {listed(left_out)}")
        return checks

    async def _watch(self, workload: commands.UserCommand | None, recovery_s: float) -> None:
        until_s = self._result.begin_s + self._options.seconds

        def is_finished() -> bool:
            return self._stop.is_set() or time.monotonic() >= until_s or (workload is not None and workload.has_exited)

        watcher = FaultWatcher(self._clusters[0].driver, self._possible, self._recorder)
        await watcher.run(self._start[0].members, is_finished)
        if workload is not None and not workload.has_exited and not self._stop.is_set():
            self._result.notes.append("the workload had not finished when the time was up; raise --minutes if it must")
        if self._result.clients:
            self._recorder.expect(recovery_s, served=tuple(self._result.clients))

    async def _measure_load(self) -> None:
        psutil.cpu_percent()  # starts the measurement
        try:
            while True:
                due_s = time.monotonic() + TICK_S
                await asyncio.sleep(TICK_S)
                if time.monotonic() - due_s >= BUSY_S:
                    self._result.stalls.append(Gap(due_s, time.monotonic()))
        finally:
            self._result.cpu_percent = psutil.cpu_percent()

    async def _check_served(self, clients: LabClients, limit_s: float) -> JunitCase:
        """Wait until every VM and role that was served at the start is served, and its client has had a reply."""
        began_s = time.monotonic()
        with waiting_for("every VM to be served") as wait:
            while True:
                expected = []
                reasons: dict[str, str] = {}
                for cluster, start in zip(self._clusters, self._start, strict=True):
                    snapshot = await cluster.observer.snapshot()
                    names = [group.name for group in start.groups if not start.why_unserved(group.name)]
                    expected += names
                    reasons |= {name: snapshot.why_unserved(name) for name in names if snapshot.why_unserved(name)}
                for name in clients.unserved_since(began_s):
                    reasons.setdefault(name, clients.stats[name].error or "no reply")
                if not expected:
                    return JunitCase(SERVED, JunitOutcome.SKIPPED, "no VM was running at the start")
                if not reasons:
                    return JunitCase(SERVED, JunitOutcome.PASSED, listed(expected))
                wait.reason = summarize([f"{name}: {reason}" for name, reason in reasons.items()], limit=3)
                if time.monotonic() - began_s >= limit_s + clients.interval_s:
                    return JunitCase(SERVED, JunitOutcome.FAILED, wait.reason)
                await asyncio.sleep(POLL_S)

    async def _check_writers(self) -> JunitCase:
        violations: list[str] = []
        try:
            journal = await self._clusters[0].observer.journal()
            if journal and journal[0].sequence > 1:
                text = "the array has dropped the start of its journal; use a fresh lab and a shorter run"
                return JunitCase(ONE_WRITER, JunitOutcome.UNKNOWN, text)
            for cluster in self._clusters:
                violations += await cluster.violations()
        except Failure as error:
            return JunitCase(ONE_WRITER, JunitOutcome.UNKNOWN, error.text)
        if violations:
            return JunitCase(ONE_WRITER, JunitOutcome.FAILED, summarize(violations, limit=3))
        return JunitCase(ONE_WRITER, JunitOutcome.PASSED, f"checked {len(journal):,} commands in the array's journal")
