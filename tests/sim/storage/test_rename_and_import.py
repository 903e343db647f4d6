"""Renaming and importing VMs, and disks outside the volumes, in a simulated cluster."""

import pytest

from model import operations as op
from model.cluster.identity import vm_guid
from model.storage.journal import JOURNAL_LBA, decode
from model.values import replace
from model.vms import configuration, vm_settings
from model.vms.real_machine import mac_address
from node.core.disk_status import vhd_view
from orchestrator.operate.procedures.register_vm import operations_for
from tests.sim.storage.data_vhd import ATTACH, DATA
from tests.sim.storage.disk_operator import Operator
from tests.sim.storage.layouts import database_of


def described(lab: Operator) -> tuple[object, ...]:
    """Return the id and all settings of the only VM."""
    cluster = lab.world.definition
    (vm,) = cluster.groups
    return vm_guid(cluster, vm), vm_settings.values(cluster, vm)


@pytest.mark.parametrize("volumes", [0, 1])
def test_renamed_vm_keeps_its_ids_files_rules_checkpoints_and_records(volumes: int) -> None:
    lab = Operator(volumes)
    before = described(lab)
    address = mac_address(lab.world.definition.groups[0], "NetworkAdapter0")
    assert lab.send(op.RenameVm("D1", "Shop"), 1).code == "refused"
    lab.perform(op.SetGroupSet("Tier", ("D1",)), op.TakeCheckpoint("D1"), op.PowerVm("D1", "save"))
    records = lab.disk().current.records
    assert lab.send(op.RenameVm("D1", "hyperv-1"), 1).code == "exists"
    lab.perform(op.RenameVm("D1", "Shop"), op.PowerVm("Shop", "start"))
    assert lab.disk().current.records >= records > 0
    assert described(lab) == before
    assert mac_address(lab.world.definition.groups[0], "NetworkAdapter0") == address
    assert database_of(lab).sets[0].groups == ("Shop",)
    lab.perform(op.RestoreCheckpoint("Shop", start=False), op.RenameVm("Shop", "D1"), op.PowerVm("D1", "start"))


def test_imported_vm_has_the_id_settings_and_devices_of_its_configuration() -> None:
    lab = Operator(2)
    swapped = {"HardDrive0.ControllerNumber": 1, "DvdDrive0.ControllerNumber": 0, "Memory.Startup": "64 MiB"}
    lab.perform(op.AddVhd(DATA, "1 MiB"), ATTACH, op.PowerVm("D1", "turn-off"), op.SetVm("D1", swapped))
    before = described(lab)
    cluster = lab.world.definition
    file = configuration.configuration_of(cluster, cluster.groups[0], (), saved=False, with_secrets=True).encode()
    vm = configuration.decode(file, "the file")
    assert "same id" in lab.send(operations_for(cluster, replace(vm, name="Twin"), None)[0], 1).text
    lab.perform(op.RemoveVm("D1", keep_disks=True), *operations_for(cluster, vm, None))
    assert described(lab) == before
    assert lab.world.definition.groups[0].vm.adapter_connected


def test_disk_on_a_drive_of_a_host_is_unique_and_keeps_its_vm_out_of_the_cluster() -> None:
    lab = Operator(2)
    path = r"\\HyperV-2\d$\local.vhdx"
    lab.perform(op.AddVhd(path, "1 MiB"))
    assert lab.send(op.AddVhd(path.upper(), "1 MiB", local_lun=200), 1).code == "exists"
    lab.perform(op.AddVm("Local", path, node="HyperV-2", clustered=False))
    cluster = lab.world.definition
    assert vm_settings.values(cluster, cluster.groups[-1])["HardDrive0"]["Path"] == r"D:\local.vhdx"
    assert not lab.send(op.AddRole("Local"), 1).ok
    lab.perform(op.MoveVhd(path, r"\\nas\vms\local.vhdx"), op.AddRole("Local"))
    assert not lab.send(op.MoveVhd("local.vhdx", path), 1).ok


def test_kept_disk_is_shown_as_merging_until_it_can_be_held() -> None:
    lab = Operator(1)
    lab.perform(op.TakeCheckpoint("D1"))
    virtual = database_of(lab).virtual
    lab.submit(op.RemoveVm("D1", force=True, keep_disks=True))
    lab.run_until(lambda: bool(virtual.detached))
    assert vhd_view(virtual, virtual.detached[0]).merging
    lab.run_until(lambda: not vhd_view(virtual, virtual.detached[0]).merging)
    lab.perform(op.HoldDisk("D1.vhd", "reader", "export"))


@pytest.mark.parametrize("renames", [True, False], ids=["renamed", "kept disk"])
def test_journal_continues_under_another_name_and_a_reused_name_gets_a_new_one(renames: bool) -> None:
    lab = Operator(1)
    old = lab.disk()
    first = decode(old.current.sector(JOURNAL_LBA))
    lab.perform(op.Move("D1", "HyperV-3"), op.PowerVm("D1", "turn-off"))
    records = old.current.records
    folder = r"C:\ClusterStorage\Volume1"
    if renames:
        lab.perform(op.RenameVm("D1", "Shop"), op.Online("Shop"))
    else:
        lab.perform(op.RemoveVm("D1", keep_disks=True), op.AddVm("Shop", rf"{folder}\D1\D1.vhd"))
    lab.perform(op.AddVm("D1", rf"{folder}\new.vhd", size="1 MiB"), op.Move("Shop"), op.Move("D1"))
    (new,) = (disk for disk in lab.world.checker.sectors.disks.values() if disk is not old)
    assert old.current.records > records
    assert decode(old.current.sector(JOURNAL_LBA)) == first
    assert decode(new.current.sector(JOURNAL_LBA)) not in (first, None)
