"""Disks exported to programs, with a real array and owners that are preempted at the worst moment."""

import asyncio
import contextlib
import os
import resource
import socket
import sys
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from signal import SIGCONT, SIGKILL, SIGSTOP
from urllib.parse import urlsplit

import pytest
import structlog
from structlog.testing import capture_logs

from hvcluster.v1 import san_pb2
from model.cluster.resources import EntryPoint, ResourceDefinition
from model.cluster.vocabulary import FencingToken, LunId, NodeId, ReservationKey
from model.storage.isid import isid_of
from model.storage.scsi import (
    CONFLICT,
    GOOD,
    UNKNOWN,
    Command,
    Read,
    Result,
    Write,
)
from node.array.blocking_session import CannotLogIn, DiskSession
from node.array.disk_export import OwnedDisk, admit
from node.array.path import PathDirection
from node.core.interface.effects import CallResource
from node.iscsi.login import LoginOptions
from node.rhs.roles import Roles
from node.vm.interface import VmEnvironment
from runtime.process import ports
from tests.node.array.exported_disk import (
    BLOCK,
    ISID,
    NAMES,
    NEW,
    OLD,
    Owner,
    in_thread,
)
from tests.node.array.exported_disk import owner as owner
from tests.node.array.exported_disk import san as san
from tests.runtime.process.other_user import as_other_user, needs_root
from tests.san.san_process import DEADLINE_S, LUN, PATH, TARGET

pytestmark = [pytest.mark.system, pytest.mark.asyncio(loop_scope="module")]


async def write(program: DiskSession, lba: int = 3) -> Result:
    """Write a block, retrying after unit attentions, and return the result."""
    while (result := await in_thread(lambda: program.execute(LUN, Write(lba, BLOCK)))).sense is not None:
        pass
    return result


@needs_root
async def test_program_of_another_user_is_refused(owner: Owner, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its session would have the node's reservation key, and could reach all the node's LUNs."""
    with as_other_user():
        foreign = socket.socket()
    with foreign, monkeypatch.context() as patch:
        foreign.connect((ports.LOOPBACK, urlsplit(owner.address).port))
        patch.setattr(socket, "create_connection", lambda *_, **__: foreign)
        with capture_logs() as logged, pytest.raises(CannotLogIn):
            await owner.program()
    assert [line["kind"] for line in logged if "kind" in line] == ["access-denied"]
    assert len(await owner.registered()) == 1


async def test_program_is_registered_with_node_key_until_it_logs_out(owner: Owner) -> None:
    program = await owner.program()
    assert await write(program) == GOOD
    assert (await in_thread(lambda: program.execute(LUN, Read(3, 1)))).payload == BLOCK
    assert (NAMES[0], f"{ISID.hex()},1", OLD.encode()) in await owner.registered()
    await in_thread(program.close)
    async with asyncio.timeout(DEADLINE_S):
        while len(await owner.registered()) > 1:
            pass
    assert await owner.one.execute(Write(4, BLOCK)) == GOOD, "the node still holds its disk"


async def test_preempting_the_node_fences_its_programs(owner: Owner) -> None:
    program = await owner.program()
    assert await write(program) == GOOD
    await owner.take(owner.two, NEW, victim=OLD)
    assert await write(program) == CONFLICT
    await in_thread(program.close)
    assert await owner.registered() == [(NAMES[1], PATH, NEW.encode())]


async def test_login_after_preemption_is_refused_without_registering(owner: Owner) -> None:
    await owner.take(owner.two, NEW, victim=OLD)
    before = len(await owner.san.journal())
    with pytest.raises(CannotLogIn, match="not authorized to use the target"):
        await owner.program()
    assert await owner.registered() == [(NAMES[1], PATH, NEW.encode())]
    rows = (await owner.san.journal())[before:]
    assert not [row for row in rows if row.nexus.port.startswith(ISID.hex()) and row.service_key]


class Interrupted(DiskSession):
    """A session that runs a callback before its `at`-th command."""

    def __init__(self, address: tuple[str, int], at: int, what: Callable[[], object]) -> None:
        super().__init__(address, LoginOptions(NAMES[0], TARGET, ISID), DEADLINE_S, DEADLINE_S)
        self.left, self._what = at, what

    def execute(self, lun: LunId, command: Command) -> Result:
        self.left -= 1
        if not self.left:
            self._what()
        return super().execute(lun, command)


def late_write(portal: int, at: int, claim: OwnedDisk, take: Callable[[], object]) -> Result:
    """Preempt the disk before the `at`-th command, and return the result of a write after that."""
    with contextlib.closing(Interrupted((ports.LOOPBACK, portal), at, take)) as session:
        admit(session, claim)
        while (result := session.execute(LUN, Write(3, BLOCK))).sense is not None or session.left > 0:
            pass
        return result


async def test_preemption_at_any_step_of_admission_leaves_no_registration(owner: Owner) -> None:
    loop = asyncio.get_running_loop()

    def take(taken: ReservationKey, victim: ReservationKey) -> None:
        asyncio.run_coroutine_threadsafe(owner.take(owner.two, taken, victim), loop).result(DEADLINE_S)

    holds = OLD
    for at in range(1, 9):
        taken = ReservationKey(FencingToken(2 * at), NEW.node)
        taking = partial(take, taken, holds)
        assert await in_thread(partial(late_write, owner.san.iscsi_port, at, OwnedDisk(LUN, holds), taking)) == CONFLICT
        assert await owner.registered() == [(NAMES[1], PATH, taken.encode())]
        holds = ReservationKey(FencingToken(2 * at + 1), OLD.node)
        await owner.take(owner.one, holds, victim=taken)


async def test_program_cannot_use_the_isid_of_a_node_path(owner: Owner) -> None:
    """Such a session would replace the path and take its registration."""
    with pytest.raises(CannotLogIn, match="not authorized to use the target"):
        await owner.program(isid_of(PATH))
    assert owner.one.initiator.is_up(PATH)


async def test_program_loses_disk_while_node_path_is_cut_and_can_log_in_again(owner: Owner) -> None:
    program = await owner.program()
    owner.one.initiator.cut(PATH, PathDirection.BOTH)
    assert await write(program) == UNKNOWN
    with pytest.raises(CannotLogIn, match="target is unavailable"):
        await owner.program()
    owner.one.initiator.heal(PATH)
    await owner.one.path(True)
    again = await owner.program()
    assert await write(again) == GOOD
    await in_thread(again.close)


@contextlib.contextmanager
def no_free_descriptors() -> Iterator[None]:
    """Prevent this process from opening more files."""
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    free = os.open(os.devnull, os.O_RDONLY)
    os.close(free)
    resource.setrlimit(resource.RLIMIT_NOFILE, (free, limits[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)


async def test_export_survives_running_out_of_file_descriptors(owner: Owner) -> None:
    with socket.socket() as early:
        with no_free_descriptors():
            early.connect((ports.LOOPBACK, urlsplit(owner.address).port))
            for _ in range(9):
                await asyncio.sleep(0)  # let the exporter's accept() fail
        assert await write(await owner.program()) == GOOD


async def test_resource_fails_if_its_disk_cannot_be_exported(owner: Owner) -> None:
    replies: asyncio.Queue[tuple[int, bool, str]] = asyncio.Queue()
    roles = Roles(
        VmEnvironment(OLD.node, "HyperV-1"), owner.relay, lambda *reply: replies.put_nowait(reply), pytest.fail,
        lambda *_: None, structlog.get_logger(), why_forbidden=lambda _: "",
    )  # fmt: skip
    shop = ResourceDefinition("Shop", "Database")
    with no_free_descriptors():
        roles.call(CallResource(7, EntryPoint.ONLINE, "Shop", FencingToken(1), shop), lambda _: LUN)
        assert await replies.get() == (7, False, "its disk could not be exported: Too many open files")


async def test_newer_fencing_token_ends_the_previous_export(owner: Owner) -> None:
    program = await owner.program()
    newer = ReservationKey(FencingToken(2), OLD.node)
    address = owner.relay.export("D1", newer.fencing_token, LUN)
    assert address != owner.address
    assert owner.relay.export("D1", newer.fencing_token, LUN) == address
    assert await write(program) == UNKNOWN


async def test_program_frozen_with_its_node_cannot_write_after_takeover(owner: Owner) -> None:
    """Host, exporter and program share one process, which is stopped during the takeover."""
    await owner.take(owner.two, NEW, victim=OLD)
    key = ReservationKey(FencingToken(3), NodeId(3))
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "tests.node.array.lender", str(owner.san.iscsi_port), str(key.fencing_token)),
        *(str(NEW.encode()),),
        stdout=asyncio.subprocess.PIPE, cwd=Path(__file__).parents[3],
    )  # fmt: skip
    assert process.stdout is not None
    try:
        async with asyncio.timeout(DEADLINE_S):
            for _ in range(20):
                assert (await process.stdout.readline()).startswith(b"wrote")
            process.send_signal(SIGSTOP)
            after = ReservationKey(FencingToken(4), NEW.node)
            await owner.take(owner.two, after, victim=key)
            taken = len(await owner.san.journal())
            process.send_signal(SIGCONT)
            output = (await process.stdout.read()).split(b"\n")
        assert output[-3:] == [b"refused RESERVATION_CONFLICT", b"logged out", b"no new session"]
        late = [row for row in (await owner.san.journal())[taken:] if row.command == "WRITE"]
        assert late
        assert {row.status for row in late} == {san_pb2.SCSI_STATUS_RESERVATION_CONFLICT}
    finally:
        if process.returncode is None:
            process.send_signal(SIGKILL)
            await process.wait()
