"""What a node and its resource monitor say to each other: one JSON value per line, over a pipe.

Each call has one answer, in any order.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from model.cluster.resources import EntryPoint
from model.formats import canonical_json

MAX_LINE: Final = 256 * 1024
"""Of a call: names and properties, of which each may be some thousand characters long."""
MAX_REASON: Final = 500
"""Of a reason: a sentence, or the end of what a script raised."""
SERVES: Final = "it serves at "
"""With it begins the reason of an answer that tells where clients find a resource: HOST:PORT."""


@dataclass(frozen=True, slots=True)
class Call:
    """Call an entry point of a resource."""

    token: int
    entry: EntryPoint
    group: str
    name: str
    type: str
    properties: tuple[tuple[str, str], ...]


@dataclass(frozen=True, slots=True)
class Answer:
    """What became of a call: whether it succeeded, or the resource is alive. `reason`: why not; or see SERVES."""

    token: int
    ok: bool
    reason: str


def line(value: Call | Answer) -> bytes:
    """One value with its end of line. JSON escapes line ends inside."""
    return canonical_json.dump(value) + b"\n"


def call_in(data: bytes) -> Call:
    """Read a call. Raises canonical_json.Malformed."""
    return canonical_json.load(Call, data)


def answer_in(data: bytes) -> Answer:
    """Read an answer. Raises canonical_json.Malformed."""
    return canonical_json.load(Answer, data)
