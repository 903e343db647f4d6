"""Counts the failures that a cluster survives, leaving out those that no failover cluster can survive."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from model.formats.counts import count
from model.formats.wording import listed

from .result import Assessment, CaseResult, DownReason, FailureKind, PlacementScope

_SCOPES: Final = {
    PlacementScope.ANY: '"Survives" holds wherever the VMs run before the failure, not only where they are today.',
    PlacementScope.TODAY: (
        '"Survives" is proven only for today\'s placement of the VMs. Assess again after a drain, a failover or the '
        "load balancer has moved them."
    ),
}


@dataclass(frozen=True, slots=True)
class Score:
    """A cluster survives `survived` of `counted` cases. The `unavoidable` cases are not among the counted ones."""

    survived: int
    counted: int
    unavoidable: tuple[CaseResult, ...]


def loses_disks(result: CaseResult) -> bool:
    """Return True if the array fails, or a volume that stores the disk of a VM."""
    kinds = {part.kind for part in result.case.parts}
    worst = result.worst
    if FailureKind.ARRAY in kinds:
        return bool(worst.vms_down)
    return FailureKind.VOLUME in kinds and any(vm.reason is DownReason.STORAGE for vm in worst.vms)


def loses_clients(result: CaseResult) -> bool:
    """Return True if a VM is down because it has lost its network."""
    return any(vm.reason is DownReason.NETWORK for vm in result.worst.vms)


def unavoidable(result: CaseResult) -> bool:
    """Return True if no cluster survives a case, because VMs lose their disks, or their network on every host."""
    return loses_disks(result) or (result.cuts_vm_network and loses_clients(result))


def score_of(assessment: Assessment) -> Score:
    """Return the numbers of the headline."""
    left_out = tuple(filter(unavoidable, assessment.results))
    survived = sum(result.survives for result in assessment.results)
    return Score(survived, len(assessment.results) - len(left_out), left_out)


def headline(assessment: Assessment) -> str:
    """Return `headline_sentences` as one text."""
    return " ".join(headline_sentences(assessment))


def headline_sentences(assessment: Assessment) -> list[str]:
    """Return one or two sentences that say how many cases the cluster survives, and which are not counted."""
    score = score_of(assessment)
    sentences = []
    if score.counted:
        cases = count(score.counted, "failure")
        if any(result.case.second for result in assessment.results):
            cases = f"{score.counted:,} failures and pairs of failures"
        if assessment.already_down:
            cases += f", apart from {count(len(assessment.already_down), 'VM')} down before any failure"
        if score.counted > 1 and score.survived == score.counted:
            sentences.append(f"Survives all {cases}.")
        else:
            sentences.append(f"Survives {score.survived:,} of {cases}.")
    if score.unavoidable:
        sentences.append(f"Not counted, because no cluster survives them: {name_cases(score.unavoidable)}.")
    return sentences


def scope_note(assessment: Assessment) -> str:
    """Return the text that says for which placements "survives" holds, or "" if that was not checked."""
    return "" if assessment.scope is None else _SCOPES[assessment.scope]


def name_cases(results: Sequence[CaseResult]) -> str:
    """Name some cases briefly, as in "site London, 4 host cases and 4 drain cases"."""
    by_kind: dict[str, list[str]] = {}
    for result in results:
        by_kind.setdefault(result.case.kind, []).append(str(result.case))
    items = []
    for kind, names in by_kind.items():
        if len(names) <= 2:
            items += names
        else:
            items.append(f"{len(names):,} {kind} cases")
    return listed(items, limit=8)
