"""What a LUN says about its own contents: its virtual disks, their checkpoints and their VMs (decision 0070).

A shared volume and a disk's own LUN have the same catalog. It names places; the anchor at each place has the layers,
and decides whether the disk is there or has moved. The bytes are in `catalog_format`.
"""

import re
from collections.abc import Iterable, Sequence
from itertools import pairwise
from typing import Final

from model.cluster.definition import Extent, Role, VirtualDisk
from model.cluster.vocabulary import FIRST_EXTENT, MAX_LUN_BLOCKS, OWN_LUN_ANCHOR
from model.values import Value

from .checkpoints import CheckpointTree
from .disk_format import has_lost_commit, newest_slot
from .layers import LayerTree, extent_blocks

FILE_NAME: Final = re.compile(r'[^\x00-\x1f<>:"|?*]+')
MAX_ID: Final = 1 << 53
"""Ids stay exact in JavaScript."""


class CatalogError(Exception):
    """A LUN cannot be used as it is. The message continues a sentence that begins with the LUN."""


class CatalogEntry(Value):
    """One place of one virtual disk.

    Attributes:
        disk: The disk at this place, with its `serial` and `file` filled in.
        opened: The disk has been formatted, so a place without its anchor is damaged rather than new.
        tentative: The place is the other end of a move, and holds the disk only if its anchor says so.
        checkpoints: Those of the disk's VM, including one that is being taken. Only those that are pinned exist.
        vm: The configuration of the VM that boots from the disk. It has no owners and no cluster policy.
        memory: The extent for that VM's saved state.
        order: The latest order that the disk is known to have committed. An older tree is not the disk's.
    """

    disk: VirtualDisk
    opened: bool = False
    tentative: bool = False
    checkpoints: CheckpointTree = CheckpointTree()
    vm: Role | None = None
    memory: Extent | None = None
    order: int = 0


class Catalog(Value):
    """The contents of a LUN.

    Attributes:
        extents: Every extent of a volume that was ever given out, in order. Their first blocks stay claims.
        token: The highest token that the cluster had given to a new disk, order or user.
        name, folder, blocks: Those of a volume.
    """

    entries: tuple[CatalogEntry, ...] = ()
    extents: tuple[Extent, ...] = ()
    token: int = 0
    name: str = ""
    folder: str = ""
    blocks: int = 0


class ListedDisk(Value):
    """A catalog's entry, and the disk's tree in the anchor at that place, if it has one."""

    entry: CatalogEntry
    tree: LayerTree | None

    @staticmethod
    def at(entry: CatalogEntry, anchor: bytes) -> ListedDisk:
        """Return what the HEADER_BLOCKS at an entry's place say about its disk."""
        listed = ListedDisk(entry, newest_slot(anchor, entry.disk.id)[0])
        is_outdated = listed.is_here and has_lost_commit(anchor, entry.order)
        return ListedDisk(entry, None) if is_outdated else listed

    @property
    def place(self) -> tuple[int, int]:
        """The LUN and the first block of the anchor."""
        return self.entry.disk.lun, self.entry.disk.anchor

    @property
    def is_here(self) -> bool:
        """Whether the disk is at this place. If it is, and has no tree, it is blank or `is_damaged`."""
        return not self.entry.tentative if self.tree is None else self.tree.anchor == self.place

    @property
    def is_damaged(self) -> bool:
        """Whether the disk has lost its anchor."""
        return self.tree is None and self.is_here and self.entry.opened

    @property
    def checkpoints(self) -> CheckpointTree:
        """The checkpoints that the disk is part of."""
        pins = () if self.tree is None else self.tree.pins
        return self.entry.checkpoints.without(set(self.entry.checkpoints.ids).difference(pins))


def after_moves(listed: Sequence[ListedDisk]) -> list[ListedDisk]:
    """Return the disks as they are once every move that has committed at its source is confirmed at its target."""
    forwards: dict[tuple[int, tuple[int, int]], LayerTree] = {}
    for tree in sorted((disk.tree for disk in listed if disk.tree is not None), key=lambda tree: tree.generation):
        forwards[tree.disk, tree.anchor] = tree
    confirmed = []
    for disk in listed:
        newest = forwards.get((disk.entry.disk.id, disk.place))
        has_arrived = disk.tree is not None and newest is not None and newest.generation > disk.tree.generation
        confirmed.append(ListedDisk(disk.entry, newest) if has_arrived else disk)
    return confirmed


def check_catalog(catalog: Catalog, lun: int, *, shared: bool) -> None:
    """Raise CatalogError unless a catalog is consistent. A LUN is untrusted input.

    A simulated cluster may have names that a lab does not allow, so a mount checks those that it takes over.
    """
    _require(0 <= catalog.blocks <= MAX_LUN_BLOCKS and 0 <= catalog.token < 1 << 32, "an invalid size or token")
    _require((catalog.name + catalog.folder).isprintable(), "an invalid name")
    _require_disjoint((range(extent.first, extent.end) for extent in catalog.extents), FIRST_EXTENT)
    for entry in catalog.entries:
        disk = entry.disk
        _require(0 < disk.serial < MAX_ID, "an invalid id")
        _require(disk.lun == lun and (disk.extent is not None) == shared, "a disk that is elsewhere")
        _require(0 <= disk.anchor < MAX_LUN_BLOCKS and disk.blocks >= (2 if shared else 0), "an invalid place")
        _require(is_valid_file(disk.file), "an invalid path")
        _require(entry.checkpoints.is_valid, f"invalid checkpoints for {disk.file}")
        if entry.vm is not None:
            _require(all(is_valid_file(other.file) for other in entry.vm.disks), "an invalid path")
            is_vm = not entry.vm.resources and entry.vm.disk.id == disk.id
            _require(is_vm and entry.vm.name.isprintable(), f"an invalid VM for {disk.file}")


def check_disks(catalog: Catalog, listed: Sequence[ListedDisk], *, shared: bool) -> None:
    """Raise CatalogError unless the disks on a LUN have paths and extents of their own."""
    here = [disk for disk in listed if disk.is_here]
    _require(len({disk.entry.disk.id for disk in here}) == len(here), "a disk twice")
    files = (disk.entry.disk.file.lower() for disk in here)
    paths = [file for file in files if file.endswith((".vhd", ".vhdx"))]  # a hidden disk is not found by its path
    _require(len(set(paths)) == len(paths), "two disks with one path")
    used: list[range] = []
    for disk in here:
        used += _extents_of(disk, shared=shared)
    _require_disjoint(used, FIRST_EXTENT if shared else OWN_LUN_ANCHOR)
    if shared:
        ends = {extent.first: extent.end for extent in catalog.extents}
        _require(all(blocks.stop <= ends.get(blocks.start, 0) for blocks in used), "a layer outside its extents")


def is_valid_file(file: str) -> bool:
    """Return True for a path that stays below the root of its volume or share."""
    parts = file.removeprefix("\\\\").split("\\")
    return FILE_NAME.fullmatch(file) is not None and "/" not in file and {"", ".", ".."}.isdisjoint(parts)


def _extents_of(listed: ListedDisk, *, shared: bool) -> list[range]:
    disk = listed.entry.disk
    tree = listed.tree
    if tree is None:
        extents = [range(disk.anchor, disk.anchor + extent_blocks(disk.blocks - 1, base=True))]
    else:
        _require(tree.shared == shared and (not shared or tree.blocks + 1 == disk.blocks), "a disk of another size")
        extents = [tree.extent(layer) for layer in tree.layers]
    memory = listed.entry.memory
    return extents if memory is None else [*extents, range(memory.first, memory.end)]


def _require_disjoint(extents: Iterable[range], first: int) -> None:
    ordered = sorted(extents, key=lambda blocks: blocks.start)
    _require(all(first <= blocks.start < blocks.stop <= MAX_LUN_BLOCKS for blocks in ordered), "an invalid extent")
    _require(all(lower.stop <= upper.start for lower, upper in pairwise(ordered)), "overlapping extents")


def _require(holds: bool, otherwise: str) -> None:
    if not holds:
        raise damaged(f"it lists {otherwise}")


def damaged(how: str) -> CatalogError:
    """Return the error for a catalog that cannot be read."""
    return CatalogError(f"has a damaged catalog: {how}; restore the LUN from a copy")
