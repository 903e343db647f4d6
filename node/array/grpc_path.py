"""A path over gRPC, which emulates Fibre Channel and SAS. Each session is one bidirectional stream.

See `path` for the guarantees that all paths give.
"""

import asyncio
from collections import deque
from collections.abc import Callable

import grpc
import grpc.aio

from hvcluster.v1 import san_pb2, san_pb2_grpc
from model.cluster.vocabulary import LunId, PathName
from model.links.impairment import command_bytes
from model.storage.isid import port_name
from model.storage.scsi import Command
from node.core.owner.redirected_io import is_redirected
from runtime.rpc import channels, scsi_codec
from runtime.security import credentials, storage
from runtime.security.access import AccessRole

from .path import PING_DATA, Path, PathDirection, PathLogin, Timeouts

Stream = grpc.aio.StreamStreamCall[san_pb2.PathRequest, san_pb2.PathResponse]


class GrpcPath(Path):
    """A path that queues commands and sends them in batches."""

    def __init__(
        self, name: PathName, config: PathLogin, on_path: Callable[[PathName, bool], None], timeouts: Timeouts
    ) -> None:
        super().__init__(name, config, on_path, timeouts)
        self._login = san_pb2.PathRequest(
            login=san_pb2.PathLogin(
                protocol_version=scsi_codec.PROTOCOL_VERSION,
                target=config.target,
                initiator=config.initiator,
                port=port_name(name, config.vm_run),
                relay_grant=storage.relay_grant(credentials.own(), config.initiator, name)
                if is_redirected(name)
                else "",
            ),
            ping=PING_DATA,
        )
        self._queue: deque[tuple[int, LunId, Command]] = deque()
        self._queued = asyncio.Event()
        self._ping_due = False

    def _send_ping(self) -> None:
        self._ping_due = True
        self._queued.set()

    def _enqueue(self, tag: int, lun: LunId, command: Command) -> None:
        self._queue.append((tag, lun, command))
        self._queued.set()

    async def session(self, login_s: float) -> bool:
        """Run a session on a new connection, so that it is not blocked by data stuck on the previous one."""
        server = AccessRole.NODE if is_redirected(self._name) else AccessRole.ARRAY
        channel = channels.channel(*self.config.address, server.value, connect_ms=int(login_s * 1000))
        call: Stream | None = None
        try:
            try:
                async with asyncio.timeout(login_s):
                    call = await self._log_in(channel)
            except TimeoutError, grpc.aio.AioRpcError, asyncio.InvalidStateError:
                return False
            if call is None:
                return False
            self._set_up(True)
            await self._exchange(call)
            return True
        finally:
            if call is not None:
                call.cancel()
            self._set_up(False)
            self._queue.clear()
            self._queued.clear()
            self._ping_due = False
            self._abandon()
            await channel.close()

    async def _log_in(self, channel: grpc.aio.Channel) -> Stream | None:
        if self.loses(PathDirection.OUT):
            raise TimeoutError  # the login is lost
        call: Stream = san_pb2_grpc.SanStub(channel).Path()
        try:
            await call.write(self._login)
            response = await call.read()
        except BaseException:
            call.cancel()
            raise
        if self.cut is not None:
            call.cancel()
            raise TimeoutError  # the response is lost
        if isinstance(response, san_pb2.PathResponse) and response.login.accepted:
            self._log_refusal("")
            return call
        call.cancel()
        closed = "the array closed the stream"
        self._log_refusal(response.login.reason if isinstance(response, san_pb2.PathResponse) else closed)
        return None

    async def _exchange(self, call: Stream) -> None:
        """Send and receive until the stream breaks or a command times out."""
        tasks = (
            asyncio.create_task(self._send(call), name=f"path {self._name} sends"),
            asyncio.create_task(self._receive(call), name=f"path {self._name} receives"),
            asyncio.create_task(self._timed_out.wait(), name=f"path {self._name} deadline"),
        )
        try:
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in tasks:
                task.cancel()
            results = await asyncio.gather(*tasks, return_exceptions=True)
        expected = (grpc.aio.AioRpcError, asyncio.InvalidStateError, asyncio.CancelledError)
        for result in results:
            if isinstance(result, BaseException) and not isinstance(result, expected):
                raise result

    async def _send(self, call: Stream) -> None:
        while True:
            await self._wait_for_work()
            if self._ping_due:
                self._ping_due = False
                request = san_pb2.PathRequest(ping=PING_DATA)
            else:
                request = san_pb2.PathRequest(commands=self._take_batch())
            if not self._drops(PathDirection.OUT):
                await call.write(request)

    async def _wait_for_work(self) -> None:
        while not self._ping_due and not self._queue:
            self._queued.clear()
            await self._queued.wait()

    def _take_batch(self) -> list[san_pb2.ScsiCommand]:
        batch: list[san_pb2.ScsiCommand] = []
        size = 0
        while self._queue and len(batch) < scsi_codec.MAX_BATCH_COMMANDS and size <= scsi_codec.MAX_BATCH_BYTES:
            tag, lun, command = self._queue.popleft()
            batch.append(scsi_codec.command_to_wire(tag, lun, command))
            size += command_bytes(command)
        return batch

    async def _receive(self, call: Stream) -> None:
        while isinstance(response := await call.read(), san_pb2.PathResponse):
            if self._drops(PathDirection.IN):
                continue
            if response.ping:
                self._ping_answered()
            for encoded in response.results:
                self._complete(encoded.tag, scsi_codec.result_from_wire(encoded))
