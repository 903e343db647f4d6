"""The state of a logical unit, and the commands that apply to the unit as a whole.

Nothing here changes blocks or persistent reservations. `array` decides whether a command may run.
"""

from collections.abc import Iterable

from model.cluster.vocabulary import LunId
from model.storage.scsi import (
    CONFLICT,
    GOOD,
    Describe,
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
from .interface import (
    LunImage,
    SaveImage,
)
from .reservations import Reservations
from .responses import Session
from .unit_attentions import take


def describe(session: Session, units: Iterable[LogicalUnit], lun: LogicalUnit | None, command: Describe) -> Result:
    """Answer a query about a unit. REQUEST SENSE clears the unit attention that it reports (SPC-4 6.39)."""
    initiator = session.nexus.initiator
    visible = lun if lun is not None and lun.is_visible_to(initiator) else None
    luns = tuple(sorted(unit.id for unit in units if unit.is_visible_to(initiator)))
    pending = None
    if visible is not None and command.topic is Topic.REQUEST_SENSE and session.attentions.get(visible.id):
        pending = take(session.attentions, visible.id)
    unit = (
        Unit(0, False, False, luns)
        if visible is None
        else Unit(visible.blocks, visible.thin, visible.removable, luns, pending)
    )
    status = Status.CHECK_CONDITION if visible is None else Status.GOOD
    condition = sense.NOT_SUPPORTED.sense if visible is None else None
    return Result(status, condition, unit)


def operate(
    session: Session, lun: LogicalUnit, command: StartStop | PreventRemoval | ReserveUnit | ReleaseUnit
) -> Result:
    """Execute a command that changes the unit's state but not its blocks."""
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
    """Return True if another nexus's RESERVE (6) blocks the command (SPC-2 5.5.1)."""
    return lun.reserved_by is not None and lun.reserved_by != nexus and type(command) is not ReleaseUnit


EVERYONE = "*"
"""The wildcard initiator name."""


class LogicalUnit:
    """A LUN. As on a real disk, ejection, removal prevention and RESERVE (6) do not survive a power loss."""

    def __init__(self, image: LunImage, *, thin: bool = True, removable: bool = False, ptpl: bool = True) -> None:
        self.id: LunId = image.lun
        self.blocks = image.blocks
        self.initiators = set(image.initiators)
        self.hidden_from = set(image.hidden_from)
        self.reservations = Reservations(image, capable=ptpl)
        self.thin = thin
        self.removable = removable
        self.ejected = False
        self.prevented_by: set[Nexus] = set()
        self.reserved_by: Nexus | None = None
        self.shared = True
        """Whether anyone but the LUN's creator may rely on it. After a power loss, the array assumes so."""

    def image(self) -> LunImage:
        initiators = tuple(sorted(self.initiators))
        hidden_from = tuple(sorted(self.hidden_from))
        return LunImage(self.id, self.blocks, initiators, *self.reservations.parts(), hidden_from)

    def save(self) -> SaveImage:
        """Return the effect that persists this LUN. Registrations and the reservation are included only with APTPL."""
        now = self.image()
        if not self.reservations.persists:
            now = LunImage(now.lun, now.blocks, now.initiators, hidden_from=now.hidden_from)
        return SaveImage(self.id, now)

    def is_visible_to(self, initiator: str) -> bool:
        return initiator in self.initiators or EVERYONE in self.initiators

    def on_nexus_loss(self, nexus: Nexus) -> None:
        """Handle I_T nexus loss: release the nexus's RESERVE (6) reservation and its lock on the medium."""
        self.prevented_by.discard(nexus)
        if self.reserved_by == nexus:
            self.reserved_by = None

    def reset(self) -> None:
        """Handle LOGICAL UNIT RESET (SAM-4 6.3.3). Persistent reservations are kept."""
        self.prevented_by.clear()
        self.reserved_by = None
