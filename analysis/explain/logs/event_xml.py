"""Reads events as XML: from Event Viewer, wevtutil, python-evtx or `Export-Clixml`, and in binary form as .evtx."""

import io
import json
import re
from typing import Final
from xml.etree.ElementTree import Element, ParseError

from defusedxml import DefusedXmlException, ElementTree

from .exported_events import Export, ExportedEvent, numbered, row_from_object

EVTX_MAGIC: Final = b"ElfFile\0"
EVENT: Final = re.compile(r"<Event(?=[\s>])")
_EVTX_HEADER: Final = 4096
_EVTX_CHUNK: Final = 65536
_NOT_XML: Final = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\ufffe\uffff]|&#(?:x0*1?[0-9a-fA-F]|[12]?\d|3[01]);")
"""Control characters, which Windows writes although XML forbids them."""
_STRING: Final = re.compile(r"<string>([^<]*)</string>")
_ESCAPE: Final = re.compile(r"_x([0-9A-F]{4})_")


def read_evtx(data: bytes) -> Export:
    """Read every intact record of an .evtx file. Its time is the event's own, not the time at which it was stored."""
    from evtx import PyEvtxParser

    export, failures = Export(), 0
    try:
        records = PyEvtxParser(io.BytesIO(data), number_of_threads=1).records_json()
    except RuntimeError, OSError:
        return Export(damage=["the header of the .evtx file is damaged"])
    for _ in range(len(data)):  # each step consumes at least one byte
        try:
            record = next(records, None)
            if record is None:
                break
            export.rows.append(row_from_object(record["event_record_id"], json.loads(record["data"])))
        except RuntimeError, ValueError:  # the iterator continues after a bad chunk or record
            failures += 1
    export.rows.sort(key=lambda row: row.number)  # a log that has wrapped around begins in the middle
    if failures:
        export.damage.append(f"damaged chunks or records in the .evtx file: {failures}")
    if len(data) < _EVTX_HEADER + _EVTX_CHUNK * int.from_bytes(data[42:44], "little"):
        export.damage.append("the .evtx file is truncated")
    return export


def read_events(text: str) -> Export:
    """Read each <Event> element separately, because wevtutil writes no root element and one event may be damaged."""
    export, failures = Export(), 0
    for number, part in enumerate(EVENT.split(text)[1:], 1):
        body, end, _ = part.partition("</Event>")
        if (event := _parse(f"<Event{body}{end}")) is None:
            failures += 1
        else:
            export.rows.append(_row(number, event))
    if failures:
        export.damage.append(f"{failures} of {failures + len(export.rows)} events are not well-formed XML")
    return export


def _parse(text: str) -> Element | None:
    try:
        root: Element = ElementTree.fromstring(_NOT_XML.sub(lambda found: "\n" * _is_line_feed(found[0]), text))
    except ParseError, DefusedXmlException, ValueError:
        return None
    return root


def _is_line_feed(reference: str) -> bool:
    return reference.lower() in ("&#10;", "&#xa;", "&#x0a;")


def _row(number: int, event: Element) -> ExportedEvent:
    def attribute(path: str, name: str) -> str:
        return "" if (element := event.find(path)) is None else element.get(name, "")

    time = attribute("{*}System/{*}TimeCreated", "SystemTime")
    fields = {
        "id": event.findtext("{*}System/{*}EventID", ""),
        "time": f"{time}Z" if re.search(r":\d\d:[\d.]+$", time) else time,  # python-evtx omits the Z
        "provider": attribute("{*}System/{*}Provider", "Name"),
        "level": event.findtext("{*}System/{*}Level", ""),
        "computer": event.findtext("{*}System/{*}Computer", ""),
        "channel": event.findtext("{*}System/{*}Channel", ""),
        "message": event.findtext("{*}RenderingInfo/{*}Message", ""),
    }
    named = {element.tag.rpartition("}")[2]: element.text or "" for element in event.iterfind("{*}UserData/*/*")}
    unnamed: list[str] = []
    for data_item in event.iterfind("{*}EventData/{*}Data"):
        values = (
            [child.text or "" for child in data_item] or _STRING.findall(data_item.text or "") or [data_item.text or ""]
        )
        if name := data_item.get("Name"):
            named[name] = ", ".join(values)
        else:
            unnamed += values
    return ExportedEvent(number, fields, numbered(unnamed) | named)


def read_clixml(text: str) -> Export:
    """Read the objects that `Export-Clixml` wrote."""
    root = _parse(text.strip())
    if root is None:
        return Export(damage=["the file is not well-formed XML"])
    objects = root.findall("{*}Obj")
    if len(objects) == 1:  # with -InputObject, one list holds all events
        objects = objects[0].findall("{*}LST/{*}Obj") or objects
    known = {element.get("RefId"): element for element in root.iterfind(".//{*}Obj")}
    export = Export()
    for number, event in enumerate(objects, 1):
        properties: dict[str, object] = {}
        for property_item in (*event.iterfind("{*}Props/*"), *event.iterfind("{*}MS/*")):
            target = (
                known.get(property_item.get("RefId"), property_item)
                if property_item.tag.endswith("Ref")
                else property_item
            )
            items = target.find("{*}LST")
            properties[property_item.get("N", "")] = (
                _value(target) if items is None else [_value(item) for item in items]
            )
        export.rows.append(row_from_object(number, properties))
    return export


def _value(element: Element) -> str:
    """Return the text of a primitive value, an EventProperty or an enumeration."""
    inner = (element.find(path) for path in ("*/*[@N='Value']", "{*}ToString", "{*}DT"))
    text = next((element for element in inner if element is not None), element).text or ""
    return _ESCAPE.sub(lambda found: chr(int(found[1], 16)), text)
