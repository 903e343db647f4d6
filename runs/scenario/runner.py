"""Plays the steps of a scenario. `model.scenario` decides whether an observation meets an expectation."""

import math
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, TypeAlias

from model import operations as op
from model.cluster.move_types import longest_quick_move_us
from model.cluster.vocabulary import US_PER_S
from model.errors import Exit, Failure
from model.formats.wording import listed
from model.lab.scenario_file import Scenario
from model.scenario.actions import Action, Submit, describe_action
from model.scenario.faults import BreakVm, Fault, KillProcess, RepairAll
from model.scenario.injection import ROLE_TIMEOUT_S, stop_in
from model.scenario.replies import NO_REPLY, ExpectedReplies, PollReply, RequestReply
from model.scenario.scenario import (
    NO_LEADER,
    OK,
    Expectation,
    Observation,
    ScenarioStep,
    is_unknown,
    unmet,
    unmet_without_leader,
)
from model.scenario.targets import ORCHESTRATOR, OTHER_SIDE
from model.status import health
from model.status.served import CHECK_TIMEOUT_US
from model.storage.location import OrderState
from model.values import replace
from runs.clock import ShownWait

from .continuity import Continuity, after_handovers, holds_from_action, in_transit
from .lab import ScenarioLab
from .moves import RequestedMoves, may_move

CheckPrograms: TypeAlias = Callable[[Sequence[str]], Awaitable[None]]

LAST_REPLIES_S: Final = 600
"""How long a scenario waits for the replies that are missing after its last step, on the lab's clock."""
_MIGRATIONS: Final = Expectation(0.0, migration="live")
"""Makes a lab read its facts, which tell how each VM was moved or started, and when a role's resources changed."""


class StepNotPlayed(Failure):
    """The step `number` needs a process that does not reply, which says nothing about the cluster."""

    def __init__(self, number: int, cause: Failure) -> None:
        super().__init__(cause.status, f"step {number} could not be played: {cause.text}", cause.remedy)
        self.number = number


class ScenarioRunner:
    """Runs one scenario in one lab.

    Attributes:
        no_effect: A note for each step whose fault changed nothing.
        late_steps: The numbers of the steps whose expectation was met only in the lab's extra time.
        overdue_steps: The numbers of the steps whose `within_s` had passed since their `at_s` when they began.
        failed_step: The number of the step that has ended the run, or 0.
        not_recovered: For each cluster, the problems that `recover` has accepted, and why.
        expected_until_s: Until when the steps have said what the faults must do, on the lab's clock.
    """

    def __init__(self, scenario: Scenario, lab: ScenarioLab) -> None:
        self.no_effect: list[str] = []
        self.late_steps: list[int] = []
        self.overdue_steps: list[int] = []
        self.failed_step = 0
        self.not_recovered: dict[str, list[str]] = {}
        self.expected_until_s = math.inf if scenario.timed else -math.inf
        self._scenario = scenario
        self._guest_nodes = [] if scenario.nested is None else [node.name for node in scenario.nested.nodes]
        self._lab = lab
        self._saving_s = math.ceil(longest_quick_move_us(scenario.definition.groups, lab.time_scale) / US_PER_S)
        self._remembered = Observation()
        self._replies = ExpectedReplies()
        self._moves = RequestedMoves()
        expectations = [step.expect for step in scenario.steps if step.expect is not None]
        self._expects_moves = any(expect.migration or expect.storage_migration for expect in expectations)
        self._other_side: tuple[str, ...] = ()
        self._last_fault_us = -math.inf
        self._last_repair_us = -math.inf
        self._damaged_nodes: set[str] = set()
        self._stopped_nodes: set[str] = set()  # the guest nodes whose VMs a step has stopped

    async def run_steps(self, started_s: float = 0.0, check_programs: CheckPrograms | None = None) -> str:
        """Run all steps, and return the first failure or "". Raises Failure if the lab cannot be reached.

        `started_s` is when the lab started, on its clock. `check_programs` gets the groups that a step has found
        online just before a repair, because their programs may work only on the host that returns.
        """
        for number in range(1, len(self._scenario.steps) + 1):
            problem = await self.run_step(number, started_s)
            if problem or self._replies.problem():
                self.failed_step = number
                return self._replies.problem() or problem
            if check_programs is not None and (groups := self._online_before_repair(number)):
                await check_programs(groups)
        end_us = self._now_us() + (LAST_REPLIES_S + self._saving_s) * US_PER_S
        while self._replies.unanswered() and not self._replies.problem() and self._now_us() < end_us:
            await self._lab.clock.sleep(self._lab.poll_s)
        return self._replies.problem(final=True)

    def _online_before_repair(self, number: int) -> tuple[str, ...]:
        """Return the groups that a step expects to be online or served, if a repair follows at no set time."""
        step, *later = self._scenario.steps[number - 1 :]
        if step.expect is None or self._scenario.timed:
            return ()
        following = later[0].action if later else RepairAll()
        is_repair = isinstance(following, Fault) and following.IS_REPAIR
        ends_drain = isinstance(following, Submit) and isinstance(following.operation, op.Resume)
        return (*step.expect.online, *step.expect.served) if is_repair or ends_drain else ()

    async def run_step(self, number: int, started_s: float = 0.0) -> str:
        """Run the scenario's next step when it is due, and return why it failed or "". Raises Failure."""
        step = self._scenario.steps[number - 1]
        if number == 1 and not self._scenario.timed:
            self._remembered = await self._lab.observe()
        if step.at_us is not None:
            due_us = round(started_s * US_PER_S + step.at_us * self._lab.time_scale)
            if step.expect is not None and self._now_us() > due_us + self._duration_us(step.expect.within_s):
                self.overdue_steps.append(number)
            await self._sleep_until(due_us)
        return await self.step(step, number)

    async def step(self, step: ScenarioStep, number: int = 1) -> str:
        """Perform one step, and return why it failed or "". Raises Failure as `run_steps` does."""
        if step.remember:
            self._remembered = await self._lab.observe()
        before = await self._lab.observe() if holds_from_action(step) else Observation()
        if step.action is not None:
            try:
                await self._act(step.action, step, number)
            except Failure as error:
                if error.status is Exit.UNREACHABLE:
                    raise StepNotPlayed(number, error) from None
                if error.status is not Exit.NOT_FOUND:
                    raise
                return f"step {number}: {error.text}"
        await self._sleep_until(self._now_us() + self._duration_us(step.wait_s))
        expect = step.expect
        if expect is None:
            return ""
        if missing := await self._unmet_in_time(expect, number, before):
            what = "did not hold" if expect.hold else f"was not seen within {expect.within_s:g} s"
            return f"step {number} {what}: {missing}"
        if expect != Expectation(expect.within_s, answered=True):
            self.expected_until_s = max(self.expected_until_s, self._lab.clock.now_s())
        return ""

    async def recover(self, at_least_s: float = 0.0) -> str:
        """Repair the lab if it is not healthy, and wait for it. Return why it has not recovered, or "".

        The wait may take `at_least_s` on the lab's clock, if that is longer than usual.
        """
        lab = self._lab
        if lab.owed_repairs or await lab.problem(self._repairable_problems, wait=False):
            await lab.inject(RepairAll())
            for name in sorted(self._stopped_nodes):
                await lab.inject(Submit(op.PowerVm(name, "start"), retry=True))
            if problem := await lab.problem(self._repairable_problems, wait=True, at_least_s=at_least_s):
                return problem
        if lab.owed_repairs:  # they needed the quorum or the array that has only now returned
            await lab.inject(RepairAll())
        if owed := [describe_action(repair) for repair in lab.owed_repairs]:
            return f"these repairs have failed: {listed(owed)}"
        return ""

    def _repairable_problems(self, state: health.LabState) -> list[str]:
        """Leave out guest nodes whose disks a step has damaged, and a file witness that waits for its next retry."""
        cluster = state.cluster.definition
        repairable, accepted = [], []
        for problem in health.problems(state):
            if problem.subject in self._damaged_nodes:
                accepted.append(f"{problem.text}, and a guest node's damaged disk cannot be restored")
            elif problem == health.NO_WITNESS_VOTE and cluster.file_witness is not None:
                accepted.append(f"{problem.text}, and the cluster retries it only after WitnessRestartInterval")
            else:
                repairable.append(problem.text)
        self.not_recovered[cluster.name] = accepted
        return repairable

    async def _act(self, action: Action, step: ScenarioStep, number: int) -> None:
        if self._expects_moves and may_move(action):
            self._moves.add(number, action, await self._lab.observe(_MIGRATIONS))
        injection = await self._lab.inject(action)
        reply = injection.reply
        match action:
            case Submit(op.MoveStorage(vm), retry=True) if not self._scenario.timed:
                reply = await self._end_of_storage_migration(vm, reply)
        self._replies.add(number, step, reply)
        self._other_side = injection.other_side or self._other_side
        # The requests that `repair` sends take effect later.
        if isinstance(action, Fault) and not isinstance(action, RepairAll) and not injection.changed:
            why = " (the simulator has none)" if action == KillProcess(ORCHESTRATOR) else ""
            self.no_effect.append(f"step {number} changed nothing: {describe_action(action)}{why}")
        if isinstance(action, RepairAll) or (isinstance(action, Fault) and injection.changed and action.IS_REPAIR):
            self._last_repair_us = self._now_us()
        elif isinstance(action, Fault) and injection.changed:
            self._last_fault_us = self._now_us()
        self._follow_guest_nodes(action)

    async def _end_of_storage_migration(self, vm: str, first_reply: PollReply) -> PollReply:
        """Wait as the command does, and return the result. The cluster replies as soon as the move has started."""
        started = first_reply()
        if started is None or started.code != OK:
            return first_reply
        end_us = self._now_us() + LAST_REPLIES_S * US_PER_S
        while True:
            seen = await self._lab.observe()
            state = next((row.storage_migration for name, row in seen.groups.items() if name.lower() == vm.lower()), "")
            if state == OrderState.COMPLETED.value:
                return first_reply
            if state in (OrderState.FAILED.value, OrderState.CANCELLED.value):
                return lambda: RequestReply("failed", f"the storage migration of {vm} ended as {state!r}")
            if not await self._next_poll(end_us):
                return lambda: RequestReply(NO_REPLY, f"the storage migration of {vm} has not ended")

    def _follow_guest_nodes(self, action: Action) -> None:
        if isinstance(action, BreakVm) and action.damages_disk and action.target in self._guest_nodes:
            self._damaged_nodes.add(action.target)
        if (stop := stop_in(action)) is not None:
            self._stopped_nodes.update(name for name in self._guest_nodes if name.lower() == stop.group.lower())

    async def _unmet_in_time(self, expect: Expectation, number: int, before: Observation) -> str:
        """Return what is missing at the deadline or, if the expectation must hold since `before`, at any time."""
        if OTHER_SIDE in expect.off:
            expect = replace(expect, off=(*(name for name in expect.off if name != OTHER_SIDE), *self._other_side))
        end_us = self._now_us() + self._duration_us(expect.within_s)
        slack_us = round(await self._lab.slack_s(expect) * US_PER_S)
        with self._lab.waiting_for(f"the expectation of step {number}") as wait:
            if expect.hold:
                return await self._first_violation(expect, end_us, before)
            return await self._until_met(expect, number, end_us, slack_us, wait)

    async def _until_met(self, expect: Expectation, number: int, end_us: int, slack_us: int, wait: ShownWait) -> str:
        """Return what is missing at the deadline. What was never false is watched for as long as it may change."""
        was_false = is_late = False
        unknown_us = -math.inf
        while True:
            seen = await self._observe(expect)
            if missing := unmet(expect, seen, self._remembered):
                if is_unknown(missing):
                    unknown_us = self._now_us()
                else:
                    was_false = True
                wait.reason = missing
                is_late = self._now_us() >= end_us
                if not await self._next_poll(end_us + slack_us):
                    return missing
                continue
            expect = self._still_uncertain(expect, seen, unknown_us)
            if was_false or expect == Expectation(expect.within_s) or not await self._next_poll(end_us):
                break
        if is_late:
            self.late_steps.append(number)
        return ""

    async def _first_violation(self, expect: Expectation, end_us: int, before: Observation) -> str:
        """Check an expectation until a time. An election is no violation: the next leader tells what has changed."""
        last_met = Observation()
        continuity = Continuity(expect)
        continuity.interruption(before)
        while True:
            seen = await self._observe_past_handovers(expect, last_met if last_met.groups else before)
            missing = unmet(expect, seen, self._remembered)
            awaits_leader = missing.startswith(NO_LEADER)
            if violation := unmet_without_leader(expect, seen, last_met) if awaits_leader else missing:
                return violation
            detailed = await self._lab.observe(_MIGRATIONS) if continuity.has_new_instance(seen) else seen
            if interruption := continuity.interruption(detailed):
                return interruption
            if not awaits_leader:
                last_met = seen
            election_us = self._duration_us(ROLE_TIMEOUT_S) if awaits_leader else 0
            if not await self._next_poll(end_us + election_us):
                return missing or continuity.changed_resource(await self._lab.observe(_MIGRATIONS))

    async def _observe_past_handovers(self, expect: Expectation, earlier: Observation) -> Observation:
        """Observe the lab. A VM that a live migration hands over within a client's timeout has not been down."""
        end_us = self._now_us() + CHECK_TIMEOUT_US
        seen = await self._observe(expect)
        earlier = earlier if earlier.groups else seen
        has_time = True  # look again at least once, however long a busy lab takes to reply
        while has_time and in_transit(seen):
            missing = unmet(expect, seen, self._remembered)
            if not missing or is_unknown(missing):
                break
            has_time = await self._next_poll(end_us)
            seen = after_handovers(earlier, seen, await self._lab.observe(replace(expect, migration="live")))
        return seen

    async def _observe(self, expect: Expectation) -> Observation:
        unanswered = self._replies.unanswered()  # first, so that the observation is newer than the replies
        seen = await self._lab.observe(expect)
        # A guest node is a VM, but it has no clients of its own.
        with_clients = {name: why for name, why in seen.why_unserved.items() if name not in self._guest_nodes}
        seen = replace(seen, unanswered=unanswered, why_unserved=with_clients)
        return self._moves.without_earlier_outcomes(seen) if self._expects_moves else seen

    async def _next_poll(self, end_us: int) -> bool:
        """Wait until the next observation is due. Return False if the time is up, or a reply has failed the run."""
        if self._now_us() >= end_us or self._replies.problem():
            return False
        await self._sleep_until(min(end_us, self._now_us() + round(self._lab.poll_s * US_PER_S)))
        return True

    def _still_uncertain(self, expect: Expectation, seen: Observation, unknown_us: float) -> Expectation:
        """Return the conditions of a true expectation that a recent step may yet make false.

        `unknown_us` is when the cluster last had no answer. A new leader has not yet noticed the earlier faults.
        """
        if expect.migration or expect.storage_migration:  # the next step is meant to interrupt it
            return Expectation(expect.within_s)
        since_us = self._now_us() - self._duration_us(expect.within_s)
        has_open_request = bool(seen.unanswered)
        may_still_show = max(self._last_fault_us, unknown_us) > max(since_us, self._now_us() - seen.loss_shows_us)
        return expect.at_risk(
            of_loss=has_open_request or may_still_show,
            of_return=has_open_request or self._last_repair_us > max(since_us, self._last_fault_us),
            of_move=max(self._last_fault_us, self._last_repair_us) > since_us,
        )

    # Times are whole microseconds, so that a simulated run does not depend on rounding.

    def _now_us(self) -> int:
        return round(self._lab.clock.now_s() * US_PER_S)

    def _duration_us(self, scenario_s: float) -> int:
        return int(scenario_s * self._lab.time_scale * US_PER_S)

    async def _sleep_until(self, end_us: int) -> None:
        await self._lab.clock.sleep(max(0, end_us - self._now_us()) / US_PER_S)
