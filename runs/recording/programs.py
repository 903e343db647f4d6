"""Follows the user's own programs in roles, which the cluster reports as Online as soon as they have started.

A program that exits after a few seconds, again and again, is Online at almost every poll. So a start counts only once
the program has passed a health check some time later.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from model.cluster.vocabulary import US_PER_S, ResourceState
from model.formats.counts import count
from model.status.view import RunView
from runs.verdict.records import FactLogged, HistoryRecord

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
        longest_life_s: The longest time for which it was online before a failure.
    """

    group: str
    name: str
    started_s: float
    failed_s: float = -math.inf
    fencing_token: int = 0
    failures: int = 0
    longest_life_s: float = 0.0

    def __str__(self) -> str:
        return f"{self.name!r} of {self.group}"

    def feed(self, state: str, fencing_token: int, at_s: float) -> None:
        """Process a change of its state."""
        if fencing_token < self.fencing_token:  # a thawed host reports an instance that another has replaced
            return
        self.fencing_token = fencing_token
        if state == ResourceState.ONLINE.name:
            self.started_s = at_s
        elif state == ResourceState.FAILED.name:
            if self.failed_s < self.started_s:  # otherwise it has failed to start
                self.longest_life_s = max(self.longest_life_s, at_s - self.started_s)
            self.failures += 1
            self.failed_s = at_s

    def is_failing(self, since_s: float) -> bool:
        """Return True if it has failed after this time, or has not been online since its last failure."""
        return self.failed_s >= min(since_s, self.started_s)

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
    """The records of all resources, from the facts of their hosts.

    `client_of` takes a cluster's number and a group's present name. A record stays with the client through a rename.
    """

    def __init__(self, began_s: float, client_of: Callable[[int, str], str]) -> None:
        self._began_s = began_s
        self._client_of = client_of
        self._records: dict[tuple[int, str, str], ProgramRecord] = {}

    def of(self, cluster: int, group: str, resource: str) -> ProgramRecord:
        """Return the record of a resource in the cluster with this number."""
        client = self._client_of(cluster, group)
        return self._records.setdefault((cluster, client, resource), ProgramRecord(client, resource, self._began_s))

    def feed(self, record: HistoryRecord) -> None:
        """Process the next record of the history."""
        if not isinstance(record, FactLogged) or record.fact.kind != "RESOURCE_CHANGED":
            return
        about = record.fact.about
        program = self.of(record.cluster, about.get("group", ""), about.get("resource", ""))
        program.feed(about.get("state", ""), int(about.get("fencing_token", 0)), record.at_s)
