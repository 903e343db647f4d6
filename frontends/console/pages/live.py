"""The live page: the cluster diagram, recent events, and a panel for the selected item."""

from __future__ import annotations

import html
from typing import Final

from nicegui import ui

from frontends.api.live.failover_timer import FailoverTiming
from frontends.api.live.monitor import LabMonitor, LiveLab
from frontends.console.pages.frame import follow, frame
from frontends.console.pages.panel import Panel
from frontends.console.pages.widgets import Topology, fact_html, is_notable
from model.cluster.vocabulary import NodeId

MAX_EVENTS: Final = 12
SEARCHED_FACTS: Final = 2_000
"""The number of recent facts that are searched for notable events."""


class LivePage:
    """One visitor's live page."""

    def __init__(self, monitor: LabMonitor) -> None:
        self._lab: LiveLab | None = None
        self._topology: Topology | None = None
        self._panel: Panel | None = None
        self._diagram = ui.element("section").classes("panel").props('aria-label="Cluster"')
        self._side = ui.element("section").classes("panel side").props('aria-label="Selection"')
        with ui.element("section").classes("panel").props('aria-label="Recent events"'):
            ui.html("<h2>Recent events</h2>", sanitize=False)
            self._timing = ui.html(sanitize=False)
            self._events = ui.html(sanitize=False)
        self._show_no_lab()
        follow(monitor, self._changed, self._show_no_lab)

    def _show_no_lab(self) -> None:
        self._lab = self._topology = self._panel = None
        self._diagram.clear()
        self._side.clear()
        with self._diagram:
            ui.label("No lab is running. Start one with `hvc up` or `hvc demo`, and it will appear here.")
        with self._side:
            ui.label("Select a host, VM, disk or network to see its state and the available actions.")

    def _changed(self, lab: LiveLab) -> None:
        if lab is not self._lab or self._topology is None:
            self._show_no_lab()
            self._lab = lab
            self._diagram.clear()
            with self._diagram:
                self._topology = Topology(lab.scene, self._pick)
        else:
            self._topology.show(lab.scene)
        if self._panel is not None:
            self._panel.update()
        self._events.set_content(recent_events(lab))
        self._timing.set_content(latest_failover(lab))

    def _pick(self, kind: str, name: str) -> None:
        if self._lab is None or self._topology is None:
            return
        self._topology.choose(f"{kind} {name}")
        self._side.clear()
        with self._side:
            self._panel = Panel(self._lab, kind, name)


def recent_events(lab: LiveLab) -> str:
    """Return the latest notable facts as an HTML list."""
    notable = [fact for fact in lab.fact_log.facts[-SEARCHED_FACTS:] if is_notable(fact)]
    rows = "".join(f"<li>{fact_html(fact, lab)}</li>" for fact in reversed(notable[-MAX_EVENTS:]))
    return f'<ol class="events">{rows}</ol>'


def latest_failover(lab: LiveLab) -> str:
    """Return the timing of the latest failover as HTML."""
    timings = [timing for name in lab.scene["groups"] if (timing := lab.failover_timer.latest(name)) is not None]
    newest = max(timings, key=lambda timing: timing["began_us"], default=None)
    return (
        ""
        if newest is None or not newest["parts"]
        else timing_bars(newest, lab.definition.node_name(NodeId(newest["owner"])))
    )


def timing_bars(timing: FailoverTiming, owner: str) -> str:
    """Return one bar per phase, with a width proportional to its duration."""
    parts = "".join(
        f'<span style="flex-grow: {max(ms, 1):g}" title="{name}: {ms:g} ms">{name} {ms:g} ms</span>'
        for name, ms in timing["parts"].items()
    )
    total = sum(timing["parts"].values())
    head = html.escape(f"{timing['group']} on {owner}: {total / 1000:.2f} s")
    return f'<p>{head}</p><div class="clock">{parts}</div>'


def add(monitor: LabMonitor) -> None:
    """Register the page."""

    @ui.page("/", title="hvcluster")
    def live() -> None:
        with frame(monitor, "/"):
            LivePage(monitor)
