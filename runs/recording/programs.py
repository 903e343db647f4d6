"""Follows the user's own programs in roles, which the cluster reports as Online as soon as they have started.

A program that exits after a few seconds, again and again, is Online at almost every poll. So a start counts only once
the program has kept running for some time.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from model.cluster.vocabulary import ResourceState
from model.formats.counts import count
from model.formats.wording import format_seconds
from runs.verdict.records import FactLogged, HistoryRecord

MIN_TRIAL_S: Final = 10.0
MAX_TRIAL_S: Final = 120.0


@dataclass(slots=True)
class ProgramRecord:
    """What one resource has done since the run began.

    Attributes:
        started_s: When it last came online, or else when the run began.
        has_started: It has come online during the run.
        longest_life_s: The longest time for which it was online before a failure.
    """

    name: str
    started_s: float
    has_started: bool = False
    failures: int = 0
    longest_life_s: float = 0.0
    last_life_s: float = 0.0

    def trial_end_s(self, check_interval_s: float) -> float:
        """Return until when it must keep running. `check_interval_s` is the time between its IsAlive checks."""
        if not self.has_started:
            return self.started_s
        trial_s = max(MIN_TRIAL_S + check_interval_s, 2 * self.longest_life_s)
        return self.started_s + min(trial_s, MAX_TRIAL_S)

    def describe_failures(self) -> str:
        """Return a clause about its failures, of which there must be one."""
        life = format_seconds(round(self.last_life_s))
        return f"the resource {self.name!r} had {count(self.failures, 'failure')}, the last {life} after its start"


class ProgramRecords:
    """The records of all resources, from the facts of their hosts."""

    def __init__(self, began_s: float) -> None:
        self._began_s = began_s
        self._records: dict[tuple[int, str, str], ProgramRecord] = {}

    def of(self, cluster: int, group: str, resource: str) -> ProgramRecord:
        """Return the record of a resource in the cluster with this number."""
        return self._records.setdefault((cluster, group, resource), ProgramRecord(resource, self._began_s))

    def feed(self, record: HistoryRecord) -> None:
        """Process the next record of the history."""
        if not isinstance(record, FactLogged) or record.fact.kind != "RESOURCE_CHANGED":
            return
        about = record.fact.about
        program = self.of(record.cluster, about.get("group", ""), about.get("resource", ""))
        if about.get("state") == ResourceState.ONLINE.name:
            program.started_s = max(program.started_s, record.at_s)  # a host's facts can be read late
            program.has_started = True
        elif about.get("state") == ResourceState.FAILED.name:
            program.failures += 1
            program.last_life_s = max(0.0, record.at_s - program.started_s)
            program.longest_life_s = max(program.longest_life_s, program.last_life_s)
