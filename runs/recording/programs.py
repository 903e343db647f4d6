"""Follows the user's own programs in roles, which the cluster reports as Online as soon as they have started.

A program that exits after a few seconds, again and again, is Online at almost every poll. So a start counts only once
the program has passed a health check some time later.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from model.cluster.vocabulary import US_PER_S, ResourceState
from model.formats.counts import count
from model.formats.wording import format_seconds
from model.status.cluster_view import ClusterView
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
        longest_life_s: The longest time for which it was online before a failure.
    """

    group: str
    name: str
    started_s: float
    failures: int = 0
    longest_life_s: float = 0.0
    last_life_s: float = 0.0

    def has_lasted(self, cluster: ClusterView | None) -> bool:
        """Return True if it has passed a health check long enough after its start, or if it is Offline."""
        group = None if cluster is None else cluster.group(self.group)
        run = None if cluster is None or group is None else cluster.run(group)
        if run is None:
            return False
        checked_us = dict(run.checked_us).get(self.name)
        trial_s = min(max(MIN_TRIAL_S, 2 * self.longest_life_s), MAX_TRIAL_S)
        return checked_us is None or checked_us >= trial_s * US_PER_S

    def describe_failures(self) -> str:
        """Return a clause about its failures, of which there must be one."""
        life = format_seconds(round(self.last_life_s))
        failures = count(self.failures, "failure")
        return f"the resource {self.name!r} of {self.group} had {failures}, the last {life} after its start"


class ProgramRecords:
    """The records of all resources, from the facts of their hosts."""

    def __init__(self, began_s: float) -> None:
        self._began_s = began_s
        self._records: dict[tuple[int, str, str], ProgramRecord] = {}

    def of(self, cluster: int, group: str, resource: str) -> ProgramRecord:
        """Return the record of a resource in the cluster with this number."""
        return self._records.setdefault((cluster, group, resource), ProgramRecord(group, resource, self._began_s))

    def feed(self, record: HistoryRecord) -> None:
        """Process the next record of the history."""
        if not isinstance(record, FactLogged) or record.fact.kind != "RESOURCE_CHANGED":
            return
        about = record.fact.about
        program = self.of(record.cluster, about.get("group", ""), about.get("resource", ""))
        if about.get("state") == ResourceState.ONLINE.name:
            program.started_s = max(program.started_s, record.at_s)  # a host's facts can be read late
        elif about.get("state") == ResourceState.FAILED.name:
            program.failures += 1
            program.last_life_s = max(0.0, record.at_s - program.started_s)
            program.longest_life_s = max(program.longest_life_s, program.last_life_s)
