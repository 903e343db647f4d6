"""What a VM needs from a host: its switch, its files, enough logical processors and, to migrate, their features.

The messages follow event 21502 and the message ids of Compare-VM. See docs/explanation/hosts-that-differ.md.
"""

from collections.abc import Iterator
from typing import Final

from .definition import ClusterDefinition, NodeDefinition, Role
from .missing_files import REMEDY, file_problem

VENDORS: Final = ("intel", "amd")
LOCAL_ISO: Final = r"D:\ISO\setup.iso"
"""An example of a path that exists on only one host."""
_SHARED: Final = ("\\\\", "c:\\clusterstorage\\")


def is_local(path: str) -> bool:
    """Return True if a file is on a host's own drive, and not on a Cluster Shared Volume or a file share."""
    return bool(path) and not path.lower().replace("/", "\\").startswith(_SHARED)


def has_host_needs(role: Role) -> bool:
    """Return False if `start_problem` cannot apply to a VM on any host."""
    return bool(role.vm.network or role.vm.iso_hosts or role.vm.processors > 1 or file_problem(role))


def lacks_processors(virtual: int, logical: int) -> bool:
    """Return True if a VM has more virtual processors than a host has logical ones. A host with 0 has no limit.

    The processors of other VMs do not count. Source: the error of Start-VM in canonical/multipass#3352.
    """
    return 0 < logical < virtual


def start_problem(role: Role, host: NodeDefinition) -> str:
    """Return why a VM cannot run on a host, or "" if it can."""
    if role.vm.adapter_connected and role.vm.network in host.missing_switches:
        return f"could not find Ethernet switch {role.vm.network!r} on {host.name} (33012)"
    if role.vm.iso_hosts and host.id not in role.vm.iso_hosts:
        return f"attachment '{role.vm.iso}' was not found on {host.name} (0x80070002)"
    if lacks_processors(role.vm.processors, host.processors):
        logical = "1 logical processor" if host.processors == 1 else f"{host.processors} logical processors"
        return f"{role.name} has {role.vm.processors} virtual processors, but {host.name} has only {logical}"
    return file_problem(role)


def migration_problem(role: Role, booted_on: NodeDefinition, host: NodeDefinition) -> str:
    """Return why a live or quick migration cannot bring a VM to a host, or "" if it can.

    A VM keeps the processor features of the host that it booted on. Compatibility mode hides the features of newer
    generations, but does not help between vendors.
    """
    if booted_on.processor_vendor != host.processor_vendor:
        return f"{role.name} cannot move to {host.name}, whose processor is from another vendor"
    if host.processor_generation < booted_on.processor_generation and not role.vm.processor_compatibility:
        return f"{role.name} is using processor-specific features not supported on {host.name}"
    return ""


def processors_differ(nodes: tuple[NodeDefinition, ...]) -> bool:
    """Return True if `migration_problem` can apply between any of the nodes."""
    return len({(node.processor_vendor, node.processor_generation) for node in nodes}) > 1


def incompatibilities(cluster: ClusterDefinition, vm: Role) -> Iterator[str]:
    """Yield one warning, with its remedy, for each possible owner to which a VM cannot always move."""
    hosts = [node for node in cluster.nodes if not node.outside and vm.may_run_on(node.id) and not vm.resources]
    able = [host for host in hosts if not start_problem(vm, host)]
    for host in hosts:
        if problem := start_problem(vm, host):
            yield f"{vm.name} cannot run on {host.name}: {problem}; {start_remedy(vm, host)}"
            continue
        found = ((other, migration_problem(vm, other, host)) for other in able)
        source, problem = next((entry for entry in found if entry[1]), (host, ""))
        if problem:
            yield f"after it boots on {source.name}, {problem}; {migration_remedy(source, host)}"


def start_remedy(role: Role, host: NodeDefinition) -> str:
    """Return what removes the `start_problem`."""
    if role.vm.adapter_connected and role.vm.network in host.missing_switches:
        return "add the switch (New-VMSwitch) or disconnect the adapter (Disconnect-VMNetworkAdapter)"
    if role.vm.iso_hosts and host.id not in role.vm.iso_hosts:
        return "eject the ISO or use a copy on shared storage (Set-VMDvdDrive)"
    if lacks_processors(role.vm.processors, host.processors):
        return f"turn the VM off and give it fewer processors (Set-VMProcessor -Count {host.processors})"
    return REMEDY


def migration_remedy(booted_on: NodeDefinition, host: NodeDefinition) -> str:
    """Return what avoids the `migration_problem`."""
    if booted_on.processor_vendor != host.processor_vendor:
        return "move the VM while it is off"
    return "move the VM while it is off, or turn it off and enable processor compatibility (Set-VMProcessor)"
