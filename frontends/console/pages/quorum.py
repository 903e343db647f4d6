"""The quorum calculator: click nodes to fail them, and see the votes and whether the cluster survives."""

from __future__ import annotations

import html
from collections.abc import Callable
from dataclasses import replace

from nicegui import ui

from analysis.study.situation import MAX_NODES, WITNESSES, Setup, Situation, replay
from analysis.study.situation_table import MAX_TABLE_NODES
from frontends.console.pages.frame import frame
from frontends.console.pages.quorum_page import ADDRESS
from frontends.console.pages.widgets import VERSIONS
from frontends.console.state.viewable import Viewable, ViewSource


class Calculator:
    """One visitor's calculator. The URL always encodes the complete state."""

    def __init__(self, code: str) -> None:
        self._situation = replay(code)
        self._marked: set[int] = set()
        self._drawn: Setup | None = None
        self._node_cards: list[_VoterCard] = []
        self._witness_card: _VoterCard | None = None
        setup = self._situation.setup
        with ui.element("section").classes("panel").props('aria-label="Cluster"'):
            with ui.element("div").classes("buttons"):
                self._nodes = ui.number(
                    "Nodes", value=setup.nodes, min=1, max=MAX_NODES, step=1, on_change=self._changed
                )
                self._witness = ui.select(
                    list(WITNESSES), label="Witness", value=setup.witness, on_change=self._changed
                )
                self._version = ui.select(VERSIONS, label="Version", value=setup.version, on_change=self._changed)
            self._verdict = ui.html(sanitize=False).props('role="status"')
            self._cards = ui.element("ul").classes("seats").props('aria-label="Nodes and witness"')
            with ui.element("div").classes("buttons"):
                self._fail = ui.button("Fail selected nodes", on_click=lambda: self._play_marked(""))
                self._cut = ui.button("Isolate selected nodes", on_click=lambda: self._play_marked("|"))
                self._undo = ui.button("Undo", on_click=self._back)
                self._page = ui.button("Save as a page", on_click=self._save)
                self._again = ui.button("Start over", on_click=lambda: self._show(Situation(self._situation.setup)))
            for button in (self._fail, self._cut, self._undo, self._again, self._page):
                button.props("outline dense no-caps padding='xs sm'")
        with ui.element("section").classes("panel side").props('aria-label="What happened"'):
            ui.html("<h2>What happened</h2>", sanitize=False)
            self._history = ui.html(sanitize=False)
        self._show(self._situation, renew=False)

    def _changed(self) -> None:
        """Start over with the new cluster settings."""
        count = int(min(max(self._nodes.value or 1, 1), MAX_NODES))
        weightless = tuple(node for node in self._situation.setup.weightless if node <= count)
        self._show(Situation(Setup(count, str(self._witness.value), str(self._version.value), weightless)))

    def _play(self, step: str) -> None:
        self._situation.play(step)
        self._show(self._situation)

    def _play_marked(self, prefix: str) -> None:
        marked = sorted(self._marked)
        if marked:
            self._play(prefix + "+".join(map(str, marked)))

    def _back(self) -> None:
        situation = Situation(self._situation.setup)
        for step in self._situation.steps[:-1]:
            situation.play(step)
        self._show(situation)

    def _save(self) -> None:
        """Download the calculator for this cluster as a standalone HTML file."""
        ui.notify("Generating the page. This takes a few seconds.")
        ui.navigate.to(f"{ADDRESS}?at={self._situation.setup.code()}")

    def _toggle_weight(self, node: int) -> None:
        """Toggle a node's NodeWeight."""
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
        self._draw_cards(situation)
        history = "".join(
            f"<li><b>{html.escape(what)}</b><ul>{''.join(f'<li>{html.escape(why)}</li>' for why in then)}</ul></li>"
            for what, then in situation.history
        )
        self._history.set_content(f"<ol>{history}</ol>" if history else "<p>Nothing yet. Click a node to fail it.</p>")

    def _draw_cards(self, situation: Situation) -> None:
        """Update the voter cards. To preserve the keyboard focus, they are recreated only for a new cluster."""
        setup = situation.setup
        if self._drawn != setup:
            self._drawn = setup
            self._cards.clear()
            self._marked.clear()
            with self._cards:
                self._node_cards = [self._node_card(number) for number in range(1, setup.nodes + 1)]
                self._witness_card = None if setup.witness == "none" else _VoterCard(lambda: self._play("w"))
        for seat, card in zip(situation.seats(), self._node_cards, strict=True):
            card.show(f"Node {seat.node}: {seat.state}{', leader' if seat.leads else ''}", seat.votes, seat.reachable)
        if self._witness_card is not None:
            up = situation.witness_up
            self._witness_card.show(f"Witness: {'up' if up else 'down'}", situation.witness_votes, up)

    def _node_card(self, number: int) -> _VoterCard:
        card = _VoterCard(lambda: self._play(f"{'' if self._is_reachable(number) else '-'}{number}"))
        with card.element:
            ui.checkbox("select", on_change=lambda event: self._mark(number, event.value))
            weight = 0 if number in self._situation.setup.weightless else 1
            button = ui.button(f"NodeWeight {weight}", on_click=lambda: self._toggle_weight(number))
            button.props("flat dense no-caps size=sm")
        return card

    def _is_reachable(self, number: int) -> bool:
        return self._situation.seats()[number - 1].reachable


class _VoterCard:
    """The card of a node or the witness: a button with its state, and whether it has a vote."""

    def __init__(self, clicked: Callable[[], None]) -> None:
        self.element = ui.element("li").classes("seat")
        with self.element:
            self._state = ui.button("", on_click=clicked).props("flat no-caps")
            self._vote = ui.label().classes("dim")

    def show(self, state: str, votes: bool, reachable: bool) -> None:
        """Update the card."""
        self._state.set_text(state)
        self._vote.set_text("has a vote" if votes else "no vote")
        self.element.classes(replace=f"seat {'votes' if votes else ''} {'' if reachable else 'gone'}")


def add(source: ViewSource[Viewable]) -> None:
    """Register the page. Its `at` parameter encodes the cluster and the steps applied so far."""

    @ui.page("/quorum", title="Quorum calculator")
    def quorum(at: str = "") -> None:
        with frame(source, "/quorum"):
            Calculator(at)
