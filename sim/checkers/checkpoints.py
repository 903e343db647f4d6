"""Checks each commit of a disk against the cluster's order, and applies it to the model.

- A checkpoint is a copy of all the VM's disks at one instant. It goes only after the database has removed it.
- A restore happens once, and on every disk before the guest runs.
- A disk moves only to the target of an order, and an order is completed exactly if every disk has committed it.
- A saved state is valid only until a guest runs on the disks again.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from model.cluster.force_epochs import epoch_of_fencing_token
from model.cluster.vocabulary import OWN_LUN_ANCHOR
from model.storage.layers import LayerTree
from model.storage.location import OrderState
from model.storage.orders import DiskOrder, OrderKind
from sim.world.overwriter import memory_of

from .disk_state import CheckedDisk, DiskState
from .exemptions import ExcusingWorld, Exemption
from .order_counts import OrderCounts
from .stored_disk import CURRENT

if TYPE_CHECKING:
    from node.core.database.database import Database
    from node.core.interface.commands import Command
    from sim.world.interface import VmInstance


_COMMITTED_BY_EVERY_PART: Final = (OrderKind.CHECKPOINT, OrderKind.RESTORE, OrderKind.MOVE)


@dataclass(slots=True)
class _OrderInProgress:
    """The order that an instance works on, and the checkpoints that its node knew when it began."""

    order: DiskOrder
    checkpoints: frozenset[int]
    commits: int = 0
    writes: int = 0  # sectors that the guest has written since the start, or since the latest commit


class CheckpointChecker:
    """Follows the orders that instances are given, and counts what happens to them."""

    def __init__(self, world: ExcusingWorld, counts: dict[str, int], disks: Mapping[int, DiskState]) -> None:
        self._disks = disks
        self._violation = world.violation
        self._excuses = world.excuses
        self._counts = counts
        self._tasks: dict[VmInstance, _OrderInProgress] = {}
        self._order_counts = OrderCounts(world, counts)

    def count(self, name: str) -> None:
        self._counts[name] = self._counts.get(name, 0) + 1

    def ordered(self, vm: VmInstance, database: Database) -> None:
        """Note the open order of an instance that starts, or that is given a task."""
        order = database.virtual.open_order(vm.group)
        if order is not None:
            self._tasks[vm] = _OrderInProgress(order, frozenset(database.virtual.pins(vm.group)))

    def detaches(self, vm: VmInstance, disk: int) -> bool:
        """Return True if an instance was ordered to unplug a disk."""
        task = self._tasks.get(vm)
        if task is None or task.order.kind is not OrderKind.DETACH:
            return False
        return any(part.disk == disk for part in task.order.parts)

    def erases(self, vm: VmInstance) -> bool:
        """Return True if an instance was ordered to erase its disk."""
        return vm in self._tasks and self._tasks[vm].order.kind is OrderKind.ERASE

    def vm_wrote(self, vm: VmInstance) -> None:
        """Note that a sector of one of a VM's disks has changed."""
        if vm in self._tasks:
            self._tasks[vm].writes += 1

    def committed(self, use: CheckedDisk, before: LayerTree, tree: LayerTree) -> None:
        """Check a new tree, and give the model the checkpoints and the contents that the tree must have."""
        if (tree.lun, tree.layers, tree.leaf) == (before.lun, before.layers, before.leaf):
            return
        disk = use.disk
        task = self._tasks.get(use.vm)
        if task is None:
            raise self._violation(f"the layers of {disk.name} changed without an order")
        order = task.order
        if order.id in disk.orders and order.kind is not OrderKind.MERGE:
            raise self._violation(f"an order was done twice: {order.kind.name} order {order.id} on {disk.name}")
        disk.orders.add(order.id)
        if order.kind is OrderKind.CHECKPOINT:
            if task.commits and task.writes:
                raise self._violation(f"a checkpoint is not of one instant: {use.vm.group} wrote between its disks")
            disk.views[order.id] = disk.current.copy()
        elif order.kind is OrderKind.RESTORE:
            disk.views[CURRENT] = disk.views[order.checkpoint].copy()
            disk.last_instance = 0
        elif order.kind is OrderKind.MERGE:
            for checkpoint in {*before.pins} - {*tree.pins} - task.checkpoints:
                del disk.views[checkpoint]
        if wrong := disk.views.keys() ^ {CURRENT, *tree.pins}:
            raise self._violation(f"a commit has the wrong checkpoints: it lacks or adds {disk.describe(min(wrong))}")
        if tree.anchor != before.anchor:
            self._check_target(disk, order, tree)
        if task.writes:
            self._order_counts.count(use.vm.group, order, "writes")
        task.commits += 1
        task.writes = 0

    def _check_target(self, disk: DiskState, order: DiskOrder, tree: LayerTree) -> None:
        target = next((part.target for part in order.parts if part.disk == tree.disk), None)
        if target is None or tree.anchor != (
            target.lun,
            OWN_LUN_ANCHOR if target.extent is None else target.extent.first,
        ):
            raise self._violation(f"{disk.name} switched to LUN {tree.lun} without a current order from the cluster")

    def entry_committed(self, database: Database, command: Command) -> None:
        """Check the outcomes of the orders in the database, after an entry whose last part is `command`."""
        self._order_counts.committed(database, command)
        for use in database.virtual.uses.values():
            for order in use.orders:
                if order.state.active or order.kind not in _COMMITTED_BY_EVERY_PART:
                    continue
                if order.state is not OrderState.COMPLETED:
                    self._check_failed(order, database.epoch)
                elif undone := self._undone(order):
                    raise self._violation(f"an order is called completed, but {undone}")

    def _check_failed(self, order: DiskOrder, epoch: int) -> None:
        if not self._is_committed(order):
            return
        if self._excuses(Exemption.ORDER_OUTCOME_UNKNOWN, when=order.outcome_unknown):
            return
        if self._excuses(Exemption.ORDER_OF_EARLIER_EPOCH, when=epoch_of_fencing_token(order.id) != epoch):
            return
        raise self._violation(f"an order is called failed, but every disk has done it: {order.reason}")

    def _is_committed(self, order: DiskOrder) -> bool:
        return all(part.disk in self._disks and order.id in self._disks[part.disk].orders for part in order.parts)

    def _undone(self, order: DiskOrder) -> str:
        """Say which disk has not committed an order, or return ""."""
        for part in order.parts:
            disk = self._disks[part.disk]
            if order.id not in disk.orders and not self._excuses(Exemption.ORDER_ON_DELETED_DISK, when=disk.removed):
                return f"{disk.name} has not done {order.kind.name} order {order.id}"
        return ""

    def vm_runs(self, vm: VmInstance, uses: Mapping[int, CheckedDisk], memory: bytes | None) -> None:
        """Check a guest that boots, or that continues from the saved state `memory`."""
        disks = [use.disk for use in uses.values()]
        is_fenced = not all(use.is_current for use in uses.values())
        problem = self._start_problem(vm, disks, memory)
        if problem and not self._excuses(Exemption.FENCED_START, when=is_fenced):
            raise self._violation(problem)
        if is_fenced:
            return
        if memory is not None:
            self.count("saved states")
        for disk in disks:
            disk.last_instance = vm.fencing_token

    def _start_problem(self, vm: VmInstance, disks: list[DiskState], memory: bytes | None) -> str:
        if any(disk.overwritten for disk in disks):
            return f"a removed disk is back: {vm.group} runs on blocks that another disk has taken"
        task = self._tasks.get(vm)
        if task is not None and task.order.kind is OrderKind.RESTORE:
            is_due = task.order.instance <= vm.fencing_token
            if is_due and (undone := self._undone(task.order)):
                return f"a guest runs after a restore, but {undone}"
        if memory is not None and memory != memory_of(disks[0].last_instance):
            return f"{vm.group} continues from a saved state that is damaged or older than its disk"
        return ""
