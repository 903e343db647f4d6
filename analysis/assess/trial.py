"""One simulated lab in which a case is tried: it boots, takes up a starting condition, fails, and settles."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import groupby
from typing import Final

from model import operations as op
from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import US_PER_S, DrainStatus, Instant, NodeId
from model.history.facts import Fact
from model.lab.lab import Lab
from model.scenario.actions import Action, Submit
from model.scenario.faults import CutLinks, HideLun
from model.values import replace
from node.core.placement.coordinators import used_elsewhere
from sim.faults.injector import NotElected
from sim.faults.schedule import ScheduledAction
from sim.scenario.cluster import TwoClusters, simulated_lab

from .cluster_probe import ClusterProbe
from .conditions import FaultStage, boot_elsewhere, drained_by, make_leader, move_to_owners, take_vote
from .downtime import Interruptions
from .leader import interrupted_drains
from .result import CaseOutcome, Condition, DownReason, VmFate, VmResult, WhyDown
from .settling import FastPace, Pace
from .start_state import StartState

NEVER_S: Final = 1e9
PLAIN_REQUESTS_EVERY_S: Final = 5.0
PLAIN_SETUP_S: Final = 30
"""In a plain trial, the time allowed for a change of NodeWeight."""
_BATCHED: Final = (op.Offline, op.Online, op.Pause, CutLinks)


class NoQuorum(ValueError):
    """The cluster has no quorum before any failure."""


@dataclass(frozen=True, slots=True)
class Transcript:
    """The facts and faults of a trial's host cluster, from its start. The case began at `began_us`."""

    definition: ClusterDefinition
    facts: tuple[Fact, ...]
    faults: tuple[ScheduledAction, ...]
    began_us: int


def at_windows_timings(lab: Lab) -> Lab:
    """Return the lab as it is assessed: in real time, detecting failures only by heartbeats, with one guest cluster."""
    properties = replace(lab.properties, time_scale=1.0, connection_loss_detection=False)
    return replace(lab, properties=properties, nested=tuple(at_windows_timings(nested) for nested in lab.nested[:1]))


def drained_in(stages: Iterable[FaultStage]) -> set[str]:
    """Return the names of the hosts that any of the stages drains."""
    hosts: set[str] = set()
    for stage in stages:
        hosts.update(drained_by(stage.faults))
    return hosts


class Trial:
    """A lab that has booted and settled. Each trial can run one case.

    If `plain_s` is given, the trial takes no shortcuts, and runs for that many seconds whenever it has to settle.
    """

    def __init__(self, lab: Lab, plain_s: float | None = None) -> None:
        every_s = NEVER_S if plain_s is None else PLAIN_REQUESTS_EVERY_S
        self._described = lab
        self._lab = simulated_lab(at_windows_timings(lab), requests_every_s=every_s)
        self.hosts = ClusterProbe(self._lab.hosts)
        self._probes = [self.hosts]
        if isinstance(self._lab, TwoClusters):
            self._probes.append(ClusterProbe(self._lab.nested))
        self._plain = plain_s is not None
        self._pace = FastPace(self._lab, self._probes) if plain_s is None else Pace(self._lab, int(plain_s * US_PER_S))
        self._injected: list[ScheduledAction] = []
        self._began = 0
        self.hosts_in_use: list[frozenset[NodeId]] = []
        """The hosts that run groups or can take them, before the case and each time that the lab has settled since."""
        self._lab.start()
        self._pace.settle()

    def set_up(self, faults: Iterable[Action]) -> None:
        """Inject faults, and let the lab settle after each. Adjacent faults of a kind in _BATCHED go in together."""
        for _, alike in groupby(faults, lambda fault: fault.category):
            same = list(alike)
            kind = same[0].kind
            for batch in [same] if kind in _BATCHED else [[fault] for fault in same]:
                self._inject(batch)
                if self._plain and kind is op.SetNode:
                    self._pace.run_for(PLAIN_SETUP_S * US_PER_S)
                else:
                    self._pace.settle()

    def resume(self, start: StartState) -> None:
        """Bring the lab into the state of a running lab. Its groups must have their current owners in the lab file."""
        self.set_up(start.requests)
        if start.leader not in ("", self.condition().leader):
            self.set_up(make_leader(start.leader, self.hosts.voters()))
        self._place({name: group.owner for name, group in self.hosts.groups.items() if group.owner is not None})
        at_home = {name for name, host in self.hosts.hosts().items() if host.node == self.hosts.groups[name].owner}
        self.set_up(move_to_owners(self._described, start.running - at_home))
        self.set_up(boot_elsewhere(self._described, start.booted_on))
        self.set_up(start.faults)
        if start.without_vote not in ("", self.condition().without_vote):
            self.set_up(take_vote(start.without_vote))

    def _place(self, owners: Mapping[str, NodeId]) -> None:
        """Move each running group to its node in `owners`, as far as the cluster allows."""
        misplaced: list[str] | None = None
        while (leader := self.hosts.leader()) is not None:
            found = [name for name, host in self.hosts.hosts().items() if owners.get(name, host.node) != host.node]
            if not found or (misplaced is not None and len(found) >= len(misplaced)):
                return
            misplaced = found
            for name in misplaced:
                self._lab.hosts.injector.requests.send(leader, op.Move(name, str(owners[name])))
            self._pace.disturbed(noticed=True)
            self._pace.settle()

    def condition(self) -> Condition:
        """Return who leads and who has no vote. Raises NoQuorum."""
        leader = self.hosts.leader()
        if leader is None:
            raise NoQuorum("the cluster has no quorum even before a failure")
        return Condition(leader.name, self.hosts.without_vote())

    def already_down(self) -> tuple[VmResult, ...]:
        """Return the groups that should be online and are not."""
        found: list[VmResult] = []
        for probe in self._probes:
            leader = probe.leader()
            serving = probe.serving()
            down = []
            for name in probe.groups:
                should_serve = leader is None or leader.core.replica.database.groups[name].desired
                if should_serve and name not in serving:
                    down.append(name)
            for name, why in probe.explain(down).items():
                found.append(VmResult(name, VmFate.DOWN, "", "", None, *why))
        return tuple(found)

    def run(self, stages: Sequence[FaultStage], condition: Condition) -> CaseOutcome:
        """Inject the stages of a case, and return the state in which the lab settles."""
        last = self._began = self._lab.now
        histories = [Interruptions(probe, self._pace.unskipped) for probe in self._probes]
        self._note_hosts(())
        for at, stage in enumerate(stages, 1):
            last = self._lab.now
            self._inject(stage.faults)
            if stage.wait_s is None:
                self._pace.settle()
                self._repeat_interrupted_drains()
                self._note_hosts(stages[:at])
            else:
                self._pace.run_for(int(stage.wait_s * US_PER_S))
        drained = drained_in(stages)
        vms: list[VmResult] = []
        serving: list[str] = []
        for probe, history in zip(self._probes, histories, strict=True):
            vms += self._results(probe, history, drained)
            serving += sorted(probe.serving())
        settled_s = (self._pace.unskipped(self._lab.now) - self._pace.unskipped(last)) / US_PER_S
        leader = self.hosts.leader()
        leader_name = leader.name if leader else ""
        return CaseOutcome(leader is not None, tuple(vms), condition, settled_s, tuple(serving), leader_name)

    def _repeat_interrupted_drains(self) -> None:
        leader = self.hosts.leader()
        for node in () if leader is None else interrupted_drains(leader.core.replica.database):
            self._inject([Submit(op.Pause(self.hosts.world.definition.node_name(node), drain=True))])
            self._pace.settle()

    def _note_hosts(self, stages: Sequence[FaultStage]) -> None:
        drained = drained_in(stages)
        busy = {host.node for host in self.hosts.hosts().values() if host.name not in drained}
        self.hosts_in_use.append(self.hosts.able() | busy)

    def transcript(self) -> Transcript:
        """Return what has happened so far. The times include any that were skipped."""
        world = self.hosts.world
        unskipped = self._pace.unskipped
        facts = tuple(replace(fact, at=Instant(unskipped(fact.at))) for fact in world.facts)
        faults = tuple(replace(fault, at_us=unskipped(fault.at_us)) for fault in self._injected)
        return Transcript(world.definition, facts, faults, unskipped(self._began))

    def _inject(self, faults: Sequence[Action]) -> None:
        for fault in faults:
            if isinstance(fault, HideLun) and not self.hosts.world.array.alive:
                continue  # the volume has already failed with its array
            with suppress(NotElected):  # without a leader, an operator's request has no effect
                self._injected.append(ScheduledAction(self._lab.now, self._lab.inject(fault)))
        self._pace.disturbed(noticed=all(isinstance(fault, Submit) for fault in faults))

    def _results(self, probe: ClusterProbe, history: Interruptions, drained: set[str]) -> Iterator[VmResult]:
        """Yield the result of each affected group of one cluster, in the order of the lab file."""
        history.read()
        serving = probe.serving()
        sources = history.sources
        reasons = probe.explain([name for name in sources if name not in serving or serving[name].name in drained])
        reasons = _behind_drained_coordinators(probe) | reasons
        for name, group in probe.groups.items():
            if name not in sources:
                continue
            source = sources[name]
            if name not in serving:
                yield VmResult(name, VmFate.DOWN, source, "", None, *reasons[name])
                continue
            host = serving[name].name
            fate, downtime = history.fate_of(group) or (None, None)
            if name in reasons:  # it still serves, but on a host that was to be drained
                yield VmResult(name, VmFate.STRANDED, source, host, downtime, *reasons[name])
            elif fate is not None:
                yield VmResult(name, fate, source, host, downtime)


def _behind_drained_coordinators(probe: ClusterProbe) -> dict[str, WhyDown]:
    """Return the groups whose volume cannot leave another host, so that the drain of that host does not complete."""
    leader = probe.leader()
    if leader is None:
        return {}
    database = leader.core.replica.database
    found = {}
    for member in database.members.values():
        if member.drain not in (DrainStatus.IN_PROGRESS, DrainStatus.FAILED):
            continue
        for volume in used_elsewhere(database, member.id):
            why = WhyDown(DownReason.STORAGE, f"its volume, {volume.name}, cannot leave {member.name}")
            for group in database.groups.values():
                if group.runs and any(disk.lun == volume.lun for disk in group.definition.disks):
                    found[group.name] = why
    return found
