"""Turns the events of an excerpt into the steps of a timeline."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime
from typing import Final

from .analyse import Excerpt
from .logs.case import Case
from .logs.catalogue import THIS_NODE, UNNAMED
from .logs.events import Kind, LogEvent
from .windows import CONSEQUENCE_WINDOW

HIDDEN: Final = frozenset({Kind.ROUTE_UP, Kind.VOTES_RUNNING})
"""Events that help to find a cause but are left out of the timeline."""
REPORTED_ONCE: Final = frozenset(
    {
        Kind.HEARTBEATS_MISSED,
        Kind.ROUTE_DOWN,
        Kind.NODE_UNREACHABLE,
        Kind.CANNOT_JOIN,
        Kind.JOIN_TARGET,
        Kind.VIEW,
        Kind.SIGNATURE,
        Kind.SYMPTOM,
        Kind.JOIN_FAILED,
    }
)
"""Events that are reported once, even if they repeat soon after or appear in several logs."""
_NUMBERED: Final = re.compile(r"\bnode (\d+)\b")


@dataclass(frozen=True, slots=True)
class TimelineStep:
    """An event, the log that has it, and its description."""

    case: Case
    event: LogEvent
    text: str


def steps(excerpt: Excerpt, *, per_node: bool = False) -> Iterator[TimelineStep]:
    """Yield the events of an excerpt in time order, without those that only repeat another.

    With `per_node`, an event that several nodes logged is yielded for each of them.
    """
    reported = dict[tuple[Kind, str, str], datetime]()
    previous = None
    events = ((case, event) for case in excerpt.cases for event in case.events if event.kind not in HIDDEN)
    for case, event in sorted(events, key=lambda pair: pair[1].at):
        at, text = event.at, sentence(case, event)
        key = (event.kind, text, case.here if per_node else "")
        is_new = event.kind not in REPORTED_ONCE or key not in reported or at > reported[key] + CONSEQUENCE_WINDOW
        if is_new and (id(case), at, key) != previous:
            yield TimelineStep(case, event, text)
        previous = id(case), at, key
        reported[key] = at


def capital(text: str) -> str:
    """Capitalise a sentence that starts with a stand-in for a name, such as "node 2". Real names keep their case."""
    is_unnamed = _NUMBERED.match(text) or text.startswith(
        tuple(f"{stand_in} " for stand_in in (THIS_NODE, *UNNAMED.values()))
    )
    return text[0].upper() + text[1:] if is_unnamed else text


def sentence(case: Case, event: LogEvent) -> str:
    """Describe an event in plain English, with node names in place of ids."""
    if event.description:
        text = _NUMBERED.sub(lambda found: case.node(int(found[1])), event.description)
        return text if event.about["group"] in text else f"{event.about['group']}: {text}"
    about = event.about | {}
    for field in ("downers", "joiners", "left", "nodes"):
        if field in about:
            about[field] = ", ".join(map(case.node, event.numbers(field))) or "no node"
    if "node" in about:
        about["node"] = case.name(event)
    if event.kind is Kind.QUORUM_LOST and not about["left"]:
        return "this node lost quorum"
    return event.kind.value.format_map(about)
