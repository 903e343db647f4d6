"""Monotonic command counters per session and LUN.

A LUN's totals include sessions that have ended. Over iSCSI only one batch in `TIMING_INTERVAL` is timed, and its
duration is applied to all commands since the previous timed batch. This reduces clock reads, and the histogram still
counts every command.
"""

from collections.abc import Container
from typing import Final

from model.cluster.vocabulary import BLOCK_BYTES, LunId
from model.storage.scsi import DeviceCommand, Read, Result, Status, Write

TIMING_INTERVAL: Final = 16
BUCKETS: Final = 24
"""Bucket n counts durations from 2^(n-1) up to 2^n microseconds. The last bucket also counts all longer ones."""


class Counters:
    """Command counts for one session on one LUN, or a sum of such counts. `took` is the latency histogram."""

    __slots__ = (
        "conflicts", "others", "read_bytes", "reads", "refused", "spent_us", "timed", "took", "writes", "written_bytes",
    )  # fmt: skip

    def __init__(self) -> None:
        self.reads = 0
        self.writes = 0
        self.others = 0
        self.read_bytes = 0
        self.written_bytes = 0
        self.conflicts = 0
        self.refused = 0
        self.spent_us = 0
        self.timed = 0
        self.took = [0] * BUCKETS

    @property
    def commands(self) -> int:
        return self.reads + self.writes + self.others

    def add(self, other: Counters) -> None:
        for name in self.__slots__:
            if name != "took":
                setattr(self, name, getattr(self, name) + getattr(other, name))
        self.took = [mine + theirs for mine, theirs in zip(self.took, other.took, strict=True)]


class SessionCounters:
    """The counters of all sessions, by session number. `luns` is a live view of the existing LUNs."""

    def __init__(self, luns: Container[LunId]) -> None:
        self._luns = luns
        self._now: dict[int, dict[LunId, Counters]] = {}
        self._past: dict[LunId, Counters] = {}

    def of(self, session: int, lun: LunId) -> Counters:
        """Return a session's counters for a LUN. Counters for a nonexistent LUN are not stored."""
        tally = self._now.get(session, {}).get(lun)
        if tally is None:
            tally = Counters()
            if lun in self._luns:
                self._now.setdefault(session, {})[lun] = tally
        return tally

    def count(self, session: int, lun: LunId, command: DeviceCommand, result: Result) -> None:
        """Count an executed command."""
        tally = self.of(session, lun)
        good = result.status is Status.GOOD
        if type(command) is Read:
            tally.reads += 1
            tally.read_bytes += command.blocks * BLOCK_BYTES if good else 0
        elif type(command) is Write:
            tally.writes += 1
            tally.written_bytes += len(command.data) if good else 0
        else:
            tally.others += 1
        if result.status is Status.RESERVATION_CONFLICT:
            tally.conflicts += 1
        elif not good:
            tally.refused += 1

    def time(self, session: int, us: int) -> None:
        """Record a latency of `us` microseconds for each of the session's commands that has not been timed yet."""
        bucket = min(us.bit_length(), BUCKETS - 1)
        for tally in self._now.get(session, {}).values():
            new = tally.commands - tally.timed
            tally.took[bucket] += new
            tally.spent_us += new * us
            tally.timed += new

    def end(self, session: int) -> None:
        """Fold the counters of an ended session into its LUNs' totals."""
        for lun, tally in self._now.pop(session, {}).items():
            self._past.setdefault(lun, Counters()).add(tally)

    def session(self, session: int) -> Counters:
        """Return a session's totals over all LUNs."""
        total = Counters()
        for tally in self._now.get(session, {}).values():
            total.add(tally)
        return total

    def luns(self) -> dict[LunId, Counters]:
        """Return the totals of each existing LUN."""
        totals: dict[LunId, Counters] = {}
        for counts in (self._past, *self._now.values()):
            for lun, tally in counts.items():
                if lun in self._luns:
                    totals.setdefault(lun, Counters()).add(tally)
        return dict(sorted(totals.items()))
