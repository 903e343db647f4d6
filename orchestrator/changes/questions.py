"""Asks the user about an entry without a disk, unless it can only mean an empty one."""

import ntpath
from collections.abc import Mapping

from model.changes.known_disks import DeclaredDisk, DiskEntry, RememberedDisk
from model.cluster.vocabulary import LunId
from model.status.lun_survey import LunKind, LunSurvey

from .matching import DiskMatching
from .present_disks import PresentDisk, disk_option


def undecided(matching: DiskMatching) -> list[DeclaredDisk]:
    """Return the entries that need a disk, and for which the user has not chosen an empty one."""
    found = []
    for table in matching.declared.values():
        found += [disk for disk in table if matching.lacks_disk(disk.entry) and disk.entry not in matching.wants_new]
    return found


def ask(matching: DiskMatching, other_luns: Mapping[LunId, LunSurvey]) -> None:
    """Add a refusal for each entry that could mean a kept disk. `other_luns` are those that the cluster lacks."""
    disks = matching.present.by_id.values()
    free = [disk for disk in disks if matching.is_free(disk) and disk.id not in matching.consented]
    for declared in undecided(matching):
        entry = declared.entry
        if not matching.lacks_disk(entry):  # the answer for the VM's first disk may settle it
            continue
        disk_id = matching.records.id_of(entry)
        if disk_id and disk_id not in matching.present.by_id and _is_elsewhere(matching, declared, other_luns):
            continue
        replacements = matching.replacements(declared)
        candidates = [disk for disk in free if disk in replacements or _could_mean(matching, declared, disk)]
        is_new_table = DiskEntry(entry.vm) not in matching.earlier
        for disk in matching.spare_disks(entry.vm):
            is_unclaimed = disk not in candidates and disk.id not in matching.consented
            if is_unclaimed and (is_new_table or _could_mean(matching, declared, disk)):
                candidates.append(disk)
        if not candidates:
            continue
        remedies = [f"add `{disk_option(matching.edit.cluster, entry, disk.label)}` to use it" for disk in candidates]
        if in_the_way := [disk for disk in candidates if _fills_lun_of(declared, disk)]:
            remedies += ["use another LUN", f"add `{in_the_way[0].erase_option}` to erase that disk"]
        else:
            remedies.append(matching.new_disk_remedy(entry))
        reason = "it could be " + " or ".join(_describe(matching, disk) for disk in candidates)
        matching.refuse(entry.key, f"tell which disk {matching.describe(entry)} means", reason, *remedies)


def _describe(matching: DiskMatching, disk: PresentDisk) -> str:
    entries = matching.records.get(disk.id).entries
    vm = disk.vm or (entries[-1].vm if entries else "")
    return f"{disk.label} of {vm}" if vm else disk.label


def _is_elsewhere(matching: DiskMatching, declared: DeclaredDisk, other_luns: Mapping[LunId, LunSurvey]) -> bool:
    """Refuse an entry and return True if its missing disk may still exist."""
    entry, edit = declared.entry, matching.edit
    known = matching.records.get(matching.records.id_of(entry))
    action = f"give {matching.describe(entry)} its disk"
    for lun, survey in other_luns.items():
        disks = [listed.entry.disk for listed in survey.disks]
        if not any(disk.id == known.id or disk.file == known.file for disk in disks):
            continue
        remedy = f"run `hvc add {'volume' if survey.kind is LunKind.VOLUME else 'disk'} {lun}` first"
        reason = f"it is on LUN {lun}, which the cluster does not use"
        matching.refuse(entry.key, action, reason, remedy, matching.new_disk_remedy(entry))
        return True
    unreadable = [lun for lun, _ in matching.present.cluster.catalog_problems]
    if unreadable:
        reason = f"it may be on LUN {unreadable[0]}, whose catalog cannot be used"
        matching.refuse(entry.key, action, reason, "see `hvc status`", matching.new_disk_remedy(entry))
    else:
        edit.note(f"the earlier disk of {entry} no longer exists")
    return bool(unreadable)


def _fills_lun_of(declared: DeclaredDisk, disk: PresentDisk) -> bool:
    return not declared.shape.on_volume and disk.disk.extent is None and disk.disk.lun == declared.shape.lun


def _could_mean(matching: DiskMatching, declared: DeclaredDisk, disk: PresentDisk) -> bool:
    known = matching.records.get(disk.id)
    if declared.entry in known.entries or disk.file.lower() == declared.file.lower() or _fills_lun_of(declared, disk):
        return True
    if declared.entry.name:
        return _could_be_further_disk(matching, declared, disk, known)
    return _could_be_first_disk(matching, declared, disk, known)


def _leaves_file(matching: DiskMatching, known: RememberedDisk) -> bool:
    return known.entry is not None and matching.edit.covers(*known.entry.key)


def _could_be_first_disk(
    matching: DiskMatching, declared: DeclaredDisk, disk: PresentDisk, known: RememberedDisk
) -> bool:
    """Return True if the VM may be an earlier one under a new name."""
    shape = declared.shape
    unregistered = matching.present.cluster.unregistered_vms
    if any(vm.disk.id == disk.id and vm.name.lower() == declared.entry.vm.lower() for vm in unregistered):
        return True
    if (disk.disk.removed_vm or "").lower() == declared.entry.vm.lower():
        return True
    if not known.entries:  # no table is known to have described it, so any similar one may
        folder = ntpath.dirname(disk.file)
        was_first = disk.file == f"{folder}\\{folder}.vhd"
        return was_first and disk.disk.lun == shape.lun and shape.blocks in (0, disk.disk.blocks)
    if known.entries[-1].name or not _leaves_file(matching, known):
        return False
    before = known.shape
    return before is None or before.lun == shape.lun or (shape.on_volume and before.blocks == shape.blocks)


def _could_be_further_disk(
    matching: DiskMatching, declared: DeclaredDisk, disk: PresentDisk, known: RememberedDisk
) -> bool:
    """Return True if the entry may be an earlier one with another name, or one that has moved to another VM."""
    entry = declared.entry
    has_same_name = disk.name.lower() == entry.name.lower()
    if not known.entries:
        return has_same_name or (entry.is_numbered and ntpath.dirname(disk.file) == entry.vm)
    last = known.entries[-1]
    leaves = _leaves_file(matching, known)
    if last.vm == entry.vm:
        return bool(last.name) and (leaves or has_same_name or (last.is_numbered and entry.is_numbered))
    has_same_name = has_same_name or last.name == entry.name
    if last.vm in matching.declared:
        return has_same_name or (leaves and known.shape == declared.shape)
    # A new VM does not take the further disks of one that is gone, once it has not taken the first.
    return has_same_name and entry.vm in matching.vms
