"""Runs a scenario file in the simulator.

`model.scenario` evaluates the expectations, and the checkers verify the invariants. Times are virtual seconds,
multiplied by the lab's time scale.
"""

from __future__ import annotations

from dataclasses import dataclass

from model.cluster.vocabulary import US_PER_S
from model.history.facts import Fact
from model.lab.scenario_file import Scenario
from model.scenario.actions import Action
from model.scenario.injection import no_effect_notes, with_other_side
from model.scenario.replies import ExpectedReplies
from model.scenario.scenario import Expectation, Observation, unmet
from model.status.redundancy import warning_line
from model.values import replace
from sim.checkers.lab_state import cluster_view
from sim.faults.injector import NoSuchTarget, NotElected
from sim.faults.schedule import ScheduledAction
from sim.world.interface import InvariantViolation

from .cluster import simulated_lab, start_delay_s

POLL_US = US_PER_S // 4
TARGET_TIMEOUT_S = 50
"""How long a step waits for the leader or owner that it names. Real labs run ten times faster and wait 5 s."""
OPERATION_TIMEOUT_S = 600
"""How long a step waits for a stop or a step with `retry` to finish, and a scenario for its last replies."""


@dataclass(frozen=True, slots=True)
class SimulationResult:
    """The result of a scenario. `problem` is "" if all expectations were met and all invariants held."""

    problem: str
    virtual_s: float
    facts: tuple[Fact, ...]
    performed: tuple[ScheduledAction, ...] = ()
    warning: str = ""  # names the VMs that had nowhere to fail over at the start
    no_effect: tuple[str, ...] = ()
    """A note for each step whose fault changed nothing."""


class ScenarioFailed(Exception):
    """A step failed or its expectation was not met."""


class _Runner:
    """Runs one scenario in one simulated lab."""

    def __init__(self, scenario: Scenario, seed: int) -> None:
        self._scenario = scenario
        self._lab = simulated_lab(
            scenario.lab, seed, requests_every_s=scenario.requests_every_s, cluster_id=scenario.name
        )
        self._scale = scenario.lab.properties.time_scale
        self._remembered = Observation()
        self._replies = ExpectedReplies()
        self._performed: list[ScheduledAction] = []
        self._warning = ""
        self._no_effect: list[str] = []

    def run(self) -> SimulationResult:
        problem = ""
        try:
            self._play()
        except (InvariantViolation, ScenarioFailed) as error:
            problem = str(error)
        return SimulationResult(
            problem,
            self._lab.now / US_PER_S,
            self._lab.facts(),
            tuple(self._performed),
            warning=self._warning,
            no_effect=tuple(self._no_effect),
        )

    def _play(self) -> None:
        self._lab.start()
        if not self._scenario.timed:
            self._settle()
            self._warning = warning_line(cluster_view(self._lab.hosts.world))
            self._remembered = self._lab.observe()
        for number, step in enumerate(self._scenario.steps, 1):
            if step.at_us is not None:
                self._lab.run_until(max(step.at_us, self._lab.now))
            if step.remember:
                self._remembered = self._lab.observe()
            if step.action is not None:
                self._inject(number, step.action)
                self._replies.add(number, step, self._lab.last_reply(step.action))
            self._run_for(self._us(step.wait_s))
            if step.expect is not None:
                self._await(number, step.expect)
        until = self._lab.now + self._us(OPERATION_TIMEOUT_S)
        while self._replies.unanswered() and self._lab.now < until:
            self._run_for(POLL_US)
        if unexpected := self._replies.problem(final=True):
            raise ScenarioFailed(unexpected)

    def _settle(self) -> None:
        """Wait until the lab is healthy. An untimed scenario starts at that point."""
        lab = self._lab
        limit = lab.now + self._us(lab.healthy_within_s + start_delay_s(self._scenario.lab))
        while not lab.hosts.injector.quorum() and lab.now < limit:  # much cheaper than a health check
            self._run_for(POLL_US)
        while (found := lab.problems()) and lab.now < limit:
            self._run_for(POLL_US)
        if found:
            raise ScenarioFailed(f"not healthy at the start: {'; '.join(found)}")
        self._run_for(self._us(3))

    def _run_for(self, us: int) -> None:
        self._lab.run_until(self._lab.now + us)
        if unexpected := self._replies.problem():
            raise ScenarioFailed(unexpected)

    def _inject(self, number: int, fault: Action) -> None:
        """Inject a fault. Before and after it, wait for the same conditions as the real-process injector does."""
        self._wait_for_operations(number, fault)
        until = self._lab.now + self._us(0 if self._scenario.timed else TARGET_TIMEOUT_S)
        while True:
            before = self._lab.fault_state()
            try:
                self._performed.append(ScheduledAction(self._lab.now, self._lab.inject(fault)))
                break
            except NoSuchTarget as error:
                if not isinstance(error, NotElected) or self._lab.now >= until:
                    raise ScenarioFailed(f"step {number}: {error}") from None
            self._run_for(POLL_US)
        self._no_effect += no_effect_notes(number, fault, before, self._lab.fault_state())
        self._wait_for_operations(number, None)

    def _wait_for_operations(self, number: int, fault: Action | None) -> None:
        """Wait for pending operations. A timed scenario never waits, because it must replay its history exactly."""
        until = self._lab.now + self._us(OPERATION_TIMEOUT_S)
        while not self._scenario.timed and (awaited := self._lab.waits_for(fault)):
            if self._lab.now >= until:
                raise ScenarioFailed(f"step {number}: timed out after {OPERATION_TIMEOUT_S} s waiting for {awaited}")
            self._run_for(POLL_US)

    def _us(self, seconds: float) -> int:
        return int(seconds * self._scale * US_PER_S)

    def _await(self, number: int, expect: Expectation) -> None:
        until = self._lab.now + self._us(expect.within_s)
        expect = with_other_side(expect, self._lab.other_side)
        why = self._unmet(expect)
        while self._lab.now < until and (why == "") == expect.hold:
            self._run_for(min(POLL_US, until - self._lab.now))
            why = self._unmet(expect)
        if why:
            what = "did not hold" if expect.hold else f"was not seen within {expect.within_s:g} s"
            raise ScenarioFailed(f"step {number} {what}: {why}")

    def _unmet(self, expect: Expectation) -> str:
        seen = replace(self._lab.observe(expect), unanswered=self._replies.unanswered())
        if expect.healthy:
            seen = replace(seen, problems=tuple(self._lab.problems()))
        return unmet(expect, seen, self._remembered)


def run(scenario: Scenario, seed: int = 1) -> SimulationResult:
    """Run a scenario in the simulator. The scenario's own seed, if it has one, overrides `seed`."""
    return _Runner(scenario, seed if scenario.seed is None else scenario.seed).run()
