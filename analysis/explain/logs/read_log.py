"""Splits the output of `Get-ClusterLog`, from any Windows version, into lines with time, component and text.

A log is accepted even if its process and thread ids were removed, a viewer added line numbers, or it was re-encoded as
UTF-8. A log can have millions of lines, so it is scanned in blocks, and blocks without a known phrase are skipped.
Sources: docs/how-to/explain.md.
"""

from __future__ import annotations

import codecs
import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta, timezone
from pathlib import Path
from typing import Final, TextIO

from orchestrator.errors import Exit, Failure

_LINE: Final = re.compile(
    r"^(?:\d+\s+)?(?:\[(?P<channel>\w+)\]\s+)?"  # a viewer's line number, and the channel (2016 and later)
    r"(?:(?P<process>[0-9a-fA-F]{3,8})\.(?P<thread>[0-9a-fA-F]{3,8})::)?"
    r"(?:(?P<date>\d{4}/\d\d/\d\d)-)?(?P<time>\d\d:\d\d:\d\d\.\d{3})\s+"
    r"(?:(?P<level>DBG|INFO|WARN|ERR)\s+)?(?P<text>.*)$"
)
_TAG: Final = re.compile(r"^\[(?P<tag>[A-Za-z]+)[^\]]*\]:?\s*")
_NODE: Final = re.compile(r"Current node: name \((?P<name>[^)]+)\) id \((?P<id>\d+)\)")
_OFFSET: Final = re.compile(r"time zone offset of this machine is (?P<minutes>-?\d+) minutes")
_BUILD: Final = re.compile(r"^Build Number (?P<build>\d+)")
_LOCAL: Final = "The logs were generated using local time"
HEADER_PHRASES: Final = ("Current node:", "time zone offset", "Build Number", _LOCAL)
"""Phrases that identify the header lines with the node, time zone and version."""
PROBLEM_LEVELS: Final = (" WARN ", " ERR ")
_NUMBERS: Final = re.compile(r"[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4,12})+|0x[0-9a-fA-F]+|\d+")
BUILDS: Final = {
    "7601": "2008 R2",
    "9200": "2012",
    "9600": "2012 R2",
    "14393": "2016",
    "17763": "2019",
    "20348": "2022",
    "26100": "2025",
}
"""Windows Server version by build number."""
UNDATED: Final = "1900/01/01"
"""The date assumed for lines whose date was removed."""
EVENT_CHANNELS: Final = frozenset({"System", "Operational"})
"""Sections copied from event logs. They can cover a longer period than the cluster log itself."""
BLOCK: Final = 1 << 16
"""The number of characters scanned at a time."""
CONTEXT: Final = 30
"""How many preceding lines are searched for the last message of the same process."""


@dataclass(frozen=True, slots=True)
class Line:
    """One log line. `number` counts from 1, and `tag` is the component, if any.

    `before` is the last resource message from the same process in the same minute. `after` is the time of the previous
    line from any process, or None if unknown.
    """

    number: int
    at: datetime
    level: str
    tag: str
    text: str
    before: str = ""
    after: datetime | None = None


@dataclass(slots=True)
class Log:
    """One node's log. `node` and `node_id` come from the header; adding `utc_minutes` to a local time gives UTC.

    `lines` holds, in time order, the lines that contain a known phrase, and `total` counts all lines. `unknown` counts
    unrecognised warnings and errors, with numbers masked. `first` and `last` give the period that the log covers.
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
    unknown: Counter[str] = field(default_factory=Counter)
    first: datetime | None = None
    last: datetime | None = None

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


def load(
    file: Path, phrases: Sequence[str], *, unknown: bool = False, seen: Callable[[int], object] = lambda _: None
) -> Log:
    """Read one log, keeping the lines that contain one of `phrases`.

    If `unknown` is set, also count unrecognised warnings and errors. `seen` is called with the size in bytes of each
    block read. Raises Failure if the file is unreadable or not a cluster log.
    """
    try:
        with file.open("rb") as begin:
            encoding = encoding_of(begin.read(4))
        with file.open(encoding=encoding, errors="replace") as text:
            width = 2 if encoding.startswith("utf-16") else 1
            log = parse(file.name, text, phrases, unknown=unknown, seen=lambda length: seen(width * length))
    except OSError as error:
        raise Failure(Exit.NOT_FOUND, f"cannot read {file}: {error.strerror}") from None
    if log.first is None:
        problem = f"{file} contains no cluster log lines"
        raise Failure(
            Exit.REFUSED, problem, "generate the logs on a cluster node: Get-ClusterLog -Destination . -TimeSpan 60"
        )
    return log


def encoding_of(begin: bytes) -> str:
    """Detect the encoding from a file's first bytes. Windows writes UTF-16 with a BOM; copies are often UTF-8."""
    if begin.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return "utf-16"
    return "utf-16-le" if begin[1:2] == b"\0" else "utf-8-sig"


def parse(
    name: str,
    text: TextIO,
    phrases: Sequence[str],
    *,
    unknown: bool = False,
    seen: Callable[[int], object] = lambda _: None,
) -> Log:
    """Read a log from a text stream, as `load` does from a file. `seen` receives character counts."""
    log = Log(name)
    lines = list(_lines(log, _blocks(text, seen), (*phrases, *HEADER_PHRASES), unknown=unknown))
    log.lines = sorted(lines, key=lambda line: line.at)  # stable, so equal times keep their file order
    if log.first is None and log.lines:
        log.first, log.last = log.lines[0].at, log.lines[-1].at
    return log


def _blocks(text: TextIO, seen: Callable[[int], object]) -> Iterator[str]:
    """Yield the text in blocks of whole lines."""
    while block := text.read(BLOCK):
        block += text.readline()
        yield block
        seen(len(block))


def _lines(log: Log, blocks: Iterable[str], phrases: Sequence[str], *, unknown: bool) -> Iterator[Line]:
    day, rows = UNDATED, list[str]()
    for block in blocks:
        before, rows = rows[-CONTEXT:], block.removesuffix("\n").split("\n")
        present = [phrase for phrase in phrases if phrase in block]
        for at, row in enumerate(rows) if present or unknown else ():
            if not any(phrase in row for phrase in present):
                if unknown and any(level in row for level in PROBLEM_LEVELS):
                    _count_unknown(log, row)
                continue
            found = _LINE.match(row.strip())
            if found is None:
                _read_header(log, row)
                continue
            day = found["date"] or day
            when = _time(log, day, found["time"])
            if when is not None:
                context = [*before, *rows[:at]][-CONTEXT:]
                after = next(_times(log, context[::-1], day), None)
                yield replace(_line(log.total + at + 1, when, found, context), after=after)
        log.total += len(rows)
        log.first = log.first or next(_times(log, rows, day), None)
    log.last = next(_times(log, rows[::-1], day), log.first)


def _line(number: int, at: datetime, found: re.Match[str], before: Sequence[str]) -> Line:
    message, tag = found["text"], _TAG.match(found["text"])
    return Line(
        number,
        at,
        found["level"] or "",
        tag["tag"].upper() if tag else "",
        message[tag.end() :] if tag else message,
        _before(before, found) if found["process"] else "",
    )


def _times(log: Log, rows: Sequence[str], day: str) -> Iterator[datetime]:
    """Yield the timestamp of each row that has one, skipping event log sections."""
    for row in rows:
        found = _LINE.match(row.strip())
        if found is None or found["channel"] in EVENT_CHANNELS:
            continue
        at = _time(log, found["date"] or day, found["time"])
        if at is not None:
            yield at


def _time(log: Log, day: str, clock: str) -> datetime | None:
    """Parse a timestamp in the log's time zone. Return None if it is invalid."""
    try:
        return datetime.strptime(f"{day} {clock}", "%Y/%m/%d %H:%M:%S.%f").replace(tzinfo=log.zone)
    except ValueError:
        return None


def _before(rows: Sequence[str], found: re.Match[str]) -> str:
    """Return the last resource message from the same process, if it was logged in the same minute."""
    process, minute = f"{found['process']}.", found["time"][:5]
    for row in reversed(rows):
        if process in row and "[RES]" in row:
            return row.partition("[RES]")[2].strip() if f"-{minute}" in row else ""
    return ""


def _count_unknown(log: Log, raw: str) -> None:
    """Count an unrecognised warning or error."""
    found = _LINE.match(raw.strip())
    if found is not None:
        log.unknown[_NUMBERS.sub("#", found["text"])] += 1


def _read_header(log: Log, raw: str) -> None:
    """Take the node, time zone or version from a header line."""
    if found := _NODE.search(raw):
        log.node, log.node_id = found["name"], int(found["id"])
    elif found := _OFFSET.search(raw):
        log.utc_minutes = int(found["minutes"])
    elif found := _BUILD.search(raw):
        log.version = BUILDS.get(found["build"], f"build {found['build']}")
    elif _LOCAL in raw:
        log.is_local = True
