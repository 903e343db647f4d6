"""A lab of processes or containers as the scenario runner uses it."""

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from functools import reduce
from itertools import chain
from typing import Final

from model.cluster.vocabulary import US_PER_S
from model.errors import Failure
from model.lab.lab import LAB_TIME_SCALE
from model.scenario.actions import Action, Submit
from model.scenario.faults import Fault, GuestFault, KillProcess, PartitionNodes, RepairAll
from model.scenario.nested import merge_observations, shared_with, targets_nested
from model.scenario.replies import PollReply
from model.scenario.scenario import Expectation, Observation
from model.status.health import summarize
from orchestrator.observe.readiness import boot_allowance_s
from orchestrator.recording.judged_run import JudgedRun
from orchestrator.waiting import RealClock, waiting_for
from runs.clock import Clock, ShownWait
from runs.recording.visible_faults import is_watched
from runs.scenario.lab import SLACK_S, FindProblems, Injection

from .cluster import ClusterUnderTest

HEALTHY_S: Final = 60.0


def _no_request() -> None:
    return None


class RunningScenarioLab:
    """Implements `ScenarioLab`. `clusters` has the host cluster first. Call `end` to release its resources."""

    poll_s = 0.1  # one heartbeat at the usual time scale

    def __init__(self, clusters: Sequence[ClusterUnderTest], judged: JudgedRun | None = None) -> None:
        self.clock: Clock = RealClock()
        self.time_scale = clusters[0].driver.definition.properties.time_scale
        self.performed: list[Action] = []
        """The actions so far, with their nodes' names."""
        self._clusters = clusters
        self._judged = judged
        self._unobserved_reply: PollReply = _no_request

    async def end(self) -> None:
        """Cancel unfinished requests and close the injectors' clients."""
        for cluster in self._clusters:
            await cluster.injector.end()

    @property
    def owed_repairs(self) -> list[Fault]:
        return list(chain.from_iterable(cluster.injector.owed for cluster in self._clusters))

    async def inject(self, action: Action) -> Injection:
        nested = (cluster for cluster in self._clusters[1:] if targets_nested(action, cluster.driver.definition))
        cluster = next(nested, self._clusters[0])
        action = await cluster.injector.resolve(action)
        self.performed.append(action)
        before = self._fault_state()
        await self._inject_and_record(cluster, action)
        changed = before != self._fault_state()
        other_side = cluster.injector.other_side if isinstance(action, PartitionNodes) else ()
        return Injection(changed, cluster.injector.last_reply, other_side)

    def _fault_state(self) -> list[object]:
        return [cluster.injector.fault_state() for cluster in self._clusters]

    async def _inject_and_record(self, cluster: ClusterUnderTest, action: Action) -> None:
        if self._judged is None:
            await self._inject(cluster, action)
            return
        recorder = self._judged.recorder
        if self._unobserved_reply() is not None:  # a VM that has just moved must not seem to fail over
            self._unobserved_reply = _no_request
            await recorder.poll()
            await self._judged.watcher.poll()
        elif recorder.pending_failovers() and recorder.timeline.began.criteria is not None:
            await recorder.poll()  # the new owners must be known before a lost host returns
        if self._judged.application is not None and isinstance(action, Fault) and not action.IS_REPAIR:
            await self._judged.application.burst()
        began_s = self.clock.now_s()
        await self._inject(cluster, action)
        age_s = self.clock.now_s() - began_s
        recorder.record_step(action, cluster.driver.definition, reply=cluster.injector.last_reply, age_s=age_s)
        if isinstance(action, Submit):
            self._unobserved_reply = cluster.injector.last_reply
        if isinstance(action, GuestFault):  # only the nodes know which VMs are paused
            await recorder.poll()
        if is_watched(action):
            await self._judged.watcher.poll()
        if isinstance(action, KillProcess) and recorder.timeline.began.criteria is not None:
            await recorder.poll()  # the next step may start the host before the next regular poll

    async def _inject(self, cluster: ClusterUnderTest, action: Action) -> None:
        await cluster.injector.inject(action)
        for nested in self._clusters[1:]:
            shared = shared_with(action, nested.driver.definition)
            if isinstance(shared, RepairAll):
                await nested.injector.repair_all(start=False)  # guest nodes start with their VMs
            elif shared is not None:
                await nested.injector.inject(shared)

    async def observe(self, expect: Expectation | None = None) -> Observation:
        return reduce(merge_observations, [await cluster.observe(expect) for cluster in self._clusters])

    async def slack_s(self, expect: Expectation) -> float:
        needs_guests = expect.served or expect.healthy
        return SLACK_S + (await boot_allowance_s(self._clusters[0].driver) if needs_guests else 0.0)

    async def problem(self, find: FindProblems, *, wait: bool, at_least_s: float = 0.0) -> str:
        for cluster in self._clusters:
            if wait:
                limit_s = max(at_least_s, await stretched(HEALTHY_S, cluster))
                try:
                    await cluster.observer.until(
                        lambda now: not find(now.lab_state()), "a healthy lab", limit_s, clients=True
                    )
                except Failure as error:
                    return error.text
            elif found := find((await cluster.observer.snapshot()).lab_state()):
                return summarize(found)
        return ""

    def waiting_for(self, goal: str) -> AbstractContextManager[ShownWait]:
        return waiting_for(goal)

    async def explain(self, progress: Callable[[str], None]) -> None:
        """Print the latest facts, to help explain a failure."""
        facts: list[tuple[int, str]] = []
        for cluster in self._clusters:
            facts += await cluster.last_facts()
        facts.sort()
        for at_us, line in facts:
            progress(f"{(at_us - facts[-1][0]) / US_PER_S:+8.3f} s  {line}")


async def stretched(timeout_s: float, level: ClusterUnderTest) -> float:
    """Return a timeout that was chosen for LAB_TIME_SCALE, made longer for slower timers and for booting guests."""
    factor = max(1.0, level.driver.definition.properties.time_scale / LAB_TIME_SCALE)
    return timeout_s * factor + await boot_allowance_s(level.driver)
