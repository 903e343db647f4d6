"""EXTENDED COPY: addressing, access control and status, with the layouts of SPC-4 6.4."""

import struct

import pytest

from model.cluster.vocabulary import LunId
from model.storage.scsi import PersistentReserveOut, ReservationType, ReserveOut
from model.storage.scsi import Write as WriteCommand
from san.core.interface import CreateLun, Unmask
from tests.san.core.array_driver import LUN, A
from tests.san.iscsi.initiator import NAME, Link, sense_of, status_of

OTHER = LunId(3)
BLOCK = bytes(range(256)) * 2
NOT_REACHABLE = (0xA, 0x0D, 0x02)


def ready(*cleared: int) -> Link:
    """Return a session that sees two units, with unit attentions cleared on `cleared` (default: both)."""
    link = Link()
    link.host.bench.administer(CreateLun(1, OTHER, 64))
    link.host.bench.administer(Unmask(2, OTHER, NAME))
    link.login()
    for lun in cleared or (LUN, OTHER):
        while status_of(link.command(bytes(6), lun=lun)[0]):
            pass
    return link


def name_of(link: Link, lun: int) -> bytes:
    """Return a unit's NAA identifier from its Device Identification VPD page."""
    data, at = bytes(link.command(bytes((0x12, 1, 0x83, 0, 255, 0)), expected=255, lun=lun)[0].data), 4
    while data[at + 1] != 0x03:
        at += 4 + data[at + 3]
    return data[at + 4 : at + 4 + data[at + 3]]


def unit(name: bytes, kind: int = 0xE4, block_bytes: int = 512) -> bytes:
    """Return an identification descriptor."""
    return struct.pack(">B3xBBxB20sxBH", kind, 0x01, 0x03, len(name), name, 0, block_bytes)


def segment(source: int, target: int, blocks: int, read_at: int, write_at: int, kind: int = 0x02) -> bytes:
    """Return a block-to-block segment descriptor."""
    return struct.pack(">BxHHH2xHQQ", kind, 0x18, source, target, blocks, read_at, write_at)


def parameters(units: list[bytes], segments: list[bytes], *, usage: int = 0, inline: int = 0) -> bytes:
    """Return a parameter list with list identifier 7."""
    one, two = b"".join(units), b"".join(segments)
    return struct.pack(">BBH4xII", 7, usage, len(one), len(two), inline) + one + two


def copy(link: Link, data: bytes) -> tuple[int, int, int] | None:
    """Run EXTENDED COPY and return its sense codes, or None on success."""
    (reply,) = link.command(struct.pack(">B9xI2x", 0x83, len(data)), data=data)
    return None if status_of(reply) == 0 else sense_of(reply)


def test_copy_moves_blocks_between_units() -> None:
    """Segments run in order, so a later one reads what an earlier one wrote."""
    link = ready()
    link.host.bench.media[LUN][:512] = BLOCK
    units = [unit(name_of(link, LUN)), unit(name_of(link, OTHER))]
    assert copy(link, parameters(units, [segment(0, 1, 1, 0, 9), segment(1, 0, 2, 9, 5)])) is None
    assert bytes(link.host.bench.media[OTHER][9 * 512 : 11 * 512]) == BLOCK + bytes(512)
    assert bytes(link.host.bench.media[LUN][5 * 512 : 7 * 512]) == BLOCK + bytes(512)


def test_copy_obeys_reservations_and_masks() -> None:
    """A copy cannot write to a unit reserved by another nexus, or address an invisible one."""
    link = ready()
    units = [unit(name_of(link, LUN)), unit(name_of(link, OTHER))]
    bench = link.host.bench
    bench.administer(Unmask(3, OTHER, A.initiator))
    bench.execute(A, WriteCommand(0, BLOCK), OTHER)
    bench.execute(A, PersistentReserveOut(ReserveOut.REGISTER, 0, 7), OTHER)
    taken = PersistentReserveOut(ReserveOut.RESERVE, 7, 0, ReservationType.WRITE_EXCLUSIVE)
    bench.execute(A, taken, OTHER)
    bench.media[LUN][:512] = BLOCK
    assert copy(link, parameters(units, [segment(0, 1, 1, 0, 0)])) == (0xA, 0, 0)
    assert bytes(bench.media[OTHER][:512]) == bytes(512)
    assert copy(link, parameters([units[0], unit(b"\\x30" * 8)], [segment(0, 1, 1, 0, 0)])) == NOT_REACHABLE


def test_new_session_can_copy_to_a_unit_it_has_not_used() -> None:
    """`iscsi-dd --xcopy` sends commands to only one of the two units."""
    link = ready(LUN)
    units = [unit(name_of(link, LUN)), unit(name_of(link, OTHER))]
    assert copy(link, parameters(units, [segment(0, 1, 1, 0, 0)])) is None


def test_copy_reports_a_pending_unit_attention() -> None:
    """The unit attention is not lost, and a retry of the copy succeeds."""
    link = ready()
    units = [unit(name_of(link, LUN)), unit(name_of(link, OTHER))]
    reset = struct.pack(">BB6x8sIIII16x", 0x42, 0x85, bytes((0, OTHER)) + bytes(6), 99, 0xFFFF_FFFF, link.cmd_sn, 0)
    link.send(reset)
    assert copy(link, parameters(units, [segment(0, 1, 1, 0, 0)])) == (6, 0x29, 3)
    assert copy(link, parameters(units, [segment(0, 1, 1, 0, 0)])) is None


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
def test_invalid_parameter_list_is_rejected(data: bytes, sense: tuple[int, int, int]) -> None:
    """Covers truncated and oversized lists, unknown descriptor types and missing units."""
    assert copy(ready(), data) == sense


def test_copy_status_is_reported_once() -> None:
    """RECEIVE COPY STATUS returns segment and byte counts, unless the status was not kept or was already read."""
    link = ready()
    units = [unit(name_of(link, LUN))]
    cdb = struct.pack(">BBB7xI2x", 0x84, 0, 7, 64)
    assert copy(link, parameters(units, [segment(0, 0, 3, 0, 8)], usage=0x10)) is None
    assert sense_of(link.command(cdb, expected=64)[0]) == (5, 0x24, 0)
    assert copy(link, parameters(units, [segment(0, 0, 3, 0, 8)])) is None
    assert bytes(link.command(cdb, expected=64)[0].data) == struct.pack(">IBHBI", 8, 1, 1, 0, 3 * 512)
    assert sense_of(link.command(cdb, expected=64)[0]) == (5, 0x24, 0)
