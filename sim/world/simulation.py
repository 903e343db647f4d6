"""The virtual clock and event queue of a simulated lab.

Time advances only between events. Events due at the same instant run in the order they were scheduled. All randomness
comes from one seeded generator.
"""

import random
from collections.abc import Callable
from heapq import heappop, heappush
from typing import Any

from model.cluster.definition import ClusterDefinition
from model.cluster.layout import Layout
from model.cluster.vocabulary import US_PER_S, Instant, LunId
from model.history.facts import Fact
from model.values import Value

from .interface import InvariantViolation, Watcher, WorldListener
from .links import SimulatedLinks

LUN_BLOCKS = 2048  # 1 MiB, or about 2,000 journal records: more than a ten-minute run writes
WITNESS_BLOCKS = 32_768
STORM = 5_000  # limit on events per node per second; the busiest labs reach a few hundred


class Due(Value, order=True):
    """A scheduled call, ordered by time. `order` is a sequence number that breaks ties."""

    at: int
    order: int
    run: Callable[..., None]
    arguments: tuple[Any, ...]


def _disconnected(definition: ClusterDefinition) -> frozenset[str]:
    return frozenset(group.name for group in definition.groups if not group.vm.adapter_connected)


class Simulation:
    """The clock, random generator and facts of one lab. `now` is in microseconds since the lab started."""

    def __init__(self, definition: ClusterDefinition, seed: int) -> None:
        self.initial = definition
        self.initial_guarantee_us = definition.timing().sticky
        self.definition = definition
        """The cluster as the newest applied database defines it. Its groups, volumes and witness can change."""
        self.layout = Layout()
        self.disconnected = _disconnected(definition)
        """The VMs whose network adapters are disconnected."""
        self.lun_blocks = LUN_BLOCKS
        self.witness_blocks = WITNESS_BLOCKS
        self.lun_sizes: dict[LunId, int] = {}
        """The size of each LUN in blocks. A LUN that is not listed has `lun_blocks` or `witness_blocks`."""
        self.seed = seed
        self.now = Instant(0)
        self.events = 0
        self.random = random.Random(seed)
        self.shaper = SimulatedLinks(self._time, self._draw)
        self._heap: list[Due] = []
        self._order = 0
        self.facts: list[Fact] = []
        self.watcher = Watcher()
        self.listener = WorldListener()

    def _time(self) -> int:
        return self.now

    def _draw(self) -> float:
        return self.random.random()

    def follow_layout(self, layout: Layout) -> None:
        """Update `definition` if a node has applied a newer layout than any node before."""
        if layout.version > self.layout.version:
            self.layout = layout
            self.definition = layout.apply_to(self.initial)
            self.disconnected = _disconnected(self.definition)
            self.listener.layout_changed()
            self.watcher.layout_changed()

    def violation(self, what: str) -> InvariantViolation:
        """Return an exception for a violated invariant, labelled with the seed and the current time."""
        return InvariantViolation(f"seed {self.seed}, {self.now / US_PER_S:.3f} s: {what}")

    def at(self, when: int, run: Callable[..., None], *arguments: Any) -> None:
        """Schedule a call at time `when`, which must not be in the past."""
        self._order += 1
        heappush(self._heap, Due(when, self._order, run, arguments))

    def after(self, delay: int, run: Callable[..., None], *arguments: Any) -> None:
        self._order += 1
        heappush(self._heap, Due(self.now + delay, self._order, run, arguments))

    def run_until(self, when: int) -> None:
        """Run all events up to time `when`. Raises `InvariantViolation` if a message storm stalls the clock."""
        heap = self._heap
        second, limit = 0, 0
        while heap and heap[0].at <= when:
            due = heappop(heap)
            at = due.at
            self.now = Instant(at)
            self.events += 1
            if at >= second:
                second, limit = at + US_PER_S, self.events + STORM * len(self.definition.nodes)
            elif self.events > limit:
                raise self.violation(f"message storm: more than {STORM} events per node within a second")
            due.run(*due.arguments)
        self.now = Instant(when)

    def run_for(self, us: int) -> None:
        self.run_until(self.now + us)

    def record(self, fact: Fact) -> None:
        if not fact.hidden:
            self.facts.append(fact)
        self.watcher.fact(fact)
