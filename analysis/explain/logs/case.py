"""One parsed log: its events in time order, and the names of the nodes."""

from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from datetime import timedelta
from pathlib import Path
from typing import Final

from model.values import replace

from . import catalogue, inputs, own_lines, patterns, routine, signatures
from .dates import DateOrder
from .events import Kind, LogEvent
from .period import ALWAYS, Period
from .read_log import MAX_MESSAGE
from .records import Line, Log

PHRASES: Final = (
    *catalogue.PHRASES,
    *(entry.phrase for entry in patterns.PATTERNS),
    *(signature.phrase for signature in signatures.SIGNATURES),
    *dict.fromkeys(meaning.fact.meaning for meaning in own_lines.MEANINGS),
)
"""Cluster log messages reach `recognise` only if they contain one of these phrases or are warnings or errors."""

SIMULTANEOUS: Final = timedelta(seconds=5)
"""The longest delay between a lost connection and the resulting membership change."""


@dataclass(slots=True)
class Case:
    """One log with its events. `names` maps node ids to names; `own` is the id of the log's node, or 0 if unknown."""

    log: Log
    events: tuple[LogEvent, ...]
    names: dict[int, str] = field(default_factory=dict)
    own: int = 0
    unknown: tuple[Line, ...] = ()
    """The warnings and errors that were not understood."""
    _of: dict[tuple[Kind, ...], tuple[LogEvent, ...]] = field(
        default_factory=dict, init=False, repr=False, compare=False
    )

    def of(self, *kinds: Kind) -> tuple[LogEvent, ...]:
        """Return the events of the given kinds, in time order."""
        if kinds not in self._of:
            self._of[kinds] = tuple(event for event in self.events if event.kind in kinds)
        return self._of[kinds]

    def node(self, number: int) -> str:
        """Return the name of a node, or "node N" if the log does not give one."""
        return self.names.get(number, f"node {number}")

    def name(self, event: LogEvent, field: str = "node") -> str:
        """Return the name of the node in an event field, which may hold an id or a name."""
        text = event.about.get(field, "")
        return self.node(int(text)) if text.isdecimal() else text

    def missing(self, event: LogEvent) -> tuple[str, ...]:
        """Return the nodes that an event reports as lost."""
        if event.kind is Kind.VIEW and not event.about.get("node"):
            return tuple(map(self.node, event.numbers("downers")))
        return (self.name(event),)

    @property
    def has_cluster_events(self) -> bool:
        """False for an event export in which no event comes from the cluster."""
        lines = (line for line in self.log.lines if line.provider or line.text)
        providers = {line.provider for line in lines} if self.log.is_export else {""}
        return "" in providers or any(
            catalogue.is_provider(written, name) for written in providers for name in catalogue.CLUSTER_PROVIDERS
        )

    @property
    def here(self) -> str:
        """The name of the node that wrote the log, or "this node" if unknown."""
        return self.log.node or (self.node(self.own) if self.own else catalogue.THIS_NODE)


def read(file: Path) -> Case:
    """Read one file, and return the case of the node that wrote most of it. Raises Failure if it is unreadable."""
    cases = [case for source in inputs.sources_in(file) for case in read_source(source)]
    return max(cases, key=lambda case: case.log.total)


def read_source(source: inputs.Source, order: DateOrder | None = None, period: Period = ALWAYS) -> list[Case]:
    """Return one case for each computer in a source. Raises Failure if it is unreadable; see `inputs.read`."""
    return [build_case(log) for log in inputs.read(source, PHRASES, order, period)]


def build_case(log: Log) -> Case:
    """Turn the lines of a log into events and work out the node names."""
    log.node = log.node or node_from_file_name(log.name)
    log.lines = _join_pasted(log.lines)
    found = list(zip(log.lines, _recognise_all(log.lines), strict=True))
    case = Case(log, tuple(event for _, event in found if event is not None and event.kind is not Kind.ROUTINE))
    case.unknown = tuple(line for line, event in found if event is None and line.is_problem)
    speakers = Counter(event.speaker for event in case.events if event.line.text.startswith(("Node ", "node ")))
    del speakers[0]
    case.own = log.node_id or (speakers.most_common(1)[0][0] if speakers else 0)
    for event in {id(event.about): event for event in case.events}.values():  # each message once
        for name, number in event.named():
            case.names.setdefault(number, name)
    if log.node and case.own:
        case.names[case.own] = log.node
    _infer_lost_node_names(case)
    stopped = case.of(Kind.SERVICE_STOPPING) and case.of(Kind.GRACEFUL)
    alone = [event.about["votes"] for event in case.of(Kind.VOTES_RUNNING) if "," not in event.about["votes"]]
    own = stopped[0].about["node"] if stopped else alone[0] if alone else ""
    if own and not own.isdecimal() and case.own:
        case.names.setdefault(case.own, own)
    return case


def _recognise_all(lines: Iterable[Line]) -> Iterator[LogEvent | None]:
    """Yield the result of `recognise` for each line. Weeks of logs repeat a few messages, which are examined once."""
    known: dict[object, LogEvent | None] = {}
    for line in lines:
        key = (line.text, line.level, line.provider, line.event_id, *line.data.items())
        if key not in known:
            known[key] = recognise(line)
        first = known[key]
        yield first and LogEvent(first.kind, line, first.about, first.ids, first.description, first.statement)


def _join_pasted(lines: Iterable[Line]) -> list[Line]:
    """Join the sentences of a pasted dialog or Hyper-V message. Each can stand alone, but only the last says why."""
    joined: list[Line] = []
    for line in lines:
        if joined and _is_pasted(line) and _is_pasted(joined[-1]) and _continues(joined[-1], line):
            joined[-1] = replace(joined[-1], text=f"{joined[-1].text}\n{line.text}")
        else:
            joined.append(line)
    return joined


def _is_pasted(line: Line) -> bool:
    return not (line.time or line.level or line.tag or line.provider) and len(line.text) < MAX_MESSAGE


def _continues(first: Line, second: Line) -> bool:
    """Return True if both lines report a failed start or migration, and they do not name different objects."""
    names = set()
    for event in map(catalogue.to_event, (first, second)):
        if event is None:
            return False
        cause = event.statement.name if event.statement else ""
        if event.kind is not Kind.START_FAILED and cause not in ("migration-failed", "vm-start-failed"):
            return False
        names.add(event.about["resource"].strip("'"))
    return len(names - {"", catalogue.UNNAMED["resource"]}) <= 1


def node_from_file_name(file: str) -> str:
    """Return the node name from a file name written by `Get-ClusterLog -Destination`, or "" for any other name."""
    name, mark, _ = file.partition("_cluster.log")
    return name.partition(".")[0] if mark else ""  # log lines use the name without the domain


def _infer_lost_node_names(case: Case) -> None:
    """Infer node names by matching an event that names a lost node to a simultaneous view that drops one id."""
    name, at = "", None
    number, gone = 0, None
    for event in case.of(Kind.CONNECTION_LOST, Kind.GRACEFUL, Kind.VIEW, Kind.QUARANTINED):
        if event.kind in (Kind.CONNECTION_LOST, Kind.GRACEFUL) and not event.about["node"].isdecimal():
            is_ambiguous = at is not None and event.line.at - at < SIMULTANEOUS and name != event.about["node"]
            name, at = "" if is_ambiguous else event.about["node"], event.line.at
        elif event.kind is Kind.VIEW and at is not None and event.line.at - at < SIMULTANEOUS:
            downers = event.numbers("downers")
            if name and len(downers) == 1:
                case.names.setdefault(downers[0], name)
        if event.kind is Kind.VIEW and len(event.numbers("downers")) == 1:
            number, gone = event.numbers("downers")[0], event.line.at
        elif event.kind is Kind.QUARANTINED and gone is not None and event.line.at - gone < SIMULTANEOUS:
            name = event.about["node"] or case.here
            if name != str(number):
                case.names.setdefault(number, name)


def recognise(line: Line) -> LogEvent | None:
    """Return the event that a record of any reader represents, or None if the record is not understood."""
    if line.provider and not catalogue.is_provider(line.provider, "FailoverClustering"):
        return catalogue.to_event(line)
    sources = (catalogue, signatures, patterns, own_lines, routine)
    return next(filter(None, (source.to_event(line) for source in sources)), None)
