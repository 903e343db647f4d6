"""Which VMs a fault of several guests aims at."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import GroupState
from model.errors import Exit, Failure, find
from model.formats.wording import listed
from model.status.view import GroupView

ALL: Final = "all"
LEADER: Final = "leader"
MINORITY: Final = "minority"
AIMS: Final = (LEADER, MINORITY, ALL)


def default_members(cluster: ClusterDefinition) -> list[str]:
    """Return the VMs that have an image, or all VMs if none has."""
    vms = [group.name for group in cluster.groups if not group.resources]
    return [vm for vm in vms if vm in cluster.real_vms] or vms


def running_members(cluster: ClusterDefinition, groups: Iterable[GroupView]) -> list[str]:
    """Return the `default_members` that are online. If none is, return all, so that an error can name them."""
    members = default_members(cluster)
    online = {group.name for group in groups if group.state is GroupState.ONLINE}
    return [vm for vm in members if vm in online] or members


def minority_size(members: int) -> int:
    """Return the most members that a cluster with majority voting can lose."""
    return (members - 1) // 2


def aimed_vms(cluster: ClusterDefinition, aims: Sequence[str], members: Sequence[str], leader: str) -> tuple[str, ...]:
    """Return the VMs for some names and AIMS. A VM's name comes before a word. Raises Failure NOT_FOUND.

    Args:
        members: The VMs that the words choose from.
        leader: The member that leads the guests' cluster, or "" if that is unknown.
    """
    vms = [group.name for group in cluster.groups if not group.resources]
    words = [word for word in AIMS if word not in map(str.lower, vms)]
    found: list[str] = []
    for aim in aims:
        name = find("VM", aim, [*vms, *words])
        if name not in words:
            found.append(name)
        elif name == ALL:
            found += members
        elif name == MINORITY:
            leader_first = sorted(members, key=lambda member: member != leader)
            found += leader_first[: minority_size(len(members))]
        elif leader:
            found.append(leader)
        else:
            raise Failure(Exit.NOT_FOUND, "the leader of the guests is unknown", "name a VM instead")
    if not found and MINORITY in map(str.lower, aims):
        text = f"there is no minority among {listed(members) or 'no VMs'}"
        raise Failure(Exit.NOT_FOUND, text, "it takes three running VMs; name a VM instead")
    if not found:
        raise Failure(Exit.NOT_FOUND, f"no VM matches {' '.join(aims)}", "name a VM instead")
    return tuple(dict.fromkeys(found))
