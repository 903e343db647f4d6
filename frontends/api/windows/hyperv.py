"""The objects of the Hyper-V module: one host, and the VMs that are registered on it."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final

from model.cluster import identity
from model.cluster.definition import GroupDefinition
from model.cluster.vocabulary import BLOCK_BYTES, US_PER_S, GroupState, GuestHeartbeat
from model.status.view import RunPhase, RunView
from orchestrator.driver.driver import Address, Addresses
from orchestrator.observe.client_check import client_errors

from . import history
from .view import Object, View

MAX_STORAGE_MIGRATIONS: Final = 2
"""The limit per host that the nodes enforce."""
MB: Final = 1 << 20
RUNNING: Final = 2
_OFF: Final = 3
_SAVED: Final = 6
_STATES: Final = {"ARBITRATING": 10, "BOOTING": 10, "RUNNING": RUNNING, "PAUSED": 32789, "STOPPING": 4}
_VERSIONS: Final = {"ws2012r2": "5.0", "ws2016": "8.0", "ws2019": "9.0", "ws2022": "10.0", "ws2025": "12.0"}
_HEALTHY, _UNKNOWN, _CRITICAL, _LOST, _NO_CONTACT, _PAUSED = 6, 5, 7, 4, 2, 8
"""The values of VMHeartbeatStatus."""
_GUEST_HEARTBEATS: Final = {
    GuestHeartbeat.NO_CONTACT: _NO_CONTACT,
    GuestHeartbeat.OK: _UNKNOWN,
    GuestHeartbeat.LOST: _LOST,
}
INTEGRATION_SERVICES: Final = {
    "Guest Service Interface": "guest_service",
    "Heartbeat": None,
    "Key-Value Pair Exchange": "key_value_pairs",
    "Shutdown": None,
    "Time Synchronization": "time_sync",
    "VSS": "vss",
}
"""The field of `IntegrationServices` for each service, or None if the service is always enabled."""


def runs(view: View) -> dict[str, RunView]:
    """Return the VMs that the host is running, starting or stopping."""
    reply = view.snapshot.replies.get(view.node)
    rows = reply.runs if reply is not None else ()
    return {row.group: row for row in rows if row.group in view.groups and not view.groups[row.group].resources}


def registered(view: View) -> list[GroupDefinition]:
    """Return the host's VMs by name. A stopped VM is registered on its owner only while that has quorum."""
    reply = view.snapshot.replies.get(view.node)
    rows = view.snapshot.groups if reply is not None and reply.quorum else ()
    names = {*runs(view), *(row.name for row in rows if row.owner == view.node and row.name in view.groups)}
    return [view.groups[name] for name in sorted(names, key=str.lower) if not view.groups[name].resources]


async def check_guests(view: View) -> dict[str, str]:
    """Send a request to each running guest of the host, bypassing the switch. Return the errors by VM."""
    addresses: dict[str, Address] = {}
    for name, row in runs(view).items():
        host, _, port = row.address.rpartition(":")
        if row.phase is RunPhase.RUNNING and port.isdecimal():
            addresses[name] = Address(host.strip("[]"), int(port))
    return await client_errors(Addresses(vms=addresses), addresses)


def _heartbeat(run: RunView | None, error: str) -> int | None:
    if run is None:
        return None
    if run.phase is not RunPhase.RUNNING:
        return _PAUSED if run.phase is RunPhase.PAUSED else _NO_CONTACT
    if run.guest_heartbeat is not None:
        return _LOST if error.startswith("no reply") else _GUEST_HEARTBEATS[run.guest_heartbeat]
    if not error:
        return _HEALTHY
    return _LOST if error.startswith("no reply") else _UNKNOWN if error.startswith("the connection") else _CRITICAL


def _part(view: View, vm: GroupDefinition, name: str) -> Object:
    """Return the properties that every component of a VM has."""
    vm_id = view.group_guid("vm", vm.name)
    return {
        "Name": name,
        "Id": f"Microsoft:{vm_id.upper()}\\{view.guid('component', name).upper()}",
        "VMId": vm_id,
        "VMName": vm.name,
        "ComputerName": view.host.name,
    }


def _integration_services(view: View, vm: GroupDefinition, heartbeat: int | None) -> list[Object]:
    found: list[Object] = []
    for name, field in INTEGRATION_SERVICES.items():
        status, text = {None: (None, None), _LOST: (13, "Lost Communication")}.get(heartbeat, (12, "No Contact"))
        if heartbeat in (_HEALTHY, _UNKNOWN, _CRITICAL):
            status, text = 2, "OK"
        critical = name == "Heartbeat" and heartbeat == _CRITICAL
        found.append(
            {
                **_part(view, vm, name),
                "Enabled": field is None or getattr(vm.settings.services, field),
                "PrimaryOperationalStatus": status,
                "PrimaryStatusDescription": text,
                "SecondaryOperationalStatus": 32782 if critical else None,
                "SecondaryStatusDescription": "Application Critical" if critical else None,
            }
        )
    return found


def _adapter(view: View, vm: GroupDefinition, run: RunView | None) -> Object:
    part, switch = _part(view, vm, "Network Adapter"), vm.network if vm.adapter_connected else ""
    return {
        **part,
        "IsManagementOs": False,
        "SwitchName": switch or None,
        "SwitchId": view.guid("switch", switch) if switch else None,
        "Connected": bool(switch),
        "MacAddress": f"00155D{part['VMId'][-6:].upper()}",
        "DynamicMacAddressEnabled": True,
        "Status": [] if run is None else [2],
        "IPAddresses": [],
        "IsLegacy": False,
        "ClusterMonitored": vm.policy.protected_network,
        "DhcpGuard": 1,
        "RouterGuard": 1,
        "MacAddressSpoofing": 1,
        "BandwidthSetting": None,
        "VlanSetting": {
            "VMName": vm.name,
            "VMNetworkAdapterName": part["Name"],
            "OperationMode": 0,
            "AccessVlanId": 0,
            "NativeVlanId": 0,
            "AllowedVlanIdList": [],
        },
    }


def _hardware(view: View, vm: GroupDefinition) -> Object:
    """Return the components that do not depend on the VM's state. Their settings are the defaults of Hyper-V."""
    memory, processors = vm.memory_mb * MB, vm.processors
    drive = {
        **_part(view, vm, "Hard Drive on IDE controller number 0 at location 0"),
        "Path": identity.vhd_path(view.definition, vm.name, vm.lun),
        "ControllerType": 0,
        "ControllerNumber": 0,
        "ControllerLocation": 0,
        "DiskNumber": None,
        "SupportPersistentReservations": False,
        "MinimumIOPS": 0,
        "MaximumIOPS": 0,
    }
    dvd = {
        **_part(view, vm, "DVD Drive on IDE controller number 1 at location 0"),
        "Path": vm.iso,
        "DvdMediaType": 1,
        "ControllerType": 0,
        "ControllerNumber": 1,
        "ControllerLocation": 0,
    }
    sizes = {"Startup": memory, "Minimum": memory, "Maximum": memory}
    return {
        **{f"Memory{name}": size for name, size in sizes.items()},
        "DynamicMemoryEnabled": False,
        "ProcessorCount": processors,
        "HardDrives": [drive],
        "DVDDrives": [dvd] if vm.iso else [],
        "FibreChannelHostBusAdapters": [],
        "memory": {**_part(view, vm, "Memory"), **sizes, "DynamicMemoryEnabled": False, "Buffer": 20, "Priority": 50},
        "processor": {
            **_part(view, vm, "Processor"),
            "Count": processors,
            "CompatibilityForMigrationEnabled": vm.processor_compatibility,
            "CompatibilityForOlderOperatingSystemsEnabled": False,
            "EnableHostResourceProtection": False,
            "ExposeVirtualizationExtensions": False,
            "Maximum": 100,
            "Reserve": 0,
            "RelativeWeight": 100,
        },
        "security": dict.fromkeys(("TpmEnabled", "KsdEnabled", "Shielded", "EncryptStateAndVmMigrationTraffic"), False),
    }


def _parent(snapshot: Object | None) -> Object:
    return {"ParentSnapshotId": snapshot and snapshot["Id"], "ParentSnapshotName": snapshot and snapshot["Name"]}


def _snapshots(view: View) -> dict[str, list[Object]]:
    """Return the VMSnapshot objects of each of the host's VMs that has any, oldest first."""
    rows = {row.name: row for row in view.snapshot.groups}
    found: dict[str, list[Object]] = {}
    for vm in registered(view):
        for each in rows[vm.name].checkpoints if vm.name in rows else ():
            older = found.setdefault(vm.name, [])
            older.append(
                {
                    **_part(view, vm, each.name),
                    "Id": view.group_guid("checkpoint", vm.name, each.name, each.created_s, each.checksum),
                    "SnapshotType": 0,
                    "CreationTime": history.timestamp(each.created_s * US_PER_S),
                    "IsAutomaticCheckpoint": False,
                    "Path": f"{identity.disk_path(view.definition, vm.lun)}\\{vm.name}",
                    **_parent(older[-1] if older else None),
                }
            )
    return found


def vms(view: View) -> list[Object]:
    """Return the VirtualMachine objects of the host."""
    log, running = view.lab.fact_log, runs(view)
    pasts, now_us = history.of_vms(log.facts), time.time_ns() // 1000
    moving = {row.name for row in view.snapshot.groups if row.moving_to and not row.queued}
    found: list[Object] = []
    snapshots = _snapshots(view)
    for vm in registered(view):
        run, past = running.get(vm.name), pasts[vm.name]
        heartbeat = _heartbeat(run, view.guest_errors.get(vm.name, ""))
        statuses = [(32795, "Disk(s) encountered critical IO errors")] if heartbeat == _PAUSED else []
        statuses = [*(statuses or [(2, "Operating normally")]), *[(32774, "Migrating")] * (vm.name in moving)]
        path = f"{identity.disk_path(view.definition, vm.lun)}\\{vm.name}"
        is_on, period_ms = run is not None, view.properties.storage_resiliency_period_ms
        found.append(
            {
                "Name": vm.name,
                "Id": view.group_guid("vm", vm.name),
                "ComputerName": view.host.name,
                "State": _STATES[run.phase.name] if run is not None else _SAVED if past.saved else _OFF,
                "Status": statuses[-1][1],
                "OperationalStatus": [number for number, _ in statuses],
                "PrimaryOperationalStatus": statuses[0][0],
                "PrimaryStatusDescription": statuses[0][1],
                "Heartbeat": heartbeat,
                "Uptime": round(max(0, now_us - (past.booted_us or log.origin_us)) / US_PER_S, 3) * is_on,
                "CPUUsage": min(100, vm.processor_load // max(1, view.host.processors)) * is_on,
                "MemoryAssigned": vm.memory_mb * MB * is_on,
                "MemoryDemand": 0 if vm.is_real else min(vm.active_mb, vm.memory_mb) * MB * is_on,
                "MemoryStatus": "",
                "IsClustered": True,
                "Generation": 1,
                "Version": _VERSIONS.get(view.properties.profile),
                "CreationTime": history.timestamp(past.created_us or log.origin_us),
                "Notes": vm.settings.notes,
                **dict.fromkeys(("Path", "ConfigurationLocation", "SnapshotFileLocation", "SmartPagingFilePath"), path),
                **dict.fromkeys(("ReplicationState", "ReplicationMode", "ReplicationHealth", "AutomaticStartDelay"), 0),
                "AutomaticStartAction": 2,
                "AutomaticStopAction": 4 if vm.is_real else 3,
                "AutomaticCriticalErrorAction": int(period_ms > 0),
                "AutomaticCriticalErrorActionTimeout": period_ms // 60_000,
                "CheckpointType": 5,
                **_parent(next(reversed(snapshots.get(vm.name, ())), None)),
                "IntegrationServicesState": "",
                "IntegrationServicesVersion": "0.0",
                "ResourceMeteringEnabled": False,
                "Groups": [],
                "NetworkAdapters": [_adapter(view, vm, run)],
                "VMIntegrationService": _integration_services(view, vm, heartbeat),
                **_hardware(view, vm),
            }
        )
    return found


def memory_mb(view: View) -> tuple[int, int]:
    """Return the host's installed and free memory in MB. Both are 0 if the lab file does not limit its memory."""
    host = view.host
    used = sum(view.groups[name].memory_mb for name in runs(view))
    return host.memory_mb + host.memory_reserve_mb, max(0, host.memory_mb - used)


def sized(view: View, *, memory: Object | None = None, processors: Object | None = None) -> Object:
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


def _host(view: View) -> list[Object]:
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
        }
    ]


def _vhds(view: View) -> list[Object]:
    """Return the virtual disks that the host can open: those on shared volumes, and those of its own VMs."""
    own = {vm.name for vm in registered(view)}
    attached = {row.name for row in view.snapshot.groups if row.state is GroupState.ONLINE}
    file_blocks = {row.name: row.disk_blocks for row in view.snapshot.groups if row.disk_blocks}
    found: list[Object] = []
    for vm in view.groups.values():
        lun = view.snapshot.lun(vm.lun)
        if vm.resources or lun is None or (vm.extent is None and vm.name not in own):
            continue
        size = (lun.blocks if vm.extent is None else vm.extent.disk_blocks) * BLOCK_BYTES
        found.append(
            {
                "ComputerName": view.host.name,
                "Path": identity.vhd_path(view.definition, vm.name, vm.lun),
                "VhdFormat": 2,
                "VhdType": 3 if vm.dynamic_disk else 2,
                "FileSize": file_blocks.get(vm.name, size // BLOCK_BYTES) * BLOCK_BYTES,
                "Size": size,
                "MinimumSize": None,
                "LogicalSectorSize": BLOCK_BYTES,
                "PhysicalSectorSize": BLOCK_BYTES,
                "BlockSize": 0,
                "ParentPath": "",
                "DiskIdentifier": view.group_guid("vhd", vm.name).upper(),
                "FragmentationPercentage": 0,
                "Alignment": 1,
                "Attached": vm.name in attached,
                "DiskNumber": None,
                "vm_id": view.group_guid("vm", vm.name) if vm.name in own else None,
            }
        )
    return found


def _switches(view: View) -> list[Object]:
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


COLLECTIONS: Final[dict[str, Callable[[View], list[Object]]]] = {
    "vms": vms,
    "vm-host": _host,
    "vm-snapshots": lambda view: [each for found in _snapshots(view).values() for each in found],
    "vhds": _vhds,
    "vm-switches": _switches,
}
