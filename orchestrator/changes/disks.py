"""The phases for the virtual disks of VMs. They find a disk by its id, or a new one by its planned path.

A disk that leaves the lab file is detached, and its entry gets it back. Only `erasures` decides to delete one.
"""

import ntpath
from collections.abc import Collection, Iterator, Mapping
from itertools import chain, count

from model import operations as op
from model.changes.known_disks import DeclaredDisk, DiskEntry, RememberedDisk
from model.changes.version import ImageFile
from model.cluster.definition import ClusterDefinition, Role
from model.cluster.identity import disk_path, vhd_path
from model.cluster.vocabulary import BLOCK_BYTES
from model.errors import Failure
from model.formats.wording import describe_size
from model.lab.lab import LabVm
from model.status.configuration import ClusterConfiguration
from model.values import replace
from model.vms import vm_settings
from model.vms.real_machine import new_dvd_disk
from model.vms.vm_settings import DVD, DVD_PATH, HARD_DRIVE
from orchestrator.images.bootable import iso_blocks
from orchestrator.images.disk_sizes import NewGuest, new_guest

from .matching import DiskMatching
from .present_disks import PresentDisk, PresentDisks
from .steps import CopyImage, Objection, RefusedStep, Step
from .storage import lun_name


class DiskEdit:
    """The part of a cluster's edit that concerns virtual disks.

    Attributes:
        erased: The disks to erase, by id.
        kept: The id of the disk that each entry keeps.
        planned: The disks to create.
        unmounted: The volumes whose disks the rehearsal lacks. It creates empty ones in their place.
    """

    def __init__(
        self,
        matching: DiskMatching,
        erased: Mapping[int, PresentDisk],
        sizes: Mapping[int, int],
        images: Mapping[str, ImageFile],
        unmounted: Collection[int],
    ) -> None:
        """`sizes` has the blocks of each LUN, and `images` the image that the file names for each VM."""
        self.matching = matching
        self.edit = matching.edit
        self.erased = erased
        self.unmounted = unmounted
        mounted = {entry: disk for entry, disk in matching.matched.items() if disk.disk.lun not in unmounted}
        self.kept = {entry: disk.id for entry, disk in mounted.items() if disk.id not in erased}
        self.planned: dict[DiskEntry, RememberedDisk] = {}
        self._sizes = sizes
        self._present = matching.present
        self._boots: dict[str, NewGuest] = {}
        taken = {disk.file.lower() for disk in self._present.by_id.values() if disk.id not in erased}
        for declared in chain.from_iterable(matching.declared.values()):
            entry, shape = declared.entry, declared.shape
            if entry in self.kept or not (entry in matching.matched or matching.lacks_disk(entry)):
                continue
            image = None if entry.name else images.get(entry.vm)
            self.planned[entry] = RememberedDisk(
                entry=entry,
                shape=shape,
                sizes=(shape.blocks,),
                planned_file=_free_file(declared.file, taken) if shape.on_volume else declared.file,
                image=image,
                awaits_image=image is not None,
            )
            self._note_larger_lun(declared)
            if entry.name:  # a VM that is created again is touched as a whole later
                self.edit.touch(*entry.key)

    def _note_larger_lun(self, declared: DeclaredDisk) -> None:
        """Say so if a disk will be larger than the file says. A LUN grows for checkpoints, and never shrinks."""
        if declared.shape.on_volume:
            return
        lun = next(lun for lun in self.edit.lab.luns if lun.id == declared.shape.lun)
        if (blocks := self._sizes.get(lun.id, 0)) > lun.blocks:
            sizes = f"{describe_size(blocks * BLOCK_BYTES)}, not {describe_size(lun.size_bytes)}"
            self.edit.note(f"the disk of {declared.entry} fills LUN {lun.id}, which now has {sizes}")

    def present(self, now: ClusterConfiguration) -> PresentDisks:
        if self._present.cluster is not now.definition:
            self._present = PresentDisks(now.definition)
        return self._present

    def disk_of(self, declared: DeclaredDisk, now: ClusterConfiguration) -> PresentDisk | None:
        """Return the disk that an entry has in the end, or None if that does not exist now."""
        planned = self.planned.get(declared.entry)
        if planned is None:
            return self.present(now).by_id.get(self.kept.get(declared.entry, 0))
        found = self.present(now).at(declared.shape.lun, planned.planned_file)
        return None if found is None or found.id in self.matching.present.by_id else found

    def awaits_image(self, vm: str) -> bool:
        entry = DiskEntry(vm)
        return (self.planned.get(entry) or self.matching.records.get(self.kept.get(entry, 0))).awaits_image

    def boot_of(self, vm: LabVm) -> NewGuest:
        """Return what a new VM's image needs. Raises RefusedStep."""
        if vm.name not in self._boots:
            try:
                self._boots[vm.name] = new_guest(self.edit.lab, vm)
            except Failure as error:
                raise RefusedStep(("vm", vm.name, "image"), f"add {vm.name}", error) from None
        return self._boots[vm.name]

    def _edited(self, now: ClusterConfiguration) -> Iterator[tuple[LabVm, Role]]:
        vms = self.present(now).vms
        for vm in self.edit.lab.vms:
            if vm.name in vms and self.edit.reaches("vm", vm.name):
                yield vm, vms[vm.name]

    def _entries(self, vm: str, now: ClusterConfiguration) -> Iterator[tuple[DeclaredDisk, PresentDisk]]:
        for declared in self.matching.declared[vm]:
            if (disk := self.disk_of(declared, now)) is not None:
                yield declared, disk

    def detach_disks(self, now: ClusterConfiguration) -> Iterator[Step]:
        for vm, present in self._edited(now):
            for disk in self.present(now).of(present):
                is_erased = disk.id in self.erased
                if disk.id != present.disk.id and (is_erased or self.matching.releases(vm.name, disk.id)):
                    text = f"detach {disk.name} from {vm.name}" + ("" if is_erased else ", and keep it")
                    operation = op.RemoveDevice(vm.name, disk.disk.drive)
                    yield Step(("vm", vm.name, "disk", disk.name), text, operation, vm.name)

    def erase_disks(self, now: ClusterConfiguration) -> Iterator[Step]:
        for named in self.erased.values():
            disk = self.present(now).by_id.get(named.id)
            if disk is not None and not disk.vm:
                entry = self.matching.records.get(disk.id).entry or DiskEntry(named.label)
                yield Step(entry.key, f"erase {named.label}", op.RemoveVhd(disk.path), erases=disk.id)

    def create_disks(self, now: ClusterConfiguration) -> Iterator[Step]:
        for vm, _ in self._edited(now):
            for declared in self.matching.declared[vm.name][1:]:
                entry, shape = declared.entry, declared.shape
                if entry in self.planned and self.disk_of(declared, now) is None:
                    # The size in a lab file includes the footer. A disk on its own LUN fills it.
                    lun_blocks = next(lun.blocks for lun in self.edit.lab.luns if lun.id == shape.lun)
                    size = op.size_of(shape.blocks - 1 if shape.on_volume else self._sizes.get(shape.lun, lun_blocks))
                    file = self.planned[entry].planned_file
                    operation = op.AddVhd(lun_name(shape.lun), size, shape.dynamic, file_name=file)
                    action = missing_volume(declared, now.definition) or operation
                    yield Step(entry.key, f"create {entry.name} for {vm.name}", action)

    def attach_disks(self, now: ClusterConfiguration, created: Collection[str]) -> Iterator[Step]:
        """Yield the steps that attach further disks. A VM that is `created` also gets back those of operators."""
        for vm, _ in self._edited(now):
            wanted = [(declared.entry.key, disk) for declared, disk in self._entries(vm.name, now)]
            if vm.name in created:
                wanted += [(("vm", vm.name), disk) for disk in self._added_to(vm.name, now)]
            for key, disk in wanted:
                if disk.vm:
                    continue
                # The path on a LUN has an id, which is not known until the cluster has taken the LUN.
                has_own_lun = disk.disk.extent is None and not disk.disk.is_external
                settings = {"ControllerType": "SCSI", "Path": lun_name(disk.disk.lun) if has_own_lun else disk.path}
                name = f"the kept disk {disk.label}" if disk.id in self.matching.present.by_id else disk.name
                yield Step(key, f"attach {name} to {vm.name}", op.AddDevice(vm.name, "HardDrive", settings), vm.name)

    def _added_to(self, vm: str, now: ClusterConfiguration) -> Iterator[PresentDisk]:
        present = self.present(now).by_id
        for known in self.matching.records.by_id.values():
            if known.added_to == vm and known.id in present and known.id not in self.erased:
                yield present[known.id]

    def move_disks(self, now: ClusterConfiguration) -> Iterator[Step]:
        for vm, present in self._edited(now):
            moves = []
            for declared, disk in self._entries(vm.name, now):
                is_elsewhere = disk.vm == vm.name and disk.disk.lun != declared.shape.lun
                if is_elsewhere and self.edit.covers(*declared.entry.key, "lun"):
                    moves.append((declared, disk))
                    self._note_larger_lun(declared)
            yield from self._moves(present, moves, self.present(now))

    def _moves(self, vm: Role, moves: list[tuple[DeclaredDisk, PresentDisk]], present: PresentDisks) -> Iterator[Step]:
        targets = {declared.shape.lun for declared, _ in moves}
        visible = [disk for disk in vm.disks if disk.drive.startswith(HARD_DRIVE)]
        moves_all = len(targets) == 1 and len(moves) == len(visible) < len(vm.disks)
        for declared, disk in moves:
            lun = declared.shape.lun
            volume = present.cluster.volume_on(lun)
            target = lun_name(lun)
            place = target if volume is None else volume.name
            key = (*declared.entry.key, "volume" if declared.shape.on_volume else "lun")
            if moves_all and volume is not None:  # only this takes the UEFI variables and the ISO along
                yield Step(key, f"move the disks of {vm.name} to {place}", op.MoveStorage(vm.name, target))
                return
            if volume is not None and present.at(lun, disk.file) is not None:
                taken = {other.file.lower() for other in present.by_id.values()}
                taken |= {known.planned_file.lower() for known in self.planned.values()}
                target = f"{disk_path(present.cluster, lun)}\\{_free_file(disk.file, taken)}"
            action = missing_volume(declared, present.cluster) or op.MoveVhd(disk.path, target)
            yield Step(key, f"move {disk.name} of {vm.name} to {place}", action)

    def grow_disks(self, now: ClusterConfiguration) -> Iterator[Step]:
        for vm, _ in self._edited(now):
            for declared, disk in self._entries(vm.name, now):
                key = (*declared.entry.key, "size")
                blocks = declared.shape.blocks
                if disk.vm != vm.name or not self.edit.covers(*key):
                    continue
                if disk.disk.extent is not None and disk.disk.blocks < blocks:
                    text = f"grow {disk.name} of {vm.name} to {describe_size(blocks * BLOCK_BYTES)}"
                    yield Step(key, text, op.GrowVhd(disk.path, op.size_of(blocks - 1)), vm.name)
                elif disk.disk.extent is None and blocks and not self.edit.covers(*declared.entry.key, "lun"):
                    self.edit.note(f"{disk.label} keeps its size, because an operator has moved it to a LUN of its own")

    def change_isos(self, now: ClusterConfiguration, done: Collection[Step]) -> Iterator[Step]:
        """Yield the steps that replace the copy of an ISO. `done` has the steps that were accepted so far."""
        return (replace(step, is_repeatable=True) for step in self._iso_steps(now, done))

    def _iso_steps(self, now: ClusterConfiguration, done: Collection[Step]) -> Iterator[Step]:
        cluster = now.definition
        changed = {step.action.vm for step in done if isinstance(step.action, CopyImage) and step.action.dvd_path}
        for vm, present in self._edited(now):
            name = vm.name
            key = ("vm", name, "iso_image")
            inserted = next((disk for disk in present.disks if disk.drive == DVD), None)
            if vm.image is None or name in changed or not self.edit.covers(*key):
                continue
            if vm.iso_image is None and inserted is None:
                continue
            copy = new_dvd_disk(present, cluster.volumes)
            if inserted is not None:
                yield Step(key, f"eject the ISO of {name}", op.SetVm(name, {DVD_PATH: ""}), name)
            kept = next((disk for disk in cluster.detached_disks if disk.file.lower() == copy.file.lower()), None)
            old = inserted if inserted is not None and inserted.file == copy.file else kept
            is_new = any(step.key == key and isinstance(step.action, op.AddVhd) for step in done)
            if old is not None and not is_new:
                yield Step(key, f"delete the copy of the ISO of {name}", op.RemoveVhd(vhd_path(cluster, old, name)))
            if vm.iso_image is not None:
                yield from _insert_iso(key, present, vhd_path(cluster, copy), iso_blocks(vm.iso_image))


def missing_volume(declared: DeclaredDisk, cluster: ClusterDefinition) -> Objection | None:
    """Return an objection if the cluster lacks an entry's volume. The disk would otherwise take the whole LUN."""
    lun = declared.shape.lun
    if not declared.shape.on_volume or cluster.volume_on(lun) is not None:
        return None
    return Objection("that volume is not in the cluster", f"run `hvc add volume {lun}` first")


def _free_file(file: str, taken: Collection[str]) -> str:
    """Return `file`, or the same name in another folder if that path is `taken`."""
    folder, name = ntpath.split(file)
    others = (f"{folder}+{number}\\{name}" for number in count(2))
    return next(path for path in chain([file], others) if path.lower() not in taken)


def _insert_iso(key: tuple[str, ...], vm: Role, path: str, blocks: int) -> Iterator[Step]:
    whole_mib = -(-blocks * BLOCK_BYTES >> 20)
    yield Step(key, f"create a disk for the ISO of {vm.name}", op.AddVhd(path, f"{whole_mib} MiB"))
    operation: op.Operation = op.AddDevice(vm.name, "DvdDrive", {"Path": path})
    if DVD in vm_settings.devices(vm):
        operation = op.SetVm(vm.name, {DVD_PATH: path})
    yield Step(key, f"put that disk in the DVD drive of {vm.name}", operation, vm.name)
    yield Step(key, f"copy the ISO of {vm.name}", CopyImage(vm.name, "iso_image", path), vm.name)
