"""Checks the history of a real lab, using the array's command journal and the facts that nodes recorded.

Each function describes the first violations that it finds. The simulator's checkers (`sim/checkers`) see all state
and can check more.
"""

import bisect
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from model.cluster.definition import ClusterDefinition
from model.cluster.force_epochs import epoch_of_fencing_token
from model.cluster.vocabulary import MAX_LUN_BLOCKS, NO_NODE, SPARE, FencingToken, LunId, NodeId, ReservationKey

from .facts import FactKind
from .recorded import RecordedFact

MAX_VIOLATIONS: Final = 100
WRITES = ("WRITE", "COMPARE AND WRITE", "ORWRITE")
RESERVE: Final = "PERSISTENT RESERVE OUT RESERVE"
TAKES = (RESERVE, "PERSISTENT RESERVE OUT PREEMPT", "PERSISTENT RESERVE OUT PREEMPT AND ABORT")


@dataclass(frozen=True, slots=True)
class ExecutedCommand:
    """A command that the array executed. `key` is the key registered for its nexus, or None."""

    lun: LunId
    command: str
    initiator: str
    key: int | None
    lba: int = 0


@dataclass(slots=True)
class _OwnLun:
    """The newest fencing tokens that have taken a group's own LUN, and that have written to it."""

    is_of_vm: bool
    taken: FencingToken = SPARE
    written: FencingToken = SPARE

    def execute(self, command: str, token: FencingToken) -> FencingToken:
        """Process a write or a takeover. Return the newest token that it must not be older than."""
        is_older_epoch = epoch_of_fencing_token(token) < epoch_of_fencing_token(self.taken)
        if command == RESERVE and is_older_epoch and self.is_of_vm:
            self.taken = token  # RESERVE succeeds only on a LUN that has no holder
        self.taken = max(self.taken, token)
        if command in WRITES:
            self.written = max(self.written, token)
            return max(self.taken, self.written)
        return self.taken


def one_writer(
    executed: Iterable[ExecutedCommand], luns: Mapping[LunId, str], vm_luns: Collection[LunId] = ()
) -> list[str]:
    """Check that every write and takeover uses a registered key with the latest fencing token seen on the LUN.

    `luns` maps each group's LUN to its name. Only the array's execution order is used, not timestamps.

    Two takeovers make no second writer. One uses the placeholder key, under which nothing may be written. In the other,
    an array without APTPL has lost the reservation of a partition with forced quorum, and the other partition reserves
    one of the `vm_luns`. Its VM must then find the newer claim and write nothing. Other roles have no such protection.
    """
    found: list[str] = []
    states = {lun: _OwnLun(is_of_vm=lun in vm_luns) for lun in luns}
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
        if key.fencing_token == SPARE and row.command in TAKES:
            continue
        newest = states[row.lun].execute(row.command, key.fencing_token)
        if key.fencing_token < newest:
            found.append(
                f"{group}: {row.command} of {row.initiator} was executed with fencing token {key.fencing_token}, "
                f"after token {newest} had taken the LUN"
            )
    return found


@dataclass(frozen=True, slots=True)
class NamedExtent:
    """The blocks from `first` up to `end` of a shared volume, which hold a disk's anchor and base layer.

    It is known to be there after the first `since` commands to its LUN. Earlier, its blocks may have had other uses.
    """

    name: str
    lun: LunId
    first: int
    end: int
    since: int = 0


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
    vm_luns: tuple[LunId, ...] = ()
    """Those of the `group_luns` that belong to a VM, and not to another kind of role."""

    @property
    def luns(self) -> set[LunId]:
        """The LUNs that have a disk or a volume."""
        return {*self.group_luns, *self.volumes}


def array_layout(definition: ClusterDefinition, held: Iterable[HeldExtent] = ()) -> ArrayLayout:
    """Return the layout of a cluster, with those of the `held` extents that lie on its volumes."""
    volumes = {volume.lun: volume.name for volume in definition.volumes}
    group_luns = {}
    vm_luns = []
    extents = []
    for vm, disk in definition.virtual_disks():
        if vm is None:
            continue
        if disk.extent is None:
            group_luns[disk.lun] = vm.name
            if not vm.resources:
                vm_luns.append(disk.lun)
        else:
            name = vm.name if disk == vm.disk else f"{disk.drive or 'Firmware'} of {vm.name}"
            extents.append(NamedExtent(name, disk.lun, disk.extent.first, disk.extent.end))
    held_on_volumes = tuple(extent for extent in held if extent.lun in volumes)
    return ArrayLayout(group_luns, volumes, tuple(extents), held_on_volumes, tuple(vm_luns))


@dataclass(slots=True)
class _Extent:
    """An extent and its latest claim. Only one with a `name` has a known end. `claimed_at` counts commands."""

    first: int
    name: str = ""
    end: int = MAX_LUN_BLOCKS
    claimant: NodeId | None = None
    claimed_at: int = 0
    has_written: bool = False


class _Volume:
    """Follows the claims on one shared volume. `differencing` has the first blocks of its differencing layers."""

    def __init__(self, lun: LunId, layout: ArrayLayout, differencing: set[int]) -> None:
        self.differencing = differencing
        self._name = layout.volumes[lun]
        self._position = 0
        self._starts: list[int] = []
        self._extents: dict[int, _Extent] = {}
        self._latest_claims: dict[NodeId, int] = {}
        named = (extent for extent in layout.extents if extent.lun == lun)
        self._coming = sorted(named, key=lambda extent: -extent.since)
        for held in layout.held:
            if held.lun == lun:
                self._extent_from(held.first).claimant = held.node
            if held.lun == lun and held.differencing:
                differencing.add(held.first)

    def _extent_from(self, first: int) -> _Extent:
        if first not in self._extents:
            bisect.insort(self._starts, first)
            self._extents[first] = _Extent(first)
        return self._extents[first]

    def _add_named(self, named: NamedExtent) -> None:
        extent = self._extent_from(named.first)
        extent.name = named.name
        extent.end = named.end
        for first in [first for first in self._starts if named.first < first < named.end]:
            self._starts.remove(first)
            del self._extents[first]

    def _extents_at(self, lba: int) -> Iterator[_Extent]:
        """Yield the extents that may have a block, nearest first.

        Nothing records that an extent was freed. So one of unknown length may cover all that were claimed before it.
        """
        newest = -1
        for first in reversed(self._starts[: bisect.bisect_right(self._starts, lba)]):
            extent = self._extents[first]
            if lba < extent.end and extent.claimed_at > newest:
                yield extent
            if extent.name:
                return
            newest = max(newest, extent.claimed_at)

    def execute(self, row: ExecutedCommand) -> str:
        """Process the LUN's next command. Return how it breaks the rule, or ""."""
        while self._coming and self._coming[-1].since <= self._position:
            self._add_named(self._coming.pop())
        self._position += 1
        if row.command not in WRITES:
            return ""
        key = ReservationKey.decode(row.key) if row.key is not None else None
        if key is None:
            problem = f"{row.command} of {row.initiator} was executed without a registered cluster key"
        else:
            problem = "" if key.node == NO_NODE else self._write(row, key.node)
        return problem and f"{self._name}, block {row.lba}: {problem}"

    def _write(self, row: ExecutedCommand, node: NodeId) -> str:
        extents = list(self._extents_at(row.lba))
        is_named = bool(extents) and bool(extents[0].name)
        is_claim = row.lba == extents[0].first if is_named else row.command == "COMPARE AND WRITE"
        if is_claim:
            self._claim(self._extent_from(row.lba), node)
            self._latest_claims[node] = self._position
            return ""
        if not extents:
            return f"the write of node {node} is in no VM's extent"
        if row.command == "ORWRITE":
            self.differencing.update(extent.first for extent in extents)
        if any(self._accepts(extent, node) for extent in extents):
            return ""
        name = extents[0].name or f"the extent at block {extents[0].first} of {self._name}"
        return f"node {node} wrote to {name}, which node {extents[0].claimant} has claimed"

    def _claim(self, extent: _Extent, node: NodeId) -> None:
        extent.claimant = node
        extent.claimed_at = self._position
        extent.has_written = False

    def _accepts(self, extent: _Extent, node: NodeId) -> bool:
        """Process a write to an extent, and return True if the node may send it."""
        if extent.claimant is None:
            return False
        has_newer_anchor = self._latest_claims.get(node, 0) > extent.claimed_at
        if extent.claimant != node and extent.first in self.differencing and has_newer_anchor:
            self._claim(extent, node)
        if extent.claimant == node:
            extent.has_written = True
            return True
        return not extent.has_written


def one_writer_per_extent(executed: Iterable[ExecutedCommand], layout: ArrayLayout) -> list[str]:
    """Check that no extent is written before it is claimed, or by another node once the claimant has written to it.

    A claim is a COMPARE AND WRITE, or any write to the first block of a named extent. `executed` is iterated twice.

    A new owner claims only a disk's anchor, and the array's journal does not show to which disk a differencing layer
    belongs. Such a layer, known by the ORWRITE to its bitmap, therefore passes to a writer with any newer claim there.
    """
    if not layout.volumes:
        return []
    differencing: dict[LunId, set[int]] = {lun: set() for lun in layout.volumes}
    _follow_claims(executed, layout, differencing)  # a layer is written before its bitmap shows what it is
    return _follow_claims(executed, layout, differencing)


def _follow_claims(
    executed: Iterable[ExecutedCommand], layout: ArrayLayout, differencing: Mapping[LunId, set[int]]
) -> list[str]:
    volumes = {lun: _Volume(lun, layout, differencing[lun]) for lun in layout.volumes}
    found: list[str] = []
    for row in executed:
        problem = volumes[row.lun].execute(row) if row.lun in volumes else ""
        if problem and len(found) < MAX_VIOLATIONS:
            found.append(problem)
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
