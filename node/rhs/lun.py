"""The disk of a role as its services use it: blocks of a LUN, over the `iscsi://` address that their node lends them.

Calls block, and wait as a disk does: a command is repeated until the array has answered it, for PATIENCE_S. A service
that has lost its disk to another owner is told so at once, and for good.
"""

from __future__ import annotations

import os
import threading
import time
from typing import Final
from urllib.parse import urlsplit

from model.cluster.vocabulary import BLOCK_BYTES, LunId
from model.storage.scsi import MAX_TRANSFER_BLOCKS, Capacity, Command, Payload, Read, ReadCapacity, Status, Write
from node.array.blocking_session import CannotLogIn, DiskSession
from node.core.interface.procedure import should_retry
from node.iscsi.login import LoginOptions
from node.iscsi.login_proxy import FORBIDDEN

PATIENCE_S: Final = 30.0
"""An array that was killed is back within seconds; a VM waits as long for its disk."""
PAUSE_S: Final = 0.05


class DiskGone(OSError):
    """The disk cannot be used any more; the text says why."""


class Lun:
    """One LUN. Threads take turns."""

    def __init__(self, url: str) -> None:
        """`url`: iscsi://HOST:PORT/TARGET/LUN. Raises DiskGone."""
        where = urlsplit(url)
        target, _, lun = where.path.strip("/").rpartition("/")
        self._address = (where.hostname or "", where.port or 3260)
        self._lun = LunId(int(lun))
        # A port of its own: behind 0x80, the last bytes of a node's path are never zero.
        self._who = LoginOptions("iqn.2026-01.lab.hvcluster:role", target, b"\x80" + os.urandom(3) + b"\0\0")
        self._session: DiskSession | None = None
        self._lock = threading.Lock()
        self.lost = ""
        """Why the disk is gone for good; empty while it is not."""
        capacity = self._ask(ReadCapacity())
        assert isinstance(capacity, Capacity), "GOOD has its data"
        self.blocks = capacity.blocks

    def read(self, lba: int, blocks: int) -> bytes:
        """Read `blocks` blocks. Raises DiskGone."""
        parts = []
        for at in range(lba, lba + blocks, MAX_TRANSFER_BLOCKS):
            part = self._ask(Read(at, min(MAX_TRANSFER_BLOCKS, lba + blocks - at)))
            assert isinstance(part, bytes), "GOOD has its data"
            parts.append(part)
        return b"".join(parts)

    def write(self, lba: int, data: bytes | bytearray) -> None:
        """Write whole blocks, which are on the medium afterwards. After DiskGone they may be there or not."""
        most = MAX_TRANSFER_BLOCKS * BLOCK_BYTES
        for at in range(0, len(data), most):
            self._ask(Write(lba + at // BLOCK_BYTES, bytes(data[at : at + most])))

    def close(self) -> None:
        """Use it no more, from this moment on; nobody waits for an answer that is still to come."""
        self.lost = self.lost or "it was closed"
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

    def _ask(self, command: Command) -> Payload:
        with self._lock:
            end = time.monotonic() + PATIENCE_S
            why = ""
            while time.monotonic() < end:
                if self.lost:
                    self._drop()
                    raise DiskGone(self.lost)
                try:
                    if self._session is None:
                        self._session = DiskSession(self._address, self._who)
                        continue  # that may have taken long: look at `lost` and the time again
                except CannotLogIn as error:
                    if error.status == FORBIDDEN:
                        self.lost = "the disk has another owner, who lets nobody in"
                    why = str(error)
                    time.sleep(PAUSE_S)
                    continue
                result = self._session.ask(self._lun, command)
                if result.status is Status.GOOD:
                    return result.payload
                why = str(result.sense or result.status.value)
                if result.status is Status.RESERVATION_CONFLICT:
                    self.lost = "the disk has another owner: a write was refused"
                elif result.status is Status.UNKNOWN:
                    self._drop()  # the next login takes its place, so nothing of it is executed later
                elif result.status is Status.BUSY:
                    time.sleep(PAUSE_S)
                elif not should_retry(result):
                    raise self._gone(f"the array refuses: {why}")
            raise self._gone(f"the disk has not answered for {PATIENCE_S:g} s: {why}")

    def _gone(self, why: str) -> DiskGone:
        """It is lost for good; the first reason counts."""
        self.lost = self.lost or why
        return DiskGone(self.lost)
