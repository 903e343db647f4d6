"""Injects a scenario's faults into the simulated cluster (and its guest cluster, if any) and observes the result.

`model.scenario` decides whether an observation meets an expectation.
"""

from collections.abc import Callable

from model.cluster.definition import ClusterDefinition, initiator_name
from model.cluster.vocabulary import US_PER_S
from model.errors import Failure
from model.history.facts import Fact
from model.history.recorded import as_recorded
from model.lab.lab import Lab as LabFile
from model.scenario.actions import Action, Submit
from model.scenario.faults import BreakVm, Fault, KillProcess, PartitionNodes, ProcessFault
from model.scenario.nested import merge_observations, shared_with, targets_nested
from model.scenario.replies import PollReply
from model.scenario.scenario import (
    OBSERVED_FACTS,
    Expectation,
    Observation,
    observation_of,
    with_clients,
    with_events,
)
from model.scenario.targets import TargetKind
from model.status import health
from model.status.cluster_view import ClusterView
from model.values import replace
from node.core.status import view_of
from sim.checkers.health import HealthChecker
from sim.checkers.lab import CheckedWorld, PartitionChecker
from sim.checkers.lab_state import checked_state, cluster_view, lab_state
from sim.checkers.liveness import JoinChecker, MajorityChecker, WitnessReleaseChecker
from sim.faults.injector import FaultInjector, NoSuchTarget
from sim.nested.world import NestedLab

HEALTHY_WITHIN_S = 60


class SimulatedCluster:
    """One cluster and its fault injector. `run_until` advances the whole lab, if that has a second cluster."""

    def __init__(self, world: CheckedWorld, run_until: Callable[[int], None] | None = None) -> None:
        self.world = world
        self.injector = FaultInjector(world)
        self._run_until = run_until or world.run_until

    def problems(self) -> list[str]:
        """Return the reasons why this cluster is not healthy. Clients are checked only if the nodes report none."""
        found = health.reported_problems(lab_state(self.world, {}))
        if not found:
            found = health.reported_problems(checked_state(self.world, self._run_until))
        return [problem.text for problem in found]

    def observe(self, expect: Expectation | None = None) -> Observation:
        """Observe the cluster. Check clients, which takes virtual time, only if `expect` requires it."""
        world = self.world
        facts = world.facts if expect is not None and expect.logged else ()
        readable = (fact for fact in facts if not fact.hidden and world.machines[fact.node].alive)
        events = ((fact.at, fact.event_id) for fact in readable)
        seen = with_events(self._observe_nodes(expect), world.now, events)
        if expect is None:
            return seen
        if expect.served or expect.unserved:
            # One check decides both conditions, as in a running lab. A second would queue behind the next write.
            state = checked_state(self.world, self._run_until)
            problems = tuple(found.text for found in health.reported_problems(state))
            return replace(with_clients(seen, state), problems=problems)
        return replace(seen, problems=tuple(self.problems())) if expect.healthy else seen

    def _observe_nodes(self, expect: Expectation | None) -> Observation:
        """Ask other nodes than the leader only if it has no answer, or `expect` requires it."""
        leader, world = self.injector.leader(), self.world
        running: dict[str, list[str]] = {}
        for machine in world.machines.values():
            for name, sim in machine.vms.items():
                if sim.core.state.name in ("ONLINE", "STOPPING") and not machine.frozen:
                    running.setdefault(name, []).append(machine.name)
            for name in sorted(machine.monitor.groups()) if not machine.frozen else ():
                running.setdefault(name, []).append(machine.name)
        names = {initiator_name(m.name): m.name for m in world.machines.values()}
        seen = {names[name]: at_us for name, at_us in world.checker.refused_at_us.items() if name in names}
        where = {name: tuple(nodes) for name, nodes in running.items()}
        cluster = ClusterView(world.definition, {leader.node: view_of(leader.core, leader.clock())} if leader else {})
        needs_all = expect is not None and (expect.migration or expect.storage_migration or expect.witness)
        if needs_all or not cluster.quorum:  # as in a running lab, the followers answer until they miss their leader
            cluster = cluster_view(world)
        facts = world.facts if expect is not None and expect.migration else ()
        recorded = (as_recorded(fact, 0, fact.at) for fact in facts if fact.kind in OBSERVED_FACTS)
        return replace(observation_of(cluster, recorded), running=where, refused_at_us=seen)


class OneCluster:
    """A lab without a guest cluster. `hosts` has its world and its fault injector."""

    healthy_within_s = HEALTHY_WITHIN_S

    def __init__(self, definition: ClusterDefinition, seed: int, every_us: int) -> None:
        self.hosts = SimulatedCluster(CheckedWorld(definition, seed, append_every_us=every_us))
        self.clusters = [self.hosts]

    def start(self) -> None:
        """Start the lab and its liveness checkers."""
        self.hosts.world.start()
        PartitionChecker(self.hosts.world)
        JoinChecker(self.hosts.world)
        WitnessReleaseChecker(self.hosts.world)
        MajorityChecker(self.hosts.world)
        HealthChecker(self.hosts.world)

    @property
    def now(self) -> int:
        """Microseconds since the lab started."""
        return self.hosts.world.now

    def run_until(self, when: int) -> None:
        self.hosts.world.run_until(when)

    def problems(self) -> list[str]:
        """Return the lab's health problems. If there are none, return any problems found by the liveness checker."""
        return self.hosts.problems() or self.liveness_problems()

    def liveness_problems(self) -> list[str]:
        return self.hosts.world.checker.problems()

    def waits_for(self, fault: Action | None) -> str:
        """Return what must finish before `fault` is injected; see `FaultInjector.waits_for`."""
        return self.hosts.injector.waits_for(fault)

    def fault_state(self) -> object:
        """See `FaultInjector.fault_state`."""
        return self.hosts.injector.fault_state()

    def inject(self, fault: Action, cluster: SimulatedCluster | None = None) -> Action:
        """Inject a fault and return it with its target resolved. Raises NoSuchTarget."""
        fault = self.hosts.injector.resolve(fault)
        self.hosts.injector.inject(fault)
        return fault

    @property
    def other_side(self) -> tuple[str, ...]:
        """The nodes on the other side of the last partition."""
        return self.hosts.injector.other_side

    @property
    def last_reply(self) -> PollReply:
        """Polls the reply to the latest request."""
        return self.hosts.injector.last_reply

    def observe(self, expect: Expectation | None = None) -> Observation:
        return self.hosts.observe(expect)

    def facts(self) -> tuple[Fact, ...]:
        return tuple(self.hosts.world.facts)


class TwoClusters:
    """The lab of a scenario with a guest cluster. Each fault goes to the cluster that it targets, or to both."""

    healthy_within_s = 120

    def __init__(self, hosts: ClusterDefinition, nested: ClusterDefinition, seed: int, every_us: int) -> None:
        self._definition = nested
        self._lab = NestedLab(hosts, nested, seed, every_us)
        self.hosts = SimulatedCluster(self._lab.hosts, self._lab.run_until)
        self.nested = SimulatedCluster(self._lab.nested, self._lab.run_until)
        self.clusters = [self.hosts, self.nested]
        self._partitioned = self.hosts
        self._asked = self.hosts

    def start(self) -> None:
        self._lab.start()
        PartitionChecker(self._lab.hosts)
        PartitionChecker(self._lab.nested)

    @property
    def now(self) -> int:
        """Microseconds since the lab started."""
        return self._lab.hosts.now

    def run_until(self, when: int) -> None:
        self._lab.run_until(when)

    def problems(self) -> list[str]:
        """Return both clusters' health problems. If there are none, return any found by the liveness checker."""
        return self.hosts.problems() + self.nested.problems() or self.liveness_problems()

    def liveness_problems(self) -> list[str]:
        return self._lab.problems()

    def waits_for(self, fault: Action | None) -> str:
        """Return what must finish before `fault` is injected; see `FaultInjector.waits_for`."""
        level = self.nested if fault is not None and targets_nested(fault, self._definition) else self.hosts
        return level.injector.waits_for(fault) or self.nested.injector.waits_for(None)

    def fault_state(self) -> object:
        """See `FaultInjector.fault_state`."""
        return self.hosts.injector.fault_state(), self.nested.injector.fault_state()

    def inject(self, fault: Action, cluster: SimulatedCluster | None = None) -> Action:
        """Inject a fault and return it unchanged. An operation goes to `cluster`, if given. Raises NoSuchTarget."""
        if isinstance(fault, Submit):
            self._asked = cluster or (self.nested if targets_nested(fault, self._definition) else self.hosts)
            self._asked.injector.inject(fault)
            if self._asked is self.hosts:
                self._lab.nested.disturbances.disturbed()
            return fault
        try:
            parts = fault.parts(self.hosts.world.definition)
        except Failure as error:
            raise NoSuchTarget(error.text) from None
        for part in parts:
            self._inject(part)
        return fault

    def _inject(self, fault: Fault) -> None:
        if isinstance(fault, KillProcess) and targets_nested(fault, self._definition):
            # Killing a guest node's process also ends its VM.
            node = self.nested.injector.machine(fault.target)
            if not node.alive:
                return
            fault = BreakVm(node.name)
        level = self.nested if targets_nested(fault, self._definition) else self.hosts
        if isinstance(fault, PartitionNodes):
            self._partitioned = level
        level.injector.inject(fault)
        if level is self.hosts:
            self._lab.nested.disturbances.disturbed()
            # Each simulated cluster has its own copy of the array and the brokers, which real clusters share.
            is_copied = isinstance(fault, ProcessFault) and fault.target_kind in (TargetKind.ARRAY, TargetKind.BUS)
            shared = fault if is_copied else shared_with(fault, self._definition)
            if shared is not None:
                self.nested.injector.inject(shared)

    @property
    def other_side(self) -> tuple[str, ...]:
        """The nodes on the other side of the last partition."""
        return self._partitioned.injector.other_side

    @property
    def last_reply(self) -> PollReply:
        """Polls the reply to the latest request."""
        return self._asked.injector.last_reply

    def observe(self, expect: Expectation | None = None) -> Observation:
        return merge_observations(self.hosts.observe(expect), self.nested.observe(expect))

    def facts(self) -> tuple[Fact, ...]:
        """Return the facts of both clusters in time order."""
        return tuple(sorted([*self._lab.hosts.facts, *self._lab.nested.facts], key=lambda fact: fact.at))


def simulated_lab(
    lab: LabFile, seed: int = 1, *, requests_every_s: float = 1.0, cluster_id: str = "sim"
) -> OneCluster | TwoClusters:
    """Build the simulated cluster that a lab file describes. Nothing runs until `start` is called.

    The nodes get the same definition as real nodes do, and every LUN has its real size. Each VM's client writes a
    record every `requests_every_s` virtual seconds. Ports, transports and host paths have no meaning in the simulator.
    Raises ValueError if the lab has more than one guest cluster.
    """
    if len(lab.nested) > 1:
        raise ValueError(f"the simulator runs at most one guest cluster, and {lab.name} has {len(lab.nested)}")
    hosts, every_us = lab.definition(cluster_id), int(requests_every_s * US_PER_S)
    built: OneCluster | TwoClusters
    if lab.nested:
        built = TwoClusters(hosts, lab.nested[0].definition(f"{cluster_id}-guests"), seed, every_us)
        built.nested.world.lun_sizes = {lun.id: lun.blocks for lun in lab.nested[0].luns}
    else:
        built = OneCluster(hosts, seed, every_us)
    built.hosts.world.lun_sizes = {lun.id: lun.blocks for lun in lab.luns}
    return built


def start_delay_s(lab: LabFile) -> float:
    """Return an upper bound on the time that timers, boots and group sets add to a start, at `time_scale` 1."""
    rounds = 1 + len(lab.vms) // lab.properties.concurrent_starts + len(lab.sets)
    boot_ms = max((vm.role.vm.boot_delay_ms for vm in lab.vms), default=0)
    order_ms = sum(group_set.startup_delay_ms for group_set in lab.sets)
    if any(group_set.after for group_set in lab.sets):  # a set never comes online if one of its groups stays off
        order_ms += len(lab.sets) * lab.properties.group_dependency_timeout_ms
    groups_s = (rounds * boot_ms + order_ms) / 1000
    # A node that has just started votes only after a lease that it may have granted earlier has ended.
    detection_us = max(cluster.definition("").timing().detection for cluster in (lab, *lab.nested))
    return groups_s + 2 * (1 + len(lab.nested)) * detection_us / US_PER_S
