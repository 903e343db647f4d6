"""Joins the parts of an export: each host with its fault domains, and each VM role with its Hyper-V VM and disks."""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from .export_file import ExportInvalid, ExportRecord

NODE_STATES: Final = {0: "Up", 1: "Down", 2: "Paused", 3: "Joining"}
GROUP_STATES: Final = {0: "Online", 1: "Offline", 2: "Failed", 3: "PartialOnline", 4: "Pending"}
VM_STATES: Final = {2: "Running", 3: "Off", 6: "Saved", 9: "Paused"}
GROUP_TYPES: Final = {
    1: "Cluster", 2: "AvailableStorage", 4: "ClusterSharedVolume", 5: "ClusterStoragePool", 111: "VirtualMachine"
}  # fmt: skip
_INFRASTRUCTURE: Final = ("Cluster", "AvailableStorage", "ClusterSharedVolume", "ClusterStoragePool", "CoreSddc")
_DOMAIN_TYPES: Final = {1000: "Site", 2000: "Rack", 3000: "Chassis", 4000: "Node"}
_NOTHING: Final = ExportRecord("", {})
_SHARE: Final = re.compile(r"\\\\[^\\?]+\\[^\\]+")


@dataclass(frozen=True, slots=True)
class RealVm:
    """A VM and its role, with their real names.

    `vm` is empty if Hyper-V did not report the VM, and `group` is empty if the VM has no role.
    """

    name: str
    group: ExportRecord
    vm: ExportRecord
    possible: frozenset[str] | None
    """The possible owners in lower case, or None if they are not restricted."""
    owner: str
    """The VM's host in lower case."""

    @property
    def clustered(self) -> bool:
        """True if the VM has a cluster role."""
        return bool(self.group.values)

    @property
    def is_off(self) -> bool:
        """True if the VM was turned off or saved on purpose. A failed VM is meant to run."""
        state = self.group.enum("State", GROUP_STATES)
        return state == "Offline" or (state != "Failed" and self.vm.enum("State", VM_STATES) in ("Off", "Saved"))

    @property
    def starts_manually(self) -> bool:
        """True if the VM's priority is No Auto Start."""
        return self.group.number("Priority", 2000) == 0

    @property
    def assigned_mb(self) -> int:
        """The memory that the VM has now; 0 if it does not run."""
        return self.vm.number("MemoryAssigned") >> 20

    @property
    def startup_mb(self) -> int:
        """The memory that the VM needs to start; 0 if unknown."""
        return self.vm.number("MemoryStartup") >> 20

    @property
    def has_own_disk(self) -> bool:
        """True if the role contains a cluster disk."""
        return any(record.text("Type") == "Physical Disk" for record in self.group.records("Resources"))


def read_hosts(export: ExportRecord) -> dict[str, ExportRecord]:
    """Return the nodes by their name in lower case."""
    nodes = export.records("Nodes")
    hosts = {node.text("Name", required=True).lower(): node for node in nodes}
    if len(hosts) != len(nodes):
        raise ExportInvalid("two nodes have the same name")
    return hosts


def fault_domains(export: ExportRecord, host: str) -> dict[str, str]:
    """Return the names of the fault domains that contain a host, by type: Site, Rack and Chassis."""
    domains = {record.text("Name").lower(): record for record in export.records("FaultDomains")}
    found: dict[str, str] = {}
    domain = domains.get(host.lower())
    for _ in range(3):
        domain = domains.get(domain.text("ParentName").lower()) if domain else None
        if domain is not None:
            found[domain.enum("Type", _DOMAIN_TYPES)] = domain.text("Name")
    return found


def read_roles(export: ExportRecord) -> tuple[list[RealVm], list[ExportRecord]]:
    """Return the VM roles and the other roles. The cluster's own groups are in neither list."""
    hosts = read_hosts(export)
    by_id = {vm.text("Id").lower(): vm for host in hosts.values() for vm in host.records("VMs") if vm.text("Id")}
    vms: dict[str, RealVm] = {}
    others: list[ExportRecord] = []
    for group in export.records("Groups"):
        name, kind = group.text("Name", required=True), group.enum("GroupType", GROUP_TYPES)
        resources = group.records("Resources")
        machine = next((resource for resource in resources if resource.text("Type") == "Virtual Machine"), None)
        if machine is None and kind != "VirtualMachine":
            if not group.number("IsCoreGroup") and kind not in _INFRASTRUCTURE:
                others.append(group)
            continue
        if name.lower() in vms:
            raise ExportInvalid(f"{group.path}Name repeats the name of another group")
        # A group can run only on the nodes that are possible owners of all its resources.
        possible = set(hosts)
        for resource in resources:
            possible &= {owner.lower() for owner in resource.texts("PossibleOwners")} or possible
        owner = group.text("OwnerNode").lower()
        vm_id = machine.text("VmId").strip("{}").lower() if machine else ""
        # The query for the id can fail, and the VM must not then count as one without a role.
        vm = by_id.get(vm_id, _NOTHING) if vm_id else _vm_named(name, hosts.get(owner, _NOTHING))
        is_restricted = 0 < len(possible) < len(hosts)
        vms[name.lower()] = RealVm(name, group, vm, frozenset(possible) if is_restricted else None, owner)
    return list(vms.values()), others


def _vm_named(name: str, host: ExportRecord) -> ExportRecord:
    """Return the only VM of this name on a host, or an empty record."""
    found = [vm for vm in host.records("VMs") if vm.text("Name").lower() == name.lower()]
    return found[0] if len(found) == 1 else _NOTHING


def read_vms_without_role(export: ExportRecord, roles: Iterable[RealVm]) -> list[RealVm]:
    """Return the running or paused VMs that belong to none of the `roles`."""
    claimed = {role.vm.text("Id").lower() for role in roles if role.vm.values}
    found = []
    for owner, host in read_hosts(export).items():
        for vm in host.records("VMs"):
            has_role = vm.text("Id").lower() in claimed or vm.number("IsClustered")
            runs = vm.enum("State", VM_STATES) == "Running" or vm.number("MemoryAssigned")
            if runs and not has_role:
                found.append(RealVm(vm.text("Name", required=True), _NOTHING, vm, possible=None, owner=owner))
    return found


def volume_of(path: str, volumes: dict[str, str]) -> str:
    r"""Return the Cluster Shared Volume or the SMB share (`\\server\share`) that holds a file, or "" for neither.

    `volumes` maps each mount point, in lower case and ending in a backslash, to the name of its volume.
    """
    if share := _SHARE.match(path):
        return share[0]
    return next((name for mount, name in volumes.items() if path.lower().startswith(mount)), "")
