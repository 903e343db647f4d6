"""Logical units as the core keeps them, and what initiators and administrators ask of a unit as a whole.

Nothing here changes a block or a persistent reservation. Whether a command may run at all is decided in `array`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import assert_never

from model.cluster.vocabulary import MAX_LUNS, LunId
from model.storage.scsi import (
    CONFLICT,
    GOOD,
    MAX_INITIATOR_NAME,
    Ask,
    DeviceCommand,
    Nexus,
    PreventRemoval,
    ReleaseUnit,
    ReserveUnit,
    Result,
    StartStop,
    Status,
    Topic,
    Unit,
)

from . import sense
from .command_checks import MAX_INITIATORS, MAX_LUN_BLOCKS
from .interface import (
    AdminAnswer,
    AdminError,
    AdminEvent,
    AllocateBlocks,
    CreateLun,
    DeleteLun,
    DiscardBlocks,
    LunImage,
    Mask,
    ResizeLun,
    SaveImage,
    Unmask,
)
from .reservations import Reservations
from .responses import Effects, Session, UnitAttentions, take


def describe(session: Session, units: Iterable[LogicalUnit], lun: LogicalUnit | None, command: Ask) -> Result:
    """Answer a question about a unit. REQUEST SENSE clears the unit attention that it reports (SPC-4 6.39)."""
    initiator = session.nexus.initiator
    visible = lun if lun is not None and lun.shows(initiator) else None
    luns = tuple(sorted(each.id for each in units if each.shows(initiator)))
    pending = None
    if visible is not None and command.topic is Topic.REQUEST_SENSE and session.attentions.get(visible.id):
        pending = take(session.attentions, visible.id)
    unit = (
        Unit(0, False, False, luns)
        if visible is None
        else Unit(visible.blocks, visible.thin, visible.removable, luns, pending)
    )
    status = Status.CHECK_CONDITION if visible is None else Status.GOOD
    what = sense.NOT_SUPPORTED.sense if visible is None else None
    return Result(status, what, unit)


def operate(
    session: Session, lun: LogicalUnit, command: StartStop | PreventRemoval | ReserveUnit | ReleaseUnit
) -> Result:
    """Carry out a command that changes the state of the unit, and no block."""
    match command:
        case StartStop():
            return _start_stop(lun, command)
        case PreventRemoval():
            (lun.prevented_by.add if command.prevent else lun.prevented_by.discard)(session.nexus)
        case ReserveUnit():
            if lun.reservations.parts()[1]:
                return CONFLICT
            lun.reserved_by = session.nexus
        case ReleaseUnit():
            if lun.reservations.parts()[1]:
                return CONFLICT
            if lun.reserved_by == session.nexus:
                lun.reserved_by = None
    return GOOD


def _start_stop(lun: LogicalUnit, command: StartStop) -> Result:
    if command.load and not lun.removable:
        return sense.INVALID_FIELD
    if not command.load:  # there is nothing to spin up or down
        return sense.NO_MEDIUM if command.start and lun.ejected else GOOD
    lun.ejected = not command.start
    return GOOD


def reserved_for_another(lun: LogicalUnit, nexus: Nexus, command: DeviceCommand) -> bool:
    """Whether a RESERVE (6) of another nexus forbids a command (SPC-2 5.5.1)."""
    return lun.reserved_by is not None and lun.reserved_by != nexus and type(command) is not ReleaseUnit


EVERYONE = "*"
"""An initiator name that stands for all."""


class LogicalUnit:
    """A LUN. An ejected medium, prevented removal and RESERVE (6) are forgotten at power loss, as on a disk."""

    __slots__ = (
        "blocks",
        "ejected",
        "id",
        "initiators",
        "prevented_by",
        "removable",
        "reservations",
        "reserved_by",
        "thin",
    )

    def __init__(self, image: LunImage, *, thin: bool = True, removable: bool = False, ptpl: bool = True) -> None:
        self.id: LunId = image.lun
        self.blocks = image.blocks
        self.initiators = set(image.initiators)
        self.reservations = Reservations(image, capable=ptpl)
        self.thin = thin
        self.removable = removable
        self.ejected = False
        self.prevented_by: set[Nexus] = set()
        self.reserved_by: Nexus | None = None

    def image(self) -> LunImage:
        """How it is now."""
        return LunImage(self.id, self.blocks, tuple(sorted(self.initiators)), *self.reservations.parts())

    def save(self) -> SaveImage:
        """Save what a loss of power leaves: without APTPL, no registrations and no reservation."""
        now = self.image()
        if not self.reservations.persists:
            now = LunImage(now.lun, now.blocks, now.initiators)
        return SaveImage(self.id, now)

    def shows(self, initiator: str) -> bool:
        """Whether an initiator sees it."""
        return initiator in self.initiators or EVERYONE in self.initiators

    def lose(self, nexus: Nexus) -> None:
        """An I_T nexus was lost: its RESERVE (6) ends, and so does its prevention of removal."""
        self.prevented_by.discard(nexus)
        if self.reserved_by == nexus:
            self.reserved_by = None

    def reset(self) -> None:
        """LOGICAL UNIT RESET (SAM-4 6.3.3): persistent reservations stay."""
        self.prevented_by.clear()
        self.reserved_by = None


# ----------------------------------------------------------------------------------------------------------------------
# Carries out what an administrator asks: LUNs are made, grown and deleted, shown to initiators and hidden from them.
#
# Each request gets one answer, and one that is refused changes nothing.


class Administration:
    """The LUNs of an array, as their administrator sees them."""

    __slots__ = ("_attentions", "_luns", "_make")

    def __init__(
        self, luns: dict[LunId, LogicalUnit], attentions: UnitAttentions, make: Callable[[LunImage], LogicalUnit]
    ) -> None:
        self._luns = luns
        self._attentions = attentions
        self._make = make

    def handle(self, event: AdminEvent) -> Effects:
        lun = self._luns.get(event.lun)
        if isinstance(event, CreateLun):
            return self._create(event)
        if lun is None:
            return (AdminAnswer(event.request, AdminError.NO_SUCH_LUN),)
        match event:
            case ResizeLun():
                return self._resize(event, lun)
            case DeleteLun():
                return self._delete(event, lun)
            case Mask():
                lun.initiators.discard(event.initiator)
            case Unmask():
                if not 0 < len(event.initiator) <= MAX_INITIATOR_NAME:
                    return (AdminAnswer(event.request, AdminError.BAD_INITIATOR),)
                if event.initiator not in lun.initiators and len(lun.initiators) >= MAX_INITIATORS:
                    return (AdminAnswer(event.request, AdminError.TOO_MANY_INITIATORS),)
                lun.initiators.add(event.initiator)
            case _:
                assert_never(event)
        return lun.save(), AdminAnswer(event.request)

    def _create(self, event: CreateLun) -> Effects:
        error = None
        if not 0 <= event.lun < MAX_LUNS:
            error = AdminError.BAD_LUN
        elif event.lun in self._luns:
            error = AdminError.LUN_EXISTS
        elif not 0 < event.blocks <= MAX_LUN_BLOCKS:
            error = AdminError.BAD_SIZE
        if error is not None:
            return (AdminAnswer(event.request, error),)
        lun = self._luns[event.lun] = self._make(LunImage(event.lun, event.blocks))
        return AllocateBlocks(lun.id, lun.blocks, True), lun.save(), AdminAnswer(event.request)

    def _resize(self, event: ResizeLun, lun: LogicalUnit) -> Effects:
        if not 0 < event.blocks <= MAX_LUN_BLOCKS:
            return (AdminAnswer(event.request, AdminError.BAD_SIZE),)
        if event.blocks < lun.blocks:
            return (AdminAnswer(event.request, AdminError.SHRINK),)
        if event.blocks == lun.blocks:
            return (AdminAnswer(event.request),)
        lun.blocks = event.blocks
        self._attentions.add_for_all(lun.id, sense.CAPACITY_CHANGED)
        return AllocateBlocks(lun.id, lun.blocks, False), lun.save(), AdminAnswer(event.request)

    def _delete(self, event: DeleteLun, lun: LogicalUnit) -> Effects:
        if lun.reservations.parts()[1] and not event.force:
            return (AdminAnswer(event.request, AdminError.REGISTERED),)
        del self._luns[lun.id]
        self._attentions.forget(lun.id)
        return SaveImage(lun.id, None), DiscardBlocks(lun.id), AdminAnswer(event.request)
