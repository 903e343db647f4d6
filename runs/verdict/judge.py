"""Turns a history into a verdict: passed, failed or inconclusive."""

import math
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from model.errors import Exit
from model.formats.counts import count
from model.formats.junit import JunitOutcome
from model.formats.wording import format_seconds

from . import application, availability, conduct, design, programs
from .check import FAILED, INCONCLUSIVE, NOT_CHECKED, PASSED, CheckResult
from .gaps import NOTICE_S, Gap
from .records import FactLogged, HistoryRecord
from .timeline import RunTimeline
from .writers import check_writers
from .writes import ReadBackResult, check_writes, compare_writes

MAX_EVENTS: Final = 15
EXIT_STATUSES: Final = {PASSED: Exit.OK, FAILED: Exit.FAILED, INCONCLUSIVE: Exit.INCONCLUSIVE}
_HEADINGS: Final = {PASSED: "Passed", FAILED: "FAILED", INCONCLUSIVE: "INCONCLUSIVE"}


@dataclass(frozen=True, slots=True)
class FailureContext:
    """What surrounded a failure, as lines of text: the faults, the cluster's events and the output of `hvc why`."""

    faults: tuple[str, ...]
    events: tuple[str, ...]
    vm: str
    why: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class RunVerdict:
    """The checks of a run, and what they rest on."""

    checks: tuple[CheckResult, ...]
    timeline: RunTimeline
    read_backs: Mapping[str, ReadBackResult]
    context: FailureContext | None

    @property
    def problems(self) -> list[CheckResult]:
        """The failed checks, followed by the inconclusive ones."""
        failed = [check for check in self.checks if check.outcome is FAILED]
        return failed + [check for check in self.checks if check.outcome is INCONCLUSIVE]

    @property
    def outcome(self) -> JunitOutcome:
        """PASSED, FAILED or INCONCLUSIVE."""
        return self.problems[0].outcome if self.problems else PASSED

    @property
    def interrupted(self) -> bool:
        return self.timeline.ended is None or self.timeline.ended.interrupted

    @property
    def headline(self) -> str:
        """The verdict in one line."""
        timeline = self.timeline
        extent = f"{count(len(timeline.root_faults()), 'fault')} in {format_seconds(round(timeline.seconds))}"
        line = f"{_HEADINGS[self.outcome]}: {extent} ({timeline.began.source}{', interrupted' * self.interrupted})"
        unchecked = [check.name for check in self.checks if check.outcome is NOT_CHECKED]
        if unchecked and self.outcome is PASSED:
            line += f"; not checked: {', '.join(unchecked)}"
        if self.outcome is PASSED:  # every VM may have been down then
            line += availability.waiver_remark(timeline)
            line += programs.downtime_remark(timeline)
        return line + design.coverage_remark(timeline)

    @property
    def busy_warning(self) -> str:
        """Why the measured times are unreliable, or ""."""
        timeline = self.timeline
        signs = []
        if sum(period.seconds for period in timeline.busy) > timeline.seconds / 2:
            signs.append("its processors were saturated most of the time")
        if timeline.stalls:
            longest = format_seconds(max(stall.seconds for stall in timeline.stalls))
            signs.append(f"the clients stalled {count(len(timeline.stalls), 'time')}, for up to {longest}")
        return f"this machine was busy, so the times may be too long: {', and '.join(signs)}" if signs else ""


def exit_status(outcomes: Collection[JunitOutcome]) -> Exit:
    """Return the exit status for the worst outcome of several runs."""
    return next((EXIT_STATUSES[outcome] for outcome in (FAILED, INCONCLUSIVE) if outcome in outcomes), Exit.OK)


def judge(history: Iterable[HistoryRecord]) -> RunVerdict:
    """Return the verdict on a history, which is iterated several times. It depends on nothing else."""
    timeline = RunTimeline(history)
    read_backs = compare_writes(history)
    checks = list(_guest_checks(timeline))
    if read_backs or timeline.application is None:
        checks.append(check_writes(timeline, read_backs))
    checks.append(check_writers(history))
    checks += [availability.unless_collided(timeline, check) for check in _checks_of(timeline)]
    failed = [check for check in checks if check.outcome is FAILED]
    context = None
    if failed:
        located = next((check for check in failed if check.period is not None), failed[0])
        context = _context(history, timeline, located)
    return RunVerdict(tuple(checks), timeline, read_backs, context)


def _guest_checks(timeline: RunTimeline) -> Iterator[CheckResult]:
    if timeline.application is not None:
        yield from application.check_application(timeline, timeline.application)
    if timeline.floating:
        yield application.check_floating_addresses(timeline)
        yield application.check_announcements(timeline)


def _checks_of(timeline: RunTimeline) -> Iterator[CheckResult]:
    criteria = timeline.began.criteria
    if timeline.design is not None:
        yield design.check_design(timeline, timeline.design)
    if criteria is not None:
        timed = [availability.check_failovers(timeline, criteria), availability.check_outages(timeline, criteria)]
        if criteria.max_downtime_s is not None:
            timed.append(availability.check_downtime(timeline, criteria.max_downtime_s))
        yield from (availability.unless_cut_off(timeline, check) for check in timed)
    elif timeline.steps is not None:
        yield from availability.unjudged_problems(timeline)
    if (maintenance := design.check_maintenance(timeline)) is not None:
        yield maintenance
    if timeline.steps is not None:
        yield conduct.check_steps(timeline.steps)
    if timeline.recoveries or (criteria is not None and criteria.max_recovery_s is not None):
        yield availability.check_recovery(timeline)
    if timeline.program_check is not None:
        yield programs.check_programs(timeline, timeline.program_check)
        yield from programs.check_work(timeline, timeline.program_check)
    served = availability.check_served(timeline)
    failed_s = timeline.steps.at_s if timeline.steps is not None and timeline.steps.problem else math.inf
    if served.outcome is FAILED and any(fault.repaired_s > failed_s for fault in timeline.faults.values()):
        served = CheckResult(served.name, NOT_CHECKED, "the run ended at the failed step, with faults still in force")
    yield availability.unless_cut_off(timeline, served) if served.outcome is FAILED else served
    yield conduct.check_faults(timeline)
    if timeline.planned_faults:
        yield conduct.check_coverage(timeline)
    if criteria is None:
        return
    if criteria.workload:
        yield conduct.check_workload(timeline, criteria)
    if criteria.verify:
        yield conduct.check_verify(timeline)
    if criteria.omits:
        yield conduct.check_replay(criteria)


def _context(history: Iterable[HistoryRecord], timeline: RunTimeline, check: CheckResult) -> FailureContext:
    period = check.period or Gap(min(timeline.fault_times_s(), default=timeline.begin_s), timeline.end_s)
    period = Gap(period.begin_s - NOTICE_S, period.end_s + NOTICE_S)

    def timed(at_s: float, text: str) -> str:
        return f"{timeline.time_of_day(at_s)} UTC  {text}"

    events: dict[str, tuple[float, str]] = {}  # by the fact's text, because several nodes log the same one
    for record in history:
        if not isinstance(record, FactLogged) or not period.begin_s <= record.at_s <= period.end_s:
            continue
        fact = record.fact
        if fact.event_id or fact.about.get("group") == check.client:
            event = f"event {fact.event_id}: " if fact.event_id else ""
            events.setdefault(fact.line, (record.at_s, f"{record.node}  {event}{fact.line}"))
        if len(events) >= MAX_EVENTS:
            break
    faults = timeline.faults_during(period)[:MAX_EVENTS]
    return FailureContext(
        faults=tuple(timed(fault.began.at_s, fault.began.text) for fault in faults),
        events=tuple(timed(at_s, text) for at_s, text in sorted(events.values())),
        vm=check.client,
        why=timeline.explanations.get(check.client, ()),
    )
