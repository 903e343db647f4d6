"""The settings and devices of a VM, and Hyper-V's rules for changing them."""

from typing import Any

import pytest

from model import operations as op
from model.cluster.definition import ClusterDefinition, Extent, Role, VirtualDisk, make_volumes
from model.cluster.policy import Policy
from model.cluster.vocabulary import LunId, NodeId
from model.errors import Exit, Failure
from model.formats import canonical_json
from model.vms import unclustered, vm_rules, vm_settings

VM = Role("App", VirtualDisk(LunId(1), extent=Extent(1, 2049)))
CLUSTER = ClusterDefinition("C", "c", (), volumes=make_volumes(2, LunId(1)), initial_networks=("LAN",))
SECOND_GENERATION = vm_rules.created(CLUSTER, VM, {"Generation": 2}, disk=True)
DYNAMIC = vm_rules.changed(CLUSTER, VM, {"Memory.DynamicMemoryEnabled": True}, is_off=True)


def read(vm: Role, key: str) -> Any:
    part, _, name = key.rpartition(".")
    return vm_settings.values(CLUSTER, vm)[part][name]


@pytest.mark.parametrize(
    ("key", "given", "expected"),
    [
        ("Memory.Startup", "3 GiB", 3 << 30),
        ("Processor.Count", 4, 4),
        ("AutomaticStopAction", 4, "ShutDown"),
        ("Firmware.SecureBoot", "off", "Off"),
        ("Firmware.BootOrder", ["NetworkAdapter0", "HardDrive0"], ("NetworkAdapter0", "HardDrive0")),
        ("NetworkAdapter0.SwitchName", "lan", "LAN"),
        ("NetworkAdapter0.AllowedVlanIdList", "5,10-20", ("5", "10-20")),
        ("HardDrive0.Path", r"c:\clusterstorage\volume1\x\os.vhdx", r"c:\clusterstorage\volume1\x\os.vhdx"),
    ],
)
def test_setting_is_stored_and_read_back(key: str, given: object, expected: object) -> None:
    vm = vm_rules.changed(CLUSTER, SECOND_GENERATION, {key.upper(): given}, is_off=True)
    assert read(canonical_json.load(Role, canonical_json.dump(vm)), key) == expected


@pytest.mark.parametrize(
    ("vm", "settings", "is_off", "status"),
    [
        (VM, {"Memory.Startup": 33 << 20}, True, Exit.USAGE),
        (VM, {"Processor.Count": True}, True, Exit.USAGE),
        (VM, {"HardDrive.Path": ""}, True, Exit.USAGE),
        (VM, {"HardDrive1.Path": ""}, True, Exit.NOT_FOUND),
        (VM, {"NetworkAdapter0.SwitchName": "WAN"}, True, Exit.NOT_FOUND),
        (VM, {"Generation": 2}, True, Exit.REFUSED),
        (VM, {"Firmware.SecureBoot": "Off"}, True, Exit.REFUSED),
        (VM, {"Memory.Maximum": "4 GiB"}, True, Exit.REFUSED),
        (VM, {"HardDrive0.Path": r"C:\ClusterStorage\Volume2\a.vhdx"}, False, Exit.REFUSED),
        (VM, {"DvdDrive0.ControllerNumber": 0}, True, Exit.REFUSED),
        (VM, {"Processor.Count": 2}, False, Exit.REFUSED),
        (VM, {"Memory.Startup": "2 GiB"}, False, Exit.REFUSED),
        (DYNAMIC, {"Memory.Minimum": "2 GiB"}, True, Exit.REFUSED),
        (DYNAMIC, {"Memory.Maximum": "4 GiB"}, False, Exit.REFUSED),
    ],
)
def test_invalid_change_is_refused(vm: Role, settings: dict[str, Any], is_off: bool, status: Exit) -> None:
    with pytest.raises(Failure) as refusal:
        vm_rules.changed(CLUSTER, vm, settings, is_off=is_off)
    assert refusal.value.status is status


def test_running_vm_takes_unchanged_values_and_wider_memory_limits() -> None:
    settings = {"Processor.Count": 1, "Memory.Startup": "1 GiB", "Memory.Minimum": "256 MiB"}
    assert read(vm_rules.changed(CLUSTER, DYNAMIC, settings, is_off=False), "Memory.Minimum") == 256 << 20


def test_drive_gets_a_free_location_and_only_scsi_is_added_to_a_running_vm() -> None:
    vm, device = vm_rules.added(CLUSTER, VM, "HardDrive", {}, is_off=True)
    assert (device, read(vm, f"{device}.ControllerType"), read(vm, f"{device}.ControllerLocation")) == (
        "HardDrive1",
        "IDE",
        1,
    )
    with pytest.raises(Failure, match=r"IDE .* unless App is off") as refusal:
        vm_rules.added(CLUSTER, vm, "HardDrive", {}, is_off=False)
    assert "SCSI" in refusal.value.remedy
    vm, device = vm_rules.added(CLUSTER, vm, "HardDrive", {"ControllerType": "SCSI"}, is_off=False)
    vm, _ = vm_rules.removed(vm, "harddrive1", is_off=True)
    assert vm_settings.devices(vm, "HardDrive") == ("HardDrive0", "HardDrive2")


def test_first_dvd_drive_and_adapter_are_the_emulated_ones() -> None:
    vm, _ = vm_rules.added(CLUSTER, SECOND_GENERATION, "DvdDrive", {"Path": r"D:\a.iso"}, is_off=True)
    vm = vm_rules.changed(CLUSTER, vm, {"NetworkAdapter0.SwitchName": "LAN"}, is_off=False)
    assert (vm.vm.iso, vm.vm.network, vm.vm.adapter_connected) == (r"D:\a.iso", "LAN", True)
    for device in ("DvdDrive0", "NetworkAdapter0"):
        vm, _ = vm_rules.removed(vm, device, is_off=True)
    assert (vm.vm.iso, vm.vm.adapter_connected) == ("", False)


def test_only_a_vm_without_a_role_may_have_a_local_disk() -> None:
    settings = {"Path": r"D:\VMs\data.vhdx"}
    vm, _ = vm_rules.added(CLUSTER, unclustered.on_host(VM, NodeId(1)), "HardDrive", settings, is_off=True)
    assert vm_rules.local_disk(vm) == settings["Path"]
    with pytest.raises(Failure, match="not on storage that all nodes share"):
        vm_rules.added(CLUSTER, VM, "HardDrive", settings, is_off=True)


def test_ends_of_the_failback_window_are_set_one_at_a_time() -> None:
    half = op.SetGroup("App", {"failback_window_start": 22}).policy(Policy())
    whole = op.SetGroup("App", {"failback_window_end": 4}).policy(op.SetGroup("App", {"priority": "low"}).policy(half))
    assert (half.has_failback_window, whole.failback_window_start, whole.failback_window_end) == (False, 22, 4)
