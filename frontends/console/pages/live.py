"""The live page: the cluster as it is now, what happens in it, and whatever is chosen on it."""

from __future__ import annotations

import html
from typing import Final

from nicegui import ui

from frontends.api.feed.clocks import Clock
from frontends.api.feed.watch import Lab, Watch
from frontends.console.pages.frame import follow, frame
from frontends.console.pages.panel import Panel
from frontends.console.pages.widgets import Topology, cells, matters
from model.cluster.vocabulary import NodeId

SHOWN: Final = 12
"""Happenings on the page."""
SOUGHT: Final = 2_000
"""So many of the newest facts are looked through for them."""


class Live:
    """One visitor's live page."""

    def __init__(self, watch: Watch) -> None:
        self._lab: Lab | None = None
        self._topology: Topology | None = None
        self._panel: Panel | None = None
        self._drawing = ui.element("section").classes("panel").props('aria-label="The cluster"')
        self._side = ui.element("section").classes("panel side").props('aria-label="What is chosen"')
        with ui.element("section").classes("panel").props('aria-label="What happens"'):
            ui.html("<h2>What happens</h2>", sanitize=False)
            self._clock = ui.html(sanitize=False)
            self._happenings = ui.html(sanitize=False)
        self._gone()
        follow(watch, self._changed, self._gone)

    def _gone(self) -> None:
        """No lab runs."""
        self._lab = self._topology = self._panel = None
        self._drawing.clear()
        self._side.clear()
        with self._drawing:
            ui.label("No lab runs. Start one with `hvc up`, or see one with `hvc demo`: it appears here by itself.")
        with self._side:
            ui.label(
                "Choose a host, a VM, a disk or a network: then you see what it is, why, and what you can do to it."
            )

    def _changed(self, lab: Lab) -> None:
        """The lab is another one, or has changed."""
        if lab is not self._lab or self._topology is None:
            self._gone()
            self._lab = lab
            self._drawing.clear()
            with self._drawing:
                self._topology = Topology(lab.scene, self._pick)
        else:
            self._topology.show(lab.scene)
        if self._panel is not None:
            self._panel.update()
        self._happenings.set_content(happenings(lab))
        self._clock.set_content(newest_clock(lab))

    def _pick(self, kind: str, name: str) -> None:
        if self._lab is None or self._topology is None:
            return
        self._topology.choose(f"{kind} {name}")
        self._side.clear()
        with self._side:
            self._panel = Panel(self._lab, kind, name)


def happenings(lab: Lab) -> str:
    """What a person wants to know of the newest facts, as a list."""
    told = [fact for fact in lab.reel.facts[-SOUGHT:] if matters(fact)]
    rows = "".join(f"<li>{cells(fact, lab)}</li>" for fact in reversed(told[-SHOWN:]))
    return f'<ol class="happenings">{rows}</ol>'


def newest_clock(lab: Lab) -> str:
    """How long the parts of the newest takeover took."""
    clocks = [clock for name in lab.scene["groups"] if (clock := lab.clocks.of(name)) is not None]
    newest = max(clocks, key=lambda clock: clock["began_us"], default=None)
    return (
        ""
        if newest is None or not newest["parts"]
        else drawn(newest, lab.definition.node_name(NodeId(newest["owner"])))
    )


def drawn(clock: Clock, owner: str) -> str:
    """A takeover as bars, each as wide as its part of the time."""
    parts = "".join(
        f'<span style="flex-grow: {max(ms, 1):g}" title="{name}: {ms:g} ms">{name} {ms:g} ms</span>'
        for name, ms in clock["parts"].items()
    )
    total = sum(clock["parts"].values())
    head = html.escape(f"{clock['group']} on {owner}: {total / 1000:.2f} s")
    return f'<p>{head}</p><div class="clock">{parts}</div>'


def add(watch: Watch) -> None:
    """Serve the page."""

    @ui.page("/", title="hvcluster")
    def live() -> None:
        with frame(watch, "/"):
            Live(watch)
