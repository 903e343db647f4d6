"""Runs one nested seed: injects faults into both clusters, repairs everything, and checks that both recover."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from model import operations as op
from model.cluster.vocabulary import US_PER_S
from model.history.facts import Fact
from model.scenario.actions import Action, Submit
from model.scenario.faults import BreakVm, DegradeLinks, HealLinks, ProcessFault
from model.scenario.targets import ARRAY
from sim.checkers.lab import PartitionChecker
from sim.faults.injector import FaultInjector, NoSuchTarget
from sim.faults.run_seed import FaultPlayer, SeedVerdict, heal_limit_us, infrequent_gc, where
from sim.faults.schedule import ScheduledAction
from sim.history.comparison import seed_recorder
from sim.history.recorder import SimulatedRecorder
from sim.world.interface import InvariantViolation

from .labs import NestedPlan
from .world import NestedLab

POLL_US: Final = 60 * US_PER_S


@dataclass(frozen=True, slots=True)
class NestedVerdict:
    """The combined verdict of a nested seed, with each cluster's facts and faults."""

    verdict: SeedVerdict
    host_facts: tuple[Fact, ...]
    guest_facts: tuple[Fact, ...]
    host_schedule: tuple[ScheduledAction, ...]
    guest_schedule: tuple[ScheduledAction, ...]


def _is_of_the_array(action: Action) -> bool:
    if isinstance(action, DegradeLinks | HealLinks):
        return not action.target and action.links == ("array",)
    return isinstance(action, ProcessFault) and action.target == ARRAY


class _Both:
    """Plays the host and guest schedules on one clock."""

    def __init__(
        self,
        plan: NestedPlan,
        nested: NestedLab,
        hosts: Iterable[ScheduledAction],
        guests: Iterable[ScheduledAction],
        recorder: SimulatedRecorder | None,
    ) -> None:
        self.nested = nested
        self.hosts = FaultPlayer(nested.hosts, hosts, recorder)
        self.guests = FaultPlayer(nested.guests, guests, recorder)
        self._array = FaultInjector(nested.guests) if plan.one_array else None
        self._operator = FaultPlayer(nested.hosts, (), recorder)
        self._forwarded = 0

    def until(self, end_us: int) -> None:
        """Run both clusters until `end_us`, injecting the faults due before then."""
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
        """Count new host faults as disturbances of the guest cluster. If the array is shared, copy its faults too."""
        new = self.hosts.performed[self._forwarded :]
        self._forwarded += len(new)
        if new:
            self.nested.guests.now = self.nested.hosts.now
            self.nested.guests.disturbances.disturbed()
        for scheduled in new:
            if self._array is not None and _is_of_the_array(scheduled.action):
                self._array.inject(scheduled.action)

    def repair_all(self) -> None:
        self.hosts.repair_all()
        self.nested.guests.now = self.nested.hosts.now
        self.guests.repair_all()
        self._switch_on()

    def _switch_on(self) -> None:
        """Periodically bring stopped guest nodes online, and restart VMs whose cluster service has ended.

        Not every Windows Server version detects a failed service inside a VM.
        """
        nested = self.nested
        nested.hosts.after(POLL_US, self._switch_on)
        for node in nested.guests.nodes.values():
            if node.vm is None or not node.vm.exists:
                with suppress(NoSuchTarget):
                    self._operator.inject(Submit(op.Online(node.name)))
            elif node.vm.injected.failed or not node.alive:
                with suppress(NoSuchTarget):
                    self._operator.inject(BreakVm(node.name))


def run_nested(plan: NestedPlan, seed: int, *, judged: bool = False) -> NestedVerdict:
    """Simulate one seed with its generated faults. The result is deterministic except for `wall_s`."""
    return run_nested_history(plan, seed, *plan.schedule(seed), judged=judged)


@infrequent_gc()
def run_nested_history(
    plan: NestedPlan,
    seed: int,
    hosts: Iterable[ScheduledAction],
    guests: Iterable[ScheduledAction],
    *,
    judged: bool = False,
) -> NestedVerdict:
    """Simulate a nested lab with the given faults. For `judged`, see `run_history`."""
    began = time.perf_counter()
    every_us = int(plan.guests.requests_every_s * US_PER_S)
    nested = NestedLab(plan.host_definition(), plan.guest_definition(), seed, every_us)
    recorder = seed_recorder([nested.hosts, nested.guests], seed) if judged else None
    both = _Both(plan, nested, hosts, guests, recorder)
    broken, healed = "", -1.0
    try:
        nested.start()
        sides = PartitionChecker(nested.hosts), PartitionChecker(nested.guests)
        both.until(int(plan.hosts.minutes * 60 * US_PER_S))
        both.repair_all()
        for side in sides:
            side.stop()
        repaired_at = nested.hosts.now
        timeout_us = heal_limit_us(plan.hosts) + heal_limit_us(plan.guests)
        while (problems := nested.problems()) and nested.hosts.now < repaired_at + timeout_us:
            nested.run_until(nested.hosts.now + US_PER_S)
        healed = (nested.hosts.now - repaired_at) / US_PER_S
        if problems:
            broken = f"seed {seed}: not healthy {timeout_us // US_PER_S} s after the last fault: {'; '.join(problems)}"
    except InvariantViolation as error:
        broken = str(error)
    except Exception as error:  # noqa: BLE001  report a crashing core like any other failure
        broken = f"seed {seed}, {nested.hosts.now / US_PER_S:.3f} s: a core failed: {where(error)}"
    result = _verdict(nested, both, seed, broken, healed, time.perf_counter() - began)
    if recorder is not None:
        result.verdict.compare_with(recorder)
    return result


def _verdict(nested: NestedLab, both: _Both, seed: int, broken: str, healed: float, wall_s: float) -> NestedVerdict:
    hosts, guests = tuple(both.hosts.performed), tuple(both.guests.performed)
    counts = {f"hosts: {name}": count for name, count in nested.hosts.checker.counts.items()}
    counts |= {f"guests: {name}": count for name, count in nested.guests.checker.counts.items()}
    counts |= nested.counts
    counts["acknowledged"] = nested.hosts.clients.acknowledged_count + nested.guests.clients.acknowledged_count
    facts = sorted([*nested.hosts.facts, *nested.guests.facts], key=lambda fact: fact.at)
    performed = tuple(sorted((*hosts, *guests), key=lambda scheduled: scheduled.at_us))
    faults = dict(Counter(scheduled.action.category for scheduled in performed))
    verdict = SeedVerdict(
        seed=seed,
        ok=not broken,
        broken=broken,
        virtual_s=nested.hosts.now / US_PER_S,
        wall_s=wall_s,
        events=nested.hosts.events,
        healed_s=healed,
        counts=counts,
        exemptions=dict(nested.hosts.excused + nested.guests.excused),
        faults=faults,
        facts=facts,
        performed=performed,
    )
    return NestedVerdict(verdict, tuple(nested.hosts.facts), tuple(nested.guests.facts), hosts, guests)
