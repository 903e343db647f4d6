"""The journal detects lost, modified and reordered records."""

from hypothesis import given, settings
from hypothesis import strategies as st

from model.cluster.vocabulary import BLOCK_BYTES, FencingToken, NodeId
from model.storage.journal import (
    MAX_GROUP,
    MAX_PAYLOAD_BYTES,
    RecordKind,
    Tail,
    check,
    decode,
    encode,
    genesis,
    tail_after,
)

BLANK = bytes(BLOCK_BYTES)
PAYLOADS = st.binary(min_size=1, max_size=MAX_PAYLOAD_BYTES)


def chain(*runs: tuple[int, int, int], vm: str = "D1") -> list[bytes]:
    """Return journal blocks: for each (fencing token, node, count), a boot record and `count` data records."""
    tail = genesis(vm)
    blocks = []
    for fencing_token, node, records in runs:
        block, tail = encode(tail, RecordKind.BOOT, FencingToken(fencing_token), NodeId(node))
        blocks.append(block)
        for number in range(records):
            block, tail = encode(
                tail, RecordKind.DATA, FencingToken(fencing_token), NodeId(node), f"r{number}".encode()
            )
            blocks.append(block)
    return blocks


@given(
    sequence=st.integers(0, 1 << 40),
    fencing_token=st.integers(1, (1 << 32) - 1),
    node=st.integers(1, 64),
    boots=st.integers(0, 1 << 20),
    kind=st.sampled_from(RecordKind),
    payload=PAYLOADS,
)
def test_record_round_trips(
    sequence: int, fencing_token: int, node: int, boots: int, kind: RecordKind, payload: bytes
) -> None:
    before = Tail(genesis("D1").vm, sequence, FencingToken(fencing_token), NodeId(node), boots, 77)
    block, tail = encode(before, kind, FencingToken(fencing_token), NodeId(node), payload)
    record = decode(block)
    assert len(block) == BLOCK_BYTES
    assert record is not None
    assert (record.sequence, record.previous, record.payload, record.kind) == (sequence + 1, 77, payload, kind)
    assert tail_after(record) == tail


@given(payload=PAYLOADS, at=st.integers(0, BLOCK_BYTES - 1), change=st.integers(1, 255))
def test_changed_byte_invalidates_record(payload: bytes, at: int, change: int) -> None:
    block, _ = encode(genesis("D1"), RecordKind.DATA, FencingToken(1), NodeId(1), payload)
    damaged = bytearray(block)
    damaged[at] ^= change
    assert decode(bytes(damaged)) is None


@given(payload=PAYLOADS, kept=st.integers(0, BLOCK_BYTES - 1), padded=st.booleans())
def test_truncated_record_is_invalid(payload: bytes, kept: int, padded: bool) -> None:
    block, _ = encode(genesis("D1"), RecordKind.DATA, FencingToken(1), NodeId(1), payload)
    short = block[:kept].ljust(BLOCK_BYTES if padded else 0, b"\0")
    assert decode(short) is None


@given(junk=st.binary(max_size=2 * BLOCK_BYTES))
def test_random_bytes_decode_to_none(junk: bytes) -> None:
    assert decode(junk) is None


def test_valid_journal_forms_one_chain() -> None:
    found = check(genesis("D1"), [*chain((1, 1, 3), (4, 2, 2)), BLANK])
    assert found.broken is None
    assert [record.fencing_token for record in found.records] == [1, 1, 1, 1, 4, 4, 4]
    assert [record.boots for record in found.records] == [1, 1, 1, 1, 2, 2, 2]


@settings(max_examples=60)
@given(data=st.data())
def test_lost_duplicated_swapped_or_damaged_record_breaks_chain(data: st.DataObject) -> None:
    """More than MAX_GROUP records follow the damage, so it cannot be mistaken for a torn write."""
    blocks = chain((1, 1, 5), (2, 2, 5), (3, 1, MAX_GROUP + 5))
    at = data.draw(st.integers(0, 10))
    match data.draw(st.sampled_from(["lose", "blank", "double", "swap", "damage"])):
        case "lose":
            del blocks[at]
        case "blank":
            blocks[at] = BLANK
        case "double":
            blocks.insert(at, blocks[at])
        case "swap":
            blocks[at], blocks[at + 1] = blocks[at + 1], blocks[at]
        case _:
            damaged = bytearray(blocks[at])
            damaged[data.draw(st.integers(0, BLOCK_BYTES - 1))] ^= 0xFF
            blocks[at] = bytes(damaged)
    found = check(genesis("D1"), blocks)
    assert found.broken is not None
    assert len(found.records) in (at, at + 1)


def test_leftovers_of_torn_write_do_not_break_chain() -> None:
    blocks = chain((1, 1, 9))
    blocks[7] = BLANK
    found = check(genesis("D1"), [*blocks, BLANK])
    assert (found.broken, len(found.records), found.leftovers) == (None, 7, 2)
    follower, _ = encode(tail_after(found.records[-1]), RecordKind.BOOT, FencingToken(2), NodeId(2))
    blocks[7] = follower
    found = check(genesis("D1"), [*blocks, BLANK])
    assert (found.broken, len(found.records), found.leftovers) == (None, 8, 2)


def test_record_of_another_vm_breaks_chain() -> None:
    found = check(genesis("D1"), chain((1, 1, 2), vm="D2"))
    assert found.broken is not None
    assert "another VM" in found.broken


def test_decreasing_fencing_token_breaks_chain() -> None:
    first, tail = encode(genesis("D1"), RecordKind.BOOT, FencingToken(5), NodeId(1))
    second, _ = encode(tail, RecordKind.BOOT, FencingToken(4), NodeId(2))
    third = chain((5, 1, MAX_GROUP + 3))[2:]
    found = check(genesis("D1"), [first, second, *third])
    assert found.broken is not None
    assert "goes back from fencing token 5 to 4" in found.broken


def test_two_nodes_with_one_fencing_token_break_chain() -> None:
    blocks = chain((1, 1, 0), (1, 2, MAX_GROUP + 3))
    found = check(genesis("D1"), blocks)
    assert found.broken is not None
    assert "belongs to node 1" in found.broken


def test_spliced_record_breaks_chain() -> None:
    one = chain((1, 1, MAX_GROUP + 5))
    before = check(genesis("D1"), one[:3]).records[-1]
    other, _ = encode(tail_after(before), RecordKind.DATA, FencingToken(1), NodeId(1), b"another history")
    found = check(genesis("D1"), [*one[:3], other, *one[4:]])
    assert len(found.records) == 4
    assert found.broken is not None
    assert "checksum of its predecessor differs" in found.broken
