"""Sessions as the core knows them, the unit attentions that wait for them, and their answers and journal entries.

Nothing is decided here.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from model.cluster.vocabulary import Instant, LunId
from model.storage.scsi import DeviceCommand, Nexus, PersistentReserveOut, Result, Sense, Status

from . import sense
from .command_checks import MAX_NEXUSES, extent_of, name_of
from .interface import CommandReceived, Effect, JournalEntry, Respond

# ----------------------------------------------------------------------------------------------------------------------
# Unit attentions that wait for each I_T nexus (SAM-4 5.14); each is reported once.
#
# Which command reports one is decided in `array`.

Queues = dict[LunId, list[Sense]]
"""What one nexus has not been told yet. A LUN with nothing to tell has no entry."""


class UnitAttentions:
    """Every pending unit attention of the array."""

    __slots__ = ("_queues",)

    def __init__(self) -> None:
        self._queues: dict[Nexus, Queues] = {}

    def login(self, nexus: Nexus, luns: Iterable[LunId], needed: Callable[[Nexus], bool]) -> Queues | None:
        """Queue POWER ON for a nexus never seen before, else I_T NEXUS LOSS; None when there is no room.

        POWER ON that was never reported outranks the nexus loss, which then adds nothing (SAM-4 5.14.3).

        Where there is no room, the first nexus seen that is not `needed` is forgotten, so that initiators that take
        another name each time keep nobody out. If it comes back, it is told POWER ON.
        """
        queues = self._queues.get(nexus)
        if queues is None:
            if len(self._queues) >= MAX_NEXUSES:
                gone = next((known for known in self._queues if not needed(known)), None)
                if gone is None:
                    return None
                del self._queues[gone]
            queues = self._queues[nexus] = {lun: [sense.POWER_ON_OCCURRED] for lun in luns}
            return queues
        for lun in luns:
            queue = queues.setdefault(lun, [])
            if not queue or queue[0] != sense.POWER_ON_OCCURRED:
                queue[:] = [sense.NEXUS_LOSS_OCCURRED, *(what for what in queue if what.asc != sense.RESET_FAMILY)]
        return queues

    def add(self, nexus: Nexus, lun: LunId, what: Sense) -> None:
        """Establish a condition for a nexus; one that never logged in will hear POWER ON instead."""
        queues = self._queues.get(nexus)
        if queues is not None:
            queue = queues.setdefault(lun, [])
            if what not in queue:
                queue.append(what)

    def add_for_all(self, lun: LunId, what: Sense) -> None:
        """Establish a condition for every nexus that has logged in."""
        for nexus in self._queues:
            self.add(nexus, lun, what)

    def forget(self, lun: LunId) -> None:
        """The LUN is gone; nothing about it is left to tell."""
        for queues in self._queues.values():
            queues.pop(lun, None)


def take(queues: Queues, lun: LunId) -> Sense:
    """Remove and return the first condition of a queue that has one."""
    queue = queues[lun]
    first = queue.pop(0)
    if not queue:
        del queues[lun]
    return first


# ----------------------------------------------------------------------------------------------------------------------
# Sessions, answers and journal entries.

Effects = tuple[Effect, ...]


class Session:
    """One login that is in force."""

    __slots__ = ("attentions", "max_blocks", "nexus", "number")

    def __init__(self, nexus: Nexus, number: int, attentions: Queues, max_blocks: int) -> None:
        self.nexus = nexus
        self.number = number
        self.attentions = attentions
        self.max_blocks = max_blocks


def good(event: CommandReceived, result: Result) -> Effects:
    """An answer without a journal entry, for a command that changed nothing."""
    return (Respond(event.session, event.tag, result),)


def refuse(now: Instant, session: Session, event: CommandReceived, key: int | None, result: Result) -> Effects:
    """An answer and its journal entry."""
    return journal(now, session, event, key, result), Respond(event.session, event.tag, result)


def extent(
    now: Instant, session: Session, event: CommandReceived, key: int | None, lba: int, blocks: int
) -> JournalEntry:
    """The journal entry for one extent of a command that changed several."""
    return JournalEntry(now, session.nexus, event.lun, name_of(event.command), Status.GOOD, None, key, lba, blocks)


def journal(now: Instant, session: Session, event: CommandReceived, key: int | None, result: Result) -> JournalEntry:
    command: DeviceCommand = event.command
    lba, blocks = extent_of(command)
    name, status, why = name_of(command), result.status, result.sense
    if isinstance(command, PersistentReserveOut):
        claimed, service, type = command.key, command.service_key, command.type
        return JournalEntry(now, session.nexus, event.lun, name, status, why, key, 0, 0, claimed, service, type)
    return JournalEntry(now, session.nexus, event.lun, name, status, why, key, lba, blocks)
