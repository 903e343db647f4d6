"""Collects the faults of a run as the steps of a scenario, so that it can be replayed."""

from __future__ import annotations

import time

from model.scenario.actions import Action
from model.scenario.scenario import Expectation, ScenarioStep, accepting_any_reply
from model.values import replace
from orchestrator.driver.driver import Driver
from orchestrator.operate.nested.drivers import nested_drivers


class FaultSchedule:
    """The steps so far. A scenario's times are at Windows Server's speed, so real times are divided by the scale.

    `omitted` describes what has happened but has no step.
    """

    def __init__(self, driver: Driver) -> None:
        self.steps: list[ScenarioStep] = []
        self.omitted: list[str] = []
        self._time_scale = driver.definition.properties.time_scale
        self._guest_nodes: set[str] = set()
        for guests in nested_drivers(driver):
            self._guest_nodes.update(node.name for node in guests.initial_definition.nodes)
        self._caught_up_s = time.monotonic()

    def action(self, action: Action) -> None:
        self.steps.append(accepting_any_reply(ScenarioStep(action)))

    def wait(self, real_s: float) -> None:
        steps = self.steps
        if not steps or steps[-1].expect is not None:
            steps.append(ScenarioStep())
        steps[-1] = replace(steps[-1], wait_s=round(steps[-1].wait_s + real_s / self._time_scale, 1))

    def catch_up(self) -> None:
        """Add a wait for the time since the last call."""
        now_s = time.monotonic()
        self.wait(now_s - self._caught_up_s)
        self._caught_up_s = now_s

    def expect(self, real_s: float, *, healthy: bool = False, served: tuple[str, ...] = ()) -> None:
        """Add an expectation. A guest node has no clients of its own, so it only has to be online."""
        online = tuple(vm for vm in served if vm in self._guest_nodes)
        served = tuple(vm for vm in served if vm not in online)
        expectation = Expectation(round(real_s / self._time_scale, 1), healthy=healthy, online=online, served=served)
        self.steps.append(ScenarioStep(expect=expectation))
