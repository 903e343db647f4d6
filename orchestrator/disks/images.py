"""Write the image of a real VM to its disk before the VM first starts, with the fenced import of `imports`."""

import asyncio
import contextlib
import shlex
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple, cast

from model import operations as op
from model.cluster.definition import Role
from model.cluster.identity import find_vhd, vhd_path
from model.cluster.missing_files import missing_files
from model.cluster.policy import Priority
from model.cluster.vocabulary import BLOCK_BYTES, INITIAL_ID, OWN_LUN_OVERHEAD
from model.errors import Exit, Failure
from model.formats.wording import listed
from model.lab.lab import Lab
from model.storage import vhd
from model.values import replace
from model.vms import real_settings, vm_settings
from model.vms.real_machine import new_dvd_disk
from model.vms.vm_settings import DISK, DVD, DVD_PATH
from orchestrator.driver.compose import Compose
from orchestrator.driver.driver import describe_address
from orchestrator.images.bootable import iso_blocks, plan_boot
from orchestrator.images.disk_sizes import disk_blocks
from orchestrator.observe.observer import Observer
from orchestrator.operate.done import OperationResult, Progress, no_progress
from orchestrator.operate.operations import perform
from orchestrator.operate.requests import send
from orchestrator.operate.storage.vm_disk import VmDisk, choose_disks, find_vm, locate_disks, session
from orchestrator.operate.vms.new_real_vm import prepare_machine, require_free_host_name
from orchestrator.waiting import together
from runtime.process import qemu

from . import imports
from .stored_disk import read_footer, stored_tree

FORMED_S: Final = 120.0
"""The default time for a cluster to form."""
OPENED_S: Final = 10.0
"""The time for the switch to open the ports of a VM that has come online."""
POLL_S: Final = 0.05


class _Target(NamedTuple):
    """A VM's first disk or, with `dvd_path`, the disk in its DVD drive."""

    vm: str
    dvd_path: str = ""
    is_dynamic: bool = False


async def install(observer: Observer, lab: Lab, progress: Progress = no_progress, formed_s: float = FORMED_S) -> None:
    """Write the images of a starting lab's real VMs, and request that the VMs start. Raises Failure.

    A VM that has ever been online is left alone, and so is a disk that holds a complete import. An import that an
    earlier start did not finish is repeated.
    """
    files = {vm.name: {DISK: vm.image, DVD: vm.iso_image} for vm in lab.real_vms}
    if not files:
        return
    snapshot = await observer.until(lambda now: now.is_settled or now.is_wiped, "the cluster to form", formed_s)
    targets: dict[Path, list[_Target]] = {}
    starting = []
    for group in snapshot.definition.groups:
        row = snapshot.group(group.name)
        if group.name not in files or group.id != INITIAL_ID or row is None or missing_files(group):
            continue
        if row.served or group.vm.image != getattr(files[group.name][DISK], "name", ""):
            continue
        await _end_earlier_import(observer, group.name)
        for disk in await locate_disks(observer, await choose_disks(observer, group.name)):
            file = files[group.name].get(disk.definition.drive)
            if file is not None and not await _is_written(observer, disk):
                if row.desired_online:
                    await send(observer, op.Offline(group.name))
                dvd_path = disk.path if disk.definition.drive == DVD else ""
                targets.setdefault(file, []).append(_Target(group.name, dvd_path, disk.definition.dynamic))
        if group.policy.priority is not Priority.NO_AUTO_START:
            starting.append(group.name)
    for file, disks in targets.items():
        await _write(observer, file, disks, progress)
    for vm in starting:  # last, because a booting guest would take the processors from the copying
        await perform(observer, op.Online(vm), wait_s=0)


async def _end_earlier_import(observer: Observer, vm: str) -> None:
    """End the holds of an `hvc up` that was interrupted while it copied an image."""
    if any(hold.vm == vm for hold in observer.driver.known_layout.layout.holds):
        await send(observer, op.ReleaseDisk(vm))


async def copy(observer: Observer, vm: str, file: Path, dvd_path: str, progress: Progress) -> None:
    """Write an image to a VM's empty first disk, or an ISO to the disk at `dvd_path`. Raises Failure."""
    await observer.poll_all()
    await _end_earlier_import(observer, vm)
    await _write(observer, file, [_Target(vm, dvd_path)], progress)


async def add_vm(
    observer: Observer, operation: op.AddVm, file: Path, progress: Progress, *, sized: bool, iso: Path | None = None
) -> OperationResult:
    """Create a real VM from the image `file`, with a copy of `iso` in its DVD drive.

    Unless `sized` is set, the disk has the size of the image.
    Raises Failure. If a file cannot be written, the VM is removed again.
    """
    name = operation.name
    await prepare_machine(observer, name, op.blocks_of(operation.memory) * BLOCK_BYTES >> 20)
    settings = vm_settings.parsed(operation.settings)
    generation = cast("int | None", settings.get("Generation"))
    plan = await asyncio.to_thread(plan_boot, file, real_settings.parsed_setup(operation.setup), generation, iso)
    if plan.generation == 2 and not isinstance(observer.driver, Compose):
        qemu.uefi_files()
    operation = replace(
        operation,
        settings={"Generation": plan.generation, **operation.settings},
        setup={**operation.setup, "uefi_loader": plan.setup.uefi_loader},
    )
    blocks = disk_blocks(file, plan.size, op.blocks_of(operation.size) * BLOCK_BYTES if sized else None)
    cluster = (await observer.poll()).definition
    await require_free_host_name(observer, name)
    if find_vhd(cluster, operation.storage) is not None:
        raise Failure(Exit.REFUSED, f"the image would overwrite {operation.storage}", "choose another file name")
    wanted = op.lun_wanted(operation, cluster)
    if wanted is not None and (wanted[0] is None or cluster.volume_on(wanted[0]) is None):
        blocks += OWN_LUN_OVERHEAD  # the size is that of the whole LUN
    created = await perform(observer, replace(operation, size=op.size_of(blocks), start=False))
    try:
        if iso is not None:
            await _insert(observer, find_vm(observer, name), iso, progress)
        await _write(observer, file, [_Target(name)], progress)
    except BaseException:
        with contextlib.suppress(Failure):
            await perform(observer, op.RemoveVm(name))
        raise
    if not operation.start:
        return created
    await perform(observer, op.Online(name))
    address = describe_address(None, await _opened_ports(observer, name, len(set(operation.ports))))
    text = f"{created.text}; it is online at {address}" if address else f"{created.text}; it is online"
    return OperationResult(text, "see its console", f"hvc connect {shlex.quote(name)}")


async def _insert(observer: Observer, vm: Role, iso: Path, progress: Progress) -> None:
    """Copy an ISO to a new virtual disk in the DVD drive of a VM that is off."""
    cluster = observer.driver.definition
    path = vhd_path(cluster, new_dvd_disk(vm, cluster.volumes))
    whole_mib = -(-iso_blocks(iso) * BLOCK_BYTES >> 20)
    await perform(observer, op.AddVhd(path, f"{whole_mib} MiB"))
    if DVD in vm_settings.devices(vm):
        await perform(observer, op.SetVm(vm.name, {DVD_PATH: path}))
    else:
        await perform(observer, op.AddDevice(vm.name, "DvdDrive", {"Path": path}))
    await _write(observer, iso, [_Target(vm.name, path)], progress)


async def _opened_ports(observer: Observer, vm: str, count: int) -> dict[str, str]:
    """Return the addresses of a new VM's `count` ports. Some are missing if the switch is down."""
    deadline = time.monotonic() + OPENED_S
    while True:
        opened = (await observer.driver.addresses()).as_published().ports_of(vm)
        if len(opened) >= count or time.monotonic() > deadline:
            return opened
        await asyncio.sleep(POLL_S)


async def _is_written(observer: Observer, disk: VmDisk) -> bool:
    """Return True if an import has written a disk up to the footer, which comes last."""
    async with session(observer, disk.lun) as path:
        tree = await stored_tree(path, disk)
        return tree is not None and tree.restored and vhd.read_footer(await read_footer(path, tree)) is not None


async def _write(observer: Observer, file: Path, targets: Sequence[_Target], progress: Progress) -> None:
    """Convert an image once, and write it to each target."""
    # A dynamic disk must see the space that the previous copy has taken, and a VM allows one import at a time.
    in_turn = [target for target in targets if target.is_dynamic or target.dvd_path]
    at_once = [target.vm for target in targets if target not in in_turn]
    progress(f"converting {file.name}")
    async with imports.converted(file) as image:
        if at_once:
            progress(f"copying {file.name} to the disk of {listed(at_once)}")
            await together(imports.load_converted(observer, vm, file, image) for vm in at_once)
        for target in in_turn:
            progress(f"copying {file.name} to the {'DVD' if target.dvd_path else 'disk'} of {target.vm}")
            await imports.load_converted(observer, target.dvd_path or target.vm, file, image)
