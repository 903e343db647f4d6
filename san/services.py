"""The array's gRPC services: initiator paths, administration and fault injection.

The services translate between protobuf messages and calls to `Target`. Every invalid login is refused with a reason and
counted, and logging is rate-limited per sender.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Final

import grpc
import grpc.aio

from hvcluster.v1 import san_pb2, san_pb2_grpc
from model.cluster.vocabulary import HEADER_BLOCKS, OWN_LUN_ANCHOR, LunId
from model.storage.scsi import Nexus, Registration
from runtime.process.config import COPY_INITIATOR_PREFIX
from runtime.process.logs import OncePerSender
from runtime.rpc import guard, scsi_codec
from runtime.security import credentials, storage

from .core.interface import AdminEvent, CreateLun, DeleteLun, LunImage, Mask, ResizeLun, Unmask
from .core.reservations import ALL_REGISTRANTS
from .iscsi.portal import Portals
from .target.backing_store import Media
from .target.command_journal import CommandJournal
from .target.counters import Counters
from .target.driver import GrpcSession, Target
from .target.faults import MAX_DELAY_MS, MAX_FAULTS, PathMisbehaviour

GRPC: Final = "grpc"
ISCSI: Final = "iscsi"


@dataclass(frozen=True, slots=True)
class SessionInfo:
    """A session as listed for administrators. `since_us` is on the machine's monotonic clock."""

    number: int
    transport: str
    nexus: Nexus
    peer: str
    since_us: int


def list_sessions(target: Target, portals: Portals) -> list[SessionInfo]:
    """Return all gRPC and iSCSI sessions, sorted by number."""
    own = [
        SessionInfo(session.number, GRPC, session.nexus, session.peer, session.since_us)
        for session in target.sessions()
    ]
    others = [
        SessionInfo(session.number, ISCSI, session.nexus, session.tcp.peer, session.since_us)
        for session in portals.sessions()
    ]
    return sorted(own + others, key=lambda entry: entry.number)


def counter_rows(target: Target, portals: Portals) -> Iterator[tuple[str, dict[str, str], Counters]]:
    """Yield (kind, labels, counters) for each LUN and each session."""
    for lun, tally in target.counters.luns().items():
        yield "lun", {"lun": str(lun)}, tally
    for session in list_sessions(target, portals):
        labels = {"initiator": session.nexus.initiator, "port": session.nexus.port, "transport": session.transport}
        yield "session", {"session": str(session.number), **labels}, target.counters.session(session.number)


Context = grpc.aio.ServicerContext[Any, Any]

SERVICES: Final = ("hvcluster.v1.San", "hvcluster.v1.SanAdmin")
CHAOS_SERVICES: Final = ("hvcluster.v1.SanChaos",)
JOURNAL_CHUNK_ROWS: Final = 512  # about 64 KiB per message, which blocks the event loop for under 2 ms


class Paths(san_pb2_grpc.SanServicer):
    """The data path. Each stream is one I_T nexus."""

    def __init__(self, target: Target, name: str, ignored: OncePerSender) -> None:
        self._target = target
        self._name = name
        self._ignored = ignored

    async def Path(
        self, request_iterator: AsyncIterator[san_pb2.PathRequest], context: Context
    ) -> AsyncIterator[san_pb2.PathResponse]:
        """Handle the login, then serve commands until either side closes. A replaced session ends with ABORTED."""
        first = await anext(request_iterator, None)
        if first is None:
            return
        nexus, refusal = self._check(first)
        if nexus is None:
            self._ignored.report("login", guard.origin(context), refusal)
            yield _login_reply(refusal)
            return
        fault = self._target.faults.on(nexus)
        if fault is not None and fault.drop_requests:
            return  # the login is lost
        session = self._target.open(nexus, context.peer())
        try:
            error = await session.accepted
            fault = self._target.faults.on(nexus)
            if fault is not None and fault.drop_answers:
                return
            yield _login_reply("" if error is None else error.value, first.ping)
            if error is None:
                async for response in self._serve(session, request_iterator):
                    yield response
        finally:
            ended = session.ended
            self._target.close(session)
        if ended is not None:
            await context.abort(grpc.StatusCode.ABORTED, ended)

    async def _serve(
        self, session: GrpcSession, requests: AsyncIterator[san_pb2.PathRequest]
    ) -> AsyncIterator[san_pb2.PathResponse]:
        reader = asyncio.create_task(self._read(session, requests), name=f"path reader {session.number}")
        try:
            while (batch := await session.next_batch()) is not None:
                yield san_pb2.PathResponse(results=batch, ping=session.take_ping())
        finally:
            reader.cancel()
            await asyncio.wait((reader,))

    async def _read(self, session: GrpcSession, requests: AsyncIterator[san_pb2.PathRequest]) -> None:
        try:
            async for request in requests:
                if request.HasField("login"):
                    self._ignored.report("second login on one stream", session.peer)
                    break
                self._target.receive(session, request.commands)
                if request.ping:
                    self._target.ping(session, request.ping)
                await session.wait_for_capacity()
        finally:
            session.end("the initiator disconnected")

    def _check(self, request: san_pb2.PathRequest) -> tuple[Nexus | None, str]:
        """Validate a login. Return (nexus, "") or (None, reason)."""
        login = request.login
        if not request.HasField("login") or request.commands:
            return None, "the first message of a stream must contain only a login"
        if login.protocol_version != scsi_codec.PROTOCOL_VERSION:
            requested, known = login.protocol_version, scsi_codec.PROTOCOL_VERSION
            return None, f"protocol version {requested} is not supported; this array uses version {known}"
        if login.target != self._name:
            return None, f"unknown target {login.target[:80]}; this array is {self._name}"
        nexus = scsi_codec.nexus_from_wire(login.initiator, login.port)
        if nexus is None:
            return None, "initiator names must have 1 to 223 printable characters, and port names 1 to 32"
        own, caller = credentials.own(), guard.caller()
        if own and caller and not storage.may_log_in(own, caller, login.initiator, login.port, login.relay_grant):
            return None, f"access denied: {caller.name} may not log in as {login.initiator}"
        fault = self._target.faults.on(nexus)
        if fault is not None and fault.refuse:
            return None, "the array refuses this initiator"
        return nexus, ""


def _login_reply(refusal: str, ping: bytes = b"") -> san_pb2.PathResponse:
    return san_pb2.PathResponse(login=san_pb2.PathLoginAnswer(accepted=not refusal, reason=refusal), ping=ping)


class SanAdminService(san_pb2_grpc.SanAdminServicer):
    """The administration service."""

    def __init__(
        self,
        target: Target,
        media: Media,
        journal: CommandJournal,
        portals: Portals,
        grpc_portals: Sequence[san_pb2.SanPortal],
    ) -> None:
        """Create the service. `grpc_portals` lists the addresses that serve the array's gRPC protocol."""
        self._target = target
        self._media = media
        self._journal = journal
        self._portals = portals
        self._grpc_portals = grpc_portals

    async def ListLuns(self, request: san_pb2.LunListRequest, context: Context) -> san_pb2.LunList:
        """List all LUNs, sorted by number."""
        rows = []
        for image in self._target.image().luns:
            has_data = self._media.has_data(image.lun, first_block=OWN_LUN_ANCHOR + HEADER_BLOCKS)
            rows.append(_lun_row(image, has_data=has_data))
        return san_pb2.LunList(luns=rows)

    async def CreateLun(self, request: san_pb2.LunCreateRequest, context: Context) -> san_pb2.LunReply:
        """Create a LUN and present it to the initiators."""
        lun = LunId(request.lun) if request.HasField("lun") else None
        return await self._administer(lambda number: CreateLun(number, lun, request.blocks, tuple(request.initiators)))

    async def ResizeLun(self, request: san_pb2.LunSizeRequest, context: Context) -> san_pb2.LunReply:
        """Grow a LUN."""
        return await self._administer(lambda number: ResizeLun(number, LunId(request.lun), request.blocks))

    async def DeleteLun(self, request: san_pb2.LunDeleteRequest, context: Context) -> san_pb2.LunReply:
        """Delete a LUN and its data."""
        return await self._administer(lambda number: DeleteLun(number, LunId(request.lun), request.force, request.undo))

    async def MaskLun(self, request: san_pb2.LunMaskRequest, context: Context) -> san_pb2.LunReply:
        """Hide a LUN from an initiator, also after a restart."""
        overrides = not request.initiator.startswith(COPY_INITIATOR_PREFIX)  # no configuration names one of those
        return await self._administer(lambda number: Mask(number, LunId(request.lun), request.initiator, overrides))

    async def UnmaskLun(self, request: san_pb2.LunMaskRequest, context: Context) -> san_pb2.LunReply:
        """Give an initiator access to a LUN."""
        return await self._administer(lambda number: Unmask(number, LunId(request.lun), request.initiator))

    async def ListSessions(self, request: san_pb2.SanSessionsRequest, context: Context) -> san_pb2.SanSessions:
        """List all sessions, sorted by number."""
        rows = []
        for session in list_sessions(self._target, self._portals):
            tally = self._target.counters.session(session.number)
            row = san_pb2.SanSessionRow(session=session.number, peer=session.peer, since_us=session.since_us)
            row.nexus.CopyFrom(scsi_codec.nexus_to_wire(session.nexus))
            row.commands, row.transport = tally.commands, session.transport
            row.tally.CopyFrom(_tally(tally))
            rows.append(row)
        return san_pb2.SanSessions(sessions=rows)

    async def ListTargets(self, request: san_pb2.SanTargetsRequest, context: Context) -> san_pb2.SanTargets:
        """List all targets with their portals. The gRPC portals belong to the first target."""
        rows: list[san_pb2.SanTarget] = []
        for name, portals in self._portals.addresses():
            luns = self._portals.targets[name].luns
            row = san_pb2.SanTarget(name=name, all_luns=luns is None, luns=sorted(luns or ()))
            row.portals.extend(() if rows else self._grpc_portals)
            row.portals.extend(san_pb2.SanPortal(transport=ISCSI, address=at, group=group) for at, group in portals)
            rows.append(row)
        return san_pb2.SanTargets(targets=rows)

    async def Counters(self, request: san_pb2.SanCountersRequest, context: Context) -> san_pb2.SanCounters:
        """Return the counters accumulated since the array started."""
        media = {"image_commits": self._media.commits, "block_syncs": self._media.syncs}
        luns = {int(lun): _tally(tally) for lun, tally in self._target.counters.luns().items()}
        return san_pb2.SanCounters(
            counters={**self._target.counts, **media}, luns=luns, next_journal_sequence=self._journal.next_sequence
        )

    async def ReadJournal(
        self, request: san_pb2.SanJournalRequest, context: Context
    ) -> AsyncIterator[san_pb2.SanJournalChunk]:
        """Stream the journal in chunks of at most `JOURNAL_CHUNK_ROWS` rows."""
        sequence = max(1, request.from_sequence)
        while True:
            rows = self._journal.read(sequence, JOURNAL_CHUNK_ROWS)
            if rows:
                sequence = rows[-1].sequence + 1
                yield san_pb2.SanJournalChunk(rows=rows)
            elif request.follow:
                await self._journal.appended()
            else:
                return

    async def _administer(self, make: Callable[[int], AdminEvent]) -> san_pb2.LunReply:
        reply = await self._target.administer(make)
        if reply.error is None:
            return san_pb2.LunReply(ok=True, lun=reply.lun or 0)
        return san_pb2.LunReply(code=reply.error.name, text=reply.error.value)


def _tally(tally: Counters) -> san_pb2.SanTally:
    return san_pb2.SanTally(
        reads=tally.reads,
        writes=tally.writes,
        others=tally.others,
        read_bytes=tally.read_bytes,
        written_bytes=tally.written_bytes,
        conflicts=tally.conflicts,
        refused=tally.refused,
        took=tally.took,
        spent_us=tally.spent_us,
    )


def _lun_row(image: LunImage, *, has_data: bool) -> san_pb2.LunRow:
    everyone = image.type in ALL_REGISTRANTS
    registrations = []
    for nexus, key in image.registrations:
        holder = everyone or nexus == image.holder
        row = Registration(nexus, key, holder, image.type if holder else None)
        registrations.append(scsi_codec.registration_to_wire(row))
    return san_pb2.LunRow(
        lun=image.lun,
        blocks=image.blocks,
        initiators=image.initiators,
        pr_generation=image.pr_generation,
        registrations=registrations,
        type=image.type or 0,
        has_data=has_data,
    )


class Chaos(san_pb2_grpc.SanChaosServicer):
    """The fault injection service. It is registered only with --allow-chaos."""

    def __init__(self, target: Target) -> None:
        self._target = target

    async def SetFault(self, request: san_pb2.SanFault, context: Context) -> san_pb2.SanFaults:
        """Inject a fault."""
        if request.delay_ms > MAX_DELAY_MS:
            await context.abort(grpc.StatusCode.INVALID_ARGUMENT, f"the maximum delay is {MAX_DELAY_MS} ms")
        fault = PathMisbehaviour(request.delay_ms, request.drop_requests, request.drop_answers, request.refuse)
        if not self._target.put_fault(request.initiator, request.port, fault):
            await context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, f"at most {MAX_FAULTS} faults can be active")
        return self._listed()

    async def ClearFaults(self, request: san_pb2.SanFaultsRequest, context: Context) -> san_pb2.SanFaults:
        """Clear one fault, or all of them."""
        self._target.faults.clear(request.initiator, request.port)
        return self._listed()

    async def ListFaults(self, request: san_pb2.SanFaultsRequest, context: Context) -> san_pb2.SanFaults:
        """List the active faults."""
        return self._listed()

    def _listed(self) -> san_pb2.SanFaults:
        rows = [
            san_pb2.SanFault(
                initiator=initiator,
                port=port,
                delay_ms=fault.delay_ms,
                drop_requests=fault.drop_requests,
                drop_answers=fault.drop_answers,
                refuse=fault.refuse,
            )
            for initiator, port, fault in self._target.faults.listed()
        ]
        return san_pb2.SanFaults(faults=rows)
