"""Parses and negotiates the text keys of an iSCSI login (RFC 7143 13).

`_RULES` has the target's rule for each key. An unknown key gets NotUnderstood, and an invalid value gets Reject.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Final

MAX_SEGMENT: Final = 1_048_576
"""Our MaxRecvDataSegmentLength and burst lengths, in bytes. A node's longest transfer fits in one PDU."""
MAX_KEYS: Final = 128
_MIN_LENGTH, _MAX_LENGTH = 512, 2**24 - 1


@dataclass(slots=True)
class Negotiated:
    """A connection's negotiated parameters. The defaults are those of RFC 7143."""

    header_digest: bool = False
    data_digest: bool = False
    initial_r2t: bool = True
    immediate_data: bool = True
    max_burst: int = 262_144
    first_burst: int = 65_536
    peer_segment: int = 8_192
    """The peer's MaxRecvDataSegmentLength, in bytes."""


class BadText(Exception):
    """A data segment is not a valid list of key=value pairs."""


def parse(data: bytes) -> list[tuple[str, str]]:
    """Parse a data segment into (key, value) pairs, in order. Raises BadText."""
    pairs = []
    for part in data.split(b"\0"):
        if not part:
            continue
        try:
            key, equals, value = part.decode("utf-8").partition("=")
        except UnicodeDecodeError:
            raise BadText("text keys are not valid UTF-8") from None
        if not equals or not 0 < len(key) <= 63:
            raise BadText(f"expected key=value, got {key[:40]!r}")
        pairs.append((key, value))
        if len(pairs) > MAX_KEYS:
            raise BadText("too many keys")
    return pairs


def encode(pairs: Iterable[tuple[str, str]]) -> bytes:
    """Encode (key, value) pairs as a data segment."""
    return b"".join(f"{key}={value}\0".encode() for key, value in pairs)


def _number(value: str) -> int | None:
    try:
        return int(value, 16) if value[:2].lower() == "0x" else int(value)
    except ValueError:
        return None


def _minimum(ours: int, low: int, high: int, keep: Callable[[Negotiated, int], None]) -> _Rule:
    def rule(value: str, agreed: Negotiated) -> str:
        offered = _number(value)
        if offered is None or not low <= offered <= high:
            return "Reject"
        result = min(ours, offered)
        keep(agreed, result)
        return str(result)

    return rule


def _maximum(ours: int, low: int, high: int) -> _Rule:
    def rule(value: str, _agreed: Negotiated) -> str:
        offered = _number(value)
        return "Reject" if offered is None or not low <= offered <= high else str(max(ours, offered))

    return rule


def _either(ours: bool, keep: Callable[[Negotiated, bool], None]) -> _Rule:
    """Return a rule with the OR result function: Yes if either side offers Yes."""

    def rule(value: str, agreed: Negotiated) -> str:
        if value not in ("Yes", "No"):
            return "Reject"
        result = ours or value == "Yes"
        keep(agreed, result)
        return "Yes" if result else "No"

    return rule


def _both(ours: bool, keep: Callable[[Negotiated, bool], None]) -> _Rule:
    def rule(value: str, agreed: Negotiated) -> str:
        if value not in ("Yes", "No"):
            return "Reject"
        result = ours and value == "Yes"
        keep(agreed, result)
        return "Yes" if result else "No"

    return rule


def _digest(keep: Callable[[Negotiated, bool], None]) -> _Rule:
    def rule(value: str, agreed: Negotiated) -> str:
        for digest in value.split(","):
            if digest in ("CRC32C", "None"):
                keep(agreed, digest == "CRC32C")
                return digest
        return "Reject"

    return rule


def _always(response: str) -> _Rule:
    return lambda _value, _agreed: response


def _peer_segment(value: str, agreed: Negotiated) -> str | None:
    """Record the peer's MaxRecvDataSegmentLength. It is declarative, so a valid value gets no response."""
    offered = _number(value)
    if offered is None or not _MIN_LENGTH <= offered <= _MAX_LENGTH:
        return "Reject"
    agreed.peer_segment = offered
    return None


_Rule = Callable[[str, Negotiated], str | None]


def _keep(name: str) -> Callable[[Negotiated, int], None]:
    return lambda agreed, value: setattr(agreed, name, value)


def _discard(_agreed: Negotiated, _value: int) -> None:
    return None


_RULES: Final[dict[str, _Rule]] = {
    "HeaderDigest": _digest(_keep("header_digest")),
    "DataDigest": _digest(_keep("data_digest")),
    "MaxConnections": _minimum(1, 1, 65_535, _discard),
    "InitialR2T": _either(False, _keep("initial_r2t")),
    "ImmediateData": _both(True, _keep("immediate_data")),
    "MaxRecvDataSegmentLength": _peer_segment,
    "MaxBurstLength": _minimum(MAX_SEGMENT, _MIN_LENGTH, _MAX_LENGTH, _keep("max_burst")),
    "FirstBurstLength": _minimum(MAX_SEGMENT, _MIN_LENGTH, _MAX_LENGTH, _keep("first_burst")),
    "DefaultTime2Wait": _maximum(0, 0, 3_600),
    "DefaultTime2Retain": _minimum(0, 0, 3_600, _discard),
    "MaxOutstandingR2T": _minimum(1, 1, 65_535, _discard),
    "DataPDUInOrder": _either(True, _discard),
    "DataSequenceInOrder": _either(True, _discard),
    "ErrorRecoveryLevel": _minimum(0, 0, 2, _discard),
    "iSCSIProtocolLevel": _minimum(1, 0, 31, _discard),
    "TaskReporting": _always("RFC3720"),
    "IFMarker": _always("No"),
    "OFMarker": _always("No"),
    "IFMarkInt": _always("Irrelevant"),
    "OFMarkInt": _always("Irrelevant"),
}


def negotiate(key: str, value: str, agreed: Negotiated) -> str | None:
    """Apply one operational key to `agreed` and return the response value, or None if no response is due."""
    if value in ("NotUnderstood", "Irrelevant", "Reject"):  # reserved for responses, so never replied to
        return None
    rule = _RULES.get(key)
    return "NotUnderstood" if rule is None else rule(value, agreed)
