"""Selects cases by the names that users write, and decides whether an assessment meets a requirement."""

from collections.abc import Collection, Sequence

from model.errors import Exit, Failure, find

from .headline import unavoidable
from .result import Assessment, CaseResult, FailureCase, FailureKind, SingleFailure


def kind_named(name: str) -> FailureKind:
    """Return the kind that is named in the singular or the plural. Raises Failure for any other name."""
    name = name.strip().lower()
    for kind in FailureKind:
        plural = f"{kind}es" if kind.endswith("s") else f"{kind}s"
        if name == plural:
            return kind
    return FailureKind(find("kind of failure", name, [kind.value for kind in FailureKind]))


def _matching(pattern: str, known: Sequence[SingleFailure], failed: Collection[SingleFailure]) -> list[SingleFailure]:
    """Return the `known` failures that one pattern selects. Raises Failure as `select` describes."""
    kind_name, _, target = pattern.partition(":")
    kind = kind_named(kind_name)
    of_kind = [failure for failure in known if failure.kind is kind]
    none_is_left = not target and not of_kind
    failed_kind = FailureKind.HOST if kind is FailureKind.DRAIN else kind  # a failed host cannot be drained
    for part in failed:
        is_named = part.target.lower() == target.lower()
        if part.kind is failed_kind and (is_named or none_is_left):
            remedy = "to assess it, delete its `failed` key in the lab file"
            raise Failure(Exit.REFUSED, f"{part} has already failed, and every other case includes that", remedy)
    if not target:
        return of_kind
    name = find(kind, target, [failure.target for failure in of_kind])
    return [SingleFailure(kind, name)]


def select(
    cases: Sequence[FailureCase],
    patterns: Collection[str],
    required: Collection[FailureKind] = (),
    failed: Collection[SingleFailure] = (),
) -> list[FailureCase]:
    """Return the cases whose failures all match a pattern, KIND or KIND:NAME.

    Raises Failure for an unknown name, for a part that has already `failed`, or if the patterns leave out every failure
    of a `required` kind.
    """
    known = [case.first for case in cases if case.second is None]
    wanted: set[SingleFailure] = set()
    for pattern in patterns:
        wanted.update(_matching(pattern, known, failed))
    omitted = {failure.kind for failure in known} - {failure.kind for failure in wanted}
    for kind in required:
        if kind in omitted:
            raise Failure(
                Exit.USAGE, f"--require {kind} cannot be checked, because --only leaves it out", f"add --only {kind}"
            )
    return [case for case in cases if wanted.issuperset(case.parts)]


def required_cases(assessment: Assessment, kinds: Collection[FailureKind]) -> list[CaseResult]:
    """Return the cases that consist of these kinds, except for the loss of a VM network on every host.

    No cluster survives that, so a lab with a VM network could not require its cluster networks otherwise.
    """
    found = []
    for result in assessment.results:
        is_hopeless = result.cuts_vm_network and unavoidable(result)
        if not is_hopeless and all(part.kind in kinds for part in result.case.parts):
            found.append(result)
    return found


def unmet(assessment: Assessment, kinds: Collection[FailureKind]) -> list[CaseResult]:
    """Return the `required_cases` whose verdict is not that the cluster survives."""
    return [result for result in required_cases(assessment, kinds) if not result.survives]
