"""The settings that the cluster stores for scripts and operators.

Only the networks and the preferred site play a part in a failover. Each setting is a field of its object, and ends
with that object.
"""

from typing import Final, TypeAlias

from model.values import Value, replace

from .networks import DEFAULT_NETWORKS, ClusterNetwork, NetworkOrder, by_adapter, client_network, order_of
from .parameters import StoredParameter
from .vocabulary import NodeId

CORE_GROUP: Final = "Cluster Group"
AVAILABLE_STORAGE: Final = "Available Storage"
CLUSTER_NAME: Final = "Cluster Name"
CLUSTER_ADDRESS: Final = "Cluster IP Address"

Descriptions: TypeAlias = tuple[tuple[str, str], ...]
"""Sorted pairs of a name and a description that is not empty."""


def described(descriptions: Descriptions, name: str, text: str) -> Descriptions:
    """Return `descriptions` with `text` for `name`."""
    return tuple(sorted(pair for pair in {**dict(descriptions), name: text}.items() if pair[1]))


class GroupSettings(Value):
    """The settings of a group. A disk has its description itself."""

    description: str = ""
    resource_descriptions: Descriptions = ()


class CoreGroup(Value):
    """The settings of Cluster Group or Available Storage. `model.cluster.core_groups` has their owners and states."""

    name: str
    settings: GroupSettings = GroupSettings()


class NodeSettings(Value):
    """The settings of a member, which end with its eviction. Its interfaces are named by their bus."""

    node: NodeId
    description: str = ""
    interface_descriptions: Descriptions = ()


class StoredDomain(Value):
    """A site, rack or chassis that an operator has added or changed. It exists even without nodes; see `places`."""

    path: tuple[str, ...]
    description: str = ""
    location: str = ""


class ClusterSettings(Value):
    """The settings of the cluster, and of the objects that every cluster has.

    `share_path` is the path of the file share witness as the operator wrote it, or "". `witness_description` is that of
    a file share or cloud witness. `added_vm_networks` are the VM networks that operators have created.
    `declared_networks` are the `networks` as the lab file has them. `roles_version` rises with every change of a role.
    """

    description: str = ""
    share_path: str = ""
    witness_description: str = ""
    core_groups: tuple[CoreGroup, ...] = (CoreGroup(AVAILABLE_STORAGE), CoreGroup(CORE_GROUP))
    networks: tuple[ClusterNetwork, ...] = DEFAULT_NETWORKS
    declared_networks: tuple[ClusterNetwork, ...] = DEFAULT_NETWORKS
    roles_version: int = 0
    nodes: tuple[NodeSettings, ...] = ()
    added_vm_networks: tuple[str, ...] = ()
    parameters: tuple[StoredParameter, ...] = ()
    fault_domains: tuple[StoredDomain, ...] = ()
    preferred_site: str | None = None
    """The preferred site, or "" for none, once an operator has set it. Read `ClusterDefinition.preferred_site`."""

    def preferred_site_or(self, initial: str) -> str:
        """Return the current preferred site of a cluster that was created with `initial`."""
        return initial if self.preferred_site is None else self.preferred_site

    def fault_domain(self, path: tuple[str, ...]) -> StoredDomain:
        """Return the settings of a site, rack or chassis."""
        return next((stored for stored in self.fault_domains if stored.path == path), StoredDomain(path))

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
        """Return the enabled networks in the order in which traffic takes them."""
        return order_of(self.networks)

    @property
    def client_bus(self) -> str:
        """The network that has the cluster's own address: the first for clients in the lab file, or else the first."""
        return client_network(self.declared_networks).bus

    def interface_name(self, bus: str) -> str:
        """Return the name of a host's interface to a network. On a shared adapter, that is a virtual adapter."""
        network = next(network for network in self.declared_networks if network.bus == bus)
        is_shared = len(by_adapter(self.declared_networks)[network.adapter]) > 1
        return f"vEthernet ({network.name})" if is_shared else network.adapter.name

    def without_cluster(self) -> ClusterSettings:
        """Return what the hosts keep when their cluster is removed: their networks and their switches."""
        return ClusterSettings(
            networks=self.declared_networks,
            declared_networks=self.declared_networks,
            roles_version=self.roles_version + (self.networks != self.declared_networks),
            added_vm_networks=self.added_vm_networks,
        )

    def network(self, bus: str) -> ClusterNetwork:
        """Return the network of a bus."""
        return next(network for network in self.networks if network.bus == bus)

    def node(self, node: int) -> NodeSettings:
        """Return the settings of a node."""
        return next((settings for settings in self.nodes if settings.node == node), NodeSettings(NodeId(node)))

    def with_object(self, new: CoreGroup | ClusterNetwork | NodeSettings) -> ClusterSettings:
        """Return a copy with other settings for one core group, network or node."""
        match new:
            case CoreGroup():
                return replace(self, core_groups=tuple(new if g.name == new.name else g for g in self.core_groups))
            case ClusterNetwork():
                networks = tuple(new if network.bus == new.bus else network for network in self.networks)
                has_new_role = new.role is not self.network(new.bus).role
                return replace(self, networks=networks, roles_version=self.roles_version + has_new_role)
            case NodeSettings():
                nodes = sorted({**{node.node: node for node in self.nodes}, new.node: new}.items())
                return replace(
                    self, nodes=tuple(settings for node, settings in nodes if settings != NodeSettings(node))
                )
