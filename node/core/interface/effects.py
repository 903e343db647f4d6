"""Effects: the actions that a node core asks its driver to perform, in order.

`Save` is a barrier: it must be durable before any later effect leaves the process. Stores without a database of
their own use `saved_after` to apply a Save.
"""

from typing import Final, TypeAlias

from model.cluster.definition import Extent, WitnessResource
from model.cluster.networks import NetworkOrder
from model.cluster.resources import EntryPoint, ResourceDefinition
from model.cluster.vocabulary import NO_NODE, FencingToken, Incarnation, Instant, LunId, NodeId, PathName, StoreId
from model.history.facts import Fact
from model.storage.scsi import Command as ScsiCommand
from model.storage.witness_file import ShareRequest
from model.values import Value
from model.vms.real_machine import RealMachine

from .disk_tasks import DiskInstruction, FencedDisk, NewLeaves
from .messages import Entry, Heartbeat, MemoryImage, Message
from .saved_state import RaftSnapshot, SavedState


class Save(Value):
    """Persist changes atomically. None and () mean unchanged.

    The fields apply in this order: `snapshot` replaces the old snapshot and drops the entries it covers, `reset_log`
    drops all entries, `truncate_from` drops the entries from that index on, and `append` adds entries.
    """

    identity: tuple[StoreId, Incarnation] | None = None
    vote: tuple[int, NodeId] | None = None  # term, voted for
    snapshot: RaftSnapshot | None = None
    reset_log: bool = False
    truncate_from: int | None = None
    append: tuple[Entry, ...] = ()
    guarantee_us: int | None = None


class Publish(Value):
    """Publish a heartbeat on every bus but the `unused` ones, to one node or to all (NO_NODE)."""

    heartbeat: Heartbeat
    to: NodeId = NO_NODE
    unused: tuple[str, ...] = ()


class SetRoutes(Value):
    """Set the networks that calls to a peer may use, best first. A new incarnation begins without any."""

    peer: NodeId
    networks: NetworkOrder


class Send(Value):
    """Send a message to a peer on its best route. Without a route it is dropped; it may also be lost."""

    to: NodeId
    message: Message


class SetTimer(Value):
    """Schedule TimerFired(name) for time `at`, replacing any timer with the same name."""

    name: str
    at: Instant


class CancelTimer(Value):
    name: str


class SubmitScsi(Value):
    """Send a SCSI command on one path. Commands on a path stay in order. Completes with ScsiCompleted.

    If `login` is not 0 and the path has logged in again since, the command is not sent and completes as UNKNOWN.
    """

    token: int
    path: PathName
    lun: LunId
    command: ScsiCommand
    login: int = 0


class OpenRedirection(Value):
    """Log in to the array through another node, retrying until CloseRedirection. PathChanged reports the result."""

    path: PathName
    carrier: NodeId
    network: str


class CloseRedirection(Value):
    """Close a redirected path. Outstanding commands complete with status UNKNOWN."""

    path: PathName


class CallWitness(Value):
    """Read or write the file of a file share or cloud witness. Completes with WitnessReplied."""

    token: int
    request: ShareRequest
    witness: WitnessResource


class ProbePeer(Value):
    """Try to connect to a peer's port. Completes with PeerProbed."""

    node: NodeId


REAL_START_S: Final = 60
"""The real time that QEMU may need to start on a busy machine. The time scale does not shorten it."""
REAL_STATE_MB_PER_S: Final = 40
"""The lowest rate at which a real VM's memory is expected to be saved or restored, in real time."""


class StartVm(Value):
    """Open a VM's disks and boot it. Completes with VmStarted or VmStopped.

    Attributes:
        disks: The disks, in the guest's order.
        paths: The usable paths to each LUN, each with the number of the login during which the VM's key was verified.
            A path that has logged in again since then must not be used.
        image: Resume from this memory image instead of booting, if it matches the disk.
        restore_us: The time needed to read a saved state, if the disk has one. None discards that state.
        real: The hardware for QEMU, if the VM runs a real operating system.
        memory: The fenced extent for a real VM's saved state, if its first disk is on a volume.
        restore: The restore of a checkpoint, which every disk must have committed before the guest starts.
        boots: If False, the instance has no guest and never comes online. It only works on the disks until StopVm.
        group_key: The VM's `Role.key`, by which a client tells it from another VM of that name.
    """

    group: str
    fencing_token: FencingToken
    disks: tuple[FencedDisk, ...]
    boot_delay_us: int = 0
    paths: tuple[tuple[LunId, PathName, int], ...] = ()
    image: MemoryImage | None = None
    restore_us: int | None = 0
    real: RealMachine | None = None
    memory: Extent | None = None
    restore: NewLeaves | None = None
    boots: bool = True
    group_key: str = ""


class UsePath(Value):
    """Let a VM use another path to a LUN. Its key was verified as the newest during the path's login number `login`."""

    group: str
    fencing_token: FencingToken
    lun: LunId
    path: PathName
    login: int
    allowed: bool = True  # if False, the VM sends no more commands on the path


class StopVm(Value):
    """Stop a VM. Completes with VmStopped.

    Attributes:
        graceful: Let the guest finish its writes and shut down.
        moved: The paused VM resumes on another node; keep its pending requests for RedirectVm.
        saving_us: If nonzero, save the VM's memory to its disk, taking this many microseconds.
        forced: Reject the requests that are waiting in the VM.
    """

    group: str
    fencing_token: FencingToken
    graceful: bool
    reason: str
    moved: bool = False
    saving_us: int = 0
    forced: bool = False


class PauseVm(Value):
    """Pause a VM between two writes. Completes with VmPaused or VmStopped, unless ContinueVm comes first."""

    group: str
    fencing_token: FencingToken
    move: int


class ContinueVm(Value):
    """Resume a VM that is paused or pausing."""

    group: str
    fencing_token: FencingToken


class InstructDisks(Value):
    """Pass an instruction to a VM's core, if the VM is still there. Its replies arrive as VmDisksChanged."""

    group: str
    fencing_token: FencingToken
    instruction: DiskInstruction


class SuspendVm(Value):
    """Pause a VM because its volume is full, or resume it if `suspended` is False. Independent of PauseVm."""

    group: str
    fencing_token: FencingToken
    suspended: bool


class RedirectVm(Value):
    """Forward the pending requests of a migrated VM to its new `address`."""

    group: str
    fencing_token: FencingToken
    address: str


class SendMemory(Value):
    """Copy part of a running VM's memory to a peer. Completes with MemorySent.

    The copy takes the best route for live migration, and fails if that route goes down.
    A real VM is copied completely, regardless of `size`. From then on, whether the copy succeeds or not, its guest may
    be paused until ContinueVm.
    """

    token: int
    to: NodeId
    group: str
    size: int  # bytes
    fencing_token: FencingToken
    move: int


class CancelMemory(Value):
    """Abort the SendMemory with this token. It still completes with exactly one MemorySent."""

    token: int


class CheckVm(Value):
    """Check the health of a running VM. Completes with VmChecked, unless the VM stops first."""

    group: str
    fencing_token: FencingToken


class CallResource(Value):
    """Call a resource's entry point in the resource monitor. Completes with ResourceReplied, unless the monitor dies.

    TERMINATE preempts any call in progress, which then has no further effect.
    """

    token: int
    entry: EntryPoint
    group: str
    fencing_token: FencingToken
    resource: ResourceDefinition
    group_key: str = ""


class RestartMonitor(Value):
    """Kill the resource monitor and everything it hosts, then start a new one. Completes with MonitorDied."""

    reason: str


class Announce(Value):
    """Notify observers that this node now serves the group's VM with this fencing token."""

    group: str
    fencing_token: FencingToken


class RecordFact(Value):
    """Write a fact to the node's log."""

    fact: Fact


class Reply(Value):
    """Reply to an operator's request. The fields after `ticket` are those of an `Outcome`."""

    ticket: int
    ok: bool
    code: str
    text: str
    remedy: str = ""
    notes: tuple[str, ...] = ()
    subject: str = ""


class RestartService(Value):
    """Kill all VMs, discard unsaved state and start a new core. Always the last effect."""

    reason: str


class EndProcess(Value):
    """Exit with code 0 after leaving the cluster gracefully. Always the last effect."""


Effect: TypeAlias = (
    Save
    | Publish
    | SetRoutes
    | Send
    | SetTimer
    | CancelTimer
    | SubmitScsi
    | OpenRedirection
    | CloseRedirection
    | CallWitness
    | ProbePeer
    | StartVm
    | StopVm
    | PauseVm
    | ContinueVm
    | SuspendVm
    | InstructDisks
    | RedirectVm
    | SendMemory
    | CancelMemory
    | UsePath
    | CheckVm
    | CallResource
    | RestartMonitor
    | Announce
    | RecordFact
    | Reply
    | RestartService
    | EndProcess
)


def saved_after(saved: SavedState, save: Save) -> SavedState:
    """Return the saved state that results from applying `save` to `saved`."""
    store, incarnation = save.identity or (saved.store, saved.incarnation)
    term, voted_for = save.vote or (saved.term, saved.voted_for)
    snapshot, entries = saved.snapshot, saved.entries
    if save.snapshot is not None:
        snapshot = save.snapshot
        entries = tuple(entry for entry in entries if entry.index > snapshot.index)
    if save.reset_log:
        entries = ()
    if save.truncate_from is not None:
        entries = tuple(entry for entry in entries if entry.index < save.truncate_from)
    guarantee_us = saved.guarantee_us if save.guarantee_us is None else save.guarantee_us
    return SavedState(store, incarnation, term, voted_for, snapshot, entries + save.append, guarantee_us)
