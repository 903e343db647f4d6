"""What the parts of a world know of a node's process and of a VM, and what they tell whoever watches them.

A `Watcher` alone does nothing; `sim.checkers` extends it. Nothing in a world depends on what a watcher makes of it.
"""

from __future__ import annotations

from abc import abstractmethod
from mmap import mmap

from model.cluster.properties import Timing
from model.cluster.vocabulary import Generation, Instant, LunId, NodeId, PathName
from model.cluster.votes import Quorums
from model.history.facts import Fact
from model.storage.scsi import Result
from node.core.guest.guest import Guest
from node.core.guest.interface import GuestEvent
from node.core.interface.effects import CallResource, Save, Send, StartVm
from node.core.interface.events import Event
from node.core.interface.saved_state import SavedState
from node.core.node import NodeCore
from san.core.interface import JournalEntry


class Broken(AssertionError):
    """An invariant does not hold."""


class Vm:
    """One generation of a VM, as paths and watchers know it. `vm.SimGuest` is one."""

    __slots__ = ()

    group: str
    generation: Generation
    guest: Guest

    @abstractmethod
    def deliver(self, event: GuestEvent) -> None:
        """Something happened to the guest."""


class NodeProcess:
    """A node's process and its disk, as wires and watchers know them. `machine.Machine` is one."""

    node: NodeId
    name: str
    timing: Timing
    core: NodeCore
    saved: SavedState
    alive: bool
    frozen: bool
    life: int
    started_at: int
    died_at: int
    forced_in: set[int]
    scsi_timeout_us: int
    batching: bool

    @abstractmethod
    def clock(self) -> Instant:
        """What its own monotonic clock says, in microseconds."""

    @abstractmethod
    def deliver(self, event: Event) -> None:
        """Something happened to the node."""

    @abstractmethod
    def path_changed(self, path: PathName, up: bool) -> None:
        """A path to the array has got a session, or lost it."""

    @abstractmethod
    def scsi_answered(self, life: int, owner: Vm | None, token: int, result: Result) -> None:
        """The answer to a command of that life: of a VM, or of the node itself (None)."""


class Watcher:
    """Is told all that happens in one world."""

    def journal(self, entry: JournalEntry) -> None:
        """The array executed or refused a command."""

    def powered_on(self) -> None:
        """The array is there again after a loss of power."""

    def written(self, lun: LunId, lba: int, data: bytes, medium: mmap) -> None:
        """Blocks are about to be written."""

    def tag_written(self, data: bytes) -> None:
        """A new version of the witness's file stands there."""

    def acknowledged(self, group: str, sequence: int, payload: bytes) -> None:
        """A client was told that its record is on the LUN."""

    def vm_started(self, machine: NodeProcess, start: StartVm) -> None:
        """A VM boots."""

    def vm_paused(self, sim: Vm) -> None:
        """A VM is paused for its migration."""

    def vm_continued(self, group: str, generation: Generation) -> None:
        """A paused VM goes on where it was."""

    def resource_called(self, machine: NodeProcess, call: CallResource, online: dict[str, Generation]) -> None:
        """A node calls an entry point of a resource. `online`: what of its group is online there."""

    def saved(self, machine: NodeProcess, save: Save) -> None:
        """A node's disk changed."""

    def said(self, machine: NodeProcess, send: Send) -> None:
        """A node says something to a peer."""

    def published(self, machine: NodeProcess, term: int) -> None:
        """A node publishes a heartbeat of a term."""

    def started(self, machine: NodeProcess) -> None:
        """A new life of a node's service begins."""

    def after(self, machine: NodeProcess, core: NodeCore, votes: Quorums) -> None:
        """A node has applied entries. `votes`: in force when the event came."""

    def fact(self, fact: Fact) -> None:
        """A core recorded a fact."""
