"""Mutants of the holds that fence outside work. Random labs have no importer, so `test_holds` finds these."""

from node.core.database.disk_changes import DiskChanges
from node.core.database.disks import Disks
from tests.mutants.patching import Patch, breaks


@breaks("a held disk is not started, moved or removed")
def hold_is_ignored(patch: Patch) -> None:
    """The leader decides operations as if no disk were held."""
    patch.edit(Disks, "holds_on", "if hold.vm == name", "if False")


@breaks("the next user of a disk fences an import whose hold was broken")
def broken_hold_keeps_its_key(patch: Patch) -> None:
    """The nodes take the key of every import on a volume for a current one."""
    patch.edit(Disks, "may_be_importing", "token > newest", "token > 0")


@breaks("a VM's next fencing token is above that of every hold")
def hold_does_not_raise_the_token(patch: Patch) -> None:
    """The VM keeps its fencing token, so its next owner cannot take the disk from the import."""
    patch.edit(DiskChanges, "_hold", "if command.keeps_off:", "if False:")
