"""One-way and mutual CHAP authentication for iSCSI (RFC 7143 12.1.3), for both target and initiator.

This module does no I/O and takes its random bytes from the caller. Responses are compared in constant time, and error
messages never include a secret.
"""

import base64
import binascii
import hashlib
import hmac
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Final

_ALGORITHMS: Final[dict[str, Callable[[bytes], bytes]]] = {
    "7": lambda data: hashlib.sha256(data).digest(),
    "5": lambda data: hashlib.md5(data, usedforsecurity=False).digest(),
}
_ORDER: Final = ("7", "5")
MAX_BYTES: Final = 1_024


@dataclass(frozen=True, slots=True)
class Secrets:
    """A target's CHAP secrets by user name, plus its own name and secret for mutual CHAP (empty if unused)."""

    users: Mapping[str, str] = field(repr=False)
    own_name: str = ""
    own_secret: str = field(default="", repr=False)


class ChapRefused(Exception):
    """Authentication failed. The message is meant for the log and is not sent to the peer."""


class TargetChap:
    """The target side of one CHAP exchange. `challenge(n)` must return n random bytes."""

    def __init__(self, secrets: Secrets, challenge: Callable[[int], bytes]) -> None:
        self._secrets = secrets
        self._random = challenge
        self._algorithm = ""
        self._id = 0
        self._challenge = b""
        self.done = False

    def step(self, keys: Mapping[str, str]) -> list[tuple[str, str]]:
        """Return the reply to the initiator's CHAP keys. Raises ChapRefused."""
        if not self._algorithm:
            return self._send_challenge(keys)
        return self._check(keys)

    def _send_challenge(self, keys: Mapping[str, str]) -> list[tuple[str, str]]:
        offered = keys.get("CHAP_A", "").split(",")
        self._algorithm = next((algorithm for algorithm in _ORDER if algorithm in offered), "")
        if not self._algorithm:
            raise ChapRefused("no CHAP algorithm in common")
        self._id = self._random(1)[0]
        self._challenge = self._random(16)
        return [("CHAP_A", self._algorithm), ("CHAP_I", str(self._id)), ("CHAP_C", "0x" + self._challenge.hex())]

    def _check(self, keys: Mapping[str, str]) -> list[tuple[str, str]]:
        name, response = keys.get("CHAP_N", ""), _binary(keys.get("CHAP_R", ""))
        secret = self._secrets.users.get(name)
        expected = self._response(self._id, secret or "", self._challenge)
        if response is None or secret is None or not hmac.compare_digest(expected, response):
            raise ChapRefused(f"wrong CHAP name or secret for {name[:60]!r}")
        self.done = True
        if "CHAP_I" not in keys and "CHAP_C" not in keys:
            return []
        theirs, number = _binary(keys.get("CHAP_C", "")), keys.get("CHAP_I", "")
        if theirs is None or theirs == self._challenge or not (number.isdecimal() and len(number) <= 3):
            raise ChapRefused("the initiator's CHAP challenge is invalid or repeats the target's")
        if not self._secrets.own_secret:
            raise ChapRefused("the initiator requested mutual CHAP, but the target has no secret")
        mine = self._response(int(number) & 0xFF, self._secrets.own_secret, theirs)
        return [("CHAP_N", self._secrets.own_name), ("CHAP_R", "0x" + mine.hex())]

    def _response(self, number: int, secret: str, challenge: bytes) -> bytes:
        return _response(self._algorithm, number, secret, challenge)


@dataclass(frozen=True, slots=True)
class ChapCredentials:
    """An initiator's CHAP name and secret, plus the target's name and secret for mutual CHAP (empty if unused)."""

    name: str
    secret: str = field(repr=False)
    target_name: str = ""
    target_secret: str = field(default="", repr=False)


class InitiatorChap:
    """The initiator side of one CHAP exchange. `challenge(n)` must return n random bytes."""

    def __init__(self, credentials: ChapCredentials, challenge: Callable[[int], bytes]) -> None:
        self._credentials = credentials
        self._random = challenge
        self._algorithm = ""
        self._id = 0
        self._challenge = b""
        self.done = False

    @staticmethod
    def offer() -> list[tuple[str, str]]:
        """Return the keys that open the exchange by offering algorithms."""
        return [("CHAP_A", ",".join(_ORDER))]

    def respond(self, keys: Mapping[str, str]) -> list[tuple[str, str]]:
        """Return the response to the target's challenge, plus our own challenge for mutual CHAP. Raises ChapRefused."""
        self._algorithm, number = keys.get("CHAP_A", ""), keys.get("CHAP_I", "")
        theirs = _binary(keys.get("CHAP_C", ""))
        if self._algorithm not in _ALGORITHMS or theirs is None or not number.isdecimal() or int(number) > 0xFF:
            raise ChapRefused("the target's CHAP challenge is invalid")
        response = _response(self._algorithm, int(number), self._credentials.secret, theirs)
        reply = [("CHAP_N", self._credentials.name), ("CHAP_R", "0x" + response.hex())]
        if not self._credentials.target_secret:
            self.done = True
            return reply
        self._id, self._challenge = self._random(1)[0], self._random(16)
        if self._challenge == theirs:
            raise ChapRefused("the target's CHAP challenge equals the initiator's")
        return [*reply, ("CHAP_I", str(self._id)), ("CHAP_C", "0x" + self._challenge.hex())]

    def check(self, keys: Mapping[str, str]) -> None:
        """Verify the target's response in mutual CHAP. Raises ChapRefused."""
        if self.done:
            return
        expected = _response(self._algorithm, self._id, self._credentials.target_secret, self._challenge)
        response = _binary(keys.get("CHAP_R", "")) or b""
        if keys.get("CHAP_N") != self._credentials.target_name or not hmac.compare_digest(expected, response):
            raise ChapRefused("the target failed mutual CHAP authentication")
        self.done = True


def _response(algorithm: str, number: int, secret: str, challenge: bytes) -> bytes:
    return _ALGORITHMS[algorithm](bytes((number,)) + secret.encode() + challenge)


def _binary(text: str) -> bytes | None:
    """Decode a hexadecimal or base64 binary value (RFC 7143 6.1). Return None if it is invalid."""
    try:
        if text[:2].lower() == "0x":
            data = bytes.fromhex(text[2:].rjust(len(text[2:]) + len(text) % 2, "0"))
        elif text[:2].lower() == "0b":
            data = base64.b64decode(text[2:], validate=True)
        else:
            return None
    except ValueError, binascii.Error:
        return None
    return data if 0 < len(data) <= MAX_BYTES else None
