"""The short way through a connection says the same as the long one, to the byte."""

from __future__ import annotations

import struct
from random import Random

import pytest

from san.iscsi.connection import Connection
from tests.san.core.array_driver import BLOCKS, LUN
from tests.san.iscsi.initiator import Host, Wire, padded, read10, write10

GOOD, CONFLICT = 0x00, 0x18
READY = bytes(6)
EJECT = bytes.fromhex("1b0000000200")
LOAD = bytes.fromhex("1b0000000300")
RESERVE6 = bytes.fromhex("160000000000")
RELEASE6 = bytes.fromhex("170000000000")
CLAIM = struct.pack(">BBBxxIx", 0x5F, 6, 0, 24) + struct.pack(">QQ8x", 0, 7)
HOLD = struct.pack(">BBBxxIx", 0x5F, 1, 5, 24) + struct.pack(">QQ8x", 7, 0)


def long_form(code: int, lba: int, blocks: int, bits: int = 0) -> bytes:
    """READ (16) and WRITE (16)."""
    return struct.pack(">BBQIBB", code, bits, lba, blocks, 0, 0)


def pdu(dice: Random, number: int) -> bytes:
    """One command; most are plain, and each oddity is there now and then."""
    lba, blocks = dice.randrange(BLOCKS + 2), dice.choice((1, 1, 2, 8, 0))
    writes = dice.random() < 0.5
    cdb = dice.choice((
        write10(lba, blocks) if writes else read10(lba, blocks),
        long_form(0x8A if writes else 0x88, lba, blocks, dice.choice((0, 0, 0, 8, 1))),
    ))  # fmt: skip
    data = bytes(dice.randbytes(1) * (blocks * 512)) if writes else b""
    expected = blocks * 512 + dice.choice((0,) * 12 + (4, -4 if blocks else 0))
    flags = 0xA0 if writes else 0xC0
    if dice.random() < 0.15:
        cdb, data = dice.choice(
            ((READY, b""), (EJECT, b""), (LOAD, b""), (RESERVE6, b""), (RELEASE6, b""), (CLAIM[:10], CLAIM[10:]),
             (HOLD[:10], HOLD[10:]))
        )  # fmt: skip
        expected, flags = len(data), 0xA0 if data else 0x80
    unit = dice.choice((LUN,) * 12 + (LUN + 1,))
    sn = number + dice.choice((0,) * 30 + (1, -1))
    opcode = dice.choice((0x01,) * 20 + (0x41,))
    header = struct.pack(
        ">BB2xI8sIIII16s", opcode, flags, len(data), bytes((0, unit)) + bytes(6), number, max(0, expected),
        sn, 0, cdb.ljust(16, b"\0"),
    )  # fmt: skip
    return header + padded(data)


def heard(connection: Connection, chunks: list[bytes]) -> bytes:
    """Everything a connection answers."""
    for chunk in chunks:
        connection.receive(chunk)
        while connection.unread:
            connection.receive(b"")
    return b"".join(bytes(part) for part in connection.out)


@pytest.mark.parametrize("seed", range(60))
def test_both_ways_answer_and_write_the_same(seed: int) -> None:
    """Plain and odd commands in one stream, cut anywhere: with the short way or without, nobody can tell."""
    dice = Random(seed)
    stream = b"".join(pdu(dice, number) for number in range(2, 80))
    chunks, at = [], 0
    while at < len(stream):
        size = dice.choice((48, 560, 4_096, 65_536, dice.randrange(1, 2_000)))
        chunks.append(stream[at : at + size])
        at += size
    answers, media = [], []
    for fast_paths in (False, True):
        wire = Wire(Host(fast_paths=fast_paths))
        wire.login(("InitialR2T", "No"), ("MaxRecvDataSegmentLength", "1024"))
        wire.command(READY)
        answers.append(heard(wire.connection, chunks))
        media.append(bytes(wire.connection._host.bench.media[LUN]))  # type: ignore[attr-defined]
    assert answers[0] == answers[1]
    assert media[0] == media[1]
    assert answers[0]


def test_the_short_way_is_taken() -> None:
    """A plain read and a plain write never reach the core's door; one with a bit set does."""
    host = Host()
    wire = Wire(host)
    wire.login()
    wire.command(READY)
    seen = len(host.bench.effects)
    wire.command(write10(1, 1), data=bytes(512))
    wire.command(read10(1, 1), expected=512)
    assert len(host.bench.effects) == seen
    wire.command(long_form(0x88, 1, 1, 8), expected=512)
    assert len(host.bench.effects) > seen


@pytest.mark.parametrize("cut", [47, 48, 49, 559])
@pytest.mark.parametrize("reserved", [False, True])
def test_a_write_is_judged_when_its_last_byte_has_come(cut: int, reserved: bool) -> None:
    """A reservation that another nexus takes between the pieces of a write refuses that write."""
    host = Host()
    wire, other = Wire(host), Wire(host, group=2)
    for each in (wire, other):
        each.login()
        each.command(READY)
    old, new = b"o" * 512, b"n" * 512
    wire.command(write10(0, 1), data=old)
    write = struct.pack(">BB2xI8sIII4x16s", 0x01, 0xA0, 512, bytes((0, LUN)), 9, 512, wire.cmd_sn, write10(0, 1)) + new
    assert wire.send(write[:cut]) == []
    if reserved:
        other.command(RESERVE6)
    (answer,) = wire.send(write[cut:])
    assert (answer.header[3], bytes(host.bench.media[LUN][:512])) == ((CONFLICT, old) if reserved else (GOOD, new))
