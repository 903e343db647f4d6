"""Derives from recorded facts whether each VM or role serves its clients and, if not, what it is waiting for.

This is the only fold of facts into outages. The timeline, the overview, the metrics, the demos and `hvc assess` use it.

The cluster's own view is not enough: it reports a VM as Online or Unmonitored long after the host has died. A fault
inside a VM leaves no fact until the cluster detects it, so that part of an outage counts only if a client reports it.
"""

from collections import defaultdict
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from model.cluster.definition import ClusterDefinition, Role
from model.cluster.resources import describe_failure
from model.cluster.vocabulary import ResourceState

from .bars import Bar, BarState, DownPhase, TimelineRow
from .recorded import CLIENT_WAITING, FOUND_RUNNING, RecordedFact

_STARTING: Final = (DownPhase.RESERVATION, DownPhase.START)
_HOST_GONE: Final = (DownPhase.DETECTION, DownPhase.RESILIENCY)
_NOTICED: Final = (DownPhase.RESILIENCY, DownPhase.DECISION)
_UNPLACED: Final = ("GROUP_WAITING", "GROUP_NOT_ONLINE", "GROUP_CONFLICT")


class GroupStateChange(NamedTuple):
    """A group entered a state. Unless it `had_served` before, that is part of its first start."""

    group: str
    at_us: int
    state: BarState
    had_served: bool


@dataclass(slots=True)
class _Group:
    """`phase` is None while the group runs. `before_freeze` is the phase that it returns to if its host thaws.

    `planned` means that its next assignment is no failover. `failed_over_us` is the time of its latest assignment if
    that was a failover from which it has not recovered yet, and otherwise None. `failed` has the resources that have
    failed since that assignment, and are not online again.
    """

    definition: Role
    host: str = ""
    fencing_token: int = 0
    phase: DownPhase | None = DownPhase.OFFLINE
    before_freeze: tuple[DownPhase | None] | None = None
    target: str = ""
    planned: bool = False
    failed_over_us: int | None = None
    critical: bool = False
    out_of_space: bool = False
    stalled: bool = False
    failed: set[str] = field(default_factory=set)

    @property
    def lacks_resource(self) -> bool:
        """Whether the role needs one of its failed resources."""
        resources = self.definition.resources
        states = {resource.name: ResourceState.ONLINE for resource in resources}
        states |= dict.fromkeys(self.failed, ResourceState.FAILED)
        return bool(describe_failure(resources, states))


class Outages:
    """Tracks every group of a cluster. `rows` has the states of each group, by name.

    `latest_failover` is the group that most recently recovered from a failover, and the time of that assignment.
    """

    def __init__(self, definition: ClusterDefinition) -> None:
        self.rows: dict[str, TimelineRow] = {}
        self.latest_failover: tuple[str, int] | None = None
        self._names: dict[int, str] = {}
        self._paths = {f"path {path}" for path in definition.paths}
        self._link_of = definition.link_of
        self._heartbeat_us = definition.timing().delay
        self._groups: dict[str, _Group] = {}
        self._lacks: dict[str, set[str]] = defaultdict(set)
        """For each host, what it cannot reach: "path A", "network Shop" or "lun 3"."""
        self._detected_us: dict[str, int] = {}
        self._logged_us: dict[str, int] = {}
        self._isolated: set[str] = set()
        self._changes: list[GroupStateChange] = []
        self._switch_is_down = False
        self.redefine(definition)

    def redefine(self, definition: ClusterDefinition) -> None:
        """Track the hosts, groups and disks of this definition from now on."""
        for gone in self._groups.keys() - {group.name for group in definition.groups}:
            del self._groups[gone], self.rows[gone]
        self._names |= {node.id: node.name for node in definition.nodes}
        for group in definition.groups:
            self.rows.setdefault(group.name, TimelineRow("group", group.name))
            self._groups.setdefault(group.name, _Group(group)).definition = group

    def assume_serving(self, name: str, host: str, fencing_token: int, at_us: int) -> None:
        """Start from a group that serves on `host`, for a caller that lacks the facts of its start."""
        group = self._groups[name]
        group.host, group.fencing_token, group.phase = host, fencing_token, None
        self.rows[name].enter(at_us, self._state(group))

    def apply(self, fact: RecordedFact) -> tuple[GroupStateChange, ...]:
        """Process a fact, and return the changes that it shows. Some may have happened before the fact."""
        self._changes.clear()
        if "group" not in fact.about:
            self._apply_to_host(fact)
        elif (group := self._groups.get(fact.about["group"])) is not None:
            if fact.kind in ("VM_CREATED", "ROLE_CREATED"):
                group = self._reset_group(group.definition)
            self._apply_to_group(group, fact)
            self._enter(group, fact.wall_us)
        self._logged_us[self._name(fact.node)] = fact.wall_us
        return tuple(self._changes)

    def _reset_group(self, definition: Role) -> _Group:
        """Forget a removed VM that had the name of a new one."""
        row = self.rows[definition.name]
        row.bars, row.ready_us = [], None
        if self.latest_failover is not None and self.latest_failover[0] == row.name:
            self.latest_failover = None
        group = self._groups[row.name] = _Group(definition)
        return group

    def _name(self, node: int) -> str:
        return self._names.get(node, "")

    def _on(self, host: str) -> list[_Group]:
        return [group for group in self._groups.values() if host and group.host == host]

    def _enter(self, group: _Group, at_us: int) -> None:
        row, state = self.rows[group.definition.name], self._state(group)
        had_served = row.ready_us is not None
        if row.enter(at_us, state):
            self._changes.append(GroupStateChange(row.name, at_us, state, had_served))
        if state.phase is None and group.failed_over_us is not None:
            self.latest_failover, group.failed_over_us = (row.name, group.failed_over_us), None

    def _state(self, group: _Group) -> BarState:
        phase = group.phase or self._stall(group)
        if phase is not None and phase in _STARTING:
            failover = group.failed_over_us is not None
            return BarState(
                f"{phase.label} on {group.host}", phase.tone, phase, group.host, group.fencing_token, failover
            )
        if phase is not None:
            return BarState(phase.label, phase.tone, phase, group.host, group.fencing_token)
        label, tone = f"on {group.host}", "good"
        if group.host in self._isolated:
            label, tone = f"Unmonitored on {group.host}", "wait"
        elif group.target:
            label, tone = f"migrating to {group.target}", "move"
        return BarState(label, tone, None, group.host, group.fencing_token)

    def _stall(self, group: _Group) -> DownPhase | None:
        """Return why a running group cannot serve, or None."""
        lacks, definition = self._lacks[group.host], group.definition
        no_disk = any(
            self._paths <= lacks if disk.extent is None else f"lun {disk.lun}" in lacks for disk in definition.disks
        )
        if group.out_of_space:
            return DownPhase.SPACE
        if no_disk or group.critical:
            return DownPhase.STORAGE
        if f"network {self._link_of(definition.vm.network)}" in lacks:
            return DownPhase.NETWORK
        if group.lacks_resource:
            return DownPhase.FAILED
        if self._switch_is_down and (definition.service or not definition.resources):
            return DownPhase.SWITCH
        return DownPhase.STORAGE if group.stalled else None

    def _apply_to_group(self, group: _Group, fact: RecordedFact) -> None:
        if fact.kind in ("GROUP_ASSIGNED", "GROUP_MOVED_OFFLINE"):
            owner = self._name(fact.number("owner"))
            if fact.kind == "GROUP_ASSIGNED":
                failover = group.host not in ("", owner) and not group.planned
                group.failed_over_us = fact.wall_us if failover else None
                group.phase, group.planned = DownPhase.RESERVATION, False
            group.host, group.fencing_token = owner, fact.number("fencing_token")
            group.target, group.critical, group.out_of_space, group.before_freeze = "", False, False, None
            group.failed.clear()
        elif fact.kind == FOUND_RUNNING:
            group.host, group.fencing_token = self._name(fact.number("owner")), fact.number("fencing_token")
            group.phase = None
        elif fact.number("fencing_token") in (0, group.fencing_token):
            group.phase = self._next_phase(group, fact)

    def _next_phase(self, group: _Group, fact: RecordedFact) -> DownPhase | None:
        phase = group.phase
        match fact.kind:
            case "DISK_ONLINE" | "VM_STARTING" if phase is not None:
                return DownPhase.START
            case "VM_ONLINE" | "MIGRATION_RESUMED":
                group.critical = group.stalled = False
                return None
            case "GROUP_MOVING":
                group.target, group.planned = self._name(fact.number("target")), True
                stops = group.definition.resources or fact.about.get("type", "live") != "live"
                return phase or (DownPhase.STOP if stops else None)
            case "MIGRATION_PAUSED":
                return DownPhase.STOP
            case "MIGRATION_ENDED":
                group.target, group.planned = "", False
            case "GROUP_PREEMPTED":
                group.planned = True
                return phase or DownPhase.STOP
            case "CLIENT_WAITING" | "CLIENT":
                group.stalled = fact.kind == CLIENT_WAITING
            case "VM_OUT_OF_SPACE" | "VM_RESUMED" if "volume" in fact.about:
                group.out_of_space = fact.kind == "VM_OUT_OF_SPACE"
            case "VM_PAUSED_CRITICAL" | "VM_RESUMED":
                group.critical = fact.kind == "VM_PAUSED_CRITICAL"
            case "RESOURCE_CHANGED" if fact.about.get("state") == "FAILED":
                group.failed.add(fact.about["resource"])
            case "RESOURCE_CHANGED" if fact.about.get("state") == "ONLINE":
                group.failed.discard(fact.about["resource"])
            case "VM_STOPPED":
                return DownPhase.DECISION
            case "GROUP_FAILED":
                return DownPhase.FAILED
            case "GROUP_REPORTED":
                group.planned |= fact.about.get("state") == "OFFLINE"
                return _reported(group, fact.about.get("state", ""))
            case kind if kind in _UNPLACED and phase is not None:
                return DownPhase.WAITING
        return phase

    def _apply_to_host(self, fact: RecordedFact) -> None:
        me, peer, at_us = self._name(fact.node), self._name(fact.number("peer")), fact.wall_us
        match fact.kind:
            case "PROCESS" if fact.about["process"] == "switch":
                self._switch_is_down = fact.about["state"] != "running"
                for group in self._groups.values():
                    self._enter(group, at_us)
            case "PROCESS" if fact.about["state"] == "running":
                self._thaw(fact.about["process"], at_us)
            case "PROCESS":
                self._stopped(fact.about["process"], at_us, frozen=fact.about["state"] != "dead")
            case "SERVICE_STARTED":
                self._lacks[me].clear()
                self._lose(me, self._silent_since(me, at_us) or at_us)
            case "NODE_UNREACHABLE" if peer not in self._detected_us:
                self._detected_us[peer] = at_us
                self._noticed(peer, at_us)
            case "ROUTE_UP" | "NODE_UP":
                self._detected_us.pop(peer, None)
            case "NODE_ISOLATED":
                self._isolated.add(peer)
                self._noticed(peer, at_us)
            case "NODE_RETURNED":
                self._isolated.discard(peer)
                self._detected_us.pop(peer, None)
                self._noticed(peer, at_us)
            case "NODE_DOWN":
                self._removed(peer, at_us)
            case "PATH_UP" | "PATH_DOWN":
                self._link(fact, "path", works=fact.kind == "PATH_UP")
            case "LINK_UP" | "LINK_DOWN":
                self._link(fact, "network", works=fact.kind == "LINK_UP")
            case "VOLUME_PAUSED" | "VOLUME_LOST" | "VOLUME_DISMOUNTED":
                self._link(fact, "lun", works=False)
            case "VOLUME_DIRECT" | "VOLUME_REDIRECTED" | "VOLUME_REDIRECTED_ON_REQUEST":
                self._link(fact, "lun", works=True)
            case _:
                pass

    def _link(self, fact: RecordedFact, attribute: str, *, works: bool) -> None:
        host = self._name(fact.node)
        (self._lacks[host].discard if works else self._lacks[host].add)(f"{attribute} {fact.about.get(attribute)}")
        for group in self._on(host):
            self._enter(group, fact.wall_us)

    def _noticed(self, host: str, at_us: int) -> None:
        """Update a host's groups after the cluster has changed its view of the host."""
        for group in self._on(host):
            if group.phase in (*_HOST_GONE, DownPhase.DECISION):
                group.phase = DownPhase.RESILIENCY if host in self._isolated else DownPhase.DECISION
            self._enter(group, at_us)

    def _removed(self, host: str, at_us: int) -> None:
        """Record that a host left the membership. Groups that were moving away from it now fail over."""
        since_us = self._silent_since(host, at_us)
        self._detected_us.setdefault(host, at_us)
        if since_us is not None:
            self._lose(host, since_us)
        self._isolated.discard(host)
        for group in self._on(host):
            group.planned &= not group.target
        self._noticed(host, at_us)

    def _silent_since(self, host: str, at_us: int) -> int | None:
        """Return when a host became unreachable, or None if it has logged something since then.

        A dead host records nothing, so this is the only evidence of a failure that no observer saw.
        """
        since_us = self._detected_us.get(host)
        if since_us is None:
            return at_us
        return since_us if self._logged_us.get(host, 0) < since_us - 2 * self._heartbeat_us else None

    def _stopped(self, host: str, at_us: int, *, frozen: bool) -> None:
        """Record that a process stopped. The facts of the cluster's reaction may have arrived first."""
        self._lose(host, max(at_us, self._detected_us.get(host, 0)), frozen=frozen)
        for row in self.rows.values():
            at = row.index_at(at_us)
            if at + 1 < len(row.bars) and row.bars[at + 1].state.phase in _NOTICED:
                (began_us, state), phase = row.bars[at], DownPhase.DETECTION
                if began_us < at_us and state.host == host and state.phase is None:
                    undetected = BarState(phase.label, phase.tone, phase, host, state.fencing_token)
                    row.bars.insert(at + 1, Bar(at_us, undetected))

    def _lose(self, host: str, at_us: int, *, frozen: bool = False) -> None:
        """Record that a host no longer runs its groups."""
        phase = DownPhase.DECISION if host in self._detected_us else DownPhase.DETECTION
        for group in self._on(host):
            active = group.phase in (None, DownPhase.STOP, *_STARTING)
            group.before_freeze = (group.phase,) if frozen and active else None
            if active:
                group.phase = DownPhase.RESILIENCY if host in self._isolated else phase
                self._enter(group, at_us)

    def _thaw(self, host: str, at_us: int) -> None:
        for group in self._on(host):
            if group.before_freeze is not None:
                (group.phase,), group.before_freeze = group.before_freeze, None
                self._enter(group, at_us)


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
