"""The protocol between a node and its resource monitor: one JSON value per line, over a pipe.

Each call gets one reply. Replies may arrive in any order.
"""

from typing import Final

from model.cluster.resources import EntryPoint
from model.formats import canonical_json
from model.values import Value

MAX_LINE: Final = 256 * 1024
"""The maximum size of a call in bytes. Each property may be a few thousand characters long."""
MAX_REASON: Final = 500
"""The maximum length of a reply's reason, in characters."""


class Call(Value):
    """A call to a resource's entry point."""

    token: int
    entry: EntryPoint
    group: str
    name: str
    type: str
    properties: tuple[tuple[str, str], ...]


class CallReply(Value):
    """The result of a call. `reason` explains a failure. `serves` is the HOST:PORT of a service that came online."""

    token: int
    ok: bool
    reason: str
    serves: str = ""


def encode(value: Call | CallReply) -> bytes:
    """Encode a call or reply as one line. JSON escapes embedded newlines."""
    return canonical_json.dump(value) + b"\n"


def decode_call(data: bytes) -> Call:
    """Decode a call. Raises canonical_json.Malformed."""
    return canonical_json.load(Call, data)


def decode_reply(data: bytes) -> CallReply:
    """Decode a reply. Raises canonical_json.Malformed."""
    return canonical_json.load(CallReply, data)
