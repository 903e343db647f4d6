"""Plays a scenario file in the simulator, to its verdict.

Performs the steps and looks. Whether an observation meets an expectation is judged in `model.scenario`, every invariant
by the judge of the world. Times are virtual seconds, stretched by the time scale of the lab.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from model.cluster.vocabulary import US_PER_S
from model.history.facts import Fact
from model.scenario.faults import OTHER_SIDE, Fault
from model.scenario.scenario import Expectation, Observation, Scenario, unmet
from sim.faults.injector import NoSuchTarget, NotElected
from sim.faults.schedule import ScheduledFault
from sim.world.interface import Broken

from .cluster import OneCluster, TwoClusters

LOOK_EVERY_US = US_PER_S // 4
TARGET_TIMEOUT_S = 50
"""How long a step waits for a leader or owner that it names; real labs wait 5 s, at ten times the speed."""
OPERATION_TIMEOUT_S = 600
"""How long a step waits for a stop, a checkpoint or a restore to finish."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """What came of a scenario: "" when every expectation was met and no invariant broke."""

    problem: str
    virtual_s: float
    facts: tuple[Fact, ...]
    performed: tuple[ScheduledFault, ...] = ()


class ScenarioFailed(Exception):
    """An expectation was not met; says at which step and what was seen."""


class Stage:
    """One scenario in one lab."""

    def __init__(self, scenario: Scenario, seed: int) -> None:
        self._scenario = scenario
        guests = scenario.guests
        self._lab = OneCluster(scenario, seed) if guests is None else TwoClusters(scenario, guests, seed)
        self._scale = scenario.definition.properties.time_scale
        self._remembered = Observation()
        self._performed: list[ScheduledFault] = []

    def run(self) -> Outcome:
        """Play the whole story."""
        problem = ""
        try:
            self._play()
        except (Broken, ScenarioFailed) as error:
            problem = str(error)
        return Outcome(problem, self._lab.now / US_PER_S, self._lab.facts(), tuple(self._performed))

    def _play(self) -> None:
        self._lab.start()
        if not self._scenario.timed:
            self._settle()
            self._remembered = self._lab.look()
        for number, step in enumerate(self._scenario.steps, 1):
            if step.at_us is not None:
                self._lab.run_until(max(step.at_us, self._lab.now))
            if step.remember:
                self._remembered = self._lab.look()
            if step.fault is not None:
                self._inject(number, step.fault)
            self._run_for(self._us(step.wait_s))
            if step.expect is not None:
                self._await(number, step.expect)

    def _settle(self) -> None:
        """Wait until the lab is healthy: there a scenario begins whose steps have no times."""
        lab = self._lab
        limit = lab.now + self._us(lab.healthy_within_s)
        while (found := lab.problems()) and lab.now < limit:
            self._run_for(LOOK_EVERY_US)
        if found:
            raise ScenarioFailed(f"not healthy at the start: {'; '.join(found)}")
        self._run_for(self._us(3))

    def _run_for(self, us: int) -> None:
        self._lab.run_until(self._lab.now + us)

    def _inject(self, number: int, fault: Fault) -> None:
        """Make a fault, and wait before and after it wherever the injector for real processes waits."""
        self._wait_for_operations(number, fault)
        until = self._lab.now + self._us(0 if self._scenario.timed else TARGET_TIMEOUT_S)
        while True:
            try:
                self._performed.append(ScheduledFault(self._lab.now, self._lab.inject(fault)))
                break
            except NoSuchTarget as error:
                if not isinstance(error, NotElected) or self._lab.now >= until:
                    raise ScenarioFailed(f"step {number}: {error}") from None
            self._run_for(LOOK_EVERY_US)
        self._wait_for_operations(number, None)

    def _wait_for_operations(self, number: int, fault: Fault | None) -> None:
        """A timed scenario never waits: it must replay the history that it was written from."""
        until = self._lab.now + self._us(OPERATION_TIMEOUT_S)
        while not self._scenario.timed and (awaited := self._lab.waits_for(fault)):
            if self._lab.now >= until:
                raise ScenarioFailed(f"step {number}: timed out after {OPERATION_TIMEOUT_S} s waiting for {awaited}")
            self._run_for(LOOK_EVERY_US)

    def _us(self, seconds: float) -> int:
        return int(seconds * self._scale * US_PER_S)

    def _await(self, number: int, expect: Expectation) -> None:
        until = self._lab.now + self._us(expect.within_s)
        if OTHER_SIDE in expect.off:
            named = tuple(name for name in expect.off if name != OTHER_SIDE)
            expect = replace(expect, off=named + self._lab.other_side)
        why = self._unmet(expect)
        while self._lab.now < until and (why == "") == expect.hold:
            self._run_for(min(LOOK_EVERY_US, until - self._lab.now))
            why = self._unmet(expect)
        if why:
            what = "did not hold" if expect.hold else f"was not seen within {expect.within_s:g} s"
            raise ScenarioFailed(f"step {number} {what}: {why}")

    def _unmet(self, expect: Expectation) -> str:
        seen = self._lab.look()
        if expect.healthy:
            seen = replace(seen, problems=tuple(self._lab.problems()))
        return unmet(expect, seen, self._remembered)


def run(scenario: Scenario, seed: int = 1) -> Outcome:
    """Play a scenario in the simulator, with its own seed where it has one."""
    return Stage(scenario, seed if scenario.seed is None else scenario.seed).run()
