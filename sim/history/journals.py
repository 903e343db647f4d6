"""Reads a VM's journal from the simulated array's media, as the disk's next owner would find it."""

from collections.abc import Iterator
from dataclasses import dataclass

from model.cluster.vocabulary import BLOCK_BYTES, LunId
from model.storage.disk_format import find_tree, read_sectors
from model.storage.journal import JournalBroken, Record, TailFound, TailSearch, capacity, decode, lba_of
from model.storage.layers import NO_CHECKPOINT, LayerTree
from sim.world.array import SimArray


class JournalDamaged(Exception):
    """A disk lacks a record of its journal."""


@dataclass(frozen=True, slots=True)
class StoredJournal:
    """The journal on a disk, or in one of its checkpoints. `known` is any tree that leads to the disk's anchor."""

    array: SimArray
    known: LayerTree
    checkpoint: int = NO_CHECKPOINT

    def length(self) -> int:
        """Return the number of records, or 0 if the disk or checkpoint is not there. Raises JournalDamaged."""
        tree = find_tree(self._read, self.known)
        if tree is None or self.checkpoint not in (NO_CHECKPOINT, *tree.pins):
            return 0
        search = TailSearch(capacity(tree.blocks + 1))  # the footer follows the sectors
        found: TailFound | JournalBroken | None = None
        while found is None:
            found = search.feed(self._sectors(tree, *search.next_read()))
        if isinstance(found, JournalBroken):
            raise JournalDamaged(found.reason)
        return found.tail.sequence

    def records(self) -> Iterator[Record]:
        """Yield the records in order. Raises JournalDamaged."""
        length = self.length()
        tree = find_tree(self._read, self.known)
        data = self._sectors(tree, lba_of(1), length) if tree is not None and length else b""
        for sequence, at in enumerate(range(0, len(data), BLOCK_BYTES), 1):
            record = decode(data[at : at + BLOCK_BYTES])
            if record is None or record.sequence != sequence:
                raise JournalDamaged(f"block {lba_of(sequence)} does not contain record {sequence}")
            yield record

    def _sectors(self, tree: LayerTree, lba: int, blocks: int) -> bytes:
        pinned = (layer for layer in tree.layers if self.checkpoint and layer.checkpoint == self.checkpoint)
        return read_sectors(self._read, tree, lba, blocks, next(pinned, None))

    def _read(self, lun: LunId, lba: int, blocks: int) -> bytes:
        return self.array.media[lun].read(lba, blocks)
