"""Find the problems that waiting cannot solve, because only an operator can.

Each function returns the problems by the name of their process, node, volume or group. Each text has the remedy.
`within_s` is the time that the wait has left: an automatic retry after that does not help.
"""

import math
import shlex
from collections.abc import Callable, Collection, Iterable
from typing import TypeAlias

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import US_PER_S, GroupState, NodeState, NodeStatus, ResourceState, ServiceState
from model.errors import Exit, Failure
from model.status import health
from model.storage.volume_resource import online_remedy
from orchestrator.driver.driver import LabMember
from orchestrator.driver.state import ProcessState

from .snapshot import Snapshot

Obstacles: TypeAlias = Callable[[Snapshot, float], dict[str, str]]


class Blocked(Failure):
    """A wait has ended early, because its goal cannot be reached without an operator."""

    def __init__(self, goal: str, obstacles: dict[str, str], snapshot: Snapshot) -> None:
        text = health.summarize([*obstacles.values()])
        super().__init__(Exit.REFUSED, f"stopped waiting for {goal}: {text}")
        self.obstacles = obstacles
        self.snapshot = snapshot


def to_health(snapshot: Snapshot, within_s: float) -> dict[str, str]:
    """Return what keeps the lab from becoming healthy."""
    state, outside = snapshot.lab_state(), snapshot.outside()
    stopped = _processes(member for member in snapshot.members if member.is_needed and member.node not in outside)
    if not snapshot.has_leader:  # without a leader, the database may be out of date
        return stopped | to_quorum(snapshot, within_s) if snapshot.is_wiped else stopped
    found = {problem.subject: problem.text for problem in health.problems(state) if problem.needs_operator}
    for node in snapshot.nodes:
        if node.status is NodeStatus.QUARANTINED and snapshot.definition.timing().quarantine < within_s * US_PER_S:
            found.pop(node.name, None)
        elif node.state is NodeState.PAUSED:
            found[node.name] = f"{node.name} is paused (resume it with `hvc resume {node.name}`)"
    return found | stopped | _not_starting(snapshot, within_s)


def remaining(snapshot: Snapshot, within_s: float) -> dict[str, str]:
    """Return what keeps the lab from becoming healthy, but only once every other node and group has settled."""
    found, state = to_health(snapshot, within_s), snapshot.lab_state()
    if not snapshot.has_leader:
        return to_quorum(snapshot, within_s)
    paused = {group.name for group in snapshot.groups if snapshot.is_paused_critical(group)}
    unsettled = {problem.subject for problem in health.problems(state)} - {"", *found, *paused}
    failed_roles = {
        g.name for g in snapshot.definition.groups if any(resource.name in found for resource in g.resources)
    }
    return {} if unsettled - failed_roles else found


def idle_guest_nodes(hosts: Snapshot, nested: ClusterDefinition) -> dict[str, str]:
    """Return the nodes of a guest cluster whose VMs the hosts will not start."""
    names = [node.name for node in nested.nodes]
    found = to_start(names)(hosts, math.inf)
    for name in names:
        if hosts.group(name) is None:
            found[name] = f"{name} is not registered (register it with `hvc vm register {shlex.quote(name)} --start`)"
    return found


def remaining_in_guests(hosts: Snapshot) -> Obstacles:
    """Return `remaining` for a guest cluster of settled `hosts`. A node whose VM stays off is an obstacle too."""

    def find(snapshot: Snapshot, within_s: float) -> dict[str, str]:
        idle = idle_guest_nodes(hosts, snapshot.definition)
        if not snapshot.has_leader:
            return idle if len(idle) == len(snapshot.definition.nodes) else remaining(snapshot, within_s)
        outside = {node.name for node in snapshot.nodes if node.outside}
        return remaining(snapshot, within_s) | {name: text for name, text in idle.items() if name not in outside}

    return find


def to_start(names: Collection[str]) -> Obstacles:
    """Return a function that finds what keeps the named groups from coming online."""

    def find(snapshot: Snapshot, within_s: float) -> dict[str, str]:
        found = to_quorum(snapshot, within_s)
        if not snapshot.has_leader:
            return found
        desired = {group.name: group.desired_online for group in snapshot.groups}
        paused = {group.name for group in snapshot.groups if group.paused}
        failed = _not_starting(snapshot, within_s) | _without_volume(snapshot)
        for name in names:
            if name not in desired:
                found[name] = f"{name} was removed"
            elif not desired[name]:
                found[name] = f"{name} was taken offline (start it with `hvc online {shlex.quote(name)}`)"
            elif name in paused:
                found[name] = f"{name} was paused (resume it with `hvc online {shlex.quote(name)}`)"
            elif name in failed:
                found[name] = failed[name]
        return found

    return find


def to_run(name: str) -> Obstacles:
    """Return a function that finds whether the named process is frozen or dead."""
    return lambda snapshot, _: _processes(member for member in snapshot.members if member.name == name)


def to_join(name: str) -> Obstacles:
    """Return a function that finds what keeps the named node from joining."""

    def find(snapshot: Snapshot, within_s: float) -> dict[str, str]:
        if any(node.name == name and node.state is NodeState.PAUSED for node in snapshot.nodes):
            return to_run(name)(snapshot, within_s)  # a pause is no obstacle
        return {subject: text for subject, text in to_health(snapshot, within_s).items() if subject == name}

    return find


def to_quorum(snapshot: Snapshot, _within_s: float) -> dict[str, str]:
    """Return an obstacle if all nodes are stopped or wiped. Whether fewer can form the cluster is not predicted."""
    if snapshot.is_wiped:
        return {health.NO_DATABASE.subject: health.NO_DATABASE.text}
    nodes = [member for member in snapshot.members if member.node]
    stopped = _processes(nodes)
    return stopped if len(stopped) == len(nodes) else {}


def _processes(members: Iterable[LabMember]) -> dict[str, str]:
    """Return the frozen and dead processes. One without a pid may be about to start, as a container or in a VM."""
    found = {}
    for member in members:
        if member.state is ProcessState.FROZEN:
            found[member.name] = f"{member.name} is frozen (resume it with `hvc thaw {member.name}`)"
        elif member.state is ProcessState.DEAD and member.reason:
            found[member.name] = f"{member.name} is {member.condition}"
        elif member.state is ProcessState.DEAD and member.pid:
            found[member.name] = f"{member.name} is dead (start it with `hvc start {member.name}`)"
    return found


def _not_starting(snapshot: Snapshot, within_s: float) -> dict[str, str]:
    """Return the groups and resources that the cluster will not try again in time."""
    at_rest = _is_at_rest(snapshot)
    dependents = _dependents(snapshot)
    found = {}
    for problem in snapshot.problems():
        if problem.retry_s is None:
            is_late = True
        elif problem.retry_s == 0:
            is_late = at_rest
        else:
            # A group that waits for a set reports the end of GroupDependencyTimeout, but the set may start any time.
            is_late = problem.retry_s > within_s and problem.name not in dependents
        if is_late:
            found[problem.name] = f"{problem.name} is not online: {problem.reason} (try again with `{problem.remedy}`)"
    return found


def _dependents(snapshot: Snapshot) -> set[str]:
    """Return the groups that start after a group set, apart from those that have failed."""
    names: set[str] = set()
    for group_set in snapshot.definition.sets:
        if group_set.after:
            names.update(group_set.groups)
    return names - {group.name for group in snapshot.groups if group.state is GroupState.FAILED}


def _without_volume(snapshot: Snapshot) -> dict[str, str]:
    """Return the groups whose volume is offline or has failed. A volume that will be restarted is in neither state."""
    found = {}
    volumes = snapshot.best.volumes if snapshot.best is not None else ()
    for volume in volumes:
        if volume.resource not in (ResourceState.OFFLINE, ResourceState.FAILED):
            continue
        state = "has failed" if volume.resource is ResourceState.FAILED else "is offline"
        remedy = online_remedy(volume.name, bare=snapshot.definition.bare)
        for group in snapshot.groups_by_lun().get(volume.lun, ()):
            found[group.name] = f"{group.name} is on {volume.name}, which {state} ({remedy})"
    return found


def _is_at_rest(snapshot: Snapshot) -> bool:
    """Return True if no node is joining or reconnecting and no group is on its way, so that no room will appear."""
    outside = snapshot.outside()
    replies = [reply for node, reply in snapshot.replies.items() if node not in outside]
    ready = all(reply.service is ServiceState.UP and any(path.up for path in reply.paths) for reply in replies)
    busy = any(
        row.moving_to or (not row.problem and (row.state is GroupState.ONLINE) != row.desired_online)
        for row in snapshot.groups
    )
    return not snapshot.silent and not busy and (ready or "san" in _processes(snapshot.members))
