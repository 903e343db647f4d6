"""Mutants of the layers of a virtual disk: their bitmaps, their anchor, and the job that merges them."""

from model.storage.layers import LayerTree
from node.core.disk.bitmaps import BitmapCache
from node.core.disk.open_disk import OpenDisk
from node.core.disk.tasks import DiskTasks
from tests.mutants.patching import Mutant, Patch, breaks


@breaks("a sector's data is written before its bit")
def bit_is_set_before_the_data(patch: Patch) -> None:
    """A write to a differencing layer sets the bits first, so a crash exposes sectors that were never written."""
    data = "yield LunCommand(self.tree.lun, Write(self._leaf_data + lba, data))"
    bits = "yield from self._bitmaps.mark(self._chain[0], lba, blocks)"
    patch.edit(OpenDisk, "_write_leaf", f"{data}\n    {bits}", f"{bits}\n    {data}")


@breaks("a commit leaves the previous slot intact")
def anchor_has_one_slot(patch: Patch) -> None:
    """Every commit overwrites the same slot, so a torn write loses the disk."""
    patch.edit(OpenDisk, "commit", "SLOTS[self._spare_slot]", "SLOTS[0]")


@breaks("a layer is erased before a slot names it")
def new_layer_is_not_erased(patch: Patch) -> None:
    """A checkpoint or a restore uses an extent as its earlier user has left it."""
    patch.edit(DiskTasks, "add_leaves", "yield from erase(tree.lun, extent[HEADER_BLOCKS:])", "pass")


@breaks("a layer with several children is not merged")
def fork_is_merged(patch: Patch) -> None:
    """One child is merged into an unpinned layer on which another branch depends."""
    patch.edit(LayerTree, "next_merge", "len(children) == 1", "children")


@breaks("a merge copies what the guest writes meanwhile")
def merge_ignores_concurrent_writes(patch: Patch) -> None:
    """A live merge commits after one pass over the leaf."""
    patch.edit(DiskTasks, "_merge", "yield from job.finish()", "pass")


@breaks("a read sees every acknowledged write")
def cached_bitmap_misses_new_bits(patch: Patch) -> None:
    """A read trusts a page of the bitmap as it was first read, and takes a rewritten sector from the parent."""
    patch.edit(BitmapCache, "read", "page.loaded | page.written", "page.loaded")


LAYERS: tuple[Mutant, ...] = (
    bit_is_set_before_the_data,
    anchor_has_one_slot,
    new_layer_is_not_erased,
    fork_is_merged,
    merge_ignores_concurrent_writes,
    cached_bitmap_misses_new_bits,
)
