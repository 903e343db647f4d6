"""The quorum calculator as a page: click nodes away, and read after every click who votes, who lives, and why."""

from __future__ import annotations

import html
from collections.abc import Callable
from dataclasses import replace

from nicegui import ui

from analysis.study.situation import MAX_NODES, WITNESSES, Setup, Situation, replay
from analysis.study.situation_table import MAX_TABLE_NODES
from frontends.console.feed.shown import Shown, Source
from frontends.console.pages.frame import frame
from frontends.console.pages.quorum_page import ADDRESS
from frontends.console.pages.widgets import VERSIONS


class Calculator:
    """One visitor's calculator. Its address always holds the whole situation."""

    def __init__(self, code: str) -> None:
        self._situation = replay(code)
        self._marked: set[int] = set()
        self._drawn: Setup | None = None
        self._nodes_seats: list[_Chair] = []
        self._witness_seat: _Chair | None = None
        setup = self._situation.setup
        with ui.element("section").classes("panel").props('aria-label="The cluster"'):
            with ui.element("div").classes("buttons"):
                self._nodes = ui.number(
                    "Nodes", value=setup.nodes, min=1, max=MAX_NODES, step=1, on_change=self._changed
                )
                self._witness = ui.select(
                    list(WITNESSES), label="Witness", value=setup.witness, on_change=self._changed
                )
                self._version = ui.select(VERSIONS, label="Version", value=setup.version, on_change=self._changed)
            self._verdict = ui.html(sanitize=False).props('role="status"')
            self._seats = ui.element("ul").classes("seats").props('aria-label="Nodes and witness"')
            with ui.element("div").classes("buttons"):
                self._at_once = ui.button("Lose the marked at once", on_click=lambda: self._play_marked(""))
                self._cut = ui.button("Cut the marked off", on_click=lambda: self._play_marked("|"))
                self._undo = ui.button("Undo", on_click=self._back)
                self._page = ui.button("Save as a page", on_click=self._save)
                self._again = ui.button("Start over", on_click=lambda: self._show(Situation(self._situation.setup)))
            for button in (self._at_once, self._cut, self._undo, self._again, self._page):
                button.props("outline dense no-caps padding='xs sm'")
        with ui.element("section").classes("panel side").props('aria-label="What happened"'):
            ui.html("<h2>What happened</h2>", sanitize=False)
            self._told = ui.html(sanitize=False)
        self._show(self._situation, renew=False)

    def _changed(self) -> None:
        """Another cluster: what happened to the last one is forgotten."""
        count = int(min(max(self._nodes.value or 1, 1), MAX_NODES))
        weightless = tuple(node for node in self._situation.setup.weightless if node <= count)
        self._show(Situation(Setup(count, str(self._witness.value), str(self._version.value), weightless)))

    def _play(self, step: str) -> None:
        self._situation.play(step)
        self._show(self._situation)

    def _play_marked(self, how: str) -> None:
        marked = sorted(self._marked)
        if marked:
            self._play(how + "+".join(map(str, marked)))

    def _back(self) -> None:
        situation = Situation(self._situation.setup)
        for step in self._situation.steps[:-1]:
            situation.play(step)
        self._show(situation)

    def _save(self) -> None:
        """The calculator for this cluster as one file, for any web server."""
        ui.notify("The page is made: this takes some seconds.")
        ui.navigate.to(f"{ADDRESS}?at={self._situation.setup.code()}")

    def _weigh(self, node: int) -> None:
        """Give a node its vote or take it away for good: NodeWeight."""
        setup = self._situation.setup
        weightless = set(setup.weightless) ^ {node}
        self._show(Situation(replace(setup, weightless=tuple(sorted(weightless)))))

    def _mark(self, node: int, marked: bool) -> None:
        (self._marked.add if marked else self._marked.discard)(node)

    def _show(self, situation: Situation, *, renew: bool = True) -> None:
        self._situation = situation
        if renew:
            ui.navigate.history.replace(f"/quorum?at={situation.code()}")
        self._page.set_enabled(situation.setup.nodes <= MAX_TABLE_NODES)
        tone = "good" if situation.runs else "bad"
        self._verdict.set_content(
            f'<h2 class="{tone}">{html.escape(situation.verdict())}</h2><p>{html.escape(situation.smallest_loss())}</p>'
        )
        self._draw_seats(situation)
        told = "".join(
            f"<li><b>{html.escape(what)}</b><ul>{''.join(f'<li>{html.escape(why)}</li>' for why in then)}</ul></li>"
            for what, then in situation.history
        )
        self._told.set_content(f"<ol>{told}</ol>" if told else "<p>Nothing yet. Click a node: then it is lost.</p>")

    def _draw_seats(self, situation: Situation) -> None:
        """Bring the seats up to date; they are made anew only for another cluster, so that the focus stays."""
        setup = situation.setup
        if self._drawn != setup:
            self._drawn = setup
            self._seats.clear()
            self._marked.clear()
            with self._seats:
                self._nodes_seats = [self._node_seat(number) for number in range(1, setup.nodes + 1)]
                self._witness_seat = None if setup.witness == "none" else _Chair(lambda: self._play("w"))
        for seat, chair in zip(situation.seats(), self._nodes_seats, strict=True):
            chair.show(f"Node {seat.node}: {seat.state}{', leads' if seat.leads else ''}", seat.votes, seat.reachable)
        if self._witness_seat is not None:
            there = situation.witness_up
            self._witness_seat.show(f"Witness: {'there' if there else 'lost'}", situation.witness_votes, there)

    def _node_seat(self, number: int) -> _Chair:
        chair = _Chair(lambda: self._play(f"{'' if self._here(number) else '-'}{number}"))
        with chair.element:
            ui.checkbox("mark", on_change=lambda event: self._mark(number, event.value))
            weight = 0 if number in self._situation.setup.weightless else 1
            button = ui.button(f"NodeWeight {weight}", on_click=lambda: self._weigh(number))
            button.props("flat dense no-caps size=sm")
        return chair

    def _here(self, number: int) -> bool:
        return self._situation.seats()[number - 1].reachable


class _Chair:
    """What is drawn for one that votes: its state as a button, and whether its vote counts."""

    def __init__(self, clicked: Callable[[], None]) -> None:
        self.element = ui.element("li").classes("seat")
        with self.element:
            self._state = ui.button("", on_click=clicked).props("flat no-caps")
            self._vote = ui.label().classes("dim")

    def show(self, state: str, votes: bool, here: bool) -> None:
        """How it is now."""
        self._state.set_text(state)
        self._vote.set_text("its vote counts" if votes else "no vote now")
        self.element.classes(replace=f"seat {'votes' if votes else ''} {'' if here else 'gone'}")


def add(source: Source[Shown]) -> None:
    """Serve the page. `at`: a whole situation, as the address of the page has it."""

    @ui.page("/quorum", title="Quorum calculator")
    def quorum(at: str = "") -> None:
        with frame(source, "/quorum"):
            Calculator(at)
