"""iSCSI over TCP: the array's portals, the targets that they show, and their connections.

Everything that arrived together is executed, then made durable once, and only then do its answers leave.

Each target shows all LUNs or some of them, through the same portals. A LUN that a target does not show does not exist
for its sessions, whatever the masks say. Each target numbers its portal groups for itself, because these numbers are
part of the names of its I_T nexuses.
"""

from __future__ import annotations

import asyncio
import os
import socket
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Final, cast

from model.cluster.vocabulary import LunId
from model.storage.scsi import Ask, DeviceCommand, Nexus, Result, Topic, Unit
from runtime.iscsi.chap import Secrets
from runtime.process import ports
from runtime.process.connections import ConnectionLimit, enable_keepalive, raise_open_file_limit
from runtime.process.logs import OncePerSender
from san.scsi.device_server import NO_LUN, DeviceServer
from san.scsi.operations import port_of
from san.scsi.parameter_data import MAX_TRANSFER
from san.target.counters import EVERY
from san.target.driver import Target

from .connection import Connection
from .fast_path import FastPath
from .interface import LoginStatus, Opened

MAX_PORTALS: Final = 255
"""A portal group's tag has 16 bits: 8 for the portal, 8 for the target."""


@dataclass(frozen=True, slots=True)
class IscsiTarget:
    """A target. `luns` is None where it shows all; `place` counts the array's targets from 0."""

    name: str
    luns: frozenset[LunId] | None = None
    place: int = 0

    def group(self, portal: int) -> int:
        """The tag that this target gives to the group of a portal, counted from 1."""
        return self.place * (MAX_PORTALS + 1) + portal

    def lun(self, lun: LunId) -> LunId:
        """The LUN that a session of this target means."""
        return lun if self.luns is None or lun in self.luns else NO_LUN

    def result(self, result: Result) -> Result:
        """What a session of this target may know of a result: no LUN that is not shown."""
        unit = result.payload
        if self.luns is None or not isinstance(unit, Unit):
            return result
        return replace(result, payload=replace(unit, luns=tuple(lun for lun in unit.luns if lun in self.luns)))


LOGIN_S: Final = 15.0
"""A connection that has not logged in by then is closed."""
MAX_CONNECTIONS: Final = 4_096
"""And at most half of the file descriptors: the array needs the others for its LUNs and its journal."""
_NAMES: Final = ("iqn.", "eui.", "naa.")
"""What names of initiators begin with (RFC 7143 4.2.7)."""
CLOSE_S: Final = 5.0
"""How long a closed connection may take to send what is left."""
MAX_UNREAD: Final = 64 * 1024
"""Bytes of commands that wait for their turn before nothing more is read; a full window of them is 6 KiB."""
ONE_ANSWER: Final = 2
"""Pieces of an answer: its header and its data."""
MAX_UNSENT: Final = 16 * 1024 * 1024
"""Bytes that wait for a slow reader before nothing more is read from it."""


def address_text(host: str, port: int) -> str:
    """host:port, with brackets around what has colons itself (RFC 7143 13.8)."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


class Session:
    """A normal session as the array knows it."""

    def __init__(
        self, portals: Portals, number: int, tsih: int, nexus: Nexus, group: int, line: Line, shown: IscsiTarget
    ) -> None:
        self._portals = portals
        self._shown = shown
        self.number = number
        self.tsih = tsih
        self.nexus = nexus
        self.line = line
        self.since_us = time.monotonic_ns() // 1_000
        perform = self._perform if shown.luns is None else self._perform_shown
        volatile = not portals.target.direct
        self.device_server = DeviceServer(perform, portals.name, group, portals.is_thin, shown.name, volatile=volatile)

    def _perform(self, lun: LunId, command: DeviceCommand) -> Result:
        return self._portals.target.execute(self.number, lun, command)

    def _perform_shown(self, lun: LunId, command: DeviceCommand) -> Result:
        return self._shown.result(self._perform(self._shown.lun(lun), command))

    def fast_path(self, lun: LunId) -> FastPath | None:
        """The short way for reads and writes of this session on a unit."""
        return self._portals.target.fast_path(self.number, self._shown.lun(lun))

    def reset(self, lun: LunId | None) -> None:
        """A task management function of this session, on what it sees: the unit, or every one that its target shows."""
        seen = self._perform(LunId(0), Ask(Topic.REPORT_LUNS)).payload
        assert isinstance(seen, Unit), "that is answered whatever there is"
        wanted = self._shown.luns if lun is None else {self._shown.lun(lun)}
        for number in seen.luns if wanted is None else sorted(wanted.intersection(seen.luns)):
            each = LunId(number)
            self._portals.target.reset(self.number, each)
            for session in self._portals.sessions():
                if session is not self:
                    session.line.connection.abort_tasks(each)


class Portals:
    """All portals of the array; the host of their connections."""

    def __init__(
        self,
        target: Target,
        name: str,
        secrets: Secrets | None,
        is_thin: Callable[[LunId], bool],
        report: OncePerSender,
        more: Mapping[str, frozenset[LunId]] | None = None,
    ) -> None:
        """`more`: further targets, and the LUNs that each shows."""
        self.target = target
        self.name = name
        self.is_thin = is_thin
        self.report = report
        self.lines: set[Line] = set()
        self.limit = ConnectionLimit(min(MAX_CONNECTIONS, raise_open_file_limit() // 2))
        self.targets = {name: IscsiTarget(name)}
        for place, (each, luns) in enumerate((more or {}).items(), 1):
            self.targets[each] = IscsiTarget(each, luns, place)
        self._secrets = secrets
        self._bound: list[tuple[str, int]] = []
        self._servers: list[asyncio.Server] = []
        self._sessions: dict[int, Session] = {}
        self._tsih = 0

    async def serve(self, host: str, port: int, advertise: str = "") -> int:
        """Open one more portal, under a target portal group of its own; returns its port. Raises PortBusy."""
        group = len(self._bound) + 1
        loop = asyncio.get_running_loop()
        try:
            server = await loop.create_server(lambda: Line(self, group), host, port, backlog=1_024)
        except OSError as error:
            raise (ports.busy(host, port) if ports.is_busy(error) else error) from None
        enable_keepalive(server)
        bound = int(server.sockets[0].getsockname()[1])
        self._bound.append((address_text(advertise or host, bound), group))
        self._servers.append(server)
        return bound

    async def close(self, why: str) -> None:
        """End every connection and portal."""
        for server in self._servers:
            server.close()
        for line in tuple(self.lines):
            line.end(why)
        for server in self._servers:
            await server.wait_closed()

    def sessions(self) -> list[Session]:
        """Everyone who is logged in, by number."""
        return [self._sessions[number] for number in sorted(self._sessions)]

    def ended(self, session: Session) -> None:
        """Its connection is gone."""
        if self._sessions.pop(session.number, None) is not None:
            self.target.log_out(session.number)

    # -- as Host -----------------------------------------------------------------------------------------------------

    def knows(self, target: str) -> bool:
        return target in self.targets

    def group(self, target: str, portal: int) -> int:
        return self.targets[target].group(portal)

    def secrets(self, initiator: str) -> Secrets | None:
        """A secret that stands beside the name of an initiator is good for that one alone."""
        known = self._secrets
        if known is None:
            return None
        own = known.users.get(initiator)
        users = {name: secret for name, secret in known.users.items() if not name.startswith(_NAMES)}
        return replace(known, users=users if own is None else {initiator: own})

    def addresses(self) -> list[tuple[str, list[tuple[str, int]]]]:
        return [
            (name, [(address, shown.group(portal)) for address, portal in self._bound])
            for name, shown in self.targets.items()
        ]

    def random(self, size: int) -> bytes:
        return os.urandom(size)

    def opened(self, line: Line, initiator: str, isid: bytes, group: int, target: str) -> Opened | LoginStatus:
        """A session on a connection."""
        nexus = Nexus(initiator, port_of(isid, group))
        number = self.target.log_in(nexus, MAX_TRANSFER, line.end)
        if number is None:
            return LoginStatus.OUT_OF_RESOURCES
        self._tsih = self._tsih % 0xFFFE + 1
        session = self._sessions[number] = Session(self, number, self._tsih, nexus, group, line, self.targets[target])
        return session


class Line(asyncio.Protocol):
    """One TCP connection."""

    def __init__(self, portals: Portals, group: int) -> None:
        self._portals = portals
        self._group = group
        self._transport: asyncio.Transport | None = None
        self._deadline: asyncio.TimerHandle | None = None
        self.peer = ""
        self._file = -1
        self._batches = 0
        self._slow = False
        self._reading = True
        self._going_on = False
        self.connection = Connection(self, group)

    # -- Host, for one connection ------------------------------------------------------------------------------------

    def knows(self, target: str) -> bool:
        return self._portals.knows(target)

    def group(self, target: str, portal: int) -> int:
        return self._portals.group(target, portal)

    def secrets(self, initiator: str) -> Secrets | None:
        return self._portals.secrets(initiator)

    def addresses(self) -> list[tuple[str, list[tuple[str, int]]]]:
        return self._portals.addresses()

    def random(self, size: int) -> bytes:
        return self._portals.random(size)

    def open(self, initiator: str, isid: bytes, group: int, target: str) -> Opened | LoginStatus:
        return self._portals.opened(self, initiator, isid, group, target)

    # -- asyncio -----------------------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        sock = transport.get_extra_info("socket")
        if sock is not None:
            self._file = sock.fileno()
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        host, port = (transport.get_extra_info("peername") or ("", 0))[:2]
        self.peer = address_text(host, port)
        self._transport.set_write_buffer_limits(high=MAX_UNSENT)
        if not self._portals.limit.admit(self):
            self._transport.abort()
            return
        self._portals.lines.add(self)
        self._deadline = asyncio.get_running_loop().call_later(LOGIN_S, self._late)

    @property
    def busy(self) -> bool:
        """True for a normal session. Discovery sessions and unfinished logins may be closed to make room."""
        return isinstance(self.connection.session, Session)

    def evict(self) -> None:
        """Close the connection immediately."""
        if self._transport is not None:
            self._transport.abort()

    def _late(self) -> None:
        self._deadline = None
        if not self.connection.login.done:
            self.end("it did not log in in time")

    def data_received(self, data: bytes) -> None:
        connection, target = self.connection, self._portals.target
        self._batches += 1
        began = 0 if self._batches % EVERY else time.monotonic_ns()
        try:
            connection.receive(data)
        except Exception as error:  # noqa: BLE001 - nothing an initiator sends raises: the medium failed, or we erred
            target.fail(error)
        if not target.settle():
            return
        if began and isinstance(connection.session, Session):
            target.counters.time(connection.session.number, (time.monotonic_ns() - began) // 1_000)
        out = connection.out
        if out and self._transport is not None:
            if len(out) > ONE_ANSWER or not self._sent(out, self._transport):
                self._transport.writelines(out)
            connection.out = []
        if connection.closing:
            self.end(connection.closing)
        elif connection.unread or not self._reading:
            self._balance()

    def _sent(self, out: list[bytes | memoryview], transport: asyncio.Transport) -> bool:
        """Hand an answer to the kernel now, as the loop would at the end of its turn; False where others wait."""
        if transport.get_write_buffer_size():
            return False
        try:
            sent = os.writev(self._file, out)
        except OSError:  # no room, or the connection is gone: the transport finds out which
            return False
        whole = sum(map(len, out))
        if sent < whole:
            transport.write(b"".join(out)[sent:])
        return True

    def pause_writing(self) -> None:
        self._slow = True
        self._balance()

    def resume_writing(self) -> None:
        self._slow = False
        self._balance()

    def _balance(self) -> None:
        """Read as fast as the initiator takes its answers, and go on with what waits for its turn."""
        transport, unread = self._transport, len(self.connection.unread)
        if transport is None or transport.is_closing():
            return
        reads = not self._slow and unread <= MAX_UNREAD
        if reads is not self._reading:
            self._reading = reads
            (transport.resume_reading if reads else transport.pause_reading)()
        if unread and not self._slow and not self._going_on:
            self._going_on = True
            asyncio.get_running_loop().call_soon(self._go_on)

    def _go_on(self) -> None:
        self._going_on = False
        if self._transport is not None and not self._transport.is_closing():
            self.data_received(b"")

    def connection_lost(self, exc: Exception | None) -> None:
        if self._deadline is not None:
            self._deadline.cancel()
        self._portals.lines.discard(self)
        self._portals.limit.release(self)
        session = self.connection.session
        if isinstance(session, Session):
            self._portals.ended(session)
        self._transport = None

    def end(self, why: str) -> None:
        """Close it; what was answered is sent first."""
        if why not in ("logged out", ""):
            self._portals.report.report("iscsi", self.peer, why)
        connection = self.connection
        connection.out = []  # what has not left by now was not made durable
        connection.announce_close()
        connection.closing = connection.closing or why
        if self._transport is not None:
            self._transport.writelines(connection.out)
            self._transport.close()
            if self._deadline is not None:
                self._deadline.cancel()
            self._deadline = asyncio.get_running_loop().call_later(CLOSE_S, self._transport.abort)
