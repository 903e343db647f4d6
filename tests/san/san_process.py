"""Test helpers: an array running as a real process, and an initiator that connects to it."""

import asyncio
import contextlib
import sys
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from signal import SIGKILL, Signals

import grpc.aio

from hvcluster.v1 import san_pb2, san_pb2_grpc
from model.cluster.vocabulary import LunId, PathName
from model.storage.scsi import Command, Result, Sense, SenseKey, Status, Transport
from model.storage.scsi import TestUnitReady as UnitReady
from model.values import replace
from node.array.initiator import Initiator
from runtime.iscsi.chap import ChapCredentials
from runtime.process import parent, ports, ready
from runtime.rpc import channels

TARGET = "iqn.2026-01.lab.hvcluster:array"
LUN = LunId(2)
BLOCKS = 4_096
PATH = PathName("A")
DEADLINE_S = 20.0
"""The timeout for operations that normally take milliseconds. It is generous because the machine may be busy."""


@dataclass
class SanProcess:
    """An array that can be killed and started again on the same port and directory."""

    data: Path
    port: int
    options: Sequence[str] = ()
    initiators: Sequence[str] = ("a", "b")
    iscsi_port: int = 0
    """0 disables iSCSI."""
    blocks: int = BLOCKS
    process: asyncio.subprocess.Process | None = None
    _channels: list[grpc.aio.Channel] = field(default_factory=list)

    @property
    def log(self) -> Path:
        return self.data.with_suffix(".log")

    def argv(self) -> list[str]:
        """Return the command line, without the readiness options."""
        # A kill loses no data without fsync either, and fsync can take seconds on a busy disk.
        arguments = ["--no-power-loss-safe", "--data", str(self.data), "--port", str(self.port)]
        arguments += ["--lun", f"{LUN}:{self.blocks}"]
        for name in self.initiators:
            arguments += ["--unmask", f"{LUN}:{name}"]
        if self.iscsi_port:
            arguments += ["--iscsi-port", str(self.iscsi_port)]
        return [sys.executable, "-m", "san", *arguments, *self.options, "--log", str(self.log)]

    async def start(self) -> None:
        """Start the array and wait until it is ready."""
        with ready.Announcement() as announcement:
            self.process = await asyncio.create_subprocess_exec(
                *self.argv(), *announcement.arguments(), *parent.arguments(), pass_fds=(announcement.fd,)
            )
            announcement.started()
            await announcement.wait(self.process, "array", DEADLINE_S, self.log)

    async def run_until_exit(self) -> tuple[int, str]:
        """Run an array that is expected to fail at startup. Return its exit status and standard error."""
        process = await asyncio.create_subprocess_exec(*self.argv(), stderr=asyncio.subprocess.PIPE)
        async with asyncio.timeout(DEADLINE_S):
            _, stderr = await process.communicate()
        assert process.returncode is not None
        return process.returncode, stderr.decode()

    def signal(self, number: Signals) -> None:
        assert self.process is not None
        self.process.send_signal(number)

    async def end(self, number: Signals) -> int:
        """Send a signal, wait for the exit, and return the exit status."""
        self.signal(number)
        assert self.process is not None
        return await self.process.wait()

    async def close(self) -> None:
        for channel in self._channels:
            await channel.close()
        if self.process is not None and self.process.returncode is None:
            await self.end(SIGKILL)

    def channel(self) -> grpc.aio.Channel:
        """Open a new channel, which `close` will close."""
        channel = channels.channel("127.0.0.1", self.port)
        self._channels.append(channel)
        return channel

    def admin(self) -> san_pb2_grpc.SanAdminAsyncStub:
        return san_pb2_grpc.SanAdminStub(self.channel())

    def chaos(self) -> san_pb2_grpc.SanChaosAsyncStub:
        return san_pb2_grpc.SanChaosStub(self.channel())

    async def journal(self, sequence: int = 1) -> list[san_pb2.SanJournalRow]:
        """Return all journal rows starting at `sequence`."""
        rows: list[san_pb2.SanJournalRow] = []
        async for chunk in self.admin().ReadJournal(
            san_pb2.SanJournalRequest(from_sequence=sequence), timeout=DEADLINE_S
        ):
            rows += chunk.rows
        return rows


@contextlib.asynccontextmanager
async def array(folder: Path, *options: str, iscsi: bool = False, blocks: int = BLOCKS) -> AsyncIterator[SanProcess]:
    """Run an array with LUN 2 unmasked for initiators a and b, optionally with an iSCSI portal."""
    grpc_port, iscsi_port = ports.free(2)
    san = SanProcess(folder / "array", grpc_port, options, iscsi_port=iscsi_port if iscsi else 0, blocks=blocks)
    try:
        await san.start()
        yield san
    finally:
        await san.close()


def set_command_timeout(initiator: Initiator, path: PathName, seconds: float) -> None:
    """Change a path's command timeout, including for commands already in flight.

    Use a short timeout only while a command is expected to get no response: any process can stall for a long time.
    """
    found = initiator._paths[path]
    found.timeouts = replace(found.timeouts, command_s=seconds)
    now = asyncio.get_running_loop().time()
    found._outstanding = {tag: (answer, now) for tag, (answer, _) in found._outstanding.items()}
    if found._watch is not None:
        found._watch.cancel()
    found._check_deadlines()


def set_link_down_time(initiator: Initiator, path: PathName, seconds: float) -> None:
    """Change how long a command waits on a path that answers no pings."""
    found = initiator._paths[path]
    found.timeouts = replace(found.timeouts, link_down_s=seconds)
    set_command_timeout(initiator, path, 10 * DEADLINE_S)


class Host:
    """An initiator with one path and an awaitable interface."""

    def __init__(
        self,
        name: str,
        port: int,
        transport: Transport = Transport.FC,
        credentials: ChapCredentials | None = None,
    ) -> None:
        self.changes: list[bool] = []
        self._changed = asyncio.Event()
        self.initiator = Initiator(
            name,
            {PATH: ("127.0.0.1", port)},
            TARGET,
            self._on_path,
            transports={PATH: transport},
            credentials=credentials,
            command_timeout_s=DEADLINE_S,
        )

    def _on_path(self, path: PathName, up: bool) -> None:
        assert path == PATH
        self.changes.append(up)
        self._changed.set()

    async def path(self, up: bool) -> None:
        """Wait until the path is up, or down."""
        async with asyncio.timeout(DEADLINE_S):
            while self.initiator.is_up(PATH) != up:
                self._changed.clear()
                await self._changed.wait()

    def submit(self, command: Command, lun: LunId = LUN) -> asyncio.Future[Result]:
        """Send a command and return a future for its result."""
        future: asyncio.Future[Result] = asyncio.get_running_loop().create_future()
        self.initiator.submit(PATH, lun, command, future.set_result)
        return future

    async def execute(self, command: Command, lun: LunId = LUN) -> Result:
        """Send a command and return its result."""
        async with asyncio.timeout(DEADLINE_S):
            return await self.submit(command, lun)

    async def ready(self) -> None:
        """Wait until the path is up, and drain the unit attentions."""
        async with asyncio.timeout(DEADLINE_S):
            await self.path(True)
            while (await self.execute(UnitReady())).status is not Status.GOOD:
                await self.path(True)  # the path may have been an old one whose failure was only just noticed


@contextlib.asynccontextmanager
async def host(name: str, san: SanProcess, transport: Transport | None = None) -> AsyncIterator[Host]:
    """Yield a connected host with no pending unit attentions. It uses iSCSI if the array offers it."""
    kind = transport or (Transport.ISCSI if san.iscsi_port else Transport.FC)
    found = Host(name, san.iscsi_port if kind is Transport.ISCSI else san.port, kind)
    running = asyncio.create_task(found.initiator.run(), name=f"host {name}")
    try:
        await found.ready()
        yield found
    finally:
        running.cancel()
        await asyncio.wait((running,))
        assert running.cancelled(), running


def is_attention(result: Result) -> bool:
    """Return True if the result is a unit attention."""
    return (
        result.status is Status.CHECK_CONDITION
        and isinstance(result.sense, Sense)
        and (result.sense.key is SenseKey.UNIT_ATTENTION)
    )
