"""Runs a scenario file in the simulator.

`runs.scenario` plays the steps, and the checkers verify the invariants. Times are virtual seconds,
multiplied by the lab's time scale.
"""

from __future__ import annotations

from dataclasses import dataclass

from model.history.facts import Fact
from model.lab.scenario_file import Scenario
from model.status.redundancy import warning_line
from runs.clock import run_in_virtual_time
from runs.scenario.runner import ScenarioRunner
from sim.checkers.lab_state import cluster_view
from sim.faults.schedule import ScheduledAction
from sim.world.interface import InvariantViolation

from .lab import SimulatedScenarioLab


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


def run(scenario: Scenario, seed: int = 1) -> SimulationResult:
    """Run a scenario in the simulator. The scenario's own seed, if it has one, overrides `seed`."""
    lab = SimulatedScenarioLab(scenario, seed if scenario.seed is None else scenario.seed)
    runner = ScenarioRunner(scenario, lab)
    problem = ""
    warning = ""
    try:
        lab.world.start()
        if not scenario.timed:
            problem = lab.settle()
            warning = "" if problem else warning_line(cluster_view(lab.world.hosts.world))
        problem = problem or run_in_virtual_time(runner.run_steps())
    except InvariantViolation as error:
        problem = str(error)
    return SimulationResult(
        problem, lab.now_s(), lab.world.facts(), tuple(lab.performed), warning, tuple(runner.no_effect)
    )
