"""Converts an incident to facts, so that the console can show a real cluster the way it shows a lab.

This is the inverse of `analysis.explain.logs.own_lines`. Only the initial state is inferred: a node counts as a
member at the start of the logs unless its first event shows it starting or joining.
"""

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Final

from analysis.explain.analyse import Excerpt
from analysis.explain.logs.case import Case
from analysis.explain.logs.events import Kind, LogEvent
from analysis.explain.replay import VERSIONS, numbers_of, witness_of
from analysis.explain.timeline import sentence
from analysis.explain.windows import just_after
from model.cluster.definition import ClusterDefinition, FileWitnessKind, NodeDefinition, Role, VirtualDisk
from model.cluster.properties import defaults
from model.cluster.vocabulary import LunId, NodeId
from model.history.facts import FactKind
from model.history.recorded import RecordedFact

FACT_KINDS: Final = {
    Kind.SERVICE_STARTED: FactKind.SERVICE_STARTED,
    Kind.SERVICE_STOPPING: FactKind.SERVICE_STOPPED,
    Kind.SERVICE_ENDED: FactKind.SERVICE_STOPPED,
    Kind.REMOVED: FactKind.QUORUM_YIELDED,
    Kind.QUORUM_LOST: FactKind.QUORUM_LOST,
    Kind.QUORUM_REGAINED: FactKind.QUORUM_HELD,
    Kind.NODE_UNREACHABLE: FactKind.NODE_UNREACHABLE,
    Kind.CONNECTION_LOST: FactKind.CONNECTION_LOST,
    Kind.JOINED: FactKind.NODE_UP,
    Kind.GRACEFUL: FactKind.NODE_DOWN,
    Kind.QUARANTINED: FactKind.NODE_QUARANTINED,
    Kind.MOVE_REQUESTED: FactKind.GROUP_MOVING,
    Kind.GROUP_MOVED: FactKind.GROUP_ASSIGNED,
}
"""Events that map to one fact. Any other event becomes a fact of kind LOG_<name>."""
LOST: Final = frozenset({Kind.GRACEFUL, Kind.CONNECTION_LOST, Kind.NODE_UNREACHABLE, Kind.QUARANTINED})
"""Events that name a node that has left the cluster."""
NON_MEMBER_ONLY: Final = frozenset(
    {
        Kind.SERVICE_STARTED,
        Kind.CRASHED,
        Kind.CANNOT_JOIN,
        Kind.JOIN_FAILED,
        Kind.JOIN_TARGET,
        Kind.NO_QUORUM,
        Kind.VOTES_RUNNING,
        Kind.VOTES_MISSING,
        Kind.START_TIMED_OUT,
    }
)
"""Events that a node logs only while it is not a cluster member."""
STOPPED: Final = frozenset({Kind.SERVICE_STOPPING, Kind.SERVICE_ENDED, Kind.QUORUM_LOST, Kind.REMOVED})
MEMBER_ONLY: Final = frozenset({Kind.VIEW, Kind.ARBITRATED, Kind.QUORUM_REGAINED, Kind.GROUP_MOVED, Kind.ONLINE})
"""Events that a node logs only while it is a cluster member. They show that a stopped node has rejoined."""
INITIAL_STATE: Final = "state at the start of the logs"
EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
FIRST_LUN: Final = 2
"""The first LUN for data disks. LUN 1 is the witness disk."""


@dataclass(frozen=True, slots=True)
class IncidentFacts:
    """An incident converted to facts.

    `events` holds the id() of each fact's source event, or 0 if the fact describes the inferred initial state.
    """

    definition: ClusterDefinition
    facts: tuple[RecordedFact, ...]
    events: tuple[int, ...]


def convert(incident: Excerpt) -> IncidentFacts:
    """Return a definition of the cluster parts that the logs mention, and all events as facts in time order.

    Times are in microseconds since 1970 on the log's own clock.
    """
    return _FactWriter(incident).write()


class _FactWriter:
    def __init__(self, incident: Excerpt) -> None:
        self._incident = incident
        self._ids = numbers_of(incident)
        for case in incident.cases:
            self._ids.setdefault(case.here, max(self._ids.values(), default=0) + 1)
        self._fencing_tokens: dict[str, int] = {}
        self._stopped: set[int] = set()
        self._lost = {node for cause in incident.causes for node in cause.lost}
        self._facts: list[tuple[RecordedFact, int]] = []

    def write(self) -> IncidentFacts:
        steps = [(case, event) for case in self._incident.cases for event in case.events]
        steps.sort(key=lambda step: step[1].line.at)
        if steps:
            self._add_initial_state(steps)
        for case, event in steps:
            self._event(case, event)
        return IncidentFacts(
            self._definition(),
            tuple(fact for fact, _ in self._facts),
            tuple(event for _, event in self._facts),
        )

    def _definition(self) -> ClusterDefinition:
        """Build the cluster definition. It omits groups that have no logged events."""
        logs = [case.log for case in self._incident.cases]
        version = next((VERSIONS[log.version] for log in logs if log.version in VERSIONS), "ws2022")
        kind = witness_of(self._incident)
        nodes = sorted((NodeId(number), name) for name, number in self._ids.items())
        return ClusterDefinition(
            name="cluster from logs",
            id="logs",
            nodes=tuple(NodeDefinition(number, name) for number, name in nodes),
            groups=tuple(
                Role(name, VirtualDisk(LunId(lun))) for lun, name in enumerate(sorted(self._fencing_tokens), FIRST_LUN)
            ),
            witness_lun=LunId(FIRST_LUN - 1) if kind == "disk" else None,
            file_witness=FileWitnessKind.FILE_SHARE if kind == "file-share" else None,
            properties=defaults(version),
        )

    def _add_initial_state(self, steps: list[tuple[Case, LogEvent]]) -> None:
        """Add facts for the initial state: the members, and the owners of groups that move later."""
        here, first = self._ids[steps[0][0].here], steps[0][1]
        known, lost, groups = set[int](), set[int](), set[str]()
        for case, event in steps:
            own, others = self._ids[case.here], self._members(case, event)
            outside = self._newcomers(case, event) | ({own} if event.kind in NON_MEMBER_ONLY else set())
            for node in ({own} | others) - known - outside:
                self._add(first, node, FactKind.QUORUM_HELD.name, INITIAL_STATE, 0)
            known |= {own} | others | outside
            lost |= {*event.numbers("downers")}
            group, owner = event.about["group"], event.about["from_id"]
            if owner == event.about["to_id"] and len(lost) == 1:
                owner = str(*lost)  # after a node dies, the log gives the new owner as both source and target
            if event.kind is Kind.GROUP_MOVED and group not in groups:
                groups.add(group)
                if owner:
                    self._assign(first, here, group, owner, INITIAL_STATE, 0)

    def _newcomers(self, case: Case, event: LogEvent) -> set[int]:
        if event.kind is Kind.VIEW:
            return {*event.numbers("joiners")}
        return self._named(case, event) if event.kind is Kind.JOINED else set()

    def _members(self, case: Case, event: LogEvent) -> set[int]:
        """Return the other nodes that, according to `event`, were members up to the time of that event."""
        if event.kind is Kind.VIEW:
            return {*event.numbers("downers"), *event.numbers("left")} or self._named(case, event)
        if event.kind is Kind.JOIN_TARGET:
            return {*event.numbers("nodes")}
        if event.kind is Kind.GROUP_MOVED:
            return {int(event.about["to_id"])} if event.about["to_id"] else set()
        return self._named(case, event) if event.kind in LOST else set()

    def _named(self, case: Case, event: LogEvent) -> set[int]:
        number = self._ids.get(case.name(event))
        return set() if number is None else {number}

    def _event(self, case: Case, event: LogEvent) -> None:
        here, text, source = self._ids[case.here], sentence(case, event), id(event)
        if event.description and event.kind in FACT_KINDS:
            text = event.about["reason"]  # in a lab's log; viewers add the fact's kind as a prefix themselves
        if event.kind in MEMBER_ONLY and here in self._stopped:
            self._stopped.discard(here)
            self._add(event, here, FactKind.QUORUM_HELD.name, "the node rejoined the cluster", source)
        if event.kind in STOPPED:
            self._stopped.add(here)
        if event.kind is Kind.VIEW:
            gone = event.numbers("downers") or sorted(self._named(case, event))
            if self._is_minority(case, event):
                gone = [number for number in gone if case.node(number) in self._lost]
            for number in event.numbers("joiners"):
                self._add(event, here, FactKind.NODE_UP.name, text, source, peer=str(number))
            for number in gone:
                self._add(event, here, FactKind.NODE_DOWN.name, text, source, peer=str(number))
            if not gone and not event.numbers("joiners"):
                self._add(event, here, "LOG_VIEW", text, source)
        elif event.kind is Kind.GROUP_MOVED:
            owner = event.about["to_id"] or event.about["to"]
            self._assign(event, here, event.about["group"], owner, text, source)
        else:
            peer = next(iter(self._named(case, event)), here if event.kind is Kind.QUARANTINED else 0)
            kind = FACT_KINDS[event.kind].name if event.kind in FACT_KINDS else f"LOG_{event.kind.name}"
            about = {"peer": str(peer)} if peer else {}
            if event.about["group"]:
                about["group"] = event.about["group"]
                about["fencing_token"] = str(self._fencing_tokens.setdefault(about["group"], 0))
            self._add(event, here, kind, text, source, **about)

    def _is_minority(self, case: Case, view: LogEvent) -> bool:
        """Return True if this node loses quorum soon after `view`. If so, the nodes it dropped may still be up."""
        return bool(just_after(view, case.of(Kind.QUORUM_LOST, Kind.REMOVED)))

    def _assign(self, event: LogEvent, here: int, group: str, owner: str, text: str, source: int) -> None:
        """Add facts that assign the group to `owner` and mark it online. A move is logged only when it completes."""
        fencing_token = self._fencing_tokens[group] = self._fencing_tokens.get(group, 0) + 1
        about = {"group": group, "fencing_token": str(fencing_token)}
        self._add(event, here, FactKind.GROUP_ASSIGNED.name, text, source, owner=owner, **about)
        self._add(event, here, FactKind.GROUP_REPORTED.name, text, source, state="ONLINE", **about)

    def _add(self, event: LogEvent, node: int, kind: str, reason: str, source: int, **about: str) -> None:
        clock = event.line.at.astimezone(self._incident.cases[0].log.zone).replace(tzinfo=UTC)
        wall_us = (clock - EPOCH) // timedelta(microseconds=1)
        number = len(self._facts) + 1
        fact = RecordedFact(NodeId(node), number, wall_us, wall_us, kind, reason, event.line.text, about=about)
        self._facts.append((fact, source))
