"""What a lab in containers was started with. Drivers read this record, because the lab file may have changed since."""

import hashlib
from pathlib import Path
from typing import Any, Final, TypeAlias

import msgspec

from model.changes.keys import HOSTS
from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import INITIAL_ID, NodeId
from model.errors import Exit, Failure
from model.formats import canonical_json, upgrades
from model.lab.lab import Lab
from model.lab.names import require_portable_names
from model.lab.readiness import ReadinessProbe
from model.values import Value
from model.vms.guest_network import FloatingAddress

DEFINITION: Final = Path("/definition/cluster.json")
"""The cluster definition in the containers of a compose project."""
FILE: Final = "project.json"
"""The record, next to the cluster definition."""
FIRST_VM_PORT: Final = 8081
"""The port of the first VM in the lab file. Further VMs use consecutive ports."""
DIRECTORY_PORT: Final = 18080
"""The port that lists the ports of added VMs and of guests. Those follow it, above any lab file's ports."""

PortUser: TypeAlias = tuple[str, str]
"""The first part of a `LabKey`, and the name of a group or a `guest_port_name`."""
SwitchPortTable: TypeAlias = dict[str, dict[str, int]]
"""The ports that the switches open in their containers at once, by the two parts of a `PortUser`."""


class ProjectRecord(Value):
    """The initial definitions, the readiness probes by VM, the switches' ports, and the `[windows]` table.

    `added_hosts` and `vm_ids` are those of `ProcessSetup`.
    """

    cluster: ClusterDefinition
    nested: tuple[ClusterDefinition, ...]
    probes: dict[str, ReadinessProbe]
    ports: SwitchPortTable
    windows: dict[str, Any]
    external_witness: bool
    floating_addresses: tuple[FloatingAddress, ...] = ()
    added_hosts: tuple[NodeId, ...] = ()
    vm_ids: dict[str, int] = msgspec.field(default_factory=dict)

    @property
    def definitions(self) -> dict[str, ClusterDefinition]:
        """The initial definitions, by the first part of a `LabKey`."""
        return {HOSTS: self.cluster} | {nested.name: nested for nested in self.nested}

    @property
    def guest_nodes(self) -> frozenset[str]:
        """The VMs that are nodes of a guest cluster."""
        names: set[str] = set()
        for nested in self.nested:
            names.update(node.name for node in nested.nodes)
        return frozenset(names)

    def probes_of(self, current: ClusterDefinition) -> dict[str, ReadinessProbe]:
        """Return the probes by VM. A new VM with the name of a removed one has none."""
        declared = {group.name for group in current.groups if group.id == self.vm_ids.get(group.name, INITIAL_ID)}
        # A command is meant for the user's machine, and one that a container recorded must not run there.
        return {vm: probe for vm, probe in self.probes.items() if vm in declared and not probe.command}


def definition_of(lab: Lab) -> ClusterDefinition:
    """Return the definition of a cluster in containers. Raises Failure if processes cannot use one of its names.

    The cluster id is derived from the name, so that every container of a swarm computes the same id.
    """
    require_portable_names(lab)
    return lab.running_definition(hashlib.sha256(f"compose/{lab.name}".encode()).hexdigest()[:12])


def first_ports(lab: Lab) -> SwitchPortTable:
    """Return the ports of a lab by the order of its file."""
    table = {}
    for name, cluster in ((HOSTS, lab), *((nested.name, nested) for nested in lab.nested)):
        table[name] = {group.name: port for port, group in enumerate(cluster.groups, FIRST_VM_PORT)}
    table[HOSTS] |= {name: port for port, name in enumerate(lab.guest_ports, DIRECTORY_PORT + 1)}
    return table


def record_of(lab: Lab) -> ProjectRecord:
    """Return the record of a new lab. Raises Failure as `definition_of` does."""
    return ProjectRecord(
        cluster=definition_of(lab),
        nested=tuple(map(definition_of, lab.nested)),
        probes={vm.name: vm.readiness for vm in lab.real_vms if vm.readiness is not None},
        ports=first_ports(lab),
        windows=lab.windows,
        external_witness=lab.file_witness is not lab.own_witness,
        floating_addresses=lab.floating_addresses,
    )


def load(folder: Path, remedy: str = "use the version of hvcluster that is in the project's image") -> ProjectRecord:
    """Read the record in a folder. Raises Failure, with `remedy`."""
    try:
        return upgrades.load(ProjectRecord, (folder / FILE).read_bytes())
    except (OSError, canonical_json.Malformed) as error:
        raise Failure(Exit.NOT_FOUND, f"cannot read the project's record {folder / FILE}: {error}", remedy) from None


def host_folder(host: int, *, is_added: bool) -> Path:
    """Return a host's data folder in its container. An added host may have the volume of a removed one."""
    return Path(f"/data/host-{host}" if is_added else "/data")


def guest_node_folder(name: str) -> Path:
    """Return a guest node's data folder, which the hosts and its cluster's switch have mounted."""
    return Path("/guests", name, "data")


def switch_of(guest_cluster: str) -> str:
    """Return the process name of a guest cluster's switch. Its service has that name in lower case."""
    return f"switch-{guest_cluster}"
