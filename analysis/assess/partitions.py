"""Splits the running hosts into the sets that can still reach each other and the witness."""

from collections.abc import Set
from dataclasses import dataclass

from model.cluster.vocabulary import NodeId
from model.links.table import LinkKind

from .damage import ClusterDamage


@dataclass(frozen=True, slots=True)
class Partition:
    """Hosts that reach each other and no others. `witness` is True if they also reach a working witness."""

    hosts: frozenset[NodeId]
    witness: bool


def partitions_of(damage: ClusterDamage) -> list[Partition] | None:
    """Return the partitions, or None if the cuts are not clean, as when two sites that are cut both reach a third."""
    cluster = damage.cluster
    running = {node.name: node.id for node in cluster.nodes if not node.outside and node.name not in damage.killed}
    sides = _sides(damage, running.keys())
    if sides is None or damage.all_buses_lost:
        return None

    if cluster.witness_lun is None:
        without_witness = {cut.target for cut in damage.cuts if cut.ends(LinkKind.WITNESS)}
    else:
        without_witness = {name for name in running if not damage.paths_of(name)}
    witness_works = cluster.has_witness and not damage.witness_lost
    partitions = []
    for side in sides:
        all_reach_witness = side.isdisjoint(without_witness)
        none_reaches_witness = side <= without_witness
        if not all_reach_witness and not none_reaches_witness:
            return None
        hosts = frozenset(running[name] for name in side)
        partitions.append(Partition(hosts, witness=witness_works and all_reach_witness))
    return partitions


def _sides(damage: ClusterDamage, running: Set[str]) -> list[frozenset[str]] | None:
    """Return the sets of hosts that reach each other, or None if they overlap or a cut is not between two sides."""
    reachable = {name: set(running) for name in running}
    for cut in damage.cuts:
        peers = cut.ends(LinkKind.ROUTE)
        if not peers or cut.target not in running:
            continue
        if "" in peers or cut.direction != "both":
            return None
        for other in running & set(peers):
            reachable[cut.target].discard(other)
            reachable[other].discard(cut.target)
    sides = list(dict.fromkeys(frozenset(hosts) for hosts in reachable.values()))
    sides_overlap = sum(map(len, sides)) > len(running)
    return None if sides_overlap else sides
