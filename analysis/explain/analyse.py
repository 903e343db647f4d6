"""Finds the incidents in a set of logs, their causes, and the background.

The analysis starts from effects, not from errors, because healthy clusters log errors too:

1. Set aside the messages that recur when nothing is wrong (`separate`).
2. Find the effects, such as a lost node, and independently the possible causes (`effects`, `find_in_cluster`).
3. Group the effects into incidents, and link each cause to the incident that it explains (`group`).
4. Rate the confidence in each cause, and find recoveries and repeats.

Invariant: every incident has an effect, and its excerpt has no event that belongs only to another incident. Events are
compared by id(), because two lines can have the same time and text.

Example: a DNS error occurs every hour. At 02:41, HV-3 is removed and its VMs fail over. That is one incident, and the
DNS error of 02:30 is background, not its cause.
"""

from collections import defaultdict
from collections.abc import Container, Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from functools import cached_property
from itertools import chain, count
from typing import Final

from model.values import replace

from . import problems
from .cause import MINOR, STAYED_DOWN, Cause, objects_of
from .certainty import assess, is_near
from .clusters import ClusterLogs, clusters
from .effects import MEMBERSHIP, NODE_LOSSES, Impact, effects
from .incidents import Incident, Repeats, group
from .logs.case import Case
from .logs.events import Kind, LogEvent
from .logs.records import UNDATED, common_zone, span
from .membership import RETURNS, returning
from .peers import find_in_cluster, with_missing_logs
from .precursors import with_precursors, with_witness
from .recurrence import RateChange, Separation, separate
from .schedule import MIN_OCCASIONS, schedule_of
from .windows import CAUSE_WINDOW, CONSEQUENCE_WINDOW, DAY, HOUR, RECOVERY_WINDOW, between, by_time

NEARBY: Final = timedelta(minutes=15)
"""A warning at most this long before an incident is listed with that incident."""


@dataclass(frozen=True, slots=True)
class Excerpt:
    """The part of the logs that concerns one incident. `also_seen` has the nearby faults that are not linked to it."""

    cases: Sequence[Case]
    causes: Sequence[Cause]
    also_seen: Sequence[Cause] = ()
    rate_changes: Sequence[RateChange] = ()


@dataclass
class LogReport:
    """The result for the logs of one cluster.

    Attributes:
        cluster: The complete logs.
        separation: The logs without their recurring messages, and those messages.
        incidents: The incidents in the chosen period, oldest first.
        unlinked: The faults and requests that had no visible effect, in time order.
        claimed: The id() of each event that belongs to an incident, even to one outside the period.
        chosen: The incident to explain, or None if there is none.
    """

    cluster: ClusterLogs
    separation: Separation
    incidents: Sequence[Incident]
    unlinked: Sequence[Cause]
    claimed: set[int]
    chosen: Incident | None = None

    @property
    def zone(self) -> timezone:
        """The zone in which the report gives all times."""
        return common_zone(case.log for case in self.cluster.cases)

    @property
    def clock(self) -> str:
        """A description of `zone`."""
        logs = [case.log for case in self.cluster.cases]
        return next((log for log in logs if log.is_local), logs[0]).clock

    @property
    def period(self) -> tuple[datetime, datetime] | None:
        """The first and the last time in the logs, within the chosen period. None if no line has a time."""
        logs = [case.log for case in self.cluster.cases]
        times: list[datetime] = []
        for log in logs:
            times += log.extent or ()
        extent = span(times)
        if extent is None:
            return None
        first, last = extent
        chosen = logs[0].period
        return max(first, chosen.since or first), min(last, chosen.until or last)

    @property
    def focus(self) -> Excerpt:
        """The excerpt of the chosen incident or, if there is none, the whole of the logs."""
        if self.chosen:
            return self.excerpt(self.chosen)
        causes = sorted(self.unlinked, key=lambda cause: (cause.name not in MINOR, cause.at), reverse=True)
        cases = [replace(case, events=self._unclaimed(case.events)) for case in self.separation.cases]
        return Excerpt(cases, causes)

    @property
    def history(self) -> Excerpt:
        """The chosen incident and those in the hour before it, which may have weakened the cluster."""
        if self.chosen is None:
            return self.focus
        earlier = [incident for incident in self.incidents if incident.at < self.chosen.at]
        recent = [incident for incident in earlier if incident.end >= self.chosen.start - HOUR]
        return self.excerpt(self.chosen, *recent)

    def excerpt(self, *incidents: Incident) -> Excerpt:
        """Return the events around some incidents, without those that belong to any other incident."""
        start = min(incident.at for incident in incidents)
        end = max(incident.end for incident in incidents)
        causes: list[Cause] = []
        for incident in incidents:
            causes += incident.causes
        for cause in causes:
            start = min(start, cause.at)
            end = max(end, cause.until)
        own = _event_ids(incidents)
        cases = []
        for case in self.separation.cases:
            events = self._unclaimed(between(case.events, start - NEARBY, end + CONSEQUENCE_WINDOW), own)
            unknown = case.unknown
            if len(self.incidents) > 1:
                unknown = tuple(between(unknown, start - NEARBY, end + CAUSE_WINDOW))
            cases.append(replace(case, events=events, unknown=unknown))
        also_seen = self._unlinked_in(cases, own, until=end + CAUSE_WINDOW)
        changes = between(self.separation.rate_changes, start, end)
        first_changes = {id(change.series): change for change in reversed(changes)}
        return Excerpt(cases, causes, also_seen, list(first_changes.values()))

    def _unlinked_in(self, cases: Iterable[Case], own: Container[int], until: datetime) -> list[Cause]:
        """Return the unlinked causes that have evidence in `cases`, other than the events in `own`."""
        found = {}
        for case in cases:
            for event in case.events:
                cause = self._unlinked_by_event.get(id(event))
                if cause and event.at <= until and id(event) not in own:
                    found[id(cause)] = cause
        return sorted(found.values(), key=by_time)

    def _unclaimed(self, events: Iterable[LogEvent], own: Container[int] = ()) -> tuple[LogEvent, ...]:
        return tuple(event for event in events if id(event) in own or id(event) not in self.claimed)

    @cached_property
    def _unlinked_by_event(self) -> dict[int, Cause]:
        causes = {}
        for cause in self.unlinked:
            for event in cause.evidence:
                causes[id(event)] = cause
        return causes

    @property
    def other(self) -> list[Cause]:
        """The unlinked faults and requests that are not listed with the chosen incident, newest first."""
        focus = self.focus
        shown = {*map(id, chain(focus.causes, focus.also_seen))}
        recurring: set[int] = set()
        for series in self.separation.background:
            recurring.update(map(id, series.lines))

        def is_listed_elsewhere(event: LogEvent) -> bool:
            return id(event) in self.claimed or id(event.line) in recurring

        others = [cause for cause in reversed(self.unlinked) if id(cause) not in shown]
        return [cause for cause in others if not all(map(is_listed_elsewhere, cause.evidence))]

    @property
    def is_explained(self) -> bool:
        """True if a failure was explained, or if a minor cause was found and it accounts for every error near it."""
        focus = self.focus
        if focus.causes and all(cause.name in MINOR for cause in focus.causes):
            return not _has_unexplained_error(focus)
        failures = [cause for cause in focus.causes if cause.name not in MINOR | {STAYED_DOWN}]
        return not all(cause.is_bare_failure for cause in failures or focus.causes)


def _has_unexplained_error(excerpt: Excerpt) -> bool:
    """Return True if an error is neither evidence for a cause nor a side effect of a node's stop."""
    quoted: set[int] = set()
    for cause in chain(excerpt.causes, excerpt.also_seen):
        quoted.update(id(event.line) for event in cause.evidence)
    stops = [cause for cause in excerpt.causes if cause.lost]
    for case in excerpt.cases:
        if any(map(problems.is_error, case.unknown)):
            return True
        for event in case.events:
            if id(event.line) in quoted or not problems.is_error(event.line):
                continue
            if not any(is_near(event.line, stop) for stop in stops):
                return True
    return False


def _event_ids(incidents: Iterable[Incident]) -> set[int]:
    """Return the id() of each event that belongs to one of the incidents."""
    events = []
    for incident in incidents:
        events += [effect.event for effect in incident.effects]
        for cause in incident.causes:
            events += cause.evidence
            events += cause.covers
    return set(map(id, events))


def analyse(cases: Iterable[Case]) -> list[LogReport]:
    """Explain a set of logs.

    Args:
        cases: One parsed log for each node. They may come from several clusters.

    Returns:
        One report for each cluster, those with a finding first. Incidents are numbered from 1 across all reports, and
        each report has chosen its latest serious incident.
    """
    reports = sorted(map(_report, clusters(cases)), key=lambda report: not (report.incidents or report.unlinked))
    numbers = count(1)
    for report in reports:
        for incident in report.incidents:
            incident.number = next(numbers)
        _mark_repeats(report)
        report.chosen = _latest_serious(report.incidents)
    return reports


def _report(cluster: ClusterLogs) -> LogReport:
    separation = separate(cluster.cases)
    cases = separation.cases
    found = sorted(chain.from_iterable(map(effects, cases)), key=by_time)
    causes = []
    for cause in with_precursors(find_in_cluster(cases), cases):
        completed = with_witness(cause, cluster.cases)
        causes.append(with_missing_logs(completed, cases))
    incidents, unlinked = group(found, causes)
    _mark_recoveries(incidents, cases)
    for incident in incidents:
        incident.causes = [assess(cause, incident, found, cases, cluster) for cause in incident.causes]
    unlinked = [assess(cause, None, found, cases, cluster) for cause in sorted(unlinked, key=by_time)]
    claimed = _event_ids(incidents)

    def is_in_period(start: datetime, end: datetime) -> bool:
        return not cases[0].log.period.is_chosen or _is_undated(start) or cases[0].log.period.overlaps(start, end)

    in_period = []
    for incident in incidents:
        last = max(incident.end, *_occasions(incident, separation))
        if is_in_period(incident.start, last):
            in_period.append(incident)
    unlinked = [cause for cause in unlinked if is_in_period(cause.at, cause.until)]
    return LogReport(cluster, separation, in_period, unlinked, claimed)


def _is_undated(at: datetime) -> bool:
    return f"{at:%Y/%m/%d}" == UNDATED


def _occasions(incident: Incident, separation: Separation) -> Sequence[datetime]:
    """Return the times at which an incident occurred: several if its principal effect is a chronic failure."""
    if incident.principal.impact in MEMBERSHIP:
        return [incident.start]
    return separation.chronic.get(id(incident.principal.event.line), [incident.start])


def _mark_recoveries(incidents: Sequence[Incident], cases: Sequence[Case]) -> None:
    """Set the time of recovery where the logs show that everything came back before it failed again."""
    returns = _returns_by_name(cases)
    if not returns:
        return
    next_failure: dict[str, datetime] = {}
    for incident in reversed(incidents):  # newest first, so that each object's next failure is known
        down: set[str] = set()
        for impact, names in incident.affected.items():
            if impact not in _MOVES:
                down.update(names)
        last_failure = {effect.subject: effect.at for effect in incident.effects if effect.subject in down}
        back_at = []
        for name, failed_at in last_failure.items():
            deadline = next_failure.get(name, failed_at + DAY)
            if events := between(returns.get(name, ()), failed_at, deadline):
                back_at.append(events[0].at)
        if back_at and len(back_at) == len(last_failure):
            incident.recovered = max(back_at)
        for name in down:
            next_failure[name] = incident.at


def _returns_by_name(cases: Sequence[Case]) -> dict[str, list[LogEvent]]:
    """Return the events in which each node, role or volume came back, in time order."""
    returns = defaultdict[str, list[LogEvent]](list)
    for case in cases:
        for event in case.of(*RETURNS):
            if event.kind is Kind.SERVICE_STARTED:
                continue  # the node has not joined yet
            for node in returning(case, event):
                returns[node].append(event)
        for event in case.of(Kind.ONLINE, Kind.NOTE):
            is_return = event.kind is Kind.ONLINE or event.about["volume"]
            if is_return and (names := objects_of(event)):
                returns[names[0]].append(event)
    for events in returns.values():
        events.sort(key=by_time)
    return returns


_MOVES: Final = frozenset({Impact.FAILED_OVER, Impact.MOVED, Impact.MOVE_FAILED})
"""The impacts after which a role is running."""


def _mark_repeats(report: LogReport) -> None:
    """Give the incidents that have the same principal effect and cause their count and pattern."""
    alike = defaultdict[object, list[Incident]](list)
    for incident in report.incidents:
        impact, names = next(iter(incident.affected.items()))
        cause = incident.causes[0].name if incident.causes else None
        alike[impact, frozenset(names), cause].append(incident)
    for same in alike.values():
        times: list[datetime] = []
        for incident in same:
            times += _occasions(incident, report.separation)
        times.sort()
        if len(times) > 1:
            numbers = tuple(incident.number for incident in same)
            repeats = Repeats(numbers, len(times), times[-1], schedule_of(times, report.zone))
            for incident in same:
                incident.repeats = repeats


def _latest_serious(incidents: Sequence[Incident]) -> Incident | None:
    """Choose the latest serious incident, or the latest one if none is serious.

    A role that keeps failing gives way to a new failure in the day before it. In the half hour after an incident, a
    later one is taken for its aftermath if it lost no node and the earlier one did, or if it alone has no known cause.
    """
    serious = [incident for incident in incidents if incident.is_serious] or incidents
    if not serious:
        return None
    recent = [incident for incident in reversed(serious) if serious[-1].at - incident.end <= DAY]
    recent = [incident for incident in recent if not _is_routine(incident)] or recent
    candidates = [incident for incident in recent if recent[0].at - incident.end <= RECOVERY_WINDOW]
    return max(candidates, key=_weight)


def _weight(incident: Incident) -> tuple[bool, bool]:
    return incident.principal.impact in NODE_LOSSES, any(not cause.is_bare_failure for cause in incident.causes)


def _is_routine(incident: Incident) -> bool:
    is_frequent = incident.repeats is not None and incident.repeats.count >= MIN_OCCASIONS
    return is_frequent and incident.principal.impact not in MEMBERSHIP | {Impact.VOLUME_LOST, Impact.STORAGE_LOST}
