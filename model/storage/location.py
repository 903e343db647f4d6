"""Where a virtual disk is stored, and the state of an order that changes it."""

from enum import Enum
from typing import Final

from model.cluster.definition import Extent, VirtualDisk
from model.cluster.vocabulary import OWN_LUN_ANCHOR, LunId
from model.values import Value

from .layers import HEADER_BLOCKS, LayerTree

INTERRUPTED: Final = "interrupted"
"""The stage that an owner shows for an open order of a VM that is off, when it no longer works on it."""


class Location(Value):
    """A whole LUN, or an extent of a Cluster Shared Volume."""

    lun: LunId
    extent: Extent | None = None

    @staticmethod
    def of(disk: VirtualDisk) -> Location:
        """Return the location of a disk's anchor and base layer."""
        return Location(disk.lun, disk.extent)

    @staticmethod
    def of_layers(tree: LayerTree) -> list[Location]:
        """Return the locations that a disk's layers take. That of the base is first."""
        if not tree.shared:
            return [Location(tree.lun)]
        return [Location(tree.lun, Extent(layer.first, len(tree.extent(layer)))) for layer in tree.layers]

    @property
    def first(self) -> int:
        """The block of the LUN at which the VHD starts."""
        return OWN_LUN_ANCHOR + HEADER_BLOCKS if self.extent is None else self.extent.disk_first

    def overlaps(self, other: Location) -> bool:
        """Return True if two locations share a block."""
        if self.lun != other.lun:
            return False
        return self.extent is None or other.extent is None or self.extent.overlaps(other.extent)


class OrderState(Enum):
    """The state of an order, such as a storage migration."""

    RUNNING = "running"
    CANCELLING = "cancelling"
    COMPLETED = "completed"
    FAILED = "failed"
    CANCELLED = "cancelled"

    @property
    def active(self) -> bool:
        """Whether the outcome is still open, so that the VM occupies both the source and the target."""
        return self in (OrderState.RUNNING, OrderState.CANCELLING)


def initial_tree(disk: VirtualDisk) -> LayerTree:
    """Return the tree of a disk that no owner has reported. It has 0 sectors if the disk fills its LUN."""
    return LayerTree.new(disk.id, disk.lun, disk.anchor, max(0, disk.blocks - 1), shared=disk.extent is not None)
