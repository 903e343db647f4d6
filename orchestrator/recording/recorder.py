"""The recorder of a running lab, which `hvc chaos`, scenarios, `hvc probe`, the demos and the API all use.

async with RunRecorder(observers, options) as recorder:
    await recorder.until_served(limit_s)
    ...  # inject faults
    await recorder.until_served(limit_s)
    await recorder.finish()
    verdict = await recorder.verdict()
"""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from typing import Final

import psutil

from model.errors import Exit, Failure
from model.formats.wording import listed
from model.scenario.injection import GroupStop
from model.values import replace
from orchestrator.clients.probe import Probe
from orchestrator.clients.stale_clients import CLIENTS, LATE
from orchestrator.clients.write_budget import RESERVE, SHARED_DISK, TEMPORARY_DISK
from orchestrator.disks.journals import stored_records
from orchestrator.driver.local import Local
from orchestrator.observe.observer import Observer
from orchestrator.observe.why import explanation
from orchestrator.waiting import RealClock, waiting_for
from runs.clock import ShownWait
from runs.recording.groups import FollowedGroup, guest_node_names
from runs.recording.limits import REQUEST_S, STALL_S
from runs.recording.recorder import POLL_S, TICK_S, Recorder, RecorderOptions
from runs.verdict import records as rec
from runs.verdict.history import HistoryFile
from runs.verdict.judge import RunVerdict, judge

from .array_evidence import ArrayEvidence
from .cluster_evidence import ClusterEvidence
from .group_clients import GroupClients
from .host_logs import HostLogs

MIN_INTERVAL_S: Final = 0.1
MAX_REQUESTS_PER_S: Final = 50
"""The default limit for all clients together, so that they do not starve a large lab."""
STALLED_S: Final = 0.2
"""A stall this long means that the machine is too busy for 100 ms heartbeats."""
BUSY_CPU_PERCENT: Final = 90.0
LOAD_EVERY_S: Final = 2.0
PARALLEL_READ_BACKS: Final = 16


class RunRecorder(Recorder):
    """Runs the clients and follows the lab during an `async with` block. `observers` has the host cluster first.

    Entering raises Failure if the lab cannot be inspected or the history cannot be created.
    """

    clusters: list[ClusterEvidence]
    history: HistoryFile

    def __init__(
        self, observers: Sequence[Observer], options: RecorderOptions, progress: Callable[[str], None] | None = None
    ) -> None:
        super().__init__(RealClock(), options, progress)
        self.clusters = []
        driver = observers[rec.HOSTS].driver
        self.shares_machine = isinstance(driver.hosts or driver, Local)
        self._observers = observers
        drivers = [observer.driver for observer in observers]
        self._host_logs = [HostLogs(local.directory) for local in drivers if isinstance(local, Local)]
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
        start = [await observer.poll_all() for observer in self._observers]
        self._record_start(start, time.time())
        guest_nodes = guest_node_names([snapshot.definition for snapshot in start])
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
        await cluster.poll(self._hosts_allowed_s(cluster))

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

    def vms_with_room(self) -> list[str]:
        """Return the hosts' built-in VMs whose disks can also take the writes of `StaleClients`."""
        return [vm.role.name for vm in self._followed_vms() if self.probe.writes_left(vm.client) > CLIENTS * LATE]

    def nearly_full_vms(self) -> list[str]:
        found = []
        for vm in self._followed_vms():
            starts = sum(map(self.timeline.count_starts, {vm.first_name, vm.role.name}))
            if self.probe.room(vm.client) - starts <= RESERVE:
                found.append(vm.client)
        return found

    def found_port_in_use(self, host: str) -> bool:
        return any(logs.shows_port_in_use(host) for logs in self._host_logs)

    def _followed_vms(self) -> list[FollowedGroup]:
        return [group for group in self.clusters[rec.HOSTS].clients.groups.values() if not group.role.resources]

    def endpoints(self) -> Iterator[tuple[str, str]]:
        """Yield the `GroupClients.endpoints` of all clusters."""
        for cluster in self.clusters:
            yield from cluster.clients.endpoints()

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

    async def read_facts(self) -> None:
        """Record the nodes' facts up to the latest poll. Raises Failure."""
        for cluster in self.clusters:
            await cluster.read_facts()

    async def catch_up(self) -> None:
        """Record the nodes' facts and the array's journal up to now. Raises Failure."""
        for cluster in self.clusters:
            cluster.snapshot = await cluster.observer.poll()
            await cluster.read_facts()
        await self._array.finish()

    async def read_back_before_stop(self, stop: GroupStop) -> None:
        """Read a group's writes back while that is possible. If the group runs at the end, they are read again."""
        await self.poll()  # the group may just have started
        group = self.group(stop.group)
        if group is None:
            return
        self.history.add(rec.StopPlanned(group.client, stop.removes))
        stats = self.probe.stats[group.client]
        since_s = time.monotonic() - STALL_S - self.probe.interval_s
        cluster = next(cluster for cluster in self.clusters if cluster.clients.named(stop.group))
        if not cluster.snapshot.why_unserved(group.role.name):
            # The group may have started or failed over so recently that its client has had no reply yet.
            await self.probe.until(lambda: stats.is_served_since(since_s), REQUEST_S)
        if stats.is_served_since(since_s):
            await self.probe.read_back(group.client)
        else:
            await self._read_disk(group.client)

    async def _read_disk(self, client: str) -> bool:
        """Read the writes of a built-in VM back from the array. Return False if that is not possible now."""
        hosts = self.clusters[rec.HOSTS]
        followed = next((group for group in hosts.clients.groups.values() if group.client == client), None)
        if followed is None:
            return False
        try:
            snapshot = await hosts.observer.poll()
            group = snapshot.group(followed.role.name)
            move = snapshot.storage_move(followed.role.name)
            if group is None or group.disk_job is not None or (move is not None and move.state.active):
                return False  # its layers may change while they are read
            return await self.probe.read_back_from_disk(client, partial(stored_records, hosts.observer, followed.role))
        except Failure:
            return False

    async def finish(self, *, interrupted: bool = False) -> None:
        await super().finish(interrupted=interrupted)
        if self.probe.throttled:
            names = listed(sorted(self.probe.throttled))
            self.note(f"some requests to {names} were reads, because more writes could fill the disk")

    async def _stop_clients(self) -> None:
        await self._stop_tasks()
        await self.probe.pause()

    async def _read_back(self, clients: Sequence[str]) -> None:
        limit = asyncio.Semaphore(PARALLEL_READ_BACKS)

        retired = self.timeline.retired_clients()
        unread = set(retired)

        async def read_back(client: str) -> None:
            async with limit:
                if client not in retired:
                    await self.probe.read_back(client)
                elif await self._read_disk(client):
                    unread.remove(client)

        await asyncio.gather(*map(read_back, clients))
        if unread:
            self.note(f"{listed(sorted(unread))}: read back before a step stopped or removed it, and not at the end")

    def _unmeasured(self) -> list[list[str]]:
        return [cluster.clients.unmeasured(cluster.snapshot.definition) for cluster in self.clusters]

    async def _judge(self) -> RunVerdict:
        return await asyncio.to_thread(judge, self.history)

    def _write_next(self) -> None:
        self.probe.write_next()

    def _has_written_since(self, client: str, since_s: float) -> bool:
        return self.probe.has_written_since(client, since_s)

    def _waiting_for(self, goal: str) -> contextlib.AbstractContextManager[ShownWait]:
        return waiting_for(goal)
