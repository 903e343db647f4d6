"""The events that a guest receives and the effects that it asks its host to perform.

SubmitScsi, SetTimer, CancelTimer, ScsiCompleted, TimerFired and PathChanged are shared with the node core. Timer names
and tokens are local to a guest; the host tracks them separately for each guest.
"""

from typing import TypeAlias

from model.cluster.vocabulary import FencingToken
from model.storage.journal import Record
from model.values import Value
from node.core.disk.interface import DiskEffect, PathAllowed, ReadDisk, WriteDisk
from node.core.interface.disk_tasks import DiskInstruction
from node.core.interface.events import PathChanged, ScsiCompleted, TimerFired
from node.core.interface.messages import MemoryImage


class Boot(Value):
    """Power on. This is always the first event, and occurs only once."""


class Append(Value):
    """A client's request to append a record. The guest sends exactly one Acknowledge or Refuse with its ticket."""

    ticket: int
    payload: bytes


class Fetch(Value):
    """A request for up to `limit` records (at most MAX_FETCH) from `first` on. The reply is Fetched or Refuse."""

    ticket: int
    first: int
    limit: int


class Check(Value):
    """A client check: a request that needs the disk, but changes nothing. The reply is Checked or Refuse."""

    ticket: int


class ShutDown(Value):
    """Finish the accepted appends, refuse new ones, then stop with cause "shutdown".

    If `forced`, only the outstanding write is finished, and queued appends are refused.
    """

    reason: str
    forced: bool = False


class SaveState(Value):
    """Finish the outstanding write, save the memory to disk (taking `lasts_us`), then stop with cause "saved"."""

    reason: str
    lasts_us: int


class PowerOff(Value):
    """Stop immediately. `cause` is "terminated", "crashed", or "moved" if the VM continues on another node."""

    reason: str
    cause: str = "terminated"


class PauseForMigration(Value):
    """Hold new requests, and report Paused with the same `move` number once the outstanding write has finished."""

    move: int


class Continue(Value):
    """Resume after a Pause and process the queued requests."""


class Suspend(Value):
    """Hold new requests because the VM's volume is full, or process them again if `suspended` is False."""

    suspended: bool


class SetDiskTimeouts(Value):
    """Change the timeouts that `VmCore` was created with. A command that is already failing keeps its deadline."""

    disk_timeout_us: int
    freeze_us: int


class MemorySaved(Value):
    """The reply to SaveMemory: the first `length` bytes of MEMORY are written, and the guest will not run again."""

    length: int


class Break(Value):
    """Damage the VM permanently. The damage takes effect once it is on disk. Ignored unless the VM is online."""

    damage: int


VmEvent: TypeAlias = (
    Boot
    | Append
    | Fetch
    | Check
    | ReadDisk
    | WriteDisk
    | ShutDown
    | SaveState
    | PowerOff
    | PauseForMigration
    | Continue
    | MemorySaved
    | DiskInstruction
    | PathAllowed
    | Suspend
    | SetDiskTimeouts
    | Break
    | ScsiCompleted
    | TimerFired
    | PathChanged
)


class VmOnline(Value):
    """The guest has opened its disks and is serving clients. Sent at most once.

    `resumed` means that it continued from migrated memory, and `restored` that it continued from a saved state.
    Otherwise it booted. A real VM that is restored reads its state from the first `saved_bytes` of MEMORY.
    """

    fencing_token: FencingToken
    resumed: bool = False
    restored: bool = False
    saved_bytes: int = 0


class SaveMemory(Value):
    """Stop a real VM's guest and write its state, at most `max_bytes`, to MEMORY. Then send MemorySaved or PowerOff."""

    max_bytes: int


class Paused(Value):
    """The guest has no outstanding write and starts none until Continue. Not sent if Continue arrives first."""

    move: int
    image: MemoryImage


class Stopped(Value):
    """The guest is off. Sent exactly once, and only refusals may follow. For `cause`, see VmStopped."""

    cause: str
    reason: str


class Acknowledge(Value):
    """An appended record is durable and has this sequence number."""

    ticket: int
    sequence: int


class Fetched(Value):
    """The records for a Fetch, freshly read from the LUN. Empty past the end of the journal."""

    ticket: int
    records: tuple[Record, ...]


class Checked(Value):
    """The reply to Check: the guest has just used its disk."""

    ticket: int


class Refuse(Value):
    """An Append, Fetch or Check failed. `code` is one of:

    - size: the payload is empty or too large, or the sequence number is below 1
    - busy: too many requests are queued
    - full: the journal is full
    - booting, stopping, stopped: the VM is not online
    - application: the application has failed
    - virus: the VM is infected and gives wrong replies
    - disk: a Check found that the disk is too slow or unusable
    - damaged: the block that was read is not the requested record
    - moved: the VM has migrated, and the request was never started here
    - unknown: the VM stopped during the write. Only in this case may the record be on the LUN.
    """

    ticket: int
    code: str
    reason: str


class Damaged(Value):
    """The damage recorded on the VM's disk. Sent when a damaged VM comes online, and whenever the damage changes."""

    damage: int


class Infects(Value):
    """An infected VM contacts another VM on its network. `number` counts this instance's attempts from 0."""

    number: int


VmEffect: TypeAlias = (
    DiskEffect | SaveMemory | VmOnline | Paused | Stopped | Acknowledge | Fetched | Checked | Refuse | Damaged | Infects
)
