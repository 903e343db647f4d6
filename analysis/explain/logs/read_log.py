"""Splits the output of `Get-ClusterLog`, from any Windows version, into messages with time, level and component.

A message begins at a line with a time, a level or a component, and includes the following lines that have none. Lines
may have lost their ids or times, or gained a viewer's line numbers, on their way through a forum.

A log can have millions of lines, and few of them matter. Each block is therefore searched for all known phrases and
problem levels in one pass, and only the messages around the matches are parsed.

If a period is chosen, each block is first searched for the timestamps of that period, which is several times as fast,
and is skipped if it has none. No order of the lines is assumed: the sections of a log each cover the same weeks, and
files are often concatenated. Sources: docs/how-to/explain.md.
"""

import codecs
import re
from bisect import bisect
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime, timezone
from functools import cache, lru_cache
from itertools import chain, pairwise
from string import digits
from typing import Final

from model.values import replace

from .period import ALWAYS, Period
from .phrases import BlockSearch, block_search
from .records import EVENT_CHANNELS, FAILURE_WORDS, UNDATED, UNTIMED, Line, Log, span

_PREFIX: Final = (
    rb"[ \t>]*+(?:\S+\.log:\d+:|(?:Line )?\d+:?[ \t]+)??"  # quotation marks, Select-String, or a viewer's line number
    rb"(?:\[(?P<channel>[A-Z][a-z]\w+)\][ \t]+)?"  # 2016 and later
    rb"(?:(?P<process>[0-9a-fA-F]{3,8})[.:][0-9a-fA-F]{3,8}(?:::|\.\d\d/\d\d\[))?"  # the second form is a raw trace
    rb"(?:(?:(?P<date>\d{4}/\d\d/\d\d)[- ])?(?P<time>\d\d:\d\d:\d\d\.\d{3})(?:\]\(\d+\))?[ \t]+"
    rb"|(?:[\w?.]{0,17}::)?[ ]?(?:<[\w ]{1,20}>|[\dXYMDHSxymdhs?*/: .-]{10,28})[ \t]+"  # a redacted time
    rb"(?=(?:DBG|INFO|WARN|ERR)[ \t])"
    rb"|(?=(?:DBG|INFO|WARN|ERR)[ \t]|\[[A-Z]{2,12}[\] ]))"  # without a time, a level or a component must follow
    rb"(?:(?P<level>DBG|INFO|WARN|ERR)[ \t]+)?"
)
START: Final = re.compile(_PREFIX)
"""Matches the part of a message's first line that precedes the component."""
_SECTION: Final = b"[==="
HEADING: Final = re.compile(
    rb"(?i:[^\w\n<]{0,8}(?:\d\d?[.)] )?"  # quotation marks, emphasis or a list number, but no XML tag
    rb"(?:(?:error|warning|critical|information|[a-z-]{0,30}clustering|clussvc)[^\w\n]{1,4}){0,2}"
    rb"event[ -]?(?:id)?[^\w\n]{0,4}\d{1,5}\b)"
)
"""Matches the start of a line with which a post introduces an event, such as "Error Event ID 1069"."""
_HEADER: Final = re.compile(
    rb"\[===|Current node:|Build Number|The logs were generated|UTC = localtime|[Tt]he time zone offset|"
    + HEADING.pattern
)
_END: Final = re.compile(rb"\n(?:" + _PREFIX + rb"|" + _HEADER.pattern + rb")")
_DATE: Final = re.compile(rb"(\d{4}/\d\d/\d\d)[- ]\d\d:")
_TAG: Final = re.compile(r"\[(?P<tag>[A-Za-z]+)[^\]\n]*\]:?\s*")
_NODE: Final = re.compile(r"Current node: name \((?P<name>[^)]+)\) id \((?P<id>\d{1,9})\)")
_OFFSET: Final = re.compile(r"time zone offset of this machine is (?P<minutes>-?\d{1,3}) minutes")
_BUILD: Final = re.compile(r"^Build Number (?P<build>\d+)")
_CLOCK: Final = "The logs were generated using"
_ORIGIN_PHRASES: Final = ("Current node:", "time zone offset", _CLOCK)
HEADER_PHRASES: Final = ("[===", "Build Number", *_ORIGIN_PHRASES)
"""Phrases that identify the start of a section, and the header lines with the node, time zone and version."""
PROBLEM_MARKS: Final = ("WARN ", "WARN\t", "ERR ", "ERR\t", *(f"[{channel}]" for channel in sorted(EVENT_CHANNELS)))
"""Every warning, error and critical event contains one of these."""
_EVENT_CHANNELS: Final = frozenset(channel.encode() for channel in EVENT_CHANNELS)
_CODE: Final = re.compile(rb"(?:tatus|rror|esult|ode|with|0x)\W{0,3}(\w+)")
_FAILURE: Final = re.compile(FAILURE_WORDS.pattern.encode())
_SUBJECT: Final = re.compile(rb"cluster|virtual machine|migrat|hyper-v|0x[8c][0-9a-f]{7}", re.IGNORECASE)
"""Tells the text of an unknown event from any other text that mentions a failure."""
_HEX_DIGITS: Final = b"0123456789abcdefABCDEF"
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
CONTEXT: Final = 30
"""How many preceding lines are searched for the last message of the same process."""
MAX_MESSAGE: Final = 1 << 14
"""The most bytes of one message that are kept."""
EXCERPT: Final = 1 << 16
"""How many bytes at the start of a file are searched for problems without a level, which only pasted text has."""
FOLD_AFTER: Final = 1000
"""Once this many lines are kept, problems without a known phrase are folded if they repeat within a minute."""
_EARLIEST, _LATEST = "1997/01/01-00:00", "2099/12/31-23:59"
"""The open ends of a period, when timestamps are searched for."""


def encoding_of(begin: bytes) -> str:
    """Detect the encoding from a file's first bytes.

    Windows writes UTF-16 with a byte order mark. Copies are often UTF-8, and spreadsheets save Windows-1252.
    """
    if begin.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return "utf-16"
    if begin[1:2] == b"\0":
        return "utf-16-le"
    text = codecs.getincrementaldecoder("utf-8")("replace").decode(begin)
    return "cp1252" if "\ufffd" in text and text.replace("\ufffd", "").isascii() else "utf-8-sig"


def parse(name: str, chunks: Iterable[str], phrases: Sequence[str] | None, period: Period = ALWAYS) -> list[Log]:
    """Read a cluster log from consecutive pieces of text, which may end anywhere.

    The result has one log, or one for each node if logs were concatenated with their headers. A log has the warnings,
    the errors and the messages that contain one of `phrases`. If `phrases` is None, it has every message. See `Log` for
    `period`.
    """
    scanner = _Scanner(Log(name), phrases, period)
    parts: list[Log] = []
    for block in _blocks(chunks):
        for text, is_header in _split_at_headers(block):
            if is_header and scanner.is_past_header:
                parts.append(scanner.finish())
                scanner = scanner.successor()
            scanner.scan(text, is_header=is_header)
    logs: dict[object, Log] = {}
    for part in (*parts, scanner.finish()):
        log = logs.setdefault((part.node, part.zone), part)
        if log is not part:
            log.lines += part.lines
            log.total += part.total
            log.first, log.last = span((log.first, log.last, part.first, part.last)) or (None, None)
            log.extent = span((*(log.extent or ()), *(part.extent or ())))
    for log in logs.values():
        log.lines.sort(key=lambda line: line.at)  # stable, so equal times keep their file order
    return list(logs.values())


def _split_at_headers(block: bytes) -> Iterator[tuple[bytes, bool]]:
    """Cut a block before each line that gives the node or the clock. Yield (part, whether it begins with one)."""
    rows = (block.rfind(b"\n", 0, at) + 1 for _, at, _ in _searcher(_ORIGIN_PHRASES)(block))
    headers = {row for row in rows if not START.match(block, row)}
    for start, end in pairwise(sorted({0, *headers, len(block)})):
        yield block[start:end], start in headers


def _blocks(chunks: Iterable[str]) -> Iterator[bytes]:
    """Yield the text as UTF-8, in blocks of whole messages."""
    rest = b""
    for chunk in chunks:
        # Web pages pad with no-break spaces, and concatenated files have byte order marks within.
        block = rest + chunk.replace("\xa0", " ").replace("\ufeff", "").encode(errors="replace")
        cut = whole = block.rfind(b"\n") + 1
        for cut in _rows_before(block, whole):
            if START.match(block, cut):
                break
        else:
            cut = (whole or len(block)) if len(block) > 4 * MAX_MESSAGE else 0
        rest = block[cut:]
        if cut:
            yield block[:cut]
    if rest:
        yield rest if rest.endswith(b"\n") else rest + b"\n"


def _rows_before(block: bytes, end: int, reach: int = MAX_MESSAGE) -> Iterator[int]:
    """Yield the offsets of the lines that precede the line at `end`, nearest first, for `reach` bytes."""
    limit = max(0, end - reach)
    while end > limit:
        end = block.rfind(b"\n", 0, end - 1) + 1
        yield end


@cache
def _searcher(phrases: tuple[str, ...]) -> BlockSearch:
    return block_search([phrase.encode() for phrase in phrases])


@cache
def _stamps(since: str, until: str) -> tuple[str, ...]:
    """Return prefixes, one of which begins every timestamp between two that are written as "2025/03/18-02:41"."""

    def cover(prefix: str) -> Iterator[str]:
        size = len(prefix)
        if size == len(since) or ("/" in prefix and since[:size] < prefix < until[:size]):
            yield from {prefix, prefix.replace("-", " ")}
            return
        for longer in (prefix + character for character in (digits if since[size].isdigit() else since[size])):
            if since[: size + 1] <= longer <= until[: size + 1]:
                yield from cover(longer)

    return tuple(cover(""))


@lru_cache(maxsize=1024)  # a noisy log repeats the same few messages
def _shape(text: bytes) -> tuple[bytes, ...]:
    """Return what two messages have in common if they differ only in numbers other than error codes."""
    return text.translate(None, _HEX_DIGITS), *_CODE.findall(text)


class _Scanner:
    """Fills a `Log` from consecutive blocks."""

    def __init__(self, log: Log, phrases: Sequence[str] | None, period: Period, first_number: int = 1) -> None:
        self._log, self._known, self._period, self._first_number = log, phrases, period, first_number
        self._phrases = None if phrases is None else (*PROBLEM_MARKS, *HEADER_PHRASES, *phrases)
        self._is_chosen = period.is_chosen
        self._block = self._previous = b""
        self._day = UNDATED.encode()
        self._dates: list[re.Match[bytes]] | None = None
        self._counted = 0  # the offset in the block up to which lines have been added to `log.total`
        self._scanned = 0
        self._has_header = self._has_sections = False
        self._minute = (b"", b"")
        self._first_of: dict[object, int] = {}
        self._copies = defaultdict[int, list[tuple[int, float]]](list)
        self._event_times: tuple[datetime, ...] = ()
        self._use_zone()

    @property
    def is_past_header(self) -> bool:
        """True after both a header and messages, when another header begins another log."""
        return self._has_header and self._log.extent is not None

    def successor(self) -> _Scanner:
        """Return a scanner for the log that follows this one. Its header replaces the node and clock of this one."""
        log = replace(self._log, lines=[], total=0, first=None, last=None, extent=None)
        return _Scanner(log, self._known, self._period, self._first_number + self._log.total)

    def scan(self, block: bytes, *, is_header: bool) -> None:
        """Add the relevant messages of the next block. `is_header` is True if it begins with a header line."""
        self._previous = (self._previous + self._block[-MAX_MESSAGE:])[-MAX_MESSAGE:]
        self._block, self._counted, self._dates = block, 0, None
        is_read = is_header or self._scanned < EXCERPT or self._may_be_wanted()
        if is_read:
            self._read_block()
        self._scanned += len(block)
        self._number(len(block))
        self._extend_times(is_read=is_read)

    def finish(self) -> Log:
        """Return the log, with its lines in file order. Event log sections set `first` and `last` only if alone."""
        log = self._log
        for index, copies in self._copies.items():
            log.lines[index] = replace(log.lines[index], copies=tuple(copies))
        times = [line.time for line in log.lines if line.channel not in EVENT_CHANNELS]
        covered = span((log.first, log.last, *times)) or span((*self._event_times, *(line.time for line in log.lines)))
        log.first, log.last = covered or (None, None)
        log.extent = span((*(log.extent or ()), *(line.time for line in log.lines)))
        return log

    def _use_zone(self) -> None:
        """Express the period in the log's zone, which a header line may just have changed."""
        self._zone = self._log.zone
        self._log.period = self._period.in_zone(self._zone)
        self._wanted = self._log.period.widened()

    def _may_be_wanted(self) -> bool:
        """Return False if the block has dates, and none of its timestamps is in the period or its margin."""
        if not self._is_chosen:
            return True
        since, until = (time and f"{time:%Y/%m/%d-%H:%M}" for time in (self._wanted.since, self._wanted.until))
        find_stamps = _searcher(_stamps(since or _EARLIEST, until or _LATEST))
        return bool(find_stamps(self._block)) or not _DATE.search(self._block)

    def _read_block(self) -> None:
        block = self._block
        rows = self._matching_rows()
        known = list(rows)
        failures = _FAILURE.finditer(block, 0, max(0, EXCERPT - self._scanned))
        if unknown := {block.rfind(b"\n", 0, found.start()) + 1 for found in failures} - rows.keys():
            rows = dict(sorted((rows | dict.fromkeys(unknown, False)).items()))
        starts, end = list(rows), 0
        for index, row in enumerate(starts):
            if row < end:
                continue
            found = START.match(block, row) or self._start_above(row)
            if found is None:
                limit = known[after] if (after := bisect(known, row)) < len(known) else len(block)
                end = self._read_bare(row, rows[row], limit)
                continue
            following = _END.search(block, max(row, found.end()))
            end = following.start() + 1 if following else len(block)
            has_phrase = rows[row]
            while not has_phrase and (index := index + 1) < len(starts) and starts[index] < end:
                has_phrase = rows[starts[index]]
            self._read_message(found, end, has_phrase=has_phrase)

    def _matching_rows(self) -> dict[int, bool]:
        """Map the offset of each line that may matter, in order, to whether the line contains a known phrase."""
        block = self._block
        if self._phrases is None:
            return {row.start(): True for row in re.finditer(rb"[^\n]+", block)}
        rows: dict[int, bool] = {}
        marks = len(PROBLEM_MARKS) + len(HEADER_PHRASES)
        for phrase, at, _ in _searcher(self._phrases)(block):
            row = block.rfind(b"\n", 0, at) + 1
            rows[row] = phrase >= marks or rows.get(row, False)
        return rows

    def _start_above(self, row: int) -> re.Match[bytes] | None:
        """Return the prefix of the message that the line at `row` continues, or None if it belongs to no message."""
        for above in chain([row], _rows_before(self._block, row)):
            if _HEADER.match(self._block, above):
                return None
            if found := START.match(self._block, above):
                return found
        return None

    def _read_bare(self, row: int, has_phrase: bool, limit: int) -> int:
        """Read a line outside any message: a header, or an event's text that was pasted alone. Return where it ends."""
        end = self._block.find(b"\n", row) + 1 or len(self._block)
        self._has_sections = self._has_sections or self._block.startswith(_SECTION, row)
        if _read_header(self._log, _text(self._block, row, end)):
            self._has_header = True
            self._use_zone()
            return end
        if self._has_sections:
            return end
        start = heading.end() if (heading := HEADING.match(self._block, row)) else row
        if has_phrase:
            following = _END.search(self._block, row, limit + 200)
            end = min(following.start() + 1, limit) if following else limit
        elif not (_FAILURE.search(self._block, start, end) and _SUBJECT.search(self._block, start, end)):
            return end
        if text := _text(self._block, row, end):
            self._log.lines.append(Line(self._number(row), None, "", "", text, file=self._log.name))
        return end

    def _read_message(self, found: re.Match[bytes], end: int, *, has_phrase: bool) -> None:
        channel, level = found.group("channel", "level")
        if level == b"DBG" and channel in _EVENT_CHANNELS:
            level = b"CRIT"
        is_problem = level in (b"WARN", b"ERR", b"CRIT") if level else _FAILURE.search(self._block, found.end(), end)
        if not (has_phrase or is_problem) or not self._is_wanted(found):
            return
        if not has_phrase and self._fold(found, end):
            return
        before, after = self._context(found) if has_phrase and channel not in _EVENT_CHANNELS else ("", None)
        message = self._block[found.end() : min(end, found.end() + MAX_MESSAGE)]
        number, time, log = self._number(found.start()), self._time(found), self._log
        log.lines.append(
            Line(number, time, _word(level), *_tag_and_text(message), before, after, log.name, log.node, _word(channel))
        )

    def _is_wanted(self, found: re.Match[bytes]) -> bool:
        """Return False for a message whose date and time are outside the chosen period and its margin."""
        if not (self._is_chosen and (time := self._time(found))) or time.year == UNTIMED.year:
            return True
        return self._wanted.overlaps(time, time)

    def _fold(self, found: re.Match[bytes], end: int) -> bool:
        """Count a problem as a repeat, and return True, if one that differs only in numbers was kept in that minute.

        Messages with different error codes are not folded.
        """
        date, clock, level = found.group("date", "time", "level")
        if len(self._log.lines) < FOLD_AFTER or not date:
            return False
        if (minute := (date, clock[:5])) != self._minute:
            self._minute, self._first_of = minute, {}
        key = (level, _shape(self._block[found.end() : end]))
        first = self._first_of.setdefault(key, len(self._log.lines))
        if first == len(self._log.lines):
            return False
        self._copies[first].append((self._number(found.start()), float(clock[6:])))
        return True

    def _number(self, row: int) -> int:
        """Return the number of the line at an offset. Offsets must not decrease within a block."""
        text = self._block[self._counted : row]
        self._log.total += len(text) - len(text.replace(b"\n", b""))  # several times as fast as `count`
        self._counted = row
        return self._first_number + self._log.total

    def _context(self, found: re.Match[bytes]) -> tuple[str, datetime | None]:
        """Return `Line.before` and `Line.after` for a message."""
        start = found.start()
        text = (
            self._block[start - MAX_MESSAGE : start] if start >= MAX_MESSAGE else self._previous + self._block[:start]
        )
        rows = text[-MAX_MESSAGE:].rsplit(b"\n", CONTEXT + 1)[-2 : -CONTEXT - 2 : -1]
        above = (header for header in map(START.match, rows) if header and header["time"])
        previous = next((header for header in above if header["channel"] not in _EVENT_CHANNELS), None)
        after = previous and _time(self._zone, previous["date"] or self._day_of(found), previous["time"])
        if not (found["process"] and found["time"]):
            return "", after
        process, minute = found["process"] + b".", b"-" + found["time"][:5]
        row = next((row for row in rows if process in row and b"[RES]" in row), b"")
        return row.partition(b"[RES]")[2].decode(errors="replace").strip() if minute in row else "", after

    def _day_of(self, found: re.Match[bytes]) -> bytes:
        """Return the date of a message, or else the last date above it."""
        if found["date"]:
            return found["date"]
        if self._dates is None:
            self._dates = list(_DATE.finditer(self._block))
        index = bisect(self._dates, found.start(), key=lambda date: date.start())
        return self._dates[index - 1][1] if index else self._day

    def _time(self, found: re.Match[bytes]) -> datetime | None:
        day, clock = found.group("date", "time")
        return _time(self._zone, day or self._day_of(found), clock) if clock else None

    def _extend_times(self, *, is_read: bool) -> None:
        """Update the times that the log covers, from the first and last messages of the block."""
        log, block = self._log, self._block
        for rows in (
            (row.start() for row in re.finditer(rb"[^\n]+", block)),
            _rows_before(block, len(block), len(block)),
        ):
            timed = (
                (found, time) for row in rows if (found := START.match(block, row)) and (time := self._time(found))
            )
            if (outermost := next(timed, None)) is None:
                break
            log.extent = span((*(log.extent or ()), outermost[1]))
            if is_read:
                self._cover(chain([outermost], timed))
        tails = (_DATE.findall(block, max(0, len(block) - size)) for size in (256, MAX_MESSAGE, len(block)))
        self._day = next((dates[-1] for dates in tails if dates), self._day)

    def _cover(self, messages: Iterable[tuple[re.Match[bytes], datetime]]) -> None:
        """Extend the log to the first wanted message."""
        for found, time in messages:
            if not self._is_wanted(found):
                continue
            if found["channel"] in _EVENT_CHANNELS:
                self._event_times = span((*self._event_times, time)) or ()
            else:
                self._log.first, self._log.last = min(self._log.first or time, time), max(self._log.last or time, time)
            return


@lru_cache(maxsize=64)
def _word(word: bytes | None) -> str:
    return (word or b"").decode()


@lru_cache(maxsize=4096)  # equal messages then share their strings, which saves memory too
def _tag_and_text(message: bytes) -> tuple[str, str]:
    text = _text(message, 0, len(message))
    tag = _TAG.match(text)
    return (tag["tag"].upper(), text[tag.end() :]) if tag else ("", text)


def _text(block: bytes, start: int, end: int) -> str:
    return block[start : min(end, start + MAX_MESSAGE)].decode(errors="replace").replace("\r", "").strip()


def _time(zone: timezone, day: bytes, clock: bytes) -> datetime | None:
    """Parse a timestamp in a time zone. Return None if it is invalid."""
    try:
        time = datetime.fromisoformat((day.replace(b"/", b"-") + b"T" + clock).decode())
    except ValueError:
        return None
    return datetime.combine(time, time.time(), zone) if 1600 < time.year < 9999 else None  # faster than `replace`


def _read_header(log: Log, row: str) -> bool:
    """Take the node, time zone or version from a header line. Return False if the line has none of them."""
    if found := _NODE.search(row):
        log.node, log.node_id = found["name"], int(found["id"])
    elif found := _OFFSET.search(row):
        log.utc_minutes = int(found["minutes"])
    elif found := _BUILD.search(row):
        log.version = BUILDS.get(found["build"], f"build {found['build']}")
    elif _CLOCK in row:
        log.is_local = f"{_CLOCK} local time" in row
    else:
        return False
    return True
