"""Weighs what a failure costs, and compares the assessments of a cluster before and after a change."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from model.cluster.policy import Priority
from model.lab.lab import Lab

from .result import Assessment, CaseResult, DownReason, Verdict, VmFate, VmResult

WEIGHTS: Final = {Priority.NO_AUTO_START: 1, Priority.LOW: 1, Priority.MEDIUM: 4, Priority.HIGH: 16}
"""The harm of one VM that stays down. These numbers and the following shares are our choice."""
DEPENDS_SHARE: Final = 0.5
"""The share of that harm if the VM stays down only for some placements."""
STRANDED_SHARE: Final = 0.1
"""The share if the VM keeps running, but a drain cannot move it."""
PAIR_SHARE: Final = 0.1
"""The share if it takes two failures."""
MIN_GAIN_RATIO: Final = 3
"""A change that makes some cases worse must remove this many times as much harm as it adds."""


def cause(vm: VmResult) -> DownReason | None:
    """Return what must change for a VM to run. A VM is preempted only if memory is short."""
    return DownReason.MEMORY if vm.reason is DownReason.PREEMPTED else vm.reason


def causes(result: CaseResult, already_down: Sequence[VmResult]) -> frozenset[DownReason]:
    """Return the causes of any outcome of a case. Without quorum, no other cause is visible."""
    found = set()
    if not result.worst.quorum:
        found.add(DownReason.QUORUM)
    for outcome in result.outcomes:
        if not outcome.quorum:
            continue
        for vm in (*outcome.vms, *already_down):
            if reason := cause(vm):
                found.add(reason)
    return frozenset(found)


class Difference(NamedTuple):
    """The results of one case before and after a change. For a new case, `before` is the worst of the same kind."""

    before: CaseResult
    after: CaseResult


@dataclass(frozen=True, slots=True)
class Comparison:
    """The effect of a change.

    Attributes:
        helped: The cases that do less harm, because one of their causes is gone or less important VMs stay down.
        worse: The cases that do more harm.
        gain, loss: The harm that the change removes from `helped`, and that it adds to `worse`.
    """

    helped: tuple[CaseResult, ...]
    worse: tuple[Difference, ...]
    gain: float
    loss: float

    @property
    def worthwhile(self) -> bool:
        """True if the change does far more good than harm, and no single failure newly loses quorum."""
        for before, after in self.worse:
            newly_loses_quorum = before.worst.quorum and not after.worst.quorum
            if newly_loses_quorum and after.case.second is None:
                return False
        return bool(self.helped) and self.gain >= MIN_GAIN_RATIO * self.loss


class Weights:
    """The importance of each VM and role of a lab, by priority. Advice that raises a priority does not change it."""

    def __init__(self, lab: Lab) -> None:
        self._weights: dict[str, int] = {}
        for cluster in (lab, *lab.nested[:1]):
            for group in cluster.definition("").groups:
                self._weights[group.name] = WEIGHTS[group.policy.priority]
        self._total = sum(self._weights.values())

    def _of(self, names: Iterable[str]) -> list[int]:
        return [self._weights[name] for name in names]

    def harm(self, result: CaseResult, already_down: Sequence[VmResult] = ()) -> float:
        """Return what a case costs at worst. Losing quorum costs more than losing every VM."""
        worst = result.worst
        down_before = {vm.name for vm in already_down}
        newly_down = set(worst.vms_down) - down_before
        stranded = [vm.name for vm in worst.with_fate(VmFate.STRANDED)]
        harm: float = sum(self._of(newly_down)) if worst.quorum else self._total + 1
        harm += STRANDED_SHARE * sum(self._of(stranded))
        if worst.bad_order:
            harm *= DEPENDS_SHARE
        if worst.quorum:  # otherwise the total already includes these VMs
            harm += sum(self._of(down_before))
        if result.case.second:
            harm *= PAIR_SHARE
        return harm

    def compare(self, before: Assessment, after: Assessment) -> Comparison:
        """Compare the cases of `after`, which may be a sample, with those of `before`."""
        old = {result.case: result for result in before.results}
        harms = {case: self.harm(result, before.already_down) for case, result in old.items()}
        worst_of_kind = {case.kind: case for case in sorted(old, key=harms.__getitem__)}
        helped = []
        worse = []
        gain = 0.0
        loss = 0.0
        for result in after.results:
            is_new = result.case not in old  # such as the failure of an added host
            case = result.case
            if is_new:
                case = worst_of_kind.get(case.kind) or min(old, key=harms.__getitem__)
            added = self.harm(result, after.already_down) - harms[case]
            no_longer_survived = not is_new and old[case].survives and not result.survives
            if added > 0 or no_longer_survived:
                worse.append(Difference(old[case], result))
                loss += max(added, WEIGHTS[Priority.LOW] * STRANDED_SHARE)
            elif added < 0 and not is_new and self._is_better(old[case], before, result, after):
                helped.append(result)
                gain -= added
        return Comparison(tuple(helped), tuple(worse), gain, loss)

    def _is_better(self, old: CaseResult, before: Assessment, new: CaseResult, after: Assessment) -> bool:
        """Return True for a real improvement, and False if only the example of a bad placement differs."""
        if new.verdict is Verdict.NOT_ASSESSED and not set(new.not_assessed) <= set(old.not_assessed):
            return False
        if causes(old, before.already_down) - causes(new, after.already_down):
            return True
        heaviest_before = max(self._of(old.worst.vms_down), default=0)
        heaviest_after = max(self._of(new.worst.vms_down), default=0)
        return not new.worst.bad_order and heaviest_after < heaviest_before
