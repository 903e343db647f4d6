"""Reads events that were printed for people: by Event Viewer's Copy, wevtutil, `Format-List` or `Format-Table`."""

import re
from collections.abc import Sequence
from itertools import pairwise
from typing import Final

from . import event_xml
from .exported_events import Export, ExportedEvent
from .labels import field_of
from .read_log import HEADING, START

_LABELLED: Final = re.compile(
    r"[ \t>]{0,4}(?P<label>[^\s:\uff1a][^:\uff1a]{0,30}?)\s*(?P<colon>[:\uff1a])(?P<value>.*)"
)
_PROPERTIES: Final = frozenset({"Id", "ProviderName", "TimeCreated", "LevelDisplayName", "MachineName", "LogName"})
"""Labels that end a message even if a forum has removed the alignment of `Format-List`."""
_XML_LABEL: Final = re.compile(r"\n[^\n]{0,20}XML[^\n]{0,20}[:\uff1a]\s*$", re.IGNORECASE)
_WEVTUTIL: Final = re.compile(r"Event\[\d+\]:?\s*$")
_DASHES: Final = re.compile(r" *-{2,}(?: +-{2,})+ *")
_ELLIPSIS: Final = ("...", "\u2026")
MIN_WIDTH: Final = 70
"""Text is assumed to have been wrapped only if its longest line has at least this many characters."""


def is_list(rows: Sequence[str]) -> bool:
    """Return True if the lines contain a labelled event id and another labelled field."""
    fields = {field_of(found["label"]): found["value"].strip() for row in rows if (found := _LABELLED.match(row))}
    has_id = fields.get("id", "").isdecimal() or fields.get("instance", "").isdecimal()
    return has_id and bool(fields.keys() & {"provider", "message", "time", "date", "level", "channel"})


def read_list(rows: Sequence[str]) -> tuple[Export, list[str]]:
    """Read events with one "label: value" line per field.

    Also return the text with the events blanked out, because a post may quote cluster log lines between them.
    """
    export, rest = Export(), [""] * len(rows)
    wrapping = _Wrapping(rows)
    first_label, message_colon = "", 0
    event: ExportedEvent | None = None
    in_message = False
    for index, row in enumerate(rows):
        found = _LABELLED.match(row)
        label, name = (found["label"], field_of(found["label"])) if found else ("", "")
        is_heading = _WEVTUTIL.match(row) or (not name and HEADING.match(row.encode()))
        if is_heading or _is_log_line(row, rows[index - 1]):
            event, in_message = None, False
        elif found and (
            not in_message
            or label.lower() == first_label.lower()
            or (name in ("id", "instance") and found["value"].strip().isdecimal() and not rows[index - 1].strip())
            or (row[0] != " " and (label in _PROPERTIES or found.start("colon") == message_colon))
        ):
            first_label = first_label or (label if name else "")
            if name and (
                event is None or name in event.fields or (in_message and label.lower() == first_label.lower())
            ):
                event = ExportedEvent(index + 1, {})
                export.rows.append(event)
            if event is not None and (name or " " not in label or event.event_id is None or len(label.split()) < 5):
                in_message = name == "message"
                message_colon = found.start("colon") if row[found.start("colon") - 1] == " " else -1
                event.fields[name] = found["value"].strip()
                continue
        if event is None:
            rest[index] = row
        elif in_message or (row.strip() and event.event_id is not None and "message" not in event.fields):
            gap = wrapping.gap(rows[index - 1], row, message_colon + 2) if in_message and message_colon > 0 else "\n"
            event.fields["message"] = event.fields.get("message", "") + gap + row.strip()
            in_message = True
    for event in export.rows:
        _complete(event)
    return export, rest


def _is_log_line(row: str, above: str) -> bool:
    """Return True for a line of a cluster log. A line that has lost most of its prefix must begin a paragraph."""
    if (start := START.match(row.encode())) is None:
        return False
    has_level = start["level"] and (start["time"] or row[start.end() :].startswith("["))
    return bool(start["process"] or start["date"] or has_level) or not above.strip()


class _Wrapping:
    """Undoes PowerShell's line wrapping, which breaks between words in some locales and anywhere in the others."""

    def __init__(self, rows: Sequence[str]) -> None:
        self._width = max(MIN_WIDTH, *(len(row.rstrip()) for row in rows))
        wrapped = {above for above, row in pairwise(rows) if row[:1] == " " and self._is_wrapped(above, row)}
        full = sum(len(row) == self._width <= len(row.rstrip()) + 1 for row in wrapped)
        self._breaks_words = full > max(1, len(wrapped) / 2)

    def gap(self, above: str, row: str, indent: int) -> str:
        """Return what separated the text of two lines before they were wrapped. The text starts at `indent`."""
        if not self._is_wrapped(above, row):
            return "\n"
        is_inside_word = len(above.rstrip()) == self._width and row[indent : indent + 1] != " "
        return "" if self._breaks_words and is_inside_word else " "

    def _is_wrapped(self, above: str, row: str) -> bool:
        return bool(row.split()) and len(above.rstrip()) + len(row.split()[0]) + 2 >= self._width


def _complete(event: ExportedEvent) -> None:
    """Use the XML that Event Viewer appends to the message: it has the values by name, and the time in UTC."""
    event.fields["date"] = event.fields.get("date", "").removesuffix("Z")  # wevtutil may add a Z to a local time
    message = event.fields.get("message", "")
    if found := event_xml.EVENT.search(message):
        event.fields["message"] = _XML_LABEL.sub("", "\n" + message[: found.start()])
        for row in event_xml.read_events(message).rows[:1]:
            event.fields |= {name: value for name, value in row.fields.items() if value}
            event.data = row.data


def is_table(rows: Sequence[str]) -> bool:
    """Return True if the lines contain the underlined header of a table of events."""
    return any(_columns(header, dashes) for header, dashes in pairwise(rows))


def _columns(header: str, dashes: str) -> list[tuple[int, str]]:
    """Return the offset and field of each column, or nothing if the two lines are not the header of an event table."""
    if not _DASHES.fullmatch(dashes):
        return []
    columns = [
        (underline.start(), field_of(header[underline.start() : underline.end()]))
        for underline in re.finditer("-+", dashes)
    ]
    names = {name for _, name in columns}
    return columns if names & {"id", "instance"} and names & {"message", "provider"} else []


def read_table(rows: Sequence[str]) -> Export:
    """Read `Format-Table` output, which `Get-WinEvent` groups under "ProviderName:" lines."""
    export, columns, provider = Export(), list[tuple[int, str]](), ""
    wrapping = _Wrapping(rows)
    for index, (row, below) in enumerate(pairwise([*rows, ""])):
        if row.lstrip().startswith("ProviderName:"):
            provider = row.partition(":")[2]
        elif header := _columns(row, below):
            columns = header
        elif columns and row and not _DASHES.fullmatch(row):
            event = ExportedEvent(index + 1, {"provider": provider} | _cells(row, columns))
            if event.event_id is not None:
                export.rows.append(event)
            elif export.rows and row.startswith(" "):  # -Wrap continues the cells on the next line
                fields = export.rows[-1].fields
                for name, cell in _cells(row, columns).items():
                    indent = next(start for start, column in columns if column == name)
                    gap = wrapping.gap(rows[index - 1], row, indent) if name == "message" else ""
                    fields[name] += gap + cell
    for event in export.rows:
        if event.fields["provider"].endswith(_ELLIPSIS):
            event.fields["provider"] = ""
    if cut := sum(event.fields.get("message", "").endswith(_ELLIPSIS) for event in export.rows):
        export.damage.append(f"Format-Table shortened {cut} of {len(export.rows)} messages; use Format-List")
    return export


def _cells(row: str, columns: Sequence[tuple[int, str]]) -> dict[str, str]:
    starts = [0]
    for start, _ in columns[1:]:
        inside_word = row[start - 1 : start + 1].count(" ") == 0 and start < len(row)
        starts.append(row.rfind(" ", 0, start) + 1 if inside_word else start)  # numbers are aligned to the right
    spans = pairwise([*starts, len(row)])
    return {name: row[start:end].strip() for (_, name), (start, end) in zip(columns, spans, strict=True) if name}
