"""The ids and folders that the cluster database gives to VMs, volumes and disks."""

import pytest

from model.cluster import identity
from model.cluster.definition import ClusterDefinition, NodeDefinition, Role, VirtualDisk, free_folder, make_volumes
from model.cluster.force_epochs import next_epoch
from model.cluster.vm import Vm
from model.cluster.vocabulary import FencingToken, Incarnation, LunId, NodeId
from model.storage.location import OrderState
from model.values import replace
from node.core.database.database import Database
from node.core.interface.commands import Command, ForceQuorum, NodeUp
from node.core.interface.disk_commands import DropDisk, DropGroup, PutDisk, PutGroup, ReportDisks

ONE, TWO = NodeId(1), NodeId(2)
D1 = Role("D1", VirtualDisk(LunId(2)), owner=ONE, vm=Vm(network="Front"))
INITIAL = ClusterDefinition(
    "LAB", "id", (NodeDefinition(ONE, "A"), NodeDefinition(TWO, "B")), (D1,), volumes=make_volumes(1, LunId(3))
)
DROP_D1 = DropGroup("D1", FencingToken(0))


def after(*commands: Command) -> ClusterDefinition:
    """Return the definition after the commands, with a restart from a snapshot after each."""
    database = Database.created(INITIAL)
    database.apply(NodeUp(ONE, Incarnation(1), database.members[ONE].store))
    for command in commands:
        assert database.apply(command), command
        for name, order in database.virtual.open_orders().items():  # a deleted disk is erased
            database.apply(ReportDisks(name, order.offline, order=order.id, outcome=OrderState.COMPLETED))
        database = Database.decode(database.encode())
    return database.layout.apply_to(INITIAL)


def test_vm_that_is_created_again_gets_a_new_id_and_its_disk_keeps_its_own() -> None:
    second = after(DROP_D1, PutGroup(D1, False))
    again = DropGroup("D1", FencingToken(second.groups[0].id))
    third = after(DROP_D1, PutGroup(D1, False), again, PutGroup(D1, False))
    assert len({state.groups[0].id for state in (INITIAL, second, third)}) == 3
    assert third.disk(D1.disk.lun) == INITIAL.disk(D1.disk.lun)


def test_partitions_that_force_quorum_give_out_different_ids() -> None:
    web = PutGroup(replace(D1, name="Web", disk=replace(D1.disk, lun=LunId(9))), False)
    sides = [after(ForceQuorum(next_epoch(0, node), "forced"), web) for node in (ONE, TWO)]
    assert len({state.groups[1].id for state in (*sides, after(web))}) == 3


@pytest.mark.parametrize("back", [PutDisk(D1.disk.lun), PutGroup(D1, False)])
def test_disk_that_leaves_the_cluster_returns_with_a_new_id(back: Command) -> None:
    assert after(DROP_D1, DropDisk(D1.disk.lun), back).disk(D1.disk.lun).id != INITIAL.disk(D1.disk.lun).id


def test_volume_that_is_created_again_gets_a_new_id_and_volume_guid() -> None:
    (old,) = INITIAL.volumes
    now = after(DropDisk(old.lun), PutDisk(old.lun, old.name, old.blocks))
    assert now.volumes[0].id != old.id
    assert identity.volume_name(now, old.lun) != identity.volume_name(INITIAL, old.lun)


def test_volume_keeps_its_folder_when_an_earlier_one_is_removed() -> None:
    changes = (PutDisk(LunId(4), "Volume2", 4096), PutDisk(LunId(5), "Volume3", 4096), DropDisk(LunId(3)))
    assert identity.volume_at(after(*changes).volumes, r"C:\ClusterStorage\Volume1") is None
    now = after(*changes, PutDisk(LunId(6), "Archive", 4096))
    folders = {volume.name: identity.disk_path(now, volume.lun).rpartition("\\")[2] for volume in now.volumes}
    assert folders == {"Archive": "Volume1", "Volume2": "Volume2", "Volume3": "Volume3"}
    for volume in now.volumes:
        assert identity.volume_at(now.volumes, identity.vhd_path(now, VirtualDisk(volume.lun), "Web").lower()) == volume
        assert identity.volume_at(now.volumes, rf"C:\ClusterStorage\Volume9\..\{volume.folder}\x") == volume
    assert identity.volume_at(now.volumes, r"C:\ClusterStorage\Archive") is None


@pytest.mark.parametrize(("name", "folder"), [("volume7", "Volume7"), ("Volume1", "Volume2"), ("CSV", "Volume2")])
def test_new_volume_gets_the_folder_of_its_name_or_the_first_free_one(name: str, folder: str) -> None:
    assert free_folder(name, ("Volume1", "Volume3")) == folder


def test_vm_network_outlives_its_last_vm() -> None:
    """The index and the MAC address of a host's adapter follow from this list."""
    assert after(DROP_D1).networks == ("Front",)
