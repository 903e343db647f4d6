"""iSCSI over TCP: the array's portals, targets and connections.

Commands that arrive together are executed and committed as one batch, and only then answered.

All targets share the same portals. A target exposes all LUNs or a subset; other LUNs do not exist for its sessions,
regardless of masking. Each target has its own portal group tags, because the tag is part of an I_T nexus's name.
"""

import asyncio
import os
import socket
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final, cast

from model.cluster.vocabulary import LunId
from model.storage.isid import path_of, path_of_port
from model.storage.scsi import Describe, DeviceCommand, Nexus, Result, Topic, Unit
from model.values import replace
from model.vms.guest_network import INITIATOR_PREFIX
from runtime.iscsi.chap import Secrets
from runtime.process import ports
from runtime.process.connections import ConnectionLimit, enable_keepalive, raise_open_file_limit
from runtime.process.logs import OncePerSender
from runtime.process.socket_buffers import send_parts
from runtime.security import credentials, storage
from san.scsi.device_server import NO_LUN, DeviceServer
from san.scsi.operations import port_of
from san.scsi.parameter_data import MAX_TRANSFER
from san.target.counters import TIMING_INTERVAL
from san.target.driver import Target

from .connection import Connection
from .fast_path import DirectIo
from .interface import LoginStatus, Opened

MAX_PORTALS: Final = 255
"""The maximum number of portals, and of targets. A 16-bit portal group tag has 8 bits for each of the two."""


@dataclass(frozen=True, slots=True)
class IscsiTarget:
    """An iSCSI target. `luns` is None if it exposes all LUNs; `index` is its position in the array, from 0."""

    name: str
    luns: frozenset[LunId] | None = None
    index: int = 0

    def group(self, portal: int) -> int:
        """Return this target's portal group tag for a portal number, counted from 1."""
        return self.index * (MAX_PORTALS + 1) + portal

    def lun(self, lun: LunId) -> LunId:
        """Return `lun` if this target exposes it, otherwise NO_LUN."""
        return lun if self.luns is None or lun in self.luns else NO_LUN

    def result(self, result: Result) -> Result:
        """Return `result` without the LUNs that this target does not expose."""
        unit = result.payload
        if self.luns is None or not isinstance(unit, Unit):
            return result
        return replace(result, payload=replace(unit, luns=tuple(lun for lun in unit.luns if lun in self.luns)))


LOGIN_TIMEOUT_S: Final = 15.0
"""A connection is closed if it has not logged in within this time."""
MAX_CONNECTIONS: Final = 4_096
"""The connection limit. At most half of the file descriptors are used; the LUNs and the journal need the rest."""
_NAME_PREFIXES: Final = ("iqn.", "eui.", "naa.")
"""The prefixes of initiator names (RFC 7143 4.2.7)."""
CLOSE_TIMEOUT_S: Final = 5.0
"""How long a closing connection may take to send its remaining data."""
MAX_UNREAD: Final = 64 * 1024
"""Reading pauses while more than this many bytes await processing. A full command window takes 6 KiB."""
MAX_UNSENT: Final = 16 * 1024 * 1024
"""Reading pauses while more than this many bytes are waiting to be sent."""


def address_text(host: str, port: int) -> str:
    """Format host:port, with brackets around an IPv6 address (RFC 7143 13.8)."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


class IscsiSession:
    """The array's side of a normal (non-discovery) session."""

    def __init__(
        self,
        portals: Portals,
        *,
        number: int,
        tsih: int,
        nexus: Nexus,
        group: int,
        tcp: TcpConnection,
        iscsi_target: IscsiTarget,
    ) -> None:
        self._portals = portals
        self._iscsi_target = iscsi_target
        self.number = number
        self.tsih = tsih
        self.nexus = nexus
        self.tcp = tcp
        self.since_us = time.monotonic_ns() // 1_000
        perform = self._perform if iscsi_target.luns is None else self._perform_filtered
        volatile = not portals.target.direct
        self.device_server = DeviceServer(
            perform, iscsi_target.name, group, portals.is_thin, unit_id=portals.unit_id, volatile=volatile
        )

    def _perform(self, lun: LunId, command: DeviceCommand) -> Result:
        return self._portals.target.execute(self.number, lun, command)

    def _perform_filtered(self, lun: LunId, command: DeviceCommand) -> Result:
        return self._iscsi_target.result(self._perform(self._iscsi_target.lun(lun), command))

    def fast_path(self, lun: LunId) -> DirectIo | None:
        """Return this session's fast path to a LUN, if the core permits one."""
        return self._portals.target.fast_path(self.number, self._iscsi_target.lun(lun))

    def reset(self, lun: LunId | None) -> None:
        """Reset one LUN, or all LUNs visible to this session, and abort other sessions' tasks on them."""
        seen = self._perform(LunId(0), Describe(Topic.REPORT_LUNS)).payload
        assert isinstance(seen, Unit), "REPORT LUNS always succeeds"
        wanted = self._iscsi_target.luns if lun is None else {self._iscsi_target.lun(lun)}
        for number in seen.luns if wanted is None else sorted(wanted.intersection(seen.luns)):
            lun_id = LunId(number)
            self._portals.target.reset(self.number, lun_id)
            for session in self._portals.sessions():
                if session is not self:
                    session.tcp.connection.abort_tasks(lun_id)


class Portals:
    """All portals of the array, with their connections and sessions."""

    def __init__(
        self,
        target: Target,
        name: str,
        secrets: Secrets | None,
        is_thin: Callable[[LunId], bool],
        report: OncePerSender,
        extra_targets: Mapping[str, frozenset[LunId]] | None = None,
        *,
        unit_id: Callable[[int], str],
    ) -> None:
        """Set up the targets. `extra_targets` maps the names of additional targets to the LUNs that they expose."""
        self.target = target
        self.name = name
        self.unit_id = unit_id
        self.is_thin = is_thin
        self.report = report
        self.connections: set[TcpConnection] = set()
        self.limit = ConnectionLimit(min(MAX_CONNECTIONS, raise_open_file_limit() // 2))
        self.targets = {name: IscsiTarget(name)}
        for index, (target_name, luns) in enumerate((extra_targets or {}).items(), 1):
            self.targets[target_name] = IscsiTarget(target_name, luns, index)
        self._secrets = secrets
        self._bound: list[tuple[str, int]] = []
        self._servers: list[asyncio.Server] = []
        self._sessions: dict[int, IscsiSession] = {}
        self._tsih = 0

    async def serve(self, host: str, port: int) -> int:
        """Open a portal in a new target portal group and return its port. Raises PortBusy."""
        group = len(self._bound) + 1
        loop = asyncio.get_running_loop()
        try:
            server = await loop.create_server(lambda: TcpConnection(self, group), host, port, backlog=1_024)
        except OSError as error:
            raise (ports.busy(host, port) if ports.is_busy(error) else error) from None
        enable_keepalive(server)
        bound = int(server.sockets[0].getsockname()[1])
        self._bound.append((host, bound))
        self._servers.append(server)
        return bound

    async def close(self, reason: str) -> None:
        """Close all connections and portals."""
        for server in self._servers:
            server.close()
        for tcp in tuple(self.connections):
            tcp.end(reason)
        for server in self._servers:
            await server.wait_closed()

    def sessions(self) -> list[IscsiSession]:
        """Return the logged-in sessions, sorted by number."""
        return [self._sessions[number] for number in sorted(self._sessions)]

    def ended(self, session: IscsiSession) -> None:
        """Log out a session whose connection has closed."""
        if self._sessions.pop(session.number, None) is not None:
            self.target.log_out(session.number)

    # -- as Host -----------------------------------------------------------------------------------------------------

    def knows(self, target: str) -> bool:
        return target in self.targets

    def group(self, target: str, portal: int) -> int:
        return self.targets[target].group(portal)

    def secrets(self, initiator: str, isid: bytes) -> Secrets | None:
        """Return the secrets that an initiator port may use, or None if it needs none."""
        own, from_file = credentials.own(), self._file_secrets(initiator)
        return from_file if own is None else storage.chap_secrets(own, initiator, path_of(isid) or "", from_file)

    def end_revoked_sessions(self) -> None:
        """Disconnect the sessions that an evicted node has opened."""
        own = credentials.own()
        for session in self.sessions():
            initiator, port = session.nexus.initiator, path_of_port(session.nexus.port)
            if own is not None and storage.has_lost_access(own, initiator, port):
                self.report.report("access-denied", initiator, "the initiator has lost access")
                session.tcp.end("the initiator has lost access")

    def _file_secrets(self, initiator: str) -> Secrets | None:
        """Return an initiator's secrets in the CHAP file. Those under other initiators' names are excluded."""
        known = self._secrets
        if known is None:
            return None
        own = known.users.get(initiator)
        users = {name: secret for name, secret in known.users.items() if not name.startswith(_NAME_PREFIXES)}
        return replace(known, users=users if own is None else {initiator: own})

    def addresses(self, reached_at: str = "") -> list[tuple[str, list[tuple[str, int]]]]:
        """Return each target's portals. `reached_at` replaces their host, which may be a wildcard such as 0.0.0.0."""
        addresses = [address_text(reached_at or host, port) for host, port in self._bound]
        return [
            (name, [(address, iscsi_target.group(portal)) for portal, address in enumerate(addresses, 1)])
            for name, iscsi_target in self.targets.items()
        ]

    def random(self, size: int) -> bytes:
        return os.urandom(size)

    def opened(
        self, tcp: TcpConnection, initiator: str, isid: bytes, group: int, target: IscsiTarget
    ) -> Opened | LoginStatus:
        """Start a session on a connection, or return the status that refuses the login."""
        nexus = Nexus(initiator, port_of(isid, group))
        number = self.target.log_in(nexus, MAX_TRANSFER, tcp.end)
        if number is None:
            return LoginStatus.OUT_OF_RESOURCES
        self._tsih = self._tsih % 0xFFFE + 1
        session = self._sessions[number] = IscsiSession(
            self, number=number, tsih=self._tsih, nexus=nexus, group=group, tcp=tcp, iscsi_target=target
        )
        return session


class TcpConnection(asyncio.BufferedProtocol):
    """One TCP connection."""

    def __init__(self, portals: Portals, group: int) -> None:
        self._portals = portals
        self._transport: asyncio.Transport | None = None
        self._deadline: asyncio.TimerHandle | None = None
        self.peer = ""
        self._local_host = ""
        self._file = -1
        self._batches = 0
        self._slow = False
        self._reading = True
        self._resume_scheduled = False
        self.connection = Connection(self, group)

    # -- Host, for one connection ------------------------------------------------------------------------------------

    def knows(self, target: str) -> bool:
        return self._portals.knows(target)

    def group(self, target: str, portal: int) -> int:
        return self._portals.group(target, portal)

    def secrets(self, initiator: str, isid: bytes) -> Secrets | None:
        return self._portals.secrets(initiator, isid)

    def addresses(self) -> list[tuple[str, list[tuple[str, int]]]]:
        return self._portals.addresses(self._local_host)

    def random(self, size: int) -> bytes:
        return self._portals.random(size)

    def open(self, initiator: str, isid: bytes, group: int, target: str) -> Opened | LoginStatus:
        if initiator.lower().startswith(INITIATOR_PREFIX):  # only the switch can vouch for a guest
            return LoginStatus.AUTHENTICATION_FAILURE
        return self._portals.opened(self, initiator, isid, group, self._portals.targets[target])

    # -- asyncio -----------------------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        sock = transport.get_extra_info("socket")
        if sock is not None:
            self._file = sock.fileno()
        if sock is not None and sock.family != socket.AF_UNIX:
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._local_host = sock.getsockname()[0]
            host, port = (transport.get_extra_info("peername") or ("", 0))[:2]
            self.peer = address_text(host, port)
        self._transport.set_write_buffer_limits(high=MAX_UNSENT)
        if not self._portals.limit.admit(self):
            self._transport.abort()
            return
        self._portals.connections.add(self)
        self._deadline = asyncio.get_running_loop().call_later(LOGIN_TIMEOUT_S, self._on_login_timeout)

    @property
    def busy(self) -> bool:
        """True for a normal session. Only discovery sessions and unfinished logins may be closed to make room."""
        return isinstance(self.connection.session, IscsiSession)

    def evict(self) -> None:
        """Close the connection immediately."""
        if self._transport is not None:
            self._transport.abort()

    def _on_login_timeout(self) -> None:
        self._deadline = None
        if not self.connection.login.done:
            self.end("login timed out")

    def get_buffer(self, sizehint: int) -> memoryview:
        return self.connection.buffer.space()

    def buffer_updated(self, nbytes: int) -> None:
        self.connection.buffer.filled(nbytes)
        connection, target = self.connection, self._portals.target
        self._batches += 1
        began = 0 if self._batches % TIMING_INTERVAL else time.monotonic_ns()
        try:
            connection.receive()
        except Exception as error:  # noqa: BLE001 - initiator input never raises: this is a store failure or a bug
            target.fail(error)
        if not target.commit():
            return
        if began and isinstance(connection.session, IscsiSession):
            target.counters.time(connection.session.number, (time.monotonic_ns() - began) // 1_000)
        out = connection.out
        if out and self._transport is not None:
            send_parts(self._transport, self._file, out)
            connection.out = []
        if connection.closing:
            self.end(connection.closing)
        elif connection.unread or not self._reading:
            self._apply_flow_control()

    def pause_writing(self) -> None:
        self._slow = True
        self._apply_flow_control()

    def resume_writing(self) -> None:
        self._slow = False
        self._apply_flow_control()

    def _apply_flow_control(self) -> None:
        """Apply flow control: pause or resume reading, and schedule the processing of buffered input."""
        transport = self._transport
        unread = self.connection.unread
        if transport is None or transport.is_closing():
            return
        reads = not self._slow and unread <= MAX_UNREAD
        if reads is not self._reading:
            self._reading = reads
            (transport.resume_reading if reads else transport.pause_reading)()
        if unread and not self._slow and not self._resume_scheduled:
            self._resume_scheduled = True
            asyncio.get_running_loop().call_soon(self._resume)

    def _resume(self) -> None:
        self._resume_scheduled = False
        if self._transport is not None and not self._transport.is_closing():
            self.buffer_updated(0)

    def connection_lost(self, exc: Exception | None) -> None:
        if self._deadline is not None:
            self._deadline.cancel()
        self._portals.connections.discard(self)
        self._portals.limit.release(self)
        session = self.connection.session
        if isinstance(session, IscsiSession):
            self._portals.ended(session)
        self._transport = None

    def end(self, reason: str) -> None:
        """Close the connection after sending the responses that were already committed."""
        if reason and not self.connection.logged_out:
            self._portals.report.report("iscsi", self.peer, reason)
        connection = self.connection
        connection.out = []  # any responses still queued here were never committed
        connection.announce_close()
        connection.closing = connection.closing or reason
        if self._transport is not None:
            self._transport.writelines(connection.out)
            self._transport.close()
            if self._deadline is not None:
                self._deadline.cancel()
            self._deadline = asyncio.get_running_loop().call_later(CLOSE_TIMEOUT_S, self._transport.abort)
