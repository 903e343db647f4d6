"""Checks that the run did what it meant to: its faults, its scenario's steps and the user's commands."""

from typing import Final

from model.formats.counts import count
from model.scenario.criteria import Criteria
from model.status.health import summarize

from .check import FAILED, INCONCLUSIVE, NOT_CHECKED, PASSED, CheckResult, worst_of
from .programs import INTERIM_REMEDY, describe_circumstances
from .records import CommandEnded, CommandEnding, StepsEnded
from .timeline import RunTimeline

TESTED: Final = "the lab was put to a test"
COVERED: Final = "the covering set of faults is complete"
EXPECTED: Final = "the scenario's expectations are met"
REPLAYED: Final = "the replay is complete"
WORKLOAD: Final = "--workload succeeds"
VERIFY: Final = "--verify succeeds"
_TOO_SLOW: Final = "it did not exit in time"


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
        return CheckResult(TESTED, PASSED, f"no fault was seen to begin, but the nodes logged {changes}")
    if failures := sum(stats.failures for stats in timeline.clients.values()):
        return CheckResult(TESTED, PASSED, f"no fault was seen to begin, but {count(failures, 'request')} failed")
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


def check_workload(timeline: RunTimeline, criteria: Criteria) -> CheckResult:
    """Pass if the user's workload has run to its end, with exit status 0."""
    ended = next((ended for ended in timeline.commands if ended.option == "workload"), None)
    if ended is None or ended.ending is CommandEnding.TIMED_OUT:
        return CheckResult(WORKLOAD, INCONCLUSIVE, _TOO_SLOW, "make it exit sooner, also after SIGTERM")
    if criteria.watch and ended.ending is not CommandEnding.EXITED:
        return CheckResult(WORKLOAD, INCONCLUSIVE, "the run ended before it had finished", "raise --minutes")
    if ended.ending is CommandEnding.TERMINATED:
        text = "SIGTERM ended it, so it gave no result"
        if criteria.verify:
            return CheckResult(WORKLOAD, NOT_CHECKED, text)
        remedy = "add --verify, or let it handle SIGTERM and exit with its result"
        return CheckResult(WORKLOAD, INCONCLUSIVE, text, remedy)
    text = ended.describe_exit()
    if ended.status:
        return CheckResult(WORKLOAD, FAILED, text)
    missed = sum(fault.began.at_s > ended.at_s for fault in timeline.faults.values())
    if missed and not criteria.watch:
        text += f", before {missed} of {count(len(timeline.faults), 'fault')}"
        if missed == len(timeline.faults) and not criteria.verify:
            return CheckResult(WORKLOAD, INCONCLUSIVE, text, "let it run until it gets SIGTERM, or add --verify")
    return CheckResult(WORKLOAD, PASSED, text)


def check_verify(timeline: RunTimeline) -> CheckResult:
    """Pass if the user's verify command has exited with status 0 each time, and has run at the end."""
    if failed := timeline.failed_verifications:
        return worst_of([_verify_problem(timeline, ended) for ended in failed])
    runs = timeline.verifications
    if not runs or runs[-1].is_interim:
        return CheckResult(VERIFY, INCONCLUSIVE, "the run ended without it", "run again")
    text = runs[-1].describe_exit()
    if len(runs) > 1:
        text = f"in the last of {len(runs)} successful runs, {text}"
    return CheckResult(VERIFY, PASSED, text)


def _verify_problem(timeline: RunTimeline, ended: CommandEnded) -> CheckResult:
    circumstances = describe_circumstances(timeline, ended)
    if ended.ending is CommandEnding.TIMED_OUT:
        return CheckResult(VERIFY, INCONCLUSIVE, circumstances + _TOO_SLOW, "give its requests a timeout")
    remedy = INTERIM_REMEDY if ended.is_interim else ""
    if ended.doubt:
        text = f"{circumstances}{ended.describe_exit()}; but {ended.doubt}"
        return CheckResult(VERIFY, INCONCLUSIVE, text, remedy)
    return CheckResult(VERIFY, FAILED, circumstances + ended.describe_exit(), remedy)
