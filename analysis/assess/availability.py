"""Estimates the downtime per year from the assessed outcomes and the rates of failure and repair.

Each case adds (times per year) x (downtime per time). A VM that returns is down for its assessed downtime, and a VM
that stays down is down for the mean time to repair. The low figure uses the best outcome of each case, and the high
figure the worst.

A second failure meets the first if it begins during the first's repair. With exponential repair times r1 and r2, both
then last for r1 * r2 / (r1 + r2) on average (Billinton and Allan, "Reliability Evaluation of Engineering Systems",
approximate methods for parallel systems). A pair adds only the VMs that neither of its failures leaves down alone.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Final

from .headline import unavoidable
from .rates import DEFAULT_RATES, YEAR_H, FailureRate, Rates
from .result import Assessment, CaseOutcome, CaseResult, FailureKind, PairOrder, SingleFailure, Verdict

HOUR_S: Final = 3600
YEAR_S: Final = YEAR_H * HOUR_S


@dataclass(frozen=True, slots=True)
class Range:
    """Seconds of downtime per year, with the best and with the worst outcomes."""

    low_s: float = 0.0
    high_s: float = 0.0

    def __add__(self, other: Range) -> Range:
        return Range(self.low_s + other.low_s, self.high_s + other.high_s)


@dataclass(frozen=True, slots=True)
class Availability:
    """The expected downtime per year of the average VM.

    Attributes:
        by_kind: The downtime that each `FailureCase.kind` causes.
        unavoidable: The part of the total that comes from failures that no cluster survives.
        worst_vm: The name and the high figure of the VM that is down the longest, or None if no VM is ever down.
        rates: The rates that were used.
        not_assessed, without_rate: The cases that are left out, because they have no verdict or no rate.
        overlaps: Whether a second failure during a repair is included.
        already_down: The number of VMs that are left out, because they are down before any failure.
        unconfirmed: Whether a verdict that was used rests on an unconfirmed assumption.
    """

    by_kind: Mapping[str, Range]
    unavoidable: Range
    worst_vm: tuple[str, float] | None
    rates: Rates
    not_assessed: tuple[CaseResult, ...]
    without_rate: tuple[CaseResult, ...]
    overlaps: bool
    already_down: int
    unconfirmed: bool

    @property
    def total(self) -> Range:
        """The downtime from all counted cases."""
        return sum(self.by_kind.values(), Range())


def availability_of(assessment: Assessment, rates: Rates = DEFAULT_RATES) -> Availability:
    """Return the expected downtime per year.

    Two failures that begin at the same instant have a common cause and no rate of their own, so they are not counted.
    """
    singles = {result.case.first: result for result in assessment.results if result.case.second is None}
    cases = [
        result for result in assessment.results if not result.case.second or result.case.order is not PairOrder.TOGETHER
    ]
    if assessment.already_down and len(assessment.already_down) >= assessment.vms:
        cases = []  # no failure adds to the downtime of VMs that never run, but that is no availability
    running = max(1, assessment.vms - len(assessment.already_down))
    by_kind: dict[str, Range] = {}
    by_vm: dict[str, float] = {}
    used: dict[FailureKind, FailureRate] = {}
    certain, not_assessed, without_rate, unconfirmed = Range(), [], [], False
    for result in cases:
        if result.verdict is Verdict.NOT_ASSESSED:
            not_assessed.append(result)
        elif any(part.kind not in rates for part in result.case.parts):
            without_rate.append(result)
        else:
            best, worst = _extremes(result, singles, rates)
            share = Range(sum(best.values()) / running, sum(worst.values()) / running)
            by_kind[result.case.kind] = by_kind.get(result.case.kind, Range()) + share
            certain += share if unavoidable(result) else Range()
            by_vm |= {name: by_vm.get(name, 0) + seconds for name, seconds in worst.items()}
            used |= {part.kind: rates[part.kind] for part in result.case.parts}
            unconfirmed |= bool(result.assumptions)
    return Availability(
        by_kind=by_kind,
        unavoidable=certain,
        worst_vm=max((entry for entry in sorted(by_vm.items()) if entry[1]), key=lambda entry: entry[1], default=None),
        rates=used,
        not_assessed=tuple(not_assessed),
        without_rate=tuple(without_rate),
        overlaps=any(result.case.second for result in cases),
        already_down=len(assessment.already_down),
        unconfirmed=unconfirmed,
    )


def _extremes(
    result: CaseResult, singles: Mapping[SingleFailure, CaseResult], rates: Rates
) -> tuple[dict[str, float], dict[str, float]]:
    """Return the seconds per year that a case costs each VM, in its best and in its worst outcome."""
    case, first = result.case, rates[result.case.first.kind]
    outcomes: Iterable[CaseOutcome] = (*result.outcomes, *result.variants)
    if case.second is None:
        costs = [_single_cost(outcome, first) for outcome in outcomes]
    else:
        second = rates[case.second.kind]
        per_year = first.per_year * first.mttr_h / YEAR_H * second.per_year
        overlap_s = HOUR_S * first.mttr_h * second.mttr_h / (first.mttr_h + second.mttr_h)
        counted = {name for part in case.parts if part in singles for name in singles[part].worst.vms_down}
        costs = [dict.fromkeys(set(outcome.vms_down) - counted, per_year * overlap_s) for outcome in outcomes]
    costs.sort(key=lambda cost: sum(cost.values()))
    return costs[0], costs[-1]


def _single_cost(outcome: CaseOutcome, rate: FailureRate) -> dict[str, float]:
    """Return the seconds per year for each affected VM. A VM that cannot leave a drained host keeps running."""
    seconds = {vm.name: vm.downtime.total for vm in outcome.vms if vm.downtime}
    seconds |= dict.fromkeys(outcome.vms_down, rate.mttr_h * HOUR_S)
    return {name: rate.per_year * downtime_s for name, downtime_s in seconds.items()}
