"""A simulated lab as the scenario runner uses it. Times are virtual seconds."""

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from itertools import chain
from typing import Final

from model.cluster.move_types import longest_quick_move_s
from model.cluster.vocabulary import US_PER_S
from model.errors import Exit, Failure
from model.lab.embedded import at_time_scale
from model.lab.scenario_file import Scenario
from model.scenario.actions import Action
from model.scenario.faults import Fault, GuestFault, RepairAll, StartProcess, ThawProcess
from model.scenario.injection import ROLE_TIMEOUT_S
from model.scenario.scenario import Expectation, Observation
from model.status.health import summarize
from model.values import replace
from runs.clock import Clock, ShownWait
from runs.scenario.lab import FindProblems, Injection
from sim.checkers.lab_state import checked_state
from sim.faults.injector import NoSuchTarget, NotElected
from sim.faults.lasting import doomed_processes
from sim.faults.schedule import ScheduledAction
from sim.history.recorder import SimulatedRecorder

from .cluster import SimulatedCluster, simulated_lab, start_delay_s

POLL_US: Final = US_PER_S // 4
OPERATION_TIMEOUT_S: Final = 600
"""How long a step waits for a stop or a step with `retry` to finish, apart from saving and restoring a VM."""
MAX_INTERVAL_S: Final = 3600
"""A disk that fills with writes this rare is simply too small."""


def scaled_scenario(scenario: Scenario, scale: float) -> Scenario:
    """Return a scenario with the timing that it has in a running lab at this time scale."""
    return replace(scenario, lab=at_time_scale(scenario.lab, scale), requests_every_s=scenario.requests_every_s * scale)


class SimulatedScenarioLab:
    """Implements `ScenarioLab`, and is its own clock. `performed` has the actions so far, with their nodes' names.

    Whatever lets time pass raises InvariantViolation if a checker finds one.
    """

    poll_s = POLL_US / US_PER_S

    def __init__(self, scenario: Scenario, seed: int, slack_s: float = 0.0) -> None:
        self.world = simulated_lab(
            scenario.lab, seed, requests_every_s=scenario.requests_every_s, cluster_id=scenario.name
        )
        self.clock: Clock = self
        self.time_scale = scenario.lab.properties.time_scale
        self.performed: list[ScheduledAction] = []
        self.recorder: SimulatedRecorder | None = None
        self.reason = ""
        self._scenario = scenario
        self._repaired_too_soon: set[str] = set()
        self._slack_s = slack_s
        for cluster in self.world.clusters:
            cluster.injector.luns.is_like_hvc = not scenario.timed
            cluster.world.link_table.time_scale = self.time_scale

    @property
    def owed_repairs(self) -> list[Fault]:
        return list(chain.from_iterable(cluster.injector.owed for cluster in self.world.clusters))

    @property
    def spared_processes(self) -> list[str]:
        """The processes whose kill or freeze has not happened, because they never reached its `at_effect`."""
        return sorted(self._repaired_too_soon | self._doomed_processes())

    def _doomed_processes(self) -> set[str]:
        return set().union(*(doomed_processes(cluster.world) for cluster in self.world.clusters))

    def with_room(self) -> Scenario | None:
        """Return the scenario with rarer writes if a client has filled its VM's disk, an outage that no step means."""
        scenario = self._scenario
        has_filled_disk = any(cluster.world.clients.has_filled_disk for cluster in self.world.clusters)
        if scenario.timed or not has_filled_disk or scenario.requests_every_s > MAX_INTERVAL_S * self.time_scale:
            return None
        return replace(scenario, requests_every_s=4 * scenario.requests_every_s)

    def now_s(self) -> float:
        return self.world.now / US_PER_S

    async def sleep(self, seconds: float) -> None:
        self.world.run_until(self.world.now + round(seconds * US_PER_S))

    def start(self) -> str:
        """Start the lab and, unless the scenario is timed, wait until it is healthy. Return why it is not, or ""."""
        world = self.world
        world.start()
        if self._scenario.timed:
            self._begin_recording()
            return ""
        end_us = self._deadline(world.healthy_within_s + start_delay_s(self._scenario.lab))
        self._while(lambda: "" if world.hosts.injector.quorum() else "no quorum", end_us)  # cheaper than health
        if problems := self._while(lambda: "; ".join(world.problems()), end_us):
            return f"not healthy at the start: {problems}"
        self._begin_recording()
        world.run_until(self._deadline(3))
        self._while(self._awaited_write, self._deadline(world.healthy_within_s))
        return ""

    def _begin_recording(self) -> None:
        if self.recorder is not None:
            self.recorder.begin()

    def _awaited_write(self) -> str:
        """Return a client that has not been served yet, if the verdict needs a write from before the faults."""
        if self.recorder is None or self.recorder.timeline.began.criteria is None:
            return ""
        return next(iter(self.recorder.timeline.unserved_since(0.0)), "")

    async def inject(self, action: Action, cluster: SimulatedCluster | None = None) -> Injection:
        """Inject an action. Before and after it, wait for what the injector of running labs waits for.

        An operation goes to `cluster` if that is given, because one such as `set_cluster` names no cluster.
        """
        world = self.world
        recorder = self.recorder
        self._wait_for_operations(action)
        if isinstance(action, GuestFault) and world.last_reply() is None and not self._scenario.timed:
            world.run_until(world.now + POLL_US)  # a running lab is polled first, and a request takes effect meanwhile
        end_us = self._deadline(0 if self._scenario.timed else ROLE_TIMEOUT_S)
        while True:
            before = world.fault_state()
            doomed = self._doomed_processes()
            try:
                with nullcontext() if recorder is None else recorder.injecting(action, lambda: world.last_reply):
                    self.performed.append(ScheduledAction(world.now, world.inject(action, cluster)))
                break
            except NoSuchTarget as error:
                if not isinstance(error, NotElected) or world.now >= end_us:
                    raise Failure(Exit.NOT_FOUND, str(error)) from None
            world.run_until(world.now + POLL_US)
        changed = world.fault_state() != before
        if isinstance(action, Fault) and self._scenario.timed and recorder is not None:
            recorder.require_started_clients()
        if isinstance(action, StartProcess | ThawProcess | RepairAll):
            self._repaired_too_soon |= doomed - self._doomed_processes()
        self._wait_for_operations(None)
        return Injection(changed, world.last_reply, world.other_side)

    def _wait_for_operations(self, action: Action | None) -> None:
        if self._scenario.timed:  # it must replay its history exactly
            return
        limit_s = OPERATION_TIMEOUT_S + longest_quick_move_s(self.world.hosts.world.definition) / self.time_scale
        if awaited := self._while(lambda: self.world.waits_for(action), self._deadline(limit_s)):
            raise Failure(Exit.NOT_FOUND, f"timed out after {limit_s:.0f} s waiting for {awaited}")

    async def observe(self, expect: Expectation | None = None) -> Observation:
        seen = self.world.observe(expect)
        # Liveness says what must happen in the end, so it cannot be required at every moment of a hold.
        if expect is None or not expect.healthy or expect.hold or seen.problems:
            return seen
        return replace(seen, problems=tuple(self.world.liveness_problems()))

    async def slack_s(self, expect: Expectation) -> float:
        return self._slack_s

    async def problem(self, find: FindProblems, *, wait: bool, at_least_s: float = 0.0) -> str:
        def describe() -> str:
            found: list[str] = []
            for cluster in self.world.clusters:
                found += find(checked_state(cluster.world, self.world.run_until))
            return summarize(found)

        limit_s = max(OPERATION_TIMEOUT_S, at_least_s / self.time_scale)
        return self._while(describe, self._deadline(limit_s if wait else 0))

    def waiting_for(self, goal: str) -> AbstractContextManager[ShownWait]:
        return nullcontext(self)  # nobody waits for virtual time

    def _deadline(self, scenario_s: float) -> int:
        return self.world.now + int(scenario_s * self.time_scale * US_PER_S)

    def _while(self, obstacle: Callable[[], str], end_us: int) -> str:
        """Run the lab until `obstacle` returns "" or the time is up, and return its last result."""
        while (found := obstacle()) and self.world.now < end_us:
            self.world.run_until(self.world.now + POLL_US)
        return found
