"""Selects cases by the names that users write, and decides whether an assessment meets a requirement."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from model.errors import Exit, Failure, find

from .result import Assessment, CaseResult, FailureCase, FailureKind, SingleFailure


def kind_named(name: str) -> FailureKind:
    """Return the kind that is named in the singular or the plural. Raises Failure for any other name."""
    plurals = {f"{kind}{'es' if kind.endswith('s') else 's'}": kind for kind in FailureKind}
    name = name.strip().lower()
    return plurals.get(name) or FailureKind(find("kind of failure", name, [kind.value for kind in FailureKind]))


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
        kind_name, _, target = pattern.partition(":")
        kind = kind_named(kind_name)
        targets = [failure.target for failure in known if failure.kind is kind]
        for part in (part for part in failed if part.kind is (FailureKind.HOST if kind is FailureKind.DRAIN else kind)):
            if part.target.lower() == target.lower() or not (target or targets):
                remedy = "to assess it, delete its `failed` key in the lab file"
                raise Failure(Exit.REFUSED, f"{part} has already failed, and every other case includes that", remedy)
        wanted.update(SingleFailure(kind, name) for name in ([find(kind, target, targets)] if target else targets))
    omitted = {failure.kind for failure in known} - {failure.kind for failure in wanted}
    for kind in required:
        if kind in omitted:
            raise Failure(
                Exit.USAGE, f"--require {kind} cannot be checked, because --only leaves it out", f"add --only {kind}"
            )
    return [case for case in cases if wanted.issuperset(case.parts)]


def unmet(assessment: Assessment, kinds: Collection[FailureKind]) -> list[CaseResult]:
    """Return the cases that consist of these kinds, and whose verdict is not that the cluster survives."""
    required = (result for result in assessment.results if all(part.kind in kinds for part in result.case.parts))
    return [result for result in required if not result.survives]
