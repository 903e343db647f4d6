"""Decides how certain a cause is. No rule decides this for itself."""

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from datetime import timedelta
from itertools import chain
from typing import Final

from model.values import replace

from .cause import WARNINGS, Basis, Cause, Confidence, objects_of
from .causes import SYMPTOMS
from .clusters import ClusterLogs
from .effects import ON_NODES, SERIOUS, Effect
from .incidents import Incident
from .logs.case import Case
from .logs.events import Kind, LogEvent
from .logs.records import UNTIMED, Line
from .problems import is_error
from .windows import CAUSE_WINDOW, SIMULTANEOUS, between, by_time, just_before

_FOLDED: Final = timedelta(minutes=1)
"""How much later than a folded line its copies can be."""
CONTRADICTED_BY: Final[dict[str, tuple[Kind, ...]]] = {
    "stopped-on-purpose": (Kind.CRASHED,),
    "outrun": (Kind.ARBITRATED,),
    "disk-held": (Kind.DISK_TAKEN,),
    "disk-missing": (Kind.DISK_TAKEN,),
    "no-network": (Kind.ROUTE_UP, Kind.JOINED),
    **dict.fromkeys(("moved-on-request", "load-balanced"), (Kind.OWNER_DIED, Kind.QUORUM_LOST)),
}
"""For each cause, the events that should not occur near it if it is right."""


def assess(
    cause: Cause, incident: Incident | None, effects: Sequence[Effect], cases: Sequence[Case], cluster: ClusterLogs
) -> Cause:
    """Return `cause` with its confidence and, unless it is certain, the reason for doubt.

    A cause is certain only if a quoted line states it and names what the incident affected, no line contradicts it, and
    no unexplained error is near it. A line that reports a symptom does not state a cause, because the line with the
    real cause may be missing. `cases` are the logs without their background, and `effects` are all effects in them.
    """
    against = (
        sighting.line for case in cases for sighting in _nearby(case.of(*CONTRADICTED_BY.get(cause.name, ())), cause)
    )
    errors = (line for case in cases for line in _nearby(case.unknown, cause) if is_error(line))
    unexplained = (occurrence for line in errors for occurrence in line.unfolded() if is_near(occurrence, cause))
    confidence = Confidence.LIKELY
    if line := next((line for line in against if is_near(line, cause)), None):
        confidence, doubt = Confidence.POSSIBLE, f"{_place(line)} contradicts it"
    elif cause.basis is Basis.SUSPECTED:
        confidence, doubt = Confidence.POSSIBLE, "the log has little evidence for it"
    elif line := min(unexplained, key=lambda line: line.order, default=None):
        doubt = f"an error near it is not understood: {_place(line)}"
    elif cause.basis is Basis.INFERRED:
        doubt = "inferred; no line states it"
    elif cause.basis is Basis.REPORTED:
        doubt = "the log reports the failure, but may not show what led to it"
    elif cause.name in SYMPTOMS | WARNINGS:
        doubt = "the log states it, but it can be the effect of something that the log does not show"
    elif line := next(_earlier_failures(cause, effects, cases), None):
        doubt = f"another failure precedes it: {_place(line)}"
    elif incident is None and effects:
        doubt = "no line links it to an incident"
    elif incident is not None and not _names(cause, incident.principal):
        doubt = f"no line states that it is why {incident.principal.impact.phrase(incident.principal.subject)}"
    elif any(case.log.damage for case in cases):
        doubt = "part of a file could not be read"
    elif cluster.is_guess:
        doubt = "the logs may come from different clusters"
    elif cluster.mixed:
        doubt = "a file may mix the logs of several nodes"
    else:
        confidence, doubt = Confidence.CERTAIN, ""
    return replace(cause, confidence=confidence, doubt=doubt)


def _names(cause: Cause, effect: Effect) -> bool:
    """Return True if the evidence of a cause reports the effect, or names the node or object that it affected."""
    if any(event is effect.event for event in cause.evidence):
        return True
    if effect.impact in ON_NODES:
        return effect.subject in cause.lost
    names = {*objects_of(effect.event)}
    return any(
        names.intersection(objects_of(event)) or any(f"<{name}>" in event.line.text for name in names)
        for event in cause.evidence
    )


def _nearby[Logged: Line | LogEvent](items: Sequence[Logged], cause: Cause) -> Sequence[Logged]:
    """Return the lines or events for which `is_near` can be true."""
    if not items or cause.evidence[0].line.time is None:
        return items
    untimed = items[: bisect_right(items, UNTIMED, key=by_time)]
    return [*untimed, *between(items, cause.at - CAUSE_WINDOW - _FOLDED, cause.until + CAUSE_WINDOW)]


def is_near(line: Line, cause: Cause) -> bool:
    """Return True if a line may have been logged within `CAUSE_WINDOW` of a cause.

    A line without a time may have been logged at any time. A folded line is near if any of its messages is.
    """
    if line.time is None or cause.evidence[0].line.time is None:
        return True
    start, end = cause.at - CAUSE_WINDOW, cause.until + CAUSE_WINDOW
    if line.copies and start - _FOLDED <= line.at <= end:
        return any(start <= occurrence.at <= end for occurrence in line.unfolded())
    return start <= line.at <= end


def _earlier_failures(cause: Cause, effects: Sequence[Effect], cases: Sequence[Case]) -> Iterator[Line]:
    """Yield the failures and errors shortly before a cause."""
    own = {id(event) for event in chain(cause.evidence, cause.covers)}
    for effect in just_before(cause, effects):
        if effect.impact in SERIOUS and id(effect.event) not in own:
            yield effect.event.line
    for case in cases:
        yield from (event.line for event in _nearby(case.events, cause) if _is_earlier_error(event, cause))


def _is_earlier_error(event: LogEvent, cause: Cause) -> bool:
    """Return True for an error shortly before a cause, which that cause therefore cannot explain."""
    line, first = event.line, cause.evidence[0].line
    is_earlier = line.number < first.number if line.time is None else line.at < first.at - SIMULTANEOUS
    return is_earlier and is_near(line, cause) and (is_error(line) or not line.level)


def _place(line: Line) -> str:
    return f"line {line.number} of {line.file}" if line.file else f"line {line.number}"
