"""The checker of the cluster database reports each kind of inconsistency."""

from typing import Any

import pytest

from model.cluster.definition import VirtualDisk
from model.cluster.policy import AffinityRule, GroupSet, RuleKind
from model.cluster.vocabulary import LunId
from model.values import replace
from node.core.database.database import Database
from node.core.database.records import DiskUse, VirtualDisksImage
from sim.checkers.database import problems
from sim.faults.labs import Plan

IMAGE = Database.created(Plan(nodes=3, vms=3).definition()).image()
D1, D2, D3 = IMAGE.groups
CHAIN = (
    AffinityRule("a", RuleKind.SAME_NODE, ("D1", "D2")),
    AffinityRule("b", RuleKind.SAME_NODE, ("D2", "D3")),
    AffinityRule("c", RuleKind.DIFFERENT_NODE, ("D1", "D3")),
)


def with_vm(**changes: Any) -> dict[str, Any]:
    return {"groups": (D1, D2, replace(D3, definition=replace(D3.definition, **changes)))}


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"members": tuple(replace(member, weight=0) for member in IMAGE.members)}, "no node has a vote"),
        ({"rules": (AffinityRule("r", RuleKind.SAME_NODE, ("D9",)),)}, "'D9' is in rule r"),
        ({"rules": CHAIN}, "rule c separates"),
        ({"sets": (GroupSet("s", (), ("t",)),)}, "'t' is in the providers"),
        ({"sets": (GroupSet("s", (), ("t",)), GroupSet("t", (), ("s",)))}, "wait for each other"),
        ({"virtual": VirtualDisksImage(uses=(("D9", DiskUse()),))}, "'D9' is in the checkpoints"),
        (with_vm(name="d1"), "two groups are named 'd1'"),
        (with_vm(possible=(9,)), "9 is in the owners of D3"),
        (with_vm(disk=replace(D1.definition.disk, serial=7)), "D1 and D3 share a location"),
        (with_vm(disk=VirtualDisk(LunId(1))), "D3 and the witness share a location"),
    ],
)
def test_inconsistency_is_reported(changes: dict[str, Any], expected: str) -> None:
    (found,) = problems(Database(replace(IMAGE, **changes)), layout=True)
    assert expected in found
