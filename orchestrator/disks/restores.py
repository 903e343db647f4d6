"""Restore a VM from exported files, in any lab. The files are validated before the VM is taken offline."""

import asyncio
import contextlib
import shlex
import time
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from model import operations as op
from model.cluster.definition import Role
from model.errors import Exit, Failure
from model.storage import vhd
from model.storage.damage import Damage, describe_damage
from model.storage.disk_format import base_footer
from model.storage.journal import JournalBroken, digest
from model.vms import vm_settings
from model.vms.real_machine import machine_of
from orchestrator.clients.probe import Probe
from orchestrator.images.bootable import plan_boot
from orchestrator.images.vhd_file import OpenVhd
from orchestrator.observe.observer import Observer
from orchestrator.operate.nested.disk_replacement import require_quorum_without
from orchestrator.operate.requests import send
from orchestrator.operate.storage.checkpoints import require_no_checkpoints
from orchestrator.operate.storage.vm_disk import DiskChoice, VmDisk, find_vm, session
from orchestrator.operate.vms.vm import state

from . import imports
from .exports import files_for
from .holds import holding
from .journals import first_record_in, first_record_of, journal_in
from .percent import Percent, no_percent
from .stored_disk import read_footer, stored_tree

FIRST_REPLY_S: Final = 1.0
"""How long to wait for the VM's first reply. If there is none, no downtime is measured."""
LAST_REPLY_S: Final = 15.0
"""How long to wait for a reply once the VM is online. The switch takes at least one heartbeat to find the VM."""


@dataclass(slots=True)
class ObservedDowntime:
    """What a client observed while a VM was offline.

    `seconds`: the downtime, or None if the VM was not serving before or after the operation. `before`: the journal
    length in the VM's last reply before it went offline. `after`: the length in its first reply afterwards, excluding
    the record that it writes when it starts. Each is None if there was no reply.
    """

    seconds: float | None = None
    before: int | None = None
    after: int | None = None


async def restore(
    observer: Observer, vm: str, file: Path, percent: Percent = no_percent
) -> tuple[int, ObservedDowntime]:
    """Replace a VM's disks with `file` and the others of its export, and bring the VM online.

    Returns the disks' size in bytes and the downtime. If a copy fails partway, the VM stays offline.

    Raises Failure if the VM does not exist, has checkpoints or cannot boot from the disk; a file is missing, damaged,
    too large or belongs to another VM; a guest cluster would lose its state; or the array or cluster does not reply.
    """
    group = find_vm(observer, vm)
    images: dict[int, OpenVhd] = {}
    async with contextlib.AsyncExitStack() as stack:
        async with holding(observer, DiskChoice(group.name, group), "backup") as held:
            for disk, source in zip(held.disks, files_for(file, held.disks), strict=True):
                if source != file and not source.exists():
                    text = f"{group.name} also has the disk {disk.path}, but {source} does not exist"
                    raise Failure(Exit.NOT_FOUND, text, "to replace only one disk, use `hvc vhd import`")
                image = await stack.enter_async_context(imports.converted(source))
                imports.fit(disk, image, source)
                await imports.require_room(observer, disk, image)
                images[disk.definition.id] = image
            await _require_same_drives(observer, held.disks, images, file)
            await _require_bootable(observer, group, images[held.disks[0].definition.id], file)
            await require_no_checkpoints(observer, group.name)
            await require_quorum_without(observer, group.name)
        return await _replace(observer, group, images, file, percent)


async def _replace(
    observer: Observer, group: Role, images: dict[int, OpenVhd], file: Path, percent: Percent
) -> tuple[int, ObservedDowntime]:
    begun = False
    size = 0

    def report(done: int) -> None:
        nonlocal begun
        begun = True
        percent(done)

    async with _offline(observer, group.name, lambda: not begun) as downtime:
        try:
            async with holding(observer, DiskChoice(group.name, group), "import") as held:
                if {disk.definition.id for disk in held.disks} != images.keys():
                    raise Failure(Exit.REFUSED, f"the disks of {group.name} have just changed", "see `hvc get vhd`")
                for disk in held.disks:
                    size += await imports.overwrite(observer, disk, held.hold, images[disk.definition.id], report)
        except (Failure, asyncio.CancelledError) as error:
            if not begun:
                raise
            why = error.text if isinstance(error, Failure) else "interrupted"
            text = f"{why}; the disk of {group.name} may be incomplete, so the VM was not started"
            raise Failure(
                Exit.FAILED, text, f"restore it again: `hvc vm restore {shlex.join([group.name, str(file)])}`"
            ) from None
    return size, downtime


async def _require_same_drives(
    observer: Observer, disks: tuple[VmDisk, ...], images: dict[int, OpenVhd], file: Path
) -> None:
    """Raise Failure if a file is a copy of another of the VM's disks than the one that it would overwrite."""
    unique_ids = {}
    for disk in disks:
        async with session(observer, disk.lun) as path:
            tree = await stored_tree(path, disk)
            footer = vhd.read_footer(base_footer(disk.blank) if tree is None else await read_footer(path, tree))
        if footer is not None:  # a damaged disk is what a restore repairs
            unique_ids[disk] = footer.unique_id
    for disk, source in zip(disks, files_for(file, disks), strict=True):
        copied = images[disk.definition.id].footer.unique_id
        originals = [other for other, unique_id in unique_ids.items() if unique_id == copied]
        if originals and disk not in originals:
            text = f"{source} is a copy of {originals[0].path}, but would overwrite {disk.path}"
            remedy = "attach the disks as they were at the export, or replace each with `hvc vhd import`"
            raise Failure(Exit.REFUSED, text, remedy)


async def _require_bootable(observer: Observer, vm: Role, image: OpenVhd, file: Path) -> None:
    """Raise Failure unless a VM can boot from `image`."""
    if vm.vm.is_real:
        plan_boot(file, machine_of(vm).setup, vm_settings.value(vm, "Generation"))
        return
    name = shlex.quote(vm.name)
    remedy = f"use a file written by `hvc vhd export {name} FILE`"
    if (problem := _start_problem(image)) is not None:
        raise Failure(Exit.REFUSED, f"{vm.name} cannot boot from {file}: {problem}", remedy)
    if (other := await _other_source(observer, vm, image)) is not None:
        load = f"hvc vhd import {name} {shlex.quote(str(file))}"
        remedy += f"; or replace its first disk anyway with `hvc offline {name}`, `{load}` and `hvc online {name}`"
        raise Failure(Exit.REFUSED, f"{vm.name} cannot boot from {file}: it is the disk of {other}", remedy)


async def _other_source(observer: Observer, vm: Role, image: OpenVhd) -> str | None:
    """Return the VM from which `image` was copied, or None if it counts as a backup of `vm`. Raises Failure."""
    copied = first_record_in(image)
    own = await first_record_of(observer, vm)
    if copied is None or copied == own:
        return None
    for other in observer.driver.definition.groups:
        if not (other.resources or other.vm.is_real) and await first_record_of(observer, other) == copied:
            return other.name
    # The original is damaged, removed or in another lab, so only a name can show that this VM takes its place.
    if own is None or copied.vm in (own.vm, digest(vm.name)):
        return None
    return "a VM that was created under another name"


def _start_problem(image: OpenVhd) -> str | None:
    """Return why no VM could boot from `image`, or None."""
    found = journal_in(image)
    if isinstance(found, JournalBroken):
        return found.reason
    if not found.tail.sequence and any(image.extents()):
        return "it holds data, but no journal, so it may be a data disk"
    return describe_damage(found.tail.damage) if found.tail.damage & Damage.SYSTEM else None


@contextlib.asynccontextmanager
async def _offline(observer: Observer, vm: str, intact: Callable[[], bool]) -> AsyncIterator[ObservedDowntime]:
    """Keep a VM offline for the duration of the block, and then bring it online. Raises Failure.

    If the block raises, a VM that was online is brought back online only if `intact()` returns True.
    """
    wanted = (await state(observer, vm)).desired_online
    downtime = ObservedDowntime()
    addresses = (await observer.driver.addresses()).vms
    async with Probe({name: there for name, there in addresses.items() if name == vm}, write=False) as client:
        stats = client.stats.get(vm)
        served = stats is not None and wanted and await client.until_acknowledged(vm, 0.0, FIRST_REPLY_S)
        leaving = asyncio.create_task(
            send(observer, op.Offline(vm, "group")) if wanted else asyncio.sleep(0), name="offline"
        )
        try:
            await asyncio.shield(leaving)
            if stats is not None and served:
                downtime.before = stats.sequence
            yield downtime
        except BaseException:
            await asyncio.wait((leaving,))  # otherwise the VM could go offline after we bring it online
            if wanted and intact():
                await send(observer, op.Online(vm, "group"))
            raise
        await send(observer, op.Online(vm, "group"))
        if stats is not None and await client.until_acknowledged(vm, time.monotonic(), LAST_REPLY_S):
            downtime.after = stats.sequence - 1
            downtime.seconds = stats.longest.seconds if served and stats.longest is not None else None
