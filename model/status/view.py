"""What a node reports about itself and its copy of the cluster database.

The core builds these values, and observers get the same values back from `runtime.rpc.view_codec`. After a change, run
`make generate`. Fields are numbered by position on the wire, so add new ones at the end. A default is the value in a
cluster that has no problem.
"""

from enum import Enum, auto

from model.cluster.core_groups import WITNESS, CoreGroups
from model.cluster.definition import FileWitnessKind
from model.cluster.policy import AffinityRule, Policy
from model.cluster.vocabulary import (
    NO_INCARNATION,
    NO_NODE,
    DrainStatus,
    FencingToken,
    GroupState,
    GuestHeartbeat,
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
from model.formats.toml_groups import MOVE_KINDS
from model.storage.location import OrderState
from model.storage.scsi import Transport
from model.storage.space import Space
from model.values import Value


class NodeView(Value):
    """A node in the cluster database."""

    id: NodeId
    name: str
    state: NodeState = NodeState.UP
    incarnation: Incarnation = NO_INCARNATION
    weight: int = 1
    dynamic_weight: int = 1
    drain: DrainStatus = DrainStatus.NOT_INITIATED
    drains: int = 0  # the number of drains started
    status: NodeStatus = NodeStatus.NORMAL
    needs_prevent_quorum: bool = False  # quorum is forced, and the node is not a member yet
    outside: bool = False  # evicted or never added
    admission: int = 0  # the number in the node's shared-volume key; 0 if it is not a member
    migrations_hang: bool = False  # an injected fault stops its outgoing live migrations

    @property
    def active(self) -> bool:
        """Whether the node is a member that is not isolated."""
        return self.state in (NodeState.UP, NodeState.PAUSED)


class ProblemView(Value):
    """The reason why a group or resource is not online although it should be.

    `retry_us` is the time until the next automatic retry. It is 0 if the retry follows as soon as the problem clears,
    and None if an operator must intervene.
    """

    reason: str
    retry_us: int | None


class ResourceView(Value):
    name: str
    type: str
    state: ResourceState
    depends: str = ""
    problem: ProblemView | None = None  # set only on the group's owner
    stopped: bool = False  # an operator has taken this resource of a role offline, or one that it needs


class StorageMoveView(Value):
    """A VM's latest storage migration. Only the VM's owner knows `stage` and `percent`."""

    token: FencingToken
    lun: LunId
    state: OrderState
    reason: str = ""
    stage: str = ""
    percent: int = 0


class DiskJobView(Value):
    """The work on a VM's disks. `kind` is "save" or an `OrderKind`. Only the owner knows `stage` and `percent`."""

    kind: str
    stage: str = ""
    percent: int = 0


class CheckpointView(Value):
    """A checkpoint. `blocks` is the space of the differencing layers that are directly on top of it."""

    id: int
    name: str
    parent: int = 0
    created_s: int = 0
    blocks: int = 0
    holder: str = ""  # set if the checkpoint ends with this holder's hold
    disks: tuple[int, ...] = ()  # the ids of its disks
    settings_differ: bool = False  # the VM's settings or devices have changed since


class VhdView(Value):
    """The space that a virtual disk takes, in blocks, as its owner last reported."""

    id: int
    used: int = 0  # by all layers
    base: int = 0  # by the base layer
    layers: int = 1
    opened: bool = True  # an owner has formatted and reported it
    lun: LunId = LunId(0)
    merging: bool = False  # it is detached, and its former checkpoints are being merged


class GroupView(Value):
    """A group in the cluster database."""

    name: str
    state: GroupState = GroupState.ONLINE
    owner: NodeId = NO_NODE
    fencing_token: FencingToken = FencingToken(0)
    lun: LunId | None = None  # of its first disk; None for a role without a disk
    preferred: tuple[NodeId, ...] = ()
    possible: tuple[NodeId, ...] = ()
    desired_online: bool = True
    moving_to: NodeId = NO_NODE
    reason: str = ""  # the reason for the current placement
    policy: Policy = Policy()
    migration: MigrationState = MigrationState.NO_MIGRATION  # only the owner knows the progress; others report SETUP
    move_kind: MoveKind = MoveKind.LIVE
    queued: bool = False  # its live migration is waiting for others to finish
    resources: tuple[ResourceView, ...] = ()
    unmonitored: bool = False  # its owner is isolated, and the cluster is waiting for it to return
    problem: ProblemView | None = None  # set only on the leader
    drained_from: NodeId = NO_NODE  # the node to which the group would fail back
    checkpoints: tuple[CheckpointView, ...] = ()  # oldest first
    disks: tuple[VhdView, ...] = ()  # in the order of `Role.disks`
    created: int = 0  # the creation token of a VM that was added at run time
    storage_move: StorageMoveView | None = None
    served: bool = True  # it has been online at least once
    clustered: bool = True  # False for a VM without a cluster role, which has no resources
    paused: bool = False  # an operator has paused the VM
    saved: bool = False  # the VM is not running, and its memory is on its disk
    current_checkpoint: int = 0  # the id of the checkpoint from which the VM has continued
    disk_job: DiskJobView | None = None
    left_offline: bool = False  # a failure, and no operator, has stopped it, and it does not start by itself
    booted_on: NodeId = NO_NODE  # the node whose processor features a running VM uses

    @property
    def luns(self) -> set[LunId]:
        """The LUNs that hold the group's disks."""
        return set() if self.lun is None else {self.lun, *(disk.lun for disk in self.disks)}

    @property
    def move_type(self) -> str:
        """The name of the type of the current move, such as "live", or ""."""
        return next(name for name, kind in MOVE_KINDS.items() if kind is self.move_kind) if self.moving_to else ""


class PathView(Value):
    """A path to the array. A path that is redirected through another node has no `transport`."""

    name: PathName
    up: bool
    transport: Transport | None = None


class RouteView(Value):
    """A route on which this node receives, or once received, a peer's heartbeats."""

    bus: str
    peer: NodeId
    up: bool
    missed: int = 0  # the heartbeats missed in a row; counting stops when the route goes down
    missed_total: int | None = None  # since the cluster service started; None if the route was never measured


class StrandedGroup(Value):
    """An online group that no other node could take if its owner failed now."""

    group: str
    reason: str
    lost_target: NodeId = NO_NODE  # a node that could take it after a repair; NO_NODE if no repair would help


class RunPhase(Enum):
    """The phase of a group on its node. PAUSED is Paused-Critical: its disk is inaccessible or its volume is full."""

    ARBITRATING = auto()
    BOOTING = auto()
    RUNNING = auto()
    PAUSED = auto()
    STOPPING = auto()


class RunView(Value):
    """A group that is active on this node.

    Attributes:
        checked_us: For each resource of a role that should be online, how long it had been online when it last passed
            a thorough health check. That is 0 before the first one, and while a check is overdue. It is empty until the
            role has its disk, and if all its resources were taken offline.
    """

    group: str
    fencing_token: FencingToken
    phase: RunPhase = RunPhase.RUNNING
    disk_full: bool = False  # the VM refuses every write
    out_of_space: bool = False  # the VM is paused because its volume is full
    address: str = ""
    guest_heartbeat: GuestHeartbeat | None = None  # only a real VM has a guest agent
    suspended: bool = False  # an operator has paused the VM
    check_address: str = ""  # where the VM answers the client check; a guest node has another `address`
    broken: bool = False  # from the shell: an injected fault is in force in the VM
    checked_us: tuple[tuple[str, int], ...] = ()


class InjectedFaultView(Value):
    """A fault of a VM that a node has been asked for. `fault` is as in `BreakVm`, or is "kill-app"."""

    group: str
    fault: str
    wall_us: int


class VolumeView(Value):
    """This node's access to a Cluster Shared Volume. `number` is its admission number, or 0 for a non-member."""

    name: str
    lun: LunId
    state: VolumeState
    number: FencingToken
    coordinator: NodeId
    space: Space
    resource: ResourceState = ResourceState.ONLINE  # ONLINE_PENDING between a failure and the restart
    redirected: bool = False  # an operator has turned redirected access on
    problem: str = ""  # why the volume is paused or unavailable on this node
    lacks_path: bool = False  # the problem is that no path to the array works
    stalled: bool = False  # an injected fault keeps the coordinator from answering the other nodes
    affinity_site: str = ""  # the site to which the VMs on the volume are moved


class View(Value):
    """A node's state. The shell adds `last_fact`, `rejected_messages`, transports, addresses and guest heartbeats."""

    node: NodeId
    service: ServiceState = ServiceState.UP
    incarnation: Incarnation = NO_INCARNATION
    term: int = 0
    leader: NodeId = NO_NODE
    quorum: bool = True  # this node is, or knows of, a leader with a valid lease
    commit: int = 0
    last_index: int = 0
    nodes: tuple[NodeView, ...] = ()
    groups: tuple[GroupView, ...] = ()
    votes: int = 0
    needed: int = 0
    witness_lun: LunId | None = None
    file_witness: FileWitnessKind | None = None
    witness_name: str = ""  # the share or account of a witness that was added to the running cluster
    witness_dynamic_weight: int = 0
    witness_held_here: bool = False
    routes: tuple[RouteView, ...] = ()
    paths: tuple[PathView, ...] = ()
    runs: tuple[RunView, ...] = ()
    forced: bool = False  # an administrator forced quorum, and too few votes have joined since
    disk_only: bool = False
    rules: tuple[AffinityRule, ...] = ()
    volumes: tuple[VolumeView, ...] = ()
    layout_version: int = 0
    last_fact: int = 0  # the sequence number of the node's newest fact
    rejected_messages: tuple[tuple[str, int], ...] = ()  # counts by reason
    oldest_command_us: int = 0  # from the shell: the age of the oldest unanswered SCSI command on any path, or 0
    stranded: tuple[StrandedGroup, ...] = ()  # set only on the leader, and not in a brief view
    link_table_version: int = 0  # from the shell: the version of the injected link faults that the node applies
    detached_disks: tuple[VhdView, ...] = ()
    disconnected: tuple[str, ...] = ()  # the cluster networks to which the node has no link, by letter
    unanswering: tuple[NodeId, ...] = ()  # set only on the leader: followers that send heartbeats but no replies
    core: CoreGroups = CoreGroups()
    votes_will_change: bool = False  # set only on the leader: the voter set does not fit the membership yet
    injected: tuple[InjectedFaultView, ...] = ()  # from the shell: the latest faults of VMs in this process

    @property
    def voters(self) -> set[NodeId]:
        """The nodes that have a vote now."""
        return {node.id for node in self.nodes if node.dynamic_weight}

    @property
    def witness(self) -> str:
        """The kind of witness in use: "disk", "file-share", "cloud", or "" for none."""
        if self.file_witness is not None:
            return self.file_witness.value
        return "" if self.witness_lun is None else "disk"

    @property
    def witness_is_offline(self) -> bool:
        """Whether an operator has taken the witness offline."""
        return bool(self.witness) and not self.core.resource(WITNESS).wanted

    @property
    def mode(self) -> str:
        """The quorum configuration, as Windows Server names it."""
        if self.disk_only and self.file_witness is None:
            return "DiskOnly"
        return f"NodeAnd{self.witness.title().replace('-', '')}Majority" if self.witness else "NodeMajority"
