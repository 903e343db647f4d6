"""Changing the timing while the cluster runs (decision 0078). The checkers test the leases at every election."""

import pytest

from model import operations as op
from model.cluster.definition import FileWitnessKind
from model.cluster.vocabulary import US_PER_S
from model.history.facts import FactKind
from model.scenario.faults import CutLinks, PartitionNodes
from node.core.quorum.witness import HoldState
from sim.checkers.lab import CheckedWorld
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from sim.world.machine import Machine
from tests.sim.lab import leader, requested, send_request, since, start_lab, wait

SLOWEST = {"SameSubnetDelay": 2000, "SameSubnetThreshold": 120, "DiskArbInterval": 60}
FASTEST = {"SameSubnetDelay": 250, "SameSubnetThreshold": 3, "DiskArbInterval": 1}
_DISRUPTIONS = (FactKind.NODE_UNREACHABLE, FactKind.QUORUM_LOST, FactKind.LEADER_ELECTED, FactKind.VOTES_CHANGED)


def started(plan: Plan) -> CheckedWorld:
    world = CheckedWorld(plan.definition(), 1)
    start_lab(world)
    return world


def change(world: CheckedWorld, seconds: float = 5, **settings: int) -> None:
    reply = send_request(world, op.SetCluster(settings), seconds=seconds)
    assert reply.ok, reply.text


def follower(world: CheckedWorld) -> Machine:
    return next(machine for machine in world.machines.values() if machine is not leader(world))


def seconds_until(world: CheckedWorld, kind: FactKind, limit_s: float) -> float:
    """Run for `limit_s`, and return when the first fact of a kind was recorded."""
    began = world.now
    wait(world, limit_s)
    return (since(world, began - 1, kind)[0].at - began) / US_PER_S


@pytest.mark.parametrize("nodes", [2, 3, 9])
def test_change_between_the_extremes_disrupts_nothing(nodes: int) -> None:
    world = started(Plan(nodes=nodes, vms=1))
    began = world.now
    for settings in (FASTEST, SLOWEST, FASTEST):
        change(world, **settings)
        assert all(machine.timing == world.definition.timing() for machine in world.machines.values())
    assert [fact for fact in since(world, began) if fact.kind in _DISRUPTIONS] == []


def test_last_node_keeps_quorum_when_its_heartbeats_become_faster_than_its_witness_checks() -> None:
    world = started(Plan(nodes=2, vms=1))
    follower(world).kill()
    wait(world, 30)
    began = world.now
    change(world, 20, SameSubnetDelay=250, SameSubnetThreshold=3, DiskArbInterval=60)
    assert since(world, began, FactKind.QUORUM_LOST) == []
    assert leader(world).core.quorum.has_lease(leader(world).clock())


def test_node_that_missed_a_slower_interval_rejoins_without_losing_a_peer() -> None:
    world = started(Plan(nodes=3, vms=1, witness=False))
    change(world, **FASTEST)
    absent = follower(world)
    absent.kill()
    wait(world, 5)
    change(world, SameSubnetDelay=2000)
    began = world.now
    absent.start()
    wait(world, 15)
    assert absent.core.replica.member
    assert since(world, began, FactKind.NODE_UNREACHABLE) == []


def test_leader_that_alone_has_applied_a_higher_threshold_gets_no_longer_lease() -> None:
    world = started(Plan(nodes=3, vms=1, witness=False))
    first = leader(world)
    first.deliver(requested(op.SetCluster({"SameSubnetThreshold": 60})))
    while first.timing.threshold != 60:
        world.run_for(50)
    FaultInjector(world).inject(PartitionNodes(side=(first.name,)))
    assert seconds_until(world, FactKind.LEADER_ELECTED, 12) < 11
    assert first.core.state.leads
    assert not first.core.quorum.has_lease(first.clock())


@pytest.mark.parametrize("threshold", [4, 30])
def test_cluster_starts_with_the_changed_timing(threshold: int) -> None:
    world = started(Plan(nodes=3, vms=1, witness=False))
    change(world, SameSubnetThreshold=threshold)
    for machine in world.machines.values():
        machine.kill()
    for machine in world.machines.values():
        machine.start()
    assert threshold <= seconds_until(world, FactKind.LEADER_ELECTED, threshold + 2) < threshold + 1


def test_voter_that_restarts_keeps_its_guarantee_although_its_database_has_a_shorter_one() -> None:
    world = started(Plan(nodes=3, vms=1, witness=False))
    change(world, SameSubnetThreshold=30)
    change(world, 0.1, SameSubnetThreshold=3)
    for machine in world.machines.values():
        machine.kill()
    for machine in world.machines.values():
        machine.start()
    assert all(machine.core.definition.properties.same_subnet_threshold == 3 for machine in world.machines.values())
    assert seconds_until(world, FactKind.LEADER_ELECTED, 35) >= 29


@pytest.mark.parametrize("kind", [None, FileWitnessKind.FILE_SHARE], ids=["disk", "file share"])
@pytest.mark.parametrize(("interval_s", "challenge_s"), [(1, 3), (12, 25)], ids=["lowered", "raised"])
def test_challenger_with_an_old_database_waits_for_the_time_of_the_owner(
    kind: FileWitnessKind | None, interval_s: int, challenge_s: int
) -> None:
    world = started(Plan(nodes=2, vms=1, file_witness=kind))
    owner, challenger = leader(world), follower(world)
    challenger.kill()
    wait(world, 20)
    change(world, DiskArbInterval=interval_s, ArbitrationDelay=challenge_s)
    assert owner.core.witness is not None
    assert owner.core.witness.hold is HoldState.HELD
    owner.freeze()
    challenger.start()
    began = world.now
    wait(world, 40)
    challenged = since(world, began, FactKind.WITNESS_CHALLENGED)[0]
    # A file witness has no log, so it turns the challenger away once the wait is over.
    ended = since(world, began, FactKind.WITNESS_HELD if kind is None else FactKind.WITNESS_NEWER)[0]
    assert round((ended.at - challenged.at) / US_PER_S) == challenge_s


def test_isolated_node_follows_a_changed_resiliency_period() -> None:
    world = started(Plan(nodes=3, vms=3, profile="ws2016"))
    change(world, ResiliencyDefaultPeriod=20)
    isolated = follower(world)
    FaultInjector(world).inject(PartitionNodes(side=(isolated.name,)))
    wait(world, 28)
    assert isolated.vms
    wait(world, 10)
    assert not isolated.vms
    assert world.checker.problems() == [f"node {isolated.node} has not joined"]


def test_running_vm_follows_changed_disk_timeouts() -> None:
    world = started(Plan(nodes=1, vms=1, witness=False, profile="ws2016"))
    change(world, guest_disk_timeout_ms=3000, scsi_timeout_ms=1000, storage_resiliency_period_ms=4000)
    (machine,) = world.machines.values()
    FaultInjector(world).inject(CutLinks(machine.name, ("array",)))
    wait(world, 20)
    assert not machine.vms
