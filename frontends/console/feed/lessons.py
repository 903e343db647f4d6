"""Lessons: the stories of `hvc demo`, each on a lab of its own, with a step whenever somebody wants one.

The lab of a lesson is tied to this process and lies where `hvc` does not look for labs, so that nobody else's lab is
mistaken for it. One lesson runs at a time, and everybody who opens it sees the same.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import time
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path
from typing import Final

from frontends.api.feed.scene import Scene, nested
from frontends.api.feed.watch import Lab
from model.cluster.definition import ClusterDefinition
from model.history.facts import FactKind
from orchestrator.demos import catalogue, lab_files
from orchestrator.demos.outcomes import FaultOutcome
from orchestrator.demos.stage import Stage, open_stage
from orchestrator.demos.steps import DemoStep, Plan
from orchestrator.errors import Exit, Failure, unexpected
from orchestrator.launch import launcher
from orchestrator.observe.downtime import DowntimeParts
from orchestrator.observe.narrator import Narrator
from orchestrator.observe.observer import NodeFact
from orchestrator.observe.records import with_node_names

FOLDER: Final = ".lessons"
"""Within the directory of all labs; no lab can have this name."""
LOOK_S: Final = 1.0
MOST_ROWS: Final = 3
"""Rows of the array's journal that are shown."""
ALONE_S: Final = 60.0
"""A lesson ends when nobody has had a page of the console open for so long: time enough to reload one."""


class State(Enum):
    """How far a lesson is."""

    STARTS = "its lab starts"
    LOOKS = "it looks at the lab to say what the next step will do"
    WAITS = "the next step waits for somebody"
    PLAYS = "a step is being played"
    OVER = "all steps have been played; the lab still runs"
    ENDED = "its lab is gone"


@dataclass(frozen=True, slots=True)
class Event:
    """Something that happened so many seconds after the step had begun; `who` recorded it."""

    at_s: float
    who: str
    text: str


@dataclass(frozen=True, slots=True)
class Said:
    """A sentence. `held`: whether this promise held; None: it is none."""

    text: str
    held: bool | None = None


@dataclass(frozen=True, slots=True)
class Downtime:
    """How long clients were not served: each part with its milliseconds and a few words about it."""

    parts: tuple[tuple[str, float, str], ...]


@dataclass(slots=True)
class Part:
    """One step as it is told. `plan`: what it will do, or did; None: nobody knows yet, or nothing was left to do."""

    title: str
    plan: Plan | None = None
    played: bool = False
    said: list[Said | Downtime] = field(default_factory=list)
    events: list[Event] = field(default_factory=list)

    @property
    def held(self) -> bool:
        """Whether all that was promised so far did hold."""
        return not any(isinstance(each, Said) and each.held is False for each in self.said)


class Notes(Narrator):
    """Writes down what a story tells, part by part."""

    def __init__(self, parts: Iterable[Part]) -> None:
        super().__init__()
        self._parts = {part.title: part for part in parts}
        self._part = Part("")

    def chapter(self, title: str) -> None:
        """From now on this step is told."""
        self._part = self._parts[title]
        self.reset_clock()

    def announce(self, does: str, expect: str) -> None:
        """Nothing: it has been shown since before the step began."""

    def note(self, text: str) -> None:
        """A sentence."""
        self._part.said.append(Said(text))

    def check_result(self, passed: bool, text: str) -> None:
        """A sentence that says whether it held."""
        self._part.said.append(Said(text, passed))

    def fact(self, fact: NodeFact, cluster: ClusterDefinition) -> None:
        """One event, in the words that pages have for it."""
        kind = FactKind.__members__.get(fact.line.kind)
        reason = with_node_names(fact.line.reason, cluster)
        text = reason if kind is None else f"{kind.meaning}: {reason}"
        group = f"{fact.line.about['group']}: " if "group" in fact.line.about else ""
        self._part.events.append(
            Event(self.elapsed_s(fact.line.monotonic_us), cluster.node_name(fact.node), group + text)
        )

    def action(self, text: str) -> None:
        """One event."""
        self._part.events.append(Event(self.elapsed_s(), "hvc", text))

    def downtime(self, parts: DowntimeParts, explained: Mapping[str, str]) -> None:
        """The parts that are known."""
        known = ((name, value) for name, value in parts.steps() if value is not None)
        self._part.said.append(Downtime(tuple((name, value * 1000, explained.get(name, "")) for name, value in known)))

    def journal(self, lines: Iterable[str]) -> None:
        """The first rows as sentences."""
        self._part.said += [Said(f"array: {line}") for line in itertools.islice(lines, MOST_ROWS)]


class Lesson:
    """One telling of a story. `at`: the number of the step that is next, or is being played."""

    def __init__(self, name: str, home: Path) -> None:
        self.name = name
        self.entry = catalogue.DEMOS[name]
        self.state = State.STARTS
        self.at = 0
        self.problem: Failure | None = None
        self.outcomes: tuple[FaultOutcome, ...] = ()
        self._home = home / FOLDER
        self._steps = self.entry.steps()
        self.parts = tuple(Part(step.title) for step in self._steps)
        self.start = Part("")
        """What is told of the start of its lab."""
        self._wanted = asyncio.Event()
        self._levels: tuple[Lab, ...] = ()

    @property
    def scene(self) -> Scene | None:
        """How its lab is now, the guest cluster within the hosts; None before it runs, and after."""
        return nested(*(lab.scene for lab in self._levels)) if self._levels else None

    def go_on(self) -> None:
        """Play the next step, if one waits."""
        if self.state is State.WAITS:
            self._wanted.set()

    async def run(self) -> None:
        """Play it; its lab stays until this is cancelled, and leaves nothing behind."""
        notes = Notes((*self.parts, self.start))
        notes.chapter(self.start.title)
        lab = lab_files.read(catalogue.lab_text(self.name))
        try:
            async with open_stage(self._home, lab, notes) as stage, self._followed(stage):
                for step, part in zip(self._steps, self.parts, strict=True):
                    await self._play(stage, step, part)
                    part.played = True
                    self.state = State.LOOKS
                    self.at += 1
                self.state = State.OVER
                await stage.probe.pause()
                await asyncio.Event().wait()
        except Failure as failure:
            self.problem = failure
        except OSError as error:
            self.problem = Failure(Exit.FAILED, f"{self._home} cannot be used: {error}", "choose another with --state")
        except Exception as error:
            self.problem = Failure(Exit.FAILED, unexpected(error))
            raise
        finally:
            self.state = State.ENDED
            launcher.remove_abandoned_demos(self._home)  # of a lab that did not get as far as to run
            with contextlib.suppress(OSError):  # another console's lesson may be there
                self._home.rmdir()

    async def _play(self, stage: Stage, step: DemoStep, part: Part) -> None:
        """One step, as soon as somebody wants it. Until then the clients rest: they would fill the disks."""
        await stage.probe.pause()
        part.plan = await step.plan(stage)
        if part.plan is not None:
            self.state = State.WAITS
            await self._wanted.wait()
            self._wanted.clear()
            self.state = State.PLAYS
            stage.probe.resume()
            await step.play(stage)
            self.outcomes = tuple(stage.outcomes)

    @contextlib.asynccontextmanager
    async def _followed(self, stage: Stage) -> AsyncIterator[None]:
        """Follow both levels of the lab, for the drawing."""
        levels = [stage.hosts] if stage.guests is None else [stage.hosts, stage.guests]
        self._levels = tuple(Lab(level) for level in levels)
        tasks = [asyncio.create_task(lab.follow(), name=f"follow {lab.definition.name}") for lab in self._levels]
        try:
            yield
        finally:
            self._levels = ()
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)


class Lessons:
    """The lesson of this console. `visited`: whether anybody has a page open now."""

    def __init__(self, home: Path, visited: Callable[[], bool]) -> None:
        self.lesson: Lesson | None = None
        self._home = home
        self._visited = visited
        self._task: asyncio.Task[None] | None = None
        self._turn = asyncio.Lock()

    @property
    def running(self) -> Lesson | None:
        """The lesson that has a lab now."""
        return None if self.lesson is None or self.lesson.state is State.ENDED else self.lesson

    async def begin(self, name: str) -> None:
        """Start a lesson, unless it runs. Another one is ended first."""
        async with self._turn:
            if self.running is not None and self.running.name == name:
                return
            await self._end()
            self.lesson = Lesson(name, self._home)
            self._task = asyncio.create_task(self.lesson.run(), name=f"lesson {name}")

    async def end(self) -> None:
        """End the lesson and its lab; what it has told stays."""
        async with self._turn:
            await self._end()

    async def _end(self) -> None:
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait((self._task,))
            self._task = None

    async def run(self) -> None:
        """End a lesson that everybody has left. For ever; cancel it, and its lab ends as well."""
        launcher.remove_abandoned_demos(self._home / FOLDER)
        visited_s = time.monotonic()
        try:
            while True:
                await asyncio.sleep(LOOK_S)
                if self._visited():
                    visited_s = time.monotonic()
                elif time.monotonic() - visited_s > ALONE_S:
                    await self.end()
        finally:
            await self.end()
