"""The core's session state, and helpers that build responses and journal entries."""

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
    return JournalEntry(
        at=now,
        nexus=session.nexus,
        lun=event.lun,
        command=name_of(event.command),
        status=Status.GOOD,
        sense=None,
        key=key,
        lba=lba,
        blocks=blocks,
    )


def journal(now: Instant, session: Session, event: CommandReceived, key: int | None, result: Result) -> JournalEntry:
    command: DeviceCommand = event.command
    lba, blocks = extent_of(command)
    name, status, why = name_of(command), result.status, result.sense
    if isinstance(command, PersistentReserveOut):
        claimed, service, type = command.key, command.service_key, command.type
        return JournalEntry(
            at=now,
            nexus=session.nexus,
            lun=event.lun,
            command=name,
            status=status,
            sense=why,
            key=key,
            lba=0,
            blocks=0,
            claimed_key=claimed,
            service_key=service,
            type=type,
        )
    return JournalEntry(
        at=now,
        nexus=session.nexus,
        lun=event.lun,
        command=name,
        status=status,
        sense=why,
        key=key,
        lba=lba,
        blocks=blocks,
    )
