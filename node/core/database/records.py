"""The immutable records of the cluster database: nodes, groups and volumes.

Records are serialized into snapshots by field name. Their methods return updated copies; `Database` decides when to
apply them.
"""

from model.cluster.core_groups import CoreGroups
from model.cluster.definition import (
    VOLUME_BLOCKS,
    ClusterRecord,
    DiskDefinition,
    Extent,
    FileWitnessKind,
    NodeDefinition,
    Role,
)
from model.cluster.dependencies import is_satisfied, resource_names
from model.cluster.holds import DiskHold
from model.cluster.policy import AffinityRule, GroupSet, Priority
from model.cluster.properties import Changes
from model.cluster.resources import ResourceDefinition, describe_failure
from model.cluster.settings import ClusterSettings
from model.cluster.vocabulary import (
    INITIAL_ID,
    NO_INCARNATION,
    NO_NODE,
    SAVED,
    DrainStatus,
    Failback,
    FencingToken,
    GroupState,
    Incarnation,
    LunId,
    MigrationState,
    MoveKind,
    NodeId,
    ObjectId,
    OfflineAction,
    ResourceState,
    StoreId,
)
from model.history.fact_codes import FactCode
from model.storage.checkpoints import CheckpointTree
from model.storage.location import Location
from model.storage.orders import DiskOrder, FoundDisk
from model.storage.volume_resource import DOWN_STATES
from model.values import Value, replace
from model.vms import unclustered
from node.core.interface.commands import (
    AssignGroup,
    BeginMove,
    CancelMigration,
    FailNow,
    ForgetLosses,
    NodeIsolated,
    NodeReturned,
    PauseNode,
    QuarantineNode,
    ReleaseNode,
    ReportGroup,
    SetResourceDesired,
)
from node.core.interface.requests import RecordRequest

NEVER_ADMITTED = FencingToken(0)
REVISIONS_PER_EDITION = 1 << 32
"""An owner's reports about an edition of a role's resources have at least this revision times the edition."""
NO_MEMORY = "insufficient resources"
"""The `cause` of an offline group for which no node has enough memory."""
NO_VOLUME = "volume"
"""The cause with which a VM fails when its node has lost the VM's shared volume."""
MISSING_DEVICE = "missing device"
"""The `cause` of a VM that failed to start because its owner lacks its switch, its ISO or enough processors."""
_FAILURE_CODES = {"disk": FactCode.DISK_FAILED, NO_VOLUME: FactCode.VOLUME_LOST}


class Member(Value):
    """A node of the cluster.

    Attributes:
        up: The node is an active member with `incarnation`.
        force: The current drain turns off groups that cannot move.
        drains: The number of times a drain of this node has been started.
        isolated: The node is unreachable, but the cluster is waiting for it to return.
        quarantined: The node is not allowed to join.
        losses: The number of times the node has recently left the cluster unexpectedly.
        admission: The number in the node's key on Cluster Shared Volumes. It increases when the node joins and whenever
            one of its VMs on a volume is reassigned, so a key never outlives a VM instance that used it.
        outside: The node was evicted or has not been added yet.
        recalls: The node was resumed with immediate failback, so drained groups return as soon as they can.
        bare: There is no cluster, or it was created without this host, which has not been added since.
        retiring: The host is outside the cluster, and is forgotten once it has left.
        migrations_hang: An injected fault stops the node's outgoing live migrations, until this incarnation ends.
        failed_arrival: Describes the first group that went down during the latest drain, here or on its target.
    """

    id: NodeId
    name: str
    weight: int
    store: StoreId
    incarnation: Incarnation
    up: bool
    paused: bool
    drain: DrainStatus = DrainStatus.NOT_INITIATED
    force: bool = False
    drains: int = 0
    isolated: bool = False
    quarantined: bool = False
    losses: int = 0
    admission: FencingToken = NEVER_ADMITTED
    outside: bool = False
    recalls: bool = False
    bare: bool = False
    retiring: bool = False
    migrations_hang: bool = False
    failed_arrival: str = ""

    @property
    def has_vote(self) -> bool:
        """Whether the node is eligible to vote."""
        return self.weight > 0 and not self.outside

    def evicted(self) -> Member:
        """Return a copy marked as evicted. The node goes down once it is neither leader nor voter."""
        return replace(
            self, outside=True, paused=False, drain=DrainStatus.NOT_INITIATED, force=False, quarantined=False, losses=0
        )

    def paused_by(self, command: PauseNode) -> Member:
        """Return a copy that is paused, draining or resumed."""
        drain = DrainStatus.IN_PROGRESS if command.paused and command.drain else DrainStatus.NOT_INITIATED
        drains = self.drains + (drain is DrainStatus.IN_PROGRESS)
        recalls = not command.paused and command.failback is Failback.IMMEDIATE
        paused = replace(self, paused=command.paused, drain=drain, force=command.force, drains=drains, recalls=recalls)
        return replace(paused, failed_arrival="")

    def admitted(self) -> Member:
        """Return a copy with a new shared-volume key."""
        return replace(self, admission=FencingToken(self.admission + 1))

    def after(self, command: NodeIsolated | NodeReturned | QuarantineNode | ReleaseNode | ForgetLosses) -> Member:
        """Return the member after an isolation or quarantine command, unchanged if its precondition fails."""
        match command:
            case NodeIsolated():
                if self.up and not self.isolated and self.incarnation == command.incarnation:
                    return replace(self, isolated=True, losses=self.losses + 1)
            case NodeReturned():
                if self.isolated and self.incarnation == command.incarnation:
                    return replace(self, isolated=False)
            case QuarantineNode():
                if not self.quarantined and self.losses == command.seen:
                    return replace(self, quarantined=True)
            case ReleaseNode():
                return replace(self, quarantined=False, losses=0)
            case ForgetLosses():
                if self.losses == command.seen:
                    return replace(self, losses=command.left)
        return self


class ResourceStatus(Value):
    """The state of one of a role's resources, other than its disk.

    `wanted` is its PersistentState. `tries` and `tests` count operators' requests to retry the resource and to simulate
    its failure, respectively. `edition` counts the changes to the role's resources, and is the same for all of them.
    """

    name: str
    state: ResourceState = ResourceState.OFFLINE
    wanted: bool = True
    tries: int = 0
    tests: int = 0
    edition: int = 0


def fresh(definition: Role) -> tuple[ResourceStatus, ...]:
    """Return the initial resource states of a new group."""
    return tuple(ResourceStatus(resource.name) for resource in definition.resources)


class PowerState(Value):
    """What Hyper-V knows about a VM beyond the state of its group.

    Attributes:
        stop: How an operator asked the VM to stop, or None for its usual way.
        paused: An operator has paused the running VM.
        saved: The VM saved its memory when it last stopped.
        discards: The VM's next start boots it, even if its disk has a saved state.
    """

    stop: OfflineAction | None = None
    paused: bool = False
    saved: bool = False
    discards: bool = False

    def reported(self, by: ReportGroup) -> PowerState:
        """Return the state after the owner's report."""
        if by.state is GroupState.ONLINE:
            return PowerState(self.stop, self.paused) if self.saved or self.discards else self
        saved = self.saved or (by.cause == SAVED and not self.discards)
        return PowerState(self.stop, False, saved, self.discards) if self.paused or saved else self

    def unpaused(self) -> PowerState:
        """Return the state of a VM that is no longer paused."""
        return replace(self, paused=False) if self.paused else self


class Group(Value):
    """A clustered role.

    Attributes:
        fencing_token: The fencing token, which increases with every assignment.
        waiting: The cluster has just formed, and the group is waiting for its last owner.
        served: The group has been online at least once.
        home: The node from which the group was drained.
        restarts, failovers: The numbers of restarts and failovers within the current policy periods.
        preempted: The group is making room for a higher-priority group.
        moves: The sequence number of the group's latest move.
        resumes: The number of the move from whose memory image the VM resumes, or 0 if it boots.
        holder: The incarnation of the owner that received the memory image.
        revision: The revision of the latest resource report for the current assignment.
        booted_on: The node whose processor features the VM uses. Live and quick migrations do not change it.
        code: Why the group is pending, has failed or has lost its owner, if a code says that.
        left_offline: No operator has stopped the group. It went down with its host, volume or cluster, and is not one
            that starts by itself.
    """

    definition: Role
    owner: NodeId
    fencing_token: FencingToken
    state: GroupState
    desired: bool
    moving_to: NodeId
    waiting: bool
    served: bool
    cause: str
    reason: str
    home: NodeId = NO_NODE
    restarts: int = 0
    failovers: int = 0
    preempted: bool = False
    move_kind: MoveKind = MoveKind.SHUTDOWN
    moves: int = 0
    migration: MigrationState = MigrationState.NO_MIGRATION
    resumes: int = 0
    holder: Incarnation = NO_INCARNATION
    resources: tuple[ResourceStatus, ...] = ()
    revision: int = 0
    booted_on: NodeId = NO_NODE
    power: PowerState = PowerState()
    code: FactCode = FactCode.NONE
    left_offline: bool = False

    @property
    def name(self) -> str:
        return self.definition.name

    @property
    def runs(self) -> bool:
        """Whether the group is online or pending."""
        return self.state is GroupState.ONLINE or self.state is GroupState.PENDING

    @property
    def is_off(self) -> bool:
        """Whether the group is offline and stays offline until an operator starts it."""
        return self.state is GroupState.OFFLINE and not self.desired

    @property
    def is_steady(self) -> bool:
        """Whether the group stays off or stays online on its owner, so that the owner can work on its disks."""
        return self.is_off or (self.state is GroupState.ONLINE and not self.leaves)

    @property
    def arrives(self) -> bool:
        """Whether the group is offline during a planned move and is about to start on the target."""
        return self.moving_to != NO_NODE and self.state is GroupState.OFFLINE and self.desired

    @property
    def starts_away(self) -> bool:
        """Whether the group is starting on another node than the one from which it was drained."""
        return self.home not in (NO_NODE, self.owner) and self.state is GroupState.PENDING and self.desired

    def why_start_failed(self, after: Group) -> str:
        """Return why the start of a pending group has failed, given its next record, or "" if it has not."""
        if after.fencing_token != self.fencing_token:
            return after.cause or after.reason
        if after.state is GroupState.ONLINE:
            return after.resource_failure
        return "" if after.runs else after.reason or after.cause

    @property
    def resource_failure(self) -> str:
        """The description of a failed resource that the role needs, or ""."""
        return describe_failure(self.definition.resources, {status.name: status.state for status in self.resources})

    def goes_down(self, after: Group) -> bool:
        """Return True if a clustered group that should run stops running, other than for a move."""
        is_wanted = self.definition.clustered and self.runs and self.desired
        return is_wanted and not (after.runs or after.arrives)

    @property
    def cannot_start(self) -> bool:
        """Whether the group is shown as Failed because no node can start it. It is placed like any offline group."""
        return self.state is GroupState.OFFLINE and self.desired and self.cause == NO_MEMORY

    @property
    def lacks_device(self) -> bool:
        """Whether the VM is Failed because the last host that tried to start it lacked hardware that it needs."""
        return self.state is GroupState.FAILED and self.cause == MISSING_DEVICE

    @property
    def at_rest(self) -> bool:
        """Whether the group needs no decision from the leader while its owner remains eligible."""
        if self.definition.policy.auto_failback:
            return False
        stays = self.moving_to == NO_NODE and self.home == NO_NODE and not self.stayed
        return not self.desired or (self.runs and stays and not self.definition.vm.network)

    @property
    def leaves(self) -> bool:
        """Whether the owner should take the group offline."""
        return self.moving_to != NO_NODE or not self.desired or self.preempted

    @property
    def migrates(self) -> bool:
        """Whether a live migration is in progress and nothing else is taking the group offline."""
        if self.moving_to == NO_NODE or self.move_kind is not MoveKind.LIVE or self.state is not GroupState.ONLINE:
            return False
        return self.desired and not self.preempted

    @property
    def stayed(self) -> bool:
        """Whether the VM is online, and its last live migration has failed or was cancelled."""
        has_ended = self.migration is MigrationState.FAILURE or self.migration is MigrationState.CANCELED
        return has_ended and self.state is GroupState.ONLINE and not self.leaves

    def _ended(self, outcome: MigrationState) -> MigrationState:
        """Return `outcome` if a migration is in progress, otherwise the result of the last migration."""
        return outcome if self.migrates else self.migration

    def assigned(self, by: AssignGroup) -> Group:
        """Return a copy that has the next fencing token and is pending on the assigned owner (possibly the same)."""
        fencing_token = FencingToken(self.fencing_token + 1)
        home = self.home if by.is_diverted or by.owner in (self.moving_to, self.owner) else NO_NODE
        restored = self.arrives and self.move_kind is MoveKind.QUICK and by.owner == self.moving_to
        ended = self._ended(MigrationState.NO_MIGRATION if by.resumes else MigrationState.FAILURE)
        return Group(
            self.definition, by.owner, fencing_token, GroupState.PENDING, self.desired, NO_NODE, False, self.served,
            by.cause, by.rule, home, by.restarts, by.failovers, False, self.move_kind, self.moves, ended, by.resumes,
            by.holder, self._offline(), booted_on=self.booted_on if by.resumes or restored else by.owner,
            power=self.power if by.resumes else self.power.unpaused(), code=by.code, left_offline=self.left_offline,
        )  # fmt: skip

    def may_begin(self, move: BeginMove) -> bool:
        """Return True if the group is running with the expected fencing token and can move to the target."""
        if self.fencing_token != move.seen or not self.runs or move.target == self.owner:
            return False
        return move.kind is not MoveKind.LIVE or self.state is GroupState.ONLINE

    def begun(self, by: BeginMove, move: int) -> Group:
        """Return a copy that is moving to another node."""
        kind = MoveKind.SHUTDOWN if self.definition.resources else by.kind  # only VMs can live-migrate
        state = MigrationState.SETUP if kind is MoveKind.LIVE else MigrationState.NO_MIGRATION
        return replace(
            self, moving_to=by.target, cause=by.cause, home=by.home, move_kind=kind, moves=move, migration=state
        )

    def cancelled(self, by: CancelMigration) -> Group:
        """Return a copy that stays on its owner after a cancelled or failed live migration. `cause` says why."""
        return replace(self, moving_to=NO_NODE, home=NO_NODE, migration=by.outcome, cause=by.reason)

    def reported(self, by: ReportGroup) -> Group:
        """Return a copy in the state that its owner reported."""
        state, cause, reason = by.state, self.cause if by.cause in ("", SAVED) else by.cause, by.reason or self.reason
        states = dict(by.resources)
        resources = tuple(
            replace(resource, state=states.get(resource.name, resource.state)) for resource in self.resources
        )
        served = self.served or state is GroupState.ONLINE
        code = self.code if state is GroupState.PENDING else _FAILURE_CODES.get(by.cause, FactCode.NONE)
        return Group(
            self.definition, self.owner, self.fencing_token, state, self.desired, self.moving_to, self.waiting, served,
            cause, reason, self.home, self.restarts, self.failovers, self.preempted, self.move_kind, self.moves,
            self._ended(MigrationState.FAILURE), self.resumes, self.holder, resources, max(self.revision, by.revision),
            booted_on=self.booted_on, power=self.power.reported(by), code=code, left_offline=self.left_offline,
        )  # fmt: skip

    def is_new_report(self, by: ReportGroup) -> bool:
        """Return True if a report for the current assignment is neither a duplicate nor stale."""
        if by.state is GroupState.PENDING and self.state is not GroupState.PENDING:
            return False
        return by.state is not self.state or by.revision > self.revision

    def _offline(self) -> tuple[ResourceStatus, ...]:
        return tuple(replace(resource, state=ResourceState.OFFLINE) for resource in self.resources)

    def with_resource_request(self, by: SetResourceDesired | FailNow) -> Group:
        """Return a copy that reflects an operator's request for one of its resources."""
        chosen = {by.resource}
        if isinstance(by, SetResourceDesired) and by.online:
            chosen = self._with_providers(by.resource)
        return replace(
            self,
            resources=tuple(
                _with_request(resource, by) if resource.name in chosen else resource for resource in self.resources
            ),
        )

    @property
    def edition(self) -> int:
        """The number of changes to the role's resources."""
        return self.resources[0].edition if self.resources else 0

    @property
    def reported_edition(self) -> int:
        """The edition of the resources that the owner has followed, according to its latest report."""
        return self.revision // REVISIONS_PER_EDITION

    def with_resources(self, resources: tuple[ResourceDefinition, ...]) -> Group:
        """Return a copy with the next edition of its resources. A removed resource takes its description along."""
        before = {status.name: status for status in self.resources}
        statuses = (before.get(resource.name, ResourceStatus(resource.name)) for resource in resources)
        removed = before.keys() - {resource.name for resource in resources}
        settings = self.definition.settings
        descriptions = tuple(pair for pair in settings.resource_descriptions if pair[0] not in removed)
        settings = replace(settings, resource_descriptions=descriptions)
        return replace(
            self,
            definition=replace(self.definition, resources=resources, settings=settings),
            resources=tuple(replace(status, edition=self.edition + 1) for status in statuses),
        )

    def stopped_resources(self) -> set[str]:
        """Return the resources that an operator has taken offline, and those that cannot run without them."""
        stopped: set[str] = set()
        further = {resource.name for resource in self.resources if not resource.wanted}
        while further:
            stopped |= further
            further = set()
            for resource in self.definition.resources:
                needs = resource.needs()
                if resource.name not in stopped and not is_satisfied(needs, set(resource_names(needs)) - stopped):
                    further.add(resource.name)
        return stopped

    def _with_providers(self, name: str) -> set[str]:
        needs = {resource.name: resource_names(resource.needs()) for resource in self.definition.resources}
        found, ahead = {name}, [name]
        while ahead:
            further = [other for other in needs.get(ahead.pop(), ()) if other not in found]
            found.update(further)
            ahead.extend(further)
        return found

    def outranking(self, minimum: FencingToken) -> Group:
        """Return a copy whose fencing token is at least `minimum`, a value that no other partition can reach."""
        return replace(self, fencing_token=max(self.fencing_token, minimum))

    def taken_offline(self, cause: str, reason: str, *, waiting: bool, code: FactCode = FactCode.NONE) -> Group:
        """Return an offline copy after the owner is lost.

        A No Auto Start group stays offline until started, and so does a VM without a role or automatic start action.
        """
        vm = self.definition
        starts = vm.policy.priority is not Priority.NO_AUTO_START and unclustered.start_action(vm) != "Nothing"
        desired = self.desired and starts
        left_offline = self.left_offline or (self.desired and not starts)
        return Group(
            self.definition, self.owner, self.fencing_token, GroupState.OFFLINE, desired, NO_NODE, waiting,
            self.served, cause, reason, self.home, self.restarts, self.failovers, self.preempted, self.move_kind,
            self.moves,
            self._ended(MigrationState.FAILURE), resources=self._offline(), revision=self.revision,
            power=self.power.unpaused(), code=code, left_offline=left_offline,
        )  # fmt: skip

    def wanted(self, online: bool) -> Group:
        """Return a copy with a new desired state. A failed group goes offline; going online resets failure counts."""
        state = GroupState.OFFLINE if self.state is GroupState.FAILED else self.state
        cause = "" if self.cannot_start and not online else self.cause
        restarts, failovers = (0, 0) if online else (self.restarts, self.failovers)
        power = self.power
        if online:  # a VM that is still online has no saved state to discard
            power = PowerState(saved=power.saved, discards=power.discards and state is not GroupState.ONLINE)
        return Group(
            self.definition, self.owner, self.fencing_token, state, online, self.moving_to, self.waiting, self.served,
            cause, self.reason, self.home, restarts, failovers, self.preempted, self.move_kind, self.moves,
            self.migration, self.resumes, self.holder, self._retried() if online else self.resources, self.revision,
            booted_on=self.booted_on, power=power, code=self.code,
        )  # fmt: skip

    def stopped(self, action: OfflineAction) -> Group:
        """Return a copy that goes offline with `action`. Nothing replaces a power-off that is in progress."""
        if self.runs and self.power.stop is OfflineAction.TURN_OFF:
            return self
        saves = action is OfflineAction.SAVE
        return replace(
            self.wanted(False), power=PowerState(action, self.power.paused, saves and self.power.saved, not saves)
        )

    def _retried(self) -> tuple[ResourceStatus, ...]:
        """Return the resources with a retry requested for each failed one."""
        failed = ResourceState.FAILED
        return tuple(replace(r, tries=r.tries + 1) if r.state is failed else r for r in self.resources)


def _with_request(status: ResourceStatus, by: SetResourceDesired | FailNow) -> ResourceStatus:
    if isinstance(by, FailNow):
        return replace(status, tests=status.tests + 1)
    if not by.online:
        return replace(status, wanted=False)
    return replace(status, wanted=True, tries=status.tries + 1)


class Volume(Value):
    """A Cluster Shared Volume.

    `coordinator` is NO_NODE until the first assignment, `changes` counts the assignments, and `chosen` means that an
    operator picked the coordinator. `blocks` is the volume's size, and `filler` that of a file that fills it, or 0.
    For `folder` and `id`, see `VolumeDefinition`. `state` is ONLINE_PENDING between a failure and the restart, and
    `redirected` means that an operator has turned redirected access on. `stalled` is an injected fault: the coordinator
    does not answer the other nodes.
    """

    name: str
    lun: LunId
    coordinator: NodeId = NO_NODE
    changes: int = 0
    reason: str = ""
    chosen: bool = False
    blocks: int = VOLUME_BLOCKS
    filler: int = 0
    folder: str = ""
    id: ObjectId = INITIAL_ID
    state: ResourceState = ResourceState.ONLINE
    redirected: bool = False
    restarts: int = 0
    failovers: int = 0
    description: str = ""
    """The description of the disk, kept for its return to Available Storage."""
    stalled: bool = False
    site: str = ""
    """The site whose nodes coordinate the volume if they can, or ""."""

    @property
    def is_down(self) -> bool:
        """Whether the volume is offline or stays failed."""
        return self.state in DOWN_STATES


class KnownDisk(Value):
    """A virtual disk as the instance with the fencing token `seen` reported it."""

    found: FoundDisk
    seen: FencingToken


class DiskUse(Value):
    """What belongs to all the disks of one VM, or to one detached disk.

    Attributes:
        orders: The latest order of each kind, oldest first. Only the last can be open.
        memory: The extent for a real VM's saved state, on the volume of its first disk.
        uncounted: An import or another database may have written to the disks since their use was reported.
        gave_up: The fencing token of the instance whose merge or inspection failed. It is not asked again.
        deleted: An operator has deleted the detached disk, which is kept only until it is erased.
        unregistered: The VM that boots from the detached disk according to its catalog, and that the cluster lacks.
        awaits_space: The latest merge failed for lack of free space, and is tried again as soon as it fits.
    """

    checkpoints: CheckpointTree = CheckpointTree()
    orders: tuple[DiskOrder, ...] = ()
    memory: Extent | None = None
    uncounted: bool = False
    gave_up: FencingToken | None = None
    deleted: bool = False
    unregistered: Role | None = None
    awaits_space: bool = False


class VirtualDisksImage(Value):
    """The state of `virtual_disks.VirtualDisks`."""

    known: tuple[KnownDisk, ...] = ()
    uses: tuple[tuple[str, DiskUse], ...] = ()
    stand_ins: tuple[Group, ...] = ()


class CatalogState(Value):
    """What the database knows about the catalog on one LUN.

    Attributes:
        mount: The token with which this database has taken the LUN. A volume's label has it too.
        revision: The latest revision that concerns the LUN.
        stored: The latest revision that the LUN has stored, or 0.
        mounted: The database knows everything on the LUN.
        problem: Why the catalog cannot be read or written, as the rest of a sentence that begins with the LUN.
    """

    lun: LunId
    shared: bool
    mount: int = 0
    revision: int = 0
    stored: int = 0
    mounted: bool = True
    problem: str = ""


class UserRevision(Value):
    """The latest change to what the catalogs of `luns` must say about one user, and a digest of that."""

    revision: int = 0
    digest: bytes = b""
    luns: tuple[LunId, ...] = ()


class CatalogsImage(Value):
    """The state of `catalogs.Catalogs`.

    Attributes:
        revision: The number of changes that concerned any catalog.
        mounter, mount_token: The node that is mounting LUNs, or NO_NODE, and the token with which it fences them.
        scans: The array may have LUNs of this lab that the database lacks.
    """

    states: tuple[CatalogState, ...] = ()
    users: tuple[tuple[str, UserRevision], ...] = ()
    revision: int = 0
    mounter: NodeId = NO_NODE
    mount_token: FencingToken = NEVER_ADMITTED
    scans: bool = False


class DisksImage(Value):
    """The state of `disks.Disks`.

    Attributes:
        retired: The highest fencing token that may have been used on a location that is free now.
        released: The locations that had a user before. They may have a new one.
        available: The LUNs in Available Storage.
        definitions: The cluster's disks, by LUN. Volumes are not among them.
        holds: The holds of programs outside the cluster, oldest first.
    """

    retired: FencingToken = NEVER_ADMITTED
    released: tuple[Location, ...] = ()
    available: tuple[LunId, ...] = ()
    definitions: tuple[DiskDefinition, ...] = ()
    holds: tuple[DiskHold, ...] = ()


class RequestsImage(Value):
    """The state of `requests.DecidedRequests`."""

    records: tuple[RecordRequest, ...] = ()
    discarded: int = 0


class HostsImage(Value):
    """The state of `hosts.Hosts`."""

    definitions: tuple[NodeDefinition, ...] = ()
    removed: tuple[NodeId, ...] = ()


class DatabaseImage(Value):
    """The whole database as an immutable value, as stored in snapshots.

    Attributes:
        epoch: The latest force epoch.
        forced: The cluster is still running with forced quorum.
        changes: The cluster properties that operators have changed.
        disk_only: The witness should have the only vote.
        witness_lun, file_witness, witness_name: The configured witness. It takes part in quorum if `witness` is set.
        former_witness_luns: The disks of replaced witnesses. A node with an old log may still arbitrate for them.
        layout_version: See `Layout.version`.
        last_move: The number of the latest planned move, whose group may have been removed since.
    """

    members: tuple[Member, ...]
    groups: tuple[Group, ...]
    witness: bool
    dynamic_witness: bool
    epoch: int = 0
    forced: bool = False
    rules: tuple[AffinityRule, ...] = ()
    volumes: tuple[Volume, ...] = ()
    changes: Changes = ()
    disk_only: bool = False
    witness_lun: LunId | None = None
    file_witness: FileWitnessKind | None = None
    layout_version: int = 0
    sets: tuple[GroupSet, ...] = ()
    settings: ClusterSettings = ClusterSettings()
    virtual: VirtualDisksImage = VirtualDisksImage()
    witness_name: str = ""
    former_witness_luns: tuple[LunId, ...] = ()
    disks: DisksImage = DisksImage()
    hosts: HostsImage = HostsImage()
    last_move: int = 0
    requests: RequestsImage = RequestsImage()
    record: ClusterRecord = ClusterRecord()
    catalogs: CatalogsImage = CatalogsImage()
    core: CoreGroups = CoreGroups()
