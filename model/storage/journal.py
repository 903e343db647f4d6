"""The guest's journal: one record is one 512-byte block, and each record holds the checksum of the one before it.

Pure bytes. Record number `sequence` (from 1) always lies at block JOURNAL_LBA + sequence - 1, and an acknowledged
record is never overwritten, so a late duplicate of a write changes nothing. Where a write of several blocks was torn,
the blocks after its first missing one were never acknowledged: they are remains, and later records replace them. Each
record says what is broken inside the VM (see `corruption`), and only a record of kind DAMAGE adds to it.

`TailSearch` finds the end of a journal with few reads, however long it is: it says what to read next and judges what
was read. One read shows the end of a short journal. For a longer one, "block n holds record n" is true up to the end
and false from MAX_GROUP blocks behind it (a torn write leaves remains between), so doubling and halving find an edge,
and the last chunk before that edge holds the end.
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Sequence
from enum import IntEnum
from functools import lru_cache
from typing import Final

from model.cluster.vocabulary import BLOCK_BYTES, Generation, NodeId
from model.values import value

from . import damage as damages
from .vhd import MAX_VHD_BYTES

JOURNAL_LBA: Final = 64
"""First block of the journal; the blocks before it stay free for a boot sector and a partition table."""

MAX_PAYLOAD_BYTES: Final = 400
"""Largest payload of a record: with header and checksum it must fit into one block."""

MAX_GROUP: Final = 64
"""Most records of one WRITE (32 KiB). It also bounds the remains of a torn write, which boot relies on."""

FIRST_SEQUENCE: Final = 1

BOOT_RESERVE: Final = 1024
"""Records kept free for boots when a journal is full (at most an eighth of it), so that failover still works."""

MAGIC: Final = b"HVCJRNL1"

AFTER_RESTORE: Final = 0x80
"""Bit of the flags: the first record on a restored disk. What came before may be of another cluster, with generations
that say nothing here."""

# magic, vm, kind, flags (damage and ANEW), node, length, generation, sequence, boots, previous
_HEADER: Final = struct.Struct(">8s8sBBHHIQIQ")
_BODY: Final = struct.Struct(">8s8sBBHHIQIQ458s")
_CHECKSUM: Final = struct.Struct(">Q")
_CHECKED: Final = _BODY.size
_ZERO: Final = bytes(BLOCK_BYTES)
_NOTHING_HASHED: Final = hashlib.blake2b(digest_size=8)

assert _CHECKED + _CHECKSUM.size == BLOCK_BYTES
assert _HEADER.size + MAX_PAYLOAD_BYTES <= _CHECKED


class RecordKind(IntEnum):
    """What a record says."""

    BOOT = 1  # a VM booted; first record of its generation
    DATA = 2  # a client's payload
    RESUME = 3  # a VM goes on from its memory under a new owner; first record of its generation
    SAVED = 4  # a VM's memory is saved on this disk; last record of its life
    RESTORED = 5  # a VM goes on from its saved state, which is used up by this; first record of its generation
    DAMAGE = 6  # something in the VM broke, for good


_KINDS: Final = {kind.value: kind for kind in RecordKind}


@value
class Record:
    """One record as it lies on the disk. `vm` is digest(name), `previous` the checksum of the record before."""

    vm: bytes
    kind: RecordKind
    generation: Generation
    sequence: int
    node: NodeId
    boots: int
    previous: int
    payload: bytes
    checksum: int
    damage: int = 0
    after_restore: bool = False


@value
class Tail:
    """The end of a chain: all that the next record depends on. `sequence` 0 is the chain before its first record.

    `saved`: it ends with a saved state, which stands as long as nothing is written behind it. `damage`: what is broken.
    """

    vm: bytes
    sequence: int
    generation: Generation
    node: NodeId
    boots: int
    checksum: int
    saved: bool = False
    damage: int = 0


@value
class Chain:
    """A checked journal: its records, how many remains of a torn write lie behind them, and the first break if any."""

    records: tuple[Record, ...]
    leftovers: int
    broken: str | None


def digest(vm: str) -> bytes:
    """The 8 bytes that name a VM in its records."""
    return hashlib.blake2b(vm.encode(), digest_size=8, person=b"hvcluster-vm").digest()


def _mark(body: bytes) -> bytes:
    """The 8 bytes that end a record. A hash is copied sooner than it is made."""
    hashed = _NOTHING_HASHED.copy()
    hashed.update(body)
    return hashed.digest()


def genesis(vm: str) -> Tail:
    """The empty journal of a VM. Its checksum is the VM's own, so that no record of another VM can follow."""
    name = digest(vm)
    return Tail(name, FIRST_SEQUENCE - 1, Generation(0), NodeId(0), 0, _CHECKSUM.unpack(name)[0])


def tail_after(record: Record) -> Tail:
    """The chain that ends with a record."""
    saved = record.kind is RecordKind.SAVED
    return Tail(
        record.vm, record.sequence, record.generation, record.node, record.boots, record.checksum, saved, record.damage
    )  # fmt: skip


def lba_of(sequence: int) -> int:
    """Where a record lies."""
    return JOURNAL_LBA + sequence - FIRST_SEQUENCE


def capacity(lun_blocks: int) -> int:
    """How many records a LUN can hold: all blocks from JOURNAL_LBA to the one before the VHD footer. May be 0."""
    return max(0, lun_blocks - 1 - JOURNAL_LBA)


def client_capacity(lun_blocks: int) -> int:
    """Return the highest sequence number that a client's record can get: the capacity minus the boot reserve."""
    records = capacity(lun_blocks)
    return max(0, records - min(BOOT_RESERVE, max(1, records // 8)))


def size_problem(lun_blocks: int) -> str | None:
    """Why a LUN cannot be the disk of a VM by its size alone; None when it can."""
    if capacity(lun_blocks) == 0:
        return f"a LUN of {lun_blocks} blocks is too small for a VHD with a journal; {JOURNAL_LBA + 2} are the least"
    if (lun_blocks - 1) * BLOCK_BYTES > MAX_VHD_BYTES:
        return f"a LUN of {lun_blocks} blocks is too large: a VHD has at most {MAX_VHD_BYTES >> 30} GiB"
    return None


def encode(
    tail: Tail,
    kind: RecordKind,
    generation: Generation,
    node: NodeId,
    payload: bytes = b"",
    damage: int = 0,
    after_restore: bool = False,
) -> tuple[bytes, Tail]:
    """The block of the next record after `tail`, and the tail after it. `payload` has at most MAX_PAYLOAD_BYTES.

    `damage`: what breaks with it; `anew`: it is the first one on a restored disk.
    """
    length = len(payload)
    assert length <= MAX_PAYLOAD_BYTES
    sequence = tail.sequence + 1
    boots = tail.boots + 1 if kind is RecordKind.BOOT else tail.boots
    vm, damage = tail.vm, int(tail.damage | damage)
    flags = damage | AFTER_RESTORE if after_restore else damage
    body = _BODY.pack(MAGIC, vm, kind, flags, node, length, generation, sequence, boots, tail.checksum, payload)
    mark = _mark(body)
    number = int.from_bytes(mark, "big")
    return body + mark, Tail(vm, sequence, generation, node, boots, number, kind is RecordKind.SAVED, damage)


@lru_cache(maxsize=4096)  # a VM reads the end of its journal again with every boot
def decode(block: bytes) -> Record | None:
    """The record in a block, or None for anything that `encode` does not write."""
    if len(block) != BLOCK_BYTES or not block.startswith(MAGIC):
        return None
    checked = block[:_CHECKED]
    if _mark(checked) != block[_CHECKED:]:
        return None
    _, vm, kind, flags, node, length, generation, sequence, boots, previous = _HEADER.unpack_from(block)
    end = _HEADER.size + length
    known = _KINDS.get(kind)
    odd = flags & ~(damages.ALL | AFTER_RESTORE)
    if known is None or length > MAX_PAYLOAD_BYTES or odd or block[end:_CHECKED] != _ZERO[end:_CHECKED]:
        return None
    return Record(
        vm, known, generation, sequence, node, boots, previous,
        block[_HEADER.size : end], int.from_bytes(block[_CHECKED:], "big"),
        flags & damages.ALL, bool(flags & AFTER_RESTORE),
    )  # fmt: skip


def is_blank(blocks: bytes) -> bool:
    """Whether nothing was ever written there."""
    return blocks == bytes(len(blocks))


def follow_problem(tail: Tail, record: Record) -> str | None:
    """Why a record cannot be the next one after `tail`; None when it is."""
    where = f"record {tail.sequence + 1}"
    if record.vm != tail.vm:
        return f"{where} belongs to another VM"
    if record.sequence != tail.sequence + 1:
        return f"{where} says it is record {record.sequence}"
    if record.previous != tail.checksum:
        return f"{where} does not follow record {tail.sequence}: it names another predecessor"
    if record.damage != tail.damage and (record.kind is not RecordKind.DAMAGE or tail.damage & ~record.damage):
        return f"{where} says that other things are broken in the VM than record {tail.sequence} does"
    if record.after_restore:
        begins = record.kind is RecordKind.BOOT or (record.kind is RecordKind.RESTORED and tail.saved)
        return None if begins else f"{where} begins a restored disk without a start of the VM"
    if record.generation < tail.generation:
        return f"{where} falls back from generation {tail.generation} to {record.generation}"
    same_life = (record.generation, record.node, record.boots) == (tail.generation, tail.node, tail.boots)
    if record.kind in (RecordKind.DATA, RecordKind.SAVED, RecordKind.DAMAGE) and not same_life:
        return f"{where} was written by a life of the VM (generation {record.generation}) that has no boot record"
    if record.kind in (RecordKind.DATA, RecordKind.SAVED, RecordKind.DAMAGE, RecordKind.RESUME) and tail.saved:
        return f"{where} was written by a VM whose memory was saved before it"
    if record.kind is RecordKind.BOOT and record.boots != tail.boots + 1:
        return f"{where} counts boot {record.boots} after boot {tail.boots}"
    if record.kind is RecordKind.RESTORED and not tail.saved:
        return f"{where} goes on from a saved state, and record {tail.sequence} is none"
    goes_on = record.kind in (RecordKind.RESUME, RecordKind.RESTORED)
    if goes_on and (record.boots != tail.boots or record.generation == tail.generation):
        return f"{where} goes on with boot {record.boots} under generation {record.generation} after boot {tail.boots}"
    if record.generation == tail.generation and record.node != tail.node:
        return f"{where} is of node {record.node}, but generation {tail.generation} belongs to node {tail.node}"
    return None


def check(tail: Tail, blocks: Sequence[bytes]) -> Chain:
    """Follow the chain from `tail` through consecutive journal blocks up to its end.

    After the end only blank blocks may come, and whole records of this VM within MAX_GROUP blocks of it (the remains
    of a torn write). `broken` is a sentence that names the first thing which fits neither.
    """
    records: list[Record] = []
    why = ""
    for block in blocks:
        if block == _ZERO:
            break
        record = decode(block)
        if record is None:
            sentence = f"block {lba_of(tail.sequence + 1)} is damaged: it holds no whole record"
            return Chain(tuple(records), 0, sentence)
        problem = follow_problem(tail, record)
        if problem is not None:
            why = problem
            break
        records.append(record)
        tail = tail_after(record)
    remains = 0
    for at, block in enumerate(blocks[len(records) :]):
        if block == _ZERO:
            continue
        sequence = tail.sequence + 1 + at
        rest = decode(block)
        if rest is None:
            return Chain(tuple(records), remains, f"block {lba_of(sequence)} is damaged: it holds no whole record")
        if rest.vm != tail.vm or rest.sequence != sequence or at >= MAX_GROUP:
            gap = why or f"record {tail.sequence + 1} is missing"
            return Chain(tuple(records), remains, f"{gap}, yet block {lba_of(sequence)} holds record {rest.sequence}")
        remains += 1
    return Chain(tuple(records), remains, None)


CHUNK_BLOCKS: Final = 128
"""Blocks of one read: 64 KiB, as a Windows guest reads. Twice a group, so that the last chunk holds the end."""

assert CHUNK_BLOCKS >= 2 * MAX_GROUP


@value
class TailFound:
    """The end of the journal."""

    tail: Tail


@value
class JournalBroken:
    """The journal cannot be continued; the sentence says why."""

    reason: str


class TailSearch:
    """Finds the end of a journal: ask `next_read` what to read and give that to `feed`, until it returns Found or
    Broken.
    """

    def __init__(self, empty: Tail, blocks: int) -> None:
        """`empty` is the genesis of the VM, `blocks` (1 or more) the journal's capacity in records."""
        self._empty = empty
        self._blocks = blocks
        self._low = 0  # records known to be there
        self._high = 0  # a record known to be missing; 0 while none is
        self._from = FIRST_SEQUENCE
        self._count = min(CHUNK_BLOCKS, blocks)

    def next_read(self) -> tuple[int, int]:
        """What to read next: (lba, blocks), never more than CHUNK_BLOCKS."""
        return lba_of(self._from), self._count

    def feed(self, data: bytes) -> TailFound | JournalBroken | None:
        """Take in what was read; None means: ask for the next read."""
        if self._count == 1 and self._blocks > 1:
            self._probed(self._is_record(data))
            return None
        if self._from == FIRST_SEQUENCE and data.startswith(_ZERO) and is_blank(data):
            return TailFound(self._empty)
        blocks = [data[at : at + BLOCK_BYTES] for at in range(0, len(data), BLOCK_BYTES)]
        if self._from > FIRST_SEQUENCE:
            return self._last_chunk(blocks)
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
            # The record before the chunk is read along: it is certainly in the chain and what the chunk must follow.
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
            where = f"block {lba_of(self._from)} holds no record {self._from}, yet blocks behind it hold later ones"
            return JournalBroken(f"the journal of the VM is broken: {where}")
        start = tail_after(first)
        chain = check(start, blocks[1:])
        if chain.broken is not None:
            return JournalBroken(f"the journal of the VM is broken: {chain.broken}")
        return TailFound(tail_after(chain.records[-1]) if chain.records else start)


def superseded_reason(tail: Tail, generation: int, node: int) -> str | None:
    """Why a VM of this generation on this node must not write behind `tail`: a newer life did. None when it may."""
    if tail.generation > generation:
        return f"generation {tail.generation} on node {tail.node} has already written to the disk"
    if tail.generation == generation and tail.node != node:
        return f"node {tail.node} has already written to the disk under the same generation {generation}"
    return None
