"""Groups that are placed together: against a search without any wit, which tries every placement there is."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import product

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from model.cluster.definition import GroupDefinition
from model.cluster.policy import AffinityRule, FaultDomain, RuleKind
from model.cluster.vocabulary import NO_NODE, LunId, NodeId
from node.core.placement.placement import Candidates, bonds_of
from node.core.placement.search import MAX_CHECKS, PlacementSearch, Seeker
from tests.conftest import amount

NODES = tuple(NodeId(n) for n in range(1, 5))
NAMES = ("D1", "D2", "D3", "D4", "D5")
FIXED = "D6"
PLACES = {NODES[0]: ("Paris", "R1", ""), NODES[1]: ("Paris", "R2", ""), NODES[2]: ("Rome", "R1", "")}

rules = st.lists(
    st.builds(
        AffinityRule,
        st.sampled_from(("first", "second", "third")),
        st.sampled_from(RuleKind),
        st.lists(st.sampled_from((*NAMES, FIXED)), min_size=2, max_size=4, unique=True).map(tuple),
        st.booleans(),
        st.sampled_from((FaultDomain.SITE, FaultDomain.RACK)),
    ),
    max_size=3,
    unique_by=lambda rule: rule.name,
)


def place(rule: AffinityRule, node: NodeId) -> object:
    """What a rule compares."""
    if "domain" not in rule.kind.value:
        return node
    site, rack, _ = PLACES.get(node, ("", "", ""))
    return ((site, rack) if rule.level is FaultDomain.RACK else site) if site else node


def allowed(rule: AffinityRule, where: Mapping[str, NodeId], before: Mapping[str, NodeId]) -> bool:
    """Whether a placement keeps a rule; two groups that both stay where they run do not break it anew.

    Where groups that belong together run apart already, the others join any of them.
    """
    members = [name for name in rule.groups if name in where]
    ran = {place(rule, before[name]) for name in members if name in before}
    if rule.kind.value.startswith("same") and len(ran) > 1:
        return all(before.get(name) == where[name] or place(rule, where[name]) in ran for name in members)
    for at, one in enumerate(members):
        for other in members[at + 1 :]:
            stay = all(before.get(name) == where[name] for name in (one, other))
            alike = place(rule, where[one]) == place(rule, where[other])
            if not stay and alike != rule.kind.value.startswith("same"):
                return False
    return True


def every_placement(
    seekers: Sequence[Seeker], found: Sequence[AffinityRule], where: Mapping[str, NodeId], room: Mapping[NodeId, int]
) -> list[dict[str, NodeId]]:
    """All placements that keep the hard rules and the memory of nodes."""
    good: list[dict[str, NodeId]] = []
    before = {**where, **{s.group.name: s.here for s in seekers if s.here != NO_NODE}}
    for nodes in product(*(seeker.nodes for seeker in seekers)):
        chosen = {seeker.group.name: node for seeker, node in zip(seekers, nodes, strict=True)}
        after = {**where, **chosen}
        used = dict.fromkeys(NODES, 0)
        for seeker in seekers:
            if chosen[seeker.group.name] != seeker.here:
                used[chosen[seeker.group.name]] += seeker.group.memory_mb
        fits = all(not used[node] or used[node] <= room.get(node, used[node]) for node in NODES)
        if fits and all(rule.soft or allowed(rule, after, before) for rule in found):
            good.append(chosen)
    return good


def moved(seekers: Sequence[Seeker], found: Mapping[str, NodeId]) -> int:
    """How many leave the node where they run."""
    return sum(seeker.here not in (NO_NODE, found[seeker.group.name]) for seeker in seekers)


@st.composite
def problems(draw: st.DrawFn) -> tuple[list[Seeker], list[AffinityRule], dict[str, NodeId], dict[NodeId, int]]:
    """Up to five groups that look for a node, some of which run; one more that stays; rules and memory."""
    seekers: list[Seeker] = []
    for name in draw(st.lists(st.sampled_from(NAMES), min_size=1, max_size=5, unique=True)):
        nodes = tuple(draw(st.permutations(NODES)))[: draw(st.integers(1, 4))]
        here = nodes[0] if draw(st.booleans()) else NO_NODE
        seekers.append(Seeker(GroupDefinition(name, LunId(2), memory_mb=draw(st.integers(0, 3))), nodes, here))
    where = {FIXED: draw(st.sampled_from(NODES))} if draw(st.booleans()) else {}
    room = draw(st.dictionaries(st.sampled_from(NODES), st.integers(0, 5)))
    return seekers, draw(rules), where, room


def candidates(found: Sequence[AffinityRule], where: Mapping[str, NodeId], room: Mapping[NodeId, int]) -> Candidates:
    """Four nodes, of which three have a site."""
    groups = [GroupDefinition(name, LunId(2)) for name in (*NAMES, FIXED)]
    return Candidates(dict.fromkeys(NODES, 0), where, bonds_of(groups, found, enforced=False), PLACES, room)


@pytest.mark.conforms("affinity-rules")
@settings(max_examples=amount(200, 1000), deadline=None)
@given(problems())
def test_a_placement_is_found_wherever_there_is_one_and_moves_as_few_as_possible(
    problem: tuple[list[Seeker], list[AffinityRule], dict[str, NodeId], dict[NodeId, int]],
) -> None:
    """Same and different node, same and different domain, possible owners, memory: the same as trying them all."""
    seekers, found_rules, where, room = problem
    search = PlacementSearch()
    found = search.find(seekers, candidates(found_rules, where, room))
    good = every_placement(seekers, found_rules, where, room)
    assert not search.exhausted
    assert (found is None) == (not good)
    if found is not None:
        assert found in good
        assert moved(seekers, found) == min(moved(seekers, each) for each in good)


@settings(max_examples=200, deadline=None)
@given(problems())
def test_the_rules_that_are_blamed_are_to_blame(
    problem: tuple[list[Seeker], list[AffinityRule], dict[str, NodeId], dict[NodeId, int]],
) -> None:
    """They alone leave no placement, and without any one of them there is one."""
    seekers, found_rules, where, room = problem
    if every_placement(seekers, found_rules, where, room):
        return
    blamed = PlacementSearch().blocking_rules(seekers, candidates(found_rules, where, room))
    assert blamed is not None
    assert blamed.sure
    named = [rule for rule in found_rules if f"affinity rule {rule.name!r}" in blamed.rules]
    assert len(named) == len(blamed.rules)
    assert not every_placement(seekers, named, where, room)
    for rule in named:
        assert every_placement(seekers, [each for each in named if each != rule], where, room)


def test_more_groups_to_keep_apart_than_nodes_are_no_reason_to_search() -> None:
    """Twelve on eleven nodes: 11! ways to fail, and none of them is tried."""
    nodes = tuple(NodeId(n) for n in range(1, 12))
    groups = [GroupDefinition(f"D{n}", LunId(2)) for n in range(1, 13)]
    apart = AffinityRule("apart", RuleKind.DIFFERENT_NODE, tuple(group.name for group in groups))
    there = Candidates(dict.fromkeys(nodes, 0), {}, bonds_of(groups, (apart,), enforced=False), {}, {})
    search = PlacementSearch(1_000)
    assert search.find([Seeker(group, nodes) for group in groups], there) is None
    assert not search.exhausted


def test_a_search_ends_at_its_bound_and_says_so() -> None:
    """Memory that is enough as a whole and not for any placement: within the bound it is known, before it is not."""
    seekers = [Seeker(GroupDefinition(name, LunId(2), memory_mb=3), NODES) for name in NAMES]
    seekers.append(Seeker(GroupDefinition(FIXED, LunId(2), memory_mb=2), NODES))
    there = candidates((), {}, {NODES[0]: 5, NODES[1]: 4, NODES[2]: 4, NODES[3]: 5})
    for looks, ended in ((50, True), (MAX_CHECKS, False)):
        search = PlacementSearch(looks)
        assert search.find(seekers, there) is None
        assert search.exhausted == ended


def test_what_has_no_answer_is_searched_once_and_the_next_plan_has_looks_for_others() -> None:
    """The first problem takes all looks of a plan; the second one has its turn in the next, and an answer."""
    names = (*NAMES, FIXED)
    hard = [Seeker(GroupDefinition(name, LunId(2), memory_mb=3), NODES) for name in names[:5]]
    hard.append(Seeker(GroupDefinition(FIXED, LunId(2), memory_mb=2), NODES))
    there = candidates((), {}, {NODES[0]: 5, NODES[1]: 4, NODES[2]: 4, NODES[3]: 5})
    easy = [Seeker(GroupDefinition("D1", LunId(2), memory_mb=1), NODES[:1])]
    search = PlacementSearch(100)
    assert search.find(hard, there) is None
    assert search.find(easy, there) is None
    assert search.blocking_rules(hard, there) is None, "no looks are left to say why"
    search.renew()
    assert search.find(hard, there) is None
    assert not search.exhausted
    assert search.find(easy, there) == {"D1": NODES[0]}
    search.renew()
    more = candidates((), {}, {NODES[0]: 6, NODES[1]: 4, NODES[2]: 4, NODES[3]: 5})
    assert search.find(hard, more) is not None, "a node has more memory: it is another problem"
