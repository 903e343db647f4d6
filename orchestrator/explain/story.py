"""Writes down what logs tell: why, what to do, and what happened in order; as text, as JSON and as a page.

Adds nothing to what `together` and `causes` have found.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator
from datetime import datetime
from html import escape
from itertools import groupby
from typing import Any, Final

from orchestrator.observe.html_page import page

from .cause import LATER, SOON, Cause, Sure, both
from .causes import quorum
from .logs.case import Case
from .logs.events import Event, Kind
from .together import Incident

MOST_EVIDENCE: Final = 12
"""Lines under one sentence: a node that tries to join says the same every second."""
GUESS: Final = "None of them names another's node: they are taken for one cluster's logs for their times."
MOST_STEPS: Final = 60
MOST_UNKNOWN: Final = 20
NOT_TOLD: Final = frozenset({Kind.ROUTE_UP, Kind.VOTES_RUNNING})
"""What helps to find a cause, and is no news to people."""
SAID_ONCE: Final = frozenset(
    {
        Kind.HEARTBEATS_MISSED,
        Kind.ROUTE_DOWN,
        Kind.NODE_UNREACHABLE,
        Kind.CANNOT_JOIN,
        Kind.TARGET,
        Kind.VIEW,
        Kind.SIGN,
    }
)
"""Told when it is said first; soon after, and in other logs, it is the same again."""
TOLD_TOGETHER: Final = frozenset({Kind.GROUP_MOVED, Kind.MOVE_ASKED, Kind.ONLINE, Kind.DISK_TAKEN})
"""What happens to every group of a node at once."""
FEW: Final = 3
_NUMBERED: Final = re.compile(r"\bnode (\d+)\b")


def told(incident: Incident, *, evidence: bool) -> Iterator[str]:
    """The story of one incident, line by line."""
    yield _head(incident)
    if not incident.causes:
        yield "  Nothing in it says that something failed. Another node's log may tell more."
    if incident.is_guess:
        yield f"  {GUESS}"
    where = files(incident)
    for at, cause in enumerate(incident.causes):
        yield f"  {'Also seen' if at else 'Most likely cause'}: {capital(cause.text)}"
        yield f"    When: {cause.begun.astimezone(incident.cases[0].log.zone):%Y-%m-%d %H:%M:%S}."
        yield f"    How sure: {cause.sure.value}."
        yield f"    Do: {cause.advice}"
        if cause.ask:
            yield f"    What would tell more: {cause.ask}{'' if cause.ask.endswith('?') else '.'}"
        for event in cause.evidence[:MOST_EVIDENCE] if evidence else ():
            yield f"      {where[id(event)]}, line {event.line.number}: {event.line.text}"
    seen = dict[str, list[str]]()
    for case in incident.cases:
        seen.setdefault(quorum(case), []).append(case.here)
    for state, nodes in seen.items():
        yield f"  Quorum: {state}{f', as {both(nodes)} saw it' if len(incident.cases) > 1 else ''}."
    yield f"  What happened, by {incident.cases[0].log.clock}:"
    steps = list(_runs(_steps(incident, near=True)))
    wide = max(len(case.here) for case in incident.cases) + 2 if len(incident.cases) > 1 else 0
    day = ""
    for case, event, more in steps[:MOST_STEPS]:
        who = f"{case.here:<{wide}}" if wide else ""
        when = event.line.at.astimezone(incident.cases[0].log.zone)
        if day and day != f"{when:%Y-%m-%d}":
            yield f"    {when:%Y-%m-%d}"
        day = f"{when:%Y-%m-%d}"
        also = f", and {more} more like it" if more else ""
        yield f"    {when:%H:%M:%S}.{when.microsecond // 1000:03d}  {who}{sentence(case, event)}{also}"
    if len(steps) > MOST_STEPS:
        yield f"    ... and {len(steps) - MOST_STEPS} more: --json has them all."
    known, total = sum(len(case.events) for case in incident.cases), sum(case.log.total for case in incident.cases)
    yield f"  {known} of {total} lines say something that is known here."


def unknown(incident: Incident) -> Iterator[str]:
    """The warnings and errors that nothing is known of, the most frequent first, with # for their numbers."""
    for case in incident.cases:
        yield f"  Warnings and errors of {case.log.name} that nothing is known of:{'' if case.log.unknown else ' none'}"
        for text, times in case.log.unknown.most_common(MOST_UNKNOWN):
            yield f"    {times:>6}  {text}"


def _head(incident: Incident) -> str:
    logs = [case.log for case in incident.cases]
    version = next((f", Windows Server {log.version}" for log in logs if log.version), "")
    if len(logs) == 1:
        return f"{logs[0].name}: the log of {incident.cases[0].here}{version}"
    return f"{', '.join(log.name for log in logs)}: one incident, as {len(logs)} nodes saw it{version}"


def files(incident: Incident) -> dict[int, str]:
    """Which file each event is from, by its identity; with its node where several have the same name."""
    names = Counter(case.log.name for case in incident.cases)
    return {
        id(event): case.log.name if names[case.log.name] == 1 else f"{case.log.name} of {case.here}"
        for case in incident.cases
        for event in case.events
    }


def _runs(steps: Iterable[tuple[Case, Event]]) -> Iterator[tuple[Case, Event, int]]:
    """Steps as they are told: of many that a node tells one after the other, the first, and how many are like it."""
    for (_, is_alike), same in groupby(steps, key=lambda step: (id(step[0]), step[1].kind in TOLD_TOGETHER)):
        alike = list(same)
        if is_alike and len(alike) > FEW:
            yield *alike[0], len(alike) - 1
        else:
            yield from ((case, event, 0) for case, event in alike)


def _steps(incident: Incident, *, near: bool) -> Iterator[tuple[Case, Event]]:
    """What happened, in order; `near`: only what is near a cause, where there is one."""
    spans = [(cause.at - SOON, cause.evidence[-1].line.at + SOON) for cause in incident.causes] if near else []
    said = dict[tuple[Kind, str], datetime]()
    steps = ((case, event) for case in incident.cases for event in case.events if event.kind not in NOT_TOLD)
    for case, event in sorted(steps, key=lambda step: step[1].line.at):
        at, what = event.line.at, (event.kind, sentence(case, event))
        if spans and not any(begin <= at <= end for begin, end in spans):
            continue
        if event.kind not in SAID_ONCE or what not in said or at > said[what] + LATER:
            yield case, event
        said[what] = at


def capital(text: str) -> str:
    """A sentence that begins with a node without a name begins with a capital letter all the same."""
    return text[0].upper() + text[1:] if text.startswith(("node ", "this node ")) else text


def sentence(case: Case, event: Event) -> str:
    """What a line says, in plain words, with nodes by their names."""
    if event.says and event.kind is not Kind.SIGN:
        said = _NUMBERED.sub(lambda found: case.node(int(found[1])), event.says)
        return f"{event.about['group']}: {said}" if event.about.get("group") else said
    about = event.about | {}
    for field in ("downers", "joiners", "left", "nodes"):
        if field in about:
            about[field] = ", ".join(map(case.node, event.numbers(field))) or "nobody"
    if "node" in about:
        about["node"] = case.name(event)
        if event.kind is Kind.VIEW:
            return f"{about['node']} was removed from the membership"
    return (event.says or event.kind.value).format_map(about)


def as_document(incident: Incident) -> dict[str, Any]:
    """The same for programs. Times are ISO 8601 with their offset; `line` counts from 1 in `file`."""
    where = files(incident)
    return {
        "is_guess": incident.is_guess,
        "logs": [_log(case) for case in incident.cases],
        "causes": [_cause(cause, where) for cause in incident.causes],
        "story": [
            {
                "at": event.line.at.isoformat(),
                "node": case.here,
                "text": sentence(case, event),
                "file": case.log.name,
                "line": event.line.number,
            }
            for case, event in _steps(incident, near=False)
        ],
    }


def _log(case: Case) -> dict[str, Any]:
    return {
        "file": case.log.name,
        "node": case.here if case.own or case.log.node else None,
        "version": case.log.version or None,
        "clock": case.log.clock,
        "quorum": quorum(case),
        "event_ids": sorted({number for event in case.events for number in event.event_ids}),
        "unknown": [{"text": text, "times": times} for text, times in case.log.unknown.most_common()],
        "lines": case.log.total,
        "known": len(case.events),
    }


def _cause(cause: Cause, where: dict[int, str]) -> dict[str, Any]:
    return {
        "name": cause.name,
        "text": capital(cause.text),
        "advice": cause.advice,
        "sure": cause.sure.name.lower(),
        "lost": [*cause.lost],
        "groups": [*cause.groups],
        "ask": cause.ask or None,
        "evidence": [
            {"file": where[id(event)], "line": event.line.number, "text": event.line.text} for event in cause.evidence
        ],
    }


# ----------------------------------------------------------------------------------------------------------------------
# The same story as one page of HTML, for a colleague who was not there.

_STYLE: Final = """
pre { white-space: pre-wrap; overflow-wrap: anywhere; font-size: 12px; } td { vertical-align: top; }
td:first-child { white-space: nowrap; }
"""


def render(incidents: Iterable[Incident]) -> str:
    """One page with every incident: its causes with their lines, and what happened in order."""
    body = "\n".join(_incident(as_document(incident)) for incident in incidents)
    return page("What happened to the cluster", body, _STYLE)


def _incident(document: dict[str, Any]) -> str:
    logs = "".join(
        f"<li>{escape(log['file'])}: quorum {escape(log['quorum'])}; {log['known']} of {log['lines']} lines known</li>"
        for log in document["logs"]
    )
    causes = "\n".join(map(_cause_html, document["causes"])) or "<p>Nothing in the logs says that something failed.</p>"
    rows = "\n".join(
        f"<tr><td>{escape(step['at'])}</td><td>{escape(step['node'])}</td><td>{escape(step['text'])}</td></tr>"
        for step in document["story"]
    )
    guess = f"<p>{escape(GUESS)}</p>\n" if document["is_guess"] else ""
    return f"""<h2>Why</h2>
{guess}{causes}
<h2>What happened</h2>
<table><tr><th>Time</th><th>Log of</th><th></th></tr>
{rows}
</table>
<ul>{logs}</ul>"""


def _cause_html(cause: dict[str, Any]) -> str:
    evidence = "\n".join(
        escape(f"{line['file']}, line {line['line']}: {line['text']}") for line in cause["evidence"][:MOST_EVIDENCE]
    )
    ask = f"<p>What would tell more: {escape(cause['ask'])}.</p>" if cause["ask"] else ""
    return f"""<p><strong>{escape(cause["text"])}</strong></p>
<p>{escape(cause["advice"])}</p>
{ask}<details><summary>How sure: {escape(Sure[cause["sure"].upper()].value)}</summary><pre>{evidence}</pre></details>"""
