"""Widgets and labels that several pages use."""

import html
from collections.abc import Callable, Mapping
from typing import Final

from nicegui import events, ui

from frontends.api.live.scene import Scene, changes
from frontends.console.state.items import as_shown
from frontends.console.state.viewable import Viewable
from model.history.brief import with_node_names
from model.history.facts import FactKind
from model.history.recorded import RecordedFact
from model.status.health import Health
from orchestrator.observe.narration.narrator import FAILOVER_FACTS


def pill(text: str, tone: str) -> str:
    """Return a state label as HTML. `tone` is good, wait, bad or plain; all but the last add a symbol."""
    return f'<span class="pill {tone}">{html.escape(text)}</span>'


def health_pill(health: Health, when: str = "") -> str:
    """Return a cluster's health as HTML. `when` is appended to its name."""
    tone = {Health.HEALTHY: "good", Health.DEGRADED: "wait", Health.DOWN: "bad"}[health]
    return pill(health.value.capitalize() + when, tone)


def replayed_health_pill(health: Health, when: str = "") -> str:
    """Return `health_pill` for a past or simulated moment, at which no request was sent to the VMs."""
    return health_pill(health, f"{when} (clients not checked)" if health is Health.HEALTHY else when)


def button(label: str, on_click: Callable[[], object] | None = None, *, kind: str = "") -> ui.button:
    """Return a button in the console's style. `kind` is "primary", "danger" (for destructive actions) or ""."""
    return ui.button(label, on_click=on_click, color=None).props("unelevated dense no-caps").classes(f"btn {kind}")


def card(title: str, note: str = "") -> ui.element:
    """Return a panel with a heading, to be used as a context manager. `note` follows the heading in grey."""
    with ui.element("section").classes("panel") as section:
        section.props["aria-label"] = title
        after = f'<span class="dim">{html.escape(note)}</span>' if note else ""
        ui.html(f"<h2>{html.escape(title)}</h2>{after}", sanitize=False).classes("panel-head")
    return section


def is_notable(fact: RecordedFact) -> bool:
    """Return True if a fact is of interest to an administrator, rather than an internal detail."""
    return fact.kind in FAILOVER_FACTS or fact.kind not in FactKind.__members__


def fact_html(fact: RecordedFact, lab: Viewable) -> str:
    """Return a fact's node and message as HTML."""
    kind = FactKind.__members__.get(fact.kind)
    emulated = kind is not None and kind.meaning in fact.line  # false for lines of a real cluster's log
    text = with_node_names(f"{kind.meaning}: {fact.reason}" if kind and emulated else fact.reason, lab.definition)
    group = f"{fact.about['group']}: " if "group" in fact.about and emulated else ""
    source = lab.definition.node_name(fact.node) if fact.node else "lab"
    return html.escape(f"{source}: {group}{text}")


class Topology(ui.element, component="topology.js"):
    """The cluster diagram. Clicking an item calls `on_pick` with its kind and name.

    The kinds are node, group, lun, site, rack, witness, network (a VM network) and process (san, bus-A, ...). The
    diagram adapts to the width of its parent. With many hosts or VMs, it draws each VM as a square.
    `services` has the compose service of each process.
    """

    def __init__(
        self, scene: Scene, on_pick: Callable[[str, str], None], services: Mapping[str, str] | None = None
    ) -> None:
        super().__init__()
        self._props.update(services=dict(services or {}), moved={})
        self._before = as_shown(scene)
        self._props["scene"] = self._before

        def pick(event: events.GenericEventArguments) -> None:
            on_pick(str(event.args["kind"]), str(event.args["name"]))

        self.on("pick", pick)

    def show(self, scene: Scene) -> None:
        """Send the changes since the previous scene to the browser."""
        before, self._before = self._before, as_shown(scene)
        if parts := changes(before, self._before):
            self.run_method("change", parts)

    def mark_moved(self, sources: dict[str, str]) -> None:
        """Mark the VMs that have just moved. `sources` has the previous host of each."""
        if sources != self._props["moved"]:
            self._props["moved"] = sources

    def choose(self, item: str) -> None:
        """Highlight an item, given as "kind name"."""
        self.run_method("choose", item)


VERSIONS: Final = {
    "ws2008r2": "Windows Server 2008 R2",
    "ws2012": "Windows Server 2012",
    "ws2012r2": "Windows Server 2012 R2",
    "ws2016": "Windows Server 2016",
    "ws2019": "Windows Server 2019",
    "ws2022": "Windows Server 2022",
    "ws2025": "Windows Server 2025",
}
