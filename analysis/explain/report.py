"""Formats a report for a terminal: the list of incidents, the chosen incident, and the background."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime
from itertools import chain, groupby
from textwrap import shorten
from typing import Final

from model.formats.counts import count
from model.formats.wording import join_names

from . import background, problems, timeline, wording
from .analyse import LogReport
from .cause import Basis, Cause, Confidence
from .incidents import Incident
from .logs.events import Kind, LogEvent
from .logs.records import UNDATED, UNTIMED
from .quorum import UNKNOWN, has_lost_quorum, quorum
from .timeline import TimelineStep, capital

MAX_INCIDENTS: Final = 6
MAX_OTHER_CAUSES: Final = 2
MAX_STEPS: Final = 14
MAX_STEPS_BELOW_LIST: Final = 8
MAX_BACKGROUND: Final = 3
MAX_PROBLEMS: Final = 2
MAX_PROBLEMS_WITHOUT_CAUSE: Final = 10
"""These limits keep the report on one screen. `--all` lifts them."""
MAX_EVIDENCE: Final = 12
"""The maximum number of evidence lines per cause. A node that is trying to join logs the same line every second."""
WIDTH: Final = 120
"""Rows of summaries are shortened to this width. Causes, advice and the timeline are never shortened."""
COLLAPSED: Final = frozenset({Kind.GROUP_MOVED, Kind.MOVE_REQUESTED, Kind.ONLINE, Kind.DISK_TAKEN})
"""Events that happen to all groups of a node at once. Long sequences of them are collapsed."""
MAX_UNCOLLAPSED: Final = 3


def text_lines(
    report: LogReport, *, evidence: bool = False, unknown: bool = False, full: bool = False
) -> Iterator[str]:
    """Yield the lines of the text report.

    Args:
        report: The result of `analyse`. Its `chosen` incident is explained.
        evidence: Quote the log lines that support each cause.
        unknown: List every warning and error that was not understood, not only a few near the incident.
        full: Do not shorten any list, and give every repeated incident its own row.
    """
    return _Writer(report, evidence=evidence, unknown=unknown, full=full).lines()


class _Writer:
    def __init__(self, report: LogReport, *, evidence: bool, unknown: bool, full: bool) -> None:
        self._report = report
        self._focus = report.focus
        self._is_explained = report.is_explained
        self._evidence = evidence
        self._unknown = unknown
        self._full = full
        self._file_of = wording.file_names(report)

    def lines(self) -> Iterator[str]:
        report = self._report
        yield self._heading()
        yield from (f"  {note}" for note in wording.notes(report))
        if len(report.incidents) > 1:
            yield from ("", *self._incident_list(), "")
        if report.chosen:
            yield from self._incident_heading(report.chosen)
        yield from self._causes()
        yield from self._quorum()
        yield from self._timeline()
        yield from self._problems()
        yield from self._background()
        yield from self._other()
        yield self._coverage()

    def _coverage(self) -> str:
        understood = 0
        total = 0
        lines = 0
        for case in self._report.cluster.cases:
            understood_here, total_here = problems.counts(case)
            understood += understood_here
            total += total_here
            lines += case.log.total
        text = f"Understood {understood} of {total} warnings and errors in {count(lines, 'line')}."
        if understood != total and not self._unknown:
            text += " Use --unknown to list the others."
        return text

    def _first[Item](self, items: Sequence[Item], limit: int) -> Sequence[Item]:
        return items if self._full else items[:limit]

    def _row(self, text: str) -> str:
        if self._full or len(text) <= WIDTH:
            return text
        indent = len(text) - len(text.lstrip())
        return " " * indent + shorten(text, WIDTH - indent, placeholder=" ...")

    def _time(self, at: datetime, clock: str = "%H:%M:%S") -> str:
        """Format a time in the report's zone. Leave out what the log does not have."""
        text = f"{at.astimezone(self._report.zone):%Y-%m-%d {clock}}"
        return "(no time)" if at == UNTIMED else text.removeprefix(UNDATED.replace("/", "-")).strip()

    def _until(self, start: datetime, end: datetime, clock: str = "%H:%M:%S") -> str:
        """Format the end of a period, without its date if that is the date of the start."""
        return self._time(end, clock).removeprefix(self._time(start, "")).strip()

    def _heading(self) -> str:
        cases = self._report.cluster.cases
        text = join_names((case.log.name for case in cases), limit=2)
        if len(cases) == 1:
            text += f": the log of {cases[0].here}"
        else:
            text += f": the logs of {len(cases)} nodes"
        versions = [case.log.version for case in cases if case.log.version]
        if versions:
            text += f", Windows Server {versions[0]}"
        if (period := self._report.period) is None:
            return text
        start, end = period
        text += f", {self._time(start, '%H:%M')}"
        if self._time(start, "%H:%M") != self._time(end, "%H:%M"):
            text += f" to {self._until(start, end, '%H:%M')}"
        return f"{text} {self._report.clock}"

    def _incident_list(self) -> Iterator[str]:
        """List the incidents, with one row for those that repeat. If there are many, prefer serious and recent ones."""
        incidents = self._report.incidents
        ranked = self._ranked_incidents()
        rows = self._first(ranked, MAX_INCIDENTS)
        hint = ", and --all to list each" if len(rows) < len(incidents) else ""
        yield f"{len(incidents)} incidents. Use --incident N to explain another{hint}."
        for incident in sorted(rows, key=lambda row: row.number):
            yield self._incident_row(incident)
        if hidden := ranked[len(rows) :]:
            serious = sum(incident.is_serious for incident in hidden)
            yield f"  ... and {len(hidden)} more rows, {serious} of them serious"

    def _ranked_incidents(self) -> list[Incident]:
        """Return an incident for each row: the chosen one, the newest, then the others, serious and recent first."""
        chosen = self._report.chosen
        rows: dict[int, Incident] = {}
        for incident in self._report.incidents:
            if incident.repeats and not self._full:
                rows[id(incident.repeats)] = incident
            else:
                rows[id(incident)] = incident
        if chosen and chosen.repeats and not self._full:
            rows[id(chosen.repeats)] = chosen
        newest = max(rows.values(), key=lambda row: row.number)
        first, *others = sorted(rows.values(), key=lambda row: (row is chosen, row.is_serious, row.last), reverse=True)
        others.sort(key=lambda row: row is not newest)
        return [first, *others]

    def _incident_row(self, incident: Incident) -> str:
        details = incident.causes[0].name if incident.causes else "no cause found"
        if not incident.is_serious:
            details += "; minor"
        if incident.repeats:
            details += f"; {incident.repeats.text}"
            if incident.last > incident.end:
                details += f", until {self._until(incident.start, incident.last, '%H:%M')}"
        mark = ">" if incident is self._report.chosen else " "
        width = len(str(self._report.incidents[-1].number))
        when = self._time(incident.start, "%H:%M")
        return f"{mark} {incident.number:>{width}}  {when}  {capital(incident.title)} ({details})"

    def _incident_heading(self, incident: Incident) -> Iterator[str]:
        when = "" if incident.start == UNTIMED else f", {self._time(incident.start)}"
        if self._time(incident.end) != self._time(incident.start):
            when += f" to {self._until(incident.start, incident.end)}"
        heading = f"Incident {incident.number}{when}: {capital(incident.title)}"
        if incident.recovered and when:
            heading += f"; back at {self._until(incident.start, incident.recovered)}"
        yield heading
        if repeats := incident.repeats:
            text = f"  Repeated: {repeats.text}, last at {self._time(repeats.last, '%H:%M')}"
            if len(repeats.numbers) > 1:
                numbers = join_names(map(str, reversed(repeats.numbers)))
                text += f" (incidents {numbers})"
                if repeats.schedule.is_regular:
                    text += ". Look for a job or policy with this schedule"
            yield f"{text}."

    def _causes(self) -> Iterator[str]:
        """Give the first cause in full. The others get two lines each, unless more was asked for."""
        for cause in self._focus.causes[:1]:
            yield f"  {wording.first_label(self._report)}: {capital(cause.text)}"
            yield from self._details(cause)
        others = [*self._focus.causes[1:], *self._focus.also_seen]
        distinct = [*{cause.text: cause for cause in others}.values()]
        for cause in self._first(distinct, MAX_OTHER_CAUSES):
            yield f"  Also seen: {capital(cause.text)}"
            if self._full or self._evidence:
                yield from self._details(cause)
            elif cause.at == UNTIMED:
                yield f"    Action: {cause.advice}"
            else:
                yield f"    When: {self._time(cause.at)}. Action: {cause.advice}"
        if not self._full and len(distinct) > MAX_OTHER_CAUSES:
            yield f"  ... and {len(distinct) - MAX_OTHER_CAUSES} more; use --all to see them."
        for change in self._first(self._focus.rate_changes, MAX_BACKGROUND):
            yield self._row(f"  Rate changed, {wording.rate_change(change)}")

    def _details(self, cause: Cause) -> Iterator[str]:
        if cause.at != UNTIMED:
            yield f"    When: {self._time(cause.when)}."
        yield f"    Confidence: {cause.confidence.value} ({cause.doubt or 'stated in the log'})."
        yield f"    Action: {cause.advice}"
        if cause.ask:
            yield f"    For more information, check {cause.ask}."
        quoted = cause.evidence[:MAX_EVIDENCE] if self._evidence else _stating(cause)
        for event in quoted:
            yield f"      {self._file_of[id(event)]}, line {event.line.number}: {problems.quote(event.line)}"

    def _quorum(self) -> Iterator[str]:
        seen = defaultdict[str, list[str]](list)
        for case in self._focus.cases:
            seen[quorum(case)].append(case.here)
        if len(seen) > 1:
            seen.pop(UNKNOWN, None)
        losses = {quorum(case) for case in self._focus.cases if has_lost_quorum(case)}
        for state, nodes in seen.items():
            needs_names = len(self._focus.cases) > 1 and state != UNKNOWN and state not in losses
            if needs_names:
                yield f"  Quorum: {state}, as seen by {join_names(nodes)}."
            else:
                yield f"  Quorum: {state}."

    def _timeline(self) -> Iterator[str]:
        steps = list(_collapsed(timeline.steps(self._focus)))
        shown = steps if self._full else self._key_steps(steps)
        if not shown:
            return
        is_timed = any(step.event.line.time for step in shown)
        order = self._report.clock if is_timed else "the order of the lines"
        yield f"  Timeline, in {order}{_share(shown, steps, 'steps; use --all to see the others')}:"
        days = [(day, list(same)) for day, same in groupby(shown, key=lambda step: self._time(step.event.at, ""))]
        for day, same in days:
            if len(days) > 1 and same[0].event.line.time:
                yield f"    {day}"
            yield from map(self._step_row, same)

    def _step_row(self, step: TimelineStep) -> str:
        clock = "(no time)   "
        if step.event.line.time:
            clock = self._time(step.event.at, "%H:%M:%S.%f")[-15:-3]  # no date, and only milliseconds
        cases = self._focus.cases
        if len(cases) == 1:
            return f"    {clock}  {step.text}"
        width = max(len(case.here) for case in cases)
        return f"    {clock}  {step.case.here:<{width}}  {step.text}"

    def _key_steps(self, steps: Sequence[TimelineStep]) -> Sequence[TimelineStep]:
        """Choose the steps to show: one of each kind before any repeats, and evidence and effects before the rest."""
        chosen = self._report.chosen
        if chosen is None:
            return steps[-MAX_STEPS:]
        key_events = {id(effect.event) for effect in chosen.effects}
        for cause in self._focus.causes:
            key_events.update(map(id, cause.evidence))
        seen: set[tuple[Kind, bool]] = set()
        ranks = {}
        for position, step in enumerate(steps):
            is_key = id(step.event) in key_events
            is_prelude = not is_key and step.event.at < chosen.at
            is_repeat = (step.event.kind, is_key) in seen
            ranks[position] = (is_prelude, is_repeat, not is_key)
            if not is_prelude:
                seen.add((step.event.kind, is_key))
        limit = MAX_STEPS_BELOW_LIST if len(self._report.incidents) > 1 else MAX_STEPS
        best = sorted(ranks, key=lambda position: ranks[position])[:limit]
        return [steps[position] for position in sorted(best)]

    def _problems(self) -> Iterator[str]:
        """List the warnings and errors that were not understood or, if no cause was found, all of them."""
        cases = self._report.cluster.cases if self._unknown else self._focus.cases
        if self._is_explained:
            found = problems.grouped(chain.from_iterable(case.unknown for case in cases))
        else:
            found = problems.grouped(chain.from_iterable(map(problems.seen, cases)))
        if not found:
            return
        has_incident_list = len(self._report.incidents) > 1
        if self._unknown:
            limit = len(found)
        elif self._is_explained or has_incident_list:
            limit = MAX_PROBLEMS
        else:
            limit = MAX_PROBLEMS_WITHOUT_CAUSE
        shown = self._first(found, limit)
        heading = "Warnings and errors"
        if has_incident_list and not self._unknown:
            heading += " near the incident"
        if self._is_explained:
            heading += " that were not understood"
        yield f"  {heading}{_share(shown, found, 'kinds')}:"
        for problem in shown:
            yield from self._problem_rows(problem, name_file=len(cases) > 1)

    def _problem_rows(self, problem: problems.MessageGroup, *, name_file: bool) -> Iterator[str]:
        line = problem.line
        yield f"    {problem.times:>6}  {line.level:<4}  {problem.text}"
        details = f"first at line {line.number}"
        if line.file and name_file:
            details += f" of {line.file}"
        if line.time:
            details += f", {self._time(line.at)}"
        for code in problem.decoded:
            details += f"; code {code}"
        yield " " * 18 + details

    def _background(self) -> Iterator[str]:
        found = background.summarise(self._report)
        shown = self._first(found, MAX_BACKGROUND)
        if found:
            yield f"Background, which also occurs when nothing is wrong{_share(shown, found, 'kinds; use --all')}:"
        for entry in shown:
            label = f"{entry.count} times"
            if entry.schedule.text:
                label += f", {entry.schedule.text}"
            if not entry.is_understood:
                label += ", not understood"
            yield self._row(f"  {label}: {entry.text}")
            if self._full:
                yield f"    From {self._time(entry.first)} to {self._time(entry.last)} on {join_names(entry.nodes)}."
            if entry.advice and (self._full or not self._report.incidents):
                yield f"    Action: {entry.advice}"

    def _other(self) -> Iterator[str]:
        found = self._report.other
        if found and self._full:
            yield "Other warnings and requests:"
            yield from (f"  {self._time(cause.at)}  {capital(cause.text)}" for cause in found[::-1])
        elif found:
            latest = f"the latest at {self._time(found[0].at, '%H:%M')}: {capital(found[0].text)}"
            yield self._row(f"Other warnings and requests: {len(found)} (use --all), {latest}")


def _share(shown: Sequence[object], found: Sequence[object], what: str) -> str:
    """Return a remark such as " (2 of 9 kinds)", or "" if everything is shown."""
    if len(shown) == len(found):
        return ""
    return f" ({len(shown)} of {len(found)} {what})"


def _stating(cause: Cause) -> list[LogEvent]:
    """Return the line to quote for a certain cause, or for a failure whose message may give an unknown reason."""
    if cause.basis is Basis.REPORTED:
        return [max(cause.evidence, key=lambda event: len(event.line.text))]
    if cause.confidence is not Confidence.CERTAIN:
        return []
    stating = [event for event in cause.evidence if event.statement and event.statement.is_stated]
    return stating[:1] or [cause.evidence[-1]]


def _collapsed(steps: Iterable[TimelineStep]) -> Iterator[TimelineStep]:
    """Collapse long sequences of per-group events from one node."""
    for (_, is_collapsible), same in groupby(steps, key=lambda step: (id(step.case), step.event.kind in COLLAPSED)):
        first, *others = same
        if is_collapsible and len(others) >= MAX_UNCOLLAPSED:
            yield TimelineStep(first.case, first.event, f"{first.text}, and {len(others)} more like it")
        else:
            yield from (first, *others)
