"""A VM that only a catalog has is registered in place."""

from typing import Any

import pytest

from model import operations as op
from model.cluster.definition import ClusterDefinition, Role, VirtualDisk
from model.cluster.guest_setup import GuestSetup
from model.cluster.identity import vm_guid
from model.cluster.vm import Vm
from model.cluster.vocabulary import LunId
from model.errors import Failure
from model.scenario.faults import KillProcess, RepairAll, StartProcess
from model.status.unregistered import unregistered_vms
from model.values import replace
from model.vms import real_settings, registration
from tests.sim.storage.disk_operator import Operator
from tests.sim.storage.layouts import assert_serves, database_of

SYSTEM = r"C:\ClusterStorage\Volume1\D1\D1.vhd"
DATA = r"C:\ClusterStorage\Volume1\data.vhdx"


def prepared(*, real: bool = False) -> Operator:
    """Return a lab in which D1 is off, and has notes, a data disk and a checkpoint."""
    lab = Operator(2, real=real)
    lab.perform(
        op.AddVhd(DATA, "1 MiB"),
        op.AddDevice("D1", "HardDrive", {"Path": DATA, "ControllerType": "SCSI"}),
        op.SetVm("D1", {"Notes": "kept"}),
        op.TakeCheckpoint("D1", "monday"),
        op.PowerVm("D1", "turn-off"),
    )
    return lab


def unregister(lab: Operator) -> None:
    lun = lab.world.definition.volumes[0].lun
    lab.perform(op.RemoveVolume("Volume1"), op.AddVolume(str(lun)))


@pytest.mark.parametrize("real", [False, True], ids=["journal", "real"])
def test_registered_vm_has_its_id_settings_disks_and_checkpoints(real: bool) -> None:
    lab = prepared(real=real)
    (before,) = lab.world.definition.groups
    checkpoints = lab.checkpoints()
    unregister(lab)
    assert [vm.command for vm in unregistered_vms(lab.world.definition)] == ["hvc vm register D1"]
    if real:
        assert "--trust" in lab.send(op.RegisterVm("D1"), 1).text
    lab.perform(op.RegisterVm("d1", start=True, trust=real))
    cluster = lab.world.definition
    (after,) = cluster.groups
    assert (vm_guid(cluster, after), after.vm) == (vm_guid(cluster, before), before.vm)
    assert [(disk.id, disk.drive) for disk in after.disks] == [(disk.id, disk.drive) for disk in before.disks]
    assert (cluster.unregistered_vms, cluster.detached_disks) == ((), ())
    assert lab.checkpoints() == checkpoints
    lab.perform(op.RestoreCheckpoint("D1", "monday"))


def test_vm_whose_name_and_id_are_taken_gets_others_and_finds_its_moved_disk() -> None:
    lab = prepared()
    guid = vm_guid(lab.world.definition, lab.world.definition.groups[0])
    unregister(lab)
    lab.perform(op.MoveVhd(DATA, "Volume2"), op.AddVm("D1", "Volume2", "1 MiB", vm_id=guid))
    assert lab.send(op.RegisterVm("D1"), 1).code == "exists"
    assert "--new-id" in lab.send(op.RegisterVm("D1", "Old"), 1).text
    lab.perform(op.RegisterVm(SYSTEM, "Old", node="HyperV-3", clustered=False, start=True, new_id=True))
    old = next(vm for vm in lab.world.definition.groups if vm.name == "Old")
    assert (len(old.luns), old.possible) == (2, (3,))


def test_missing_disk_is_refused_with_a_remedy_that_works() -> None:
    lab = prepared()
    unregister(lab)
    assert "hvc vm register D1" in lab.send(op.HoldDisk(DATA, holder="test", purpose="import"), 1).text
    assert "hvc vm register D1" in lab.send(op.AddVm("D1", "Volume1", "1 MiB"), 1).text
    lab.perform(op.RemoveVhd(DATA))
    assert "needs data.vhdx" in lab.send(op.RegisterVm("D1"), 1).text
    lab.perform(op.RegisterVm("D1", skip_missing_disks=True, start=True))


def test_vm_whose_switch_was_lost_by_forced_quorum_needs_another() -> None:
    lab = Operator(1)
    lab.do(KillProcess("HyperV-3"), seconds=20)
    lab.perform(
        op.AddSwitch("Backup", "HyperV-1"),
        op.AddVm("Late", "Volume1", "1 MiB", node="HyperV-1", settings={"NetworkAdapter0.SwitchName": "Backup"}),
    )
    lab.do(KillProcess("HyperV-1"))
    lab.do(KillProcess("HyperV-2"))
    lab.do(StartProcess("HyperV-3", "force-quorum"), seconds=30)
    assert "--switch" in lab.send(op.RegisterVm("Late"), 1, node="HyperV-3").text
    lab.perform(op.RegisterVm("Late", switch="", start=True))
    assert "Backup" not in lab.world.definition.networks


WEB = Role("Web", VirtualDisk(LunId(1), file="Web.vhd", serial=7))
OTHER_DISK = VirtualDisk(LunId(2), file="Other.vhd", serial=8)


def cluster_with(*vms: Role) -> ClusterDefinition:
    return ClusterDefinition("LAB", "id", (), detached_disks=tuple(vm.disk for vm in vms), unregistered_vms=vms)


def check(vm: Role) -> None:
    cluster = cluster_with(vm)
    real_settings.check(registration.checked(cluster, registration.find_unregistered(cluster, vm.name)))


def test_two_vms_with_one_name_are_chosen_by_path() -> None:
    cluster = cluster_with(WEB, replace(WEB, disk=OTHER_DISK))
    with pytest.raises(Failure, match="2 unregistered VMs"):
        registration.find_unregistered(cluster, "Web")
    for vm in unregistered_vms(cluster):
        assert vm.path in vm.command
        assert registration.find_unregistered(cluster, vm.path) == vm


@pytest.mark.parametrize(
    "changes",
    [
        {"vm": Vm(memory_mb=-2)},
        {"vm": Vm(stored=(("Unknown", 1),))},
        {"vm": Vm(stored=(("Version", "new"),))},
        {"vm": Vm(stored=(("Devices", 3),))},
        {"vm": Vm(stored=(("Devices", ("HardDrive0", "Tape0")),))},
        {"vm": Vm(stored=(("NetworkAdapter0.MacAddress", "00,romfile=x"),))},
        {"vm": Vm(setup=GuestSetup())},
        {"vm": Vm(image="a.vhd", setup=GuestSetup(adapter_model="e1000,romfile=x"))},
        {"vm": Vm(image="a.vhd", ports=(70_000,))},
        {"vm_id": "..\\name"},
        {"data_disks": (OTHER_DISK,)},
    ],
)
def test_invalid_configuration_from_a_lun_is_refused(changes: dict[str, Any]) -> None:
    check(WEB)
    with pytest.raises(Failure):
        check(replace(WEB, **changes))


def test_checkpoint_stays_on_the_first_disk_although_another_disk_has_lost_it() -> None:
    lab = prepared()
    unregister(lab)
    lab.perform(op.AddVm("Other", DATA, start=False), op.RemoveVm("Other", keep_disks=True))
    lab.perform(op.RegisterVm("D1", start=True))
    assert "not restored" in lab.send(op.RestoreCheckpoint("D1", "monday"), 10).text


def begin_missed_checkpoint() -> Operator:
    """Return a lab that is taking a checkpoint of New, which has disks on two volumes and is unknown to HyperV-3."""
    lab = Operator(2)
    data = DATA.replace("Volume1", "Volume2")
    lab.do(KillProcess("HyperV-3"), seconds=15)
    lab.perform(op.PowerVm("D1", "turn-off"), op.RenameVm("D1", "New"), op.AddVhd(data, "1 MiB"))
    lab.perform(op.AddDevice("New", "HardDrive", {"Path": data, "ControllerType": "SCSI"}), op.Online("New"))
    lab.submit(op.TakeCheckpoint("New"))
    return lab


def pins(lab: Operator) -> int:
    disks = lab.world.checker.sectors.disks.values()
    return sum(len(disk.stored.tree.pins) for disk in disks if disk.stored is not None)


def test_checkpoint_that_only_one_disk_has_committed_does_not_appear_with_the_registered_vm() -> None:
    rehearsal = begin_missed_checkpoint()
    rehearsal.run_until(lambda: pins(rehearsal) > 0)
    lab = begin_missed_checkpoint()
    lab.world.run_for(rehearsal.world.now - lab.world.now - 50)
    lun = lab.world.definition.volumes[1].lun
    lab.world.array.mask(lun)
    lab.run_until(lambda: pins(lab) > 0)
    lab.do(KillProcess("all"), seconds=1)
    assert pins(lab) == 1
    lab.world.array.mask(lun, masked=False)
    lab.do(StartProcess("HyperV-3", "force-quorum"), seconds=20)
    lab.perform(op.RegisterVm("New", start=True))
    assert not database_of(lab).virtual.checkpoints("New").checkpoints
    lab.do(RepairAll(), seconds=20)
    assert_serves(lab)
