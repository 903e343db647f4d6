"""Splitting a byte stream into iSCSI PDUs, however it is fragmented or corrupted."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from runtime.iscsi.pdu import Framer, Pdu, ProtocolError, encode_pdu


def header_for(data: bytes, first: int = 0x01) -> bytes:
    """Return a header with the length of `data`."""
    return bytes((first, 0x80, 0, 0, 0)) + len(data).to_bytes(3, "big") + bytes(range(40))


def stream(segments: list[bytes], header_digest: bool, data_digest: bool) -> bytes:
    pieces = (
        encode_pdu(header_for(data), data, header_digest=header_digest, data_digest=data_digest) for data in segments
    )
    return b"".join(bytes(part) for piece in pieces for part in piece)


@given(st.lists(st.binary(max_size=70), max_size=5), st.booleans(), st.booleans(), st.data())
def test_fragmentation_does_not_change_the_pdus(
    segments: list[bytes], header: bool, digest: bool, data: st.DataObject
) -> None:
    """TCP may split the stream anywhere."""
    raw = stream(segments, header, digest)
    framer = Framer(100)
    framer.header_digest, framer.data_digest = header, digest
    found: list[Pdu] = []
    at = 0
    while at < len(raw):
        size = data.draw(st.integers(1, 120))
        found += framer.feed(raw[at : at + size])
        at += size
    assert [bytes(pdu.data) for pdu in found] == segments
    assert [pdu.header for pdu in found] == [header_for(segment) for segment in segments]
    assert not any(pdu.damaged for pdu in found)


@given(st.binary(min_size=1, max_size=40), st.integers(min_value=0))
def test_flipped_bit_is_detected(data: bytes, where: int) -> None:
    """A bad header digest ends the connection; a bad data digest marks the PDU as damaged."""
    raw = bytearray(stream([data], True, True))
    bit = where % (len(raw) * 8)
    if 4 * 8 <= bit < 8 * 8:  # a corrupt length field changes the framing instead
        return
    raw[bit // 8] ^= 1 << bit % 8
    framer = Framer(100)
    framer.header_digest = framer.data_digest = True
    if bit < (48 + 4) * 8:
        with pytest.raises(ProtocolError, match="digest"):
            list(framer.feed(bytes(raw)))
    else:
        assert [pdu.damaged for pdu in framer.feed(bytes(raw))] == [True]


def test_oversized_segment_is_rejected_before_buffering() -> None:
    """The length in the header is checked before any data arrives."""
    with pytest.raises(ProtocolError, match="declared"):
        list(Framer(100).feed(header_for(bytes(101))))


@given(st.binary(max_size=400))
def test_garbage_yields_pdus_or_a_protocol_error(raw: bytes) -> None:
    """Arbitrary input never produces more bytes than were received."""
    framer = Framer(64)
    try:
        found = list(framer.feed(raw))
    except ProtocolError:
        return
    assert sum(48 + len(pdu.data) for pdu in found) <= len(raw)
