"""Checks that the run did what it meant to: its faults, its scenario's steps and the user's commands."""

from __future__ import annotations

from typing import Final

from model.formats.counts import count
from model.scenario.criteria import Criteria
from model.status.health import summarize

from .check import FAILED, INCONCLUSIVE, NOT_CHECKED, PASSED, CheckResult
from .records import CommandEnding, StepsEnded
from .timeline import RunTimeline

TESTED: Final = "the lab was put to a test"
COVERED: Final = "the covering set of faults is complete"
EXPECTED: Final = "the scenario's expectations are met"
REPLAYED: Final = "the replay is complete"


def check_faults(timeline: RunTimeline) -> CheckResult:
    """Pass if the run has ended without an error of its own, and something has happened to the lab."""
    if timeline.ended is None or timeline.errors:
        text = summarize(timeline.errors) or "the run did not end"
        return CheckResult(TESTED, INCONCLUSIVE, text, "see `hvc status`, and run again")
    faults = [fault for fault in timeline.root_faults() if not fault.began.is_earlier]
    effective = sum(not fault.no_effect for fault in faults)
    if effective:
        return CheckResult(TESTED, PASSED, f"{effective} of {count(len(faults), 'fault')} took effect")
    if refused := sum(fault.refused for fault in faults):  # the steps say whether that is right
        return CheckResult(
            TESTED, NOT_CHECKED, f"no fault took effect; the cluster refused {count(refused, 'request')}"
        )
    criteria = timeline.began.criteria
    if criteria is None:
        return CheckResult(TESTED, NOT_CHECKED, "no fault was seen")
    if timeline.design is not None and timeline.design.accepted and not faults:
        text = "no fault was injected; those that amount to an accepted weakness are left out"
        return CheckResult(TESTED, INCONCLUSIVE, text, "accept fewer failures, or choose faults with --kind")
    if not criteria.watch:
        reasons = [f"{fault.began.text}: {fault.no_effect}" for fault in timeline.faults.values() if fault.no_effect]
        text = summarize(["no fault took effect", *reasons], limit=2)
        return CheckResult(TESTED, INCONCLUSIVE, text, "choose other faults")
    if timeline.changes:
        changes = count(timeline.changes, "change")
        return CheckResult(TESTED, PASSED, f"no fault was seen, but the nodes logged {changes}")
    if failures := sum(stats.failures for stats in timeline.clients.values()):
        return CheckResult(TESTED, PASSED, f"no fault was seen, but {count(failures, 'request')} failed")
    return CheckResult(TESTED, INCONCLUSIVE, "nothing has happened to the lab", "check that your faults reach this lab")


def check_coverage(timeline: RunTimeline) -> CheckResult:
    """Pass if all planned faults were injected. Otherwise, the headline of a run that passes names this check."""
    planned = count(timeline.planned_faults, "fault")
    if len(timeline.faults) >= timeline.planned_faults:
        return CheckResult(COVERED, PASSED, planned)
    return CheckResult(COVERED, NOT_CHECKED, f"the run ended after {len(timeline.faults)} of {planned}")


def check_steps(steps: StepsEnded) -> CheckResult:
    """Pass if all steps of a scenario have met their expectations."""
    return CheckResult(EXPECTED, FAILED if steps.problem else PASSED, steps.problem or count(steps.steps, "step"))


def check_replay(criteria: Criteria) -> CheckResult:
    """Report what a replay omits. If the recorded run did not pass, the cause may be among that."""
    text = f"it lacks {summarize(criteria.omits)}"
    if not criteria.reproduces:
        return CheckResult(REPLAYED, NOT_CHECKED, text)
    text += f", and the recorded run did not pass '{criteria.reproduces}'"
    return CheckResult(REPLAYED, INCONCLUSIVE, text, "repeat the recorded run, or edit `[verdict]` in the scenario")


def check_command(timeline: RunTimeline, criteria: Criteria, option: str) -> CheckResult:
    """Pass if the user's command has run to its end, with exit status 0."""
    name = f"--{option} succeeds"
    ended = timeline.commands.get(option)
    if ended is None or ended.ending is CommandEnding.TIMED_OUT:
        return CheckResult(name, INCONCLUSIVE, "it did not exit in time", "make it exit sooner, also after SIGTERM")
    if criteria.watch and ended.ending is not CommandEnding.EXITED:
        return CheckResult(name, INCONCLUSIVE, "the run ended before it had finished", "raise --minutes")
    if ended.ending is CommandEnding.TERMINATED:
        text = "SIGTERM ended it, so it gave no result"
        if criteria.verify:
            return CheckResult(name, NOT_CHECKED, text)
        return CheckResult(name, INCONCLUSIVE, text, "add --verify, or let it handle SIGTERM and exit with its result")
    text = f"it exited with status {ended.status}" + (f": {ended.output}" if ended.output else "")
    if ended.status:
        return CheckResult(name, FAILED, text)
    missed = sum(fault.began.at_s > ended.at_s for fault in timeline.faults.values())
    if missed and not criteria.watch:
        text += f", before {missed} of {count(len(timeline.faults), 'fault')}"
        if missed == len(timeline.faults) and not criteria.verify:
            return CheckResult(name, INCONCLUSIVE, text, "let it run until it gets SIGTERM, or add --verify")
    return CheckResult(name, PASSED, text)
