"""A snapshot of a lab: the views of its nodes, the states of its processes, and the LUNs of its array."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from hvcluster.v1 import san_pb2
from model.cluster.vocabulary import NodeId, PathName, ReservationKey
from model.lab.lab import BUS_NAMES
from model.status import health
from model.status.cluster_view import ClusterView
from model.storage.isid import path_of_port
from orchestrator.driver.driver import Member
from orchestrator.driver.state import ProcessState


@dataclass(frozen=True)
class Snapshot(ClusterView):
    """The state of a lab at one moment.

    `luns` is None if the array did not reply. `client_errors` maps each group that failed the client check to its
    error.
    """

    members: tuple[Member, ...] = ()
    luns: tuple[san_pb2.LunRow, ...] | None = None
    client_errors: Mapping[str, str] = field(default_factory=dict)

    @property
    def silent(self) -> frozenset[str]:
        """The nodes whose process is running but did not reply. What they run is unknown."""
        running = (m for m in self.members if m.node and m.state is ProcessState.RUNNING)
        return frozenset(m.name for m in running if m.node not in self.replies)

    def lun(self, number: int) -> san_pb2.LunRow | None:
        """Return the array's row for a LUN, or None."""
        return next((row for row in self.luns or () if row.lun == number), None)

    def routes(self, node: NodeId) -> list[tuple[str, int, bool]]:
        """Return (bus, peer, is_up) for each bus and each peer that is up or paused.

        Direct gRPC calls, which replace a failed bus, are not listed as routes.
        """
        reply = self.replies.get(node)
        if reply is None:
            return []
        up = {(route.bus, route.peer) for route in reply.routes if route.up}
        peers = [row.id for row in self.nodes if row.id != node and row.active]
        return [(bus, peer, (bus, peer) in up) for bus in BUS_NAMES for peer in peers]

    def lab_state(self) -> health.LabState:
        """Return the lab's state in the form that the health check takes."""
        stopped = {m.name: m.condition for m in self.members if m.state is not ProcessState.RUNNING and m.is_needed}
        return health.LabState(self, stopped, self.luns is not None, self.client_errors)

    def verdict(self) -> health.Health:
        """Return whether the lab is healthy, degraded or down."""
        return health.verdict(self.lab_state())

    def unhealthy(self) -> list[str]:
        """Return the reasons why the lab is not healthy; an empty list if it is."""
        return [problem.text for problem in health.problems(self.lab_state())]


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
