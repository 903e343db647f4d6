"""Checks the design: the failures that `hvc assess` has chosen, and the maintenance that a healthy lab must allow."""

import json
from typing import Final

from model.formats.counts import count
from model.formats.wording import format_seconds, listed

from .check import FAILED, IDLE_MACHINE, INCONCLUSIVE, PASSED, CheckResult, worst_of
from .gaps import Gap
from .records import DesignAssessed, FailureTried, Prediction
from .timeline import RunTimeline

SURVIVES: Final = "hosts: the design survives each failure"
MAINTENANCE: Final = "hosts: drains and moves succeed"
MAINTENANCE_KINDS: Final = ("drain", "move")
_OUR_BUG: Final = "`hvc chaos` and `hvc assess` disagree, which is a bug in hvcluster; report it with the history"


def describe_outcome(timeline: RunTimeline, tried: FailureTried) -> str:
    """Return what was measured during an opening fault, as a clause."""
    if tried.not_injected:
        return f"it could not be injected ({tried.not_injected})"
    fault = timeline.faults[tried.fault]
    if tried.down:
        held = format_seconds(round(fault.repaired_s - fault.began.at_s))
        return f"{listed(tried.down)} {'was' if len(tried.down) == 1 else 'were'} still down after {held}"
    if tried.refusal:
        return tried.refusal
    if timeline.has_failed_to_recover(fault):
        return next(iter(timeline.failing_programs), "the lab did not recover after the repair")
    in_force = [Gap(fault.began.at_s, fault.repaired_s)]  # a failback after the repair has a gap of its own
    downtime_s = 0.0
    for stats in timeline.clients.values():
        lengths_s = [gap.seconds for gap in stats.all_gaps if gap.covered_s(in_force)]
        downtime_s = max([downtime_s, *lengths_s])
    return f"every VM returned, within {format_seconds(downtime_s)}" if downtime_s else "no client saw a gap"


def describe_opening(timeline: RunTimeline) -> list[str]:
    """Return the lines that compare each opening fault with the answer of `hvc assess`."""
    lines = []
    for tried in timeline.tried_failures:
        lines.append(f"{tried.name}: {describe_outcome(timeline, tried)}; expected: {tried.expected}")
        if tried.advice:
            lines.append(f"  -> {tried.advice}")
    return lines


def check_design(timeline: RunTimeline, design: DesignAssessed) -> CheckResult:
    """Pass if `hvc assess` finds no weakness that is not accepted, and the opening faults agree with it."""
    problems = [problem for tried in timeline.tried_failures if (problem := _problem(timeline, tried))]
    tried_names = {tried.name for tried in timeline.tried_failures}
    if untried := [name for name in design.failures if name not in tried_names]:
        problems.append(CheckResult(SURVIVES, INCONCLUSIVE, f"the run ended before {listed(untried)}", "run it again"))
    if design.unknown:
        remedy = "see `hvc assess FILE`; remove the cause, or add the weakness to `accepted_failures`, and run `hvc up`"
        problems.append(CheckResult(SURVIVES, INCONCLUSIVE, design.unknown, remedy))
    if problems:
        return worst_of(problems)
    text = f"`hvc assess` finds no {'other ' * bool(design.accepted)}weakness"
    return CheckResult(SURVIVES, PASSED, text + "".join(f", and the lab survived {name}" for name in design.failures))


def _problem(timeline: RunTimeline, tried: FailureTried) -> CheckResult | None:
    text = f"{tried.name}: {describe_outcome(timeline, tried)}"
    weaknesses = [other.name for other in timeline.tried_failures if other.prediction is not Prediction.SURVIVES]
    names = json.dumps(weaknesses or [tried.name], ensure_ascii=False)
    accept = f"accept that with `accepted_failures = {names}` in [cluster]"
    if tried.not_injected:
        return CheckResult(SURVIVES, INCONCLUSIVE, text, f"see `hvc assess`, or {accept}")
    is_harmed = bool(tried.down or tried.refusal)
    fault = timeline.faults[tried.fault]
    period = Gap(fault.began.at_s, fault.repaired_s)
    text_with_prediction = f"{text}, but `hvc assess` says that {tried.expected}"
    if tried.prediction is Prediction.SURVIVES:
        # `check_failovers` says whether the cluster was too slow, or this machine.
        remedy = IDLE_MACHINE if period.covered_s(timeline.stalls) else _OUR_BUG
        if is_harmed:
            return CheckResult(SURVIVES, INCONCLUSIVE, text_with_prediction, remedy)
        return _unrecovered(SURVIVES, tried.name) if timeline.has_failed_to_recover(fault) else None
    if is_harmed:
        remedy = f"{tried.advice or 'see `hvc assess`'}; or {accept}"
        return CheckResult(SURVIVES, FAILED, text, remedy, next(iter(tried.down), ""), period)
    if tried.prediction is Prediction.FAILS:
        return CheckResult(SURVIVES, INCONCLUSIVE, text_with_prediction, _OUR_BUG)
    remedy = f"one run cannot settle that; {tried.advice or 'see `hvc assess`'}; or {accept}"
    return CheckResult(SURVIVES, INCONCLUSIVE, text_with_prediction, remedy)


def _unrecovered(check: str, fault: str) -> CheckResult:
    return CheckResult(check, INCONCLUSIVE, f"{fault}: the lab did not recover from it", "see the other checks")


def check_maintenance(timeline: RunTimeline) -> CheckResult | None:
    """Pass if each drain and move of a healthy lab has succeeded. Return None if there was none."""
    faults = [fault for fault in timeline.faults.values() if fault.began.survivable]
    operations = [fault for fault in faults if fault.began.kind in MAINTENANCE_KINDS]
    problems = []
    for fault in operations:
        if timeline.has_failed_to_recover(fault):
            problems.append(_unrecovered(MAINTENANCE, fault.began.text))
        if not fault.no_effect:
            continue
        text = f"{fault.began.text}: {fault.no_effect}"
        period = Gap(fault.began.at_s, fault.repaired_s)
        if period.covered_s(timeline.stalls):
            text += ", but this machine was too busy then"
            problems.append(CheckResult(MAINTENANCE, INCONCLUSIVE, text, IDLE_MACHINE))
        else:
            problems.append(CheckResult(MAINTENANCE, FAILED, text, "see `hvc assess`", period=period))
    if timeline.errors and operations and operations[-1] is list(timeline.faults.values())[-1]:
        text = f"the run ended with an error at {operations[-1].began.text}"
        problems.append(CheckResult(MAINTENANCE, INCONCLUSIVE, text, "run it again"))
    if problems:
        return worst_of(problems)
    return CheckResult(MAINTENANCE, PASSED, count(len(operations), "operation")) if operations else None


def coverage_remark(timeline: RunTimeline) -> str:
    """Return the end of a headline, which says what a chaos run leaves out of the design, or ""."""
    design = timeline.design
    if design is None:
        criteria = timeline.began.criteria
        if timeline.has_failed_drain and criteria is not None and criteria.watch:
            return "; a drain has failed, which a watch leaves to your script to check"
        return "; the design was not covered" if timeline.is_aimed else ""
    remark = "".join(f"; {limit}" for limit in design.limits)
    if design.spared:
        remark += f"; not crashed, because their policy allows no failover: {', '.join(design.spared)}"
    if design.accepted:
        remark += f"; accepted weaknesses: {', '.join(design.accepted)}"
    return remark
