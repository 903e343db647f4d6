"""The differences that a script meets when it reads a property.

A script that lists objects may never read the property that differs. So the API only marks it, in the object's field
`differs`, and the session reports the difference when the script reads that property.
"""

from collections.abc import Callable
from typing import Final

from frontends.api.script_session import is_script, report_difference
from frontends.api.windows.file_servers import admin_share, file_servers
from frontends.api.windows.view import Object, WindowsView
from model.cluster import identity
from model.cluster.vocabulary import BLOCK_BYTES, GroupState, ResourceState
from orchestrator.observe.tables.inventory import witness_name

_FREE_SPACE: Final = ("FreeSpace", "UsedSpace", "PercentFree", "SizeRemaining")
_SIZES: Final = {
    "MSFT_Disk": ("Size", "AllocatedSize"),
    "MSFT_Partition": ("Size",),
    "MSFT_PhysicalDisk": ("Size",),
    "Win32_DiskDrive": ("Size",),
}
"""The properties of CIM classes that have the size of a LUN."""


def marked(view: WindowsView, collection: str, rows: list[Object]) -> list[Object]:
    """Return the objects of a collection, or of "cim", with marks on what differs if a script has asked for them."""
    if not is_script() or collection not in _MARKERS:
        return rows
    for row in rows:
        _MARKERS[collection](view, row)
    if collection == "vms":
        listed = {row["Name"] for row in rows}
        reply = view.snapshot.replies.get(view.node)
        for role in view.definition.groups:
            is_missing = not role.clustered and view.node in role.possible and role.name not in listed
            if is_missing and (reply is None or not reply.quorum):
                report_difference("vm-needs-cluster", role.name)
    return rows


def _mark(row: Object, difference: str, subject: str, *properties: str) -> None:
    row.setdefault("differs", {}).update(dict.fromkeys(properties, (difference, subject)))


def _mark_state(view: WindowsView, row: Object, name: str) -> None:
    """Mark the state of a group, of one of its resources or of its VM."""
    group = view.snapshot.group(name)
    if group is None or name not in view.groups:
        return
    if group.desired_online and group.state is not GroupState.ONLINE:
        _mark(row, "status-flags-missing", name, "StatusInformation")
    owner = view.snapshot.replies.get(group.owner)
    run = view.snapshot.run(group)
    if group.desired_online and owner is not None and not any(path.up for path in owner.paths):
        _mark(row, "storage-outage", name, "State", "Status")
    elif run is not None and run.out_of_space:
        _mark(row, "full-volume", name, "State", "Status")
    elif view.groups[name].resources and group.state is GroupState.FAILED:
        stopped = [resource.name for resource in group.resources if resource.state is ResourceState.OFFLINE]
        if row["Name"] in stopped:
            _mark(row, "failed-role-goes-offline", name, "State")


def _group(view: WindowsView, row: Object) -> None:
    _mark_state(view, row, row["Name"])


def _resource(view: WindowsView, row: Object) -> None:
    _mark_state(view, row, row["OwnerGroup"])
    is_cut_off = view.snapshot.witness_holder is None and view.snapshot.link_faults and row["PersistentState"]
    if is_cut_off and row["Name"] == witness_name(view.snapshot):
        _mark(row, "witness-does-not-move", row["Name"], "State", "OwnerNode")


def _vm(view: WindowsView, row: Object) -> None:
    name = row["Name"]
    _mark_state(view, row, name)
    group = view.snapshot.group(name)
    if group is not None and group.checkpoints:
        for drive in row["HardDrives"]:
            _mark(drive, "no-avhdx", name, "Path")
    if group is None or view.snapshot.run(group) is None:
        return
    if row["DynamicMemoryEnabled"]:
        _mark(row, "static-memory", name, "MemoryAssigned", "MemoryDemand", "MemoryStatus")
    if group.created and not view.groups[name].vm.is_real:
        _mark(row, "built-in-guest", name, "Heartbeat")
        for service in row["VMIntegrationService"]:
            _mark(service, "built-in-guest", name, "PrimaryOperationalStatus", "PrimaryStatusDescription")
    for adapter in row["NetworkAdapters"]:
        if adapter["Connected"]:
            _mark(adapter, "no-guest-address", name, "IPAddresses")


def _shared_volume(_: WindowsView, row: Object) -> None:
    for info in row["SharedVolumeInfo"]:
        if info["Partition"] is not None:
            _mark(info["Partition"], "files-take-no-space", info["FriendlyVolumeName"], *_FREE_SPACE)


def _event(_: WindowsView, row: Object) -> None:
    if row["is_built_in"]:
        _mark(row, "own-messages", row["LogName"], "Message")


def _instance(view: WindowsView, row: Object) -> None:
    about = row["about"]
    if row["__CLASS"] == "Msvm_StorageAllocationSettingData":
        for group in view.snapshot.groups:
            if group.checkpoints and view.group_guid("vm", group.name) in row["__RELPATH"].lower():
                _mark(about, "no-avhdx", group.name, "HostResource")
    elif row.keys() & _FREE_SPACE:
        for shared in view.definition.volumes:
            if identity.volume_guid(view.definition, shared.lun) in row["__RELPATH"].lower():
                _mark(about, "files-take-no-space", identity.disk_path(view.definition, shared.lun), *_FREE_SPACE)
        for server in file_servers(view):
            names = (identity.volume_guid(view.definition, server.role.disk.lun), f'"{server.letter.lower()}:"')
            if any(name in row["__RELPATH"].lower() for name in names):
                _mark(about, "files-take-no-space", admin_share(server), *_FREE_SPACE)
    elif row["__CLASS"] in _SIZES:
        volume = view.definition.volume_on(about.get("device", row.get("Index")))
        if volume is not None and row.get("Size", 0) > volume.blocks * BLOCK_BYTES:
            _mark(about, "lun-grows", volume.name, *_SIZES[row["__CLASS"]])


_MARKERS: Final[dict[str, Callable[[WindowsView, Object], None]]] = {
    "groups": _group,
    "resources": _resource,
    "shared-volumes": _shared_volume,
    "vms": _vm,
    "events": _event,
    "cim": _instance,
}
