"""The disk witness format under torn writes, corruption and stale records, accessed through the real array core."""

from hypothesis import given, settings
from hypothesis import strategies as st

from model.cluster.vocabulary import BLOCK_BYTES, NO_NODE, LunId, NodeId, StoreId
from model.cluster.votes import Configuration, Voter
from node.core.interface.commands import Command, FormCluster, Noop
from node.core.interface.messages import Entry
from node.core.interface.saved_state import RaftSnapshot
from node.core.quorum.disk_arbitration import Content, read, write
from node.core.quorum.disk_witness_layout import (
    IMAGE_BITS,
    MAX_RECORD_BYTES,
    Header,
    NewImage,
    blocks_of,
    decode_record,
    decode_snapshot,
    encode_record,
    new_image,
    record_bytes,
)
from san.core.interface import LunImage
from tests.node.core.scsi_steps import ProcedureRun, paths_up
from tests.san.core.array_driver import LUN, Bench

BLOCKS = 1024
FIRST = RaftSnapshot(1, 1, Configuration((Voter(NodeId(1), StoreId(1)),), True), b"{}")


def entries(count: int, term: int = 1, first: int = 2, command: Command | None = None) -> tuple[Entry, ...]:
    return tuple(Entry(first + n, term, command or Noop()) for n in range(count))


class Witness:
    """A witness LUN as node 1 reads and writes it."""

    def __init__(self) -> None:
        self.bench = Bench("a")
        self.bench.media[LUN] = bytearray(BLOCKS * BLOCK_BYTES)
        self.bench.images[LUN] = LunImage(LunId(LUN), BLOCKS, ("a",))
        self.bench.power_cycle()

    @property
    def medium(self) -> bytearray:
        return self.bench.media[LUN]

    def read(self) -> Content | None:
        reader = ProcedureRun(self.bench, 1, read(paths_up("A"), LUN))
        while reader.step():
            pass
        return reader.result

    def put(self, lba: int, data: bytes) -> None:
        writer = ProcedureRun(self.bench, 1, write(paths_up("A"), LUN, lba, data))
        while writer.step():
            pass

    def header(self) -> Header:
        content = self.read()
        assert content is not None
        return content.header

    def install(self, snapshot: RaftSnapshot, log: tuple[Entry, ...], term: int = 1) -> NewImage:
        """Write an image and switch the header to it."""
        image = new_image(self.header(), term, snapshot, log)
        assert image is not None
        self.put(image.lba, image.data)
        self.put(0, image.header.encode())
        return image


def test_term_vote_snapshot_and_log_round_trip() -> None:
    witness = Witness()
    witness.install(FIRST, entries(40))
    witness.put(0, witness.header().voted(7, NodeId(3)).encode())
    content = witness.read()
    assert content is not None
    assert (content.snapshot, content.entries) == (FIRST, entries(40))
    assert (content.header.term, content.header.vote) == (7, 3)


def test_records_are_appended_after_image() -> None:
    witness = Witness()
    witness.install(FIRST, entries(3))
    content = witness.read()
    assert content is not None
    more = entries(2, 2, 5, FormCluster("x" * 1000))
    for entry in more:
        data = encode_record(content.header.epoch, entry)
        witness.put(content.next_lba, data)
        content = witness.read()
        assert content is not None
        assert content.entries[-1] == entry
    assert content.entries == (*entries(3), *more)


def test_torn_record_ends_log() -> None:
    witness = Witness()
    witness.install(FIRST, entries(2))
    before = witness.read()
    assert before is not None
    long = encode_record(before.header.epoch, Entry(4, 1, FormCluster("y" * 3000)))
    behind = encode_record(before.header.epoch, Entry(5, 1, Noop()))
    clean = bytes(witness.medium)
    for kept in range(blocks_of(len(long))):
        witness.medium[:] = clean
        witness.put(before.next_lba, bytes(len(long)) + behind)
        witness.put(before.next_lba, long[: kept * BLOCK_BYTES] or bytes(BLOCK_BYTES))
        content = witness.read()
        assert content is not None
        assert content.entries == entries(2), kept
        assert content.next_lba == before.next_lba


def test_new_image_takes_effect_only_with_header() -> None:
    """A crash before the header is written leaves the old image intact."""
    witness = Witness()
    witness.install(FIRST, entries(3))
    newer = RaftSnapshot(9, 4, FIRST.configuration, b'{"newer":1}')
    image = new_image(witness.header(), 4, newer, entries(2, 4, 10))
    assert image is not None
    for kept in range(blocks_of(len(image.data)) + 1):
        if kept:
            witness.put(image.lba, image.data[: kept * BLOCK_BYTES])
        content = witness.read()
        assert content is not None
        assert (content.snapshot, content.entries) == (FIRST, entries(3)), kept
    witness.put(0, image.header.encode())
    content = witness.read()
    assert content is not None
    assert (content.snapshot, content.entries) == (newer, entries(2, 4, 10))


def test_records_of_older_image_in_same_area_are_ignored() -> None:
    witness = Witness()
    witness.install(FIRST, entries(30))
    witness.install(FIRST, entries(1))
    witness.install(FIRST, entries(2))
    content = witness.read()
    assert content is not None
    assert content.header.epoch == (1 << IMAGE_BITS) + 2
    assert content.entries == entries(2)


def test_unfinished_image_of_previous_leader_does_not_extend_log() -> None:
    witness = Witness()
    witness.install(FIRST, entries(3), 2)
    begun = new_image(witness.header(), 4, FIRST, entries(40))
    assert begun is not None
    witness.put(begun.lba, begun.data)
    witness.install(FIRST, entries(20), 5)
    content = witness.read()
    assert content is not None
    assert content.entries == entries(20)


def test_oversized_image_is_refused() -> None:
    header = Header.blank(65)
    assert header.area_blocks == 32
    assert new_image(header, 1, FIRST, entries(20)) is not None
    assert new_image(header, 1, FIRST, entries(32)) is None


def test_areas_and_header_do_not_overlap() -> None:
    for blocks in (3, 64, 65, 1000):
        header = Header.blank(blocks)
        one = Header(1, 0, NO_NODE, 0, 0, header.area_blocks, 0)
        assert 1 <= one.start < one.end <= header.start < header.end <= blocks


@settings(max_examples=200, deadline=None)
@given(st.integers(0, 40 * BLOCK_BYTES - 1), st.integers(1, 255))
def test_corrupt_byte_yields_log_prefix_or_nothing(at: int, flip: int) -> None:
    witness = Witness()
    image = witness.install(FIRST, entries(10, 1, 2, FormCluster("because")))
    place = at if at < BLOCK_BYTES else image.lba * BLOCK_BYTES + (at - BLOCK_BYTES) % len(image.data)
    witness.medium[place] ^= flip
    content = witness.read()
    if content is None:
        return
    assert content.snapshot == FIRST
    assert content.entries == entries(10, 1, 2, FormCluster("because"))[: len(content.entries)]
    assert content.header == image.header


@settings(max_examples=200, deadline=None)
@given(st.binary(max_size=700), st.integers(0, 600), st.integers(0, 9))
def test_decoders_reject_garbage_without_raising(data: bytes, offset: int, index: int) -> None:
    header = Header(1, 1, NO_NODE, 0, len(data), 16, 0)
    assert Header.decode(data.ljust(BLOCK_BYTES, b"\0")[:BLOCK_BYTES]) is None
    assert Header.decode(data[:100]) is None
    assert decode_record(header, data, offset, index) is None
    assert decode_snapshot(header, data) is None
    size = record_bytes(data, offset)
    assert size is None or size <= MAX_RECORD_BYTES + BLOCK_BYTES


def test_header_fits_in_one_block() -> None:
    """This makes header updates atomic."""
    header = Header(2**63, 2**63, NodeId(64), 1, 2**30, 2**40, 2**32 - 1)
    assert len(header.encode()) == BLOCK_BYTES
    assert Header.decode(header.encode()) == header
