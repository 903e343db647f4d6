"""Plays rounds of attacks: inject, wait for the failover, repair, and wait until the lab is healthy."""

from __future__ import annotations

import contextlib
import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from model import operations as op
from model.cluster.policy import Priority
from model.cluster.vocabulary import US_PER_S
from model.errors import Failure
from model.formats.wording import format_seconds
from model.scenario.actions import Action, Submit
from model.scenario.faults import GuestFault, PauseGuests, ResumeGuests
from model.scenario.guest_aims import ALL, LEADER, MINORITY
from model.status import health
from runs.recording.recorder import Recorder, StopRequest
from runs.recording.schedule import FaultSchedule
from runs.verdict.failovers import FailoverEnding
from runs.verdict.records import ClientKind, RecoveryEnded

from .attacks import Attack, AttackRound, aimed_at_vms
from .guest_attacks import DEFAULT_HOLD_S, LEAD_IN_S
from .lab import ApplicationUnderTest, ChaosCluster

POLL_S: Final = 0.25
REPORT_EVERY_S: Final = 10.0


@dataclass(slots=True)
class _ActiveAttack:
    """`action` is that of the attack, with the names of its VMs. A replay looks for the leader again."""

    attack: Attack
    action: Action
    fault: int
    no_effect: str = ""


class Attacker:
    """Attacks one lab. `clusters` has the host cluster first.

    `recovery_s` limits the wait for health after a repair. Setting `stop` shortens the current round, but never skips
    its repair. `is_unrecovered` is set if the lab has missed that limit. `hold_s` is how long a fault lasts; None lets
    that depend on its kind. The `application` is read after each round, and the run ends at its first problem.
    """

    def __init__(
        self,
        clusters: Sequence[ChaosCluster],
        attacks: Sequence[Attack],
        recorder: Recorder,
        schedule: FaultSchedule,
        stop: StopRequest,
        *,
        recovery_s: float,
        hold_s: float | None = None,
        application: ApplicationUnderTest | None = None,
    ) -> None:
        self._hold_s = hold_s
        self._application = application
        self._has_harmed_application = False
        self.is_unrecovered = False
        self._clusters = clusters
        self._attacks = attacks
        self._recorder = recorder
        self._clock = recorder.clock
        self._timeline = recorder.timeline
        self._schedule = schedule
        self._stop = stop
        self._recovery_s = recovery_s
        self._has_missed_failover = False

    @property
    def _detection_s(self) -> float:
        return max(cluster.definition.timing().detection for cluster in self._clusters) / US_PER_S

    async def run(self, rounds: Iterable[AttackRound], until_s: float) -> None:
        """Play rounds until a time on the run's clock, or until one goes wrong."""
        for attack_round in rounds:
            is_late = bool(self._timeline.faults) and self._clock.now_s() >= until_s
            if not is_late:
                await self._lead_in()
            if is_late or self._stop.is_set() or self._has_harmed_application:
                break
            try:
                await self._play(attack_round)
            except Failure as error:
                self._recorder.error(error.text)
            has_failed = self.is_unrecovered or self._has_missed_failover or self._has_harmed_application
            if self._timeline.errors or has_failed:
                break

    async def _lead_in(self) -> None:
        if self._application is None:
            await self._pause(self._detection_s)
        else:
            self._application.resume()
            await self._pause(max(self._detection_s, LEAD_IN_S))
            # A slow application must have a write at risk too. One that has stopped serving gets no further fault.
            if not self._stop.is_set() and not await self._application.until_acknowledged():
                self._has_harmed_application = True
                self._recorder.error("the application acknowledged no write before the next fault")

    def _length_s(self, attack: Attack, attack_round: AttackRound) -> float:
        is_on_guests = isinstance(attack.action, GuestFault)
        if attack.repair is None:
            return 0.0 if is_on_guests and self._application is not None else self._detection_s
        return self._hold_s or (DEFAULT_HOLD_S if is_on_guests else attack_round.pause * self._detection_s)

    async def _play(self, attack_round: AttackRound) -> None:
        attacks = attack_round.attacks
        if attack_round.aim is not None:
            state = await self._clusters[attacks[0].cluster].state()
            attacks = (aimed_at_vms(attacks[0], self._attacks, state.cluster, attack_round.aim),)
        survivable = len(attacks) == 1 and not attacks[0].risk
        active: list[_ActiveAttack] = []
        try:
            for attack in attacks:
                active.append(await self._begin(attack, survivable=survivable))  # first, because it may fail halfway
                await self._inject(active[-1])
                await self._pause(self._length_s(attack, attack_round))
                if self._stop.is_set():
                    break
            if not attack_round.brief:
                self._has_missed_failover = not await self._recorder.until_failed_over(self._stop)
                self._schedule_failovers()
        except Failure as error:
            if not active:
                raise
            self._recorder.error(f"{active[-1].attack} could not be injected: {error.text}")
        finally:
            for injected in reversed(active):
                await self._repair(injected)
        if self._application is not None:
            began_s = self._clock.now_s()
            self._has_harmed_application = not await self._application.check()
            self._schedule.wait(self._clock.now_s() - began_s)
            if self._has_harmed_application:
                self._recorder.say("  the application has a problem, so no further fault follows")
                return
        await self._recover()
        if not self.is_unrecovered:
            downtime_s = self._timeline.downtime_s(self._timeline.faults[active[0].fault])
            gap = f"the longest gap was {format_seconds(downtime_s)}" if downtime_s else "no client saw a gap"
            self._recorder.say(f"  healthy; {gap}")

    async def _begin(self, attack: Attack, *, survivable: bool) -> _ActiveAttack:
        action = attack.action
        text = str(attack)
        absent: tuple[str, ...] = ()
        if isinstance(action, GuestFault):
            action = await self._clusters[0].with_vm_names(action)
            if attack.repair is not None:
                absent = await self._absent_members(action.vms)
            if attack.target in (LEADER, MINORITY):
                text += f" ({', '.join(action.vms)})"
        self._recorder.say(text)
        group = self._recorder.group(attack.loss.group)
        # Other VMs may depend on a guest node or on a real VM, but not on a built-in one.
        client = group.client if group is not None and group.kind is ClientKind.WRITER else ""
        fault = self._recorder.begin_fault(
            attack.kind, text, attack.loss.impact, client=client, survivable=survivable, absent=absent
        )
        return _ActiveAttack(attack, action, fault)

    async def _absent_members(self, vms: Sequence[str]) -> tuple[str, ...]:
        """Return the application's members among `vms`, unless no other member is left."""
        application = self._application
        if application is None or set(vms).issuperset(application.members):
            return ()
        await application.leader()  # so that the history says which member led when the fault began
        return tuple(vm for vm in vms if vm in application.members)

    async def _perform(self, cluster: int, action: Action, step: Action) -> str:
        """Perform an action, and record it as `step`. Return why it did not take effect, or "". Raises Failure."""
        self._schedule.action(step)
        return await self._clusters[cluster].perform(action)

    async def _inject(self, active: _ActiveAttack) -> None:
        attack = active.attack
        active.no_effect = await self._perform(attack.cluster, active.action, attack.action)
        for warning in self._clusters[attack.cluster].not_emulated(attack.action):
            self._recorder.note(warning)
        if active.no_effect:
            self._recorder.say(f"  {active.no_effect}")
            self._recorder.note(f"{attack} had no effect: {active.no_effect}")
        if attack.repair is None:
            self._recorder.end_fault(active.fault, active.no_effect)

    async def _repair(self, active: _ActiveAttack) -> None:
        attack = active.attack
        if attack.repair is None:
            return
        self._recorder.say(f"  repairing {attack.target}")
        repair = step = attack.repair
        if isinstance(active.action, PauseGuests):
            repair = active.action.repair()  # a VM that an operator has paused stays paused
            step = ResumeGuests((ALL,))  # in a replay, the leader may have changed by then
        try:
            was_over = bool(await self._perform(attack.cluster, repair, step))
        except Failure as error:
            self._recorder.error(f"{attack} could not be repaired: {error.text}")
            return
        if was_over and not active.no_effect and isinstance(attack.action, GuestFault):
            self._recorder.error(f"something else has ended {attack} before its repair, such as another operator")
        self._recorder.end_fault(active.fault, active.no_effect)

    async def _pause(self, seconds: float) -> None:
        began_s = self._clock.now_s()
        ticks = math.ceil(seconds / POLL_S)
        for _ in range(ticks):
            if not self._stop.is_set():
                await self._clock.sleep(seconds / ticks)
        self._schedule.wait(self._clock.now_s() - began_s)

    def _schedule_failovers(self) -> None:
        """Make a replay wait for the failovers of this round, however long they take then."""
        began_s = min((fault.began.at_s for fault in self._timeline.active_faults()), default=math.inf)
        recent = [owed for owed in self._timeline.failovers() if owed.begin_s >= began_s]
        if awaited := [owed for owed in recent if owed.ending is not FailoverEnding.WAIVED]:
            names = tuple(dict.fromkeys(owed.client for owed in awaited))
            self._schedule.expect(max(owed.allowed_s for owed in awaited), served=names)

    async def _recover(self) -> None:
        """Wait until the lab is healthy and every client is served, and record the result."""
        self._schedule_recovery()
        began_s = self._clock.now_s()
        report_at_s = began_s + REPORT_EVERY_S
        while True:
            problems = []
            for cluster in self._clusters:
                state = await cluster.state(clients=True)
                problems += [problem.text for problem in health.problems(state)]
                await self._retry_witness(cluster, state)
                problems += await self._start_manual_groups(cluster, state)
            if not problems:
                left_s = began_s + self._recovery_s - self._clock.now_s()
                problems = [f"{vm} does not serve its client" for vm in await self._recorder.until_served(left_s)]
            if not problems or self._clock.now_s() - began_s >= self._recovery_s:
                self._recorder.history.add(RecoveryEnded(began_s, tuple(problems), at_s=self._clock.now_s()))
                self.is_unrecovered = bool(problems)
                return
            if self._clock.now_s() >= report_at_s:
                self._recorder.say(f"  waiting for a healthy lab ({health.summarize(problems, limit=3)})")
                report_at_s += REPORT_EVERY_S
            await self._clock.sleep(POLL_S)

    async def _start_manual_groups(self, cluster: ChaosCluster, state: health.LabState) -> list[str]:
        """Start the groups that a fault has left offline because of their priority, and describe them."""
        problems = []
        for group in state.cluster.groups:
            was_running = self._recorder.group(group.name) is not None
            if was_running and group.policy.priority is Priority.NO_AUTO_START and not group.desired_online:
                await _bring_online(cluster, op.Online(group.name, "group"))
                problems.append(f"{group.name} is offline")
        return problems

    async def _retry_witness(self, cluster: ChaosCluster, state: health.LabState) -> None:
        """Bring a failed file witness online, as an operator would. The cluster itself waits for 15 minutes."""
        witness = state.cluster.definition.file_witness
        if witness is not None and health.NO_WITNESS_VOTE in health.problems(state):
            await _bring_online(cluster, op.Online(witness.resource_name))
            self._recorder.note("this run brought the witness online without waiting for WitnessRestartInterval")

    def _schedule_recovery(self) -> None:
        """Record the retry of the witness whether or not it is needed now, because a replay may need it."""
        if (witness := self._clusters[0].definition.file_witness) is not None:
            self._schedule.wait(self._detection_s)
            self._schedule.action(Submit(op.Online(witness.resource_name), retry=True))
        self._schedule.expect(self._recovery_s, healthy=True)


async def _bring_online(cluster: ChaosCluster, operation: op.Online) -> None:
    with contextlib.suppress(Failure):  # no node leads yet, and the next poll tries again
        await cluster.perform(Submit(operation))
