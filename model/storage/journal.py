"""The journal on a VM's disk: a chain of 512-byte records, each containing the checksum of its predecessor.

Record `sequence` (from 1) is always at block JOURNAL_LBA + sequence - 1. An acknowledged record is never overwritten,
so a delayed duplicate write is harmless. If a multi-block write is torn, the blocks after the first missing one were
never acknowledged; later records overwrite these leftovers. Each record carries the VM's damage flags, and only a
DAMAGE record can add to them.

The first record identifies a journal and all its copies, whatever their VMs are named later. It has no predecessor, so
its `previous` is free to tell apart journals that would otherwise begin alike, as in two labs of one lab file.

`TailSearch` finds the end of the journal in a logarithmic number of reads. Up to the end, the nth block always holds
record n; MAX_GROUP or more blocks past the end, it never does. An exponential search followed by bisection finds a
record that is followed by a missing one, and the chunk before that point contains the end.
"""

import hashlib
import struct
from collections.abc import Sequence
from enum import IntEnum
from functools import lru_cache
from typing import Final

from model.cluster.vocabulary import BLOCK_BYTES, MAX_LUN_BYTES, FencingToken, NodeId
from model.values import Value, replace

from . import damage as damages

JOURNAL_LBA: Final = 64
"""The first block of the journal. Earlier blocks are left for a boot sector and a partition table."""

MAX_PAYLOAD_BYTES: Final = 400
"""A record, including its header and checksum, must fit in one block."""

MAX_GROUP: Final = 64
"""The maximum number of records per WRITE (32 KiB). Booting relies on this limit on the leftovers of a torn write."""

FIRST_SEQUENCE: Final = 1

BOOT_RESERVE: Final = 1024
"""Records reserved for boots, so that a VM with a full journal can fail over. Capped at an eighth of the journal."""

MAGIC: Final = b"HVCJRNL1"

AFTER_RESTORE: Final = 0x80
"""Flags the first record written after a restore. Earlier records may be from another cluster, so their fencing tokens
are not comparable.
"""

# magic, vm, kind, flags (damage and AFTER_RESTORE), node, length, fencing_token, sequence, boots, previous
_HEADER: Final = struct.Struct(">8s8sBBHHIQIQ")
_BODY: Final = struct.Struct(">8s8sBBHHIQIQ458s")
_CHECKSUM: Final = struct.Struct(">Q")
_CHECKED: Final = _BODY.size
_ZERO: Final = bytes(BLOCK_BYTES)
_EMPTY_HASH: Final = hashlib.blake2b(digest_size=8)

assert _CHECKED + _CHECKSUM.size == BLOCK_BYTES
assert _HEADER.size + MAX_PAYLOAD_BYTES <= _CHECKED


class RecordKind(IntEnum):
    """The type of a journal record."""

    BOOT = 1  # the VM booted; first record with this fencing token
    DATA = 2  # a client's payload
    RESUME = 3  # the VM resumed after live migration; first record with this fencing token
    SAVED = 4  # the VM's memory was saved to this disk; last record with this fencing token
    RESTORED = 5  # the VM resumed from, and consumed, its saved state; first record with this fencing token
    DAMAGE = 6  # the VM suffered persistent damage


_KINDS: Final = {kind.value: kind for kind in RecordKind}


class Record(Value):
    """A decoded record. `vm` is the `digest` of the journal's first VM, and `previous` is the preceding checksum."""

    vm: bytes
    kind: RecordKind
    fencing_token: FencingToken
    sequence: int
    node: NodeId
    boots: int
    previous: int
    payload: bytes
    checksum: int
    damage: int = 0
    after_restore: bool = False


class Tail(Value):
    """The end of a chain, with everything that the next record depends on. `sequence` is 0 for an empty journal.

    `saved` is True if the last record marks a saved VM state, which remains valid until another record is written.
    """

    vm: bytes
    sequence: int
    fencing_token: FencingToken
    node: NodeId
    boots: int
    checksum: int
    saved: bool = False
    damage: int = 0


class Chain(Value):
    """The result of `check`: the valid records, the number of torn-write leftovers, and the first error if any."""

    records: tuple[Record, ...]
    leftovers: int
    broken: str | None


def digest(vm: str) -> bytes:
    """Return the 8 bytes that stand for a VM's name in journal records."""
    return hashlib.blake2b(vm.encode(), digest_size=8, person=b"hvcluster-vm").digest()


def _mark(body: bytes) -> bytes:
    """Return a record's 8-byte checksum. Copying a hash object is faster than creating one."""
    hashed = _EMPTY_HASH.copy()
    hashed.update(body)
    return hashed.digest()


def genesis(vm: str) -> Tail:
    """Return the tail of the empty journal of the VM with this name."""
    return Tail(digest(vm), FIRST_SEQUENCE - 1, FencingToken(0), NodeId(0), 0, 0)


def tail_after(record: Record) -> Tail:
    """Return the tail of the chain that ends with `record`."""
    saved = record.kind is RecordKind.SAVED
    return Tail(
        vm=record.vm,
        sequence=record.sequence,
        fencing_token=record.fencing_token,
        node=record.node,
        boots=record.boots,
        checksum=record.checksum,
        saved=saved,
        damage=record.damage,
    )


def lba_of(sequence: int) -> int:
    """Return the block address of a record."""
    return JOURNAL_LBA + sequence - FIRST_SEQUENCE


def capacity(lun_blocks: int) -> int:
    """Return how many records fit between JOURNAL_LBA and the VHD footer, possibly 0."""
    return max(0, lun_blocks - 1 - JOURNAL_LBA)


def client_capacity(lun_blocks: int) -> int:
    """Return the highest sequence number that a client's record can get: the capacity minus the boot reserve."""
    records = capacity(lun_blocks)
    return max(0, records - min(BOOT_RESERVE, max(1, records // 8)))


def size_problem(lun_blocks: int) -> str | None:
    """Return why a LUN is too small or too large for a VM's disk, or None."""
    if capacity(lun_blocks) == 0:
        return f"a LUN of {lun_blocks} blocks is too small for a VHD with a journal; the minimum is {JOURNAL_LBA + 2}"
    if lun_blocks * BLOCK_BYTES > MAX_LUN_BYTES:
        return f"a LUN of {lun_blocks} blocks is too large: a disk has at most {MAX_LUN_BYTES >> 40} TiB"
    return None


def encode(
    tail: Tail,
    kind: RecordKind,
    fencing_token: FencingToken,
    node: NodeId,
    payload: bytes = b"",
    damage: int = 0,
    after_restore: bool = False,
) -> tuple[bytes, Tail]:
    """Return the block for the record after `tail`, and the new tail.

    `payload` is at most MAX_PAYLOAD_BYTES. `damage` holds new damage flags. `after_restore` marks the first record on a
    restored disk.
    """
    length = len(payload)
    assert length <= MAX_PAYLOAD_BYTES
    sequence = tail.sequence + 1
    boots = tail.boots + 1 if kind is RecordKind.BOOT else tail.boots
    vm, damage = tail.vm, int(tail.damage | damage)
    flags = damage | AFTER_RESTORE if after_restore else damage
    body = _BODY.pack(MAGIC, vm, kind, flags, node, length, fencing_token, sequence, boots, tail.checksum, payload)
    mark = _mark(body)
    number = int.from_bytes(mark, "big")
    return body + mark, Tail(
        vm=vm,
        sequence=sequence,
        fencing_token=fencing_token,
        node=node,
        boots=boots,
        checksum=number,
        saved=kind is RecordKind.SAVED,
        damage=damage,
    )


@lru_cache(maxsize=4096)  # every boot rereads the end of the journal
def decode(block: bytes) -> Record | None:
    """Return the record in a block, or None if the block is not a valid record."""
    if len(block) != BLOCK_BYTES or not block.startswith(MAGIC):
        return None
    checked = block[:_CHECKED]
    if _mark(checked) != block[_CHECKED:]:
        return None
    _, vm, kind, flags, node, length, fencing_token, sequence, boots, previous = _HEADER.unpack_from(block)
    end = _HEADER.size + length
    known = _KINDS.get(kind)
    odd = flags & ~(damages.ALL | AFTER_RESTORE)
    if known is None or length > MAX_PAYLOAD_BYTES or odd or block[end:_CHECKED] != _ZERO[end:_CHECKED]:
        return None
    return Record(
        vm=vm,
        kind=known,
        fencing_token=fencing_token,
        sequence=sequence,
        node=node,
        boots=boots,
        previous=previous,
        payload=block[_HEADER.size : end],
        checksum=int.from_bytes(block[_CHECKED:], "big"),
        damage=flags & damages.ALL,
        after_restore=bool(flags & AFTER_RESTORE),
    )


def is_blank(blocks: bytes) -> bool:
    """Return True if all bytes are zero."""
    return blocks == bytes(len(blocks))


def follow_problem(tail: Tail, record: Record) -> str | None:
    """Return why `record` cannot follow `tail`, or None if it can."""
    where = f"record {tail.sequence + 1}"
    if record.vm != tail.vm:
        return f"{where} belongs to another VM"
    if record.sequence != tail.sequence + 1:
        return f"{where} has the sequence number {record.sequence}"
    if record.sequence > FIRST_SEQUENCE and record.previous != tail.checksum:
        return f"{where} does not follow record {tail.sequence}: the checksum of its predecessor differs"
    if record.damage != tail.damage and (record.kind is not RecordKind.DAMAGE or tail.damage & ~record.damage):
        return f"{where} has different damage flags from record {tail.sequence}"
    if record.after_restore:
        begins = record.kind is RecordKind.BOOT or (record.kind is RecordKind.RESTORED and tail.saved)
        return None if begins else f"{where} is the first after a restore but is not a start of the VM"
    if record.fencing_token < tail.fencing_token:
        return f"{where} goes back from fencing token {tail.fencing_token} to {record.fencing_token}"
    same_run = (record.fencing_token, record.node, record.boots) == (tail.fencing_token, tail.node, tail.boots)
    if record.kind in (RecordKind.DATA, RecordKind.SAVED, RecordKind.DAMAGE) and not same_run:
        return f"{where} was written by a run of the VM (fencing token {record.fencing_token}) that has no boot record"
    if record.kind in (RecordKind.DATA, RecordKind.SAVED, RecordKind.DAMAGE, RecordKind.RESUME) and tail.saved:
        return f"{where} was written after the VM's memory was saved"
    if record.kind is RecordKind.BOOT and record.boots != tail.boots + 1:
        return f"{where} counts boot {record.boots} after boot {tail.boots}"
    if record.kind is RecordKind.RESTORED and not tail.saved:
        return f"{where} resumes from a saved state, but record {tail.sequence} is not one"
    resumes = record.kind in (RecordKind.RESUME, RecordKind.RESTORED)
    if resumes and (record.boots != tail.boots or record.fencing_token == tail.fencing_token):
        return f"{where} resumes boot {record.boots} with fencing token {record.fencing_token} after boot {tail.boots}"
    if record.fencing_token == tail.fencing_token and record.node != tail.node:
        return f"{where} is from node {record.node}, but fencing token {tail.fencing_token} belongs to node {tail.node}"
    return None


def check(tail: Tail, blocks: Sequence[bytes]) -> Chain:
    """Follow the chain from `tail` through consecutive blocks.

    After the chain ends, only blank blocks and the leftovers of a torn write (valid records of this VM within
    MAX_GROUP blocks of the end) are allowed. `Chain.broken` describes the first block that is neither.
    """
    records: list[Record] = []
    why = ""
    for block in blocks:
        if block == _ZERO:
            break
        record = decode(block)
        if record is None:
            sentence = f"block {lba_of(tail.sequence + 1)} is damaged: it contains no valid record"
            return Chain(tuple(records), 0, sentence)
        problem = follow_problem(tail, record)
        if problem is not None:
            why = problem
            break
        records.append(record)
        tail = tail_after(record)
    leftovers = 0
    for at, block in enumerate(blocks[len(records) :]):
        if block == _ZERO:
            continue
        sequence = tail.sequence + 1 + at
        rest = decode(block)
        if rest is None:
            return Chain(tuple(records), leftovers, f"block {lba_of(sequence)} is damaged: it contains no valid record")
        if rest.vm != tail.vm or rest.sequence != sequence or at >= MAX_GROUP:
            gap = why or f"record {tail.sequence + 1} is missing"
            return Chain(tuple(records), leftovers, f"{gap}, yet block {lba_of(sequence)} holds record {rest.sequence}")
        leftovers += 1
    return Chain(tuple(records), leftovers, None)


CHUNK_BLOCKS: Final = 128
"""Blocks per read: 64 KiB, as in a Windows guest. At least twice MAX_GROUP, so that the last chunk contains the end."""

assert CHUNK_BLOCKS >= 2 * MAX_GROUP


class TailFound(Value):
    """The end of the journal."""

    tail: Tail


class JournalBroken(Value):
    """The journal is corrupt and cannot be appended to."""

    reason: str


class TailSearch:
    """Finds the end of a journal. Pass the data for each `next_read` to `feed` until it returns a result."""

    def __init__(self, blocks: int, vm: str = "") -> None:
        """Start a search. `blocks` is the journal's capacity in records (at least 1). `vm` names an empty journal."""
        self._empty = genesis(vm)
        self._blocks = blocks
        self._low = 0  # the highest record known to exist
        self._high = 0  # the lowest record known to be missing, or 0
        self._from = FIRST_SEQUENCE
        self._count = min(CHUNK_BLOCKS, blocks)

    def next_read(self) -> tuple[int, int]:
        """Return the next read as (lba, blocks), at most CHUNK_BLOCKS long."""
        return lba_of(self._from), self._count

    def feed(self, data: bytes) -> TailFound | JournalBroken | None:
        """Process the data that was read. Return None if another read is needed."""
        if self._count == 1 and self._blocks > 1:
            self._probed(self._is_record(data))
            return None
        if self._from == FIRST_SEQUENCE and data.startswith(_ZERO) and is_blank(data):
            return TailFound(self._empty)
        blocks = [data[at : at + BLOCK_BYTES] for at in range(0, len(data), BLOCK_BYTES)]
        if self._from > FIRST_SEQUENCE:
            return self._last_chunk(blocks)
        if (first := decode(blocks[0])) is not None:
            self._empty = replace(self._empty, vm=first.vm)
        chain = check(self._empty, blocks)
        if chain.broken is not None:
            return JournalBroken(f"the journal of the VM is broken: {chain.broken}")
        tail = tail_after(chain.records[-1]) if chain.records else self._empty
        if len(chain.records) < len(blocks) or len(blocks) == self._blocks:
            return TailFound(tail)
        self._low = len(blocks)
        self._probe(self._low * 2)
        return None

    def _probe(self, sequence: int) -> None:
        self._from, self._count = min(sequence, self._blocks), 1

    def _is_record(self, block: bytes) -> bool:
        record = decode(block)
        return record is not None and record.vm == self._empty.vm and record.sequence == self._from

    def _probed(self, there: bool) -> None:
        if there:
            self._low = self._from
        else:
            self._high = self._from
        if self._low == self._blocks or self._high == self._low + 1:
            # The first record in the chunk is known to be in the chain, so the others are checked against it.
            last = min(self._blocks, self._low + 1)
            self._from = max(FIRST_SEQUENCE, last - CHUNK_BLOCKS + 1)
            self._count = last - self._from + 1
        elif self._high:
            self._probe((self._low + self._high) // 2)
        else:
            self._probe(self._low * 2)

    def _last_chunk(self, blocks: list[bytes]) -> TailFound | JournalBroken:
        first = decode(blocks[0])
        if first is None or first.vm != self._empty.vm or first.sequence != self._from:
            where = f"block {lba_of(self._from)} lacks record {self._from}, but later records exist"
            return JournalBroken(f"the journal of the VM is broken: {where}")
        start = tail_after(first)
        chain = check(start, blocks[1:])
        if chain.broken is not None:
            return JournalBroken(f"the journal of the VM is broken: {chain.broken}")
        return TailFound(tail_after(chain.records[-1]) if chain.records else start)


def superseded_reason(tail: Tail, fencing_token: int, node: int) -> str | None:
    """Return why a VM with this fencing token must not append to `tail` on this node, or None if it may."""
    if tail.fencing_token > fencing_token:
        return f"node {tail.node} has already written to the disk with fencing token {tail.fencing_token}"
    if tail.fencing_token == fencing_token and tail.node != node:
        return f"node {tail.node} has already written to the disk with the same fencing token {fencing_token}"
    return None
