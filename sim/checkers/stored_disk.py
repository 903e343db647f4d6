"""Reads a virtual disk from a simulated LUN, as its next owner would find it after a crash.

Of the disk layer, this uses only the addresses in a `LayerTree`. It follows parents and reads bitmaps by itself.
"""

from collections.abc import Iterator, Mapping
from typing import Final

from model.storage.layers import BITS_PER_BLOCK, Layer, LayerTree
from sim.world.medium import ZEROS, SparseMedium

CURRENT: Final = 0
"""In place of a checkpoint's id: the disk as its guest sees it."""


class StoredDisk:
    """The layers of one committed tree. A *view* is CURRENT or the id of a checkpoint."""

    def __init__(self, tree: LayerTree, medium: SparseMedium) -> None:
        self.tree = tree
        self.medium = medium
        tops = {layer.checkpoint: layer.first for layer in tree.layers}
        tops[CURRENT] = tree.leaf
        self.chains = {view: self._chain(top) for view, top in tops.items()}
        """The layers of each view, newest first."""

    def _chain(self, top: int) -> list[Layer]:
        layers = {layer.first: layer for layer in self.tree.layers}
        chain = []
        while top in layers:
            chain.append(layers[top])
            top = layers[top].parent
        return chain

    def sector(self, view: int, sector: int) -> bytes:
        """Return one sector of a view."""
        *differencing, base = self.chains[view]
        page, bit = divmod(sector, BITS_PER_BLOCK)
        for layer in differencing:
            if self.medium.block(self.tree.bitmap(layer) + page)[bit // 8] >> bit % 8 & 1:
                return self.medium.block(layer.data + sector)
        return self.medium.block(base.data + sector)

    def views(self) -> dict[int, dict[int, bytes]]:
        """Return all sectors of every view that are not blank."""
        own = {layer: self._own_sectors(layer) for layer in self.tree.layers}
        views = {}
        for view, chain in self.chains.items():
            sectors: dict[int, bytes] = {}
            for layer in reversed(chain):
                sectors |= own[layer]
            views[view] = {sector: data for sector, data in sectors.items() if data != ZEROS}
        return views

    def _own_sectors(self, layer: Layer) -> dict[int, bytes]:
        start = layer.data if layer.is_base else self.tree.bitmap(layer)
        used = self.medium.used(range(start, self.tree.extent(layer).stop))
        sectors = self.affected(layer, dict.fromkeys(used, ZEROS))
        return {sector: self.medium.block(layer.data + sector) for sector in sectors}

    def affected(self, layer: Layer, before: Mapping[int, bytes]) -> Iterator[int]:
        """Yield the sectors whose data or bit in a layer differs from `before`, which has blocks by LBA."""
        bitmap = range(self.tree.bitmap(layer), self.tree.extent(layer).stop)
        for lba, old in before.items():
            if 0 <= lba - layer.data < self.tree.blocks:
                yield lba - layer.data
            elif lba in bitmap:
                flipped = int.from_bytes(old, "little") ^ int.from_bytes(self.medium.block(lba), "little")
                while flipped:
                    bit = flipped.bit_length() - 1
                    flipped ^= 1 << bit
                    yield (lba - bitmap.start) * BITS_PER_BLOCK + bit
