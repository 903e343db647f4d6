"""The what-if page: simulated branches of the displayed cluster, side by side."""

from __future__ import annotations

import html
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any, Final

from nicegui import background_tasks, events, ui

from analysis.study.situation import WITNESSES
from frontends.console.pages.frame import follow, frame
from frontends.console.pages.widgets import VERSIONS, Topology
from frontends.console.state import what_if
from frontends.console.state.recordings import IncidentRecording, SimulatorRun
from frontends.console.state.viewable import Viewable, ViewSource
from frontends.console.state.what_if import BRANCH_LENGTH_S, BranchResult
from model.scenario.faults import Fault, FaultKind
from orchestrator.errors import Failure, unexpected
from sim.scenario.branches import Change

MAX_ROWS: Final = 12
"""The number of VMs that a branch lists by name."""
ASSUMPTIONS: Final = """<p>The simulator runs the lab's cluster code with simulated networks, disks and clocks.</p><ul>
<li>A running lab is recreated from its lab file, the current owner of each VM, and its failed processes and links.
Settings changed since it started, and the contents of the VMs, are not copied.</li>
<li>A simulator run is replayed exactly from its start. Changing the witness or version may make it diverge.</li>
<li>Messages take a fraction of a millisecond and the machine is never busy, so failovers are slightly faster than in a
real lab.</li></ul>"""


@dataclass(frozen=True, slots=True)
class BranchEvent:
    """An event that can start a branch. If `host` is true, `title` has a placeholder for the host name."""

    title: str
    fault: Callable[[str], Fault] | None
    host: bool = True


EVENTS: Final = {
    "A host is killed": BranchEvent("{} is killed", lambda name: Fault(FaultKind.KILL, name)),
    "A host freezes": BranchEvent("{} freezes", lambda name: Fault(FaultKind.FREEZE, name)),
    "A host is shut down": BranchEvent("{} is shut down", lambda name: Fault(FaultKind.SHUTDOWN, name)),
    "A host loses the array": BranchEvent("{} loses the array", lambda name: Fault(FaultKind.CUT_ARRAY, name)),
    "A host is partitioned": BranchEvent("{} is partitioned", lambda name: Fault(FaultKind.PARTITION, side=(name,))),
    "The array fails": BranchEvent("The array fails", lambda _: Fault(FaultKind.SAN_KILL), host=False),
    "Nothing else happens": BranchEvent("Nothing else happens", None, host=False),
}


@dataclass(frozen=True, slots=True)
class BranchChoice:
    """The settings of a branch. An empty `witness` or `version` leaves that setting unchanged."""

    event: str
    host: str = ""
    witness: str = ""
    version: str = ""

    def title(self) -> str:
        """Return the heading of the branch."""
        parts = [EVENTS[self.event].title.format(self.host)]
        if self.witness:
            parts.append("without a witness" if self.witness == "none" else f"with a {self.witness} witness")
        if self.version:
            parts.append(f"as {VERSIONS[self.version]}")
        return ", ".join(parts)

    def change(self, *, later: bool) -> Change:
        """Return the settings in the simulator's format."""
        fault = EVENTS[self.event].fault
        return Change((fault(self.host),) if fault else (), self.witness, self.version, later)


class Card:
    """The card of one branch."""

    def __init__(self, choice: BranchChoice, removed: Callable[[Card], None]) -> None:
        self.choice = choice
        self.result: BranchResult | None = None
        self._topology: Topology | None = None
        self._element = ui.element("section").classes("panel").props(f'aria-label="{html.escape(choice.title())}"')
        with self._element:
            ui.html(f"<h2>{html.escape(choice.title())}</h2>", sanitize=False)
            self._outcome = ui.html("<p>Simulating …</p>", sanitize=False).props('role="status"')
            self._diagram = ui.element("div")
            remove = ui.button("Remove", on_click=lambda: removed(self))
            remove.props(f'flat dense no-caps size=sm aria-label="Remove: {html.escape(choice.title())}"')

    def show(self, result: BranchResult, seconds: float) -> None:
        """Show the result, with the diagram at `seconds` into the branch."""
        self.result = result
        self._outcome.set_content(verdict(result))
        with self._diagram:
            self._topology = Topology(result.after(seconds), lambda *_: None)

    def at(self, seconds: float) -> None:
        """Move the diagram to `seconds` into the branch."""
        if self.result is not None and self._topology is not None:
            self._topology.show(self.result.after(seconds))

    def fail(self, why: str) -> None:
        """Show an error instead of a result."""
        self._outcome.set_content(f'<p class="bad">{html.escape(why)}</p>')

    def remove(self) -> None:
        """Remove the card from the page."""
        self._element.delete()


class WhatIf:
    """One visitor's branches. They start after `at` facts, or at the default point if `at` is 0."""

    def __init__(self, source: ViewSource[Viewable], at: int) -> None:
        self._cluster: Viewable | None = None
        self._requested_at = self._at = at
        self._dropped = 0
        self._cards: list[Card] = []
        with ui.element("section").classes("panel whole").props('aria-label="New branch"'):
            ui.html("<h2>What if?</h2>", sanitize=False)
            self._origin = ui.label()
            with ui.element("div").classes("buttons"):
                self._event = ui.select(list(EVENTS), label="Event", value="A host is killed")
                self._host = ui.select([], label="Host")
                self._witness = ui.select(
                    {"": "unchanged", **{name: name for name in WITNESSES}}, label="Witness", value=""
                )
                self._version = ui.select({"": "unchanged", **VERSIONS}, label="Version", value="")
                ui.button("Simulate", on_click=self._add).props("no-caps")
                self._again = ui.button("Restart from the current state", on_click=self._restart)
                self._again.props("outline no-caps")
            self._later = ui.checkbox("Also replay the later faults", value=True)
            with ui.expansion("Assumptions").props("dense"):
                ui.html(ASSUMPTIONS, sanitize=False)
            self._instant = ui.label().classes("dim")
            self._slider = ui.slider(min=0, max=1, step=0.1, value=0, on_change=self._on_slide)
            self._slider.props('aria-label="Seconds after the branch point"')
        self._branches = ui.element("div").classes("branches whole")
        follow(source, self._changed, self._show_no_lab)

    def _show_no_lab(self) -> None:
        """Report that no lab is running, but keep any existing branches."""
        if self._cluster is None:
            self._origin.set_text("No lab is running. Start one with `hvc up` to simulate branches.")

    def _changed(self, cluster: Viewable) -> None:
        if self._cluster is None or (cluster is not self._cluster and not self._cards):
            self._cluster = cluster
            self._begin()

    def _restart(self) -> None:
        self._requested_at = 0
        self._begin()

    def _begin(self) -> None:
        """Replace all branches with the three default ones."""
        cluster = self._cluster
        if cluster is None:
            return
        for card in self._cards:
            card.remove()
        self._cards.clear()
        count = len(cluster.fact_log.facts)
        self._at = min(self._requested_at, count) or what_if.default_branch_point(cluster)
        self._dropped = cluster.fact_log.dropped
        scene = cluster.fact_log.after(self._at)
        hosts = [
            name for name, view in scene["nodes"].items() if view["process"] != "dead" and view["state"] != "Evicted"
        ]
        first = what_if.default_host(cluster, scene, hosts)
        self._host.set_options(list(scene["nodes"]), value=first)
        self._again.set_visibility(not cluster.virtual)
        self._later.set_visibility(isinstance(cluster, SimulatorRun))
        self._origin.set_text(self._where(cluster, count))
        self._slider.props(f"max={BRANCH_LENGTH_S * cluster.definition.properties.time_scale:g}")
        self._slider.set_value(BRANCH_LENGTH_S * cluster.definition.properties.time_scale)
        loss = BranchChoice("A host is killed", first)
        other = replace(loss, witness="none" if cluster.definition.has_witness else "disk")
        self._play(BranchChoice("Nothing else happens"), loss, other)

    def _where(self, cluster: Viewable, count: int) -> str:
        if isinstance(cluster, IncidentRecording):
            return "Branches start at the selected point of the timeline, with the nodes and groups found in the logs."
        if cluster.virtual:
            seconds = cluster.fact_log.facts[self._at - 1].wall_us / 1e6 if count else 0
            return f"Branches start {seconds:.3f} s after the cluster started. Use the timeline to pick another point."
        if self._at < count:
            return "Branches start at the selected point of the timeline."
        return "Branches start from the current state of the lab. The lab itself is not affected."

    def _add(self) -> None:
        chosen = EVENTS[str(self._event.value)]
        host = str(self._host.value) if chosen.host else ""
        self._play(BranchChoice(str(self._event.value), host, str(self._witness.value), str(self._version.value)))

    def _play(self, *choices: BranchChoice) -> None:
        """Add a card per choice, and simulate the branches in the background."""
        with self._branches:
            cards = [Card(choice, self._remove) for choice in choices]
        self._cards += cards
        background_tasks.create(self._simulate(cards), name="branches")

    async def _simulate(self, cards: list[Card]) -> None:
        assert self._cluster is not None
        changes = [card.choice.change(later=bool(self._later.value)) for card in cards]
        at = max(0, self._at - (self._cluster.fact_log.dropped - self._dropped))
        try:
            found = await what_if.play(self._cluster, at, changes)
        except Failure as failure:
            for card in cards:
                card.fail(f"{failure.text}: {failure.remedy}")
            return
        except Exception as error:
            for card in cards:
                card.fail(unexpected(error))
            raise
        for card, result in zip(cards, found, strict=True):
            if card in self._cards:
                card.show(result, float(self._slider.value))

    def _remove(self, card: Card) -> None:
        self._cards.remove(card)
        card.remove()

    def _on_slide(self, event: events.ValueChangeEventArguments[Any]) -> None:
        seconds = float(event.value or 0)
        self._instant.set_text(f"The diagrams show the state {seconds:.1f} s after the branch point.")
        for card in self._cards:
            card.at(seconds)


def verdict(result: BranchResult) -> str:
    """Return the outcome of a branch as HTML: quorum, and the downtime of each affected VM."""
    cluster = result.after(1e9)["cluster"]
    runs = f"Quorum is held; {cluster['leader']} is the leader." if cluster["quorum"] else "Quorum is lost."
    head = f'<p class="{"good" if cluster["quorum"] else "bad"}">{html.escape(runs)}</p>'
    if result.problem:
        head += f'<p class="bad">Invariant violated: {html.escape(result.problem)}</p>'
    rows: list[str] = []
    affected = sorted((end for end in result.groups if end.downtime_s > 0), key=lambda end: (-end.downtime_s, end.name))
    length = (result.ended_us - result.began_us) / 1e6
    for end in affected[:MAX_ROWS]:
        back = end.downtime_s < length and end.state == "Online"
        what = (
            f"down for {end.downtime_s:.2f} s, now on {end.owner}"
            if back
            else f"{end.state.lower()} for {end.downtime_s:.1f} s"
        )
        rows.append(f"<li>{html.escape(f'{end.name}: {what}')}</li>")
    if len(affected) > MAX_ROWS:
        rows.append(f"<li>and {len(affected) - MAX_ROWS} more</li>")
    return f"{head}<ul>{''.join(rows)}</ul>" if rows else f"{head}<p>No VM had downtime.</p>"


def add(source: ViewSource[Viewable]) -> None:
    """Register the page. Its `at` parameter is the branch point, as a number of facts."""

    @ui.page("/what-if", title="What if?")
    def page(at: int = 0) -> None:
        with frame(source, "/what-if"):
            WhatIf(source, at)
