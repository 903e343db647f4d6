"""Creating a cluster from hosts that were all wiped, and recovering the virtual disks from the LUNs."""

import pytest

from model import operations as op
from model.cluster.definition import FileWitnessKind
from model.cluster.force_epochs import round_of
from model.cluster.vocabulary import NodeId
from model.scenario.actions import Action
from model.scenario.faults import KillProcess, StartProcess, WipeNode
from model.status import health
from node.core.founding import Founding
from sim.checkers.catalogs import DiskVersion, versions_in
from sim.checkers.lab import CheckedWorld
from sim.checkers.lab_state import lab_state
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from sim.faults.recoveries import loss_of_all_hosts
from sim.world.interface import InvariantViolation
from tests.sim.lab import leader, wait

from .creation import assert_healthy, awaited, code_of, submit

FOUNDER = NodeId(1)


def started(nodes: int = 3, file_witness: FileWitnessKind | None = None) -> CheckedWorld:
    """Return a cluster with one VM on a volume, and one on its own LUN."""
    plan = Plan(nodes=nodes, vms=2, volumes=1, on_volumes=1, file_witness=file_witness)
    world = CheckedWorld(plan.definition(), 1)
    world.start()
    wait(world, 20)
    return world


def inject(world: CheckedWorld, *faults: Action) -> None:
    for fault in faults:
        FaultInjector(world).inject(fault)
    wait(world, 15)


def views(world: CheckedWorld) -> dict[DiskVersion, str]:
    return versions_in(leader(world).core.replica.database)


def recover(world: CheckedWorld) -> None:
    for vm in world.initial.groups:
        addition = op.AddDisk if vm.disk.extent is None else op.AddVolume
        assert code_of(world, addition(str(vm.disk.lun))) == "ok"
        assert code_of(world, op.RegisterVm(vm.name, start=True)) == "ok"


@pytest.mark.parametrize(("nodes", "file_witness"), [(1, None), (2, None), (4, FileWitnessKind.FILE_SHARE), (12, None)])
def test_new_cluster_of_wiped_hosts_gets_the_disks_and_checkpoints_only_when_their_luns_are_added(
    nodes: int, file_witness: FileWitnessKind | None
) -> None:
    world = started(nodes, file_witness)
    for vm in world.initial.groups:
        assert code_of(world, op.TakeCheckpoint(vm.name, "monday")) == "ok"
    before = views(world)
    inject(world, *loss_of_all_hosts(world.initial))
    assert health.problems(lab_state(world, {})) == [health.NO_DATABASE]
    assert code_of(world, op.NewCluster("Again"), "HyperV-1") == "ok"
    assert views(world) == {}
    assert world.definition.witness_lun == (world.initial.witness_lun if nodes > 1 else None)
    recover(world)
    assert_healthy(world, "Again")
    assert views(world) == before


def test_new_log_outranks_a_force_epoch_of_which_only_the_labels_know() -> None:
    world = started(file_witness=FileWitnessKind.FILE_SHARE)
    inject(world, KillProcess("all"), StartProcess("HyperV-3", "force-quorum"))
    world.share.kill()
    inject(world, *loss_of_all_hosts(world.initial))
    unmeasured = FaultInjector(world).requests.once(world.machines[FOUNDER], op.NewCluster("Again"))
    assert awaited(world, unmeasured).code == "ok"
    assert round_of(world.layout.epoch) == 2
    recover(world)


@pytest.mark.parametrize(
    ("fault", "remedy"), [(KillProcess("HyperV-3"), "HyperV-3"), (KillProcess("san"), "the array")]
)
def test_no_log_is_founded_while_a_host_or_the_array_is_down(fault: Action, remedy: str) -> None:
    world = started()
    inject(world, *loss_of_all_hosts(world.initial), fault)
    reply = awaited(world, submit(world, op.NewCluster("Again"), "HyperV-1"))
    assert (reply.code, remedy in reply.text) == ("no-leader", True)
    assert world.machines[FOUNDER].saved.snapshot is None


def test_no_log_is_founded_while_a_host_has_a_database(monkeypatch: pytest.MonkeyPatch) -> None:
    world = started()
    inject(world, KillProcess("all"), WipeNode("HyperV-1"), WipeNode("HyperV-2"), StartProcess("all"))
    reply = awaited(world, submit(world, op.NewCluster("Again"), "HyperV-1"))
    assert "hvc start HyperV-3 --force-quorum" in reply.text
    monkeypatch.setattr(Founding, "_host_problem", lambda _: "")
    with pytest.raises(InvariantViolation, match="founds a log while node 3 has a database"):
        code_of(world, op.NewCluster("Again"), "HyperV-1")


@pytest.mark.parametrize("crash_after_us", [None, 0, 1_000_000])
def test_simultaneous_requests_make_one_cluster_even_if_the_founder_crashes(crash_after_us: int | None) -> None:
    world = started()
    inject(world, *loss_of_all_hosts(world.initial))
    receivers = {"A": "HyperV-1", "B": "HyperV-1", "C": "HyperV-2"}
    polls = [submit(world, op.NewCluster(name), via, retry=True) for name, via in receivers.items()]
    if crash_after_us is not None:
        limit = world.now + 20_000_000
        while world.machines[FOUNDER].saved.snapshot is None and world.now < limit:
            world.run_for(100)
        world.run_for(crash_after_us)
        inject(world, KillProcess("HyperV-1"))
        inject(world, StartProcess("all"))
    codes = [awaited(world, poll).code for poll in polls]
    codes.append(code_of(world, op.NewCluster("Last")))  # the others may have found a host down
    assert (codes.count("ok"), world.checker.counts["founded"]) == (1, 1)
    assert_healthy(world, world.definition.name)
