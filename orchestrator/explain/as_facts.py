"""An incident in the form in which our own nodes record facts, so that a real cluster is shown as a lab is.

What each event is as a fact stands in one table, the other way round from `logs.own_lines`. What no log tells stays
unknown; the one thing added is how it was before the first line: a node that writes was a member unless it says that it
starts, and so was whoever is first heard of as lost.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Final

from model.cluster.definition import ClusterDefinition, FileWitnessKind, GroupDefinition, NodeDefinition
from model.cluster.properties import defaults
from model.cluster.vocabulary import LunId, NodeId
from model.history.facts import FactKind
from orchestrator.observe.records import Recorded

from .cause import SOON
from .logs.case import Case
from .logs.events import Event, Kind
from .replay import VERSIONS, numbers_of, witness_of
from .story import sentence
from .together import Incident

ALIKE: Final = {
    Kind.SERVICE_STARTED: FactKind.SERVICE_STARTED,
    Kind.SERVICE_STOPPING: FactKind.SERVICE_STOPPED,
    Kind.SERVICE_ENDED: FactKind.SERVICE_STOPPED,
    Kind.REMOVED: FactKind.QUORUM_YIELDED,
    Kind.QUORUM_LOST: FactKind.QUORUM_LOST,
    Kind.QUORUM_BACK: FactKind.QUORUM_HELD,
    Kind.NODE_UNREACHABLE: FactKind.NODE_UNREACHABLE,
    Kind.CONNECTION_LOST: FactKind.CONNECTION_LOST,
    Kind.JOINED: FactKind.NODE_UP,
    Kind.GRACEFUL: FactKind.NODE_DOWN,
    Kind.QUARANTINED: FactKind.NODE_QUARANTINED,
    Kind.MOVE_ASKED: FactKind.GROUP_MOVING,
    Kind.GROUP_MOVED: FactKind.GROUP_ASSIGNED,
}
"""Events that one fact says; `peer` is the node that they name. All others keep their own kind."""
LOST: Final = frozenset({Kind.GRACEFUL, Kind.CONNECTION_LOST, Kind.NODE_UNREACHABLE, Kind.QUARANTINED})
"""Events that name somebody who was a member."""
OUTSIDE: Final = frozenset(
    {
        Kind.SERVICE_STARTED,
        Kind.CRASHED,
        Kind.CANNOT_JOIN,
        Kind.JOIN_FAILED,
        Kind.TARGET,
        Kind.NO_QUORUM,
        Kind.VOTES_RUNNING,
        Kind.VOTES_MISSING,
        Kind.GAVE_UP,
    }
)
"""What only a node writes that is no member yet."""
STOPPED: Final = frozenset({Kind.SERVICE_STOPPING, Kind.SERVICE_ENDED, Kind.QUORUM_LOST, Kind.REMOVED})
RUNS: Final = frozenset({Kind.VIEW, Kind.ARBITRATED, Kind.QUORUM_BACK, Kind.GROUP_MOVED, Kind.ONLINE})
"""What only a member writes: a node that had stopped is back."""
AT_FIRST: Final = "so it was when the logs begin"
EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
FIRST_LUN: Final = 2
"""The witness has the one before."""


@dataclass(frozen=True, slots=True)
class Told:
    """An incident told in facts. `event`: the identity of the event behind each, 0 for what was there before."""

    definition: ClusterDefinition
    facts: tuple[Recorded, ...]
    events: tuple[int, ...]


def told(incident: Incident) -> Told:
    """What the cluster consisted of as far as its logs name it, and all events in order of time.

    Times are those of the log's own clock, in microseconds since 1970.
    """
    return _FactWriter(incident).tell()


class _FactWriter:
    def __init__(self, incident: Incident) -> None:
        self._incident = incident
        self._ids = numbers_of(incident)
        for case in incident.cases:
            self._ids.setdefault(case.here, max(self._ids.values(), default=0) + 1)
        self._generations: dict[str, int] = {}
        self._stopped: set[int] = set()
        self._lost = {node for cause in incident.causes for node in cause.lost}
        self._facts: list[tuple[Recorded, int]] = []

    def tell(self) -> Told:
        steps = [(case, event) for case in self._incident.cases for event in case.events]
        steps.sort(key=lambda step: step[1].line.at)
        if steps:
            self._before(steps)
        for case, event in steps:
            self._event(case, event)
        return Told(
            self._definition(),
            tuple(fact for fact, _ in self._facts),
            tuple(event for _, event in self._facts),
        )

    def _definition(self) -> ClusterDefinition:
        """Only what the logs name: groups that nothing happened to are in no log."""
        logs = [case.log for case in self._incident.cases]
        version = next((VERSIONS[log.version] for log in logs if log.version in VERSIONS), "ws2022")
        kind = witness_of(self._incident)
        nodes = sorted((NodeId(number), name) for name, number in self._ids.items())
        return ClusterDefinition(
            name="the cluster of these logs",
            id="logs",
            nodes=tuple(NodeDefinition(number, name) for number, name in nodes),
            groups=tuple(
                GroupDefinition(name, LunId(lun)) for lun, name in enumerate(sorted(self._generations), FIRST_LUN)
            ),
            witness_lun=LunId(FIRST_LUN - 1) if kind == "disk" else None,
            file_witness=FileWitnessKind.FILE_SHARE if kind == "file-share" else None,
            properties=defaults(version),
        )

    def _before(self, steps: list[tuple[Case, Event]]) -> None:
        """How it was when the logs begin: members, and who had the groups that are moved."""
        here, first = self._ids[steps[0][0].here], steps[0][1]
        known, lost, groups = set[int](), set[int](), set[str]()
        for case, event in steps:
            own, others = self._ids[case.here], self._members(case, event)
            outside = self._newcomers(case, event) | ({own} if event.kind in OUTSIDE else set())
            for node in ({own} | others) - known - outside:
                self._add(first, node, FactKind.QUORUM_HELD.name, AT_FIRST, 0)
            known |= {own} | others | outside
            lost |= {*event.numbers("downers")}
            group, owner = event.about["group"], event.about["from_id"]
            if owner == event.about["to_id"] and len(lost) == 1:
                owner = str(*lost)  # the log calls a group its own that it takes over from a dead node
            if event.kind is Kind.GROUP_MOVED and group not in groups:
                groups.add(group)
                if owner:
                    self._assign(first, here, group, owner, AT_FIRST, 0)

    def _newcomers(self, case: Case, event: Event) -> set[int]:
        if event.kind is Kind.VIEW:
            return {*event.numbers("joiners")}
        return self._named(case, event) if event.kind is Kind.JOINED else set()

    def _members(self, case: Case, event: Event) -> set[int]:
        """Other nodes that an event shows to have been members until then."""
        if event.kind is Kind.VIEW:
            return {*event.numbers("downers"), *event.numbers("left")} or self._named(case, event)
        if event.kind is Kind.TARGET:
            return {*event.numbers("nodes")}
        if event.kind is Kind.GROUP_MOVED:
            return {int(event.about["to_id"])} if event.about["to_id"] else set()
        return self._named(case, event) if event.kind in LOST else set()

    def _named(self, case: Case, event: Event) -> set[int]:
        number = self._ids.get(case.name(event))
        return set() if number is None else {number}

    def _event(self, case: Case, event: Event) -> None:
        here, text, source = self._ids[case.here], sentence(case, event), id(event)
        if event.says and event.kind in ALIKE:
            text = event.about["reason"]  # our own nodes' logs: whoever shows a fact puts its kind before it
        if event.kind in RUNS and here in self._stopped:
            self._stopped.discard(here)
            self._add(event, here, FactKind.QUORUM_HELD.name, "it takes part again", source)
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
            kind = ALIKE[event.kind].name if event.kind in ALIKE else f"LOG_{event.kind.name}"
            about = {"peer": str(peer)} if peer else {}
            if event.about["group"]:
                about["group"] = event.about["group"]
                about["generation"] = str(self._generations.setdefault(about["group"], 0))
            self._add(event, here, kind, text, source, **about)

    def _is_minority(self, case: Case, view: Event) -> bool:
        """Whether who tells of a change of membership stops soon after for want of votes: the others may live on."""
        lost = case.of(Kind.QUORUM_LOST, Kind.REMOVED)
        return any(view.line.at <= event.line.at < view.line.at + SOON for event in lost)

    def _assign(self, event: Event, here: int, group: str, owner: str, text: str, source: int) -> None:
        """A group that was moved serves there: the log names it when its move is done."""
        generation = self._generations[group] = self._generations.get(group, 0) + 1
        about = {"group": group, "generation": str(generation)}
        self._add(event, here, FactKind.GROUP_ASSIGNED.name, text, source, owner=owner, **about)
        self._add(event, here, FactKind.GROUP_REPORTED.name, text, source, state="ONLINE", **about)

    def _add(self, event: Event, node: int, kind: str, reason: str, source: int, **about: str) -> None:
        clock = event.line.at.astimezone(self._incident.cases[0].log.zone).replace(tzinfo=UTC)
        wall_us = (clock - EPOCH) // timedelta(microseconds=1)
        number = len(self._facts) + 1
        fact = Recorded(NodeId(node), number, wall_us, wall_us, kind, reason, event.line.text, about=about)
        self._facts.append((fact, source))
