"""Checks and carries out the commands that read and change blocks, and gives the fast path its permits for them.

Each is executed whole before the next is looked at. One that reads before it writes gets its data before any other
event.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from model.cluster.vocabulary import BLOCK_BYTES, Instant
from model.storage.scsi import (
    GOOD,
    MAX_COMPARE_BLOCKS,
    Ask,
    CompareAndWrite,
    GetLbaStatus,
    Mapping,
    Nexus,
    OrWrite,
    PersistentReserveIn,
    Prefetch,
    Read,
    ReadCapacity,
    Result,
    Status,
    SynchronizeCache,
    TestUnitReady,
    Unmap,
    Verify,
    Write,
    WriteSame,
)

from . import sense
from .command_checks import MAX_UNMAP_EXTENTS, MAX_WRITE_SAME_BLOCKS, extent_of, refusal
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
from .reservations import Access
from .responses import Effects, Session, extent, good, journal, refuse


class Medium:
    """Carries out commands on blocks, and remembers what the medium was asked until it answers."""

    __slots__ = ("_asked", "_next_token")

    def __init__(self) -> None:
        self._asked: dict[int, tuple[Session, LogicalUnit, CommandReceived]] = {}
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
        blocks, odd = divmod(len(data), BLOCK_BYTES)
        refused = sense.INVALID_FIELD if odd else refusal(lba, blocks, lun.blocks, session.max_blocks)
        if refused is not None:
            return refuse(now, session, event, key, refused)
        return (
            WriteBlocks(lun.id, lba, data, command.fua),
            JournalEntry(now, session.nexus, lun.id, "WRITE", Status.GOOD, None, key, lba, blocks),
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
        """READ, or the first half of COMPARE AND WRITE, ORWRITE and VERIFY, which look at the blocks first."""
        lba, blocks = extent_of(command)
        limit, odd = session.max_blocks, False
        match command:
            case CompareAndWrite():
                limit = MAX_COMPARE_BLOCKS
                odd = len(command.data) != len(command.expected) or len(command.data) % BLOCK_BYTES != 0
            case OrWrite():
                odd = len(command.data) % BLOCK_BYTES != 0
            case Verify():
                odd = command.expected is not None and len(command.expected) != blocks * BLOCK_BYTES
            case Read():
                pass
        refused = sense.INVALID_FIELD if odd else refusal(lba, blocks, lun.blocks, limit)
        if refused is not None:
            return refuse(now, session, event, key, refused)
        return (ReadBlocks(self._asks(session, lun, event), lun.id, lba, blocks),)

    def fill(
        self,
        now: Instant,
        session: Session,
        lun: LogicalUnit,
        event: CommandReceived,
        command: WriteSame | Unmap,
        key: int | None,
    ) -> Effects:
        """WRITE SAME and UNMAP."""
        if isinstance(command, Unmap):
            extents, block, most = command.extents, None, lun.blocks
            odd = len(extents) > MAX_UNMAP_EXTENTS or not lun.thin
        else:
            unmap = command.unmap and lun.thin
            blocks = command.blocks or max(0, lun.blocks - command.lba)  # none: up to the end
            extents, block, most = (
                ((command.lba, blocks),),
                None if unmap else command.block,
                MAX_WRITE_SAME_BLOCKS,
            )
            odd = len(command.block) != BLOCK_BYTES or (command.unmap and not lun.thin)
        refused = sense.INVALID_FIELD if odd else None
        for lba, blocks in extents:
            refused = refused or refusal(lba, blocks, lun.blocks, most)
        if refused is not None:
            return refuse(now, session, event, key, refused)
        return (
            *(FillBlocks(lun.id, lba, blocks, block) for lba, blocks in extents if blocks),
            *(extent(now, session, event, key, lba, blocks) for lba, blocks in extents),
            Respond(event.session, event.tag, GOOD),
        )

    def status(
        self, now: Instant, session: Session, lun: LogicalUnit, event: CommandReceived, key: int | None
    ) -> Effects:
        """GET LBA STATUS."""
        assert isinstance(event.command, GetLbaStatus), "dispatched by its type"
        if event.command.lba >= lun.blocks:
            return refuse(now, session, event, key, sense.OUT_OF_RANGE)
        return (MapBlocks(self._asks(session, lun, event), lun.id, event.command.lba),)

    def was_mapped(self, answer: BlocksMapped) -> Effects:
        _, lun, event = self._asked.pop(answer.token)
        mapped = answer.mapped or not lun.thin
        blocks = (
            answer.blocks if lun.thin or not isinstance(event.command, GetLbaStatus) else lun.blocks - event.command.lba
        )
        return (Respond(event.session, event.tag, Result(Status.GOOD, None, Mapping(blocks, mapped))),)

    def was_read(self, now: Instant, answer: BlocksRead) -> Effects:
        session, lun, event = self._asked.pop(answer.token)
        command = event.command
        if type(command) is Read and answer.data is not None:
            return (Respond(event.session, event.tag, Result(Status.GOOD, None, answer.data)),)
        key = lun.reservations.key_of(session.nexus)
        if answer.data is None:
            return refuse(now, session, event, key, sense.UNREADABLE)
        match command:
            case Verify():
                if command.expected is not None and answer.data != command.expected:
                    return refuse(now, session, event, key, sense.MISCOMPARE)
                return good(event, GOOD)
            case OrWrite():
                new, durable = _either(answer.data, command.data), command.fua
            case CompareAndWrite():
                new, durable = command.data, True
                if answer.data != command.expected:
                    return refuse(now, session, event, key, sense.MISCOMPARE)
            case _:
                raise AssertionError(f"{command} reads nothing")
        return (
            WriteBlocks(lun.id, command.lba, new, durable),
            journal(now, session, event, key, GOOD),
            Respond(event.session, event.tag, GOOD),
        )

    def _asks(self, session: Session, lun: LogicalUnit, event: CommandReceived) -> int:
        """A token for a question to the medium."""
        token = self._next_token
        self._next_token = token + 1
        self._asked[token] = (session, lun, event)
        return token


def _either(old: bytes, new: bytes) -> bytes:
    """Bitwise OR of two byte strings of the same length."""
    return (int.from_bytes(old, "little") | int.from_bytes(new, "little")).to_bytes(len(old), "little")


# ----------------------------------------------------------------------------------------------------------------------
# Decides once what plain reads and writes of a nexus may do, instead of once for each of them.
#
# A permit says what `Array.handle` would say of every READ and WRITE within it, and it holds as long as
# `Array.revision` does not change (decision 0020). A command that no permit covers goes to `Array.handle`.

CHANGE_NO_PERMIT: Final = frozenset(
    {
        Ask,
        CompareAndWrite,
        GetLbaStatus,
        OrWrite,
        PersistentReserveIn,
        Prefetch,
        Read,
        ReadCapacity,
        SynchronizeCache,
        TestUnitReady,
        Unmap,
        Verify,
        Write,
        WriteSame,
    }
)
"""Commands after which everybody may do what they could before. Whatever is not named here ends all permits."""


@dataclass(frozen=True, slots=True)
class IoPermit:
    """GOOD for every READ or WRITE of up to `most` blocks that ends within `blocks`.

    `key`: registered for the nexus, as the journal says it of each write.
    """

    nexus: Nexus
    key: int | None
    reads: bool
    writes: bool
    blocks: int
    most: int


def permitted(session: Session, lun: LogicalUnit) -> IoPermit | None:
    """What a session may do on a unit.

    None where a unit attention waits, the medium is ejected, or the unit is masked or held by RESERVE (6) of another.
    """
    nexus = session.nexus
    told = not session.attentions.get(lun.id)
    if not told or lun.ejected or not lun.shows(nexus.initiator) or lun.reserved_by not in (None, nexus):
        return None
    key, permits = lun.reservations.key_of(nexus), lun.reservations.permits
    reads, writes = permits(Access.READS, nexus, key), permits(Access.WRITES, nexus, key)
    return IoPermit(nexus, key, reads, writes, lun.blocks, session.max_blocks)
