"""Judges a campaign from what was written down: was the cluster up when it should have been, and do its facts agree?

Pure functions of what others collected. Instants are seconds on one clock.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from model.cluster.vocabulary import US_PER_S
from model.history import invariants
from model.history.facts import FactKind
from orchestrator.observe.records import RecordedFact

from .liveness import History, Span, Votes, longest

BUSY_S: Final = 0.2
"""A machine that lets a program wait for so long is too busy for heartbeats of a tenth of a second."""
BOUND_S: Final = 15.0
"""Clients wait no longer, and a node no longer to join, while what they need is there."""


@dataclass(slots=True)
class Report:
    """The figures of a campaign. `broken`: every promise that was not kept, as a sentence.

    `longest_stall_s`: how long the campaign itself waited for a processor. Where that is much, times say little.
    """

    seed: int
    seconds: float = 0.0
    faults: dict[str, int] = field(default_factory=dict)
    failovers: int = 0
    should_serve_s: float = 0.0
    longest_down_s: float = 0.0
    longest_join_s: float = 0.0
    longest_stall_s: float = 0.0
    records_acknowledged: int = 0
    records_lost: int = 0
    broken: list[str] = field(default_factory=list)

    def down(self, vm: str, missing: Span | None, began_s: float) -> None:
        """The longest time in which a VM's clients were not answered and should have been."""
        if missing is not None:
            self.longest_down_s = max(self.longest_down_s, missing.seconds)
            if missing.seconds > BOUND_S:
                self.broken.append(f"{vm} was down{_when(missing, began_s)} although it should have been up")

    def joined(self, node: str, missing: Span | None, began_s: float) -> None:
        """The longest time in which a node was no member and could have been."""
        if missing is not None:
            self.longest_join_s = max(self.longest_join_s, missing.seconds)
            if missing.seconds > BOUND_S:
                when = _when(missing, began_s)
                self.broken.append(f"{node} was no member{when} although it could reach the majority")


def _when(span: Span, began_s: float) -> str:
    return f" for {span.seconds:.1f} s, from {span.begin_s - began_s:.1f} s on,"


def votes_of(facts: Iterable[RecordedFact], services: Mapping[int, str], offset_s: float) -> list[tuple[float, Votes]]:
    """Every change of votes that was committed. `offset_s`: what is added to a node's wall clock."""
    changes = [fact for fact in facts if fact.kind == FactKind.VOTES_CHANGED.name]
    return [(_at(fact, offset_s), _votes(fact, services)) for fact in changes]


def _votes(fact: RecordedFact, services: Mapping[int, str]) -> Votes:
    nodes = fact.about.get("nodes", "")
    return Votes(frozenset(services[int(node)] for node in nodes.split(",") if node), fact.number("witness") > 0)


def _at(fact: RecordedFact, offset_s: float) -> float:
    return fact.wall_us / US_PER_S + offset_s


def _shows_member(fact: RecordedFact, node: int) -> bool:
    """Whether a fact shows that a node is a member. NODE_UP may be missing where a leader's service has ended."""
    if fact.kind == FactKind.NODE_UP.name:
        return fact.number("peer") == node
    if fact.kind == FactKind.GROUP_ASSIGNED.name:
        return fact.number("owner") == node
    return fact.kind == FactKind.NODE_LOSS_SEEN.name and fact.node == node


def outside(facts: Iterable[RecordedFact], node: int, began_s: float, end_s: float, offset_s: float) -> list[Span]:
    """When a node was no member, as the leaders decided."""
    spans: list[Span] = []
    since: float | None = None
    for fact in facts:
        at = max(began_s, _at(fact, offset_s))
        gone = fact.kind == FactKind.NODE_DOWN.name and fact.number("peer") == node
        if since is None and (gone or fact.kind == FactKind.CLUSTER_FORMED.name):
            since = at
        elif since is not None and _shows_member(fact, node):
            spans.append(Span(since, at))
            since = None
    return spans if since is None else [*spans, Span(since, end_s)]


def down(history: History, gaps: Sequence[Span], end_s: float) -> Span | None:
    """The longest time in which clients were not answered and should have been."""
    return longest(gaps, history.should_serve(end_s))


def histories(facts: Iterable[RecordedFact]) -> list[str]:
    """What facts say against consensus: one leader a term, one owner a generation."""
    told = [invariants.RecordedFact(fact.kind, fact.node, fact.reason, fact.about) for fact in facts]
    return [*invariants.one_leader_per_term(told), *invariants.one_owner_per_generation(told)]
