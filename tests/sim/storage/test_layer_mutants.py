"""The sector checker detects each mutant of the layers in one fixed history, and for the right reason."""

import pytest

from model import operations as op
from model.scenario.faults import KillProcess
from node.core.disk.tasks import DiskTasks
from sim.world.interface import InvariantViolation
from tests.mutants import in_layers
from tests.mutants.in_checkpoints import checkpoint_is_restored_at_every_start
from tests.mutants.patching import Mutant, applied
from tests.sim.storage.disk_operator import Operator
from tests.sim.storage.layouts import assert_serves
from tests.sim.storage.two_disks import with_two_disks

pytestmark = pytest.mark.search

REASONS = {
    in_layers.bit_is_set_before_the_data: "a sector changed without a write .* has zeros",
    in_layers.anchor_has_one_slot: "a torn write could destroy an anchor",
    in_layers.new_layer_is_not_erased: "a commit changed .* has record",
    in_layers.fork_is_merged: "a sector changed without a write",
    in_layers.merge_ignores_concurrent_writes: "a commit changed .* has write",
    in_layers.cached_bitmap_misses_new_bits: "a guest read the wrong data",
}


def work_with_checkpoints() -> None:
    """Reuse the layer of a removed VM whose erasure has failed, unpin a fork, and merge under a guest that writes."""
    lab = with_two_disks()
    lab.perform(op.AddVm("Web", "Volume1", "1 MiB"), op.TakeCheckpoint("Web"))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(DiskTasks, "_erase_all", lambda _: iter(()))
        lab.perform(op.RemoveVm("Web", force=True))
    lab.perform(op.TakeCheckpoint("D1", "root"), op.TakeCheckpoint("D1", "left"), op.RestoreCheckpoint("D1", "root"))
    lab.perform(op.RemoveCheckpoint("D1", "root"), op.RemoveCheckpoint("D1", "left"))
    for _ in range(3):
        lab.perform(op.TakeCheckpoint("D1"), op.RemoveCheckpoint("D1"))


def test_history_passes_without_a_mutant() -> None:
    work_with_checkpoints()


@pytest.mark.parametrize("mutant", in_layers.LAYERS, ids=lambda mutant: mutant.name)
def test_mutant_is_detected(mutant: Mutant) -> None:
    with applied(mutant), pytest.raises(InvariantViolation, match=REASONS[mutant]):
        work_with_checkpoints()


def kill_owner_before_it_reports_a_restore() -> None:
    lab = Operator()
    lab.perform(op.TakeCheckpoint("D1"))
    before = lab.disk().current
    lab.submit(op.RestoreCheckpoint("D1"))
    lab.run_until(lambda: lab.disk().current is not before)
    lab.do(KillProcess("HyperV-1"), seconds=20)
    assert_serves(lab)


def test_next_owner_does_not_repeat_a_restore() -> None:
    kill_owner_before_it_reports_a_restore()
    with applied(checkpoint_is_restored_at_every_start), pytest.raises(InvariantViolation, match="done twice"):
        kill_owner_before_it_reports_a_restore()
