"""Drives a node's core: feeds it events one at a time and executes its effects in order.

- A Save is durable before any later effect is executed.
- Each turn handles a bounded number of queued events and commits all their saves together, at the position of the
  first. Saving early is harmless: a crash right after it looks like one that lost the effects in between.
- A timer fires once and never early. A rescheduled or cancelled timer is not delivered, even if it is already queued.
- After a service restart, replies to the previous core's requests are dropped.

`now` is CLOCK_MONOTONIC in microseconds.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from pathlib import Path
from typing import Final, Protocol, TypeAlias

from model.cluster.vocabulary import Generation, Incarnation, Instant, LunId, NodeId, PathName, StoreId
from model.history.facts import Fact
from model.storage.scsi import Command, Result
from model.storage.witness_file import ShareReply, ShareRequest
from runtime.process.logs import Logger

from .core.interface import effects as fx
from .core.interface import events as ev
from .core.interface.effects import Effect, Reply
from .core.interface.events import Event, ProbeOutcome
from .core.interface.messages import Heartbeat, Message
from .core.interface.saved_state import SavedState
from .core.interface.view import View


class Due:
    """One scheduled timer. When due it is queued, and it is delivered only if `Timers.take` still accepts it."""

    __slots__ = ("at", "fired", "handle", "name")

    def __init__(self, name: str, at: int) -> None:
        self.name = name
        self.at = at
        self.handle: asyncio.TimerHandle | None = None
        self.fired = False


class Timers:
    """The timers of one core. `due` is called on the event loop's thread for each timer that expires."""

    def __init__(self, due: Callable[[Due], None]) -> None:
        self._due = due
        self._loop = asyncio.get_running_loop()
        self._set: dict[str, Due] = {}

    def set(self, name: str, at: Instant) -> None:
        """Set or reschedule a timer (CLOCK_MONOTONIC, microseconds).

        Postponing, by far the most common case, only updates the deadline. The handle re-arms itself when it fires.
        """
        timer = self._set.get(name)
        if timer is not None and not timer.fired and at >= timer.at:
            timer.at = at
            return
        if timer is not None and timer.handle is not None:
            timer.handle.cancel()
        self._set[name] = timer = Due(name, at)
        self._arm(timer)

    def cancel(self, name: str) -> None:
        """Cancel a timer if it exists."""
        timer = self._set.pop(name, None)
        if timer is not None and timer.handle is not None:
            timer.handle.cancel()

    def take(self, timer: Due) -> bool:
        """Consume an expired timer. Return False if it has since been rescheduled or cancelled."""
        if self._set.get(timer.name) is not timer:
            return False
        del self._set[timer.name]
        return True

    def clear(self) -> None:
        """Cancel all timers."""
        for name in tuple(self._set):
            self.cancel(name)

    def _arm(self, timer: Due) -> None:
        # Round up to whole milliseconds; uvloop would round down.
        left_ms = max(0, -((time.monotonic_ns() // 1000 - timer.at) // 1000))
        timer.handle = self._loop.call_later(left_ms / 1000, self._fire, timer)

    def _fire(self, timer: Due) -> None:
        timer.handle = None
        if time.monotonic_ns() // 1000 < timer.at:
            self._arm(timer)
            return
        timer.fired = True
        self._due(timer)


MAX_INBOX: Final = 20_000
"""Above this, heartbeats and peer messages are dropped. It is about a minute of traffic in a 16-node cluster."""
EVENTS_PER_TURN: Final = 64
"""Limits a turn so that sockets are served and saves are committed regularly."""
HELD_UP_US: Final = 200_000
"""A timer this late, or a gap this long within a turn, indicates a stalled process (SIGSTOP, machine suspend)."""
WAKE_TURNS: Final = 20
WAKE_S: Final = 0.001
"""After a stall, the driver yields this many times, for this long, so that other tasks run first.

A real VM is a separate process and does not wait for the cluster service to check its lease. Only the array's
reservation keeps its late writes off the disk.
"""
MAX_TICKETS: Final = 1_024
"""Limit on concurrent operator requests."""


class Core(Protocol):
    """The interface of `core.node.NodeCore`."""

    def handle(self, now: Instant, event: Event) -> Sequence[Effect]: ...

    def view(self, now: Instant, *, brief: bool = False) -> View: ...


class Keeper(Protocol):
    """Storage for the saved state: `state.store.Store`, or `state.vm_disk_store.SystemDisk` for a guest node."""

    def save(self, saves: Sequence[fx.Save]) -> None: ...

    def load(self) -> SavedState: ...


class Outside(Protocol):
    """Executes effects. No method blocks or raises, and each callback is called exactly once, asynchronously."""

    def identify(self, store: StoreId, incarnation: Incarnation) -> None: ...

    def publish(self, heartbeat: Heartbeat, to: NodeId) -> None: ...

    def send(self, to: NodeId, message: Message) -> None: ...

    def probe(self, node: NodeId, answer: Callable[[ProbeOutcome], None]) -> None: ...

    def submit(self, path: PathName, lun: LunId, command: Command, answer: Callable[[Result], None]) -> None: ...

    def redirect(self, effect: fx.OpenRedirection) -> None: ...

    def end_redirection(self, path: PathName) -> None: ...

    def end_redirections(self) -> None: ...

    def ask_witness(self, request: ShareRequest, answer: Callable[[ShareReply], None]) -> None: ...

    def start_vm(self, effect: fx.StartVm) -> None: ...

    def stop_vm(self, effect: fx.StopVm) -> None: ...

    def check_vm(self, effect: fx.CheckVm) -> None: ...

    def call_resource(self, effect: fx.CallResource) -> None: ...

    def restart_monitor(self, reason: str) -> None: ...

    def migrate_vm(self, effect: fx.PauseVm | fx.ContinueVm | fx.RedirectVm) -> None: ...

    def send_memory(self, effect: fx.SendMemory, answer: Callable[[bool, str], None]) -> None: ...

    def cancel_memory(self, token: int) -> None: ...

    def end_vms(self, reason: str) -> None:
        """Power off all VMs and kill the resource monitor. All have stopped when this returns."""

    def announce(self, group: str, generation: Generation) -> None: ...

    def use_path(self, effect: fx.UsePath) -> None: ...

    def paths(self) -> Mapping[PathName, int]: ...

    def unplugged(self) -> tuple[str, ...]: ...

    def record(self, fact: Fact) -> None: ...


class CoreFailed(Exception):
    """The core raised an exception. This is a bug; the process must exit because its state cannot be trusted."""


Waiting: TypeAlias = "Event | Due"
MakeCore: TypeAlias = Callable[[SavedState], Core]


class Service:
    """Drives a node's core until EndProcess, creating a new core on each service restart."""

    def __init__(
        self,
        make: MakeCore,
        keeper: Keeper,
        state: SavedState,
        outside: Outside,
        log: Logger,
    ) -> None:
        self._make = make
        self._keeper = keeper
        self._outside = outside
        self._log = log
        self._core = make(state)
        self._life = 1
        self._inbox: deque[Waiting] = deque([ev.Started(_day_us())])
        self._wake = asyncio.Event()
        self._wake.set()
        self._timers = Timers(self._put)
        self._tickets: dict[int, asyncio.Future[Reply]] = {}
        self._next_ticket = 1
        self._held_up = False
        self._asleep_us = monotonic_us() - _runnable_us()
        self.dropped = 0
        self.events = 0

    def post(self, event: Event) -> None:
        """Queue an event that must not be lost."""
        self._put(event)

    def offer(self, event: Event) -> None:
        """Queue an event, or drop it if the inbox is full."""
        if len(self._inbox) >= MAX_INBOX:
            self.dropped += 1
        else:
            self._put(event)

    def view(self, *, brief: bool = False) -> View:
        """Return the core's current view. With `brief`, include only the groups that this node owns."""
        return self._core.view(monotonic_us(), brief=brief)

    async def request(self, request: ev.Request, deadline_s: float) -> Reply:
        """Send an operator request to the core and return the reply.

        Raises TimeoutError after `deadline_s`; the request may still take effect.
        """
        if len(self._tickets) >= MAX_TICKETS:
            return Reply(0, False, "busy", "this node has too many pending requests; try again")
        ticket, self._next_ticket = self._next_ticket, self._next_ticket + 1
        answer: asyncio.Future[Reply] = asyncio.get_running_loop().create_future()
        self._tickets[ticket] = answer
        try:
            self._put(ev.Requested(ticket, request))
            async with asyncio.timeout(deadline_s):
                return await answer
        finally:
            self._tickets.pop(ticket, None)

    async def run(self) -> None:
        """Run until the core ends the process. Raises CoreFailed, CannotSave or CorruptState."""
        try:
            while True:
                await self._wake.wait()
                if self._held_up:
                    self._held_up = False
                    for _ in range(WAKE_TURNS):  # on a busy machine, one long sleep might let nothing run
                        await asyncio.sleep(WAKE_S)
                if self._turn():
                    return
                await asyncio.sleep(0)  # let sockets and timers run
        finally:
            self._timers.clear()

    def _put(self, event: Waiting) -> None:
        if isinstance(event, Due) and time.monotonic_ns() // 1000 - event.at > HELD_UP_US and self._stood_still():
            self._held_up = True
        self._inbox.append(event)
        self._wake.set()

    def _stood_still(self) -> bool:
        """Return True if the process was suspended since the last check, rather than running or waiting for a CPU.

        A node that is late because of load must not yield to other tasks, or it would never catch up.
        """
        before, self._asleep_us = self._asleep_us, monotonic_us() - _runnable_us()
        return self._asleep_us - before > HELD_UP_US

    def _turn(self) -> bool:
        """Handle queued events. Return True if the process must exit."""
        effects: list[Effect] = []
        saves: list[fx.Save] = []
        inbox = self._inbox
        before = int(asyncio.get_running_loop().time() * 1e6)  # uvloop: the start of this loop iteration
        for _ in range(min(len(inbox), EVENTS_PER_TURN)):
            now = monotonic_us()
            if now - before > HELD_UP_US and self._stood_still():
                self._held_up = True
                break
            before = now
            event = inbox.popleft()
            if isinstance(event, Due):
                if not self._timers.take(event):
                    continue
                event = ev.TimerFired(event.name)
            if self._collect(event, effects, saves):
                break
        if not inbox:
            self._wake.clear()
        return self._perform(effects, saves)

    def _collect(self, event: Event, effects: list[Effect], saves: list[fx.Save]) -> bool:
        """Pass one event to the core and collect its effects. Return True if it restarts the service or exits."""
        self.events += 1
        try:
            answer = self._core.handle(monotonic_us(), event)
        except Exception as error:
            raise CoreFailed(f"the core failed on {type(event).__name__}") from error
        for effect in answer:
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
        outside, life = self._outside, self._life
        for effect in effects:
            match effect:
                case fx.Save():
                    self._save(saves)
                case fx.Publish(heartbeat, to):
                    outside.publish(heartbeat, to)
                case fx.Send(to, message):
                    outside.send(to, message)
                case fx.Record(fact):
                    outside.record(fact)
                case fx.SubmitScsi(token, path, lun, command):
                    outside.submit(path, lun, command, self._scsi_answer(life, token))
                case fx.OpenRedirection():
                    outside.redirect(effect)
                case fx.CloseRedirection(path):
                    outside.end_redirection(path)
                case fx.CallWitness(token, request):
                    outside.ask_witness(request, self._witness_answer(life, token))
                case fx.ProbePeer(node):
                    outside.probe(node, self._probe_answer(life, node))
                case fx.StartVm():
                    outside.start_vm(effect)
                case fx.UsePath():
                    outside.use_path(effect)
                case fx.StopVm():
                    outside.stop_vm(effect)
                case fx.CheckVm():
                    outside.check_vm(effect)
                case fx.CallResource():
                    outside.call_resource(effect)
                case fx.RestartMonitor(reason):
                    outside.restart_monitor(reason)
                case fx.PauseVm() | fx.ContinueVm() | fx.RedirectVm():
                    outside.migrate_vm(effect)
                case fx.SendMemory():
                    outside.send_memory(effect, self._memory_answer(life, effect.token))
                case fx.CancelMemory(token):
                    outside.cancel_memory(token)
                case fx.Announce(group, generation):
                    outside.announce(group, generation)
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
        self._keeper.save(saves)
        identities = [save.identity for save in saves if save.identity is not None]
        saves.clear()
        if identities:
            self._outside.identify(*identities[-1])

    def _scsi_answer(self, life: int, token: int) -> Callable[[Result], None]:
        def answer(result: Result) -> None:
            if life == self._life:
                self._put(ev.ScsiCompleted(token, result))

        return answer

    def _witness_answer(self, life: int, token: int) -> Callable[[ShareReply], None]:
        def answer(said: ShareReply) -> None:
            if life == self._life:
                self._put(ev.WitnessReplied(token, said))

        return answer

    def _probe_answer(self, life: int, node: NodeId) -> Callable[[ProbeOutcome], None]:
        def answer(outcome: ProbeOutcome) -> None:
            if life == self._life:
                self._put(ev.PeerProbed(node, outcome))

        return answer

    def _memory_answer(self, life: int, token: int) -> Callable[[bool, str], None]:
        def answer(ok: bool, reason: str) -> None:
            if life == self._life:
                self._put(ev.MemorySent(token, ok, reason))

        return answer

    def _reply(self, reply: Reply) -> None:
        future = self._tickets.pop(reply.ticket, None)
        if future is not None and not future.done():
            future.set_result(reply)

    def _restart(self, reason: str) -> None:
        """Create a new core from the saved state, discarding all VMs, timers, pending requests and events."""
        self._log.warning("restarting the cluster service", reason=reason)
        self._life += 1
        self._timers.clear()
        self._outside.end_vms(reason)
        self._outside.end_redirections()
        self._inbox.clear()
        for ticket in tuple(self._tickets):
            text = f"the cluster service on this node restarted ({reason}); the request may have taken effect"
            self._reply(Reply(ticket, False, "restarted", text))
        self._core = self._make(self._keeper.load())
        self._put(ev.Started(_day_us()))
        for path, login in sorted(self._outside.paths().items()):
            if login:
                self._put(ev.PathChanged(path, True, login))
        for network in self._outside.unplugged():
            self._put(ev.LinkChanged(network, False))


def _runnable_us() -> int:
    """Return how long this thread has run or waited for a CPU, or 0 if unavailable (Linux only)."""
    try:
        ran, waited, _ = Path("/proc/thread-self/schedstat").read_text().split()
    except (OSError, ValueError):
        return 0
    return (int(ran) + int(waited)) // 1000


def _day_us() -> int:
    """Return the microseconds since local midnight."""
    now = datetime.now().astimezone()
    return int((now - now.replace(hour=0, minute=0, second=0, microsecond=0)).total_seconds() * 1_000_000)


def monotonic_us() -> Instant:
    """Return CLOCK_MONOTONIC in microseconds."""
    return Instant(time.monotonic_ns() // 1000)
