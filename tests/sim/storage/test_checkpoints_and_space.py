"""Checkpoints of running VMs, and volumes that fill up, in the simulator. The checkers verify every write."""

import pytest

from model import operations as op
from model.history.facts import FactKind
from model.scenario.faults import BreakVm, HoldPath, KillProcess, RepairAll, StartProcess
from model.status import health
from model.storage.checkpoints import MAX_CHECKPOINTS
from sim.checkers.lab_state import cluster_view, lab_state
from tests.conftest import amount
from tests.sim.lab import owners, wait
from tests.sim.storage.disk_operator import Operator


@pytest.mark.parametrize("volumes", [0, 1])
def test_checkpoint_leaves_vm_running_and_survives_loss_of_every_node(volumes: int) -> None:
    """A later restart must not apply the restore again."""
    lab = Operator(volumes)
    assert lab.send(op.TakeCheckpoint("D1", "monday")).ok
    assert (lab.count(FactKind.VM_STOPPED), lab.world.clients.slow_writes) == (0, [])
    taken = lab.checkpoints()
    lab.do(KillProcess("all"))
    lab.do(StartProcess("all"), seconds=30)
    assert lab.checkpoints() == taken
    assert lab.send(op.RestoreCheckpoint("D1", "MONDAY")).ok
    written = lab.world.checker.records("D1")
    lab.do(BreakVm("D1"), 10)
    assert lab.restores() == [taken["monday"]]
    assert lab.world.checker.records("D1") > written


def test_restore_keeps_newer_checkpoints() -> None:
    lab = Operator()
    lab.perform(op.TakeCheckpoint("D1"), op.TakeCheckpoint("D1"))
    taken = lab.checkpoints()
    for name in ("Checkpoint 1", "Checkpoint 2"):
        lab.perform(op.RestoreCheckpoint("D1", name))
        assert (lab.restores(), lab.checkpoints()) == ([taken[name]], taken)


def test_bad_checkpoint_requests_are_refused() -> None:
    """The limit on checkpoints is that of Hyper-V."""
    lab = Operator()
    assert lab.send(op.RemoveCheckpoint("D1"), 1).code == "unknown-checkpoint"
    assert lab.send(op.TakeCheckpoint("D9"), 1).code == "unknown-group"
    assert all(lab.send(op.TakeCheckpoint("D1"), 0.1).ok for _ in range(MAX_CHECKPOINTS))
    assert "already has" in lab.send(op.TakeCheckpoint("D1", "checkpoint 1"), 1).text
    assert "maximum of 50" in lab.send(op.TakeCheckpoint("D1"), 1).text
    assert lab.send(op.RemoveCheckpoint("D1", every=True), 1).ok
    assert lab.checkpoints() == {}


@pytest.mark.search
@pytest.mark.parametrize("process", ["san", "HyperV-1"])
def test_restore_completes_after_a_crash_at_any_step(process: str) -> None:
    """The array or the owner dies after each of many numbers of effects."""
    for effects in range(1, 70, amount(23, 1)):
        lab = Operator()
        assert lab.send(op.TakeCheckpoint("D1"), 8).ok
        lab.do(KillProcess(process, at_effect=effects))
        lab.submit(op.RestoreCheckpoint("D1"), 1, retry=True)
        lab.do(RepairAll(), seconds=25)
        assert lab.restores() == list(lab.checkpoints().values()), effects
        assert lab.world.checker.problems() == []


@pytest.mark.search
@pytest.mark.parametrize("delay_us", range(0, 8_000, amount(2_700, 200)))
def test_delayed_command_cannot_destroy_records_written_after_the_restore(delay_us: int) -> None:
    """One path stalls during a restore, and delivers a command long after its retry has succeeded."""
    lab = Operator()
    lab.perform(op.TakeCheckpoint("D1"))
    lab.submit(op.RestoreCheckpoint("D1"), retry=True)
    lab.run_until(lambda: lab.count(FactKind.VM_STARTING) == 2)
    lab.world.run_for(delay_us)
    lab.do(HoldPath("HyperV-1", direction="both", delay_s=40, link="A"), seconds=45)
    assert lab.restores() == list(lab.checkpoints().values())
    assert lab.world.checker.problems() == []


def test_dynamic_disk_fills_its_volume_and_resumes_when_the_volume_grows() -> None:
    """Event 16050 precedes event 16060. The paused VM is not restarted, and its waiting writes succeed."""
    lab = Operator(volumes=1, volume_kib=512)
    wait(lab.world, 55)
    kinds = [fact.kind.event_id for fact in lab.world.facts if fact.kind.event_id in (16050, 16060)]
    assert kinds == [16050, 16060]
    assert [problem.text for problem in health.problems(lab_state(lab.world, {}))] == [
        "Volume1 is full, and a failover does not help (grow it with `hvc volume grow Volume1 SIZE`; "
        "or move a VM away with `hvc vm move-storage`)",
        "D1 is Paused-Critical",
    ]
    refused = lab.send(op.TakeCheckpoint("D1"))
    assert (refused.code, "0x80070070" in refused.text, lab.count(FactKind.CHECKPOINT_FAILED)) == ("no-space", True, 1)
    assert "can only grow" in lab.send(op.GrowVolume("Volume1", op.size_of(8))).text
    lab.submit(op.GrowVolume("Volume1", "4 MiB"), 1)
    assert health.problems(lab_state(lab.world, {})) == []
    assert lab.count(FactKind.VM_STOPPED) == 0
    assert {write.acknowledged for write in lab.world.clients.slow_writes} == {True}


def test_cancelled_migration_does_not_resume_vm_on_full_volume() -> None:
    """A live migration succeeds too, and the VM is paused again on the target."""
    lab = Operator(volumes=1)
    lab.submit(op.FillVolume("Volume1"), 1)
    lab.submit(op.Move("D1"), 0.05)
    lab.submit(op.CancelMove("D1"), 5)
    lab.submit(op.Move("D1"), 10)
    assert owners(lab.world) != {"D1": 1}
    written = lab.world.checker.records("D1")
    wait(lab.world, 10)
    assert lab.world.checker.records("D1") == written


def test_only_the_newest_layer_of_several_checkpoints_counts_with_its_full_size() -> None:
    lab = Operator(volumes=1)

    def committed_blocks() -> int:
        wait(lab.world, 5)
        best = cluster_view(lab.world).best
        assert best is not None
        return best.volumes[0].space.committed

    without = committed_blocks()
    lab.perform(op.TakeCheckpoint("D1", "monday"))
    with_one = committed_blocks()
    lab.perform(op.TakeCheckpoint("D1", "tuesday"))
    with_two = committed_blocks()
    disk_blocks = lab.world.definition.groups[0].disk.blocks
    assert with_one - without >= disk_blocks
    assert 0 < with_two - with_one < disk_blocks
