"""The validated contents of a lab file.

`lab_file` creates a `Lab`, and `orchestrator.launch.launcher` starts it. `schema` describes the fields.
"""

import re
import string
from dataclasses import dataclass, field
from itertools import chain
from pathlib import Path
from typing import Any, Final, Literal

from model.cluster.definition import (
    DEFAULT_DOMAIN,
    ClusterDefinition,
    ClusterRecord,
    FileWitnessKind,
    NodeDefinition,
    Role,
    VolumeDefinition,
    initiator_name,
)
from model.cluster.guest_setup import GuestSetup
from model.cluster.networks import DEFAULT_NETWORKS, ClusterNetwork, buses_of
from model.cluster.policy import AffinityRule, GroupSet
from model.cluster.properties import Properties
from model.cluster.resources import ResourceDefinition
from model.cluster.settings import ClusterSettings
from model.cluster.vocabulary import BLOCK_BYTES, LunId, NodeId, PathName
from model.scenario import targets
from model.storage.scsi import Transport
from model.storage.space import Space, initial_space
from model.values import replace
from model.vms.guest_network import FixedPort, FloatingAddress, guest_port_name

from .readiness import ReadinessProbe

BusKind = Literal["auto", "mosquitto", "embedded"]
BUS_KINDS: Final[tuple[BusKind, ...]] = ("auto", "mosquitto", "embedded")
TIMINGS: Final = ("windows", "lab")
LAB_TIME_SCALE: Final = 0.1
TOPICS: Final = (
    "placement", "host", "site", "rack", "link", "witness", "array", "volume", "growth", "network", "path", "drain"
)  # fmt: skip
"""What an assumption can affect: every failure after which a VM needs another host, or one kind of failure."""

MIN_LUN_BYTES: Final = 1 << 20
"""The minimum size of a LUN: enough for a witness's log and snapshot, or for a VHD's footer and journal."""

MAX_REDUNDANCY: Final = 3
"""The highest PhysicalDiskRedundancy of Storage Spaces Direct, which nested resiliency has."""

DNS_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,252}")
UNC_PATH: Final = re.compile(r"\\\\[^\\\x00-\x1f]+\\[^\x00-\x1f]+")
RESERVED_NODE_NAMES: Final = (
    *("array", "san", "witness", "first-witness", "switch", "console"),
    *(f"{targets.BUS}{letter}" for letter in string.ascii_lowercase + string.digits),
    *(targets.ALL_NODES, targets.LEADER, targets.ORCHESTRATOR),
)
"""Names that nodes cannot have: those of the lab's other processes, and the words for the targets of a fault."""


@dataclass(frozen=True, slots=True)
class LabNode:
    """A Hyper-V host. `transports` has one entry for all paths or one per path; see `Lab.transport` if it is empty.

    `memory_mb` is the installed memory (0 for unlimited), of which the host keeps `memory_reserve_mb` for itself.
    `reserve_assumed` is set if the lab file gives no reserve. `failed` and `paused` are the state of the real host.
    """

    id: NodeId
    name: str
    weight: int = 1
    site: str = ""
    memory_mb: int = 0
    processors: int = 0
    rack: str = ""
    chassis: str = ""
    outside: bool = False
    transports: tuple[Transport, ...] = ()
    memory_reserve_mb: int = 0
    subnet: str = ""
    processor_vendor: str = "intel"
    processor_generation: int = 0
    missing_switches: tuple[str, ...] = ()
    reserve_assumed: bool = False
    failed: bool = False
    paused: bool = False

    @property
    def vm_memory_mb(self) -> int:
        """The memory available to VMs; 0 means unlimited."""
        return self.memory_mb and self.memory_mb - self.memory_reserve_mb

    def definition(self) -> NodeDefinition:
        """Return the node as the cluster sees it. Placement sees only the memory outside the host reserve."""
        return NodeDefinition(
            id=self.id,
            name=self.name,
            weight=self.weight,
            site=self.site,
            memory_mb=self.vm_memory_mb,
            processors=self.processors,
            rack=self.rack,
            chassis=self.chassis,
            outside=self.outside,
            subnet=self.subnet,
            processor_vendor=self.processor_vendor,
            processor_generation=self.processor_generation,
            missing_switches=self.missing_switches,
            memory_reserve_mb=self.memory_reserve_mb,
            reserve_assumed=self.reserve_assumed,
        )


@dataclass(frozen=True, slots=True)
class LabLun:
    """A logical unit on the array."""

    id: LunId
    size_bytes: int

    @property
    def blocks(self) -> int:
        """The size in 512-byte blocks."""
        return self.size_bytes // BLOCK_BYTES


@dataclass(frozen=True, slots=True)
class LabPortal:
    """An iSCSI portal for initiators outside the lab. Port 0 picks a free port.

    `chap` is the file of CHAP secrets, or None for no authentication.
    """

    port: int
    luns: tuple[LunId, ...]
    initiators: tuple[str, ...]
    chap: Path | None = None


@dataclass(frozen=True, slots=True)
class LabVm:
    """A VM's definition, and what only the lab knows of it. `port` is its client port; 0 picks a free one."""

    role: Role
    port: int = 0
    unsized_luns: tuple[LunId, ...] = ()
    """The volumes of the data disks whose size the lab file does not give."""
    startup_memory_mb: int = 0
    """The startup memory of a VM with Dynamic Memory, or 0. `memory_mb` is then the memory that is assigned to it."""
    owner_assumed: bool = field(default=False, compare=False)
    """True if the lab file names no owner, and `owner` was chosen in the preferred site of the VM's volume."""
    image: Path | None = None
    """The disk image that a real VM's disk is created from. It need not exist until the lab starts."""
    ports: tuple[int, ...] = ()
    """The TCP ports of a real VM's guest that clients can reach."""
    publish: tuple[FixedPort, ...] = ()
    """Those of `ports` that have a fixed port on this machine."""
    iscsi_luns: tuple[LunId, ...] = ()
    readiness: ReadinessProbe | None = None
    setup: GuestSetup = field(default_factory=GuestSetup)
    generation: int | None = None
    """The generation that the lab file gives a real VM. Without one, the image decides."""
    iso_image: Path | None = None
    size_given: bool = field(default=False, compare=False)
    """Whether the lab file sets the size of a VM's disk on a volume."""

    @property
    def name(self) -> str:
        """The name of the VM."""
        return self.role.name

    @property
    def restart_memory_mb(self) -> int:
        """The memory that the VM needs after a failover: it must start, and then grows to its present demand."""
        return max(self.role.vm.memory_mb, self.startup_memory_mb)


@dataclass(frozen=True, slots=True)
class LabPool:
    """A Storage Spaces Direct pool. `redundancy` is the number of hosts that it can lose, or None if unknown."""

    redundancy: int | None


@dataclass(frozen=True, slots=True)
class Assumption:
    """Something that a lab file assumes or lacks. `affects` has values of `TOPICS`; empty means every verdict."""

    text: str
    affects: tuple[str, ...] = ()
    confirmed: bool = False


@dataclass(frozen=True, slots=True)
class Lab:
    """Everything needed to start a lab. A port of 0 is replaced by a free port when the lab starts."""

    name: str
    nodes: tuple[LabNode, ...]
    luns: tuple[LabLun, ...]
    vms: tuple[LabVm, ...]
    witness_lun: LunId | None
    properties: Properties = field(default_factory=Properties)
    rules: tuple[AffinityRule, ...] = ()
    sets: tuple[GroupSet, ...] = ()
    preferred_site: str = ""
    bus_kind: BusKind = "auto"
    bus_ports: tuple[int, ...] = ()
    """A port for each of the `cluster_networks`, or none."""
    cluster_networks: tuple[ClusterNetwork, ...] = DEFAULT_NETWORKS
    san_ports: tuple[int, ...] = (0,)
    metrics_port: int = 0
    """The port of the array's Prometheus metrics; 0 disables them."""
    bind: str = "127.0.0.1"
    secure: bool = False
    file_witness: FileWitnessKind | None = None
    roles: tuple[Role, ...] = ()
    """The roles that consist of resources. VMs are listed separately, in `vms`."""
    witness_port: int = 0
    """The port of the file share or cloud witness; 0 picks a free one."""
    witness_account: Path | None = None
    """The file with the connection string of an external cloud witness."""
    witness_directory: Path | None = None
    """The directory of an external file share witness."""
    aptpl: bool = True
    """Whether the array supports persisting reservations through power loss."""
    write_cache: bool = False
    """Whether the array has a volatile cache, so that killing the array simulates power loss. Only scenarios use it."""
    volumes: tuple[VolumeDefinition, ...] = ()
    portal: LabPortal | None = None
    floating_addresses: tuple[FloatingAddress, ...] = ()
    nested: tuple[Lab, ...] = ()
    """Clusters whose nodes are VMs of this lab. Their LUNs are on this lab's array."""
    witness_site: str = ""
    """The site of a file share or cloud witness. If "", the witness is outside every site that has nodes."""
    witness_path: str = ""
    """The UNC path of the real cluster's file share witness. The lab never connects to it."""
    array_sites: tuple[str, ...] = ()
    """The sites that each hold a synchronous copy of the array. If empty, no site failure affects the array."""
    domain: str = DEFAULT_DOMAIN
    bare: bool = False
    """Whether the nodes start as hosts without a cluster."""
    windows: dict[str, Any] = field(default_factory=dict, hash=False)
    """The `[windows]` table. See `windows`."""
    source: str = field(default="", compare=False, repr=False)
    """The text of the lab file, if the lab was read from one."""
    kept_transport: Transport | None = None
    """In a lab whose file was edited, the `default_transport` that it was created with."""
    # The remaining fields describe the real cluster for an assessment. See `real_cluster`.
    witness_failed: bool = False
    witness_server: str = ""
    """The VM, role or host of this cluster that serves the file share witness, or ""."""
    failed_luns: tuple[LunId, ...] = ()
    failed_buses: tuple[str, ...] = ()
    pool: LabPool | None = None
    assumptions: tuple[Assumption, ...] = ()
    unknowns: tuple[Assumption, ...] = ()
    accepted_failures: tuple[str, ...] = ()
    is_guest_cluster: bool = False
    """Whether this is a guest cluster that is assessed by itself, with the `accepted_failures` of its hosts."""
    measured_spaces: tuple[tuple[LunId, Space], ...] = ()
    """The use of each volume of a running lab. It includes checkpoints and detached disks, which no lab file has."""

    def space_of(self, volume: VolumeDefinition) -> Space:
        """Return the use of a volume: as measured in a running lab, or else before any VM has written to it."""
        measured = dict(self.measured_spaces).get(volume.lun)
        return initial_space(volume, self.groups) if measured is None else replace(measured, size=volume.blocks)

    @property
    def own_witness(self) -> FileWitnessKind | None:
        """The kind of witness that the lab runs as a process, if any."""
        elsewhere = self.witness_account is not None or self.witness_directory is not None
        return None if elsewhere else self.file_witness

    @property
    def buses(self) -> dict[str, int]:
        """The port of each network's broker, by the network's letter."""
        ports = self.bus_ports or (0,) * len(self.cluster_networks)
        return dict(zip(buses_of(self.cluster_networks), ports, strict=True))

    @property
    def paths(self) -> tuple[PathName, ...]:
        """One path per array port: A, B, ..."""
        return tuple(PathName(chr(ord("A") + at)) for at in range(len(self.san_ports)))

    @property
    def services(self) -> tuple[str, ...]:
        """The roles that serve clients through the switch."""
        return tuple(role.name for role in self.roles if role.service)

    @property
    def resources(self) -> tuple[ResourceDefinition, ...]:
        """The resources of all roles, including those of the guest clusters."""
        own = chain.from_iterable(role.resources for role in self.roles)
        return (*own, *chain.from_iterable(nested.resources for nested in self.nested))

    def transport(self, node: LabNode, path: int) -> Transport:
        """Return the transport of one of a node's paths, counted from 0."""
        if not node.transports:
            return self.default_transport
        return node.transports[min(path, len(node.transports) - 1)]

    def transports(self, node: LabNode) -> tuple[Transport, ...]:
        """Return the transport of each of a node's paths."""
        return tuple(self.transport(node, path) for path in range(len(self.paths)))

    @property
    def default_transport(self) -> Transport:
        """The transport of a node that names none. iSCSI is faster for real VMs, but is never encrypted."""
        any_named = any(node.transports for node in self.nodes)
        if any_named or self.secure:
            return Transport.FC
        return self.kept_transport or (Transport.ISCSI if self.real_vms else Transport.FC)

    @property
    def uses_iscsi(self) -> bool:
        """True if any host or guest node has an iSCSI path."""
        if self.default_transport is Transport.ISCSI:
            return True
        return any(Transport.ISCSI in node.transports for lab in (self, *self.nested) for node in lab.nodes)

    @property
    def groups(self) -> tuple[Role, ...]:
        """The definitions of all VMs, followed by `roles`."""
        return tuple(vm.role for vm in self.vms) + self.roles

    @property
    def real_vms(self) -> tuple[LabVm, ...]:
        """The VMs that run a real operating system."""
        return tuple(vm for vm in self.vms if vm.image is not None)

    @property
    def guest_luns(self) -> dict[str, frozenset[LunId]]:
        """The LUNs that guests reach over iSCSI, by VM. They are not presented to the hosts."""
        return {vm.name: frozenset(vm.iscsi_luns) for vm in self.vms if vm.iscsi_luns}

    @property
    def fixed_guest_ports(self) -> dict[str, int]:
        """The ports of this machine that `publish` keys name, by `guest_port_name`."""
        holders: tuple[LabVm | FloatingAddress, ...] = (*self.real_vms, *self.floating_addresses)
        fixed: dict[str, int] = {}
        for holder in holders:
            fixed |= {guest_port_name(holder.name, port.guest): port.published for port in holder.publish}
        return fixed

    @property
    def guest_ports(self) -> tuple[str, ...]:
        """The `guest_port_name` of every port of the real VMs, and then of the floating addresses."""
        names = []
        for vm in self.real_vms:
            names += [guest_port_name(vm.name, port) for port in vm.ports]
        return tuple(dict.fromkeys((*names, *self.fixed_guest_ports)))

    def running_definition(self, cluster_id: str) -> ClusterDefinition:
        """Return the cluster definition that is passed to every node of a running lab."""
        definition, real = self.definition(cluster_id), {vm.name: vm for vm in self.real_vms}

        def with_image(group: Role) -> Role:
            vm = real.get(group.name)
            return (
                group
                if vm is None or vm.image is None
                else replace(group, vm=replace(group.vm, image=vm.image.name, ports=vm.ports, setup=vm.setup))
            )

        return replace(definition, groups=tuple(map(with_image, definition.groups)))

    def definition(self, cluster_id: str) -> ClusterDefinition:
        """Return the cluster for the simulator and for analyses, in which a VM with an image is an ordinary VM."""
        return ClusterDefinition(
            name=self.name,
            id=cluster_id,
            nodes=tuple(node.definition() for node in self.nodes),
            groups=self.groups,
            witness_lun=self.witness_lun,
            paths=self.paths,
            properties=self.properties,
            rules=self.rules,
            sets=self.sets,
            preferred_site=self.preferred_site,
            file_witness=self.file_witness,
            volumes=self.volumes,
            aptpl=self.aptpl,
            witness_site=self.witness_site,
            array_sites=self.array_sites,
            domain=self.domain,
            settings=ClusterSettings(
                share_path=self.witness_path, networks=self.cluster_networks, declared_networks=self.cluster_networks
            ),
            record=ClusterRecord(exists=not self.bare),
            witness_server=self.witness_server,
            omitted_keys=self._omitted_keys(),
            accepted_failures=self.accepted_failures,
        )

    def _omitted_keys(self) -> tuple[str, ...]:
        failed = self.witness_failed or self.failed_luns or self.failed_buses or any(node.failed for node in self.nodes)
        used = {
            "`failed`": failed,
            "`paused`": any(node.paused for node in self.nodes),
            "`startup_memory`": any(vm.startup_memory_mb for vm in self.vms),
            "[pool]": self.pool,
            "[[assumption]]": any(not assumption.confirmed for assumption in self.assumptions),
            "[[unknown]]": self.unknowns,
        }
        return tuple(key for key, value in used.items() if value)

    def initiators(self) -> tuple[str, ...]:
        """Return the nodes' initiator names. All LUNs but `guest_luns` are presented to all of them."""
        return tuple(initiator_name(n.name) for n in self.nodes)


def votes_at_start(lab: Lab | ClusterDefinition) -> tuple[int, int]:
    """Return the total votes and the witness's votes once every node is up.

    A dynamic witness keeps the total odd: with an even number of nodes, either the witness votes or one node does not.
    """
    nodes = sum(node.weight for node in lab.nodes if not node.outside)
    odd = lab.properties.dynamic_quorum and lab.properties.dynamic_witness
    if lab.witness_lun is None and lab.file_witness is None:
        return nodes - (odd and nodes % 2 == 0 and nodes > 0), 0
    witness = int(not odd or nodes % 2 == 0)
    return nodes + witness, witness
