"""Copies the virtual disk of a VM from its LUN to a fixed VHD file, and a VHD file to the LUN of a VM.

The VM must be offline: a copy of a disk that is still written to would mix several moments.

Only allocated blocks are copied, so the time depends on the data and not on the size of the disk. Files are sparse.

The reservations on the LUN hold for an import too. It registers under a key of generation 0, which is older than that
of any owner: a node that brings the VM online removes it, and from then on no more blocks are written. A host that
is down may only be frozen, with the VM still in it: the import removes its key first, as a new owner would. It never
releases a reservation. Until the last block is written, a VM finds no VHD on its LUN.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Final

from model.cluster.vocabulary import BLOCK_BYTES, IMPORT_KEY, ReservationKey
from model.storage import vhd
from model.storage.journal import is_blank
from model.storage.scsi import (
    GetLbaStatus,
    GrpcCommand,
    Keys,
    Mapping,
    PersistentReserveIn,
    PersistentReserveOut,
    Read,
    Reservation,
    ReserveIn,
    ReserveOut,
    Status,
    SynchronizeCache,
    Unmap,
    Write,
)
from orchestrator.driver.initiator import Session
from orchestrator.errors import Exit, Failure
from orchestrator.observe.observer import Observer
from orchestrator.operate.guest_quorum import require_quorum_without
from orchestrator.operate.vm_disk import CHUNK_BLOCKS, VmDisk, offline_disk, require_offline, session

from .vhd_file import Image, new, opened


async def export(observer: Observer, vm: str, file: Path, tell: Callable[[int], None]) -> int:
    """Write the VHD of a VM that is offline to a new file; returns its bytes. `tell` hears the percents done.

    Raises Failure: no such VM, one that is not offline, an array that does not answer, a file that is there already.
    """
    await offline_disk(observer, vm)  # what is refused makes no file
    with new(file) as descriptor:
        return await fill(observer, vm, descriptor, tell)


async def fill(observer: Observer, vm: str, descriptor: int, tell: Callable[[int], None]) -> int:
    """Write the VHD of a VM that is offline into an empty file that is open; returns its bytes. Raises Failure.

    Its disk has whole MiB, as clouds want it: it is a little larger than that of the VM, which ends before its footer.
    """
    disk = await offline_disk(observer, vm)
    async with session(observer, disk.lun) as opened:
        footer = vhd.read_footer(await _copy(opened, disk, descriptor, tell))
    if footer is None:
        raise Failure(Exit.REFUSED, f"{disk.vm} has no VHD yet", "let it run once: `hvc online`")
    size = -(-(disk.blocks - 1) * BLOCK_BYTES // MIB) * MIB
    os.ftruncate(descriptor, size)
    os.pwrite(descriptor, vhd.make_footer(size // BLOCK_BYTES, footer.unique_id, footer.created_s), size)
    os.fsync(descriptor)
    return size + BLOCK_BYTES


async def _copy(session: Session, disk: VmDisk, descriptor: int, tell: Callable[[int], None]) -> bytes:
    """Copy blocks; what is zero becomes a hole. Returns the last block. Raises Failure."""
    progress = _Progress(disk.blocks, tell)
    async for at, count in _mapped(session, disk, 0, disk.blocks - 1, CHUNK_BLOCKS):
        data = await read(session, disk, at, count)
        if not is_blank(data):
            os.pwrite(descriptor, data, at * BLOCK_BYTES)
        progress.reached(at + count)
    footer = await read(session, disk, disk.blocks - 1, 1)
    progress.reached(disk.blocks)
    return footer


class _Progress:
    """Reports the position in a disk of `blocks` blocks as a percentage: 0 immediately, then each change."""

    def __init__(self, blocks: int, report: Callable[[int], None]) -> None:
        self._blocks = blocks
        self._report = report
        self._percent = 0
        report(0)

    def reached(self, block: int) -> None:
        percent = 100 * block // self._blocks
        if percent != self._percent:
            self._percent = percent
            self._report(percent)


async def _mapped(session: Session, disk: VmDisk, at: int, end: int, limit: int) -> AsyncIterator[tuple[int, int]]:
    """Yield the allocated parts of blocks `at` to `end` (exclusive) as (first block, count), `limit` blocks at most.

    Raises Failure if the array does not answer GET LBA STATUS.
    """
    while at < end:
        result = await session.do(disk.lun, GetLbaStatus(disk.first + at))
        if not isinstance(result.payload, Mapping) or not result.payload.blocks:
            text = f"GET LBA STATUS failed on LUN {disk.lun}: {result.sense or result.status.value}"
            raise Failure(Exit.REFUSED, text, "see `hvc get luns`; restart an array of an older version")
        stop = min(end, at + result.payload.blocks)
        if result.payload.mapped:
            for first in range(at, stop, limit):
                yield first, min(limit, stop - first)
        at = stop


async def read(session: Session, disk: VmDisk, at: int, count: int) -> bytes:
    """Blocks of a disk from its block `at` on. Raises Failure."""
    result = await session.do(disk.lun, Read(disk.first + at, count))
    data = result.payload
    if result.status is not Status.GOOD or not isinstance(data, bytes) or len(data) != count * BLOCK_BYTES:
        raise Failure(Exit.REFUSED, f"LUN {disk.lun} cannot be read at block {disk.first + at}: {result.status.value}")
    return data


UNFINISHED: Final = b"hvcluster: a VHD was being imported here, and not all of it came".ljust(BLOCK_BYTES, b"\0")
"""Written where the footer will be, which must not be blank: where all is blank, a node makes a new disk."""
MIB: Final = 1 << 20
UNMAP_BLOCKS: Final = 32 * MIB // BLOCK_BYTES
"""Blocks per UNMAP. The array serves no other command while it frees them, so one command must stay short."""


async def load(observer: Observer, vm: str, file: Path, tell: Callable[[int], None]) -> int:
    """Replace the disk of a VM that is offline by a VHD; returns the bytes of the disk, which fills its LUN.

    `tell` hears the percents done. Raises Failure: no such VM, one that is not offline, a file that is no whole VHD or
    too large, a guest cluster that would be lost, an array that does not answer, a VM that is brought online meanwhile.
    """
    disk = await offline_disk(observer, vm)
    with opened(file) as image:
        fit(disk, image, file)
        await require_quorum_without(observer, disk.vm)
        async with session(observer, disk.lun) as path, registered(path, disk):
            await require_offline(observer, vm)  # a node that began before we registered may not have seen our key
            await fence(observer, path, disk)
            await write(path, disk, image, tell)
    return (disk.blocks - 1) * BLOCK_BYTES


def fit(disk: VmDisk, image: Image, file: Path) -> None:
    """Raises Failure for an image that is larger than the disk it is for, unless what is too much is blank."""
    room = disk.blocks - 1
    more = image.blocks - room
    if more > MIB // BLOCK_BYTES or (more > 0 and image.read(room, more).strip(b"\0")):
        need = -(-(image.blocks + 1) * BLOCK_BYTES // MIB)
        has, fits = image.blocks * BLOCK_BYTES, room * BLOCK_BYTES
        text = f"the disk in {file} has {has} bytes, and {disk.vm} has room for {fits}"
        raise Failure(Exit.REFUSED, text, f"give {disk.vm} {need} MiB in a new lab, or import a smaller disk")


@contextlib.asynccontextmanager
async def registered(session: Session, disk: VmDisk) -> AsyncIterator[None]:
    """Register the key of an import on the disk's LUN for as long as the block lasts. Raises Failure."""
    await _do(session, disk, PersistentReserveOut(ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY, service_key=IMPORT_KEY))
    try:
        yield
    finally:
        held = (await session.do(disk.lun, PersistentReserveIn(ReserveIn.READ_RESERVATION))).payload
        if isinstance(held, Reservation) and held.key != IMPORT_KEY:  # a holder stays until the next owner preempts it
            await session.do(disk.lun, PersistentReserveOut(ReserveOut.REGISTER, key=IMPORT_KEY, service_key=0))


async def fence(observer: Observer, session: Session, disk: VmDisk) -> None:
    """Remove the keys of hosts that are down from the disk's LUN. Raises Failure.

    Keys are read before the cluster is asked, so none is of a host that has joined since. An isolated host keeps its
    key on a volume, where its other VMs go on, unless a VM has been taken from it since it got that key.
    """
    found = (await session.do(disk.lun, PersistentReserveIn(ReserveIn.READ_KEYS))).payload
    best = (await observer.snapshot()).best
    if best is None or not isinstance(found, Keys):
        raise Failure(Exit.UNREACHABLE, f"nobody says who may write to LUN {disk.lun}", "see `hvc status`")
    shared = any(volume.lun == disk.lun for volume in observer.driver.definition.volumes)
    down = {row.id: row.admission for row in best.nodes if row.state == "DOWN"}
    for key in sorted(set(found.keys)):
        parts = ReservationKey.decode(key)
        if parts is not None and parts.node in down and not (shared and parts.generation == down[parts.node]):
            await _do(session, disk, PersistentReserveOut(ReserveOut.PREEMPT, IMPORT_KEY, key))


async def write(session: Session, disk: VmDisk, image: Image, tell: Callable[[int], None]) -> None:
    """Everything but the footer, and then the footer. What is zero in the image is unmapped. Raises Failure.

    `tell` hears 0 before anything is written: until then, the disk is as it was.
    """
    end = disk.blocks - 1
    progress = _Progress(disk.blocks, tell)
    await _do(session, disk, Write(disk.first + end, UNFINISHED))
    async for at, count in _mapped(session, disk, 0, end, UNMAP_BLOCKS):
        await _do(session, disk, Unmap(((disk.first + at, count),)))
    for first, stop in image.allocated(min(end, image.blocks)):
        for at in range(first, stop, CHUNK_BLOCKS):
            data = image.read(at, min(CHUNK_BLOCKS, stop - at))
            if is_blank(data):
                await asyncio.sleep(0)  # a file that is not sparse has gigabytes of zeros: stay interruptible
            else:
                await _do(session, disk, Write(disk.first + at, data, fua=False))
            progress.reached(at)
    progress.reached(disk.blocks)
    await _do(session, disk, SynchronizeCache())
    footer = vhd.make_footer(end, image.footer.unique_id, image.footer.created_s)
    await _do(session, disk, Write(disk.first + end, vhd.mark_restored(footer)))


async def _do(session: Session, disk: VmDisk, command: GrpcCommand) -> None:
    result = await session.do(disk.lun, command)
    if result.status is Status.RESERVATION_CONFLICT:
        text = f"{disk.vm}, or another VM on its LUN, was brought online while its disk was written"
        raise Failure(Exit.REFUSED, text, f"`hvc offline {disk.vm}`, and import it again")
    if result.status is not Status.GOOD:
        text = f"LUN {disk.lun} takes no more: {result.sense or result.status.value}"
        raise Failure(Exit.REFUSED, text, "see `hvc get luns`, and import it again")
