"""Checks the history of a real lab, using the array's command journal and the facts that nodes recorded.

Each function describes the first violations that it finds. The simulator's checkers (`sim/checkers`) see all state
and can check more.
"""

from __future__ import annotations

import bisect
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Final

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import MAX_LUN_BLOCKS, NO_NODE, FencingToken, LunId, NodeId, ReservationKey

from .facts import FactKind
from .recorded import RecordedFact

MAX_VIOLATIONS: Final = 100
WRITES = ("WRITE", "COMPARE AND WRITE", "ORWRITE")
TAKES = ("PERSISTENT RESERVE OUT RESERVE", "PERSISTENT RESERVE OUT PREEMPT", "PERSISTENT RESERVE OUT PREEMPT AND ABORT")


@dataclass(frozen=True, slots=True)
class ExecutedCommand:
    """A command that the array executed. `key` is the key registered for its nexus, or None."""

    lun: LunId
    command: str
    initiator: str
    key: int | None
    lba: int = 0


def one_writer(executed: Iterable[ExecutedCommand], luns: Mapping[LunId, str]) -> list[str]:
    """Check that every write uses a registered key whose fencing token is at least the latest one seen on the LUN.

    `luns` maps each group's LUN to its name. Only the array's execution order is used, not timestamps.
    """
    found: list[str] = []
    newest: dict[LunId, FencingToken] = {}
    for row in executed:
        if len(found) >= MAX_VIOLATIONS:
            break
        group = luns.get(row.lun)
        if group is None or row.command not in (*WRITES, *TAKES):
            continue
        key = ReservationKey.decode(row.key) if row.key is not None else None
        if key is None:
            found.append(f"{group}: {row.command} of {row.initiator} was executed without a registered cluster key")
            continue
        before = newest.get(row.lun, FencingToken(0))
        if key.fencing_token < before:
            found.append(
                f"{group}: {row.command} of {row.initiator} was executed with fencing token {key.fencing_token}, "
                f"after token {before} had taken the LUN"
            )
        newest[row.lun] = max(before, key.fencing_token)
    return found


@dataclass(frozen=True, slots=True)
class NamedExtent:
    """The blocks from `first` up to `end` of a shared volume, which hold a disk's anchor and base layer."""

    name: str
    lun: LunId
    first: int
    end: int


@dataclass(frozen=True, slots=True)
class HeldExtent:
    """An extent that `node` had claimed before the first recorded command."""

    lun: LunId
    first: int
    node: NodeId
    differencing: bool = False


@dataclass(frozen=True, slots=True)
class ArrayLayout:
    """Where one cluster's disks are: the groups with a LUN of their own, the shared volumes, and the disks on those."""

    group_luns: dict[LunId, str]
    volumes: dict[LunId, str]
    extents: tuple[NamedExtent, ...]
    held: tuple[HeldExtent, ...] = ()


def array_layout(definition: ClusterDefinition, held: Iterable[HeldExtent] = ()) -> ArrayLayout:
    """Return the layout of a cluster, with those of the `held` extents that lie on its volumes."""
    volumes = {volume.lun: volume.name for volume in definition.volumes}
    group_luns = {}
    extents = []
    for vm, disk in definition.virtual_disks():
        if vm is None:
            continue
        if disk.extent is None:
            group_luns[disk.lun] = vm.name
        else:
            name = vm.name if disk == vm.disk else f"{disk.drive or 'Firmware'} of {vm.name}"
            extents.append(NamedExtent(name, disk.lun, disk.extent.first, disk.extent.end))
    return ArrayLayout(group_luns, volumes, tuple(extents), tuple(extent for extent in held if extent.lun in volumes))


@dataclass(slots=True)
class _Extent:
    """An extent and its latest claim. `claimed_at` is a position in the journal."""

    name: str
    first: int
    end: int
    differencing: bool = False
    claimant: NodeId | None = None
    claimed_at: int = 0
    has_written: bool = False


class _Volume:
    """Follows the claims on one shared volume."""

    def __init__(self, name: str, named: Iterable[NamedExtent], other_starts: Iterable[int]) -> None:
        self._named = {extent.first: _Extent(extent.name, extent.first, extent.end) for extent in named}
        self._named_starts = sorted(self._named)
        self._starts = sorted({*self._named, *other_starts})
        # The length of any other extent is not recorded, so it is taken to reach the next one.
        others = {at: _Extent(f"the extent at block {at} of {name}", at, MAX_LUN_BLOCKS) for at in self._starts}
        self._extents = others | self._named
        self._latest_claims: dict[NodeId, int] = {}

    def extent_at(self, lba: int) -> _Extent | None:
        for starts in (self._named_starts, self._starts):
            index = bisect.bisect_right(starts, lba)
            if index and lba < self._extents[starts[index - 1]].end:
                return self._extents[starts[index - 1]]
        return None

    def write(self, position: int, node: NodeId, lba: int) -> str:
        """Process a write. Return how it breaks the rule, or ""."""
        extent = self.extent_at(lba)
        if extent is None:
            return f"the write of node {node} is in no VM's extent"
        is_claim = lba == extent.first
        has_newer_anchor = extent.claimant is not None and self._latest_claims.get(node, 0) > extent.claimed_at
        if is_claim:
            self._latest_claims[node] = position
        if is_claim or (extent.claimant != node and extent.differencing and has_newer_anchor):
            extent.claimant = node
            extent.claimed_at = position
        if extent.claimant == node:
            extent.has_written = not is_claim
        elif extent.has_written or extent.claimant is None:
            return f"node {node} wrote to {extent.name}, which node {extent.claimant} has claimed"
        return ""


def _volumes(executed: Iterable[ExecutedCommand], layout: ArrayLayout) -> dict[LunId, _Volume]:
    """Return each volume with all extents that it ever had, and with the claims that were held at the start."""
    starts = {(held.lun, held.first) for held in layout.held}
    bitmaps = set()
    for row in executed:
        if row.command == "COMPARE AND WRITE":
            starts.add((row.lun, row.lba))
        elif row.command == "ORWRITE":
            bitmaps.add((row.lun, row.lba))
    volumes = {}
    for lun, name in layout.volumes.items():
        named = (extent for extent in layout.extents if extent.lun == lun)
        volumes[lun] = _Volume(name, named, (first for other, first in starts if other == lun))
    for held in layout.held:
        if (extent := volumes[held.lun].extent_at(held.first)) is not None:
            extent.claimant = held.node
            extent.differencing = held.differencing
    for lun, lba in bitmaps:
        if lun in volumes and (extent := volumes[lun].extent_at(lba)) is not None:
            extent.differencing = True
    return volumes


def one_writer_per_extent(executed: Iterable[ExecutedCommand], layout: ArrayLayout) -> list[str]:
    """Check that no extent is written before it is claimed, or by another node once the claimant has written to it.

    A claim is a write to the extent's first block. `executed` is iterated twice.

    A new owner claims only a disk's anchor, and the array's journal does not show to which disk a differencing layer
    belongs. Such a layer, known by the ORWRITE to its bitmap, therefore passes to a writer with any newer claim there.
    """
    if not layout.volumes:
        return []
    volumes = _volumes(executed, layout)
    found: list[str] = []
    for position, row in enumerate(executed, 1):
        if row.lun not in volumes or row.command not in WRITES or len(found) >= MAX_VIOLATIONS:
            continue
        key = ReservationKey.decode(row.key) if row.key is not None else None
        where = f"{layout.volumes[row.lun]}, block {row.lba}"
        if key is None:
            found.append(f"{where}: {row.command} of {row.initiator} was executed without a registered cluster key")
        elif key.node != NO_NODE and (problem := volumes[row.lun].write(position, key.node, row.lba)):
            found.append(f"{where}: {problem}")
    return found


def one_leader_per_term(facts: Iterable[RecordedFact]) -> list[str]:
    """Check election safety (Raft 5.2): at most one leader is elected in a term."""
    leaders: dict[str, NodeId] = {}
    found: list[str] = []
    for fact in facts:
        if fact.kind == FactKind.LEADER_ELECTED.name:
            term = fact.about.get("term", "")
            if leaders.setdefault(term, fact.node) != fact.node:
                found.append(f"nodes {leaders[term]} and {fact.node} both lead term {term}")
    return found


def one_owner_per_fencing_token(facts: Iterable[RecordedFact]) -> list[str]:
    """Check state machine safety: each fencing token of a group is assigned to one owner, with a recorded reason."""
    owners: dict[tuple[str, str], str] = {}
    found: list[str] = []
    for fact in facts:
        if fact.kind == FactKind.GROUP_ASSIGNED.name:
            key = (fact.about.get("group", ""), fact.about.get("fencing_token", ""))
            owner = fact.about.get("owner", "")
            if owners.setdefault(key, owner) != owner:
                found.append(f"fencing token {key[1]} of {key[0]} was given to nodes {owners[key]} and {owner}")
            if not fact.reason or owner not in fact.about.get("candidates", "").split(","):
                found.append(f"token {key[1]} of {key[0]} has no reason, or its owner {owner} was not a candidate")
    return found
