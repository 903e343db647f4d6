"""The objects of the FailoverClusters module, built from the rows of `hvc get`.

Keys in PascalCase are Windows properties. Keys in snake_case hold what other cmdlets return for the object.
"""

from collections.abc import Callable
from typing import Final

from model.cluster import identity
from model.cluster.definition import Role
from model.cluster.dependencies import resource_names
from model.cluster.disk_numbers import lowest_free_names
from model.cluster.policy import Policy
from model.cluster.resources import PHYSICAL_DISK, SERVICES, VIRTUAL_MACHINE
from model.cluster.settings import AVAILABLE_STORAGE, CLUSTER_ADDRESS, CLUSTER_NAME, CORE_GROUP
from model.cluster.vocabulary import BLOCK_BYTES, GroupState, MoveKind
from model.status.view import GroupView
from orchestrator.observe.documents import json_models
from orchestrator.observe.documents.columns import Row
from orchestrator.observe.documents.json_views import members
from orchestrator.observe.tables import inventory

from . import built_in_objects, enums, file_servers, parameters, updates
from .disk_setup import cluster_disk_id, setup_of
from .enums import NONE
from .properties import (
    RECOVER,
    VERSIONS,
    later_properties,
    property_name,
    property_values,
    resource_policy,
    service_version,
)
from .view import Object, WindowsView

PARTITION_OFFSET: Final = 0
"""A lab's LUNs have no partition table, so a volume starts at the first block."""
_CLUSTER_NAMES: Final = {"dynamic_quorum_enabled": "DynamicQuorum"}
_NO_DIRECT_IO: Final = 0x1
_NO_ACCESS: Final = 0x2
_USER_REQUEST: Final = 0x1
_NETWORK_CLASS: Final = ("IP Address", "Network Name")
_DISPLAY_NAMES: Final = {"File Share Witness": "File Share Quorum Witness"}
_RESOURCE_TYPES: Final = (
    *("Cloud Witness", "File Share Witness", "Generic Application", "Generic Script", "Generic Service"),
    *(*_NETWORK_CLASS, PHYSICAL_DISK, VIRTUAL_MACHINE, "Virtual Machine Configuration", *SERVICES),
)


def _cluster(view: WindowsView) -> list[Object]:
    definition, properties = view.definition, view.properties
    values = {
        _CLUSTER_NAMES.get(name, property_name(name)): int(value)
        for name, value in property_values(view.snapshot).items()
        if name != "quorum_type_value"
    }
    if properties.profile in ("ws2022", "ws2025"):
        values["MaximumParallelMigrations"] = properties.maximum_parallel_migrations
    if "ClusterFunctionalLevel" in values:
        values["ClusterUpgradeVersion"] = service_version(properties.profile) & 0xFFFF
    cluster = {
        "Name": definition.name,
        "Domain": definition.domain,
        "Id": view.guid("cluster", definition.record.id),
        "Description": definition.settings.description,
        "SharedVolumesRoot": identity.VOLUMES_ROOT,
        "PreferredSite": definition.preferred_site,
        "S2DEnabled": 0,
        "AdministrativeAccessPoint": 2 if properties.workgroup else 1,  # Dns, or ActiveDirectoryAndDns
        "NetftIPSecEnabled": 1,  # the default of Windows; no lab has an IPsec policy for it to apply
        "DetectedCloudPlatform": 0,
        "LogResourceControls": 0,
        "PlumbAllCrossSubnetRoutes": 0,
        "SharedVolumeCompatibleFilters": [],
        "SharedVolumeIncompatibleFilters": [],
        "SharedVolumeVssWriterOperationTimeout": 1800,
    }
    later = [_CLUSTER_NAMES.get(name, property_name(name)) for name in later_properties(properties.profile)]
    if properties.profile == "ws2012":
        values[parameters.CACHE_SIZE_IN_2012] = definition.settings.parameter("BlockCacheSize", 0)
    return [{**cluster, **values, "parameters": [], "in_later_versions": later}]


def _declared(model: type, row: Row) -> Object:
    """Return the properties that the fields of a JSON document name."""
    return {column.heading: row[column.heading] for column in json_models.windows_columns(model)}


def _nodes(view: WindowsView) -> list[Object]:
    major, minor, build = VERSIONS[view.properties.profile]
    version = service_version(view.properties.profile)
    rows = {row.name: row for row in view.snapshot.nodes}
    places = {node.name: node.place for node in view.definition.nodes}
    found: list[Object] = []
    for row in view.rows("node"):
        name, state, drain = str(row["Name"]), str(row["State"]), str(row["DrainStatus"])
        found.append(
            {
                "Name": name,
                "NodeName": name,
                "Id": row["ID"],
                "NodeInstanceID": f"00000000-0000-0000-0000-{int(str(row['ID'])):012x}",
                "Cluster": view.definition.name,
                "State": enums.NODE_STATES[state],
                "StatusInformation": enums.NODE_STATUSES.get(state, 0) | enums.DRAIN_FLAGS.get(drain, 0),
                "DrainStatus": enums.DRAIN_STATUSES.get(drain, 0),
                "DrainTarget": NONE,
                **_declared(json_models.Node, row),
                "NeedsPreventQuorum": int(name in rows and rows[name].needs_prevent_quorum),
                "Type": 0,
                "FaultDomain": [
                    f"{level}:{place}" for level, place in zip(("Site", "Rack", "Chassis"), places[name], strict=True)
                ],
                "MajorVersion": major,
                "MinorVersion": minor,
                "BuildNumber": build,
                "CSDVersion": "Service Pack 1" if build == VERSIONS["ws2008r2"][2] else "",
                "NodeHighestVersion": version,
                "NodeLowestVersion": version,  # all nodes have one version, and the cluster is at its level
                "DetectedCloudPlatform": 0,
                **({} if drain == "Failed" else {"DrainErrorCode": 0}),
                "Manufacturer": "hvcluster",
                "Model": "Emulated host",
                "SerialNumber": view.serial_number(name),
                "Description": view.definition.settings.node(int(str(row["ID"]))).description,
            }
        )
    return found


def _is_going_offline(group: GroupView | None) -> bool:
    """Return True if a group must stop, for good or for a move. It counts as online until its owner has reported."""
    if group is None:
        return False
    stops_for_move = bool(group.moving_to) and not group.queued and group.move_kind is not MoveKind.LIVE
    return stops_for_move or not group.desired_online


def _awaits_assignment(group: GroupView | None) -> bool:
    """Return True if a group should start, and the leader knows of nothing that it has to wait for."""
    return group is not None and group.state is GroupState.OFFLINE and group.desired_online and group.problem is None


def group_state(shown: str, group: GroupView | None, *, has_quorum: bool) -> int:
    """Return a group's ClusterGroupState. It is Pending from the request on, before any node has acted on that."""
    stops = shown in ("Online", "PartialOnline") and _is_going_offline(group)
    starts = shown == "Offline" and has_quorum and _awaits_assignment(group)
    return enums.GROUP_STATES["Pending" if stops or starts else shown]


def _resource_state(shown: str, name: str, group: GroupView | None) -> int:
    is_stopped = group is not None and any(resource.stopped for resource in group.resources if resource.name == name)
    is_pending = shown == "Online" and (is_stopped or _is_going_offline(group))
    return enums.RESOURCE_STATES["OfflinePending" if is_pending else shown]


def _groups(view: WindowsView) -> list[Object]:
    properties = view.properties
    found: list[Object] = []
    is_wanted = any(row["PersistentState"] for row in view.rows("resource-core"))
    core_online = {CORE_GROUP: is_wanted, AVAILABLE_STORAGE: bool(view.definition.available_disks)}
    for group in (*view.rows("group-core"), *view.rows("group")):
        name = str(group["Name"])
        row, definition = view.snapshot.group(name), view.groups.get(name)
        policy = Policy() if row is None else row.policy
        period_ms = None if definition is None else definition.resiliency_period_ms
        flags = {
            "Locked": policy.locked_from_moving,
            "Queued": row is not None and row.queued,
            "Unmonitored": group["State"] == "Unmonitored",
        }
        found.append(
            {
                "Name": name,
                "Id": view.group_guid("group", name),
                "Cluster": view.definition.name,
                "OwnerNode": group["OwnerNode"],
                "State": group_state(str(group["State"]), row, has_quorum=view.snapshot.has_leader),
                "StatusInformation": sum(enums.GROUP_STATUSES[flag] for flag, is_set in flags.items() if is_set),
                "GroupType": enums.GROUP_TYPES.get(str(group["GroupType"]), enums.UNKNOWN_TYPE),
                "IsCoreGroup": row is None,
                "Priority": {CORE_GROUP: 13000, AVAILABLE_STORAGE: 1000}.get(name, policy.priority),
                "PersistentState": int(core_online[name] if row is None else row.desired_online),
                "FailoverThreshold": _or_none(properties.failover_threshold),
                "FailoverPeriod": properties.failover_period_ms // 3_600_000,
                "AutoFailbackType": int(policy.auto_failback),
                "FailbackWindowStart": _or_none(policy.failback_window_start),
                "FailbackWindowEnd": _or_none(policy.failback_window_end),
                "AntiAffinityClassNames": policy.anti_affinity_class_names,
                "LockedFromMoving": int(policy.locked_from_moving),
                "ResiliencyPeriod": NONE if period_ms is None else period_ms // 1000,
                "ColdStartSetting": 0,
                "FaultDomain": 0,
                "UpdateDomain": 0,
                "PlacementOptions": 0,
                "PreferredSite": [policy.site] if policy.site else [],
                "DefaultOwner": NONE if row is None else row.owner or NONE,
                "Description": view.settings_of(name).description,
                "owner_nodes": group.get("PreferredOwners", []),
                "vm_id": view.group_guid("vm", name) if group["GroupType"] == "VirtualMachine" else None,
                "parameters": [],
            }
        )
    core_group = next(row for row in found if row["Name"] == CORE_GROUP)
    return found + built_in_objects.groups(view, core_group)


def _volume_groups(view: WindowsView) -> list[Object]:
    """Return the group of each shared volume. It is named after its id, and no list of groups includes it."""
    found: list[Object] = []
    sites = {volume.name: volume.site for volume in view.definition.volumes}
    for row, volume in zip(view.rows("volume"), _shared_volumes(view), strict=True):
        site = sites[volume["Name"]]
        found.append(
            {
                **dict.fromkeys(("Name", "Id"), volume["group"]),
                "Cluster": view.definition.name,
                "OwnerNode": volume["OwnerNode"],
                "State": enums.GROUP_STATES.get(str(row["State"]), enums.GROUP_STATES["Pending"]),
                "GroupType": enums.GROUP_TYPES["ClusterSharedVolume"],
                "PreferredSite": [site] if site else [],
                "volume": volume["Name"],
                "IsCoreGroup": False,
                "Description": "",
                "owner_nodes": [],
                "vm_id": None,
                "parameters": [],
                "is_listed_only": True,
            }
        )
    return found


def _or_none(value: int) -> int:
    return value if value >= 0 else NONE


def _own_properties(view: WindowsView, name: str, kind: str, group: str) -> Object:
    """Return the id and the description of a resource. A disk keeps both when it is moved or renamed."""
    definition = view.definition
    if kind == PHYSICAL_DISK:
        disk = view.disk_of(group, name)
        return {
            "Id": view.guid("resource", disk.lun, disk.id),
            "Description": disk.description,
            "lun": disk.lun,
            "is_formatted": bool(setup_of(view, disk.lun).file_system),
            "has_small_partition": bool(setup_of(view, disk.lun).partition_bytes),
        }
    if kind.endswith(" Witness"):
        guid = view.guid("resource", name, definition.witness_name)
        return {"Id": guid, "Description": definition.settings.witness_description}
    description = dict(view.settings_of(group).resource_descriptions).get(name, "")
    return {"Id": view.group_guid("resource", group, name), "Description": description}


def _providers(role: Role | None, name: str) -> tuple[str, ...]:
    """Return the resources that a role's resource depends on. The other kinds of resource list none."""
    resources = () if role is None else role.resources
    return next((resource_names(resource.needs()) for resource in resources if resource.name == name), ())


def _resources(view: WindowsView) -> list[Object]:
    rows = {row.name: row for row in view.snapshot.groups}
    policies = {name: row.policy for name, row in rows.items()}
    owners = {row["ClusterObject"]: row["OwnerNodes"] for row in view.rows("ownernode")}
    depends = {row["Resource"]: row["DependencyExpression"] for row in view.rows("resourcedependency")}
    depends[CLUSTER_NAME] = f"[{CLUSTER_ADDRESS}]"
    everyone = [node.name for node in members(view.snapshot)]
    found: list[Object] = []
    listed = view.rows("resource-core")
    listed += [row for row in view.rows("resource") if row["Name"] != inventory.witness_name(view.snapshot)]
    for row in listed:
        name, kind, group = str(row["Name"]), str(row["ResourceType"]), str(row["OwnerGroup"])
        definition: Role | None = view.groups.get(group)
        policy = resource_policy(name, kind, definition, policies.get(group), view.properties)
        found.append(
            {
                "Name": name,
                **_own_properties(view, name, kind, group),
                "Cluster": view.definition.name,
                "State": _resource_state(str(row["State"]), name, rows.get(group)),
                "StatusInformation": enums.RESOURCE_STATUSES.get(str(row["State"]), 0),
                "OwnerGroup": group,
                "OwnerNode": row["OwnerNode"],
                "ResourceType": kind,
                "IsCoreResource": group == CORE_GROUP and kind != "IP Address",
                "IsNetworkClassResource": kind in _NETWORK_CLASS,
                "IsStorageClassResource": kind == PHYSICAL_DISK,
                "MaintenanceMode": False,
                "PersistentState": row.get("PersistentState", int(group not in rows or rows[group].desired_online)),
                "RestartAction": policy.restart_action,
                "RestartDelay": policy.restart_delay_ms,
                "RestartPeriod": policy.restart_period_ms,
                "RestartThreshold": policy.restart_threshold,
                "RetryPeriodOnFailure": policy.retry_period_on_failure_ms or NONE,
                "PendingTimeout": policy.pending_timeout_ms,
                "DeadlockTimeout": policy.deadlock_timeout_ms,
                "LooksAlivePollInterval": policy.looks_alive_poll_interval_ms,
                "IsAlivePollInterval": policy.is_alive_poll_interval_ms,
                "EmbeddedFailureAction": RECOVER,
                "SeparateMonitor": False,
                "owner_nodes": owners.get(name, everyone),
                "dependency": depends.get(name, ""),
                "providers": _providers(definition, name),
                "vm_id": view.group_guid("vm", group) if kind == VIRTUAL_MACHINE else None,
                "parameters": parameters.of_resource(view, name, kind, group, policies.get(group) or Policy()),
                "missing_parameters": parameters.MISSING.get(kind, ""),
            }
        )
    return found + built_in_objects.resources(view, found)


def _resource_types(view: WindowsView) -> list[Object]:
    everyone = [node.name for node in members(view.snapshot)]
    return [
        {
            "Name": name,
            "DisplayName": _DISPLAY_NAMES.get(name, name),
            "Cluster": view.definition.name,
            "owner_nodes": everyone,
            "parameters": parameters.of_type(view, name),
        }
        for name in sorted((*_RESOURCE_TYPES, *built_in_objects.resource_types(view)))
    ]


def partition(view: WindowsView, lun: int) -> Object | None:
    """Return the ClusterDiskPartitionInfo of a LUN, or None if the array does not respond."""
    space = inventory.disk_space(view.snapshot, lun)
    if space is None:
        return None
    size, free = space
    shared = view.definition.volume_on(lun) is not None
    setup = setup_of(view, lun).formatted()
    if setup.partition_bytes and not shared:
        size = setup.partition_bytes
        free = min(free, size)
    if file_servers.letter_of(view, lun):
        free = size  # files take no space, as on a shared volume
    letter = None if shared else file_servers.letter_of(view, lun) or setup.drive_letter
    return {
        "Name": identity.volume_name(view.definition, lun),
        "Size": size,
        "FreeSpace": free,
        "UsedSpace": size - free,
        "PercentFree": 100 * free / size,
        "FileSystem": "CSVFS" if shared else setup.file_system,
        "DriveLetter": letter or "",
        "DriveLetterMask": 1 << (ord(letter) - ord("A")) if letter else 0,
        "HasDriveLetter": letter is not None,
        "IsCompressed": False,
        "IsPartitionNumberValid": True,
        "IsDirty": False,
        "IsFormatted": True,
        "IsNtfs": not shared and setup.file_system == "NTFS",
        "PartitionNumber": 1,
        "MountPoints": [],
    }


def _redirected_on_request(view: WindowsView) -> set[str]:
    best = view.snapshot.best
    return set() if best is None else {volume.name for volume in best.volumes if volume.redirected}


def _shared_volumes(view: WindowsView) -> list[Object]:
    on_request = _redirected_on_request(view)
    everyone = [node.name for node in members(view.snapshot)]
    used_luns = {disk.lun for _, disk in view.definition.virtual_disks()}
    found: list[Object] = []
    for row, volume in zip(view.rows("volume"), view.definition.volumes, strict=True):
        details = partition(view, volume.lun)
        accessible = details is not None and row["State"] == "Online"
        redirected = volume.name in on_request
        fault = _NO_DIRECT_IO if redirected else 0
        info = {
            "FriendlyVolumeName": row["Path"],
            "FaultState": fault if accessible else _NO_ACCESS,
            "MaintenanceMode": False,
            "RedirectedAccess": redirected,
            "PartitionNumber": 1,
            "VolumeOffset": PARTITION_OFFSET,
            "Partition": details,
        }
        found.append(
            {
                "Name": row["Name"],
                "Id": view.guid("resource", volume.lun, volume.id),
                "group": view.guid("volume-group", volume.lun, volume.id),
                "lun": volume.lun,
                "holds_disks": volume.lun in used_luns,
                "State": enums.RESOURCE_STATES[str(row["State"])],
                "OwnerNode": row["Node"],
                "SharedVolumeInfo": [info],
                "owner_nodes": everyone,
                "parameters": parameters.of_disk(view, volume.lun),
                "missing_parameters": parameters.MISSING[PHYSICAL_DISK],
            }
        )
    return found


def _shared_volume_states(view: WindowsView) -> list[Object]:
    on_request = _redirected_on_request(view)
    definition = view.definition
    return [
        {
            "Name": row["Name"],
            "Node": row["Node"],
            "StateInfo": enums.VOLUME_STATES[str(row["State"])],
            "VolumeName": identity.volume_name(definition, lun := int(str(row["Lun"]))),
            "VolumeFriendlyName": identity.disk_path(definition, lun).rpartition("\\")[2],
            "FileSystemRedirectedIOReason": _USER_REQUEST * (row["Name"] in on_request),
            "BlockRedirectedIOReason": int(row["State"] == "BlockRedirected"),
        }
        for row in view.rows("volume-per-node")
    ]


def _networks(view: WindowsView) -> list[Object]:
    return [
        {
            "Name": row["Name"],
            "Id": view.guid("network", network.bus),
            "Cluster": view.definition.name,
            "State": enums.NETWORK_STATES[str(row["State"])],
            "Role": enums.NETWORK_ROLES[str(row["Role"])],
            **_declared(json_models.Network, row),
            "Ipv4Addresses": [row["Address"]],
            "Ipv4PrefixLengths": ["24"],
            "Ipv6Addresses": [],
            "Ipv6PrefixLengths": [],
            "AutoMetric": network.metric is None,
            "Description": network.description,
            "parameters": [],
        }
        for network, row in zip(view.definition.settings.networks, view.rows("network"), strict=True)
    ]


def _interfaces(view: WindowsView) -> list[Object]:
    nodes = view.definition.settings.nodes
    described = {identity.node_address(bus, n.node): text for n in nodes for bus, text in n.interface_descriptions}
    return [
        {
            **row,
            "Id": view.guid("interface", row["Address"]),
            "Cluster": view.definition.name,
            "State": enums.INTERFACE_STATES[str(row["State"])],
            "Ipv4Addresses": [row["Address"]],
            "Ipv6Addresses": [],
            "Adapter": f"hvcluster Network Adapter ({str(row['Name']).rpartition(' - ')[2]})",
            "AdapterId": view.adapter_guid(str(row["Address"])),
            "DhcpEnabled": 0,
            "Description": described.get(str(row["Address"]), ""),
            "parameters": [],
        }
        for row in view.rows("networkinterface")
    ]


def _quorum(view: WindowsView) -> list[Object]:
    return [
        {
            "Cluster": row["Cluster"],
            "QuorumResource": row["QuorumResource"],
            "QuorumType": 2 if row["QuorumType"] == "DiskOnly" else 1,
            "disk_luns": {disk.name.lower(): disk.lun for disk in view.definition.all_disks()},
        }
        for row in view.rows("quorum")
    ]


def _fault_domains(view: WindowsView) -> list[Object]:
    return [
        {
            **row,
            "Id": view.guid("fault domain", f"{row['ParentName']}/{row['Name']}"),
            "Type": enums.FAULT_DOMAIN_TYPES[str(row["Type"])],
        }
        for row in view.rows("faultdomain")
    ]


def _rules(view: WindowsView) -> list[Object]:
    return [
        {
            **row,
            "RuleType": enums.RULE_TYPES[str(row["RuleType"])],
            "Enabled": 1,
            "SoftAntiAffinity": int(bool(row["SoftAntiAffinity"])),
        }
        for row in view.rows("affinityrule")
    ]


def _sets(view: WindowsView) -> list[Object]:
    return [
        {
            **row,
            "StartupDelayTrigger": enums.STARTUP_TRIGGERS[str(row["StartupDelayTrigger"])],
            "StartupCount": NONE,
            "IsGlobal": False,
        }
        for row in view.rows("groupset")
    ]


def _available_disks(view: WindowsView) -> list[Object]:
    definition = view.definition
    luns = view.snapshot.addable_luns()
    names = lowest_free_names(definition, (row.lun for row in luns))
    return [
        {
            "Cluster": definition.name,
            "Id": cluster_disk_id(view, row.lun),
            "Name": names[row.lun],
            "Number": row.lun,
            "Size": row.blocks * BLOCK_BYTES,
            "Partitions": [partition(view, row.lun)] if setup_of(view, row.lun).file_system else [],
        }
        for row in luns
    ]


def _access_rules(view: WindowsView) -> list[Object]:
    """Return the one rule that is true of a lab: every caller is an administrator with full control."""
    rule = {"IdentityReference": "BUILTIN\\Administrators", "AccessControlType": 0, "ClusterRights": 2}
    return [{"Cluster": view.definition.name, **rule}]


COLLECTIONS: Final[dict[str, Callable[[WindowsView], list[Object]]]] = {
    "cluster": _cluster,
    "nodes": _nodes,
    "groups": _groups,
    "resources": _resources,
    "resource-types": _resource_types,
    "shared-volumes": _shared_volumes,
    "shared-volume-groups": _volume_groups,
    "shared-volume-states": _shared_volume_states,
    "networks": _networks,
    "network-interfaces": _interfaces,
    "quorum": _quorum,
    "fault-domains": _fault_domains,
    "affinity-rules": _rules,
    "group-sets": _sets,
    "available-disks": _available_disks,
    "access-rules": _access_rules,
    "cau-runs": updates.cau_runs,
}
