"""The leader records each change in the state of a network or an interface: events 1125 to 1130 (decision 0073).

Every heartbeat lists the peers that its sender does not hear on each network. The nodes notice one fault at slightly
different times, so a state is recorded only once it has lasted for a few heartbeats.
"""

from typing import Final

from model.cluster.network_states import InterfaceState, NetworkState, interface_states, network_state
from model.cluster.networks import ClusterNetwork
from model.cluster.vocabulary import Instant, NodeId
from model.history.facts import FactKind
from node.core.database.context import NodeContext

from .heartbeats import Heartbeats

SETTLE_DELAYS: Final = 3
"""The nodes' last heartbeats, their checks and their reports can each be one interval apart."""
_INTERFACE_FACTS: Final = {
    InterfaceState.UP: (FactKind.INTERFACE_UP, "{node} exchanges heartbeats on {network} again"),
    InterfaceState.UNREACHABLE: (FactKind.INTERFACE_UNREACHABLE, "{node} reaches only some nodes on {network}"),
    InterfaceState.FAILED: (FactKind.INTERFACE_FAILED, "{node} reaches no other node on {network}"),
}
_NETWORK_FACTS: Final = {
    NetworkState.UP: (FactKind.NETWORK_UP, "the working interfaces on {network} reach each other again"),
    NetworkState.PARTITIONED: (FactKind.NETWORK_PARTITIONED, "some nodes cannot reach each other on {network}"),
    NetworkState.DOWN: (FactKind.NETWORK_DOWN, "no two nodes reach each other on {network}"),
}


class _WatchedNetwork:
    """What the leader has recorded about a network, and what it measures at present."""

    def __init__(self) -> None:
        self.state = NetworkState.UP
        self.interfaces: dict[NodeId, InterfaceState] = {}
        self.measured: dict[NodeId, InterfaceState] = {}
        self.unchanged_delays = 0


class NetworkMonitor:
    """A new leader starts from healthy networks, so it records again a fault that has lasted."""

    def __init__(self, context: NodeContext, beats: Heartbeats) -> None:
        self._me = context.me
        self._database = context.database
        self._out = context.out
        self._beats = beats
        self._networks: dict[str, _WatchedNetwork] = {}

    def start(self) -> None:
        """Begin a term as the leader."""
        self._networks.clear()

    def tick(self, now: Instant) -> None:
        """Measure the networks. The leader calls this once per heartbeat interval."""
        members = self._database().members
        nodes = [self._me, *(node for node in self._beats.steady_peers(now) if node in members and members[node].up)]
        if len(nodes) < 2:
            return  # a node on its own learns nothing about its networks
        for network in self._database().settings.networks:
            if not network.is_enabled:
                self._networks.pop(network.bus, None)
                continue
            watched = self._networks.setdefault(network.bus, _WatchedNetwork())
            measured = interface_states(nodes, self._beats.unheard_routes(now, network.bus, nodes))
            watched.unchanged_delays = watched.unchanged_delays + 1 if measured == watched.measured else 0
            watched.measured = measured
            if watched.unchanged_delays == SETTLE_DELAYS:
                self._record(network, watched)

    def _record(self, network: ClusterNetwork, watched: _WatchedNetwork) -> None:
        for node, interface in sorted(watched.measured.items()):
            if interface is not watched.interfaces.get(node, InterfaceState.UP):
                kind, text = _INTERFACE_FACTS[interface]
                reason = text.format(node=self._out.name(node), network=network.name)
                self._out.fact(kind, reason, peer=node, network=network.bus)
        watched.interfaces |= watched.measured
        state = network_state(watched.measured.values())
        if state is not watched.state:
            watched.state = state
            kind, text = _NETWORK_FACTS[state]
            self._out.fact(kind, text.format(network=network.name), network=network.bus)
