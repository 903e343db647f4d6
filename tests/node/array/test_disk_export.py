"""Programs on a disk of their node's: a real array, real sockets, and owners that are preempted at the worst moment."""

from __future__ import annotations

import asyncio
import contextlib
import os
import resource
import socket
import sys
from collections.abc import AsyncIterator, Callable, Iterator
from functools import partial
from pathlib import Path
from signal import SIGCONT, SIGKILL, SIGSTOP
from typing import TypeVar
from urllib.parse import urlsplit

import pytest
import pytest_asyncio
import structlog

from hvcluster.v1 import san_pb2
from model.cluster.definition import initiator_name
from model.cluster.resources import EntryPoint, ResourceDefinition
from model.cluster.vocabulary import BLOCK_BYTES, Generation, LunId, NodeId, ReservationKey
from model.storage.scsi import (
    CONFLICT,
    GOOD,
    UNKNOWN,
    Command,
    FullStatus,
    PersistentReserveIn,
    PersistentReserveOut,
    Read,
    ReserveIn,
    ReserveOut,
    Result,
    Write,
)
from node.array.blocking_session import CannotLogIn, DiskSession
from node.array.disk_export import Claim, DiskRelay, admit
from node.array.path import Direction
from node.core.interface.effects import CallResource
from node.guest.interface import Placement
from node.iscsi.login import LoginOptions
from node.rhs.monitor import Roles
from runtime.iscsi.isid import isid_of
from runtime.process import ports
from tests.san.san_process import BLOCKS, DEADLINE_S, LUN, PATH, TARGET, Host, SanProcess, host

NAMES = tuple(initiator_name(name) for name in ("HyperV-1", "HyperV-2", "HyperV-3"))
OLD, NEW = (ReservationKey(Generation(n), NodeId(n)) for n in (1, 2))
ISID = bytes.fromhex("801234560000")
BLOCK = b"\x5a" * BLOCK_BYTES
T = TypeVar("T")


async def in_thread(work: Callable[[], T]) -> T:
    """What blocks, beside the loop that the relay needs."""
    async with asyncio.timeout(DEADLINE_S):
        return await asyncio.to_thread(work)


async def told(host: Host, command: Command) -> None:
    """A command that succeeds, past what the array has to tell first."""
    while (result := await host.execute(command)).sense is not None:
        pass
    assert result == GOOD


class Owner:
    """HyperV-1 with the disk, which it lends; and HyperV-2, which will take it."""

    def __init__(self, san: SanProcess, one: Host, two: Host) -> None:
        self.san, self.one, self.two = san, one, two
        self.relay = DiskRelay(OLD.node, one.initiator, TARGET, structlog.get_logger())
        self.address = self.relay.lend("D1", OLD.generation, LUN)

    async def take(self, host: Host, key: ReservationKey, victim: ReservationKey | None = None) -> None:
        """Register and reserve, or preempt who has it."""
        mine = key.encode()
        await told(host, PersistentReserveOut(ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY, service_key=mine))
        if victim is None:
            await told(host, PersistentReserveOut(ReserveOut.RESERVE, key=mine))
        else:
            await told(host, PersistentReserveOut(ReserveOut.PREEMPT, key=mine, service_key=victim.encode()))

    async def program(self, isid: bytes = ISID) -> DiskSession:
        """A program logs in, under whatever name it likes."""
        port = int(self.address.split("/")[2].rpartition(":")[2])
        who = LoginOptions("iqn.2008-11.org.linux-kvm:guest", TARGET, isid)
        return await in_thread(lambda: DiskSession((ports.LOOPBACK, port), who, DEADLINE_S, DEADLINE_S))

    async def registered(self) -> list[tuple[str, str, int]]:
        """Initiator, port and key of every registration, as HyperV-2 sees them."""
        while not isinstance(status := (await self.two.execute(FULL_STATUS)).payload, FullStatus):
            pass
        return [(row.nexus.initiator, row.nexus.port, row.key) for row in status.registrations]


pytestmark = pytest.mark.asyncio(loop_scope="module")
FULL_STATUS = PersistentReserveIn(ReserveIn.READ_FULL_STATUS)


async def blank(owner: Owner) -> None:
    """Nobody has used the disk."""
    for lba in range(0, BLOCKS, 1024):
        await told(owner.one, Write(lba, bytes(1024 * BLOCK_BYTES)))


async def write(program: DiskSession, lba: int = 3) -> Result:
    """The answer to a write, past what the array tells first."""
    while (result := await in_thread(lambda: program.ask(LUN, Write(lba, BLOCK)))).sense is not None:
        pass
    return result


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def san(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[SanProcess]:
    """One array for all: each test begins with a disk that nobody has."""
    port, portal = ports.free(2)
    made = SanProcess(tmp_path_factory.mktemp("san") / "array", port, initiators=NAMES, iscsi_port=portal)
    try:
        await made.start()
        yield made
    finally:
        await made.close()


@pytest_asyncio.fixture(loop_scope="module")
async def owner(san: SanProcess) -> AsyncIterator[Owner]:
    """HyperV-1 holds the disk under its key of generation 1."""
    async with host(NAMES[0], san) as one, host(NAMES[1], san) as two:
        await told(one, PersistentReserveOut(ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY, service_key=1))
        await told(one, PersistentReserveOut(ReserveOut.CLEAR, key=1))
        made = Owner(san, one, two)
        await made.take(one, OLD)
        yield made
        made.relay.end()


async def test_a_program_writes_as_its_node_may_and_leaves_nothing_behind(owner: Owner) -> None:
    """Its session is a nexus of its own under the node's name and key; when it ends, so does its registration."""
    program = await owner.program()
    assert await write(program) == GOOD
    assert (await in_thread(lambda: program.ask(LUN, Read(3, 1)))).payload == BLOCK
    assert (NAMES[0], f"{ISID.hex()},1", OLD.encode()) in await owner.registered()
    await in_thread(program.close)
    async with asyncio.timeout(DEADLINE_S):
        while len(await owner.registered()) > 1:
            pass
    assert await owner.one.execute(Write(4, BLOCK)) == GOOD, "the node still holds its disk"


async def test_who_preempts_the_node_fences_its_programs(owner: Owner) -> None:
    """A late write is refused, on the session that was let in before; so is every new session."""
    program = await owner.program()
    assert await write(program) == GOOD
    await owner.take(owner.two, NEW, victim=OLD)
    assert await write(program) == CONFLICT
    await in_thread(program.close)
    assert await owner.registered() == [(NAMES[1], PATH, NEW.encode())]


async def test_a_program_that_comes_too_late_gets_no_registration(owner: Owner) -> None:
    """The key it would be registered under is gone: the array never hears of it."""
    await owner.take(owner.two, NEW, victim=OLD)
    before = len(await owner.san.journal())
    with pytest.raises(CannotLogIn, match="not authorized to use the target"):
        await owner.program()
    assert await owner.registered() == [(NAMES[1], PATH, NEW.encode())]
    rows = (await owner.san.journal())[before:]
    assert not [row for row in rows if row.nexus.port.startswith(ISID.hex()) and row.service_key]


class Interrupted(DiskSession):
    """A session that has something happen before its `at`-th command."""

    def __init__(self, address: tuple[str, int], at: int, what: Callable[[], object]) -> None:
        super().__init__(address, LoginOptions(NAMES[0], TARGET, ISID), DEADLINE_S, DEADLINE_S)
        self.left, self._what = at, what

    def ask(self, lun: LunId, command: Command) -> Result:
        self.left -= 1
        if not self.left:
            self._what()
        return super().ask(lun, command)


def late_write(portal: int, at: int, claim: Claim, take: Callable[[], object]) -> Result:
    """What a program's write comes to whose disk is taken before the `at`-th step of letting it in, or after all."""
    with contextlib.closing(Interrupted((ports.LOOPBACK, portal), at, take)) as session:
        admit(session, claim)
        while (result := session.ask(LUN, Write(3, BLOCK))).sense is not None or session.left > 0:
            pass
        return result


async def test_whenever_the_disk_is_taken_a_program_is_let_in_before_or_not_at_all(owner: Owner) -> None:
    """A node frozen at any step of letting a program in finds, thawed, that nothing of it is registered."""
    loop = asyncio.get_running_loop()

    def take(taken: ReservationKey, victim: ReservationKey) -> None:
        asyncio.run_coroutine_threadsafe(owner.take(owner.two, taken, victim), loop).result(DEADLINE_S)

    holds = OLD
    for at in range(1, 9):
        taken = ReservationKey(Generation(2 * at), NEW.node)
        taking = partial(take, taken, holds)
        assert await in_thread(partial(late_write, owner.san.iscsi_port, at, Claim(LUN, holds), taking)) == CONFLICT
        assert await owner.registered() == [(NAMES[1], PATH, taken.encode())]
        holds = ReservationKey(Generation(2 * at + 1), OLD.node)
        await owner.take(owner.one, holds, victim=taken)


async def test_a_port_of_the_nodes_own_is_lent_to_nobody(owner: Owner) -> None:
    """A session under the ISID of a path would take that path's place, and its registration with it."""
    with pytest.raises(CannotLogIn, match="not authorized to use the target"):
        await owner.program(isid_of(PATH))
    assert owner.one.initiator.is_up(PATH)


async def test_a_program_loses_its_disk_with_the_path_of_its_node(owner: Owner) -> None:
    """And finds it again: under the same ISID the new session takes the place of the old one."""
    program = await owner.program()
    owner.one.initiator.cut(PATH, Direction.BOTH)
    assert await write(program) == UNKNOWN
    with pytest.raises(CannotLogIn, match="target is unavailable"):
        await owner.program()
    owner.one.initiator.heal(PATH)
    await owner.one.path(True)
    again = await owner.program()
    assert await write(again) == GOOD
    await in_thread(again.close)


@contextlib.contextmanager
def no_file_more() -> Iterator[None]:
    """This process can open nothing."""
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    free = os.open(os.devnull, os.O_RDONLY)
    os.close(free)
    resource.setrlimit(resource.RLIMIT_NOFILE, (free, limits[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)


async def test_a_disk_stays_lent_when_the_node_has_run_out_of_files(owner: Owner) -> None:
    """Who comes meanwhile waits; whoever comes later is let in."""
    with socket.socket() as early:
        with no_file_more():
            early.connect((ports.LOOPBACK, urlsplit(owner.address).port))
            for _ in range(9):
                await asyncio.sleep(0)  # the relay finds out
        assert await write(await owner.program()) == GOOD


async def test_a_resource_whose_disk_cannot_be_lent_has_failed(owner: Owner) -> None:
    """A node without a file to spare goes on, and says what it could not do."""
    answers: asyncio.Queue[tuple[int, bool, str]] = asyncio.Queue()
    roles = Roles(
        Placement(OLD.node, "HyperV-1"), owner.relay, lambda *answer: answers.put_nowait(answer), pytest.fail,
        lambda *_: None, structlog.get_logger(),
    )  # fmt: skip
    shop = ResourceDefinition("Shop", "Database")
    with no_file_more():
        roles.call(CallResource(7, EntryPoint.ONLINE, "Shop", Generation(1), shop), lambda _: LUN)
        assert await answers.get() == (7, False, "its disk cannot be lent to it: Too many open files")


async def test_a_newer_generation_ends_what_was_lent_for_the_older(owner: Owner) -> None:
    """Also on the same node: what an older generation left running has no disk any more."""
    program = await owner.program()
    newer = ReservationKey(Generation(2), OLD.node)
    address = owner.relay.lend("D1", newer.generation, LUN)
    assert address != owner.address
    assert owner.relay.lend("D1", newer.generation, LUN) == address
    assert await write(program) == UNKNOWN


async def test_a_program_that_was_frozen_with_its_node_during_the_takeover_writes_no_more(owner: Owner) -> None:
    """Host, relay and program are one process here, which stands still while the disk changes hands."""
    await owner.take(owner.two, NEW, victim=OLD)
    key = ReservationKey(Generation(3), NodeId(3))
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "tests.node.array.lender", str(owner.san.iscsi_port), str(key.generation)),
        *(str(NEW.encode()),),
        stdout=asyncio.subprocess.PIPE, cwd=Path(__file__).parents[3],
    )  # fmt: skip
    assert process.stdout is not None
    try:
        async with asyncio.timeout(DEADLINE_S):
            for _ in range(20):
                assert (await process.stdout.readline()).startswith(b"wrote")
            process.send_signal(SIGSTOP)
            after = ReservationKey(Generation(4), NEW.node)
            await owner.take(owner.two, after, victim=key)
            taken = len(await owner.san.journal())
            process.send_signal(SIGCONT)
            said = (await process.stdout.read()).split(b"\n")
        assert said[-3:] == [b"refused RESERVATION_CONFLICT", b"logged out", b"no new session"]
        late = [row for row in (await owner.san.journal())[taken:] if row.command == "WRITE"]
        assert late
        assert {row.status for row in late} == {san_pb2.SCSI_STATUS_RESERVATION_CONFLICT}
    finally:
        if process.returncode is None:
            process.send_signal(SIGKILL)
            await process.wait()
