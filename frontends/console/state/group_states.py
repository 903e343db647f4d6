"""Derives from recorded facts whether each VM or role serves its clients and, if not, what it is waiting for.

The cluster's own view is not enough: it reports a VM as Online or Unmonitored long after the host has died. A fault
inside a VM leaves no fact until the cluster detects it, so that part of an outage is not counted.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from frontends.api.live.scene import Scene
from frontends.console.state.bars import DownPhase, State
from model.cluster.definition import ClusterDefinition, GroupDefinition
from model.history.recorded import RecordedFact

_STARTING: Final = (DownPhase.RESERVATION, DownPhase.START)
_HOST_GONE: Final = (DownPhase.DETECTION, DownPhase.RESILIENCY)
_UNPLACED: Final = ("GROUP_WAITING", "GROUP_NOT_ONLINE", "GROUP_CONFLICT")


@dataclass(slots=True)
class _Group:
    """`phase` is None while the group runs. `before_freeze` is the phase that it returns to if its host thaws."""

    definition: GroupDefinition
    host: str = ""
    fencing_token: int = 0
    phase: DownPhase | None = DownPhase.OFFLINE
    before_freeze: tuple[DownPhase | None] | None = None
    target: str = ""
    critical: bool = False
    out_of_space: bool = False


class GroupStates:
    """Tracks every group of a cluster, starting from `scene`."""

    def __init__(self, definition: ClusterDefinition, scene: Scene) -> None:
        self._names: dict[int, str] = {node.id: node.name for node in definition.nodes}
        self._paths = {f"array:{path}" for path in definition.paths}
        self._groups = {group.name: _Group(group) for group in definition.groups}
        self._paused_volumes: set[tuple[str, int]] = set()
        self._detected: set[str] = set()
        self._isolated: set[str] = set()
        for name, view in scene["groups"].items():
            group = self._groups[name]
            group.host, group.fencing_token = view["owner"], view["fencing_token"]
            group.phase = None if view["state"] in ("Online", "Unmonitored") else DownPhase.OFFLINE

    def state(self, name: str, scene: Scene) -> State:
        """Return a group's current state. `scene` supplies the failed links of its host."""
        group = self._groups[name]
        phase = group.phase or self._stall(group, scene)
        if phase is not None:
            label = f"{phase.label} on {group.host}" if phase in _STARTING else phase.label
            return State(label, phase.tone, phase, group.host, group.fencing_token)
        label, tone = f"on {group.host}", "good"
        if group.host in self._isolated:
            label, tone = f"Unmonitored on {group.host}", "wait"
        elif group.target:
            label, tone = f"migrating to {group.target}", "move"
        return State(label, tone, None, group.host, group.fencing_token)

    def _stall(self, group: _Group, scene: Scene) -> DownPhase | None:
        """Return why a running group cannot serve, or None."""
        cut = scene["nodes"][group.host]["cut"] if group.host in scene["nodes"] else []
        if group.definition.extent is None:
            no_disk = self._paths.issubset(cut)
        else:
            no_disk = (group.host, group.definition.lun) in self._paused_volumes
        if group.out_of_space:
            return DownPhase.SPACE
        if no_disk or group.critical:
            return DownPhase.STORAGE
        return DownPhase.NETWORK if f"network:{group.definition.network}" in cut else None

    def on_host(self, host: str) -> list[str]:
        """Return the groups that a node owns."""
        return [name for name, group in self._groups.items() if group.host == host]

    def apply(self, fact: RecordedFact) -> Iterable[str]:
        """Process a fact, and return the groups whose state it may have changed."""
        group = self._groups.get(fact.about.get("group", ""))
        if group is None:
            host = self._apply_to_host(fact)
            return self.on_host(host) if host else ()
        if fact.kind in ("GROUP_ASSIGNED", "GROUP_MOVED_OFFLINE"):
            group.host, group.fencing_token = self._name(fact.number("owner")), fact.number("fencing_token")
            group.target, group.critical, group.out_of_space, group.before_freeze = "", False, False, None
            group.phase = DownPhase.RESERVATION if fact.kind == "GROUP_ASSIGNED" else group.phase
        elif fact.number("fencing_token") in (0, group.fencing_token):
            group.phase = self._next_phase(group, fact)
        return (group.definition.name,)

    def _name(self, node: int) -> str:
        return self._names.get(node, "")

    def _next_phase(self, group: _Group, fact: RecordedFact) -> DownPhase | None:
        phase = group.phase
        match fact.kind:
            case "DISK_ONLINE" | "VM_STARTING" if phase is not None:
                return DownPhase.START
            case "VM_ONLINE" | "MIGRATION_RESUMED":
                group.critical = False
                return None
            case "GROUP_MOVING":
                group.target = self._name(fact.number("target"))
                stops = group.definition.resources or fact.about.get("type", "live") != "live"
                return phase or (DownPhase.STOP if stops else None)
            case "MIGRATION_PAUSED":
                return DownPhase.STOP
            case "MIGRATION_ENDED":
                group.target = ""
            case "VM_OUT_OF_SPACE" | "VM_RESUMED" if "volume" in fact.about:
                group.out_of_space = fact.kind == "VM_OUT_OF_SPACE"
            case "VM_PAUSED_CRITICAL" | "VM_RESUMED":
                group.critical = fact.kind == "VM_PAUSED_CRITICAL"
            case "VM_STOPPED":
                return DownPhase.DECISION
            case "GROUP_FAILED":
                return DownPhase.FAILED
            case "GROUP_REPORTED":
                return _reported(group, fact.about.get("state", ""))
            case kind if kind in _UNPLACED and phase is not None:
                return DownPhase.WAITING
        return phase

    def _apply_to_host(self, fact: RecordedFact) -> str:
        """Process a fact about a node. Return the node's name if its groups may be affected, or ""."""
        me, peer = self._name(fact.node), self._name(fact.number("peer"))
        match fact.kind:
            case "PROCESS" if fact.about["state"] == "running":
                self._thaw(fact.about["process"])
                return fact.about["process"]
            case "PROCESS":
                self.lose(fact.about["process"], frozen=fact.about["state"] == "frozen")
                return fact.about["process"]
            case "SERVICE_STARTED":
                self._paused_volumes = {volume for volume in self._paused_volumes if volume[0] != me}
                self.lose(me)
                return me
            case "NODE_UNREACHABLE" if peer not in self._detected:
                self._detected.add(peer)
            case "ROUTE_UP" | "NODE_UP" if peer in self._detected:
                self._detected.discard(peer)
                return ""
            case "NODE_ISOLATED":
                self._isolated.add(peer)
            case "NODE_RETURNED" | "NODE_DOWN":
                self._isolated.discard(peer)
                (self._detected.add if fact.kind == "NODE_DOWN" else self._detected.discard)(peer)
            case "VOLUME_PAUSED":
                self._paused_volumes.add((me, fact.number("lun")))
                return me
            case "VOLUME_DIRECT" | "VOLUME_REDIRECTED":
                self._paused_volumes.discard((me, fact.number("lun")))
                return me
            case "PATH_UP" | "PATH_DOWN" | "LINK_UP" | "LINK_DOWN":
                return me
            case _:
                return ""
        for group in self._groups.values():
            if group.host == peer and group.phase in (*_HOST_GONE, DownPhase.DECISION):
                group.phase = DownPhase.RESILIENCY if peer in self._isolated else DownPhase.DECISION
        return peer

    def _phase_without(self, host: str) -> DownPhase:
        """Return the phase of a group whose host is gone."""
        if host in self._isolated:
            return DownPhase.RESILIENCY
        return DownPhase.DECISION if host in self._detected else DownPhase.DETECTION

    def lose(self, host: str, *, frozen: bool = False) -> None:
        """Record that a node no longer runs its groups."""
        for group in self._groups.values():
            if group.host == host:
                active = group.phase in (None, DownPhase.STOP, *_STARTING)
                group.before_freeze = (group.phase,) if frozen and active else None
                group.phase = self._phase_without(host) if active else group.phase

    def _thaw(self, host: str) -> None:
        for group in self._groups.values():
            if group.host == host and group.before_freeze is not None:
                (group.phase,), group.before_freeze = group.before_freeze, None


def _reported(group: _Group, state: str) -> DownPhase | None:
    """Return the phase after the owner's report. For a role, reports are the only sign that it serves."""
    is_role = bool(group.definition.resources)
    if group.phase in _HOST_GONE:
        return group.phase  # the report was sent before the host failed
    if state == "ONLINE":
        return None if is_role or group.phase in _STARTING else group.phase
    if state == "OFFLINE":
        return DownPhase.DECISION if group.target else DownPhase.OFFLINE
    if state == "FAILED":
        return DownPhase.FAILED
    return group.phase or (DownPhase.START if is_role else None)
