"""Publishes a node's state and its VMs' addresses as retained messages.

These messages are for observers and the virtual switch; nodes never act on them.
"""

from collections.abc import Sequence

from hvcluster.v1 import heartbeat_pb2
from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import FencingToken, Incarnation, NodeId

from .bus import HeartbeatBus


class Announcer:
    """Publishes one node's retained announcements."""

    def __init__(self, definition: ClusterDefinition, node: NodeId, buses: Sequence[HeartbeatBus]) -> None:
        self._definition = definition
        self._node = node
        self._buses = buses
        self._announced: tuple[str, Incarnation] | None = None

    def vm(
        self,
        group: str,
        fencing_token: FencingToken,
        address: str,
        resumed: bool = False,
        ports: Sequence[int] = (),
        *,
        is_real: bool = False,
    ) -> None:
        """Announce the address of a VM or role, and the ports of a real VM's guest."""
        payload = heartbeat_pb2.VmAnnouncement(
            cluster_id=self._definition.id,
            vm=group,
            node=self._node,
            fencing_token=fencing_token,
            address=address,
            resumed=resumed,
            ports=ports,
            is_real=is_real,
        ).SerializeToString()
        for bus in self._buses:
            bus.announce("vm", group, payload)

    def node(self, state: str, incarnation: Incarnation, admin_address: str) -> None:
        """Announce the node's state if it changed."""
        if (state, incarnation) == self._announced:
            return
        self._announced = (state, incarnation)
        payload = heartbeat_pb2.NodeAnnouncement(
            cluster_id=self._definition.id,
            node=self._node,
            name=self._definition.node_name(self._node),
            state=state,
            incarnation=incarnation,
            admin_address=admin_address,
        ).SerializeToString()
        for bus in self._buses:
            bus.announce("node", str(self._node), payload)
