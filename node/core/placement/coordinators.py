"""Choose the coordinator node of each Cluster Shared Volume.

An available coordinator keeps its volume unless a move would even out the distribution (2012 R2 and later). A volume
that an operator placed is never moved for balance. Any other is kept in its preferred site while a node there can
coordinate it.

Source: Microsoft Learn, "Use Cluster Shared Volumes in a failover cluster".
"""

from collections.abc import Collection, Container, Iterable, Sequence

from model.cluster.vocabulary import NO_NODE, LunId, NodeId
from model.formats.wording import listed
from node.core.database.database import Database, Volume
from node.core.interface.commands import AssignVolume


def coordinators(
    database: Database, able: Iterable[NodeId], balances: bool, held: Container[str] = ()
) -> list[AssignVolume]:
    """Assign a coordinator to each volume that lacks one, or that should return to its preferred site.

    The volumes named in `held` are left alone.

    If every volume already has a coordinator and `balances` is set, move at most one volume to balance the nodes.
    """
    counts = dict.fromkeys(sorted(able), 0)
    for volume in database.volumes.values():
        if volume.coordinator in counts:
            counts[volume.coordinator] += 1
    planned: list[AssignVolume] = []
    free = [volume for volume in database.volumes.values() if volume.name not in held]
    for volume in free:
        allowed = in_preferred_site(database, volume, counts)
        if counts and volume.coordinator not in (counts if volume.chosen else allowed):
            owner = _least_loaded(allowed, counts)
            counts[owner] += 1
            planned.append(_assign(volume, owner, _why(volume, counts)))
    if planned or not balances or not counts:
        return planned
    fullest = max(counts, key=lambda node: (counts[node], -node))
    members = database.members
    for volume in free:
        if volume.coordinator != fullest or volume.chosen:
            continue
        owner = _least_loaded(in_preferred_site(database, volume, counts), counts)
        if counts[fullest] - counts[owner] >= 2:
            reason = f"{members[fullest].name} coordinates {counts[fullest]} volumes, more than {members[owner].name}"
            return [_assign(volume, owner, reason)]
    return []


def describe_stall(coordinator: str, volumes: Sequence[Volume]) -> str:
    """Return why some volumes cannot leave their stalled coordinator."""
    return f"{listed([volume.name for volume in volumes])} could not move: the coordinator, {coordinator}, is stalled"


def used_elsewhere(database: Database, coordinator: NodeId) -> list[Volume]:
    """Return the volumes of a coordinator on which the groups of other nodes run."""
    luns: set[LunId] = set()
    for group in database.groups.values():
        if group.runs and group.owner != coordinator:
            luns.update(disk.lun for disk in group.definition.disks)
    return [volume for volume in database.volumes.values() if volume.coordinator == coordinator and volume.lun in luns]


def describe_no_successor(volumes: Sequence[Volume]) -> str:
    """Return why some volumes cannot leave the only node that reaches the array."""
    return f"{listed([volume.name for volume in volumes])} could not move: no other node has a path to the array"


def in_preferred_site(database: Database, volume: Volume, able: Collection[NodeId]) -> Collection[NodeId]:
    """Return those of the `able` nodes that are in a volume's preferred site, or all of them if none is."""
    if not volume.site:
        return able
    return [node for node in able if database.hosts.definitions[node].site == volume.site] or able


def _least_loaded(nodes: Iterable[NodeId], counts: dict[NodeId, int]) -> NodeId:
    return min(nodes, key=lambda node: (counts[node], node))


def _assign(volume: Volume, owner: NodeId, reason: str) -> AssignVolume:
    return AssignVolume(volume.name, volume.changes, owner, reason)


def _why(volume: Volume, able: Collection[NodeId]) -> str:
    if volume.coordinator == NO_NODE:
        return "the volume has no coordinator" if volume.changes else "the volume has no coordinator yet"
    if volume.coordinator in able:
        return f"the volume's preferred site is {volume.site!r}"
    return "the previous coordinator is down, paused or leaving, or has no path to the array"
