"""The core's session state, and helpers that build responses and journal entries."""

from __future__ import annotations

from model.cluster.vocabulary import Instant
from model.storage.scsi import DeviceCommand, Nexus, PersistentReserveOut, Result, Status

from .command_checks import extent_of, name_of
from .interface import CommandReceived, Effect, JournalEntry, Respond
from .unit_attentions import Queues

Effects = tuple[Effect, ...]


class Session:
    """An active login."""

    def __init__(self, nexus: Nexus, number: int, attentions: Queues, max_blocks: int) -> None:
        self.nexus = nexus
        self.number = number
        self.attentions = attentions
        self.max_blocks = max_blocks


def good(event: CommandReceived, result: Result) -> Effects:
    """Return a response without a journal entry, for a command that changed nothing."""
    return (Respond(event.session, event.tag, result),)


def refuse(now: Instant, session: Session, event: CommandReceived, key: int | None, result: Result) -> Effects:
    """Return a journal entry and the response for a failed command."""
    return journal(now, session, event, key, result), Respond(event.session, event.tag, result)


def journal_extent(
    now: Instant, session: Session, event: CommandReceived, key: int | None, lba: int, blocks: int
) -> JournalEntry:
    """Return the journal entry for one extent of a command that may change several extents."""
    return JournalEntry(now, session.nexus, event.lun, name_of(event.command), Status.GOOD, None, key, lba, blocks)


def journal(now: Instant, session: Session, event: CommandReceived, key: int | None, result: Result) -> JournalEntry:
    command: DeviceCommand = event.command
    lba, blocks = extent_of(command)
    name, status, why = name_of(command), result.status, result.sense
    if isinstance(command, PersistentReserveOut):
        claimed, service, type = command.key, command.service_key, command.type
        return JournalEntry(now, session.nexus, event.lun, name, status, why, key, 0, 0, claimed, service, type)
    return JournalEntry(now, session.nexus, event.lun, name, status, why, key, lba, blocks)
