"""Reads the [[guest_cluster]] tables of a lab file.

Each table is read as a lab that has no array or buses of its own. Each guest node is read twice: as a VM of the hosts
and as a node of the guest cluster. This module then checks the names, LUNs, transports and ports of the host and
guest clusters against each other.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import Final

from model.cluster.properties import LIMITS, Properties
from model.cluster.vocabulary import BLOCK_BYTES
from model.formats.toml_lines import KeyPath
from model.formats.toml_reader import Schema, Table
from model.formats.wording import format_size
from model.links.carried import with_witness_link_only
from model.storage.scsi import Transport
from model.values import replace

from .lab import Lab, LabVm
from .networks import with_address_networks
from .schema import CLUSTER_KEYS, GUEST_MEMBER_KEYS, LAB_KEYS, NODE_KEYS
from .storage import vm_noun

MIN_DISK_BYTES: Final = 16 << 20
"""The minimum disk size of a guest node. The node's state is appended to the VM's journal, which never shrinks."""
_ISCSI_ONLY: Final = "ws2008r2"


class HostTable(Table):
    """The whole file as the host cluster sees it: guest nodes are additional VMs."""

    def tables(self, name: str) -> list[Table]:
        """Return an array of tables; "vm" includes the guest nodes."""
        found = super().tables(name)
        if name == "vm":
            for cluster in super().tables("guest_cluster"):
                for node in cluster.tables("node"):
                    self.report.aliases["vm", len(found)] = node.path
                    found.append(node)
        return found


class NestedTable(Table):
    """One [[guest_cluster]] table, presented in the layout of a whole lab file."""

    def __init__(self, source: Table, hosts: Lab) -> None:
        super().__init__(source.report, source.path, source.values, source.keys)
        self.source = source
        self._hosts = hosts

    def table(self, name: str, keys: Schema | None = None) -> Table:
        """Return a table. [cluster] consists of the [[guest_cluster]] keys, and [san] describes the hosts' array."""
        if name in self.keys:
            return super().table(name, keys)
        values: dict[str, object] = {}
        if name == "cluster":
            values = {key: value for key, value in self.values.items() if key in CLUSTER_KEYS}
            values.setdefault("profile", self._hosts.properties.profile)
        elif name == "san":
            values = {"paths": len(self._hosts.san_ports), "aptpl": self._hosts.aptpl}
        return Table(self.report, self.path, values, LAB_KEYS[name].keys or {})

    def tables(self, name: str) -> list[Table]:
        """Return an array of tables. Roles appear as VMs, and nodes have only their cluster membership keys."""
        if name == "vm":
            roles = super().tables("role")
            for index, role in enumerate(roles):
                self.report.aliases[*self.path, "vm", index] = role.path
            return roles
        if name == "node":
            return [_as_member(node) for node in super().tables(name)]
        return super().tables(name) if name in self.keys else []

    def find(self, name: str, key: str, value: object) -> Table:
        """Return the element of array `name` whose `key` has this value, or this table if there is none."""
        return next((table for table in self.source.tables(name) if table.values.get(key) == value), self)


def _as_member(node: Table) -> Table:
    # An empty list of transports is reported by `_check_paths`.
    values = {key: value for key, value in node.values.items() if key in ("name", *GUEST_MEMBER_KEYS) and value != []}
    return Table(node.report, node.path, values, {**NODE_KEYS, **GUEST_MEMBER_KEYS})


def read_levels(top: HostTable, read: Callable[[Table], Lab]) -> Lab:
    """Read the host cluster and each guest cluster with `read`, check them against each other, and combine them."""
    hosts = with_address_networks(top, read(top))
    tables = [NestedTable(table, hosts) for table in top.tables("guest_cluster")]
    nested = [with_address_networks(table, on_networks_of(hosts, read(table))) for table in tables]
    ports: dict[int, str] = {}
    for table, level in ((top, hosts), *zip(tables, nested, strict=True)):
        _check_ports(table, level, ports)
    _check_names(tables, hosts, nested)
    _check_disks(tables, hosts, nested)
    for table, cluster in zip(tables, nested, strict=True):
        _check_paths(table, cluster)
    return combine_labs(hosts, nested)


def on_networks_of(hosts: Lab, nested: Lab) -> Lab:
    """Return a guest cluster on the hosts' networks, because its heartbeats go through their brokers."""
    return replace(nested, cluster_networks=with_witness_link_only(hosts.cluster_networks))


def combine_labs(hosts: Lab, nested: Sequence[Lab]) -> Lab:
    """Add the guest clusters to the host lab. The nodes of each guest cluster share an anti-affinity class."""
    cluster_of = {node.name: cluster.name for cluster in nested for node in cluster.nodes}
    properties = hosts.properties
    if nested and properties.pending_timeout_ms == Properties().pending_timeout_ms:
        # Guest nodes are real processes, so their start-up time does not shrink with the time scale.
        unscaled = min(LIMITS["pending_timeout_ms"][1], properties.pending_timeout_ms / properties.time_scale)
        properties = replace(properties, pending_timeout_ms=round(unscaled))
    vms = tuple(_with_class(vm, cluster_of[vm.name]) if vm.name in cluster_of else vm for vm in hosts.vms)
    beside = (replace(on_networks_of(hosts, cluster), bind=hosts.bind, secure=hosts.secure) for cluster in nested)
    return replace(hosts, properties=properties, vms=vms, nested=tuple(beside))


def _with_class(vm: LabVm, name: str) -> LabVm:
    if not vm.role.clustered:
        return vm
    classes = tuple(sorted({*vm.role.policy.anti_affinity_class_names, name}))
    return replace(vm, role=replace(vm.role, policy=replace(vm.role.policy, anti_affinity_class_names=classes)))


def _check_ports(top: Table, lab: Lab, users: dict[int, str]) -> None:
    """Report each of the lab's ports that is already taken in `users`, and add the remaining ports to `users`."""
    ports: list[tuple[KeyPath, int, str]] = [
        *((("buses", "ports", at), port, f"bus {bus}") for at, (bus, port) in enumerate(lab.buses.items())),
        *((("san", "ports", at), port, "the array") for at, port in enumerate(lab.san_ports)),
        (("san", "metrics_port"), lab.metrics_port, "the array's metrics"),
        (("witness", "port"), lab.witness_port, "the witness"),
        (("iscsi", "port"), 0 if lab.portal is None else lab.portal.port, "the iSCSI portal"),
        *((("vm", at, "port"), vm.port, f"{vm_noun(top)} {vm.name!r}") for at, vm in enumerate(lab.vms)),
    ]
    for at, vm in enumerate(lab.vms):
        ports += [(("vm", at, "publish"), port.published, f"VM {vm.name!r}") for port in vm.publish]
    for at, floating in enumerate(lab.floating_addresses):
        key = ("floating_address", at, "publish")
        ports += [(key, port.published, f"floating address {floating.name!r}") for port in floating.publish]
    for path, port, user in ports:
        if port and port in users:
            text = f"port {port} of {user} is taken by {users[port]}"
            remedy = "choose another port" if "publish" in path else "choose another port, or 0 for a free one"
            top.report.add((*top.path, *path), text, remedy)
        users.setdefault(port, user)


def _check_names(tables: Sequence[NestedTable], hosts: Lab, nested: Sequence[Lab]) -> None:
    """Check that names are unique across all clusters, because clusters and initiators are looked up by name."""
    clusters = {hosts.name.lower(): "the host cluster"}
    host_names = {node.name.lower() for node in hosts.nodes if node.name}
    for table, cluster in zip(tables, nested, strict=True):
        name = cluster.name.lower()
        if name and name in clusters:
            remedy = "choose a unique name, because `hvc --lab` selects clusters by name"
            table.error("name", f"{clusters[name]} is already named {cluster.name!r}", remedy)
        clusters.setdefault(name, "another guest cluster")
        if f"switch-{name}" in host_names:
            text = f"a host is named switch-{cluster.name}, which is the name of this cluster's virtual switch"
            table.error("name", text, "rename the host or the guest cluster")
        for node in cluster.nodes:
            if node.name.lower() in host_names:
                remedy = "choose a unique name, because the array identifies initiators by name"
                table.find("node", "name", node.name).error("name", f"a host is already named {node.name!r}", remedy)


def _check_disks(tables: Sequence[NestedTable], hosts: Lab, nested: Sequence[Lab]) -> None:
    """Check that each LUN belongs to only one cluster. Two clusters that shared a LUN would fence each other."""
    owners = {lun.id: "the hosts" for lun in hosts.luns}
    sizes = {lun.id: lun.size_bytes for lun in hosts.luns}
    vms = {vm.name: vm for vm in hosts.vms if vm.name}
    for table, cluster in zip(tables, nested, strict=True):
        for lun in cluster.luns:
            if lun.id in owners:
                remedy = "choose another id, because clusters cannot share a LUN"
                table.find("lun", "id", lun.id).error("id", f"LUN {lun.id} belongs to {owners[lun.id]}", remedy)
        owners.update({lun.id: f"guest cluster {cluster.name!r}" for lun in cluster.luns if lun.id not in owners})
        for vm in (vms[node.name] for node in cluster.nodes if node.name in vms):
            size = (
                sizes.get(vm.role.disk.lun, MIN_DISK_BYTES)
                if vm.role.disk.extent is None
                else vm.role.disk.extent.disk_blocks * BLOCK_BYTES
            )
            if size < MIN_DISK_BYTES:
                key, what = (
                    ("lun", f"LUN {vm.role.disk.lun}") if vm.role.disk.extent is None else ("size", format_size(size))
                )
                text = f"{what} is too small for the disk of guest node {vm.name!r}"
                table.find("node", "name", vm.name).error(key, text, "use at least 16 MiB for the node's stored state")


def _check_paths(table: NestedTable, nested: Lab) -> None:
    """Check that the guest cluster uses only storage that VMs can reach in its version of Windows Server."""
    for node in table.source.tables("node"):
        name, value = node.values.get("name"), node.values.get("transport")
        transports = value if isinstance(value, list) else [value]
        if value == []:
            node.error("transport", f"guest node {name!r} has no path to the shared disks", 'use "iscsi"')
        if Transport.SAS.value in transports:
            node.error("transport", f"guest node {name!r} is a VM and cannot use SAS", 'use "iscsi"')
        if Transport.FC.value in transports and nested.properties.profile == _ISCSI_ONLY:
            text = f"guest node {name!r} cannot use Fibre Channel in {_ISCSI_ONLY}"
            node.error("transport", text, 'use "iscsi", or profile ws2012 or later')
    if nested.file_witness is not None:
        text = f"guest cluster {nested.name!r} cannot have a {nested.file_witness.value} witness"
        table.table("witness").error("kind", text, "use a disk witness, or none")


def warnings(lab: Lab) -> Iterator[str]:
    """Yield a warning for each guest cluster that is confined to a single host."""
    names = {node.id: node.name for node in lab.nodes if not node.outside}
    for nested in lab.nested:
        members = {node.name for node in nested.nodes}
        hosts = {host for vm in lab.vms if vm.name in members for host in vm.role.possible or names if host in names}
        if len(hosts) == 1:
            host = names[hosts.pop()]
            yield f"all nodes of {nested.name} run on {host}: the cluster survives a VM failure, but not a host failure"
