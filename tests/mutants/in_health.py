"""Mutants of the client check, which decides whether a VM is served."""

from node.core.vm.disk_check import DiskChecks
from node.core.vm.interface import Checked
from tests.mutants.patching import Patch, breaks


@breaks("a VM is served only if a request that needs its disk completes")
def check_needs_no_disk(patch: Patch) -> None:
    """A running guest passes the client check without using its disk."""

    def take(self: DiskChecks, ticket: int) -> None:
        self._emit(Checked(ticket))

    patch.set(DiskChecks, "take", take)


HEALTH = (check_needs_no_disk,)
