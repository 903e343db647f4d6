"""The overview: notices about what is wrong, key figures, the clients' requests, the topology and recent events."""

import html
import time
from functools import partial
from typing import Final
from urllib.parse import urlencode

from nicegui import ui

from frontends.api.live.monitor import LabMonitor, LiveLab
from frontends.api.live.scene import Scene
from frontends.console.pages import permission
from frontends.console.pages.chaos import WriteCheck
from frontends.console.pages.cluster_page import ClusterPage
from frontends.console.pages.frame import frame, preview
from frontends.console.pages.strips import ClientStrips
from frontends.console.pages.widgets import Topology, button, card, pill
from frontends.console.state.clients import LiveClients
from frontends.console.state.clock import ZONE, on_windows, time_of_day
from frontends.console.state.events import event_count, newest_events
from frontends.console.state.items import (
    ACTIVE,
    compose_services,
    group_state,
    last_moves,
    locate,
    node_state,
    shown_name,
    tone_of,
    url_of,
    votes_present,
    whole_scene,
)
from frontends.console.state.notices import Notice, notices
from model.formats.counts import count
from model.formats.wording import format_seconds
from model.history.events import SAME_EVENT_US, ClusterEvent

MAX_NOTICES: Final = 3
MAX_EVENTS: Final = 8
MAX_STRIPS: Final = 4
JUST_MOVED_US: Final = 300_000_000


class Countdown(ui.element, component="countdown.js"):
    """The time that is left of a wait. It is empty if there is no wait."""

    def __init__(self) -> None:
        super().__init__()
        self._until_us = 0
        self._props.update(seconds=0)

    def end_at(self, until_us: int) -> None:
        """Set the end of the wait, in microseconds since 1970. 0 means no wait."""
        if until_us != self._until_us:
            self._until_us = until_us
            self._props["seconds"] = until_us / 1e6 - time.time()


class Overview(ClusterPage):
    """The overview in one browser. `item` is the item to select first, as "kind name"."""

    def __init__(self, monitor: LabMonitor, clients: LiveClients, toolbar: ui.element, item: str) -> None:
        self._monitor = monitor
        self._clients = clients
        self._wanted = item
        super().__init__(monitor, toolbar)
        if monitor.lab is not None:
            banners = "".join(
                f'<div class="banner {notice.tone}"><div>{self._notice_html(notice)}</div></div>'
                for notice in self._notices[:MAX_NOTICES]
            )
            preview(monitor.lab, "/", f'{banners}<div class="tiles">{self._tiles.content}</div>')

    def build(self, lab: LiveLab) -> None:
        self._notices: list[Notice] = []
        self._countdowns: list[Countdown] = []
        self._banners = ui.element("section").classes("stack notices").props('aria-label="Notices"')
        self._tiles = ui.html(sanitize=False).classes("tiles")
        with ClientStrips(self._clients, limit=MAX_STRIPS).card:
            WriteCheck(self._monitor)
        with card("Topology", "Select an item to see its path to the disk and its actions."):
            self._topology = Topology(whole_scene(lab), self.select, compose_services(lab))
        with card("Recent events", f"Times in {ZONE}"):
            self._events = ui.html(sanitize=False)
        kind, _, name = self._wanted.partition(" ")
        self._wanted = ""  # a later build must keep the visitor's own selection
        self.select(kind, name)

    def update(self, lab: LiveLab) -> None:
        self._topology.show(whole_scene(lab))
        since_us = time.time_ns() // 1000 - JUST_MOVED_US
        self._topology.mark_moved({vm: move.source for vm, move in last_moves(lab).items() if move.at_us > since_us})
        self._show_notices(notices(lab))
        self._tiles.set_content(tiles(lab))
        self._events.set_content(recent_events(lab))

    def selected(self, item: tuple[str, str] | None) -> None:
        self._topology.choose(" ".join(item or ()))
        ui.navigate.history.replace(f"/?{urlencode({'item': ' '.join(item)})}" if item else "/")

    def _show_notices(self, current: list[Notice]) -> None:
        """Redraw the notices only if their text has changed, because a click during a redraw would be lost."""
        changed, self._notices = current != self._notices, current
        if changed:
            with self._banners.clear():
                self._countdowns = [self._banner(notice) for notice in current[:MAX_NOTICES]]
                if rest := current[MAX_NOTICES:]:
                    headlines = " ".join(notice.headline.rstrip(":.") + "." for notice in rest)
                    ui.label(f"{count(len(rest), 'more notice')}: {headlines}").classes("banner")
        for notice, countdown in zip(current, self._countdowns, strict=False):
            countdown.end_at(notice.until_us)

    def _notice_html(self, notice: Notice) -> str:
        return f"<b>{html.escape(notice.headline)}</b> {html.escape(notice.text)} "

    def _banner(self, notice: Notice) -> Countdown:
        """Draw a notice, and return its countdown."""
        with ui.element("div").classes(f"banner {notice.tone}"):
            with ui.element("div"):
                ui.html(self._notice_html(notice), sanitize=False, tag="span").props("role=status")
                countdown = Countdown()
            with ui.element("div").classes("buttons"):
                if notice.item is not None:
                    button("Why?", partial(self.select, *notice.item))
                if notice.commands:
                    remedy = button(notice.remedy, partial(self.results.run, notice.commands), kind="primary")
                    permission.enable(remedy)
                    remedy.tooltip("; ".join(command.text for command in notice.commands))
        return countdown


def tiles(lab: LiveLab) -> str:
    """Return the key figures as HTML."""
    scene = lab.scene
    cluster = scene["cluster"]
    nodes = [node_state(node) for node in scene["nodes"].values() if node["state"] != "Evicted"]
    groups = scene["groups"]
    online = {name for name, group in groups.items() if group_state(group, scene) == "Online"}
    if lab.snapshot is not None:
        online.difference_update(lab.snapshot.client_errors)  # as `hvc status` counts them
    noun = "VMs and roles" if any(group["kind"] == "role" for group in scene["groups"].values()) else "VMs"
    votes = f"{votes_present(scene)} of {count(cluster['votes'], 'vote')}"
    quorum = f"{'Forced quorum' if cluster['forced'] else 'Quorum'} (needs {cluster['needed']})"
    vm, took_s = latest_failover(lab)
    figures = {
        "Nodes up": ("/nodes", f"{sum(state in ACTIVE for state in nodes)} of {len(nodes)}"),
        f"{noun} online": ("/vms", f"{len(online):,} of {len(groups):,}"),
        quorum: ("/quorum", votes if cluster["quorum"] else _without_quorum(lab)),
        f"Failover of {vm}" if vm else "Latest failover": ("/timeline", format_seconds(took_s) if vm else "None"),
    }
    notes = {"/quorum": _voters(scene) if cluster["quorum"] else ""}
    if vm:
        level, _ = locate(lab, "group", vm)
        scaled = on_windows(took_s, level.definition.properties.time_scale)
        notes["/timeline"] = "; ".join(filter(None, (scaled, "from the logs, so a client can wait longer")))
    if cluster["bare"]:
        figures = {
            "Hosts up": ("/nodes", f"{nodes.count('Bare')} of {len(nodes)}"),
            "VMs online": figures[f"{noun} online"],
            "Cluster": ("/nodes", "None"),
        }
    return "".join(
        f'<a class="panel tile" href="{link}"><span class="dim">{html.escape(name)}</span> '
        f'<span class="big">{value}</span> <small class="dim">{notes.get(link, "")}</small></a>'
        for name, (link, value) in figures.items()
    )


def _voters(scene: Scene) -> str:
    """Say who has the votes, because dynamic quorum can leave all votes present while a node is down."""
    text = f"voters: {count(sum(node['vote'] for node in scene['nodes'].values()), 'node')}"
    if scene["cluster"]["witness_vote"]:
        text += " and the witness"
    return text


def _without_quorum(lab: LiveLab) -> str:
    """Return the text for a scene that has no leader."""
    return "Electing a leader" if lab.snapshot is not None and lab.snapshot.quorum else "Lost"


def latest_failover(lab: LiveLab) -> tuple[str, float]:
    """Return the VM or role that most recently recovered from a failover, or "", and the seconds it was down."""
    ended = [(0, "", 0)]
    for level in (lab, *lab.nested.values()):
        outages = level.fact_log.outages
        name, at_us = outages.latest_failover or ("", 0)
        if name and at_us >= level.complete_since_us and (outage := outages.rows[name].outage_at(at_us)) is not None:
            ended.append((outage.start_us + outage.length_us, shown_name(lab, level, name), outage.length_us))
    _, name, took_us = max(ended)
    return name, took_us / 1e6


def recent_events(lab: LiveLab) -> str:
    """Return the latest events as an HTML table. Of a burst of similar events, only the last is listed."""
    bursts: list[list[ClusterEvent]] = []
    for event in newest_events(lab):
        alike = (burst for burst in bursts if _burst_key(burst[0]) == _burst_key(event))
        burst = next((entry for entry in alike if entry[-1].fact.wall_us - event.fact.wall_us < SAME_EVENT_US), None)
        if burst is not None:
            burst.append(event)
        elif len(bursts) < MAX_EVENTS:
            bursts.append([event])
        else:
            break
    rows = "".join(_event_row(lab, event, len(others)) for event, *others in bursts)
    earlier = event_count(lab) - sum(map(len, bursts))
    link = f'<a href="/events">{count(earlier, "earlier event") if earlier else "All events"}</a>'
    return f'<table class="plain recent">{rows}</table>{link}'


def _burst_key(event: ClusterEvent) -> tuple[str, str, str]:
    """Return what similar events share. It includes the cluster, so that a guest's event never hides a host's."""
    return event.definition.name, event.fact.kind, event.level


def _event_row(lab: LiveLab, event: ClusterEvent, similar: int) -> str:
    more = f" (and {similar} more like it)" if similar else ""
    reason = html.escape(event.reason and f": {event.reason}")
    cells = (
        f'<a href="{url_of("event", event.name)}">{time_of_day(event.fact.wall_us)}</a>',
        pill(event.level.replace("Information", "Info"), tone_of(event.level)),
        f'{html.escape(event.place(lab.definition) + event.counted_headline)}{more}<span class="dim">{reason}</span>',
        f"event {event.fact.event_id}" if event.fact.event_id else "",
        html.escape(event.source),
    )
    return f"<tr><td>{'</td><td>'.join(cells)}</td></tr>"


def add(monitor: LabMonitor, clients: LiveClients) -> None:
    """Register the page."""

    @ui.page("/", title="hvcluster")
    def overview(item: str = "") -> None:
        with frame(monitor, "/") as toolbar:
            Overview(monitor, clients, toolbar, item)
