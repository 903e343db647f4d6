"""Counts the orders on virtual disks by what happened to them, so that a campaign can show what it has covered."""

from typing import TYPE_CHECKING, Final

from model.cluster.vocabulary import FencingToken
from model.storage.location import OrderState
from model.storage.orders import DiskOrder, OrderKind
from node.core.interface.disk_commands import ReportDisks
from node.core.interface.requests import Outcome, RecordRequest

if TYPE_CHECKING:
    from node.core.database.database import Database
    from node.core.interface.commands import Command
    from sim.world.world import World

GROWTH: Final = "disk growth"
ORDERS: Final = (*(kind.value for kind in OrderKind), GROWTH)
CIRCUMSTANCES: Final = {
    "done": "it was completed",
    "writes": "the guest wrote meanwhile",
    "disks": "the VM had several disks",
    "off": "the VM was off",
    "cut": "its instance ended first",
    "stall": "its host's commands were delayed",
    "rival": "another request was refused meanwhile",
    "forced": "quorum had been forced",
}


def count_name(order: str, circumstance: str) -> str:
    """Return the key in a verdict's `counts` for one of ORDERS under one of CIRCUMSTANCES."""
    return f"{order}: {circumstance}"


class OrderCounts:
    """Counts each order at most once for each circumstance."""

    def __init__(self, world: World, counts: dict[str, int]) -> None:
        self._world = world
        self._counts = counts
        self._kinds: dict[tuple[str, int], str] = {}
        self._counted: set[tuple[str, int, str]] = set()

    def count(self, group: str, order: DiskOrder, circumstance: str) -> None:
        kind = self._kinds.get((group, order.id))
        if kind is not None and (group, order.id, circumstance) not in self._counted:
            self._counted.add((group, order.id, circumstance))
            name = count_name(kind, circumstance)
            self._counts[name] = self._counts.get(name, 0) + 1

    def committed(self, database: Database, command: Command) -> None:
        """Look at the orders after an entry whose last part is `command`."""
        result = command.result if isinstance(command, RecordRequest) else None
        busy = result.subject if isinstance(result, Outcome) and result.code == "busy" else ""
        if isinstance(command, ReportDisks) and command.outcome is OrderState.COMPLETED:
            # A deletion leaves the database with its disk.
            self.count(command.group, DiskOrder(OrderKind.ERASE, id=FencingToken(command.order)), "done")
        for name, use in database.virtual.uses.items():
            for order in use.orders:
                if order.state.active:
                    self._observe(database, name, order, busy)
                elif order.state is OrderState.COMPLETED:
                    self.count(name, order, "done")

    def _observe(self, database: Database, name: str, order: DiskOrder, busy: str) -> None:
        user = database.virtual.user(name)
        luns = {disk.id: disk.lun for disk in user.definition.disks}
        grows = any(part.target is not None and part.target.lun == luns[part.disk] for part in order.parts)
        self._kinds.setdefault((name, order.id), GROWTH if grows else order.kind.value)
        host = self._world.machines.get(user.owner)
        circumstances = {  # a restore starts the VM with the token after its id
            "disks": len(luns) > 1,
            "off": bool(order.offline),
            "cut": user.fencing_token > order.id + (order.kind is OrderKind.RESTORE),
            "stall": host is not None and any(link.held for link in host.links.values()),
            "rival": name == busy,
            "forced": bool(database.epoch),
        }
        for circumstance, applies in circumstances.items():
            if applies:
                self.count(name, order, circumstance)
