"""The CIM classes that hvcluster emulates. Each is another view of the objects that the cmdlets return."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Final, TypeAlias
from xml.sax.saxutils import escape

from model.cluster import identity
from model.cluster.resources import PHYSICAL_DISK, disk_name
from model.cluster.vocabulary import LunId
from orchestrator.observe import inventory

from . import cluster, history, hyperv, server
from .hyperv import MB
from .properties import VERSIONS, property_values
from .view import Object, View

Rows: TypeAlias = Callable[[View], list[Object]]
CLUSTER_NAMESPACE: Final = "root/MSCluster"
HYPER_V_NAMESPACE: Final = "root/virtualization/v2"
_RELEASES: Final = {"ws2008r2": "2008 R2", "ws2012r2": "2012 R2"}
_STORAGE_NUMBERS: Final[Mapping[str, Mapping[str, int]]] = {
    "BusType": {"Unknown": 0, "Fibre Channel": 6, "iSCSI": 9, "SAS": 10},
    "PartitionStyle": {"RAW": 0, "GPT": 2},
    "HealthStatus": {"Healthy": 0},
    "OperationalStatus": {"OK": 2, "Online": 0xD010, "Offline": 0xD013},
    "DriveType": {"Fixed": 3},
    "FileSystemType": {"NTFS": 14, "CSVFS_NTFS": 0x8000},
}
_ENABLED_STATES: Final = {32789: 9}
"""The values of EnabledState that differ from VMState."""


@dataclass(frozen=True, slots=True)
class CimClass:
    """A class. `key` is the property that identifies an instance, or "" for an association."""

    key: str
    rows: Rows


def path(class_name: str, key: str, value: object) -> str:
    """Return the relative path of an instance, such as `MSCluster_Node.Name="HV1"`."""
    quoted = str(value).replace("\\", "\\\\").replace('"', '\\"')
    return f'{class_name}.{key}="{quoted}"'


def _date(wall_us: int) -> Object:
    return {"datetime": history.timestamp(wall_us)}


def _of(collection: str, **renamed: str) -> Rows:
    """Return the objects of a cluster collection as instances. `renamed` maps CIM names to the cmdlets' names."""

    def rows(view: View) -> list[Object]:
        return [
            {
                key: value
                for key, value in each.items()
                if key[0].isupper() and key not in ("Cluster", *renamed.values())
            }
            | {key: each[source] for key, source in renamed.items()}
            | {"Caption": each.get("Name"), "Flags": 0, "Characteristics": 0}
            | {"PrivateProperties": {one["Name"]: one["Value"] for one in each.get("parameters", ())}}
            for each in cluster.COLLECTIONS[collection](view)
        ]

    return rows


def _cluster(view: View) -> list[Object]:
    definition, lun = view.definition, view.definition.witness_lun
    on_disk = lun is not None and inventory.witness_name(view.snapshot) is not None
    extra = {
        "Fqdn": f"{definition.name}.{definition.domain}",
        "QuorumTypeValue": int(property_values(view.snapshot)["quorum_type_value"]),
        "QuorumPath": f"{identity.volume_name(definition, lun or 0)}Cluster\\" if on_disk else "",
    }
    return [each | extra for each in _of("cluster")(view)]


def _resources(view: View) -> list[Object]:
    """Return the resources. Unlike Get-ClusterResource, the class includes the shared volumes."""
    rows = _of("resources", Type="ResourceType", CoreResource="IsCoreResource")(view)
    blank = dict.fromkeys(rows[0]) | {"Type": PHYSICAL_DISK, "CoreResource": False, "StatusInformation": 0}
    shared = [
        blank | {key: value for key, value in each.items() if key in blank} | {"OwnerGroup": each["Id"]}
        for each in _of("shared-volumes")(view)
    ]
    return [each | {"IsClusterSharedVolume": at >= len(rows)} for at, each in enumerate((*rows, *shared))]


def _disk_id(view: View, lun: int) -> str:
    return f"{{{view.guid('disk', lun)}}}"


def _disks(view: View) -> list[Object]:
    return [
        {"Id": _disk_id(view, lun), "Name": _disk_id(view, lun), "GptGuid": _disk_id(view, lun), "Number": lun}
        | {"ScsiLun": lun, "Signature": None, "Size": details["Size"] // MB}
        for lun, details in _file_systems(view)
    ]


def _file_systems(view: View) -> list[tuple[int, Object]]:
    found = ((lun, cluster.partition(view, lun)) for lun in sorted(server.luns_in_use(view)))
    return [(lun, details) for lun, details in found if details is not None]


def _partitions(view: View) -> list[Object]:
    labels = {int(volume.lun): volume.name for volume in view.definition.volumes}
    return [
        {
            "Path": details["Name"],
            "VolumeGuid": identity.volume_guid(view.definition, lun),
            "VolumeLabel": labels.get(lun, ""),
            "FileSystem": details["FileSystem"],
            "TotalSize": details["Size"] // MB,
            "FreeSpace": details["FreeSpace"] // MB,
            "PartitionNumber": 1,
            "MountPoints": [identity.disk_path(view.definition, lun)] if lun in labels else [],
        }
        for lun, details in _file_systems(view)
    ]


def _shared_volumes(view: View) -> list[Object]:
    return [
        {"Name": info["FriendlyVolumeName"], "VolumeName": identity.volume_name(view.definition, volume.lun)}
        | {"VolumeOffset": info["VolumeOffset"], "FaultState": info["FaultState"], "BackupState": 0}
        for volume, each in zip(view.definition.volumes, cluster.COLLECTIONS["shared-volumes"](view), strict=True)
        for info in each["SharedVolumeInfo"]
    ]


def _association(whole: str, part: str, pairs: Callable[[View], Iterable[tuple[object, object]]]) -> CimClass:
    """Return an association between two classes, each given as CLASS.KEY. `pairs` yields the values of the keys."""

    def reference(spec: str, value: object) -> str:
        class_name, _, key = spec.partition(".")
        return path(class_name, key, value)

    return CimClass(
        "",
        lambda view: [
            {"GroupComponent": reference(whole, one), "PartComponent": reference(part, other)}
            for one, other in pairs(view)
            if one is not None
        ],
    )


def _owned(collection: str, owner: str) -> Callable[[View], Iterable[tuple[object, object]]]:
    return lambda view: ((each.get(owner), each["Name"]) for each in cluster.COLLECTIONS[collection](view))


def _resource_disks(view: View) -> Iterable[tuple[object, object]]:
    names = {int(volume.lun): volume.name for volume in view.definition.volumes}
    return ((names.get(lun) or disk_name(LunId(lun)), _disk_id(view, lun)) for lun, _ in _file_systems(view))


def _resource_partitions(view: View) -> Iterable[tuple[object, object]]:
    paths = {_disk_id(view, lun): details["Name"] for lun, details in _file_systems(view)}
    return ((resource, paths[str(disk)]) for resource, disk in _resource_disks(view))


def _owner_lists(*collections: str) -> Callable[[View], Iterable[tuple[object, object]]]:
    return lambda view: (
        (each["Name"], node)
        for collection in collections
        for each in cluster.COLLECTIONS[collection](view)
        for node in each["owner_nodes"]
    )


def _quorum_resource(view: View) -> Iterable[tuple[object, object]]:
    witness = inventory.witness_name(view.snapshot)
    return [] if witness is None else [(view.definition.name, witness)]


def _operating_system(view: View) -> list[Object]:
    profile, log = view.properties.profile, view.lab.fact_log
    major, minor, build = VERSIONS[profile]
    total, free = hyperv.memory_mb(view)
    caption = f"Microsoft Windows Server {_RELEASES.get(profile, profile.removeprefix('ws'))} Datacenter"
    return [
        {
            "Name": f"{caption}|C:\\Windows",
            "Caption": caption,
            "CSName": view.host.name,
            "Version": f"{major}.{minor}.{build}",
            "BuildNumber": str(build),
            "Manufacturer": "Microsoft Corporation",
            "OSArchitecture": "64-bit",
            "ProductType": 3,
            "Status": "OK",
            "SystemDrive": "C:",
            "SystemDirectory": "C:\\Windows\\system32",
            "WindowsDirectory": "C:\\Windows",
            **hyperv.sized(view, memory={"TotalVisibleMemorySize": total * 1024, "FreePhysicalMemory": free * 1024}),
            "InstallDate": _date(log.origin_us),
            "LastBootUpTime": _date(history.boot_us(log.facts, view.node) or log.origin_us),
            "LocalDateTime": _date(time.time_ns() // 1000),
        }
    ]


def _computer_system(view: View) -> list[Object]:
    workgroup = view.properties.workgroup
    return [
        {
            **dict.fromkeys(("Name", "Caption", "DNSHostName"), view.host.name),
            "Domain": "WORKGROUP" if workgroup else view.definition.domain,
            "PartOfDomain": not workgroup,
            "DomainRole": 2 if workgroup else 3,
            "Manufacturer": "hvcluster",
            "Model": "Emulated host",
            "HypervisorPresent": True,
            "NumberOfProcessors": 1,
            **hyperv.sized(
                view,
                memory={"TotalPhysicalMemory": hyperv.memory_mb(view)[0] * MB},
                processors={"NumberOfLogicalProcessors": view.host.processors},
            ),
        }
    ]


def _processors(view: View) -> list[Object]:
    count, load = view.host.processors, sum(view.groups[name].processor_load for name in hyperv.runs(view))
    return [
        {"DeviceID": "CPU0", "Name": "hvcluster Processor", "Manufacturer": "hvcluster", "SystemName": view.host.name}
        | {"LoadPercentage": min(100, load // (count or 1))}
        | hyperv.sized(view, processors={"NumberOfCores": count, "NumberOfLogicalProcessors": count})
    ]


def _logical_disks(view: View) -> list[Object]:
    return [
        dict.fromkeys(("DeviceID", "Name", "Caption"), f"{each['DriveLetter']}:")
        | {"DriveType": 3, "FileSystem": each["FileSystem"], "VolumeName": each["FileSystemLabel"]}
        | {"Size": each["Size"], "FreeSpace": each["SizeRemaining"], "SystemName": view.host.name}
        for each in server.volumes(view)
        if each["DriveLetter"]
    ]


def _volumes(view: View) -> list[Object]:
    return [
        dict.fromkeys(("Name", "Caption"), each["mount_point"])
        | {"DeviceID": each["Path"], "DriveLetter": each["DriveLetter"] and f"{each['DriveLetter']}:"}
        | {"DriveType": 3, "FileSystem": each["FileSystem"], "Label": each["FileSystemLabel"] or None}
        | {"Capacity": each["Size"], "FreeSpace": each["SizeRemaining"], "SystemName": view.host.name}
        for each in server.volumes(view)
    ]


def _services(view: View) -> list[Object]:
    states = dict(enumerate(("Stopped", "Start Pending", "Stop Pending", "Running"), server.STOPPED))
    return [
        {"Name": each["Name"], "DisplayName": each["DisplayName"], "State": states[each["Status"]], "Status": "OK"}
        | {"Started": each["Status"] == server.RUNNING, "StartMode": "Auto", "SystemName": view.host.name}
        for each in server.services(view)
    ]


def _storage(rows: Rows) -> Rows:
    """Return storage objects with the numbers that the Storage module shows as text."""
    return lambda view: [
        {key: _STORAGE_NUMBERS[key][value] if key in _STORAGE_NUMBERS else value for key, value in each.items()}
        | {"ObjectId": each.get("UniqueId") or each["Guid"]}
        for each in rows(view)
    ]


def _systems(view: View) -> list[Object]:
    """Return the host, followed by its VMs."""
    host = {"Name": view.host.name, "ElementName": view.host.name, "Caption": "Hosting Computer System"}
    host |= {"Description": "Microsoft Hosting Computer System"}
    found: list[Object] = [{**host, "EnabledState": 2, "HealthState": 5, "OnTimeInMilliseconds": None}]
    return found + [
        {"Name": vm["Id"].upper(), "ElementName": vm["Name"], "Caption": "Virtual Machine"}
        | {"Description": "Microsoft Virtual Machine", "EnabledState": _ENABLED_STATES.get(vm["State"], vm["State"])}
        | {"HealthState": 25 if vm["State"] in _ENABLED_STATES else 5, "OnTimeInMilliseconds": int(vm["Uptime"] * 1000)}
        for vm in hyperv.vms(view)
    ]


def _settings(view: View) -> list[Object]:
    return [
        {"InstanceID": f"Microsoft:{vm['Id'].upper()}", "ElementName": vm["Name"], "Version": vm["Version"]}
        | {"VirtualSystemIdentifier": vm["Id"].upper(), "VirtualSystemType": "Microsoft:Hyper-V:System:Realized"}
        | {"VirtualSystemSubType": "Microsoft:Hyper-V:SubType:1", "ConfigurationDataRoot": vm["Path"]}
        | {"Notes": [vm["Notes"]], "CreationTime": {"datetime": vm["CreationTime"]}}
        for vm in hyperv.vms(view)
    ]


def _ports(view: View) -> list[Object]:
    return [
        {"InstanceID": adapter["Id"], "ElementName": adapter["Name"], "Address": adapter["MacAddress"]}
        | {"StaticMacAddress": not adapter["DynamicMacAddressEnabled"], "ClusterMonitored": adapter["ClusterMonitored"]}
        for vm in hyperv.vms(view)
        for adapter in vm["NetworkAdapters"]
    ]


def _exchange_item(name: str, data: str) -> str:
    values = (("Data", "string", escape(data)), ("Name", "string", name), ("Source", "uint16", "2"))
    properties = (
        f'<PROPERTY NAME="{key}" TYPE="{kind}"><VALUE>{text}</VALUE></PROPERTY>' for key, kind, text in values
    )
    return f'<INSTANCE CLASSNAME="Msvm_KvpExchangeDataItem">{"".join(properties)}</INSTANCE>'


def _components(service: str) -> Rows:
    """Return the instances of an integration service. Only running VMs have them."""

    def rows(view: View) -> list[Object]:
        found: list[Object] = []
        for vm in (each for each in hyperv.vms(view) if each["State"] == hyperv.RUNNING):
            part = next(each for each in vm["VMIntegrationService"] if each["Name"] == service)
            row = {"DeviceID": part["Id"], "SystemName": vm["Id"].upper(), "ElementName": service}
            row |= {
                "EnabledState": 2 if part["Enabled"] else 3,
                "OperationalStatus": [part["PrimaryOperationalStatus"]],
            }
            if service == "Key-Value Pair Exchange":
                items = {"FullyQualifiedDomainName": vm["Name"], "OSName": "hvcluster guest"}
                items["IntegrationServicesVersion"] = vm["IntegrationServicesVersion"]
                replies = part["Enabled"] and part["PrimaryStatusDescription"] == "OK"
                row["GuestIntrinsicExchangeItems"] = [_exchange_item(*item) for item in items.items() if replies]
                row["GuestExchangeItems"] = []
            found.append(row)
        return found

    return rows


def _devices(view: View) -> list[Object]:
    return [
        {
            "GroupComponent": path("Msvm_ComputerSystem", "Name", row["SystemName"]),
            "PartComponent": path(name, "DeviceID", row["DeviceID"]),
        }
        for name, service in _COMPONENTS.items()
        for row in _components(service)(view)
    ]


_COMPONENTS: Final = {
    "Msvm_KvpExchangeComponent": "Key-Value Pair Exchange",
    "Msvm_ShutdownComponent": "Shutdown",
    "Msvm_HeartbeatComponent": "Heartbeat",
}
_NODE, _GROUP, _RESOURCE = "MSCluster_Node.Name", "MSCluster_ResourceGroup.Name", "MSCluster_Resource.Name"
_INTERFACE, _CLUSTER = "MSCluster_NetworkInterface.Name", "MSCluster_Cluster.Name"
_NETWORK, _PARTITION = "MSCluster_Network.Name", "MSCluster_DiskPartition.Path"
NAMESPACES: Final[Mapping[str, Mapping[str, CimClass]]] = {
    CLUSTER_NAMESPACE: {
        "MSCluster_Cluster": CimClass("Name", _cluster),
        "MSCluster_Node": CimClass("Name", _of("nodes", NodeDrainStatus="DrainStatus", NodeDrainTarget="DrainTarget")),
        "MSCluster_ResourceGroup": CimClass("Name", _of("groups", IsCore="IsCoreGroup")),
        "MSCluster_Resource": CimClass("Name", _resources),
        "MSCluster_ResourceType": CimClass("Name", _of("resource-types")),
        "MSCluster_Network": CimClass("Name", _of("networks")),
        "MSCluster_NetworkInterface": CimClass("Name", _of("network-interfaces")),
        "MSCluster_AvailableDisk": CimClass("Id", _of("available-disks")),
        "MSCluster_ClusterSharedVolume": CimClass("Name", _shared_volumes),
        "MSCluster_Disk": CimClass("Id", _disks),
        "MSCluster_DiskPartition": CimClass("Path", _partitions),
        "MSCluster_GroupSet": CimClass("Name", _of("group-sets")),
        "MSCluster_AffinityRule": CimClass("Name", _of("affinity-rules")),
        "MSCluster_FaultDomain": CimClass("Id", _of("fault-domains")),
        "MSCluster_ClusterToNode": _association(_CLUSTER, _NODE, _owned("nodes", "Cluster")),
        "MSCluster_ClusterToResourceGroup": _association(_CLUSTER, _GROUP, _owned("groups", "Cluster")),
        "MSCluster_ClusterToResource": _association(_CLUSTER, _RESOURCE, _owned("resources", "Cluster")),
        "MSCluster_ClusterToQuorumResource": _association(_CLUSTER, _RESOURCE, _quorum_resource),
        "MSCluster_ClusterToNetwork": _association(_CLUSTER, _NETWORK, _owned("networks", "Cluster")),
        "MSCluster_ClusterToNetworkInterface": _association(
            _CLUSTER, _INTERFACE, _owned("network-interfaces", "Cluster")
        ),
        "MSCluster_ResourceGroupToPreferredNode": _association(_GROUP, _NODE, _owner_lists("groups")),
        "MSCluster_ResourceToPossibleOwner": _association(
            _RESOURCE, _NODE, _owner_lists("resources", "shared-volumes")
        ),
        "MSCluster_ResourceToDiskPartition": _association(_RESOURCE, _PARTITION, _resource_partitions),
        "MSCluster_NodeToActiveGroup": _association(_NODE, _GROUP, _owned("groups", "OwnerNode")),
        "MSCluster_NodeToActiveResource": _association(_NODE, _RESOURCE, _owned("resources", "OwnerNode")),
        "MSCluster_ResourceGroupToResource": _association(_GROUP, _RESOURCE, _owned("resources", "OwnerGroup")),
        "MSCluster_NodeToNetworkInterface": _association(_NODE, _INTERFACE, _owned("network-interfaces", "Node")),
        "MSCluster_NetworkToNetworkInterface": _association(
            _NETWORK, _INTERFACE, _owned("network-interfaces", "Network")
        ),
        "MSCluster_ResourceToDisk": _association(_RESOURCE, "MSCluster_Disk.Id", _resource_disks),
        "MSCluster_DiskToDiskPartition": _association(
            "MSCluster_Disk.Id",
            _PARTITION,
            lambda view: ((_disk_id(view, lun), details["Name"]) for lun, details in _file_systems(view)),
        ),
    },
    "root/cimv2": {
        "Win32_OperatingSystem": CimClass("Name", _operating_system),
        "Win32_ComputerSystem": CimClass("Name", _computer_system),
        "Win32_Processor": CimClass("DeviceID", _processors),
        "Win32_LogicalDisk": CimClass("DeviceID", _logical_disks),
        "Win32_Volume": CimClass("DeviceID", _volumes),
        "Win32_Service": CimClass("Name", _services),
        "Win32_QuickFixEngineering": CimClass("HotFixID", lambda _: []),
    },
    "root/Microsoft/Windows/Storage": {
        "MSFT_Disk": CimClass("ObjectId", _storage(server.disks)),
        "MSFT_Partition": CimClass("ObjectId", _storage(server.partitions)),
        "MSFT_Volume": CimClass("ObjectId", _storage(server.volumes)),
        "MSFT_VirtualDisk": CimClass("ObjectId", lambda _: []),
    },
    HYPER_V_NAMESPACE: {
        "Msvm_ComputerSystem": CimClass("Name", _systems),
        "Msvm_VirtualSystemSettingData": CimClass("InstanceID", _settings),
        "Msvm_VirtualSystemManagementService": CimClass(
            "Name", lambda v: [{"Name": "vmms", "SystemName": v.host.name}]
        ),
        **{name: CimClass("DeviceID", _components(service)) for name, service in _COMPONENTS.items()},
        "Msvm_SyntheticEthernetPortSettingData": CimClass("InstanceID", _ports),
        "Msvm_GuestNetworkAdapterConfiguration": CimClass("InstanceID", lambda _: []),  # guests have no IP address
        "Msvm_VirtualSystemSettingDataComponent": _association(
            "Msvm_VirtualSystemSettingData.InstanceID",
            "Msvm_SyntheticEthernetPortSettingData.InstanceID",
            lambda view: ((each["InstanceID"].partition("\\")[0], each["InstanceID"]) for each in _ports(view)),
        ),
        "Msvm_SystemDevice": CimClass("", _devices),
        "Msvm_SettingsDefineState": _association(
            "Msvm_ComputerSystem.Name",
            "Msvm_VirtualSystemSettingData.InstanceID",
            lambda view: ((each["VirtualSystemIdentifier"], each["InstanceID"]) for each in _settings(view)),
        ),
    },
}
