"""Cluster Group: its owner is the leader, its resources have stored states, and its witness can be taken offline."""

import pytest

from model import operations as op
from model.cluster.core_groups import WITNESS, CoreGroups
from model.cluster.definition import FileWitnessKind
from model.cluster.settings import AVAILABLE_STORAGE, CLUSTER_ADDRESS, CLUSTER_NAME, CORE_GROUP
from model.cluster.vocabulary import NO_NODE, US_PER_S, ResourceState
from model.history.facts import FactKind
from model.scenario.faults import CutLinks, FreezeProcess, HealLinks, KillProcess, PartitionNodes, ThawProcess
from model.status import redundancy
from model.status.cluster_view import ClusterView
from model.values import replace
from node.core.interface.commands import ChangeCoreGroups
from sim.checkers.core_groups import core_group_problems
from sim.checkers.lab import CheckedWorld
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from sim.world.machine import Machine
from tests.sim.lab import database, leader, owners, perform, requested, running, send_request, since, votes, wait

DISK = "Cluster Disk 1"
ONLINE, OFFLINE, FAILED = ResourceState.ONLINE, ResourceState.OFFLINE, ResourceState.FAILED


def core(world: CheckedWorld) -> CoreGroups:
    return leader(world).core.replica.database.core


def states(world: CheckedWorld) -> list[ResourceState]:
    """Return the states of the address, the name and the witness."""
    return [resource.state for resource in core(world).resources]


def follower(world: CheckedWorld) -> Machine:
    return next(machine for machine in world.machines.values() if machine is not leader(world))


def warnings(world: CheckedWorld) -> list[str]:
    return redundancy.warnings(ClusterView(world.definition, {leader(world).node: leader(world).view()}))


@pytest.mark.parametrize("kind", [None, *FileWitnessKind])
def test_last_of_two_nodes_runs_on_with_the_witness_offline(kind: FileWitnessKind | None) -> None:
    """The last exercise of Microsoft's AZ-801 lab on failover clustering, followed by a restart."""
    world = running(Plan(nodes=2, vms=1, file_witness=kind))
    name = DISK if kind is None else kind.resource_name
    last, stopped = leader(world), follower(world)
    assert send_request(world, op.Stop(stopped.name), node=stopped.node, seconds=20).ok
    assert send_request(world, op.Offline(name), seconds=10).text == f"{name} is offline"
    assert (votes(world), states(world)) == (({last.node}, False), [ONLINE, ONLINE, OFFLINE])
    assert owners(world) == {"D1": last.node}
    assert not since(world, 0, FactKind.QUORUM_LOST)

    last.kill()
    last.start()
    stopped.start()
    wait(world, 60)
    assert (votes(world), states(world)) == (({last.node}, False), [ONLINE, ONLINE, OFFLINE])
    assert (world.checker.problems(), core_group_problems(world.machines.values())) == ([], [])
    assert leader(world).view().witness == ("disk" if kind is None else kind.value)
    assert warnings(world)[0].startswith("the witness was taken offline")

    assert send_request(world, op.Online(name), seconds=20).text == f"{name} is online"
    assert (votes(world), states(world), warnings(world)) == (({1, 2}, True), [ONLINE] * 3, [])


def test_node_that_missed_the_stop_of_the_witness_cannot_form_a_cluster_with_it() -> None:
    world = running(Plan(nodes=2, vms=1))
    last, stale = leader(world), follower(world)
    stale.kill()
    wait(world, 30)
    perform(world, op.Offline(CORE_GROUP))
    last.kill()
    began = world.now
    stale.start()
    wait(world, 90)
    assert since(world, began, FactKind.WITNESS_HELD)
    assert not since(world, began, FactKind.LEADER_ELECTED)


@pytest.mark.parametrize("disk_only", [False, True])
def test_witness_on_which_quorum_depends_stays_online(disk_only: bool) -> None:
    world = running(Plan(nodes=2, vms=1, properties=(("dynamic_quorum", disk_only),)))
    if disk_only:
        perform(world, op.SetQuorum("disk-only"))
    else:
        follower(world).kill()
    wait(world, 40)
    before = database(world)
    for operation in (op.Offline(DISK), op.Offline(CORE_GROUP), op.FailResource(DISK)):
        assert send_request(world, operation, seconds=1).code == "quorum"
    assert database(world) == before


def test_new_witness_is_online_although_the_old_one_was_offline() -> None:
    world = running(Plan(nodes=2, vms=1))
    perform(world, op.Offline(DISK))
    assert send_request(world, op.SetQuorum("disk-only"), seconds=1).code == "refused"
    perform(world, op.SetQuorum("none"))
    wait(world, 5)
    perform(world, op.SetQuorum("configured"))
    wait(world, 5)
    assert (votes(world), states(world)) == (({1, 2}, True), [ONLINE] * 3)


def test_start_of_an_unreachable_witness_fails() -> None:
    world = running(Plan(nodes=2, vms=1, file_witness=FileWitnessKind.FILE_SHARE))
    FaultInjector(world).inject(KillProcess("witness"))
    wait(world, 40)
    assert states(world) == [ONLINE, ONLINE, FAILED]
    assert send_request(world, op.Online("File Share Witness"), seconds=30).code == "failed"
    world.share.start()
    assert send_request(world, op.Online("File Share Witness"), seconds=15).ok
    assert states(world) == [ONLINE] * 3


def test_name_depends_on_the_address() -> None:
    world = running(Plan(nodes=2, vms=1))
    steps: list[tuple[op.Operation, list[ResourceState]]] = [
        (op.Offline(CLUSTER_ADDRESS), [OFFLINE, OFFLINE, ONLINE]),
        (op.Online(CLUSTER_NAME), [ONLINE, ONLINE, ONLINE]),
        (op.Offline(CLUSTER_NAME), [ONLINE, OFFLINE, ONLINE]),
        (op.Offline("cluster group"), [OFFLINE, OFFLINE, OFFLINE]),
        (op.Online(CORE_GROUP), [ONLINE, ONLINE, ONLINE]),
    ]
    for operation, expected in steps:
        perform(world, operation)
        assert states(world) == expected, operation


@pytest.mark.parametrize(
    ("resource", "changed"), [(CLUSTER_ADDRESS, [CLUSTER_NAME, CLUSTER_ADDRESS, CLUSTER_NAME]), (DISK, [WITNESS] * 2)]
)
def test_failed_resource_is_stopped_and_restarted(resource: str, changed: list[str]) -> None:
    world = running(Plan(nodes=2, vms=1))
    began = world.now
    assert send_request(world, op.FailResource(resource), seconds=20).ok
    assert len(since(world, began, FactKind.CORE_RESOURCE_FAILED)) == 1
    assert [fact.get("resource") for fact in since(world, began, FactKind.CORE_RESOURCE_CHANGED)] == changed
    assert bool(since(world, began, FactKind.WITNESS_HELD)) == (resource == DISK)
    assert (votes(world), states(world)) == (({1, 2}, True), [ONLINE] * 3)


def test_target_of_a_move_survives_a_partition_because_it_holds_the_witness() -> None:
    world = running(Plan(nodes=2, vms=1))
    target = follower(world)
    assert send_request(world, op.Move(CORE_GROUP), seconds=20).ok
    assert (leader(world), core(world).owner, core(world).moving_to) == (target, target.node, NO_NODE)
    began = world.now
    FaultInjector(world).inject(PartitionNodes(side=(target.name,)))
    wait(world, 60)
    assert leader(world) is target
    assert target.node not in {fact.node for fact in since(world, began, FactKind.QUORUM_LOST)}


def test_groups_move_only_to_a_node_that_can_own_them() -> None:
    world = running(Plan(nodes=3, vms=1))
    first, other = leader(world), follower(world)
    perform(world, op.SetNode(other.name, 0))
    assert send_request(world, op.Move(CORE_GROUP, other.name), seconds=1).code == "no-candidate"
    perform(world, op.Move(AVAILABLE_STORAGE, other.name))
    assert (core(world).owner, core(world).storage_owner) == (first.node, other.node)
    other.kill()
    wait(world, 30)
    assert core(world).storage_owner == first.node
    assert send_request(world, op.Move(AVAILABLE_STORAGE, other.name), seconds=1).code == "no-candidate"


@pytest.mark.parametrize("witness", [True, False])
def test_drained_leader_gives_up_both_groups(witness: bool) -> None:
    """Without a witness, the other node first has to get a vote."""
    world = running(Plan(nodes=2, vms=1))
    if not witness:
        perform(world, op.SetQuorum("none"))
    drained, other = leader(world), follower(world)
    assert send_request(world, op.Pause(drained.name, drain=True), seconds=30).ok
    assert (leader(world), core(world).owner, core(world).storage_owner) == (other, other.node, other.node)
    assert core(world).reason == f"{drained.name} was drained"
    assert not since(world, 0, FactKind.QUORUM_LOST)


@pytest.mark.parametrize(("threshold", "stall_s", "moves"), [(10, 7, False), (40, 7, True), (40, 30, False)])
def test_leader_waits_for_a_stalled_successor_in_proportion_to_the_threshold(
    threshold: int, stall_s: int, moves: bool
) -> None:
    world = running(Plan(nodes=3, vms=1, properties=(("same_subnet_threshold", threshold),)))
    drained = leader(world)
    drained.deliver(requested(op.Pause(drained.name, drain=True)))
    deadline = world.now + 60 * US_PER_S
    while not core(world).moving_to:
        assert world.now < deadline
        wait(world, 0.005)
    target = world.machines[core(world).moving_to]
    FaultInjector(world).inject(FreezeProcess(target.name))
    wait(world, stall_s)
    FaultInjector(world).inject(ThawProcess(target.name))
    wait(world, 10)
    assert (leader(world) is target) == moves
    assert not since(world, 0, FactKind.QUORUM_LOST)


@pytest.mark.parametrize("everywhere", [False, True])
def test_group_moves_to_a_node_that_has_the_network_of_its_address(everywhere: bool) -> None:
    world = running(Plan(nodes=3, vms=1))
    first = leader(world)
    for machine in world.machines.values() if everywhere else (first,):
        FaultInjector(world).inject(CutLinks(machine.name, ("bus:A",)))
    wait(world, 60)
    assert (leader(world) is first) == everywhere
    assert states(world) == ([FAILED, OFFLINE, ONLINE] if everywhere else [ONLINE] * 3)


@pytest.mark.parametrize("nodes", [2, 3])
def test_disk_witness_moves_to_a_node_that_reaches_the_array(nodes: int) -> None:
    world = running(Plan(nodes=nodes, vms=1))
    first = leader(world)
    FaultInjector(world).inject(CutLinks(first.name, ("array",)))
    wait(world, 120)
    assert leader(world) is not first
    assert (states(world), votes(world)) == ([ONLINE] * 3, (set(world.machines), nodes == 2))
    assert not since(world, 0, FactKind.QUORUM_LOST)
    assert (world.checker.problems(), core_group_problems(world.machines.values())) == ([], [])


def test_disk_witness_stays_if_all_nodes_lose_the_array_and_its_owner_is_the_last_to_return() -> None:
    world = running(Plan(nodes=2, vms=1))
    first, other = leader(world), follower(world)
    for machine in (first, other):
        FaultInjector(world).inject(CutLinks(machine.name, ("array",)))
    wait(world, 120)
    assert states(world) == [ONLINE, ONLINE, FAILED]
    for machine in (other, first):
        FaultInjector(world).inject(HealLinks(machine.name))
        wait(world, 10)
    wait(world, 30)
    assert (leader(world), states(world)) == (first, [ONLINE] * 3)


def test_checker_reports_a_record_that_is_false() -> None:
    world = running(Plan(nodes=2, vms=1))
    stored = core(world).with_resource(replace(core(world).resource(WITNESS), wanted=False, state=OFFLINE))
    leader(world).core.replica.database.apply(ChangeCoreGroups(replace(stored, owner=follower(world).node)))
    assert len(core_group_problems(world.machines.values())) == 3
