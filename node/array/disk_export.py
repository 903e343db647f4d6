"""Exports the disks of a node's groups to local programs, each at a loopback `iscsi://` URL.

Each program session is a separate I_T nexus. It is registered with the node's reservation key, or else the login is
refused. After login, bytes are forwarded unparsed, and the array decides which writes to accept.

Registration follows the same steps as adding a path (`join_path` in `node/core/fencing/disk_online.py`): check the
reservation holder, register, and check again. Preempting the node's key therefore also fences the program, and later
logins are refused.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import time
from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from typing import Final, Protocol, TypeVar

from model.cluster.vocabulary import US_PER_S, Generation, LunId, NodeId, PathName, ReservationKey
from model.storage.scsi import Transport
from node.core.fencing.disk_online import join_path
from node.core.fencing.reservation import register_on_path
from node.core.interface.procedure import ScsiBatch, ScsiResults, Steps
from node.iscsi.login import LoginOptions
from node.iscsi.login_proxy import FORBIDDEN, UNAVAILABLE, RewrittenLogin, refusal, rewrite_login, text_bytes
from runtime.iscsi.isid import path_of
from runtime.iscsi.pdu import BHS
from runtime.process.logs import Logger
from runtime.process.ports import LOOPBACK

from .blocking_session import LOGIN_S, CannotLogIn, DiskSession
from .initiator import Way
from .path import Direction, Line

PROGRAM = PathName("program")
T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Claim:
    """A disk that a node owns: the LUN and the node's reservation key."""

    lun: LunId
    key: ReservationKey


def admit(session: DiskSession, claim: Claim) -> bool:
    """Register the session's nexus. Return False if the node no longer holds the disk. Blocks.

    If the disk is preempted at any point during the call, no registration is left behind.
    """
    if _carried_out(join_path(PROGRAM, claim.lun, claim.key), session):
        return True
    _carried_out(_take_back(claim), session)
    return False


def let_in(line: Line, isid: bytes, claim: Claim) -> bool:
    """Register the initiator port `isid` for a program. Blocks; raises CannotLogIn."""
    with contextlib.closing(_as(line, isid)) as session:
        return admit(session, claim)


def let_out(line: Line, isid: bytes, claim: Claim) -> None:
    """Unregister a program's port. Blocks. If this fails, the next owner removes the registration."""
    with contextlib.suppress(CannotLogIn), contextlib.closing(_as(line, isid)) as session:
        _carried_out(_take_back(claim), session)


def _as(line: Line, isid: bytes) -> DiskSession:
    return DiskSession(line.address, LoginOptions(line.initiator, line.target, isid, line.credentials))


def _take_back(claim: Claim) -> Steps[ScsiResults]:
    """Unregister the nexus if it has this key. The reservation holder is the node's own nexus and is unaffected."""
    return register_on_path(PROGRAM, claim.lun, 0, old=claim.key.encode())


def _carried_out(steps: Steps[T], session: DiskSession) -> T:
    """Run one of the core's SCSI procedures on a blocking session."""
    answers: ScsiResults = ()
    try:
        step = next(steps)
        while True:
            if isinstance(step, ScsiBatch):
                answers = tuple(session.ask(step.lun, command) for command in step.commands)
            else:
                time.sleep(step.us / US_PER_S)
                answers = ()
            step = steps.send(answers)
    except StopIteration as stop:
        result: T = stop.value
        return result


CHUNK: Final = 262_144
BACKLOG: Final = 16
AGAIN_S: Final = 0.1


class Ways(Protocol):
    """The part of `initiator.Initiator` that provides this node's own paths."""

    def way(self, transport: Transport | None = None) -> Way | None: ...


class DiskRelay:
    """The disks that a node exports. Use it from one event loop only."""

    def __init__(self, node: NodeId, ways: Ways, target: str, log: Logger) -> None:
        self._node = node
        self._ways = ways
        self._target = target
        self._log = log
        self._lent: dict[str, tuple[Generation, _Lent]] = {}

    def lend(self, group: str, generation: Generation, lun: LunId) -> str:
        """Export a group's disk and return its URL, ending any export under another fencing token.

        Raises OSError if the listening socket cannot be opened.
        """
        found = self._lent.get(group)
        if found is None or found[0] != generation:
            if found is not None:
                found[1].end()
            claim = Claim(lun, ReservationKey(generation, self._node))
            self._lent[group] = found = generation, _Lent(claim, self._ways, self._log.bind(group=group))
        return f"iscsi://{LOOPBACK}:{found[1].port}/{self._target}/{lun}"

    def end(self) -> None:
        """End all exports and drop their connections."""
        lent, self._lent = self._lent, {}
        for _, each in lent.values():
            each.end()


class _Lent:
    """One exported disk and its connections."""

    def __init__(self, claim: Claim, ways: Ways, log: Logger) -> None:
        self._claim = claim
        self._ways = ways
        self._log = log
        self._admission = asyncio.Lock()  # serializes registering and unregistering
        self._newest: dict[bytes, asyncio.Task[None] | None] = {}  # by ISID: the task that owns the registration
        self._connections: set[asyncio.Task[None]] = set()
        self._over = False
        self._socket = socket.create_server((LOOPBACK, 0), backlog=BACKLOG)
        self._socket.setblocking(False)
        self.port: int = self._socket.getsockname()[1]
        self._listening = asyncio.get_running_loop().create_task(self._listen(), name=f"disk {claim.lun} for programs")

    def end(self) -> None:
        """Drop all connections. Their registrations are removed along with the key."""
        self._over = True
        self._listening.cancel()
        self._socket.close()
        for task in self._connections:
            task.cancel()

    async def _listen(self) -> None:
        loop = asyncio.get_running_loop()
        while True:
            try:
                connection, _ = await loop.sock_accept(self._socket)
            except OSError:  # out of file descriptors; the program waits in the backlog
                await asyncio.sleep(AGAIN_S)
                continue
            task = loop.create_task(self._serve(connection), name=f"program on disk {self._claim.lun}")
            self._connections.add(task)
            task.add_done_callback(self._connections.discard)

    async def _serve(self, connection: socket.socket) -> None:
        reader, writer = await asyncio.open_connection(sock=connection, limit=CHUNK)
        try:
            way = self._ways.way(Transport.ISCSI)
            if way is None:
                writer.write(refusal(UNAVAILABLE))
                return
            async with asyncio.timeout(LOGIN_S):
                who = await _introduction(reader, way.line.initiator)
            if who is None or path_of(who.isid) is not None:  # that ISID belongs to one of the node's own paths
                writer.write(refusal(FORBIDDEN))
                return
            await self._carry(who, way, reader, writer)
        except (OSError, TimeoutError, asyncio.IncompleteReadError):
            pass  # either side disconnected
        finally:
            writer.close()

    async def _carry(
        self, who: RewrittenLogin, way: Way, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        """Register the program, then forward bytes in both directions until either side closes."""
        me = self._newest[who.isid] = asyncio.current_task()
        try:
            async with self._admission:
                admitted = await asyncio.to_thread(let_in, way.line, who.isid, self._claim)
            if not admitted:
                self._log.warning("refused a program's login: this node no longer holds the disk", lun=self._claim.lun)
                writer.write(refusal(FORBIDDEN))
                return
            to_array = await asyncio.open_connection(*way.line.address, limit=CHUNK)
            try:
                to_array[1].write(who.request)
                await _until_one_ends(
                    _pass(reader, to_array[1], lambda: way.loses(Direction.OUT)),
                    _pass(to_array[0], writer, lambda: way.loses(Direction.IN)),
                )
            finally:
                to_array[1].transport.abort()
        except CannotLogIn as error:
            self._log.warning("cannot connect a program to its disk", lun=self._claim.lun, reason=str(error))
            writer.write(refusal(UNAVAILABLE))
        finally:
            await self._leave(who.isid, me, way)

    async def _leave(self, isid: bytes, me: asyncio.Task[None] | None, way: Way) -> None:
        """Unregister the port, unless the program has logged in again and a newer session owns the registration."""
        if self._over:
            return
        async with self._admission:
            if self._newest.get(isid) is me:
                del self._newest[isid]
                await asyncio.to_thread(let_out, way.line, isid, self._claim)


async def _introduction(reader: asyncio.StreamReader, name: str) -> RewrittenLogin | None:
    header = await reader.readexactly(BHS)
    size = text_bytes(header)
    return None if size < 0 else rewrite_login(header, await reader.readexactly(size), name)


async def _pass(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, lost: Callable[[], bool]) -> None:
    """Forward bytes until EOF or until the path is cut: a session cannot continue after lost bytes."""
    with contextlib.suppress(OSError):
        while (data := await reader.read(CHUNK)) and not lost():
            writer.write(data)
            await writer.drain()


async def _until_one_ends(*directions: Coroutine[None, None, None]) -> None:
    tasks = [asyncio.create_task(each, name="disk export forwarding") for each in directions]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
