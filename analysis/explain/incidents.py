"""Groups effects into incidents, and links each cause to the incident whose effects it accounts for.

Effects belong to one incident if one cause accounts for them, if they concern the same object within minutes, if they
are simultaneous, or if they closely follow the departure of a node. Nothing else joins them.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime
from functools import cached_property
from itertools import chain, pairwise
from typing import Final

from model.formats.wording import join_names
from model.values import replace

from .cause import STAYED_DOWN, Cause, objects_of
from .effects import MEMBERSHIP, NODE_LOSSES, ON_NODES, RANKS, SERIOUS, Effect, Impact
from .logs.events import Kind
from .schedule import Schedule
from .windows import CAUSE_WINDOW, CONSEQUENCE_WINDOW, SIMULTANEOUS


@dataclass(frozen=True, slots=True)
class Repeats:
    """How often an incident recurred, and until when. A chronic failure has one number for all its occasions."""

    numbers: tuple[int, ...]
    count: int
    last: datetime
    schedule: Schedule

    @property
    def text(self) -> str:
        """The count and the pattern, such as "42 times, every night at 02:00"."""
        return ", ".join(filter(None, (f"{self.count} times", self.schedule.text)))


@dataclass
class Incident:
    """Effects that belong together, in time order, and the causes that are linked to them, most likely first.

    `recovered` is the time by which everything affected was back, if the logs show that.
    """

    effects: Sequence[Effect]
    causes: Sequence[Cause]
    number: int = 0
    recovered: datetime | None = None
    repeats: Repeats | None = None

    @property
    def at(self) -> datetime:
        """The time of the first effect."""
        return self.effects[0].at

    @property
    def start(self) -> datetime:
        """The time of the first effect or, if a node only logged its restart, of its last line before that."""
        first = self.effects[0]
        return (first.event.line.after if first.event.kind is Kind.SERVICE_STARTED else None) or first.at

    @property
    def end(self) -> datetime:
        """The time of the last effect."""
        return self.effects[-1].at

    @property
    def last(self) -> datetime:
        """The time of the last effect or, if the incident repeated later, of its last occasion."""
        return max(self.end, self.repeats.last) if self.repeats else self.end

    @cached_property
    def principal(self) -> Effect:
        """The first of the most severe effects. A line that names its cause counts last, as it needs no explanation."""
        return min(self.effects, key=lambda effect: (RANKS[effect.impact], effect.event.statement is not None))

    @property
    def is_serious(self) -> bool:
        """True if something went offline without a request."""
        return any(effect.impact in SERIOUS for effect in self.effects)

    @cached_property
    def affected(self) -> dict[Impact, list[str]]:
        """The nodes and objects by the most severe impact on each, most severe first."""
        outvoted = {effect.case.here for effect in self.effects if effect.impact is Impact.QUORUM_LOST}
        lost = {node for cause in self.causes for node in cause.lost}
        impacts = dict[str, Impact]()
        for effect in sorted(self.effects, key=lambda effect: RANKS[effect.impact]):
            # A node without quorum also drops the peers that kept running.
            if effect.event.kind is not Kind.VIEW or effect.case.here not in outvoted or effect.subject in lost:
                impacts.setdefault(effect.subject, effect.impact)
        affected = defaultdict[Impact, list[str]](list)
        for subject, impact in impacts.items():
            affected[impact].append(subject)
        return affected

    @property
    def title(self) -> str:
        """The two most severe impacts, such as "HV-2 left the cluster; Billing failed over"."""
        phrases = []
        for impact, names in [*self.affected.items()][:2]:
            phrases.append(impact.phrase(join_names(names, limit=2), plural=len(names) > 1))
        return "; ".join(phrases)


def group(effects: Sequence[Effect], causes: Iterable[Cause]) -> tuple[list[Incident], list[Cause]]:
    """Return the incidents, oldest first, and the causes that account for no effect. `effects` is in time order."""
    positions = defaultdict[int, list[int]](list)
    for position, effect in enumerate(effects):
        positions[id(effect.event)].append(position)
    linked, unlinked = list[tuple[Cause, list[int]]](), list[Cause]()
    for cause in causes:
        if own := [at for event in chain(cause.evidence, cause.covers) for at in positions.get(id(event), ())]:
            linked.append((cause, own))
        else:
            unlinked.append(cause)
    effects = _with_requested_stops(effects, linked)
    links = chain(_related(effects), (pair for _, own in linked for pair in pairwise(own)))
    firsts = _components(len(effects), links)
    members, explained = defaultdict[int, list[Effect]](list), defaultdict[int, list[Cause]](list)
    for effect, first in zip(effects, firsts, strict=True):
        members[first].append(effect)
    linked.sort(key=lambda pair: _relevance(pair[0], [effects[at] for at in pair[1]]))
    for cause, own in linked:
        explained[firsts[own[0]]].append(cause)
    return [Incident(members[first], explained[first]) for first in members], unlinked


_RANKED_AS: Final = {Impact.QUORUM_LOST: Impact.NODE_LEFT, Impact.MOVE_FAILED: Impact.FAILED}
"""Impacts that often lead to each other, so that time decides between their causes."""


def _relevance(cause: Cause, effects: Iterable[Effect]) -> tuple[bool, int, datetime]:
    """Rank the causes of an incident: those of the most severe effect come first, and the earliest of them leads."""
    severity = min(RANKS[_RANKED_AS.get(effect.impact, effect.impact)] for effect in effects)
    return cause.name == STAYED_DOWN, severity, cause.started_at


def _with_requested_stops(effects: Sequence[Effect], linked: Iterable[tuple[Cause, list[int]]]) -> list[Effect]:
    """Count a node as stopped, not lost, if a request to stop it accounts for the loss."""
    revised = list(effects)
    for cause, own in linked:
        for at in own if cause.name == "stopped-on-purpose" else ():
            if effects[at].impact in NODE_LOSSES and effects[at].subject in cause.lost:
                revised[at] = replace(effects[at], impact=Impact.NODE_STOPPED)
    return revised


def _related(effects: Sequence[Effect]) -> Iterator[tuple[int, int]]:
    """Yield the positions of the pairs of effects that belong together by object or by time."""
    latest = dict[object, int]()  # the position of the latest effect on each object, and in each class below
    for position, effect in enumerate(effects):
        if effect.is_restart:
            marks, reach = ["restart"], {"restart": CAUSE_WINDOW}
        else:
            marks, reach = ["any"], {"any": SIMULTANEOUS, "departure": CAUSE_WINDOW}
            marks += ["departure"] * (effect.impact in MEMBERSHIP)
        for mark, window in reach.items():
            if mark in latest and effect.at - effects[latest[mark]].at <= window:
                yield latest[mark], position
        latest.update(dict.fromkeys(marks, position))
        for key in _objects(effect):
            if key in latest and effect.at - effects[latest[key]].at <= CONSEQUENCE_WINDOW:
                yield latest[key], position
            latest[key] = position


def _objects(effect: Effect) -> Iterable[tuple[Impact | None, str]]:
    if effect.impact in MEMBERSHIP:  # each departure of a node is an incident of its own
        return ()
    if effect.impact in ON_NODES:
        return ((effect.impact, effect.subject),)
    return ((None, name) for name in objects_of(effect.event))


def _components(size: int, links: Iterable[tuple[int, int]]) -> list[int]:
    """Return, for each position, the lowest position that `links` connects it to."""
    lowest = list(range(size))

    def root(at: int) -> int:
        while lowest[at] != at:
            lowest[at] = lowest[lowest[at]]
            at = lowest[at]
        return at

    for one, other in links:
        first, second = sorted((root(one), root(other)))
        lowest[second] = first
    return [root(at) for at in range(size)]
