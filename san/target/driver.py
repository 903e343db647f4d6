"""The array's driver: passes events to the I/O-free state machine (core) one at a time, and performs its effects.

Events are queued in one inbox, which is drained once per turn of the event loop. All changes are committed at
the end of the turn, and only then are the responses sent. As a result, `SaveImage` acts as a barrier. iSCSI sessions
bypass the inbox: they call `execute` and must call `commit` before responding.

A backing store failure ends the process, because a failed flush may have lost acknowledged data.
"""

import asyncio
import time
from collections import Counter, deque
from collections.abc import Callable, Iterable
from typing import Final

from hvcluster.v1 import san_pb2
from model.cluster.vocabulary import Instant, LunId
from model.storage.scsi import DeviceCommand, Nexus, Result, Status
from runtime.rpc import scsi_codec
from san.core.array import Array
from san.core.command_checks import MAX_OUTSTANDING_COMMANDS
from san.core.interface import (
    AdminEvent,
    AdminReply,
    AllocateBlocks,
    ArrayImage,
    BlocksMapped,
    BlocksRead,
    CommandReceived,
    DiscardBlocks,
    Effect,
    EndSession,
    Event,
    FillBlocks,
    FlushBlocks,
    JournalEntry,
    Login,
    LoginError,
    LoginReply,
    Logout,
    MapBlocks,
    ReadBlocks,
    ResetUnit,
    Respond,
    SaveImage,
    WriteBlocks,
)

from .backing_store import Media
from .command_journal import CommandJournal
from .counters import SessionCounters
from .fast_path import FastPath
from .faults import Faults, PathMisbehaviour

MAX_EVENTS_PER_TURN: Final = 4_096  # keeps a turn within tens of milliseconds under load
MAX_PING_BYTES: Final = 16_384
MAX_OUTBOX_BYTES: Final = 8 * 1024 * 1024  # read data queued per session for a slow reader
_BUSY: Final = Result(Status.BUSY)


class GrpcSession:
    """The transport's side of a gRPC session: its queued responses, and whether it has ended."""

    def __init__(self, number: int, nexus: Nexus, peer: str) -> None:
        self.number = number
        self.nexus = nexus
        self.peer = peer
        self.since_us = time.monotonic_ns() // 1_000
        self.ended: str | None = None
        self.accepted: asyncio.Future[LoginError | None] = asyncio.get_running_loop().create_future()
        self.has_gap = False
        """Whether a fault has dropped a message. In a real stream, no ping could overtake that message."""
        self._ping = b""
        self._outstanding = 0
        self._outbox: deque[san_pb2.ScsiResult] = deque()
        self._outbox_bytes = 0
        self._filled = asyncio.Event()
        self._drained = asyncio.Event()
        self._drained.set()

    def take_command(self) -> bool:
        """Count a new command as outstanding. Return False if too many commands are already outstanding."""
        self._outstanding += 1
        return self._outstanding <= MAX_OUTSTANDING_COMMANDS

    def drop_response(self) -> None:
        """Stop counting a command whose response was dropped."""
        self._outstanding -= 1
        self.has_gap = True

    def echo(self, ping: bytes) -> None:
        """Queue the answer to a ping. The next batch may then be empty."""
        self._ping = ping[:MAX_PING_BYTES]
        self._filled.set()

    def take_ping(self) -> bytes:
        """Return the ping to echo, or b""."""
        ping = self._ping
        self._ping = b""
        return ping

    def put(self, response: san_pb2.ScsiResult) -> None:
        """Queue a response, unless the session has ended."""
        if self.ended is not None:
            return
        self._outbox.append(response)
        self._outbox_bytes += len(response.data) + response.zero_bytes
        if self._outbox_bytes > MAX_OUTBOX_BYTES:
            self._drained.clear()
        self._filled.set()

    async def wait_for_capacity(self) -> None:
        """Wait until the response queue is below its size limit."""
        await self._drained.wait()

    async def next_batch(self) -> list[san_pb2.ScsiResult] | None:
        """Wait for responses and return as many as fit in one message, or None once the session has ended."""
        await self._filled.wait()
        if self.ended is not None:
            return None
        batch: list[san_pb2.ScsiResult] = []
        size = 0
        while self._outbox and len(batch) < scsi_codec.MAX_BATCH_COMMANDS and size <= scsi_codec.MAX_BATCH_BYTES:
            response = self._outbox.popleft()
            size += len(response.data) + response.zero_bytes
            batch.append(response)
        self._outstanding -= len(batch)
        self._outbox_bytes -= size
        if self._outbox_bytes <= MAX_OUTBOX_BYTES:
            self._drained.set()
        if not self._outbox:
            self._filled.clear()
        return batch

    def end(self, reason: str) -> None:
        """End the session and stop sending responses. If this is called again, the first reason is kept."""
        if self.ended is None:
            self.ended = reason
            self._outbox.clear()
            self._filled.set()
            self._drained.set()


class Target:
    """The running array: its core, backing store, journal and the sessions of all ports."""

    def __init__(
        self,
        media: Media,
        journal: CommandJournal,
        *,
        thick: frozenset[LunId] = frozenset(),
        removable: frozenset[LunId] = frozenset(),
        ptpl: bool = True,
    ) -> None:
        """Create the target. `thick`, `removable` and `ptpl` are passed to `Array`."""
        self._media = media
        self._journal = journal
        self._core = Array(media.image(), thick=thick, removable=removable, ptpl=ptpl)
        self.image: Callable[[], ArrayImage] = self._core.image
        """Returns the current state of all LUNs, sorted by number."""
        self._loop = asyncio.get_running_loop()
        self._inbox: deque[Event] = deque()
        self._scheduled = False
        self._after_commit: list[Callable[[], object]] = []
        self._sessions: dict[int, GrpcSession] = {}
        self._requests: dict[int, asyncio.Future[AdminReply]] = {}
        self._numbers = 0
        self._ended: dict[int, Callable[[str], None]] = {}
        self._result = _BUSY
        self.counters = SessionCounters(media.images)
        self.faults = Faults()
        self.counts: Counter[str] = Counter()
        self.failed: asyncio.Future[None] = self._loop.create_future()

    # -- gRPC sessions ---------------------------------------------------------------------------------------------

    def open(self, nexus: Nexus, peer: str) -> GrpcSession:
        """Start a login; `session.accepted` delivers the result. The caller must always `close` the session."""
        self._numbers += 1
        session = GrpcSession(self._numbers, nexus, peer)
        self._sessions[session.number] = session
        self.counts["logins"] += 1
        self._post(Login(nexus, session.number))
        return session

    def close(self, session: GrpcSession) -> None:
        """Log out a session whose transport has closed."""
        session.end("closed")
        if self._sessions.pop(session.number, None) is not None:
            self._post(Logout(session.number))
            self.counters.end(session.number)

    def ping(self, session: GrpcSession, data: bytes) -> None:
        """Answer a ping, unless the session loses messages."""
        fault = self.faults.on(session.nexus)
        if not session.has_gap and (fault is None or not fault.drop_answers):
            session.echo(data)

    def receive(self, session: GrpcSession, commands: Iterable[san_pb2.ScsiCommand]) -> None:
        """Queue a session's commands in order."""
        fault = self.faults.on(session.nexus)
        if fault is not None and fault.drop_requests:
            self.counts["batches_dropped"] += 1
            session.has_gap = True
            return
        for message in commands:
            command = scsi_codec.command_from_wire(message) if session.take_command() else _BUSY
            if isinstance(command, Result):
                self.counts["commands_malformed_or_busy"] += 1
                self._send(session, message.tag, command)
            else:
                self._post(CommandReceived(session.number, message.tag, LunId(message.lun), command))

    # -- iSCSI sessions, which bypass the inbox --------------------------------------------------------------------

    def log_in(self, nexus: Nexus, max_blocks: int, ended: Callable[[str], None]) -> int | None:
        """Start a session whose commands run immediately. Return its number, or None if there are too many nexuses.

        `ended` is called if a newer login of the same nexus replaces the session.
        """
        self._numbers += 1
        number = self._numbers
        self.counts["logins"] += 1
        self._ended[number] = ended
        for effect in self._core.handle(self._now(), Login(nexus, number, max_blocks)):
            if isinstance(effect, LoginReply) and effect.error is not None:
                del self._ended[number]
                return None
            if isinstance(effect, EndSession):
                self._perform(self._now(), effect)
        return number

    def log_out(self, number: int) -> None:
        """End a session started by `log_in`."""
        self.counters.end(number)
        if self._ended.pop(number, None) is not None:
            self._core.handle(self._now(), Logout(number))

    def execute(self, number: int, lun: LunId, command: DeviceCommand) -> Result:
        """Execute a command for a session started by `log_in`. Call `commit` before sending the result."""
        now = self._now()
        self._result = _BUSY
        try:
            for effect in self._core.handle(now, CommandReceived(number, 0, lun, command)):
                self._perform(now, effect)
        except Exception as error:  # after any error, the core's state may no longer match the store
            self.fail(error)
            raise
        self.counters.count(number, lun, command, self._result)
        return self._result

    @property
    def direct(self) -> bool:
        """True if there is no write cache, so acknowledged writes are durable."""
        return self._media.direct

    def fast_path(self, number: int, lun: LunId) -> FastPath | None:
        """Return the fast path for a session started by `log_in`, or None if every command must use `execute`."""
        permit = self._core.permit(number, lun) if self._media.direct else None
        if permit is None:
            return None
        return FastPath(self._core, permit, lun, self._media, self._journal, self.counters.of(number, lun))

    def reset(self, number: int, lun: LunId | None) -> None:
        """Reset one LUN, or all LUNs that are visible to a session started by `log_in`."""
        self._core.handle(self._now(), ResetUnit(number, lun))

    def commit(self) -> bool:
        """Make executed commands durable. Return False if the store failed, in which case no response may be sent."""
        if self.failed.done():
            return False
        try:
            self._media.commit()
            if self._journal.pending:
                self._journal.flush()
        except Exception as error:  # noqa: BLE001 - no response may be sent after any error
            self.fail(error)
            return False
        return True

    def fail(self, error: Exception) -> None:
        """Record a fatal error. The array stops responding and the process exits."""
        if not self.failed.done():
            self.failed.set_exception(error)

    @staticmethod
    def _now() -> Instant:
        return Instant(time.monotonic_ns() // 1_000)

    # -- administration --------------------------------------------------------------------------------------------

    async def administer(self, make: Callable[[int], AdminEvent]) -> AdminReply:
        """Execute one request, which `make` builds from a request number."""
        self._numbers += 1
        response: asyncio.Future[AdminReply] = self._loop.create_future()
        self._requests[self._numbers] = response
        self._post(make(self._numbers))
        return await response

    def sessions(self) -> list[GrpcSession]:
        """Return the gRPC sessions, including those still logging in, sorted by number."""
        return [self._sessions[number] for number in sorted(self._sessions)]

    def end_sessions(self, reason: str) -> None:
        """End all gRPC sessions."""
        for session in self.sessions():
            session.end(reason)

    def put_fault(self, initiator: str, port: str, fault: PathMisbehaviour) -> bool:
        """Inject a fault with immediate effect. Return False if too many faults are active."""
        put = self.faults.put(initiator, port, fault)
        for session in self.sessions():
            found = self.faults.on(session.nexus)
            if found is not None and found.refuse:
                session.end("the array refuses this initiator")
        return put

    # -- the loop --------------------------------------------------------------------------------------------------

    def _post(self, event: Event) -> None:
        self._inbox.append(event)
        self._schedule()

    def _schedule(self) -> None:
        if not self._scheduled:
            self._scheduled = True
            self._loop.call_soon(self._turn)

    def _turn(self) -> None:
        """Process the inbox, commit the changes, then send the responses."""
        self._scheduled = False
        if self.failed.done():
            return
        try:
            now, served = self._now(), set()
            for _ in range(min(len(self._inbox), MAX_EVENTS_PER_TURN)):
                event = self._inbox.popleft()
                for effect in self._core.handle(now, event):
                    self._perform(now, effect)
                if type(event) is CommandReceived and event.session in self._sessions:
                    self.counters.count(event.session, event.lun, event.command, self._result)
                    served.add(event.session)
            self._media.commit()
            self._journal.flush()
            for number in served:
                self.counters.time(number, self._now() - now)
        except Exception as error:  # noqa: BLE001 - no response may be sent after any error
            self.failed.set_exception(error)
            return
        callbacks, self._after_commit = self._after_commit, []
        for callback in callbacks:
            callback()
        if self._inbox:
            self._schedule()

    def _perform(self, now: Instant, effect: Effect) -> None:
        match effect:
            case Respond():
                self._respond(effect)
            case JournalEntry():
                self.counts[f"{effect.command} {effect.status.name}"] += 1
                self._journal.add(effect)
            case WriteBlocks():
                self._media.write(effect.lun, effect.lba, effect.data, effect.durable)
            case ReadBlocks():
                data = self._media.read(effect.lun, effect.lba, effect.blocks)
                self._finish_read(now, tuple(self._core.handle(now, BlocksRead(effect.token, data))))
            case FillBlocks():
                self._media.fill(effect.lun, effect.lba, effect.blocks, effect.block)
            case MapBlocks():
                blocks, mapped = self._media.mapped(effect.lun, effect.lba)
                for following in self._core.handle(now, BlocksMapped(effect.token, blocks, mapped)):
                    self._perform(now, following)
            case FlushBlocks():
                self._media.flush(effect.lun)
            case SaveImage():
                self._media.save(effect.lun, effect.image)
            case AllocateBlocks():
                self._media.allocate(effect.lun, effect.blocks, effect.fresh)
            case DiscardBlocks():
                self._media.discard(effect.lun)
            case LoginReply():
                self._after_commit.append(lambda: self._complete_login(effect))
            case EndSession():
                self._reinstated(effect.session)
            case AdminReply():
                self._after_commit.append(lambda: self._complete_request(effect))

    def _finish_read(self, now: Instant, effects: tuple[Effect, ...]) -> None:
        """Perform what follows a read. COMPARE AND WRITE and ORWRITE are put in the journal before they write.

        A node does not repeat a claim that it finds on the disk, so a kill must not leave one without its row.
        """
        if any(isinstance(effect, WriteBlocks) for effect in effects):
            for effect in effects:
                if isinstance(effect, JournalEntry):
                    self._perform(now, effect)
            self._journal.flush()
            effects = tuple(effect for effect in effects if not isinstance(effect, JournalEntry))
        for effect in effects:
            self._perform(now, effect)

    def _reinstated(self, number: int) -> None:
        reason = "replaced by a newer login of the same nexus, or reset through another path"
        session, ended = self._sessions.get(number), self._ended.pop(number, None)
        if session is not None or ended is not None:
            self.counts["sessions_reinstated"] += 1
        if session is not None:
            session.end(reason)
        elif ended is not None:
            ended(reason)

    def _respond(self, effect: Respond) -> None:
        self._result = effect.result
        session = self._sessions.get(effect.session)
        if session is not None:
            self._send(session, effect.tag, effect.result)

    def _send(self, session: GrpcSession, tag: int, result: Result) -> None:
        """Send a response at the end of this turn, unless a fault delays or drops it."""
        self.counts["answers"] += 1
        message = scsi_codec.result_to_wire(tag, result)
        fault = self.faults.on(session.nexus)
        if fault is None:
            self._after_commit.append(lambda: session.put(message))
        elif fault.drop_answers:
            self.counts["answers_dropped"] += 1
            session.drop_response()
        else:
            delay_s = fault.delay_ms / 1_000
            self._after_commit.append(lambda: self._loop.call_later(delay_s, session.put, message))
        self._schedule()

    def _complete_login(self, effect: LoginReply) -> None:
        session = self._sessions.get(effect.session)
        if session is not None and not session.accepted.done():
            session.accepted.set_result(effect.error)

    def _complete_request(self, effect: AdminReply) -> None:
        response = self._requests.pop(effect.request)
        if not response.done():
            response.set_result(effect)
