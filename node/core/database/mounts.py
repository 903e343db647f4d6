"""Applies the commands about catalogs. A mount replaces what the database knows about a LUN (decision 0070).

The LUN says which disks, checkpoints and VMs exist. The database keeps only the roles of the VMs that it knew. Every
other disk becomes a detached one, and keeps its checkpoints and its VM's configuration until the VM is registered.
"""

from collections.abc import Container, Sequence
from typing import Protocol

from model.cluster.definition import OBJECT_NAME, Role, VirtualDisk
from model.cluster.force_epochs import epoch_of_fencing_token
from model.cluster.settings import ClusterSettings
from model.cluster.vocabulary import NO_NODE, FencingToken, LunId
from model.storage.catalog import CatalogError, ListedDisk
from model.storage.catalog_format import unpack
from model.storage.checkpoints import CheckpointTree
from model.storage.location import initial_tree
from model.storage.orders import NO_TOKEN
from model.values import replace
from model.vms import vm_settings
from node.core.interface.catalog_commands import (
    BeginMount,
    CatalogCommand,
    EndMount,
    MountedLun,
    MountResult,
    RemountLun,
    ReportCatalog,
)

from .catalogs import Catalogs, as_listed
from .disk_changes import DiskChanges
from .disks import Disks
from .records import CatalogState, DiskUse, Group, PowerState
from .tables import Tables
from .virtual_disks import VirtualDisks, stand_in_name


def describe_replaced(lun: LunId) -> str:
    """Return the problem of a volume whose label is not the one that this database has last written."""
    return f"is not as the cluster left it; stop its VMs, then read its catalog again with `hvc add volume {lun}`"


class StorageTables(Tables, Protocol):
    """The parts of the database that a mount changes. `Database` implements this."""

    virtual: VirtualDisks
    catalogs: Catalogs
    disks: Disks
    disk_changes: DiskChanges
    settings: ClusterSettings


class Mounts:
    """Brings the database in step with the catalogs. It has no state of its own."""

    def __init__(self, database: StorageTables) -> None:
        self._database = database
        self._virtual = database.virtual
        self._catalogs = database.catalogs
        self._disks = database.disks
        self._changes = database.disk_changes

    def apply(self, command: CatalogCommand) -> bool:
        """Apply a command, and return False if it had no effect."""
        match command:
            case RemountLun():
                reason = f"LUN {command.lun} was mounted again before its outcome was known"
                self._unmount(self._disks.linked_by_orders(command.lun), reason, outcome_unknown=True)
                self._database.layout_changed()
            case BeginMount():
                newest = max((user.fencing_token for user in self._virtual.users()), default=NO_TOKEN)
                self._catalogs.mounter = command.node
                self._catalogs.mount_token = self._disks.next_token(newest)
            case _ if not self._catalogs.is_new(command):
                return False
            case ReportCatalog():
                self._reported(command)
            case EndMount():
                return self._end(command)
        return True

    def quorum_forced(self) -> None:
        """Note that this database may have missed any change to any LUN."""
        reason = "quorum was forced before its outcome was known"
        self._unmount(tuple(self._catalogs.states), reason, outcome_unknown=True)
        self._catalogs.scans = True
        self._catalogs.mounter = NO_NODE

    def _unmount(self, luns: Sequence[LunId], reason: str, *, outcome_unknown: bool = False) -> None:
        for user in tuple(self._virtual.users()):
            if any(location.lun in luns for location in self._virtual.locations(user)):
                self._changes.abandon(user, reason, outcome_unknown=outcome_unknown)
                self._database.put(user)
            if any(lun in luns for lun in user.definition.luns):
                self._disks.end_holds(user.name)
                if user.runs:
                    self._database.put(user.taken_offline("disk", reason, waiting=True))
        for lun in luns:
            self._catalogs.unmount(lun)

    def _reported(self, report: ReportCatalog) -> None:
        state = self._catalogs.states[report.lun]
        if not report.problem and report.revision <= state.revision:
            self._catalogs.states[state.lun] = replace(state, stored=report.revision)
        elif not state.stored:  # no VM or order has used the LUN, so the database has nothing to lose
            self._unmount([state.lun], f"LUN {state.lun} is not blank")
        else:
            self._catalogs.states[state.lun] = replace(state, problem=report.problem or describe_replaced(state.lun))
            self._database.layout_changed()

    def _end(self, command: EndMount) -> bool:
        try:
            result = unpack(MountResult, command.result)
        except CatalogError:
            return False
        catalogs = self._catalogs
        catalogs.mounter = NO_NODE
        catalogs.scans = False
        for found in result.discovered:
            self._add(found)
        for lun, problem in result.problems:
            catalogs.states[lun] = replace(catalogs.states[lun], problem=problem)
        for found in result.mounted:
            catalogs.states[found.lun] = CatalogState(found.lun, found.shared, mount=command.token)
            if tokens := [token for token in _tokens(found) if epoch_of_fencing_token(token) == self._database.epoch]:
                self._disks.next_token(FencingToken(max(tokens)))
        self._replace_users(result.mounted)
        catalogs.touch(found.lun for found in result.mounted)
        for found in result.mounted:
            self._disks.mounted(found)
        self._database.layout_changed()
        return True

    def _add(self, found: MountedLun) -> None:
        if found.lun in self._catalogs.states or self._disks.lun_problem(found.lun, shared=found.shared):
            return
        if found.shared and found.catalog is not None:
            self._disks.add_found_volume(found.lun, found.catalog)
        self._catalogs.unmount(found.lun)

    def _replace_users(self, mounted: Sequence[MountedLun]) -> None:
        luns = {found.lun for found in mounted}
        listing = {found.lun for found in mounted if found.catalog is not None}
        disks: dict[int, ListedDisk] = {}
        for found in mounted:
            disks |= {listed.entry.disk.id: listed for listed in found.disks}
        users = [user for user in self._virtual.users() if _uses_any(user.definition, luns, disks)]
        for user in users:
            for entry in self._catalogs.entries(user):
                if entry.disk.lun not in listing:
                    known = self._virtual.found(entry.disk)
                    disks.setdefault(entry.disk.id, ListedDisk(entry, None if known is None else known.tree))
            for disk in user.definition.disks:
                if disk.id not in disks:
                    self._virtual.forget(disk)
        for listed in disks.values():
            self._remember(listed)
        vms = {listed.entry.vm.key: listed.entry.vm for listed in disks.values() if listed.entry.vm is not None}
        present = set(disks)
        # The configuration of a VM on an unmounted LUN may still name a disk that another VM has attached since.
        outdated = {key for key, vm in vms.items() if self._catalogs.problem(vm.disk.lun)}
        users.sort(key=lambda user: user.definition.key in outdated)
        for user in users:
            self._disks.next_token(user.fencing_token)
            vm = vms.get(user.definition.key)
            # A VM awaits registration if it was renamed, or if it would start without a disk on an unknown LUN.
            is_whole = vm is not None and all(disk.id in present or disk.lun in luns for disk in vm.disks)
            if vm is not None and is_whole and vm.name == user.name and vm.disk.id in disks:
                self._keep_vm(user, vm, disks)
            else:
                self._changes.unlist(user)
        for vm in vms.values():
            _drop_removed_checkpoints(self._mounted_disks(vm, disks), disks)
        for listed in disks.values():
            self._add_detached(listed)

    def _mounted_disks(self, vm: Role, disks: dict[int, ListedDisk]) -> list[ListedDisk]:
        """Return a VM's disks on mounted LUNs. The others may have checkpoints that this database has missed."""
        unmounted = {state.lun for state in self._catalogs.unmounted}
        present = (disks[disk.id] for disk in vm.disks if disk.id in disks)
        return [listed for listed in present if listed.entry.disk.lun not in unmounted]

    def _remember(self, listed: ListedDisk) -> None:
        disk = listed.entry.disk
        if listed.tree is not None:
            self._virtual.remember_tree(disk, listed.tree)
        elif not listed.is_damaged:
            self._virtual.forget(disk)
        else:  # a generation keeps the disk from being formatted
            self._virtual.remember_tree(disk, replace(initial_tree(disk), generation=1, order=listed.entry.order))

    def _keep_vm(self, group: Group, vm: Role, unused: dict[int, ListedDisk]) -> None:
        """Give a group the configuration `vm`, and take that VM's disks out of `unused`."""
        old = group.definition
        role = replace(old, vm=vm.vm)
        if vm.vm.network != old.vm.network and vm.vm.network not in self._networks():
            role = replace(role, vm=replace(vm.vm, network=old.vm.network))  # the switch was lost with the database
        unchanged = {as_listed(disk, old.name): disk for disk in old.disks}
        memory = unused[vm.disk.id].entry.memory
        mounted = self._mounted_disks(vm, unused)
        checkpoints = _common_checkpoints(mounted)
        disks = []
        for wanted in vm.disks:
            if (listed := unused.pop(wanted.id, None)) is not None:
                disk = replace(_measured(listed), drive=wanted.drive)
                disks.append(unchanged.get(disk, disk))
            elif wanted.drive:  # it was detached, but only its own LUN has recorded that
                role = vm_settings.without_device(role, wanted.drive)
        role = role.with_disks(disks)
        use = self._virtual.of(old.name)
        grows = any(map(self._virtual.grows, disks))
        self._virtual.uses[old.name] = replace(use, checkpoints=checkpoints, memory=memory, uncounted=grows)
        power = group.power if role.disk.id == old.disk.id else PowerState(discards=True)
        self._database.put(replace(group, definition=role, fencing_token=self._disks.next_token(), power=power))
        self._virtual.drop_unpinned_checkpoints(role.name, [listed.entry.disk for listed in mounted])

    def _networks(self) -> set[str]:
        used = (role.vm.network for role in self._database.definitions)
        return {"", *used, *self._database.settings.added_vm_networks}

    def _add_detached(self, listed: ListedDisk) -> None:
        entry = listed.entry
        disk = _measured(listed)
        vm = entry.vm
        if vm is not None:
            disk = disk.with_system_of(vm.vm)
            if not OBJECT_NAME.fullmatch(vm.name):
                vm = replace(vm, name=f"Recovered-{disk.id}")
        self._changes.add_stand_in(disk, min(self._database.members), self._disks.next_token())
        self._virtual.uses[stand_in_name(disk)] = DiskUse(
            checkpoints=listed.checkpoints.of_disk(disk.id),
            memory=entry.memory,
            uncounted=self._virtual.grows(disk),
            unregistered=vm,
        )


def _tokens(found: MountedLun) -> list[int]:
    """Return the tokens that new ones must outrank. A merge may have committed after the catalog was written."""
    tokens = [listed.tree.order for listed in found.disks if listed.tree is not None]
    return tokens if found.catalog is None else [found.catalog.token, *tokens]


def _uses_any(role: Role, luns: Container[LunId], disks: Container[int]) -> bool:
    return not role.resources and any(disk.lun in luns or disk.id in disks for disk in role.disks)


def _common_checkpoints(disks: Sequence[ListedDisk]) -> CheckpointTree:
    """Return the checkpoints of a VM's disks, without those whose removal one of their catalogs has recorded."""
    tree = CheckpointTree()
    for listed in disks:
        tree = tree.joined(listed.entry.checkpoints)
    for listed in disks:
        expected = {checkpoint.id for checkpoint in tree.checkpoints if listed.entry.disk.id in checkpoint.disks}
        tree = tree.without(expected.difference(listed.entry.checkpoints.ids))
    return tree


def _drop_removed_checkpoints(present: Sequence[ListedDisk], disks: dict[int, ListedDisk]) -> None:
    """Make the disks of an unregistered VM agree, or a removed checkpoint would return with only some of them.

    The same goes for a checkpoint that was interrupted before every disk had committed it.
    """
    common = _common_checkpoints(present)
    kept = set(common.ids)
    for listed in present:
        if listed.tree is not None:
            kept -= set(common.of_disk(listed.entry.disk.id).ids).difference(listed.tree.pins)
    for listed in present:
        checkpoints = listed.entry.checkpoints
        entry = replace(listed.entry, checkpoints=checkpoints.without(set(checkpoints.ids).difference(kept)))
        disks[entry.disk.id] = replace(listed, entry=entry)


def _measured(listed: ListedDisk) -> VirtualDisk:
    """Return a disk with its size, because its own LUN may have grown beyond it."""
    if listed.tree is None:
        return listed.entry.disk
    return replace(listed.entry.disk, measured_blocks=0 if listed.tree.shared else listed.tree.blocks + 1)
