"""Plans and plays the attacks of a chaos run, from a healthy lab to the end of its last round."""

from __future__ import annotations

import itertools
import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from model.formats.counts import count
from model.formats.wording import listed
from model.scenario.criteria import Criteria
from model.scenario.faults import KillApplications
from model.scenario.guest_aims import ALL, LEADER
from model.values import replace
from runs.recording.recorder import Recorder, StopRequest
from runs.recording.schedule import FaultSchedule
from runs.verdict.records import FaultsPlanned

from . import thresholds
from .attacker import Attacker
from .attacks import Attack, AttackRound, draw_rounds, opening_round, select
from .guest_attacks import DEFAULT_HOLD_S, GUEST_KINDS, covering_rounds, estimate_s
from .lab import ApplicationUnderTest, ChaosCluster

USUAL_SECONDS: Final = 120.0


@dataclass(frozen=True, slots=True)
class ChaosPlan:
    """Which attacks a run plays. The help of `hvc chaos` describes the options. Times are seconds on the run's clock.

    If `seconds` is None, faults of guests are injected until a covering set is finished, and others for USUAL_SECONDS.
    """

    seconds: float | None
    seed: int
    criteria: Criteria
    kinds: tuple[str, ...] = ()
    targets: tuple[str, ...] = ()
    risky: bool = False
    overlap: int = 1
    hold_s: float | None = None

    def judged_criteria(self) -> Criteria:
        """Return the criteria of the verdict. A run that may kill any host opens with that, and needs a failover."""
        kinds = self.kinds or (GUEST_KINDS if self.criteria.client else ())
        require_failover = not self.targets and (not kinds or "kill" in map(str.lower, kinds))
        return replace(self.criteria, require_failover=require_failover)

    def select(self, possible: Sequence[Attack], *, risky: bool) -> list[Attack]:
        """Return the attacks that the options choose. Raises Failure as `attacks.select` does."""
        if self.criteria.client and not self.kinds:
            possible = [attack for attack in possible if attack.kind in GUEST_KINDS]
        guests = {attack.target for attack in possible if attack.kind in GUEST_KINDS}
        targets = self.targets
        if len(guests) == 1:  # a single guest has no attacks for the aims, since they would all be the same
            targets = tuple(min(guests) if target in (ALL, LEADER) else target for target in targets)
        return select(possible, kinds=self.kinds, targets=targets, risky=risky)


async def play(
    plan: ChaosPlan,
    possible: Sequence[Attack],
    clusters: Sequence[ChaosCluster],
    recorder: Recorder,
    schedule: FaultSchedule,
    stop: StopRequest,
    *,
    recovery_s: float,
    application: ApplicationUnderTest | None = None,
) -> bool:
    """Attack a healthy lab, and return False if it has not recovered from the last round. Raises Failure.

    `Attacker` describes the arguments.
    """
    attacks = plan.select(possible, risky=plan.risky)
    matching = plan.select(possible, risky=True)
    hosts = (await clusters[0].state()).cluster
    opening = [opening_round(matching, hosts)] if plan.judged_criteria().require_failover else []
    covering = _covering_set(plan, attacks, recorder)
    if covering:
        recorder.history.add(FaultsPlanned(len(opening) + len(covering), at_s=recorder.clock.now_s()))
    rounds, seconds = _rounds(plan, attacks, covering)
    attacker = Attacker(
        clusters, attacks, recorder, schedule, stop, recovery_s=recovery_s, hold_s=plan.hold_s, application=application
    )
    async with thresholds.suspended(clusters, recorder, schedule):
        await attacker.run(itertools.chain(opening, rounds), recorder.timeline.begin_s + seconds)
    tried = {fault.began.kind for fault in recorder.timeline.faults.values() if not fault.no_effect}
    if untried := {attack.kind for attack in possible} - tried:
        recorder.note(f"kinds of fault that were not tried: {', '.join(sorted(untried))}")
    if left_out := [str(attack) for attack in matching if attack not in attacks]:
        recorder.note(f"not drawn, as beyond this design (see --risky): {listed(left_out)}")
    return not attacker.is_unrecovered


def _covering_set(plan: ChaosPlan, attacks: Sequence[Attack], recorder: Recorder) -> list[AttackRound]:
    """Return and announce the rounds that a run against guests must play. A run against hosts has none."""
    if not plan.criteria.client and any(attack.kind not in GUEST_KINDS for attack in attacks):
        return []
    covering = covering_rounds(attacks, plan.seed)
    minutes = math.ceil(estimate_s(covering, plan.hold_s or DEFAULT_HOLD_S) / 60)
    recorder.say(f"a covering set has {count(len(covering), 'fault')}, and takes about {minutes} min")
    if not plan.kinds and all(attack.kind != KillApplications.NAME for attack in attacks):
        recorder.note("the application was never killed, which needs images from `hvc vhd build` without --system")
    return covering


def _rounds(
    plan: ChaosPlan, attacks: Sequence[Attack], covering: Sequence[AttackRound]
) -> tuple[Iterable[AttackRound], float]:
    """Return the rounds, and the time after which none begins."""
    if covering and plan.seconds is None:
        return covering, math.inf
    drawn = draw_rounds(attacks, plan.seed, plan.overlap)
    return itertools.chain(covering, drawn), plan.seconds or USUAL_SECONDS
