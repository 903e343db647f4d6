"""Finds the cheapest changes that help a cluster survive more failures, and assesses the cluster after each one.

The advice is a plan: each step is applied on top of the steps before it. To find a step, the search tries the proposals
of `remedies`, free ones first, and at first only on the failures that they are meant to fix. If one helps, the changed
cluster is assessed in full. A change that makes another failure worse is accepted only if it does far more good than
harm, as `harm` weighs them. Up to three changes are combined. The number of assessments has a fixed bound.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from typing import Any, Final, NamedTuple, TypeAlias

from model.lab.lab import Lab
from model.values import replace

from . import engine
from .cases import catalogue_of
from .changes import Change, Effort
from .harm import Comparison, Difference, Weights, causes
from .headline import unavoidable
from .remedies import Proposal, propose, shorten_resiliency
from .result import Assessment, CaseResult, DownReason, FailureCase
from .trial import NoQuorum

Assess: TypeAlias = Callable[[Lab, Sequence[FailureCase] | None], Assessment]
"""Assesses a lab: only the given cases, or with None every case at the depth of the original assessment."""

MAX_FULL_ASSESSMENTS: Final = 16
MAX_TRIALS: Final = 120
MAX_FREE_ATTEMPTS: Final = 10
"""How many free changes are tried for one step. Without this bound, they could use up the trials for hardware."""
MAX_WORK: Final = 200_000
MAX_WORK_RATIO: Final = 4
"""The search stops once its `_work` exceeds both MAX_WORK and this many times that of the original assessment."""
CASES_PER_TRIAL: Final = 4
MAX_COMBINED: Final = 3


@dataclass(frozen=True, slots=True)
class AdviceStep:
    """One or more changes that help together, and the full assessment of the cluster `after` them.

    Attributes:
        fixed: The cases that the cluster now survives.
        improved: The cases that are less harmful, but are still not survived.
        alternative: A step of more effort that does at least as well in every case.
        worse: The cases that are more harmful than before this step.
        faster: For a step that only shortens downtime, the cases in which it does.
    """

    changes: tuple[Change, ...]
    after: Assessment
    fixed: tuple[CaseResult, ...]
    improved: tuple[CaseResult, ...]
    alternative: AdviceStep | None = None
    worse: tuple[Difference, ...] = ()
    faster: tuple[Difference, ...] = ()

    @property
    def lab(self) -> Lab:
        """The lab with this step and all earlier steps applied."""
        return self.changes[-1].lab

    @property
    def title(self) -> str:
        """The titles of the changes as one sentence."""
        first, *rest = (change.title for change in self.changes)
        return ", and ".join([first, *(title[0].lower() + title[1:] for title in rest)])

    @property
    def why(self) -> str:
        """The reasons for the changes."""
        together = ["Make these changes together: alone, the first does not help or makes another failure worse."]
        return " ".join([*(change.why for change in self.changes), *together * (len(self.changes) > 1)])

    @property
    def effort(self) -> Effort:
        """The effort of the largest change."""
        return max((change.effort for change in self.changes), key=lambda effort: effort.rank)

    def as_json(self) -> dict[str, Any]:
        """Return one entry of `advice` in the output of `hvc assess --json`."""
        edits = [edit for change in self.changes for edit in change.edits]
        return {
            "title": self.title,
            "why": self.why,
            "effort": self.effort.value,
            "cmdlets": [cmdlet for change in self.changes for cmdlet in change.cmdlets],
            "lab_edits": [{"table": e.table, "names": [*e.names], "values": dict(e.values)} for e in edits],
            "fixes": [_case_json(result) for result in self.fixed],
            "improves": [_case_json(result) for result in self.improved],
            "shortens": [_difference_json(difference) for difference in self.faster],
            "worsens": [_difference_json(difference) for difference in self.worse],
            "trade_offs": [change.trade_off for change in self.changes if change.trade_off],
            "alternative": self.alternative and self.alternative.as_json(),
        }


@dataclass(frozen=True, slots=True)
class Advice:
    """The steps in order, and the assessment `after` all of them. `complete` is false if the search hit its bound."""

    steps: tuple[AdviceStep, ...]
    after: Assessment
    complete: bool

    @property
    def remaining(self) -> list[CaseResult]:
        """The cases that the cluster still does not survive."""
        return [result for result in self.after.results if not result.survives]

    def as_json(self) -> dict[str, Any]:
        """Return the keys that the advice adds to the output of `hvc assess --json`."""
        return {
            "advice": [step.as_json() for step in self.steps],
            "advice_complete": self.complete,
            "remaining_after_advice": [_case_json(result) for result in self.remaining],
        }


def _case_json(result: CaseResult) -> dict[str, Any]:
    case, worst = result.case, result.worst
    return {
        "kind": case.kind,
        "target": case.target,
        "verdict": result.verdict.value,
        "quorum": worst.quorum,
        "vms_down": [*worst.vms_down],
        "downtime_s": round(worst.downtime.total, 3),
    }


def _difference_json(difference: Difference) -> dict[str, Any]:
    return _case_json(difference.after) | {"before": _case_json(difference.before)}


def advise(lab: Lab, assessment: Assessment, assess: Assess = engine.assess) -> Advice:
    """Return advice for a lab, given its `assessment`.

    `assess` is called at most MAX_FULL_ASSESSMENTS times for all cases, and MAX_TRIALS times for a few. In a large
    cluster, MAX_WORK ends the search sooner.
    """
    search = _Search(assess, Weights(lab), max(MAX_WORK, MAX_WORK_RATIO * _work(assessment)))
    steps: list[AdviceStep] = []
    starts = [(lab, assessment)]
    complete = False
    with suppress(_LimitReached):
        for step in search.plan(lab, assessment):
            steps.append(step)
            starts.append((step.lab, step.after))
        complete = True
        for index, step in enumerate(steps):
            steps[index] = replace(step, alternative=search.alternative(*starts[index], step))
    return Advice(tuple(steps), starts[-1][1], complete)


class _LimitReached(Exception):
    pass


class _Attempt(NamedTuple):
    """A proposal to try on top of `earlier` changes, and the `cases` on which those were tried."""

    proposal: Proposal
    earlier: tuple[Change, ...] = ()
    cases: Sequence[FailureCase] = ()

    @property
    def effort(self) -> Effort:
        efforts = (self.proposal.effort, *(change.effort for change in self.earlier))
        return max(efforts, key=lambda effort: effort.rank)


class _Search:
    def __init__(self, assess: Assess, weights: Weights, max_work: int) -> None:
        self._assess, self._weights, self._work_left = assess, weights, max_work
        self._full_left, self._trials_left = MAX_FULL_ASSESSMENTS, MAX_TRIALS
        self._fragile: list[FailureCase] = []
        """The cases that a change has made worse. Later trials include them, to reject a change sooner."""

    def plan(self, lab: Lab, before: Assessment) -> Iterator[AdviceStep]:
        """Yield the free steps that keep VMs running, then one that shortens downtime, and then all other steps."""
        for free_only in (True, False):
            while step := self._next_step(lab, before, free_only=free_only):
                yield step
                lab, before = step.lab, step.after
            if free_only and (step := self._faster(lab, before)):
                yield step
                lab, before = step.lab, step.after

    def _next_step(self, lab: Lab, before: Assessment, *, free_only: bool) -> AdviceStep | None:
        """Return the first worthwhile step, in order of effort, and then of the number of changes."""
        queue = [_Attempt(proposal) for proposal in propose(lab, before, self._weights)]
        seen: set[frozenset[str]] = set()
        free_left = MAX_FREE_ATTEMPTS
        while queue:
            queue.sort(key=lambda queued: (queued.effort.rank, len(queued.earlier)))
            attempt = queue.pop(0)
            (proposal, earlier, cases), free = attempt, attempt.effort.is_free
            if (not free_left if free else free_only) or not proposal.sizes:
                continue
            titles = frozenset(change.title for change in (*earlier, proposal.sizes[0]))
            if titles in seen or len(titles) == len(earlier):
                continue
            seen.add(titles)
            free_left -= free
            cases = [*cases, *self._sample(proposal.cases)]
            try:
                change, after = self._smallest(proposal, cases)
            except NoQuorum:  # the change takes away a vote that a cluster with failed parts needs
                continue
            changes, effect = (*earlier, change), self._weights.compare(before, after)
            if effect.worthwhile:
                after = self._assess_in_full(change.lab)
                if (effect := self._weights.compare(before, after)).worthwhile:
                    return _step(changes, after, effect)
            worse = [difference.after.case for difference in effect.worse]
            self._fragile = [*dict.fromkeys([*worse, *self._fragile])][:CASES_PER_TRIAL]
            if len(changes) == MAX_COMBINED:
                continue
            following = [
                _Attempt(next_proposal, changes, cases) for next_proposal in propose(change.lab, after, self._weights)
            ]
            if effect.helped:  # but it does harm elsewhere, which another change may undo
                queue += [
                    next_attempt
                    for next_attempt in following
                    if any(result.case in worse for result in next_attempt.proposal.cases)
                ]
            elif proposal.reason is DownReason.QUORUM or not _with_cause(after, proposal):
                queue += following  # a majority can take several changes, and one cause can hide another
        return None

    def _faster(self, lab: Lab, before: Assessment) -> AdviceStep | None:
        """Return the step that shortens the resiliency period, if VMs wait for it and no case becomes worse."""
        if (change := shorten_resiliency(lab, before)) is None:
            return None
        after = self._assess_in_full(change.lab)
        pairs = map(Difference, before.results, after.results, strict=True)
        faster = tuple(pair for pair in pairs if pair.after.worst.downtime.total < pair.before.worst.downtime.total - 1)
        if not faster or self._weights.compare(before, after).worse:
            return None
        return AdviceStep((change,), after, (), (), faster=faster)

    def alternative(self, lab: Lab, before: Assessment, step: AdviceStep) -> AdviceStep | None:
        """Return a step whose last change takes more effort instead, and that is as good in every case.

        A free step needs an alternative only if it has a disadvantage.
        """
        *earlier, last = step.changes
        helped = [result.case for result in (*step.fixed, *step.improved)]
        if not helped or (last.effort.is_free and not last.trade_off):
            return None
        start = self._trial(earlier[-1].lab, helped[:CASES_PER_TRIAL]) if earlier else before
        start = replace(start, results=tuple(result for result in start.results if result.case in helped))
        for proposal in propose(earlier[-1].lab if earlier else lab, start, self._weights):
            if proposal.effort.rank <= last.effort.rank or not proposal.sizes:
                continue
            change, trial = self._smallest(proposal, self._sample(start.results))
            if self._as_good(step, trial) and self._as_good(step, after := self._assess_in_full(change.lab)):
                return _step((*earlier, change), after, self._weights.compare(before, after))
        return None

    def _as_good(self, step: AdviceStep, other: Assessment) -> bool:
        """Return True if `other` is no worse than the cluster after a step, and lacks the causes that it removes."""
        left = {result.case: causes(result, step.after.already_down) for result in (*step.fixed, *step.improved)}
        helped = (result for result in other.results if result.case in left)
        solves = all(causes(result, other.already_down) <= left[result.case] for result in helped)
        return solves and not self._weights.compare(step.after, other).worse

    def _smallest(self, proposal: Proposal, cases: Sequence[FailureCase]) -> tuple[Change, Assessment]:
        """Return the smallest size that removes the proposal's cause from as many cases as any size, with its trial.

        A size that includes a reserve must succeed without using it.
        """
        sizes, cases = proposal.sizes, [*cases, *self._fragile]
        trial = cache(lambda size: self._trial(sizes[size].without_reserve or sizes[size].lab, cases))
        enough = 0
        while (best := _with_cause(trial(enough), proposal)) and enough < len(sizes) - 1:
            enough = min(2 * enough + 1, len(sizes) - 1)
        size = bisect_left(range(enough), True, key=lambda amount: _with_cause(trial(amount), proposal) <= best)
        return sizes[size], self._trial(sizes[size].lab, cases) if sizes[size].without_reserve else trial(size)

    def _sample(self, results: Sequence[CaseResult]) -> list[FailureCase]:
        """Choose the cases for a trial: the most harmful of each kind, and then the most harmful of the others."""
        ranked = sorted(results, key=self._weights.harm, reverse=True)
        firsts = {result.case.kind: result.case for result in reversed(ranked)}
        return [*dict.fromkeys([*firsts.values(), *(result.case for result in ranked)])][:CASES_PER_TRIAL]

    def _trial(self, lab: Lab, cases: Sequence[FailureCase]) -> Assessment:
        if not self._trials_left:
            raise _LimitReached
        self._trials_left -= 1
        parts = catalogue_of(lab)  # a change can replace a part, such as the witness
        return self._metered(lab, [case for case in dict.fromkeys(cases) if all(part in parts for part in case.parts)])

    def _assess_in_full(self, lab: Lab) -> Assessment:
        if not self._full_left:
            raise _LimitReached
        self._full_left -= 1
        return self._metered(lab, None)

    def _metered(self, lab: Lab, cases: Sequence[FailureCase] | None) -> Assessment:
        if self._work_left < 0:
            raise _LimitReached
        assessment = self._assess(lab, cases)
        self._work_left -= _work(assessment)
        return assessment


def _work(assessment: Assessment) -> int:
    """Estimate the cost of an assessment. Most of it goes into the cases in which VMs compete for hosts."""
    hard = sum(not result.survives and not unavoidable(result) for result in assessment.results)
    return assessment.vms * (1 + hard)


def _step(changes: tuple[Change, ...], after: Assessment, effect: Comparison) -> AdviceStep:
    fixed = tuple(result for result in effect.helped if result.survives)
    improved = tuple(result for result in effect.helped if not result.survives)
    return AdviceStep(changes, after, fixed, improved, worse=effect.worse)


def _with_cause(assessment: Assessment, proposal: Proposal) -> int:
    """Return how many of a proposal's cases still have its cause."""
    cases = {result.case for result in proposal.cases}
    results = (result for result in assessment.results if result.case in cases)
    return sum(proposal.reason in causes(result, assessment.already_down) for result in results)
