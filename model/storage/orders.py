"""The leader's orders to the owner of virtual disks, and what the owner finds on them (decision 0059).

The leader allocates and orders; the owner commits on the disks and reports. A VM has at most one open order, and no
layer is added, merged or moved without one.
"""

from enum import Enum
from typing import Final

from model.cluster.definition import Extent
from model.cluster.vocabulary import FencingToken
from model.values import Value

from .checkpoints import Checkpoint
from .layers import NO_CHECKPOINT, LayerTree
from .location import Location, OrderState

NO_TOKEN: Final = FencingToken(0)


class OrderKind(Enum):
    """What an order does. Each value is shown to operators."""

    CHECKPOINT = "checkpoint"
    """Pin the leaf of every disk at one instant. A later instance only finds out whether that has happened."""
    RESTORE = "restore"
    """Give every disk a new leaf on a checkpoint's layer. No instance starts the guest before that."""
    MERGE = "merge"
    """Free and merge the layers that no checkpoint needs. A later instance continues."""
    MOVE = "storage migration"
    """Copy disks to other extents, which may be larger. A later instance only finds out where they are."""
    ATTACH = "disk attachment"
    DETACH = "disk detachment"
    INSPECT = "disk inspection"
    """Only report the disks, and store the catalogs of their own LUNs. Any other order replaces this one."""
    ERASE = "disk deletion"
    """Give the space of a deleted disk back to the array."""


class OrderPart(Value):
    """The part of an order that concerns the disk with the id `disk`.

    The leader allocates extents only on a volume. On a disk's own LUN, the owner places the layers.

    Attributes:
        target: Where a move puts the anchor and the base layer.
        blocks: The size of the VHD after a move, with its footer.
        layers: The extent for a new leaf or, in a move, for each differencing layer in the order of the tree.
        memory: Where a move puts the VM's saved state.
        file: The disk's `file` after a move.
        source: Where a move finds the anchor, which is kept until the order ends. The database sets this.
    """

    disk: int
    target: Location | None = None
    blocks: int = 0
    layers: tuple[Extent, ...] = ()
    memory: Extent | None = None
    file: str = ""
    source: Location | None = None


class DiskOrder(Value):
    """An order, and its outcome.

    Attributes:
        checkpoint: The id of the checkpoint to take or restore.
        taking: The checkpoint that exists once the order is completed.
        with_drive: The drive comes and goes with the disk that is attached or detached.
        id: A token above that of every earlier user of the disks and of the new extents. The database sets this and
            the following fields.
        instance: The fencing token of the instance that the order was given to.
        offline: The fencing token of the latest instance that has no guest, because the VM is off; or 0.
        outcome_unknown: The order counts as failed because a mount has replaced it. Its disks may have committed it.
    """

    kind: OrderKind
    parts: tuple[OrderPart, ...] = ()
    checkpoint: int = NO_CHECKPOINT
    taking: Checkpoint | None = None
    with_drive: bool = False
    id: FencingToken = NO_TOKEN
    instance: FencingToken = NO_TOKEN
    offline: FencingToken = NO_TOKEN
    state: OrderState = OrderState.RUNNING
    reason: str = ""
    outcome_unknown: bool = False

    @property
    def sources(self) -> list[Location]:
        """Where the order moves disks from."""
        return [part.source for part in self.parts if part.source is not None]

    @property
    def targets(self) -> list[Location]:
        """Where the order moves disks to."""
        return [part.target for part in self.parts if part.target is not None]


class FoundDisk(Value):
    """A disk's tree, and the allocated blocks of each layer. `used` is empty if they were not counted."""

    tree: LayerTree
    used: tuple[int, ...] = ()
