"""Storage migration of a VM that is off, in the simulator. The checkers compare the copy with the source."""

import pytest

from model import operations as op
from model.cluster.vocabulary import OWN_LUN_ANCHOR, Instant, LunId
from model.history.facts import FactKind
from model.scenario.actions import Action, Submit
from model.scenario.faults import CutLinks, HideLun, KillProcess, RepairAll
from model.scenario.targets import LEADER, OWNER_OF
from model.storage.layers import HEADER_BLOCKS
from model.storage.location import OrderState
from model.storage.orders import OrderKind
from node.core.fencing.disk_online import DiskOutcome
from node.core.interface.disk_tasks import DiskNews
from node.core.owner.disk_orders import DiskOrders, OrderInProgress
from node.core.owner.group_run import Run
from tests.conftest import amount
from tests.sim.lab import wait
from tests.sim.regressions import fails_with
from tests.sim.storage.disk_operator import Operator
from tests.sim.storage.layouts import BLOCKS, SPARE, assert_serves, database_of, latest_move, whole_disks

OWN = LunId(2)


def with_vm_off(volumes: int = 0) -> Operator:
    lab = Operator(volumes=volumes)
    lab.submit(op.Offline("D1"), seconds=12)
    assert database_of(lab).groups["D1"].is_off
    return lab


def start_and_check(lab: Operator) -> None:
    lab.submit(op.Online("D1"), seconds=12)
    assert_serves(lab)


@pytest.mark.parametrize("volumes", [0, 1])
def test_disk_moves_and_returns_while_the_vm_stays_off(volumes: int) -> None:
    """The VM does not start during either migration, and has all its records afterwards."""
    lab = with_vm_off(volumes)
    own, starts = lab.world.definition.groups[0].disk.lun, lab.count(FactKind.VM_STARTING)
    for lun in (SPARE, own):
        lab.submit(op.MoveStorage("D1", str(lun)), seconds=3)
        group = database_of(lab).groups["D1"]
        assert (group.definition.disk.lun, group.is_off) == (lun, True)
    assert lab.count(FactKind.VM_STARTING) == starts
    assert not any(machine.core.groups.runs for machine in lab.world.machines.values())
    start_and_check(lab)


@pytest.mark.search
@pytest.mark.parametrize("event", [OWNER_OF + "D1", LEADER, "array", "start", "cancel"])
def test_interruption_at_any_step_leaves_one_disk(event: str) -> None:
    """A kill, a start of the VM or a cancellation leaves the disk on the source or the target, and both occur."""
    outcomes = set()
    faults: dict[str, Action] = {
        "array": KillProcess("san", lose_cache=True),
        "start": Submit(op.Online("D1")),
        "cancel": Submit(op.CancelMoveStorage("D1")),
    }
    for delay_us in range(5_000, 66_000, amount(10_000, 1_500)):
        lab = with_vm_off()
        lab.submit(op.MoveStorage("D1", str(SPARE)))
        lab.world.run_for(delay_us)
        lab.faults.inject(faults.get(event) or KillProcess(event))
        wait(lab.world, 1)
        lab.do(RepairAll(), seconds=15)
        assert database_of(lab).virtual.open_order("D1") is None
        outcomes.add(lun := database_of(lab).groups["D1"].definition.disk.lun)
        assert whole_disks(lab, (OWN, SPARE)) == [lun]
        start_and_check(lab)
    assert outcomes == {OWN, SPARE}


def test_another_owner_ends_the_migration_of_a_dead_node() -> None:
    """The owner dies between the switch and its report. Requests are refused until the VM has another owner."""
    lab = with_vm_off()
    lab.submit(op.MoveStorage("D1", str(SPARE)))
    lab.run_until(lambda: lab.disk().anchor[0] == SPARE)
    lab.do(KillProcess("HyperV-1"), seconds=15)
    assert "HyperV-1, is down" in lab.send(op.CancelMoveStorage("D1")).text
    lab.submit(op.Move("D1"), seconds=3)
    group = database_of(lab).groups["D1"]
    assert (group.definition.disk.lun, group.is_off) == (SPARE, True)
    start_and_check(lab)


@fails_with(DiskOrders, "_can_take", "if run.report.stopped:", "if False:")
def test_move_ends_only_after_its_new_anchor_is_confirmed() -> None:
    """The owner dies at the switch. The database changes just as the next instance finds the old anchor."""
    handle_news = DiskOrders.handle_news

    def reconcile_after_news(orders: DiskOrders, run: Run, news: DiskNews) -> None:
        handle_news(orders, run, news)
        orders.reconcile(orders._out.now)

    lab = with_vm_off()
    lab.submit(op.MoveStorage("D1", str(SPARE)))
    lab.run_until(lambda: lab.disk().anchor[0] == SPARE)
    lab.do(KillProcess("HyperV-1"), seconds=15)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(DiskOrders, "handle_news", reconcile_after_news)
        lab.submit(op.Move("D1"))
        lab.run_until(lambda: latest_move(lab).state is OrderState.COMPLETED)
    assert whole_disks(lab, (OWN, SPARE)) == [SPARE]


@pytest.mark.parametrize("lun", [OWN, SPARE])
def test_migration_fails_if_a_lun_is_missing(lun: LunId) -> None:
    """The VM stays off, keeps its disk, and does not count as failed."""
    lab = with_vm_off()
    lab.submit(op.AddDisk(str(SPARE), "1 MiB"), seconds=1)
    lab.do(HideLun(lun=lun), seconds=1)
    assert lab.send(op.MoveStorage("D1", f"LUN {SPARE}", blocks=BLOCKS)).ok
    database = database_of(lab)
    assert latest_move(lab).state is OrderState.FAILED
    assert (database.groups["D1"].definition.disk.lun, database.groups["D1"].is_off) == (OWN, True)


def test_disk_of_a_vm_that_has_never_started_moves_without_old_data() -> None:
    """The new VM's LUN has held the journal of a removed VM."""
    lab = Operator()
    assert lab.send(op.RemoveVm("D1", force=True)).ok
    assert lab.send(op.AddVm("D1", f"LUN {OWN}", op.size_of(BLOCKS), start=False)).ok
    lab.submit(op.MoveStorage("D1", str(SPARE)), seconds=2)
    assert database_of(lab).groups["D1"].definition.disk.lun == SPARE
    assert not lab.world.array.media[SPARE].used(range(OWN_LUN_ANCHOR + HEADER_BLOCKS, BLOCKS - 2))
    start_and_check(lab)


def test_restored_disk_keeps_its_mark() -> None:
    """Without the mark, the VM would refuse to start from a backup that has newer fencing tokens."""
    lab = with_vm_off()
    lab.perform(op.TakeCheckpoint("D1"), op.RestoreCheckpoint("D1", start=False), op.MoveVhd("D1.vhd", str(SPARE)))
    start_and_check(lab)
    assert lab.restores() == list(lab.checkpoints().values())


def test_cancellation_gives_the_remedy_while_the_owner_cannot_reach_the_array() -> None:
    """The owner waits for a path indefinitely. Another owner ends the migration."""
    lab = with_vm_off()
    lab.do(CutLinks("HyperV-1", ("array",)))
    lab.submit(op.MoveStorage("D1", str(SPARE)), seconds=30)
    text = lab.send(op.CancelMoveStorage("D1")).text
    assert text == "the owner of D1, HyperV-1, has no path to the array; restore a path, or run `hvc move D1`"
    lab.submit(op.Move("D1"), seconds=5)
    assert database_of(lab).virtual.open_order("D1") is None


@fails_with(DiskOrders, "_give_up", '"" if is_restored else problem', "problem")
def test_committed_restore_is_completed_although_the_next_owner_cannot_fence_its_leaf() -> None:
    lab = with_vm_off(volumes=1)
    lab.perform(op.TakeCheckpoint("D1"))
    lab.submit(op.RestoreCheckpoint("D1", start=False))
    lab.run_until(lambda: (stored := lab.disk().stored) is not None and stored.tree.restored)
    lab.do(KillProcess("HyperV-1"), seconds=15)
    fenced = DiskOrders._fenced

    def lose_lun(orders: DiskOrders, job: OrderInProgress, now: Instant, _: DiskOutcome, lun: LunId) -> None:
        fenced(orders, job, now, DiskOutcome.MISSING, lun)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(DiskOrders, "_fenced", lose_lun)
        lab.submit(op.Move("D1"), seconds=5)
    order = database_of(lab).virtual.latest("D1", OrderKind.RESTORE)
    assert order is not None
    assert order.state is OrderState.COMPLETED
