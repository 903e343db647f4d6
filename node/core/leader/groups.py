"""The leader's plan for groups: find an owner for every group that should be online.

The planner reads the applied database and returns commands. It relies on `placement` to choose nodes, on `failures` and
`failback` for those policies, and on `start_order` for dependencies between groups.

Sources: "Priority", "PersistentState" and "ClusterGroupWaitDelay" in the Failover Cluster API reference; Microsoft
Learn, Suspend-ClusterNode (drains).
"""

from collections.abc import Callable, Container, Iterator, Sequence
from functools import partial
from typing import Final

from model.cluster.definition import ClusterDefinition, NodeDefinition
from model.cluster.hardware import processors_differ
from model.cluster.move_types import failing_back_by, leaving_by, why_no_live_migration
from model.cluster.policy import Priority
from model.cluster.properties import supports_priorities, supports_protected_networks
from model.cluster.vocabulary import (
    NO_NODE,
    US_PER_S,
    DrainStatus,
    GroupState,
    Incarnation,
    Instant,
    MoveKind,
    NodeId,
)
from model.history.fact_codes import NODE_EXITS, FactCode
from model.history.facts import START_FAILURE_FACTS, FactKind
from model.values import replace
from model.vms import unclustered
from node.core.database.context import NodeContext
from node.core.database.database import Database, Group
from node.core.database.records import Member
from node.core.interface.commands import (
    AssignGroup,
    BeginMove,
    CancelMigration,
    Command,
    EndDrain,
    FailPlacement,
    MoveOffline,
    NodeDown,
    Preempt,
    ReportGroup,
    SetDesired,
)
from node.core.interface.messages import GroupReport
from node.core.membership.heartbeats import NEVER
from node.core.membership.node_status import NodeStatusTracker
from node.core.migration.handover import admitted, lost, requeued
from node.core.placement.arrangement import Arrangement
from node.core.placement.balancer import Balancer
from node.core.placement.coordinators import describe_no_successor, describe_stall, used_elsewhere
from node.core.placement.joint_moves import as_one, common_takers
from node.core.placement.placement import (
    OUT_OF_MEMORY,
    RUNTIME_NEEDS,
    SHARED_LIMITS,
    TO_BOOT,
    TO_START,
    Bonds,
    Candidates,
    Choice,
    Obstacle,
    PlacementCause,
    blocked,
    bonds_of,
    choose,
    choose_offline,
    describe_obstacle,
    describe_obstacles,
    eligible,
    has_memory,
    make_room,
    may_preempt,
    obstacle,
)
from node.core.placement.protected_networks import VmNetworks
from node.core.placement.search import BlockingRules, PlacementSearch

from .arrivals import end_after_arrivals
from .evacuation import FailedMigrations
from .failback import Failbacks
from .failures import ARRAY_CAUSES, FailureAction, Failures
from .start_order import StartOrder
from .storage_affinity import StorageAffinity
from .storage_loss import StorageLosses
from .waits import Unplaced, Waits

REPORTED = {state.name: state for state in GroupState if state is not GroupState.PARTIAL_ONLINE}
FIRST_OWNER_WAIT_US: Final = 30 * US_PER_S
"""The least wait of a new lab's group for its owner. The time scale does not make hosts and the array start faster."""


class _HostTables:
    """What placement looks up about the hosts. It is computed again only when one of them changes."""

    def __init__(self, nodes: tuple[NodeDefinition, ...]) -> None:
        self.nodes = nodes
        self.by_id = {node.id: node for node in nodes}
        self.names = {node.id: node.name for node in nodes}
        self.places = {node.id: node.place for node in nodes if any(node.place)}
        self.memory_mb = {node.id: node.memory_mb for node in nodes if node.memory_mb}
        self.processors_differ = processors_differ(nodes)


class GroupPlanner:
    """Plans assignments and moves. Its state is volatile: a new leader starts from the database."""

    def __init__(
        self,
        context: NodeContext,
        *,
        node_status: NodeStatusTracker,
        definition: ClusterDefinition,
        unmonitored: Callable[[Instant, Group], bool],
    ) -> None:
        self._node_status = node_status
        self._database = context.database
        self._definition = definition
        self._timing = context.timing
        self._settings = context.settings
        self._failures = Failures(context.settings, context.timing)
        self._storage_losses = StorageLosses(node_status, context.timing)
        self.order = StartOrder(definition.sets, context.timing)
        self.failbacks = Failbacks()
        self.unmonitored = unmonitored
        self._leading_since = NEVER
        self.waits = Waits(context.out)
        self._failed_migrations = FailedMigrations(node_status, context.timing)
        self._bonds: Bonds = {}
        self._bonds_for: tuple[object, ...] = ()  # the inputs that `_bonds` was computed from
        self._candidates = Candidates.plain({})
        self._search = PlacementSearch()
        self._plan = Arrangement(self._candidates, {}, search=self._search)
        self._hosts = _HostTables(definition.nodes)
        self._balancer = Balancer(context.settings, context.timing)
        self.storage_affinity = StorageAffinity(context.settings, context.timing)
        self._networks = VmNetworks(node_status, context.timing, context.out)
        self._preempted: list[Preempt] = []
        self._yielding: dict[Priority, list[Group]] = {}  # the results of `_may_yield_to` in this plan
        self._unplaced: dict[str, Unplaced] = {}

    def start(self, now: Instant) -> None:
        """Reset for a new term."""
        self._leading_since = now
        self._failures.start(now, self._database().groups.values())
        self._storage_losses.start()
        self.order.start()
        self._balancer.start(now)
        self.storage_affinity.start()
        self._networks.start()
        self.failbacks.start()
        self.waits.start()
        self._failed_migrations.start()

    def candidates(self, database: Database | None = None) -> Candidates:
        """Return the nodes that may take a group, and where groups run in `database` (default: the applied state)."""
        return self._build_candidates(database or self._database(), set())

    def _build_candidates(self, database: Database, without: set[NodeId]) -> Candidates:
        enforced = self._settings.now.cluster_enforced_anti_affinity
        bound_by = (enforced, database.rules, database.definitions)
        if bound_by != self._bonds_for:
            self._bonds = bonds_of(database.definitions, database.rules, enforced)
        self._bonds_for = bound_by
        where: dict[str, NodeId] = {}
        if self._bonds:
            running = [g for g in database.groups.values() if (g.runs and g.owner not in without) or g.arrives]
            where = {group.name: group.moving_to or group.owner for group in running}
        status = self._node_status
        able = status.eligible_nodes(database, without)
        unlinked = (
            status.unlinked_networks() if supports_protected_networks(self._definition.properties.profile) else {}
        )
        if self._hosts.nodes != database.layout.nodes:
            self._hosts = _HostTables(database.layout.nodes)
        hosts, used = self._hosts, database.group_index.memory_mb
        room = {node: memory - used.get(node, 0) for node, memory in hosts.memory_mb.items() if node not in without}
        checked = database.groups.values() if hosts.processors_differ else ()
        return Candidates(
            groups=able,
            where=where,
            bonds=self._bonds,
            places=hosts.places,
            room=room,
            unavailable=status.unavailable_nodes(database, able),
            unlinked=unlinked,
            names=hosts.names,
            hosts=hosts.by_id,
            booted_on={g.name: g.booted_on for g in checked if g.runs and not g.definition.resources},
            failed_on=self._failures.failed_on,
            properties=self._settings.now,
            volume_sites=database.storage.affinity_sites(),
            without_array=status.eligible_nodes(database, without, has_array=False),
        )

    def plan(self, now: Instant, database: Database, down: dict[NodeId, NodeDown]) -> list[Command]:
        """Return the group commands to propose, assuming that the nodes in `down` are about to be removed."""
        commands: list[Command] = []
        self.waits.begin()
        nodes = self._build_candidates(database, set(down))
        groups = database.needing_attention(nodes.groups)
        staying = self._failed_migrations.update(now, database, groups, self.waits.until)
        nodes = self._candidates = replace(nodes, staying=staying)
        self._plan = Arrangement(nodes, database.groups, self._search)
        self._storage_losses.begin_plan()
        if not nodes.groups and self._node_status.array_away(database):
            self._failures.array_away(now)
        self._preempted, self._yielding = [], {}
        self.order.begin_plan(now, database, partial(self._is_lost, down))
        self._failures.forget_starts(database.groups)
        self.failbacks.update(now, nodes.groups, groups)
        for group in _by_priority(groups):
            planned = group.desired and not self.unmonitored(now, group)
            command = self._group(now, database, group, down) if planned else None
            if command is not None:
                commands.append(command)
                if not isinstance(command, CancelMigration):
                    self._plan.take(group, command.owner if isinstance(command, AssignGroup) else command.target)
            unplaced = self._unplaced.pop(group.name, None)
            if unplaced is not None and command is None:
                self.waits.report(group, unplaced)
                if (
                    unplaced.kinds == START_FAILURE_FACTS
                    and group.state is GroupState.OFFLINE
                    and not group.cannot_start
                ):
                    commands.append(FailPlacement(group.name, group.fencing_token))
        commands = [*self._plan.settle(commands), *self._preempted]
        for proposed in commands:
            if isinstance(proposed, AssignGroup):
                self._failures.assigned(now, proposed.group)
        if self._balancer.due(now, nodes) and not commands:
            commands.extend(self.balance(database, nodes))
        self.storage_affinity.update(now, database, nodes, self.waits.until)
        if not commands:
            commands.extend(self.storage_affinity.due_moves(now, database, self._plan))
        for member in database.members.values():
            if member.outside or member.drain is DrainStatus.IN_PROGRESS:
                commands.extend(offline_moves(database, member, commands, nodes))
            elif not member.up:
                commands.extend(offline_moves(database, member, commands, nodes, self._left_off(now, database, member)))
            if member.drain is DrainStatus.IN_PROGRESS and member.id not in down:
                commands.extend(self._end_of_drain(now, database, member, commands))
        if self._plan.cut_short:
            self.waits.until(Instant(now + self._timing.delay))
        self.waits.arm()
        return commands

    def _end_of_drain(self, now: Instant, database: Database, member: Member, planned: list[Command]) -> list[Command]:
        """Return the commands that end a drain. It waits for volumes that cannot move, for up to PendingTimeout."""
        evacuation = self._failed_migrations.evacuation_of(member.id)
        assert evacuation is not None, "the node is being drained"
        if _running_roles(database, member.id):
            commands = _end_of_stuck_drain(database, member, planned, self._plan)
        else:
            end = end_after_arrivals(now, database, member, evacuation, self._timing, self.waits.until)
            commands = [] if end is None else [end]
        if not any(isinstance(command, EndDrain) for command in commands):
            return commands
        if stalled := database.stalled_volumes(member.id):
            reason = describe_stall(member.name, stalled)
        elif self._is_only_way_to_array(database, member) and (needed := used_elsewhere(database, member.id)):
            reason = describe_no_successor(needed)
        else:
            return commands
        until = Instant(evacuation.began + self._timing.pending)
        if now < until:
            self.waits.until(until)
            return []
        return [EndDrain(member.id, DrainStatus.FAILED, reason)]

    def _is_only_way_to_array(self, database: Database, member: Member) -> bool:
        up = [other.id for other in database.members.values() if other.up]
        return [node for node in up if self._node_status.storage_of(node)[0]] == [member.id]

    def _left_off(self, now: Instant, database: Database, member: Member) -> list[Group]:
        """Return the groups of a node that is down which an operator has left offline, and which may change owner.

        When the cluster has just formed, they wait for that node as other groups do.
        """
        groups = [g for g in database.owned_by(member.id) if g.is_off and database.virtual.busy_with(g.name) is None]
        until = Instant(self._leading_since + self._timing.group_wait)
        if now >= until or not any(group.waiting for group in groups):
            return groups
        self.waits.until(until)
        return [group for group in groups if not group.waiting]

    def balance(self, database: Database, nodes: Candidates) -> Iterator[BeginMove]:
        """Yield the moves that relieve overloaded nodes. The balancer only uses live migration, and saves no VM."""
        if why_no_live_migration(self._settings.now, database.settings):
            return
        movable = [
            group
            for group in database.groups.values()
            if self._settled(group) and group.owner in nodes.groups and not group.definition.policy.locked_from_moving
        ]
        movable = [group for group in movable if not database.disks.volumes_problem(group.definition)]
        running = [group for group in database.groups.values() if group.runs]
        for group, node in self._balancer.moves(movable, nodes, running):
            cause = f"the load on {nodes.name(group.owner)} exceeds AutoBalancerLevel"
            yield BeginMove(group.name, group.fencing_token, node, cause, kind=MoveKind.LIVE)

    def future_failbacks(self, database: Database) -> list[BeginMove]:
        """Return the moves that follow once all failback windows have opened, and all preferred owners restarted."""
        nodes = self.candidates(database)
        plan = Arrangement(nodes, database.groups)
        commands: list[Command] = []
        for group in _by_priority([group for group in database.groups.values() if self._settled(group)]):
            if not group.definition.policy.auto_failback or plan.goes_along(group):
                continue
            target = self.failbacks.better_owner(group, nodes)
            kind = failing_back_by(group.definition.policy, self._settings.now)
            if target is not None and plan.lead(group, (target,), kind=kind) is not None:
                plan.take(group, target)
                commands.append(BeginMove(group.name, group.fencing_token, target, "failback"))
        return [command for command in plan.settle(commands) if isinstance(command, BeginMove)]

    def _group(
        self, now: Instant, database: Database, group: Group, down: dict[NodeId, NodeDown]
    ) -> AssignGroup | BeginMove | CancelMigration | None:
        """Return the command, if any, for a group that should be online."""
        owner = database.members.get(group.owner)
        if not group.runs and (reason := database.disks.volumes_problem(group.definition)):
            self._unplaced[group.name] = Unplaced((FactKind.GROUP_WAITING,), reason, lasting=True)
            return None
        if not group.definition.clustered:
            return None if group.runs and group.owner in down else self._unclustered(now, database, group, down)
        if group.runs and group.owner in down:
            if self._waits_for_sets(now, group):
                return None
            gone = down[group.owner]
            return self._assign(group, PlacementCause.NODE_FAILURE, gone.reason, gone.code, leave=True)
        if group.runs:
            return self._running(now, group, owner)
        if group.state is GroupState.FAILED:
            return self._failed(now, group, len(database.members))
        if group.moving_to != NO_NODE:
            return self._arrive(group)
        if self._waits_for_sets(now, group):
            return None
        available = self._candidates.available_to(group.definition)
        if group.waiting or group.owner in available:
            if group.owner in available:
                return self._assign(group, PlacementCause.START, group.reason, group.code, leave=False)
            until = Instant(self._leading_since + self._owner_wait_us(group))
            if owner is not None and now < until:
                self.waits.note(
                    group,
                    f"waiting for the last owner, {self._candidates.name(group.owner)} (ClusterGroupWaitDelay)",
                    until,
                )
                return None
        return self._assign(group, PlacementCause.NODE_FAILURE, group.reason, group.code, leave=True)

    def _is_lost(self, down: Container[NodeId], group: Group) -> bool:
        return group.owner in down or not self._node_status.disk_of(group)[0]

    def _waits_for_sets(self, now: Instant, group: Group) -> bool:
        """Return True, and record why, if the start order does not let a group start on a new node yet."""
        wait = self.order.wait(now, group)
        if wait is not None:
            self.waits.defer(group, *wait)
        return wait is not None

    def _owner_wait_us(self, group: Group) -> int:
        """Return how long a group waits for its owner after the cluster has formed."""
        has_never_run = not group.fencing_token
        if has_never_run:
            return max(self._timing.group_wait, FIRST_OWNER_WAIT_US)
        return self._timing.group_wait

    def _unclustered(
        self, now: Instant, database: Database, group: Group, down: dict[NodeId, NodeDown]
    ) -> AssignGroup | CancelMigration | None:
        """Plan a VM without a role. It starts and stops with its host, and moves only where an operator has said."""
        role, host, nodes = unclustered.movable(group.definition), database.members[group.owner], self._candidates
        if group.runs:
            if group.migrates and (cancel := _target_lost(database, group, nodes)) is not None:
                return cancel
            if self._settled(group) and self._node_status.is_leaving(host.id) and not _running_roles(database, host.id):
                cause = f"{host.name} is being stopped, and the VM is not clustered"
                self._preempted.append(Preempt(group.name, group.fencing_token, cause))
            return None
        if group.state is GroupState.FAILED:
            why = "the VM is not clustered, so nothing restarts it"
            self.waits.record(group, FactKind.GROUP_FAILED, why, None, "; start it manually")
            return None
        target, cause, joined_by = host.id, group.reason, Instant(self._leading_since + self._timing.group_wait)
        if group.waiting and not host.up and now < joined_by:  # the cluster has just formed, so record nothing yet
            self.waits.note(group, f"waiting for its host, {host.name}", joined_by)
            self.waits.until(joined_by)
            return None
        if group.moving_to != NO_NODE:
            self._release_memory(group.moving_to, role.vm.memory_mb)
            if obstacle(role, group.moving_to, nodes, TO_BOOT) is None:
                target, cause = group.moving_to, group.cause
        if target == host.id and (problem := "is down" if target in down else self._node_status.host_problem(host)):
            reason = f"the VM is not clustered, and its host, {host.name}, {problem}"
            self._unplaced[group.name] = Unplaced((FactKind.GROUP_WAITING,), reason, lasting=True)
        elif not has_memory(role.vm.memory_mb, target, nodes.room):
            reason = f"insufficient resources: {describe_obstacle(Obstacle.MEMORY, role, target, nodes)}"
            self._unplaced[group.name] = Unplaced(START_FAILURE_FACTS, reason, lasting=True, code=FactCode.NO_MEMORY)
        else:
            self.waits.over(group)
            rule = "the VM is not clustered, and runs on its host" if target == host.id else f"planned move: {cause}"
            code = group.code if target == host.id else FactCode.PLANNED_MOVE
            return self._command(group, Choice(target, (target,), rule), cause, code)
        return None

    def _running(
        self, now: Instant, group: Group, owner: Member | None
    ) -> AssignGroup | BeginMove | CancelMigration | None:
        """Move a running group if its owner has lost the array or is leaving, or if a better node is available."""
        if group.migrates and (cancel := _target_lost(self._database(), group, self._candidates)) is not None:
            return requeued(cancel) if self._awaits_evacuation(group) else cancel
        settled = self._settled(group)
        if group.owner in self._candidates.available_to(group.definition):
            stays = group.name in self._candidates.staying
            if stays or not settled or self._database().disks.volumes_problem(group.definition):
                return None
            away = self._networks.away(now, group, self._plan, self.waits.until)
            return away or self._plan.rejoin(group) or self._fail_back(now, group)
        sees, since = self._node_status.disk_of(group)
        grace = self._timing.path_grace
        may_leave = not sees and self._storage_losses.may_leave(now, group, self._candidates.groups)
        if not sees and now - since >= grace:  # after an array outage, the owner may be the last to log in again
            others = [node for node in self._candidates.groups if node != group.owner]
            if may_leave and any(now - self._node_status.storage_of(node)[1] >= grace for node in others):
                if self._waits_for_sets(now, group):
                    return None
                reason = f"{self._candidates.name(group.owner)} has lost every path to the array"
                return self._assign(group, PlacementCause.RESOURCE_FAILURE, reason, FactCode.STORAGE_LOST, leave=True)
        elif settled and self._node_status.is_leaving(group.owner):
            return self._evacuate(
                group, f"{self._candidates.name(group.owner)} is being stopped", NO_NODE, drained=False
            )
        elif settled and owner is not None and owner.quarantined:
            return self._evacuate(group, f"{owner.name} is quarantined", NO_NODE)
        elif settled and owner is not None and owner.drain is DrainStatus.IN_PROGRESS:
            stuck = self._database().disks.volumes_problem(group.definition)
            return None if stuck else self._evacuate(group, f"{owner.name} is being drained", group.owner)
        return None

    @staticmethod
    def _settled(group: Group) -> bool:
        return group.state is GroupState.ONLINE and not group.leaves

    def _awaits_evacuation(self, group: Group) -> bool:
        """Return True if the live migration of a VM that must leave its node is still queued behind others."""
        is_evacuated = self._failed_migrations.evacuation_of(group.owner) is not None
        return is_evacuated and group.name not in admitted(self._database().groups, self._settings.now)

    def _evacuate(self, group: Group, cause: str, home: NodeId, *, drained: bool = True) -> BeginMove | None:
        """Return a planned move to the best other node, or None if there is none or the VM has failed to migrate."""
        kind = leaving_by(group.definition.policy, self._settings.now, drained=drained)
        if group.name in self._candidates.staying:
            is_forced = home != NO_NODE and self._database().members[home].force
            if not is_forced:
                return None
            kind, cause = MoveKind.TURN_OFF, f"{cause} by force, and the VM did not migrate"
        choice = self._plan.choose(group, PlacementCause.MOVE, leave=True) or self._plan.displace(
            group, PlacementCause.MOVE, leave=True
        )
        if choice is None and self._hosts.processors_differ:
            choice = choose(group.definition, group.owner, PlacementCause.MOVE, self._candidates.for_move(kind), True)
        if choice is None:
            return None
        return BeginMove(group.name, group.fencing_token, choice.owner, cause, home, kind)

    def _fail_back(self, now: Instant, group: Group) -> BeginMove | None:
        if self._plan.goes_along(group):
            self.failbacks.done(group)
            return None
        home = self._database().members.get(group.home)
        found = self.failbacks.target(now, group, self._candidates, home)
        kind = failing_back_by(group.definition.policy, self._settings.now)
        if found is None or self._plan.lead(group, found[:1], FactCode.FAILBACK, kind) is None:
            return None
        self.failbacks.done(group)
        return BeginMove(group.name, group.fencing_token, *found, kind=kind, code=FactCode.FAILBACK)

    def _failed(self, now: Instant, group: Group, nodes: int) -> AssignGroup | None:
        able = self._candidates.available_to(group.definition)
        here = obstacle(group.definition, group.owner, self._candidates, RUNTIME_NEEDS) is None
        without = partial(self._node_status.without_array, self._database(), group)
        what, due, why = self._failures.next(now, group, nodes, here=here, without=without)
        fits = obstacle(group.definition, group.owner, self._candidates, TO_START) is None
        if what is FailureAction.RESTART and not fits:  # it must fail over instead, so the limits on failovers apply
            what, due, why = self._failures.next(now, group, nodes, here=False, without=without)
        if what is FailureAction.WAIT:
            self.waits.until(due)
            return None
        if what is FailureAction.WAIT_FOR_ARRAY:
            self.waits.record(
                group, FactKind.GROUP_WAITING, why, more="; the cluster will try again as soon as one of them can"
            )
            return None
        if what is FailureAction.GIVE_UP:
            self._give_up(now, group, why)
            return None
        cause = group.reason if group.cause == "resource" else f"{group.cause}: {group.reason}"
        if what is FailureAction.RESTART and fits:
            choice = Choice(group.owner, tuple(sorted(able)), f"same node: {why}")
            self._failures.acted(now, group, restart=True)
            return self._command(group, choice, cause, group.code)
        if able and self._lacks_storage(group) and not self._storage_losses.may_leave(now, group, able):
            self.waits.record(group, FactKind.GROUP_WAITING, "the other nodes are verifying their paths to the array")
            return None
        if self._waits_for_sets(now, group):
            return None
        command = self._assign(group, PlacementCause.RESOURCE_FAILURE, cause, group.code, leave=True)
        if command is None and not self._plan.has_placed(group):
            command = self._assign(group, PlacementCause.RESOURCE_FAILURE, cause, group.code, leave=False)
        if command is not None:
            self._failures.acted(now, group, restart=False)
            return self._command(group, Choice(command.owner, command.candidates, command.rule), cause, group.code)
        return None

    def _lacks_storage(self, group: Group) -> bool:
        """Return True if a group may have failed because its owner, which is alive, cannot reach the array."""
        owner = self._database().members.get(group.owner)
        if group.cause not in ARRAY_CAUSES or owner is None or not self._node_status.is_alive(owner):
            return False
        return group.definition.has_disk and not self._node_status.storage_of(owner.id)[0]

    def _give_up(self, now: Instant, group: Group, why: str) -> None:
        retry_at = self._failures.gave_up(now, group)
        again = "; bring it online by hand" if retry_at is None else "; bring it online, or wait for the next try"
        self.waits.record(group, FactKind.GROUP_FAILED, why, retry_at, again)

    def _arrive(self, group: Group) -> AssignGroup | None:
        """Assign a moving group to its target after the previous owner has taken it offline."""
        definition, nodes = group.definition, self._candidates
        # `_free_memory` has reserved the group's memory, and the assignment counts it again
        self._release_memory(group.moving_to, definition.vm.memory_mb)
        if obstacle(definition, group.moving_to, nodes, TO_BOOT) is None:
            able = tuple(sorted(nodes.available_to(definition)))
            choice = Choice(group.moving_to, able, f"planned move: {group.cause}")
            return self._command(group, choice, group.cause, FactCode.PLANNED_MOVE)
        why = (
            PlacementCause.MOVE
            if choose(definition, group.owner, PlacementCause.MOVE, nodes, leave=False)
            else PlacementCause.START
        )
        gone = (
            "is unavailable"
            if group.moving_to not in nodes.available_to(definition)
            else "can no longer take the group"
        )
        command = self._assign(group, why, f"the target node {gone}", FactCode.NONE, leave=False)
        return command and replace(command, is_diverted=True)

    def _assign(
        self, group: Group, why: PlacementCause, cause: str, code: FactCode, *, leave: bool
    ) -> AssignGroup | None:
        if self._plan.has_placed(group):  # it waits with a partner for the groups that they preempt
            return None
        choice = self._plan.choose(group, why, leave=leave)
        failed_on = self._candidates.failed_on.get(group.name, ())
        if failed_on and (choice is None or choice.owner in failed_on):
            # Free memory is of no use on a node on which the VM cannot start.
            untried = [node for node in self._takers(group, leave=leave) if node not in failed_on]
            if self._preempt_for(group, untried, cause):
                return None
        choice = choice or self._make_way(group, why, cause, leave=leave)
        if choice is None:
            return None
        awaited = self._plan.awaited(group, choice.owner)
        if awaited:
            self._unplaced[group.name] = Unplaced((FactKind.GROUP_WAITING,), awaited)
            self._plan.take(group, choice.owner)  # reserve the place, so that no lower-priority group takes it
            return None
        self.waits.over(group)
        return self._command(group, choice, cause, code)

    def _make_way(self, group: Group, why: PlacementCause, cause: str, *, leave: bool) -> Choice | None:
        """Handle a group that no node can take: preempt or move other groups, or record why it must wait."""
        definition, nodes = group.definition, self._candidates
        allowed = self._takers(group, leave=leave)
        if self._preempt_for(group, allowed, cause):
            return None
        choice = self._plan.displace(group, why, leave=leave)
        owner_lacks_array = leave and not self._node_status.storage_of(group.owner)[0]
        if choice is None and owner_lacks_array:
            choice = self._plan.abandon_owner(group, why)
        if choice is not None:
            return choice
        # Until they leave, the partners on that owner rule out every other node, so they need their room together.
        partners = self._plan.partners_on_owner(group) if owner_lacks_array else []
        if partners and self._preempt_for(group, common_takers(group, partners, why, nodes), cause, partners):
            return None
        blamed = self._plan.blamed_rules(group, why, leave=leave)
        if blamed is None and (rule := blocked(definition, group.owner, nodes, leave)):
            blamed = BlockingRules((rule,), sure=True)
        if blamed is not None:
            reason = f"{blamed.describe()}: no node can take {group.name}"
            self._unplaced[group.name] = Unplaced((FactKind.GROUP_CONFLICT,), reason, lasting=True, rules=blamed.rules)
        elif not self._plan.cut_short:  # otherwise the next plan finds a node or explains why there is none
            self._unplaced[group.name] = self._why_unplaced(group, cause, allowed)
        return None

    def _takers(self, group: Group, *, leave: bool) -> tuple[NodeId, ...]:
        """Return the nodes that could try to start a group if they had the memory."""
        return eligible(group.definition, group.owner, self._candidates, leave, (Obstacle.MEMORY, *TO_START))

    def _preempt_for(self, group: Group, nodes: Sequence[NodeId], cause: str, partners: Sequence[Group] = ()) -> bool:
        """Make room for a group and its `partners` on one of the `nodes` that lack it, and hold that room.

        Return False if that is impossible.
        """
        whole = as_one(group, partners) if partners else group
        full = [node for node in nodes if not has_memory(whole.definition.vm.memory_mb, node, self._candidates.room)]
        if not full or not supports_priorities(self._definition.properties.profile):
            return False
        leaving = {preemption.group for preemption in self._preempted}
        room = make_room(whole, full, self._may_yield_to(whole), self._candidates, leaving)
        if room is None:
            return False
        self._unplaced[group.name] = _awaits_memory(whole, cause)
        self._preempted.extend(room.preempted)
        for member in (group, *partners):
            self._plan.reserve(member, room.node)
            self.order.release(member)
        return True

    def _may_yield_to(self, group: Group) -> list[Group]:
        """Return the running groups that `group` may preempt, and those that are leaving their node anyway."""
        mine, groups = group.definition, self._database().groups
        if mine.policy.priority not in self._yielding:
            found = [g for g in groups.values() if g.runs and (g.leaves or may_preempt(mine, g.definition))]
            self._yielding[mine.policy.priority] = found
        preempted = (groups[preemption.group] for preemption in self._preempted)
        others = (other for other in preempted if not may_preempt(mine, other.definition))
        return [*self._yielding[mine.policy.priority], *others]

    def _why_unplaced(self, group: Group, cause: str, full: Sequence[NodeId]) -> Unplaced:
        """Explain why a group has no node although no rule blocks it. `full` lists the nodes that lack only memory."""
        definition, nodes, database = group.definition, self._candidates, self._database()
        details = describe_obstacles(definition, nodes, group.owner if group.runs else NO_NODE, TO_START)
        if not full:
            reason = f"{cause}; no possible owner is up and can reach the array"
            if group.runs or self._node_status.array_away(database):
                return Unplaced((FactKind.GROUP_WAITING,), reason, f": {details}", lasting=not group.runs)
            return Unplaced(
                (FactKind.GROUP_NOT_ONLINE,), f"{cause}; no possible owner is available", f": {details}", lasting=True
            )
        soon = {node: nodes.room[node] for node in full if node in nodes.room}
        for other in self._may_yield_to(group):
            if other.leaves and other.owner in soon:
                soon[other.owner] += other.definition.vm.memory_mb
        if group.runs or any(has_memory(definition.vm.memory_mb, node, soon) for node in full):
            return _awaits_memory(group, cause)
        reason = f"insufficient resources: no node has {definition.vm.memory_mb} MB of free memory ({OUT_OF_MEMORY})"
        kinds = (FactKind.GROUP_NOT_ONLINE,) if group.preempted else START_FAILURE_FACTS
        return Unplaced(
            kinds, reason, f"; {details.replace(f' ({OUT_OF_MEMORY})', '')}", lasting=True, code=FactCode.NO_MEMORY
        )

    def _release_memory(self, node: NodeId, memory_mb: int) -> None:
        room = self._candidates.room
        assert isinstance(room, dict), "built by _build_candidates"
        if node in room:
            room[node] += memory_mb

    def _command(self, group: Group, choice: Choice, cause: str, code: FactCode) -> AssignGroup:
        counts = self._failures.counts(group)
        lost = group.owner if code in NODE_EXITS else NO_NODE
        return AssignGroup(
            group.name, group.fencing_token, choice.owner, cause, choice.candidates, choice.rule, *counts,
            code=code, lost=lost,
        )  # fmt: skip

    def report(self, sender: NodeId, incarnation: Incarnation, report: GroupReport) -> Command | None:
        """Return the command for an owner's report, or None if the sender is not the owner or nothing has changed."""
        database = self._database()
        group = database.groups.get(report.group)
        state = REPORTED.get(report.outcome)
        if group is None or state is None or group.owner != sender or group.fencing_token != report.fencing_token:
            return None
        command = ReportGroup(
            group.name, group.fencing_token, state, report.cause, report.reason, report.revision, report.resources
        )
        return command if group.is_new_report(command) and database.is_member(sender, incarnation) else None


_HIGHEST_FIRST: Final = tuple(sorted(Priority, reverse=True))


def _by_priority(groups: list[Group]) -> list[Group]:
    """Sort groups by descending priority, preserving the order of groups with equal priority."""
    return [group for level in _HIGHEST_FIRST for group in groups if group.definition.policy.priority is level]


def _target_lost(database: Database, group: Group, nodes: Candidates) -> CancelMigration | None:
    """Return the command that fails a live migration if its target can no longer take the VM, or None."""
    if problem := database.disks.volumes_problem(group.definition):
        return lost(group, problem)
    vm = unclustered.movable(group.definition)
    found = obstacle(vm, group.moving_to, nodes, SHARED_LIMITS)
    return None if found is None else lost(group, describe_obstacle(found, vm, group.moving_to, nodes))


def _running_roles(database: Database, node: NodeId) -> list[Group]:
    return [group for group in database.owned_by(node) if group.runs and group.definition.clustered]


def _awaits_memory(group: Group, cause: str) -> Unplaced:
    return Unplaced((FactKind.GROUP_WAITING,), f"{cause}; no node has {group.definition.vm.memory_mb} MB free")


def offline_moves(
    database: Database, member: Member, planned: Sequence[Command], nodes: Candidates, left: list[Group] | None = None
) -> list[Command]:
    """Return commands that move offline and failed groups off a drained or evicted node, if another can own them.

    For a node that is down, `left` lists the groups to move.
    """
    assigned = {command.group for command in planned if isinstance(command, AssignGroup)}
    is_drained = left is None and not member.outside
    state = "is being drained" if is_drained else "is not in the cluster" if member.outside else "is down"
    cause = f"{member.name} {state}"
    counts = dict(nodes.groups)
    moves: list[Command] = []
    for group in database.owned_by(member.id) if left is None else left:
        if group.runs or group.arrives or group.name in assigned:
            continue
        target = choose_offline(group.definition, member.id, replace(nodes, groups=counts))
        if target is not None:
            if target in counts:  # otherwise it lacks the array, and the group has no disk
                counts[target] += 1
            moves.append(
                MoveOffline(group.name, group.fencing_token, target, cause, member.id if is_drained else NO_NODE)
            )
    return moves


def _end_of_stuck_drain(
    database: Database, member: Member, planned: Sequence[Command], plan: Arrangement
) -> list[Command]:
    """Return the commands that fail or force a drain once none of the groups that are left can move."""
    left = _running_roles(database, member.id)
    moving = {command.group for command in planned if isinstance(command, BeginMove | AssignGroup)}
    stuck = [g for g in left if g.name not in moving and g.moving_to == NO_NODE and g.state is GroupState.ONLINE]
    if not stuck or not all(group in stuck for group in left) or plan.cut_short:
        return []
    if member.force:
        return [SetDesired(group.name, False) for group in stuck if group.desired]
    names = ", ".join(group.name for group in stuck)
    problem = database.disks.volumes_problem(stuck[0].definition) or plan.why_it_stays(stuck[0])
    why = f": {problem}" if problem else ""
    reason = f"{names} could not move{why}; the node stays paused and keeps these groups"
    return [EndDrain(member.id, DrainStatus.FAILED, reason)]
