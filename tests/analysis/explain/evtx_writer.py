"""Writes small .evtx files, without templates. The format is described in the documentation of libevtx."""

import struct
import zlib
from collections.abc import Sequence
from xml.etree.ElementTree import Element

from defusedxml import ElementTree

CHUNK = 65536
STORED_AT = 133_600_000_000_000_000
"""The time in every record's header, as a FILETIME in May 2024. It differs from the times of the events."""


def evtx(*chunks: bytes) -> bytes:
    """Return a file with the given chunks."""
    header = struct.pack("<8sQQQIHHHH", b"ElfFile", 0, len(chunks) - 1, 0, 128, 1, 3, 4096, len(chunks)).ljust(
        120, b"\0"
    )
    return (header + struct.pack("<II", 0, zlib.crc32(header))).ljust(4096, b"\0") + b"".join(chunks)


def chunk(first: int, events: Sequence[str]) -> bytes:
    """Return a chunk with events given as XML. The first has the record number `first`."""
    out, last = bytearray(512), 0
    for number, event in enumerate(events, first):
        last = len(out)
        out += struct.pack("<4sIQQ", b"**", 0, number, STORED_AT) + b"\x0f\x01\x01\x00"
        _element(out, ElementTree.fromstring(event))
        size = len(out) + 5 - last
        out += struct.pack("<BI", 0, size)
        struct.pack_into("<I", out, last + 4, size)
    numbers = (first, first + len(events) - 1)
    struct.pack_into("<8s4Q4I", out, 0, b"ElfChnk", *numbers, *numbers, 128, last, len(out), zlib.crc32(out[512:]))
    struct.pack_into("<I", out, 124, zlib.crc32(out[:120] + out[128:512]))
    return bytes(out).ljust(CHUNK, b"\0")


def _element(out: bytearray, element: Element) -> None:
    out.append(0x41 if element.attrib else 0x01)
    size_at = len(out)
    out += bytes(4)
    _name(out, element.tag.rpartition("}")[2])
    if element.attrib:
        list_at = len(out)
        out += bytes(4)
        for number, (name, value) in enumerate(element.attrib.items(), 1):
            out.append(0x46 if number < len(element.attrib) else 0x06)
            _name(out, name)
            out += b"\x05\x01" + _string(value)
        struct.pack_into("<I", out, list_at, len(out) - list_at - 4)
    out.append(0x02)
    if element.text and element.text.strip():
        out += b"\x05\x01" + _string(element.text)
    for child in element:
        _element(out, child)
    out.append(0x04)
    struct.pack_into("<I", out, size_at, len(out) - size_at - 4)


def _name(out: bytearray, name: str) -> None:
    out += struct.pack("<IIH", len(out) + 4, 0, 0) + _string(name) + b"\0\0"


def _string(text: str) -> bytes:
    return struct.pack("<H", len(text)) + text.encode("utf-16-le")
