"""Export the disks of a VM or of a checkpoint to files, in the format that their names say.

A running VM is read from a temporary checkpoint, so the files are what a power cut at one moment would have left. Only
allocated blocks are copied. An export that fails or is interrupted leaves no file.
"""

import asyncio
import contextlib
import os
import secrets
import shutil
from collections.abc import AsyncIterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

from model import operations as op
from model.cluster.vocabulary import BLOCK_BYTES, GroupState
from model.errors import Exit, Failure
from model.storage import vhd
from model.storage.layers import NO_CHECKPOINT
from orchestrator.images import programs
from orchestrator.images.formats import TO_FIXED, TO_RAW, detect, output_options
from orchestrator.images.vhd_file import new
from orchestrator.observe.observer import Observer
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.requests import send
from orchestrator.operate.storage.checkpoints import lookup
from orchestrator.operate.storage.vm_disk import DiskChoice, VmDisk, choose_disks
from orchestrator.operate.vms.vm import is_off, state
from orchestrator.waiting import waiting_for
from runtime.process.lun_file import LOCK_FILE

from .holds import confirm, holding
from .percent import Percent, PercentMeter, no_percent
from .stored_disk import DiskReader, reading

MIB: Final = 1 << 20
MERGE_TIMEOUT_S: Final = 300.0


@dataclass(frozen=True, slots=True)
class ExportedDisk:
    """A file that an export has written, and the size in bytes of the disk in it."""

    file: Path
    size: int


@contextlib.asynccontextmanager
async def unchanging(
    observer: Observer, choice: DiskChoice, checkpoint: str | None = None
) -> AsyncIterator[dict[VmDisk, DiskReader]]:
    """Yield a reader for each chosen disk. All have the data of one moment, even if the VM runs. Raises Failure.

    `checkpoint` is a checkpoint's name, "" for the latest, or None for the current data. Disks that were attached
    after that checkpoint are left out.
    """
    if choice.vm is None:  # the removal of its VM may have started a merge, during which the disk cannot be held
        await observer.until(partial(_is_merged, choice), f"the merge of {choice.name}", MERGE_TIMEOUT_S)
    vm = None if choice.vm is None else await state(observer, choice.name)
    stays_off = checkpoint is None and (vm is None or is_off(vm))
    # A failed VM can take no checkpoint, and its restart policy may start it at any time.
    failed = vm if checkpoint is None and vm and vm.desired_online and vm.state is GroupState.FAILED else None
    async with contextlib.AsyncExitStack() as stack:
        held = await stack.enter_async_context(holding(observer, choice, "export" if stays_off else "backup"))
        disks = held.disks
        pin = NO_CHECKPOINT
        if checkpoint is None and not stays_off and failed is None:
            checkpoint = f"Export {held.hold.token}"
            await send(observer, op.TakeCheckpoint(choice.name, checkpoint, holder=held.hold.holder))
        if checkpoint is not None:
            found = await lookup(observer, choice.name, checkpoint)
            pin = found.id
            disks = tuple(disk for disk in disks if disk.definition.id in found.disks) or disks
        yield {disk: await stack.enter_async_context(reading(observer, disk, pin)) for disk in disks}
        if failed is not None:
            snapshot, _, _ = await confirm(observer, choice.name, held.hold.holder)
            now = snapshot.group(choice.name)
            if now is None or now.fencing_token != failed.fencing_token:
                text = f"{choice.name} was restarted during the export"
                raise Failure(Exit.REFUSED, text, "take it offline, or wait until it runs, and export it again")


def _is_merged(choice: DiskChoice, snapshot: Snapshot) -> bool:
    return not any(view.merging for view in snapshot.vhds().values() if view.id == choice.only)


def files_for(file: Path, disks: tuple[VmDisk, ...]) -> list[Path]:
    """Return `file` for the first disk, and a name beside it for each other, such as D1-HardDrive1.vhd."""
    return [file, *(file.with_stem(f"{file.stem}-{disk.definition.drive or 'Firmware'}") for disk in disks[1:])]


async def export(
    observer: Observer,
    source: str,
    file: Path,
    percent: Percent = no_percent,
    *,
    checkpoint: str | None = None,
    force: bool = False,
) -> list[ExportedDisk]:
    """Export all disks of the VM `source`, or the disk with that path, to the files that `files_for` names.

    `checkpoint` is as for `unchanging`, and `force` overwrites existing files. Each disk is padded to a whole MiB, as
    cloud providers require. Raises Failure if the VM, disk or checkpoint does not exist, a file cannot be created, or
    the array or cluster does not reply.
    """
    choice = await choose_disks(observer, source)
    options = output_options(file)
    _require_writer(file)
    require_free([file], force=force)
    if options == TO_FIXED and choice.vm is not None and checkpoint is None:
        # Refuse before the temporary checkpoint, for which a disk this large may have no room.
        for disk in choice.vm.disks:
            if choice.only in (None, disk.id):
                _require_vhd_size(f"a disk of {choice.name}", (disk.blocks - 1) * BLOCK_BYTES)  # without the footer
    with contextlib.ExitStack() as stack:
        parts = [_new_part(stack, file)]
        async with unchanging(observer, choice, checkpoint) as readers:
            files = files_for(file, tuple(readers))
            require_free(files, force=force)
            parts += [_new_part(stack, other) for other in files[1:]]
            sizes = await _copy(list(readers.values()), parts, files, percent)
        parts = [await _convert(stack, part, file) for part in parts]
        require_free(files, force=force)  # check again, because the copy can take minutes
        for part, target in zip(parts, files, strict=True):
            part.replace(target)
    return list(map(ExportedDisk, files, sizes, strict=True))


async def export_drives(observer: Observer, choice: DiskChoice, files: dict[str, Path], percent: Percent) -> None:
    """Export the disks in a VM's drives, all of one moment. `files` has a new file for each drive. Raises Failure."""
    for file in files.values():
        _require_writer(file)
    with contextlib.ExitStack() as stack:
        async with unchanging(observer, choice) as all_readers:
            readers = {disk: reader for disk, reader in all_readers.items() if disk.definition.drive in files}
            if len(readers) < len(files):
                raise Failure(Exit.REFUSED, f"the disks of {choice.name} have just changed", "export it again")
            targets = [files[disk.definition.drive] for disk in readers]
            parts = [_new_part(stack, target) for target in targets]
            await _copy(list(readers.values()), parts, targets, percent)
        for part, target in zip(parts, targets, strict=True):
            (await _convert(stack, part, target)).replace(target)


async def export_one(reader: DiskReader, file: Path, percent: Percent, *, force: bool) -> ExportedDisk:
    """Write a disk that is open and does not change to a file, as `export` does. Raises Failure."""
    _require_writer(file)
    require_free([file], force=force)
    with contextlib.ExitStack() as stack:
        part = _new_part(stack, file)
        (size,) = await _copy([reader], [part], [file], percent)
        part = await _convert(stack, part, file)
        require_free([file], force=force)
        part.replace(file)
    return ExportedDisk(file, size)


def _needs_conversion(file: Path) -> bool:
    return output_options(file) not in (TO_FIXED, TO_RAW)


def _require_writer(file: Path) -> None:
    if _needs_conversion(file) and shutil.which("qemu-img") is None:
        raise Failure(Exit.REFUSED, f"writing {file} needs qemu-img", "install qemu-utils, or export to a .vhd file")


def _require_vhd_size(title: str, size: int) -> None:
    if size > vhd.MAX_VHD_BYTES:
        raise Failure(Exit.REFUSED, f"{title} is too large for a VHD file", "export it to a .vhdx file")


def require_free(files: list[Path], *, force: bool) -> None:
    """Raise Failure REFUSED if one of the files exists, unless `force` is set and it is not an array's."""
    for file in files:
        if file.match("lun-*.blocks*") and file.with_name(LOCK_FILE).exists():
            raise Failure(Exit.REFUSED, f"{file} is the name of a LUN of a lab's array", "choose another folder")
        if file.exists() and not force:
            raise Failure(Exit.REFUSED, f"{file} already exists", "choose another name, or overwrite it with --force")


def _new_part(stack: contextlib.ExitStack, file: Path) -> Path:
    """Create an empty file beside `file`, which `stack` deletes unless it was renamed."""
    part = file.with_name(f"{file.name}.{secrets.token_hex(4)}.part")
    with new(part):
        stack.callback(part.unlink, missing_ok=True)
    return part


async def _copy(readers: list[DiskReader], parts: list[Path], files: list[Path], percent: Percent) -> list[int]:
    """Write each disk to its part, as a fixed VHD if its file is one, or else raw. Return the disks' sizes in bytes."""
    meter = PercentMeter(sum(reader.tree.blocks for reader in readers), percent)
    sizes = []
    done = 0
    for reader, part, file in zip(readers, parts, files, strict=True):
        as_vhd = output_options(file) == TO_FIXED
        size = -(-reader.tree.blocks * BLOCK_BYTES // MIB) * MIB
        if as_vhd:
            _require_vhd_size(f"the disk for {file}", size)
        try:
            with part.open("wb") as opened:
                opened.truncate(size)
                async for lba, data in reader.chunks():
                    opened.seek(lba * BLOCK_BYTES)
                    opened.write(data)
                    meter.reached(done + lba)
                if as_vhd:
                    opened.seek(size)
                    opened.write(vhd.make_footer(size // BLOCK_BYTES, reader.footer.unique_id, reader.footer.created_s))
                opened.flush()
                os.fsync(opened.fileno())
        except OSError as error:
            raise Failure(Exit.REFUSED, f"{part} cannot be written: {error.strerror}", "use another folder") from None
        done += reader.tree.blocks
        meter.reached(done)
        sizes.append(size)
    return sizes


async def _convert(stack: contextlib.ExitStack, raw: Path, file: Path) -> Path:
    """Return a part with the disk that `_copy` wrote to `raw`, in the format of `file`."""
    if not _needs_conversion(file):
        _require_recognizable(raw, file)
        return raw
    part = _new_part(stack, file)
    command = ("qemu-img", "convert", "-t", "writeback", "-f", "raw", *output_options(file))
    with waiting_for(f"qemu-img to write {file}"):
        await asyncio.to_thread(programs.run, f"write {file}", *command, raw.absolute(), part.absolute())
    return part


def _require_recognizable(part: Path, file: Path) -> None:
    """Raise Failure if a raw disk would be read back as another format, because of what its guest has written."""
    with part.open("rb") as opened:
        found = detect(opened, file.suffix)
    if output_options(file) == TO_RAW and found.name != "raw":
        text = f"the disk's data looks like a {found.name} image, so {file} would be mistaken for one"
        raise Failure(Exit.REFUSED, text, "end the name with .raw or .vhd")
