"""Finds the disk that each entry of the lab file stands for, where that is certain (decision 0087).

1. A table describes the VM that has its name now. If an operator has renamed that VM, its disks' entries follow it.
   If the table's own VM has a name that the file lacks, the user must say which is meant.
2. An entry stands for the disk that it stood for last, whatever that disk's path is now, unless the VM has another disk
   in its place.
3. An unnamed disk that is new to the file is recognised by its place, size and kind.
4. `--disk` decides for an entry whose VM lacks its disk.

`questions` decides about the entries that are left.
"""

import ntpath
import shlex
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping

from model.changes.known_disks import DeclaredDisk, DiskEntry, DiskShape, RememberedDisk, declared_disks
from model.changes.version import is_default_name
from model.cluster.definition import FIRST_DRIVE, Role
from model.errors import Exit, Failure
from model.values import replace

from .cluster_edit import ClusterEdit
from .disk_records import EntryRecords
from .present_disks import NEW_DISK, DiskChoices, PresentDisk, PresentDisks, disk_option, entry_name, require_one_disk
from .steps import RefusedStep


class DiskMatching:
    """The entries of one cluster and their disks.

    Attributes:
        declared: The entries of each VM in the file, the first disk first.
        earlier: The entries of the file that was last applied.
        vms: The VM that each table describes. It may have another name yet, or await registration.
        matched: The disk of each entry that has one.
        wants_new: The entries for which the user has chosen an empty disk.
        named: The disk of this cluster that each value of `--erase` fits.
        consented: The ids of those disks.
        refusals: Why the edit cannot be applied.
    """

    def __init__(
        self, edit: ClusterEdit, present: PresentDisks, known: tuple[RememberedDisk, ...], choices: DiskChoices
    ):
        """Match all that is certain. Raises Failure (USAGE) if one of the `choices` is ambiguous."""
        self.edit = edit
        self.present = present
        self.records = EntryRecords(known)
        self.declared = {vm.name: declared_disks(vm) for vm in edit.lab.vms}
        self.earlier: dict[DiskEntry, DeclaredDisk] = {}
        for vm in edit.earlier.vms:
            self.earlier |= {declared.entry: declared for declared in declared_disks(vm)}
        self.vms = {name: vm for name, vm in present.vms.items() if name in self.declared}
        self.leaving_vms = set(edit.removed("vm", declared=self.declared))
        self.matched: dict[DiskEntry, PresentDisk] = {}
        self.wants_new: set[DiskEntry] = set()
        self.refusals: list[RefusedStep] = []
        self._answers = choices.answers
        self._taken: set[int] = set()
        self._renamed: set[str] = set()

        self.records.complete(self.earlier.values(), edit.initial, present)
        self._follow_operators()
        self.named = {name: disk for name in choices.erase if (disk := self._named(name)) is not None}
        self.consented = {disk.id for disk in self.named.values()}
        for name, role in self.vms.items():
            self._match_attached(name, role)
        # An answer goes before what another entry remembers.
        tables = sorted(self.declared.values(), key=lambda table: not any(self._answer(disk.entry) for disk in table))
        for first, *_ in tables:
            self._match_missing(first)
        for first, *further in tables:
            self._match_further(first.entry.vm, further)
        self._note_added_disks()

    def is_declared(self, entry: DiskEntry | None) -> bool:
        return entry is not None and any(declared.entry == entry for declared in self.declared.get(entry.vm, ()))

    def lacks_disk(self, entry: DiskEntry) -> bool:
        """Return True if the edit must give an entry a disk, and none was found or refused."""
        if entry in self.matched or any(refusal.key in (entry.key, entry.key[:2]) for refusal in self.refusals):
            return False
        return self.edit.reaches(*entry.key) and (bool(entry.name) or entry.vm not in self.vms)

    def releases(self, vm: str, disk_id: int) -> bool:
        """Return True if a further disk must leave the VM of a table, because its entry has left that table."""
        known = self.records.get(disk_id)
        if known.added_to == vm or (disk_id in self._taken and known.entry is not None and known.entry.vm == vm):
            return False
        return any(entry.vm == vm and entry.name and self.edit.covers(*entry.key) for entry in known.entries)

    def is_free(self, disk: PresentDisk) -> bool:
        """Return True if no VM will have a disk, as far as the entries are matched."""
        if disk.id in self._taken:
            return False
        if not disk.vm:
            return True
        table = self._table_of(disk.vm)
        if table is None:
            return disk.vm in self.leaving_vms
        return disk.disk.drive != FIRST_DRIVE and self.releases(table, disk.id)

    def spare_disks(self, vm: str) -> list[PresentDisk]:
        """Return the disks of a table's VM that no entry stands for."""
        return self._untaken(self.present.of(self.vms[vm])) if vm in self.vms else []

    def refuse(self, key: tuple[str, ...], action: str, reason: str, *remedies: str) -> None:
        self.refusals.append(RefusedStep(key, action, Failure(Exit.REFUSED, reason, "; or ".join(remedies))))

    def describe(self, entry: DiskEntry) -> str:
        """Name an entry so that the user can find it in the file."""
        position = [declared.entry for declared in self.declared[entry.vm]].index(entry)
        return f"{entry} (further disk {position})" if entry.is_numbered else str(entry)

    def new_disk_remedy(self, entry: DiskEntry) -> str:
        return f"add `{disk_option(self.edit.cluster, entry, NEW_DISK)}` for an empty disk"

    def _table_of(self, vm: str) -> str | None:
        if vm in self.vms:
            return vm
        return next((name for name, role in self.vms.items() if role is self.present.vms[vm]), None)

    def _answer(self, entry: DiskEntry) -> str:
        return self._answers.get(entry_name(self.edit.cluster, entry).lower(), "")

    def _named(self, text: str) -> PresentDisk | None:
        """Return the disk that the user means by a path, or by a VM with only that disk. Raises Failure (USAGE)."""
        disks = self.present.by_id.values()
        found = [disk for disk in disks if disk.label.lower() == text.lower()]
        if not found:
            found = [disk for disk in disks if disk.is_named(text) or self._last_user(disk).lower() == text.lower()]
        require_one_disk(text, [disk.label for disk in found])
        return found[0] if found else None

    def _last_user(self, disk: PresentDisk) -> str:
        entries = self.records.get(disk.id).entries
        return disk.vm or (entries[-1].vm if entries else ntpath.dirname(disk.file))

    def _take(self, entry: DiskEntry, disk: PresentDisk) -> None:
        self.records.see(entry, disk.id)
        self.matched[entry] = disk
        self._taken.add(disk.id)
        if self.records.get(disk.id).shape is None and entry in self.earlier:
            self.records.accept_shape(disk.id, self.earlier[entry])

    # What operators have done

    def _follow_operators(self) -> None:
        renamed = {}
        for name, vm in self.present.vms.items():
            entry = self.records.get(vm.disk.id).entry
            if entry is None or entry.name or entry.vm == name:
                continue
            if name in self.declared or (name in self.leaving_vms and entry.vm not in self.declared):
                renamed[entry.vm] = name
                if entry.vm in self.declared and entry.vm not in self.present.vms and self.edit.covers("vm", name):
                    self.edit.touch(*entry.key)  # the file has both names now, so the old one means a new VM
            elif name not in self.leaving_vms:
                self.records.add_former_entry(vm.disk.id, DiskEntry(name))
                if entry.vm in self.declared or entry.vm in self.leaving_vms:
                    self.edit.note(f"an operator has renamed {entry.vm} to {name}, which stays as it is")
                self._consider_namesake(entry, name)
        self._rename_entries(renamed)
        for name in sorted(self.leaving_vms & self.present.vms.keys()):
            vm = self.present.vms[name]
            if vm.disk.drive and not self.is_declared(self.records.get(vm.disk.id).entry):
                self.records.see(DiskEntry(name), vm.disk.id)
        for declared in self.earlier.values():
            user = self.present.vms.get(declared.entry.vm)
            if user is not None and declared.entry.name and not self.is_declared(declared.entry):
                self._see_replacement(declared, user)

    def _consider_namesake(self, entry: DiskEntry, new_name: str) -> None:
        """Keep a table whose VM was renamed from changing another VM that an operator has given the old name."""
        namesake = self.present.vms.get(entry.vm)
        disk = None if namesake is None else self.present.by_id.get(namesake.disk.id)
        if disk is None or self._answer(entry):
            return
        if entry.vm in self.leaving_vms:
            self.leaving_vms.remove(entry.vm)
            self.edit.note(f"the present {entry.vm} is not the VM of the removed table, and stays too")
        elif entry.vm in self.vms and self.edit.reaches(*entry.key):
            reason = f"its VM is now named {new_name}, and another has that name"
            other = f"add `{disk_option(self.edit.cluster, entry, disk.label)}` if you mean the other"
            self.refuse(entry.key, f"tell which VM {entry.vm} means", reason, f'write name = "{new_name}"', other)
        else:
            self.vms.pop(entry.vm, None)

    def _see_replacement(self, leaving: DeclaredDisk, vm: Role) -> None:
        """Remember the disk that an operator has put in the place of an entry that leaves the file."""
        attached = self.present.of(vm)
        if all(disk.id != self.records.id_of(leaving.entry) for disk in attached):
            unknown = [disk for disk in attached if self.records.get(disk.id).entry is None]
            if (disk := _with_same_name(leaving, unknown)) is not None:
                self.records.see(leaving.entry, disk.id)
                self.records.accept_shape(disk.id, leaving)

    def _rename_entries(self, names: Mapping[str, str]) -> None:
        """Give the disks of some VMs to the tables with their new names, all at once, because names may be swapped."""
        self._renamed.update(names.values())
        entries = {}
        for known in list(self.records.by_id.values()):
            if known.added_to in names:
                self.records.update(known.id, added_to=names[known.added_to])
            if known.entry is not None and known.entry.vm in names:
                entries[known.id] = self._renamed_entry(known.entry, names[known.entry.vm])
                self.records.unbind(known.id)
            elif known.entries and (last := known.entries[-1]).name and last.vm in names:
                # A kept disk is still this VM's, although another has taken its entry.
                self.records.add_former_entry(known.id, self._renamed_entry(last, names[last.vm]))
        for disk_id, entry in entries.items():
            other = self.present.by_id.get(self.records.id_of(entry))
            if other is None or other.vm != entry.vm:
                added_to = self.records.get(disk_id).added_to
                self.records.bind(entry, disk_id)
                self.records.update(disk_id, added_to=added_to)
            else:
                self.records.add_former_entry(disk_id, entry)

    def _renamed_entry(self, entry: DiskEntry, vm: str) -> DiskEntry:
        same_name = replace(entry, vm=vm)
        if not entry.is_numbered or self.is_declared(same_name):
            return same_name
        return DiskEntry(vm, vm + entry.name.removeprefix(entry.vm))

    def _note_added_disks(self) -> None:
        """Remember the disks that operators have attached, so that a VM which returns gets them back."""
        for disk in self.present.by_id.values():
            known = self.records.get(disk.id)
            if disk.id in self._taken or disk.disk.drive == FIRST_DRIVE:
                continue
            if disk.vm:
                vm = self._table_of(disk.vm) or disk.vm
                is_from_file = self.releases(vm, disk.id) or self._was_renamed(disk, known)
                self.records.update(disk.id, added_to="" if is_from_file else vm)
            elif known.added_to in self.present.vms and known.added_to not in self.edit.pending.create:
                self.records.update(disk.id, added_to="")

    def _was_renamed(self, disk: PresentDisk, known: RememberedDisk) -> bool:
        """Return True if a disk is still with its entry's VM, whose new name is not in the file."""
        first = self.records.get(self.present.vms[disk.vm].disk.id).entry
        is_same_table = first is not None and known.entry is not None and first.vm == known.entry.vm
        return is_same_table and self._table_of(disk.vm) is None and disk.vm not in self.leaving_vms

    # The disks that a VM has

    def _has_lasting_name(self, entry: DiskEntry) -> bool:
        """Return False for an unnamed disk whose number may have been that of another."""
        return not entry.is_numbered or (entry in self.earlier and entry.vm not in self._renamed)

    def _recorded(self, entry: DiskEntry) -> PresentDisk | None:
        if not self._has_lasting_name(entry):
            return None
        return self.present.by_id.get(self.records.id_of(entry))

    def _untaken(self, disks: Iterable[PresentDisk]) -> list[PresentDisk]:
        return [disk for disk in disks if disk.id not in self._taken]

    def _match_attached(self, name: str, vm: Role) -> None:
        first, *further = self.declared[name]
        attached = self.present.of(vm)
        if vm.disk.drive:
            self._take(first.entry, self.present.by_id[vm.disk.id])
        elif self.edit.reaches(*first.entry.key):
            self.edit.note(f"an operator has removed the first disk of {name}, and it gets no other")
        for declared in further:
            if (disk := self._recorded(declared.entry)) is not None and disk in self._untaken(attached):
                self._take(declared.entry, disk)
        for declared in further:
            others = self._untaken(attached)
            if not self._has_lasting_name(declared.entry):
                continue
            if declared.entry.is_numbered:
                others = [disk for disk in others if self.records.get(disk.id).entry is None]
            if declared.entry not in self.matched and (disk := _with_same_name(declared, others)) is not None:
                self._take(declared.entry, disk)

    def _match_numbered(self, entries: list[DeclaredDisk], disks: list[PresentDisk]) -> None:
        """Pair unnamed entries with the unnamed disks of the same shape, unless there are more such disks."""
        by_shape = defaultdict[DiskShape, list[DiskEntry]](list)
        for declared in entries:
            entry = declared.entry
            if entry.is_numbered and entry not in self.matched and self._recorded(entry) is None:
                by_shape[declared.shape].append(entry)
        wanted = Counter({shape: len(wanting) for shape, wanting in by_shape.items()})
        offered = Counter(filter(None, map(self._numbered_shape, self._untaken(disks))))
        if wanted - offered and offered - wanted:  # some were changed, and one may now look like another
            return
        for shape, wanting in by_shape.items():
            alike = [disk for disk in self._untaken(disks) if self._numbered_shape(disk) == shape]
            if len(alike) > len(wanting):
                continue
            recorded = {self.records.get(disk.id).entry: disk for disk in alike}
            if recorded.keys() == set(wanting):
                alike = [recorded[entry] for entry in wanting]
            for entry, disk in zip(wanting, alike, strict=False):
                self._take(entry, disk)

    def _numbered_shape(self, found: PresentDisk) -> DiskShape | None:
        """Return what the file has said about an unnamed disk, or None for any other."""
        known = self.records.get(found.id)
        if known.entries:
            return known.shape if known.entries[-1].is_numbered else None
        if not is_default_name(found.name, ntpath.dirname(found.file)):
            return None
        disk = found.disk
        on_volume = disk.extent is not None
        return DiskShape(disk.lun, on_volume, disk.blocks if on_volume else 0, disk.dynamic)

    # The disks that a VM must get

    def _match_further(self, vm: str, further: list[DeclaredDisk]) -> None:
        unanswered = [declared for declared in further if not self._answer(declared.entry)]
        for declared in further:
            if declared not in unanswered:
                self._match_missing(declared)
        self._match_numbered(unanswered, self.spare_disks(vm))
        for declared in unanswered:
            self._match_missing(declared)
        lacking = [disk for disk in further if self.lacks_disk(disk.entry) and disk.entry not in self.wants_new]
        if not lacking:
            return
        kept = []
        for known in self.records.by_id.values():
            disk = self.present.by_id.get(known.id)
            stays_in_file = (
                known.entry is not None and self.is_declared(known.entry) and self._has_lasting_name(known.entry)
            )
            if disk is not None and not disk.vm and self._last_user(disk) == vm and not stays_in_file:
                kept.append(disk)
        self._match_numbered(lacking, kept)

    def _match_missing(self, declared: DeclaredDisk) -> None:
        entry = declared.entry
        answer = self._answer(entry)
        if entry in self.matched:
            if answer not in ("", NEW_DISK) and self._named(answer) != self.matched[entry]:
                remedy = "take the entry out of the file for one `hvc up`, which keeps that disk"
                self.refuse(entry.key, f"give {answer} to {entry}", f"it has {self.matched[entry].label}", remedy)
            elif answer == NEW_DISK:
                self.edit.note(f"{entry} has {self.matched[entry].label} already, and gets no new disk")
            return
        if answer:
            self.edit.touch(*entry.key)
        if not self.lacks_disk(entry):
            return
        self.edit.touch(*entry.key)
        if answer == NEW_DISK:
            self.records.unbind(self.records.id_of(entry))
            self.wants_new.add(entry)
        elif (disk := self._named(answer) if answer else self._certain_disk(declared)) is not None:
            self._give(entry, disk)
        elif answer:
            self.refuse(entry.key, f"give {answer} to {entry}", "there is no such disk", "see `hvc get vhd`")
        elif self.records.is_planned(entry):
            self.wants_new.add(entry)

    def _certain_disk(self, declared: DeclaredDisk) -> PresentDisk | None:
        entry = declared.entry
        if self.records.is_planned(entry):
            return self._recorded(entry)
        if (recorded := self._recorded(entry)) is not None:
            return None if self.is_free(recorded) and self.replacements(declared) else recorded
        if (restored := self._restored_under_other_name(entry)) is not None:
            return restored
        if entry.is_numbered and self.records.id_of(entry) in self.present.by_id:
            return None
        reverted = [known.id for known in self.records.by_id.values() if self._is_reverted(known, declared)]
        if len(reverted) == 1:
            return self.present.by_id[reverted[0]]
        disk = self.present.at(declared.shape.lun, declared.file)
        if disk is None or disk.vm or self.records.get(disk.id).entries:
            return None
        if any(other != disk for other in self.replacements(declared)):
            return None
        return None if entry.is_numbered and self._numbered_shape(disk) != declared.shape else disk

    def replacements(self, declared: DeclaredDisk) -> list[PresentDisk]:
        """Return the kept disks that an operator may have given to an entry's VM in place of the remembered one."""
        entry, pending = declared.entry, self.edit.pending
        if entry.vm in pending.create or any(vm.name == entry.vm for vm in pending.removed_vms):
            return []  # an interrupted edit has decided, or has seen the VM's disks
        unregistered = {vm.disk.id: vm.name for vm in self.present.cluster.unregistered_vms}
        found = []
        for disk in self._untaken(self.present.by_id.values()):
            known = self.records.get(disk.id)
            if disk.vm or disk.id in self.consented or self.is_declared(known.entry):
                continue
            last_vm = unregistered.get(disk.id, disk.disk.removed_vm) or ""
            was_first_disk = not entry.name and last_vm.lower() == entry.vm.lower()
            has_its_path = disk.is_in_folder_of(entry.vm) and _with_same_name(declared, [disk]) is not None
            if was_first_disk or (has_its_path and not known.entries):
                found.append(disk)
        return found

    def _restored_under_other_name(self, entry: DiskEntry) -> PresentDisk | None:
        """Return the first disk of a VM outside the file that may be a restored copy of the entry's deleted disk."""
        if entry.name or not self.records.id_of(entry):
            return None
        for disk in self.present.by_id.values():
            is_unknown = disk.disk.drive == FIRST_DRIVE and not self.records.get(disk.id).entries
            if is_unknown and disk.is_in_folder_of(entry.vm) and not self.is_free(disk):
                return disk
        return None

    def _is_reverted(self, known: RememberedDisk, declared: DeclaredDisk) -> bool:
        """Return True if a disk has gone from an entry to another, and this edit only takes that back."""
        entry = declared.entry
        if known.former_entries[-1:] != (entry,) or known.entry is None or known.id not in self.present.by_id:
            return False
        is_same = self._has_lasting_name(entry) and (entry in self.earlier or known.shape == declared.shape)
        return is_same and not self.is_declared(known.entry) and self.edit.covers(*known.entry.key)

    def _give(self, entry: DiskEntry, disk: PresentDisk) -> None:
        """Match a disk that is not with the entry's VM. A first disk brings its VM along, or its further disks."""
        if disk not in self.spare_disks(entry.vm) and not self.is_free(disk):
            self._refuse_used(entry, disk)
            return
        before = self.records.get(disk.id).entry
        if not entry.name and before is not None and not before.name and before.vm not in (entry.vm, *self.vms):
            self._rename_entries({before.vm: entry.vm})
        self._take(entry, disk)
        cluster = self.present.cluster
        vm = next((vm for vm in (*cluster.groups, *cluster.unregistered_vms) if vm.disk.id == disk.id), None)
        if not entry.name and vm is not None:
            self.vms[entry.vm] = vm
            self._match_attached(entry.vm, vm)

    def _refuse_used(self, entry: DiskEntry, disk: PresentDisk) -> None:
        user = shlex.quote(disk.vm)
        reason = f"{disk.vm} has that disk"
        if disk.id in self._taken:
            reason = f"it is the disk of {self.records.get(disk.id).entry}"
            remedy = "name another disk"
        elif disk.disk.drive == FIRST_DRIVE and not entry.name:
            remedy = f'if that is the same VM, write name = "{disk.vm}"'
        else:
            remedy = f"run `hvc remove device {user} {disk.disk.drive}` first"
        self.refuse(
            entry.key, f"give {disk.label} to {self.describe(entry)}", reason, remedy, self.new_disk_remedy(entry)
        )


def _with_same_name(declared: DeclaredDisk, disks: Iterable[PresentDisk]) -> PresentDisk | None:
    found = [disk for disk in disks if disk.name.lower() == ntpath.basename(declared.file).lower()]
    return min(found, key=lambda disk: disk.disk.lun != declared.shape.lun, default=None)
