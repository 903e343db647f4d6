"""Follows the user's own programs in roles, which the cluster reports as Online as soon as they have started.

A program that exits after a few seconds, again and again, is Online at almost every poll. So a start counts only once
the program has passed a health check some time later.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from model.cluster.resources import MIN_TRIAL_S
from model.cluster.vocabulary import US_PER_S, ResourceState
from model.formats.counts import count
from model.status.view import RunView
from runs.verdict.gaps import Gap
from runs.verdict.history import RunHistory
from runs.verdict.records import ClusterObserved, CollisionSuspected, FactLogged, ProgramWasDown
from runs.verdict.timeline import RunTimeline

from .cluster import RecordedCluster

MAX_TRIAL_S: Final = 120.0
MAX_WAIT_S: Final = 900.0
"""How long to wait for that check. It is more than the default DeadlockTimeout and IsAlivePollInterval together."""
PORT_LINGERS_S: Final = 120.0
"""How long the closed connections of a server can keep its port: Linux has 60 s each for FIN-WAIT-2 and TIME-WAIT."""
LOCAL_OUTPUT: Final = "the lab's logs/HOST.log has the output of a role's program"


@dataclass(slots=True, eq=False)
class ProgramRecord:
    """What one resource has done since the run began.

    Attributes:
        started_s: When it last came online, or else when the run began.
        failed_s: When it last failed.
        left_s: When it stopped being Online, for any reason, or None while it is not known to be down.
        doubtful_since_s: From when on it may have been down before that.
        longest_life_s: The longest time for which it was online before a failure.
    """

    group: str
    name: str
    started_s: float
    failed_s: float = -math.inf
    left_s: float | None = None
    doubtful_since_s: float = math.inf
    fencing_token: int = 0
    failures: int = 0
    longest_life_s: float = 0.0

    def __str__(self) -> str:
        return f"{self.name!r} of {self.group}"

    @property
    def is_failed(self) -> bool:
        """Whether it has not been online since its last failure."""
        return self.failed_s >= self.started_s

    def leave(self, at_s: float, doubtful_since_s: float = math.inf) -> None:
        """Note that it is not Online, unless that is known."""
        if self.left_s is None:
            self.left_s = at_s
            self.doubtful_since_s = min(doubtful_since_s, at_s)

    def fail(self, at_s: float) -> None:
        """Count a failure."""
        if not self.is_failed:  # otherwise it has failed to start
            self.longest_life_s = max(self.longest_life_s, at_s - self.started_s)
        self.failures += 1
        self.failed_s = at_s

    def is_failing(self, since_s: float) -> bool:
        """Return True if it has failed after this time, or has not been online since its last failure."""
        return self.is_failed or self.failed_s >= since_s

    def was_stopped_since(self, since_s: float) -> bool:
        """Return True if it has left the state Online after this time, other than by a failure."""
        has_left = self.left_s is not None or self.started_s > since_s
        return has_left and self.failed_s < since_s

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

    A record stays with its group's client through a rename. `shares_machine` and `found_port_in_use` are those of the
    `Recorder`.
    """

    def __init__(
        self,
        history: RunHistory,
        timeline: RunTimeline,
        *,
        shares_machine: bool,
        found_port_in_use: Callable[[str], bool],
    ) -> None:
        self._history = history
        self._timeline = timeline
        self._shares_machine = shares_machine
        self._found_port_in_use = found_port_in_use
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
        has_other_instance = 0 < program.fencing_token < fencing_token
        program.fencing_token = fencing_token
        state = ResourceState[about["state"]]
        if state is ResourceState.ONLINE:
            if resource.is_application:
                self._record_outage(program, logged.at_s)
            program.started_s = logged.at_s
        elif state is ResourceState.FAILED:
            checked_s = logged.at_s - cluster.check_interval_s(resource)
            program.leave(logged.at_s, self._last_sign_of_life_s(program, checked_s))
            program.fail(logged.at_s)
            if resource.can_collide:
                for host in self.colliding_hosts(group.client, logged.node, logged.at_s):
                    self._history.add(CollisionSuspected(group.client, host, at_s=logged.at_s))
        elif state is not ResourceState.ONLINE_PENDING or has_other_instance:  # a lost host logs nothing
            program.leave(logged.at_s)

    def colliding_hosts(self, client: str, host: str, at_s: float) -> list[str]:
        """Return the earlier hosts of a role whose instances may keep a port or lock from the one on `host`."""
        cluster = self._timeline.cluster_of(client)
        if not self._shares_machine or cluster is None:
            return []
        if frozen := cluster.frozen_owners(client):
            return frozen
        # A server without SO_REUSEADDR cannot bind a port on which its last instance has just closed connections.
        recent = cluster.conditions_during(client, Gap(at_s - PORT_LINGERS_S, at_s))
        earlier = [condition.host for condition in recent if condition.host not in ("", host)]
        if earlier and self._found_port_in_use(host):
            return earlier[-1:]
        return []

    def observe(self, cluster: RecordedCluster, seen: ClusterObserved) -> None:
        """Note in which instance of its role each resource is first seen, so that a failover is no first start."""
        for group in cluster.clients.groups.values():
            for resource in group.role.resources if group.client in seen.groups else ():
                program = self.of(group.client, resource.name)
                program.fencing_token = program.fencing_token or seen.groups[group.client].fencing_token

    def finish(self, cluster: RecordedCluster) -> None:
        """Record the outages that have lasted until the end of the run."""
        for group in cluster.clients.groups.values():
            for resource in group.role.resources:
                if resource.is_application:
                    self._record_outage(self.of(group.client, resource.name), self._timeline.end_s)

    def _last_sign_of_life_s(self, program: ProgramRecord, checked_s: float) -> float:
        """Return when a program that has failed after its health check at `checked_s` was last known to work."""
        has_started_in_run = program.started_s > self._timeline.begin_s
        is_false_start = has_started_in_run and checked_s - program.started_s < MIN_TRIAL_S
        return program.started_s if is_false_start else max(checked_s, program.started_s)

    def _record_outage(self, program: ProgramRecord, end_s: float) -> None:
        left_s, program.left_s = program.left_s, None
        measured_from_s = self._timeline.started_s.get(program.group, self._timeline.begin_s)
        if left_s is not None and max(left_s, measured_from_s) < end_s:
            since_s = max(program.doubtful_since_s, measured_from_s)
            self._history.add(ProgramWasDown(program.group, since_s, max(left_s, since_s), at_s=end_s))
