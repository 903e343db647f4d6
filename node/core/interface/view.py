"""What a node shows of itself, to its shell and to status commands.

It is a copy, made on demand; changing it changes nothing.
"""

from __future__ import annotations

from dataclasses import dataclass

from model.cluster.definition import FileWitnessKind
from model.cluster.policy import AffinityRule, Policy
from model.cluster.properties import Changes
from model.cluster.vocabulary import (
    DrainStatus,
    Generation,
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
    admission: int  # the number of its key on shared volumes; 0: it is no member


@dataclass(frozen=True, slots=True)
class Problem:
    """Why something is not online now although it should be.

    `retry_us`: microseconds until it is tried again by itself; 0: as soon as the problem is gone; None: not before an
    operator brings it online.
    """

    reason: str
    retry_us: int | None


@dataclass(frozen=True, slots=True)
class ResourceView:
    name: str
    type: str
    state: ResourceState
    depends: str = ""
    problem: Problem | None = None  # known to the node that owns the group


@dataclass(frozen=True, slots=True)
class GroupView:
    name: str
    state: GroupState
    owner: NodeId
    generation: Generation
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
    problem: Problem | None  # known to the leader
    drained_from: NodeId  # the node to which a failback would return it


@dataclass(frozen=True, slots=True)
class RouteView:
    bus: str
    peer: NodeId
    up: bool


@dataclass(frozen=True, slots=True)
class RunView:
    """A group this node is bringing online, runs, or takes offline: ARBITRATING, BOOTING, RUNNING, PAUSED, STOPPING."""

    group: str
    generation: Generation
    phase: str
    disk_full: bool


@dataclass(frozen=True, slots=True)
class VolumeView:
    """A Cluster Shared Volume as this node reaches it. `number`: of its key there, 0 while it is no member."""

    name: str
    lun: LunId
    state: VolumeState
    number: Generation
    coordinator: NodeId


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
