"""Rewrites or refuses the first login request of a program that reaches the array through the node."""

import struct
from dataclasses import dataclass
from typing import Final

from runtime.iscsi import keys
from runtime.iscsi.pdu import BHS, Opcode

MAX_LOGIN: Final = 8_192
"""The maximum text size of a login request in bytes: the default MaxRecvDataSegmentLength (RFC 7143 13.12)."""
FORBIDDEN: Final = 0x0202
"""Login status "authorization failure": the initiator may not use the target (RFC 7143 11.13.5)."""
UNAVAILABLE: Final = 0x0301
"""Login status "service unavailable": the initiator should retry later."""
_RESPONSE: Final = struct.Struct(">B35xH10x")


@dataclass(frozen=True, slots=True)
class RewrittenLogin:
    """A program's first login request, rewritten for the array. `isid` identifies the session's initiator port."""

    isid: bytes
    request: bytes
    """The complete PDU with the InitiatorName replaced."""

    @property
    def skips_security(self) -> bool:
        """Whether the program starts its login in the operational stage."""
        return bool(self.request[1] >> 2 & 3)


def text_bytes(header: bytes) -> int:
    """Return the padded length of a login request's text, or -1 if it is not a login request or is too long."""
    size = int.from_bytes(header[5:8], "big")
    if header[0] & 0x3F != Opcode.LOGIN or header[4] or size > MAX_LOGIN:
        return -1
    return size + (-size & 3)


def rewrite_login(header: bytes, text: bytes, name: str) -> RewrittenLogin | None:
    """Replace the InitiatorName in a first login request with `name`.

    Return None if the request is malformed or is not for a normal session.
    """
    assert len(header) == BHS, "the caller must pass exactly one header"
    size = int.from_bytes(header[5:8], "big")
    try:
        pairs = keys.parse(text[:size])
    except keys.BadText:
        return None
    known = dict(pairs)
    if "InitiatorName" not in known or "TargetName" not in known or known.get("SessionType", "Normal") != "Normal":
        return None
    data = keys.encode((key, name if key == "InitiatorName" else value) for key, value in pairs)
    request = header[:5] + len(data).to_bytes(3, "big") + header[8:] + data + bytes(-len(data) & 3)
    return RewrittenLogin(header[8:14], request)


def refusal(status: int) -> bytes:
    """Return a login response that refuses the login with `status`."""
    return _RESPONSE.pack(Opcode.LOGIN_RESPONSE, status)
