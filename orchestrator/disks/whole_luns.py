"""Erase a LUN of a running lab, copy one to a file, or copy a file to a new one. Only blocks with data are copied."""

import contextlib
import shlex
import tempfile
from pathlib import Path
from typing import Final

from model import operations as op
from model.cluster.vocabulary import BLOCK_BYTES, NO_NODE, LunId, ReservationKey
from model.errors import Exit, Failure
from model.formats.wording import describe_size, listed
from model.reply_codes import ReplyNote
from model.status.lun_survey import LunKind
from model.storage.catalog_format import LABEL_LBA
from model.storage.orders import NO_TOKEN
from model.storage.scsi import (
    Command,
    CompareAndWrite,
    PersistentReserveOut,
    ReserveOut,
    Status,
    SynchronizeCache,
    Unmap,
    Write,
)
from model.storage.signatures import label_of_copy
from model.values import replace
from orchestrator.driver.initiator import ArraySession
from orchestrator.observe.observer import REQUEST_S, Observer
from orchestrator.observe.snapshot import Snapshot
from orchestrator.observe.tables import array_status
from orchestrator.operate.done import OperationResult
from orchestrator.operate.storage import luns
from orchestrator.operate.storage.lun_blocks import ArrayLun, next_mapped
from orchestrator.operate.storage.vm_disk import session
from runtime.process.lun_file import LunFile, segments

from .exports import require_free
from .imports import UNMAP_BLOCKS
from .percent import Percent, PercentMeter, no_percent
from .saved_lun import SavedLun, open_lun

_ERASER_KEY: Final = ReservationKey(NO_TOKEN, NO_NODE).encode()
"""The lowest key, which any node that takes the LUN preempts."""
_UNFINISHED: Final = b"hvcluster: the import of this LUN did not finish".ljust(BLOCK_BYTES, b"\0")


async def format_lun(observer: Observer, disk: str, *, force: bool) -> OperationResult:
    """Erase a LUN that the cluster does not use. Raises Failure, also if it holds anything and `force` is not set."""
    snapshot = await observer.poll_all()
    lun = _existing_lun(snapshot, disk)
    await _require_unused(observer, lun)
    found = await luns.survey(observer, snapshot, lun)
    if found.kind is LunKind.BLANK:
        return OperationResult(f"LUN {lun} is blank already")
    if not force:
        remedy = f"to erase it for good, run `hvc lun format {lun}` with --force"
        raise Failure(Exit.REFUSED, f"LUN {lun} {found.describe()}", remedy, code="in-use")
    # The last user's reservation stays, because it keeps out the users before that one.
    unregister = PersistentReserveOut(ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY, aptpl=snapshot.definition.aptpl)
    async with session(observer, lun) as path:
        try:
            await _do(path, lun, replace(unregister, service_key=_ERASER_KEY))
            await _require_unused(observer, lun)
            # The label goes first, so a partly erased LUN is never mounted.
            blocks = range(luns.sizes(snapshot)[lun])
            while mapped := (await next_mapped(path, lun, blocks))[:UNMAP_BLOCKS]:
                await _do(path, lun, Unmap(((mapped.start, len(mapped)),)))
                blocks = range(mapped.stop, blocks.stop)
        finally:
            await path.do(lun, unregister)
    files = [lost.entry.disk.file for lost in found.disks]
    return OperationResult(f"LUN {lun} is erased" + (f", with {listed(files)}" if files else ""))


async def _require_unused(observer: Observer, lun: LunId) -> None:
    """Raise Failure unless the leader confirms that nothing uses a LUN, and no other machine has it."""

    def is_current(now: Snapshot) -> bool:
        version = observer.driver.known_layout.layout.version
        return now.is_settled and now.best is not None and version >= now.best.layout_version

    await observer.until(is_current, f"the leader to confirm that LUN {lun} is unused", REQUEST_S)
    snapshot = await observer.poll_all()
    cluster = snapshot.definition
    if op.uses_lun(cluster, lun) or lun in dict(cluster.catalog_problems):
        remedy = f"take it out with `hvc remove disk {lun}` first"
        raise Failure(Exit.REFUSED, f"LUN {lun} is in use by the cluster", remedy, code="in-use")
    if lun in cluster.former_witness_luns:
        text = f"LUN {lun} was the disk witness, and a node with an old database may still arbitrate for it"
        raise Failure(Exit.REFUSED, text, "use a new LUN", code="in-use", notes=(ReplyNote.LUN_KEEPS_USE,))
    luns.require_presented(snapshot, lun)
    row = snapshot.lun(lun)
    if row is not None and any(ReservationKey.decode(other.key) is None for other in row.registrations):
        text = f"a host outside the cluster has registered a key on LUN {lun}"
        raise Failure(Exit.REFUSED, text, "see `hvc get reservation`", code="in-use")


async def export_lun(
    observer: Observer, disk: str, file: Path, percent: Percent = no_percent, *, force: bool = False
) -> OperationResult:
    """Copy a LUN to a sparse file, which `force` may overwrite. This needs no quorum.

    Raises Failure, and leaves no file, if a VM runs on the LUN or anything writes to it during the copy.
    """
    snapshot = await observer.poll_all()
    lun = _existing_lun(snapshot, disk)
    if observer.driver.hosts is not None:  # a guest cluster cannot tell whether the hosts' LUNs are idle
        luns.require_presented(snapshot, lun)
    async with session(observer, lun) as path:
        before = await array_status.query(observer)
        _require_idle(await observer.poll_all(), lun)
        blocks = luns.sizes(before.snapshot)[lun]
        size = blocks * BLOCK_BYTES
        files = [segment for segment, _ in segments(file, size)]
        require_free(files, force=force)
        source = ArrayLun(path, lun)
        label = await source.read(LABEL_LBA, 1)
        found = await source.survey(blocks)
        with tempfile.TemporaryDirectory(prefix=f"{file.name}.", suffix=".part", dir=file.parent) as folder:
            await _save(source, blocks, Path(folder, file.name), percent)
            # A catalog changes by COMPARE AND WRITE, which the array does not count as a write.
            was_written = (await array_status.query(observer)).writes(lun) != before.writes(lun)
            if was_written or await source.read(LABEL_LBA, 1) != label:
                remedy = "keep its VMs off, wait for any move or merge in `hvc get vhd`, and export it again"
                raise Failure(Exit.REFUSED, f"LUN {lun} changed during the export", remedy)
            require_free(files, force=force)  # check again, because the copy can take minutes
            for segment in reversed(files):
                Path(folder, segment.name).replace(segment)
    names = ", ".join(map(str, files))
    return OperationResult(f"{names}: a copy of LUN {lun} ({describe_size(size)}), which {found.describe()}")


def _require_idle(snapshot: Snapshot, lun: LunId) -> None:
    for group in snapshot.definition.groups:
        if lun in group.luns and snapshot.runs_of(group.name):
            remedy = f"take it offline first: `hvc offline {shlex.quote(group.name)}`"
            raise Failure(Exit.REFUSED, f"{group.name} runs on LUN {lun}", remedy, code="in-use")


async def _save(source: ArrayLun, blocks: int, file: Path, percent: Percent) -> None:
    meter = PercentMeter(blocks, percent)
    with contextlib.closing(LunFile(file)) as copy:
        copy.open(blocks * BLOCK_BYTES)
        async for first, data in source.chunks(range(blocks)):
            copy.write(first * BLOCK_BYTES, data)
            meter.reached(first)
        copy.sync()
    meter.reached(blocks)


async def import_lun(
    observer: Observer, file: Path, lun: LunId | None = None, percent: Percent = no_percent
) -> OperationResult:
    """Copy a LUN's file to a new LUN, which the cluster does not use until it is added.

    Raises Failure if `lun` exists, or if the file is in use, is truncated or has a damaged catalog.
    """
    with open_lun(file) as source:
        source.require_at_rest()
        found = await source.survey(source.blocks)
        first_block, warnings = await _checked_first_block(source, found.kind)
        if lun in luns.sizes(await observer.poll_all()):
            raise Failure(Exit.REFUSED, f"LUN {lun} exists", "choose another number, or none", code="exists")
        lun = await luns.create(observer, source.blocks, lun)
        try:
            await _load(observer, source, lun, first_block, percent)
        except BaseException:
            with contextlib.suppress(Failure):
                await luns.delete_new(observer, lun)
            raise
    text = f"LUN {lun} is a copy of {file}, and {found.describe()}"
    noun = "volume" if found.kind is LunKind.VOLUME else "disk"
    return OperationResult(text, "add it to the cluster", f"hvc add {noun} {lun}", tuple(warnings))


async def _checked_first_block(source: SavedLun, kind: LunKind) -> tuple[bytes, list[str]]:
    """Return the first block of a copy, and the problems of its disks. Raises Failure if the file is unusable."""
    if not source.size or source.size % BLOCK_BYTES:
        text = f"{source.path} is not a whole LUN: it has {source.size} bytes"
        raise Failure(Exit.FAILED, text, "use a file from `hvc lun export`")
    if kind in (LunKind.BLANK, LunKind.WITNESS, LunKind.ROLE, LunKind.OTHER):
        return await source.read(LABEL_LBA, 1), []
    contents = source.contents()
    if problem := source.truncation(contents):
        raise Failure(Exit.FAILED, f"{source.path}: {problem}", "copy it again, or extract its intact disks")
    return label_of_copy(contents.label).encode(), source.problems(contents)


async def _load(observer: Observer, source: SavedLun, lun: LunId, first_block: bytes, percent: Percent) -> None:
    """Fill a new LUN. Until the last write it is neither blank nor labelled, so nothing else takes it."""
    meter = PercentMeter(source.blocks, percent)
    async with session(observer, lun) as path:
        await _do(path, lun, CompareAndWrite(LABEL_LBA, bytes(BLOCK_BYTES), _UNFINISHED))
        async for first, data in source.chunks(range(LABEL_LBA + 1, source.blocks)):
            await _do(path, lun, Write(first, data, fua=False))
            meter.reached(first)
        await _do(path, lun, SynchronizeCache())
        await _do(path, lun, CompareAndWrite(LABEL_LBA, _UNFINISHED, first_block))
    meter.reached(source.blocks)


def _existing_lun(snapshot: Snapshot, disk: str) -> LunId:
    lun = op.lun_of(snapshot.definition, disk)
    if lun is None or lun not in luns.sizes(snapshot):
        raise Failure(Exit.NOT_FOUND, f"the array has no LUN {disk}", "see `hvc get lun`", code="unknown-disk")
    return lun


async def _do(path: ArraySession, lun: LunId, command: Command) -> None:
    result = await path.do(lun, command)
    if result.status is not Status.GOOD:
        text = f"writing to LUN {lun} failed: {result.sense or result.status.value}"
        raise Failure(Exit.REFUSED, text, "see `hvc get lun`, then run the command again")
