"""What a cluster loses with a site or with cluster networks, whether they are killed or cut off."""

from collections.abc import Collection
from typing import Final

from model.cluster.definition import ClusterDefinition
from model.links.carried import lost_links
from model.links.table import LinkKind
from model.scenario.fault_domains import find_domain, has_array, has_witness

from .definition import NO_ARRAY, FaultImpact, FaultLoss, member_names

NO_NETWORK: Final = "it takes away the only cluster network"
NO_OTHER_WAY: Final = "it takes away the only way to the array, or that of some clients"


def loss_of_domain(cluster: ClusterDefinition, target: str) -> FaultLoss:
    """Return what the rest of a cluster loses with a site or rack. Raises Failure NOT_FOUND."""
    domain = find_domain(cluster, target)
    nodes = tuple(node.name for node in domain.nodes)
    witness = has_witness(cluster, domain)
    if has_array(cluster, domain):
        return FaultLoss(FaultImpact.LASTING, nodes, witness, irreplaceable=NO_ARRAY)
    return FaultLoss(FaultImpact.FAILOVER, nodes, witness)


def loss_of_buses(cluster: ClusterDefinition, buses: Collection[str], *, on_all_hosts: bool) -> FaultLoss:
    """Return what one host or all hosts lose with some cluster networks, and with everything that lies on them."""
    lost = lost_links(cluster.cluster_networks, buses)
    lost_kinds = {link.kind for link in lost}
    lost_paths = {link.end for link in lost if link.kind is LinkKind.ARRAY}
    is_isolated = len(member_names(cluster)) > 1 and set(buses).issuperset(cluster.enabled_buses)
    has_no_storage = bool(lost_paths) and lost_paths.issuperset(cluster.paths)
    stops_groups = is_isolated or has_no_storage or not cluster.address_buses.isdisjoint(buses)
    if LinkKind.NETWORK in lost_kinds or (stops_groups and on_all_hosts):
        why = NO_NETWORK if is_isolated else NO_OTHER_WAY
        return FaultLoss(FaultImpact.LASTING, irreplaceable=why if on_all_hosts else "")
    waits_for_path = bool(lost_paths)  # I/O waits until it takes another path
    impact = FaultImpact.FAILOVER if stops_groups or waits_for_path else FaultImpact.NONE
    return FaultLoss(
        impact, witness=on_all_hosts and cluster.file_witness is not None and LinkKind.WITNESS in lost_kinds
    )
