"""Follows one lab for everybody who looks at it: facts as they are recorded, and how its processes live.

Asks and never tells: nothing here changes a cluster. A lab that ends is waited for, and taken up again when it is back.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Final

import aiohttp
from pydantic import BaseModel

from frontends.api.feed.actions import Action
from frontends.api.feed.clocks import CLIENT, PROCESS, Clocks
from frontends.api.feed.playback import LIVE_FACTS, Playback, Reel
from frontends.api.feed.scene import Scene, of_status
from model.cluster.vocabulary import NO_NODE, NodeId
from orchestrator.driver.driver import Address, Driver
from orchestrator.driver.state import Life
from orchestrator.errors import Exit, Failure
from orchestrator.observe import json_models, json_views, records
from orchestrator.observe.observer import NodeFact, Observer
from orchestrator.observe.records import RecordedFact
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.done import Done

TIMED_FAULTS: Final = ("kill", "freeze")
"""Actions that end what a process does, at once."""
AGAIN_S: Final = 0.5
"""Seconds until a node that could not be asked is asked again, and between two looks at the processes."""
SETTLE_S: Final = 0.015
"""Facts of several nodes are held back so long that they come out in order of time."""
LOOK_EVERY_S: Final = 10.0
"""A look at the whole lab, though nothing has been recorded."""
REST: Final = 4.0
"""After a look, nobody looks for so many times as long as it took: a large lab is not kept busy by being watched."""
CALM_S: Final = 0.25
CALM_TIMES: Final = 8
"""A look waits until no fact has come for so long, but not more than so many times."""
CLIENTS: Final = 4
"""So many groups at once are asked for by a client, of those that come online together."""
CLIENT_S: Final = 30.0
"""How long a client asks for a group that was taken over."""
CLIENT_EVERY_S: Final = 0.01


class Lab:
    """One lab, followed. `snapshot` is the newest look at it, `status` its plain values, `scene` what is drawn now."""

    virtual = False

    def __init__(self, observer: Observer, reaching: Callable[[str], str] = str) -> None:
        self.observer = observer
        self._reaching = reaching
        self.driver = observer.driver
        self.definition = observer.driver.definition
        self.reel = Reel(self.definition, limit=LIVE_FACTS)
        self.clocks = Clocks()
        self.snapshot: Snapshot | None = None
        self.status: json_models.Status | None = None
        self._live = Playback(self.definition)
        self._lives: dict[str, Life] = {}
        self._waiting: list[RecordedFact] = []
        self._arrived = asyncio.Event()
        self._stale = asyncio.Event()
        self._heard = 0
        self._injecting_us = 0
        self._listeners: set[Callable[[], None]] = set()
        self._clients: set[asyncio.Task[None]] = set()

    @property
    def scene(self) -> Scene:
        """How the lab is now, as far as anybody has said."""
        return self._live.scene

    @contextlib.contextmanager
    def listening(self, listener: Callable[[], None]) -> Iterator[None]:
        """Call `listener` after every change, until this is left."""
        self._listeners.add(listener)
        try:
            yield
        finally:
            self._listeners.discard(listener)

    async def follow(self) -> None:
        """Follow the lab until its processes are gone for good."""
        known = await records.read(self.observer)
        self._take(list(known.facts))
        newest = {fact.node: fact for fact in known.facts}
        del known  # or it would keep every old fact in memory for as long as the lab runs
        self._stale.set()
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(self._listen(node.id, newest.get(node.id))) for node in self.definition.nodes]
            tasks += [group.create_task(self._order()), group.create_task(self._look())]
            await self._processes()
            for task in (*tasks, *self._clients):
                task.cancel()

    async def _listen(self, node: NodeId, newest: RecordedFact | None) -> None:
        """The facts of one node after the newest that is known.

        A stream that breaks is the first sign that its process has died. The next process tells its own facts alone,
        and numbers them anew if its disk was wiped.
        """
        heard, start = ((newest.wall_us, newest.sequence), newest.sequence + 1) if newest is not None else ((0, 0), 0)
        while True:
            address = (await self.driver.addresses()).nodes.get(node)
            if address is not None:
                async for told in self.observer.facts(node, address, follow=True, start=start):
                    when = told.line.wall_us, told.line.sequence
                    if when > heard:
                        heard = when
                        self._hear(_recorded(told))
                start = 0
                await self._see_lives(_now_us())
            await asyncio.sleep(AGAIN_S)

    def _hear(self, fact: RecordedFact) -> None:
        self._waiting.append(fact)
        self._arrived.set()

    async def _order(self) -> None:
        """Hand on what has arrived, in order of time."""
        while True:
            await self._arrived.wait()
            self._arrived.clear()
            await asyncio.sleep(SETTLE_S)
            facts, self._waiting = sorted(self._waiting, key=lambda fact: (fact.wall_us, fact.node, fact.sequence)), []
            self._take(facts)
            self._stale.set()
            self._tell()

    def _take(self, facts: list[RecordedFact]) -> None:
        self._heard += len(facts)
        self.reel.extend(facts)
        for fact in facts:
            self._live.apply(fact)
            self.clocks.hear(fact)
            if fact.kind == "VM_ONLINE" and fact.wall_us > _now_us() - 1_000_000 and len(self._clients) < CLIENTS:
                self._ask_as_client(fact)

    def _tell(self) -> None:
        for listener in tuple(self._listeners):
            listener()

    async def do(self, action: Action, wanted: BaseModel) -> Done:
        """Do what somebody asks for; the commands that are named next reach this lab. Raises Failure."""
        try:
            done = await self._do(action, wanted)
        except Failure as failure:
            raise Failure(failure.status, failure.text, self._reaching(failure.remedy)) from None
        return replace(done, command=self._reaching(f"`{done.command}`").strip("`"))

    async def _do(self, action: Action, wanted: BaseModel) -> Done:
        """The instant of a fault that is injected from here is known before anybody notices the silence."""
        if action.name not in TIMED_FAULTS:
            return await action.do(self.observer, wanted)
        self._injecting_us = _now_us()
        try:
            done = await action.do(self.observer, wanted)
            await self._see_lives()
        finally:
            self._injecting_us = 0
        return done

    # how its processes live

    async def _processes(self) -> None:
        """Until nothing of the lab runs any more."""
        while True:
            if not await self._see_lives():
                return
            await asyncio.sleep(AGAIN_S)

    async def _see_lives(self, at_us: int = 0) -> bool:
        """Record what has become of processes since the last time; whether any is left. `at_us`: when, if known.

        What dies while a fault is injected from here has died when that began, whoever sees it first.
        """
        members = await self.driver.members()
        for member in members:
            before = self._lives.get(member.name)
            self._lives[member.name] = member.life
            if before is not None and before is not member.life:
                about = {"process": member.name, "life": member.life.value, "node": str(member.node or 0)}
                text = f"{member.name} is {member.life.value}"
                self._hear(_seen(PROCESS, text, about, self._injecting_us or at_us))
        return any(member.life is not Life.DEAD for member in members)

    # looks

    async def _look(self) -> None:
        """Look at everything when something has been recorded, and now and then without that."""
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(LOOK_EVERY_S):
                    await self._stale.wait()
            self._stale.clear()
            await self._calm()
            heard, began = self._heard, time.monotonic()
            snapshot, addresses = await self.observer.snapshot(), await self.driver.addresses()
            self.snapshot, self.status = snapshot, json_views.as_json(snapshot, addresses)
            if heard == self._heard:  # else facts say more than this look
                self._live.correct(of_status(self.status, self.definition))
                self._tell()
            else:
                self._stale.set()
            await asyncio.sleep(max(0.1, REST * (time.monotonic() - began)))

    async def _calm(self) -> None:
        """Wait while facts come in: they say what happens, and nodes that are busy with it are not asked as well."""
        for _ in range(CALM_TIMES):
            heard = self._heard
            await asyncio.sleep(CALM_S)
            if heard == self._heard:
                return

    # clients

    def _ask_as_client(self, fact: RecordedFact) -> None:
        task = asyncio.create_task(self._client(fact.about.get("group", ""), fact.number("generation")))
        self._clients.add(task)
        task.add_done_callback(self._clients.discard)

    async def _client(self, group: str, generation: int) -> None:
        """Ask for a group at the address that its clients know, until that generation of it answers."""
        address = (await self.driver.addresses()).vms.get(group)
        if address is None:
            return
        timeout = aiohttp.ClientTimeout(total=1.0)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(CLIENT_S), aiohttp.ClientSession(timeout=timeout, trust_env=False) as session:
                while True:
                    if await _answered(session, address) >= generation:
                        about = {"group": group, "generation": str(generation)}
                        self._hear(_seen(CLIENT, f"{group} answers its clients again", about))
                        return
                    await asyncio.sleep(CLIENT_EVERY_S)


async def _answered(session: aiohttp.ClientSession, address: Address) -> int:
    """The generation of a VM that answers a client; 0 for no answer."""
    try:
        async with session.get(f"http://{address}/") as response:
            return int((await response.json())["generation"]) if response.status == 200 else 0
    except (aiohttp.ClientError, TimeoutError, OSError, ValueError, KeyError, TypeError):
        return 0


def _now_us() -> int:
    return time.time_ns() // 1000


def _seen(kind: str, text: str, about: dict[str, str], at_us: int = 0) -> RecordedFact:
    """What the console has seen itself, in the form of a fact."""
    return RecordedFact(NO_NODE, 0, at_us or _now_us(), time.monotonic_ns() // 1000, kind, text, text, about=about)


def _recorded(told: NodeFact) -> RecordedFact:
    line = told.line
    return RecordedFact(
        told.node, line.sequence, line.wall_us, line.monotonic_us, line.kind, line.reason, line.line, line.event_id,
        about=dict(line.about),
    )  # fmt: skip


class Watch:
    """The lab that is shown, whichever runs; `problem` says why there is none.

    `reaching` changes the commands in a text so that they reach that lab.
    """

    def __init__(self, choose: Callable[[], Driver], reaching: Callable[[str], str] = str) -> None:
        self._choose = choose
        self._reaching = reaching
        self.lab: Lab | None = None
        self._changed = asyncio.Event()
        self.problem = Failure(Exit.NOT_FOUND, "no lab has been looked for yet", "wait a moment")

    def of(self) -> Lab:
        """The lab. Raises Failure when none runs."""
        if self.lab is None:
            raise self.problem
        return self.lab

    async def another(self, lab: object) -> None:
        """Return when another lab is shown than this one."""
        while self.lab is lab:
            await self._changed.wait()

    def _show(self, lab: Lab | None) -> None:
        self.lab = lab
        self._changed.set()
        self._changed = asyncio.Event()

    async def run(self) -> None:
        """Follow whichever lab there is, for ever."""
        while True:
            try:
                await self._follow()
            except* Failure as failures:  # there is no lab, or an engine was too busy to say how its containers live
                self.problem = next(each for each in failures.exceptions if isinstance(each, Failure))
            await asyncio.sleep(1.0)

    async def _follow(self) -> None:
        """Follow the lab that runs until it has ended. Raises Failure, by itself or in a group."""
        async with Observer(self._choose()) as observer:
            lab = Lab(observer, self._reaching)
            self._show(lab)
            try:
                await lab.follow()
            finally:
                self._show(None)
        self.problem = Failure(Exit.NOT_FOUND, "the lab has ended", "start it again with `hvc up`")
