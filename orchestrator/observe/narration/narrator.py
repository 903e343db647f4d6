"""The interface through which a demo reports its progress. The terminal and the console each implement it."""

import asyncio
import time
from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping
from contextlib import AbstractContextManager, nullcontext
from typing import TYPE_CHECKING, Final

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import NodeId
from model.history.facts import FactKind
from model.history.recorded import RecordedFact
from orchestrator.driver.driver import Address

if TYPE_CHECKING:
    from orchestrator.observe.observer import Observer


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
"""The facts that a demo shows. Route changes and state reports appear only in `hvc log --verbose`."""

SETTLE_S: Final = 0.1
"""Facts are buffered this long, so that facts from different nodes can be sorted by time."""


class Narrator(ABC):
    """Reports a demo's steps, its checks, and the facts that nodes record while it runs.

    `failures` collects the messages of failed checks.
    """

    def __init__(self) -> None:
        self._zero_us = self.now_us()
        self.failures: list[str] = []

    @abstractmethod
    def chapter(self, title: str) -> None:
        """Start a new section."""

    @abstractmethod
    def announce(self, does: str, expect: str) -> None:
        """Describe the next action and its expected result. Commands are in backquotes."""

    @abstractmethod
    def note(self, text: str) -> None:
        """Show a line of text."""

    @abstractmethod
    def check_result(self, passed: bool, text: str) -> None:
        """Show the result of a check."""

    @abstractmethod
    def fact(self, fact: RecordedFact, cluster: ClusterDefinition) -> None:
        """Show a fact recorded by a node of `cluster`."""

    @abstractmethod
    def action(self, text: str) -> None:
        """Show an action that was just applied to the lab."""

    @abstractmethod
    def downtime(self, parts: Mapping[str, float], explained: Mapping[str, str]) -> None:
        """Show the seconds of each phase of a failover. `explained` maps each phase to a short description."""

    @abstractmethod
    def journal(self, lines: Iterable[str]) -> None:
        """Show rows of the array's journal."""

    def details(self) -> AbstractContextManager[None]:
        """Mark what a block reports as details, which a narrator may omit. Failed checks are always shown."""
        return nullcontext()

    def check(self, passed: bool, success: str, failure: str) -> None:
        """Report a check with the message `success` or `failure`, and record it if it failed."""
        if not passed:
            self.failures.append(failure)
        self.check_result(passed, success if passed else failure)

    def now_us(self) -> int:
        """Return the time on the monotonic clock that recorded facts use."""
        return time.monotonic_ns() // 1000

    def reset_clock(self) -> int:
        """Measure the times of later facts from now, and return the current time in microseconds."""
        self._zero_us = self.now_us()
        return self._zero_us

    def elapsed_s(self, at_us: int | None = None) -> float:
        """Return the seconds from the last `reset_clock` to `at_us` (default: now)."""
        return ((self.now_us() if at_us is None else at_us) - self._zero_us) / 1_000_000

    async def follow(self, *levels: Observer) -> None:
        """Show new facts from all nodes of the given clusters until cancelled. Reconnect to nodes that restart."""
        pending: list[tuple[RecordedFact, ClusterDefinition]] = []
        arrived = asyncio.Event()

        async def listen(observer: Observer, node: NodeId, address: Address) -> None:
            while True:
                async for fact in observer.facts(node, address, follow=True):
                    if fact.kind in FAILOVER_FACTS and fact.monotonic_us >= self._zero_us:
                        pending.append((fact, observer.driver.definition))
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
                now, pending[:] = sorted(pending, key=lambda t: (t[0].monotonic_us, t[1].name, t[0].node)), []
                for fact, cluster in now:
                    identity = (cluster.node_name(fact.node), fact.sequence, fact.monotonic_us)
                    if identity not in seen and fact.monotonic_us >= self._zero_us:
                        seen.add(identity)
                        self.fact(fact, cluster)
