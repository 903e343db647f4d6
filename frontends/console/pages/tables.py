"""The tables of VMs and roles, nodes, storage, networks and events."""

import html
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, Final
from urllib.parse import unquote

from nicegui import ui

from frontends.api.live.monitor import LabMonitor, LiveLab
from frontends.console.pages import permission, vm_forms
from frontends.console.pages.cluster_page import ClusterPage
from frontends.console.pages.frame import NAVIGATION, frame
from frontends.console.pages.widgets import button, card
from frontends.console.state import rows
from frontends.console.state.clock import ZONE, time_of_day
from frontends.console.state.commands import Command, command
from frontends.console.state.events import event_count, newest_events
from frontends.console.state.items import lab_items, title, url_of
from frontends.console.state.rows import ORDER, Row

MAX_ROWS: Final = 1_000
"""The number of matching rows that are sent to the browser. The others are counted."""
ALL_STATES: Final = "All"
HIDDEN_IF_EMPTY: Final = ("Cluster", "Location", "Coordinator", "Compose service", "Last move")
"""The columns that mean nothing in a lab without guest clusters, sites, racks, shared volumes, containers or moves."""
NATURAL_ORDER: Final = "(a, b) => String(a).localeCompare(String(b), 'en', { numeric: true })"
CELL: Final = """
<q-td :props="props">
  <span v-if="props.col.name === 'State'" class="pill" :class="props.row.tone">{{ props.row.State }}</span>
  <a v-else-if="props.col.link" :href="props.row.url" @click.exact.prevent>{{ props.row[props.col.name] }}</a>
  <template v-else>{{ props.row[props.col.name] }}</template>
</q-td>"""


def event_rows(lab: LiveLab) -> list[Row]:
    """Return a row for each event, newest first."""
    found = []
    for event in newest_events(lab):
        values: Row = {
            "Time": time_of_day(event.fact.wall_us),
            "Time" + ORDER: event.fact.wall_us,
            "ID": event.fact.event_id or "",
            "Message": event.text,
            "Reported by": event.source,
            "Cluster": event.definition.name if lab.nested else "",
        }
        found.append(rows.row("event", event.name, event.level, values))
    return found


@dataclass(frozen=True, slots=True)
class TableSpec:
    """A table. A narrow window shows only the `essential` columns. `actions` are the commands for selected rows.

    `polled` names the values that come from polling the lab. In a large lab, they can be many seconds old.
    """

    rows: Callable[[LiveLab], list[Row]]
    columns: tuple[str, ...]
    essential: tuple[str, ...]
    actions: tuple[str, ...] = ()
    polled: str = ""


TABLES: Final = {
    "/vms": TableSpec(
        rows.group_rows,
        ("Name", "State", "Owner", "Last move", "Priority", "Type", "Memory", "Disk", "Address"),
        ("Name", "State", "Owner"),
        ("Move", "Bring online", "Take offline", "Crash VM"),
    ),
    "/nodes": TableSpec(
        rows.node_rows,
        ("Name", "State", "Cluster", "Location", "Vote", "Roles", "Memory", "Process", "Compose service", "Links down"),
        ("Name", "State", "Cluster", "Roles"),
        ("Drain", "Resume", "Start", "Heal all links", "Kill", "Cut from all nodes"),
    ),
    "/storage": TableSpec(
        rows.lun_rows,
        ("Name", "Used by", "Type", "Size", "State", "Holder", "Holder's key", "Keys", "Coordinator"),
        ("Name", "Used by", "State"),
        ("Move",),
        "Reservations",
    ),
    "/networks": TableSpec(
        rows.network_rows,
        ("Name", "State", "Use", "Role", "Metric", "Connected", "Not connected", "Compose service"),
        ("Name", "State", "Connected"),
        ("Start", "Kill"),
        "States",
    ),
    "/events": TableSpec(
        event_rows, ("Time", "State", "ID", "Message", "Reported by", "Cluster"), ("Time", "State", "Message")
    ),
}


class TablePage(ClusterPage):
    """A table page in one browser. `name` is the last part of the URL of the item to select first."""

    def __init__(self, monitor: LabMonitor, toolbar: ui.element, path: str, name: str) -> None:
        self._path, self._spec, self._wanted = path, TABLES[path], name
        self._is_events = path == "/events"
        super().__init__(monitor, toolbar)

    def build(self, lab: LiveLab) -> None:
        refresh = partial(self.update, lab)
        with card(NAVIGATION["Cluster"][self._path], f"Times in {ZONE}" if self._is_events else ""):
            self._missing = ui.label().classes("bad")
            with ui.element("div").classes("buttons filters"):
                self._text = ui.input("Search", on_change=refresh).props("dense outlined debounce=150 type=search")
                label = "Level" if self._is_events else "State"
                self._state = ui.select({ALL_STATES: ALL_STATES}, label=label, value=ALL_STATES, on_change=refresh)
                self._state.props("dense outlined options-dense")
                self._count = ui.label().classes("dim count")
                self._related = ui.element("div").classes("buttons related")
                if self._path == "/vms" and lab.driver.hosts is None:
                    permission.enable(button("New VM", partial(vm_forms.new_vm, lab, self.results), kind="primary"))
            self._bar = ui.element("div").classes("selection")
            self._table = self._build_table(refresh)
            self._table.classes(self._path.strip("/") + "-table")
            self._polled = ui.label().classes("dim")
            self._narrow_note = ui.label().classes("dim narrow-note")
        self._shown_related: list[tuple[str, str]] = []
        self._shown_commands: object = None

    def _build_table(self, refresh: Callable[[], None]) -> ui.table:
        columns: list[dict[str, Any]] = []
        for name in self._spec.columns:
            classes = "" if name in self._spec.essential else "optional"
            columns.append(
                {
                    "name": name,
                    "label": "Level" if name == "State" and self._is_events else name,
                    "field": name + ORDER if name in ("Memory", "Size", "Time", "Priority", "Last move") else name,
                    "link": not columns,
                    "align": "left",
                    "sortable": True,
                    ":sort": NATURAL_ORDER,
                    "classes": classes,
                    "headerClasses": classes,
                }
            )
        table = ui.table(
            rows=[], columns=columns, row_key="key", pagination=50, on_select=refresh,
            selection="multiple" if self._spec.actions else None,
        )  # fmt: skip
        table.props('flat dense wrap-cells no-data-label="No row matches." :rows-per-page-options="[50]"')
        table.add_slot("body-cell", CELL)
        checkbox = '<q-checkbox dense size="sm" v-model="props.selected" :aria-label="{}" />'
        table.add_slot("header-selection", checkbox.format("'Select all rows on this page'"))
        table.add_slot("body-selection", checkbox.format("'Select ' + props.row.Name"))
        return table.on(
            "rowClick", lambda event: self.select(*event.args), js_handler="(_, row) => emit(row.kind, row.name)"
        )

    def update(self, lab: LiveLab) -> None:
        everything = self._spec.rows(lab)
        self._hide_empty_columns(everything)
        states = Counter(str(row["State"]) for row in everything)
        if self._state.value != ALL_STATES:
            states[self._state.value] += 0  # the chosen filter stays, even if no row matches it any longer
        options = {ALL_STATES: ALL_STATES} | {state: f"{state} ({number})" for state, number in sorted(states.items())}
        if options != self._state.options:
            self._state.set_options(options)
        words = (self._text.value or "").lower().split()
        matches = [
            row for row in everything if self._state.value in (ALL_STATES, row["State"]) and self._has(row, words)
        ]
        shown = [{**row, "url": url_of(str(row["kind"]), str(row["name"]))} for row in matches[:MAX_ROWS]]
        if shown != self._table.rows:
            self._table.rows = shown
        total = event_count(lab) if self._is_events else len(everything)
        rest = "; search to see the others" if len(matches) > MAX_ROWS else ""
        self._count.set_text(f"Showing {len(shown):,} of {total:,}{rest}")
        if self._spec.polled and lab.snapshot_us:
            self._polled.set_text(f"{self._spec.polled} were read at {time_of_day(lab.snapshot_us)} {ZONE}.")
        self._show_related(lab, everything)
        self._show_commands(lab, shown)
        self._select_wanted(lab)

    def _hide_empty_columns(self, everything: list[Row]) -> None:
        columns = self._spec.columns
        visible = [name for name in columns if name not in HIDDEN_IF_EMPTY or any(row[name] for row in everything)]
        if self._table.props.get("visible-columns") != visible:
            self._table.props["visible-columns"] = visible
        optional = set(visible).difference(self._spec.essential)
        self._narrow_note.set_text(f"{len(optional)} more columns are in each row's details.")

    def _has(self, row: Row, words: list[str]) -> bool:
        text = " ".join(str(row[column]) for column in self._spec.columns).lower() if words else ""
        return all(word in text for word in words)

    def _items(self, lab: LiveLab) -> list[tuple[str, str]]:
        """Return the items whose URL belongs to this page."""
        return [item for item in lab_items(lab) if url_of(*item).startswith(f"{self._path}/")]

    def _show_related(self, lab: LiveLab, listed: list[Row]) -> None:
        """Show a button for each item of this page that has no row, such as a site or the array."""
        keys = {row["key"] for row in listed}
        related = [item for item in self._items(lab) if " ".join(item) not in keys]
        if related != self._shown_related:
            self._shown_related = related
            with self._related.clear():
                for item in related:
                    button(title(*item), partial(self.select, *item))

    def _select_wanted(self, lab: LiveLab) -> None:
        """Select the item in the URL as soon as it is known."""
        if not self._wanted:
            return
        named = (
            item
            for item in self._items(lab)
            if unquote(url_of(*item)).lower() == f"{self._path}/{self._wanted}".lower()
        )
        item = ("event", self._wanted) if self._is_events else next(named, None)
        self._missing.set_text("" if item else f"{lab.definition.name} has nothing named {self._wanted} on this page.")
        if item is not None:
            self.select(*item)

    def selected(self, item: tuple[str, str] | None) -> None:
        self._wanted = ""
        self._missing.set_text("")
        ui.navigate.history.replace(url_of(*item) if item else self._path)

    def _show_commands(self, lab: LiveLab, shown: list[Row]) -> None:
        """Show the actions for the selected rows. Rows that the filter hides are not acted on."""
        keys = {row["key"] for row in self._table.selected}
        chosen = [row for row in shown if row["key"] in keys]
        offered = {
            label: [
                row_command
                for row in chosen
                if (row_command := command(lab, str(row["kind"]), str(row["name"]), label))
            ]
            for label in self._spec.actions
        }
        if (len(chosen), offered) == self._shown_commands:
            return
        self._shown_commands = len(chosen), offered
        with self._bar.clear():
            for label, commands in offered.items() if chosen else ():
                self._bulk_button(label, commands, len(chosen))

    def _bulk_button(self, label: str, commands: list[Command], selected: int) -> None:
        possible = [command for command in commands if not command.refusal]
        kind = "danger" if any(command.destructive for command in commands) else ""
        with ui.element("div"):
            text = f"{label} ({len(possible)} of {selected})"
            permission.enable(button(text, partial(self.results.run, possible), kind=kind), bool(possible))
            if possible:
                more = f" and {len(possible) - 1} more" if len(possible) > 1 else ""
                note = f"<code>{html.escape(possible[0].text)}</code>{more}"
            else:
                note = html.escape(commands[0].refusal if commands else "It does not apply to these rows.")
            ui.html(note, sanitize=False).classes("dim")


def add(monitor: LabMonitor) -> None:
    """Register the pages, and a URL for each of their items."""
    for path in TABLES:
        _add_table(monitor, path)


def _add_table(monitor: LabMonitor, path: str) -> None:
    def table(name: str = "") -> None:
        with frame(monitor, path) as toolbar:
            TablePage(monitor, toolbar, path, name)

    for route in (path, path + "/{name:path}"):
        ui.page(route, title=NAVIGATION["Cluster"][path])(table)
