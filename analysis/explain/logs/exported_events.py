"""Turns exported events into logs, and reads the CSV and JSON exports of Event Viewer and PowerShell.

Every export format is first reduced to rows with the field names of `labels`. Sources: docs/how-to/explain.md.
"""

import csv
import io
import json
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any, Final

from . import dates
from .labels import field_of, level_of
from .period import ALWAYS, Period
from .records import UNTIMED, Line, Log, span

_NO_DESCRIPTION: Final = re.compile(
    r"The description for Event ID .*?information (?:is part of|was included with) the event:(.*)", re.DOTALL
)
"""What Windows exports instead of the message if the provider is not installed on the exporting computer."""
_VIEWER_COLUMNS: Final = ("level", "time", "provider", "id", "", "message")
_DATE: Final = re.compile(r"\d+[-/.]\d+[-/.]\d+")
_CLOCK: Final = re.compile(r"\D{0,4}\d\d?:\d\d")
_BETWEEN_OBJECTS: Final = re.compile(r"[\s,\[\]]*")


@dataclass(slots=True)
class ExportedEvent:
    """One exported event: its position in the file, its fields as text, and its values by name."""

    number: int
    fields: dict[str, str]
    data: dict[str, str] = field(default_factory=dict)

    @property
    def event_id(self) -> int | None:
        """The event id, or None if the row has none. It is the low 16 bits of Get-EventLog's InstanceId."""
        text = (self.fields.get("id") or self.fields.get("instance", "")).strip()
        return int(text) & 0xFFFF if text.isdecimal() and len(text) <= 10 else None


@dataclass(slots=True)
class Export:
    """The rows of one file, and a description of each part that could not be read."""

    rows: list[ExportedEvent] = field(default_factory=list)
    damage: list[str] = field(default_factory=list)


def to_logs(name: str, export: Export, order: dates.DateOrder | None = None, period: Period = ALWAYS) -> list[Log]:
    """Return one log for each computer in an export. See `dates.parse` for `order`, and `Log` for `period`.

    Times without an offset are compared with the clock readings of the period.
    """
    rows = [row for row in export.rows if row.event_id is not None]
    texts = [*map(_time, rows)]
    times = dates.parse(texts, order)
    lines = [_line(name, row, time) for row, time in zip(rows, times.values, strict=True)]
    damage = list(export.damage)
    if len(rows) < len(export.rows):
        damage.append(f"{len(export.rows) - len(rows)} of {len(export.rows)} records have no event id")
    if unread := [text for text, time in zip(texts, times.values, strict=True) if text and not time]:
        damage.append(f"{len(unread)} of {len(rows)} times cannot be read, such as {unread[0][:40]!r}")
    if unread := [text for row, line in zip(rows, lines, strict=True) if not line.level and (text := _level(row))]:
        damage.append(f"the level {unread[0][:40]!r} is unknown, so warnings and errors may be missed")
    timed = [line.time for line in lines if line.time]
    if timed and timed[0] > timed[-1]:
        lines.reverse()  # most exports begin with the newest event, and many events share a second
    logs: dict[str, Log] = {}
    period = period.in_zone(UTC, keep_clock=times.is_local)
    wanted = period.widened()
    for line in sorted(lines, key=lambda line: line.at):
        if (log := logs.get(line.node.lower())) is None:
            log = logs[line.node.lower()] = Log(name, line.node, is_export=True, damage=list(damage), period=period)
            log.has_unknown_clock, log.assumed_date_order = times.is_local, times.assumed or ""
        log.total += 1
        log.extent = span((*(log.extent or ()), line.time))
        if line.at.year == UNTIMED.year or wanted.overlaps(line.at, line.at):
            log.lines.append(line)
            log.first, log.last = log.first or line.time, line.time
    return list(logs.values())


def _time(row: ExportedEvent) -> str:
    """Return the date and time, which older versions of Windows give separately. A placeholder counts as no time."""
    date, data, time = (row.fields.get(name, "").strip() for name in ("date", "data", "time"))
    date = date or (data if _DATE.match(data) else "")
    text = f"{date} {time}".strip() if _CLOCK.match(time) else time or date
    return text if any(map(str.isdecimal, text)) else ""


def _level(row: ExportedEvent) -> str:
    fields = row.fields
    fallback = fields["type"] if level_of(fields.get("type", "")) else ""
    return (fields.get("level") or fields.get("level name") or fields.get("entry type", fallback)).strip()


def _line(name: str, row: ExportedEvent, time: datetime | None) -> Line:
    text, data = row.fields.get("message", "").replace("\r", "").strip(), row.data
    if found := _NO_DESCRIPTION.match(text):
        values = found[1].strip()
        parts = values[1:-1].split("', '") if values.startswith("'") else values.partition("\n\n")[0].split("\n")
        text, data = "", data or numbered(parts)
    return Line(
        row.number,
        time,
        level_of(_level(row), is_entry_type="entry type" in row.fields),
        "",
        text,
        file=name,
        node=row.fields.get("computer", "").strip().partition(".")[0],
        channel=row.fields.get("channel", "").strip(),
        provider=row.fields.get("provider", "").strip(),
        event_id=row.event_id,
        data=data,
    )


def numbered(values: Iterable[str]) -> dict[str, str]:
    """Name values by their position, as Windows does for classic events."""
    return {f"param{number}": value for number, value in enumerate(values, 1)}


def read_csv(text: str) -> Export | None:
    """Read a table separated by commas, semicolons or tabs. Return None if it is not a table of events.

    Columns are found by name. Event Viewer's columns are also found by position, so that any language works.
    """
    preamble = re.match(r'(?:\s*"?(?:#TYPE|sep=).*\n)*\s*', text)
    assert preamble is not None
    skipped, text = preamble[0].count("\n"), text[preamble.end() :]
    reader = csv.reader(io.StringIO(text, newline=""), delimiter=max(",;\t", key=text.partition("\n")[0].count))
    export, columns, number = Export(), list[str](), skipped + 1
    try:
        for cells in reader:
            if not columns:
                columns = _columns(cells)
                if not columns:
                    return None
            row = ExportedEvent(number, {name: cell for name, cell in zip(columns, cells, strict=False) if name})
            if row.event_id is not None:
                export.rows.append(row)
            elif number > skipped + 1 and export.rows and columns[-1] == "message" and reader.dialect.delimiter == "\t":
                fields = export.rows[-1].fields  # a table copied from Event Viewer may leave messages unquoted
                fields["message"] = fields.get("message", "") + "\n" + "\t".join(cells)
            elif number > skipped + 1 and any(cells):
                export.rows.append(row)
            number = skipped + reader.line_num + 1
    except csv.Error:
        export.damage.append(f"the table cannot be read from line {number} on")
    return export if any(row.event_id is not None for row in export.rows) else None


def _columns(header: list[str]) -> list[str]:
    """Return the field in each column, or no columns if this cannot be the first row of an export."""
    names = [field_of(cell) for cell in header]
    if {"id", "instance"} & set(names) and {"provider", "message", "time", "date"} & set(names):
        if "message" in names:
            return names
        return [*names[: len(names) - (not header[-1])], "message"]  # Event Viewer does not name its last column
    return list(_VIEWER_COLUMNS) if len(header) in (5, 6) and not re.search(r"\d\d:\d\d:\d\d\.\d", header[0]) else []


def read_json(text: str) -> Export:
    """Read `ConvertTo-Json` output: one object, an array, or one object per line. A truncated file is read in part."""
    export, decoder, at = Export(), json.JSONDecoder(strict=False), 0
    while (gap := _BETWEEN_OBJECTS.match(text, at)) and gap.end() < len(text):
        try:
            value, at = decoder.raw_decode(text, gap.end())
        except ValueError, RecursionError:
            export.damage.append(f"the JSON cannot be read from line {text.count(chr(10), 0, gap.end()) + 1} on")
            break
        export.rows.append(row_from_object(len(export.rows) + 1, value))
    return export


def row_from_object(number: int, value: object) -> ExportedEvent:
    """Convert a PowerShell object, or an event's XML as the `evtx` package maps it to JSON."""
    if not isinstance(value, dict):
        return ExportedEvent(number, {})
    if isinstance(value.get("Event"), dict):
        return _row_from_event(number, value["Event"])
    fields = {field_of(key): content for key, content in value.items()}
    values = fields.pop("values", None)
    row = ExportedEvent(number, {name: _scalar(content) for name, content in fields.items() if name})
    if isinstance(values, list) and "System.Diagnostics.Eventing.Reader.EventProperty" not in values:  # -Depth too low
        row.data = numbered(map(_scalar, values))
    return row if {"provider", "message", "time", "date"} & set(fields) else ExportedEvent(number, {})


def _row_from_event(number: int, event: Mapping[str, Any]) -> ExportedEvent:
    fields = {
        "id": _find(event, "System", "EventID"),
        "time": _find(event, "System", "TimeCreated", "#attributes", "SystemTime"),
        "provider": _find(event, "System", "Provider", "#attributes", "Name"),
        "level": _find(event, "System", "Level"),
        "computer": _find(event, "System", "Computer"),
        "channel": _find(event, "System", "Channel"),
        "message": _find(event, "RenderingInfo", "Message"),
    }
    row = ExportedEvent(number, {name: _scalar(value) for name, value in fields.items()})
    values = event.get("EventData")
    if isinstance(user_data := event.get("UserData"), dict):
        values = next((content for key, content in user_data.items() if key != "#attributes"), None)
    for key, value in values.items() if isinstance(values, dict) else ():
        if key == "Data":
            unnamed = value.get("#text") if isinstance(value, dict) else value
            row.data |= numbered(map(_scalar, unnamed if isinstance(unnamed, list) else [unnamed] if unnamed else []))
        elif key not in ("#attributes", "Binary"):
            row.data[key] = _scalar(value)
    return row


def _find(value: object, *path: str) -> object:
    for key in path:
        value = value.get(key) if isinstance(value, dict) else None
    return value


def _scalar(value: object) -> str:
    """Return a value as text. An object with attributes or added properties holds its value under one key."""
    if isinstance(value, dict):
        value = next((value[key] for key in ("#text", "Value", "value") if key in value), None)
    if isinstance(value, bool):
        return str(value).lower()
    return "" if value is None else str(value).encode(errors="replace").decode()
