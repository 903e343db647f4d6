"""Every feature of the virtual disk layer in the simulator. The checkers verify each sector after each write."""

import pytest

from model import operations as op
from model.scenario.faults import KillProcess, RepairAll
from model.scenario.targets import OWNER_OF
from model.storage.location import Location
from node.core.database.virtual_disks import VirtualDisks
from sim.checkers.order_counts import CIRCUMSTANCES, ORDERS, count_name
from sim.checkers.sectors import SectorChecker
from sim.explore.coverage import Coverage
from sim.faults.labs import disk_plan
from sim.faults.run_seed import run_seed
from sim.world.interface import InvariantViolation
from tests.conftest import amount
from tests.sim.regressions import fails_with
from tests.sim.storage.disk_operator import Operator
from tests.sim.storage.layouts import SPARE, assert_serves, database_of
from tests.sim.storage.two_disks import DATA, with_two_disks


def layers(lab: Operator) -> list[int]:
    """Return the number of layers that each disk of D1 has."""
    database = database_of(lab)
    return [len(database.virtual.tree(disk).layers) for disk in database.groups["D1"].definition.disks]


@pytest.mark.parametrize("real", [False, True], ids=["journal VM", "real VM"])
def test_tree_of_checkpoints_survives_moves_and_merges(real: bool) -> None:
    lab = with_two_disks(real=real)
    lab.perform(op.GrowVhd(DATA, "5 MiB"), op.TakeCheckpoint("D1", "root"), op.TakeCheckpoint("D1", "left"))
    lab.perform(op.RestoreCheckpoint("D1", "root"), op.TakeCheckpoint("D1", "right"), op.MoveVhd("D1.vhd", str(SPARE)))
    lab.perform(op.RemoveCheckpoint("D1", "root"))
    assert layers(lab) == [4, 4], "a fork stays, although no checkpoint pins it"
    lab.perform(op.RestoreCheckpoint("D1", "left"), op.MoveStorage("D1", "Volume1"))
    lab.perform(op.RemoveCheckpoint("D1", every=True))
    assert layers(lab) == [1, 1]
    assert_serves(lab)


def test_saved_state_of_a_real_vm_moves_with_its_disk() -> None:
    lab = with_two_disks()
    for target in (str(SPARE), "Volume2"):
        lab.perform(op.PowerVm("D1", "save"), op.MoveVhd("D1.vhd", target), op.Online("D1"))
    lab.perform(op.Move("D1", type="quick"))
    assert lab.world.checker.counts["saved states"] == 3


@pytest.mark.search
@pytest.mark.parametrize(
    "operation",
    [op.TakeCheckpoint("D1"), op.RestoreCheckpoint("D1"), op.RemoveCheckpoint("D1"), op.MoveStorage("D1", "Volume2")],
    ids=["checkpoint", "restore", "merge", "move"],
)
def test_host_that_is_killed_at_any_step_loses_no_sector(operation: op.Operation) -> None:
    for delay_us in range(2_000, 80_000, amount(26_000, 500)):
        lab = with_two_disks()
        lab.perform(op.TakeCheckpoint("D1"))
        lab.submit(operation)
        lab.world.run_for(delay_us)
        lab.do(KillProcess(OWNER_OF + "D1"), seconds=1)
        lab.do(RepairAll(), seconds=15)
        assert_serves(lab)


@pytest.mark.search
def test_campaign_loses_no_sector_and_covers_every_order_and_circumstance() -> None:
    coverage = Coverage()
    for seed in range(6):
        verdict = run_seed(disk_plan(seed, minutes=2), seed)
        assert verdict.broken == ""
        coverage.add_orders(verdict.counts)
    assert [order for order in ORDERS if not coverage.orders[count_name(order, "done")]] == []
    for circumstance in CIRCUMSTANCES:
        assert any(coverage.orders[count_name(order, circumstance)] for order in ORDERS), circumstance


@fails_with(SectorChecker, "_overlapping", "self._is_discarded(extent, node)", "False")
def test_saved_state_of_a_removed_vm_is_free_space_although_its_disk_is_kept() -> None:
    lab = Operator(volumes=1, real=True)
    lab.perform(op.PowerVm("D1", "save"), op.RemoveVm("D1", keep_disks=True), op.AddVm("Web", "Volume1", "1 MiB"))
    assert_serves(lab)


def test_checker_detects_a_disk_that_is_placed_over_a_saved_state(monkeypatch: pytest.MonkeyPatch) -> None:
    lab = Operator(volumes=1, real=True)
    lab.perform(op.PowerVm("D1", "save"))
    monkeypatch.setattr(VirtualDisks, "locations", lambda _, user: [Location.of(user.definition.disk)])
    with pytest.raises(InvariantViolation, match="overlapping extents"):
        lab.perform(op.AddVm("Web", "Volume1", "1 MiB"))


def test_kept_disk_of_a_saved_vm_moves_to_a_volume_without_the_saved_state() -> None:
    lab = Operator(volumes=1, real=True)
    lab.perform(op.PowerVm("D1", "save"), op.MoveVhd("D1.vhd", str(SPARE)), op.RemoveVm("D1", keep_disks=True))
    lab.perform(op.MoveVhd("D1.vhd", "Volume1"), op.AddVm("D1", "C:/ClusterStorage/Volume1/D1/D1.vhd"))
    assert_serves(lab)
