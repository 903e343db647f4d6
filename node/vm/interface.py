"""The interfaces between a VM and its host: placement, clock, SCSI access and callbacks.

Callbacks run in the middle of other work, so they must only queue an event for the node.
"""

import time
from collections.abc import Awaitable, Callable, Container, Coroutine
from dataclasses import dataclass
from typing import Protocol

from model.cluster.vocabulary import FencingToken, Instant, LunId, NodeId, PathName
from model.storage.scsi import Command, Result
from node.core.interface.disk_tasks import DiskNews
from node.core.interface.messages import MemoryImage
from node.core.vm.interface import Damaged, Infects

from .http import VmService


class SubmitCommand(Protocol):
    """Sends a SCSI command on a path and calls `callback` exactly once, with UNKNOWN if there is no response."""

    def __call__(self, path: PathName, lun: LunId, command: Command, callback: Callable[[Result], None], /) -> None: ...


class OnStarted(Protocol):
    """Called when the VM is online and serving at `address` (HOST:PORT)."""

    def __call__(self, group: str, fencing_token: FencingToken, address: str, /) -> None: ...


class OnFrozen(Protocol):
    """Called with a reason when the VM freezes because its disk is unresponsive, and with None when it thaws."""

    def __call__(self, group: str, fencing_token: FencingToken, reason: str | None, /) -> None: ...


class OnPaused(Protocol):
    """Called with the VM's memory image once it has paused for the given move."""

    def __call__(self, group: str, fencing_token: FencingToken, move: int, image: MemoryImage, /) -> None: ...


class OnStopped(Protocol):
    """Called when the VM is off. For `cause`, see VmStopped."""

    def __call__(self, group: str, fencing_token: FencingToken, cause: str, reason: str, /) -> None: ...


@dataclass(frozen=True, slots=True)
class VmEnvironment:
    """The node that runs the VMs, the host on which they listen, and the host advertised to clients."""

    node: NodeId
    node_name: str
    bind_host: str = "127.0.0.1"
    advertise_host: str = ""  # defaults to bind_host


def now_us() -> Instant:
    """Return the monotonic clock in microseconds."""
    return Instant(time.monotonic_ns() // 1000)


class MachineHost(Protocol):
    """The host, as a VM sees it."""

    on_paused: OnPaused
    on_damage: Callable[[str, FencingToken, Damaged | Infects], None]
    cross_network: Callable[[str, int, bool], Awaitable[bool]] | None
    on_disks: Callable[[str, FencingToken, DiskNews], None]
    submit: SubmitCommand
    unplugged: Container[str]
    syncs_time: Callable[[str], bool]

    def report_online(self, group: str, fencing_token: FencingToken, address: str) -> None:
        """Report that the VM is serving at `address`."""

    def report_frozen(self, group: str, fencing_token: FencingToken, reason: str | None) -> None:
        """Report that the VM has frozen, or thawed if `reason` is None."""

    async def linger(self, group: str, fencing_token: FencingToken, service: VmService) -> None:
        """Keep a migrated VM's service running, to forward late requests."""

    def report_stopped(self, group: str, fencing_token: FencingToken, cause: str, reason: str) -> None:
        """Report that this instance of the VM has stopped."""

    def spawn(self, work: Coroutine[None, None, None], name: str) -> None:
        """Run a background task for the VM. The host waits for it when closing."""
