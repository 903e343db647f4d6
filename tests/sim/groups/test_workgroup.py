"""Workgroup clusters (hosts without a domain): which migration type they use."""

import pytest

from model import operations as op
from model.cluster.properties import defaults, problems
from model.cluster.vocabulary import NodeId
from model.history.facts import FactKind
from model.values import replace
from sim.checkers.lab import CheckedWorld
from sim.faults.labs import Plan
from tests.sim.lab import owners, send_request, since, wait

TWO = NodeId(2)


def moved(profile: str, *, workgroup: bool, drain: bool) -> tuple[bool, list[str]]:
    """Move or drain D1 off node 1. Return whether it was saved, and the reasons logged for the move."""
    definition = Plan(nodes=2, vms=1, profile=profile).definition()
    group = replace(definition.groups[0], owner=NodeId(1))
    properties = replace(defaults(profile), workgroup=workgroup)
    world = CheckedWorld(replace(definition, groups=(group,), properties=properties), 1)
    world.start()
    wait(world, 60)
    began = world.now
    request = op.Pause("HyperV-1", drain=True) if drain else op.Move("D1", "HyperV-2")
    assert send_request(world, request).ok
    assert owners(world) == {"D1": TWO}
    assert world.checker.problems() == []
    saved = [fact for fact in since(world, began, FactKind.VM_STOPPED) if dict(fact.about).get("cause") == "saved"]
    return bool(saved), [fact.reason for fact in since(world, began, FactKind.GROUP_MOVING)]


@pytest.mark.conforms("workgroup")
@pytest.mark.parametrize("drain", [False, True])
def test_workgroup_uses_quick_migration_before_2025(drain: bool) -> None:
    """Live migration in a workgroup needs the certificate authentication of 2025."""
    saved, (reason,) = moved("ws2016", workgroup=True, drain=drain)
    assert saved
    assert reason.endswith("; using quick migration because ws2016 does not support live migration in a workgroup")
    for profile, workgroup in (("ws2025", True), ("ws2016", False)):
        saved, (reason,) = moved(profile, workgroup=workgroup, drain=drain)
        assert not saved, profile
        assert "workgroup" not in reason


@pytest.mark.conforms("workgroup")
def test_workgroup_is_refused_before_2016() -> None:
    """The message names a version that supports it."""
    assert problems(replace(defaults("ws2016"), workgroup=True)) == []
    ((key, text),) = problems(replace(defaults("ws2012r2"), workgroup=True))
    assert key == "workgroup"
    assert "use ws2016" in text
