"""One path of a node to the array, whatever carries it: at most one session, and the commands that wait for an answer.

Every command is answered exactly once. When one is not answered in time the whole session ends: all that is outstanding
is UNKNOWN, and nothing else is sent on that path before a new login is accepted. The array forgets the old session at
that login, so no command whose answer was UNKNOWN can be executed after a later command of the same path.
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

COMMAND_TIMEOUT_S: Final = 5.0  # an array answers in milliseconds; Windows waits up to 60 s for real disks
LOGIN_TIMEOUT_S: Final = 1.0  # one connection and one round trip
BACKOFF_MIN_S: Final = 0.05  # a restarted array is back within a few of these
BACKOFF_MAX_S: Final = 0.5  # so that a path is never down much longer than its cause
MAX_TAG: Final = 1 << 31  # a tag has 32 bits on some transports
MAX_OUTSTANDING: Final = 1_024  # of one path, as the array allows; beyond it, BUSY without sending

Answer = Callable[[Result], None]
_BUSY: Final = Result(Status.BUSY)


class Direction(Enum):
    """Which way a cut path loses messages, as the node sees it."""

    BOTH = "nothing gets through"
    OUT = "what the node sends is lost"
    IN = "what the array answers is lost"


@dataclass(frozen=True, slots=True)
class Line:
    """Where a path leads, and for whom: the array's port, the array's name, the initiator's name.

    `credentials`: who this node says it is where the array asks, also when it carries a path for another one.
    `life`: of a guest node, as in isid_of.
    """

    address: tuple[str, int]
    target: str
    initiator: str
    transport: Transport = Transport.FC
    credentials: Credentials | None = None
    life: int = 0


@dataclass(frozen=True, slots=True)
class Patience:
    """How long a path waits for an answer, in seconds."""

    command_s: float = COMMAND_TIMEOUT_S
    login_s: float = LOGIN_TIMEOUT_S


class Path(ABC):
    """What all transports share. One of them adds a session, and how a command leaves on it."""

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
        self._outstanding: dict[int, tuple[Answer, float]] = {}  # by tag, oldest first; the float is a deadline
        self._late = asyncio.Event()
        self._watch: asyncio.TimerHandle | None = None
        self._last_refusal = ""

    @abstractmethod
    async def session(self) -> bool:
        """One session from login to its end; False if the login failed."""

    @abstractmethod
    def _leave(self, tag: int, lun: LunId, command: Command, leaves: float) -> None:
        """Send a command, in its turn and not before the instant `leaves` (0.0: at once)."""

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
        """Whether the path is logged in."""
        return self.up

    def loses(self, way: Direction) -> bool:
        """Whether what goes that way is lost on purpose."""
        return self.cut in (Direction.BOTH, way)

    async def run(self) -> None:
        """Log in again and again, with a short pause that grows while logins fail."""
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
        """This node's own ports by the names of their paths: over iSCSI the array knows their ISIDs."""
        rows = sorted(map(self._row, status.registrations), key=lambda row: row.nexus)
        return replace(status, registrations=tuple(rows))

    def _row(self, row: Registration) -> Registration:
        path, life = isid.parse_port(row.nexus.port)
        if row.nexus.initiator != self.line.initiator or life != self.line.life:
            return row
        return replace(row, nexus=Nexus(row.nexus.initiator, path))

    def _check_deadlines(self) -> None:
        """One timer for all: commands have the same timeout, so the oldest is the first to be late."""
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
        """The session is over: nothing queued will be sent, nothing outstanding will be answered."""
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
        """Log once why the array lets nobody in; empty: it did."""
        if why != self._last_refusal:
            self._last_refusal = why
            if why:
                logs.get().warning("login refused", path=self._name, reason=why[:200])
