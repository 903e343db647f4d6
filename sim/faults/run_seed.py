"""Runs one seed: a lab under its faults, then mending, then the question whether everything gets well again.

A history is a lab, a seed and its faults. The same three give the same verdict, whether the faults were drawn or
written down. A verdict is data; the command line prints it.
"""

from __future__ import annotations

import gc
import time
import traceback
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from heapq import heapify, heappop, heappush

from model.cluster.vocabulary import US_PER_MS, US_PER_S
from model.history.facts import Fact
from model.scenario.faults import Fault, FaultKind
from sim.checkers.lab import Lab, Sides
from sim.checkers.liveness import Joining, Keeping, Majority
from sim.world.interface import Broken

from .injector import FaultInjector, NoSuchTarget
from .labs import Plan
from .schedule import ScheduledFault, draw, mending

HEAL_LIMIT_S = (
    900  # every wait of the protocol that can follow the last fault (arbitration, group wait, restarts), added up
)

COLLECT_EVERY = (50_000, 20, 100)  # Python's own thresholds look for cyclic garbage 70 times as often


@dataclass(slots=True)
class Verdict:
    """What came of one seed. `performed`: what was really injected, with names, so that it can be done again."""

    seed: int
    ok: bool
    broken: str
    virtual_s: float
    wall_s: float
    events: int
    healed_s: float
    counts: dict[str, int] = field(default_factory=dict)
    faults: dict[str, int] = field(default_factory=dict)
    facts: list[Fact] = field(default_factory=list)
    performed: tuple[ScheduledFault, ...] = ()


class Play:
    """One history while it happens."""

    def __init__(self, world: Lab, schedule: Iterable[ScheduledFault]) -> None:
        self.world = world
        self._injector = FaultInjector(world)
        self._due = [(scheduled.at_us, order, scheduled) for order, scheduled in enumerate(schedule)]
        self._order = len(self._due)
        heapify(self._due)
        self.performed: list[ScheduledFault] = []

    def until(self, end_us: int) -> None:
        """Let everything happen that is due before `end_us`."""
        while self._due and self._due[0][0] < end_us:
            at, _, scheduled = heappop(self._due)
            self.world.run_until(at)
            self._inject(at, scheduled)
        self.world.run_until(end_us)

    @property
    def next_us(self) -> int | None:
        """When the next fault is due; None when there is none."""
        return self._due[0][0] if self._due else None

    def mend(self) -> None:
        """The disasters are over."""
        self._due = []
        self._injector.inject(Fault(FaultKind.REPAIR))

    def _inject(self, at: int, scheduled: ScheduledFault) -> None:
        try:
            fault = self._injector.named(scheduled.fault)
            if fault.kind is FaultKind.WIPE and not self._wiped(at, fault):
                return
            self._injector.inject(fault)
        except NoSuchTarget:
            return
        self.performed.append(ScheduledFault(at, fault))
        undone = mending(fault)
        if scheduled.mend_after_us is not None and undone is not None:
            self._order += 1
            heappush(
                self._due,
                (at + scheduled.mend_after_us, self._order, ScheduledFault(at + scheduled.mend_after_us, undone)),
            )

    def _wiped(self, at: int, fault: Fault) -> bool:
        """A disk is lost only where what is left can go on; its machine dies with it."""
        machine = self._injector.machine(fault.target)
        if not self._injector.wipe_is_survivable(machine.node):
            return False
        if machine.alive:
            kill = Fault(FaultKind.KILL, fault.target)
            self._injector.inject(kill)
            self.performed.append(ScheduledFault(at, kill))
        return True


def heal_limit_us(plan: Plan) -> int:
    """How long a lab may take until it is well again; an isolated node is waited for, and a quarantined one waits.

    A file share or cloud witness that has failed is not looked at again before its restart interval is over.
    """
    properties = plan.definition().properties
    waits_ms = properties.resiliency_default_period_ms * bool(properties.resiliency_level)
    waits_ms += properties.witness_restart_interval_ms * (plan.file_witness is not None)
    waits_ms += properties.quarantine_duration_ms * bool(properties.quarantine_threshold)
    return HEAL_LIMIT_S * US_PER_S + int(waits_ms * properties.time_scale * US_PER_MS)


def run_seed(plan: Plan, seed: int, *, keep_facts: bool = False) -> Verdict:
    """Simulate one seed to its verdict. Deterministic but for `wall_s`."""
    return run_history(plan, seed, draw(plan, seed), keep_facts=keep_facts)


@contextmanager
def collecting_rarely() -> Iterator[None]:
    """Look for cyclic garbage less often: a history makes hardly any, and looking for it takes time."""
    before = gc.get_threshold()
    gc.set_threshold(*COLLECT_EVERY)
    try:
        yield
    finally:
        gc.set_threshold(*before)


@collecting_rarely()
def run_history(plan: Plan, seed: int, schedule: Iterable[ScheduledFault], *, keep_facts: bool = False) -> Verdict:
    """Simulate a lab under given faults. Deterministic but for `wall_s`."""
    began = time.perf_counter()
    world = Lab(plan.definition(), seed, append_every_us=int(plan.requests_every_s * US_PER_S))
    play = Play(world, schedule)
    broken, healed = "", -1.0
    try:
        world.start()
        watches = Sides(world), Majority(world)
        Joining(world)
        Keeping(world)
        play.until(int(plan.minutes * 60 * US_PER_S))
        play.mend()
        for watch in watches:
            watch.rest()
        mended = world.now
        patience_us = heal_limit_us(plan)
        limit = mended + patience_us
        while (problems := world.judge.problems()) and world.now < limit:
            world.run_for(US_PER_S)
        healed = (world.now - mended) / US_PER_S
        if problems:
            broken = f"seed {seed}: not healthy {patience_us // US_PER_S} s after the last fault: {'; '.join(problems)}"
    except Broken as error:
        broken = str(error)
    except Exception as error:  # noqa: BLE001  a core that fails is a finding like any other
        broken = f"seed {seed}, {world.now / US_PER_S:.3f} s: a core failed: {where(error)}"
    counts = dict(world.judge.counts)
    counts["acknowledged"] = world.clients.acknowledged_count
    faults: dict[str, int] = {}
    for scheduled in play.performed:
        word = scheduled.fault.kind.name
        faults[word] = faults.get(word, 0) + 1
    return Verdict(
        seed,
        not broken,
        broken,
        world.now / US_PER_S,
        time.perf_counter() - began,
        world.events,
        healed,
        counts,
        faults,
        world.facts if keep_facts else [],
        tuple(play.performed),
    )


def where(error: Exception) -> str:
    """An error with the innermost place that it comes from."""
    frames = traceback.extract_tb(error.__traceback__)
    at = f"{frames[-1].name}, line {frames[-1].lineno}" if frames else "nowhere"
    return f"{type(error).__name__}: {error} ({at})"


__all__ = ["HEAL_LIMIT_S", "Plan", "Play", "Verdict", "run_history", "run_seed"]
