"""Compute resiliency on an isolated node: VMs keep running unmonitored for a while after quorum is lost.

Each VM is turned off when its resiliency period ends. Reservations protect the disks meanwhile. The leader's side is in
`leader/resiliency.py`. A VM on a shared volume is paused, because the volume needs membership.

Source: Microsoft's Failover Clustering blog, "Virtual Machine Compute Resiliency in Windows Server 2016".
"""

from collections.abc import Callable

from model.cluster.properties import resiliency_us
from model.cluster.vocabulary import FencingToken, Instant

from .database.database import Database
from .database.settings import Settings
from .migration.offline import POWER_OFF
from .owner.groups import Groups, Phase, Run
from .quorum.lease import QuorumLease

_NOT_STARTED = (Phase.WAITING, Phase.ARBITRATING, Phase.DISKS_ONLY)


class Isolation:
    """Tracks how long this node has been running without quorum."""

    def __init__(
        self, settings: Settings, quorum: QuorumLease, groups: Groups, database: Callable[[], Database]
    ) -> None:
        self._settings = settings
        self._quorum = quorum
        self._groups = groups
        self._database = database
        self._stopped: set[tuple[str, FencingToken]] = set()
        self._skipped_us = 0
        self.since: Instant | None = None
        """When quorum was lost, or None if the node is not isolated."""

    def update(self) -> None:
        """End the isolation if there is evidence that the node has had quorum since the isolation began."""
        if self.since is not None and self._quorum.evidence > self.since:
            self.since, self._skipped_us = None, 0
            self._groups.isolated = False
            self._quorum.record_held()
            self._stopped &= {(run.group, run.fencing_token) for run in self._groups.runs.values()}

    def _remaining_us(self, now: Instant, since: Instant, run: Run) -> int:
        group = self._database().groups.get(run.group)
        own_ms = group.definition.resiliency_period_ms if group is not None else None
        return resiliency_us(self._settings.now, own_ms) - (now - since) - self._skipped_us

    def next_end_us(self, now: Instant) -> int | None:
        """Return the time until the next VM is turned off, or None if the node is not isolated or has no VM."""
        since = self.since
        if since is None:
            return None
        return min((self._remaining_us(now, since, run) for run in self._groups.runs.values()), default=None)

    def skip(self, us: int) -> None:
        """Shorten the current isolation by `us`. A simulation uses this to skip a wait in an idle cluster."""
        if self.since is not None:
            self._skipped_us += us

    def longest_us(self, now: Instant) -> int:
        """Return how much longer any VM may run without quorum. The result is 0 or less if no VM has time left."""
        since = self.since if self.since is not None else now
        runs = [run for run in self._groups.runs.values() if run.phase not in _NOT_STARTED]
        return max((self._remaining_us(now, since, run) for run in runs), default=0)

    def keep_running(self, now: Instant) -> bool:
        """Enter or continue isolation and stop the VMs whose period has ended. Return False if no VM has time left."""
        if self.longest_us(now) <= 0:
            return False
        if self.since is None:
            self.since = now
            self._groups.isolated = True
        roles = False
        for run in tuple(self._groups.runs.values()):
            key = (run.group, run.fencing_token)
            over = self._remaining_us(now, self.since, run) <= 0
            if over and key not in self._stopped and run.phase not in _NOT_STARTED:
                self._stopped.add(key)
                roles = roles or run.has_resources
                self._groups.work.stop(now, run, POWER_OFF, "the node is isolated and the resiliency period has ended")
        if roles:
            self._groups.work.end_monitor("quorum was lost, so resources are terminated immediately")
        return True
