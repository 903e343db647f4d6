"""The target side of the iSCSI login phase (RFC 7143 6.3): stages, key negotiation and CHAP.

This module does no I/O. Pass each request to `TargetLogin.handle` until `done` or `failed` is set.
"""

import struct
from typing import Final

from runtime.iscsi import keys
from runtime.iscsi.chap import ChapRefused, Secrets, TargetChap
from runtime.iscsi.keys import BadText, Negotiated
from runtime.iscsi.pdu import Opcode, Pdu

from .interface import ArrayInterface, LoginStatus, Opened

_SECURITY, _OPERATIONAL, _FULL = 0, 1, 3
_TRANSIT, _CONTINUE = 0x80, 0x40
MAX_TEXT: Final = 65_536
"""The maximum size in bytes of the text keys in one login, across all its PDUs."""
_RESPONSE: Final = struct.Struct(">BBBBI6sHI4xIII H10x")


class TargetLogin:
    """The state of one connection's login."""

    def __init__(self, host: ArrayInterface, group: int) -> None:
        self._host = host
        self._group = group
        self._stage = -1
        self._text = b""
        self._size = 0
        self._chap: TargetChap | None = None
        self._secure = False
        self._declared = False
        self.agreed = Negotiated()
        self.initiator = ""
        self.target = ""
        self.discovery = False
        self.session: Opened | None = None
        self.done = False
        self.failed = ""
        self.stat_sn = 0
        self.cid = 0
        self.cmd_sn = 0
        self.isid = b""
        self._itt = 0
        self._tsih = 0

    def handle(self, pdu: Pdu) -> bytes:
        """Return the response to a login request. May set `done` or `failed`."""
        header = pdu.header
        flags, version_min = header[1], header[3]
        isid, tsih, itt = struct.unpack_from(">6sHI", header, 8)
        self._itt = itt
        self.cid, self.cmd_sn = struct.unpack_from(">HxxI", header, 20)
        if pdu.opcode != Opcode.LOGIN:
            return self._refuse(LoginStatus.INVALID_DURING_LOGIN, f"opcode 0x{pdu.opcode:02x} before login")
        if version_min > 0:
            return self._refuse(LoginStatus.UNSUPPORTED_VERSION, f"unsupported minimum version {version_min}")
        stage = flags >> 2 & 3
        if self._stage < 0:
            self.isid, self._tsih, self._stage = isid, tsih, stage
            self._secure = stage == _OPERATIONAL
            if stage not in (_SECURITY, _OPERATIONAL):
                return self._refuse(LoginStatus.INITIATOR_ERROR, "invalid login stage")
        elif stage != self._stage or isid != self.isid:
            return self._refuse(LoginStatus.INVALID_DURING_LOGIN, "the stage or ISID changed during login")
        self._text += bytes(pdu.data)
        self._size += len(pdu.data)
        if self._size > MAX_TEXT:
            return self._refuse(LoginStatus.OUT_OF_RESOURCES, f"login text exceeds {MAX_TEXT} bytes")
        if flags & _CONTINUE:
            return self._response(b"", 0)
        try:
            pairs = keys.parse(self._text)
        except BadText as error:
            return self._refuse(LoginStatus.INITIATOR_ERROR, str(error))
        self._text = b""
        return self._step(pairs, transit=bool(flags & _TRANSIT), next_stage=flags & 3)

    def _step(self, pairs: list[tuple[str, str]], *, transit: bool, next_stage: int) -> bytes:
        first = not self.initiator
        if first:
            refused = self._identify(dict(pairs))
            if refused:
                return refused
        replies: list[tuple[str, str]] = []
        if first and not self.discovery:
            replies.append(("TargetPortalGroupTag", str(self._group)))
        try:
            replies += self._security(pairs) if self._stage == _SECURITY else self._operational(pairs)
        except ChapRefused as error:
            return self._refuse(LoginStatus.AUTHENTICATION_FAILURE, str(error))
        if transit and self._stage == _SECURITY and not self._secure:
            transit = False
        if not transit:
            return self._response(keys.encode(replies), 0)
        if next_stage <= self._stage or next_stage == 2:
            return self._refuse(LoginStatus.INITIATOR_ERROR, "invalid next login stage")
        flags = _TRANSIT | next_stage
        if next_stage != _FULL:
            response = self._response(keys.encode(replies), flags)
            self._stage = next_stage
            return response
        opened = self._open()
        if isinstance(opened, LoginStatus):
            return self._refuse(opened, "the array refused the session")
        self.done = True
        return self._response(keys.encode(replies), flags)

    def _identify(self, known: dict[str, str]) -> bytes:
        """Read the initiator and target names from the first request. Return a refusal, or b"" if they are valid."""
        self.initiator, self.target = known.get("InitiatorName", ""), known.get("TargetName", "")
        kind = known.get("SessionType", "Normal")
        if not 0 < len(self.initiator) <= 223:
            self.initiator = self.initiator[:223] or "?"
            return self._refuse(LoginStatus.MISSING_PARAMETER, "InitiatorName must have 1 to 223 characters")
        if kind not in ("Normal", "Discovery"):
            return self._refuse(LoginStatus.SESSION_TYPE_NOT_SUPPORTED, f"unsupported session type {kind[:40]!r}")
        self.discovery = kind == "Discovery"
        if not self.discovery and not self.target:
            return self._refuse(LoginStatus.MISSING_PARAMETER, "TargetName is missing")
        if not self.discovery and not self._host.knows(self.target):
            return self._refuse(LoginStatus.NOT_FOUND, f"unknown target {self.target[:223]!r}")
        if not self.discovery:
            self._group = self._host.group(self.target, self._group)
        if self._tsih:
            return self._refuse(LoginStatus.CANNOT_INCLUDE_IN_SESSION, "only one connection per session is supported")
        if self._secure and self._required_secrets() is not None:
            return self._refuse(LoginStatus.AUTHENTICATION_FAILURE, "the initiator skipped authentication")
        return b""

    def _required_secrets(self) -> Secrets | None:
        return None if self.discovery else self._host.secrets(self.initiator, self.isid)

    def _security(self, pairs: list[tuple[str, str]]) -> list[tuple[str, str]]:
        known = dict(pairs)
        replies: list[tuple[str, str]] = []
        # A node authenticates for a local program, which then continues the login with AuthMethod=None.
        secrets = None if self._chap is not None and self._chap.done else self._required_secrets()
        if "AuthMethod" in known:
            offered = known["AuthMethod"].split(",")
            wanted = "None" if secrets is None else "CHAP"
            if wanted not in offered:
                raise ChapRefused(f"the initiator did not offer AuthMethod={wanted}")
            replies.append(("AuthMethod", wanted))
            if secrets is None:
                self._secure = True
            else:
                self._chap = TargetChap(secrets, self._host.random)
        elif secrets is None:
            self._secure = True
        chap = {key: value for key, value in known.items() if key.startswith("CHAP_")}
        if chap:
            if self._chap is None:
                raise ChapRefused("CHAP keys were sent before AuthMethod=CHAP")
            replies += self._chap.step(chap)
            self._secure = self._chap.done
        rest = [(key, value) for key, value in pairs if key not in _NAMES and key not in chap and key != "AuthMethod"]
        return replies + self._keys(rest)

    def _operational(self, pairs: list[tuple[str, str]]) -> list[tuple[str, str]]:
        replies = self._keys([pair for pair in pairs if pair[0] not in _NAMES])
        if not self._declared:
            self._declared = True
            replies.append(("MaxRecvDataSegmentLength", str(keys.MAX_SEGMENT)))
        return replies

    def _keys(self, pairs: list[tuple[str, str]]) -> list[tuple[str, str]]:
        replies = []
        for key, value in pairs:
            reply = keys.negotiate(key, value, self.agreed)
            if reply is not None:
                replies.append((key, reply))
        return replies

    def _open(self) -> Opened | LoginStatus | None:
        if self.discovery:
            return None
        opened = self._host.open(self.initiator, self.isid, self._group, self.target)
        if not isinstance(opened, LoginStatus):
            self.session = opened
        return opened

    def _response(self, data: bytes, flags: int, status: LoginStatus = LoginStatus.SUCCESS) -> bytes:
        tsih = 0
        if self.done:
            tsih = 0xFFFF if self.session is None else self.session.tsih
        stage = max(self._stage, 0) << 2
        header = _RESPONSE.pack(
            Opcode.LOGIN_RESPONSE, flags | stage, 0, 0, len(data), self.isid.ljust(6, b"\0"), tsih, self._itt,
            self.stat_sn, self.cmd_sn, (self.cmd_sn + 1) & 0xFFFF_FFFF, status,
        )  # fmt: skip
        self.stat_sn = (self.stat_sn + 1) & 0xFFFF_FFFF
        return header + data + bytes(-len(data) & 3)

    def _refuse(self, status: LoginStatus, why: str) -> bytes:
        self.failed = why
        return self._response(b"", 0, status)


_NAMES: Final = frozenset({"InitiatorName", "TargetName", "SessionType", "InitiatorAlias"})
"""Declarative keys that identify the session. They get no response."""
