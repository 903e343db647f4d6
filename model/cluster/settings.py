"""The settings that the cluster stores for scripts and operators, but that play no part in a failover.

Each is a field of its object, and ends with that object.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache
from typing import Final, Literal, TypeAlias

from model.values import Value, replace

from .parameters import StoredParameter
from .vocabulary import NO_NODE, NodeId

CORE_GROUP: Final = "Cluster Group"
AVAILABLE_STORAGE: Final = "Available Storage"
CLUSTER_NAME: Final = "Cluster Name"
CLUSTER_ADDRESS: Final = "Cluster IP Address"
NETWORK_PREFIX: Final = "Cluster Network "
"""The initial name of a heartbeat network is this prefix followed by the bus letter."""

Descriptions: TypeAlias = tuple[tuple[str, str], ...]
"""Sorted pairs of a name and a description that is not empty."""


def described(descriptions: Descriptions, name: str, text: str) -> Descriptions:
    """Return `descriptions` with `text` for `name`."""
    return tuple(sorted(pair for pair in {**dict(descriptions), name: text}.items() if pair[1]))


class GroupSettings(Value):
    """The settings of a group. A disk has its description itself."""

    description: str = ""
    resource_descriptions: Descriptions = ()


class Tenure(Value):
    """Identifies a node until it restarts or is drained."""

    node: int
    incarnation: int
    drains: int


class CoreGroup(Value):
    """Cluster Group or Available Storage. `moved_to` is the node to which an operator last moved it."""

    name: str
    settings: GroupSettings = GroupSettings()
    moved_to: Tenure | None = None

    def owner(self, drained: Mapping[Tenure, bool], leader: int) -> NodeId:
        """Return the owner, or NO_NODE. `drained` tells for each node that is up whether it is drained.

        A core group runs no process, so it needs no failover. Its owner is the node that it was moved to, until that
        node goes down or is drained. Otherwise it is the leader, unless that is drained.
        """
        ranks = {group: (group == self.moved_to, not drained[group], group.node == leader) for group in drained}
        return NodeId(max(ranks, key=ranks.__getitem__).node) if ranks else NO_NODE


class NetworkSettings(Value):
    """A cluster network. `clients` is the role ClusterAndClient, and a `metric` of None is AutoMetric."""

    bus: str
    name: str
    clients: bool
    metric: int | None = None
    description: str = ""

    @property
    def role(self) -> Literal["Cluster", "ClusterAndClient"]:
        """The name of the network's role in Windows Server."""
        return "ClusterAndClient" if self.clients else "Cluster"

    @property
    def effective_metric(self) -> int:
        """The metric that was set, or else the automatic one. Windows prefers the lowest for cluster traffic."""
        automatic = (70384 if self.clients else 30384) + ord(self.bus) - ord("A")
        return automatic if self.metric is None else self.metric


class NetworkOrder(Value):
    """The cluster networks by their bus, most preferred first: for Raft and redirected I/O, and for live migration."""

    cluster: tuple[str, ...] = ()
    migration: tuple[str, ...] = ()


@lru_cache
def _order_by_metric(networks: tuple[NetworkSettings, ...]) -> NetworkOrder:
    by_metric = [network.bus for network in sorted(networks, key=lambda network: network.effective_metric)]
    return NetworkOrder(cluster=tuple(by_metric), migration=(*by_metric[1:], *by_metric[:1]))


class NodeSettings(Value):
    """The settings of a member, which end with its eviction. Its interfaces are named by their bus."""

    node: NodeId
    description: str = ""
    interface_descriptions: Descriptions = ()


class ClusterSettings(Value):
    """The settings of the cluster, and of the objects that every cluster has.

    `share_path` is the path of the file share witness as the operator wrote it, or "". `witness_description` is that of
    a file share or cloud witness. `added_vm_networks` are the VM networks that operators have created.
    """

    description: str = ""
    share_path: str = ""
    witness_description: str = ""
    core_groups: tuple[CoreGroup, ...] = (CoreGroup(AVAILABLE_STORAGE), CoreGroup(CORE_GROUP))
    networks: tuple[NetworkSettings, ...] = (
        NetworkSettings("A", f"{NETWORK_PREFIX}A", True),
        NetworkSettings("B", f"{NETWORK_PREFIX}B", False),
    )
    nodes: tuple[NodeSettings, ...] = ()
    added_vm_networks: tuple[str, ...] = ()
    parameters: tuple[StoredParameter, ...] = ()

    def parameter(self, name: str, default: int, lun: int | None = None, disk_id: int | None = None) -> int:
        """Return a stored parameter of the cluster, or of the disk with this LUN and id."""
        for stored in self.parameters:
            if (stored.name, stored.lun, stored.disk_id) == (name, lun, disk_id):
                return stored.value
        return default

    def core_group(self, name: str) -> CoreGroup:
        """Return the core group with this exact name."""
        return next(group for group in self.core_groups if group.name == name)

    def network_order(self) -> NetworkOrder:
        """Return the networks by metric. Live migration avoids the one that carries cluster traffic, if it can.

        Source: Microsoft, "Designating a Preferred Network for Cluster Shared Volumes Communication" (ff182335).
        """
        return _order_by_metric(self.networks)

    def network(self, bus: str) -> NetworkSettings:
        """Return the network of a bus."""
        return next(network for network in self.networks if network.bus == bus)

    def node(self, node: int) -> NodeSettings:
        """Return the settings of a node."""
        return next((settings for settings in self.nodes if settings.node == node), NodeSettings(NodeId(node)))

    def with_object(self, new: CoreGroup | NetworkSettings | NodeSettings) -> ClusterSettings:
        """Return a copy with other settings for one core group, network or node."""
        match new:
            case CoreGroup():
                return replace(self, core_groups=tuple(new if g.name == new.name else g for g in self.core_groups))
            case NetworkSettings():
                return replace(
                    self, networks=tuple(new if network.bus == new.bus else network for network in self.networks)
                )
            case NodeSettings():
                nodes = sorted({**{node.node: node for node in self.nodes}, new.node: new}.items())
                return replace(
                    self, nodes=tuple(settings for node, settings in nodes if settings != NodeSettings(node))
                )
