"""The events of a running cluster, which are the same for everyone who follows it.

Facts arrive from each node on their own, and an observer learns of a killed process after the nodes have reacted. The
words of an event depend on the order, so facts are held back for SETTLE_US, and then read in the order of their times.
"""

import bisect
from collections import deque
from collections.abc import Iterable
from typing import Final

from model.cluster.definition import ClusterDefinition
from model.values import replace

from .brief import is_observed_fault
from .events import SAME_MOMENT_US, ClusterEvent, EventList
from .outages import Outages
from .recorded import CONNECTION, PROCESS, RecordedFact, in_time_order
from .service_changes import CheckResults

SETTLE_US: Final = 2_000_000
NOTICE_US: Final = 700_000
"""How much later than the nodes an observer can date a fault."""
KEPT_ITEMS: Final = 200
"""A busy container engine reports a fault only after its symptoms were read, so the latest items are kept."""


class SettledEvents:
    """Builds `listed` from facts and client checks that arrive out of order.

    A guest cluster's list omits the processes that its hosts report too, such as the array. Facts from before
    `incomplete_until_us` say nothing about service, because a group may have run on a node whose log is missing.
    """

    def __init__(self, definition: ClusterDefinition, *, is_nested: bool = False) -> None:
        self.listed = EventList(definition)
        self.incomplete_until_us = 0
        self._outages = Outages(definition)
        self._is_nested = is_nested
        self._pending: list[RecordedFact | CheckResults] = []
        self._last_read: deque[RecordedFact | CheckResults] = deque(maxlen=KEPT_ITEMS)

    def add(self, items: Iterable[RecordedFact | CheckResults]) -> None:
        self._pending += items

    def settle(self, now_us: int | None, definition: ClusterDefinition) -> list[ClusterEvent]:
        """Read what has settled by `now_us`, or all if it is None, and return the events that a log prints for it."""
        if definition is not self.listed.definition:
            self.listed.definition = definition
            self._outages.redefine(definition)
        pending = sorted(map(self._dated, self._pending), key=_order)
        count = len(pending) if now_us is None else _settled(pending, now_us)
        self._pending = pending[count:]
        self._last_read += pending[:count]
        events = []
        for item in pending[:count]:
            events += self.listed.add_checks(item) if isinstance(item, CheckResults) else self._read(item)
        return list(dict.fromkeys(events))

    def _read(self, fact: RecordedFact) -> list[ClusterEvent]:
        is_inferred = "inferred" in fact.about  # the process may be only slow or cut off, and still serve
        changes = () if is_inferred or fact.wall_us < self.incomplete_until_us else self._outages.apply(fact)
        is_logged_by_hosts = fact.kind in (PROCESS, CONNECTION) and (is_inferred or not fact.number("node"))
        return self.listed.add(fact, changes, listed=not (self._is_nested and is_logged_by_hosts))

    def _dated(self, item: RecordedFact | CheckResults) -> RecordedFact | CheckResults:
        """Give a fault the time of its first symptom if that is earlier, so that the cause precedes its effects."""
        if isinstance(item, CheckResults) or not is_observed_fault(item):
            return item
        at_us = item.wall_us
        earliest_us = item.monotonic_us - NOTICE_US  # an observed fact keeps its original time there
        for other in (*self._last_read, *self._pending):
            if isinstance(other, RecordedFact) and earliest_us <= other.wall_us < at_us and _is_symptom(other, item):
                at_us = other.wall_us
        return replace(item, wall_us=at_us)


def _settled(pending: list[RecordedFact | CheckResults], now_us: int) -> int:
    """Return how many items have settled. A burst is kept together, so that all reports of a change are one line."""
    count = bisect.bisect_right(pending, now_us - SETTLE_US, key=_time)
    if pending and now_us - pending[0].wall_us < 2 * SETTLE_US:
        while 0 < count < len(pending) and pending[count].wall_us - pending[count - 1].wall_us < SAME_MOMENT_US:
            count -= 1
    return count


def _is_symptom(fact: RecordedFact, fault: RecordedFact) -> bool:
    process, node = fault.about["process"], fault.number("node")
    match fact.kind:
        case "CONNECTION_LOST" | "NODE_UNREACHABLE" | "HEARTBEATS_MISSED" | "ROUTE_DOWN":
            is_its_host = fault.kind == PROCESS and fact.number("peer") == node
            is_its_adapter = fault.about.get("network") == f"heartbeat-{fact.about.get('route', '').lower()}"
            return is_its_host or is_its_adapter or process == f"bus-{fact.about.get('route')}"
        case "PATH_DOWN":
            return process == "san" or (fact.node == node and fault.about.get("network") == "storage")
        case "LINK_DOWN":
            return fact.node == node and fault.about.get("network") == "clients"
        case _:
            return False


def _time(item: RecordedFact | CheckResults) -> int:
    return item.wall_us


def _order(item: RecordedFact | CheckResults) -> tuple[int, int, int]:
    return (item.wall_us, 0, item.sent_us) if isinstance(item, CheckResults) else in_time_order(item)
