"""The layers of a virtual disk, and the changes that its owner makes to them (decision 0058).

A disk is a tree of layers on one LUN. The root is the base, a fixed VHD. Every other layer is a differencing layer,
which holds only the sectors that were written while it was the leaf. The guest writes to the leaf, and a checkpoint
pins a layer that is no longer written. Each layer has an extent of the disk's full size:

    | header | sector 0, sector 1, ... | VHD footer | one bit per sector, unless this is the base |

The header of the base is the disk's anchor, which stores the `LayerTree` (see `disk_format`). That copy is the truth.
The database has the tree that an owner last reported, so it may be older.
"""

from typing import Final

from model.cluster.vocabulary import BLOCK_BYTES, OWN_LUN_ANCHOR, OWN_LUN_OVERHEAD, LunId
from model.cluster.vocabulary import HEADER_BLOCKS as HEADER_BLOCKS
from model.values import Value, replace

BITS_PER_BLOCK: Final = 8 * BLOCK_BYTES
MAX_LAYERS: Final = 128
"""Room for 50 checkpoints, the unpinned forks between them, and the leaf."""
NO_PARENT: Final = -1
NO_CHECKPOINT: Final = 0
DEVICE_STATE_MB: Final = 64
"""What a saved state may need beyond the guest's memory: video memory, firmware and the state of the devices."""


def extent_blocks(blocks: int, *, base: bool) -> int:
    """Return the length of the extent for one layer of a disk that has `blocks` sectors."""
    bitmap = 0 if base else -(-blocks // BITS_PER_BLOCK)
    return HEADER_BLOCKS + blocks + 1 + bitmap


def sectors_on_own_lun(capacity: int) -> int:
    """Return the number of sectors of a disk that fills a LUN of `capacity` blocks."""
    return capacity - OWN_LUN_OVERHEAD - 1  # the footer


def memory_extent_blocks(memory_mb: int) -> int:
    """Return the length of the extent for a real VM's saved state. Each page has a few bytes of framing."""
    return HEADER_BLOCKS + ((memory_mb + memory_mb // 64 + DEVICE_STATE_MB) << 20) // BLOCK_BYTES


class SavedMemory(Value):
    """A real VM's saved state: `length` bytes after the header of the extent at `first`, on its first disk's LUN."""

    first: int
    length: int

    @property
    def blocks(self) -> range:
        """The blocks of the LUN that hold the bytes."""
        data = self.first + HEADER_BLOCKS
        return range(data, data + -(-self.length // BLOCK_BYTES))


class Layer(Value):
    """One layer. `first`, the first block of its extent, identifies it. `checkpoint` is the id of its pin."""

    first: int
    parent: int = NO_PARENT
    checkpoint: int = NO_CHECKPOINT

    @property
    def is_base(self) -> bool:
        """Whether this is the root, which has every sector."""
        return self.parent == NO_PARENT

    @property
    def data(self) -> int:
        """The block of the LUN that holds sector 0."""
        return self.first + HEADER_BLOCKS


class LayerTree(Value):
    """Everything that is needed to find a disk's sectors.

    Attributes:
        disk: The disk's id, which no other disk ever has.
        lun: The LUN that holds all the layers.
        shared: The LUN is a Cluster Shared Volume.
        blocks: The number of 512-byte sectors that the guest sees.
        layers: The base comes first, and each layer comes after its parent.
        leaf: The `first` of the layer that the guest writes to.
        generation: The number of commits. It is 0 for a disk that is not known to be formatted.
        order: The id of the latest order that was committed.
        restored: A restore or an import has replaced the contents, and no guest has started since.
        unbooted: The disk was `restored`, and guests have used it only as a data disk since.
        saved: The saved state from which the VM may continue, once.
    """

    disk: int
    lun: LunId
    shared: bool
    blocks: int
    layers: tuple[Layer, ...]
    leaf: int
    generation: int = 0
    order: int = 0
    restored: bool = False
    saved: SavedMemory | None = None
    unbooted: bool = False

    @staticmethod
    def new(disk: int, lun: LunId, first: int, blocks: int, *, shared: bool) -> LayerTree:
        """Return the tree of an unformatted disk whose extent starts at block `first`."""
        return LayerTree(disk, lun, shared, blocks, (Layer(first),), first)

    @property
    def is_valid(self) -> bool:
        """Whether the layers form one tree that contains the leaf. Check this for a tree from outside the process."""
        seen: set[int] = set()
        for layer in self.layers:
            if layer.first < 0 or layer.first in seen or layer.parent not in (seen or {NO_PARENT}):
                return False
            seen.add(layer.first)
        return self.leaf in seen and self.blocks > 0 and len(seen) <= MAX_LAYERS

    @property
    def base(self) -> Layer:
        """The root layer."""
        return self.layers[0]

    @property
    def anchor(self) -> tuple[LunId, int]:
        """The LUN and the first block of the anchor."""
        return self.lun, self.base.first

    @property
    def pins(self) -> tuple[int, ...]:
        """The ids of the checkpoints that the disk is part of."""
        return tuple(layer.checkpoint for layer in self.layers if layer.checkpoint != NO_CHECKPOINT)

    def footer(self, layer: Layer) -> int:
        """Return the block of the LUN that follows a layer's sectors. In the base, it holds the VHD footer."""
        return layer.data + self.blocks

    def bitmap(self, layer: Layer) -> int:
        """Return the block of the LUN at which a differencing layer's bitmap starts."""
        return self.footer(layer) + 1

    def extent(self, layer: Layer) -> range:
        """Return the blocks of the LUN that belong to a layer."""
        return range(layer.first, layer.first + extent_blocks(self.blocks, base=layer.is_base))

    def layer(self, first: int) -> Layer:
        """Return the layer whose extent starts at `first`."""
        return next(layer for layer in self.layers if layer.first == first)

    def children(self, parent: Layer) -> list[Layer]:
        """Return the layers directly on top of `parent`."""
        return [layer for layer in self.layers if layer.parent == parent.first]

    def pinned(self, checkpoint: int) -> Layer | None:
        """Return the layer that a checkpoint pins, or None if the disk is not part of that checkpoint."""
        return next((layer for layer in self.layers if checkpoint and layer.checkpoint == checkpoint), None)

    def chain(self, top: Layer | None = None) -> tuple[Layer, ...]:
        """Return the layers from `top`, by default the leaf, down to the base."""
        chain = [top or self.layer(self.leaf)]
        while not chain[-1].is_base:
            chain.append(self.layer(chain[-1].parent))
        return tuple(chain)

    def occupied(self) -> list[range]:
        """Return the extents of the layers and of the saved state, in the order of their addresses."""
        extents = [self.extent(layer) for layer in self.layers]
        if self.saved is not None:
            extents.append(range(self.saved.first, self.saved.blocks.stop))
        return sorted(extents, key=lambda extent: extent.start)

    def first_gap(self, blocks: int) -> int:
        """Return the start of the first unused range of `blocks` on a LUN that the disk has to itself."""
        first = OWN_LUN_ANCHOR
        for extent in self.occupied():
            if first + blocks <= extent.start:
                break
            first = extent.stop
        return first

    def with_checkpoint(self, checkpoint: int, first: int) -> LayerTree:
        """Pin the leaf, and continue in a new leaf whose extent starts at `first`."""
        return self._with_pin(self.layer(self.leaf), checkpoint)._with_leaf(Layer(first, self.leaf))

    @property
    def may_have_foreign_tokens(self) -> bool:
        """Whether the last guest that booted from these contents may have had another cluster's fencing token."""
        return self.restored or self.unbooted

    def restored_to(self, parent: Layer, first: int) -> LayerTree:
        """Drop the leaf, and continue in a new leaf at `first`, on top of the pinned layer `parent`."""
        return replace(self, restored=True, saved=None)._with_leaf(Layer(first, parent.first))._pruned()

    def keeping(self, checkpoints: tuple[int, ...]) -> LayerTree:
        """Unpin all other checkpoints, and drop the layers that nothing needs any more."""
        tree = self
        for layer in self.layers:
            if layer.checkpoint not in checkpoints:
                tree = tree._with_pin(layer, NO_CHECKPOINT)
        return tree._pruned()

    def moved_to(self, lun: LunId, firsts: tuple[int, ...], blocks: int, *, shared: bool) -> LayerTree:
        """Put the layers, in their order, in extents for `blocks` sectors at `firsts`, without a saved state."""
        moved = {layer.first: first for layer, first in zip(self.layers, firsts, strict=True)}
        return replace(self, lun=lun, shared=shared, blocks=blocks, saved=None)._readdressed(moved)

    def next_merge(self) -> Layer | None:
        """Return a layer that is the only child of an unpinned layer, and so is to be merged into it, or None."""
        for layer in self.layers:
            children = self.children(layer)
            if layer.checkpoint == NO_CHECKPOINT and len(children) == 1:
                return children[0]
        return None

    def merged(self, child: Layer) -> LayerTree:
        """Drop `child`, whose sectors are now in its parent, and let that parent take its place."""
        layers = tuple(layer for layer in self.layers if layer != child)
        tree = replace(self, layers=layers)
        return tree._with_pin(self.layer(child.parent), child.checkpoint)._readdressed({child.first: child.parent})

    def _with_pin(self, pinned: Layer, checkpoint: int) -> LayerTree:
        layers = tuple(replace(layer, checkpoint=checkpoint) if layer == pinned else layer for layer in self.layers)
        return replace(self, layers=layers)

    def _with_leaf(self, leaf: Layer) -> LayerTree:
        saved = self.saved
        extent = self.extent(leaf)
        if saved is not None and saved.first < extent.stop and extent.start < saved.blocks.stop:
            saved = None  # the database has discarded this state, and has given its extent to the leaf
        return replace(self, layers=(*self.layers, leaf), leaf=leaf.first, saved=saved)

    def _pruned(self) -> LayerTree:
        needed = {self.leaf}
        for layer in reversed(self.layers):
            if layer.checkpoint != NO_CHECKPOINT or layer.first in needed:
                needed |= {layer.first, layer.parent}
        return replace(self, layers=tuple(layer for layer in self.layers if layer.first in needed))

    def _readdressed(self, moved: dict[int, int]) -> LayerTree:
        layers = tuple(
            Layer(moved.get(layer.first, layer.first), moved.get(layer.parent, layer.parent), layer.checkpoint)
            for layer in self.layers
        )
        return replace(self, layers=layers, leaf=moved.get(self.leaf, self.leaf))
