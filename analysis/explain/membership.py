"""Reads from one log when nodes left the cluster, and when they came back."""

from collections.abc import Iterator
from datetime import datetime
from typing import Final

from model.history.fact_codes import FactCode

from .logs.case import Case
from .logs.events import Kind, LogEvent
from .windows import CONSEQUENCE_WINDOW, between

LOSSES: Final = (Kind.QUORUM_LOST, Kind.CONNECTION_LOST, Kind.NODE_UNREACHABLE)
RETURNS: Final = (Kind.VIEW, Kind.JOINED, Kind.SERVICE_STARTED, Kind.BACK)
"""The kinds of events for which `returning` can name a node."""
_ENDS: Final = (Kind.SERVICE_STOPPING, Kind.QUORUM_LOST, Kind.REMOVED, Kind.START_TIMED_OUT, Kind.ARBITRATION_LOST)


def returning(case: Case, event: LogEvent) -> tuple[str, ...]:
    """Return the nodes that joined or started in an event."""
    if event.kind is Kind.VIEW:
        return tuple(map(case.node, event.numbers("joiners")))
    if event.kind is Kind.JOINED:
        return (case.name(event),)
    return (case.here,) if event.kind in RETURNS else ()


def rejoined(case: Case, node: str, after: datetime, before: datetime) -> bool:
    """Return True if a log shows `node` joining or starting between the two times."""
    events = between(case.of(*RETURNS), after, before)
    return any(after < event.at < before and node in returning(case, event) for event in events)


def departures(case: Case) -> Iterator[tuple[LogEvent, tuple[str, ...]]]:
    """Yield each membership change with the nodes that it dropped, except those that had just announced a shutdown."""
    announced = dict[str, datetime]()
    for event in case.of(Kind.GRACEFUL, Kind.JOINED, Kind.VIEW):
        for node in returning(case, event):
            announced.pop(node, None)
        if event.kind is Kind.GRACEFUL:
            announced[case.name(event)] = event.at
        elif event.kind is Kind.VIEW:
            expected = {node for node, at in announced.items() if event.at - at <= CONSEQUENCE_WINDOW}
            if lost := tuple(node for node in case.missing(event) if node not in expected):
                yield event, lost


def unclean_starts(case: Case) -> Iterator[LogEvent]:
    """Yield each start of the cluster service that no stop precedes, except on a lab's host that is no node."""
    starts = case.of(Kind.SERVICE_STARTED)
    is_running = bool(starts and case.log.first and case.log.first < starts[0].at)
    for event in case.of(Kind.SERVICE_STARTED, *_ENDS):
        is_node = event.about["fact_code"] != FactCode.NOT_A_NODE
        if is_running and is_node and event.kind is Kind.SERVICE_STARTED:
            yield event
        is_running = event.kind is Kind.SERVICE_STARTED
