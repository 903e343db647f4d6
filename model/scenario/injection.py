"""Rules that make scenarios behave alike in the simulator and on real processes. Both fault injectors use them."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

from model import operations as op
from model.cluster.definition import EXTENT_BLOCKS, VOLUME_BLOCKS, FileWitnessKind, WitnessResource
from model.cluster.vocabulary import BLOCK_BYTES, LunId

from .faults import (
    A_FOLLOWER,
    HOLDER,
    LEADER,
    LOCAL_ISO,
    OTHER_SIDE,
    OWNER_OF,
    TARGETS,
    Fault,
    FaultKind,
    Target,
)
from .scenario import Expectation

NODE_FAULTS: Final = frozenset(kind for kind, target in TARGETS.items() if target in (Target.NODE, Target.NAMED_NODE))
"""Faults that need exactly one target node."""
RETRIED_CODES: Final = frozenset({"no-leader", "no-path", "busy"})
"""The refusals after which a scenario sends a new checkpoint request."""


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


def with_other_side(expect: Expectation, other_side: Sequence[str]) -> Expectation:
    """Replace "the other side" in an expectation with the nodes that the last partition did not name."""
    if OTHER_SIDE not in expect.off:
        return expect
    return replace(expect, off=(*(name for name in expect.off if name != OTHER_SIDE), *other_side))


def operation_of(fault: Fault) -> op.Operation | None:
    """Return the operation of a step whose target is resolved, or None for a fault or a step that needs state."""
    kind, target, amount, lun = fault.kind, fault.target, fault.amount, f"LUN {int(fault.amount)}"
    match kind:
        case FaultKind.MOVE:
            return op.Move.from_values({"vm": target, "type": fault.type or "live"})
        case FaultKind.CANCEL_MOVE:
            return op.CancelMove(target)
        case FaultKind.OFFLINE | FaultKind.OFFLINE_RESOURCE:
            return op.Offline(target, "group" if kind is FaultKind.OFFLINE else "resource")
        case FaultKind.ONLINE | FaultKind.ONLINE_RESOURCE:
            return op.Online(target, "group" if kind is FaultKind.ONLINE else "resource")
        case FaultKind.FAIL_RESOURCE:
            return op.FailResource(target)
        case FaultKind.SET_SWITCH:
            return op.SetSwitch(fault.link, target, bool(amount))
        case FaultKind.SET_ISO:
            return op.SetHardware(target, iso=LOCAL_ISO if amount else "")
        case FaultKind.SET_ADAPTER:
            return op.SetHardware(target, connected=bool(amount))
        case FaultKind.SET_COMPATIBILITY:
            return op.SetHardware(target, processor_compatibility=bool(amount))
        case FaultKind.USE_WITNESS:
            return op.SetQuorum("disk-only" if amount > 1 else "configured" if amount else "none")
        case FaultKind.FILL_VOLUME:
            return op.FillVolume(target)
        case FaultKind.CLEAN_VOLUME:
            return op.CleanVolume(target)
        case FaultKind.GROW_VOLUME:
            return op.GrowVolume(target, op.size_of(int(amount * (1 << 20)) // BLOCK_BYTES))
        case FaultKind.SET_PROPERTY:
            return op.SetCluster({target: int(amount)})
        case FaultKind.PAUSE | FaultKind.DRAIN:
            return op.Pause(target, drain=kind is FaultKind.DRAIN)
        case FaultKind.RESUME:
            return op.Resume(target)
        case FaultKind.SET_WEIGHT:
            return op.SetNode(target, 1 if amount else 0)
        case FaultKind.EVICT:
            return op.RemoveNode(target, force=True)
        case FaultKind.ADD_NODE:
            return op.AddNode(target)
        case FaultKind.ADD_VM:
            return op.AddVm(target, lun, op.size_of(EXTENT_BLOCKS - 1))
        case FaultKind.ADD_DISK:
            return op.AddDisk(lun, op.size_of(EXTENT_BLOCKS - 1))
        case FaultKind.ADD_VOLUME:
            return op.AddVolume(lun, op.size_of(VOLUME_BLOCKS), target)
        case FaultKind.MOVE_STORAGE:
            return op.MoveStorage(target, lun)
        case FaultKind.REMOVE_VM:
            return op.RemoveVm(target, force=True)
        case FaultKind.REMOVE_DISK:
            return op.RemoveDisk(lun)
        case FaultKind.CANCEL_STORAGE_MOVE:
            return op.CancelMoveStorage(target)
        case _:
            return None


def checkpoint_at(names: Sequence[str], fault: Fault) -> str:
    """Return the checkpoint that a fault selects from `names` (oldest first), or "" if there is no such checkpoint."""
    return names[-1 - int(fault.amount)] if fault.amount < len(names) else ""


def witness_of(target: str) -> tuple[WitnessResource, bool] | None:
    """Parse the target of SET_WITNESS. Return the witness and whether it has the only vote; None if invalid."""
    kind, _, name = target.partition(":")
    if kind in ("disk", "disk-only") and re.fullmatch("[0-9]{1,3}", name):
        resource = WitnessResource(LunId(int(name)))
    elif name and kind in [each.value for each in FileWitnessKind]:
        resource = WitnessResource(None, FileWitnessKind(kind), name)
    else:
        return None
    return (resource, kind == "disk-only") if resource.is_valid else None


def readmissions(
    *, paused: Iterable[str], evicted: Iterable[str], quarantined: Iterable[str], filled: Iterable[str] = ()
) -> list[op.Operation]:
    """Return the operations that a full repair sends to put these nodes and `filled` volumes back into service."""
    return [
        *map(op.CleanVolume, filled),
        *map(op.Resume, paused),
        *map(op.AddNode, evicted),
        *map(op.ClearQuarantine, quarantined),
    ]
