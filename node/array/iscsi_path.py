"""A path over iSCSI: one TCP connection is one session.

Commands that are submitted together leave together, and an answer is handed on in the call that receives it, without a
task in between. What every path promises is said in `path`.
"""

from __future__ import annotations

import asyncio
import os
import socket
from collections import deque
from collections.abc import Callable
from typing import cast

from model.cluster.vocabulary import LunId, PathName
from model.storage.scsi import Command
from node.iscsi.connection import Connection
from node.iscsi.login import LoginOptions
from runtime.iscsi.isid import isid_of
from runtime.process import logs

from .path import Direction, Line, Path, Patience


class IscsiPath(Path):
    """Commands wait only while the path is slow on purpose."""

    def __init__(
        self,
        name: PathName,
        line: Line,
        on_path: Callable[[PathName, bool], None],
        patience: Patience,
    ) -> None:
        super().__init__(name, line, on_path, patience)
        self._who = LoginOptions(line.initiator, line.target, isid_of(name, line.life), line.credentials)
        self._wire: _Wire | None = None
        self._queue: deque[tuple[int, LunId, Command, float]] = deque()  # the float: when it leaves
        self._timer: asyncio.TimerHandle | None = None

    async def session(self) -> bool:
        """See Path."""
        wire = _Wire(Connection(self._who, os.urandom, self._answered), self.loses)
        try:
            try:
                async with asyncio.timeout(self._patience.login_s):
                    await self._log_in(wire)
            except (TimeoutError, OSError):
                return False
            wire.check()
            self._refused(wire.connection.closing or ("" if wire.connection.up else "the array closed the connection"))
            if not wire.connection.up or wire.ended.is_set():
                return False
            self._wire = wire
            self._set_up(True)
            await self._until_over(wire)
            wire.check()
            if wire.connection.closing:
                logs.get().warning("the session ended", path=self._name, reason=wire.connection.closing)
            return True
        finally:
            self._wire = None
            wire.close()
            self._set_up(False)
            self._queue.clear()
            if self._timer is not None:
                self._timer.cancel()
                self._timer = None
            self._abandon()

    async def _log_in(self, wire: _Wire) -> None:
        if self.loses(Direction.OUT):
            await asyncio.Event().wait()  # until the deadline: the login never arrives
        await asyncio.get_running_loop().create_connection(lambda: wire, *self.line.address)
        await wire.settled.wait()
        if self.cut is not None:
            await asyncio.Event().wait()  # until the deadline: the answer was lost

    async def _until_over(self, wire: _Wire) -> None:
        """Until the connection breaks or an answer is late."""
        tasks = (
            asyncio.create_task(wire.ended.wait(), name=f"path {self._name} connection"),
            asyncio.create_task(self._late.wait(), name=f"path {self._name} deadline"),
        )
        try:
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)

    def _leave(self, tag: int, lun: LunId, command: Command, leaves: float) -> None:
        if leaves or self._queue:  # those behind one that waits, wait as well: a path keeps order
            self._queue.append((tag, lun, command, leaves))
            self._send_due()
        else:
            self._send(tag, lun, command)

    def _send_due(self) -> None:
        loop = asyncio.get_running_loop()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        while self._queue:
            tag, lun, command, leaves = self._queue[0]
            if leaves > loop.time():
                self._timer = loop.call_at(leaves, self._send_due)
                return
            self._queue.popleft()
            self._send(tag, lun, command)

    def _send(self, tag: int, lun: LunId, command: Command) -> None:
        if self._wire is not None and not self.loses(Direction.OUT):
            self._wire.connection.command(tag, lun, command)
            self._wire.flush_soon()


class _Wire(asyncio.Protocol):
    """The TCP connection of one session."""

    def __init__(self, connection: Connection, loses: Callable[[Direction], bool]) -> None:
        self.connection = connection
        self.settled = asyncio.Event()
        """The login has come to its end, good or bad."""
        self.ended = asyncio.Event()
        self._loses = loses
        self._transport: asyncio.Transport | None = None
        self._receiving = False
        self._flushing = False
        self._failure: Exception | None = None

    def check(self) -> None:
        """Raise what went wrong in whoever heard an answer: a bug of ours, which must not pass for a broken path."""
        if self._failure is not None:
            raise self._failure

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        sock = transport.get_extra_info("socket")
        if sock is not None:
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.connection.begin()
        self.flush()

    def data_received(self, data: bytes) -> None:
        self._receiving = True  # what answers lead to leaves together with all the rest
        try:
            self.connection.receive(data, lost=self._loses(Direction.IN))
        except Exception as error:  # noqa: BLE001 - the loop would only log it; see `check`
            self._failure = error
            self._over()
            return
        self._receiving = False
        self.flush()
        if self.connection.closing:
            self._over()
        elif self.connection.up:
            self.settled.set()

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._over()

    def flush_soon(self) -> None:
        """Write what waits, with all that is submitted until then: the array makes durable once what comes together."""
        if not self._receiving and not self._flushing:
            self._flushing = True
            asyncio.get_running_loop().call_soon(self.flush)

    def flush(self) -> None:
        """Write what waits; a cut path loses it."""
        self._flushing = False
        if not self.connection.out:
            return
        out, self.connection.out = self.connection.out, []
        if self._transport is not None and not self._loses(Direction.OUT):
            self._transport.writelines(out)

    def close(self) -> None:
        """End the connection at once, with a logout if that still gets through."""
        if self._transport is not None:
            if self.connection.up and not self.connection.closing:
                self.connection.log_out()
                self.flush()
            self._transport.abort()

    def _over(self) -> None:
        self.settled.set()
        self.ended.set()
