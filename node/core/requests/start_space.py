"""Refuses to start a VM on a volume that lacks the space for it (decision 0035).

Hyper-V creates a VM's runtime state file when the VM is turned on, and keeps it until the VM is turned off. A failover,
a migration and a restart after a failure find that file, so only an operator's start of a stopped VM is checked.
"""

from collections.abc import Sequence

from model.cluster.definition import Role
from model.errors import Exit, Failure
from model.history.facts import START_FAILURE_FACTS, FactKind
from model.vms import start_space
from node.core.database.database import Database, Group
from node.core.interface.commands import SingleCommand
from node.core.interface.disk_commands import PutGroup

from .decision import Cluster


def require_space_to_start(cluster: Cluster, group: Group) -> None:
    """Raise Failure (REFUSED) and log the failed start if a stopped VM does not fit on one of its volumes."""
    if not group.is_off or (shortage := _shortage(cluster, cluster.database, group)) is None:
        return
    reason, ways = shortage
    for kind in START_FAILURE_FACTS if group.definition.clustered else (FactKind.VM_START_FAILED,):
        cluster.out.fact(kind, reason, group=group.name, fencing_token=group.fencing_token)
    raise Failure(Exit.REFUSED, f"{group.name} failed to start: {reason}", ways, code="no-space")


def require_space_for_new_vm(cluster: Cluster, vm: Role, created: Sequence[SingleCommand]) -> None:
    """Raise Failure (REFUSED) if a VM could not start once it has been added after the commands in `created`."""
    database = cluster.after(*created, PutGroup(vm, False))
    if (shortage := _shortage(cluster, database, database.groups[vm.name])) is not None:
        reason, ways = shortage
        text = f"{vm.name} is not added, because it could not start: {reason}"
        raise Failure(Exit.REFUSED, text, f"add it without starting it; or {ways}", code="no-space")


def _shortage(cluster: Cluster, database: Database, group: Group) -> tuple[str, str] | None:
    """Return why one of its volumes has no room for the start of a VM, and the remedy; or None."""
    vm = group.definition
    volumes = filter(None, map(database.disks.volume_on, vm.luns))
    spaces = [(volume.name, volume.lun, database.virtual.space(volume)) for volume in volumes]
    return start_space.shortage(vm, spaces, cluster.definition.properties.profile, is_saved=bool(group.power.saved))
