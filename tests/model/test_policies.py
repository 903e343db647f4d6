"""Validation of policies, affinity rules and group sets, and their effect on placement."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from model.cluster.definition import Role, VirtualDisk
from model.cluster.policy import AffinityRule, FaultDomain, GroupSet, Policy, Priority, RuleKind, placement_problems
from model.cluster.vocabulary import LunId, NodeId
from model.formats.toml_groups import (
    PLACEMENT_KEYS,
    policy_values,
    read_policy,
    read_rules_and_sets,
    rule_values,
    set_values,
)
from model.formats.toml_reader import Report, Table
from node.core.placement.placement import Candidates, PlacementCause, blocked, bonds_of, choose, conflict
from tests.node.core.strategies import policies

A, B, C = NodeId(1), NodeId(2), NodeId(3)
PLACES = {A: ("Paris", "Left", "Blue"), B: ("Paris", "Left", ""), C: ("Paris", "Right", "Red")}


@pytest.mark.parametrize(
    ("values", "key"),
    [
        ({"priority": "urgent"}, "priority"),
        ({"priority": 2500}, "priority"),
        ({"restart_threshold": -1}, "restart_threshold"),
        ({"restart_threshold": True}, "restart_threshold"),
        ({"restart_period_ms": 10**9}, "restart_period_ms"),
        ({"restart_delay_ms": 0.5}, "restart_delay_ms"),
        ({"restart_action": "never"}, "restart_action"),
        ({"auto_failback": 1}, "auto_failback"),
        ({"auto_failback": True, "failback_window": [25, 3]}, "failback_window"),
        ({"auto_failback": True, "failback_window": [3, 3]}, "failback_window"),
        ({"failback_window": [1, 3]}, "failback_window"),
        ({"anti_affinity_class_names": "web"}, "anti_affinity_class_names"),
        ({"anti_affinity_class_names": ["web", "web"]}, "anti_affinity_class_names"),
        ({"anti_affinity_class_names": [str(n) for n in range(17)]}, "anti_affinity_class_names"),
        ({"locked_from_moving": "yes"}, "locked_from_moving"),
    ],
)
def test_invalid_policy_is_rejected_with_a_remedy(values: dict[str, Any], key: str) -> None:
    _, wrong = read_policy(values)
    assert [problem.key for problem in wrong] == [key]
    assert wrong[0].remedy


@given(policies)
def test_policy_round_trips(policy: Policy) -> None:
    assert read_policy(policy_values(policy)) == (policy, [])


def test_rules_and_sets_round_trip() -> None:
    rule = AffinityRule("apart", RuleKind.DIFFERENT_NODE, ("D1", "D2"), soft=True)
    group_set = GroupSet("web", ("D2",), ("database",), 5, trigger_delay=False)
    sets = (group_set, GroupSet("database", ("D1",)))
    table = Table(Report(), (), {"affinity": [rule_values(rule)], "set": list(map(set_values, sets))}, PLACEMENT_KEYS)
    assert read_rules_and_sets(table, ("D1", "D2")) == ((rule,), sets)
    assert not table.report.problems


@pytest.mark.parametrize(
    ("values", "key"),
    [
        ({"name": "r", "kind": "different-node", "groups": ["D1"]}, "groups"),
        ({"name": "r", "kind": "different-node", "groups": ["D1", "D9"]}, "groups"),
        ({"name": "r", "kind": "different-node", "groups": ["D1", "D1"]}, "groups"),
        ({"name": "r", "groups": ["D1", "D2"]}, "kind"),
        ({"name": "r", "kind": "other-planet", "groups": ["D1", "D2"]}, "kind"),
        ({"kind": "same-node", "groups": ["D1", "D2"]}, "name"),
    ],
)
def test_invalid_rule_is_rejected(values: dict[str, Any], key: str) -> None:
    table = Table(Report(), (), {"affinity": [values]}, PLACEMENT_KEYS)
    read_rules_and_sets(table, ("D1", "D2"))
    assert [problem.key for problem in table.report.problems] == [key]


def test_cyclic_sets_and_conflicting_rules_are_rejected() -> None:
    first, second = GroupSet("a", ("D1",), ("b",)), GroupSet("b", ("D2",), ("a",))
    assert {key for key, _ in placement_problems((), (first, second))} == {"set"}
    assert "does not exist" in placement_problems((), (first,))[0][1]
    assert "twice" in placement_problems((), (GroupSet("a", ("D1",)), GroupSet("a", ("D2",))))[0][1]
    apart = AffinityRule("apart", RuleKind.DIFFERENT_NODE, ("D1", "D2"))
    together = AffinityRule("together", RuleKind.SAME_NODE, ("D1", "D2", "D3"))
    assert "keeps together" in placement_problems((apart, together), ())[0][1]
    assert placement_problems((apart,), (GroupSet("b", ("D2",), ("c",)), GroupSet("c", ("D1",)))) == []


def group(name: str, *classes: str) -> Role:
    """Return a group with these anti-affinity classes."""
    return Role(name, VirtualDisk(LunId(2)), policy=Policy(anti_affinity_class_names=classes))


def test_anti_affinity_class_separates_groups_if_possible() -> None:
    groups = [group("D1", "web"), group("D2", "web"), group("D3")]
    bonds = bonds_of(groups, (), enforced=False)
    there = Candidates({A: 0, B: 5}, {"D2": A, "D3": A}, bonds, {}, {})
    choice = choose(groups[0], C, PlacementCause.NODE_FAILURE, there, leave=True)
    assert choice is not None
    assert choice.owner == B, "A has fewer groups, but D2 is one of them"
    assert "anti-affinity class 'web'" in choice.rule
    alone = choose(groups[0], C, PlacementCause.NODE_FAILURE, Candidates({A: 0}, {"D2": A}, bonds, {}, {}), leave=True)
    assert alone is not None
    assert alone.owner == A


def test_enforced_anti_affinity_leaves_group_offline() -> None:
    groups = [group("D1", "web"), group("D2", "web")]
    there = Candidates({A: 0}, {"D2": A}, bonds_of(groups, (), enforced=True), {}, {})
    assert choose(groups[0], C, PlacementCause.NODE_FAILURE, there, leave=True) is None
    assert blocked(groups[0], C, there, leave=True) == "anti-affinity class 'web'"
    assert conflict("D1", A, there) == "anti-affinity class 'web'"
    assert conflict("D1", B, there) == ""


def test_same_node_rule_keeps_groups_together() -> None:
    groups = [group("D1"), group("D2")]
    bonds = bonds_of(groups, (AffinityRule("pair", RuleKind.SAME_NODE, ("D1", "D2")),), enforced=False)
    chosen = [
        choose(groups[0], C, PlacementCause.NODE_FAILURE, Candidates({A: 0, B: 5}, where, bonds, {}, {}), leave=True)
        for where in ({"D2": B}, {})
    ]
    assert [choice and choice.owner for choice in chosen] == [B, A]
    there = Candidates({A: 0}, {"D2": B}, bonds, {}, {})
    assert choose(groups[0], C, PlacementCause.NODE_FAILURE, there, leave=True) is None, "the rule is not soft"


@given(
    st.dictionaries(st.sampled_from((A, B, C)), st.integers(0, 3), min_size=1),
    st.dictionaries(st.sampled_from(("D2", "D3")), st.sampled_from((A, B, C))),
    st.lists(
        st.builds(
            AffinityRule,
            st.just("rule"),
            st.sampled_from(RuleKind),
            st.sampled_from((("D1", "D2"), ("D1", "D3"), ("D2", "D3"))),
            st.booleans(),
            st.sampled_from(FaultDomain),
        ),
        max_size=3,
    ),
)
def test_hard_rules_hold_and_soft_rules_never_block_placement(
    counts: dict[NodeId, int], where: dict[str, NodeId], rules: list[AffinityRule]
) -> None:
    """Compares `choose` with a brute-force evaluation of each rule."""

    def allows(rule: AffinityRule, node: NodeId) -> bool:
        def place(node: NodeId) -> object:
            site, rack, chassis = PLACES.get(node, ("", "", "")) if "domain" in rule.kind.value else ("", "", "")
            named = {FaultDomain.SITE: site, FaultDomain.RACK: rack, FaultDomain.CHASSIS: chassis}
            return named[rule.level] or node

        others = {place(where[name]) for name in rule.groups if name != "D1" and name in where}
        return "D1" not in rule.groups or not others or (place(node) in others) == rule.kind.value.startswith("same")

    groups = [group("D1"), group("D2"), group("D3")]
    nodes = Candidates(counts, where, bonds_of(groups, rules, enforced=False), PLACES, {})
    fine = {node for node in counts if all(allows(rule, node) for rule in rules if not rule.soft)}
    choice = choose(groups[0], NodeId(9), PlacementCause.NODE_FAILURE, nodes, leave=True)
    assert (choice is None) == (not fine)
    assert choice is None or choice.owner in fine


def test_priority_numbers_match_windows_server() -> None:
    assert [int(Priority[name]) for name in ("NO_AUTO_START", "LOW", "MEDIUM", "HIGH")] == [0, 1000, 2000, 3000]


@pytest.mark.conforms("sites")
def test_group_stays_in_its_site_if_possible() -> None:
    sites = {A: ("Paris",), B: ("Paris",), C: ("Rome",)}
    for able, chosen in (({B: 7, C: 0}, B), ({C: 0}, C)):
        choice = choose(group("D1"), A, PlacementCause.NODE_FAILURE, Candidates(able, {}, {}, sites, {}), leave=True)
        assert choice is not None
        assert choice.owner == chosen
    listed = Role("D1", VirtualDisk(LunId(2)), preferred=(A, C, B))
    choice = choose(listed, A, PlacementCause.NODE_FAILURE, Candidates({B: 0, C: 0}, {}, {}, sites, {}), leave=True)
    assert choice is not None
    assert choice.owner == C, "a list of preferred owners takes precedence over the site"


@pytest.mark.conforms("fault-domains")
def test_group_moves_to_the_nearest_fault_domain() -> None:
    """The order is chassis, rack, site, then any node, regardless of load."""
    places = {
        NodeId(1): ("Paris", "R1", "C1"), NodeId(2): ("Paris", "R1", "C1"), NodeId(3): ("Paris", "R1", ""),
        NodeId(4): ("Paris", "R2", "C1"), NodeId(5): ("Rome", "R1", "C1"),
    }  # fmt: skip
    able = {NodeId(2): 9, NodeId(3): 7, NodeId(4): 5, NodeId(5): 0}
    message = []
    while able:
        choice = choose(
            group("D1"), NodeId(1), PlacementCause.NODE_FAILURE, Candidates(able, {}, {}, places, {}), leave=True
        )
        assert choice is not None
        message.append((choice.owner, choice.rule.partition(", within ")[2]))
        del able[choice.owner]
    assert message == [(2, "chassis 'C1'"), (3, "rack 'R1'"), (4, "site 'Paris'"), (5, "")]
    choice = choose(
        group("D1"),
        NodeId(3),
        PlacementCause.NODE_FAILURE,
        Candidates({NodeId(1): 9, NodeId(4): 0}, {}, {}, places, {}),
        leave=True,
    )
    assert choice is not None
    assert choice.owner == 1


@pytest.mark.conforms("fault-domains")
def test_rule_separates_groups_at_its_fault_domain_level() -> None:
    """Racks with the same name in different sites are different racks."""
    places = {A: ("Paris", "R1", ""), B: ("Paris", "R1", ""), C: ("Rome", "R1", "")}
    rule = AffinityRule("apart", RuleKind.DIFFERENT_FAULT_DOMAIN, ("D1", "D2"), level=FaultDomain.RACK)
    groups = [group("D1"), group("D2")]
    bonds = bonds_of(groups, (rule,), enforced=False)
    choice = choose(
        groups[1], B, PlacementCause.MOVE, Candidates({B: 0, C: 9}, {"D1": A}, bonds, places, {}), leave=False
    )
    assert choice is not None
    assert (choice.owner, choice.candidates) == (C, (C,))
    assert (
        blocked(groups[1], C, Candidates({B: 0}, {"D1": A}, bonds, places, {}), leave=False) == "affinity rule 'apart'"
    )
