"""The records that every reader produces, whatever the format of the file."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta, timezone
from typing import Final

import msgspec

from model.values import Value, replace

from .period import ALWAYS, Period

UNDATED: Final = "1900/01/01"
"""The date assumed for lines whose date was removed."""
UNTIMED: Final = datetime(1900, 1, 1, tzinfo=UTC)
"""The time by which lines without a time are sorted."""
PROBLEM_LEVELS: Final = frozenset({"CRIT", "ERR", "WARN"})
FAILURE_WORDS: Final = re.compile(
    r"\b(?:[Ff]ail(?:ed|s|ure)|[Ee]rror(?!:? 0\b)|[Uu]nable to|[Cc](?:ould |an)not|0x[8cC][0-9a-fA-F]{7})\b"
)
"""Words that mark a message as a problem if it was pasted without its level."""
EVENT_CHANNELS: Final = frozenset({"System", "Operational"})
"""Sections of a cluster log that are copied from event logs. They can cover a longer period than the log itself."""
_NO_DATA: Final[Mapping[str, str]] = {}


class Line(Value):
    """One message of a cluster log, or one exported event. A field that the file does not provide is empty."""

    number: int
    """The message's first line in a text file, or its position in XML, JSON or .evtx. Both count from 1."""
    time: datetime | None
    """None for a line that was pasted without its time."""
    level: str
    """CRIT, ERR, WARN, INFO or DBG. Critical events, which a cluster log marks DBG, have the level CRIT."""
    tag: str
    """The component in a cluster log, such as RCM."""
    text: str
    """The whole message without the tag, with "\\n" between its lines. An .evtx file, and most XML, has only `data`."""
    before: str = ""
    """The last resource message from the same process in the same minute. Set only with a known phrase."""
    after: datetime | None = None
    """The time of the previous line from any process. Set only with a known phrase, outside `EVENT_CHANNELS`."""
    file: str = ""
    node: str = ""
    """The computer that logged the message, without its domain."""
    channel: str = ""
    """The event log, or the prefix of a cluster log line: System, Operational or Verbose."""
    provider: str = ""
    event_id: int | None = None
    data: Mapping[str, str] = msgspec.field(default_factory=lambda: _NO_DATA)
    """The event's values by name, in order. Values without a name are called param1, param2 and so on."""
    copies: tuple[tuple[int, float], ...] = ()
    """The line number and second of each later message in the same minute that differs from this one only in numbers.

    In a large log, warnings and errors without a known phrase are folded in this way.
    """

    def __hash__(self) -> int:
        """Leave out `data`, because a mapping has no hash."""
        return hash((self.number, self.time, self.text, self.file, self.node))

    @property
    def repeats(self) -> int:
        """How many messages this line represents."""
        return 1 + len(self.copies)

    def unfolded(self) -> list[Line]:
        """Return one line for each message that this line represents. All have this line's text."""
        if not self.copies:
            return [self]
        minute = self.at.replace(second=0, microsecond=0)
        copies = (replace(self, number=number, time=minute + timedelta(seconds=at)) for number, at in self.copies)
        return [replace(line, copies=()) for line in (self, *copies)]

    @property
    def at(self) -> datetime:
        """The time for sorting and comparing: `time`, or `UNTIMED` if there is none."""
        return self.time or UNTIMED

    @property
    def order(self) -> tuple[datetime, int]:
        """The position within one log, which also orders lines with the same time or with none."""
        return self.at, self.number

    @property
    def is_problem(self) -> bool:
        """True for a warning, an error or a critical event, and for a message without a level that reads like one."""
        return self.level in PROBLEM_LEVELS if self.level else bool(FAILURE_WORDS.search(self.text))


@dataclass(slots=True)
class Log:
    """One node's records from one file. Adding `utc_minutes` to a local time gives UTC.

    `lines` is in time order. For an event export it holds every event. For a cluster log it holds the messages that
    contain a known phrase, and all warnings and errors. `total` counts the lines or events in the file. `first` and
    `last` give the period that the log covers, and are None if no line has a time.

    If a `period` was chosen, `lines`, `first` and `last` are those of a log that was cut to `period.widened()`. Lines
    without a date are kept, and line numbers still count from the start of the file.
    """

    name: str
    node: str = ""
    node_id: int = 0
    version: str = ""
    is_local: bool = False
    has_unknown_clock: bool = False
    utc_minutes: int = 0
    lines: list[Line] = field(default_factory=list)
    total: int = 0
    first: datetime | None = None
    last: datetime | None = None
    is_export: bool = False
    """True for events with providers and ids, False for the text of a cluster log."""
    damage: list[str] = field(default_factory=list)
    """Describes each part of the file that could not be read. If there is any, `lines` is incomplete."""
    assumed_date_order: str = ""
    """The value "dmy" or "mdy" if the dates in the file can be read either way, and this order was assumed."""
    period: Period = ALWAYS
    """The chosen period, in this log's zone."""
    extent: tuple[datetime, datetime] | None = None
    """The earliest and the latest time in the file, whatever the period."""
    peers: frozenset[str] = frozenset()
    """The nodes of other logs that this file names anywhere. Set only if `lines` does not show which logs match."""

    @property
    def zone(self) -> timezone:
        """The time zone of the log: UTC unless it was generated with -UseLocalTime."""
        return timezone(timedelta(minutes=-self.utc_minutes)) if self.is_local else UTC

    @property
    def clock(self) -> str:
        """A description of the log's time zone."""
        if self.has_unknown_clock:
            return "local time of the exporting computer"
        if not self.is_local:
            return "UTC"
        return f"local time (UTC{-self.utc_minutes / 60:+g})"


def common_zone(logs: Iterable[Log]) -> timezone:
    """Return the zone in which times are shown and chosen: that of the first log in local time, or else UTC."""
    return next((log.zone for log in logs if log.is_local), UTC)


def span(times: Iterable[datetime | None]) -> tuple[datetime, datetime] | None:
    """Return the earliest and the latest time, or None if there is none."""
    known = [time for time in times if time]
    return (min(known), max(known)) if known else None
