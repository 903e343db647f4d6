"""Validates and executes the commands that read or write blocks.

Commands run one at a time. A command that reads before it writes gets the result of its read before any other event.
"""

from model.cluster.vocabulary import BLOCK_BYTES, Instant
from model.storage.scsi import (
    GOOD,
    MAX_COMPARE_BLOCKS,
    CompareAndWrite,
    GetLbaStatus,
    Mapping,
    OrWrite,
    Read,
    Result,
    Status,
    Unmap,
    Verify,
    Write,
    WriteSame,
)

from . import sense
from .command_checks import MAX_UNMAP_EXTENTS, MAX_WRITE_SAME_BLOCKS, check_extent, extent_of
from .interface import (
    BlocksMapped,
    BlocksRead,
    CommandReceived,
    FillBlocks,
    JournalEntry,
    MapBlocks,
    ReadBlocks,
    Respond,
    WriteBlocks,
)
from .logical_unit import LogicalUnit
from .responses import Effects, Session, good, journal, journal_extent, refuse


class Medium:
    """Executes block commands and tracks those that are waiting for the backing store."""

    def __init__(self) -> None:
        self._waiting: dict[int, tuple[Session, LogicalUnit, CommandReceived]] = {}
        self._next_token = 0

    def write(
        self,
        now: Instant,
        session: Session,
        lun: LogicalUnit,
        event: CommandReceived,
        command: Write,
        key: int | None,
    ) -> Effects:
        data, lba = command.data, command.lba
        blocks, malformed = divmod(len(data), BLOCK_BYTES)
        refused = sense.INVALID_FIELD if malformed else check_extent(lba, blocks, lun.blocks, session.max_blocks)
        if refused is not None:
            return refuse(now, session, event, key, refused)
        return (
            WriteBlocks(lun.id, lba, data, command.fua),
            JournalEntry(
                at=now,
                nexus=session.nexus,
                lun=lun.id,
                command="WRITE",
                status=Status.GOOD,
                sense=None,
                key=key,
                lba=lba,
                blocks=blocks,
            ),
            Respond(event.session, event.tag, GOOD),
        )

    def read(
        self,
        now: Instant,
        session: Session,
        lun: LogicalUnit,
        event: CommandReceived,
        command: Read | CompareAndWrite | OrWrite | Verify,
        key: int | None,
    ) -> Effects:
        """Start READ, or the read phase of COMPARE AND WRITE, ORWRITE or VERIFY."""
        lba, blocks = extent_of(command)
        limit, malformed = session.max_blocks, False
        match command:
            case CompareAndWrite():
                limit = MAX_COMPARE_BLOCKS
                malformed = len(command.data) != len(command.expected) or len(command.data) % BLOCK_BYTES != 0
            case OrWrite():
                malformed = len(command.data) % BLOCK_BYTES != 0
            case Verify():
                malformed = command.expected is not None and len(command.expected) != blocks * BLOCK_BYTES
            case Read():
                pass
        refused = sense.INVALID_FIELD if malformed else check_extent(lba, blocks, lun.blocks, limit)
        if refused is not None:
            return refuse(now, session, event, key, refused)
        return (ReadBlocks(self._await_store(session, lun, event), lun.id, lba, blocks),)

    def fill(
        self,
        now: Instant,
        session: Session,
        lun: LogicalUnit,
        event: CommandReceived,
        command: WriteSame | Unmap,
        key: int | None,
    ) -> Effects:
        """Execute WRITE SAME or UNMAP."""
        if isinstance(command, Unmap):
            extents, block, max_blocks = command.extents, None, lun.blocks
            malformed = len(extents) > MAX_UNMAP_EXTENTS or not lun.thin
        else:
            unmap = command.unmap and lun.thin
            blocks = command.blocks or max(0, lun.blocks - command.lba)  # a count of 0 means up to the last block
            extents, block, max_blocks = (
                ((command.lba, blocks),),
                None if unmap else command.block,
                MAX_WRITE_SAME_BLOCKS,
            )
            malformed = len(command.block) != BLOCK_BYTES or (command.unmap and not lun.thin)
        refused = sense.INVALID_FIELD if malformed else None
        for lba, blocks in extents:
            refused = refused or check_extent(lba, blocks, lun.blocks, max_blocks)
        if refused is not None:
            return refuse(now, session, event, key, refused)
        return (
            *(FillBlocks(lun.id, lba, blocks, block) for lba, blocks in extents if blocks),
            *(journal_extent(now, session, event, key, lba, blocks) for lba, blocks in extents),
            Respond(event.session, event.tag, GOOD),
        )

    def status(
        self, now: Instant, session: Session, lun: LogicalUnit, event: CommandReceived, key: int | None
    ) -> Effects:
        """Start GET LBA STATUS."""
        assert isinstance(event.command, GetLbaStatus), "expected GET LBA STATUS"
        if event.command.lba >= lun.blocks:
            return refuse(now, session, event, key, sense.OUT_OF_RANGE)
        return (MapBlocks(self._await_store(session, lun, event), lun.id, event.command.lba),)

    def on_blocks_mapped(self, reply: BlocksMapped) -> Effects:
        _, lun, event = self._waiting.pop(reply.token)
        mapped = reply.mapped or not lun.thin
        blocks = (
            reply.blocks if lun.thin or not isinstance(event.command, GetLbaStatus) else lun.blocks - event.command.lba
        )
        return (Respond(event.session, event.tag, Result(Status.GOOD, None, Mapping(blocks, mapped))),)

    def on_blocks_read(self, now: Instant, reply: BlocksRead) -> Effects:
        session, lun, event = self._waiting.pop(reply.token)
        command = event.command
        if type(command) is Read and reply.data is not None:
            return (Respond(event.session, event.tag, Result(Status.GOOD, None, reply.data)),)
        key = lun.reservations.key_of(session.nexus)
        if reply.data is None:
            return refuse(now, session, event, key, sense.UNREADABLE)
        match command:
            case Verify():
                if command.expected is not None and reply.data != command.expected:
                    return refuse(now, session, event, key, sense.MISCOMPARE)
                return good(event, GOOD)
            case OrWrite():
                new, durable = _bitwise_or(reply.data, command.data), command.fua
            case CompareAndWrite():
                new, durable = command.data, True
                if reply.data != command.expected:
                    return refuse(now, session, event, key, sense.MISCOMPARE)
            case _:
                raise AssertionError(f"unexpected read for {command}")
        return (
            WriteBlocks(lun.id, command.lba, new, durable),
            journal(now, session, event, key, GOOD),
            Respond(event.session, event.tag, GOOD),
        )

    def _await_store(self, session: Session, lun: LogicalUnit, event: CommandReceived) -> int:
        """Record a command that waits for the backing store, and return its token."""
        token = self._next_token
        self._next_token = token + 1
        self._waiting[token] = (session, lun, event)
        return token


def _bitwise_or(old: bytes, new: bytes) -> bytes:
    """Return the bitwise OR of two byte strings of equal length."""
    return (int.from_bytes(old, "little") | int.from_bytes(new, "little")).to_bytes(len(old), "little")
