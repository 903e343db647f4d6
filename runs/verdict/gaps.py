"""Finds the gaps in service in a client's requests."""

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final

from .records import ClientKind, ClientStarted, ClientStopped, RequestEnded, RequestOutcome

NOTICE_S: Final = 2.0
"""How much later than a client the recorder may notice a fault."""
MIN_SERVICE_S: Final = 1.0


@dataclass(frozen=True, slots=True, order=True)
class Gap:
    """A period, usually one without successful replies, in seconds on the monotonic clock."""

    begin_s: float
    end_s: float

    @property
    def seconds(self) -> float:
        return self.end_s - self.begin_s

    def covered_s(self, periods: Iterable[Gap]) -> float:
        """Return how many of its seconds lie in at least one of the periods."""
        total_s = 0.0
        reached_s = self.begin_s
        for period in sorted(periods):
            begin_s = max(reached_s, period.begin_s)
            end_s = min(self.end_s, period.end_s)
            if end_s > begin_s:
                total_s += end_s - begin_s
                reached_s = end_s
        return total_s


def merge_gaps(gaps: Iterable[Gap]) -> list[Gap]:
    """Return gaps in order, with those merged that are less than MIN_SERVICE_S apart."""
    merged: list[Gap] = []
    for gap in sorted(gaps):
        if merged and gap.begin_s - merged[-1].end_s < MIN_SERVICE_S:
            merged[-1] = Gap(merged[-1].begin_s, max(merged[-1].end_s, gap.end_s))
        else:
            merged.append(gap)
    return merged


@dataclass(slots=True)
class ClientStats:
    """What one client has observed so far.

    Attributes:
        acknowledged: The number of its successes that were writes.
        gaps: The gaps that have ended.
        slow_replies: The gaps that consist of one slow request that succeeded.
        open_gap: The gap up to the latest request, if that did not succeed.
        first_s: When its first request succeeded. For a writer, its first write.
        last_s: When its latest request succeeded.
        last_write_s: When its latest acknowledged write was sent.
        error: Why the latest request failed, or "".
        sequence: The last position in the VM's journal that a reply has named.
        stall_s: How long a request that succeeds must take to count as a gap.
    """

    vm: str
    kind: ClientKind = ClientKind.WRITER
    interval_s: float = 0.0
    successes: int = 0
    failures: int = 0
    acknowledged: int = 0
    gaps: list[Gap] = field(default_factory=list)
    slow_replies: set[Gap] = field(default_factory=set)
    open_gap: Gap | None = None
    first_s: float | None = None
    last_s: float | None = None
    last_write_s: float | None = None
    error: str = ""
    sequence: int = 0
    stall_s: float = math.inf
    _served_s: float = 0.0  # the time of the last success, or of the start
    _served_sent_s: float = -math.inf  # the latest time at which a request was sent that has succeeded

    def feed(self, record: ClientStarted | ClientStopped | RequestEnded) -> None:
        """Process the client's next record. A pause in the client neither starts nor ends a gap."""
        match record:
            case ClientStarted():
                self.kind = record.kind
                self.interval_s = record.interval_s
                self.stall_s = record.stall_s or math.inf
                if self.open_gap is None:
                    self._served_s = record.at_s
            case ClientStopped():
                if self.open_gap is not None:
                    self.open_gap = Gap(self._served_s, record.at_s)
            case RequestEnded():
                self._request(record)

    def _request(self, request: RequestEnded) -> None:
        if request.outcome is RequestOutcome.ACKNOWLEDGED and request.sent_s < self._served_sent_s:
            self._extend_gap(request)
        has_failed = request.outcome in (RequestOutcome.FAILED, RequestOutcome.UNKNOWN)
        has_stalled = request.at_s - request.sent_s >= self.stall_s
        if has_failed or has_stalled or self.open_gap is not None:
            self.open_gap = Gap(self._served_s, request.at_s)
        if has_failed:
            self.failures += 1
            self.error = request.error
        elif request.outcome is RequestOutcome.ACKNOWLEDGED:
            self._success(request)

    def _extend_gap(self, overtaken: RequestEnded) -> None:
        """Let a gap last until its first request has its reply, as it does for a client that waits for each.

        Only a simulated client sends further requests meanwhile. They can overtake one that waits to be resent.
        """
        for index in reversed(range(len(self.gaps))):
            gap = self.gaps[index]
            if gap.end_s < overtaken.sent_s:
                return
            if gap.begin_s <= overtaken.sent_s <= gap.begin_s + self.interval_s:
                longer = Gap(gap.begin_s, overtaken.at_s)
                self.gaps[index:] = [longer]
                if gap in self.slow_replies:
                    self.slow_replies.add(longer)
                return

    def _success(self, request: RequestEnded) -> None:
        if self.open_gap is not None:
            self.gaps.append(self.open_gap)
            if not self.error:
                self.slow_replies.add(self.open_gap)
        self.open_gap = None
        self.error = ""
        self.successes += 1
        self.last_s = self._served_s = request.at_s
        self._served_sent_s = max(self._served_sent_s, request.sent_s)
        self.sequence = request.sequence or self.sequence
        if request.value:
            self.acknowledged += 1
            self.last_write_s = request.sent_s
        if self.first_s is None and (request.value or self.kind is not ClientKind.WRITER):
            self.first_s = request.at_s

    def is_served_since(self, since_s: float) -> bool:
        """Return True if the latest finished request has succeeded, and did so after this time."""
        return not self.error and self.last_s is not None and self.last_s > since_s

    @property
    def all_gaps(self) -> list[Gap]:
        """The gaps that have ended, followed by the one in progress."""
        return self.gaps if self.open_gap is None else [*self.gaps, self.open_gap]

    def joined_gaps(self, faults_s: Sequence[float] = ()) -> list[Gap]:
        """Return `all_gaps` as a user counts downtime: failures after less than MIN_SERVICE_S continue a gap.

        A thawed VM can reply a few times before it is stopped. A fault at one of `faults_s` begins a new gap.
        """
        return [gap for gap, _ in self.joined_gaps_with_parts(faults_s)]

    def joined_gaps_with_parts(self, faults_s: Sequence[float]) -> list[tuple[Gap, list[Gap]]]:
        """Return each of the `joined_gaps`, and those of `all_gaps` that it consists of."""
        series: list[list[Gap]] = []
        for gap in self.all_gaps:
            served = Gap(series[-1][-1].end_s if series else -math.inf, gap.begin_s)
            is_own_fault = (served.begin_s <= at_s <= gap.begin_s + NOTICE_S for at_s in faults_s)
            if served.seconds >= MIN_SERVICE_S or gap in self.slow_replies or any(is_own_fault):
                series.append([gap])
            else:
                series[-1].append(gap)
        return [(Gap(parts[0].begin_s, parts[-1].end_s), parts) for parts in series]

    @property
    def longest(self) -> Gap | None:
        """The longest gap, including one that is still in progress."""
        return max(self.joined_gaps(), key=lambda gap: gap.seconds, default=None)
