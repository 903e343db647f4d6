"""The state of a cluster, merged from the views of its nodes. Real labs and the simulator both use it.

Nodes can disagree, so cluster-wide state comes from the most authoritative view, `ClusterView.best`. Views are ranked
by quorum, then by term, then by whether the node is the leader, and then by commit index.
"""

import shlex
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from functools import cached_property

from model.cluster import network_states
from model.cluster.definition import ClusterDefinition
from model.cluster.network_states import InterfaceState, NetworkState
from model.cluster.properties import Properties
from model.cluster.vocabulary import US_PER_MS, GroupState, MigrationState, NodeId, ServiceState
from model.storage.space import Space

from .view import (
    DiskJobView,
    GroupView,
    NodeView,
    ProblemView,
    RunPhase,
    RunView,
    StorageMoveView,
    StrandedGroup,
    VhdView,
    View,
    VolumeView,
)


@dataclass(frozen=True, slots=True)
class OnlineProblem:
    """The reason why a group or resource is not online.

    `retry_s` is the time until the next automatic attempt: 0 means as soon as the cause clears, and None means never.
    """

    name: str
    reason: str
    retry_s: float | None

    @property
    def remedy(self) -> str:
        """The command that retries immediately."""
        return f"hvc online {shlex.quote(self.name)}"


def _authority(view: View) -> tuple[bool, int, bool, int]:
    """Rank a view. A node without quorum may show its whole log, whatever it knows to be committed."""
    return view.quorum, view.term, view.leader == view.node, view.commit if view.quorum else view.last_index


@dataclass(frozen=True)
class ClusterView:
    """A cluster at one moment. `replies` has the view of each node that replied."""

    definition: ClusterDefinition
    replies: Mapping[NodeId, View]

    @cached_property
    def best(self) -> View | None:
        """The most authoritative view, or None if no node replied."""
        return max(self.replies.values(), key=_authority, default=None)

    @cached_property
    def quorum(self) -> bool:
        """Whether any node reports that the cluster has quorum. This stays true while a failed leader is replaced."""
        return any(view.quorum for view in self.replies.values())

    @property
    def wiped_hosts(self) -> list[NodeId]:
        """The hosts that report an empty store."""
        return [node for node, view in self.replies.items() if view.service is ServiceState.JOINING and not view.nodes]

    @property
    def is_wiped(self) -> bool:
        """Whether every host reports an empty store, so that only a new cluster can help."""
        return len(self.wiped_hosts) == len(self.definition.nodes)

    @property
    def has_leader(self) -> bool:
        """Whether any node reports that it is the leader and has quorum."""
        return any(view.quorum and view.leader == node for node, view in self.replies.items())

    @property
    def properties(self) -> Properties:
        """The cluster's properties, with the changes that operators have made."""
        return self.definition.properties

    @property
    def nodes(self) -> tuple[NodeView, ...]:
        """The nodes in the most authoritative view."""
        return () if self.best is None else self.best.nodes

    @property
    def groups(self) -> tuple[GroupView, ...]:
        """The groups in the most authoritative view."""
        return () if self.best is None else self.best.groups

    @property
    def stranded(self) -> tuple[StrandedGroup, ...]:
        """The groups that have nowhere to fail over. Only a leader with quorum knows them."""
        return self.best.stranded if self.best is not None and self.best.quorum else ()

    @property
    def witness_holder(self) -> str | None:
        """The name of the node that reports holding the witness."""
        holders = (node for node, view in sorted(self.replies.items()) if view.witness_held_here)
        return next(map(self.node_name, holders), None)

    @cached_property
    def _groups(self) -> dict[str, GroupView]:
        return {group.name: group for group in self.groups}

    @cached_property
    def _owned(self) -> dict[tuple[int, str], GroupView]:
        return {(node, g.name): g for node, view in self.replies.items() for g in view.groups if g.owner == node}

    @cached_property
    def _runs(self) -> dict[tuple[int, str], RunView]:
        return {(node, run.group): run for node, view in self.replies.items() for run in view.runs}

    @cached_property
    def _runs_by_group(self) -> dict[str, list[RunView]]:
        found: dict[str, list[RunView]] = {}
        for run in self._runs.values():
            found.setdefault(run.group, []).append(run)
        return found

    def runs_of(self, name: str) -> list[RunView]:
        """Return the instances of a group on all nodes that replied, whether or not those nodes own it."""
        return self._runs_by_group.get(name, [])

    def node(self, node: int) -> NodeView | None:
        """Return a node from the most authoritative view, or None."""
        return next((row for row in self.nodes if row.id == node), None)

    @property
    def is_settled(self) -> bool:
        """Whether `best` is from the leader, which has no uncommitted entries and so knows of every earlier change."""
        best = self.best
        return best is not None and best.quorum and best.leader == best.node and best.commit == best.last_index

    @property
    def are_votes_settled(self) -> bool:
        """Whether the leader has no change of the voter set left to make."""
        best = self.best
        return best is not None and self.is_settled and (best.forced or not best.votes_will_change)

    def has_joined(self, node: NodeId) -> bool:
        """Return True if a node is a member, and has its vote unless the quorum rules give it none.

        Every member that replied must know the voter set, so that the next failure may be the leader's.
        """
        best = self.best
        if best is None or not self.are_votes_settled:
            return False
        members = {row.id for row in best.nodes if row.active and not row.outside} & self.replies.keys()
        if node not in members or self.replies[node].service is not ServiceState.UP:
            return False
        if self.replies[node].incarnation != next(row.incarnation for row in best.nodes if row.id == node):
            return False
        return all(self.replies[member].voters == best.voters for member in members)

    def group(self, name: str) -> GroupView | None:
        """Return a group from the most authoritative view, or None."""
        return self._groups.get(name)

    def on_owner(self, group: GroupView) -> GroupView | None:
        """Return a group as its owner reports it, with the progress that only the owner knows, or None."""
        return self._owned.get((group.owner, group.name))

    def run(self, group: GroupView) -> RunView | None:
        """Return the instance of a group that its owner reports, or None."""
        return self._runs.get((group.owner, group.name))

    def is_paused_critical(self, group: GroupView) -> bool:
        """Return True if the group's owner reports that its VM is Paused-Critical. The group itself stays Online."""
        run = self.run(group)
        return run is not None and run.phase is RunPhase.PAUSED

    def migration(self, group: GroupView) -> MigrationState:
        """Return the state of a VM's current or last migration."""
        own = self.on_owner(group)
        return own.migration if own is not None and own.moving_to and group.moving_to else group.migration

    def storage_move(self, name: str) -> StorageMoveView | None:
        """Return a VM's latest storage migration with its progress, or None if there was none."""
        group = self.group(name)
        if group is None or (known := group.storage_move) is None:
            return None
        own = (self.on_owner(group) or group).storage_move
        return own if own is not None and (own.token, own.state) == (known.token, known.state) else known

    def disk_job(self, group: GroupView) -> DiskJobView | None:
        """Return the work on a VM's disks with its progress, or None if there is none."""
        return (self.on_owner(group) or group).disk_job

    def groups_by_lun(self) -> dict[int, list[GroupView]]:
        """Return the groups that have a disk on each LUN."""
        found: dict[int, list[GroupView]] = {}
        for group in self.groups:
            for lun in sorted(group.luns):
                found.setdefault(lun, []).append(group)
        return found

    def vhds(self) -> dict[int, VhdView]:
        """Return the space of each virtual disk, by id. It is empty if no node responds."""
        views = [] if self.best is None else list(self.best.detached_disks)
        for group in self.groups:
            views += group.disks
        return {view.id: view for view in views}

    def problems(self) -> list[OnlineProblem]:
        """Return the groups and resources that should be online but are not.

        The leader reports the groups, and each owner reports its resources.
        """
        found: list[OnlineProblem] = []
        for group in self.groups:
            if group.problem is not None:
                found.append(OnlineProblem(group.name, group_problem(group), _retry_s(group.problem)))
            resources = own.resources if (own := self.on_owner(group)) is not None else ()
            found += [OnlineProblem(r.name, r.problem.reason, _retry_s(r.problem)) for r in resources if r.problem]
        return found

    def node_name(self, node: int) -> str:
        """Return a node's name, or "-" for NO_NODE."""
        return self.definition.node_name(NodeId(node)) if node else "-"

    def volume_access(self, node: NodeId, lun: int) -> VolumeView | None:
        """Return what a node reports about the shared volume on a LUN, or None if it reports none."""
        volumes = self.replies[node].volumes if node in self.replies else ()
        return next((volume for volume in volumes if volume.lun == lun), None)

    def spaces(self) -> dict[str, Space]:
        """Return the size and use of each Cluster Shared Volume, by name. It is empty if no node responds."""
        return {} if self.best is None else {volume.name: volume.space for volume in self.best.volumes}

    def outside(self) -> set[int]:
        """Return the ids of the nodes that were evicted or never added."""
        return {node.id for node in self.nodes if node.outside}

    def routes(self, node: NodeId) -> list[tuple[str, int, bool]]:
        """Return (bus, peer, is_up) for each enabled network and each peer that is up or paused."""
        reply = self.replies.get(node)
        if reply is None:
            return []
        up = {(route.bus, route.peer) for route in reply.routes if route.up}
        peers = [row.id for row in self.nodes if row.id != node and row.active]
        return [(bus, peer, (bus, peer) in up) for bus in self.definition.enabled_buses for peer in peers]

    def is_cut_off(self, node: NodeId) -> bool:
        """Return True if a node replies, but lacks heartbeats to or from the nodes that it would have to join.

        Those are the nodes with quorum, or if there are none, all others that reply.
        """
        if node not in self.replies:
            return False
        others = self.replies.keys() - self.outside() - {node}
        with_quorum = {peer for peer in others if self.replies[peer].quorum}
        return not all(self._hears(node, peer) and self._hears(peer, node) for peer in with_quorum or others)

    def _hears(self, node: NodeId, peer: NodeId) -> bool:
        return any(route.up and route.peer == peer for route in self.replies[node].routes)

    def interface_states(self, bus: str, among: Collection[NodeId] | None = None) -> dict[NodeId, InterfaceState]:
        """Return the state of every host's interface to a network, from the routes that the nodes report.

        Only the routes `among` some nodes count: by default, all that are active and have replied.
        """
        states = {host.id: InterfaceState.UNAVAILABLE for host in self.definition.nodes}
        active = [row.id for row in self.nodes if row.active and row.id in self.replies]
        active = active if among is None else list(among)
        unheard = []
        for node in self.replies:
            routes = {NodeId(peer): is_up for name, peer, is_up in self.routes(node) if name == bus}
            unheard += [(node, peer) for peer, is_up in routes.items() if not is_up]
            works = any(routes.values()) if routes else self._has_link(node, bus)
            states[node] = InterfaceState.UP if works else InterfaceState.FAILED
        if len(active) > 1 and bus in self.definition.enabled_buses:
            states |= network_states.interface_states(active, unheard)
        return states

    def _has_link(self, node: NodeId, bus: str) -> bool:
        """Return what is known without heartbeats: of a host that is alone or no member, or a disabled network."""
        return bus not in self.replies[node].disconnected

    def network_state(self, bus: str) -> NetworkState:
        """Return the state of a network among the hosts that are not outside the cluster."""
        outside = self.outside()
        interfaces = self.interface_states(bus)
        return network_states.network_state(state for node, state in interfaces.items() if node not in outside)

    def running(self, node: NodeId) -> frozenset[str]:
        """Return the groups that a node reports as running on it."""
        return frozenset(run.group for run in self.replies[node].runs if run.phase is RunPhase.RUNNING)


def group_problem(group: GroupView) -> str:
    """Return why a group is not online, or "". For a failed group, the failure comes before the policy."""
    if group.problem is None:
        return ""
    if group.state is GroupState.FAILED and group.reason not in group.problem.reason:
        return f"{group.reason}; {group.problem.reason}"
    return group.problem.reason


def _retry_s(problem: ProblemView) -> float | None:
    """Return the time until the next retry, rounded up to whole milliseconds."""
    return None if problem.retry_us is None else -(-problem.retry_us // US_PER_MS) / 1000
