"""Runs a simulated lab until it has settled, and leaves out work that cannot change the outcome.

A lab has settled when it is *quiet* and nothing is *pending*:

- It is quiet once it has had time to notice the last fault or change of membership, and no group has changed for a few
  heartbeats.
- A group is pending while it starts, stops or moves, while it runs on an isolated node, or while the leader has
  scheduled another attempt within `horizon_us`. A group whose disk is lost can never return, so its restarts are not
  awaited unless they can affect another group.

Three kinds of work are left out:

- Clients write only to VMs on an *exposed* host, which has a storage fault or is isolated. Any other write succeeds.
- Only exposed hosts run LooksAlive checks. Any other check finds the reservation unchanged.
- If the lab is quiet and waits for nothing but the end of a resiliency period, the rest of that period is skipped.
  `unskipped` adds the skipped time back.

Invariant: `FastPace` reaches the outcome that `Pace` reaches by simulating everything.

Example: a host dies, and its VMs have a resiliency period of 240 s. The lab runs until the leader has isolated the host
and all is quiet, skips to one heartbeat before the period ends, and then runs until the VMs have started elsewhere.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from model.cluster.hardware import start_problem
from model.cluster.policy import GroupSet
from model.cluster.properties import Timing
from model.cluster.vocabulary import NO_NODE, US_PER_S, GroupState
from model.history.facts import Fact, FactKind
from node.core.database.records import Group
from node.core.leader.waits import SOON
from node.core.leader.waits import TIMER as PLAN_TIMER
from node.core.owner.groups import ALIVE_TIMER
from node.core.placement.placement import Candidates
from node.core.status import shown_state
from sim.scenario.cluster import OneCluster, TwoClusters
from sim.world.machine import Machine

from .cluster_probe import ClusterProbe, doomed_addresses

STEP_US: Final = US_PER_S // 2
_MINUTE_US: Final = 60 * US_PER_S
_SHORTEST_HORIZON_US: Final = 15 * _MINUTE_US
LIMIT_US: Final = 24 * 3600 * US_PER_S
"""The longest simulation. Only the drain of a very large host comes near it."""
QUIET_DELAYS: Final = 3
"""The number of heartbeat intervals for which no group may change. The leader plans at least once per interval."""

_MEMBERSHIP: Final = frozenset(
    {
        FactKind.SERVICE_STARTED,
        FactKind.QUORUM_LOST,
        FactKind.LEADER_ELECTED,
        FactKind.LEADER_RESIGNED,
        FactKind.PATH_DOWN,
    }
)
"""Facts whose consequences may take as long to appear as those of a fault."""
_PROGRESS: Final = frozenset(
    {
        FactKind.NODE_UNREACHABLE,
        FactKind.NODE_UP,
        FactKind.NODE_DOWN,
        FactKind.NODE_ISOLATED,
        FactKind.NODE_RETURNED,
        FactKind.VOTES_CHANGED,
        FactKind.GROUP_ASSIGNED,
        FactKind.GROUP_MOVING,
        FactKind.GROUP_PREEMPTED,
        FactKind.GROUP_REPORTED,
        FactKind.VM_STOPPED,
        FactKind.MIGRATION_ENDED,
    }
)
"""Facts whose consequences either appear within QUIET_DELAYS or leave a group pending."""


def horizon_us(sets: Iterable[GroupSet]) -> int:
    """Return the time within which the cluster must try to start a VM, or the VM counts as down.

    It outlasts every startup delay of the group `sets`, because a VM that waits for one does start.
    """
    longest_delay_us = 1000 * max((one.startup_delay_ms for one in sets if one.trigger_delay), default=0)
    return max(_SHORTEST_HORIZON_US, longest_delay_us + _MINUTE_US)


class Unsettled(RuntimeError):
    """The lab was still changing after LIMIT_US."""


class SlowMigration(Unsettled):
    """A live migration was still running after LIMIT_US."""


class Pace:
    """Advances a lab in the plain way: every event is simulated, and `settle` runs for a fixed time."""

    def __init__(self, lab: OneCluster | TwoClusters, settle_us: int = 0) -> None:
        self._lab = lab
        self._settle_us = settle_us

    def disturbed(self, *, noticed: bool = False) -> None:
        """Note that a fault was injected. `noticed` means that it was a request, which the cluster need not detect."""

    def run_for(self, us: int) -> None:
        """Advance by `us` microseconds."""
        self._lab.run_until(self._lab.now + us)

    def settle(self) -> None:
        """Advance until nothing changes any more."""
        self.run_for(self._settle_us)

    def unskipped(self, at: int) -> int:
        """Convert a time of the simulation to the time at which it would have happened without skipping."""
        return at


class FastPace(Pace):
    """Advances a lab whose clients do not write by themselves, as the module describes."""

    def __init__(self, lab: OneCluster | TwoClusters, probes: Sequence[ClusterProbe]) -> None:
        super().__init__(lab)
        self._probes = probes
        self._delay_us = 0
        self._notice_us = 0
        for probe in probes:
            for machine in probe.world.machines.values():
                self._delay_us = max(self._delay_us, machine.timing.delay)
                self._notice_us = max(self._notice_us, _time_to_notice_us(machine.timing))
        self._quiet_at = self._notice_us
        self._horizon_us = max(horizon_us(probe.world.definition.sets) for probe in probes)
        self._horizon_from = self._quiet_at
        self._facts_read = [0] * len(probes)
        self._skips: list[tuple[int, int]] = []
        self._given_up: set[str] = set()  # VMs left Failed for a missing device; their retries change nothing

    def disturbed(self, *, noticed: bool = False) -> None:
        self._given_up.clear()
        self._not_quiet_before(self._lab.now + (QUIET_DELAYS * self._delay_us if noticed else self._notice_us))
        for probe in self._probes:
            for machine in probe.running():
                self._write_if_exposed(probe, machine)

    def run_for(self, us: int) -> None:
        end = self._lab.now + us
        while self._lab.now < end:
            self._step(min(end, self._lab.now + STEP_US))

    def settle(self) -> None:
        """Advance until the lab has settled. Raises Unsettled."""
        end = self._lab.now + LIMIT_US
        while self._lab.now < end:
            self.run_for(max(STEP_US, self._quiet_at - self._lab.now))
            if self._lab.now < self._quiet_at or self._awaits_groups():
                continue
            waits: list[int] = []
            for probe in self._probes:
                waits += _resiliency_waits(probe)
            if not waits:
                return
            self._skip(min(waits) - self._delay_us)
        limit = f"{LIMIT_US // US_PER_S // 3600} simulated hours"
        if self._migrates():
            raise SlowMigration(f"a live migration was still running after {limit}")
        raise Unsettled(f"the cluster was still changing after {limit}")

    def unskipped(self, at: int) -> int:
        return at + sum(us for when, us in self._skips if when < at)

    def _awaits_groups(self) -> bool:
        """Return True if a group is pending. After the horizon without a change, only a migration is awaited."""
        if self._lab.now - self._horizon_from < self._horizon_us:
            return any(_pending(probe, self._given_up) for probe in self._probes)
        return self._migrates()

    def _migrates(self) -> bool:
        return any(machine.migrations.streams for machine in self._running_machines())

    def _running_machines(self) -> Iterator[Machine]:
        for probe in self._probes:
            yield from probe.running()

    def _skip(self, us: int) -> None:
        if us > 0:
            self._skips.append((self._lab.now, us))
            for machine in self._running_machines():
                machine.core.resiliency.skip(us)
                machine.core.isolation.skip(us)
        self._not_quiet_before(self._lab.now + QUIET_DELAYS * self._delay_us)

    def _step(self, until: int) -> None:
        for probe in self._probes:
            for machine in probe.running():
                due = machine.timer_due(ALIVE_TIMER)
                if due is not None and due <= until and not self._write_if_exposed(probe, machine):
                    machine.postpone(ALIVE_TIMER, machine.timing.looks_alive)
        self._lab.run_until(until)
        for index, probe in enumerate(self._probes):
            facts = probe.world.facts
            for fact in facts[self._facts_read[index] :]:
                self._note(probe, fact)
            self._facts_read[index] = len(facts)

    def _note(self, probe: ClusterProbe, fact: Fact) -> None:
        """Allow time for the consequences of a fact."""
        if fact.kind in _MEMBERSHIP:
            # The horizon stays, because a handover of the lead that cannot succeed is tried again forever.
            self._quiet_at = max(self._quiet_at, fact.at + self._notice_us)
        elif fact.kind is FactKind.GROUP_FAILED:
            database = probe.world.machines[fact.node].core.replica.database
            failed = database.groups[str(fact.get("group"))]
            if failed.lacks_device:
                self._given_up.add(failed.name)
        elif fact.kind in _PROGRESS and fact.get("group") not in self._given_up:
            group = probe.groups.get(str(fact.get("group")))
            if group is not None and _restarts_in_vain(probe, fact, group.name):
                self._given_up.add(group.name)
            elif group is None or not probe.lost_disk(group):
                self._not_quiet_before(fact.at + QUIET_DELAYS * self._delay_us)

    def _not_quiet_before(self, at: int) -> None:
        self._quiet_at = max(self._quiet_at, at)
        self._horizon_from = max(self._horizon_from, at)

    @staticmethod
    def _write_if_exposed(probe: ClusterProbe, machine: Machine) -> bool:
        """Send a write to each VM on a machine whose writes may fail. Return True if there is such a VM or role."""
        direct = [link for link in machine.links.values() if not link.redirected]
        unnoticed = any(link.session is not None and not link.works for link in direct)
        exposed = unnoticed or not any(link.works for link in direct) or machine.core.isolation.since is not None
        masked = probe.world.array.masked
        if not exposed and not masked:
            return False
        names = [
            run.group for run in machine.core.groups.runs.values() if exposed or not masked.isdisjoint(run.disk_luns)
        ]
        for name in names:
            probe.world.clients.write(name)
        return bool(names)


def _time_to_notice_us(timing: Timing) -> int:
    """Return how long a node may take to notice any fault and to arbitrate, with a margin of four heartbeats."""
    lost_host_us = timing.detection + timing.regroup
    lost_disk_us = timing.link_down + timing.looks_alive
    return max(lost_host_us, lost_disk_us, timing.path_grace) + timing.longest_arbitration + 4 * timing.delay


def _resiliency_waits(probe: ClusterProbe) -> list[int]:
    """Return the time left in the resiliency periods that end next on the leader and on each isolated node."""
    waits = [machine.core.isolation.next_end_us(machine.clock()) for machine in probe.running()]
    leader = probe.leader()
    if leader is not None and not _has_uncommitted(leader):  # such a leader cannot even isolate a node
        waits.append(leader.core.resiliency.next_end_us(leader.clock(), leader.core.replica.database))
    return [us for us in waits if us is not None]


def _has_uncommitted(leader: Machine) -> bool:
    return leader.core.replica.applied < leader.core.state.log.last_index


def _restarts_in_vain(probe: ClusterProbe, fact: Fact, name: str) -> bool:
    """Return True if a group is on a host that cannot start it, and its policy keeps it there."""
    if not probe.groups[name].policy.restarts_forever():
        return False
    group = probe.world.machines[fact.node].core.replica.database.groups.get(name)
    hosts = {node.id: node for node in probe.world.definition.nodes}
    return group is not None and group.owner in hosts and bool(start_problem(group.definition, hosts[group.owner]))


def _pending(probe: ClusterProbe, given_up: set[str]) -> bool:
    """Return True if something other than the end of a resiliency period will still change a group."""
    leader = probe.leader()
    for machine in probe.running():
        follows = leader is not None and machine.core.state.leader == leader.node
        if machine.core.groups.runs and not follows and machine.core.isolation.since is None:
            return True  # the node has yet to find a leader or to lose quorum
    if leader is None:
        return False
    if _has_uncommitted(leader):
        return True

    core = leader.core
    watched = []
    unsteady = []
    any_changing = False
    for group in core.replica.database.groups.values():
        if core.resiliency.unmonitored(leader.clock(), group) or group.name in given_up:
            continue
        watched.append(group)
        if _changing(group, probe):
            any_changing = True
            unsteady.append(group)
        elif group.desired and not group.runs:
            unsteady.append(group)
    viable = [group for group in unsteady if not probe.lost_disk(group.definition)]
    if not viable and not _may_displace(unsteady, watched, core.group_planner.candidates(), probe):
        return False
    return any_changing or _tries_again_soon(leader, viable, probe)


def _tries_again_soon(leader: Machine, groups: Sequence[Group], probe: ClusterProbe) -> bool:
    """Return True if the leader will plan again, or retry one of `groups`, within the horizon."""
    within_us = horizon_us(probe.world.definition.sets)
    plan_at = leader.timer_due(PLAN_TIMER)
    if plan_at is not None and plan_at <= probe.world.now + within_us:
        return True
    now = leader.clock()
    planned_at = max(SOON, now - QUIET_DELAYS * leader.timing.delay)  # a wait can end between two plans
    for group in groups:
        if waiting := leader.core.group_planner.waits.of(group):
            retry_at = waiting[1]
            if retry_at is not None and planned_at < retry_at <= now + within_us:
                return True
    return False


def _changing(group: Group, probe: ClusterProbe) -> bool:
    """Return True if a group moves, stops or starts, or is about to lose an IP address.

    A start on a node that has no path at all waits forever.
    """
    if group.moving_to != NO_NODE or (group.runs and group.leaves):
        return True
    if group.state is GroupState.ONLINE and doomed_addresses(group, probe.world.machines[group.owner]):
        return True
    if shown_state(group) is not GroupState.PENDING:
        return False
    return any(link.session is not None for link in probe.world.machines[group.owner].links.values())


def _may_displace(lost: Sequence[Group], groups: Sequence[Group], nodes: Candidates, probe: ClusterProbe) -> bool:
    """Return True if the attempts to restart the `lost` groups could move or preempt a group that still runs."""
    if not lost:
        return False
    running = {group.name: group for group in groups if group.runs and not probe.lost_disk(group.definition)}
    for group in lost:
        for bond in nodes.bonds.get(group.name, ()):
            if not bond.soft and not running.keys().isdisjoint(bond.others):
                return True
    highest = max(group.definition.policy.priority for group in lost)
    return bool(nodes.room) and any(group.definition.policy.priority < highest for group in running.values())
