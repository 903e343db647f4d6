"""Drives a node's I/O-free state machine (core): feeds it events one at a time and executes its effects in order.

- A Save is durable before any later effect is executed.
- Each turn handles a bounded number of queued events and commits all their saves together, at the position of the first
  save. Saving early is harmless: a crash right afterwards looks like a later crash that lost the effects in between.
- Heartbeats, and the timer that sends them, overtake other events, so that a busy node does not appear to be dead.
- A timer fires once and never early. A rescheduled or cancelled timer is not delivered, even if it is already queued.
- After a service restart, replies to the previous core's requests are dropped.

`now` is CLOCK_MONOTONIC in microseconds.
"""

import asyncio
import time
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import datetime
from pathlib import Path
from typing import Final, Protocol, TypeAlias

from model.cluster.definition import ClusterDefinition, WitnessResource
from model.cluster.layout import Layout
from model.cluster.vocabulary import FencingToken, Incarnation, Instant, LunId, NodeId, PathName, StoreId
from model.history.facts import Fact
from model.status.view import View
from model.storage.scsi import UNKNOWN, Command, Result
from model.storage.witness_file import ShareReply, ShareRequest
from runtime.process.logs import Logger

from .core.interface import effects as fx
from .core.interface import events as ev
from .core.interface.effects import Effect, Reply
from .core.interface.events import Event, ProbeOutcome
from .core.interface.messages import Message
from .core.interface.requests import Request
from .core.interface.saved_state import SavedState
from .core.node import TICK
from .core.requests.rehearsal import Rehearsal
from .timers import Timer, Timers

MAX_INBOX: Final = 20_000
"""The inbox size above which heartbeats and peer messages are dropped: about a minute of traffic from 16 nodes."""
EVENTS_PER_TURN: Final = 64
"""Limits the events handled in one turn, so that sockets are served and saves are committed regularly."""
TURN_US: Final = 20_000
"""A turn starts no new event after this time. On a busy machine, a full turn could outlast the detection time."""
STALL_US: Final = 200_000
"""A timer this late, or a gap this long within a turn, indicates a stalled process (SIGSTOP, machine suspend)."""
WAKE_TURNS: Final = 20
WAKE_S: Final = 0.001
"""After a stall, the driver sleeps WAKE_TURNS times for WAKE_S seconds, so that other tasks run first.

A real VM is a separate process and does not wait for the cluster service to check its lease. Only the array's
reservation keeps the VM's late writes off the disk.
"""
MAX_TICKETS: Final = 1_024
"""Limit on concurrent operator requests."""


class Core(Protocol):
    """The interface of `core.node.NodeCore`."""

    @property
    def definition(self) -> ClusterDefinition: ...

    def handle(self, now: Instant, event: Event) -> Sequence[Effect]: ...

    @property
    def layout(self) -> Layout: ...

    @property
    def last_known_layout(self) -> Layout: ...

    def view(self, now: Instant, *, brief: bool = False) -> View: ...

    def rehearse(self, now: Instant) -> Rehearsal | None: ...

    def expects_memory(self, group: str, fencing_token: FencingToken, move: int) -> bool: ...


class StateStore(Protocol):
    """Storage for the saved state: `state.store.Store`, or `state.vm_disk_store.SystemDisk` for a guest node."""

    def save(self, saves: Sequence[fx.Save]) -> None: ...

    def load(self) -> SavedState: ...


class EffectHandler(Protocol):
    """Executes effects. No method blocks or raises, and each callback is called exactly once, asynchronously."""

    def identify(self, store: StoreId, incarnation: Incarnation) -> None: ...

    def publish(self, effect: fx.Publish) -> None: ...

    def set_routes(self, effect: fx.SetRoutes) -> None: ...

    def send(self, to: NodeId, message: Message) -> None: ...

    def probe(self, node: NodeId, callback: Callable[[ProbeOutcome], None]) -> None: ...

    def submit(self, path: PathName, lun: LunId, command: Command, callback: Callable[[Result], None]) -> None: ...

    def redirect(self, effect: fx.OpenRedirection) -> None: ...

    def end_redirection(self, path: PathName) -> None: ...

    def end_routes(self) -> None:
        """Forget the routes to all peers, and close the redirected paths."""

    def call_witness(
        self, witness: WitnessResource, request: ShareRequest, callback: Callable[[ShareReply], None]
    ) -> None: ...

    def start_vm(self, effect: fx.StartVm) -> None: ...

    def stop_vm(self, effect: fx.StopVm) -> None: ...

    def instruct_disks(self, effect: fx.InstructDisks) -> None: ...

    def check_vm(self, effect: fx.CheckVm) -> None: ...

    def call_resource(self, effect: fx.CallResource) -> None: ...

    def restart_monitor(self, reason: str) -> None: ...

    def migrate_vm(self, effect: fx.PauseVm | fx.ContinueVm | fx.SuspendVm | fx.RedirectVm) -> None: ...

    def send_memory(self, effect: fx.SendMemory, callback: Callable[[bool, str], None]) -> None: ...

    def cancel_memory(self, token: int) -> None: ...

    def end_vms(self, reason: str) -> None:
        """Power off all VMs and kill the resource monitor. All have stopped when this returns."""

    def announce(self, group: str, fencing_token: FencingToken) -> None: ...

    def use_path(self, effect: fx.UsePath) -> None: ...

    def paths(self) -> Mapping[PathName, int]: ...

    def unplugged(self) -> tuple[str, ...]: ...

    def disconnected(self) -> tuple[str, ...]: ...

    def record(self, fact: Fact) -> None: ...


class CoreFailed(Exception):
    """The core raised an exception. This is a bug; the process must exit because its state cannot be trusted."""


InboxItem: TypeAlias = "Event | Timer"
MakeCore: TypeAlias = Callable[[SavedState], Core]


class ClusterService:
    """Drives a node's core until EndProcess, creating a new core on each service restart."""

    def __init__(
        self,
        make_core: MakeCore,
        store: StateStore,
        state: SavedState,
        handler: EffectHandler,
        log: Logger,
    ) -> None:
        self._make_core = make_core
        self._store = store
        self._handler = handler
        self._log = log
        self._core = make_core(state)
        self._epoch = 1
        self._urgent: deque[InboxItem] = deque([ev.Started(_time_of_day_us())])
        self._inbox: deque[InboxItem] = deque()
        self._wake = asyncio.Event()
        self._wake.set()
        self._timers = Timers(self._put)
        self._tickets: dict[int, asyncio.Future[Reply]] = {}
        self._next_ticket = 1
        self._stalled = False
        self._asleep_us = monotonic_us() - _runnable_us()
        self.dropped = 0
        self.events = 0

    def post(self, event: Event) -> None:
        """Queue an event that must not be lost."""
        self._put(event)

    def offer(self, event: Event) -> None:
        """Queue an event, or drop it if the inbox is full."""
        if len(self._urgent) + len(self._inbox) >= MAX_INBOX:
            self.dropped += 1
        else:
            self._put(event)

    @property
    def definition(self) -> ClusterDefinition:
        """The current definition of the cluster, according to this node's database."""
        return self._core.definition

    @property
    def layout(self) -> Layout:
        """The groups, volumes and witness, according to this node's database."""
        return self._core.layout

    @property
    def last_known_layout(self) -> Layout:
        """The layout to show without quorum, which may include uncommitted changes."""
        return self._core.last_known_layout

    def view(self, *, brief: bool = False) -> View:
        """Return the core's current view. If `brief` is set, include only the groups that this node owns."""
        return self._core.view(monotonic_us(), brief=brief)

    def rehearse(self) -> Rehearsal | None:
        """Return a copy of the cluster on which operations can be tried, or None unless this node is the leader."""
        return self._core.rehearse(monotonic_us())

    def expects_memory(self, group: str, fencing_token: FencingToken, move: int) -> bool:
        """Return True if the core may still resume a VM from the memory of this live migration."""
        return self._core.expects_memory(group, fencing_token, move)

    async def request(self, request: Request, deadline_s: float) -> Reply:
        """Send an operator request to the core and return the reply.

        Raises TimeoutError after `deadline_s`; the request may still take effect.
        """
        if len(self._tickets) >= MAX_TICKETS:
            return Reply(0, False, "overloaded", "this node has too many pending requests; try again")
        ticket, self._next_ticket = self._next_ticket, self._next_ticket + 1
        future: asyncio.Future[Reply] = asyncio.get_running_loop().create_future()
        self._tickets[ticket] = future
        try:
            self._put(ev.Requested(ticket, request))
            async with asyncio.timeout(deadline_s):
                return await future
        finally:
            self._tickets.pop(ticket, None)

    async def run(self) -> None:
        """Run until the core ends the process. Raises CoreFailed, CannotSave or CorruptState."""
        try:
            while True:
                await self._wake.wait()
                if self._stalled:
                    self._stalled = False
                    # on a busy machine, other tasks might not get to run during a single long sleep
                    for _ in range(WAKE_TURNS):
                        await asyncio.sleep(WAKE_S)
                if self._turn():
                    return
                await asyncio.sleep(0)  # let sockets and timers run
        finally:
            self._timers.clear()

    def _put(self, event: InboxItem) -> None:
        if isinstance(event, Timer) and time.monotonic_ns() // 1000 - event.at > STALL_US and self._was_suspended():
            self._stalled = True
        is_tick = isinstance(event, Timer) and event.name == TICK
        if is_tick or isinstance(event, ev.HeartbeatReceived | ev.Started):
            self._urgent.append(event)
        else:
            self._inbox.append(event)
        self._wake.set()

    def _was_suspended(self) -> bool:
        """Return True if the process was suspended since the last check, rather than running or waiting for a CPU.

        A node that is late because of load must not yield to other tasks, or it would never catch up.
        """
        before, self._asleep_us = self._asleep_us, monotonic_us() - _runnable_us()
        return self._asleep_us - before > STALL_US

    def _turn(self) -> bool:
        """Handle queued events. Return True if the process must exit."""
        effects: list[Effect] = []
        saves: list[fx.Save] = []
        before = int(asyncio.get_running_loop().time() * 1e6)  # uvloop: the start of this loop iteration
        for queue in self._queues_of_turn():
            now = monotonic_us()
            if now - before > STALL_US and self._was_suspended():
                self._stalled = True
                break
            before = now
            event = queue.popleft()
            if isinstance(event, Timer):
                if not self._timers.take(event):
                    continue
                event = ev.TimerFired(event.name)
            if self._collect(event, effects, saves):
                break
        if not self._urgent and not self._inbox:
            self._wake.clear()
        return self._perform(effects, saves)

    def _queues_of_turn(self) -> Iterator[deque[InboxItem]]:
        """Yield the queue of each event that this turn handles. The buses limit how many heartbeats one turn finds."""
        for _ in range(len(self._urgent)):
            yield self._urgent
        end_us = monotonic_us() + TURN_US
        for _ in range(min(len(self._inbox), EVENTS_PER_TURN)):
            yield self._inbox
            if monotonic_us() >= end_us:
                return

    def _collect(self, event: Event, effects: list[Effect], saves: list[fx.Save]) -> bool:
        """Pass one event to the core and collect its effects. Return True if it restarts the service or exits."""
        self.events += 1
        try:
            produced = self._core.handle(monotonic_us(), event)
        except Exception as error:
            raise CoreFailed(f"the core failed on {type(event).__name__}") from error
        for effect in produced:
            # Apply timer effects immediately. They are internal, so they need not wait for a Save, and a later event in
            # this turn must not see a stale timer.
            if isinstance(effect, fx.SetTimer):
                self._timers.set(effect.name, effect.at)
            elif isinstance(effect, fx.CancelTimer):
                self._timers.cancel(effect.name)
            else:
                effects.append(effect)
                if isinstance(effect, fx.Save):
                    saves.append(effect)
        return bool(effects) and isinstance(effects[-1], fx.RestartService | fx.EndProcess)

    def _perform(self, effects: list[Effect], saves: list[fx.Save]) -> bool:
        handler, epoch = self._handler, self._epoch
        for effect in effects:
            match effect:
                case fx.Save():
                    self._save(saves)
                case fx.Publish():
                    handler.publish(effect)
                case fx.Send(to, message):
                    handler.send(to, message)
                case fx.SetRoutes():
                    handler.set_routes(effect)
                case fx.RecordFact(fact):
                    if not fact.hidden:
                        handler.record(fact)
                case fx.SubmitScsi(token, path, _, _, login) if login and handler.paths().get(path) != login:
                    self._put(ev.ScsiCompleted(token, UNKNOWN))
                case fx.SubmitScsi(token, path, lun, command):
                    handler.submit(path, lun, command, self._scsi_callback(epoch, token))
                case fx.OpenRedirection():
                    handler.redirect(effect)
                case fx.CloseRedirection(path):
                    handler.end_redirection(path)
                case fx.CallWitness(token, request, witness):
                    handler.call_witness(witness, request, self._witness_callback(epoch, token))
                case fx.ProbePeer(node):
                    handler.probe(node, self._probe_callback(epoch, node))
                case fx.StartVm():
                    handler.start_vm(effect)
                case fx.UsePath():
                    handler.use_path(effect)
                case fx.InstructDisks():
                    handler.instruct_disks(effect)
                case fx.StopVm():
                    handler.stop_vm(effect)
                case fx.CheckVm():
                    handler.check_vm(effect)
                case fx.CallResource():
                    handler.call_resource(effect)
                case fx.RestartMonitor(reason):
                    handler.restart_monitor(reason)
                case fx.PauseVm() | fx.ContinueVm() | fx.SuspendVm() | fx.RedirectVm():
                    handler.migrate_vm(effect)
                case fx.SendMemory():
                    handler.send_memory(effect, self._memory_callback(epoch, effect.token))
                case fx.CancelMemory(token):
                    handler.cancel_memory(token)
                case fx.Announce(group, fencing_token):
                    handler.announce(group, fencing_token)
                case fx.Reply():
                    self._reply(effect)
                case fx.RestartService(reason):
                    self._restart(reason)
                case fx.EndProcess():
                    return True
                case fx.SetTimer() | fx.CancelTimer():
                    raise AssertionError("timer effects are handled in _collect")
        return False

    def _save(self, saves: list[fx.Save]) -> None:
        """Commit all saves of this turn. Later calls in the same turn do nothing."""
        if not saves:
            return
        self._store.save(saves)
        identities = [save.identity for save in saves if save.identity is not None]
        saves.clear()
        if identities:
            self._handler.identify(*identities[-1])

    def _scsi_callback(self, epoch: int, token: int) -> Callable[[Result], None]:
        def callback(result: Result) -> None:
            if epoch == self._epoch:
                self._put(ev.ScsiCompleted(token, result))

        return callback

    def _witness_callback(self, epoch: int, token: int) -> Callable[[ShareReply], None]:
        def callback(reply: ShareReply) -> None:
            if epoch == self._epoch:
                self._put(ev.WitnessReplied(token, reply))

        return callback

    def _probe_callback(self, epoch: int, node: NodeId) -> Callable[[ProbeOutcome], None]:
        def callback(outcome: ProbeOutcome) -> None:
            if epoch == self._epoch:
                self._put(ev.PeerProbed(node, outcome))

        return callback

    def _memory_callback(self, epoch: int, token: int) -> Callable[[bool, str], None]:
        def callback(ok: bool, reason: str) -> None:
            if epoch == self._epoch:
                self._put(ev.MemorySent(token, ok, reason))

        return callback

    def _reply(self, reply: Reply) -> None:
        future = self._tickets.pop(reply.ticket, None)
        if future is not None and not future.done():
            future.set_result(reply)

    def _restart(self, reason: str) -> None:
        """Create a new core from the saved state, discarding all VMs, timers, pending requests and events."""
        self._log.warning("restarting the cluster service", reason=reason)
        self._epoch += 1
        self._timers.clear()
        self._handler.end_vms(reason)
        self._handler.end_routes()
        self._urgent.clear()
        self._inbox.clear()
        for ticket in tuple(self._tickets):
            text = f"the cluster service on this node restarted ({reason}); the request may have taken effect"
            self._reply(Reply(ticket, False, "restarted", text))
        self._core = self._make_core(self._store.load())
        self._put(ev.Started(_time_of_day_us()))
        for path, login in sorted(self._handler.paths().items()):
            if login:
                self._put(ev.PathChanged(path, True, login))
        for network in self._handler.unplugged():
            self._put(ev.LinkChanged(network, False))
        if disconnected := self._handler.disconnected():
            self._put(ev.InterfacesChanged(disconnected))


def _runnable_us() -> int:
    """Return how long this thread has run or waited for a CPU, or 0 if unavailable (Linux only)."""
    try:
        ran, waited, _ = Path("/proc/thread-self/schedstat").read_text().split()
    except OSError, ValueError:
        return 0
    return (int(ran) + int(waited)) // 1000


def _time_of_day_us() -> int:
    """Return the microseconds since local midnight."""
    now = datetime.now().astimezone()
    return int((now - now.replace(hour=0, minute=0, second=0, microsecond=0)).total_seconds() * 1_000_000)


def monotonic_us() -> Instant:
    """Return CLOCK_MONOTONIC in microseconds."""
    return Instant(time.monotonic_ns() // 1000)
