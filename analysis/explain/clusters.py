"""Decides which logs come from the same cluster.

The logs are taken in time order, and each joins the first group in which it fits with every member. Invariant: any two
logs of a group come from different nodes, overlap in time, and give no node id two names.

Example: two logs of Monday that both call node 1 "HV-1" form a cluster. A third that calls it "SQL-1" starts another.
"""

import re
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import permutations
from typing import Final

from model.values import replace

from .logs import inputs
from .logs.case import Case
from .logs.events import Kind, LogEvent
from .logs.records import UNDATED
from .windows import CAUSE_WINDOW

_ISOLATED: Final = 1673
"""The event that names an isolated node. It does not say that the writer lost contact with that node."""


@dataclass(frozen=True, slots=True)
class ClusterLogs:
    """The logs of different nodes that cover the same period."""

    cases: tuple[Case, ...]
    is_guess: bool
    """True if the logs have no node name in common and were grouped only by time and node id."""
    mixed: dict[str, str]
    """The files that report the loss of their own node, with the name of that node."""


def clusters(cases: Iterable[Case]) -> list[ClusterLogs]:
    """Group logs by cluster, and let the logs of each cluster share their node names."""
    groups: list[list[Case]] = []
    for case in sorted(cases, key=lambda case: (case.log.first is None, case.log.first)):
        for others in groups:
            if all(_same_cluster(case, other) for other in others):
                others.append(case)
                break
        else:
            groups.append([case])
    return [_cluster(sorted(group, key=lambda case: case.here)) for group in groups]


def find_peers(read: Sequence[tuple[inputs.Source, Case]]) -> None:
    """If the events do not show that all logs belong together, search the cluster logs for each other's nodes.

    The names may be in routine lines, or outside the chosen period. Pipes and concatenated logs are not searched.
    """
    if len(read) < 2:
        return
    cases = [case for _, case in read]
    found = clusters(cases)
    if len(found) == 1 and not found[0].is_guess:
        return
    nodes = {case.log.node for case in cases if case.log.node}
    logs_in = Counter(source for source, _ in read)
    for source, case in read:
        if source.size and logs_in[source] == 1 and not case.log.is_export:
            case.log.peers = inputs.names_in(source, nodes - {case.log.node})


def _cluster(cases: Sequence[Case]) -> ClusterLogs:
    names: dict[int, str] = {}
    for case in cases:
        names.update(case.names)
    consistent = []
    mixed = {}
    for original in cases:
        case = replace(original, names=names | original.names)
        if foreign := _about_itself(case):
            mixed[case.log.name] = case.here
        if not foreign:
            consistent.append(case)
        elif len(cases) == 1:  # it is unknown which node wrote any line
            consistent.append(_without_own_node(case))
        else:  # the peers' own logs report the loss
            consistent.append(_without_events(case, foreign))
    return ClusterLogs(tuple(consistent), _is_guess(cases), mixed)


def _is_guess(cases: Sequence[Case]) -> bool:
    """Return True if there are several logs, and no name connects any two of them."""
    pairs = list(permutations(cases, 2))
    if not pairs or any(_known(one) & _known(other) for one, other in pairs):
        return False
    return not any(_mentions(one, other.log.node) for one, other in pairs)


def _without_own_node(case: Case) -> Case:
    names = dict(case.names)
    names.pop(case.own, None)
    return replace(case, log=replace(case.log, node=""), names=names, own=0)


def _without_events(case: Case, events: Iterable[LogEvent]) -> Case:
    dropped = set(map(id, events))
    return replace(case, events=tuple(event for event in case.events if id(event) not in dropped))


def _about_itself(case: Case) -> list[LogEvent]:
    """Return the events in which a node seems to lose contact with itself."""
    kinds = (Kind.VIEW, Kind.CONNECTION_LOST, Kind.NODE_UNREACHABLE, Kind.HEARTBEATS_MISSED, Kind.JOIN_FAILED)
    here = case.here.casefold()
    events = (event for event in case.of(*kinds) if _ISOLATED not in event.ids)
    return [event for event in events if here in map(str.casefold, case.missing(event))]


def _mentions(case: Case, node: str) -> bool:
    """Return True if an event in the log contains the name of `node`."""
    name = re.compile(rf"(?<![\w-]){re.escape(node)}(?![\w-])")
    return bool(node) and any(map(name.search, {event.line.text for event in case.events}))


def _same_cluster(one: Case, other: Case) -> bool:
    """Return True if two logs come from different nodes of the same cluster and overlap in time."""
    if not (one.log.first and one.log.last and other.log.first and other.log.last):
        return False
    if f"{one.log.first:%Y/%m/%d}" == UNDATED:
        return False
    if any(other.names.get(number, name) != name for number, name in one.names.items()):
        return False  # the same id has different names, so these are different clusters
    known = _known(one) & _known(other) or (one.own and other.own)
    overlap = one.log.first <= other.log.last + CAUSE_WINDOW and other.log.first <= one.log.last + CAUSE_WINDOW
    is_same = one.here == other.here or (one.own and one.own == other.own)
    return bool(known) and not is_same and overlap


def _known(case: Case) -> set[str]:
    """Return the names of all nodes in a log, including its own."""
    names = {*case.names.values(), *case.log.peers}
    if case.log.node:
        names.add(case.log.node)
    return names
