"""Base classes shared by the parts of a simulated world, and the observer interface that the checkers implement.

Nothing in a world depends on what its `Watcher` does.
"""

from abc import abstractmethod
from typing import NamedTuple

from model.cluster.definition import WitnessResource
from model.cluster.properties import Timing
from model.cluster.vocabulary import FencingToken, Instant, LunId, NodeId, PathName
from model.cluster.votes import Quorums
from model.history.facts import Fact
from model.storage.scsi import Result
from node.core.disk.interface import ReadDisk, WriteDisk
from node.core.interface.disk_tasks import DiskInstruction, NewLeaves
from node.core.interface.effects import CallResource, Reply, Save, Send, StartVm
from node.core.interface.events import Event
from node.core.interface.messages import Heartbeat
from node.core.interface.saved_state import SavedState
from node.core.node import NodeCore
from node.core.vm.interface import VmEvent
from node.core.vm.vm_core import VmCore
from san.core.interface import JournalEntry

from .medium import SparseMedium


class InvariantViolation(AssertionError):
    """An invariant checker found a violation."""


class VmInstance:
    """One instance of a VM, as seen by paths and watchers. Implemented by `vm.SimulatedVm`."""

    group: str
    fencing_token: FencingToken
    node: NodeId
    start: StartVm
    core: VmCore

    @abstractmethod
    def deliver(self, event: VmEvent) -> None:
        """Deliver an event to the guest."""


class MediumChange(NamedTuple):
    """A write or an unmap that the array has executed.

    `before` has the previous contents of the blocks that changed, by LBA. `sender` is None unless a VM sent it.
    """

    lun: LunId
    blocks: range
    before: dict[int, bytes]
    sender: VmInstance | None


class NodeProcess:
    """A node's process and store, as seen by links and watchers. Implemented by `machine.Machine`."""

    node: NodeId
    name: str
    timing: Timing
    past_timings: list[tuple[int, Timing]]  # each with the time at which it ended
    core: NodeCore
    saved: SavedState
    alive: bool
    frozen: bool
    run_id: int
    started_at: int
    died_at: int
    forced_in: set[int]
    batching: bool
    array_answered_at: int = 0
    """When the node last got a result on a direct path."""
    redirected_answer_at: int = 0
    """When the node last got a result through another node."""
    array_lost_at: int | None = None
    """When the node lost its last direct session, unless it has had a result since."""

    @abstractmethod
    def clock(self) -> Instant:
        """Return the node's monotonic time in microseconds."""

    @abstractmethod
    def deliver(self, event: Event) -> None:
        """Deliver an event to the node."""

    @abstractmethod
    def path_changed(self, path: PathName, up: bool) -> None:
        """Report that a path to the array gained or lost its session."""

    @abstractmethod
    def scsi_completed(self, run_id: int, owner: VmInstance | None, token: int, result: Result) -> None:
        """Deliver a command's result to a VM, or to the node if `owner` is None. Do nothing if `run_id` is outdated."""


class WorldListener:
    """Learns what a history needs to know of a world, apart from the checkers. By default, every hook does nothing."""

    def journal(self, entry: JournalEntry) -> None:
        """Called when the array executes or rejects a command."""

    def restoring(self, machine: NodeProcess, vm: VmInstance, restore: NewLeaves) -> None:
        """Called before an instance restores a checkpoint, which an earlier instance may have done already."""

    def layout_changed(self) -> None:
        """Called when the groups, volumes or witness of the world's `definition` have changed."""


class ClientListener:
    """Learns what the clients of a world send and get. By default, every hook does nothing."""

    def sent(self, ticket: int, name: str, payload: bytes, receiver: VmInstance | None, *, is_stale: bool) -> None:
        """Called before a request leaves for `receiver`. If `is_stale`, it goes to the VM's previous host."""

    def not_sent(self, name: str) -> None:
        """Called when a client has no address for its VM."""

    def succeeded(self, ticket: int, sequence: int) -> None:
        """Called when a request is acknowledged. `sequence` is 0 for a real VM."""

    def failed(self, ticket: int, error: str) -> None:
        """Called when a request is refused, or does not reach its VM."""


class Watcher:
    """Observes everything that happens in a world. By default, every hook does nothing."""

    def journal(self, entry: JournalEntry) -> None:
        """Called when the array executes or rejects a command."""

    def powered_on(self) -> None:
        """Called when the array restarts."""

    def written(self, lun: LunId, lba: int, data: bytes, medium: SparseMedium) -> None:
        """Called before blocks are written."""

    def changed(self, change: MediumChange) -> None:
        """Called after blocks are written or deallocated."""

    def lost_cache(self) -> None:
        """Called when a power loss has undone some unflushed writes."""

    def tag_written(self, witness: WitnessResource, data: bytes) -> None:
        """Called when the witness file has a new version."""

    def acknowledged(self, sim: VmInstance, sequence: int, payload: bytes) -> None:
        """Called when a record is acknowledged to a client."""

    def write_requested(self, sim: VmInstance, request: WriteDisk) -> None:
        """Called when a guest sends a write to one of its disks."""

    def transferred(self, sim: VmInstance, request: ReadDisk | WriteDisk, data: bytes | None) -> None:
        """Called when a guest gets the reply to a read or a write."""

    def vm_started(self, machine: NodeProcess, sim: VmInstance) -> None:
        """Called before an instance opens its disks."""

    def vm_online(self, sim: VmInstance, memory: bytes | None) -> None:
        """Called when a guest begins to run. `memory` is the saved state that a real VM has read, if any."""

    def disks_instructed(self, machine: NodeProcess, sim: VmInstance, instruction: DiskInstruction) -> None:
        """Called when the cluster service gives an instruction to a VM's disk layer."""

    def vm_paused(self, sim: VmInstance) -> None:
        """Called when a VM pauses for live migration."""

    def vm_continued(self, group: str, fencing_token: FencingToken) -> None:
        """Called when a paused VM resumes on the same host."""

    def resource_called(self, machine: NodeProcess, call: CallResource, online: dict[str, FencingToken]) -> None:
        """Called when a node calls a resource entry point. `online` lists the group's online resources on that node."""

    def saved(self, machine: NodeProcess, save: Save) -> None:
        """Called when a node saves state to its store."""

    def message_sent(self, machine: NodeProcess, send: Send) -> None:
        """Called when a node sends a message to a peer."""

    def published(self, machine: NodeProcess, beat: Heartbeat) -> None:
        """Called when a node publishes a heartbeat."""

    def started(self, machine: NodeProcess) -> None:
        """Called when a node's cluster service starts."""

    def entries_applied(self, machine: NodeProcess, core: NodeCore, votes: Quorums) -> None:
        """Called after a node applies entries. `votes` are the configurations in effect before the event."""

    def replied(self, machine: NodeProcess, reply: Reply) -> None:
        """Called when a node replies to an operator's request."""

    def layout_changed(self) -> None:
        """Called when the groups, volumes or witness of the world's `definition` have changed."""

    def fact(self, fact: Fact) -> None:
        """Called when a core records a fact."""
