"""Replays recorded facts to reconstruct the scene at any point in time.

A fact changes only the part of the scene that it describes; nothing is inferred. For example, a killed node records
nothing, so it appears as Down only when another node reports it as down.
"""

import copy
import heapq
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from typing import Final

from frontends.api.live.scene import Scene, empty, is_last_running
from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import NodeId
from model.cluster.votes import majority
from model.history.outages import GroupStateChange, Outages
from model.history.recorded import PROCESS, RecordedFact

KEYFRAME: Final = 2_000
"""The number of facts between saved copies of the scene. Seeking to any point replays at most this many facts."""

LIVE_FACTS: Final = 50_000
"""The number of facts kept for a running lab. They take about 50 MB."""


class Playback:
    """The state of a cluster after the facts applied so far."""

    def __init__(self, definition: ClusterDefinition) -> None:
        self.scene: Scene = empty(definition)
        self._definition = definition
        self._routes_down: dict[str, set[tuple[str, int]]] = defaultdict(set)
        """For each node, the (route, peer) pairs that are down."""
        self._links_down: dict[str, set[str]] = defaultdict(set)
        """For each node, the array paths and VM network links that are down."""
        self._paused: set[str] = set()

    def copy(self) -> Playback:
        """Return an independent copy."""
        return copy.deepcopy(self, {id(self._definition): self._definition})

    def replace_scene(self, scene: Scene) -> None:
        """Replace the scene with one built from a snapshot of the lab.

        A snapshot does not report the links to VM networks, so their states are kept.
        """
        for name, node in scene["nodes"].items():
            node["cut"] += sorted(link for link in self._links_down[name] if link.startswith("network:"))
        self.scene = scene

    def redefine(self, definition: ClusterDefinition, scene: Scene) -> None:
        """Continue with other hosts, VMs or volumes, from a scene that shows them."""
        self._definition = definition
        self.replace_scene(scene)

    def apply(self, fact: RecordedFact) -> None:
        """Update the scene with a fact."""
        handler = _HANDLERS.get(fact.kind)
        if handler is not None:
            handler(self, fact, self._name(fact.node))

    def _name(self, node: int) -> str:
        return self._definition.node_name(NodeId(node)) if node else ""

    def _process_state(self, fact: RecordedFact, _: str) -> None:
        name, state = fact.about.get("process", ""), fact.about.get("state", "")
        if name in self.scene["nodes"]:
            self.scene["nodes"][name]["process"] = state
            if state == "dead":
                self._end_own_isolation(name)
            for survivor in self.scene["nodes"]:
                if is_last_running(self.scene, survivor):
                    self._update_cut_links(survivor)
        else:
            self.scene["processes"][name] = state
        self._check_any_node_left()

    def _check_any_node_left(self) -> None:
        """Mark quorum as lost if no node is left, because there is then no node to record the loss."""
        nodes = self.scene["nodes"].values()
        members = (node for node in nodes if node["state"] not in ("Down", "Joining", "Isolated", "Evicted"))
        if all(node["process"] in ("dead", "unreachable") for node in members):
            self.scene["cluster"].update({"leader": "", "quorum": False})

    def _is_cut_off(self, name: str) -> bool:
        """Return True if a node has reported that all its routes to a running node are down."""
        buses = self._definition.enabled_buses
        running = [node["id"] for node in self.scene["nodes"].values() if node["process"] == "running"]
        return any(self._routes_down[name] >= {(bus, peer) for bus in buses} for peer in running)

    def _end_own_isolation(self, name: str) -> None:
        """Mark an isolated node whose service has ended as down, if there is no leader to do so."""
        if self.scene["nodes"][name]["state"] == "Isolated" and not self.scene["cluster"]["quorum"]:
            self._state(name, "Down")

    # One handler per kind of fact. `me` is the node that recorded it, which may have been removed since.

    def _started(self, fact: RecordedFact, me: str) -> None:
        node = self.scene["nodes"].get(me)
        if node is None:
            return
        node["process"] = "running"
        if fact.number("bare") and not self.scene["cluster"]["quorum"]:
            self._destroyed(fact, me)
        self._end_own_isolation(me)
        if self.scene["cluster"]["bare"] or not self._is_cut_off(me):
            self._routes_down[me].clear()
            if node["state"] == "Down":
                node["state"] = "Bare" if self.scene["cluster"]["bare"] else "Joining"
        for group in self.scene["groups"].values():
            if group["owner"] == me and group["state"] == "Online":  # it ended with the previous incarnation
                group["state"] = "Pending"
        self._links_down[me].clear()
        self._update_cut_links(me)

    def _created(self, fact: RecordedFact, me: str) -> None:
        members = fact.about["members"].split(",")
        for node in self.scene["nodes"].values():
            node["state"] = "Up" if str(node["id"]) in members else "Evicted"
        self._leader_elected(fact, me if str(fact.node) in members else "")
        self._votes(fact, me)

    def _destroyed(self, fact: RecordedFact, _: str) -> None:
        self._paused.clear()
        for node in self.scene["nodes"].values():
            node.update({"state": "Bare" if node["process"] == "running" else "Down", "vote": 0})
        self.scene["cluster"].update({"bare": True, "leader": "", "quorum": False, "witness_holder": ""})

    def _stopped(self, fact: RecordedFact, me: str) -> None:
        node = self.scene["nodes"].get(me)
        if node is not None and node["state"] not in ("Evicted", "Down"):
            # An isolated node stays so until the leader says otherwise.
            is_isolated = fact.kind == "QUORUM_LOST" and (fact.number("isolated") or node["state"] == "Isolated")
            node["state"] = "Isolated" if is_isolated else "Down"
        self._forget_leader(me)
        self._check_any_node_left()

    def _forget_leader(self, me: str) -> None:
        cluster = self.scene["cluster"]
        if cluster["leader"] == me:
            cluster["leader"], cluster["quorum"] = "", False
        if cluster["witness_holder"] == me:
            cluster["witness_holder"] = ""

    def _leader_elected(self, fact: RecordedFact, me: str) -> None:
        self.scene["cluster"].update({"leader": me, "term": fact.number("term"), "quorum": True, "bare": False})

    def _resigned(self, fact: RecordedFact, me: str) -> None:
        if self.scene["cluster"]["leader"] == me:
            self.scene["cluster"].update({"leader": "", "quorum": False})

    def _quorum_held(self, fact: RecordedFact, me: str) -> None:
        self.scene["cluster"].update({"leader": self._name(fact.number("leader")), "quorum": True})
        self._state(me, "Up")

    def _state(self, name: str, state: str) -> None:
        node = self.scene["nodes"].get(name)
        if node is not None:
            node["state"] = "Paused" if state == "Up" and name in self._paused else state

    def _up(self, fact: RecordedFact, _: str) -> None:
        self._state(self._name(fact.number("peer")), "Up")

    def _down(self, fact: RecordedFact, _: str) -> None:
        name = self._name(fact.number("peer"))
        if name in self.scene["nodes"] and self.scene["nodes"][name]["state"] not in ("Evicted", "Quarantined"):
            self._state(name, "Down")
        self._forget_leader(name)

    def _isolated(self, fact: RecordedFact, _: str) -> None:
        self._state(self._name(fact.number("peer")), "Isolated")

    def _quarantined(self, fact: RecordedFact, _: str) -> None:
        self._state(self._name(fact.number("peer")), "Quarantined")

    def _released(self, fact: RecordedFact, _: str) -> None:
        self._state(self._name(fact.number("peer")), "Joining")

    def _evicted(self, fact: RecordedFact, _: str) -> None:
        self._state(self._name(fact.number("peer")), "Evicted")

    def _pause(self, fact: RecordedFact, _: str) -> None:
        name = self._name(fact.number("peer"))
        (self._paused.add if fact.number("paused") else self._paused.discard)(name)
        if name in self.scene["nodes"] and self.scene["nodes"][name]["state"] in ("Up", "Paused"):
            self._state(name, "Up")

    def _votes(self, fact: RecordedFact, _: str) -> None:
        voters = {int(number) for number in fact.about.get("nodes", "").split(",") if number.isdigit()}
        for node in self.scene["nodes"].values():
            node["vote"] = int(node["id"] in voters)
        witness = fact.number("witness")
        votes = len(voters) + witness
        self.scene["cluster"].update({"votes": votes, "needed": majority(votes), "witness_vote": witness})

    def _forced(self, fact: RecordedFact, _: str) -> None:
        self.scene["cluster"]["forced"] = fact.kind == "QUORUM_FORCED"

    def _witness(self, fact: RecordedFact, me: str) -> None:
        cluster = self.scene["cluster"]
        if fact.kind == "WITNESS_HELD":
            cluster["witness_holder"] = me
            self._reserve(cluster["witness_lun"], me)
        elif cluster["witness_holder"] == me:
            cluster["witness_holder"] = ""

    def _reserve(self, lun: int, holder: str) -> None:
        disk = self.scene["luns"].get(str(lun))
        if disk is not None:
            disk["holder"] = holder

    def _formed(self, fact: RecordedFact, _: str) -> None:
        """Mark the groups that were lost with the previous membership. Those that should run are assigned next."""
        for group in self.scene["groups"].values():
            if group["state"] == "Pending":
                group["state"] = "Offline"

    def _assigned(self, fact: RecordedFact, _: str) -> None:
        group = self.scene["groups"].get(fact.about.get("group", ""))
        if group is not None:
            group.update(
                {
                    "owner": self._name(fact.number("owner")),
                    "fencing_token": fact.number("fencing_token"),
                    "state": "Pending",
                    "paused": False,
                    "suspended": False,
                    "note": "",
                    "to": "",
                    "why": fact.reason,
                }
            )

    def _group(self, fact: RecordedFact, state: str) -> None:
        group = self.scene["groups"].get(fact.about.get("group", ""))
        if group is not None and fact.number("fencing_token") in (0, group["fencing_token"]):
            group["state"] = state
            if state == "Failed":
                group["why"] = fact.reason

    def _reported(self, fact: RecordedFact, _: str) -> None:
        if "state" in fact.about:
            self._group(fact, fact.about["state"].capitalize())

    def _online(self, fact: RecordedFact, _: str) -> None:
        self._group(fact, "Online")

    def _ended(self, fact: RecordedFact, me: str) -> None:
        group = self.scene["groups"].get(fact.about.get("group", ""))
        if group is not None and group["owner"] == me:
            self._group(fact, "Offline" if fact.about.get("cause") in ("saved", "shutdown") else "Pending")

    def _failed(self, fact: RecordedFact, _: str) -> None:
        self._group(fact, "Failed")

    def _switch(self, fact: RecordedFact, _: str) -> None:
        node, name = self.scene["nodes"].get(self._name(fact.number("peer"))), fact.about.get("network")
        if node is not None and name and fact.about.get("property") == "switch":
            others = [network for network in node["no_switch"] if network != name]
            node["no_switch"] = others if fact.number("value") else sorted([*others, name])

    def _moved_offline(self, fact: RecordedFact, _: str) -> None:
        group = self.scene["groups"].get(fact.about.get("group", ""))
        if group is not None:
            group["owner"], group["to"] = self._name(fact.number("owner")), ""

    def _moving(self, fact: RecordedFact, _: str) -> None:
        group = self.scene["groups"].get(fact.about.get("group", ""))
        if group is not None:
            group["to"] = self._name(fact.number("target"))

    def _monitored(self, fact: RecordedFact, _: str) -> None:
        state = "Unmonitored" if fact.kind == "VMS_UNMONITORED" else "Online"
        for name in fact.about.get("groups", "").split(","):
            if name in self.scene["groups"]:
                self.scene["groups"][name]["state"] = state

    def _disk(self, fact: RecordedFact, me: str) -> None:
        self._reserve(fact.number("lun"), me)

    def _coordinator(self, fact: RecordedFact, _: str) -> None:
        for volume in self._definition.volumes:
            if volume.name == fact.about.get("volume"):
                self.scene["luns"][str(volume.lun)]["coordinator"] = self._name(fact.number("owner"))

    def _paused_critical(self, fact: RecordedFact, _: str) -> None:
        group = self.scene["groups"].get(fact.about.get("group", ""))
        if group is not None and fact.number("fencing_token") == group["fencing_token"]:
            group["paused"] = fact.kind != "VM_RESUMED"
        if group is not None and (fact.kind == "VM_OUT_OF_SPACE" or "volume" in fact.about):
            luns = [self.scene["luns"][str(number)] for number in group["luns"]]
            named = next((lun for lun in luns if lun["use"] == fact.about.get("volume")), luns[0])
            named["full"] = fact.kind == "VM_OUT_OF_SPACE"

    def _route(self, fact: RecordedFact, me: str) -> None:
        route = (fact.about.get("route", ""), fact.number("peer"))
        (self._routes_down[me].discard if fact.kind == "ROUTE_UP" else self._routes_down[me].add)(route)
        self._update_cut_links(me)

    def _link(self, fact: RecordedFact, me: str) -> None:
        name = f"array:{fact.about['path']}" if "path" in fact.about else f"network:{fact.about.get('network', '')}"
        (self._links_down[me].discard if fact.kind in ("PATH_UP", "LINK_UP") else self._links_down[me].add)(name)
        self._update_cut_links(me)

    def _update_cut_links(self, me: str) -> None:
        """Update a node's failed links. A heartbeat network counts as cut if no peer is reachable on it."""
        if me not in self.scene["nodes"]:
            return
        if is_last_running(self.scene, me):
            self._routes_down[me].clear()
        others = {node["id"] for name, node in self.scene["nodes"].items() if name != me}
        buses = {route for route, _ in self._routes_down[me]}
        silent = {bus for bus in buses if {peer for route, peer in self._routes_down[me] if route == bus} >= others}
        self.scene["nodes"][me]["cut"] = sorted({f"bus:{bus}" for bus in silent} | self._links_down[me])


_Handler = Callable[[Playback, RecordedFact, str], None]
_HANDLERS: Final[dict[str, _Handler]] = {
    PROCESS: Playback._process_state,
    "SERVICE_STARTED": Playback._started,
    "CLUSTER_CREATED": Playback._created,
    "CLUSTER_DESTROYED": Playback._destroyed,
    "SERVICE_STOPPED": Playback._stopped,
    "QUORUM_LOST": Playback._stopped,
    "QUORUM_YIELDED": Playback._stopped,
    "NODE_REMOVED": Playback._stopped,
    "LEADER_ELECTED": Playback._leader_elected,
    "LEADER_RESIGNED": Playback._resigned,
    "QUORUM_HELD": Playback._quorum_held,
    "NODE_UP": Playback._up,
    "NODE_DOWN": Playback._down,
    "NODE_ISOLATED": Playback._isolated,
    "NODE_RETURNED": Playback._up,
    "NODE_QUARANTINED": Playback._quarantined,
    "QUARANTINE_ENDED": Playback._released,
    "NODE_EVICTED": Playback._evicted,
    "NODE_ADDED": Playback._released,
    "NODE_PAUSED": Playback._pause,
    "PROPERTY_CHANGED": Playback._switch,
    "VOTES_CHANGED": Playback._votes,
    "QUORUM_FORCED": Playback._forced,
    "FORCED_ENDED": Playback._forced,
    "WITNESS_HELD": Playback._witness,
    "WITNESS_LOST": Playback._witness,
    "WITNESS_REFUSED": Playback._witness,
    "WITNESS_OFFLINE": Playback._witness,
    "CLUSTER_FORMED": Playback._formed,
    "GROUP_ASSIGNED": Playback._assigned,
    "GROUP_REPORTED": Playback._reported,
    "GROUP_CHANGED": Playback._reported,
    "GROUP_FAILED": Playback._failed,
    "VM_START_FAILED": Playback._failed,
    "GROUP_MOVED_OFFLINE": Playback._moved_offline,
    "GROUP_MOVING": Playback._moving,
    "MIGRATION_STARTED": Playback._moving,
    "MIGRATION_ENDED": Playback._moving,
    "VM_ONLINE": Playback._online,
    "VM_STOPPED": Playback._ended,
    "VMS_UNMONITORED": Playback._monitored,
    "VMS_MONITORED": Playback._monitored,
    "DISK_ONLINE": Playback._disk,
    "VOLUME_ASSIGNED": Playback._coordinator,
    "VM_PAUSED_CRITICAL": Playback._paused_critical,
    "VM_OUT_OF_SPACE": Playback._paused_critical,
    "VM_RESUMED": Playback._paused_critical,
    "ROUTE_UP": Playback._route,
    "ROUTE_DOWN": Playback._route,
    "PATH_UP": Playback._link,
    "PATH_DOWN": Playback._link,
    "LINK_UP": Playback._link,
    "LINK_DOWN": Playback._link,
}


class FactHistory:
    """A cluster's facts in chronological order. The scene can be reconstructed as it was after any of them.

    If `limit` is set, the oldest facts are dropped in batches of KEYFRAME, as long as at least `limit` facts remain.
    Positions count from the oldest fact that is kept; `dropped` is the number of facts that have been dropped, less
    those that `with_earlier` has inserted.
    """

    def __init__(
        self, definition: ClusterDefinition, facts: Sequence[RecordedFact] = (), limit: int | None = None
    ) -> None:
        self._limit = limit
        self.dropped = 0
        self.origin_us = 0
        """The time of the first fact, even if that fact has been dropped."""
        self.unread: tuple[str, ...] = ()
        """The nodes whose earlier facts are missing, because their logs could not be read."""
        self.definition = definition
        self.facts: list[RecordedFact] = []
        self.outages = Outages(definition)
        self._changes: list[tuple[GroupStateChange, ...]] = []
        self._last = Playback(definition)
        self._keyframes: list[Playback] = [self._last.copy()]
        self._positions: dict[tuple[int, int, int], int] = {}
        self.extend(facts)

    def redefined(self, definition: ClusterDefinition) -> FactHistory:
        """Return a log of the same facts for a cluster with other hosts, VMs or volumes. `total` stays the same."""
        log = FactHistory(definition, limit=self._limit)
        log.dropped, log.origin_us = self.dropped, self.origin_us
        log.unread = self.unread
        log.extend(self.facts)
        return log

    def with_earlier(self, facts: Sequence[RecordedFact]) -> FactHistory:
        """Return a log that also has facts which were found late. `total` stays the same, so `since` repeats none."""
        oldest_us = self.facts[0].wall_us if self.dropped > 0 else 0
        new = [fact for fact in facts if _identity(fact) not in self._positions and fact.wall_us >= oldest_us]
        log = FactHistory(self.definition, limit=self._limit)
        log.dropped = self.dropped - len(new)
        log.origin_us = self.origin_us if self.dropped > 0 else 0
        log.extend(list(heapq.merge(self.facts, new, key=lambda fact: fact.wall_us)))
        return log

    def extend(self, facts: Sequence[RecordedFact]) -> None:
        """Append facts that are newer than all existing ones."""
        for fact in facts:
            if not self.facts and not self.origin_us:
                self.origin_us = fact.wall_us
            self.facts.append(fact)
            self._positions[_identity(fact)] = self.total
            self._changes.append(self.outages.apply(fact))
            self._last.apply(fact)
            if len(self.facts) % KEYFRAME == 0:
                self._keyframes.append(self._last.copy())
                if self._limit is not None and len(self.facts) >= self._limit + KEYFRAME:
                    self._drop_oldest()

    def _drop_oldest(self) -> None:
        for fact in self.facts[:KEYFRAME]:
            self._positions.pop(_identity(fact), None)
        self.dropped += KEYFRAME
        del self.facts[:KEYFRAME], self._changes[:KEYFRAME], self._keyframes[0]
        for row in self.outages.rows.values():
            del row.bars[: row.index_at(self.facts[0].wall_us)]

    @property
    def total(self) -> int:
        """The number of facts ever added, including dropped ones."""
        return self.dropped + len(self.facts)

    def since(self, total: int) -> list[RecordedFact]:
        """Return the retained facts that were added after the first `total` facts."""
        return self.facts[max(0, total - self.dropped) :]

    def changes_since(self, total: int) -> Iterator[tuple[RecordedFact, tuple[GroupStateChange, ...]]]:
        """Yield the facts of `since`, each with the changes that it shows in `outages`."""
        return zip(self.since(total), self._changes[max(0, total - self.dropped) :], strict=True)

    def after(self, count: int) -> Scene:
        """Return the scene after the first `count` facts."""
        count = max(0, min(count, len(self.facts)))
        playback = self._keyframes[count // KEYFRAME].copy()
        for fact in self.facts[count // KEYFRAME * KEYFRAME : count]:
            playback.apply(fact)
        return playback.scene

    def number(self, fact: RecordedFact) -> int:
        """Return the 1-based position of a fact, or 0 if it is not in the log."""
        return max(0, self._positions.get(_identity(fact), 0) - self.dropped)


def _identity(fact: RecordedFact) -> tuple[int, int, int]:
    return fact.node, fact.sequence, fact.wall_us
