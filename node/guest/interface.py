"""What the VMs of a node are given: where they run, their clock, a way to the array, and whom they tell.

A listener is called in the middle of other work, so it must do no more than put an event into the node's inbox.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from typing import Protocol

from model.cluster.vocabulary import Generation, Instant, LunId, NodeId, PathName
from model.storage.scsi import Command, Result
from node.core.guest.interface import Damaged, Infects
from node.core.interface.messages import GuestImage

from .http import GuestService


class Submit(Protocol):
    """Sends one SCSI command down a path and calls `answer` exactly once, with UNKNOWN when no answer came."""

    def __call__(self, path: PathName, lun: LunId, command: Command, answer: Callable[[Result], None], /) -> None: ...


class OnStarted(Protocol):
    """The VM is online and serves at `address` (host:port)."""

    def __call__(self, group: str, generation: Generation, address: str, /) -> None: ...


class OnFrozen(Protocol):
    """The VM is frozen, for `reason` (its disk does not answer), or goes on (None)."""

    def __call__(self, group: str, generation: Generation, reason: str | None, /) -> None: ...


class OnPaused(Protocol):
    """The VM is paused for that move, and this is its memory."""

    def __call__(self, group: str, generation: Generation, move: int, image: GuestImage, /) -> None: ...


def nobody(group: str, generation: Generation, move: int, image: GuestImage, /) -> None:
    """The `OnPaused` of a host that migrates no VMs."""


class OnStopped(Protocol):
    """The VM is off; `cause` as in VmStopped."""

    def __call__(self, group: str, generation: Generation, cause: str, reason: str, /) -> None: ...


@dataclass(frozen=True, slots=True)
class Placement:
    """Where VMs run: the node, the address their services listen at, and the host name told to clients."""

    node: NodeId
    node_name: str
    bind_host: str = "127.0.0.1"
    advertise_host: str = ""  # empty: bind_host


def now_us() -> Instant:
    """The monotonic clock in microseconds."""
    return Instant(time.monotonic_ns() // 1000)


class MachineHost(Protocol):
    """What a VM asks of the host that runs it, and tells it."""

    on_paused: OnPaused
    on_ill: Callable[[str, Generation, Damaged | Infects], None]
    unplugged: frozenset[str]

    def submit(self, path: PathName, lun: LunId, command: Command, answer: Callable[[Result], None]) -> None:
        """Pass a guest's command on to the array."""

    def came_online(self, group: str, generation: Generation, address: str) -> None:
        """The VM serves at `address`."""

    def frozen(self, group: str, generation: Generation, reason: str | None) -> None:
        """The VM is frozen, or goes on (None)."""

    async def linger(self, group: str, generation: Generation, service: GuestService) -> None:
        """Keep the service of a VM that has moved, for those who still ask here."""

    def went_off(self, group: str, generation: Generation, cause: str, reason: str) -> None:
        """The VM is off for good."""

    def keep(self, work: Coroutine[None, None, None], name: str) -> None:
        """Run a task of the VM; the host waits for it when it ends."""
