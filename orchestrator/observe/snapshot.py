"""What a cluster looks like right now: the answers of its nodes and of the array, and which node to believe.

Merges answers, asks nothing. Believed first is a node that knows of a leader with quorum; among these the one with the
newest term, then the leader itself, then the newest database.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from dataclasses import dataclass, field

from hvcluster.v1 import node_pb2, san_pb2
from model.cluster import health
from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import NodeId, PathName, ReservationKey
from orchestrator.driver.driver import Member
from orchestrator.driver.state import Life
from orchestrator.lab.lab import BUS_NAMES
from runtime.iscsi.isid import path_of_port


@dataclass(frozen=True, slots=True)
class OnlineProblem:
    """Why a group or a resource is not online now.

    `retry_s`: seconds until it is tried again by itself; 0: as soon as that has changed; None: not at all.
    """

    name: str
    reason: str
    retry_s: float | None

    @property
    def remedy(self) -> str:
        """The command that tries at once."""
        return f"hvc online {shlex.quote(self.name)}"


@dataclass(frozen=True, slots=True)
class Snapshot:
    """A lab at one moment.

    `luns` is None if the array did not reply. `client_errors`: the groups that failed a client's request, by name.
    """

    definition: ClusterDefinition
    members: tuple[Member, ...]
    replies: Mapping[NodeId, node_pb2.StatusReply] = field(default_factory=dict)
    luns: tuple[san_pb2.LunRow, ...] | None = None
    client_errors: Mapping[str, str] = field(default_factory=dict)

    @property
    def best(self) -> node_pb2.StatusReply | None:
        """The answer to believe, None when no node answered."""
        return max(self.replies.values(), key=_weight, default=None)

    @property
    def quorum(self) -> bool:
        """Whether some node has evidence of quorum. That outlasts a leader by the time of an election."""
        return any(answer.quorum for answer in self.replies.values())

    @property
    def has_leader(self) -> bool:
        """Whether some node says that it leads the cluster, with quorum."""
        return any(answer.quorum and answer.leader == node for node, answer in self.replies.items())

    def group(self, name: str) -> node_pb2.GroupRow | None:
        """A group as the node to believe has it."""
        best = self.best
        return None if best is None else next((g for g in best.groups if g.name == name), None)

    def migration(self, name: str) -> str:
        """How far the migration of a VM is, or how its last one ended (MigrationState); "" when nobody answers.

        How far one under way is, its source alone knows.
        """
        row = self.group(name)
        if row is None:
            return ""
        source = self.replies.get(NodeId(row.owner))
        rows = source.groups if source is not None and row.moving_to else ()
        return next((g.migration for g in rows if g.name == name and g.moving_to), row.migration)

    def problems(self) -> list[OnlineProblem]:
        """What is not online now although it should be, and why: groups by their leader, resources by their owners."""
        best, found = self.best, list[OnlineProblem]()
        for row in best.groups if best is not None else ():
            if row.problem:
                found.append(OnlineProblem(row.name, row.problem, _retry_s(row)))
            owner = self.replies.get(NodeId(row.owner))
            rows = next((r.resources for r in owner.groups if r.name == row.name), ()) if owner is not None else ()
            found += [OnlineProblem(r.name, r.problem, _retry_s(r)) for r in rows if r.problem]
        return found

    def node_name(self, node: int) -> str:
        """The name of a node, "-" for nobody."""
        return self.definition.node_name(NodeId(node)) if node else "-"

    def lun(self, number: int) -> san_pb2.LunRow | None:
        """A LUN as the array has it."""
        return next((row for row in self.luns or () if row.lun == number), None)

    def routes(self, node: NodeId) -> list[tuple[str, int, bool]]:
        """The bus routes a node should have, as (bus, peer, whether it is up): every bus to every peer that is up.

        Direct calls stand in for a bus that fails; they are no route of their own here.
        """
        best, answer = self.best, self.replies.get(node)
        if best is None or answer is None:
            return []
        up = {(route.bus, route.peer) for route in answer.routes if route.up}
        peers = [row.id for row in best.nodes if row.id != node and row.state in ("UP", "PAUSED")]
        return [(bus, peer, (bus, peer) in up) for bus in BUS_NAMES for peer in peers]

    def outside(self) -> set[int]:
        """Nodes that do not belong to the cluster, by their ids."""
        return {row.id for row in self.best.nodes if row.outside} if self.best is not None else set()

    def running(self, node: NodeId) -> frozenset[str]:
        """Return the groups that a node reports as running on it."""
        return frozenset(vm.group for vm in self.replies[node].vms if vm.phase == "RUNNING")

    def lab_state(self) -> health.LabState:
        """Return the input of the health check."""
        best = self.best
        return health.LabState(
            self.definition,
            view=None if best is None else self._cluster_view(best),
            reports={
                self.node_name(node): health.NodeReport(
                    answer.service, self.running(node), frozenset(vm.group for vm in answer.vms if vm.disk_full)
                )
                for node, answer in sorted(self.replies.items())
            },
            stopped={m.name: m.condition for m in self.members if m.life is not Life.RUNNING},
            array_replies=self.luns is not None,
            client_errors=self.client_errors,
        )

    def _cluster_view(self, best: node_pb2.StatusReply) -> health.ClusterView:
        return health.ClusterView(
            best.quorum,
            tuple(health.NodeRecord(n.name, n.state, n.weight, n.dynamic_weight, n.outside) for n in best.nodes),
            tuple(health.GroupRecord(g.name, g.state, self.node_name(g.owner), g.desired_online) for g in best.groups),
            witness_votes=None if best.quorum_row.mode == "NodeMajority" else best.quorum_row.witness_dynamic_weight,
            forced=best.quorum_row.forced,
            disk_only=best.quorum_row.mode == "DiskOnly",
        )

    def verdict(self) -> health.Health:
        """Return whether the lab is healthy, degraded or down."""
        return health.verdict(self.lab_state())

    def unhealthy(self) -> list[str]:
        """Return the reasons why the lab is not healthy; an empty list if it is."""
        return [problem.text for problem in health.problems(self.lab_state())]


def _retry_s(row: node_pb2.GroupRow | node_pb2.ResourceRow) -> float | None:
    return row.retry_in_ms / 1000 if row.HasField("retry_in_ms") else None


def _weight(answer: node_pb2.StatusReply) -> tuple[bool, int, bool, int]:
    leads = answer.leader == answer.node
    return health.view_rank(quorum=answer.quorum, term=answer.term, leads=leads, commit=answer.commit)


def key_text(key: int, shared: bool = False) -> str:
    """A reservation key as people read it: hexadecimal, and what it says if it is one of ours."""
    parts = ReservationKey.decode(key)
    if parts is None:
        return f"{key:016x}"
    if shared:  # nobody owns the witness or a volume by generation
        return f"{key:016x} (node {parts.node})"
    return f"{key:016x} (generation {parts.generation}, node {parts.node})"


def port_text(nexus: san_pb2.ScsiNexus) -> str:
    """An initiator port as people read it: the path's name, where the array knows it by an ISID that spells that."""
    return path_of_port(PathName(nexus.port))
