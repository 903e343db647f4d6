"""The recorder of a run, which `hvc chaos`, scenarios, `hvc probe`, the demos and the API all use.

async with RunRecorder(observers, options) as recorder:
    await recorder.until_served(limit_s)
    ...  # inject faults
    await recorder.until_served(limit_s)
    await recorder.finish()
    verdict = await recorder.verdict()
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final

import psutil

from model.errors import Exit, Failure
from model.formats.wording import listed
from model.scenario.criteria import Criteria
from model.scenario.faults import FaultImpact
from model.status.health import summarize
from model.values import replace
from orchestrator.clients.probe import STALL_S, Probe
from orchestrator.clients.stale_clients import CLIENTS, LATE
from orchestrator.clients.write_budget import SHARED_DISK, TEMPORARY_DISK
from orchestrator.observe.observer import Observer
from orchestrator.observe.why import explanation
from orchestrator.waiting import waiting_for
from runs.verdict import records as rec
from runs.verdict.failovers import OwedFailover
from runs.verdict.history import HistoryFile
from runs.verdict.judge import RunVerdict, judge
from runs.verdict.timeline import RunTimeline

from .array_evidence import ArrayEvidence
from .cluster_evidence import ClusterEvidence
from .conditions import quorum_flaws
from .group_clients import ClientChoice, FollowedGroup, GroupClients

MIN_INTERVAL_S: Final = 0.1
MAX_REQUESTS_PER_S: Final = 50
"""The default limit for all clients together, so that they do not starve a large lab."""
POLL_S: Final = 0.5
TICK_S: Final = 0.05
STALLED_S: Final = 0.2
"""A stall this long means that the machine is too busy for 100 ms heartbeats."""
BUSY_CPU_PERCENT: Final = 90.0
LOAD_EVERY_S: Final = 2.0
REPORT_EVERY_S: Final = 10.0
PARALLEL_READ_BACKS: Final = 16


@dataclass(frozen=True, slots=True)
class RecorderOptions:
    """How to record a run.

    Attributes:
        source: What the headline says about the faults, such as "seed 7".
        criteria: The limits. Without them, outages are recorded but not judged.
        history: Where to keep the history. None is a temporary file.
        interval_s: The time between a client's requests. None suits the size of the lab.
        planned_s: How long the run is expected to take, so that the clients can spread their writes.
        own_lab: The lab was created for this run. Its whole past is checked, and its disks need not be spared.
    """

    source: str
    criteria: Criteria | None = None
    history: Path | None = None
    interval_s: float | None = None
    planned_s: float = 0.0
    own_lab: bool = False
    clients: ClientChoice = field(default_factory=ClientChoice)


class RunRecorder:
    """Runs the clients and follows the lab during an `async with` block. `observers` has the host cluster first.

    Entering raises Failure if the lab cannot be inspected or the history cannot be created.
    """

    def __init__(
        self, observers: Sequence[Observer], options: RecorderOptions, progress: Callable[[str], None] | None = None
    ) -> None:
        self.timeline = RunTimeline()
        self.clusters: list[ClusterEvidence] = []
        self._observers = observers
        self._options = options
        self._progress = progress
        self._fault_numbers = itertools.count(1)
        self._tasks: list[asyncio.Task[None]] = []

    async def __aenter__(self) -> RunRecorder:
        async with contextlib.AsyncExitStack() as stack:
            await self._begin(stack)
            self._stack = stack.pop_all()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._stack.aclose()

    async def _begin(self, stack: contextlib.AsyncExitStack) -> None:
        options = self._options
        try:
            self.history = stack.enter_context(contextlib.closing(HistoryFile(options.history)))
        except OSError as error:
            raise Failure(Exit.USAGE, f"cannot create the history: {error}", "choose another file") from None
        self.history.listeners.append(self.timeline.feed)
        start = [await observer.poll_all() for observer in self._observers]
        flaws: list[str] = []
        guest_nodes: set[str] = set()
        for number, snapshot in enumerate(start):
            flaws += quorum_flaws(snapshot) if snapshot.quorum else []
            if number != rec.HOSTS:
                guest_nodes.update(node.name for node in snapshot.definition.nodes)
        lab = start[rec.HOSTS].definition.name
        self.history.add(rec.RunBegan(lab, options.source, options.criteria, tuple(flaws), time.time()))
        groups = sum(len(snapshot.definition.groups) for snapshot in start)
        self.probe = Probe(
            {},
            options.interval_s or self._default_interval_s(groups),
            stall_s=STALL_S,
            history=self.history,
            disk_share=TEMPORARY_DISK if options.own_lab else SHARED_DISK,
            planned_s=options.planned_s,
        )
        choice = replace(options.clients, has_user_client=bool(options.criteria and options.criteria.client))
        for number, observer in enumerate(self._observers):
            clients = GroupClients(self.probe, self.history, self.note, choice=choice, guest_nodes=guest_nodes)
            self.clusters.append(ClusterEvidence(number, observer, clients, self.history, start[number]))
        self._array = ArrayEvidence(self._observers, self.history)
        if not options.own_lab:
            for cluster in self.clusters:
                cluster.skip_earlier()
            await self._array.skip_earlier()
        await self.poll()
        await stack.enter_async_context(self.probe)
        stack.push_async_callback(self._stop_tasks)
        # Each source has its own task, because a frozen process keeps its reader waiting.
        for cluster in self.clusters:
            self._repeat(partial(self._poll, cluster), "poll a cluster")
            self._repeat(cluster.read_facts, "read the facts")
        self._repeat(self._array.catch_up, "read the array's journal")
        self._tasks.append(asyncio.create_task(self._measure_load(), name="measure the load"))

    def _default_interval_s(self, groups: int) -> float:
        interval_s = max(MIN_INTERVAL_S, groups / MAX_REQUESTS_PER_S)
        criteria = self._options.criteria
        if criteria is not None and criteria.max_downtime_s is not None:
            # A gap counts from the last success, so a long interval would use up the limit.
            return max(MIN_INTERVAL_S, min(interval_s, criteria.max_downtime_s / 4))
        return interval_s

    def _repeat(self, work: Callable[[], Awaitable[None]], name: str) -> None:
        async def repeat() -> None:
            while self._tasks:
                await asyncio.sleep(POLL_S)
                try:
                    await work()
                except Failure as error:
                    self.error(f"cannot {name}: {error.text}")

        self._tasks.append(asyncio.create_task(repeat(), name=name))

    async def _stop_tasks(self) -> None:
        tasks = self._tasks
        self._tasks = []
        for task in tasks:
            task.cancel()
        for result in await asyncio.gather(*tasks, return_exceptions=True):
            if isinstance(result, Exception):
                raise result

    async def poll(self) -> None:
        """Record the present condition of every cluster. Raises Failure."""
        for cluster in self.clusters:
            await self._poll(cluster)

    async def _poll(self, cluster: ClusterEvidence) -> None:
        below = self.clusters[rec.HOSTS].conditions.values() if cluster.number != rec.HOSTS else ()
        await cluster.poll(max((condition.allowed_s for condition in below), default=0.0))

    async def _measure_load(self) -> None:
        psutil.cpu_percent()  # starts the measurement
        measured_s = time.monotonic()
        while True:
            due_s = time.monotonic() + TICK_S
            await asyncio.sleep(TICK_S)
            now_s = time.monotonic()
            if now_s - due_s >= STALLED_S:
                self.history.add(rec.MachineBusy(due_s, stalled=True))
            if now_s - measured_s >= LOAD_EVERY_S:
                if psutil.cpu_percent() >= BUSY_CPU_PERCENT:
                    self.history.add(rec.MachineBusy(measured_s, at_s=now_s))
                measured_s = now_s

    # What the run itself does

    def say(self, text: str, age_s: float = 0.0) -> None:
        """Show a line of progress, with the time of day of the moment `age_s` ago."""
        if self._progress is not None:
            self._progress(f"{self.timeline.time_of_day(time.monotonic() - age_s)} UTC  {text}")

    def note(self, text: str) -> None:
        """Record, once, something that the run assumes or leaves out."""
        if text not in self.timeline.notes:
            self.history.add(rec.RunNote(text))

    def error(self, text: str) -> None:
        """Record, once, something that the run could not do. The run then cannot pass."""
        if text not in self.timeline.errors:
            self.history.add(rec.RunError(text))

    def begin_fault(
        self,
        kind: str,
        text: str,
        impact: FaultImpact,
        *,
        client: str = "",
        survivable: bool = False,
        onset_s: float | None = None,
        absent: tuple[str, ...] = (),
        age_s: float = 0.0,
    ) -> int:
        """Record a `FaultBegan` for the moment `age_s` ago, and return its number."""
        at_s = time.monotonic() - age_s
        number = next(self._fault_numbers)
        self.history.add(rec.FaultBegan(number, kind, text, impact, client, survivable, onset_s, absent, at_s=at_s))
        return number

    def end_fault(self, number: int, no_effect: str = "", *, age_s: float = 0.0) -> None:
        """Record a `FaultEnded` for the moment `age_s` ago."""
        self.history.add(rec.FaultEnded(number, no_effect, at_s=time.monotonic() - age_s))

    def group(self, name: str) -> FollowedGroup | None:
        """Return the VM or role with this name, if it has a client."""
        return next(filter(None, (cluster.clients.named(name) for cluster in self.clusters)), None)

    def vms_with_room(self) -> list[str]:
        """Return the hosts' built-in VMs whose disks can also take the writes of `StaleClients`."""
        groups = [group for group in self.clusters[rec.HOSTS].clients.groups.values() if not group.role.resources]
        return [group.role.name for group in groups if self.probe.writes_left(group.client) > CLIENTS * LATE]

    def endpoints(self) -> dict[str, str]:
        """Return the `GroupClients.endpoints` of all clusters."""
        found: dict[str, str] = {}
        for cluster in self.clusters:
            found |= cluster.clients.endpoints()
        return found

    # Waits

    def pending_failovers(self) -> list[OwedFailover]:
        """Return the failovers that are owed now."""
        found: list[OwedFailover] = []
        for cluster in self.timeline.clusters.values():
            found += cluster.pending.values()
        return found

    def default_limit_s(self, at_least_s: float) -> float:
        """Return how long to wait for service: `at_least_s`, or as long as a failover may take."""
        limits_s = [at_least_s]
        for cluster in self.timeline.clusters.values():
            limits_s += [condition.allowed_s + cluster.group_wait_s for condition in cluster.conditions.values()]
        return max(limits_s)

    async def until_failed_over(self, stop: asyncio.Event | None = None) -> bool:
        """Wait while a client is unserved and the cluster owes it a failover. Return False once that is overdue."""
        began_s = time.monotonic()
        report_at_s = began_s + REPORT_EVERY_S
        await self.poll()
        while stop is None or not stop.is_set():
            unserved = self.timeline.unserved_since(began_s)
            waiting = [owed for owed in self.pending_failovers() if owed.client in unserved]
            if not waiting:
                break
            names = listed([owed.client for owed in waiting])
            if all(map(self.timeline.is_overdue, waiting)):
                self.say(f"  {names} did not fail over")
                await self.explain(waiting[0].client)  # now, because a repair removes the cause
                return False
            if time.monotonic() >= report_at_s:
                allowed_s = max(owed.allowed_s for owed in waiting)
                self.say(f"  waiting for {names} to fail over, which may take {allowed_s:.0f} s")
                report_at_s += REPORT_EVERY_S
            await asyncio.sleep(TICK_S)
        await self.poll()  # the new owners must be known before the lost host returns
        return True

    async def until_served(self, limit_s: float) -> list[str]:
        """Wait until each client has a new write acknowledged, or if it does not write, a new reply.

        Return the clients that have not. The wait ends early if the failovers of all those are overdue.
        """
        await self.poll()
        began_s = time.monotonic()
        self.probe.write_next()
        with waiting_for("every VM to be served") as wait:
            while unserved := self._unserved_since(began_s):
                errors = [f"{name}: {self.probe.stats[name].error or 'no reply'}" for name in unserved]
                wait.reason = summarize(errors, limit=3)
                overdue = {owed.client for owed in self.pending_failovers() if self.timeline.is_overdue(owed)}
                if overdue.issuperset(unserved) or time.monotonic() - began_s >= limit_s + self.probe.interval_s:
                    return unserved
                await asyncio.sleep(TICK_S)
        # A client can be served before the new owner, or the return of quorum, was observed.
        if self.pending_failovers() or not all(cluster.quorum for cluster in self.timeline.clusters.values()):
            await self.poll()
            await self.probe.until(lambda: not any(owed.new_host for owed in self.pending_failovers()), limit_s)
        return []

    def _unserved_since(self, since_s: float) -> list[str]:
        unserved = self.timeline.unserved_since(since_s)
        others = [stats.vm for stats in self.timeline.expected_clients() if stats.vm not in unserved]
        return unserved + [name for name in others if not self.probe.has_written_since(name, since_s)]

    # The end

    async def explain(self, client: str) -> None:
        """Record `hvc why` for a client's group, unless that was done earlier, when the cause was fresh."""
        for cluster in self.clusters:
            group = next((group for group in cluster.clients.groups.values() if group.client == client), None)
            if group is None or client in self.timeline.explanations:
                continue
            try:
                why = await explanation.why(cluster.observer, group.role.name)
                lines = [why.now, *explanation.format_lines(why.account, why.snapshot.definition, why.unknown)]
            except Failure as error:
                lines = [error.text]
            self.history.add(rec.GroupExplained(client, tuple(lines)))

    async def catch_up(self) -> None:
        """Record the nodes' facts and the array's journal up to now. Raises Failure."""
        for cluster in self.clusters:
            cluster.snapshot = await cluster.observer.poll()
            await cluster.read_facts()
        await self._array.finish()

    async def finish(self, *, interrupted: bool = False) -> None:
        """Stop the clients, and record the final evidence: the stored data, the last facts and the array's journal."""
        await self._stop_tasks()
        await self.probe.pause()
        self.history.add(rec.RunEnded(interrupted))
        if retired := self.timeline.retired_clients():
            self.note(f"{listed(sorted(retired))}: stopped by a step, so read back only before it")
        limit = asyncio.Semaphore(PARALLEL_READ_BACKS)

        async def read_back(client: str) -> None:
            async with limit:
                await self.probe.read_back(client)

        with waiting_for("the acknowledged writes to be read back"):
            gone = self.timeline.removed | retired
            remaining = [client for client in self.timeline.clients if client not in gone]
            await asyncio.gather(*map(read_back, remaining))
            await self.catch_up()
        for cluster in self.clusters:
            if unmeasured := cluster.clients.unmeasured(cluster.snapshot):
                self.note(f"{listed(unmeasured)}: not running, so not checked")
        if self.probe.throttled:
            names = listed(sorted(self.probe.throttled))
            self.note(f"some requests to {names} were reads, because more writes could fill the disk")

    async def verdict(self) -> RunVerdict:
        """Judge the history, after `finish`. Raises Failure if it could not be written."""
        verdict = await asyncio.to_thread(judge, self.history)
        if verdict.context is not None and verdict.context.vm and not verdict.context.why:
            await self.explain(verdict.context.vm)
            verdict = await asyncio.to_thread(judge, self.history)
        return verdict
