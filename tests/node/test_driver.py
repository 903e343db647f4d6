"""The driver, with a scripted core: effect order, save barriers, timers and restarts."""

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from unittest.mock import Mock

import pytest

from model import operations as op
from model.cluster.definition import ClusterDefinition, WitnessResource
from model.cluster.layout import Layout
from model.cluster.vocabulary import NO_NODE, FencingToken, Incarnation, Instant, LunId, NodeId, PathName, StoreId
from model.history.facts import Fact
from model.status.view import View
from model.storage.scsi import GOOD, Command, Result, TestUnitReady
from model.storage.witness_file import NO_REPLY, ShareReply, ShareRequest
from node.core.interface import effects as fx
from node.core.interface import events as ev
from node.core.interface.effects import Effect
from node.core.interface.events import Event
from node.core.interface.messages import Heartbeat, Message, TimeoutNow
from node.core.interface.requests import Request
from node.core.interface.saved_state import SavedState
from node.driver import EVENTS_PER_TURN, WAKE_TURNS, ClusterService, CoreFailed, monotonic_us
from runtime.process import logs

DEADLINE_S = 10.0
STATE = SavedState(StoreId(1), Incarnation(1), 0, NO_NODE, None, ())
A = PathName("A")
PEER = NodeId(2)


class Script:
    """A core that records each event and returns the effects that `on` gives for it."""

    def __init__(self, on: Callable[[Event], Sequence[Effect]]) -> None:
        self.on = on
        self.seen: list[Event] = []

    def handle(self, now: Instant, event: Event) -> Sequence[Effect]:
        self.seen.append(event)
        return self.on(event)

    @property
    def definition(self) -> ClusterDefinition:
        raise NotImplementedError

    @property
    def layout(self) -> Layout:
        raise NotImplementedError

    @property
    def last_known_layout(self) -> Layout:
        raise NotImplementedError

    def rehearse(self, now: Instant) -> None:
        return None

    def expects_memory(self, group: str, fencing_token: FencingToken, move: int) -> bool:
        raise NotImplementedError

    def view(self, now: Instant, *, brief: bool = False) -> View:
        raise AssertionError("view() is not used in these tests")


class World:
    """A fake store and effect handler with one shared log. Tests complete SCSI commands by hand."""

    def __init__(self) -> None:
        self.log: list[str] = []
        self.callbacks: list[Callable[[Result], None]] = []
        self.service: ClusterService | None = None

    def save(self, saves: Sequence[fx.Save]) -> None:
        self.log.append("save " + "+".join(str(save.vote[0]) for save in saves if save.vote))

    def load(self) -> SavedState:
        self.log.append("load")
        return STATE

    def identify(self, store: StoreId, incarnation: Incarnation) -> None:
        self.log.append(f"identify {incarnation}")

    def publish(self, effect: fx.Publish) -> None:
        self.log.append("publish")

    def send(self, to: NodeId, message: Message) -> None:
        assert isinstance(message, TimeoutNow)
        self.log.append(f"send {message.term}")

    def probe(self, node: NodeId, callback: Callable[[ev.ProbeOutcome], None]) -> None:
        asyncio.get_running_loop().call_soon(callback, ev.ProbeOutcome.REFUSED)

    def submit(self, path: PathName, lun: LunId, command: Command, callback: Callable[[Result], None]) -> None:
        self.callbacks.append(callback)

    def start_vm(self, effect: fx.StartVm) -> None:
        self.log.append(f"start {effect.group}")

    def stop_vm(self, effect: fx.StopVm) -> None:
        self.log.append(f"stop {effect.group}")

    def check_vm(self, effect: fx.CheckVm) -> None:
        self.log.append(f"check {effect.group}")

    def call_resource(self, effect: fx.CallResource) -> None:
        self.log.append(f"call {effect.resource.name}")

    def instruct_disks(self, effect: fx.InstructDisks) -> None:
        self.log.append(f"instruct {effect.group}")

    def restart_monitor(self, reason: str) -> None:
        self.log.append("restart the monitor")

    def migrate_vm(self, effect: fx.PauseVm | fx.ContinueVm | fx.SuspendVm | fx.RedirectVm) -> None:
        self.log.append(f"{type(effect).__name__} {effect.group}")

    def send_memory(self, effect: fx.SendMemory, callback: Callable[[bool, str], None]) -> None:
        asyncio.get_running_loop().call_soon(callback, True, "")

    def cancel_memory(self, token: int) -> None:
        self.log.append(f"cancel {token}")

    def end_vms(self, reason: str) -> None:
        self.log.append("end vms")
        assert self.service is not None
        self.service.post(ev.VmStopped("D1", FencingToken(1), "terminated", reason))

    def announce(self, group: str, fencing_token: FencingToken) -> None:
        self.log.append(f"announce {group}")

    def call_witness(
        self, witness: WitnessResource, request: ShareRequest, callback: Callable[[ShareReply], None]
    ) -> None:
        asyncio.get_running_loop().call_soon(callback, NO_REPLY)

    def redirect(self, effect: fx.OpenRedirection) -> None:
        self.log.append(f"redirect {effect.path}")

    def end_redirection(self, path: PathName) -> None:
        self.log.append(f"end {path}")

    def set_routes(self, effect: fx.SetRoutes) -> None:
        self.log.append(f"routes to {effect.peer}")

    def end_routes(self) -> None:
        self.log.append("end redirections")

    def use_path(self, effect: fx.UsePath) -> None:
        self.log.append(f"use {effect.path}")

    def disconnected(self) -> tuple[str, ...]:
        return ()

    def unplugged(self) -> tuple[str, ...]:
        return ()

    def paths(self) -> Mapping[PathName, int]:
        return {A: 7, PathName("B"): 0}

    def record(self, fact: Fact) -> None:
        self.log.append("record")


class Driven:
    """A driver with its fake world and scripted core."""

    def __init__(self, world: World, script: Script) -> None:
        self.world, self.script = world, script
        self.service = ClusterService(lambda _: script, world, STATE, world, logs.get())
        world.service = self.service

    async def until(self, condition: Callable[[], bool]) -> None:
        async with asyncio.timeout(DEADLINE_S):
            while not condition():  # noqa: ASYNC110  (there is no event to wait for)
                await asyncio.sleep(0.001)


def vote(term: int) -> fx.Save:
    return fx.Save(vote=(term, PEER))


def send(term: int) -> fx.Send:
    return fx.Send(PEER, TimeoutNow(term))


@pytest.fixture
async def drive(
    monkeypatch: pytest.MonkeyPatch,
) -> AsyncIterator[Callable[[Callable[[Event], Sequence[Effect]]], Driven]]:
    monkeypatch.setattr("node.driver.TURN_US", 10**9)  # so that a busy machine does not end a turn
    tasks: list[asyncio.Task[None]] = []

    def start(on: Callable[[Event], Sequence[Effect]]) -> Driven:
        driven = Driven(World(), Script(on))
        tasks.append(asyncio.create_task(driven.service.run(), name="driver"))
        return driven

    yield start
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


Drive = Callable[[Callable[[Event], Sequence[Effect]]], Driven]


async def test_started_comes_first_and_effects_are_performed_in_order(drive: Drive) -> None:
    driven = drive(
        lambda event: [
            send(1),
            vote(1),
            send(2),
            fx.StartVm("D1", FencingToken(1), ()),
            fx.Announce("D1", FencingToken(1)),
        ]
    )
    await driven.until(lambda: len(driven.world.log) == 5)
    assert [type(event) for event in driven.script.seen] == [ev.Started]
    assert driven.world.log == ["send 1", "save 1", "send 2", "start D1", "announce D1"]


async def test_saves_of_one_turn_are_committed_together_at_the_first_save(drive: Drive) -> None:
    driven = drive(lambda event: [send(event.term), vote(event.term)] if isinstance(event, _Term) else [])
    for term in (1, 2, 3):
        driven.service.post(_term(term))
    await driven.until(lambda: len(driven.world.log) == 4)
    assert driven.world.log == ["send 1", "save 1+2+3", "send 2", "send 3"]


async def test_heartbeat_overtakes_a_backlog_and_a_long_turn_ends_early(
    drive: Drive, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.driver.TURN_US", 0)
    driven = drive(lambda event: [vote(event.term)] if isinstance(event, _Term) else [])
    for term in (1, 2):
        driven.service.post(_term(term))
    driven.service.offer(ev.HeartbeatReceived("A", Mock(Heartbeat)))
    await driven.until(lambda: len(driven.script.seen) == 4)
    assert [type(event) for event in driven.script.seen] == [ev.Started, ev.HeartbeatReceived, _Term, _Term]
    assert driven.world.log == ["save 1", "save 2"]


class _Term(ev.PathChanged):
    """An arbitrary event that carries a number."""

    @property
    def term(self) -> int:
        return int(self.path)


def _term(number: int) -> Event:
    return _Term(PathName(str(number)), True)


async def test_identity_is_used_only_after_it_is_saved(drive: Drive) -> None:
    """Otherwise an incarnation could be reused after a crash."""
    driven = drive(lambda _: [fx.Save(vote=(1, PEER), identity=(StoreId(1), Incarnation(2)))])
    await driven.until(lambda: len(driven.world.log) == 2)
    assert driven.world.log == ["save 1", "identify 2"]


async def test_timer_fires_once_at_its_latest_deadline(drive: Drive) -> None:
    begun = monotonic_us()
    at: list[Instant] = []

    def on(event: Event) -> list[Effect]:
        if isinstance(event, ev.TimerFired):
            at.append(monotonic_us())
        if not isinstance(event, ev.Started):
            return []
        far, near = Instant(begun + 60_000_000), Instant(begun + 20_000)
        return [
            fx.SetTimer("sooner", far),
            fx.SetTimer("sooner", near),
            fx.SetTimer("later", near),
            fx.SetTimer("later", Instant(begun + 60_500)),
            fx.SetTimer("never", near),
            fx.CancelTimer("never"),
        ]

    driven = drive(on)
    await driven.until(lambda: len(at) == 2)
    assert driven.script.seen[1:] == [ev.TimerFired("sooner"), ev.TimerFired("later")]
    assert at[0] >= begun + 20_000
    assert at[1] >= begun + 60_500


async def test_vms_run_before_the_core_after_a_stall(drive: Drive) -> None:
    """A VM's pending write needs several loop iterations, and must get them."""
    rounds = 0

    async def vm() -> None:
        nonlocal rounds
        while True:
            await asyncio.sleep(0)
            rounds += 1

    def on(event: Event) -> list[Effect]:
        if event == _term(1):
            time.sleep(0.3)  # simulates SIGSTOP and SIGCONT
            seen.append(rounds)
        if event == _term(2):
            seen.append(rounds)
        return []

    seen: list[int] = []
    running = asyncio.create_task(vm())
    driven = drive(on)
    for number in (1, 2):
        driven.service.post(_term(number))
    await driven.until(lambda: len(seen) == 2)
    running.cancel()
    assert seen[1] - seen[0] >= WAKE_TURNS


async def test_queued_timer_that_is_rescheduled_fires_only_at_new_deadline(drive: Drive) -> None:
    begun = monotonic_us()
    slow, move = ev.PathChanged(A, False), ev.PathChanged(A, True)

    def on(event: Event) -> list[Effect]:
        if isinstance(event, ev.Started):
            return [fx.SetTimer("x", Instant(begun + 1_000))]
        if event == slow:
            while monotonic_us() < begun + 5_000:  # the timer expires and is queued behind the other events
                pass
        return [fx.SetTimer("x", Instant(begun + 40_000))] if event == move else []

    driven = drive(on)
    driven.service.post(slow)
    for _ in range(EVENTS_PER_TURN):
        driven.service.post(ev.PeerProbed(PEER, ev.ProbeOutcome.UNKNOWN))
    driven.service.post(move)
    await driven.until(lambda: ev.TimerFired("x") in driven.script.seen)
    assert monotonic_us() >= begun + 40_000
    assert driven.script.seen.index(move) < driven.script.seen.index(ev.TimerFired("x"))


async def test_each_request_effect_produces_one_reply_event(drive: Drive) -> None:
    driven = drive(
        lambda event: (
            [fx.SubmitScsi(7, A, LunId(2), TestUnitReady()), fx.ProbePeer(PEER)]
            if isinstance(event, ev.Started)
            else []
        )
    )
    await driven.until(lambda: len(driven.script.seen) == 2)
    driven.world.callbacks[0](GOOD)
    await driven.until(lambda: len(driven.script.seen) == 3)
    assert driven.script.seen[1:] == [ev.PeerProbed(PEER, ev.ProbeOutcome.REFUSED), ev.ScsiCompleted(7, GOOD)]


async def test_restart_stops_vms_and_discards_timers_replies_and_events(drive: Drive) -> None:
    restarts = 0

    def on(event: Event) -> list[Effect]:
        nonlocal restarts
        if isinstance(event, ev.Started) and restarts == 0:
            return [fx.SubmitScsi(7, A, LunId(2), TestUnitReady())]
        if isinstance(event, ev.Requested):
            restarts += 1
            soon = Instant(monotonic_us() + 30_000)
            return [fx.SetTimer("old", soon), fx.RestartService("quorum was lost")]
        return []

    driven = drive(on)
    await driven.until(lambda: len(driven.world.callbacks) == 1)
    reply = await driven.service.request(Request(op.Stop("HyperV-1")), DEADLINE_S)
    driven.world.callbacks[0](GOOD)
    await asyncio.sleep(0.06)
    await driven.until(lambda: len(driven.script.seen) >= 4)
    assert (reply.ok, reply.code) == (False, "restarted")
    assert driven.world.log == ["end vms", "end redirections", "load"]
    assert isinstance(driven.script.seen[2], ev.Started)
    assert driven.script.seen[3:] == [ev.PathChanged(A, True, 7)]


async def test_request_returns_its_reply_or_times_out(drive: Drive) -> None:

    def on(event: Event) -> list[Effect]:
        if isinstance(event, ev.Requested) and isinstance(event.request.operation, op.Stop):
            return [fx.Reply(event.ticket, True, "ok", "done")]
        return []

    driven = drive(on)
    assert (await driven.service.request(Request(op.Stop("HyperV-1")), DEADLINE_S)).ok
    with pytest.raises(TimeoutError):
        await driven.service.request(Request(op.Pause("HyperV-1")), 0.02)


async def test_end_process_stops_the_driver() -> None:
    driven = Driven(World(), Script(lambda _: [send(1), fx.EndProcess()]))
    async with asyncio.timeout(DEADLINE_S):
        await driven.service.run()
    assert driven.world.log == ["send 1"]


async def test_core_exception_stops_the_driver_without_effects() -> None:

    def on(event: Event) -> list[Effect]:
        raise AssertionError("a bug")

    driven = Driven(World(), Script(on))
    with pytest.raises(CoreFailed):
        await driven.service.run()
    assert driven.world.log == []


async def test_busy_process_is_not_treated_as_stalled(drive: Drive, monkeypatch: pytest.MonkeyPatch) -> None:
    """With 64 nodes on two CPUs every turn is late, and yielding each time would starve the core."""
    monkeypatch.setattr("node.driver._runnable_us", monotonic_us)  # the thread never slept
    seen: list[str] = []

    def on(event: Event) -> list[Effect]:
        if event == _term(1):
            asyncio.get_running_loop().call_soon(seen.append, "others")
            time.sleep(0.3)
        if event == _term(2):
            seen.append("core")
        return []

    driven = drive(on)
    for number in (1, 2):
        driven.service.post(_term(number))
    await driven.until(lambda: len(seen) == 2)
    assert seen == ["core", "others"]
