"""Commands of the replicated cluster database, applied by `database.Database`.

Most commands carry the value that their proposer observed (`seen`), so a duplicate or stale command has no effect.
Class and field names are stored, and old logs are replayed, so a command whose meaning changes gets a new name.
"""

from typing import TypeAlias, get_args

from model.cluster.core_groups import CoreGroups
from model.cluster.definition import NodeDefinition, Role, WitnessResource
from model.cluster.policy import AffinityRule, GroupSet, Policy
from model.cluster.properties import PropertyName
from model.cluster.resources import ResourceDefinition
from model.cluster.settings import ClusterSettings, GroupSettings
from model.cluster.vocabulary import (
    NO_INCARNATION,
    NO_NODE,
    DrainStatus,
    Failback,
    FencingToken,
    GroupState,
    Incarnation,
    MigrationState,
    MoveKind,
    NodeId,
    OfflineAction,
    ResourceState,
    StoreId,
)
from model.cluster.votes import Configuration, Voter
from model.history.fact_codes import FactCode
from model.values import Tagged

from .catalog_commands import CatalogCommand
from .disk_commands import DiskCommand
from .requests import RecordRequest
from .storage_commands import (
    ChangeVolume,
    SetVolumeRedirected,
    SetVolumeSite,
    SetVolumeStalled,
    SetVolumeState,
)

__all__ = ["COMMANDS", "Command", "Configuration", "Voter"]


class Noop(Tagged):
    """The first entry of a leader's term. Committing it commits all earlier entries (Raft 5.4.2)."""


class Configure(Tagged):
    """Add or remove one voter. Takes effect when appended, not when committed (Raft section 6).

    While the change is `provisional`, a majority of the previous configuration is also a quorum, so a change that
    cannot complete does not block the cluster (decision 0021). The next non-provisional Configure ends this period.
    """

    configuration: Configuration
    reason: str
    provisional: bool = False
    witness_failed: bool = False  # the witness loses its vote because it is unusable


class FormCluster(Tagged):
    """Cold-start the cluster: mark all members down and let each group wait for its last owner.

    If `offline` is set, all groups stay offline until an operator starts them.
    """

    reason: str
    offline: bool = False


class NodeUp(Tagged):
    """Admit a node as a member with this incarnation and store."""

    node: NodeId
    incarnation: Incarnation
    store: StoreId


class NodeDown(Tagged):
    """End the membership of this incarnation of a node."""

    node: NodeId
    incarnation: Incarnation
    reason: str
    sudden: bool = False  # an ungraceful exit, which counts towards quarantine
    waited: bool = False  # the node was isolated first
    code: FactCode = FactCode.NONE


class NodeIsolated(Tagged):
    """Mark an unreachable member that hosts VMs as isolated. It stays a member. Isolation counts towards quarantine."""

    node: NodeId
    incarnation: Incarnation
    reason: str


class NodeReturned(Tagged):
    """End the isolation of a member that is reachable again with the same incarnation."""

    node: NodeId
    incarnation: Incarnation


class QuarantineNode(Tagged):
    """Quarantine a node after too many ungraceful exits. Ignored unless the number of exits is still `seen`."""

    node: NodeId
    seen: int
    reason: str


class ReleaseNode(Tagged):
    """End a node's quarantine and reset its count of ungraceful exits."""

    node: NodeId
    reason: str


class ForgetLosses(Tagged):
    """Lower a node's count of ungraceful exits from `seen` to `left`, because the older exits no longer count."""

    node: NodeId
    seen: int
    left: int


class AssignGroup(Tagged):
    """Assign a group to an owner and increment its fencing token. Ignored unless the token is still `seen`.

    An assignment that `resumes` a live migration is ignored unless that migration is still in progress. After a
    cancellation or a newer move, the VM may have resumed on the source.
    """

    group: str
    seen: FencingToken
    owner: NodeId
    cause: str
    candidates: tuple[NodeId, ...]
    rule: str
    restarts: int  # on the current node, within RestartPeriod
    failovers: int  # within FailoverPeriod
    resumes: int = 0  # the number of the live migration whose paused VM is resumed; 0 to boot
    holder: Incarnation = NO_INCARNATION  # the owner's incarnation that received the VM's memory
    code: FactCode = FactCode.NONE
    lost: NodeId = NO_NODE  # the previous owner, if the group needs a new one because that node has left
    is_diverted: bool = False  # it ends a planned move whose target can no longer take the group


class BeginMove(Tagged):
    """Begin a planned move. The owner stops the group or hands over its VM; the leader then assigns it to `target`.

    `home` is the drained node to which the group may fail back, or NO_NODE.
    """

    group: str
    seen: FencingToken
    target: NodeId
    cause: str
    home: NodeId = NO_NODE
    kind: MoveKind = MoveKind.SHUTDOWN
    code: FactCode = FactCode.NONE


class MoveOffline(Tagged):
    """Change the owner of an offline or failed group without starting it or changing its state or fencing token.
    Ignored if the group is running or its fencing token is no longer `seen`. For `home`, see BeginMove.
    """

    group: str
    seen: FencingToken
    target: NodeId
    cause: str
    home: NodeId = NO_NODE


class FailPlacement(Tagged):
    """Mark an offline group as Failed (Insufficient Resources). Ignored unless its fencing token is still `seen`."""

    group: str
    seen: FencingToken


class MoveTogether(Tagged):
    """Begin moving the groups that an affinity rule keeps together. Either all the moves begin, or none does."""

    moves: tuple[BeginMove, ...]


class CancelMigration(Tagged):
    """End a live migration and leave the VM on the source. A later handover for this move is ignored.

    `move` is the number of the move; `outcome` is CANCELED, FAILURE or, if it was still queued, NO_MIGRATION.
    """

    group: str
    seen: FencingToken
    move: int
    outcome: MigrationState
    reason: str


class Preempt(Tagged):
    """Take a lower-priority group offline to free its node. It then moves to a node with spare capacity.

    This also stops a VM without a role whose host is stopping.
    """

    group: str
    seen: FencingToken
    cause: str


class ReportGroup(Tagged):
    """Record the state reported by a group's owner. `revision` increases with each resource state change."""

    group: str
    seen: FencingToken
    state: GroupState
    cause: str
    reason: str
    revision: int = 0
    resources: tuple[tuple[str, ResourceState], ...] = ()


class SetResourceDesired(Tagged):
    """Set a resource's PersistentState. Setting it online also starts its dependencies, and retries it if it failed."""

    group: str
    resource: str
    online: bool


class PutResources(Tagged):
    """Replace the resources of a role. Those that keep their names keep their states."""

    group: str
    resources: tuple[ResourceDefinition, ...]


class FailNow(Tagged):
    """Make an online resource fail at an operator's request."""

    group: str
    resource: str


class SetDesired(Tagged):
    """Set a group's PersistentState. Setting it online also retries a failed group."""

    group: str
    online: bool


class StopGroup(Tagged):
    """Set a VM's PersistentState to offline, and stop it with `action`. Any action but SAVE discards a saved state."""

    group: str
    action: OfflineAction


class SetPaused(Tagged):
    """Pause a running VM, or resume it."""

    group: str
    paused: bool


class SetRole(Tagged):
    """Give a VM a cluster role, or take the role away. The VM keeps its owner, state and fencing token."""

    group: str
    clustered: bool


class ChangeVm(Tagged):
    """Replace a VM's definition with one that has other settings, devices or disks. `what` describes the change."""

    definition: Role
    what: str


class ChangeGroup(Tagged):
    """Replace a group's policy and owner lists."""

    group: str
    policy: Policy
    preferred: tuple[NodeId, ...]
    possible: tuple[NodeId, ...]


class PauseNode(Tagged):
    """Pause or resume a node. The setting survives restarts.

    A paused node receives no new groups, and keeps its current ones unless `drain` is set. On resume, `failback`
    controls whether drained groups return.
    """

    node: NodeId
    paused: bool
    drain: bool = False
    force: bool = False
    failback: Failback = Failback.NO_FAILBACK


class EndDrain(Tagged):
    """End a node's drain: either all groups have moved, or the remaining ones cannot.

    If `is_arrival` is set, `reason` describes a group that has left the node and did not come online.
    """

    node: NodeId
    status: DrainStatus
    reason: str
    is_arrival: bool = False


class SetMigrationsHung(Tagged):
    """Begin or end the fault in which a node's outgoing live migrations make no progress."""

    node: NodeId
    hung: bool


class SetWeight(Tagged):
    """Set a node's NodeWeight to 0 or 1. A later Configure command updates the voter set."""

    node: NodeId
    weight: int


class CreateCluster(Tagged):
    """Make bare hosts the `nodes` of a new cluster. The other hosts leave the voter set as evicted nodes do."""

    name: str
    nodes: tuple[NodeId, ...]
    address: str = ""


class DestroyCluster(Tagged):
    """Make every node a bare host, and forget the cluster's witness, rules and settings. No role may be left."""

    name: str


class PutHost(Tagged):
    """Add a host, or replace its place and hardware. Its vote and its membership have commands of their own.

    `what` describes the change, for the log.
    """

    host: NodeDefinition
    store: StoreId
    what: str


class RetireHost(Tagged):
    """Mark a host that is outside the cluster, so that the leader drops it once it has left."""

    node: NodeId


class DropHost(Tagged):
    """Forget a retiring host that is down and has no vote."""

    node: NodeId


class EvictMember(Tagged):
    """Evict a node. Later Configure and NodeDown commands remove its vote and its membership."""

    node: NodeId


class AddMember(Tagged):
    """Allow a new or evicted node to join the cluster."""

    node: NodeId


class SetProperty(Tagged):
    """Set one of the cluster properties listed in `properties.CHANGEABLE`."""

    name: PropertyName
    value: int


class ChangeSwitch(Tagged):
    """Add a virtual switch to a host, or remove it unless a VM on that host is connected to it."""

    node: NodeId
    name: str
    present: bool


class UseWitness(Tagged):
    """Add the witness to the quorum or remove it. A later Configure command updates the voter set.

    If `only` is set, the witness has the only vote (Disk Only). `resource`, if given, replaces the witness.
    """

    used: bool
    only: bool = False
    resource: WitnessResource | None = None


class PutRule(Tagged):
    """Create an affinity rule, or replace the rule with the same name."""

    rule: AffinityRule


class PutSet(Tagged):
    """Create or replace a group set, or remove it if `value` is None."""

    name: str
    value: GroupSet | None


class ChangeSettings(Tagged):
    """Replace the settings of the cluster. `what` names the one that differs."""

    settings: ClusterSettings
    what: str


class ChangeCoreGroups(Tagged):
    """Replace the record of Cluster Group and Available Storage. The record has the reasons."""

    core: CoreGroups


class ChangeGroupSettings(Tagged):
    """Replace the settings of a VM or role."""

    group: str
    settings: GroupSettings


class DropRule(Tagged):
    """Delete an affinity rule."""

    name: str


class AssignVolume(Tagged):
    """Assign a coordinator to a Cluster Shared Volume. Ignored unless its assignment count is still `seen`.

    `chosen` means that an operator picked the node, which then stays coordinator for as long as it is eligible.
    """

    volume: str
    seen: int
    owner: NodeId
    reason: str
    chosen: bool = False


class ForceQuorum(Tagged):
    """Begin a forced-quorum epoch: mark all members down and raise all fencing tokens into that epoch's range."""

    epoch: int
    reason: str


class EndForced(Tagged):
    """Leave the forced state because enough voters have joined. Normal quorum rules apply again."""

    reason: str


SingleCommand: TypeAlias = (
    Noop
    | FormCluster
    | NodeUp
    | NodeDown
    | AssignGroup
    | BeginMove
    | MoveOffline
    | FailPlacement
    | MoveTogether
    | Preempt
    | CancelMigration
    | ReportGroup
    | SetDesired
    | StopGroup
    | SetPaused
    | SetRole
    | ChangeVm
    | SetResourceDesired
    | PutResources
    | FailNow
    | ChangeGroup
    | PauseNode
    | SetMigrationsHung
    | EndDrain
    | NodeIsolated
    | NodeReturned
    | QuarantineNode
    | ReleaseNode
    | ForgetLosses
    | ForceQuorum
    | EndForced
    | SetWeight
    | UseWitness
    | ChangeSwitch
    | PutRule
    | DropRule
    | PutSet
    | ChangeSettings
    | ChangeCoreGroups
    | ChangeGroupSettings
    | AssignVolume
    | ChangeVolume
    | SetVolumeState
    | SetVolumeRedirected
    | SetVolumeStalled
    | SetVolumeSite
    | CreateCluster
    | DestroyCluster
    | PutHost
    | RetireHost
    | DropHost
    | EvictMember
    | AddMember
    | SetProperty
    | DiskCommand
    | CatalogCommand
    | RecordRequest
)


class Batch(Tagged):
    """Several commands in one log entry, so that either all of them are committed or none is."""

    commands: tuple[SingleCommand, ...]


Command: TypeAlias = SingleCommand | Configure | Batch

COMMANDS: tuple[type[Command], ...] = get_args(Command)


def parts(command: Command) -> tuple[SingleCommand | Configure, ...]:
    """Return the commands in a log entry."""
    return command.commands if isinstance(command, Batch) else (command,)
