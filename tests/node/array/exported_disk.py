"""An array process, and a node that owns and exports one of its disks."""

import asyncio
from collections.abc import AsyncIterator, Callable

import pytest
import pytest_asyncio
import structlog

from model.cluster.definition import initiator_name
from model.cluster.vocabulary import BLOCK_BYTES, FencingToken, NodeId, ReservationKey
from model.storage.scsi import (
    GOOD,
    Command,
    FullStatus,
    PersistentReserveIn,
    PersistentReserveOut,
    ReserveIn,
    ReserveOut,
    Write,
)
from node.array.blocking_session import DiskSession
from node.array.disk_export import DiskExporter
from node.iscsi.login import LoginOptions
from runtime.process import ports
from tests.san.san_process import BLOCKS, DEADLINE_S, LUN, TARGET, Host, SanProcess, host

NAMES = tuple(initiator_name(name) for name in ("HyperV-1", "HyperV-2", "HyperV-3"))
OLD, NEW = (ReservationKey(FencingToken(n), NodeId(n)) for n in (1, 2))
ISID = bytes.fromhex("801234560000")
BLOCK = b"\x5a" * BLOCK_BYTES


async def in_thread[T](work: Callable[[], T]) -> T:
    """Run blocking work in a thread, leaving the event loop free for the exporter."""
    async with asyncio.timeout(DEADLINE_S):
        return await asyncio.to_thread(work)


async def expect_good(host: Host, command: Command) -> None:
    """Execute a command, retrying after unit attentions, and assert that it succeeds."""
    while (result := await host.execute(command)).sense is not None:
        pass
    assert result == GOOD


class Owner:
    """HyperV-1, which owns and exports the disk, and HyperV-2, which can preempt it."""

    def __init__(self, san: SanProcess, one: Host, two: Host) -> None:
        self.san, self.one, self.two = san, one, two
        self.relay = DiskExporter(OLD.node, one.initiator, TARGET, structlog.get_logger())
        self.address = self.relay.export("D1", OLD.fencing_token, LUN)

    async def take(self, host: Host, key: ReservationKey, victim: ReservationKey | None = None) -> None:
        """Register, then reserve the disk or preempt `victim`."""
        mine = key.encode()
        await expect_good(host, PersistentReserveOut(ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY, service_key=mine))
        if victim is None:
            await expect_good(host, PersistentReserveOut(ReserveOut.RESERVE, key=mine))
        else:
            await expect_good(host, PersistentReserveOut(ReserveOut.PREEMPT, key=mine, service_key=victim.encode()))

    async def program(self, isid: bytes = ISID) -> DiskSession:
        """Log in as a program, with an arbitrary initiator name."""
        port = int(self.address.split("/")[2].rpartition(":")[2])
        login = LoginOptions("iqn.2008-11.org.linux-kvm:guest", TARGET, isid)
        return await in_thread(lambda: DiskSession((ports.LOOPBACK, port), login, DEADLINE_S, DEADLINE_S))

    async def registered(self) -> list[tuple[str, str, int]]:
        """Return the initiator, port and key of every registration, as HyperV-2 sees them."""
        while not isinstance(status := (await self.two.execute(FULL_STATUS)).payload, FullStatus):
            pass
        return [(row.nexus.initiator, row.nexus.port, row.key) for row in status.registrations]


FULL_STATUS = PersistentReserveIn(ReserveIn.READ_FULL_STATUS)


async def blank(owner: Owner) -> None:
    """Fill the disk with zeros."""
    for lba in range(0, BLOCKS, 1024):
        await expect_good(owner.one, Write(lba, bytes(1024 * BLOCK_BYTES)))


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def san(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[SanProcess]:
    """One array shared by all tests. The `owner` fixture clears its reservations."""
    port, portal = ports.free(2)
    made = SanProcess(tmp_path_factory.mktemp("san") / "array", port, initiators=NAMES, iscsi_port=portal)
    try:
        await made.start()
        yield made
    finally:
        await made.close()


@pytest_asyncio.fixture(loop_scope="module")
async def owner(san: SanProcess) -> AsyncIterator[Owner]:
    """HyperV-1 holding the disk with fencing token 1."""
    async with host(NAMES[0], san) as one, host(NAMES[1], san) as two:
        await expect_good(one, PersistentReserveOut(ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY, service_key=1))
        await expect_good(one, PersistentReserveOut(ReserveOut.CLEAR, key=1))
        made = Owner(san, one, two)
        await made.take(one, OLD)
        yield made
        made.relay.end()
