"""The files of the shared volumes and of the VMs. A PowerShell session creates them in its drives from this list."""

import contextlib
import hashlib
import ntpath
import os
import struct
import tempfile
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Iterator
from typing import IO, Final
from uuid import UUID

from model.cluster import identity
from model.cluster.definition import FIRST_DRIVE, Role
from model.cluster.missing_files import missing_files
from model.cluster.vocabulary import BLOCK_BYTES, GroupState
from model.errors import Exit, Failure
from model.status.unregistered import unregistered_vms
from model.status.view import GroupView
from model.storage.signatures import is_translated
from model.values import replace
from model.vms import configuration, registration, vm_settings
from orchestrator.disks import exports, imports
from orchestrator.disks.holds import holding
from orchestrator.disks.local_disks import reading_by_path
from orchestrator.disks.percent import no_percent
from orchestrator.disks.stored_disk import DiskReader
from orchestrator.images.vhd_file import as_fixed_vhd
from orchestrator.observe.documents.disk_tables import ListedVhd, listed_vhds
from orchestrator.observe.observer import Observer
from orchestrator.observe.tables import inventory
from orchestrator.operate.procedures.register_vm import access_of_vm, free_name, register
from orchestrator.operate.storage.vm_disk import choose_disks
from orchestrator.trust import TrustRequest, require

from .file_systems import file_systems
from .view import Object, WindowsView

MAX_EXTENT_BYTES: Final = 1 << 20
EXTENT: Final = struct.Struct("<qi")
"""What precedes the bytes of an extent: its offset on the disk, and its length. A length of 0 ends a disk."""
_SIZE: Final = struct.Struct("<q")
_DETACHED: Final[Object] = {"VMName": None, "VMId": None, "ComputerName": None, "InUse": False, "Checkpoints": 0}


def _files(view: WindowsView) -> list[Object]:
    view.require_database()
    found: list[Object] = [
        {
            "kind": "volume",
            "Path": identity.disk_path(view.definition, volume.lun),
            "Id": identity.volume_guid(view.definition, volume.lun),
            "ComputerName": None,
            "InUse": True,
            "FreeSpace": (inventory.disk_space(view.snapshot, volume.lun) or (0, 0))[1],
        }
        for volume in view.definition.volumes
    ]
    disks: dict[str, list[ListedVhd]] = defaultdict(list)
    for listed in listed_vhds(view.snapshot):
        disks["" if listed.vm is None else listed.vm.name].append(listed)
    for row in view.snapshot.groups:
        vm = view.groups.get(row.name)
        if vm is not None and not vm.resources:
            owner = {
                "VMName": vm.name,
                "VMId": view.group_guid("vm", vm.name),
                "ComputerName": view.snapshot.node_name(row.owner) if row.owner else None,
                "InUse": row.state not in (GroupState.OFFLINE, GroupState.FAILED),
                "Checkpoints": len(row.checkpoints),
            }
            found += [owner | file for file in _files_of(view, vm, row, disks[vm.name])]
    for listed in disks[""]:
        if listed.path.lower().endswith((".vhd", ".vhdx")):  # the others are the hidden disks of unregistered VMs
            found.append(_DETACHED | _disk(view, listed))
    return [*found, *_unregistered_configurations(view)]


def _unregistered_configurations(view: WindowsView) -> Iterator[Object]:
    """Yield a file on cluster storage for each unregistered VM, with the arguments for `register-vm`."""
    cluster = view.definition
    for found in unregistered_vms(cluster):
        try:
            vm = registration.checked(cluster, found)
        except Failure:  # the status still names the VM, and `register-vm` says what is wrong
            continue
        if not identity.is_on_cluster_storage(vm_settings.value(vm, "Path")):  # a catalog does not name the host
            vm = vm_settings.without_values(vm, ["Path"])
        arguments = {"first_disk": found.path, "free_name": free_name(cluster, vm.name)}
        yield _configuration(view, vm, (), saved=False) | _DETACHED | arguments


def _configuration(view: WindowsView, vm: Role, checkpoints: tuple[str, ...], *, saved: bool) -> Object:
    cluster = view.definition
    folder = vm_settings.value(vm, "Path") or vm_settings.default_folder(cluster, vm)
    # Viewers may read this collection.
    contents = configuration.configuration_of(cluster, vm, checkpoints, saved=saved, with_secrets=False)
    return {
        "kind": "configuration",
        "Path": ntpath.join(folder, configuration.CONFIGURATION_FOLDER, configuration.file_name(cluster, vm)),
        "Id": contents.id,
        "text": contents.encode().decode(),
        "InUse": True,
        "Volume": identity.disk_path(cluster, vm.disk.lun),
    }


def _files_of(view: WindowsView, vm: Role, row: GroupView, disks: list[ListedVhd]) -> Iterator[Object]:
    cluster = view.definition
    parts = vm_settings.values(cluster, vm)
    names = tuple(checkpoint.name for checkpoint in row.checkpoints if not checkpoint.holder)
    yield _configuration(view, vm, names, saved=row.saved)
    stored = {listed.disk.drive: listed for listed in disks}
    for device in vm_settings.devices(vm, vm_settings.HARD_DRIVE):
        drive = {name: parts[device][name] for name in ("Path", "ControllerType")}
        if (listed := stored.get(device)) is not None:
            checkpoints = [checkpoint for checkpoint in row.checkpoints if listed.disk.id in checkpoint.disks]
            ids = [view.group_guid("checkpoint", vm.name, checkpoint.id) for checkpoint in checkpoints]
            yield {**drive, **_disk(view, listed), "device": device, "CheckpointIds": ids}
        elif drive["Path"]:
            yield {"kind": "attached", **drive, "missing": device in missing_files(vm)}


def _disk(view: WindowsView, listed: ListedVhd) -> Object:
    if listed.size is None:
        text = f"the array did not report the size of LUN {listed.disk.lun}"
        raise Failure(Exit.UNREACHABLE, text, "see `hvc status`")
    return {
        "kind": "disk",
        "Path": listed.path,
        "Id": view.guid("vhd", listed.disk.id),
        "Size": listed.size,
        "FileSize": listed.file_size,
        "IsFixed": not listed.is_dynamic,
        "external": listed.disk.is_external,
        "fills_lun": listed.disk.extent is None,
    }


def _with_id(view: WindowsView, guid: str) -> ListedVhd:
    for listed in listed_vhds(view.snapshot):
        if view.guid("vhd", listed.disk.id) == guid.lower():
            return listed
    raise Failure(Exit.NOT_FOUND, f"there is no virtual disk with the id {guid}", "see the collection `files`")


async def read_disks(view: WindowsView, guids: list[str], checkpoint: str | None) -> Iterator[bytes]:
    """Return the written extents of disks of one VM, all of one moment or of a checkpoint. Raises Failure.

    They pass through a file, so that a lost hold is an error and not a short reply.
    """
    wanted = [_with_id(view, guid) for guid in dict.fromkeys(guids)]
    choice = await choose_disks(view.lab.observer, wanted[0].path)
    if choice.vm is not None:
        choice = replace(choice, only=None)
    with contextlib.ExitStack() as stack:
        spool = stack.enter_context(tempfile.TemporaryFile())
        async with exports.unchanging(view.lab.observer, choice, checkpoint) as readers:
            by_id = {disk.definition.id: reader for disk, reader in readers.items()}
            for listed in wanted:
                if listed.disk.id not in by_id:
                    raise Failure(Exit.REFUSED, f"{listed.path} is not part of {checkpoint or choice.name}")
                await _write_extents(by_id[listed.disk.id], spool)
        stack.pop_all()
    return _contents(spool)


async def read_local_disk(observer: Observer, path: str) -> Iterator[bytes]:
    """Return the size and the written extents of the disk with a UNC path, without the cluster. Raises Failure."""
    with contextlib.ExitStack() as stack:
        spool = stack.enter_context(tempfile.TemporaryFile())
        async with reading_by_path(observer, path) as reader:
            spool.write(_SIZE.pack(reader.tree.blocks * BLOCK_BYTES))
            await _write_extents(reader, spool)
        stack.pop_all()
    return _contents(spool)


async def _write_extents(reader: DiskReader, spool: IO[bytes]) -> None:
    async for lba, data in reader.chunks():
        spool.write(EXTENT.pack(lba * BLOCK_BYTES, len(data)) + data)
    spool.write(EXTENT.pack(0, 0))


def _contents(spool: IO[bytes]) -> Iterator[bytes]:
    with spool:
        spool.seek(0)
        while data := spool.read(MAX_EXTENT_BYTES):
            yield data


async def write_disk(view: WindowsView, guid: str, extents: AsyncIterator[bytes]) -> None:
    """Replace the contents of a disk that is detached, or whose VM is off, with these extents. Raises Failure."""
    observer = view.lab.observer
    choice = await choose_disks(observer, _with_id(view, guid).path)
    async with holding(observer, choice, "import") as held:
        disk = held.disks[0]
        with tempfile.TemporaryFile(buffering=0) as file:
            blocks = await _unpack(extents, file.fileno(), disk.blank.blocks)
            image = as_fixed_vhd(file.fileno(), blocks, UUID(guid).bytes)
            await imports.overwrite(observer, disk, held.hold, image, no_percent)


async def import_vm(view: WindowsView, contents: bytes, source: str, *, trust: bool) -> str:
    """Register a VM on the host from a configuration whose disks exist, and return its name. Raises Failure."""
    vm = configuration.decode(contents, source)
    if not _boots_known_image(view, vm):
        request = TrustRequest(source, hashlib.sha256(contents).hexdigest(), tuple(access_of_vm(vm)))
        require(request, consent=trust, how="set $env:HVC_TRUST = 1 (in the API: trust=true)")
    name = free_name(view.definition, vm.name)
    await register(view.lab.observer, replace(vm, name=name), view.host.name)
    return name


def _boots_known_image(view: WindowsView, vm: configuration.VmConfiguration) -> bool:
    """Return True if the first disk is one that a real VM of this lab has left. Any new VM on it starts QEMU."""
    path = vm.disks.get(FIRST_DRIVE)
    found = identity.find_vhd(view.definition, path) if path else None
    return found is not None and bool(found[1].image) and not is_translated(found[1].id)


async def _unpack(extents: AsyncIterator[bytes], descriptor: int, max_blocks: int) -> int:
    """Write each extent at its offset in a file. Return the number of blocks up to the last one, at least 1."""
    pending = bytearray()
    end = BLOCK_BYTES
    async for received in extents:
        pending += received
        while len(pending) >= EXTENT.size:
            offset, length = EXTENT.unpack_from(pending)
            if not 0 <= length <= MAX_EXTENT_BYTES or not 0 <= offset <= max_blocks * BLOCK_BYTES - length:
                raise Failure(Exit.USAGE, f"the extent at byte {offset} is longer than 1 MiB or not within the disk")
            if len(pending) < EXTENT.size + length:
                break
            os.pwrite(descriptor, pending[EXTENT.size : EXTENT.size + length], offset)
            del pending[: EXTENT.size + length]
            end = max(end, offset + length)
    if pending:
        raise Failure(Exit.USAGE, "the last extent is incomplete")
    return -(-end // BLOCK_BYTES)


COLLECTIONS: Final[dict[str, Callable[[WindowsView], list[Object]]]] = {"files": _files, "file-systems": file_systems}
