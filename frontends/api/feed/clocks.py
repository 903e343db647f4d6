"""How long each part of a takeover took: detection, decision, reservation, start, and the first answer to a client.

Reads facts as they come. What was not recorded is left out, never guessed.
"""

from __future__ import annotations

import itertools
from dataclasses import dataclass, field
from typing import Final

from typing_extensions import TypedDict

from orchestrator.observe.records import RecordedFact

PROCESS: Final = "PROCESS"
"""The kind of what the console itself has seen of a process: `process` is its name, `life` how it lives now."""
CLIENT: Final = "CLIENT"
"""The kind of what a client has seen: `group` answers it again, in that `generation`."""
OLD_US: Final = 600_000_000
"""A fault of ten minutes ago is not the cause of what happens now."""


class Clock(TypedDict):
    """One takeover. `parts`: milliseconds of each part in the order in which they happen."""

    group: str
    generation: int
    owner: int
    began_us: int
    parts: dict[str, float]


@dataclass(slots=True)
class _Takeover:
    previous: int
    owner: int
    generation: int
    instants: dict[str, int]
    """When each part was over, by its name; `fault` is when the first one began."""


@dataclass(slots=True)
class Clocks:
    """The newest takeover of each group."""

    _faults: dict[int, int] = field(default_factory=dict)
    _noticed: dict[int, int] = field(default_factory=dict)
    _groups: dict[str, _Takeover] = field(default_factory=dict)

    def hear(self, fact: RecordedFact) -> None:
        """One fact more. What was seen of a process may come later than what nodes made of it."""
        match fact.kind:
            case "PROCESS" if fact.about.get("life") != "running":
                self._failed(fact.number("node"), fact.wall_us)
            case "NODE_UNREACHABLE" | "CONNECTION_LOST":
                self._noticed.setdefault(fact.number("peer"), fact.wall_us)
            case "SERVICE_STARTED":
                self._faults.pop(fact.node, None)
                self._noticed.pop(fact.node, None)
            case "GROUP_ASSIGNED":
                self._assigned(fact)
            case "DISK_ONLINE":
                self._over(fact, "reservation")
            case "VM_ONLINE":
                self._over(fact, "start")
            case "CLIENT":
                self._over(fact, "client")
            case _:
                pass

    def _failed(self, node: int, at: int) -> None:
        self._faults[node] = at
        for takeover in self._groups.values():
            if takeover.previous == node and 0 <= takeover.instants["decision"] - at < OLD_US:
                takeover.instants.setdefault("fault", at)

    def _assigned(self, fact: RecordedFact) -> None:
        name, at = fact.about.get("group", ""), fact.wall_us
        before = self._groups.get(name)
        previous = 0 if before is None else before.owner
        known = {"fault": self._faults.get(previous), "detection": self._noticed.get(previous)}
        instants = {part: when for part, when in known.items() if when is not None and at - when < OLD_US}
        owner, generation = fact.number("owner"), fact.number("generation")
        self._groups[name] = _Takeover(previous, owner, generation, {**instants, "decision": at})

    def _over(self, fact: RecordedFact, part: str) -> None:
        takeover = self._groups.get(fact.about.get("group", ""))
        if takeover is not None and takeover.generation == fact.number("generation"):
            takeover.instants.setdefault(part, fact.wall_us)

    def of(self, group: str) -> Clock | None:
        """The newest takeover of a group; None where nobody recorded one."""
        takeover = self._groups.get(group)
        if takeover is None:
            return None
        instants = dict(takeover.instants)
        if instants.get("fault", 0) > instants.get("detection", instants["decision"]):
            del instants["fault"]  # it was seen later than the cluster saw it
        ordered = sorted(instants.items(), key=lambda part: part[1])
        parts = {name: round((at - before) / 1000, 1) for (_, before), (name, at) in itertools.pairwise(ordered)}
        return {
            "group": group,
            "generation": takeover.generation,
            "owner": takeover.owner,
            "began_us": ordered[0][1],
            "parts": parts,
        }
