"""Runs the leader's own database and planners, without Raft, heartbeats or SCSI.

Every command commits at once. The hosts are replaced by timers: a VM is online after its boot delay, offline after the
time to save it, and handed over after the time to copy its memory. A host starts `concurrent_starts` VMs at a time.
"""

import heapq
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Container, Mapping
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from typing import Final, NamedTuple

from model.cluster import hardware
from model.cluster.definition import ClusterDefinition
from model.cluster.move_types import saving_us, why_no_live_migration
from model.cluster.vocabulary import (
    NO_NODE,
    US_PER_S,
    DrainStatus,
    GroupState,
    Incarnation,
    Instant,
    NodeId,
    ResourceState,
    StoreId,
)
from model.history.facts import FactKind
from model.values import replace
from node.core.database.context import NodeContext
from node.core.database.database import Database, Group, Member
from node.core.database.records import MISSING_DEVICE
from node.core.database.settings import Settings
from node.core.interface.commands import (
    AssignGroup,
    BeginMove,
    Command,
    NodeDown,
    NodeUp,
    PauseNode,
    Preempt,
    ReportGroup,
    SetDesired,
)
from node.core.interface.effects import RecordFact, SetTimer
from node.core.interface.messages import MoveReport
from node.core.interface.outbox import Outbox
from node.core.leader.groups import GroupPlanner
from node.core.leader.resiliency import Resiliency
from node.core.membership.heartbeats import Heartbeats
from node.core.membership.node_status import NodeStatusTracker
from node.core.migration import handover
from node.core.migration.offline import ending_of
from node.core.migration.precopy import forecast
from sim.world.migration_stream import BYTES_PER_S

from .result import Downtime
from .settling import horizon_us

MIGRATION_US: Final = US_PER_S // 2
"""When the leader learns that a live migration has ended. The copy causes no downtime, so its length is kept apart."""
_INCARNATION: Final = Incarnation(1)


class _KnownStatus(NodeStatusTracker):
    """The status of hosts that are healthy until the leader has detected their loss."""

    def __init__(self) -> None:
        self.lost: set[NodeId] = set()

    def alive(self, node: NodeId) -> tuple[Incarnation, StoreId] | None:
        return None if node in self.lost else (_INCARNATION, StoreId(0))

    def is_alive(self, member: Member) -> bool:
        return member.up and member.id not in self.lost

    def is_leaving(self, node: NodeId) -> bool:
        return False

    def unlinked_networks(self) -> dict[NodeId, tuple[str, ...]]:
        return {}

    def storage_of(self, node: NodeId) -> tuple[bool, Instant]:
        return True, Instant(0)


class _InGivenOrder(Database):
    """A database that offers its groups to the planner in the order of the lab file, not of their names."""

    def __init__(self, cluster: ClusterDefinition) -> None:
        super().__init__(Database.created(cluster).image())
        self._position = {group.name: at for at, group in enumerate(cluster.groups)}

    def needing_attention(self, able: Container[NodeId]) -> list[Group]:
        return sorted(super().needing_attention(able), key=lambda group: self._position[group.name])


def new_database(cluster: ClusterDefinition) -> Database:
    """Return the database of a cluster whose hosts have all joined, and whose groups have yet to start."""
    database = _InGivenOrder(cluster)
    for member in tuple(database.members.values()):
        database.apply(NodeUp(member.id, _INCARNATION, member.store))
    return database


def interrupted_drains(database: Database) -> list[NodeId]:
    """Return the nodes whose drain has failed, and that still have a VM whose live migration did."""
    failed = [member.id for member in database.members.values() if member.up and member.drain is DrainStatus.FAILED]
    return [node for node in failed if any(group.stayed for group in database.owned_by(node))]


@dataclass(slots=True)
class Interruption:
    """The downtime of one group so far, in seconds by phase. `since` is set while it waits for a host."""

    phases: defaultdict[str, float] = field(default_factory=lambda: defaultdict(float))
    since: int | None = None
    saved: bool = False
    restarted: bool = False
    start_failed: bool = False
    assigned_at: int = 0


@dataclass(frozen=True, slots=True)
class Loss:
    """How the cluster learns that a host is lost.

    `measured` returns a simulated downtime of a group up to its start, to use instead of the computed one.
    """

    detection_us: int
    decision_us: int
    measured: Callable[[Group], Downtime | None]


class _QueuedStart(NamedTuple):
    """A group that waits for its turn on its host. The highest priority sorts first, and then the earliest arrival."""

    rank: int
    number: int
    group: Group


class Leader:
    """A leader and its hosts. It changes `database`, and records what happens to each group in `interruptions`.

    `restart_mb` has the memory of the VMs that need more to boot than to run.
    """

    def __init__(self, cluster: ClusterDefinition, database: Database, restart_mb: Mapping[str, int]) -> None:
        self.database, self._restart_mb = database, restart_mb
        self._properties, self._hosts = cluster.properties, {node.id: node for node in cluster.nodes}
        self._status, self._out = _KnownStatus(), Outbox(NO_NODE)
        settings, timing = Settings(cluster.properties), cluster.timing()
        self._timing = timing
        self._horizon_us = horizon_us(cluster.sets)
        beats = Heartbeats(NO_NODE, _INCARNATION, {}, timing, False, self._out)
        context = NodeContext(
            me=NO_NODE,
            incarnation=_INCARNATION,
            timing=timing,
            settings=settings,
            database=lambda: database,
            out=self._out,
        )
        self._resiliency = Resiliency(context, node_status=self._status, beats=beats)
        self.planner = GroupPlanner(
            context, node_status=self._status, definition=cluster, unmonitored=self._resiliency.unmonitored
        )
        self.now = self._changed_at = Instant(0)
        self.planner.start(self.now)
        self.planner.order.observe(Instant(-timing.group_dependency), database)  # what runs has done so for long
        self.interruptions: dict[str, Interruption] = defaultdict(Interruption)
        self.copying_s = 0.0
        """The time that the live migrations would take one after the other."""
        self._losses: dict[NodeId, tuple[Loss, int]] = {}
        self._timers: list[tuple[int, int, Callable[[], object]]] = []
        self._numbers = count()
        self._stalled_until, self._pending_us = 0, timing.pending
        self._starting: Counter[NodeId] = Counter()
        self._queued: dict[NodeId, list[_QueuedStart]] = defaultdict(list)  # heaps
        self._without_disk: set[str] = set()
        self._given_up: set[str] = set()  # the groups that were left Failed; their retries are no progress

    def start_on_owner(self, group: Group) -> None:
        """Start a group where it has run so far, whatever the planner would choose."""
        reason = "it runs there"
        self._commit(AssignGroup(group.name, group.fencing_token, group.owner, reason, (group.owner,), reason, 0, 0))

    def lose(self, hosts: Collection[NodeId], loss: Loss) -> None:
        """Stop some hosts now. The leader notices later."""
        noticed_us = loss.detection_us + loss.decision_us
        self._losses |= dict.fromkeys(hosts, (loss, self.now + noticed_us))
        self._after(noticed_us, partial(self._status.lost.update, hosts))

    def repeat_interrupted_drains(self) -> None:
        """Begin each drain again that has failed because a live migration did."""
        for node in interrupted_drains(self.database):
            self.database.apply(PauseNode(node, True, drain=True))
            self.run()

    def lose_disks(self, names: Collection[str]) -> None:
        """Let some groups fail now, and let each of their starts time out, until the leader gives up on them."""
        for group in (self.database.groups[name] for name in names):
            if group.definition.policy.restarts_forever(self._pending_us // 1000):
                continue  # it keeps its place on its host, and so displaces no other group
            self._without_disk.add(group.name)
            if group.runs:
                self._report(group, GroupState.FAILED, "disk")

    def stall(self, us: int) -> None:
        """Let every disk command wait for up to `us` microseconds from now, as it does after a path has failed."""
        self._stalled_until = max(self._stalled_until, self.now + us)

    def run(self, us: int | None = None) -> None:
        """Advance by `us` microseconds, or until nothing will change within `horizon_us`."""
        end = None if us is None else self.now + us
        self._changed_at = self.now
        while True:
            due = self._plan()
            if due is None or (end is not None and due > end):
                self.now = Instant(self.now if end is None else end)
                return
            self.now = Instant(max(due, self.now))
            while self._timers and self._timers[0][0] <= self.now:
                heapq.heappop(self._timers)[2]()

    def _plan(self) -> int | None:
        """Plan once, as `Planner.plan` does, and return when to plan again."""
        now, database, version = self.now, self.database, self.database.version
        self._out.now = now
        lost = (database.members[node] for node in sorted(self._status.lost))
        down = {
            lost_node.id: NodeDown(lost_node.id, lost_node.incarnation, f"{lost_node.name} is lost")
            for lost_node in lost
            if lost_node.up
        }
        commands = self._resiliency.settle(now, database, down)
        absent = {**down, **self._resiliency.waited_for}
        for group in (group for node in absent for group in database.owned_by(node)):
            if group.runs and not self._resiliency.unmonitored(now, group):
                self._abandon(group)
        commands += [*down.values(), *self.planner.plan(now, database, absent)]
        for command in commands:
            self._commit(command)
        effects = self._out.take()
        for fact in (effect.fact for effect in effects if isinstance(effect, RecordFact)):
            if fact.kind is FactKind.GROUP_FAILED:
                self._give_up(str(fact.get("group")))
        if database.version != version:
            if not all(isinstance(command, AssignGroup) and command.group in self._given_up for command in commands):
                self._changed_at = now
            return now
        wanted = (effect.at for effect in effects if isinstance(effect, SetTimer))
        times: list[int] = [at for at in wanted if now < at <= self._changed_at + self._horizon_us]
        if (left_us := self._resiliency.next_end_us(now, database)) is not None:
            times.append(now + left_us)
        return min([*times, *(timer[0] for timer in self._timers[:1])], default=None)

    def _give_up(self, name: str) -> None:
        self._given_up.add(name)
        if name in self._without_disk:
            self.database.apply(SetDesired(name, False))

    def _abandon(self, group: Group) -> None:
        """Account for a group whose lost host the cluster no longer waits for."""
        record, (loss, noticed_at) = self.interruptions[group.name], self._losses[group.owner]
        if record.since is not None:
            return
        # A group may have been sent to the host after that had failed.
        undetected_us = min(loss.detection_us, max(0, noticed_at - loss.decision_us - record.assigned_at))
        computed = Downtime(
            detection=undetected_us / US_PER_S,
            resiliency=(self.now - noticed_at) / US_PER_S,
            decision=loss.decision_us / US_PER_S,
        )
        for phase, seconds in (loss.measured(group) or computed).phases.items():
            record.phases[phase] += seconds
        record.since = self.now
        record.saved &= group.state is GroupState.PENDING
        if group.name in self._restart_mb and not record.saved:
            definition = replace(
                group.definition, vm=replace(group.definition.vm, memory_mb=self._restart_mb[group.name])
            )
            self.database.put(replace(group, definition=definition))

    def _is_futile(self, command: Command) -> bool:
        """Return True for a start of a group that would fail and restart on its host without end."""
        if not isinstance(command, AssignGroup):
            return False
        group = self.database.groups[command.group]
        return group.lacks_device and group.definition.policy.restarts_forever() and group.owner not in self._losses

    def _commit(self, command: Command) -> None:
        if self._is_futile(command):
            return
        if not self.database.apply(command) or not isinstance(command, AssignGroup | BeginMove | Preempt):
            return
        group = self.database.groups[command.group]
        if isinstance(command, AssignGroup):
            self._start(group)
        elif group.migrates:
            self._migrate(group)
        else:
            self._stop(group)

    # What the hosts do

    def _after(self, us: int, action: Callable[[], object]) -> None:
        heapq.heappush(self._timers, (self.now + us, next(self._numbers), action))

    def _report(self, group: Group, state: GroupState, cause: str = "", reason: str = "") -> bool:
        """Commit the report of a group's owner. Return False if that host is lost or the report is out of date."""
        resources = tuple((resource.name, ResourceState[state.name]) for resource in group.resources)
        report = ReportGroup(group.name, group.fencing_token, state, cause, reason, 0, resources)
        return group.owner not in self._losses and self.database.apply(report)

    def _start(self, group: Group) -> None:
        record, definition = self.interruptions[group.name], group.definition
        if record.since is not None:
            record.phases["decision" if record.start_failed else "waiting"] += (self.now - record.since) / US_PER_S
        record.since, record.assigned_at = None, self.now
        if group.name in self._without_disk:
            # No two starts time out at the same instant, so the leader plans after each.
            self._after(self._pending_us + len(self._timers), partial(self._report, group, GroupState.FAILED, "disk"))
            return
        if problem := hardware.start_problem(definition, self._hosts[group.owner]):
            if self._report(group, GroupState.FAILED, MISSING_DEVICE, problem):
                record.since, record.start_failed = self.now, True
            return
        queued = _QueuedStart(-definition.policy.priority, next(self._numbers), group)
        heapq.heappush(self._queued[group.owner], queued)
        self._start_next(group.owner)

    def _start_next(self, host: NodeId) -> None:
        """Boot the groups that wait on a host, as far as it has places for them."""
        queue = self._queued[host]
        while queue and self._starting[host] < self._properties.concurrent_starts:
            group = heapq.heappop(queue).group
            present = self.database.groups[group.name]
            if present.runs and present.fencing_token == group.fencing_token:
                self._boot(group)

    def _boot(self, group: Group) -> None:
        record, definition = self.interruptions[group.name], group.definition
        queued_us = self.now - record.assigned_at
        us = 0 if group.resumes else saving_us(definition, 1.0) if record.saved else definition.vm.boot_delay_ms * 1000
        stall_us = 0 if group.resumes else max(0, self._stalled_until - self.now)

        def online() -> None:
            if self._report(group, GroupState.ONLINE):
                record.phases["waiting"] += queued_us / US_PER_S
                record.phases["reservation"] += stall_us / US_PER_S
                record.phases["start"] += us / US_PER_S
                record.restarted |= not (group.resumes or record.saved)
                record.saved = False
            self._starting[group.owner] -= 1
            self._start_next(group.owner)

        self._starting[group.owner] += 1
        self._after(stall_us + us, online)

    def _stop(self, group: Group) -> None:
        record = self.interruptions[group.name]
        serves = group.state is GroupState.ONLINE and not group.definition.resources
        us = ending_of(group, 1.0).saving_us if serves else 0

        def offline() -> None:
            if self._report(group, GroupState.OFFLINE):
                record.phases["stop"] += us / US_PER_S
                record.since, record.saved = self.now, record.saved or us > 0

        self._after(us, offline)

    def _migrate(self, group: Group) -> None:
        """Hand a VM over. It pauses while the memory that changed during the last round is copied."""
        copying = forecast(group.definition.vm, BYTES_PER_S, self._properties, self._timing)
        pause_s = copying.pause_us / US_PER_S
        problem = why_no_live_migration(self._properties, self.database.settings)

        def hand_over() -> None:
            if group.owner in self._losses:
                return
            reason = "the target is lost" if group.moving_to in self._losses else problem
            arrived = not reason
            report = MoveReport(
                group.name, group.fencing_token, group.moves, arrived, group.moving_to, _INCARNATION, reason
            )
            able = self._status.eligible_nodes(self.database, set())
            if (command := handover.decide(self.database, able, group.owner, _INCARNATION, report)) is not None:
                if arrived:
                    self.interruptions[group.name].phases["stop"] += pause_s
                self._commit(command)

        self.copying_s += copying.copy_us / US_PER_S + pause_s
        self._after(MIGRATION_US, hand_over)
