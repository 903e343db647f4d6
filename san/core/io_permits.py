"""I/O permits: a cached decision about the plain reads and writes of one nexus on one LUN.

A permit gives the result that `Array.handle` would give for every READ and WRITE that it covers. It is valid until
`Array.revision` changes (decision 0020). All other commands go through `Array.handle`.
"""

from dataclasses import dataclass
from typing import Final

from model.storage.scsi import (
    CompareAndWrite,
    Describe,
    GetLbaStatus,
    Nexus,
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
)

from .logical_unit import LogicalUnit
from .reservations import Access
from .responses import Session

PERMIT_PRESERVING: Final = frozenset(
    {
        Describe,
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
"""Commands that leave all permits valid. Any other command invalidates them."""


@dataclass(frozen=True, slots=True)
class IoPermit:
    """Permission for READ and WRITE commands of up to `max_blocks` blocks within the first `blocks` blocks.

    `key` is the nexus's registered key, which the journal records with each write.
    """

    nexus: Nexus
    key: int | None
    reads: bool
    writes: bool
    blocks: int
    max_blocks: int


def permit_for(session: Session, lun: LogicalUnit) -> IoPermit | None:
    """Return the permit for a session on a LUN.

    Return None if a unit attention is pending, the medium is ejected, the LUN is masked, or another nexus holds RESERVE
    (6).
    """
    nexus = session.nexus
    pending = session.attentions.get(lun.id)
    if pending or lun.ejected or not lun.is_visible_to(nexus.initiator) or lun.reserved_by not in (None, nexus):
        return None
    key, permits = lun.reservations.key_of(nexus), lun.reservations.permits
    reads, writes = permits(Access.READS, nexus, key), permits(Access.WRITES, nexus, key)
    return IoPermit(nexus, key, reads, writes, lun.blocks, session.max_blocks)
