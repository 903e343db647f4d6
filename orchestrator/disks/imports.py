"""Replace the contents of a virtual disk with an image. Only blocks with data are written.

The disk is held (see `holds`), so its VM is off. An import writes under the key of its hold, and fences the disk's
earlier writers as a new owner would: a host that appears to be down may merely be frozen, with the VM still in memory.
The import never releases a reservation. The footer is written last, so a VM never boots from a partial import.
"""

import asyncio
import contextlib
import shlex
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Final

from model.cluster.force_epochs import epoch_of_fencing_token
from model.cluster.holds import DiskHold
from model.cluster.vocabulary import BLOCK_BYTES, NO_NODE, TRAILER_BLOCKS, NodeState, ReservationKey
from model.errors import Exit, Failure
from model.formats.wording import describe_size
from model.storage import vhd
from model.storage.catalog import CatalogError
from model.storage.catalog_format import LABEL_LBA, Label
from model.storage.disk_format import SLOTS, fresh_slots, newest_slot
from model.storage.layers import HEADER_BLOCKS, LayerTree
from model.storage.scsi import (
    Capabilities,
    Command,
    Keys,
    PersistentReserveIn,
    PersistentReserveOut,
    Read,
    Reservation,
    ReserveIn,
    ReserveOut,
    Result,
    Status,
    SynchronizeCache,
    Unmap,
    Write,
)
from model.storage.space import DISK_FULL, remedy, whole_clusters
from model.values import replace
from orchestrator.driver.initiator import ArraySession
from orchestrator.images.vhd_file import OpenVhd, opened
from orchestrator.observe.observer import Observer
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.nested.disk_replacement import require_quorum_without
from orchestrator.operate.storage import luns
from orchestrator.operate.storage.lun_blocks import CHUNK_BLOCKS, next_mapped, read_blocks
from orchestrator.operate.storage.vm_disk import VmDisk, choose_disks, session
from orchestrator.waiting import waiting_for

from .holds import confirm, holding
from .percent import Percent, PercentMeter, no_percent
from .stored_disk import stored_tree

_READ_RESERVATION: Final = PersistentReserveIn(ReserveIn.READ_RESERVATION)
MIB: Final = 1 << 20
UNMAP_BLOCKS: Final = 32 * MIB // BLOCK_BYTES
"""Blocks per UNMAP command. The array serves no other command while it frees blocks, so each UNMAP must be quick."""


async def load(observer: Observer, target: str, file: Path, report: Percent = no_percent) -> int:
    """Write the image in `file` to the first disk of the VM `target`, or to the disk with that path.

    Returns the disk's size in bytes. Raises Failure if the VM does not exist, has checkpoints or is not offline; the
    disk is in use or is taken away; the image is damaged or too large; a guest cluster would lose its state; or the
    array does not reply.
    """
    async with holding(observer, await choose_disks(observer, target), "import") as held, converted(file) as image:
        fit(held.disks[0], image, file)
        return await overwrite(observer, held.disks[0], held.hold, image, report)


async def load_converted(observer: Observer, target: str, file: Path, image: OpenVhd) -> int:
    """Do as `load` does, with the result of `converted`, which several disks can share."""
    async with holding(observer, await choose_disks(observer, target), "import") as held:
        fit(held.disks[0], image, file)
        return await overwrite(observer, held.disks[0], held.hold, image, no_percent)


@contextlib.asynccontextmanager
async def converted(file: Path) -> AsyncIterator[OpenVhd]:
    """Open a disk image as `opened` does. A conversion can take minutes, so it runs in a thread."""
    with contextlib.ExitStack() as stack:
        with waiting_for(f"the conversion of {file}"):
            image = await asyncio.to_thread(stack.enter_context, opened(file))
        yield image


async def overwrite(observer: Observer, disk: VmDisk, hold: DiskHold, image: OpenVhd, report: Percent) -> int:
    """Write an image that fits to a disk that is held for an import, and return the disk's size. Raises Failure."""
    blank = disk.blank
    await require_room(observer, disk, image)
    await require_quorum_without(observer, hold.vm)
    await luns.grow(observer, blank.lun, blank.extent(blank.base).stop + TRAILER_BLOCKS)
    async with session(observer, blank.lun) as path, registered(path, disk, hold):
        await fence(observer, path, disk, hold)
        await admit(path, disk, hold)
        await write(path, disk, image, report)
    return blank.blocks * BLOCK_BYTES


def fit(disk: VmDisk, image: OpenVhd, file: Path) -> None:
    """Raise Failure if `image` does not fit on `disk`. An excess of up to 1 MiB is allowed if it is all zeros."""
    room = disk.blank.blocks
    more = image.blocks - room
    if more > MIB // BLOCK_BYTES or (more > 0 and image.read(room, more).strip(b"\0")):
        size = image.blocks * BLOCK_BYTES
        text = f"the disk in {file} is {size} bytes, but {disk.title} holds only {room * BLOCK_BYTES}"
        need = size // MIB + 1
        if disk.blank.shared:
            raise Failure(Exit.REFUSED, text, f"grow it with `hvc vhd grow {shlex.quote(disk.path)} {need}MiB`")
        raise Failure(Exit.REFUSED, text, f"use a lab in which the disk has {need} MiB, or import a smaller disk")


async def require_room(observer: Observer, disk: VmDisk, image: OpenVhd) -> None:
    """Raise Failure if the data of `image` would make a dynamically expanding disk fill its volume."""
    snapshot = await observer.poll()
    volume = snapshot.definition.volume_on(disk.blank.lun)
    if volume is None or not disk.definition.dynamic or (space := snapshot.spaces().get(volume.name)) is None:
        return
    needed = 0
    for _, data in _chunks(image, disk.blank):
        needed += whole_clusters(len(data) // BLOCK_BYTES)
        await asyncio.sleep(0)
    growth = HEADER_BLOCKS + needed - disk.used  # even an empty disk uses its header
    if growth > 0 and growth >= space.free:
        text = f"{volume.name} has no room for {describe_size(needed * BLOCK_BYTES)} on {disk.title}: {DISK_FULL}"
        raise Failure(Exit.REFUSED, text, remedy(volume.name, space), code="no-space")


def _chunks(image: OpenVhd, tree: LayerTree) -> Iterator[tuple[int, bytes]]:
    """Yield (first sector, data) for the allocated parts of an image, without the blank sectors at their ends.

    A blank chunk has no data. It is yielded so that the caller stays interruptible in gigabytes of zeros.
    """
    for first, stop in image.allocated(min(tree.blocks, image.blocks)):
        for lba in range(first, stop, CHUNK_BLOCKS):
            data = image.read(lba, min(CHUNK_BLOCKS, stop - lba))
            if data == bytes(len(data)):
                yield lba, b""
                continue
            start = (len(data) - len(data.lstrip(b"\0"))) // BLOCK_BYTES
            end = -(-len(data.rstrip(b"\0")) // BLOCK_BYTES)
            yield lba + start, data[start * BLOCK_BYTES : end * BLOCK_BYTES]


@contextlib.asynccontextmanager
async def registered(session: ArraySession, disk: VmDisk, hold: DiskHold) -> AsyncIterator[None]:
    """Register the hold's key on the disk's LUN for the duration of the block. Raises Failure.

    Like a node, this sets APTPL if the array has it, because the last registration decides that for the whole LUN.
    """
    lun = disk.lun
    key = hold.key
    able = (await session.do(lun, PersistentReserveIn(ReserveIn.REPORT_CAPABILITIES))).payload
    aptpl = isinstance(able, Capabilities) and able.ptpl_capable
    register = PersistentReserveOut(ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY, service_key=key, aptpl=aptpl)
    await _do(session, disk, register)
    try:
        yield
    finally:
        reservation = (await session.do(lun, _READ_RESERVATION)).payload
        # If our key holds the reservation, it stays registered until the next owner preempts it.
        if isinstance(reservation, Reservation) and reservation.key != key:
            await session.do(lun, PersistentReserveOut(ReserveOut.REGISTER, key=key, service_key=0, aptpl=aptpl))


async def fence(observer: Observer, session: ArraySession, disk: VmDisk, hold: DiskHold) -> None:
    """Confirm the hold of a registered import, and remove the keys of the disk's earlier writers. Raises Failure.

    If the hold still exists after the registration, every later user of the location finds the key and preempts it. The
    keys are read before the cluster is queried, so a host that joins in between keeps its new key.
    """
    key = hold.key
    found = (await session.do(disk.lun, PersistentReserveIn(ReserveIn.READ_KEYS))).payload
    reservation = (await session.do(disk.lun, _READ_RESERVATION)).payload
    if not isinstance(found, Keys) or not isinstance(reservation, Reservation):
        raise Failure(Exit.UNREACHABLE, f"cannot determine which hosts may write to LUN {disk.lun}", "see `hvc status`")
    snapshot, layout, _ = await confirm(observer, disk.user, hold.holder)
    if reservation.key is None:  # without a reservation, an initiator may write even after it was preempted
        await _do(session, disk, PersistentReserveOut(ReserveOut.RESERVE, key))
    for other in sorted(set(found.keys) - {current.key for current in layout.holds}):
        if (parts := ReservationKey.decode(other)) is not None and _is_obsolete(parts, disk, hold, snapshot):
            result = await session.do(disk.lun, PersistentReserveOut(ReserveOut.PREEMPT, key, other))
            if result.status is not Status.RESERVATION_CONFLICT:  # that key is gone, or ours is and no write succeeds
                _require_good(result, disk)


def _is_obsolete(key: ReservationKey, disk: VmDisk, hold: DiskHold, snapshot: Snapshot) -> bool:
    """Return True if a key that belongs to no current hold must not write to the disk any more.

    On a shared volume, an isolated host keeps its key because its other VMs still run there. However, the key is
    obsolete if any of that host's VMs has been reassigned since the key was registered.
    """
    if key.node == NO_NODE or not disk.blank.shared:
        return key.fencing_token < hold.token
    down = {node.id: node.admission for node in snapshot.nodes if node.state is NodeState.DOWN}
    return key.node in down and key.fencing_token != down[key.node]


async def admit(session: ArraySession, disk: VmDisk, hold: DiskHold) -> None:
    """Raise Failure if the LUN belongs to a later force epoch than the hold, or has something else in this place."""
    try:
        label = Label.decode(await _read_block(session, disk, LABEL_LBA))
    except CatalogError as error:
        raise Failure(Exit.REFUSED, f"LUN {disk.lun} {error}") from None
    if label is not None and epoch_of_fencing_token(label.mount) > epoch_of_fencing_token(hold.token):
        text = f"a node on which quorum was forced has taken over the LUN of {disk.title}"
        raise Failure(Exit.REFUSED, text, "let all nodes join that node, then import the disk again")
    found, _ = newest_slot(await read_blocks(session, *disk.blank.anchor, HEADER_BLOCKS))
    has_other_disk = disk.was_opened and found is not None and found.disk != disk.blank.disk
    has_other_label = label is not None and (label.lun, label.shared) != (disk.lun, disk.blank.shared)
    if has_other_disk or has_other_label:
        text = f"LUN {disk.lun} holds another disk in the place of {disk.title}"
        raise Failure(Exit.REFUSED, text, "put the right LUN back, or import into a new disk")


async def _read_block(session: ArraySession, disk: VmDisk, lba: int) -> bytes:
    result = await session.do(disk.lun, Read(lba, 1))
    _require_good(result, disk)
    assert isinstance(result.payload, bytes), "a READ that succeeds returns data"
    return result.payload


async def write(session: ArraySession, disk: VmDisk, image: OpenVhd, report: Percent) -> None:
    """Write the image's data and then its footer, leaving zero blocks unmapped. Raises Failure.

    `report` is called with 0 before the first write. Until then, the disk is unchanged.
    """
    earlier = await stored_tree(session, disk) or disk.blank
    if len(earlier.layers) > 1:
        text = f"{disk.title} has checkpoints that are not merged"
        raise Failure(Exit.REFUSED, text, "see `hvc get checkpoint` and `hvc get vhd`")
    tree = replace(earlier, generation=earlier.generation + 1, restored=True, saved=None)
    base = tree.base
    meter = PercentMeter(tree.blocks, report)
    await _do(session, disk, Write(tree.footer(base), vhd.UNFINISHED.ljust(BLOCK_BYTES, b"\0")))
    await _do(session, disk, Write(base.first + SLOTS[0], fresh_slots(tree)))
    await _erase(session, disk, range(base.data, tree.footer(base)))
    for lba, data in _chunks(image, tree):
        if data:
            await _do(session, disk, Write(base.data + lba, data, fua=False))
        await asyncio.sleep(0)
        meter.reached(lba)
    meter.reached(tree.blocks)
    await _do(session, disk, SynchronizeCache())
    footer = vhd.make_footer(tree.blocks, image.footer.unique_id, image.footer.created_s)
    await _do(session, disk, Write(tree.footer(base), footer))


async def _erase(session: ArraySession, disk: VmDisk, blocks: range) -> None:
    while mapped := (await next_mapped(session, disk.lun, blocks))[:UNMAP_BLOCKS]:
        await _do(session, disk, Unmap(((mapped.start, len(mapped)),)))
        blocks = range(mapped.stop, blocks.stop)


async def _do(session: ArraySession, disk: VmDisk, command: Command) -> None:
    _require_good(await session.do(disk.lun, command), disk)


def _require_good(result: Result, disk: VmDisk) -> None:
    if result.status is Status.RESERVATION_CONFLICT:
        text = f"the import into {disk.title} was fenced: another user has taken the disk"
        raise Failure(Exit.REFUSED, text, "take its VM offline, then import the disk again")
    if result.status is not Status.GOOD:
        text = f"writing to LUN {disk.lun} failed: {result.sense or result.status.value}"
        raise Failure(Exit.REFUSED, text, "see `hvc get lun`, then import the disk again")
