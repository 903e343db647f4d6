"""The networks on which this node calls its peers, and the peers' addresses on them."""

from collections import defaultdict
from collections.abc import Mapping

from model.cluster.vocabulary import NodeId
from node.core.interface.routes import RoutingTable


class PeerRoutes(RoutingTable):
    """`addresses` has each peer's gRPC address, and may gain peers later.

    The address holds for every network on which the peer announces no other.
    """

    def __init__(self, addresses: Mapping[NodeId, tuple[str, int]]) -> None:
        super().__init__()
        self._configured = addresses
        self._announced: defaultdict[NodeId, dict[str, str]] = defaultdict(dict)

    def announced(self, peer: NodeId, network: str, host: str) -> None:
        """Record a peer's IP address on a network."""
        if peer in self._configured:
            self._announced[peer][network] = host

    def address(self, peer: NodeId, network: str) -> tuple[str, int]:
        host, port = self._configured[peer]
        return self._announced[peer].get(network, host), port

    def has_address(self, peer: NodeId, address: tuple[str, int]) -> bool:
        """Return True if the peer has this address on some network."""
        return address == self._configured[peer] or address[0] in self._announced[peer].values()
