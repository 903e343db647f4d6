"""The `RememberedDisk`s of one cluster while an edit is planned. At most one disk stands for an entry."""

from collections.abc import Collection, Iterable, Mapping
from typing import Any, Final

from model.changes.known_disks import DeclaredDisk, DiskEntry, RememberedDisk
from model.cluster.definition import ClusterDefinition
from model.values import replace

from .present_disks import PresentDisks

MAX_HISTORY: Final = 32
"""The number of entries and sizes that are remembered for one disk."""
MAX_MISSING: Final = 8000
"""The number of disks that are remembered although the cluster lacks them. Their LUN may return."""


class EntryRecords:
    """`by_id` has the disks that were seen, in the order of their last use. `unseen` has the others."""

    def __init__(self, disks: Collection[RememberedDisk]) -> None:
        self.by_id = {known.id: known for known in disks if known.id}
        self.unseen = {known.entry: known for known in disks if not known.id and known.entry is not None}
        self._ids = {known.entry: known.id for known in self.by_id.values() if known.entry is not None}

    def get(self, disk_id: int) -> RememberedDisk:
        return self.by_id.get(disk_id) or RememberedDisk(id=disk_id)

    def id_of(self, entry: DiskEntry) -> int:
        """Return the disk that an entry stands for, or 0."""
        return self._ids.get(entry, 0)

    def is_planned(self, entry: DiskEntry) -> bool:
        """Return True if an unfinished edit has decided that an entry gets a new disk."""
        return entry in self.unseen and bool(self.unseen[entry].planned_file)

    def update(self, disk_id: int, **changes: Any) -> None:
        self.by_id[disk_id] = replace(self.get(disk_id), **changes)

    def bind(self, entry: DiskEntry, disk_id: int) -> None:
        """Let an entry stand for a disk, in place of any other."""
        if self.id_of(entry) != disk_id:
            self.unbind(self.id_of(entry))
            self.unbind(disk_id)
        self.update(disk_id, entry=entry, added_to="")
        self.by_id[disk_id] = self.by_id.pop(disk_id)
        self._ids[entry] = disk_id

    def unbind(self, disk_id: int) -> None:
        if (entry := self.get(disk_id).entry) is not None:
            del self._ids[entry]
            self.update(disk_id, entry=None)
            self.add_former_entry(disk_id, entry)

    def add_former_entry(self, disk_id: int, entry: DiskEntry) -> None:
        others = (former for former in self.get(disk_id).former_entries if former != entry)
        self.update(disk_id, former_entries=(*others, entry)[-MAX_HISTORY:])

    def accept_shape(self, disk_id: int, declared: DeclaredDisk) -> None:
        sizes = dict.fromkeys((*self.get(disk_id).sizes, declared.shape.blocks))
        self.update(disk_id, shape=declared.shape, sizes=tuple(sizes)[-MAX_HISTORY:])

    def complete(self, applied: Iterable[DeclaredDisk], initial: ClusterDefinition, present: PresentDisks) -> None:
        """Find the disks that an edit has created, and those of the `applied` entries before the lab's first edit."""
        is_first_edit = not self.by_id
        for entry, planned in list(self.unseen.items()):
            created = None if planned.shape is None else present.at(planned.shape.lun, planned.planned_file)
            if created is not None and created.id not in self.by_id:
                self.see(entry, created.id)
        if is_first_edit:
            self._find_first_disks(applied, PresentDisks(initial), present)
        self._find_copies(present)

    def _find_copies(self, present: PresentDisks) -> None:
        """Find the disks with the path of a missing one. Such a disk stands for its entry only if the VM has it."""
        missing = {known.file: known for known in self.by_id.values() if known.id not in present.by_id}
        for disk in present.by_id.values():
            known = missing.get(disk.file)
            if disk.id in self.by_id or known is None or known.entry is None:
                continue
            self.by_id[disk.id] = replace(known, id=disk.id, entry=None, added_to="", awaits_image=False)
            if disk.vm == known.entry.vm:
                self.bind(known.entry, disk.id)
            else:
                self.add_former_entry(disk.id, known.entry)

    def _find_first_disks(
        self, applied: Iterable[DeclaredDisk], first_disks: PresentDisks, present: PresentDisks
    ) -> None:
        for declared in applied:
            if self.id_of(declared.entry) or self.is_planned(declared.entry):
                continue
            first = first_disks.at(declared.shape.lun, declared.file)
            # Versions before format 15 recorded no ids, and may have created the disk again.
            found = first if first and first.id in present.by_id else present.at(declared.shape.lun, declared.file)
            if (found := found or first) is not None:
                self.see(declared.entry, found.id)
                self.update(found.id, file=found.file, sizes=(found.disk.blocks,))
                self.accept_shape(found.id, declared)

    def see(self, entry: DiskEntry, disk_id: int) -> None:
        """Do what `bind` does. A disk that is new to the records gets what was known about the entry's disk."""
        if disk_id not in self.by_id and (unseen := self.unseen.pop(entry, None)) is not None:
            self.by_id[disk_id] = replace(unseen, id=disk_id, entry=None, planned_file="")
        self.bind(entry, disk_id)

    def stored(self, present: PresentDisks, planned: Mapping[DiskEntry, RememberedDisk]) -> tuple[RememberedDisk, ...]:
        """Return what must be remembered."""
        missing = [disk_id for disk_id in self.by_id if disk_id not in present.by_id]
        forgotten = set(missing[:-MAX_MISSING])
        for disk_id in self.by_id.keys() & present.by_id.keys():
            self.update(disk_id, file=present.by_id[disk_id].file)
        seen = [known for known in self.by_id.values() if known.id not in forgotten]
        images = {entry: known for entry, known in self.unseen.items() if not known.planned_file}
        return (*seen, *{**images, **planned}.values())
