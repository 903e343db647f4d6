"""Changing group sets while the cluster runs."""

import pytest

from model import operations as op
from model.cluster.policy import GroupSet
from model.history.facts import FactKind
from node.core.interface import events as ev
from node.core.interface.requests import Request
from tests.sim.groups.operations import lab
from tests.sim.lab import send_request, since, wait

FIRST = GroupSet("first", ("D1",), trigger_delay=False)
SECOND = GroupSet("second", ("D2",), ("first",))
CREATE_FIRST = op.SetGroupSet("first", ("D1",), trigger="online")


def test_new_set_holds_a_group_back_until_it_is_removed() -> None:
    """D2 waits for the offline D1 only while the set that says so exists."""
    world = lab(1, 2)
    for name in ("D1", "D2"):
        assert send_request(world, op.Offline(name)).ok
    for operation in (CREATE_FIRST, op.SetGroupSet("second", ("D2",), add_providers=("first",))):
        assert send_request(world, operation).ok
    began = world.now
    next(iter(world.machines.values())).deliver(ev.Requested(999, Request(op.Online("D2"))))
    wait(world, 20)
    assert not since(world, began, FactKind.VM_ONLINE)
    assert send_request(world, op.RemoveGroupSet("second")).ok
    wait(world, 20)
    assert [fact.get("group") for fact in since(world, began, FactKind.VM_ONLINE)] == ["D2"]


def test_sets_survive_cluster_restart() -> None:
    world = lab(1, 2)
    assert send_request(world, CREATE_FIRST).ok
    for machine in world.machines.values():
        machine.kill()
    for machine in world.machines.values():
        machine.start()
    wait(world, 30)
    assert world.definition.sets == (FIRST,)


@pytest.mark.parametrize(
    ("request_", "code"),
    [
        (op.RemoveGroupSet("first"), "refused"),
        (op.SetGroupSet("first", add_providers=("second",)), "refused"),
        (op.RemoveGroupSet("third"), "unknown-set"),
        (op.SetGroupSet("third", ("D9",)), "unknown-group"),
    ],
    ids=["provider in use", "cycle", "unknown set", "unknown group"],
)
def test_invalid_change_is_refused(request_: op.Operation, code: str) -> None:
    """A refused request changes nothing."""
    world = lab(1, 2, sets=(FIRST, SECOND))
    assert send_request(world, request_).code == code
    assert world.definition.sets == (FIRST, SECOND)
