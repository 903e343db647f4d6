"""The reads and writes of a real VM's image, several at a time (decision 0046).

Each request has a `Channel` to itself, which retries it, so the guest sees a slow disk but never an error. Every write
has FUA. A flush could not vouch for a cached write, because the array may have lost power in between.

Requests are also served while the VM is paused, because QEMU finishes its outstanding I/O in order to pause.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from model.cluster.vocabulary import BLOCK_BYTES, Instant, PathName
from model.storage.image_range import CONTROL_BLOCKS
from model.storage.scsi import MAX_TRANSFER_BLOCKS, Payload, Read, Write

from .disk import Channel
from .interface import GuestEffect, ReadImage, Transferred, WriteImage

MAX_TRANSFERS: Final = 16
"""The maximum number of outstanding requests. QEMU's NBD client has the same limit."""


class ImageIo:
    """The outstanding requests for one image."""

    def __init__(self, channels: Sequence[Channel]) -> None:
        self._free = list(channels)
        self._tickets: dict[Channel, int] = {}
        self.blocks = 0
        """The size of the image."""

    def take(
        self,
        now: Instant,
        request: ReadImage | WriteImage,
        paths: tuple[PathName, ...],
        out: list[GuestEffect],
        *,
        online: bool,
    ) -> None:
        """Start a request. It is invalid if it leaves the image or exceeds a limit, or if the VM is not `online`."""
        command: Read | Write
        if isinstance(request, ReadImage):
            command, blocks, rest = Read(CONTROL_BLOCKS + request.lba, request.blocks), request.blocks, 0
        else:
            command = Write(CONTROL_BLOCKS + request.lba, request.data, fua=True)
            blocks, rest = divmod(len(request.data), BLOCK_BYTES)
        fits = not rest and 0 < blocks <= MAX_TRANSFER_BLOCKS and 0 <= request.lba <= self.blocks - blocks
        if not (online and fits and self._free):
            out.append(Transferred(request.ticket, None))
            return
        channel = self._free.pop()
        self._tickets[channel] = request.ticket
        channel.begin(now, command, paths, out)

    def done(self, channel: Channel, payload: Payload, out: list[GuestEffect]) -> None:
        """Reply to the request whose command has succeeded on `channel`."""
        self._free.append(channel)
        out.append(Transferred(self._tickets.pop(channel), payload if isinstance(payload, bytes) else b""))
