"""Reads from a snapshot what decides whether a failover is owed, and how long it may take. Performs no I/O."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from model.cluster.definition import ClusterDefinition, Role
from model.cluster.policy import Priority
from model.cluster.properties import resiliency_us
from model.cluster.vocabulary import US_PER_S, GroupState, NodeId, NodeState
from model.cluster.votes import majority
from model.links.carried import carried_faults
from model.links.table import LinkKind
from model.status.cluster_view import ClusterView, group_problem
from model.status.view import GroupView
from orchestrator.clients.probe import REQUEST_S
from orchestrator.driver.state import ProcessRole, ProcessState
from orchestrator.observe.snapshot import Snapshot
from runs.verdict.records import GroupCondition

MARGIN_S: Final = 2 * REQUEST_S
"""Real time on top of the cluster's timers: one request that hangs, and as much again for processes to do the work."""
START_PER_GROUP_S: Final = 0.1
NO_STORAGE: Final = "has no path to the array"


def lost_hosts(snapshot: Snapshot) -> dict[str, str]:
    """Return what is wrong with each node that cannot run its groups, by its name."""
    lost = {}
    for member in snapshot.members:
        row = snapshot.node(member.node)
        if member.role is not ProcessRole.NODE or (row is not None and row.outside):
            continue
        if member.state is not ProcessState.RUNNING and member.node not in snapshot.replies:
            lost[member.name] = f"is {member.known_state}"
        elif row is not None and not row.active:
            lost[member.name] = "is not a member of the cluster"
        elif _lacks_storage(snapshot, member.node):
            lost[member.name] = NO_STORAGE
    return lost


def _lacks_storage(snapshot: Snapshot, node: NodeId) -> bool:
    working: set[str] = set(snapshot.definition.paths)
    if node in snapshot.replies:
        working -= {path.name for path in snapshot.replies[node].paths if not path.up}
    dead_buses = snapshot.replies[node].disconnected if node in snapshot.replies else ()
    carried = carried_faults(snapshot.definition.cluster_networks, node, snapshot.link_faults, dead_buses)
    for rule in (*snapshot.link_faults, *carried):  # the node itself needs a timeout to notice a cut
        if rule.node == node and rule.kind is LinkKind.ARRAY and rule.impairment is None:
            working -= set(rule.ends)
    return not working


def onset_s(cluster: ClusterDefinition) -> float:
    """Return how long a lost process or link may take to affect a VM: until leases and paths have timed out."""
    timing = cluster.timing()
    quorum_us = 2 * timing.detection + timing.regroup + timing.longest_arbitration
    return max(quorum_us, timing.link_down + timing.path_grace) / US_PER_S


def why_blocked(snapshot: Snapshot) -> str:
    """Return why no failover could restore service, apart from quorum, or ""."""
    stopped = {member.name: member.state for member in snapshot.members if member.state is not ProcessState.RUNNING}
    for name in ("san", "switch"):
        if name in stopped:
            return f"{name} is {stopped[name].value}"
    if all(f"bus-{bus}" in stopped for bus in snapshot.definition.enabled_buses):
        return "no cluster network is left"
    if snapshot.replies and all(_lacks_storage(snapshot, node) for node in snapshot.replies):
        return "no node reaches the array"
    return ""


class GroupConditions:
    """Computes the conditions of the groups in one snapshot, which must have quorum."""

    def __init__(self, snapshot: Snapshot) -> None:
        self._snapshot = snapshot
        self._timing = snapshot.definition.timing()
        self._properties = snapshot.properties
        self._stranded = {found.group: found.reason for found in snapshot.stranded if not found.lost_target}

    def of(self, role: Role, group: GroupView, *, extra_s: float) -> GroupCondition:
        """Return a group's condition. `extra_s` is real time that it needs besides the cluster's timers."""
        return GroupCondition(
            host=self._snapshot.node_name(group.owner) if group.owner else "",
            allowed_s=round(self._allowed_s(role) + extra_s, 1),
            wanted=group.desired_online and not group.paused,
            stranded=self._why_stranded(group),
            obstacle=self._obstacle(group),
        )

    def _allowed_s(self, role: Role) -> float:
        timing = self._timing
        host_loss_us = resiliency_us(self._properties, role.resiliency_period_ms)
        storage_loss_us = timing.link_down + 2 * timing.path_grace
        # The second detection time is for an election that splits the vote.
        regroup_us = 2 * timing.detection + timing.regroup + timing.longest_arbitration
        total_us = regroup_us + max(host_loss_us, storage_loss_us) + timing.of_ms(role.vm.boot_delay_ms)
        return total_us / US_PER_S + MARGIN_S + START_PER_GROUP_S * len(self._snapshot.groups)

    def _why_stranded(self, group: GroupView) -> str:
        if not group.clustered:
            return "it is not clustered"
        if group.policy.priority is Priority.NO_AUTO_START:
            return "its priority is No Auto Start"
        return self._stranded.get(group.name, "")

    def _obstacle(self, group: GroupView) -> str:
        if group.problem is None:
            return ""
        owner = self._snapshot.node(group.owner)
        is_unplaced = owner is None or owner.state is NodeState.DOWN or group.state is GroupState.OFFLINE
        has_no_timer = not group.problem.retry_us
        if group.state is GroupState.FAILED or (is_unplaced and has_no_timer):
            return group_problem(group)
        return ""


def ends_quorum(cluster: ClusterView, lost: Collection[str], *, with_witness: bool = False) -> bool:
    """Return True if losing these nodes of a healthy cluster at once can end quorum, wherever the tie breaker is."""
    assert cluster.best is not None, "the lab is healthy"
    members = [node for node in cluster.nodes if not node.outside]
    if cluster.best.disk_only:
        return all(node.name in lost for node in members)
    witness = cluster.best.witness_dynamic_weight
    total = sum(node.dynamic_weight for node in cluster.nodes) + witness
    lost_votes = sum(node.weight for node in members if node.name in lost)
    if with_witness:
        lost_votes += witness
    return total - lost_votes < majority(total)


def quorum_flaws(cluster: ClusterView) -> list[str]:
    """Describe each node that a healthy cluster cannot lose without losing quorum."""
    fatal = [node.name for node in cluster.nodes if not node.outside and ends_quorum(cluster, [node.name])]
    return [f"losing {name} can cost {cluster.definition.name} its quorum" for name in fatal]
