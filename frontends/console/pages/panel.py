"""The details of the selected item: its state, the reasons for it, and its actions."""

import html
import itertools
from collections.abc import Iterable
from functools import partial
from typing import Final
from urllib.parse import urlencode

from nicegui import ui

from analysis.assess.result import FailureKind
from frontends.api.live.monitor import LiveLab
from frontends.console.pages import permission, vm_forms
from frontends.console.pages.results import ResultBox
from frontends.console.pages.widgets import button, card
from frontends.console.state import rows
from frontends.console.state.clock import ZONE, time_of_day
from frontends.console.state.commands import Command, commands_for, move_targets
from frontends.console.state.disks import disk_sections
from frontends.console.state.events import newest_events
from frontends.console.state.items import (
    STOPPED,
    compose_services,
    describe,
    lab_items,
    locate,
    node_state,
    url_of,
    whole_scene,
)
from model.formats.wording import format_seconds
from model.history.brief import with_node_names
from model.history.events import ClusterEvent
from orchestrator.observe.why import causes, explanation

MAX_STEPS: Final = 60
MAX_NODE_EVENTS: Final = 4
BEST_NODE: Final = "Best possible node"
_ROWS: Final = {
    "node": rows.node_rows,
    "group": rows.group_rows,
    "lun": rows.lun_rows,
    "process": rows.network_rows,
    "network": rows.network_rows,
}
_FAILURES: Final = {"node": FailureKind.HOST, "site": FailureKind.SITE, "rack": FailureKind.RACK}
_HIDDEN: Final = frozenset({"key", "kind", "name", "tone", "Name"})


class CommandRow:
    """A button, followed by its `hvc` command. It is hidden while the command is not possible."""

    def __init__(self, command: Command, results: ResultBox, targets: list[str]) -> None:
        self._command = command
        with ui.element("div").classes("command") as self._row:
            self._target = None
            if command.label == "Move":
                self._target = ui.select([BEST_NODE], label="Move to", value=BEST_NODE, on_change=self._show)
                self._target.props("dense outlined options-dense")
            kind = "danger" if command.destructive else ""
            self._button = button(command.label, partial(self._run, results), kind=kind)
            self._note = ui.html(sanitize=False)
        self.update(command, targets)

    def update(self, command: Command, targets: list[str]) -> None:
        """Show the current form of the command. `targets` are the nodes to which a move is possible."""
        self._command = command
        if self._target is not None and self._target.options != [BEST_NODE, *targets]:
            chosen = self._target.value
            self._target.set_options([BEST_NODE, *targets], value=chosen if chosen in targets else BEST_NODE)
        self._show()

    async def _run(self, results: ResultBox) -> None:
        command = self._chosen()
        if not command.warning or await _confirm(command):
            await results.run([command])

    def _chosen(self) -> Command:
        target = BEST_NODE if self._target is None else self._target.value
        return self._command if target in (BEST_NODE, None) else self._command.to(target)

    def _show(self) -> None:
        command = self._chosen()
        self._row.set_visibility(not command.refusal)
        permission.enable(self._button, not command.refusal)
        reason = permission.REASON if permission.is_read_only() else ""
        text = " ".join(f"<span>{html.escape(argument)}</span>" for argument in command.text.split())
        self._note.set_content(f'<span class="dim">{reason}</span>' if reason else f"<code>{text}</code>")


async def _confirm(command: Command) -> bool:
    """Show a command's warning in a dialog, and return True if the visitor accepts it."""
    with ui.context.client.content, ui.dialog() as dialog, ui.element("div"), card(f"{command.label}?"):
        dialog.props["aria-label"] = command.label
        ui.html(f"<p>{html.escape(command.warning)}</p><p><code>{html.escape(command.text)}</code></p>", sanitize=False)
        with ui.element("div").classes("buttons"):
            button("Cancel", dialog.close).props("autofocus")
            button(command.label, lambda: dialog.submit(True), kind="danger")
    accepted = bool(await dialog)
    dialog.delete()
    return accepted


class Panel:
    """The details of one item. They are updated in place, so that a focused button keeps the focus."""

    def __init__(self, lab: LiveLab, kind: str, name: str) -> None:
        self._lab, self._kind, self._name = lab, kind, name
        self.item = (kind, name)
        self._explained: object = None
        self._facts = ui.html(sanitize=False)
        level, _ = locate(lab, kind, name)
        self._what_if: ui.link | None = None
        if (failure := _FAILURES.get(kind)) and level is lab:
            self._what_if = ui.link("What if it fails?", f"/what-if?{urlencode({'failure': f'{failure} {name}'})}")
        if kind == "group":
            self._edit = button(
                "Set priority and owners", lambda: vm_forms.set_policy(*locate(lab, kind, name), self._results)
            )
            permission.enable(self._edit.classes("q-mt-sm"))
        self._why = ui.html(sanitize=False)
        self._actions = ui.element("div")
        with ui.element("details").classes("impossible dim"):
            ui.html("Not possible now", sanitize=False, tag="summary")
            self._impossible = ui.html(sanitize=False)
        if kind == "node" and node_state(level.scene["nodes"][name]) == "Up":
            self._why.move()  # to the end, so that the events of a fault do not push the buttons away
        self._rows: dict[str, CommandRow] = {}
        self._results = ResultBox()
        self.update()

    def update(self) -> None:
        """Show the item's current state."""
        lab, kind, name = self._lab, self._kind, self._name
        if kind == "event":
            self._facts.set_content(self._event())
            return
        if (kind, name) not in lab_items(lab):
            return  # its guest cluster has stopped, or the array does not reply
        level, own_name = locate(lab, kind, name)
        scene = level.scene if kind == "node" else whole_scene(lab)
        row = next((row for row in _ROWS[kind](lab) if row["key"] == f"{kind} {name}"), {}) if kind in _ROWS else {}
        if kind == "group":
            row |= rows.policy_values(level, own_name)
        elif kind in ("process", "witness"):
            row["Compose service"] = compose_services(lab).get(name, "")
        values = ((key, value) for key, value in row.items() if key not in _HIDDEN and not key.endswith(rows.ORDER))
        facts = f"<p>{html.escape(describe(kind, name, scene))}</p>{_properties(values)}"
        sections = dict(disk_sections(level, kind, own_name))
        if kind == "group":
            sections["Resources"] = rows.resource_lines(level, own_name)
        for heading, lines in sections.items():
            items = "".join(f"<li>{html.escape(line)}</li>" for line in lines)
            facts += items and f'<h3>{heading}</h3><ul style="overflow-wrap: anywhere">{items}</ul>'
        self._facts.set_content(facts)
        owner = ""
        if kind == "group":
            group = scene["groups"][name]
            owner = group["owner"]
            self._edit.set_visibility(level.scene["cluster"]["quorum"] and group["clustered"])
            if group != self._explained:  # an explanation reads the whole log
                self._explained = dict(group)
                self._why.set_content(f"<h3>Why</h3>{self._explain_group()}")
        elif kind == "node":
            self._why.set_content(self._node_events(level))
            if self._what_if is not None:
                self._what_if.set_visibility(scene["nodes"][name]["process"] not in STOPPED)
        elif kind == "lun":
            owner = scene["luns"][name]["coordinator"]
            self._why.set_content(self._registrations())
        self._show_commands(move_targets(level.scene, owner))

    def _show_commands(self, targets: list[str]) -> None:
        sections = commands_for(self._lab, self._kind, self._name)
        commands = [*itertools.chain(*sections.values())]
        self._impossible.set_content(_properties((command.label, command.refusal) for command in commands))
        if [*self._rows] == [command.label for command in commands]:
            for command in commands:
                self._rows[command.label].update(command, targets)
            return
        self._rows = {}
        with self._actions.clear():
            for heading, section in sections.items():
                with ui.element("div").classes("actions"):
                    ui.html(heading, sanitize=False, tag="h3")
                    self._rows |= {command.label: CommandRow(command, self._results, targets) for command in section}

    def _message(self, text: str) -> str:
        """Return a recorded text as HTML, with node names."""
        return html.escape(with_node_names(text, self._lab.definition))

    def _line(self, event: ClusterEvent) -> str:
        link = f'<a href="{url_of("event", event.name)}">{time_of_day(event.fact.wall_us)}</a>'
        return f"<li>{link} {self._message(event.text)}</li>"

    def _node_events(self, level: LiveLab) -> str:
        node = level.scene["nodes"][self._name]["id"]
        events = (
            event
            for event in reversed(level.event_list().events)
            if not {"group", "route"} & event.fact.about.keys()
            and node == (event.fact.number("peer") or event.fact.number("node") or event.fact.node)
        )
        lines = "".join(map(self._line, itertools.islice(events, MAX_NODE_EVENTS)))
        return lines and f"<h3>Latest events ({ZONE})</h3><ul>{lines}</ul>"

    def _registrations(self) -> str:
        luns = (self._lab.status or {"luns": None})["luns"]
        if luns is None:
            return "<h3>Registered keys</h3><p>The array is not responding.</p>"
        keys = [key for lun in luns if str(lun["lun"]) == self._name for key in lun["registrations"]]
        values = _properties((f"{key['node']}, path {key['path']}", key["meaning"]) for key in keys)
        return f"<h3>Registered keys</h3>{values if keys else '<p>None.</p>'}"

    def _event(self) -> str:
        event = next((event for event in newest_events(self._lab) if event.name == self._name), None)
        if event is None:
            return "<p>The console no longer keeps this event. See <code>hvc log</code>.</p>"
        definition = event.definition
        reports = _properties(
            (
                definition.node_name(fact.node) if fact.node else event.source,
                with_node_names(fact.reason, definition),
            )
            for fact in event.reports
        )
        time = ("Time", f"{time_of_day(event.fact.wall_us)} {ZONE}")
        values = _properties([time, ("Level", event.level), ("Event ID", event.fact.event_id or "none")])
        return f"<p>{html.escape(event.counted_headline)}.</p>{values}<h3>Reported by</h3>{reports}"

    def _explain_group(self) -> str:
        lab, name = locate(self._lab, "group", self._name)
        account = causes.explain([fact for fact in lab.fact_log.facts if fact.node], lab.definition, name)
        if account is None:
            if lab.fact_log.dropped > 0:
                return "<p>It was placed before the oldest fact that the console keeps.</p>"
            return "<p>No placement has been recorded yet.</p>"
        steps = "".join(
            f"<li><b>+{format_seconds(max(0, step.fact.wall_us - account.zero_us) / 1e6)}</b> "
            f"{html.escape(lab.definition.node_name(step.fact.node))}: "
            f"{self._message(step.fact.reason)}</li>"
            for step in account.steps[:MAX_STEPS]
        )
        if more := len(account.steps[MAX_STEPS:]):
            steps += f"<li>{more} more: see <code>hvc why</code></li>"
        sentence = html.escape(explanation.summary(account, lab.definition))
        summary = f"<summary>Step by step, from {time_of_day(account.zero_us)} {ZONE}</summary>"
        return f"<p>{sentence}</p><details>{summary}<ul>{steps}</ul></details>"


def _properties(values: Iterable[tuple[str, object]]) -> str:
    """Return the names and values as HTML, without those that are empty."""
    pairs = (f"<dt>{html.escape(name)}</dt><dd>{html.escape(str(value))}</dd>" for name, value in values if value != "")
    text = "".join(pairs)
    return text and f"<dl>{text}</dl>"
