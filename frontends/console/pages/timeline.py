"""The timeline page: incidents, the state of each object over time, and each VM's downtime."""

import bisect
import math
import time
from collections import Counter
from collections.abc import Callable
from html import escape
from pathlib import Path
from typing import Final
from urllib.parse import urlencode

from nicegui import ui

from frontends.api.live.monitor import LiveLab
from frontends.console.pages import timeline_details as details
from frontends.console.pages.frame import OtherLab, follow, frame
from frontends.console.pages.state_chart import StateChart
from frontends.console.pages.widgets import Topology, button, card, fact_html, is_notable, replayed_health_pill
from frontends.console.state.clock import ZONE, time_of_day
from frontends.console.state.history import TimelineIncident, history_of
from frontends.console.state.notices import unread_warning
from frontends.console.state.recordings import PUBLISHED, IncidentRecording, Recording
from frontends.console.state.scene_health import lab_state_of
from frontends.console.state.viewable import Viewable, ViewSource
from model.formats.wording import format_seconds
from model.history.bars import Outage, TimelineRow
from model.status.health import verdict

STYLE: Final = Path(__file__).with_name("timeline.css")
PAGE_ROWS: Final = 24
MAX_INCIDENTS: Final = 50
"""The list shows this many of the latest incidents."""
MARGIN: Final = 0.18
MIN_MARGIN_US: Final = 500_000
"""The chart extends an incident on both sides by MARGIN of its length, and by at least this much Windows time."""
TICK_S: Final = 1.0
"""The interval at which the chart of a running lab grows."""
WHOLE: Final = -1
"""The value of the entry "Whole history" in the list of incidents."""


def _html_with_buttons(on_click: Callable[[int], None]) -> ui.html:
    """Return an HTML element that calls `on_click` with the `data-value` of any button that is clicked in it."""
    script = (
        "(event) => { const button = event.target.closest('[data-value]'); if (button) emit(button.dataset.value) }"
    )
    return ui.html(sanitize=False).on("click", lambda event: on_click(int(event.args)), js_handler=script)


_SOURCE: Final = (
    "Downtime comes from the logs, so a client can wait longer. "
    "A fault from before the console started counts only from when a node noticed it."
)


class Timeline:
    """One visitor's timeline of a lab or recording. `vm` selects a VM and its latest incident."""

    def __init__(self, lab: Viewable, vm: str = "", *, can_branch: bool = True) -> None:
        self._lab, self._history = lab, history_of(lab.fact_log)
        self._groups = {group.name: group for group in lab.definition.groups}
        self._selected = f"group {vm}" if vm in self._groups else ""
        self._incident = next(
            (incident for incident in self._history.incidents[::-1] if self._selected in incident.rows), None
        )
        self._pinned = self._incident is not None
        self._cursor: tuple[int, int] | None = None
        """The displayed instant, and the number of facts up to it, including dropped ones."""
        self._explained: object = None
        self._has_ongoing_outage = False
        self._topology: Topology | None = None
        with ui.element("div").classes("timeline"):
            with card("Incidents", f"{unread_warning(lab.fact_log)} {_SOURCE}".strip()).classes("incidents"):
                self._list = _html_with_buttons(self._choose)
            with ui.element("div").classes("timeline-body"):
                self._make_chart()
                with ui.element("div").classes("columns") as self._details:
                    with ui.element("section").classes("panel").props('aria-label="Downtime"'):
                        self._downtime = ui.html(sanitize=False)
                    with ui.element("section").classes("panel").props('aria-label="Placement"'):
                        self._why = _html_with_buttons(self._jump)
                if isinstance(lab, IncidentRecording):
                    with ui.element("section").classes("panel").props('aria-label="Causes"'):
                        _html_with_buttons(self._jump).set_content(details.causes_html(lab))
                self._make_moment(can_branch)
        if not lab.virtual:
            ui.timer(TICK_S, self._tick)
        self.update()

    def _make_chart(self) -> None:
        with ui.element("section").classes("panel").props('aria-label="States over time"'):
            with ui.element("div").classes("chart-head"):
                self._heading = ui.html(sanitize=False).classes("panel-head")
                self._search = ui.input(placeholder="Find a row", on_change=self._first_page)
                self._search.props('dense outlined debounce=200 aria-label="Find a row"')
            self._chart = StateChart(self._pick, self._point)
            with ui.element("div").classes("chart-foot"):
                self._counts = ui.label().classes("dim").props('role="status"')
                self._all = ui.checkbox("Show unaffected", on_change=self._first_page).props("dense size=sm")
                self._pages = ui.pagination(1, 1, value=1, on_change=self.update)
                self._pages.props('max-pages=6 boundary-numbers flat aria-label="Pages of rows"')

    def _make_moment(self, can_branch: bool) -> None:
        with card("The cluster at one moment") as self._moment:
            self._fact = ui.html("<p class='dim'>Click a bar to see the cluster at that moment.</p>", sanitize=False)
            self._fact.props('role="status"')
            with ui.element("div").classes("buttons"):
                button("Step back", lambda: self._step(-1))
                button("Step forward", lambda: self._step(1))
                button("End" if self._lab.virtual else "Now", lambda: self._jump(len(self._lab.fact_log.facts)))
                if can_branch:
                    button("What if, from here?", lambda: ui.navigate.to(f"/what-if?at={self._position()}"))
            self._diagram = ui.element("div").classes("moment")

    @property
    def _now_us(self) -> int:
        return self._lab.ended_us if isinstance(self._lab, Recording) else time.time_ns() // 1000

    def _period(self, incident: TimelineIncident | None) -> tuple[int, int]:
        """Return the start and end of an incident, or of the whole history."""
        facts = self._lab.fact_log.facts
        if incident is None:
            return facts[0].wall_us if facts else self._now_us, self._now_us
        return incident.start_us, self._now_us if self._history.is_unresolved(incident) else incident.end_us

    def _window(self) -> tuple[int, int]:
        """Return the period that the chart shows."""
        start_us, end_us = self._period(self._incident)
        least_us = MIN_MARGIN_US * self._lab.definition.properties.time_scale
        margin_us = int(max((end_us - start_us) * MARGIN, least_us))
        end_us += margin_us if self._lab.virtual else min(margin_us, self._now_us - end_us)
        return start_us - (0 if self._incident is None else margin_us), max(end_us, start_us + 1)

    def _outages(self, incident: TimelineIncident | None, keys: set[str]) -> dict[str, list[Outage]]:
        """Return the outages of each VM among `keys` during an incident."""
        rows, (start_us, end_us), now_us = self._history.rows, self._period(incident), self._now_us
        return {key: rows[key].outages(start_us, end_us, now_us) for key in sorted(keys) if rows[key].kind == "group"}

    def _default_incident(self) -> TimelineIncident | None:
        """Return a lab's latest incident, or the largest one that follows a recording's preparation."""
        lab, incidents = self._lab, self._history.incidents
        if not isinstance(lab, Recording):
            return incidents[-1] if incidents else None
        prepared_us = lab.fact_log.facts[lab.undisturbed - 1].wall_us if lab.undisturbed else 0
        later = [incident for incident in incidents if incident.end_us >= prepared_us]
        return max(later, key=lambda incident: len(incident.rows), default=None)

    def _tick(self) -> None:
        if self._window()[1] > self._now_us - 2 * TICK_S * 1e6 or self._has_ongoing_outage:
            self.update()

    def update(self) -> None:
        """Redraw the page from the current facts."""
        self._history = history_of(self._lab.fact_log)
        incidents = self._history.incidents
        if not self._pinned or (self._incident is not None and self._incident not in incidents):
            self._incident = self._default_incident()
        affected = set[str]().union(
            *(incident.rows for incident in ([self._incident] if self._incident else incidents))
        )
        outages = self._outages(self._incident, affected)
        self._has_ongoing_outage = any(own and own[-1].end_us is None for own in outages.values())
        totals = {key: sum(outage.length_us for outage in own) for key, own in outages.items()}
        self._show_incidents()
        shown = [key for key in self._show_rows(affected, totals) if key in totals]
        selected = self._selected or max(shown, key=totals.__getitem__, default="")
        self._chart.highlight(selected, None if self._cursor is None else self._cursor[0])
        self._details.set_visibility(bool(selected))
        if selected:
            self._show_vm(self._history.rows[selected], outages.get(selected, []))

    def _show_incidents(self) -> None:
        incidents = self._history.incidents
        entries = [
            details.choice_html(
                incident.number,
                incident.title,
                f"<time>{time_of_day(incident.start_us)}</time>"
                + details.impact_html(
                    list(self._outages(incident, incident.rows).values()),
                    complete=self._history.removed_us < incident.start_us,
                ),
                chosen=incident is self._incident,
            )
            for incident in reversed(incidents[-MAX_INCIDENTS:])
        ]
        count = details.counted(len(incidents), "incident") if incidents else "No incidents"
        count += f"; the latest {MAX_INCIDENTS} are listed" * (len(incidents) > MAX_INCIDENTS)
        whole = details.choice_html(WHOLE, "Whole history", f"<span>{count}</span>", chosen=self._incident is None)
        self._list.set_content(f"<ul>{whole}{''.join(entries)}</ul>")
        title = "Whole history"
        if self._incident is not None:
            title = f"{self._incident.title} at {time_of_day(self._incident.start_us)}"
        name = "Simulated time" if self._lab.virtual else f"Times in {ZONE}"
        if isinstance(self._lab, IncidentRecording):
            name = "The log's clock"
        self._heading.set_content(f'<h2>{escape(title)}</h2><span class="dim">{name} · drag to zoom</span>')

    def _show_rows(self, affected: set[str], downtime_us: dict[str, int]) -> list[str]:
        """Draw the current page of rows, and count the rows that are left out. Return the keys of the drawn rows."""
        wanted = (self._search.value or "").strip().casefold()
        everything = self._all.value or not self._history.incidents
        known = [row for row in self._history.rows.values() if row.kind != "service" or row.key in affected]
        if wanted:
            rows = [row for row in known if wanted in row.name.casefold()]
        else:
            rows = [row for row in known if everything or row.key in affected or row.kind == "cluster"]
        pages = max(1, math.ceil(len(rows) / PAGE_ROWS))
        first = (min(self._pages.value or 1, pages) - 1) * PAGE_ROWS
        self._pages.max = pages
        self._pages.set_visibility(pages > 1)
        self._all.set_visibility(bool(self._history.incidents) and not wanted)
        notes = {key: format_seconds(us / 1e6) for key, us in downtime_us.items() if us}
        shown = [(row, notes.get(row.key, "")) for row in rows[first : first + PAGE_ROWS]]
        view = str(WHOLE if self._incident is None else self._incident.number)
        self._chart.show(view, shown, *self._window(), self._now_us)
        hidden = Counter(row.kind for row in known) - Counter(row.kind for row in rows)
        nouns = {"group": "role" if all(group.resources for group in self._groups.values()) else "VM", "node": "node"}
        left_out = " and ".join(details.counted(hidden[kind], noun) for kind, noun in nouns.items() if hidden[kind])
        counts = [f"Rows {first + 1:,} to {first + len(shown):,} of {len(rows):,}."] * (pages > 1)
        counts += [f"Hidden: {left_out} {'with other names' if wanted else 'that did not change'}."] * bool(left_out)
        self._counts.set_text(" ".join(counts))
        return [row.key for row, _ in shown]

    def _show_vm(self, row: TimelineRow, outages: list[Outage]) -> None:
        """Show a VM's downtime, and explain the placement that ended its longest outage."""
        group, fact_log = self._groups[row.name], self._lab.fact_log
        self._downtime.set_content(details.downtime_html(group, outages, self._lab.definition))
        longest = max(outages, key=lambda outage: outage.length_us, default=None)
        start_us, end_us = self._period(self._incident)
        before = row.state_at(start_us - 1 if longest is None else longest.start_us - 1)
        after = row.state_at(end_us if longest is None or longest.end_us is None else longest.end_us)
        stayed = bool(after.host) and before.fencing_token == after.fencing_token
        if self._explained == (row.key, after, stayed):  # an explanation reads every fact
            return
        self._explained = row.key, after, stayed
        self._why.set_content(details.placement_html(fact_log, group, after, stayed=stayed))

    def _first_page(self) -> None:
        self._pages.set_value(1)
        self.update()

    def _choose(self, number: int) -> None:
        self._incident = next((incident for incident in self._history.incidents if incident.number == number), None)
        self._pinned, self._selected = True, ""
        self._first_page()

    def _pick(self, key: str) -> None:
        self._selected = key
        self.update()
        _reveal(self._details)

    def _point(self, key: str, at_us: int) -> None:
        if key in self._history.rows and self._history.rows[key].kind == "group":
            self._selected = key
        self._move_cursor(bisect.bisect_right(self._lab.fact_log.facts, at_us, key=lambda fact: fact.wall_us), at_us)

    def _position(self) -> int:
        """Return the number of retained facts up to the cursor or, without one, up to the incident."""
        fact_log = self._lab.fact_log
        if self._cursor is not None:
            return max(0, self._cursor[1] - fact_log.dropped)
        if self._incident is None:
            return len(fact_log.facts)
        return bisect.bisect_left(fact_log.facts, self._incident.start_us, key=lambda fact: fact.wall_us)

    def _step(self, by: int) -> None:
        """Move the cursor to the previous or next notable fact."""
        facts = self._lab.fact_log.facts
        positions = range(self._position() + by, len(facts) + 1 if by > 0 else 0, by)
        self._jump(next((at for at in positions if is_notable(facts[at - 1])), self._position()))

    def _jump(self, position: int) -> None:
        facts = self._lab.fact_log.facts
        if 0 < position <= len(facts):
            self._move_cursor(position, facts[position - 1].wall_us)
            _reveal(self._fact)

    def _move_cursor(self, position: int, at_us: int) -> None:
        fact_log = self._lab.fact_log
        self._cursor, self._pinned = (at_us, fact_log.dropped + position), True
        latest = ""
        if position:
            fact = fact_log.facts[position - 1]
            text = fact_html(fact, self._lab)
            latest = f"Latest fact, at {time_of_day(fact.wall_us)}, from {text}"
        scene = fact_log.after(position)
        partial = isinstance(self._lab, IncidentRecording)  # a log does not have the state of every object
        health = "" if partial else replayed_health_pill(verdict(lab_state_of(self._lab.definition, scene)))
        self._fact.set_content(f"<p><b>{time_of_day(at_us)}</b> {health} {latest}</p>")
        if self._topology is None:
            with self._diagram:
                self._topology = Topology(
                    scene, lambda kind, name: self._pick(f"group {name}") if kind == "group" else None
                )
        self._topology.show(scene)
        self.update()


def _reveal(element: ui.element) -> None:
    ui.run_javascript(f"document.getElementById('{element.html_id}').scrollIntoView({{block: 'nearest'}})")


def _cluster_links(lab: LiveLab, shown: Viewable) -> str:
    """Return links to the timelines of the host cluster and its guest clusters, or "" if there are no guests."""
    links = [
        f'<a href="/timeline?{urlencode({"cluster": name})}"{" aria-current=true" * (cluster is shown)}>'
        f"{'Guest' if name else 'Host'} cluster {escape(cluster.definition.name)}</a>"
        for name, cluster in {"": lab, **lab.nested}.items()
    ]
    return "".join(links) if lab.nested else ""


def _follow_lab(source: ViewSource[Viewable], cluster: str, vm: str) -> None:
    """Show the timeline of whichever lab is running, or of its guest cluster named `cluster`."""
    links = ui.html(sanitize=False).classes("cluster-links")
    area = ui.element("div")
    current: tuple[object, Timeline] | None = None

    def changed(lab: Viewable) -> None:
        nonlocal current
        if isinstance(lab, LiveLab):
            hosts, lab = lab, lab.nested.get(cluster, lab)
            links.set_content(_cluster_links(hosts, lab))
        if current is not None and current[0] is lab.fact_log:  # it is replaced when VMs are added or removed
            current[1].update()
        elif lab.fact_log.facts:
            with area.clear():
                current = lab.fact_log, Timeline(lab, vm, can_branch=lab is source.lab)

    def gone() -> None:
        with area.clear(), card("No lab is running"):
            ui.html("<p>Start one with <code>hvc up</code>.</p>", sanitize=False)

    if source.lab is not None:
        changed(source.lab)
    follow(source, changed, gone)


def add(source: ViewSource[Viewable]) -> None:
    """Register the page. Its parameters select a published recording or a guest cluster, and a VM."""

    @ui.page("/timeline", title="Timeline")
    def timeline(recording: str = "", cluster: str = "", vm: str = "") -> None:
        ui.add_css(STYLE)
        title, published = PUBLISHED.get(recording, ("", None))
        with frame(source, "/timeline", None if published is None else OtherLab(lambda: published)):
            if not recording:
                _follow_lab(source, cluster, vm)
            elif published is not None:
                text = f"<b>Simulation: {escape(title)}.</b> This did not happen to the lab."
                ui.html(f"<span>{text}</span>", sanitize=False).classes("banner")
                Timeline(published, vm, can_branch=False)
            else:
                with card("This recording is no longer available"):
                    ui.label("The console keeps only the latest simulations. Run the simulation again.")
