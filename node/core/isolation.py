"""Compute resiliency on an isolated node: for how long its VMs go on unmonitored when quorum is lost.

Turns each VM off when its time is over, and decides nothing else. Reservations see to it, as always, that nobody else
writes to the disks of this node, and that it writes to nobody else's. What the leader does about an isolated node is in
`leader/resiliency.py`.
"""

from __future__ import annotations

from collections.abc import Callable

from model.cluster.properties import Properties, resiliency_us
from model.cluster.vocabulary import Generation, Instant

from .database.database import Database
from .interface.outbox import Outbox
from .migration.offline import POWER_OFF
from .owner.groups import Groups, Phase, Run
from .quorum.lease import Quorum


class Isolation:
    """Since when this node is on its own."""

    __slots__ = ("_database", "_groups", "_out", "_properties", "_quorum", "_stopped", "since")

    def __init__(
        self, properties: Properties, quorum: Quorum, groups: Groups, database: Callable[[], Database], out: Outbox
    ) -> None:
        self._properties = properties
        self._quorum = quorum
        self._groups = groups
        self._database = database
        self._out = out
        self._stopped: set[tuple[str, Generation]] = set()
        self.since: Instant | None = None
        """When quorum was lost; None while it is not."""

    def look(self) -> None:
        """Quorum is not lost at this moment: isolation is over once there is evidence of quorum that is newer than its
        beginning.
        """
        if self.since is not None and self._quorum.evidence > self.since:
            self.since = None
            self._groups.isolated = False
            self._stopped &= {(run.group, run.generation) for run in self._groups.runs.values()}

    def _left_us(self, now: Instant, since: Instant, run: Run) -> int:
        group = self._database().groups.get(run.group)
        own_ms = group.definition.resiliency_period_ms if group is not None else None
        return resiliency_us(self._properties, own_ms) - (now - since)

    def longest_us(self, now: Instant) -> int:
        """For how long a VM that runs may still go on here without quorum; 0 or less when none may."""
        since = self.since if self.since is not None else now
        runs = [run for run in self._groups.runs.values() if run.phase not in (Phase.WAITING, Phase.ARBITRATING)]
        return max((self._left_us(now, since, run) for run in runs), default=0)

    def endures(self, now: Instant) -> bool:
        """Quorum is lost: whether the service goes on all the same, with the VMs that have time left."""
        if self.longest_us(now) <= 0:
            return False
        if self.since is None:
            self.since = now
            self._groups.isolated = True
        roles = False
        for run in tuple(self._groups.runs.values()):
            life = (run.group, run.generation)
            over = self._left_us(now, self.since, run) <= 0
            if over and life not in self._stopped and run.phase not in (Phase.WAITING, Phase.ARBITRATING):
                self._stopped.add(life)
                roles = roles or run.has_resources
                self._groups.work.stop(now, run, POWER_OFF, "its node is isolated and its resiliency period is over")
        if roles:
            self._groups.work.end_monitor("quorum was lost, and nobody waits for resources to end")
        return True
