"""Creating, changing and removing affinity rules while the cluster runs."""

import pytest

from model import operations as op
from model.cluster.policy import AffinityRule, RuleKind
from model.cluster.vocabulary import NodeId
from model.history.facts import FactKind
from sim.faults.labs import Plan
from tests.sim.groups.operations import lab
from tests.sim.lab import database, leader, owners, running, send_request, since, wait

ONE, TWO, THREE = NodeId(1), NodeId(2), NodeId(3)
APART = AffinityRule("apart", RuleKind.DIFFERENT_NODE, ("D1", "D2"))


@pytest.mark.conforms("affinity-rules")
def test_new_rule_applies_to_later_moves_until_removed() -> None:
    world = lab(1, 2, 3)
    began = world.now
    assert (
        send_request(world, op.SetAffinityRule.of(APART), node=TWO).text
        == "rule apart is set: different-node for D1, D2"
    )
    assert owners(world) == {"D1": ONE, "D2": TWO, "D3": THREE}
    refused = send_request(world, op.Move("D1", "HyperV-2"))
    assert (refused.ok, refused.code) == (False, "refused")
    assert owners(world)["D1"] == ONE
    assert send_request(world, op.RemoveAffinityRule("apart")).ok
    assert send_request(world, op.Move("D1", "HyperV-2")).ok
    assert owners(world)["D1"] == TWO
    assert [fact.get("rule") for fact in since(world, began, FactKind.RULE_CHANGED)] == ["apart", "apart"]


@pytest.mark.conforms("affinity-rules")
def test_rule_survives_cluster_restart() -> None:
    world = lab(1, 2, 3)
    assert send_request(world, op.SetAffinityRule.of(APART)).ok
    for machine in world.machines.values():
        machine.kill()
    for machine in world.machines.values():
        machine.start()
    wait(world, 120)
    assert leader(world).core.replica.database.rules == (APART,)
    world.machines[ONE].kill()
    wait(world, 60)
    assert owners(world)["D1"] == THREE, "D1 must avoid node 2, which runs D2"


@pytest.mark.conforms("affinity-rules")
def test_vms_that_violate_new_rule_separate_at_next_placement() -> None:
    """Creating the rule moves nothing. A rule with the same name replaces it."""
    world = lab(1, 1, 2)
    assert send_request(world, op.SetAffinityRule.of(APART)).ok
    assert owners(world) == {"D1": ONE, "D2": ONE, "D3": TWO}
    world.machines[ONE].kill()
    wait(world, 60)
    assert owners(world)["D1"] != owners(world)["D2"]
    together = AffinityRule("apart", RuleKind.SAME_NODE, ("D1", "D2"))
    assert send_request(world, op.SetAffinityRule.of(together)).ok
    assert leader(world).core.replica.database.rules == (together,)


@pytest.mark.conforms("affinity-rules")
def test_invalid_rule_is_refused_and_changes_nothing() -> None:
    """Cases: unknown group, blank name, contradiction, and removal of an unknown rule."""
    world = lab(1, 2, 3)
    assert send_request(world, op.SetAffinityRule.of(APART)).ok
    before = database(world)
    different = RuleKind.DIFFERENT_NODE
    for rule, code in (
        (AffinityRule("x", different, ("D1", "D9")), "unknown-group"),
        (AffinityRule(" ", different, ("D1", "D3")), "refused"),
        (AffinityRule("x", RuleKind.SAME_NODE, ("D1", "D2")), "refused"),
    ):
        assert send_request(world, op.SetAffinityRule.of(rule), seconds=2).code == code, rule
    assert send_request(world, op.RemoveAffinityRule("x"), seconds=2).code == "unknown-rule"
    assert database(world) == before


@pytest.mark.parametrize("apart", ["different-node", "different-fault-domain"])
def test_rule_that_contradicts_a_chain_of_rules_is_refused(apart: op.RuleKindName) -> None:
    world = running(Plan(nodes=3, vms=3))
    assert send_request(world, op.SetAffinityRule("a", "same-node", add=("D1", "D2")), seconds=1).ok
    assert send_request(world, op.SetAffinityRule("b", "same-node", add=("D2", "D3")), seconds=1).ok
    reply = send_request(world, op.SetAffinityRule("c", apart, add=("D1", "D3")), seconds=1)
    assert (reply.code, "separates groups" in reply.text) == ("refused", True)
