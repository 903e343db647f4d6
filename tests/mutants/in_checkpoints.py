"""Mutants of checkpoints and full volumes: what a checkpoint holds, how it is restored, and when VMs pause."""

from node.core.disk.open_disk import OpenDisk
from node.core.disk.tasks import DiskTasks
from node.core.owner.disk_orders import DiskOrders
from node.core.owner.groups import Groups
from node.core.vm.vm_core import VmCore
from tests.mutants.patching import Mutant, Patch, breaks


@breaks("a checkpoint is restored only once")
def checkpoint_is_restored_at_every_start(patch: Patch) -> None:
    """A VM does not notice that its restore is done, and repeats it if the database has not heard of that yet."""
    patch.edit(DiskTasks, "add_leaves", "if disk.tree.order < task.order:", "if True:")


@breaks("a VM that is restored starts from its checkpoint")
def restore_is_skipped(patch: Patch) -> None:
    """A VM boots although its disks have not done the restore."""
    patch.edit(VmCore, "_power_on", "yield from self._restore(start.restore)", "pass")


@breaks("no layer is frozen while a write is outstanding")
def checkpoint_does_not_wait_for_writes(patch: Patch) -> None:
    """A disk holds new requests for a commit, but does not wait for those that it has sent."""
    patch.edit(OpenDisk, "hold", "not self._outstanding", "True")


@breaks("a checkpoint has all of a VM's disks at one instant")
def disks_are_frozen_one_by_one(patch: Patch) -> None:
    """Each disk takes its part of a checkpoint while the guest writes to the others."""
    one_by_one = "for disk in changes: yield from self._commit(task.order, {disk: changes[disk]})"
    patch.edit(DiskTasks, "add_leaves", "yield from self._commit(task.order, changes)", one_by_one)


@breaks("a VM does not write while its volume is full")
def failover_resumes_vm_on_full_volume(patch: Patch) -> None:
    """A node pauses only the VMs that were running when the volume filled up."""
    patch.edit(
        Groups, "vm_started", "follow_free_space(self._database(), (run,), self._out)", "run.out_of_space = True"
    )


@breaks("a VM resumes once its volume has free space")
def paused_vm_never_resumes(patch: Patch) -> None:
    """A guest ignores the end of its Paused-Critical state."""
    patch.edit(VmCore, "_dispatch", "self._suspended = suspended", "self._suspended |= suspended")


@breaks("the cluster learns how much space a disk takes")
def disk_growth_is_not_reported(patch: Patch) -> None:
    """An owner never reports that a dynamically expanding disk has grown."""
    patch.set(DiskOrders, "measure", lambda self, run: None)


CHECKPOINTS: tuple[Mutant, ...] = (
    checkpoint_is_restored_at_every_start,
    restore_is_skipped,
    checkpoint_does_not_wait_for_writes,
    disks_are_frozen_one_by_one,
    failover_resumes_vm_on_full_volume,
    paused_vm_never_resumes,
    disk_growth_is_not_reported,
)
