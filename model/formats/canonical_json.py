"""Converts values to JSON with msgspec, and reads network messages. `upgrades` reads what is stored.

Fields are written in the order of their definition, enums by value and bytes in base64. A missing field gets its
default. Input is untrusted: any other mismatch raises `Malformed`, and nothing is executed or imported by name.
A message should be a `Value`, because msgspec ignores the unknown fields of a dataclass.
"""

import operator
from functools import cache, reduce
from typing import Any, Final

import msgspec

MAX_ERROR_CHARACTERS: Final = 300
"""An error may quote the input, which can be of any length."""
DECODE_ERRORS: Final = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)


class Malformed(ValueError):
    """The bytes do not encode the expected type. The message gives the location and what was expected."""


def dump(value: object) -> bytes:
    """Encode a value, dataclass, tuple, enum or scalar. Equal values give equal bytes."""
    return msgspec.json.encode(value)


def load[T](kind: type[T], data: bytes) -> T:
    """Decode a value of type `kind`. Raises Malformed."""
    return load_tagged((kind,), data)


def load_tagged[T](kinds: tuple[type[T], ...], data: bytes) -> T:
    """Decode a value of one of the `Tagged` classes `kinds`. Raises Malformed."""
    classes: tuple[type, ...] = kinds
    decoder: msgspec.json.Decoder[T] = _decoder(classes)
    try:
        return decoder.decode(data)
    except DECODE_ERRORS as error:
        raise malformed(error) from None


def malformed(error: Exception) -> Malformed:
    """Return a decoder's error with a short, printable message."""
    return Malformed(repr(str(error)[:MAX_ERROR_CHARACTERS])[1:-1])


@cache
def _decoder(kinds: tuple[Any, ...]) -> msgspec.json.Decoder[Any]:
    return msgspec.json.Decoder(reduce(operator.or_, kinds))
