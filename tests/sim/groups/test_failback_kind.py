"""How a VM travels when it fails back, in each version of Windows Server."""

import pytest

from model import operations as op
from model.cluster.policy import Policy
from model.cluster.vocabulary import MoveKind, NodeId, OfflineAction
from model.history.facts import FactKind
from model.values import replace
from sim.checkers.lab import CheckedWorld
from sim.faults.labs import Plan
from tests.sim.lab import owners, send_request, since, wait


@pytest.mark.parametrize("failback", ["policy", "immediate"])
@pytest.mark.parametrize(
    ("profile", "action", "kind"),
    [
        ("ws2008r2", OfflineAction.SAVE, MoveKind.QUICK),
        ("ws2008r2", OfflineAction.SHUTDOWN, MoveKind.SHUTDOWN),
        ("ws2012", OfflineAction.SAVE, MoveKind.LIVE),
    ],
)
def test_failback_is_live_only_from_ws2012(
    profile: str, action: OfflineAction, kind: MoveKind, failback: op.FailbackType
) -> None:
    definition = Plan(nodes=3, vms=1, profile=profile).definition()
    vm = replace(definition.groups[0], owner=NodeId(1), policy=Policy(auto_failback=True, offline_action=action))
    world = CheckedWorld(replace(definition, groups=(vm,)), 1)
    world.start()
    wait(world, 60)
    assert send_request(world, op.Pause("HyperV-1", drain=True)).ok
    resumed_at = world.now
    assert send_request(world, op.Resume("HyperV-1", failback)).ok
    wait(world, 60)
    moves = since(world, resumed_at, FactKind.GROUP_MOVING)
    assert {dict(fact.about)["type"] for fact in moves} == {kind.name.lower()}
    assert owners(world) == {"D1": 1}
