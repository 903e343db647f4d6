"""Routes the events of storage to the checkers of LUNs and sectors, and checks that a fencing token has one VM.

The checks use the commands that the array executed, the replies that guests and clients got, and the committed log.
"""

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Final

from model.cluster.definition import VirtualDisk
from model.cluster.vocabulary import (
    FIRST_EXTENT,
    OWN_LUN_ANCHOR,
    US_PER_S,
    FencingToken,
    GroupState,
    LunId,
    NodeId,
    ReservationKey,
)
from model.history.facts import Fact
from model.storage.layers import LayerTree
from model.storage.scsi import Status
from node.core.interface.disk_tasks import ChangeDrives, DiskInstruction, DiskTask, MoveDisks
from san.core.interface import JournalEntry

from .disk_state import CheckedDisk
from .exemptions import ExcusingWorld, Exemption
from .identities import IdentityChecker
from .reservations import REGISTERS, ReservationChecker
from .sectors import SectorChecker
from .volumes import VolumeChecker

if TYPE_CHECKING:
    from node.core.database.database import Database, Group, Member
    from sim.world.interface import MediumChange, NodeProcess, VmInstance

    from .resources import ResourceChecker

_WRITES: Final = frozenset(("WRITE", "COMPARE AND WRITE", "ORWRITE", "UNMAP"))
STALLED_US: Final = US_PER_S
"""A healthy array responds a thousand times faster."""


class DiskChecker:
    """Checks all LUNs but the witness."""

    def __init__(
        self, world: ExcusingWorld, counts: dict[str, int], refused_at_us: dict[str, int], roles: ResourceChecker
    ) -> None:
        self._world = world
        self._violation = world.violation
        self._counts = counts
        self._refused_at_us = refused_at_us
        self._roles = roles
        self.sectors = SectorChecker(world, counts)
        self._own_luns: dict[LunId, ReservationChecker] = {}
        self._volumes = {volume.lun: VolumeChecker(world, volume.lun) for volume in world.definition.volumes}
        self._identities = IdentityChecker(world)
        self._present = {disk.id for _, disk in world.definition.virtual_disks()}
        self._writer: CheckedDisk | None = None  # of the latest write, whose journal entry comes next
        self._boots: set[tuple[str, int]] = set()
        self._real_guests: set[tuple[str, int]] = set()
        self._ended: set[tuple[str, int]] = set()
        self._handed = self.sectors.journals.handed

    def layout_changed(self) -> None:
        """Follow the newest database that any node has applied."""
        world = self._world
        databases = (machine.core.replica.database for machine in world.machines.values() if machine.run_id)
        newest = max(databases, key=lambda database: database.layout.version)
        self._identities.follow(newest)
        for volume in world.definition.volumes:
            if volume.lun not in self._volumes:
                self._volumes[volume.lun] = VolumeChecker(world, volume.lun)
        # Forced quorum can commit an old request for a disk. That disk is checked if the mount of its LUN keeps it.
        unmounted = {state.lun for state in newest.catalogs.unmounted}
        for _, definition in world.definition.virtual_disks():
            if definition.id in self._present or definition.lun in unmounted:
                continue
            if definition.id not in self.sectors.disks:
                self._check_outranks(definition)
            self._present.add(definition.id)

    def _check_outranks(self, new: VirtualDisk) -> None:
        """Check that a new disk's token exceeds that of every disk that was in its place."""
        for old in self.sectors.disks.values():
            if old.anchor == (new.lun, new.anchor) and old.fence >= new.created:
                raise self._violation(f"a new disk has token {new.created}, but {old.name} used {old.fence} there")

    def _own_lun(self, lun: LunId) -> ReservationChecker:
        if lun not in self._own_luns:
            self._own_luns[lun] = ReservationChecker(self._world, lun)
        return self._own_luns[lun]

    def _online_on_own_lun(self, lun: LunId, name: str, node: NodeId, token: int) -> None:
        # Forced quorum can discard a volume, after which a VM may have its LUN to itself.
        if self._world.definition.volume_on(lun) is None:
            self._volumes.pop(lun, None)
        self._own_lun(lun).online(name, node, token)

    def _lun(self, lun: LunId) -> VolumeChecker | ReservationChecker:
        return self._volumes.get(lun) or self._own_lun(lun)

    # The array

    def powered_on(self, lun: LunId) -> None:
        """Check a LUN's reservation after the array has restarted."""
        self._lun(lun).powered_on()

    def changed(self, change: MediumChange) -> None:
        """Check a write or an unmap."""
        self._writer = self.sectors.changed(change)
        vm = change.sender
        volume = self._volumes.get(change.lun)
        if change.blocks.start < (OWN_LUN_ANCHOR if volume is None else FIRST_EXTENT):
            self.sectors.catalogs.changed(change)
            return
        if volume is None:
            return
        if vm is None:
            volume.claimed(change)
        elif self._writer is None:
            volume.prepared(change, self.sectors.uses[vm])

    def journal(self, entry: JournalEntry) -> None:
        """Check a command that the array executed or rejected."""
        is_write = entry.command in _WRITES
        if is_write and entry.status is Status.RESERVATION_CONFLICT:
            self._refused_at_us[entry.nexus.initiator] = self._world.now
            self._counts["refused writes"] = self._counts.get("refused writes", 0) + 1
        if entry.status is not Status.GOOD:
            return
        lun = self._lun(entry.lun)
        if is_write:
            lun.wrote(entry, self._writer)
            return
        lun.executed(entry)
        if entry.lun in self._volumes:
            self._own_lun(entry.lun).executed_on_volume(entry)
        if entry.command in REGISTERS and entry.service_key and (key := ReservationKey.decode(entry.service_key)):
            for use in self._open_disks(key.node, entry.lun):
                lun.registers(key, use)

    def _open_disks(self, node: NodeId, lun: LunId) -> Iterator[CheckedDisk]:
        machine = self._world.machines.get(node)
        for vm in () if machine is None else machine.vms.values():
            for tree in vm.core.trees:
                use = self.sectors.uses[vm][tree.disk]
                if tree.lun == lun and tree.anchor == use.disk.anchor:
                    yield use

    def online(self, fact: Fact) -> None:
        """Check a LUN that a node reports as reserved for a group."""
        lun = LunId(int(fact.get("lun") or 0))
        if lun not in self._volumes:
            self._own_lun(lun).online(str(fact.get("group")), fact.node, int(fact.get("fencing_token") or 0))

    # Journals

    def acknowledged(self, vm: VmInstance, sequence: int, payload: bytes) -> None:
        """Check a record that a VM acknowledges to a client."""
        self.sectors.journals.acknowledged(self.sectors.uses[vm][vm.start.disks[0].known.disk], sequence, payload)

    def records(self, group: str) -> int:
        """Return the number of records in a VM's journal."""
        role = next(role for role in self._world.definition.groups if role.name == group)
        disk = self.sectors.disks.get(role.disk.id)
        return 0 if disk is None else disk.current.records

    # Liveness

    def stale_registrations(self, group: Group, members: Mapping[NodeId, Member]) -> Iterator[str]:
        """Describe the registrations on an online group's LUNs whose fencing token or admission number is obsolete."""
        for disk in group.definition.disks:
            state = self.sectors.disks.get(disk.id)
            token = max(group.fencing_token, 0 if state is None else state.fence)
            current = {ReservationKey(FencingToken(token), group.owner)}
            if disk.extent is not None:
                current = {ReservationKey(member.admission, member.id) for member in members.values() if member.up}
            for nexus, key in self._world.array.core.image_of(disk.lun).registrations:
                if ReservationKey.decode(key) not in (None, *current):
                    yield f"{nexus} is still registered on LUN {disk.lun} of {group.name} with key {key:016x}"

    def problems(self, database: Database) -> Iterator[str]:
        """Yield the work on disks that has not ended, and what the database has wrong about a running VM's disks."""
        yield from self.sectors.catalogs.problems(database)
        for machine in self._world.machines.values():
            for run in machine.core.groups.runs.values() if machine.alive else ():
                if not run.boots:
                    yield f"the work on the disks of {run.group}, which is off, has not ended"
            for vm in machine.vms.values():
                if vm.overwriter.waited_us(self._world.now) > STALLED_US and not vm.core.halted:
                    yield f"{vm.group} is waiting for its disk"
        for group in database.groups.values():
            if group.state is GroupState.ONLINE and not group.definition.resources:
                yield from self._unsettled(database, group)

    def _unsettled(self, database: Database, group: Group) -> Iterator[str]:
        if (order := database.virtual.open_order(group.name)) is not None:
            yield f"the work on the disks of {group.name} ({order.kind.name.lower()}) has not ended"
            return
        checkpoints = database.virtual.checkpoints(group.name).checkpoints
        for disk in group.definition.disks:
            state = self.sectors.disks.get(disk.id)
            if state is None or state.stored is None:
                yield f"{group.name} is online, but has not opened its disk on LUN {disk.lun}"
                continue
            tree = state.stored.tree
            known = database.virtual.tree(disk)
            if (disk.lun, known.layers) != (tree.lun, tree.layers):
                yield f"the database does not know the layers of {state.name} on LUN {tree.lun}"
            listed = {checkpoint.id for checkpoint in checkpoints if disk.id in checkpoint.disks}
            if not listed.issubset(tree.pins):
                yield f"the database lists a checkpoint that {state.name} lacks"
            has_leftovers = not listed.issuperset(tree.pins) or tree.next_merge() is not None
            is_held = bool(database.disks.holds_on(group.name))
            if has_leftovers and not self._world.excuses(Exemption.HELD_LAYER, when=is_held):
                yield f"{state.name} keeps the layer of a removed checkpoint"

    # VM lifecycle

    def vm_started(self, machine: NodeProcess, vm: VmInstance) -> None:
        """Check that a VM boots only once per fencing token, and only after all its disks were fenced for that token.

        A newer owner may already hold the disks. A node that froze between reserving and booting boots the VM when it
        resumes, and the array then rejects its VM's writes.
        """
        boot = (vm.group, vm.fencing_token)
        if boot in self._boots:
            raise self._violation(f"{vm.group} boots again on node {vm.node} with fencing token {vm.fencing_token}")
        self._boots.add(boot)
        self.sectors.checkpoints.ordered(vm, machine.core.replica.database)
        for disk in vm.start.disks:
            self._fenced(vm, disk.known, vm.fencing_token)

    def instructed(self, machine: NodeProcess, vm: VmInstance, instruction: DiskInstruction) -> None:
        """Check that the disks and the LUNs that a task adds to a VM are fenced."""
        if isinstance(instruction, DiskTask):
            self.sectors.forget_detached(vm)
            self.sectors.checkpoints.ordered(vm, machine.core.replica.database)
        if isinstance(instruction, ChangeDrives):
            for disk in instruction.attach:
                self._fenced(vm, disk.known, instruction.order)
        elif isinstance(instruction, MoveDisks):
            for target in instruction.targets:
                if not target.firsts:
                    self._online_on_own_lun(target.lun, vm.group, vm.node, instruction.order)

    def _fenced(self, vm: VmInstance, known: LayerTree, token: int) -> None:
        use = self.sectors.give(vm, known, token)
        disk = use.disk
        disk.removed = self.sectors.catalogs.is_deleted(known.disk)
        if known.anchor == disk.anchor:  # otherwise the instance finds only a forward
            disk.fence = max(disk.fence, token)
        if known.shared:
            self._volumes[known.lun].online(use, known.base.first)
        else:
            self._online_on_own_lun(known.lun, disk.name, vm.node, token)

    def vm_online(self, vm: VmInstance, memory: bytes | None) -> None:
        """Check a guest that begins to run."""
        self.sectors.checkpoints.vm_runs(vm, self.sectors.uses[vm], memory)
        if vm.start.real is not None:
            self._real_guests.add((vm.group, vm.fencing_token))

    def handed_over(self, fact: Fact) -> None:
        """Check that the source of a live migration is paused when ownership passes to the target."""
        if not fact.get("resumes"):
            return
        name = str(fact.get("group"))
        handed = int(fact.get("previous") or int(fact.get("fencing_token") or 0) - 1)
        self._handed[name] = max(self._handed.get(name, 0), handed)
        for machine in self._world.machines.values():
            sim = machine.vms.get(name)
            if sim is not None and sim.fencing_token == handed and sim.core.serves and not sim.core.paused:
                raise self._violation(f"{name} was handed over, but its VM still runs on node {machine.node}")

    def paused(self, sim: VmInstance) -> None:
        """Check that a VM that reports being paused has no write in flight."""
        if not sim.core.paused:
            raise self._violation(f"{sim.group} reports that it is paused while a write is in flight")

    def continued(self, group: str, fencing_token: FencingToken) -> None:
        """Check that a paused VM does not resume on the source after its handover."""
        if fencing_token <= self._handed.get(group, 0):
            raise self._violation(f"{group} (fencing token {fencing_token}) resumed after it was handed over")

    def ended(self, group: str, fencing_token: FencingToken) -> None:
        """Record that the owner reported the group as offline or failed under this fencing token."""
        self._ended.add((group, fencing_token))

    def begun(self, fact: Fact) -> None:
        """Check that a node does not arbitrate with a fencing token that it reported as ended."""
        boot = (str(fact.get("group")), int(fact.get("fencing_token") or 0))
        if boot in self._ended:
            raise self._violation(f"node {fact.node} restarts {boot[0]} with the obsolete fencing token {boot[1]}")

    def has_booted(self, group: str, fencing_token: FencingToken) -> bool:
        """Return True if this token wrote a boot record, ran a real VM's guest, or reserved a role's disk."""
        instance = (group, fencing_token)
        if instance in self.sectors.journals.writers or instance in self._real_guests:
            return True
        return self._roles.has_disk(group, fencing_token)
