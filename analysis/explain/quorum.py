"""Summarises what a log shows about quorum."""

from typing import Final

from .logs.case import Case
from .logs.events import Kind
from .node_rules import formed_later
from .windows import just_after

UNKNOWN: Final = "unknown"


def has_lost_quorum(case: Case) -> bool:
    """Return True if the node has lost quorum, in which case `quorum` names the node."""
    return bool(case.of(Kind.ARBITRATION_LOST, Kind.QUORUM_LOST))


def quorum(case: Case) -> str:
    """Summarise what happened to quorum from this node's point of view. Every result but "unknown" needs a line."""
    if case.of(Kind.ARBITRATION_LOST):
        return f"lost on {case.here}: another node won the witness"
    if case.of(Kind.QUORUM_LOST):
        return f"lost on {case.here}"
    tries = case.of(Kind.NO_QUORUM, Kind.START_TIMED_OUT)
    if tries:
        return "reached on a later attempt" if formed_later(case, tries[-1]) else "not reached"
    for risk in case.of(Kind.ONE_OFF, Kind.VIEW)[::-1]:
        if risk.kind is Kind.VIEW and not case.missing(risk):
            continue
        after = just_after(risk, case.events)
        if risk.line.time is None or any(event.kind in _INTERRUPTIONS for event in after):
            break
        if risk.kind is Kind.ONE_OFF and (won := [event for event in after if event.kind in _WON]):
            return f"at risk for {(won[0].line.at - risk.line.at).total_seconds():.1f} s, then kept"
        if any(event.kind in (*_WON, Kind.ONLINE) and event.line.at > risk.line.at for event in after):
            return f"held after the node loss at {risk.line.at:%H:%M:%S}"
        break
    return UNKNOWN


_WON: Final = (Kind.QUORUM_REGAINED, Kind.ARBITRATED)
_INTERRUPTIONS: Final = (Kind.SERVICE_STARTED, Kind.BACK, Kind.SERVICE_ENDED, Kind.REMOVED, Kind.CRASHED)
