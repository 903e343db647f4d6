"""What a slow or lossy link does to one message. `transit` decides that for the simulator and for real nodes.

A datagram, such as a heartbeat, can be lost. A message of a stream, such as a SCSI command, is sent again as TCP would
send it (RFC 6298, section 5), so its loss becomes a delay.
"""

from collections.abc import Callable, Sequence
from enum import Enum, auto
from math import ceil
from typing import Annotated, Final, NamedTuple, TypeAlias

from msgspec import Meta

from model.cluster.vocabulary import US_PER_S
from model.errors import Exit, Failure
from model.storage.scsi import Command, CompareAndWrite, OrWrite, Result, Write
from model.values import Value, replace

FIRST_RETRANSMISSION_US: Final = 200_000
MAX_ATTEMPTS: Final = 9
"""A stream breaks if one message is lost this often. The last attempt is 51 s after the first."""
MAX_BACKLOG_US: Final = US_PER_S
"""A link with a rate drops a datagram that would wait longer than this."""
HEADER_BYTES: Final = 48
"""The size of a message without data. It is that of an iSCSI header."""
SMALL_REQUEST_BYTES: Final = 256
"""The assumed size of a request to a witness or a VM, and of its reply, apart from a VM's records."""
PING_BYTES: Final = 8_192
"""Larger than a standard frame, so that an MTU mismatch stops the pings to the array as it stops data."""

_Amount: TypeAlias = Annotated[int, Meta(ge=0, le=2**62)]
_Probability: TypeAlias = Annotated[float, Meta(ge=0, le=1)]


class Traffic(Enum):
    """How a message is sent."""

    DATAGRAM = auto()
    STREAM = auto()
    BULK = auto()
    """A part of a long transfer. Its latency overlaps with that of the other parts, so it is left out."""


class Impairment(Value, omit_defaults=True):
    """The faults of one direction of a link. In each field, 0 means no fault or no limit.

    It is in force for `lasts_us` from `starts_us`, and again after each multiple of `every_us`.
    """

    delay_us: _Amount = 0
    jitter_us: _Amount = 0
    loss: _Probability = 0.0
    duplication: _Probability = 0.0
    bytes_per_s: _Amount = 0
    max_bytes: _Amount = 0
    starts_us: _Amount = 0
    lasts_us: _Amount = 0
    every_us: _Amount = 0
    retransmission_us: _Amount = FIRST_RETRANSMISSION_US

    def check(self) -> None:
        """Raise Failure USAGE if it does nothing, or never pauses between repetitions."""
        if not any((self.delay_us, self.jitter_us, self.loss, self.duplication, self.bytes_per_s, self.max_bytes)):
            remedy = "give a delay, jitter, loss, duplicate, rate or mtu; to end a fault, use `heal`"
            raise Failure(Exit.USAGE, "nothing would be degraded", remedy)
        if self.every_us and not 0 < self.lasts_us < self.every_us:
            raise Failure(Exit.USAGE, "`every` needs a shorter duration", "for example: --for 4s --every 10s")

    def scaled(self, time_scale: float) -> Impairment:
        """Return the impairment in real time, for a lab in which a second lasts `time_scale` seconds."""
        return replace(
            self,
            delay_us=round(self.delay_us * time_scale),
            jitter_us=round(self.jitter_us * time_scale),
            bytes_per_s=ceil(self.bytes_per_s / time_scale),
            lasts_us=ceil(self.lasts_us * time_scale),
            every_us=ceil(self.every_us * time_scale),
            retransmission_us=round(self.retransmission_us * time_scale),
        )

    def is_active(self, now: int) -> bool:
        elapsed = now - self.starts_us
        if self.every_us:
            elapsed %= self.every_us
        return not self.lasts_us or elapsed < self.lasts_us

    def has_ended(self, now: int) -> bool:
        return not self.every_us and not self.is_active(now)

    def blocks(self, size: int) -> bool:
        """Return True if every message of `size` bytes is lost."""
        return self.loss == 1 or 0 < self.max_bytes < size


class Transit(NamedTuple):
    """When each copy of a message arrives (none, if it is lost), and when the link has sent all that it has queued."""

    arrivals: tuple[int, ...]
    busy_until: int


def in_force(impairments: Sequence[Impairment], now: int) -> Impairment | None:
    """Return the last of a link's impairments that is active."""
    return next((impairment for impairment in reversed(impairments) if impairment.is_active(now)), None)


def transit(
    impairments: Sequence[Impairment], traffic: Traffic, size: int, now: int, busy_until: int, draw: Callable[[], float]
) -> Transit:
    """Return the fate of a message of `size` bytes that enters a link. Times are in microseconds.

    `busy_until` comes from the link's previous message, and `draw` returns random numbers from 0 to 1. The caller keeps
    the messages of a stream in order.
    """
    is_datagram = traffic is Traffic.DATAGRAM
    sent = now
    for attempt in range(1 if is_datagram else MAX_ATTEMPTS):
        link = in_force(impairments, sent)
        if link is None:
            return Transit((sent,), busy_until)
        if link.blocks(size) or (link.loss and draw() < link.loss):
            sent += link.retransmission_us << attempt
            continue
        if link.bytes_per_s:
            if is_datagram and busy_until - now > MAX_BACKLOG_US:
                break
            busy_until = max(busy_until, now) + size * US_PER_S // link.bytes_per_s
            sent = max(sent, busy_until)
        arrival = sent
        if traffic is not Traffic.BULK:
            jitter = round((2 * draw() - 1) * link.jitter_us) if link.jitter_us else 0
            arrival += max(0, link.delay_us + jitter)
        if is_datagram and link.duplication and draw() < link.duplication:
            return Transit((arrival, arrival + round(draw() * link.retransmission_us)), busy_until)
        return Transit((arrival,), busy_until)
    return Transit((), busy_until)


def command_bytes(command: Command) -> int:
    """Return the size of a SCSI command on a link."""
    if isinstance(command, Write | OrWrite):
        return HEADER_BYTES + len(command.data)
    return HEADER_BYTES + (2 * len(command.data) if isinstance(command, CompareAndWrite) else 0)


def result_bytes(result: Result) -> int:
    """Return the size of a SCSI result on a link."""
    return HEADER_BYTES + (len(result.payload) if isinstance(result.payload, bytes) else 0)
