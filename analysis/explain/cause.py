"""The Cause type, the classes of causes, and helpers shared by the rules."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from enum import Enum, auto
from functools import cached_property, lru_cache
from typing import Final

from model.values import replace

from .logs.case import Case
from .logs.catalogue import UNNAMED
from .logs.events import Kind, LogEvent
from .logs.records import UNDATED, Line
from .windows import by_time


class Basis(Enum):
    """How a rule arrived at a cause."""

    STATED = auto()
    """A line of the evidence says what the cause's text says."""
    REPORTED = auto()
    """A line reports the failure, but not why it happened."""
    INFERRED = auto()
    SUSPECTED = auto()


class Confidence(Enum):
    """How strongly the logs support a cause; see `certainty.assess`."""

    CERTAIN = "certain"
    LIKELY = "likely"
    POSSIBLE = "possible"


@dataclass(frozen=True)
class Cause:
    """A root cause with its evidence, which is kept in time order.

    `lost` lists the nodes that left the cluster as a result. `ask` names the logs that would give more information; a
    rule that knows whose logs those are sets `ask_nodes` instead, and `peers.with_missing_logs` words the request.
    If the log has a gap before the evidence, `since` is the earliest time at which the cause may have started.
    `covers` has the other events that the cause accounts for: its consequences, and other nodes' reports of it.
    `certainty.assess` sets `confidence`, and `doubt`, the reason why the cause is not certain.
    """

    name: str
    text: str
    advice: str
    basis: Basis
    evidence: tuple[LogEvent, ...]
    lost: tuple[str, ...] = ()
    groups: tuple[str, ...] = ()
    ask: str = ""
    ask_nodes: tuple[str, ...] = ()
    since: datetime | None = None
    covers: tuple[LogEvent, ...] = ()
    confidence: Confidence = Confidence.POSSIBLE
    doubt: str = ""
    is_bare_failure: bool = False
    """True if the text only says that a resource failed, which explains nothing."""

    def __post_init__(self) -> None:
        object.__setattr__(self, "evidence", tuple(sorted(self.evidence, key=by_time)))

    @cached_property
    def at(self) -> datetime:
        """The time of the first line of evidence."""
        return self.evidence[0].line.at

    @property
    def started_at(self) -> datetime:
        """The earliest time at which the cause may have started."""
        return self.since or self.at

    @property
    def when(self) -> datetime:
        """The time to report: `started_at`, unless another line, such as a peer's, precedes the node's restart."""
        return self.started_at if self.evidence[0].kind is Kind.SERVICE_STARTED else self.at

    @property
    def until(self) -> datetime:
        """The time of the last line of evidence."""
        return self.evidence[-1].line.at

    @cached_property
    def subjects(self) -> frozenset[str]:
        """The resources, groups, volumes and shares named in the evidence."""
        return frozenset(name for event in self.evidence for name in objects_of(event))


@dataclass(frozen=True, slots=True)
class Finding:
    """A cause and the log in which it was found."""

    case: Case
    cause: Cause

    @property
    def at(self) -> datetime:
        """The time of the first line of evidence."""
        return self.cause.at

    @property
    def is_own(self) -> bool:
        """Whether the node that wrote the log is among the lost nodes."""
        return self.case.here in self.cause.lost

    def covering(self, events: Sequence[LogEvent]) -> Finding:
        """Return the finding with `events` added to those that its cause accounts for."""
        return Finding(self.case, replace(self.cause, covers=(*self.cause.covers, *events))) if events else self


NOT_FAILURES: Final = frozenset({"moved-on-request", "load-balanced", "stopped-on-purpose", "volume-paused"})
"""Causes that are not failures."""


STAYED_DOWN: Final = "stayed-down"
"""The cause that explains why a group did not come back. It is listed after the causes that took the group down."""


WARNINGS: Final = frozenset(
    {
        "dns-registration",
        "storage-errors",
        "network-trouble",
        "volume-redirected",
        "adapter-disconnected",
        "filter-in-the-way",
        "volume-low",
        "snapshot-failed",
        "address-elsewhere",
    }
)
"""Faults that many running clusters log, and that take nothing offline."""
MINOR: Final = NOT_FAILURES | WARNINGS


def objects_of(event: LogEvent) -> tuple[str, ...]:
    """Return the names of the volume, resource, role and share in an event. A VM's resources count as the VM."""
    return _names(*map(event.about.get, ("volume", "resource", "group", "share")))


@lru_cache(maxsize=4096)
def _names(*values: str | None) -> tuple[str, ...]:
    names = (name for name in values if name and name not in UNNAMED.values())
    return tuple(name.removeprefix("Virtual Machine Configuration ").removeprefix("Virtual Machine ") for name in names)


def holder(event: LogEvent) -> int:
    """Return the node id encoded in the reservation key, or 0 if the key is not a cluster key."""
    key = event.about["theirs"]
    return int(key[-8:-4], 16) if len(key) >= 8 and key.endswith("734d") else 0


def format_time(case: Case, line: Line) -> str:
    """Format the time of a line, with the log's time zone. Leave out what the line does not have."""
    if line.time is None:
        return "that time"
    date = "" if f"{line.at:%Y/%m/%d}" == UNDATED else f"{line.at:%Y-%m-%d} "
    return f"{date}{line.at:%H:%M:%S} {'local time' if case.log.has_unknown_clock else case.log.clock}"
