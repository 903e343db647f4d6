"""What a cluster is made of when it is created: the one document that a lab hands to every node and to the judge.

Only shapes, which `canonical_json` turns into JSON. Where processes listen is not part of a cluster's definition.
"""

from __future__ import annotations

import hashlib
import re
from dataclasses import dataclass, field, replace
from enum import Enum
from typing import Final

from .policy import AffinityRule, GroupSet, Policy
from .properties import Properties
from .resources import ResourceDefinition
from .vocabulary import LunId, NodeId, PathName, StoreId

EXTENT_BLOCKS: Final = 2_049
"""How many blocks a VM on a volume gets where no size is given: its claim, and 1 MiB for the VHD."""

NETWORK_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._ -]{0,31}")
"""What a network of VMs may be called."""


@dataclass(frozen=True, slots=True)
class NodeDefinition:
    """One node of the cluster. `weight` is NodeWeight: 0 takes its vote away for good. `site`, `rack`, `chassis`: its
    fault domains, "" for none.

    `memory_mb`: how much memory its VMs may use together; 0: it is not counted. `processors`: how many logical
    processors it has, for balancing alone; 0: they are not counted. `outside`: its machine is there, but it does not
    belong to the cluster until it is added.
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

    @property
    def place(self) -> tuple[str, str, str]:
        """Its site, rack and chassis: what else fails with it."""
        return self.site, self.rack, self.chassis


@dataclass(frozen=True, slots=True)
class Extent:
    """Which blocks of a volume belong to one VM: from `first` on, `blocks` of 512 bytes.

    The first of them says which generation may use the others; the VHD begins behind it.
    """

    first: int
    blocks: int

    @property
    def disk_first(self) -> int:
        """The first block of the VHD."""
        return self.first + 1

    @property
    def disk_blocks(self) -> int:
        """How many blocks the VHD has."""
        return self.blocks - 1

    @property
    def end(self) -> int:
        """The first block behind it."""
        return self.first + self.blocks

    def overlaps(self, other: Extent) -> bool:
        """Whether two extents of one volume have a block in common."""
        return self.first < other.end and other.first < self.end


@dataclass(frozen=True, slots=True)
class VolumeDefinition:
    """A Cluster Shared Volume: a LUN that every node writes to, with the VHDs of several VMs."""

    name: str
    lun: LunId


@dataclass(frozen=True, slots=True)
class GroupDefinition:
    """One role: its Physical Disk is the LUN. It consists of a VM, whose VHD lies on the LUN, or of `resources`. Empty
    `possible` means every node.

    `extent`: the LUN is a Cluster Shared Volume, and the VHD lies in these blocks of it; None: the group has the LUN
    alone.

    `resiliency_period_ms`: ResiliencyPeriod, None for what the cluster says. `active_mb`: how much of its memory the VM
    uses; empty pages are not migrated. `dirty_mb_per_s`: how much of that it changes in a second, which a live
    migration has to send again. `processor_load`: how busy it keeps processors, in percent of one logical processor.
    `network`: what its virtual network card is connected to, "" where no network is named.
    """

    name: str
    lun: LunId
    preferred: tuple[NodeId, ...] = ()
    possible: tuple[NodeId, ...] = ()
    owner: NodeId | None = None
    boot_delay_ms: int = 1000
    policy: Policy = field(default_factory=Policy)
    memory_mb: int = 1024
    resiliency_period_ms: int | None = None
    active_mb: int = 64
    dirty_mb_per_s: int = 8
    resources: tuple[ResourceDefinition, ...] = ()
    extent: Extent | None = None
    processor_load: int = 0
    network: str = ""

    def may_run_on(self, node: NodeId) -> bool:
        """Whether a node is among the possible owners."""
        return not self.possible or node in self.possible

    def overlaps(self, other: GroupDefinition) -> bool:
        """Whether two VMs would share a block."""
        if self.lun != other.lun:
            return False
        return self.extent is None or other.extent is None or self.extent.overlaps(other.extent)


class FileWitnessKind(Enum):
    """A witness that keeps a tag instead of a database."""

    FILE_SHARE = "file-share"
    CLOUD = "cloud"

    @property
    def resource_name(self) -> str:
        """The name of the witness resource in Windows Server."""
        return "Cloud Witness" if self is FileWitnessKind.CLOUD else "File Share Witness"


@dataclass(frozen=True, slots=True)
class ClusterDefinition:
    """The cluster as `New-Cluster` makes it. `id` tells two clusters of one name apart on shared wires.

    `preferred_site`: whose nodes keep their votes where votes are even, "" for none. It has a disk witness
    (`witness_lun`), a file share or cloud witness (`file_witness`), or none. `aptpl`: whether its array can keep
    reservations through a loss of power; if not, the array refuses commands that ask for that.
    """

    name: str
    id: str
    nodes: tuple[NodeDefinition, ...]
    groups: tuple[GroupDefinition, ...] = ()
    witness_lun: LunId | None = None
    paths: tuple[PathName, ...] = (PathName("A"),)
    properties: Properties = field(default_factory=Properties)
    rules: tuple[AffinityRule, ...] = ()
    sets: tuple[GroupSet, ...] = ()
    preferred_site: str = ""
    file_witness: FileWitnessKind | None = None
    volumes: tuple[VolumeDefinition, ...] = ()
    aptpl: bool = True

    @property
    def networks(self) -> tuple[str, ...]:
        """The networks of its VMs; each node has a cable to every one of them."""
        return tuple(sorted({group.network for group in self.groups if group.network}))

    @property
    def has_witness(self) -> bool:
        """Whether there is a witness of any kind."""
        return self.witness_lun is not None or self.file_witness is not None

    def node_name(self, node: NodeId) -> str:
        """The display name of a node, or its number when it is not of this cluster."""
        return next((n.name for n in self.nodes if n.id == node), f"node {node}")


def resource_group(
    name: str, lun: LunId, resources: tuple[ResourceDefinition, ...], owner: NodeId | None = None
) -> GroupDefinition:
    """Return a role made of resources. It uses no memory, is never unmonitored, and only its resources restart."""
    policy = Policy(restart_threshold=0)
    return GroupDefinition(
        name, lun, owner=owner, policy=policy, memory_mb=0, resiliency_period_ms=0, resources=resources
    )


def make_volumes(count: int, first: LunId) -> tuple[VolumeDefinition, ...]:
    """`count` volumes, on LUNs from `first` on."""
    return tuple(VolumeDefinition(f"Volume{n}", LunId(first + n - 1)) for n in range(1, count + 1))


def on_volume(group: GroupDefinition, at: int, volumes: tuple[VolumeDefinition, ...]) -> GroupDefinition:
    """Puts the `at`-th VM of a lab (from 0) on one of the volumes, which take turns, with 1 MiB. Without volumes the
    group stays as it was.
    """
    if not volumes:
        return group
    turn, volume = divmod(at, len(volumes))
    return replace(group, lun=volumes[volume].lun, extent=Extent(1 + turn * EXTENT_BLOCKS, EXTENT_BLOCKS))


def initial_store_id(cluster_id: str, node: NodeId) -> StoreId:
    """The identity of the saved state that cluster creation writes for a node: known to all without asking."""
    digest = hashlib.sha256(f"{cluster_id}/{node}".encode()).digest()
    return StoreId(int.from_bytes(digest[:8], "big") >> 1)


def initiator_name(node_name: str) -> str:
    """The name a node logs in to the array with, in the form Microsoft's initiator uses (RFC 3721 iqn.)."""
    return f"iqn.1991-05.com.microsoft:{node_name.lower()}"
