"""The virtual disks and checkpoints that `hvc get`, the status, the console and PowerShell show."""

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final

from model.cluster import identity
from model.cluster.definition import Role, VirtualDisk
from model.cluster.vocabulary import BLOCK_BYTES, OWN_LUN_OVERHEAD
from model.status.view import GroupView, VhdView
from model.storage.file_sizes import file_length
from model.storage.layers import HEADER_BLOCKS
from model.storage.space import CLUSTER_BLOCKS
from orchestrator.observe.snapshot import Snapshot

_EMPTY_BYTES: Final = HEADER_BLOCKS * BLOCK_BYTES
"""The space of a dynamic disk without data."""


@dataclass(frozen=True, slots=True)
class ListedVhd:
    """A virtual disk that is visible as a file. Sizes are in bytes, and None if they are unknown.

    `allocated` is the space of the base layer, and `checkpoint_size` that of the differencing layers.
    """

    vm: Role | None
    disk: VirtualDisk
    path: str
    size: int | None
    allocated: int | None
    checkpoint_size: int | None
    layers: int | None

    @property
    def is_dynamic(self) -> bool:
        """Whether the disk takes only the space that was written."""
        return self.disk.dynamic and self.disk.extent is not None

    @property
    def file_size(self) -> int | None:
        """The length of its file, which has headers and grows in whole blocks."""
        if self.size is None or self.allocated is None:
            return None
        written = max(0, self.allocated - _EMPTY_BYTES) if self.is_dynamic else None
        return file_length(self.path, self.size, written)


def vhd_blocks(snapshot: Snapshot, disk: VirtualDisk) -> int | None:
    """Return the blocks of a disk with its footer, or None if only the array knows that and has not replied."""
    if disk.blocks:
        return disk.blocks
    lun = snapshot.lun(disk.lun)
    return None if lun is None else lun.blocks - OWN_LUN_OVERHEAD


def listed_vhds(snapshot: Snapshot) -> Iterator[ListedVhd]:
    """Yield the disks of each VM in the guest's order, and then the detached ones."""
    views = snapshot.vhds()
    for vm, disk, _ in identity.vhd_files(snapshot.definition):
        yield _listed(snapshot, vm, disk, views.get(disk.id))


def _listed(snapshot: Snapshot, vm: Role | None, disk: VirtualDisk, view: VhdView | None) -> ListedVhd:
    path = identity.vhd_path(snapshot.definition, disk, "" if vm is None else vm.name)
    blocks = vhd_blocks(snapshot, disk)
    size = None
    if blocks is not None:
        # The size that a VM without an image is given includes the footer.
        size = (blocks if blocks % CLUSTER_BLOCKS == 0 else blocks - 1) * BLOCK_BYTES
    if view is None:
        return ListedVhd(vm, disk, path, size, None, None, None)
    allocated = view.base * BLOCK_BYTES if disk.blocks else size
    return ListedVhd(vm, disk, path, size, allocated, (view.used - view.base) * BLOCK_BYTES, view.layers)


def disk_job(snapshot: Snapshot, group: GroupView) -> str | None:
    """Describe the work in progress on a VM's disks, such as a merge."""
    job = snapshot.disk_job(group)
    if job is None:
        return None
    return f"{job.stage}, {job.percent} %" if job.stage else job.kind


def checkpoint_rows(snapshot: Snapshot) -> Iterator[dict[str, str | int | None]]:
    """Yield the checkpoints of each VM, oldest first. The temporary one of an export has the type `recovery`."""
    for group in snapshot.groups:
        names = {checkpoint.id: checkpoint.name for checkpoint in group.checkpoints}
        for checkpoint in group.checkpoints:
            yield {
                "vm": group.name,
                "name": checkpoint.name,
                "type": "recovery" if checkpoint.holder else "standard",
                "creation_time": datetime.fromtimestamp(checkpoint.created_s, UTC).isoformat(),
                "parent": names.get(checkpoint.parent),
                "current": checkpoint.id == group.current_checkpoint,
                "size": checkpoint.blocks * BLOCK_BYTES,
            }
