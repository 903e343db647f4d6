"""The registrations and persistent reservation of a logical unit (SPC-4 5.13), and the access they grant each nexus.

A persistent reservation always has at least one registered holder, and only this module changes it. The APTPL bit of
the most recent REGISTER determines whether the registrations and the reservation survive a power loss (SPC-4 5.13.5).
PRgeneration never survives a power loss: it restarts from zero at each power on.

The access rules follow SPC-4 tables 65 and 66, and SBC-3 table 13. Each command has an access class and each nexus has
a rank. The reservation type determines the rank that each access class requires.
"""

from collections.abc import Callable
from enum import IntEnum
from typing import Final

from model.storage.scsi import (
    CONFLICT,
    GOOD,
    Capabilities,
    CompareAndWrite,
    Describe,
    DeviceCommand,
    FullStatus,
    GetLbaStatus,
    Keys,
    Nexus,
    OrWrite,
    Payload,
    PersistentReserveIn,
    PersistentReserveOut,
    Prefetch,
    PreventRemoval,
    Read,
    ReadCapacity,
    Registration,
    ReleaseUnit,
    Reservation,
    ReservationType,
    ReserveIn,
    ReserveOut,
    ReserveUnit,
    ResetNexus,
    Result,
    Sense,
    SetCapacity,
    StartStop,
    SynchronizeCache,
    TestUnitReady,
    Topic,
    Unmap,
    Verify,
    Write,
    WriteSame,
)
from model.values import Value

from . import sense
from .interface import LunImage


class Rank(IntEnum):
    """The standing of a nexus under a persistent reservation. A higher rank may do everything that a lower one may."""

    UNREGISTERED = 0
    REGISTERED = 1
    HOLDER = 2


class Access(IntEnum):
    """The kind of access that a command needs, for reservation checks. The values index the rows of `NEEDED`."""

    ALWAYS = 0
    """Queries the unit rather than its data, and is allowed under any reservation."""
    READS = 1
    """Reads the medium. Exclusive Access reservations deny this to other nexuses; Write Exclusive ones allow it."""
    WRITES = 2
    """Writes or flushes the medium. Every reservation type restricts this."""
    REGISTRANTS = 3
    """Reservation management that requires a registration."""
    HOLDERS = 4
    """Reservation management that requires holding the reservation."""


COMMAND_ACCESS: Final[dict[type[DeviceCommand], Access]] = {
    TestUnitReady: Access.ALWAYS,
    ReadCapacity: Access.ALWAYS,
    PersistentReserveIn: Access.ALWAYS,
    Read: Access.READS,
    Write: Access.WRITES,
    CompareAndWrite: Access.WRITES,
    SynchronizeCache: Access.WRITES,
    SetCapacity: Access.WRITES,
    ResetNexus: Access.WRITES,
    OrWrite: Access.WRITES,
    WriteSame: Access.WRITES,
    Unmap: Access.WRITES,
    Verify: Access.READS,
    Prefetch: Access.READS,
    GetLbaStatus: Access.READS,
    ReserveUnit: Access.ALWAYS,
    ReleaseUnit: Access.ALWAYS,
}
"""The access class of each command type. For commands not listed here, it depends on a service action or field."""

ASKING: Final[dict[Topic, Access]] = {
    Topic.INQUIRY: Access.ALWAYS,
    Topic.REPORT_LUNS: Access.ALWAYS,
    Topic.REQUEST_SENSE: Access.ALWAYS,
    Topic.MODE_SENSE: Access.READS,
    Topic.OPERATION_CODES: Access.READS,
    Topic.DEFECTS: Access.READS,
    Topic.MODE_SELECT: Access.WRITES,
    Topic.COPY: Access.WRITES,
    Topic.COPY_RESULTS: Access.WRITES,
}
"""The access class of each query."""

ACTION_ACCESS: Final[dict[ReserveOut, Access]] = {
    ReserveOut.REGISTER: Access.ALWAYS,
    ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY: Access.ALWAYS,
    ReserveOut.RELEASE: Access.REGISTRANTS,
    ReserveOut.CLEAR: Access.REGISTRANTS,
    ReserveOut.PREEMPT: Access.REGISTRANTS,
    ReserveOut.PREEMPT_AND_ABORT: Access.REGISTRANTS,
    ReserveOut.RESERVE: Access.HOLDERS,
    ReserveOut.REGISTER_AND_MOVE: Access.HOLDERS,
}

UNRESERVED: Final = (Rank.UNREGISTERED,) * len(Access)
"""The required ranks when a logical unit has no persistent reservation, so that no command conflicts."""

_ANY, _REG, _HOLD = Rank.UNREGISTERED, Rank.REGISTERED, Rank.HOLDER

NEEDED: Final[dict[ReservationType, tuple[Rank, ...]]] = {
    #                                                     ALWAYS READS WRITES REGISTRANTS HOLDERS
    ReservationType.WRITE_EXCLUSIVE: (_ANY, _ANY, _HOLD, _REG, _HOLD),
    ReservationType.EXCLUSIVE_ACCESS: (_ANY, _HOLD, _HOLD, _REG, _HOLD),
    ReservationType.WRITE_EXCLUSIVE_REGISTRANTS_ONLY: (_ANY, _ANY, _REG, _REG, _HOLD),
    ReservationType.EXCLUSIVE_ACCESS_REGISTRANTS_ONLY: (_ANY, _REG, _REG, _REG, _HOLD),
    ReservationType.WRITE_EXCLUSIVE_ALL_REGISTRANTS: (_ANY, _ANY, _REG, _REG, _HOLD),
    ReservationType.EXCLUSIVE_ACCESS_ALL_REGISTRANTS: (_ANY, _REG, _REG, _REG, _HOLD),
}
"""The lowest rank that does not get RESERVATION CONFLICT, by reservation type and access class."""

ALL_REGISTRANTS: Final = frozenset(
    (ReservationType.WRITE_EXCLUSIVE_ALL_REGISTRANTS, ReservationType.EXCLUSIVE_ACCESS_ALL_REGISTRANTS)
)
"""Reservation types for which every registered nexus is a holder (SPC-4 5.13.10)."""

REGISTRANTS_ONLY: Final = frozenset(
    (ReservationType.WRITE_EXCLUSIVE_REGISTRANTS_ONLY, ReservationType.EXCLUSIVE_ACCESS_REGISTRANTS_ONLY)
)
"""Reservation types that have a single holder but give access to every registered nexus."""


def access_of(command: DeviceCommand) -> Access:
    kind = type(command)
    access = COMMAND_ACCESS.get(kind)
    if access is not None:
        return access
    match command:
        case PersistentReserveOut():
            return ACTION_ACCESS[command.action]
        case Describe():
            return ASKING[command.topic]
        case StartStop():
            return Access.ALWAYS if command.start and not command.load else Access.WRITES
        case PreventRemoval():
            return Access.WRITES if command.prevent else Access.ALWAYS
        case _:
            pass
    raise AssertionError(f"no such command: {command}")


MAX_REGISTRATIONS: Final = 256  # 64 nodes with 4 paths each; comparable arrays allow 64 to 1,024
_GENERATION_MASK: Final = 0xFFFF_FFFF  # PRgeneration is a 32-bit counter that wraps (SPC-4 6.15.2)


class ReserveOutcome(Value):
    """The result of one PERSISTENT RESERVE OUT, and the unit attentions to establish."""

    result: Result
    changed: bool = False
    attentions: tuple[tuple[Nexus, Sense], ...] = ()


_REGISTERING: Final = (
    ReserveOut.REGISTER,
    ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY,
    ReserveOut.REGISTER_AND_MOVE,
)
_REFUSED: Final = ReserveOutcome(CONFLICT)
_NOTHING_DONE: Final = ReserveOutcome(GOOD)
_TYPES: Final = tuple(ReservationType)


class Reservations:
    """The reservation state of one logical unit since power on.

    `capable` is the PTPL_C bit. If it is false, any command that requests persistence through power loss is refused.
    """

    def __init__(self, image: LunImage, *, capable: bool = True) -> None:
        self._keys: dict[Nexus, int] = dict(image.registrations) if capable else {}
        self._sorted = tuple(sorted(self._keys.items()))  # cached, because reads far outnumber changes
        self._capable = capable
        self._generation = 0
        self.persists = bool(self._keys)
        """PTPL_A: whether registrations and the reservation survive power loss. Set if any were loaded at power on."""
        self._holder: Nexus | None = None
        self._type: ReservationType | None = None
        self._needed: tuple[Rank, ...] = UNRESERVED
        self._reserve(*((image.holder, image.type) if self._keys else (None, None)))

    def key_of(self, nexus: Nexus) -> int | None:
        """Return the key registered for a nexus, or None."""
        return self._keys.get(nexus)

    def permits(self, access: Access, nexus: Nexus, key: int | None) -> bool:
        """Return False if the access gets RESERVATION CONFLICT. `key` must equal `key_of(nexus)`."""
        needed = self._needed[access]
        return needed == 0 or (key is not None and (needed == 1 or self._holds(nexus)))

    def parts(self) -> tuple[int, tuple[tuple[Nexus, int], ...], Nexus | None, ReservationType | None]:
        """Return PRgeneration, the sorted registrations, the holder and the type, in `LunImage` order."""
        return self._generation, self._sorted, self._holder, self._type

    def read(self, action: ReserveIn) -> Payload:
        """Return the parameter data of PERSISTENT RESERVE IN (SPC-4 6.15)."""
        match action:
            case ReserveIn.READ_KEYS:
                return Keys(self._generation, tuple(key for _, key in self._sorted))
            case ReserveIn.READ_RESERVATION:
                if self._type is None:
                    return Reservation(self._generation, None, None)
                key = 0 if self._holder is None else self._keys[self._holder]
                return Reservation(self._generation, key, self._type)
            case ReserveIn.REPORT_CAPABILITIES:
                return Capabilities(self._capable, self.persists, _TYPES)
            case ReserveIn.READ_FULL_STATUS:
                rows = tuple(
                    Registration(nexus, key, held := self._holds(nexus), self._type if held else None)
                    for nexus, key in self._sorted
                )
                return FullStatus(self._generation, rows)

    def out(self, nexus: Nexus, command: PersistentReserveOut, is_visible_to: Callable[[str], bool]) -> ReserveOutcome:
        """Execute one PERSISTENT RESERVE OUT. `is_visible_to` checks an initiator against the unit's mask.

        The RESERVATION KEY must match the nexus's registered key, unless the service action ignores it (SPC-4 6.16.3).
        """
        outcome = self._execute(nexus, command, is_visible_to)
        if outcome.changed:
            self._sorted = tuple(sorted(self._keys.items()))
            self._keys = dict(self._sorted)  # sorting a nearly sorted list takes few comparisons
        return outcome

    def _execute(
        self, nexus: Nexus, command: PersistentReserveOut, is_visible_to: Callable[[str], bool]
    ) -> ReserveOutcome:
        action, key = command.action, self._keys.get(nexus)
        if command.aptpl and not self._capable and action in _REGISTERING:
            return ReserveOutcome(sense.INVALID_FIELD)
        if action is ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY:
            return self._register(nexus, command)
        if action is ReserveOut.REGISTER:
            return self._register(nexus, command) if command.key == (key or 0) else _REFUSED
        if key is None or key != command.key:
            return _REFUSED
        match action:
            case ReserveOut.RESERVE:
                return self._take(nexus, command.type)
            case ReserveOut.RELEASE:
                return self._release(nexus, command.type)
            case ReserveOut.CLEAR:
                return self._clear(nexus)
            case ReserveOut.PREEMPT | ReserveOut.PREEMPT_AND_ABORT:
                # The core finishes each command before starting the next, so there is never a command to abort.
                return self._preempt(nexus, command.service_key, command.type)
            case ReserveOut.REGISTER_AND_MOVE:
                return self._move(nexus, command, is_visible_to)

    # -- state -------------------------------------------------------------------------------------

    def _holds(self, nexus: Nexus) -> bool:
        if self._type in ALL_REGISTRANTS:
            return nexus in self._keys
        return self._type is not None and self._holder == nexus

    def _reserve(self, holder: Nexus | None, type: ReservationType | None) -> None:
        self._type = type
        self._holder = None if type is None or type in ALL_REGISTRANTS else holder
        self._needed = UNRESERVED if type is None else NEEDED[type]

    def _count(self) -> None:
        self._generation = (self._generation + 1) & _GENERATION_MASK

    def _notify_registrants(self, condition: Sense, excluding: Nexus) -> tuple[tuple[Nexus, Sense], ...]:
        return tuple((nexus, condition) for nexus in sorted(self._keys) if nexus != excluding)

    # -- service actions ---------------------------------------------------------------------------

    def _register(self, nexus: Nexus, command: PersistentReserveOut) -> ReserveOutcome:
        """Execute REGISTER or REGISTER AND IGNORE EXISTING KEY (SPC-4 5.13.7). A key of 0 unregisters the nexus."""
        known, new = nexus in self._keys, command.service_key
        if new and not known and len(self._keys) >= MAX_REGISTRATIONS:
            return ReserveOutcome(sense.NO_REGISTRATION_RESOURCES)
        self._count()
        self.persists = command.aptpl
        if new:
            self._keys[nexus] = new
        elif known:
            return ReserveOutcome(GOOD, True, self._unregister(nexus))
        return ReserveOutcome(GOOD, True)

    def _unregister(self, nexus: Nexus) -> tuple[tuple[Nexus, Sense], ...]:
        """Remove one registration, and release the reservation if no holder remains (SPC-4 5.13.11.3)."""
        type, held = self._type, self._holds(nexus)
        del self._keys[nexus]
        if not held or (type in ALL_REGISTRANTS and self._keys):
            return ()
        self._reserve(None, None)
        if type in REGISTRANTS_ONLY:
            return self._notify_registrants(sense.RESERVATIONS_RELEASED, nexus)
        return ()

    def _take(self, nexus: Nexus, type: ReservationType) -> ReserveOutcome:
        """Execute RESERVE (SPC-4 5.13.9). The holder may reserve again, but only with the same reservation type."""
        if self._type is None:
            self._reserve(nexus, type)
            return ReserveOutcome(GOOD, True)
        return _NOTHING_DONE if self._holds(nexus) and self._type is type else _REFUSED

    def _release(self, nexus: Nexus, type: ReservationType) -> ReserveOutcome:
        """Execute RELEASE (SPC-4 5.13.11.2). It is not an error if the registrant does not hold the reservation."""
        if not self._holds(nexus):
            return _NOTHING_DONE
        if self._type is not type:
            return ReserveOutcome(sense.INVALID_RELEASE)
        self._reserve(None, None)
        if type in REGISTRANTS_ONLY or type in ALL_REGISTRANTS:
            return ReserveOutcome(GOOD, True, self._notify_registrants(sense.RESERVATIONS_RELEASED, nexus))
        return ReserveOutcome(GOOD, True)

    def _clear(self, nexus: Nexus) -> ReserveOutcome:
        """Execute CLEAR (SPC-4 5.13.11.6), which removes the reservation and all registrations."""
        attentions = self._notify_registrants(sense.RESERVATIONS_PREEMPTED, nexus)
        self._keys.clear()
        self._reserve(None, None)
        self._count()
        return ReserveOutcome(GOOD, True, attentions)

    def _preempt(self, nexus: Nexus, victim_key: int, type: ReservationType) -> ReserveOutcome:
        """Execute PREEMPT (SPC-4 5.13.11.4). The effect depends on whose key is being preempted."""
        everyone = self._type in ALL_REGISTRANTS
        if victim_key == 0:
            if not everyone:
                return ReserveOutcome(sense.INVALID_PARAMETER)
            return self._preempt_holder(nexus, [other for other in self._keys if other != nexus], type)
        victims = [other for other, key in self._keys.items() if key == victim_key]
        if not victims:
            return _REFUSED
        if self._holder is not None and self._keys[self._holder] == victim_key:
            return self._preempt_holder(nexus, [other for other in victims if other != nexus], type)
        for victim in victims:
            del self._keys[victim]
        if everyone and not self._keys:
            self._reserve(None, None)
        self._count()
        return ReserveOutcome(GOOD, True, self._notify_victims(victims, nexus))

    def _preempt_holder(self, nexus: Nexus, victims: list[Nexus], type: ReservationType) -> ReserveOutcome:
        """Take over the reservation (SPC-4 5.13.11.4.3). A nexus that preempts itself keeps its registration."""
        changed = self._type is not type
        for victim in victims:
            del self._keys[victim]
        self._reserve(nexus, type)
        self._count()
        attentions = self._notify_victims(victims, nexus)
        if changed:
            attentions += self._notify_registrants(sense.RESERVATIONS_RELEASED, nexus)
        return ReserveOutcome(GOOD, True, attentions)

    def _notify_victims(self, victims: list[Nexus], excluding: Nexus) -> tuple[tuple[Nexus, Sense], ...]:
        return tuple((victim, sense.REGISTRATIONS_PREEMPTED) for victim in sorted(victims) if victim != excluding)

    def _move(
        self, nexus: Nexus, command: PersistentReserveOut, is_visible_to: Callable[[str], bool]
    ) -> ReserveOutcome:
        """Execute REGISTER AND MOVE (SPC-4 5.13.8): register another nexus and transfer the reservation to it."""
        to = command.move_to
        if self._type is None:
            return ReserveOutcome(sense.INVALID_FIELD)
        if not self._holds(nexus) or self._type in ALL_REGISTRANTS:
            return _REFUSED
        if command.service_key == 0 or to is None or to == nexus or not is_visible_to(to.initiator):
            return ReserveOutcome(sense.INVALID_PARAMETER)
        if to not in self._keys and len(self._keys) >= MAX_REGISTRATIONS:
            return ReserveOutcome(sense.NO_REGISTRATION_RESOURCES)
        self._keys[to] = command.service_key
        self._holder = to
        self.persists = command.aptpl
        if command.unregister:
            del self._keys[nexus]
        self._count()
        return ReserveOutcome(GOOD, True)
