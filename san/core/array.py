"""The array's I/O-free state machine (core), which handles logins, SCSI commands and administrative requests.

`Array.handle` takes an event and returns effects in the order in which they must be performed. It never raises because
of input from an initiator or administrator; an AssertionError indicates a bug in the core or the driver.

Commands run to completion one at a time, so each is atomic. This includes COMPARE AND WRITE, because the driver
completes the command's read before delivering any other event.
"""

from typing import Final, assert_never

from model.cluster.vocabulary import MAX_LUN_BLOCKS, Instant, LunId
from model.storage.isid import parse_port
from model.storage.scsi import (
    CONFLICT,
    GOOD,
    Capacity,
    CompareAndWrite,
    Describe,
    GetLbaStatus,
    Nexus,
    OrWrite,
    PersistentReserveIn,
    PersistentReserveOut,
    Prefetch,
    PreventRemoval,
    Read,
    ReadCapacity,
    ReleaseUnit,
    ReserveUnit,
    ResetNexus,
    Result,
    Sense,
    SetCapacity,
    StartStop,
    Status,
    SynchronizeCache,
    TestUnitReady,
    Topic,
    Unmap,
    Verify,
    Write,
    WriteSame,
)
from model.vms.guest_network import INITIATOR_PREFIX

from . import sense
from .administration import Administration
from .command_checks import NEEDS_MEDIUM, check_extent
from .interface import (
    ArrayImage,
    BlocksMapped,
    BlocksRead,
    CommandReceived,
    CreateLun,
    DeleteLun,
    EndSession,
    Event,
    FlushBlocks,
    Login,
    LoginError,
    LoginReply,
    Logout,
    LunImage,
    Mask,
    ResetUnit,
    ResizeLun,
    Respond,
    Unmask,
)
from .io_permits import PERMIT_PRESERVING, IoPermit, permit_for
from .logical_unit import LogicalUnit, describe, operate, reserved_for_another
from .medium import Medium
from .reservations import access_of
from .responses import Effects, Session, good, journal, refuse
from .unit_attentions import UnitAttentions, take

_ALWAYS_ANSWERED: Final = frozenset({Topic.INQUIRY, Topic.REPORT_LUNS, Topic.REQUEST_SENSE})
"""Commands that are answered regardless of reservations, unit attentions or a missing LUN (SPC-4 5.6)."""


class Array:
    """The state of the whole array.

    After a power loss it is rebuilt from the saved image, without sessions or unit attentions.
    """

    def __init__(
        self,
        image: ArrayImage,
        *,
        thick: frozenset[LunId] = frozenset(),
        removable: frozenset[LunId] = frozenset(),
        ptpl: bool = True,
    ) -> None:
        """Create the array. `thick` lists the fully provisioned LUNs, and `removable` those with a removable medium.

        `ptpl` enables persistence through power loss; without it, commands that set APTPL are rejected.
        """
        self._ptpl = ptpl
        self._thick = thick
        self._removable = removable
        self._luns: dict[LunId, LogicalUnit] = {lun.lun: self._unit(lun) for lun in image.luns}
        self._sessions: dict[int, Session] = {}
        self._by_nexus: dict[Nexus, Session] = {}
        self._attentions = UnitAttentions()
        self._medium = Medium()
        self._administration = Administration(self._luns, self._attentions, self._unit)
        self.revision = 0
        """Incremented by every event that may invalidate an `IoPermit`."""

    def _unit(self, image: LunImage) -> LogicalUnit:
        thin, removable = image.lun not in self._thick, image.lun in self._removable
        return LogicalUnit(image, thin=thin, removable=removable, ptpl=self._ptpl)

    def image(self) -> ArrayImage:
        """Return the current state of all LUNs, sorted by number."""
        return ArrayImage(tuple(self._luns[lun].image() for lun in sorted(self._luns)))

    def image_of(self, lun: LunId) -> LunImage:
        """Return the current state of one LUN, which must exist."""
        return self._luns[lun].image()

    def handle(self, now: Instant, event: Event) -> Effects:
        """Process one event and return its effects in order."""
        if type(event) is CommandReceived:
            if type(event.command) not in PERMIT_PRESERVING:
                self.revision += 1
            return self._command(now, event)
        if type(event) is BlocksRead:
            return self._medium.on_blocks_read(now, event)
        if type(event) is BlocksMapped:
            return self._medium.on_blocks_mapped(event)
        self.revision += 1
        match event:
            case ResetUnit():
                return self._reset(event)
            case Login():
                return self._login(event)
            case Logout():
                return self._logout(event)
            case CreateLun() | ResizeLun() | DeleteLun() | Mask() | Unmask():
                return self._administration.handle(event)
            case CommandReceived() | BlocksRead() | BlocksMapped():
                raise AssertionError("handled above")
            case _:
                assert_never(event)

    def permit(self, session: int, lun: LunId) -> IoPermit | None:
        """Return a permit that is valid until `revision` changes, or None if each command must go through `handle`."""
        found, unit = self._sessions.get(session), self._luns.get(lun)
        return None if found is None or unit is None else permit_for(found, unit)

    # -- sessions ----------------------------------------------------------------------------------

    def _login(self, event: Login) -> Effects:
        assert event.session not in self._sessions, "the driver must not reuse session numbers"
        queues = self._attentions.login(event.nexus, self._luns, self._needed)
        if queues is None:
            return (LoginReply(event.session, LoginError.TOO_MANY_NEXUSES),)
        older = self._by_nexus.get(event.nexus)
        for lun in self._luns.values():
            lun.on_nexus_loss(event.nexus)
        session = Session(event.nexus, event.session, queues, event.max_blocks)
        self._sessions[event.session] = self._by_nexus[event.nexus] = session
        if older is None:
            return (LoginReply(event.session),)
        del self._sessions[older.number]
        return EndSession(older.number), LoginReply(event.session)

    def _needed(self, nexus: Nexus) -> bool:
        """Return True if the nexus is logged in or registered with any LUN."""
        return nexus in self._by_nexus or any(lun.reservations.key_of(nexus) is not None for lun in self._luns.values())

    def _logout(self, event: Logout) -> Effects:
        session = self._sessions.pop(event.session, None)
        if session is not None:
            del self._by_nexus[session.nexus]
            for lun in self._luns.values():
                lun.on_nexus_loss(session.nexus)
        return ()

    def _reset_nexus(self, session: Session, command: ResetNexus) -> Effects:
        """End the sender's other sessions on a path. Instances of a guest node share a name, but not their paths."""
        port = command.path, parse_port(session.nexus.port)[1]
        ended = [
            other.number
            for nexus, other in self._by_nexus.items()
            if other is not session and nexus.initiator == session.nexus.initiator and parse_port(nexus.port) == port
        ]
        for number in ended:
            self._logout(Logout(number))
        return tuple(EndSession(number) for number in ended)

    def _reset(self, event: ResetUnit) -> Effects:
        """Handle LOGICAL UNIT RESET or TARGET RESET. No commands are in progress, so none need to be aborted."""
        session = self._sessions.get(event.session)
        if session is not None:
            for lun in self._luns.values():
                if event.lun in (None, lun.id) and lun.is_visible_to(session.nexus.initiator):
                    lun.reset()
                    for nexus in self._by_nexus:  # logged-out nexuses get I_T NEXUS LOSS when they return
                        self._attentions.add(nexus, lun.id, sense.UNIT_RESET)
        return ()

    # -- commands ----------------------------------------------------------------------------------

    def _command(self, now: Instant, event: CommandReceived) -> Effects:
        """Run the checks of SAM-4 5.3.3 in order, then execute the command.

        The order is: missing LUN, reset unit attentions, RESERVATION CONFLICT, other unit attentions.
        """
        session = self._sessions.get(event.session)
        if session is None:
            return ()
        nexus, lun, command = session.nexus, self._luns.get(event.lun), event.command
        if type(command) is Describe and command.topic in _ALWAYS_ANSWERED:
            return good(event, describe(session, self._luns.values(), lun, command))
        if lun is None or not lun.is_visible_to(nexus.initiator):
            return refuse(now, session, event, None, sense.NOT_SUPPORTED)
        key = lun.reservations.key_of(nexus)
        waiting = session.attentions.get(lun.id)
        if lun.prevented_by and type(command) is StartStop and command.load:  # takes precedence over unit attentions
            return refuse(now, session, event, key, sense.REMOVAL_PREVENTED)
        if waiting and waiting[0].asc == sense.RESET_FAMILY:
            return self._report_attention(now, session, event, key)
        if not lun.reservations.permits(access_of(command), nexus, key) or reserved_for_another(lun, nexus, command):
            return refuse(now, session, event, key, CONFLICT)
        if waiting:
            return self._report_attention(now, session, event, key)
        return self._execute(now, session, lun, event, key)

    def _execute(
        self, now: Instant, session: Session, lun: LogicalUnit, event: CommandReceived, key: int | None
    ) -> Effects:
        command = event.command
        if lun.ejected and type(command) in NEEDS_MEDIUM:
            return refuse(now, session, event, key, sense.NO_MEDIUM)
        match command:
            case Write():
                return self._medium.write(now, session, lun, event, command, key)
            case Read() | CompareAndWrite() | OrWrite() | Verify():
                return self._medium.read(now, session, lun, event, command, key)
            case TestUnitReady():
                result = GOOD
            case ReadCapacity():
                result = Result(Status.GOOD, None, Capacity(lun.blocks))
            case SetCapacity():
                # Nodes grow the LUNs of volumes. A guest could otherwise fill the disk of this machine.
                is_guest = session.nexus.initiator.startswith(INITIATOR_PREFIX)
                if is_guest or not lun.blocks <= command.blocks <= MAX_LUN_BLOCKS:
                    return refuse(now, session, event, key, sense.INVALID_PARAMETER)
                return *self._administration.grow(lun, command.blocks), Respond(event.session, event.tag, GOOD)
            case PersistentReserveIn():
                result = Result(Status.GOOD, None, lun.reservations.read(command.action))
            case SynchronizeCache():
                return FlushBlocks(lun.id), Respond(event.session, event.tag, GOOD)
            case PersistentReserveOut():
                return self._reserve_out(now, session, lun, event, command, key)
            case ResetNexus():
                entry = journal(now, session, event, key, GOOD)
                return *self._reset_nexus(session, command), entry, Respond(event.session, event.tag, GOOD)
            case WriteSame() | Unmap():
                return self._medium.fill(now, session, lun, event, command, key)
            case GetLbaStatus():
                return self._medium.status(now, session, lun, event, key)
            case Prefetch():
                refused = check_extent(command.lba, command.blocks, lun.blocks, lun.blocks)
                return refuse(now, session, event, key, refused) if refused else good(event, GOOD)
            case StartStop() | PreventRemoval() | ReserveUnit() | ReleaseUnit():
                result = operate(session, lun, command)
                return journal(now, session, event, key, result), Respond(event.session, event.tag, result)
            case Describe():
                return good(event, describe(session, self._luns.values(), lun, command))
            case _:
                assert_never(command)
        return (Respond(event.session, event.tag, result),)

    def _reserve_out(
        self,
        now: Instant,
        session: Session,
        lun: LogicalUnit,
        event: CommandReceived,
        command: PersistentReserveOut,
        key: int | None,
    ) -> Effects:
        outcome = lun.reservations.out(session.nexus, command, lun.is_visible_to)
        for nexus, condition in outcome.attentions:
            self._attentions.add(nexus, lun.id, condition)
        entry = journal(now, session, event, key, outcome.result)
        reply = Respond(event.session, event.tag, outcome.result)
        if not outcome.changed:
            return entry, reply
        return lun.save(), entry, reply

    def _report_attention(self, now: Instant, session: Session, event: CommandReceived, key: int | None) -> Effects:
        condition: Sense = take(session.attentions, event.lun)
        return refuse(now, session, event, key, sense.attention(condition))
