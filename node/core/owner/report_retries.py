"""Decides when an owner repeats the reports that the database does not reflect yet."""

from collections.abc import Callable, Iterable
from typing import Final

from model.cluster.vocabulary import NO_NODE, Instant, NodeId
from node.core.interface.backoff import Backoff
from node.core.interface.messages import Report

MIN_WAIT_INTERVALS: Final = 2
MAX_WAIT_INTERVALS: Final = 8


class ReportRetries:
    """The backoff of each pending report. It starts again with each leader, which may have seen none of them."""

    def __init__(self, interval_us: Callable[[], int]) -> None:
        self._interval_us = interval_us
        self._leadership = (NO_NODE, 0)
        self._backoffs: dict[Report, Backoff] = {}

    def sent(self, now: Instant, report: Report, *, leader: NodeId, term: int) -> None:
        """Record that a report was sent to this leader for the first time."""
        self._follow(leader, term)
        self._backoffs[report] = Backoff(
            now,
            min_wait_us=MIN_WAIT_INTERVALS * self._interval_us(),
            max_wait_us=MAX_WAIT_INTERVALS * self._interval_us(),
        )

    def take_due(self, now: Instant, pending: Iterable[Report], *, leader: NodeId, term: int) -> list[Report]:
        """Return the pending reports that must be sent now, and forget those that are no longer pending."""
        self._follow(leader, term)
        earlier = self._backoffs
        self._backoffs = {}
        due = []
        for report in pending:
            backoff = earlier.get(report)
            if backoff is None:
                self.sent(now, report, leader=leader, term=term)
                due.append(report)
                continue
            self._backoffs[report] = backoff
            if backoff.try_repeat(now):
                due.append(report)
        return due

    def _follow(self, leader: NodeId, term: int) -> None:
        if (leader, term) != self._leadership:
            self._leadership = (leader, term)
            self._backoffs.clear()
