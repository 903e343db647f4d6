"""A snapshot of a lab: the status replies of its nodes and its array.

Nodes can disagree, so cluster-wide state comes from the most authoritative reply, `Snapshot.best`. Replies are ranked
by quorum, then by term, then by whether the node is the leader, and then by commit index.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from dataclasses import dataclass, field

from hvcluster.v1 import node_pb2, san_pb2
from model.cluster import health
from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import NodeId, PathName, ReservationKey
from model.lab.lab import BUS_NAMES
from model.storage.space import Space, remedy
from orchestrator.driver.driver import Member
from orchestrator.driver.state import ProcessState
from runtime.iscsi.isid import path_of_port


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


@dataclass(frozen=True, slots=True)
class Snapshot:
    """The state of a lab at one moment.

    `luns` is None if the array did not reply. `client_errors` maps each group that failed the client check to its
    error.
    """

    definition: ClusterDefinition
    members: tuple[Member, ...]
    replies: Mapping[NodeId, node_pb2.StatusReply] = field(default_factory=dict)
    luns: tuple[san_pb2.LunRow, ...] | None = None
    client_errors: Mapping[str, str] = field(default_factory=dict)

    @property
    def silent(self) -> frozenset[str]:
        """The nodes whose process is running but did not reply. What they run is unknown."""
        running = (m for m in self.members if m.node and m.state is ProcessState.RUNNING)
        return frozenset(m.name for m in running if m.node not in self.replies)

    @property
    def best(self) -> node_pb2.StatusReply | None:
        """The most authoritative reply, or None if no node replied."""
        return max(self.replies.values(), key=_rank, default=None)

    @property
    def quorum(self) -> bool:
        """Whether any node reports that the cluster has quorum. This stays true while a failed leader is replaced."""
        return any(reply.quorum for reply in self.replies.values())

    @property
    def has_leader(self) -> bool:
        """Whether any node reports that it is the leader and has quorum."""
        return any(reply.quorum and reply.leader == node for node, reply in self.replies.items())

    def group(self, name: str) -> node_pb2.GroupRow | None:
        """Return a group's row from the most authoritative reply, or None."""
        best = self.best
        return None if best is None else next((g for g in best.groups if g.name == name), None)

    def migration(self, name: str) -> str:
        """Return the MigrationState of a VM's current or last migration, or "" if the VM is unknown.

        Only the source node knows the progress of a running migration.
        """
        row = self.group(name)
        if row is None:
            return ""
        source = self.replies.get(NodeId(row.owner))
        rows = source.groups if source is not None and row.moving_to else ()
        return next((g.migration for g in rows if g.name == name and g.moving_to), row.migration)

    def storage_move(self, name: str) -> node_pb2.StorageMoveRow:
        """Return a VM's latest storage migration, whose token is 0 if there was none. The owner adds the progress."""
        row = self.group(name) or node_pb2.GroupRow()
        owner = self.replies.get(NodeId(row.owner))
        theirs = (g.storage_move for g in (owner.groups if owner is not None else ()) if g.name == name)
        known = (row.storage_move.token, row.storage_move.state)
        return next((move for move in theirs if (move.token, move.state) == known), row.storage_move)

    def problems(self) -> list[OnlineProblem]:
        """Return the groups and resources that should be online but are not.

        The leader reports the groups, and each owner reports its resources.
        """
        best, found = self.best, list[OnlineProblem]()
        for row in best.groups if best is not None else ():
            if row.problem:
                found.append(OnlineProblem(row.name, group_problem(row), _retry_s(row)))
            owner = self.replies.get(NodeId(row.owner))
            rows = next((r.resources for r in owner.groups if r.name == row.name), ()) if owner is not None else ()
            found += [OnlineProblem(r.name, r.problem, _retry_s(r)) for r in rows if r.problem]
        return found

    def node_name(self, node: int) -> str:
        """Return a node's name, or "-" for NO_NODE."""
        return self.definition.node_name(NodeId(node)) if node else "-"

    def lun(self, number: int) -> san_pb2.LunRow | None:
        """Return the array's row for a LUN, or None."""
        return next((row for row in self.luns or () if row.lun == number), None)

    def spaces(self) -> dict[str, Space]:
        """Return the size and use of each Cluster Shared Volume, by name. It is empty if no node responds."""
        rows = ((row.name, row.space) for row in (self.best.volumes if self.best is not None else ()))
        return {name: Space(s.size, s.disks, s.checkpoints, s.filler, s.committed, s.grows) for name, s in rows}

    def routes(self, node: NodeId) -> list[tuple[str, int, bool]]:
        """Return (bus, peer, is_up) for each bus and each peer that is up or paused.

        Direct gRPC calls, which replace a failed bus, are not listed as routes.
        """
        best, reply = self.best, self.replies.get(node)
        if best is None or reply is None:
            return []
        up = {(route.bus, route.peer) for route in reply.routes if route.up}
        peers = [row.id for row in best.nodes if row.id != node and row.state in ("UP", "PAUSED")]
        return [(bus, peer, (bus, peer) in up) for bus in BUS_NAMES for peer in peers]

    def outside(self) -> set[int]:
        """Return the ids of the nodes that were evicted or never added."""
        return {row.id for row in self.best.nodes if row.outside} if self.best is not None else set()

    def running(self, node: NodeId) -> frozenset[str]:
        """Return the groups that a node reports as running on it."""
        return frozenset(vm.group for vm in self.replies[node].vms if vm.phase == "RUNNING")

    def is_paused_critical(self, row: node_pb2.GroupRow) -> bool:
        """Return True if the group's owner reports that its VM is Paused-Critical. The group itself stays Online."""
        owner = self.replies.get(NodeId(row.owner))
        return owner is not None and any(vm.group == row.name and vm.phase == "PAUSED" for vm in owner.vms)

    def lab_state(self) -> health.LabState:
        """Return the lab's state in the form that the health check takes."""
        best = self.best
        return health.LabState(
            self.definition,
            view=None if best is None else self._cluster_view(best),
            reports={
                self.node_name(node): health.NodeReport(
                    reply.service,
                    self.running(node),
                    frozenset(vm.group for vm in reply.vms if vm.disk_full),
                    frozenset(vm.group for vm in reply.vms if vm.phase == "PAUSED"),
                )
                for node, reply in sorted(self.replies.items())
            },
            stopped={m.name: m.condition for m in self.members if m.state is not ProcessState.RUNNING and m.is_needed},
            array_replies=self.luns is not None,
            client_errors=self.client_errors,
        )

    def _cluster_view(self, best: node_pb2.StatusReply) -> health.ClusterView:
        return health.ClusterView(
            best.quorum,
            tuple(
                health.NodeRecord(n.name, n.state, n.weight, n.dynamic_weight, n.outside, n.status == "QUARANTINED")
                for n in best.nodes
            ),
            tuple(health.GroupRecord(g.name, g.state, self.node_name(g.owner), g.desired_online) for g in best.groups),
            witness_votes=None if best.quorum_row.mode == "NodeMajority" else best.quorum_row.witness_dynamic_weight,
            forced=best.quorum_row.forced,
            disk_only=best.quorum_row.mode == "DiskOnly",
            full_volumes=tuple((name, remedy(name, space)) for name, space in self.spaces().items() if space.full),
        )

    def verdict(self) -> health.Health:
        """Return whether the lab is healthy, degraded or down."""
        return health.verdict(self.lab_state())

    def unhealthy(self) -> list[str]:
        """Return the reasons why the lab is not healthy; an empty list if it is."""
        return [problem.text for problem in health.problems(self.lab_state())]


def group_problem(row: node_pb2.GroupRow) -> str:
    """Return why a group with a `problem` is not online. For a failed group, the failure comes before the policy."""
    if row.state == "FAILED" and row.reason not in row.problem:
        return f"{row.reason}; {row.problem}"
    return row.problem


def _retry_s(row: node_pb2.GroupRow | node_pb2.ResourceRow) -> float | None:
    return row.retry_in_ms / 1000 if row.HasField("retry_in_ms") else None


def _rank(reply: node_pb2.StatusReply) -> tuple[bool, int, bool, int]:
    leads = reply.leader == reply.node
    return health.view_rank(quorum=reply.quorum, term=reply.term, leads=leads, commit=reply.commit)


def key_text(key: int, shared: bool = False) -> str:
    """Format a reservation key in hexadecimal, followed by its decoded fields if it is an hvcluster key."""
    parts = ReservationKey.decode(key)
    if parts is None:
        return f"{key:016x}"
    if shared:  # keys on the witness and on shared volumes carry no fencing token
        return f"{key:016x} (node {parts.node})"
    return f"{key:016x} (fencing token {parts.fencing_token}, node {parts.node})"


def port_text(nexus: san_pb2.ScsiNexus) -> str:
    """Return the path name of an initiator port, decoding it from the ISID if necessary."""
    return path_of_port(PathName(nexus.port))
