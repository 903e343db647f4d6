"""The array as a process: crashes, stalls, injected faults and invalid input."""

import asyncio
import contextlib
import random
import signal
import sqlite3
from collections.abc import AsyncIterator
from pathlib import Path

import grpc
import grpc.aio
import pytest

from hvcluster.v1 import san_pb2, san_pb2_grpc
from model.cluster.vocabulary import BLOCK_BYTES, LunId
from model.storage.isid import isid_of
from model.storage.scsi import (
    CONFLICT,
    GOOD,
    UNKNOWN,
    FullStatus,
    PersistentReserveIn,
    PersistentReserveOut,
    Read,
    ReserveIn,
    ReserveOut,
    Result,
    Status,
    SynchronizeCache,
    Transport,
    Write,
)
from node.array.path import PathDirection
from runtime.rpc import scsi_codec
from san.scsi.operations import port_of
from tests.node.net.link_faults import delay_commands
from tests.san.san_process import (
    BLOCKS,
    DEADLINE_S,
    LUN,
    PATH,
    TARGET,
    Host,
    SanProcess,
    array,
    host,
    set_command_timeout,
)

pytestmark = pytest.mark.system

SHORT_TIMEOUT_S = 0.3
"""How long to wait for a response that is not expected to arrive."""


def block(number: int) -> bytes:
    return number.to_bytes(8, "big") * (BLOCK_BYTES // 8)


def register(key: int) -> PersistentReserveOut:
    return PersistentReserveOut(ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY, service_key=key, aptpl=True)


async def registrations(reader: Host) -> FullStatus:
    result = await reader.execute(PersistentReserveIn(ReserveIn.READ_FULL_STATUS))
    assert isinstance(result.payload, FullStatus)
    return result.payload


async def write_without_response(a: Host, b: Host, found: bytes) -> None:
    """Have `a` write block 0, wait until `b` reads `found` there, and assert that the write's result is UNKNOWN."""
    result = a.submit(Write(0, block(1)))
    async with asyncio.timeout(DEADLINE_S):
        while (await b.execute(Read(0, 1))).payload != found:
            pass
    set_command_timeout(a.initiator, PATH, SHORT_TIMEOUT_S)
    assert await result == UNKNOWN


@pytest.fixture
async def san(tmp_path: Path) -> AsyncIterator[SanProcess]:
    async with array(tmp_path, "--allow-chaos") as running:
        yield running


@pytest.fixture(params=["fc", "iscsi"])
async def either(tmp_path: Path, request: pytest.FixtureRequest) -> AsyncIterator[SanProcess]:
    """An array that hosts reach over gRPC or over iSCSI. The guarantees are the same."""
    async with array(tmp_path, iscsi=request.param == "iscsi") as running:
        yield running


class TestKilling:
    """SIGKILL at any moment loses no acknowledged write or reservation."""

    async def test_acknowledged_writes_survive_kills(self, either: SanProcess) -> None:
        """Eight kills at random points in a queue of writes."""
        rng = random.Random(7)
        written: dict[int, set[int]] = {}  # lba -> possible contents
        async with host("a", either) as a:
            for round in range(8):
                await a.ready()
                pending: dict[asyncio.Future[Result], tuple[int, int]] = {}
                for index in range(64):
                    lba, number = index, 1 + round * 1_000 + index
                    pending[a.submit(Write(lba, block(number)))] = (lba, number)
                needed = rng.randrange(1, 64)
                while sum(future.done() for future in pending) < needed:
                    await asyncio.wait(
                        [future for future in pending if not future.done()], return_when=asyncio.FIRST_COMPLETED
                    )
                await either.end(signal.SIGKILL)
                await asyncio.wait(pending)
                for future, (lba, number) in pending.items():
                    if future.result() == GOOD:
                        written[lba] = {number}
                    else:
                        assert future.result() == UNKNOWN
                        written.setdefault(lba, {0}).add(number)
                await either.start()
                await a.ready()
                for lba, allowed in written.items():
                    payload = (await a.execute(Read(lba, 1))).payload
                    assert payload in {block(number) for number in allowed}, lba
                    assert isinstance(payload, bytes)
                    written[lba] = {int.from_bytes(payload[:8], "big")}

    async def test_acknowledged_registrations_survive_kills(self, either: SanProcess) -> None:
        """After each of eight kills, the last acknowledged key or a later one is registered."""
        rng = random.Random(8)
        async with host("a", either) as a:
            last = 0
            for _ in range(8):
                await a.ready()
                futures = [a.submit(register(key)) for key in range(last + 1, last + 33)]
                needed = rng.randrange(1, 32)
                while not futures[needed - 1].done():
                    await asyncio.wait((futures[needed - 1],))
                await either.end(signal.SIGKILL)
                await asyncio.wait(futures)
                acknowledged = sum(future.result() == GOOD for future in futures)
                assert acknowledged >= needed
                await either.start()
                await a.ready()
                status = await registrations(a)
                (row,) = status.registrations
                assert last + acknowledged <= row.key <= last + 32
                assert status.pr_generation == 0, "PRgeneration restarts at power on"
                last = row.key

    async def test_reservation_and_journal_survive_a_kill(self, either: SanProcess) -> None:
        async with host("a", either) as a, host("b", either) as b:
            await a.execute(register(0xA))
            assert await a.execute(PersistentReserveOut(ReserveOut.RESERVE, 0xA)) == GOOD
            before = await either.journal()
            await either.end(signal.SIGKILL)
            await either.start()
            await b.ready()
            assert await b.execute(Write(0, block(1))) == CONFLICT
            assert (await either.journal())[: len(before)] == before

    async def test_write_cache_loses_only_unflushed_writes_on_a_kill(self, tmp_path: Path) -> None:
        async with array(tmp_path, "--write-cache", "on") as san, host("a", san) as a:
            await a.execute(Write(0, block(1), fua=False))
            await a.execute(SynchronizeCache())
            await a.execute(Write(1, block(2), fua=False))
            await a.execute(Write(2, block(3), fua=True))
            assert (await a.execute(Read(0, 3))).payload == block(1) + block(2) + block(3)
            await san.end(signal.SIGKILL)
            await san.start()
            await a.ready()
            assert (await a.execute(Read(0, 3))).payload == block(1) + block(0) + block(3)

    async def test_graceful_stop_flushes_the_write_cache(self, tmp_path: Path) -> None:
        async with array(tmp_path, "--write-cache", "on") as san, host("a", san) as a:
            await a.execute(Write(1, block(2), fua=False))
            assert await san.end(signal.SIGTERM) == 0
            await san.start()
            await a.ready()
            assert (await a.execute(Read(1, 1))).payload == block(2)


class TestSessions:
    """Session reinstatement, which makes it safe to retry after UNKNOWN."""

    async def login(
        self, san: SanProcess, initiator: str = "a"
    ) -> grpc.aio.StreamStreamCall[san_pb2.PathRequest, san_pb2.PathResponse]:
        call = san_pb2_grpc.SanStub(san.channel()).Path(timeout=DEADLINE_S)
        login = san_pb2.PathLogin(protocol_version=2, target=TARGET, initiator=initiator, port="A")
        await call.write(san_pb2.PathRequest(login=login))
        response = await call.read()
        assert isinstance(response, san_pb2.PathResponse)
        assert response.login.accepted, response.login.reason
        return call

    async def test_second_login_aborts_the_first_stream(self, san: SanProcess) -> None:
        old = await self.login(san)
        await self.login(san)
        async with asyncio.timeout(DEADLINE_S):
            assert await old.code() is grpc.StatusCode.ABORTED

    async def test_command_on_a_replaced_stream_is_not_executed(self, san: SanProcess) -> None:
        old = await self.login(san)
        await self.login(san)
        late = san_pb2.PathRequest(commands=[scsi_codec.command_to_wire(1, LUN, Write(0, block(1)))])
        with contextlib.suppress(grpc.aio.AioRpcError, asyncio.InvalidStateError):  # the stream may have ended by now
            await old.write(late)
        async with asyncio.timeout(DEADLINE_S):
            # The client library reports INTERNAL for a write to a stream that has ended.
            assert await old.code() in (grpc.StatusCode.ABORTED, grpc.StatusCode.INTERNAL)
        async with host("b", san) as b:
            assert (await b.execute(Read(0, 1))).payload == block(0)

    async def test_frozen_arrays_backlog_is_not_executed_after_a_new_login(self, either: SanProcess) -> None:
        """Writes stuck in a frozen array are UNKNOWN, and none may take effect once the path is back."""
        async with host("a", either) as a:
            either.signal(signal.SIGSTOP)
            set_command_timeout(a.initiator, PATH, SHORT_TIMEOUT_S)
            stuck = [a.submit(Write(lba, block(7))) for lba in range(20)]
            await asyncio.wait(stuck)
            assert {future.result() for future in stuck} == {UNKNOWN}
            set_command_timeout(a.initiator, PATH, DEADLINE_S)
            either.signal(signal.SIGCONT)
            await a.ready()
            seen = (await a.execute(Read(0, 20))).payload
            assert await a.execute(Write(30, block(8))) == GOOD
            assert (await a.execute(Read(0, 20))).payload == seen

    @pytest.mark.parametrize("direction", PathDirection)
    async def test_cut_path_returns_unknown_and_recovers_when_healed(
        self, either: SanProcess, direction: PathDirection
    ) -> None:
        expected = block(1) if direction is PathDirection.IN else block(0)
        async with host("a", either) as a, host("b", either) as b:
            a.initiator.cut(PATH, direction)
            await write_without_response(a, b, expected)
            await a.path(False)
            assert await a.execute(Read(0, 1)) == UNKNOWN
            set_command_timeout(a.initiator, PATH, DEADLINE_S)
            a.initiator.heal(PATH)
            await a.ready()
            assert (await a.execute(Read(0, 1))).payload == expected

    async def test_path_goes_down_on_a_kill_and_up_on_a_restart(self, either: SanProcess) -> None:
        async with host("a", either) as a:
            await either.end(signal.SIGKILL)
            await a.path(False)
            await either.start()
            await a.path(True)
            assert a.changes == [True, False, True]


class TestFaults:
    """The array's fault injection service."""

    @pytest.mark.parametrize("fault", ["drop_requests", "drop_answers"])
    async def test_dropped_command_is_unknown_and_other_initiators_are_unaffected(
        self, san: SanProcess, fault: str
    ) -> None:
        chaos = san.chaos()
        expected = block(1) if fault == "drop_answers" else block(0)
        async with host("a", san) as a, host("b", san) as b:
            await chaos.SetFault(san_pb2.SanFault(initiator="a", **{fault: True}))  # type: ignore[arg-type]
            await write_without_response(a, b, expected)
            assert (await b.execute(Read(0, 1))).payload == expected
            set_command_timeout(a.initiator, PATH, DEADLINE_S)
            await chaos.ClearFaults(san_pb2.SanFaultsRequest())
            await a.ready()

    async def test_refused_initiator_loses_its_path_until_the_fault_is_cleared(self, san: SanProcess) -> None:
        chaos = san.chaos()
        async with host("a", san) as a:
            await chaos.SetFault(san_pb2.SanFault(initiator="a", refuse=True))
            await a.path(False)
            assert len((await chaos.ListFaults(san_pb2.SanFaultsRequest())).faults) == 1
            await chaos.ClearFaults(san_pb2.SanFaultsRequest(initiator="a"))
            await a.path(True)

    async def test_delayed_responses_keep_their_order(self, san: SanProcess) -> None:
        async with host("a", san) as a:
            await san.chaos().SetFault(san_pb2.SanFault(delay_ms=100))
            loop = asyncio.get_running_loop()
            began = loop.time()
            order: list[int] = []
            futures = [a.submit(Write(0, block(number))) for number in range(5)]
            for number, future in enumerate(futures):
                future.add_done_callback(lambda _, number=number: order.append(number))  # type: ignore[misc]
            await asyncio.wait(futures)
            assert loop.time() - began >= 0.09
            assert order == sorted(order)

    async def test_commands_delayed_in_the_node_keep_their_order_or_time_out(self, either: SanProcess) -> None:
        """The timeout runs from when a command is submitted, not from when it is sent."""
        async with host("a", either) as a, host("b", either) as b:
            delay_commands(a.initiator, PATH, 0.02)
            order: list[int] = []
            futures = [a.submit(Write(0, block(number))) for number in range(5)]
            for number, future in enumerate(futures):
                future.add_done_callback(lambda _, number=number: order.append(number))  # type: ignore[misc]
            await asyncio.wait(futures)
            assert {future.result().status for future in futures} == {Status.GOOD}
            assert order == sorted(order)
            delay_commands(a.initiator, PATH, DEADLINE_S)
            set_command_timeout(a.initiator, PATH, SHORT_TIMEOUT_S)
            assert await a.execute(Write(0, block(9))) == UNKNOWN
            assert (await b.execute(Read(0, 1))).payload == block(4)
            set_command_timeout(a.initiator, PATH, DEADLINE_S)
            delay_commands(a.initiator, PATH, 0.0)
            await a.ready()

    async def test_fault_injection_requires_allow_chaos(self, tmp_path: Path) -> None:
        async with array(tmp_path) as san:
            with pytest.raises(grpc.aio.AioRpcError) as refused:
                await san.chaos().SetFault(san_pb2.SanFault(initiator="a", refuse=True))
            assert refused.value.code() is grpc.StatusCode.UNIMPLEMENTED


class TestJournal:
    """The journal as read over gRPC."""

    async def test_journal_shows_that_the_preempted_owners_write_was_refused(self, either: SanProcess) -> None:
        async with host("a", either) as a, host("b", either) as b:
            await a.execute(register(0xA))
            await a.execute(PersistentReserveOut(ReserveOut.RESERVE, 0xA))
            assert await a.execute(Write(0, block(1))) == GOOD
            await b.execute(register(0xB))
            assert await b.execute(PersistentReserveOut(ReserveOut.PREEMPT, 0xB, 0xA)) == GOOD
            assert await a.execute(Write(0, block(2))) == CONFLICT
            assert await b.execute(Write(0, block(3))) == GOOD
        rows = await either.journal()
        assert [row.sequence for row in rows] == list(range(1, len(rows) + 1))
        preempted = next(row.sequence for row in rows if row.command == "PERSISTENT RESERVE OUT PREEMPT")
        writes = [row for row in rows if row.command == "WRITE"]
        assert [(row.nexus.initiator, scsi_codec.status_from_wire(row.status), row.key) for row in writes] == [
            ("a", Status.GOOD, 0xA),
            ("a", Status.RESERVATION_CONFLICT, 0),
            ("b", Status.GOOD, 0xB),
        ]
        assert not writes[1].HasField("key")
        assert writes[0].sequence < preempted < writes[1].sequence

    async def test_following_the_journal_delivers_new_rows(self, san: SanProcess) -> None:
        stream = san.admin().ReadJournal(san_pb2.SanJournalRequest(follow=True), timeout=DEADLINE_S)
        async with host("a", san) as a:
            await a.execute(Write(9, block(1)))
            async for chunk in stream:
                if any(row.command == "WRITE" and row.lba == 9 for row in chunk.rows):
                    break


class TestAdministration:
    """The SanAdmin service."""

    async def test_lun_lifecycle(self, san: SanProcess) -> None:
        """Create, unmask, write, grow, list and delete."""
        admin, lun = san.admin(), LunId(9)
        async with host("a", san) as a:
            assert (await admin.CreateLun(san_pb2.LunCreateRequest(lun=lun, blocks=8))).ok
            assert (await a.execute(Read(0, 1), lun)).sense is not None
            assert (await admin.UnmaskLun(san_pb2.LunMaskRequest(lun=lun, initiator="a"))).ok
            assert await a.execute(Write(0, block(1)), lun) == GOOD
            assert (await admin.ResizeLun(san_pb2.LunSizeRequest(lun=lun, blocks=16))).ok
            assert (await a.execute(Read(15, 1), lun)).status is Status.CHECK_CONDITION  # capacity has changed
            assert (await a.execute(Read(15, 1), lun)).payload == block(0)
            await a.execute(register(0xA), lun)
            row = next(row for row in (await admin.ListLuns(san_pb2.LunListRequest())).luns if row.lun == lun)
            assert (row.blocks, list(row.initiators), row.registrations[0].key) == (16, ["a"], 0xA)
            reply = await admin.DeleteLun(san_pb2.LunDeleteRequest(lun=lun))
            assert (reply.ok, reply.code) == (False, "REGISTERED")
            assert (await admin.DeleteLun(san_pb2.LunDeleteRequest(lun=lun, force=True))).ok
        assert sorted(path.name for path in san.data.glob("lun-*")) == ["lun-2.blocks"]

    async def test_sessions_of_both_transports_are_listed(self, tmp_path: Path) -> None:
        """The port name of an iSCSI nexus consists of its ISID and portal group."""
        async with (
            array(tmp_path, iscsi=True) as san, host("a", san) as a, host("b", san, transport=Transport.FC) as b,
        ):  # fmt: skip
            assert await a.execute(Write(0, block(1))) == GOOD
            assert (await b.execute(Read(0, 1))).payload == block(1)
            rows = (await san.admin().ListSessions(san_pb2.SanSessionsRequest())).sessions
        assert [(row.nexus.initiator, row.nexus.port, row.transport) for row in rows] == [
            ("a", port_of(isid_of(PATH), 1), "iscsi"), ("b", PATH, "grpc"),
        ]  # fmt: skip
        assert all(row.commands >= 2 for row in rows)

    async def test_sessions_and_counters_are_reported(self, san: SanProcess) -> None:
        admin = san.admin()
        async with host("a", san) as a:
            await a.execute(Write(0, block(1)))
            (session,) = (await admin.ListSessions(san_pb2.SanSessionsRequest())).sessions
            assert (session.nexus.initiator, session.nexus.port) == ("a", "A")
            assert session.peer.startswith("ipv4:127.0.0.1:")
            counters = (await admin.Counters(san_pb2.SanCountersRequest())).counters
            assert counters["WRITE GOOD"] == 1


class TestMisuse:
    """Invalid input from the network or the command line is refused with an explanation."""

    @pytest.mark.parametrize(
        "command",
        [
            san_pb2.ScsiCommand(lun=2),
            san_pb2.ScsiCommand(lun=2, reserve_out=san_pb2.ScsiPersistentReserveOut(action=99, type=5)),
            san_pb2.ScsiCommand(lun=2, reserve_out=san_pb2.ScsiPersistentReserveOut(action=1, type=4)),
            san_pb2.ScsiCommand(lun=2, reserve_in=san_pb2.ScsiPersistentReserveIn(action=4)),
            san_pb2.ScsiCommand(lun=2, write=san_pb2.ScsiWrite(data=b"short")),
            san_pb2.ScsiCommand(lun=2, write=san_pb2.ScsiWrite(lba=2**64 - 1, data=bytes(512))),
            san_pb2.ScsiCommand(lun=2, read=san_pb2.ScsiRead(blocks=2**32 - 1)),
            san_pb2.ScsiCommand(lun=2**32 - 1, test_unit_ready=san_pb2.ScsiTestUnitReady()),
        ],
        ids=lambda command: str(command.WhichOneof("command")),
    )
    async def test_malformed_command_is_an_illegal_request(self, san: SanProcess, command: san_pb2.ScsiCommand) -> None:
        call = await TestSessions().login(san)
        ready = san_pb2.ScsiCommand(tag=1, lun=2, test_unit_ready=san_pb2.ScsiTestUnitReady())
        command.tag = 2
        await call.write(san_pb2.PathRequest(commands=[ready, command]))
        results: dict[int, san_pb2.ScsiResult] = {}
        while 2 not in results:
            response = await call.read()
            assert isinstance(response, san_pb2.PathResponse)
            results |= {result.tag: result for result in response.results}
        assert (results[2].status, results[2].sense.key) == (san_pb2.SCSI_STATUS_CHECK_CONDITION, 5)

    @pytest.mark.parametrize(
        "login",
        [
            san_pb2.PathLogin(protocol_version=1, target=TARGET, initiator="a", port="A"),
            san_pb2.PathLogin(protocol_version=2, target="other", initiator="a", port="A"),
            san_pb2.PathLogin(protocol_version=2, target=TARGET, initiator="", port="A"),
            san_pb2.PathLogin(protocol_version=2, target=TARGET, initiator="a" * 224, port="A"),
            san_pb2.PathLogin(protocol_version=2, target=TARGET, initiator="a\n", port="A"),
            None,
        ],
    )
    async def test_invalid_login_is_refused_with_a_reason(
        self, san: SanProcess, login: san_pb2.PathLogin | None
    ) -> None:
        call = san_pb2_grpc.SanStub(san.channel()).Path(timeout=DEADLINE_S)
        await call.write(san_pb2.PathRequest(login=login))
        response = await call.read()
        assert isinstance(response, san_pb2.PathResponse)
        assert not response.login.accepted
        assert response.login.reason

    async def test_second_array_on_the_same_directory_is_refused(self, san: SanProcess) -> None:
        status, output = await SanProcess(san.data, 0).run_until_exit()
        assert status == 2
        assert "another array is using this directory" in output

    async def test_busy_port_is_reported(self, san: SanProcess, tmp_path: Path) -> None:
        status, output = await SanProcess(tmp_path / "other", san.port).run_until_exit()
        assert status == 3
        assert f"127.0.0.1:{san.port} is busy" in output

    @pytest.mark.parametrize("damage", ["database", "blocks missing", "blocks short", "checksum"])
    async def test_damaged_directory_is_refused_with_file_and_remedy(self, tmp_path: Path, damage: str) -> None:
        async with array(tmp_path) as san:
            await san.end(signal.SIGTERM)
            file = san.data / ("array.sqlite" if damage in ("database", "checksum") else f"lun-{LUN}.blocks")
            if damage == "database":
                file.write_bytes(b"garbage" * 1_000)
            elif damage == "blocks missing":
                file.unlink()
            elif damage == "blocks short":
                file.write_bytes(bytes(BLOCKS))
            else:
                with contextlib.closing(sqlite3.connect(file)) as database, database:
                    database.execute("UPDATE luns SET checksum = checksum + 1")
            status, output = await san.run_until_exit()
            assert status == 2
            assert str(file) in output
            assert "Restore the directory" in output

    async def test_invalid_lun_option_is_refused(self, tmp_path: Path) -> None:
        status, output = await SanProcess(tmp_path / "array", 0, ("--lun", "300:5")).run_until_exit()
        assert status == 2
        assert "LUN numbers must be between 0 and 255" in output

    @pytest.mark.parametrize("luns", ["4-1", "1-", "-2", "1,", "x"])
    async def test_malformed_unmask_range_is_refused(self, tmp_path: Path, luns: str) -> None:
        """An accidentally empty range would leave the disks masked."""
        status, output = await SanProcess(tmp_path / "array", 0, (f"--unmask={luns}:*",)).run_until_exit()
        assert status == 2
        assert "is not IDS:INITIATOR" in output

    async def test_duplicate_or_empty_target_is_refused(self, tmp_path: Path) -> None:
        for option, expected in ((f"{TARGET}=2", "names must be unique"), ("iqn.2026-01.lab:x=", "is not NAME=ID")):
            status, output = await SanProcess(tmp_path / "array", 0, ("--target", option)).run_until_exit()
            assert status == 2
            assert expected in output
