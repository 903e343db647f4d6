"""The fast path produces exactly the same bytes as the normal path."""

import struct
from random import Random

import pytest

from san.iscsi.connection import Connection
from tests.san.core.array_driver import BLOCKS, LUN
from tests.san.iscsi.initiator import Host, Link, padded, read10, write10

GOOD, CONFLICT = 0x00, 0x18
READY = bytes(6)
EJECT = bytes.fromhex("1b0000000200")
LOAD = bytes.fromhex("1b0000000300")
RESERVE6 = bytes.fromhex("160000000000")
RELEASE6 = bytes.fromhex("170000000000")
CLAIM = struct.pack(">BBBxxIx", 0x5F, 6, 0, 24) + struct.pack(">QQ8x", 0, 7)
HOLD = struct.pack(">BBBxxIx", 0x5F, 1, 5, 24) + struct.pack(">QQ8x", 7, 0)


def long_form(code: int, lba: int, blocks: int, bits: int = 0) -> bytes:
    """Return a READ (16) or WRITE (16) CDB."""
    return struct.pack(">BBQIBB", code, bits, lba, blocks, 0, 0)


def pdu(rng: Random, number: int) -> bytes:
    """Return a random command: usually a plain read or write, occasionally an edge case."""
    lba, blocks = rng.randrange(BLOCKS + 2), rng.choice((1, 1, 2, 8, 0))
    writes = rng.random() < 0.5
    cdb = rng.choice((
        write10(lba, blocks) if writes else read10(lba, blocks),
        long_form(0x8A if writes else 0x88, lba, blocks, rng.choice((0, 0, 0, 8, 1))),
    ))  # fmt: skip
    data = bytes(rng.randbytes(1) * (blocks * 512)) if writes else b""
    expected = blocks * 512 + rng.choice((0,) * 12 + (4, -4 if blocks else 0))
    flags = 0xA0 if writes else 0xC0
    if rng.random() < 0.15:
        cdb, data = rng.choice(
            ((READY, b""), (EJECT, b""), (LOAD, b""), (RESERVE6, b""), (RELEASE6, b""), (CLAIM[:10], CLAIM[10:]),
             (HOLD[:10], HOLD[10:]))
        )  # fmt: skip
        expected, flags = len(data), 0xA0 if data else 0x80
    unit = rng.choice((LUN,) * 12 + (LUN + 1,))
    sn = number + rng.choice((0,) * 30 + (1, -1))
    opcode = rng.choice((0x01,) * 20 + (0x41,))
    header = struct.pack(
        ">BB2xI8sIIII16s", opcode, flags, len(data), bytes((0, unit)) + bytes(6), number, max(0, expected),
        sn, 0, cdb.ljust(16, b"\0"),
    )  # fmt: skip
    return header + padded(data)


def output_of(connection: Connection, chunks: list[bytes]) -> bytes:
    """Feed the chunks to the connection and return everything that it sends."""
    for chunk in chunks:
        connection.receive(chunk)
        while connection.unread:
            connection.receive(b"")
    return b"".join(bytes(part) for part in connection.out)


@pytest.mark.search
@pytest.mark.parametrize("seed", range(60))
def test_fast_and_normal_paths_give_identical_results(seed: int) -> None:
    """For a mixed stream split at random points, both the responses and the medium are the same."""
    rng = Random(seed)
    stream = b"".join(pdu(rng, number) for number in range(2, 80))
    chunks, at = [], 0
    while at < len(stream):
        size = rng.choice((48, 560, 4_096, 65_536, rng.randrange(1, 2_000)))
        chunks.append(stream[at : at + size])
        at += size
    responses, media = [], []
    for fast_paths in (False, True):
        link = Link(Host(fast_paths=fast_paths))
        link.login(("InitialR2T", "No"), ("MaxRecvDataSegmentLength", "1024"))
        link.command(READY)
        responses.append(output_of(link.connection, chunks))
        media.append(bytes(link.connection._host.bench.media[LUN]))  # type: ignore[attr-defined]
    assert responses[0] == responses[1]
    assert media[0] == media[1]
    assert responses[0]


def test_plain_reads_and_writes_use_the_fast_path() -> None:
    """They bypass the core, as does a write with FUA. A read with FUA does not."""
    host = Host()
    link = Link(host)
    link.login()
    link.command(READY)
    seen = len(host.bench.effects)
    link.command(write10(1, 1), data=bytes(512))
    link.command(long_form(0x8A, 1, 1, 8), data=bytes(512))
    link.command(read10(1, 1), expected=512)
    assert len(host.bench.effects) == seen
    link.command(long_form(0x88, 1, 1, 8), expected=512)
    assert len(host.bench.effects) > seen


@pytest.mark.parametrize("cut", [47, 48, 49, 559])
@pytest.mark.parametrize("reserved", [False, True])
def test_reservation_is_checked_when_the_last_byte_arrives(cut: int, reserved: bool) -> None:
    """A write fails if another nexus reserves the unit between the write's fragments."""
    host = Host()
    link, other = Link(host), Link(host, group=2)
    for session in (link, other):
        session.login()
        session.command(READY)
    old, new = b"o" * 512, b"n" * 512
    link.command(write10(0, 1), data=old)
    write = struct.pack(">BB2xI8sIII4x16s", 0x01, 0xA0, 512, bytes((0, LUN)), 9, 512, link.cmd_sn, write10(0, 1)) + new
    assert link.send(write[:cut]) == []
    if reserved:
        other.command(RESERVE6)
    (response,) = link.send(write[cut:])
    assert (response.header[3], bytes(host.bench.media[LUN][:512])) == ((CONFLICT, old) if reserved else (GOOD, new))
