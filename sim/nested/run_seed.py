"""Runs one nested seed: injects faults into both clusters, repairs everything, and checks that both recover."""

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
    nested_facts: tuple[Fact, ...]
    host_schedule: tuple[ScheduledAction, ...]
    nested_schedule: tuple[ScheduledAction, ...]


def _is_of_the_array(action: Action) -> bool:
    if isinstance(action, DegradeLinks | HealLinks):
        return not action.target and action.links == ("array",)
    return isinstance(action, ProcessFault) and action.target == ARRAY


class _Both:
    """Plays the host and guest schedules on one clock."""

    def __init__(
        self,
        plan: NestedPlan,
        lab: NestedLab,
        hosts: Iterable[ScheduledAction],
        nested: Iterable[ScheduledAction],
        recorder: SimulatedRecorder | None,
    ) -> None:
        self.lab = lab
        self.hosts = FaultPlayer(lab.hosts, hosts, recorder)
        self.nested = FaultPlayer(lab.nested, nested, recorder)
        self._array = FaultInjector(lab.nested) if plan.one_array else None
        self._operator = FaultPlayer(lab.hosts, (), recorder)
        self._forwarded = 0

    def until(self, end_us: int) -> None:
        """Run both clusters until `end_us`, injecting the faults due before then."""
        while True:
            due = [play.next_us for play in (self.hosts, self.nested) if play.next_us is not None]
            at = min(due, default=end_us)
            if at >= end_us:
                break
            at = max(at, self.lab.hosts.now)
            self.hosts.until(at + 1)
            self._same_array()
            self.nested.until(at + 1)
        self.lab.run_until(end_us)

    def _same_array(self) -> None:
        """Count new host faults as disturbances of the guest cluster. If the array is shared, copy its faults too."""
        new = self.hosts.performed[self._forwarded :]
        self._forwarded += len(new)
        if new:
            self.lab.nested.now = self.lab.hosts.now
            self.lab.nested.disturbances.disturbed()
        for scheduled in new:
            if self._array is not None and _is_of_the_array(scheduled.action):
                self._array.inject(scheduled.action)

    def repair_all(self) -> None:
        self.hosts.repair_all()
        self.lab.nested.now = self.lab.hosts.now
        self.nested.repair_all()
        self._switch_on()

    def _switch_on(self) -> None:
        """Periodically bring stopped guest nodes online, and restart VMs whose cluster service has ended.

        Not every Windows Server version detects a failed service inside a VM.
        """
        lab = self.lab
        lab.hosts.after(POLL_US, self._switch_on)
        for node in lab.nested.nodes.values():
            if node.vm is None or not node.vm.exists:
                with suppress(NoSuchTarget):
                    self._operator.inject(Submit(op.Online(node.name)))
            elif node.vm.injected.failed or not node.alive:
                with suppress(NoSuchTarget):
                    self._operator.inject(BreakVm(node.name))


def run_nested(plan: NestedPlan, seed: int, *, with_verdict: bool = False) -> NestedVerdict:
    """Simulate one seed with its generated faults. The result is deterministic except for `wall_s`."""
    return run_nested_history(plan, seed, *plan.schedule(seed), with_verdict=with_verdict)


@infrequent_gc()
def run_nested_history(
    plan: NestedPlan,
    seed: int,
    hosts: Iterable[ScheduledAction],
    nested: Iterable[ScheduledAction],
    *,
    with_verdict: bool = False,
) -> NestedVerdict:
    """Simulate a nested lab with the given faults. For `with_verdict`, see `run_history`."""
    began = time.perf_counter()
    every_us = int(plan.nested.requests_every_s * US_PER_S)
    lab = NestedLab(plan.host_definition(), plan.nested_definition(), seed, every_us)
    recorder = seed_recorder([lab.hosts, lab.nested], seed) if with_verdict else None
    both = _Both(plan, lab, hosts, nested, recorder)
    broken, healed = "", -1.0
    try:
        lab.start()
        sides = PartitionChecker(lab.hosts), PartitionChecker(lab.nested)
        both.until(int(plan.hosts.minutes * 60 * US_PER_S))
        both.repair_all()
        for side in sides:
            side.stop()
        repaired_at = lab.hosts.now
        timeout_us = heal_limit_us(plan.hosts) + heal_limit_us(plan.nested)
        while (problems := lab.problems()) and lab.hosts.now < repaired_at + timeout_us:
            lab.run_until(lab.hosts.now + US_PER_S)
        healed = (lab.hosts.now - repaired_at) / US_PER_S
        if problems:
            broken = f"seed {seed}: not healthy {timeout_us // US_PER_S} s after the last fault: {'; '.join(problems)}"
    except InvariantViolation as error:
        broken = str(error)
    except Exception as error:  # noqa: BLE001  report a crashing core like any other failure
        broken = f"seed {seed}, {lab.hosts.now / US_PER_S:.3f} s: a core failed: {where(error)}"
    result = _verdict(lab, both, seed, broken, healed, time.perf_counter() - began)
    if recorder is not None:
        result.verdict.compare_with(recorder)
    return result


def _verdict(lab: NestedLab, both: _Both, seed: int, broken: str, healed: float, wall_s: float) -> NestedVerdict:
    hosts, nested = tuple(both.hosts.performed), tuple(both.nested.performed)
    counts = {f"hosts: {name}": count for name, count in lab.hosts.checker.counts.items()}
    counts |= {f"guests: {name}": count for name, count in lab.nested.checker.counts.items()}
    counts |= lab.counts
    counts["acknowledged"] = lab.hosts.clients.acknowledged_count + lab.nested.clients.acknowledged_count
    facts = sorted([*lab.hosts.facts, *lab.nested.facts], key=lambda fact: fact.at)
    performed = tuple(sorted((*hosts, *nested), key=lambda scheduled: scheduled.at_us))
    faults = dict(Counter(scheduled.action.category for scheduled in performed))
    verdict = SeedVerdict(
        seed=seed,
        ok=not broken,
        broken=broken,
        virtual_s=lab.hosts.now / US_PER_S,
        wall_s=wall_s,
        events=lab.hosts.events,
        healed_s=healed,
        counts=counts,
        exemptions=dict(lab.hosts.excused + lab.nested.excused),
        faults=faults,
        facts=facts,
        performed=performed,
    )
    return NestedVerdict(verdict, tuple(lab.hosts.facts), tuple(lab.nested.facts), hosts, nested)
