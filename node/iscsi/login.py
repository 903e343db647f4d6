"""The initiator side of the iSCSI login phase (RFC 7143 6.3): identification, CHAP and key negotiation.

This module does no I/O. Send `InitiatorLogin.first`, then pass each response to `InitiatorLogin.handle` and send the
result, until `done` or `failed` is set. The login fails if the target selects a value that was not offered.
"""

import struct
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from runtime.iscsi import keys
from runtime.iscsi.chap import ChapCredentials, ChapRefused, InitiatorChap
from runtime.iscsi.keys import Negotiated
from runtime.iscsi.pdu import Opcode, Pdu

_SECURITY, _OPERATIONAL, _FULL = 0, 1, 3
_TRANSIT, _CONTINUE = 0x80, 0x40
_IMMEDIATE: Final = 0x40
_REQUEST: Final = struct.Struct(">BBxxI6sHI4xII16x")
MAX_ROUNDS: Final = 16
"""The maximum number of responses in one login, so that negotiation cannot continue indefinitely."""
MAX_TEXT: Final = 65_536


@dataclass(frozen=True, slots=True)
class LoginOptions:
    """The parameters of a login. `digests` requests CRC32C header and data digests."""

    initiator: str
    target: str
    isid: bytes
    credentials: ChapCredentials | None = None
    digests: bool = False


class InitiatorLogin:
    """The state of one connection's login."""

    def __init__(self, options: LoginOptions, random: Callable[[int], bytes]) -> None:
        self._options = options
        self._proof = None if options.credentials is None else InitiatorChap(options.credentials, random)
        self._stage = _OPERATIONAL if self._proof is None else _SECURITY
        self._text = b""
        self._rounds = 0
        self.agreed = Negotiated()
        self.failed = ""
        self.status = 0
        """The status code of a refused login (RFC 7143 11.13.5), or 0."""
        self.done = False
        self.stat_sn = 0
        """The next expected StatSN."""

    def first(self) -> bytes:
        """Return the first login request."""
        pairs = [
            ("InitiatorName", self._options.initiator),
            ("SessionType", "Normal"),
            ("TargetName", self._options.target),
        ]
        if self._proof is not None:
            return self._request([*pairs, ("AuthMethod", "CHAP")], transit=False)
        return self._request([*pairs, *self._offer()], transit=True)

    def handle(self, pdu: Pdu) -> bytes:
        """Process a login response and return the next request, or b"" once `done` or `failed` is set."""
        header = pdu.header
        flags, status = header[1], int.from_bytes(header[36:38], "big")
        self.stat_sn = (int.from_bytes(header[24:28], "big") + 1) & 0xFFFF_FFFF
        self._rounds += 1
        self._text += pdu.data
        if pdu.opcode != Opcode.LOGIN_RESPONSE:
            return self._fail(f"expected a login response, got opcode 0x{pdu.opcode:02x}")
        if status:
            self.status = status
            return self._fail(_REASONS.get(status, f"the target refused the login with status {status:04x}"))
        if self._rounds > MAX_ROUNDS or len(self._text) > MAX_TEXT:
            return self._fail("login negotiation exceeded its limits")
        if flags & _CONTINUE:
            return self._request([], transit=False)
        try:
            pairs = dict(keys.parse(self._text))
            self._text = b""
            return self._step(pairs, bool(flags & _TRANSIT), flags & 3)
        except (keys.BadText, ChapRefused) as error:
            return self._fail(str(error))

    def _step(self, pairs: dict[str, str], transit: bool, next_stage: int) -> bytes:
        if self._stage == _SECURITY:
            assert self._proof is not None, "the security stage is only used with CHAP"
            if not transit:
                return self._prove(self._proof, pairs)
            self._proof.check(pairs)
            self._stage = _OPERATIONAL
            return self._request(self._offer(), transit=True)
        for key, value in pairs.items():
            self._agree(key, value)
        if not transit:
            return self._request([], transit=True)
        if next_stage != _FULL:
            return self._fail("the target did not move to the full feature phase")
        self.done = True
        return b""

    def _prove(self, proof: InitiatorChap, pairs: dict[str, str]) -> bytes:
        if "AuthMethod" in pairs:
            if pairs["AuthMethod"] != "CHAP":
                raise ChapRefused("the target does not accept CHAP")
            return self._request(proof.offer(), transit=False)
        return self._request(proof.respond(pairs), transit=True)

    def _offer(self) -> list[tuple[str, str]]:
        digest = "CRC32C" if self._options.digests else "None"
        return [
            ("HeaderDigest", digest), ("DataDigest", digest), ("InitialR2T", "No"), ("ImmediateData", "Yes"),
            ("MaxRecvDataSegmentLength", str(keys.MAX_SEGMENT)), ("FirstBurstLength", str(keys.MAX_SEGMENT)),
            ("MaxBurstLength", str(keys.MAX_SEGMENT)), ("MaxConnections", "1"), ("MaxOutstandingR2T", "1"),
            ("DefaultTime2Wait", "0"), ("DefaultTime2Retain", "0"), ("DataPDUInOrder", "Yes"),
            ("DataSequenceInOrder", "Yes"), ("ErrorRecoveryLevel", "0"),
        ]  # fmt: skip

    def _agree(self, key: str, value: str) -> None:
        """Record a value that the target selected. Raises ChapRefused if it was not offered."""
        agreed = self.agreed
        match key:
            case "HeaderDigest" | "DataDigest":
                if value != ("CRC32C" if self._options.digests else "None"):
                    raise ChapRefused(f"the target selected {key}={value[:40]}, which was not offered")
                setattr(agreed, "header_digest" if key == "HeaderDigest" else "data_digest", self._options.digests)
            case "InitialR2T":
                agreed.initial_r2t = value != "No"
            case "ImmediateData":
                agreed.immediate_data = value == "Yes"
            case "MaxRecvDataSegmentLength":
                agreed.peer_segment = _number(key, value, 2**24 - 1)
            case "FirstBurstLength":
                agreed.first_burst = _number(key, value, keys.MAX_SEGMENT)
            case "MaxBurstLength":
                agreed.max_burst = _number(key, value, keys.MAX_SEGMENT)
            case _:
                pass  # the other keys have only one possible value or do not affect this initiator

    def _request(self, pairs: list[tuple[str, str]], *, transit: bool) -> bytes:
        data = keys.encode(pairs)
        flags = self._stage << 2
        if transit:
            flags |= _TRANSIT | (_FULL if self._stage == _OPERATIONAL else _OPERATIONAL)
        header = _REQUEST.pack(
            _IMMEDIATE | Opcode.LOGIN, flags, len(data), self._options.isid, 0, LOGIN_TAG, FIRST_CMD_SN, self.stat_sn
        )
        return header + data + bytes(-len(data) & 3)

    def _fail(self, why: str) -> bytes:
        self.failed = why
        return b""


class Authentication(InitiatorLogin):
    """Only the CHAP exchange of a login. When it is `done`, a local program continues on the same connection."""

    def __init__(self, options: LoginOptions, random: Callable[[int], bytes], *, leave_stage: bool) -> None:
        """Set `leave_stage` if the program starts in the operational stage rather than in the security stage."""
        super().__init__(options, random)
        self._leave_stage = leave_stage
        self._responded = False

    def _step(self, pairs: dict[str, str], transit: bool, next_stage: int) -> bytes:
        assert self._proof is not None, "authentication requires credentials"
        if self._responded:
            self._proof.check(pairs)
            self.done = True
            return b""
        if "AuthMethod" in pairs:
            return self._prove(self._proof, pairs)
        self._responded = True
        return self._request(self._proof.respond(pairs), transit=self._leave_stage)


LOGIN_TAG: Final = 0
FIRST_CMD_SN: Final = 1


def _number(key: str, value: str, limit: int) -> int:
    if not value.isdecimal() or not 512 <= int(value) <= limit:
        raise ChapRefused(f"the target selected {key}={value[:40]}, which was not offered")
    return int(value)


_REASONS: Final = {
    0x0101: "the target has moved temporarily",
    0x0102: "the target has moved permanently",
    0x0200: "the target reported an initiator error",
    0x0201: "authentication failed",
    0x0202: "this initiator is not authorized to use the target",
    0x0203: "target not found",
    0x0206: "the target has too many connections",
    0x0300: "the target reported an internal error",
    0x0301: "the target is unavailable",
    0x0302: "the target is out of resources",
}
"""Messages for the login status codes of RFC 7143 11.13.5."""
