"""Decide whether the disk that a VM finds at boot is its current disk (decision 0036).

Forced quorum can revive a database that is older than a storage migration or the reuse of a LUN. The location in that
database may then hold another VM's disk, or an abandoned copy of this VM's disk. Each function returns the cause and
the reason for stopping the VM, or None.
"""

from __future__ import annotations

from typing import Final, TypeAlias

from model.cluster.force_epochs import epoch_of_fencing_token
from model.storage.journal import Tail, is_blank
from model.storage.location import DiskIdentity, Forwarding, created_by
from model.storage.vhd import is_restored

Refusal: TypeAlias = tuple[str, str] | None

NOT_ERASED: Final = (
    "its location holds other data, which may be the only disk of another VM because quorum was forced before its "
    "first start; remove this VM and create it again"
)
EMPTY: Final = "the VM has run before, but this disk is empty; it may belong to another VM after forced quorum"


def must_erase(footer: bytes, disk: DiskIdentity, fencing_token: int) -> bool:
    """Return True if a VM that has never been online must erase an earlier user's data from its location."""
    foreign = disk.created > 0 and created_by(footer) != disk.created
    return foreign and epoch_of_fencing_token(disk.created) == epoch_of_fencing_token(fencing_token)


def check_footer(footer: bytes, disk: DiskIdentity, *, new: bool) -> Refusal:
    """Check the last block of a disk that is not erased. `new` means that the VM has never been online."""
    if new and disk.created and created_by(footer) != disk.created and not is_blank(footer):
        return "boot", NOT_ERASED
    moved = Forwarding.decode(footer)
    return None if moved is None else ("relocated", f"the disk has been moved to LUN {moved.target.lun}")


def check_journal(footer: bytes, tail: Tail, disk: DiskIdentity, *, new: bool) -> Refusal:
    """Check the end of the journal. A copy on which the VM has never written may be from a failed migration."""
    if is_restored(footer):
        return None
    if not tail.sequence and not new:
        return "boot", EMPTY
    origin = disk.unknown_origin(footer)
    if origin is not None and (tail.fencing_token, tail.sequence) <= (origin.fencing_token, origin.records):
        return "relocated", f"the disk may be an abandoned copy of the disk on LUN {origin.source.lun}"
    return None
