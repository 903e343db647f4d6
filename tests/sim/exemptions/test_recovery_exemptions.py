"""What may be left when a cluster has recovered, and what may not."""

import pytest

from model import operations as op
from model.cluster.vocabulary import GroupState
from model.storage.checkpoints import CheckpointTree
from model.values import replace
from sim.checkers.exemptions import Exemption
from sim.checkers.lab import CheckedWorld
from sim.faults.labs import Plan
from tests.sim.exemptions.sides import change_group, check_recovery, excused, leaders_database, reported, started
from tests.sim.lab import group_of, leader, perform
from tests.sim.votes.voters import STATIC, followers


@pytest.fixture
def world() -> CheckedWorld:
    """A lab of two hosts with 2,048 MB each, whose only VM is off although it should run."""
    definition = Plan(nodes=2, vms=1).definition()
    nodes = tuple(replace(node, memory_mb=2048) for node in definition.nodes)
    world = started(replace(definition, nodes=nodes))
    perform(world, op.Offline("D1"))
    change_group(world, "D1", desired=True)
    return world


def test_cluster_may_lack_a_leader_only_once_a_majority_of_stores_is_wiped() -> None:
    world = started(Plan(nodes=3, vms=0, witness=False, properties=STATIC).definition())
    first, second = followers(world)
    for machine in world.machines.values():
        machine.kill()
    first.wipe()
    with reported(world, "there is no leader"):
        check_recovery(world)
    second.wipe()
    with excused(world, Exemption.QUORUM_LOST_FOR_GOOD):
        check_recovery(world)


def test_failed_group_may_stay_down_but_not_run(world: CheckedWorld) -> None:
    with reported(world, "D1: OFFLINE"):
        check_recovery(world)
    change_group(world, "D1", state=GroupState.FAILED)
    with excused(world, Exemption.GROUP_FAILED):
        check_recovery(world)

    running = started(world.initial)
    change_group(running, "D1", state=GroupState.FAILED)
    with reported(running, r"D1: FAILED.*runs on \[\d\]"):
        check_recovery(running)


def test_vm_may_stay_down_only_if_no_host_has_its_memory(world: CheckedWorld) -> None:
    role = group_of(world, "D1").definition
    change_group(world, "D1", definition=replace(role, vm=replace(role.vm, memory_mb=2049)))
    with excused(world, Exemption.GROUP_FITS_NOWHERE):
        check_recovery(world)
    change_group(world, "D1", definition=replace(role, vm=replace(role.vm, memory_mb=2048)))
    with reported(world, "D1: OFFLINE"):
        check_recovery(world)


def test_vm_may_stay_down_only_if_every_possible_owner_is_evicted(world: CheckedWorld) -> None:
    role = group_of(world, "D1").definition
    evicted = followers(world)[0].node
    members = leaders_database(world).members
    members[evicted] = replace(members[evicted], outside=True)
    change_group(world, "D1", definition=replace(role, possible=(evicted,)))
    with excused(world, Exemption.OWNERS_EVICTED):
        check_recovery(world)
    change_group(world, "D1", definition=replace(role, possible=(evicted, leader(world).node)))
    with reported(world, "D1: OFFLINE"):
        check_recovery(world)


def test_vm_may_wait_for_an_offline_volume_only_on_bare_hosts(monkeypatch: pytest.MonkeyPatch) -> None:
    world = started(Plan(nodes=2, vms=1, volumes=1, on_volumes=1).definition())
    perform(world, op.Offline("D1"), op.OfflineVolume("Volume1"))
    change_group(world, "D1", desired=True)
    with reported(world, "D1: OFFLINE"):
        check_recovery(world)
    monkeypatch.setattr(type(world.definition), "bare", True)
    with excused(world, Exemption.VOLUME_WITHOUT_CLUSTER):
        check_recovery(world)


def test_lun_may_stay_unmounted_only_if_the_cluster_reports_a_problem() -> None:
    world = started(Plan(nodes=1, vms=1).definition())
    lun = group_of(world, "D1").definition.disk.lun
    states = leaders_database(world).catalogs.states
    states[lun] = replace(states[lun], mounted=False)
    with reported(world, "not in step"):
        check_recovery(world)
    states[lun] = replace(states[lun], problem="its catalog is damaged")
    with excused(world, Exemption.CATALOG_WITH_PROBLEM):
        check_recovery(world)


def test_layer_of_a_removed_checkpoint_may_stay_only_while_its_disk_is_held(monkeypatch: pytest.MonkeyPatch) -> None:
    world = started(Plan(nodes=1, vms=1).definition())
    perform(world, op.TakeCheckpoint("D1", "first"))
    database = leaders_database(world)
    database.virtual.uses["D1"] = replace(database.virtual.uses["D1"], checkpoints=CheckpointTree())
    with reported(world, "keeps the layer"):
        check_recovery(world)
    monkeypatch.setattr(type(database.disks), "holds_on", lambda _, name: [f"an export of {name}"])
    with excused(world, Exemption.HELD_LAYER):
        check_recovery(world)
