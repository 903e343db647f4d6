"""The routing table that a node's shell keeps from the core's SetRoutes effects."""

from typing import Final

from model.cluster.networks import NetworkOrder
from model.cluster.vocabulary import NodeId

from .effects import SetRoutes

NO_ROUTES: Final = NetworkOrder()
NO_MIGRATION_NETWORK: Final = "a cluster network is not available for this operation (0x13AB)"


class RoutingTable:
    """The networks on which this node may call each peer. A network is named by its bus, and "" means none."""

    def __init__(self) -> None:
        self._routes: dict[NodeId, NetworkOrder] = {}

    def set(self, effect: SetRoutes) -> None:
        self._routes[effect.peer] = effect.networks

    def clear(self) -> None:
        self._routes.clear()

    def for_cluster(self, peer: NodeId) -> str:
        """Return the network for Raft and other messages to a peer."""
        return next(iter(self._routes.get(peer, NO_ROUTES).cluster), "")

    def for_migration(self, peer: NodeId) -> str:
        """Return the network for a VM's memory."""
        return next(iter(self._routes.get(peer, NO_ROUTES).migration), "")

    def is_up(self, peer: NodeId, network: str) -> bool:
        return network in self._routes.get(peer, NO_ROUTES).cluster
