"""Computes what hvcluster's leader does after a failure, and how long each VM is down, without the full simulation.

The lab starts once: the real planner places the VMs in a real database, but no node sends a message. A case is a list
of stages. For each stage, `membership` says which hosts remain, and the leader moves the VMs of the others. A case
works on its own copy of the database, so cases cannot affect each other.

For example, "host A, then host B" has two stages. A VM that goes from A to B in the first stage fails over again in the
second. A case that this model does not cover raises NeedsSimulation.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from model import operations as op
from model.cluster import hardware
from model.cluster.definition import NodeDefinition, Role
from model.cluster.policy import Priority
from model.cluster.vocabulary import NO_NODE, US_PER_S, GroupState, NodeId
from model.lab.lab import Lab
from model.scenario.actions import Action, Submit
from model.scenario.faults import KillProcess
from model.values import replace
from node.core.database.database import Database
from node.core.interface.commands import PauseNode, ReportGroup, SetDesired
from node.core.placement.coordinators import coordinators

from .cases import Catalogue
from .conditions import FaultStage, drained_by
from .damage import ClusterDamage, NeedsSimulation
from .host_loss_times import HostLossTimes
from .leader import Leader, new_database
from .membership import Memberships, StageMembership
from .orders.bound import may_preempt_while_failing
from .orders.placement import HostLoss, placement_of, restart_mb_of
from .reasons import why_unplaced
from .result import CaseOutcome, Condition, DownReason, Downtime, FailureCase, VmFate, VmResult, WhyDown
from .start_state import StartState, given_up_groups
from .trial import at_windows_timings
from .verdicts import ConditionRun

MAX_FOLLOWED: Final = 20_000
"""Bounds the work of following the failovers of VMs that have lost a disk: those VMs, times hosts, times all VMs."""
MAY_PREEMPT: Final = (
    "VMs that have lost a disk fail over until the cluster gives up, and may preempt VMs of lower priority meanwhile. "
    "Those VMs may be down for longer than is shown."
)


def _may_stay_down(vm: Role, hosts: Iterable[NodeDefinition]) -> bool:
    """Return True if a failover may leave a VM down although there is room for it."""
    if not vm.clustered or vm.policy.priority is Priority.NO_AUTO_START:
        return True
    return hardware.has_host_needs(vm) and any(hardware.start_problem(vm, host) for host in hosts)


def _assign_coordinators(database: Database, hosts: Iterable[NodeId]) -> None:
    for command in coordinators(database, hosts, balances=False):
        database.apply(command)


def _groups_by_lun(groups: Iterable[Role]) -> dict[int, list[str]]:
    """Return the names of the groups that have a disk on each LUN."""
    names: dict[int, list[str]] = defaultdict(list)
    for group in groups:
        for lun in group.luns:
            names[lun].append(group.name)
    return names


def _brings_online(action: Action) -> bool:
    return isinstance(action, Submit) and isinstance(action.operation, op.Online)


def _is_kill(action: Action) -> bool:
    return isinstance(action, KillProcess)


@dataclass(slots=True)
class _CaseState:
    """What the stages of one case have done so far.

    Attributes:
        leader: None as long as no group has had to move.
        stalls_s: How long the I/O of each running VM has waited.
        loss_in_progress: True if the next stage begins before the cluster has settled from the last of `losses`.
        notes: Sentences that say what the outcome leaves out.
    """

    damage: ClusterDamage
    members: frozenset[NodeId]
    leader: Leader | None = None
    losses: list[HostLoss] = field(default_factory=list)
    stalls_s: defaultdict[str, float] = field(default_factory=lambda: defaultdict(float))
    last_loss_at: int = 0
    loss_in_progress: bool = False
    notes: tuple[str, ...] = ()

    @property
    def drained(self) -> frozenset[NodeId]:
        return frozenset[NodeId]().union(*(loss.drained for loss in self.losses))

    @property
    def busy_s(self) -> float:
        """The time for which VMs have moved since the last loss."""
        if self.leader is None:
            return 0.0
        return (self.leader.now - self.last_loss_at) / US_PER_S + self.leader.copying_s


class Failovers:
    """A lab that has started, from which any number of cases can be computed.

    The VMs in `last` start after all others, so that they do not take their memory.
    Raises NeedsSimulation if `start` has a fault that only the full simulation covers, and NoQuorum.
    """

    def __init__(self, lab: Lab, start: StartState | None, last: Collection[str] = ()) -> None:
        lab = at_windows_timings(lab)
        self._cluster = lab.definition("")
        self._timing = self._cluster.timing()
        self._ids = {node.name: node.id for node in lab.nodes}
        self._names = {node.id: node.name for node in lab.nodes}
        self._position = {group.name: at for at, group in enumerate(self._cluster.groups)}
        self._restart_mb = restart_mb_of(lab)
        self._on_lun = _groups_by_lun(self._cluster.groups)
        database = self._database = new_database(self._cluster)
        self._memberships = Memberships(lab, start, database.first_configuration())
        self._first = self._memberships.first

        damage = self._memberships.damage_at_start()
        leader = Leader(self._cluster, database, self._restart_mb)
        stopped = self._start(leader, start or StartState((), ""), damage, last)
        unserved = self._unserved(self._first, damage)
        _assign_coordinators(database, leader.planner.candidates().groups)
        nodes = leader.planner.candidates()
        self.coordinators = {volume.name: volume.coordinator for volume in database.volumes.values()}
        """The host that is taken to coordinate each volume before any case."""
        self.placement = placement_of(self._cluster, database, nodes, self._restart_mb)
        self.balancing = tuple(leader.planner.balance(database, nodes))
        """The moves that the load balancer makes from that placement, if it is on."""
        self.failbacks = leader.planner.future_failbacks(database)
        self.site_moves = leader.planner.storage_affinity.future_moves(database, leader.planner.candidates())

        self._sources: dict[str, NodeId] = {}  # the host of each group that serves before any case
        self._special: set[NodeId] = set()  # the hosts whose VMs need more than free memory elsewhere
        for group in database.groups.values():
            if not group.runs:
                continue
            if group.name not in unserved:
                self._sources[group.name] = group.owner
            if _may_stay_down(group.definition, self._cluster.nodes):
                self._special.add(group.owner)
        self._serving = tuple(sorted(self._sources))

        already_down = []
        for name in self._position:
            group = database.groups[name]
            should_serve = group.desired or name in stopped
            if should_serve and name not in self._sources:
                why = unserved.get(name) or why_unplaced(group, nodes, NO_NODE, leader.planner)
                already_down.append(VmResult(name, VmFate.DOWN, "", "", None, *why))
        self.already_down = (*given_up_groups(start), *already_down)

    def _start(self, leader: Leader, start: StartState, damage: ClusterDamage, last: Collection[str]) -> set[str]:
        """Bring the cluster into its first state, and return the groups that were stopped because they have no disk."""
        self._request(leader, (*start.requests, *(Submit(op.Offline(name, "group")) for name in last)))
        for name in sorted(start.running):
            leader.start_on_owner(leader.database.groups[name])
        leader.run()
        for name, host in start.booted_on:
            if name in leader.database.groups and host in self._ids:
                leader.database.put(replace(leader.database.groups[name], booted_on=self._ids[host]))
        # Groups that were started after a failure get only the memory that the failovers leave.
        late = [action for action in start.faults if _brings_online(action)]
        self._request(leader, [action for action in start.faults if not _brings_online(action)])
        joined = {member.id for member in leader.database.members.values() if member.up}
        if failed := joined - self._first.members:
            leader.lose(failed, HostLossTimes(self._cluster, leader.database, failed, self._first).loss())
        stopped = self._stop_without_disk(leader, damage)
        leader.run()
        self._request(leader, (*late, *(Submit(op.Online(name, "group")) for name in last)))
        stopped |= self._stop_without_disk(leader, damage)
        leader.run()
        return stopped

    def runs(self, catalogue: Catalogue, case: FailureCase, stages: Sequence[FaultStage]) -> list[ConditionRun]:
        """Return a run for each condition that may matter. Raises NeedsSimulation."""
        conditions = self._memberships.of(catalogue, case, stages)
        return [self._run(condition, stages, memberships) for condition, memberships in conditions.items()]

    def only_loses_hosts(self, stages: Sequence[FaultStage]) -> list[HostLoss] | None:
        """Return the loss if a case only fails hosts, leaves a clear majority, and merely needs room for their VMs."""
        faults = stages[0].faults
        if len(stages) > 1 or not all(_is_kill(fault) for fault in faults):
            return None
        damage = self._memberships.damage_at_start()
        damage.add(faults)
        membership = self._memberships.majority(damage)
        if membership is None or damage.array_killed:
            return None
        failed = self._first.members - membership.members
        return [HostLoss(failed)] if failed.isdisjoint(self._special) else None

    def _run(
        self, condition: Condition, stages: Sequence[FaultStage], memberships: Sequence[StageMembership]
    ) -> ConditionRun:
        state = _CaseState(self._memberships.damage_at_start(), self._first.members)
        for stage, membership in zip(stages, memberships, strict=True):
            self._apply(state, stage, membership)
        last = memberships[-1]
        vms = tuple(self._results(state, self._unserved(last, state.damage)))
        down = {vm.name for vm in vms if vm.fate is VmFate.DOWN}
        serving = tuple(name for name in self._serving if name not in down) if down else self._serving
        settled_s = max(state.busy_s, last.settled_s, self._timing.detection / US_PER_S, *state.stalls_s.values())
        outcome = CaseOutcome(bool(last.leader), vms, condition, settled_s, serving, last.leader)
        return ConditionRun(outcome, self.placement, state.losses, state.notes)

    def _apply(self, state: _CaseState, stage: FaultStage, membership: StageMembership) -> None:
        """Inject the faults of one stage, which leave `membership`, and let the leader react."""
        damage = state.damage
        paths_before = {host: damage.paths_of(self._names[host]) for host in state.members}
        masked_before = set(damage.masked_luns)
        damage.add(stage.faults)
        drained = frozenset(self._ids[name] for name in drained_by(stage.faults))
        loss = HostLoss(failed=state.members - membership.members, drained=drained)
        state.members = membership.members
        if not membership.leader or not self._has_storage(membership, damage):
            return
        if loss.hosts:
            self._lose_hosts(state, stage, loss, membership)
        elif failing := self._preempting(state.leader, damage.masked_luns - masked_before):
            state.notes = (MAY_PREEMPT,)
            if len(failing) * len(state.members) * len(self._position) <= MAX_FOLLOWED:
                self._leader_of(state).lose_disks(failing)
        stall_us = self._stall(state.stalls_s, state.leader, paths_before, damage, state.members)
        if state.leader is not None:
            state.leader.stall(stall_us)
            state.leader.run(None if stage.wait_s is None else int(stage.wait_s * US_PER_S))
            if stage.wait_s is None:
                state.leader.repeat_interrupted_drains()
        state.loss_in_progress = bool(loss.hosts) and stage.wait_s is not None

    def _leader_of(self, state: _CaseState) -> Leader:
        """Return the leader of a case. It is created only on demand, because it needs a copy of the database."""
        if state.leader is None:
            state.leader = Leader(self._cluster, Database(self._database.image()), self._restart_mb)
        return state.leader

    # Faults

    def _request(self, leader: Leader, actions: Iterable[Action]) -> None:
        for action in actions:
            if not isinstance(action, Submit):
                continue
            operation = action.operation
            if isinstance(operation, op.Pause):
                leader.database.apply(PauseNode(self._ids[operation.name], True, operation.drain))
            elif isinstance(operation, op.Online | op.Offline):
                leader.database.apply(SetDesired(operation.name, isinstance(operation, op.Online)))

    def _lose_hosts(self, state: _CaseState, stage: FaultStage, loss: HostLoss, membership: StageMembership) -> None:
        leader = self._leader_of(state)
        state.last_loss_at = leader.now
        self._stop_without_disk(leader, state.damage)
        self._request(leader, stage.faults)
        if loss.failed:
            times = HostLossTimes(self._cluster, leader.database, loss.failed, membership)
            leader.lose(loss.failed, times.loss())
            for name, seconds in self._volume_pauses(leader.database, times, membership).items():
                state.stalls_s[name] += seconds
        if state.loss_in_progress:
            state.losses[-1] = state.losses[-1].together_with(loss)
        else:
            state.losses.append(loss)
        _assign_coordinators(leader.database, membership.members - state.drained)

    def _volume_pauses(self, database: Database, times: HostLossTimes, membership: StageMembership) -> dict[str, float]:
        """Return the seconds for which each VM on a remaining host waits for new coordinators of its volumes."""
        pauses_s: dict[str, float] = {}
        for lun in times.paused_luns():
            for name in self._on_lun[lun]:
                group = database.groups[name]
                if group.runs and group.owner in membership.members:
                    pauses_s[name] = max(pauses_s.get(name, 0.0), times.pause_s(lun, group.owner))
        return pauses_s

    def _has_storage(self, membership: StageMembership, damage: ClusterDamage) -> bool:
        """Return whether the members reach the array. Raises NeedsSimulation if only some do."""
        found = {bool(damage.paths_of(self._names[host])) for host in membership.members}
        if len(found) > 1:
            raise NeedsSimulation
        return found.pop()

    def _stop_without_disk(self, leader: Leader, damage: ClusterDamage) -> set[str]:
        """Stop the groups that have lost a disk, since no restart can succeed, and return their names."""
        groups = [leader.database.groups[name] for name in self._names_on(damage.masked_luns)]
        for group in groups:
            leader.database.apply(SetDesired(group.name, False))
            leader.database.apply(ReportGroup(group.name, group.fencing_token, GroupState.OFFLINE, "disk", ""))
        return {group.name for group in groups if group.desired}

    def _preempting(self, leader: Leader | None, luns: Collection[int]) -> list[str]:
        """Return the groups that have a disk on `luns`, if their failovers may preempt other groups."""
        names = list(dict.fromkeys(self._names_on(luns)))
        database = self._database
        placement = self.placement
        if names and leader is not None:
            database = leader.database
            placement = placement_of(self._cluster, database, leader.planner.candidates(), self._restart_mb)
        running = [database.groups[name].definition for name in names if database.groups[name].runs]
        return names if may_preempt_while_failing(placement, running) else []

    def _stall(
        self,
        stalls: dict[str, float],
        leader: Leader | None,
        before: Mapping[NodeId, list[str]],
        damage: ClusterDamage,
        members: Iterable[NodeId],
    ) -> int:
        """Add the time for which each VM's I/O waits on paths that have just failed, and return the longest."""
        database = self._database_of(leader)
        longest_us = 0
        for host in members:
            # A host tries its paths in order, and waits for a timeout on each one that has failed.
            first_working = damage.paths_of(self._names[host])[0]
            failed_paths = before[host].index(first_working)
            if not failed_paths:
                continue
            stall_us = failed_paths * self._timing.link_down
            longest_us = max(longest_us, stall_us)
            for group in database.owned_by(host):
                if group.runs and not group.definition.resources:
                    stalls[group.name] += stall_us / US_PER_S
        return longest_us

    def _names_on(self, luns: Iterable[int]) -> Iterator[str]:
        for lun in luns:
            yield from self._on_lun[lun]

    def _database_of(self, leader: Leader | None) -> Database:
        return self._database if leader is None else leader.database

    # Results

    def _unserved(self, membership: StageMembership, damage: ClusterDamage) -> dict[str, WhyDown]:
        """Return the groups that no placement can help, with the reason."""
        if not membership.leader:
            return dict.fromkeys(self._position, WhyDown(DownReason.QUORUM, f"{self._cluster.name} has no quorum"))
        luns = damage.masked_luns if self._has_storage(membership, damage) else self._on_lun.keys()
        networks = {frozenset(damage.cut_networks.get(self._names[host], ())) for host in membership.members}
        if len(networks) > 1:
            raise NeedsSimulation
        cut_networks = networks.pop()

        # A later reason replaces an earlier one: the network does not matter to a VM that has no disk.
        found: dict[str, WhyDown] = {}
        for group in self._cluster.groups:
            if not group.vm.adapter_connected:
                found[group.name] = WhyDown(DownReason.NETWORK, "its network adapter is disconnected")
            elif (link := self._cluster.link_of(group.vm.network)) in cut_networks and not group.resources:
                found[group.name] = WhyDown(DownReason.NETWORK, f"network {link!r} is down")
        for volume in self._cluster.volumes:
            if volume.name in damage.full_volumes:
                detail = f"it is Paused-Critical because {volume.name} is full; a failover does not help"
                found |= dict.fromkeys(self._on_lun[volume.lun], WhyDown(DownReason.SPACE, detail))
        for lun in luns:
            found |= dict.fromkeys(
                self._on_lun[lun], WhyDown(DownReason.STORAGE, f"no possible owner can reach LUN {lun}")
            )
        return found

    def _results(self, state: _CaseState, unserved: Mapping[str, WhyDown]) -> Iterator[VmResult]:
        """Yield the result of each affected group that served before, in the order of the lab file."""
        leader = state.leader
        drained = state.drained
        records = {} if leader is None else leader.interruptions
        database = self._database_of(leader)
        nodes = None if leader is None else leader.planner.candidates()
        affected = {*unserved, *state.stalls_s, *records}
        for host in drained:
            affected.update(group.name for group in database.owned_by(host))
        for name in sorted(affected & self._sources.keys(), key=self._position.__getitem__):
            source = self._names[self._sources[name]]
            group = database.groups[name]
            if name in unserved:
                yield VmResult(name, VmFate.DOWN, source, "", None, *unserved[name])
            elif leader is not None and nodes is not None and (not group.runs or group.owner in drained):
                host = group.owner if group.runs else NO_NODE
                fate = VmFate.STRANDED if group.runs else VmFate.DOWN
                why = why_unplaced(group, nodes, host, leader.planner)
                yield VmResult(name, fate, source, self._names.get(host, ""), None, *why)
            elif (record := records.get(name)) is None:
                yield VmResult(name, VmFate.STALLED, source, source, Downtime(storage=state.stalls_s[name]))
            else:
                fate = VmFate.RESTARTED if record.restarted else VmFate.MIGRATED
                downtime = Downtime(**record.phases)
                downtime = replace(downtime, storage=downtime.storage + state.stalls_s.get(name, 0.0))
                yield VmResult(name, fate, source, self._names[group.owner], downtime)
