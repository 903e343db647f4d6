"""Reads and checks the storage layout of a simulated cluster."""

from model.cluster.vocabulary import OWN_LUN_ANCHOR, LunId
from model.storage.disk_format import newest_slot
from model.storage.layers import HEADER_BLOCKS
from model.storage.orders import DiskOrder, OrderKind
from node.core.database.database import Database
from tests.sim.lab import wait
from tests.sim.storage.disk_operator import Operator

SPARE, BLOCKS = LunId(9), 2048


def database_of(lab: Operator) -> Database:
    leader = lab.faults.leader()
    assert leader is not None
    return leader.core.replica.database


def whole_disks(lab: Operator, luns: tuple[LunId, ...]) -> list[LunId]:
    """Return those of the LUNs whose anchor has a disk and does not forward."""
    trees = {lun: newest_slot(lab.world.array.media[lun].read(OWN_LUN_ANCHOR, HEADER_BLOCKS))[0] for lun in luns}
    return [lun for lun, tree in trees.items() if tree is not None and tree.lun == lun]


def latest_move(lab: Operator) -> DiskOrder:
    order = database_of(lab).virtual.latest("D1", OrderKind.MOVE)
    assert order is not None
    return order


def assert_serves(lab: Operator) -> None:
    before = lab.world.clients.acknowledged_count
    wait(lab.world, 1)
    assert lab.world.clients.acknowledged_count > before
    assert lab.world.checker.problems() == []
