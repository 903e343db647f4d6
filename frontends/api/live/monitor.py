"""Monitors a running lab on behalf of all API clients and console pages.

`LiveLab` streams each node's facts, merges them in time order and applies them to a scene. When no facts are
arriving, it corrects the scene with a full snapshot. Monitoring never changes the cluster. `LabMonitor` waits for a lab
to appear, and reconnects when the lab is restarted.
"""

import asyncio
import contextlib
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Final

import aiohttp
from pydantic import BaseModel

from frontends.api.live.actions import Action
from frontends.api.live.playback import LIVE_FACTS, FactHistory, Playback
from frontends.api.live.runs import RunRegistry
from frontends.api.live.scene import Scene, from_snapshot
from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import NodeId
from model.errors import Exit, Failure, first_failure
from model.history.events import EventList
from model.history.recorded import CLIENT, RecordedFact, in_time_order, observed
from model.history.settled_events import SettledEvents
from model.status.health import LabState
from model.status.served import CHECK_TIMEOUT_S, NO_REPLY
from model.values import replace
from orchestrator.driver.driver import Address, Driver
from orchestrator.driver.engine import PROXY_SOCKET
from orchestrator.driver.engine_proxy import responds
from orchestrator.driver.in_container import InContainer
from orchestrator.driver.state import ProcessState
from orchestrator.observe.documents import json_models, json_views
from orchestrator.observe.events import records
from orchestrator.observe.events.feed import RETRY_S, FactFeed
from orchestrator.observe.observer import STATUS_TIMEOUT_S, Observer
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.done import OperationResult
from orchestrator.operate.nested.drivers import nested_drivers
from orchestrator.operate.nested.lab_health import for_guest_cluster, with_nested
from orchestrator.operate.vms.guest_power import reporting_power_cuts

TIMED_FAULTS: Final = ("kill", "freeze")
"""Actions that stop a process immediately, so the time of the action is the exact start of the failover."""
CATCH_UP_S: Final = 3.0
"""The longest wait for facts that a node has recorded but not yet delivered."""
REORDER_S: Final = 0.015
"""Facts are buffered this long, so that facts from different nodes can be sorted by time."""
SNAPSHOT_INTERVAL_S: Final = 10.0
"""The interval between snapshots while no facts arrive."""
UNHEALTHY_INTERVAL_S: Final = 1.0
"""The same while the lab has a problem, whose end may cause no fact."""
ROWS_PER_S: Final = 50
"""A pause between snapshots lasts at most one second for this many pairs of a node and a group."""
SNAPSHOT_BACKOFF: Final = 4.0
"""The pause after a snapshot, as a multiple of the time the snapshot took. It avoids overloading a large lab."""
LOST_CONTACT: Final = "the lab has stopped, or the server has lost contact with it or with its container engine"
QUIET_S: Final = 0.25
MAX_QUIET_WAITS: Final = 8
"""How many times the monitor waits for QUIET_S without new facts before it takes a snapshot anyway."""
MAX_PROBES: Final = 4
"""The maximum number of groups that are probed concurrently after coming online."""
MAX_PROBE_LAG_US: Final = 1_000_000
"""A group is not probed if its fact arrives later than this: the result would measure the monitor's own delay."""
PROBE_TIMEOUT_S: Final = 30.0
PROBE_INTERVAL_S: Final = 0.01


def pause_after(snapshot: Snapshot, took_s: float) -> float:
    """Return the seconds to pause after a snapshot. Waiting for a silent array or VM is no sign of a loaded lab."""
    if snapshot.luns is None:
        took_s -= STATUS_TIMEOUT_S
    if NO_REPLY in snapshot.client_errors.values():
        took_s -= CHECK_TIMEOUT_S
    # A small lab is never slow because of its snapshots, but they can wait for frozen nodes.
    rows = len(snapshot.definition.nodes) * len(snapshot.definition.groups)
    longest_s = max(UNHEALTHY_INTERVAL_S, rows / ROWS_PER_S)
    return max(0.1, min(SNAPSHOT_BACKOFF * took_s, longest_s))


class LiveLab:
    """A monitored lab. `snapshot` is its latest snapshot, and `status` is that snapshot in JSON form.

    `snapshot_us` is the time of the snapshot. `nested` are the lab's running guest clusters, by name. `retarget`
    rewrites the `hvc` commands in a message so that they address this lab.
    """

    virtual = False

    def __init__(self, observer: Observer, retarget: Callable[[str], str] = str, *, is_nested: bool = False) -> None:
        self.observer = observer
        self.retarget = retarget
        self.driver = observer.driver
        self._definition = observer.driver.definition
        self.fact_log = FactHistory(self._definition, limit=LIVE_FACTS)
        self.loaded = asyncio.Event()
        """Set once `fact_log` has the facts that were recorded before monitoring began."""
        self.snapshot: Snapshot | None = None
        self.status: json_models.Status | None = None
        self.snapshot_us = 0
        self.nested: dict[str, LiveLab] = {}
        self.shutdowns: dict[str, tuple[int, asyncio.Task[None]]] = {}
        """By node, when a shutdown was scheduled (in microseconds since 1970), and its timer."""
        self._live = Playback(self._definition)
        self._lab_state: LabState | None = None
        self._feed = FactFeed(observer, self._enqueue)
        self._events = SettledEvents(self._definition, is_nested=is_nested)
        self._waiting: list[RecordedFact] = []
        self._arrived = asyncio.Event()
        self._unread_at_start: tuple[NodeId, ...] = ()
        self._is_unread_node_back = asyncio.Event()
        self._applied: dict[int, int] = {}  # by node, the sequence number of its newest fact in `fact_log`
        self._published = asyncio.Condition()
        self._stale = asyncio.Event()
        self._fact_count = 0
        self._listeners: set[Callable[[], None]] = set()
        self._probes: set[asyncio.Task[None]] = set()

    @property
    def definition(self) -> ClusterDefinition:
        """The current definition of the lab's cluster. Its hosts, VMs and volumes change together with `scene`."""
        newest = self.driver.definition
        if newest is not self._definition and _places(newest) == _places(self._definition):
            self._definition = newest
        return self._definition

    def _show(self, snapshot: Snapshot, status: json_models.Status) -> None:
        """Store a snapshot. If the cluster, its hosts, VMs or volumes changed, rebuild `scene` and `fact_log`."""
        self.snapshot, self.status = snapshot, status
        self._lab_state, self.snapshot_us = snapshot.lab_state(), _now_us()
        is_other_cluster = snapshot.definition.record != self._definition.record
        if is_other_cluster or _places(snapshot.definition) != _places(self._definition):
            self._definition = snapshot.definition
            self.fact_log = self.fact_log.redefined(snapshot.definition)
            self._live.redefine(snapshot.definition, from_snapshot(snapshot, status))

    @property
    def scene(self) -> Scene:
        """The latest known state."""
        return self._live.scene

    @property
    def lab_state(self) -> LabState | None:
        """The input of the health check, or None before the first snapshot.

        A snapshot of a large lab takes seconds, so processes that have stopped since the latest one are added to it.
        """
        if self._lab_state is None:
            return None
        members = self._feed.members.values()
        stopped = {member.name: member.known_state for member in members if member.state is not ProcessState.RUNNING}
        return replace(self._lab_state, stopped={**stopped, **self._lab_state.stopped})

    @property
    def complete_since_us(self) -> int:
        """The time before which `fact_log` lacks the facts of some node, or 0."""
        return self._events.incomplete_until_us if self.fact_log.unread else 0

    @contextlib.contextmanager
    def listening(self, listener: Callable[[], None]) -> Iterator[None]:
        """Call `listener` after every change while the context is active."""
        self._listeners.add(listener)
        try:
            yield
        finally:
            self._listeners.discard(listener)

    async def follow(self) -> None:
        """Monitor the lab until all its processes have exited."""
        try:
            known = await records.read(self.observer)
            self._events.incomplete_until_us = known.incomplete_until_us
            self._unread_at_start = known.unread
            self.fact_log.unread = tuple(map(self._definition.node_name, known.unread))
            self._apply(list(known.facts))
        finally:
            self.loaded.set()
        self._feed.skip(known)
        del known  # otherwise all old facts stay in memory while the lab runs
        self._stale.set()
        async with asyncio.TaskGroup() as group:
            jobs = (
                self._publish(),
                self._publish_events(),
                self._refresh(),
                self._read_unread_logs(),
                self._feed.check_clients(self._events.add),
            )
            tasks = [group.create_task(job) for job in jobs]
            await self._feed.follow()
            for task in (*tasks, *self._probes):
                task.cancel()

    async def follow_nested(self, driver: Driver) -> None:
        """Monitor one of the lab's guest clusters whenever it is running, until cancelled."""
        name = driver.definition.name
        seen: Snapshot | None = None

        def retarget(text: str) -> str:
            return self.retarget(for_guest_cluster(text, driver))

        def changed() -> None:
            nonlocal seen
            newest = self.nested[name].snapshot
            if newest is not None and newest is not seen:
                if seen is None or newest.reported_problems() != seen.reported_problems():
                    self._stale.set()  # the lab's health includes that of its guest clusters
                seen = newest
            self._notify()

        while True:
            with contextlib.suppress(Failure):  # the guest cluster is not running
                async with Observer(driver) as observer:
                    nested = self.nested[name] = LiveLab(observer, retarget, is_nested=True)
                    try:
                        with nested.listening(changed):
                            await nested.follow()
                    finally:
                        del self.nested[name]
            await asyncio.sleep(RETRY_S)

    def event_list(self) -> EventList:
        """Return the cluster's events, without those of the last two seconds. `hvc log --follow` prints the same."""
        complete_us = min([self._feed.complete_until_us(), *(fact.wall_us for fact in self._waiting)])
        self._events.settle(complete_us, self.driver.definition)
        return self._events.listed

    async def _publish_events(self) -> None:
        published = 0
        while True:
            await asyncio.sleep(QUIET_S)
            if (total := self.event_list().total) != published:
                published = total
                self._stale.set()  # only a client may have noticed the event
                self._notify()

    async def _read_unread_logs(self) -> None:
        """Complete `fact_log` when a node responds whose log could not be read at the start. Raises Failure."""
        until_us = self._events.incomplete_until_us
        while self.fact_log.unread:
            await self._is_unread_node_back.wait()
            self._is_unread_node_back.clear()
            found = await records.read(self.observer)
            unread = set(map(self._definition.node_name, found.unread)).intersection(self.fact_log.unread)
            earlier = [fact for fact in found.facts if fact.node in self._unread_at_start and fact.wall_us < until_us]
            self.fact_log = self.fact_log.with_earlier(earlier)
            self.fact_log.unread = tuple(sorted(unread))
            self._notify()

    def _enqueue(self, fact: RecordedFact) -> None:
        if fact.node in self._unread_at_start:
            if self._definition.node_name(fact.node) in self.fact_log.unread:
                self._is_unread_node_back.set()
            if fact.wall_us < self._events.incomplete_until_us:  # the scene and `fact_log` would take it for news
                self._events.add([fact])
                self._applied[fact.node] = fact.sequence
                return
        self._waiting.append(fact)
        self._arrived.set()

    async def _publish(self) -> None:
        """Publish the received facts in time order."""
        while True:
            await self._arrived.wait()
            self._arrived.clear()
            await asyncio.sleep(REORDER_S)
            facts, self._waiting = sorted(self._waiting, key=in_time_order), []
            self._apply(facts)
            self._stale.set()
            self._notify()
            async with self._published:
                self._published.notify_all()

    async def catch_up(self, node: NodeId, sequence: int) -> None:
        """Wait until `fact_log` has a node's facts up to `sequence`, but at most CATCH_UP_S: the node may have died."""
        await self.loaded.wait()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(CATCH_UP_S), self._published:
                await self._published.wait_for(lambda: self._applied.get(node, 0) >= sequence)

    async def current_facts(self) -> Sequence[RecordedFact]:
        """Return the facts, after waiting for those that the responding nodes have recorded so far.

        The streams of facts lag behind the nodes, but a caller expects the facts behind any state that it has seen.
        """
        replies = (await self.observer.poll()).replies
        await asyncio.gather(*(self.catch_up(node, reply.last_fact) for node, reply in replies.items()))
        return self.fact_log.facts

    def _apply(self, facts: list[RecordedFact]) -> None:
        self._fact_count += len(facts)
        self.fact_log.extend(facts)
        self._events.add(facts)
        self._show_stopped()
        oldest_us = _now_us() - MAX_PROBE_LAG_US
        for fact in facts:
            self._applied[fact.node] = fact.sequence
            self._live.apply(fact)
            if fact.kind == "VM_ONLINE" and fact.wall_us > oldest_us and len(self._probes) < MAX_PROBES:
                self._start_probe(fact)

    def _show_stopped(self) -> None:
        """Correct a scene that has missed a stop, as when the process stopped before monitoring began.

        A snapshot would do so too, but on a busy lab, newer facts can supersede every snapshot for a long time.
        """
        for name, member in self._feed.members.items():
            if member.state is ProcessState.RUNNING:
                continue
            if name in self.scene["nodes"]:
                self.scene["nodes"][name]["process"] = member.known_state
            elif name in self.scene["processes"]:
                self.scene["processes"][name] = member.known_state

    def _notify(self) -> None:
        for listener in tuple(self._listeners):
            listener()

    async def run(self, action: Action, body: BaseModel) -> OperationResult:
        """Run an action. Suggested commands are adjusted to target this lab. Raises Failure."""
        try:
            done = await self._run(action, body)
        except Failure as failure:
            raise failure.reworded(failure.text, self.retarget(failure.remedy)) from None
        return replace(done, command=self.retarget(f"`{done.command}`").strip("`"))

    def abort_shutdowns(self) -> None:
        """Cancel the timers of all scheduled shutdowns."""
        while self.shutdowns:
            self.shutdowns.popitem()[1][1].cancel()

    async def _run(self, action: Action, body: BaseModel) -> OperationResult:
        """Run an action, noting the exact time of a kill or freeze."""
        if action.name == "reset":
            self.abort_shutdowns()
        if action.name not in TIMED_FAULTS:
            return await reporting_power_cuts(self.observer, lambda: action.run(self.observer, body))
        self._feed.injecting_us = _now_us()
        try:
            done = await action.run(self.observer, body)
            await self._feed.check_processes()
        finally:
            self._feed.injecting_us = 0
        return done

    async def _refresh(self) -> None:
        """Take a snapshot after new facts, and at least every SNAPSHOT_INTERVAL_S."""
        while True:
            is_healthy = self.status is None or self.status["healthy"]
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(SNAPSHOT_INTERVAL_S if is_healthy else UNHEALTHY_INTERVAL_S):
                    await self._stale.wait()
            self._stale.clear()
            await self._wait_for_quiet()
            seen, began = self._fact_count, time.monotonic()
            polled_us = _now_us()
            snapshot, addresses = await self.observer.snapshot(), await self.driver.addresses()
            nested = [
                (cluster.driver, cluster.snapshot) for cluster in self.nested.values() if cluster.snapshot is not None
            ]
            snapshot = with_nested(snapshot, nested)
            status = json_views.as_json(snapshot, addresses)
            self._show(snapshot, status)
            self._feed.add_missing_groups(snapshot, polled_us)
            if seen == self._fact_count:  # otherwise newer facts supersede the snapshot
                self._live.replace_scene(from_snapshot(snapshot, status))
            else:
                self._stale.set()
            self._notify()
            await asyncio.sleep(pause_after(snapshot, time.monotonic() - began))

    async def _wait_for_quiet(self) -> None:
        """Wait until facts stop arriving, so that nodes are not queried in the middle of a failover."""
        for _ in range(MAX_QUIET_WAITS):
            seen = self._fact_count
            await asyncio.sleep(QUIET_S)
            if seen == self._fact_count:
                return

    def _start_probe(self, fact: RecordedFact) -> None:
        task = asyncio.create_task(self._probe(fact.about.get("group", ""), fact.number("fencing_token")))
        self._probes.add(task)
        task.add_done_callback(self._probes.discard)

    async def _probe(self, group: str, fencing_token: int) -> None:
        """Poll a group at its client address until it replies with `fencing_token` or a later one."""
        address = (await self.driver.addresses()).vms.get(group)
        if address is None or group in self.driver.definition.real_vms:  # a real guest serves only once it has booted
            return
        timeout = aiohttp.ClientTimeout(total=1.0)
        with contextlib.suppress(TimeoutError):
            async with (
                asyncio.timeout(PROBE_TIMEOUT_S),
                aiohttp.ClientSession(timeout=timeout, trust_env=False) as session,
            ):
                while True:
                    if await _served_fencing_token(session, address) >= fencing_token:
                        about = {"group": group, "fencing_token": str(fencing_token)}
                        self._enqueue(observed(CLIENT, _now_us(), f"{group} is serving clients again", about))
                        return
                    await asyncio.sleep(PROBE_INTERVAL_S)


async def _served_fencing_token(session: aiohttp.ClientSession, address: Address) -> int:
    """Return the fencing token in a VM's reply, or 0 if the request fails."""
    try:
        async with session.get(f"http://{address}/") as response:
            return int((await response.json())["fencing_token"]) if response.status == 200 else 0
    except aiohttp.ClientError, TimeoutError, OSError, ValueError, KeyError, TypeError:
        return 0


def _places(definition: ClusterDefinition) -> Sequence[tuple[object, ...]]:
    hosts = [(host.id, host.name, host.place) for host in definition.nodes]
    disks = [(disk.file if group is None else group.name, disk.lun) for group, disk in definition.virtual_disks()]
    volumes = [(volume.name, volume.lun) for volume in definition.volumes]
    return [*hosts, *disks, *volumes]


def _now_us() -> int:
    return time.time_ns() // 1000


class LabMonitor:
    """Tracks the currently running lab. If there is none, `lab` is None and `problem` is the reason.

    `retarget` rewrites the `hvc` commands in a message so that they address this lab.
    """

    def __init__(self, choose: Callable[[], Driver], retarget: Callable[[str], str] = str) -> None:
        self._retarget = retarget
        self.reset(choose)

    def reset(self, choose: Callable[[], Driver]) -> None:
        """Forget the last lab and its event loop. Call this only between two calls of `run`."""
        self._choose = choose
        self.runs = RunRegistry()
        """The runs outlive their lab, so that a caller can learn why its run has ended."""
        self.lab: LiveLab | None = None
        self._changed = asyncio.Event()
        self.has_tried = asyncio.Event()
        """Set once the first attempt to connect to a lab has succeeded or failed."""
        self.problem = Failure(Exit.NOT_FOUND, "the console is still connecting to the lab", "try again in a moment")

    def require_lab(self) -> LiveLab:
        """Return the current lab. Raises Failure if none is running."""
        if self.lab is None:
            raise self.problem
        return self.lab

    async def wait_for_change(self, lab: object) -> None:
        """Wait until `self.lab` is no longer `lab`."""
        while self.lab is lab:
            await self._changed.wait()

    def _set_lab(self, lab: LiveLab | None) -> None:
        self.lab = lab
        self._changed.set()
        self._changed = asyncio.Event()

    async def run(self) -> None:
        """Monitor each lab that appears, until cancelled."""
        while True:
            try:
                await self._follow()
            except* Failure as failures:  # no lab is running, or the container engine did not reply in time
                self.problem = first_failure(failures)
            finally:
                self.has_tried.set()
            await asyncio.sleep(1.0)

    async def _end_when_engine_returns(self) -> None:
        """Raise Failure once the engine proxy can be used, so that the monitor starts again. A run may end first."""
        while True:
            await asyncio.sleep(1.0)
            has_engine = await asyncio.to_thread(responds, PROXY_SOCKET) and not isinstance(self._choose(), InContainer)
            if has_engine and not self.runs.is_active:
                raise Failure(Exit.NOT_FOUND, "the console is reconnecting to the lab", "try again in a moment")

    async def _follow(self) -> None:
        """Monitor the current lab until it stops. Raises Failure, possibly in an exception group."""
        async with Observer(self._choose()) as observer:
            lab = LiveLab(observer, self._retarget)
            self._set_lab(lab)
            self.has_tried.set()
            try:
                async with asyncio.TaskGroup() as group:
                    tasks = [group.create_task(lab.follow_nested(driver)) for driver in nested_drivers(lab.driver)]
                    if isinstance(lab.driver, InContainer):
                        tasks.append(group.create_task(self._end_when_engine_returns()))
                    await lab.follow()
                    for task in tasks:
                        task.cancel()
            finally:
                lab.abort_shutdowns()
                self._set_lab(None)
                await self.runs.cancel_active(LOST_CONTACT)
        self.problem = Failure(Exit.NOT_FOUND, "the lab has stopped", "start it again with `hvc up`")
