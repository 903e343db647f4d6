"""Lessons: the demos of `hvc demo`, each in its own lab, advanced one step at a time by the user.

A lesson's lab stops when this process exits. The lab is stored in a folder that `hvc` does not search, so that it
cannot be confused with the user's own labs. One lesson runs at a time, and all visitors share it.
"""

import asyncio
import contextlib
import itertools
import time
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path
from typing import Final

from frontends.api.live.monitor import LiveLab
from frontends.api.live.scene import Scene, with_nested
from model.cluster.definition import ClusterDefinition
from model.errors import Exit, Failure, unexpected
from model.history.brief import with_node_names
from model.history.facts import FactKind
from model.history.recorded import RecordedFact
from orchestrator.demos import catalogue, lab_files
from orchestrator.demos.outcomes import FaultOutcome
from orchestrator.demos.stage import Stage, open_stage
from orchestrator.demos.steps import DemoStep, StepAnnouncement
from orchestrator.launch import launcher
from orchestrator.observe.narration.narrator import Narrator

FOLDER: Final = ".lessons"
"""The subfolder of the labs directory that holds lessons. No lab can have this name."""
POLL_INTERVAL_S: Final = 1.0
MAX_JOURNAL_ROWS: Final = 3
"""The number of rows shown from the array's journal."""
ABANDONED_S: Final = 60.0
"""A lesson ends when no console page has been open for this long. This leaves time for a reload."""


class LessonState(Enum):
    STARTING = "the lab is starting"
    PREPARING = "the next step is being prepared"
    WAITING = "the next step waits for the user"
    RUNNING = "a step is running"
    FINISHED = "all steps are done and the lab is still running"
    ENDED = "the lab has been removed"


@dataclass(frozen=True, slots=True)
class LessonEvent:
    """An event recorded by `source`, `at_s` seconds after the start of the step."""

    at_s: float
    source: str
    text: str


@dataclass(frozen=True, slots=True)
class StepLine:
    """A line of a step's report. `passed` is the result of a check, or None for a plain note."""

    text: str
    passed: bool | None = None


@dataclass(frozen=True, slots=True)
class OutagePhases:
    """The phases of an outage, each as (name, milliseconds, description)."""

    parts: tuple[tuple[str, float, str], ...]


@dataclass(slots=True)
class StepReport:
    """The report of one step. `plan` is None if the step is not prepared yet, or had nothing to do."""

    title: str
    plan: StepAnnouncement | None = None
    played: bool = False
    lines: list[StepLine | OutagePhases] = field(default_factory=list)
    events: list[LessonEvent] = field(default_factory=list)

    @property
    def passed(self) -> bool:
        """True if no check has failed so far."""
        return not any(isinstance(line, StepLine) and line.passed is False for line in self.lines)


class LessonNarrator(Narrator):
    """Collects a demo's output into one report per step."""

    def __init__(self, parts: Iterable[StepReport]) -> None:
        super().__init__()
        self._parts = {part.title: part for part in parts}
        self._part = StepReport("")

    def chapter(self, title: str) -> None:
        """Direct further output to the step with this title."""
        self._part = self._parts[title]
        self.reset_clock()

    def announce(self, does: str, expect: str) -> None:
        """Do nothing: the page already shows the plan."""

    def note(self, text: str) -> None:
        self._part.lines.append(StepLine(text))

    def check_result(self, passed: bool, text: str) -> None:
        self._part.lines.append(StepLine(text, passed))

    def fact(self, fact: RecordedFact, cluster: ClusterDefinition) -> None:
        kind = FactKind.__members__.get(fact.kind)
        reason = with_node_names(fact.reason, cluster)
        text = reason if kind is None else f"{kind.meaning}: {reason}"
        group = f"{fact.about['group']}: " if "group" in fact.about else ""
        self._part.events.append(
            LessonEvent(self.elapsed_s(fact.monotonic_us), cluster.node_name(fact.node), group + text)
        )

    def action(self, text: str) -> None:
        self._part.events.append(LessonEvent(self.elapsed_s(), "hvc", text))

    def downtime(self, parts: Mapping[str, float], explained: Mapping[str, str]) -> None:
        self._part.lines.append(OutagePhases(tuple((name, s * 1000, explained[name]) for name, s in parts.items())))

    def journal(self, lines: Iterable[str]) -> None:
        self._part.lines += [StepLine(f"array: {line}") for line in itertools.islice(lines, MAX_JOURNAL_ROWS)]


class Lesson:
    """One run of a demo. `at` is the index of the current or next step."""

    def __init__(self, name: str, home: Path) -> None:
        self.name = name
        self.entry = catalogue.LESSONS[name]
        self.state = LessonState.STARTING
        self.at = 0
        self.problem: Failure | None = None
        self.outcomes: tuple[FaultOutcome, ...] = ()
        self._home = home / FOLDER
        self._steps = self.entry.steps()
        self.parts = tuple(StepReport(step.title) for step in self._steps)
        self.start = StepReport("")
        """The output that the demo produces while its lab is starting."""
        self._advance = asyncio.Event()
        self._levels: tuple[LiveLab, ...] = ()

    @property
    def scene(self) -> Scene | None:
        """The scene of the lab, including any guest cluster; None while the lab is not running."""
        return with_nested(*(lab.scene for lab in self._levels)) if self._levels else None

    @property
    def hosts(self) -> LiveLab | None:
        """The host cluster; None while the lab is not running."""
        return self._levels[0] if self._levels else None

    def advance(self) -> None:
        """Start the next step, if one is waiting."""
        if self.state is LessonState.WAITING:
            self._advance.set()

    async def run(self) -> None:
        """Run the lesson. Its lab stays up until this task is cancelled, and is then removed."""
        narrator = LessonNarrator((*self.parts, self.start))
        narrator.chapter(self.start.title)
        lab = lab_files.read(catalogue.lab_text(self.name))
        try:
            async with open_stage(self._home, lab, narrator) as stage, self._monitored(stage):
                for step, part in zip(self._steps, self.parts, strict=True):
                    await self._play(stage, step, part)
                    part.played = True
                    self.state = LessonState.PREPARING
                    self.at += 1
                self.state = LessonState.FINISHED
                await stage.probe.pause()
                await asyncio.Event().wait()
        except Failure as failure:
            self.problem = failure
        except OSError as error:
            self.problem = Failure(
                Exit.FAILED, f"cannot use {self._home}: {error}", "choose another folder with --state"
            )
        except Exception as error:
            self.problem = Failure(Exit.FAILED, unexpected(error))
            raise
        finally:
            self.state = LessonState.ENDED
            launcher.remove_abandoned_demos(self._home)  # in case the lab failed to start
            with contextlib.suppress(OSError):  # the folder may hold another console's lesson
                self._home.rmdir()

    async def _play(self, stage: Stage, step: DemoStep, part: StepReport) -> None:
        """Wait for the user, then run a step. The probe is paused meanwhile, so that it does not fill the disks."""
        await stage.probe.pause()
        part.plan = await step.plan(stage)
        if part.plan is not None:
            self.state = LessonState.WAITING
            await self._advance.wait()
            self._advance.clear()
            self.state = LessonState.RUNNING
            stage.probe.resume()
            await step.play(stage)
            self.outcomes = tuple(stage.outcomes)

    @contextlib.asynccontextmanager
    async def _monitored(self, stage: Stage) -> AsyncIterator[None]:
        """Monitor the host cluster and any guest cluster, for the diagram."""
        levels = [stage.hosts] if stage.nested is None else [stage.hosts, stage.nested]
        self._levels = tuple(LiveLab(level) for level in levels)
        tasks = [asyncio.create_task(lab.follow(), name=f"follow {lab.definition.name}") for lab in self._levels]
        try:
            yield
        finally:
            self._levels = ()
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)


class LessonRunner:
    """Runs one lesson at a time. `has_visitors` returns True while any console page is open."""

    def __init__(self, home: Path, has_visitors: Callable[[], bool]) -> None:
        self.lesson: Lesson | None = None
        self._home = home
        self._has_visitors = has_visitors
        self._task: asyncio.Task[None] | None = None
        self._lock = asyncio.Lock()
        self._visited_s = time.monotonic()

    @property
    def running(self) -> Lesson | None:
        """The lesson whose lab is running, if any."""
        return None if self.lesson is None or self.lesson.state is LessonState.ENDED else self.lesson

    def lab_of(self, name: str) -> LiveLab | None:
        """Return the host cluster of a lesson, or None if that lesson's lab is not running."""
        return self.lesson.hosts if self.lesson is not None and self.lesson.name == name else None

    async def begin(self, name: str) -> None:
        """Start a lesson unless it is already running, ending any other lesson first."""
        self._visited_s = time.monotonic()  # no page is open while the browser goes to the lesson's page
        async with self._lock:
            if self.running is not None and self.running.name == name:
                return
            await self._end()
            self.lesson = Lesson(name, self._home)
            self._task = asyncio.create_task(self.lesson.run(), name=f"lesson {name}")

    async def end(self) -> None:
        """End the lesson and remove its lab. The step reports are kept."""
        async with self._lock:
            await self._end()

    async def _end(self) -> None:
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait((self._task,))
            self._task = None

    async def run(self) -> None:
        """Run until cancelled, ending any lesson that is abandoned. Cancelling also ends the current lesson."""
        launcher.remove_abandoned_demos(self._home / FOLDER)
        try:
            while True:
                await asyncio.sleep(POLL_INTERVAL_S)
                if self._has_visitors():
                    self._visited_s = time.monotonic()
                elif time.monotonic() - self._visited_s > ABANDONED_S:
                    await self.end()
        finally:
            await self.end()
