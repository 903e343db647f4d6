"""Tells people what happens while it happens, and cuts the downtime of a failover into its parts.

Tells only what was observed: facts that nodes recorded, rows that the array recorded, answers that a client got. Where
it is told, in a terminal or on a page, is up to the kind of `Narrator`.

The parts are detection, decision, reservation, VM start and client. They follow from recorded facts and from what a
client saw, all on the machine's monotonic clock. A part whose fact is missing is None, never a guess.
"""

from __future__ import annotations

import asyncio
import time
from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Final

from model.history.facts import FactKind

from .downtime import DowntimeParts

if TYPE_CHECKING:
    from model.cluster.definition import ClusterDefinition
    from model.cluster.vocabulary import NodeId
    from orchestrator.driver.driver import Address

    from .observer import NodeFact, Observer


FAILOVER_FACTS: Final = frozenset(
    kind.name
    for kind in (
        FactKind.NODE_UNREACHABLE,
        FactKind.CONNECTION_LOST,
        FactKind.ELECTION_STARTED,
        FactKind.LEADER_ELECTED,
        FactKind.NODE_DOWN,
        FactKind.VOTES_CHANGED,
        FactKind.GROUP_ASSIGNED,
        FactKind.GROUP_WAITING,
        FactKind.GROUP_FAILED,
        FactKind.GROUP_NOT_ONLINE,
        FactKind.DISK_ARBITRATING,
        FactKind.DISK_PREEMPTED,
        FactKind.DISK_ONLINE,
        FactKind.DISK_LOST,
        FactKind.DISK_SUPERSEDED,
        FactKind.VM_STARTING,
        FactKind.VM_ONLINE,
        FactKind.VM_STOPPED,
        FactKind.QUORUM_LOST,
        FactKind.QUORUM_HELD,
        FactKind.WITNESS_HELD,
        FactKind.WITNESS_LOST,
        FactKind.WITNESS_CHALLENGED,
        FactKind.NODE_UP,
        FactKind.SERVICE_STARTED,
        FactKind.LEADER_RESIGNED,
    )
)
"""What belongs to a failover's story; routes and reports are for `hvc log`."""

SETTLE_S: Final = 0.1
"""Lines of several nodes are held back this long so that they come out in order of time."""


class Narrator(ABC):
    """Tells steps, sentences, promises, and the facts of all nodes as they are recorded.

    `broken`: what happened instead of promises that did not hold.
    """

    def __init__(self) -> None:
        self._zero_us = self.now_us()
        self.failures: list[str] = []

    @abstractmethod
    def chapter(self, title: str) -> None:
        """A new part of the story."""

    @abstractmethod
    def announce(self, does: str, expect: str) -> None:
        """What will be done now, and what to expect of it. Commands stand between backquotes."""

    @abstractmethod
    def note(self, text: str) -> None:
        """A plain sentence."""

    @abstractmethod
    def check_result(self, passed: bool, text: str) -> None:
        """What was promised if it held, what happened instead if not."""

    @abstractmethod
    def fact(self, fact: NodeFact, cluster: ClusterDefinition) -> None:
        """One fact, recorded by a node of that cluster."""

    @abstractmethod
    def action(self, text: str) -> None:
        """What was just done to the lab."""

    @abstractmethod
    def downtime(self, parts: DowntimeParts, explained: Mapping[str, str]) -> None:
        """The downtime, cut into its parts, with a few words about each."""

    @abstractmethod
    def journal(self, lines: Iterable[str]) -> None:
        """Rows of the array's journal."""

    def check(self, held: bool, promise: str, otherwise: str) -> None:
        """A promise that can be judged now: what was promised, and what happened instead if it did not hold."""
        if not held:
            self.failures.append(otherwise)
        self.check_result(held, promise if held else otherwise)

    def now_us(self) -> int:
        """The instant, on the clock of recorded facts."""
        return time.monotonic_ns() // 1000

    def reset_clock(self) -> int:
        """From here on, facts are told by the time since now; returns the instant in microseconds."""
        self._zero_us = self.now_us()
        return self._zero_us

    def elapsed_s(self, at_us: int | None = None) -> float:
        """How long after the zero an instant was, in seconds; without one, how long ago the zero was."""
        return ((self.now_us() if at_us is None else at_us) - self._zero_us) / 1_000_000

    async def follow(self, *levels: Observer) -> None:
        """Tell the facts of all nodes of these clusters from now on; cancel it to end. A node that returns is heard
        again.
        """
        held: list[tuple[NodeFact, ClusterDefinition]] = []
        arrived = asyncio.Event()

        async def listen(observer: Observer, node: NodeId, address: Address) -> None:
            while True:
                async for told in observer.facts(node, address, follow=True):
                    if told.line.kind in FAILOVER_FACTS and told.line.monotonic_us >= self._zero_us:
                        held.append((told, observer.driver.definition))
                        arrived.set()
                await asyncio.sleep(SETTLE_S)

        async with asyncio.TaskGroup() as group:
            for observer in levels:
                for node, address in (await observer.driver.addresses()).nodes.items():
                    group.create_task(listen(observer, node, address), name=f"facts of node {node}")
            seen: set[tuple[str, int, int]] = set()
            while True:
                await arrived.wait()
                arrived.clear()
                await asyncio.sleep(SETTLE_S)
                now, held[:] = sorted(held, key=lambda t: (t[0].line.monotonic_us, t[1].name, t[0].node)), []
                for told, cluster in now:
                    identity = (cluster.node_name(told.node), told.line.sequence, told.line.monotonic_us)
                    if identity not in seen and told.line.monotonic_us >= self._zero_us:
                        seen.add(identity)
                        self.fact(told, cluster)
