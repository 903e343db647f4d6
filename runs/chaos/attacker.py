"""Plays rounds of attacks: inject, wait for the failover, repair, and wait until the lab is healthy."""

import contextlib
import math
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from model import operations as op
from model.cluster.definition import Role
from model.cluster.resources import IP_ADDRESS, missing_resources
from model.cluster.vocabulary import US_PER_S, DrainStatus, GroupState, NodeStatus, ResourceState
from model.errors import Exit, Failure
from model.formats.wording import format_seconds, listed
from model.operations.definition import UNKNOWN_OUTCOME
from model.operations.groups import MoveType
from model.scenario.actions import Action, Submit
from model.scenario.faults import FaultImpact, FreezeProcess, GuestFault, PauseGuests, ResumeGuests, SplitGuests
from model.scenario.guest_aims import ALL, LEADER, MINORITY
from model.scenario.nested import targets_nested
from model.scenario.replies import NO_REPLY
from model.scenario.scenario import OK
from model.status import health
from model.status.cluster_view import ClusterView
from model.values import replace
from runs.recording.recorder import Recorder, StopRequest
from runs.recording.schedule import FaultSchedule
from runs.verdict.failovers import FailoverEnding
from runs.verdict.records import HOSTS, RecoveryEnded
from runs.verdict.timeline import FAILBACK

from .attacks import Attack, AttackRound, aimed_at_vms, hosts_with, live_migrants
from .guest_attacks import DEFAULT_HOLD_S, lead_in_s
from .lab import ApplicationUnderTest, ChaosCluster, VerifyPrograms

POLL_S: Final = 0.25
REPORT_EVERY_S: Final = 10.0
MAX_MOVE_S: Final = 900.0
"""How long to wait for a migration. A real lab copies each VM's `active_mb` at the speed of this machine."""
ROUNDS_PER_RESET: Final = 5
"""How many rounds may add to a group's count of failures, which `thresholds.RELAXED_FAILOVERS` limits."""
FAILBACK_TYPES: Final[tuple[MoveType, ...]] = ("live", "shutdown")
"""A VM that cannot migrate, as between different processors, can still boot on its first host."""
NOT_FROZEN: Final = (
    "no host was frozen while it had a role with a program or a fixed port, because the hosts of a local lab share "
    "ports and locks; try that in containers, or with --kind freeze"
)


@dataclass(slots=True)
class _ActiveAttack:
    """`action` is that of the attack, with the names of its VMs. A replay looks for the leader again."""

    attack: Attack
    action: Action
    fault: int
    no_effect: str = ""
    injected_s: float = math.inf
    hung_vm: str = ""


class Attacker:
    """Attacks one lab. `clusters` has the host cluster first.

    `recovery_s` limits the wait for health after a repair. Setting `stop` shortens the current round, but never skips
    its repair. `is_unrecovered` is set if the lab has missed that limit. `hold_s` is how long a fault lasts; None lets
    that depend on its kind. The `application` is read after each round, and the run ends at its first problem.
    The same goes for `verify`, which follows each check of the programs. `first_hosts` has the host of each running
    group at the start. With `avoids_collisions`, no host is frozen while it runs a resource that `can_collide`.
    """

    def __init__(
        self,
        clusters: Sequence[ChaosCluster],
        attacks: Sequence[Attack],
        recorder: Recorder,
        schedule: FaultSchedule,
        stop: StopRequest,
        *,
        first_hosts: Mapping[str, str],
        recovery_s: float,
        hold_s: float | None = None,
        application: ApplicationUnderTest | None = None,
        verify: VerifyPrograms | None = None,
        avoids_collisions: bool = False,
    ) -> None:
        self._verify = verify
        self._avoids_collisions = avoids_collisions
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
        self._first_hosts = first_hosts
        self._reset_at: dict[str, int] = {}  # each group's fencing token when its failure counts were last reset
        self._tried_groups: set[str] = set()  # the groups that were on a host which a round with a `group` has attacked

    @property
    def detection_s(self) -> float:
        return max(cluster.definition.timing().detection for cluster in self._clusters) / US_PER_S

    @property
    def may_continue(self) -> bool:
        """False once the run is stopped, or a round has gone wrong."""
        timeline = self._timeline
        has_broken_program = timeline.failing_programs or timeline.failed_verifications
        has_failed = self.is_unrecovered or self._has_harmed_application or has_broken_program
        return not (has_failed or self._stop.is_set() or timeline.errors)

    async def run(self, rounds: Iterable[AttackRound], seconds: float, *, fails_back: bool = False) -> None:
        """Play rounds for some time on the run's clock, or until one goes wrong.

        With `fails_back`, the groups return to their first hosts before each round, and after the last one.
        """
        until_s = self._clock.now_s() + seconds
        for number, attack_round in enumerate(rounds):
            is_late = bool(self._timeline.faults) and self._clock.now_s() >= until_s
            if is_late or self._has_missed_failover or not self.may_continue:
                break
            try:
                if fails_back:
                    await self.fail_back()
                if number % ROUNDS_PER_RESET == ROUNDS_PER_RESET - 1:
                    await self._reset_failure_counts()
                await self.lead_in(attack_round.attacks)
                if self.may_continue:
                    await self._play(attack_round)
            except Failure as error:
                self._recorder.error(error.text)
        if self._has_missed_failover or not self.may_continue:
            return
        try:
            if fails_back:
                await self.fail_back()
            await self._reset_failure_counts()  # the next run opens under the lab's own threshold
        except Failure as error:
            self._recorder.error(error.text)

    async def run_singly(self, rounds: Iterable[AttackRound], *, fails_back: bool) -> None:
        """Play each round as if it were the first, so that the lab's own thresholds can stay.

        A run that is stopped before the end of these rounds cannot pass.
        """
        for attack_round in rounds:
            if attack_round.group in self._tried_groups:
                continue
            if self.may_continue and not self._has_missed_failover:
                try:
                    await self._reset_failure_counts()
                except Failure as error:
                    self._recorder.error(error.text)
                await self.run([attack_round], math.inf, fails_back=fails_back)
            if self._stop.is_set():
                self._recorder.error("the run was stopped before the end of its opening faults")
                return

    async def _reset_failure_counts(self) -> None:
        """Make the cluster forget the failures of the running groups that have restarted since the last call.

        Raises Failure if it refuses, since a later fault could then fail for an earlier one.
        """
        for number, cluster in enumerate(self._clusters):
            for group in (await cluster.state()).cluster.groups:
                has_restarted = self._reset_at.get(group.name, 1) != group.fencing_token
                if has_restarted and group.desired_online and not group.paused:
                    self._reset_at[group.name] = group.fencing_token
                    reset = op.Online(group.name, "group", reset_counts=True)
                    if refusal := await self.perform(number, Submit(reset, retry=True)):
                        raise Failure(Exit.REFUSED, f"the failure counts of {group.name} were not reset: {refusal}")

    async def fail_back(self) -> None:
        """Move the hosts' groups back to where the run found them. If that fails, the run cannot pass."""
        misplaced = await self._misplaced_groups() if self.may_continue else {}
        if not misplaced:
            return
        text = f"moving {listed(list(misplaced))} back"
        self._recorder.say(f"  {text}")
        fault = self._recorder.begin_fault(FAILBACK, text, FaultImpact.LASTING)
        refusals: dict[str, str] = {}
        for move_type in FAILBACK_TYPES:
            before = math.inf
            while 0 < len(misplaced) < before:  # one move may make room for another
                before = len(misplaced)
                for group, host in misplaced.items():
                    move = Submit(op.Move(group, host, move_type, ignore_locked=True), retry=True)
                    refusals[group] = await self.perform(HOSTS, move)
                misplaced = await self._misplaced_groups()
        if misplaced:
            await self._move_offline(misplaced)
        self._recorder.end_fault(fault)
        await self.recover()
        if misplaced := await self._misplaced_groups():
            reasons = [refusals[group] for group in misplaced if refusals.get(group)]
            reasons += await self._binding_rules(misplaced)
            why = f" ({reasons[0]})" if reasons else ""
            text = f"{listed(list(misplaced))} could not be moved back{why}, so no further fault followed"
            self._recorder.error(text)

    async def _binding_rules(self, groups: Collection[str]) -> list[str]:
        """Describe the hard rules of `groups`. A new rule moves nothing, so the first placement may break one."""
        view = (await self._clusters[HOSTS].state()).cluster.best
        rules = [rule for rule in view.rules if not rule.soft] if view is not None else []
        return [
            f"the rule {rule.name!r} may forbid the earlier placement; a new run starts from the present one"
            for rule in rules
            if any(group in groups for group in rule.groups)
        ]

    async def _move_offline(self, hosts: Mapping[str, str]) -> None:
        """Stop, move and start groups together, because each may need the place of another."""
        try:
            for group in hosts:
                await self.perform(HOSTS, Submit(op.Offline(group, "group"), retry=True))
            for group, host in hosts.items():
                await self.perform(HOSTS, Submit(op.Move(group, host, ignore_locked=True), retry=True))
        finally:
            for group in hosts:
                await self.perform(HOSTS, Submit(op.Online(group, "group"), retry=True))

    async def _misplaced_groups(self) -> dict[str, str]:
        """Return the first host of each running group that is on another, once the cluster's own moves have ended."""
        cluster = await self._until_moves_end(self._clusters[HOSTS])
        misplaced = {}
        for group in cluster.groups:
            host = self._first_hosts.get(group.name, "")
            if host and group.desired_online and cluster.node_name(group.owner) != host:
                misplaced[group.name] = host
        return misplaced

    def cluster_of(self, action: Action) -> int:
        """Return the number of the cluster whose nodes an action names."""
        for number, cluster in enumerate(self._clusters):
            if number != HOSTS and targets_nested(action, cluster.definition):
                return number
        return HOSTS

    async def lead_in(self, attacks: Collection[Attack] = ()) -> None:
        """Let the clients be served for a while before the next fault, and end the run if that could fill a disk."""
        if nearly_full := self._recorder.nearly_full_vms():
            text = f"too little disk space is left for {listed(nearly_full)}, since each start of a VM stores a record"
            self._recorder.error(f"{text}; no further fault followed")
            return
        if self._application is None:
            await self._serve_for(self.detection_s)
        else:
            self._application.resume()
            await self._serve_for(max(self.detection_s, lead_in_s(attacks)))
            await self._application.burst()
            # A slow application must have a write at risk too. One that has stopped serving gets no further fault.
            if not self._stop.is_set() and not await self._application.until_acknowledged():
                self._has_harmed_application = True
                self._recorder.error("the application acknowledged no write before the next fault")

    async def _serve_for(self, seconds: float) -> None:
        """Wait, and start over after a failback that the cluster has begun in the meantime."""
        await self.pause(seconds)
        if self._timeline.is_failing_back:
            await self._until_healthy(as_operator=False)
            await self.pause(seconds)

    def _length_s(self, attack: Attack, attack_round: AttackRound) -> float:
        is_on_guests = isinstance(attack.action, GuestFault)
        if attack.repair is None:
            return 0.0 if is_on_guests and self._application is not None else self.detection_s
        return self._hold_s or (DEFAULT_HOLD_S if is_on_guests else attack_round.pause * self.detection_s)

    async def _colliding_freezes(self, attack: Attack) -> list[Attack]:
        """Return and note the attacks like this one that would keep a role from starting on another host."""
        if not (self._avoids_collisions and isinstance(attack.action, FreezeProcess)):
            return []
        clusters = [(await cluster.state()).cluster for cluster in self._clusters]
        hosts = hosts_with(clusters, lambda resource: resource.can_collide)
        if hosts:
            self._recorder.note(NOT_FROZEN)
        return [other for other in self._attacks if attack.is_like(other) and other.target in hosts]

    async def _aimed(self, attack: Attack, aim: float) -> Attack:
        colliding = await self._colliding_freezes(attack)
        candidates = [other for other in self._attacks if other not in colliding]
        state = await self._clusters[attack.cluster].state()
        return aimed_at_vms(attack, candidates, state.cluster, aim)

    async def _aimed_at_group(self, attack: Attack, name: str) -> tuple[Attack, ...]:
        """Return the same attack on a group's present node, or none if the lab need not survive that."""
        cluster = await self._until_moves_end(self._clusters[attack.cluster])  # a repair may have begun a failback
        group = cluster.group(name)
        if group is None:
            return ()
        self._tried_groups.update(other.name for other in cluster.groups if other.owner == group.owner)
        host = cluster.node_name(group.owner)
        found = [other for other in self._attacks if attack.is_like(other) and other.target == host and not other.risk]
        return tuple(found[:1])

    async def _play(self, attack_round: AttackRound) -> None:
        attacks = attack_round.attacks
        if attack_round.aim is not None:
            attacks = (await self._aimed(attacks[0], attack_round.aim),)
        if attack_round.group:
            attacks = await self._aimed_at_group(attacks[0], attack_round.group)
        if not attacks:
            return
        # The cluster may have begun a move by itself. It refuses a second move of the same group, and a fault that is
        # harmless otherwise, such as the loss of one network, would prolong the blackout of a live migration.
        await self._until_moves_end(self._clusters[attacks[0].cluster])
        if self._stop.is_set():  # during one of those waits
            return
        survivable = len(attacks) == 1 and not attacks[0].risk
        active: list[_ActiveAttack] = []
        try:
            for attack in attacks:
                if attack in await self._colliding_freezes(attack):
                    continue
                active.append(await self._begin(attack, survivable=survivable))  # first, because it may fail halfway
                await self._inject(active[-1])
                await self.pause(self._length_s(attack, attack_round))
                if self._stop.is_set():
                    break
            if not attack_round.brief and await self.until_failed_over() and survivable:
                await self.check_programs()  # before the repair, since a program may work on the lost host only
            await self._check_remaining_members(active)
        except Failure as error:
            if not active:
                raise
            self._recorder.error(f"{active[-1].attack} could not be injected: {error.text}")
        finally:
            for injected in reversed(active):
                await self._repair(injected)
        if not active:
            return
        if self._application is not None:
            began_s = self._clock.now_s()
            self._has_harmed_application = not await self._application.check()
            self._schedule.wait(self._clock.now_s() - began_s)
            if self._has_harmed_application:
                self._recorder.say("  the application has a problem, so no further fault follows")
                return
            self._application.resume()  # a guest that is still booting can cause an outage or a loss when it returns
        await self.recover(active[0].fault)

    async def _check_remaining_members(self, active: Sequence[_ActiveAttack]) -> None:
        """Read the application before the repair, since the absent members may bring back what only they have."""
        absent: list[str] = []
        for attack in active:
            absent += self._timeline.faults[attack.fault].began.absent
        if self._application is None or not absent or self._stop.is_set():
            return
        began_s = self._clock.now_s()
        if not await self._application.check_without(list(dict.fromkeys(absent)), active[-1].injected_s):
            self._schedule.omitted.append(f"the read during {active[-1].attack}")
        self._schedule.wait(self._clock.now_s() - began_s)

    async def until_failed_over(self) -> bool:
        """Wait for the failovers that are owed, and return False if one is overdue."""
        self._has_missed_failover = not await self._recorder.until_failed_over(self._stop)
        self._schedule_failovers()
        return not self._has_missed_failover

    async def check_programs(self) -> bool:
        """Wait until the programs of roles have lasted, and verify them. Return False if they have not lasted."""
        began_s = self._clock.now_s()
        have_lasted = await self._recorder.check_programs(self._recovery_s, self._stop)
        if have_lasted and self._verify is not None:
            await self._verify(self._stop)
        if (waited_s := self._clock.now_s() - began_s) >= POLL_S:
            self._schedule.wait(waited_s)
        if self._timeline.active_faults():  # a scenario checks the programs of the roles that it expects then
            roles = dict.fromkeys(program.group for program in self._recorder.expected_programs())
            self._schedule.expect(self._recovery_s, served=tuple(roles))
        return have_lasted

    async def recover(self, fault: int | None = None, *, as_operator: bool = False) -> None:
        """Wait for a healthy lab, and show the downtime of the fault with this number.

        With `as_operator`, start the groups and volumes that the cluster has given up on.
        """
        await self._until_healthy(as_operator=as_operator or bool(self._timeline.failing_programs))
        if self.is_unrecovered or self._timeline.errors or not await self.check_programs():
            return
        if fault is not None:
            downtime_s = self._timeline.downtime_s(self._timeline.faults[fault])
            gap = f"the longest gap was {format_seconds(downtime_s)}" if downtime_s else "no client saw a gap"
            self._recorder.say(f"  healthy; {gap}")

    async def _begin(self, attack: Attack, *, survivable: bool) -> _ActiveAttack:
        action = attack.action
        text = str(attack)
        absent: tuple[str, ...] = ()
        if isinstance(action, GuestFault):
            action = await self._clusters[0].with_vm_names(action)
            if attack.target == ALL:
                action = await self._without_paused(action)
            if attack.repair is not None:
                absent = await self._absent_members(action.vms)
            if attack.target in (LEADER, MINORITY):
                text += f" ({', '.join(action.vms)})"
        self._recorder.say(text)
        loss = attack.loss
        client = self._recorder.only_client(loss)
        fault = self._recorder.begin_fault(
            attack.kind, text, loss.impact, client=client, survivable=survivable, absent=absent, lun=loss.lun
        )
        return _ActiveAttack(attack, action, fault)

    async def _without_paused(self, fault: GuestFault) -> GuestFault:
        """Leave out the VMs that an operator has paused, since the fault or its repair would start them."""
        cluster = (await self._clusters[HOSTS].state()).cluster
        paused = {group.name for group in cluster.groups if group.paused}
        running = tuple(vm for vm in fault.vms if vm not in paused)
        if not running or isinstance(fault, SplitGuests):
            return fault
        return replace(fault, vms=running)

    async def _absent_members(self, vms: Sequence[str]) -> tuple[str, ...]:
        """Return the application's members among `vms`, unless no other member is left."""
        application = self._application
        if application is None or set(vms).issuperset(application.members):
            return ()
        await application.leader()  # so that the history says which member led when the fault began
        return tuple(vm for vm in vms if vm in application.members)

    async def perform(self, cluster: int, action: Action, step: Action | None = None) -> str:
        """Perform an action, and record it or `step`. Return why it did not take effect, or "". Raises Failure."""
        self._schedule.action(step or action)
        if isinstance(action, Submit) and isinstance(action.operation, op.Move | op.Pause):
            return await self._migrate(self._clusters[cluster], action, action.operation)
        injection = await self._clusters[cluster].perform(action)
        return injection.why_no_effect(action)

    async def _migrate(self, cluster: ChaosCluster, request: Submit, operation: op.Move | op.Pause) -> str:
        """Perform a move or drain, and follow it to its end, which may be later than its reply."""
        before = (await cluster.state()).cluster
        injection = await cluster.perform(request)
        no_effect = injection.why_no_effect(request)
        reply = injection.reply()
        if reply is not None and reply.code not in (OK, NO_REPLY, *UNKNOWN_OUTCOME):
            return no_effect
        after = await self._until_moves_end(cluster, before)
        if isinstance(operation, op.Pause):
            drained = [node.name for node in after.nodes if node.drain is DrainStatus.COMPLETED]
            return "" if operation.name in drained else no_effect
        earlier, now = before.group(operation.vm), after.group(operation.vm)
        has_moved = earlier is not None and now is not None and earlier.owner != now.owner
        return "" if has_moved else no_effect

    async def _inject(self, active: _ActiveAttack) -> None:
        attack = active.attack
        active.no_effect = await self.perform(attack.cluster, active.action, attack.action)
        active.injected_s = self._clock.now_s()
        if attack.kind == op.HangMigrations.NAME and not active.no_effect:
            await self._begin_hung_migration(active)
        for warning in self._clusters[attack.cluster].not_emulated(attack.action):
            self._recorder.note(warning)
        if active.no_effect:
            self._recorder.say(f"  {active.no_effect}")
            self._recorder.note(f"{attack} had no effect: {active.no_effect}")
        if attack.repair is None:
            self._recorder.end_fault(active.fault, active.no_effect)

    async def _begin_hung_migration(self, active: _ActiveAttack) -> None:
        """Give the fault that hangs a host's migrations a migration to act on."""
        cluster = self._clusters[HOSTS]
        view = (await cluster.state()).cluster
        here = [group.name for group in live_migrants(view) if view.node_name(group.owner) == active.attack.target]
        if not here:
            active.no_effect = "it has no VM that migrates live and alone"
            return
        move = Submit(op.Move(here[0]))
        self._schedule.action(move)
        await cluster.begin(move)
        active.hung_vm = here[0]

    async def _cancel_hung_migration(self, active: _ActiveAttack) -> None:
        cancel = Submit(op.CancelMove(active.hung_vm), retry=True)
        if refusal := await self.perform(HOSTS, cancel):
            self._recorder.note(f"no migration hung at the end of {active.attack}: {refusal}")

    async def _until_moves_end(self, cluster: ChaosCluster, before: ClusterView | None = None) -> ClusterView:
        """Wait until no group moves or drains, and return the cluster then. Raises Failure at the limit.

        A group that has left its owner in `before` must also have finished starting. A run that is stopped waits too,
        since the rest of the move would otherwise count as a slow recovery.
        """
        owners = {} if before is None else {group.name: group.owner for group in before.groups}
        began_s = self._clock.now_s()
        report_at_s = began_s + REPORT_EVERY_S
        while True:
            view = (await cluster.state()).cluster
            arrived = [group for group in view.groups if group.owner != owners.get(group.name, group.owner)]
            starting = [group.name for group in arrived if group.state is GroupState.PENDING]
            moving = [group.name for group in view.groups if group.moving_to or group.name in starting]
            draining = [f"the VMs of {node.name}" for node in view.nodes if node.drain is DrainStatus.IN_PROGRESS]
            if not moving and not draining:
                return view
            names = listed(moving or draining)
            waited_s = self._clock.now_s() - began_s
            if waited_s >= MAX_MOVE_S:
                raise Failure(Exit.TIMEOUT, f"the move of {names} had not ended after {waited_s:.0f} s of waiting")
            if self._clock.now_s() >= report_at_s:
                self._recorder.say(f"  waiting for {names} to move")
                report_at_s += REPORT_EVERY_S
            await self._clock.sleep(POLL_S)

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
            if active.hung_vm:
                await self._cancel_hung_migration(active)
            was_over = bool(await self.perform(attack.cluster, repair, step))
        except Failure as error:
            self._recorder.error(f"{attack} could not be repaired: {error.text}")
            return
        if was_over and not active.no_effect and isinstance(attack.action, GuestFault):
            self._recorder.error(f"something else has ended {attack} before its repair, such as another operator")
        self._recorder.end_fault(active.fault, active.no_effect)

    async def pause(self, seconds: float) -> None:
        """Wait, unless the run is stopped, and make a replay wait as long."""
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

    async def _until_healthy(self, *, as_operator: bool) -> None:
        """Wait until the lab is healthy and every client is served, and record the result."""
        limit_s = max(self._recovery_s, self._present_limit_s())
        self._schedule_recovery(limit_s)
        began_s = self._clock.now_s()
        report_at_s = began_s + REPORT_EVERY_S
        while True:
            limit_s = max(limit_s, self._present_limit_s())
            problems = []
            for cluster in self._clusters:
                state = await cluster.state(clients=True)
                problems += [problem.text for problem in health.problems(state)]
                await self._retry_witness(cluster, state)
                await self._retry_spare_addresses(cluster, state)
                problems += await self._start_manual_groups(cluster, state)
                await self._end_quarantine(cluster, state)
                if as_operator:
                    await self._readmit(cluster, state)
            if not problems:
                left_s = began_s + limit_s - self._clock.now_s()
                problems = [f"{vm} does not serve its client" for vm in await self._recorder.until_served(left_s)]
            if not problems or self._clock.now_s() - began_s >= limit_s:
                self._recorder.history.add(RecoveryEnded(began_s, tuple(problems), at_s=self._clock.now_s()))
                self.is_unrecovered = bool(problems)
                return
            if self._clock.now_s() >= report_at_s:
                self._recorder.say(f"  waiting for a healthy lab ({health.summarize(problems, limit=3)})")
                report_at_s += REPORT_EVERY_S
            await self._clock.sleep(POLL_S)

    def _present_limit_s(self) -> float:
        """Return how long the groups may take now, as when one waits for a set. A user's own limit never grows."""
        criteria = self._timeline.began.criteria
        if criteria is not None and criteria.max_recovery_s:
            return 0.0
        return max(self._recorder.recovery_limit_s(0.0), self._recorder.restoring_limit_s())

    async def _start_manual_groups(self, cluster: ChaosCluster, state: health.LabState) -> list[str]:
        """Start the groups that a fault has left offline because they do not start by themselves. Describe them."""
        problems = []
        for group in state.cluster.groups:
            was_running = self._recorder.group(group.name) is not None
            if was_running and group.left_offline:
                self._schedule.action(Submit(op.Online(group.name, "group"), retry=True))
                await _try_once(cluster, op.Online(group.name, "group"))
                problems.append(f"{group.name} is offline")
        return problems

    async def _end_quarantine(self, cluster: ChaosCluster, state: health.LabState) -> None:
        """Readmit the quarantined nodes. The faults of earlier runs count toward that, so it is no flaw of the lab."""
        for node in state.cluster.nodes:
            if node.status is NodeStatus.QUARANTINED:
                self._schedule.action(Submit(op.ClearQuarantine(node.name), retry=True))
                await _try_once(cluster, op.ClearQuarantine(node.name))
                self._recorder.note(f"{node.name} was quarantined for leaving too often, and this run has ended that")

    async def _readmit(self, cluster: ChaosCluster, state: health.LabState) -> None:
        view = state.cluster
        if view.best is None or not view.quorum:
            return
        operations: list[op.Operation] = []
        failed_volumes = [volume for volume in view.best.volumes if volume.resource is ResourceState.FAILED]
        operations += [op.OnlineVolume(volume.name) for volume in failed_volumes]
        for group in view.groups:
            if group.state is not GroupState.FAILED:
                continue
            host = self._first_hosts.get(group.name, "")
            if host not in ("", view.node_name(group.owner)):  # it may be unable to start where it has failed
                operations += [op.Offline(group.name, "group"), op.Move(group.name, host, ignore_locked=True)]
            operations.append(op.Online(group.name, "group"))
        for operation in operations:
            self._schedule.action(Submit(operation, retry=True))
            await _try_once(cluster, operation)

    async def _retry_witness(self, cluster: ChaosCluster, state: health.LabState) -> None:
        """Bring a failed file witness online, as an operator would. The cluster itself waits for 15 minutes."""
        witness = state.cluster.definition.file_witness
        if witness is not None and health.NO_WITNESS_VOTE in health.problems(state):
            await _try_once(cluster, op.Online(witness.resource_name))
            self._recorder.note("this run brought the witness online without waiting for WitnessRestartInterval")

    async def _retry_spare_addresses(self, cluster: ChaosCluster, state: health.LabState) -> None:
        """Bring the failed IP addresses online that their roles can do without. The cluster itself waits an hour."""
        for role in state.cluster.definition.groups:
            group = state.cluster.group(role.name)
            states = {resource.name: resource.state for resource in (() if group is None else group.resources)}
            if missing_resources(role.resources, states):
                continue
            for name in _addresses_without_failover(role):
                if states[name] is ResourceState.FAILED:
                    await _try_once(cluster, op.Online(name, "resource"))
                    self._recorder.note(f"{role.name} ran without {name!r}, which this run brought online again")

    def _schedule_recovery(self, limit_s: float) -> None:
        """Record the retries of resources whether or not they are needed now, because a replay may need them."""
        retries = []
        if (witness := self._clusters[0].definition.file_witness) is not None:
            retries.append(op.Online(witness.resource_name))
        for cluster in self._clusters:
            for role in cluster.definition.groups:
                retries += [op.Online(name, "resource") for name in _addresses_without_failover(role)]
        if retries:
            self._schedule.wait(self.detection_s)
        for retry in retries:
            self._schedule.action(Submit(retry, retry=True))
        self._schedule.expect(limit_s, healthy=True)


def _addresses_without_failover(role: Role) -> list[str]:
    """Return the IP addresses of a role that stay Failed, instead of failing the role over."""
    return [found.name for found in role.resources if found.type == IP_ADDRESS and not found.policy.affects_group]


async def _try_once(cluster: ChaosCluster, operation: op.Operation) -> None:
    with contextlib.suppress(Failure):  # no node leads yet, and the next poll tries again
        await cluster.perform(Submit(operation))
