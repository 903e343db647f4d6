"""What is over and can be looked at as a lab is: a history of the simulator, or a real cluster's incident."""

from __future__ import annotations

import asyncio
import bisect
import contextlib
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final

from analysis.explain import as_facts
from analysis.explain.cause import Cause
from analysis.explain.correlation import Incident
from frontends.api.feed.clocks import PROCESS, Clocks
from frontends.api.feed.playback import Reel
from frontends.api.feed.scene import Scene
from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import NO_NODE
from model.history.facts import Fact
from model.scenario.faults import Fault, FaultKind
from orchestrator.lab.lab import BUS_NAMES
from orchestrator.observe.records import RecordedFact
from sim.faults.schedule import ScheduledFault
from sim.scenario.branches import BranchPoint

# ----------------------------------------------------------------------------------------------------------------------
# What is over and can be looked at: nothing changes any more.


class Recording:
    """A cluster from its first fact to its last. `undisturbed`: how many there were before anything went wrong."""

    virtual = True

    def __init__(self, definition: ClusterDefinition, facts: Sequence[RecordedFact], undisturbed: int) -> None:
        self.definition = definition
        self.undisturbed = undisturbed
        self.reel = Reel(definition, facts)
        self.clocks = Clocks()
        for fact in facts:
            self.clocks.hear(fact)

    @property
    def scene(self) -> Scene:
        """How it ended."""
        return self.reel.after(len(self.reel.facts))

    def listening(self, listener: Callable[[], None]) -> contextlib.AbstractContextManager[None]:
        """Nobody is ever called."""
        return contextlib.nullcontext()


class Shelf:
    """The one recording that a console shows."""

    def __init__(self, recording: Recording) -> None:
        self.lab = recording

    async def another(self, lab: object) -> None:
        """There is no other one."""
        if lab is self.lab:
            await asyncio.Event().wait()


# ----------------------------------------------------------------------------------------------------------------------
# Histories of the simulator, shown as a running lab is: the same facts in the same form.

_LIVES: Final = {
    FaultKind.KILL: "dead",
    FaultKind.CRASH: "dead",
    FaultKind.START: "running",
    FaultKind.START_FORCED: "running",
    FaultKind.START_PREVENTED: "running",
    FaultKind.START_IGNORING: "running",
    FaultKind.FREEZE: "frozen",
    FaultKind.THAW: "running",
}


def recorded(
    definition: ClusterDefinition, facts: Iterable[Fact], performed: Iterable[ScheduledFault] = ()
) -> list[RecordedFact]:
    """Facts of the simulator as nodes of a lab record them, and what became of processes; times are virtual."""
    ids = {node.name: node.id for node in definition.nodes}
    found = [
        RecordedFact(
            node=fact.node,
            sequence=number,
            wall_us=fact.at,
            monotonic_us=fact.at,
            kind=fact.kind.name,
            reason=fact.reason,
            line=fact.line(),
            event_id=fact.kind.event_id,
            about={name: str(value) for name, value in fact.about},
        )
        for number, fact in enumerate(facts, 1)
    ]
    for scheduled in performed:
        for process, life in _lives(scheduled.fault, list(ids)):
            about = {"process": process, "life": life, "node": str(ids.get(process, 0))}
            text = f"{process} is {life}"
            found.append(RecordedFact(NO_NODE, 0, scheduled.at_us, scheduled.at_us, PROCESS, text, text, about=about))
    return sorted(found, key=lambda fact: (fact.wall_us, fact.node, fact.sequence))


def _lives(fault: Fault, nodes: list[str]) -> Iterator[tuple[str, str]]:
    """Which processes a fault ends or begins, and how each of them lives then."""
    if fault.kind in _LIVES:
        yield from ((name, _LIVES[fault.kind]) for name in nodes if fault.target == name)
    elif fault.kind is FaultKind.KILL_ALL:
        yield from ((name, "dead") for name in nodes)
    elif fault.kind is FaultKind.START_ALL:
        yield from ((name, "running") for name in nodes)
    elif fault.kind in (FaultKind.BUS_KILL, FaultKind.BUS_START):
        yield f"bus-{fault.target}", "dead" if fault.kind is FaultKind.BUS_KILL else "running"
    elif fault.kind in (FaultKind.SAN_KILL, FaultKind.SAN_CRASH, FaultKind.SAN_POWER_LOSS, FaultKind.SAN_START):
        yield "san", "running" if fault.kind is FaultKind.SAN_START else "dead"
    elif fault.kind is FaultKind.REPAIR:
        yield from ((name, "running") for name in (*nodes, "san", *(f"bus-{bus}" for bus in BUS_NAMES)))


class History(Recording):
    """A history of the simulator. `start`: from which it can be played again."""

    def __init__(self, facts: Iterable[Fact], start: BranchPoint) -> None:
        self.start = start
        told = recorded(start.scenario.definition, facts, start.faults)
        calm = len(told)
        if start.faults:
            calm = bisect.bisect_left(told, start.faults[0].at_us, key=lambda fact: fact.wall_us)
        super().__init__(start.scenario.definition, told, calm)


# ----------------------------------------------------------------------------------------------------------------------
# A real cluster's incident, shown as a lab is: what `hvc explain` has read out of its logs.


class Logs(Recording):
    """The incident that some logs tell. `causes`: what went wrong, the most likely one first."""

    def __init__(self, incident: Incident) -> None:
        told = as_facts.convert(incident)
        self.causes = incident.causes
        self._numbers: dict[int, int] = {}
        for number, event in enumerate(told.events, 1):
            self._numbers.setdefault(event, number)
        proofs = [number for cause in self.causes for number, _ in self.evidence(cause)]
        super().__init__(told.definition, told.facts, min(proofs, default=len(told.facts) + 1) - 1)

    def evidence(self, cause: Cause) -> list[tuple[int, str]]:
        """The lines that speak for a cause, each with the number of the fact that it is here."""
        return [(self._numbers[id(event)], event.line.text) for event in cause.evidence]
