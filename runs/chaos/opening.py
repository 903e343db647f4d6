"""Opens a default chaos run with the failures that `hvc assess` has chosen, under the lab's own policies."""

from collections.abc import Sequence
from typing import Final

from model import operations as op
from model.cluster.vocabulary import US_PER_S
from model.errors import Failure
from model.formats.wording import format_seconds, listed
from model.scenario.actions import Action, Submit, describe_action
from model.scenario.faults import FaultImpact
from runs.recording.conditions import MARGIN_S
from runs.recording.recorder import Recorder, StopRequest
from runs.recording.schedule import FaultSchedule
from runs.verdict.records import HOSTS, FailureTried, Prediction

from .attacker import POLL_S, Attacker
from .attacks import repair_of
from .design import AssessedFailure
from .lab import ChaosCluster

REPORT_EVERY_S: Final = 10.0


class Opening:
    """Injects assessed failures one at a time, and records what each does. `has_confirmed` is set by an outage."""

    def __init__(
        self, hosts: ChaosCluster, attacker: Attacker, recorder: Recorder, schedule: FaultSchedule, stop: StopRequest
    ) -> None:
        self.has_confirmed = False
        self._hosts = hosts
        self._attacker = attacker
        self._recorder = recorder
        self._clock = recorder.clock
        self._schedule = schedule
        self._stop = stop

    async def run(self, failures: Sequence[AssessedFailure]) -> None:
        """Try each failure, unless the run is stopped or the lab does not return to its first state."""
        for failure in failures:
            await self._attacker.lead_in()
            if not self._attacker.may_continue:
                return
            try:
                await self._try(failure)
            except Failure as error:
                self._recorder.error(f"{failure.name}: {error.text}")

    async def _try(self, failure: AssessedFailure) -> None:
        recorder = self._recorder
        is_weakness = failure.prediction is not Prediction.SURVIVES
        if not_prepared := await self._set_up(failure):
            recorder.note(f"{failure.name} was not tried at its worst: {not_prepared}")
        last = failure.actions[-1]
        text = f"the failure of {failure.name}" if is_weakness else describe_action(last)
        text = failure.name if isinstance(last, Submit) else text
        recorder.say(f"{text}; expected: {failure.expected}" if is_weakness else text)
        impact = FaultImpact.LASTING if is_weakness else FaultImpact.FAILOVER
        fault = recorder.begin_fault(last.category, text, impact, survivable=not is_weakness)
        injected: list[Action] = []
        refusal = ""
        not_injected = ""
        down: list[str] = []
        try:
            refusal, not_injected = await self._inject(failure, injected)
            if not not_injected:
                down = await self._await_outcome(failure, is_refused=bool(refusal))
        finally:
            await self._repair(injected)
            recorder.end_fault(fault, not_injected)
        if down or not self._stop.is_set():  # a wait that was cut short shows no survival
            tried = FailureTried(
                name=failure.name,
                fault=fault,
                prediction=failure.prediction,
                expected=failure.expected,
                advice=failure.advice,
                down=tuple(down),
                refusal=refusal,
                not_injected=not_injected,
                at_s=self._clock.now_s(),
            )
            recorder.history.add(tried)
        self.has_confirmed |= bool(down or refusal)
        await self._attacker.recover(fault, as_operator=is_weakness or self.has_confirmed)
        if is_weakness:
            await self._attacker.fail_back()

    async def _set_up(self, failure: AssessedFailure) -> str:
        """Bring about the worst condition for a failure. Return why that has failed, or ""."""
        problems = []
        for action in failure.setup:  # all of them, since the later ones return the votes that the earlier ones take
            problems.append(await self._attacker.perform(HOSTS, action))
            if not await self._until_votes_settle():
                problems.append(f"the votes did not settle after {describe_action(action)}")
        if failure.setup:
            await self._attacker.recover()
        return next(filter(None, problems), "")

    async def _until_votes_settle(self) -> bool:
        """Wait for the effects of a NodeWeight, which follow its reply. Return False if they take too long.

        A leader that gets its weight back before it has handed over would stay the leader.
        """
        self._schedule.wait(self._attacker.detection_s)
        end_s = self._clock.now_s() + self._recorder.default_limit_s(self._attacker.detection_s)
        while self._clock.now_s() < end_s:
            cluster = (await self._hosts.state()).cluster
            weighted = [node.id for node in cluster.nodes if node.weight]
            if cluster.are_votes_settled and cluster.best is not None and cluster.best.leader in weighted:
                return True
            await self._clock.sleep(POLL_S)
        return False

    async def _inject(self, failure: AssessedFailure, injected: list[Action]) -> tuple[str, str]:
        """Add each action to `injected`. Return why a drain has failed, and why a fault could not be injected."""
        for action in failure.actions:
            injected.append(action)  # first, because it may fail halfway
            try:
                no_effect = await self._attacker.perform(self._attacker.cluster_of(action), action)
            except Failure as error:
                no_effect = error.text
            else:
                if isinstance(action, Submit) and isinstance(action.operation, op.Pause):
                    return no_effect or await self._left_behind(action.operation.name), ""
            if no_effect:
                return "", f"{describe_action(action)}: {no_effect}"
            for warning in self._hosts.not_emulated(action):
                self._recorder.note(warning)
        return "", ""

    async def _left_behind(self, host: str) -> str:
        """Name the VMs that still run on a drained host, as unclustered ones do, or return ""."""
        cluster = (await self._hosts.state()).cluster
        names = [
            group.name for group in cluster.groups if group.desired_online and cluster.node_name(group.owner) == host
        ]
        return f"{listed(names)} stayed on {host}" if names else ""

    async def _await_outcome(self, failure: AssessedFailure, *, is_refused: bool) -> list[str]:
        """Keep a failure in force for as long as the VMs may take to return. Return the clients that stay down."""
        recorder = self._recorder
        if is_refused:
            return []
        if failure.prediction is Prediction.SURVIVES:
            await self._attacker.pause(2 * self._attacker.detection_s)
            if await self._attacker.until_failed_over() and await self._until_preempted_return():
                await self._attacker.check_programs()
                return []
        else:
            expected_s = failure.downtime_s * self._hosts.definition.properties.time_scale + MARGIN_S
            await self._hold(self._address_check_s() + recorder.default_limit_s(expected_s))
        if self._stop.is_set():
            return []
        down = await recorder.until_served(MARGIN_S)
        self._schedule.expect(MARGIN_S, served=tuple(stats.vm for stats in recorder.timeline.expected_clients()))
        down += recorder.timeline.left_offline()
        for group in (await self._hosts.state()).cluster.groups:  # a built-in client needs no address of the role
            if (followed := recorder.group(group.name)) is not None and followed.failed_provider(group):
                down.append(followed.client)
        down = list(dict.fromkeys(down))
        if down:
            recorder.say(f"  still down: {listed(down)}")
            await recorder.explain(down[0])  # now, because the repair removes the cause
        return down

    async def _until_preempted_return(self) -> bool:
        """Wait for the VMs that have made room for a failover. Return False if one is not served in time."""
        recorder = self._recorder
        await recorder.read_facts()
        preempted = recorder.timeline.preempted_since(recorder.timeline.last_change_s)
        if not preempted or self._stop.is_set():
            return True
        limit_s = recorder.default_limit_s(0.0)
        self._schedule.expect(limit_s + recorder.restoring_limit_s(), served=tuple(preempted))
        return set(preempted).isdisjoint(await recorder.until_served(limit_s))

    def _address_check_s(self) -> float:
        """Return how long the IP addresses of roles may take to notice a lost network."""
        definition = self._hosts.definition
        intervals_ms = [0]
        for role in definition.groups:
            intervals_ms += [resource.check_interval_ms for resource in role.resources if resource.bus]
        return definition.timing().of_ms(max(intervals_ms)) / US_PER_S

    async def _hold(self, seconds: float) -> None:
        """Wait for the whole time, because a VM can run on for a while before a failure stops it."""
        end_s = self._clock.now_s() + seconds
        while (left_s := round(end_s - self._clock.now_s())) > 0 and not self._stop.is_set():
            self._recorder.say(f"  the VMs have {format_seconds(left_s)} more to return")
            await self._attacker.pause(min(left_s, max(REPORT_EVERY_S, seconds / 5)))

    async def _repair(self, injected: Sequence[Action]) -> None:
        self._recorder.say("  repairing it")
        for action in injected:  # the nodes come last, because they need the array and the witness
            if (repair := repair_of(action)) is None:
                continue
            try:
                await self._attacker.perform(self._attacker.cluster_of(action), repair)
            except Failure as error:
                self._recorder.error(f"{describe_action(action)} could not be repaired: {error.text}")
