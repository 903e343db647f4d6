"""Raft, live migration and redirected I/O take the cluster networks, by metric, and fail with them."""

import pytest

from model import operations as op
from model.cluster.vocabulary import US_PER_S, NodeId
from model.history.facts import FactKind
from model.links.table import Direction
from model.scenario.faults import CutLinks, DegradeLinks, HealLinks, KillProcess, StartProcess
from sim.checkers.lab import CheckedWorld
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from sim.world.redirected_io import RedirectedLink
from tests.sim.lab import boots, leader, owners, perform, requested, running, send_request, since, wait

ONE = NodeId(1)
SIZES = pytest.mark.parametrize("nodes", [3, 10])
LEFT_S = 7
"""The time in which all nodes leave a route, even if the leader must tell them. Detection takes 10."""


def lab(nodes: int = 3, volumes: int = 0) -> tuple[CheckedWorld, FaultInjector]:
    """Return a lab in which D1 runs on HyperV-1."""
    world = running(Plan(nodes, 1, witness=False, profile="ws2012r2", volumes=volumes, on_volumes=volumes), 1)
    return world, FaultInjector(world)


def networks_of(world: CheckedWorld, node: NodeId) -> set[str]:
    """Return the networks of all cluster traffic to and from a node."""
    others = [other for other in world.machines if other != node]
    outward = {world.machines[node].routes.for_cluster(other) for other in others}
    return outward | {world.machines[other].routes.for_cluster(node) for other in others}


def redirected_on(world: CheckedWorld) -> list[str]:
    """Return the network of the working redirected path of HyperV-1, if it has one."""
    links = world.machines[ONE].links.values()
    return [link.bus for link in links if isinstance(link, RedirectedLink) and link.works]


def time_to_move(world: CheckedWorld, to: str) -> float:
    """Migrate D1, and return the seconds that this took."""
    began = world.now
    machine = leader(world)
    machine.replies.clear()
    machine.deliver(requested(op.Move("D1", to)))
    while not machine.replies:
        assert world.now - began < 600 * US_PER_S
        wait(world, 0.1)
    assert [reply.ok for reply in machine.replies.values()] == [True]
    return (world.now - began) / US_PER_S


@SIZES
@pytest.mark.parametrize("direction", ["both", "in", "out"])
@pytest.mark.parametrize("role", ["leader", "follower"])
def test_traffic_leaves_a_cut_cable_before_its_route_is_down(nodes: int, direction: Direction, role: str) -> None:
    world, faults = lab(nodes)
    head = leader(world)
    machine = head if role == "leader" else next(other for other in world.machines.values() if other is not head)
    assert networks_of(world, machine.node) == {"B"}
    faults.inject(CutLinks(machine.name, ("bus:B",), direction))
    wait(world, LEFT_S)
    assert networks_of(world, machine.node) == {"A"}
    faults.inject(HealLinks())
    wait(world, LEFT_S)
    assert networks_of(world, machine.node) == {"B"}


@SIZES
@pytest.mark.parametrize("bus", ["A", "B"])
def test_flapping_network_removes_no_node_and_restarts_no_vm(nodes: int, bus: str) -> None:
    world, faults = lab(nodes)
    began = world.now
    for down_s in (1, 3, 12, 2, 25):
        faults.inject(KillProcess(f"bus-{bus}"))
        wait(world, down_s)
        faults.inject(StartProcess(f"bus-{bus}"))
        wait(world, 2)
    assert since(world, began, FactKind.NODE_UNREACHABLE) == []
    assert (owners(world), boots(world, "D1")) == ({"D1": 1}, 1)


def test_followers_of_a_large_cluster_use_a_network_that_has_only_just_returned() -> None:
    world, faults = lab(10)
    faults.inject(KillProcess("bus-A"))
    wait(world, 20)
    faults.inject(StartProcess("bus-A"))
    faults.inject(KillProcess("bus-B"))
    wait(world, LEFT_S)
    assert {network for node in world.machines for network in networks_of(world, node)} == {"A"}


def test_migration_is_as_slow_as_its_network_and_follows_a_new_metric() -> None:
    world, faults = lab()
    usual_s = time_to_move(world, "HyperV-2")
    faults.inject(DegradeLinks(links=("bus:A",), rate="100Mbit"))
    assert time_to_move(world, "HyperV-1") > usual_s + 2
    perform(world, op.SetNetwork("Cluster Network A", metric=100))
    wait(world, 2)
    assert networks_of(world, ONE) == {"A"}
    assert time_to_move(world, "HyperV-2") < usual_s + 1
    assert boots(world, "D1") == 1


def test_migration_on_a_very_slow_network_completes_with_a_short_pause() -> None:
    world, faults = lab()
    faults.inject(DegradeLinks(links=("bus:A",), rate="50Mbit"))
    began = world.now
    leader(world).deliver(requested(op.Move("D1", "HyperV-2")))
    wait(world, 300)
    (paused,) = since(world, began, FactKind.MIGRATION_PAUSED)
    (handed,) = since(world, began, FactKind.MIGRATION_HANDED)
    assert paused.at - began > 100 * US_PER_S
    assert handed.at - paused.at < 5 * US_PER_S
    assert "assumed: the VM was slowed down" in paused.reason
    assert (owners(world), boots(world, "D1")) == ({"D1": 2}, 1)


def test_redirected_io_follows_a_new_metric() -> None:
    world, faults = lab(volumes=1)
    faults.inject(CutLinks("HyperV-1", ("array",)))
    wait(world, 60)
    perform(world, op.SetNetwork("Cluster Network A", metric=100))
    wait(world, 3)
    assert redirected_on(world) == ["A"]


def test_migration_takes_the_next_network_if_the_first_is_down() -> None:
    world, faults = lab()
    faults.inject(CutLinks("HyperV-2", ("bus:A",)))
    wait(world, LEFT_S)
    assert send_request(world, op.Move("D1", "HyperV-2")).ok
    assert (owners(world), boots(world, "D1")) == ({"D1": 2}, 1)


def test_redirected_io_moves_to_another_network_without_a_restart() -> None:
    world, faults = lab(volumes=1)
    faults.inject(CutLinks("HyperV-1", ("array",)))
    wait(world, 60)
    assert redirected_on(world) == ["B"]
    faults.inject(KillProcess("bus-B"))
    wait(world, LEFT_S)
    assert redirected_on(world) == ["A"]
    faults.inject(StartProcess("bus-B"))
    wait(world, 10)
    assert redirected_on(world) == ["A"], "a network that flaps must not pause the volume each time"
    assert world.clients.unserved_us("D1") < 2 * US_PER_S
    assert (owners(world), boots(world, "D1")) == ({"D1": 1}, 1)
