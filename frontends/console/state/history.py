"""Turns a cluster's facts into timeline rows, and groups the changes in those rows into incidents."""

import itertools
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final
from weakref import WeakKeyDictionary

from frontends.api.live.playback import FactHistory, Playback
from frontends.api.live.scene import SceneNode
from frontends.console.state.items import link_titles
from model.cluster.vocabulary import US_PER_S
from model.formats.counts import count
from model.history.bars import BarState, DownPhase, TimelineRow
from model.history.outages import GroupStateChange
from model.history.recorded import PROCESS, RecordedFact

QUIET_S: Final = 30
"""An incident ends after this many seconds of Windows time without a change, unless the cluster is still reacting."""
MAX_NAMES: Final = 2
"""The number of objects that the title of an incident names."""
_AT_REST: Final = (None, DownPhase.WAITING, DownPhase.FAILED, DownPhase.OFFLINE)
_NODE_TONES: Final = {
    "Up": "good",
    "Paused": "move",
    "Joining": "wait",
    "Isolated": "wait",
    "Evicted": "plain",
    "Bare": "plain",
}
_NODE_VERBS: Final = {
    "Down": "left the cluster",
    "Isolated": "isolated",
    "Paused": "paused",
    "Evicted": "evicted",
    "Bare": "",
    "Quarantined": "quarantined",
}
_PROCESS_VERBS: Final = {"dead": "stopped", "frozen": "froze", "unreachable": "stopped responding"}
_SUPERSEDED_BY: Final = {"lost a link": ("isolated", "left the cluster"), "isolated": ("stopped", "froze")}
"""For a verb in a title, the later verbs that describe the same event better."""


@dataclass(slots=True, eq=False)
class TimelineIncident:
    """A burst of changes. `rows` holds the keys of the rows that changed, and `events` what happened to each first."""

    number: int
    start_us: int
    end_us: int
    rows: set[str] = field(default_factory=set)
    events: dict[tuple[str, str], str] = field(default_factory=dict)

    @property
    def title(self) -> str:
        """The first event, such as "HV-1 stopped". Events of VMs and of the quorum count only if there is no other."""
        for kinds in (("node", "service"), ("group",), ("cluster",)):
            events = [(name, verb) for (kind, name), verb in self.events.items() if kind in kinds]
            if events:
                names = [name for name, verb in events if verb == events[0][1]]
                more = f" and {len(names) - 1} more" if len(names) > MAX_NAMES else ""
                return f"{names[0] + more if more else ' and '.join(names)} {events[0][1]}"
        return ""


class StateHistory:
    """The rows and incidents of one fact log. Use `history_of` to get the current one."""

    def __init__(self, fact_log: FactHistory) -> None:
        definition = fact_log.definition
        self.seen = self._dropped = fact_log.dropped
        """The number of facts that have been processed or skipped."""
        self.incidents: list[TimelineIncident] = []
        self.removed_us = 0
        """When a VM or role was last removed or renamed. The rows lack its past."""
        self._playback = Playback(definition)
        self._playback.replace_scene(fact_log.after(0))
        self._names: dict[int, str] = {node.id: node.name for node in definition.nodes}
        self._quiet_us = int(QUIET_S * definition.properties.time_scale * US_PER_S)
        self._counts_votes = definition.id != "logs"  # the logs of a real cluster do not show every voter
        self._numbers = itertools.count(1)
        self._first_us = self._active_us = 0
        self._reacting: set[str] = set()
        buses = {f"bus-{network.bus}": network.title for network in definition.cluster_networks}
        self._services = {"san": "SAN array", **buses, "witness": "Witness"}
        rows = [
            TimelineRow("cluster", "Quorum"),
            *(TimelineRow("service", name) for name in self._services.values()),
            *(TimelineRow("node", node.name) for node in definition.nodes),
            *fact_log.outages.rows.values(),
        ]
        self.rows = {row.key: row for row in rows}

    def update(self, fact_log: FactHistory) -> None:
        """Process the new facts, and forget the bars and incidents that are older than every retained fact."""
        for fact, changes in fact_log.changes_since(self.seen):
            if self.seen and not self._first_us:
                self._update_rows(fact.wall_us, self._playback.scene["nodes"], ())
            self._first_us = self._first_us or fact.wall_us
            self._apply(fact, changes)
        self.seen = fact_log.total
        if self._dropped != fact_log.dropped:
            self._dropped, oldest_us = fact_log.dropped, fact_log.facts[0].wall_us
            self.incidents = [incident for incident in self.incidents if incident.end_us >= oldest_us]
            for row in self.rows.values():
                del row.bars[: row.index_at(oldest_us)]

    def is_unresolved(self, incident: TimelineIncident) -> bool:
        """Return True if the cluster is still reacting to an incident."""
        return incident is self.incidents[-1] and bool(self._reacting)

    def _apply(self, fact: RecordedFact, changes: Iterable[GroupStateChange]) -> None:
        me, peer = self._names.get(fact.node, ""), self._names.get(fact.number("peer"), "")
        process = fact.about["process"] if fact.kind == PROCESS else ""
        self._playback.apply(fact)
        if fact.kind == "GROUP_REMOVED":
            self.removed_us = fact.wall_us
        if process in self._services:
            self._update_service(process, fact.about["state"], fact.wall_us)
        elif fact.kind in ("WITNESS_OFFLINE", "WITNESS_HELD"):
            self._update_service("witness", "running" if fact.kind == "WITNESS_HELD" else "dead", fact.wall_us)
        nodes = () if "group" in fact.about else {me, peer, process} & self._playback.scene["nodes"].keys()
        if fact.kind in ("CLUSTER_CREATED", "CLUSTER_DESTROYED"):
            nodes = set(self._names.values())
        self._update_rows(fact.wall_us, sorted(nodes), changes)

    def _update_service(self, process: str, state: str, at_us: int) -> None:
        row = self.rows[f"service {self._services[process]}"]
        if state == "running":
            self._enter(row.key, at_us, BarState("Up", "good"), "returned")
            return
        if not row.bars:  # the start of a service is not recorded
            row.enter(min(self._first_us, at_us), BarState("Up", "good"))
        self._enter(row.key, at_us, BarState("Down" if state == "dead" else state.capitalize(), "bad"), "failed")

    def _update_rows(self, at_us: int, nodes: Iterable[str], changes: Iterable[GroupStateChange]) -> None:
        scene = self._playback.scene
        for name in nodes:
            self._enter(f"node {name}", at_us, *_node_state(scene["nodes"][name]))
        for change in changes:
            state = change.state
            moves = state.tone == "move" or state.phase is DownPhase.STOP
            verb = "moved" if moves else "started" if state.phase in (None, DownPhase.RESERVATION) else "went down"
            if change.had_served:
                self._add_to_incident(self.rows[f"group {change.group}"], change.at_us, state, verb)
        quorum = self._quorum_state()
        self._enter("cluster Quorum", at_us, quorum, {"bad": "lost", "wait": "changed"}.get(quorum.tone, ""))

    def _quorum_state(self) -> BarState:
        scene = self._playback.scene
        cluster = scene["cluster"]
        if cluster["bare"]:
            return BarState("No cluster", "plain")
        if cluster["quorum"] and cluster["forced"]:
            return BarState("Forced", "wait")
        if cluster["quorum"]:
            votes = f"{count(cluster['votes'], 'vote')}, {cluster['needed']} needed"
            return BarState(votes if self._counts_votes else "Held", "good")
        members = any(_node_state(view)[0].label.startswith(("Up", "Paused")) for view in scene["nodes"].values())
        return BarState("No leader", "wait") if members else BarState("No quorum", "bad")

    def _enter(self, key: str, at_us: int, state: BarState, verb: str) -> None:
        row = self.rows[key]
        was_ready = row.ready_us is not None
        if row.enter(at_us, state) and was_ready:
            self._add_to_incident(row, at_us, state, verb)

    def _add_to_incident(self, row: TimelineRow, at_us: int, state: BarState, verb: str) -> None:
        """Record a change. `verb` describes it for a title; without one, the change starts no incident."""
        if not (self.incidents and (self._reacting or at_us - self._active_us < self._quiet_us)):
            if not verb:
                return
            self.incidents.append(TimelineIncident(next(self._numbers), at_us, at_us))
        incident = self.incidents[-1]
        incident.start_us, incident.end_us = min(incident.start_us, at_us), max(incident.end_us, at_us)
        incident.rows.add(row.key)
        if verb or self._reacting:  # routine changes of the votes do not keep an incident open
            self._active_us = incident.end_us
        earlier = incident.events.get((row.kind, row.name))
        if verb and (earlier is None or verb in _SUPERSEDED_BY.get(earlier, ())):
            incident.events[row.kind, row.name] = verb
        reacting = state.phase not in _AT_REST or state.label.startswith(("Isolated", "Unmonitored", "migrating"))
        (self._reacting.add if reacting else self._reacting.discard)(row.key)


def _node_state(view: SceneNode) -> tuple[BarState, str]:
    """Return a node's state, and a verb for entering it."""
    state, process = view["state"], view["process"]
    if process in _PROCESS_VERBS and state in ("Up", "Paused"):
        return BarState(f"{process.capitalize()}, not detected yet", "bad"), _PROCESS_VERBS[process]
    if process in _PROCESS_VERBS and state == "Bare":
        return BarState(process.capitalize(), "bad"), _PROCESS_VERBS[process]
    if view["cut"] and state == "Up":
        return BarState(f"Up, link down: {link_titles(view['cut'])}", "wait"), "lost a link"
    return BarState(state, _NODE_TONES.get(state, "bad")), _NODE_VERBS.get(state, "rejoined")


_HISTORIES: Final[WeakKeyDictionary[FactHistory, StateHistory]] = WeakKeyDictionary()


def history_of(fact_log: FactHistory) -> StateHistory:
    """Return the up-to-date history of a fact log. All pages share it, so each fact is processed once."""
    history = _HISTORIES.get(fact_log)
    if history is None or history.seen < fact_log.dropped:
        history = _HISTORIES[fact_log] = StateHistory(fact_log)
    history.update(fact_log)
    return history
