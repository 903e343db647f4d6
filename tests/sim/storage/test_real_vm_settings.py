"""The settings, DVD and UEFI variables of a real VM, as the leader decides them."""

import pytest

from model import operations as op
from model.cluster.definition import Role
from model.errors import NOT_EMULATED
from model.vms import vm_settings
from model.vms.real_machine import machine_of
from tests.sim.storage.disk_operator import Operator

SYSTEM = r"C:\ClusterStorage\Volume1\OS\OS.vhd"
DATA = r"C:\ClusterStorage\Volume1\data.vhd"


@pytest.fixture
def lab() -> Operator:
    """The real VM OS has generation 2 and SATA, and is off."""
    lab = Operator(2)
    add = op.AddVm(
        "OS",
        "Volume1",
        "1 MiB",
        "32 MiB",
        start=False,
        image="a",
        settings={"Generation": 2},
        setup={"disk_bus": "sata"},
    )
    lab.perform(add, op.AddVhd(DATA, "1 MiB"))
    return lab


def role(lab: Operator, name: str = "OS") -> Role:
    return next(group for group in lab.world.definition.groups if group.name == name)


def test_setting_that_would_not_reach_the_guest_is_refused(lab: Operator) -> None:
    settings = {
        "Firmware.SecureBoot": "On",
        "Security.TpmEnabled": True,
        "Processor.Count": 256,
        "Processor.Maximum": 50,
        "HardDrive0.MaximumIOPS": 100,
        "NetworkAdapter0.AccessVlanId": 5,
        "IntegrationService.GuestServiceInterface": True,
    }
    operations = [
        *(op.SetVm("OS", {key: value}) for key, value in settings.items()),
        op.AddDevice("OS", "NetworkAdapter"),
        op.AddDevice("OS", "DvdDrive", {"Path": r"D:\setup.iso"}),
        op.AddVm("New", "Volume1", "1 MiB", image="a", settings={"DvdDrive0.Path": r"D:\setup.iso"}),
    ]
    for operation in operations:
        assert lab.send(operation, 0.2).code == NOT_EMULATED, operation
    lab.perform(op.SetVm("OS", {"Firmware.SecureBoot": "Off", "Processor.Maximum": 100, "Notes": "kept"}))


def test_dvd_and_sata_disks_change_only_while_the_vm_is_off(lab: Operator) -> None:
    variables = machine_of(role(lab)).firmware_disk
    lab.perform(op.AddDevice("OS", "DvdDrive", {"Path": DATA}))
    lab.perform(op.SetVm("OS", {"Firmware.BootOrder": ["DvdDrive0", "HardDrive0"]}), op.Online("OS"))
    machine = machine_of(role(lab))
    assert (machine.boot_order, machine.firmware_disk) == ((machine.dvd_disk, role(lab).disk.id), variables)
    settings = vm_settings.values(lab.world.definition, role(lab))
    assert (settings["DvdDrive0"]["Path"], settings[""]["Path"]) == (DATA, r"C:\ClusterStorage\Volume1\OS")
    eject = op.SetVm("OS", {"DvdDrive0.Path": ""})
    for operation in (eject, op.GrowVhd(SYSTEM, "2 MiB")):
        assert lab.send(operation, 0.2).code == NOT_EMULATED, operation
    lab.perform(op.PowerVm("OS", "turn-off"), eject, op.Online("OS"))
    assert machine_of(role(lab)).dvd_disk is None
    assert lab.send(op.AddDevice("OS", "HardDrive", {"Path": DATA}), 0.2).code == NOT_EMULATED


@pytest.mark.parametrize("attaches_later", [False, True])
def test_next_vm_of_a_kept_disk_gets_its_setup_and_new_variables(lab: Operator, attaches_later: bool) -> None:
    old = machine_of(role(lab))
    lab.perform(op.RemoveVm("OS", keep_disks=True))
    assert old.firmware_disk not in [disk.id for _, disk in lab.world.definition.virtual_disks()]
    storage = "Volume1" if attaches_later else SYSTEM
    lab.perform(op.AddVm("Heir", storage, "1 MiB", start=False, disk=not attaches_later, settings={"Generation": 2}))
    if attaches_later:
        lab.perform(op.AddDevice("Heir", "HardDrive", {"Path": SYSTEM}))
    lab.perform(op.Online("Heir"))
    new = machine_of(role(lab, "Heir"))
    assert new.setup == old.setup
    assert new.firmware_disk not in (None, old.firmware_disk)
