"""A path over iSCSI. Each session is one TCP connection.

Commands submitted together are sent together. Results are delivered directly from the receive callback, without a task
in between. See `path` for the guarantees that all paths give.
"""

import asyncio
import os
import socket
from collections.abc import Callable
from typing import cast

from model.cluster.vocabulary import LunId, PathName
from model.storage.isid import isid_of
from model.storage.scsi import Command
from node.iscsi.connection import InitiatorConnection
from node.iscsi.login import LoginOptions
from runtime.process import logs
from runtime.process.socket_buffers import send_parts

from .path import PING_DATA, Path, PathDirection, PathLogin, Timeouts


class IscsiPath(Path):
    """A path that sends commands without queueing them."""

    def __init__(
        self,
        name: PathName,
        config: PathLogin,
        on_path: Callable[[PathName, bool], None],
        timeouts: Timeouts,
    ) -> None:
        super().__init__(name, config, on_path, timeouts)
        self._login = LoginOptions(config.initiator, config.target, isid_of(name, config.vm_run), config.credentials)
        self._stream: _Stream | None = None

    async def session(self, login_s: float) -> bool:
        stream = _Stream(InitiatorConnection(self._login, os.urandom, self._complete), self._drops)
        try:
            try:
                async with asyncio.timeout(login_s):
                    await self._log_in(stream)
            except TimeoutError, OSError:
                return False
            stream.check()
            self._log_refusal(
                stream.connection.closing or ("" if stream.connection.up else "the array closed the connection")
            )
            if not stream.connection.up or stream.ended.is_set():
                return False
            self._stream = stream
            self._set_up(True)
            await self._wait_until_ended(stream)
            stream.check()
            if stream.connection.closing:
                logs.get().warning("the session ended", path=self._name, reason=stream.connection.closing)
            return True
        finally:
            self._stream = None
            stream.close()
            self._set_up(False)
            self._abandon()

    async def _log_in(self, stream: _Stream) -> None:
        if self.loses(PathDirection.OUT):
            raise TimeoutError  # the login is lost
        await asyncio.get_running_loop().create_connection(lambda: stream, *self.config.address)
        await stream.login_done.wait()
        if self.cut is not None:
            raise TimeoutError  # the response is lost
        if not stream.ended.is_set():
            stream.ping(stream.verified.set)
            await stream.verified.wait()

    def _send_ping(self) -> None:
        if self._stream is not None:
            self._stream.ping(self._ping_answered)

    async def _wait_until_ended(self, stream: _Stream) -> None:
        """Wait until the connection breaks or a command times out."""
        tasks = (
            asyncio.create_task(stream.ended.wait(), name=f"path {self._name} connection"),
            asyncio.create_task(self._timed_out.wait(), name=f"path {self._name} deadline"),
        )
        try:
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)

    def _enqueue(self, tag: int, lun: LunId, command: Command) -> None:
        if self._stream is not None and not self._drops(PathDirection.OUT):
            self._stream.connection.command(tag, lun, command)
            self._stream.flush_soon()


class _Stream(asyncio.BufferedProtocol):
    """The TCP connection of one session."""

    def __init__(self, connection: InitiatorConnection, loses: Callable[[PathDirection], bool]) -> None:
        self.connection = connection
        self.login_done = asyncio.Event()
        """Set when the login has succeeded or failed."""
        self.verified = asyncio.Event()
        """Set when the first ping was answered, or the connection has ended."""
        self.ended = asyncio.Event()
        self._loses = loses
        self._transport: asyncio.Transport | None = None
        self._loop = asyncio.get_running_loop()
        self._descriptor = -1
        self._receiving = False
        self._flushing = False
        self._failure: Exception | None = None

    def check(self) -> None:
        """Re-raise an exception from a result callback, so that a bug is not mistaken for a path failure."""
        if self._failure is not None:
            raise self._failure

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        sock = transport.get_extra_info("socket")
        self._descriptor = sock.fileno()
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.connection.begin()
        self.flush()

    def get_buffer(self, sizehint: int) -> memoryview:
        return self.connection.buffer.space()

    def buffer_updated(self, nbytes: int) -> None:
        if self.ended.is_set():
            return
        self.connection.buffer.filled(nbytes)
        self._receiving = True  # batch the commands that these results trigger
        try:
            self.connection.receive(lost=self._loses(PathDirection.IN))
        except Exception as error:  # noqa: BLE001 - the loop would only log it; see `check`
            self._failure = error
            self._mark_ended()
            return
        self._receiving = False
        self.flush()
        if self.connection.closing:
            self._mark_ended()
        elif self.connection.up:
            self.login_done.set()

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._mark_ended()

    def ping(self, on_answer: Callable[[], None]) -> None:
        self.connection.ping(PING_DATA, on_answer)
        self.flush_soon()

    def flush_soon(self) -> None:
        """Flush on the next loop iteration, so that commands arrive together and the array syncs only once for them."""
        if not self._receiving and not self._flushing:
            self._flushing = True
            self._loop.call_soon(self.flush)

    def flush(self) -> None:
        """Write pending output, or drop it if the path is cut."""
        self._flushing = False
        if not self.connection.out:
            return
        out, self.connection.out = self.connection.out, []
        if self._transport is not None and not self._loses(PathDirection.OUT):
            send_parts(self._transport, self._descriptor, out)

    def close(self) -> None:
        """Send a logout if possible, then abort the connection."""
        if self._transport is not None:
            if self.connection.up and not self.connection.closing:
                self.connection.log_out()
                self.flush()
            self._transport.abort()

    def _mark_ended(self) -> None:
        self.login_done.set()
        self.verified.set()
        self.ended.set()
