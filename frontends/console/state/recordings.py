"""Finished recordings that the console can show like a lab: simulator runs, and incidents from real cluster logs."""

import asyncio
import bisect
import contextlib
import math
import secrets
from collections.abc import Callable, Iterable, Sequence
from typing import Final

from analysis.explain.analyse import Excerpt
from analysis.explain.cause import Cause
from frontends.api.live.playback import FactHistory
from frontends.api.live.scene import Scene
from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import NO_NODE
from model.history.facts import Fact
from model.history.recorded import RecordedFact, as_recorded, in_time_order, process_changed
from model.scenario.actions import Action
from model.scenario.faults import (
    ProcessFault,
    RepairAll,
)
from model.scenario.targets import ARRAY, BUS
from model.values import replace
from sim.faults.schedule import ScheduledAction

from . import incident_facts


class Recording:
    """All the recorded facts of a cluster. `undisturbed` is the number of facts before the first fault."""

    virtual = True

    def __init__(self, definition: ClusterDefinition, facts: Sequence[RecordedFact], undisturbed: int) -> None:
        self.definition = definition
        self.undisturbed = undisturbed
        self.fact_log = FactHistory(definition, facts)
        self.ended_us = facts[-1].wall_us if facts else 0
        """The time at which the recording ends."""

    @property
    def scene(self) -> Scene:
        """The final scene."""
        return self.fact_log.after(len(self.fact_log.facts))

    def listening(self, listener: Callable[[], None]) -> contextlib.AbstractContextManager[None]:
        """Do nothing: a recording never changes."""
        return contextlib.nullcontext()


class RecordingSource:
    """A `ViewSource` that always provides the same recording."""

    def __init__(self, recording: Recording) -> None:
        self.lab = recording

    async def wait_for_change(self, lab: object) -> None:
        """Wait forever if `lab` is this recording."""
        if lab is self.lab:
            await asyncio.Event().wait()


MAX_PUBLISHED: Final = 8
"""The number of published recordings that the console keeps. The oldest one is dropped first."""
PUBLISHED: Final[dict[str, tuple[str, Recording]]] = {}
"""The title and recording for each key in a timeline URL."""


def publish(recording: Recording, title: str) -> str:
    """Keep a recording, and return the URL of the timeline page that shows it under `title`."""
    key = secrets.token_hex(4)
    PUBLISHED[key] = title, recording
    if len(PUBLISHED) > MAX_PUBLISHED:
        del PUBLISHED[next(iter(PUBLISHED))]
    return f"/timeline?recording={key}"


def recorded(
    definition: ClusterDefinition, facts: Iterable[Fact], performed: Iterable[ScheduledAction] = ()
) -> list[RecordedFact]:
    """Convert simulator facts to recorded facts, and add a PROCESS fact for each process fault. Times are virtual."""
    ids = {node.name: node.id for node in definition.nodes}
    found = [as_recorded(fact, number, fact.at) for number, fact in enumerate(facts, 1)]
    for scheduled in performed:
        for process, state in _process_changes(scheduled.action, definition):
            change = process_changed(scheduled.at_us, process, state, ids.get(process, NO_NODE))
            found.append(replace(change, sequence=len(found) + 1))
    return sorted(found, key=in_time_order)


def _process_changes(action: Action, definition: ClusterDefinition) -> list[tuple[str, str]]:
    """Return the name and new state of each process that a fault affects."""
    if isinstance(action, RepairAll):
        names = (*(node.name for node in definition.nodes), ARRAY, *(BUS + bus for bus in definition.buses))
        return [(name, "running") for name in names]
    # A node's kill at an effect happens later, or not at all if the node is started first.
    if not isinstance(action, ProcessFault) or action.category in ("kill-at-effect", "kill-orchestrator"):
        return []
    return [(part.target, part.STATE_AFTER) for part in action.parts(definition)]


class SimulatorRun(Recording):
    """A simulator run, with the faults that were injected in it. Faults before `began_us` only prepared the run."""

    def __init__(
        self, definition: ClusterDefinition, facts: Iterable[Fact], faults: Sequence[ScheduledAction], began_us: int = 0
    ) -> None:
        converted = recorded(definition, facts, faults)
        first_us = next((fault.at_us for fault in faults if fault.at_us >= began_us), math.inf)
        super().__init__(definition, converted, bisect.bisect_left(converted, first_us, key=lambda fact: fact.wall_us))


class IncidentRecording(Recording):
    """An incident that `hvc explain` found in cluster logs. `causes` lists the most likely cause first."""

    def __init__(self, incident: Excerpt) -> None:
        converted = incident_facts.convert(incident)
        self.causes = incident.causes
        self._numbers: dict[int, int] = {}
        for number, event in enumerate(converted.events, 1):
            self._numbers.setdefault(event, number)
        positions = [number for cause in self.causes for number, _ in self.evidence(cause)]
        super().__init__(converted.definition, converted.facts, min(positions, default=len(converted.facts) + 1) - 1)

    def evidence(self, cause: Cause) -> list[tuple[int, str]]:
        """Return the log lines that support a cause, each with the position of its fact."""
        return [(self._numbers[id(event)], event.line.text) for event in cause.evidence]
