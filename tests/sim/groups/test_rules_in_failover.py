"""VMs that affinity rules bind to each other, in failovers, drains and moves by hand.

Either all of them get a place, or the answer names the rule that leaves none. What a scenario file can describe is in
`examples/scenarios/`.
"""

from __future__ import annotations

import random
from collections.abc import Collection
from dataclasses import replace

import pytest

from model.cluster.definition import GroupDefinition
from model.cluster.policy import AffinityRule, Policy, Priority, RuleKind
from model.cluster.vocabulary import NO_NODE, Failback, MoveKind, NodeId, OfflineAction
from model.history.facts import FactKind
from model.scenario.faults import Fault, FaultKind
from node.core.interface import events as ev
from node.core.placement.search import Seeker
from sim.checkers.lab import Lab
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from tests.conftest import amount
from tests.node.core.placement.test_search import NODES, PLACES, every_placement
from tests.sim.groups.test_operator_requests import lab
from tests.sim.lab import asked, leader, owners, since, wait

ONE, TWO, THREE, FOUR, FIVE = (NodeId(n) for n in range(1, 6))
PAIR = AffinityRule("pair", RuleKind.SAME_NODE, ("D1", "D2"))
APART = AffinityRule("apart", RuleKind.DIFFERENT_NODE, ("D1", "D2"))
A_QUARTER_MS = 250


def bound(
    *owners: int, rules: tuple[AffinityRule, ...], nodes: int = 3, memory_mb: int = 0, **possible: tuple[int, ...]
) -> Lab:
    """A healthy lab: the first owner of each VM, and the possible owners of some."""
    plan = Plan(nodes=nodes, vms=len(owners)).definition()
    groups = tuple(
        replace(group, owner=NodeId(owner), possible=tuple(map(NodeId, possible.get(group.name, ()))))
        for group, owner in zip(plan.groups, owners, strict=True)
    )
    machines = tuple(replace(node, memory_mb=memory_mb) for node in plan.nodes)
    world = Lab(replace(plan, nodes=machines, groups=groups, rules=rules), 1)
    world.start()
    wait(world, 60)
    return world


@pytest.mark.conforms("affinity-rules")
def test_vms_of_one_node_move_together_when_one_is_moved_by_hand() -> None:
    """The others go along by the same kind of move, and the answer names them and the rule."""
    world = lab(1, 1, 2, rules=(PAIR,))
    began = world.now
    reply = asked(world, ev.MoveGroup("D1", THREE, MoveKind.QUICK))
    assert (reply.ok, reply.text) == (
        True,
        "D1 is online on HyperV-3 with fencing token 2; "
        "D2 also moved to HyperV-3: affinity rule 'pair' keeps it with D1",
    )
    assert owners(world) == {"D1": THREE, "D2": THREE, "D3": TWO}
    moving = since(world, began, FactKind.GROUP_MOVING)
    assert [(fact.get("group"), fact.get("type")) for fact in moving] == [("D1", "quick"), ("D2", "quick")]


@pytest.mark.conforms("affinity-rules")
def test_nobody_is_moved_without_those_who_cannot_go_along() -> None:
    """A locked VM stays, and so does the other; the refusal says why. It is the same when no target is named."""
    world = lab(1, 1, 2, rules=(PAIR,), D2=Policy(locked_from_moving=True))
    reply = asked(world, ev.MoveGroup("D1", THREE), seconds=5)
    assert (reply.ok, reply.code) == (False, "refused")
    assert reply.text == (
        "affinity rule 'pair' forbids D1 on HyperV-3: D2 would have to move too but is locked from moving"
    )
    assert not asked(world, ev.MoveGroup("D1", NO_NODE), seconds=5).ok
    assert owners(world) == {"D1": ONE, "D2": ONE, "D3": TWO}
    assert asked(world, ev.SetNodePaused(ONE, True, drain=True)).ok, "a drain moves what is locked as well"
    assert owners(world)["D1"] == owners(world)["D2"] != ONE


@pytest.mark.conforms("affinity-rules")
@pytest.mark.parametrize(("possible", "both"), [((), THREE), ((1, 2), TWO)])
def test_vms_of_one_node_go_together_to_the_node_that_a_drain_is_to_fill(
    possible: tuple[int, ...], both: NodeId
) -> None:
    """-TargetNode: where one of them may not run there, neither goes there. They come back together."""
    world = bound(1, 1, 3, rules=(PAIR,), D2=possible)
    assert asked(world, ev.SetNodePaused(ONE, True, drain=True, target=THREE)).ok
    assert owners(world) == {"D1": both, "D2": both, "D3": THREE}
    assert asked(world, ev.SetNodePaused(ONE, False, failback=Failback.IMMEDIATE)).ok
    assert owners(world) == {"D1": ONE, "D2": ONE, "D3": THREE}


@pytest.mark.conforms("affinity-rules")
@pytest.mark.parametrize("failback", [Failback.IMMEDIATE, Failback.POLICY])
def test_vms_of_one_node_come_back_together_after_a_drain(failback: Failback) -> None:
    """Also where the policy of only one of them says that it goes back."""
    world = lab(1, 1, 2, rules=(PAIR,), D1=Policy(auto_failback=True))
    assert asked(world, ev.SetNodePaused(ONE, True, drain=True)).ok
    away = owners(world)
    assert away["D1"] == away["D2"] != ONE
    assert asked(world, ev.SetNodePaused(ONE, False, failback=failback)).ok
    wait(world, 60)
    assert owners(world) == {"D1": ONE, "D2": ONE, "D3": TWO}


@pytest.mark.conforms("affinity-rules")
def test_vms_of_one_node_that_prefer_two_go_to_that_of_the_first_and_stay() -> None:
    """Both may fail back from one o'clock on: D1 takes D2 along, and D2 does not fetch D1 back."""
    policy = Policy(auto_failback=True, failback_window_start=1, failback_window_end=2)
    plan = Plan(nodes=3, vms=2).definition()
    groups = tuple(
        replace(group, owner=THREE, policy=policy, preferred=(node, THREE))
        for group, node in zip(plan.groups, (ONE, TWO), strict=True)
    )
    world = Lab(replace(plan, groups=groups, rules=(PAIR,)), 1)
    world.start()
    wait(world, 3_700)
    assert owners(world) == {"D1": ONE, "D2": ONE}
    assert len(since(world, 0, FactKind.GROUP_MOVING)) == 2


@pytest.mark.conforms("affinity-rules")
def test_a_stopped_node_gives_up_vms_that_belong_together() -> None:
    """A polite stop is a drain; nobody says that no other node is able to take them."""
    world = lab(1, 1, 2, rules=(PAIR,))
    assert asked(world, ev.StopNode(ONE), node=ONE).ok
    assert owners(world)["D1"] == owners(world)["D2"] != ONE


@pytest.mark.conforms("affinity-rules")
def test_a_lost_path_takes_vms_that_belong_together_to_one_node() -> None:
    """None of them waits for the other to go first."""
    world = lab(1, 1, 2, rules=(PAIR,))
    FaultInjector(world).inject(Fault(FaultKind.CUT_ARRAY, "HyperV-1"))
    wait(world, 60)
    assert owners(world)["D1"] == owners(world)["D2"] != ONE


@pytest.mark.conforms("affinity-rules")
def test_a_failover_gives_one_vm_another_node_so_that_the_next_one_finds_a_place() -> None:
    """Placed one after the other, D1 would take node 2, where D2 may not go, or memory on node 3 that D4 needs."""
    world = bound(1, 1, 3, 1, rules=(PAIR,), nodes=4, memory_mb=2048, D2=(1, 3, 4), D4=(1, 3))
    world.machines[ONE].kill()
    wait(world, 60)
    assert owners(world) == {"D1": FOUR, "D2": FOUR, "D3": THREE, "D4": THREE}


@pytest.mark.conforms("affinity-rules")
def test_where_no_placement_exists_the_rules_are_named_that_leave_none() -> None:
    """1639 with the rule; a drain says it as well. The VM comes back once the rule is gone."""
    world = bound(1, 2, 3, rules=(APART,), nodes=3, D1=(1, 2), D2=(2,))
    began = world.now
    world.machines[ONE].kill()
    wait(world, 60)
    assert owners(world) == {"D2": TWO, "D3": THREE}
    (conflict,) = since(world, began, FactKind.GROUP_CONFLICT)
    assert conflict.reason == "affinity rule 'apart': no node is left for D1"
    assert asked(world, ev.RemoveAffinityRule("apart")).ok
    wait(world, 10)
    assert owners(world) == {"D1": TWO, "D2": TWO, "D3": THREE}


def test_a_vm_that_waits_for_its_node_keeps_its_place_there() -> None:
    """D1 has D3 preempted, and starts when D2 has left; D3 gets another node, and is not preempted for ever."""
    plan = Plan(nodes=3, vms=3).definition()
    first, second, third = plan.groups
    groups = (
        replace(first, owner=TWO, possible=(TWO,), policy=Policy(priority=Priority.HIGH)),
        replace(second, owner=THREE, active_mb=1024),
        replace(third, owner=TWO, policy=Policy(priority=Priority.LOW, offline_action=OfflineAction.TURN_OFF)),
    )
    machines = tuple(replace(node, memory_mb=2048) for node in plan.nodes)
    world = Lab(replace(plan, nodes=machines, groups=groups, rules=(APART,)), 1)
    world.start()
    wait(world, 60)
    assert asked(world, ev.SetGroupOnline("D1", False)).ok
    assert asked(world, ev.MoveGroup("D2", TWO)).ok
    began = world.now
    leader(world).deliver(ev.Requested(8, ev.MoveGroup("D2", THREE)))
    assert asked(world, ev.SetGroupOnline("D1", True)).ok
    assert owners(world) == {"D1": TWO, "D2": THREE, "D3": ONE}
    assert len(since(world, began, FactKind.GROUP_PREEMPTED)) == 1
    waited = [fact.reason for fact in since(world, began, FactKind.GROUP_WAITING)]
    assert "D2 must leave HyperV-2 first because of affinity rule 'apart'" in waited


@pytest.mark.conforms("affinity-rules")
def test_who_asks_for_what_a_rule_forbids_is_told_the_rule() -> None:
    """Only one node may have both VMs: a move, a drain and a polite stop of it are answered with the rule's name."""
    world = bound(1, 1, 3, rules=(PAIR,), D1=(1, 2), D2=(1, 3))
    reply = asked(world, ev.MoveGroup("D1", NO_NODE), seconds=5)
    assert reply.text == "no other node can take D1, D2 together: blocked by affinity rule 'pair'"
    reply = asked(world, ev.SetNodePaused(ONE, True, drain=True))
    assert reply.text == (
        "no other node could take D1, D2: blocked by affinity rule 'pair'; HyperV-1 stays paused; "
        "resolve that, or force the drain"
    )
    assert asked(world, ev.SetNodePaused(ONE, False)).ok
    reply = asked(world, ev.StopNode(ONE), node=ONE, seconds=20)
    assert reply.text == "no other node can take D1, D2: blocked by affinity rule 'pair'; HyperV-1 stays in the cluster"
    assert owners(world) == {"D1": ONE, "D2": ONE, "D3": THREE}


@pytest.mark.conforms("affinity-rules")
def test_vms_of_one_node_stay_together_whenever_the_leader_dies_while_they_are_placed() -> None:
    """Killed at instants less than a millisecond apart, around the moment when they get their new owner."""
    rules = (PAIR,)
    seen: set[bool] = set()
    for at in range(0, 40, amount(3, 1)):
        world = bound(5, 5, 3, 4, rules=rules, nodes=5, D2=(3, 4, 5))
        began = world.now
        world.machines[FIVE].kill()
        while not since(world, began, FactKind.NODE_UNREACHABLE):
            world.run_for(A_QUARTER_MS)
        world.run_for(at * A_QUARTER_MS)
        seen.add(bool(since(world, began, FactKind.GROUP_ASSIGNED)))
        leader(world).kill()
        wait(world, 60)
        now = owners(world)
        assert now["D1"] == now["D2"] in (THREE, FOUR), f"killed {at} quarters of a millisecond after the detection"
    assert seen == {True, False}, "some leaders die before they have placed anything, some after"


def drawn(seed: int) -> tuple[Lab, tuple[GroupDefinition, ...], tuple[AffinityRule, ...]]:
    """A healthy lab of four nodes in two sites, with VMs and hard rules of a seed that its first placement keeps."""
    draw = random.Random(seed)
    plan = Plan(nodes=4, vms=5).definition()
    names = [group.name for group in plan.groups]
    while True:
        groups = tuple(
            replace(group, possible=tuple(sorted(draw.sample(NODES, 2)))) if draw.random() < 0.5 else group
            for group in plan.groups
        )
        rules = tuple(
            AffinityRule(name, draw.choice(list(RuleKind)), tuple(draw.sample(names, draw.choice((2, 2, 3)))))
            for name in ("first", "second", "third")
        )
        found = placements(groups, rules, NODES)
        if found:
            break
    start = draw.choice(found)
    owned = tuple(replace(group, owner=start[group.name]) for group in groups)
    nodes = tuple(replace(node, site=PLACES.get(node.id, ("",))[0]) for node in plan.nodes)
    world = Lab(replace(plan, nodes=nodes, groups=owned, rules=rules), seed)
    world.start()
    wait(world, 60)
    assert owners(world) == start
    return world, groups, rules


def placements(
    groups: tuple[GroupDefinition, ...], rules: tuple[AffinityRule, ...], nodes: Collection[NodeId]
) -> list[dict[str, NodeId]]:
    """All placements that keep to possible owners and rules."""
    seekers = [Seeker(group, tuple(node for node in nodes if group.may_run_on(node))) for group in groups]
    return every_placement(seekers, rules, {}, {})


@pytest.mark.conforms("affinity-rules")
def test_a_failover_places_all_vms_wherever_there_is_a_placement() -> None:
    """Compared with a list of all placements; where there is none, no rule is broken and one is named."""
    seen: list[bool] = []
    for seed in range(10):
        world, groups, rules = drawn(seed)
        began, victim = world.now, owners(world)["D1"]
        left = [node for node in NODES if node != victim]
        exists = bool(placements(groups, rules, left))
        world.machines[NodeId(victim)].kill()
        wait(world, 90)
        now = owners(world)
        online = tuple(group for group in groups if group.name in now)
        assert now in placements(online, rules, left), f"seed {seed} breaks a rule"
        if exists:
            assert len(now) == len(groups), f"seed {seed}: only {sorted(now)} have a place"
        elif all(any(group.may_run_on(node) for node in left) for group in groups):
            named = " ".join(fact.reason for fact in since(world, began, FactKind.GROUP_CONFLICT))
            assert any(f"affinity rule {rule.name!r}" in named for rule in rules), f"seed {seed}: {named}"
        seen.append(exists)
    assert {True, False} == set(seen)
