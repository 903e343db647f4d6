"""The rules for bare hosts, and for the storage that a new cluster takes (decision 0066).

Sources: Microsoft Learn, New-Cluster, Get-ClusterAvailableDisk and "Configure and manage quorum".
"""

from collections.abc import Iterable, Mapping
from typing import Final

from .definition import ClusterDefinition
from .vocabulary import BLOCK_BYTES, LunId

NO_CLUSTER: Final = "no-cluster"
"""The code of the refusal that bare hosts give to an operation on a cluster."""
CREATE_REMEDY: Final = "create one with `hvc add cluster NAME`"
HOSTS_DISAGREE: Final = "too few of the hosts are in contact to agree on a change"
"""What bare hosts lack if their log has no quorum."""
CONTACT_REMEDY: Final = "start or reconnect the others (unlike in Windows Server, bare hosts need a majority)"
ALL_WIPED: Final = "every host was wiped, so the cluster is lost, but its LUNs keep their virtual disks"
REBUILD_REMEDY: Final = "run `hvc add cluster NAME`, then `hvc add volume LUN` or `hvc add disk LUN` for each LUN"
MIN_WITNESS_MIB: Final = 512


def unused_luns(definition: ClusterDefinition, luns: Iterable[int]) -> list[LunId]:
    """Return those of `luns` that are neither a disk of the cluster or of a VM, nor a shared volume, in order."""
    used = {disk.lun for disk in definition.all_disks()} | {volume.lun for volume in definition.volumes}
    return [LunId(lun) for lun in sorted(luns) if lun not in used]


def wants_witness(definition: ClusterDefinition, nodes: int) -> bool:
    """Return True if a new cluster of this many nodes gets a witness. A static one must make the votes odd."""
    return nodes > 1 and (definition.properties.dynamic_witness or nodes % 2 == 0)


def automatic_witness(definition: ClusterDefinition, blocks: Mapping[LunId, int]) -> LunId | None:
    """Return the smallest of these LUNs that is large enough for a witness, or None.

    A former witness comes first whatever its size, because it has no other use.
    """
    former = [lun for lun in blocks if lun in definition.former_witness_luns]
    large = [lun for lun in blocks if blocks[lun] * BLOCK_BYTES >= MIN_WITNESS_MIB << 20]
    return min(former or large, key=lambda lun: (blocks[lun], lun), default=None)
