"""The list of lessons, and the page that shows a running lesson next to the diagram of its lab."""

import html
import re
from functools import partial
from typing import Final

from nicegui import Client, ui

from frontends.api.live.monitor import LabMonitor
from frontends.console.pages import permission
from frontends.console.pages.frame import OtherLab, frame
from frontends.console.pages.permission import owner_only
from frontends.console.pages.widgets import Topology, button
from frontends.console.state.items import describe, title
from frontends.console.state.lessons import Lesson, LessonRunner, LessonState, OutagePhases, StepLine, StepReport
from orchestrator.demos.catalogue import LESSONS
from orchestrator.demos.outcomes import NO_CLUSTER, FaultOutcome

REFRESH_S: Final = 0.15
"""The interval between page refreshes. Only changes are sent to the browser."""


def has_visitors() -> bool:
    """Return True if any console page is open in a browser."""
    return any(client.has_socket_connection for client in Client.instances.values())


def inline_html(text: str) -> str:
    """Escape text as HTML, and format `backquoted` spans as code."""
    return re.sub(r"`([^`]+)`", r"<code>\1</code>", html.escape(text))


class LessonList:
    """One card per lesson, with a start button."""

    def __init__(self, lessons: LessonRunner) -> None:
        self._lessons = lessons
        self._buttons: dict[str, ui.button] = {}
        with ui.element("section").classes("panel whole").props('aria-label="Lessons"'):
            ui.html("<h2>Lessons</h2>", sanitize=False)
            ui.label(
                "Each lesson starts its own lab and injects faults step by step, showing what to expect "
                "and what happened. One lesson runs at a time. It takes a few minutes, and its lab is "
                "removed afterwards."
            )
            with ui.element("ol").classes("cards"):
                for number, (name, entry) in enumerate(LESSONS.items(), 1):
                    with ui.element("li").classes("card"):
                        ui.html(f"<h3>{number}. {html.escape(entry.title)}</h3>", sanitize=False)
                        ui.label(f"{entry.shows[0].upper()}{entry.shows[1:]}.")
                        self._buttons[name] = button("", owner_only("start a lesson", partial(self._choose, name)))
                        permission.enable(self._buttons[name])
                        if permission.is_read_only():
                            ui.link("Watch", f"/lessons/{name}").props(f'aria-label="Watch: {entry.title}"')
        ui.timer(REFRESH_S, self._update)
        self._update()

    def _update(self) -> None:
        for name, start in self._buttons.items():
            label = start_label(self._lessons, name)
            start.set_text(label)
            start.props(f'aria-label="{label}: {LESSONS[name].title}"')

    async def _choose(self, name: str) -> None:
        await self._lessons.begin(name)
        ui.navigate.to(f"/lessons/{name}")


def start_label(lessons: LessonRunner, name: str) -> str:
    """Return the label of the button that starts or continues a lesson."""
    running = lessons.running
    if running is None:
        return "Start"
    return "Continue" if running.name == name else f"End \u201c{running.entry.title}\u201d and start this one"


class LessonPage:
    """One visitor's view of a lesson. `_shown` is the displayed step, which may precede the current step."""

    def __init__(self, lessons: LessonRunner, name: str) -> None:
        self._lessons, self._name = lessons, name
        self._lesson: Lesson | None = None
        self._shown = self._played = 0
        self._picked: tuple[str, str] | None = None
        self._topology: Topology | None = None
        self._step_buttons: list[ui.button] = []
        with ui.element("div").classes("pair"):
            self._make_text(LESSONS[name].title)
            self._make_lab()
        ui.timer(REFRESH_S, self._update)
        self._update()

    def _make_text(self, title: str) -> None:
        with ui.element("section").classes("panel").props('aria-label="Lesson"'):
            ui.html(f"<h2>{html.escape(title)}</h2>", sanitize=False)
            self._state = ui.html(sanitize=False).props('role="status"')
            self._start = button("", owner_only("start a lesson", self._begin), kind="primary")
            self._steps = ui.element("ol").classes("steps").props('aria-label="Steps"')
            self._plan = ui.html(sanitize=False).props("tabindex=-1")
            self._do = button("", owner_only("run a lesson's step", self._advance), kind="primary").classes("do")
            self._report = ui.html(sanitize=False).props('role="log"')
            self._next = button("", self._show_next, kind="primary")
            self._events = ui.html(sanitize=False)

    def _make_lab(self) -> None:
        with ui.element("div").classes("beside"):
            with ui.element("section").classes("panel").props('aria-label="Cluster"'):
                self._diagram = ui.element("div")
                self._description = ui.html(sanitize=False).props('role="status"')
            with ui.element("section").classes("panel").props('aria-label="Downtime and data loss"') as self._losses:
                self._table = ui.html(sanitize=False)
            self._end = button("End the lesson", owner_only("end a lesson", self._lessons.end), kind="danger")
        permission.enable(self._start)
        permission.enable(self._end)

    async def _begin(self) -> None:
        await self._lessons.begin(self._name)

    def _advance(self) -> None:
        if self._lesson is not None and self._shown == self._lesson.at:
            self._lesson.advance()

    def _select_step(self, step: int) -> None:
        self._shown = step
        self._update()

    def _show_next(self) -> None:
        self._select_step(self._shown + 1)
        # the clicked button is hidden now
        ui.run_javascript(f"document.getElementById('{self._plan.html_id}').focus()")

    def _pick(self, kind: str, name: str) -> None:
        self._picked = kind, name
        if self._topology is not None:
            self._topology.choose(f"{kind} {name}")

    def _update(self) -> None:
        lesson = self._lessons.lesson
        if lesson is not None and lesson.name != self._name:
            lesson = None
        if lesson is not self._lesson:
            self._lesson, self._played, self._picked = lesson, 0, None
            self._shown = 0 if lesson is None else min(lesson.at, len(lesson.parts) - 1)
            self._make_steps()
        runs = lesson is not None and lesson.state is not LessonState.ENDED
        if lesson is not None and lesson.state is LessonState.RUNNING and lesson.at + 1 != self._played:
            self._played, self._shown = lesson.at + 1, lesson.at  # when a step starts, every visitor's page jumps to it
        self._state.set_content(status_html(lesson))
        self._start.set_visibility(not runs)
        self._start.set_text(start_label(self._lessons, self._name))
        self._end.set_visibility(runs)
        self._show_step(lesson)
        self._draw(lesson)
        outcomes = () if lesson is None else lesson.outcomes
        self._losses.set_visibility(bool(outcomes))
        self._table.set_content(losses(outcomes))

    def _make_steps(self) -> None:
        self._steps.clear()
        self._step_buttons = []
        if self._lesson is None:
            return
        with self._steps:
            for number, part in enumerate(self._lesson.parts):
                with ui.element("li"):
                    step = ui.button(f"{number + 1}. {part.title}", on_click=partial(self._select_step, number))
                    self._step_buttons.append(step.props("flat dense no-caps align=left"))

    def _show_step(self, lesson: Lesson | None) -> None:
        if lesson is None or lesson.state is LessonState.STARTING:
            self._plan.set_content("")
            for element in (self._do, self._next):
                element.set_visibility(False)
            for step in self._step_buttons:
                step.set_enabled(False)
            return
        for number, (step, lesson_part) in enumerate(zip(self._step_buttons, lesson.parts, strict=True)):
            step.set_text(f"{number + 1}. {lesson_part.title}{result_mark(lesson_part)}")
            step.set_enabled(lesson_part.played or number <= lesson.at)
            step.props(f'aria-current="{"step" if number == self._shown else "false"}"')
        part = lesson.parts[self._shown]
        waits = lesson.state is LessonState.WAITING and self._shown == lesson.at
        self._plan.set_content(plan_html(part))
        self._do.set_visibility(part.plan is not None and lesson.state is not LessonState.ENDED)
        self._do.set_text("" if part.plan is None else part.plan.button)
        permission.enable(self._do, waits)
        running = lesson.state is LessonState.RUNNING and self._shown == lesson.at
        self._report.set_content(report_html(part, running=running))
        more = part.played and self._shown + 1 < len(lesson.parts) and self._shown < lesson.at
        self._next.set_visibility(more)
        self._next.set_text(f"Next: {lesson.parts[self._shown + 1].title}" if more else "")
        self._events.set_content(events(part))

    def _draw(self, lesson: Lesson | None) -> None:
        scene = None if lesson is None else lesson.scene
        if scene is None:
            self._diagram.clear()
            self._topology = None
            self._description.set_content("<p>The lab appears here while the lesson is running.</p>")
            return
        if self._topology is None:
            with self._diagram:
                self._topology = Topology(scene, self._pick)
        self._topology.show(scene)
        if self._picked is None:
            self._description.set_content("<p>Select an item to see its state.</p>")
        else:
            kind, name = self._picked
            self._description.set_content(
                f"<p><b>{html.escape(title(kind, name))}</b>: {html.escape(describe(kind, name, scene))}</p>"
            )


def status_html(lesson: Lesson | None) -> str:
    """Return the lesson's status as HTML."""
    if lesson is None:
        return "<p>This lesson has not been started.</p>"
    if lesson.problem is not None:
        text = ". ".join(filter(None, (lesson.problem.text, lesson.problem.remedy)))
        return f"<p class='bad'>The lesson cannot continue: {html.escape(text)}</p>"
    match lesson.state:
        case LessonState.STARTING:
            lines = [line.text for line in lesson.start.lines if isinstance(line, StepLine)]
            now = html.escape("".join(lines[-1:]))
            return f"<p class='wait'>Starting the lab. This can take 30 seconds ... {now}</p>"
        case LessonState.FINISHED:
            return "<p class='good'>Lesson complete. The lab keeps running until you end the lesson.</p>"
        case LessonState.ENDED:
            return "<p>The lesson has ended and its lab has been removed.</p>"
        case _:
            return f"<p>{html.escape(lesson.entry.shows[0].upper() + lesson.entry.shows[1:])}.</p>"


def result_mark(part: StepReport) -> str:
    """Return a check mark or a cross for a finished step."""
    return "" if not part.played else " \u2713" if part.passed else " \u2717"


def plan_html(part: StepReport) -> str:
    """Return a step's description and expected result as HTML."""
    heading = f"<h3>{html.escape(part.title)}</h3>"
    if part.plan is None:
        return f"{heading}<p>{'This step had nothing to do.' if part.played else ''}</p>"
    return f"{heading}<p>{inline_html(part.plan.does)}</p><p><b>Expect:</b> {inline_html(part.plan.expect)}</p>"


def report_html(part: StepReport, *, running: bool) -> str:
    """Return a step's notes, check results and downtime as HTML."""
    rows = "".join(_line_html(line) if isinstance(line, StepLine) else _downtime(line) for line in part.lines)
    waits = "<p class='wait'>Running ...</p>" if running else ""
    return f"<h3>What happened</h3><ul class='report'>{rows}</ul>{waits}" if rows or waits else ""


def _line_html(line: StepLine) -> str:
    tone = "" if line.passed is None else "passed" if line.passed else "failed"
    return f"<li class='{tone}'>{inline_html(line.text[:1].upper() + line.text[1:])}</li>"


def _downtime(downtime: OutagePhases) -> str:
    """Return one row per phase, with a bar for its share of the total."""
    total = sum(ms for _, ms, _ in downtime.parts) or 1.0
    return "".join(
        f"<li class='part' style='--share: {100 * ms / total:.1f}%'><b>{name}</b> <span>{ms:.0f} ms</span> "
        f"<span>{html.escape(text)}</span></li>"
        for name, ms, text in downtime.parts
    )


def events(part: StepReport) -> str:
    """Return a step's events as HTML, collapsed once the step has finished."""
    rows = "".join(
        f"<li><time>+{event.at_s:.3f} s</time> <span>{html.escape(event.source)}</span> "
        f"<span>{html.escape(event.text)}</span></li>"
        for event in part.events
    )
    if not rows:
        return ""
    listing = f"<ol class='events'>{rows}</ol>"
    return f"<details><summary>All events ({len(part.events)})</summary>{listing}</details>" if part.played else listing


def losses(outcomes: tuple[FaultOutcome, ...]) -> str:
    """Return the table of downtime and data loss, as measured by a client."""
    heads = ("Fault", "Downtime", "Data lost", "Host cluster", "Guest cluster")
    rows = ""
    for row in outcomes:
        nested = "none" if row.nested == NO_CLUSTER else row.nested
        cells = (row.downtime, row.lost or "not known yet", row.hosts, nested)
        rest = "".join(
            f"<td data-head='{head}'>{html.escape(cell)}</td>" for head, cell in zip(heads[1:], cells, strict=True)
        )
        rows += f"<tr><th scope='row'>{html.escape(row.fault)}</th>{rest}</tr>"
    head = "".join(f"<th scope='col'>{text}</th>" for text in heads)
    table = f"<table class='losses'><thead><tr>{head}</tr></thead><tbody>{rows}</tbody></table>"
    return f"<h2>Downtime and data loss</h2>{table}"


def add(monitor: LabMonitor, lessons: LessonRunner) -> None:
    """Register the pages."""

    @ui.page("/lessons", title="Lessons")
    def choice() -> None:
        with frame(monitor, "/lessons"):
            LessonList(lessons)

    def serve(name: str) -> None:
        @ui.page(f"/lessons/{name}", title=LESSONS[name].title)
        def lesson() -> None:
            with frame(monitor, "/lessons", OtherLab(partial(lessons.lab_of, name))):
                LessonPage(lessons, name)

    for name in LESSONS:
        serve(name)
