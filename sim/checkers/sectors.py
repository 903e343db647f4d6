"""Checks every sector of every disk and checkpoint, after each change to a LUN. So a crash at any point is safe.

1. A sector changes only to what the disk's guest is writing to it, and does so before that write is acknowledged.
2. A checkpoint never changes, and a read returns what the model has.
3. A commit changes no sector, whether it formats, merges or moves. Only a restore does (see `checkpoints`).
4. A commit names only durable blocks, and leaves the previous slot intact.
5. Only an instance that was given a disk writes to the disk's extents, unless an operator has deleted the disk.

`reservations` and `volumes` check that this instance is the newest.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING, NamedTuple

from model.cluster.vocabulary import BLOCK_BYTES, LunId, NodeId
from model.storage.disk_format import Claim, newest_slot
from model.storage.journal import decode
from model.storage.layers import HEADER_BLOCKS, Layer, LayerTree
from model.storage.vhd import footer_problem
from node.core.disk.interface import ReadDisk, WriteDisk
from sim.world.medium import ZEROS

from .catalogs import CatalogChecker
from .checkpoints import CheckpointChecker
from .disk_state import CheckedDisk, DiskState, describe_sector
from .exemptions import ExcusingWorld, Exemption
from .journals import JournalChecker
from .stored_disk import CURRENT, StoredDisk

if TYPE_CHECKING:
    from sim.world.interface import MediumChange, VmInstance


class _NamedExtent(NamedTuple):
    """Blocks that a disk's anchor names. `layer` is None for a saved state."""

    start: int
    stop: int
    disk: int
    layer: Layer | None


def _sectors(lba: int, data: bytes) -> dict[int, bytes]:
    return {lba + at // BLOCK_BYTES: data[at : at + BLOCK_BYTES] for at in range(0, len(data), BLOCK_BYTES)}


class SectorChecker:
    """Compares the LUNs with the model of each disk. `disks`, and each instance's `uses`, are by disk id."""

    def __init__(self, world: ExcusingWorld, counts: dict[str, int]) -> None:
        self._world = world
        self._violation = world.violation
        self._excuses = world.excuses
        self.disks: dict[int, DiskState] = {}
        self.uses: dict[VmInstance, dict[int, CheckedDisk]] = {}
        self._extents: dict[LunId, list[_NamedExtent]] = {}
        self.journals = JournalChecker(world)
        self.checkpoints = CheckpointChecker(world, counts, self.disks)
        self.catalogs = CatalogChecker(world, counts, self.disks)

    def give(self, vm: VmInstance, known: LayerTree, token: int) -> CheckedDisk:
        """Note that an instance may open a disk, which it looks for at the anchor of `known`."""
        uses = self.uses.setdefault(vm, {})
        name = f"disk {len(uses) + 1} of {vm.group}" if uses else vm.group
        disk = self.disks.setdefault(known.disk, DiskState(name, known.anchor))
        disk.name = name
        uses[known.disk] = CheckedDisk(vm, disk, token, disk.current)
        return uses[known.disk]

    def forget_detached(self, vm: VmInstance) -> None:
        """Note that an instance has no right to the disks that it has closed."""
        self.uses[vm] = {tree.disk: self.uses[vm][tree.disk] for tree in vm.core.trees}

    # What the guests see

    def requested(self, vm: VmInstance, request: WriteDisk) -> None:
        """Note a write that a guest sends."""
        self.uses[vm][request.disk].unwritten |= _sectors(request.lba, request.data)

    def transferred(self, vm: VmInstance, request: ReadDisk | WriteDisk, data: bytes | None) -> None:
        """Check the reply to a guest's request."""
        use = self.uses[vm][request.disk]
        name = use.disk.name
        if data is None:
            if not self._excuses(Exemption.DETACHED_DISK, when=self.checkpoints.detaches(vm, request.disk)):
                raise self._violation(f"a guest got an I/O error for sector {request.lba} of {name}")
            return
        self.checkpoints.count("sector requests")
        if isinstance(request, WriteDisk):
            missing = use.unwritten.keys() & _sectors(request.lba, request.data)
            if missing and not self._excuses(Exemption.WRITE_TO_DELETED_DISK, when=use.disk.removed):
                raise self._violation(f"a write was acknowledged, but sector {min(missing)} of {name} lacks it")
        else:
            self._check_read(use, request, data)

    def _check_read(self, use: CheckedDisk, request: ReadDisk, data: bytes) -> None:
        found = _sectors(request.lba, data)
        sectors = range(request.lba, request.lba + request.blocks)
        wrong = [sector for sector in sectors if found.get(sector) != use.disk.current.sector(sector)]
        if wrong and not self._excuses(Exemption.FENCED_READ, when=not use.is_current):
            self._compare("a guest read the wrong data", use.disk, CURRENT, wrong[0], found.get(wrong[0], b""))

    def _compare(self, problem: str, disk: DiskState, view: int, sector: int, found: bytes) -> None:
        expected = disk.views[view].sector(sector)
        if found != expected:
            raise self._violation(
                f"{problem}: sector {sector} of {disk.describe(view)} has {describe_sector(found)} "
                f"instead of {describe_sector(expected)}"
            )

    # What the array writes

    def changed(self, change: MediumChange) -> CheckedDisk | None:
        """Check a write or an unmap. Return its sender's use of the disk that it touched, if it touched one."""
        uses = {} if change.sender is None else self.uses[change.sender]
        use = None
        node = self._node_behind(change)
        for extent in self._overlapping(change.lun, change.blocks, node):
            disk = self.disks[extent.disk]
            if self._is_claim(change, extent) or self._is_confirmation(change, disk):
                continue
            use = uses.get(extent.disk)
            if use is None or self.checkpoints.erases(use.vm):
                place = f"block {max(extent.start, change.blocks.start)} of LUN {change.lun}"
                self._reuse(extent.disk, place)
            elif extent.layer is not None:
                self._layer_changed(use, extent.layer, change)
            elif change.before:
                raise self._violation(f"the saved state of {disk.name} was overwritten while it is valid")
        for disk_id, candidate in uses.items():
            lun, first = candidate.disk.anchor
            if lun == change.lun and any(first < lba < first + HEADER_BLOCKS for lba in change.before):
                self._anchor_changed(disk_id, candidate, change.blocks)
        return use

    def _overlapping(self, lun: LunId, blocks: range, node: NodeId | None) -> list[_NamedExtent]:
        """Return the extents that `node` touches, and stop following the discarded saved states among them."""
        extents = self._extents.get(lun, [])
        touched = [extent for extent in extents if extent.start < blocks.stop and blocks.start < extent.stop]
        for extent in tuple(touched):
            if self._excuses(Exemption.DISCARDED_SAVED_STATE, when=self._is_discarded(extent, node)):
                touched.remove(extent)
                extents.remove(extent)
        return touched

    def _is_discarded(self, extent: _NamedExtent, node: NodeId | None) -> bool:
        """Return True for a saved state on a volume whose extent a node's database has freed, as for a removed VM.

        The anchor names it until a guest runs. `checkpoints` checks that no guest continues from a damaged state.
        """
        stored = self.disks[extent.disk].stored
        if extent.layer is not None or node is None or stored is None or not stored.tree.shared:
            return False
        virtual = self._world.machines[node].core.replica.database.virtual
        for user in virtual.users():
            if user.definition.disk.id == extent.disk:
                kept = [virtual.memory(user.name)]
                if (order := virtual.open_order(user.name)) is not None:
                    kept += [part.memory for part in order.parts]
                return extent.start not in {place.first for place in kept if place is not None}
        return True

    def _is_claim(self, change: MediumChange, extent: _NamedExtent) -> bool:
        """Return True if the cluster service has claimed an extent for the disk that is in it."""
        if change.sender is not None or change.blocks != range(extent.start, extent.start + 1):
            return False
        claim = Claim.decode(self._world.array.media[change.lun].block(extent.start))
        return claim is not None and claim.disk == extent.disk

    def _is_confirmation(self, change: MediumChange, disk: DiskState) -> bool:
        """Return True if a mount has copied the tree of a committed move to the anchor of its target."""
        _, first = disk.anchor
        in_slots = first < change.blocks.start and change.blocks.stop <= first + HEADER_BLOCKS
        if change.sender is not None or disk.stored is None or not in_slots:
            return False
        return _leads_to(self._tree_at(disk.anchor), disk.stored.tree)

    def _node_behind(self, change: MediumChange) -> NodeId | None:
        if change.sender is not None:
            return change.sender.node
        claim = Claim.decode(self._world.array.media[change.lun].block(change.blocks.start))
        return None if claim is None else claim.node

    def _reuse(self, disk_id: int, place: str) -> None:
        """Check that a disk whose blocks someone else takes was removed, and stop following it."""
        disk = self.disks[disk_id]
        if not disk.removed:
            raise self._violation(f"a stranger took blocks of a disk: {place} belongs to {disk.name}")
        self._forget_extents(disk_id)
        disk.stored = None
        disk.overwritten = True

    def _forget_extents(self, disk_id: int) -> None:
        lun, _ = self.disks[disk_id].anchor
        self._extents[lun] = [extent for extent in self._extents.get(lun, ()) if extent.disk != disk_id]

    def _layer_changed(self, use: CheckedDisk, layer: Layer, change: MediumChange) -> None:
        stored = use.disk.stored
        assert stored is not None, "only a stored disk has extents"
        if stored.tree.footer(stored.tree.base) in change.before:
            self._check_footer(use.disk, stored)
        views = [view for view, chain in stored.chains.items() if layer in chain]
        for sector in sorted(stored.affected(layer, change.before)):
            for view in views:
                found = stored.sector(view, sector)
                if view == CURRENT and found != use.disk.current.sector(sector):
                    self._accept_write(use, sector, found)
                self._compare("a sector changed without a write from its guest", use.disk, view, sector, found)

    def _accept_write(self, use: CheckedDisk, sector: int, data: bytes) -> None:
        """Put a sector's new contents in the model, if the guest is writing them."""
        use.contents = use.disk.current
        if use.unwritten.get(sector) == data:
            del use.unwritten[sector]
        elif (record := decode(data)) is not None:
            self.journals.appended(use, sector, record)
        else:
            return
        use.contents.sectors[sector] = data
        self.checkpoints.vm_wrote(use.vm)

    # Commits

    def _tree_at(self, anchor: tuple[LunId, int], torn: Iterable[int] = ()) -> LayerTree | None:
        lun, first = anchor
        medium = self._world.array.media[lun]
        blocks = (ZEROS if lba in torn else medium.block(lba) for lba in range(first, first + HEADER_BLOCKS))
        return newest_slot(b"".join(blocks))[0]

    def _anchor_changed(self, disk_id: int, use: CheckedDisk, written: range) -> None:
        disk = use.disk
        tree = self._tree_at(disk.anchor)
        if disk.stored is None:
            if tree is not None and tree.disk == disk_id and not disk.overwritten:
                self._commit(use, tree)
            return
        before = disk.stored.tree
        if not _leads_to(self._tree_at(disk.anchor, torn=written), before):
            raise self._violation(f"a torn write could destroy an anchor: the newest slot of {disk.name} was written")
        if _leads_to(tree, before):
            return
        if tree is None or tree.disk != disk_id or tree.generation <= before.generation:
            raise self._violation(f"the anchor of {disk.name} has lost generation {before.generation}")
        self.checkpoints.committed(use, before, tree)
        self._commit(use, tree)

    def _commit(self, use: CheckedDisk, tree: LayerTree) -> None:
        disk = use.disk
        self._forget_extents(tree.disk)
        if tree.anchor != disk.anchor:
            use.token = tree.order
            disk.fence = max(disk.fence, tree.order)
            disk.anchor = tree.anchor
            disk.keys = {}
        disk.stored = StoredDisk(tree, self._world.array.media[tree.lun])
        layers = {layer.first: layer for layer in tree.layers}
        for blocks in tree.occupied():
            extent = _NamedExtent(blocks.start, blocks.stop, tree.disk, layers.get(blocks.start))
            if self._is_discarded(extent, use.vm.node):
                continue
            for taken in self._overlapping(tree.lun, blocks, use.vm.node):
                self._reuse(taken.disk, f"the extent at block {blocks.start} of LUN {tree.lun}")
            if self._world.array.unflushed(tree.lun, blocks):
                raise self._violation(f"{disk.name} committed blocks that are still in the array's volatile cache")
            self._extents.setdefault(tree.lun, []).append(extent)
        self._verify(disk, disk.stored, "a commit changed a disk's contents")
        self.catalogs.check(tree.disk)

    def lost_cache(self) -> None:
        """Check every disk after the array has lost unflushed writes."""
        for disk in self.disks.values():
            if disk.stored is not None:
                self._verify(disk, disk.stored, "a power loss changed a disk's contents")

    def _verify(self, disk: DiskState, stored: StoredDisk, problem: str) -> None:
        if not _leads_to(self._tree_at(disk.anchor), stored.tree):
            raise self._violation(f"{problem}: {disk.name} has no valid anchor")
        self._check_footer(disk, stored)
        for view, found in stored.views().items():
            expected = disk.views[view].sectors
            if found != expected:
                sector, _ = min(found.items() ^ expected.items())
                self._compare(problem, disk, view, sector, found.get(sector, ZEROS))

    def _check_footer(self, disk: DiskState, stored: StoredDisk) -> None:
        tree = stored.tree
        if problem := footer_problem(stored.medium.block(tree.footer(tree.base)), tree.blocks + 1):
            raise self._violation(f"the base of {disk.name} is not a fixed VHD: {problem}")


def _leads_to(found: LayerTree | None, tree: LayerTree) -> bool:
    """Return True if an anchor holds `tree`, or is a move's target that still forwards to the move's source."""
    if found is None or found.disk != tree.disk:
        return False
    return found == tree or (found.anchor != tree.anchor and found.generation < tree.generation)
