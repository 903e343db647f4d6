"""Derives each VM's fate and downtime from the facts of a simulation, and from what only the simulator can observe."""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from typing import Final

from model.cluster.definition import Role
from model.cluster.properties import resiliency_us
from model.cluster.vocabulary import US_PER_S
from model.history.bars import DownPhase
from model.history.fact_codes import FactCode
from model.history.outages import Outages
from model.history.recorded import CLIENT, CLIENT_WAITING, RecordedFact, as_recorded, observed, process_changed

from .cluster_probe import ClusterProbe
from .result import Downtime, VmFate

_COUNTED_AS: Final = {DownPhase.SPACE: "storage", DownPhase.FAILED: "decision", DownPhase.OFFLINE: "decision"}
"""The phases that `Downtime` has no field of their own for."""


class Interruptions:
    """The interruptions of the groups that serve now. `sources` has the host of each.

    `unskipped` converts the simulation's times to real ones.
    """

    def __init__(self, probe: ClusterProbe, unskipped: Callable[[int], int]) -> None:
        self._world, self._unskipped = probe.world, unskipped
        self._since, self._first_fact = probe.world.now, len(probe.world.facts)
        self._outages = Outages(probe.world.definition)
        self._starts: dict[str, set[str]] = defaultdict(set)
        self.sources: dict[str, str] = {}
        for name, host in probe.serving().items():
            self.sources[name] = host.name
            self._outages.assume_serving(name, host.name, host.core.groups.runs[name].fencing_token, 0)

    def read(self) -> None:
        """Process all that has happened since this object was created. Call it once."""
        for fact in sorted(self._facts(), key=lambda fact: fact.wall_us):
            self._outages.apply(fact)
            if fact.kind == "VM_ONLINE":
                self._starts[fact.about["group"]].add(fact.code)

    def _facts(self) -> Iterator[RecordedFact]:
        world, unskipped = self._world, self._unskipped
        for machine in world.machines.values():
            if machine.died_at >= self._since:
                yield process_changed(unskipped(machine.died_at), machine.name, "dead")
        for write in world.clients.slow_writes:
            if write.sent_at >= self._since:
                yield observed(CLIENT_WAITING, unskipped(write.sent_at), "", {"group": write.group})
                if write.acknowledged:
                    yield observed(CLIENT, unskipped(write.replied_at), "", {"group": write.group})
        for number, fact in enumerate(world.facts[self._first_fact :]):
            yield as_recorded(fact, number, unskipped(fact.at))

    def fate_of(self, group: Role) -> tuple[VmFate, Downtime] | None:
        """Return what happened to a group that serves again, or None if it was not interrupted.

        If the group was interrupted several times, the result is the sum.
        """
        now_us, phases = self._unskipped(self._world.now), Counter[DownPhase]()
        period_us = resiliency_us(self._world.definition.properties, group.resiliency_period_ms)
        for outage in self._outages.rows[group.name].outages(0, now_us, now_us):
            if outage.end_us is not None:
                late_us = max(0, outage.phases.get(DownPhase.RESILIENCY, 0) - period_us)  # until the leader's next plan
                phases.update(outage.phases)
                phases.update({DownPhase.RESILIENCY: -late_us, DownPhase.DECISION: late_us})
        if not phases.total():
            return None
        seconds: dict[str, float] = defaultdict(float)
        for phase, us in phases.items():
            seconds[_COUNTED_AS.get(phase, phase.name.lower())] += us / US_PER_S
        starts = self._starts[group.name]
        if FactCode.BOOTED in starts or (group.resources and DownPhase.START in phases):
            return VmFate.RESTARTED, Downtime(**seconds)
        return VmFate.MIGRATED if starts else VmFate.STALLED, Downtime(**seconds)
