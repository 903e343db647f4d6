"""Runs a scenario file in the simulator.

`runs.scenario` plays the steps, and the checkers verify the invariants. Times are virtual seconds,
multiplied by the lab's time scale.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from model.errors import Exit, Failure
from model.formats.wording import listed
from model.history.facts import Fact
from model.lab.lab import LAB_TIME_SCALE
from model.lab.scenario_file import Scenario
from model.scenario.criteria import Criteria
from model.scenario.faults import Fault
from model.status.redundancy import warning_line
from model.values import replace
from runs.clock import run_in_virtual_time
from runs.recording.groups import ClientChoice
from runs.recording.limits import REQUEST_S
from runs.recording.recorder import RecorderOptions
from runs.scenario.ending import end_steps
from runs.scenario.lab import SLACK_S
from runs.scenario.replay import criteria_for
from runs.scenario.runner import ScenarioRunner
from runs.verdict.availability import DOWNTIME, RECOVERS
from runs.verdict.check import FAILED
from runs.verdict.judge import RunVerdict
from runs.verdict.records import StepsEnded
from sim.checkers.lab_state import cluster_view
from sim.faults.schedule import ScheduledAction
from sim.history.recorder import SimulatedRecorder
from sim.world.interface import InvariantViolation

from .cluster import HEALTHY_WITHIN_S
from .lab import SimulatedScenarioLab, scaled_scenario


@dataclass(frozen=True, slots=True)
class SimulationResult:
    """The result of a scenario's steps. `problem` is "" if all expectations were met and all invariants held."""

    problem: str
    virtual_s: float
    facts: tuple[Fact, ...]
    performed: tuple[ScheduledAction, ...] = ()
    warning: str = ""  # names the VMs that had nowhere to fail over at the start
    no_effect: tuple[str, ...] = ()
    """A note for each step whose fault changed nothing."""
    verdict: RunVerdict | None = None
    """The verdict of `hvc run`, if it was asked for. It also covers the repair that follows the steps."""


def require_simulated(*scenarios: Scenario) -> None:
    """Raise Failure USAGE, which lists the steps that only a running lab can play."""
    found = []
    for scenario in scenarios:
        for number, step in enumerate(scenario.steps, 1):
            if isinstance(step.action, Fault) and step.action.not_simulated:
                found.append(f"{scenario.name}: step {number}: {step.action.not_simulated}")
    if found:
        text = "\n".join(["only a running lab can do this; nothing was simulated", *found])
        raise Failure(Exit.USAGE, text, "run it with `hvc run FILE`")


def run(scenario: Scenario, seed: int = 1, *, with_verdict: bool = False) -> SimulationResult:
    """Run a scenario in the simulator. The scenario's own seed, if it has one, overrides `seed`.

    If the clients fill a disk, the scenario is run again with rarer writes. If it has limits in real seconds, it is
    also run at the timing at which they apply.
    """
    result = _run_with_room(scenario, seed, with_verdict=with_verdict)
    if result.verdict is None or result.verdict.problems:
        return result
    return replace(result, verdict=_with_limits_at_their_timing(scenario, seed, result.verdict))


def _limits_time_scale(scenario: Scenario) -> float | None:
    """Return the timing at which a scenario's limits apply, if it has any and is simulated at another timing."""
    stated = scenario.criteria
    if stated is None or not (stated.max_downtime_s or stated.max_recovery_s):
        return None
    time_scale = stated.time_scale or LAB_TIME_SCALE
    return None if time_scale == scenario.lab.properties.time_scale else time_scale


def _with_limits_at_their_timing(scenario: Scenario, seed: int, passed: RunVerdict) -> RunVerdict:
    """Fail the limits that are exceeded at their own timing, where delays such as a login to the array weigh more."""
    time_scale = _limits_time_scale(scenario)
    if time_scale is None:
        return passed
    scaled = _run_with_room(scaled_scenario(scenario, time_scale), seed, with_verdict=True, slack_s=SLACK_S).verdict
    assert scaled is not None, "it was asked for"
    exceeded = {}
    for check in scaled.problems:
        if check.name in (DOWNTIME, RECOVERS) and check.outcome is FAILED:
            exceeded[check.name] = replace(check, text=f"at a time scale of {time_scale:g}, {check.text}")
    if scaled.problems and not exceeded:
        why = scaled.problems[0].text
        passed.timeline.notes.append(f"the limits were not confirmed at a time scale of {time_scale:g}, where {why}")
    return replace(passed, checks=tuple(exceeded.get(check.name, check) for check in passed.checks))


def _run_with_room(scenario: Scenario, seed: int, *, with_verdict: bool, slack_s: float = 0.0) -> SimulationResult:
    played = scenario
    while True:
        lab = SimulatedScenarioLab(played, seed if scenario.seed is None else scenario.seed, slack_s)
        notes = [scenario.note] if scenario.note else []
        if played is not scenario:
            notes.append(f"each client wrote only every {played.requests_every_s:g} s, so that its VM's disk had room")
        result = _play(played, lab, notes, with_verdict=with_verdict)
        if (slower := lab.with_room()) is None:
            return result
        played = slower


def _play(
    scenario: Scenario, lab: SimulatedScenarioLab, notes: Sequence[str], *, with_verdict: bool
) -> SimulationResult:
    if with_verdict:
        criteria = _criteria(scenario)
        clients = ClientChoice(guest_nodes=criteria is not None)
        options = RecorderOptions(
            scenario.name, criteria, own_lab=True, request_s=_request_s(scenario), clients=clients
        )
        lab.recorder = SimulatedRecorder([cluster.world for cluster in lab.world.clusters], options)
    runner = ScenarioRunner(scenario, lab)
    warning = ""
    is_intact = True
    try:
        problem = lab.start()
        if not scenario.timed and not problem:
            warning = warning_line(cluster_view(lab.world.hosts.world))
        problem = problem or run_in_virtual_time(runner.run_steps())
    except InvariantViolation as error:
        problem = str(error)
        is_intact = False
    result = SimulationResult(
        problem, lab.now_s(), lab.world.facts(), tuple(lab.performed), warning, tuple(runner.no_effect)
    )
    if lab.recorder is None:
        return result
    lab.recorder.begin()  # the lab may never have become healthy
    for note in notes:
        lab.recorder.note(note)
    if lab.spared_processes and not problem and not scenario.timed:  # a campaign's history repeats what happened
        names = listed(lab.spared_processes)
        lab.recorder.error(f"the fault of {names} has not happened; lower its `at_effect`, or wait longer after it")
    verdict = run_in_virtual_time(_conclude(scenario, runner, lab.recorder, problem, is_intact=is_intact))
    return replace(result, virtual_s=lab.now_s(), verdict=verdict)


def _request_s(scenario: Scenario) -> float:
    """Return the virtual time that a client's timeout is worth at the timing that `hvc run` would use."""
    recorded_scale = None if scenario.criteria is None else scenario.criteria.time_scale
    return REQUEST_S / (recorded_scale or LAB_TIME_SCALE) * scenario.lab.properties.time_scale


def _criteria(scenario: Scenario) -> Criteria | None:
    if scenario.criteria is not None and scenario.criteria.time_scale is None:  # the timing that `hvc run` would use
        scenario = replace(scenario, criteria=replace(scenario.criteria, time_scale=LAB_TIME_SCALE))
    criteria = criteria_for(scenario, scenario.definition, in_recorded_lab=True)
    if criteria is None or not criteria.commands:
        return criteria
    omitted = "the commands in [verdict] (use `hvc run`)"
    return replace(criteria, workload="", verify="", client="", omits=(omitted, *criteria.omits))


async def _conclude(
    scenario: Scenario, runner: ScenarioRunner, recorder: SimulatedRecorder, problem: str, *, is_intact: bool
) -> RunVerdict:
    """Return the verdict. A world that has violated an invariant is not `is_intact`, and runs no further."""
    steps = len(scenario.steps)
    if (time_scale := _limits_time_scale(scenario)) is not None:
        recorder.note(
            f"the limits apply at a time scale of {time_scale:g}, and were converted to virtual seconds. They do not "
            "cover the time that real processes need to start and work; `hvc run` measures that"
        )
    try:
        if not await end_steps(runner, recorder, steps, problem, watch=recorder.poll):
            await recorder.until_served(recorder.default_limit_s(HEALTHY_WITHIN_S))
        elif is_intact:  # the clients may not have had their first turn
            await recorder.until_served(_request_s(scenario))
    except InvariantViolation as error:
        recorder.history.add(StepsEnded(steps, f"after the last step: {error}", at_s=recorder.clock.now_s()))
    await recorder.finish()
    return await recorder.verdict()
