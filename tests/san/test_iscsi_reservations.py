"""Reservation features that libiscsi's own test suite omits, tested through libiscsi."""

import struct
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from signal import SIGKILL

import pytest

from model.storage.scsi import PersistentReserveOut, ReservationType, ReserveOut, Status, Write
from runtime.process import ports
from tests.san.iscsi import commands
from tests.san.iscsi.commands import (
    CAPABILITIES,
    CONFLICT,
    FULL_STATUS,
    GOOD,
    IGNORE,
    MOVE,
    PREEMPT,
    PREEMPT_AND_ABORT,
    REGISTER,
    RELEASE,
    RESERVE,
    WE,
    WE_AR,
    WE_RO,
    write,
)
from tests.san.iscsi.libiscsi import Initiator, Reply, initiator
from tests.san.san_process import LUN, SanProcess, array, host

pytestmark = [pytest.mark.system, pytest.mark.needs("libiscsi")]

A, B = "iqn.2026-01.lab:a", "iqn.2026-01.lab:b"
WRITE = write(0, 1)
BLOCK = bytes(range(256)) * 2
INVALID_PARAMETER = (5, 0x26, 0)
RELEASED, PREEMPTED = (0x2A, 0x04), (0x2A, 0x05)


@asynccontextmanager
async def served(folder: Path) -> AsyncIterator[tuple[SanProcess, int, int]]:
    """Run an array whose LUN is unmasked for all, with two portals that keep their ports across restarts."""
    one, two = ports.free(2)
    async with array(folder, f"--iscsi-port={one}", f"--iscsi-port={two}", f"--unmask={LUN}:*") as san:
        yield san, one, two


def out(who: Initiator, action: int, key: int = 0, new: int = 0, *, type: int = 0, flags: int = 0) -> Reply:
    """Send PERSISTENT RESERVE OUT to the test LUN."""
    return commands.out(who, LUN, action, key, new, type=type, flags=flags)


def move(who: Initiator, key: int, new: int, port: int, to: str, *, unregister: bool = False) -> Reply:
    """Send REGISTER AND MOVE, naming an initiator port and a target port as the destination."""
    name = to.encode() + b"\0"
    name = name.ljust(-(-len(name) // 4) * 4, b"\0")
    transport = struct.pack(">BxH", 0x45, len(name)) + name
    data = struct.pack(">QQxBHI", key, new, 2 if unregister else 0, port, len(transport)) + transport
    return who.run(LUN, struct.pack(">BBB2xIx", 0x5F, MOVE, 0, len(data)), data=data)


def reserve_in(who: Initiator, action: int) -> bytes:
    """Send PERSISTENT RESERVE IN to the test LUN."""
    return commands.reserve_in(who, LUN, action)


def full_status(who: Initiator) -> list[tuple[int, int, int, int, str]]:
    """Return (key, holder flag, scope and type, target port, initiator port) for each registration."""
    data, rows = reserve_in(who, FULL_STATUS), []
    assert struct.unpack_from(">I", data, 4)[0] == len(data) - 8
    at = 8
    while at < len(data):
        key, holds, type, group, size = struct.unpack_from(">Q4xBB4xHI", data, at)
        transport = data[at + 24 : at + 24 + size]
        assert transport[0] == 0x45, "expected an iSCSI TransportID with an ISID"
        assert struct.unpack_from(">H", transport, 2)[0] == size - 4
        rows.append((key, holds, type, group, transport[4:].rstrip(b"\0").decode()))
        at += 24 + size
    return rows


def capabilities(who: Initiator) -> tuple[int, int, int, int]:
    """Return the length, PTPL_C, PTPL_A and type mask from REPORT CAPABILITIES."""
    size, can, active, types = struct.unpack(">HBBH2x", reserve_in(who, CAPABILITIES))
    return size, can & 0x01, active & 0x01, types


def port_name(name: str, isid: int) -> str:
    """Format an initiator port name as in SPC-4. libiscsi uses ISIDs of the random type."""
    return f"{name},i,0x80{isid:06x}0000"


async def test_full_status_names_every_initiator_and_target_port(tmp_path: Path) -> None:
    """READ FULL STATUS has one row per I_T nexus, and gives the type for holders."""
    async with served(tmp_path) as (_, one, two):
        with (
            initiator(one, A, lun=LUN) as a,
            initiator(two, A, lun=LUN) as other,
            initiator(one, B, isid=7, lun=LUN) as b,
        ):
            for who, key in ((a, 0xA), (other, 0xA2), (b, 0xB)):
                assert out(who, REGISTER, 0, key).status == GOOD
            assert out(b, RESERVE, 0xB, type=WE_RO).status == GOOD
            assert full_status(a) == [
                (0xA, 0, 0, 1, port_name(A, 1)),
                (0xA2, 0, 0, 2, port_name(A, 1)),
                (0xB, 1, WE_RO, 1, port_name(B, 7)),
            ]
            assert out(b, RELEASE, 0xB, type=WE_RO).status == GOOD
            assert a.attentions(LUN) == other.attentions(LUN) == [RELEASED]
            assert out(a, RESERVE, 0xA, type=WE_AR).status == GOOD
            assert [row[1:3] for row in full_status(b)] == [(1, WE_AR)] * 3


async def test_preempt_and_abort_fences_the_previous_holder(tmp_path: Path) -> None:
    """The previous holder gets one unit attention, and all its writes are rejected."""
    async with served(tmp_path) as (_, one, two):
        with initiator(one, A, lun=LUN) as a, initiator(two, B, lun=LUN) as b:
            out(a, REGISTER, 0, 0xA)
            out(b, REGISTER, 0, 0xB)
            assert out(a, RESERVE, 0xA, type=WE_RO).status == GOOD
            assert out(b, PREEMPT_AND_ABORT, 0xB, 0xA, type=WE_RO).status == GOOD
            assert full_status(b) == [(0xB, 1, WE_RO, 2, port_name(B, 1))]
            assert a.run(LUN, WRITE, data=BLOCK).status == CONFLICT
            assert a.attentions(LUN) == [PREEMPTED]
            assert a.run(LUN, WRITE, data=BLOCK).status == CONFLICT
            assert out(b, PREEMPT_AND_ABORT, 0xB, 0xA, type=WE_RO).status == CONFLICT, "the key is no longer registered"
            assert b.run(LUN, WRITE, data=BLOCK).status == GOOD


async def test_register_and_move_transfers_the_reservation_to_the_named_port(tmp_path: Path) -> None:
    """The destination need not have logged in, and the sender may keep or drop its registration."""
    async with served(tmp_path) as (_, one, two):
        with initiator(one, A, lun=LUN) as a:
            out(a, REGISTER, 0, 0xA)
            assert move(a, 0xA, 0xB, 2, port_name(B, 1)).sense == (5, 0x24, 0), "there is no reservation yet"
            assert out(a, RESERVE, 0xA, type=WE).status == GOOD
            assert move(a, 0xA, 0xB, 2, B).sense == INVALID_PARAMETER, "no ISID"
            assert move(a, 0xA, 0, 2, port_name(B, 1)).sense == INVALID_PARAMETER, "no service action key"
            assert move(a, 0xA, 0xB, 2, port_name(B, 1)).status == GOOD
            assert a.run(LUN, WRITE, data=BLOCK).status == CONFLICT
            with initiator(two, B, lun=LUN) as b:
                assert b.run(LUN, WRITE, data=BLOCK).status == GOOD
                assert full_status(b) == [(0xA, 0, 0, 1, port_name(A, 1)), (0xB, 1, WE, 2, port_name(B, 1))]
                assert move(b, 0xB, 0xA, 1, port_name(A, 1), unregister=True).status == GOOD
                assert full_status(a) == [(0xA, 1, WE, 1, port_name(A, 1))]


async def test_reservations_with_aptpl_survive_a_kill(tmp_path: Path) -> None:
    async with served(tmp_path) as (san, one, two):
        with initiator(one, A, lun=LUN) as a, initiator(two, B, lun=LUN) as b:
            assert out(a, REGISTER, 0, 0xA, flags=1).status == GOOD
            assert out(b, REGISTER, 0, 0xB, flags=1).status == GOOD
            assert out(a, RESERVE, 0xA, type=WE).status == GOOD
            assert capabilities(a) == (8, 1, 1, 0xEA01)
            before = full_status(a)
        await san.end(SIGKILL)
        await san.start()
        with initiator(two, B, lun=LUN) as b:
            assert full_status(b) == before
            assert b.run(LUN, WRITE, data=BLOCK).status == CONFLICT
        with initiator(one, A, lun=LUN) as a:
            assert a.run(LUN, WRITE, data=BLOCK).status == GOOD


async def test_last_register_without_aptpl_loses_the_reservation_on_a_kill(tmp_path: Path) -> None:
    async with served(tmp_path) as (san, one, two):
        with initiator(one, A, lun=LUN) as a, initiator(two, B, lun=LUN) as b:
            assert out(a, REGISTER, 0, 0xA, flags=1).status == GOOD
            assert out(a, RESERVE, 0xA, type=WE).status == GOOD
            assert out(b, REGISTER, 0, 0xB).status == GOOD
            assert capabilities(a) == (8, 1, 0, 0xEA01)
        await san.end(SIGKILL)
        await san.start()
        with initiator(two, B, lun=LUN) as b:
            assert full_status(b) == []
            assert b.run(LUN, WRITE, data=BLOCK).status == GOOD


async def test_array_without_aptpl_support_rejects_the_bit(tmp_path: Path) -> None:
    """With --no-aptpl the array returns INVALID FIELD IN CDB, as tgt 1.0 does, and registers no key."""
    async with array(tmp_path, f"--iscsi-port={(port := ports.free(1)[0])}", f"--unmask={LUN}:*", "--no-aptpl"):
        with initiator(port, A, lun=LUN) as a:
            assert capabilities(a) == (8, 0, 0, 0xEA01)
            assert out(a, REGISTER, 0, 0xA, flags=1).sense == (5, 0x24, 0)
            assert full_status(a) == []
            assert out(a, REGISTER, 0, 0xA).status == GOOD


async def test_spec_i_pt_and_all_tg_pt_are_unsupported(tmp_path: Path) -> None:
    async with served(tmp_path) as (_, one, _two):
        with initiator(one, A, lun=LUN) as a:
            assert reserve_in(a, CAPABILITIES)[2] & 0x0C == 0
            for flags in (0x08, 0x04):
                assert out(a, REGISTER, 0, 0xA, flags=flags).sense == INVALID_PARAMETER
                assert out(a, IGNORE, 0, 0xA, flags=flags).sense == INVALID_PARAMETER
            assert full_status(a) == []


async def test_reservation_is_enforced_across_grpc_and_iscsi(tmp_path: Path) -> None:

    def reserve(action: ReserveOut, key: int, new: int = 0) -> PersistentReserveOut:
        return PersistentReserveOut(action, key, new, ReservationType.WRITE_EXCLUSIVE)

    async with served(tmp_path) as (san, one, _), host("a", san) as node:
        with initiator(one, A, lun=LUN) as a:
            assert (await node.execute(reserve(ReserveOut.REGISTER, 0, 0xC))).status is Status.GOOD
            assert (await node.execute(reserve(ReserveOut.RESERVE, 0xC))).status is Status.GOOD
            assert a.run(LUN, WRITE, data=BLOCK).status == CONFLICT
            assert (await node.execute(Write(0, BLOCK))).status is Status.GOOD

            assert out(a, REGISTER, 0, 0xA).status == GOOD
            assert out(a, PREEMPT, 0xA, 0xC, type=WE).status == GOOD
            assert (await node.execute(Write(0, BLOCK))).status is Status.RESERVATION_CONFLICT
            assert a.run(LUN, WRITE, data=BLOCK).status == GOOD
