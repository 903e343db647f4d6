"""The clock and the heap of events by which every part of a simulated lab lives.

Time passes only between events; events of one instant run in the order in which they were scheduled. All randomness
comes from one seeded generator, drawn in the order of events.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from heapq import heappop, heappush
from typing import Any, NamedTuple

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import US_PER_S, Instant
from model.history.facts import Fact

from .interface import Broken, Watcher

LUN_BLOCKS = 2048  # 1 MiB: room for some two thousand journal records, more than a run of ten minutes writes
WITNESS_BLOCKS = 32_768
STORM = 5_000  # events of one node within one second; the busiest labs have some hundred


class Due(NamedTuple):
    """A call that is to be made at an instant. `order` counts all that were ever due, so no two are equal in both."""

    at: int
    order: int
    run: Callable[..., None]
    arguments: tuple[Any, ...]


class Simulation:
    """Time, dice and facts of one lab. `now` is in microseconds since the lab was switched on."""

    def __init__(self, definition: ClusterDefinition, seed: int) -> None:
        self.definition = definition
        self.lun_blocks = LUN_BLOCKS
        self.witness_blocks = WITNESS_BLOCKS
        self.seed = seed
        self.now = Instant(0)
        self.events = 0
        self.random = random.Random(seed)
        self._heap: list[Due] = []
        self._order = 0
        self.facts: list[Fact] = []
        self.watcher = Watcher()

    def broken(self, what: str) -> Broken:
        """The error that says what is wrong now."""
        return Broken(f"seed {self.seed}, {self.now / US_PER_S:.3f} s: {what}")

    def at(self, when: int, run: Callable[..., None], *arguments: Any) -> None:
        """Run something at an instant, not before now."""
        self._order += 1
        heappush(self._heap, Due(when, self._order, run, arguments))

    def after(self, delay: int, run: Callable[..., None], *arguments: Any) -> None:
        self._order += 1
        heappush(self._heap, Due(self.now + delay, self._order, run, arguments))

    def run_until(self, when: int) -> None:
        """Let time pass; raises `Broken` when it cannot, because the nodes answer each other without an end."""
        heap = self._heap
        second, limit = 0, 0
        while heap and heap[0].at <= when:
            due = heappop(heap)
            at, run = due.at, due.run
            self.now = Instant(at)
            self.events += 1
            if at >= second:
                second, limit = at + US_PER_S, self.events + STORM * len(self.definition.nodes)
            elif self.events > limit:
                raise self.broken(f"a storm: more than {STORM} events a node within a second")
            run(*due.arguments)
        self.now = Instant(when)

    def run_for(self, us: int) -> None:
        self.run_until(self.now + us)

    def record(self, fact: Fact) -> None:
        """A core recorded a fact."""
        self.facts.append(fact)
        self.watcher.fact(fact)
