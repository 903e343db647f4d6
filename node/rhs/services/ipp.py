"""Encodes and decodes Internet Printing Protocol messages (RFC 8010).

A message has attribute groups followed by a document. Each value is a tag and its raw bytes.
"""

import struct
from dataclasses import dataclass
from enum import IntEnum
from typing import Final, TypeAlias

_HEAD: Final = struct.Struct(">HHI")
MAX_ATTRIBUTES: Final = 1_000


class DelimiterTag(IntEnum):
    """Delimiter tags (RFC 8010 3.5.1)."""

    OPERATION = 0x01
    JOB = 0x02
    END = 0x03
    PRINTER = 0x04


class Tag(IntEnum):
    """Value tags that we send (RFC 8010 3.5.2)."""

    INTEGER = 0x21
    BOOLEAN = 0x22
    ENUM = 0x23
    TEXT = 0x41
    NAME = 0x42
    KEYWORD = 0x44
    URI = 0x45
    CHARSET = 0x47
    LANGUAGE = 0x48
    MIME = 0x49


Value: TypeAlias = tuple[int, bytes]
Attributes: TypeAlias = dict[str, list[Value]]


class BadMessage(Exception):
    """The bytes are not a valid IPP message."""


@dataclass(frozen=True, slots=True)
class Message:
    """A request (`code` is its operation) or a response (`code` is its status)."""

    version: int
    code: int
    request: int
    groups: tuple[tuple[int, Attributes], ...]
    document: bytes = b""

    def text(self, name: str, default: str = "") -> str:
        """Return the first value of an attribute in the first group, as text."""
        values = self.groups[0][1].get(name) if self.groups else None
        return values[0][1].decode("utf-8", "replace") if values else default

    def number(self, name: str) -> int:
        """Return the first value of an attribute in the first group as an integer, or 0."""
        values = self.groups[0][1].get(name) if self.groups else None
        return int.from_bytes(values[0][1], "big") if values else 0


def decode(data: bytes) -> Message:
    """Decode an IPP message. Raises BadMessage."""
    groups: list[tuple[int, Attributes]] = []
    try:
        version, code, request = _HEAD.unpack_from(data)
        at, name = _HEAD.size, ""
        for _ in range(MAX_ATTRIBUTES):
            tag = data[at]
            at += 1
            if tag == DelimiterTag.END:
                return Message(version, code, request, tuple(groups), data[at:])
            if tag < 0x10:
                groups.append((tag, {}))
                continue
            key, at = _read_field(data, at)
            value, at = _read_field(data, at)
            name = key.decode("utf-8") if key else name  # an empty name adds a value to the previous attribute
            groups[-1][1].setdefault(name, []).append((tag, value))
    except IndexError, struct.error, UnicodeDecodeError:
        raise BadMessage("malformed IPP message") from None
    raise BadMessage(f"more than {MAX_ATTRIBUTES} attributes")


def _read_field(data: bytes, at: int) -> tuple[bytes, int]:
    (size,) = struct.unpack_from(">H", data, at)
    end = at + 2 + size
    if end > len(data):
        raise IndexError
    return data[at + 2 : end], end


def encode(message: Message) -> bytes:
    parts = [_HEAD.pack(message.version, message.code, message.request)]
    for group, attributes in message.groups:
        parts.append(bytes((group,)))
        for name, values in attributes.items():
            for number, (tag, value) in enumerate(values):
                key = name.encode() if not number else b""
                parts.append(struct.pack(">BH", tag, len(key)) + key + struct.pack(">H", len(value)) + value)
    return b"".join((*parts, bytes((DelimiterTag.END,)), message.document))


def values_of(tag: Tag, *values: str | int) -> list[Value]:
    """Encode attribute values that share one tag."""
    size = 1 if tag is Tag.BOOLEAN else 4
    return [(tag, value.to_bytes(size, "big") if isinstance(value, int) else value.encode()) for value in values]
