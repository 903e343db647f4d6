"""Which VMs a fault of several guests aims at."""

from collections.abc import Sequence
from typing import Final

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import GroupState
from model.errors import Exit, Failure, find
from model.formats.wording import listed
from model.status.cluster_view import ClusterView
from model.status.view import GroupView

ALL: Final = "all"
LEADER: Final = "leader"
MINORITY: Final = "minority"
AIMS: Final = (LEADER, MINORITY, ALL)


def default_members(cluster: ClusterDefinition) -> list[str]:
    """Return the VMs that have an image, or all VMs if none has."""
    vms = [group.name for group in cluster.groups if not group.resources]
    return [vm for vm in vms if vm in cluster.real_vms] or vms


def running_members(view: ClusterView) -> list[str]:
    """Return the `default_members` that run. If none does, return all, so that an error can name them."""
    members = default_members(view.definition)
    running = {group.name for group in view.groups if _runs(view, group)}
    return [vm for vm in members if vm in running] or members


def _runs(view: ClusterView, group: GroupView) -> bool:
    """Ask the owner too, because a VM is still Online until the cluster misses its dead or frozen host."""
    return group.state is GroupState.ONLINE and group.desired_online and view.run(group) is not None


def require_controllable(view: ClusterView, vms: Sequence[str], *, resets: bool) -> None:
    """Raise Failure REFUSED unless the cluster can pause all these VMs now or, if the fault `resets` them, do that."""
    groups = [group for group in view.groups if group.name in vms]
    if down := [group.name for group in groups if not _runs(view, group)]:
        raise Failure(Exit.REFUSED, f"not running: {listed(down)}", "see `hvc status`")
    for group in groups:
        if group.unmonitored:
            raise Failure(Exit.REFUSED, f"the host of {group.name} is isolated", "try again when it has rejoined")
        if group.moving_to:
            raise Failure(Exit.REFUSED, f"{group.name} is moving", "try again when that has finished")
        if resets and group.disk_job is not None:
            text = f"the work on the disks of {group.name} has not ended"
            raise Failure(Exit.REFUSED, text, "try again when that has finished")


def why_unbreakable(vm: str, frozen_host: str = "") -> str:
    """Return why `break_vm` has nothing to act on."""
    return f"the host of {vm}, {frozen_host}, is frozen" if frozen_host else f"VM {vm} is not running on any node"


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
