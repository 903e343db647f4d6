"""Answers the client check (`model.status.served`), which shows that a guest can use its disk.

A check waits for every command that the guest had begun before it arrived, and then reads one block of each disk.
The reads show that an idle guest reaches its disks. The wait shows that writes complete too, without writing.

A check never changes the VM. If its read fails for good, the check is refused, and the VM keeps running.
"""

from collections.abc import Callable
from typing import Final

from model.cluster.vocabulary import US_PER_S, Instant
from model.status.served import CHECK_TIMEOUT_US
from model.storage.scsi import Read
from node.core.disk.channel import Channel, ChannelCommand
from node.core.disk.disk_set import DiskSet

from .interface import Checked, Refuse, VmEffect

MAX_CHECKS: Final = 256
"""The maximum number of queued checks, equal to the connection limit of a VM's service."""


class DiskChecks:
    """A guest's unanswered checks. Those that are waiting when a read begins share that read."""

    def __init__(self, channel: Channel, disks: DiskSet, emit: Callable[[VmEffect], None]) -> None:
        self._channel = channel
        self._disks = disks
        self._emit = emit
        self.waiting: dict[int, Instant] = {}  # by ticket, the time of arrival
        self._reading: list[int] = []
        self._reads = 0  # outstanding

    def take(self, ticket: int) -> None:
        """Queue a check, or refuse it at once if the disk is already known to be too slow."""
        now = self._channel.now
        oldest = self._channel.oldest_command()
        if oldest is not None and now - oldest > CHECK_TIMEOUT_US:
            reason = f"a request has been waiting for its disk for {(now - oldest) // US_PER_S} s"
            self._emit(Refuse(ticket, "disk", reason))
        elif len(self.waiting) >= MAX_CHECKS:
            self._emit(Refuse(ticket, "busy", f"{MAX_CHECKS} checks are already waiting for its disk"))
        else:
            self.waiting[ticket] = now

    def advance(self) -> None:
        """Begin the reads for the checks that no earlier command holds up."""
        disks = self._disks.by_id.values()
        if self._reads or any(disk.held for disk in disks):
            return
        oldest = self._channel.oldest_command()
        for ticket, arrived_at in list(self.waiting.items()):
            if oldest is None or arrived_at < oldest:
                del self.waiting[ticket]
                self._reading.append(ticket)
        if not self._reading:
            return
        self._reads = len(disks)
        for disk in disks:
            read = ChannelCommand(disk.tree.lun, Read(disk.tree.base.data, 1), self._succeeded)
            read.failed = self._failed
            self._channel.send(read)

    def drain(self) -> list[int]:
        """Forget the unanswered checks, and return their tickets."""
        tickets = [*self._reading, *self.waiting]
        self._reading.clear()
        self.waiting.clear()
        return tickets

    def _succeeded(self, _: bytes) -> None:
        self._reads -= 1
        if not self._reads:
            for ticket in self._reading:
                self._emit(Checked(ticket))
            self._reading.clear()

    def _failed(self, why: str) -> None:
        self._reads -= 1
        for ticket in self.drain():
            self._emit(Refuse(ticket, "disk", why))
