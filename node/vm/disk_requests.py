"""The reads and writes that a VM's shell has passed to its core."""

import asyncio
from collections.abc import Callable
from typing import TypeAlias

from node.core.disk.interface import ReadDisk, Transferred, WriteDisk

OnTransferred: TypeAlias = Callable[[bytes | None], None]
"""Receives the sectors of a read, no bytes for a write, or None if the request was invalid or the VM has stopped."""


class DiskRequests:
    """Numbers the requests to all disks of one VM instance, and routes the replies."""

    def __init__(self, submit: Callable[[ReadDisk | WriteDisk], None]) -> None:
        self._submit = submit
        self._ticket = 0
        self._outstanding: dict[int, OnTransferred] = {}
        self._on_idle: Callable[[], None] | None = None

    @property
    def busy(self) -> bool:
        """Whether a request is waiting for the array."""
        return bool(self._outstanding)

    def start_read(self, disk: int, lba: int, blocks: int, done: OnTransferred) -> None:
        """Read sectors of the disk with this id."""
        self._ticket += 1
        self._outstanding[self._ticket] = done
        self._submit(ReadDisk(self._ticket, disk, lba, blocks))

    def start_write(self, disk: int, lba: int, data: bytes, done: OnTransferred) -> None:
        """Write whole sectors durably."""
        self._ticket += 1
        self._outstanding[self._ticket] = done
        self._submit(WriteDisk(self._ticket, disk, lba, data))

    async def read(self, disk: int, lba: int, blocks: int) -> bytes | None:
        """Return the result of `start_read`."""
        reply: asyncio.Future[bytes | None] = asyncio.get_running_loop().create_future()
        self.start_read(disk, lba, blocks, reply.set_result)
        return await asyncio.shield(reply)

    async def write(self, disk: int, lba: int, data: bytes) -> bytes | None:
        """Return the result of `start_write`."""
        reply: asyncio.Future[bytes | None] = asyncio.get_running_loop().create_future()
        self.start_write(disk, lba, data, reply.set_result)
        return await asyncio.shield(reply)

    def when_idle(self, callback: Callable[[], None]) -> None:
        """Call `callback` as soon as no request is outstanding. It replaces any callback that still waits."""
        if self._outstanding:
            self._on_idle = callback
        else:
            self._on_idle = None
            callback()

    def complete(self, reply: Transferred) -> None:
        """Pass on the core's reply, unless `fail_all` has come first."""
        done = self._outstanding.pop(reply.ticket, None)
        if done is not None:
            done(reply.data)
        if self._on_idle is not None:
            self.when_idle(self._on_idle)

    def fail_all(self) -> None:
        """End the outstanding requests, because the VM has stopped. A write may or may not be on the disk."""
        self._on_idle = None
        for ticket in tuple(self._outstanding):
            self.complete(Transferred(ticket, None))
