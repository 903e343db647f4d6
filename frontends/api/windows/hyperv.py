"""The objects of the Hyper-V module: one host, and the VMs that are registered on it."""

import time
from collections.abc import Callable
from typing import Final

from model.cluster.definition import Role
from model.cluster.vocabulary import US_PER_S, GuestHeartbeat
from model.status.view import CheckpointView, GroupView, RunPhase, RunView
from model.vms import vm_settings
from model.vms.real_machine import mac_address
from orchestrator.driver.driver import Address
from orchestrator.observe.client_check import CheckStage, direct_address, failed_requests

from . import history
from .view import Object, WindowsView

MAX_STORAGE_MIGRATIONS: Final = 2
"""The limit per host that the nodes enforce."""
MB: Final = 1 << 20
RUNNING: Final = 2
_RECOVERY: Final = 1
_OFF: Final = 3
_SAVED: Final = 6
_SUSPENDED: Final = 9
_STATES: Final = {"ARBITRATING": 10, "BOOTING": 10, "RUNNING": RUNNING, "PAUSED": 32789, "STOPPING": 4}
_VLAN: Final = ("OperationMode", "AccessVlanId", "NativeVlanId", "AllowedVlanIdList")
_DEVICES: Final = {
    "HardDrives": vm_settings.HARD_DRIVE,
    "DVDDrives": vm_settings.DVD_DRIVE,
    "NetworkAdapters": vm_settings.ADAPTER,
}
_HEALTHY, _UNKNOWN, _CRITICAL, _LOST, _NO_CONTACT, _PAUSED = 6, 5, 7, 4, 2, 8
"""The values of VMHeartbeatStatus."""
_GUEST_HEARTBEATS: Final = {
    GuestHeartbeat.NO_CONTACT: _NO_CONTACT,
    GuestHeartbeat.OK: _UNKNOWN,
    GuestHeartbeat.LOST: _LOST,
}
INTEGRATION_SERVICES: Final = {
    "Guest Service Interface": "GuestServiceInterface",
    "Heartbeat": None,
    "Key-Value Pair Exchange": "KeyValuePairExchange",
    "Shutdown": None,
    "Time Synchronization": "TimeSynchronization",
    "VSS": "VSS",
}
"""The setting in `vm_settings` for each service, or None if the service is always enabled."""


def runs(view: WindowsView) -> dict[str, RunView]:
    """Return the VMs that the host is running, starting or stopping."""
    reply = view.snapshot.replies.get(view.node)
    rows = reply.runs if reply is not None else ()
    return {row.group: row for row in rows if row.group in view.groups and not view.groups[row.group].resources}


def registered(view: WindowsView) -> list[Role]:
    """Return the host's VMs by name. A stopped VM is registered on its owner only while that has quorum."""
    reply = view.snapshot.replies.get(view.node)
    rows = view.snapshot.groups if reply is not None and (reply.quorum or not view.is_member) else ()
    names = {*runs(view), *(row.name for row in rows if row.owner == view.node and row.name in view.groups)}
    return [view.groups[name] for name in sorted(names, key=str.lower) if not view.groups[name].resources]


async def check_guests(view: WindowsView) -> dict[str, CheckStage]:
    """Send a request to each running guest of the host, bypassing the switch. Return where it failed, by VM."""
    lab_addresses = await view.lab.driver.addresses()
    addresses: dict[str, Address] = {}
    for name, row in runs(view).items():
        address = direct_address(row, lab_addresses)
        if row.phase is RunPhase.RUNNING and not row.suspended and address is not None:
            addresses[name] = address
    # The heartbeat needs the guest but not its disk, like this request for the records after the journal's end.
    errors = await failed_requests(addresses, f"/records?from={1 << 62}&limit=1")
    return {name: error.stage for name, error in errors.items()}


def _state(run: RunView | None, group: GroupView | None) -> int:
    if run is None:
        return _SAVED if group is not None and group.saved else _OFF
    return _SUSPENDED if run.suspended and run.phase is RunPhase.RUNNING else _STATES[run.phase.name]


def _heartbeat(run: RunView | None, failed_at: CheckStage | None) -> int | None:
    if run is None:
        return None
    if run.phase is not RunPhase.RUNNING or run.suspended:
        return _PAUSED if run.phase is RunPhase.PAUSED or run.suspended else _NO_CONTACT
    if failed_at is CheckStage.UNANSWERED:
        return _LOST
    if run.guest_heartbeat is not None:
        return _GUEST_HEARTBEATS[run.guest_heartbeat]
    if failed_at is None:
        return _HEALTHY
    return _UNKNOWN if failed_at is CheckStage.NOT_CONNECTED else _CRITICAL


def _part(view: WindowsView, vm: Role, name: str) -> Object:
    """Return the properties that every component of a VM has."""
    vm_id = view.group_guid("vm", vm.name)
    return {
        "Name": name,
        "Id": f"Microsoft:{vm_id.upper()}\\{view.guid('component', name).upper()}",
        "VMId": vm_id,
        "VMName": vm.name,
        "ComputerName": view.host.name,
    }


def _integration_services(view: WindowsView, vm: Role, heartbeat: int | None) -> list[Object]:
    found: list[Object] = []
    for name, field in INTEGRATION_SERVICES.items():
        status, text = {None: (None, None), _LOST: (13, "Lost Communication")}.get(heartbeat, (12, "No Contact"))
        if heartbeat in (_HEALTHY, _UNKNOWN, _CRITICAL):
            status, text = 2, "OK"
        critical = name == "Heartbeat" and heartbeat == _CRITICAL
        found.append(
            {
                **_part(view, vm, name),
                "Enabled": field is None or vm_settings.value(vm, f"IntegrationService.{field}"),
                "PrimaryOperationalStatus": status,
                "PrimaryStatusDescription": text,
                "SecondaryOperationalStatus": 32782 if critical else None,
                "SecondaryStatusDescription": "Application Critical" if critical else None,
            }
        )
    return found


def _adapter(view: WindowsView, vm: Role, run: RunView | None, device: str, values: Object) -> Object:
    """Return a network adapter. A dynamic MAC address follows from the VM and the device."""
    switch, vlan = values["SwitchName"], {name: values.pop(name) for name in _VLAN}
    ranges = (vlan_range.split("-") for vlan_range in vlan["AllowedVlanIdList"])
    vlan["AllowedVlanIdListString"] = listed = ",".join(vlan["AllowedVlanIdList"])
    vlan["VlanList"] = f"{vlan['NativeVlanId']},{listed}" if listed else vlan["AccessVlanId"] or None
    vlan["AllowedVlanIdList"] = [number for ends in ranges for number in range(int(ends[0]), int(ends[-1]) + 1)]
    adapter = {
        **_part(view, vm, device),
        **values,
        "device": device,
        "IsManagementOs": False,
        "SwitchName": switch or None,
        "SwitchId": view.guid("switch", switch) if switch else None,
        "Connected": bool(switch),
        "MacAddress": mac_address(vm, device),
        "DynamicMacAddressEnabled": not values["MacAddress"],
        "Status": [] if run is None else [2],
        "IPAddresses": [],
        "ClusterMonitored": vm.policy.protected_network,
        "BandwidthSetting": None,
    }
    names = {"VMName": vm.name, "VMNetworkAdapterName": values["Name"], "ComputerName": view.host.name}
    return {**adapter, "VlanSetting": {**names, **vlan, "ParentAdapter": adapter}}


def _drive(view: WindowsView, vm: Role, device: str, values: Object) -> Object:
    is_dvd = device.startswith(vm_settings.DVD_DRIVE)
    place = f"controller number {values['ControllerNumber']} at location {values['ControllerLocation']}"
    name = f"{'DVD' if is_dvd else 'Hard'} Drive on {'SCSI' if values['ControllerType'] else 'IDE'} {place}"
    own = {"DvdMediaType": int(bool(values["Path"]))} if is_dvd else {"DiskNumber": None}
    return {**_part(view, vm, device), **values, **own, "Name": name, "Path": values["Path"] or None, "device": device}


def _controllers(view: WindowsView, vm: Role, bus: str, count: int, devices: dict[str, Object]) -> list[Object]:
    return [
        {
            **_part(view, vm, f"{bus} Controller {number}"),
            "ControllerNumber": number,
            "Drives": [
                device
                for device in devices.values()
                if (device.get("ControllerType"), device.get("ControllerNumber")) == (bus == "SCSI", number)
            ],
        }
        for number in range(count)
    ]


def _boot_source(view: WindowsView, vm: Role, device: Object) -> Object:
    is_network = device["device"].startswith(vm_settings.ADAPTER)
    return {
        **_part(view, vm, f"Boot source {device['device']}"),
        "BootType": 2 if is_network else 1,
        "Description": "EFI Network" if is_network else "EFI SCSI Device",
        "Device": device,
        "device": device["device"],
    }


def _settings(view: WindowsView, role: Role, run: RunView | None) -> Object:
    """Return the properties and components that `vm_settings` describes. Enums become numbers."""
    parts = vm_settings.values(view.definition, role)
    for part, values in parts.items():
        for name, setting in vm_settings.SETTINGS[vm_settings.kind_of(part)].items():
            if setting.choices is not None and name in values and name != "SecureBootTemplate":
                values[name] = setting.choices[values[name]]
    devices = {
        device: _adapter(view, role, run, device, parts[device])
        if device.startswith(vm_settings.ADAPTER)
        else _drive(view, role, device, parts[device])
        for device in vm_settings.devices(role)
    }
    if firmware := parts.get("Firmware"):
        firmware["BootOrder"] = [_boot_source(view, role, devices[device]) for device in firmware["BootOrder"]]
    parts["Security"] = {**dict.fromkeys(("TpmEnabled", "KsdEnabled", "Shielded"), False), **parts["Security"]}
    components = {
        name.lower(): {**_part(view, role, name), **parts[name]} if name in parts else None
        for name in ("Memory", "Processor", "Firmware", "Bios", "Security")
    }
    return {
        **parts[""],
        **components,
        **{f"Memory{name}": parts["Memory"][name] for name in ("Startup", "Minimum", "Maximum")},
        **{key: [devices[device] for device in vm_settings.devices(role, kind)] for key, kind in _DEVICES.items()},
        "ide_controllers": _controllers(view, role, "IDE", 0 if firmware else 2, devices),
        "scsi_controllers": _controllers(view, role, "SCSI", parts[""]["ScsiControllerCount"], devices),
        "Version": parts[""]["Version"] or None,
        "ConfigurationLocation": parts[""]["Path"],
        "DynamicMemoryEnabled": parts["Memory"]["DynamicMemoryEnabled"],
        "ProcessorCount": role.vm.processors,
        "FibreChannelHostBusAdapters": [],
    }


def _parent(view: WindowsView, vm: GroupView | None, checkpoint: int) -> Object:
    """Return the properties that name the checkpoint with this id as a parent."""
    names = {} if vm is None else {known.id: known.name for known in vm.checkpoints}
    if vm is None or checkpoint not in names:
        return {"ParentSnapshotId": None, "ParentSnapshotName": None}
    guid = view.group_guid("checkpoint", vm.name, checkpoint)
    return {"ParentSnapshotId": guid, "ParentSnapshotName": names[checkpoint]}


def _snapshots(view: WindowsView) -> list[Object]:
    """Return the VMSnapshot objects of the host's VMs, oldest first."""
    rows = {row.name: row for row in view.snapshot.groups}
    found: list[Object] = []
    for vm in registered(view):
        if (row := rows.get(vm.name)) is not None:
            found += [_snapshot(view, vm, row, checkpoint) for checkpoint in row.checkpoints]
    return found


def _snapshot(view: WindowsView, vm: Role, row: GroupView, checkpoint: CheckpointView) -> Object:
    return {
        **_part(view, vm, checkpoint.name),
        "Id": view.group_guid("checkpoint", vm.name, checkpoint.id),
        "SnapshotType": _RECOVERY if checkpoint.holder else 0,
        "CreationTime": history.timestamp(checkpoint.created_s * US_PER_S),
        "IsAutomaticCheckpoint": False,
        "settings_differ": checkpoint.settings_differ,
        "Path": vm_settings.values(view.definition, vm)[""]["SnapshotFileLocation"],
        **_parent(view, row, checkpoint.parent),
    }


def vms(view: WindowsView) -> list[Object]:
    """Return the VirtualMachine objects of the host."""
    log, running = view.lab.fact_log, runs(view)
    pasts, now_us = history.of_vms(log.facts), time.time_ns() // 1000
    moving = {row.name for row in view.snapshot.groups if row.moving_to and not row.queued}
    found: list[Object] = []
    for role in registered(view):
        run, past = running.get(role.name), pasts[role.name]
        group = view.snapshot.group(role.name)
        heartbeat = _heartbeat(run, view.guest_errors.get(role.name))
        is_critical = run is not None and run.phase is RunPhase.PAUSED
        statuses = [(32795, "Disk(s) encountered critical IO errors")] if is_critical else []
        statuses = [*(statuses or [(2, "Operating normally")]), *[(32774, "Migrating")] * (role.name in moving)]
        is_on, period_ms = run is not None, view.properties.storage_resiliency_period_ms
        found.append(
            {
                "Name": role.name,
                "Id": view.group_guid("vm", role.name),
                "ComputerName": view.host.name,
                "State": _state(run, group),
                "Status": statuses[-1][1],
                "OperationalStatus": [number for number, _ in statuses],
                "PrimaryOperationalStatus": statuses[0][0],
                "PrimaryStatusDescription": statuses[0][1],
                "SecondaryOperationalStatus": statuses[1][0] if statuses[1:] else None,
                "SecondaryStatusDescription": statuses[1][1] if statuses[1:] else None,
                "StatusDescriptions": [text for _, text in statuses],
                "Heartbeat": heartbeat,
                "Uptime": round(max(0, now_us - (past.booted_us or log.origin_us)) / US_PER_S, 3) * is_on,
                "CPUUsage": min(100, role.vm.processor_load // max(1, view.host.processors)) * is_on,
                "MemoryAssigned": role.vm.memory_mb * MB * is_on,
                "MemoryDemand": 0 if role.vm.is_real else min(role.vm.active_mb, role.vm.memory_mb) * MB * is_on,
                "MemoryStatus": "",
                "IsClustered": role.clustered,
                "CreationTime": history.timestamp(past.created_us or log.origin_us),
                **dict.fromkeys(("ReplicationState", "ReplicationMode", "ReplicationHealth"), 0),
                "AutomaticCriticalErrorAction": int(period_ms > 0),
                "AutomaticCriticalErrorActionTimeout": period_ms // 60_000,
                **_parent(view, group, 0 if group is None else group.current_checkpoint),
                "IntegrationServicesState": "",
                "IntegrationServicesVersion": "0.0",
                "ResourceMeteringEnabled": False,
                "Groups": [],
                "VMIntegrationService": _integration_services(view, role, heartbeat),
                **_settings(view, role, run),
            }
        )
    return found


def memory_mb(view: WindowsView) -> tuple[int, int]:
    """Return the host's installed and free memory in MB. Both are 0 if the lab file does not limit its memory."""
    host = view.host
    used = sum(view.groups[name].vm.memory_mb for name in runs(view))
    return host.memory_mb + host.memory_reserve_mb, max(0, host.memory_mb - used)


def sized(view: WindowsView, *, memory: Object | None = None, processors: Object | None = None) -> Object:
    """Return the given properties, except those that need a size which the lab file does not give the host.

    The key `unset` maps each property that is left out to the remedy.
    """
    found: Object = {"unset": {}}
    for key, values in (("memory_mb", memory or {}), ("processors", processors or {})):
        if getattr(view.host, key):
            found |= values
        else:
            found["unset"] |= dict.fromkeys(values, f"set `{key}` for {view.host.name} in the lab file")
    return found


def _host(view: WindowsView) -> list[Object]:
    properties = view.properties
    return [
        {
            "Name": view.host.name,
            "ComputerName": view.host.name,
            "FullyQualifiedDomainName": "WORKGROUP" if properties.workgroup else view.definition.domain,
            **sized(
                view,
                memory={"MemoryCapacity": memory_mb(view)[0] * MB},
                processors={"LogicalProcessorCount": view.host.processors},
            ),
            "VirtualHardDiskPath": "C:\\ProgramData\\Microsoft\\Windows\\Virtual Hard Disks",
            "VirtualMachinePath": "C:\\ProgramData\\Microsoft\\Windows\\Hyper-V",
            "VirtualMachineMigrationEnabled": properties.migrates_live,
            "VirtualMachineMigrationAuthenticationType": 0,
            "VirtualMachineMigrationPerformanceOption": properties.virtual_machine_migration_performance_option,
            "MaximumVirtualMachineMigrations": properties.maximum_virtual_machine_migrations,
            "MaximumStorageMigrations": MAX_STORAGE_MIGRATIONS,
            "UseAnyNetworkForMigration": True,
            "MacAddressMinimum": "00155D000000",
            "MacAddressMaximum": "00155DFFFFFF",
            "EnableEnhancedSessionMode": False,
            "NumaSpanningEnabled": True,
            "IovSupport": False,
            "ResourceMeteringSaveInterval": 3600,
        }
    ]


def _switches(view: WindowsView) -> list[Object]:
    return [
        {
            "Name": name,
            "Id": view.guid("switch", name),
            "ComputerName": view.host.name,
            "SwitchType": 2,
            "NetAdapterInterfaceDescription": f"hvcluster Network Adapter ({name})",
            "NetAdapterInterfaceDescriptions": [f"hvcluster Network Adapter ({name})"],
            "AllowManagementOS": False,
            "EmbeddedTeamingEnabled": False,
            "IovEnabled": False,
            "Notes": "",
        }
        for name in view.definition.networks
        if name not in view.host.missing_switches
    ]


COLLECTIONS: Final[dict[str, Callable[[WindowsView], list[Object]]]] = {
    "vms": vms,
    "vm-host": _host,
    "vm-snapshots": _snapshots,
    "vm-switches": _switches,
}
