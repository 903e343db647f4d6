"""Exports the disks of a node's groups to local programs, each at a loopback `iscsi://` URL.

Each program session is a separate I_T nexus. It is registered with the node's reservation key, or else the login is
refused. After login, bytes are forwarded unparsed, and the array decides which writes to accept.

Registration follows the same steps as adding a path (`join_path` in `node/core/fencing/disk_online.py`): check the
reservation holder, register, and check again. Preempting the node's key therefore also fences the program, and later
logins are refused.

A node without an iSCSI path reaches the array's portal through `portal_tunnel`.

A session has the node's access to the array, so only programs of the lab's owner or of root may log in.
"""

import asyncio
import contextlib
import os
import socket
import time
from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from typing import Final, Protocol

from model.cluster.vocabulary import US_PER_S, FencingToken, LunId, NodeId, PathName, ReservationKey
from model.storage.isid import path_of
from model.storage.scsi import Transport
from model.values import replace
from node.core.fencing.disk_online import join_path
from node.core.fencing.reservation import register_on_path
from node.core.interface.procedure import ScsiBatch, ScsiResults, Steps
from node.iscsi.login import Authentication, LoginOptions
from node.iscsi.login_proxy import FORBIDDEN, UNAVAILABLE, RewrittenLogin, refusal, rewrite_login, text_bytes
from node.net.link_faults import DelayLine, cross
from runtime.iscsi.pdu import BHS, Pdu
from runtime.process import local_peer
from runtime.process.logs import Logger, OncePerSender
from runtime.process.ports import LOOPBACK

from .blocking_session import LOGIN_S, CannotLogIn, DiskSession
from .initiator import Uplink
from .path import PathDirection, PathLogin
from .portal_tunnel import PortalTunnel

PROGRAM = PathName("program")


@dataclass(frozen=True, slots=True)
class OwnedDisk:
    """A disk that a node owns: the LUN and the node's reservation key."""

    lun: LunId
    key: ReservationKey


def admit(session: DiskSession, claim: OwnedDisk) -> bool:
    """Register the session's nexus. Return False if the node no longer holds the disk. This call blocks.

    If the disk is preempted at any point during the call, no registration is left behind.
    """
    if _run_steps(join_path(PROGRAM, claim.lun, claim.key), session):
        return True
    _run_steps(_unregister(claim), session)
    return False


def register_port(config: PathLogin, isid: bytes, claim: OwnedDisk) -> bool:
    """Register the initiator port `isid` for a program. This call blocks and may raise CannotLogIn."""
    with contextlib.closing(_open_session(config, isid)) as session:
        return admit(session, claim)


def unregister_port(config: PathLogin, isid: bytes, claim: OwnedDisk) -> None:
    """Unregister a program's port (blocking). If this fails, the disk's next owner removes the registration."""
    with contextlib.suppress(CannotLogIn), contextlib.closing(_open_session(config, isid)) as session:
        _run_steps(_unregister(claim), session)


def _open_session(config: PathLogin, isid: bytes) -> DiskSession:
    return DiskSession(config.address, LoginOptions(config.initiator, config.target, isid, config.credentials))


def _unregister(claim: OwnedDisk) -> Steps[ScsiResults]:
    """Unregister the nexus if it has this key. The reservation holder is the node's own nexus and is unaffected."""
    return register_on_path(PROGRAM, claim.lun, 0, old=claim.key.encode())


def _run_steps[T](steps: Steps[T], session: DiskSession) -> T:
    """Run one of the core's SCSI procedures on a blocking session."""
    results: ScsiResults = ()
    try:
        step = next(steps)
        while True:
            if isinstance(step, ScsiBatch):
                results = tuple(session.execute(step.lun, command) for command in step.commands)
            else:
                time.sleep(step.us / US_PER_S)
                results = ()
            step = steps.send(results)
    except StopIteration as stop:
        result: T = stop.value
        return result


CHUNK: Final = 262_144
BACKLOG: Final = 16
ACCEPT_RETRY_S: Final = 0.1


class ExportUplinks(Protocol):
    """The part of `initiator.Initiator` that provides this node's own paths."""

    def uplink(self, transport: Transport | None = None) -> Uplink | None: ...


class DiskExporter:
    """The disks that a node exports. Use it from one event loop only."""

    def __init__(self, node: NodeId, uplinks: ExportUplinks, target: str, log: Logger) -> None:
        self._node = node
        self._uplinks = uplinks
        self._target = target
        self._log = log
        self._exports: dict[str, tuple[FencingToken, _Export]] = {}
        self._tunnels: dict[tuple[str, int], PortalTunnel] = {}  # by the address of the array's port

    def export(self, group: str, fencing_token: FencingToken, lun: LunId) -> str:
        """Export a group's disk and return its URL, ending any export under another fencing token.

        Raises OSError if the listening socket cannot be opened.
        """
        found = self._exports.get(group)
        if found is None or found[0] != fencing_token:
            if found is not None:
                found[1].end()
            claim = OwnedDisk(lun, ReservationKey(fencing_token, self._node))
            self._exports[group] = found = (
                fencing_token,
                _Export(claim, self._portal_uplink, self._log.bind(group=group)),
            )
        return f"iscsi://{LOOPBACK}:{found[1].port}/{self._target}/{lun}"

    def end(self) -> None:
        """End all exports and drop their connections."""
        exports, self._exports = self._exports, {}
        for _, export in exports.values():
            export.end()
        while self._tunnels:
            self._tunnels.popitem()[1].close()

    def _portal_uplink(self) -> Uplink | None:
        """Return a path that is up, with the address of a portal; or None. Raises OSError."""
        uplink = self._uplinks.uplink(Transport.ISCSI) or self._uplinks.uplink()
        if uplink is None or uplink.config.transport is Transport.ISCSI:
            return uplink
        array = uplink.config.address
        if array not in self._tunnels:
            self._tunnels[array] = PortalTunnel(array)
        return replace(uplink, config=replace(uplink.config, address=self._tunnels[array].address))


class _Export:
    """One exported disk and its connections."""

    def __init__(self, claim: OwnedDisk, portal_uplink: Callable[[], Uplink | None], log: Logger) -> None:
        self._claim = claim
        self._portal_uplink = portal_uplink
        self._log = log
        self._refusals = OncePerSender(log)
        self._admission = asyncio.Lock()  # serializes registering and unregistering
        self._newest: dict[bytes, asyncio.Task[None] | None] = {}  # by ISID: the task that owns the registration
        self._connections: set[asyncio.Task[None]] = set()
        self._ended = False
        self._socket = socket.create_server((LOOPBACK, 0), backlog=BACKLOG)
        self._socket.setblocking(False)
        self.port: int = self._socket.getsockname()[1]
        self._listening = asyncio.get_running_loop().create_task(self._listen(), name=f"disk {claim.lun} for programs")

    def end(self) -> None:
        """Drop all connections. Their registrations remain until the node's key is removed from the disk."""
        self._ended = True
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
                await asyncio.sleep(ACCEPT_RETRY_S)
                continue
            task = loop.create_task(self._serve(connection), name=f"program on disk {self._claim.lun}")
            self._connections.add(task)
            task.add_done_callback(self._connections.discard)

    async def _serve(self, connection: socket.socket) -> None:
        reader, writer = await asyncio.open_connection(sock=connection, limit=CHUNK)
        try:
            uplink = self._portal_uplink()
            if uplink is None:
                writer.write(refusal(UNAVAILABLE))
                return
            async with asyncio.timeout(LOGIN_S):
                login = await _read_login(reader, uplink.config.initiator)
            if login is None or path_of(login.isid) is not None:  # that ISID belongs to one of the node's own paths
                writer.write(refusal(FORBIDDEN))
                return
            if not await asyncio.to_thread(local_peer.is_trusted, connection):
                self._refusals.report("access-denied", f"a login to LUN {self._claim.lun}", "not the lab's owner")
                writer.write(refusal(FORBIDDEN))
                return
            await self._proxy(login, uplink, reader, writer)
        except OSError, TimeoutError, asyncio.IncompleteReadError:
            pass  # either side disconnected
        finally:
            writer.close()

    async def _proxy(
        self, login: RewrittenLogin, uplink: Uplink, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        """Register the program, then forward bytes in both directions until either side closes."""
        task = self._newest[login.isid] = asyncio.current_task()
        try:
            async with self._admission:
                admitted = await asyncio.to_thread(register_port, uplink.config, login.isid, self._claim)
            if not admitted:
                self._log.warning("refused a program's login: this node no longer holds the disk", lun=self._claim.lun)
                writer.write(refusal(FORBIDDEN))
                return
            to_array = await asyncio.open_connection(*uplink.config.address, limit=CHUNK)
            try:
                async with asyncio.timeout(LOGIN_S):
                    await _authenticate(*to_array, uplink.config, login)
                to_array[1].write(login.request)
                await _until_one_ends(
                    _forward(reader, to_array[1], lambda: uplink.loses(PathDirection.OUT), uplink.outbound),
                    _forward(to_array[0], writer, lambda: uplink.loses(PathDirection.IN), uplink.inbound),
                )
            finally:
                to_array[1].transport.abort()
        except CannotLogIn as error:
            self._log.warning("cannot connect a program to its disk", lun=self._claim.lun, reason=str(error))
            writer.write(refusal(UNAVAILABLE))
        finally:
            await self._release(login.isid, task, uplink)

    async def _release(self, isid: bytes, task: asyncio.Task[None] | None, uplink: Uplink) -> None:
        """Unregister the port, unless the program has logged in again and a newer session owns the registration."""
        if self._ended:
            return
        async with self._admission:
            if self._newest.get(isid) is task:
                del self._newest[isid]
                await asyncio.to_thread(unregister_port, uplink.config, isid, self._claim)


async def _read_login(reader: asyncio.StreamReader, name: str) -> RewrittenLogin | None:
    header = await reader.readexactly(BHS)
    size = text_bytes(header)
    return None if size < 0 else rewrite_login(header, await reader.readexactly(size), name)


async def _authenticate(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter, config: PathLogin, login: RewrittenLogin
) -> None:
    """Pass CHAP on behalf of a program, which must not learn the node's secret. Raises CannotLogIn."""
    if config.credentials is None:
        return
    options = LoginOptions(config.initiator, config.target, login.isid, config.credentials)
    exchange = Authentication(options, os.urandom, leave_stage=login.skips_security)
    request = exchange.first()
    while request:
        writer.write(request)
        header = await reader.readexactly(BHS)
        size = int.from_bytes(header[5:8], "big")
        request = exchange.handle(Pdu(header, (await reader.readexactly(size + (-size & 3)))[:size]))
    if exchange.failed:
        raise CannotLogIn(exchange.failed)


async def _forward(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter, lost: Callable[[], bool], line: DelayLine | None
) -> None:
    """Forward bytes until EOF or until the path is cut, because a session cannot continue once bytes are lost."""
    with contextlib.suppress(OSError):
        while (data := await reader.read(CHUNK)) and not lost():
            if line is not None and not await cross(line.shaper, line.hops, len(data)):
                return
            writer.write(data)
            await writer.drain()


async def _until_one_ends(*directions: Coroutine[None, None, None]) -> None:
    tasks = [asyncio.create_task(direction, name="disk export forwarding") for direction in directions]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
