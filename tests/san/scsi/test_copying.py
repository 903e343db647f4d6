"""EXTENDED COPY: what a copy may name, what it may do, and what is told of it. Layouts are those of SPC-4 6.4."""

from __future__ import annotations

import struct

import pytest

from model.cluster.vocabulary import LunId
from model.storage.scsi import PersistentReserveOut, ReservationType, ReserveOut
from model.storage.scsi import Write as WriteCommand
from san.core.interface import CreateLun, Unmask
from tests.san.core.array_driver import LUN, A
from tests.san.iscsi.initiator import NAME, Wire, sense_of, status_of

OTHER = LunId(3)
BLOCK = bytes(range(256)) * 2
NOT_REACHABLE = (0xA, 0x0D, 0x02)


def ready(*told: int) -> Wire:
    """A session that sees two units and has heard what they had to tell, or what `told` had."""
    wire = Wire()
    wire.host.bench.administer(CreateLun(1, OTHER, 64))
    wire.host.bench.administer(Unmask(2, OTHER, NAME))
    wire.login()
    for lun in told or (LUN, OTHER):
        while status_of(wire.command(bytes(6), lun=lun)[0]):
            pass
    return wire


def name_of(wire: Wire, lun: int) -> bytes:
    """The NAA identifier of a unit, from its device identification page."""
    data, at = bytes(wire.command(bytes((0x12, 1, 0x83, 0, 255, 0)), expected=255, lun=lun)[0].data), 4
    while data[at + 1] != 0x03:
        at += 4 + data[at + 3]
    return data[at + 4 : at + 4 + data[at + 3]]


def unit(name: bytes, kind: int = 0xE4, block_bytes: int = 512) -> bytes:
    """An identification descriptor."""
    return struct.pack(">B3xBBxB20sxBH", kind, 0x01, 0x03, len(name), name, 0, block_bytes)


def segment(source: int, target: int, blocks: int, read_at: int, write_at: int, kind: int = 0x02) -> bytes:
    """A block to block descriptor."""
    return struct.pack(">BxHHH2xHQQ", kind, 0x18, source, target, blocks, read_at, write_at)


def parameters(units: list[bytes], segments: list[bytes], *, usage: int = 0, inline: int = 0) -> bytes:
    """A whole parameter list, under list identifier 7."""
    one, two = b"".join(units), b"".join(segments)
    return struct.pack(">BBH4xII", 7, usage, len(one), len(two), inline) + one + two


def copy(wire: Wire, data: bytes) -> tuple[int, int, int] | None:
    """The sense of an EXTENDED COPY; None where it is GOOD."""
    (reply,) = wire.command(struct.pack(">B9xI2x", 0x83, len(data)), data=data)
    return None if status_of(reply) == 0 else sense_of(reply)


def test_blocks_go_from_unit_to_unit() -> None:
    """Every segment in its order, and within one unit as well."""
    wire = ready()
    wire.host.bench.media[LUN][:512] = BLOCK
    units = [unit(name_of(wire, LUN)), unit(name_of(wire, OTHER))]
    assert copy(wire, parameters(units, [segment(0, 1, 1, 0, 9), segment(1, 0, 2, 9, 5)])) is None
    assert bytes(wire.host.bench.media[OTHER][9 * 512 : 11 * 512]) == BLOCK + bytes(512)
    assert bytes(wire.host.bench.media[LUN][5 * 512 : 7 * 512]) == BLOCK + bytes(512)


def test_a_copy_may_do_what_its_initiator_may() -> None:
    """A unit that another nexus reserved is not written; one that is masked cannot be named."""
    wire = ready()
    units = [unit(name_of(wire, LUN)), unit(name_of(wire, OTHER))]
    bench = wire.host.bench
    bench.administer(Unmask(3, OTHER, A.initiator))
    bench.ask(A, WriteCommand(0, BLOCK), OTHER)
    bench.ask(A, PersistentReserveOut(ReserveOut.REGISTER, 0, 7), OTHER)
    taken = PersistentReserveOut(ReserveOut.RESERVE, 7, 0, ReservationType.WRITE_EXCLUSIVE)
    bench.ask(A, taken, OTHER)
    bench.media[LUN][:512] = BLOCK
    assert copy(wire, parameters(units, [segment(0, 1, 1, 0, 0)])) == (0xA, 0, 0)
    assert bytes(bench.media[OTHER][:512]) == bytes(512)
    assert copy(wire, parameters([units[0], unit(b"\\x30" * 8)], [segment(0, 1, 1, 0, 0)])) == NOT_REACHABLE


def test_a_copy_between_units_needs_no_word_to_them_before() -> None:
    """iscsi-dd --xcopy: a new session speaks to the one unit, and copies to the other."""
    wire = ready(LUN)
    units = [unit(name_of(wire, LUN)), unit(name_of(wire, OTHER))]
    assert copy(wire, parameters(units, [segment(0, 1, 1, 0, 0)])) is None


def test_what_a_unit_has_to_tell_is_told_by_the_copy() -> None:
    """A unit attention of a unit that takes part is not lost, and the copy can be asked for again."""
    wire = ready()
    units = [unit(name_of(wire, LUN)), unit(name_of(wire, OTHER))]
    reset = struct.pack(">BB6x8sIIII16x", 0x42, 0x85, bytes((0, OTHER)) + bytes(6), 99, 0xFFFF_FFFF, wire.cmd_sn, 0)
    wire.send(reset)
    assert copy(wire, parameters(units, [segment(0, 1, 1, 0, 0)])) == (6, 0x29, 3)
    assert copy(wire, parameters(units, [segment(0, 1, 1, 0, 0)])) is None


N = unit(b"name")


@pytest.mark.parametrize(
    ("data", "sense"),
    [
        (parameters([N], [])[:-1], (5, 0x1A, 0)),
        (bytes(15), (5, 0x1A, 0)),
        (parameters([N] * 4, [segment(0, 0, 1, 0, 0)] * 9), (5, 0x1A, 0)),
        (parameters([N] * 5, []), (5, 0x26, 6)),
        (parameters([unit(b"", kind=0xE0)], []), (5, 0x26, 7)),
        (parameters([N], [segment(0, 0, 1, 0, 0)] * 9), (5, 0x26, 8)),
        (parameters([N], [segment(0, 0, 1, 0, 0, kind=3)]), (5, 0x26, 9)),
        (parameters([N], [], inline=1), (5, 0x26, 0x0B)),
        (parameters([unit(b"", block_bytes=4096)], []), (5, 0x26, 0)),
        (parameters([N], [segment(0, 0, 8_193, 0, 0)]), (5, 0x26, 0)),
        (parameters([N], [segment(0, 1, 1, 0, 0)]), (0xA, 8, 4)),
        (parameters([N], [segment(0, 0, 1, 0, 0)]), NOT_REACHABLE),
        (parameters([N], [N[:20]]), (5, 0x26, 9)),
    ],
)
def test_a_copy_that_makes_no_sense_is_refused(data: bytes, sense: tuple[int, int, int]) -> None:
    """Bad input: lists cut short, too long, of unknown kinds, and units that are not there."""
    assert copy(ready(), data) == sense


def test_how_a_copy_went_is_told_once() -> None:
    """RECEIVE COPY STATUS: segments and bytes; nothing of a copy that was not to be remembered, or was asked for."""
    wire = ready()
    units = [unit(name_of(wire, LUN))]
    ask = struct.pack(">BBB7xI2x", 0x84, 0, 7, 64)
    assert copy(wire, parameters(units, [segment(0, 0, 3, 0, 8)], usage=0x10)) is None
    assert sense_of(wire.command(ask, expected=64)[0]) == (5, 0x24, 0)
    assert copy(wire, parameters(units, [segment(0, 0, 3, 0, 8)])) is None
    assert bytes(wire.command(ask, expected=64)[0].data) == struct.pack(">IBHBI", 8, 1, 1, 0, 3 * 512)
    assert sense_of(wire.command(ask, expected=64)[0]) == (5, 0x24, 0)
