"""Mutants of quick migration and saved VMs: when a saved state is valid, and that a saved VM stops writing."""

from node.core.disk.disk_set import DiskSet
from node.core.vm.vm_core import VmCore
from tests.mutants.patching import Mutant, Patch, breaks


@breaks("a saved state is restored only once")
def saved_state_is_restored_twice(patch: Patch) -> None:
    """A real VM does not mark its saved state as used, and continues from it again after a crash."""
    patch.edit(DiskSet, "mark_started", ", saved=None", "")


@breaks("a saved state is valid only while it is the last record of the journal")
def stale_saved_state_is_restored(patch: Patch) -> None:
    """A VM that has run before looks for a saved state without asking whether it has written since."""
    patch.edit(VmCore, "_start_journal", "if journal.tail.saved and", "if journal.tail.sequence and")


@breaks("a VM that is being saved stops writing")
def saved_vm_keeps_running(patch: Patch) -> None:
    """A VM continues with its queued requests after writing the record that completes the save."""
    patch.edit(VmCore, "_save_memory", 'self._stop("saved", event.reason)', "self._state = VmState.ONLINE")


SAVING: tuple[Mutant, ...] = (
    saved_state_is_restored_twice,
    stale_saved_state_is_restored,
    saved_vm_keeps_running,
)
