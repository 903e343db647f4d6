"""QEMU guests on exported disks: they continue after a failover, and only one can write."""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import sys
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path
from signal import SIGCONT, SIGSTOP
from subprocess import PIPE

import pytest
import pytest_asyncio
import structlog

from hvcluster.v1 import san_pb2
from model.cluster.vocabulary import BLOCK_BYTES, FencingToken, NodeId
from model.storage.journal import JOURNAL_LBA
from model.storage.scsi import Read
from node.array.disk_export import DiskExporter
from node.guest.host import VmHost
from node.guest.interface import Placement
from node.guest.program import ProgramFile
from node.rhs.services.qemu import CannotStart, Hardware, QemuProcess
from node.rhs.services.virtual_machine import VirtualMachine
from node.rhs.types import CannotRun
from orchestrator.driver.state import start_time
from tests.node.array.test_disk_export import NEW, OLD, Owner, blank, in_thread
from tests.node.array.test_disk_export import owner as _owner
from tests.node.array.test_disk_export import san as _san
from tests.node.guest.test_http import Lab, San, get
from tests.node.rhs.boot_image import COUNTER_BLOCK, boot_image
from tests.san.san_process import DEADLINE_S, LUN, PATH, TARGET, Host, SanProcess

pytestmark = [pytest.mark.system, pytest.mark.asyncio(loop_scope="module")]
owner, san = _owner, _san


async def until(condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(DEADLINE_S):
        while not condition():  # noqa: ASYNC110  (polls a file)
            await asyncio.sleep(0.01)


class Guests:
    """Successive runs of one guest. Each run prints its counter to its own serial file."""

    def __init__(self, folder: Path) -> None:
        self.image = folder / "boot.raw"
        self.image.write_bytes(boot_image(JOURNAL_LBA, keep_counting=True))
        self.serial = folder / "serial"
        self.made: list[VirtualMachine] = []

    async def start(self, disk: str, fencing_token: FencingToken) -> VirtualMachine:
        """Bring a new run online."""
        properties = {
            "disk": disk, "image": str(self.image), "memory_mb": "16", "serial_file": str(self.serial),
            "fencing_token": str(fencing_token),
        }  # fmt: skip
        machine = VirtualMachine(properties)
        self.made.append(machine)
        await in_thread(machine.online)
        return machine

    def counts(self, fencing_token: FencingToken) -> list[int]:
        """Return the numbers that a run printed. Each is printed after it is written."""
        serial = Path(f"{self.serial}.{fencing_token}")
        return [int(line.split()[1]) for line in serial.read_text().split("\n")[:-1]] if serial.exists() else []


@pytest.fixture
def guests(tmp_path: Path) -> Iterator[Guests]:
    """A guest factory that terminates all its guests afterwards."""
    if shutil.which("qemu-system-x86_64") is None:
        pytest.skip("qemu-system-x86_64 is not installed (packages qemu-system-x86, qemu-block-extra)")
    made = Guests(tmp_path)
    yield made
    for machine in made.made:
        machine.terminate()


@pytest_asyncio.fixture(loop_scope="module")
async def successor(owner: Owner) -> AsyncIterator[DiskExporter]:
    """The disk exporter of HyperV-2."""
    made = DiskExporter(NEW.node, owner.two.initiator, TARGET, structlog.get_logger())
    yield made
    made.end()


async def counter(owner: Owner) -> int:
    """Return the counter stored on the disk."""
    data = (await owner.two.execute(Read(COUNTER_BLOCK, 1))).payload
    assert isinstance(data, bytes)
    assert len(data) == BLOCK_BYTES
    return int.from_bytes(data[:4], "little")


async def test_frozen_guest_is_fenced_and_successor_continues_its_counter(
    owner: Owner, successor: DiskExporter, guests: Guests, san: SanProcess
) -> None:
    await blank(owner)
    first = await guests.start(owner.address, OLD.fencing_token)
    await until(lambda: len(guests.counts(OLD.fencing_token)) > 5)
    os.kill(first.pid, SIGSTOP)
    before = guests.counts(OLD.fencing_token)[-1]
    await owner.take(owner.two, NEW, victim=OLD)
    left = await counter(owner)
    assert left in (before, before + 1), "the last number may be written but not yet printed"

    second = await guests.start(successor.export("D1", NEW.fencing_token, LUN), NEW.fencing_token)
    await until(lambda: len(guests.counts(NEW.fencing_token)) > 5)
    assert guests.counts(NEW.fencing_token)[:5] == list(range(left + 1, left + 6))

    rows = len(await san.journal())
    os.kill(first.pid, SIGCONT)
    await until(lambda: not alive(first))
    refused = [row for row in (await san.journal())[rows:] if row.status == san_pb2.SCSI_STATUS_RESERVATION_CONFLICT]
    assert refused
    assert guests.counts(OLD.fencing_token)[-1] <= left
    assert alive(second)


@contextlib.asynccontextmanager
async def vm_host(node: NodeId, host: Host, relay: DiskExporter, program: ProgramFile) -> AsyncIterator[Lab]:
    """Run a VM host that has this program in VM D1."""
    made: Lab

    def started(group: str, fencing_token: FencingToken, address: str) -> None:
        made.started[(group, fencing_token)] = address
        made.changed.set()

    def stopped(group: str, fencing_token: FencingToken, cause: str, reason: str) -> None:
        made.stopped.append((group, fencing_token, cause, reason))
        made.changed.set()

    vms = VmHost(
        Placement(node, f"HyperV-{node}"), host.initiator.submit, started, stopped, 60_000_000,
        programs={"D1": program}, export=relay.export,
    )  # fmt: skip
    made = Lab(San(), vms)
    try:
        yield made
    finally:
        await vms.close()


async def test_qemu_program_crashes_when_fenced_and_continues_on_next_host(
    owner: Owner, successor: DiskExporter, guests: Guests, tmp_path: Path
) -> None:
    await blank(owner)
    arguments = ("--image", str(guests.image), "--memory-mb", "16", "--serial-file", str(guests.serial))
    program = ProgramFile("qemu", arguments, str(tmp_path / "log"))
    async with (
        vm_host(OLD.node, owner.one, owner.relay, program) as one,
        vm_host(NEW.node, owner.two, successor, program) as two,
    ):
        one.host.start("D1", OLD.fencing_token, LUN, 0, (PATH,), True)
        assert (await get(f"{await one.online('D1', OLD.fencing_token)}/"))[0] == 200
        await until(lambda: len(guests.counts(OLD.fencing_token)) > 5)
        await owner.take(owner.two, NEW, victim=OLD)
        await one.until(lambda: bool(one.stopped))
        assert one.stopped[0][2] == "crashed"
        assert "the guest has stopped: io-error" in (tmp_path / "log").read_text()
        left = await counter(owner)
        assert guests.counts(OLD.fencing_token)[-1] == left

        two.host.start("D1", NEW.fencing_token, LUN, 0, (PATH,), False)
        await two.online("D1", NEW.fencing_token)
        await until(lambda: len(guests.counts(NEW.fencing_token)) > 5)
        assert guests.counts(NEW.fencing_token)[:5] == list(range(left + 1, left + 6))


async def test_guest_exits_with_its_parent_process(guests: Guests) -> None:
    code = (
        "import sys; from node.rhs.services.qemu import Hardware, QemuProcess;"
        f"print(QemuProcess('guest', Hardware({str(guests.image)!r}, 16)).pid, flush=True); sys.stdin.read()"
    )
    process = await asyncio.create_subprocess_exec(sys.executable, "-c", code, stdin=PIPE, stdout=PIPE)
    assert process.stdout is not None
    try:
        async with asyncio.timeout(DEADLINE_S):
            pid = int(await process.stdout.readline())
        assert start_time(pid)
    finally:
        process.kill()
        await process.wait()
    await until(lambda: not start_time(pid))


async def test_start_failure_includes_qemu_error_output(guests: Guests) -> None:
    with pytest.raises(CannotStart, match="No such file"):
        await in_thread(lambda: QemuProcess("guest", Hardware(f"{guests.image}.none", 16)))


def alive(machine: VirtualMachine) -> bool:
    """Return the result of the IsAlive check."""
    try:
        return machine.is_alive()
    except CannotRun:
        return False
