"""Steps on ranges of a thinly provisioned LUN. For `optional`, see `LunCommand`."""

from collections.abc import Iterable, Iterator
from typing import Final

from model.cluster.vocabulary import LunId
from model.storage.scsi import (
    MAX_TRANSFER_BLOCKS,
    Capacity,
    GetLbaStatus,
    Mapping,
    Read,
    ReadCapacity,
    SetCapacity,
    Unmap,
)

from .steps import DiskSteps, LunCommand

UNMAP_BLOCKS: Final = 65_536
"""The 32 MiB that one UNMAP frees. The array serves no other command meanwhile, so each must be quick."""
MAX_RANGES: Final = 100_000


def pieces(ranges: Iterable[range], max_blocks: int) -> Iterator[range]:
    """Split ranges so that none is longer than `max_blocks`."""
    for blocks in ranges:
        for at in range(0, len(blocks), max_blocks):
            yield blocks[at : at + max_blocks]


def allocated(lun: LunId, blocks: range, *, optional: bool = False) -> DiskSteps[list[range]]:
    """Return the ranges among `blocks` that may hold anything but zeros. After MAX_RANGES, one covers all the rest."""
    found: list[range] = []
    while blocks and len(found) < MAX_RANGES:
        mapping: Mapping = yield LunCommand(lun, GetLbaStatus(blocks.start), optional)
        if mapping.mapped:
            found.append(blocks[: mapping.blocks])
        blocks = blocks[mapping.blocks :]
    return [*found, blocks] if blocks else found


def holds_data(lun: LunId, blocks: range) -> DiskSteps[bool]:
    """Return True if any of the blocks has something other than zeros."""
    ranges = yield from allocated(lun, blocks)
    for piece in pieces(ranges, MAX_TRANSFER_BLOCKS):
        data: bytes = yield LunCommand(lun, Read(piece.start, len(piece)))
        if any(data):
            return True
    return False


def erase(lun: LunId, blocks: range, *, optional: bool = False) -> DiskSteps[None]:
    """Make blocks read as zeros. Only allocated blocks are unmapped, so a large, empty extent is quick."""
    ranges = yield from allocated(lun, blocks, optional=optional)
    for piece in pieces(ranges, UNMAP_BLOCKS):
        yield LunCommand(lun, Unmap(((piece.start, len(piece)),)), optional)


def lun_blocks(lun: LunId, *, optional: bool = False) -> DiskSteps[int]:
    """Return the size of a LUN."""
    capacity: Capacity = yield LunCommand(lun, ReadCapacity(), optional)
    return capacity.blocks


def grow_lun(lun: LunId, blocks: int, *, optional: bool = False) -> DiskSteps[None]:
    """Make a LUN at least `blocks` long (decision 0035). A refusal raises DiskError, and never stops the VM."""
    if (yield from lun_blocks(lun, optional=optional)) < blocks:
        yield LunCommand(lun, SetCapacity(blocks), optional=True, patient=not optional)
