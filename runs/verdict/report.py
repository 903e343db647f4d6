"""Presents a verdict as text, as JSON data and as JUnit test cases."""

import shlex
from collections.abc import Iterable, Sequence
from dataclasses import asdict
from typing import Any, Final

from model.formats.junit import JunitCase

from .application import describe_losses
from .check import NOT_CHECKED, PASSED, CheckResult
from .design import describe_opening
from .judge import RunVerdict

CONSOLE_LINES: Final = 5


def describe_check(check: CheckResult) -> str:
    """Return a check's evidence or reason, followed by its remedy."""
    return f"{check.text} -> {check.remedy}" if check.remedy else check.text


def context_lines(verdict: RunVerdict, *, consoles: bool = True) -> list[str]:
    """Return the opening faults, and what surrounded a failure: the faults, the events, `hvc why` and the consoles."""
    timeline = verdict.timeline
    sections: dict[str, Sequence[str]] = {"Opening faults, compared with `hvc assess`:": describe_opening(timeline)}
    if (context := verdict.context) is not None:
        sections |= {
            "Lost writes:": () if timeline.application is None else describe_losses(timeline, timeline.application),
            "Faults at the time:": context.faults,
            "Events of the cluster:": context.events,
            f"hvc why {shlex.quote(context.vm)}:": context.why,
        }
        for vm, console in timeline.consoles.items() if consoles else ():
            sections[f"The console of {vm} ends with:"] = console[-CONSOLE_LINES:]
    lines = []
    for heading, section in sections.items():
        if section:
            lines += [heading, *(f"  {line}" for line in section)]
    return lines


def note_lines(verdict: RunVerdict) -> list[str]:
    """Return the notes and the warning that belong next to the result."""
    lines = [f"note: {note}" for note in verdict.timeline.notes]
    return [*lines, f"warning: {verdict.busy_warning}"] if verdict.busy_warning else lines


def detail_lines(verdict: RunVerdict, notes: Iterable[str]) -> tuple[str, ...]:
    """Return the lines below a scenario's result: the checks that have not passed, their context, and the notes."""
    lines = [f"-> {check.remedy}" for check in verdict.problems[:1] if check.remedy]
    others = verdict.problems[1:] + [check for check in verdict.checks if check.outcome is NOT_CHECKED]
    lines += [f"{check.outcome.value}: {check.name}: {describe_check(check)}" for check in others]
    lines += context_lines(verdict)
    lines += [f"note: {note}" for note in (*notes, *verdict.timeline.notes)]
    if verdict.problems and verdict.busy_warning:
        lines.append(f"warning: {verdict.busy_warning}")
    return tuple(lines)


def report_text(verdict: RunVerdict) -> str:
    """Return the verdict as plain text for an error message, so the headline and the problems come first."""
    problems = verdict.problems
    others = [check for check in verdict.checks if check not in problems]
    checks = [f"{check.outcome.value:<14}{check.name}: {describe_check(check)}" for check in problems + others]
    return "\n".join([verdict.headline, *checks, *context_lines(verdict), *note_lines(verdict)])


def junit_cases(verdict: RunVerdict) -> list[JunitCase]:
    """Return one test case for each check."""
    notes = (verdict.headline, *note_lines(verdict), *context_lines(verdict))
    return [JunitCase(check.name, check.outcome, describe_check(check), notes=notes) for check in verdict.checks]


def check_documents(verdict: RunVerdict) -> list[dict[str, str]]:
    """Return the checks as JSON data."""
    return [
        {"name": check.name, "outcome": check.outcome.value, "text": check.text, "remedy": check.remedy}
        for check in verdict.checks
    ]


def verdict_document(verdict: RunVerdict) -> dict[str, Any]:
    """Return the verdict as JSON data. Times are real seconds since the run began."""
    timeline = verdict.timeline
    faults = [
        {
            "kind": fault.began.kind,
            "text": fault.began.text,
            "at_s": round(fault.began.at_s - timeline.begin_s, 3),
            "downtime_s": round(timeline.downtime_s(fault), 3),
            "no_effect": fault.no_effect,
        }
        for fault in timeline.root_faults()
    ]
    clients = {}
    for vm, stats in timeline.clients.items():
        clients[vm] = {
            "replies": stats.successes,
            "failures": stats.failures,
            "acknowledged": stats.acknowledged,
            "gaps_s": [round(gap.seconds, 3) for gap in timeline.downtimes_of(vm)],
        }
    return {
        "lab": timeline.began.lab,
        "outcome": verdict.outcome.value,
        "ok": verdict.outcome is PASSED,
        "headline": verdict.headline,
        "interrupted": verdict.interrupted,
        "seconds": round(timeline.seconds, 1),
        "checks": check_documents(verdict),
        "context": context_lines(verdict),
        "busy": verdict.busy_warning,
        "notes": timeline.notes,
        "downtime": [asdict(row) for row in timeline.downtime_by_kind()],
        "faults": faults,
        "clients": clients,
        "accepted_failures": [] if timeline.design is None else list(timeline.design.accepted),
        "application": _application_document(verdict),
    }


def _application_document(verdict: RunVerdict) -> dict[str, Any] | None:
    application = verdict.timeline.application
    if application is None:
        return None
    return {
        "members": list(application.began.members),
        "acknowledged": len(application.acknowledged),
        "lost": sorted(application.lost),
        "leaders": application.successive_leaders,
        "gaps_s": [round(gap.seconds, 3) for gap in application.gaps],
    }
