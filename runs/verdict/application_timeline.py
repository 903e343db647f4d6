"""Folds the records of a user's client: the writes, what the reads have shown, the gaps and the leaders.

The application is a set to which each write adds a unique value, as in Jepsen's `checker/set`.
"""

import math
from collections.abc import Collection
from dataclasses import dataclass
from itertools import pairwise
from typing import Final, TypeAlias

from . import records as rec
from .gaps import Gap

APPLICATION: Final = "the application"
MIN_GAP_S: Final = 2.0
"""A longer time without an acknowledged write is a gap in the service."""

ApplicationRecord: TypeAlias = (
    rec.ApplicationWriting | rec.ApplicationWrite | rec.ApplicationRead | rec.RemainingMembersRead | rec.LeadersObserved
)


@dataclass(frozen=True, slots=True)
class ReadFinding:
    """What a read shows.

    Attributes:
        lost: The acknowledged values that the serving leader lacks or, if that is unknown, that a complete read lacks.
        lacking: For each endpoint, how many values it lacks that another one has.
        invented: The values that were never sent.
        is_complete: Whether enough endpoints have answered.
    """

    read: rec.ApplicationRead
    lost: tuple[int, ...]
    lacking: dict[str, int]
    invented: tuple[int, ...]
    is_complete: bool

    @property
    def is_sound(self) -> bool:
        return self.is_complete and not (self.lost or self.lacking or self.invented)


@dataclass(frozen=True, slots=True)
class RemainingFinding:
    """What a read shows while some members are absent.

    Attributes:
        missing: The values that were acknowledged before, and that the remaining members do not show.
        leader: The remaining member that leads and lacks those values, which makes them lost. Otherwise "".
    """

    read: rec.RemainingMembersRead
    missing: tuple[int, ...]
    leader: str = ""

    @property
    def lost(self) -> tuple[int, ...]:
        return self.missing if self.leader else ()


class ApplicationTimeline:
    """What has happened to the application.

    Attributes:
        findings: One entry for each read after a fault.
        remaining_findings: One entry for each read during a fault.
        open_gap: The last of `gaps`, if the writes stopped during it, and none has been acknowledged since.
    """

    def __init__(self, began: rec.ApplicationBegan) -> None:
        self.began = began
        self.writes: dict[int, rec.ApplicationWrite] = {}
        self.acknowledged: set[int] = set()
        self.has_given_up = False
        self.last_error = ""
        self.findings: list[ReadFinding] = []
        self.remaining_findings: list[RemainingFinding] = []
        self.leaders: list[rec.LeadersObserved] = []
        self.gaps: list[Gap] = []
        self.open_gap: Gap | None = None
        self._switches: list[rec.ApplicationWriting] = []
        self._last_sent_s = -math.inf  # of an acknowledged write
        self._served_s: float | None = None  # while writing, the time of the last acknowledgement or of the start

    def feed(self, record: ApplicationRecord) -> None:
        """Process the next record."""
        match record:
            case rec.ApplicationWriting():
                self._switches.append(record)
                self.open_gap = self._end_gap(record.at_s) or self.open_gap
                self._served_s = record.at_s if record.is_on else None
                self.has_given_up |= record.gave_up
            case rec.ApplicationWrite():
                self._write(record)
            case rec.ApplicationRead():
                self.findings.append(self.examine(record))
            case rec.RemainingMembersRead():
                self.remaining_findings.append(self.examine_remaining(record))
            case rec.LeadersObserved():
                self.leaders.append(record)

    def _write(self, write: rec.ApplicationWrite) -> None:
        self.writes[write.value] = write
        if write.error:
            self.last_error = f"{write.endpoint}: {write.error}"
            return
        self.acknowledged.add(write.value)
        self._last_sent_s = max(self._last_sent_s, write.sent_s)
        self._end_gap(write.at_s)
        self.open_gap = None
        if self._served_s is not None:
            self._served_s = write.at_s

    def _end_gap(self, at_s: float) -> Gap | None:
        """Record and return the gap that has lasted until this time, if there is one."""
        if self._served_s is None or at_s - self._served_s <= MIN_GAP_S:
            return None
        gap = Gap(self._served_s, at_s)
        self.gaps.append(gap)
        return gap

    def examine(self, read: rec.ApplicationRead) -> ReadFinding:
        """Compare a read with the writes so far."""
        stored = {endpoint: set(values) for endpoint, values in read.values.items()}
        anywhere = set[int]().union(*stored.values())
        is_complete = self._has_enough_readers(stored.keys())
        leader = self._serving_leader()
        lost: set[int] = set()
        if leader in stored:  # a deposed leader may still show values that the cluster has given up, or never return
            lost = self.acknowledged - stored[leader]
        elif is_complete and stored:
            lost = self.acknowledged - anywhere
        return ReadFinding(
            read,
            lost=tuple(sorted(lost)),
            lacking={endpoint: len(anywhere - values) for endpoint, values in stored.items() if values != anywhere},
            invented=tuple(sorted(anywhere - self.writes.keys())),
            is_complete=is_complete,
        )

    def examine_remaining(self, read: rec.RemainingMembersRead) -> RemainingFinding:
        """Compare a read during a fault with the writes before that fault."""
        if not read.values:
            return RemainingFinding(read, missing=())
        earlier = {value for value in self.acknowledged if self.writes[value].at_s <= read.before_s}
        anywhere = set[int]().union(*read.values.values())
        leaders = self.leaders_at(math.inf).difference(read.absent)
        leader = leaders.pop() if len(leaders) == 1 else ""
        if leader in read.values:
            return RemainingFinding(read, tuple(sorted(earlier.difference(read.values[leader]))), leader)
        is_behind_address = read.values.keys().isdisjoint(self.began.members)
        return RemainingFinding(read, tuple(sorted(earlier - anywhere)), leader if is_behind_address else "")

    def endpoints_serving_since(self, since_s: float) -> set[str]:
        """Return the endpoints that have acknowledged a write which was sent after this time."""
        return {write.endpoint for write in self.writes.values() if write.sent_s > since_s and not write.error}

    def served_periods(self, endpoint: str) -> list[Gap]:
        """Return the periods between two acknowledged writes of an endpoint, with no error or gap between them."""
        writes = [write for write in self.writes.values() if write.endpoint == endpoint]
        periods = []
        for earlier, later in pairwise(sorted(writes, key=lambda write: write.at_s)):
            if not (earlier.error or later.error) and later.at_s - earlier.at_s <= MIN_GAP_S:
                periods.append(Gap(earlier.at_s, later.at_s))
        return periods

    def _serving_leader(self) -> str:
        """Return the member that has last begun to lead, if it still leads, or else ""."""
        newest = self.successive_leaders[-1:]
        return newest[0] if newest and newest[0] in self.leaders_at(math.inf) else ""

    def _has_enough_readers(self, answered: Collection[str]) -> bool:
        readers = self.began.readers
        if len(readers) == 1:  # perhaps only the leader answers, and that changes
            return bool(answered)
        return all(reader in answered for reader in readers)

    def is_served_since(self, since_s: float) -> bool:
        """Return True if a write that was sent after this time has been acknowledged."""
        return self._last_sent_s > since_s

    def was_stopped_at(self, at_s: float) -> bool:
        """Return True if the writes had been stopped at this time, as they are for a read."""
        earlier = [switch for switch in self._switches if switch.at_s <= at_s]
        return bool(earlier) and not earlier[-1].is_on

    def leaders_at(self, at_s: float) -> set[str]:
        """Return the members that led at this time or, if none did, the last that have led."""
        earlier = [seen.leaders for seen in self.leaders if seen.at_s <= at_s and seen.leaders]
        return set(earlier[-1] if earlier else ())

    def has_new_leader(self, period: Gap) -> bool:
        """Return True if a member has begun to lead in this period, other than those that led before it."""
        before = self.leaders_at(period.begin_s)
        return any(set(seen.leaders) - before for seen in self.leaders if period.begin_s < seen.at_s <= period.end_s)

    def is_served_within(self, period: Gap, without: Collection[str] = ()) -> bool:
        """Return True if a write was sent and acknowledged within a period, through no endpoint in `without`."""
        for value in self.acknowledged:
            write = self.writes[value]
            if write.endpoint not in without and period.begin_s < write.sent_s and write.at_s <= period.end_s:
                return True
        return False

    @property
    def losses(self) -> list[tuple[float, tuple[int, ...]]]:
        """The time and the lost values of each read that has shown any. The reads during a fault come last."""
        found = [(finding.read.at_s, finding.lost) for finding in self.findings]
        found += [(finding.read.at_s, finding.lost) for finding in self.remaining_findings]
        return [(read_s, lost) for read_s, lost in found if lost]

    @property
    def lost(self) -> set[int]:
        """The acknowledged values that some read has shown to be lost."""
        return set[int]().union(*(lost for _, lost in self.losses))

    @property
    def successive_leaders(self) -> list[str]:
        """The members in the order in which they have led alone, or have begun to lead beside another."""
        order: list[str] = []
        before: tuple[str, ...] = ()
        for seen in self.leaders:
            newcomers = [leader for leader in seen.leaders if leader not in before]
            for leader in seen.leaders if len(seen.leaders) == 1 else newcomers:
                if order[-1:] != [leader]:
                    order.append(leader)
            before = seen.leaders
        return order
