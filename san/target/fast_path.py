"""Executes plain reads and writes directly, under a permit from the array's state machine (core).

A fast path is invalid once its `revision` differs from the core's, and the caller must then request a new one. As on
the normal path, writes are durable after the target's next `commit`.
"""

from typing import Final

from model.cluster.vocabulary import BLOCK_BYTES, Instant, LunId
from model.storage.scsi import Status
from san.core.array import Array
from san.core.interface import (
    JournalEntry,
)
from san.core.io_permits import IoPermit

from .backing_store import Media
from .command_journal import CommandJournal, RowTemplate
from .counters import Counters

_WRITE: Final = "WRITE"


class FastPath:
    """Direct I/O for one nexus on one LUN. `reads`, `writes`, `blocks` and `max_blocks` come from the permit."""

    def __init__(
        self, core: Array, permit: IoPermit, lun: LunId, media: Media, journal: CommandJournal, tally: Counters
    ) -> None:
        self.core = core
        self.revision = core.revision
        self.reads = permit.reads
        self.writes = permit.writes
        self.blocks = permit.blocks
        self.max_blocks = permit.max_blocks
        self._tally = tally
        self._lun = lun
        self._media = media
        self._file = media.file(lun)
        self._journal = journal
        self._template: RowTemplate = journal.template(
            JournalEntry(Instant(0), permit.nexus, lun, _WRITE, Status.GOOD, None, permit.key)
        )

    def read(self, lba: int, size: int) -> bytes | None:
        """Read `size` bytes at `lba`. Return None after a read error."""
        try:
            data = self._file.read(lba * BLOCK_BYTES, size)
        except OSError:
            return None
        if len(data) != size:
            return None
        self._tally.reads += 1
        self._tally.read_bytes += size
        return data

    def write(self, lba: int, blocks: int, data: memoryview) -> None:
        """Write whole blocks. Raises OSError if the backing store fails."""
        self._media.write(self._lun, lba, data, False)
        self._journal.write(self._template, lba, blocks)
        self._tally.writes += 1
        self._tally.written_bytes += len(data)
