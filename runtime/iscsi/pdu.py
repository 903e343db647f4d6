"""iSCSI PDU framing (RFC 7143 11): splits a byte stream into PDUs and encodes outgoing ones.

This module does no I/O. It checks lengths before buffering anything, and is the only place that verifies digests.
"""

import struct
from collections.abc import Iterator
from enum import IntEnum
from typing import Final, NamedTuple

import google_crc32c

from .receive_buffer import ReceiveBuffer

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
    data: bytes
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
        self.buffer = ReceiveBuffer()

    def feed(self, chunk: bytes) -> Iterator[Pdu]:
        """Add incoming bytes and yield each complete PDU. Raises ProtocolError."""
        self.buffer.append(chunk)
        return iter(self.take, None)

    def take(self) -> Pdu | None:
        """Remove the first PDU from `buffer` and return it, or None if it is incomplete. Raises ProtocolError."""
        received = self.buffer.data()
        if len(received) < BHS:
            return None
        header = received[:BHS].tobytes()
        length = int.from_bytes(header[5:8], "big")
        if length > self.max_segment:
            raise ProtocolError(f"a data segment of {length} bytes exceeds the declared limit of {self.max_segment}")
        header_end = BHS + header[4] * 4
        start = header_end + (4 if self.header_digest else 0)
        padded_end = start + length + (-length & 3)
        end = padded_end + (4 if self.data_digest and length else 0)
        if end > len(received):
            return None
        if self.header_digest and crc(received[:header_end]) != received[header_end:start]:
            raise ProtocolError("header digest mismatch")
        damaged = end > padded_end and crc(received[start:padded_end]) != received[padded_end:end]
        self.buffer.consume(end)
        return Pdu(header, received[start : start + length].tobytes(), damaged)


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
