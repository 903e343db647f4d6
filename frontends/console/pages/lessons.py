"""The lessons: which there are, and the one that runs, step by step beside the drawing of its lab."""

from __future__ import annotations

import html
import re
from collections.abc import Awaitable, Callable
from typing import Final

from nicegui import Client, ui

from frontends.api.feed.watch import Watch
from frontends.console.feed.lessons import Downtime, Lesson, Lessons, Part, Said, State
from frontends.console.pages.frame import frame
from frontends.console.pages.panel import title, what
from frontends.console.pages.widgets import Topology
from orchestrator.demos.catalogue import DEMOS
from orchestrator.demos.outcomes import NO_CLUSTER, FaultOutcome

EVERY_S: Final = 0.15
"""Between two looks at a lesson; what has not changed is not sent again."""


def visited() -> bool:
    """Whether a browser shows any page of this console now."""
    return any(client.has_socket_connection for client in Client.instances.values())


def prose(text: str) -> str:
    """Sentences as HTML; what stands between backquotes is a command."""
    return re.sub(r"`([^`]+)`", r"<code>\1</code>", html.escape(text))


class Choice:
    """The lessons as cards, each with a button that starts it."""

    def __init__(self, lessons: Lessons) -> None:
        self._lessons = lessons
        self._buttons: dict[str, ui.button] = {}
        with ui.element("section").classes("panel whole").props('aria-label="Lessons"'):
            ui.html("<h2>Lessons</h2>", sanitize=False)
            ui.label(
                "Each starts a lab of its own and breaks it, step by step: what to expect, then what happened. "
                "One runs at a time. It takes some minutes, and leaves nothing behind."
            )
            with ui.element("ol").classes("cards"):
                for number, (name, entry) in enumerate(DEMOS.items(), 1):
                    with ui.element("li").classes("card"):
                        ui.html(f"<h3>{number}. {html.escape(entry.title)}</h3>", sanitize=False)
                        ui.label(f"{entry.shows[0].upper()}{entry.shows[1:]}.")
                        button = ui.button(on_click=lambda _, name=name: self._choose(name))
                        self._buttons[name] = button.props("outline dense no-caps padding='xs sm'")
        ui.timer(EVERY_S, self._update)
        self._update()

    def _update(self) -> None:
        for name, button in self._buttons.items():
            label = start_label(self._lessons, name)
            button.set_text(label)
            button.props(f'aria-label="{label}: {DEMOS[name].title}"')

    async def _choose(self, name: str) -> None:
        await self._lessons.begin(name)
        ui.navigate.to(f"/lessons/{name}")


def start_label(lessons: Lessons, name: str) -> str:
    """What a button says that starts a lesson, or goes on with it."""
    running = lessons.running
    if running is None:
        return "Start"
    return "Go on" if running.name == name else f"End \u201c{running.entry.title}\u201d and start this one"


class Page:
    """One visitor's view of a lesson. `_shown`: the step that is read, which may be an earlier one."""

    def __init__(self, lessons: Lessons, name: str) -> None:
        self._lessons, self._name = lessons, name
        self._lesson: Lesson | None = None
        self._shown = self._played = 0
        self._picked: tuple[str, str] | None = None
        self._topology: Topology | None = None
        self._seats: list[ui.button] = []
        with ui.element("div").classes("pair"):
            self._make_text(DEMOS[name].title)
            self._make_lab()
        ui.timer(EVERY_S, self._update)
        self._update()

    def _make_text(self, title: str) -> None:
        """The column that is read."""
        with ui.element("section").classes("panel").props('aria-label="The lesson"'):
            ui.html(f"<h2>{html.escape(title)}</h2>", sanitize=False)
            self._state = ui.html(sanitize=False).props('role="status"')
            self._start = _button("", self._begin).props(remove="outline")
            self._steps = ui.element("ol").classes("steps").props('aria-label="Steps"')
            self._plan = ui.html(sanitize=False).props("tabindex=-1")
            self._do = _button("", self._go_on).props(remove="outline").classes("do")
            self._told = ui.html(sanitize=False).props('role="log"')
            self._next = _button("", self._read_on).props(remove="outline")
            self._events = ui.html(sanitize=False)

    def _make_lab(self) -> None:
        """The column that shows the lab, and what its clients have lost."""
        with ui.element("div").classes("beside"):
            with ui.element("section").classes("panel").props('aria-label="The cluster"'):
                self._drawing = ui.element("div")
                self._what = ui.html(sanitize=False).props('role="status"')
            with ui.element("section").classes("panel").props('aria-label="What was lost"') as self._losses:
                self._table = ui.html(sanitize=False)
            self._end = _button("End the lesson", self._lessons.end)

    # what a visitor does

    async def _begin(self) -> None:
        await self._lessons.begin(self._name)

    def _go_on(self) -> None:
        if self._lesson is not None and self._shown == self._lesson.at:
            self._lesson.go_on()

    def _read(self, step: int) -> None:
        self._shown = step
        self._update()

    def _read_on(self) -> None:
        self._read(self._shown + 1)
        ui.run_javascript(f"document.getElementById('{self._plan.html_id}').focus()")  # its button is gone

    def _pick(self, kind: str, name: str) -> None:
        self._picked = kind, name
        if self._topology is not None:
            self._topology.choose(f"{kind} {name}")

    # what is shown

    def _update(self) -> None:
        """Bring everything up to date."""
        lesson = self._lessons.lesson
        if lesson is not None and lesson.name != self._name:
            lesson = None
        if lesson is not self._lesson:
            self._lesson, self._played, self._picked = lesson, 0, None
            self._shown = 0 if lesson is None else min(lesson.at, len(lesson.parts) - 1)
            self._make_steps()
        runs = lesson is not None and lesson.state is not State.ENDED
        if lesson is not None and lesson.state is State.PLAYS and lesson.at + 1 != self._played:
            self._played, self._shown = lesson.at + 1, lesson.at  # somebody has begun a step: all see it
        self._state.set_content(state_of(lesson))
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
        self._seats = []
        if self._lesson is None:
            return
        with self._steps:
            for number, part in enumerate(self._lesson.parts):
                with ui.element("li"):
                    button = ui.button(
                        f"{number + 1}. {part.title}", on_click=lambda _, number=number: self._read(number)
                    )
                    self._seats.append(button.props("flat dense no-caps align=left"))

    def _show_step(self, lesson: Lesson | None) -> None:
        if lesson is None or lesson.state is State.STARTS:
            self._plan.set_content("")
            for element in (self._do, self._next):
                element.set_visibility(False)
            for seat in self._seats:
                seat.set_enabled(False)
            return
        for number, (seat, each) in enumerate(zip(self._seats, lesson.parts, strict=True)):
            seat.set_text(f"{number + 1}. {each.title}{sign(each)}")
            seat.set_enabled(each.played or number <= lesson.at)
            seat.props(f'aria-current="{"step" if number == self._shown else "false"}"')
        part = lesson.parts[self._shown]
        waits = lesson.state is State.WAITS and self._shown == lesson.at
        self._plan.set_content(plan_of(part))
        self._do.set_visibility(part.plan is not None and lesson.state is not State.ENDED)
        self._do.set_text("" if part.plan is None else part.plan.button)
        self._do.set_enabled(waits)
        self._told.set_content(told(part, plays=lesson.state is State.PLAYS and self._shown == lesson.at))
        more = part.played and self._shown + 1 < len(lesson.parts) and self._shown < lesson.at
        self._next.set_visibility(more)
        self._next.set_text(f"Next: {lesson.parts[self._shown + 1].title}" if more else "")
        self._events.set_content(events(part))

    def _draw(self, lesson: Lesson | None) -> None:
        scene = None if lesson is None else lesson.scene
        if scene is None:
            self._drawing.clear()
            self._topology = None
            self._what.set_content("<p>Here you see the lab of the lesson while it runs.</p>")
            return
        if self._topology is None:
            with self._drawing:
                self._topology = Topology(scene, self._pick)
        self._topology.show(scene)
        if self._picked is None:
            self._what.set_content("<p>Choose a thing: then you see how it is now.</p>")
        else:
            kind, name = self._picked
            self._what.set_content(
                f"<p><b>{html.escape(title(kind, name))}</b>: {html.escape(what(kind, name, scene))}</p>"
            )


def _button(text: str, clicked: Callable[[], Awaitable[None] | None]) -> ui.button:
    return ui.button(text, on_click=clicked).props("outline dense no-caps padding='xs sm'")


def state_of(lesson: Lesson | None) -> str:
    """How far a lesson is."""
    if lesson is None:
        return "<p>It has not been started.</p>"
    if lesson.problem is not None:
        text = ". ".join(filter(None, (lesson.problem.text, lesson.problem.remedy)))
        return f"<p class='bad'>The lesson cannot go on: {html.escape(text)}</p>"
    match lesson.state:
        case State.STARTS:
            said = [each.text for each in lesson.start.said if isinstance(each, Said)]
            now = html.escape("".join(said[-1:]))
            return f"<p class='wait'>Its lab starts, which takes up to half a minute ... {now}</p>"
        case State.OVER:
            return "<p class='good'>That was all. The lab runs until you end the lesson.</p>"
        case State.ENDED:
            return "<p>The lesson has ended, and its lab is gone.</p>"
        case _:
            return f"<p>{html.escape(lesson.entry.shows[0].upper() + lesson.entry.shows[1:])}.</p>"


def sign(part: Part) -> str:
    """Whether a step has kept its promises."""
    return "" if not part.played else " \u2713" if part.held else " \u2717"


def plan_of(part: Part) -> str:
    """What a step does, and what to expect."""
    heading = f"<h3>{html.escape(part.title)}</h3>"
    if part.plan is None:
        return f"{heading}<p>{'Nothing was left to do here.' if part.played else ''}</p>"
    return f"{heading}<p>{prose(part.plan.does)}</p><p><b>Expect:</b> {prose(part.plan.expect)}</p>"


def told(part: Part, *, plays: bool) -> str:
    """What happened in a step: sentences, promises, and the parts of a downtime."""
    rows = "".join(_said(each) if isinstance(each, Said) else _downtime(each) for each in part.said)
    waits = "<p class='wait'>It is happening now ...</p>" if plays else ""
    return f"<h3>What happened</h3><ul class='told'>{rows}</ul>{waits}" if rows or waits else ""


def _said(each: Said) -> str:
    tone = "" if each.held is None else "held" if each.held else "broken"
    return f"<li class='{tone}'>{prose(each.text[:1].upper() + each.text[1:])}</li>"


def _downtime(downtime: Downtime) -> str:
    """A row for each part, with a bar as long as its share."""
    total = sum(ms for _, ms, _ in downtime.parts) or 1.0
    return "".join(
        f"<li class='part' style='--share: {100 * ms / total:.1f}%'><b>{name}</b> <span>{ms:.0f} ms</span> "
        f"<span>{html.escape(text)}</span></li>"
        for name, ms, text in downtime.parts
    )


def events(part: Part) -> str:
    """What the nodes have recorded; out of the way once the step is over."""
    rows = "".join(
        f"<li><time>+{each.at_s:.3f} s</time> <span>{html.escape(each.who)}</span> "
        f"<span>{html.escape(each.text)}</span></li>"
        for each in part.events
    )
    if not rows:
        return ""
    shown = f"<ol class='happenings'>{rows}</ol>"
    return f"<details><summary>Fact by fact ({len(part.events)})</summary>{shown}</details>" if part.played else shown


def losses(outcomes: tuple[FaultOutcome, ...]) -> str:
    """What was lost, and for how long, as a client has measured it."""
    heads = ("What broke", "Not served for", "Data lost", "The hosts", "The guest cluster")
    rows = ""
    for row in outcomes:
        guests = "there is none" if row.guests == NO_CLUSTER else row.guests
        cells = (row.downtime, row.lost or "not known yet", row.hosts, guests)
        rest = "".join(
            f"<td data-head='{head}'>{html.escape(cell)}</td>" for head, cell in zip(heads[1:], cells, strict=True)
        )
        rows += f"<tr><th scope='row'>{html.escape(row.fault)}</th>{rest}</tr>"
    head = "".join(f"<th scope='col'>{text}</th>" for text in heads)
    table = f"<table class='losses'><thead><tr>{head}</tr></thead><tbody>{rows}</tbody></table>"
    return f"<h2>What was lost, and for how long</h2>{table}"


def add(watch: Watch, lessons: Lessons) -> None:
    """Serve the pages."""

    @ui.page("/lessons", title="Lessons")
    def choice() -> None:
        with frame(watch, "/lessons", about_it=False):
            Choice(lessons)

    def serve(name: str) -> None:
        @ui.page(f"/lessons/{name}", title=DEMOS[name].title)
        def lesson() -> None:
            with frame(watch, "/lessons", about_it=False):
                Page(lessons, name)

    for name in DEMOS:
        serve(name)
