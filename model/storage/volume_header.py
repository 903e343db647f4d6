"""The first block of a volume, which keeps diverged cluster databases from overlapping their disks (decision 0064).

After forced quorum, a database may give out the addresses of disks that it has never heard of. It does so only once it
has claimed every disk that it knows. A disk whose claim is older than the latest epoch that gave out addresses was
therefore unknown in that epoch, and any part of it may belong to another disk.

The two epochs in the header are raised with COMPARE AND WRITE, like the promised and the accepted ballot of Paxos.
"""

from __future__ import annotations

import struct
from typing import Final

from model.cluster.force_epochs import epoch_of_fencing_token
from model.cluster.vocabulary import FencingToken
from model.values import Value

from .disk_format import Claim, sealed

HEADER_LBA: Final = 0
_MAGIC: Final = b"HVCEPOCH"
_HEADER: Final = struct.Struct(">8sII488x")


class VolumeHeader(Value):
    """The force epochs that have used a volume. Until quorum is forced, both are 0 and the block is never written.

    Attributes:
        opened: The latest epoch that has used the volume. An earlier one may claim nothing.
        allocated: The latest epoch that has given out an extent.
    """

    opened: int = 0
    allocated: int = 0

    def encode(self) -> bytes:
        """Return the header as one block."""
        return sealed(_HEADER.pack(_MAGIC, self.opened, self.allocated))

    @staticmethod
    def decode(block: bytes) -> VolumeHeader:
        """Return the header in a block. Any other contents, such as those of a new LUN, mean epoch 0."""
        if not block.startswith(_MAGIC) or sealed(block[: _HEADER.size]) != block:
            return VolumeHeader()
        return VolumeHeader(*_HEADER.unpack_from(block)[1:])

    def admitting(self, token: FencingToken, *, allocates: bool) -> VolumeHeader | None:
        """Return the header that must be stored before an extent is used with `token`, or None if that is too old."""
        epoch = epoch_of_fencing_token(token)
        if epoch < self.opened:
            return None
        return VolumeHeader(opened=epoch, allocated=epoch if allocates else self.allocated)

    def is_intact(self, first_block: bytes, disk: int, created: int | None) -> bool:
        """Return True if no database can have given any part of an extent to a disk other than `disk`.

        Args:
            first_block: The extent's first block, which has its claim once it has been used.
            disk: The disk's id.
            created: The token with which the extent was given out, or None if that is unknown.
        """
        claim = Claim.decode(first_block)
        if claim is not None:
            return claim.disk == disk and epoch_of_fencing_token(claim.fencing_token) >= self.allocated
        return not any(first_block) and created is not None and epoch_of_fencing_token(created) == self.allocated


def may_overwrite(created: int, token: FencingToken) -> bool:
    """Return True if a disk that was never opened, and has this creation token, may erase what is in its place.

    If quorum was forced since the disk was created, that place may hold the only copy of another disk (decision 0036).
    """
    return created > 0 and epoch_of_fencing_token(created) == epoch_of_fencing_token(token)
