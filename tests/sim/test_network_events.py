"""The states of networks and interfaces: what the leader records, in small clusters and in those that relay."""

import pytest

from model.cluster.network_states import InterfaceState, NetworkState, interface_states, network_state
from model.cluster.vocabulary import NodeId
from model.links.table import Direction, LinkKind
from model.scenario.faults import CutLinks, HealLinks, KillProcess, RepairAll, StartProcess
from sim.checkers.lab import CheckedWorld
from sim.checkers.lab_state import cluster_view
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from tests.sim.lab import leader, running, wait
from tests.support.network_faults import HEALTHY, NETWORK_FAULTS, NetworkFault, outcome_of

SIZES = pytest.mark.parametrize("nodes", [3, 10])
NOTICED_S = 20
Event = tuple[int, object, object]


def events(world: CheckedWorld) -> list[Event]:
    """Return the id, the network and the node of each event from 1125 to 1130."""
    found = (fact for fact in world.facts if 1125 <= fact.kind.event_id <= 1130)
    return [(fact.kind.event_id, fact.get("network"), fact.get("peer")) for fact in found]


def lab(nodes: int) -> tuple[CheckedWorld, FaultInjector]:
    world = running(Plan(nodes, 0, profile="ws2012r2"))
    return world, FaultInjector(world)


def follower_of(world: CheckedWorld) -> NodeId:
    return next(node for node in world.machines if node != leader(world).node)


@SIZES
@pytest.mark.parametrize("direction", ["both", "in", "out"])
@pytest.mark.parametrize("role", ["leader", "follower"])
def test_pulled_cable_fails_one_interface_and_the_network_stays_up(nodes: int, direction: Direction, role: str) -> None:
    world, faults = lab(nodes)
    node = leader(world).node if role == "leader" else follower_of(world)
    world.link_table.cut(node, LinkKind.BUS, ["B"], direction)
    wait(world, 2 * NOTICED_S)
    assert events(world) == [(1127, "B", node)]
    faults.inject(HealLinks())
    wait(world, NOTICED_S)
    assert events(world)[1:] == [(1125, "B", node)]


@SIZES
def test_dead_switch_is_a_network_that_is_down(nodes: int) -> None:
    world, faults = lab(nodes)
    faults.inject(KillProcess("bus-A"))
    wait(world, NOTICED_S)
    assert events(world) == [*((1127, "A", node) for node in world.machines), (1130, "A", None)]
    faults.inject(StartProcess("bus-A"))
    wait(world, NOTICED_S)
    assert events(world)[nodes + 1 :] == [*((1125, "A", node) for node in world.machines), (1128, "A", None)]


@SIZES
@pytest.mark.parametrize("network_is_down", [False, True])
def test_node_that_dies_and_returns_changes_no_state(nodes: int, network_is_down: bool) -> None:
    world, faults = lab(nodes)
    if network_is_down:
        faults.inject(KillProcess("bus-A"))
        wait(world, NOTICED_S)
    before = events(world)
    name = world.machines[follower_of(world)].name
    for fault in (KillProcess(name), StartProcess(name)):
        faults.inject(fault)
        wait(world, NOTICED_S)
    assert events(world) == before


def test_short_outage_changes_no_state() -> None:
    world, faults = lab(3)
    faults.inject(CutLinks("HyperV-1", ("bus:A",)))
    wait(world, 3)
    faults.inject(HealLinks())
    wait(world, NOTICED_S)
    assert events(world) == []


@pytest.mark.parametrize(
    ("unheard", "interfaces", "network"),
    [
        ([(1, 9)], "Up Up Up Up", NetworkState.UP),
        ([(1, 2)], "Unreachable Unreachable Up Up", NetworkState.PARTITIONED),
        ([(1, 2), (3, 1), (1, 4)], "Failed Up Up Up", NetworkState.UP),
        ([(1, 2), (1, 3), (1, 4), (2, 3)], "Failed Unreachable Unreachable Up", NetworkState.PARTITIONED),
        ([(1, 3), (1, 4), (2, 3), (2, 4)], "Unreachable " * 4, NetworkState.PARTITIONED),
    ],
    ids=["node that is down", "one pair", "one cable", "cable and pair", "two halves"],
)
def test_states_follow_the_routes(unheard: list[tuple[NodeId, NodeId]], interfaces: str, network: NetworkState) -> None:
    states = interface_states([NodeId(node) for node in (1, 2, 3, 4)], unheard)
    assert list(states.values()) == [InterfaceState(name) for name in interfaces.split()]
    assert network_state(states.values()) is network


def test_two_followers_that_lose_each_other_partition_the_networks() -> None:
    world, faults = lab(3)
    one, other = (machine for machine in world.machines.values() if machine is not leader(world))
    faults.inject(CutLinks.of(one.name, LinkKind.ROUTE, other.name))
    wait(world, NOTICED_S)
    on_a = [event for event in events(world) if event[1] == "A"]
    assert on_a == [(1126, "A", one.node), (1126, "A", other.node), (1129, "A", None)]


@pytest.mark.parametrize("fault", NETWORK_FAULTS, ids=str)
def test_table_of_network_faults(fault: NetworkFault) -> None:
    """The simulator has no connections, so a frozen broker is the same as a dead one."""
    world, faults = lab(3)
    for bus in fault.buses:
        faults.inject(CutLinks.of("HyperV-3", LinkKind.BUS, bus) if fault.verb == "pull" else KillProcess(f"bus-{bus}"))
    wait(world, 3 * NOTICED_S)
    assert outcome_of(cluster_view(world)) == fault.outcome
    assert [event for event, _, _ in events(world)] == fault.events
    faults.inject(RepairAll())
    wait(world, 2 * NOTICED_S)
    assert outcome_of(cluster_view(world)) == HEALTHY
    assert [event for event, _, _ in events(world)] == fault.events + (fault.repair_events or [])


@pytest.mark.parametrize("direction", ["both", "in", "out"])
def test_followers_of_a_large_cluster_keep_a_network_that_only_the_leader_has_lost(direction: Direction) -> None:
    world, _ = lab(10)
    head = leader(world).node
    world.link_table.cut(head, LinkKind.BUS, ["B"], direction)
    wait(world, NOTICED_S)
    for _ in range(40):
        wait(world, 1)
        states = cluster_view(world).interface_states("B")
        assert [node for node, state in states.items() if state is not InterfaceState.UP] == [head]
