"""The GUIDs, addresses and paths that identify a cluster's objects to scripts.

A VM, volume or disk is identified by its name and its id. The objects of the lab file have the id 0, and the cluster
database gives each later one an id that it has never used. A GUID follows from both, so it stays the same through moves
and renaming, and an object that is removed and created again gets a new one.

The addresses are from the documentation ranges of RFC 5737, and then from that of RFC 2544. Nothing listens on them.
"""

import hashlib
import ntpath
import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from .definition import ClusterDefinition, FileWitnessKind, NodeDefinition, Role, VirtualDisk, VolumeDefinition
from .networks import BUS_LETTERS
from .vocabulary import MAX_NODES, LunId

VOLUMES_ROOT: Final = "C:\\ClusterStorage"
VOLUME_PATH: Final = re.compile(r"[A-Za-z]:[\\/]ClusterStorage[\\/]([^\\/]+).*", re.IGNORECASE)
LUN_PATH: Final = re.compile(r"(\\\\\?\\Volume\{[^\\]+\})\\.+", re.IGNORECASE)
"""A path on a LUN that is not a shared volume. The group is the volume name."""
UNC_PATH: Final = re.compile(r"\\\\[\w.-]+\\[^\\]+\\.+")
ADMIN_SHARE_PATH: Final = re.compile(r"\\\\([\w.-]+)\\([A-Za-z])\$(\\.*)")
"""The groups are the host, its drive's letter, and the path on that drive."""
GUID: Final = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
SUBNET_MASK: Final = "255.255.255.0"
_PREFIXES: Final = ("192.0.2", "198.51.100", "203.0.113")
_FIRST_NODE: Final = 10
_CLUSTER_HOST: Final = 200


def guid(definition: ClusterDefinition, kind: str, *key: object) -> str:
    """Return the GUID of the object of this `kind` that `key` identifies, in lower case and without braces."""
    digits = hashlib.sha256("/".join(map(str, (definition.id, kind, *key))).encode()).hexdigest()
    return f"{digits[:8]}-{digits[8:12]}-8{digits[13:16]}-8{digits[17:20]}-{digits[20:32]}"  # RFC 9562, version 8


def vm_guid(definition: ClusterDefinition, vm: Role) -> str:
    """Return the id that Hyper-V shows for a VM."""
    return vm.vm_id or guid(definition, "vm", vm.key)


def _prefix(bus: str) -> str:
    position = BUS_LETTERS.index(bus)
    return _PREFIXES[position] if position < len(_PREFIXES) else f"198.18.{position}"


def network_address(bus: str) -> str:
    """Return the address of a cluster network."""
    return f"{_prefix(bus)}.0"


def node_address(bus: str, node: int) -> str:
    """Return a node's address on a cluster network."""
    return f"{_prefix(bus)}.{_FIRST_NODE + node}"


def cluster_address(definition: ClusterDefinition) -> str:
    """Return the address of the Cluster IP Address resource."""
    return definition.record.address or f"{_prefix(definition.settings.client_bus)}.{_CLUSTER_HOST}"


def addresses_in_use(definition: ClusterDefinition) -> dict[str, str]:
    """Return the name of the node, cluster or role that has each address."""
    found = {cluster_address(definition): definition.name}
    for bus in definition.buses:
        found |= {node_address(bus, node.id): node.name for node in definition.nodes}
    for role in definition.groups:
        found |= {resource.static_address: role.name for resource in role.resources if resource.static_address}
    return found


def network_names_in_use(definition: ClusterDefinition) -> dict[str, str]:
    """Describe the node, cluster or role that has each network name, which is in lower case."""
    found = {node.name.lower(): f"the node {node.name}" for node in definition.nodes}
    found[definition.name.lower()] = "the cluster"
    for role in definition.groups:
        names = [resource.network_name.lower() for resource in role.resources if resource.network_name]
        found |= dict.fromkeys(names, f"the role {role.name}")
    return found


def free_address(definition: ClusterDefinition) -> str | None:
    """Return an address for a role on the clients' network, or None if all are taken."""
    taken = addresses_in_use(definition)
    prefix = _prefix(definition.settings.client_bus)
    hosts = (*range(_CLUSTER_HOST + 1, 255), *range(_CLUSTER_HOST - 1, _FIRST_NODE + MAX_NODES, -1))
    return next((address for host in hosts if (address := f"{prefix}.{host}") not in taken), None)


def disk_path(definition: ClusterDefinition, lun: int) -> str:
    """Return where a LUN is mounted: a folder in C:\\ClusterStorage for a shared volume, otherwise its volume name."""
    volume = definition.volume_on(lun)
    return volume_name(definition, lun).rstrip("\\") if volume is None else f"{VOLUMES_ROOT}\\{volume.folder}"


def vhd_path(definition: ClusterDefinition, disk: VirtualDisk, vm_name: str = "") -> str:
    """Return the full path of a virtual disk. `vm_name` is needed unless the disk is detached."""
    return disk.file if disk.is_external else f"{disk_path(definition, disk.lun)}\\{disk.file_of(vm_name)}"


def path_on_host(definition: ClusterDefinition, vm: Role, path: str) -> str:
    """Return a path as the VM's host writes it: with a drive letter in place of that host's administrative share."""
    match = ADMIN_SHARE_PATH.fullmatch(path)
    if match is None or vm.clustered or match[1].lower() != definition.node_name(vm.possible[0]).lower():
        return path
    return f"{match[2].upper()}:{match[3]}"


def find_vhd(definition: ClusterDefinition, path: str) -> tuple[Role | None, VirtualDisk] | None:
    """Return the virtual disk at a full path, with its VM unless it is detached. Return None if there is none."""
    wanted = ntpath.normpath(path).lower()
    for vm, disk, file in vhd_files(definition):
        if wanted.endswith(file.lower()) and wanted == vhd_path(definition, disk, vm.name if vm else "").lower():
            return vm, disk
    return None


def vhd_files(definition: ClusterDefinition) -> Iterator[tuple[Role | None, VirtualDisk, str]]:
    """Yield each virtual disk that is visible as a file, with its VM and its path below its volume's root."""
    for vm, disk in definition.virtual_disks():
        if vm is None:
            yield None, disk, disk.file
        elif disk.drive and not vm.resources:
            yield vm, disk, disk.file_of(vm.name)


def is_on_cluster_storage(path: str) -> bool:
    """Return True for a path in C:\\ClusterStorage or below a volume name, whether or not that volume exists."""
    return VOLUME_PATH.fullmatch(ntpath.normpath(path)) is not None or path.lower().startswith("\\\\?\\volume{")


def volume_at(volumes: Iterable[VolumeDefinition], path: str) -> VolumeDefinition | None:
    """Return the volume whose folder in C:\\ClusterStorage is or contains `path`, or None if there is none."""
    match = VOLUME_PATH.fullmatch(ntpath.normpath(path))
    return next((volume for volume in volumes if match and volume.folder.lower() == match[1].lower()), None)


def lun_at(definition: ClusterDefinition, path: str) -> LunId | None:
    """Return the cluster disk whose volume name begins `path`, or None if there is none."""
    if LUN_PATH.fullmatch(path):
        for disk in definition.all_disks():
            if path.lower().startswith(volume_name(definition, disk.lun).lower()):
                return disk.lun
    return None


def volume_guid(definition: ClusterDefinition, lun: int) -> str:
    """Return the GUID of the file system on a LUN."""
    return guid(definition, "volume", lun, (definition.volume_on(lun) or definition.disk(lun)).id)


def volume_name(definition: ClusterDefinition, lun: int) -> str:
    """Return the volume GUID path of the file system on a LUN."""
    return f"\\\\?\\Volume{{{volume_guid(definition, lun)}}}\\"


def witness_share(definition: ClusterDefinition) -> str:
    """Return the UNC path of the file share witness."""
    return definition.settings.share_path or f"\\\\witness.{definition.domain}\\{definition.name}"


def share_server(definition: ClusterDefinition) -> str:
    """Return the VM, role or host that serves the file share witness, or "". That of the lab file may be gone."""
    if definition.file_witness is not FileWitnessKind.FILE_SHARE:
        return ""
    if definition.witness_server and definition.witness_name == definition.witness_at_site:
        return definition.present_name(definition.witness_server)
    # An operator has chosen the share, or has added its server since.
    return server_at(definition.settings.share_path, definition.groups, definition.nodes, definition.buses)


def server_at(path: str, groups: Sequence[Role], nodes: Sequence[NodeDefinition], buses: Iterable[str]) -> str:
    """Return the group or node whose name or address begins a UNC path with either kind of slash, or ""."""
    servers: dict[str, str] = {}
    for group in groups:
        servers[group.key.rpartition("/")[0].lower()] = group.name  # renaming a VM does not rename its computer
    for bus in buses:
        servers |= {node_address(bus, node.id): node.name for node in nodes}
    servers |= {node.name.lower(): node.name for node in nodes}
    servers |= {group.name.lower(): group.name for group in groups}
    for group in groups:
        for resource in group.resources:
            servers[resource.network_name.lower() or resource.static_address] = group.name
    servers.pop("", None)
    host = path.replace("/", "\\").lstrip("\\").partition("\\")[0].lower()
    return servers.get(host) or servers.get(host.partition(".")[0], "")
