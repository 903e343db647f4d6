"""Applies an owner's report about virtual disks. The disks are the truth, and the database follows (decision 0059)."""

from __future__ import annotations

from model.cluster.definition import VirtualDisk
from model.cluster.vocabulary import GroupState, LunId
from model.storage.location import Location, OrderState
from model.storage.orders import NO_TOKEN, DiskOrder, OrderKind
from model.values import replace
from model.vms import vm_settings
from node.core.interface.disk_commands import ReportDisks

from .disk_changes import DiskChanges
from .disks import Disks
from .records import Group
from .tables import Tables
from .virtual_disks import VirtualDisks


class DiskReports:
    """Brings the database in step with the reported disks. It has no state of its own."""

    def __init__(self, database: Tables, disks: Disks, virtual: VirtualDisks, changes: DiskChanges) -> None:
        self._database = database
        self._disks = disks
        self._virtual = virtual
        self._changes = changes

    def apply(self, report: ReportDisks) -> bool:
        """Apply a report, and return False if it had no effect."""
        virtual = self._virtual
        if not virtual.is_new(report):
            return False
        name = report.group
        available = self._disks.available
        with self._changes.changing(virtual.user(name)):
            if problem := self._unusable(report):
                self._fail(virtual.user(name), problem)
            else:
                self._follow(report)
        if self._disks.available != available:
            self._database.layout_changed()
        return True

    def _follow(self, report: ReportDisks) -> None:
        virtual = self._virtual
        name = report.group
        if virtual.verifies(report):
            virtual.unverified.discard(name)
            virtual.uses[name] = replace(virtual.of(name), imported=False)
            self._drop_overlapped_memory(report)
        for known in virtual.news(report):
            virtual.remember(known)
        user = virtual.user(name)
        role = user.definition
        self._changes.redefine(user, role.with_disks(self._relocated(user, disk) for disk in role.disks))
        if role.vm.is_real or name in virtual.uses:
            self._changes.record_sizes(virtual.user(name))
        order = virtual.open_order(name)
        if order is not None and report.outcome is not None and virtual.ends_order(report):
            self._end(virtual.user(name), replace(order, state=report.outcome, reason=report.reason))
        self._drop_lost_checkpoints(virtual.user(name))
        if report.stopped:
            self._stop(virtual.user(name), report.reason)

    def _drop_overlapped_memory(self, report: ReportDisks) -> None:
        """Forget the extents for saved states that went to the reported layers before quorum was forced."""
        virtual = self._virtual
        layers: list[Location] = []
        for found in report.disks:
            layers += Location.of_layers(found.tree)
        for name, use in tuple(virtual.uses.items()):
            memory = Location(virtual.user(name).definition.disk.lun, use.memory)
            if use.memory is not None and any(map(memory.overlaps, layers)):
                virtual.uses[name] = replace(use, memory=None)

    def _relocated(self, user: Group, disk: VirtualDisk) -> VirtualDisk:
        """Return a disk at the place of its tree. After forced quorum, no order in this database may have moved it."""
        tree = self._virtual.tree(disk)
        if tree.anchor == (disk.lun, disk.anchor):
            return disk
        target = Location.of_layers(tree)[0]
        order = self._virtual.open_order(user.name)
        part = next((part for part in (order.parts if order else ()) if part.target == target), None)
        if part is None:
            self._disks.take(target, self._disks.next_token())
        if disk.id == user.definition.disk.id:
            memory = None if part is None else part.memory
            self._virtual.uses[user.name] = replace(self._virtual.of(user.name), memory=memory)
        file = self._free_file(user, disk, target.lun) if part is None else part.file
        size = 0 if tree.shared else tree.blocks + 1
        return replace(disk, serial=disk.id, lun=target.lun, extent=target.extent, file=file, measured_blocks=size)

    def _free_file(self, user: Group, disk: VirtualDisk, lun: LunId) -> str:
        """Return the file of a disk that is found on a LUN, with its id added if this database has a namesake there."""
        path = disk.file_of(user.name)
        for other_user, other in self._virtual.disks_on(lun):
            if other.id != disk.id and other.file_of(other_user.name).lower() == path.lower():
                stem, _, extension = path.rpartition(".")
                return f"{stem}-{disk.id}.{extension}"
        return disk.file

    def _unusable(self, report: ReportDisks) -> str:
        """Return why a user cannot follow its disk to the place that an anchor forwards to, and the remedy; or ""."""
        name = report.group
        for found in report.disks if report.stopped else ():
            target = Location.of_layers(found.tree)[0]
            if target in self._virtual.locations(self._virtual.user(name)) or self._disks.is_free(target, besides=name):
                continue
            lun = target.lun
            start = f"its disk was moved to LUN {lun} before quorum was forced"
            others = [user for user, place in self._disks.occupied(lun) if user != name and place.overlaps(target)]
            if others:
                other = self._virtual.describe(others[0])
                return f"{start}, but this database has {other} there; start or remove {other}, then start {name}"
            if target.extent is not None and self._disks.volume_on(lun) is None:
                return f"{start}; add that volume again with `hvc add volume {lun}`, then start {name}"
            return f"{start}, but this database has reserved that location for another use"
        return ""

    def _fail(self, user: Group, reason: str) -> None:
        if (order := self._virtual.open_order(user.name)) is not None:
            self._end(user, replace(order, state=OrderState.FAILED, reason=reason))
        if user.runs:
            self._database.put(
                replace(self._virtual.user(user.name), state=GroupState.FAILED, cause="disk", reason=reason)
            )

    def _stop(self, user: Group, reason: str) -> None:
        """End an instance that has found a forwarding anchor. The next one fences the new place."""
        if (order := self._virtual.open_order(user.name)) is not None:
            self._virtual.put_order(user.name, replace(order, offline=NO_TOKEN))
        if user.runs:
            self._database.put(replace(user, state=GroupState.OFFLINE, cause="disk", reason=reason))

    def _end(self, user: Group, order: DiskOrder) -> None:
        virtual = self._virtual
        name = user.name
        completed = order.state is OrderState.COMPLETED
        virtual.put_order(name, order)
        match order.kind:
            case OrderKind.CHECKPOINT if completed and order.taking is not None:
                virtual.put_checkpoints(name, virtual.checkpoints(name).with_checkpoint(order.taking))
            case OrderKind.RESTORE if completed and order.checkpoint in virtual.pins(name):
                virtual.put_checkpoints(name, replace(virtual.checkpoints(name), current=order.checkpoint))
            case OrderKind.RESTORE if not completed:  # only some of its disks may be restored
                self._database.put(user.wanted(False))
            case OrderKind.MERGE | OrderKind.INSPECT if not completed:
                virtual.uses[name] = replace(virtual.of(name), gave_up=user.fencing_token)
            case OrderKind.ATTACH if not completed:
                self._detach(user, order)
            case OrderKind.DETACH if completed:
                self._detach(user, order)
            case _:
                pass

    def _detach(self, user: Group, order: DiskOrder) -> None:
        role = user.definition
        leaving = {part.disk for part in order.parts}
        for disk in user.definition.data_disks:
            if disk.id in leaving and order.with_drive:
                role = vm_settings.without_device(role, disk.drive)
        kept = tuple(disk for disk in role.data_disks if disk.id not in leaving)
        self._changes.redefine(user, replace(role, data_disks=kept))

    def _drop_lost_checkpoints(self, user: Group) -> None:
        """Forget the checkpoints that were removed from the disks before quorum was forced."""
        checkpoints = self._virtual.checkpoints(user.name)
        lost = []
        for disk in user.definition.disks:
            pins = self._virtual.tree(disk).pins
            lost += [old.id for old in checkpoints.checkpoints if disk.id in old.disks and old.id not in pins]
        self._virtual.put_checkpoints(user.name, checkpoints.without(lost))
