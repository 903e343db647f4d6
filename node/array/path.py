"""The transport-independent part of a path to the array: at most one session, and its outstanding commands.

Every command completes exactly once. If one times out, the session ends, all outstanding commands return UNKNOWN, and
nothing more is sent until a new login succeeds. That login makes the array discard the old session, so a command that
returned UNKNOWN cannot execute after a later command on the same path.

A slow array differs from a silent one in that it answers pings. A command waits for the command timeout while pings are
answered, and otherwise for the link down time. A login also includes a ping (decision 0050).
"""

import asyncio
import math
from abc import ABC, abstractmethod
from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum
from functools import partial
from typing import Final

from model.cluster.vocabulary import LunId, PathName
from model.links.impairment import PING_BYTES, command_bytes, result_bytes
from model.links.table import Hop, LinkShaper, way_back
from model.storage import isid
from model.storage.path_timeouts import PINGS_PER_TIMEOUT, session_deadline
from model.storage.scsi import UNKNOWN, Command, FullStatus, Nexus, Registration, Result, Status, Transport
from model.values import replace
from node.net.link_faults import DelayLine
from runtime.iscsi.chap import ChapCredentials
from runtime.process import logs

COMMAND_TIMEOUT_S: Final = 60.0  # the default of slow_command_timeout_ms
LINK_DOWN_S: Final = 10.0  # the default of scsi_timeout_ms
QUICK_LOGIN_S: Final = 1.0  # a new connection finds a repaired network sooner than TCP's retransmissions do
CONNECT_TIMEOUT_S: Final = 2.0  # TCP sends its second SYN after 1 s, and its third only after 3 s
LOGIN_TIMEOUT_S: Final = 15.0  # for a slow array whose port accepts connections
PING_DATA: Final = bytes(PING_BYTES)
BACKOFF_MIN_S: Final = 0.05  # a restarted array is back within a few retries
BACKOFF_MAX_S: Final = 0.5  # a path recovers soon after its fault is repaired
STALL_S: Final = 0.2  # a timer that is this late shows that the process was frozen
MAX_TAG: Final = 1 << 31  # tags are 32 bits on some transports
MAX_OUTSTANDING: Final = 1_024  # the array's limit per path; further commands return BUSY without being sent

ResultCallback = Callable[[Result], None]
_BUSY: Final = Result(Status.BUSY)


class PathDirection(Enum):
    """The direction in which a cut path drops messages, from the node's point of view."""

    BOTH = "nothing gets through"
    OUT = "commands are lost"
    IN = "responses are lost"


@dataclass(frozen=True, slots=True)
class PathLogin:
    """The array's address, and the target and initiator names for a login.

    `credentials` are this node's CHAP credentials. `vm_run` distinguishes successive
    instances of a guest node's VM (see `isid_of`).
    """

    address: tuple[str, int]
    target: str
    initiator: str
    transport: Transport = Transport.FC
    credentials: ChapCredentials | None = None
    vm_run: int = 0


@dataclass(frozen=True, slots=True)
class Timeouts:
    """How long a command waits on a path that answers pings, and on a silent one."""

    command_s: float = COMMAND_TIMEOUT_S
    link_down_s: float = LINK_DOWN_S

    @property
    def ping_every_s(self) -> float:
        return min(self.command_s, self.link_down_s) / PINGS_PER_TIMEOUT


class Path(ABC):
    """Base class of paths. Each transport implements `session`, `_enqueue` and `_send_ping`."""

    def __init__(
        self, name: PathName, config: PathLogin, on_path: Callable[[PathName, bool], None], timeouts: Timeouts
    ) -> None:
        self.up = False
        self.cut: PathDirection | None = None
        self.outbound: DelayLine | None = None
        self.inbound: DelayLine | None = None
        self.config = config
        self._loop = asyncio.get_running_loop()
        self._name = name
        self._on_path = on_path
        self.timeouts = timeouts
        self._tag = 0
        self._outstanding: dict[int, tuple[ResultCallback, float]] = {}  # by tag, oldest first, with the start time
        self._timed_out = asyncio.Event()
        self._watch: asyncio.TimerHandle | None = None
        self._last_refusal = ""
        self._on_ping_answer: Callable[[], None] | None = None  # set while a ping is outstanding
        self._ping_answered_at = 0.0
        self._has_gap = False  # a cut has dropped a message of this session, which no ping could overtake in a stream

    @abstractmethod
    async def session(self, login_s: float) -> bool:
        """Log in within `login_s` and run one session until it ends. Return False if the login failed."""

    @abstractmethod
    def _enqueue(self, tag: int, lun: LunId, command: Command) -> None:
        """Send a command in order."""

    @abstractmethod
    def _send_ping(self) -> None:
        """Send a ping ahead of any queued commands, and call `_ping_answered` when its answer arrives."""

    def route_over(self, shaper: LinkShaper, hops: tuple[Hop, ...]) -> None:
        """Apply the impairments of these links. Pings and logins are not delayed, as on an array that is only busy."""
        self.outbound = DelayLine(shaper, hops)
        self.inbound = DelayLine(shaper, way_back(hops))

    def _is_blocked(self) -> bool:
        """Return True if an impairment stops pings and logins."""
        if self.outbound is None or self.inbound is None:
            return False
        is_broken = self.outbound.is_broken or self.inbound.is_broken
        return is_broken or self.outbound.shaper.blocks(self.outbound.hops, PING_BYTES)

    def ping(self, on_answer: Callable[[], None]) -> None:
        """Ping the array, unless the path is down or a ping is outstanding."""
        if self.up and self._on_ping_answer is None and not self._is_blocked():
            self._on_ping_answer = on_answer
            self._send_ping()

    def submit(self, lun: LunId, command: Command, callback: ResultCallback) -> None:
        """See `Initiator.submit`."""
        loop = self._loop
        if not self.up:
            loop.call_soon(callback, UNKNOWN)
            return
        if len(self._outstanding) >= MAX_OUTSTANDING:
            loop.call_soon(callback, _BUSY)
            return
        self._tag = self._tag % MAX_TAG + 1
        self._outstanding[self._tag] = (callback, loop.time())
        if self._watch is None:
            self._check_deadlines_at(loop.time() + self.timeouts.ping_every_s)
        if self.outbound is not None and self.outbound.is_needed():
            self.outbound.put(command_bytes(command), partial(self._enqueue, self._tag, lun, command))
        else:
            self._enqueue(self._tag, lun, command)

    def is_up(self) -> bool:
        """Return True if the path is logged in."""
        return self.up

    def oldest_command_s(self) -> float:
        """Return the age of the oldest outstanding command, or 0.0 if there is none."""
        oldest = next(iter(self._outstanding.values()), None)
        return 0.0 if oldest is None else asyncio.get_running_loop().time() - oldest[1]

    def loses(self, direction: PathDirection) -> bool:
        """Return True if a cut drops messages in this direction."""
        return self.cut in (PathDirection.BOTH, direction)

    def _drops(self, direction: PathDirection) -> bool:
        """Return True if a cut drops the message at hand, and remember the loss."""
        if self.cut is None:
            return False
        dropped = self.loses(direction)
        self._has_gap = self._has_gap or dropped
        return dropped

    async def run(self) -> None:
        """Reconnect forever, with exponential backoff while logins fail."""
        pause_s = BACKOFF_MIN_S
        while True:
            pause_s = BACKOFF_MIN_S if await self._attempt() else min(2 * pause_s, BACKOFF_MAX_S)
            await asyncio.sleep(pause_s)

    async def _attempt(self) -> bool:
        """Run a session, and return False if the login failed. A slow login is repeated with more time."""
        if self._is_blocked():
            return False
        loop = asyncio.get_running_loop()
        began = loop.time()
        if await self.session(QUICK_LOGIN_S):
            return True
        refused = loop.time() - began < QUICK_LOGIN_S / 2
        return not refused and await self._port_accepts() and await self.session(LOGIN_TIMEOUT_S)

    async def _port_accepts(self) -> bool:
        loop = asyncio.get_running_loop()
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                transport, _ = await loop.create_connection(asyncio.Protocol, *self.config.address)
        except OSError:
            return False
        transport.abort()
        return True

    def _complete(self, tag: int, result: Result) -> None:
        if self.inbound is not None and self.inbound.is_needed():
            self.inbound.put(result_bytes(result), partial(self._deliver, tag, result))
        else:
            self._deliver(tag, result)

    def _deliver(self, tag: int, result: Result) -> None:
        pending = self._outstanding.pop(tag, None)
        if pending is not None:
            if type(result.payload) is FullStatus:
                result = replace(result, payload=self._with_path_names(result.payload))
            pending[0](result)

    def _with_path_names(self, status: FullStatus) -> FullStatus:
        """Replace this node's port names with path names; over iSCSI the array reports ISIDs."""
        rows = sorted(map(self._row, status.registrations), key=lambda row: row.nexus)
        return replace(status, registrations=tuple(rows))

    def _row(self, row: Registration) -> Registration:
        path, vm_run = isid.parse_port(row.nexus.port)
        if row.nexus.initiator != self.config.initiator or vm_run != self.config.vm_run:
            return row
        return replace(row, nexus=Nexus(row.nexus.initiator, path))

    def _check_deadlines(self, due: float = math.inf) -> None:
        """Ping the array while the oldest command is late, and end the session at its deadline."""
        self._watch = None
        oldest = next(iter(self._outstanding.values()), None)
        if oldest is None:
            return
        loop = asyncio.get_running_loop()
        now = loop.time()
        if now - due > STALL_S:  # this process has not run, so the array's reply may be waiting to be read
            self._watch = loop.call_later(STALL_S, self._check_deadlines)
            return
        sent_at = oldest[1]
        limits = self.timeouts
        deadline = session_deadline(
            sent_at, self._ping_answered_at, command=limits.command_s, link_down=limits.link_down_s
        )
        if deadline <= now:
            self._timed_out.set()
            return
        if now - sent_at >= limits.ping_every_s:
            self.ping(self._extend_deadline)
        self._check_deadlines_at(min(deadline, now + limits.ping_every_s))

    def _check_deadlines_at(self, due: float) -> None:
        self._watch = self._loop.call_at(due, self._check_deadlines, due)

    def _extend_deadline(self) -> None:
        self._ping_answered_at = asyncio.get_running_loop().time()

    def _ping_answered(self) -> None:
        callback = self._on_ping_answer
        self._on_ping_answer = None
        if callback is not None and not self._has_gap:
            callback()

    def _abandon(self) -> None:
        """Complete all outstanding commands with UNKNOWN after the session has ended."""
        if self._watch is not None:
            self._watch.cancel()
            self._watch = None
        self._timed_out.clear()
        for line in (self.outbound, self.inbound):
            if line is not None:
                line.reset()
        outstanding, self._outstanding = self._outstanding, {}
        for callback, _ in outstanding.values():
            callback(UNKNOWN)

    def _set_up(self, up: bool) -> None:
        if self.up != up:
            self.up = up
            self._has_gap = False
            self._on_ping_answer = None
            self._on_path(self._name, up)

    def _log_refusal(self, reason: str) -> None:
        """Log why a login was refused, unless the reason is unchanged. An empty reason means a successful login."""
        if reason != self._last_refusal:
            self._last_refusal = reason
            if reason:
                logs.get().warning("login refused", path=self._name, reason=reason[:200])
