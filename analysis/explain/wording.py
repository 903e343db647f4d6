"""Sentences that the text, JSON and HTML reports share."""

from collections import Counter
from collections.abc import Iterator
from typing import Final

from .analyse import LogReport
from .background import describe
from .recurrence import RateChange

GUESS_WARNING: Final = (
    "These logs name no node in common. They were grouped by time only and may come from different clusters."
)
NO_CAUSE: Final = "No cause was found. This does not mean that nothing failed; other logs may show more."
NO_INCIDENT: Final = "No incident was found: no line shows that a node, quorum, role or volume was lost."


def notes(report: LogReport) -> Iterator[str]:
    """Yield what a reader must know before reading the causes."""
    cluster = report.cluster
    for case in cluster.cases:
        if not case.has_cluster_events:
            yield f"{case.log.name} has no cluster events."
        if case.log.damage:
            yield f"{case.log.name} was read only in part."
    for file, node in cluster.mixed.items():
        yield f"{file} names {node} as its node and also reports the loss of {node}. It may mix several nodes' logs."
    if cluster.cases[0].log.period.is_chosen:
        yield "Only the chosen period was read, so errors that recur over a longer time may not count as background."
    if cluster.is_guess:
        yield GUESS_WARNING
    if not report.incidents:
        yield NO_INCIDENT
    if not report.is_explained:
        yield NO_CAUSE


def first_label(report: LogReport) -> str:
    """Return the label of the first cause in the report. Only an incident can have a most likely cause."""
    if report.is_explained:
        return "Most likely cause" if report.chosen else "Finding"
    return "Reported" if any(cause.is_bare_failure for cause in report.focus.causes[:1]) else "Also seen"


def rate_change(change: RateChange) -> str:
    """Describe a background message that became more frequent."""
    return f"{change.text}: {describe(change.series)}"


def file_names(report: LogReport) -> dict[int, str]:
    """Map the id() of each event to its file name, adding the node's name if several files have the same name."""
    cases = report.separation.cases
    names = Counter(case.log.name for case in cases)
    return {
        id(event): case.log.name if names[case.log.name] == 1 else f"{case.log.name} of {case.here}"
        for case in cases
        for event in case.events
    }
