"""Block access to a role's disk, through the `iscsi://` URL that the node exports.

All calls are blocking. A command is retried for up to DISK_TIMEOUT_S until the array responds. If another node takes
the disk, calls fail immediately and permanently.
"""

import os
import threading
import time
from functools import cached_property
from typing import Final
from urllib.parse import urlsplit

from model.cluster.vocabulary import BLOCK_BYTES, LunId
from model.storage.scsi import MAX_TRANSFER_BLOCKS, Capacity, Command, Payload, Read, ReadCapacity, Status, Write
from node.array.blocking_session import CannotLogIn, DiskSession
from node.core.interface.procedure import should_retry
from node.iscsi.login import LoginOptions
from node.iscsi.login_proxy import FORBIDDEN

DISK_TIMEOUT_S: Final = 60.0
"""How long to retry a command; the same as a VM's disk timeout. A killed array restarts within seconds."""
RETRY_DELAY_S: Final = 0.05


class DiskGone(OSError):
    """The disk is permanently unusable."""


class LunDevice:
    """One LUN. A lock serializes access from multiple threads."""

    def __init__(self, url: str) -> None:
        """`url` is iscsi://HOST:PORT/TARGET/LUN. The first command connects, so that `close` can abort that too."""
        where = urlsplit(url)
        target, _, lun = where.path.strip("/").rpartition("/")
        self._address = (where.hostname or "", where.port or 3260)
        self._lun = LunId(int(lun))
        # Use a distinct initiator port. The ISIDs of a node's own paths never both start with 0x80 and end in zeros.
        self._login = LoginOptions("iqn.2026-01.lab.hvcluster:role", target, b"\x80" + os.urandom(3) + b"\0\0")
        self._session: DiskSession | None = None
        self._lock = threading.Lock()
        self.lost = ""
        """Why the disk is unusable; empty while it is usable."""

    @cached_property
    def blocks(self) -> int:
        """The capacity. Raises DiskGone."""
        capacity = self._execute(ReadCapacity())
        assert isinstance(capacity, Capacity), "READ CAPACITY returned GOOD without data"
        return capacity.blocks

    def read(self, lba: int, blocks: int) -> bytes:
        """Read `blocks` blocks. Raises DiskGone."""
        parts = []
        for at in range(lba, lba + blocks, MAX_TRANSFER_BLOCKS):
            part = self._execute(Read(at, min(MAX_TRANSFER_BLOCKS, lba + blocks - at)))
            assert isinstance(part, bytes), "READ returned GOOD without data"
            parts.append(part)
        return b"".join(parts)

    def write(self, lba: int, data: bytes | bytearray) -> None:
        """Write whole blocks durably. If DiskGone is raised, they may or may not have been written."""
        max_bytes = MAX_TRANSFER_BLOCKS * BLOCK_BYTES
        for at in range(0, len(data), max_bytes):
            self._execute(Write(lba + at // BLOCK_BYTES, bytes(data[at : at + max_bytes])))

    def close(self) -> None:
        """Close the LUN immediately, aborting any pending command."""
        self.lost = self.lost or "the disk was closed"
        session = self._session
        if self._lock.acquire(blocking=False):
            try:
                self._drop()
            finally:
                self._lock.release()
        elif session is not None:
            session.abort()

    def _drop(self) -> None:
        session, self._session = self._session, None
        if session is not None:
            session.close()

    def _execute(self, command: Command) -> Payload:
        with self._lock:
            end = time.monotonic() + DISK_TIMEOUT_S
            reason = ""
            while time.monotonic() < end:
                if self.lost:
                    self._drop()
                    raise DiskGone(self.lost)
                try:
                    if self._session is None:
                        self._session = DiskSession(self._address, self._login)
                        continue  # the login may have been slow: check `lost` and the deadline again
                except CannotLogIn as error:
                    if error.status == FORBIDDEN:
                        self.lost = "the disk has another owner: the login was refused"
                    reason = str(error)
                    time.sleep(RETRY_DELAY_S)
                    continue
                result = self._session.execute(self._lun, command)
                if result.status is Status.GOOD:
                    return result.payload
                reason = str(result.sense or result.status.value)
                if result.status is Status.RESERVATION_CONFLICT:
                    self.lost = "the disk has another owner: a write was refused"
                elif result.status is Status.UNKNOWN:
                    self._drop()  # the next login replaces the session, so its commands cannot execute later
                elif result.status is Status.BUSY:
                    time.sleep(RETRY_DELAY_S)
                elif not should_retry(result):
                    raise self._mark_lost(f"the array rejected a command: {reason}")
            raise self._mark_lost(f"the disk has not responded for {DISK_TIMEOUT_S:g} s: {reason}")

    def _mark_lost(self, reason: str) -> DiskGone:
        """Mark the disk as lost, keeping the first reason, and return the exception to raise."""
        self.lost = self.lost or reason
        return DiskGone(self.lost)
