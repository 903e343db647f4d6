"""Rules that make scenarios behave alike in the simulator and on real processes. Both fault injectors use them."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from model import operations as op
from model.cluster.vocabulary import ResourceState
from model.status.view import VolumeView
from model.values import replace

from .actions import Action, describe_action
from .fault_fields import A_FOLLOWER, HOLDER, LEADER, OTHER_SIDE, OWNER_OF
from .faults import Fault, RepairAll
from .scenario import Expectation

RETRIED_CODES: Final = frozenset({"no-path", "busy"})
"""The refusals after which a step with `retry` sends its operation again, as a new request."""


@dataclass(frozen=True, slots=True)
class NodeRoles:
    """The name of the node that currently has each role, or "" if no node has it.

    Attributes:
        nodes: All nodes of the lab, in id order.
        running: The nodes that are neither dead nor frozen, in id order.
        owners: The owner of each group.
    """

    nodes: Sequence[str]
    running: Sequence[str]
    leader: str
    witness_holder: str
    owners: Mapping[str, str]

    def resolve(self, target: str, taken: Collection[str] = ()) -> str:
        """Return the node name for a fault's target, or "" if no node has that role. Other names are returned as is.

        If the node is in `taken`, return another node instead, preferably a running one. This way, one side of a
        partition has as many nodes as the scenario lists, even if two of the listed roles resolve to the same node.
        """
        follower = next((name for name in self.running if name != self.leader), "")
        found = {LEADER: self.leader, A_FOLLOWER: follower, HOLDER: self.witness_holder}.get(target, target)
        if target.startswith(OWNER_OF):
            found = self.owners.get(target.removeprefix(OWNER_OF), "")
        if found in taken:
            return next((name for name in (*self.running, *self.nodes) if name not in taken), "")
        return found


def no_such_role(target: str) -> str:
    """Return the error message for a role that no node has."""
    return f"no node is currently '{target}'"


def no_effect_notes(number: int, action: Action, before: object, after: object) -> list[str]:
    """Return a note if the fault of a step left the injectors' `fault_state` as it was.

    An operation has a reply instead. `repair` is exempt because the requests that it sends take effect later.
    """
    if not isinstance(action, Fault) or isinstance(action, RepairAll) or before != after:
        return []
    return [f"step {number} changed nothing: {describe_action(action)}"]


def with_other_side(expect: Expectation, other_side: Sequence[str]) -> Expectation:
    """Replace "the other side" in an expectation with the nodes that the last partition did not name."""
    if OTHER_SIDE not in expect.off:
        return expect
    return replace(expect, off=(*(name for name in expect.off if name != OTHER_SIDE), *other_side))


def readmissions(
    *, paused: Iterable[str], evicted: Iterable[str], quarantined: Iterable[str], volumes: Sequence[VolumeView] = ()
) -> list[op.Operation]:
    """Return the operations that a full repair sends to put these nodes and volumes back into service."""
    return [
        *(op.CleanVolume(volume.name) for volume in volumes if volume.space.filler),
        *(op.OnlineVolume(volume.name) for volume in volumes if volume.resource is not ResourceState.ONLINE),
        *(op.RedirectVolume(volume.name, redirected=False) for volume in volumes if volume.redirected),
        *map(op.Resume, paused),
        *map(op.AddNode, evicted),
        *map(op.ClearQuarantine, quarantined),
    ]
