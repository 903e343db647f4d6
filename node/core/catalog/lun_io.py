"""Read a LUN's catalog, and commit a new one, as steps of the cluster service.

Every member may write to a volume, and a deposed writer's commands may arrive at any time. So each write is a COMPARE
AND WRITE:

1. Read the label, and then the spare half.
2. Raise the label's attempt. This shows that the half was spare when it was read, and voids any earlier attempt.
3. Replace what was read with blocks that are stamped with the attempt. Once a later attempt has written, this fails.
4. Commit in the label, unless a later attempt has begun.

After any failure, including a missing response, the writer starts again from the label.
"""

from typing import Any

from model.cluster.vocabulary import BLOCK_BYTES, HEADER_BLOCKS, LunId
from model.storage.catalog import Catalog, CatalogError, ListedDisk
from model.storage.catalog_format import LABEL_LBA, Label, decode_catalog, max_catalog_bytes, pack, stamped
from model.storage.scsi import MAX_COMPARE_BLOCKS, MAX_TRANSFER_BLOCKS, Command, CompareAndWrite, Read, Result, Status
from model.values import replace
from node.core.disk.extents import grow_lun, holds_data, lun_blocks, pieces
from node.core.disk.steps import DiskSteps, LunCommand
from node.core.interface.procedure import Paths, Steps, send_scsi


class CommandFailed(Exception):
    """A command was rejected or has no result. The caller may try again from the beginning."""

    def __init__(self, result: Result) -> None:
        super().__init__(str(result.sense or result.status.value))
        self.result = result


class LunIo:
    """One LUN, and the paths that may be used for it right now. Every method may raise CommandFailed."""

    def __init__(self, lun: LunId, paths: Paths) -> None:
        self.lun = lun
        self._paths = paths

    def send(self, command: Command) -> Steps[Any]:
        """Send a command, and return its payload."""
        paths = self._paths()
        if not paths:
            raise CommandFailed(Result(Status.UNKNOWN))
        (result,) = yield from send_scsi(paths[0], self.lun, command)
        if result.status is not Status.GOOD:
            raise CommandFailed(result)
        return result.payload

    def _run[T](self, steps: DiskSteps[T]) -> Steps[T]:
        payload = None
        while True:
            try:
                step = steps.send(payload)
            except StopIteration as end:
                result: T = end.value
                return result
            assert isinstance(step, LunCommand), "the steps on extents wait for nothing else"
            payload = yield from self.send(step.command)

    def capacity(self) -> Steps[int]:
        """Return the LUN's size in blocks."""
        return self._run(lun_blocks(self.lun))

    def read(self, first: int, count: int = 1) -> Steps[bytes]:
        """Return any number of blocks."""
        data = b""
        for piece in pieces([range(first, first + count)], MAX_TRANSFER_BLOCKS):
            data += yield from self.send(Read(piece.start, len(piece)))
        return data

    def require_blank(self, blocks: int | None = None) -> Steps[None]:
        """Raise CatalogError if a LUN without a label, or its first `blocks`, has anything but zeros.

        Raises CommandFailed if it has a label by now, so that the caller begins again.
        """
        capacity = yield from self.capacity()
        if (yield from self._run(holds_data(self.lun, range(capacity)[:blocks]))):
            if Label.decode((yield from self.read(LABEL_LBA))) is not None:  # a previous coordinator has written it
                raise CommandFailed(Result(Status.UNKNOWN))
            remedy = f"use another LUN, or remove it from the cluster and erase it with `hvc lun format {self.lun}`"
            raise CatalogError(f"holds data, but no catalog; {remedy}")

    def read_catalog(self, label: Label) -> Steps[Catalog]:
        """Return the catalog that a label names. Raises CatalogError."""
        blocks = yield from self.read(label.blocks.start, len(label.blocks))
        yield from self.require_label(label.encode())  # otherwise that half may have been reused
        return decode_catalog(label, blocks)

    def require_label(self, block: bytes) -> Steps[None]:
        """Raise CommandFailed if another writer has replaced the label."""
        if (yield from self.read(LABEL_LBA)) != block:
            raise CommandFailed(Result(Status.BUSY))

    def read_anchors(self, catalog: Catalog) -> Steps[dict[int, bytes]]:
        """Return the header at each entry's place, by its first block. The LUN grows only for a disk that is used."""
        capacity = yield from self.capacity()
        anchors = {entry.disk.anchor: bytes(HEADER_BLOCKS * BLOCK_BYTES) for entry in catalog.entries}
        for first in anchors:
            if first + HEADER_BLOCKS <= capacity:
                anchors[first] = yield from self.read(first, HEADER_BLOCKS)
        return anchors

    def swap(self, first: int, old: bytes, new: bytes) -> Steps[None]:
        """Write `new`, provided that its blocks still hold the start of `old`."""
        for piece in pieces([range(len(new) // BLOCK_BYTES)], MAX_COMPARE_BLOCKS):
            part = slice(piece.start * BLOCK_BYTES, piece.stop * BLOCK_BYTES)
            yield from self.send(CompareAndWrite(first + piece.start, old[part], new[part]))

    def commit(self, block: bytes, before: Label, after: Label, catalog: Catalog) -> Steps[None]:
        """Store a catalog. Raises CatalogError if it is too large.

        Args:
            block: What was read from LABEL_LBA.
            before: The label in that block, or the first label of a blank LUN.
            after: `before` with the changes that the commit makes, apart from those for the catalog.
            catalog: The new catalog.
        """
        packed = pack(catalog)
        if len(packed) > max_catalog_bytes(shared=after.shared):
            raise CatalogError("has no room in its catalog; remove checkpoints, or move VMs to another volume")
        begun = replace(before, attempt=before.attempt + 1)
        committed = replace(after, attempt=begun.attempt).committing(packed)
        spare = committed.blocks
        if after.shared:
            yield from self._run(grow_lun(self.lun, spare.stop))
        old = yield from self.read(spare.start, len(spare))
        yield from self.swap(LABEL_LBA, block, begun.encode())
        yield from self.swap(spare.start, old, stamped(packed, begun.attempt))
        yield from self.swap(LABEL_LBA, begun.encode(), committed.encode())


def listed_disks(catalog: Catalog, anchors: dict[int, bytes]) -> list[ListedDisk]:
    """Return each entry with what its anchor says."""
    return [ListedDisk.at(entry, anchors[entry.disk.anchor]) for entry in catalog.entries]
