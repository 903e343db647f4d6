"""What if: branches of the lab that is shown, played in the simulator and laid side by side."""

from __future__ import annotations

import html
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any, Final

from nicegui import background_tasks, events, ui

from analysis.study.situation import WITNESSES
from frontends.console.feed import what_if
from frontends.console.feed.recordings import History, Logs
from frontends.console.feed.shown import Shown, Source
from frontends.console.feed.what_if import FOR_S, Played
from frontends.console.pages.frame import follow, frame
from frontends.console.pages.widgets import VERSIONS, Topology
from model.scenario.faults import Fault, FaultKind
from orchestrator.errors import Failure, unexpected
from sim.scenario.branches import Change

MOST_ROWS: Final = 12
"""VMs that a branch names; it counts the others."""
ASSUMED: Final = """<p>The same code decides as in the lab, on simulated wires, disks and clocks.</p><ul>
<li>A running lab is made anew: its hosts, the settings of its lab file, where each VM is, and which processes and wires
are dead. Settings that were changed since, and what is inside the VMs, are not taken along.</li>
<li>A history is played again from its beginning, exactly as it was. With another witness or version it may go another
way from there.</li>
<li>Messages take a fraction of a millisecond, and this machine is never busy. Takeovers come out a little faster than
real ones.</li></ul>"""


@dataclass(frozen=True, slots=True)
class Happening:
    """Something that may happen where a branch begins. `told`: its sentence, with the host's name in it."""

    told: str
    fault: Callable[[str], Fault] | None
    host: bool = True


HAPPENINGS: Final = {
    "A host is killed": Happening("{} is killed", lambda name: Fault(FaultKind.KILL, name)),
    "A host freezes": Happening("{} freezes", lambda name: Fault(FaultKind.FREEZE, name)),
    "A host is shut down": Happening("{} is shut down", lambda name: Fault(FaultKind.SHUTDOWN, name)),
    "A host loses the array": Happening("{} loses the array", lambda name: Fault(FaultKind.CUT_ARRAY, name)),
    "A host is cut off from the others": Happening(
        "{} is cut off from the others", lambda name: Fault(FaultKind.PARTITION, side=(name,))
    ),
    "The array dies": Happening("The array dies", lambda _: Fault(FaultKind.SAN_KILL), host=False),
    "Nothing else happens": Happening("Nothing else happens", None, host=False),
}


@dataclass(frozen=True, slots=True)
class Choice:
    """What somebody wants to see. `witness` and `version`: "" as they are."""

    happening: str
    host: str = ""
    witness: str = ""
    version: str = ""

    def title(self) -> str:
        """The branch in a few words."""
        parts = [HAPPENINGS[self.happening].told.format(self.host)]
        if self.witness:
            parts.append("without a witness" if self.witness == "none" else f"with a {self.witness} witness")
        if self.version:
            parts.append(f"as {VERSIONS[self.version]}")
        return ", ".join(parts)

    def change(self, *, later: bool) -> Change:
        """The same as the simulator takes it."""
        fault = HAPPENINGS[self.happening].fault
        return Change((fault(self.host),) if fault else (), self.witness, self.version, later)


class Card:
    """One branch on the page."""

    def __init__(self, choice: Choice, removed: Callable[[Card], None]) -> None:
        self.choice = choice
        self.played: Played | None = None
        self._topology: Topology | None = None
        self._element = ui.element("section").classes("panel").props(f'aria-label="{html.escape(choice.title())}"')
        with self._element:
            ui.html(f"<h2>{html.escape(choice.title())}</h2>", sanitize=False)
            self._told = ui.html("<p>The simulator plays it …</p>", sanitize=False).props('role="status"')
            self._drawing = ui.element("div")
            remove = ui.button("Remove", on_click=lambda: removed(self))
            remove.props(f'flat dense no-caps size=sm aria-label="Remove: {html.escape(choice.title())}"')

    def show(self, played: Played, seconds: float) -> None:
        """What came of it."""
        self.played = played
        self._told.set_content(verdict(played))
        with self._drawing:
            self._topology = Topology(played.after(seconds), lambda *_: None)

    def at(self, seconds: float) -> None:
        """Draw another instant."""
        if self.played is not None and self._topology is not None:
            self._topology.show(self.played.after(seconds))

    def fail(self, why: str) -> None:
        """It could not be played."""
        self._told.set_content(f'<p class="bad">{html.escape(why)}</p>')

    def remove(self) -> None:
        """Take it off the page."""
        self._element.delete()


class WhatIf:
    """One visitor's branches. `at`: after how many facts they begin; 0: where the lab is now."""

    def __init__(self, source: Source[Shown], at: int) -> None:
        self._shown: Shown | None = None
        self._asked = self._at = at
        self._dropped = 0
        self._cards: list[Card] = []
        with ui.element("section").classes("panel whole").props('aria-label="A new branch"'):
            ui.html("<h2>What if?</h2>", sanitize=False)
            self._origin = ui.label()
            with ui.element("div").classes("buttons"):
                self._happening = ui.select(list(HAPPENINGS), label="What happens", value="A host is killed")
                self._host = ui.select([], label="Host")
                self._witness = ui.select(
                    {"": "as it is", **{name: name for name in WITNESSES}}, label="Witness", value=""
                )
                self._version = ui.select({"": "as it is", **VERSIONS}, label="Version", value="")
                ui.button("Play it", on_click=self._add).props("no-caps")
                self._again = ui.button("Begin where the lab is now", on_click=self._renew)
                self._again.props("outline no-caps")
            self._later = ui.checkbox("What happened later happens in the branches too", value=True)
            with ui.expansion("What the simulation assumes").props("dense"):
                ui.html(ASSUMED, sanitize=False)
            self._instant = ui.label().classes("dim")
            self._slider = ui.slider(min=0, max=1, step=0.1, value=0, on_change=self._slid)
            self._slider.props('aria-label="Seconds after the branches begin"')
        self._branches = ui.element("div").classes("branches whole")
        follow(source, self._changed, self._gone)

    def _gone(self) -> None:
        """No lab runs: what has been played stays."""
        if self._shown is None:
            self._origin.set_text("No lab runs. Start one with `hvc up`: its branches can be played then.")

    def _changed(self, shown: Shown) -> None:
        if self._shown is None or (shown is not self._shown and not self._cards):
            self._shown = shown
            self._begin()

    def _renew(self) -> None:
        self._asked = 0
        self._begin()

    def _begin(self) -> None:
        """Forget all branches, and play those that most people ask for first."""
        shown = self._shown
        if shown is None:
            return
        for card in self._cards:
            card.remove()
        self._cards.clear()
        count = len(shown.reel.facts)
        self._at = min(self._asked, count) or what_if.beginning(shown)
        self._dropped = shown.reel.dropped
        scene = shown.reel.after(self._at)
        hosts = [
            name for name, look in scene["nodes"].items() if look["process"] != "dead" and look["state"] != "Evicted"
        ]
        first = what_if.interesting(shown, scene, hosts)
        self._host.set_options(list(scene["nodes"]), value=first)
        self._again.set_visibility(not shown.virtual)
        self._later.set_visibility(isinstance(shown, History))
        self._origin.set_text(self._where(shown, count))
        self._slider.props(f"max={FOR_S * shown.definition.properties.time_scale:g}")
        self._slider.set_value(FOR_S * shown.definition.properties.time_scale)
        loss = Choice("A host is killed", first)
        other = replace(loss, witness="none" if shown.definition.has_witness else "disk")
        self._play(Choice("Nothing else happens"), loss, other)

    def _where(self, shown: Shown, count: int) -> str:
        if isinstance(shown, Logs):
            return (
                "Branches begin where the timeline stood, with the nodes and groups that the logs name, in a simulator."
            )
        if shown.virtual:
            seconds = shown.reel.facts[self._at - 1].wall_us / 1e6 if count else 0
            return f"Branches begin {seconds:.3f} s after the cluster was switched on. The timeline has other instants."
        if self._at < count:
            return "Branches begin where the timeline stood."
        return "Branches begin where the lab is now. The lab itself is not touched."

    def _add(self) -> None:
        chosen = HAPPENINGS[str(self._happening.value)]
        host = str(self._host.value) if chosen.host else ""
        self._play(Choice(str(self._happening.value), host, str(self._witness.value), str(self._version.value)))

    def _play(self, *choices: Choice) -> None:
        """Play branches, all at once, while the page goes on."""
        with self._branches:
            cards = [Card(choice, self._remove) for choice in choices]
        self._cards += cards
        background_tasks.create(self._played(cards), name="branches")

    async def _played(self, cards: list[Card]) -> None:
        assert self._shown is not None, "there is something to branch off"
        changes = [card.choice.change(later=bool(self._later.value)) for card in cards]
        at = max(0, self._at - (self._shown.reel.dropped - self._dropped))
        try:
            found = await what_if.play(self._shown, at, changes)
        except Failure as failure:
            for card in cards:
                card.fail(f"{failure.text}: {failure.remedy}")
            return
        except Exception as error:
            for card in cards:
                card.fail(unexpected(error))
            raise
        for card, played in zip(cards, found, strict=True):
            if card in self._cards:
                card.show(played, float(self._slider.value))

    def _remove(self, card: Card) -> None:
        self._cards.remove(card)
        card.remove()

    def _slid(self, event: events.ValueChangeEventArguments[Any]) -> None:
        seconds = float(event.value or 0)
        self._instant.set_text(f"The drawings show the clusters {seconds:.1f} s later.")
        for card in self._cards:
            card.at(seconds)


def verdict(played: Played) -> str:
    """What came of a branch: the cluster, then every VM that was away."""
    cluster = played.after(1e9)["cluster"]
    runs = f"{cluster['leader']} leads, and the cluster runs." if cluster["quorum"] else "The cluster has no quorum."
    head = f'<p class="{"good" if cluster["quorum"] else "bad"}">{html.escape(runs)}</p>'
    if played.problem:
        head += f'<p class="bad">An invariant broke: {html.escape(played.problem)}</p>'
    rows: list[str] = []
    away = sorted((end for end in played.groups if end.away_s > 0), key=lambda end: (-end.away_s, end.name))
    length = (played.ended_us - played.began_us) / 1e6
    for end in away[:MOST_ROWS]:
        back = end.away_s < length and end.state == "Online"
        what = (
            f"away for {end.away_s:.2f} s, now on {end.owner}"
            if back
            else f"{end.state.lower()} for {end.away_s:.1f} s"
        )
        rows.append(f"<li>{html.escape(f'{end.name}: {what}')}</li>")
    if len(away) > MOST_ROWS:
        rows.append(f"<li>and {len(away) - MOST_ROWS} more</li>")
    return f"{head}<ul>{''.join(rows)}</ul>" if rows else f"{head}<p>No VM was away.</p>"


def add(source: Source[Shown]) -> None:
    """Serve the page. `at`: begin after so many facts instead of now."""

    @ui.page("/what-if", title="What if?")
    def page(at: int = 0) -> None:
        with frame(source, "/what-if"):
            WhatIf(source, at)
