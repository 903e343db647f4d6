"""A program outside the cluster holds a VM's disk. Conflicting operations are refused, or fence that program."""

from collections.abc import Callable
from functools import partial

import pytest

from model import operations as op
from model.cluster.holds import Purpose
from model.cluster.vocabulary import BLOCK_BYTES, LunId
from model.scenario.faults import KillProcess, StartProcess
from model.storage.scsi import PersistentReserveOut, ReserveOut, Status, SynchronizeCache
from tests.mutants import in_holds
from tests.mutants.patching import Mutant, applied
from tests.sim.lab import wait
from tests.sim.storage.disk_operator import Operator
from tests.sim.storage.foreign_initiator import ForeignInitiator
from tests.sim.storage.layouts import database_of

CONFLICTS = {
    "move": op.MoveStorage("D1", "LUN 9", blocks=(1 << 20) // BLOCK_BYTES),
    "restore": op.RestoreCheckpoint("D1"),
    "remove": op.RemoveVm("D1"),
    "import": op.HoldDisk("D1", "second", "import"),
    "start": op.Online("D1"),
}


class Importer(ForeignInitiator):
    """Holds the disk of D1, which is off, and has registered the hold's key."""

    def __init__(self, lab: Operator) -> None:
        super().__init__(lab.world)
        self._lab = lab
        assert lab.send(op.Offline("D1"), 30).ok
        assert lab.send(op.HoldDisk("D1", "first", "import")).ok
        self.lun: LunId = database_of(lab).groups["D1"].definition.disk.lun
        key = database_of(lab).layout.holds[0].key
        register = PersistentReserveOut(ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY, service_key=key, aptpl=True)
        self.send(self.lun, register)

    def may_write(self) -> bool:
        """Flush the LUN, which needs the same access as a write."""
        self.send(self.lun, SynchronizeCache())
        wait(self._lab.world, 1)
        return self.results[-1].status is Status.GOOD


@pytest.mark.parametrize("purpose", ["backup", "export", "import"])
def test_held_disk_is_not_moved_restored_removed_or_replaced(purpose: Purpose) -> None:
    """The hold survives the loss of every node."""
    lab = Operator()
    conflicts = dict(CONFLICTS)
    if purpose == "import":
        conflicts |= {"restore": op.TakeCheckpoint("D1"), "read": op.HoldDisk("D1", "second")}
    else:
        assert lab.send(op.TakeCheckpoint("D1")).ok
    assert lab.send(op.Offline("D1"), 30).ok
    assert lab.send(op.HoldDisk("D1", "first", purpose)).ok
    lab.do(KillProcess("all"))
    lab.do(StartProcess("all"), seconds=30)
    refused = {name for name, operation in conflicts.items() if "in use by first" in lab.send(operation, 30).text}
    assert refused == set(conflicts) - ({"start"} if purpose == "backup" else set())
    assert lab.send(op.ReleaseDisk("D1", "first")).ok
    assert lab.send(op.Online("D1"), 30).ok


def test_only_a_backup_may_hold_the_disk_of_a_running_vm() -> None:
    lab = Operator()
    purposes: tuple[Purpose, ...] = ("import", "export", "backup")
    assert [lab.send(op.HoldDisk("D1", purpose, purpose)).ok for purpose in purposes] == [False, False, True]


def test_reader_learns_that_its_hold_was_broken() -> None:
    """Even if a new VM has taken the name."""
    lab = Operator(volumes=1)
    assert lab.send(op.HoldDisk("D1", "first")).ok
    assert lab.send(op.RemoveVm("D1", force=True)).ok
    assert lab.send(op.AddVm("D1", size="1 MiB"), 30).ok
    assert lab.send(op.ReleaseDisk("D1", "first")).code == "not-held"


@pytest.mark.parametrize("volumes", [0, 1])
def test_vm_that_starts_after_a_broken_hold_fences_the_import(volumes: int) -> None:
    lab = Operator(volumes)
    assert lab.send(op.HoldDisk("D1", "earlier")).ok  # uses up tokens, so that the VM's next one is not the highest
    assert lab.send(op.ReleaseDisk("D1")).ok
    importer = Importer(lab)
    assert importer.may_write()
    assert lab.send(op.ReleaseDisk("D1")).ok
    assert lab.send(op.Online("D1"), 30).ok
    assert not importer.may_write()


def test_other_vm_on_the_volume_starts_without_fencing_the_import() -> None:
    lab = Operator(volumes=1)
    importer = Importer(lab)
    assert lab.send(op.AddVm("Web", size="1 MiB"), 20).ok
    assert importer.may_write()


@pytest.mark.search
@pytest.mark.parametrize(
    ("mutant", "test"),
    [
        (in_holds.hold_is_ignored, partial(test_held_disk_is_not_moved_restored_removed_or_replaced, "import")),
        (in_holds.broken_hold_keeps_its_key, partial(test_vm_that_starts_after_a_broken_hold_fences_the_import, 1)),
        (in_holds.hold_does_not_raise_the_token, partial(test_vm_that_starts_after_a_broken_hold_fences_the_import, 0)),
    ],
)
def test_mutant_is_found(mutant: Mutant, test: Callable[[], None]) -> None:
    with applied(mutant), pytest.raises(AssertionError):
        test()
