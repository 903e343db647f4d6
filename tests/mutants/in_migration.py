"""Mutants of live migration: which node may resume a paused VM, and from which memory image."""

from model.cluster.vocabulary import Instant, NodeId
from node.core.database.database import Group
from node.core.interface.effects import ContinueVm
from node.core.interface.messages import MemoryImage
from node.core.migration.source import Migrations, MigrationStage
from node.core.migration.target import ExpectedVm, Incoming
from node.core.owner.groups import Groups
from node.core.vm import journal_workload
from node.core.vm.vm_core import VmCore
from tests.mutants.patching import Mutant, Patch, breaks


@breaks("once a VM is ready for handover, the source resumes it only after the database has ended the move")
def source_resumes_on_timeout(patch: Patch) -> None:
    """A source that has reported its VM as ready resumes it after a timeout."""
    real = Migrations.timer

    def timer(self: Migrations, now: Instant) -> None:
        real(self, now)
        for move in tuple(self.moves.values()):
            if move.step is MigrationStage.HANDED and now - move.since >= self._timing.delay // 2:
                self._out.add(ContinueVm(move.group, move.fencing_token))

    patch.set(Migrations, "timer", timer)


@breaks("a paused VM has no write in flight")
def pause_does_not_wait_for_write(patch: Patch) -> None:
    """A VM reports that it has paused without waiting for its pending write."""
    patch.edit(VmCore, "_pause", "if not self._journal.busy:", "if True:")


@breaks("a resumed VM waits for its disk reservation, like a VM that boots")
def target_resumes_without_reservation(patch: Patch) -> None:
    """The target resumes a VM without bringing its disk online."""
    fence = "self._fencing.start(now, run, places,"
    skip = "if run.image is not None: return self._disks_fenced(run, now, DiskOutcome.ONLINE, run.lun)"
    patch.edit(Groups, "_begin", fence, f"{skip}\n    {fence}")


@breaks("a memory image is resumed only for its own move, and only if it matches the disk")
def stale_memory_image_is_resumed(patch: Patch) -> None:
    """A node keeps the memory of an aborted move and resumes it when it later gets the VM."""

    def take(self: Incoming, group: Group) -> tuple[MemoryImage, NodeId] | None:
        held = self.held.get(group.name)
        return (held.image, held.source) if held is not None and held.image is not None else None

    def is_over(self: Incoming, group: Group, held: ExpectedVm) -> bool:
        return False

    patch.set(Incoming, "take", take)
    patch.set(Incoming, "_is_over", is_over)
    patch.set(journal_workload, "matches_journal", lambda *_: True)


MIGRATION: tuple[Mutant, ...] = (
    source_resumes_on_timeout,
    pause_does_not_wait_for_write,
    target_resumes_without_reservation,
    stale_memory_image_is_resumed,
)
