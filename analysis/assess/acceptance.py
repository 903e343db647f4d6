"""Decides which weaknesses a lab file accepts, with `accepted_failures` in [cluster]."""

import json
from collections.abc import Iterator, Sequence
from typing import Final

from model.formats.suggestions import suggest
from model.lab.lab import Lab
from model.values import replace

from .cases import catalogue_of
from .headline import unavoidable
from .result import Assessment, CaseResult, FailureCase, FailureKind, SingleFailure
from .rows import noun_of

MAX_SUGGESTED: Final = 8


def _is_named_with_cluster(lab: Lab, failure: SingleFailure) -> bool:
    """Return True if the hosts may have a failure of the same name. Only the names of nodes are unique in a lab."""
    return lab.is_guest_cluster and failure.kind not in (FailureKind.HOST, FailureKind.DRAIN)


def name_of(lab: Lab, case: FailureCase) -> str:
    """Return the name that accepts a case, such as "path A", or "path A in APP" for the guest cluster APP."""
    if any(_is_named_with_cluster(lab, part) for part in case.parts):
        return f"{case} in {lab.name}"
    return str(case)


def _names(lab: Lab, failure: SingleFailure) -> set[str]:
    """Return each way in which a report or `--only` spells a failure, in lower case."""
    noun = noun_of(failure.kind)
    names = {str(failure), f"{noun} {failure.target}", f"{failure.kind}:{failure.target}"}
    if noun in failure.target.lower():  # as in "File Share Witness"
        names.add(failure.target)
    if lab.is_guest_cluster:
        with_cluster = {f"{name} in {lab.name}" for name in names}
        names = with_cluster if _is_named_with_cluster(lab, failure) else names | with_cluster
    return {name.lower() for name in names}


def is_accepted(lab: Lab, case: FailureCase) -> bool:
    """Return True if the lab file names a case, or one of its two failures."""
    accepted = {name.lower() for name in lab.accepted_failures}
    return name_of(lab, case).lower() in accepted or any(accepted & _names(lab, part) for part in case.parts)


def weaknesses(assessment: Assessment) -> list[CaseResult]:
    """Return the counted cases whose verdict is not that the cluster survives, whether or not they are accepted."""
    return [result for result in assessment.results if not result.survives and not unavoidable(result)]


def accepted_names(lab: Lab, assessment: Assessment) -> list[str]:
    """Return the weaknesses that the lab file accepts. A pair is left out if one of its failures is listed."""
    cases = [result.case for result in weaknesses(assessment) if is_accepted(lab, result.case)]
    singles = {case.first for case in cases if case.second is None}
    return [name_of(lab, case) for case in cases if case.second is None or singles.isdisjoint(case.parts)]


def for_guest_cluster(cluster: Lab, names: Sequence[str]) -> Lab:
    """Return a guest cluster that can be assessed by itself. `names` are the `accepted_failures` of its hosts."""
    return replace(cluster, accepted_failures=tuple(names), is_guest_cluster=True)


def guest_clusters(lab: Lab) -> list[Lab]:
    """Return each guest cluster of a lab, as `for_guest_cluster` does."""
    return [for_guest_cluster(cluster, lab.accepted_failures) for cluster in lab.nested]


def unknown_names(lab: Lab) -> Iterator[str]:
    """Yield a warning for each accepted name that is no failure of the lab, and so accepts nothing."""
    if lab.is_guest_cluster:  # the other names belong to its hosts
        return
    known = set[str]()
    printed = []
    for cluster in (lab, *guest_clusters(lab)):
        for failure in catalogue_of(cluster):
            known |= _names(cluster, failure)
            printed.append(name_of(cluster, FailureCase(failure)))
    for name in lab.accepted_failures:
        is_pair = any(word in name for word in (" and ", ", then ", " during "))
        if name.lower() not in known and not is_pair:
            hint = suggest(name, printed) or "use a name that `hvc assess` prints"
            yield f"`accepted_failures` has {name!r}, but the lab has no such failure; {hint}"


def closing_lines(lab: Lab, assessment: Assessment, *, has_faults: bool = False) -> list[str]:
    """Return the last lines of a report: how to accept the weaknesses, and which are accepted.

    Nothing is suggested for a running lab that `has_faults`, because its weaknesses may end with their repair.
    """
    lines = []
    cases = [result.case for result in weaknesses(assessment)]
    names = [name_of(lab, case) for case in cases if case.second is None and not is_accepted(lab, case)]
    if names and not has_faults:
        shown = json.dumps(names[:MAX_SUGGESTED], ensure_ascii=False)
        more = f" (and {len(names) - MAX_SUGGESTED:,} more)" * (len(names) > MAX_SUGGESTED)
        lines.append(f"To accept these weaknesses, add them to `accepted_failures` in [cluster]: {shown}{more}")
    if accepted := accepted_names(lab, assessment):
        lines.append(f"Accepted weaknesses: {', '.join(accepted)}")
    return lines
