"""iSCSI PDU framing (RFC 7143 11): splits a byte stream into PDUs and encodes outgoing ones.

This module does no I/O. It checks lengths before buffering anything, and is the only place that verifies digests.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from enum import IntEnum
from typing import Final, NamedTuple

import google_crc32c

BHS: Final = 48
NO_TAG: Final = 0xFFFF_FFFF
FINAL: Final = 0x80


class Opcode(IntEnum):
    """PDU opcodes (RFC 7143 11.2.1.2)."""

    NOP_OUT = 0x00
    SCSI_COMMAND = 0x01
    TASK_MANAGEMENT = 0x02
    LOGIN = 0x03
    TEXT = 0x04
    DATA_OUT = 0x05
    LOGOUT = 0x06
    SNACK = 0x10
    NOP_IN = 0x20
    SCSI_RESPONSE = 0x21
    TASK_MANAGEMENT_RESPONSE = 0x22
    LOGIN_RESPONSE = 0x23
    TEXT_RESPONSE = 0x24
    DATA_IN = 0x25
    LOGOUT_RESPONSE = 0x26
    R2T = 0x31
    ASYNC_MESSAGE = 0x32
    REJECT = 0x3F


class Pdu(NamedTuple):
    """A received PDU: its basic header segment and data, without padding or digests.

    `damaged` is True if the data digest did not match.
    """

    header: bytes
    data: bytes | memoryview
    damaged: bool = False

    @property
    def opcode(self) -> int:
        return self.header[0] & 0x3F


class ProtocolError(Exception):
    """The peer violated the protocol and the connection must be closed. The message is meant for the log."""


def crc(data: bytes | memoryview) -> bytes:
    """Return the CRC32C digest of `data` in wire byte order."""
    return struct.pack("<I", google_crc32c.value(bytes(data)))


class Framer:
    """Splits one connection's byte stream into PDUs.

    `max_segment` is the largest data segment accepted, in bytes. Enable the digest checks once they are negotiated.
    """

    def __init__(self, max_segment: int) -> None:
        self.max_segment = max_segment
        self.header_digest = False
        self.data_digest = False
        self.parts: list[bytes] = []
        """The part of an incomplete PDU that has been received so far."""
        self._waiting = 0
        self._wanted = BHS

    def feed(self, chunk: bytes) -> Iterator[Pdu]:
        """Add incoming bytes and yield each complete PDU. Raises ProtocolError."""
        for piece in self.gather(chunk):
            yield from self.split(piece)

    def gather(self, chunk: bytes) -> list[bytes | memoryview]:
        """Join `chunk` to the buffered bytes and return the pieces that are ready for `split`.

        Each piece starts at a PDU boundary. Only the last one may end inside a PDU.
        """
        if not self.parts:
            return [chunk]
        missing = self._wanted - self._waiting
        if len(chunk) < missing:
            self.parts.append(chunk)
            self._waiting += len(chunk)
            return []
        if self._wanted == BHS:  # the PDU's length is unknown until its header is complete
            missing = len(chunk)
        first = b"".join((*self.parts, memoryview(chunk)[:missing]))
        self.parts.clear()
        return [first] if missing == len(chunk) else [first, memoryview(chunk)[missing:]]

    def split(self, chunk: bytes | memoryview, at: int = 0) -> Iterator[Pdu]:
        """Yield the complete PDUs in `chunk` from offset `at`, and buffer the remainder. Raises ProtocolError."""
        size = len(chunk)
        while size - at >= BHS:
            ahs, length = chunk[at + 4] * 4, int.from_bytes(chunk[at + 5 : at + 8], "big")
            if length > self.max_segment:
                raise ProtocolError(
                    f"a data segment of {length} bytes exceeds the declared limit of {self.max_segment}"
                )
            start = at + BHS + ahs + (4 if self.header_digest else 0)
            end = start + length
            pdu_end = end + (-length & 3) + (4 if self.data_digest and length else 0)
            if pdu_end > size:
                self._wanted = pdu_end - at
                break
            if self.header_digest and crc(chunk[at : at + BHS + ahs]) != chunk[start - 4 : start]:
                raise ProtocolError("header digest mismatch")
            data: bytes | memoryview = memoryview(chunk)[start:end] if length else b""
            damaged = (
                bool(self.data_digest and length) and crc(chunk[start : pdu_end - 4]) != chunk[pdu_end - 4 : pdu_end]
            )
            yield Pdu(bytes(chunk[at : at + BHS]), data, damaged)
            at = pdu_end
        else:
            self._wanted = BHS
        if at < size:
            self.parts.append(bytes(chunk[at:]))
        self._waiting = size - at


_PAD: Final = (b"", b"\0\0\0", b"\0\0", b"\0")


def encode_pdu(
    header: bytes, data: bytes | memoryview, *, header_digest: bool, data_digest: bool
) -> list[bytes | memoryview]:
    """Return the buffers to send for a PDU, with padding and digests. `header` must already hold the data length."""
    parts: list[bytes | memoryview] = [header]
    if header_digest:
        parts.append(crc(header))
    if data:
        pad = _PAD[len(data) & 3]
        parts.append(data)
        if pad:
            parts.append(pad)
        if data_digest:
            parts.append(crc(bytes(data) + pad))
    return parts
