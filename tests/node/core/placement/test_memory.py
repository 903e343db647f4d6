"""Placement by memory: admission, preemption and load balancing."""

from itertools import combinations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from model.cluster.definition import NodeDefinition, Role, VirtualDisk
from model.cluster.policy import Policy, Priority
from model.cluster.properties import Properties, Timing
from model.cluster.vm import Vm
from model.cluster.vocabulary import NO_NODE, FencingToken, GroupState, Instant, LunId, NodeId
from model.values import replace
from node.core.database.records import Group
from node.core.database.settings import Settings
from node.core.placement.balancer import Balancer
from node.core.placement.placement import Candidates, PlacementCause, Preemption, choose, make_room

A, B, C = NodeId(1), NodeId(2), NodeId(3)


def group(name: str, owner: NodeId, memory_mb: int, priority: Priority = Priority.MEDIUM) -> Group:
    """Return an online group."""
    definition = Role(name, VirtualDisk(LunId(2)), policy=Policy(priority), vm=Vm(memory_mb=memory_mb))
    return Group(definition, owner, FencingToken(1), GroupState.ONLINE, True, NO_NODE, False, True, "", "")


groups_of_nodes = st.lists(
    st.tuples(st.sampled_from((A, B)), st.integers(1, 4), st.sampled_from(Priority)), max_size=6
).map(lambda rows: [group(f"D{at}", *row) for at, row in enumerate(rows)])


def candidates(groups: list[Group], memory: dict[NodeId, int], processors: int = 0) -> Candidates:
    """Return candidates with the given free memory."""
    room = {n: mb - sum(g.definition.vm.memory_mb for g in groups if g.owner == n) for n, mb in memory.items()}
    hosts = {n: NodeDefinition(n, f"HyperV-{n}", memory_mb=mb, processors=processors) for n, mb in memory.items()}
    return Candidates(dict.fromkeys(memory, 0), {}, {}, {}, room, hosts=hosts)


def test_node_without_enough_memory_is_skipped() -> None:
    """A node without a configured memory size always has enough."""
    wanted = group("D1", C, 3).definition
    for room, chosen in (({A: 2, B: 3}, B), ({A: 2}, B), ({A: 2, B: 2}, None)):
        choice = choose(wanted, C, PlacementCause.NODE_FAILURE, Candidates({A: 0, B: 9}, {}, {}, {}, room), leave=True)
        assert (choice and choice.owner) == chosen


def test_a_group_that_needs_no_memory_waits_for_none() -> None:
    """This holds even on a node that is overcommitted."""
    wanted = group("R1", C, 0).definition
    choice = choose(wanted, C, PlacementCause.NODE_FAILURE, Candidates({A: 0}, {}, {}, {}, {A: -2}), leave=True)
    assert choice is not None
    assert choice.owner == A


@given(groups_of_nodes, st.integers(1, 5), st.sampled_from(Priority))
def test_preemption_picks_the_fewest_victims(running: list[Group], need: int, mine: Priority) -> None:
    """Compared with all sets of victims. Only lower priorities are preempted, and never High."""
    memory = {A: 6, B: 6}
    nodes = candidates(running, memory)
    full = [node for node in (A, B) if nodes.room[node] < need]
    wanted = replace(group("wanted", C, need, mine), state=GroupState.OFFLINE)
    made = make_room(wanted, full, running, nodes, set())
    victims = {preemption.group for preemption in made.preempted} if made is not None else set()
    chosen = [g for g in running if g.name in victims]
    may_go = [g for g in running if g.definition.policy.priority < min(mine, Priority.HIGH)]
    assert all(g in may_go for g in chosen)
    enough = [
        len(some)
        for node in full
        for size in range(1, len(may_go) + 1)
        for some in combinations([g for g in may_go if g.owner == node], size)
        if nodes.room[node] + sum(g.definition.vm.memory_mb for g in some) >= need
    ]
    assert bool(chosen) == bool(enough)
    if chosen:
        assert made is not None
        (node,) = {made.node, *(g.owner for g in chosen)}
        assert nodes.room[node] + sum(g.definition.vm.memory_mb for g in chosen) >= need


def test_group_already_being_preempted_counts_as_free_memory() -> None:
    """It is not preempted a second time."""
    running = [group("D1", A, 2, Priority.LOW), group("D2", A, 2, Priority.LOW)]
    nodes = candidates(running, {A: 4})
    wanted = group("D3", C, 2, Priority.HIGH)
    made = make_room(wanted, [A], running, nodes, set())
    assert made is not None
    (first,) = made.preempted
    assert make_room(wanted, [A], running, nodes, {first.group}) == Preemption(A, ())


def balancer(mode: int = 2) -> Balancer:
    """Return a balancer with AutoBalancerLevel 1 (80%)."""
    properties = Properties(auto_balancer_mode=mode)
    made = Balancer(Settings(properties), Timing.of(properties))
    made.start(Instant(0))
    return made


@given(groups_of_nodes)
def test_balancing_relieves_overloaded_nodes_without_overloading_others(running: list[Group]) -> None:
    memory = {A: 10, B: 10, C: 10}
    nodes = candidates(running, memory)
    after = dict(nodes.room)
    for moved, target in balancer().moves(running, nodes, running):
        assert 10 - after[moved.owner] > 8, "the source was overloaded"
        after[moved.owner] += moved.definition.vm.memory_mb
        after[target] -= moved.definition.vm.memory_mb
        assert 10 - after[target] <= 8
    assert max(10 - after[node] for node in memory) <= max(10 - nodes.room[node] for node in memory)


@pytest.mark.conforms("load-balancing")
@given(st.lists(st.tuples(st.sampled_from((A, B, C)), st.integers(0, 3), st.integers(0, 400)), max_size=12))
def test_load_is_the_higher_of_memory_and_processor_usage(drawn: list[tuple[NodeId, int, int]]) -> None:
    """This applies to both the source and the target of a move."""
    memory, processors = {A: 10, B: 10, C: 10}, 4
    running = [
        replace(record, definition=replace(record.definition, vm=replace(record.definition.vm, processor_load=load)))
        for record, load in ((group(f"D{n}", node, mb), load) for n, (node, mb, load) in enumerate(drawn))
    ]
    nodes = candidates(running, memory, processors)
    busy = {node: sum(g.definition.vm.processor_load for g in running if g.owner == node) for node in memory}
    room = dict(nodes.room)

    def full(node: NodeId) -> float:
        return max(1 - room[node] / 10, busy[node] / (100 * processors))

    before = max(full(node) for node in memory)
    for moved, target in balancer().moves(running, nodes, running):
        source = full(moved.owner)
        assert source > 0.8
        for node, sign in ((moved.owner, -1), (target, 1)):
            room[node] -= sign * moved.definition.vm.memory_mb
            busy[node] += sign * moved.definition.vm.processor_load
        assert full(moved.owner) < source
        assert full(target) <= 0.8 + 1e-9
    assert max(full(node) for node in memory) <= before


@pytest.mark.conforms("load-balancing")
def test_balancing_moves_busy_vms_off_a_node_with_high_cpu_load() -> None:
    """An idle VM stays, because moving it would not help."""
    loads = {"D1": 0, "D2": 200, "D3": 180}
    running = [
        replace(
            record,
            definition=replace(record.definition, vm=replace(record.definition.vm, processor_load=loads[record.name])),
        )
        for record in (group(name, A, 1) for name in loads)
    ]
    moves = balancer().moves(running, candidates(running, {A: 10, B: 10}, processors=4), running)
    assert [(moved.name, target) for moved, target in moves] == [("D3", B)]


NO, YES = False, True


@pytest.mark.parametrize(("mode", "turns"), [(0, [NO, NO, NO]), (1, [NO, NO, YES]), (2, [NO, YES, YES])])
def test_balancing_is_due_every_half_hour_and_when_a_node_joins(mode: int, turns: list[bool]) -> None:
    """AutoBalancerMode is 0 for off, 1 for on join, and 2 for both."""
    made = balancer(mode)
    one, both = candidates([], {A: 10}), candidates([], {A: 10, B: 10})
    minute = 60_000_000
    due = [made.due(Instant(at * minute), nodes) for at, nodes in ((0, one), (31, one), (32, both))]
    assert due == turns
