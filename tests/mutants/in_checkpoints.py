"""Mutants of checkpoints and full volumes: what a checkpoint holds, how it is restored, and when VMs pause."""

from __future__ import annotations

from model.storage.checkpoints import Revert
from node.core import node
from node.core.guest.guest import Guest
from node.core.guest.revert import Truncation
from node.core.owner.groups import Groups
from node.core.requests import checkpoints
from tests.mutants.patching import Mutant, Patch, breaks


@breaks("a checkpoint is restored only once")
def checkpoint_is_restored_at_every_start(patch: Patch) -> None:
    """A VM does not notice that its latest restore is done, and repeats it after a failover."""
    patch.set(Revert, "is_due", lambda self, tail: True)


@breaks("a VM that is restored starts from its checkpoint")
def restore_is_skipped(patch: Patch) -> None:
    """A VM skips the restore unless its previous instance was two fencing tokens ago."""
    patch.edit(Revert, "is_due", "tail.fencing_token < self.since", "tail.fencing_token < self.since - 1")


@breaks("a checkpoint has every write that was acknowledged before it")
def checkpoint_lacks_last_record(patch: Patch) -> None:
    """A checkpoint ends one record before the end of the journal."""
    patch.edit(checkpoints, "_find_end", "records=found.tail.sequence,", "records=max(1, found.tail.sequence - 1),")


@breaks("a journal stays valid at every step of a restore")
def restore_erases_from_the_front(patch: Patch) -> None:
    """A restore erases the records right after the checkpoint first, and leaves a gap."""
    patch.edit(Truncation, "feed", "lba_of(self._last + 1)", "lba_of(self._after.sequence + 1)")


@breaks("a VM does not write while its volume is full")
def failover_resumes_vm_on_full_volume(patch: Patch) -> None:
    """A node pauses only the VMs that were running when the volume filled up."""
    patch.edit(
        Groups, "vm_started", "follow_free_space(self._database(), (run,), self._out)", "run.out_of_space = True"
    )


@breaks("a VM resumes once its volume has free space")
def paused_vm_never_resumes(patch: Patch) -> None:
    """A guest ignores the end of its Paused-Critical state."""
    patch.edit(Guest, "handle", "self._suspended = suspended", "self._suspended |= suspended")


@breaks("the cluster learns how much space a disk takes")
def disk_growth_is_not_reported(patch: Patch) -> None:
    """An owner never reports that a dynamically expanding disk has grown."""
    patch.set(node, "growth_report", lambda database, event: None)


CHECKPOINTS: tuple[Mutant, ...] = (
    checkpoint_is_restored_at_every_start,
    restore_is_skipped,
    checkpoint_lacks_last_record,
    restore_erases_from_the_front,
    failover_resumes_vm_on_full_volume,
    paused_vm_never_resumes,
    disk_growth_is_not_reported,
)
