"""Rules that make scenarios behave alike in the simulator and on real processes. Both fault injectors use them."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from model import operations as op
from model.cluster.vocabulary import ResourceState
from model.errors import Exit, Failure
from model.scenario.actions import Submit
from model.status.view import VolumeView

from .actions import Action
from .faults import PartitionNodes
from .targets import A_FOLLOWER, HOLDER, LEADER, OWNER_OF

ROLE_TIMEOUT_S: Final = 50
"""How long a step waits for some node to have the role that it names, at a time scale of 1."""
RETRIED_CODES: Final = frozenset({"no-path", "busy"})
"""The refusals after which a step with `retry` sends its operation again, as a new request."""


class NoSuchRole(Failure):
    """No node has the role that a step names, such as "leader", but a node may take it on later."""

    def __init__(self, role: str) -> None:
        super().__init__(Exit.NOT_FOUND, f"no node is currently '{role}'", "wait for it in an earlier step")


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

    def node(self, target: str, taken: Collection[str] = ()) -> str:
        """Return the name of the node with a role. Other names are returned as they are. Raises NoSuchRole.

        If the node is in `taken`, return another node instead, preferably a running one.
        """
        follower = next((name for name in self.running if name != self.leader), "")
        found = {LEADER: self.leader, A_FOLLOWER: follower, HOLDER: self.witness_holder}.get(target, target)
        if target.startswith(OWNER_OF):
            found = self.owners.get(target.removeprefix(OWNER_OF), "")
        if found in taken:
            found = next((name for name in (*self.running, *self.nodes) if name not in taken), "")
        if not found:
            raise NoSuchRole(target)
        return found

    def resolved(self, action: Action) -> Action:
        """Return a fault or operation with node names in place of its roles. Raises NoSuchRole."""
        if isinstance(action, Submit):
            return action.renamed({role: self.node(role) for role in action.roles()}, op.Ref.NODE)
        if not isinstance(action, PartitionNodes):
            return action.renamed({name: self.node(name) for name in action.nodes()})
        side: list[str] = []
        for name in action.side:  # a side has as many nodes as it lists, even if one node has two of the roles
            side.append(self.node(name, taken=side))
        return PartitionNodes(tuple(side))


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
