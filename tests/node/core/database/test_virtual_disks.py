"""How the cluster database follows the orders and reports about virtual disks."""

from model.cluster.definition import ClusterDefinition, NodeDefinition, Role, VirtualDisk, make_volumes, on_volume
from model.cluster.vocabulary import FencingToken, Incarnation, LunId, NodeId, ResourceState
from model.storage.checkpoints import Checkpoint, CheckpointTree
from model.storage.layers import LayerTree, extent_blocks
from model.storage.location import Location, OrderState
from model.storage.orders import DiskOrder, FoundDisk, OrderKind, OrderPart
from model.values import replace
from node.core.database.database import Database
from node.core.interface.commands import Command, NodeDown, NodeUp, SetDesired
from node.core.interface.disk_commands import BeginOrder, DropCheckpoints, DropGroup, DropHolds, PutHold, ReportDisks
from node.core.interface.storage_commands import SetVolumeState

ONE = NodeId(1)
TWO = NodeId(2)
LUN = LunId(3)
VOLUMES = make_volumes(1, LUN)
D1 = on_volume(Role("D1", VirtualDisk(LUN), owner=ONE), 0, VOLUMES)
INITIAL = ClusterDefinition("LAB", "id", (NodeDefinition(ONE, "A"), NodeDefinition(TWO, "B")), (D1,), volumes=VOLUMES)


class DiskRecords:
    """A database in which D1 is off. It restarts from a snapshot after every command."""

    def __init__(self) -> None:
        self.database = Database.created(INITIAL)
        self.apply(SetDesired("D1", False))
        self.join(ONE)
        self.join(TWO)

    def apply(self, command: Command) -> None:
        assert self.database.apply(command), command
        self.database = Database.decode(self.database.encode())

    def join(self, node: NodeId) -> None:
        member = self.database.members[node]
        self.apply(NodeUp(node, Incarnation(member.incarnation + 1), member.store))

    @property
    def token(self) -> FencingToken:
        return self.database.groups["D1"].fencing_token

    @property
    def tree(self) -> LayerTree:
        return self.database.virtual.tree(D1.disk)

    def open_kinds(self) -> list[OrderKind]:
        return [order.kind for order in self.database.virtual.open_orders().values()]

    def begin_checkpoint(self, holder: str = "") -> LayerTree:
        """Order a checkpoint, and return the tree that its owner would commit."""
        leaf = self.database.disks.find_extent(LUN, extent_blocks(self.tree.blocks, base=False))
        assert leaf is not None
        taking = Checkpoint(0, "monday", disks=(D1.disk.id,), holder=holder)
        order = DiskOrder(OrderKind.CHECKPOINT, (OrderPart(D1.disk.id, layers=(leaf,)),), taking=taking)
        self.apply(BeginOrder("D1", self.token, order))
        return self.tree.with_checkpoint(self.database.virtual.last_token("D1"), leaf.first)

    def end(self, tree: LayerTree, outcome: OrderState = OrderState.COMPLETED) -> None:
        found = FoundDisk(replace(tree, generation=self.tree.generation + 1))
        self.apply(ReportDisks("D1", self.token, (found,), self.database.virtual.last_token("D1"), outcome))


def test_layer_is_reserved_from_its_order_until_a_report_no_longer_names_it() -> None:
    records = DiskRecords()
    plain = records.tree
    layered = records.begin_checkpoint()
    leaf = Location.of_layers(layered)[1]
    assert not records.database.disks.is_free(leaf)
    records.end(layered)
    records.apply(DropCheckpoints("D1", ("monday",)))
    assert not records.database.disks.is_free(leaf)
    key = records.database.members[ONE].admission
    records.end(plain)
    assert records.database.disks.is_free(leaf)
    assert records.database.members[ONE].admission > key
    assert records.open_kinds() == []


def test_failed_checkpoint_that_a_disk_has_committed_is_merged_away() -> None:
    records = DiskRecords()
    records.end(records.begin_checkpoint(), OrderState.FAILED)
    assert records.database.virtual.pins("D1") == ()
    assert records.open_kinds() == [OrderKind.MERGE]


def test_delayed_or_invalid_report_changes_nothing() -> None:
    records = DiskRecords()
    plain = records.tree
    records.end(records.begin_checkpoint())
    newer = replace(plain, generation=9)
    for seen, tree in ((records.token, plain), (records.token - 1, newer), (records.token, replace(newer, layers=()))):
        assert not records.database.apply(ReportDisks("D1", FencingToken(seen), (FoundDisk(tree),)))


def test_temporary_checkpoint_ends_with_its_hold_and_is_merged_after_the_last_hold() -> None:
    records = DiskRecords()
    for holder in ("export", "backup"):
        records.apply(PutHold("D1", holder, keeps_off=False, writes=False))
    records.end(records.begin_checkpoint("export"))
    assert records.database.virtual.pins("D1")
    records.apply(DropHolds("D1", ("export",)))
    assert (records.database.virtual.pins("D1"), records.open_kinds()) == ((), [])
    records.apply(DropHolds("D1", ("backup",)))
    assert records.open_kinds() == [OrderKind.MERGE]


def test_merge_waits_for_its_volume_and_after_a_failure_for_another_instance() -> None:
    records = DiskRecords()
    records.end(records.begin_checkpoint())
    records.apply(SetVolumeState("Volume1", ResourceState.OFFLINE, ""))
    records.apply(DropCheckpoints("D1", ("monday",)))
    assert records.open_kinds() == []
    records.apply(SetVolumeState("Volume1", ResourceState.ONLINE, ""))
    assert records.open_kinds() == [OrderKind.MERGE]
    records.end(records.tree, OrderState.FAILED)
    assert records.open_kinds() == []
    records.join(ONE)
    assert records.open_kinds() == [OrderKind.MERGE]


def test_kept_disk_is_merged_by_another_node_when_its_owner_is_lost() -> None:
    records = DiskRecords()
    records.end(records.begin_checkpoint())
    last_token = records.database.virtual.last_token("D1")
    records.apply(DropGroup("D1", FencingToken(0), keep_disks=True))
    (first,) = records.database.virtual.offline_instances()
    records.apply(NodeDown(ONE, records.database.members[ONE].incarnation, "lost"))
    (second,) = records.database.virtual.offline_instances()
    assert (first.owner, second.owner) == (ONE, TWO)
    assert last_token < first.fencing_token < second.fencing_token
    assert [(disk.id, disk.file) for disk in records.database.layout.detached_disks] == [(D1.disk.id, "D1\\D1.vhd")]


def test_children_of_a_removed_checkpoint_get_its_parent() -> None:
    parents = {1: 0, 2: 1, 3: 2, 4: 2, 5: 1}
    tree = CheckpointTree(tuple(Checkpoint(child, str(child), parent) for child, parent in parents.items()), current=2)
    assert [checkpoint.id for checkpoint in tree.subtree(tree.checkpoints[1])] == [2, 3, 4]
    after = tree.without([2])
    assert {checkpoint.id: checkpoint.parent for checkpoint in after.checkpoints} == {1: 0, 3: 1, 4: 1, 5: 1}
    assert after.current == 1
