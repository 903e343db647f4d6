"""What the cluster service tells the disk layer of a VM, and what it hears back. Shells only pass these values on."""

from typing import TypeAlias

from model.cluster.definition import Extent
from model.cluster.vocabulary import LunId
from model.storage.layers import LayerTree
from model.storage.orders import FoundDisk
from model.values import Value


class FencedDisk(Value):
    """A disk that is fenced for an instance.

    Attributes:
        known: The tree that the database knows. If its generation is 0, a blank disk is formatted. It then fills
            its LUN, unless the LUN is shared.
        erases: The disk is new, so what an earlier user has left in its place is erased.
        dynamic: The base layer takes only the space that was written.
    """

    known: LayerTree
    erases: bool = False
    dynamic: bool = False


class NewLeaves(Value):
    """Take the checkpoint whose id is `order` or, if `restores` is a checkpoint's id, restore that one.

    `leaves` has each disk's id with the start of the fenced extent for its new leaf, or None on the disk's own LUN.
    """

    order: int
    leaves: tuple[tuple[int, int | None], ...]
    restores: int = 0


class MergeLayers(Value):
    """Unpin every checkpoint but those in `keeps`, then free and merge layers until none is superfluous."""

    order: int
    keeps: tuple[int, ...]


class DiskTarget(Value):
    """The fenced place to which one disk moves.

    Attributes:
        disk: The disk's id.
        lun: The new LUN.
        firsts: The start of each layer's new extent on a volume. It is empty if the disk gets the whole LUN.
        blocks: The new number of sectors. A disk never shrinks.
        memory: The new extent for the VM's saved state.
    """

    disk: int
    lun: LunId
    firsts: tuple[int, ...] = ()
    blocks: int = 0
    memory: Extent | None = None


class MoveDisks(Value):
    """Move or grow disks, one after the other. Each waits for AllowSwitch once most of it is copied."""

    order: int
    targets: tuple[DiskTarget, ...]


class ChangeDrives(Value):
    """Open the disks in `attach`, and close those whose ids are in `detach`."""

    order: int
    attach: tuple[FencedDisk, ...] = ()
    detach: tuple[int, ...] = ()


class EraseDisks(Value):
    """Unmap the data of all disks, and of their saved state."""

    order: int


class AllowSwitch(Value):
    """The reply to findings that await a switch: the target has room for the disk as it is now."""


class CancelTask(Value):
    """End the current task at its next step, with `reason` as its problem. What it has committed stays."""

    reason: str


class PauseTask(Value):
    """Make the current task wait at its next step because a volume holds its I/O, or let it continue."""

    paused: bool


class MeasureDisks(Value):
    """Count the allocated blocks of the layers that were written since they were last counted."""


DiskTask: TypeAlias = NewLeaves | MergeLayers | MoveDisks | ChangeDrives | EraseDisks
DiskInstruction: TypeAlias = DiskTask | AllowSwitch | CancelTask | PauseTask | MeasureDisks


class DiskFindings(Value):
    """The disks of an instance. It is sent when they are open, after each commit, and when their use has changed.

    Attributes:
        disks: All the disks, in the guest's order.
        finished: The order whose task has just ended, or 0.
        problem: Why that task was not completed, or "".
        awaits_switch: A disk is copied, and its move waits for AllowSwitch or CancelTask.
        relocated: An anchor forwards to another one, so the instance stops. The next must fence the new location.
    """

    disks: tuple[FoundDisk, ...]
    finished: int = 0
    problem: str = ""
    awaits_switch: bool = False
    relocated: bool = False


class DiskProgress(Value):
    """How far a task, or the saving of a VM, has come. `stage` is shown to operators."""

    stage: str
    percent: int


DiskNews: TypeAlias = DiskFindings | DiskProgress
