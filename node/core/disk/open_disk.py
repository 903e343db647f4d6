"""One open virtual disk: its guest's reads and writes, and the commits that change its tree.

1. A write puts the data in the leaf, then sets the bits, and only then completes.
2. A read takes each sector from the nearest layer that has its bit.
3. The tree changes only while requests are held and none is outstanding, so no layer is frozen or freed under a write.

Every write has FUA. A flush could not vouch for a cached write, because the array may have lost power in between.
"""

from collections.abc import Callable
from functools import partial
from typing import TypeAlias

from model.cluster.vocabulary import BLOCK_BYTES
from model.storage.disk_format import SLOTS, bit_runs, encode_slot
from model.storage.layers import LayerTree
from model.storage.orders import FoundDisk
from model.storage.scsi import Read, Write
from model.values import replace

from .bitmaps import BitmapCache, page_masks
from .channel import ChannelCommand
from .extents import allocated
from .steps import DiskSteps, LunCommand, StepRunner

Completion: TypeAlias = Callable[[bytes], None]
"""Receives the sectors of a read, or no bytes for a write."""


class OpenDisk:
    """A fenced disk whose anchor has been read. The caller keeps requests within `tree.blocks`."""

    def __init__(self, runner: StepRunner, tree: LayerTree, spare_slot: int, *, dynamic: bool) -> None:
        self._runner = runner
        self._channel = runner.channel
        self._spare_slot = spare_slot
        self._dynamic = dynamic
        self._outstanding = 0
        self._queued: list[Callable[[], None]] = []
        self._writes = 0
        self._measured_writes = 0
        self.held = False
        self.dirty: dict[int, int] | None = None
        """While the leaf is being copied: the bits of the sectors that were written meanwhile, by page."""
        self._use(tree, {})

    def _use(self, tree: LayerTree, used: dict[int, int]) -> None:
        self.tree = tree
        self._chain = tree.chain()
        self._is_flat = len(self._chain) == 1
        self._leaf_data = self._chain[0].data
        self._bitmaps = BitmapCache(tree)
        self._used = used  # the allocated sectors of the layers that were counted, by their first block
        if not self._dynamic:
            used[tree.base.first] = tree.blocks

    def read(self, lba: int, blocks: int, done: Completion) -> None:
        """Read sectors."""
        if self.held:
            self._queued.append(partial(self.read, lba, blocks, done))
            return
        self._outstanding += 1
        if self._is_flat:
            command = Read(self._leaf_data + lba, blocks)
            self._channel.send(ChannelCommand(self.tree.lun, command, partial(self._finish, done)))
        else:
            self._runner.start(self._read_layers(lba, blocks, done))

    def write(self, lba: int, data: bytes, done: Completion) -> None:
        """Write whole sectors durably."""
        if self.held:
            self._queued.append(partial(self.write, lba, data, done))
            return
        self._outstanding += 1
        if self._is_flat:
            written = partial(self._written, lba, len(data) // BLOCK_BYTES, done)
            self._channel.send(ChannelCommand(self.tree.lun, Write(self._leaf_data + lba, data), written))
        else:
            self._runner.start(self._write_leaf(lba, data, done))

    def _read_layers(self, lba: int, blocks: int, done: Completion) -> DiskSteps[None]:
        """Read the span of its sectors from each layer, so that the number of commands never exceeds the depth."""
        missing = (1 << blocks) - 1
        parts: dict[int, bytes] = {}
        for layer in self._chain:
            present = missing
            if missing and not layer.is_base:
                present &= yield from self._bitmaps.read(layer, lba, blocks)
            if not present:
                continue
            missing &= ~present
            runs = list(bit_runs(present))
            first = runs[0][0]
            span = yield LunCommand(self.tree.lun, Read(layer.data + lba + first, present.bit_length() - first))
            for at, count in runs:
                parts[at] = span[(at - first) * BLOCK_BYTES : (at - first + count) * BLOCK_BYTES]
        self._finish(done, b"".join(parts[at] for at in sorted(parts)))

    def _write_leaf(self, lba: int, data: bytes, done: Completion) -> DiskSteps[None]:
        blocks = len(data) // BLOCK_BYTES
        yield LunCommand(self.tree.lun, Write(self._leaf_data + lba, data))
        yield from self._bitmaps.mark(self._chain[0], lba, blocks)
        self._written(lba, blocks, done)

    def _written(self, lba: int, blocks: int, done: Completion, _payload: object = None) -> None:
        self._writes += 1
        self._note_write(lba, blocks)
        self._finish(done, b"")

    def _note_write(self, lba: int, blocks: int) -> None:
        """Note a write when it completes. If it were noted when it starts, the copy could still read the old data."""
        if self.dirty is not None:
            for page, mask in page_masks(lba, blocks).items():
                self.dirty[page] = self.dirty.get(page, 0) | mask

    def _finish(self, done: Completion, data: bytes) -> None:
        self._outstanding -= 1
        done(data)

    def hold(self) -> DiskSteps[None]:
        """Queue new requests until `release`, and wait for the outstanding ones."""
        self.held = True
        yield lambda: not self._outstanding

    def release(self) -> None:
        """Stop noting writes, and start the queued requests."""
        self.held = False
        self.dirty = None
        queued = self._queued
        self._queued = []
        for request in queued:
            request()

    def commit(self, changed: LayerTree) -> DiskSteps[None]:
        """Make `changed` the disk's tree with one write to the anchor. Requests stay held until `release`.

        If the disk moves, the new anchor must have `fresh_slots` of the old tree. It is confirmed before it is used.
        """
        yield from self.hold()
        tree = replace(changed, generation=self.tree.generation + 1)
        slot = encode_slot(tree)
        yield LunCommand(self.tree.lun, Write(self.tree.base.first + SLOTS[self._spare_slot], slot))
        self._spare_slot = 1 - self._spare_slot
        if tree.anchor != self.tree.anchor:
            yield LunCommand(tree.lun, Write(tree.base.first + SLOTS[1], slot))
            self._spare_slot = 0
        self._use(tree, self._counts_valid_in(tree))

    def _counts_valid_in(self, tree: LayerTree) -> dict[int, int]:
        """Return the counts of the layers that a commit leaves as they are. A dropped layer may have been merged."""
        if tree.anchor != self.tree.anchor:
            return {}
        kept = {layer.first for layer in tree.layers}
        changed = {layer.parent for layer in self.tree.layers if layer.first not in kept}
        valid = kept - changed - {self.tree.leaf}
        return {first: blocks for first, blocks in self._used.items() if first in valid}

    def measure(self) -> DiskSteps[None]:
        """Count the allocated sectors of the layers that may have changed. Raises DiskError."""
        tree = self.tree
        used = self._used  # a commit replaces this, and so discards what is counted here
        writes = self._writes
        leaf_grew = writes != self._measured_writes and (self._dynamic or not self._is_flat)
        for layer in tree.layers:
            if layer.first not in used or (leaf_grew and layer.first == tree.leaf):
                ranges = yield from allocated(tree.lun, range(layer.data, tree.footer(layer)), optional=True)
                used[layer.first] = sum(map(len, ranges))
        self._measured_writes = writes

    def measured(self) -> FoundDisk:
        """Return the tree, with the use of its layers if all have been counted."""
        if len(self._used) < len(self.tree.layers):
            return FoundDisk(self.tree)
        return FoundDisk(self.tree, tuple(self._used[layer.first] for layer in self.tree.layers))
