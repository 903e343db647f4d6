"""Exchanges Ethernet frames with a QEMU process, which sends each frame after its length (`-netdev socket`).

As on a real network, frames are dropped if a buffer is full.
"""

import asyncio
import contextlib
import socket
import struct
from collections import deque
from collections.abc import AsyncIterator, Iterable
from typing import Final

MAX_FRAME_BYTES: Final = 2048
"""Larger frames are dropped. The network's MTU is 1500 bytes."""
MAX_FRAMES: Final = 1024
"""The size of the buffer in each direction."""

_LENGTH: Final = struct.Struct("!I")


class EthernetSocket:
    """A socket pair. Start QEMU with `netdev` and let it inherit `fd`."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._ours, self._theirs = socket.socketpair()
        self._ours.setblocking(False)
        self.fd = self._theirs.fileno()
        self._partial = bytearray()
        self._unsent = bytearray()
        self._received: deque[bytes] = deque(maxlen=MAX_FRAMES)
        self._wake = asyncio.Event()
        self.drops = False
        """Set while the guest is paused for long. It would otherwise read old frames as if they were new."""
        self._closed = False
        self._loop.add_reader(self._ours, self._read)

    def netdev(self, name: str) -> tuple[str, str]:
        """Return QEMU's arguments for a network backend with this name."""
        return "-netdev", f"socket,id={name},fd={self.fd}"

    def send(self, frames: Iterable[bytes]) -> None:
        """Send frames to QEMU."""
        if self._closed or self.drops:
            return
        for frame in frames:
            if 0 < len(frame) <= MAX_FRAME_BYTES and len(self._unsent) < MAX_FRAMES * MAX_FRAME_BYTES:
                self._unsent += _LENGTH.pack(len(frame)) + frame
        self._write()

    async def receive(self) -> AsyncIterator[list[bytes]]:
        """Yield batches of QEMU's frames, until the socket is closed or a later call takes over."""
        self._wake.set()
        wake = self._wake = asyncio.Event()
        while self._wake is wake and not self._closed:
            if self._received:
                frames = list(self._received)
                self._received.clear()
                yield frames
            else:
                wake.clear()
                await wake.wait()

    def close(self) -> None:
        """Close both ends."""
        if self._closed:
            return
        self._closed = True
        self._wake.set()
        self._loop.remove_reader(self._ours)
        self._loop.remove_writer(self._ours)
        self._ours.close()
        self._theirs.close()

    def _write(self) -> None:
        with contextlib.suppress(BlockingIOError):
            del self._unsent[: self._ours.send(self._unsent)]
        if self._unsent:
            self._loop.add_writer(self._ours, self._write)
        else:
            self._loop.remove_writer(self._ours)

    def _read(self) -> None:
        self._partial += self._ours.recv(1 << 18)  # never the end of file, because we keep QEMU's end open
        while len(self._partial) >= _LENGTH.size:
            (length,) = _LENGTH.unpack_from(self._partial)
            end = _LENGTH.size + length
            if len(self._partial) < end:
                break
            if length <= MAX_FRAME_BYTES:
                self._received.append(bytes(self._partial[_LENGTH.size : end]))
            del self._partial[:end]
        self._wake.set()
