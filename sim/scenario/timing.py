"""Finds the results of a real run that are due only to its timing.

Real processes run with shortened timers, but their extra time per expectation and the limit for a served request are in
real seconds. Both are therefore far more generous than the scenario says. The simulator plays the steps as they are
written and as the real lab has played them. Both times, it starts with the real lab's leader and acts on the same
nodes, so that only the timing can make the two differ.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final

from model.lab.scenario_file import Scenario
from model.scenario.actions import Action, describe_action
from model.scenario.faults import DegradeLinks, Fault
from model.scenario.scenario import Expectation, ScenarioStep
from model.scenario.targets import ARRAY, SWITCH
from model.status.served import CHECK_TIMEOUT_S
from model.values import replace
from runs.clock import run_in_virtual_time
from runs.scenario.lab import RealSteps
from runs.scenario.runner import ScenarioRunner
from runs.verdict.check import FAILED, INCONCLUSIVE, CheckResult
from runs.verdict.conduct import EXPECTED
from sim.world.interface import InvariantViolation

from .lab import SimulatedScenarioLab, scaled_scenario

_NOT_PLAYED: Final = "the simulator has not reached it"
_SEEDS_PER_NODE: Final = 8


class _LeaderNotElected(Exception):
    """None of the seeds has elected the real lab's first leader."""


def corrected_result(scenario: Scenario, real: RealSteps) -> CheckResult | None:
    """Return the result of the steps if the real lab's timing has decided it, and None if its own result stands."""
    doubtful = list(_doubtful_steps(scenario, real))
    if not doubtful:
        return None
    if (unverified := _after_unsimulated_fault(scenario, doubtful, real)) is not None:
        return unverified
    try:
        return _compared_result(scenario, doubtful, real)
    except _LeaderNotElected:
        why = f"the simulator has not started with {real.first_leader} as the leader"
        text = f"the result of step {doubtful[0]} may be due to the timing, and {why}"
        return None if real.failed else CheckResult(EXPECTED, INCONCLUSIVE, text, "run the scenario again")


def _compared_result(scenario: Scenario, doubtful: Sequence[int], real: RealSteps) -> CheckResult | None:
    steps = _as_performed(scenario.steps[: doubtful[-1]], real.performed)
    scenario = replace(scenario, steps=tuple(map(_simulated, steps)))
    as_written = _problems(scenario, real.first_leader, slack_s=0.0)
    if not real.failed and not any(as_written[number] for number in doubtful):
        return None
    as_played = _problems(scaled_scenario(scenario, real.time_scale), real.first_leader, real.slack_s)
    for number in doubtful:
        if number == real.failed:
            return _stall_too_short(number, real) if as_played[number] and not as_written[number] else None
        if as_written[number] and not as_played[number]:
            text = f"{as_written[number]}; this is the simulator's result, because real timing is too coarse to decide"
            return CheckResult(EXPECTED, FAILED, text, "change the expectation, or the lab's timers")
        if as_written[number] and number in real.late:
            text = f"step {number} was met only after its `within_s`, and the simulator cannot tell why"
            return CheckResult(EXPECTED, INCONCLUSIVE, text, "raise `within_s`")
    return None


def _doubtful_steps(scenario: Scenario, real: RealSteps) -> Iterator[int]:
    """Yield the numbers of the steps whose real result may depend on the timing."""
    has_slow_link = False
    for number, step in enumerate(scenario.steps, 1):
        expect = step.expect or Expectation(0.0)
        has_slow_link |= isinstance(step.action, DegradeLinks)
        if real.failed:
            is_doubtful = number == real.failed and bool(expect.unserved)
        else:
            # A stall can hide in a hold, and over a slow link, every reply may come too late.
            may_miss_stall = bool(expect.served or expect.healthy) and (expect.hold or has_slow_link)
            may_miss_handover = bool(expect.online) and expect.hold and has_slow_link
            is_doubtful = number in real.late or may_miss_stall or may_miss_handover
        if is_doubtful:
            yield number


def _after_unsimulated_fault(scenario: Scenario, doubtful: Sequence[int], real: RealSteps) -> CheckResult | None:
    """Return an inconclusive result if a doubtful step has passed, and is about a fault that the simulator lacks."""
    lacking: list[Fault] = []  # since the last expectation
    for number, step in enumerate(scenario.steps, 1):
        if isinstance(step.action, Fault) and step.action.not_simulated:
            lacking.append(step.action)
        stalling = [fault for fault in lacking if fault.values().get("target") in (ARRAY, SWITCH)]
        if stalling and number in doubtful and not real.failed:
            why = f"the simulator cannot play `{describe_action(stalling[0])}`"
            if number in real.late:
                text = f"step {number} was met only after its `within_s`, and {why}"
                return CheckResult(EXPECTED, INCONCLUSIVE, text, "raise `within_s`")
            if real.time_scale < 1:
                text = f"step {number} could miss a short stall at a time scale of {real.time_scale:g}, and {why}"
                return CheckResult(EXPECTED, INCONCLUSIVE, text, "use --time-scale 1")
        if step.expect is not None:
            lacking = []
    return None


def _stall_too_short(number: int, real: RealSteps) -> CheckResult:
    text = (
        f"step {number} expects a stall that is shorter than {CHECK_TIMEOUT_S:g} real seconds at a time scale of "
        f"{real.time_scale:g}, so the VM still counts as served"
    )
    return CheckResult(EXPECTED, INCONCLUSIVE, text, "use --time-scale 1")


def _as_performed(steps: Sequence[ScenarioStep], performed: Sequence[Action]) -> Iterator[ScenarioStep]:
    """Yield the steps with the nodes that their roles, such as "leader", meant in the real lab."""
    actions = iter(performed)
    for step in steps:
        yield step if step.action is None else replace(step, action=next(actions, step.action))


def _simulated(step: ScenarioStep) -> ScenarioStep:
    """Return a step without a fault that only a running lab has."""
    return replace(step, action=None) if isinstance(step.action, Fault) and step.action.not_simulated else step


def _problems(scenario: Scenario, leader: str, slack_s: float) -> dict[int, str]:
    """Play all steps, also after one has failed. Return why each has failed or "", by its number."""
    problems = dict.fromkeys(range(1, len(scenario.steps) + 1), _NOT_PLAYED)
    with suppress(InvariantViolation):  # `hvc sim run` reports it
        if (lab := _started(scenario, leader, slack_s)) is not None:
            runner = ScenarioRunner(scenario, lab)
            for number in problems:
                problems[number] = run_in_virtual_time(runner.run_step(number))
            if (slower := lab.with_room()) is not None:
                return _problems(slower, leader, slack_s)
    return problems


def _started(scenario: Scenario, leader: str, slack_s: float) -> SimulatedScenarioLab | None:
    """Return a started lab with this leader, or None if it is not healthy. Raises _LeaderNotElected."""
    first_seed = 1 if scenario.seed is None else scenario.seed
    for seed in range(first_seed, first_seed + _SEEDS_PER_NODE * len(scenario.lab.nodes)):
        lab = SimulatedScenarioLab(scenario, seed, slack_s)
        if lab.start():
            return None
        elected = lab.world.hosts.injector.leader()
        if not leader or elected is None or elected.name == leader:
            return lab
    raise _LeaderNotElected
