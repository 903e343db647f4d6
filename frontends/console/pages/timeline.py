"""The timeline: every fact that is kept on one axis, and the cluster as it was after any of them."""

from __future__ import annotations

import bisect
import html
from typing import Any, Final

from nicegui import events, ui

from analysis.explain.report import capital
from frontends.api.feed.clocks import CLIENT, PROCESS
from frontends.api.feed.playback import Reel
from frontends.console.feed.recordings import Logs
from frontends.console.feed.shown import Shown, Source
from frontends.console.pages.frame import follow, frame
from frontends.console.pages.widgets import Topology, cells, matters
from model.history.event_ids import Level, level_of
from orchestrator.observe import causes, explanation
from orchestrator.observe.records import RecordedFact, with_node_names

WIDTH: Final = 1000
"""Units of the axis."""
MOST_LANES: Final = 40
"""Lanes that are drawn: all nodes, then the VMs that something happened to last."""
MOST_STEPS: Final = 60
"""Buttons under one explanation."""
GOOD: Final = frozenset({"VM_ONLINE", "NODE_UP", "LEADER_ELECTED", "DISK_ONLINE", CLIENT})


class Lanes(ui.element, component="lanes.js"):
    """The axis; a click on a mark calls `jumped` with its fact, counted from 1."""

    def __init__(self, jumped: Any) -> None:
        super().__init__()
        self._props["lanes"] = []
        self._props["at"] = WIDTH

        def jump(event: events.GenericEventArguments) -> None:
            jumped(int(event.args))

        self.on("jump", jump)

    def show(self, lanes: list[dict[str, Any]], at: float) -> None:
        """Draw these lanes, and the instant that is shown."""
        self._props["lanes"] = lanes
        self._props["at"] = at

    def point(self, at: float) -> None:
        """Another instant."""
        self._props["at"] = at


CHOOSE: Final = "Choose a VM: then you see why it was there, and can go to each step of it."


class Timeline:
    """One visitor's timeline. `_at`: how many facts had been recorded at the instant that is shown."""

    def __init__(self, source: Source[Shown]) -> None:
        self._lab: Shown | None = None
        self._at = 0
        self._dropped = 0
        self._stays = False
        self._moments: list[int] = []
        self._group = ""
        self._told: tuple[int, str, str, list[tuple[str, int]]] | None = None
        with ui.element("section").classes("panel").props('aria-label="Time"'):
            with ui.element("div").classes("buttons"):
                back = ui.button("Step back", on_click=lambda: self._step(-1))
                on = ui.button("Step on", on_click=lambda: self._step(1))
                self._now_button = ui.button("Now", on_click=self._now)
                self._all = ui.checkbox("every fact", on_change=self._renew)
                branch = ui.button("What if, from here?", on_click=lambda: ui.navigate.to(f"/what-if?at={self._at}"))
            for button in (back, on, self._now_button, branch):
                button.props("outline dense no-caps padding='xs sm'")
            self._slider = ui.slider(min=0, max=1, step=1, value=1, on_change=self._slid).props(
                'aria-label="Instant" snap'
            )
            self._fact = ui.html(sanitize=False).props('role="status"')
            self._lanes = Lanes(self._jump)
        self._why = ui.element("section").classes("panel side").props('aria-label="Why"')
        self._drawing = ui.element("section").classes("panel").props('aria-label="The cluster then"')
        self._topology: Topology | None = None
        follow(source, self._changed, self._gone)

    def _gone(self) -> None:
        self._lab = self._topology = None
        self._drawing.clear()
        with self._drawing:
            ui.label("No lab runs. Start one with `hvc up`.")

    def _changed(self, lab: Shown) -> None:
        if lab is not self._lab:
            self._lab, self._stays = lab, False
            self._now_button.set_text("End" if lab.virtual else "Now")
            self._drawing.clear()
            with self._drawing:
                self._topology = Topology(lab.reel.after(0), self._pick)
        self._at = max(0, self._at - (lab.reel.dropped - self._dropped))  # stay on the same fact
        self._dropped = lab.reel.dropped
        if not self._stays:
            self._at = len(lab.reel.facts)
        self._renew()

    # where

    def _renew(self) -> None:
        """There are more facts, or others count as steps."""
        if self._lab is None:
            return
        facts = self._lab.reel.facts
        self._moments = [at for at, fact in enumerate(facts, 1) if self._all.value or matters(fact)]
        self._slider.props(f"max={max(1, len(self._moments))}")
        self._lanes.show(lanes(self._lab.reel), self._x())
        self._show()

    def _x(self) -> float:
        assert self._lab is not None, "there is a lab to show"
        return position(self._lab.reel, self._at)

    def _show(self) -> None:
        if self._lab is None or self._topology is None:
            return
        reel = self._lab.reel
        self._slider.set_value(bisect.bisect_right(self._moments, self._at))
        self._topology.show(reel.after(self._at))
        self._lanes.point(self._x())
        fact = reel.facts[self._at - 1] if self._at else None
        self._fact.set_content("" if fact is None else f"<p>{cells(fact, self._lab)}</p>")
        self._explain()

    def _go(self, at: int) -> None:
        self._at, self._stays = at, self._lab is not None and at < len(self._lab.reel.facts)
        self._show()

    def _step(self, by: int) -> None:
        number = bisect.bisect_right(self._moments, self._at) + by
        if by < 0 and self._at not in self._moments:
            number += 1
        self._go(self._moments[min(number, len(self._moments)) - 1] if number > 0 else 0)

    def _slid(self, event: events.ValueChangeEventArguments[Any]) -> None:
        number = int(event.value or 0)
        if number != bisect.bisect_right(self._moments, self._at):
            self._go(self._moments[number - 1] if 0 < number <= len(self._moments) else 0)

    def _jump(self, at: int) -> None:
        self._go(at)

    def _now(self) -> None:
        self._go(len(self._lab.reel.facts) if self._lab is not None else 0)

    # why

    def _pick(self, kind: str, name: str) -> None:
        if self._topology is not None:
            self._topology.choose(f"{kind} {name}")
        self._group = name if kind == "group" else ""
        self._explain()

    def _explain(self) -> None:
        """Why the chosen VM was where it was then; each step leads to its instant.

        What is there already stays as it is: somebody may be about to click it.
        """
        lab, group = self._lab, self._group
        said, steps = CHOOSE, list[tuple[str, int]]()
        if lab is not None and group:
            said, steps = self._account(lab, group)
        if (id(lab), group, said, steps) == self._told:
            return
        self._told = (id(lab), group, said, steps)
        self._why.clear()
        with self._why:
            ui.html("<h2>Why</h2>", sanitize=False)
            if isinstance(lab, Logs) and not group:
                self._tell_causes(lab)
            ui.label(said)
            for text, at in steps:
                self._leads_to(text, at)

    def _account(self, lab: Shown, group: str) -> tuple[str, list[tuple[str, int]]]:
        """Why a VM was where it was at this instant: a sentence, then each step and the number of its fact."""
        seen = [fact for fact in lab.reel.facts[: self._at] if fact.node]
        account = causes.explain(seen, lab.definition, group)
        if account is None:
            if lab.reel.dropped:
                return f"{group} was placed before the oldest fact that the console keeps.", []
            return f"Nobody had given {group} to a host yet.", []
        steps = []
        for step in account.steps[:MOST_STEPS]:
            seconds = (step.fact.wall_us - account.zero_us) / 1e6
            who, reason = lab.definition.node_name(step.fact.node), with_node_names(step.fact.reason, lab.definition)
            steps.append((f"{seconds:+.3f} s {who}, {step.phase.value}: {reason}", lab.reel.number(step.fact)))
        return explanation.summary(account, lab.definition), steps

    def _tell_causes(self, logs: Logs) -> None:
        """What a real cluster's logs give away; each line that proves it leads to its instant."""
        for cause in logs.causes:
            ui.html(f"<h3>{html.escape(capital(cause.text))}</h3>", sanitize=False)
            ui.label(f"Confidence: {cause.confidence.value}.")
            ui.label(f"Action: {cause.advice}")
            for at, line in logs.evidence(cause)[:MOST_STEPS]:
                self._leads_to(line, at)

    def _leads_to(self, text: str, at: int) -> None:
        button = ui.button(text, on_click=lambda: self._go(at)).classes("step")
        button.props("flat dense no-caps size=sm align=left")


def position(reel: Reel, at: int) -> float:
    """Where on the axis the instant of so many facts is."""
    return WIDTH * reel.elapsed[max(at, 1) - 1] / max(1, reel.elapsed[-1]) if reel.elapsed else WIDTH


def lanes(reel: Reel) -> list[dict[str, Any]]:
    """A lane for each node, then for each VM, with a mark for every fact that matters: place, number, tone.

    Of facts that fall on the same place the last one is kept.
    """
    nodes = {node.id: node.name for node in reel.definition.nodes}
    marks: dict[str, dict[int, tuple[int, str]]] = {name: {} for name in nodes.values()}
    for at, fact in enumerate(reel.facts, 1):
        if not matters(fact):
            continue
        group = fact.about.get("group")
        lane = group if group else nodes.get(fact.node) or fact.about.get("process", "")
        marks.setdefault(lane, {})[int(position(reel, at))] = (at, tone(fact))
    names = [*nodes.values(), *(name for name in marks if name not in nodes.values())]
    return [
        {"name": name, "marks": [(place, at, word) for place, (at, word) in marks[name].items()]}
        for name in names[:MOST_LANES]
    ]


def tone(fact: RecordedFact) -> str:
    """Whether a fact is good news, bad news, or neither."""
    if fact.kind in GOOD or (fact.kind == PROCESS and fact.about.get("life") == "running"):
        return "good"
    if fact.kind == PROCESS:
        return "bad"
    grave = (Level.WARNING, Level.ERROR, Level.CRITICAL)
    return "bad" if level_of(fact.kind, fact.event_id) in grave else "plain"


def add(source: Source[Shown]) -> None:
    """Serve the page."""

    @ui.page("/timeline", title="Timeline")
    def timeline() -> None:
        with frame(source, "/timeline"):
            Timeline(source)
