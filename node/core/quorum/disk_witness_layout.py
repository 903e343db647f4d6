"""The on-disk format of the disk witness: a header block and two alternating areas, each a snapshot plus a log.

The header is one block, so it changes atomically. A new image is written to the spare area and takes effect when the
header points to it. A log record is valid only if its checksums match and its epoch equals the header's.
"""

import struct
import zlib
from functools import lru_cache

from model.cluster.vocabulary import BLOCK_BYTES, NO_NODE, WITNESS_MAGIC, NodeId
from model.formats import upgrades
from model.formats.canonical_json import Malformed, dump
from model.values import Value, replace
from node.core.interface.commands import COMMANDS, Command
from node.core.interface.messages import Entry
from node.core.interface.saved_state import RaftSnapshot

MAGIC = WITNESS_MAGIC
RECORD_MAGIC = 0x4856_5245
_HEADER = struct.Struct(">8sQQIIQQIQ")  # the magic, and then the fields of `Header`
_HEADER_WITHOUT_CHALLENGE = struct.Struct(">8sQQIIQQI")  # before format 13
_RECORD = struct.Struct(">IQQQII")  # magic, epoch, index, term, payload bytes, payload checksum
MAX_RECORD_BYTES = 1 << 20
IMAGE_BITS = 16
"""An image's epoch is the writer's term followed by a counter of this many bits, which numbers the term's images."""
MAX_EPOCH = 1 << 63
CACHE_SIZE = 512
"""The size of the command encoding caches. A node that wins the witness reads and rewrites its whole log."""


class Header(Value):
    """The witness's term and vote, and the location of its current image."""

    epoch: int
    term: int
    vote: NodeId
    area: int
    snapshot_bytes: int
    area_blocks: int
    snapshot_crc: int
    challenge_us: int = 0
    """How long a challenger must wait for the owner, or 0 for the time in the cluster's initial definition."""

    @staticmethod
    def blank(lun_blocks: int) -> Header:
        """Return the header of an unused witness."""
        return Header(0, 0, NO_NODE, 1, 0, (lun_blocks - 1) // 2, 0)

    def encode(self) -> bytes:
        image = (self.area, self.snapshot_bytes, self.area_blocks, self.snapshot_crc)
        body = _HEADER.pack(MAGIC, self.epoch, self.term, self.vote, *image, self.challenge_us)
        return (body + struct.pack(">I", zlib.crc32(body))).ljust(BLOCK_BYTES, b"\0")

    @staticmethod
    def decode(block: bytes) -> Header | None:
        """Parse a header block. Return None if it is invalid."""
        if len(block) != BLOCK_BYTES or not block.startswith(MAGIC):
            return None
        for layout in (_HEADER, _HEADER_WITHOUT_CHALLENGE):
            body = block[: layout.size]
            if struct.unpack_from(">I", block, layout.size)[0] == zlib.crc32(body):
                _, *fields = layout.unpack(body)
                return Header(*fields)
        return None

    @property
    def start(self) -> int:
        """The first block of the area in use."""
        return 1 + self.area * self.area_blocks

    @property
    def end(self) -> int:
        """The first block after the area in use."""
        return self.start + self.area_blocks

    @property
    def log_start(self) -> int:
        """The block of the first log record."""
        return self.start + blocks_of(self.snapshot_bytes)

    def voted(self, term: int, vote: NodeId) -> Header:
        """Return a copy with a new term and vote."""
        return replace(self, term=term, vote=vote)


def blocks_of(size: int) -> int:
    """Return the number of blocks needed for `size` bytes."""
    return -(-size // BLOCK_BYTES)


def pad(data: bytes) -> bytes:
    """Pad the data with zeros to a whole number of blocks."""
    return data.ljust(blocks_of(len(data)) * BLOCK_BYTES, b"\0")


@lru_cache(maxsize=CACHE_SIZE)
def _payload(command: Command) -> bytes:
    return dump(command)


@lru_cache(maxsize=CACHE_SIZE)
def _command(payload: bytes) -> Command:
    return upgrades.load_tagged(COMMANDS, payload)


def encode_record(epoch: int, entry: Entry) -> bytes:
    """Encode a log entry as whole blocks."""
    payload = _payload(entry.command)
    head = _RECORD.pack(RECORD_MAGIC, epoch, entry.index, entry.term, len(payload), zlib.crc32(payload))
    return pad(head + struct.pack(">I", zlib.crc32(head)) + payload)


class NewImage(Value):
    """An image to write to the spare area, and the header that activates it."""

    lba: int
    data: bytes
    header: Header


def new_image(old: Header, term: int, snapshot: RaftSnapshot, entries: tuple[Entry, ...]) -> NewImage | None:
    """Build an image of the leader's log for the spare area. Return None if it does not fit.

    Images from different terms get different epochs. Otherwise records left by an unfinished image could appear to
    continue a shorter image. Within a term this is harmless, because the leader's log only grows.
    """
    body = dump(snapshot)
    epoch = max(old.epoch + 1, (term << IMAGE_BITS) % MAX_EPOCH)
    header = replace(old, epoch=epoch, area=1 - old.area, snapshot_bytes=len(body), snapshot_crc=zlib.crc32(body))
    data = pad(body) + b"".join(encode_record(header.epoch, entry) for entry in entries)
    if blocks_of(len(data)) > header.area_blocks:
        return None
    return NewImage(header.start, data, header)


def decode_snapshot(header: Header, data: bytes) -> RaftSnapshot | None:
    """Parse the snapshot in an area. Return None if it does not match the header's checksum or is malformed."""
    body = data[: header.snapshot_bytes]
    if zlib.crc32(body) != header.snapshot_crc:
        return None
    try:
        return upgrades.load(RaftSnapshot, body)
    except Malformed:
        return None


def decode_record(header: Header, data: bytes, offset: int, index: int) -> tuple[Entry, int] | None:
    """Parse the record for log `index` at byte `offset`. Return the entry and its size in bytes, or None.

    Raises Malformed for an intact record that this version cannot read. The log does not end there.
    """
    if len(data) < offset + _RECORD.size + 4:
        return None
    head = data[offset : offset + _RECORD.size]
    magic, epoch, found, term, size, crc = _RECORD.unpack(head)
    if magic != RECORD_MAGIC or epoch != header.epoch or found != index or size > MAX_RECORD_BYTES:
        return None
    if struct.unpack_from(">I", data, offset + _RECORD.size)[0] != zlib.crc32(head):
        return None
    start = offset + _RECORD.size + 4
    payload = data[start : start + size]
    if len(payload) < size or zlib.crc32(payload) != crc:
        return None
    return Entry(index, term, _command(payload)), blocks_of(_RECORD.size + 4 + size) * BLOCK_BYTES


def record_bytes(data: bytes | memoryview, offset: int) -> int | None:
    """Return the declared size in bytes of the record at `offset`, or None if no record starts there."""
    if len(data) < offset + _RECORD.size or struct.unpack_from(">I", data, offset)[0] != RECORD_MAGIC:
        return None
    size = int(_RECORD.unpack_from(data, offset)[4])
    return blocks_of(_RECORD.size + 4 + size) * BLOCK_BYTES if size <= MAX_RECORD_BYTES else None
