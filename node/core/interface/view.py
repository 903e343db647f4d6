"""Read-only snapshots of a node's state, built on demand for its shell and for status commands."""

from __future__ import annotations

from dataclasses import dataclass

from model.cluster.definition import ClusterDefinition, FileWitnessKind
from model.cluster.layout import Layout
from model.cluster.policy import AffinityRule, Policy
from model.cluster.properties import Changes
from model.cluster.vocabulary import (
    DrainStatus,
    FencingToken,
    GroupState,
    Incarnation,
    LunId,
    MigrationState,
    MoveKind,
    NodeId,
    NodeState,
    NodeStatus,
    PathName,
    ResourceState,
    ServiceState,
    VolumeState,
)
from model.storage.checkpoints import Checkpoint
from model.storage.location import StorageMoveState
from model.storage.space import Space


@dataclass(frozen=True, slots=True)
class NodeView:
    id: NodeId
    name: str
    state: NodeState
    incarnation: Incarnation
    weight: int
    dynamic_weight: int
    drain: DrainStatus
    drains: int
    status: NodeStatus
    needs_prevent_quorum: bool
    outside: bool
    admission: int  # the number in the node's shared-volume key; 0 if it is not a member


@dataclass(frozen=True, slots=True)
class ProblemView:
    """The reason why a group or resource is not online although it should be.

    `retry_us` is the time until the next automatic retry. It is 0 if the retry follows as soon as the problem clears,
    and None if an operator must intervene.
    """

    reason: str
    retry_us: int | None


@dataclass(frozen=True, slots=True)
class ResourceView:
    name: str
    type: str
    state: ResourceState
    depends: str = ""
    problem: ProblemView | None = None  # set only on the group's owner


@dataclass(frozen=True, slots=True)
class StorageMoveView:
    """A VM's latest storage migration. Only the VM's owner knows `stage` and `percent`."""

    token: FencingToken
    lun: LunId
    state: StorageMoveState
    reason: str
    stage: str
    percent: int


@dataclass(frozen=True, slots=True)
class GroupView:
    name: str
    state: GroupState
    owner: NodeId
    fencing_token: FencingToken
    lun: LunId
    preferred: tuple[NodeId, ...]
    possible: tuple[NodeId, ...]
    desired_online: bool
    moving_to: NodeId
    reason: str
    policy: Policy
    migration: MigrationState
    move_kind: MoveKind
    queued: bool
    resources: tuple[ResourceView, ...]
    unmonitored: bool
    problem: ProblemView | None  # set only on the leader
    drained_from: NodeId  # the node to which the group would fail back
    checkpoints: tuple[Checkpoint, ...] = ()
    disk_blocks: int = 0  # the space that its dynamically expanding disk takes; 0 for a fixed disk
    created: int = 0  # the creation token of a VM that was added at run time
    storage_move: StorageMoveView | None = None


@dataclass(frozen=True, slots=True)
class RouteView:
    bus: str
    peer: NodeId
    up: bool


@dataclass(frozen=True, slots=True)
class RunView:
    """A group that is active on this node. `phase` is ARBITRATING, BOOTING, RUNNING, PAUSED or STOPPING."""

    group: str
    fencing_token: FencingToken
    phase: str
    disk_full: bool
    out_of_space: bool = False  # the VM is paused because its volume is full


@dataclass(frozen=True, slots=True)
class VolumeView:
    """This node's access to a Cluster Shared Volume. `number` is its admission number, or 0 for a non-member."""

    name: str
    lun: LunId
    state: VolumeState
    number: FencingToken
    coordinator: NodeId
    space: Space


@dataclass(frozen=True, slots=True)
class View:
    service: ServiceState
    incarnation: Incarnation
    term: int
    leader: NodeId
    quorum: bool
    commit: int
    last_index: int
    nodes: tuple[NodeView, ...]
    groups: tuple[GroupView, ...]
    votes: int
    needed: int
    witness_lun: LunId | None
    file_witness: FileWitnessKind | None
    witness_name: str
    witness_dynamic_weight: int
    witness_held_here: bool
    routes: tuple[RouteView, ...]
    paths: tuple[tuple[PathName, bool], ...]
    runs: tuple[RunView, ...]
    forced: bool
    changes: Changes
    disk_only: bool
    rules: tuple[AffinityRule, ...]
    volumes: tuple[VolumeView, ...]
    layout: Layout
    definition: ClusterDefinition  # the initial definition with `layout` applied
