"""Hosts that are added to a running lab, and removed from it."""

from model import operations as op
from model.cluster.definition import ClusterRecord, NodeDefinition, initiator_name
from model.cluster.vocabulary import NodeId
from model.history.facts import FactKind
from model.scenario.faults import HealLinks, PartitionNodes
from model.status import health
from model.values import replace
from node.core.database.bootstrap import founded
from san.core import interface as array_io
from sim.checkers.lab import CheckedWorld
from sim.checkers.lab_state import cluster_view
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from sim.world.machine import Machine
from tests.sim.lab import group_of, leader, owners, perform, running, send_request, since, start_lab, votes, wait


def start_host(world: CheckedWorld, name: str, number: int) -> Machine:
    """Start the process of a new host as `hvc up` does. The running nodes keep the shorter initial definition."""
    node = NodeId(number)
    world.initial = replace(world.initial, nodes=(*world.initial.nodes, NodeDefinition(node, name, outside=True)))
    for lun in world.array.images:
        world.array.feed(array_io.Unmask(0, lun, initiator_name(name)))
    machine = world.machines[node] = Machine(world, node, founded(world.initial, node))
    machine.wipe()
    machine.start()
    return machine


def add_host(world: CheckedWorld, name: str, number: int) -> Machine:
    perform(world, op.AddHost(name, number), op.AddNode(name))
    machine = start_host(world, name, number)
    wait(world, 15)
    return machine


def hosts_of(machine: Machine) -> dict[int, str]:
    return {host.id: host.name for host in machine.core.definition.nodes}


def problems(world: CheckedWorld) -> list[str]:
    return [*world.checker.problems(), *(found.text for found in health.problems(health.LabState(cluster_view(world))))]


def test_new_host_takes_a_vm_and_an_old_one_is_forgotten_without_any_restart() -> None:
    world = running(Plan(nodes=2, vms=2, volumes=1, on_volumes=2), 1, 2)
    start = world.now
    new = add_host(world, "New", 7)
    perform(world, op.Move("D1", "New", type="live"), op.SetGroup("D1", {"preferred": [1, 7], "possible": [1, 2, 7]}))
    assert owners(world) == {"D1": 7, "D2": 2}
    assert votes(world)[0] == {1, 2, 7}
    assert [fact.node for fact in since(world, start, FactKind.SERVICE_STARTED)] == [new.node]

    assert send_request(world, op.RemoveHost("HyperV-1"), seconds=1).code == "in-use"
    perform(world, op.RemoveNode("HyperV-1"))
    wait(world, 10)
    perform(world, op.RemoveHost("hyperv-1"), op.RemoveHost("HyperV-1"))
    wait(world, 30)  # its process still runs, and must do no harm
    assert hosts_of(new) == {2: "HyperV-2", 7: "New"}
    assert (group_of(world, "D1").definition.preferred, group_of(world, "D1").definition.possible) == ((7,), (2, 7))
    assert {route.peer for route in new.view().routes} == {2}
    world.machines[NodeId(1)].kill()
    perform(world, op.Move("D1", "HyperV-2", type="live"))
    wait(world, 30)
    assert list(new.core.beats.peers) == [2]
    assert problems(world) == []


def test_name_of_a_removed_host_may_return_but_not_its_id() -> None:
    world = running(Plan(nodes=2, vms=1), 1)
    perform(world, op.AddHost("New", 3), op.AddHost("new", 3))
    for taken in (op.AddHost("New", 4), op.AddHost("Other", 3)):
        assert send_request(world, taken, seconds=1).code == "exists"
    perform(world, op.RemoveHost("New"))
    assert send_request(world, op.AddHost("New", 3), seconds=1).code == "exists"
    assert add_host(world, "New", 4).core.replica.member


def test_host_is_not_forgotten_while_it_is_the_only_possible_owner_of_a_vm() -> None:
    world = running(Plan(nodes=3, vms=1), 3)
    perform(world, op.SetGroup("D1", {"possible": [3]}), op.Offline("D1"), op.RemoveNode("HyperV-3"))
    reply = send_request(world, op.RemoveHost("HyperV-3"), seconds=5)
    assert (reply.code, "D1" in reply.text, 3 in hosts_of(leader(world))) == ("in-use", True, True)


def test_host_that_no_database_knows_does_no_harm() -> None:
    world = running(Plan(nodes=3, vms=1))
    term, start = leader(world).core.state.term, world.now
    unknown = start_host(world, "New", 4)
    wait(world, 40)
    assert (leader(world).core.state.term, votes(world)[0]) == (term, {1, 2, 3})
    assert not unknown.core.replica.member
    assert not since(world, start, FactKind.PRE_VOTE_STARTED)
    perform(world, op.AddHost("New", 4), op.AddNode("New"))
    wait(world, 10)
    assert unknown.core.replica.member


def test_node_that_was_cut_off_follows_a_leader_that_it_has_never_heard_of() -> None:
    world = running(Plan(nodes=3, vms=1, witness=False), 1)
    faults, absent = FaultInjector(world), world.machines[NodeId(3)]
    absent.freeze()
    wait(world, 30)
    new = add_host(world, "New", 4)
    perform(world, op.SetNode("HyperV-2", weight=0), op.SetNode("HyperV-1", weight=0))
    wait(world, 20)
    assert leader(world) is new
    faults.inject(PartitionNodes(side=("HyperV-3",)))
    absent.thaw()
    wait(world, 30)
    assert 4 not in hosts_of(absent)
    faults.inject(HealLinks(""))
    wait(world, 30)
    assert absent.core.replica.member
    assert hosts_of(absent)[4] == "New"


def test_bare_hosts_gain_and_lose_a_host_and_then_form_a_cluster() -> None:
    definition = Plan(nodes=2, vms=0, witness=False).definition()
    world = CheckedWorld(replace(definition, record=ClusterRecord(exists=False)), 1)
    start_lab(world)
    perform(world, op.AddHost("New", 3), op.SetNode("New", processors=8))
    new = start_host(world, "New", 3)
    wait(world, 15)
    follower = next(world.machines[NodeId(n)] for n in (1, 2) if world.machines[NodeId(n)] is not leader(world))
    perform(world, op.RemoveHost(follower.name))
    follower.kill()
    perform(world, op.NewCluster("Cluster1", no_storage=True))
    wait(world, 15)
    assert new.core.replica.member
    assert [(host.outside, host.processors) for host in world.definition.nodes] == [(False, 0), (False, 8)]


def test_cluster_that_grows_beyond_eight_nodes_loses_no_heartbeats() -> None:
    """From nine nodes on, the leader relays heartbeats. The running nodes must expect that of the new one."""
    world = running(Plan(nodes=8, vms=0))
    start = world.now
    add_host(world, "New", 9)
    wait(world, 30)
    assert len(votes(world)[0]) == 9
    assert since(world, start, FactKind.NODE_UNREACHABLE) + since(world, start, FactKind.HEARTBEATS_MISSED) == []
