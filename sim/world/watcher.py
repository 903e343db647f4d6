"""What a world tells whoever watches it: everything that an invariant may be about.

A `Watcher` alone does nothing with it; `sim.judge` extends it. Nothing in a world depends on what a watcher makes of
it.
"""

from __future__ import annotations

from mmap import mmap
from typing import TYPE_CHECKING

from model.cluster.vocabulary import Generation, LunId
from model.history.facts import Fact
from node.core.interface.effects import CallResource, Save, Send, StartVm
from node.core.node import NodeCore
from node.core.raft.log import Quorums
from san.core.interface import JournalEntry

if TYPE_CHECKING:
    from .machine import Machine
    from .vm import SimGuest


class Broken(AssertionError):
    """An invariant does not hold."""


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

    def vm_started(self, machine: Machine, start: StartVm) -> None:
        """A VM boots."""

    def vm_paused(self, sim: SimGuest) -> None:
        """A VM is paused for its migration."""

    def vm_continued(self, group: str, generation: Generation) -> None:
        """A paused VM goes on where it was."""

    def resource_called(self, machine: Machine, call: CallResource) -> None:
        """A node calls an entry point of a resource."""

    def saved(self, machine: Machine, save: Save) -> None:
        """A node's disk changed."""

    def said(self, machine: Machine, send: Send) -> None:
        """A node says something to a peer."""

    def published(self, machine: Machine, term: int) -> None:
        """A node publishes a heartbeat of a term."""

    def started(self, machine: Machine) -> None:
        """A new life of a node's service begins."""

    def after(self, machine: Machine, core: NodeCore, votes: Quorums) -> None:
        """A node has applied entries. `votes`: in force when the event came."""

    def fact(self, fact: Fact) -> None:
        """A core recorded a fact."""
