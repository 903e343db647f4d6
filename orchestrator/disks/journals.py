"""Read the journal of a VM without an image: in a file, on its disk or in a checkpoint."""

from model.cluster.definition import Role
from model.cluster.vocabulary import BLOCK_BYTES
from model.errors import Exit, Failure
from model.storage.journal import (
    JOURNAL_LBA,
    JournalBroken,
    Record,
    TailFound,
    TailSearch,
    capacity,
    decode,
    genesis,
    lba_of,
)
from orchestrator.images.vhd_file import OpenVhd
from orchestrator.observe.observer import Observer
from orchestrator.operate.storage.lun_blocks import CHUNK_BLOCKS
from orchestrator.operate.storage.vm_disk import DiskChoice, choose_disks, locate_disks

from .stored_disk import DiskReader, reading


def journal_in(image: OpenVhd) -> TailFound | JournalBroken:
    """Find the end of the journal in an image."""
    records = capacity(image.blocks + 1)  # the footer follows the image
    if not records:
        return TailFound(genesis(""))  # the journal starts beyond the image, where the disk is blank
    search = TailSearch(records)
    found = None
    while found is None:
        found = search.feed(image.read(*search.next_read()))
    return found


async def records_at(observer: Observer, vm: str, checkpoint: int) -> int:
    """Return the length of a VM's journal in the checkpoint with this id, or 0 if it has none. Raises Failure."""
    disk, *_ = await locate_disks(observer, await choose_disks(observer, vm))
    async with reading(observer, disk, checkpoint) as reader:
        found = await _find_tail(reader)
    return found.tail.sequence if isinstance(found, TailFound) else 0


async def stored_records(observer: Observer, vm: Role, first: int) -> list[Record] | JournalBroken:
    """Return the records on a VM's disk, from the sequence number `first` on. Raises Failure.

    The disk's layers must not change meanwhile.
    """
    (disk,) = await locate_disks(observer, DiskChoice(vm.name, vm, vm.disk.id))
    records: list[Record] = []
    async with reading(observer, disk) as reader:
        found = await _find_tail(reader)
        if isinstance(found, JournalBroken):
            return found
        end = found.tail.sequence + 1
        for start in range(first, end, CHUNK_BLOCKS):
            data = await reader.read(lba_of(start), min(CHUNK_BLOCKS, end - start))
            for sequence, at in enumerate(range(0, len(data), BLOCK_BYTES), start):
                record = decode(data[at : at + BLOCK_BYTES])
                if record is None:
                    return JournalBroken(f"block {lba_of(sequence)} does not contain record {sequence}")
                records.append(record)
    return records


async def _find_tail(reader: DiskReader) -> TailFound | JournalBroken:
    search = TailSearch(capacity(reader.tree.blocks + 1))
    found = None
    while found is None:
        found = search.feed(await reader.read(*search.next_read()))
    return found


def first_record_in(image: OpenVhd) -> Record | None:
    """Return the record that identifies the journal in an image, if there is one."""
    return decode(image.read(JOURNAL_LBA, 1)) if image.blocks > JOURNAL_LBA else None


async def first_record_of(observer: Observer, vm: Role) -> Record | None:
    """Return the record that identifies a VM's journal, or None if its disk is blank or damaged. Raises Failure."""
    try:
        (disk,) = await locate_disks(observer, DiskChoice(vm.name, vm, vm.disk.id))
        async with reading(observer, disk) as reader:
            return decode(await reader.read(JOURNAL_LBA, 1)) if reader.tree.blocks > JOURNAL_LBA else None
    except Failure as error:
        if error.status is not Exit.REFUSED:
            raise
        return None
