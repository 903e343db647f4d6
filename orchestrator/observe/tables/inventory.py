"""The tables of `hvc get`: nodes, groups, resources, quorum, networks and so on.

An object that the status has too gets its row from `json_views`. All rows have the keys and values of the JSON
documents. Only the columns in `NOUNS` have Windows' names, in the order of the FailoverClusters cmdlets.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import asdict, dataclass
from typing import Final

from model.cluster import identity, places
from model.cluster.core_groups import WITNESS, CoreResource
from model.cluster.definition import ClusterDefinition, Role
from model.cluster.disk_numbers import disk_names, numbered_name
from model.cluster.resources import PHYSICAL_DISK
from model.cluster.settings import AVAILABLE_STORAGE, CLUSTER_ADDRESS, CLUSTER_NAME, CORE_GROUP
from model.cluster.vocabulary import BLOCK_BYTES, LunId, ResourceState
from model.errors import Exit, Failure
from model.vms import vm_settings
from orchestrator.driver.driver import Addresses, describe_address
from orchestrator.observe.documents import json_models, json_views
from orchestrator.observe.documents.columns import Column, Row, columns, state_name
from orchestrator.observe.documents.disk_tables import checkpoint_rows
from orchestrator.observe.documents.json_models import windows_columns
from orchestrator.observe.documents.json_views import lun_use, members
from orchestrator.observe.events.logs import WITH_SECTIONS as MODERN
from orchestrator.observe.snapshot import Snapshot

from .setting_tables import description_rows, device_rows, parameter_rows, switch_rows


@dataclass(frozen=True, slots=True)
class Noun:
    """A table of `hvc get`: its row function, its default columns, and the extra columns of the wide format."""

    rows: Callable[[Snapshot, Addresses], Sequence[Row]]
    columns: tuple[Column, ...]
    wide: tuple[Column, ...] = ()
    needs_cluster: bool = True


def _nodes(snapshot: Snapshot, _: Addresses) -> list[Row]:
    """Return only the members, as Windows Server does. The status also has evicted nodes."""
    return [json_views.node_row(snapshot, node) for node in members(snapshot)]


def _groups(snapshot: Snapshot, addresses: Addresses) -> list[Row]:
    return [row for row in json_views.group_rows(snapshot, addresses) if row["clustered"]]


def group_definitions(snapshot: Snapshot) -> dict[str, Role]:
    """Return the definition of each group by name."""
    return {group.name: group for group in snapshot.definition.groups}


def core_owner(snapshot: Snapshot, group: str = CORE_GROUP) -> str | None:
    """Return the owner of a core group, or None without a cluster that has quorum."""
    best = snapshot.best
    if best is None or not snapshot.quorum or snapshot.definition.bare:
        return None
    owner = best.core.owner if group == CORE_GROUP else best.core.storage_owner
    return snapshot.node_name(owner) if owner else None


def core_groups(snapshot: Snapshot) -> list[Row]:
    """Return the two groups that every Windows cluster has. Available Storage is offline while it has no disks."""
    groups = (
        (AVAILABLE_STORAGE, _core_state(_available_disks(snapshot)), "AvailableStorage"),
        (CORE_GROUP, _core_state(core_resources(snapshot)), "Cluster"),
    )
    return [
        {"name": name, "owner": core_owner(snapshot, name), **_states(state), "type": kind}
        for name, state, kind in groups
    ]


def _states(state: str) -> Row:
    """Return the states of a core group or resource. Both allow for a loss of quorum."""
    return {"state": state, "effective_state": state}


def _core_state(resources: list[Row]) -> str:
    states = {row["state"] for row in resources}
    if "FAILED" in states:
        return "FAILED"
    if states & {"ONLINE_PENDING", "OFFLINE_PENDING"}:
        return "PENDING"
    return "ONLINE" if states == {"ONLINE"} else "PARTIAL_ONLINE" if "ONLINE" in states else "OFFLINE"


def _available_disks(snapshot: Snapshot) -> list[Row]:
    """Return the resources in Available Storage. They are online while their owner has a direct path to the array."""
    definition = snapshot.definition
    owner = core_owner(snapshot, AVAILABLE_STORAGE)
    paths = next((view.paths for node, view in snapshot.replies.items() if snapshot.node_name(node) == owner), ())
    connected = any(path.up and path.name in definition.paths for path in paths)
    state = "OFFLINE" if owner is None else "ONLINE" if connected else "FAILED"
    common = {**_states(state), "depends": "", "group": AVAILABLE_STORAGE, "type": PHYSICAL_DISK, "owner": owner}
    return [{"name": definition.disk(lun).name, **common} for lun in definition.available_disks]


def core_resource(snapshot: Snapshot, key: str) -> CoreResource:
    """Return the stored record of a resource of Cluster Group. Without quorum, the resource is offline."""
    stored = CoreResource(key) if snapshot.best is None else snapshot.best.core.resource(key)
    if core_owner(snapshot) is None:
        return stored.in_state(ResourceState.OFFLINE, "the cluster has no quorum")
    return stored


def core_resources(snapshot: Snapshot) -> list[Row]:
    """Return the resources of Cluster Group: the cluster's address and name, and the witness if there is one."""
    found = [
        _core_row(snapshot, CLUSTER_ADDRESS, CLUSTER_ADDRESS, "IP Address"),
        _core_row(snapshot, CLUSTER_NAME, CLUSTER_NAME, "Network Name"),
    ]
    return found + _witness_rows(snapshot)


def _witness_rows(snapshot: Snapshot) -> list[Row]:
    name = witness_name(snapshot)
    if name is None:
        return []
    return [_core_row(snapshot, WITNESS, name, PHYSICAL_DISK if snapshot.definition.file_witness is None else name)]


def _core_row(snapshot: Snapshot, key: str, name: str, kind: str) -> Row:
    resource = core_resource(snapshot, key)
    return {
        "name": name,
        **_states(resource.state.name),
        "depends": f"[{CLUSTER_ADDRESS}]" if key == CLUSTER_NAME else "",
        "group": CORE_GROUP,
        "type": kind,
        "owner": core_owner(snapshot),
        "desired_online": resource.wanted,
        "reason": resource.reason,
    }


def _resources(snapshot: Snapshot, _: Addresses) -> list[Row]:
    return [*json_views.resource_rows(snapshot), *_available_disks(snapshot), *_witness_rows(snapshot)]


def witness_name(snapshot: Snapshot) -> str | None:
    """Return the resource name of the witness, or None if the cluster has no witness."""
    definition = snapshot.definition
    if snapshot.best is not None and snapshot.best.mode == "NodeMajority":
        return None  # an operator removed the witness
    if definition.file_witness is not None:
        return definition.file_witness.resource_name
    return None if definition.witness_lun is None else definition.disk(definition.witness_lun).name


def _quorum(snapshot: Snapshot, _: Addresses) -> list[Row]:
    best = snapshot.best
    quorum = json_views.quorum_row(snapshot)
    if best is None or quorum is None:
        return []
    modern = snapshot.definition.properties.profile in MODERN
    return [
        {
            "cluster": snapshot.definition.name,
            **quorum,
            "witness_resource": witness_name(snapshot),
            "type": "Majority" if modern and best.mode.endswith("Majority") else best.mode,
            "leader": snapshot.node_name(best.leader) if best.leader else None,
            "term": best.term,
        }
    ]


def volume_state(snapshot: Snapshot, name: str) -> str:
    """Return the state of a volume's resource. It is also OFFLINE without a coordinator, and FAILED without a path."""
    volumes = snapshot.best.volumes if snapshot.best else ()
    row = next((row for row in volumes if row.name == name), None)
    if row is None or not row.coordinator or row.resource is ResourceState.OFFLINE:
        return "OFFLINE"
    has_path = any(path.up for reply in snapshot.replies.values() for path in reply.paths)
    return row.resource.name if has_path else "FAILED"


def _shared_volumes(snapshot: Snapshot, _: Addresses) -> list[Row]:
    """Return a row for each Cluster Shared Volume."""
    nodes = {row.name: row.coordinator for row in (snapshot.best.volumes if snapshot.best is not None else ())}
    found: list[Row] = []
    for volume in snapshot.definition.volumes:
        node = snapshot.node_name(nodes[volume.name]) if nodes.get(volume.name) else None
        size, free = disk_space(snapshot, volume.lun) or (None, None)
        found.append(
            {
                "name": volume.name,
                "state": volume_state(snapshot, volume.name),
                "owner": node,
                "lun": volume.lun,
                "path": identity.disk_path(snapshot.definition, volume.lun),
                "size": size,
                "free_space": free,
            }
        )
    return found


def disk_space(snapshot: Snapshot, lun: int) -> tuple[int, int] | None:
    """Return the size and the free space in bytes of the volume on a LUN, or None if they are unknown.

    A group that has a LUN to itself uses all of it.
    """
    if volume := next((volume.name for volume in snapshot.definition.volumes if volume.lun == lun), None):
        space = snapshot.spaces().get(volume)
        return None if space is None else (space.size * BLOCK_BYTES, space.free * BLOCK_BYTES)
    row = snapshot.lun(lun)
    if row is None:
        return None
    used = any(disk.lun == lun for _, disk in snapshot.definition.virtual_disks())
    return row.blocks * BLOCK_BYTES, 0 if used else row.blocks * BLOCK_BYTES


def _disks(snapshot: Snapshot, _: Addresses) -> list[Row]:
    """Return the disks that `hvc remove disk` and `hvc set disk` can name, which include the shared volumes."""
    definition = snapshot.definition
    uses = {disk.lun: (disk.name, lun_use(snapshot, disk.lun)) for disk in definition.all_disks()}
    uses |= {lun: (definition.disk(lun).name, AVAILABLE_STORAGE) for lun in definition.available_disks}
    uses |= {volume.lun: (volume.name, "shared volume") for volume in definition.volumes}
    found: list[Row] = []
    for lun, (name, use) in sorted(uses.items()):
        row = snapshot.lun(lun)
        found.append({"name": name, "lun": lun, "use": use, "size": None if row is None else row.blocks * BLOCK_BYTES})
    return found


def _of_definition(rows: Callable[[ClusterDefinition], Iterable[Row]]) -> Callable[[Snapshot, Addresses], list[Row]]:
    return lambda snapshot, _: list(rows(snapshot.definition))


def _addable_disks(snapshot: Snapshot, _: Addresses) -> list[Row]:
    if snapshot.luns is None:
        raise Failure(Exit.UNREACHABLE, "the array is not responding", "start it with `hvc start san`")
    if not snapshot.is_complete:
        raise Failure(Exit.UNREACHABLE, "without quorum, it is unknown which LUNs are unused", "see `hvc status`")
    names = disk_names(snapshot.definition)
    return [
        {"name": numbered_name(names, LunId(row.lun)), "lun": row.lun, "size": row.blocks * BLOCK_BYTES}
        for row in snapshot.addable_luns()
    ]


def _owners(snapshot: Snapshot, _: Addresses) -> list[Row]:
    """Return the preferred owners of each group and the possible owners of its resources."""
    found: list[Row] = []
    for row in (group for group in snapshot.groups if group.clustered):
        found.append({"name": row.name, "owners": [snapshot.node_name(node) for node in row.preferred]})
        possible = [n.name for n in members(snapshot) if not row.possible or n.id in row.possible]
        found += [{"name": resource.name, "owners": possible} for resource in row.resources]
    return found


def _volumes(snapshot: Snapshot, _: Addresses) -> list[Row]:
    """Return the state of each volume as each node reports it."""
    found: list[Row] = []
    for volume in snapshot.definition.volumes:
        groups = [group.name for group in snapshot.definition.groups if volume.lun in group.luns]
        for node in members(snapshot):
            reply = snapshot.replies.get(node.id)
            row = next((v for v in reply.volumes if v.name == volume.name), None) if reply is not None else None
            found.append(
                {
                    "name": volume.name,
                    "node": node.name,
                    "state": row.state.name if row is not None else "UNKNOWN",
                    "lun": int(volume.lun),
                    "coordinator": snapshot.node_name(row.coordinator) if row is not None else None,
                    "number": row.number if row is not None else None,
                    "groups": list(groups),
                    "reason": (row.problem or None) if row is not None else None,
                }
            )
    return found


def _interfaces(snapshot: Snapshot, _: Addresses) -> list[Row]:
    states = {bus: snapshot.interface_states(bus) for bus in snapshot.definition.buses}
    return [
        {
            "name": f"{node.name} - {snapshot.definition.settings.interface_name(bus)}",
            "node": node.name,
            "network": snapshot.definition.settings.network(bus).name,
            "state": states[bus][node.id].name,
            "address": identity.node_address(bus, node.id),
        }
        for node in members(snapshot)
        for bus in states
    ]


def _cluster(snapshot: Snapshot, _: Addresses) -> list[Row]:
    definition = snapshot.definition
    return [
        {
            "name": definition.name,
            "id": definition.instance_id,
            "domain": definition.domain,
            "profile": definition.properties.profile,
            "node_count": len(members(snapshot)),
            "group_count": sum(group.clustered for group in definition.groups),
            "healthy": not snapshot.reported_problems(),
            "properties": asdict(snapshot.properties),
            "preferred_site": definition.preferred_site or None,
        }
    ]


def _rules(snapshot: Snapshot, _: Addresses) -> list[Row]:
    best = snapshot.best
    return [
        {
            "name": rule.name,
            "kind": rule.kind.value,
            "groups": [*rule.groups],
            "soft": rule.soft,
        }
        for rule in (best.rules if best is not None else ())
    ]


def _sets(snapshot: Snapshot, _: Addresses) -> list[Row]:
    return [
        {
            "name": group_set.name,
            "groups": [*group_set.groups],
            "after": [*group_set.after],
            "trigger": "delay" if group_set.trigger_delay else "online",
            "startup_delay_s": group_set.startup_delay_ms // 1000,
        }
        for group_set in snapshot.definition.sets
    ]


def _domains(snapshot: Snapshot, _: Addresses) -> list[Row]:
    """Return the sites, racks and chassis, followed by the nodes."""
    domains = places.all_domains(snapshot.definition)
    nodes = {node.name: places.innermost(node.place) for node in members(snapshot)}
    rows: list[Row] = []
    for domain in domains:
        parent = places.innermost(domain[:-1])
        stored = snapshot.definition.settings.fault_domain(domain)
        children = [inner[-1] for inner in sorted(domains) if places.innermost(inner[:-1]) == domain]
        children += [name for name, around in nodes.items() if around == domain]
        rows.append(
            {
                "name": domain[-1],
                "level": places.level_of(domain).value,
                "parent": parent[-1] if parent else None,
                "children": children,
                "description": stored.description,
                "location": stored.location,
            }
        )
    for name, parent in nodes.items():
        row: Row = {"name": name, "level": "node", "parent": parent[-1] if parent else None}
        rows.append({**row, "children": [], "description": "", "location": ""})
    return rows


def _vms(snapshot: Snapshot, addresses: Addresses) -> list[Row]:
    """Return the VMs with their `settings`, under the keys that `hvc set vm` takes."""
    roles = group_definitions(snapshot)
    found: list[Row] = []
    for row in json_views.group_rows(snapshot, addresses):
        if row["type"] == "VirtualMachine":
            role = roles.get(row["name"])  # a node may report a new VM before its definition has arrived
            settings = role and {key: vm_settings.value(role, key) for key in vm_settings.given_keys(role)}
            found.append({**row, "settings": settings})
    return found


_STATE: Final = Column("State", "state", state_name)
_EFFECTIVE_STATE: Final = Column("State", "effective_state", state_name)
_OWNER: Final = Column("OwnerNode", "owner")
_VM: Final = Column("VMName", "vm")
_VHD_TYPE: Final = Column("VhdType", "dynamic", lambda dynamic: "Dynamic" if dynamic else "Fixed")
_GROUP_TYPE: Final = Column("GroupType", "type")
_GROUP: Final = columns("Name", _OWNER, _EFFECTIVE_STATE)
_VM_STATE: Final = Column("VMState", "vm_state", state_name)
_GROUP_WIDE: Final = columns(
    _GROUP_TYPE,
    "Priority",
    "FencingToken",
    Column("PreferredOwners", "preferred"),
    Column("PossibleOwners", "possible"),
    "Address",
    Column("Ports", "ports", lambda ports: describe_address(None, ports)),
    "Lun",
    "StorageMigration",
    "DiskJob",
    "Reason",
)
_RESOURCE: Final = columns("Name", _EFFECTIVE_STATE, Column("OwnerGroup", "group"), Column("ResourceType", "type"))
NOUNS: Final[dict[str, Noun]] = {
    "node": Noun(
        _nodes,
        columns("Name", Column("ID", "id", str), _EFFECTIVE_STATE),
        columns(
            *windows_columns(json_models.Node),
            Column("DrainStatus", "drain", state_name),
            "Site",
            "Incarnation",
            Column("Service", "service", state_name),
            "Process",
            Column("Groups", "vms"),
            Column("Transport", "transports"),
        ),
    ),
    "group": Noun(_groups, _GROUP, (_VM_STATE, *_GROUP_WIDE)),
    "vm": Noun(_vms, (*_GROUP, _VM_STATE), (Column("IsClustered", "clustered"), *_GROUP_WIDE), needs_cluster=False),
    "resource": Noun(_resources, _RESOURCE, (_OWNER,)),
    "group-core": Noun(lambda snapshot, _: core_groups(snapshot), _GROUP, (_GROUP_TYPE,)),
    "resource-core": Noun(
        lambda snapshot, _: core_resources(snapshot),
        _RESOURCE,
        columns(_OWNER, Column("PersistentState", "desired_online", int), "Reason"),
    ),
    "resourcedependency": Noun(
        lambda snapshot, _: json_views.resource_rows(snapshot),
        (Column("Resource", "name"), Column("DependencyExpression", "depends")),
    ),
    "ownernode": Noun(_owners, (Column("ClusterObject", "name"), Column("OwnerNodes", "owners"))),
    "volume": Noun(
        _shared_volumes, columns("Name", _STATE, Column("Node", "owner")), columns("Lun", "Path", "Size", "FreeSpace")
    ),
    "volume-per-node": Noun(
        _volumes, columns("Name", "Node", _STATE), columns("Coordinator", "Lun", "Number", "Groups", "Reason")
    ),
    "checkpoint": Noun(
        lambda snapshot, _: [*checkpoint_rows(snapshot)],
        columns(
            _VM,
            "Name",
            Column("SnapshotType", "type", state_name),
            "CreationTime",
            Column("ParentSnapshotName", "parent"),
        ),
        columns(Column("IsCurrent", "current"), "Size"),
        needs_cluster=False,
    ),
    "vhd": Noun(
        lambda snapshot, _: json_views.vhd_rows(snapshot),
        columns("Path", _VM, "UnregisteredVM", _VHD_TYPE, "Size", "FileSize", "Allocated"),
        columns("Drive", "Lun", "Layers", "CheckpointSize"),
        needs_cluster=False,
    ),
    "disk": Noun(_disks, columns("Name", "Lun", "Use"), columns("Size")),
    "device": Noun(
        _of_definition(device_rows),
        columns(_VM, "Name", "Path", Column("SwitchName", "switch")),
        columns("Type"),
        needs_cluster=False,
    ),
    "switch": Noun(_of_definition(switch_rows), columns("Name", "Node"), needs_cluster=False),
    "description": Noun(_of_definition(description_rows), columns("Name", "Kind", "Description")),
    "parameter": Noun(_of_definition(parameter_rows), columns("Name", "Disk", "Value"), columns("NoEffectBecause")),
    "disk-addable": Noun(_addable_disks, columns("Name", Column("Number", "lun"), "Size"), needs_cluster=False),
    "quorum": Noun(
        _quorum,
        columns("Cluster", Column("QuorumResource", "witness_resource"), Column("QuorumType", "type")),
        columns(
            Column("QuorumHeld", "held"),
            "Votes",
            "VotesNeeded",
            *windows_columns(json_models.Quorum),
            Column("WitnessOwner", "witness_holder"),
            "Leader",
            "Term",
        ),
    ),
    "network": Noun(
        lambda snapshot, _: json_views.network_rows(snapshot),
        columns("Name", _STATE),
        columns(Column("Role", "role", state_name), *windows_columns(json_models.Network), "Adapter", "Bus", "Broker"),
    ),
    "networkinterface": Noun(_interfaces, columns("Name", "Node", "Network", _STATE), columns("Address")),
    "faultdomain": Noun(
        _domains,
        columns(
            "Name",
            Column("Type", "level", state_name),
            Column("ParentName", "parent"),
            Column("ChildrenNames", "children"),
        ),
        columns("Description", "Location"),
    ),
    "affinityrule": Noun(
        _rules, columns("Name", Column("RuleType", "kind", state_name), "Groups"), (Column("SoftAntiAffinity", "soft"),)
    ),
    "groupset": Noun(
        _sets,
        columns(
            "Name",
            Column("GroupNames", "groups"),
            Column("ProviderNames", "after"),
            Column("StartupDelayTrigger", "trigger", state_name),
            Column("StartupDelay", "startup_delay_s"),
        ),
    ),
    "cluster": Noun(
        _cluster,
        columns("Name"),
        columns("Id", "Domain", "Profile", Column("Nodes", "node_count"), Column("Groups", "group_count"), "Healthy"),
    ),
}
"""The tables of `hvc get` by kind, or by KIND-FLAG if a flag selects them. Most correspond to a cmdlet."""
