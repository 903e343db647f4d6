"""Checks that the LUNs alone give every disk and checkpoint, unless an operator has deleted it.

Only an operator's request deletes anything. What a database forgets, through forced quorum or otherwise, still exists.
After each change to a catalog, the LUN is read as `hvc lun ls` reads it. `sectors` checks the disks' contents.
"""

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, NamedTuple

from model.cluster.vocabulary import HEADER_BLOCKS, LunId
from model.storage.catalog import CatalogEntry, CatalogError, ListedDisk, after_moves
from model.storage.catalog_format import LABEL_LBA, Label, read_lun
from node.core.interface.catalog_commands import EndMount
from node.core.interface.commands import ChangeVm, parts
from node.core.interface.disk_commands import DropCheckpoints, DropGroup, DropVhd
from node.core.interface.requests import RecordRequest

from .disk_state import DiskState
from .exemptions import ExcusingWorld, Exemption
from .stored_disk import CURRENT

if TYPE_CHECKING:
    from node.core.database.database import Database
    from node.core.interface.messages import Entry
    from sim.world.interface import MediumChange


class DiskVersion(NamedTuple):
    """A disk as it is now (CURRENT), or in one checkpoint."""

    disk: int
    checkpoint: int = CURRENT


class _Fate(NamedTuple):
    """The latest word on a version: that of the entry with this term and index."""

    term: int
    position: int
    exists: bool


def versions_in(database: Database) -> dict[DiskVersion, str]:
    """Return the path of each disk that a database shows to operators, and the name of each lasting checkpoint."""
    versions = {}
    for user in database.virtual.users():
        use = database.virtual.of(user.name)
        for disk in () if use.deleted or user.definition.resources else user.definition.disks:
            versions[DiskVersion(disk.id)] = disk.file_of(user.name)
            for checkpoint in use.checkpoints.checkpoints:
                if disk.id in checkpoint.disks and not checkpoint.holder:
                    versions[DiskVersion(disk.id, checkpoint.id)] = checkpoint.name
    return versions


def _is_untouched(before: Label | None, label: Label, change: MediumChange) -> bool:
    """Return True if a write has neither replaced nor changed the committed catalog."""
    is_same = before is not None and (before.half, before.checksum) == (label.half, label.checksum)
    return is_same and not any(lba in label.blocks for lba in change.before)


class CatalogChecker:
    """Compares the catalogs with what operators have created and deleted in any force epoch."""

    def __init__(self, world: ExcusingWorld, counts: dict[str, int], disks: Mapping[int, DiskState]) -> None:
        self._world = world
        self._counts = counts
        self._disks = disks
        self._fates: dict[DiskVersion, _Fate] = {}
        self._labels: dict[LunId, Label] = {}
        self._entries: dict[int, list[CatalogEntry]] = {}  # by disk, from all LUNs
        self._created: dict[str, set[int]] = {}  # the disks of each request
        self._acknowledged: set[int] = set()

    def is_deleted(self, disk: int) -> bool:
        """Return True if an operator has deleted a disk, and no later mount has found it."""
        fate = self._fates.get(DiskVersion(disk))
        return fate is not None and not fate.exists

    def committed(
        self, entry: Entry, before: Mapping[DiskVersion, str], after: Mapping[DiskVersion, str], database: Database
    ) -> None:
        """Note what an entry of any force epoch's log has created, deleted or found."""
        commands = parts(entry.command)
        added = after.keys() - before.keys()
        fates = dict.fromkeys(added, True)
        if isinstance(commands[0], EndMount) and not database.catalogs.needs_mount:
            self._counts["mounts"] = self._counts.get("mounts", 0) + 1
            fates = dict.fromkeys(after, True)  # including those whose deletion no LUN had recorded
        elif isinstance(commands[0], EndMount):  # a LUN that is mounted later may show that a checkpoint is incomplete
            fates = {version: True for version in added if version.checkpoint == CURRENT}
        if any(isinstance(command, DropGroup | DropVhd | DropCheckpoints | ChangeVm) for command in commands):
            fates |= dict.fromkeys(before.keys() - after.keys(), False)
        for version, exists in fates.items():
            fate = _Fate(entry.term, entry.index, exists)
            self._fates[version] = max(fate, self._fates.get(version, fate))
        for disk in sorted({version.disk for version in fates}):
            if disk in self._disks:
                self._disks[disk].removed = self.is_deleted(disk)
            self.check(disk)
        if isinstance(commands[-1], RecordRequest) and added:
            self._created[commands[-1].id] = {version.disk for version in added}

    def acknowledged(self, request: str) -> None:
        """Check the disks of a request that has succeeded without reservation, although they may still be blank."""
        for disk in sorted(self._created.pop(request, ())):
            self._acknowledged.add(disk)
            self.check(disk)

    def changed(self, change: MediumChange) -> None:
        """Check a write to the blocks before a LUN's first extent."""
        lun = change.lun
        medium = self._world.array.media[lun]
        before = self._labels.get(lun)
        try:
            label = Label.decode(medium.block(LABEL_LBA))
            if label is not None and _is_untouched(before, label, change):
                return
            contents = read_lun(medium.read)
        except CatalogError as error:
            raise self._world.violation(f"a write has damaged a catalog: LUN {lun} {error}") from None
        if contents is None:
            raise self._world.violation(f"a write has damaged a catalog: LUN {lun} has no label")
        self._labels[lun] = contents.label
        were_here = [disk for disk, entries in self._entries.items() if any(old.disk.lun == lun for old in entries)]
        for disk in were_here:
            self._entries[disk] = [entry for entry in self._entries[disk] if entry.disk.lun != lun]
        for entry in contents.catalog.entries:
            self._entries.setdefault(entry.disk.id, []).append(entry)
        for disk in were_here:
            self.check(disk)

    def _find(self, disk: int) -> list[ListedDisk]:
        media = self._world.array.media
        entries = self._entries.get(disk, ())
        listed = [ListedDisk.at(one, media[one.disk.lun].read(one.disk.anchor, HEADER_BLOCKS)) for one in entries]
        return [one for one in after_moves(listed) if one.is_here]

    def check(self, disk: int) -> None:
        """Check that the LUNs list a disk that was acknowledged or written, with its layers and its checkpoints."""
        state = self._disks.get(disk)
        stored = None if state is None else state.stored
        if self.is_deleted(disk) or (stored is None and disk not in self._acknowledged):
            return
        name = f"disk {disk}" if state is None else state.name
        found = self._find(disk)
        if len(found) != 1 or (stored is not None and found[0].tree != stored.tree):
            raise self._world.violation(f"the LUNs alone do not give a disk: {name} is in {len(found)} catalogs")
        for version, fate in self._fates.items():
            if version.disk == disk and fate.exists and version.checkpoint not in (CURRENT, *found[0].checkpoints.ids):
                raise self._world.violation(f"the LUNs alone do not give checkpoint {version.checkpoint} of {name}")

    def problems(self, database: Database) -> Iterator[str]:
        """Yield what a repaired cluster has not mounted, or not recorded under its present name."""
        if not self._world.definition.paths:
            return
        if database.catalogs.scans:
            yield "the array has not been searched since quorum was forced"
        for state in database.catalogs.states.values():
            is_behind = not state.mounted or (state.shared and state.stored < state.revision)
            if is_behind and not self._world.excuses(Exemption.CATALOG_WITH_PROBLEM, when=bool(state.problem)):
                yield f"the catalog of LUN {state.lun} is not in step with the database"
        settled = {lun for lun, state in database.catalogs.states.items() if state.stored == state.revision}
        for version, name in versions_in(database).items():
            for found in self._find(version.disk):
                checkpoint = found.checkpoints.get(version.checkpoint)
                listed = found.entry.disk.file if checkpoint is None else checkpoint.name
                if found.entry.disk.lun in settled and listed != name:
                    yield f"LUN {found.entry.disk.lun} lists {name!r} as {listed!r}"
