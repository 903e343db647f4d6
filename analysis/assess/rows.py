"""Groups the results of an assessment into rows, and describes each row in plain text.

The terminal, the HTML report and the console show the same rows. Their number and length are bounded, whatever the
size of the cluster; the JSON output has the rest.
"""

import textwrap
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain, groupby
from typing import Final, TypeAlias

from model.formats.counts import count
from model.formats.wording import format_duration, listed

from .headline import unavoidable
from .result import Assessment, CaseOutcome, CaseResult, PlacementStep, SingleFailure, Verdict, VmFate, VmResult

MAX_ROWS: Final = 40
MAX_ALIKE: Final = 4
"""If more rows than this differ only in the names of the VMs that stay down, they are merged."""
MAX_NOTES: Final = 6
"""How many assumptions, or reasons for not being assessed, one row shows."""
MAX_HOSTS: Final = 6
MAX_STEPS: Final = 10
DETAIL_PER_ITEM: Final = 22
"""Where a list is cut to n items, the reason why a VM is down is cut to n times this many characters."""
MEANINGS: Final = {
    Verdict.SURVIVES: "Every VM runs again without an administrator, whichever new hosts Windows chooses.",
    Verdict.DEPENDS: "The VMs can all run again, but Windows may place them in an order that leaves some out.",
    Verdict.FAILS: "Quorum can be lost, or some VMs have no host where they can run.",
    Verdict.NOT_ASSESSED: "Something that could change the answer is unknown.",
}
_URGENCY: Final = (Verdict.FAILS, Verdict.DEPENDS, Verdict.NOT_ASSESSED, Verdict.SURVIVES)
_NOUNS: Final = {"array": "storage array", "path": "storage path", "growth": "disk growth", "pair": "second failure"}
_SELF_NAMING: Final = ("witness", "volume", "network")
"""The kinds whose names often include the kind, as "Volume1" does."""
_PHASES: Final = {
    "detection": "detecting the failure",
    "resiliency": "waiting for the host to return (ResiliencyPeriod)",
    "stop": "saving or shutting down the VM",
    "decision": "choosing a new host",
    "waiting": "waiting for other VMs to stop or start, or for storage",
    "reservation": "taking over the disk",
    "start": "starting the VM",
    "storage": "waiting for storage",
    "network": "without a link to its network",
}
DurationFormat: TypeAlias = Callable[[float], str]


def noun_of(kind: str) -> str:
    """Return what a reader calls a `FailureCase.kind`."""
    return _NOUNS.get(kind, kind)


def worst_of(results: Iterable[CaseResult]) -> CaseResult:
    """Return the result with the most urgent verdict and the worst outcome."""
    return max(results, key=lambda result: (-_URGENCY.index(result.verdict), result.worst.severity))


@dataclass(frozen=True, slots=True)
class CaseRow:
    """Cases of one kind that have the same verdict and similar outcomes.

    Attributes:
        result: The worst of `results`.
        unavoidable: True if no cluster survives these cases.
        assumptions, missing: The unconfirmed assumptions of any of the cases, and what any lacks for a verdict.
    """

    label: str
    results: tuple[CaseResult, ...]
    result: CaseResult
    unavoidable: bool
    assumptions: tuple[str, ...]
    missing: tuple[str, ...]

    @staticmethod
    def of(results: Sequence[CaseResult], scope: str = "") -> CaseRow:
        """Return the row of some results. If `scope` is "any one" or "any other", it replaces their names."""
        worst = worst_of(results)
        return CaseRow(
            _label(results, worst, scope),
            tuple(results),
            worst,
            unavoidable(worst),
            _distinct(result.assumptions for result in (worst, *results)),
            _distinct(result.not_assessed for result in (worst, *results)),
        )

    def span(self, fate: VmFate) -> str:
        """Return how many VMs have this fate in the worst outcomes, such as "7 to 8"."""
        numbers = sorted(len(result.worst.with_fate(fate)) for result in self.results)
        if numbers[0] == numbers[-1]:
            return f"{numbers[0]:,}"
        return f"{numbers[0]:,} to {numbers[-1]:,}"

    def downtime(self, duration: DurationFormat = format_duration) -> str:
        """Return the longest downtime of any VM."""
        if self.result.worst.vms_down:
            return "until repaired"
        longest = max(result.worst.downtime.total for result in self.results)
        if not longest:
            return "none"
        if longest < 1:
            return "under 1 s"
        return duration(longest)


@dataclass(frozen=True, slots=True)
class Rows:
    """The rows to show, a sentence about the cases that are left out (or ""), and a number for each assumption."""

    shown: tuple[CaseRow, ...]
    omitted: str
    footnotes: Mapping[str, int]


def rows_of(assessment: Assessment, *, complete: bool = True) -> Rows:
    """Return the rows: single failures before pairs, the most urgent first, and those that no cluster survives last.

    Clear `complete` for an interim result, whose rows cannot say "any host".
    """
    singles = {result.case.first: result for result in assessment.results if result.case.second is None}
    notable = [result for result in assessment.results if result.case.second is None or _adds_harm(result, singles)]
    rows = []
    for similar in _groups(notable):
        scope = _scope(similar, singles.values()) if complete else ""
        rows.append(CaseRow.of(similar, scope))
    rows.sort(key=lambda row: row.result.worst.severity, reverse=True)
    rows.sort(key=lambda row: (row.unavoidable, row.result.case.second is not None, _URGENCY.index(row.result.verdict)))
    omitted = []
    cut: Counter[Verdict] = Counter()
    for row in rows[MAX_ROWS:]:
        cut[row.result.verdict] += len(row.results)
    if cut:
        verdicts = ", ".join(f"{verdict}: {number:,}" for verdict, number in cut.items())
        omitted.append(f"Not shown: {count(cut.total(), 'more case')} ({verdicts}). See `hvc assess --json`.")
    if harmless := len(assessment.results) - len(notable):
        omitted.append(f"Not shown: {count(harmless, 'pair')} with no more harm than the single failures.")
    return Rows(tuple(rows[:MAX_ROWS]), " ".join(omitted), footnotes_of(rows[:MAX_ROWS]))


def footnotes_of(rows: Iterable[CaseRow]) -> dict[str, int]:
    """Number the assumptions of some rows, from 1, in the order in which they appear."""
    numbers: dict[str, int] = {}
    for row in rows:
        for text in row.assumptions:
            numbers.setdefault(text, len(numbers) + 1)
    return numbers


def _scope(results: Sequence[CaseResult], singles: Iterable[CaseResult]) -> str:
    """Return "any one" for all cases of a kind, "any other" for all but those in more urgent rows, or else ""."""
    cases = {result.case for result in results}
    kind = results[0].case.kind
    others = [single for single in singles if single.case.kind == kind and single.case not in cases]
    if not others:
        return "any one"
    others_come_first = results[0].survives and not any(other.survives or unavoidable(other) for other in others)
    return "any other" if others_come_first else ""


def _adds_harm(pair: CaseResult, singles: Mapping[SingleFailure, CaseResult]) -> bool:
    parts = [singles[part] for part in pair.case.parts if part in singles]
    if pair.not_assessed:
        return not any(part.not_assessed for part in parts)
    if pair.verdict is Verdict.FAILS and all(part.verdict is not Verdict.FAILS for part in parts):
        return True
    keeps_quorum, down, stranded = pair.worst.losses
    if not keeps_quorum and all(part.worst.quorum for part in parts):
        return True
    harmed_only_by_pair = {*down, *stranded}
    for part in parts:
        _, down, stranded = part.worst.losses
        harmed_only_by_pair.difference_update(down, stranded)
    return bool(harmed_only_by_pair)


def _groups(results: Iterable[CaseResult]) -> Iterator[list[CaseResult]]:
    """Yield the results of each row. Results that differ in `key` never share a row; see MAX_ALIKE for `detail`."""
    alike: dict[object, dict[object, list[CaseResult]]] = {}
    for result in results:
        case = result.case
        worst = result.worst
        outcome = None if result.not_assessed else worst.quorum
        key = tuple(part.kind for part in case.parts), case.order, result.verdict, unavoidable(result), outcome
        reasons = tuple(vm.reason for vm in worst.vms if vm.reason)
        losses = None if result.bad_order else (worst.losses, reasons)  # those of a bad order are only an example
        detail = result.not_assessed or (losses, result.assumptions, result.depends)
        alike.setdefault(key, {}).setdefault(detail, []).append(result)
    for similar in alike.values():
        if len(similar) <= MAX_ALIKE:
            yield from similar.values()
        else:
            yield list(chain.from_iterable(similar.values()))


def _distinct(notes: Iterable[Sequence[str]]) -> tuple[str, ...]:
    """Return all the sentences of the first case, and those of the others as far as MAX_NOTES allows."""
    first, *others = notes
    found = tuple(dict.fromkeys(chain(first, *others)))
    limit = max(MAX_NOTES, len(first))
    if len(found) <= limit:
        return found
    return (*found[:limit], "Other cases of this row have more; see `hvc assess --json`.")


def _label(results: Sequence[CaseResult], worst: CaseResult, scope: str) -> str:
    case = worst.case
    noun = noun_of(case.kind)
    if case.second is not None:
        text = str(case)
        if len(results) > 1:
            text += f" (and {count(len(results) - 1, 'similar pair')})"
    elif len(results) > 1 and scope:
        subject = f"drain {scope} host" if case.kind == "drain" else f"{scope} {noun}"
        text = f"{subject} ({len(results)})"
    elif len(results) == 2:
        text = f"{noun} {results[0].case.target} or {results[1].case.target}"
    elif len(results) > 1:
        text = f"{noun}: any one of {listed([result.case.target for result in results], 3)}"
    elif case.kind == "array":
        text = noun
    elif case.kind in _SELF_NAMING and noun in case.target.lower():
        return case.target
    else:
        text = f"{noun} {case.target}"
    return text[0].upper() + text[1:]


def by_reason(vms: Iterable[VmResult]) -> dict[str, list[VmResult]]:
    """Group VMs by the reason why they are down or stranded."""
    found: dict[str, list[VmResult]] = {}
    for vm in vms:
        found.setdefault(vm.reason.value if vm.reason else "unknown", []).append(vm)
    return found


def already_down(assessment: Assessment) -> str:
    """Return a sentence about the VMs that are down before any failure, or "" if there are none."""
    if not assessment.already_down:
        return ""
    parts = []
    for reason, vms in by_reason(assessment.already_down).items():
        names = listed([vm.name for vm in vms])
        parts.append(f"{names} ({reason})")
    return f"Down even before any failure: {'; '.join(parts)}."


def problems_of(row: CaseRow, limit: int) -> Iterator[str]:
    """Yield sentences about what is missing or goes wrong in a row's worst case. Lists are cut to `limit` items."""
    if row.missing:
        yield from row.missing
        return
    shown = list(_problems(row.result, limit))

    def differs(other: CaseResult) -> bool:
        return other.worst.losses != row.result.worst.losses or list(_problems(other, limit)) != shown

    if any(differs(other) for other in row.results):
        others = "the other is no worse" if len(row.results) == 2 else "none of the others is worse"
        yield f"Shown for {row.result.case}; {others}."
    yield from shown


def _problems(result: CaseResult, limit: int) -> Iterator[str]:
    worst = result.worst
    if result.bad_order:
        yield f"An order that goes wrong: {_order(result.bad_order, min(limit, MAX_STEPS))}."
    if worst.quorum:
        yield from _reasons("Down", worst.with_fate(VmFate.DOWN), limit)
        yield from _reasons("Cannot leave the host", worst.with_fate(VmFate.STRANDED), limit)
    else:
        yield "The cluster loses quorum, so it stops all VMs."
    others = [outcome for outcome in result.outcomes if outcome.condition != worst.condition]
    if result.depends and others:
        best = others[-1]
        yield f"This happens if {worst.condition}. If {best.condition}, {_in_short(best)}."


def _reasons(heading: str, affected: Iterable[VmResult], limit: int) -> Iterator[str]:
    """Yield a sentence for each reason, with the details of one VM as an example."""
    for reason, vms in by_reason(affected).items():
        names = listed([vm.name for vm in vms], limit)
        text = f"{heading} ({reason}): {names}."
        if detail := textwrap.shorten(vms[0].detail, limit * DETAIL_PER_ITEM, placeholder=" .."):
            text += f" For {vms[0].name}: {detail}."
        yield text


def _order(steps: Sequence[PlacementStep], limit: int) -> str:
    """Return the steps. Of a long order, keep the first ones and those that harm a VM, and count the others."""
    if len(steps) <= limit + 1:  # "(1 more step)" would save nothing
        return "; ".join(map(str, steps))
    harmful = [at for at, step in enumerate(steps) if not step.host or step.preempts]
    kept = set(harmful[: limit // 2])
    kept.update(range(limit - len(kept)))
    parts: list[str] = []
    for is_kept, positions in groupby(range(len(steps)), key=lambda at: at in kept):
        texts = [str(steps[at]) for at in positions]
        if is_kept:
            parts += texts
        else:
            parts.append(f"({count(len(texts), 'more step')})")
    return "; ".join(parts)


def _in_short(outcome: CaseOutcome) -> str:
    if not outcome.quorum:
        return "quorum is lost too"
    if outcome.survives:
        return "every VM can run again"
    return f"quorum is kept, with {count(len(outcome.vms_down), 'VM')} down"


def _places(row: CaseRow) -> Iterator[str]:
    """Yield sentences that count the VMs that each host receives in a row's worst case."""
    after = f" after {row.result.case}" if len(row.results) > 1 else ""
    for fate, verb in ((VmFate.RESTARTED, "restart"), (VmFate.MIGRATED, "migrate")):
        if hosts := Counter(vm.host for vm in row.result.worst.with_fate(fate)):
            places = listed([f"{number:,} on {host}" for host, number in sorted(hosts.items())], MAX_HOSTS)
            spread = places if len(hosts) <= MAX_HOSTS else f"{hosts.total():,} on {len(hosts)} hosts"
            yield f"VMs that {verb}{after}, in one possible placement: {spread}."


def times_of(row: CaseRow, duration: DurationFormat = format_duration) -> Iterator[str]:
    """Yield sentences about the VMs that pause, and the phases of the longest interruption that ends by itself."""
    worst = row.result.worst
    if stalled := worst.with_fate(VmFate.STALLED):
        longest_s = max(vm.downtime.total for vm in stalled if vm.downtime)
        yield f"I/O pauses for {count(len(stalled), 'VM')}, for up to {duration(longest_s)}."
    phases = [f"{duration(time)} {_PHASES[name]}" for name, time in worst.downtime.phases.items() if time >= 0.5]
    if len(phases) > 1:
        yield f"The VMs that return need up to {duration(worst.downtime.total)}: {', '.join(phases)}."


def sentences_of(row: CaseRow, limit: int, duration: DurationFormat = format_duration) -> list[str]:
    """Describe a row in full. Lists are cut to `limit` items."""
    sentences = [*problems_of(row, limit)]
    if not row.missing:
        sentences += [*_places(row), *times_of(row, duration)]
        if row.result.worst.quorum and not row.result.worst.vms:
            sentences.append("No VM is affected.")
    return sentences + [f"Unconfirmed: {text}" for text in row.assumptions]
