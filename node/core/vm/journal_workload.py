"""The built-in guest: it appends its clients' records to a journal on the VM's first disk.

An append is acknowledged only once its write has completed. Permanent damage and the saved state are records too. Any
later record consumes or discards a saved state, so a VM is restored from it at most once.
"""

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Final

from model.cluster.vocabulary import FencingToken, Instant, NodeId
from model.storage.damage import Damage, describe_damage, names
from model.storage.journal import (
    MAX_GROUP,
    MAX_PAYLOAD_BYTES,
    JournalBroken,
    RecordKind,
    TailSearch,
    capacity,
    client_capacity,
    encode,
    genesis,
    lba_of,
    size_problem,
    superseded_reason,
)
from model.values import replace
from node.core.disk.disk_set import DiskSet
from node.core.disk.steps import DiskError, DiskSteps, reply_to
from node.core.interface.messages import MemoryImage, matches_journal, tail_range

from .interface import Acknowledge, Append, Refuse, VmEffect

MAX_WAITING: Final = 4096
"""The maximum number of queued appends: 64 full batches, or over six seconds of work at 100 ms per write."""

SAVE_RECORDS: Final = 2
"""The number of free records needed to save a VM: one for the saved state, and one for restoring it."""


class JournalWorkload:
    """The end of the journal, and the appends that wait for it. The `VmCore` decides when it may write."""

    def __init__(
        self,
        disks: DiskSet,
        emit: Callable[[VmEffect], None],
        vm: str,
        *,
        fencing_token: FencingToken,
        node: NodeId,
        written: Callable[[], None],
        max_blocks: int | None = None,
    ) -> None:
        """`written` is called after each write of `write_next`."""
        self._disks = disks
        self._emit = emit
        self._fencing_token = fencing_token
        self._node = node
        self._written = written
        self._max_blocks = max_blocks
        self._vm = vm
        self.tail = genesis(vm)
        """The durable end of the journal."""
        self._next_tail = self.tail  # including the records being written
        self.max_sequence = 0
        """The highest sequence number available to a client's record."""
        self._capacity = 0
        self._flight: list[int] = []  # tickets of the outstanding write, in record order
        self._waiting: deque[Append] = deque()
        self._breaks = 0  # damage to write with the next record

    @property
    def busy(self) -> bool:
        """Whether a write is outstanding."""
        return self._next_tail is not self.tail

    @property
    def damage(self) -> int:
        """The damage recorded on the disk, plus DISK_FULL if the journal has no room for a client's record."""
        return self.tail.damage | (int(Damage.DISK_FULL) if self.tail.sequence >= self.max_sequence else 0)

    @property
    def can_save(self) -> bool:
        """Whether the journal has room for a saved state."""
        return self._next_tail.sequence + SAVE_RECORDS <= self._capacity

    @property
    def vhd_blocks(self) -> int:
        """The size of the journal's part of the disk, plus the footer."""
        blocks = self._disks.first.tree.blocks
        return min(blocks, self._max_blocks or blocks) + 1

    def follow_size(self) -> None:
        """Use the whole disk, which may have grown."""
        self._capacity = capacity(self.vhd_blocks)
        self.max_sequence = client_capacity(self.vhd_blocks)

    def _read(self, lba: int, blocks: int) -> DiskSteps[bytes]:
        disk = self._disks.first
        return reply_to(partial(disk.read, lba, min(blocks, disk.tree.blocks - lba)))

    def resume_from(self, image: MemoryImage) -> DiskSteps[bool]:
        """Continue from migrated memory. Return False if the journal no longer ends where that memory expects."""
        if image.lun_blocks != self.vhd_blocks or not matches_journal(
            image, (yield from self._read(*tail_range(image)))
        ):
            return False
        self.tail = self._next_tail = image.tail
        return True

    def find_tail(self, now: Instant) -> DiskSteps[None]:
        """Find the end of the journal. Raises DiskError if the VM cannot boot from it."""
        if problem := size_problem(self.vhd_blocks):
            raise DiskError(problem)
        search = TailSearch(self._capacity, self._vm)
        data = yield from self._read(*search.next_read())
        while (found := search.feed(data)) is None:
            data = yield from self._read(*search.next_read())
        if isinstance(found, JournalBroken):
            raise DiskError(found.reason)
        newer = superseded_reason(found.tail, self._fencing_token, self._node)
        if newer is not None and not self._disks.first.tree.may_have_foreign_tokens:
            raise DiskError(newer, "fenced")
        if found.tail.damage & Damage.SYSTEM:
            raise DiskError(describe_damage(found.tail.damage))
        tail = found.tail
        if not tail.sequence:
            tail = replace(tail, checksum=abs(now))  # makes the first record unique
        self.tail = self._next_tail = tail

    def write_marker(self, kind: RecordKind) -> DiskSteps[None]:
        """Write the record with which an instance begins or is saved. Raises DiskError if the journal is full."""
        if self.tail.sequence >= self._capacity:
            raise DiskError("the journal is full: there is no space for a boot record")
        disk = self._disks.first
        after_restore = disk.tree.may_have_foreign_tokens
        block, tail = encode(self.tail, kind, self._fencing_token, self._node, after_restore=after_restore)
        yield from reply_to(partial(disk.write, lba_of(tail.sequence), block))
        self.tail = self._next_tail = tail

    def append(self, event: Append) -> None:
        """Queue an append, or refuse it."""
        if not 0 < len(event.payload) <= MAX_PAYLOAD_BYTES:
            reason = f"a record must have 1 to {MAX_PAYLOAD_BYTES} bytes, not {len(event.payload)}"
            self._emit(Refuse(event.ticket, "size", reason))
        elif len(self._waiting) >= MAX_WAITING:
            self._emit(Refuse(event.ticket, "busy", f"{MAX_WAITING} appends are already waiting for the disk"))
        elif self._next_tail.sequence + len(self._waiting) >= self.max_sequence:
            reason = f"the journal is full: its capacity is {self.max_sequence} records"
            self._emit(Refuse(event.ticket, "full", reason))
        else:
            self._waiting.append(event)

    def add_damage(self, damage: int) -> None:
        """Queue a damage record. A fenced VM cannot be damaged, because the array rejects that record too."""
        if self._next_tail.sequence + len(self._waiting) < self._capacity:
            self._breaks |= damage & ~self._next_tail.damage

    def write_next(self) -> None:
        """Write the queued damage, or as many queued records as fit, unless a write is outstanding."""
        if self.busy or not (self._breaks or self._waiting):
            return
        tail = self.tail
        blocks: list[bytes] = []
        if self._breaks:
            payload = names(self._breaks).encode()
            block, tail = encode(tail, RecordKind.DAMAGE, self._fencing_token, self._node, payload, self._breaks)
            blocks.append(block)
            self._breaks = 0
        else:
            while self._waiting and len(blocks) < MAX_GROUP:
                append = self._waiting.popleft()
                block, tail = encode(tail, RecordKind.DATA, self._fencing_token, self._node, append.payload)
                blocks.append(block)
                self._flight.append(append.ticket)
        self._next_tail = tail
        self._disks.first.write(lba_of(self.tail.sequence + 1), b"".join(blocks), self._acknowledge)

    def _acknowledge(self, _: bytes) -> None:
        for sequence, ticket in enumerate(self._flight, self.tail.sequence + 1):
            self._emit(Acknowledge(ticket, sequence))
        self._flight.clear()
        self.tail = self._next_tail
        self._written()

    def abort(self, reason: str) -> list[int]:
        """Refuse the appends that are being written, and return the tickets of those that never were."""
        unknown = f"the VM stopped while writing the record, which may or may not be on the disk: {reason}"
        for ticket in self._flight:
            self._emit(Refuse(ticket, "unknown", unknown))
        return [append.ticket for append in self._waiting]
