"""Formats a report as JSON data. docs/how-to/explain.md describes the fields."""

from datetime import datetime
from typing import Any

from . import background, problems, timeline, wording
from .analyse import Excerpt, LogReport
from .cause import Cause
from .effects import ON_NODES
from .incidents import Incident
from .logs.case import Case
from .logs.records import UNTIMED
from .quorum import quorum


def as_document(report: LogReport) -> dict[str, Any]:
    """Return the report as JSON data. Times are ISO 8601 in the report's zone; `line` counts from 1 in `file`."""
    return _Writer(report).document()


class _Writer:
    def __init__(self, report: LogReport) -> None:
        self._report, self._zone = report, report.zone
        self._file_of = wording.file_names(report)
        self._effects = {id(effect.event) for incident in report.incidents for effect in incident.effects}

    def document(self) -> dict[str, Any]:
        report, focus = self._report, self._report.focus
        start, end = report.period or (None, None)
        return {
            "clock": report.clock,
            "start": self._time(start),
            "end": self._time(end),
            "is_guess": report.cluster.is_guess,
            "is_explained": report.is_explained,
            "notes": [*wording.notes(report)],
            "logs": [_log(*pair) for pair in zip(report.cluster.cases, focus.cases, strict=True)],
            "chosen": report.chosen and report.chosen.number,
            "causes": [*map(self._cause, focus.causes)],
            "steps": self._steps(focus),
            "incidents": [*map(self._incident, report.incidents)],
            "background": [*map(self._background, background.summarise(report))],
            "other": [*map(self._cause, report.other)],
        }

    def _time(self, at: datetime | None) -> str | None:
        return None if at is None or at == UNTIMED else at.astimezone(self._zone).isoformat()

    def _incident(self, incident: Incident) -> dict[str, Any]:
        excerpt, affected, repeats = self._report.excerpt(incident), incident.affected.items(), incident.repeats
        return {
            "number": incident.number,
            "title": timeline.capital(incident.title),
            "start": self._time(incident.start),
            "end": self._time(incident.end),
            "recovered": self._time(incident.recovered),
            "is_serious": incident.is_serious,
            "nodes": [name for impact, names in affected if impact in ON_NODES for name in names],
            "objects": [name for impact, names in affected if impact not in ON_NODES for name in names],
            "repeats": repeats
            and {
                "count": repeats.count,
                "first_number": repeats.numbers[0],
                "last": self._time(repeats.last),
                "text": repeats.text,
            },
            "causes": [*map(self._cause, excerpt.causes)],
            "also_seen": [*map(self._cause, excerpt.also_seen)],
            "rate_changes": [*map(wording.rate_change, excerpt.rate_changes)],
            "quorum": {case.here: quorum(case) for case in excerpt.cases},
            "steps": self._steps(excerpt),
        }

    def _steps(self, excerpt: Excerpt) -> list[dict[str, Any]]:
        return [
            {
                "at": self._time(step.event.line.time),
                "node": step.case.here,
                "text": step.text,
                "quote": problems.quote(step.event.line),
                "file": step.case.log.name,
                "line": step.event.line.number,
                "is_effect": id(step.event) in self._effects,
            }
            for step in timeline.steps(excerpt, per_node=True)
        ]

    def _cause(self, cause: Cause) -> dict[str, Any]:
        return {
            "name": cause.name,
            "at": self._time(cause.when),
            "text": timeline.capital(cause.text),
            "advice": cause.advice,
            "sure": cause.confidence.value,
            "doubt": cause.doubt or None,
            "lost": [*cause.lost],
            "groups": [*cause.groups],
            "ask": cause.ask or None,
            "evidence": [
                {
                    "at": self._time(event.line.time),
                    "file": self._file_of[id(event)],
                    "line": event.line.number,
                    "text": problems.message(event.line),
                }
                for event in cause.evidence
            ],
        }

    def _background(self, entry: background.Background) -> dict[str, Any]:
        return {
            "text": entry.text,
            "advice": entry.advice or None,
            "count": entry.count,
            "first": self._time(entry.first),
            "last": self._time(entry.last),
            "pattern": entry.schedule.text,
            "nodes": [*entry.nodes],
            "is_understood": entry.is_understood,
        }


def _log(case: Case, excerpt: Case) -> dict[str, Any]:
    understood, total = problems.counts(case)
    return {
        "file": case.log.name,
        "node": case.here if case.own or case.log.node else None,
        "version": case.log.version or None,
        "clock": case.log.clock,
        "quorum": quorum(excerpt),
        "event_ids": sorted({number for event in case.events for number in event.event_ids}),
        "has_cluster_events": case.has_cluster_events,
        "warnings_and_errors": total,
        "understood": understood,
        "unexplained": [
            {"text": problem.text, "level": problem.line.level, "times": problem.times, "codes": problem.decoded}
            for problem in problems.grouped(case.unknown)
        ],
        "lines": case.log.total,
        "known": len(case.events),
    }
