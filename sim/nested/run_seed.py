"""Runs one nested seed: faults at both levels, then mending, then the question whether everything gets well again.

Does for two clusters on one clock what `sim.faults.run_seed` does for one. A verdict is data.
"""

from __future__ import annotations

import time
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from model.cluster.vocabulary import US_PER_S
from model.history.facts import Fact
from model.scenario.faults import Fault, FaultKind
from sim.checkers.lab import Sides
from sim.faults.injector import FaultInjector, NoSuchTarget
from sim.faults.run_seed import Play, Verdict, collecting_rarely, heal_limit_us, where
from sim.faults.schedule import ScheduledFault
from sim.world.interface import Broken

from .labs import NestedPlan
from .world import NestedLab

OF_THE_ARRAY: Final = frozenset(
    {FaultKind.SAN_KILL, FaultKind.SAN_CRASH, FaultKind.SAN_POWER_LOSS, FaultKind.SAN_SLOW, FaultKind.SAN_START}
)

LOOKS_EVERY_US: Final = 60 * US_PER_S


@dataclass(frozen=True, slots=True)
class NestedVerdict:
    """What came of a nested seed: the verdict on both levels together, and what was decided and done at each."""

    verdict: Verdict
    host_facts: tuple[Fact, ...]
    guest_facts: tuple[Fact, ...]
    host_schedule: tuple[ScheduledFault, ...]
    guest_schedule: tuple[ScheduledFault, ...]


class _Both:
    """Two schedules and one clock."""

    def __init__(
        self, plan: NestedPlan, nested: NestedLab, hosts: Iterable[ScheduledFault], guests: Iterable[ScheduledFault]
    ) -> None:
        self.nested = nested
        self.hosts = Play(nested.hosts, hosts)
        self.guests = Play(nested.guests, guests)
        self._array = FaultInjector(nested.guests) if plan.one_array else None
        self._operator = FaultInjector(nested.hosts)
        self._told = 0

    def until(self, end_us: int) -> None:
        """Let everything happen that is due before `end_us`."""
        while True:
            due = [play.next_us for play in (self.hosts, self.guests) if play.next_us is not None]
            at = min(due, default=end_us)
            if at >= end_us:
                break
            at = max(at, self.nested.hosts.now)
            self.hosts.until(at + 1)
            self._same_array()
            self.guests.until(at + 1)
        self.nested.run_until(end_us)

    def _same_array(self) -> None:
        """Whatever has just happened to the hosts disturbs the guests. One array: its faults hit their LUNs as well."""
        new = self.hosts.performed[self._told :]
        self._told += len(new)
        if new:
            self.nested.guests.now = self.nested.hosts.now
            self.nested.guests.disturbances.disturbed()
        for scheduled in new:
            if self._array is not None and scheduled.fault.kind in OF_THE_ARRAY:
                self._array.inject(scheduled.fault)

    def mend(self) -> None:
        """The disasters are over, at both levels."""
        self.hosts.mend()
        self.nested.guests.now = self.nested.hosts.now
        self.guests.mend()
        self._switch_on()

    def _switch_on(self) -> None:
        """An operator brings every guest node online again that has failed for good, or was taken offline, and restarts
        the VM of one whose service has ended, for not every version of the hosts notices that.
        """
        nested = self.nested
        nested.hosts.after(LOOKS_EVERY_US, self._switch_on)
        for node in nested.guests.nodes.values():
            if node.body is None or not node.body.lives:
                with suppress(NoSuchTarget):
                    self._operator.inject(Fault(FaultKind.ONLINE, node.name))
            elif node.body.injected.failed or not node.alive:
                with suppress(NoSuchTarget):
                    self._operator.inject(Fault(FaultKind.CRASH_VM, node.name))


def run_nested(plan: NestedPlan, seed: int) -> NestedVerdict:
    """Simulate one seed to its verdict. Deterministic but for `wall_s`."""
    return run_nested_history(plan, seed, *plan.schedule(seed))


@collecting_rarely()
def run_nested_history(
    plan: NestedPlan, seed: int, hosts: Iterable[ScheduledFault], guests: Iterable[ScheduledFault]
) -> NestedVerdict:
    """Simulate a nested lab under given faults."""
    began = time.perf_counter()
    every_us = int(plan.guests.requests_every_s * US_PER_S)
    nested = NestedLab(plan.host_definition(), plan.guest_definition(), seed, every_us)
    both = _Both(plan, nested, hosts, guests)
    broken, healed = "", -1.0
    try:
        nested.start()
        sides = Sides(nested.hosts), Sides(nested.guests)
        both.until(int(plan.hosts.minutes * 60 * US_PER_S))
        both.mend()
        for each in sides:
            each.rest()
        mended = nested.hosts.now
        patience_us = heal_limit_us(plan.hosts) + heal_limit_us(plan.guests)
        while (problems := nested.problems()) and nested.hosts.now < mended + patience_us:
            nested.run_until(nested.hosts.now + US_PER_S)
        healed = (nested.hosts.now - mended) / US_PER_S
        if problems:
            broken = f"seed {seed}: not healthy {patience_us // US_PER_S} s after the last fault: {'; '.join(problems)}"
    except Broken as error:
        broken = str(error)
    except Exception as error:  # noqa: BLE001  a core that fails is a finding like any other
        broken = f"seed {seed}, {nested.hosts.now / US_PER_S:.3f} s: a core failed: {where(error)}"
    return _told(nested, both, seed, broken, healed, time.perf_counter() - began)


def _told(nested: NestedLab, both: _Both, seed: int, broken: str, healed: float, wall_s: float) -> NestedVerdict:
    hosts, guests = tuple(both.hosts.performed), tuple(both.guests.performed)
    counts = {f"hosts: {name}": count for name, count in nested.hosts.judge.counts.items()}
    counts |= {f"guests: {name}": count for name, count in nested.guests.judge.counts.items()}
    counts |= nested.counts
    counts["acknowledged"] = nested.hosts.clients.acknowledged_count + nested.guests.clients.acknowledged_count
    facts = sorted([*nested.hosts.facts, *nested.guests.facts], key=lambda fact: fact.at)
    performed = tuple(sorted((*hosts, *guests), key=lambda scheduled: scheduled.at_us))
    faults: dict[str, int] = {}
    for scheduled in performed:
        faults[scheduled.fault.kind.name] = faults.get(scheduled.fault.kind.name, 0) + 1
    verdict = Verdict(
        seed, not broken, broken, nested.hosts.now / US_PER_S, wall_s, nested.hosts.events, healed, counts, faults,
        facts, performed,
    )  # fmt: skip
    return NestedVerdict(verdict, tuple(nested.hosts.facts), tuple(nested.guests.facts), hosts, guests)
