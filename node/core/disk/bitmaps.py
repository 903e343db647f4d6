"""The bitmaps of one disk's differencing layers, with a bounded cache. Bits are only ever set."""

from collections import OrderedDict
from typing import Final

from model.cluster.vocabulary import BLOCK_BYTES
from model.storage.disk_format import bitmap_pages
from model.storage.layers import BITS_PER_BLOCK, Layer, LayerTree
from model.storage.scsi import OrWrite, Read

from .steps import DiskSteps, LunCommand

MAX_PAGES: Final = 8192
"""A page is one block of a bitmap. This many take about 10 MiB of memory, and describe 16 GiB of a layer."""


class _BitmapPage:
    loaded: int | None = None  # the bits that were read from the LUN
    written = 0  # the bits that this instance has set, which a concurrent read of the page may have missed


def page_masks(lba: int, blocks: int) -> dict[int, int]:
    """Return the bits of some sectors, by page."""
    masks = {}
    for page in bitmap_pages(lba, blocks):
        first = max(0, lba - page * BITS_PER_BLOCK)
        end = min(BITS_PER_BLOCK, lba + blocks - page * BITS_PER_BLOCK)
        masks[page] = (1 << end) - (1 << first)
    return masks


def set_bits(tree: LayerTree, layer: Layer, masks: dict[int, int]) -> OrWrite:
    """Return the command that sets the bits from `page_masks`. Concurrent ones cannot undo each other."""
    data = b"".join(mask.to_bytes(BLOCK_BYTES, "little") for mask in masks.values())
    return OrWrite(tree.bitmap(layer) + min(masks), data)


class BitmapCache:
    """The recently used pages. It is valid for one generation of the tree."""

    def __init__(self, tree: LayerTree) -> None:
        self._tree = tree
        self._pages: OrderedDict[tuple[int, int], _BitmapPage] = OrderedDict()

    def read(self, layer: Layer, lba: int, blocks: int) -> DiskSteps[int]:
        """Return a layer's bits for at least `blocks` sectors. The lowest bit is that of sector `lba`."""
        bits = 0
        for position, number in enumerate(bitmap_pages(lba, blocks)):
            page = self._page(layer, number)
            if page.loaded is None:
                block = yield LunCommand(self._tree.lun, Read(self._tree.bitmap(layer) + number, 1))
                page.loaded = int.from_bytes(block, "little")
            bits |= (page.loaded | page.written) << position * BITS_PER_BLOCK
        return bits >> lba % BITS_PER_BLOCK

    def mark(self, layer: Layer, lba: int, blocks: int) -> DiskSteps[None]:
        """Durably set the bits of some sectors, unless this instance is known to have done so."""
        masks = page_masks(lba, blocks)
        if any(mask & ~self._page(layer, number).written for number, mask in masks.items()):
            yield LunCommand(self._tree.lun, set_bits(self._tree, layer, masks))
            for number, mask in masks.items():
                self._page(layer, number).written |= mask

    def _page(self, layer: Layer, number: int) -> _BitmapPage:
        key = layer.first, number
        if key in self._pages:
            self._pages.move_to_end(key)
        else:
            if len(self._pages) >= MAX_PAGES:
                self._pages.popitem(last=False)
            self._pages[key] = _BitmapPage()
        return self._pages[key]
