"""Follows the user's own programs in roles, which the cluster reports as Online as soon as they have started.

A program that exits after a few seconds, again and again, is Online at almost every poll. So a start counts only once
the program has passed a health check some time later.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Final

from model.cluster.vocabulary import US_PER_S, ResourceState
from model.formats.counts import count
from model.status.view import RunView
from runs.verdict.history import RunHistory
from runs.verdict.records import CollisionSuspected, FactLogged, ProgramRestarted
from runs.verdict.timeline import RunTimeline

from .cluster import RecordedCluster

MIN_TRIAL_S: Final = 10.0
MAX_TRIAL_S: Final = 120.0
MAX_WAIT_S: Final = 900.0
"""How long to wait for that check. It is more than the default DeadlockTimeout and IsAlivePollInterval together."""


@dataclass(slots=True, eq=False)
class ProgramRecord:
    """What one resource has done since the run began.

    Attributes:
        started_s: When it last came online, or else when the run began.
        failed_s: When it last failed.
        down_s: When it first failed after it was last online.
        longest_life_s: The longest time for which it was online before a failure.
    """

    group: str
    name: str
    started_s: float
    failed_s: float = -math.inf
    down_s: float = -math.inf
    fencing_token: int = 0
    failures: int = 0
    longest_life_s: float = 0.0

    def __str__(self) -> str:
        return f"{self.name!r} of {self.group}"

    @property
    def is_down(self) -> bool:
        """Whether it has not been online since its last failure."""
        return self.failed_s >= self.started_s

    def fail(self, at_s: float) -> None:
        """Count a failure."""
        if not self.is_down:  # otherwise it has failed to start
            self.longest_life_s = max(self.longest_life_s, at_s - self.started_s)
            self.down_s = at_s
        self.failures += 1
        self.failed_s = at_s

    def is_failing(self, since_s: float) -> bool:
        """Return True if it has failed after this time, or has not been online since its last failure."""
        return self.is_down or self.failed_s >= since_s

    def has_lasted(self, run: RunView) -> bool:
        """Return True if it has passed a health check long enough after its start, or was taken offline."""
        if not run.checked_us:  # the role is between two starts
            return False
        checked_us = dict(run.checked_us).get(self.name)
        trial_s = min(max(MIN_TRIAL_S, 2 * self.longest_life_s), MAX_TRIAL_S)
        return checked_us is None or checked_us >= trial_s * US_PER_S

    def describe_failures(self) -> str:
        """Return a clause about its failures."""
        return f"the resource {self} had {count(self.failures, 'failure')} during the run"


class ProgramRecords:
    """The records of the roles' resources, from the facts of their hosts. Adds what they show to the history.

    A record stays with its group's client through a rename. `shares_machine` is that of the `Recorder`.
    """

    def __init__(self, history: RunHistory, timeline: RunTimeline, *, shares_machine: bool) -> None:
        self._history = history
        self._timeline = timeline
        self._shares_machine = shares_machine
        self._records: dict[tuple[str, str], ProgramRecord] = {}

    def of(self, client: str, resource: str) -> ProgramRecord:
        """Return the record of a resource in a client's group."""
        return self._records.setdefault((client, resource), ProgramRecord(client, resource, self._timeline.begin_s))

    def feed(self, cluster: RecordedCluster, logged: FactLogged) -> None:
        """Process a fact of the kind RESOURCE_CHANGED."""
        about = logged.fact.about
        group = cluster.clients.named(about.get("group", ""))
        if group is None:
            return
        resource = next((found for found in group.role.resources if found.name == about.get("resource")), None)
        if resource is None:
            return
        program = self.of(group.client, resource.name)
        fencing_token = int(about.get("fencing_token", 0))
        if fencing_token < program.fencing_token:  # a thawed host reports an instance that another has replaced
            return
        program.fencing_token = fencing_token
        if about.get("state") == ResourceState.ONLINE.name:
            if resource.runs_program and program.is_down:
                self._record_restart(program, cluster.check_interval_s(resource), logged.at_s)
            program.started_s = logged.at_s
        elif about.get("state") == ResourceState.FAILED.name:
            program.fail(logged.at_s)
            if self._shares_machine and resource.can_collide:
                for host in self._timeline.clusters[cluster.number].frozen_owners(group.client):
                    self._history.add(CollisionSuspected(group.client, host, at_s=logged.at_s))

    def _record_restart(self, program: ProgramRecord, check_interval_s: float, at_s: float) -> None:
        checked_s = program.down_s - check_interval_s  # it may have failed just after this health check
        has_started_in_run = program.started_s > self._timeline.begin_s
        is_false_start = has_started_in_run and checked_s - program.started_s < MIN_TRIAL_S
        since_s = program.started_s if is_false_start else max(checked_s, program.started_s)
        self._history.add(ProgramRestarted(program.group, since_s, program.down_s, at_s=at_s))
