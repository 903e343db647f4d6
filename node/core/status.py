"""Builds this node's heartbeat and its `View` from the state of its components."""

from collections.abc import Mapping
from typing import TYPE_CHECKING

from model.cluster.definition import WitnessResource
from model.cluster.resources import PHYSICAL_DISK
from model.cluster.vocabulary import (
    GroupState,
    Instant,
    MigrationState,
    NodeId,
    NodeState,
    NodeStatus,
    ResourceState,
    ServiceState,
)
from model.status.view import (
    GroupView,
    NodeView,
    PathView,
    ProblemView,
    ResourceView,
    RouteView,
    RunPhase,
    RunView,
    View,
)

from .database.database import Database, Group, Member
from .disk_status import checkpoint_views, disk_job_view, storage_move_view, vhd_view
from .interface.messages import Heartbeat
from .migration.handover import admitted
from .migration.source import MigrationStage
from .owner.groups import Phase, Run
from .quorum.witness import HoldState

if TYPE_CHECKING:
    from .parts import Parts

_RESOURCE = {
    GroupState.ONLINE: ResourceState.ONLINE,
    GroupState.OFFLINE: ResourceState.OFFLINE,
    GroupState.FAILED: ResourceState.FAILED,
    GroupState.PENDING: ResourceState.ONLINE_PENDING,
    GroupState.PARTIAL_ONLINE: ResourceState.ONLINE,
}


def heartbeat_of(core: Parts, now: Instant, audience: NodeId) -> Heartbeat:
    """Return the next heartbeat, for one peer or for all (NO_NODE)."""
    state = core.state
    has_storage = core.node_status.storage[0]
    return Heartbeat(
        node=core.me,
        store=state.store,
        incarnation=core.incarnation,
        sequence=core.beats.next_sequence(now),
        member=core.replica.member,
        term=state.term,
        leader=state.leader,
        quorum=state.leads and core.quorum.confirm_quorum(now),
        last_index=state.log.last_index,
        commit=state.commit,
        storage=has_storage,
        leaving=core.leaving.requested,
        hears=core.beats.acknowledgements(now, audience),
        unlinked=tuple(sorted(core.node_status.unlinked)),
        ignores=core.node_status.ignores,
        redirected=core.node_status.redirected,
        storage_age_us=now - core.node_status.reached_at if has_storage else 0,
        unheard=core.beats.unheard(now),
        roles_version=core.beats.networks.version,
        lacks_client_link=core.interfaces.lacks_client_link,
        guarantee_us=core.guarantee.offered_us,
        interval_us=core.timing.delay,
    )


def service_of(core: Parts, now: Instant) -> ServiceState:
    """Return the state of the cluster service."""
    if core.leaving.ended:
        return ServiceState.STOPPED
    if core.leaving.requested:
        return ServiceState.STOPPING
    if not core.replica.member:
        return ServiceState.JOINING
    return ServiceState.UP if now < core.quorum.deadline() else ServiceState.ISOLATED


def view_of(core: Parts, now: Instant, *, brief: bool = False) -> View:
    """Return a snapshot of the node's state. If `brief` is set, include only the groups that the node owns."""
    state = core.state
    configuration = state.log.configuration
    voting = {voter.node for voter in configuration.voters}
    witness = core.witness
    database = core.replica.database
    used = database.has_witness or not database.members  # a node without a database reports its definition
    named = core.witness_resource or database.witness  # the voter set does not name a witness that is offline
    resource = (named if used else None) or WitnessResource()
    unmonitored = {member.id for member in core.replica.database.members.values() if member.isolated}
    if core.isolation.since is not None:
        unmonitored.add(core.me)
    judges_targets = state.leads and not brief
    shown = core.replica.last_known(state)
    groups = shown.owned_by(core.me) if brief else list(shown.groups.values())
    return View(
        node=core.me,
        service=service_of(core, now),
        incarnation=core.incarnation,
        term=state.term,
        leader=state.leader,
        quorum=now < core.quorum.deadline(),
        commit=state.commit,
        last_index=state.log.last_index,
        nodes=tuple(_node(member, member.id in voting, shown.forced) for member in shown.members.values()),
        groups=_groups(core, now, shown, groups, unmonitored),
        votes=configuration.votes,
        needed=configuration.quorum if configuration.votes else 0,
        witness_lun=resource.lun,
        file_witness=resource.kind,
        witness_name=resource.name,
        witness_dynamic_weight=int(configuration.witness),
        witness_held_here=witness is not None and witness.hold is HoldState.HELD,
        routes=_routes(core, now),
        disconnected=core.interfaces.disconnected,
        unanswering=_unanswering(core, now) if state.leads else (),
        paths=tuple(PathView(name, name in core.array_access.working) for name in core.up_paths),
        runs=tuple(_run(core, now, run) for run in core.groups.runs.values() if run.boots),
        forced=database.forced,
        disk_only=database.disk_only,
        rules=database.rules,
        volumes=tuple(core.volumes.views()),
        layout_version=database.layout.version,
        stranded=core.failover_targets.stranded(database, core.group_planner.candidates()) if judges_targets else (),
        detached_disks=tuple(vhd_view(shown.virtual, disk) for disk in shown.layout.detached_disks),
        core=database.core,
        votes_will_change=state.leads and core.planner.votes_will_change(),
    )


def _run(core: Parts, now: Instant, run: Run) -> RunView:
    return RunView(
        run.group,
        run.fencing_token,
        _phase(run),
        disk_full=run.disk_full,
        out_of_space=run.out_of_space,
        suspended=run.suspended,
        checked_us=core.groups.work.checked_uptimes(now, run),
    )


def _phase(run: Run) -> RunPhase:
    if run.lacks_disk or (run.out_of_space and run.phase is Phase.RUNNING):
        return RunPhase.PAUSED
    return RunPhase.ARBITRATING if run.phase is Phase.WAITING else RunPhase[run.phase.name]


def shown_node_state(member: Member) -> NodeState:
    """Return the state of a node as status commands show it. An isolated node is Down."""
    if not member.up or member.isolated:
        return NodeState.DOWN
    return NodeState.PAUSED if member.paused else NodeState.UP


def _node(member: Member, votes: bool, forced: bool) -> NodeView:
    state = shown_node_state(member)
    status = NodeStatus.ISOLATED if member.isolated else NodeStatus.NORMAL
    if member.quarantined:
        status = NodeStatus.QUARANTINED
    return NodeView(
        id=member.id,
        name=member.name,
        state=state,
        incarnation=member.incarnation,
        weight=member.weight,
        dynamic_weight=int(votes),
        drain=member.drain,
        drains=member.drains,
        status=status,
        needs_prevent_quorum=forced and not member.up and not member.outside,
        outside=member.outside,
        admission=member.admission if member.up else 0,
        migrations_hang=member.migrations_hang,
    )


def _groups(
    core: Parts, now: Instant, database: Database, groups: list[Group], unmonitored: set[NodeId]
) -> tuple[GroupView, ...]:
    let = admitted(database.groups, core.settings.now)
    return tuple(
        _group(
            core, database, group, unmonitored, _migration(core, group), group.migrates and group.name not in let,
            _problem(now, core.group_planner.waits.of(group) if core.state.leads else None),
            {name: _problem(now, why) for name, why in core.work.problems(group.name, group.fencing_token).items()},
        )
        for group in groups
    )  # fmt: skip


def _problem(now: Instant, found: tuple[str, Instant | None] | None) -> ProblemView | None:
    if found is None:
        return None
    reason, at = found
    return ProblemView(reason, None if at is None else max(0, at - now))


def _migration(core: Parts, group: Group) -> MigrationState:
    """Return the migration's progress. Only the source node knows the exact phase."""
    move = core.migrations.moves.get(group.name)
    if move is None or not group.migrates:
        return group.migration
    if move.step is MigrationStage.COPYING:
        return MigrationState.DATA_TRANSFER
    return MigrationState.MOVE if move.paused() else MigrationState.SETUP


def _group(
    core: Parts,
    database: Database,
    group: Group,
    unmonitored: set[NodeId],
    migration: MigrationState,
    queued: bool,
    problem: ProblemView | None,
    problems: Mapping[str, ProblemView | None],
) -> GroupView:
    state = ResourceState.FAILED if group.cannot_start else _RESOURCE[group.state]
    name = group.name
    virtual = database.virtual
    job = disk_job_view(core, group)
    return GroupView(
        name=name,
        state=shown_state(group),
        owner=group.owner,
        fencing_token=group.fencing_token,
        lun=group.definition.disk.lun if group.definition.has_disk else None,
        preferred=group.definition.preferred,
        possible=group.definition.possible,
        desired_online=group.desired,
        moving_to=group.moving_to,
        reason=group.reason,
        policy=group.definition.policy,
        migration=migration,
        move_kind=group.move_kind,
        queued=queued,
        resources=_resources(database, group, state, problems) if group.definition.clustered else (),
        unmonitored=group.runs and group.owner in unmonitored,
        problem=problem,
        drained_from=group.home,
        checkpoints=checkpoint_views(virtual, group),
        current_checkpoint=virtual.checkpoints(name).current,
        disks=tuple(vhd_view(virtual, disk) for disk in group.definition.disks),
        created=group.definition.id,
        storage_move=storage_move_view(virtual, name, job),
        disk_job=job,
        served=group.served,
        clustered=group.definition.clustered,
        paused=group.power.paused,
        saved=group.power.saved and not group.runs,
        left_offline=group.left_offline,
        booted_on=group.booted_on,
    )


def shown_state(group: Group) -> GroupState:
    """Return the group's displayed state, derived from the states of its resources."""
    if group.cannot_start:
        return GroupState.FAILED
    if not group.resources or group.state is not GroupState.ONLINE:
        return group.state
    states = {resource.state for resource in group.resources}
    if ResourceState.FAILED in states:
        return GroupState.FAILED
    if states & {ResourceState.ONLINE_PENDING, ResourceState.OFFLINE_PENDING}:
        return GroupState.PENDING
    return GroupState.PARTIAL_ONLINE if ResourceState.OFFLINE in states else GroupState.ONLINE


def _resources(
    database: Database, group: Group, state: ResourceState, problems: Mapping[str, ProblemView | None]
) -> tuple[ResourceView, ...]:
    """Return the group's resources, disk first. `problems` describes those that failed on this node."""
    name = group.name
    # A Cluster Shared Volume is not part of a VM's group; it is owned by its coordinator node.
    own_luns = [disk.lun for disk in group.definition.disks if disk.extent is None and not disk.is_external]
    disks = [ResourceView(database.disks.name_of(lun), PHYSICAL_DISK, state) for lun in own_luns]
    if not group.definition.resources:
        configuration, machine = "Virtual Machine Configuration", "Virtual Machine"
        return (
            *disks,
            ResourceView(
                f"{configuration} {name}", configuration, state, " and ".join(f"[{disk.name}]" for disk in disks)
            ),
            ResourceView(f"{machine} {name}", machine, state, f"[{configuration} {name}]"),
        )
    states = {resource.name: resource.state for resource in group.resources}
    stopped = group.stopped_resources()
    return (
        *disks,
        *(
            ResourceView(
                resource.name,
                resource.type,
                states.get(resource.name, state),
                resource.depends,
                problems.get(resource.name),
                stopped=resource.name in stopped,
            )
            for resource in group.definition.resources
        ),
    )


def _unanswering(core: Parts, now: Instant) -> tuple[NodeId, ...]:
    """Return the followers whose heartbeats have arrived for a detection time, but none of their replies."""
    since = Instant(now - core.timing.detection)
    return tuple(node for node in core.beats.steady_peers(now) if core.replication.is_unanswered(node, since))


def _routes(core: Parts, now: Instant) -> tuple[RouteView, ...]:
    rows: list[RouteView] = []
    for peer in core.beats.peers.values():
        if peer.id not in core.distances:
            continue  # a removed host that still runs, or one that this node's database does not have yet
        for route in sorted({*peer.routes, *peer.missed_total}):
            up = peer.is_heard_on(route, now)
            rows.append(RouteView(route, peer.id, up, peer.missed.get(route, 0), peer.missed_total.get(route)))
    return tuple(rows)
