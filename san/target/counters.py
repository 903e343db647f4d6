"""Counts what each session did on each LUN, in numbers that only rise.

The numbers of a LUN include those of sessions that have ended. Over iSCSI only one batch in `EVERY` of a session is
timed, and its duration counts for all commands since the last one that was timed: clocks are read less often, and the
histogram still has as many commands as were executed.
"""

from __future__ import annotations

from collections.abc import Container
from typing import Final

from model.cluster.vocabulary import BLOCK_BYTES, LunId
from model.storage.scsi import DeviceCommand, Read, Result, Status, Write

EVERY: Final = 16
BUCKETS: Final = 24
"""Bucket n has what took less than 2^n microseconds, and more than bucket n - 1; the last one everything longer."""


class Counters:
    """Commands of a session on a LUN, or of all sessions. `took` are the buckets of the histogram."""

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
        """All of them."""
        return self.reads + self.writes + self.others

    def add(self, other: Counters) -> None:
        """Count in what another one has."""
        for name in self.__slots__:
            if name != "took":
                setattr(self, name, getattr(self, name) + getattr(other, name))
        self.took = [mine + theirs for mine, theirs in zip(self.took, other.took, strict=True)]


class SessionCounters:
    """The counters of all sessions, by their numbers. `luns`: the LUNs that exist."""

    def __init__(self, luns: Container[LunId]) -> None:
        self._luns = luns
        self._now: dict[int, dict[LunId, Counters]] = {}
        self._past: dict[LunId, Counters] = {}

    def of(self, session: int, lun: LunId) -> Counters:
        """The tally of a session's commands on a LUN. That of a LUN that does not exist is not kept."""
        tally = self._now.get(session, {}).get(lun)
        if tally is None:
            tally = Counters()
            if lun in self._luns:
                self._now.setdefault(session, {})[lun] = tally
        return tally

    def count(self, session: int, lun: LunId, command: DeviceCommand, result: Result) -> None:
        """A command was executed."""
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
        """Each command of a session that was not timed yet took `us`, from its arrival until it was durable."""
        bucket = min(us.bit_length(), BUCKETS - 1)
        for tally in self._now.get(session, {}).values():
            new = tally.commands - tally.timed
            tally.took[bucket] += new
            tally.spent_us += new * us
            tally.timed += new

    def end(self, session: int) -> None:
        """A session is over: its numbers are added to those of its LUNs."""
        for lun, tally in self._now.pop(session, {}).items():
            self._past.setdefault(lun, Counters()).add(tally)

    def session(self, session: int) -> Counters:
        """Everything that a session did."""
        total = Counters()
        for tally in self._now.get(session, {}).values():
            total.add(tally)
        return total

    def luns(self) -> dict[LunId, Counters]:
        """Everything that was done on each LUN there is."""
        totals: dict[LunId, Counters] = {}
        for each in (self._past, *self._now.values()):
            for lun, tally in each.items():
                if lun in self._luns:
                    totals.setdefault(lun, Counters()).add(tally)
        return dict(sorted(totals.items()))
