"""The transport-independent part of a path to the array: at most one session, and its outstanding commands.

Every command completes exactly once. If one times out, the session ends, all outstanding commands return UNKNOWN, and
nothing more is sent until a new login succeeds. That login makes the array discard the old session, so a command that
returned UNKNOWN cannot execute after a later command on the same path.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable
from dataclasses import dataclass, replace
from enum import Enum
from typing import Final

from model.cluster.vocabulary import LunId, PathName
from model.storage.scsi import UNKNOWN, Command, FullStatus, Nexus, Registration, Result, Status, Transport
from runtime.iscsi import isid
from runtime.iscsi.chap import Credentials
from runtime.process import logs

COMMAND_TIMEOUT_S: Final = 5.0  # the array responds in milliseconds; Windows waits up to 60 s for real disks
LOGIN_TIMEOUT_S: Final = 1.0  # one connect and one round trip
BACKOFF_MIN_S: Final = 0.05  # a restarted array is back within a few retries
BACKOFF_MAX_S: Final = 0.5  # a path recovers soon after its fault is repaired
MAX_TAG: Final = 1 << 31  # tags are 32 bits on some transports
MAX_OUTSTANDING: Final = 1_024  # the array's limit per path; further commands return BUSY without being sent

Answer = Callable[[Result], None]
_BUSY: Final = Result(Status.BUSY)


class Direction(Enum):
    """The direction in which a cut path drops messages, from the node's point of view."""

    BOTH = "nothing gets through"
    OUT = "commands are lost"
    IN = "responses are lost"


@dataclass(frozen=True, slots=True)
class Line:
    """The array's address, and the target and initiator names for a login.

    `credentials` are this node's CHAP credentials, also used when it carries a peer's I/O. `vm_run` distinguishes the
    runs of a guest node (see `isid_of`).
    """

    address: tuple[str, int]
    target: str
    initiator: str
    transport: Transport = Transport.FC
    credentials: Credentials | None = None
    life: int = 0


@dataclass(frozen=True, slots=True)
class Patience:
    """The command and login timeouts of a path."""

    command_s: float = COMMAND_TIMEOUT_S
    login_s: float = LOGIN_TIMEOUT_S


class Path(ABC):
    """Base class of paths. Each transport implements `session` and `_enqueue`."""

    def __init__(
        self, name: PathName, line: Line, on_path: Callable[[PathName, bool], None], patience: Patience
    ) -> None:
        self.up = False
        self.cut: Direction | None = None
        self.delay_s = 0.0
        self.line = line
        self._name = name
        self._on_path = on_path
        self._patience = patience
        self._tag = 0
        self._outstanding: dict[int, tuple[Answer, float]] = {}  # by tag, oldest first, with deadline
        self._late = asyncio.Event()
        self._watch: asyncio.TimerHandle | None = None
        self._last_refusal = ""

    @abstractmethod
    async def session(self) -> bool:
        """Log in and run one session until it ends. Return False if the login failed."""

    @abstractmethod
    def _leave(self, tag: int, lun: LunId, command: Command, leaves: float) -> None:
        """Send a command in order, no earlier than loop time `send_at` (0.0: immediately)."""

    def submit(self, lun: LunId, command: Command, answer: Answer) -> None:
        """See `Initiator.submit`."""
        loop = asyncio.get_running_loop()
        if not self.up:
            loop.call_soon(answer, UNKNOWN)
            return
        if len(self._outstanding) >= MAX_OUTSTANDING:
            loop.call_soon(answer, _BUSY)
            return
        self._tag = self._tag % MAX_TAG + 1
        self._outstanding[self._tag] = (answer, loop.time() + self._patience.command_s)
        if self._watch is None:
            self._watch = loop.call_later(self._patience.command_s, self._check_deadlines)
        self._leave(self._tag, lun, command, loop.time() + self.delay_s if self.delay_s else 0.0)

    def is_up(self) -> bool:
        """Return True if the path is logged in."""
        return self.up

    def loses(self, way: Direction) -> bool:
        """Return True if a cut drops messages in this direction."""
        return self.cut in (Direction.BOTH, way)

    async def run(self) -> None:
        """Reconnect forever, with exponential backoff while logins fail."""
        pause_s = BACKOFF_MIN_S
        while True:
            pause_s = BACKOFF_MIN_S if await self.session() else min(2 * pause_s, BACKOFF_MAX_S)
            await asyncio.sleep(pause_s)

    def _answered(self, tag: int, result: Result) -> None:
        waiting = self._outstanding.pop(tag, None)
        if waiting is not None:
            if type(result.payload) is FullStatus:
                result = replace(result, payload=self._named(result.payload))
            waiting[0](result)

    def _named(self, status: FullStatus) -> FullStatus:
        """Replace this node's port names with path names; over iSCSI the array reports ISIDs."""
        rows = sorted(map(self._row, status.registrations), key=lambda row: row.nexus)
        return replace(status, registrations=tuple(rows))

    def _row(self, row: Registration) -> Registration:
        path, life = isid.parse_port(row.nexus.port)
        if row.nexus.initiator != self.line.initiator or life != self.line.life:
            return row
        return replace(row, nexus=Nexus(row.nexus.initiator, path))

    def _check_deadlines(self) -> None:
        """Check the oldest command. All commands have the same timeout, so one timer is enough."""
        self._watch = None
        oldest = next(iter(self._outstanding.values()), None)
        if oldest is None:
            return
        loop = asyncio.get_running_loop()
        if oldest[1] <= loop.time():
            self._late.set()
        else:
            self._watch = loop.call_at(oldest[1], self._check_deadlines)

    def _abandon(self) -> None:
        """Complete all outstanding commands with UNKNOWN after the session has ended."""
        if self._watch is not None:
            self._watch.cancel()
            self._watch = None
        self._late.clear()
        outstanding, self._outstanding = self._outstanding, {}
        for answer, _ in outstanding.values():
            answer(UNKNOWN)

    def _set_up(self, up: bool) -> None:
        if self.up != up:
            self.up = up
            self._on_path(self._name, up)

    def _refused(self, why: str) -> None:
        """Log each new reason for a refused login once. An empty reason means that the login succeeded."""
        if why != self._last_refusal:
            self._last_refusal = why
            if why:
                logs.get().warning("login refused", path=self._name, reason=why[:200])
