"""The requests that a guest sends to its disks, and the effects of the disk layer."""

from collections.abc import Callable
from typing import Final, TypeAlias

from model.cluster.vocabulary import LunId, PathName
from model.values import Value
from node.core.interface.disk_tasks import DiskNews
from node.core.interface.effects import CancelTimer, SetTimer, SubmitScsi

MEMORY: Final = -1
"""In place of a disk's id: the extent for a real VM's saved state."""

MAX_TRANSFERS: Final = 16
"""How many requests a shell keeps outstanding on one disk. QEMU's NBD client has the same limit."""


class ReadDisk(Value):
    """Read `blocks` sectors from sector `lba` of the disk with this id. The reply is Transferred, or else Stopped."""

    ticket: int
    disk: int
    lba: int
    blocks: int


class WriteDisk(Value):
    """Write whole sectors at sector `lba` of the disk with this id. The reply is Transferred, or else Stopped."""

    ticket: int
    disk: int
    lba: int
    data: bytes


class PathAllowed(Value):
    """The instance may use a path to a LUN, or must stop using it."""

    lun: LunId
    path: PathName
    allowed: bool = True


class Transferred(Value):
    """The reply to ReadDisk, with the sectors, or to WriteDisk, with no data. A write is now durable and final.

    `data` is None if the request was invalid. Trouble with the array is never reported here.
    """

    ticket: int
    data: bytes | None


class DrivesChanged(Value):
    """A disk was attached, detached or grown. `drives` has each disk's id and sectors, in the guest's order."""

    drives: tuple[tuple[int, int], ...]


class Frozen(Value):
    """The guest has lost a disk and is Paused-Critical until Thawed or Stopped."""

    reason: str


class Thawed(Value):
    """The disks are responding again and the guest has resumed."""


DiskEffect: TypeAlias = SubmitScsi | SetTimer | CancelTimer | Transferred | DrivesChanged | Frozen | Thawed | DiskNews
Emit: TypeAlias = Callable[[DiskEffect], None]
