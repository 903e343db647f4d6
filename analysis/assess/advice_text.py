"""Describes advice in sentences, for the terminal, the HTML report and the console."""

import textwrap
from collections.abc import Iterator
from typing import Final

from model.formats.counts import count
from model.formats.wording import format_duration

from .advice import Advice, AdviceStep
from .harm import Difference
from .headline import headline, loses_clients, loses_disks, name_cases, unavoidable
from .result import CaseResult, Verdict, VmFate
from .rows import worst_of

MAX_COMMANDS: Final = 6
"""How many cmdlets or edits a step shows. The JSON output has all of them."""
MAX_WORSE: Final = 3
STEPS_BUILD_UP: Final = "Each change was assessed together with the ones before it. Any case that gets worse is named."


def describe_state(result: CaseResult) -> str:
    """Describe the worst outcome of a case in a clause."""
    worst = result.worst
    if not worst.quorum:
        return "quorum is lost"
    when = " in some orders of placement" if result.verdict is Verdict.DEPENDS else ""
    if worst.vms_down:
        return f"{count(len(worst.vms_down), 'VM stays', 'VMs stay')} down{when}"
    if stranded := worst.with_fate(VmFate.STRANDED):
        return f"{count(len(stranded), 'VM')} cannot be drained{when}"
    return "the case is not assessed" if result.not_assessed else "every VM runs again"


def effects(step: AdviceStep) -> Iterator[tuple[bool, str]]:
    """Yield what the assessment of a step showed, each as (whether the problem is solved, sentence)."""
    if step.fixed:
        yield True, f"Now survives {name_cases(step.fixed)}."
    if partly := [result for result in step.improved if not result.worst.survives]:
        yield False, f"Improves {name_cases(partly)}: quorum is kept, but at worst {describe_state(worst_of(partly))}."
    if unknown := [result for result in step.improved if result.worst.survives]:
        yield False, f"Removes the known problem in {name_cases(unknown)}, but the verdict is still 'not assessed'."
    if step.faster:
        old, new = (max(result.worst.downtime.total for result in side) for side in zip(*step.faster, strict=True))
        cases = name_cases([difference.after for difference in step.faster])
        yield True, f"In {cases}, the longest downtime falls from {format_duration(old)} to {format_duration(new)}."


def _worsening(difference: Difference) -> str:
    before, after = difference
    if before.case != after.case:
        return f"In the new case {after.case}, {describe_state(after)}."
    if describe_state(before) == describe_state(after):
        return f"In {after.case}, the VMs that are affected have a higher priority than before."
    return f"In {after.case}, {describe_state(after)}; before this step, {describe_state(before)}."


def trade_offs(step: AdviceStep) -> list[str]:
    """Return sentences about the cases that a step makes worse, and about its other disadvantages."""
    found = [_worsening(difference) for difference in step.worse[:MAX_WORSE]]
    if more := step.worse[MAX_WORSE:]:
        found.append(f"It also makes {name_cases([difference.after for difference in more])} worse.")
    return [*found, *(change.trade_off for change in step.changes if change.trade_off)]


def commands(step: AdviceStep) -> tuple[list[str], list[str]]:
    """Return the cmdlets and the lab file edits of a step, each cut to MAX_COMMANDS lines."""

    def cut(lines: list[str]) -> list[str]:
        more = f"# and {len(lines) - MAX_COMMANDS + 1:,} more; see `hvc assess --json`"
        return lines if len(lines) <= MAX_COMMANDS else [*lines[: MAX_COMMANDS - 1], more]

    cmdlets = [cmdlet for change in step.changes for cmdlet in change.cmdlets]
    return cut(cmdlets), cut([str(edit) for change in step.changes for edit in change.edits])


def closing_remarks(advice: Advice) -> Iterator[str]:
    """Yield sentences about the failures that the advice does not fix."""
    storage = [result for result in advice.remaining if loses_disks(result)]
    networks = [result for result in advice.remaining if unavoidable(result) and not loses_disks(result)]
    others = [result for result in advice.remaining if not unavoidable(result) and not result.worst.survives]
    if storage:
        yield (
            f"No cluster setting protects against {name_cases(storage)}, because failover needs the VMs' disks. "
            "Use backups, Hyper-V Replica, or applications that replicate their data to separate storage."
        )
    if networks:
        yield (
            f"Failover cannot make up for {name_cases(networks)}, because the network fails on every host. Connect the "
            "hosts to two switches with a team (New-VMSwitch -EnableEmbeddedTeaming). Teams are not assessed."
        )
    if carriers := list(filter(loses_clients, others)):
        yield (
            f"VMs lose their only way to their clients with {name_cases(carriers)}. "
            "Add their network to `carries` of a second cluster network, on another adapter."
        )
    if others := [result for result in others if result not in carriers]:
        yield f"No worthwhile change was found for {name_cases(others)}."
    if not advice.complete:
        yield "The search reached its limit. Apply these changes, then assess the cluster again."


def format_advice(advice: Advice, width: int = 100) -> str:
    """Return the advice for a terminal, or "" if there is nothing to advise."""
    lines: list[str] = []

    def add(text: str, first: str = "") -> None:
        rest = " " * len(first)
        lines.extend(textwrap.wrap(text, width, initial_indent=first, subsequent_indent=rest, break_on_hyphens=False))

    if advice.steps:
        add(f"What to change, free changes first. {STEPS_BUILD_UP}")
    for number, step in enumerate(advice.steps, start=1):
        lines.append("")
        add(f"{step.title} ({step.effort})", f"{number}. ")
        add(step.why, "   ")
        cmdlets, edits = commands(step)
        lines += [f"   PowerShell: {line}" for line in cmdlets] + [f"   Lab file:   {line}" for line in edits]
        add(" ".join(text for _, text in effects(step)), "   Result:     ")
        add(" ".join(trade_offs(step)), "   Trade-off:  ")
        if step.alternative is not None:
            add(f"{step.alternative.title} (also assessed).", "   Or instead: ")
    state = f"After {count(len(advice.steps), 'step')}, for the resulting placement"
    summary = [f"{state}: {headline(advice.after)}"] if advice.steps else []
    for remark in (*summary, *closing_remarks(advice)):
        lines.append("")
        add(remark)
    return "\n".join(lines).strip("\n")
