"""Export a whole VM to a folder, and import it from one. Export-VM and Import-VM use the same layout."""

import contextlib
import ntpath
import shlex
import shutil
from pathlib import Path

from model import operations as op
from model.cluster import identity
from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import BLOCK_BYTES
from model.errors import Exit, Failure, find
from model.values import replace
from model.vms import configuration
from model.vms.configuration import CONFIGURATION_FOLDER, DISK_FOLDER, VmConfiguration
from model.vms.registration import OTHER_NAME_REMEDY
from orchestrator.observe.observer import Observer
from orchestrator.operate.done import OperationResult
from orchestrator.operate.operations import perform
from orchestrator.operate.procedures.register_vm import access_of_vm, free_name, register
from orchestrator.operate.storage import layout
from orchestrator.operate.storage.vm_disk import DiskChoice, choose_disks, find_vm
from orchestrator.operate.vms.vm import state
from orchestrator.trust import HostAccess, TrustRequest, remember, request_of, require
from runtime.process import durable_files

from . import exports, imports
from .holds import holding
from .percent import Percent, no_percent


async def export_vm(observer: Observer, name: str, parent: Path, percent: Percent = no_percent) -> OperationResult:
    """Write a VM's configuration and disks to a new folder in `parent`. Raises Failure, and then leaves no folder."""
    cluster = (await observer.poll()).definition
    role = find_vm(observer, name)
    group = await state(observer, role.name)
    checkpoints = tuple(checkpoint.name for checkpoint in group.checkpoints if not checkpoint.holder)
    vm = configuration.configuration_of(cluster, role, checkpoints, saved=group.saved, with_secrets=True)
    folder = parent / role.name
    files = {drive: folder / DISK_FOLDER / ntpath.basename(path) for drive, path in vm.disks.items()}
    if len({file.name.lower() for file in files.values()}) < len(files):
        raise Failure(Exit.REFUSED, f"two disks of {vm.name} have the same file name", "rename one with `hvc vhd move`")
    if outside := files.keys() - {disk.drive for disk in role.disks}:
        text = f"{vm.disks[min(outside)]} is a file that only PowerShell sessions have"
        raise Failure(Exit.REFUSED, text, "use Export-VM in `hvc pwsh`")
    vm = vm.with_disks({drive: file.name for drive, file in files.items()})
    try:
        with contextlib.ExitStack() as undo:
            folder.mkdir(parents=True)
            undo.callback(shutil.rmtree, folder, ignore_errors=True)
            (folder / DISK_FOLDER).mkdir()
            (folder / CONFIGURATION_FOLDER).mkdir()
            if files:
                await exports.export_drives(observer, DiskChoice(role.name, role), files, percent)
            # The configuration comes last, so that an incomplete export cannot be imported.
            written = folder / CONFIGURATION_FOLDER / configuration.file_name(cluster, role)
            durable_files.write(written, vm.encode(), mode=0o600)
            remember(_trust_request(folder, written, vm, files))
            undo.pop_all()
    except OSError as error:
        raise Failure(Exit.REFUSED, f"cannot create {folder}: {error.strerror}", "use another folder") from None
    return OperationResult(f"{vm.name} is exported to {folder}", warnings=_losses(vm))


def _losses(vm: VmConfiguration) -> tuple[str, ...]:
    checkpoints = [f"its checkpoints ({', '.join(vm.checkpoints)})"] if vm.checkpoints else []
    return tuple(f"the export of {vm.name} does not have {lost}" for lost in (*checkpoints, *vm.omitted))


def read_export(path: Path, *, trust: bool) -> tuple[VmConfiguration, dict[str, Path]]:
    """Return the configuration in an exported folder or file, and the file for each drive.

    Raises Failure if the export is incomplete, or needs trust that it does not have.
    """
    files = [path]
    if path.is_dir():
        files = [file for file in path.glob(f"{CONFIGURATION_FOLDER}/*") if file.suffix.lower() in (".vmcx", ".xml")]
    if len(files) != 1:
        text = f"{path / CONFIGURATION_FOLDER} has {len(files) or 'no'} configuration files"
        raise Failure(Exit.NOT_FOUND, text, "give the folder of one exported VM, or its .vmcx or .xml file")
    if not files[0].is_file():  # opening a FIFO would block
        raise Failure(Exit.NOT_FOUND, f"{files[0]} is not a file", "give the folder of one exported VM")
    try:
        with files[0].open("rb") as opened:
            vm = configuration.decode(opened.read(configuration.MAX_BYTES), str(files[0]))
    except OSError as error:
        raise Failure(Exit.NOT_FOUND, f"cannot read {files[0]}: {error.strerror}") from None
    folder = files[0].absolute().parent
    if folder.name.lower() == CONFIGURATION_FOLDER.lower():
        folder = folder.parent
    disks = {drive: folder / DISK_FOLDER / ntpath.basename(source) for drive, source in vm.disks.items()}
    for drive, file in disks.items():
        if not file.is_file():
            raise Failure(Exit.NOT_FOUND, f"{file}, the disk in {drive}, is missing", "copy the whole exported folder")
    require(_trust_request(folder, files[0], vm, disks), consent=trust)
    return vm, disks


def _trust_request(folder: Path, file: Path, vm: VmConfiguration, disks: dict[str, Path]) -> TrustRequest:
    """Return what the export in `folder` asks for. Its configuration `file` and its disks may be links."""
    source = f"VM {vm.name!r}"
    found = access_of_vm(vm)
    for used in (file, *disks.values()):
        target = used.resolve()
        if not target.is_relative_to(folder.resolve()):
            found.append(HostAccess(source, "reads, outside its folder, the file", str(target)))
        if vm.image and used != file:
            found.append(HostAccess(source, "runs the programs on the disk", str(target), is_program=True))
    return request_of(file, found)


async def import_vm(
    observer: Observer,
    path: Path,
    percent: Percent = no_percent,
    *,
    name: str | None = None,
    new_id: bool = False,
    volume: str | None = None,
    node: str | None = None,
    switch: str | None = None,
    trust: bool = False,
) -> OperationResult:
    """Create a VM that is off and has no role, with copies of its exported disks. See `hvc vm import`.

    Raises Failure, after removing the copies.
    """
    exported, files = read_export(path, trust=trust)
    vm = replace(exported, name=name or exported.name, id="" if new_id else exported.id)
    if switch is not None:
        adapters = [device for device, settings in vm.devices.items() if settings.get("SwitchName")]
        connected = {adapter: {**vm.devices[adapter], "SwitchName": switch} for adapter in adapters}
        vm = replace(vm, devices=vm.devices | connected)
    snapshot = await observer.poll_all()
    _require_compatible(snapshot.definition, vm)
    spaces = snapshot.spaces()
    volumes = {known.name: known for known in snapshot.definition.volumes}
    volume = volume or max(spaces, key=lambda known: spaces[known].free, default="")
    root = volume and identity.disk_path(snapshot.definition, volumes[find("shared volume", volume, volumes)].lun)
    copies: dict[str, str] = {}
    try:
        for drive, file in files.items():
            target = f"{root}\\{vm.name}\\{DISK_FOLDER}\\{file.name}" if root else op.NEW_LUN
            async with imports.converted(file) as image:
                size = op.size_of(max(image.blocks, op.MIN_DISK_BYTES // BLOCK_BYTES))
                copies[drive] = await _add_disk(observer, op.AddVhd(target, size, drive in vm.dynamic))
                async with holding(observer, await choose_disks(observer, copies[drive]), "import") as held:
                    await imports.overwrite(observer, held.disks[0], held.hold, image, percent)
        await register(observer, vm.with_disks(copies), node)
    except BaseException:
        for copy in copies.values():
            with contextlib.suppress(Failure):
                await perform(observer, op.RemoveVhd(copy))
        raise
    text = f"{vm.name} is imported; it is off, and does not fail over until `hvc vm cluster`"
    return OperationResult(text, "start it", f"hvc power {shlex.quote(vm.name)} start", _losses(exported))


def _require_compatible(cluster: ClusterDefinition, vm: VmConfiguration) -> None:
    """Raise Failure for what the leader would refuse only after the disks are copied."""
    for other in cluster.groups:
        if identity.vm_guid(cluster, other) == vm.id:
            remedy = "remove it first, or import a copy with --new-id (and --name)"
            raise Failure(Exit.REFUSED, f"{other.name} has the id of the exported VM", remedy, code="exists")
    if free_name(cluster, vm.name) != vm.name:
        raise Failure(Exit.REFUSED, f"the name {vm.name} is taken", OTHER_NAME_REMEDY, code="exists")
    for settings in vm.devices.values():
        switch = str(settings.get("SwitchName", ""))
        if switch and switch.lower() not in map(str.lower, cluster.networks):
            remedy = "add it with `hvc add switch`, or choose another with --switch"
            raise Failure(Exit.NOT_FOUND, f"the lab has no virtual switch {switch}", remedy)


async def _add_disk(observer: Observer, operation: op.AddVhd) -> str:
    """Create a detached disk, and return its path."""
    started = await layout.start_on_lun(observer, operation)
    if started.text is None:
        await started.request.result()
    cluster = (await observer.poll_all()).definition
    path = f"LUN {started.prepared.lun}" if operation.path == op.NEW_LUN else operation.path
    _, disk = op.vhd_named(cluster, path)
    return identity.vhd_path(cluster, disk)
