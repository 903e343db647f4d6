"""A small volume, written without a cluster. Sector 0 of its disk has changed since the checkpoint Monday."""

from model.cluster.definition import Extent, Role, VirtualDisk
from model.cluster.vocabulary import FIRST_EXTENT, LunId
from model.storage.catalog import Catalog, CatalogEntry
from model.storage.catalog_format import LABEL_LBA, Label, lab_signature, pack, stamped
from model.storage.checkpoints import Checkpoint, CheckpointTree
from model.storage.disk_format import SLOTS, base_footer, fresh_slots
from model.storage.layers import LayerTree, extent_blocks
from model.values import replace
from sim.world.medium import SparseMedium

LUN = LunId(3)
SECTORS = 2048
OLD = b"o" * 512
NEW = b"n" * 512


class LabelledLun:
    """`leaf_at` is the first block of the disk's second layer, which ends the LUN."""

    def __init__(self, leaf_at: int = 2 * FIRST_EXTENT, checkpoint: str = "Monday") -> None:
        base = Extent(FIRST_EXTENT, extent_blocks(SECTORS, base=True))
        leaf = Extent(leaf_at, extent_blocks(SECTORS, base=False))
        disk = VirtualDisk(LUN, base, file="Web\\Web.vhd", serial=5)
        checkpoints = CheckpointTree().with_checkpoint(Checkpoint(6, checkpoint, disks=(disk.id,)))
        entry = CatalogEntry(disk, opened=True, checkpoints=checkpoints, vm=Role("Web", disk))
        tree = LayerTree.new(disk.id, LUN, base.first, SECTORS, shared=True).with_checkpoint(6, leaf_at)
        self.tree = replace(tree, generation=2)
        self.catalog = Catalog((entry,), (base, leaf), name="Volume1")
        self.label = Label(lab_signature("lab"), LUN, shared=True)
        self.medium = SparseMedium(leaf.end)
        self.medium.write(base.first + SLOTS[0], fresh_slots(self.tree))
        self.medium.write(tree.footer(tree.base), base_footer(tree))
        self.medium.write(base.disk_first, OLD + OLD)
        self.medium.write(leaf.disk_first, NEW)
        self.medium.write(tree.bitmap(tree.layer(leaf_at)), b"\1".ljust(512, b"\0"))
        self.commit(pack(self.catalog))

    def commit(self, packed: bytes) -> None:
        """Make any bytes the catalog, with the right checksum."""
        self.label = self.label.committing(packed)
        self.medium.write(self.label.blocks.start, stamped(packed, 1))
        self.medium.write(LABEL_LBA, self.label.encode())
