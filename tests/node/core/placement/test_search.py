"""The joint placement search, compared with a brute-force search of all placements."""

from collections.abc import Mapping, Sequence

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from model.cluster.definition import Role, VirtualDisk
from model.cluster.policy import AffinityRule, FaultDomain, RuleKind
from model.cluster.vm import Vm
from model.cluster.vocabulary import NO_NODE, LunId, NodeId
from node.core.placement.placement import Candidates, bonds_of
from node.core.placement.search import MAX_CHECKS, PlacementSearch, Seeker
from tests.conftest import amount
from tests.node.core.placement.brute_force import NODES, PLACES, every_placement

NAMES = ("D1", "D2", "D3", "D4", "D5")
FIXED = "D6"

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


def moved(seekers: Sequence[Seeker], found: Mapping[str, NodeId]) -> int:
    """Count the running groups that change node."""
    return sum(seeker.here not in (NO_NODE, found[seeker.group.name]) for seeker in seekers)


@st.composite
def problems(draw: st.DrawFn) -> tuple[list[Seeker], list[AffinityRule], dict[str, NodeId], dict[NodeId, int]]:
    """Generate up to five groups to place (some running), one fixed group, rules and memory sizes."""
    seekers: list[Seeker] = []
    for name in draw(st.lists(st.sampled_from(NAMES), min_size=1, max_size=5, unique=True)):
        nodes = tuple(draw(st.permutations(NODES)))[: draw(st.integers(1, 4))]
        here = nodes[0] if draw(st.booleans()) else NO_NODE
        seekers.append(Seeker(Role(name, VirtualDisk(LunId(2)), vm=Vm(memory_mb=draw(st.integers(0, 3)))), nodes, here))
    where = {FIXED: draw(st.sampled_from(NODES))} if draw(st.booleans()) else {}
    room = draw(st.dictionaries(st.sampled_from(NODES), st.integers(0, 5)))
    return seekers, draw(rules), where, room


def candidates(found: Sequence[AffinityRule], where: Mapping[str, NodeId], room: Mapping[NodeId, int]) -> Candidates:
    """Return four nodes, three of which have a site."""
    groups = [Role(name, VirtualDisk(LunId(2))) for name in (*NAMES, FIXED)]
    return Candidates(dict.fromkeys(NODES, 0), where, bonds_of(groups, found, enforced=False), PLACES, room)


@pytest.mark.conforms("affinity-rules")
@settings(max_examples=amount(200, 1000), deadline=None)
@given(problems())
def test_search_finds_a_placement_with_fewest_moves_whenever_one_exists(
    problem: tuple[list[Seeker], list[AffinityRule], dict[str, NodeId], dict[NodeId, int]],
) -> None:
    seekers, found_rules, where, room = problem
    search = PlacementSearch()
    found = search.find(seekers, candidates(found_rules, where, room))
    good = every_placement(seekers, found_rules, where, room)
    assert not search.exhausted
    assert (found is None) == (not good)
    if found is not None:
        assert found in good
        assert moved(seekers, found) == min(moved(seekers, placement) for placement in good)


@settings(max_examples=200, deadline=None)
@given(problems())
def test_blocking_rules_are_a_minimal_set(
    problem: tuple[list[Seeker], list[AffinityRule], dict[str, NodeId], dict[NodeId, int]],
) -> None:
    """Together they prevent a placement, and removing any one of them allows it."""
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
        assert every_placement(seekers, [other for other in named if other != rule], where, room)


def test_more_anti_affine_groups_than_nodes_fails_without_searching() -> None:
    """Twelve groups on eleven nodes would otherwise take 11! attempts."""
    nodes = tuple(NodeId(n) for n in range(1, 12))
    groups = [Role(f"D{n}", VirtualDisk(LunId(2))) for n in range(1, 13)]
    apart = AffinityRule("apart", RuleKind.DIFFERENT_NODE, tuple(group.name for group in groups))
    there = Candidates(dict.fromkeys(nodes, 0), {}, bonds_of(groups, (apart,), enforced=False), {}, {})
    search = PlacementSearch(1_000)
    assert search.find([Seeker(group, nodes) for group in groups], there) is None
    assert not search.exhausted


def test_search_reports_an_exhausted_budget() -> None:
    """The total memory is sufficient but no placement fits, which only a complete search can show."""
    seekers = [Seeker(Role(name, VirtualDisk(LunId(2)), vm=Vm(memory_mb=3)), NODES) for name in NAMES]
    seekers.append(Seeker(Role(FIXED, VirtualDisk(LunId(2)), vm=Vm(memory_mb=2)), NODES))
    there = candidates((), {}, {NODES[0]: 5, NODES[1]: 4, NODES[2]: 4, NODES[3]: 5})
    for checks, ended in ((50, True), (MAX_CHECKS, False)):
        search = PlacementSearch(checks)
        assert search.find(seekers, there) is None
        assert search.exhausted == ended


def test_unsolvable_problem_is_not_searched_again_in_the_next_plan() -> None:
    """The first problem uses up one plan's budget, so the second is solved in the next plan."""
    names = (*NAMES, FIXED)
    hard = [Seeker(Role(name, VirtualDisk(LunId(2)), vm=Vm(memory_mb=3)), NODES) for name in names[:5]]
    hard.append(Seeker(Role(FIXED, VirtualDisk(LunId(2)), vm=Vm(memory_mb=2)), NODES))
    there = candidates((), {}, {NODES[0]: 5, NODES[1]: 4, NODES[2]: 4, NODES[3]: 5})
    easy = [Seeker(Role("D1", VirtualDisk(LunId(2)), vm=Vm(memory_mb=1)), NODES[:1])]
    search = PlacementSearch(100)
    assert search.find(hard, there) is None
    assert search.find(easy, there) is None
    assert search.blocking_rules(hard, there) is None, "no budget is left to find the reason"
    search.renew()
    assert search.find(hard, there) is None
    assert not search.exhausted
    assert search.find(easy, there) == {"D1": NODES[0]}
    search.renew()
    more = candidates((), {}, {NODES[0]: 6, NODES[1]: 4, NODES[2]: 4, NODES[3]: 5})
    assert search.find(hard, more) is not None, "more memory makes it a different problem"
