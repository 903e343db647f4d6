"""The states of a cluster network and of its interfaces, which follow from the routes between its nodes.

A route is down if heartbeats are missing in either direction. Source: CLUSTER_NETINTERFACE_STATE and
CLUSTER_NETWORK_STATE in the Failover Cluster API. That a network stays Up beside a failed interface is our reading.
"""

from collections.abc import Collection, Iterable
from enum import Enum

from .vocabulary import NodeId


class InterfaceState(Enum):
    """The state of one node on one network. The values are the names that Windows Server prints."""

    UP = "Up"
    UNREACHABLE = "Unreachable"  # it misses a node whose own interface works
    FAILED = "Failed"  # it reaches no other node
    UNAVAILABLE = "Unavailable"  # its node is down


class NetworkState(Enum):
    """The state of a network. The values are the names that Windows Server prints."""

    UP = "Up"
    PARTITIONED = "Partitioned"
    DOWN = "Down"
    UNAVAILABLE = "Unavailable"


def interface_states(
    nodes: Collection[NodeId], unheard: Collection[tuple[NodeId, NodeId]]
) -> dict[NodeId, InterfaceState]:
    """Return the state of each node's interface to one network.

    Args:
        nodes: The nodes that are up. Routes to other nodes are ignored.
        unheard: Pairs of a receiver and a sender whose heartbeats do not arrive on this network.
    """
    if not unheard:
        return dict.fromkeys(nodes, InterfaceState.UP)
    missed: dict[NodeId, set[NodeId]] = {node: set() for node in nodes}
    for receiver, sender in unheard:
        if receiver != sender and receiver in missed and sender in missed:
            missed[receiver].add(sender)
            missed[sender].add(receiver)
    failed = {node for node, peers in missed.items() if peers and len(peers) == len(missed) - 1}
    states = {}
    for node, peers in missed.items():
        if node in failed:
            states[node] = InterfaceState.FAILED
        elif peers - failed:
            states[node] = InterfaceState.UNREACHABLE
        else:
            states[node] = InterfaceState.UP
    return states


def network_state(interfaces: Iterable[InterfaceState]) -> NetworkState:
    """Return the state of a network that has these interfaces."""
    available = set(interfaces) - {InterfaceState.UNAVAILABLE}
    if not available:
        return NetworkState.UNAVAILABLE
    if InterfaceState.UNREACHABLE in available:
        return NetworkState.PARTITIONED
    return NetworkState.UP if InterfaceState.UP in available else NetworkState.DOWN
